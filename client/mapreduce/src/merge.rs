//! Sorted runs on disk, and their k-way merge within limits on memory and file descriptors.
//!
//! A run is a sequence of records, grouped by partition. A record is a line's length and count, as 32-bit
//! little-endian numbers, and the line. A map task's file is one run followed by an index: the 64-bit offsets
//! of each partition and of the run's end.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BinaryHeap, VecDeque};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Resource, getrlimit};

use crate::error::about;

/// The longest line that a mapper or combiner may write. A line is always held in memory whole.
pub(crate) const LINE_BYTES_MAX: usize = 256 << 20;
const FAN_IN_MAX: usize = 64;
const BUFFER_BYTES_MIN: usize = 4 << 10;
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// Descriptors that a worker needs besides those of a merge: pipes, connections, and its output.
pub(crate) const DESCRIPTORS_RESERVED: usize = 24;

/// Receives a line without its newline, and its number of copies.
type Emit<'a> = &'a mut dyn FnMut(&[u8], u32) -> io::Result<()>;

/// The limits of one attempt.
#[derive(Clone, Copy)]
pub(crate) struct Resources<'a> {
    pub memory: usize,
    /// How many input files a merge may hold open.
    pub descriptors: usize,
    /// The directory for scratch files.
    pub dir: &'a Path,
    pub cancelled: &'a AtomicBool,
}

/// One partition of one run.
pub(crate) enum Segment {
    Spilled(Rc<File>, Range<u64>),
    /// Opened only while it is being merged.
    MapOutput {
        path: PathBuf,
        partition: u32,
        partitions: u32,
    },
}

/// Appends one run to a file.
pub(crate) struct RunWriter<'a> {
    file: BufWriter<&'a File>,
    position: u64,
    /// The offsets of the partitions that have begun.
    offsets: Vec<u64>,
}

impl<'a> Resources<'a> {
    /// Returns the limits of one of `workers` workers in this process.
    pub fn new(memory: usize, workers: usize, dir: &'a Path, cancelled: &'a AtomicBool) -> Resources<'a> {
        let descriptors = (descriptor_limit() / workers).saturating_sub(DESCRIPTORS_RESERVED);
        Resources { memory, descriptors, dir, cancelled }
    }

    /// Returns the unnamed file in `slot`, creating it on first use.
    pub fn scratch(&self, slot: &mut Option<Rc<File>>) -> io::Result<Rc<File>> {
        let file = match slot.take() {
            Some(file) => file,
            None => Rc::new(tempfile::tempfile_in(self.dir).map_err(about(self.dir.display()))?),
        };
        Ok(Rc::clone(slot.insert(file)))
    }
}

impl<'a> RunWriter<'a> {
    /// Starts a run at the end of `file`, whose length is `position`.
    pub fn new(file: &'a File, position: u64) -> RunWriter<'a> {
        RunWriter { file: BufWriter::with_capacity(BUFFER_BYTES_MAX, file), position, offsets: Vec::new() }
    }

    /// Appends a record. Partitions must not decrease.
    pub fn write(&mut self, partition: u32, line: &[u8], count: u32) -> io::Result<()> {
        self.offsets.resize(partition as usize + 1, self.position);
        self.position += 8 + line.len() as u64;
        self.file.write_all(&(u64::from(count) << 32 | line.len() as u64).to_le_bytes())?;
        self.file.write_all(line)
    }

    /// Ends the run, and returns the offsets of its partitions and of its end.
    pub fn finish(mut self, partitions: u32) -> io::Result<Vec<u64>> {
        self.offsets.resize(partitions as usize + 1, self.position);
        self.file.flush()?;
        Ok(self.offsets)
    }

    /// Ends the run, and appends the index that makes the file a [`Segment::MapOutput`].
    pub fn finish_with_index(self, partitions: u32) -> io::Result<()> {
        let mut file = *self.file.get_ref();
        let index: Vec<u8> = self.finish(partitions)?.into_iter().flat_map(u64::to_le_bytes).collect();
        file.write_all(&index)
    }
}

/// Emits the lines of all segments in order. If there are too many to read at once, the excess is first merged
/// into a scratch file.
pub(crate) fn merge(
    mut segments: VecDeque<Segment>,
    resources: &Resources<'_>,
    emit: Emit<'_>,
) -> io::Result<()> {
    let fan_in = (resources.memory / BUFFER_BYTES_MIN).min(resources.descriptors).clamp(2, FAN_IN_MAX);
    let buffer_bytes = (resources.memory / fan_in).min(BUFFER_BYTES_MAX);
    let (mut scratch, mut end) = (None, 0);
    while segments.len() > fan_in {
        let batch = segments.drain(..fan_in.min(segments.len() - fan_in + 1)).collect();
        let file = resources.scratch(&mut scratch)?;
        let mut writer = RunWriter::new(&file, end);
        merge_once(batch, buffer_bytes, resources.cancelled, &mut |line, count| {
            writer.write(0, line, count)
        })?;
        let start = std::mem::replace(&mut end, writer.finish(1)?[1]);
        segments.push_back(Segment::Spilled(file, start..end));
    }
    merge_once(segments.into(), buffer_bytes, resources.cancelled, emit)
}

/// Returns this process's limit on open files.
pub(crate) fn descriptor_limit() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX)
}

