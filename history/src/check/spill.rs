//! Splits a history that exceeds memory into files by key. Linearizability is local, so each is checked
//! separately.
//!
//! One pass validates the events as [`crate::history::HistoryBuilder`] does and writes them in the binary
//! format, holding only pending calls. A part that is still too large is split again. A single key cannot be
//! split.

use std::hash::BuildHasher;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustc_hash::{FxBuildHasher, FxHashMap};

use crate::formats::jsonl::Header;
use crate::formats::{BinaryWriter, Caveats, Format, FormatError, Input, Reader, Record, io_error};
use crate::history::{Client, History, HistoryError, Tags, tag_of};
use crate::operation::{Answer, Call, ClientId, Event, OpId, Operation, Outcome, Value};

/// Files that are open at once: each has a buffer of a frame, 16 KiB and its names.
const PARTS_MAX: usize = 128;

/// Names of their folders begin with this and the number of the process.
const PREFIX: &str = "ordeal-parts-";

/// How often a part is divided again: 128³ parts of any size are beyond any disk.
const DEPTH_MAX: u32 = 2;

/// Bytes on the heap beside a text: two counts and what the allocator rounds up to.
const TEXT_BYTES: usize = 32;

/// What an operation takes in memory beside its texts: itself, and what the judge notes of it.
const OPERATION_BYTES: usize = size_of::<Operation>() + 128;

/// What a compare, an operation or an answer of a transaction takes in memory, with texts of a few bytes.
const TXN_PART_BYTES: usize = 64 + 2 * TEXT_BYTES;

/// A history in files, each with all operations of some keys. They vanish with this.
#[derive(Debug)]
pub struct Parts {
    dir: tempfile::TempDir,
    files: Vec<PathBuf>,
    /// Operations of all parts.
    pub operations: usize,
    /// Warnings about the file.
    pub warnings: Vec<String>,
    /// The differences between the parts and the file.
    pub caveats: Caveats,
}

/// The arguments of [`Parts::of`].
pub struct Division<'a> {
    /// The history.
    pub path: &'a Path,
    /// Its format, or the one that it begins like.
    pub format: Option<Format>,
    /// Bytes of memory that a part may take.
    pub part_bytes: usize,
    /// Is shown every call before it is written; an error ends it all. `false`: this one is left out.
    pub look: &'a mut dyn FnMut(OpId, &str, &Call) -> bool,
}

/// Estimates the memory that a history needs, from the size of its file.
///
/// # Errors
/// [`FormatError`], when the file cannot be read.
pub fn bytes_in_memory(path: &Path, format: Option<Format>) -> Result<usize, FormatError> {
    Input::new(path, format).bytes_in_memory()
}

impl Parts {
    /// Divides a file. The parts lie in the folder for temporary files (`TMPDIR`).
    ///
    /// # Errors
    /// [`FormatError`] of the file, as reading it into memory would give it; or of the parts, when they cannot be written.
    pub fn of(division: Division<'_>) -> Result<Parts, FormatError> {
        let Division { path, format, part_bytes, look } = division;
        Parts::of_input(&Input::new(path, format), part_bytes, look)
    }

    /// Like [`Parts::of`], with the options of an [`Input`]. `look` may see a call more than once.
    ///
    /// # Errors
    /// See [`Parts::of`].
    pub fn of_input(
        input: &Input,
        part_bytes: usize,
        look: &mut dyn FnMut(OpId, &str, &Call) -> bool,
    ) -> Result<Parts, FormatError> {
        input.retrying(|input| Parts::divide(input, part_bytes, look))
    }

    fn divide(
        input: &Input,
        part_bytes: usize,
        look: &mut dyn FnMut(OpId, &str, &Call) -> bool,
    ) -> Result<Parts, FormatError> {
        let (path, format) = (&input.path, input.format);
        let temporary = std::env::temp_dir();
        remove_orphans(&temporary);
        let name = format!("{PREFIX}{}-", std::process::id());
        let dir = tempfile::Builder::new().prefix(&name).tempdir_in(&temporary);
        let dir = dir.map_err(|error| io_error(&temporary, error))?;
        let mut parts = Parts {
            dir,
            files: Vec::new(),
            operations: 0,
            warnings: Vec::new(),
            caveats: Caveats::default(),
        };
        let count = bytes_in_memory(path, format)?.div_ceil(part_bytes.max(1)).saturating_mul(2);
        let mut reader = Reader::of(input)?;
        let mut gate = Gate::default();
        let mut files = Files::new(&parts.dir, 0, count)?;
        while let Some(record) = reader.next_record()? {
            let Record::Event(event) = record else { continue };
            let passed = gate.pass(&event, look);
            let passed = passed.map_err(|error| reader.impossible(gate.in_full(error, path, format)))?;
            let Some(part) = passed.map(|key| files.part_of(&key)) else { continue };
            parts.operations += usize::from(matches!(event, Event::Invoke { .. }));
            files.push(part, event)?;
        }
        (parts.warnings, parts.caveats) = (reader.warnings(), reader.caveats());
        if parts.operations == 0 {
            parts.warnings.push(format!("{}: the history has no operations", path.display()));
        }
        parts.settle(files, part_bytes, 0)?;
        Ok(parts)
    }

