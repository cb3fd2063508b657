//! Starts and stops Maelstrom nodes. The router's thread watches their pipes and exits, so they need none of
//! their own.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{bail, ensure};
use nix::sys::signal::Signal;
use ordeal_base::node_id::NodeId;
use ordeal_lab::sandbox::command::Launch;
use ordeal_system::MaelstromSystem;

use super::failed_start::FailedStart;
use super::lifecycle::Lifecycle;
use super::process::describe;
use super::running::KILL_TIME_MAX;
use super::{Cluster, describe_state};

impl Lifecycle for MaelstromSystem {
    fn boot(&self, cluster: &Cluster, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        cluster.start_routed(self, cluster.nodes(), give_up)
    }

    fn restart(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<String> {
        cluster.start_routed(self, &[node], &|| false)?;
        Ok(format!("{}, and has answered `init`", describe_state(&cluster.state(node))))
    }

    /// Kills all nodes at once, as Maelstrom does.
    fn stop(&self, cluster: &Cluster) {
        for timeout in [Duration::ZERO, KILL_TIME_MAX] {
            cluster.slots.values().for_each(|slot| _ = slot.process.end(Signal::SIGKILL, timeout));
        }
    }
}

impl Cluster {
    /// Starts nodes, and waits until each has answered `init`.
    fn start_routed(
        &self,
        system: &MaelstromSystem,
        nodes: &[NodeId],
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<()> {
        let spawn = |node| {
            let command = self.system.command(&self.place(node));
            let spawn = || self.spawner.start(&command, Stdio::piped(), &Launch::default(), None);
            self.slot(node)?.process.start_routed(spawn, &system.router)
        };
        let init = system.spawn(nodes, spawn)?;
        let check = |node| {
            ensure!(!give_up(), "interrupted during start-up");
            let process = &self.slot(node)?.process;
            let Some(status) = process.wait_for_end(Duration::ZERO) else { return Ok(()) };
            // The node's last output may explain the failure better.
            system.router.check()?;
            bail!(
                "{node} exited during start-up: {}{}\n\
                 hint: a node reads stdin until it is killed, and a script starts with a #! line that names an \
                 installed interpreter; the log is {}",
                describe(status),
                process.log_tail(),
                self.log_file(node).display()
            )
        };
        system.finish_start(nodes, init, &check).map_err(FailedStart::mark)
    }
}
