//! The situations that a run reached: `coverage.json`, and the `coverage` field of its JSON verdict.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Results, RunDir, Summary};

/// How hard a run tested the system.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Coverage {
    /// Changes of leader or term that the leader probe saw, in groups that hold data.
    pub leader_changes: u64,
    /// Operations that completed while a fault was active.
    pub operations_during_faults: u64,
    /// Reads sent to a leader that was still cut off after its successor was elected. Measured by episodes
    /// only.
    pub deposed_leader_reads: Option<u64>,
    /// Snapshots that followers installed, if the system logs them.
    pub snapshots_installed: Option<u64>,
    /// The median time from isolating a leader until its successor was elected.
    pub failover_ms: Option<u64>,
    /// How often each situation was reached.
    pub reached: BTreeMap<String, u64>,
    /// The situations that the run could have reached and did not.
    pub never_reached: Vec<String>,
    /// The episodes, in order.
    pub episodes: Vec<EpisodeSpan>,
}

/// One episode of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EpisodeSpan {
    /// Its name in the catalogue.
    pub name: String,
    /// Its start, in nanoseconds of the run.
    pub from_ns: u64,
    /// The time at which the cluster was serving again.
    pub until_ns: u64,
}

impl Coverage {
    /// Labels and values for display.
    #[must_use]
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let counts = [
            (Some(self.episodes.len() as u64).filter(|count| *count > 0), "episodes"),
            (Some(self.leader_changes), "leader changes"),
            (Some(self.operations_during_faults), "operations completed during faults"),
            (self.deposed_leader_reads, "reads sent to a deposed leader"),
            (self.snapshots_installed, "snapshots installed"),
            (self.failover_ms, "ms to fail over"),
        ];
        let join = |counts: &[(Option<u64>, &str)]| {
            let parts = counts.iter().filter_map(|(count, noun)| Some(format!("{} {noun}", (*count)?)));
            parts.collect::<Vec<_>>().join(", ")
        };
        let mut rows = vec![
            ("coverage", join(&counts[..3])),
            ("", join(&counts[3..])),
            ("not reached", self.never_reached.join(", ")),
        ];
        rows.retain(|(_, value)| !value.is_empty());
        rows
    }

    /// Adds to the count of a situation. A count of zero only declares that it is possible.
    pub(crate) fn count(&mut self, situation: &str, times: u64) {
        self.never_reached.retain(|name| name != situation);
        if times > 0 {
            *self.reached.entry(situation.to_owned()).or_default() += times;
        } else if !self.reached.contains_key(situation) {
            self.never_reached.push(situation.to_owned());
        }
    }
}

/// The JSON verdict: a summary and its run's coverage.
#[derive(Serialize)]
struct Covered<'a> {
    #[serde(flatten)]
    summary: &'a Summary,
    #[serde(skip_serializing_if = "Option::is_none")]
    coverage: Option<Coverage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    maelstrom: Option<Results>,
    #[serde(skip_serializing_if = "Option::is_none")]
    workload: Option<super::workload::WorkloadRecord>,
}

impl RunDir {
    #[doc(hidden)]
    pub fn covered(&self, summary: &Summary) -> impl Serialize {
        let (coverage, maelstrom, workload) =
            (self.read_coverage(), self.read_results(), self.read_workload().ok().flatten());
        self.with_workload_name(Covered { summary, coverage, maelstrom, workload }, &summary.settings)
    }
}

impl Summary {
    /// The directory in which the run was recorded.
    #[doc(hidden)]
    pub fn run_dir(&self) -> RunDir {
        RunDir::new(self.dir.clone().into())
    }
}
