//! Collects what the Antithesis SDKs write locally: assertions, and the report that set-up is complete.
//!
//! Every start of a process gets an [`Outlet`] of its own. `tail` follows its files, and `line` parses them. Where FUSE
//! is available, the SDKs write through `append_only`, which keeps them from erasing or holding back lines. `loss` notes
//! the signs that they have done so, with the help of `opens`.
//!
//! The processes are untrusted, so everything that is kept is bounded.

mod append_only;
mod line;
mod loss;
mod opens;
mod repair;
mod reporting;
pub mod tail;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_base::units::nanos;
use ordeal_lab::machine::{Mount, OUTPUT_DIR_VARIABLE, SDK_FILE_VARIABLE, SDK_LIBRARY};
use ordeal_output::problem::{Problem, ProblemKind};
use serde::{Deserialize, Serialize};

use self::append_only::AppendOnly;
use self::line::{Language, Line};
use self::loss::Losses;
use self::opens::{Opens, Watch};
pub use self::reporting::Reporting;
use self::tail::Tail;

const STOP_FAULTS_VARIABLE: &str = "ANTITHESIS_STOP_FAULTS";
const STOP_FAULTS: (&str, &str) = (
    "stop-faults",
    "#!/bin/sh\necho \"{\\\"ordeal_stop_faults\\\": ${1:?usage: SECONDS}}\" >> \"$ANTITHESIS_OUTPUT_DIR/sdk.jsonl\"\n",
);
/// The file of scripts, and that of the SDKs.
const FILES: [&str; 2] = ["sdk.jsonl", "local.jsonl"];
/// The mount point of the append-only files, among the groups of outlets.
const APPEND_ONLY_DIR: &str = "append-only";
/// Where a container has the outlets of its node, and the append-only files.
const CONTAINER_DIR: &str = "/.ordeal";
const CONTAINER_APPEND_ONLY_DIR: &str = "/.ordeal-sdk";
/// Most older outlets belong to processes that have ended, so only one of so many polls reads them.
const RECENT_OUTLETS: usize = 64;
const FULL_POLL_INTERVAL: u64 = 40;
/// The distinct assertions that are kept. Failed ones have room beyond that.
const ASSERTIONS_MAX: usize = 2_000;
const EXTRA_FAILURES_MAX: usize = 100;

/// The assertions of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assertions {
    /// Those that were declared or evaluated, by their message.
    pub all: Vec<Assertion>,
    /// The lines that were about an assertion and could not be read.
    pub unreadable: u64,
    /// The source and the start of the first such line.
    pub first_unreadable: Option<String>,
    /// The reports of further assertions, beyond the limit, that did not fail.
    pub omitted: u64,
    /// The starts of processes whose SDK may have lost lines before they could be read.
    pub incomplete: u64,
    /// The source of one of them, and the sign of the loss.
    pub first_incomplete: Option<String>,
}

/// One assertion, over all processes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Assertion {
    /// `always`, `always-or-unreachable`, `sometimes`, `reachable` or `unreachable`.
    pub kind: String,
    /// Its message.
    pub message: String,
    /// Its file and line, if the SDK gave them.
    pub location: String,
    /// The reports that it held. A process reports that only once.
    pub held: u64,
    /// The first report that it failed.
    pub failure: Option<AssertionFailure>,
}

/// A failed `always`, or an `unreachable` that was reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AssertionFailure {
    /// When the harness read it, in nanoseconds of the run.
    pub at_ns: u64,
    /// The node or the command.
    pub source: String,
    /// The start of its details, as JSON.
    pub details: String,
}

/// Reads the outlets of one cluster.
#[derive(Debug)]
pub struct Collector {
    root: PathBuf,
    origin: Instant,
    state: Mutex<State>,
}

/// The directory to which one start of a process writes.
pub struct Outlet {
    id: u64,
    /// The directory of all outlets of its node, which a container mounts.
    parent: PathBuf,
    /// The SDKs' file, if it is an append-only one. A container mounts its directory too.
    append_only: Option<PathBuf>,
}

