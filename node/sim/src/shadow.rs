//! A model of each disk's contents, used by the invariants and compared with every recovery.

use std::collections::{BTreeMap, VecDeque};

use ordeal_client::wire::GroupId;
use ordeal_node::engine::Batch;
use ordeal_node::raft::{Entry, HardState, Index, LogId, Persist, Recovered, Term};

/// The disk contents of all groups of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shadow(BTreeMap<GroupId, Log>);

/// The disk contents of one group.
///
/// Invariant: `entries` are contiguous.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Log {
    hard_state: HardState,
    /// The last entry that the snapshot covers.
    covered: LogId,
    entries: VecDeque<Entry>,
}

impl Shadow {
    /// Builds the model of a recovered disk. Corrupt entries are filled in from `shadows`, because they keep
    /// their position and will be repaired.
    pub fn of(recovered: &BTreeMap<GroupId, Recovered>, shadows: [&Shadow; 2]) -> Self {
        let log = |group: &GroupId, found: &Recovered| {
            let lost = found.lost.iter().map(|lost| {
                let mut logs = shadows.iter().filter_map(|shadow| shadow.0.get(group));
                let entry = logs.find_map(|log| log.entry(lost.id.index).filter(|entry| entry.id == lost.id));
                entry.cloned().unwrap_or_else(|| panic!("disk: {} was never submitted", lost.id))
            });
            let mut entries: Vec<Entry> = found.entries.iter().cloned().chain(lost).collect();
            entries.sort_by_key(|entry| entry.id.index);
            Log {
                hard_state: found.hard_state,
                covered: found
                    .snapshot
                    .as_ref()
                    .map(|snapshot| snapshot.last)
                    .or(found.state_lost)
                    .unwrap_or(LogId::ZERO),
                entries: entries.into(),
            }
        };
        Shadow(recovered.iter().map(|(group, found)| (*group, log(group, found))).collect())
    }

    /// Applies a batch.
    pub fn apply(&mut self, batch: &Batch) {
        for (group, persist) in &batch.groups {
            self.0.entry(*group).or_default().apply(persist);
        }
    }

    /// Whether this recovered state equals `kept`, given that the later batches `lost` did not survive. The
    /// term and vote of a torn batch may survive, because a vote that was never sent is harmless.
    pub fn matches(&self, kept: &Shadow, lost: &[Batch]) -> bool {
        let voted = |group: GroupId, state: HardState| {
            let states = lost.iter().flat_map(|batch| &batch.groups);
            states.into_iter().any(|(of, persist)| *of == group && persist.hard_state == Some(state))
        };
        let empty = Log::default();
        kept.0.keys().all(|group| self.0.contains_key(group))
            && self.0.iter().all(|(group, log)| {
                let kept = kept.0.get(group).unwrap_or(&empty);
                // If a snapshot covers a corrupt entry, recovery drops all entries up to the snapshot's end.
                let first = log.entries.front().map_or(log.covered.index + 1, |entry| entry.id.index);
                let retained = kept
                    .entries
                    .iter()
                    .filter(|entry| entry.id.index >= first || entry.id.index > log.covered.index);
                log.covered == kept.covered
                    && log.entries.iter().eq(retained)
                    && (log.hard_state == kept.hard_state || voted(*group, log.hard_state))
            })
    }

    /// Whether the entry is in the log or in a snapshot.
    pub fn has(&self, group: GroupId, id: LogId) -> bool {
        self.0.get(&group).is_some_and(|log| {
            log.covered.index >= id.index || log.entry(id.index).is_some_and(|entry| entry.id == id)
        })
    }

    /// The term of the entry at `index`, including the snapshot's last entry.
    pub fn term_at(&self, group: GroupId, index: Index) -> Option<Term> {
        let log = self.0.get(&group)?;
        let covered = Some(log.covered).filter(|covered| covered.index > 0 && covered.index == index);
        log.entry(index).map(|entry| entry.id.term).or(covered.map(|covered| covered.term))
    }

    /// A one-line summary for assertion messages.
    pub fn summary(&self) -> String {
        let log = |(group, log): (&GroupId, &Log)| {
            let ends = [log.entries.front(), log.entries.back()].map(|end| end.map(|entry| entry.id));
            format!("{group}: {:?}, snapshot {}, entries {ends:?}", log.hard_state, log.covered)
        };
        self.0.iter().map(log).collect::<Vec<_>>().join("; ")
    }
}

impl Log {
    fn entry(&self, index: Index) -> Option<&Entry> {
        let first = self.entries.front()?.id.index;
        self.entries.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }

    fn apply(&mut self, persist: &Persist) {
        if let Some(state) = persist.hard_state {
            assert!(state.term >= self.hard_state.term, "the durable term decreased");
            self.hard_state = state;
        }
        if let Some(snapshot) = &persist.snapshot {
            let last = snapshot.last;
            // The same snapshot may be written again to replace a corrupt copy.
            let is_same = last == self.covered
                && self.entries.front().is_some_and(|entry| entry.id.index == last.index + 1);
            if !is_same && self.entry(last.index).is_none_or(|entry| entry.id != last) {
                self.entries.clear();
            }
            self.covered = last;
        }
        if let Some(from) = persist.truncate_from {
            while self.entries.back().is_some_and(|entry| entry.id.index >= from) {
                self.entries.pop_back();
            }
        }
        for entry in &persist.entries {
            let last = self.entries.back().map_or(self.covered.index, |last| last.id.index);
            assert!(entry.id.index == last + 1, "{} is appended after {last}", entry.id);
            self.entries.push_back(entry.clone());
        }
        while self.entries.front().is_some_and(|entry| entry.id.index < persist.first) {
            self.entries.pop_front();
        }
    }
}
