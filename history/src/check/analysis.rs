//! The model-independent result of a check.

use std::collections::BTreeMap;

use super::isolation::IsolationReport;
use super::report::{Counts, Report, Verdict};
use super::rules::{SetStatistics, Violation};

/// A verdict with its counterexample. Operation ids are those of [`crate::display::Row`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Analysis {
    /// The verdict.
    pub verdict: Verdict,
    /// The verdict in one line, such as `invalid: …`.
    pub sentence: String,
    /// The part of the sentence that follows the verdict.
    pub(super) reason: String,
    /// The number of operations by outcome.
    pub counts: Counts,
    /// The number of objects that were checked independently.
    pub keys: usize,
    /// The operations of the counterexample. The first is the one that `sentence` blames.
    pub counterexample: Vec<u64>,
    /// The operations of the counterexample whose completion the proof does not rely on.
    pub open: Vec<u64>,
    /// The counterexample in words, line by line.
    pub explanation: Vec<String>,
    /// Warnings about the file, and hints.
    pub warnings: Vec<String>,
    /// The details of an isolation check.
    pub isolation: Option<IsolationReport>,
    /// The named anomalies of a model that is checked without a search.
    pub violations: Vec<Violation>,
    /// The anomalies that the promise allows, such as `stale read`, with their counts.
    pub permitted: BTreeMap<&'static str, usize>,
    /// The culprit of each of those that has one.
    pub permitted_culprits: BTreeMap<&'static str, Vec<u64>>,
    /// The statistics of an eventually consistent set.
    pub set: Option<SetStatistics>,
    /// The duration of the check.
    pub elapsed_ms: u64,
}

impl Analysis {
    /// Returns a result without a counterexample. The sentence is the verdict followed by `reason`.
    #[must_use]
    pub fn new(verdict: Verdict, reason: &str) -> Self {
        Analysis {
            verdict,
            sentence: format!("{verdict}: {reason}"),
            reason: reason.to_owned(),
            counts: Counts::default(),
            keys: 1,
            counterexample: Vec::new(),
            open: Vec::new(),
            explanation: Vec::new(),
            warnings: Vec::new(),
            isolation: None,
            violations: Vec::new(),
            permitted: BTreeMap::new(),
            permitted_culprits: BTreeMap::new(),
            set: None,
            elapsed_ms: 0,
        }
    }

    /// Returns the reason that was given with the verdict.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }

    /// Replaces the verdict and its reason, and with them the sentence.
    pub fn set_verdict(&mut self, verdict: Verdict, reason: &str) {
        self.verdict = verdict;
        self.sentence = format!("{verdict}: {reason}");
        reason.clone_into(&mut self.reason);
    }

    /// Returns the texts that state and explain the verdict, for a caller that must mask them.
    pub fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        [&mut self.sentence, &mut self.reason].into_iter().chain(&mut self.explanation)
    }
}

impl From<&Report> for Analysis {
    /// Summarizes a check of keys. The counterexample is that of its first anomaly.
    fn from(report: &Report) -> Analysis {
        let mut analysis = Analysis::new(report.verdict, &report.reason());
        analysis.counts = report.counts;
        analysis.keys = report.keys.len();
        analysis.elapsed_ms = report.elapsed_ms;
        if let Some(first) = report.anomalies.first() {
            analysis.counterexample.extend(first.operations.iter().map(|id| id.0));
        }
        analysis
    }
}
