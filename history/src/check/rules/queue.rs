//! Queues that deliver at least once, checked as Jepsen's `total-queue` does: what goes in must come out, and
//! nothing else may. Equal messages form a multiset. Duplicates and reordering are only counted.
//!
//! If no `ack` in the history succeeds, a dequeue removes its message, so one whose reply was lost explains a
//! missing message. Otherwise a message stays until it is acked or drained, however often it is dequeued.
//!
//! Each copy of a message that entered the queue needs a *removal* of its own, which cannot have ended before the
//! enqueue began. A duplicate delivery therefore never stands in for a copy that was enqueued later.

use std::collections::BinaryHeap;

use rustc_hash::FxHashMap;

use super::finals::Finals;
use super::index::{Horizon, Id, Table};
use super::keyed::{Coverage, Rules};
use super::{Findings, Witness, counted, elements, function, unexpected};
use crate::check::Consistency;
use crate::cold_sort::ColdSort;
use crate::display::Status;
use crate::formats::jepsen::operations::Op;

pub(super) struct Queues {
    has_acks: bool,
    promise: Consistency,
}

impl Queues {
    pub(super) fn new(promise: Option<Consistency>) -> Queues {
        Queues { has_acks: false, promise: promise.unwrap_or(Consistency::Durable) }
    }
}

#[derive(Default)]
pub(super) struct Queue {
    messages: Table<Message>,
    /// Everything that did not fail, in the order of completion until [`Rules::finish`] groups it by message.
    steps: Vec<Step>,
    /// The first arrival of each message, in the order of completion, and whether it was by a dequeue.
    arrivals: Vec<(Id, Witness, bool)>,
    /// The successful drain that began last.
    drain: Option<Witness>,
    /// The message that each client dequeued last.
    held: FxHashMap<u32, Id>,
    unknown_dequeues: usize,
    has_unknown_drain: bool,
}

#[derive(Default)]
struct Message {
    /// The first invoked enqueue that did not fail, or else one that did.
    enqueue: Option<Witness>,
    /// The enqueues that did not fail.
    attempts: usize,
    dequeued: usize,
    /// The most occurrences in one drain.
    drained_max: usize,
}

/// The effect of one operation on one copy of a message.
struct Step {
    message: Id,
    action: Action,
    at: Witness,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Enqueue,
    Dequeue,
    Ack,
    Drain,
}

/// A copy of a message that is known to have entered the queue.
struct Entered<'a> {
    /// When its enqueue began.
    from_ns: u64,
    /// The step that proves it: the acknowledged enqueue, or else a delivery.
    proof: &'a Step,
}

impl Rules for Queues {
    type Object = Queue;

    const KINDS: &[&str] = &["lost message", "phantom message", "failed enqueue visible", "future message"];

    const UNOBSERVED: &str = "no message was enqueued and then received";

    fn add(&mut self, queue: &mut Queue, op: &Op, at: Witness, _: &mut Findings) -> Result<(), String> {
        match (function(op), op.status) {
            ("enqueue", status) => queue.enqueue(op, status, at),
            ("dequeue", Status::Ok) if !op.result.is_nil() => {
                let id = queue.messages.id(&op.result);
                queue.arrive(id, &at, true);
                queue.messages[id].dequeued += 1;
                queue.held.insert(at.client, id);
                queue.steps.push(Step { message: id, action: Action::Dequeue, at });
            }
            ("dequeue", status) => queue.unknown_dequeues += usize::from(status == Status::Unknown),
            ("ack", Status::Failed) => {}
            ("ack", status) => {
                self.has_acks |= status == Status::Ok;
                // An ack may name a receipt, or nothing, instead of its message.
                let named =
                    Some(queue.messages.id(&op.argument)).filter(|id| queue.messages[*id].dequeued > 0);
                if let Some(id) = named.or_else(|| queue.held.get(&at.client).copied()) {
                    queue.steps.push(Step { message: id, action: Action::Ack, at });
                }
            }
            ("drain", Status::Ok) => {
                let mut ids =
                    Vec::from_iter(elements(&op.result)?.iter().map(|value| queue.messages.id(value)));
                ids.sort_unstable();
                for same in ids.chunk_by(Id::eq) {
                    queue.arrive(same[0], &at, false);
                    let message = &mut queue.messages[same[0]];
                    message.drained_max = message.drained_max.max(same.len());
                }
                for message in ids {
                    queue.steps.push(Step { message, action: Action::Drain, at: at.clone() });
                }
                queue.drain =
                    queue.drain.take().filter(|other| other.invoked_ns > at.invoked_ns).or(Some(at));
            }
            ("drain", status) => queue.has_unknown_drain |= status == Status::Unknown,
            _ => return Err(unexpected(op, "enqueue, dequeue, ack or drain")),
        }
        Ok(())
    }

