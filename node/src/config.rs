//! A node's settings, validated before any file is written or any socket is opened.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ordeal_client::size;
use ordeal_client::wire::{ClusterId, GroupId, Layout, NodeId};
pub use ordeal_client::wire::{GROUPS_MAX, SHARDS_MAX};
use ordeal_wal::SyncMode;

use crate::engine::EngineConfig;
use crate::engine::config::{SNAPSHOT_BYTES, SNAPSHOT_ENTRIES};
use crate::raft::{self, lease_ticks};
use crate::storage::{self, Identity};

/// The tick length: a fifth of the default heartbeat, fine enough to randomize timeouts.
pub const TICK: Duration = Duration::from_millis(10);

/// Members of a cluster.
pub const MEMBERS_MAX: usize = raft::MEMBERS_MAX;

/// Upper limit on the changes retained per shard for watchers.
pub const KEPT_CHANGES_MAX: u32 = 1 << 18;

/// Stands in [`NodeConfig::dial`] for a host name that has no address yet. It is never dialled.
pub(crate) const UNRESOLVED: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Settings of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// This node.
    pub node: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its data directory.
    pub dir: PathBuf,
    /// Where it listens; port 0 takes any free one.
    pub listen: SocketAddr,
    /// Members and their advertised addresses, including this node. They are the voters at bootstrap;
    /// afterwards the log defines membership.
    pub members: BTreeMap<NodeId, SocketAddr>,
    /// Whether this node waits to be added to an existing cluster.
    pub join: bool,
    /// Overrides of peers' addresses, for proxies and forwarded ports.
    pub dial: BTreeMap<NodeId, SocketAddr>,
    /// Number of data groups, g1 and so on.
    pub groups: u32,
    /// Initial replicas per data group; `None` for all nodes.
    pub replicas: Option<u32>,
    /// Number of shards of the cluster.
    pub shards: u32,
    /// Changes retained per shard for watchers; `None` for an equal share of the node's limit.
    pub kept_changes: Option<u32>,
    /// Heartbeat interval.
    pub heartbeat: Duration,
    /// Minimum election timeout; up to a quarter is added at random.
    pub election_timeout: Duration,
    /// Entries between snapshots.
    pub snapshot_entries: u64,
    /// Bytes of entries between snapshots.
    pub snapshot_bytes: u64,
    /// Whether a sync reaches the disk.
    pub sync: SyncMode,
    /// Whether leaders serve reads under a lease. Effective only if all voters enable it.
    pub leases: bool,
    /// Seed of the random timeouts; nodes draw differently from the same one.
    pub seed: u64,
}

/// Invalid settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The node is not among the members.
    #[error("{node} is not among the members")]
    NoMember {
        /// The node.
        node: NodeId,
    },
    /// An address for the node itself.
    #[error("--dial names {node} itself")]
    Dial {
        /// The node.
        node: NodeId,
    },
    /// A number is out of its range.
    #[error("{what} is {found}, expected {expected}")]
    Range {
        /// The setting.
        what: &'static str,
        /// Its value.
        found: String,
        /// The allowed range.
        expected: String,
    },
}

