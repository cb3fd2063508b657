//! The file-system calls of one life of the program, from which the disk at any point can be rebuilt.
//!
//! The file has a line of JSON for each call, followed by the raw bytes of a write unless they are all zeros.
//! Memory holds an index and a
//! bounded number of checkpoints. *Point* `n` lies after the first `n` entries.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_base::threads::Lock;
use ordeal_base::units::nanos;
use ordeal_lab::disk::call::{CallKind, Change, EVERYTHING, FileCall, FilePath};
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::{Failure, Time, Torn};
use ordeal_output::secrets;

use super::names::Names;

/// A journal ends when it reaches its limit, in bytes or in entries. A workload gets its own, however much the first
/// start has used.
const LIMIT: (u64, usize) = (2 << 30, 1_000_000);
const WORKLOAD_LIMIT: (u64, usize) = (512 << 20, 500_000);
const CHECKPOINTS_MAX: usize = 32;

/// Appends to a journal. Clones share it.
#[derive(Clone)]
pub(super) struct JournalWriter(Arc<Mutex<Writing>>);

/// A finished journal.
pub(super) struct Journal {
    path: PathBuf,
    entries: Vec<Entry>,
    end_ns: u64,
    /// The disk at some points, always including 0.
    checkpoints: Mutex<BTreeMap<usize, Image>>,
    /// The entries that write a mapping back.
    mapped: Vec<usize>,
    is_cut_short: bool,
    /// Whether its file is removed with it.
    pub(super) is_temporary: bool,
}

pub(super) struct Entry {
    /// On the clock of the history. The call has taken effect, and its caller has not continued yet.
    pub(super) time_ns: u64,
    pub(super) event: Event,
    /// The file that is synced, or whose contents or attributes change.
    pub(super) ino: Option<u64>,
    /// For the write-back of a mapping, the earliest time at which the program may have made the change.
    dirty_since_ns: Option<u64>,
    /// Its position in the file, if it changes the disk.
    position: Option<u64>,
}

pub(super) enum Event {
    /// A call, with the offset and length of a write.
    Call(FileCall, Option<(usize, usize)>),
    Failed(FileCall, Failure),
    /// Something that the harness did.
    Mark(&'static str),
}

struct Writing {
    path: PathBuf,
    file: BufWriter<File>,
    origin: Instant,
    bytes: u64,
    entries: Vec<Entry>,
    limit: (u64, usize),
    /// Everything that was written to a mapping before this time has been recorded.
    written_back_ns: u64,
    /// Set when no more entries are accepted.
    end_ns: Option<u64>,
    error: Option<io::Error>,
}

impl JournalWriter {
    pub(super) fn create(path: &Path, origin: Instant) -> anyhow::Result<JournalWriter> {
        let file = BufWriter::new(File::create(path).with_context(|| format!("create {}", path.display()))?);
        let (path, entries) = (path.to_owned(), Vec::new());
        let writing = Writing {
            path,
            file,
            origin,
            bytes: 0,
            entries,
            limit: LIMIT,
            written_back_ns: 0,
            end_ns: None,
            error: None,
        };
        Ok(JournalWriter(Arc::new(Mutex::new(writing))))
    }

    pub(super) fn append(&self, change: &Change, call: &FileCall, time: Time) {
        let range = if let Change::Write { offset, bytes, .. } = change {
            Some((*offset, bytes.len()))
        } else {
            None
        };
        self.0.locked().push(Event::Call(call.clone(), range), Some((change, Some(time))));
    }

    pub(super) fn append_failure(&self, change: &Change, call: &FileCall, failure: Failure) {
        self.0
            .locked()
            .push(Event::Failed(call.clone(), failure), change.is_sync().then_some((change, None)));
    }

    pub(super) fn mark(&self, description: &'static str) {
        self.0.locked().push(Event::Mark(description), None);
    }

    /// Notes a write-back of all mappings, unless `write_back` returns false.
    pub(super) fn note_write_back(&self, write_back: impl FnOnce() -> bool) {
        let start_ns = self.0.locked().now_ns();
        if write_back() {
            self.0.locked().written_back_ns = start_ns;
        }
    }

