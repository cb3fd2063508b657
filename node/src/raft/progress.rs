//! The leader's replication state for one follower (Figure 2, "Volatile state on leaders").
//!
//! ```text
//!          Matched                       log does not reach back
//!   Probe ─────────▶ Replicate      Probe, Replicate ─────────▶ Snapshot
//!     ▲  ◀─────────                                                │
//!     │   Conflict, or nothing answered for long                   │
//!     └── (one append at a time)        Replicate ◀────────────────┘ installed
//! ```

use std::collections::VecDeque;

use ordeal_wal::mutant;

use super::{Config, Index, Snapshot};

/// A follower, as its leader sees it.
#[derive(Debug, Clone)]
pub(super) struct Progress {
    /// Highest index known to be durable on the follower. Decreases only if the follower loses entries.
    pub(super) match_index: Index,
    /// Next entry to send. Always above `match_index`.
    pub(super) next_index: Index,
    /// How to send.
    pub(super) mode: Mode,
    /// Ticks since the follower's last message in this term, or since this was created. CheckQuorum thus gives a new
    /// leader an election timeout to reach its followers.
    pub(super) silent_ticks: u32,
    /// Whether it has replied in this term. Until then, `silent_ticks` is no evidence that it is alive.
    pub(super) has_replied: bool,
    /// Whether its connection has closed since its last message.
    pub(super) closed: bool,
    /// Ticks since the last reply to an in-flight message.
    pub(super) stalled_ticks: u32,
    /// Ticks since the lagging follower last made progress.
    pub(super) stuck_ticks: u32,
    /// If nonzero, its snapshot is corrupt and it needs one through this index.
    pub(super) state_lost: Index,
    /// Highest heartbeat round that it answered.
    pub(super) acked_round: u64,
    /// Highest round in which it agreed to quiesce.
    pub(super) quiesce_round: u64,
    /// How long it withholds its vote after a heartbeat (see `lease`).
    pub(super) promise_ticks: u32,
}

/// How to send to a follower.
#[derive(Debug, Clone)]
pub(super) enum Mode {
    /// The match point is unknown: one append at a time.
    Probe {
        /// Whether that append is in flight.
        waiting: bool,
    },
    /// The logs match: appends are pipelined.
    Replicate {
        /// The appends in flight.
        inflight: Window,
    },
    /// The follower needs compacted entries: one snapshot chunk at a time.
    Snapshot(Transfer),
}

/// Flow control: the last index and size of each in-flight append. [`Config`] bounds their number and total
/// size, and so the memory that a slow follower can tie up.
#[derive(Debug, Clone, Default)]
pub(super) struct Window {
    /// By ascending last index.
    appends: VecDeque<(Index, u64)>,
    /// Their total size.
    bytes: u64,
}

impl Window {
    /// Bytes available for another append, or `None` if the window is full.
    fn available_bytes(&self, config: &Config) -> Option<u64> {
        let available_bytes = (config.inflight_bytes_max as u64).checked_sub(self.bytes)?;
        (self.appends.len() < config.inflight_max && (available_bytes > 0 || self.appends.is_empty()))
            .then_some(available_bytes)
    }

    fn push(&mut self, upto: Index, bytes: u64) {
        self.appends.push_back((upto, bytes));
        self.bytes += bytes;
    }

    /// Releases the appends through `upto`. Returns whether there were any.
    fn pop_upto(&mut self, upto: Index) -> bool {
        let before = self.appends.len();
        while let Some((_, bytes)) = self.appends.pop_front_if(|(last, _)| *last <= upto) {
            self.bytes -= bytes;
        }
        self.appends.len() < before
    }
}

/// A snapshot being sent.
#[derive(Debug, Clone)]
pub(super) struct Transfer {
    /// Kept until the transfer ends, even if a newer snapshot is taken, unless the follower never starts it.
    pub(super) snapshot: Snapshot,
    /// Offset of the chunk in flight.
    pub(super) offset: u64,
}

/// A follower's progress, for status output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerStatus {
    /// Highest index known to be durable on the follower.
    pub match_index: Index,
    /// Next entry to send.
    pub next_index: Index,
    /// The replication mode.
    pub mode: FollowerMode,
    /// Appends or snapshot chunks in flight.
    pub in_flight: usize,
    /// Ticks since the follower's last message in this term.
    pub silent_ticks: u32,
}

/// How a leader sends to a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FollowerMode {
    /// The match point is unknown: one append at a time.
    Probe,
    /// Appends are pipelined.
    Replicate,
    /// A snapshot is being sent.
    Snapshot,
}

impl Progress {
    /// For `status`.
    pub(super) fn status(&self) -> FollowerStatus {
        let (mode, in_flight) = match &self.mode {
            Mode::Probe { waiting } => (FollowerMode::Probe, usize::from(*waiting)),
            Mode::Replicate { inflight } => (FollowerMode::Replicate, inflight.appends.len()),
            Mode::Snapshot(_) => (FollowerMode::Snapshot, 1),
        };
        let (match_index, next_index) = (self.match_index, self.next_index);
        FollowerStatus { match_index, next_index, mode, in_flight, silent_ticks: self.silent_ticks }
    }

    /// Records a message from the follower.
    pub(super) fn record_message(&mut self) {
        (self.silent_ticks, self.closed) = (0, false);
    }

    /// Whether the follower has replied recently, and its connection has not closed since.
    pub(super) fn is_responsive(&self, config: &Config) -> bool {
        self.has_replied && !self.seems_down(config)
    }

