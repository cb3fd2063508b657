//! A dirty flag around a Raft replica, so that idle groups are not polled.

use std::ops::{Deref, DerefMut};

use crate::raft::{Raft, Ready};

/// A replica with a dirty flag, which every mutable access sets.
///
/// Invariant: while `touched` is false, [`Raft::ready`] would return nothing.
#[derive(Debug)]
pub(super) struct Watched {
    raft: Raft,
    touched: bool,
}

impl Watched {
    /// Wraps a replica, initially dirty.
    pub(super) fn new(raft: Raft) -> Watched {
        Watched { raft, touched: true }
    }

    /// Ticks the replica, marking it dirty only if that produced work. `writing` is the node's pending bytes.
    pub(super) fn tick(&mut self, writing: u64) {
        self.raft.disk_is_writing(writing);
        self.raft.tick();
        self.touched |= self.raft.has_news();
    }

    /// Whether the replica may have output.
    pub(super) fn is_touched(&self) -> bool {
        self.touched
    }

    /// Calls [`Raft::fill`] if the replica is dirty.
    pub(super) fn fill(&mut self, ready: &mut Ready) {
        if self.touched {
            self.raft.fill(ready);
            self.touched = self.raft.has_more();
        }
    }
}

impl Deref for Watched {
    type Target = Raft;

    fn deref(&self) -> &Raft {
        &self.raft
    }
}

impl DerefMut for Watched {
    fn deref_mut(&mut self) -> &mut Raft {
        self.touched = true;
        &mut self.raft
    }
}
