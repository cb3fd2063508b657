//! Bootstraps a group while its nodes are running. The paper does not cover this case.
//!
//! Every initial member appends the same entry `1@1`, which lists the initial members, as if a leader of term
//! 1 had replicated it and then failed. Two groups with the same id cannot arise:
//!
//! * Without this entry a replica knows no members, so it neither campaigns nor counts votes.
//! * A replica with the entry campaigns for term 2 or later, so no other entry has the id `1@1`. By log
//!   matching (§5.3), every log of the group starts with it.
//! * The log becomes durable in order. After a crash, the entry is either present, or the replica has
//!   acknowledged nothing and bootstraps again with the same entry.
//! * The driver gives all replicas the same members, once per data directory, and never bootstraps a
//!   recreated directory (`engine/created.rs`).

use std::sync::Arc;

use ordeal_wal::mutant;

use super::{Entry, LogId, Membership, Payload, Raft};

/// The id of the bootstrap entry.
const FIRST: LogId = LogId { index: 1, term: 1 };

impl Raft {
    /// Whether this replica has any entry or snapshot.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.log.last() != LogId::ZERO
    }

    /// Bootstraps the group with the voters in `first`, which must be the same on all replicas.
    ///
    /// # Panics
    /// If the group is already bootstrapped, or `first` is invalid, joint or lacks this replica as a voter.
    pub fn begin(&mut self, first: Membership) {
        assert!(
            !self.has_begun(),
            "a group is bootstrapped only once, but its log ends at {}",
            self.log.last()
        );
        assert!(first.is_sound() && !first.is_joint(), "unsound: {first}");
        assert!(
            first.is_voter(self.config.id),
            "{} is not among the initial members {first}",
            self.config.id
        );
        if self.hard_state.term < FIRST.term {
            self.become_follower(FIRST.term, None);
        }
        let entry = Entry { id: FIRST, payload: Payload::Membership(Arc::new(first)) };
        self.memberships.append(&entry);
        self.log.append(entry);
        if mutant("groups-beginning-not-written") {
            self.durability = super::durability::Durability::new(self.hard_state, &self.log);
        }
        self.finish();
    }
}
