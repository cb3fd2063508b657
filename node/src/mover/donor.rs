//! The donor's side: begins what the controller wishes, sends the copy, freezes, and makes an end of it as the recipient decides.

use std::collections::{BTreeMap, VecDeque};

use ordeal_client::wire::{Configuration, GroupId, Move, MoveEnd, MoveId, ShardId};

use super::message::{Message, Way};
use super::{
    ASK_TICKS, CATCH_UP_TICKS, EXPORTS_MAX, FORSAKEN_TICKS, LEFT_MAX, LOST_TRIES_MAX, Mover, NOTED_MAX,
    PARCEL_BYTES, PARCELS_MAX, RESEND_TICKS, Saying, Wish,
};
use crate::mutant::mutant;
use crate::shard::Machine;
use crate::shard::moving::{Cursor, Fate, Stage, Step};

/// A copy that is being sent.
#[derive(Debug)]
pub(super) struct Sending {
    id: MoveId,
    /// Where the recipient goes on, when that is known.
    at: Option<Cursor>,
    /// Where the parts end that are on their way, in order.
    under_way: VecDeque<Cursor>,
    /// Whether the last of them is the last of all.
    sealed: bool,
    /// How far the recipient said that it was, and when it said so for the first time.
    told: Option<Cursor>,
    news: u64,
    /// When it last said anything.
    heard: u64,
    /// When the copy was begun, or begun anew.
    tried: u64,
    /// How often that came to nothing since there was news.
    lost_tries: u32,
    /// How many changes were noted when the recipient last owed no answer.
    noted: usize,
    /// Since only changes are left.
    catching_up: Option<CatchingUp>,
    /// When the shard was frozen.
    frozen: Option<u64>,
}

/// Who will have caught up in so many periods, a minute, is given them.
const PATIENCE: u64 = 60;

/// How the changes that are left become fewer, looked at now and then.
#[derive(Debug, Clone, Copy)]
struct CatchingUp {
    looked: u64,
    /// Entries of the group that the copy was behind then.
    behind: u64,
    /// How often the limit was doubled below which the shard is frozen.
    doubled: u32,
    /// When it was last looked whether fewer are left.
    counted: u64,
}

impl CatchingUp {
    /// Where the copy does not get closer, as much is written as is sent, more has to be sent while the shard is frozen. Where it
    /// does, that is only a matter of time.
    fn look(&mut self, now: u64, behind: u64) {
        if now - self.looked >= CATCH_UP_TICKS {
            let closer_by = self.behind.saturating_sub(behind);
            let is_closer = closer_by > 0 && behind / closer_by <= PATIENCE;
            let doubled = (self.doubled + u32::from(!is_closer)).min(16);
            *self = CatchingUp { looked: now, behind, doubled, ..*self };
        }
    }
}

impl Sending {
    fn new(id: MoveId, now: u64, noted: usize) -> Self {
        Sending {
            id,
            at: None,
            under_way: VecDeque::new(),
            sealed: false,
            told: None,
            news: now,
            heard: now,
            tried: now,
            lost_tries: 0,
            noted,
            catching_up: None,
            frozen: None,
        }
    }

    /// Goes on from there, or from where the recipient will say.
    fn go_on_from(&mut self, at: Option<Cursor>) {
        self.at = at;
        self.under_way.clear();
        self.sealed = false;
    }

    /// The recipient is there.
    fn is_at(&mut self, cursor: Cursor, now: u64) {
        self.heard = now;
        if self.told.as_ref() != Some(&cursor) {
            self.told = Some(cursor.clone());
            (self.news, self.lost_tries) = (now, 0);
        }
        if let Some(arrived) = self.under_way.iter().position(|to| *to == cursor) {
            self.under_way.drain(..=arrived);
            self.at = Some(cursor);
        } else if self.at.as_ref() != Some(&cursor) {
            // It is nowhere on the way: parts were lost, or another leader sent some.
            self.go_on_from(Some(cursor));
            self.tried = now;
        }
    }

