//! An in-memory disk that applies `Persist` and returns `Recovered`.

use std::collections::BTreeSet;

use ordeal_node::raft::{Entry, HardState, Index, LogId, Lost, Payload, Persist, Recovered, Snapshot};

/// The durable state of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Disk {
    pub hard_state: HardState,
    pub snapshot: Option<Snapshot>,
    /// Whether the snapshot is unreadable.
    pub snapshot_damaged: bool,
    pub entries: Vec<Entry>,
    /// Entries whose payload is unreadable. A restart recovers only their ids.
    pub lost: BTreeSet<Index>,
    /// Whether the disk cannot rule out that the lost entries were configuration changes.
    pub lost_may_be_membership: bool,
}

impl Disk {
    /// Applies a write in the order that `Persist` specifies. Panics if it would leave a gap.
    pub fn write(&mut self, persist: &Persist) {
        if let Some(hard_state) = persist.hard_state {
            assert!(hard_state.term >= self.hard_state.term, "the durable term decreased");
            let vote_replaced = self.hard_state.vote.is_some() && hard_state.vote != self.hard_state.vote;
            assert!(hard_state.term > self.hard_state.term || !vote_replaced, "a second vote in one term");
            self.hard_state = hard_state;
        }
        if let Some(snapshot) = &persist.snapshot {
            assert!(snapshot.last.index >= self.covered().index, "the durable snapshot regressed");
            let follows = |entry: &Entry| entry.id.index == snapshot.last.index + 1;
            let is_same = snapshot.last == self.covered() && self.entries.first().is_some_and(follows);
            if !is_same && !self.entries.iter().any(|entry| entry.id == snapshot.last) {
                self.entries.clear();
            }
            self.lost.retain(|&index| index > snapshot.last.index);
            (self.snapshot, self.snapshot_damaged) = (Some(snapshot.clone()), false);
        }
        if let Some(from) = persist.truncate_from {
            self.entries.retain(|entry| entry.id.index < from);
            self.lost.split_off(&from);
        }
        for entry in &persist.entries {
            assert_eq!(entry.id.index, self.last().index + 1, "a gap on the disk");
            assert!(entry.id.term <= self.hard_state.term, "{} is durable before its term", entry.id);
            self.entries.push(entry.clone());
        }
        for entry in &persist.repairs {
            let slot = self.entries.iter_mut().find(|stored| stored.id == entry.id);
            *slot.expect("a repair replaces an existing entry") = entry.clone();
            self.lost.remove(&entry.id.index);
        }
        self.entries.retain(|entry| entry.id.index >= persist.first);
        self.lost = self.lost.split_off(&persist.first);
    }

    pub fn last(&self) -> LogId {
        self.entries.last().map_or(self.covered(), |entry| entry.id)
    }

    /// The last entry that the snapshot covers.
    pub fn covered(&self) -> LogId {
        self.snapshot.as_ref().map_or(LogId::ZERO, |snapshot| snapshot.last)
    }

    /// The id of the entry at `index`, if it is in the log.
    pub fn id_at(&self, index: Index) -> Option<LogId> {
        let first = self.entries.first()?.id.index;
        let offset = usize::try_from(index.checked_sub(first)?).ok()?;
        self.entries.get(offset).map(|entry| entry.id)
    }

    /// The id of the entry before `index`.
    pub fn before(&self, index: Index) -> LogId {
        self.id_at(index - 1).unwrap_or_else(|| {
            assert!(index == 1 || self.covered().index == index - 1, "no entry precedes {index}");
            if index == 1 { LogId::ZERO } else { self.covered() }
        })
    }

    /// Whether `id` is intact, in the log or in the snapshot.
    pub fn holds(&self, id: LogId) -> bool {
        !self.has_lost(id.index) && self.claims(id)
    }

    /// Whether the entry at `index` was stored here and is now corrupt.
    pub fn has_lost(&self, index: Index) -> bool {
        let covered = self.covered().index;
        self.lost.contains(&index)
            || (self.snapshot_damaged && index <= covered && !self.remains_in_log(index))
    }

    /// Whether an entry that the snapshot covers is still in the log after a restart. The first entry does
    /// not count, because it becomes the base of the log.
    pub fn remains_in_log(&self, index: Index) -> bool {
        let is_torn = self.lost.range(..=self.covered().index).next().is_some();
        let first = self.entries.first().map_or(Index::MAX, |entry| entry.id.index);
        !is_torn && index > first.max(2) && self.id_at(index).is_some()
    }

    /// Whether this disk has stored `id`, intact or not.
    pub fn claims(&self, id: LogId) -> bool {
        self.id_at(id.index).map_or(id.index <= self.covered().index, |stored| stored == id)
    }

    pub fn recovered(&self) -> Recovered {
        let covered = self.covered().index;
        // Entries that the snapshot covers are optional. If one of them is corrupt, all are dropped.
        let torn = self.lost.range(..=covered).next().is_some();
        let from = if torn { covered + 1 } else { 2 * u64::from(self.snapshot_damaged) };
        let (lost, entries): (Vec<&Entry>, Vec<&Entry>) = (self.entries.iter())
            .filter(|entry| entry.id.index >= from)
            .partition(|entry| self.lost.contains(&entry.id.index));
        let may_be_membership =
            |entry: &Entry| self.lost_may_be_membership || matches!(entry.payload, Payload::Membership(_));
        Recovered {
            hard_state: self.hard_state,
            snapshot: self.snapshot.clone().filter(|_| !self.snapshot_damaged),
            entries: entries.into_iter().cloned().collect(),
            lost: lost
                .into_iter()
                .map(|entry| Lost { id: entry.id, may_be_membership: may_be_membership(entry) })
                .collect(),
            state_lost: self.snapshot_damaged.then(|| self.covered()),
        }
    }
}
