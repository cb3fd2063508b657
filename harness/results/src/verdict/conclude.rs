//! Checks the history of a run, and combines the result with everything else that the run recorded.

use ordeal_history::{Budget, Counts, History, Progress, Report, Verdict};
use ordeal_lab::LabKind;
use ordeal_lab::net::impairment::{JOURNAL, Window};
use ordeal_output::checks::{Check, Checks};
use ordeal_output::exit::Cause;
use ordeal_output::problem::signature::{normalize, signature};
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::{FaultKind, Plan, has_episodes};

use super::availability::{RequestLog, split};
use super::checks::NO_COMPLETED_OPERATIONS;
use super::culprits::Culprits;
use super::metrics::{Metrics, metrics, window};
use super::requests::requests;
use super::require::{Required, check_requirements};
use super::stop::{self, SavedFile};
use super::untested::no_effect_warning;
use super::workload::{RunCheck, check_run};
use super::{check as words, checks, kept_promise};
use crate::artifacts::fault_log::LoggedKinds;
use crate::artifacts::{
    Availability, Coverage, Event, FaultCount, FaultSpan, FaultUnavailability, Measure, RunDir, RunResult,
    RunVerdict, SUMMARY_VERSION, StoreError, Summary, Warning, WireCounts, anomaly_problem, spans,
};
use crate::diagnosis;

/// Measurements from the end of a run that its files do not hold.
#[derive(Debug, Default)]
pub struct RunStats {
    /// The time that the cluster took to serve again.
    pub recovery_ms: Option<u64>,
    /// The number of keys that could not be read at the end.
    pub keys_unread: usize,
}

/// The facts about a run that its files do not hold.
#[derive(Debug, Default)]
pub struct RunFacts {
    /// The problems found so far.
    pub problems: Vec<Problem>,
    /// The checks that are due, with the results of those that need the cluster.
    pub checks: Checks,
    /// The counts of the assertions and the commands.
    pub coverage: Coverage,
    /// The name of the system under test.
    pub system: String,
    /// The network backend.
    pub lab: Option<LabKind>,
    /// The reason for choosing that backend.
    pub lab_reason: String,
    /// Whether the recording ended early. The missing part may contain a violation.
    pub broke_off: bool,
    /// The number of operations that must complete.
    pub require_ops: Option<usize>,
    /// Measurements from the end of the run.
    pub stats: RunStats,
    /// A scenario's measurements and limits.
    pub measures: Vec<Measure>,
    /// A scenario's traffic counts.
    pub wire: Option<WireCounts>,
}

/// Everything that a report shows.
pub struct Concluded {
    /// The result.
    pub result: RunResult,
    /// The plan.
    pub plan: Plan,
    /// The history of the clients.
    pub history: History,
    /// The event log.
    pub events: Vec<Event>,
    /// Throughput and latency.
    pub metrics: Metrics,
    /// The checker's report.
    pub report: Report,
    /// The operations that show the anomalies of the history that decided the verdict.
    pub culprits: Culprits,
    /// The nodes' diagnostics, if the run was stopped at a violation.
    pub saved_files: Vec<SavedFile>,
    /// The packets around the most relevant time, if any were recorded.
    pub packets: Option<Window>,
}

/// Only a wait that has run out shows that replicas disagree for good.
const REPAIR_WAIT: &str = "the replicas had a limited time to agree; if they repair more slowly, raise `recovery_timeout` in the system file";

/// The limits of a packet diagram that stays readable.
const PACKETS_MAX: usize = 150;
const PACKETS_REACH_NS: u64 = 250_000_000;

/// Returns the packets in flight around a time of the run.
#[must_use]
pub fn packets_around(dir: &RunDir, around_ns: u64) -> Option<Window> {
    Window::read(&dir.path().join(JOURNAL), around_ns, PACKETS_REACH_NS, PACKETS_MAX)
}

/// Returns the packets around the first violation, or else around the start of the first packet fault.
fn relevant_packets(dir: &RunDir, summary: &Summary, events: &[Event]) -> Option<Window> {
    let violation = summary.stopped.as_ref().map(|stop| stop.returned_ns);
    let violation = violation.or_else(|| Some(summary.anomalies.first()?.at_ns));
    let spans = spans(events);
    let impaired =
        spans.iter().find(|span| span.kind.category() == FaultKind::Packets).map(FaultSpan::verified_ns);
    packets_around(dir, violation.or(impaired)?)
}

