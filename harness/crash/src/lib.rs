//! Crash tests of one server or one command: records it, builds the disk states that a crash could leave, and checks
//! each against what had been acknowledged.
//!
//! ```text
//!   record ─▶ journal, history ─▶ search ─▶ crash ─▶ tester ─▶ runner ─▶ recover ─▶ restart
//!                                   │                   │         └────▶ commands ─▶ shell
//!                                   │                   └─▶ triage ─▶ milder, cause, findings ─▶ kept
//!                                   └─▶ points, names, damage, failing
//!
//!   summary, timeline ─▶ stored ─▶ page ─▶ lanes
//! ```
//!
//! Every program runs in a [`Confinement`], so it changes nothing outside the test.
//! A restart of a server can be recorded too, and crashed like its first life. So can a check (`second`).
//! Every image is legal under the disk
//! model, except those of the optional faults, after which a server may refuse to serve.

#![expect(missing_docs, reason = "private to the workspace")]

mod actions;
mod advice;
mod buffered;
mod cause;
mod commands;
mod crash;
mod damage;
mod failing;
mod findings;
mod journal;
mod kept;
mod lanes;
mod limit;
mod losses;
pub mod masked_image;
mod milder;
mod names;
mod node;
mod page;
mod points;
mod record;
mod recover;
pub mod restart;
mod runner;
mod search;
mod second;
mod shell;
mod stored;
mod summary;
mod terminal;
mod tester;
mod timeline;
mod triage;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::anyhow;
use ordeal_base::text::printable;
use ordeal_cluster::Strays;
use ordeal_cluster::single::NODE;
use ordeal_lab::disk::call::CallKind;
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::{DiskModel, self_test};
use ordeal_lab::machine::Confinement;
pub use ordeal_lab::machine::Outside;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::progress::Screen;
use ordeal_output::secrets;
use ordeal_plan::flags::{self, FlagValue};
use ordeal_plan::{Options, Settings};
use ordeal_results::artifacts::{RunsDir, Start, withheld};
use ordeal_system::System;

pub use self::commands::{COMMANDS, Commands};
use self::findings::Finding;
pub use self::findings::Needs;
pub use self::kept::{IMAGE_PARTS, KeptImage, RECORDING_LOG};
use self::limit::Limit;
use self::record::{JOURNAL, Recording};
use self::runner::Runner;
use self::search::Search;
pub use self::stored::{CRASH_TESTS, StoredTest};
pub use self::summary::Summary;
use self::tester::{TIMEOUT_MAX, Tester};
use self::timeline::Excerpt;
use crate::restart::history::HISTORY;
use crate::restart::{Recovered, Restart, oracle};

/// The file of a kept image that holds [`Server::settings_text`].
pub const SETTINGS: &str = "settings";
/// The directory of a test in which the program runs.
const SCRATCH: &str = "scratch";
const INTERRUPTED: &str = "interrupted: stopping the program; interrupt again to exit now";
const COMMAND_FILES_HINT: &str =
    "the commands must keep their files in the working directory, $HOME or $TMPDIR";
const SERVER_FILES_HINT: &str = "the server must keep its files in its working directory, {{ dir }}";

/// Each worker holds its own copy of a server in memory.
const WORKERS_MAX: usize = 16;

/// The settings of a crash test.
pub struct Config {
    pub program: Program,
    pub seed: u64,
    pub faults: Vec<Fault>,
    /// The budget. The search ends at either limit.
    pub states: Option<u64>,
    pub time: Option<Duration>,
    /// Whether the search also ends at the first finding.
    pub fail_fast: bool,
    pub recovery_timeout: Option<Duration>,
    /// The number of jobs of a night, among which the cores are divided.
    pub jobs: usize,
    /// Collects the paths outside the test that its programs try to change.
    pub outside: Outside,
}

/// The program under test.
pub enum Program {
    Server(Box<Server>),
    Commands(Commands),
}

/// A server and its workload.
pub struct Server {
    pub system: Arc<dyn System>,
    pub settings: Settings,
    pub options: Options,
    /// Both of them and the node's arguments, as the `set` lines of a schedule.
    pub settings_text: String,
    /// The length of the workload.
    pub operations: u64,
    /// Whether crashes begin only once the server has started on its empty directory.
    pub skip_first_start: bool,
}