    /// Takes files over that are small enough, and divides the others again.
    fn settle(&mut self, files: Files, part_bytes: usize, depth: u32) -> Result<(), FormatError> {
        for Finished { path, bytes, .. } in files.finish()? {
            if bytes <= part_bytes || depth == DEPTH_MAX {
                self.files.push(path);
                continue;
            }
            let mut reader = Reader::open(&path, Some(Format::Binary))?;
            let mut smaller = Files::new(&self.dir, depth + 1, bytes.div_ceil(part_bytes.max(1)) * 2)?;
            let mut part_of: FxHashMap<OpId, usize> = FxHashMap::default();
            while let Some(record) = reader.next_record()? {
                let Record::Event(event) = record else { continue };
                let part = match &event {
                    Event::Invoke { op, key, .. } => {
                        let part = smaller.part_of(key);
                        part_of.insert(*op, part);
                        part
                    }
                    Event::Return { op, .. } => {
                        part_of.remove(op).expect("the gate let a call through first")
                    }
                };
                smaller.push(part, event)?;
            }
            std::fs::remove_file(&path).map_err(|error| io_error(&path, error))?;
            self.settle(smaller, part_bytes, depth + 1)?;
        }
        Ok(())
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.files.len()
    }

    /// Whether there are none: the history has no operations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// The operations of one.
    ///
    /// # Errors
    /// [`FormatError`], when it cannot be read.
    pub fn load(&self, part: usize) -> Result<History, FormatError> {
        let loaded = crate::formats::load(&self.files[part], Some(Format::Binary))?;
        Ok(loaded.loaded.history)
    }
}

