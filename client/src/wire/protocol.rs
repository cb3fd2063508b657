//! Client requests and replies.
//!
//! There are three outcomes: a result; a [`RefusalReason`], which guarantees that this attempt had no effect;
//! and [`Reply::Unknown`] or no reply, after which it may have.

use serde::{Deserialize, Serialize};

use super::changes::{Change, Interest, Mark};
use super::ids::{ClusterId, CommandId, DirectoryId, GroupId, MoveId, NodeId, SessionId, ShardId, Version};
use super::scan::{Scan, ScanPage};
use super::shards::{AdminChange, Configuration, Decision};
use super::txn::TxnResult;
use super::usage::Usage;

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 4 << 10;
/// The longest value, in bytes, also of one that grew by appends.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Maximum writes in flight per session (`sequence - settled`). It allows 25,000 writes per second at 10 ms
/// per commit.
pub const SESSION_WINDOW_MAX: u64 = 256;

/// A request. Replies carry its `id` and may come in another order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Chosen by the client, echoed in the reply; unique among its open requests on this connection.
    pub id: u64,
    /// The shard's epoch as known to the client; 0 if unknown or not applicable.
    pub epoch: u64,
    /// The operation.
    pub body: RequestBody,
}

/// A client operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestBody {
    /// Get the node's status. Any node answers from its local state.
    Status,
    /// Open a session in a shard, so that writes there are exactly-once. Goes through the log.
    OpenSession {
        /// The shard.
        shard: ShardId,
    },
    /// Read a key.
    Read {
        /// The key.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        /// How fresh the answer must be.
        level: ReadLevel,
    },
    /// Write a key exactly once. A retry with the same session and sequence number gets the original reply.
    Write {
        /// A session of the key's shard.
        session: SessionId,
        /// Counts the session's writes from 1, and stays the same on a retry.
        sequence: u64,
        /// The client will not retry writes up to this number, so their replies may be dropped. At least
        /// `sequence - SESSION_WINDOW_MAX`; may differ on a retry.
        settled: u64,
        /// The key.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
        /// The modification.
        op: WriteOp,
    },
    /// Change a group's membership. Idempotent: repeat until done.
    ChangeMembers {
        /// The group.
        group: GroupId,
        /// The change.
        change: MemberChange,
    },
    /// Transfer a group's leadership. Idempotent: done when `to` itself answers.
    Transfer {
        /// The group.
        group: GroupId,
        /// The transferee; `None` for the most up-to-date voter.
        to: Option<NodeId>,
    },
    /// Read the shard map. Linearizable, and served by any node.
    Configuration {
        /// The configuration number; `None` for the latest.
        number: Option<u64>,
    },
    /// Long-poll any node for a newer configuration. After a second it returns its latest one.
    Watch {
        /// The number.
        after: u64,
    },
    /// Change the shard assignment, exactly once. Served by the controller's leader.
    Admin {
        /// The same on every retry.
        id: CommandId,
        /// Number of the configuration that the change is based on.
        base: u64,
        /// The change.
        change: AdminChange,
    },
    /// Long-poll a shard's leader for changes after a mark. After a second without any, it returns only the
    /// new position.
    Changes {
        /// The shard, which must contain the key if one is watched.
        shard: ShardId,
        /// The keys to watch.
        of: Interest,
        /// The last known position. `None` returns the current position at once.
        behind: Option<Mark>,
    },
    /// Read a page of a shard from its leader. A node that predates this request closes the connection.
    Scan(Box<Scan>),
    /// Get the node's resource use and alarms. A node that predates this request closes the connection.
    Usage,
}

/// A change of a group's members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Add a voter once it has caught up, or change a member's address.
    Add {
        /// The node.
        node: NodeId,
        /// Its `IP:PORT`.
        address: String,
    },
    /// Add a non-voting learner.
    AddLearner {
        /// The node.
        node: NodeId,
        /// Its `IP:PORT`.
        address: String,
    },
    /// Remove a member.
    Remove {
        /// The node.
        node: NodeId,
    },
    /// Remove a voter and promote a learner in one change, once that has caught up.
    Replace {
        /// The voter.
        old: NodeId,
        /// The learner.
        new: NodeId,
    },
}

/// How fresh a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReadLevel {
    /// Linearizable: sees every write that was acknowledged before the read began (ReadIndex, thesis §6.4).
    Linearizable,
    /// Reads the local state of the contacted node, which may be out of date.
    Stale,
    /// Linearizable, but served by the contacted node, which gets only the read index from the leader.
    Follower,
}