/// The nodes' reports about their set-up.
#[derive(Debug, Clone, Copy, Default)]
pub struct SetupState {
    pub has_sdk: bool,
    pub is_complete: bool,
}

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    polls: u64,
    open: BTreeMap<u64, Source>,
    is_closed: bool,
    by_id: BTreeMap<(String, &'static str), Assertion>,
    /// Without `all`.
    counts: Assertions,
    setup: SetupState,
    quiet_until: Option<Instant>,
    /// Mounted with the first outlet, if the machine allows it.
    append_only: Option<AppendOnly>,
    /// Present in its place.
    opens: Option<Opens>,
    losses: Losses,
}

#[derive(Debug, Default)]
struct Source {
    name: String,
    group: String,
    is_node: bool,
    /// That of the last SDK that has introduced itself.
    language: Option<Language>,
    /// The greetings that an assertion must follow.
    announced_assertions: u64,
    assertion_lines: u64,
    watch: Option<Watch>,
    dir: PathBuf,
    files: [Tail; 2],
}

impl Assertions {
    /// Returns whether no process reported anything about an assertion.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty() && self.unreadable == 0 && self.incomplete == 0
    }

    /// Returns the failures, the earliest first.
    #[must_use]
    pub fn failures(&self) -> Vec<(&Assertion, &AssertionFailure)> {
        let mut failures = Vec::from_iter(self.all.iter().filter_map(|it| Some((it, it.failure.as_ref()?))));
        failures.sort_by_key(|(_, failure)| failure.at_ns);
        failures
    }

    /// Returns the goal of each assertion that should hold at least once, and whether it did.
    pub fn situations(&self) -> impl Iterator<Item = (String, bool)> {
        let is_required = |it: &&Assertion| ["always", "sometimes", "reachable"].contains(&&*it.kind);
        self.all.iter().filter(is_required).map(|it| (it.situation(), it.held > 0 || it.failure.is_some()))
    }
}

impl Assertion {
    /// Starts the name of each of [`Assertions::situations`].
    pub const SITUATION_PREFIX: &str = "assertion ";

    /// Returns the problem that its failure is. The message is always the same, so that a night can group by it.
    #[must_use]
    pub fn problem(&self) -> Problem {
        let Assertion { kind, message, location, .. } = self;
        let verb = if kind == "unreachable" { "unreachable code was reached" } else { "assertion failed" };
        let location = if location.is_empty() { String::new() } else { format!(" ({location})") };
        Problem::new(ProblemKind::Assertion, format!("{verb}: {message}{location}"))
    }

    fn situation(&self) -> String {
        format!("{}{}: {}", Assertion::SITUATION_PREFIX, self.kind, self.message)
    }
}

impl Collector {
    /// Creates a collector that keeps its outlets in `root`, and whose clock began at `origin`.
    pub fn new(root: &Path, origin: Instant) -> anyhow::Result<Collector> {
        Ok(Collector { root: std::path::absolute(root)?, origin, state: Mutex::default() })
    }

