//! Raft messages (Figures 2 and 13). A message owns or immutably shares its data, all of which was read at
//! one instant.

use std::sync::Arc;

use ordeal_client::wire::Kind;
use serde::{Deserialize, Serialize};

use super::{Entry, Index, LogId, Membership, Term, shared_bytes};

/// A message between two members. The term is the sender's, except in a pre-vote (thesis §9.6): there it is
/// the term that the sender would campaign in, and the receiver does not adopt it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// Requests a vote (§5.2) or a pre-vote (thesis §9.6).
    RequestVote {
        /// Term of the (would-be) candidacy.
        term: Term,
        /// Last entry of the candidate's log.
        last: LogId,
        /// Whether this is a pre-vote.
        pre: bool,
        /// Whether this is a leadership transfer (thesis §3.10), which overrides leader stickiness.
        is_transfer: bool,
    },
    /// Answer to a `RequestVote`.
    RequestVoteReply {
        /// The voter's term; for a granted pre-vote, the term that was asked for.
        term: Term,
        /// Term of the request that this answers.
        request_term: Term,
        /// Whether it was a pre-vote.
        pre: bool,
        /// Whether the vote is granted.
        granted: bool,
    },
    /// Replicate (§5.3). Entries are contiguous from `previous.index + 1` on.
    AppendEntries {
        /// Leader's term.
        term: Term,
        /// The entry before `entries`.
        previous: LogId,
        /// The entries to append.
        entries: Vec<Entry>,
        /// Leader's commit index.
        commit: Index,
    },
    /// Reply to `AppendEntries`. A match is reported only once it is durable.
    AppendEntriesReply {
        /// Follower's term.
        term: Term,
        /// Match or conflict.
        result: AppendResult,
    },
    /// Asserts leadership (§5.2). Separate from `AppendEntries` so that it is small, can be coalesced and
    /// carries the read round.
    Heartbeat {
        /// Leader's term.
        term: Term,
        /// Commit index, never beyond what this follower is known to match.
        commit: Index,
        /// Number of this broadcast; confirms all reads of this and earlier rounds (thesis §6.4; etcd-io/raft
        /// PR 397).
        round: u64,
        /// Whether the leader proposes to quiesce the group.
        rest: bool,
    },
    /// Answer to `Heartbeat`.
    HeartbeatReply {
        /// Follower's term.
        term: Term,
        /// Round of the heartbeat answered.
        round: u64,
        /// Whether the follower has quiesced.
        rest: bool,
        /// Ticks for which the follower withholds its vote after the heartbeat; 0 if it has leases disabled.
        promise: u32,
    },
    /// A snapshot chunk (Figure 13).
    InstallSnapshot {
        /// Leader's term.
        term: Term,
        /// Last entry covered by the whole snapshot.
        last: LogId,
        /// The configuration at that entry.
        membership: Arc<Membership>,
        /// Bytes of the whole snapshot.
        total_bytes: u64,
        /// Where `data` begins.
        offset: u64,
        /// The chunk.
        #[serde(with = "shared_bytes")]
        data: Arc<[u8]>,
    },
    /// Answer to `InstallSnapshot`: how far the follower has got.
    InstallSnapshotReply {
        /// Follower's term.
        term: Term,
        /// Last entry covered by the snapshot in question.
        last: LogId,
        /// Contiguous bytes received, which is the offset of the next chunk. `total_bytes` once installed.
        received: u64,
        /// Whether the snapshot is complete and durable.
        installed: bool,
    },
    /// Asks the target of a leadership transfer to campaign at once (thesis §3.10).
    TimeoutNow {
        /// Leader's term.
        term: Term,
    },
    /// Requests copies of entries that are corrupt on the sender's disk (see `repair`).
    Fetch {
        /// Sender's term.
        term: Term,
        /// The first lost entries, by ascending index.
        ids: Vec<LogId>,
        /// The last entry of the sender's snapshot, if that is corrupt.
        state: Option<LogId>,
    },
    /// Reply to `Fetch`. An intact leader sends `AppendEntries` or a snapshot instead.
    Fetched {
        /// Sender's term, durable there.
        term: Term,
        /// The requested entries that the sender has, up to the message limit.
        entries: Vec<Entry>,
        /// The requested ids that are not in the sender's log, not even as lost entries.
        absent: Vec<LogId>,
        /// The last entry and configuration of the sender's snapshot, if it has compacted a requested entry.
        covered: Option<(LogId, Arc<Membership>)>,
    },
    /// Asks the leader for a read index (thesis §6.4).
    ReadIndex {
        /// Follower's term.
        term: Term,
        /// Identifies the request among this follower's.
        number: u64,
    },
    /// Reply to `ReadIndex`, sent once the leader has confirmed its leadership.
    ReadIndexReply {
        /// Leader's term.
        term: Term,
        /// The request's number.
        number: u64,
        /// The read index.
        index: Index,
        /// Leader's commit index, never beyond what this follower is known to match.
        commit: Index,
    },
}

/// The result of an `AppendEntries`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResult {
    /// The follower's log matches the leader's up to here, durably. Computed from the request, never from the
    /// log's end.
    Matched {
        /// previous.index + number of entries of the request.
        upto: Index,
    },
    /// The follower has another entry, or none, at `previous` (fast backtracking, end of §5.3).
    Conflict {
        /// `previous.index` of the request.
        previous: Index,
        /// The follower's last entry whose term is at most `previous.term`. No later entry can match.
        hint: LogId,
    },
}

impl Message {
    /// The kind in the public header.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Message::RequestVote { .. } => Kind::RequestVote,
            Message::RequestVoteReply { .. } => Kind::RequestVoteReply,
            Message::AppendEntries { .. } => Kind::AppendEntries,
            Message::AppendEntriesReply { .. } => Kind::AppendEntriesReply,
            Message::Heartbeat { .. } => Kind::Heartbeat,
            Message::HeartbeatReply { .. } => Kind::HeartbeatReply,
            Message::InstallSnapshot { .. } => Kind::InstallSnapshot,
            Message::InstallSnapshotReply { .. } => Kind::InstallSnapshotReply,
            Message::TimeoutNow { .. } => Kind::TimeoutNow,
            Message::ReadIndex { .. } => Kind::ReadIndex,
            Message::ReadIndexReply { .. } => Kind::ReadIndexReply,
            Message::Fetch { .. } => Kind::Fetch,
            Message::Fetched { .. } => Kind::Fetched,
        }
    }

    /// The message's term.
    #[must_use]
    pub fn term(&self) -> Term {
        match *self {
            Message::RequestVote { term, .. }
            | Message::RequestVoteReply { term, .. }
            | Message::AppendEntries { term, .. }
            | Message::AppendEntriesReply { term, .. }
            | Message::Heartbeat { term, .. }
            | Message::HeartbeatReply { term, .. }
            | Message::InstallSnapshot { term, .. }
            | Message::InstallSnapshotReply { term, .. }
            | Message::TimeoutNow { term }
            | Message::ReadIndex { term, .. }
            | Message::ReadIndexReply { term, .. }
            | Message::Fetch { term, .. }
            | Message::Fetched { term, .. } => term,
        }
    }
}
