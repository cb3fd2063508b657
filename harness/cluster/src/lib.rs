//! A cluster of real processes, and the verified faults that can be injected into it.
//!
//! A [`Cluster`] holds its parts, and hands each [`Action`] to one of them. A part keeps its own state for each node:
//!
//! - [`Processes`]: states and crashes; kills, pauses and power losses.
//! - [`Supervisor`]: every start, graceful stops, and the nodes that are lost. Its `Launcher` builds the processes.
//! - [`NodeDisks`], [`NodeClocks`], [`Network`] and `Limits`: each resource with its faults.
//! - [`NodeFiles`]: corruption and rollbacks. [`Membership`]: the system's status and admin APIs.
//! - [`Strays`]: the files that a power loss cannot reach. `Attached`: the nodes of a cluster that was already running.
//! - [`Stalls`] and [`Guests`]: function stalls, and a user's commands in the nodes of a local cluster.
//!
//! `process` watches one node, using `tree`, `log`, `log_files` and the `/proc` readers in `proof`. [`single`] and
//! [`copy`] run nodes on images.

#![expect(missing_docs, reason = "private to the workspace")]

mod active_limit;
mod attached;
mod clocks;
mod cluster;
pub mod copy;
mod crash;
mod disks;
mod dispatch;
mod environment;
mod files;
mod freeze;
mod guest;
mod launcher;
mod limits;
mod liveness;
mod log;
mod log_files;
mod membership;
mod network;
pub mod observe;
mod per_node;
mod process;
mod processes;
mod proof;
mod replacement;
mod roles;
pub mod single;
mod spawner;
mod stalls;
mod strays;
mod supervisor;
mod traffic;
mod tree;

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::ClockFault;
use ordeal_lab::corruption::Corruption;
use ordeal_lab::disk::{DiskFault, Disks, Loss};
use ordeal_lab::limits::ResourceLimit;
use ordeal_lab::{Impairment, Link};
use ordeal_system::Unmoved;
use ordeal_system::running::NoEffect;
use serde::{Deserialize, Serialize};

pub use self::clocks::NodeClocks;
pub use self::cluster::{Cluster, LocalStart, StartOptions};
pub use self::crash::Crash;
pub use self::disks::NodeDisks;
pub use self::environment::Clock;
pub use self::files::NodeFiles;
pub use self::guest::{Guest, Guests};
pub use self::log::{TIMES_HEADER, TIMES_SUFFIX};
pub use self::membership::Membership;
pub use self::network::Network;
pub use self::processes::Processes;
pub use self::proof::until;
pub use self::replacement::Replacement;
pub use self::roles::roles_of;
pub use self::stalls::Stalls;
pub use self::strays::Strays;
pub use self::supervisor::markers::is_set_up;
pub use self::supervisor::{FailedStart, Supervisor};