impl NodeConfig {
    /// The defaults: one data group, 64 shards, a heartbeat of 50 ms, every sync to the disk.
    #[must_use]
    pub fn new(
        node: NodeId,
        cluster: ClusterId,
        dir: PathBuf,
        members: BTreeMap<NodeId, SocketAddr>,
    ) -> Self {
        NodeConfig {
            node,
            cluster,
            dir,
            listen: members.get(&node).copied().unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 0))),
            members,
            join: false,
            dial: BTreeMap::new(),
            groups: 1,
            replicas: None,
            shards: 64,
            kept_changes: None,
            heartbeat: Duration::from_millis(50),
            election_timeout: Duration::from_millis(250),
            snapshot_entries: SNAPSHOT_ENTRIES,
            snapshot_bytes: SNAPSHOT_BYTES,
            sync: SyncMode::Always,
            leases: false,
            seed: 1,
        }
    }

    /// Validates the settings.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn check(&self) -> Result<(), ConfigError> {
        if !self.members.contains_key(&self.node) {
            return Err(ConfigError::NoMember { node: self.node });
        }
        // Nodes that are not yet members are allowed.
        if self.dial.contains_key(&self.node) {
            return Err(ConfigError::Dial { node: self.node });
        }
        range(
            "the lowest node id",
            u64::from(self.members.keys().next().map_or(0, |node| node.0)),
            1,
            u64::MAX,
        )?;
        range("the number of members", self.members.len() as u64, 1, MEMBERS_MAX as u64)?;
        range("--groups", u64::from(self.groups), 1, u64::from(GROUPS_MAX))?;
        range("--shards", u64::from(self.shards), 1, u64::from(SHARDS_MAX))?;
        if let Some(replicas) = self.replicas {
            // Only a first start places replicas on the members. The cluster may have shrunk since.
            let is_founding = !self.join && matches!(storage::recorded_first_members(&self.dir), Ok(None));
            let max = if is_founding { self.members.len() as u64 } else { MEMBERS_MAX as u64 };
            range("--replicas", u64::from(replicas), 1, max)?;
        }
        if let Some(changes) = self.kept_changes {
            range("--kept-changes", u64::from(changes), 1, u64::from(KEPT_CHANGES_MAX))?;
        }
        range("--snapshot-entries", self.snapshot_entries, 1, u64::MAX)?;
        range("--snapshot-bytes", self.snapshot_bytes, 1, u64::MAX)?;
        let (heartbeat, election) = (ticks(self.heartbeat), ticks(self.election_timeout));
        range("--heartbeat in ticks of 10 ms", u64::from(heartbeat), 1, 1_000)?;
        // Three heartbeats, so that one lost heartbeat causes no election.
        let min = 3 * u64::from(heartbeat);
        range("--election-timeout in ticks of 10 ms", u64::from(election), min, 10_000)?;
        if self.leases {
            // A heartbeat must be able to renew the lease before it expires.
            let lease = lease_ticks(election).unwrap_or(0);
            range("the lease in ticks of 10 ms", u64::from(lease), u64::from(heartbeat) + 1, u64::MAX)?;
        }
        Ok(())
    }

    /// The identity to store in the data directory.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity { cluster: self.cluster, node: self.node, layout: self.layout() }
    }

    /// The initial members for a new data directory. Empty when joining.
    #[must_use]
    pub fn first_members(&self) -> BTreeMap<NodeId, String> {
        if self.join { BTreeMap::new() } else { self.advertised() }
    }

    fn advertised(&self) -> BTreeMap<NodeId, String> {
        self.members.iter().map(|(&node, address)| (node, address.to_string())).collect()
    }

    /// The engine's settings, given the data directory's initial members.
    #[must_use]
    pub fn engine(&self, first: BTreeMap<NodeId, String>) -> EngineConfig {
        let now = self.advertised();
        let moved = |(node, old): (&NodeId, &String)| {
            let new = now.get(node).filter(|new| *new != old)?;
            Some((*node, (old.clone(), new.clone())))
        };
        EngineConfig {
            moved: first.iter().filter_map(moved).collect(),
            groups: (1..=self.groups).map(GroupId).collect(),
            replicas: self.replicas,
            kept_changes: self.kept_changes,
            heartbeat_ticks: ticks(self.heartbeat),
            election_ticks: ticks(self.election_timeout),
            snapshot_entries: self.snapshot_entries,
            snapshot_bytes: self.snapshot_bytes,
            leases: self.leases,
            ..EngineConfig::new(self.node, self.cluster, first, self.shards, self.seed)
        }
    }

    /// How the cluster was created.
    #[must_use]
    pub fn layout(&self) -> Layout {
        let NodeConfig { groups, replicas, shards, kept_changes, .. } = *self;
        Layout { groups, replicas, shards, kept_changes }
    }

    /// The storage settings.
    #[must_use]
    pub fn storage(&self) -> storage::Options {
        storage::Options { sync: self.sync, ..storage::Options::default() }
    }
}

/// Overrides of batch and file sizes. Small values make rare code paths common in a short test.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
#[command(next_help_heading = "Tuning")]
pub(crate) struct Tuning {
    /// Maximum bytes of entries per AppendEntries message; 1 sends one entry at a time [default: 1MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_message_size)]
    append_bytes: Option<u32>,
    /// Size of the chunks in which a snapshot is sent to a follower [default: 256KiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_message_size)]
    snapshot_chunk_bytes: Option<u32>,
    /// Entries kept after compaction, so that a slightly lagging follower needs no snapshot [default: 1000]
    #[arg(long, value_name = "N")]
    trailing_entries: Option<u64>,
    /// Maximum size of a WAL segment [default: 16MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_segment_size)]
    segment_bytes: Option<u64>,
    /// Size of this node's keys and values, plus 128 bytes per key, at which it refuses writes that add more,
    /// like 500MB or 2GiB [default: a quarter of the memory limit above 192 MiB, at least 8 MiB]
    #[arg(long, value_name = "SIZE", help_heading = None, value_parser = parse_size)]
    pub(crate) quota_bytes: Option<u64>,
}

