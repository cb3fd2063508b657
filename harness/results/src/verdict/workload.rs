//! Checks the histories of a run with the checkers of their workloads, and merges the results.

use std::collections::BTreeSet;
use std::path::Path;

use ordeal_history::check::isolation::IsolationReport;
use ordeal_history::check::{Analysis, Checked, SetStatistics, Violation};
use ordeal_history::display::{Row, Status, printable};
use ordeal_history::formats::{Format, load};
use ordeal_history::{
    Answer, Budget, Call, Claim, ClientId, History, OpId, Operation, Outcome, Progress, Report, Staleness,
    Verdict, check_guarantees,
};
use ordeal_output::exit::explain;
use ordeal_output::problem::{Problem, ProblemKind};

use super::check::{anomalies, faults_around, full_stop, named_record};
use super::culprits::Culprits;
use super::histories::{self, RunHistory};
use super::kind_counts::{KindCounts, counts_of_analysis, counts_of_report};
use super::kinds_of_calls;
use super::rules::{Rules, measure};
use crate::artifacts::workload::{CheckRecord, OwnResult, WorkloadRecord};
use crate::artifacts::{AnomalyRecord, FaultSpan, Results, RunDir, Summary, further_anomaly_problem, spans};
use crate::diagnosis;
use crate::diagnosis::fault_context::FaultContext;
use crate::diagnosis::impact::{Impact, faults_of_transactions};
use crate::diagnosis::object_trace::{self, ObjectTrace};

/// A workload that runs beside the first must have a verdict once it has completed this many operations.
const SIDE_OPERATIONS_MIN: usize = 200;

/// The result of checking the histories of a run.
pub(crate) struct RunCheck {
    /// The history of the run's own workload.
    pub(crate) history: History,
    /// The report on that history, with the verdict of all. It lists keys only after a check of linearizability.
    pub(super) report: Report,
    pub(super) warnings: Vec<String>,
    pub(super) anomalies: Vec<AnomalyRecord>,
    /// The effect of the first anomaly, and the number of all by kind.
    pub(crate) impact: Option<Impact>,
    pub(crate) counts: KindCounts,
    pub(super) culprits: Culprits,
    /// Describes the first anomaly, or else gives the reason for the verdict.
    pub(super) reason: String,
    pub(super) keys: usize,
    /// Reasons for a failure besides the checker's verdict.
    pub(super) problems: Vec<Problem>,
    /// The workloads that ran beside it and passed, and the reason for each that has no verdict.
    pub(super) valid_sides: Vec<String>,
    pub(super) undecided_sides: Vec<String>,
    /// Why the workload's own checker gave no verdict.
    pub(super) error: Option<String>,
    /// Whether the verdict depends on the final reads.
    pub(super) needs_whole_run: bool,
    pub(super) set: Option<SetStatistics>,
    pub(super) results: Option<Results>,
    /// The new content of `workload.json`, if the run has that file.
    pub(super) record: Option<WorkloadRecord>,
    result: CheckRecord,
}

/// Reads the operations of a run without checking them, and the warnings about its history.
pub fn recorded(dir: &RunDir) -> anyhow::Result<(History, Vec<String>)> {
    let history = histories::of_run(dir, &Budget::default())?.swap_remove(0);
    if !history.record.key_value {
        return Ok((outline(&history.rows()?), Vec::new()));
    }
    let loaded = load(&dir.history(), Some(Format::Ordeal))?.loaded;
    Ok((loaded.history, loaded.warnings))
}

/// Returns the anomalies of a check of linearizability, the gravest first, and the effect of that one.
pub fn ranked(
    report: &Report,
    history: &History,
    spans: &[FaultSpan],
    final_from_ns: Option<u64>,
) -> (Vec<AnomalyRecord>, Option<Impact>) {
    let mut anomalies = anomalies(report, history, spans);
    // The last read of a file may just be stale.
    let impact = Impact::of(&anomalies, None, history, spans, final_from_ns.unwrap_or(u64::MAX));
    impact.iter().for_each(|impact| impact.promote(&mut anomalies));
    (anomalies, impact)
}

