//! A full disk. The node takes no more entries, of clients or of leaders, and says so to clients; it goes on voting, beating and
//! answering reads, which takes little space or none, and for which some was kept. What it leads it hands over, for somebody
//! else may have a disk with space.
//!
//! ```text
//!   DiskFull ──▶ writes refused, leaders' entries dropped, leadership handed over ──▶ DiskHasRoom ──▶ as before
//! ```

use std::ops::RangeInclusive;

use ordeal_client::wire::{GroupId, RefusalReason, Reply};

use super::node::Engine;
use super::pause::Pause;
use crate::raft::{Raft, Role};

/// What is led in spite of a full disk is handed over again after so many ticks: 30 s, and twice as long each time, up to an
/// hour. Rare, as each time costs a term and what is left of the space, and where all disks are full nobody is better.
const HAND_OVER_TICKS: RangeInclusive<u32> = 3_000..=360_000;

/// Steps of moves that are longer than this carry a part of a shard: they wait where the disk is full. All others take little, and may be
/// what a frozen shard waits for.
const STEP_BYTES_MAX: usize = 1 << 10;

/// How the disk is.
#[derive(Debug, Default)]
pub(super) struct Space {
    is_full: bool,
    /// Until leadership may be handed over again.
    rest: Pause,
}

impl Engine {
    /// There is no space for more entries.
    pub(super) fn disk_full(&mut self) {
        self.space.is_full = true;
        self.share_space();
        self.hand_over_when_full();
    }

    /// All groups are told what little they may write, if the disk is full and they do not know.
    pub(super) fn share_space(&mut self) {
        if self.space.is_full {
            // A little more is taken of leaders than of clients: so whoever leads is full before those are who follow, and
            // refuses, instead of waiting for them.
            let bytes = self.config.full_append_bytes / self.groups.len().max(1);
            let untold = self.groups.iter_mut().filter(|group| !group.raft.refuses_entries());
            untold.for_each(|group| group.raft.refuse_entries_beyond(bytes));
        }
    }

    /// There is space again.
    pub(super) fn disk_has_room(&mut self) {
        self.space.is_full = false;
        self.space.rest.forget();
        for group in self.groups.iter_mut() {
            group.raft.accept_entries();
            group.no_space = Pause::default();
        }
    }

    /// A tick of time passed.
    pub(super) fn tick_space(&mut self) {
        self.space.rest.tick();
        if self.space.is_full {
            self.hand_over_when_full();
        }
    }

    /// What to answer to whoever would have this member write an entry; nothing when it is not its own to refuse.
    pub(super) fn refusal_when_full(&self, raft: &Raft) -> Option<Reply> {
        let refuses = self.space.is_full && raft.status().role == Role::Leader;
        refuses.then_some(Reply::Refused(RefusalReason::DiskFull))
    }

    /// Whether a step of a move, which nobody waits for as a client does, may be written here. On a full disk short ones only, and one
    /// after the other: where the others have no space either, none of them would ever be committed, and each takes a block.
    pub(super) fn has_room_for(&self, group: GroupId, step: &[u8]) -> bool {
        let raft = &self.groups[group].raft;
        let status = raft.status();
        let is_alone = status.commit == status.last.index;
        self.refusal_when_full(raft).is_none() || (step.len() <= STEP_BYTES_MAX && is_alone)
    }

    fn hand_over_when_full(&mut self) {
        let leads = self.groups.iter().any(|group| group.raft.status().role == Role::Leader);
        if leads && self.space.rest.is_over() {
            self.space.rest.begin(HAND_OVER_TICKS);
            self.hand_over();
        }
    }
}
