//! The engine's inputs and outputs.

use std::collections::BTreeMap;
use std::sync::Arc;

use ordeal_client::wire::{Answer, GroupId, NodeId, Request};

use super::state::State;
use crate::mover::Envelope;
use crate::raft::{LogId, Membership, Message, Persist, Snapshot};
use crate::shard::Leftover;

/// A client's connection, numbered by the server; never used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientKey(pub u64);

/// Number of a batch of writes: grows by one with each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BatchTicket(pub u64);

/// An external event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Advances time by one tick.
    Tick,
    /// Time has passed for which no ticks will be delivered.
    TicksLost,
    /// A Raft message.
    Peer {
        /// The sender.
        from: NodeId,
        /// The group.
        group: GroupId,
        /// The message.
        message: Message,
    },
    /// A migration message from another group's leader.
    Envelope {
        /// The sender.
        from: NodeId,
        /// The target group.
        group: GroupId,
        /// The message.
        envelope: Box<Envelope>,
    },
    /// A controller command from a group's leader. It is validated before use.
    Control(Arc<[u8]>),
    /// A node-level heartbeat, for all quiesced groups.
    NodeHeartbeat(NodeId),
    /// A large message to or from this peer is in transit and blocks the connection.
    LongMessage(NodeId),
    /// The connection from or to a member was closed: a hint that it may be dead, and no proof.
    PeerClosed(NodeId),
    /// A connection to this peer was established.
    PeerUp(NodeId),
    /// A client request.
    Request {
        /// The client's connection.
        from: ClientKey,
        /// The request.
        request: Request,
    },
    /// A client disconnected.
    ClientGone(ClientKey),
    /// A batch is durable, and with it all batches before it.
    Persisted(BatchTicket),
    /// The node is about to stop and should transfer its leaderships.
    TransferLeaderships,
    /// The disk has no space for more entries, but still some for votes.
    DiskFull,
    /// The disk has space again.
    DiskHasSpace,
    /// A [`SnapshotJob`] has finished.
    SnapshotTaken(TakenSnapshot),
    /// The group's [`SnapshotJob`] ran out of space, so its log is not compacted.
    SnapshotGivenUp(GroupId),
    /// A [`StoreJob`] has finished.
    SnapshotStored(StoredSnapshot),
    /// A [`RestoreJob`] has finished.
    SnapshotRestored(Restored),
}

impl Input {
    /// A migration message for `group`.
    #[must_use]
    pub fn envelope(from: NodeId, group: GroupId, envelope: Box<Envelope>) -> Self {
        Input::Envelope { from, group, envelope }
    }
}

/// An action for the driver. A `Send` need not wait for any `Persist`: messages that depend on a write are
/// emitted only after `Input::Persisted`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Send a Raft message.
    Send {
        /// The recipient.
        to: NodeId,
        /// The group.
        group: GroupId,
        /// The message.
        message: Message,
    },
    /// Send a migration message to another group's leader.
    Envelope {
        /// A node that leads the group or may know its leader.
        to: NodeId,
        /// The target group.
        group: GroupId,
        /// The message.
        envelope: Box<Envelope>,
    },
    /// Send a command to the controller.
    Control {
        /// The controller's leader.
        to: NodeId,
        /// The encoded command.
        command: Arc<[u8]>,
    },
    /// [`Engine::welcome`](super::Engine::welcome) has changed.
    Welcome,
    /// Drop this, on any thread: it may be large.
    Discard(Leftover),
    /// Send a node-level heartbeat.
    NodeHeartbeat {
        /// The recipient.
        to: NodeId,
    },
    /// The members of this node's groups have changed; keep connections to these.
    Members(BTreeMap<NodeId, String>),
    /// Make durable, in order, with one sync for all groups.
    Persist(Batch),
    /// Turn a state into a snapshot, on any thread, and give it back as `Input::SnapshotTaken`.
    TakeSnapshot(SnapshotJob),
    /// Store a received snapshot, on any thread, and report `Input::SnapshotStored`. A later batch refers to
    /// it.
    StoreSnapshot(StoreJob),
    /// Turn a snapshot of a leader into a state, on any thread, and give it back as
    /// `Input::SnapshotRestored`.
    RestoreSnapshot(RestoreJob),
    /// Answer a client.
    Reply {
        /// The client's connection.
        to: ClientKey,
        /// The reply.
        answer: Answer,
    },
}

