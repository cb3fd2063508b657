//! Reads the logs of a run's nodes, merged by time with the run's faults and leader changes.
//!
//! Lines are streamed, so memory does not grow with the logs. Those of earlier releases have no times, and come
//! last, node by node.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom, Take};
use std::iter::Peekable;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ordeal_base::mask;
use ordeal_cluster::{TIMES_HEADER, TIMES_SUFFIX};
use ordeal_history::display::{moment, printable};
use ordeal_plan::NodeNames;
use serde::{Deserialize, Serialize};

use super::{Incident, IncidentKind, RunDir, tail};
use crate::artifacts::named_incident;

/// The files of a node's log, the older first.
const LOG_FILES: [&str; 2] = ["log.old", "log"];
/// Longer lines are split.
const LINE_BYTES_MAX: u64 = 64 * 1024;
/// A line of a file of times has two numbers.
const STAMP_BYTES_MAX: u64 = 64;
/// The words after the name of a node in the lines that mark its start and its exit.
const START_MARK: &str = " starts as pid ";
const EXIT_MARK: &str = " has ended: ";

/// A line of a node, or of the harness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// When it arrived, in nanoseconds of the run, if that was recorded.
    pub at_ns: Option<u64>,
    /// The node that wrote it, or `None` for the harness.
    pub node: Option<Arc<str>>,
    /// Its number among the lines that were kept of that node, from 1. It is 0 for the harness.
    pub number: u64,
    /// The text without colours. It may contain control characters.
    pub text: String,
}

/// Reads the logs of a run in progress or of a local cluster, each line once.
pub struct LogFollower {
    /// The directories of the events and of the nodes.
    dir: RunDir,
    nodes_dir: PathBuf,
    names: NodeNames,
    cursors: BTreeMap<String, Cursor>,
    incidents: HashSet<(u64, String)>,
}

/// How much of a node's log has been read.
#[derive(Default)]
struct Cursor {
    /// Rotated files count too.
    bytes: u64,
    lines: u64,
    /// The inode and the length of the current file.
    file: Option<(u64, u64)>,
}

type Source = Peekable<Box<dyn Iterator<Item = LogLine>>>;

/// The lines of one file.
struct FileLines {
    node: Arc<str>,
    reader: BufReader<Take<File>>,
    offset: u64,
    at_ns: Option<u64>,
    /// The offsets and times that are still ahead.
    stamps: Peekable<std::vec::IntoIter<(u64, u64)>>,
}

impl LogLine {
    /// Returns a line of the harness.
    #[must_use]
    pub fn new(at_ns: u64, text: String) -> LogLine {
        LogLine { at_ns: Some(at_ns), node: None, number: 0, text }
    }

    /// Returns the number of lines between this one and another, if both are of the same node.
    #[must_use]
    pub fn distance(&self, other: &LogLine) -> Option<u64> {
        (self.node.is_some() && self.node == other.node).then(|| self.number.abs_diff(other.number))
    }

    /// Returns whether another program has written it.
    pub fn is_output(&self) -> bool {
        self.node.is_some() && !self.has_mark("")
    }

    /// Returns whether Ordeal has written it to mark the exit of its node.
    pub(crate) fn marks_exit(&self) -> bool {
        self.has_mark(EXIT_MARK)
    }

    /// The same for a start.
    pub(crate) fn marks_start(&self) -> bool {
        self.has_mark(START_MARK)
    }

    fn has_mark(&self, mark: &str) -> bool {
        let event = self.node.as_deref().and_then(|node| self.text.strip_prefix("--- ")?.strip_prefix(node));
        event.is_some_and(|event| event.starts_with(mark))
    }

    /// Returns the text in a form that is safe for a terminal.
    #[must_use]
    pub fn printable(&self) -> String {
        printable(&self.text.replace('\t', "    "))
    }
}

/// One line that is safe for a terminal: `21.679 s  n1  text`.
impl fmt::Display for LogLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = self.at_ns.map_or_else(|| "?".to_owned(), moment);
        write!(f, "{time}  {}  {}", printable(self.node.as_deref().unwrap_or("--")), self.printable())
    }
}

impl RunDir {
    /// Returns the names of the nodes that have a log, in order.
    #[must_use]
    pub fn logged_nodes(&self) -> Vec<String> {
        logged_nodes(&self.nodes())
    }

