//! Checks the history of a run, and combines the result with everything else that the run recorded.

use ordeal_history::{Budget, History, Progress, Report, Verdict};

use super::availability::RequestLog;
use super::check as words;
use super::history_check::HistoryCheck;
use super::metrics::{Metrics, metrics, window};
use super::require::{Required, required};
use super::stop::{self, SavedFile};
use super::untested::no_effect_warning;
use super::workload::{RunCheck, check_run};
use crate::artifacts::{
    Availability, Event, FaultCount, FaultSpan, FaultUnavailability, Finding, Measure, RunDir, RunVerdict,
    SUMMARY_VERSION, Summary, WireCounts, spans,
};
use crate::exit::{Cause, code_of};
use crate::lab::LabKind;
use crate::lab::net::impairment::{JOURNAL, Window};
use crate::plan::{FaultKind, Plan};
use crate::system::join_quote;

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
    /// The reasons for failure found so far.
    pub causes: Vec<(Cause, String)>,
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
    pub course: RunStats,
    /// A scenario's measurements and limits.
    pub measures: Vec<Measure>,
    /// A scenario's traffic counts.
    pub wire: Option<WireCounts>,
}

/// Everything that a report shows.
pub struct Concluded {
    /// The result.
    pub summary: Summary,
    /// The plan.
    pub plan: Plan,
    /// The history of the clients.
    pub history: History,
    /// The event log.
    pub events: Vec<Event>,
    /// Throughput and latency.
    pub figures: Metrics,
    /// The checker's report.
    pub report: Report,
    /// The nodes' diagnostics, if the run was stopped at a violation.
    pub kept: Vec<SavedFile>,
    /// The packets around the most relevant time, if any were recorded.
    pub packets: Option<Window>,
}

/// The finding for a system that never replied.
const NO_COMPLETED_OPERATIONS: &str = "no operation has a known outcome";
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
    let impaired = spans.iter().find(|span| span.kind == FaultKind::Packets).map(FaultSpan::verified_ns);
    packets_around(dir, violation.or(impaired)?)
}

