//! What a system declares about itself. Code outside an adapter reads this, and never asks which system it is
//! testing.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_lab::disk::DiskModel;
use serde::{Deserialize, Serialize};

use super::FatalSignal;

/// An optional part of a key-value store's API, which the `mixed` workload uses if the system has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Feature {
    /// Keys can be deleted.
    Delete,
    /// Keys can be listed page by page.
    List,
    /// The changes of a key can be watched from a revision.
    Watch,
    /// It holds thousands of keys, each of which is written once.
    WriteOnce,
    /// It takes values of up to 400 KiB.
    LargeValues,
}

impl Feature {
    /// All features.
    pub const ALL: &[Feature] = &[Self::Delete, Self::List, Self::Watch, Self::WriteOnce, Self::LargeValues];
}

/// The nodes on which a value is durable before any client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copies {
    /// More than half of them.
    Majority,
    /// All of them.
    All,
    /// This many.
    AtLeast(u32),
}

/// The nodes of one kind. They have a quorum and a leader of their own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeRole {
    /// Empty for the only role of a system, which then lists no nodes and has all.
    pub name: String,
    /// Its nodes.
    pub nodes: Vec<NodeId>,
    /// The host name of each.
    pub hostnames: Vec<String>,
    /// The names of the fault kinds that may hit it, if not all may.
    pub faults: Option<Vec<String>>,
    /// The kinds that may not hit it, although one of those includes them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub excluded_faults: Vec<String>,
    /// Whether clients connect to it.
    pub serves_clients: bool,
    /// Whether commands on the host may connect to it.
    pub serves_commands: bool,
    /// Whether another of its nodes takes over from a leader that has failed.
    pub fails_over: bool,
    /// Whether its status says which node leads. The first role reports that as group 1, the second as group 2.
    pub reports_leader: bool,
    /// The number of processes that the harness starts on each node.
    pub processes: usize,
    /// Whether its nodes have files on their disks.
    pub has_disk: bool,
    /// Whether it gets a graceful stop in place of each kill.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_stops: bool,
}

impl NodeRole {
    /// Returns whether faults of this kind may hit it.
    pub fn allows(&self, kind: impl fmt::Display) -> bool {
        self.faults.as_ref().is_none_or(|faults| faults.contains(&kind.to_string()))
    }
}

/// Prints as `db: n1 (first) n2`. A host name that follows from the role's is left out.
impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.name)?;
        for ((node, hostname), index) in self.nodes.iter().zip(&self.hostnames).zip(1..) {
            write!(f, " {node}")?;
            if *hostname != self.name && *hostname != format!("{}{index}", self.name) {
                write!(f, " ({hostname})")?;
            }
        }
        Ok(())
    }
}