/// Removes what processes left that were interrupted: they are gone, and nobody else will.
fn remove_orphans(temporary: &Path) {
    let entries = std::fs::read_dir(temporary).into_iter().flatten().flatten();
    for entry in entries {
        let name = entry.file_name();
        let owner = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split('-').next()?.parse().ok());
        if owner.is_some_and(|owner: u32| !Path::new(&format!("/proc/{owner}")).exists()) {
            // Of somebody else, perhaps: then it is not ours to remove.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

/// A part on disk.
struct Finished {
    path: PathBuf,
    /// About what it takes in memory.
    bytes: usize,
}

/// Parts that are being written. Those without an event have no file.
struct Files {
    dir: PathBuf,
    depth: u32,
    open: Vec<Option<(BinaryWriter, Finished)>>,
}

impl Files {
    fn new(dir: &tempfile::TempDir, depth: u32, count: usize) -> Result<Files, FormatError> {
        let dir = tempfile::Builder::new()
            .prefix("part-")
            .tempdir_in(dir.path())
            .map_err(|error| io_error(dir.path(), error))?;
        // It goes with the folder around it.
        let open = std::iter::repeat_with(|| None).take(count.clamp(1, PARTS_MAX)).collect();
        Ok(Files { dir: dir.keep(), depth, open })
    }

    fn part_of(&self, key: &str) -> usize {
        // Hashing the tag keeps the keys of a transaction together. Each depth uses different bits of the
        // hash, so that the keys of one part spread out when it is split again.
        let hash = FxBuildHasher.hash_one(tag_of(key).unwrap_or(key)) >> (20 * self.depth);
        usize::try_from(hash % self.open.len() as u64).expect("the index is below the number of parts")
    }

    fn push(&mut self, part: usize, event: Event) -> Result<(), FormatError> {
        let place = &mut self.open[part];
        let (writer, finished) = match place {
            Some(open) => open,
            None => {
                let path = self.dir.join(part.to_string());
                let writer = BinaryWriter::create(&path, &Header::default())?;
                place.insert((writer, Finished { path, bytes: 0 }))
            }
        };
        finished.bytes += bytes_of(&event);
        writer.push(&Record::Event(event))
    }

    fn finish(self) -> Result<Vec<Finished>, FormatError> {
        let finish = |(mut writer, finished): (BinaryWriter, Finished)| writer.flush().map(|()| finished);
        self.open.into_iter().flatten().map(finish).collect()
    }
}

/// About what an event takes in memory.
fn bytes_of(event: &Event) -> usize {
    let text = |text: Option<&Value>| text.map_or(0, |text| text.len() + TEXT_BYTES);
    match event {
        Event::Invoke { call, .. } => {
            let texts = match call {
                Call::Read | Call::Delete => 0,
                Call::Write(value) | Call::Append(value) => text(Some(value)),
                Call::Cas { expected, new } => text(expected.as_ref()) + text(Some(new)),
                Call::Txn(txn) => (txn.compares.len() + txn.then.len() + txn.or_else.len()) * TXN_PART_BYTES,
            };
            OPERATION_BYTES + texts
        }
        Event::Return { outcome, .. } => match outcome {
            Outcome::Ok(Answer::Value(value) | Answer::CasFailed(value), _) => text(value.as_ref()),
            Outcome::Ok(Answer::Done | Answer::CasDone | Answer::CasFailedAbsent, _) => 0,
            Outcome::Ok(Answer::Txn(ret), _) => ret.told.len() * TXN_PART_BYTES,
            Outcome::Failed(reason) | Outcome::Unknown(reason) => reason.len() + TEXT_BYTES,
        },
    }
}

/// Lets events through that can follow those before them, as a history in memory takes them in.
#[derive(Default)]
struct Gate {
    last: Option<OpId>,
    open: FxHashMap<OpId, Open>,
    clients: FxHashMap<ClientId, Client>,
    tags: Tags,
}

/// A call that has not returned.
struct Open {
    client: ClientId,
    /// `None`: it is left out.
    key: Option<Arc<str>>,
    call: Call,
}

impl Gate {
    /// The key of an event that is wanted.
    fn pass(
        &mut self,
        event: &Event,
        look: &mut dyn FnMut(OpId, &str, &Call) -> bool,
    ) -> Result<Option<Arc<str>>, HistoryError> {
        match event {
            Event::Invoke { op, client, key, call, time_ns } => {
                if let Some(last) = self.last.filter(|last| last >= op) {
                    return Err(HistoryError::IdNotAscending { op: *op, last });
                }
                self.tags.admit(*op, key, call)?;
                let state = self.clients.entry(*client).or_default();
                if let Some(open) = state.open {
                    return Err(HistoryError::ClientBusy { client: *client, op: *op, open });
                }
                state.advance(*client, *op, *time_ns)?;
                (state.open, self.last) = (Some(*op), Some(*op));
                let key = look(*op, key, call).then(|| key.clone());
                self.open.insert(*op, Open { client: *client, key: key.clone(), call: call.clone() });
                Ok(key)
            }
            Event::Return { op, time_ns, outcome, .. } => {
                let open = self.open.remove(op).ok_or(HistoryError::ReturnWithoutCall(*op))?;
                if let Outcome::Ok(answer, _) = outcome
                    && !answer.fits(&open.call)
                {
                    return Err(HistoryError::AnswerDoesNotFit(*op));
                }
                let state = self.clients.entry(open.client).or_default();
                state.advance(open.client, *op, *time_ns)?;
                state.open = None;
                Ok(open.key)
            }
        }
    }

    /// What has returned is not remembered: whether a return without a call is a second one is looked up in the file.
    fn in_full(&self, error: HistoryError, path: &Path, format: Option<Format>) -> HistoryError {
        let HistoryError::ReturnWithoutCall(op) = error else { return error };
        if self.last.is_none_or(|last| last < op) {
            return error;
        }
        let Ok(mut reader) = Reader::open(path, format) else { return error };
        while let Ok(Some(record)) = reader.next_record() {
            match record {
                Record::Event(Event::Invoke { op: called, .. }) if called == op => {
                    return HistoryError::SecondReturn(op);
                }
                Record::Event(Event::Invoke { op: called, .. }) if called > op => break,
                Record::Event(Event::Invoke { .. } | Event::Return { .. }) | Record::Fault(_) => {}
            }
        }
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_interrupted_process_left_is_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let of = |process: u32| dir.path().join(format!("{PREFIX}{process}-x"));
        let (gone, own) = (of(u32::MAX), of(std::process::id()));
        for folder in [&gone, &own] {
            std::fs::create_dir_all(folder.join("part-1")).expect("a folder");
        }
        remove_orphans(dir.path());
        assert!(!gone.exists() && own.exists());
    }
}
