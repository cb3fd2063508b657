//! Serializes and restores a data group's state.
//!
//! ```text
//! snapshot := version u32 | record+                see `records`; the last one is the end, nothing follows it
//! ```
//!
//! A snapshot holds the applied index, shards and epochs, items, sessions with cached replies, retained
//! changes and migration state. It ends with a digest, which the restored state must match.

use std::borrow::Cow;
use std::sync::Arc;

use ordeal_client::wire::{DecodeError, SessionId, ShardId, shard_of};
use ordeal_wal::mutant;

use super::Machine;
use super::export::Export;
use super::import::Import;
use super::machine::{Away, Held};
use super::records::{
    Record, Records, Sink, event_of, items_of, push, push_history, push_items, push_session,
};
use crate::kv::{Item, Kept, Kv, RUN_BYTES, Session};

/// Version of the format: the first four bytes.
pub const SNAPSHOT_VERSION: u32 = 6;

/// Why a snapshot cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// Unsupported format version.
    #[error("snapshot of version {found}, this build reads {SNAPSHOT_VERSION}")]
    Version {
        /// Its version.
        found: u32,
    },
    /// The snapshot is truncated.
    #[error("snapshot of {bytes} bytes is truncated")]
    CutShort {
        /// Its length.
        bytes: usize,
    },
    /// A record does not decode.
    #[error("snapshot holds a damaged record: {0}")]
    Record(#[from] DecodeError),
    /// The records are inconsistent.
    #[error("invalid snapshot: {0}")]
    Nonsense(&'static str),
}

impl Machine {
    /// Serializes the whole state.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        self.snapshot_with_capacity(0)
    }

    /// Like [`Machine::snapshot`], preallocating `bytes`.
    #[must_use]
    pub fn snapshot_with_capacity(&self, bytes: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(bytes);
        self.push_all(&mut bytes);
        bytes
    }

    /// Like [`Machine::snapshot`], streaming the output to `take`.
    pub fn snapshot_in_pieces(&self, take: &mut dyn FnMut(&[u8])) {
        let mut pieces = Pieces { take, bytes: Vec::new() };
        self.push_all(&mut pieces);
        (pieces.take)(&pieces.bytes);
    }

    fn push_all(&self, sink: &mut impl Sink) {
        sink.end().extend_from_slice(&SNAPSHOT_VERSION.to_le_bytes());
        let kept_changes = u32::try_from(self.kept.changes).expect("the slice has the integer's width");
        push(sink, &Record::Head { applied: self.applied, shards: self.shards, kept_changes });
        for (&shard, held) in &self.held {
            push_held(sink, shard, held);
        }
        for (&shard, import) in self.arriving.iter().filter(|_| !mutant("moves-not-in-snapshot")) {
            let Import { id, epoch, from, cursor, kv, sessions } = &**import;
            let cursor = Cow::Borrowed(cursor);
            push(sink, &Record::Arriving { shard, id: *id, epoch: *epoch, from: *from, cursor });
            push_items(sink, kv.iter());
            for (&id, session) in sessions {
                push_session(sink, id, session, session.replies());
            }
            push_history(sink, kv);
        }
        for (&shard, &Away { epoch, to }) in &self.away {
            push(sink, &Record::Away { shard, epoch, to });
        }
        for (&shard, &id) in &self.spent {
            push(sink, &Record::Spent { shard, id });
        }
        push(sink, &Record::End { digest: self.digest() });
    }

    /// Restores a state from untrusted bytes.
    ///
    /// # Errors
    /// If `bytes` is not exactly one valid snapshot of this version.
    pub fn restore(bytes: &[u8]) -> Result<Self, SnapshotError> {
        let cut_short = SnapshotError::CutShort { bytes: bytes.len() };
        let (version, rest) = bytes.split_first_chunk::<4>().ok_or(cut_short)?;
        let found = u32::from_le_bytes(*version);
        if found != SNAPSHOT_VERSION {
            return Err(SnapshotError::Version { found });
        }
        let mut records = Records::new(rest);
        let Record::Head { applied, shards, kept_changes } = records.pull()? else {
            return Err(SnapshotError::Nonsense("missing header"));
        };
        if shards == 0 {
            return Err(SnapshotError::Nonsense("it has no shards"));
        }
        let mut machine = Machine::keeping(shards, Kept::changes(kept_changes), []);
        machine.applied = applied;
        let mut at = At::Nothing;
        loop {
            match records.pull()? {
                Record::End { digest }
                    if digest != machine.digest()
                        && !mutant("sessions-not-in-snapshot")
                        && !mutant("watch-history-not-restored") =>
                {
                    return Err(SnapshotError::Nonsense("digest mismatch"));
                }
                Record::End { .. } if records.is_at_end() => return Ok(machine),
                Record::End { .. } => return Err(SnapshotError::Nonsense("trailing data")),
                Record::Run { bytes } => machine.restore_run(at, items_of(records.run(bytes)?)?)?,
                Record::Session { id, settled, used, replies } => {
                    let mut session = Session::new(settled, used);
                    records.replies(replies, &mut session)?;
                    machine.restore_session(at, id, session)?;
                }
                other => at = machine.restore_other(at, other)?,
            }
        }
    }

    /// Restores a record that starts a section or adds metadata to it.
    fn restore_other(&mut self, at: At, record: Record<'_>) -> Result<At, SnapshotError> {
        match record {
            Record::Shard { shard, epoch, moments } => {
                self.check_order(&self.held, shard)?;
                let mut kv = Kv::new(self.kept);
                kv.set_moments(moments);
                self.held.insert(shard, Arc::new(Held { epoch, kv, leaving: None }));
                Ok(At::Held(shard))
            }
            Record::Arriving { shard, id, epoch, from, cursor } => {
                self.check_order(&self.arriving, shard)?;
                let import =
                    Import { cursor: cursor.into_owned(), ..Import::new(id, epoch, from, self.kept) };
                self.arriving.insert(shard, Arc::new(import));
                Ok(At::Arriving(shard))
            }
            Record::Leaving { id, to, begun, frozen } => {
                let leaving = &mut self.held_at(at)?.leaving;
                if leaving.is_some() {
                    return Err(SnapshotError::Nonsense("a shard is exported twice"));
                }
                leaving.insert(Export::new(id, to, begun)).frozen = frozen;
                Ok(at)
            }
            Record::Changed { index, changed } => {
                let Some(export) = &mut self.held_at(at)?.leaving else {
                    return Err(SnapshotError::Nonsense("dirty keys for a shard that is not migrating"));
                };
                if export.changes().last().is_some_and(|(last, _)| *last > index) {
                    return Err(SnapshotError::Nonsense("changes are out of order"));
                }
                export.note(index, changed.into_owned());
                Ok(at)
            }
            Record::Away { shard, epoch, to } => {
                self.check_order(&self.away, shard)?;
                self.away.insert(shard, Away { epoch, to });
                Ok(At::Nothing)
            }
            Record::Spent { shard, id } => {
                self.check_order(&self.spent, shard)?;
                self.spent.insert(shard, id);
                Ok(At::Nothing)
            }
            Record::History { floor } => {
                let (_, kv) = self.kv_at(at)?;
                let fits = kv.stage_history(floor, Vec::new()) && kv.history().floor() == floor;
                if fits {
                    Ok(at)
                } else {
                    Err(SnapshotError::Nonsense("invalid start of the change history"))
                }
            }
            Record::Event { .. } if mutant("watch-history-not-restored") && matches!(at, At::Held(_)) => {
                Ok(at)
            }
            Record::Event { key, new_value, version, part } => {
                let shards = self.shards;
                let (shard, kv) = self.kv_at(at)?;
                let event = event_of(key, &new_value, version, part, Some(kv))
                    .filter(|event| shard_of(event.item().key(), shards) == shard)
                    .ok_or(SnapshotError::Nonsense("a change does not belong to its shard"))?;
                let fits = kv.push_event(event);
                if fits { Ok(at) } else { Err(SnapshotError::Nonsense("its changes are out of order")) }
            }
            Record::Head { .. } => Err(SnapshotError::Nonsense("duplicate header")),
            Record::Remembered { .. } => Err(SnapshotError::Nonsense("a reply outside a session")),
            Record::Range { .. } | Record::Removed { .. } => {
                Err(SnapshotError::Nonsense("unexpected migration record"))
            }
            Record::Run { .. } | Record::Session { .. } | Record::End { .. } => {
                unreachable!("handled by `restore`")
            }
        }
    }

    fn check_order<T>(
        &self,
        map: &std::collections::BTreeMap<ShardId, T>,
        shard: ShardId,
    ) -> Result<(), SnapshotError> {
        let is_in_order = map.last_key_value().is_none_or(|(&last, _)| last < shard);
        if is_in_order && shard.0 < self.shards {
            return Ok(());
        }
        Err(SnapshotError::Nonsense("its shards are out of order or out of range"))
    }

    fn restore_run(&mut self, at: At, items: Vec<Item>) -> Result<(), SnapshotError> {
        let shards = self.shards;
        let (shard, kv) = self.kv_at(at)?;
        for item in items {
            if shard != shard_of(item.key(), shards) {
                return Err(SnapshotError::Nonsense("a key in the wrong shard"));
            }
            if !kv.push(item) {
                return Err(SnapshotError::Nonsense("its keys are out of order"));
            }
        }
        Ok(())
    }

    fn restore_session(&mut self, at: At, id: SessionId, session: Session) -> Result<(), SnapshotError> {
        let many = "duplicate session, or session limits exceeded";
        if let At::Arriving(shard) = at {
            let import = Arc::make_mut(self.arriving.get_mut(&shard).expect("a shard was started"));
            let twice = import.sessions.insert(id, session).is_some();
            return if twice { Err(SnapshotError::Nonsense(many)) } else { Ok(()) };
        }
        let kv = &mut self.held_at(at)?.kv;
        if !kv.sessions().takes(id, &session) {
            return Err(SnapshotError::Nonsense(many));
        }
        kv.insert_session(id, session);
        Ok(())
    }

    fn kv_at(&mut self, at: At) -> Result<(ShardId, &mut Kv), SnapshotError> {
        match at {
            At::Held(shard) => Ok((shard, &mut self.held_at(at)?.kv)),
            At::Arriving(shard) => {
                let import = self.arriving.get_mut(&shard).expect("a shard was started");
                Ok((shard, &mut Arc::make_mut(import).kv))
            }
            At::Nothing => Err(SnapshotError::Nonsense("data outside a shard")),
        }
    }

    fn held_at(&mut self, at: At) -> Result<&mut Held, SnapshotError> {
        let At::Held(shard) = at else {
            return Err(SnapshotError::Nonsense("data outside a shard"));
        };
        Ok(Arc::make_mut(self.held.get_mut(&shard).expect("a shard was started")))
    }
}

