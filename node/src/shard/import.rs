//! The recipient's replicated migration state: the partly received shard.

use std::collections::BTreeMap;

use ordeal_client::wire::{GroupId, Mark, MoveId, SessionId, ShardId, Version, encode, shard_of};
use ordeal_wal::mutant;

use super::moving::{Cursor, Seal};
use super::records::{NewValue, Record, Records, event_of, items_of, keys_of};
use super::snapshot::SnapshotError;
use crate::kv::{Event, Item, Kept, Kv, Session, digest};

/// An import in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Import {
    pub(super) id: MoveId,
    /// The epoch in which the recipient will own the shard.
    pub(super) epoch: u64,
    pub(super) from: GroupId,
    /// How far the copy has come.
    pub(super) cursor: Cursor,
    /// The items. Sessions are added at adoption, because until then they may exceed the table's limits.
    pub(super) kv: Kv,
    pub(super) sessions: BTreeMap<SessionId, Session>,
}

/// A decoded chunk.
pub(super) struct Contents {
    from: Cursor,
    to: Cursor,
    items: Vec<Item>,
    removed: Vec<Vec<u8>>,
    sessions: Vec<(SessionId, Session)>,
    /// The floor of the donor's change history.
    floor: Mark,
    events: Vec<Event>,
}

/// A borrowed element of a chunk.
enum Piece<'a> {
    /// A run of items.
    Run(&'a [u8]),
    Removed(&'a [u8]),
    Session(SessionId, Session),
    Floor(Mark),
    Event(&'a [u8], NewValue<'a>, Version, u32),
}

impl Contents {
    /// Reads a chunk of a shard.
    pub(super) fn read(bytes: &[u8], shard: ShardId, shards: u32) -> Result<Self, SnapshotError> {
        let (mut items, mut removed, mut sessions) = (Vec::new(), Vec::new(), Vec::new());
        let (mut floor, mut events) = (Mark::BEGINNING, Vec::new());
        let (from, to) = read_pieces(bytes, shard, shards, |piece| {
            match piece {
                Piece::Run(run) => items.extend(items_of(run)?),
                Piece::Removed(key) => removed.push(key.to_vec()),
                Piece::Session(id, session) => sessions.push((id, session)),
                Piece::Floor(now) => floor = now,
                Piece::Event(key, new_value, version, part) => {
                    events.extend(event_of(key, &new_value, version, part, None));
                }
            }
            Ok(())
        })?;
        Ok(Contents { from, to, items, removed, sessions, floor, events })
    }
}

/// Validates a chunk like [`Contents::read`], without copying, and returns its range.
pub(super) fn range_of(bytes: &[u8], shard: ShardId, shards: u32) -> Result<(Cursor, Cursor), SnapshotError> {
    read_pieces(bytes, shard, shards, |_| Ok(()))
}

/// Visits a chunk's elements in order.
fn read_pieces<'a>(
    bytes: &'a [u8],
    shard: ShardId,
    shards: u32,
    mut take: impl FnMut(Piece<'a>) -> Result<(), SnapshotError>,
) -> Result<(Cursor, Cursor), SnapshotError> {
    let mut records = Records::new(bytes);
    let Record::Range { from, to, bytes: length } = records.pull()? else {
        return Err(SnapshotError::Nonsense("a chunk does not begin with its range"));
    };
    if records.left() != length as usize {
        return Err(SnapshotError::CutShort { bytes: bytes.len() });
    }
    let check = |key: &[u8]| match shard_of(key, shards) == shard {
        true => Ok(()),
        false => Err(SnapshotError::Nonsense("a key in the wrong shard")),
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
            Record::Event { new_value: NewValue::Current, .. } => {
                return Err(SnapshotError::Nonsense("a change without its value"));
            }
            Record::Event { key, new_value, version, part } => {
                check(key)?;
                Piece::Event(key, new_value, version, part)
            }
            Record::Head { .. }
            | Record::Shard { .. }
            | Record::Remembered { .. }
            | Record::Leaving { .. }
            | Record::Changed { .. }
            | Record::Arriving { .. }
            | Record::Away { .. }
            | Record::Spent { .. }
            | Record::Range { .. }
            | Record::End { .. } => return Err(SnapshotError::Nonsense("unexpected record in a chunk")),
        })?;
    }
    Ok((from.into_owned(), to.into_owned()))
}

impl Import {
    pub(super) fn new(id: MoveId, epoch: u64, from: GroupId, kept: Kept) -> Self {
        Import { id, epoch, from, cursor: Cursor::START, kv: Kv::new(kept), sessions: BTreeMap::new() }
    }

    /// Applies a chunk if it is the next one.
    pub(super) fn take(&mut self, chunk: Contents) -> bool {
        if chunk.from != self.cursor {
            return false;
        }
        self.cursor = chunk.to;
        chunk.items.into_iter().for_each(|item| self.kv.stage(item));
        chunk.removed.iter().for_each(|key| self.kv.unstage(key));
        // A mismatch changes the digest, so the seal will catch it.
        let _fits = self.kv.stage_history(chunk.floor, chunk.events);
        for (id, session) in chunk.sessions {
            self.stage_session(id, session);
        }
        true
    }

    /// Returns the shard if it matches the seal. Its logical time continues from `index`.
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
        self.kv.rebase_time(seal.moment, index);
        Some(self.kv)
    }

    /// Digest of the import state.
    pub(super) fn digest(&self) -> u64 {
        let of = |(&id, session): (&SessionId, &Session)| session.digest(id);
        let sessions = self.sessions.iter().map(of).fold(0, u64::wrapping_add);
        let cursor = u64::from(digest::checksum(0, &encode(&self.cursor)));
        digest::mix(&[self.id.0, self.epoch, u64::from(self.from.0), cursor, self.kv.digest(), sessions])
    }

    /// Merges a session's newer state or further replies.
    fn stage_session(&mut self, id: SessionId, now: Session) {
        let Some(staged) = self.sessions.get_mut(&id) else {
            self.sessions.insert(id, now);
            return;
        };
        staged.advance_to(now.settled(), now.used());
        for (sequence, reply) in now.replies() {
            if staged.takes(sequence) {
                staged.remember(sequence, reply.clone());
            }
        }
    }
}
