//! The result of a key-value check: a verdict, and a description and the operations of each anomaly.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Serialize, Serializer};

use crate::check::witness::Certificate;
use crate::cold_sort::ColdSort;
use crate::display::{counted, is_or_are};
use crate::history::History;
use crate::operation::{OpId, Operation};

/// The outcome of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every key has a linearization, verified by replay, and the reported versions are consistent.
    Valid,
    /// Some key has no linearization, or the reported versions are inconsistent.
    Invalid,
    /// No violation was found, but the check is incomplete.
    Unknown,
}

impl Verdict {
    /// Combines the verdicts of a history's keys.
    pub(crate) fn of_keys(keys: impl Iterator<Item = Verdict>) -> Verdict {
        let severity = |verdict: &Verdict| match verdict {
            Verdict::Valid => 0,
            Verdict::Unknown => 1,
            Verdict::Invalid => 2,
        };
        keys.max_by_key(severity).unwrap_or(Verdict::Valid)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Verdict::Valid => "valid",
            Verdict::Invalid => "invalid",
            Verdict::Unknown => "unknown",
        })
    }
}

/// The kind of an anomaly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AnomalyKind {
    /// A read misses a write that was acknowledged before it began.
    StaleRead,
    /// Of two consecutive reads, the later one sees the older value.
    NonMonotonicRead,
    /// A read returns a value that was never written.
    Phantom,
    /// An acknowledged write is gone.
    LostUpdate,
    /// A read returns the value of a failed write.
    FailedWriteVisible,
    /// A read sees a write that was called only after the read had returned.
    FutureRead,
    /// An append took effect twice.
    DuplicateAppend,
    /// The order of appends contradicts real time or another read.
    ReorderedAppend,
    /// A compare-and-set succeeded on a value that was not current, or failed on the value that it expected.
    WrongCas,
    /// A transaction took the branch that its guards ruled out.
    WrongTransaction,
    /// One write of a transaction was seen and another of it was not.
    TornTransaction,
    /// The balances of a bank do not add up to the total that its transactions preserve.
    WrongTotal,
    /// The server reported inconsistent versions.
    BrokenClaim,
    /// No linearization exists, and no more specific kind applies.
    NotLinearizable,
}

impl AnomalyKind {
    /// Returns the display name, such as `stale read`.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            AnomalyKind::StaleRead => "stale read",
            AnomalyKind::NonMonotonicRead => "non-monotonic read",
            AnomalyKind::Phantom => "phantom",
            AnomalyKind::LostUpdate => "lost update",
            AnomalyKind::FailedWriteVisible => "failed write visible",
            AnomalyKind::FutureRead => "read from the future",
            AnomalyKind::DuplicateAppend => "duplicate append",
            AnomalyKind::ReorderedAppend => "reordered append",
            AnomalyKind::WrongCas => "wrong compare-and-set",
            AnomalyKind::WrongTransaction => "wrong transaction",
            AnomalyKind::TornTransaction => "torn transaction",
            AnomalyKind::WrongTotal => "wrong total",
            AnomalyKind::BrokenClaim => "inconsistent versions",
            AnomalyKind::NotLinearizable => "not linearizable",
        }
    }
}

impl fmt::Display for AnomalyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words())
    }
}

/// One violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Anomaly {
    /// The key.
    #[serde(serialize_with = "as_str")]
    pub key: Arc<str>,
    /// The kind of violation.
    pub kind: AnomalyKind,
    /// A one-line description.
    pub sentence: String,
    /// The culprit, followed by the operations that it contradicts.
    pub operations: Vec<OpId>,
    /// The time at which it was observed: the return of the first of `operations`.
    pub at_ns: u64,
    /// For a stale read, the time from the acknowledgement of the first missed write to the read's call;
    /// otherwise 0.
    pub late_ns: u64,
}

impl Anomaly {
    /// Returns the sort key for reports: anomalies other than stale reads by time, then the stalest reads.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        let is_stale = self.kind == AnomalyKind::StaleRead;
        (is_stale, Reverse(self.late_ns), self.at_ns, self.operations.clone())
    }
}

/// Returns the staleness of a read: the time from the missed write's acknowledgement to the read's call.
pub(crate) fn lateness(kind: AnomalyKind, read: &Operation, missed: Option<&Operation>) -> u64 {
    let acknowledged = missed.filter(|_| kind == AnomalyKind::StaleRead).and_then(Operation::answered_ns);
    acknowledged.map_or(0, |ns| read.invoked_ns.saturating_sub(ns))
}

/// The result for one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct KeyReport {
    /// The key.
    #[serde(serialize_with = "as_str")]
    pub key: Arc<str>,
    /// The verdict.
    pub verdict: Verdict,
    /// The number of operations.
    pub operations: usize,
    /// The number of search steps.
    pub steps: u64,
    /// The reason for an unknown verdict.
    pub note: Option<String>,
    /// The evidence for the verdict.
    #[serde(skip)]
    pub certificate: Certificate,
}