    /// Creates an outlet in the directory `group`, for the node or command `name`. A closed collector has none.
    pub fn open(&self, group: &str, name: String, is_node: bool) -> anyhow::Result<Option<Outlet>> {
        let (mut state, parent) = (self.state.locked(), self.root.join(group));
        if state.is_closed {
            return Ok(None);
        }
        let (id, is_new) = (state.next_id, !parent.exists());
        let dir = parent.join(id.to_string());
        let create = || {
            fs::create_dir_all(&dir)?;
            if is_new {
                let script = File::options().create_new(true).write(true).mode(0o755).clone();
                script.open(parent.join(STOP_FAULTS.0))?.write_all(STOP_FAULTS.1.as_bytes())?;
            }
            std::io::Result::Ok(())
        };
        create().with_context(|| format!("create {}", dir.display()))?;
        if id == 0 {
            match AppendOnly::mount(&self.root.join(APPEND_ONLY_DIR)) {
                Ok(files) => state.append_only = Some(files),
                Err(error) => {
                    tracing::debug!("the SDKs get plain files: {error:#}");
                    state.opens = Opens::new(FILES[1]);
                }
            }
        }
        let append_only = state.append_only.as_ref().map(|files| files.add(id, dir.join(FILES[1])));
        let source = Source {
            name,
            group: group.to_owned(),
            is_node,
            watch: state.opens.as_mut().and_then(|opens| opens.watch(&dir)),
            files: FILES.map(|name| Tail::new(dir.join(name), line::BYTES_MAX)),
            dir,
            ..Source::default()
        };
        state.next_id += 1;
        state.open.insert(id, source);
        Ok(Some(Outlet { id, parent, append_only }))
    }

    /// Reads what has been written.
    pub fn poll(&self) {
        let mut state = self.state.locked();
        let mut open = std::mem::take(&mut state.open);
        state.polls += 1;
        if let Some(opens) = &mut state.opens {
            opens.poll();
        }
        let count = if state.polls.is_multiple_of(FULL_POLL_INTERVAL) { usize::MAX } else { RECENT_OUTLETS };
        open.values_mut().rev().take(count).for_each(|source| self.read(&mut state, source, false));
        state.open = open;
    }

    /// Reads the rest of an outlet whose process has ended, and removes it.
    pub fn release(&self, outlet: &Outlet) {
        let mut state = self.state.locked();
        if let Some(mut source) = state.open.remove(&outlet.id) {
            self.read_rest(&mut state, outlet.id, &mut source);
            // A failure only wastes space until the end.
            let _ = fs::remove_dir_all(&source.dir);
        }
    }

    /// Reads the rest of all outlets, removes them, and returns the assertions.
    pub fn close(&self) -> Assertions {
        let mut state = self.state.locked();
        state.is_closed = true;
        for (id, mut source) in std::mem::take(&mut state.open) {
            self.read_rest(&mut state, id, &mut source);
        }
        state.append_only = None;
        state.opens = None;
        let _ = fs::remove_dir_all(&self.root);
        let (mut incomplete, mut first_incomplete) = state.losses.summary();
        // Nothing tells a program without an SDK from one that has reported to the library.
        if state.next_id > 0 && Path::new(SDK_LIBRARY).exists() {
            incomplete = state.next_id;
            first_incomplete =
                Some(format!("an SDK would report to {SDK_LIBRARY}, which could not be hidden"));
        }
        let all = state.by_id.values().cloned().collect();
        Assertions { all, incomplete, first_incomplete, ..state.counts.clone() }
    }

    /// Returns whether an assertion has failed so far.
    pub fn has_failure(&self) -> bool {
        self.poll();
        self.state.locked().by_id.values().any(|assertion| assertion.failure.is_some())
    }

    pub fn setup(&self) -> SetupState {
        self.state.locked().setup
    }

    /// Returns whether a command has asked for a time without faults, and that time lasts.
    pub fn wants_quiet(&self) -> bool {
        self.state.locked().quiet_until > Some(Instant::now())
    }

    fn read_rest(&self, state: &mut State, id: u64, source: &mut Source) {
        if let Some(files) = &state.append_only {
            files.remove(id);
        }
        self.read(state, source, true);
        let opens = state.opens.as_mut().zip(source.watch).map_or(0, |(opens, watch)| opens.take(watch));
        let writers = opens.saturating_sub(source.sdk_file().opens());
        state.losses.examine(source, state.append_only.is_some(), writers);
    }

