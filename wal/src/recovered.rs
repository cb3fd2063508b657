//! The result of recovery: each group's state and a report on the log.

use std::collections::BTreeMap;

use crate::group::Group;
use crate::runs::UNKNOWN;

/// The durable state found by [`crate::Wal::open`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Each group that the log knows.
    pub groups: BTreeMap<u64, GroupState>,
    /// The log's condition.
    pub report: Report,
}

/// A group's state. Read its entries with [`crate::Wal::read`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupState {
    /// Latest term; 0 when none was ever written.
    pub term: u64,
    /// The vote in it, as the caller numbers them.
    pub vote: u64,
    /// Index and term of the newest snapshot.
    pub snapshot: Option<(u64, u64)>,
    /// Lowest index that is still needed.
    pub first: u64,
    /// Index after the last entry; `first` when there is none.
    pub next: u64,
    /// Slots whose durable entry is corrupt or lost. Dropping or ignoring one could lose an acknowledged
    /// write; restore it from another replica with [`crate::Batch::repair`].
    pub faulty: Vec<Faulty>,
    /// State that may have been lost. If set, the replica must not vote or acknowledge under its old id.
    pub amnesia: Option<Amnesia>,
}

/// Slots without their entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Faulty {
    /// Index of the first.
    pub first: u64,
    /// How many.
    pub count: u64,
    /// Their term, if it is known.
    pub term: Option<u64>,
}

/// The state that a hole may have destroyed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Amnesia {
    /// Entries after the last known one, or their truncation.
    pub tail: bool,
    /// A term or a vote.
    pub vote: bool,
}

/// The log's condition at recovery.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Live segments.
    pub segments: u64,
    /// Whole frames in them.
    pub frames: u64,
    /// Their total size.
    pub bytes: u64,
    /// An incomplete, unproven end of the log, which was discarded.
    pub torn: Option<Torn>,
    /// All corruption of durable data in log order, including any repaired from a redundant copy.
    pub damage: Vec<Damage>,
    /// Frames are lost and no later table lists all groups, so [`Recovered::groups`] may be incomplete. Not
    /// set for one-block frames, which cannot hold a term or vote. Once set, it is set at every later open.
    pub groups_may_be_missing: bool,
}

/// A torn tail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Torn {
    /// Number of the segment.
    pub segment: u64,
    /// Where the log ends in it.
    pub offset: u64,
    /// The invalid field, such as `checksum of frame`.
    pub what: &'static str,
    /// The groups and slots that it held, if its directory is readable. A cautious caller treats them as
    /// faulty; see the first limit in the crate's documentation.
    pub entries: Vec<(u64, Faulty)>,
}

/// Corruption of durable data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// Number of the segment.
    pub segment: u64,
    /// The offset in the segment.
    pub offset: u64,
    /// The invalid field, such as `checksum of entry`.
    pub what: &'static str,
    /// The consequence.
    pub loss: Loss,
}

/// The data lost to a corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Nothing: a second copy is intact, or nothing had been written there.
    Nothing,
    /// This entry of this group.
    Entry {
        /// The group.
        group: u64,
        /// The index.
        index: u64,
    },
    /// This many frames of unknown content, or more if the file was truncated.
    Frames(u64),
    /// A segment is missing, or cannot be read at all.
    Segment,
}

impl GroupState {
    pub(crate) fn of(group: &Group) -> GroupState {
        let mut faulty: Vec<Faulty> = Vec::new();
        for piece in group.pieces().filter(|piece| piece.location.is_none()) {
            let term = Some(piece.term).filter(|&term| term != UNKNOWN);
            match faulty.last_mut() {
                Some(last) if last.first + last.count == piece.first && last.term == term => {
                    last.count += piece.count;
                }
                _ => faulty.push(Faulty { first: piece.first, count: piece.count, term }),
            }
        }
        let uncertainty = group.uncertainty;
        let amnesia = Amnesia { tail: uncertainty.tail, vote: uncertainty.vote };
        GroupState {
            term: group.term,
            vote: group.vote,
            snapshot: Some(group.snapshot).filter(|&(index, _)| index > 0),
            first: group.first(),
            next: group.next(),
            faulty,
            amnesia: Some(amnesia).filter(|amnesia| amnesia.tail || amnesia.vote),
        }
    }
}

impl Report {
    /// Whether no corruption was found.
    #[must_use]
    pub fn is_clean(&self) -> bool {
        self.damage.is_empty() && !self.groups_may_be_missing
    }
}
