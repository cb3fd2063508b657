//! Checks guarantees weaker than linearizability and measures staleness, to show what clients could still
//! rely on.
//!
//! They are decided on keys where each result identifies a write: unique values without deletes, or appends
//! of single words. On other keys they hold if the key is linearizable, and are unknown otherwise. "Broken"
//! is always proven. One value is older than another if its write returned before the other was called, so a
//! sequentially consistent history may still break the session guarantees.

mod write_order;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;

use crate::check::guarantees::write_order::{Stale, WriteOrder, write_order_of};
use crate::check::report::{AnomalyKind, Report, Verdict};
use crate::display::Notation;
use crate::history::History;
use crate::operation::{Call, OpId, Operation};

/// A consistency guarantee weaker than linearizability.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Guarantee {
    /// Some order of all operations explains every result and respects each client's order, regardless of
    /// real time.
    SequentialConsistency,
    /// A client that has read a value never reads an older one.
    MonotonicReads,
    /// Two writes of one client are never observed in reverse order.
    MonotonicWrites,
    /// A client never reads a value older than its own last write.
    ReadYourWrites,
}

impl Guarantee {
    /// All guarantees.
    pub const ALL: [Guarantee; 4] = [
        Guarantee::SequentialConsistency,
        Guarantee::MonotonicReads,
        Guarantee::MonotonicWrites,
        Guarantee::ReadYourWrites,
    ];

    /// Returns the name of the guarantee.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Guarantee::SequentialConsistency => "sequential consistency",
            Guarantee::MonotonicReads => "monotonic reads",
            Guarantee::MonotonicWrites => "monotonic writes",
            Guarantee::ReadYourWrites => "read your writes",
        }
    }
}

/// Whether a guarantee held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum GuaranteeStatus {
    /// It held.
    Kept,
    /// The history does not decide it.
    Unknown,
    /// It was violated.
    Broken,
}

/// The verdict on one guarantee.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GuaranteeReport {
    /// The guarantee.
    pub promise: Guarantee,
    /// Whether it held on all keys.
    pub verdict: GuaranteeStatus,
    /// The number of violations. For sequential consistency, the number of keys that violate it.
    pub broken: usize,
    /// A description of the first violation.
    pub first: Option<String>,
}

/// Statistics on stale reads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Staleness {
    /// The number of reads whose staleness can be determined.
    pub reads: usize,
    /// The number of reads that missed a write acknowledged before their invocation.
    pub stale: usize,
    /// Those reads.
    #[serde(skip)]
    pub stale_reads: BTreeSet<OpId>,
    /// The longest time from such an acknowledgement to the read.
    pub worst_ns: u64,
    /// The most acknowledged writes that one read missed.
    pub worst_writes: usize,
    /// A description of the stalest read by time.
    pub worst: Option<String>,
}

/// The results for all guarantees.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Guarantees {
    /// One verdict per guarantee.
    pub verdicts: Vec<GuaranteeReport>,
    /// Statistics on stale reads.
    pub staleness: Staleness,
    /// The number of lost writes.
    pub lost: usize,
    /// The number of writes that took effect twice.
    pub duplicated: usize,
    /// The number of reads of values that were never written, or whose write failed.
    pub phantom: usize,
}

/// Checks all guarantees.
#[must_use]
pub fn check_guarantees(history: &History, report: &Report) -> Guarantees {
    let mut tally = Tally::default();
    tally.add(history, report);
    tally.finish(history, report)
}

/// Checks the guarantees key by key, in any order.
#[derive(Debug, Default)]
pub struct Tally {
    /// The number of violations of each guarantee, with the lowest violating key and its description.
    broken: BTreeMap<Guarantee, (usize, Arc<str>, String)>,
    is_unknown: BTreeMap<Guarantee, bool>,
    staleness: Staleness,
    /// The key of the stalest read.
    worst_key: Option<Arc<str>>,
    /// The keys whose reads `staleness` lacks.
    unordered_keys: BTreeSet<Arc<str>>,
}

impl Tally {
    /// Adds a history and its report, which may cover only some of the keys.
    pub fn add(&mut self, history: &History, report: &Report) {
        let verdicts: BTreeMap<&str, Verdict> =
            report.keys.iter().map(|key| (&*key.key, key.verdict)).collect();
        for (key, operations) in &history.by_key() {
            let is_linearizable = verdicts.get(&**key) == Some(&Verdict::Valid);
            self.add_key(key, operations, is_linearizable, &history.notation);
        }
        // The checker also proves reads stale on keys whose values do not identify their writes.
        for anomaly in report.anomalies.iter().filter(|anomaly| anomaly.kind == AnomalyKind::StaleRead) {
            if let Some(&read) = anomaly.operations.first()
                && !self.staleness.stale_reads.contains(&read)
            {
                self.staleness.reads += usize::from(self.unordered_keys.contains(&anomaly.key));
                let sentence = anomaly.sentence.clone();
                self.add_stale_read(
                    &anomaly.key,
                    Stale { read, late_ns: anomaly.late_ns, writes: 1, sentence },
                );
            }
        }
    }

