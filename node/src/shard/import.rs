//! The recipient's side of a move: the copy as far as it has come.

use std::collections::BTreeMap;

use ordeal_client::wire::{GroupId, Mark, MoveId, SessionId, ShardId, Version, encode, shard_of};

use super::moving::{Cursor, Seal};
use super::records::{Made, Record, Records, event_of, items_of, keys_of};
use super::snapshot::SnapshotError;
use crate::kv::{Event, Item, Kept, Kv, Session, digest};
use crate::mutant::mutant;

/// A shard that is on its way here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Import {
    pub(super) id: MoveId,
    /// In which it will be owned here.
    pub(super) epoch: u64,
    pub(super) from: GroupId,
    /// How far the copy has come.
    pub(super) cursor: Cursor,
    /// Its items. Sessions are put in when the shard is whole: until then there may be more of them than a table holds.
    pub(super) kv: Kv,
    pub(super) sessions: BTreeMap<SessionId, Session>,
}

/// What a parcel holds.
pub(super) struct Contents {
    from: Cursor,
    to: Cursor,
    items: Vec<Item>,
    removed: Vec<Vec<u8>>,
    sessions: Vec<(SessionId, Session)>,
    /// Up to where the donor keeps no changes any more.
    floor: Mark,
    events: Vec<Event>,
}

/// A piece of a parcel, as it stands there.
enum Piece<'a> {
    /// Of items.
    Run(&'a [u8]),
    Removed(&'a [u8]),
    Session(SessionId, Session),
    Floor(Mark),
    Event(&'a [u8], Made<'a>, Version, u32),
}

impl Contents {
    /// Reads a parcel of a shard.
    pub(super) fn read(bytes: &[u8], shard: ShardId, shards: u32) -> Result<Self, SnapshotError> {
        let (mut items, mut removed, mut sessions) = (Vec::new(), Vec::new(), Vec::new());
        let (mut floor, mut events) = (Mark::BEGINNING, Vec::new());
        let (from, to) = read_pieces(bytes, shard, shards, |piece| {
            match piece {
                Piece::Run(run) => items.extend(items_of(run)?),
                Piece::Removed(key) => removed.push(key.to_vec()),
                Piece::Session(id, session) => sessions.push((id, session)),
                Piece::Floor(now) => floor = now,
                Piece::Event(key, made, version, part) => {
                    events.extend(event_of(key, &made, version, part, None));
                }
            }
            Ok(())
        })?;
        Ok(Contents { from, to, items, removed, sessions, floor, events })
    }
}

/// From where to where a parcel of a shard leads; an error where [`Contents::read`] would say one. Nothing is copied.
pub(super) fn way_of(bytes: &[u8], shard: ShardId, shards: u32) -> Result<(Cursor, Cursor), SnapshotError> {
    read_pieces(bytes, shard, shards, |_| Ok(()))
}

/// Hands over the pieces of a parcel, in order.
fn read_pieces<'a>(
    bytes: &'a [u8],
    shard: ShardId,
    shards: u32,
    mut take: impl FnMut(Piece<'a>) -> Result<(), SnapshotError>,
) -> Result<(Cursor, Cursor), SnapshotError> {
    let mut records = Records::new(bytes);
    let Record::Way { from, to, bytes: length } = records.pull()? else {
        return Err(SnapshotError::Nonsense("a parcel does not begin with its way"));
    };
    if records.left() != length as usize {
        return Err(SnapshotError::CutShort { bytes: bytes.len() });
    }
    let check = |key: &[u8]| match shard_of(key, shards) == shard {
        true => Ok(()),
        false => Err(SnapshotError::Nonsense("a key stands in a foreign shard")),
    };
    while !records.is_at_end() {
        take(match records.pull()? {
            Record::Run { bytes } => {
                let run = records.run(bytes)?;
                keys_of(run).try_for_each(|key| check(key?))?;
                Piece::Run(run)
            }
            Record::Removed { key } => {
                check(key)?;
                Piece::Removed(key)
            }
            Record::Session { id, settled, used, replies } => {
                let mut session = Session::new(settled, used);
                records.replies(replies, &mut session)?;
                Piece::Session(id, session)
            }
            Record::History { floor } => Piece::Floor(floor),
            Record::Event { made: Made::Standing, .. } => {
                return Err(SnapshotError::Nonsense("a change without its value"));
            }
            Record::Event { key, made, version, part } => {
                check(key)?;
                Piece::Event(key, made, version, part)
            }
            Record::Head { .. }
            | Record::Shard { .. }
            | Record::Remembered { .. }
            | Record::Leaving { .. }
            | Record::Changed { .. }
            | Record::Arriving { .. }
            | Record::Away { .. }
            | Record::Spent { .. }
            | Record::Way { .. }
            | Record::End { .. } => return Err(SnapshotError::Nonsense("it is no part of a parcel")),
        })?;
    }
    Ok((from.into_owned(), to.into_owned()))
}

impl Import {
    pub(super) fn new(id: MoveId, epoch: u64, from: GroupId, kept: Kept) -> Self {
        Import { id, epoch, from, cursor: Cursor::START, kv: Kv::new(kept), sessions: BTreeMap::new() }
    }

    /// Takes a part over, if it is the next one.
    pub(super) fn take(&mut self, parcel: Contents) -> bool {
        if parcel.from != self.cursor {
            return false;
        }
        self.cursor = parcel.to;
        parcel.items.into_iter().for_each(|item| self.kv.stage(item));
        parcel.removed.iter().for_each(|key| self.kv.unstage(key));
        // What does not fit makes another shard of it than the one that was frozen, which is seen in the end.
        let _fits = self.kv.stage_history(parcel.floor, parcel.events);
        for (id, session) in parcel.sessions {
            self.stage_session(id, session);
        }
        true
    }

    /// The shard, if it is what its donor froze. The entry at `index` makes it ours: moments go on from there.
    pub(super) fn adopt(mut self, seal: Seal, index: u64) -> Option<Kv> {
        for (id, session) in self.sessions {
            if session.used() >= seal.oldest_use && !mutant("moves-sessions-stay-behind") {
                if !self.kv.sessions().takes(id, &session) {
                    return None;
                }
                self.kv.insert_session(id, session);
            }
        }
        if (self.kv.digest(), self.kv.keys() as u64) != (seal.digest, seal.keys) {
            return None;
        }
        self.kv.go_on_from(seal.moment, index);
        Some(self.kv)
    }

    /// Checksum of what has come.
    pub(super) fn digest(&self) -> u64 {
        let of = |(&id, session): (&SessionId, &Session)| session.digest(id);
        let sessions = self.sessions.iter().map(of).fold(0, u64::wrapping_add);
        let cursor = u64::from(digest::checksum(0, &encode(&self.cursor)));
        digest::mix(&[self.id.0, self.epoch, u64::from(self.from.0), cursor, self.kv.digest(), sessions])
    }

    /// A session as it is now, or a part of its replies.
    fn stage_session(&mut self, id: SessionId, now: Session) {
        let Some(staged) = self.sessions.get_mut(&id) else {
            self.sessions.insert(id, now);
            return;
        };
        staged.become_later(now.settled(), now.used());
        for (sequence, reply) in now.replies() {
            if staged.takes(sequence) {
                staged.remember(sequence, reply.clone());
            }
        }
    }
}
