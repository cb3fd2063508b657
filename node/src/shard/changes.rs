//! Reads a shard's changes after a mark, for watches.
//!
//! A replica reports only entries that it applied while its group owned the shard, so a stale replica reports
//! less but nothing wrong. `upto` is its last applied entry in that epoch, and every later change, at any
//! owner, has a later version.

use ordeal_client::wire::{Change, Interest, Mark, RefusalReason, ShardId, Version};
use ordeal_wal::mutant;

use super::machine::Machine;

/// A batch of changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeBatch {
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// The position up to which the batch is complete.
    pub upto: Mark,
    /// Bytes of their keys and values.
    pub bytes: usize,
}

impl Machine {
    /// Returns a shard's changes after a mark, up to a byte limit. Without a mark, returns only the current
    /// position.
    ///
    /// # Errors
    /// If the shard is not served here or the changes are no longer retained.
    pub fn changes(
        &self,
        shard: ShardId,
        of: &Interest,
        behind: Option<Mark>,
        bytes_max: usize,
    ) -> Result<ChangeBatch, RefusalReason> {
        let held = self.readable(shard)?;
        let now = Mark::after(Version { epoch: held.epoch, index: self.applied });
        let mut batch = ChangeBatch { changes: Vec::new(), upto: now, bytes: 0 };
        let Some(behind) = behind else { return Ok(batch) };
        let history = held.kv.history();
        if behind < history.floor() && !mutant("watch-resumes-after-compaction") {
            return Err(RefusalReason::Compacted { shard, oldest: history.floor() });
        }
        let mut events = history.behind(behind).peekable();
        while let Some(event) = events.next() {
            let item = event.item();
            if !of.takes(item.key()) || (event.is_removal() && mutant("watch-omits-deletes")) {
                continue;
            }
            let mark = event.behind(events.peek().copied());
            let value = (!event.is_removal()).then(|| item.value().to_vec());
            batch.bytes += item.key().len() + item.value().len();
            batch.changes.push(Change { key: item.key().to_vec(), value, mark });
            if batch.bytes >= bytes_max {
                batch.upto = mark;
                return Ok(batch);
            }
        }
        batch.upto = if mutant("watch-rewound-by-lagging-leader") { now } else { now.max(behind) };
        Ok(batch)
    }
}
