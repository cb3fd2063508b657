//! Injects and clears clock faults, and verifies them with a reading taken inside the node.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};

use super::Verification;
use crate::cluster::{Action, Cluster, NodeState, Unmet, describe_state};
use crate::lab::clocks::{ClockFault, Page};
use crate::node_id::NodeId;
use crate::threads::Lock;

/// How long to wait for a node to read its clock. Any node with timers does so far more often.
const READING_TIME_MAX: Duration = Duration::from_secs(2);

impl Cluster {
    pub(crate) fn set_clocks(&self, node: NodeId, fault: ClockFault) -> Verification {
        let drifts = matches!(fault, ClockFault::Leap { .. } | ClockFault::Pace { .. });
        if drifts && !self.capabilities.allows_clock_drift {
            return Err(Unmet("the system file does not set `tolerates_clock_drift`").into());
        }
        let state = self.slot(node)?.process.state();
        let NodeState::Up { pid } = state else {
            anyhow::bail!("it is not running: {}", describe_state(&state))
        };
        let pages = self.clocks(node)?;
        pages.iter().try_for_each(|page| page.set(Some(fault)))?;
        // A thread that is blocked on a held sync does not read the clock.
        self.hold_sync(node, None);
        let applied = (self.clock)();
        let proof = match pages[0].prove(Some(fault), READING_TIME_MAX) {
            // A server need not read its clock while it is idle or blocked.
            Err(error) if !self.capabilities.polls_clock => {
                pages.iter().try_for_each(|page| page.set(None))?;
                return Err(error.context(Unmet("the node did not observe the clock fault")));
            }
            proof => proof.with_context(|| format!("pid {pid}"))?,
        };
        Ok((applied, format!("pid {pid}: {proof}")))
    }

    pub(crate) fn reset_clocks(&self, node: NodeId) -> Verification {
        let pages = self.clocks(node)?;
        pages.iter().try_for_each(|page| page.set(None))?;
        let applied = (self.clock)();
        let proof = match self.slot(node)?.process.state() {
            NodeState::Up { pid } => {
                let proof = match pages[0].prove(None, READING_TIME_MAX) {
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
                remedies.push(Action::clear_limit(node));
            }
            if slot.clocks.locked().iter().any(|page| page.is_faulty()) {
                remedies.push(Action::reset_clocks(node));
            }
        }
        remedies
    }

    fn clocks(&self, node: NodeId) -> anyhow::Result<Vec<Arc<Page>>> {
        ensure!(self.config.clocks, "this cluster was started without clock faults");
        let clocks = self.slot(node)?.clocks.locked().clone();
        ensure!(!clocks.is_empty(), "it has not been started yet");
        Ok(clocks)
    }
}
