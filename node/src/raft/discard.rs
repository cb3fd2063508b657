//! Large allocations that a replica no longer needs. Freeing one can take as long as an election timeout, so the driver may
//! take them to another thread. The next tick frees those that it leaves.

use std::collections::VecDeque;

use super::Raft;
use super::log::Slot;

/// Anything smaller is freed at once.
pub(crate) const DISCARD_BYTES_MIN: usize = 8 << 20;

#[derive(Debug, Clone)]
#[expect(dead_code, reason = "the contents are only dropped")]
pub(crate) enum Discarded {
    Entries(VecDeque<Slot>),
    PartialSnapshot(Vec<u8>),
}

impl Raft {
    /// Takes what has been discarded since the start of the last tick.
    pub(crate) fn take_discarded(&mut self) -> impl Iterator<Item = Discarded> {
        let snapshots = self.discarded_snapshots.drain(..).map(Discarded::PartialSnapshot);
        self.log.discarded.drain(..).map(Discarded::Entries).chain(snapshots)
    }
}