/// What happens to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// Kills and power losses. The server must recover
    Power,
    /// One damaged spot in a file. The server may refuse to serve
    Damage,
    /// One failed sync, and a later power loss. The server may refuse to serve
    SyncError,
    /// One failed write. The server may refuse to serve
    WriteError,
    /// A disk that becomes full. With space again, the server must recover
    Full,
    /// Only kills, for a program that does not promise to survive a power loss
    Kill,
}

impl FlagValue for Fault {
    fn values(&self) -> Vec<String> {
        flags::variant(self)
    }
}

impl Fault {
    fn is_crash(self) -> bool {
        matches!(self, Fault::Kill | Fault::Power)
    }

    fn allows_refusal(self) -> bool {
        !self.is_crash() && self != Fault::Full
    }

    fn can_hit(self, call: CallKind) -> bool {
        match self {
            Fault::SyncError => call == CallKind::Sync,
            Fault::WriteError => call == CallKind::Write,
            Fault::Full => matches!(call, CallKind::Write | CallKind::Allocate | CallKind::Mkdir),
            Fault::Kill | Fault::Power | Fault::Damage => false,
        }
    }
}

impl Program {
    fn server(&self) -> Option<&Server> {
        if let Program::Server(server) = self { Some(server) } else { None }
    }

    fn disk_model(&self) -> DiskModel {
        match self {
            Program::Server(server) => server.system.capabilities().disk_model,
            Program::Commands(commands) => commands.disk,
        }
    }

    fn save(&self, dir: &Path) -> anyhow::Result<()> {
        match self {
            Program::Server(server) => server.system.save(dir),
            Program::Commands(commands) => commands.save(dir),
        }
    }
}

/// Runs a crash test in a new directory below `store`. The process must be inside the sandbox.
pub fn run(config: &Config, store: &Path) -> anyhow::Result<Summary> {
    let (screen, interrupt) = (Screen::new(), Interrupt::watch_with_notice(Arc::default(), INTERRUPTED)?);
    let store = RunsDir::prepare(&store.join(CRASH_TESTS))?;
    let build = config.program.server().and_then(|server| server.system.build());
    let now = jiff::ZonedDateTime::now();
    let dir = store.create_run(now.datetime(), config.seed)?.path().to_owned();
    let _lock = lock(&dir);
    let mut summary = Summary::new(config, dir.clone());
    Start::new(now.timestamp(), summary.system.clone(), build).write(&dir)?;
    let tested = record_and_search((config, &screen, &interrupt), &mut summary);
    screen.clear();
    StoredTest::at(&dir).clear_progress();
    let note_limit = |limit: Limit| summary.note_undecided(limit::KIND, limit.reason, limit::HINT);
    let tested = tested.or_else(|error| error.downcast().map(note_limit));
    let share = || {
        let test = StoredTest::at(&dir);
        let mut files = test.foreign_files();
        files.retain(|file| withheld::has_secret(&dir, file));
        let shared =
            withheld::withhold(&dir, &files).and_then(|moved| Ok(withheld::share(&dir).map(|()| moved)?));
        shared.unwrap_or_else(|error| {
            screen.say(&format!("error: {}", ordeal_output::exit::explain(&error)));
            None
        })
    };
    match tested {
        // Error messages refer to the logs in the scratch directory.
        Err(error) if summary.findings.is_empty() && !interrupt.is_requested() => {
            let error = name_outside(error, &config.outside);
            StoredTest::at(&dir).note_error(&error);
            share();
            return Err(error);
        }
        Err(error) if !interrupt.is_requested() => {
            screen.say(&format!("error: {}", ordeal_output::exit::explain(&error)));
        }
        _ => _ = fs::remove_dir_all(dir.join(SCRATCH)),
    }
    if summary.findings.is_empty() {
        let _ = fs::remove_file(dir.join(JOURNAL));
    }
    summary.withheld = share();
    summary.classes.tried = summary.classes.seen - summary.classes.untried.len();
    summary.outside = masked(&config.outside.paths());
    summary.conclude(interrupt.is_requested());
    // A full disk must not hide a finding.
    if let Err(error) = stored::save(&mut summary) {
        screen.say(&format!("warning: {error:#}"));
    }
    Ok(summary)
}