    /// Returns whether the lines of the nodes have times.
    #[must_use]
    pub fn has_log_times(&self) -> bool {
        self.logged_nodes()
            .iter()
            .any(|node| self.nodes().join(node).join(format!("log{TIMES_SUFFIX}")).is_file())
    }

    /// Returns whether the log of a node has one of these texts. That is much faster than reading its lines.
    pub fn log_contains(&self, node: &str, texts: &[&str]) -> bool {
        let mut logs = self.log_files(node);
        logs.any(|log| texts.iter().any(|text| memchr::memmem::find(&log, text.as_bytes()).is_some()))
    }

    /// Returns the contents of the files of a node's log.
    pub(crate) fn log_files(&self, node: &str) -> impl Iterator<Item = Vec<u8>> {
        let paths = LOG_FILES.iter().map(move |name| self.nodes().join(node).join(name));
        paths.filter(|path| path.is_file()).flat_map(fs::read)
    }

    /// Returns the lines of one node.
    pub(crate) fn node_log_lines(&self, node: &str) -> impl Iterator<Item = LogLine> + use<> {
        node_lines(&self.nodes(), node, &node.into(), &mut Cursor::default())
    }

    /// Returns the lines of the restart by which the audit has confirmed a failure, if it has. Their node is a directory
    /// of the run, such as `crash-state/n1`.
    pub(crate) fn audit_log_lines(&self) -> impl Iterator<Item = LogLine> + use<> {
        let dir = self.path().join(RunDir::CRASH_STATE);
        self.logged_nodes().into_iter().flat_map(move |node| {
            node_lines(&dir, &node, &format!("{}/{node}", RunDir::CRASH_STATE).into(), &mut Cursor::default())
        })
    }

    /// Returns the lines of all nodes, the run's incidents and the `added` lines, in the order of their times.
    pub fn log_lines(&self, added: Vec<LogLine>) -> impl Iterator<Item = LogLine> + use<> {
        self.named_log_lines(added, &NodeNames::default())
    }

    /// Like [`RunDir::log_lines`], with names for the nodes.
    pub fn named_log_lines(
        &self,
        added: Vec<LogLine>,
        names: &NodeNames,
    ) -> impl Iterator<Item = LogLine> + use<> {
        let incidents = self.incidents().into_iter().map(|incident| named_incident(names, &incident).line());
        let mut own = Vec::from_iter(incidents.chain(added));
        own.sort_by_key(|line| line.at_ns);
        let nodes = self.logged_nodes().into_iter().map(|node| {
            node_lines(&self.nodes(), &node, &names.label_of(&node).into(), &mut Cursor::default())
        });
        let own: Box<dyn Iterator<Item = LogLine>> = Box::new(own.into_iter());
        let mut sources: Vec<Source> = std::iter::once(own).chain(nodes).map(Iterator::peekable).collect();
        std::iter::from_fn(move || {
            let heads = sources.iter_mut().filter_map(|it| Some((it.peek()?.at_ns.unwrap_or(u64::MAX), it)));
            heads.min_by_key(|(at_ns, _)| *at_ns)?.1.next()
        })
    }
}

impl LogFollower {
    /// Starts at the beginning of the logs.
    #[must_use]
    pub fn new(dir: RunDir, names: NodeNames) -> LogFollower {
        LogFollower {
            nodes_dir: dir.nodes(),
            dir,
            names,
            cursors: BTreeMap::new(),
            incidents: HashSet::new(),
        }
    }

    /// The same for the directory of a local cluster, which has its nodes beside its events.
    #[must_use]
    pub fn of_cluster(dir: &Path, names: NodeNames) -> LogFollower {
        LogFollower { nodes_dir: dir.to_owned(), ..LogFollower::new(RunDir::new(dir.to_owned()), names) }
    }

    /// Returns the time of the newest line, without reading the others.
    #[must_use]
    pub fn last_ns(&self) -> Option<u64> {
        let last_stamp_ns = |node: String| {
            let end =
                tail(&self.nodes_dir.join(node).join(format!("log{TIMES_SUFFIX}")), STAMP_BYTES_MAX).ok()?;
            String::from_utf8_lossy(&end).lines().last()?.split_once(' ')?.1.parse().ok()
        };
        let stamps_ns = logged_nodes(&self.nodes_dir).into_iter().filter_map(last_stamp_ns);
        stamps_ns.chain(self.dir.incidents().iter().map(|incident| incident.at_ns)).max()
    }

