//! The writes that a node's state consists of, and whether a read of that state would contradict the acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use super::requests::{Position, Request, Requests};
use crate::record::{Answer, RequestId, Write};

/// A node's state since its last start.
#[derive(Default)]
pub(super) struct Replica<'a> {
    keys: BTreeMap<&'a str, Key<'a>>,
    /// The first and the last read that it answered through the log, and so with a state that it took for current.
    pub(super) first_read: Option<&'a Request<'a>>,
    pub(super) last_read: Option<&'a Request<'a>>,
}

#[derive(Default)]
struct Key<'a> {
    applied: BTreeSet<RequestId>,
    last_overwrite: Option<&'a Request<'a>>,
    sum: i64,
    /// Whether the value has an element twice, or one whose client was told that the write had failed.
    has_impossible_element: bool,
}

impl<'a> Replica<'a> {
    pub(super) fn apply(&mut self, request: &'a Request<'a>) {
        let was_refused = request.answer == Some(Answer::Refused) && request.received.is_some();
        for (name, write) in &request.access.writes {
            let key = self.keys.entry(name).or_default();
            match write {
                Write::Overwrite => {
                    key.last_overwrite = Some(request);
                    key.has_impossible_element = false;
                }
                Write::Insert => {
                    key.has_impossible_element |= was_refused || key.applied.contains(&request.id);
                }
                Write::Increment(amount) => key.sum += amount,
                Write::Transfer | Write::Enqueue(_) | Write::Remove(_) => {}
            }
        }
        // One transaction may write a key twice, which is no duplicate.
        for (name, _) in &request.access.writes {
            self.keys.entry(name).or_default().applied.insert(request.id);
        }
    }

    pub(super) fn note_reply(&mut self, request: &'a Request<'a>) {
        if request.answer == Some(Answer::Unchanged) && !request.access.reads.is_empty() {
            self.first_read.get_or_insert(request);
            self.last_read = Some(request);
        }
    }

    pub(super) fn shows_impossible_write(&self, name: &str) -> bool {
        self.keys.get(name).is_some_and(|key| key.has_impossible_element)
    }

    /// Returns the writes to a key that were acknowledged before `position`, and whose absence a read would show.
    pub(super) fn missing(&self, name: &str, requests: &Requests<'_>, position: Position) -> Vec<Write> {
        let empty = Key::default();
        let key = self.keys.get(name).unwrap_or(&empty);
        let mut missing = Vec::new();
        let mut acknowledged_sum = 0;
        for (request, write) in requests.writes(name) {
            if !request.is_acknowledged_before(position) {
                continue;
            }
            if let Write::Increment(amount) = write {
                acknowledged_sum += amount;
            }
            if !key.applied.contains(&request.id) {
                missing.push((request, write));
            }
        }
        missing.retain(|(request, write)| match *write {
            // The current value may have replaced it, unless that was acknowledged before this write was sent.
            Write::Overwrite | Write::Insert => {
                key.last_overwrite.is_none_or(|last| last.is_acknowledged_before(request.sent_after))
            }
            // Increments with an unknown outcome can make up for it.
            Write::Increment(_) => key.sum < acknowledged_sum,
            Write::Transfer => true,
            // A message that its consumer has tried to remove was delivered.
            Write::Enqueue(message) => {
                requests.writes(name).all(|(_, other)| other != Write::Remove(message))
            }
            // A message may be delivered again.
            Write::Remove(_) => false,
        });
        missing.into_iter().map(|(_, write)| write).collect()
    }
}
