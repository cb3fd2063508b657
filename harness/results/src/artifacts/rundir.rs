//! Reads and writes the files of one run.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use ordeal_base::files;
use ordeal_lab::router;
use ordeal_lab::router::NetworkCounts;
use ordeal_plan::{Options, Plan, Schedule};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::workload::WorkloadRecord;
use super::{Event, Requirement, Results, RunResult, StoreError, Summary, read_events};

pub(super) const PLAN: &str = "plan.json";
const SCHEDULE: &str = "schedule";
const SHRUNK: &str = "shrunk";
const REQUIRE: &str = "require.json";
const HISTORY: &str = "history.jsonl";
pub(super) const EVENTS: &str = "events.jsonl";
const VERDICT: &str = "verdict.json";
const OBSERVATIONS: &str = "observations.jsonl";
const NETWORK: &str = "network.json";
const RESULTS: &str = "results.json";
const WORKLOAD: &str = "workload.json";
const REPORT: &str = "report.html";
const NODES: &str = "nodes";
const STOPPED: &str = "stopped";

/// The directory of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunDir {
    path: PathBuf,
}

/// The state of a run.
#[derive(Debug, Clone)]
pub enum RunState {
    /// The run is in progress.
    Running,
    /// The harness exited before it reached a verdict.
    Interrupted,
    /// The run has a verdict.
    Judged(Box<RunResult>),
}

impl RunDir {
    /// The subdirectory with the disks and the logs of a failure that the audit has found.
    pub const CRASH_STATE: &str = "crash-state";

    pub fn new(path: PathBuf) -> Self {
        RunDir { path }
    }

    /// Returns the path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the name of the run.
    #[must_use]
    pub fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Returns the path of the history.
    #[must_use]
    pub fn history(&self) -> PathBuf {
        self.path.join(HISTORY)
    }

    /// Returns the path of the event log.
    #[must_use]
    pub fn events(&self) -> PathBuf {
        self.path.join(EVENTS)
    }

    /// Returns the path of the HTML report.
    #[must_use]
    pub fn report(&self) -> PathBuf {
        self.path.join(REPORT)
    }

    /// Returns the directory that has a subdirectory for each node.
    #[must_use]
    pub fn nodes(&self) -> PathBuf {
        self.path.join(NODES)
    }

    /// Returns the directory of the diagnostics that are saved when a run is stopped at a violation.
    #[must_use]
    pub fn stopped(&self) -> PathBuf {
        self.path.join(STOPPED)
    }

    /// Reads the plan.
    ///
    /// # Errors
    /// If the file is missing or damaged.
    pub fn read_plan(&self) -> Result<Plan, StoreError> {
        read_json(&self.path.join(PLAN))
    }