    /// Returns the lines and incidents that are new since the last call, in the order of their times.
    pub fn poll(&mut self) -> Vec<LogLine> {
        // Episodes are recorded only at the end of the run, when their lines would be out of place.
        let incidents = self.dir.incidents().into_iter().filter(|it| it.kind != IncidentKind::Episode);
        let new = incidents.filter(|it| self.incidents.insert((it.at_ns, it.text.clone())));
        let mut lines = Vec::from_iter(new.map(|incident| named_incident(&self.names, &incident).line()));
        for node in logged_nodes(&self.nodes_dir) {
            let cursor = self.cursors.entry(node.clone()).or_default();
            let current = fs::metadata(self.nodes_dir.join(&node).join("log")).ok();
            if current.map(|file| (file.ino(), file.len())) != cursor.file {
                let before = lines.len();
                lines.extend(node_lines(&self.nodes_dir, &node, &self.names.label_of(&node).into(), cursor));
                cursor.lines += lines[before..].iter().filter(|line| line.node.is_some()).count() as u64;
            }
        }
        lines.sort_by_key(|line| line.at_ns);
        lines
    }
}

fn logged_nodes(nodes_dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(nodes_dir).into_iter().flatten().flatten();
    let logged = entries.filter(|entry| entry.path().join("log").is_file());
    let mut names = Vec::from_iter(logged.filter_map(|entry| entry.file_name().into_string().ok()));
    names.sort_by_key(|name| (name.len(), name.clone()));
    names
}

/// Returns the lines of the node `id` under the name `node`, after a note if rotation has dropped earlier ones. They begin
/// at `cursor`, whose position moves to their end.
fn node_lines(
    nodes_dir: &Path,
    id: &str,
    node: &Arc<str>,
    cursor: &mut Cursor,
) -> Box<dyn Iterator<Item = LogLine>> {
    let dir = nodes_dir.join(id);
    let (mut files, mut note) = (Vec::new(), None);
    let read_bytes = cursor.bytes;
    for name in LOG_FILES {
        let path = dir.join(name);
        let Some(mut file) = path.is_file().then(|| File::open(&path).ok()).flatten() else { continue };
        // A stamp is written before its line, so the stamps that are read now cover this length.
        let Ok(opened) = file.metadata() else { continue };
        let (dropped, stamps) = read_times(&dir.join(format!("{name}{TIMES_SUFFIX}"))).unwrap_or_default();
        // If it was rotated meanwhile, the stamps are those of another file.
        if !path.metadata().is_ok_and(|now| now.ino() == opened.ino()) {
            break;
        }
        if let Some(&(_, at_ns)) = stamps.first().filter(|_| files.is_empty() && dropped > read_bytes) {
            let text =
                format!("the first {} MiB of the log of {node} were not kept", dropped.div_ceil(1 << 20));
            note = Some(LogLine::new(at_ns, text));
        }
        let offset = read_bytes.saturating_sub(dropped).min(opened.len());
        if file.seek(SeekFrom::Start(offset)).is_err() {
            break;
        }
        cursor.bytes = cursor.bytes.max(dropped.saturating_add(opened.len()));
        cursor.file = Some((opened.ino(), opened.len()));
        let (reader, stamps) =
            (BufReader::new(file.take(opened.len() - offset)), stamps.into_iter().peekable());
        files.push(FileLines { node: Arc::clone(node), reader, offset, at_ns: None, stamps });
    }
    let (id, node) = (id.to_owned(), Arc::clone(node));
    let lines = (cursor.lines + 1..).zip(files.into_iter().flatten()).map(move |(number, line)| {
        let text = renamed_marker(&line.text, &id, &node).unwrap_or(line.text);
        LogLine { number, text, ..line }
    });
    Box::new(note.into_iter().chain(lines))
}

/// If Ordeal has written a line to mark a start or an exit of the node `id`, returns it with the node's name.
fn renamed_marker(line: &str, id: &str, name: &str) -> Option<String> {
    let event = line.strip_prefix("--- ")?.strip_prefix(id)?;
    let is_marker = [START_MARK, EXIT_MARK].iter().any(|start| event.starts_with(start));
    is_marker.then(|| format!("--- {name}{event}"))
}

