//! Finds the strongest promise that a history keeps, after a violation that needs no fault.
//!
//! Such a violation is often by design, as with reads from a follower. Every later run would then fail in the same way,
//! and hide the real bugs.

use std::time::{Duration, Instant};

use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_history::{Budget, Verdict};
use ordeal_system::Capabilities;
use ordeal_workload::registry;

use super::histories::{self, RunHistory};
use crate::artifacts::workload::KeptPromise;
use crate::artifacts::{AnomalyRecord, FaultSpan, RunDir};

/// The promises that are tried, each list from the weakest. Its first entry is implied by all others.
const OF_OBJECTS: [&str; 4] = ["acknowledged", "durable", "regular", "sequential"];
const OF_TRANSACTIONS: [&str; 8] = [
    "read-uncommitted",
    "read-committed",
    "read-atomic",
    "snapshot-isolation",
    "strong-session-snapshot-isolation",
    "strong-snapshot-isolation",
    "serializable",
    "strong-session-serializable",
];
/// The limits of one check, and of all. This is only advice, and the verdict waits for it.
const CHECK_TIME_MAX: Duration = Duration::from_secs(4);
const TOTAL_TIME_MAX: Duration = Duration::from_secs(10);

/// Returns whether one of the anomalies appeared before any fault or function stall.
pub(super) fn needs_no_fault(dir: &RunDir, anomalies: &[AnomalyRecord], spans: &[FaultSpan]) -> bool {
    let stalls = dir.read_stalls().map(|stall| stall.at_ns);
    match spans.iter().map(FaultSpan::asked_ns).chain(stalls).min() {
        // An anomaly without operations has the time 0.
        Some(first_ns) => anomalies.iter().any(|anomaly| (1..first_ns).contains(&anomaly.at_ns)),
        None => true,
    }
}

/// Checks the history at `position` of a run. Returns `None` if it keeps no promise, or if its workload takes none.
pub(super) fn of_run(dir: &RunDir, position: usize, budget: &Budget) -> Option<KeptPromise> {
    let history = histories::of_run(dir, budget).ok()?.into_iter().nth(position)?;
    let names: &[&str] =
        if history.model.as_ref()?.is_transactional() { &OF_TRANSACTIONS } else { &OF_OBJECTS };
    let capabilities =
        Capabilities { guarded_transactions: history.record.key_value, ..Capabilities::default() };
    let workload = registry::find(&history.record.workload, &capabilities).ok();
    let models = names.iter().map(|name| name.parse().expect("the name is known"));
    let models = models.filter(|model| workload.as_ref().is_none_or(|workload| workload.takes(model)));
    let deadline = Instant::now() + TOTAL_TIME_MAX.min(budget.time);
    strongest(models, |model| check(&history, model, deadline))
}

fn strongest(
    models: impl Iterator<Item = ConsistencyModel>,
    check: impl Fn(ConsistencyModel) -> Verdict,
) -> Option<KeptPromise> {
    let mut kept: Option<KeptPromise> = None;
    for model in models {
        match check(model) {
            Verdict::Valid => kept = Some(KeptPromise { promise: model.to_string(), undecided: Vec::new() }),
            Verdict::Unknown => kept.as_mut()?.undecided.push(model.to_string()),
            // The promises are only partly ordered, so a later one may hold unless this is the first.
            Verdict::Invalid if kept.is_some() => {}
            Verdict::Invalid => return None,
        }
    }
    kept
}

fn check(history: &RunHistory, model: ConsistencyModel, deadline: Instant) -> Verdict {
    let time_left = deadline.saturating_duration_since(Instant::now());
    if time_left.is_zero() {
        return Verdict::Unknown;
    }
    let Ok(Some(mut pipeline)) = history.pipeline() else { return Verdict::Unknown };
    pipeline.consistency_models = vec![model];
    pipeline.budget.time = time_left.min(CHECK_TIME_MAX);
    pipeline.run(&|_| {}).map_or(Verdict::Unknown, |checked| checked.analysis.verdict)
}

#[cfg(test)]
mod tests {
    use ordeal_plan::FaultKind;

    use super::*;

    #[test]
    fn the_last_promise_that_holds_is_named() {
        // The verdicts from the weakest promise on: valid, invalid or unknown.
        let kept = |names: &[&str], verdicts: &str| {
            let check = |model: ConsistencyModel| {
                let position = names.iter().position(|name| *name == model.to_string()).unwrap();
                match verdicts.as_bytes()[position] {
                    b'v' => Verdict::Valid,
                    b'i' => Verdict::Invalid,
                    _ => Verdict::Unknown,
                }
            };
            let kept = strongest(names.iter().map(|name| name.parse().unwrap()), check)?;
            Some(format!("{} {:?}", kept.promise, kept.undecided))
        };
        assert_eq!(kept(&OF_OBJECTS, "vviv").unwrap(), "sequential []");
        assert_eq!(kept(&OF_OBJECTS, "vvvi").unwrap(), "regular []");
        assert_eq!(kept(&OF_OBJECTS, "viii").unwrap(), "acknowledged []");
        assert_eq!(kept(&OF_OBJECTS, "vviu").unwrap(), "durable [\"sequential\"]");
        assert_eq!(kept(&OF_TRANSACTIONS, "vvvviivi").unwrap(), "serializable []");
        assert_eq!(kept(&OF_OBJECTS, "i"), None, "nothing else is checked");
        assert_eq!(kept(&OF_OBJECTS, "u"), None);
    }

    #[test]
    fn an_anomaly_after_the_first_fault_may_need_it() {
        let dir = tempfile::tempdir().unwrap();
        let dir = RunDir::new(dir.path().to_owned());
        let at = |at_ns| AnomalyRecord {
            kind: "stale read".to_owned(),
            key: String::new(),
            sentence: String::new(),
            operations: Vec::new(),
            at_ns,
        };
        let evidence = ordeal_cluster::Evidence {
            asked_ns: 50,
            applied_ns: 60,
            verified_ns: 70,
            proof: String::new(),
            unsynced: Vec::new(),
        };
        let spans = [FaultSpan {
            fault: 0,
            kind: FaultKind::Kill,
            name: String::new(),
            links: [].into(),
            began: vec![evidence],
            undone: Vec::new(),
        }];
        assert!(needs_no_fault(&dir, &[at(55)], &[]) && needs_no_fault(&dir, &[at(55), at(40)], &spans));
        assert!(!needs_no_fault(&dir, &[at(55), at(0)], &spans));
    }
}
