//! The donor's replicated migration state: tracks changes since the export began, and builds chunks.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use ordeal_client::wire::{GroupId, Mark, MoveId, Reply, SessionId, ShardId, encode};
use ordeal_wal::mutant;
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use super::moving::{Chunk, Cursor, Part};
use super::records::{Record, push, push_event, push_items, push_session};
use crate::kv::{Item, Kv, REPLY_BYTES, Session, digest};

/// An export in progress.
///
/// Invariants:
/// * `latest` and `in_order` hold the same pairs, all with indexes above `begun`.
/// * Every key or session changed after `begun` is listed under its last change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Export {
    pub(super) id: MoveId,
    pub(super) to: GroupId,
    /// The entry that began it.
    pub(super) begun: u64,
    /// The entry that froze the shard.
    pub(super) frozen: Option<u64>,
    latest: BTreeMap<Changed, u64>,
    in_order: BTreeSet<(u64, Changed)>,
    /// Sum over them.
    digest: u64,
}

/// A value counts as one more change per this many bytes.
const CHANGE_BYTES: usize = 2 << 10;

/// A dirty key or session.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Changed {
    Session(SessionId),
    Key(#[serde(with = "shared")] Arc<[u8]>),
}

impl Changed {
    fn digest(&self, index: u64) -> u64 {
        match self {
            Changed::Session(id) => digest::mix(&[10, index, id.0]),
            Changed::Key(key) => digest::mix(&[11, index, digest::hash(key)]),
        }
    }
}

impl Export {
    pub(super) fn new(id: MoveId, to: GroupId, begun: u64) -> Self {
        Export { id, to, begun, frozen: None, latest: BTreeMap::new(), in_order: BTreeSet::new(), digest: 0 }
    }

    /// Records that the entry at `index` changed a key or session.
    pub(super) fn note(&mut self, index: u64, changed: Changed) {
        self.digest = self.digest.wrapping_add(changed.digest(index));
        if let Some(before) = self.latest.insert(changed.clone(), index) {
            self.digest = self.digest.wrapping_sub(changed.digest(before));
            self.in_order.remove(&(before, changed.clone()));
        }
        if !mutant("moves-changes-not-sent-again") {
            self.in_order.insert((index, changed));
        }
    }

    /// Digest of the export state.
    pub(super) fn digest(&self) -> u64 {
        let Export { id, to, begun, frozen, digest, .. } = self;
        digest::mix(&[id.0, to.0.into(), *begun, frozen.unwrap_or(0), *digest])
    }

    /// The dirty keys and sessions, in order of their last change.
    pub(super) fn changes(&self) -> impl Iterator<Item = &(u64, Changed)> {
        self.in_order.iter()
    }

    /// How many keys and sessions were changed.
    pub(super) fn noted(&self) -> usize {
        self.latest.len()
    }

    /// How many changes are left to be sent, counted up to a limit; a long value counts for several.
    pub(super) fn left(&self, kv: &Kv, cursor: &Cursor, limit: usize) -> usize {
        let Cursor::Changes { upto, part, watch_mark } = cursor else { return limit };
        let mut left = 0;
        for event in kv.history().behind(*watch_mark) {
            if left >= limit {
                break;
            }
            left += 1 + event.item().run_bytes() / CHANGE_BYTES;
        }
        for (_, changed) in self.behind(*upto, part.as_ref()) {
            if left >= limit {
                break;
            }
            left += match changed {
                Changed::Key(key) => 1 + kv.item(key).map_or(0, Item::run_bytes) / CHANGE_BYTES,
                Changed::Session(id) => 1 + kv.sessions().get(*id).map_or(0, Session::bytes) / CHANGE_BYTES,
            };
        }
        left.min(limit)
    }

    fn behind(&self, upto: u64, part: Option<&Part>) -> impl Iterator<Item = &(u64, Changed)> {
        let from = match part {
            Some(Part::Key { index, key }) => Bound::Excluded((*index, Changed::Key(key.as_slice().into()))),
            // The smallest possible change of the next entry.
            Some(Part::Session { .. }) | None => Bound::Included((upto + 1, Changed::Session(SessionId(0)))),
        };
        self.in_order.range((from, Bound::Unbounded))
    }

    /// Builds the next chunk. It exceeds the byte limit by at most one reply and one item, and so fits a
    /// frame.
    pub(super) fn chunk(
        &self,
        (shard, epoch): (ShardId, u64),
        kv: &Kv,
        from: &Cursor,
        bytes_max: usize,
    ) -> Chunk {
        let mut packing = Packing { contents: Vec::with_capacity(bytes_max + bytes_max / 4), bytes_max };
        let to = match from {
            Cursor::Items { after } => packing.items(kv, after.as_deref()),
            Cursor::Sessions { after } => packing.sessions(kv, *after, self.begun),
            Cursor::Changes { upto, part, watch_mark } => {
                // Start with whichever stream lags more. Near the end, both fit one chunk.
                let history_first = watch_mark.version.index <= *upto || watch_mark.version.epoch < epoch;
                let mut watch_mark = *watch_mark;
                if history_first {
                    watch_mark = packing.history(kv, watch_mark);
                }
                let (upto, part) = packing.changes(kv, self, *upto, part.as_ref());
                if !history_first {
                    watch_mark = packing.history(kv, watch_mark);
                }
                Cursor::Changes { upto, part, watch_mark }
            }
        };
        let mut bytes = Vec::with_capacity(packing.contents.len() + 256);
        let length =
            u32::try_from(packing.contents.len()).expect("a chunk ends with the record that fills it");
        push(&mut bytes, &Record::Range { from: Cow::Borrowed(from), to: Cow::Borrowed(&to), bytes: length });
        bytes.append(&mut packing.contents);
        Chunk { shard, from: from.clone(), to, bytes }
    }
}

