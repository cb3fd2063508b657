//! Checks a list-append run against the consistency models that are stored with it.

use ordeal_history::check::isolation::{self, ConsistencyModel, IsolationReport, Transactions};
use ordeal_history::{Anomaly, AnomalyKind, Budget, History, OpId, Operation, Report};

use super::check::record;
use crate::artifacts::{AnomalyRecord, FaultSpan, RunDir, StoreError, Summary};
use crate::plan::WorkloadKind;

/// Returns the consistency models of a run (none means the default), or `None` if its workload is checked for
/// linearizability.
#[doc(hidden)]
pub fn models(dir: &RunDir) -> Result<Option<Vec<ConsistencyModel>>, StoreError> {
    if dir.read_plan()?.settings.workload != WorkloadKind::ListAppend {
        return Ok(None);
    }
    Ok(Some(dir.read_options()?.consistency_models))
}

/// Checks the isolation of a run, if its workload calls for that.
pub(crate) fn check(
    dir: &RunDir,
    history: &History,
    budget: &Budget,
) -> anyhow::Result<Option<IsolationReport>> {
    let Some(models) = models(dir)? else { return Ok(None) };
    Ok(Some(isolation::check(&Transactions::from_history(history)?, &models, budget)?))
}

/// Converts the result to a key-value report, which has no per-key verdicts and no names for these anomalies.
pub(super) fn as_report(result: &IsolationReport, history: &History) -> Report {
    let convert = |anomaly: &isolation::Anomaly| {
        let operations: Vec<OpId> = anomaly.transactions.iter().map(|txn| OpId(txn.id)).collect();
        let first: &Operation = history.operation(operations[0]).expect("anomalies name recorded operations");
        Anomaly {
            key: first.key.clone(),
            kind: AnomalyKind::NotLinearizable,
            sentence: format!("anomaly {}: {}", anomaly.kind, anomaly.sentence),
            operations,
            at_ns: first.answered_ns().unwrap_or(first.invoked_ns),
            late_ns: 0,
        }
    };
    let &IsolationReport { verdict, counts, elapsed_ms, .. } = result;
    Report {
        verdict,
        counts,
        keys: Vec::new(),
        anomalies: result.anomalies.iter().map(convert).collect(),
        elapsed_ms,
    }
}

/// Returns the anomalies under their own names, each with the faults that were active.
pub(crate) fn anomalies(
    result: &IsolationReport,
    history: &History,
    spans: &[FaultSpan],
) -> Vec<AnomalyRecord> {
    let pairs =
        result.anomalies.iter().zip(as_report(result, history).anomalies).take(Summary::ANOMALIES_MAX);
    pairs
        .map(|(named, anomaly)| AnomalyRecord {
            kind: named.kind.clone(),
            ..record(&anomaly, history, spans)
        })
        .collect()
}