/// Returns the effect of the first anomaly that another check found in the history `path` of a run, and the number
/// of all by kind.
pub fn examine_analysis(dir: &RunDir, path: &Path, analysis: &Analysis) -> Option<(Impact, KindCounts)> {
    let recorded =
        histories::of_run(dir, &Budget::default()).ok()?.into_iter().find(|it| it.recording.path == path)?;
    let (history, final_from_ns) = match recorded.record.key_value {
        true => (load(path, Some(Format::Ordeal)).ok()?.loaded.history, Some(histories::final_from_ns(dir))),
        false => (outline(&recorded.rows().ok()?), None),
    };
    let spans = spans(&dir.read_events().unwrap_or_default());
    let (_, impact, counts) = examine(analysis, &history, &spans, final_from_ns);
    let mut impact = impact?;
    if let Ok(Some(jobs)) = recorded.check_jobs() {
        jobs.locate(&mut impact);
    } else if !recorded.record.key_value {
        follow_object(&mut impact, analysis.violations.first(), &recorded, &history, &spans);
    }
    Some((impact, counts))
}

/// Returns the anomalies of an analysis as a run stores them. `history` supplies their keys and times.
pub fn anomalies_of(analysis: &Analysis, history: &History, spans: &[FaultSpan]) -> Vec<AnomalyRecord> {
    let (anomalies, ..) = examine(analysis, history, spans, None);
    anomalies
}

/// Checks the transactions of a run again, for the cycles that a report draws.
pub fn isolation(history: &RunHistory) -> Option<IsolationReport> {
    history.model.as_ref().filter(|model| model.is_transactional())?;
    history.check(&|_| {}).ok()??.analysis.isolation
}

/// Checks a history without faults. Returns the verdict, the kind of the first anomaly, and a sentence.
pub fn check_alone(history: &RunHistory) -> anyhow::Result<(Verdict, String, String)> {
    let check = check_one(history, history.check_own().transpose()?, &[], &|_| {})?;
    let kind = check.anomalies.first().map_or("violation", |anomaly| &anomaly.kind).to_owned();
    Ok((check.report.verdict, kind, check.headline()))
}

/// A workload's own checker is a user's program, and runs only if `runs_own`. Otherwise its stored answer is used.
pub(crate) fn check_run(
    dir: &RunDir,
    spans: &[FaultSpan],
    budget: &Budget,
    runs_own: bool,
    progress: &(dyn Fn(Progress) + Sync),
) -> anyhow::Result<RunCheck> {
    let (all, mut record) = (histories::of_run(dir, budget)?, dir.read_workload()?);
    let own = match runs_own.then(|| all[0].check_own()).flatten() {
        Some(result) => result.map(Some).map_err(|error| explain(&error)),
        None => Ok(record.as_ref().and_then(|record| record.result.as_ref()?.own.clone())),
    };
    let mut check = check_one(&all[0], own.clone().unwrap_or_default(), spans, progress)?;
    (check.result.own, check.error) = (own.clone().unwrap_or_default(), own.err());
    let rules = Rules::of(&dir.read_options()?)?;
    if let Some(required) = rules.availability {
        check.results =
            Some(measure(dir, required, &all[0].rows()?, check.set.as_ref(), &mut check.problems));
    }
    // Commands have a check of their own.
    let has_commands = || dir.read_coverage().is_some_and(|coverage| coverage.commands.is_some());
    if check.report.verdict == Verdict::Valid && !all[0].record.key_value && !has_commands() {
        // A system that refuses every request of some kind would otherwise pass. A queue that pops has no `ack`.
        let description = all[0].recording.never_succeeded(&["ack"])?;
        check.problems.extend(
            description.map(|description| Problem::new(ProblemKind::Undecided, printable(&description))),
        );
    }
    // Maelstrom's own rule for that is in its availability.
    if check.report.verdict == Verdict::Valid && all[0].record.key_value && rules.availability.is_none() {
        let description = kinds_of_calls::never_succeeded(&check.history);
        check.problems.extend(description.map(|text| Problem::new(ProblemKind::Undecided, printable(&text))));
    }
    if rules.reads_every_node {
        check.warnings.extend(unread_nodes(dir, &check.history)?);
    }
    for (at, history) in all.iter().enumerate().skip(1).filter(|(_, it)| !it.recording.is_empty()) {
        check.merge(at, &history.record.workload, check_one(history, None, spans, progress)?);
    }
    record.iter_mut().for_each(|record| record.result = Some(check.result.clone()));
    Ok(RunCheck { record, ..check })
}

