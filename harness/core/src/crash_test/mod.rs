//! Crash tests of a single node: records one workload, builds the disk states that a crash could leave, restarts
//! the server on each, and checks what it serves against what it had acknowledged.
//!
//! ```text
//!   record ─▶ journal, history ─▶ search ─▶ crash ─▶ tester ─▶ recover ─▶ oracle
//!                                   │                   └────▶ findings ─▶ summary
//!                                   └─▶ points, states, damage
//! ```
//!
//! Every start of the server is recorded, so a recovery can be crashed like the first life. Every image is legal
//! under the system's disk model, except those of the optional faults, after which the server may refuse to serve.

mod crash;
mod damage;
mod findings;
mod history;
mod journal;
mod node;
mod oracle;
mod points;
mod problem;
mod record;
mod recover;
mod search;
mod states;
mod summary;
mod tester;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;

use self::findings::{DISK, Finding, KeptState, Needs};
use self::history::History;
use self::node::Node;
use self::oracle::Outcome;
use self::record::{JOURNAL, Recording};
use self::recover::Restart;
use self::search::Search;
use self::summary::RESULT;
pub use self::summary::Summary;
use self::tester::Tester;
use crate::artifacts::Store;
use crate::lab::disk::image::Image;
use crate::plan::{Options, Settings};
use crate::run::interrupt::Interrupt;
use crate::run::progress::Screen;
use crate::system::System;
use crate::workload::recovery::Script;
use crate::workload::registry;
use history::HISTORY;

/// The file of a kept image that holds [`Config::settings_text`].
pub const SETTINGS: &str = "settings";
/// The directory of a test in which the server runs.
const SCRATCH: &str = "scratch";
const INTERRUPTED: &str = "interrupted: stopping the server; interrupt again to exit now";

/// The settings of a crash test.
pub struct Config {
    pub system: Arc<dyn System>,
    pub settings: Settings,
    pub options: Options,
    /// Both of them and the node's arguments, as the `set` lines of a schedule.
    pub settings_text: String,
    pub faults: Vec<Fault>,
    /// The length of the workload.
    pub operations: u64,
    /// The budget. The search ends at either limit.
    pub states: Option<u64>,
    pub time: Option<Duration>,
    /// Whether the search also ends at the first finding.
    pub fail_fast: bool,
    /// Whether crashes begin only once the server has started on its empty directory.
    pub skip_first_start: bool,
    pub recovery_timeout: Option<Duration>,
}

/// What happens to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
#[non_exhaustive]
pub enum Fault {
    /// Kills and power losses. The server must recover
    Power,
    /// One damaged spot in a file. The server may refuse to serve
    Damage,
    /// One failed sync, and a later power loss. The server may refuse to serve
    SyncError,
}

/// A failing image that a test has kept.
pub struct KeptImage {
    dir: PathBuf,
    state: KeptState,
    image: Image,
    history: History,
}

/// Runs a crash test in a new directory below `store`. The process must be inside the sandbox.
pub fn run(config: &Config, store: &Path) -> anyhow::Result<Summary> {
    let (screen, interrupt) = (Screen::new(), Interrupt::watch_with_notice(Arc::default(), INTERRUPTED)?);
    let store = Store::prepare(&store.join("crash-tests"))?;
    let dir = store.create_run(jiff::Zoned::now().datetime(), config.settings.seed)?.path().to_owned();
    let _lock = lock(&dir);
    let mut summary = Summary::new(config, dir.clone());
    let tested = Node::new(config, &dir.join(SCRATCH), interrupt.clone())
        .and_then(|node| record_and_search(config, &node, &screen, &mut summary));
    screen.clear();
    match tested {
        // Error messages refer to the logs in the scratch directory.
        Err(error) if summary.findings.is_empty() && !interrupt.is_requested() => return Err(error),
        Err(error) if !interrupt.is_requested() => {
            screen.say(&format!("error: {}", crate::exit::explain(&error)));
        }
        _ => _ = fs::remove_dir_all(dir.join(SCRATCH)),
    }
    if summary.findings.is_empty() {
        let _ = fs::remove_file(dir.join(JOURNAL));
    }
    summary.classes.tried = summary.classes.seen - summary.classes.untried.len();
    summary.conclude(interrupt.is_requested());
    // A full disk must not hide a finding.
    if let Err(error) = fs::write(dir.join(RESULT), serde_json::to_string_pretty(&summary)? + "\n") {
        screen.say(&format!("warning: {}: {error}", dir.join(RESULT).display()));
    }
    Ok(summary)
}

impl KeptImage {
    /// Reads the directory of a finding.
    pub fn read(config: &Config, dir: &Path) -> anyhow::Result<KeptImage> {
        let (dir, capabilities) = (dir.canonicalize()?, config.system.capabilities());
        let entry = registry::find(&config.options.workload_name(&config.settings), &capabilities)?;
        let (state, disk) = (KeptState::read(&dir)?, dir.join(DISK));
        let image =
            Image::read(&disk, capabilities.disk_model).with_context(|| disk.display().to_string())?;
        let history = History::read(&dir.join(HISTORY), entry.is_key_value())?;
        Ok(KeptImage { dir, state, image, history })
    }

