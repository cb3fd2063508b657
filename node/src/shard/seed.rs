//! Builds the first state of a group that is restored from a backup.

use std::sync::Arc;

use ordeal_client::wire::{Mark, Version, shard_of};

use super::machine::Machine;
use crate::kv::Item;

impl Machine {
    /// Makes a new machine start at log index `index`. Watches cannot resume from before it.
    pub(crate) fn start_at(&mut self, index: u64) {
        assert!(self.applied == 0, "only a new machine is seeded");
        self.applied = index;
        for held in self.held.values_mut().map(Arc::make_mut) {
            held.kv.stage_history(Mark::after(Version { epoch: held.epoch, index }), Vec::new());
        }
    }

    /// Stores a key as of the starting index, if this group owns its shard.
    pub(crate) fn seed(&mut self, key: &[u8], value: &[u8]) {
        if let Some(held) = self.held.get_mut(&shard_of(key, self.shards)).map(Arc::make_mut) {
            held.kv.stage(Item::new(key, value, Version { epoch: held.epoch, index: self.applied }));
        }
    }
}
