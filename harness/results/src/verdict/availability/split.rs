//! Computes the availability metrics for the writes and for the reads of a run separately.

use std::collections::HashSet;

use ordeal_history::{Budget, History, Operation};
use ordeal_system::file::commands;
use ordeal_system::op::call;

use super::RequestLog;
use crate::artifacts::{Availability, Event, RunDir, SplitAvailability};
use crate::verdict::histories;

type WriteTest = Box<dyn Fn(&Operation) -> bool>;

/// Returns `None` unless the run has both reads and writes. Commands are neither.
pub(in crate::verdict) fn of_run(
    dir: &RunDir,
    history: &History,
    events: &[Event],
    shards: u32,
) -> Option<SplitAvailability> {
    split(history, events, shards, write_test(dir)?)
}

/// Returns the test for whether an operation of a run's history is a write. Commands have none.
pub(crate) fn write_test(dir: &RunDir) -> Option<WriteTest> {
    let recorded = histories::of_run(dir, &Budget::default()).ok()?.swap_remove(0);
    if recorded.record.workload == commands::WORKLOAD {
        return None;
    }
    if recorded.record.key_value {
        return Some(Box::new(is_key_value_write));
    }
    // The history has only times and outcomes.
    let operations = recorded.recording.operations().ok()?;
    let writes: HashSet<u64> = operations.iter().filter(|it| it.op.is_write()).map(|it| it.id).collect();
    Some(Box::new(move |operation| writes.contains(&operation.id.0)))
}

fn is_key_value_write(operation: &Operation) -> bool {
    !call::is_read(&operation.call) && !operation.answer().is_some_and(call::is_mismatch)
}

fn split(
    history: &History,
    events: &[Event],
    shards: u32,
    is_write: impl Fn(&Operation) -> bool,
) -> Option<SplitAvailability> {
    let mut writes = RequestLog::default();
    let mut reads = RequestLog::default();
    for operation in &history.operations {
        let log = if is_write(operation) { &mut writes } else { &mut reads };
        log.add_operation(operation, shards);
    }
    if writes.shards.is_empty() || reads.shards.is_empty() {
        return None;
    }
    Some(SplitAvailability {
        writes: Availability::of(writes.of_run(events)),
        reads: Availability::of(reads.of_run(events)),
    })
}

#[cfg(test)]
mod tests {
    use ordeal_cluster::Evidence;
    use ordeal_history::{Answer, Call, Claim, ClientId, OpId, Outcome};
    use ordeal_plan::FaultKind;

    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn reads_and_mismatches_do_not_hide_an_outage_of_writes() {
        // One operation every 10 ms. Writes fail from 2 s until 8 s, although the fault ends at 3 s.
        let operation = |id: u64| {
            let invoked_ns = id * 10 * MS;
            let ok = |answer| Outcome::Ok(answer, Claim::default());
            let (call, outcome) = match id % 3 {
                0 => (Call::Read, ok(Answer::Value(None))),
                1 => (Call::Cas { expected: Some("a".into()), new: "b".into() }, ok(Answer::CasFailed(None))),
                _ if (200..800).contains(&id) => (Call::Write("c".into()), Outcome::Failed(String::new())),
                _ => (Call::Write("c".into()), ok(Answer::Done)),
            };
            let returned = Some((invoked_ns + MS, outcome));
            Operation {
                id: OpId(id),
                client: ClientId(0),
                key: "k".into(),
                call,
                invoked_ns,
                returned,
                node: None,
            }
        };
        let history = History::new((0..1_000).map(operation).collect());
        let at = |ns| {
            vec![Evidence {
                asked_ns: ns,
                applied_ns: ns,
                verified_ns: ns,
                proof: String::new(),
                unsynced: Vec::new(),
            }]
        };
        let events = [
            Event::FaultBegan {
                fault: 0,
                kind: FaultKind::Kill,
                name: "kill n1".to_owned(),
                links: [].into(),
                evidence: at(2_000 * MS),
                done: None,
            },
            Event::FaultUndone { fault: 0, evidence: at(3_000 * MS) },
        ];
        let metrics = split(&history, &events, 1, is_key_value_write).unwrap().of_fault(0);
        assert_eq!(metrics.writes.gap.map(|wait| wait.ns / MS), Some(6_001));
        assert!(metrics.reads.gap.is_some_and(|wait| wait.ns <= 20 * MS), "{metrics:?}");
        assert_eq!(split(&history, &events, 1, |_| true), None);
    }
}