    fn finish(&mut self, mut queue: Queue, _: Finals, findings: &mut Findings) -> Coverage {
        queue.steps.sort_by_key(|step| step.message);
        queue.check_arrivals(findings);
        Coverage { observed: queue.arrivals.len(), unknown_reason: queue.check_losses(self, findings) }
    }

    fn summary(&self, queues: usize, messages: usize) -> String {
        format!("{} delivered {}, and none is lost", counted(queues, "queue"), counted(messages, "message"))
    }
}

impl Queue {
    fn enqueue(&mut self, op: &Op, status: Status, at: Witness) {
        let id = self.messages.id(&op.argument);
        if status != Status::Failed {
            self.steps.push(Step { message: id, action: Action::Enqueue, at: at.clone() });
        }
        let (message, is_attempt) = (&mut self.messages[id], status != Status::Failed);
        let is_first = message.enqueue.as_ref().is_none_or(|other| at.invoked_ns < other.invoked_ns);
        if message.attempts == 0 || (is_attempt && is_first) {
            message.enqueue = Some(at);
        }
        message.attempts += usize::from(is_attempt);
    }

    fn arrive(&mut self, id: Id, at: &Witness, is_dequeue: bool) {
        if self.messages[id].dequeued + self.messages[id].drained_max == 0 {
            self.arrivals.push((id, at.clone(), is_dequeue));
        }
    }

    fn check_arrivals(&self, findings: &mut Findings) {
        // The latest start of an enqueue whose message has been dequeued.
        let mut horizon = Horizon::default();
        for (id, at, is_dequeue) in &self.arrivals {
            let message = &self.messages[*id];
            let got = || format!("{at} received {}", self.messages.name(*id));
            let Some(enqueue) = &message.enqueue else {
                findings
                    .violation("phantom message", &[at], || format!("{}, which was never enqueued", got()));
                continue;
            };
            if message.attempts == 0 {
                let sentence = || format!("{}, although {enqueue} failed to enqueue it", got());
                findings.violation("failed enqueue visible", &[at, enqueue], sentence);
                continue;
            }
            if at.precedes(enqueue) {
                let sentence = || format!("{} before {enqueue} began to enqueue it", got());
                findings.violation("future message", &[at, enqueue], sentence);
            }
            let copies = message.dequeued + message.drained_max;
            findings.permit("duplicate message", copies.saturating_sub(message.attempts));
            if message.attempts == 1 {
                let is_overtaken =
                    horizon.before(at).is_some_and(|(later_ns, _)| enqueue.returned_ns < later_ns);
                if is_overtaken {
                    findings.permit_in("reordered message", at);
                }
                if *is_dequeue {
                    horizon.raise(enqueue.invoked_ns, at);
                }
            }
        }
    }

