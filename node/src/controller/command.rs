//! The commands in the controller's log.
//!
//! ```text
//!   command  :=  version u8 | which command, and what it holds, by the codec of the wire
//! ```
//!
//! The version covers semantics as well as encoding, because all replicas must rebalance identically.

use std::sync::Arc;

use ordeal_client::wire::{
    self, ADDRESS_BYTES_MAX, AdminChange, CommandId, DecodeError, GROUPS_MAX, GroupId, MEMBERS_MAX, Members,
    MoveEnd, MoveId, ShardId,
};
use serde::{Deserialize, Serialize};

/// Version of the encoding, and of the effect: the first byte of every command.
pub const COMMAND_VERSION: u8 = 1;

/// Size of the largest command, about 320 KB: creating the maximum number of groups with the maximum number
/// of members.
pub const COMMAND_BYTES_MAX: usize = 64 + GROUPS_MAX as usize * (16 + MEMBERS_MAX * (ADDRESS_BYTES_MAX + 36));

/// A change of the controller's state. New variants go to the end, as the encoding numbers them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// An idempotent admin command. It applies only if no admin change is newer than `base`.
    Admin {
        /// The same on every retry.
        id: CommandId,
        /// Number of the configuration that the administrator had seen.
        base: u64,
        /// The requested change.
        change: AdminChange,
    },
    /// A leader's report of its group's members. Idempotent.
    GroupMembers {
        /// The group.
        group: GroupId,
        /// Index of the configuration in the group's log.
        at: u64,
        /// The members.
        members: Members,
    },
    /// The recipient has decided a migration. Idempotent.
    MoveEnd {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
        /// The outcome.
        end: MoveEnd,
    },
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
    /// The command exceeds [`COMMAND_BYTES_MAX`].
    #[error("command of {bytes} bytes, the limit is {COMMAND_BYTES_MAX}")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// The body is invalid.
    #[error(transparent)]
    Body(#[from] DecodeError),
}

impl Command {
    /// Encodes the command. If it violates a limit of [`wire`], the result may be too long to decode.
    #[must_use]
    pub fn encode(&self) -> Arc<[u8]> {
        let mut bytes = vec![COMMAND_VERSION];
        wire::encode_into(self, &mut bytes);
        bytes.into()
    }

    /// Decodes the output of [`Command::encode`].
    ///
    /// # Errors
    /// If the bytes are not a valid command.
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandError> {
        let (&version, body) = bytes.split_first().ok_or(CommandError::Empty)?;
        if version != COMMAND_VERSION {
            return Err(CommandError::Version { found: version });
        }
        if bytes.len() > COMMAND_BYTES_MAX {
            return Err(CommandError::TooLong { bytes: bytes.len() });
        }
        Ok(wire::decode(body)?)
    }
}
