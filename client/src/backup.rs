//! Online backups, streamed one page at a time.
//!
//! Each shard is read from one linearizable snapshot, so the backup holds every write acknowledged before it
//! began, and each transaction completely or not at all. Different shards are read at different times.

use std::io::{self, Write};

use crate::client::Client;
use crate::error::ClientError;
use crate::wire::backup::{Header, Writer};
use crate::wire::scan::PAGE_ENTRIES_MAX;
use crate::wire::{CommandId, Pin, Scan, ShardId};

/// Attempts per shard. A new one starts when the node with the snapshot fails or the shard has moved on.
const ATTEMPTS_MAX: u32 = 20;

/// The contents of a finished backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The number of keys.
    pub keys: u64,
    /// The number of shards.
    pub shards: u32,
}

/// Why a backup is incomplete.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// A shard could not be read before the deadline.
    #[error(transparent)]
    Cluster(#[from] ClientError),
    /// A shard lost its snapshot too often.
    #[error("reading {0} was interrupted {ATTEMPTS_MAX} times")]
    Interrupted(ShardId),
    /// The output failed.
    #[error(transparent)]
    Write(#[from] io::Error),
}

impl Client {
    /// Writes a backup of all shards to `out`, in constant memory. The deadline applies to each page. Use
    /// [`wire::backup::create`](crate::wire::backup::create) to store it atomically.
    ///
    /// # Errors
    /// See [`BackupError`]. A restore refuses the incomplete output.
    pub fn backup(&mut self, out: impl Write) -> Result<BackupSummary, BackupError> {
        let (cluster, shards) = self.caller.cluster(self.deadline)?;
        let mut writer = Writer::new(out, Header { cluster, shards })?;
        let reader = CommandId::new().0;
        for shard in (0..shards).map(ShardId) {
            self.back_up_shard(shard, reader, &mut writer)?;
        }
        Ok(BackupSummary { keys: writer.finish()?, shards })
    }

    fn back_up_shard(
        &mut self,
        shard: ShardId,
        reader: u64,
        writer: &mut Writer<impl Write>,
    ) -> Result<(), BackupError> {
        let (mut at, mut after, mut attempts) = (None, None, 0);
        loop {
            let pin = Some(Pin { reader, at });
            let scan = Scan { shard, prefix: Vec::new(), after, limit: PAGE_ENTRIES_MAX, values: true, pin };
            let page = self.scan(scan, self.deadline)?;
            if at.replace(page.at) != Some(page.at) {
                attempts += 1;
                if attempts > ATTEMPTS_MAX {
                    return Err(BackupError::Interrupted(shard));
                }
                writer.shard(shard, page.at)?;
            }
            writer.entries(page.entries)?;
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}
