//! Leadership transfer (thesis §3.10). The leader stops accepting proposals, brings the transferee up to date
//! and sends it `TimeoutNow`.
//!
//! The transferee skips the pre-vote, and voters ignore leader stickiness for it. If the transfer does not
//! finish within an election timeout, the leader resumes.

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;

use super::{Message, ProposeError, Raft, State, Term};

/// A transfer in progress.
#[derive(Debug, Clone)]
pub(super) struct Transfer {
    to: NodeId,
    sent_timeout_now: bool,
    elapsed: u32,
}

impl Transfer {
    pub(super) fn new(to: NodeId) -> Self {
        Transfer { to, sent_timeout_now: false, elapsed: 0 }
    }
}

/// Why a leadership transfer was not started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The target is not a reachable voter, or there is none.
    #[error("no reachable voter to transfer leadership to")]
    NoTransferee,
}

impl Raft {
    /// Starts transferring leadership to `to`, or to the most up-to-date voter, and returns the transferee.
    /// Idempotent for the same target. [`super::Event::Role`] reports the outcome.
    ///
    /// # Errors
    /// See [`TransferError`]. Nothing was started.
    pub fn transfer(&mut self, to: Option<NodeId>) -> Result<NodeId, TransferError> {
        if !matches!(self.state, State::Leader(_)) {
            return Err(TransferError::NotLeader { leader: self.leader_heard() });
        }
        let own = self.config.id;
        if to == Some(own) {
            return Ok(own);
        }
        let transferee = match to {
            // A voter that has yet to reply is accepted, since a failed transfer ends by itself.
            Some(node) => Some(node)
                .filter(|&node| self.membership().voters().contains(&node) && !self.seems_down(node)),
            None => self.best_transferee(),
        };
        let to = transferee.ok_or(TransferError::NoTransferee)?;
        let State::Leader(leader) = &mut self.state else { return Err(TransferError::NoTransferee) };
        if leader.pending_transfer.as_ref().is_none_or(|pending_transfer| pending_transfer.to != to) {
            leader.pending_transfer = Some(Transfer::new(to));
            self.wake();
        }
        self.finish();
        Ok(to)
    }

    pub(super) fn is_responsive(&self, node: NodeId) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        leader.followers.get(&node).is_some_and(|follower| follower.is_responsive(&self.config))
    }

    fn seems_down(&self, node: NodeId) -> bool {
        let State::Leader(leader) = &self.state else { return true };
        leader.followers.get(&node).is_none_or(|follower| follower.seems_down(&self.config))
    }

    /// Whether a leadership transfer is in progress.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        self.transferee().is_some()
    }

    /// The target of the transfer in progress.
    pub(super) fn transferee(&self) -> Option<NodeId> {
        let State::Leader(leader) = &self.state else { return None };
        leader.pending_transfer.as_ref().map(|pending_transfer| pending_transfer.to)
    }

    /// Refuses proposals during a transfer, so that the transferee can catch up, and during repair.
    pub(super) fn check_keeps_leading(&self) -> Result<(), ProposeError> {
        if self.is_transferring() || self.is_repairing() { Err(ProposeError::Busy) } else { Ok(()) }
    }

    /// The reachable voter of the new configuration with the highest match index.
    pub(super) fn best_transferee(&self) -> Option<NodeId> {
        let State::Leader(leader) = &self.state else { return None };
        let voters = self.membership().voters();
        let transferees = leader.followers.iter().filter(|(node, follower)| {
            voters.contains(node) && follower.match_index > 0 && follower.is_responsive(&self.config)
        });
        transferees.max_by_key(|(_, follower)| follower.match_index).map(|(&node, _)| node)
    }

    /// "The prior leader fully updates the target server's log … then sends a TimeoutNow request to the
    /// target server" (thesis §3.10).
    pub(super) fn transfer_when_ready(&mut self) {
        let last = self.log.last().index;
        let State::Leader(leader) = &mut self.state else { return };
        let Some(pending_transfer) =
            leader.pending_transfer.as_mut().filter(|pending_transfer| !pending_transfer.sent_timeout_now)
        else {
            return;
        };
        let transferee = pending_transfer.to;
        if leader.followers.get(&transferee).is_some_and(|follower| follower.match_index == last) {
            pending_transfer.sent_timeout_now = true;
            self.send_timeout_now(transferee);
        }
    }

    pub(super) fn send_timeout_now(&mut self, transferee: NodeId) {
        self.give_up_lease();
        self.output.send_now(transferee, Message::TimeoutNow { term: self.hard_state.term });
    }

    /// "If leadership transfer does not complete after about an election timeout, the prior leader aborts the
    /// transfer and resumes accepting client requests" (thesis §3.10).
    pub(super) fn tick_transfer(&mut self) {
        // The transferee writes the last entries, and then its vote.
        let timeout_ticks = self.config.election_ticks + 2 * self.disk_allowance_ticks();
        let State::Leader(leader) = &mut self.state else { return };
        leader.pending_transfer = leader.pending_transfer.take().and_then(|pending_transfer| {
            let elapsed = pending_transfer.elapsed + 1;
            (elapsed < timeout_ticks || mutant("transfer-never-aborted"))
                .then_some(Transfer { elapsed, ..pending_transfer })
        });
    }

    /// Handles `TimeoutNow`. Ignored if it is stale or this replica cannot lead.
    pub(super) fn on_timeout_now(&mut self, from: NodeId, term: Term) {
        let is_from_leader = term == self.hard_state.term && self.leader.is_none_or(|leader| leader == from);
        let is_eligible = self.may_campaign() && !self.disk_stalls() && !self.has_lost_entries();
        if is_from_leader && !matches!(self.state, State::Leader(_)) && is_eligible {
            self.campaign_as_transferee();
        }
    }
}
