//! The shrunk run: a failing replay of the schedule in a run's file `shrunk`.
//!
//! It is an ordinary run in a subdirectory of the original, so that it is moved and removed with it. It has few
//! faults that the failure does not need, and therefore describes the failure best.

use std::path::Path;
use std::{fmt, fs};

use ordeal_history::display::counted;
use ordeal_plan::{Entry, Schedule, fault_count};

use super::{RunDir, RunResult, RunState};

/// The name of the shrunk run's directory within the original's.
pub const SHRUNK_RUN: &str = "shrunk-run";

/// The faults of a run's schedule that remain after shrinking.
#[derive(Debug, Clone)]
pub struct Reduction {
    pub faults_before: usize,
    /// The entries of the shrunk schedule.
    pub entries: Vec<Entry>,
}

impl RunDir {
    /// Returns the shrunk run, if the failure has been shrunk. Earlier releases kept only its schedule.
    pub fn shrunk_run(&self) -> Option<RunResult> {
        match RunDir::new(self.path().join(SHRUNK_RUN)).state() {
            Ok(RunState::Judged(result)) => Some(*result),
            _ => None,
        }
    }

    /// Compares the shrunk schedule with the run's own, if it has both.
    pub fn reduction(&self) -> Option<Reduction> {
        let entries = |path: &Path| Some(fs::read_to_string(path).ok()?.parse::<Schedule>().ok()?.entries);
        Some(Reduction {
            faults_before: fault_count(&entries(&self.schedule())?),
            entries: entries(&self.shrunk())?,
        })
    }
}

impl Reduction {
    /// Returns the lines of the shrunk schedule's faults, with the names of the nodes of `run`.
    pub fn lines(&self, run: &RunDir) -> Vec<String> {
        let names = run.names();
        self.entries.iter().map(|entry| names.annotate(&entry.to_string()).trim_end().to_owned()).collect()
    }
}

/// `shrunk from 16 faults to 2`.
impl fmt::Display for Reduction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shrunk from {} to {}", counted(self.faults_before, "fault"), fault_count(&self.entries))
    }
}
