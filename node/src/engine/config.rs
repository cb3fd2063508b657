//! The engine's settings.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::{ClusterId, DirectoryId, GroupId, Layout, NodeId, ShardId};

use super::state::StateError;
use crate::controller;
use crate::kv::{Kept, digest};
use crate::raft::{self, Membership};
use crate::shard::Machine;

/// Default entries between snapshots. A snapshot includes up to 262,144 retained changes, so more frequent
/// ones would write more than the log does. Replaying this many entries takes about a third of a second.
pub const SNAPSHOT_ENTRIES: u64 = 200_000;
/// Default bytes of entries between snapshots. Equivalent to [`SNAPSHOT_ENTRIES`] for 256-byte values.
pub const SNAPSHOT_BYTES: u64 = 64 << 20;

/// The controller's group.
pub const CONTROLLER: GroupId = GroupId(0);

/// The logged address of a founder whose host name did not resolve when another founder first started. Raft ignores
/// addresses, so founders may differ in this. The real one is learned like that of a member that has moved.
pub(super) const UNKNOWN_ADDRESS: &str = "0.0.0.0:0";

/// Initial voters of the controller. The other nodes are learners.
const CONTROLLER_VOTERS: usize = 5;

/// Log retained for a catching-up follower, as a multiple of `snapshot_bytes`. Writes continue during the
/// seconds that a large snapshot takes to transfer and load.
const CATCH_UP_LOG_FACTOR: u64 = 4;

/// Settings of a node. [`EngineConfig::new`] fills in the defaults for ticks of 10 ms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineConfig {
    /// This node.
    pub node: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Id of the data directory, which changes when the directory is recreated.
    pub directory: DirectoryId,
    /// The initial members and their addresses at bootstrap, including this node. Empty for a joining node,
    /// which learns the members from a leader.
    pub members: BTreeMap<NodeId, String>,
    /// The (logged, current) address of each member that has moved. A newer address in the log takes
    /// precedence.
    pub moved: BTreeMap<NodeId, (String, String)>,
    /// The data groups that the cluster began with, from g1 on; group 0 is the controller's. At first shard s
    /// belongs to `groups[s % len]`.
    pub groups: Vec<GroupId>,
    /// Initial replicas per data group; `None` for all nodes.
    pub replicas: Option<u32>,
    /// Shards of the whole cluster.
    pub shards: u32,
    /// Changes retained per shard for watchers; `None` for the default of [`Kept::of`].
    pub kept_changes: Option<u32>,
    /// Seed for the randomized timeouts. Each node and group derives its own stream.
    pub seed: u64,
    /// Length of a tick, used only in status output.
    pub tick_ms: u64,
    /// Heartbeat interval.
    pub heartbeat_ticks: u32,
    /// Minimum election timeout; up to a quarter is added at random.
    pub election_ticks: u32,
    /// Idle time after which a group quiesces; `None` for never.
    pub quiesce_after_ticks: Option<u32>,
    /// A group takes a snapshot when it has applied more entries than this since the last one.
    pub snapshot_entries: u64,
    /// A group takes a snapshot, too, when the entries applied since the last one hold more bytes than this.
    pub snapshot_bytes: u64,
    /// Snapshots up to this size stay in memory for followers. Larger ones are taken again on demand, to
    /// avoid doubling memory use.
    pub held_bytes: u64,
    /// Entries kept after compaction.
    pub trailing_entries: u64,
    /// Whether leaders serve reads under a lease; see [`raft::lease_ticks`].
    pub leases: bool,
    /// A number that differs at every start.
    pub incarnation: u64,
    /// Size of a snapshot chunk.
    pub chunk_bytes: usize,
    /// Maximum bytes of entries per message. At least one entry is always sent.
    pub append_bytes_max: usize,
    /// Approximate limit on bytes applied per turn by all groups. Each applies at least one entry.
    pub apply_bytes_max: usize,
    /// Bytes of commands, over all groups, still accepted from leaders when the disk is full.
    pub full_append_bytes: usize,
    /// Version of the build, for `status`.
    pub version: String,
}

