//! Keeps a cluster going after a node has failed, so that one failure does not hide the next.
//!
//! `policy` decides which nodes are restarted, and which are lost.

use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;

use super::policy::{Event, Policy, Repair};
use super::{Standing, Supervisor};
use crate::liveness::Liveness;
use crate::process::ExitAllowance;
use crate::{Action, roles_of};

/// How long a node may take to exit after an action has failed on it.
const EXIT_TIME_MAX: Duration = Duration::from_secs(1);

impl Supervisor {
    /// Restarts the nodes that have crashed, or that exited over a fault which has ended. With `is_healed` no fault is
    /// active, so any other node that is down starts too. A start that ends in a crash is no error.
    pub fn restart_failed(&self, is_healed: bool) -> anyhow::Result<()> {
        for node in self.processes.all().into_keys() {
            let repair = || self.ask(node, |policy, seen| policy.repair(seen, self.start_time(), is_healed));
            if repair().is_none() {
                continue;
            }
            let since = Instant::now();
            let started = self.processes.with_lock(node, |process| {
                // Another thread may have restarted it.
                match repair() {
                    Some(Repair::Restart) => _ = self.restart(process)?,
                    Some(Repair::GiveUp) => self.mark_lost(node),
                    None => {}
                }
                Ok(())
            });
            if started.is_err() && !self.is_to_blame(node, since) {
                self.mark_lost(node);
                started.with_context(|| format!("a node did not restart: start {node}"))?;
            }
        }
        Ok(())
    }

    /// Returns whether a node is down after an exit that is no crash, and waits to be restarted.
    pub fn has_permitted_exit(&self) -> bool {
        let liveness = |node| self.ask(node, |policy, seen| policy.liveness(seen, self.start_time()));
        self.processes.all().into_keys().any(|node| liveness(node) == Liveness::Exited)
    }

    /// Notes that a node does not work yet. It may be shutting down over a fault that allowed that.
    pub fn mark_recovering(&self, node: NodeId) {
        self.processes.known(node).extend_attribution();
    }

    /// Returns the nodes whose removal has been requested, and that have not joined again.
    pub fn retired(&self) -> Vec<NodeId> {
        self.starts.all().into_keys().filter(|&node| self.standing(node) != Standing::Member).collect()
    }

    pub(crate) fn standing(&self, node: NodeId) -> Standing {
        self.starts.find(node).map_or(Standing::Member, |start| *start.standing.locked())
    }

    pub(crate) fn set_standing(&self, node: NodeId, standing: Standing) {
        *self.starts.known(node).standing.locked() = standing;
    }

    /// Allows a node to exit because it is about to be removed from the cluster.
    pub(crate) fn retire(&self, node: NodeId) {
        self.processes.known(node).allow_exit(ExitAllowance::Discarded);
    }

    /// Kills a node whose files will be replaced, unless it has exited.
    pub fn stop_retired(&self, node: NodeId) {
        // This fails only if the node is down, and a start fails if it is not.
        let _ = self.processes.with_lock(node, |process| self.processes.kill(process));
    }

    pub fn mark_lost(&self, node: NodeId) {
        self.report(node, Event::Failed);
    }

    /// Expects a lost node to work again, because it has rejoined with new files.
    pub fn reinstate(&self, node: NodeId) {
        self.report(node, Event::Replaced);
    }

    pub fn lost(&self) -> Vec<NodeId> {
        self.starts.all().into_keys().filter(|&node| self.is_lost(node)).collect()
    }

    /// Returns whether a majority of each role is not lost.
    pub fn has_quorum(&self) -> bool {
        let lost = |role: &[NodeId]| self.lost().iter().filter(|node| role.contains(node)).count();
        let roles = roles_of(&self.env.capabilities, &self.processes.nodes());
        roles.iter().all(|role| 2 * lost(&role.nodes) < role.nodes.len())
    }

    /// Returns the nodes that must work while no fault is active.
    pub fn expected_nodes(&self) -> Vec<NodeId> {
        let mut nodes = self.processes.nodes();
        nodes.retain(|&node| self.standing(node) == Standing::Member && self.ask(node, Policy::is_expected));
        nodes
    }

    /// Returns whether the failure of one of its nodes explains why an action that began at `since` has failed.
    pub fn excuses(&self, action: &Action, since: Instant) -> bool {
        let nodes = action.nodes();
        let is_exiting = |&node: &NodeId| {
            let has_ended =
                self.processes.get(node).is_ok_and(|process| process.wait_for_end(EXIT_TIME_MAX).is_some());
            has_ended && self.is_to_blame(node, since)
        };
        let explains = |&node: &NodeId| self.is_to_blame(node, since) || self.has_crashed(node);
        self.env.capabilities.recovers && (nodes.iter().any(explains) || nodes.iter().any(is_exiting))
    }

    /// Returns whether any node is lost, or has crashed since that time.
    pub fn has_any_failed(&self, since: Instant) -> bool {
        self.starts.all().into_keys().any(|node| self.is_to_blame(node, since))
    }

    /// Gives up on a node after an error of the harness. Unlike a failure of the node, that excuses no error.
    pub(crate) fn abandon(&self, node: NodeId) {
        self.report(node, Event::Abandoned);
    }

    pub(super) fn is_lost(&self, node: NodeId) -> bool {
        self.starts.find(node).is_some_and(|start| start.policy.locked().is_given_up())
    }

    pub(super) fn has_crashed(&self, node: NodeId) -> bool {
        self.processes.observe(node).liveness == Liveness::Crashed
    }

    /// An action may name a node that is not in the cluster.
    fn is_to_blame(&self, node: NodeId, since: Instant) -> bool {
        let seen = self.processes.observe(node);
        self.starts.find(node).is_some_and(|start| start.policy.locked().is_to_blame(&seen, since))
    }
}
