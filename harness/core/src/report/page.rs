//! Assembles `report.html`, for a run or for a history file that was checked by itself.
//!
//! A page answers the reader's questions in order: first the verdict, then the counterexample, the whole
//! history, and the details. It is built in one string: [`Heading::begin`] opens the document, each section
//! appends its HTML, and [`END`] closes it. This module chooses the sections, their order and their data.

use std::fmt::Write;

use ordeal_history::check::isolation::IsolationReport;
use ordeal_history::check::{Analysis, Checked, Pipeline};
use ordeal_history::display::{Row, Status, Timeline, times};
use ordeal_history::formats::{FaultNote, Origins};
use ordeal_history::models::ModelKind;
use ordeal_history::{
    Budget, Counts, GuaranteeReport, GuaranteeStatus, History, Loaded, Report, Verdict, check_guarantees,
};

use super::bands::Band;
use super::counterexample::Counterexample;
use super::entry::Entry;
use super::explorer::Explorer;
use super::leaders::Leadership;
use super::listing::{FileListing, entries};
use super::markup::{self, cell};
use super::messages::{self, Messages};
use super::table::Context;
use super::timeline::{self, Mark, TimelineData};
use super::{assertions, availability, cycle, diagnosis, lanes, logs, run, stopped};
use crate::artifacts::{AnomalyRecord, Coverage, Diagnosis, FaultSpan, RunResult, RunVerdict, spans};
use crate::exit::Cause;
use crate::plan::seconds;
use crate::verdict::histories::{self, RunHistory};
use crate::verdict::{self, Concluded, describe_guarantees, failing, full_stop, run_verdict};

/// The tag that identifies a file as one of our reports.
pub const GENERATOR: &str = "<meta name=\"generator\" content=\"ordeal\">";

/// A checked key-value history from a file.
pub struct CheckedHistory<'a> {
    /// The name of the file.
    pub name: &'a str,
    /// The history.
    pub history: &'a History,
    /// The result of the check.
    pub report: &'a Report,
    /// Warnings about the file.
    pub warnings: &'a [String],
    /// The faults that the file records.
    pub notes: &'a [FaultNote],
}

/// Returns the report of a run. Coverage and consistency models are read from the run's directory.
#[must_use]
pub fn html(of: &Concluded) -> String {
    html_around(of, None)
}

/// Like [`html`], with the messages or packets around `around_ns`, if that is given.
pub fn html_around(of: &Concluded, around_ns: Option<u64>) -> String {
    run_page(of, around_ns, &std::convert::identity)
}

/// Like [`html`], with each log line rewritten by `filter`.
pub fn html_filtered(of: &Concluded, filter: &dyn Fn(String) -> String) -> String {
    run_page(of, None, filter)
}

