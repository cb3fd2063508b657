//! Searches the files that other programs have written.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use rustix::fs::SeekFrom::Data;
use walkdir::WalkDir;

use super::matcher;
use super::matcher::SECRET_BYTES_MAX;

/// The part of a file that is searched at once.
const CHUNK_BYTES: u64 = 4 << 20;

/// Returns whether a file holds a secret. What its owner cannot read, nobody can upload.
pub fn is_in_file(path: &Path) -> bool {
    let matcher = matcher();
    let mut is_found = false;
    if !matcher.is_empty() {
        let _ = for_each_chunk(path, |chunk| is_found = is_found || !matcher.find(chunk).is_empty());
    }
    is_found
}

/// Lists the regular files at or below a path. Links and mounts may lead to the user's own files, and are left out.
pub fn files_in(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = WalkDir::new(dir).same_file_system(true).sort_by_file_name().into_iter().flatten();
    entries.filter(|entry| entry.file_type().is_file()).map(walkdir::DirEntry::into_path)
}

/// Reads a file in chunks, one of which has the whole of any secret. It skips the file's holes.
pub fn for_each_chunk(path: &Path, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    let mut file = File::open(path)?;
    let mut chunk = Vec::new();
    let mut next = 0;
    loop {
        let start = match rustix::fs::seek(&file, Data(next)) {
            Err(rustix::io::Errno::NXIO) => return Ok(()),
            start => start?,
        };
        chunk.clear();
        file.seek(SeekFrom::Start(start))?;
        file.by_ref().take(CHUNK_BYTES + SECRET_BYTES_MAX as u64).read_to_end(&mut chunk)?;
        visit(&chunk);
        next = start + CHUNK_BYTES;
    }
}