    /// Restarts the server on a copy of the image, and checks it. The process must be inside the sandbox.
    pub fn recheck(self, config: &Config) -> anyhow::Result<Summary> {
        let KeptImage { dir, state, image, history } = self;
        let interrupt = Interrupt::watch_with_notice(Arc::default(), INTERRUPTED)?;
        // The image may contain the path at which it was mounted, so it gets that again if it has not moved.
        let temporary = tempfile::tempdir().context("create a temporary directory")?;
        let locked =
            dir.parent().filter(|test| test.join(JOURNAL).is_file()).and_then(|it| Some((it, lock(it)?)));
        let test = locked.as_ref().map_or(temporary.path(), |(test, _)| test);
        let node = Node::new(config, &test.join(SCRATCH), interrupt.clone())?;
        let script = Script { reads: state.reads.into_iter().map(Into::into).collect(), writes: Vec::new() };
        let restart = Restart {
            node: &node,
            image: &image,
            history: &history,
            script: &script,
            time_ns: state.time_ns,
            is_booted: state.is_booted,
            may_refuse: state.needs.fault() != Fault::Power,
            timeout: config.recovery_timeout.unwrap_or(Duration::from_millis(state.timeout_ms)),
            continues: false,
        };
        let outcome = restart.run("recheck")?.outcome;
        let _ = fs::remove_dir_all(test.join(SCRATCH));
        let mut summary = Summary::new(config, dir);
        (summary.is_recheck, summary.states.tried) = (true, u64::from(!interrupt.is_requested()));
        summary.acknowledged_writes = history.acknowledged(state.time_ns);
        match outcome {
            _ if interrupt.is_requested() => {}
            Outcome::Valid => {}
            Outcome::Refused => summary.states.refused = 1,
            Outcome::Unknown(reason) => {
                summary.note_undecided("checker-gave-up", reason, "record fewer --operations");
            }
            Outcome::Invalid(problem) => {
                summary.states.failed = 1;
                let writes = summary.acknowledged_writes;
                summary.findings.push(Finding::new(problem, &state.class, state.needs, &state.state, writes));
            }
        }
        summary.conclude(interrupt.is_requested());
        Ok(summary)
    }
}

/// Reserves the scratch directory of the test in `dir`, unless it is in use.
fn lock(dir: &Path) -> Option<File> {
    File::open(dir).ok().filter(|file| file.try_lock().is_ok())
}

fn record_and_search(
    config: &Config,
    node: &Node,
    screen: &Screen,
    summary: &mut Summary,
) -> anyhow::Result<()> {
    let dir = summary.dir.clone();
    config.system.save(&dir)?;
    screen.progress(|| "preparing the data directory".to_owned());
    let (recording, mut problem) =
        record::record(node, &node.install()?, (&dir, config.operations), None, screen)?;
    summary.calls = recording.journal.calls();
    summary.acknowledged_writes = recording.history.acknowledged(u64::MAX);
    if node.interrupt.is_requested() {
        return Ok(());
    }
    // The checkers of other workloads need final reads.
    if node.driver.entry.is_key_value()
        && let Outcome::Invalid(found) = oracle::check(&node.driver, &dir.join(HISTORY), u64::MAX)?
    {
        problem = Some(found);
    }
    if let Some(problem) = problem {
        summary.findings.push(Finding::new(
            problem,
            "while recording",
            Needs::NoCrash,
            "no fault was injected",
            summary.acknowledged_writes,
        ));
        return Ok(());
    }
    if !is_testable(&recording, summary) {
        return Ok(());
    }
    let first_start = Duration::from_nanos(recording.booted_ns);
    Search::new(Tester::new((config, node, screen), summary, first_start), recording)?.run()?;
    let hint = "raise --time or --states";
    if summary.classes.seen == 0 {
        summary.note_undecided(
            "no-classes",
            "the recording has nothing that these faults apply to",
            "try other --faults",
        );
    } else if summary.states.with_writes == 0 {
        summary.note_undecided(
            "no-writes-at-risk",
            "no state that was tried had an acknowledged write to lose",
            hint,
        );
    }
    if let count @ 1.. = summary.classes.untried.len()
        && (!config.fail_fast || summary.findings.is_empty())
    {
        summary.note_weakness(
            "untried-classes",
            format!("the budget did not reach {count} of the classes"),
            hint,
        );
    }
    Ok(())
}

/// Returns whether a crash of the recording could show anything, and otherwise notes why not.
fn is_testable(recording: &Recording, summary: &mut Summary) -> bool {
    if summary.calls == 0 {
        let hint = "the server must keep its files in its working directory, {{ dir }}";
        summary.note_undecided("no-calls", "the server changed nothing in its data directory", hint);
    } else if summary.acknowledged_writes == 0 {
        summary.note_undecided(
            "nothing-acknowledged",
            "no write was acknowledged",
            "try `ordeal system check`",
        );
    } else if recording.script.reads.is_empty() {
        let hint = "choose a --workload that reads its state at the end";
        summary.note_undecided("no-final-reads", "the workload has no final reads", hint);
    } else {
        return true;
    }
    false
}