/// A write operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteOp {
    /// Set the value.
    Put(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Add bytes to the end of the value; an absent one counts as empty.
    Append(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Remove the key.
    Delete,
    /// Set the value if the present one is as expected.
    Cas {
        /// The expected value, or `None` if the key must be absent.
        #[serde(with = "serde_bytes")]
        expected: Option<Vec<u8>>,
        /// The value to set.
        #[serde(with = "serde_bytes")]
        new: Vec<u8>,
    },
    /// Run a transaction: the bytes of a [`Txn`](super::txn::Txn), whose first key is the key of the write.
    Txn(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// The answer to the request with this id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Id of the request.
    pub id: u64,
    /// The node that answers.
    pub node: NodeId,
    /// The answer.
    pub reply: Reply,
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// To [`RequestBody::Status`].
    Status(Box<NodeStatus>),
    /// To [`RequestBody::OpenSession`].
    SessionOpened(SessionId),
    /// To [`RequestBody::Read`]: the value and its version, or `None` where the key is absent.
    Value(#[serde(with = "found")] Option<(Vec<u8>, Version)>),
    /// To [`RequestBody::Write`]: done.
    Written {
        /// The version that this write made.
        created: Version,
        /// The version that it replaced; `None`: the key was absent.
        replaced: Option<Version>,
    },
    /// To a compare-and-set: the value was not as expected, nothing was changed. Final, also for retries.
    CasFailed {
        /// The actual value and its version, or `None` if the key was absent.
        #[serde(with = "found")]
        found: Option<(Vec<u8>, Version)>,
    },
    /// Nothing happened and nothing will.
    Refused(RefusalReason),
    /// The request was accepted, but its outcome is unknown.
    Unknown,
    /// To [`RequestBody::ChangeMembers`].
    Members {
        /// Whether the change is committed rather than in progress.
        done: bool,
    },
    /// To [`RequestBody::Transfer`]: the transfer is in progress or complete.
    Transferring {
        /// The transferee.
        to: NodeId,
    },
    /// To [`RequestBody::Configuration`] and [`RequestBody::Watch`].
    Configuration(Box<Configuration>),
    /// To [`RequestBody::Admin`].
    Decided(Decision),
    /// To a transaction: done.
    Txn {
        /// Whether all comparisons held.
        succeeded: bool,
        /// The version of all its writes.
        created: Version,
        /// The result of each operation in the executed branch.
        results: Vec<TxnResult>,
    },
    /// To [`RequestBody::Changes`].
    Changes {
        /// All matching changes from the requested mark to `upto`, in order.
        changes: Vec<Change>,
        /// The position to resume from.
        upto: Mark,
    },
    /// To [`RequestBody::Scan`].
    Page(Box<ScanPage>),
    /// To [`RequestBody::Usage`].
    Usage(Box<Usage>),
}

/// Why an attempt had no effect. An earlier attempt of the same request may still have had one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RefusalReason {
    /// This node does not lead the group.
    #[error("{}", not_leader(*group, leader.as_ref()))]
    NotLeader {
        /// The group that owns the shard.
        group: GroupId,
        /// The leader and its address, if known.
        leader: Option<(NodeId, String)>,
    },
    /// A queue is full: try again a little later.
    #[error("busy")]
    Busy,
    /// The shard is not owned by any group on this node.
    #[error("shard {shard} is not here")]
    WrongGroup {
        /// The shard of the key.
        shard: ShardId,
    },
    /// No such session: never opened, or expired. Open another.
    #[error("session unknown or expired")]
    SessionUnknown,
    /// The client has already settled this sequence number.
    #[error("sequence number is in the past")]
    SequencePast,
    /// A key, a value, or the value that an append would make is too long.
    #[error("{what} of {bytes} bytes, the limit is {limit}")]
    TooLong {
        /// `key` or `value`.
        what: String,
        /// How long it is or would be.
        bytes: u64,
        /// The limit.
        limit: u64,
    },
    /// The node takes no writes for now because its disk is full.
    #[error("disk full")]
    DiskFull,
    /// The node is about to stop.
    #[error("stopping")]
    Stopping,
    /// The sequence number is too far beyond the settled ones: wait for answers first.
    #[error("more than {limit} pending writes in one session")]
    WindowFull {
        /// [`SESSION_WINDOW_MAX`].
        limit: u64,
    },
    /// Another membership change is in progress, the leader is new, or it has yet to hear from a majority of the
    /// new configuration. Retry later.
    #[error("another change of members is in progress, or too few of the remaining members are reachable")]
    MembersBusy,
    /// The request is invalid, for this reason.
    #[error("{0}")]
    Unfit(String),
    /// The shard is frozen for migration. Retry shortly.
    #[error("shard {shard} is being handed over")]
    Frozen {
        /// The shard of the key.
        shard: ShardId,
    },
    /// The shard was owned here, and is another group's now.
    #[error("shard {shard} has moved to {group}")]
    Moved {
        /// The shard of the key.
        shard: ShardId,
        /// Its epoch at that group. A later epoch takes precedence.
        epoch: u64,
        /// The group.
        group: GroupId,
    },
    /// Changes after the requested mark are no longer retained.
    #[error("changes of shard {shard} before {oldest} are no longer retained")]
    Compacted {
        /// The shard.
        shard: ShardId,
        /// The oldest position that can be resumed from.
        oldest: Mark,
    },
}

impl RefusalReason {
    /// The refusal of an invalid request.
    #[must_use]
    pub fn invalid(reason: impl Into<String>) -> Self {
        RefusalReason::Unfit(reason.into())
    }
}

/// Formats `NotLeader`. A lasting lack of a leader means that no majority is up.
fn not_leader(group: GroupId, leader: Option<&(NodeId, String)>) -> String {
    match leader {
        Some(_) => format!("not the leader of {group}"),
        None => format!("knows no leader of {group}: is a majority up?"),
    }
}

/// A value and its version, the value as one run of bytes.
pub(super) mod found {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use serde_bytes::{ByteBuf, Bytes};

    use super::Version;

    pub(in crate::wire) fn serialize<S: Serializer>(
        found: &Option<(Vec<u8>, Version)>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        found.as_ref().map(|(value, version)| (Bytes::new(value), version)).serialize(serializer)
    }

    pub(in crate::wire) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<(Vec<u8>, Version)>, D::Error> {
        let found: Option<(ByteBuf, Version)> = Deserialize::deserialize(deserializer)?;
        Ok(found.map(|(value, version)| (value.into_vec(), version)))
    }
}

/// A node's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// Its data directory.
    pub directory: DirectoryId,
    /// Version of the build.
    pub version: String,
    /// Milliseconds since it started.
    pub uptime_ms: u64,
    /// Bytes of the log on disk.
    pub log_disk_bytes: u64,
    /// Number of the newest configuration that it knows.
    pub configuration: u64,
    /// Its groups, by ascending id.
    pub groups: Vec<GroupStatus>,
}

/// The status of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupStatus {
    /// The group.
    pub group: GroupId,
    /// The replica's role.
    pub role: RoleName,
    /// Current term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// Whether the group is quiesced.
    pub is_quiesced: bool,
    /// Corrupt entries not yet repaired. A corrupt snapshot counts as one.
    pub lost: u64,
    /// Highest index known to be committed.
    pub commit: u64,
    /// Highest index applied.
    pub applied: u64,
    /// First index still in the log, after the snapshot.
    pub first: u64,
    /// Last index in the log.
    pub last: u64,
    /// Bytes of the commands in the log.
    pub log_bytes: u64,
    /// Index of the newest snapshot, 0 if none.
    pub snapshot: u64,
    /// Its length in bytes.
    pub snapshot_bytes: u64,
    /// Checksum of the whole replicated state at `applied`: equal on all replicas at the same `applied`.
    pub digest: u64,
    /// Shards that it owns; of the controller: 0.
    pub shards: u64,
    /// Keys in the state.
    pub keys: u64,
    /// Open client sessions.
    pub sessions: u64,
    /// The group's members, by ascending id, with their addresses.
    pub members: Vec<(NodeId, String)>,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The old voters of a joint configuration; otherwise empty.
    pub outgoing: Vec<NodeId>,
    /// The non-voting members.
    pub learners: Vec<NodeId>,
    /// On a leader, each follower's progress by ascending id; otherwise empty.
    pub peers: Vec<PeerStatus>,
    /// The migrations in progress, by ascending shard.
    pub moves: Vec<MoveStatus>,
}

