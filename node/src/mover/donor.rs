//! The donor's side of a migration: starts the export, streams the shard, freezes it, and finishes according
//! to the recipient's decision.

use std::collections::{BTreeMap, VecDeque};

use ordeal_client::wire::{Configuration, GroupId, Move, MoveEnd, MoveId, ShardId};
use ordeal_wal::mutant;

use super::message::{ChunkRange, Message};
use super::{
    Action, CATCH_UP_TICKS, CHUNK_BYTES, CHUNKS_MAX, DECISION_TIMEOUT_TICKS, DIRTY_MAX, EXPORTS_MAX,
    FREEZE_CHANGES_MAX, IMPORT_TIMEOUT_TICKS, Mover, RESEND_TICKS, RESENDS_BEFORE_BACKOFF, Throttled,
};
use crate::shard::Machine;
use crate::shard::moving::{Cursor, MigrationOutcome, Stage, Step};

/// Soft state of one export.
#[derive(Debug)]
pub(super) struct Sending {
    id: MoveId,
    /// The recipient's position, if known.
    at: Option<Cursor>,
    /// End positions of the chunks in flight, in order.
    in_flight: VecDeque<Cursor>,
    /// Whether the final chunk has been sent.
    sealed: bool,
    /// The recipient's last reported position. `progressed_at` is when it changed.
    reported: Option<Cursor>,
    progressed_at: u64,
    /// When the recipient last replied.
    replied_at: u64,
    /// When sending last started or restarted.
    sent_at: u64,
    /// Retransmissions since the last progress.
    resends: u32,
    /// The dirty count when no reply was last outstanding.
    dirty_count: usize,
    /// Set once the scan is done and only changes remain.
    catching_up: Option<CatchingUp>,
    /// When the shard was frozen.
    frozen: Option<u64>,
}

/// An export counts as converging if it would catch up within this many periods (a minute).
const CONVERGENCE_PERIODS: u64 = 60;

/// Tracks whether the backlog of changes is shrinking.
#[derive(Debug, Clone, Copy)]
struct CatchingUp {
    updated_at: u64,
    /// The backlog in log entries at the last check.
    behind: u64,
    /// How often the freeze threshold has doubled.
    doubled: u32,
    /// When the backlog was last counted.
    counted: u64,
}

impl CatchingUp {
    /// Doubles the freeze threshold if writes arrive as fast as they are sent.
    fn update(&mut self, now: u64, behind: u64) {
        if now - self.updated_at >= CATCH_UP_TICKS {
            let gained = self.behind.saturating_sub(behind);
            let is_closer = gained > 0 && behind / gained <= CONVERGENCE_PERIODS;
            let doubled = (self.doubled + u32::from(!is_closer)).min(16);
            *self = CatchingUp { updated_at: now, behind, doubled, ..*self };
        }
    }
}

impl Sending {
    fn new(id: MoveId, now: u64, dirty_count: usize) -> Self {
        Sending {
            id,
            at: None,
            in_flight: VecDeque::new(),
            sealed: false,
            reported: None,
            progressed_at: now,
            replied_at: now,
            sent_at: now,
            resends: 0,
            dirty_count,
            catching_up: None,
            frozen: None,
        }
    }

    /// Resumes from `at`, or from the position that the recipient reports next.
    fn resume_from(&mut self, at: Option<Cursor>) {
        self.at = at;
        self.in_flight.clear();
        self.sealed = false;
    }

    /// Records the recipient's position.
    fn is_at(&mut self, cursor: Cursor, now: u64) {
        self.replied_at = now;
        if self.reported.as_ref() != Some(&cursor) {
            self.reported = Some(cursor.clone());
            (self.progressed_at, self.resends) = (now, 0);
        }
        if let Some(arrived) = self.in_flight.iter().position(|to| *to == cursor) {
            self.in_flight.drain(..=arrived);
            self.at = Some(cursor);
        } else if self.at.as_ref() != Some(&cursor) {
            // An unexpected position: chunks were lost, or another leader sent some.
            self.resume_from(Some(cursor));
            self.sent_at = now;
        }
    }

    /// Whether the retransmission timeout has expired.
    fn is_lost(&self, now: u64) -> bool {
        let doubled = self.resends.saturating_sub(RESENDS_BEFORE_BACKOFF).min(6);
        self.at.is_some() && now - self.progressed_at.max(self.sent_at) >= RESEND_TICKS << doubled
    }
}

