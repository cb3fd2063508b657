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

/// The most part files that are open at once. Each buffers a frame of 16 KiB and its name table.
const PARTS_MAX: usize = 128;

/// The prefix of the temporary directory's name, which the process id follows.
const PREFIX: &str = "ordeal-parts-";

/// The most times that a part is split again. 128³ parts exceed any disk.
const DEPTH_MAX: u32 = 2;

/// The heap overhead of a string: two reference counts and allocator padding.
const TEXT_BYTES: usize = 32;

/// The memory of an operation without its strings, including the checker's data about it.
const OPERATION_BYTES: usize = size_of::<Operation>() + 128;

/// The memory of a transaction's guard, operation or result, assuming short strings.
const TXN_PART_BYTES: usize = 64 + 2 * TEXT_BYTES;

/// A history split by key into temporary files, which are deleted on drop.
#[derive(Debug)]
pub struct Parts {
    dir: tempfile::TempDir,
    files: Vec<PathBuf>,
    /// The total number of operations.
    pub operations: usize,
    /// Warnings about the file.
    pub warnings: Vec<String>,
    /// The differences between the parts and the file.
    pub caveats: Caveats,
}

/// The arguments of [`Parts::of`].
pub struct SplitOptions<'a> {
    /// The history file.
    pub path: &'a Path,
    /// Its format, or `None` to detect it.
    pub format: Option<Format>,
    /// The memory limit for one part.
    pub part_bytes: usize,
    /// A filter that sees each call before it is written. The operation is dropped if it returns `false`.
    pub filter: &'a mut dyn FnMut(OpId, &str, &Call) -> bool,
}

/// Estimates the memory that a history needs, from the size of its file.
///
/// # Errors
/// [`FormatError`], when the file cannot be read.
pub fn bytes_in_memory(path: &Path, format: Option<Format>) -> Result<usize, FormatError> {
    Input::new(path, format).bytes_in_memory()
}

impl Parts {
    /// Removes the files of all parts of this process, which is about to end without dropping them.
    pub fn remove_all() {
        remove_directories(&std::env::temp_dir(), |owner| owner == std::process::id());
    }

    /// Splits a file into parts in the temporary directory (`TMPDIR`).
    ///
    /// # Errors
    /// [`FormatError`] if the file is invalid, as when loading it into memory, or if a part cannot be
    /// written.
    pub fn of(options: SplitOptions<'_>) -> Result<Parts, FormatError> {
        let SplitOptions { path, format, part_bytes, filter } = options;
        Parts::of_input(&Input::new(path, format), part_bytes, filter)
    }

    /// Like [`Parts::of`], with the options of an [`Input`]. `filter` may see a call more than once.
    ///
    /// # Errors
    /// See [`Parts::of`].
    pub fn of_input(
        input: &Input,
        part_bytes: usize,
        filter: &mut dyn FnMut(OpId, &str, &Call) -> bool,
    ) -> Result<Parts, FormatError> {
        input.retrying(|input| Parts::split(input, part_bytes, filter))
    }

    fn split(
        input: &Input,
        part_bytes: usize,
        filter: &mut dyn FnMut(OpId, &str, &Call) -> bool,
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
        let count = input.bytes_in_memory()?.div_ceil(part_bytes.max(1)).saturating_mul(2);
        let mut reader = Reader::of(input)?;
        let mut validator = Validator::default();
        let mut files = Files::new(&parts.dir, 0, count)?;
        while let Some(record) = reader.next_record()? {
            let Record::Event(event) = record else { continue };
            let validated = validator.validate(&event, filter);
            let validated =
                validated.map_err(|error| reader.impossible(validator.refine_error(error, path, format)))?;
            let Some(part) = validated.map(|key| files.part_of(&key)) else { continue };
            parts.operations += usize::from(matches!(event, Event::Invoke { .. }));
            files.push(part, event)?;
        }
        (parts.warnings, parts.caveats) = (reader.warnings(), reader.caveats());
        if parts.operations == 0 {
            parts.warnings.push(format!("{}: the history has no operations", path.display()));
        }
        parts.keep_or_split(files, part_bytes, 0)?;
        Ok(parts)
    }

