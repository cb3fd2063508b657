//! One group's index: term, vote, snapshot mark and the location of each entry. Commits and recovery apply
//! frames through the same code.
//!
//! Inconsistent input from a corrupt log is not an error. It leaves slots with a known index and possibly
//! term, and a slot is never dropped silently, because its entry may have been acknowledged.

use std::collections::VecDeque;

use crate::runs::{State, UNKNOWN};
use crate::usage::Usage;

/// Entries of one term, without a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) first: u64,
    pub(crate) count: u64,
    /// The term, or [`UNKNOWN`].
    pub(crate) term: u64,
    /// `None` if the entries are lost or corrupt.
    pub(crate) location: Option<Location>,
}

/// A piece's location: in a run, after its first `skip` entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) segment: u64,
    /// Offset of the run's first item in the segment.
    pub(crate) items: u32,
    /// Offset of its first content.
    pub(crate) contents: u32,
    pub(crate) skip: u32,
    /// Bytes of the piece in the log; a share of the run's, once it was split.
    pub(crate) bytes: u32,
}

/// State that a hole may have destroyed. The uncertainty lasts until a later frame resolves it or the group
/// is destroyed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Uncertainty {
    /// Entries after the last known, or a truncation.
    pub(crate) tail: bool,
    /// A term or a vote.
    pub(crate) vote: bool,
}

/// One group. Invariant: the pieces are non-empty and exactly cover `first..next`.
#[derive(Debug, Clone)]
pub(crate) struct Group {
    pub(crate) term: u64,
    pub(crate) vote: u64,
    /// Index and term; 0 when there is none.
    pub(crate) snapshot: (u64, u64),
    pub(crate) uncertainty: Uncertainty,
    first: u64,
    /// Term of the entry before `first`.
    before: u64,
    next: u64,
    pieces: VecDeque<Piece>,
}

impl Default for Group {
    fn default() -> Self {
        let (uncertainty, pieces) = (Uncertainty::default(), VecDeque::new());
        Group { term: 0, vote: 0, snapshot: (0, 0), uncertainty, first: 1, before: 0, next: 1, pieces }
    }
}

impl Group {
    /// Lowest index that is still needed.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// Index after the last entry.
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    pub(crate) fn before(&self) -> u64 {
        self.before
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.pieces.iter()
    }

    pub(crate) fn flags(&self) -> u8 {
        u8::from(self.uncertainty.tail) | u8::from(self.uncertainty.vote) << 1
    }

    /// The term of an entry of the log, or of the one before its first; [`UNKNOWN`] for all others.
    pub(crate) fn term_at(&self, index: u64) -> u64 {
        if index.checked_add(1) == Some(self.first) {
            return self.before;
        }
        // Fast path for the last piece.
        let last = self.pieces.back().filter(|piece| piece.first <= index);
        let found =
            last.or_else(|| self.pieces.get(self.pieces.partition_point(|piece| piece.end() <= index)));
        found.filter(|piece| (piece.first..piece.end()).contains(&index)).map_or(UNKNOWN, |piece| piece.term)
    }

    /// Whether the log, or the snapshot in front of it, has this very entry.
    pub(crate) fn holds(&self, index: u64, term: u64) -> bool {
        self.snapshot == (index, term) || (index >= self.first && self.term_at(index) == term)
    }

    /// (index, term) wherever the term changes.
    pub(crate) fn term_runs(&self) -> Vec<(u64, u64)> {
        let mut term_runs: Vec<(u64, u64)> = Vec::new();
        for piece in &self.pieces {
            if term_runs.last().is_none_or(|&(_, term)| term != piece.term) {
                term_runs.push((piece.first, piece.term));
            }
        }
        term_runs
    }

    /// Appends a piece, replacing any entries from its first index on. If the preceding entry's term is not
    /// `before`, something was lost in between.
    pub(crate) fn append(&mut self, mut piece: Piece, before: u64, usage: &mut Usage) {
        // Fast path: the piece continues the log.
        if piece.first == self.next
            && !self.uncertainty.tail
            && self.pieces.back().is_some_and(|last| last.term == before)
        {
            return self.push(piece, usage);
        }
        if piece.first < self.first {
            let Some(rest) = piece.from(self.first) else { return };
            piece = rest;
        }
        let clipped = piece.location.is_some_and(|location| location.skip > 0);
        self.cut(piece.first, usage);
        if self.next < piece.first {
            self.push(
                Piece { first: self.next, count: piece.first - self.next, term: UNKNOWN, location: None },
                usage,
            );
        }
        if !clipped {
            self.confirm(piece.first - 1, before, usage);
        }
        self.push(piece, usage);
    }

