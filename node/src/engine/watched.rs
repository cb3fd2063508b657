//! A Raft member that knows whether anything was done to it since it last had nothing to say. Of the groups of a node most
//! are quiet in most turns: those are not asked.

use std::ops::{Deref, DerefMut};

use crate::raft::{Raft, Ready};

/// A member.
///
/// Invariant: while `touched` is false, [`Raft::ready`] would say nothing. It had no more when it was last asked, and nobody has had a
/// way to change it since: who takes it as `&mut` touches it.
#[derive(Debug)]
pub(super) struct Watched {
    raft: Raft,
    touched: bool,
}

impl Watched {
    /// One that was not asked yet.
    pub(super) fn new(raft: Raft) -> Watched {
        Watched { raft, touched: true }
    }

    /// A tick of time, after which most have nothing to say. The node's disk has so many bytes to write.
    pub(super) fn tick(&mut self, writing: u64) {
        self.raft.disk_is_writing(writing);
        self.raft.tick();
        self.touched |= self.raft.has_news();
    }

    /// Whether there may be something to say.
    pub(super) fn is_touched(&self) -> bool {
        self.touched
    }

    /// [`Raft::fill`], asked only when there may be something.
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
