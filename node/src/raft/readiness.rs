//! Decides whether the voters that an operator's request depends on are ready for it.
//!
//! Removing a voter while another is down can leave a group without a majority, and the change can then be neither
//! committed nor undone. A leadership transfer to a voter that is down blocks writes. Past contact does not rule this
//! out: a new leader has had none, and a voter may have died just after its last reply. A voter that replies may also
//! be unable to store entries.
//!
//! A voter is therefore *ready* only if it has been heard since the request first arrived, and holds all entries that
//! were committed by then. Until enough voters are ready, the request is undecided and the client repeats it. It is
//! refused once they have had a grace period, which lets a voter that has just restarted reconnect.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ordeal_client::wire::NodeId;

use super::progress::Progress;
use super::quorum::majority;
use super::snapshot::STUCK_TIMEOUTS;
use super::{Index, Raft, State};

/// The grace period in election timeouts, one second by default.
const GRACE_TIMEOUTS: u32 = 4;

/// Why a request may not proceed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NotReady {
    /// Too few voters are ready so far. Repeat the request.
    Undecided,
    /// Too few voters can become ready, because of these.
    Unavailable(UnavailableVoters),
}

/// The voters that did not become ready within the grace period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UnavailableVoters(BTreeMap<NodeId, Cause>);

/// A leader's undecided requests, by the voter that they name.
#[derive(Debug, Clone, Default)]
pub(super) struct Undecided(BTreeMap<Option<NodeId>, Request>);

#[derive(Debug, Clone, Copy)]
struct Request {
    /// The ticks at which it first and last arrived.
    first_at: u64,
    last_at: u64,
    /// The commit index when it first arrived.
    commit: Index,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Unreachable,
    /// It replies but stores no entries, as with a full or stalled disk.
    Stuck,
}

impl Raft {
    /// Checks that the voters that remain after removing `node` have a majority.
    ///
    /// Like the other checks, it passes a request that is invalid or is not for this replica, so that the request
    /// itself can report that.
    pub(crate) fn check_removal(&mut self, node: NodeId) -> Result<(), NotReady> {
        let mut remaining = self.membership().voters().clone();
        if !remaining.remove(&node) {
            return Ok(());
        }
        self.ready_voters(Some(node), &remaining, majority(remaining.len())).map(drop)
    }

    /// Checks that the voters have a majority once `new` has replaced `old`. The change waits for `new` to catch up,
    /// and so does the check.
    pub(crate) fn check_replacement(&mut self, old: NodeId, new: NodeId) -> Result<(), NotReady> {
        let mut voters = self.membership().voters().clone();
        if !voters.remove(&old) || !voters.insert(new) || !self.has_caught_up(new) {
            return Ok(());
        }
        self.ready_voters(Some(old), &voters, majority(voters.len())).map(drop)
    }

    /// Checks that the group keeps its majority if a new address of `node` turns out to be wrong. A group of one or
    /// two voters never would, and is not checked.
    pub(crate) fn check_new_address(&mut self, node: NodeId) -> Result<(), NotReady> {
        let mut others = self.membership().voters().clone();
        let needed = majority(others.len());
        if !others.remove(&node) {
            return Ok(());
        }
        self.ready_voters(Some(node), &others, needed).map(drop)
    }

    /// Checks that `to`, or else any voter, can take over the leadership. Returns the argument for [`Raft::transfer`].
    pub(crate) fn check_transfer(&mut self, to: Option<NodeId>) -> Result<Option<NodeId>, NotReady> {
        if let Some(transferee) = self.transferee()
            && to.is_none_or(|to| to == transferee)
        {
            return Ok(Some(transferee));
        }
        let mut candidates = self.membership().voters().clone();
        candidates.retain(|&node| node != self.config.id && to.is_none_or(|to| to == node));
        let ready = self.ready_voters(to, &candidates, 1)?;
        let most_up_to_date = ready.into_iter().max_by_key(|&(_, match_index)| match_index);
        Ok(most_up_to_date.map(|(node, _)| node).or(to))
    }

    /// Returns the match indexes of the ready `voters`, if there are `needed` of them. `subject` identifies the
    /// request.
    fn ready_voters(
        &mut self,
        subject: Option<NodeId>,
        voters: &BTreeSet<NodeId>,
        needed: usize,
    ) -> Result<BTreeMap<NodeId, Index>, NotReady> {
        let mut ready = BTreeMap::new();
        let State::Leader(leader) = &mut self.state else { return Ok(ready) };
        if voters.len() < needed {
            return Ok(ready);
        }
        let grace_ticks = u64::from(GRACE_TIMEOUTS) * u64::from(self.config.election_ticks);
        let now = self.now;
        // Forget requests whose clients have given up.
        leader.undecided.0.retain(|_, request| now - request.last_at <= 2 * grace_ticks);
        let first = Request { first_at: now, last_at: now, commit: self.commit };
        let request = leader.undecided.0.remove(&subject).unwrap_or(first);
        let waited_ticks = now - request.first_at;
        // A request may wait long for one voter, and another may die meanwhile.
        let silent_ticks_max = waited_ticks.min(2 * u64::from(self.config.heartbeat_ticks));
        let is_ready = |follower: &Progress| {
            follower.is_responsive(&self.config)
                && u64::from(follower.silent_ticks) <= silent_ticks_max
                && follower.match_index >= request.commit
        };
        let mut unavailable = BTreeMap::new();
        for &node in voters {
            let Some(follower) = leader.followers.get(&node) else {
                assert_eq!(node, self.config.id, "a leader tracks all other members");
                ready.insert(node, self.log.last().index);
                continue;
            };
            if is_ready(follower) {
                ready.insert(node, follower.match_index);
            } else if u64::from(follower.silent_ticks) >= grace_ticks {
                unavailable.insert(node, Cause::Unreachable);
            } else if follower.match_index < request.commit
                && follower.stuck_ticks >= STUCK_TIMEOUTS * self.config.election_ticks
            {
                unavailable.insert(node, Cause::Stuck);
            }
        }
        if ready.len() >= needed {
            return Ok(ready);
        }
        if waited_ticks >= grace_ticks && voters.len() - unavailable.len() < needed {
            return Err(NotReady::Unavailable(UnavailableVoters(unavailable)));
        }
        leader.undecided.0.insert(subject, Request { last_at: now, ..request });
        Err(NotReady::Undecided)
    }
}

/// `n3 is unreachable, n4 stores no new entries`.
impl fmt::Display for UnavailableVoters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (node, cause) in &self.0 {
            match cause {
                Cause::Unreachable => write!(f, "{separator}{node} is unreachable")?,
                Cause::Stuck => write!(f, "{separator}{node} stores no new entries")?,
            }
            separator = ", ";
        }
        Ok(())
    }
}