    /// Keeps the files that are small enough, and splits the others again.
    fn keep_or_split(&mut self, files: Files, part_bytes: usize, depth: u32) -> Result<(), FormatError> {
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
                        part_of.remove(op).expect("every validated return follows its call")
                    }
                };
                smaller.push(part, event)?;
            }
            std::fs::remove_file(&path).map_err(|error| io_error(&path, error))?;
            self.keep_or_split(smaller, part_bytes, depth + 1)?;
        }
        Ok(())
    }

    /// Returns the number of parts.
    #[must_use]
    pub fn len(&self) -> usize {
        self.files.len()
    }

    /// Whether there are no parts, because the history has no operations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Loads one part.
    ///
    /// # Errors
    /// [`FormatError`], when it cannot be read.
    pub fn load(&self, part: usize) -> Result<History, FormatError> {
        let loaded = crate::formats::load(&self.files[part], Some(Format::Binary))?;
        Ok(loaded.loaded.history)
    }
}

/// Removes the temporary directories of processes that no longer exist.
fn remove_orphans(temporary: &Path) {
    remove_directories(temporary, |owner| !Path::new(&format!("/proc/{owner}")).exists());
}

fn remove_directories(temporary: &Path, is_owner: impl Fn(u32) -> bool) {
    let entries = std::fs::read_dir(temporary).into_iter().flatten().flatten();
    for entry in entries {
        let name = entry.file_name();
        let owner = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split('-').next()?.parse().ok());
        if owner.is_some_and(&is_owner) {
            // This fails if the directory belongs to another user, which is fine.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

/// A part on disk.
struct Finished {
    path: PathBuf,
    /// Its estimated size in memory.
    bytes: usize,
}

/// The parts that are being written. A part's file is created with its first event.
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
        // The directory is deleted with its parent.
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
        let slot = &mut self.open[part];
        let (writer, finished) = match slot {
            Some(open) => open,
            None => {
                let path = self.dir.join(part.to_string());
                let writer = BinaryWriter::create(&path, &Header::default())?;
                slot.insert((writer, Finished { path, bytes: 0 }))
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

/// Estimates the size of an event in memory.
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
            Outcome::Ok(Answer::Txn(ret), _) => ret.results.len() * TXN_PART_BYTES,
            Outcome::Failed(reason) | Outcome::Unknown(reason) => reason.len() + TEXT_BYTES,
        },
    }
}

/// Validates a stream of events by the same rules as an in-memory history.
#[derive(Default)]
struct Validator {
    last: Option<OpId>,
    open: FxHashMap<OpId, Open>,
    clients: FxHashMap<ClientId, Client>,
    tags: Tags,
}

/// A call that has not returned.
struct Open {
    client: ClientId,
    /// `None` if the operation is filtered out.
    key: Option<Arc<str>>,
    call: Call,
}

impl Validator {
    /// Validates an event. Returns its key, or `None` if it is filtered out.
    fn validate(
        &mut self,
        event: &Event,
        filter: &mut dyn FnMut(OpId, &str, &Call) -> bool,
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
                let key = filter(*op, key, call).then(|| key.clone());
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

    /// Completed operations are not kept, so this rereads the file to distinguish a duplicate return from one
    /// without a call.
    fn refine_error(&self, error: HistoryError, path: &Path, format: Option<Format>) -> HistoryError {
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
    fn directories_of_dead_processes_are_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let dir_of = |process: u32| dir.path().join(format!("{PREFIX}{process}-x"));
        let (gone, own) = (dir_of(u32::MAX), dir_of(std::process::id()));
        for directory in [&gone, &own] {
            std::fs::create_dir_all(directory.join("part-1")).expect("a directory");
        }
        remove_orphans(dir.path());
        assert!(!gone.exists() && own.exists());
    }
}