/// The declarations of a system. Start from the default and set the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capabilities {
    /// The optional parts of its key-value API.
    pub features: Vec<Feature>,
    /// Whether its client has transactions with guards.
    pub guarded_transactions: bool,
    /// Whether it takes a key-value write, with which the harness finds out that the cluster serves.
    pub takes_probe_writes: bool,
    /// Whether it also takes a read of that key.
    pub takes_probe_reads: bool,
    /// Whether its nodes are expected to recover from a crash and from every fault. If not, a crash ends the run.
    pub recovers: bool,
    /// How long a node may take from its start until it serves.
    pub start_timeout: Duration,
    /// How long a healed cluster may go without progress, if that is longer than usual.
    pub recovery_timeout: Option<Duration>,
    /// The fatal signals that count as a deliberate exit.
    pub accepted_signals: Vec<FatalSignal>,
    /// Whether a node that keeps its corrupted files must recover too.
    pub repairs_damage: bool,
    /// The writes that a follower must miss to need a snapshot, if that is more than clients send in an episode.
    pub snapshot_lag: u64,
    /// The pause between healing and the final reads, for a system that takes no such write.
    pub recovery_time: Duration,
    /// Whether a node may start processes of its own, which faults must reach too.
    pub forks: bool,
    /// Whether a node refuses to run as uid 0.
    pub non_root: bool,
    /// The guarantees that it expects of its file system.
    pub disk_model: DiskModel,
    /// Whether it keeps acknowledged data through a power loss.
    pub tolerates_power_loss: bool,
    /// The durable copies that it promises, which a run then audits.
    pub durable_copies: Option<Copies>,
    /// Whether it also does so if a sector is written only in part.
    pub tolerates_torn_sectors: bool,
    /// Whether it survives bit flips that pass TCP's checksum.
    pub tolerates_corrupt_packets: bool,
    /// Whether a schedule may change the rate of its monotonic clock, or make that clock leap.
    pub allows_clock_drift: bool,
    /// Whether an idle node reads its clock several times a second.
    pub polls_clock: bool,
    /// Whether a node stays up when it runs out of file descriptors.
    pub survives_descriptor_limit: bool,
    /// Whether a node checks its files before it acts on them. Otherwise a corrupted node may fail at any time,
    /// and its files are never restored.
    pub detects_corruption: bool,
    /// Whether a node on a copied directory refuses the handshake of the built-in store's protocol.
    pub quarantines_copies: bool,
    /// How long a node may take to exit after SIGTERM.
    pub stop_timeout: Duration,
    /// Whether its status says which node leads.
    pub reports_leader: bool,
    /// Whether it has a gauge of the applied index.
    pub reports_applied: bool,
    /// Whether another node takes over from a leader that has failed.
    pub fails_over: bool,
    /// Whether it has said so itself. Otherwise that is only the default.
    pub declares_failover: bool,
    /// Whether a node with a new address can join. Otherwise a membership change removes a node, and adds it
    /// again with an empty data directory.
    pub admits_spares: bool,
    /// Whether such a node can get a group of its own.
    pub creates_groups: bool,
    /// The names of its maintenance actions, such as a compaction.
    pub actions: Vec<String>,
    /// Its kinds of node, those that serve clients first. Empty if all nodes are alike and take every fault.
    pub roles: Vec<NodeRole>,
    /// All names of each node and job, the host name first, if it has roles.
    pub host_names: BTreeMap<NodeId, Vec<String>>,
    /// The number of processes of each node that has several.
    pub process_counts: BTreeMap<NodeId, usize>,
    /// Why its nodes cannot start on copies of their disks, which the audit needs.
    pub copy_obstacle: Option<String>,
    /// Whether its workload is the user's own commands, which may outlast the faults and make their own checks.
    pub runs_commands: bool,
}

impl Capabilities {
    /// Returns the number of processes that the harness starts on a node.
    pub fn process_count(&self, node: NodeId) -> usize {
        self.process_counts.get(&node).copied().unwrap_or(1)
    }

    /// Returns `prefix` and the name of a group, as in ` of g1`. It is empty for the sole group of a system that has no others.
    pub fn group_phrase(&self, prefix: &str, group: u32) -> String {
        if self.creates_groups || group != 1 { format!("{prefix}g{group}") } else { String::new() }
    }
}

impl Default for Capabilities {
    fn default() -> Self {
        Capabilities {
            features: Vec::new(),
            guarded_transactions: true,
            takes_probe_writes: true,
            takes_probe_reads: true,
            recovers: true,
            start_timeout: Duration::from_secs(20),
            recovery_timeout: None,
            accepted_signals: Vec::new(),
            repairs_damage: false,
            snapshot_lag: 0,
            recovery_time: Duration::ZERO,
            forks: false,
            non_root: false,
            disk_model: DiskModel::Strict,
            tolerates_power_loss: true,
            durable_copies: None,
            tolerates_torn_sectors: false,
            tolerates_corrupt_packets: true,
            allows_clock_drift: true,
            polls_clock: true,
            survives_descriptor_limit: true,
            detects_corruption: true,
            quarantines_copies: false,
            stop_timeout: Duration::from_secs(5),
            reports_leader: true,
            reports_applied: false,
            fails_over: true,
            declares_failover: true,
            admits_spares: true,
            creates_groups: false,
            actions: Vec::new(),
            roles: Vec::new(),
            host_names: BTreeMap::new(),
            process_counts: BTreeMap::new(),
            copy_obstacle: None,
            runs_commands: false,
        }
    }
}
