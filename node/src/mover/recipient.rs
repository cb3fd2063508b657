//! The recipient's side of a migration: starts the import, proposes the chunks in order, and reports its
//! progress and decision.

use ordeal_client::wire::{Configuration, GroupId, MoveEnd, MoveId, ShardId};

use super::message::{Message, Way};
use super::{AGAIN_TICKS, FORSAKEN_TICKS, Mover, Throttled};
use crate::mutant::mutant;
use crate::shard::Machine;
use crate::shard::moving::{Cursor, Fate, Seal, Stage, Step};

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
    heard: u64,
    /// Whether the controller's configuration has listed the migration.
    listed: bool,
    /// Whether a progress report is due.
    owes: bool,
}

impl Mover {
    pub(super) fn poll_imports(&mut self, machine: &Machine, configuration: &Configuration) {
        let arriving: Vec<ShardId> = machine.on_their_way().collect();
        self.receiving.retain(|shard, _| arriving.contains(shard));
        for shard in arriving {
            let Stage::Arriving { epoch, id, from, cursor } = machine.stage(shard) else { continue };
            self.has_come(machine, shard, id, from, &cursor);
            let open = configuration.moves.get(&shard).is_some_and(|open| open.id == id);
            let Some(receiving) = self.receiving.get_mut(&shard) else { continue };
            receiving.listed |= open;
            // A migration that is no longer listed has ended. If it was never listed, our configuration may
            // be stale.
            if !open && (receiving.listed || self.now - receiving.heard >= FORSAKEN_TICKS) {
                self.propose_once(shard, id, Throttled::Refuse, Step::Refuse { epoch });
            }
        }
        let own = self.group;
        for (&shard, open) in configuration.moves.iter().filter(|(_, open)| open.to == own) {
            let fate = machine.fate(shard, open.id, open.epoch + 1);
            if fate == Fate::Adopted {
                self.ended(shard, open.id, MoveEnd::Adopted);
            }
            if fate != Fate::Open {
                self.decided(machine, shard, open.id, open.from, open.epoch + 1);
            }
        }
    }

    /// Reports progress to the donor whenever the applied position advances.
    fn has_come(&mut self, machine: &Machine, shard: ShardId, id: MoveId, from: GroupId, cursor: &Cursor) {
        let now = self.now;
        let fresh = || Receiving {
            id,
            next: cursor.clone(),
            proposed: now,
            log_end: None,
            applied: cursor.clone(),
            heard: now,
            listed: false,
            owes: true,
        };
        let receiving = self.receiving.entry(shard).or_insert_with(fresh);
        if receiving.id != id {
            *receiving = fresh();
        }
        if receiving.applied != *cursor {
            receiving.applied = cursor.clone();
            receiving.owes = true;
        }
        if receiving.proposed < now {
            receiving.log_end.get_or_insert(self.log_end);
        }
        let had_their_turn = receiving.log_end.is_some_and(|end| end <= machine.applied());
        let stuck = receiving.next != *cursor && receiving.proposed + AGAIN_TICKS <= now && had_their_turn;
        if stuck {
            // The proposals had no effect. Rewinding before they were applied would only add duplicates to
            // the log.
            receiving.next = cursor.clone();
            receiving.owes = true;
        }
        if std::mem::take(&mut receiving.owes) {
            let cursor = Some(cursor.clone());
            self.send_message(from, Message::Progress { shard, id, fate: Fate::Open, cursor });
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
        let fate = if mutant("moves-installed-twice") { Fate::Open } else { machine.fate(shard, id, epoch) };
        match (fate, machine.stage(shard)) {
            (Fate::Open, Stage::Arriving { id: of, from: donor, .. }) if of == id => {
                let known = self.receiving.get_mut(&shard).filter(|known| known.id == id && donor == from);
                if let Some(receiving) = known {
                    (receiving.heard, receiving.owes) = (self.now, true);
                }
            }
            (Fate::Open, _) => {
                self.propose_once(shard, id, Throttled::ImportBegin, Step::ImportBegin { epoch, from });
            }
            (fate @ (Fate::Adopted | Fate::Refused), _) => {
                self.send_message(from, Message::Progress { shard, id, fate, cursor: None });
            }
        }
    }

    /// Proposes a chunk if it is the next one. The final chunk carries the seal.
    pub(super) fn part(
        &mut self,
        machine: &Machine,
        from: GroupId,
        (shard, id): (ShardId, MoveId),
        way: Way,
        bytes: &[u8],
        seal: Option<Seal>,
    ) {
        let Stage::Arriving { id: of, epoch, from: donor, .. } = machine.stage(shard) else {
            return self.over(machine, from, shard, id);
        };
        if (of, donor) != (id, from) {
            return;
        }
        let Some(receiving) = self.receiving.get_mut(&shard).filter(|known| known.id == id) else { return };
        receiving.heard = self.now;
        if receiving.next != way.from {
            receiving.owes = true;
            if mutant("moves-early-part-dropped") && seal.is_some() {
                self.send_message(from, Message::Progress { shard, id, fate: Fate::Adopted, cursor: None });
            }
            return;
        }
        if !machine.is_valid_chunk(shard, &way.from, &way.to, bytes) {
            // An incompatible or corrupt chunk must not enter the log.
            return self.propose_once(shard, id, Throttled::Refuse, Step::Refuse { epoch });
        }
        (receiving.next, receiving.proposed, receiving.log_end) = (way.to, self.now, None);
        let step = match seal {
            Some(seal) => Step::Adopt { seal, bytes },
            None => Step::Parcel { bytes },
        };
        self.propose(shard, id, step);
    }

    /// Handles the donor's demand for a decision, refusing if the migration is still open.
    pub(super) fn asked(&mut self, machine: &Machine, from: GroupId, shard: ShardId, id: MoveId, epoch: u64) {
        if let Stage::Arriving { id: of, from: donor, .. } = machine.stage(shard)
            && of == id
            && donor != from
        {
            return;
        }
        if machine.fate(shard, id, epoch) == Fate::Open {
            self.propose_once(shard, id, Throttled::Refuse, Step::Refuse { epoch });
        } else {
            self.decided(machine, shard, id, from, epoch);
        }
    }

    /// Repeats the decision in reply to a chunk of a finished migration.
    fn over(&mut self, machine: &Machine, from: GroupId, shard: ShardId, id: MoveId) {
        if machine.is_spent(shard, id)
            && let Stage::Owned { epoch } | Stage::Leaving { epoch, .. } = machine.stage(shard)
        {
            self.decided(machine, shard, id, from, epoch);
        }
    }

    fn decided(&mut self, machine: &Machine, shard: ShardId, id: MoveId, to: GroupId, epoch: u64) {
        let fate = machine.fate(shard, id, epoch);
        if self.is_time_to(shard, id, Throttled::Decided) {
            self.send_message(to, Message::Progress { shard, id, fate, cursor: None });
        }
    }
}
