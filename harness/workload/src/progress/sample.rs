//! The first operations of a node, which show whether it is meant to perform their class.
//!
//! It is if it does so *reliably*. A standby never does, and a node with only some of the shards rarely. Either may rightly
//! do nothing after a failover.

use std::ops::RangeInclusive;
use std::time::Instant;

use ordeal_client::wire::NodeId;

use super::HANG_MIN;

const ATTEMPTS_MAX: usize = 48;
/// A node is reliable with so many successes and so many for each failure, or with so many successes in a row.
const SUCCESSES_MIN: usize = 3;
const SUCCESSES_PER_FAILURE_MIN: usize = 3;
const SUCCESSES_IN_A_ROW: usize = 8;
/// Where the run waits for a sample, it takes at least so many operations.
const SETTLED_ATTEMPTS_MIN: usize = 5;
/// The smallest sample for a node that has both successes and failures.
const MIXED_ATTEMPTS_MIN: usize = 12;

/// The classification of a node by its operations so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sample {
    Reliable,
    Unreliable,
    /// It has failed some operations, and the sample is not complete yet.
    Doubtful,
    TooSmall,
    /// No client begins with the node.
    NoClient,
}

/// The first operations of one class, in the order of their ends.
#[derive(Default)]
pub(super) struct Attempts(Vec<Outcome>);

#[derive(Clone, Copy)]
struct Outcome {
    sent: Instant,
    ended: Instant,
    is_ok: bool,
    /// Whether it has failed without hanging. A busy machine makes any node hang.
    is_refused: bool,
}

impl Sample {
    pub(super) fn of<'a>(classes: impl Iterator<Item = &'a Attempts>) -> Sample {
        let mut count = 0;
        let mut has_success = false;
        for Attempts(outcomes) in classes {
            if outcomes.len() >= SETTLED_ATTEMPTS_MIN && is_reliable(outcomes) {
                return Sample::Reliable;
            }
            count += outcomes.len();
            has_success |= outcomes.iter().any(|outcome| outcome.is_ok);
        }
        if count >= if has_success { ATTEMPTS_MAX } else { SETTLED_ATTEMPTS_MIN } {
            Sample::Unreliable
        } else if count >= MIXED_ATTEMPTS_MIN {
            Sample::Doubtful
        } else {
            Sample::TooSmall
        }
    }
}

impl Attempts {
    pub(super) fn add(&mut self, sent: Instant, ended: Instant, is_ok: bool) {
        if self.0.len() < ATTEMPTS_MAX {
            self.0.push(Outcome { sent, ended, is_ok, is_refused: !is_ok && ended < sent + HANG_MIN });
        }
    }

    fn before(&self, first_fault: Option<Instant>) -> &[Outcome] {
        let count = self.0.partition_point(|outcome| first_fault.is_none_or(|fault| outcome.ended < fault));
        &self.0[..count]
    }
}

/// Returns the largest set of reliable nodes that performed at one time before the first fault. If the leader has changed,
/// two nodes have taken writes, but one after the other.
pub(super) fn simultaneous(samples: &[(NodeId, &Attempts)], first_fault: Option<Instant>) -> Vec<NodeId> {
    let mut reliable =
        Vec::from_iter(samples.iter().map(|(node, attempts)| (*node, attempts.before(first_fault))));
    reliable.retain(|(_, outcomes)| is_reliable(outcomes));
    let may_take_turns =
        reliable.iter().any(|(_, outcomes)| outcomes.iter().any(|outcome| outcome.is_refused));
    let spans =
        Vec::from_iter(reliable.iter().map(|(node, outcomes)| (*node, spans(outcomes, may_take_turns))));
    let mut most = Vec::from_iter(spans.first().map(|(node, _)| *node));
    for span in spans.iter().flat_map(|(_, own)| own) {
        let performers = spans.iter().filter(|(_, own)| own.iter().any(|own| own.contains(span.start())));
        let nodes = Vec::from_iter(performers.map(|(node, _)| *node));
        if nodes.len() >= most.len() {
            most = nodes;
        }
    }
    most
}

/// Returns the times in which a node has performed.
///
/// A refusal ends a span, because the node may lose its role and win it back. If the nodes may take turns, a span ends
/// when its last success was sent, because an old leader may answer after its successor.
fn spans(outcomes: &[Outcome], may_take_turns: bool) -> Vec<RangeInclusive<Instant>> {
    let span_of = |row: &[Outcome]| {
        let successes = row.iter().filter(|outcome| outcome.is_ok);
        let ends = successes.clone().map(|outcome| if may_take_turns { outcome.sent } else { outcome.ended });
        Some(successes.map(|outcome| outcome.ended).min()?..=ends.max()?)
    };
    outcomes.split(|outcome| outcome.is_refused).filter_map(span_of).collect()
}

fn is_reliable(outcomes: &[Outcome]) -> bool {
    let successes = outcomes.iter().filter(|outcome| outcome.is_ok).count();
    let failures = outcomes.len() - successes;
    successes >= SUCCESSES_MIN.max(SUCCESSES_PER_FAILURE_MIN * failures)
        || outcomes.split(|outcome| !outcome.is_ok).any(|row| row.len() >= SUCCESSES_IN_A_ROW)
}