    pub(super) fn begin_workload(&self) {
        let mut writing = self.0.locked();
        writing.limit = (writing.bytes + WORKLOAD_LIMIT.0, writing.entries.len() + WORKLOAD_LIMIT.1);
    }

    /// Returns whether the workload should stop, so that the shutdown still fits.
    pub(super) fn is_half_full(&self) -> bool {
        self.0.locked().has_less_room_than((WORKLOAD_LIMIT.0 / 2, WORKLOAD_LIMIT.1 / 2))
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.locked().has_less_room_than((1, 1))
    }

    /// Ignores all later calls.
    pub(super) fn cut_short(&self) {
        let mut writing = self.0.locked();
        writing.end_ns = writing.end_ns.or(Some(writing.now_ns()));
    }

    /// Ends the journal of the changes to `initial`. The disk must be unmounted, so that no mapping has changes left.
    pub(super) fn finish(&self, initial: Image) -> anyhow::Result<Journal> {
        let mut writing = self.0.locked();
        let (path, is_cut_short) = (writing.path.clone(), writing.end_ns.is_some());
        writing.error.take().map_or_else(|| writing.file.flush(), Err).with_context(|| {
            format!("write {}\nhint: free some space, or use --store DIR on another disk", path.display())
        })?;
        let (entries, end_ns) =
            (std::mem::take(&mut writing.entries), writing.end_ns.unwrap_or(writing.now_ns()));
        let checkpoints = BTreeMap::from([(0, initial)]).into();
        let mut journal = Journal {
            path,
            entries,
            end_ns,
            checkpoints,
            mapped: Vec::new(),
            is_cut_short,
            is_temporary: false,
        };
        journal.index();
        Ok(journal)
    }
}

impl Writing {
    fn push(&mut self, event: Event, change: Option<(&Change, Option<Time>)>) {
        let time_ns = self.now_ns();
        if self.has_less_room_than((1, 1)) {
            self.end_ns.get_or_insert(time_ns);
        }
        if self.end_ns.is_some() {
            return;
        }
        let (ino, is_mapped) = match change {
            Some((Change::Write { ino, is_mapped, .. }, _)) => (Some(*ino), *is_mapped),
            Some((
                Change::Sync { ino, .. }
                | Change::Resize { ino, .. }
                | Change::Allocate { ino, .. }
                | Change::SetAttributes { ino, .. }
                | Change::SetExtended { ino, .. },
                _,
            )) => (Some(*ino), false),
            _ => (None, false),
        };
        let (dirty_since_ns, position) =
            (is_mapped.then_some(self.written_back_ns), change.map(|_| self.bytes));
        self.entries.push(Entry { time_ns, event, ino, dirty_since_ns, position });
        self.error = change.and_then(|(change, time)| self.write(change, time).err());
    }

    fn write(&mut self, change: &Change, time: Option<Time>) -> io::Result<()> {
        let (header, bytes) = match *change {
            Change::Write { ino, offset, ref bytes, .. } => {
                (&Change::write(ino, offset, Vec::new()), &bytes[..])
            }
            _ => (change, &[][..]),
        };
        let stored = if bytes.iter().all(|byte| *byte == 0) { &[] } else { bytes };
        let line = serde_json::to_string(&(header, time, bytes.len(), stored.len()))? + "\n";
        self.bytes += (line.len() + stored.len()) as u64;
        self.file.write_all(line.as_bytes()).and_then(|()| self.file.write_all(stored))
    }

    fn has_less_room_than(&self, (bytes, entries): (u64, usize)) -> bool {
        self.bytes + bytes > self.limit.0
            || self.entries.len() + entries > self.limit.1
            || self.error.is_some()
            || self.end_ns.is_some()
    }

