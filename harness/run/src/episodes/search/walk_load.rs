//! Makes the clients write while a walk waits.
//!
//! At a low rate, a walk would spend most of its time waiting for writes. So its waits let the clients send ahead of the
//! run's rate, and end as soon as the cluster has done what they are for.

use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;

use super::super::context::{Context, Step};

/// Once writes succeed, a step waits for more of them for this many failover times, or for the time below if that is longer.
const WRITES_FAILOVERS: f64 = 0.3;
const WRITES_TIME: Duration = Duration::from_millis(400);
/// The longest wait for the writes that fill the last block of a file.
const REFUSAL_TIME: Duration = Duration::from_millis(1_500);
/// The interval between bursts while the cluster serves.
const BURST_INTERVAL: Duration = Duration::from_millis(10);
/// The bursts in one failover time while it may not. Requests then hang, and use up the clients.
const CAUTIOUS_BURSTS: u32 = 6;
/// The bursts in one failover time while a step waits for an event.
const WATCH_BURSTS: u32 = 20;
/// The failover times for which a node may still write files after it has caught up.
const SETTLE_FAILOVERS: f64 = 0.1;

/// The load on the nodes that are present during one wait.
pub(super) struct WalkLoad<'c, 'a> {
    cx: &'c Context<'a>,
    present: Vec<NodeId>,
}

impl<'c, 'a> WalkLoad<'c, 'a> {
    pub(super) fn new(cx: &'c Context<'a>, present: Vec<NodeId>) -> Self {
        WalkLoad { cx, present }
    }

    /// Waits up to `limit` failover times for a write, and then a short time for the rest. Returns whether there was any.
    pub(super) fn await_writes(&self, writes: u64, limit: f64) -> Step<bool> {
        let cx = self.cx;
        let before = cx.clients.writes();
        let written = || cx.clients.writes() - before;

        // 1. The first write may need an election.
        cx.clients.markers.locked().make_due();
        self.write_until(limit, cx.failover() / CAUTIOUS_BURSTS, || written() > 0)?;
        if written() == 0 {
            return Ok(false);
        }

        // 2. The first marker may have been lost in that election.
        cx.clients.markers.locked().make_due();
        let limit = WRITES_TIME.div_duration_f64(cx.failover()).max(WRITES_FAILOVERS);
        self.write_until(limit, BURST_INTERVAL, || written() >= writes)?;
        Ok(true)
    }

    /// Waits up to `limit` failover times until a node has acknowledged more than `before` writes. Returns whether it has.
    pub(super) fn await_write_at(&self, node: NodeId, before: u64, limit: f64) -> Step<bool> {
        let has_written = || self.cx.clients.writes_acknowledged(node) > before;
        self.write_until(limit, BURST_INTERVAL, has_written)?;
        Ok(has_written())
    }

    /// Writes until a node has been refused space, or has exited. Returns whether that has happened.
    pub(super) fn await_refusal(&self, node: NodeId) -> Step<bool> {
        let cx = self.cx;
        let before = cx.cluster.disks().refusals(node);
        let is_refused = || cx.cluster.disks().refusals(node) > before || !cx.is_up(node);
        self.write_until(REFUSAL_TIME.div_duration_f64(cx.failover()), BURST_INTERVAL, is_refused)?;
        Ok(is_refused())
    }

    /// Keeps the clients writing for some failover times.
    pub(super) fn write_for(&self, time: f64) -> Step {
        self.write_until(time, self.cx.failover() / WATCH_BURSTS, || false)
    }

    /// Waits up to `limit` failover times until a node has caught up. Its applied index shows that or, without one, a
    /// write that it acknowledges.
    pub(super) fn await_catch_up(&self, node: NodeId, limit: f64) -> Step {
        let cx = self.cx;
        let peer = self.present.iter().find(|other| **other != node);
        let target = peer.and_then(|&peer| cx.applied(peer));
        let acknowledged = cx.clients.writes_acknowledged(node);
        self.write_until(limit, cx.failover() / WATCH_BURSTS, || match target {
            Some(1..) => cx.applied(node) > target,
            _ => cx.clients.writes_acknowledged(node) > acknowledged,
        })?;
        self.write_for(SETTLE_FAILOVERS)
    }

    /// Like [`WalkLoad::await_catch_up`], but sends no writes. Without an applied index, a node that answers the probe
    /// counts as caught up.
    pub(super) fn await_quietly(&self, node: NodeId, limit: f64) -> Step {
        let cx = self.cx;
        let target = self.present.iter().find(|other| **other != node).and_then(|&peer| cx.applied(peer));
        let since = Instant::now();
        cx.wait_at_most(limit, || match target {
            Some(1..) => cx.applied(node) >= target,
            _ => since.elapsed() >= cx.failover() && (!cx.leaders.has_probe || cx.view(node).is_some()),
        })
    }

    /// Sends bursts to one node after another, until `is_done`, the limit, or the loss of the majority.
    fn write_until(&self, limit: f64, interval: Duration, mut is_done: impl FnMut() -> bool) -> Step {
        let cx = self.cx;
        // Commands and jobs would queue up.
        let takes_bursts = !cx.capabilities.runs_commands && cx.cluster.roles().len() == 1;
        let mut targets = self.present.iter().cycle();
        let mut last_burst: Option<Instant> = None;
        let had_majority = self.has_majority();
        cx.with_all_writers(|| {
            cx.wait_at_most(limit, || {
                if is_done() || (had_majority && !self.has_majority()) {
                    return true;
                }
                if takes_bursts
                    && last_burst.is_none_or(|last| last.elapsed() >= interval.max(BURST_INTERVAL))
                    && let Some(&node) = targets.next()
                {
                    cx.clients.burst_writers(node);
                    // Often only the leader takes writes. One that is cut off gets some that it cannot replicate.
                    if last_burst.is_none() || self.present.contains(&cx.leader) {
                        cx.clients.burst_writers(cx.leader);
                    }
                    last_burst = Some(Instant::now());
                }
                false
            })
        })
    }

    /// A node may exit during a wait, for example because its disk is full.
    fn has_majority(&self) -> bool {
        let running = self.present.iter().filter(|node| self.cx.is_up(**node)).count();
        2 * running > self.cx.nodes.len()
    }
}