/// A chunk being filled. The limit is checked after adding, so that every chunk makes progress.
struct Packing {
    contents: Vec<u8>,
    bytes_max: usize,
}

impl Packing {
    fn is_full(&self) -> bool {
        self.contents.len() >= self.bytes_max
    }

    fn items(&mut self, kv: &Kv, after: Option<&[u8]>) -> Cursor {
        let mut bytes = 0;
        let mut last = None;
        let fitting: Vec<&Item> = kv
            .after(after)
            .take_while(|item| {
                let fits = bytes < self.bytes_max;
                bytes += item.run_bytes();
                if fits {
                    last = Some(item.key().to_vec());
                }
                fits
            })
            .collect();
        push_items(&mut self.contents, fitting.into_iter());
        match last {
            Some(key) => Cursor::Items { after: Some(key) },
            None => Cursor::Sessions { after: None },
        }
    }

    fn sessions(&mut self, kv: &Kv, after: Option<(SessionId, Option<u64>)>, begun: u64) -> Cursor {
        if let Some((id, Some(sequence))) = after {
            let Some(session) = kv.sessions().get(id) else {
                // The session has since expired.
                return Cursor::Sessions { after: Some((id, None)) };
            };
            return Cursor::Sessions { after: Some((id, self.session(id, session, sequence))) };
        }
        let mut last = None;
        for (id, session) in kv.sessions().after(after.map(|(id, _)| id)) {
            if self.is_full() {
                break;
            }
            let cut = self.session(id, session, 0);
            last = Some((id, cut));
            if cut.is_some() {
                break;
            }
        }
        match last {
            Some(last) => Cursor::Sessions { after: Some(last) },
            None => Cursor::Changes { upto: begun, part: None, watch_mark: Mark::BEGINNING },
        }
    }

    /// Adds a session and its replies after `sequence`. Returns the last one added, unless all fit.
    fn session(&mut self, id: SessionId, session: &Session, sequence: u64) -> Option<u64> {
        let available = self.bytes_max.saturating_sub(self.contents.len());
        let mut bytes = 0;
        let mut cut = false;
        let mut last = sequence;
        let fitting: Vec<_> = session
            .replies()
            .filter(|&(at, _)| at > sequence)
            .take_while(|&(at, reply)| {
                cut = bytes > 0 && bytes >= available;
                bytes += weight(reply);
                if !cut {
                    last = at;
                }
                !cut
            })
            .collect();
        push_session(&mut self.contents, id, session, fitting.into_iter());
        cut.then_some(last)
    }

    /// Adds retained history after a mark while it fits, and returns the new position.
    fn history(&mut self, kv: &Kv, behind: Mark) -> Mark {
        let mut watch_mark = behind;
        let history = kv.history();
        if self.is_full() || behind >= history.end() {
            return watch_mark;
        }
        push(&mut self.contents, &Record::History { floor: history.floor() });
        let mut events = history.behind(behind).peekable();
        while !self.is_full()
            && let Some(event) = events.next()
        {
            push_event(&mut self.contents, event, false);
            watch_mark = event.behind(events.peek().copied());
        }
        watch_mark
    }

    /// Adds dirty keys and sessions while they fit, and returns the new position.
    fn changes(&mut self, kv: &Kv, export: &Export, upto: u64, part: Option<&Part>) -> (u64, Option<Part>) {
        if self.is_full() {
            return (upto, part.cloned());
        }
        let (mut done, mut cut) = (upto, None);
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut behind = export.behind(upto, part).peekable();
        while let Some((index, changed)) = behind.next() {
            match changed {
                Changed::Key(key) => match kv.item(key) {
                    Some(item) => {
                        bytes += item.run_bytes();
                        items.push(item);
                    }
                    None => push(&mut self.contents, &Record::Removed { key: Bytes::new(key) }),
                },
                Changed::Session(id) => {
                    let session = kv.sessions().get(*id);
                    let ends = session.and_then(|session| self.session(*id, session, sequence(part, *index)));
                    if let Some(sequence) = ends {
                        cut = Some(Part::Session { index: *index, sequence });
                        break;
                    }
                }
            }
            let is_full = bytes + self.contents.len() >= self.bytes_max;
            let more = behind.peek().is_some_and(|(next, _)| next == index);
            match changed {
                Changed::Key(key) if more && is_full => {
                    cut = Some(Part::Key { index: *index, key: key.to_vec() });
                    break;
                }
                Changed::Session(_) | Changed::Key(_) if more => {}
                Changed::Session(_) | Changed::Key(_) => {
                    done = *index;
                    if is_full {
                        break;
                    }
                }
            }
        }
        push_items(&mut self.contents, items.into_iter());
        (done, cut)
    }
}

/// The last reply already sent of the session that entry `of` changed.
fn sequence(part: Option<&Part>, of: u64) -> u64 {
    match part {
        Some(&Part::Session { index, sequence }) if index == of => sequence,
        Some(Part::Session { .. } | Part::Key { .. }) | None => 0,
    }
}

/// A reply's approximate encoded size.
fn weight(reply: &Reply) -> usize {
    match reply {
        Reply::Written { .. } => REPLY_BYTES,
        _ => REPLY_BYTES + encode(reply).len(),
    }
}

mod shared {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serializer};
    use serde_bytes::ByteBuf;

    pub(super) fn serialize<S: Serializer>(bytes: &Arc<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<[u8]>, D::Error> {
        let bytes: ByteBuf = Deserialize::deserialize(deserializer)?;
        Ok(bytes.into_vec().into())
    }
}
