//! Run directories. Files are written as the run proceeds, so a killed harness leaves a readable prefix.
//!
//! The event log is locked while the run is alive, and `verdict.json` is written last, by rename.
//! docs/verdicts.md lists the files that a user reads. The others are:
//!
//! ```text
//!   start.json                                 when it began, and the system with its build
//!   plan.json, names.json                      the plan, and the names of the nodes
//!   workload.json, jobs.json, effects.jsonl    how the history is checked, and the jobs that ran
//!   observations.jsonl, stalls.jsonl           the nodes' events, and the function stalls
//!   problems.json, warnings.json               what failed, and what did not decide the run
//!   coverage.json, availability.json           what was tested, and the metrics of each fault
//!   require.json, reproduction.json            the limits of `--require`, and the rates of replays
//!   diagnostics.json, stopped/                 the nodes' state after a failure, or at a violation
//!   withheld.json                              the files with secrets, and where they are now
//!   shrunk-run/, speed-1/                      a failing run of the shrunk schedule; replays in real time
//!   nodes/NODE/log, log.times                  a node's output, and the arrival time of each line
//! ```

mod availability;
mod coverage;
mod diagnosis;
mod diagnostics;
mod events;
pub mod fault_log;
mod fault_table;
mod hint;
mod incidents;
pub mod jepsen;
pub mod jobs;
pub mod logs;
mod maelstrom;
mod measure;
mod names;
mod night_groups;
mod problems;
mod reproduction;
pub mod require;
pub mod result;
mod rundir;
mod running;
mod shrunk_run;
mod speed;
mod split_availability;
mod stalls;
mod start;
mod stop;
mod stored_result;
mod summary;
mod warnings;
pub mod withheld;
pub mod workload;

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub use self::availability::{
    Availability, FaultUnavailability, KindUnavailability, Metric, Unavailability, Wait, percent,
};
pub use self::coverage::{
    ActionCount, AuditCounts, CommandCounts, Coverage, EpisodeSpan, EventCount, StateCount, Weakness,
};
pub(crate) use self::diagnosis::DIAGNOSIS_VERSION;
pub use self::diagnosis::{Diagnosis, Effect, Observation, RareLine, RunCounts, UnsyncedLoss};
pub use self::events::{Event, EventLog, FaultSpan, read_events, spans};
pub use self::fault_table::{FaultCell, FaultTable};
pub use self::hint::{Hint, Suggestion};
pub use self::incidents::{Incident, IncidentKind};
pub use self::logs::LogLine;
pub use self::maelstrom::{Net, OkFraction, Results, SetResults};
pub use self::measure::{FrameCounts, KindCount, Measure, WireCounts};
pub use self::names::{named_diagnosis, named_events, named_incident, named_problem};
pub use self::night_groups::NIGHT_REPORT;
pub(crate) use self::problems::{anomaly_problem, further_anomaly_problem};
pub use self::reproduction::Reproduction;
pub use self::require::{Requirement, RequirementError};
pub use self::result::{RunOutcome, RunResult};
pub use self::rundir::{RunDir, RunState, tail};
pub use self::running::RunningCluster;
pub use self::shrunk_run::{Reduction, SHRUNK_RUN};
pub use self::speed::{RealTimeReplay, Recurrence, SpeedRecord};
pub use self::split_availability::{SplitAvailability, SplitMetrics};
pub use self::stalls::{Stall, StallCounts};
pub use self::start::Start;
pub use self::stop::Stop;
pub use self::summary::{
    AnomalyRecord, FaultCount, Finding, Latency, Operations, RunVerdict, SUMMARY_VERSION, Summary,
};
pub use self::warnings::{Warning, WarningKind};

/// The free space that a run needs: a history of 30 s, a report, and the logs of a few nodes.
pub(crate) const FREE_BYTES_MIN: u64 = 64 << 20;

/// The highest suffix for runs that start in the same second with the same seed.
const SAME_NAME_MAX: u32 = 1_000;

/// The name of the link to the newest run. Replays do not move it.
pub const LATEST: &str = "latest";

/// A directory of runs.
#[derive(Debug, Clone)]
pub struct RunsDir {
    dir: PathBuf,
}

/// An error in accessing a store or a run.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An I/O error.
    #[error("{path}: {source}\nhint: {hint}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
        /// Advice for the user.
        hint: String,
    },
    /// The disk has too little free space.
    #[error(
        "{path}: {free_bytes} bytes are free, a run needs {FREE_BYTES_MIN}\nhint: free some space, or use --store DIR on another disk"
    )]
    Full {
        /// The store.
        path: PathBuf,
        /// The free space.
        free_bytes: u64,
    },
    /// No such run.
    #[error(
        "no run `{name}` in {store}\nhint: `ordeal list` shows the stored runs, and `ordeal run` creates one"
    )]
    NoRun {
        /// The requested name.
        name: String,
        /// The store that was searched.
        store: PathBuf,
    },
    /// A file of a run cannot be parsed.
    #[error("{path}: {reason}\nhint: the run is damaged, or was written by another version of Ordeal")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The parse error.
        reason: String,
    },
}

