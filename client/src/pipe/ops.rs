//! The slot table of pending operations. An operation's id changes whenever it is sent or parked, which
//! invalidates late replies and stale queue entries.

use std::time::{Duration, Instant};

use super::links::LinkId;
use crate::error::ClientError;
use crate::retry::RetryState;
use crate::wire::{
    Interest, KEY_BYTES_MAX, Mark, NodeId, ReadLevel, Reply, RequestBody, SessionId, ShardId,
    VALUE_BYTES_MAX, WriteOp,
};

/// Maximum pending operations, far above a node's limit of 1,000 per connection.
pub const OPERATIONS_MAX: usize = 1 << SLOT_BITS;

const SLOT_BITS: u32 = 16;
const SLOT_MASK: u64 = (1 << SLOT_BITS) - 1;

/// An operation to submit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Read a key.
    Read {
        /// The key.
        key: Vec<u8>,
        /// The consistency level.
        level: ReadLevel,
    },
    /// Write a key.
    Write {
        /// The key.
        key: Vec<u8>,
        /// The modification.
        op: WriteOp,
    },
    /// Wait for changes to a shard's keys.
    Watch {
        /// The shard.
        shard: ShardId,
        /// The keys to watch.
        of: Interest,
        /// Return changes after this position; `None` returns the current position.
        behind: Option<Mark>,
    },
}

/// A completed operation.
#[derive(Debug)]
pub struct Done {
    /// The token given at submission.
    pub token: u64,
    /// The operation itself, so that its buffers can be used again.
    pub operation: Operation,
    /// The answering node and its reply, whose type matches the operation; or the error.
    pub outcome: Result<(NodeId, Reply), ClientError>,
}

/// An operation's current id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OpId(pub(super) u64);

impl OpId {
    /// Increases with every id issued.
    pub(super) fn serial(self) -> u64 {
        self.0 >> SLOT_BITS
    }

    /// The slot index.
    pub(super) fn slot(self) -> usize {
        usize::try_from(self.0 & SLOT_MASK).expect("16 bits")
    }
}

/// The origin of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Submitted by the caller with this token.
    Submitted(u64),
    /// Internal: opens a session for this shard.
    Session(ShardId),
}

/// The state of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// In a queue: ready to go on, or waiting for a connection or a session.
    Queued,
    /// An attempt is in progress.
    Sent { link: LinkId, at: Instant, reply_timeout: Duration },
    /// Backing off before the next attempt.
    Paused { until: Instant },
}

/// An operation in progress.
#[derive(Debug)]
pub(super) struct Op {
    pub(super) id: OpId,
    pub(super) purpose: Purpose,
    pub(super) body: RequestBody,
    /// The key's shard, once the shard count is known.
    pub(super) shard: Option<ShardId>,
    /// Session and sequence number of a write, once it has them: the same on every retry.
    pub(super) number: Option<(SessionId, u64)>,
    pub(super) retry: RetryState,
    pub(super) stage: Stage,
}

/// All pending operations.
#[derive(Debug, Default)]
pub(super) struct Ops {
    slots: Vec<Option<Op>>,
    free: Vec<usize>,
    serial: u64,
    /// The number of operations submitted by the caller.
    submitted: usize,
}

impl Ops {
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// The number of operations submitted by the caller.
    pub(super) fn submitted(&self) -> usize {
        self.submitted
    }

    /// The number of slots, including empty ones.
    pub(super) fn slots(&self) -> usize {
        self.slots.len()
    }

    /// The number given out last.
    pub(super) fn serial(&self) -> u64 {
        self.serial
    }

    pub(super) fn add(&mut self, purpose: Purpose, body: RequestBody, retry: RetryState) -> OpId {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let id = self.fresh(slot);
        self.submitted += usize::from(matches!(purpose, Purpose::Submitted(_)));
        let op = Op { id, purpose, body, shard: None, number: None, retry, stage: Stage::Queued };
        self.slots[slot] = Some(op);
        id
    }

    /// The operation that has this number now.
    pub(super) fn find(&mut self, id: OpId) -> Option<&mut Op> {
        self.slots.get_mut(id.slot())?.as_mut().filter(|op| op.id == id)
    }

    /// The operation with this number, which must exist.
    pub(super) fn expect(&mut self, id: OpId) -> &mut Op {
        self.find(id).expect("an operation stays until it is finished")
    }

    pub(super) fn at(&self, slot: usize) -> Option<&Op> {
        self.slots.get(slot)?.as_ref()
    }

    /// Assigns a new id and stage.
    pub(super) fn renew(&mut self, id: OpId, stage: Stage) -> OpId {
        let fresh = self.fresh(id.slot());
        let op = self.expect(id);
        (op.id, op.stage) = (fresh, stage);
        fresh
    }

    pub(super) fn remove(&mut self, id: OpId) -> Op {
        let slot = &mut self.slots[id.slot()];
        assert!(slot.as_ref().is_some_and(|op| op.id == id), "an operation is finished once");
        let op = slot.take().expect("checked above");
        self.free.push(id.slot());
        self.submitted -= usize::from(matches!(op.purpose, Purpose::Submitted(_)));
        op
    }

    fn fresh(&mut self, slot: usize) -> OpId {
        self.serial += 1;
        OpId((self.serial << SLOT_BITS) | u64::try_from(slot).expect("16 bits"))
    }
}

impl From<Operation> for RequestBody {
    /// A write's session and sequence number are filled in later.
    fn from(operation: Operation) -> RequestBody {
        match operation {
            Operation::Read { key, level } => RequestBody::Read { key, level },
            Operation::Watch { shard, of, behind } => RequestBody::Changes { shard, of, behind },
            Operation::Write { key, op } => {
                RequestBody::Write { session: SessionId(0), sequence: 0, settled: 0, key, op }
            }
        }
    }
}

impl Operation {
    /// Asserts the key and value size limits.
    pub(super) fn check(&self) {
        let value_bytes = match self {
            Operation::Read { .. } | Operation::Watch { .. } => 0,
            Operation::Write { op, .. } => match op {
                WriteOp::Put(value) | WriteOp::Append(value) => value.len(),
                WriteOp::Delete => 0,
                WriteOp::Cas { expected, new } => expected.as_ref().map_or(0, Vec::len).max(new.len()),
                // Checked when the transaction was encoded.
                WriteOp::Txn(_) => 0,
            },
        };
        let key = match self {
            Operation::Read { key, .. } | Operation::Write { key, .. } => key,
            Operation::Watch { of, .. } => of.bytes(),
        };
        assert!(key.len() <= KEY_BYTES_MAX, "a key of {} bytes, the limit is {KEY_BYTES_MAX}", key.len());
        assert!(
            value_bytes <= VALUE_BYTES_MAX,
            "a value of {value_bytes} bytes, the limit is {VALUE_BYTES_MAX}"
        );
    }

    /// Recovers the submitted operation from its request.
    pub(super) fn of(body: RequestBody) -> Operation {
        match body {
            RequestBody::Read { key, level } => Operation::Read { key, level },
            RequestBody::Write { key, op, .. } => Operation::Write { key, op },
            RequestBody::Changes { shard, of, behind } => Operation::Watch { shard, of, behind },
            other => unreachable!("{other:?} is never submitted"),
        }
    }
}