    fn now_ns(&self) -> u64 {
        nanos(self.origin.elapsed())
    }
}

impl Entry {
    /// Returns whether it has made the contents of a file durable.
    pub(super) fn syncs(&self, ino: u64) -> bool {
        let is_of_all = self.event.call().is_some_and(|call| call.path.raw == EVERYTHING);
        self.event.is(CallKind::Sync) && (self.ino == Some(ino) || is_of_all)
    }

    pub(super) fn is_mapped(&self) -> bool {
        self.dirty_since_ns.is_some()
    }
}

impl Journal {
    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(super) fn calls(&self) -> usize {
        self.entries.iter().filter(|entry| matches!(entry.event, Event::Call(..))).count()
    }

    /// Returns the last moment at which the disk was as at `point`, when the most had been acknowledged.
    pub(super) fn time_ns(&self, point: usize) -> u64 {
        self.entries.get(point).map_or(self.end_ns, |next| next.time_ns)
    }

    /// Returns the point before the call that was made to fail, if there is one.
    pub(super) fn failed_call(&self) -> Option<usize> {
        self.entries.iter().position(|it| matches!(it.event, Event::Failed(..)))
    }

    /// Returns the last moment at which a kill would have left the disk as at `point`. There is none if a mapping may
    /// have had changes all that time, which a kill keeps and the disk has not seen.
    pub(super) fn kill_time_ns(&self, point: usize) -> Option<u64> {
        let clean_until_ns = match self.mapped.get(self.mapped.partition_point(|at| *at < point)) {
            Some(&next) => self.entries[next].dirty_since_ns?,
            None if self.is_cut_short && !self.mapped.is_empty() => return None,
            None => u64::MAX,
        };
        let start_ns = point.checked_sub(1).map_or(0, |at| self.entries[at].time_ns);
        (clean_until_ns >= start_ns).then(|| clean_until_ns.min(self.time_ns(point)))
    }

    /// Returns whether the call before a point may have destroyed data.
    pub(super) fn follows_destruction(&self, point: usize) -> bool {
        let kinds = [CallKind::Remove, CallKind::Rename, CallKind::Truncate];
        point.checked_sub(1).is_some_and(|at| kinds.into_iter().any(|kind| self.entries[at].event.is(kind)))
    }

    /// Returns whether the program went on after the last entry.
    pub(super) fn is_cut_short(&self) -> bool {
        self.is_cut_short
    }

    pub(super) fn learn_names(&self) -> Names {
        let calls = self.entries.iter().filter_map(|entry| entry.event.call());
        Names::learn(calls.map(|call| &*call.path.raw))
    }

    /// Masks the paths of all calls anew.
    pub(super) fn mask_with(&mut self, names: &Names) {
        let mut paths: HashMap<String, Arc<FilePath>> = HashMap::new();
        for entry in &mut self.entries {
            if let Event::Call(FileCall { path, .. }, _) | Event::Failed(FileCall { path, .. }, _) =
                &mut entry.event
            {
                let masked = |raw: &String| Arc::new(FilePath { raw: raw.clone(), masked: names.mask(raw) });
                *path = Arc::clone(paths.entry(path.raw.clone()).or_insert_with_key(masked));
            }
        }
    }

    /// Returns the class of a point: the calls around it, with masked paths.
    pub(super) fn class(&self, point: usize) -> String {
        let previous =
            point.checked_sub(1).map_or("the start".to_owned(), |at| self.entries[at].event.class());
        let next = self.entries.get(point).map_or("the end".to_owned(), |entry| entry.event.class());
        format!("after {previous}, before {next}")
    }

    /// Rebuilds the disk at a point.
    pub(super) fn image(&self, point: usize) -> anyhow::Result<Image> {
        let stride = self.entries.len().div_ceil(CHECKPOINTS_MAX).max(1);
        let mut checkpoints = self.checkpoints.locked();
        let (&from, image) = checkpoints.range(..=point).next_back().expect("point 0 has a checkpoint");
        let (mut from, mut image) = (from, image.clone());
        while from + stride <= point {
            image = self.replay(image, from, from + stride)?;
            from += stride;
            checkpoints.insert(from, image.clone());
        }
        drop(checkpoints);
        self.replay(image, from, point)
    }

