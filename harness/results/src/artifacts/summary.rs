//! The main part of the result of a run, as in `verdict.json` and the output of `ordeal run --json`.

use std::fmt;

use ordeal_lab::LabKind;
use ordeal_output::checks::CheckResult;
use ordeal_plan::{FaultKind, Settings};
use serde::{Deserialize, Serialize};

use super::{Availability, Measure, Stop, WireCounts};

/// The version of `verdict.json` and of `--json`.
pub const SUMMARY_VERSION: u32 = 1;

/// The verdict and the metrics of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// [`SUMMARY_VERSION`].
    pub version: u32,
    /// Name of the run.
    pub run: String,
    /// Its directory.
    pub dir: String,
    /// The verdict on the history. The exit code has that of the whole run.
    pub verdict: RunVerdict,
    /// The verdict in a sentence.
    pub sentence: String,
    /// The exit code.
    pub exit: u8,
    /// The reasons for a non-zero exit code, the most important first.
    pub findings: Vec<Finding>,
    /// How each check has ended. Runs of earlier releases have none.
    #[serde(default)]
    pub checks: Vec<CheckResult>,
    /// The name of the scenario, or `None` if the run followed a plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// The name of the system under test.
    pub system: String,
    /// The network backend, or `None` if none could be set up.
    pub lab: Option<LabKind>,
    /// The reason for choosing that backend.
    pub lab_reason: String,
    /// The settings of the run.
    pub settings: Settings,
    /// The value of `--require-ops`, which replays reuse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require_ops: Option<usize>,
    /// The time for which clients ran, in milliseconds.
    pub clients_ms: u64,
    /// Operations by outcome.
    pub operations: Operations,
    /// The mean number of successful operations per second.
    pub ok_per_s: f64,
    /// The time from invocation to completion.
    pub latency_ms: Latency,
    /// The longest time without a successful operation, in milliseconds.
    pub gap_longest_ms: u64,
    /// The number of keys used.
    pub keys: usize,
    /// The number of keys that could not be read at the end.
    pub keys_unread: usize,
    /// Faults by kind.
    pub faults: Vec<FaultCount>,
    /// Availability around the faults. `None` for scenarios, which have their own limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub availability: Option<Availability>,
    /// The violation that stopped the run, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<Stop>,
    /// The time from the final healing until the cluster served again, in milliseconds. `None` if it never
    /// did, or was not probed.
    pub recovery_ms: Option<u64>,
    /// The duration of the check, in milliseconds.
    pub check_ms: u64,
    /// The anomalies, the most significant first; at most [`Summary::ANOMALIES_MAX`].
    pub anomalies: Vec<AnomalyRecord>,
    /// The total number of anomalies.
    pub anomalies_count: usize,
    /// Warnings that qualify the verdict.
    pub warnings: Vec<String>,
    /// A scenario's measurements and limits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub measures: Vec<Measure>,
    /// A scenario's traffic counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wire: Option<WireCounts>,
}

/// The verdict of a run or a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunVerdict {
    /// Linearizable.
    Valid,
    /// Not linearizable.
    NotLinearizable,
    /// The nodes violated a safety invariant, although no client observed an anomaly.
    Unsafe,
    /// The checker could not decide within its limits.
    Unknown,
    /// The history is empty or incomplete, and has no anomaly. Displayed as `unknown`.
    NotJudged,
}

/// A reason why a run failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The corresponding exit code.
    pub code: u8,
    /// A description.
    pub what: String,
}

/// Operations by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operations {
    /// Succeeded.
    pub completed: usize,
    /// Definitely had no effect.
    pub failed: usize,
    /// May or may not have taken effect.
    pub unknown: usize,
}

/// The time from invocation to completion, in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The maximum.
    pub max: f64,
}

/// Faults of one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCount {
    /// The kind.
    pub kind: FaultKind,
    /// The number planned.
    pub planned: usize,
    /// The number verified to have taken effect.
    pub verified: usize,
    /// The number verified to have been undone.
    pub undone: usize,
    /// The number abandoned, because other faults kept the cluster from making the change in time.
    #[serde(default)]
    pub missed: usize,
}

/// An anomaly, as stored in the verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnomalyRecord {
    /// The name of the anomaly.
    pub kind: String,
    /// The key.
    pub key: String,
    /// A description, with the faults that were active.
    pub sentence: String,
    /// The operations that show it.
    pub operations: Vec<u64>,
    /// When the anomaly appeared, in nanoseconds of the run.
    pub at_ns: u64,
}

impl Summary {
    /// The number of anomalies that are stored. A faulty system can produce thousands.
    pub const ANOMALIES_MAX: usize = 50;
}

impl fmt::Display for RunVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RunVerdict::Valid => "valid",
            RunVerdict::NotLinearizable => "not linearizable",
            RunVerdict::Unsafe => "unsafe",
            RunVerdict::Unknown | RunVerdict::NotJudged => "unknown",
        })
    }
}
