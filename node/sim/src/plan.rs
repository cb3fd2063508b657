//! The parameters generated from a seed: cluster size and the quality of network, disks and clocks. Faults
//! and operations are in [`crate::script::Script`].

use std::collections::BTreeMap;

use ordeal_client::wire::{ClusterId, GroupId, NodeId, ReadLevel};
use ordeal_node::engine::{CONTROLLER, EngineConfig};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg32;

/// A second of virtual time.
pub const SECOND_US: u64 = 1_000_000;

macro_rules! plan {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A simulation's parameters. Each is a named number, so that a script file can hold it.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct Plan {
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Plan {
            /// The settings by name, in the order of a script file.
            pub fn settings(&mut self) -> Vec<(&'static str, &mut u64)> {
                vec![$((stringify!($name), &mut self.$name),)*]
            }
        }
    };
}

plan! {
    /// The seed of all randomness that the script does not fix.
    seed,
    /// Nodes.
    nodes,
    /// Data groups.
    groups,
    /// How many of the data groups, the last ones, are created during the run.
    late,
    /// How many of the nodes, the last ones, start outside the cluster.
    joiners,
    /// Shards of the whole cluster.
    shards,
    /// Clients, each with one operation at a time.
    clients,
    /// The number of clients that share a session and write in it concurrently.
    sharing,
    /// Keys in use at a time.
    slots,
    /// When faults and operations end. Afterwards the cluster must recover.
    seconds,
    /// The entries between snapshots, and the entries that compaction retains.
    snapshot_entries,
    trailing_entries,
    /// Snapshots larger than this are kept only on disk.
    held_bytes,
    /// The entry bytes between snapshots. Four times as many may be retained for a follower that is catching
    /// up.
    snapshot_bytes,
    /// Bytes of entries that a group applies in one turn.
    apply_bytes,
    /// The changes that a shard retains for watchers, or 0 for the default.
    kept_changes,
    /// The size of a snapshot chunk, and of the entries in one message.
    chunk_bytes,
    append_bytes,
    /// The minimum election timeout, in ticks of 10 ms.
    election_ticks,
    /// The range of message delays.
    delay_us_min,
    delay_us_max,
    /// Messages per thousand that are lost, duplicated, or delayed by up to half a second.
    lost_permille,
    doubled_permille,
    late_permille,
    /// Syncs per thousand that are slow.
    slow_sync_permille,
    /// The maximum clock drift.
    drift_permille,
    /// If 1, leaders serve reads under a lease. Clocks then drift by at most 5% and never jump, as leases
    /// assume.
    leases,
    /// If 1, every second client uses follower reads.
    follower_reads,
    /// The idle ticks after which a group quiesces, or 0 for never.
    rest_ticks,
    /// The seconds out of every ten in which clients are idle.
    lull_seconds,
    /// The timeout of an operation. A short one causes many unknown outcomes.
    deadline_us,
    /// The replicas per data group, or 0 for all nodes.
    replicas,
    /// The mean interval between admin commands that move shards, or 0 for none.
    reshape_ms,
    /// If 1, clients read the nearest node's local state. This is the negative control.
    stale_reads,
}

/// The mean number of operations per second, over all clients.
pub const OPERATIONS_PER_SECOND: u64 = 100;

impl Plan {
    /// Generates the plan of a seed.
    pub fn new(seed: u64, seconds: u64) -> Self {
        let mut rng = Pcg32::seed_from_u64(seed);
        let nodes = [1, 3, 3, 3, 4, 5, 5, 5, 5, 5, 5, 5, 5, 5, 6, 7][rng.random_range(0..16)];
        // Swarm testing: each kind of fault is enabled for only some seeds, because one can mask another.
        let mut sometimes = |of_four: u32, most: u64| {
            let (enabled, value) = (rng.random_range(0..4) < of_four, rng.random_range(1..=most));
            if enabled { value } else { 0 }
        };
        let mut plan = Plan {
            seed,
            nodes,
            seconds,
            lost_permille: sometimes(2, 40),
            doubled_permille: sometimes(2, 40),
            late_permille: sometimes(2, 50),
            slow_sync_permille: sometimes(2, 30),
            drift_permille: sometimes(3, 150),
            ..Plan::default()
        };
        plan.leases = u64::from(rng.random_range(0..3) == 0);
        if plan.leases > 0 {
            plan.drift_permille = plan.drift_permille.min(50);
        }
        plan.follower_reads = u64::from(rng.random_range(0..3) == 0);
        plan.groups = [1, 1, 1, 1, 2, 3][rng.random_range(0..6)];
        plan.shards = plan.groups + rng.random_range(0..=3);
        plan.clients = rng.random_range(6..=16);
        plan.sharing = [1, 2, 4][rng.random_range(0..3)];
        plan.slots = rng.random_range(3..=8);
        // Small values make followers fall behind the log. Large ones leave room for logs to diverge.
        plan.snapshot_entries = [10, 40, 200, 1_000][rng.random_range(0..4)] + rng.random_range(0..=10);
        plan.trailing_entries = [0, 5, 50][rng.random_range(0..3)];
        plan.chunk_bytes = [300, 2_000, 256 << 10][rng.random_range(0..3)];
        plan.append_bytes = [1, 400, 1 << 20][rng.random_range(0..3)];
        plan.election_ticks = [15, 25, 25, 40][rng.random_range(0..4)];
        (plan.delay_us_min, plan.delay_us_max) =
            [(100, 500), (200, 2_000), (200, 2_000), (2_000, 15_000)][rng.random_range(0..4)];
        plan.deadline_us = rng.random_range(SECOND_US / 4..=3 * SECOND_US);
        // A separate stream, so that these settings do not change the earlier ones of a seed.
        let mut rng = Pcg32::new(seed, 14);
        plan.rest_ticks = [0, 5, 20, 100][rng.random_range(0..4)];
        plan.lull_seconds = if rng.random_range(0..3) == 0 { rng.random_range(3..=7) } else { 0 };
        // Small values make watchers miss changes. Large ones make snapshots large.
        plan.kept_changes = [1, 10, 100, 0][rng.random_range(0..4)];
        plan.held_bytes = [0, 2_000, 1 << 20][rng.random_range(0..3)];
        let mut rng = Pcg32::new(seed, 18);
        plan.snapshot_bytes = [1_500, 20_000, 32 << 20][rng.random_range(0..3)];
        plan.apply_bytes = if rng.random_range(0..4) == 0 { 200 } else { 1 << 20 };
        plan.add_moves();
        plan
    }

