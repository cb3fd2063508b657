//! Membership changes by joint consensus (§6, thesis chapter 4).
//!
//! "A server always uses the latest configuration in its log, regardless of whether the entry is committed"
//! (§6), so configurations are appended and truncated with the log. Whenever a step commits, the leader takes
//! the next one: it promotes learners that have caught up, leaves a joint configuration, or steps down if it
//! was removed.

use std::collections::VecDeque;
use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;

use super::membership::{Change, InvalidChange, Membership};
use super::progress::{Mode, Progress};
use super::{Entry, Index, Payload, Raft, State};

/// The configurations in the log, starting with the one in effect at the latest snapshot.
///
/// Invariant: `later` is sorted by index, and all of it comes after `base`.
#[derive(Debug, Clone)]
pub(super) struct Memberships {
    base: (Index, Arc<Membership>),
    later: VecDeque<(Index, Arc<Membership>)>,
}

impl Memberships {
    /// Starts with `membership` in effect at `index`.
    pub(super) fn new(index: Index, membership: Arc<Membership>) -> Self {
        Memberships { base: (index, membership), later: VecDeque::new() }
    }

    /// Records `entry` if it is a configuration.
    pub(super) fn append(&mut self, entry: &Entry) {
        let Payload::Membership(membership) = &entry.payload else { return };
        let index = entry.id.index;
        if index > self.base.0 {
            assert!(index > self.latest_index(), "configuration {index} must follow the previous one");
            self.later.push_back((index, Arc::clone(membership)));
        }
    }

    /// Records a repaired entry, which may be anywhere in the log.
    pub(super) fn insert(&mut self, entry: &Entry) {
        let Payload::Membership(membership) = &entry.payload else { return };
        let index = entry.id.index;
        let position = self.later.partition_point(|(at, _)| *at < index);
        if index > self.base.0 {
            self.later.retain(|(at, _)| *at != index); // learned from the snapshot of another
            self.later.insert(position, (index, Arc::clone(membership)));
        }
    }

    /// Records the configuration at a committed `index`, learned from a peer's snapshot. It supersedes any
    /// lost configuration before it.
    pub(super) fn learn(&mut self, index: Index, membership: Arc<Membership>) {
        let position = self.later.partition_point(|(at, _)| *at < index);
        if index > self.base.0 && self.later.get(position).is_none_or(|(at, _)| *at > index) {
            self.later.insert(position, (index, membership));
        }
    }

    /// Replaces everything up to `index` with a snapshot's configuration.
    pub(super) fn begin_at(&mut self, index: Index, membership: Arc<Membership>) {
        self.later.retain(|(at, _)| *at > index);
        self.base = (index, membership);
    }

    /// Rolls back the configurations at or after `index`.
    pub(super) fn truncate_from(&mut self, index: Index) {
        assert!(index > self.base.0, "entries covered by a snapshot are never truncated");
        while !mutant("membership-not-rolled-back")
            && self.later.pop_back_if(|(at, _)| *at >= index).is_some()
        {}
    }

    /// Drops the configurations superseded by a durable snapshot at `index`.
    pub(super) fn forget_before(&mut self, index: Index) {
        while let Some(next) = self.later.pop_front_if(|(at, _)| *at <= index) {
            self.base = next;
        }
    }

    /// The configuration in effect.
    pub(super) fn latest(&self) -> &Arc<Membership> {
        self.later.back().map_or(&self.base.1, |(_, membership)| membership)
    }

    pub(super) fn latest_index(&self) -> Index {
        self.later.back().map_or(self.base.0, |(index, _)| *index)
    }

    /// The configuration in effect at `index`, which is not before the newest snapshot.
    pub(super) fn at(&self, index: Index) -> &Arc<Membership> {
        let position = self.later.partition_point(|(at, _)| *at <= index);
        position
            .checked_sub(1)
            .and_then(|position| self.later.get(position))
            .map_or(&self.base.1, |(_, membership)| membership)
    }

    /// The configuration in effect at `commit`, followed by the uncommitted ones.
    fn since(&self, commit: Index) -> impl Iterator<Item = &Membership> {
        let undecided =
            self.later.iter().filter(move |(at, _)| *at > commit).map(|(_, membership)| &**membership);
        std::iter::once(&**self.at(commit)).chain(undecided)
    }
}

/// The progress of a membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeStatus {
    /// The change is committed.
    Done,
    /// The change is in progress. Repeat the request to poll it.
    UnderWay,
}

/// Why a membership change was not started. Nothing was appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// A temporary condition: another change or a leadership transfer is in progress, the leader has not yet
    /// committed an entry of its term, or the new configuration has no reachable quorum.
    #[error("another change is in progress, or too few of the remaining members are reachable")]
    Busy,
    /// The change is invalid.
    #[error(transparent)]
    Unfit(#[from] InvalidChange),
}

impl Raft {
    /// The configuration in effect here: the latest in the log, committed or not.
    #[must_use]
    pub fn membership(&self) -> &Arc<Membership> {
        self.memberships.latest()
    }

