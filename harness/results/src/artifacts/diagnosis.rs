//! The diagnosis of a failure: `diagnosis.json`, and the `diagnosis` field of `run --json` and `check --json`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::rundir::{read_json, write_json};
use super::{Incident, IncidentKind, LogLine, RunDir, Stall, StoreError};

const FILE: &str = "diagnosis.json";
/// The version of that file.
pub(crate) const DIAGNOSIS_VERSION: u32 = 1;

/// Says what happened to the data, and what else happened at that time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnosis {
    /// The version of the format.
    pub version: u32,
    /// The kinds of failure, the gravest first. A replay counts only if it has the first among its own.
    pub kinds: Vec<String>,
    /// The number of anomalies of each kind.
    pub counts: BTreeMap<String, usize>,
    /// The effect of the gravest anomaly on the data, if the history shows it.
    pub effect: Option<Effect>,
    /// The same in a sentence, which may be empty.
    pub sentence: String,
    /// The write in question, who last saw it, who first missed it, and the final reads, in time order.
    pub observations: Vec<Observation>,
    /// The start of the time in which to look for the cause, in nanoseconds of the run.
    pub from_ns: u64,
    /// Its end: the first bad observation.
    pub until_ns: u64,
    /// The most important faults, elections and restarts of that time, in order.
    pub incidents: Vec<Incident>,
    /// The number of less important ones.
    pub incidents_omitted: usize,
    /// When the suspect faults began. With several, any of them may be the cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suspects_ns: Vec<u64>,
    /// The unsynced changes that the power losses among those faults have undone, the latest loss first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsynced: Vec<UnsyncedLoss>,
    /// The log lines that may explain the failure, one of each kind, the most telling first. Earlier releases stored
    /// them in the order of their times.
    pub rare_lines: Vec<RareLine>,
    /// The last long function stalls before the failure, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stalls: Vec<Stall>,
}

/// The effect of an anomaly on the data, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// A write that was acknowledged or read never came back.
    Lost,
    /// The final reads of the nodes differ.
    Divergent,
    /// Reads missed a write that was seen again later.
    Stale,
}

/// An operation that bears on the data in question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// `written`, `last seen`, `first missed`, `seen again` or `final read`.
    pub role: String,
    /// The id of the operation.
    pub operation: u64,
    /// When it completed, in nanoseconds of the run. For a write that was read before any acknowledgement, when it
    /// began.
    pub at_ns: u64,
    /// Its client, node, time and result.
    pub text: String,
}

/// The changes that one node had not synced when it lost power.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsyncedLoss {
    /// When the power loss began, in nanoseconds of the run.
    pub at_ns: u64,
    pub node: String,
    /// The first of the changes, such as `the rename of a to b`. Paths are relative to the data directory.
    pub changes: Vec<String>,
    /// The number of further ones.
    pub omitted: usize,
}

/// A log line that stands for its kind: the lines that differ from it only in their numbers and ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RareLine {
    /// The line.
    #[serde(flatten)]
    pub line: LogLine,
    /// The number of lines with its template in the whole run.
    pub count: u64,
    /// The affected key, value or node, if the line names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mentions: Option<String>,
    /// The fault after which its kind first appeared, unless that was logged before any fault too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_after: Option<String>,
    /// How often its node logged it before any fault, if it did so repeatedly and another node only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<u64>,
    /// The most lines of its kind that a peer has since the first fault, if the failing node has many more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_peers: Option<u64>,
    /// The runs that have its kind, if the run was compared with others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<RunCounts>,
}

/// How many runs have logged a kind of line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCounts {
    /// The runs with the same failure, and those of them that have the kind.
    pub failing: u32,
    pub failing_with: u32,
    /// The same for the runs that passed.
    pub passing: u32,
    pub passing_with: u32,
}

impl Diagnosis {
    /// Returns whether an incident is the start of a suspect fault.
    pub fn is_suspect(&self, incident: &Incident) -> bool {
        matches!(incident.kind, IncidentKind::Crash | IncidentKind::Fault)
            && self.suspects_ns.contains(&incident.at_ns)
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Effect::Lost => "lost for good",
            Effect::Divergent => "replicas disagree",
            Effect::Stale => "stale for a time",
        })
    }
}

impl RunDir {
    /// Reads the diagnosis. Only runs with a violation or a crash have one, and none of an earlier release.
    #[must_use]
    pub fn read_diagnosis(&self) -> Option<Diagnosis> {
        read_json(&self.path().join(FILE)).ok().filter(|it: &Diagnosis| it.version == DIAGNOSIS_VERSION)
    }

    pub(crate) fn write_diagnosis(&self, diagnosis: &Diagnosis) -> Result<(), StoreError> {
        write_json(&self.path().join(FILE), diagnosis)
    }
}
