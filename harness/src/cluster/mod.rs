//! A cluster of real processes in a lab: starts, kills, pauses, cuts, heals, and proves each.
//!
//! * [`running`]: the cluster, and what can be asked of it.
//! * `act`: carries out an [`Action`] and proves it. `change`: those that the cluster itself carries out.
//! * `power`: nodes lose power, and their disks what was not synced.
//! * `spoil`: their disks fail, are full, are slow.
//! * `damage`: their files are damaged while they are dead.
//! * `clocks`: what nodes take for the time.
//! * `strain`: nodes run short of something.
//! * `freeze`: all nodes at a standstill for a look at them.
//! * `process`: one node's process: its state, its end, who invited it.
//! * `spawner`: the one thread that starts processes, because they die with the thread that started them.
//! * `log`: what a node says, kept in a file of bounded size. `proof`: what /proc says of a process.

mod external;
mod faults;
mod freeze;
mod log;
mod process;
mod proof;
pub mod running;
mod spawner;
mod tree;

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

use crate::lab::clocks::Wrong;
use crate::lab::corruption::Harm;
use crate::lab::disk::{Disks, Loss, Trouble};
use crate::lab::limits::Strain;
use crate::lab::{Link, Treatment};
use crate::system::Unmoved;

pub use freeze::Frozen;
pub use running::{Clock, Cluster};

/// What can be done to a cluster. Each is verified before it counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "do")]
pub enum Action {
    /// SIGKILL; verified: the process is gone and reaped.
    Kill {
        /// Whom.
        node: NodeId,
    },
    /// Start a node that is down; verified: it says that it listens.
    Start {
        /// Whom.
        node: NodeId,
    },
    /// SIGSTOP; verified: every thread is in state T.
    Pause {
        /// Whom.
        node: NodeId,
    },
    /// SIGCONT; verified: no thread is in state T.
    Resume {
        /// Whom.
        node: NodeId,
    },
    /// The power of nodes fails at the same moment, and comes back; verified: their processes are gone, and their disks say what they lost.
    LosePower {
        /// Whose. One that is down already loses what its machine had not written yet.
        nodes: BTreeSet<NodeId>,
        /// What their disks lose.
        loss: Loss,
    },
    /// Start several nodes at once; verified: each says that it listens.
    StartAll {
        /// Whom.
        nodes: BTreeSet<NodeId>,
    },
    /// Something is wrong with the disk of a node; verified: a sync of the node fails, or a probe says so. The node may end itself because of it.
    SpoilDisk {
        /// Whose.
        node: NodeId,
        /// What.
        trouble: Trouble,
    },
    /// Nothing is wrong with it any more, and a node that ended because of it is started; verified: it listens, or a write is synced.
    MendDisk {
        /// Whose.
        node: NodeId,
    },
    /// SIGKILL, and then a file of the node is damaged; verified: as for a kill, and the file was written to.
    Damage {
        /// Whose.
        node: NodeId,
        /// How.
        harm: Harm,
        /// Decides where.
        seed: u64,
    },
    /// Start it with what is left; where it refuses that, with what it had before. Verified: it says that it listens.
    StartDamaged {
        /// Whom.
        node: NodeId,
    },
    /// Have the clocks of a node go wrong; verified: the node itself is told such a time.
    SetClocks {
        /// Whose.
        node: NodeId,
        /// What is wrong.
        wrong: Wrong,
    },
    /// Have them go right again; verified: the node itself is told the time of day, and its monotonic clock is right or on
    /// its way. A node that is down has no clocks, and begins with right ones.
    RightClocks {
        /// Whose.
        node: NodeId,
    },
    /// Have a node run short of something; verified: it stands still for its part of the time, or the kernel tells the limit.
    Strain {
        /// Whom.
        node: NodeId,
        /// Of what.
        strain: Strain,
    },
    /// Keep nothing from it any more; verified in the same way.
    Relieve {
        /// Whom.
        node: NodeId,
    },
    /// Cut exactly these links; verified: probes over them fail, and over all others arrive.
    Cut {
        /// The links.
        links: BTreeSet<Link>,
    },
    /// Cut none; verified: probes over all links arrive.
    Heal,
    /// Treat the packets of exactly these links so; verified: probes are late, lost, doubled … as asked for, or none is where the
    /// treatment is none.
    Treat {
        /// The links.
        links: BTreeSet<Link>,
        /// How.
        treatment: Treatment,
        /// Where chance comes from.
        seed: u64,
    },
    /// Make a node a voter of all groups; verified: their leaders and the node itself say that it votes.
    Add {
        /// Whom.
        node: NodeId,
    },
    /// Remove a node from all groups; verified: their leaders say that it is no member.
    Remove {
        /// Whom.
        node: NodeId,
    },
    /// Have a group led by another node; verified: that one says that it leads, in a higher term.
    Transfer {
        /// Which group.
        group: u32,
        /// By whom.
        to: NodeId,
    },
    /// Have a shard owned by another group; verified: a later configuration says so, in a later epoch.
    MoveShard {
        /// Which shard.
        shard: u32,
        /// So many groups on from where it is, in the order of their numbers.
        steps: u32,
    },
    /// Wait until a shard is on its way no more; verified: a configuration says so.
    Settle {
        /// Which shard.
        shard: u32,
    },
    /// Have a group own nothing; verified: a later configuration says so.
    Leave {
        /// Which group.
        group: u32,
    },
    /// Have a group own its share again; verified: a later configuration says so.
    Join {
        /// Which group.
        group: u32,
    },
}

