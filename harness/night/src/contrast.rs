//! Compares the logs of a night's failing runs with those of its passing runs.
//!
//! Each record counts the kinds of log line of its own runs, before they are deleted. When a night ends, and again when
//! its shards are merged, the sums choose the log lines in the diagnosis of each kept run. The night's page quotes those.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use ordeal_output::problem::Problem;
use ordeal_report::diagnosis::log_rows;
use ordeal_results::artifacts::{RunDir, SHRUNK_RUN, named_diagnosis};
use ordeal_results::diagnosis::log_contrast::{Contrast, LogKinds};
use ordeal_run::amend::add_contrast;
use serde::{Deserialize, Serialize};

use super::nights;
use super::record::{Example, Record};
use super::store::{FAILURES, NightsDir};

/// The failures whose kinds a record counts.
const SIGNATURES_MAX: usize = 30;
/// A revision checks the history again, after the night's budget. None begins later than this.
const REVISION_TIME_MAX: Duration = Duration::from_secs(20);
/// The lines that the page quotes for a group.
const LINES_MAX: usize = 3;

/// The kinds of log line of the runs of one record.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct NightKinds {
    passing: LogKinds,
    /// By the signature of the run's most serious problem, which its diagnosis is about.
    failing: BTreeMap<String, LogKinds>,
}

impl NightKinds {
    /// Counts the `kinds` of a run with this exit code and most serious problem, if it has passed or found a bug.
    pub(super) fn note(&mut self, code: u8, problem: Option<&Problem>, kinds: &LogKinds) {
        if code == 0 {
            self.passing.add(kinds);
        } else if let Some(problem) = problem.filter(|problem| problem.is_bug())
            && (self.failing.len() < SIGNATURES_MAX || self.failing.contains_key(&problem.signature))
        {
            self.failing.entry(problem.signature.clone()).or_default().add(kinds);
        }
    }
}

/// Revises the kept runs of the newest night, beginning with the first of each group.
pub(super) fn revise_kept_runs(store: &NightsDir, records: &[Record]) {
    let began = Instant::now();
    let tonight = nights::newest(records);
    let mut kept = Vec::new();
    for (signature, group) in tonight.iter().flat_map(|record| &record.groups) {
        for (rank, example) in group.examples.iter().enumerate() {
            let dir = RunDir::new(store.failure(&example.id));
            if !example.is_secondary && dir.read_diagnosis().is_some() {
                kept.push((rank, signature, dir));
            }
        }
    }
    kept.sort_by_key(|(rank, ..)| *rank);
    for (_, signature, dir) in kept {
        if began.elapsed() < REVISION_TIME_MAX {
            add_contrast(&dir, &contrast(tonight, signature));
        }
    }
}

/// Returns the best log lines of a failure, if its run is still in the store in `dir`.
pub(super) fn log_lines(dir: &Path, example: &Example) -> Vec<String> {
    let run = RunDir::new(dir.join(FAILURES).join(&example.id));
    if example.is_secondary {
        return Vec::new();
    }
    let shrunk = RunDir::new(run.path().join(SHRUNK_RUN));
    let Some(diagnosis) = shrunk.read_diagnosis().or_else(|| run.read_diagnosis()) else { return Vec::new() };
    let mut lines = log_rows(&named_diagnosis(&run.names(), &diagnosis));
    lines.truncate(LINES_MAX);
    lines
}

fn contrast(night: &[Record], signature: &str) -> Contrast {
    let mut contrast = Contrast::default();
    for Record { log_kinds, .. } in night {
        contrast.passing.add(&log_kinds.passing);
        if let Some(failing) = log_kinds.failing.get(signature) {
            contrast.failing.add(failing);
        }
    }
    contrast
}
