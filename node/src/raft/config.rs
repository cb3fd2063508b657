//! A replica's settings and recovered state.

use std::sync::Arc;

use ordeal_client::wire::NodeId;

use super::{Entry, HardState, LogId, Membership, Snapshot};

/// Settings of one member of one group. Times are in ticks of the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// This member.
    pub id: NodeId,
    /// The initial configuration, which must include this replica and be the same on all replicas. Empty for
    /// a replica that joins later, which does not campaign until the log makes it a voter.
    pub bootstrap: Arc<Membership>,
    /// Heartbeat interval.
    pub heartbeat_ticks: u32,
    /// The driver's tick count when this replica started. Aligns the heartbeats of a node's groups.
    pub ticks_before: u64,
    /// Whether the leader announces each commit at once, for groups whose followers act on applied entries.
    pub announces_commits: bool,
    /// Minimum election timeout; up to a quarter is added at random. At least three heartbeats, so that one
    /// lost heartbeat causes no election.
    pub election_ticks: u32,
    /// A replica whose pending write takes this long does not campaign, and leads only if no majority of the
    /// others is much faster.
    pub stall_ticks: u32,
    /// Seed for the randomized timeouts.
    pub seed: u64,
    /// Maximum bytes of entries per `AppendEntries`. At least one entry is always sent.
    pub append_bytes_max: usize,
    /// Maximum `AppendEntries` in flight to one follower.
    pub inflight_max: usize,
    /// Maximum bytes of entries in flight to one follower. A single entry may exceed it.
    pub inflight_bytes_max: usize,
    /// Backpressure: proposals are refused while more than this many bytes are uncommitted.
    pub uncommitted_bytes_max: usize,
    /// Size of a snapshot chunk.
    pub chunk_bytes: usize,
    /// Maximum bytes of committed entries per `Ready`. At least one entry is always delivered.
    pub apply_bytes_max: usize,
    /// Snapshots larger than this stay in memory only while they are being sent.
    pub held_bytes: usize,
    /// Entries kept after compaction, so that a slightly lagging follower needs no snapshot.
    pub trailing_entries: u64,
    /// Maximum bytes of those trailing entries.
    pub trailing_bytes: u64,
    /// Maximum bytes of log retained for a responsive follower that is catching up. 0 disables retention.
    pub catching_up_bytes_max: u64,
    /// Maximum pending reads.
    pub reads_max: usize,
    /// Leader lease duration, off by default; see [`super::lease_ticks`] for its bound. Set it on all
    /// replicas: one without it does not honour leases.
    pub lease_ticks: Option<u32>,
    /// A number that differs at every start. Follower reads use it to discard replies from before a restart.
    pub incarnation: u64,
    /// Idle time after which the group quiesces, at least one heartbeat; `None` for never. The driver must
    /// then send node-level heartbeats.
    pub quiesce_after_ticks: Option<u32>,
    /// A learner that lags by at most this many entries can be promoted.
    pub promotion_lag_entries: u64,
}

impl Config {
    /// Defaults for ticks of 10 ms.
    #[must_use]
    pub fn new(id: NodeId, bootstrap: Membership, seed: u64) -> Self {
        Config {
            id,
            bootstrap: Arc::new(bootstrap),
            heartbeat_ticks: 5, // 50 ms
            ticks_before: 0,
            announces_commits: false,
            election_ticks: 25, // 250 ms: 5 × heartbeat
            stall_ticks: 25,    // an election timeout, as for an unreachable leader
            seed,
            append_bytes_max: 1 << 20, // a quarter of a frame
            inflight_max: 64,
            inflight_bytes_max: 4 << 20, // 4 full messages: a quarter of what waits for a peer in the server
            uncommitted_bytes_max: 16 << 20, // 16 full messages
            chunk_bytes: 256 << 10,      // 1/16 of a frame, so that heartbeats pass between parts
            apply_bytes_max: 1 << 20,
            held_bytes: usize::MAX,
            trailing_entries: 1_000,
            trailing_bytes: 8 << 20, // 8 full messages
            catching_up_bytes_max: 0,
            reads_max: 10_000,
            lease_ticks: None,
            incarnation: 0,
            quiesce_after_ticks: None,
            promotion_lag_entries: 1_000, // some 100 ms of writes: a few appends, and no snapshot
        }
    }
}

/// The durable state from which a replica starts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Recovered {
    /// Term and vote.
    pub hard_state: HardState,
    /// The newest durable snapshot.
    pub snapshot: Option<Snapshot>,
    /// Entries in index order, starting no later than just after the snapshot. Contiguous except for `lost`.
    pub entries: Vec<Entry>,
    /// Entries that were durable but are corrupt, in order. All come after the snapshot.
    pub lost: Vec<Lost>,
    /// The last entry of the latest snapshot if that is corrupt. `snapshot` is then `None`.
    pub state_lost: Option<LogId>,
}

/// An entry whose id is known but whose payload is corrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lost {
    /// The entry's id.
    pub id: LogId,
    /// Whether it may have been a configuration entry.
    pub may_be_membership: bool,
}
