//! The commands in a data group's log.
//!
//! ```text
//!   command  :=  version u8 | head | payload
//!   head     :=  which command, its numbers, and the lengths of what the payload holds; by the codec of the wire
//!   payload  :=  key … | value …                   of a put or an append
//!             |  key …                             of a delete
//!             |  key … | expected … | new …        of a compare-and-set
//!             |  key … | transaction …             of a transaction, see `wire::txn`
//!             |  chunk …                           of a migration step
//! ```
//!
//! Keys and values come last and unencoded, so that the state can share a put's bytes with the log.

use std::sync::Arc;

use ordeal_client::wire::{self, DecodeError, GroupId, MoveId, SessionId, ShardId};
use serde::{Deserialize, Serialize};

use super::moving::{Seal, Step};
use crate::kv::Op;

/// Version of the encoding: the first byte of every command.
pub const COMMAND_VERSION: u8 = 3;

/// Upper bound on a command's size without its keys and values.
const COMMAND_BYTES: usize = 64;

/// A change of a data group's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command<'a> {
    /// Open a session in a shard; it is named after the index of this entry.
    OpenSession {
        /// The shard.
        shard: ShardId,
    },
    /// Write a key, exactly once.
    Write {
        /// The shard of the key.
        shard: ShardId,
        /// The client's session.
        session: SessionId,
        /// The write's sequence number.
        sequence: u64,
        /// The client will not retry writes up to this number.
        settled: u64,
        /// The key.
        key: &'a [u8],
        /// The modification.
        op: Op<'a>,
    },
    /// A step of a migration.
    Move {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
        /// The step.
        step: Step<'a>,
    },
}

/// A command without its payload. New variants go to the end, as the encoding numbers them.
#[derive(Serialize, Deserialize)]
enum Head {
    OpenSession { shard: ShardId },
    Write { shard: ShardId, session: SessionId, sequence: u64, settled: u64, key: usize, op: OpHead },
    Move { shard: ShardId, id: MoveId, step: StepHead },
}

/// A step with only the length of its chunk.
#[derive(Serialize, Deserialize)]
enum StepHead {
    ExportBegin { epoch: u64, to: GroupId },
    Freeze,
    ExportDone,
    ExportCancel,
    Unfreeze,
    ImportBegin { epoch: u64, from: GroupId },
    Chunk { bytes: usize },
    Adopt { seal: Seal, bytes: usize },
    Refuse { epoch: u64 },
}

/// The lengths of an operation's values.
#[derive(Serialize, Deserialize)]
enum OpHead {
    Put(usize),
    Append(usize),
    Delete,
    Cas { expected: Option<usize>, new: usize },
    Txn(usize),
}

/// Why a command cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// Unsupported format version.
    #[error("command of version {found}, this build reads {COMMAND_VERSION}")]
    Version {
        /// Its first byte.
        found: u8,
    },
    /// The command is empty.
    #[error("empty command")]
    Empty,
    /// The head does not decode.
    #[error(transparent)]
    Head(#[from] DecodeError),
    /// The payload's length differs from the header's.
    #[error("payload of {found} bytes does not match its header")]
    Payload {
        /// Its length.
        found: usize,
    },
}

impl<'a> Command<'a> {
    /// Encodes the command.
    #[must_use]
    pub fn encode(&self) -> Arc<[u8]> {
        let (head, payload) = self.parts();
        let mut bytes =
            Vec::with_capacity(COMMAND_BYTES + payload.iter().map(|part| part.len()).sum::<usize>());
        bytes.push(COMMAND_VERSION);
        wire::encode_into(&head, &mut bytes);
        payload.iter().for_each(|part| bytes.extend_from_slice(part));
        bytes.into()
    }

