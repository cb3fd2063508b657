//! The recipient's side of a migration: starts the import, proposes the chunks in order, and reports its
//! progress and decision.

use ordeal_client::wire::{Configuration, GroupId, MoveEnd, MoveId, ShardId};
use ordeal_wal::mutant;

use super::message::{ChunkRange, Message};
use super::{IMPORT_TIMEOUT_TICKS, Mover, RETRY_TICKS, Throttled};
use crate::shard::Machine;
use crate::shard::moving::{Cursor, MigrationOutcome, Seal, Stage, Step};

/// Soft state of one import.
#[derive(Debug)]
pub(super) struct Receiving {
    id: MoveId,
    /// The position after the last proposed chunk.
    next: Cursor,
    /// When the last one was proposed.
    proposed: u64,
    /// The log's last index after that proposal. Once it is applied, so are the proposed chunks.
    log_end: Option<u64>,
    /// The position of the applied chunks.
    applied: Cursor,
    /// When the donor was last heard.
    heard_at: u64,
    /// Whether the controller's configuration has listed the migration.
    listed: bool,
    /// Whether a progress report is due.
    report_due: bool,
}

impl Mover {
    pub(super) fn poll_imports(&mut self, machine: &Machine, configuration: &Configuration) {
        let arriving: Vec<ShardId> = machine.migrating_shards().collect();
        self.receiving.retain(|shard, _| arriving.contains(shard));
        for shard in arriving {
            let Stage::Arriving { epoch, id, from, cursor } = machine.stage(shard) else { continue };
            self.report_progress(machine, shard, id, from, &cursor);
            let open = configuration.moves.get(&shard).is_some_and(|open| open.id == id);
            let Some(receiving) = self.receiving.get_mut(&shard) else { continue };
            receiving.listed |= open;
            // A migration that is no longer listed has ended. If it was never listed, our configuration may
            // be stale.
            if !open && (receiving.listed || self.now - receiving.heard_at >= IMPORT_TIMEOUT_TICKS) {
                self.propose_once(shard, id, Throttled::Refuse, Step::Refuse { epoch });
            }
        }
        let own = self.group;
        for (&shard, open) in configuration.moves.iter().filter(|(_, open)| open.to == own) {
            let outcome = machine.migration_outcome(shard, open.id, open.epoch + 1);
            if outcome == MigrationOutcome::Adopted {
                self.ended(shard, open.id, MoveEnd::Adopted);
            }
            if outcome != MigrationOutcome::Open {
                self.decided(machine, shard, open.id, open.from, open.epoch + 1);
            }
        }
    }

    /// Reports progress to the donor whenever the applied position advances.
    fn report_progress(
        &mut self,
        machine: &Machine,
        shard: ShardId,
        id: MoveId,
        from: GroupId,
        cursor: &Cursor,
    ) {
        let now = self.now;
        let fresh = || Receiving {
            id,
            next: cursor.clone(),
            proposed: now,
            log_end: None,
            applied: cursor.clone(),
            heard_at: now,
            listed: false,
            report_due: true,
        };
        let receiving = self.receiving.entry(shard).or_insert_with(fresh);
        if receiving.id != id {
            *receiving = fresh();
        }
        if receiving.applied != *cursor {
            receiving.applied = cursor.clone();
            receiving.report_due = true;
        }
        if receiving.proposed < now {
            receiving.log_end.get_or_insert(self.log_end);
        }
        let proposals_applied = receiving.log_end.is_some_and(|end| end <= machine.applied());
        let stuck = receiving.next != *cursor && receiving.proposed + RETRY_TICKS <= now && proposals_applied;
        if stuck {
            // The proposals had no effect. Rewinding before they were applied would only add duplicates to
            // the log.
            receiving.next = cursor.clone();
            receiving.report_due = true;
        }
        if std::mem::take(&mut receiving.report_due) {
            let cursor = Some(cursor.clone());
            self.send_message(from, Message::Progress { shard, id, fate: MigrationOutcome::Open, cursor });
        }
    }

