//! Compares the rules for watches with a brute force that follows their definition in history/README.md. It tries every
//! order of the operations, and every revision for each change.

use std::collections::BTreeMap;

use ordeal_history::check::report::Verdict;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::json;

use crate::rules::cases::lines;
use crate::rules::check;
use crate::rules::orders::{Operation, Outcome, damage, has_order, history_count, script, separate_times};

/// A revision, and the value that was put or `None` for a delete.
type Event = (u32, Option<u32>);

#[derive(Debug, Clone)]
enum Call {
    Put { value: u32, revision: u32 },
    Delete { revision: Option<u32> },
    Watch { after: u32, events: Vec<Event> },
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    revision: u32,
    is_present: bool,
    /// For each operation that is a watch, the number of its events that have happened.
    delivered: Vec<usize>,
}

#[test]
fn watch_rules_agree_with_the_definition() {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..history_count() {
        let history = arbitrary(&mut Pcg64::seed_from_u64(seed));
        let script = script(&history, describe);
        let analysis = check("watch", &lines(&script));
        let is_accepted = analysis.verdict != Verdict::Invalid;
        assert_eq!(is_accepted, is_possible(&history), "seed {seed}: {script}: {}", analysis.sentence);
        *counts.entry(analysis.violations.first().map_or("none", |violation| violation.kind)).or_default() +=
            1;
    }
    // No violation, and each of the ten kinds.
    assert_eq!(counts.len(), 11, "{counts:?}");
    for kind in ["none", "wrong delete result"] {
        assert!(counts[kind] > history_count() / 25, "{counts:?}");
    }
}

fn is_possible(history: &[Operation<Call>]) -> bool {
    let revisions = history.iter().flat_map(|operation| match &operation.call {
        Call::Put { revision, .. } => vec![*revision],
        Call::Delete { revision } => Vec::from_iter(*revision),
        Call::Watch { events, .. } => Vec::from_iter(events.iter().map(|(revision, _)| *revision)),
    });
    let revision_max = revisions.max().unwrap_or(0) + 3;
    let successors = |key: &Key, at: usize| {
        let any_revision = |value| {
            Vec::from_iter((1..=revision_max).filter_map(|revision| change(history, key, (revision, value))))
        };
        match (&history[at].call, history[at].is_ok()) {
            (Call::Put { value, revision }, true) => {
                Vec::from_iter(change(history, key, (*revision, Some(*value))))
            }
            (Call::Put { value, .. }, false) => any_revision(Some(*value)),
            (Call::Delete { revision: Some(revision) }, true) if key.is_present => {
                Vec::from_iter(change(history, key, (*revision, None)))
            }
            (Call::Delete { revision: None }, true) if !key.is_present => {
                [any_revision(None), vec![key.clone()]].concat()
            }
            (Call::Delete { .. }, false) => any_revision(None),
            (Call::Watch { events, .. }, true) if key.delivered[at] == events.len() => vec![key.clone()],
            _ => Vec::new(),
        }
    };
    let initial = Key { revision: 0, is_present: false, delivered: vec![0; history.len()] };
    has_order(history, initial, successors, |_| true)
}

/// Applies a change, unless its revision is too low or a watch has another event next.
fn change(history: &[Operation<Call>], key: &Key, event: Event) -> Option<Key> {
    let (revision, value) = event;
    if revision <= key.revision {
        return None;
    }
    let mut delivered = key.delivered.clone();
    for (operation, count) in history.iter().zip(&mut delivered) {
        if let Call::Watch { after, events } = &operation.call
            && operation.is_ok()
            && *after < revision
            && let Some(next) = events.get(*count)
        {
            if *next != event {
                return None;
            }
            *count += 1;
        }
    }
    Some(Key { revision, is_present: value.is_some(), delivered })
}

/// Simulates a key, and damages most of the histories.
fn arbitrary(rng: &mut Pcg64) -> Vec<Operation<Call>> {
    let unknown_share = [0.1, 0.3, 0.5][rng.random_range(0..3)];
    let mut history = Vec::new();
    let mut log: Vec<Event> = Vec::new();
    let count = rng.random_range(4..12);
    for turn in 0..count {
        let latest = log.last().map_or(0, |(revision, _)| *revision);
        if turn == count - 1 || rng.random_bool(0.1) {
            let after = rng.random_range(0..=latest);
            let later = log.iter().copied().filter(|(revision, _)| *revision > after);
            let events = later.take(rng.random_range(1..8)).collect();
            history.push(Operation::around(turn, Call::Watch { after, events }, Outcome::Ok, rng));
            continue;
        }
        let revision = latest + [1, 1, 2, 3][rng.random_range(0..4)];
        let is_present = log.last().is_some_and(|(_, value)| value.is_some());
        let (call, event) = if rng.random_bool(0.45) {
            (Call::Put { value: turn, revision }, Some((revision, Some(turn))))
        } else {
            let has_event = is_present || rng.random_bool(0.4);
            (Call::Delete { revision: is_present.then_some(revision) }, has_event.then_some((revision, None)))
        };
        let outcome = if rng.random_bool(unknown_share) { Outcome::Unknown } else { Outcome::Ok };
        if outcome == Outcome::Ok || rng.random_bool(0.7) {
            log.extend(event);
        }
        history.push(Operation::around(turn, call, outcome, rng));
    }
    for _ in 0..rng.random_range(0..4) {
        if rng.random() {
            damage(&mut history, rng);
        } else {
            let at = rng.random_range(0..history.len());
            damage_reply(&mut history[at].call, log.last().map_or(0, |(revision, _)| *revision) + 1, rng);
        }
    }
    separate_times(&mut history);
    history
}

fn damage_reply(call: &mut Call, revision_max: u32, rng: &mut Pcg64) {
    let other = rng.random_range(1..=revision_max);
    match call {
        // The store loses the put, or misjudges whether the key is present.
        Call::Put { .. } if rng.random() => *call = Call::Delete { revision: None },
        Call::Put { revision, .. } => *revision = other,
        Call::Delete { revision } => *revision = revision.is_none().then_some(other),
        Call::Watch { after, .. } if rng.random_bool(0.3) => *after = other - 1,
        Call::Watch { events, .. } if !events.is_empty() && rng.random() => {
            events.remove(rng.random_range(0..events.len()));
        }
        Call::Watch { events, .. } => {
            let value = rng.random_bool(0.3).then(|| rng.random_range(0..8));
            events.insert(events.partition_point(|(revision, _)| *revision < other), (other, value));
        }
    }
}

fn describe(call: &Call) -> [String; 2] {
    let reply =
        |revision: Option<u32>| json!(revision.map(|revision| json!({"revision": revision}))).to_string();
    match call {
        Call::Put { value, revision } => [format!("put {value}"), reply(Some(*revision))],
        Call::Delete { revision } => ["delete".to_owned(), reply(*revision)],
        Call::Watch { after, events } => [format!("watch {after}"), json!(events).to_string()],
    }
}