    /// Reports the missing messages, or returns why they may still exist.
    fn check_losses(&self, rules: &Queues, findings: &mut Findings) -> Option<&'static str> {
        let missing = self.missing(rules, u64::MAX);
        if missing.is_empty() {
            return None;
        }
        let Some(drain) = &self.drain else {
            return Some("no drain succeeded, so the missing messages may still be queued");
        };
        let losses_allowed = if rules.has_acks { 0 } else { self.unknown_dequeues };
        if missing.len() <= losses_allowed {
            findings.permit("unanswered dequeue", missing.len());
            return None;
        }
        if self.has_unknown_drain {
            return Some("a drain with an unknown outcome may have taken the missing messages");
        }
        let missing = self.missing(rules, drain.invoked_ns);
        if missing.len() <= losses_allowed {
            return Some("the missing messages may have been enqueued after the last drain");
        }
        // Only the first loss is described, and the others are counted.
        let Entered { from_ns, proof } = missing[losses_allowed];
        let unacked = self.unacked_dequeue(proof.message, from_ns).filter(|_| rules.has_acks);
        for _ in losses_allowed..missing.len() {
            findings.violation("lost message", &[&proof.at, drain, unacked.unwrap_or(drain)], || {
                let name = self.messages.name(proof.message);
                if let Some(dequeue) = unacked {
                    return format!(
                        "{name} was dequeued by {dequeue} and never acked, but the drain {drain} lacks it"
                    );
                }
                let lost = format!(
                    "{name}, enqueued by {}, was neither dequeued nor in the drain {drain}",
                    proof.at
                );
                match losses_allowed {
                    0 => lost,
                    _ => format!(
                        "{lost}; unanswered dequeues explain only {losses_allowed} of {} missing",
                        missing.len()
                    ),
                }
            });
        }
        None
    }

    /// Returns the copies that are known to have entered before `until_ns`, and that have no removal.
    fn missing(&self, rules: &Queues, until_ns: u64) -> Vec<Entered<'_>> {
        let mut missing = Vec::new();
        for steps in self.steps.chunk_by(|one, other| one.message == other.message) {
            let mut removals_ns = self.removals_ns(steps, rules.has_acks).into_iter();
            for copy in entered(steps, rules.promise, until_ns) {
                if !removals_ns.any(|removal_ns| copy.from_ns <= removal_ns) {
                    missing.push(copy);
                }
            }
        }
        missing
    }

    /// Returns, in ascending order, the latest time at which each removal of one message can have taken its copy.
    fn removals_ns(&self, steps: &[Step], has_acks: bool) -> Vec<u64> {
        let mut removals_ns = Vec::new();
        let mut acks_ns = Vec::new();
        let mut dequeues = Vec::new();
        for Step { action, at, .. } in steps {
            // A drain cannot see a message that a consumer takes meanwhile.
            let is_in_flight = self.drain.as_ref().is_some_and(|drain| !at.precedes(drain));
            match action {
                Action::Enqueue => {}
                Action::Dequeue if has_acks && !is_in_flight => dequeues.push(at),
                Action::Dequeue | Action::Drain => removals_ns.push(at.returned_ns),
                Action::Ack => acks_ns.push(at.returned_ns),
            }
        }
        // Each ack needs a dequeue of its own. Pairing them from the end makes the removals as late as possible.
        acks_ns.sort_unstable();
        let mut overlapping = BinaryHeap::new();
        for ack_ns in acks_ns.into_iter().rev() {
            while let Some(dequeue) = dequeues.pop_if(|dequeue| ack_ns <= dequeue.returned_ns) {
                overlapping.push(dequeue.invoked_ns);
            }
            if std::iter::from_fn(|| overlapping.pop()).any(|invoked_ns| invoked_ns <= ack_ns) {
                removals_ns.push(ack_ns);
            } else if let Some(dequeue) = dequeues.pop() {
                removals_ns.push(dequeue.returned_ns);
            }
        }
        removals_ns.sort_unstable();
        removals_ns
    }

    /// Returns the last dequeue of a message, if it has more dequeues than acks from `from_ns` on.
    fn unacked_dequeue(&self, message: Id, from_ns: u64) -> Option<&Witness> {
        let start = self.steps.partition_point(|step| step.message < message);
        let end = self.steps.partition_point(|step| step.message <= message);
        let later = |action| {
            let steps = self.steps[start..end].iter();
            steps.filter(move |step| step.action == action && from_ns <= step.at.returned_ns)
        };
        let last = later(Action::Dequeue).next_back()?;
        (later(Action::Ack).count() < later(Action::Dequeue).count()).then_some(&last.at)
    }
}

/// Returns the copies of one message that are known to have entered before `until_ns`, the oldest first.
fn entered(steps: &[Step], promise: Consistency, until_ns: u64) -> Vec<Entered<'_>> {
    let enqueues = || steps.iter().filter(|step| step.action == Action::Enqueue);
    let acknowledged = enqueues().filter(|step| step.at.returned_ns < until_ns);
    let mut copies =
        Vec::from_iter(acknowledged.map(|proof| Entered { from_ns: proof.at.invoked_ns, proof }));
    // A delivery that none of those explains proves one more copy.
    let delivery = steps.iter().find(|step| matches!(step.action, Action::Dequeue | Action::Drain));
    if let Some(proof) = delivery.filter(|step| step.at.returned_ns < until_ns) {
        let sources = || enqueues().map(|step| &step.at).filter(|enqueue| !proof.at.precedes(enqueue));
        let is_counted = sources().any(|enqueue| enqueue.returned_ns < until_ns);
        let may_vanish = promise < Consistency::Durable && sources().any(|enqueue| !enqueue.has_succeeded());
        match sources().map(|enqueue| enqueue.invoked_ns).min() {
            // A message that arrived too early is reported as such, and not also as lost.
            None => return Vec::new(),
            Some(_) if is_counted || may_vanish => {}
            Some(from_ns) => copies.push(Entered { from_ns, proof }),
        }
    }
    copies.cold_sort_by_key(|copy| copy.from_ns);
    copies
}
