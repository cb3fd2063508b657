//! Paged reads of a shard, for listing and backups. A page costs a seek plus the keys that it examines.

use ordeal_client::wire::scan::{PAGE_BYTES, PAGE_ENTRIES_MAX, PAGE_EXAMINED_MAX};
use ordeal_client::wire::{KeyValue, RefusalReason, Scan, ScanPage, ShardId, Version};
use ordeal_wal::mutant;

use super::machine::{Held, Machine, refusal};
use crate::kv::parts::Parts;

/// A copy-on-write snapshot of a shard's keys.
#[derive(Debug, Clone)]
pub(crate) struct ShardView {
    at: Version,
    items: Parts,
}

impl ShardView {
    /// The shard's epoch and its group's applied index when the view was taken.
    pub(crate) fn at(&self) -> Version {
        self.at
    }

    /// Reads one page.
    pub(crate) fn page(&self, scan: &Scan) -> ScanPage {
        page(&self.items, self.at, scan)
    }
}

impl Machine {
    /// The position of a served shard: its epoch and the applied index.
    pub(crate) fn position(&self, shard: ShardId) -> Result<Version, RefusalReason> {
        self.readable(shard).map(|held| Version { epoch: held.epoch, index: self.applied })
    }

    /// Reads one page of a served shard.
    pub(crate) fn page(&self, scan: &Scan) -> Result<ScanPage, RefusalReason> {
        Ok(page(self.readable(scan.shard)?.kv.parts(), self.position(scan.shard)?, scan))
    }

    /// Takes a view of an owned shard, even a frozen one.
    pub(crate) fn view(&self, shard: ShardId) -> Option<ShardView> {
        let held = self.held.get(&shard)?;
        let at = Version { epoch: held.epoch, index: self.applied };
        Some(ShardView { at, items: held.kv.parts().clone() })
    }

    /// Returns a shard if it may be read here. A frozen one may already have a new owner.
    pub(super) fn readable(&self, shard: ShardId) -> Result<&Held, RefusalReason> {
        match self.held.get(&shard) {
            Some(held) if held.is_frozen() => Err(RefusalReason::Frozen { shard }),
            Some(held) => Ok(held),
            None => Err(refusal(&self.away, shard)),
        }
    }
}

fn page(items: &Parts, at: Version, scan: &Scan) -> ScanPage {
    // A pinned scan cannot continue in a different state, so it starts again.
    let after = scan.after.as_deref().filter(|_| scan.pin.is_none_or(|pin| pin.at == Some(at)));
    let limit = scan.limit.clamp(1, PAGE_ENTRIES_MAX) as usize;
    let (mut entries, mut bytes, mut examined) = (Vec::new(), 0, 0);
    let mut items = items.after(after).peekable();
    while let Some(item) = items.next() {
        examined += 1;
        if item.key().starts_with(&scan.prefix) {
            let value = if scan.values { item.value().to_vec() } else { Vec::new() };
            bytes += item.key().len() + value.len();
            entries.push(KeyValue { key: item.key().to_vec(), value, version: item.version() });
        }
        if entries.len() >= limit || bytes >= PAGE_BYTES || examined >= PAGE_EXAMINED_MAX {
            let last = items.next_if(|_| mutant("listing-skips-key-after-page")).unwrap_or(item);
            return ScanPage { at, entries, next: items.peek().map(|_| last.key().to_vec()) };
        }
    }
    ScanPage { at, entries, next: None }
}
