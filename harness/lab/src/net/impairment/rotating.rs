//! A file of bounded size. At half the limit it is renamed to `old.NAME` and started again.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;

/// A log file that keeps only its latest records.
#[derive(Debug)]
pub(crate) struct RotatingFile {
    path: PathBuf,
    /// The header of each file.
    header: Vec<u8>,
    file: BufWriter<File>,
    written: usize,
    /// The size limit of one file.
    bytes_max: usize,
}

impl RotatingFile {
    /// Creates the file. `bytes_max` limits the total size of the current and the old file.
    pub(crate) fn create(path: PathBuf, header: Vec<u8>, bytes_max: usize) -> anyhow::Result<RotatingFile> {
        let file = begin(&path, &header).with_context(|| format!("create {}", path.display()))?;
        Ok(RotatingFile { path, written: header.len(), header, file, bytes_max: bytes_max / 2 })
    }

    /// Appends a record without splitting it. Errors are ignored: the history writer reports a full disk.
    pub(crate) fn write(&mut self, record: &[u8]) {
        if self.written + record.len() > self.bytes_max {
            let _ = self.file.flush().and_then(|()| fs::rename(&self.path, old(&self.path)));
            if let Ok(file) = begin(&self.path, &self.header) {
                self.file = file;
                self.written = self.header.len();
            }
        }
        self.written += record.len();
        let _ = self.file.write_all(record);
    }

    pub(crate) fn flush(&mut self) {
        let _ = self.file.flush();
    }
}

fn begin(path: &Path, header: &[u8]) -> std::io::Result<BufWriter<File>> {
    let mut file = BufWriter::new(File::create(path)?);
    file.write_all(header)?;
    Ok(file)
}

/// Returns the path of the rotated file.
pub(crate) fn old(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!("old.{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_records_are_kept_and_the_size_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut file = RotatingFile::create(path.clone(), b"#".to_vec(), 40).unwrap();
        for number in 10..40 {
            file.write(format!("{number} ").as_bytes());
        }
        file.flush();
        let (new, old) = (fs::read_to_string(&path).unwrap(), fs::read_to_string(old(&path)).unwrap());
        assert!(new.len() <= 20 && old.len() <= 20, "{old}, then {new}");
        assert!(new.starts_with('#') && new.ends_with("39 ") && old.starts_with('#'));
        assert!(old[1..].trim().split(' ').chain(new[1..].trim().split(' ')).is_sorted());
    }
}
