//! The settings of a run, their limits, and the fault kinds that they allow.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;
use ordeal_client::wire::{GROUPS_MAX, SHARDS_MAX};
use serde::{Deserialize, Serialize};

use super::FaultKind;
use super::faults::Needs;
use crate::lab::disk::Disks;

/// The largest cluster. On one machine, more processes would measure the scheduler rather than the cluster.
pub const NODES_MAX: u32 = 15;
/// The fewest voters after a removal. With fewer, a majority is all of them and no failure is tolerated.
pub const VOTERS_MIN: u32 = 3;
/// The most clients. Each has a thread.
pub const CLIENTS_MAX: u32 = 256;
/// The highest total rate per second that the recorder sustains with one write(2) per event.
pub const RATE_MAX: u32 = 100_000;
/// The most keys that are live at once.
pub const KEYS_MAX: u32 = 100_000;
/// The most concurrent clients per key, so that the checker's search reaches a verdict.
pub const CLIENTS_PER_KEY_MAX: u32 = 4;
/// The shortest run, which fits one short fault of each kind.
pub const TIME_MS_MIN: u64 = 1_000;
/// The longest run: a day.
pub const TIME_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// The most nodes of a Maelstrom test. They have no threads in the harness.
pub const MAELSTROM_NODES_MAX: u32 = 1_000;
/// The most clients of a Maelstrom test. They have no threads either.
pub const MAELSTROM_CLIENTS_MAX: u32 = 10_000;

/// The settings of a run. Together with the build under test, they determine everything but timing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The seed of every random choice.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: u32,
    /// The number of clients, one thread each.
    pub clients: u32,
    /// The duration of the workload and the faults, in milliseconds.
    pub time_ms: u64,
    /// The operations that clients send. For a workload that is not among the kinds, this is
    /// [`WorkloadKind::PLACEHOLDER`], and [`super::Options::workload`] has the name.
    #[serde(deserialize_with = "kind_or_placeholder")]
    pub workload: WorkloadKind,
    /// The fault kinds, sorted and without duplicates.
    pub faults: Vec<FaultKind>,
    /// Operations per second over all clients.
    pub rate: u32,
    /// Keys live at once.
    pub keys: u32,
    /// The consistency level of reads.
    pub read_level: ReadLevel,
    /// Data groups.
    pub groups: u32,
    /// Nodes per data group, or `None` for all.
    #[serde(default)]
    pub replicas: Option<u32>,
    /// Shards.
    pub shards: u32,
    /// How long one operation may take before its outcome counts as unknown, in milliseconds.
    pub op_timeout_ms: u64,
}

/// The workloads of the first releases. Later ones have only a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum WorkloadKind {
    /// Puts and gets.
    Register,
    /// Appends and gets.
    Append,
    /// Puts, gets, and compare-and-sets that usually expect a recently seen value.
    Cas,
    /// Transactions that transfer money between accounts and read all balances; the total must not change.
    Bank,
    /// Append, register and compare-and-set keys side by side, which exposes lost and duplicated writes.
    Mixed,
    /// Transactions that read and append to lists, checked against --consistency-models.
    ListAppend,
    /// Maelstrom: requests that return their payload.
    Echo,
    /// Maelstrom: ids that must be unique.
    #[serde(rename = "unique-ids")]
    UniqueIds,
    /// Maelstrom: messages that must reach every node.
    Broadcast,
    /// Maelstrom: an eventually consistent grow-only set.
    #[serde(rename = "g-set")]
    GSet,
    /// Maelstrom: an eventually consistent counter that only grows.
    #[serde(rename = "g-counter")]
    GCounter,
    /// Maelstrom: an eventually consistent counter.
    #[serde(rename = "pn-counter")]
    PnCounter,
    /// Maelstrom: a linearizable key-value store.
    #[serde(rename = "lin-kv")]
    LinKv,
    /// Maelstrom: append-only logs with offsets.
    Kafka,
    /// Maelstrom: transactions on lists.
    #[serde(rename = "txn-list-append")]
    TxnListAppend,
    /// Maelstrom: transactions on registers.
    #[serde(rename = "txn-rw-register")]
    TxnRwRegister,
}