/// The number of operations by outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub struct Counts {
    /// All operations.
    pub operations: usize,
    /// Successful operations.
    pub ok: usize,
    /// Operations that definitely had no effect.
    pub failed: usize,
    /// Operations with an unknown outcome, or that never returned.
    pub unknown: usize,
    /// Successful operations whose reply reported a version.
    pub claims: usize,
}

impl Counts {
    /// Returns the number of operations with a known outcome.
    #[must_use]
    pub fn known(&self) -> usize {
        self.ok + self.failed
    }

    fn add(&mut self, other: Counts) {
        self.operations += other.operations;
        self.ok += other.ok;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.claims += other.claims;
    }
}

/// The result of checking a key-value history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The overall verdict.
    pub verdict: Verdict,
    /// The number of operations by outcome.
    pub counts: Counts,
    /// The result for each key, in ascending order.
    pub keys: Vec<KeyReport>,
    /// The violations: first those other than stale reads, by time, then the stalest reads.
    pub anomalies: Vec<Anomaly>,
    /// The duration of the check.
    pub elapsed_ms: u64,
}

impl Report {
    /// Merges the reports on the parts of a history. Each part must hold all operations of its keys.
    #[must_use]
    pub fn of_parts(parts: Vec<Report>) -> Report {
        let (mut keys, mut anomalies): (Vec<KeyReport>, Vec<Anomaly>) = (Vec::new(), Vec::new());
        let (mut counts, mut elapsed_ms) = (Counts::default(), 0);
        for part in parts {
            keys.extend(part.keys);
            anomalies.extend(part.anomalies);
            counts.add(part.counts);
            elapsed_ms += part.elapsed_ms;
        }
        keys.cold_sort_by(|one, other| one.key.cmp(&other.key));
        anomalies.cold_sort_by(|one, other| one.key.cmp(&other.key));
        anomalies.cold_sort_by_key(Anomaly::rank);
        let verdict = Verdict::of_keys(keys.iter().map(|key| key.verdict));
        Report { verdict, counts, keys, anomalies, elapsed_ms }
    }

    /// Returns a one-sentence summary.
    #[must_use]
    pub fn sentence(&self) -> String {
        format!("{}: {}", self.verdict, self.reason())
    }

    /// Returns the reason for the verdict in one line.
    #[must_use]
    pub fn reason(&self) -> String {
        let Counts { operations, .. } = self.counts;
        let keys = self.keys.len();
        match self.verdict {
            Verdict::Valid => {
                let subject = format!("{} on {}", counted(operations, "operation"), counted(keys, "key"));
                format!("{subject} {} linearizable", is_or_are(operations))
            }
            Verdict::Invalid => {
                let first = self.anomalies.first().map_or("no reason given", |anomaly| &anomaly.sentence);
                match self.anomalies.len() {
                    0 | 1 => first.to_owned(),
                    several => format!("{first} (and {} more)", several - 1),
                }
            }
            Verdict::Unknown if keys == 0 => "the history has no operations".to_owned(),
            Verdict::Unknown => {
                let undecided: Vec<&KeyReport> =
                    self.keys.iter().filter(|key| key.verdict == Verdict::Unknown).collect();
                let note = undecided.first().and_then(|key| key.note.as_deref()).unwrap_or("no reason given");
                let (count, keys) = (undecided.len(), counted(keys, "key"));
                let first = if count == 1 { "" } else { ", the first" };
                format!("{count} of {keys} {} undecided{first} because {note}", is_or_are(count))
            }
        }
    }

    /// Returns up to `n` operations around an anomaly, by ascending id. Those of the anomaly are selected
    /// first, then those on the same key that are nearest in time.
    #[must_use]
    pub fn around(&self, history: &History, anomaly: &Anomaly, n: usize) -> Vec<OpId> {
        let mut chosen: BTreeSet<OpId> = anomaly.operations.iter().copied().take(n).collect();
        let relevant: Vec<&Operation> =
            anomaly.operations.iter().filter_map(|&id| history.operation(id)).collect();
        let start_ns = relevant.iter().map(|operation| operation.invoked_ns).min().unwrap_or(anomaly.at_ns);
        let mut others: Vec<&Operation> = history
            .operations
            .iter()
            .filter(|operation| operation.key == anomaly.key && !anomaly.operations.contains(&operation.id))
            .collect();
        others.cold_sort_by_key(|operation| (gap_ns(operation, start_ns, anomaly.at_ns), operation.id));
        chosen.extend(others.iter().take(n.saturating_sub(chosen.len())).map(|operation| operation.id));
        chosen.into_iter().collect()
    }
}

/// Returns an operation's distance from an interval, or 0 if they overlap. For an operation with an unknown
/// outcome, only the call counts.
fn gap_ns(operation: &Operation, start_ns: u64, end_ns: u64) -> u64 {
    let until_ns = operation.answered_ns().unwrap_or(operation.invoked_ns);
    start_ns.saturating_sub(until_ns).max(operation.invoked_ns.saturating_sub(end_ns))
}

fn as_str<S: Serializer>(text: &Arc<str>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(text)
}