/// Calls `work`, whose programs can change no file. The process must be inside the sandbox.
pub fn confined<T: Send>(
    outside: &Outside,
    work: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<T> {
    Confinement::new(outside).run(work).map_err(|error| name_outside(error, outside))
}

/// Adds the paths outside the test to an error, since a program may have failed for want of them.
fn name_outside(error: anyhow::Error, outside: &Outside) -> anyhow::Error {
    let paths = masked(&outside.paths());
    if paths.is_empty() {
        return error;
    }
    anyhow!(
        "{}\nhint: a crash test changes no real file and reaches no real socket; it left untouched: {}",
        ordeal_output::exit::explain(&error),
        summary::listed_up_to(paths.iter(), summary::OUTSIDE_SHOWN)
    )
}

fn masked(paths: &[String]) -> Vec<String> {
    paths.iter().map(|path| secrets::mask(path).into_owned()).collect()
}

/// Reserves the scratch directory of the test in `dir`, unless it is in use.
fn lock(dir: &Path) -> Option<File> {
    File::open(dir).ok().filter(|file| file.try_lock().is_ok())
}

/// Tests the simulated disk, and prepares the directory in which the program runs.
fn prepare<'a>(config: &'a Config, scratch: &Path, interrupt: &Interrupt) -> anyhow::Result<Runner<'a>> {
    self_test::prove(&scratch.join("self-test"))?;
    Runner::new(config, scratch, interrupt)
}

fn record_and_search(context: (&Config, &Screen, &Interrupt), summary: &mut Summary) -> anyhow::Result<()> {
    let ((config, screen, interrupt), dir) = (context, summary.dir.clone());
    let scratch = dir.join(SCRATCH);
    let runner = prepare(config, &scratch, interrupt)?;
    config.program.save(&dir)?;
    screen.progress(|| "preparing the data directory".to_owned());
    let installed = runner.install()?;
    let began = SystemTime::now();
    let (mut recording, mut problem) = runner.record(&installed, &dir, None, screen)?;
    describe_recording(config, &recording, summary)?;
    if interrupt.is_requested() {
        return Ok(());
    }
    let first_start = match &runner {
        Runner::Commands(_) => check_both_ends(&runner, &mut recording, config)?,
        Runner::Server(node) => {
            let check = || oracle::violation_while_recording(&node.driver, &dir.join(HISTORY));
            problem = node.confinement.run(check)?.or(problem);
            Duration::from_nanos(recording.booted_ns)
        }
    };
    if let Some(problem) = problem {
        if !recording.unsupported.is_empty() {
            return Err(limit::blame(anyhow!("{}", problem.text), recording.unsupported));
        }
        let writes = summary.acknowledged_writes;
        let state = "no fault was injected";
        summary.findings.push(Finding::new(
            problem,
            findings::WHILE_RECORDING,
            Needs::NoCrash,
            state,
            writes,
        ));
        return Ok(());
    }
    if !is_testable(config, &recording, summary) {
        return Ok(());
    }
    if let Some(path) = stray_with_data(&runner, &recording, config, began + first_start)? {
        let reason = format!(
            "a restart reads {}, which no crash can reach",
            printable(&secrets::mask(&path.to_string_lossy()))
        );
        summary.note_undecided("outside-data", reason, SERVER_FILES_HINT);
        return Ok(());
    }
    if depends_on_outside(&runner, &recording, config)? {
        let reason = "the server fails to restart even without a crash, once its files elsewhere are gone";
        summary.note_undecided("outside-data", reason, SERVER_FILES_HINT);
        return Ok(());
    }
    let search = Search::new(Tester::new(context, &recording, summary, first_start))?;
    // A worker also waits, for mounts and for a server's start.
    let jobs = config.jobs.max(1);
    let wanted =
        (std::thread::available_parallelism().map_or(1, usize::from) * 3 / 2 / jobs).clamp(1, WORKERS_MAX);
    let workers = config.states.and_then(|it| usize::try_from(it).ok()).map_or(wanted, |it| it.min(wanted));
    let work = |runner: &Runner<'_>, is_first| search.work(runner, &scratch, is_first);
    let exhausted = runner.in_parallel((config, &scratch, interrupt), workers - 1, work)?;
    drop(search);
    summary.exhausted = !exhausted.contains(&false);
    note_gaps(config, &recording, summary);
    let is_passing = summary.findings.is_empty() && !interrupt.is_requested();
    if is_passing && config.program.server().is_none() && config.faults.iter().any(|it| it.is_crash()) {
        let timeout = config.recovery_timeout.unwrap_or(TIMEOUT_MAX);
        if buffered::has_held_lines_back(&runner, &recording, timeout)? {
            let reason =
                "--run printed the lines of several steps at once, so no crash between them had one to lose";
            let hint = "flush each line, and print one line for steps that are acknowledged together";
            summary.note_undecided("no-writes-at-risk", reason, hint);
        }
    }
    summary.note_searched();
    Ok(())
}

