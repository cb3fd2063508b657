//! The service that the clients get: which nodes answer them, and how long reads and writes go unanswered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;

/// A node is reliable if it answers its first so many reads, or writes, or later so many in a row. One that has only
/// some of the shards rarely does, and may rightly have none after a failover.
const FIRST_SUCCESSES: u32 = 5;
const LATER_SUCCESSES: u32 = 8;
/// A node is unreliable if its first so many operations fail, or if it is not reliable after so many.
const FIRST_FAILURES: u32 = 5;
const SAMPLE_MAX: u32 = 48;
/// The smallest sample for a node that is neither.
const SAMPLE_MIN: u32 = 12;

/// The classification of a node by its operations since the watch began.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sample {
    Reliable,
    Unreliable,
    /// It has failed some operations, and the sample is not complete yet.
    Doubtful,
    TooSmall,
    /// No client prefers the node.
    NoClient,
}

/// Identifies a watch, so that an operation from an earlier one does not count.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Watch(u64);

#[derive(Default)]
pub struct Service(Mutex<State>);

#[derive(Default)]
struct State {
    /// The nodes that some client prefers.
    preferred: BTreeSet<NodeId>,
    /// The nodes to which roaming clients return.
    watched: BTreeSet<NodeId>,
    watch: Watch,
    /// The outcomes of reads, and of writes, since the watch began.
    counts: BTreeMap<NodeId, [Counts; 2]>,
    /// Of reads, and of writes.
    outages: [Outage; 2],
}

#[derive(Clone, Copy, Default)]
struct Counts {
    all: u32,
    ok: u32,
    ok_in_a_row: u32,
    is_reliable: bool,
}

#[derive(Default)]
struct Outage {
    /// When the first request after the last success was sent.
    since: Option<Instant>,
    longest: Option<Duration>,
}

impl Service {
    /// Starts counting anew, and calls the clients that have left these nodes back.
    pub fn watch(&self, nodes: &[NodeId]) {
        let mut state = self.0.locked();
        (state.watched, state.counts) = (nodes.iter().copied().collect(), BTreeMap::new());
        state.watch.0 += 1;
    }

    pub fn has_answered(&self, node: NodeId) -> bool {
        self.counts(node).iter().any(|it| it.ok > 0)
    }

    pub fn sample(&self, node: NodeId) -> Sample {
        let [reads, writes] = self.counts(node);
        let (ok, all) = (reads.ok + writes.ok, reads.all + writes.all);
        if reads.is_reliable || writes.is_reliable {
            Sample::Reliable
        } else if all >= if ok == 0 { FIRST_FAILURES } else { SAMPLE_MAX } {
            Sample::Unreliable
        } else if all >= SAMPLE_MIN {
            Sample::Doubtful
        } else if self.0.locked().preferred.contains(&node) {
            Sample::TooSmall
        } else {
            Sample::NoClient
        }
    }

    /// Returns the longest times for which no read and no write succeeded, if any was sent.
    pub fn longest_outages(&self) -> [Option<Duration>; 2] {
        self.0.locked().outages.each_ref().map(|it| it.longest.max(it.since.map(|since| since.elapsed())))
    }

    /// Ends the outages that are under way, because the clients may stop asking.
    pub(super) fn interrupt_outages(&self) {
        for outage in &mut self.0.locked().outages {
            outage.longest = outage.longest.max(outage.since.take().map(|since| since.elapsed()));
        }
    }

    /// Forgets the outages so far, such as the wait for a client's process.
    pub fn reset_outages(&self) {
        self.0.locked().outages = Default::default();
    }

    pub(super) fn note_client(&self, preferred: NodeId) {
        self.0.locked().preferred.insert(preferred);
    }

    pub(super) fn watch_of(&self, node: NodeId) -> Option<Watch> {
        let state = self.0.locked();
        state.watched.contains(&node).then_some(state.watch)
    }

    pub(super) fn note_sent(&self, is_write: bool) {
        self.0.locked().outages[usize::from(is_write)].since.get_or_insert_with(Instant::now);
    }

    pub(super) fn note_success(&self, is_write: bool) {
        let outage = &mut self.0.locked().outages[usize::from(is_write)];
        outage.longest = outage.longest.max(outage.since.take().map(|since| since.elapsed()));
    }

    /// Counts an operation that was sent to `node` during `watch`.
    pub(super) fn note_outcome(&self, watch: Watch, node: NodeId, is_write: bool, is_ok: bool) {
        let mut state = self.0.locked();
        if state.watch == watch {
            let it = &mut state.counts.entry(node).or_default()[usize::from(is_write)];
            (it.ok, it.all) = (it.ok + u32::from(is_ok), it.all + 1);
            it.ok_in_a_row = if is_ok { it.ok_in_a_row + 1 } else { 0 };
            it.is_reliable |=
                it.ok_in_a_row >= if it.ok == it.all { FIRST_SUCCESSES } else { LATER_SUCCESSES };
        }
    }

    fn counts(&self, node: NodeId) -> [Counts; 2] {
        self.0.locked().counts.get(&node).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);

    #[test]
    fn a_node_is_judged_once_it_has_had_enough_operations() {
        // Reads and writes. A capital is a success.
        for (outcomes, expected) in [
            ("", Sample::TooSmall),
            ("rwrw", Sample::TooSmall),
            ("rwrwr", Sample::Unreliable),
            ("RwRwRwRwR", Sample::Reliable),
            ("wWWWWWWW", Sample::TooSmall),
            ("wwwwwwWWWWWWWWw", Sample::Reliable),
            (&"RWrw".repeat(3), Sample::Doubtful),
            (&"RWrw".repeat(12), Sample::Unreliable),
        ] {
            let service = Service::default();
            service.note_client(NODE);
            service.watch(&[NODE, NodeId(2)]);
            let watch = service.watch_of(NODE).unwrap();
            for it in outcomes.chars() {
                service.note_outcome(watch, NODE, it.eq_ignore_ascii_case(&'w'), it.is_uppercase());
            }
            assert_eq!(
                [NODE, NodeId(2)].map(|it| service.sample(it)),
                [expected, Sample::NoClient],
                "{outcomes}"
            );
        }
    }

    #[test]
    fn a_late_answer_from_before_the_healing_is_no_recovery() {
        let service = Service::default();
        service.watch(&[NODE]);
        let earlier = service.watch_of(NODE).unwrap();
        service.watch(&[NODE]);
        service.note_outcome(earlier, NODE, true, true);
        assert!(!service.has_answered(NODE));
        service.note_outcome(service.watch_of(NODE).unwrap(), NODE, true, true);
        assert!(service.has_answered(NODE));
    }
}
