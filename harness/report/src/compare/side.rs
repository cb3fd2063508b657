//! One side of a comparison: a run, or a test of a Jepsen store.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::bail;
use ordeal_history::display::Status;
use ordeal_output::exit::Cause;
use ordeal_results::artifacts::jepsen::JepsenTest;
use ordeal_results::artifacts::{LogLine, Operations, RunDir, RunOutcome, RunResult, RunState, Start};
use ordeal_system::file::FILE_NAME;

use crate::bands::Band;
use crate::listing::Listing;

/// The recorded data of a run or a test.
pub struct Side {
    pub(super) path: PathBuf,
    /// The directory as its logs name it.
    pub(super) recorded_path: PathBuf,
    pub(super) outcome: RunOutcome,
    pub(super) operations: Operations,
    pub(super) settings: BTreeMap<String, String>,
    /// Identifies the code under test.
    pub(super) build: Option<String>,
    /// The system file with which it ran. It is empty if there was none.
    pub(super) system_file: toml::Table,
    /// Whether its failover time was set. Otherwise `settings` has the one that the run measured, if any.
    pub(super) is_failover_set: bool,
    /// The number of faults of each kind.
    pub(super) faults: BTreeMap<String, usize>,
    pub(super) history: Option<Listing>,
    /// Whether the times of the history are real.
    pub(super) has_times: bool,
    pub(super) logs: Option<Box<dyn Iterator<Item = LogLine>>>,
}

impl Side {
    pub fn of_run(run: &RunDir) -> anyhow::Result<Side> {
        let result = result(run)?;
        let faults =
            result.verified_faults().into_iter().map(|count| (count.kind.to_string(), count.verified));
        let mut side = Side {
            path: run.path().to_owned(),
            recorded_path: run.recorded_path(),
            outcome: result.outcome(),
            operations: result.summary.operations,
            settings: settings(&result),
            build: Start::read(run.path()).and_then(|start| start.build),
            system_file: system_file(run).unwrap_or_default(),
            is_failover_set: is_failover_set(&result),
            faults: faults.collect(),
            history: run.history().exists().then(|| Listing::of_run(run)).transpose()?,
            has_times: true,
            logs: None,
        };
        if !run.logged_nodes().is_empty() {
            side.logs = Some(Box::new(run.named_log_lines(Vec::new(), &run.names())));
        }
        Ok(side)
    }

    /// The verdict is that of Jepsen's own checkers, since the test does not say which model it has.
    pub fn of_jepsen(test: &JepsenTest) -> anyhow::Result<Side> {
        let history = test.history()?;
        let has_history = history.is_some();
        let history = history.unwrap_or_default();
        let mut operations = Operations::default();
        for row in &history.timeline.rows {
            match row.status {
                Status::Ok => operations.completed += 1,
                Status::Failed => operations.failed += 1,
                Status::Unknown => operations.unknown += 1,
            }
        }
        let mut faults = BTreeMap::new();
        for band in Band::of_notes(&history.timeline.faults) {
            // A nemesis with only `:start` and `:stop` does not name its kind.
            let kind = if band.kind == "fault" { "nemesis".to_owned() } else { band.kind };
            *faults.entry(kind).or_default() += 1;
        }
        let logs = test.logs(&history);
        let mut side = Side {
            path: test.path().to_owned(),
            recorded_path: test.path().to_owned(),
            outcome: jepsen_outcome(test.verdict().as_deref()),
            operations,
            settings: test.settings(),
            build: None,
            system_file: toml::Table::new(),
            is_failover_set: false,
            faults,
            history: has_history.then_some(Listing::Rows(history.timeline.rows)),
            has_times: history.has_times,
            logs: None,
        };
        if !logs.nodes().is_empty() {
            side.logs = Some(Box::new(logs.lines(Vec::new())));
        }
        Ok(side)
    }

    /// Adds the contents of its system file to its settings. A parameter has the name by which `--set` knows it.
    pub(super) fn add_system_file(&mut self) {
        let mut table = std::mem::take(&mut self.system_file);
        if let Some(toml::Value::Table(parameters)) = table.remove("parameters") {
            for (name, value) in parameters {
                // Of a list of choices, the first is in effect.
                let value = value.get(0).unwrap_or(&value);
                self.settings.entry(name).or_insert_with(|| plain(value));
            }
        }
        // The directory of the file shows in the commands that depend on it.
        table.remove("here");
        for (key, value) in &table {
            flatten(format!("{FILE_NAME}: {key}"), value, &mut self.settings);
        }
    }

    pub(super) fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }
}

fn jepsen_outcome(verdict: Option<&str>) -> RunOutcome {
    let (exit, title) = match verdict {
        Some("true") => (0, "valid"),
        Some("false") => (Cause::NotLinearizable.code(), "invalid"),
        _ => (Cause::Undecided.code(), "unknown"),
    };
    let headline = match verdict {
        Some(verdict) => format!("Jepsen's checkers said :valid? {verdict}."),
        None => "The test has no readable results.edn.".to_owned(),
    };
    RunOutcome { exit, title: title.to_owned(), headline, history: None, problems: Vec::new() }
}

fn result(run: &RunDir) -> anyhow::Result<RunResult> {
    match run.state()? {
        RunState::Judged(result) => Ok(result.named()),
        RunState::Running => bail!("run {} is still in progress\nhint: wait for it", run.name()),
        RunState::Interrupted => {
            bail!("run {} has no verdict\nhint: `ordeal list` shows the runs that have one", run.name())
        }
    }
}

fn system_file(run: &RunDir) -> Option<toml::Table> {
    std::fs::read_to_string(run.path().join(FILE_NAME)).ok()?.parse().ok()
}

/// Adds a setting for each value that is no table, under its dotted key.
fn flatten(key: String, value: &toml::Value, settings: &mut BTreeMap<String, String>) {
    let Some(table) = value.as_table() else {
        settings.insert(key, plain(value));
        return;
    };
    for (name, inner) in table {
        flatten(format!("{key}.{name}"), inner, settings);
    }
}

fn plain(value: &toml::Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// A run that was given no failover time writes the one that it measured into its schedule, for its replays.
fn is_failover_set(result: &RunResult) -> bool {
    let options = result.dir.read_options().unwrap_or_default();
    let measured_ms = result.coverage.as_ref().and_then(|coverage| coverage.failover_ms);
    let measured = measured_ms.map(|ms| options.speed().to_node(Duration::from_millis(ms)));
    options.failover.is_some() && options.failover != measured
}

/// Returns the settings by the names that they have in the run's schedule.
fn settings(result: &RunResult) -> BTreeMap<String, String> {
    let summary = &result.summary;
    let mut settings = BTreeMap::new();
    let schedule = std::fs::read_to_string(result.dir.schedule()).unwrap_or_default();
    for (name, value) in schedule.lines().filter_map(|line| line.strip_prefix("set ")?.split_once(' ')) {
        let (name, value) = match value.split_once('=') {
            Some(parameter) if name == "set" => parameter,
            _ => (name, value),
        };
        let joined = settings.entry(name.to_owned());
        joined.and_modify(|all: &mut String| all.extend([" ", value])).or_insert_with(|| value.to_owned());
    }
    settings.insert("system".to_owned(), summary.system.clone());
    settings.insert("seed".to_owned(), summary.settings.seed.to_string());
    settings.extend(summary.scenario.clone().map(|name| ("scenario".to_owned(), name)));
    settings
}
