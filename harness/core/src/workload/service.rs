//! The service that the clients get: which nodes answer them, and how long reads and writes go unanswered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::node_id::NodeId;
use crate::threads::Lock;

/// The operations that tell whether a node serves.
const SAMPLE: u32 = 12;
/// A node is reliable if it answers this many reads, or writes, and at least four in five. One that has only some of
/// the shards does not, and may rightly have none after a failover.
const SUCCESSES_MIN: u32 = 5;

#[derive(Default)]
pub(crate) struct Service(Mutex<State>);

#[derive(Default)]
struct State {
    /// The nodes to which roaming clients return.
    watched: BTreeSet<NodeId>,
    /// The successes and all outcomes since the watch began, by node and by whether they were writes.
    counts: BTreeMap<(NodeId, bool), (u32, u32)>,
    /// Of reads, and of writes.
    outages: [Outage; 2],
}

#[derive(Default)]
struct Outage {
    /// When the first request after the last success was sent.
    since: Option<Instant>,
    longest: Option<Duration>,
}

impl Service {
    /// Starts counting anew, and calls the clients that have left these nodes back.
    pub(crate) fn watch(&self, nodes: &[NodeId]) {
        let mut state = self.0.locked();
        (state.watched, state.counts) = (nodes.iter().copied().collect(), BTreeMap::new());
    }

    pub(crate) fn has_answered(&self, node: NodeId) -> bool {
        self.counts(node).iter().any(|(ok, _)| *ok > 0)
    }

    pub(crate) fn is_sampled(&self, node: NodeId) -> bool {
        self.counts(node).iter().map(|(_, all)| all).sum::<u32>() >= SAMPLE
    }

    pub(crate) fn is_reliable(&self, node: NodeId) -> bool {
        self.counts(node).iter().any(|(ok, all)| *ok >= SUCCESSES_MIN && 5 * ok >= 4 * all)
    }

    /// Returns the longest times for which no read and no write succeeded, if any was sent.
    pub(crate) fn longest_outages(&self) -> [Option<Duration>; 2] {
        self.0.locked().outages.each_ref().map(|it| it.longest.max(it.since.map(|since| since.elapsed())))
    }

    /// Ends the outages that are under way, because the clients may stop asking.
    pub(super) fn interrupt_outages(&self) {
        for outage in &mut self.0.locked().outages {
            outage.longest = outage.longest.max(outage.since.take().map(|since| since.elapsed()));
        }
    }

    /// Forgets the outages so far, such as the wait for a client's process.
    pub(crate) fn reset_outages(&self) {
        self.0.locked().outages = Default::default();
    }

    pub(super) fn is_watched(&self, node: NodeId) -> bool {
        self.0.locked().watched.contains(&node)
    }

    pub(super) fn note_sent(&self, is_write: bool) {
        self.0.locked().outages[usize::from(is_write)].since.get_or_insert_with(Instant::now);
    }

    pub(super) fn note_success(&self, is_write: bool) {
        let outage = &mut self.0.locked().outages[usize::from(is_write)];
        outage.longest = outage.longest.max(outage.since.take().map(|since| since.elapsed()));
    }

    /// Counts an operation that was sent to `node`.
    pub(super) fn note_outcome(&self, node: NodeId, is_write: bool, is_ok: bool) {
        let mut state = self.0.locked();
        let (ok, all) = state.counts.entry((node, is_write)).or_default();
        (*ok, *all) = (*ok + u32::from(is_ok), *all + 1);
    }

    fn counts(&self, node: NodeId) -> [(u32, u32); 2] {
        [false, true]
            .map(|is_write| self.0.locked().counts.get(&(node, is_write)).copied().unwrap_or_default())
    }
}
