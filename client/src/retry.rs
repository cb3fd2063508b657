//! The retry policy of both clients: deadline, attempt timeouts and backoff. It also records whether any
//! attempt may have been received, which separates *failed* from *unknown*.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rand::RngExt;
use rand_pcg::Pcg32;

use crate::error::{ClientError, LinkError, Tries};
use crate::wire::{GroupId, NodeId, RefusalReason, RequestBody, ShardId, Vitals, WriteOp};

/// Initial backoff, about the time of a few syncs.
const PAUSE_FIRST: Duration = Duration::from_millis(5);
/// Maximum backoff: one heartbeat, so that a new leader is found quickly.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The first attempt's share of the attempt timeout, in tenths; it doubles after each timeout. A client thus
/// leaves a paused leader before its successor is elected.
const ATTEMPT_FIRST_TENTHS: u32 = 3;
/// Redirects followed without backoff. A longer chain is a cycle of stale hints.
const HOPS_MAX: u32 = 3;
/// Attempts at a preferred node that keeps refusing before others are tried. They take 0.2 to 0.4 s, enough
/// for an election.
const PREFERRED_ATTEMPTS: u32 = 10;
/// A write is not retried with less than a quarter of the attempt timeout left, since that would likely turn
/// a definite failure into an unknown outcome. Redirects are exempt.
const ATTEMPT_SHARE_MIN: u32 = 4;

/// The target of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// The leader of the shard's group.
    Leader(ShardId),
    /// The leader of this group.
    Group(GroupId),
    /// The preferred node, else any.
    Any,
}

/// Why an operation ended without an answer.
#[derive(Debug, Clone)]
pub(crate) enum Stop {
    /// The deadline passed, or no further attempt is allowed.
    OutOfTime,
    /// The session has expired or is unusable.
    SessionLost { node: NodeId, reason: RefusalReason },
    /// Refused, and a retry would be refused again.
    Refused { node: NodeId, reason: RefusalReason },
    /// No endpoint belongs to this cluster.
    ForeignCluster(String),
    /// The time set by [`RetryState::interrupt_after`] has passed. The operation can continue.
    Interrupted,
}

/// How to continue after an unsuccessful attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// Follow a redirect at once, up to `HOPS_MAX` times in a row.
    Follow,
    /// Back off first.
    Pause,
}

/// The retry state of one operation.
#[derive(Debug)]
pub(crate) struct RetryState {
    started: Instant,
    pub(crate) deadline: Instant,
    interrupt_at: Option<Instant>,
    attempts: u32,
    /// Attempts that were not answered in time.
    timeouts: u32,
    pauses: u32,
    /// Hints followed since the last pause.
    hops: u32,
    last: Option<String>,
    /// The last node that reported a slow disk.
    slow_disk: Option<(NodeId, Vitals)>,
    /// Endpoints that turned out to be of another cluster or protocol.
    foreign: BTreeSet<String>,
    /// Whether an attempt without a definite reply may have been received.
    pub(crate) may_be_received: bool,
}

impl RetryState {
    pub(crate) fn new(now: Instant, time: Duration) -> RetryState {
        RetryState {
            started: now,
            deadline: now + time,
            interrupt_at: None,
            attempts: 0,
            timeouts: 0,
            pauses: 0,
            hops: 0,
            last: None,
            slow_disk: None,
            foreign: BTreeSet::new(),
            may_be_received: false,
        }
    }

    /// Time until the deadline, or `None` if it has passed.
    pub(crate) fn left(&self, now: Instant) -> Option<Duration> {
        let left = self.deadline.saturating_duration_since(now);
        (!left.is_zero()).then_some(left)
    }

    /// Makes the first pause after `delay` fail with [`Stop::Interrupted`], so that the caller can report the wait.
    pub(crate) fn interrupt_after(&mut self, delay: Duration) {
        self.interrupt_at = Some(self.started + delay);
    }

    /// The last attempt's node and error.
    pub(crate) fn last(&self) -> Option<&str> {
        self.last.as_deref()
    }

    /// Whether nothing went wrong yet.
    pub(crate) fn is_error_free(&self) -> bool {
        self.last.is_none()
    }

    /// Whether the preferred node may still be able to help.
    pub(crate) fn keeps_preference(&self) -> bool {
        self.attempts <= PREFERRED_ATTEMPTS
    }

    /// Counts an attempt.
    pub(crate) fn attempt(&mut self) {
        self.attempts += 1;
    }

    /// The next attempt's timeout. It starts short, because message loss calls for many attempts rather than
    /// long ones.
    pub(crate) fn attempt_time(&self, attempt_timeout: Duration) -> Duration {
        let doubled = ATTEMPT_FIRST_TENTHS.saturating_mul(1 << self.timeouts.min(10));
        (attempt_timeout.saturating_mul(doubled) / 10).min(attempt_timeout)
    }

    /// How long to wait for the reply to `body`. Fails if too little time is left to retry a write.
    pub(crate) fn reply_timeout(
        &self,
        now: Instant,
        attempt_timeout: Duration,
        body: &RequestBody,
    ) -> Result<Duration, Stop> {
        let attempt = self.attempt_time(attempt_timeout) + transfer_time(body);
        let timeout = self.left(now).ok_or(Stop::OutOfTime)?.min(attempt);
        let short = timeout < attempt_timeout / ATTEMPT_SHARE_MIN;
        let is_retry = self.last.is_some() && self.hops == 0;
        if is_retry && is_change(body) && !self.may_be_received && short {
            return Err(Stop::OutOfTime);
        }
        Ok(timeout)
    }

    /// Whether one more hint may be followed at once.
    pub(crate) fn hop(&mut self) -> bool {
        let is_allowed = self.hops < HOPS_MAX;
        self.hops += u32::from(is_allowed);
        is_allowed
    }