impl WorkloadKind {
    /// Stands in the settings for a workload that has only a name.
    pub const PLACEHOLDER: WorkloadKind = WorkloadKind::Mixed;

    /// Whether it is one of Maelstrom's workloads.
    #[doc(hidden)]
    pub fn is_maelstrom(self) -> bool {
        use WorkloadKind::{Append, Bank, Cas, ListAppend, Mixed, Register};
        !matches!(self, Register | Append | Cas | Bank | Mixed | ListAppend)
    }

    /// Whether it is checked against `--consistency-models`.
    #[doc(hidden)]
    pub fn has_isolation_levels(self) -> bool {
        matches!(self, Self::ListAppend | Self::TxnListAppend | Self::TxnRwRegister)
    }

    /// Whether it is checked for linearizability.
    pub(crate) fn is_linearizable(self) -> bool {
        self == Self::LinKv || !(self.is_maelstrom() || self.has_isolation_levels())
    }
}

/// The consistency level of reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum ReadLevel {
    /// Must see every write that was acknowledged earlier.
    Linearizable,
    /// Linearizable, but served by the node that receives the read.
    Follower,
    /// Served from the local state of any node: a negative control that the checker must reject.
    Stale,
}

/// The requested fault kinds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultSet {
    /// Every kind that the build, the topology and the machine support.
    All,
    /// Like `All`, and these kinds are required.
    AllAnd(Vec<FaultKind>),
    /// A subset of `All`. The seed selects the kinds and their rates.
    Swarm,
    /// Exactly these kinds, all required. Sorted and without duplicates.
    Named(Vec<FaultKind>),
}

/// An unavailable fault kind, with the reason.
pub type LeftOut = (FaultKind, String);

/// The topology and machine properties that determine which fault kinds are available.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// Nodes of the cluster.
    pub nodes: u32,
    /// The number of data groups.
    pub groups: u32,
    /// Nodes per data group, or `None` for all.
    pub replicas: Option<u32>,
    /// Kinds that the machine or the network backend does not support, with the reason.
    pub refused: BTreeMap<FaultKind, String>,
}

impl Capabilities {
    /// Returns the capabilities of a machine that supports every fault, with each node in all groups.
    #[must_use]
    pub fn of(nodes: u32, groups: u32) -> Capabilities {
        Capabilities { nodes, groups, replicas: None, refused: BTreeMap::new() }
    }

    /// Returns the reason if this kind is unavailable.
    #[must_use]
    pub fn lack(&self, kind: FaultKind) -> Option<String> {
        self.obstacle(kind, true)
    }

    fn obstacle(&self, kind: FaultKind, is_uniform: bool) -> Option<String> {
        // A removed node would rejoin as a member of all groups.
        let spreads = kind == FaultKind::Members && self.replicas.is_some_and(|count| count < self.nodes);
        let applies = is_uniform || !matches!(kind.descriptor().needs, Needs::Bystanders(..));
        let topology = kind.unsupported(self.nodes, self.groups).filter(|_| applies);
        let topology = topology.or(spreads.then_some("with --replicas each group has nodes of its own"));
        topology.map(str::to_owned).or_else(|| self.refused.get(&kind).cloned())
    }
}

/// An invalid setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}\nhint: {hint}")]
pub struct SettingsError {
    message: String,
    hint: String,
}

impl FaultSet {
    /// Whether a kind was requested by name.
    #[doc(hidden)]
    pub fn names(&self, kind: FaultKind) -> bool {
        matches!(self, FaultSet::Named(kinds) | FaultSet::AllAnd(kinds) if kinds.contains(&kind))
    }

