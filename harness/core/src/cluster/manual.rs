//! Operations for a local cluster: readiness, commands inside nodes, and faults that a run would refuse.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use super::{Cluster, NodeState, describe_state};
use crate::lab::disk::Disk;
use crate::lab::sandbox::command::Launch;
use crate::node_id::NodeId;
use crate::system::external::NodeProcess;

/// Most servers listen only on the address of their node.
const IP_VARIABLE: &str = "NODE_IP";
/// A node that needs a quorum may never be ready while other faults last.
const IMPAIRED_START_TIME_MIN: Duration = Duration::from_secs(5);

impl Cluster {
    /// Returns whether this machine can replace the clocks of any program.
    #[doc(hidden)]
    #[must_use]
    pub fn can_replace_clocks() -> bool {
        crate::lab::clocks::follows_exec()
    }

    /// Allows the faults that a run injects only into systems that claim to tolerate them.
    #[doc(hidden)]
    pub fn allow_untolerated_faults(&mut self) {
        self.capabilities.tolerates_corrupt_packets = true;
        self.capabilities.allows_clock_drift = true;
    }

    /// Returns why a running node is not ready, if it is not.
    #[doc(hidden)]
    #[must_use]
    pub fn unready_reason(&self, node: NodeId) -> Option<String> {
        if !self.is_listening(node) {
            return Some("it has no port open".to_owned());
        }
        self.lifecycle().probe_ready(node, &|| self.output(node)).err().map(|error| format!("{error:#}"))
    }

    /// Returns how long a restarted node may take to become ready.
    #[doc(hidden)]
    #[must_use]
    pub fn ready_timeout(&self, has_faults: bool) -> Duration {
        let impaired = (2 * self.start_time).max(IMPAIRED_START_TIME_MIN);
        if has_faults { impaired } else { self.capabilities.start_timeout }
    }

    /// Returns a command that runs with the network, the files and the environment of a running node.
    #[doc(hidden)]
    pub fn command_in(&self, node: NodeId, words: &[String]) -> anyhow::Result<Command> {
        let state = self.state(node);
        ensure!(matches!(state, NodeState::Up { .. }), "{node} cannot run it: {}", describe_state(&state));
        let (program, arguments) = words.split_first().context("there is no command")?;
        let mut command = Command::new(program);
        command.args(arguments);
        let mut process = match self.system.external() {
            Some(system) if system.image_of(node).is_some() => system.exec_process(node, words)?,
            Some(system) => {
                let main = system.node_processes(&self.place(node), false)?.swap_remove(0);
                command.envs(main.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
                main.command.get_current_dir().map(|dir| command.current_dir(dir));
                NodeProcess { command, ..main }
            }
            None => {
                // Such a command outlives the node, and would keep its disk from being unmounted.
                command.current_dir(self.config.dir.join(node.to_string()));
                NodeProcess { command, machine: None, non_root: false }
            }
        };
        self.address(node)
            .iter()
            .for_each(|address| process.set_variable(IP_VARIABLE, &address.ip().to_string()));
        if process.machine.as_ref().is_some_and(|machine| machine.container.is_some()) {
            return Ok(process.wrapped());
        }
        let (namespace, disk) = (self.lab.namespace(node), self.slot(node)?.disk.as_ref().map(Disk::socket));
        Ok(Launch { namespace: namespace.as_deref(), disk, ..process.launch() }.wrap(&process.command))
    }
}