/// Checks the history of a run and assembles its result.
///
/// # Errors
/// If a file of the run is missing or damaged.
pub fn conclude(
    dir: &RunDir,
    facts: RunFacts,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> anyhow::Result<Concluded> {
    conclude_run(dir, facts, false, budget, progress)
}

/// Like [`conclude`]. If the workload `is_complete`, its history is judged whatever else has failed, such as a node.
pub(crate) fn conclude_run(
    dir: &RunDir,
    mut facts: RunFacts,
    is_complete: bool,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> anyhow::Result<Concluded> {
    let (plan, events) = (dir.read_plan()?, dir.read_events()?);
    let check = check_run(dir, &spans(&events), budget, true, progress)?;
    // A full disk must not hide a finding.
    if let Some(record) = &check.record {
        facts.causes.extend(dir.write_workload(record).err().map(|error| (Cause::SetUp, error.to_string())));
    }
    facts.causes.extend(check.error.clone().map(|error| (Cause::SetUp, error)));
    if let Some(results) = &check.results {
        facts.causes.extend(dir.write_results(results).err().map(|error| (Cause::SetUp, error.to_string())));
    }
    // A test that ended early has not checked enough to be valid.
    let has_own_error = facts.causes.iter().any(|(cause, _)| *cause == Cause::SetUp);
    let has_ended_early = has_own_error || (!is_complete && !facts.causes.is_empty());
    facts.broke_off |= check.needs_whole_run && has_ended_early;
    if !facts.broke_off {
        facts.causes.extend(check.causes.iter().cloned());
    }
    let checked = &check.checked;
    let run_metrics = metrics(&checked.history, window(&events, &checked.history));
    let unavailability = unavailability(&plan, &events, &checked.history);
    let required = required(&dir.read_requirements()?, unavailability.as_deref().unwrap_or_default());
    let mut summary = summarize(dir, &plan, facts, &check, &events, &run_metrics, &required);
    summary.availability = unavailability.map(Availability::of);
    // Without the file, the diagnosis is computed when it is needed.
    let _ = super::diagnosis::of_run(dir, &summary, Some(&check)).map(|it| dir.write_diagnosis(&it));
    let (history, report, kept) = (check.checked.history, check.checked.report, stop::saved_files(dir));
    let packets = relevant_packets(dir, &summary, &events);
    Ok(Concluded { summary, plan, history, events, figures: run_metrics, report, kept, packets })
}

/// Loads a finished run. The history is checked again for the linearizations and counterexamples that the
/// report draws, but the stored verdict is kept.
///
/// # Errors
/// If a file of the run is missing or damaged.
pub fn reload(dir: &RunDir, mut summary: Summary) -> anyhow::Result<Concluded> {
    let (plan, events) = (dir.read_plan()?, dir.read_events()?);
    let HistoryCheck { history, report, .. } =
        check_run(dir, &[], &Budget::default(), false, &|_| {})?.checked;
    // The caller may have read the summary from another place.
    summary.dir = dir.path().display().to_string();
    let run_metrics = metrics(&history, window(&events, &history));
    summary.availability = unavailability(&plan, &events, &history).map(Availability::of);
    let packets = relevant_packets(dir, &summary, &events);
    Ok(Concluded {
        summary,
        plan,
        history,
        events,
        figures: run_metrics,
        report,
        kept: stop::saved_files(dir),
        packets,
    })
}

/// Returns the availability around each fault, or `None` for a scenario, whose clients do not run
/// continuously.
fn unavailability(plan: &Plan, events: &[Event], history: &History) -> Option<Vec<FaultUnavailability>> {
    let mut requests = RequestLog::default();
    requests.add(history, plan.settings.shards);
    plan.scenario.is_none().then(|| requests.of_run(events))
}

fn summarize(
    dir: &RunDir,
    plan: &Plan,
    facts: RunFacts,
    check: &RunCheck,
    events: &[Event],
    metrics: &Metrics,
    required: &Required,
) -> Summary {
    let (spans, checked) = (spans(events), &check.checked);
    let safety_broken = facts.causes.iter().any(|(cause, _)| *cause == Cause::NotLinearizable);
    let verdict = match words::run_verdict(checked.report.verdict, checked.report.counts.known()) {
        // An invariant that the nodes violated is as conclusive as an anomaly in the history.
        RunVerdict::Valid | RunVerdict::Unknown | RunVerdict::NotJudged if safety_broken => {
            RunVerdict::Unsafe
        }
        RunVerdict::Valid
            if facts.broke_off || facts.causes.iter().any(|(cause, _)| *cause == Cause::Undecided) =>
        {
            RunVerdict::NotJudged
        }
        RunVerdict::Unknown if facts.broke_off && check.needs_whole_run => RunVerdict::NotJudged,
        verdict => verdict,
    };
    let (anomalies, headline) = (check.anomalies.clone(), check.headline.clone());
    let mut causes = causes(&facts, &checked.report, &headline, metrics, required);
    let stopped = stop::stop_of(events);
    if let Some(description) = stopped.and_then(|stop| stop::contradiction(stop, &checked.report)) {
        causes.push((Cause::OwnBug, description));
        causes.sort_by_key(|(cause, _)| cause.rank());
    }
    let sentence = match (verdict, anomalies.first(), causes.first()) {
        (RunVerdict::NotLinearizable, Some(_), _) => headline,
        (RunVerdict::Unsafe, _, Some((_, description))) => words::full_stop(&join_quote(description)),
        (RunVerdict::NotJudged, _, Some((_, description))) => words::full_stop(description),
        (RunVerdict::NotJudged, _, None) => words::full_stop(NO_COMPLETED_OPERATIONS),
        (RunVerdict::Valid, ..) => words::full_stop(&counting_completed(&headline, &checked.report)),
        _ => words::full_stop(&headline),
    };
    let kinds: Vec<Cause> = causes.iter().map(|(cause, _)| *cause).collect();
    let faults = fault_counts(plan, events, &spans);
    // If set-up failed, warnings about faults that never happened would only be noise.
    let has_begun = !checked.history.operations.is_empty() || !kinds.contains(&Cause::SetUp);
    let warnings = if has_begun { run_warnings(checked, required, events, &faults) } else { Vec::new() };
    Summary {
        version: SUMMARY_VERSION,
        run: dir.name(),
        dir: dir.path().display().to_string(),
        verdict,
        sentence,
        exit: code_of(&kinds),
        findings: causes
            .into_iter()
            .map(|(cause, description)| Finding { code: cause.code(), what: description })
            .collect(),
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
        keys_unread: facts.course.keys_unread,
        availability: None,
        stopped: stopped.cloned(),
        recovery_ms: facts.course.recovery_ms,
        check_ms: checked.report.elapsed_ms,
        anomalies_count: checked.report.anomalies.len().max(anomalies.len()),
        anomalies,
        warnings,
        faults,
        measures: facts.measures,
        wire: facts.wire,
    }
}

/// A checker counts all that it was given, but an operation that did not complete shows next to nothing.
fn counting_completed(sentence: &str, report: &Report) -> String {
    ["operations", "transactions"].iter().fold(sentence.to_owned(), |sentence, noun| {
        let (all, completed) = (report.counts.operations, report.counts.ok);
        sentence.replacen(&format!(" {all} {noun}"), &format!(" {completed} completed {noun}"), 1)
    })
}

/// Returns the warnings that accompany the verdict.
fn run_warnings(
    checked: &HistoryCheck,
    required: &Required,
    events: &[Event],
    faults: &[FaultCount],
) -> Vec<String> {
    let mut run_warnings = [&checked.warnings[..], &required.untested, &stop::warnings(events)].concat();
    run_warnings.extend(faults.iter().filter_map(no_effect_warning));
    run_warnings
}

/// Returns the reasons why the run failed, the most important first.
fn causes(
    facts: &RunFacts,
    report: &Report,
    headline: &str,
    metrics: &Metrics,
    required: &Required,
) -> Vec<(Cause, String)> {
    let mut causes = facts.causes.clone();
    match report.verdict {
        // Nothing was checked. Report that, unless another cause explains it.
        Verdict::Valid if report.counts.known() == 0 && causes.is_empty() => {
            causes.push((Cause::Undecided, NO_COMPLETED_OPERATIONS.to_owned()));
        }
        Verdict::Valid => {}
        // The anomaly is the headline, so it precedes any violated invariant.
        Verdict::Invalid => causes.insert(0, (Cause::NotLinearizable, headline.to_owned())),
        Verdict::Unknown => causes.push((Cause::Undecided, headline.to_owned())),
    }
    let completed = metrics.operations.completed;
    if let Some(required) = facts.require_ops
        && completed < required
    {
        let description = format!("{completed} operations completed, but {required} are required");
        causes.push((Cause::Requirement, description));
    }
    causes.extend(required.broken.iter().map(|description| (Cause::Availability, description.clone())));
    causes.sort_by_key(|(cause, _)| cause.rank());
    causes
}

/// Counts the planned and verified faults of each kind.
fn fault_counts(plan: &Plan, events: &[Event], spans: &[FaultSpan]) -> Vec<FaultCount> {
    let counts = FaultKind::ALL.into_iter().map(|kind| {
        let of_kind = || spans.iter().filter(move |span| span.kind == kind);
        let verified = of_kind().count();

        let undone = of_kind().filter(|span| !span.undone.is_empty()).count();
        let missed = |event: &&Event| matches!(event, Event::FaultMissed { kind: of, .. } if *of == kind);
        let missed = events.iter().filter(missed).count();
        // Scripts and episodes choose their faults as they run.
        let is_reactive = plan.scenario.is_some() || plan.count(FaultKind::Episode) > 0;
        let planned = if is_reactive { verified + missed } else { plan.count(kind) };
        FaultCount { kind, planned, verified, undone, missed }
    });
    counts.filter(|count| count.planned > 0).collect()
}