    /// Enables shard migrations for half of the seeds.
    fn add_moves(&mut self) {
        let mut rng = Pcg32::new(self.seed, 17);
        if rng.random_range(0..2) == 0 {
            return;
        }
        self.reshape_ms = [100, 400, 1_500, 4_000][rng.random_range(0..4)];
        self.groups = [2, 2, 3, 4][rng.random_range(0..4)];
        self.shards = self.groups + rng.random_range(0..=5);
        self.replicas = if self.nodes > 3 { [0, 0, 1, 3][rng.random_range(0..4)] } else { 0 };
        self.late = [0, 1, 1, self.groups - 1][rng.random_range(0..4)];
    }

    /// The number of data groups at the start.
    pub fn initial_groups(&self) -> u64 {
        self.groups.saturating_sub(self.late).max(1)
    }

    /// The size of a group that is created during the run. With more than three nodes, it uses only some of
    /// them.
    pub fn late_members(&self) -> usize {
        let some = if self.replicas > 0 { self.replicas } else { 3 };
        usize::try_from(some.min(self.nodes)).expect("a simulation is small")
    }

    /// The number of voters in the smallest group, including the controller.
    pub fn voters_min(&self) -> usize {
        let config = self.engine(NodeId(1), 0);
        let replicas = if self.replicas > 0 { self.replicas } else { self.nodes };
        let controller = config.first_members(CONTROLLER).voters().len();
        let late = if self.late > 0 { self.late_members() } else { controller };
        controller.min(late).min(usize::try_from(replicas).expect("a simulation is small"))
    }

    pub fn node_ids(&self) -> impl DoubleEndedIterator<Item = NodeId> + use<> {
        let nodes = u32::try_from(self.nodes).expect("a simulation is small");
        (1..=nodes).map(NodeId)
    }

    /// The ids of all groups, including the controller.
    pub fn group_ids(&self) -> impl Iterator<Item = GroupId> + use<> {
        let groups = u32::try_from(self.groups).expect("a simulation is small");
        (0..=groups).map(GroupId)
    }

    pub fn read_level(&self, client: u32) -> ReadLevel {
        match (self.stale_reads > 0, self.follower_reads > 0) {
            (true, _) => ReadLevel::Stale,
            (false, true) if client % 2 == 1 => ReadLevel::Follower,
            (false, _) => ReadLevel::Linearizable,
        }
    }

    /// Whether clients are idle at this time.
    pub fn is_idle_period(&self, at_us: u64) -> bool {
        at_us / SECOND_US % 10 < self.lull_seconds
    }

    /// When faults and operations end.
    pub fn end_us(&self) -> u64 {
        self.seconds * SECOND_US
    }

    /// The configuration of one node. `incarnation` counts its starts, so that each start has different
    /// timeouts.
    pub fn engine(&self, node: NodeId, incarnation: u64) -> EngineConfig {
        let is_founder = |node: &NodeId| u64::from(node.0) + self.joiners <= self.nodes;
        let mut members = BTreeMap::new();
        if is_founder(&node) {
            members
                .extend(self.node_ids().filter(is_founder).map(|node| (node, format!("{node}.test:4000"))));
        }
        let shards = u32::try_from(self.shards).expect("a simulation is small");
        let mut config =
            EngineConfig::new(node, ClusterId(self.seed), members, shards, self.seed ^ incarnation);
        let first = usize::try_from(self.initial_groups()).expect("a simulation is small");
        config.groups = self.group_ids().skip(1).take(first).collect();
        config.kept_changes = u32::try_from(self.kept_changes).ok().filter(|&changes| changes > 0);
        config.replicas = u32::try_from(self.replicas).ok().filter(|&replicas| replicas > 0);
        config.leases = self.leases > 0;
        config.incarnation = self.seed ^ u64::from(node.0) << 32 ^ incarnation;
        config.election_ticks = u32::try_from(self.election_ticks).expect("ticks are few");
        config.quiesce_after_ticks = Some(self.rest_ticks)
            .filter(|&ticks| ticks > 0)
            .map(|ticks| u32::try_from(ticks).expect("ticks are few"));
        config.snapshot_entries = self.snapshot_entries;
        config.trailing_entries = self.trailing_entries;
        config.held_bytes = self.held_bytes;
        config.snapshot_bytes = self.snapshot_bytes;
        config.apply_bytes_max = usize::try_from(self.apply_bytes).expect("the apply limit is small");
        config.chunk_bytes = usize::try_from(self.chunk_bytes).expect("chunks are small");
        config.full_append_bytes = 4096; // segments are small here
        config.append_bytes_max = usize::try_from(self.append_bytes).expect("messages are small");
        config
    }
}