    /// Whether nothing came of what was sent, as far as one can know.
    fn is_lost(&self, now: u64) -> bool {
        let doubled = self.lost_tries.saturating_sub(LOST_TRIES_MAX).min(6);
        self.at.is_some() && now - self.news.max(self.tried) >= RESEND_TICKS << doubled
    }
}

/// How many more shards may begin to leave.
struct Room {
    /// In all.
    left: usize,
    /// How many leave already, for each recipient, whether it takes anything or not.
    leaving: BTreeMap<GroupId, usize>,
}

impl Room {
    /// Whether one more may leave for this recipient; it counts as leaving now.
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
    pub(super) fn look_at_exports(&mut self, machine: &Machine, configuration: &Configuration) {
        let own = self.group;
        let mut leaving: Vec<ShardId> = machine.on_their_way().collect();
        let mut room = self.room(machine, &leaving);
        for (&shard, open) in configuration.moves.iter().filter(|(_, open)| open.from == own) {
            self.wish_of_controller(machine, shard, *open, &mut room);
        }
        self.sending.retain(|shard, _| leaving.contains(shard));
        // Each time another is the first, for that one may take all that is sent at a time.
        let first = usize::try_from(self.now).unwrap_or(0).checked_rem(leaving.len()).unwrap_or(0);
        leaving.rotate_left(first);
        // But before all who have long to go those that will soon be frozen, and then want little.
        leaving
            .sort_by_key(|shard| self.sending.get(shard).is_none_or(|sending| sending.catching_up.is_none()));
        for shard in leaving {
            let newest = configuration.moves.get(&shard).map(|open| (open.id, open.unwanted));
            match machine.stage(shard) {
                Stage::Leaving { epoch, id, to } => {
                    let is_over = newest.is_none_or(|(open, unwanted)| open > id || (open == id && unwanted));
                    if is_over || self.notes_too_much(machine, shard) {
                        self.propose_once(shard, id, Saying::ExportCancel, Step::ExportCancel);
                    } else {
                        self.send(machine, Leaving { shard, id, to, epoch, frozen: false });
                    }
                }
                Stage::Frozen { epoch, id, to } => {
                    if configuration.owner(shard).is_some_and(|owner| owner.epoch > epoch) {
                        self.propose_once(shard, id, Saying::ExportDone, Step::ExportDone);
                    } else {
                        self.send(machine, Leaving { shard, id, to, epoch, frozen: true });
                    }
                }
                Stage::Owned { .. } | Stage::Arriving { .. } | Stage::Away { .. } | Stage::Absent => {}
            }
        }
    }