    /// Returns the available kinds, and those of `all` that are left out, with the reason.
    ///
    /// # Errors
    /// If a kind that was requested by name is unavailable.
    pub fn resolve(
        &self,
        capabilities: &Capabilities,
    ) -> Result<(Vec<FaultKind>, Vec<LeftOut>), SettingsError> {
        self.resolve_for(capabilities, true)
    }

    /// Like [`FaultSet::resolve`]. Only a uniform plan needs extra nodes for faults that overlap by chance.
    #[doc(hidden)]
    pub fn resolve_for(
        &self,
        capabilities: &Capabilities,
        is_uniform: bool,
    ) -> Result<(Vec<FaultKind>, Vec<LeftOut>), SettingsError> {
        let of_all =
            || FaultKind::ALL.into_iter().filter(|kind| capabilities.groups > 1 || !kind.is_of_groups());
        let (requested, required): (Vec<FaultKind>, &[FaultKind]) = match self {
            FaultSet::All | FaultSet::Swarm => (of_all().collect(), &[]),
            FaultSet::AllAnd(kinds) => {
                let mut requested: Vec<FaultKind> = of_all().chain(kinds.iter().copied()).collect();
                requested.sort_unstable();
                requested.dedup();
                (requested, kinds)
            }
            FaultSet::Named(kinds) => (kinds.clone(), kinds),
        };
        let left_out: Vec<LeftOut> = requested
            .iter()
            .filter_map(|&kind| Some((kind, capabilities.obstacle(kind, is_uniform)?)))
            .collect();
        if let Some((kind, reason)) = left_out.iter().find(|(kind, _)| required.contains(kind)) {
            let Capabilities { nodes, groups, .. } = capabilities;
            let more = match kind {
                kind if capabilities.refused.contains_key(kind) => "`ordeal doctor` says what is missing",
                kind if kind.is_of_groups() => "--groups 2",
                FaultKind::Members if *nodes >= VOTERS_MIN => "leave --replicas out",
                _ => "--nodes 5",
            };
            return invalid(
                format!("fault `{kind}` is unavailable with {nodes} nodes and {groups} groups: {reason}"),
                format!("{more}, or leave `{kind}` out of --faults"),
            );
        }
        let kinds =
            requested.into_iter().filter(|&kind| capabilities.obstacle(kind, is_uniform).is_none()).collect();
        Ok((kinds, left_out))
    }
}

impl Settings {
    /// Checks that all values are in range.
    ///
    /// # Errors
    /// The first invalid value, with its limits.
    pub fn check(&self) -> Result<(), SettingsError> {
        let (nodes_max, clients_max, keys_min) = match self.workload.is_maelstrom() {
            true => (MAELSTROM_NODES_MAX, MAELSTROM_CLIENTS_MAX, 1),
            false => (NODES_MAX, CLIENTS_MAX, self.clients.div_ceil(CLIENTS_PER_KEY_MAX)),
        };
        within("--nodes", u64::from(self.nodes), 1, u64::from(nodes_max))?;
        within("--clients", u64::from(self.clients), 1, u64::from(clients_max))?;
        within("--rate", u64::from(self.rate), 1, u64::from(RATE_MAX))?;
        within("--groups", u64::from(self.groups), 1, u64::from(GROUPS_MAX))?;
        if let Some(replicas) = self.replicas {
            within("--replicas", u64::from(replicas), 1, u64::from(self.nodes))?;
        }
        within("--shards", u64::from(self.shards), u64::from(self.groups), u64::from(SHARDS_MAX))?;
        if !(TIME_MS_MIN..=TIME_MS_MAX).contains(&self.time_ms) {
            return invalid(
                format!("--time {} ms is out of range", self.time_ms),
                "from 1s to 24h, e.g. --time 30s",
            );
        }
        if !(1..=60_000).contains(&self.op_timeout_ms) {
            return invalid(
                format!("--op-timeout {} ms is out of range", self.op_timeout_ms),
                "from 1ms to 60s, e.g. --op-timeout 2s",
            );
        }
        let is_transactional = matches!(self.workload, WorkloadKind::Bank | WorkloadKind::ListAppend);
        if is_transactional && self.read_level != ReadLevel::Linearizable {
            return invalid(
                format!("--workload {} reads only in transactions, which have no read level", self.workload),
                "leave --read-level out, or use --workload register",
            );
        }
        within("--keys", u64::from(self.keys), u64::from(keys_min), u64::from(KEYS_MAX))
    }

