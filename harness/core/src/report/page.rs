//! Assembles `report.html`: the verdict, the counterexample, the whole history, and then the details.

use std::fmt::Write;

use ordeal_history::check::isolation::IsolationReport;
use ordeal_history::check::{Analysis, Checked, Pipeline};
use ordeal_history::display::{Status, Timeline, times};
use ordeal_history::formats::{FaultNote, Origins};
use ordeal_history::models::ModelKind;
use ordeal_history::{Budget, Counts, GuaranteeStatus, History, Loaded, Report, Verdict, check_guarantees};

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
use super::{availability, cycle, diagnosis, lanes, logs, run, stopped};
use crate::artifacts::{AnomalyRecord, RunResult, RunVerdict, spans};
use crate::exit::Cause;
use crate::plan::{Settings, seconds};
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
    run_page(of, around_ns, &|line| line)
}

/// Like [`html`], with each log line rewritten by `filter`.
pub fn html_filtered(of: &Concluded, filter: &dyn Fn(String) -> String) -> String {
    run_page(of, None, filter)
}

fn run_page(of: &Concluded, around_ns: Option<u64>, filter: &dyn Fn(String) -> String) -> String {
    let Concluded { history, report, .. } = of;
    let result = RunResult::of(&of.summary).diagnosed().named();
    let RunResult { dir, summary, coverage, workload, .. } = &result;
    let names = dir.names();
    let events = &names.events(&of.events);
    let spans = spans(events);
    let (Settings { nodes, clients, .. }, is_routed) = (&summary.settings, dir.is_routed());
    let (nodes, clients) = (*nodes, *clients);
    // The history that decided the verdict is the one to draw.
    let blamed = workload.as_ref().and_then(|it| it.result.as_ref()).map_or(0, |it| it.history);
    let drawn = histories::of_run(dir, &Budget::default()).ok().and_then(|all| all.into_iter().nth(blamed));
    let isolation = drawn.as_ref().and_then(|drawn| verdict::workload::isolation(drawn, history));
    let mut page = match missing_operations(of) {
        Some(warning) => cut_off_heading(&result, &warning),
        None => run_heading(&result, isolation.is_some()),
    };
    run::settings(&mut page, &result);
    coverage.iter().for_each(|coverage| super::assertions::failures(&mut page, coverage));
    let (mut diagnosed, mut pane) = (result.diagnosis.clone(), String::new());
    for rare in diagnosed.iter_mut().flat_map(|it| &mut it.rare_lines) {
        rare.line.text = filter(std::mem::take(&mut rare.line.text));
    }
    diagnosed.iter().for_each(|it| diagnosis::section(&mut page, it));
    logs::section(&mut pane, dir, &names, diagnosed.as_ref(), filter);
    let episodes = coverage.iter().flat_map(Band::of_episodes);
    if is_routed {
        messages::logs(&mut page, dir, nodes);
    }
    // Without a verdict for each key, `history` may have only times and outcomes.
    let has_keys = |it: &RunHistory| {
        let is_key_value = it.record.key_value && it.model.as_ref().is_some_and(ModelKind::is_key_value);
        blamed == 0 && (!report.keys.is_empty() || is_key_value)
    };
    let cited = summary.anomalies.first().map_or(&[][..], |first| &first.operations);
    let rows = drawn.filter(|it| !has_keys(it)).map(|it| it.rows_citing(cited).unwrap_or_default());
    let has_key_verdicts = rows.is_none() && (!report.keys.is_empty() || history.operations.is_empty());
    let operations = match has_key_verdicts {
        true => key_value_timeline(history, report, &summary.anomalies),
        false => TimelineData {
            entries: rows.as_deref().map_or_else(|| entries(&history.operations), entries),
            counterexamples: summary.anomalies.iter().map(Counterexample::of_record).collect(),
            ..TimelineData::default()
        },
    };
    let focus_ns = diagnosed.map_or(0, |it| it.until_ns);
    let mut leaders = Leadership::of_run(dir, events);
    let bands = spans.iter().map(Band::of_span).chain(episodes).collect();
    let timeline_data = TimelineData {
        nodes: lanes::of_run(dir, &names, &of.events, &mut leaders, focus_ns),
        leaders,
        marks: Mark::of_run(dir, &names),
        context: Context { bands, names: names.clone(), ..Context::default() },
        workers: Some(if is_routed { clients.max(nodes) } else { clients }),
        ..operations
    };
    let focus_ns = summary.anomalies.first().map_or(focus_ns, |first| first.at_ns);
    let messages = Messages::of_run(dir, &names, focus_ns, around_ns);
    drawings(
        &mut page,
        timeline_data,
        isolation.as_ref(),
        Explorer { logs: pane, messages, ..Explorer::default() },
    );
    run::warnings(&mut page, &result);
    run::metrics(&mut page, &result);
    if let Some(coverage) = coverage {
        run::coverage(&mut page, coverage);
    }
    if isolation.is_none() && has_key_verdicts {
        guarantees(&mut page, history, report, &summary.anomalies, summary.anomalies_count);
    }
    stopped::section(&mut page, summary.stopped.as_ref(), &of.kept);
    let speed = coverage.as_ref().and_then(|coverage| Some(coverage.speed.as_ref()?.factor));
    availability::table(&mut page, summary.availability.as_ref(), &spans, speed);
    run::faults(&mut page, &spans, events);
    page + END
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
fn run_heading(result: &RunResult, is_isolation: bool) -> String {
    let (summary, outcome) = (&result.summary, result.outcome());
    let mut heading = Heading::new(summary.verdict, outcome.exit == 0, is_isolation);
    if !is_isolation || summary.verdict != RunVerdict::NotLinearizable {
        heading.verdict.clone_from(&outcome.title);
    }
    let Some(history) = &outcome.history else { return heading.begin(&summary.run, &summary.sentence) };
    if let Some(Cause::Cluster | Cause::Requirement | Cause::Availability) = Cause::of_code(outcome.exit) {
        (heading.class, heading.sign) = ("bad", "✗ ");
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
    let count = |status| timeline.rows.iter().filter(|row| row.status == status).count();
    let mut analysis =
        Analysis::new(Verdict::Unknown, "the history was not checked, because it needs another model");
    analysis.warnings.push(error.to_owned());
    analysis.counts = Counts {
        operations: timeline.rows.len(),
        ok: count(Status::Ok),
        failed: count(Status::Failed),
        unknown: count(Status::Unknown),
        ..Counts::default()
    };
    let origins = Origins::read(pipeline, u64::MAX).unwrap_or_default();
    Ok(model_page(name, &analysis, entries(&timeline.rows), &timeline.faults, origins))
}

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

/// Returns the report of a history file under any other model.
#[must_use]
pub fn analysis_page(name: &str, analysis: &Analysis, timeline: &Timeline) -> String {
    model_page(name, analysis, entries(&timeline.rows), &timeline.faults, Origins::default())
}

fn model_page(
    name: &str,
    analysis: &Analysis,
    entries: Vec<&dyn Entry>,
    notes: &[FaultNote],
    origins: Origins,
) -> String {
    let isolation = analysis.isolation.as_ref();
    let mut heading =
        Heading::new(run_verdict(analysis.verdict, analysis.counts.known()), true, isolation.is_some());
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
pub(super) const END: &str = "</body></html>\n";
/// The number of anomalies that the timeline can step through.
const ANOMALIES_MAX: usize = 50;

pub(super) struct Heading {
    class: &'static str,
    sign: &'static str,
    verdict: String,
}

impl Heading {
    fn new(verdict: RunVerdict, is_success: bool, is_isolation: bool) -> Self {
        let (class, sign) = match verdict {
            RunVerdict::Valid if is_success => ("valid", "✓ "),
            RunVerdict::NotLinearizable | RunVerdict::Unsafe => ("bad", "✗ "),
            RunVerdict::Valid | RunVerdict::Unknown | RunVerdict::NotJudged => ("open-verdict", "? "),
        };
        let verdict = match verdict {
            RunVerdict::NotLinearizable if is_isolation => "isolation violated".to_owned(),
            verdict => verdict.to_string(),
        };
        Heading { class, sign, verdict }
    }

    /// For a run that has no verdict.
    pub fn open(state: &str) -> Self {
        Heading { class: "open-verdict", ..Heading::plain(state) }
    }

    pub fn plain(title: &str) -> Self {
        Heading { class: "plain", sign: "", verdict: title.to_owned() }
    }

    pub fn begin(&self, name: &str, sentence: &str) -> String {
        let Heading { class, sign, verdict } = self;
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

fn key_value_timeline<'a>(
    history: &'a History,
    report: &Report,
    anomalies: &[AnomalyRecord],
) -> TimelineData<'a> {
    let failing = failing(&anomalies[..anomalies.len().min(ANOMALIES_MAX)], report, history);
    TimelineData {
        entries: entries(&history.operations),
        counterexamples: failing.iter().map(|failing| Counterexample::of_failing(failing, history)).collect(),
        points: timeline::linearization_points(report, history),
        ..TimelineData::default()
    }
}

/// Writes the counterexample and the views of the history. A cycle comes before them.
fn drawings(
    page: &mut String,
    mut data: TimelineData<'_>,
    isolation: Option<&IsolationReport>,
    mut explorer: Explorer,
) {
    if let Some(anomalies @ [first, others @ ..]) = isolation.map(|result| result.anomalies.as_slice()) {
        data.counterexamples = anomalies.iter().map(Counterexample::of_anomaly).collect();
        cycle::section(page, first, &data.context.origins);
        cycle::others(&mut explorer.proof, others, &data.context.origins);
    } else if let Some(first) = data.counterexamples.first() {
        first.section(&mut explorer.proof, &data.entries, &data.context);
    } else if let Some(result) = isolation.filter(|result| !result.allowed.is_empty()) {
        markup::note(
            page,
            &format!("Found, but not prohibited at this level: {}.", result.allowed.join(", ")),
        );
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
    let linearizability = match report.verdict {
        Verdict::Valid => ["linearizability", "✓ holds", ""],
        Verdict::Invalid => ["linearizability", "✗ violated", "the counterexample above"],
        Verdict::Unknown => ["linearizability", "? unknown", ""],
    };
    let weaker = guarantees.verdicts.iter().map(|guarantee| {
        let (verdict, example) = match guarantee.verdict {
            GuaranteeStatus::Kept => ("✓ holds".to_owned(), None),
            GuaranteeStatus::Unknown => ("? unknown".to_owned(), None),
            GuaranteeStatus::Broken => {
                (format!("✗ violated {}", times(guarantee.broken)), guarantee.first.clone())
            }
        };
        [guarantee.promise.words().to_owned(), verdict, example.unwrap_or_default()]
    });
    let _ = writeln!(page, "<h2>Consistency guarantees</h2>");
    let rows = std::iter::once(linearizability.map(str::to_owned)).chain(weaker);
    markup::table(page, ["guarantee", "verdict", "example"], rows);
    describe_guarantees(&guarantees).iter().skip(1).for_each(|line| markup::note(page, &full_stop(line)));
    if let Some(worst) = &guarantees.staleness.worst {
        markup::note(page, &format!("The stalest read: {worst}."));
    }
    let sentences: Vec<String> = anomalies.iter().map(|anomaly| anomaly.sentence.clone()).collect();
    markup::foldable(page, "All anomalies", count, |page| markup::items(page, &sentences, count));
}
