//! Applies migration steps to the state machine. [`moving`](super::moving) describes the protocol.

use std::collections::BTreeSet;
use std::sync::Arc;

use ordeal_client::wire::{GroupId, MoveId, MoveStage, MoveStatus, ShardId};
use ordeal_wal::mutant;

use super::export::Export;
use super::import::{Contents, Import, range_of};
use super::machine::{Away, Held, Leftover, LeftoverOf, Machine};
use super::moving::{Chunk, Cursor, MigrationOutcome, Seal, Stage, Step};

impl Machine {
    /// Applies a step. A step whose precondition fails has no effect.
    pub(super) fn step(
        &mut self,
        index: u64,
        shard: ShardId,
        id: MoveId,
        step: Step<'_>,
    ) -> Option<Leftover> {
        match step {
            Step::ExportBegin { epoch, to } => self.export_begin(index, shard, id, epoch, to),
            Step::Freeze => {
                if let Some(export) = self.export_for(shard, id).filter(|export| export.frozen.is_none()) {
                    export.frozen = Some(index);
                }
            }
            Step::ExportDone => return self.export_done(shard, id),
            Step::ExportCancel => {
                if self.export_for(shard, id).is_some_and(|export| export.frozen.is_none()) {
                    self.keep_shard(shard, id);
                } else if matches!(self.stage(shard), Stage::Owned { .. }) {
                    self.mark_finished(shard, id);
                }
            }
            Step::Unfreeze => {
                if self.export_for(shard, id).is_some_and(|export| export.frozen.is_some()) {
                    self.keep_shard(shard, id);
                }
            }
            Step::ImportBegin { epoch, from } => return self.import_begin(shard, id, epoch, from),
            Step::Chunk { bytes } => self.apply_chunk(index, shard, id, bytes),
            Step::Adopt { seal, bytes } => return self.adopt(index, shard, id, seal, bytes),
            Step::Refuse { epoch } => return self.refuse(shard, id, epoch),
        }
        None
    }

    /// The shard's migration stage in this group.
    #[must_use]
    pub fn stage(&self, shard: ShardId) -> Stage {
        if let Some(held) = self.held.get(&shard) {
            let epoch = held.epoch;
            return match &held.leaving {
                None => Stage::Owned { epoch },
                Some(Export { id, to, frozen: None, .. }) => Stage::Leaving { epoch, id: *id, to: *to },
                Some(Export { id, to, .. }) => Stage::Frozen { epoch, id: *id, to: *to },
            };
        }
        if let Some(import) = self.arriving.get(&shard) {
            let Import { id, epoch, from, cursor, .. } = &**import;
            return Stage::Arriving { epoch: *epoch, id: *id, from: *from, cursor: cursor.clone() };
        }
        match self.away.get(&shard) {
            Some(&Away { epoch, to }) => Stage::Away { epoch, to },
            None => Stage::Absent,
        }
    }

    /// The shards being exported or imported.
    pub fn migrating_shards(&self) -> impl Iterator<Item = ShardId> {
        let leaving = self.held.iter().filter(|(_, held)| held.leaving.is_some()).map(|(&shard, _)| shard);
        leaving.chain(self.arriving.keys().copied())
    }

    /// The status of each migration, in shard order.
    #[must_use]
    pub fn moves(&self) -> Vec<MoveStatus> {
        let of = |shard: ShardId| {
            let held = |held: &Arc<Held>| held.kv.keys() as u64;
            let leaving = self.held.get(&shard).map_or(0, held);
            let (id, stage, other, keys) = match self.stage(shard) {
                Stage::Leaving { id, to, .. } => (id, MoveStage::Leaving, to, leaving),
                Stage::Frozen { id, to, .. } => (id, MoveStage::Frozen, to, leaving),
                Stage::Arriving { id, from, .. } => {
                    (id, MoveStage::Arriving, from, self.arriving[&shard].kv.keys() as u64)
                }
                Stage::Owned { .. } | Stage::Away { .. } | Stage::Absent => return None,
            };
            Some(MoveStatus { shard, id, stage, other, keys })
        };
        let shards: BTreeSet<ShardId> = self.migrating_shards().collect();
        shards.into_iter().filter_map(of).collect()
    }

