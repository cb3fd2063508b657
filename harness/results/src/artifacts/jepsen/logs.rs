//! Merges the logs of a Jepsen test: `jepsen.log`, the files in each node's directory, and the faults of the history.
//!
//! Jepsen does not record when a line arrived, so its time is the one that it prints (see [`super::clock`]).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ordeal_base::mask;

use super::clock::{Shift, Span, Stamps};
use super::{JepsenHistory, JepsenTest, LOG};
use crate::artifacts::LogLine;

/// The name under which the lines of `jepsen.log` appear.
const RUNNER: &str = "jepsen";
/// Jepsen logs this at the time 0 of its history.
const ORIGIN: &str = "Relative time begins now";
/// Maelstrom keeps `<node>.log` here.
const NODE_LOGS: &str = "node-logs";
/// The directories of checkers, which are not nodes.
const CHECKER_DIRECTORIES: [&str; 3] = ["independent", "elle", "net-journal"];
/// Longer lines are split.
const LINE_BYTES_MAX: u64 = 64 << 10;
/// Logs lie at most this deep below the directory of their node.
const DEPTH_MAX: usize = 4;
/// A file with a zero byte among this many is data, and not a log.
const SAMPLE_BYTES: u64 = 512;

/// The logs of a test.
pub struct JepsenLogs {
    files: Vec<LogFile>,
    faults: Vec<LogLine>,
    /// Doubts about the times.
    pub warnings: Vec<String>,
}

struct LogFile {
    node: Arc<str>,
    path: PathBuf,
    /// The offset from a timestamp to the time of the history, if that is known.
    offset_ns: Option<i64>,
    /// Whether the entries of the nemesis stay among its lines. Those of clients never do.
    keeps_faults: bool,
}

/// A line with its time, which is negative before the history begins.
struct TimedLine {
    time_ns: i64,
    line: LogLine,
}

type Source = Peekable<Box<dyn Iterator<Item = TimedLine>>>;

impl JepsenTest {
    /// Finds the logs, and relates their timestamps to the history.
    #[must_use]
    pub fn logs(&self, history: &JepsenHistory) -> JepsenLogs {
        let own = self.dir.join(LOG);
        let origin_ns = origin_ns(&own, history);
        let mut logs = JepsenLogs { files: Vec::new(), faults: Vec::new(), warnings: Vec::new() };

        // The faults come from the history, unless only the log has their times.
        let keeps_faults = !history.has_times && own.is_file();
        if own.is_file() {
            let offset_ns = origin_ns.map(|origin_ns| -origin_ns);
            logs.files.push(LogFile { node: RUNNER.into(), path: own.clone(), offset_ns, keeps_faults });
        }
        if !keeps_faults {
            for note in &history.timeline.faults {
                let value = if note.value == "nil" { "" } else { note.value.as_str() };
                let text = format!("{} {} {value}", note.process.trim_start_matches(':'), note.what);
                let mut line = LogLine::new(note.time_ns, text.trim_end().to_owned());
                if !history.has_times {
                    line.at_ns = None;
                }
                logs.faults.push(line);
            }
        }
        logs.faults.sort_by_key(|line| line.at_ns);

        let test_span = span_of(&own);
        let mut untimed = Vec::new();
        for (node, paths) in node_files(&self.dir) {
            for path in paths {
                let name = path.strip_prefix(&self.dir).unwrap_or(&path).display().to_string();
                let mut offset_ns = None;
                if let (Some(origin_ns), Some(test_span), Some(span)) = (origin_ns, test_span, span_of(&path))
                {
                    let shift = Shift::between(span, test_span);
                    offset_ns = Some(shift.days_ns + shift.zone_ns - origin_ns);
                    if shift.zone_ns != 0 {
                        let minutes = shift.zone_minutes();
                        logs.warnings.push(format!(
                            "{name} seems to be in another time zone: moved by {minutes} minutes"
                        ));
                    }
                } else {
                    untimed.push(name);
                }
                logs.files.push(LogFile { node: node.as_str().into(), path, offset_ns, keeps_faults: false });
            }
        }
        if let [first, others @ ..] = &untimed[..] {
            let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            let reason = if origin_ns.is_some() {
                "no line has a time of day"
            } else {
                "no jepsen.log shows when the history began"
            };
            logs.warnings.push(format!("the lines of {first}{more} come last, without times: {reason}"));
        }
        logs
    }
}

impl JepsenLogs {
    /// Returns the names of the nodes that have a log, after that of Jepsen itself.
    #[must_use]
    pub fn nodes(&self) -> Vec<String> {
        let mut nodes = Vec::from_iter(self.files.iter().map(|file| file.node.to_string()));
        nodes.dedup();
        nodes
    }

