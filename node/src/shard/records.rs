//! The record format shared by snapshots and migration chunks.
//!
//! ```text
//! record := length u32 | bincode of Record
//! ```
//!
//! A `Record::Run` is followed by that many bytes of items (see `kv/item.rs`).

use std::borrow::Cow;
use std::sync::Arc;

use ordeal_client::wire::{self, GroupId, Mark, MoveId, Reply, SessionId, ShardId, Version};
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use super::moving::Cursor;
use super::snapshot::SnapshotError;
use crate::kv::{Event, Item, Kv, RUN_BYTES, Session};

/// A record. `snapshot` and `export` define the order.
#[derive(Serialize, Deserialize)]
pub(super) enum Record<'a> {
    /// Begins a snapshot.
    Head { applied: u64, shards: u32, kept_changes: u32 },
    /// Starts the section of an owned shard.
    Shard { shard: ShardId, epoch: u64, moments: u64 },
    /// Announces a run of items. A shard's items ascend across runs.
    Run { bytes: u32 },
    /// A session, followed by `replies` cached replies in sequence order.
    Session { id: SessionId, settled: u64, used: u64, replies: u32 },
    /// A cached reply of the preceding session.
    Remembered { sequence: u64, reply: Cow<'a, Reply> },
    /// The current shard is being exported. Its `Changed` records follow, by index.
    Leaving { id: MoveId, to: GroupId, begun: u64, frozen: Option<u64> },
    /// A dirty key or session, with the index of its last change.
    Changed { index: u64, changed: Cow<'a, super::export::Changed> },
    /// Starts the section of a partly imported shard.
    Arriving { shard: ShardId, id: MoveId, epoch: u64, from: GroupId, cursor: Cow<'a, Cursor> },
    /// A shard that has migrated away.
    Away { shard: ShardId, epoch: u64, to: GroupId },
    /// The shard's latest finished migration.
    Spent { shard: ShardId, id: MoveId },
    /// Starts a chunk, with its range and length.
    Range { from: Cow<'a, Cursor>, to: Cow<'a, Cursor>, bytes: u32 },
    /// A deleted key.
    Removed {
        #[serde(borrow)]
        key: &'a Bytes,
    },
    /// Ends a snapshot: the digest of its state.
    End { digest: u64 },
    /// The floor of the current shard's history. Its `Event` records follow.
    History { floor: Mark },
    /// A change of a key, one of several of its version.
    Event {
        #[serde(borrow)]
        key: &'a Bytes,
        #[serde(borrow)]
        new_value: NewValue<'a>,
        version: Version,
        part: u32,
    },
}

/// The new value in a change.
#[derive(Serialize, Deserialize)]
pub(super) enum NewValue<'a> {
    /// This value.
    Value(#[serde(borrow)] &'a Bytes),
    /// The key's current value, which is not repeated.
    Current,
    /// It was removed.
    Nothing,
}

/// Where records go.
pub(super) trait Sink {
    /// The buffer to append to.
    fn end(&mut self) -> &mut Vec<u8>;

    /// Called after an append; may drain the buffer.
    fn added(&mut self) {}
}

impl Sink for Vec<u8> {
    fn end(&mut self) -> &mut Vec<u8> {
        self
    }
}

/// Adds a record.
pub(super) fn push(sink: &mut impl Sink, record: &Record<'_>) {
    wire::encode_record_into(record, sink.end());
    sink.added();
}

/// Adds items, in runs.
pub(super) fn push_items<'a>(sink: &mut impl Sink, items: impl Iterator<Item = &'a Item>) {
    let (mut run, mut bytes) = (Vec::new(), 0);
    let mut items = items.peekable();
    while let Some(item) = items.next() {
        bytes += item.run_bytes();
        run.push(item);
        if bytes >= RUN_BYTES || items.peek().is_none() {
            let length = u32::try_from(bytes).expect("a run ends with the key that fills it");
            push(sink, &Record::Run { bytes: length });
            run.drain(..).for_each(|item| item.write_to(sink.end()));
            sink.added();
            bytes = 0;
        }
    }
}

/// Adds a session with these of its replies.
pub(super) fn push_session<'a>(
    sink: &mut impl Sink,
    id: SessionId,
    session: &Session,
    replies: impl Iterator<Item = (u64, &'a Reply)> + Clone,
) {
    let count = u32::try_from(replies.clone().count()).expect("replies are bounded by the window");
    push(sink, &Record::Session { id, settled: session.settled(), used: session.used(), replies: count });
    for (sequence, reply) in replies {
        push(sink, &Record::Remembered { sequence, reply: Cow::Borrowed(reply) });
    }
}

/// Adds a change. `is_current` means that it is the key's current value.
pub(super) fn push_event(sink: &mut impl Sink, event: &Event, is_current: bool) {
    let item = event.item();
    let new_value = match is_current {
        true => NewValue::Current,
        false if event.is_removal() => NewValue::Nothing,
        false => NewValue::Value(Bytes::new(item.value())),
    };
    let (key, version, part) = (Bytes::new(item.key()), item.version(), event.mark().delivered);
    push(sink, &Record::Event { key, new_value, version, part });
}

/// Adds a shard's retained history. Its items must come first.
pub(super) fn push_history(sink: &mut impl Sink, kv: &Kv) {
    let history = kv.history();
    push(sink, &Record::History { floor: history.floor() });
    // Merge by version, which avoids a key lookup per change.
    let mut recent: Vec<(Version, &Item)> = kv
        .iter()
        .map(|item| (item.version(), item))
        .filter(|(version, _)| *version >= history.floor().version)
        .collect();
    recent.sort_unstable_by_key(|&(version, _)| version);
    let mut recent = recent.as_slice();
    for event in history.behind(history.floor()) {
        let changed = event.item();
        recent = &recent[recent.iter().take_while(|(version, _)| *version < changed.version()).count()..];
        let mut same_version = recent.iter().take_while(|(version, _)| *version == changed.version());
        let is_current = !event.is_removal() && same_version.any(|(_, item)| item.key() == changed.key());
        push_event(sink, event, is_current);
    }
}

/// Decodes a change. Returns `None` if it refers to a current value that does not exist.
pub(super) fn event_of(
    key: &[u8],
    new_value: &NewValue<'_>,
    version: Version,
    part: u32,
    kv: Option<&Kv>,
) -> Option<Event> {
    let item = match new_value {
        NewValue::Value(value) => Item::new(key, value, version),
        NewValue::Nothing => Item::new(key, &[], version),
        // Copy, so that the history does not pin a whole run.
        NewValue::Current => kv?.item(key).filter(|item| item.version() == version)?.alone(),
    };
    Some(Event::new(item, matches!(new_value, NewValue::Nothing), part))
}

/// The items of a run.
pub(super) fn items_of(run: &[u8]) -> Result<Vec<Item>, SnapshotError> {
    let run: Arc<[u8]> = run.into();
    let (mut items, mut at) = (Vec::new(), 0);
    while at < run.len() {
        let item = Item::read_from(&run, at).ok_or(CUT_ITEM)?;
        at += item.run_bytes();
        items.push(item);
    }
    Ok(items)
}

/// The keys of a run.
pub(super) fn keys_of(mut run: &[u8]) -> impl Iterator<Item = Result<&[u8], SnapshotError>> {
    std::iter::from_fn(move || {
        if run.is_empty() {
            return None;
        }
        let first = Item::first_key(run);
        run = first.map_or(&[], |(_, rest)| rest);
        Some(first.map(|(key, _)| key).ok_or(CUT_ITEM))
    })
}

const CUT_ITEM: SnapshotError = SnapshotError::Nonsense("a run ends within an item");

/// A reader of untrusted records.
pub(super) struct Records<'a> {
    rest: &'a [u8],
    bytes: usize,
}

