//! Tracks which of a replica's state is durable and which is being written.
//!
//! ```text
//!   log:   base ……… durable ……… handed ……… last
//!                 ▲            ▲          ▲
//!       persisted │   Persist  │  in the  │ next Persist
//! ```
//!
//! A write that is overtaken by a truncation counts only up to the truncation point, because the entries that
//! the disk acknowledges may have been replaced since (etcd raft, `async_storage_writes_append_aba_race`).
//!
//! `gaps` are the indexes whose payload is not on disk: lost, or repaired but not yet written.

use std::collections::{BTreeSet, VecDeque};

use ordeal_wal::mutant;

use super::log::Log;
use super::{Config, HardState, Index, Persist, Raft, Snapshot, Term, Ticket, WriteLatency};

/// The slowest write rate that does not count as a stall: 25 MB/s with 10 ms ticks.
const BYTES_PER_TICK: u64 = 256 << 10;

/// Peers are faster if they take at most this fraction of our time. Equal disks differ by the writes that are queued ahead.
const OUTPACED_FACTOR: u32 = 4;
/// Peers that were slow too are faster once they have been ahead for this many stall limits.
const BEHIND_STALLS_MAX: u32 = 40;

/// Where a snapshot came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// Taken locally. It only allows the log to be compacted.
    Taken,
    /// Received from the leader. It replaces the state machine's state.
    Received,
}

/// The writes of one member.
#[derive(Debug, Clone)]
pub(super) struct Durability {
    ticket: Ticket,
    /// Writes in progress, by ascending ticket.
    in_flight: VecDeque<Write>,
    /// Ticks spent waiting since the last completed write.
    waiting_ticks: u32,
    /// Those of them in which a leader's peers had stored entries that it had not.
    behind_ticks: u32,
    /// The `peer_ticks` of the last completed write that had entries.
    peer_ticks: u32,
    pub(super) latency: WriteLatency,
    /// Bytes pending for all groups that share the disk.
    shared: u64,
    /// Term and vote as last handed to the driver.
    hard_state_issued: HardState,
    /// Term and vote on the disk.
    hard_state: HardState,
    /// Last index handed to the driver.
    issued: Index,
    /// Last index on disk.
    durable: Index,
    gaps: BTreeSet<Index>,
    /// Gaps that are repaired in memory but not yet handed to the driver.
    repairs: BTreeSet<Index>,
    truncate_from: Option<Index>,
    snapshot: Option<(Snapshot, Origin)>,
    first: Index,
}

#[derive(Debug, Clone)]
struct Write {
    ticket: Ticket,
    hard_state: HardState,
    /// The durable index once this write completes. Truncations lower it.
    upto: Index,
    /// Bytes for the WAL. `aside` counts those for the snapshot file.
    bytes: u64,
    aside: u64,
    /// For how long a leader's peers have not stored its entries either.
    peer_ticks: u32,
    repairs: BTreeSet<Index>,
    snapshot: Option<(Snapshot, Origin)>,
}

impl Durability {
    /// Starts with the whole log durable, except for lost entries.
    pub(super) fn new(hard_state: HardState, log: &Log) -> Self {
        let last = log.last().index;
        Durability {
            ticket: Ticket(0),
            in_flight: VecDeque::new(),
            waiting_ticks: 0,
            behind_ticks: 0,
            peer_ticks: 0,
            latency: WriteLatency::default(),
            shared: 0,
            hard_state_issued: hard_state,
            hard_state,
            issued: last,
            durable: last,
            gaps: log.lost().map(|id| id.index).collect(),
            repairs: BTreeSet::new(),
            truncate_from: None,
            snapshot: None,
            first: log.first(),
        }
    }

    /// The last index of the contiguous durable prefix.
    pub(super) fn durable(&self) -> Index {
        self.gaps.first().map_or(self.durable, |gap| self.durable.min(gap - 1))
    }

    /// Schedules a repaired entry for writing.
    pub(super) fn filled(&mut self, index: Index) {
        assert!(self.gaps.contains(&index), "entry {index} was not lost");
        self.repairs.insert(index);
    }

    /// Whether this term and vote are on the disk.
    pub(super) fn holds(&self, hard_state: HardState) -> bool {
        self.hard_state == hard_state
    }

    /// Whether this term is on the disk.
    pub(super) fn holds_term(&self, term: Term) -> bool {
        self.hard_state.term == term
    }