/// The section that the next records belong to.
#[derive(Clone, Copy)]
enum At {
    Nothing,
    Held(ShardId),
    Arriving(ShardId),
}

/// A sink that streams a snapshot to a callback.
struct Pieces<'a> {
    take: &'a mut dyn FnMut(&[u8]),
    bytes: Vec<u8>,
}

impl Sink for Pieces<'_> {
    fn end(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    fn added(&mut self) {
        if self.bytes.len() >= RUN_BYTES {
            (self.take)(&self.bytes);
            self.bytes.clear();
        }
    }
}

fn push_held(sink: &mut impl Sink, shard: ShardId, held: &Held) {
    let Held { epoch, kv, leaving } = held;
    push(sink, &Record::Shard { shard, epoch: *epoch, moments: kv.moments() });
    push_items(sink, kv.iter());
    for (id, session) in kv.sessions().iter().filter(|_| !mutant("sessions-not-in-snapshot")) {
        push_session(sink, id, session, session.replies());
    }
    push_history(sink, kv);
    if let Some(export) = leaving {
        let Export { id, to, begun, frozen, .. } = *export;
        push(sink, &Record::Leaving { id, to, begun, frozen });
        for (index, changed) in export.changes() {
            push(sink, &Record::Changed { index: *index, changed: Cow::Borrowed(changed) });
        }
    }
}
