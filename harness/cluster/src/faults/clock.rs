//! Gives nodes replacement clocks. Injects and clears clock faults, and verifies them with a reading taken inside the
//! node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_lab::clocks::{ClockFault, Clocks, Page};
use ordeal_lab::disk::Disk;

use super::Verification;
use crate::{Action, Cluster, NodeState, Unmet};

/// How long to wait for a node to read its clock. Any node with timers does so far more often.
const READING_TIME_MAX: Duration = Duration::from_secs(2);

impl Cluster {
    /// Creates the clocks of the nodes that need them. Their disks must be mounted.
    pub(crate) fn replace_clocks(&mut self, nodes: &[NodeId]) -> anyhow::Result<()> {
        for &node in nodes {
            if self.speed.is_fast() || self.takes_clock_faults(node) {
                let clocks = Clocks::new(self.speed, self.slot(node)?.disk.as_ref().map(Disk::handler))?;
                self.slots.entry(node).and_modify(|slot| slot.clocks = Some(Arc::new(clocks)));
            }
        }
        Ok(())
    }

    /// Fails if a program has kept real time while the others ran faster. No system need tolerate that.
    pub fn check_speed(&self) -> anyhow::Result<()> {
        for (node, slot) in self.slots.iter().filter(|_| self.speed.is_fast()) {
            slot.clocks.iter().try_for_each(|clocks| clocks.check()).map_err(|error| {
                anyhow::anyhow!("a process of {node} kept real time: {error:#}\nhint: use --speed 1")
            })?;
        }
        Ok(())
    }

    pub fn set_clocks(&self, node: NodeId, fault: ClockFault) -> Verification {
        let drifts = matches!(fault, ClockFault::Leap { .. } | ClockFault::Pace { .. });
        if drifts && !self.capabilities.allows_clock_drift {
            return Err(Unmet("the system file does not set `tolerates_clock_drift`").into());
        }
        let pid = self.slot(node)?.process.running_pid()?;
        let page = self.clocks(node)?;
        page.set(Some(fault))?;
        // A thread that is blocked on a held sync does not read the clock.
        self.hold_sync(node, None);
        let applied = (self.clock)();
        let proof = match page.prove(Some(fault), READING_TIME_MAX) {
            // A server need not read its clock while it is idle or blocked.
            Err(error) if !self.capabilities.polls_clock => {
                page.set(None)?;
                return Err(error.context(Unmet("the node did not observe the clock fault")));
            }
            proof => proof.with_context(|| format!("pid {pid}"))?,
        };
        Ok((applied, format!("pid {pid}: {proof}")))
    }

    pub fn reset_clocks(&self, node: NodeId) -> Verification {
        let page = self.clocks(node)?;
        page.set(None)?;
        let applied = (self.clock)();
        let proof = match self.slot(node)?.process.state() {
            NodeState::Up { pid } => {
                let proof = match page.prove(None, READING_TIME_MAX) {
                    Err(error) if !self.capabilities.polls_clock => {
                        format!("its clocks are reset; {error}")
                    }
                    proof => proof.with_context(|| format!("pid {pid}"))?,
                };
                format!("pid {pid}: {proof}")
            }
            NodeState::Paused { pid } => {
                format!("pid {pid} is paused, and will resume with correct clocks")
            }
            NodeState::Down | NodeState::Crashed { .. } => {
                "it is down, and will start with correct clocks".to_owned()
            }
        };
        Ok((applied, proof))
    }

    /// Returns the actions that clear all remaining clock and resource faults.
    #[must_use]
    pub fn remedies(&self) -> Vec<Action> {
        let mut remedies = Vec::new();
        for (&node, slot) in &self.slots {
            if slot.active_limit.locked().is_some() {
                remedies.push(Action::ClearLimit { node });
            }
            if slot.clocks.iter().any(|clocks| clocks.page().is_faulty()) {
                remedies.push(Action::ResetClocks { node });
            }
        }
        remedies
    }

    fn takes_clock_faults(&self, node: NodeId) -> bool {
        self.config.clocks && self.role_of(node).allows("clocks")
    }

    fn clocks(&self, node: NodeId) -> anyhow::Result<&Page> {
        ensure!(self.config.clocks, "this cluster was started without clock faults");
        let clocks = self.slot(node)?.clocks.as_ref().filter(|_| self.takes_clock_faults(node));
        Ok(clocks.context("its role gets no clock faults")?.page())
    }
}