/// Writes the sections of a run's page, from top to bottom.
fn run_page(of: &Concluded, around_ns: Option<u64>, filter: &dyn Fn(String) -> String) -> String {
    let result = RunResult::of(&of.summary).diagnosed().named();
    let RunResult { dir, summary, coverage, .. } = &result;
    let names = dir.names();
    let named_events = names.events(&of.events);
    let spans = spans(&named_events);
    let is_routed = dir.is_routed();
    let drawn = DrawnHistory::read(of, &result);

    // The verdict and the settings.
    let mut page = match missing_operations(of) {
        Some(warning) => cut_off_heading(&result, &warning),
        None => run_heading(&result, drawn.isolation.is_some()),
    };
    run::settings(&mut page, &result);

    // What went wrong.
    if let Some(coverage) = coverage {
        assertions::failures(&mut page, coverage);
    }
    let diagnosis = filtered_diagnosis(&result, filter);
    if let Some(diagnosis) = &diagnosis {
        diagnosis::section(&mut page, diagnosis);
    }

    // The logs. Their pane appears further down, among the views of the history.
    let mut explorer = Explorer::default();
    logs::section(&mut explorer.logs, dir, &names, diagnosis.as_ref(), filter);
    if is_routed {
        messages::logs(&mut page, dir, summary.settings.nodes);
    }

    // The views of the history. Of too many file calls or messages, they keep those nearest to the failure.
    let lanes_focus_ns = match &diagnosis {
        Some(diagnosis) => diagnosis.until_ns,
        None => 0,
    };
    let messages_focus_ns = match summary.anomalies.first() {
        Some(anomaly) => anomaly.at_ns,
        None => lanes_focus_ns,
    };
    let clients = summary.settings.clients;
    let mut data = drawn.timeline(of, &summary.anomalies);
    data.leaders = Leadership::of_run(dir, &named_events);
    data.nodes = lanes::of_run(dir, &names, &of.events, &mut data.leaders, lanes_focus_ns);
    data.marks = Mark::of_run(dir, &names);
    data.context.bands = bands(&spans, coverage.as_ref());
    data.context.names = names.clone();
    data.workers = Some(if is_routed { clients.max(summary.settings.nodes) } else { clients });
    explorer.messages = Messages::of_run(dir, &names, messages_focus_ns, around_ns);
    drawings(&mut page, data, drawn.isolation.as_ref(), explorer);

    // The details.
    run::warnings(&mut page, &result);
    run::metrics(&mut page, &result);
    if let Some(coverage) = coverage {
        run::coverage(&mut page, coverage);
    }
    if drawn.isolation.is_none() && drawn.has_key_verdicts(of) {
        guarantees(&mut page, &of.history, &of.report, &summary.anomalies, summary.anomalies_count);
    }
    stopped::section(&mut page, summary.stopped.as_ref(), &of.kept);
    availability::table(&mut page, summary.availability.as_ref(), &spans, speed_factor(&result));
    run::faults(&mut page, &spans, &named_events);
    page + END
}

/// What the page needs to draw a history, beyond what [`Concluded`] has.
#[derive(Default)]
struct DrawnHistory {
    /// The operations as they were recorded, or `None` if [`Concluded::history`] is drawn.
    rows: Option<Vec<Row>>,
    /// The result of the isolation check, if the history has a transactional model.
    isolation: Option<IsolationReport>,
}

impl DrawnHistory {
    /// Reads the history to draw from the run's directory.
    ///
    /// A run has one history for each workload, and the page draws the one that decided the verdict. If the
    /// directory does not list that one, the page falls back on [`Concluded::history`].
    fn read(of: &Concluded, result: &RunResult) -> Self {
        // Find the deciding history. By default it is the first, that of the run's own workload.
        let mut position = 0;
        if let Some(workload) = &result.workload
            && let Some(workload_result) = &workload.result
        {
            position = workload_result.history;
        }
        let all = histories::of_run(&result.dir, &Budget::default()).unwrap_or_default();
        let Some(deciding) = all.get(position) else { return DrawnHistory::default() };
        let isolation = verdict::workload::isolation(deciding, &of.history);

        // The run's own key-value history is already loaded in full.
        if position == 0 && (!of.report.keys.is_empty() || is_key_value(deciding)) {
            return DrawnHistory { rows: None, isolation };
        }

        // Read any other from its file, since `of.history` may have only times and outcomes.
        let cited: &[u64] = match result.summary.anomalies.first() {
            Some(anomaly) => &anomaly.operations,
            None => &[],
        };
        DrawnHistory { rows: Some(deciding.rows_citing(cited).unwrap_or_default()), isolation }
    }

    /// Returns whether the checker's report has a verdict for each key that is drawn. That is trivially true of
    /// an empty history.
    fn has_key_verdicts(&self, of: &Concluded) -> bool {
        self.rows.is_none() && (!of.report.keys.is_empty() || of.history.operations.is_empty())
    }

    /// Returns the operations and the counterexamples of the timeline.
    fn timeline<'a>(&'a self, of: &'a Concluded, anomalies: &[AnomalyRecord]) -> TimelineData<'a> {
        if self.has_key_verdicts(of) {
            return key_value_timeline(&of.history, &of.report, anomalies);
        }
        let entries = match &self.rows {
            Some(rows) => entries(rows),
            None => entries(&of.history.operations),
        };
        let counterexamples = anomalies.iter().map(Counterexample::of_record).collect();
        TimelineData { entries, counterexamples, ..TimelineData::default() }
    }
}