/// Capacity for further exports.
struct Capacity {
    /// Remaining total capacity.
    left: usize,
    /// Current exports per recipient, including stalled ones.
    leaving: BTreeMap<GroupId, usize>,
}

impl Capacity {
    /// Reserves capacity for an export to `to`, if there is any.
    fn takes(&mut self, to: GroupId) -> bool {
        let leaving = self.leaving.entry(to).or_default();
        let takes = self.left > 0 && *leaving < EXPORTS_MAX;
        if takes {
            self.left -= 1;
            *leaving += 1;
        }
        takes
    }
}

impl Mover {
    pub(super) fn poll_exports(&mut self, machine: &Machine, configuration: &Configuration) {
        let own = self.group;
        let mut leaving: Vec<ShardId> = machine.migrating_shards().collect();
        let mut capacity = self.capacity(machine, &leaving);
        for (&shard, open) in configuration.moves.iter().filter(|(_, open)| open.from == own) {
            self.act_on_open_move(machine, shard, *open, &mut capacity);
        }
        self.sending.retain(|shard, _| leaving.contains(shard));
        // Rotate for fairness, because the first export may use the whole budget.
        let first = usize::try_from(self.now).unwrap_or(0).checked_rem(leaving.len()).unwrap_or(0);
        leaving.rotate_left(first);
        // Exports that are about to freeze go first; they need little.
        leaving
            .sort_by_key(|shard| self.sending.get(shard).is_none_or(|sending| sending.catching_up.is_none()));
        for shard in leaving {
            let newest = configuration.moves.get(&shard).map(|open| (open.id, open.unwanted));
            match machine.stage(shard) {
                Stage::Leaving { epoch, id, to } => {
                    let is_finished =
                        newest.is_none_or(|(open, unwanted)| open > id || (open == id && unwanted));
                    if is_finished || self.has_too_many_dirty(machine, shard) {
                        self.propose_once(shard, id, Throttled::ExportCancel, Step::ExportCancel);
                    } else {
                        self.send(machine, Leaving { shard, id, to, epoch, frozen: false });
                    }
                }
                Stage::Frozen { epoch, id, to } => {
                    if configuration.owner(shard).is_some_and(|owner| owner.epoch > epoch) {
                        self.propose_once(shard, id, Throttled::ExportDone, Step::ExportDone);
                    } else {
                        self.send(machine, Leaving { shard, id, to, epoch, frozen: true });
                    }
                }
                Stage::Owned { .. } | Stage::Arriving { .. } | Stage::Away { .. } | Stage::Absent => {}
            }
        }
    }

    /// Acts on a migration from this group that the controller has opened.
    fn act_on_open_move(&mut self, machine: &Machine, shard: ShardId, open: Move, capacity: &mut Capacity) {
        let Move { id, to, epoch, unwanted, .. } = open;
        match machine.stage(shard) {
            Stage::Owned { epoch: now } if now == epoch => {
                if machine.is_spent(shard, id) {
                    self.ended(shard, id, MoveEnd::Cancelled);
                } else if unwanted {
                    self.propose_once(shard, id, Throttled::ExportCancel, Step::ExportCancel);
                } else if capacity.takes(to) {
                    self.propose_once(shard, id, Throttled::ExportBegin, Step::ExportBegin { epoch, to });
                }
            }
            Stage::Away { epoch: now, .. } if now > epoch => self.ended(shard, id, MoveEnd::Adopted),
            Stage::Owned { .. }
            | Stage::Leaving { .. }
            | Stage::Frozen { .. }
            | Stage::Arriving { .. }
            | Stage::Away { .. }
            | Stage::Absent => {}
        }
    }

    /// The capacity left by running and just proposed exports. A stalled export counts only against its own
    /// recipient.
    fn capacity(&self, machine: &Machine, migrating_shards: &[ShardId]) -> Capacity {
        let proposed = self.throttled.iter().filter(|((shard, action), _)| {
            *action == Throttled::ExportBegin && matches!(machine.stage(*shard), Stage::Owned { .. })
        });
        let mut taken = proposed.count();
        let mut leaving: BTreeMap<GroupId, usize> = BTreeMap::new();
        for &shard in migrating_shards {
            if let Stage::Leaving { to, .. } | Stage::Frozen { to, .. } = machine.stage(shard) {
                *leaving.entry(to).or_default() += 1;
                taken += usize::from(self.is_progressing(shard));
            }
        }
        Capacity { left: EXPORTS_MAX.saturating_sub(taken), leaving }
    }

