//! A file of bounded size. At half the limit it is renamed to `old.NAME` and started again.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;

/// The file, its end never further away than so many bytes from what was written first.
#[derive(Debug)]
pub(crate) struct Roll {
    path: PathBuf,
    /// What every file begins with.
    head: Vec<u8>,
    file: BufWriter<File>,
    written: usize,
    /// Of one file.
    bytes_max: usize,
}

impl Roll {
    /// Creates it. Both files together have at most so many bytes.
    pub(crate) fn create(path: PathBuf, head: Vec<u8>, bytes_max: usize) -> anyhow::Result<Roll> {
        let file = begin(&path, &head).with_context(|| format!("create {}", path.display()))?;
        Ok(Roll { path, written: head.len(), head, file, bytes_max: bytes_max / 2 })
    }

    /// Adds a record, whole. A full disk shows where the history is written.
    pub(crate) fn write(&mut self, record: &[u8]) {
        if self.written + record.len() > self.bytes_max {
            let _ = self.file.flush().and_then(|()| fs::rename(&self.path, old(&self.path)));
            if let Ok(file) = begin(&self.path, &self.head) {
                self.file = file;
                self.written = self.head.len();
            }
        }
        self.written += record.len();
        let _ = self.file.write_all(record);
    }

    /// What was written can be read from now on.
    pub(crate) fn flush(&mut self) {
        let _ = self.file.flush();
    }
}

fn begin(path: &Path, head: &[u8]) -> std::io::Result<BufWriter<File>> {
    let mut file = BufWriter::new(File::create(path)?);
    file.write_all(head)?;
    Ok(file)
}

/// Where the first half is, if it was ever full.
pub(crate) fn old(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!("old.{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_records_are_there_and_the_size_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut roll = Roll::create(path.clone(), b"#".to_vec(), 40).unwrap();
        for number in 10..40 {
            roll.write(format!("{number} ").as_bytes());
        }
        roll.flush();
        let (new, old) = (fs::read_to_string(&path).unwrap(), fs::read_to_string(old(&path)).unwrap());
        assert!(new.len() <= 20 && old.len() <= 20, "{old}, then {new}");
        assert!(new.starts_with('#') && new.ends_with("39 ") && old.starts_with('#'));
        assert!(old[1..].trim().split(' ').chain(new[1..].trim().split(' ')).is_sorted());
    }
}
