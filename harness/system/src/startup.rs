//! What a system may need in order to start: files for its nodes, steps for its cluster, and probes of their readiness.
//!
//! The supervisor decides when each of these is due.

use std::net::IpAddr;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::Speed;

use crate::Place;
use crate::file::Condition;

/// Fills the data directories of a system whose nodes do not start on empty ones.
pub trait Provisioning: Sync {
    /// Checks that the system is installed, and makes the processes that are no nodes run at `speed` too.
    fn prepare(&self, speed: Speed) -> anyhow::Result<()>;

    /// Returns the speed of those processes.
    fn speed(&self) -> Speed;

    /// Binds the system to a node of the cluster in `dir`, and to that node's network namespace.
    fn attach(&self, place: &Place, dir: &Path, namespace: Option<PathBuf>) -> anyhow::Result<()>;

    /// Returns the place of a node or a job in that cluster, as at its first start.
    fn place_of(&self, node: NodeId) -> anyhow::Result<Place>;

    /// Returns the numbers of the jobs, which run to their end while a new cluster starts.
    fn jobs(&self) -> Vec<NodeId>;

    /// Writes the files of the new node at `place` into `dir`, as its init steps need them.
    fn write_files(&self, place: &Place, dir: &Path) -> anyhow::Result<()>;

    /// Writes the files that have changed since the cluster last ran. The disk must not be mounted.
    fn renew_files(&self, place: &Place) -> anyhow::Result<()>;

    /// Returns whether a node's init steps wait until it is its turn to start.
    fn initializes_late(&self, node: NodeId) -> bool;

    /// Runs a new node's init steps.
    fn initialize(&self, place: &Place) -> anyhow::Result<()>;

    /// Keeps what those steps have captured, for the later starts of a local cluster.
    fn save_node_values(&self, place: &Place) -> anyhow::Result<()>;

    /// Returns the names and contents of a new node's files that use what init steps have captured.
    fn late_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>>;

    /// Returns, once, the files that differ in the version to which a node has just been upgraded.
    fn take_changed_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>>;
}

/// The order in which a cluster starts, and the steps that follow.
pub trait Bootstrap: Sync {
    /// Returns what the first start of a node or a job waits for.
    fn prerequisites(&self, _node: NodeId) -> Vec<(NodeId, Condition)> {
        Vec::new()
    }

    /// Returns whether clients need more than a node that is ready: a job, or a set-up step.
    fn has_setup(&self) -> bool {
        false
    }

    /// Runs the set-up steps of a new cluster, for the node at `place`. An error ends with the result of `node_logs`.
    fn set_up(&self, _place: &Place, _is_local: bool, _node_logs: &dyn Fn() -> String) -> anyhow::Result<()> {
        Ok(())
    }

    /// Returns whether set-up has yet to capture a secret, which a node may be printing meanwhile.
    fn awaits_captures(&self) -> bool {
        false
    }

    fn has_after_start(&self, _node: NodeId) -> bool {
        false
    }

    /// Runs the steps that follow each start of a node. A step that fails is repeated, unless `on_failure` breaks.
    fn run_after_start(
        &self,
        _node: NodeId,
        _on_failure: &dyn Fn(anyhow::Error) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }
}

/// Finds out whether the nodes have started, for a system whose nodes do not announce that.
pub trait Readiness: Sync {
    /// Returns whether a node accepts connections on any of its ports, if it has any. That needs no quorum.
    fn is_listening(&self, node: NodeId, ip: IpAddr) -> bool;

    /// Returns whether a node has to show anything to be ready.
    fn has_ready_probe(&self, node: NodeId) -> bool;

    /// Runs the readiness probe once. `output` returns what the node has printed since it started.
    fn check_ready(&self, node: NodeId, output: &dyn Fn() -> String) -> anyhow::Result<()>;

    /// Checks that the cluster takes a write, if its client has any.
    fn check_serves(&self) -> anyhow::Result<()>;
}
