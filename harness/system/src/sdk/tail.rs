//! Follows a file that an untrusted process writes, and frees the space of what has been read.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

use nix::fcntl::OFlag;
use rustix::fs::{FallocateFlags, fallocate};

const CHUNK_BYTES: usize = 64 << 10;
/// One poll reads at most this much, so that a flood cannot hold up its caller.
const POLL_BYTES_MAX: u64 = 4 << 20;
/// The bytes before the offset that show whether the file was rewritten.
const ANCHOR_BYTES: usize = 256;
const FREED_BYTES_STEP: u64 = 1 << 20;

#[derive(Debug, Default)]
pub struct Tail {
    path: PathBuf,
    line_bytes_max: usize,
    offset: u64,
    anchor: Vec<u8>,
    /// The start of a line that has not ended.
    partial: Vec<u8>,
    opens: u64,
    was_rewritten: bool,
}

impl Tail {
    /// Follows a file that need not exist yet. Lines are cut at `line_bytes_max`.
    pub fn new(path: PathBuf, line_bytes_max: usize) -> Tail {
        Tail { path, line_bytes_max, ..Tail::default() }
    }

    /// Returns how much of the file has been read, once it exists.
    pub fn length(&self) -> Option<u64> {
        (self.opens > 0).then_some(self.offset)
    }

    /// Returns how often the file has been opened from here.
    pub(crate) fn opens(&self) -> u64 {
        self.opens
    }

    /// Returns whether a writer was seen to erase lines. It may also have erased some that were not read yet.
    pub fn was_rewritten(&self) -> bool {
        self.was_rewritten
    }

    /// Passes on the new lines. The last call also passes on one that lacks its end.
    pub fn read(&mut self, is_last: bool, line: &mut dyn FnMut(&[u8])) {
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = File::options().read(true).write(true).custom_flags(flags.bits()).open(&self.path).ok();
        let length = file.as_ref().and_then(|it| it.metadata().ok()).filter(|it| it.is_file());
        if let Some((file, length)) = file.zip(length.map(|it| it.len())) {
            let mut anchor = vec![0; self.anchor.len()];
            if file.read_exact_at(&mut anchor, self.offset - self.anchor.len() as u64).is_err()
                || anchor != self.anchor
            {
                self.offset = 0;
                self.anchor.clear();
                self.partial.clear();
                self.was_rewritten = true;
            }
            self.opens += 1;
            let end = if is_last { length } else { length.min(self.offset + POLL_BYTES_MAX) };
            self.read_until(&file, end, line);
        }
        if is_last && !self.partial.is_empty() {
            line(&std::mem::take(&mut self.partial));
        }
    }

    fn read_until(&mut self, file: &File, end: u64, line: &mut dyn FnMut(&[u8])) {
        let (start, mut buffer) = (self.offset, Vec::new());
        while self.offset < end {
            buffer
                .resize(usize::try_from(end - self.offset).map_or(CHUNK_BYTES, |it| it.min(CHUNK_BYTES)), 0);
            let Ok(count @ 1..) = file.read_at(&mut buffer, self.offset) else { break };
            for piece in buffer[..count].split_inclusive(|byte| *byte == b'\n') {
                let text = piece.trim_suffix(b"\n");
                self.partial.extend(&text[..text.len().min(self.line_bytes_max - self.partial.len())]);
                if text.len() < piece.len() {
                    line(&std::mem::take(&mut self.partial));
                }
            }
            self.offset += count as u64;
            self.anchor.extend(&buffer[count.saturating_sub(ANCHOR_BYTES)..count]);
            self.anchor.drain(..self.anchor.len().saturating_sub(ANCHOR_BYTES));
        }
        let freed = |offset: u64| (offset / FREED_BYTES_STEP).saturating_sub(1) * FREED_BYTES_STEP;
        if freed(self.offset) > freed(start) {
            // Not every file system can do that.
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            let _ = fallocate(file, flags, 0, freed(self.offset));
        }
    }
}
