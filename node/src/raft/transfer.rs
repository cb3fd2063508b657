//! Leadership transfer (thesis §3.10). The leader stops accepting proposals, brings the transferee up to date
//! and sends it `TimeoutNow`.
//!
//! The transferee skips the pre-vote, and voters ignore leader stickiness for it. If the transfer does not
//! finish within an election timeout, the leader resumes.

use ordeal_client::wire::NodeId;

use super::{Message, ProposeError, Raft, State, Term};
use crate::mutant::mutant;

/// A transfer in progress.
#[derive(Debug, Clone)]
pub(super) struct Handover {
    to: NodeId,
    asked: bool,
    elapsed: u32,
}

impl Handover {
    pub(super) fn new(to: NodeId) -> Self {
        Handover { to, asked: false, elapsed: 0 }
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
    NoHeir,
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
            Some(node) => {
                Some(node).filter(|&node| self.membership().voters().contains(&node) && self.answers(node))
            }
            None => self.best_transferee(),
        };
        let to = transferee.ok_or(TransferError::NoHeir)?;
        let State::Leader(leader) = &mut self.state else { return Err(TransferError::NoHeir) };
        if leader.handover.as_ref().is_none_or(|handover| handover.to != to) {
            leader.handover = Some(Handover::new(to));
            self.wake();
        }
        self.finish();
        Ok(to)
    }

    pub(super) fn answers(&self, node: NodeId) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        leader.followers.get(&node).is_some_and(|follower| follower.answers(&self.config))
    }

    /// Whether a leadership transfer is in progress.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        matches!(&self.state, State::Leader(leader) if leader.handover.is_some())
    }

    /// Refuses proposals during a transfer, so that the transferee can catch up, and during repair.
    pub(super) fn keeps_leading(&self) -> Result<(), ProposeError> {
        if self.is_handing_over() || self.is_repairing() { Err(ProposeError::Busy) } else { Ok(()) }
    }

    /// The reachable voter of the new configuration with the highest match index.
    pub(super) fn best_transferee(&self) -> Option<NodeId> {
        let State::Leader(leader) = &self.state else { return None };
        let voters = self.membership().voters();
        let transferees = leader.followers.iter().filter(|(node, follower)| {
            voters.contains(node) && follower.match_index > 0 && follower.answers(&self.config)
        });
        transferees.max_by_key(|(_, follower)| follower.match_index).map(|(&node, _)| node)
    }

    /// "The prior leader fully updates the target server's log … then sends a TimeoutNow request to the
    /// target server" (thesis §3.10).
    pub(super) fn hand_over_when_ready(&mut self) {
        let last = self.log.last().index;
        let State::Leader(leader) = &mut self.state else { return };
        let Some(handover) = leader.handover.as_mut().filter(|handover| !handover.asked) else { return };
        let transferee = handover.to;
        if leader.followers.get(&transferee).is_some_and(|follower| follower.match_index == last) {
            handover.asked = true;
            self.send_timeout_now(transferee);
        }
    }

    pub(super) fn send_timeout_now(&mut self, transferee: NodeId) {
        self.give_up_lease();
        self.output.send_now(transferee, Message::TimeoutNow { term: self.hard_state.term });
    }

    /// "If leadership transfer does not complete after about an election timeout, the prior leader aborts the
    /// transfer and resumes accepting client requests" (thesis §3.10).
    pub(super) fn tick_handover(&mut self) {
        let patience = self.config.election_ticks;
        let State::Leader(leader) = &mut self.state else { return };
        leader.handover = leader.handover.take().and_then(|handover| {
            let elapsed = handover.elapsed + 1;
            (elapsed < patience || mutant("transfer-never-aborted"))
                .then_some(Handover { elapsed, ..handover })
        });
    }

    /// Handles `TimeoutNow`. Ignored if it is stale or this replica cannot lead.
    pub(super) fn on_timeout_now(&mut self, from: NodeId, term: Term) {
        let ours = term == self.hard_state.term && self.leader.is_none_or(|leader| leader == from);
        let able = self.may_campaign() && !self.disk_stalls() && !self.lacks_entries();
        if ours && !matches!(self.state, State::Leader(_)) && able {
            self.campaign_as_transferee();
        }
    }
}