    /// Records a truncation at `index`.
    pub(super) fn truncated_from(&mut self, index: Index) {
        if self.issued >= index {
            self.issued = index - 1;
            self.truncate_from = Some(self.truncate_from.map_or(index, |from| from.min(index)));
        }
        self.durable = self.durable.min(index - 1);
        self.gaps.split_off(&index);
        self.repairs.split_off(&index);
        for write in self.in_flight.iter_mut().filter(|_| !mutant("truncated-write-counted")) {
            write.upto = write.upto.min(index - 1);
        }
    }

    /// Records a received snapshot that replaces a prefix of the log.
    pub(super) fn covered_by(&mut self, snapshot: Snapshot) {
        let last = snapshot.last.index;
        self.repairs = self.repairs.split_off(&(last + 1));
        // Entries that the snapshot covers no longer need to be written.
        self.issued = self.issued.max(last);
        self.snapshot = Some((snapshot, Origin::Received));
    }

    /// The whole log was replaced by a snapshot of the leader.
    pub(super) fn replaced_by(&mut self, snapshot: Snapshot) {
        let last = snapshot.last.index;
        self.gaps.clear();
        self.repairs.clear();
        for write in &mut self.in_flight {
            write.upto = 0;
        }
        self.durable = 0;
        // If the disk holds the snapshot's last entry, it would keep the suffix that we discarded.
        self.truncate_from = (self.issued > last || self.truncate_from.is_some()).then_some(last + 1);
        self.issued = last;
        self.snapshot = Some((snapshot, Origin::Received));
    }

    /// Records a locally taken snapshot.
    pub(super) fn taken(&mut self, snapshot: Snapshot) {
        self.snapshot = Some((snapshot, Origin::Taken));
    }

    /// Index of the newest snapshot that is not durable yet, or 0.
    pub(super) fn newest_snapshot_index(&self) -> Index {
        let in_flight = self.in_flight.iter().filter_map(|write| write.snapshot.as_ref());
        in_flight.chain(&self.snapshot).map(|(snapshot, _)| snapshot.last.index).max().unwrap_or(0)
    }

    /// Whether the next write includes a snapshot.
    pub(super) fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Whether there is anything to write. A compaction counts, so that an idle group still frees space.
    pub(super) fn has_work(&self, hard_state: HardState, log: &Log) -> bool {
        let quiet = self.snapshot.is_none() && self.truncate_from.is_none() && self.repairs.is_empty();
        !quiet
            || hard_state != self.hard_state_issued
            || self.issued != log.last().index
            || log.first() > self.first
    }

    /// Returns the next write, if any. Compaction keeps the entries from `needed_from` on.
    pub(super) fn take(
        &mut self,
        hard_state: HardState,
        log: &Log,
        config: &Config,
        needed_from: Index,
    ) -> Option<Persist> {
        if !self.has_work(hard_state, log) {
            return None;
        }
        let changed = hard_state != self.hard_state_issued;
        let last = log.last().index;
        self.ticket.0 += 1;
        let snapshot = self.snapshot.take();
        let repairs = std::mem::take(&mut self.repairs);
        let read_entry = |&index: &Index| log.entry(index).expect("entries to rewrite are in memory");
        let kept_from = snapshot
            .as_ref()
            .map_or(0, |(snapshot, _)| log.trailing_from(snapshot.last.index, config).min(needed_from));
        self.first = self.first.max(log.first()).max(kept_from);
        let vote = hard_state.vote.filter(|_| !mutant("vote-not-persisted"));
        let changed = changed && !(mutant("term-persisted-only-with-vote") && vote.is_none());
        let persist = Persist {
            ticket: self.ticket,
            hard_state: changed.then_some(HardState { vote, ..hard_state }),
            snapshot: snapshot.as_ref().map(|(snapshot, _)| snapshot.clone()),
            truncate_from: self.truncate_from.take(),
            entries: log.slice(self.issued + 1, last, usize::MAX),
            repairs: repairs.iter().map(read_entry).collect(),
            first: self.first,
        };
        assert!(self.issued + persist.entries.len() as u64 == last, "a write has no gaps");
        let state = persist.snapshot.as_ref().and_then(|snapshot| snapshot.data.as_ref());
        let (bytes, aside) = (log.bytes_after(self.issued), state.map_or(0, |state| state.len() as u64));
        self.hard_state_issued = hard_state;
        self.issued = last;
        if self.in_flight.is_empty() {
            self.waiting_ticks = 0;
        }
        let (ticket, upto) = (self.ticket, last);
        self.in_flight.push_back(Write {
            ticket,
            hard_state,
            upto,
            bytes,
            aside,
            peer_ticks: 0,
            repairs,
            snapshot,
        });
        self.latency.issued(ticket.0);
        Some(persist)
    }