/// An operation on a cluster. It counts only once its effect is verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "do")]
pub enum Action {
    /// Sends SIGKILL. Verified when the process has been reaped.
    Kill {
        /// The target node.
        node: NodeId,
    },
    /// Starts a node that is down. Verified when it listens.
    Start {
        /// The target node.
        node: NodeId,
    },
    /// Sends SIGSTOP. Verified when every thread is in state T.
    Pause {
        /// The target node.
        node: NodeId,
    },
    /// Sends SIGCONT. Verified when no thread is in state T.
    Resume {
        /// The target node.
        node: NodeId,
    },
    /// Cuts the power of several nodes at once. Verified by their exit and by the losses that their disks
    /// report.
    LosePower {
        /// The target nodes. One that is already down loses its page cache too.
        nodes: BTreeSet<NodeId>,
        /// How much unsynced data is lost.
        loss: Loss,
    },
    /// Starts several nodes in parallel. Verified when each listens.
    StartAll {
        /// The target nodes.
        nodes: BTreeSet<NodeId>,
    },
    /// Injects a disk fault, over which the node may exit. Verified by a failed sync or by a probe.
    #[serde(rename = "spoil_disk")]
    DiskFault {
        /// The target node.
        node: NodeId,
        /// The fault.
        #[serde(rename = "trouble")]
        fault: DiskFault,
    },
    /// Clears a disk fault and restarts the node if it exited. Verified by the restart or by a probe.
    #[serde(rename = "mend_disk")]
    ClearDiskFault {
        /// The target node.
        node: NodeId,
    },
    /// Kills a node and corrupts one of its files.
    Damage {
        /// The target node.
        node: NodeId,
        /// The kind of corruption.
        #[serde(rename = "harm")]
        corruption: Corruption,
        /// Selects the file and the offset.
        seed: u64,
    },
    /// Restarts a node on its corrupted files. If a node of the built-in store refuses, they are restored.
    StartDamaged {
        /// The target node.
        node: NodeId,
    },
    /// Injects a clock fault. Verified by a reading taken inside the node.
    SetClocks {
        /// The target node.
        node: NodeId,
        /// The fault.
        #[serde(rename = "wrong")]
        fault: ClockFault,
    },
    /// Clears a clock fault. Verified when the node's wall clock is correct and its monotonic clock is
    /// converging.
    #[serde(rename = "right_clocks")]
    ResetClocks {
        /// The target node.
        node: NodeId,
    },
    /// Limits a resource. Verified by the node's thread states or rlimits.
    #[serde(rename = "strain")]
    Limit {
        /// The target node.
        node: NodeId,
        /// The resource and its limit.
        #[serde(rename = "strain")]
        limit: ResourceLimit,
    },
    /// Lifts a resource limit.
    #[serde(rename = "relieve")]
    ClearLimit {
        /// The target node.
        node: NodeId,
    },
    /// Cuts exactly these links. Verified when probes are lost on them and arrive on all others.
    Cut {
        /// The links.
        links: BTreeSet<Link>,
    },
    /// Restores all links. Verified when every probe arrives.
    Heal,
    /// Impairs exactly these links. Verified when probes are delayed, lost or duplicated as requested.
    #[serde(rename = "treat")]
    Impair {
        /// The links.
        links: BTreeSet<Link>,
        /// The impairment.
        #[serde(rename = "treatment")]
        impairment: Impairment,
        /// Seeds the decisions about individual packets.
        seed: u64,
    },
    /// Makes a node a voter of all groups. Verified by the status of the leaders and the node.
    Add {
        /// The target node.
        node: NodeId,
    },
    /// Removes a node from all groups. Verified by the status of the leaders.
    Remove {
        /// The target node.
        node: NodeId,
    },
    /// Transfers leadership. Verified when the transferee leads in a higher term.
    Transfer {
        /// The group.
        group: u32,
        /// The transferee.
        to: NodeId,
    },
    /// Migrates a shard. Verified by a configuration with a later epoch.
    MoveShard {
        /// The shard.
        shard: u32,
        /// The distance from the current owner to the recipient, in group order.
        steps: u32,
    },
    /// Waits until a shard's migration has ended.
    Settle {
        /// The shard.
        shard: u32,
    },
    /// Migrates all shards away from a group. Verified by a later configuration.
    Leave {
        /// The group.
        group: u32,
    },
    /// Rebalances shards back to a group. Verified by a later configuration.
    Join {
        /// The group.
        group: u32,
    },
}

/// Proof that an action took effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// When the action was requested, in nanoseconds since the run began.
    pub asked_ns: u64,
    /// When it was applied.
    pub applied_ns: u64,
    /// When it was verified.
    pub verified_ns: u64,
    /// The observation, such as `pid 4711 is gone (signal 9)`.
    pub proof: String,
    /// For a power loss, the changes that each disk has lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsynced: Vec<Unsynced>,
}

/// The changes that a node had not synced, and that a power loss has undone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsynced {
    pub node: NodeId,
    /// The first of them, such as `the rename of a to b`. Paths are relative to the data directory.
    pub changes: Vec<String>,
    /// The number of further ones.
    pub omitted: usize,
}

/// An action that failed or whose effect could not be verified.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{action}: {reason}")]
pub struct NotVerified {
    /// A description of the action.
    pub action: String,
    /// The observation or error.
    pub reason: String,
    /// Whether the action can succeed once a group that left has rejoined.
    pub waits: bool,
    /// Whether the node never encountered the fault. This is a missed fault rather than an error.
    pub unmet: bool,
}

/// The time at which an action was applied, and the evidence.
type Verification = anyhow::Result<(u64, String)>;

/// The reason why a node did not encounter a fault.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unmet(&'static str);

impl NotVerified {
    /// Creates the error for an action that failed or had no effect.
    #[must_use]
    pub fn new(action: impl fmt::Display, reason: impl Into<String>) -> NotVerified {
        NotVerified { action: action.to_string(), reason: reason.into(), waits: false, unmet: false }
    }

    /// Classifies an error by its type.
    pub fn from_error(action: &Action, error: &anyhow::Error) -> NotVerified {
        let waits = matches!(error.downcast_ref(), Some(Unmoved::NowhereToGo(_)));
        let unmet = error.is::<Unmet>() || error.is::<NoEffect>();
        NotVerified { waits, unmet, ..NotVerified::new(action, format!("{error:#}")) }
    }
}

