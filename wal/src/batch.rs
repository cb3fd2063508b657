//! The contents of one frame, for any number of groups. A batch is built without the log, so one thread can
//! fill the next while another syncs the last.

use crate::bytes::{put_u32, put_u64, u32_at, word};
use crate::group::Group;
use crate::runs::{ENDS_LOG, INDEX_MAX, RUN_BYTES, UNKNOWN, entry_checksum, kind};

/// Changes that [`crate::Wal::commit`] makes durable atomically. They apply in call order.
///
/// Invariant: `directory` consists of complete runs, which account for all of `payload`.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub(crate) directory: Vec<u8>,
    pub(crate) payload: Vec<u8>,
    pub(crate) entries: usize,
    /// Group, term and vote of each hard state.
    pub(crate) hard_states: Vec<(u64, u64, u64)>,
    open: Option<OpenRun>,
}

/// The directory's last run, which a consecutive entry extends.
#[derive(Debug, Clone, Copy)]
struct OpenRun {
    at: usize,
    kind: u8,
    group: u64,
    next: u64,
    term: u64,
}

impl Batch {
    /// Creates an empty batch.
    #[must_use]
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Whether the batch is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.directory.is_empty()
    }

    /// The approximate size in a frame.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.directory.len() + self.payload.len()
    }

    /// Empties it, and keeps its memory.
    pub fn clear(&mut self) {
        self.directory.clear();
        self.payload.clear();
        self.entries = 0;
        self.hard_states.clear();
        self.open = None;
    }

    /// Appends an entry whose content is the concatenation of `parts`, replacing any entries at or after
    /// `index`. Recovery relies on group, index and term determining the content.
    ///
    /// # Panics
    /// If `index` is 0 or not below 2^62, or the content is 4 GiB or more. The commit panics if the entry
    /// leaves a gap or precedes the log's first index.
    pub fn entry(&mut self, group: u64, index: u64, term: u64, parts: &[&[u8]]) {
        self.push_entry(kind::ENTRIES, (group, index, term), parts);
    }

    /// Rewrites an existing entry, to repair or relocate it. Truncates nothing, and ignores an index outside
    /// the log.
    ///
    /// # Panics
    /// As [`Batch::entry`].
    pub fn repair(&mut self, group: u64, index: u64, term: u64, parts: &[&[u8]]) {
        self.push_entry(kind::REPAIR, (group, index, term), parts);
    }

    /// Sets a group's term and vote. The vote is opaque.
    pub fn hard_state(&mut self, group: u64, term: u64, vote: u64) {
        self.push_run((kind::HARD_STATE, 0), group, (term, vote, 0));
        self.hard_states.push((group, term, vote));
    }

    /// Removes the entries at or after `from`.
    pub fn truncate(&mut self, group: u64, from: u64) {
        self.push_run((kind::TRUNCATE, 0), group, (from, 0, UNKNOWN));
    }

    /// Records a snapshot through this entry, which the caller has already made durable. Keeps the log.
    pub fn snapshot(&mut self, group: u64, index: u64, term: u64) {
        self.push_run((kind::SNAPSHOT, 0), group, (index, term, 0));
    }

    /// Like [`Batch::snapshot`], but discards the whole log unless it holds that entry. The decision is
    /// recorded, so recovery does not repeat it.
    pub fn install(&mut self, group: u64, index: u64, term: u64) {
        self.push_run((kind::SNAPSHOT, IF_NOT_HELD), group, (index, term, 0));
    }

    /// Discards the entries before `first`.
    pub fn compact(&mut self, group: u64, first: u64) {
        self.push_run((kind::COMPACT, 0), group, (first, 0, 0));
    }

    /// Discards all state of a group.
    pub fn destroy(&mut self, group: u64) {
        self.push_run((kind::DESTROY, 0), group, (0, 0, 0));
    }

    /// Like [`Batch::repair`], for content just verified against `checksum`.
    pub(crate) fn moved(&mut self, identity: (u64, u64, u64), content: &[u8], checksum: u32) {
        self.payload.extend_from_slice(content);
        self.push_item(kind::REPAIR, identity, content.len(), checksum);
    }

    /// The state of a group, for the first frame of a segment.
    pub(crate) fn state(&mut self, id: u64, group: &Group) {
        let terms = group.term_runs();
        self.push_run((kind::STATE, group.flags()), id, (group.term, group.vote, group.first()));
        let at = self.directory.len() - RUN_BYTES;
        put_u32(&mut self.directory, at + 4, word(terms.len()));
        let (snapshot, snapshot_term) = group.snapshot;
        let fixed = [group.next() - 1, snapshot, snapshot_term, group.before()];
        let words = fixed.into_iter().chain(terms.into_iter().flat_map(|(first, term)| [first, term]));
        self.directory.extend(words.flat_map(u64::to_le_bytes));
    }

    fn push_run(&mut self, (kind, flags): (u8, u8), group: u64, (a, b, c): (u64, u64, u64)) {
        let mut run = [0; RUN_BYTES];
        (run[0], run[1]) = (kind, flags);
        put_u64(&mut run, 8, group);
        put_u64(&mut run, 16, a);
        put_u64(&mut run, 24, b);
        put_u64(&mut run, 32, c);
        self.directory.extend_from_slice(&run);
        self.open = None;
    }

    fn push_entry(&mut self, kind: u8, (group, index, term): (u64, u64, u64), parts: &[&[u8]]) {
        assert!((1..INDEX_MAX).contains(&index), "an entry's index is between 1 and 2^62");
        let start = self.payload.len();
        for part in parts {
            self.payload.extend_from_slice(part);
        }
        // Checksum the source if possible: reading the fresh copy would stall on store forwarding.
        let content = if let [whole] = parts { whole } else { &self.payload[start..] };
        let checksum = entry_checksum(group, index, term, content);
        self.push_item(kind, (group, index, term), content.len(), checksum);
    }

    /// Lists the entry whose content was added last.
    #[inline]
    fn push_item(&mut self, kind: u8, (group, index, term): (u64, u64, u64), bytes: usize, checksum: u32) {
        let length = u32::try_from(bytes).expect("an entry is shorter than 4 GiB");
        let fits =
            |open: &OpenRun| (open.kind, open.group, open.next, open.term) == (kind, group, index, term);
        let mut open = match self.open.filter(fits) {
            Some(open) => open,
            None => {
                let at = self.directory.len();
                self.push_run((kind, 0), group, (index, term, UNKNOWN));
                OpenRun { at, kind, group, next: index, term }
            }
        };
        let item = u64::from(checksum) << 32 | u64::from(length);
        self.directory.extend_from_slice(&item.to_le_bytes());
        let count = u32_at(&self.directory, open.at + 4).unwrap_or_default() + 1;
        put_u32(&mut self.directory, open.at + 4, count);
        open.next += 1;
        self.open = Some(open);
        self.entries += 1;
    }

    /// Fills in the term of the entry before a run, which only the log knows.
    pub(crate) fn set_before(&mut self, run_at: usize, before: u64) {
        put_u64(&mut self.directory, run_at + 32, before);
    }

    /// Fills in whether an installed snapshot discarded the log.
    pub(crate) fn set_ends_log(&mut self, run_at: usize, ends_log: bool) {
        self.directory[run_at + 1] = if ends_log { ENDS_LOG } else { 0 };
    }

    /// Whether the snapshot mark at this place of the directory is to be decided by [`Batch::set_ends_log`].
    pub(crate) fn is_undecided(directory: &[u8], run_at: usize) -> bool {
        directory.get(run_at + 1) == Some(&IF_NOT_HELD)
    }
}

/// Snapshot flag that leaves the decision to the log. Never written to a file.
const IF_NOT_HELD: u8 = 0x80;