    /// Marks all writes up to `ticket` as durable, and returns their latest snapshot.
    pub(super) fn persisted(&mut self, ticket: Ticket) -> Option<(Snapshot, Origin)> {
        assert!(ticket <= self.ticket, "write {ticket:?} is durable, but the last was {:?}", self.ticket);
        self.latency.completed(ticket.0);
        let mut newest = None;
        while self.in_flight.front().is_some_and(|write| write.ticket <= ticket) {
            let Some(write) = self.in_flight.pop_front() else { break };
            self.waiting_ticks = 0;
            self.behind_ticks = 0;
            if write.bytes > 0 {
                self.peer_ticks = write.peer_ticks;
            }
            self.hard_state = write.hard_state;
            self.durable = self.durable.max(write.upto);
            write.repairs.iter().for_each(|index| {
                self.gaps.remove(index);
            });
            if let Some((snapshot, _)) = &write.snapshot {
                self.gaps = self.gaps.split_off(&(snapshot.last.index + 1));
            }
            newest = write.snapshot.or(newest);
        }
        newest
    }

    /// Advances time by one tick.
    pub(super) fn tick(&mut self) {
        self.latency.tick();
        if !self.in_flight.is_empty() {
            self.waiting_ticks = self.waiting_ticks.saturating_add(1);
        }
    }

    /// Advances a leader's comparison with its peers. A majority without it has stored the entries through `stored`.
    pub(super) fn tick_peers(&mut self, stored: Index) {
        for write in self.in_flight.iter_mut().rev().take_while(|write| write.upto > stored) {
            write.peer_ticks = write.peer_ticks.saturating_add(1);
        }
        self.behind_ticks = if stored > self.durable { self.behind_ticks.saturating_add(1) } else { 0 };
    }

    /// Whether those peers write much faster than this disk does.
    pub(super) fn is_outpaced(&self, stored: Index, stall_ticks: u32) -> bool {
        let is_fast = |peer_ticks: u32| peer_ticks <= self.waiting_ticks / OUTPACED_FACTOR;
        // The peers do not make a write without entries, such as a compaction, so the last comparison stands.
        if self.writing() == 0 {
            return stored >= self.durable && is_fast(self.peer_ticks);
        }
        self.behind_ticks / BEHIND_STALLS_MAX >= stall_ticks
            || self
                .in_flight
                .iter()
                .any(|write| write.bytes > 0 && write.upto <= stored && is_fast(write.peer_ticks))
    }

    /// Bytes being written to the WAL. Snapshot files are excluded, because they block no other group.
    fn writing(&self) -> u64 {
        self.in_flight.iter().map(|write| write.bytes).sum()
    }

    /// Whether no write has completed for `stall_ticks`, plus an allowance for the pending bytes.
    pub(super) fn stalled(&self, stall_ticks: u32) -> bool {
        if self.waiting_ticks < stall_ticks || self.in_flight.is_empty() {
            return false;
        }
        let aside: u64 = self.in_flight.iter().map(|write| write.aside).sum();
        let extra =
            u32::try_from((self.writing().max(self.shared) + aside) / BYTES_PER_TICK).unwrap_or(u32::MAX);
        self.waiting_ticks >= stall_ticks.saturating_add(extra)
    }

    /// Asserts that the indexes are consistent with each other and with the log.
    pub(super) fn check(&self, last: Index) {
        assert!(
            self.durable <= self.issued,
            "durable index {} is beyond the issued index {}",
            self.durable,
            self.issued
        );
        assert!(self.issued <= last, "issued index {} is beyond the log's end {last}", self.issued);
    }
}

impl Raft {
    /// Bytes that the disk has to write for this member.
    #[must_use]
    pub fn writing(&self) -> u64 {
        self.durability.writing()
    }

    /// Sets the bytes pending for all groups that share the disk. The time they take is not counted as a
    /// stall.
    pub fn disk_is_writing(&mut self, bytes: u64) {
        self.durability.shared = bytes;
    }

    /// Whether a write is overdue.
    pub(super) fn disk_stalls(&self) -> bool {
        self.durability.stalled(self.config.stall_ticks)
    }
}
