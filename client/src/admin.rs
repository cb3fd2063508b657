//! Membership changes and leadership transfer. The requests are idempotent, and are repeated at the current
//! leader until they complete.

use std::time::{Duration, Instant};

use crate::client::Client;
use crate::error::ClientError;
use crate::retry::{RetryState, Stop, Target};
use crate::shards::CONTROLLER;
use crate::wire::{GroupId, MemberChange, NodeId, Reply, RequestBody};

/// How long a request may take before its delay is reported.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);

impl Client {
    /// The cluster's groups, by ascending id: the controller's, and the data groups that have not left.
    ///
    /// # Errors
    /// If the controller does not answer.
    pub fn groups(&mut self) -> Result<Vec<GroupId>, ClientError> {
        Ok([CONTROLLER].into_iter().chain(self.configuration(None)?.groups.into_keys()).collect())
    }

    /// Changes a group's membership and waits for completion. Returns the leader that confirmed it.
    ///
    /// # Errors
    /// [`ClientError::Refused`] if the change is invalid or would cost the group its majority; `Unknown` if it
    /// is still in progress at the deadline.
    pub fn change_members(&mut self, group: GroupId, change: &MemberChange) -> Result<NodeId, ClientError> {
        self.change_members_with_progress(group, change, |_| {})
    }

    /// Like `change_members`, but calls `on_delay` once if the change takes long, with the obstacle unless the
    /// change is in progress.
    pub(crate) fn change_members_with_progress(
        &mut self,
        group: GroupId,
        change: &MemberChange,
        on_delay: impl FnMut(Option<&str>),
    ) -> Result<NodeId, ClientError> {
        let body = RequestBody::ChangeMembers { group, change: change.clone() };
        self.admin_request(group, body, on_delay, |_, node, reply| {
            (*reply == Reply::Members { done: true }).then_some(node)
        })
    }

    /// Transfers a group's leadership to `to` or the most up-to-date voter, and waits until it leads.
    ///
    /// # Errors
    /// As [`Client::change_members`].
    pub fn transfer(&mut self, group: GroupId, to: Option<NodeId>) -> Result<NodeId, ClientError> {
        self.transfer_with_progress(group, to, |_| {})
    }

    /// Like `transfer`, with `on_delay` as in `change_members_with_progress`.
    pub(crate) fn transfer_with_progress(
        &mut self,
        group: GroupId,
        to: Option<NodeId>,
        on_delay: impl FnMut(Option<&str>),
    ) -> Result<NodeId, ClientError> {
        self.admin_request(group, RequestBody::Transfer { group, to }, on_delay, |body, node, reply| {
            let Reply::Transferring { to } = *reply else { return None };
            *body = RequestBody::Transfer { group, to: Some(to) };
            (node == to).then_some(node)
        })
    }

    /// Polls a group's leader until `done` returns a node. `done` may modify the request.
    fn admin_request(
        &mut self,
        group: GroupId,
        mut body: RequestBody,
        mut on_delay: impl FnMut(Option<&str>),
        mut done: impl FnMut(&mut RequestBody, NodeId, &Reply) -> Option<NodeId>,
    ) -> Result<NodeId, ClientError> {
        let mut retry = RetryState::new(Instant::now(), self.deadline);
        retry.interrupt_after(PROGRESS_DELAY);
        loop {
            let answer = self.request_from_leader(&mut retry, group, &body);
            let is_in_progress = answer.is_ok();
            let paused = match answer {
                Ok((node, reply)) => {
                    if let Some(node) = done(&mut body, node, &reply) {
                        return Ok(node);
                    }
                    retry.note(node, "in progress");
                    retry.may_be_received = true;
                    self.caller.pause(&mut retry)
                }
                Err(stop) => Err(stop),
            };
            match paused {
                Ok(()) => {}
                Err(Stop::Interrupted) => on_delay(retry.last().filter(|_| !is_in_progress)),
                Err(stop) => {
                    // The request asks for a state, so a refusal is definite despite earlier attempts.
                    retry.may_be_received &= !matches!(stop, Stop::Refused { .. });
                    return Err(retry.error(stop, Instant::now()));
                }
            }
        }
    }

    fn request_from_leader(
        &mut self,
        retry: &mut RetryState,
        group: GroupId,
        body: &RequestBody,
    ) -> Result<(NodeId, Reply), Stop> {
        self.caller.shard(retry, b"")?;
        self.caller.send(retry, Target::Group(group), body.clone())
    }
}