    /// A move that the controller has opened, from here. There is room for so many more.
    fn wish_of_controller(&mut self, machine: &Machine, shard: ShardId, open: Move, room: &mut Room) {
        let Move { id, to, epoch, unwanted, .. } = open;
        match machine.stage(shard) {
            Stage::Owned { epoch: now } if now == epoch => {
                if machine.is_spent(shard, id) {
                    self.ended(shard, id, MoveEnd::Cancelled);
                } else if unwanted {
                    self.propose_once(shard, id, Saying::ExportCancel, Step::ExportCancel);
                } else if room.takes(to) {
                    self.propose_once(shard, id, Saying::ExportBegin, Step::ExportBegin { epoch, to });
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

    /// What is left beside the shards that leave, and those of which that was proposed a moment ago. One whose recipient takes nothing is
    /// in the way only of others for that recipient.
    fn room(&self, machine: &Machine, on_their_way: &[ShardId]) -> Room {
        let proposed = self.said.iter().filter(|((shard, saying), _)| {
            *saying == Saying::ExportBegin && matches!(machine.stage(*shard), Stage::Owned { .. })
        });
        let mut taken = proposed.count();
        let mut leaving: BTreeMap<GroupId, usize> = BTreeMap::new();
        for &shard in on_their_way {
            if let Stage::Leaving { to, .. } | Stage::Frozen { to, .. } = machine.stage(shard) {
                *leaving.entry(to).or_default() += 1;
                taken += usize::from(self.goes_on(shard));
            }
        }
        Room { left: EXPORTS_MAX.saturating_sub(taken), leaving }
    }

    /// Whether the recipient of a shard takes what it is sent, or may yet: not one that is silent for long, or has no space.
    fn goes_on(&self, shard: ShardId) -> bool {
        self.sending.get(&shard).is_none_or(|sending| self.now - sending.news < FORSAKEN_TICKS)
    }

    /// What changes is noted for the recipient, and for one that takes nothing not without end. What was noted before counts for nothing:
    /// a long copy is not thrown away for a short silence.
    fn notes_too_much(&self, machine: &Machine, shard: ShardId) -> bool {
        let before = self.sending.get(&shard).map_or(0, |sending| sending.noted);
        machine.noted(shard).saturating_sub(before) > NOTED_MAX && !self.goes_on(shard)
    }

    pub(super) fn ended(&mut self, shard: ShardId, id: MoveId, end: MoveEnd) {
        if self.is_time_to(shard, id, Saying::Ended) {
            self.wishes.push(Wish::Ended { shard, id, end });
        }
    }

    /// What the recipient says of a copy. Nobody else's word counts: the shard is given away on it.
    pub(super) fn progress(
        &mut self,
        machine: &Machine,
        from: GroupId,
        (shard, id): (ShardId, MoveId),
        fate: Fate,
        cursor: Option<Cursor>,
    ) {
        if mutant("moves-deleted-by-shard") && fate == Fate::Adopted {
            return self.propose_once(shard, id, Saying::ExportDone, Step::ExportDone);
        }
        let (frozen, of, to) = match machine.stage(shard) {
            Stage::Leaving { id, to, .. } => (false, id, to),
            Stage::Frozen { id, to, .. } => (true, id, to),
            Stage::Owned { .. } | Stage::Arriving { .. } | Stage::Away { .. } | Stage::Absent => return,
        };
        if (of, to) != (id, from) {
            return;
        }
        match (fate, frozen) {
            (Fate::Adopted, true) => self.propose_once(shard, id, Saying::ExportDone, Step::ExportDone),
            (Fate::Refused, true) => self.propose_once(shard, id, Saying::Unfreeze, Step::Unfreeze),
            (Fate::Refused, false) => self.propose_once(shard, id, Saying::ExportCancel, Step::ExportCancel),
            (Fate::Adopted, false) => {}
            (Fate::Open, _) => {
                let now = self.now;
                let sending = self.sending.get_mut(&shard).filter(|sending| sending.id == id);
                if let (Some(sending), Some(cursor)) = (sending, cursor) {
                    sending.is_at(cursor, now);
                    if sending.news == now {
                        sending.noted = machine.noted(shard);
                    }
                }
            }
        }
    }

    /// Sends what may be sent; freezes the shard when little is left.
    fn send(&mut self, machine: &Machine, leaving: Leaving) {
        let Leaving { shard, id, to, epoch, frozen } = leaving;
        let now = self.now;
        let began_here =
            || self.sending.contains_key(&shard) || self.said.contains_key(&(shard, Saying::ExportBegin));
        if mutant("moves-not-resumed") && !began_here() {
            return;
        }
        let sending =
            self.sending.entry(shard).or_insert_with(|| Sending::new(id, now, machine.noted(shard)));
        if sending.id != id {
            *sending = Sending::new(id, now, machine.noted(shard));
        }
        if frozen && sending.frozen.is_none() {
            // Its clients wait: the first tries are quick again.
            (sending.frozen, sending.lost_tries) = (Some(now), 0);
        }
        let silent = sending.frozen.map_or(0, |since| now - since.max(sending.news));
        if silent >= ASK_TICKS {
            if self.is_time_to(shard, id, Saying::Ask) {
                self.tell(to, Message::Ask { shard, id, epoch: epoch + 1 });
            }
            return;
        }
        if now - sending.heard >= CATCH_UP_TICKS {
            // Of one that is away for so long nothing could be caught up with: what was written meanwhile is sent before the shard is frozen.
            sending.catching_up = None;
        }
        if sending.is_lost(now) {
            sending.lost_tries += 1;
            sending.go_on_from(None);
        }
        let Some(at) = sending.at.clone() else {
            if self.is_time_to(shard, id, Saying::Offer) {
                self.tell(to, Message::Offer { shard, id, epoch: epoch + 1 });
            }
            return;
        };
        if let (false, Cursor::Changes { upto, .. }) = (frozen, &at) {
            let behind = machine.applied().saturating_sub(*upto);
            let catching_up =
                sending.catching_up.get_or_insert(CatchingUp { looked: now, behind, doubled: 0, counted: 0 });
            catching_up.look(now, behind);
            let limit = LEFT_MAX << catching_up.doubled;
            // To count many takes long: once a tick.
            let counts = catching_up.doubled == 0 || catching_up.counted < now;
            catching_up.counted = now;
            if counts && machine.left_to_send(shard, &at, limit + 1).is_some_and(|left| left <= limit) {
                self.propose_once(shard, id, Saying::Freeze, Step::Freeze);
            }
        }
        while self.send_part(machine, leaving, &at) {}
        let sending = self.sending.get_mut(&shard).expect("made above");
        if sending.under_way.is_empty() {
            // Others took all that may be sent at a time: that is not the recipient's silence.
            sending.noted = machine.noted(shard);
        }
    }

    /// Sends the next part; false when there is none, or none may be sent now.
    fn send_part(&mut self, machine: &Machine, leaving: Leaving, at: &Cursor) -> bool {
        let Leaving { shard, id, to, epoch: _, frozen } = leaving;
        let sending = self.sending.get_mut(&shard).expect("made before anything is sent");
        let from = sending.under_way.back().unwrap_or(at);
        let allowed = match from {
            Cursor::Items { .. } | Cursor::Sessions { .. } => self.budget.min(self.copies),
            Cursor::Changes { .. } => self.budget,
        };
        let allowed = if frozen { PARCEL_BYTES } else { allowed };
        if sending.sealed || sending.under_way.len() >= PARCELS_MAX || allowed == 0 {
            return false;
        }
        let parcel = machine.parcel(shard, from, allowed.min(PARCEL_BYTES)).expect("it is leaving");
        let is_last = machine.left_to_send(shard, &parcel.to, 1) == Some(0);
        let seal = machine.seal(shard).filter(|_| is_last);
        if seal.is_none() && parcel.to == parcel.from {
            return false;
        }
        sending.sealed = seal.is_some();
        sending.under_way.push_back(parcel.to.clone());
        self.budget = self.budget.saturating_sub(parcel.bytes.len());
        self.copies = self.copies.saturating_sub(parcel.bytes.len());
        let (way, bytes) = (Way { from: parcel.from, to: parcel.to }, parcel.bytes);
        self.tell(
            to,
            match seal {
                Some(seal) => Message::Last { shard, id, way, bytes, seal },
                None => Message::Part { shard, id, way, bytes },
            },
        );
        true
    }
}

/// A shard on its way from here.
#[derive(Debug, Clone, Copy)]
struct Leaving {
    shard: ShardId,
    id: MoveId,
    to: GroupId,
    /// In which it is owned here.
    epoch: u64,
    frozen: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_gets_closer_is_given_time() {
        let doubled_after = |left: fn(u64) -> u64| {
            let mut chase = CatchingUp { looked: 0, behind: left(0), doubled: 0, counted: 0 };
            (1..=10).for_each(|period| chase.look(period * CATCH_UP_TICKS, left(period)));
            chase.doubled
        };
        assert_eq!(doubled_after(|period| 4_000_000 >> period), 0);
        assert_eq!(
            doubled_after(|period| 2_000_000 - 100_000 * period),
            0,
            "half a minute, as the link is slow"
        );
        assert_eq!(doubled_after(|_| 5_000), 10, "as much is written as is sent");
    }
}
