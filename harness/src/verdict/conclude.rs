//! Checks the history of a run, and combines the result with everything else that the run recorded.

use std::path::Path;

use ordeal_history::formats::{Format, FormatError, load};
use ordeal_history::{Budget, History, Progress, Report, Verdict, check, read_file};

use super::availability::Asks;
use super::check as words;
use super::metrics::{Figures, figures, window};
use super::require::{Required, required};
use super::stop::{self, Kept};
use super::untested::{Shown, never_came};
use super::{isolation, maelstrom};
use crate::artifacts::{
    AnomalyRecord, Availability, Event, FaultAbsence, FaultCount, FaultSpan, Finding, Measure, Results,
    RunDir, SUMMARY_VERSION, Summary, WireCounts, Word, spans,
};
use crate::exit::{Cause, code_of};
use crate::lab::LabKind;
use crate::lab::net::impairment::{JOURNAL, Window};
use crate::plan::{FaultKind, Plan};

/// A recorded history with its judgement.
pub struct Judged {
    /// The history.
    pub history: History,
    /// The judgement.
    pub report: Report,
    /// What a reader should know beside it.
    pub warnings: Vec<String>,
}

/// What a run knows beside what it recorded.
#[derive(Debug, Default)]
pub struct Course {
    /// How long the cluster took to serve again.
    pub recovery_ms: Option<u64>,
    /// How many keys could not be read at the end.
    pub keys_unread: usize,
}

/// What is known of a run beside what it recorded.
#[derive(Debug, Default)]
pub struct Known {
    /// Why it is no success, so far.
    pub causes: Vec<(Cause, String)>,
    /// What was tested.
    pub system: String,
    /// Network lab.
    pub lab: Option<LabKind>,
    /// Why this one.
    pub lab_reason: String,
    /// Whether the history broke off before its end. What was not recorded may be wrong.
    pub broke_off: bool,
    /// Operations that must be answered.
    pub require_ops: Option<usize>,
    /// From the cluster's end.
    pub course: Course,
    /// Numbers of a scenario, with its limits.
    pub measures: Vec<Measure>,
    /// What its lab counted.
    pub wire: Option<WireCounts>,
}

/// Everything that a report shows.
pub struct Concluded {
    /// What came of it.
    pub summary: Summary,
    /// What was to be done.
    pub plan: Plan,
    /// What clients saw.
    pub history: History,
    /// What happened beside it.
    pub events: Vec<Event>,
    /// Numbers.
    pub figures: Figures,
    /// The judgement.
    pub report: Report,
    /// What nodes left to be seen, where the run was stopped at a violation.
    pub kept: Vec<Kept>,
    /// Packets around the moment that tells most, where any were recorded.
    pub packets: Option<Window>,
}

/// The result of checking a run's history with the checker of its workload.
pub(super) struct RunCheck {
    pub(super) judged: Judged,
    pub(super) anomalies: Vec<AnomalyRecord>,
    /// Describes the first anomaly, or else states the verdict.
    pub(super) headline: String,
    pub(super) keys: usize,
    /// Reasons for a failure besides the checker's verdict.
    pub(super) causes: Vec<(Cause, String)>,
    pub(super) results: Option<Results>,
}

impl RunCheck {
    pub(super) fn of_keys(judged: Judged, anomalies: Vec<AnomalyRecord>) -> RunCheck {
        let headline = anomalies.first().map_or_else(|| judged.report.sentence(), |it| it.sentence.clone());
        let keys = judged.report.keys.len();
        RunCheck { judged, anomalies, headline, keys, causes: Vec::new(), results: None }
    }
}

/// Of a system that never answered.
const NOTHING_KNOWN: &str = "of no operation is the outcome known";
/// Packets around a moment: what a reader can follow with a finger.
const PACKETS_MAX: usize = 150;
const PACKETS_REACH_NS: u64 = 250_000_000;

/// The packets that were on their way around this moment of a run.
#[must_use]
pub fn packets_around(dir: &RunDir, around_ns: u64) -> Option<Window> {
    Window::read(&dir.path().join(JOURNAL), around_ns, PACKETS_REACH_NS, PACKETS_MAX)
}

/// Those around the first violation, or, where there is none, at the beginning of the first fault that treated them.
fn telling_packets(dir: &RunDir, summary: &Summary, events: &[Event]) -> Option<Window> {
    let violation = summary.stopped.as_ref().map(|stop| stop.returned_ns);
    let violation = violation.or_else(|| Some(summary.anomalies.first()?.at_ns));
    let spans = spans(events);
    let treated = spans.iter().find(|span| span.kind == FaultKind::Packets).map(FaultSpan::verified_ns);
    packets_around(dir, violation.or(treated)?)
}

