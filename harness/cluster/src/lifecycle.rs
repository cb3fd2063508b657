//! How the nodes of a system are started and stopped. There are three ways: a node prints a line when it is
//! ready (the default), a system file describes it (`external`), or it answers Maelstrom's `init` (`routed`).

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::Instant;

use anyhow::Context;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::concurrently;
use ordeal_system::System;
use ordeal_system::external::NodeProcess;
use ordeal_system::external::states::RareState;
use ordeal_system::sdk::Collector;

use super::failed_start::FailedStart;
use super::{Cluster, StopPolicy};

/// The defaults are those of a node that prints a line when it is ready.
pub trait Lifecycle {
    /// Lets the nodes report assertions through files in `dir`, if they can. The run's clock began at `origin`.
    fn collect_assertions(&self, _dir: &Path, _origin: Instant) -> anyhow::Result<Option<Arc<Collector>>> {
        Ok(None)
    }

    /// Fills the data directories. The disks are not mounted yet.
    fn prepare(&self, _cluster: &Cluster) -> anyhow::Result<()> {
        Ok(())
    }

    /// Runs the steps that a new node needs before its first start, unless they have run.
    fn initialize_once(&self, _cluster: &Cluster, _node: NodeId) -> anyhow::Result<()> {
        Ok(())
    }

    /// Returns whether `boot` creates something that clients need.
    fn has_setup(&self) -> bool {
        false
    }

    /// Returns the files that a service manager removes from the data directory before it starts a node.
    fn lock_files(&self, _node: NodeId) -> &[String] {
        &[]
    }

    /// Returns whether a node prints a line when it is ready. If not, a probe shows that.
    fn prints_ready_line(&self) -> bool {
        true
    }

    /// Runs the probe that shows whether a node is ready, if the node prints no line for that.
    fn probe_ready(&self, _node: NodeId, _output: &dyn Fn() -> String) -> anyhow::Result<()> {
        Ok(())
    }

    /// Starts all nodes and waits until they are ready, or until `give_up` returns true.
    fn boot(&self, cluster: &Cluster, _give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        let starts = concurrently(cluster.nodes(), |&node| {
            anyhow::Ok(cluster.start_node(node, false).with_context(|| format!("start {node}")))
        })?;
        let may_go_on = cluster.may_start_partly() && starts.iter().any(Result::is_ok);
        for error in starts.into_iter().filter_map(Result::err) {
            if !(may_go_on && error.is::<FailedStart>()) {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns the files, besides its standard output and error, to which a node logs.
    fn log_files(&self, _cluster: &Cluster, _node: NodeId) -> anyhow::Result<Vec<std::path::PathBuf>> {
        Ok(Vec::new())
    }

    /// Returns the rare states that the nodes' logs can show.
    fn rare_states(&self) -> Vec<RareState> {
        Vec::new()
    }

    /// Returns a node's processes, the main one first. `bootstrap` marks a cluster's first start.
    fn processes(
        &self,
        cluster: &Cluster,
        node: NodeId,
        _bootstrap: bool,
    ) -> anyhow::Result<Vec<NodeProcess>> {
        let command = cluster.system.command(&cluster.place(node));
        Ok(vec![NodeProcess { command, machine: None, non_root: cluster.capabilities.non_root }])
    }

    /// Is called just before a node's processes are spawned.
    fn before_start(&self, _cluster: &Cluster, _node: NodeId) -> anyhow::Result<()> {
        Ok(())
    }

    /// Returns whether a node needs steps after each start.
    fn has_after_start(&self, _node: NodeId) -> bool {
        false
    }

    /// Runs those steps. One that fails is repeated, unless `on_failure` breaks.
    fn run_after_start(
        &self,
        _node: NodeId,
        _on_failure: &dyn Fn(anyhow::Error) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }

    /// Waits until a node that was just spawned listens or a fault is due, and returns its address.
    fn await_address(
        &self,
        cluster: &Cluster,
        node: NodeId,
        stdout: &mpsc::Receiver<String>,
    ) -> anyhow::Result<SocketAddr> {
        let process = &cluster.slot(node)?.process;
        let ready =
            process.await_ready_line(stdout, cluster.config.ready_timeout).map_err(FailedStart::mark)?;
        ready.or_else(|| cluster.address(node)).context("the node has no address")
    }

    /// Returns whether a running node accepts connections. By default its start has waited for that.
    fn is_listening(&self, _cluster: &Cluster, _node: NodeId) -> bool {
        true
    }

    /// Returns a process that runs a user's command beside a node. `words` is not empty.
    fn process_in(&self, cluster: &Cluster, node: NodeId, words: &[String]) -> anyhow::Result<NodeProcess> {
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).current_dir(cluster.config.dir.join(node.to_string()));
        Ok(NodeProcess { command, machine: None, non_root: false })
    }

    /// Starts one node again, and returns the evidence that it runs.
    fn restart(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<String> {
        let (pid, address) = cluster.start_node(node, false)?;
        Ok(format!("pid {pid} listens on {address}"))
    }

    /// Starts a stopped node with new files, as a member that has just been added. Returns the evidence.
    fn rejoin(&self, _cluster: &Cluster, _node: NodeId) -> anyhow::Result<String> {
        anyhow::bail!("its nodes cannot start anew")
    }

    /// Returns how a fault asks a node to stop.
    fn stop_policy(&self, _cluster: &Cluster, _node: NodeId) -> anyhow::Result<StopPolicy> {
        Ok(StopPolicy::default())
    }

    /// Ends all nodes.
    fn stop(&self, cluster: &Cluster) {
        cluster.terminate();
    }
}

struct ReadyLine;

impl Lifecycle for ReadyLine {}

/// Adapts a [`System`]. This is the one place that asks a running system what kind it is.
pub fn lifecycle_of(system: &dyn System) -> &dyn Lifecycle {
    match (system.external(), system.maelstrom()) {
        (Some(system), _) => system,
        (None, Some(system)) => system,
        (None, None) => &ReadyLine,
    }
}

impl Cluster {
    pub(super) fn lifecycle(&self) -> &dyn Lifecycle {
        lifecycle_of(&*self.system)
    }
}
