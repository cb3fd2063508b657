//! An external sort of lines, by partition and then bytewise like `LC_ALL=C sort`.
//!
//! Lines collect in a buffer, which is sorted and spilled as a run whenever it fills. Two things keep it fast.
//! Each entry holds its line's first 8 bytes, so most comparisons touch nothing else. And a small cache finds
//! repeated lines, which are then stored, sorted and merged once, with a count.

use std::fs::File;
use std::io;
use std::rc::Rc;

use crate::merge::{LINE_BYTES_MAX, Resources, RunWriter, Segment, merge, prefix};

/// Offsets into the buffer must fit 32 bits, even after one more line of the maximum length.
const BUFFER_BYTES_MAX: usize = 2 << 30;
/// Small enough to stay in the processor's cache.
const CACHE_SLOTS_MAX: usize = 1 << 17;

/// Receives a partition, a line without its newline, and the line's number of copies.
type Emit<'a> = &'a mut dyn FnMut(u32, &[u8], u32) -> io::Result<()>;

pub(crate) struct Sorter<'a> {
    partitions: u32,
    resources: Resources<'a>,
    /// The limit for `bytes` and `entries` together.
    capacity: usize,
    bytes: Vec<u8>,
    entries: Vec<Entry>,
    /// A direct-mapped cache from a line's hash to its index in `entries`. Every hit is verified.
    recent: Vec<u32>,
    /// The start of a line whose end has not arrived yet.
    partial: Vec<u8>,
    /// One unnamed file holds all runs, so they need one descriptor and vanish with the process.
    spill: Option<Rc<File>>,
    /// For each run, the offsets of its partitions and of its end.
    runs: Vec<Vec<u64>>,
}

#[derive(Clone, Copy)]
struct Entry {
    prefix: u64,
    partition: u32,
    start: u32,
    length: u32,
    count: u32,
}

impl<'a> Sorter<'a> {
    pub fn new(partitions: u32, resources: Resources<'a>) -> Sorter<'a> {
        let recent = vec![0; (resources.memory / 64).next_power_of_two().min(CACHE_SLOTS_MAX)];
        let capacity = (resources.memory - size_of_val(&recent[..])).min(BUFFER_BYTES_MAX);
        // Reserved pages cost nothing until they are used, whereas growing would briefly need two copies.
        let (mut bytes, mut entries) = (Vec::new(), Vec::new());
        let _ = (bytes.try_reserve_exact(capacity), entries.try_reserve_exact(capacity / size_of::<Entry>()));
        let (partial, runs) = (Vec::new(), Vec::new());
        Sorter { partitions, resources, capacity, bytes, entries, recent, partial, spill: None, runs }
    }

    /// Adds a chunk of text.
    pub fn write(&mut self, chunk: &[u8]) -> io::Result<()> {
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', chunk) {
            if self.partial.is_empty() {
                self.push(&chunk[start..end], prefix(&chunk[start..], end - start))?;
            } else {
                self.extend_partial(&chunk[..end])?;
                self.push_partial()?;
            }
            start = end + 1;
        }
        self.extend_partial(&chunk[start..])
    }

    /// Emits all lines in order. The last one needs no newline.
    pub fn drain(&mut self, emit: Emit<'_>) -> io::Result<()> {
        if !self.partial.is_empty() {
            self.push_partial()?;
        }
        if self.runs.is_empty() {
            return self.drain_buffer(emit);
        }
        let file = self.spill()?;
        // The merge gets the buffer's memory.
        (self.bytes, self.entries) = (Vec::new(), Vec::new());
        for partition in 0..self.partitions {
            let ranges = self.runs.iter().map(|run| run[partition as usize]..run[partition as usize + 1]);
            let segments = ranges.map(|range| Segment::Spilled(Rc::clone(&file), range)).collect();
            merge(segments, &self.resources, &mut |line, count| emit(partition, line, count))?;
        }
        Ok(())
    }

    fn extend_partial(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.partial.len() + bytes.len() > LINE_BYTES_MAX {
            return Err(io::Error::other(format!("an output line exceeds {} MiB", LINE_BYTES_MAX >> 20)));
        }
        self.partial.extend_from_slice(bytes);
        Ok(())
    }

    fn push_partial(&mut self) -> io::Result<()> {
        let line = std::mem::take(&mut self.partial);
        self.push(&line, prefix(&line, line.len()))
    }

