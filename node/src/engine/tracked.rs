//! A dirty flag around a Raft replica, so that idle groups are not polled.

use std::ops::{Deref, DerefMut};

use crate::raft::{Discarded, Raft, Ready};

/// A replica with a dirty flag, which every mutable access sets.
///
/// Invariant: while `dirty` is false, [`Raft::ready`] would return nothing.
#[derive(Debug)]
pub(super) struct Tracked {
    raft: Raft,
    dirty: bool,
}

impl Tracked {
    /// Wraps a replica, initially dirty.
    pub(super) fn new(raft: Raft) -> Tracked {
        Tracked { raft, dirty: true }
    }

    /// Ticks the replica, marking it dirty only if that produced work. `writing` is the node's pending bytes.
    pub(super) fn tick(&mut self, writing: u64) {
        self.raft.disk_is_writing(writing);
        self.raft.tick();
        self.dirty |= self.raft.may_have_ready();
    }

    /// Calls [`Raft::take_discarded`], which produces no work.
    pub(super) fn take_discarded(&mut self) -> impl Iterator<Item = Discarded> {
        self.raft.take_discarded()
    }

    /// Whether the replica may have output.
    pub(super) fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Calls [`Raft::fill`] if the replica is dirty.
    pub(super) fn fill(&mut self, ready: &mut Ready) {
        if self.dirty {
            self.raft.fill(ready);
            self.dirty = self.raft.has_more();
        }
    }
}

impl Deref for Tracked {
    type Target = Raft;

    fn deref(&self) -> &Raft {
        &self.raft
    }
}

impl DerefMut for Tracked {
    fn deref_mut(&mut self) -> &mut Raft {
        self.dirty = true;
        &mut self.raft
    }
}
