//! The work that a replica asks of its driver. The fields encode the required order.
//!
//! ```text
//!   send_now ──▶ (at any time)
//!   persist ───▶ one durable write ──▶ persisted(ticket) ──▶ the next Ready
//!   send_after_persist ──────────────▶ only after persist is durable
//!   events ────▶ at once, in order: they are committed, and durable here already
//! ```

use ordeal_client::wire::NodeId;
use serde::{Deserialize, Serialize};

use super::{Entry, Index, LogId, Message, Snapshot, Term};

/// A batch of work. The driver does the fields in the order above and reports `persist` by its ticket.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ready {
    /// Messages that may be sent before anything is written (thesis §10.2.1).
    pub send_now: Vec<(NodeId, Message)>,
    /// To be made durable, all of it in order, before `send_after_persist` leaves.
    pub persist: Option<Persist>,
    /// Messages to send only after `persist` and all earlier writes are durable.
    pub send_after_persist: Vec<(NodeId, Message)>,
    /// Events for the state machine and its waiting clients, in order.
    pub events: Vec<Event>,
}

impl Ready {
    /// Whether there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let Ready { send_now, persist, send_after_persist, events } = self;
        send_now.is_empty() && persist.is_none() && send_after_persist.is_empty() && events.is_empty()
    }
}

/// Number of a write: grows by one with each `Persist` of this member since it started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Ticket(pub u64);

/// One durable write, in this order: hard state, snapshot, truncation, entries, repairs. A snapshot replaces
/// the log through its last entry, or the whole log if the log lacks that entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Persist {
    /// Names this write in `persisted`.
    pub ticket: Ticket,
    /// Term and vote, when one changed.
    pub hard_state: Option<HardState>,
    /// A snapshot, taken here or received.
    pub snapshot: Option<Snapshot>,
    /// Everything from this index on is removed, before `entries` are appended.
    pub truncate_from: Option<Index>,
    /// Entries to append, contiguous with the log.
    pub entries: Vec<Entry>,
    /// Replacements for corrupt entries. Later entries are kept.
    pub repairs: Vec<Entry>,
    /// The first index still needed after this write. Earlier entries may be deleted.
    pub first: Index,
}

/// Term and vote (Figure 2, "Persistent state on all servers"). Durable before any message relies on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HardState {
    /// Latest term seen.
    pub term: Term,
    /// The vote cast in that term.
    pub vote: Option<NodeId>,
}

/// An event for the state machine or its waiting clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A committed entry: apply it.
    Apply(Entry),
    /// A snapshot that replaces the whole state. No entry follows until `installed` is called.
    Install(Snapshot),
    /// This read may be answered from the state as it is now (ReadIndex, thesis §6.4).
    ReadReady {
        /// As given to `read`.
        token: u64,
    },
    /// The read could not be confirmed and should be retried elsewhere.
    ReadFailed {
        /// As given to `read`.
        token: u64,
    },
    /// The role, term or known leader changed. Unapplied proposals of earlier terms now have an unknown
    /// outcome.
    Role {
        /// The new role.
        role: Role,
        /// The current term.
        term: Term,
        /// The leader, if known.
        leader: Option<NodeId>,
    },
}

/// A replica's role (Figure 4; the pre-candidate is from thesis §9.6).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "these are the Raft paper's names")]
pub enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// Why a proposal or read was refused. Nothing was appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if heard recently.
        leader: Option<NodeId>,
    },
    /// A limit of [`super::Config`] is reached.
    #[error("busy")]
    Busy,
}

/// A replica's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// Role.
    pub role: Role,
    /// Current term.
    pub term: Term,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// Highest index known to be committed.
    pub commit: Index,
    /// Highest index delivered in [`Event::Apply`] or installed from a snapshot.
    pub applied: Index,
    /// First index in the log.
    pub first: Index,
    /// Last entry of the log.
    pub last: LogId,
    /// Last entry of the newest snapshot.
    pub snapshot: LogId,
    /// Corrupt entries not yet repaired. A corrupt snapshot counts as one.
    pub lost: usize,
    /// Bytes of the commands in the log.
    pub log_bytes: usize,
    /// Whether the group is quiesced.
    pub is_quiesced: bool,
}
