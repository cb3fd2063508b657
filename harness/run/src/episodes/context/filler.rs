//! Lets an absent follower fall so far behind that it needs a snapshot.
//!
//! The clients' own writes are enough for a system that keeps a short log. For one that declares a longer
//! `snapshot_lag`, or whose lag a walk has found, further clients fill the log with writes outside the history.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::threads::alongside;
use ordeal_client::wire::NodeId;
use ordeal_history::Outcome;
use ordeal_plan::FILL_WRITES_MAX;
use ordeal_system::op::Op;
use ordeal_system::op::probe::{PROBE_KEY, probe_write};
use ordeal_system::{Gauge, Routing};

use super::conditions::whole;
use super::{Context, Step};
use crate::recovery::client_setup;

/// The number of entries that a log is assumed to keep behind a snapshot.
const TRAILING_ENTRIES: u64 = 40;
/// The longest wait for the next snapshot of a node that has taken one.
const SNAPSHOT_TIME: Duration = Duration::from_secs(3);
/// Up to this many writes fit into any episode.
pub(crate) const SHORT_LAG_MAX: u64 = 1_000;
const LAG_MAX: u64 = FILL_WRITES_MAX as u64;
/// The writes that a leader gets once it is cut off, and the failover times for which each waits for an answer.
const TAIL_WRITES: u32 = 24;
const TAIL_WRITE_FAILOVERS: f64 = 0.005;
/// It stops getting them after this many failover times, since it will soon step down.
const TAIL_FAILOVERS: f64 = 0.25;
const LONG_FILL_TIME: Duration = Duration::from_secs(20);
/// Longer fills get one part in this many of a run's time.
const LONG_FILL_DIVISOR: u32 = 4;
/// A writer may be a process, which takes a while to start. So it gets this many writes, or as many as take this long.
const WRITES_PER_WRITER: u32 = 20;
const WRITER_TIME: Duration = Duration::from_millis(400);
const WRITERS_MAX: u64 = 24;
const RETRY_PAUSE: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Context<'_> {
    /// Writes until `node` has compacted entries that an absent follower lacks, if it takes snapshots often enough.
    pub(crate) fn compact_log(&mut self, node: NodeId) -> Step {
        let left_at = self.view(node).map_or(0, |view| view.last);
        let writes_before = self.clients.writes();
        self.commit(TRAILING_ENTRIES)?;
        if self.outrun_log(node, self.capabilities.snapshot_lag, self.clients.writes() - writes_before)? {
            return Ok(());
        }
        self.await_snapshot(node, left_at)
    }

    /// Adds to the `missed` writes until they exceed a lag. Returns whether that was possible.
    pub(crate) fn outrun_log(&mut self, node: NodeId, lag: u64, missed: u64) -> Step<bool> {
        if lag == 0 || !self.capabilities.takes_probe_writes || !self.can_outrun(lag) {
            return Ok(false);
        }
        // A node may take its snapshot a few entries late.
        let needed = lag + lag.min(TRAILING_ENTRIES) / 4;
        self.fill_log(node, needed.saturating_sub(missed), lag > SHORT_LAG_MAX)
    }

    /// Sends writes outside the history to a leader that is cut off. Its few clients would each wait for one answer, so
    /// its log would hardly differ from that of its successor.
    pub(crate) fn lengthen_tail(&self, leader: NodeId) {
        if !self.capabilities.takes_probe_writes || !self.cluster.serving_nodes().contains(&leader) {
            return;
        }
        let setup = client_setup(self.cluster, self.run.spec.settings(), leader);
        let Ok(mut client) = self.cluster.system().connect(setup, Routing::Replica) else { return };
        let end = Instant::now() + self.failover().mul_f64(TAIL_FAILOVERS);
        let write = Op::of_call(PROBE_KEY, probe_write());
        for _ in (0..TAIL_WRITES).take_while(|_| Instant::now() < end) {
            client.invoke(&write, Instant::now() + self.failover().mul_f64(TAIL_WRITE_FAILOVERS));
        }
    }

    /// Returns whether there is time for the declared writes after which a follower needs a snapshot.
    pub(crate) fn can_outrun_log(&self) -> bool {
        self.can_outrun(self.capabilities.snapshot_lag)
    }

    /// Returns whether there is time for this many writes.
    pub(crate) fn can_outrun(&self, lag: u64) -> bool {
        // A trap would hold a call for all that time, and other fault kinds come first.
        let is_busy = self.trap.is_some() || self.allowance.waiting_kinds > 0;
        // Earlier fills show that another takes less.
        let mut expected = LONG_FILL_TIME / 2;
        if !self.long_fill_time.is_zero() {
            expected = expected.min(2 * self.long_fill_time);
        }
        let has_time = self.long_fill_time * LONG_FILL_DIVISOR <= self.elapsed()
            && self.real_time_left().is_none_or(|left| left >= expected);
        lag <= SHORT_LAG_MAX
            || (lag <= LAG_MAX && self.capabilities.takes_probe_writes && has_time && !is_busy)
    }

    /// Returns why a follower cannot be made to need a snapshot in this run, if that is so.
    pub(crate) fn lag_obstacle(&self) -> Option<String> {
        let lag = self.capabilities.snapshot_lag;
        (lag > LAG_MAX)
            .then(|| format!("a snapshot needs {lag} writes, and an episode sends at most {LAG_MAX}"))
    }

    /// Sends writes to the nodes that are up, and returns whether enough succeeded. The time is not the episode's own.
    fn fill_log(&mut self, node: NodeId, needed: u64, is_long: bool) -> Step<bool> {
        let limit = if is_long { LONG_FILL_TIME } else { SNAPSHOT_TIME };
        let left = self.time_left();
        self.allow(left + limit);
        let mut setup = client_setup(self.cluster, self.run.spec.settings(), node);
        setup.members.retain(|member, _| *member == node || self.is_up(*member));
        let system = self.cluster.system();
        let written = AtomicU64::new(0);
        let is_full = || written.load(Ordering::Relaxed) >= needed;
        let write = |_, ended: &Latch| {
            let Ok(mut client) = system.client(setup.clone()) else { return Ok(()) };
            while !is_full() && !ended.is_set() {
                match client.call(PROBE_KEY, &probe_write()).0 {
                    Outcome::Ok(..) => _ = written.fetch_add(1, Ordering::Relaxed),
                    Outcome::Failed(_) | Outcome::Unknown(_) => _ = ended.wait(RETRY_PAUSE),
                }
            }
            anyhow::Ok(())
        };
        let since = Instant::now();
        let deadline = self.now() + limit;
        let wait = || {
            while !is_full() && self.now() < deadline && self.sleep(POLL_INTERVAL).is_ok() {}
            Ok(())
        };
        let latency = self.baseline.unwrap_or_default().latency;
        let writes_each = whole(WRITER_TIME.div_duration_f64(latency)).clamp(1, WRITES_PER_WRITER);
        let filled = alongside(0..needed.div_ceil(writes_each.into()).min(WRITERS_MAX), write, wait);
        self.run.session.report_error(filled.map(drop));
        if is_long {
            self.long_fill_time += since.elapsed();
        }
        if needed > 0 {
            self.note(format!("writes to fill the log: {}", written.load(Ordering::Relaxed)));
        }
        self.allow(left);
        self.wait(0.0).map(|()| is_full())
    }

    /// Lets the clients write until `node` has taken a snapshot that is well past the index `left_at`.
    fn await_snapshot(&mut self, node: NodeId, left_at: u64) -> Step {
        let count = |cx: &Self| cx.cluster.membership().gauge(node, Gauge::Snapshots);
        let newest = |cx: &Self| count(cx).or_else(|| Some(cx.view(node)?.snapshot)).unwrap_or(0);
        let before = newest(self);
        let goal = if count(self).is_some() { before } else { before.max(left_at + TRAILING_ENTRIES) };
        // The pace of the writes sets the time to the next snapshot, however short the failover time is. That time is
        // not the episode's own, unless other fault kinds are waiting for their turn.
        let limit = if before == 0 { 0.7 } else { SNAPSHOT_TIME.div_duration_f64(self.failover()).max(6.0) };
        let left = (self.allowance.waiting_kinds == 0).then(|| self.time_left());
        left.into_iter().for_each(|left| self.allow(left + 2 * SNAPSHOT_TIME));
        let is_done = || newest(self) > goal || self.sleep(self.failover() / 10).is_err();
        let waited = self.with_writes(|| self.wait_at_most(limit, is_done));
        left.into_iter().for_each(|left| self.allow(left));
        if newest(self) > before {
            self.note(format!("{node} took a snapshot"));
        }
        waited
    }
}