    fn read(&self, state: &mut State, source: &mut Source, is_last: bool) {
        let Source { name, is_node, language, announced_assertions, assertion_lines, dir, files, .. } =
            source;
        // A container could point the directory at files of the host.
        for file in files.iter_mut().filter(|_| !dir.is_symlink()) {
            file.read(is_last, &mut |bytes| match Line::parse(bytes) {
                Line::Assertion { id, kind, assertion, details } => {
                    let (at_ns, source) = (nanos(self.origin.elapsed()), name.clone());
                    let failure = details.map(|details| AssertionFailure { at_ns, source, details });
                    *assertion_lines += 1;
                    state.add((id, kind), Assertion { failure, ..assertion });
                }
                Line::Unreadable(text) => {
                    state.counts.unreadable += 1;
                    let first = &mut state.counts.first_unreadable;
                    first.get_or_insert_with(|| printable(&format!("{name}: {text}")));
                }
                Line::Sdk { language: own, announces_assertion } => {
                    *language = Some(own);
                    *announced_assertions += u64::from(announces_assertion);
                    state.setup.has_sdk |= *is_node;
                }
                Line::SetupComplete => state.setup.is_complete |= *is_node,
                Line::StopFaults(seconds) => {
                    let until = Instant::now() + Duration::from_secs_f64(seconds.clamp(0.0, 86_400.0));
                    state.quiet_until = state.quiet_until.max(Some(until));
                }
                Line::Other => {}
            });
        }
        // The Go SDK creates its file at once, but introduces itself only with its first assertion.
        state.setup.has_sdk |= *is_node && source.sdk_file().length().is_some();
    }
}

impl State {
    fn add(&mut self, key: (String, &'static str), new: Assertion) {
        let limit = ASSERTIONS_MAX + if new.failure.is_some() { EXTRA_FAILURES_MAX } else { 0 };
        if self.by_id.len() >= limit && !self.by_id.contains_key(&key) {
            self.counts.omitted += 1;
            return;
        }
        let old =
            self.by_id.entry(key).or_insert_with(|| Assertion { held: 0, failure: None, ..new.clone() });
        old.held += new.held;
        if old.failure.is_none() && new.failure.is_some() {
            // Several lines of code may share a message.
            (old.location, old.failure) = (new.location, new.failure);
        }
    }
}

impl Source {
    fn sdk_file(&self) -> &Tail {
        &self.files[1]
    }
}

impl Outlet {
    fn fixed(parent: &Path) -> Outlet {
        Outlet { id: 0, parent: parent.to_owned(), append_only: None }
    }

    pub fn dir(&self) -> PathBuf {
        self.parent.join(self.id.to_string())
    }

    /// Returns the variables of a process that sees the outlet's directories where they are.
    pub fn variables(&self, can_stop_faults: bool) -> Vec<(&'static str, PathBuf)> {
        let file = self.append_only.clone().unwrap_or_else(|| self.dir().join(FILES[1]));
        let mut all = vec![(SDK_FILE_VARIABLE, file), (OUTPUT_DIR_VARIABLE, self.dir())];
        all.extend(can_stop_faults.then(|| (STOP_FAULTS_VARIABLE, self.parent.join(STOP_FAULTS.0))));
        all
    }

    /// Returns the outlet as a container sees it, and the mounts that this needs.
    pub(crate) fn in_container(&self) -> (Outlet, Vec<Mount>) {
        let mount = |source: &Path, target: &str| Mount {
            source: Some(source.to_owned()),
            target: target.into(),
            is_read_only: false,
        };
        let mut outlet = Outlet { id: self.id, parent: CONTAINER_DIR.into(), append_only: None };
        let mut mounts = vec![mount(&self.parent, CONTAINER_DIR)];
        if let Some((dir, name)) =
            self.append_only.as_ref().and_then(|file| file.parent().zip(file.file_name()))
        {
            outlet.append_only = Some(Path::new(CONTAINER_APPEND_ONLY_DIR).join(name));
            mounts.push(mount(dir, CONTAINER_APPEND_ONLY_DIR));
        }
        (outlet, mounts)
    }
}

#[cfg(test)]
mod tests;
