//! Advances the commit index (§5.3, §5.4.2) and delivers committed entries to the state machine.

use ordeal_wal::mutant;

use super::log::weight;
use super::{Event, Index, LogId, Raft, State};

impl Raft {
    /// "If there exists an N such that N > commitIndex, a majority of matchIndex[i] ≥ N, and log[N].term ==
    /// currentTerm: set commitIndex = N" (Figure 2, Leaders). The leader's own match index is its durable
    /// index.
    pub(super) fn commit_by_counting(&mut self) {
        let State::Leader(leader) = &self.state else { return };
        if self.commit == self.log.last().index {
            return;
        }
        let (own, durable) = (self.config.id, self.durability.durable());
        let durable = if mutant("leader-counts-unsynced-entries") { self.log.last().index } else { durable };
        let reached = self.membership().reached(|node| match leader.followers.get(&node) {
            Some(follower) if mutant("commit-by-next-index") => follower.next_index - 1,
            Some(follower) => follower.match_index,
            None => {
                if node == own {
                    durable
                } else {
                    0
                }
            }
        });
        let mut matched = leader.followers.values().map(|follower| follower.match_index);
        let on_first_ack = mutant("commit-on-first-ack") && matched.any(|index| index >= durable);
        let mut reached = if on_first_ack { durable } else { reached };
        if mutant("learner-counted-for-commit") && self.membership().learners().next().is_some() {
            let mut all: Vec<Index> =
                leader.followers.values().map(|f| f.match_index).chain([durable]).collect();
            all.sort_unstable_by(|a, b| b.cmp(a));
            reached = all[self.membership().voters().len() / 2];
        }
        // Never commit an entry of an earlier term by counting replicas (§5.4.2, Figure 8).
        if reached > self.commit
            && (self.log.term_at(reached) == Some(self.hard_state.term) || mutant("old-term-commit"))
        {
            self.commit_upto(reached);
            self.admit_reads();
        }
    }

    /// Raises the commit index to `index`. Never lowers it.
    pub(super) fn commit_upto(&mut self, index: Index) {
        assert!(index <= self.log.last().index, "commit {index} is beyond the log's end {}", self.log.last());
        self.commit = self.commit.max(index);
    }

    /// Emits, in order: a snapshot to install, entries that are committed and locally durable, and reads
    /// whose index has been applied.
    pub(super) fn take_events(&mut self, events: &mut Vec<Event>) {
        if self.installing.is_none()
            && let Some(snapshot) = self.install.take()
        {
            assert!(snapshot.last.index > self.applied, "{snapshot:?} is older than {}", self.applied);
            self.installing = Some(snapshot.last);
            events.push(Event::Install(snapshot));
        }
        if self.installing.is_none() {
            self.apply(events);
        }
        let applied = if mutant("read-before-apply") { Index::MAX } else { self.applied };
        while let Some(token) = self.confirmed_reads.pop_reached(applied) {
            events.push(Event::ReadReady { token });
        }
    }

    /// Reports that the state machine has installed the snapshot of the last [`Event::Install`]. No entries
    /// are delivered until then.
    ///
    /// # Panics
    /// If `last` does not identify that snapshot.
    pub fn installed(&mut self, last: LogId) {
        assert!(self.installing == Some(last), "{last} is installed, but {:?} was given", self.installing);
        self.installing = None;
        self.applied = last.index;
        self.finish();
    }

    /// Whether applicable entries remain because the last batch was full.
    #[must_use]
    pub fn has_more_to_apply(&self) -> bool {
        self.installing.is_none()
            && self.applied >= self.log.base().index
            && self.applied < self.commit.min(self.durability.durable())
    }

    /// "If commitIndex > lastApplied: increment lastApplied, apply log[lastApplied]" (Figure 2), in batches.
    fn apply(&mut self, events: &mut Vec<Event>) {
        let upto = self.commit.min(self.durability.durable());
        if self.applied < self.log.base().index {
            return; // a snapshot that covers the next entry is on its way to the disk
        }
        let mut bytes = 0;
        while self.applied < upto {
            let entry = self.log.entry(self.applied + 1).expect("unapplied entries are in the log");
            bytes += weight(&entry);
            if bytes > self.config.apply_bytes_max && bytes > weight(&entry) {
                return;
            }
            self.applied += 1;
            events.push(Event::Apply(entry));
        }
    }
}
