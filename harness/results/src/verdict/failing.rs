//! Pairs each anomaly with its proof. The sentence, the operations and the reasons all blame the same
//! operation.

use ordeal_history::check::Proof;
use ordeal_history::{Call, Frontier, History, OpId, Operation, Report};
use serde::Serialize;

use crate::artifacts::AnomalyRecord;

/// A counterexample.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failing {
    /// The name of the anomaly.
    pub kind: String,
    /// The key.
    pub key: String,
    /// Its description, with the faults that were active.
    pub sentence: String,
    /// The operations that the sentence is about, the culprit first.
    pub operations: Vec<u64>,
    /// A small non-linearizable set of operations that includes the culprit. Empty if none was found.
    pub core: Vec<u64>,
    /// Those of them whose completion the proof does not rely on.
    pub open: Vec<u64>,
    /// The longest legal order of `core`.
    #[serde(rename = "impasse")]
    pub frontier: Option<Frontier>,
}

/// The number of anomalies that get a proof.
const PROOFS_MAX: usize = 20;

/// Returns a counterexample for each anomaly, in the same order.
#[must_use]
pub fn failing(broken: &[AnomalyRecord], report: &Report, history: &History) -> Vec<Failing> {
    with_proofs(broken, |record| {
        let certificate = &report.keys.iter().find(|report| *report.key == *record.key)?.certificate;
        let named: Vec<OpId> = record.operations.iter().copied().map(OpId).collect();
        let Proof { core, open, frontier, .. } = Proof::of(history, &named, certificate)?;
        let [core, open] = [core, open].map(|ids| ids.iter().map(|id| id.0).collect());
        Some(Failing { core, open, frontier, ..Failing::of(record) })
    })
}

/// Like [`failing`], with the proofs supplied by `prove`.
pub(super) fn with_proofs(
    broken: &[AnomalyRecord],
    prove: impl Fn(&AnomalyRecord) -> Option<Failing>,
) -> Vec<Failing> {
    let (first, rest) = broken.split_at(broken.len().min(PROOFS_MAX));
    let proven = first.iter().map(|record| prove(record).unwrap_or_else(|| Failing::of(record)));
    proven.chain(rest.iter().map(Failing::of)).collect()
}

impl Failing {
    /// Returns the ids of all its operations in ascending order.
    #[must_use]
    pub fn all(&self) -> Vec<u64> {
        let mut all: Vec<u64> = self.operations.iter().chain(&self.core).copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns the steps of the proof, one per line.
    #[must_use]
    pub fn reasons(&self, history: &History) -> Vec<String> {
        let Some(frontier) = &self.frontier else {
            let operations = self.all().into_iter().filter_map(|id| history.operation(OpId(id)));
            return operations.filter_map(versions).collect();
        };
        let mut lines = Vec::new();
        if let Some((_, culprit)) = frontier.prefix {
            lines.push(format!("the history of {} is linearizable until {culprit} completes", self.key));
        }
        let words: Vec<String> = frontier.words.iter().map(|word| format!("{:?}", word.as_str())).collect();
        if !words.is_empty() {
            lines.push(format!("ignore every appended element except {}", words.join(" and ")));
        }
        let call = |id: OpId| history.operation(id).map(|operation| &operation.call);
        let is_txn =
            frontier.blocked.iter().any(|blocked| matches!(call(blocked.operation), Some(Call::Txn(_))));
        if let Some(base) = frontier.base {
            let ignored = if is_txn { ", and ignore comparisons of versions" } else { "" };
            lines.push(format!("start from the state that {base} read or left behind{ignored}"));
        }
        // Any real value is in quotes.
        let state = match (frontier.value.as_str(), is_txn, words.is_empty()) {
            ("nothing", true, _) => "all keys are absent".to_owned(),
            ("nothing", false, true) => "the key is absent".to_owned(),
            ("nothing", false, false) => format!("the key does not contain {}", words.join(" or ")),
            (value, true, _) => format!("the state is {value}"),
            (value, false, true) => format!("the key holds {value}"),
            (value, false, false) => format!("the key contains {value}"),
        };
        let order: Vec<String> = frontier.order.iter().map(ToString::to_string).collect();
        lines.push(match order.len() {
            0 => format!("at first {state}"),
            1 | 2 => format!("after {} {state}", order.join(" and then ")),
            _ => format!("after {}, in this order, {state}", order.join(", ")),
        });
        let blocked = frontier.blocked.iter();
        lines.extend(blocked.map(|blocked| match self.open.contains(&blocked.operation.0) {
            true => format!("{} {}", blocked.operation, blocked.why),
            false => format!("{} cannot come next: it {}", blocked.operation, blocked.why),
        }));
        lines
    }

    /// Returns the same proof for another description of the same operations.
    pub(super) fn reworded(self, record: &AnomalyRecord) -> Failing {
        Failing { core: self.core, open: self.open, frontier: self.frontier, ..Failing::of(record) }
    }

    fn of(record: &AnomalyRecord) -> Failing {
        Failing {
            kind: record.kind.clone(),
            key: record.key.clone(),
            sentence: record.sentence.clone(),
            operations: record.operations.clone(),
            core: Vec::new(),
            open: Vec::new(),
            frontier: None,
        }
    }
}

/// Describes the versions that the server reported for an operation.
fn versions(operation: &Operation) -> Option<String> {
    let (id, claim) = (operation.id, operation.claim()?);
    Some(match (claim.created, claim.replaced) {
        (Some(created), Some(replaced)) => format!("{id} replaced version {replaced} with version {created}"),
        (Some(created), None) => format!("{id} found the key absent and created version {created}"),
        (None, _) => format!("{id} saw version {}", claim.seen?),
    })
}