impl StoreError {
    pub fn io(path: &Path, source: io::Error) -> Self {
        let hint = match source.kind() {
            io::ErrorKind::PermissionDenied => "use --store DIR with a writable directory",
            io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
                "use --store DIR with a directory, or with a path that does not exist yet"
            }
            io::ErrorKind::StorageFull => "free some space, or use --store DIR on another disk",
            io::ErrorKind::NotFound => "check the path; `ordeal list` shows the stored runs",
            _ => "check that the disk is healthy, or use --store DIR on another one",
        };
        StoreError::Io { path: path.to_owned(), source, hint: hint.to_owned() }
    }
}

impl RunsDir {
    /// Opens a store for reading. It need not exist.
    #[must_use]
    pub fn at(dir: &Path) -> Self {
        RunsDir { dir: dir.to_owned() }
    }

    /// Opens a store for writing, creating it if necessary.
    ///
    /// # Errors
    /// If the store cannot be created, or has too little free space for a run.
    pub fn prepare(dir: &Path) -> Result<Self, StoreError> {
        fs::create_dir_all(dir).map_err(|source| StoreError::io(dir, source))?;
        let dir = dir.canonicalize().map_err(|source| StoreError::io(dir, source))?;
        let stat = nix::sys::statvfs::statvfs(&dir).map_err(|errno| StoreError::io(&dir, errno.into()))?;
        check_free_space(&dir, stat.blocks_available().saturating_mul(stat.fragment_size()))?;
        Ok(RunsDir { dir })
    }

    /// Creates the directory of a new run under an unused name, and points `latest` at it. Only its owner can open it
    /// until [`withheld::share`].
    ///
    /// # Errors
    /// If the directory or the link cannot be created.
    pub fn create_run(&self, started: jiff::civil::DateTime, seed: u64) -> Result<RunDir, StoreError> {
        let base = format!("{}-seed{seed}", started.strftime("%Y-%m-%dT%H-%M-%S"));
        for number in 1..=SAME_NAME_MAX {
            let name = if number == 1 { base.clone() } else { format!("{base}-{number}") };
            let path = self.dir.join(&name);
            match fs::DirBuilder::new().mode(0o700).create(&path) {
                Ok(()) => {
                    self.point_latest(&name)?;
                    return Ok(RunDir::new(path));
                }
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(StoreError::io(&path, error)),
            }
        }
        Err(StoreError::io(&self.dir.join(base), io::ErrorKind::AlreadyExists.into()))
    }

    /// Returns all runs, oldest first. A missing store has none.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn runs(&self) -> Result<Vec<RunDir>, StoreError> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|source| StoreError::io(&self.dir, source))?,
        };
        let mut paths = Vec::new();
        for entry in entries {
            let entry = entry.map_err(|source| StoreError::io(&self.dir, source))?;
            let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
            if is_dir && entry.path().join(rundir::PLAN).exists() {
                paths.push(entry.path());
            }
        }
        paths.sort();
        Ok(paths.into_iter().map(RunDir::new).collect())
    }

    /// Returns the directories that a name may stand for: one in the store, a path, or a night's group of failures.
    pub fn candidates(&self, name: &str) -> impl Iterator<Item = PathBuf> {
        let group = std::iter::once_with(move || night_groups::kept(&self.dir, name)).flatten();
        [self.dir.join(name), PathBuf::from(name)].into_iter().chain(group)
    }

    /// Finds a run by its name, its path, `latest`, or the id of a night's group of failures.
    ///
    /// # Errors
    /// [`StoreError::NoRun`].
    pub fn find(&self, name: &str) -> Result<RunDir, StoreError> {
        for path in self.candidates(name) {
            if path.join(rundir::PLAN).is_file() {
                return Ok(RunDir::new(path.canonicalize().unwrap_or(path)));
            }
        }
        Err(StoreError::NoRun { name: name.to_owned(), store: self.dir.clone() })
    }

    /// Returns the name of the run that `latest` points at.
    #[must_use]
    pub fn latest(&self) -> Option<String> {
        fs::read_link(self.dir.join(LATEST)).ok()?.to_str().map(str::to_owned)
    }

    /// Points `latest` at a run, atomically.
    ///
    /// # Errors
    /// If the link cannot be replaced.
    pub fn point_latest(&self, name: &str) -> Result<(), StoreError> {
        let temporary = self.dir.join(format!(".latest-{}-{name}", std::process::id()));
        let latest = self.dir.join(LATEST);
        let pointed =
            std::os::unix::fs::symlink(name, &temporary).and_then(|()| fs::rename(&temporary, &latest));
        pointed.map_err(|source| {
            // A failure to clean up would add nothing to this error.
            let _ = fs::remove_file(&temporary);
            StoreError::io(&latest, source)
        })
    }
}

fn check_free_space(path: &Path, free_bytes: u64) -> Result<(), StoreError> {
    if free_bytes < FREE_BYTES_MIN {
        return Err(StoreError::Full { path: path.to_owned(), free_bytes });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
