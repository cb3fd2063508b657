//! Gives function stalls each node's tracer, and suspends them while a fault is verified.

use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_lab::stalls::{Budget, Calm};
use ordeal_lab::tracer::Tracer;

use crate::{Action, NodeClocks, Processes};

/// The budget that all stalls of a cluster share.
pub struct Stalls {
    processes: Arc<Processes>,
    clocks: Arc<NodeClocks>,
    /// Present if threads are stalled.
    budget: Option<Budget>,
}

impl Stalls {
    pub fn budget(&self) -> Option<&Budget> {
        self.budget.as_ref()
    }

    /// Suspends the stalls, so that they cannot be mistaken for a failure of the nodes.
    pub fn calm(&self) -> Option<Calm<'_>> {
        self.budget().map(Budget::calm)
    }

    /// Returns a node's tracer, which is that of its clocks if it has any.
    pub fn tracer(&self, node: NodeId) -> Arc<Tracer> {
        let of_clocks = || self.clocks.find(node).map(|clocks| clocks.tracer()).unwrap_or_default();
        self.processes.known(node).tracer(of_clocks)
    }

    pub(crate) fn new(processes: Arc<Processes>, clocks: Arc<NodeClocks>, is_enabled: bool) -> Stalls {
        Stalls { processes, clocks, budget: is_enabled.then(Budget::default) }
    }

    /// Suspends the stalls during an action whose proof is something that the nodes must do in time.
    pub(crate) fn calm_for(&self, action: &Action) -> Option<Calm<'_>> {
        match action {
            Action::Kill { .. }
            | Action::Start { .. }
            | Action::StartAll { .. }
            | Action::Pause { .. }
            | Action::Resume { .. }
            | Action::LosePower { .. }
            | Action::Cut { .. }
            | Action::Heal
            | Action::Impair { .. } => None,
            _ => self.calm(),
        }
    }
}
