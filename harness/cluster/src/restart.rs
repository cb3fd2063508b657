//! Keeps a cluster going after a node has failed, so that one failure does not hide the next.
//!
//! A node that crashed is restarted, as a service manager would do it. One that keeps crashing, or that does not
//! recover, is *lost*: nothing starts it again, and nothing more is expected of it.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_base::node_id::NodeId;

use super::{Action, Cluster, NodeState};

/// A node is lost when this many restarts in a row have crashed early.
const EARLY_CRASHES_MAX: usize = 2;
/// A crash is early within this time of the start, on top of twice the time of the first start.
const EARLY: Duration = Duration::from_secs(2);
/// How long a node may take to exit after an action has failed on it.
const EXIT_TIME_MAX: Duration = Duration::from_secs(1);

impl Cluster {
    /// Restarts the nodes that have crashed, or that exited over a fault which has ended. With `is_healed` no fault is
    /// active, so any other node that is down starts too. A start that ends in a crash is no error.
    pub fn restart_failed(&self, is_healed: bool) -> anyhow::Result<()> {
        for (&node, slot) in &self.slots {
            let is_wanted = || match slot.process.state() {
                _ if slot.is_lost.load(Ordering::Relaxed) => false,
                // Its files are about to be replaced, and a start on them could only fail again.
                _ if slot.process.is_discarded() => false,
                NodeState::Crashed { .. } => true,
                NodeState::Down if slot.process.has_hung() || slot.process.has_failed_late() => true,
                NodeState::Down => is_healed && self.expected_nodes().contains(&node),
                NodeState::Up { .. } | NodeState::Paused { .. } => false,
            };
            if !is_wanted() {
                continue;
            }
            let since = Instant::now();
            let started = self.with_node_lock(node, |this, node| {
                // Another thread may have restarted it.
                if !is_wanted() {
                    return Ok(Default::default());
                }
                if this.keeps_failing(node) {
                    this.mark_lost(node);
                }
                this.start_again(node)
            });
            if started.is_err() && !self.has_failed(node, since) {
                self.mark_lost(node);
                started.with_context(|| format!("a node did not restart: start {node}"))?;
            }
        }
        Ok(())
    }

    /// Returns whether a node is down after an exit that is no crash, and waits to be restarted.
    pub fn has_permitted_exit(&self) -> bool {
        self.slots
            .values()
            .any(|slot| slot.process.has_failed_late() && !slot.is_lost.load(Ordering::Relaxed))
    }

    /// Notes that a node does not work yet. It may be shutting down over a fault that allowed that.
    pub fn mark_recovering(&self, node: NodeId) {
        self.slots[&node].process.extend_attribution();
    }

    pub fn mark_lost(&self, node: NodeId) {
        self.slots[&node].is_lost.store(true, Ordering::Relaxed);
    }

    /// Gives up on a node after an error of the harness. Unlike a failure of the node, that excuses no error.
    pub(super) fn abandon(&self, node: NodeId) {
        self.slots[&node].is_abandoned.store(true, Ordering::Relaxed);
        self.mark_lost(node);
    }

    pub fn lost(&self) -> Vec<NodeId> {
        let lost = self.slots.iter().filter(|(_, slot)| slot.is_lost.load(Ordering::Relaxed));
        lost.map(|(&node, _)| node).collect()
    }

    /// Returns whether a majority of each role is not lost.
    pub fn has_quorum(&self) -> bool {
        let lost = |role: &[NodeId]| self.lost().iter().filter(|node| role.contains(node)).count();
        self.roles().iter().all(|role| 2 * lost(&role.nodes) < role.nodes.len())
    }

    /// Returns the nodes that must work while no fault is active.
    pub fn expected_nodes(&self) -> Vec<NodeId> {
        let is_exempt = |node: &NodeId| {
            let slot = &self.slots[node];
            slot.is_lost.load(Ordering::Relaxed)
                || slot.process.is_discarded()
                || (slot.process.is_corrupted() && !self.capabilities.repairs_damage)
        };
        self.nodes().iter().copied().filter(|node| !is_exempt(node)).collect()
    }

    /// Returns whether the failure of one of its nodes explains why an action that began at `since` has failed.
    pub fn excuses(&self, action: &Action, since: Instant) -> bool {
        let nodes = action.nodes();
        let is_exiting = |&node: &NodeId| {
            let has_ended = self.slot(node).is_ok_and(|it| it.process.wait_for_end(EXIT_TIME_MAX).is_some());
            has_ended && self.has_failed(node, since)
        };
        let is_crashed = |node| matches!(self.state(node), NodeState::Crashed { .. });
        let has_failed = |&node: &NodeId| self.has_failed(node, since) || is_crashed(node);
        self.capabilities.recovers && (nodes.iter().any(has_failed) || nodes.iter().any(is_exiting))
    }

    /// Returns whether any node is lost, or has crashed since that time.
    pub fn has_any_failed(&self, since: Instant) -> bool {
        self.slots.keys().any(|&node| self.has_failed(node, since))
    }

    fn has_failed(&self, node: NodeId, since: Instant) -> bool {
        (self.lost().contains(&node) && !self.slots[&node].is_abandoned.load(Ordering::Relaxed))
            || self.crashes().iter().any(|crash| crash.node == node && crash.at >= since)
    }

    fn keeps_failing(&self, node: NodeId) -> bool {
        let process = &self.slots[&node].process;
        let restarts = process.crashed_after().into_iter().skip(1).rev();
        process.has_hung()
            || restarts.take_while(|time| *time < EARLY + 2 * self.start_time).count() >= EARLY_CRASHES_MAX
    }
}