/// Notes what the recording shows by itself.
fn describe_recording(config: &Config, recording: &Recording, summary: &mut Summary) -> anyhow::Result<()> {
    let is_server = config.program.server().is_some();
    summary.calls = recording.journal.calls();
    summary.acknowledged_writes = recording.history.acknowledged(u64::MAX);
    summary.never_synced =
        losses::never_synced(recording)?.iter().map(|path| advice::user_path(path, is_server)).collect();
    let point = recording.journal.entries().len();
    summary.timeline =
        Excerpt { recording, is_server, point, time_ns: u64::MAX, lost: BTreeSet::new(), focus: vec![1] }
            .timeline();
    let outside = masked(&config.outside.lasting_paths());
    if !outside.is_empty() {
        let files = summary::listed(outside.iter());
        let reason = format!("writes outside the simulated disk were not kept, and so not tested: {files}");
        // Only a server can show, by a restart without those files, that they hold none of its data.
        if is_server {
            summary.note_weakness("outside-writes", reason, SERVER_FILES_HINT);
        } else {
            summary.note_undecided("outside-data", reason, COMMAND_FILES_HINT);
        }
    }
    Ok(())
}

/// Returns whether a server needs what it wrote outside its disk. No state has that, so each would seem to lose data.
fn depends_on_outside(runner: &Runner<'_>, recording: &Recording, config: &Config) -> anyhow::Result<bool> {
    if config.program.server().is_none() || config.outside.lasting_paths().is_empty() {
        return Ok(false);
    }
    Ok(matches!(restart_at_end(runner, recording, config)?, Recovered::Invalid(_)))
}

/// Returns a file beside the server's disk in which it keeps data. Every state would find that whole.
fn stray_with_data(
    runner: &Runner<'_>,
    recording: &Recording,
    config: &Config,
    serving_since: SystemTime,
) -> anyhow::Result<Option<PathBuf>> {
    let Runner::Server(node) = runner else { return Ok(None) };
    let mut strays = Strays::default();
    strays.watch(node.system(), &node.driver.dir, NODE, Vec::new(), serving_since);
    if strays.is_watching() {
        restart_at_end(runner, recording, config)?;
    }
    Ok(strays.data_file())
}

/// Restarts the server on the disk that it has left.
fn restart_at_end(runner: &Runner<'_>, recording: &Recording, config: &Config) -> anyhow::Result<Recovered> {
    let end = recording.journal.entries().len();
    let timeout = config.recovery_timeout.unwrap_or(TIMEOUT_MAX);
    let restart =
        Restart::new(&recording.history, &recording.script, recording.journal.time_ns(end), timeout);
    Ok(runner.restart(&recording.journal.image(end)?, restart, "control")?.outcome)
}