    /// Removes the entries at or after `from`.
    pub(crate) fn truncate(&mut self, from: u64, before: u64, usage: &mut Usage) {
        let from = from.max(self.first);
        self.cut(from, usage);
        if from == self.next {
            self.confirm(from - 1, before, usage);
        }
    }

    /// Discards the entries before `first`. If none remain, the log restarts there.
    pub(crate) fn compact(&mut self, first: u64, usage: &mut Usage) {
        if first <= self.first {
            return;
        }
        self.before = self.term_at(first - 1);
        while let Some(piece) = self.pieces.pop_front_if(|piece| piece.end() <= first) {
            usage.remove(&piece);
        }
        if let Some(front) = self.pieces.front_mut()
            && front.first < first
        {
            usage.remove(front);
            *front = front.from(first).expect("the piece ends after the new first index");
            usage.add(front);
        }
        self.first = first;
        self.next = self.next.max(first);
    }

    /// Records a snapshot, which may replace the whole log.
    pub(crate) fn note_snapshot(&mut self, index: u64, term: u64, ends_log: bool, usage: &mut Usage) {
        if index >= self.snapshot.0 {
            self.snapshot = (index, term);
        }
        if ends_log {
            self.forget_entries(usage);
            (self.first, self.next, self.before) = (index + 1, index + 1, term);
            self.uncertainty.tail = false;
        }
    }

    /// Replaces the log's entries in the piece's range.
    pub(crate) fn repair(&mut self, piece: Piece, usage: &mut Usage) {
        let (first, end) = (piece.first.max(self.first), piece.end().min(self.next));
        let Some(piece) = piece.from(first).and_then(|piece| piece.up_to(end)) else { return };
        let at = self.split_at(first, usage);
        let behind = self.split_at(end, usage);
        for old in self.pieces.drain(at..behind) {
            usage.remove(&old);
        }
        usage.add(&piece);
        self.pieces.insert(at, piece);
    }

    /// Marks an entry as corrupt.
    pub(crate) fn damage(&mut self, index: u64, term: u64, usage: &mut Usage) {
        self.repair(Piece { first: index, count: 1, term, location: None }, usage);
    }

    /// Applies a segment's state table, which is authoritative: an entry with a different term was replaced
    /// by a lost one. A no-op for a healthy log.
    pub(crate) fn reconcile(&mut self, state: State<'_>, usage: &mut Usage) {
        (self.term, self.vote, self.snapshot) = (state.term, state.vote, state.snapshot);
        self.uncertainty = Uncertainty { tail: state.flags & 1 != 0, vote: state.flags & 2 != 0 };
        let ours = self.term_runs().into_iter();
        let theirs = state.term_runs().map(|(first, _, term)| (first, term));
        if self.first == state.first && self.next == state.last + 1 && ours.eq(theirs) {
            self.before = state.before;
            return;
        }
        let old = std::mem::take(&mut self.pieces);
        let mut locations = old.iter().peekable();
        let mut pieces = VecDeque::with_capacity(old.len());
        for (mut first, end, term) in state.term_runs() {
            while first < end {
                while locations.next_if(|piece| piece.end() <= first).is_some() {}
                let piece = match locations.peek() {
                    Some(piece) if piece.first <= first => {
                        let found =
                            piece.from(first).and_then(|piece| piece.up_to(end)).expect("they overlap");
                        Piece { term, location: found.location.filter(|_| found.term == term), ..found }
                    }
                    next => {
                        let until = next.map_or(end, |next| next.first.min(end));
                        Piece { first, count: until - first, term, location: None }
                    }
                };
                first = piece.end();
                pieces.push_back(piece);
            }
        }
        old.iter().for_each(|piece| usage.remove(piece));
        pieces.iter().for_each(|piece| usage.add(piece));
        self.pieces = pieces;
        (self.first, self.next, self.before) = (state.first, state.last + 1, state.before);
    }