/// A migration as seen by its donor or recipient.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStatus {
    /// The shard.
    pub shard: ShardId,
    /// The migration.
    pub id: MoveId,
    /// The stage.
    pub stage: MoveStage,
    /// The other group.
    pub other: GroupId,
    /// Keys of the shard that are here.
    pub keys: u64,
}

/// A migration's stage in one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MoveStage {
    /// The donor serves and copies the shard.
    Leaving,
    /// The donor has stopped serving the shard.
    Frozen,
    /// The recipient is importing the shard.
    Arriving,
}

/// How a leader sees another member of its group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The other member.
    pub node: NodeId,
    /// Highest index known to be durable there.
    pub matched: u64,
    /// Next index to send.
    pub next: u64,
    /// The replication mode.
    pub mode: PeerMode,
    /// Appends or snapshot chunks in flight.
    pub in_flight: u64,
    /// Milliseconds since anything was heard of it in this term.
    pub heard_ms: u64,
}

/// How a leader sends to another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PeerMode {
    /// The match point is unknown: one message at a time.
    Probe,
    /// Messages are pipelined.
    Replicate,
    /// The follower needs compacted entries.
    Snapshot,
}

/// A replica's role (Figure 4 of the Raft paper).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the paper's own names")]
pub enum RoleName {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}