impl RunCheck {
    /// Returns the first anomaly, or else the verdict with its reason.
    pub(super) fn headline(&self) -> String {
        self.headline_with(&self.reason)
    }

    /// Like [`RunCheck::headline`], with another wording of the reason.
    pub(super) fn headline_with(&self, reason: &str) -> String {
        if self.anomalies.is_empty() {
            format!("{}: {reason}", self.report.verdict)
        } else {
            reason.to_owned()
        }
    }

    fn new(analysis: Analysis, history: History, anomalies: Vec<AnomalyRecord>) -> RunCheck {
        let reason = match (anomalies.first(), &analysis.isolation) {
            (Some(first), Some(report)) => format!("{} {}", full_stop(&report.summary()), first.sentence),
            (Some(first), None) => first.sentence.clone(),
            (None, _) => analysis.reason().to_owned(),
        };
        let culprits = Culprits::of_analysis(&analysis);
        let Analysis { verdict, counts, elapsed_ms, keys, warnings, permitted, set, .. } = analysis;
        let permitted = permitted.into_iter().map(|(kind, count)| (kind.to_owned(), count)).collect();
        RunCheck {
            history,
            report: Report { verdict, counts, keys: Vec::new(), anomalies: Vec::new(), elapsed_ms },
            warnings,
            anomalies,
            impact: None,
            counts: KindCounts::new(),
            culprits,
            reason,
            keys,
            problems: Vec::new(),
            valid_sides: Vec::new(),
            undecided_sides: Vec::new(),
            error: None,
            needs_whole_run: false,
            set,
            results: None,
            record: None,
            result: CheckRecord { permitted, ..CheckRecord::default() },
        }
    }

    /// Adds the result of a workload that ran beside the run's own.
    fn merge(&mut self, at: usize, name: &str, other: RunCheck) {
        let headline = format!("{name} workload: {}", other.headline());
        self.result.completed.extend(other.result.completed);
        for (kind, count) in other.result.permitted {
            *self.result.permitted.entry(kind).or_default() += count;
        }
        match (other.report.verdict, self.report.verdict) {
            (Verdict::Valid, _) => self.valid_sides.push(name.to_owned()),
            // The user has not asked for this workload, so too little of it only means that the run tried less.
            (Verdict::Unknown, _) if other.report.counts.ok < SIDE_OPERATIONS_MIN => {
                self.warnings.push(headline);
            }
            (Verdict::Unknown, _) => self.undecided_sides.push(format!("{name} workload: {}", other.reason)),
            (Verdict::Invalid, Verdict::Invalid) => {
                let effect = other.impact.as_ref().and_then(diagnosis::effect);
                self.problems.push(match other.anomalies.first() {
                    Some(anomaly) => further_anomaly_problem(&headline, anomaly, effect),
                    None => Problem::new(ProblemKind::Anomaly, headline),
                });
            }
            (Verdict::Invalid, _) => {
                (self.report.verdict, self.anomalies, self.reason) =
                    (Verdict::Invalid, other.anomalies, headline);
                (self.impact, self.counts) = (other.impact, other.counts);
                self.culprits = other.culprits;
                (self.result.history, self.result.linearizability) = (at, false);
            }
        }
    }
}

/// Runs the pipeline on a history with a built-in model. Any other is that of `jobs`, or has the answer `own`.
fn check_one(
    history: &RunHistory,
    own: Option<OwnResult>,
    spans: &[FaultSpan],
    progress: &(dyn Fn(Progress) + Sync),
) -> anyhow::Result<RunCheck> {
    let mut check = if let Some(checked) = history.check(progress)? {
        of_checked(checked, history, spans)?
    } else if history.recording.is_empty() {
        of_analysis(Analysis::new(Verdict::Valid, "no operations"), History::default(), spans, None)
    } else if let Some(jobs) = history.check_jobs()? {
        let mut check = of_analysis(jobs.analysis.clone(), outline(&history.rows()?), spans, None);
        if let Some(impact) = &mut check.impact {
            jobs.locate(impact);
        }
        check
    } else {
        of_own_checker(history, own, spans)?
    };
    check.needs_whole_run = !history.record.key_value;
    check.result.completed.insert(history.record.workload.clone(), check.report.counts.ok);
    Ok(check)
}