/// Returns whether a history is both recorded and checked as key-value operations.
fn is_key_value(history: &RunHistory) -> bool {
    history.record.key_value && history.model.as_ref().is_some_and(ModelKind::is_key_value)
}

/// Returns the run's diagnosis, with its rare log lines rewritten by `filter`.
fn filtered_diagnosis(result: &RunResult, filter: &dyn Fn(String) -> String) -> Option<Diagnosis> {
    let mut diagnosis = result.diagnosis.clone()?;
    for rare in &mut diagnosis.rare_lines {
        rare.line.text = filter(std::mem::take(&mut rare.line.text));
    }
    Some(diagnosis)
}

/// Returns the intervals that the timeline marks: the faults, followed by the episodes in the run's coverage.
fn bands(spans: &[FaultSpan], coverage: Option<&Coverage>) -> Vec<Band> {
    let mut bands: Vec<Band> = spans.iter().map(Band::of_span).collect();
    if let Some(coverage) = coverage {
        bands.extend(Band::of_episodes(coverage));
    }
    bands
}

/// Returns the factor by which the nodes' clocks were sped up, if they were.
fn speed_factor(result: &RunResult) -> Option<u32> {
    let coverage = result.coverage.as_ref()?;
    Some(coverage.speed.as_ref()?.factor)
}

/// Returns a warning if the history's file has fewer operations than the run had when it was checked.
fn missing_operations(run: &Concluded) -> Option<String> {
    let found = run.figures.operations.completed;
    let checked = run.summary.operations.completed;
    if found >= checked {
        return None;
    }
    Some(format!(
        "The history is cut off: its file has only {found} of the run's {checked} completed operations."
    ))
}

/// Starts the page of a run whose stored outcome is about more operations than the page can draw.
fn cut_off_heading(result: &RunResult, warning: &str) -> String {
    let outcome = result.outcome();
    let mut page = Heading::open("incomplete history").begin(&result.summary.run, warning);
    markup::note(&mut page, &format!("When it ended, the run was {}: {}", outcome.title, outcome.headline));
    page
}

/// Starts the page of a run with its outcome.
///
/// A run can fail although its history is valid, for example when a node crashes. The heading shows the most
/// serious problem, and the verdict on the history moves to a note if it is not that problem.
fn run_heading(result: &RunResult, is_isolation: bool) -> String {
    let summary = &result.summary;
    let outcome = result.outcome();

    // Take the title from the outcome, unless the heading has the more precise "isolation violated".
    let mut heading = Heading::new(summary.verdict, outcome.exit == 0, is_isolation);
    let violates_isolation = is_isolation && summary.verdict == RunVerdict::NotLinearizable;
    if !violates_isolation {
        heading.verdict.clone_from(&outcome.title);
    }

    // If the headline is about the history, no note is needed.
    let Some(history) = &outcome.history else { return heading.begin(&summary.run, &summary.sentence) };

    // Otherwise lead with the other problem, and mark it as a failure if it is the system's.
    if let Some(Cause::Cluster | Cause::Requirement | Cause::Availability) = Cause::of_code(outcome.exit) {
        heading.style = HeadingStyle::FAILED;
    }
    let mut page = heading.begin(&summary.run, &outcome.headline);
    markup::note(&mut page, &format!("The history is {history}"));
    page
}

/// Returns the report of a key-value history file.
#[must_use]
pub fn html_of_file(of: &CheckedHistory<'_>) -> String {
    key_value_page(of, Origins::default())
}

