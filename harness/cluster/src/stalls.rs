//! Gives function stalls each node's tracer and processes, and suspends them while a fault is verified.

use std::collections::BTreeSet;
use std::sync::Arc;

use ordeal_base::node_id::NodeId;
use ordeal_lab::stalls::{Budget, Calm, GO_VARIABLES};
use ordeal_lab::tracer::Tracer;
use ordeal_system::external::NodeProcess;

use super::{Action, Cluster};

impl Cluster {
    pub fn stall_budget(&self) -> Option<&Budget> {
        self.stall_budget.as_ref()
    }

    /// Suspends the stalls, so that they cannot be mistaken for a failure of the nodes.
    pub fn calm(&self) -> Option<Calm<'_>> {
        self.stall_budget().map(Budget::calm)
    }

    /// Returns a node's tracer, which is that of its clocks if it has any.
    pub fn tracer(&self, node: NodeId) -> Arc<Tracer> {
        let slot = &self.slots[&node];
        let of_clocks = || slot.clocks.as_ref().map(|clocks| clocks.tracer()).unwrap_or_default();
        Arc::clone(slot.process.tracer.get_or_init(of_clocks))
    }

    /// Returns a node's processes, without those of the steps that the harness runs in its network.
    pub fn own_pids(&self, node: NodeId) -> BTreeSet<i32> {
        self.slots[&node].process.own_pids()
    }

    /// Suspends the stalls during an action whose proof is something that the nodes must do in time.
    pub(super) fn calm_for(&self, action: &Action) -> Option<Calm<'_>> {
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

    /// Adds the variables that let the other threads of a Go program run during a stall.
    pub(super) fn prepare_for_stalls(&self, process: &mut NodeProcess) {
        for (name, value) in GO_VARIABLES.into_iter().filter(|_| self.stall_budget.is_some()) {
            if let Some(container) = process.machine.as_mut().and_then(|machine| machine.container.as_mut()) {
                container.env.entry(name.to_owned()).or_insert_with(|| value.to_owned());
            } else if std::env::var_os(name).is_none()
                && process.command.get_envs().all(|(set, _)| set != name)
            {
                process.command.env(name, value);
            }
        }
    }
}