    /// Merges the tally of other keys.
    pub fn join(&mut self, other: Tally) {
        for (guarantee, (count, key, description)) in other.broken {
            let first =
                self.broken.entry(guarantee).or_insert_with(|| (0, Arc::clone(&key), description.clone()));
            first.0 += count;
            if key < first.1 {
                (first.1, first.2) = (key, description);
            }
        }
        self.is_unknown.extend(other.is_unknown);
        let (own, new) = (&mut self.staleness, other.staleness);
        own.reads += new.reads;
        own.stale += new.stale;
        own.stale_reads.extend(new.stale_reads);
        own.worst_writes = own.worst_writes.max(new.worst_writes);
        if new.worst.is_some() && (new.worst_ns, &other.worst_key) >= (own.worst_ns, &self.worst_key) {
            (own.worst_ns, own.worst) = (new.worst_ns, new.worst);
            self.worst_key = other.worst_key;
        }
    }

    /// Returns the verdicts, given the report on all keys and a history with at least the operations that it
    /// names.
    #[must_use]
    pub fn finish(mut self, history: &History, report: &Report) -> Guarantees {
        let count = |kinds: &[AnomalyKind]| {
            report.anomalies.iter().filter(|anomaly| kinds.contains(&anomaly.kind)).count()
        };
        // Reported versions and other reads can reveal more of the order than timestamps do.
        for anomaly in &report.anomalies {
            let client = |at: usize| {
                anomaly.operations.get(at).and_then(|&id| history.operation(id)).map(|op| op.client)
            };
            if anomaly.kind == AnomalyKind::NonMonotonicRead && client(0).is_some() && client(0) == client(1)
            {
                let violation = |description: String| (0, Arc::clone(&anomaly.key), description);
                let first = self.broken.entry(Guarantee::MonotonicReads);
                first.or_insert_with(|| violation(anomaly.sentence.clone())).0 += 1;
            }
        }
        // Unlike linearizability, sequential consistency of each key does not imply that of the whole store.
        let covers_store = report.verdict == Verdict::Valid || report.keys.len() == 1;
        Guarantees {
            verdicts: Guarantee::ALL.iter().map(|&guarantee| self.verdict(guarantee, covers_store)).collect(),
            staleness: self.staleness,
            lost: count(&[AnomalyKind::LostUpdate]),
            duplicated: count(&[AnomalyKind::DuplicateAppend]),
            phantom: count(&[AnomalyKind::Phantom, AnomalyKind::FailedWriteVisible, AnomalyKind::FutureRead]),
        }
    }

    fn add_key(
        &mut self,
        key: &Arc<str>,
        operations: &[&Operation],
        is_linearizable: bool,
        notation: &Notation,
    ) {
        if is_linearizable {
            // Linearizability implies all guarantees, and that no read was stale.
            let is_read =
                |operation: &&&Operation| operation.call == Call::Read && operation.answer().is_some();
            self.staleness.reads += operations.iter().filter(is_read).count();
            return;
        }
        let Some(order) = write_order_of(operations) else {
            self.unordered_keys.insert(Arc::clone(key));
            return Guarantee::ALL.iter().for_each(|&guarantee| self.mark_unknown(guarantee));
        };
        let (sequential, (sessions, ())) = rayon::join(
            || order.sequential(),
            || rayon::join(|| order.sessions(notation), || self.staleness(key, &order, notation)),
        );
        match sequential {
            GuaranteeStatus::Kept => {}
            GuaranteeStatus::Unknown => self.mark_unknown(Guarantee::SequentialConsistency),
            GuaranteeStatus::Broken => {
                let description = format!(
                    "no order of the operations on {key} respects each client's order and explains all results"
                );
                self.add_violation(Guarantee::SequentialConsistency, key, description);
            }
        }
        for (_, guarantee, description) in sessions {
            self.add_violation(guarantee, key, description);
        }
    }

    fn mark_unknown(&mut self, guarantee: Guarantee) {
        self.is_unknown.insert(guarantee, true);
    }

    fn add_violation(&mut self, guarantee: Guarantee, key: &Arc<str>, description: String) {
        let (count, first_key, first) =
            self.broken.entry(guarantee).or_insert_with(|| (0, Arc::clone(key), description.clone()));
        *count += 1;
        if key < first_key {
            (*first_key, *first) = (Arc::clone(key), description);
        }
    }

    fn staleness(&mut self, key: &Arc<str>, order: &WriteOrder<'_>, notation: &Notation) {
        self.staleness.reads += order.reads();
        for stale in order.stale(notation) {
            self.add_stale_read(key, stale);
        }
    }

    fn add_stale_read(&mut self, key: &Arc<str>, stale: Stale) {
        let Stale { read, late_ns, writes, sentence } = stale;
        self.staleness.stale += 1;
        self.staleness.stale_reads.insert(read);
        self.staleness.worst_writes = self.staleness.worst_writes.max(writes);
        if (late_ns, Some(key)) >= (self.staleness.worst_ns, self.worst_key.as_ref()) {
            self.staleness.worst_ns = late_ns;
            self.staleness.worst = Some(sentence);
            self.worst_key = Some(Arc::clone(key));
        }
    }

    fn verdict(&self, guarantee: Guarantee, covers_store: bool) -> GuaranteeReport {
        let is_joint = guarantee == Guarantee::SequentialConsistency && !covers_store;
        let verdict = match self.broken.get(&guarantee) {
            Some(_) => GuaranteeStatus::Broken,
            None if is_joint || self.is_unknown.contains_key(&guarantee) => GuaranteeStatus::Unknown,
            None => GuaranteeStatus::Kept,
        };
        let broken = self.broken.get(&guarantee);
        GuaranteeReport {
            promise: guarantee,
            verdict,
            broken: broken.map_or(0, |(count, ..)| *count),
            first: broken.map(|(.., description)| description.clone()),
        }
    }
}