    /// Whether its connection has closed, or it has been silent for an election timeout.
    pub(super) fn seems_down(&self, config: &Config) -> bool {
        self.closed || self.silent_ticks >= config.election_ticks
    }

    /// At the start of a term: "nextIndex initialized to leader last log index + 1, matchIndex to 0" (Figure
    /// 2).
    pub(super) fn new(next_index: Index) -> Self {
        Progress {
            match_index: if mutant("match-starts-at-end") { next_index.saturating_sub(1) } else { 0 },
            next_index,
            mode: Mode::Probe { waiting: false },
            silent_ticks: 0,
            has_replied: false,
            closed: false,
            stalled_ticks: 0,
            stuck_ticks: 0,
            state_lost: 0,
            acked_round: 0,
            quiesce_round: 0,
            promise_ticks: 0,
        }
    }

    /// The first entry that the follower needs, assuming that a snapshot in transit arrives.
    pub(super) fn needs_from(&self) -> Index {
        match &self.mode {
            Mode::Snapshot(transfer) => transfer.snapshot.last.index + 1,
            Mode::Probe { .. } | Mode::Replicate { .. } => self.match_index + 1,
        }
    }

    /// Bytes available for the next append, or `None` if none may be sent.
    pub(super) fn available_bytes(&self, config: &Config) -> Option<usize> {
        let available_bytes = match &self.mode {
            Mode::Probe { waiting } => (!waiting).then_some(u64::MAX),
            Mode::Replicate { inflight } => inflight.available_bytes(config),
            Mode::Snapshot(_) => None,
        };
        available_bytes.map(|available_bytes| {
            usize::try_from(available_bytes).unwrap_or(usize::MAX).min(config.append_bytes_max)
        })
    }

    /// Records a sent append.
    pub(super) fn sent(&mut self, upto: Index, bytes: u64) {
        match &mut self.mode {
            Mode::Probe { waiting } => {
                *waiting = true;
                self.stalled_ticks = 0;
            }
            Mode::Replicate { inflight } => {
                if inflight.appends.is_empty() {
                    self.stalled_ticks = 0;
                }
                inflight.push(upto, bytes);
                self.next_index = upto + 1;
            }
            Mode::Snapshot(_) => panic!("an append to a follower that needs a snapshot"),
        }
    }

    /// Records a durable match through `upto`; `first` is our log's first index. Returns whether the match
    /// index advanced.
    pub(super) fn matched(&mut self, upto: Index, first: Index) -> bool {
        let advanced = upto > self.match_index;
        if advanced {
            self.stuck_ticks = 0;
        }
        self.match_index = self.match_index.max(upto);
        self.next_index = self.next_index.max(self.match_index + 1);
        match &mut self.mode {
            Mode::Probe { .. } if upto >= self.match_index => self.replicate(),
            Mode::Snapshot(_) if self.match_index + 1 >= first => self.replicate(),
            Mode::Probe { .. } | Mode::Snapshot(_) => {}
            Mode::Replicate { inflight } => {
                if inflight.pop_upto(upto) {
                    self.stalled_ticks = 0;
                }
            }
        }
        advanced
    }

    /// Starts pipelining after `match_index`.
    pub(super) fn replicate(&mut self) {
        self.state_lost = 0;
        self.next_index = self.match_index + 1;
        self.mode = Mode::Replicate { inflight: Window::default() };
    }

    /// Try from `next_index` on, one append at a time.
    pub(super) fn probe(&mut self, next_index: Index) {
        self.next_index = next_index.max(self.match_index + 1);
        self.mode = Mode::Probe { waiting: false };
    }

    /// Rewinds to an entry that the follower lost. The commit index is unaffected.
    pub(super) fn lost_from(&mut self, index: Index) {
        if self.match_index >= index {
            self.match_index = index - 1;
            self.next_index = index;
            self.mode = Mode::Probe { waiting: false };
        }
    }

    /// Records that the follower lost its snapshot through `upto`.
    pub(super) fn lost_state(&mut self, upto: Index) {
        if !matches!(&self.mode, Mode::Snapshot(transfer) if transfer.snapshot.last.index >= upto) {
            (self.match_index, self.next_index, self.state_lost) = (0, 1, upto);
            self.mode = Mode::Probe { waiting: false };
        }
    }

    /// Whether a conflict at `previous` refers to a current append rather than a stale one.
    pub(super) fn is_current_conflict(&self, previous: Index) -> bool {
        match &self.mode {
            Mode::Probe { .. } => previous == self.next_index - 1,
            Mode::Replicate { .. } => previous > self.match_index && previous < self.next_index,
            Mode::Snapshot(_) => false,
        }
    }

    /// Whether an answer is awaited.
    pub(super) fn awaits_reply(&self) -> bool {
        match &self.mode {
            Mode::Probe { waiting } => *waiting,
            Mode::Replicate { inflight } => !inflight.appends.is_empty(),
            Mode::Snapshot(_) => true,
        }
    }

    /// Advances the timers. `last` is the leader's last index.
    pub(super) fn tick(&mut self, last: Index) {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        let is_stuck = match &self.mode {
            Mode::Snapshot(transfer) => transfer.offset == 0,
            Mode::Probe { .. } | Mode::Replicate { .. } => self.match_index < last,
        };
        self.stuck_ticks = if is_stuck { self.stuck_ticks.saturating_add(1) } else { 0 };
        if self.awaits_reply() {
            self.stalled_ticks = self.stalled_ticks.saturating_add(1);
        }
    }
}