/// Returns the bytes that came before a log, and its stamps up to the first one that is damaged.
fn read_times(path: &Path) -> Option<(u64, Vec<(u64, u64)>)> {
    let bytes = path.is_file().then(|| fs::read(path).ok())??;
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.split_inclusive('\n').map_while(|line| line.strip_suffix('\n'));
    let dropped = lines.next()?.strip_prefix(TIMES_HEADER)?.strip_prefix(' ')?.parse().ok()?;
    let stamps = lines.map_while(|line| {
        let (offset, at_ns) = line.split_once(' ')?;
        offset.parse().ok().zip(at_ns.parse().ok())
    });
    Some((dropped, stamps.collect()))
}

impl Iterator for FileLines {
    type Item = LogLine;

    fn next(&mut self) -> Option<LogLine> {
        while let Some((_, at_ns)) = self.stamps.next_if(|&(offset, _)| offset <= self.offset) {
            self.at_ns = Some(at_ns);
        }
        let limit =
            self.stamps.peek().map_or(u64::MAX, |&(offset, _)| offset - self.offset).min(LINE_BYTES_MAX);
        let mut bytes = Vec::new();
        let count =
            self.reader.by_ref().take(limit).read_until(b'\n', &mut bytes).ok().filter(|count| *count > 0)?;
        self.offset += count as u64;
        let text = mask::without_colours(String::from_utf8_lossy(&bytes).trim_end_matches(['\n', '\r']));
        Some(LogLine { at_ns: self.at_ns, node: Some(Arc::clone(&self.node)), number: 0, text })
    }
}

impl Incident {
    /// Returns it as a line among the logs.
    #[must_use]
    pub fn line(&self) -> LogLine {
        LogLine::new(self.at_ns, self.text.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_reads_each_line_once_across_a_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let node = dir.path().join("nodes/n1");
        fs::create_dir_all(&node).unwrap();
        let write = |name: &str, text: &str, times: &str| {
            fs::write(node.join(name), text).unwrap();
            fs::write(node.join(format!("{name}.times")), format!("ordeal-log-times 1 {times}")).unwrap();
        };
        let mut follower = LogFollower::new(RunDir::new(dir.path().to_owned()), NodeNames::default());
        let mut poll = || Vec::from_iter(follower.poll().iter().map(|it| format!("{} {it}", it.number)));
        write("log", "a\n", "0\n0 1000000\n");
        assert_eq!(poll(), ["1 0.001 s  n1  a"]);
        assert_eq!(poll(), [""; 0]);
        fs::rename(node.join("log"), node.join("log.old")).unwrap();
        write("log.old", "a\nb\n", "0\n0 1000000\n2 2000000\n");
        write("log", "c\n", "4\n0 3000000\n");
        assert_eq!(poll(), ["2 0.002 s  n1  b", "3 0.003 s  n1  c"]);
    }

    #[test]
    fn logs_are_merged_by_time_and_those_without_times_come_last() {
        let dir = tempfile::tempdir().unwrap();
        for (name, content) in [
            ("n1/log.old", &b"first\n"[..]),
            ("n1/log.old.times", b"ordeal-log-times 1 2097152\n0 1000000\n"),
            ("n1/log", b"torn\x1b[31mred\x1b[0m \x1b[2J\xff\r\n"),
            ("n1/log.times", b"ordeal-log-times 1 2097158\n0 3000000\n4 5000000\n99 6"),
            ("n10/log", b"a\nb\n"),
            ("n10/log.times", b"ordeal-log-times 1 0\n0 2000000\n"),
            ("n2/log", b"old\n"),
        ] {
            let path = dir.path().join("nodes").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let lines =
            RunDir::new(dir.path().to_owned()).log_lines(vec![LogLine::new(4_000_000, "own".to_owned())]);
        let expected = [
            "0.001 s  --  the first 2 MiB of the log of n1 were not kept",
            "0.001 s  n1  first",
            "0.002 s  n10  a",
            "0.002 s  n10  b",
            "0.003 s  n1  torn",
            "0.004 s  --  own",
            "0.005 s  n1  red \\u001b[2J\u{fffd}",
            "?  n2  old",
        ];
        assert_eq!(Vec::from_iter(lines.map(|line| line.to_string())), expected);
    }
}
