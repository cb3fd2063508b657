//! Checks the calls of a user's episode, so that none silently does nothing, or something else than it was asked to.
//!
//! A built-in episode adapts to the run: it leaves out a restart that is not allowed, and takes another victim if the
//! first is down. A user's episode means what it says. A call that can never work ends the run with an error. One that
//! has no effect this time leaves the episode unreached, and a run in which it was never reached is weak.

use ordeal_client::wire::NodeId;
use ordeal_output::exit::Cause;
use ordeal_plan::{Fault, Victims};
use ordeal_system::faults::Driver;

use super::{Context, Halt, Step};
use crate::nemesis::action_error::ScheduleError;

impl Context<'_> {
    /// Refuses a fault that an episode cannot inject.
    pub(crate) fn check_fault(&self, fault: &Fault) -> Step {
        if fault.kind.driver() != Driver::Injector {
            let hint = "use a built-in episode or a schedule for it";
            return Err(self.refuse(&format!("`{fault}` is not a fault that an episode can inject"), hint));
        }
        self.check_nodes(&fault.mentioned_nodes())
    }

    /// Refuses nodes that the cluster does not have.
    pub(crate) fn check_nodes(&self, nodes: &[NodeId]) -> Step {
        let all = self.cluster.all_nodes();
        match nodes.iter().find(|node| self.is_custom && !all.contains(node)) {
            Some(node) => {
                Err(self.refuse(&format!("the cluster has no node {node}"), "take them from `nodes()`"))
            }
            None => Ok(()),
        }
    }

    /// Returns the reason to skip a fault if other nodes have replaced the victims that it names.
    pub(crate) fn check_victims(&self, asked: &Fault, resolved: &Fault) -> Result<(), String> {
        if self.is_custom
            && let Some(Victims::Nodes(named)) = &asked.victims
            && let Some(node) = named.iter().find(|node| !resolved.nodes().contains(node))
        {
            return Err(format!("{node} is not running, or takes no {} faults", asked.kind));
        }
        Ok(())
    }

    /// Handles a restart in a run that allows no crashes.
    pub(crate) fn skip_restart(&self) -> Step {
        let hint = "allow one of them, and list it in `Nemesis::needs`";
        match self.is_custom {
            true => {
                Err(self.refuse("`restart` needs kill or power faults, and the run allows neither", hint))
            }
            false => Ok(()),
        }
    }

    /// Records that a call had no effect. The episode goes on.
    pub(crate) fn note_no_effect(&self, description: &str) {
        if self.is_custom {
            self.not_reached(description);
        }
    }

    fn refuse(&self, reason: &str, hint: &str) -> Halt {
        let name = format!("episode {}", self.name);
        Halt::Failed(ScheduleError::of(Cause::SetUp, name, &format!("{reason}\nhint: {hint}")))
    }
}
