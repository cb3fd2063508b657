//! The result of an isolation check, as data and as text.

use std::fmt;

use serde::Serialize;

use super::model::{ConsistencyModel, list};
use super::transactions::Status;
use crate::check::report::{Counts, Verdict};
use crate::display::counted;

/// The result of [`check`](super::check). `Display` prints one example of each anomaly; `{:#}` prints all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct IsolationReport {
    /// Valid if the history satisfies every model, invalid if it violates any.
    pub verdict: Verdict,
    /// The models that were checked.
    pub consistency_models: Vec<ConsistencyModel>,
    /// Those of them that the history violates.
    pub violated: Vec<ConsistencyModel>,
    /// The transactions, by outcome.
    pub counts: Counts,
    /// The number of keys.
    pub keys: usize,
    /// The distinct names in `anomalies`.
    pub anomaly_types: Vec<String>,
    /// A few examples of each prohibited anomaly, the most severe first.
    pub anomalies: Vec<Anomaly>,
    /// The names of anomalies that occur but are not known to violate any of the models.
    pub allowed: Vec<String>,
    /// Why a model was not decided.
    pub note: Option<String>,
    /// The duration of the check.
    pub elapsed_ms: u64,
}

/// One counterexample.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Anomaly {
    /// Its name, such as `G-single-item`.
    pub kind: String,
    /// A one-line description.
    pub sentence: String,
    /// The transactions involved, beginning with the one that observed the anomaly.
    pub transactions: Vec<Participant>,
    /// If it is a cycle, the edge that leaves each of `transactions`.
    pub cycle: Vec<Dependency>,
}

/// A transaction in a counterexample.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Participant {
    /// Its number in the history.
    pub id: u64,
    /// The client that ran it.
    pub process: Option<String>,
    /// Its outcome.
    pub status: Status,
    /// Its reads and writes, such as `[:append x 1]`. Long lists and transactions are abbreviated.
    pub operations: Vec<String>,
}

/// An edge of a cycle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Dependency {
    /// The transaction that must come first.
    pub from: u64,
    /// The transaction that must come second.
    pub to: u64,
    /// `ww`, `wr`, `rw`, `process` or `realtime`.
    pub kind: &'static str,
    /// The key of a data dependency.
    pub key: Option<String>,
    /// The evidence for this order.
    pub reason: String,
}

impl IsolationReport {
    /// Returns the verdict and its summary in one line.
    #[must_use]
    pub fn sentence(&self) -> String {
        format!("{}: {}", self.verdict, self.summary())
    }

    /// Returns the reason for the verdict in one line.
    #[must_use]
    pub fn summary(&self) -> String {
        let (txns, keys) = (counted(self.counts.operations, "transaction"), counted(self.keys, "key"));
        let history = format!("the history of {txns} on {keys}");
        match self.verdict {
            Verdict::Valid => format!("{history} satisfies {}", list(&self.consistency_models)),
            Verdict::Invalid => {
                format!("{history} violates {} ({})", list(&self.violated), list(&self.anomaly_types))
            }
            Verdict::Unknown => self.note.clone().unwrap_or_default(),
        }
    }

    /// Returns the lines that follow the sentence: the notes, and one anomaly of each kind or, if `is_verbose`, all.
    #[must_use]
    pub fn details(&self, is_verbose: bool) -> String {
        fmt::from_fn(|f| self.write_details(f, is_verbose)).to_string()
    }

    fn write_details(&self, f: &mut fmt::Formatter<'_>, is_verbose: bool) -> fmt::Result {
        if let Some(note) = &self.note
            && self.verdict != Verdict::Unknown
        {
            writeln!(f, "note: {note}")?;
        }
        if self.verdict == Verdict::Valid && !self.allowed.is_empty() {
            writeln!(f, "note: found, but allowed at this level: {}", list(&self.allowed))?;
        }
        for examples in self.anomalies.chunk_by(|one, other| one.kind == other.kind) {
            for anomaly in if is_verbose { examples } else { &examples[..1] } {
                writeln!(f, "\n{}: {}", anomaly.kind, anomaly.sentence)?;
                anomaly.transactions.iter().try_for_each(|txn| writeln!(f, "  {txn}"))?;
                anomaly.cycle.iter().try_for_each(|edge| writeln!(f, "  {edge}"))?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for IsolationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.sentence())?;
        self.write_details(f, f.alternate())
    }
}

impl Participant {
    /// Returns the number, process and outcome, such as `#7 (process 2, committed)`.
    #[must_use]
    pub fn title(&self) -> String {
        let process = self.process.as_ref().map(|name| format!("process {name}, ")).unwrap_or_default();
        let status = match self.status {
            Status::Committed => "committed",
            Status::Aborted => "aborted",
            Status::Unknown => "outcome unknown",
        };
        format!("#{} ({process}{status})", self.id)
    }
}

impl fmt::Display for Participant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.title(), self.operations.join(" "))
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{} precedes #{} ({}): {}", self.from, self.to, self.kind, self.reason)
    }
}
