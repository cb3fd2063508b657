//! The file-system calls of one life of the server, from which the disk at any point can be rebuilt.
//!
//! The file has a line of JSON for each call, followed by the raw bytes of a write. Memory holds an index and a
//! bounded number of checkpoints. *Point* `n` lies after the first `n` entries.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::lab::disk::call::{CallKind, Change, FileCall};
use crate::lab::disk::image::Image;
use crate::threads::Lock;
use crate::units::nanos;

/// A journal ends when it reaches either limit.
const BYTES_MAX: u64 = 512 << 20;
const ENTRIES_MAX: usize = 500_000;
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
    checkpoints: RefCell<BTreeMap<usize, Image>>,
}

pub(super) struct Entry {
    /// On the clock of the history. The call has taken effect, and its caller has not continued yet.
    pub(super) time_ns: u64,
    pub(super) event: Event,
    /// The file that is written or synced.
    pub(super) ino: Option<u64>,
    /// Its position in the file.
    position: u64,
}

pub(super) enum Event {
    /// A call, with the offset and length of a write.
    Call(FileCall, Option<(usize, usize)>),
    FailedSync(FileCall),
    /// Something that the harness did.
    Mark(&'static str),
}

struct Writing {
    path: PathBuf,
    file: BufWriter<File>,
    origin: Instant,
    bytes: u64,
    entries: Vec<Entry>,
    /// Set when no more entries are accepted.
    end_ns: Option<u64>,
    error: Option<io::Error>,
}

impl JournalWriter {
    pub(super) fn create(path: &Path, origin: Instant) -> anyhow::Result<JournalWriter> {
        let file = BufWriter::new(File::create(path).with_context(|| format!("create {}", path.display()))?);
        let (path, entries) = (path.to_owned(), Vec::new());
        let writing = Writing { path, file, origin, bytes: 0, entries, end_ns: None, error: None };
        Ok(JournalWriter(Arc::new(Mutex::new(writing))))
    }

    pub(super) fn append(&self, change: &Change, call: &FileCall, has_failed: bool) {
        let (header, bytes, range) = match change {
            Change::Write { ino, offset, bytes } => {
                let header = Change::Write { ino: *ino, offset: *offset, bytes: Vec::new() };
                (header, &bytes[..], Some((*offset, bytes.len())))
            }
            other => (other.clone(), &[][..], None),
        };
        let event =
            if has_failed { Event::FailedSync(call.clone()) } else { Event::Call(call.clone(), range) };
        let mut writing = self.0.locked();
        let ino =
            if let Change::Write { ino, .. } | Change::Sync { ino } = change { Some(*ino) } else { None };
        if writing.push(event, ino) {
            let line =
                serde_json::to_string(&(header, bytes.len())).expect("a change has a JSON form") + "\n";
            writing.bytes += (line.len() + bytes.len()) as u64;
            let written =
                writing.file.write_all(line.as_bytes()).and_then(|()| writing.file.write_all(bytes));
            writing.error = writing.error.take().or(written.err());
        }
    }

    pub(super) fn mark(&self, description: &'static str) {
        self.0.locked().push(Event::Mark(description), None);
    }

    /// Returns whether the workload should stop, so that the shutdown still fits.
    pub(super) fn is_half_full(&self) -> bool {
        let writing = self.0.locked();
        writing.bytes >= BYTES_MAX / 2 || writing.entries.len() >= ENTRIES_MAX / 2 || writing.error.is_some()
    }