/// Relates the result of the pipeline to the faults of the run.
fn of_checked(checked: Checked, history: &RunHistory, spans: &[FaultSpan]) -> anyhow::Result<RunCheck> {
    let Checked { analysis, report, history: operations, .. } = checked;
    let final_from_ns = Some(history.final_from_ns);
    let Some(report) = report else {
        if history.record.key_value {
            return Ok(of_analysis(analysis, operations, spans, final_from_ns));
        }
        return of_objects(analysis, history, spans);
    };
    let (anomalies, impact) = ranked(&report, &operations, spans, final_from_ns);
    let mut staleness = Staleness::default();
    if !report.anomalies.is_empty() {
        staleness = check_guarantees(&operations, &report).staleness;
    }
    let counts = counts_of_report(&report, &staleness);
    let culprits = Culprits::of_report(&report, &staleness, impact.as_ref());
    let mut check = RunCheck::new(analysis, operations, anomalies);
    check.result.linearizability = true;
    if history.record.key_value
        && let Some(impact) = &impact
    {
        check.warnings.extend(impact.lasting.iter().map(|it| format!("{}: {}", it.kind, it.sentence)));
    }
    Ok(RunCheck { report, impact, counts, culprits, ..check })
}

/// A violation that only final operations show, such as a failed `finally_` command, points to no fault in particular.
fn of_own_checker(
    history: &RunHistory,
    own: Option<OwnResult>,
    spans: &[FaultSpan],
) -> anyhow::Result<RunCheck> {
    let analysis = history.own_analysis(own)?;
    let operations = outline(&history.rows()?);
    let is_final =
        |id: &u64| operations.operation(OpId(*id)).is_some_and(|it| it.invoked_ns >= history.final_from_ns);
    if analysis.counterexample.is_empty() || !analysis.counterexample.iter().all(is_final) {
        return of_objects(analysis, history, spans);
    }
    let mut check = of_analysis(analysis, operations, &[], None);
    if let (Some(anomaly), Some(impact)) = (check.anomalies.first_mut(), &mut check.impact) {
        let faults = FaultContext::of_final_check(spans);
        anomaly.sentence = faults.after(&anomaly.sentence);
        check.reason.clone_from(&anomaly.sentence);
        impact.lead = anomaly.clone();
        impact.fault_starts_ns = faults.starts_ns;
    }
    Ok(check)
}

/// Describes the result for a history that is not one of keys and values.
fn of_objects(analysis: Analysis, history: &RunHistory, spans: &[FaultSpan]) -> anyhow::Result<RunCheck> {
    let violation = analysis.violations.first().cloned();
    let mut check = of_analysis(analysis, outline(&history.rows()?), spans, None);
    if let (Some(anomaly), Some(impact)) = (check.anomalies.first_mut(), &mut check.impact) {
        follow_object(impact, violation.as_ref(), history, &check.history, spans);
        if violation.is_some() {
            *anomaly = impact.lead.clone();
            check.reason.clone_from(&anomaly.sentence);
        }
    }
    Ok(check)
}

/// Adds to an impact what only the values of the operations show, which their `outline` lacks.
fn follow_object(
    impact: &mut Impact,
    violation: Option<&Violation>,
    history: &RunHistory,
    outline: &History,
    spans: &[FaultSpan],
) {
    // The verdict stands without these details.
    let Ok(operations) = history.recording.operations() else { return };
    if let (Some(model), Some(violation)) = (&history.model, violation)
        && let Some(trace) = ObjectTrace::of(model, violation, &operations)
    {
        *impact = Impact::of_object(violation, trace, outline, spans);
    } else {
        impact.subject = object_trace::subject(&impact.lead.operations, &operations);
    }
}

/// With `final_from_ns`, the history has the values of its operations and not only their outline.
fn of_analysis(
    analysis: Analysis,
    history: History,
    spans: &[FaultSpan],
    final_from_ns: Option<u64>,
) -> RunCheck {
    let (anomalies, impact, counts) = examine(&analysis, &history, spans, final_from_ns);
    RunCheck { impact, counts, ..RunCheck::new(analysis, history, anomalies) }
}