/// Returns the report of a history file of any model, with the place of each operation in the file.
pub fn file_page(name: &str, pipeline: &Pipeline, checked: &Checked) -> anyhow::Result<String> {
    let origins = Origins::read(pipeline, u64::MAX)?;
    Ok(match checked {
        Checked::Keys(imported, _, report) => {
            let Loaded { history, warnings, .. } = &imported.loaded;
            key_value_page(
                &CheckedHistory { name, history, report, warnings, notes: &imported.faults },
                origins,
            )
        }
        Checked::Other(analysis) => {
            let file = FileListing::read(pipeline, &analysis.counterexample)?;
            model_page(name, analysis, file.operations.entries(), &file.faults, origins)
        }
    })
}

/// Returns the page of a history file that its model refused with `error`.
pub fn unchecked_page(name: &str, pipeline: &Pipeline, error: &str) -> anyhow::Result<String> {
    let timeline = Timeline::read(&pipeline.input, false)?;
    let mut analysis =
        Analysis::new(Verdict::Unknown, "the history was not checked, because it needs another model");
    analysis.warnings.push(error.to_owned());
    analysis.counts = count_outcomes(&timeline.rows);
    let origins = Origins::read(pipeline, u64::MAX).unwrap_or_default();
    Ok(model_page(name, &analysis, entries(&timeline.rows), &timeline.faults, origins))
}

/// Counts the operations of a history that no checker has counted.
fn count_outcomes(rows: &[Row]) -> Counts {
    let mut counts = Counts { operations: rows.len(), ..Counts::default() };
    for row in rows {
        match row.status {
            Status::Ok => counts.ok += 1,
            Status::Failed => counts.failed += 1,
            Status::Unknown => counts.unknown += 1,
        }
    }
    counts
}

/// Returns the page of a file that was checked for linearizability key by key.
fn key_value_page(of: &CheckedHistory<'_>, origins: Origins) -> String {
    let &CheckedHistory { name, history, report, .. } = of;
    let verdict = run_verdict(report.verdict, report.counts.known());
    let (anomalies, _) = verdict::workload::ranked(report, history, &[], None);
    let sentence = match (verdict, anomalies.first()) {
        (RunVerdict::NotLinearizable, Some(first)) => first.sentence.clone(),
        (RunVerdict::NotJudged, _) => "The history has no completed operations.".to_owned(),
        _ => full_stop(&report.sentence()),
    };
    let mut page = Heading::new(verdict, true, false).begin(name, &sentence);
    file_summary(&mut page, name, report.counts, report.elapsed_ms, of.warnings);
    let context = Context { bands: Band::of_notes(of.notes), origins, ..Context::default() };
    let timeline_data = TimelineData { context, ..key_value_timeline(history, report, &anomalies) };
    drawings(&mut page, timeline_data, None, Explorer::default());
    guarantees(&mut page, history, report, &anomalies, report.anomalies.len());
    page + END
}

/// Returns the report of a history file that was not checked for linearizability key by key.
#[must_use]
pub fn analysis_page(name: &str, analysis: &Analysis, timeline: &Timeline) -> String {
    model_page(name, analysis, entries(&timeline.rows), &timeline.faults, Origins::default())
}

/// Returns the page of a file whose result is an [`Analysis`]. It has no table of weaker guarantees.
fn model_page(
    name: &str,
    analysis: &Analysis,
    entries: Vec<&dyn Entry>,
    notes: &[FaultNote],
    origins: Origins,
) -> String {
    let isolation = analysis.isolation.as_ref();
    let verdict = run_verdict(analysis.verdict, analysis.counts.known());
    let mut heading = Heading::new(verdict, true, isolation.is_some());
    // The checker has named its own kinds of violations, so "not linearizable" would be the wrong title.
    if !analysis.violations.is_empty() {
        heading.verdict = analysis.verdict.to_string();
    }
    let mut page = heading.begin(name, &full_stop(&analysis.sentence));
    file_summary(&mut page, name, analysis.counts, analysis.elapsed_ms, &analysis.warnings);
    let timeline_data = TimelineData {
        entries,
        counterexamples: Vec::from_iter(Counterexample::of_analysis(analysis)),
        context: Context { bands: Band::of_notes(notes), origins, ..Context::default() },
        ..TimelineData::default()
    };
    drawings(&mut page, timeline_data, isolation, Explorer::default());
    page + END
}

