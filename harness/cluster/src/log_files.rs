//! Follows the log files that a system file names, as `tail -F` does.
//!
//! A file is known by its inode, so one that is rotated by a rename is not read twice. Files on a simulated disk are
//! read from its memory, because a thread of the harness must not wait for the harness's own FUSE server.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use ordeal_lab::disk::DiskView;

use crate::observe::is_glob_match;

/// The most that one call reads of one file. Longer lines are split.
const CHUNK_BYTES: usize = 64 * 1024;
/// The last bytes that were read are read again, which shows whether the file was truncated and refilled.
const OVERLAP_BYTES: usize = 32;

/// The log files of one node.
pub(super) struct LogFiles {
    /// Directories, each with a pattern for the names in it.
    patterns: Vec<(PathBuf, String)>,
    disk: Option<DiskView>,
    positions: BTreeMap<(usize, u64), Position>,
}

/// A file as it was listed.
struct Listed {
    /// The index of its directory, and its inode.
    id: (usize, u64),
    path: PathBuf,
    size: u64,
}

#[derive(Default)]
struct Position {
    offset: u64,
    overlap: Vec<u8>,
}

impl LogFiles {
    /// `paths` are absolute, and their last component may contain `*`.
    pub(super) fn new(paths: &[PathBuf], disk: Option<DiskView>) -> LogFiles {
        let split = |path: &PathBuf| {
            let path = path_clean::clean(path);
            Some((path.parent()?.to_owned(), path.file_name()?.to_string_lossy().into_owned()))
        };
        LogFiles { patterns: paths.iter().filter_map(split).collect(), disk, positions: BTreeMap::new() }
    }

    /// Skips what the files hold now.
    pub(super) fn skip_to_end(&mut self) {
        let at_end = |file: Listed| {
            let overlap = self.read(&file, file.size.saturating_sub(OVERLAP_BYTES as u64), OVERLAP_BYTES);
            (file.id, Position { offset: file.size, overlap })
        };
        self.positions = self.list().into_iter().map(at_end).collect();
    }

    /// Passes on the lines that were added, up to the present end of each file. An unfinished line waits for its
    /// end, unless this call `is_last`.
    pub(super) fn poll(&mut self, is_last: bool, mut emit: impl FnMut(&[u8])) {
        let mut previous = std::mem::take(&mut self.positions);
        for file in self.list() {
            let mut at = previous.remove(&file.id).unwrap_or_default();
            if self.read(&file, at.offset - at.overlap.len() as u64, at.overlap.len()) != at.overlap {
                at = Position::default();
            }
            while at.offset < file.size {
                let chunk = self.read(&file, at.offset, CHUNK_BYTES);
                let whole = chunk.iter().rposition(|&byte| byte == b'\n').map(|end| end + 1);
                let end =
                    whole.unwrap_or(if is_last || chunk.len() == CHUNK_BYTES { chunk.len() } else { 0 });
                if end == 0 {
                    break;
                }
                chunk[..end].split_inclusive(|&byte| byte == b'\n').for_each(&mut emit);
                let overlap = chunk[end.saturating_sub(OVERLAP_BYTES)..end].to_vec();
                at = Position { offset: at.offset + end as u64, overlap };
            }
            self.positions.insert(file.id, at);
        }
    }

    fn list(&self) -> Vec<Listed> {
        let mut files = BTreeMap::new();
        for (dir, pattern) in &self.patterns {
            let index = self.patterns.iter().position(|other| other.0 == *dir).unwrap_or_default();
            let entries = match self.disk.as_ref().filter(|disk| disk.holds(dir)) {
                Some(disk) => disk.list(dir),
                None => list_plain(dir, pattern),
            };
            for (name, inode, size) in entries {
                if is_glob_match(pattern, &name.to_string_lossy()) {
                    files.insert((index, inode), Listed { id: (index, inode), path: dir.join(name), size });
                }
            }
        }
        files.into_values().collect()
    }

    fn read(&self, file: &Listed, offset: u64, length: usize) -> Vec<u8> {
        if let Some(disk) = self.disk.as_ref().filter(|disk| disk.holds(&file.path)) {
            return disk.read(file.id.1, offset, length);
        }
        let mut bytes = vec![0; length];
        let count = File::open(&file.path).and_then(|file| file.read_at(&mut bytes, offset));
        bytes.truncate(count.unwrap_or(0));
        bytes
    }
}

/// Returns the name, inode and size of the regular files that match. No other entry is touched: it may be a mount.
fn list_plain(dir: &Path, pattern: &str) -> Vec<(OsString, u64, u64)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let wanted = entries.filter(|entry| {
        is_glob_match(pattern, &entry.file_name().to_string_lossy())
            && entry.file_type().is_ok_and(|it| it.is_file())
    });
    wanted
        .filter_map(|entry| entry.metadata().ok().map(|it| (entry.file_name(), it.ino(), it.len())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_read_once_across_rotation_and_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        write("a.log", "before\n");
        let mut files = LogFiles::new(&[dir.path().join("x/../a*log*")], None);
        files.skip_to_end();
        let mut poll = |is_last| {
            let mut text = Vec::new();
            files.poll(is_last, |line| text.extend(line));
            String::from_utf8(text).unwrap()
        };
        write("a.log", "before\none\ntw");
        write("b.log", "other\n");
        assert_eq!(poll(false), "one\n");
        write("a.log", "before\none\ntwo\n");
        fs::rename(dir.path().join("a.log"), dir.path().join("a.log.1")).unwrap();
        assert_eq!(poll(false), "two\n");
        write("a.log", "three\n");
        assert_eq!(poll(false), "three\n");
        write("a.log", "truncated and longer\nend");
        assert_eq!(poll(true), "truncated and longer\nend");
    }
}
