//! Graceful stops: the stop signal, a grace period, and then SIGKILL.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sys::signal::Signal;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;

use crate::Cluster;
use crate::observe::Release;
use crate::process::describe;
use crate::running::KILL_TIME_MAX;

/// A higher speed does not shorten the grace period below this, because a shutdown is also work.
const GRACE_FLOOR: Duration = Duration::from_secs(2);

/// How a node is asked to stop.
pub struct StopPolicy {
    /// The signal for each of its processes. Any that is not listed gets SIGTERM.
    pub signals: Vec<Signal>,
    /// The time, on the node's clock, after which it is killed.
    pub grace: Duration,
}

impl Default for StopPolicy {
    /// The defaults of Docker.
    fn default() -> StopPolicy {
        StopPolicy { signals: Vec::new(), grace: Duration::from_secs(10) }
    }
}

impl Cluster {
    /// Stops a node and returns the evidence, or `None` if it was not running.
    pub fn stop_gracefully(&self, node: NodeId) -> anyhow::Result<Option<String>> {
        let slot = self.slot(node)?;
        let _guard = slot.action_lock.locked();
        let policy = self.lifecycle().stop_policy(self, node)?;
        let since = Instant::now();
        let Some(pid) = slot.process.request_stop(&policy.signals) else { return Ok(None) };
        // A shutdown has to write.
        self.hold_sync(node, None);
        self.hub.release(node, Release::Proceed);
        let grace = self.speed.shorten(policy.grace, GRACE_FLOOR);
        if let Some(status) = slot.process.wait_for_end(grace) {
            let (took, status) = (since.elapsed(), describe(status));
            return Ok(Some(format!("pid {pid} exited {took:.1?} after its stop signal ({status})")));
        }
        slot.has_outlasted_grace.store(true, Ordering::Relaxed);
        let status = slot.process.end(Signal::SIGKILL, KILL_TIME_MAX);
        status.with_context(|| format!("pid {pid} did not end within {KILL_TIME_MAX:?} of SIGKILL"))?;
        Ok(Some(format!("pid {pid} still ran {grace:.1?} after its stop signal, and was killed")))
    }

    /// Returns whether a stop of a node has ended in SIGKILL.
    pub fn has_outlasted_grace(&self, node: NodeId) -> bool {
        self.slots[&node].has_outlasted_grace.load(Ordering::Relaxed)
    }
}