    /// Whether the recipient has made progress recently.
    fn is_progressing(&self, shard: ShardId) -> bool {
        self.sending.get(&shard).is_none_or(|sending| self.now - sending.progressed_at < IMPORT_TIMEOUT_TICKS)
    }

    /// Whether the dirty set has grown too much since the recipient stalled. Earlier growth is ignored, so
    /// that a short outage does not cancel a long copy.
    fn has_too_many_dirty(&self, machine: &Machine, shard: ShardId) -> bool {
        let before = self.sending.get(&shard).map_or(0, |sending| sending.dirty_count);
        machine.noted(shard).saturating_sub(before) > DIRTY_MAX && !self.is_progressing(shard)
    }

    pub(super) fn ended(&mut self, shard: ShardId, id: MoveId, end: MoveEnd) {
        if self.throttle_allows(shard, id, Throttled::Ended) {
            self.actions.push(Action::Ended { shard, id, end });
        }
    }

    /// Handles a progress report. The sender and migration id must match, because the report can delete the
    /// shard.
    pub(super) fn progress(
        &mut self,
        machine: &Machine,
        from: GroupId,
        (shard, id): (ShardId, MoveId),
        outcome: MigrationOutcome,
        cursor: Option<Cursor>,
    ) {
        if mutant("moves-deleted-by-shard") && outcome == MigrationOutcome::Adopted {
            return self.propose_once(shard, id, Throttled::ExportDone, Step::ExportDone);
        }
        let (frozen, of, to) = match machine.stage(shard) {
            Stage::Leaving { id, to, .. } => (false, id, to),
            Stage::Frozen { id, to, .. } => (true, id, to),
            Stage::Owned { .. } | Stage::Arriving { .. } | Stage::Away { .. } | Stage::Absent => return,
        };
        if (of, to) != (id, from) {
            return;
        }
        match (outcome, frozen) {
            (MigrationOutcome::Adopted, true) => {
                self.propose_once(shard, id, Throttled::ExportDone, Step::ExportDone);
            }
            (MigrationOutcome::Refused, true) => {
                self.propose_once(shard, id, Throttled::Unfreeze, Step::Unfreeze);
            }
            (MigrationOutcome::Refused, false) => {
                self.propose_once(shard, id, Throttled::ExportCancel, Step::ExportCancel);
            }
            (MigrationOutcome::Adopted, false) => {}
            (MigrationOutcome::Open, _) => {
                let now = self.now;
                let sending = self.sending.get_mut(&shard).filter(|sending| sending.id == id);
                if let (Some(sending), Some(cursor)) = (sending, cursor) {
                    sending.is_at(cursor, now);
                    if sending.progressed_at == now {
                        sending.dirty_count = machine.noted(shard);
                    }
                }
            }
        }
    }

