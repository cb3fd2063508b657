//! A node's output: one rotating file across restarts, the times of its lines, and the last lines in memory.
//!
//! The log stays as the node wrote it, but for its secrets. Beside it, `log.times` has a header with the format's
//! version and the number of bytes that came before this log, and then lines of `OFFSET NANOSECONDS`. Each gives the
//! time at which the output from that offset on arrived.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use ordeal_base::text::printable;
use ordeal_output::secrets::{Foreign, Stream};
use ordeal_system::rotating_file::RotatingFile;
use ordeal_system::stack_trace;

/// Follows the name of a log in that of its times.
pub const TIMES_SUFFIX: &str = ".times";
/// The start of a file of times, with the version of the format.
pub const TIMES_HEADER: &str = "ordeal-log-times 1";

/// Lines that arrive within this time share a stamp, so that a flood of output costs few further writes.
const RESOLUTION_NS: u64 = 500_000;
/// The lines kept for a crash report.
const LAST_LINES: usize = 40;
/// The readers of a node pass on a line in parts once it has this length.
pub(super) const LINE_BYTES_MAX: usize = 64 << 10;

/// A node's log.
pub(super) struct NodeLog {
    clock: Arc<dyn Fn() -> u64 + Send + Sync>,
    log: RotatingFile,
    /// It is rotated together with the log, when either is full.
    times: RotatingFile,
    /// The last stamp, if the next line may share it.
    stamp_ns: Option<u64>,
    /// The bytes in earlier files.
    rotated: u64,
    /// The offset of the node's last start.
    start: u64,
    /// The offset at which it was last asked to stop.
    stop: u64,
    /// They are masked when they are read, by which time set-up may have captured a value in them.
    last: VecDeque<Foreign>,
    stream: Stream,
}

impl NodeLog {
    /// Opens the log for appending.
    pub(super) fn open(path: &Path, clock: Arc<dyn Fn() -> u64 + Send + Sync>) -> io::Result<NodeLog> {
        let (log, mut times) = (RotatingFile::open(path)?, RotatingFile::open_beside(path, TIMES_SUFFIX)?);
        let start = log.bytes();
        if start == 0 || times.bytes() == 0 {
            times.clear()?;
            times.append(format!("{TIMES_HEADER} 0\n").as_bytes())?;
        }
        Ok(NodeLog {
            clock,
            log,
            times,
            stamp_ns: None,
            rotated: 0,
            start,
            stop: start,
            last: VecDeque::new(),
            stream: Stream::default(),
        })
    }

    /// Marks a start of the node and clears the tail.
    pub(super) fn begin(&mut self, line: &str) -> io::Result<()> {
        self.last.clear();
        self.note(line)?;
        self.start = self.log.bytes();
        Ok(())
    }

    /// Returns the output since the last start, or since the last rotation.
    pub(super) fn since_start(&self) -> String {
        self.since(self.start)
    }

    pub(super) fn mark_stop(&mut self) {
        self.stop = self.log.bytes();
    }

    /// Returns the output since [`Self::mark_stop`], or since the last rotation.
    pub(super) fn since_stop(&self) -> String {
        self.since(self.stop)
    }

    /// Writes a marker line.
    pub(super) fn note(&mut self, line: &str) -> io::Result<()> {
        self.write_output(&[], true)?;
        self.write(format!("--- {line} ---\n").as_bytes())
    }

    /// Appends Ordeal's own lines, in which any foreign text is masked already.
    pub(super) fn add_own(&mut self, line: &str) -> io::Result<()> {
        self.write(format!("{line}\n").as_bytes())
    }

    /// Appends lines of output, including their line endings.
    pub(super) fn add(&mut self, lines: &[u8]) -> io::Result<()> {
        let text = String::from_utf8_lossy(lines);
        let last = Vec::from_iter(text.lines().rev().take(LAST_LINES));
        self.last.extend(last.into_iter().rev().map(|line| Foreign::new(line.trim_end())));
        self.last.drain(..self.last.len().saturating_sub(LAST_LINES));
        self.write_output(lines, lines.len() < LINE_BYTES_MAX)
    }

    /// Returns the last lines since the node started.
    pub(super) fn tail(&self) -> Vec<String> {
        self.last.iter().map(|line| printable(&line.masked())).collect()
    }

    /// Sums up the stack trace with which the output since the last start ends, if there is one.
    pub(super) fn trace(&self) -> Option<String> {
        stack_trace::summary(&self.since_start())
    }

    fn since(&self, offset: u64) -> String {
        let bytes = std::fs::read(self.log.path()).unwrap_or_default();
        let recent = usize::try_from(offset).ok().and_then(|offset| bytes.get(offset..));
        String::from_utf8_lossy(recent.unwrap_or_default()).into_owned()
    }

    fn write_output(&mut self, piece: &[u8], is_last: bool) -> io::Result<()> {
        let mut stream = std::mem::take(&mut self.stream);
        let written = stream.write(piece, is_last, |masked| self.write(masked));
        self.stream = stream;
        written
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.log.is_full() || self.times.is_full() {
            self.rotate()?;
        }
        let now_ns = (self.clock)();
        if self.stamp_ns.is_none_or(|stamp_ns| now_ns >= stamp_ns + RESOLUTION_NS) {
            self.stamp_ns = Some(now_ns);
            // The output matters more than its time.
            let _ = self.times.append(format!("{} {now_ns}\n", self.log.bytes()).as_bytes());
        }
        if !bytes.ends_with(b"\n") {
            // A reader ends the line at the next stamp.
            self.stamp_ns = None;
        }
        self.log.append(bytes)
    }

    fn rotate(&mut self) -> io::Result<()> {
        let bytes = self.log.bytes();
        self.log.rotate()?;
        self.times.rotate()?;
        self.rotated += bytes;
        self.start = 0;
        self.stop = 0;
        self.stamp_ns = None;
        self.times.append(format!("{TIMES_HEADER} {}\n", self.rotated).as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG_BYTES_MAX: u64 = 8 << 20;

    #[test]
    fn a_log_stays_bounded_and_keeps_its_tail() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut log = NodeLog::open(&path, Arc::new(|| 0)).unwrap();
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
    fn lines_share_a_stamp_only_if_they_are_close_and_whole() {
        let dir = tempfile::tempdir().unwrap();
        let times = std::sync::Mutex::new([1_000_000, 1_000_100, 2_000_000, 2_000_100].into_iter());
        let clock = Arc::new(move || times.lock().unwrap().next().unwrap());
        let mut log = NodeLog::open(&dir.path().join("log"), clock).unwrap();
        ["a\n", "b\n", "c", "d\n"].iter().for_each(|line| log.add(line.as_bytes()).unwrap());
        let read = |name| std::fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(read("log"), "a\nb\ncd\n");
        assert_eq!(read("log.times"), "ordeal-log-times 1 0\n0 1000000\n4 2000000\n5 2000100\n");
    }

    #[test]
    fn a_reopened_log_continues_after_a_marker() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        for life in ["first", "second"] {
            let mut log = NodeLog::open(&path, Arc::new(|| 0)).unwrap();
            log.begin(life).unwrap();
            log.add(b"hello\n").unwrap();
        }
        let text = std::fs::read_to_string(path).unwrap();
        assert_eq!(text, "--- first ---\nhello\n--- second ---\nhello\n");
    }
}
