//! Compares the rules for queues with a brute force that follows their definition in history/README.md. It tries every
//! order of the operations, and every copy of a message for each delivery.

use std::collections::BTreeMap;

use ordeal_history::check::report::Verdict;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use crate::rules::cases::lines;
use crate::rules::check;
use crate::rules::orders::{Operation, Outcome, damage, has_order, history_count, script, separate_times};

#[derive(Debug, Clone)]
enum Call {
    Enqueue(u32),
    Dequeue(u32),
    Ack(u32),
    Drain(Vec<u32>),
}

/// The copy of a message that one enqueue added.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Item {
    message: u32,
    is_acknowledged: bool,
    is_dequeued: bool,
    is_removed: bool,
    /// Whether the history must show its removal.
    is_required: bool,
}

/// One question about a history: whether all items that are known before a time can have been removed.
struct Search<'a> {
    history: &'a [Operation<Call>],
    is_durable: bool,
    has_acks: bool,
    /// When the last successful drain began.
    drain_start: Option<u32>,
    until: u32,
    /// Whether a drain with an unknown outcome counts as a removal.
    trusts_unknown_drains: bool,
}

#[test]
fn queue_rules_agree_with_the_definition() {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for seed in 0..history_count() {
        let history = arbitrary(&mut Pcg64::seed_from_u64(seed));
        let script = script(&history, describe);
        let promise = if seed % 2 == 0 { "acknowledged" } else { "durable" };
        let analysis = check(&format!("total-queue {promise}"), &lines(&script));
        let expected = verdict(&history, promise == "durable");
        assert_eq!(analysis.verdict, expected, "seed {seed}, {promise}: {script}: {}", analysis.sentence);
        let kind = analysis.violations.first().map(|violation| violation.kind.to_owned());
        *counts.entry(kind.unwrap_or_else(|| format!("{expected:?}"))).or_default() += 1;
    }
    // Valid, unknown, and each of the four violations.
    assert_eq!(counts.len(), 6, "{counts:?}");
    for kind in ["Valid", "lost message"] {
        assert!(counts[kind] > history_count() / 10, "{counts:?}");
    }
}

fn verdict(history: &[Operation<Call>], is_durable: bool) -> Verdict {
    let successes = || history.iter().filter(|operation| operation.is_ok());
    let has_acks = successes().any(|operation| matches!(operation.call, Call::Ack(_)));
    let drains = successes().filter(|operation| matches!(operation.call, Call::Drain(_)));
    let drain_start = drains.map(|drain| drain.start).max();
    let until = drain_start.unwrap_or(0);
    let lenient = Search { history, is_durable, has_acks, drain_start, until, trusts_unknown_drains: true };
    let complete = Search { until: u32::MAX, trusts_unknown_drains: false, ..lenient };
    let is_delivery = |operation: &Operation<Call>| match &operation.call {
        Call::Dequeue(_) => operation.is_ok(),
        Call::Drain(messages) => operation.is_ok() && !messages.is_empty(),
        Call::Enqueue(_) | Call::Ack(_) => false,
    };
    if !lenient.succeeds() {
        Verdict::Invalid
    } else if history.iter().any(is_delivery) && complete.succeeds() {
        Verdict::Valid
    } else {
        Verdict::Unknown
    }
}

impl Search<'_> {
    fn succeeds(&self) -> bool {
        let successors = |items: &Vec<Item>, at: usize| distinct(self.successors(items, &self.history[at]));
        has_order(self.history, Vec::new(), successors, |items| {
            items.iter().all(|item| item.is_removed || !item.is_required)
        })
    }

    fn successors(&self, items: &[Item], operation: &Operation<Call>) -> Vec<Vec<Item>> {
        let Search { has_acks, drain_start, .. } = *self;
        let is_proof = operation.precedes(self.until);
        let remove = |item: Item| Item { is_removed: true, ..item };
        let unchanged = vec![items.to_vec()];
        match (&operation.call, operation.is_ok()) {
            (&Call::Enqueue(message), is_acknowledged) => {
                let item = Item {
                    message,
                    is_acknowledged,
                    is_dequeued: false,
                    is_removed: false,
                    is_required: is_proof,
                };
                vec![[items, &[item]].concat()]
            }
            (&Call::Dequeue(message), true) => {
                let is_removal = !has_acks || drain_start.is_some_and(|start| !operation.precedes(start));
                let deliver = |item: Item| Item {
                    is_dequeued: true,
                    is_removed: item.is_removed || is_removal,
                    is_required: item.is_required || (is_proof && (self.is_durable || item.is_acknowledged)),
                    ..item
                };
                change_one(items, |item| item.message == message, deliver)
            }
            // Only a drain shows that the message of an unanswered dequeue is gone.
            (Call::Dequeue(_), false) if !has_acks && drain_start.is_some() => {
                change_one(items, |_| true, remove)
            }
            (&Call::Ack(message), _) => {
                [change_one(items, |item| item.message == message && item.is_dequeued, remove), unchanged]
                    .concat()
            }
            (Call::Drain(messages), true) => messages.iter().fold(unchanged, |states, message| {
                let drain = |items: &Vec<Item>| change_one(items, |item| item.message == *message, remove);
                distinct(states.iter().flat_map(drain).collect())
            }),
            (Call::Drain(_), false) if self.trusts_unknown_drains => {
                vec![items.iter().copied().map(remove).collect()]
            }
            _ => unchanged,
        }
    }
}