/// Judges a history file of this format, or of the one that it begins like.
///
/// # Errors
/// When it is missing or damaged.
pub fn judge_file(
    path: &Path,
    format: Option<Format>,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> Result<Judged, FormatError> {
    let loaded = load(path, format)?.loaded;
    Ok(judge(loaded.history, loaded.warnings, budget, progress))
}

/// Judges a history; what a reader of it should know goes along.
#[must_use]
pub fn judge(
    history: History,
    warnings: Vec<String>,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> Judged {
    let report = check(&history, budget, progress);
    with_warnings(history, report, warnings)
}

fn with_warnings(history: History, report: Report, warnings: Vec<String>) -> Judged {
    let mut shown = Shown::default();
    shown.add(&history);
    let warnings = warnings.into_iter().chain(shown.warning()).collect();
    Judged { history, report, warnings }
}

/// Judges what a run recorded, and puts everything together.
///
/// # Errors
/// When a file of the run is missing or damaged.
pub fn conclude(
    dir: &RunDir,
    mut known: Known,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> anyhow::Result<Concluded> {
    let (plan, events) = (dir.read_plan()?, dir.read_events()?);
    let check = check_run(dir, &plan, &spans(&events), budget, progress)?;
    if let Some(results) = &check.results {
        // A full disk must not hide a finding.
        known.causes.extend(dir.write_results(results).err().map(|error| (Cause::SetUp, error.to_string())));
        // A test that ended early has not checked enough to be valid.
        known.broke_off |= !known.causes.is_empty();
    }
    if !known.broke_off {
        known.causes.extend(check.causes.iter().cloned());
    }
    let judged = &check.judged;
    let figures = figures(&judged.history, window(&events, &judged.history));
    let absences = absences(&plan, &events, &judged.history);
    let required = required(&dir.read_requirements()?, absences.as_deref().unwrap_or_default());
    let mut summary = summarize(dir, &plan, known, &check, &events, &figures, &required);
    summary.availability = absences.map(Availability::of);
    let (history, report, kept) = (check.judged.history, check.judged.report, stop::kept(dir));
    let packets = telling_packets(dir, &summary, &events);
    Ok(Concluded { summary, plan, history, events, figures, report, kept, packets })
}

/// Puts together what a run recorded with the verdict that it was given. What was recorded is judged again for the orders and
/// cores that a picture shows; the verdict stays the one that was given.
///
/// # Errors
/// When a file of the run is missing or damaged.
pub fn recall(dir: &RunDir, mut summary: Summary) -> anyhow::Result<Concluded> {
    let (plan, events) = (dir.read_plan()?, dir.read_events()?);
    let Judged { history, report, .. } = check_run(dir, &plan, &[], &Budget::default(), &|_| {})?.judged;
    // The run may have been moved since.
    summary.dir = dir.path().display().to_string();
    let figures = figures(&history, window(&events, &history));
    summary.availability = absences(&plan, &events, &history).map(Availability::of);
    let packets = telling_packets(dir, &summary, &events);
    Ok(Concluded { summary, plan, history, events, figures, report, kept: stop::kept(dir), packets })
}

/// How available the system was around each fault; of a scenario nothing, whose clients do not go on all the time.
fn absences(plan: &Plan, events: &[Event], history: &History) -> Option<Vec<FaultAbsence>> {
    let mut asks = Asks::default();
    asks.add(history, plan.settings.shards);
    plan.scenario.is_none().then(|| asks.of_run(events))
}

/// Reads the operations of a run without checking them, and the warnings about its history.
pub(crate) fn recorded(dir: &RunDir) -> anyhow::Result<(History, Vec<String>)> {
    if dir.read_plan()?.settings.workload.is_maelstrom() {
        return Ok((maelstrom::outline(&maelstrom::rows(dir)?), Vec::new()));
    }
    let loaded = read_file(&dir.history())?;
    Ok((loaded.history, loaded.warnings))
}

fn check_run(
    dir: &RunDir,
    plan: &Plan,
    spans: &[FaultSpan],
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> anyhow::Result<RunCheck> {
    if plan.settings.workload.is_maelstrom() {
        return maelstrom::check(dir, spans, budget, progress);
    }
    let loaded = load(&dir.history(), Some(Format::Ordeal))?.loaded;
    let Some(result) = isolation::check(dir, &loaded.history, budget)? else {
        let judged = judge(loaded.history, loaded.warnings, budget, progress);
        let anomalies = words::anomalies(&judged.report, &judged.history, spans);
        return Ok(RunCheck::of_keys(judged, anomalies));
    };
    let anomalies = isolation::anomalies(&result, &loaded.history, spans);
    let headline = match anomalies.first() {
        Some(first) => format!("{} {}", words::full_stop(&result.summary()), first.sentence),
        None => result.sentence(),
    };
    let report = isolation::as_report(&result, &loaded.history);
    let judged = with_warnings(loaded.history, report, loaded.warnings);
    Ok(RunCheck { headline, keys: result.keys, ..RunCheck::of_keys(judged, anomalies) })
}

fn summarize(
    dir: &RunDir,
    plan: &Plan,
    known: Known,
    check: &RunCheck,
    events: &[Event],
    numbers: &Figures,
    required: &Required,
) -> Summary {
    let (spans, judged) = (spans(events), &check.judged);
    let safety_broken = known.causes.iter().any(|(cause, _)| *cause == Cause::NotLinearizable);
    let word = match words::word(judged.report.verdict, judged.report.counts.known()) {
        // What nodes say of themselves is as good a proof as what clients saw.
        Word::Valid | Word::Unknown | Word::NotJudged if safety_broken => Word::Unsafe,
        Word::Valid
            if known.broke_off || known.causes.iter().any(|(cause, _)| *cause == Cause::Undecided) =>
        {
            Word::NotJudged
        }
        Word::Unknown if known.broke_off && check.results.is_some() => Word::NotJudged,
        word => word,
    };
    let (anomalies, headline) = (check.anomalies.clone(), check.headline.clone());
    let mut causes = causes(&known, &judged.report, &headline, numbers, required);
    let stopped = stop::stop_of(events);
    if let Some(what) = stopped.and_then(|stop| stop::contradiction(stop, &judged.report)) {
        causes.push((Cause::OwnBug, what));
        causes.sort_by_key(|(cause, _)| *cause);
    }
    let sentence = match (word, anomalies.first(), causes.first()) {
        (Word::NotLinearizable, Some(_), _) => headline,
        (Word::Unsafe, _, Some((_, what))) => words::full_stop(what),
        (Word::NotJudged, _, Some((_, what))) => words::full_stop(what),
        (Word::NotJudged, _, None) => words::full_stop(NOTHING_KNOWN),
        _ => words::full_stop(&headline),
    };
    let kinds: Vec<Cause> = causes.iter().map(|(cause, _)| *cause).collect();
    let faults = fault_counts(plan, events, &spans);
    // Where nothing could begin no fault was to come, either: why it could not says all.
    let has_begun = !judged.history.operations.is_empty() || !kinds.contains(&Cause::SetUp);
    let warnings = if has_begun { remarks(judged, required, events, &faults) } else { Vec::new() };
    Summary {
        version: SUMMARY_VERSION,
        run: dir.name(),
        dir: dir.path().display().to_string(),
        verdict: word,
        sentence,
        exit: code_of(&kinds),
        findings: causes.into_iter().map(|(cause, what)| Finding { code: cause.code(), what }).collect(),
        scenario: plan.scenario.clone(),
        system: known.system,
        lab: known.lab,
        lab_reason: known.lab_reason,
        settings: plan.settings.clone(),
        require_ops: known.require_ops,
        clients_ms: (numbers.until_ns - numbers.from_ns) / 1_000_000,
        operations: numbers.operations,
        ok_per_s: numbers.ok_per_s,
        latency_ms: numbers.latency,
        gap_longest_ms: numbers.gap_longest_ms,
        keys: check.keys,
        keys_unread: known.course.keys_unread,
        availability: None,
        stopped: stopped.cloned(),
        recovery_ms: known.course.recovery_ms,
        check_ms: judged.report.elapsed_ms,
        anomalies_count: judged.report.anomalies.len().max(anomalies.len()),
        anomalies,
        warnings,
        faults,
        measures: known.measures,
        wire: known.wire,
    }
}

/// What a reader should know beside the verdict.
fn remarks(judged: &Judged, required: &Required, events: &[Event], faults: &[FaultCount]) -> Vec<String> {
    let mut remarks = [&judged.warnings[..], &required.untested, &stop::remarks(events)].concat();
    remarks.extend(faults.iter().filter_map(never_came));
    remarks
}

/// Why the run is no success, the most important reason first.
fn causes(
    known: &Known,
    report: &Report,
    headline: &str,
    numbers: &Figures,
    required: &Required,
) -> Vec<(Cause, String)> {
    let mut causes = known.causes.clone();
    match report.verdict {
        // Nothing was shown to be right. Where something else explains why, that is enough.
        Verdict::Valid if report.counts.known() == 0 && causes.is_empty() => {
            causes.push((Cause::Undecided, NOTHING_KNOWN.to_owned()));
        }
        Verdict::Valid => {}
        // What clients saw is the sentence; what nodes said of themselves stands beside it.
        Verdict::Invalid => causes.insert(0, (Cause::NotLinearizable, headline.to_owned())),
        Verdict::Unknown => causes.push((Cause::Undecided, headline.to_owned())),
    }
    let completed = numbers.operations.completed;
    if let Some(required) = known.require_ops
        && completed < required
    {
        let what = format!("{completed} operations were completed, {required} are required");
        causes.push((Cause::Requirement, what));
    }
    causes.extend(required.broken.iter().map(|what| (Cause::Availability, what.clone())));
    causes.sort_by_key(|(cause, _)| *cause);
    causes
}

/// How many faults of each kind were planned, and how many proven.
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
