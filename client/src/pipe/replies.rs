//! Handles replies, timeouts and lost sessions for pipelined operations.

use std::time::{Duration, Instant};

use super::core::Core;
use super::links::LinkId;
use super::ops::{OpId, Stage};
use crate::classify::{Disposition, classify};
use crate::error::LinkError;
use crate::retry::{Next, Stop, Target};
use crate::wire::{NodeId, RefusalReason, Reply, SessionId, ShardId, Vitals};

/// On a busy but responsive connection, a request waits up to this many attempt timeouts before a retry.
const BUSY_TIMEOUT_FACTOR: u32 = 4;

impl Core {
    /// Handles the reply to an operation.
    pub(super) fn on_reply(&mut self, id: OpId, link: LinkId, node: NodeId, reply: Reply) {
        let group = self.ops.expect(id).shard.map(|shard| self.group(Target::Leader(shard)));
        let op = self.ops.expect(id);
        match classify(&mut self.router, &mut op.retry, group, &op.body, node, reply) {
            Disposition::Answer(reply) => self.finish(id, Ok((node, reply))),
            Disposition::Retry(next) => self.next(id, next),
            Disposition::Reconnect(next) => {
                self.retire(link);
                self.next(id, next);
            }
            Disposition::Stop(Stop::SessionLost { node, reason }) => self.session_lost(id, node, reason),
            Disposition::Stop(stop) => self.stop(id, stop),
        }
    }

    /// Restarts a write in a new session, unless an earlier attempt may have been received.
    fn session_lost(&mut self, id: OpId, node: NodeId, reason: RefusalReason) {
        let op = self.ops.expect(id);
        let (shard, number) = (op.shard, op.number.take());
        if let (Some(shard), Some((session, _))) = (shard, number) {
            self.forget_session(shard, Some(session));
        }
        if self.ops.expect(id).retry.may_be_received {
            return self.stop(id, Stop::SessionLost { node, reason });
        }
        self.next(id, Next::Pause);
    }

    /// Drops a session and requeues the operations that wait for it.
    fn forget_session(&mut self, shard: ShardId, id: Option<SessionId>) {
        if self.sessions.get(&shard).is_some_and(|session| session.id == id) {
            let session = self.sessions.remove(&shard).expect("checked above");
            self.ready.extend(session.waiting);
        }
    }

    /// Records a node's sign that requests are waiting for disks.
    pub(crate) fn on_vitals(&mut self, now: Instant, link: LinkId, vitals: Vitals) {
        if let Some(connection) = self.links.get(link) {
            connection.vitals = Some((vitals, now));
            connection.last_received = now;
        }
    }

    /// An attempt was not answered in time.
    pub(super) fn silent(&mut self, id: OpId, link: LinkId, at: Instant, reply_timeout: Duration) {
        let error = LinkError::Timeout(reply_timeout);
        let Some(connection) = self.links.get(link) else { return };
        if connection.last_received <= at {
            // The connection has been silent since, so fail all of its requests.
            return self.broken(self.now, link, &error);
        }
        let address = connection.destination.address.clone();
        let is_busy = !connection.is_receiving && connection.last_received > at + reply_timeout / 2;
        let op = self.ops.expect(id);
        if let (Some(node), Some((vitals, heard))) = (connection.node, connection.vitals)
            && heard > at
        {
            op.retry.note_vitals(node, vitals);
            let until = op.retry.deadline.min(heard + op.retry.attempt_time(self.attempt_timeout));
            if self.now < until {
                // A retry would wait for the same disks, and longer.
                op.stage = Stage::Sent { link, at, reply_timeout: until - at };
                return;
            }
        }
        let until = op.retry.deadline.min(connection.last_received + self.attempt_timeout);
        if connection.is_receiving && self.now < until {
            // A large reply is arriving and may be this one. A retry would only restart it.
            op.stage = Stage::Sent { link, at, reply_timeout: until - at };
            return;
        }
        let longer = (reply_timeout * 2).min(op.retry.deadline.saturating_duration_since(at));
        if is_busy && reply_timeout < longer && reply_timeout < self.attempt_timeout * BUSY_TIMEOUT_FACTOR {
            // The request is probably queued at the node, where a duplicate would only add load.
            op.stage = Stage::Sent { link, at, reply_timeout: longer };
            return;
        }
        op.retry.may_be_received = true;
        self.request_is_over(link);
        self.failed_at(id, &address, &error);
    }

    pub(super) fn failed_at(&mut self, id: OpId, address: &str, error: &LinkError) {
        let retry = &mut self.ops.expect(id).retry;
        retry.failed(address, error, self.attempt_timeout);
        if retry.are_all_foreign(self.router.endpoints()) {
            return self.stop(id, Stop::ForeignCluster(format!("{address}: {error}")));
        }
        self.next(id, Next::Pause);
    }

    pub(super) fn next(&mut self, id: OpId, next: Next) {
        let retry = &mut self.ops.expect(id).retry;
        if next == Next::Follow && retry.hop() {
            let id = self.ops.renew(id, Stage::Queued);
            return self.ready.push_back(id);
        }
        match retry.pause(self.now, &mut self.jitter) {
            Ok(pause) => {
                self.ops.renew(id, Stage::Paused { until: self.now + pause });
            }
            Err(stop) => self.stop(id, stop),
        }
    }
}