    /// Lets every other sync take effect at the start of its `latency` rather than at the end. A write that
    /// arrives during a sync may or may not be covered by it.
    pub(super) fn advance_syncs(&mut self, latency: Duration) {
        let latency_ns = nanos(latency);
        let syncs = self.entries.iter_mut().filter(|entry| entry.event.is(CallKind::Sync));
        syncs.step_by(2).for_each(|entry| entry.time_ns = entry.time_ns.saturating_sub(latency_ns));
        self.entries.sort_by_key(|entry| entry.time_ns);
        self.index();
    }

    /// Applies the calls between two points to an image.
    pub(super) fn replay(&self, image: Image, from: usize, to: usize) -> anyhow::Result<Image> {
        let mut file =
            BufReader::new(File::open(&self.path).with_context(|| self.path.display().to_string())?);
        let (mut line, mut at, mut error) = (String::new(), 0, None);
        let mut read = |position: u64| {
            line.clear();
            file.seek_relative(position.cast_signed() - at)?;
            file.read_line(&mut line)?;
            let (mut change, time, length, stored): (Change, Option<Time>, usize, usize) =
                serde_json::from_str(&line)?;
            at = (position + (line.len() + stored) as u64).cast_signed();
            if let Change::Write { bytes, .. } = &mut change {
                *bytes = vec![0; length];
                file.read_exact(&mut bytes[..stored])?;
            }
            anyhow::Ok((change, time))
        };
        let positions = self.entries[from..to].iter().filter_map(|entry| entry.position);
        let image = image.apply(positions.map_while(|it| read(it).map_err(|it| error = Some(it)).ok()));
        error.map_or(Ok(image), Err).with_context(|| format!("read {}", self.path.display()))
    }

    fn index(&mut self) {
        self.mapped = (0..self.entries.len()).filter(|at| self.entries[*at].is_mapped()).collect();
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        if self.is_temporary {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

impl Event {
    pub(super) fn class(&self) -> String {
        let class_of =
            |path: &FilePath| secrets::path_class(&path.raw).unwrap_or_else(|| path.masked.clone());
        match self {
            Event::Call(call, _) => format!("{} {}", call.kind, class_of(&call.path)),
            Event::Failed(call, _) => format!("failed {} {}", call.kind, class_of(&call.path)),
            Event::Mark(description) => (*description).to_owned(),
        }
    }

    pub(super) fn call(&self) -> Option<&FileCall> {
        if let Event::Call(call, _) = self { Some(call) } else { None }
    }

    /// Returns whether it is a write to more than one block.
    pub(super) fn spans_blocks(&self) -> bool {
        let block = Torn::Block.bytes();
        matches!(self, Event::Call(_, Some((offset, length))) if offset % block + length > block)
    }

    pub(super) fn is(&self, kind: CallKind) -> bool {
        matches!(self, Event::Call(call, _) if call.kind == kind)
    }
}

impl std::fmt::Display for Event {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Event::Call(FileCall { kind, path, from: Some(from) }, _) => {
                write!(f, "{kind} {} to {}", secrets::mask(&from.raw), secrets::mask(&path.raw))
            }
            Event::Call(call, Some((offset, length))) => {
                write!(f, "{} {}, {length} bytes at {offset}", call.kind, secrets::mask(&call.path.raw))
            }
            Event::Call(call, None) => write!(f, "{} {}", call.kind, secrets::mask(&call.path.raw)),
            Event::Failed(call, Failure::Io) => {
                write!(f, "{} {} fails", call.kind, secrets::mask(&call.path.raw))
            }
            Event::Failed(call, Failure::Full) => {
                write!(f, "the disk is full at {} {}", call.kind, secrets::mask(&call.path.raw))
            }
            Event::Failed(call, Failure::NearlyFull) => {
                write!(f, "the disk is full halfway through {} {}", call.kind, secrets::mask(&call.path.raw))
            }
            Event::Mark(description) => f.write_str(description),
        }
    }
}