impl Tuning {
    pub(crate) fn engine(self, base: EngineConfig) -> EngineConfig {
        EngineConfig {
            append_bytes_max: self.append_bytes.map_or(base.append_bytes_max, |bytes| bytes as usize),
            chunk_bytes: self.snapshot_chunk_bytes.map_or(base.chunk_bytes, |bytes| bytes as usize),
            trailing_entries: self.trailing_entries.unwrap_or(base.trailing_entries),
            ..base
        }
    }

    pub(crate) fn storage(self, base: storage::Options) -> storage::Options {
        let Some(bytes) = self.segment_bytes else { return base };
        storage::Options {
            segment_bytes_first: base.segment_bytes_first.min(bytes),
            segment_bytes_max: bytes,
            slack_bytes: base.slack_bytes / base.segment_bytes_max * bytes,
            ..base
        }
    }
}

pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    size::parse(text, 1..=u64::MAX)
}

fn parse_message_size(text: &str) -> Result<u32, String> {
    size::parse(text, 1..=1 << 20)
}

fn parse_segment_size(text: &str) -> Result<u64, String> {
    size::parse(text, 64 << 10..=16 << 20)
}

fn ticks(time: Duration) -> u32 {
    u32::try_from(time.as_millis() / TICK.as_millis()).unwrap_or(u32::MAX)
}

fn range(what: &'static str, found: u64, min: u64, max: u64) -> Result<(), ConfigError> {
    if (min..=max).contains(&found) {
        return Ok(());
    }
    let expected = if max == u64::MAX { format!("at least {min}") } else { format!("{min} to {max}") };
    Err(ConfigError::Range { what, found: found.to_string(), expected })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(change: impl FnOnce(&mut NodeConfig)) -> Result<(), String> {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let members = (1..=3).map(|id| (NodeId(id), address(7_000))).collect();
        let mut config = NodeConfig::new(NodeId(1), ClusterId(1), PathBuf::from("data/1"), members);
        change(&mut config);
        config.check().map_err(|error| error.to_string())
    }

    #[test]
    fn invalid_settings_are_named_in_the_error() {
        let elsewhere = SocketAddr::from(([127, 0, 0, 1], 9));
        assert_eq!(config(|_| {}), Ok(()));
        assert_eq!(config(|c| c.node = NodeId(4)), Err("n4 is not among the members".to_owned()));
        let err = config(|c| c.dial.extend([(NodeId(1), elsewhere)]));
        assert_eq!(err, Err("--dial names n1 itself".to_owned()));
        assert_eq!(config(|c| c.shards = 0), Err("--shards is 0, expected 1 to 4096".to_owned()));
        let err = config(|c| c.snapshot_bytes = 0);
        assert_eq!(err, Err("--snapshot-bytes is 0, expected at least 1".to_owned()));
        let err = config(|c| c.election_timeout = Duration::from_millis(140));
        assert_eq!(err, Err("--election-timeout in ticks of 10 ms is 14, expected 15 to 10000".to_owned()));
        assert_eq!(config(|c| c.leases = true), Ok(()));
        let short = |c: &mut NodeConfig| (c.leases, c.election_timeout) = (true, Duration::from_millis(130));
        let err = config(|c| {
            short(c);
            c.heartbeat = Duration::from_millis(40);
        });
        assert!(err.is_ok(), "5 ticks");
        let err = config(|c| {
            short(c);
            c.election_timeout = Duration::from_millis(120);
            c.heartbeat = Duration::from_millis(40);
        });
        assert_eq!(err, Err("the lease in ticks of 10 ms is 4, expected at least 5".to_owned()));
        assert!(config(|c| c.members.extend([(NodeId(0), elsewhere)])).is_err());
    }

    #[test]
    fn an_initial_member_may_change_its_address() {
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let members = (1..=2).map(|id| (NodeId(id), address(7_000))).collect();
        let mut config = NodeConfig::new(NodeId(1), ClusterId(1), PathBuf::from("data/1"), members);
        let first = config.first_members();
        assert_eq!((first.len(), config.engine(first.clone()).moved.len()), (2, 0));
        config.members.insert(NodeId(2), address(9));
        let engine = config.engine(first);
        assert_eq!(engine.members[&NodeId(2)], "127.0.0.1:7000");
        assert_eq!(engine.moved[&NodeId(2)], ("127.0.0.1:7000".to_owned(), "127.0.0.1:9".to_owned()));
        config.join = true;
        assert!(config.first_members().is_empty());
    }
}
