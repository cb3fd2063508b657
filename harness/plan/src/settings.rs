//! The settings of a run, and their limits.

use std::fmt;

use clap::ValueEnum;
use ordeal_base::text::write_name;
use ordeal_client::wire::{GROUPS_MAX, SHARDS_MAX};
use ordeal_lab::disk::Disks;
use ordeal_output::failure::{SettingsError, invalid};
use serde::{Deserialize, Serialize};

use super::{Entry, FaultKind, WorkloadName};

/// The largest cluster. On one machine, more processes would measure the scheduler rather than the cluster.
pub const NODES_MAX: u32 = 15;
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
    /// The operations that clients send.
    pub workload: WorkloadName,
    /// The fault kinds, sorted and without duplicates.
    #[serde(deserialize_with = "super::stored::read_families")]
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

impl Settings {
    /// Checks that all values are in range.
    ///
    /// # Errors
    /// The first invalid value, with its limits.
    pub fn check(&self) -> Result<(), SettingsError> {
        let (nodes_max, clients_max, keys_min) = match self.workload.is_of_maelstrom() {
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
        let is_transactional = [WorkloadName::BANK, WorkloadName::LIST_APPEND].contains(&self.workload);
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

    /// Like [`Settings::disks`], for a plan whose triggers may need the simulated disk too.
    pub fn disks_for(&self, entries: &[Entry]) -> Disks {
        if entries.iter().any(Entry::watches_disks) { Disks::Forgetting } else { self.disks() }
    }

    /// Returns the spare node, which joins and leaves during the run, if one is needed and the limit allows
    /// it.
    #[must_use]
    pub fn spare(&self) -> Option<ordeal_client::wire::NodeId> {
        let wanted = self.faults.contains(&FaultKind::Members) && self.nodes < NODES_MAX;
        wanted.then_some(ordeal_client::wire::NodeId(self.nodes + 1))
    }
}

fn within(flag: &str, value: u64, low: u64, high: u64) -> Result<(), SettingsError> {
    if (low..=high).contains(&value) {
        return Ok(());
    }
    invalid(format!("{flag} {value} is out of range"), format!("from {low} to {high}"))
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
        write_name(self, f)
    }
}