    /// The next exponential backoff interval, with jitter. Fails if it would pass the deadline.
    pub(crate) fn pause(&mut self, now: Instant, jitter: &mut Pcg32) -> Result<Duration, Stop> {
        if self.interrupt_at.take_if(|at| *at <= now).is_some() {
            return Err(Stop::Interrupted);
        }
        let full = PAUSE_FIRST.saturating_mul(1 << self.pauses.min(10)).min(PAUSE_MAX);
        let pause = full.mul_f64(jitter.random_range(0.5..=1.0));
        self.pauses += 1;
        self.hops = 0;
        if self.left(now).is_none_or(|left| left <= pause) { Err(Stop::OutOfTime) } else { Ok(pause) }
    }

    /// Records a node's unsuccessful reply.
    pub(crate) fn note(&mut self, node: NodeId, what: &str) {
        tracing::debug!(%node, what, attempt = self.attempts, "no answer yet");
        self.last = Some(format!("{node}: {what}"));
    }

    /// Remembers a slow disk, which the error then names.
    pub(crate) fn note_vitals(&mut self, node: NodeId, vitals: Vitals) {
        if vitals.has_slow_disk() {
            self.slow_disk = Some((node, vitals));
        }
    }

    /// Records a connection failure.
    pub(crate) fn failed(&mut self, address: &str, error: &LinkError, attempt_timeout: Duration) {
        if error.is_foreign() {
            self.foreign.insert(address.to_owned());
        }
        tracing::debug!(address, %error, attempt = self.attempts, "attempt failed");
        self.timeouts += u32::from(matches!(error, LinkError::Timeout(_)));
        // A timeout shortened by the deadline is less informative than the previous error.
        let short = attempt_timeout / ATTEMPT_SHARE_MIN;
        if self.last.is_none() || !matches!(error, LinkError::Timeout(time) if *time < short) {
            self.last = Some(format!("{address}: {error}"));
        }
    }

    /// Whether every endpoint belongs to another cluster or protocol.
    pub(crate) fn are_all_foreign<'a>(&self, mut endpoints: impl Iterator<Item = &'a String>) -> bool {
        endpoints.all(|address| self.foreign.contains(address))
    }

    /// Adds the attempts that another operation made on this one's behalf.
    pub(crate) fn inherit(&mut self, other: &RetryState) {
        self.attempts += other.attempts;
        self.slow_disk = self.slow_disk.or(other.slow_disk);
        if self.last.is_none() {
            self.last.clone_from(&other.last);
        }
    }

    /// Converts `stop` to an error, which is `Unknown` if any attempt may have been received.
    pub(crate) fn error(self, stop: Stop, now: Instant) -> ClientError {
        let refusal = match &stop {
            Stop::SessionLost { node, reason } | Stop::Refused { node, reason } => {
                Some(format!("{node}: {reason}"))
            }
            Stop::OutOfTime | Stop::Interrupted | Stop::ForeignCluster(_) => None,
        };
        let after = now.saturating_duration_since(self.started);
        let mut last = refusal.or(self.last);
        if let (Some(last), Some((node, vitals))) = (&mut last, self.slow_disk) {
            last.extend(vitals.warning().map(|warning| format!("; {node} has a {warning}")));
        }
        let tries = Tries { attempts: self.attempts, after, last };
        if self.may_be_received {
            return ClientError::Unknown(tries);
        }
        match stop {
            Stop::OutOfTime | Stop::Interrupted => ClientError::Unavailable(tries),
            Stop::ForeignCluster(last) => ClientError::Strangers(last),
            Stop::SessionLost { node, reason } => ClientError::Refused { node, reason },
            Stop::Refused { node, reason } => match reason {
                RefusalReason::TooLong { what, bytes, limit } => ClientError::TooLong { what, bytes, limit },
                reason => ClientError::Refused { node, reason },
            },
        }
    }
}

/// How long the server holds a long poll.
pub(crate) const WATCH_TIME: Duration = Duration::from_secs(1);

/// Extra time for an attempt: the long-poll time, or 1 µs per byte of value (1 MB/s).
fn transfer_time(body: &RequestBody) -> Duration {
    let bytes = match body {
        RequestBody::Watch { .. } | RequestBody::Changes { .. } => return WATCH_TIME,
        RequestBody::Status
        | RequestBody::OpenSession { .. }
        | RequestBody::Read { .. }
        | RequestBody::ChangeMembers { .. }
        | RequestBody::Transfer { .. }
        | RequestBody::Configuration { .. }
        | RequestBody::Scan(_)
        | RequestBody::Usage
        | RequestBody::Admin { .. } => 0,
        RequestBody::Write { op, .. } => match op {
            WriteOp::Put(value) | WriteOp::Append(value) => value.len(),
            WriteOp::Delete => 0,
            WriteOp::Cas { expected, new } => expected.as_ref().map_or(0, Vec::len) + new.len(),
            WriteOp::Txn(bytes) => bytes.len(),
        },
    };
    Duration::from_micros(u64::try_from(bytes).unwrap_or(u64::MAX))
}

/// Whether the request has an effect that the caller can observe. An unused session just expires.
fn is_change(body: &RequestBody) -> bool {
    match body {
        RequestBody::Write { .. }
        | RequestBody::ChangeMembers { .. }
        | RequestBody::Transfer { .. }
        | RequestBody::Admin { .. } => true,
        RequestBody::Status
        | RequestBody::OpenSession { .. }
        | RequestBody::Read { .. }
        | RequestBody::Configuration { .. }
        | RequestBody::Watch { .. }
        | RequestBody::Scan(_)
        | RequestBody::Usage
        | RequestBody::Changes { .. } => false,
    }
}