/// Removes the states that differ only in the order of their items.
fn distinct(mut states: Vec<Vec<Item>>) -> Vec<Vec<Item>> {
    for items in &mut states {
        items.sort_unstable();
    }
    states.sort_unstable();
    states.dedup();
    states
}

/// Returns each way to change one of the items that `is_eligible`.
fn change_one(
    items: &[Item],
    is_eligible: impl Fn(&Item) -> bool,
    change: impl Fn(Item) -> Item,
) -> Vec<Vec<Item>> {
    let mut all = Vec::new();
    for (at, item) in items.iter().enumerate() {
        if is_eligible(item) {
            all.push([&items[..at], &[change(*item)], &items[at + 1..]].concat());
        }
    }
    all
}

/// Simulates a queue with few distinct messages, and damages most of the histories.
fn arbitrary(rng: &mut Pcg64) -> Vec<Operation<Call>> {
    let has_acks = rng.random_bool(0.6);
    let message_count = rng.random_range(1..4);
    let mut history = Vec::new();
    let mut queue: Vec<u32> = Vec::new();
    let mut dequeued: Vec<u32> = Vec::new();
    let count = rng.random_range(4..10);
    let last_drain = count - rng.random_range(1..3);
    for turn in 0..count {
        let outcome =
            if turn != last_drain && rng.random_bool(0.15) { Outcome::Unknown } else { Outcome::Ok };
        let mut next = queue.clone();
        let call = match rng.random_range(0..16) {
            roll if roll == 0 || turn == last_drain => {
                Call::Drain(if rng.random() { std::mem::take(&mut next) } else { next.clone() })
            }
            1..7 if has_acks && !dequeued.is_empty() => {
                let message = dequeued[rng.random_range(0..dequeued.len())];
                if let Some(at) = next.iter().position(|other| *other == message) {
                    next.remove(at);
                }
                Call::Ack(message)
            }
            4..12 if !next.is_empty() => {
                let at = rng.random_range(0..next.len());
                let message = if has_acks || rng.random_bool(0.3) { next[at] } else { next.remove(at) };
                dequeued.push(message);
                Call::Dequeue(message)
            }
            _ => {
                next.push(rng.random_range(0..message_count));
                Call::Enqueue(next[next.len() - 1])
            }
        };
        if outcome == Outcome::Ok || rng.random_bool(0.7) {
            queue = next;
        }
        // The queue loses a message.
        if rng.random_bool(0.1) {
            queue.pop();
        }
        history.push(Operation::around(turn, call, outcome, rng));
    }
    for _ in 0..rng.random_range(0..3) {
        damage(&mut history, rng);
    }
    separate_times(&mut history);
    // A client can ack only what some client has received.
    let all = history.clone();
    history.retain(|operation| {
        let Call::Ack(message) = operation.call else { return true };
        all.iter().any(|other| {
            matches!(other.call, Call::Dequeue(got) if got == message) && other.precedes(operation.end)
        })
    });
    history
}

fn describe(call: &Call) -> [String; 2] {
    match call {
        Call::Enqueue(message) => [format!("enqueue {message}"), message.to_string()],
        Call::Dequeue(message) => ["dequeue".to_owned(), message.to_string()],
        Call::Ack(message) => [format!("ack {message}"), message.to_string()],
        Call::Drain(messages) => ["drain".to_owned(), format!("{messages:?}")],
    }
}