impl EngineConfig {
    /// Creates the defaults, with one data group. The directory id is a placeholder that a persistent node
    /// must replace.
    #[must_use]
    pub fn new(
        node: NodeId,
        cluster: ClusterId,
        members: BTreeMap<NodeId, String>,
        shards: u32,
        seed: u64,
    ) -> Self {
        EngineConfig {
            node,
            cluster,
            directory: DirectoryId(u64::from(node.0)),
            members,
            moved: BTreeMap::new(),
            groups: vec![GroupId(1)],
            replicas: None,
            shards,
            kept_changes: None,
            seed,
            tick_ms: 10,
            heartbeat_ticks: 5,             // 50 ms
            election_ticks: 25,             // 250 ms: 5 × heartbeat
            quiesce_after_ticks: Some(100), // 1 s
            snapshot_entries: SNAPSHOT_ENTRIES,
            snapshot_bytes: SNAPSHOT_BYTES,
            held_bytes: 1 << 20,
            trailing_entries: 1_000,
            leases: false,
            incarnation: 0,
            chunk_bytes: 256 << 10, // 1/16 of a frame, so that heartbeats pass between parts
            append_bytes_max: 1 << 20, // a quarter of a frame
            apply_bytes_max: 1 << 20, // 5,000 entries of 100 bytes take 5 ms
            full_append_bytes: 128 << 10, // of the 512 KiB that are left at least: the rest is for votes
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// Which group owns this shard at first.
    #[must_use]
    pub fn first_owner(&self, shard: ShardId) -> GroupId {
        self.groups[shard.0 as usize % self.groups.len()]
    }

    /// Returns a group's initial configuration. Data groups are placed round-robin. Every node is in the
    /// controller group, so that it learns the shard map. The result is empty if this node is not an initial
    /// member, or if the group was created later.
    #[must_use]
    pub fn first_members(&self, group: GroupId) -> Membership {
        let nodes: Vec<NodeId> = self.members.keys().copied().collect();
        let (at, voters) = match self.groups.binary_search(&group) {
            Err(_) if group == CONTROLLER => (0, CONTROLLER_VOTERS),
            Err(_) => return Membership::default(),
            Ok(at) => {
                let replicas = self.replicas.map_or(nodes.len(), |replicas| replicas as usize);
                (at * replicas, replicas)
            }
        };
        let turn = nodes.iter().cycle().skip(at % nodes.len().max(1)).take(voters.min(nodes.len()));
        let voters: BTreeSet<NodeId> = turn.copied().collect();
        let has_learners = group == CONTROLLER;
        let address = |&node: &NodeId| (node, self.members[&node].clone());
        let of = |predicate: &dyn Fn(&NodeId) -> bool| {
            nodes.iter().filter(|node| predicate(node)).map(address).collect()
        };
        let first = Membership::of_voters(of(&|node| voters.contains(node)));
        let first =
            if has_learners { first.with_learners(of(&|node| !voters.contains(node))) } else { first };
        if first.addresses().contains_key(&self.node) { first } else { Membership::default() }
    }

    /// How the cluster was created.
    #[must_use]
    pub fn layout(&self) -> Layout {
        let groups = u32::try_from(self.groups.len()).expect("at most GROUPS_MAX");
        let EngineConfig { replicas, shards, kept_changes, .. } = *self;
        Layout { groups, replicas, shards, kept_changes }
    }

    /// A data group's initial state.
    pub(crate) fn first_machine(&self, group: GroupId) -> Machine {
        let owned = (0..self.shards).map(ShardId).filter(|&shard| self.first_owner(shard) == group);
        Machine::keeping(self.shards, self.kept(), owned)
    }

    /// The controller's initial state.
    pub(crate) fn first_controller(&self) -> controller::Machine {
        let groups = self.groups.iter().map(|&group| (group, BTreeMap::new())).collect();
        controller::Machine::new(self.shards, &groups)
    }

    /// How many changes of a shard are kept.
    pub(super) fn kept(&self) -> Kept {
        self.kept_changes.map_or_else(|| Kept::of(self.shards), Kept::changes)
    }

    /// A member's current address, given the one in the log.
    pub(super) fn address<'a>(&'a self, node: NodeId, logged: &'a str) -> &'a str {
        match self.moved.get(&node) {
            Some((first, now)) if first == logged || logged == UNKNOWN_ADDRESS => now,
            None if logged == UNKNOWN_ADDRESS => self.members.get(&node).map_or(logged, String::as_str),
            Some(_) | None => logged,
        }
    }

    pub(super) fn check(&self) {
        let joins = self.members.is_empty();
        assert!(joins || self.members.contains_key(&self.node), "{} is a member of its cluster", self.node);
        assert!(self.shards > 0, "a cluster has at least one shard");
        assert!(!self.groups.is_empty(), "a cluster has at least one data group");
        let ascending = self.groups.windows(2).all(|pair| pair[0] < pair[1]);
        assert!(ascending, "data groups are listed once each, in order");
        assert!(self.groups[0] > CONTROLLER, "group 0 is the controller's");
        assert!(self.replicas != Some(0), "a group has at least one member");
    }

    /// The number of shares of the per-turn apply limit: one per group.
    pub(super) fn apply_batches(&self) -> usize {
        1 + self.groups.len()
    }

    /// Raft settings for a replica that starts `ticks_before` ticks after its node.
    pub(super) fn raft(&self, group: GroupId, ticks_before: u64) -> raft::Config {
        let seed = digest::mix(&[self.seed, u64::from(self.node.0), u64::from(group.0)]);
        let defaults = raft::Config::new(self.node, self.first_members(group), seed);
        raft::Config {
            heartbeat_ticks: self.heartbeat_ticks,
            ticks_before,
            // Its followers freeze, adopt and give up shards by the configurations that they apply.
            announces_commits: group == CONTROLLER,
            election_ticks: self.election_ticks,
            stall_ticks: self.election_ticks,
            quiesce_after_ticks: self.quiesce_after_ticks,
            lease_ticks: raft::lease_ticks(self.election_ticks).filter(|_| self.leases),
            incarnation: digest::mix(&[self.incarnation, u64::from(group.0)]),
            trailing_entries: self.trailing_entries,
            chunk_bytes: self.chunk_bytes,
            held_bytes: usize::try_from(self.held_bytes).unwrap_or(usize::MAX),
            append_bytes_max: self.append_bytes_max,
            apply_bytes_max: (self.apply_bytes_max / self.apply_batches()).max(1),
            catching_up_bytes_max: self.snapshot_bytes.saturating_mul(CATCH_UP_LOG_FACTOR),
            // Keep no more log than triggers a snapshot.
            trailing_bytes: self.snapshot_bytes.min(defaults.trailing_bytes),
            ..defaults
        }
    }
}

/// The recovered state is unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// A snapshot cannot be read.
    #[error("snapshot {last} of {group}: {error}")]
    Snapshot {
        /// The group.
        group: GroupId,
        /// The last entry that it covers.
        last: raft::LogId,
        /// The cause.
        error: StateError,
    },
}
