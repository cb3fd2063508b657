//! Orders a group's writes. A write that refers to a received snapshot waits until the snapshot file is
//! durable, and blocks the group's later writes but not those of other groups. Votes wait too: a leader that
//! needs this vote could commit nothing before the snapshot is stored.

use std::collections::VecDeque;

use super::io::StoreJob;
use crate::raft::{LogId, Persist};
use ordeal_client::wire::GroupId;

/// Writes not yet issued.
#[derive(Debug, Default)]
pub(super) struct Writes {
    waiting: VecDeque<Persist>,
    /// The snapshot being stored for the first waiting write.
    storing: Option<LogId>,
    /// The last snapshot stored.
    stored: Option<LogId>,
}

impl Writes {
    /// Queues a write.
    pub(super) fn push(&mut self, persist: Persist) {
        self.waiting.push_back(persist);
    }

    /// Whether the queue is empty.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the next write, or the snapshot that must be stored first. A snapshot at or below `applied` is
    /// local and already stored.
    pub(super) fn next(&mut self, group: GroupId, applied: LogId) -> (Option<Persist>, Option<StoreJob>) {
        if self.storing.is_some() {
            return (None, None);
        }
        let snapshot = self.waiting.front().and_then(|first| first.snapshot.as_ref());
        match snapshot
            .filter(|snapshot| snapshot.last.index > applied.index && self.stored != Some(snapshot.last))
        {
            Some(snapshot) => {
                self.storing = Some(snapshot.last);
                (None, Some(StoreJob { group, snapshot: snapshot.clone() }))
            }
            None => (self.waiting.pop_front(), None),
        }
    }

    /// A snapshot's file is durable.
    pub(super) fn stored(&mut self, last: LogId) {
        assert!(self.storing.take() == Some(last), "unrequested store of {last}");
        self.stored = Some(last);
    }
}
