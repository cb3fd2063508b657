//! The circumstances of a run's problems, by which a night decides whether it accepts them.
//!
//! One problem can stand for many anomalies. Accepting it must not accept those of another kind, nor those that another
//! fault has caused.

use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::FaultKind;

use super::check::{DIVERGENT, MISSES, is_stale};
use crate::artifacts::{AnomalyRecord, Effect, FaultSpan, RunResult, RunVerdict, anomaly_problem, spans};
use crate::diagnosis::effect_of;

/// A fault may show its effect this long after it has ended.
const AFTER_FAULT_NS: u64 = 1_000_000_000;

/// Returns a problem for each kind of anomaly that the gravest one does not explain.
pub fn lesser_anomalies(result: &RunResult) -> Vec<Problem> {
    let anomalies = &result.summary.anomalies;
    let (Some(gravest), Some(diagnosis)) = (anomalies.first(), &result.diagnosis) else { return Vec::new() };
    let mut problems = Vec::new();
    for (kind, count) in &diagnosis.counts {
        // Data that is gone makes later reads miss it.
        let is_miss = is_stale(kind) || MISSES.contains(&kind.as_str()) || kind == DIVERGENT;
        if is_same_kind(kind, &gravest.kind) || (is_lasting(result) && is_miss) {
            continue;
        }
        // A summary has only the first few anomalies.
        let unlisted =
            AnomalyRecord { kind: kind.clone(), sentence: format!("{kind}: {count}"), ..gravest.clone() };
        let anomaly = anomalies.iter().find(|anomaly| anomaly.kind == *kind).unwrap_or(&unlisted);
        problems.push(anomaly_problem(&anomaly.sentence, Some(anomaly), effect_of(kind), None));
    }
    problems
}

/// Returns the kinds of fault that may have caused a problem, once for each time that it has occurred.
pub fn suspects(result: &RunResult, problem: &Problem) -> Vec<Vec<FaultKind>> {
    let spans = spans(&result.dir.read_events().unwrap_or_default());
    let is_first = result.problems.first() == Some(problem);
    let mut first = Vec::new();
    if is_first && let Some(diagnosis) = &result.diagnosis {
        for span in &spans {
            if diagnosis
                .suspects_ns
                .iter()
                .any(|at_ns| (span.asked_ns()..=span.verified_ns()).contains(at_ns))
            {
                first.push(span.kind);
            }
        }
    }
    if first.is_empty() {
        first = kinds_around(&spans, problem.at_ns.unwrap_or(u64::MAX));
    }
    let mut occurrences = vec![first];
    // Lost data is noticed on other keys long after its fault.
    if problem.kind == ProblemKind::Anomaly && !(is_first && is_lasting(result)) {
        for anomaly in result.summary.anomalies.iter().skip(1) {
            if is_same_kind(&anomaly.kind, &problem.name) {
                occurrences.push(kinds_around(&spans, anomaly.at_ns));
            }
        }
    }
    occurrences
}

/// Returns the workload in whose history a problem lies, which may be one that ran beside the run's own.
pub fn workload(result: &RunResult, problem: &Problem) -> String {
    let own = result.summary.settings.workload.to_string();
    let Some(record) = &result.workload else { return own };
    if result.summary.verdict != RunVerdict::NotLinearizable || problem.kind != ProblemKind::Anomaly {
        return own;
    }
    let is_named = |name: &&String| problem.message.starts_with(&format!("{name} workload: "));
    let mut names = record.histories.iter().map(|history| &history.workload);
    let decisive = record.result.as_ref().and_then(|check| record.histories.get(check.history));
    names.find(is_named).or(decisive.map(|history| &history.workload)).cloned().unwrap_or(own)
}

/// Returns the kinds of the faults that were active at a time or just before, or else that of the last one.
fn kinds_around(spans: &[FaultSpan], at_ns: u64) -> Vec<FaultKind> {
    let active = spans.iter().filter(|span| span.in_force(at_ns.saturating_sub(AFTER_FAULT_NS), at_ns));
    let mut kinds = Vec::from_iter(active.map(|span| span.kind));
    if kinds.is_empty() {
        let earlier = spans.iter().filter(|span| span.applied_ns() <= at_ns);
        kinds.extend(earlier.max_by_key(|span| span.undone_ns()).map(|span| span.kind));
    }
    kinds
}

fn is_lasting(result: &RunResult) -> bool {
    let effect = result.diagnosis.as_ref().and_then(|diagnosis| diagnosis.effect);
    matches!(effect, Some(Effect::Lost | Effect::Divergent))
}

fn is_same_kind(one: &str, other: &str) -> bool {
    one == other || (is_stale(one) && is_stale(other))
}