    #[inline]
    fn push(&mut self, line: &[u8], prefix: u64) -> io::Result<()> {
        let suffix = line.last_chunk().map_or(0, |last| u64::from_le_bytes(*last));
        let hash = (prefix ^ (prefix >> 29) ^ suffix.rotate_left(17)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let slot = (hash >> 40) as usize & (self.recent.len() - 1);
        if let Some(entry) = self.entries.get_mut(self.recent[slot] as usize)
            && entry.prefix == prefix
            && entry.length as usize == line.len()
            && (line.len() <= 8 || entry.line(&self.bytes) == line)
            && entry.count < u32::MAX
        {
            entry.count += 1;
            return Ok(());
        }
        let needed = self.bytes.len() + line.len() + (self.entries.len() + 1) * size_of::<Entry>();
        if needed > self.capacity && !self.entries.is_empty() {
            self.spill()?;
        }
        let narrow = |value: usize| u32::try_from(value).expect("the buffer is smaller than 4 GiB");
        self.recent[slot] = narrow(self.entries.len());
        let (start, length) = (narrow(self.bytes.len()), narrow(line.len()));
        self.entries.push(Entry {
            prefix,
            partition: partition(line, self.partitions),
            start,
            length,
            count: 1,
        });
        self.bytes.extend_from_slice(line);
        Ok(())
    }

    /// Writes the buffer as one more run, and returns the spill file.
    fn spill(&mut self) -> io::Result<Rc<File>> {
        let file = self.resources.scratch(&mut self.spill)?;
        let end = self.runs.last().and_then(|run| run.last()).copied().unwrap_or(0);
        let mut writer = RunWriter::new(&file, end);
        self.drain_buffer(&mut |partition, line, count| writer.write(partition, line, count))?;
        self.runs.push(writer.finish(self.partitions)?);
        Ok(file)
    }

    fn drain_buffer(&mut self, emit: Emit<'_>) -> io::Result<()> {
        let bytes = &self.bytes[..];
        let head = |entry: &Entry| u128::from(entry.partition) << 64 | u128::from(entry.prefix);
        self.entries.sort_unstable_by_key(head);
        for tied in self.entries.chunk_by_mut(|a, b| head(a) == head(b)) {
            tied.sort_unstable_by(|a, b| a.line(bytes).cmp(b.line(bytes)));
        }
        // The cache misses some repetitions.
        self.entries.dedup_by(|next, kept| {
            let is_same = next.prefix == kept.prefix && next.line(bytes) == kept.line(bytes);
            is_same && kept.count.checked_add(next.count).map(|sum| kept.count = sum).is_some()
        });
        self.entries.drain(..).try_for_each(|entry| emit(entry.partition, entry.line(bytes), entry.count))?;
        self.bytes.clear();
        Ok(())
    }
}

impl Entry {
    fn line<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[self.start as usize..][..self.length as usize]
    }
}

/// Hashes a line's key, which ends at the first tab, with FNV-1a. All workers must agree on this function.
fn partition(line: &[u8], partitions: u32) -> u32 {
    if partitions == 1 {
        return 0;
    }
    let key = line.iter().take_while(|&&byte| byte != b'\t');
    let hash = key.fold(0x811c_9dc5_u32, |hash, &byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    // The low bits alone ignore the high bits of each byte.
    (hash ^ (hash >> 16)) % partitions
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    #[test]
    fn equals_an_in_memory_sort_for_any_memory_and_chunk_size() {
        // A tiny alphabet gives repeated lines, common prefixes, and zeros that look like padding.
        let mut state = 1_u64;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            b"\0\0\0\0\0a\t\xff\n"[(state >> 33) as usize % 9]
        };
        let mut text: Vec<u8> = (0..100_000).map(|_| next()).collect();
        text.extend([b'x'; 10_000]);
        let (dir, cancelled) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
        for (memory, partitions, chunk_bytes) in
            [(2 << 10, 3, 7), (32 << 10, 1, 4_096), (4 << 20, 50, 1 << 20)]
        {
            let mut sorter = Sorter::new(partitions, Resources::new(memory, 1, dir.path(), &cancelled));
            text.chunks(chunk_bytes).for_each(|chunk| sorter.write(chunk).unwrap());
            assert_eq!(sorter.runs.is_empty(), memory > text.len());
            let mut sorted = Vec::new();
            let mut collect = |partition, line: &[u8], count| {
                sorted.extend((0..count).map(|_| (partition, line.to_vec())));
                Ok(())
            };
            sorter.drain(&mut collect).unwrap();
            let lines = text.split(|&byte| byte == b'\n');
            let mut expected: Vec<_> =
                lines.map(|line| (partition(line, partitions), line.to_vec())).collect();
            expected.sort();
            assert!(sorted == expected, "{memory} bytes, {partitions} partitions");
        }
    }
}