/// The state of a node's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeState {
    /// Not started, killed by the harness, or exited because of an injected fault.
    Down,
    /// Running.
    Up {
        /// Process id.
        pid: i32,
    },
    /// Stopped by the harness.
    Paused {
        /// Process id.
        pid: i32,
    },
    /// Exited unexpectedly.
    Crashed {
        /// The exit code or signal.
        how: String,
        /// The last lines of its stderr.
        stderr_tail: Vec<String>,
    },
}

/// Settings of a cluster of processes.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// Its nodes.
    pub nodes: Vec<NodeId>,
    /// Nodes that have an address but start later, and then join the cluster.
    pub spares: Vec<NodeId>,
    /// Holds a directory for each node: `n1/data`, `n1/log`.
    pub dir: PathBuf,
    /// How long a node may take to print its ready line.
    pub ready_timeout: Duration,
    /// The file system under the data directories.
    pub disks: Disks,
    /// Whether nodes are prepared for clock faults.
    pub clocks: bool,
}

impl Action {
    /// Returns the nodes whose processes, disks or clocks it acts on.
    pub fn nodes(&self) -> Vec<NodeId> {
        match self {
            Action::Kill { node }
            | Action::Start { node }
            | Action::Pause { node }
            | Action::Resume { node }
            | Action::DiskFault { node, .. }
            | Action::ClearDiskFault { node }
            | Action::Damage { node, .. }
            | Action::StartDamaged { node }
            | Action::SetClocks { node, .. }
            | Action::ResetClocks { node }
            | Action::Limit { node, .. }
            | Action::ClearLimit { node } => vec![*node],
            Action::LosePower { nodes, .. } | Action::StartAll { nodes } => Vec::from_iter(nodes.clone()),
            _ => Vec::new(),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Kill { node } => write!(f, "kill {node}"),
            Action::Start { node } => write!(f, "start {node}"),
            Action::Pause { node } => write!(f, "pause {node}"),
            Action::Resume { node } => write!(f, "resume {node}"),
            Action::LosePower { nodes, loss } => write!(f, "power failure of{}; {loss}", format_nodes(nodes)),
            Action::StartAll { nodes } => write!(f, "start{}", format_nodes(nodes)),
            Action::DiskFault { node, fault } => write!(f, "disk fault on {node} ({fault})"),
            Action::ClearDiskFault { node } => write!(f, "clear the disk fault of {node}"),
            Action::Damage { node, corruption, .. } => write!(f, "damage {node} ({corruption})"),
            Action::StartDamaged { node } => write!(f, "start {node} with corrupted files"),
            Action::SetClocks { node, fault: clock_fault } => write!(f, "clocks {node} {clock_fault}"),
            Action::ResetClocks { node } => write!(f, "reset the clocks of {node}"),
            Action::Limit { node, limit } => write!(f, "limit {node} {limit}"),
            Action::ClearLimit { node } => write!(f, "lift the limit of {node}"),
            Action::Cut { links } => write!(f, "cut {}", format_links(links)),
            Action::Heal => write!(f, "heal"),
            Action::Impair { impairment, .. } if impairment.is_none() => {
                write!(f, "clear packet faults")
            }
            Action::Impair { links, impairment, .. } => {
                write!(f, "packets {}: {impairment}", format_links(links))
            }
            Action::Add { node } => write!(f, "add {node}"),
            Action::Remove { node } => write!(f, "remove {node}"),
            Action::Transfer { to, .. } => write!(f, "transfer to {to}"),
            Action::MoveShard { shard, steps } => write!(f, "move s{shard} +{steps}"),
            Action::Settle { shard } => write!(f, "settle s{shard}"),
            Action::Leave { group } => write!(f, "g{group} leaves"),
            Action::Join { group } => write!(f, "g{group} joins"),
        }
    }
}

/// Formats each node with a leading space.
fn format_nodes(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(|node| format!(" {node}")).collect()
}

fn format_links(links: &BTreeSet<Link>) -> String {
    links.iter().map(Link::to_string).collect::<Vec<_>>().join(" ")
}

fn describe_state(state: &NodeState) -> String {
    match state {
        NodeState::Down => "it is down".to_owned(),
        NodeState::Up { pid } => format!("it runs as pid {pid}"),
        NodeState::Paused { pid } => format!("pid {pid} is paused"),
        NodeState::Crashed { how: cause, .. } => format!("it has crashed: {cause}"),
    }
}