/// Returns the first 8 of the `length` bytes at the start of `bytes`, padded with zeros. Lines with different
/// prefixes compare as these numbers do.
#[inline]
pub(crate) fn prefix(bytes: &[u8], length: usize) -> u64 {
    match bytes.first_chunk() {
        Some(first) => u64::from_be_bytes(*first) & !(u64::MAX >> (4 * length.min(8)) >> (4 * length.min(8))),
        None => (0..length).fold(0, |prefix, index| prefix | u64::from(bytes[index]) << (56 - 8 * index)),
    }
}

fn merge_once(
    segments: Vec<Segment>,
    buffer_bytes: usize,
    cancelled: &AtomicBool,
    emit: Emit<'_>,
) -> io::Result<()> {
    let (mut readers, mut heap) = (Vec::new(), BinaryHeap::new());
    for segment in segments {
        let mut reader = BufReader::with_capacity(buffer_bytes, segment.open()?);
        let mut head = Head { prefix: 0, line: Vec::new(), count: 0, reader: readers.len() };
        if head.advance(&mut reader)? {
            readers.push(reader);
            heap.push(Reverse(head));
        }
    }
    while let Some(mut least) = heap.peek_mut() {
        if cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("cancelled"));
        }
        let head = &mut least.0;
        emit(&head.line, head.count)?;
        if !head.advance(&mut readers[head.reader])? {
            PeekMut::pop(least);
        }
    }
    Ok(())
}

/// The next record of a segment.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    prefix: u64,
    line: Vec<u8>,
    count: u32,
    reader: usize,
}

impl Head {
    /// Reads the next record. Returns false at the end of the segment.
    fn advance(&mut self, reader: &mut BufReader<Slice>) -> io::Result<bool> {
        if reader.fill_buf()?.is_empty() {
            return Ok(false);
        }
        let mut header = [[0; 4]; 2];
        reader.read_exact(header.as_flattened_mut())?;
        let length = u32::from_le_bytes(header[0]) as usize;
        if length > LINE_BYTES_MAX {
            return Err(corrupt());
        }
        self.count = u32::from_le_bytes(header[1]);
        self.line.resize(length, 0);
        // Do not keep the memory of one huge line for the rest of the merge.
        self.line.shrink_to(BUFFER_BYTES_MAX);
        reader.read_exact(&mut self.line)?;
        self.prefix = prefix(&self.line, length);
        Ok(true)
    }
}

/// Reads a range of a file that others may read or append to meanwhile.
struct Slice(Rc<File>, Range<u64>);

impl Read for Slice {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Slice(file, range) = self;
        let count = usize::try_from(range.end - range.start).unwrap_or(usize::MAX).min(buffer.len());
        file.read_exact_at(&mut buffer[..count], range.start)?;
        range.start += count as u64;
        Ok(count)
    }
}

impl Segment {
    fn open(self) -> io::Result<Slice> {
        match self {
            Segment::Spilled(file, range) => Ok(Slice(file, range)),
            Segment::MapOutput { path, partition, partitions } => {
                open_partition(&path, partition, partitions).map_err(about(path.display()))
            }
        }
    }
}

fn open_partition(path: &Path, partition: u32, partitions: u32) -> io::Result<Slice> {
    let file = File::open(path)?;
    let index = file.metadata()?.len().checked_sub(8 * (u64::from(partitions) + 1)).ok_or_else(corrupt)?;
    let offset = |partition: u32| {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, index + 8 * u64::from(partition)).map(|()| u64::from_le_bytes(bytes))
    };
    let range = offset(partition)?..offset(partition + 1)?;
    if range.start > range.end || range.end > index || offset(partitions)? != index {
        return Err(corrupt());
    }
    Ok(Slice(Rc::new(file), range))
}

fn corrupt() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "an intermediate file is corrupt")
}