impl Output {
    /// A migration message to send to `group` by way of the node `to`.
    pub(crate) fn envelope(to: NodeId, group: GroupId, envelope: Envelope) -> Self {
        Output::Envelope { to, group, envelope: Box::new(envelope) }
    }
}

/// A copy of a group's state, to be serialized in the background. A group has one such job at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotJob {
    pub(super) group: GroupId,
    pub(super) last: LogId,
    pub(super) membership: Arc<Membership>,
    /// Boxed to keep the input and output enums small.
    pub(super) state: Box<State>,
    /// Size estimate: the last snapshot plus the entries since.
    pub(super) about_bytes: u64,
    /// Whether the snapshot is too large to keep in memory.
    pub(super) is_long: bool,
}

/// The result of a [`SnapshotJob`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakenSnapshot {
    /// The group.
    pub group: GroupId,
    /// The snapshot.
    pub snapshot: Snapshot,
    /// Length of its state.
    pub bytes: u64,
}

impl SnapshotJob {
    /// Serializes the state in memory. The caller may store the file before returning the result, which keeps
    /// that write off the WAL's thread.
    #[must_use]
    pub fn run(self) -> TakenSnapshot {
        let data = self.state.snapshot(usize::try_from(self.about_bytes).unwrap_or(0));
        let bytes = data.len() as u64;
        TakenSnapshot { snapshot: Snapshot { data: Some(data.into()), ..self.head() }, ..self.written(bytes) }
    }

    /// Whether the snapshot is too large for memory, and must be streamed to disk before it is reported.
    #[must_use]
    pub fn is_long(&self) -> bool {
        self.is_long
    }

    /// The job's group.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The snapshot without its data.
    #[must_use]
    pub fn head(&self) -> Snapshot {
        Snapshot { last: self.last, membership: Arc::clone(&self.membership), data: None }
    }

    /// Streams the serialized state to `take`.
    pub fn stream_state(&self, take: &mut dyn FnMut(&[u8])) {
        self.state.snapshot_in_pieces(take);
    }

    /// The result after `bytes` of state were streamed to disk.
    #[must_use]
    pub fn written(&self, bytes: u64) -> TakenSnapshot {
        TakenSnapshot { group: self.group, snapshot: self.head(), bytes }
    }
}

/// A received snapshot, to be made durable in the background. A group has one such job at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreJob {
    /// The group.
    pub group: GroupId,
    /// The snapshot.
    pub snapshot: Snapshot,
}

/// The result of a [`StoreJob`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredSnapshot {
    pub(super) group: GroupId,
    pub(super) last: LogId,
}

impl StoreJob {
    /// The result to report once the snapshot is durable.
    #[must_use]
    pub fn done(&self) -> StoredSnapshot {
        StoredSnapshot { group: self.group, last: self.snapshot.last }
    }
}

/// A durable received snapshot, to be decoded in the background. A group has one such job at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreJob {
    pub(super) group: GroupId,
    pub(super) snapshot: Snapshot,
}

/// The result of a [`RestoreJob`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    pub(super) group: GroupId,
    pub(super) last: LogId,
    /// Length of the snapshot.
    pub(super) bytes: u64,
    pub(super) state: Box<State>,
}

impl RestoreJob {
    /// Decodes the snapshot.
    ///
    /// # Panics
    /// If it is invalid. It has already replaced the log, so the node cannot continue.
    #[must_use]
    pub fn run(self) -> Restored {
        let RestoreJob { group, snapshot } = self;
        let (last, data) = (snapshot.last, snapshot.state());
        let state = State::restore(group, data).unwrap_or_else(|error| {
            panic!("cannot restore snapshot {last} from the leader of {group}: {error}")
        });
        assert!(state.applied() == last.index, "a snapshot's state matches its last entry");
        Restored { group, last, bytes: data.len() as u64, state: Box::new(state) }
    }
}

/// One turn's writes of all groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Names this batch in `Input::Persisted`.
    pub ticket: BatchTicket,
    /// The writes, by ascending group.
    pub groups: Vec<(GroupId, Persist)>,
}