    /// Requests a membership change on the leader. Idempotent: repeat it until it returns
    /// [`ChangeStatus::Done`].
    ///
    /// # Errors
    /// See [`ChangeError`]. Nothing was appended.
    pub fn change_members(&mut self, change: &Change) -> Result<ChangeStatus, ChangeError> {
        if !matches!(self.state, State::Leader(_)) {
            return Err(ChangeError::NotLeader { leader: self.leader_heard() });
        }
        let latest = Arc::clone(self.membership());
        let settled = self.memberships.latest_index() <= self.commit && !latest.is_joint();
        if latest.fulfils(change) {
            return Ok(if settled { ChangeStatus::Done } else { ChangeStatus::UnderWay });
        }
        if latest.is_in_progress(change) {
            return Ok(ChangeStatus::UnderWay);
        }
        // Wait for a commit in our own term. An earlier leader may have started a change that we have not
        // seen, whose quorum need not overlap ours (Ongaro on raft-dev, 2015-07-10).
        if !settled || !self.committed_own_term() || self.is_transferring() {
            return Err(ChangeError::Busy);
        }
        let next = latest.begin(change)?;
        if let Change::Replace { new, .. } = *change
            && !self.has_caught_up(new)
        {
            return Ok(ChangeStatus::UnderWay);
        }
        if matches!(change, Change::Remove { .. } | Change::Replace { .. })
            && !self.can_reach_quorum_of(&next)
        {
            return Err(ChangeError::Busy);
        }
        self.append_membership(next);
        self.finish();
        Ok(ChangeStatus::UnderWay)
    }

    /// Whether a quorum of `next` is reachable. Without one, the change could be neither committed nor
    /// undone.
    fn can_reach_quorum_of(&self, next: &Membership) -> bool {
        next.has_majority(|node| node == self.config.id || self.is_responsive(node))
    }

    /// Takes the next step of a change once the previous one is committed.
    pub(super) fn advance_membership(&mut self) {
        let State::Leader(_) = self.state else { return };
        let latest = self.memberships.latest();
        if self.memberships.latest_index() > self.commit || !self.committed_own_term() {
            return;
        }
        if latest.is_joint() {
            if mutant("inherited-joint-never-left")
                && self.log.term_at(self.memberships.latest_index()) != Some(self.hard_state.term)
            {
                return;
            }
            // "Once C_old,new has been committed … it is now safe for the leader to create a log entry
            // describing C_new" (§6).
            let next = latest.leaving_joint();
            return self.append_membership(next);
        }
        if !latest.is_voter(self.config.id) {
            return self.leave();
        }
        let caught_up: Vec<NodeId> = latest.to_promote().filter(|&node| self.has_caught_up(node)).collect();
        if !caught_up.is_empty() {
            let next = latest.promoting(&caught_up);
            self.append_membership(next);
        }
    }

    /// Whether a learner can be promoted without stalling commits (thesis §4.2.1). It must be close to the
    /// end of the log and must not need a snapshot. It must also hold the latest configuration, which shows that it
    /// was alive after the promotion was requested.
    pub(super) fn has_caught_up(&self, node: NodeId) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let Some(follower) = leader.followers.get(&node) else { return false };
        let last = self.log.last().index;
        matches!(follower.mode, Mode::Replicate { .. })
            && follower.match_index + 1 >= self.log.first()
            && follower.match_index + self.config.promotion_lag_entries >= last
            && follower.match_index >= self.memberships.latest_index()
            && follower.is_responsive(&self.config)
            && follower.silent_ticks < self.config.heartbeat_ticks.saturating_mul(2)
    }

    fn append_membership(&mut self, next: Membership) {
        assert!(next.is_sound(), "invalid configuration: {next}");
        self.append_as_leader(Payload::Membership(Arc::new(next)));
        self.follow_membership();
        // The quorum may have shrunk.
        self.commit_by_counting();
        self.confirm_reads();
    }

    /// Makes the leader's progress table match the current members.
    pub(super) fn follow_membership(&mut self) {
        // A new member is probed at the entry that adds it; its reply says how far to backtrack.
        let (id, next_index) = (self.config.id, self.log.last().index);
        let membership = Arc::clone(self.memberships.latest());
        let State::Leader(leader) = &mut self.state else { return };
        leader.followers.retain(|node, _| membership.addresses().contains_key(node));
        for node in membership.members().filter(|&node| node != id) {
            leader.followers.entry(node).or_insert_with(|| Progress::new(next_index));
        }
    }

    /// "The leader steps down (returns to follower state) once it has committed the C_new log entry" (§6). It
    /// asks the most up-to-date voter to campaign, which saves an election timeout.
    fn leave(&mut self) {
        if let Some(transferee) = self.best_transferee() {
            self.send_timeout_now(transferee);
        }
        self.become_follower(self.hard_state.term, None);
    }

    /// Whether this replica is a voter in any configuration that may still be in effect. "A server that is
    /// not part of its own latest configuration should still start new elections, as it might still be needed
    /// until the C_new entry is committed" (thesis §4.2.2). It must also know the latest configuration
    /// (`repair`, rule 5).
    pub(super) fn may_campaign(&self) -> bool {
        let voted = self.memberships.since(self.commit).any(|membership| membership.is_voter(self.config.id));
        voted && self.knows_membership()
    }

    /// All voters except this replica.
    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        let latest = self.membership();
        let own = self.config.id;
        latest.members().filter(|&node| node != own && latest.is_voter(node)).collect()
    }
}