/// Returns the anomalies of an analysis, the effect of the first, and their number by kind.
fn examine(
    analysis: &Analysis,
    history: &History,
    spans: &[FaultSpan],
    final_from_ns: Option<u64>,
) -> (Vec<AnomalyRecord>, Option<Impact>, KindCounts) {
    let cycles = analysis.isolation.iter().flat_map(|report| &report.anomalies).map(|anomaly| {
        (&*anomaly.kind, &*anomaly.sentence, Vec::from_iter(anomaly.transactions.iter().map(|txn| txn.id)))
    });
    let violations = analysis.violations.iter().map(|it| (it.kind, &*it.sentence, it.operations.clone()));
    let mut named = Vec::from_iter(violations.chain(cycles));
    if analysis.verdict == Verdict::Invalid && named.is_empty() {
        named.push(("violation", analysis.reason(), analysis.counterexample.clone()));
    }
    let first = named.first().cloned();
    let named = named.into_iter().take(Summary::ANOMALIES_MAX);
    let mut anomalies =
        Vec::from_iter(named.map(|(kind, sentence, ids)| named_record(kind, sentence, ids, history, spans)));
    let promised = analysis.isolation.is_none().then_some(&*analysis.violations);
    let mut impact = match final_from_ns {
        Some(from_ns) => Impact::of(&anomalies, promised, history, spans, from_ns),
        None => anomalies.first().map(|first| Impact::of_record(first, history, spans)),
    };
    if let (Some(impact), Some((kind, sentence, ids))) = (&mut impact, first) {
        if analysis.isolation.is_none() {
            impact.promote(&mut anomalies);
        } else {
            // A cycle stays the headline of a check of isolation, and the diagnosis states any loss.
            let traced =
                final_from_ns.and_then(|from_ns| faults_of_transactions(&ids, history, spans, from_ns));
            let faults = traced.unwrap_or_else(|| faults_around(kind, &ids, history, spans));
            anomalies[0].sentence = faults.after(&named_record(kind, sentence, ids, history, &[]).sentence);
            impact.fault_starts_ns = faults.starts_ns;
        }
    }
    (anomalies, impact, counts_of_analysis(analysis))
}

/// Returns a warning if some nodes answered final reads, and others that were asked answered none.
fn unread_nodes(dir: &RunDir, history: &History) -> anyhow::Result<Option<String>> {
    // The runs of earlier releases read each key from one node.
    if dir.read_workload()?.is_none() {
        return Ok(None);
    }
    let from_ns = histories::final_from_ns(dir);
    let reads = history.operations.iter().filter(|it| it.invoked_ns >= from_ns && it.answer().is_some());
    let read: BTreeSet<&str> = reads.filter_map(|operation| operation.node.as_deref()).collect();
    // A workload such as `lock` ends with operations that go to any node, and compares no replicas.
    let unanswered = history.operations.iter().filter(|it| it.invoked_ns >= from_ns && it.answer().is_none());
    let asked: BTreeSet<&str> = unanswered.filter_map(|operation| operation.node.as_deref()).collect();
    let (mut nodes, roles) =
        (dir.read_plan()?.settings.node_ids(), dir.read_coverage().unwrap_or_default().roles);
    nodes.retain(|node| roles.iter().all(|role| role.serves_clients || !role.nodes.contains(node)));
    let nodes = nodes.iter().map(ToString::to_string).filter(|node| asked.contains(node.as_str()));
    let unread = Vec::from_iter(nodes.filter(|node| !read.contains(node.as_str()))).join(", ");
    let is_partial = !read.is_empty() && !unread.is_empty();
    Ok(is_partial
        .then(|| format!("no final read was answered by {unread}, so not all replicas were compared")))
}

/// Returns a history with only the times, outcomes and nodes of these operations, for computing metrics.
pub fn outline(rows: &[Row]) -> History {
    let operation = |row: &Row| Operation {
        id: OpId(row.id),
        client: ClientId(row.client),
        key: "".into(),
        call: Call::Read,
        invoked_ns: row.invoked_ns,
        returned: row.returned_ns.map(|time_ns| match row.status {
            Status::Ok => (time_ns, Outcome::Ok(Answer::Value(None), Claim::default())),
            Status::Failed => (time_ns, Outcome::Failed(String::new())),
            Status::Unknown => (time_ns, Outcome::Unknown(String::new())),
        }),
        node: row.node.as_deref().map(Into::into),
    };
    History::new(rows.iter().map(operation).collect())
}