/// Checks the history of a run and assembles its result.
///
/// # Errors
/// If a file of the run is missing or damaged.
pub fn conclude(
    dir: &RunDir,
    mut facts: RunFacts,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> anyhow::Result<Concluded> {
    let (plan, events) = (dir.read_plan()?, dir.read_events()?);
    let mut problems = std::mem::take(&mut facts.problems);
    let mut check = check_run(dir, &spans(&events), budget, true, progress)?;
    add_kept_promise(dir, &mut check, &spans(&events), budget);
    let warnings = dir.read_warnings();
    // A full disk must not hide a finding.
    let workload_error = check.record.as_ref().and_then(|record| dir.write_workload(record).err());
    let results_error = check.results.as_ref().and_then(|results| dir.write_results(results).err());
    let text = |error: StoreError| error.to_string();
    let errors = [workload_error.map(text), check.error.clone(), results_error.map(text)];
    problems.extend(errors.into_iter().flatten().map(|error| Problem::new(ProblemKind::SetUp, error)));
    // A test that ended early has not checked enough to be valid.
    let has_ended_early =
        has(&problems, Cause::SetUp) || (!facts.checks.has_held(Check::FinalReads) && !problems.is_empty());
    facts.broke_off |= check.needs_whole_run && has_ended_early;
    if !facts.broke_off {
        problems.extend(check.problems.iter().cloned());
    }
    let run_metrics = metrics(&check.history, window(&events, &check.history));
    let unavailability = unavailability(&plan, &events, &*requests(dir, &check.history)?);
    let kinds = LoggedKinds::in_events(&events);
    let required =
        check_requirements(&dir.read_requirements()?, unavailability.as_deref().unwrap_or_default(), &kinds);
    let mut verdict = verdict(&facts, &check, &problems);
    add_problems_of_history(&mut problems, &check, &events);
    problems.extend(missed_limits(&facts, &run_metrics, &required));
    for problem in &mut problems {
        if let (Some(scenario), Cause::Requirement | Cause::Availability) = (&plan.scenario, problem.cause) {
            problem.signature =
                signature(problem.cause, &format!("{scenario}: {}", normalize(&problem.message)));
        }
    }
    let conclusion = evaluate(&mut facts, &check, &required).conclude(problems);
    if verdict == RunVerdict::Valid && conclusion.exit == Cause::Undecided.code() {
        verdict = RunVerdict::NotJudged;
    }
    let mut summary = summarize(dir, &plan, facts, verdict, &check, &events, &run_metrics);
    summary.sentence = sentence(verdict, &check, conclusion.problems.first());
    // If set-up failed, warnings about faults that never happened would only be noise.
    if !check.history.operations.is_empty() || !has(&conclusion.problems, Cause::SetUp) {
        summary.warnings = run_warnings(&check, &events, &summary.faults, &kinds);
    }
    if check.counts.contains_key(words::DIVERGENT) && !dir.is_routed() {
        summary.warnings.push(REPAIR_WAIT.to_owned());
    }
    summary.warnings.splice(..0, warnings.iter().map(Warning::sentence));
    summary.availability = unavailability.map(Availability::of);
    if summary.availability.as_ref().is_some_and(|availability| availability.faults_count > 0)
        && let Some(split) = split::of_run(dir, &check.history, &events, plan.settings.shards)
    {
        // Without the file, only the metrics of all operations are shown.
        let _ = dir.write_split_availability(&split);
    }
    let mut result = RunResult::load(summary);
    // Without the file, the problems are rebuilt from the findings.
    let _ = result.set_conclusion(conclusion);
    if let Some(diagnosis) = diagnosis::of_run(&result, Some(&check)) {
        // Without the file, the diagnosis is computed when it is needed.
        let _ = dir.write_diagnosis(&diagnosis);
        result.diagnosis = Some(diagnosis);
    }
    let RunCheck { history, report, culprits, .. } = check;
    let saved_files = stop::saved_files(dir);
    let packets = relevant_packets(dir, &result.summary, &events);
    Ok(Concluded {
        result,
        plan,
        history,
        events,
        metrics: run_metrics,
        report,
        culprits,
        saved_files,
        packets,
    })
}

/// Loads a finished run. The history is checked again for the linearizations and counterexamples that the
/// report draws, but the stored verdict is kept.
///
/// # Errors
/// If a file of the run is missing or damaged.
pub fn reload(mut result: RunResult) -> anyhow::Result<Concluded> {
    let dir = &result.dir.clone();
    let (plan, events) = (dir.read_plan()?, dir.read_events()?);
    let RunCheck { history, report, culprits, .. } = check_run(dir, &[], &Budget::default(), false, &|_| {})?;
    let run_metrics = metrics(&history, window(&events, &history));
    result.summary.availability =
        unavailability(&plan, &events, &*requests(dir, &history)?).map(Availability::of);
    let packets = relevant_packets(dir, &result.summary, &events);
    Ok(Concluded {
        result,
        plan,
        history,
        events,
        metrics: run_metrics,
        report,
        culprits,
        saved_files: stop::saved_files(dir),
        packets,
    })
}

/// Adds the checks that follow from the files to those of the driver.
fn evaluate(facts: &mut RunFacts, check: &RunCheck, required: &Required) -> Checks {
    let mut all = std::mem::take(&mut facts.checks);
    let coverage = &facts.coverage;
    let evidence = counting_completed(&check.reason, check.report.counts);
    checks::of_histories(&mut all, check, &evidence, facts.broke_off);
    checks::of_assertions(&mut all, coverage);
    if let Some(commands) = &coverage.commands {
        checks::of_commands(&mut all, commands);
    }
    checks::of_requirements(&mut all, required, coverage.commands.as_ref());
    all
}

/// After a violation that needs no fault, notes the strongest promise that the history keeps.
fn add_kept_promise(dir: &RunDir, check: &mut RunCheck, spans: &[FaultSpan], budget: &Budget) {
    if check.report.verdict == Verdict::Invalid
        && kept_promise::needs_no_fault(dir, &check.anomalies, spans)
        && let Some(result) = check.record.as_mut().and_then(|record| record.result.as_mut())
    {
        result.strongest_kept = kept_promise::of_run(dir, result.history, budget);
    }
}

/// Returns the availability around each fault, or `None` for a scenario, whose clients do not run
/// continuously.
fn unavailability(plan: &Plan, events: &[Event], history: &History) -> Option<Vec<FaultUnavailability>> {
    let mut requests = RequestLog::default();
    requests.add(history, plan.settings.shards);
    plan.scenario.is_none().then(|| requests.of_run(events))
}

fn has(problems: &[Problem], cause: Cause) -> bool {
    problems.iter().any(|problem| problem.cause == cause)
}

/// Returns the verdict on the history, given the problems that were found outside it.
fn verdict(facts: &RunFacts, check: &RunCheck, problems: &[Problem]) -> RunVerdict {
    let report = &check.report;
    match words::run_verdict(report.verdict, report.counts.known()) {
        RunVerdict::NotLinearizable => RunVerdict::NotLinearizable,
        // An invariant that the nodes violated is as conclusive as an anomaly in the history.
        _ if has(problems, Cause::NotLinearizable) => RunVerdict::Unsafe,
        RunVerdict::Valid if facts.broke_off || has(problems, Cause::Undecided) => RunVerdict::NotJudged,
        RunVerdict::Unknown if facts.broke_off && check.needs_whole_run => RunVerdict::NotJudged,
        verdict => verdict,
    }
}

fn sentence(verdict: RunVerdict, check: &RunCheck, first: Option<&Problem>) -> String {
    match (verdict, first) {
        (RunVerdict::NotLinearizable, _) if !check.anomalies.is_empty() => check.headline(),
        (RunVerdict::Unsafe, Some(first)) if first.output.len() == 1 => words::full_stop(&first.headline()),
        (RunVerdict::Unsafe | RunVerdict::NotJudged, Some(first)) => words::full_stop(&first.text),
        (RunVerdict::NotJudged, None) => words::full_stop(NO_COMPLETED_OPERATIONS),
        (RunVerdict::Valid, _) => {
            words::full_stop(&check.headline_with(&counting_completed(&check.reason, check.report.counts)))
        }
        _ => words::full_stop(&check.headline()),
    }
}

/// Returns a summary that still lacks its sentence, its warnings and its problems.
fn summarize(
    dir: &RunDir,
    plan: &Plan,
    facts: RunFacts,
    verdict: RunVerdict,
    check: &RunCheck,
    events: &[Event],
    metrics: &Metrics,
) -> Summary {
    Summary {
        version: SUMMARY_VERSION,
        run: dir.name(),
        dir: dir.path().display().to_string(),
        verdict,
        sentence: String::new(),
        exit: 0,
        findings: Vec::new(),
        checks: Vec::new(),
        scenario: plan.scenario.clone(),
        system: facts.system,
        lab: facts.lab,
        lab_reason: facts.lab_reason,
        settings: plan.settings.clone(),
        require_ops: facts.require_ops,
        clients_ms: (metrics.until_ns - metrics.from_ns) / 1_000_000,
        operations: metrics.operations,
        ok_per_s: metrics.ok_per_s,
        latency_ms: metrics.latency,
        gap_longest_ms: metrics.gap_longest_ms,
        keys: check.keys,
        keys_unread: facts.stats.keys_unread,
        availability: None,
        stopped: stop::stop_of(events).cloned(),
        recovery_ms: facts.stats.recovery_ms,
        check_ms: check.report.elapsed_ms,
        anomalies_count: check.report.anomalies.len().max(check.anomalies.len()),
        anomalies: check.anomalies.clone(),
        warnings: Vec::new(),
        faults: fault_counts(plan, events, &spans(events)),
        measures: facts.measures,
        wire: facts.wire,
    }
}

/// A checker counts all that it was given, but an operation that did not complete shows next to nothing.
fn counting_completed(reason: &str, counts: Counts) -> String {
    // A space marks the start of the number, which may also be the start of the reason.
    let mut text = format!(" {reason}");
    for noun in ["operations", "transactions"] {
        let all = format!(" {} {noun}", counts.operations);
        text = text.replacen(&all, &format!(" {} completed {noun}", counts.ok), 1);
    }
    text.split_off(1)
}

/// Returns the warnings that accompany the verdict.
fn run_warnings(
    check: &RunCheck,
    events: &[Event],
    faults: &[FaultCount],
    kinds: &LoggedKinds,
) -> Vec<String> {
    let mut run_warnings = [&check.warnings[..], &stop::warnings(events)].concat();
    run_warnings.extend(faults.iter().filter_map(|count| no_effect_warning(count, kinds)));
    run_warnings
}

/// The checker's verdict is the headline, so it precedes the other problems with its exit code.
fn add_problems_of_history(problems: &mut Vec<Problem>, check: &RunCheck, events: &[Event]) {
    let RunCheck { report, anomalies, record, .. } = check;
    let headline = check.headline();
    match report.verdict {
        Verdict::Valid => {}
        Verdict::Invalid => {
            let effect = check.impact.as_ref().and_then(diagnosis::effect);
            problems.insert(0, anomaly_problem(&headline, anomalies.first(), effect, record.as_ref()));
        }
        Verdict::Unknown => problems.insert(0, Problem::new(ProblemKind::Undecided, headline)),
    }
    let contradiction = stop::stop_of(events).and_then(|stop| stop::contradiction(stop, report));
    problems.extend(contradiction.map(|text| Problem::new(ProblemKind::Internal, text)));
}

fn missed_limits(facts: &RunFacts, metrics: &Metrics, required: &Required) -> Vec<Problem> {
    let mut problems = required.broken.clone();
    let completed = metrics.operations.completed;
    if let Some(least) = facts.require_ops.filter(|least| completed < *least) {
        let text = format!("{completed} operations completed, but {least} are required");
        problems.push(Problem::new(ProblemKind::Requirement, text));
    }
    problems
}

/// Counts the planned and verified faults of each kind.
fn fault_counts(plan: &Plan, events: &[Event], spans: &[FaultSpan]) -> Vec<FaultCount> {
    // Scripts and episodes choose their faults as they run.
    let is_reactive = plan.scenario.is_some() || has_episodes(&plan.entries);
    let counts = FaultKind::families().map(|kind| {
        let of_kind = || spans.iter().filter(move |span| span.kind.category() == kind);
        let verified = of_kind().count();

        let undone = of_kind().filter(|span| !span.undone.is_empty()).count();
        let missed =
            |event: &&Event| matches!(event, Event::FaultMissed { kind: of, .. } if of.category() == kind);
        let missed = events.iter().filter(missed).count();
        let planned = if is_reactive { verified + missed } else { plan.count(kind) };
        FaultCount { kind, planned, verified, undone, missed }
    });
    counts.filter(|count| count.planned > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_evidence_counts_only_completed_operations() {
        let counts = Counts { operations: 12, ok: 9, ..Counts::default() };
        for (reason, expected) in [
            ("12 operations on 2 keys", "9 completed operations on 2 keys"),
            ("the history of 12 transactions", "the history of 9 completed transactions"),
            ("112 operations", "112 operations"),
        ] {
            assert_eq!(counting_completed(reason, counts), expected);
        }
    }
}