    /// Whether any shard is being imported.
    #[must_use]
    pub fn has_arrivals(&self) -> bool {
        !self.arriving.is_empty()
    }

    /// The outcome of an inbound migration that would give this group the shard in `epoch`.
    #[must_use]
    pub fn migration_outcome(&self, shard: ShardId, id: MoveId, epoch: u64) -> MigrationOutcome {
        if self.known_epoch(shard) >= epoch {
            MigrationOutcome::Adopted
        } else if self.is_spent(shard, id) {
            MigrationOutcome::Refused
        } else {
            MigrationOutcome::Open
        }
    }

    /// Whether the migration has finished in this group.
    #[must_use]
    pub fn is_spent(&self, shard: ShardId, id: MoveId) -> bool {
        self.spent.get(&shard).is_some_and(|&spent| id <= spent)
    }

    /// Whether `bytes` is a valid chunk of the shard between `from` and `to`. Only valid chunks may be
    /// proposed.
    #[must_use]
    pub fn is_valid_chunk(&self, shard: ShardId, from: &Cursor, to: &Cursor, bytes: &[u8]) -> bool {
        range_of(bytes, shard, self.shards).is_ok_and(|range| (&range.0, &range.1) == (from, to))
    }

    /// The next chunk of an exported shard, of about `bytes_max`.
    #[must_use]
    pub fn chunk(&self, shard: ShardId, from: &Cursor, bytes_max: usize) -> Option<Chunk> {
        let held = self.held.get(&shard)?;
        let export = held.leaving.as_ref()?;
        Some(export.chunk((shard, held.epoch), &held.kv, from, bytes_max))
    }

    /// Counts an export's unsent changes up to `limit`, weighting large values more. Returns `limit` during
    /// the initial scan.
    #[must_use]
    pub fn left_to_send(&self, shard: ShardId, cursor: &Cursor, limit: usize) -> Option<usize> {
        let held = self.held.get(&shard)?;
        Some(held.leaving.as_ref()?.left(&held.kv, cursor, limit))
    }

    /// The number of keys and sessions changed since the export began.
    #[must_use]
    pub fn noted(&self, shard: ShardId) -> usize {
        let export = self.held.get(&shard).and_then(|held| held.leaving.as_ref());
        export.map_or(0, Export::noted)
    }

    /// The seal of a frozen shard.
    #[must_use]
    pub fn seal(&self, shard: ShardId) -> Option<Seal> {
        let held = self.held.get(&shard)?;
        let frozen = held.leaving.as_ref()?.frozen?;
        Some(Seal {
            digest: held.kv.digest(),
            keys: held.kv.keys() as u64,
            moment: held.kv.moment(frozen),
            oldest_use: held.kv.sessions().oldest_use().unwrap_or(u64::MAX),
        })
    }

    fn export_begin(&mut self, index: u64, shard: ShardId, id: MoveId, epoch: u64, to: GroupId) {
        if self.is_spent(shard, id) {
            return;
        }
        if let Some(held) =
            self.held.get_mut(&shard).filter(|held| held.epoch == epoch && held.leaving.is_none())
        {
            Arc::make_mut(held).leaving = Some(Export::new(id, to, index));
        }
    }

    fn export_done(&mut self, shard: ShardId, id: MoveId) -> Option<Leftover> {
        let export = self.export_for(shard, id).filter(|export| export.frozen.is_some());
        let to = export.map(|export| export.to).or(mutant("moves-deleted-by-shard").then_some(GroupId(0)))?;
        let held = self.held.remove(&shard)?;
        self.away.insert(shard, Away { epoch: held.epoch + 1, to });
        self.mark_finished(shard, id);
        Some(Leftover(LeftoverOf::Held(held)))
    }