    /// Returns all lines and the `added` ones by their times. Those from before the history have the time 0.
    pub fn lines(&self, added: Vec<LogLine>) -> impl Iterator<Item = LogLine> + use<> {
        let timed =
            |line: LogLine| TimedLine { time_ns: line.at_ns.map_or(i64::MAX, u64::cast_signed), line };
        let mut sources: Vec<Source> = Vec::new();
        for own in [self.faults.clone(), added] {
            let lines: Box<dyn Iterator<Item = TimedLine>> = Box::new(own.into_iter().map(timed));
            sources.push(lines.peekable());
        }
        sources.extend(self.files.iter().map(|file| file.lines().peekable()));
        std::iter::from_fn(move || {
            let heads = sources.iter_mut().filter_map(|source| Some((source.peek()?.time_ns, source)));
            Some(heads.min_by_key(|(time_ns, _)| *time_ns)?.1.next()?.line)
        })
    }
}

impl LogFile {
    fn lines(&self) -> Box<dyn Iterator<Item = TimedLine>> {
        let (node, offset_ns, keeps_faults) = (Arc::clone(&self.node), self.offset_ns, self.keeps_faults);
        let is_runner = self.path.ends_with(LOG);
        let mut stamps = Stamps::default();
        Box::new((1..).zip(read_lines(&self.path)).filter_map(move |(number, text)| {
            let stamp_ns = stamps.read(&text);
            if is_runner && is_operation(&text) && !(keeps_faults && is_fault(&text)) {
                return None;
            }
            let time_ns =
                offset_ns.map(|offset_ns| stamp_ns.map_or(i64::MIN, |stamp_ns| stamp_ns + offset_ns));
            let at_ns = time_ns.map(|time_ns| time_ns.max(0).cast_unsigned());
            let line = LogLine { at_ns, node: Some(Arc::clone(&node)), number, text };
            Some(TimedLine { time_ns: time_ns.unwrap_or(i64::MAX), line })
        }))
    }
}

/// Returns the lines of a file without colours. One that cannot be read has none.
pub(super) fn read_lines(path: &Path) -> impl Iterator<Item = String> + use<> {
    let mut reader = path.is_file().then(|| File::open(path).ok()).flatten().map(BufReader::new);
    std::iter::from_fn(move || {
        let mut bytes = Vec::new();
        let count = reader.as_mut()?.take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        (count > 0).then(|| mask::without_colours(text.trim_end_matches(['\n', '\r'])))
    })
}

/// Returns the timestamp in `jepsen.log` at which the history begins. Older versions log only the operations.
fn origin_ns(log: &Path, history: &JepsenHistory) -> Option<i64> {
    let mut stamps = Stamps::default();
    for line in read_lines(log) {
        let stamp_ns = stamps.read(&line);
        if line.contains(ORIGIN) {
            return stamp_ns;
        }
        if is_operation(&line) && !is_fault(&line) {
            let first = if history.has_times { history.timeline.rows.first() } else { None };
            return stamp_ns?.checked_sub_unsigned(first.map_or(0, |row| row.invoked_ns));
        }
    }
    // A test that failed to start has no history, so its times count from its first line.
    if history.timeline.rows.is_empty() {
        return Some(span_of(log)?.first_ns);
    }
    None
}

fn span_of(log: &Path) -> Option<Span> {
    let mut stamps = Stamps::default();
    let mut times = read_lines(log).filter_map(|line| stamps.read(&line));
    let first_ns = times.next()?;
    Some(Span { first_ns, last_ns: times.last().unwrap_or(first_ns) })
}

fn is_operation(line: &str) -> bool {
    ["\t:invoke\t", "\t:ok\t", "\t:fail\t", "\t:info\t"].iter().any(|kind| line.contains(kind))
}

fn is_fault(line: &str) -> bool {
    line.contains(":nemesis\t")
}

/// Returns the log files of each node.
fn node_files(dir: &Path) -> BTreeMap<String, Vec<PathBuf>> {
    let mut nodes: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for path in children(dir).into_iter().filter(|path| path.is_dir()) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if CHECKER_DIRECTORIES.contains(&&*name) {
            continue;
        }
        for file in text_files(&path, DEPTH_MAX) {
            let node = if name == NODE_LOGS {
                file.file_stem().unwrap_or_default().to_string_lossy()
            } else {
                name.clone()
            };
            nodes.entry(node.into_owned()).or_default().push(file.clone());
        }
    }
    nodes
}

/// Returns the files below a directory that may be logs.
fn text_files(dir: &Path, depth: usize) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in children(dir) {
        if path.is_dir() && depth > 0 {
            files.extend(text_files(&path, depth - 1));
        } else if path.is_file() && is_log(&path) {
            files.push(path);
        }
    }
    files
}

fn is_log(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    let mut sample = Vec::new();
    !matches!(extension, Some("edn" | "html" | "svg" | "dot" | "conf" | "cfg" | "toml" | "yaml" | "yml"))
        && File::open(path).and_then(|file| file.take(SAMPLE_BYTES).read_to_end(&mut sample)).is_ok()
        && !sample.is_empty()
        && !sample.contains(&0)
}

fn children(dir: &Path) -> Vec<PathBuf> {
    let mut paths =
        Vec::from_iter(fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()));
    paths.sort();
    paths
}
