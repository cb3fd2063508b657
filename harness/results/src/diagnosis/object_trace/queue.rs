//! What the dequeues of a queue show about a lost message.
//!
//! A dequeue *passes over* a message if it finds the queue empty, or takes a message that was enqueued later. That
//! proves nothing in a queue that reorders, or whose consumers prefetch. So the messages that did arrive set the
//! measure: the lost one counts as missed once it is more dequeues overdue than any of them ever was.

use std::collections::HashMap;

use ordeal_workload::Operation;

use super::{Evidence, acknowledged_ns, look, result};

/// A successful dequeue.
struct Dequeue<'a> {
    operation: &'a Operation,
    /// Since when its message had waited. An empty queue counts as later than any.
    since_ns: u64,
}

/// What a message waits for. One that was delivered and not acked may be held back while new ones flow, so only
/// other redeliveries can pass it over.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    FirstDelivery,
    Redelivery,
}

/// Follows the message of the first `cited` operation, which the drain in the second lacks.
pub(super) fn follow<'a>(cited: &[&'a Operation], related: &[&'a Operation]) -> Option<Evidence<'a>> {
    let (proof, drain) = (*cited.first()?, *cited.get(1)?);
    let message = match proof.op.f.as_str() {
        "enqueue" => &proof.op.value,
        "dequeue" => result(proof)?,
        _ => return None,
    };
    let write = related.iter().copied().find(|it| it.op.f == "enqueue" && it.op.value == *message);
    let deliveries = related.iter().copied().filter(|it| it.op.f == "dequeue" && result(it) == Some(message));
    let mut looks = Vec::from_iter(deliveries.map(|delivery| look(delivery, true)));
    let miss = match looks.last() {
        Some(delivery) => first_miss(Wait::Redelivery, delivery.ended_ns, related),
        None => first_miss(Wait::FirstDelivery, acknowledged_ns(proof)?, related),
    };
    looks.extend(miss.map(|miss| look(miss, false)));
    looks.push(look(drain, false));
    Some(Evidence { value: Some(message), write, looks, culprit: drain })
}

/// Returns the dequeue by which a message that has waited since `lost_ns` should have arrived.
fn first_miss<'a>(wait: Wait, lost_ns: u64, related: &[&'a Operation]) -> Option<&'a Operation> {
    // For each message that is waiting, the operation with which that began.
    let mut waiting = HashMap::<String, &Operation>::new();
    if wait == Wait::FirstDelivery {
        let enqueues = related.iter().filter(|operation| operation.op.f == "enqueue");
        waiting.extend(enqueues.map(|enqueue| (enqueue.op.value.to_string(), *enqueue)));
    }
    let mut dequeues = Vec::new();
    // For each wait that ended, when it began and how many dequeues came before its end.
    let mut arrivals = Vec::new();
    for operation in related.iter().copied() {
        let (messages, is_dequeue) = match (operation.op.f.as_str(), result(operation)) {
            ("dequeue", Some(message)) => (std::slice::from_ref(message), true),
            ("drain", Some(messages)) => (messages.as_array().map_or(&[][..], Vec::as_slice), false),
            _ => continue,
        };
        for message in messages {
            let mut since_ns = None;
            if let Some(start) = waiting.remove(&message.to_string()) {
                arrivals.extend(acknowledged_ns(start).map(|known_ns| (known_ns, dequeues.len())));
                since_ns = Some(start.invoked_ns);
            }
            match wait {
                Wait::FirstDelivery if message.is_null() => since_ns = Some(u64::MAX),
                Wait::Redelivery if is_dequeue && !message.is_null() => {
                    waiting.insert(message.to_string(), operation);
                }
                _ => {}
            }
            if is_dequeue && let Some(since_ns) = since_ns {
                dequeues.push(Dequeue { operation, since_ns });
            }
        }
    }

    // A later message is passed over no earlier, so one sweep serves all.
    arrivals.sort_unstable();
    let (mut passed_at, mut overdue_max) = (0, 0);
    for (known_ns, delivered_at) in arrivals {
        passed_at += first_to_pass(&dequeues[passed_at..], known_ns);
        overdue_max = overdue_max.max(delivered_at.saturating_sub(passed_at));
    }
    dequeues.get(first_to_pass(&dequeues, lost_ns) + overdue_max).map(|dequeue| dequeue.operation)
}

/// Returns the number of dequeues before the first that passes over a message that has waited since `known_ns`.
fn first_to_pass(dequeues: &[Dequeue<'_>], known_ns: u64) -> usize {
    let passes = |it: &Dequeue<'_>| it.operation.invoked_ns > known_ns && it.since_ns > known_ns;
    dequeues.iter().position(passes).unwrap_or(dequeues.len())
}