    /// Writes the plan.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_plan(&self, plan: &Plan) -> Result<(), StoreError> {
        write_json(&self.path.join(PLAN), plan)
    }

    /// Returns the path of the history of a workload that ran beside the run's own.
    pub fn companion_history(&self, workload: &str) -> PathBuf {
        self.path.join(format!("history-{workload}.jsonl"))
    }

    /// Reads `workload.json`. Scenarios and runs of earlier releases have none.
    pub fn read_workload(&self) -> Result<Option<WorkloadRecord>, StoreError> {
        let path = self.path.join(WORKLOAD);
        let Some(record) = path.exists().then(|| read_json::<WorkloadRecord>(&path)).transpose()? else {
            return Ok(None);
        };
        record.validate().map_err(|reason| StoreError::Damaged { path, reason })?;
        Ok(Some(record))
    }

    pub fn write_workload(&self, record: &WorkloadRecord) -> Result<(), StoreError> {
        write_json(&self.path.join(WORKLOAD), record)
    }

    /// Returns whether a router carried the run's messages, as it does for Maelstrom nodes.
    #[must_use]
    pub fn is_routed(&self) -> bool {
        self.path.join(router::journal::FILES[0]).exists()
    }

    /// Returns the path of the schedule for `ordeal run --schedule`. It holds the planned faults during the
    /// run, and the actual ones afterwards.
    #[must_use]
    pub fn schedule(&self) -> PathBuf {
        self.path.join(SCHEDULE)
    }

    /// Writes the schedule, with `remark` as a comment.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_schedule(&self, schedule: &Schedule, remark: &str) -> Result<(), StoreError> {
        self.write_annotated(&self.schedule(), schedule, remark)
    }

    /// Reads the options from the run's schedule. A run without a schedule has the defaults.
    ///
    /// # Errors
    /// If the schedule is unreadable or invalid.
    pub fn read_options(&self) -> Result<Options, StoreError> {
        let path = self.schedule();
        if !path.exists() {
            return Ok(Options::default());
        }
        let text = fs::read_to_string(&path).map_err(|source| StoreError::io(&path, source))?;
        let parsed = text.parse::<Schedule>().map(|schedule| schedule.options);
        parsed.map_err(|error| StoreError::Damaged { path, reason: error.to_string() })
    }

    /// Returns the path of the shortest known schedule that fails in the same way.
    #[must_use]
    pub fn shrunk(&self) -> PathBuf {
        self.path.join(SHRUNK)
    }

    /// Writes the shrunk schedule, with `remark` as a comment.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_shrunk(&self, schedule: &Schedule, remark: &str) -> Result<(), StoreError> {
        self.write_annotated(&self.shrunk(), schedule, remark)
    }

    fn write_annotated(&self, path: &Path, schedule: &Schedule, remark: &str) -> Result<(), StoreError> {
        let remark = remark.replace('\n', "\n# ");
        let text = self.names().annotate(&schedule.to_string());
        write_atomically(path, format!("# {remark}\n{text}").as_bytes())
    }

    /// Reads the availability requirements. A missing file means that there are none.
    pub fn read_requirements(&self) -> Result<Vec<Requirement>, StoreError> {
        let path = self.path.join(REQUIRE);
        if path.exists() { read_json(&path) } else { Ok(Vec::new()) }
    }

    /// Writes the availability requirements, if there are any.
    pub fn write_requirements(&self, limits: &[Requirement]) -> Result<(), StoreError> {
        if limits.is_empty() {
            return Ok(());
        }
        write_json(&self.path.join(REQUIRE), &Vec::from_iter(limits.iter().map(Requirement::to_string)))
    }

    /// Reads the event log, ignoring a torn last line.
    ///
    /// # Errors
    /// If the file is missing, or damaged before its last line.
    pub fn read_events(&self) -> Result<Vec<Event>, StoreError> {
        read_events(&self.events())
    }

    /// Returns the state of the run. A summary names the directory in which the run is now.
    ///
    /// # Errors
    /// If the verdict cannot be parsed.
    pub fn state(&self) -> Result<RunState, StoreError> {
        let verdict = self.path.join(VERDICT);
        if verdict.exists() {
            let json = fs::read(&verdict).map_err(|source| StoreError::io(&verdict, source))?;
            let result = RunResult::parse_in(self, &json)
                .map_err(|error| StoreError::Damaged { path: verdict, reason: error.to_string() })?;
            return Ok(RunState::Judged(Box::new(result)));
        }
        // A live run holds the lock on its event log.
        let alive = File::open(self.events())
            .is_ok_and(|file| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)));
        Ok(if alive { RunState::Running } else { RunState::Interrupted })
    }

    /// Returns the directory in which the run was recorded, which its logs may name.
    #[must_use]
    pub fn recorded_path(&self) -> PathBuf {
        let summary = read_json::<Summary>(&self.path.join(VERDICT));
        summary.map_or_else(|_| self.path.clone(), |summary| summary.dir.into())
    }

    /// Writes the verdict.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_result(&self, result: &RunResult) -> Result<(), StoreError> {
        write_json(&self.path.join(VERDICT), &result.json())
    }

    pub fn observations(&self) -> PathBuf {
        self.path.join(OBSERVATIONS)
    }

    pub fn write_observations(&self, lines: &[u8]) -> Result<(), StoreError> {
        let path = self.observations();
        fs::write(&path, lines).map_err(|error| StoreError::io(&path, error))
    }

    /// Reads the router's counts. Only a Maelstrom test has them.
    pub(crate) fn read_network_counts(&self) -> Option<NetworkCounts> {
        read_json(&self.path.join(NETWORK)).ok()
    }

    pub fn write_network_counts(&self, counts: &NetworkCounts) -> Result<(), StoreError> {
        write_json(&self.path.join(NETWORK), counts)
    }

    /// Reads the metrics of a Maelstrom test.
    pub(crate) fn read_results(&self) -> Option<Results> {
        read_json(&self.path.join(RESULTS)).ok()
    }

    pub(crate) fn write_results(&self, results: &Results) -> Result<(), StoreError> {
        write_json(&self.path.join(RESULTS), results)
    }

    /// Writes the report.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_report(&self, html: &str) -> Result<(), StoreError> {
        write_atomically(&self.report(), html.as_bytes())
    }

    /// Removes the data directories of all nodes; their logs stay.
    pub fn drop_data(&self) {
        for entry in fs::read_dir(self.nodes()).into_iter().flatten().flatten() {
            // A failure to remove it only wastes space.
            for name in ["data", "data.before", "data.older", "data.newest"] {
                let _ = fs::remove_dir_all(entry.path().join(name));
            }
        }
    }
}

/// Returns the last `bytes_max` bytes of a file, or all of a shorter one.
///
/// # Errors
/// If the file cannot be read.
pub fn tail(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(bytes_max)))?;
    let mut bytes = Vec::new();
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, StoreError> {
    let bytes = fs::read(path).map_err(|source| StoreError::io(path, source))?;
    serde_json::from_slice(&bytes)
        .map_err(|error| StoreError::Damaged { path: path.to_owned(), reason: error.to_string() })
}

pub(super) fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<(), StoreError> {
    let mut bytes = serde_json::to_vec_pretty(value).expect("our types always have a JSON form");
    bytes.push(b'\n');
    write_atomically(path, &bytes)
}

/// Writes a temporary file and renames it, so that readers never see a partial file.
fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    files::replace(path, bytes, files::ORDINARY).map_err(|source| StoreError::io(path, source))
}