/// The style sheet of all reports.
pub const STYLE: &str = include_str!("style.css");
/// Tells the reports of this release from earlier ones, which `ordeal serve` draws again.
pub const PAGE_VERSION: &str = "<meta name=\"ordeal-page\" content=\"2\">";
/// Closes the document that [`Heading::begin`] opens.
pub(super) const END: &str = "</body></html>\n";
/// The most anomalies that a key-value timeline can step through. Each adds a counterexample to the page's size.
const ANOMALIES_MAX: usize = 50;

/// The banner at the top of a page.
pub(super) struct Heading {
    style: HeadingStyle,
    /// A few words, which are written without escaping.
    verdict: String,
}

/// The appearance of a heading.
#[derive(Clone, Copy)]
struct HeadingStyle {
    /// The CSS class of the banner.
    class: &'static str,
    /// The prefix of the verdict.
    sign: &'static str,
}

impl HeadingStyle {
    const PASSED: Self = Self { class: "valid", sign: "✓ " };
    const FAILED: Self = Self { class: "bad", sign: "✗ " };
    const UNDECIDED: Self = Self { class: "open-verdict", sign: "? " };
    const NO_VERDICT: Self = Self { class: "open-verdict", sign: "" };
    const PLAIN: Self = Self { class: "plain", sign: "" };
}

impl Heading {
    /// Returns the heading for a verdict. A valid history is shown as passed only if nothing else went wrong
    /// (`is_success`). `is_isolation` says that it was checked against an isolation level.
    fn new(verdict: RunVerdict, is_success: bool, is_isolation: bool) -> Self {
        let style = match verdict {
            RunVerdict::Valid if is_success => HeadingStyle::PASSED,
            RunVerdict::NotLinearizable | RunVerdict::Unsafe => HeadingStyle::FAILED,
            RunVerdict::Valid | RunVerdict::Unknown | RunVerdict::NotJudged => HeadingStyle::UNDECIDED,
        };
        let verdict = match verdict {
            RunVerdict::NotLinearizable if is_isolation => "isolation violated".to_owned(),
            verdict => verdict.to_string(),
        };
        Heading { style, verdict }
    }

    /// Returns the heading of a run that has no verdict.
    pub fn open(state: &str) -> Self {
        Heading { style: HeadingStyle::NO_VERDICT, verdict: state.to_owned() }
    }

    /// Returns a heading that suggests neither success nor failure.
    pub fn plain(title: &str) -> Self {
        Heading { style: HeadingStyle::PLAIN, verdict: title.to_owned() }
    }

    /// Starts a document. `name` goes into the window's title, and `sentence` below the verdict.
    pub fn begin(&self, name: &str, sentence: &str) -> String {
        let HeadingStyle { class, sign } = self.style;
        let verdict = &self.verdict;
        format!(
            "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">{GENERATOR}{PAGE_VERSION}\
             <title>{}: {verdict}</title><style>{STYLE}</style></head><body>\n\
             <header class=\"{class}\"><h1>{sign}{}</h1><p class=\"lead\">{}</p></header>\n",
            cell(name),
            full_stop(verdict).trim_end_matches('.'),
            markup::sentence(sentence),
        )
    }
}

/// Writes the counts of a file, and the warnings about it.
///
/// The warnings come early, since they may say that the times are made up, or that the initial value is wrong.
fn file_summary(page: &mut String, name: &str, counts: Counts, elapsed_ms: u64, warnings: &[String]) {
    let Counts { operations, ok, failed, unknown, .. } = counts;
    let outcomes = format!("{ok} ok, {failed} failed, {unknown} unknown");
    markup::note(
        page,
        &format!("{name} · {operations} operations: {outcomes} · checked in {}", seconds(elapsed_ms)),
    );
    markup::foldable(page, "Warnings", warnings.len(), |page| markup::items(page, warnings, warnings.len()));
}