    /// Ends the migration and keeps the shard.
    fn keep_shard(&mut self, shard: ShardId, id: MoveId) {
        let held: &mut Held = Arc::make_mut(self.held.get_mut(&shard).expect("the shard is being exported"));
        held.leaving = None;
        self.mark_finished(shard, id);
    }

    fn import_begin(&mut self, shard: ShardId, id: MoveId, epoch: u64, from: GroupId) -> Option<Leftover> {
        let newer = self.arriving.get(&shard).is_none_or(|import| import.id < id);
        if mutant("moves-installed-twice") && newer {
            self.held.remove(&shard);
        } else if self.migration_outcome(shard, id, epoch) != MigrationOutcome::Open
            || self.held.contains_key(&shard)
            || !newer
        {
            return None;
        }
        let before = self.arriving.insert(shard, Arc::new(Import::new(id, epoch, from, self.kept)));
        before.map(|import| Leftover(LeftoverOf::Arriving(import)))
    }

    fn apply_chunk(&mut self, index: u64, shard: ShardId, id: MoveId, bytes: &[u8]) {
        let contents = self.contents(index, shard, bytes);
        if let Some(import) = self.arriving.get_mut(&shard).filter(|import| import.id == id) {
            Arc::make_mut(import).take(contents);
            if mutant("moves-served-after-first-part") {
                let held = Held { epoch: import.epoch, kv: import.kv.clone(), leaving: None };
                self.held.entry(shard).or_insert(Arc::new(held));
            }
        }
    }

    fn adopt(
        &mut self,
        index: u64,
        shard: ShardId,
        id: MoveId,
        seal: Seal,
        bytes: &[u8],
    ) -> Option<Leftover> {
        let contents = self.contents(index, shard, bytes);
        let import = self.arriving.get_mut(&shard).filter(|import| import.id == id)?;
        if !Arc::make_mut(import).take(contents) {
            return None;
        }
        let import = Arc::unwrap_or_clone(self.arriving.remove(&shard).expect("checked above"));
        self.mark_finished(shard, id);
        let epoch = import.epoch;
        let whole = import.adopt(seal, index);
        if let Some(kv) = whole {
            self.away.remove(&shard);
            self.held.insert(shard, Arc::new(Held { epoch, kv, leaving: None }));
        }
        None
    }

    fn refuse(&mut self, shard: ShardId, id: MoveId, epoch: u64) -> Option<Leftover> {
        if self.migration_outcome(shard, id, epoch) == MigrationOutcome::Adopted {
            return None;
        }
        self.mark_finished(shard, id);
        let over = self.arriving.get(&shard).is_some_and(|import| import.id <= id);
        let import = over.then(|| self.arriving.remove(&shard)).flatten()?;
        Some(Leftover(LeftoverOf::Arriving(import)))
    }

    fn contents(&self, index: u64, shard: ShardId, bytes: &[u8]) -> Contents {
        Contents::read(bytes, shard, self.shards)
            .unwrap_or_else(|error| panic!("entry {index} was validated before it was proposed: {error}"))
    }

    fn export_for(&mut self, shard: ShardId, id: MoveId) -> Option<&mut Export> {
        let held = self.held.get_mut(&shard)?;
        held.leaving.as_ref().filter(|export| export.id == id)?;
        Arc::make_mut(held).leaving.as_mut()
    }

    /// The shard's latest epoch that this group knows.
    fn known_epoch(&self, shard: ShardId) -> u64 {
        let held = self.held.get(&shard).map_or(0, |held| held.epoch);
        held.max(self.away.get(&shard).map_or(0, |away| away.epoch))
    }

    fn mark_finished(&mut self, shard: ShardId, id: MoveId) {
        let spent = self.spent.entry(shard).or_insert(id);
        *spent = id.max(*spent);
    }
}
