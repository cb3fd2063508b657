//! Queues that deliver at least once, checked as Jepsen's `total-queue` does: what goes in must come out, and
//! nothing else may. Equal messages form a multiset. Duplicates and reordering are only counted.
//!
//! If no `ack` in the history succeeds, a dequeue removes its message, so one whose reply was lost explains a
//! missing message. Otherwise a message stays until it is acked or drained, however often it is dequeued.

use rustc_hash::FxHashMap;

use super::finals::Finals;
use super::index::{Horizon, Id, Table};
use super::keyed::{Coverage, Rules};
use super::{Findings, Witness, counted, elements, function, unexpected};
use crate::check::Consistency;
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
    /// The acknowledged enqueues, in the order of completion.
    enqueues: Vec<(Id, Witness)>,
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
    last_dequeue: Option<Witness>,
    /// The acks that did not fail.
    acks: usize,
    /// Whether an enqueue succeeded.
    is_enqueued: bool,
    /// Its occurrences in all drains together, and the most in one.
    drained: usize,
    drained_max: usize,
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
                queue.messages[id].last_dequeue = Some(at);
            }
            ("dequeue", status) => queue.unknown_dequeues += usize::from(status == Status::Unknown),
            ("ack", Status::Failed) => {}
            ("ack", status) => {
                self.has_acks |= status == Status::Ok;
                // An ack may name a receipt, or nothing, instead of its message.
                let named =
                    Some(queue.messages.id(&op.argument)).filter(|id| queue.messages[*id].dequeued > 0);
                if let Some(id) = named.or_else(|| queue.held.get(&at.client).copied()) {
                    queue.messages[id].acks += 1;
                }
            }
            ("drain", Status::Ok) => {
                let mut ids =
                    Vec::from_iter(elements(&op.result)?.iter().map(|value| queue.messages.id(value)));
                ids.sort_unstable();
                for same in ids.chunk_by(Id::eq) {
                    queue.arrive(same[0], &at, false);
                    let message = &mut queue.messages[same[0]];
                    message.drained += same.len();
                    message.drained_max = message.drained_max.max(same.len());
                }
                queue.drain =
                    queue.drain.take().filter(|other| other.invoked_ns > at.invoked_ns).or(Some(at));
            }
            ("drain", status) => queue.has_unknown_drain |= status == Status::Unknown,
            _ => return Err(unexpected(op, "enqueue, dequeue, ack or drain")),
        }
        Ok(())
    }

    fn finish(&mut self, queue: Queue, _: Finals, findings: &mut Findings) -> Coverage {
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
        if status == Status::Ok {
            self.enqueues.push((id, at.clone()));
            self.messages[id].is_enqueued = true;
        }
        let (message, is_attempt) = (&mut self.messages[id], status != Status::Failed);
        let is_first = message.enqueue.as_ref().is_none_or(|other| at.invoked_ns < other.invoked_ns);
        if message.attempts == 0 || (is_attempt && is_first) {
            message.enqueue = Some(at);
        }
        message.attempts += usize::from(is_attempt);
    }

    fn arrive(&mut self, id: Id, at: &Witness, is_dequeue: bool) {
        if self.messages[id].dequeued + self.messages[id].drained == 0 {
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
                findings.permit("reordered message", usize::from(is_overtaken));
                if *is_dequeue {
                    horizon.raise(enqueue.invoked_ns, at);
                }
            }
        }
    }

    /// Returns the messages that entered the queue and are not accounted for, each with the operation that proves
    /// the former.
    fn missing(&self, rules: &Queues) -> Vec<(Id, &Witness)> {
        let accounted = |message: &Message| {
            // A drain cannot see a message that a consumer takes meanwhile.
            let is_in_flight = message
                .last_dequeue
                .as_ref()
                .zip(self.drain.as_ref())
                .is_some_and(|(dequeue, drain)| !dequeue.precedes(drain));
            let taken_max = if rules.has_acks && !is_in_flight { message.acks } else { usize::MAX };
            message.dequeued.min(taken_max) + message.drained
        };
        let mut accounted = Vec::from_iter(self.messages.iter().map(|(_, message)| accounted(message)));
        let only_dequeued = self
            .messages
            .iter()
            .filter(|(_, it)| rules.promise >= Consistency::Durable && it.attempts > 0 && !it.is_enqueued);
        let only_dequeued =
            only_dequeued.filter_map(|(id, message)| Some((id, message.last_dequeue.as_ref()?)));
        let mut missing = Vec::new();
        for (id, proof) in self.enqueues.iter().map(|(id, enqueue)| (*id, enqueue)).chain(only_dequeued) {
            match &mut accounted[id.index()] {
                0 => missing.push((id, proof)),
                count => *count -= 1,
            }
        }
        missing
    }

    /// Reports the missing messages, or returns why they may still exist.
    fn check_losses(&self, rules: &Queues, findings: &mut Findings) -> Option<&'static str> {
        let (mut missing, has_acks) = (self.missing(rules), rules.has_acks);
        if missing.is_empty() {
            return None;
        }
        let Some(drain) = &self.drain else {
            return Some("no drain succeeded, so the missing messages may still be queued");
        };
        let losses_allowed = if has_acks { 0 } else { self.unknown_dequeues };
        if missing.len() <= losses_allowed {
            findings.permit("unanswered dequeue", missing.len());
            return None;
        }
        if self.has_unknown_drain {
            return Some("a drain with an unknown outcome may have taken the missing messages");
        }
        missing.retain(|(_, enqueue)| enqueue.precedes(drain));
        if missing.len() <= losses_allowed {
            return Some("the missing messages may have been enqueued after the last drain");
        }
        for (id, enqueue) in &missing[losses_allowed..] {
            let message = &self.messages[*id];
            let unacked =
                message.last_dequeue.as_ref().filter(|_| has_acks && message.acks < message.dequeued);
            findings.violation("lost message", &[enqueue, drain, unacked.unwrap_or(drain)], || {
                let name = self.messages.name(*id);
                if let Some(dequeue) = unacked {
                    return format!(
                        "{name} was dequeued by {dequeue} and never acked, but the drain {drain} lacks it"
                    );
                }
                let lost =
                    format!("{name}, enqueued by {enqueue}, was neither dequeued nor in the drain {drain}");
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
}