/// Returns the operations, counterexamples and linearization points of a history that was checked key by key.
fn key_value_timeline<'a>(
    history: &'a History,
    report: &Report,
    anomalies: &[AnomalyRecord],
) -> TimelineData<'a> {
    let shown = &anomalies[..anomalies.len().min(ANOMALIES_MAX)];
    let mut counterexamples = Vec::new();
    for failure in &failing(shown, report, history) {
        counterexamples.push(Counterexample::of_failing(failure, history));
    }
    TimelineData {
        entries: entries(&history.operations),
        counterexamples,
        points: timeline::linearization_points(report, history),
        ..TimelineData::default()
    }
}

/// Writes the counterexample and the views of the history.
///
/// An isolation anomaly is drawn as a cycle of dependencies, above the views. Any other counterexample is listed
/// among the views. Without either, a note names the anomalies that the isolation level allows, if any were found.
fn drawings(
    page: &mut String,
    mut data: TimelineData<'_>,
    isolation: Option<&IsolationReport>,
    mut explorer: Explorer,
) {
    if let Some(isolation) = isolation
        && let [first, others @ ..] = isolation.anomalies.as_slice()
    {
        data.counterexamples = isolation.anomalies.iter().map(Counterexample::of_anomaly).collect();
        cycle::section(page, first, &data.context.origins);
        cycle::others(&mut explorer.proof, others, &data.context.origins);
    } else if let Some(first) = data.counterexamples.first() {
        first.section(&mut explorer.proof, &data.entries, &data.context);
    } else if let Some(isolation) = isolation
        && !isolation.allowed.is_empty()
    {
        let allowed = isolation.allowed.join(", ");
        markup::note(page, &format!("Found, but not prohibited at this level: {allowed}."));
    }
    explorer.section(page, &data);
}

/// Writes which guarantees held, and lists the first of `count` anomalies.
fn guarantees(
    page: &mut String,
    history: &History,
    report: &Report,
    anomalies: &[AnomalyRecord],
    count: usize,
) {
    if history.operations.is_empty() {
        return;
    }
    let guarantees = check_guarantees(history, report);

    // The table: linearizability, and then the weaker guarantees.
    let linearizability = match report.verdict {
        Verdict::Valid => ["linearizability", "✓ holds", ""],
        Verdict::Invalid => ["linearizability", "✗ violated", "the counterexample above"],
        Verdict::Unknown => ["linearizability", "? unknown", ""],
    };
    let mut rows = vec![linearizability.map(str::to_owned)];
    for guarantee in &guarantees.verdicts {
        rows.push(guarantee_row(guarantee));
    }
    let _ = writeln!(page, "<h2>Consistency guarantees</h2>");
    markup::table(page, ["guarantee", "verdict", "example"], rows.into_iter());

    // The statistics. The first line of the description would repeat the table.
    for line in describe_guarantees(&guarantees).iter().skip(1) {
        markup::note(page, &full_stop(line));
    }
    if let Some(worst) = &guarantees.staleness.worst {
        markup::note(page, &format!("The stalest read: {worst}."));
    }

    // The list of anomalies.
    let sentences: Vec<String> = anomalies.iter().map(|anomaly| anomaly.sentence.clone()).collect();
    markup::foldable(page, "All anomalies", count, |page| markup::items(page, &sentences, count));
}

/// Returns the cells for one guarantee: its name, its verdict, and its first violation.
fn guarantee_row(guarantee: &GuaranteeReport) -> [String; 3] {
    let name = guarantee.promise.words().to_owned();
    match guarantee.verdict {
        GuaranteeStatus::Kept => [name, "✓ holds".to_owned(), String::new()],
        GuaranteeStatus::Unknown => [name, "? unknown".to_owned(), String::new()],
        GuaranteeStatus::Broken => {
            let verdict = format!("✗ violated {}", times(guarantee.broken));
            [name, verdict, guarantee.first.clone().unwrap_or_default()]
        }
    }
}
