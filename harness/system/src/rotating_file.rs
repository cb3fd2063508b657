//! A log file of bounded size. When it is full, it replaces the file with the suffix `.old`, and a new one begins.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use ordeal_base::threads::Lock;

/// The size at which a file is full.
const BYTES_MAX: u64 = 8 << 20;
const OLD_SUFFIX: &str = ".old";

/// The logs that this process has opened.
static LOGS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

#[derive(Debug)]
pub struct RotatingFile {
    path: PathBuf,
    /// Where the previous file goes.
    old_path: PathBuf,
    file: File,
    bytes: u64,
}

impl RotatingFile {
    /// Opens the file for appending.
    pub fn open(path: &Path) -> io::Result<RotatingFile> {
        LOGS.locked().extend([path.to_owned(), with_suffix(path, OLD_SUFFIX)]);
        RotatingFile::open_beside(path, "")
    }

    /// Opens the file whose name is that of a log and a suffix. So is the name of its previous file.
    pub fn open_beside(log: &Path, suffix: &str) -> io::Result<RotatingFile> {
        let path = with_suffix(log, suffix);
        let file = File::options().create(true).append(true).open(&path)?;
        let old_path = with_suffix(&with_suffix(log, OLD_SUFFIX), suffix);
        Ok(RotatingFile { bytes: file.metadata()?.len(), path, old_path, file })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the size of the current file.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// Appends, after a rotation if the file is full.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.is_full() {
            self.rotate()?;
        }
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes)
    }

    pub fn rotate(&mut self) -> io::Result<()> {
        fs::rename(&self.path, &self.old_path)?;
        self.file = File::options().create(true).append(true).open(&self.path)?;
        self.bytes = 0;
        Ok(())
    }

    pub fn clear(&mut self) -> io::Result<()> {
        self.bytes = 0;
        self.file.set_len(0)
    }
}

/// Returns the files of all logs that this process has written to.
pub(crate) fn opened_logs() -> Vec<PathBuf> {
    LOGS.locked().iter().cloned().collect()
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}
