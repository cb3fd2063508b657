//! `workload.json`: the workload of a run, its histories and their models, and what their check found. With it a
//! run can be checked and drawn without the code of its workload.

use std::collections::BTreeMap;

use ordeal_history::Verdict;
use ordeal_history::check::Analysis;
use serde::{Deserialize, Serialize};

/// The version of `workload.json`.
pub(crate) const WORKLOAD_VERSION: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadRecord {
    pub version: u32,
    /// The history of the run's workload, and then those of the workloads that ran beside it.
    pub histories: Vec<HistoryRecord>,
    /// Missing until the run has been checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<CheckRecord>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryRecord {
    pub workload: String,
    /// Whether it has Ordeal's own format rather than Jepsen's JSON lines.
    pub key_value: bool,
    /// The built-in model, or `None` if the workload has a checker of its own.
    pub model: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckRecord {
    /// The position of the history that decided the verdict.
    pub history: usize,
    /// Whether a violation in it is one of linearizability.
    pub linearizability: bool,
    /// The anomalies that the promise allows, with their counts.
    pub permitted: BTreeMap<String, usize>,
    /// The completed operations of each workload.
    pub completed: BTreeMap<String, usize>,
    /// The answer of the workload's own checker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own: Option<OwnResult>,
    /// Present after a violation that needs no fault, if a weaker promise allows the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strongest_kept: Option<KeptPromise>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptPromise {
    /// A value of `--consistency-models`.
    pub promise: String,
    /// The stronger ones whose check gave no verdict.
    pub undecided: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnResult {
    /// `None` if the checker could not decide.
    pub valid: Option<bool>,
    pub sentence: String,
    pub counterexample: Vec<u64>,
    pub explanation: Vec<String>,
    /// Takes the place of the sentence in the signature.
    #[serde(skip)]
    pub symptom: Option<String>,
}

impl KeptPromise {
    /// Returns the finding and the advice, one line each.
    pub fn advice(&self) -> [String; 2] {
        let KeptPromise { promise, undecided } = self;
        // The headline may be about a later anomaly, and name the faults of that one.
        let mut finding =
            format!("the earliest anomaly needed no fault; the strongest promise kept is {promise}");
        if !undecided.is_empty() {
            finding += &format!(" ({} undecided)", undecided.join(", "));
        }
        [finding, format!("if that is by design, use --consistency-models {promise}")]
    }
}

impl OwnResult {
    pub fn reason(&self) -> &str {
        self.symptom.as_deref().unwrap_or(self.sentence.trim_start_matches("invalid: "))
    }

    /// Decodes the answer. The file has the reason only as a part of the sentence, after the verdict.
    pub(crate) fn into_analysis(self) -> Analysis {
        let verdict = match self.valid {
            Some(true) => Verdict::Valid,
            Some(false) => Verdict::Invalid,
            None => Verdict::Unknown,
        };
        let reason = self.sentence.strip_prefix(&format!("{verdict}: ")).unwrap_or(&self.sentence);
        let mut analysis = Analysis::new(verdict, reason);
        analysis.counterexample = self.counterexample;
        analysis.explanation = self.explanation;
        analysis
    }
}

impl WorkloadRecord {
    /// Returns why a record that was read cannot be used, if it cannot.
    pub(super) fn validate(&self) -> Result<(), String> {
        if self.version != WORKLOAD_VERSION {
            return Err(format!("it has version {}, which needs a later release", self.version));
        }
        let blamed = self.result.as_ref().map_or(0, |result| result.history);
        // The name of a workload becomes part of the name of a file.
        let is_plain =
            self.histories.iter().all(|it| !it.workload.contains(|it: char| it == '/' || it.is_control()));
        if blamed >= self.histories.len() || !is_plain {
            return Err("its list of histories is invalid".to_owned());
        }
        Ok(())
    }

    /// Returns labels and values for display.
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let Some(result) = self.result.as_ref().filter(|result| !result.permitted.is_empty()) else {
            return Vec::new();
        };
        let counts = result.permitted.iter().map(|(kind, count)| format!("{kind}: {count}"));
        vec![("permitted", Vec::from_iter(counts).join(", "))]
    }
}