    /// Handles an offer: starts the import or reports its state.
    pub(super) fn offered(
        &mut self,
        machine: &Machine,
        from: GroupId,
        shard: ShardId,
        id: MoveId,
        epoch: u64,
    ) {
        let outcome = if mutant("moves-installed-twice") {
            MigrationOutcome::Open
        } else {
            machine.migration_outcome(shard, id, epoch)
        };
        match (outcome, machine.stage(shard)) {
            (MigrationOutcome::Open, Stage::Arriving { id: of, from: donor, .. }) if of == id => {
                let existing =
                    self.receiving.get_mut(&shard).filter(|existing| existing.id == id && donor == from);
                if let Some(receiving) = existing {
                    (receiving.heard_at, receiving.report_due) = (self.now, true);
                }
            }
            (MigrationOutcome::Open, _) => {
                self.propose_once(shard, id, Throttled::ImportBegin, Step::ImportBegin { epoch, from });
            }
            (outcome @ (MigrationOutcome::Adopted | MigrationOutcome::Refused), _) => {
                self.send_message(from, Message::Progress { shard, id, fate: outcome, cursor: None });
            }
        }
    }

    /// Proposes a chunk if it is the next one. The final chunk carries the seal.
    pub(super) fn part(
        &mut self,
        machine: &Machine,
        from: GroupId,
        (shard, id): (ShardId, MoveId),
        range: ChunkRange,
        bytes: &[u8],
        seal: Option<Seal>,
    ) {
        let Stage::Arriving { id: of, epoch, from: donor, .. } = machine.stage(shard) else {
            return self.repeat_decision(machine, from, shard, id);
        };
        if (of, donor) != (id, from) {
            return;
        }
        let Some(receiving) = self.receiving.get_mut(&shard).filter(|existing| existing.id == id) else {
            return;
        };
        receiving.heard_at = self.now;
        if receiving.next != range.from {
            receiving.report_due = true;
            if mutant("moves-early-part-dropped") && seal.is_some() {
                self.send_message(
                    from,
                    Message::Progress { shard, id, fate: MigrationOutcome::Adopted, cursor: None },
                );
            }
            return;
        }
        if !machine.is_valid_chunk(shard, &range.from, &range.to, bytes) {
            // An incompatible or corrupt chunk must not enter the log.
            return self.propose_once(shard, id, Throttled::Refuse, Step::Refuse { epoch });
        }
        (receiving.next, receiving.proposed, receiving.log_end) = (range.to, self.now, None);
        let step = match seal {
            Some(seal) => Step::Adopt { seal, bytes },
            None => Step::chunk(bytes),
        };
        self.propose(shard, id, step);
    }

    /// Handles the donor's demand for a decision, refusing if the migration is still open.
    pub(super) fn on_decision_request(
        &mut self,
        machine: &Machine,
        from: GroupId,
        shard: ShardId,
        id: MoveId,
        epoch: u64,
    ) {
        if let Stage::Arriving { id: of, from: donor, .. } = machine.stage(shard)
            && of == id
            && donor != from
        {
            return;
        }
        if machine.migration_outcome(shard, id, epoch) == MigrationOutcome::Open {
            self.propose_once(shard, id, Throttled::Refuse, Step::Refuse { epoch });
        } else {
            self.decided(machine, shard, id, from, epoch);
        }
    }

    /// Repeats the decision in reply to a chunk of a finished migration.
    fn repeat_decision(&mut self, machine: &Machine, from: GroupId, shard: ShardId, id: MoveId) {
        if machine.is_spent(shard, id)
            && let Stage::Owned { epoch } | Stage::Leaving { epoch, .. } = machine.stage(shard)
        {
            self.decided(machine, shard, id, from, epoch);
        }
    }

    fn decided(&mut self, machine: &Machine, shard: ShardId, id: MoveId, to: GroupId, epoch: u64) {
        let outcome = machine.migration_outcome(shard, id, epoch);
        if self.throttle_allows(shard, id, Throttled::Decided) {
            self.send_message(to, Message::Progress { shard, id, fate: outcome, cursor: None });
        }
    }
}