/// Proof that an action took effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// When it was asked for, in nanoseconds of the run.
    pub asked_ns: u64,
    /// When the injection had been carried out.
    pub applied_ns: u64,
    /// When it was proven.
    pub verified_ns: u64,
    /// How, in words: `pid 4711 is gone (signal 9)`, `10 of 10 cut links are silent, 10 of 10 others answer`.
    pub proof: String,
}

/// An action that could not be carried out, or whose effect could not be proven.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{action}: {reason}")]
pub struct NotVerified {
    /// What was asked for, in words.
    pub action: String,
    /// What was seen instead.
    pub reason: String,
    /// Whether it only has to wait for another change of ours to be over: for a group that comes back.
    pub waits: bool,
    /// Whether it was in force and the node never met it: so nothing is proven, and nothing is wrong.
    pub unmet: bool,
}

/// What a node did not meet, in words.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unmet(&'static str);

impl NotVerified {
    /// An action that failed, or did nothing.
    #[must_use]
    pub fn new(action: impl fmt::Display, reason: impl Into<String>) -> NotVerified {
        NotVerified { action: action.to_string(), reason: reason.into(), waits: false, unmet: false }
    }

    /// The same, as it was told.
    pub(crate) fn because(action: &Action, error: &anyhow::Error) -> NotVerified {
        let waits = matches!(error.downcast_ref(), Some(Unmoved::NowhereToGo(_)));
        let unmet = error.is::<Unmet>();
        NotVerified { waits, unmet, ..NotVerified::new(action, format!("{error:#}")) }
    }
}

/// How a node's process is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeState {
    /// Not started, or killed by us.
    Down,
    /// Running.
    Up {
        /// Process id.
        pid: i32,
    },
    /// Stopped by us.
    Paused {
        /// Process id.
        pid: i32,
    },
    /// Ended without our doing.
    Crashed {
        /// How: exit code or signal, in words.
        how: String,
        /// The last lines of its stderr.
        last_words: Vec<String>,
    },
}

/// Settings of a cluster of processes.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// Its nodes.
    pub nodes: Vec<NodeId>,
    /// Nodes that have a place in the lab, and are not started with the others: they join when they are started.
    pub spares: Vec<NodeId>,
    /// Holds a directory for each node: `n1/data`, `n1/log`.
    pub dir: PathBuf,
    /// How long a node may take from its start until it says that it listens.
    pub ready_timeout: Duration,
    /// What lies under their data directories.
    pub disks: Disks,
    /// Whether nodes have clocks of their own, which can go wrong.
    pub clocks: bool,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Kill { node } => write!(f, "kill {node}"),
            Action::Start { node } => write!(f, "start {node}"),
            Action::Pause { node } => write!(f, "pause {node}"),
            Action::Resume { node } => write!(f, "resume {node}"),
            Action::LosePower { nodes, loss } => write!(f, "power failure of{}; {loss}", listed(nodes)),
            Action::StartAll { nodes } => write!(f, "start{}", listed(nodes)),
            Action::SpoilDisk { node, trouble } => write!(f, "disk trouble of {node} ({trouble})"),
            Action::MendDisk { node } => write!(f, "mend the disk of {node}"),
            Action::Damage { node, harm, .. } => write!(f, "damage {node} ({harm})"),
            Action::StartDamaged { node } => write!(f, "start {node} with what is left"),
            Action::SetClocks { node, wrong } => write!(f, "clocks {node} {wrong}"),
            Action::RightClocks { node } => write!(f, "right clocks of {node}"),
            Action::Strain { node, strain } => write!(f, "strain {node} {strain}"),
            Action::Relieve { node } => write!(f, "relieve {node}"),
            Action::Cut { links } => write!(f, "cut {}", in_words(links)),
            Action::Heal => write!(f, "heal"),
            Action::Treat { treatment, .. } if treatment.is_none() => write!(f, "leave packets alone"),
            Action::Treat { links, treatment, .. } => write!(f, "packets {}: {treatment}", in_words(links)),
            Action::Add { node } => write!(f, "add {node}"),
            Action::Remove { node } => write!(f, "remove {node}"),
            Action::Transfer { group, to } => write!(f, "transfer g{group} to {to}"),
            Action::MoveShard { shard, steps } => write!(f, "move s{shard} {steps} groups on"),
            Action::Settle { shard } => write!(f, "settle s{shard}"),
            Action::Leave { group } => write!(f, "g{group} leaves"),
            Action::Join { group } => write!(f, "g{group} joins"),
        }
    }
}

/// Each behind a space.
fn listed(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(|node| format!(" {node}")).collect()
}

fn in_words(links: &BTreeSet<Link>) -> String {
    links.iter().map(Link::to_string).collect::<Vec<_>>().join(" ")
}
