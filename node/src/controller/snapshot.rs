//! Serializes and restores the controller's state.
//!
//! ```text
//! snapshot := version u32 | record+                the last record is the end, nothing follows it
//! record   := length u32 | bincode of Record
//! ```
//!
//! A snapshot holds the initial configuration and every step, which restores all configurations and command
//! results. It ends with the state's digest and a checksum of the preceding bytes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ordeal_client::wire::{self, Cause, DecodeError, GroupId, Members, SHARDS_MAX};
use serde::{Deserialize, Serialize};

use super::Machine;
use super::config::{State, Step};
use crate::kv::digest;

/// Version of the format: the first four bytes.
pub const SNAPSHOT_VERSION: u32 = 1;

/// Why a snapshot cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// Unsupported format version.
    #[error("snapshot of version {found}, this build reads {SNAPSHOT_VERSION}")]
    Version {
        /// Its version.
        found: u32,
    },
    /// The snapshot is truncated.
    #[error("snapshot of {bytes} bytes is truncated")]
    CutShort {
        /// Its length.
        bytes: usize,
    },
    /// A record does not decode.
    #[error("snapshot holds a damaged record: {0}")]
    Record(#[from] DecodeError),
    /// The records are inconsistent.
    #[error("invalid snapshot: {0}")]
    Nonsense(&'static str),
}

#[derive(Serialize, Deserialize)]
enum Record<'a> {
    /// The initial configuration.
    Head { applied: u64, shards: u32, groups: BTreeMap<GroupId, Cow<'a, Members>> },
    /// The step to the next configuration.
    Step(Cow<'a, Step>),
    /// The checksum is that of all bytes before this record.
    End { digest: u64, checksum: u32 },
}

impl Machine {
    /// Serializes the whole state.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        let mut bytes = SNAPSHOT_VERSION.to_le_bytes().to_vec();
        let first = self.history.first();
        let shards = u32::try_from(first.owners.len()).expect("at most SHARDS_MAX");
        let groups =
            first.groups.iter().map(|(&group, info)| (group, Cow::Borrowed(&info.members))).collect();
        wire::encode_record_into(&Record::Head { applied: self.applied, shards, groups }, &mut bytes);
        for step in self.history.steps() {
            wire::encode_record_into(&Record::Step(Cow::Borrowed(step)), &mut bytes);
        }
        let checksum = digest::checksum(0, &bytes);
        wire::encode_record_into(&Record::End { digest: self.digest(), checksum }, &mut bytes);
        bytes
    }

    /// Whether a step is a valid successor and reuses no group id.
    fn accepts_step(&self, step: &Step) -> bool {
        let reuses_id = match &step.cause {
            Cause::Requested { change, .. } => self.check_ids_unused(change).is_err(),
            Cause::Created | Cause::Members { .. } | Cause::MoveEnded { .. } => false,
        };
        !reuses_id && self.state.is_valid_successor(step)
    }

    /// Restores a state from untrusted bytes.
    ///
    /// # Errors
    /// If `bytes` is not exactly one valid snapshot of this version.
    pub fn restore(bytes: &[u8]) -> Result<Self, SnapshotError> {
        let cut_short = SnapshotError::CutShort { bytes: bytes.len() };
        let (version, mut rest) = bytes.split_first_chunk::<4>().ok_or(cut_short)?;
        let found = u32::from_le_bytes(*version);
        if found != SNAPSHOT_VERSION {
            return Err(SnapshotError::Version { found });
        }
        let Record::Head { applied, shards, groups } = pull(&mut rest, bytes.len())? else {
            return Err(SnapshotError::Nonsense("missing header"));
        };
        let mut machine = restore_first(shards, groups)?;
        machine.applied = applied;
        loop {
            let before = bytes.len() - rest.len();
            match pull(&mut rest, bytes.len())? {
                Record::Head { .. } => return Err(SnapshotError::Nonsense("duplicate header")),
                Record::Step(step) if machine.accepts_step(&step) => drop(machine.take(step.into_owned())),
                Record::Step(_) => return Err(SnapshotError::Nonsense("invalid step")),
                Record::End { checksum, .. } if checksum != digest::checksum(0, &bytes[..before]) => {
                    return Err(SnapshotError::Nonsense("checksum mismatch"));
                }
                Record::End { .. } if !rest.is_empty() => {
                    return Err(SnapshotError::Nonsense("trailing data"));
                }
                Record::End { digest, .. } if digest != machine.digest() => {
                    return Err(SnapshotError::Nonsense("digest mismatch"));
                }
                Record::End { .. } => {
                    return machine
                        .state
                        .violation()
                        .map_or(Ok(machine), |violation| Err(SnapshotError::Nonsense(violation)));
                }
            }
        }
    }
}

fn restore_first(shards: u32, groups: BTreeMap<GroupId, Cow<'_, Members>>) -> Result<Machine, SnapshotError> {
    if !(1..=SHARDS_MAX).contains(&shards) || groups.is_empty() {
        return Err(SnapshotError::Nonsense("it has no shards, too many, or no groups"));
    }
    let groups = groups.into_iter().map(|(group, members)| (group, members.into_owned())).collect();
    let first = State::first(shards, &groups);
    first
        .violation()
        .map_or_else(|| Ok(Machine::begin(first)), |violation| Err(SnapshotError::Nonsense(violation)))
}

fn pull(rest: &mut &[u8], bytes: usize) -> Result<Record<'static>, SnapshotError> {
    let (record, after) = wire::decode_record_front(rest)?.ok_or(SnapshotError::CutShort { bytes })?;
    *rest = after;
    Ok(record)
}