/// Runs the check before and after the recorded command, and returns the longer time.
fn check_both_ends(
    runner: &Runner<'_>,
    recording: &mut Recording,
    config: &Config,
) -> anyhow::Result<Duration> {
    let ends =
        [(recording.without_crash()?, "after --run"), ((recording.journal.image(0)?, 0), "before --run")];
    let mut longest = Duration::ZERO;
    // A run that was stopped has been crashed.
    for ((image, time_ns), moment) in &ends[usize::from(recording.journal.is_cut_short())..] {
        let timeout = config.recovery_timeout.unwrap_or(TIMEOUT_MAX);
        let restart = Restart::new(&recording.history, &recording.script, *time_ns, timeout);
        let since = Instant::now();
        recording.unsupported.extend(check_without_crash(runner, image, restart, moment)?);
        longest = longest.max(since.elapsed());
    }
    Ok(longest)
}

/// Requires that the check passes, and returns the unsupported calls that it has done without.
fn check_without_crash(
    runner: &Runner<'_>,
    image: &Image,
    restart: Restart<'_>,
    moment: &str,
) -> anyhow::Result<BTreeSet<&'static str>> {
    let recovery = runner.restart(image, restart, "control")?;
    let Recovered::Invalid(problem) = recovery.outcome else { return Ok(recovery.unsupported) };
    let hint = "hint: the check must accept the files before and after --run; it reads the lines that were printed by then on stdin. \
                It starts in a new directory, so name a script of yours as \"$ORDEAL_HERE/NAME\"";
    Err(limit::blame(
        anyhow!("--check fails without a crash, {moment}: {}\n{hint}", problem.text),
        recovery.unsupported,
    ))
}

/// Notes what the search has not covered.
fn note_gaps(config: &Config, recording: &Recording, summary: &mut Summary) {
    let hint = "raise --time or --states";
    if summary.classes.seen == 0 {
        let reason = "the recording has nothing that these faults apply to";
        summary.note_undecided("no-classes", reason, "try other --faults");
    } else if summary.states.with_writes == 0
        && summary.acknowledged_writes > 0
        && config.faults.iter().any(|it| config.program.server().is_some() || it.is_crash())
    {
        let reason = "no state that was tried had an acknowledged write to lose";
        summary.note_undecided("no-writes-at-risk", reason, hint);
    }
    if let count @ 1.. = summary.classes.untried.len()
        && (!config.fail_fast || summary.findings.is_empty())
    {
        let reason = format!("the budget did not reach {count} of the classes");
        summary.note_weakness("untried-classes", reason, hint);
    }
    if recording.journal.is_cut_short() {
        let reason = "the recording was stopped at its limit of time or size";
        summary.note_weakness("cut-short", reason, "let the program do less");
    }
    if config.faults.contains(&Fault::SyncError) && config.program.disk_model() == DiskModel::Ext4 {
        let reason = "the ext4 model lets a later sync save the data of a failed one, which Linux does not";
        summary.note_weakness("lenient-syncs", reason, "repeat the test with --set disk=strict");
    }
    if recording.misses_syncs {
        let reason = "`sync` and `syncfs` had no effect, because this kernel or container refuses seccomp notifications";
        summary.note_weakness("syncs-not-seen", reason, "a finding counts only if the program uses neither");
    }
}

/// Returns whether a crash of the recording could show anything, and otherwise notes why not.
fn is_testable(config: &Config, recording: &Recording, summary: &mut Summary) -> bool {
    let (kind, reason, hint) = if config.program.server().is_none() {
        if summary.calls > 0 {
            return true;
        }
        ("no-calls", "--run changed nothing on the simulated disk", COMMAND_FILES_HINT)
    } else if recording.journal.time_ns(usize::MAX) < recording.booted_ns {
        let hint = "create the files in an [[init]] step, or make them smaller";
        ("cut-short", "the first start wrote more than Ordeal records", hint)
    } else if summary.calls == 0 {
        ("no-calls", "the server changed nothing in its data directory", SERVER_FILES_HINT)
    } else if summary.acknowledged_writes == 0 {
        ("nothing-acknowledged", "no write was acknowledged", "try `ordeal system check`")
    } else if recording.script.reads.is_empty() {
        let hint = "choose a --workload that reads its state at the end";
        ("no-final-reads", "the workload has no final reads", hint)
    } else {
        return true;
    };
    summary.note_undecided(kind, reason, hint);
    false
}