    /// Decodes the output of [`Command::encode`].
    ///
    /// # Errors
    /// If the bytes are not a valid command.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, CommandError> {
        let (&version, body) = bytes.split_first().ok_or(CommandError::Empty)?;
        if version != COMMAND_VERSION {
            return Err(CommandError::Version { found: version });
        }
        let (head, payload) = wire::decode_front(body)?;
        let mut payload = Payload { rest: payload, found: payload.len() };
        let command = match head {
            Head::OpenSession { shard } => Command::OpenSession { shard },
            Head::Write { shard, session, sequence, settled, key, op } => {
                let key = payload.take(key)?;
                let op = match op {
                    OpHead::Put(value) => Op::Put(payload.take(value)?),
                    OpHead::Append(tail) => Op::Append(payload.take(tail)?),
                    OpHead::Delete => Op::Delete,
                    OpHead::Cas { expected, new } => Op::Cas {
                        expected: expected.map(|expected| payload.take(expected)).transpose()?,
                        new: payload.take(new)?,
                    },
                    OpHead::Txn(bytes) => Op::Txn(payload.take(bytes)?),
                };
                Command::Write { shard, session, sequence, settled, key, op }
            }
            Head::Move { shard, id, step } => Command::Move { shard, id, step: payload.step(&step)? },
        };
        payload.end()?;
        Ok(command)
    }

    /// The command's shard.
    #[must_use]
    pub fn shard(&self) -> ShardId {
        match *self {
            Command::OpenSession { shard } | Command::Write { shard, .. } | Command::Move { shard, .. } => {
                shard
            }
        }
    }

    fn parts(&self) -> (Head, [&'a [u8]; 3]) {
        match *self {
            Command::OpenSession { shard } => (Head::OpenSession { shard }, [&[]; 3]),
            Command::Write { shard, session, sequence, settled, key, op } => {
                let (op, first, second): (OpHead, &[u8], &[u8]) = match op {
                    Op::Put(value) => (OpHead::Put(value.len()), value, &[]),
                    Op::Append(tail) => (OpHead::Append(tail.len()), tail, &[]),
                    Op::Delete => (OpHead::Delete, &[], &[]),
                    Op::Txn(bytes) => (OpHead::Txn(bytes.len()), bytes, &[]),
                    Op::Cas { expected, new } => {
                        let head = OpHead::Cas { expected: expected.map(<[u8]>::len), new: new.len() };
                        (head, expected.unwrap_or_default(), new)
                    }
                };
                let head = Head::Write { shard, session, sequence, settled, key: key.len(), op };
                (head, [key, first, second])
            }
            Command::Move { shard, id, step } => {
                let (step, chunk) = step_parts(step);
                (Head::Move { shard, id, step }, [chunk, &[], &[]])
            }
        }
    }
}

fn step_parts(step: Step<'_>) -> (StepHead, &[u8]) {
    match step {
        Step::ExportBegin { epoch, to } => (StepHead::ExportBegin { epoch, to }, &[]),
        Step::Freeze => (StepHead::Freeze, &[]),
        Step::ExportDone => (StepHead::ExportDone, &[]),
        Step::ExportCancel => (StepHead::ExportCancel, &[]),
        Step::Unfreeze => (StepHead::Unfreeze, &[]),
        Step::ImportBegin { epoch, from } => (StepHead::ImportBegin { epoch, from }, &[]),
        Step::Chunk { bytes } => (StepHead::Chunk { bytes: bytes.len() }, bytes),
        Step::Adopt { seal, bytes } => (StepHead::Adopt { seal, bytes: bytes.len() }, bytes),
        Step::Refuse { epoch } => (StepHead::Refuse { epoch }, &[]),
    }
}

/// The unread part of a payload.
struct Payload<'a> {
    rest: &'a [u8],
    found: usize,
}

impl<'a> Payload<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], CommandError> {
        let (taken, rest) =
            self.rest.split_at_checked(bytes).ok_or(CommandError::Payload { found: self.found })?;
        self.rest = rest;
        Ok(taken)
    }

    fn step(&mut self, head: &StepHead) -> Result<Step<'a>, CommandError> {
        Ok(match *head {
            StepHead::ExportBegin { epoch, to } => Step::ExportBegin { epoch, to },
            StepHead::Freeze => Step::Freeze,
            StepHead::ExportDone => Step::ExportDone,
            StepHead::ExportCancel => Step::ExportCancel,
            StepHead::Unfreeze => Step::Unfreeze,
            StepHead::ImportBegin { epoch, from } => Step::ImportBegin { epoch, from },
            StepHead::Chunk { bytes } => Step::chunk(self.take(bytes)?),
            StepHead::Adopt { seal, bytes } => Step::Adopt { seal, bytes: self.take(bytes)? },
            StepHead::Refuse { epoch } => Step::Refuse { epoch },
        })
    }

    fn end(&self) -> Result<(), CommandError> {
        if self.rest.is_empty() { Ok(()) } else { Err(CommandError::Payload { found: self.found }) }
    }
}
