//! Decides when a node with `retries_start` has started, after which its exit is a crash.
//!
//! A typical one is a worker that exits until its database is up. An open port or a `ready` probe shows that it has come
//! through. Without those, the only sign is that it stays up. It has then *settled*.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_system::ExternalSystem;

use super::Cluster;
use super::external::READY_INTERVAL;
use super::process::ExitAllowance;

/// How long a node without ports must stay up.
const UPTIME_MIN: Duration = Duration::from_secs(3);
/// The same for one that has ports and opens none of them. Docker too calls a start successful after this time.
const CLOSED_UPTIME_MIN: Duration = Duration::from_secs(10);

impl Cluster {
    /// Notes that the nodes of a starting cluster are ready. Those that have no probe to show it must still settle.
    pub(super) fn note_ready(&self, system: &ExternalSystem) {
        for &node in self.nodes() {
            if system.exits_only_at_start(node) && !system.has_ready_probe(node) {
                self.slots[&node].is_settling.store(true, Ordering::Relaxed);
            } else {
                self.note_started(system, node);
            }
        }
    }

    /// Waits until the nodes of a starting cluster have settled, and starts those again that exit meanwhile. It fails if
    /// one still exits after the start timeout. Call it just before the clients start.
    pub fn await_settled(&self, system: &ExternalSystem, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        let mut nodes = self.nodes().to_vec();
        nodes.retain(|node| self.slots[node].is_settling.load(Ordering::Relaxed));
        let wait = self.waits.begin("the nodes to stay up");
        while let Some(&node) = nodes.iter().find(|&&node| !self.has_settled(system, node) && !give_up()) {
            wait.set(&format!("{} to stay up", system.label(node)));
            self.check_started(system)?;
            std::thread::sleep(READY_INTERVAL);
        }
        for node in nodes {
            self.slots[&node].is_settling.store(false, Ordering::Relaxed);
            self.note_started(system, node);
        }
        Ok(())
    }

    /// Lets the next start of a node end in an exit, if the node may retry and has not done so for too long.
    pub(super) fn allow_retry(&self, system: &ExternalSystem, node: NodeId) {
        let slot = &self.slots[&node];
        let mut since = slot.starting_since.locked();
        if is_silent(system, node) {
            // Otherwise a crash that recurs would pass for a slow start.
            if !slot.process.crashed_after().is_empty() {
                return;
            }
            // Nobody may have seen that the last start stayed up until a fault ended it.
            if !slot.process.has_failed_stop() {
                *since = None;
            }
        }
        // A node that can never start must become a crash in the end.
        if system.tolerated_exits(node).0
            && since.get_or_insert_with(Instant::now).elapsed() < system.start_timeout()
        {
            slot.process.allow_exit_after_next_start(ExitAllowance::Restarts);
        }
    }

    /// Returns whether a restarted node shows no sign of its start, and if so lets it exit for some seconds more. Waiting
    /// for it instead would hold up the restart of its database.
    pub(super) fn allow_late_retry(&self, system: &ExternalSystem, node: NodeId) -> bool {
        if is_silent(system, node) {
            self.slots[&node].process.withdraw_allowance(ExitAllowance::Restarts);
        }
        is_silent(system, node)
    }

    /// Returns whether a running node accepts connections, or shows in another way that it has started.
    pub(super) fn has_started(&self, system: &ExternalSystem, node: NodeId) -> bool {
        let slot = &self.slots[&node];
        if is_silent(system, node) {
            // `await_settled` looks after the first start.
            if slot.is_settling.load(Ordering::Relaxed) {
                return true;
            }
            if slot.starting_since.locked().is_some() && !slot.process.has_stayed_up(UPTIME_MIN) {
                return false;
            }
        }
        let is_listening = self.address(node).is_some_and(|address| system.is_listening(node, address.ip()));
        if is_listening {
            self.note_started(system, node);
        }
        is_listening
    }

    /// Notes that a start has succeeded, after which an exit is a crash unless the node may always exit.
    pub(super) fn note_started(&self, system: &ExternalSystem, node: NodeId) {
        *self.slots[&node].starting_since.locked() = None;
        if !system.tolerated_exits(node).1 {
            self.slots[&node].process.expect_to_stay();
        }
    }

    fn has_settled(&self, system: &ExternalSystem, node: NodeId) -> bool {
        let process = &self.slots[&node].process;
        if self.has_crashed(node) && self.may_start_partly() {
            return true;
        }
        match system.has_ports(node) {
            true => self.has_started(system, node) || process.has_stayed_up(CLOSED_UPTIME_MIN),
            false => process.has_stayed_up(UPTIME_MIN),
        }
    }
}

/// Returns whether a node may retry its start, and has no port that would show its success.
fn is_silent(system: &ExternalSystem, node: NodeId) -> bool {
    system.exits_only_at_start(node) && !system.has_ports(node)
}