    /// Sends the chunks that the budget allows, and freezes the shard when little is left.
    fn send(&mut self, machine: &Machine, leaving: Leaving) {
        let Leaving { shard, id, to, epoch, frozen } = leaving;
        let now = self.now;
        let began_here = || {
            self.sending.contains_key(&shard) || self.throttled.contains_key(&(shard, Throttled::ExportBegin))
        };
        if mutant("moves-not-resumed") && !began_here() {
            return;
        }
        let sending =
            self.sending.entry(shard).or_insert_with(|| Sending::new(id, now, machine.noted(shard)));
        if sending.id != id {
            *sending = Sending::new(id, now, machine.noted(shard));
        }
        if frozen && sending.frozen.is_none() {
            // Clients are now waiting, so reset the backoff.
            (sending.frozen, sending.resends) = (Some(now), 0);
        }
        let silent = sending.frozen.map_or(0, |since| now - since.max(sending.progressed_at));
        if silent >= DECISION_TIMEOUT_TICKS {
            if mutant("moves-unfrozen-on-timeout") {
                return self.propose_once(shard, id, Throttled::Unfreeze, Step::Unfreeze);
            }
            if self.throttle_allows(shard, id, Throttled::Ask) {
                self.send_message(to, Message::Ask { shard, id, epoch: epoch + 1 });
            }
            return;
        }
        if now - sending.replied_at >= CATCH_UP_TICKS {
            // Reset the freeze threshold after an outage, so that the backlog is sent before freezing.
            sending.catching_up = None;
        }
        if sending.is_lost(now) {
            sending.resends += 1;
            sending.resume_from(None);
        }
        let Some(at) = sending.at.clone() else {
            if self.throttle_allows(shard, id, Throttled::Offer) {
                self.send_message(to, Message::Offer { shard, id, epoch: epoch + 1 });
            }
            return;
        };
        if let (false, Cursor::Changes { upto, .. }) = (frozen, &at) {
            let behind = machine.applied().saturating_sub(*upto);
            let catching_up = sending.catching_up.get_or_insert(CatchingUp {
                updated_at: now,
                behind,
                doubled: 0,
                counted: 0,
            });
            catching_up.update(now, behind);
            let limit = FREEZE_CHANGES_MAX << catching_up.doubled;
            // Counting a large backlog is slow, so do it once per tick.
            let counts = catching_up.doubled == 0 || catching_up.counted < now;
            catching_up.counted = now;
            if counts && machine.left_to_send(shard, &at, limit + 1).is_some_and(|left| left <= limit) {
                self.propose_once(shard, id, Throttled::Freeze, Step::Freeze);
            }
        }
        while self.send_part(machine, leaving, &at) {}
        let sending = self.sending.get_mut(&shard).expect("made above");
        if sending.in_flight.is_empty() {
            // Other exports used the budget; the recipient is not to blame.
            sending.dirty_count = machine.noted(shard);
        }
    }

    /// Sends the next chunk. Returns false if there is none or the limits forbid it.
    fn send_part(&mut self, machine: &Machine, leaving: Leaving, at: &Cursor) -> bool {
        let Leaving { shard, id, to, epoch: _, frozen } = leaving;
        let sending = self.sending.get_mut(&shard).expect("initialised before anything is sent");
        let from = sending.in_flight.back().unwrap_or(at);
        let allowed = match from {
            Cursor::Items { .. } | Cursor::Sessions { .. } => self.budget.min(self.copies),
            Cursor::Changes { .. } => self.budget,
        };
        let allowed = if frozen { CHUNK_BYTES } else { allowed };
        if sending.sealed || sending.in_flight.len() >= CHUNKS_MAX || allowed == 0 {
            return false;
        }
        let chunk =
            machine.chunk(shard, from, allowed.min(CHUNK_BYTES)).expect("the shard is being exported");
        let is_last = machine.left_to_send(shard, &chunk.to, 1) == Some(0);
        let seal = machine.seal(shard).filter(|_| is_last);
        if seal.is_none() && chunk.to == chunk.from {
            return false;
        }
        sending.sealed = seal.is_some();
        sending.in_flight.push_back(chunk.to.clone());
        self.budget = self.budget.saturating_sub(chunk.bytes.len());
        self.copies = self.copies.saturating_sub(chunk.bytes.len());
        let (range, bytes) = (ChunkRange { from: chunk.from, to: chunk.to }, chunk.bytes);
        self.send_message(
            to,
            match seal {
                Some(seal) => Message::Last { shard, id, way: range, bytes, seal },
                None => Message::Part { shard, id, way: range, bytes },
            },
        );
        true
    }
}

/// A shard being exported.
#[derive(Debug, Clone, Copy)]
struct Leaving {
    shard: ShardId,
    id: MoveId,
    to: GroupId,
    /// The donor's epoch.
    epoch: u64,
    frozen: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_converging_copy_gets_more_time() {
        let doubled_after = |left: fn(u64) -> u64| {
            let mut catching_up = CatchingUp { updated_at: 0, behind: left(0), doubled: 0, counted: 0 };
            (1..=10).for_each(|period| catching_up.update(period * CATCH_UP_TICKS, left(period)));
            catching_up.doubled
        };
        assert_eq!(doubled_after(|period| 4_000_000 >> period), 0);
        assert_eq!(doubled_after(|period| 2_000_000 - 100_000 * period), 0, "half a minute on a slow link");
        assert_eq!(doubled_after(|_| 5_000), 10, "writes arrive as fast as they are sent");
    }
}