    /// Ids of all nodes.
    #[must_use]
    pub fn node_ids(&self) -> Vec<ordeal_client::wire::NodeId> {
        (1..=self.nodes).map(ordeal_client::wire::NodeId).collect()
    }

    /// Returns the file system that the nodes' data directories need.
    #[must_use]
    pub fn disks(&self) -> Disks {
        if self.faults.iter().any(|kind| kind.is_of_disks()) { Disks::Forgetting } else { Disks::Plain }
    }

    /// Returns the spare node, which joins and leaves during the run, if one is needed and the limit allows
    /// it.
    #[must_use]
    pub fn spare(&self) -> Option<ordeal_client::wire::NodeId> {
        let wanted = self.faults.contains(&FaultKind::Members) && self.nodes < NODES_MAX;
        wanted.then_some(ordeal_client::wire::NodeId(self.nodes + 1))
    }
}

fn kind_or_placeholder<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<WorkloadKind, D::Error> {
    let name = String::deserialize(deserializer)?;
    Ok(serde_json::from_value(name.into()).unwrap_or(WorkloadKind::PLACEHOLDER))
}

fn within(flag: &str, value: u64, low: u64, high: u64) -> Result<(), SettingsError> {
    if (low..=high).contains(&value) {
        return Ok(());
    }
    invalid(format!("{flag} {value} is out of range"), format!("from {low} to {high}"))
}

pub(super) fn invalid<T>(message: impl Into<String>, hint: impl Into<String>) -> Result<T, SettingsError> {
    Err(SettingsError { message: message.into(), hint: hint.into() })
}

impl fmt::Display for WorkloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl From<ReadLevel> for ordeal_client::wire::ReadLevel {
    fn from(level: ReadLevel) -> Self {
        match level {
            ReadLevel::Linearizable => ordeal_client::wire::ReadLevel::Linearizable,
            ReadLevel::Follower => ordeal_client::wire::ReadLevel::Follower,
            ReadLevel::Stale => ordeal_client::wire::ReadLevel::Stale,
        }
    }
}

impl fmt::Display for ReadLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ReadLevel::Linearizable => "linearizable",
            ReadLevel::Follower => "follower",
            ReadLevel::Stale => "stale",
        })
    }
}

impl FromStr for FaultSet {
    type Err = SettingsError;

    /// Parses `none`, `swarm`, or a comma-separated list of `all` and fault kinds.
    fn from_str(text: &str) -> Result<Self, SettingsError> {
        if text == "none" {
            return Ok(FaultSet::Named(Vec::new()));
        }
        if text == "swarm" {
            return Ok(FaultSet::Swarm);
        }
        let (mut all, mut kinds) = (false, Vec::new());
        for name in text.split(',') {
            if name.trim() == "all" {
                all = true;
                continue;
            }
            let Some(kind) = FaultKind::ALL.into_iter().find(|kind| kind.to_string() == name.trim()) else {
                return invalid(
                    format!("unknown fault `{}`", name.trim()),
                    "none, swarm, or all or some of kill,pause,partition,members,transfer,packets,power,disk,clocks,resources,damage,move-shards,join-leave,kill-mover",
                );
            };
            kinds.push(kind);
        }
        kinds.sort_unstable();
        kinds.dedup();
        Ok(match (all, kinds.is_empty()) {
            (true, true) => FaultSet::All,
            (true, false) => FaultSet::AllAnd(kinds),
            (false, _) => FaultSet::Named(kinds),
        })
    }
}