    /// Ends the journal of the changes to `initial`. Later calls are ignored.
    pub(super) fn finish(&self, initial: Image) -> anyhow::Result<Journal> {
        let mut writing = self.0.locked();
        let (path, now_ns) = (writing.path.clone(), writing.now_ns());
        let end_ns = *writing.end_ns.get_or_insert(now_ns);
        writing.error.take().map_or_else(|| writing.file.flush(), Err).with_context(|| {
            format!("write {}\nhint: free some space, or use --store DIR on another disk", path.display())
        })?;
        let entries = std::mem::take(&mut writing.entries);
        Ok(Journal { path, entries, end_ns, checkpoints: BTreeMap::from([(0, initial)]).into() })
    }
}

impl Writing {
    /// Returns whether the entry was accepted.
    fn push(&mut self, event: Event, ino: Option<u64>) -> bool {
        let time_ns = self.now_ns();
        if self.bytes >= BYTES_MAX || self.entries.len() >= ENTRIES_MAX {
            self.end_ns.get_or_insert(time_ns);
        }
        if self.end_ns.is_none() {
            self.entries.push(Entry { time_ns, event, ino, position: self.bytes });
        }
        self.end_ns.is_none()
    }

    fn now_ns(&self) -> u64 {
        nanos(self.origin.elapsed())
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
        let mut checkpoints = self.checkpoints.borrow_mut();
        let (&from, image) = checkpoints.range(..=point).next_back().expect("point 0 has a checkpoint");
        let (mut from, mut image) = (from, image.clone());
        while from + stride <= point {
            image = self.replay(image, from, from + stride)?;
            from += stride;
            checkpoints.insert(from, image.clone());
        }
        self.replay(image, from, point)
    }

    /// Lets every other sync take effect at the start of its `latency` rather than at the end. A write that
    /// arrives during a sync may or may not be covered by it.
    pub(super) fn advance_syncs(&mut self, latency: Duration) {
        let latency_ns = nanos(latency);
        let syncs = self.entries.iter_mut().filter(|entry| entry.event.is(CallKind::Sync));
        syncs.step_by(2).for_each(|entry| entry.time_ns = entry.time_ns.saturating_sub(latency_ns));
        self.entries.sort_by_key(|entry| entry.time_ns);
    }

    /// Applies the calls between two points to an image.
    pub(super) fn replay(&self, image: Image, from: usize, to: usize) -> anyhow::Result<Image> {
        let replay = |mut image: Image| {
            let (mut file, mut line) = (BufReader::new(File::open(&self.path)?), String::new());
            let mut position = 0;
            for entry in self.entries[from..to].iter().filter(|entry| !matches!(entry.event, Event::Mark(_)))
            {
                line.clear();
                file.seek_relative(entry.position.cast_signed() - position)?;
                file.read_line(&mut line)?;
                let (mut change, length): (Change, usize) = serde_json::from_str(&line)?;
                position = (entry.position + (line.len() + length) as u64).cast_signed();
                if let Change::Write { bytes, .. } = &mut change {
                    bytes.resize(length, 0);
                    file.read_exact(bytes)?;
                }
                image = image.apply(&change, matches!(entry.event, Event::FailedSync(_)));
            }
            anyhow::Ok(image)
        };
        replay(image).with_context(|| format!("read {}", self.path.display()))
    }
}

impl Event {
    pub(super) fn class(&self) -> String {
        match self {
            Event::Call(call, _) => format!("{} {}", call.kind, call.path.masked),
            Event::FailedSync(call) => format!("failed sync {}", call.path.masked),
            Event::Mark(description) => (*description).to_owned(),
        }
    }

    pub(super) fn is(&self, kind: CallKind) -> bool {
        matches!(self, Event::Call(call, _) if call.kind == kind)
    }
}

impl std::fmt::Display for Event {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Event::Call(FileCall { kind, path, from: Some(from) }, _) => {
                write!(f, "{kind} {} to {}", from.raw, path.raw)
            }
            Event::Call(call, Some((offset, length))) => {
                write!(f, "{} {}, {length} bytes at {offset}", call.kind, call.path.raw)
            }
            Event::Call(call, None) => write!(f, "{} {}", call.kind, call.path.raw),
            Event::FailedSync(call) => write!(f, "sync {}, which fails", call.path.raw),
            Event::Mark(description) => f.write_str(description),
        }
    }
}