    /// Notes that frames are missing here. `may_vote`: they may have held a term or a vote.
    pub(crate) fn note_hole(&mut self, may_vote: bool) {
        self.uncertainty.tail = true;
        self.uncertainty.vote |= may_vote;
    }

    /// Releases the space of all entries.
    pub(crate) fn forget_entries(&mut self, usage: &mut Usage) {
        for piece in self.pieces.drain(..) {
            usage.remove(&piece);
        }
        self.next = self.first;
    }

    /// Checks the entry at `index` against a recorded term.
    fn confirm(&mut self, index: u64, term: u64, usage: &mut Usage) {
        if term == UNKNOWN {
            return;
        }
        let found = self.term_at(index);
        self.uncertainty.tail = false;
        if found == term || index < self.first {
            return;
        }
        if found == UNKNOWN {
            // The term of a lost slot is now known.
            return self.damage(index, term, usage);
        }
        // The log diverged somewhere between the snapshot and this entry.
        let trusted = self.snapshot.0.clamp(self.first - 1, index - 1);
        let at = self.split_at(trusted + 1, usage);
        for old in self.pieces.drain(at..) {
            usage.remove(&old);
        }
        self.next = trusted + 1;
        if trusted + 1 < index {
            self.push(
                Piece { first: trusted + 1, count: index - trusted - 1, term: UNKNOWN, location: None },
                usage,
            );
        }
        self.push(Piece { first: index, count: 1, term, location: None }, usage);
    }

    fn cut(&mut self, from: u64, usage: &mut Usage) {
        while let Some(piece) = self.pieces.pop_back_if(|piece| piece.first >= from) {
            usage.remove(&piece);
        }
        if let Some(back) = self.pieces.back_mut()
            && back.end() > from
        {
            usage.remove(back);
            *back = back.up_to(from).expect("the piece begins before the cut");
            usage.add(back);
        }
        self.next = self.next.min(from.max(self.first));
    }

    fn push(&mut self, piece: Piece, usage: &mut Usage) {
        assert_eq!(piece.first, self.next, "pieces have no gap");
        usage.add(&piece);
        self.next = piece.end();
        self.pieces.push_back(piece);
    }

    /// Splits so that a piece starts at `index`, and returns its position.
    fn split_at(&mut self, index: u64, usage: &mut Usage) -> usize {
        let at = self.pieces.partition_point(|piece| piece.end() <= index);
        let Some(piece) = self.pieces.get(at).copied().filter(|piece| piece.first < index) else { return at };
        let (left, right) = (piece.up_to(index), piece.from(index));
        let (Some(left), Some(right)) = (left, right) else { return at };
        usage.remove(&piece);
        usage.add(&left);
        usage.add(&right);
        self.pieces[at] = left;
        self.pieces.insert(at + 1, right);
        at + 1
    }
}

impl Piece {
    /// Index after its last entry.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.count
    }

    /// The part from `first` on, if any.
    pub(crate) fn from(&self, first: u64) -> Option<Piece> {
        let skipped = first.saturating_sub(self.first);
        let count = self.count.checked_sub(skipped).filter(|&count| count > 0)?;
        let location = self.location.map(|location| Location {
            skip: location.skip + u32::try_from(skipped).unwrap_or(u32::MAX),
            bytes: location.bytes - self.share(location, skipped),
            ..location
        });
        Some(Piece { first: self.first + skipped, count, location, ..*self })
    }

    /// The part before `end`, if any.
    pub(crate) fn up_to(&self, end: u64) -> Option<Piece> {
        let count = end.saturating_sub(self.first).min(self.count);
        if count == 0 {
            return None;
        }
        let location =
            self.location.map(|location| Location { bytes: self.share(location, count), ..location });
        Some(Piece { count, location, ..*self })
    }

    /// Bytes of the first `count` entries, as if all were of one length.
    fn share(&self, location: Location, count: u64) -> u32 {
        u32::try_from(u64::from(location.bytes) * count / self.count).unwrap_or(location.bytes)
    }
}
