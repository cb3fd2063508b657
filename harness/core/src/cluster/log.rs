//! A node's output: one rotating file across restarts, and the last lines in memory.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::system::printable;

/// The size at which the log is rotated to `log.old`.
const LOG_BYTES_MAX: u64 = 8 << 20;
/// The lines kept for a crash report: enough for a panic message and its backtrace.
const LAST_LINES: usize = 40;

/// A node's log.
#[derive(Debug)]
pub(super) struct NodeLog {
    path: PathBuf,
    file: File,
    bytes: u64,
    /// The offset of the node's last start.
    start: u64,
    last: VecDeque<String>,
}

impl NodeLog {
    /// Opens the log for appending.
    pub(super) fn open(path: &Path) -> io::Result<NodeLog> {
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        let bytes = file.metadata()?.len();
        Ok(NodeLog { path: path.to_owned(), file, bytes, start: bytes, last: VecDeque::new() })
    }

    /// Marks a start of the node and clears the tail.
    pub(super) fn begin(&mut self, line: &str) -> io::Result<()> {
        self.last.clear();
        self.note(line)?;
        self.start = self.bytes;
        Ok(())
    }

    /// Returns the output since the last start, or since the last rotation.
    pub(super) fn since_start(&self) -> String {
        let bytes = std::fs::read(&self.path).unwrap_or_default();
        let recent = usize::try_from(self.start).ok().and_then(|start| bytes.get(start..));
        String::from_utf8_lossy(recent.unwrap_or_default()).into_owned()
    }

    /// Writes a marker line.
    pub(super) fn note(&mut self, line: &str) -> io::Result<()> {
        self.write(format!("--- {line} ---\n").as_bytes())
    }

    /// Appends lines of output, including their line endings.
    pub(super) fn add(&mut self, lines: &[u8]) -> io::Result<()> {
        let text = String::from_utf8_lossy(lines);
        let last = Vec::from_iter(text.lines().rev().take(LAST_LINES));
        self.last.extend(last.into_iter().rev().map(|line| printable(line.trim_end())));
        self.last.drain(..self.last.len().saturating_sub(LAST_LINES));
        self.write(lines)
    }

    /// Returns the last lines since the node started.
    pub(super) fn tail(&self) -> Vec<String> {
        self.last.iter().cloned().collect()
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.bytes >= LOG_BYTES_MAX {
            let mut old = self.path.clone().into_os_string();
            old.push(".old");
            std::fs::rename(&self.path, old)?;
            *self = NodeLog { last: std::mem::take(&mut self.last), ..NodeLog::open(&self.path)? };
        }
        self.bytes += bytes.len() as u64;
        self.file.write_all(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_stays_bounded_and_keeps_its_tail() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut log = NodeLog::open(&path).unwrap();
        log.begin("started").unwrap();
        let line = [b'x'; 64 * 1024];
        for _ in 0..300 {
            log.add(&line).unwrap();
        }
        log.add(b"the end\n").unwrap();
        let size = |name: &str| dir.path().join(name).metadata().unwrap().len();
        assert!(size("log") <= LOG_BYTES_MAX + 64 * 1024, "{}", size("log"));
        assert!(size("log.old") <= LOG_BYTES_MAX + 64 * 1024, "{}", size("log.old"));
        assert_eq!(log.tail().last().map(String::as_str), Some("the end"));
        assert!(log.tail().len() <= LAST_LINES);
        assert!(log.tail()[0].len() < line.len());
    }

    #[test]
    fn a_reopened_log_continues_after_a_marker() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        for life in ["first", "second"] {
            let mut log = NodeLog::open(&path).unwrap();
            log.begin(life).unwrap();
            log.add(b"hello\n").unwrap();
        }
        let text = std::fs::read_to_string(path).unwrap();
        assert_eq!(text, "--- first ---\nhello\n--- second ---\nhello\n");
    }
}