impl<'a> Records<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Records { rest: bytes, bytes: bytes.len() }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    /// Bytes that were not read yet.
    pub(super) fn left(&self) -> usize {
        self.rest.len()
    }

    /// The next record, of which there must be one.
    pub(super) fn pull(&mut self) -> Result<Record<'a>, SnapshotError> {
        let cut_short = SnapshotError::CutShort { bytes: self.bytes };
        let (record, rest) = wire::decode_record_front(self.rest)?.ok_or(cut_short)?;
        self.rest = rest;
        Ok(record)
    }

    /// Reads a run of `bytes`.
    pub(super) fn run(&mut self, bytes: u32) -> Result<&'a [u8], SnapshotError> {
        let cut_short = SnapshotError::CutShort { bytes: self.bytes };
        let (run, rest) = self.rest.split_at_checked(bytes as usize).ok_or(cut_short)?;
        self.rest = rest;
        Ok(run)
    }

    /// Reads a session's cached replies.
    pub(super) fn replies(&mut self, count: u32, session: &mut Session) -> Result<(), SnapshotError> {
        for _ in 0..count {
            let Record::Remembered { sequence, reply } = self.pull()? else {
                return Err(SnapshotError::Nonsense("a session ends before its replies"));
            };
            if !session.takes(sequence) {
                let text = "a reply is duplicated or outside its session's window";
                return Err(SnapshotError::Nonsense(text));
            }
            session.remember(sequence, reply.into_owned());
        }
        Ok(())
    }
}
