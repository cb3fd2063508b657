//! The page of a run. Besides the history it shows what only a run records, such as logs, leaders and coverage.
//! Most of that is read from the run's directory.

use maud::html;
use ordeal_history::Budget;
use ordeal_history::check::isolation::IsolationReport;
use ordeal_history::display::Row;
use ordeal_history::models::ModelKind;
use ordeal_output::exit::Cause;
use ordeal_results::artifacts::{
    AnomalyRecord, Coverage, Diagnosis, FaultSpan, RunResult, RunVerdict, named_diagnosis, named_events,
    spans,
};
use ordeal_results::diagnosis::of_further_anomalies;
use ordeal_results::verdict;
use ordeal_results::verdict::histories::RunHistory;
use ordeal_results::verdict::{Concluded, histories};

use super::sections::{drawings, guarantees, key_value_timeline};
use super::{Heading, HeadingStyle};
use crate::bands::Band;
use crate::cause::CausePane;
use crate::counterexample::Counterexample;
use crate::explorer::{Explorer, pane};
use crate::leaders::Leadership;
use crate::listing::entries;
use crate::messages::Messages;
use crate::timeline::{Mark, TimelineData};
use crate::warnings::Warnings;
use crate::{assertions, availability, cause, lanes, logs, messages, run, stopped};

/// Returns the report of a run. Coverage and consistency models are read from the run's directory.
#[must_use]
pub fn html(of: &Concluded) -> String {
    html_around(of, None)
}

/// Like [`html()`], with the messages or packets around `around_ns`, if that is given.
pub fn html_around(of: &Concluded, around_ns: Option<u64>) -> String {
    run_page(of, around_ns, &std::convert::identity)
}

/// Like [`html()`], with each log line rewritten by `filter`.
pub fn html_filtered(of: &Concluded, filter: &dyn Fn(String) -> String) -> String {
    run_page(of, None, filter)
}

/// Assembles the sections of a run's page, from top to bottom.
fn run_page(of: &Concluded, around_ns: Option<u64>, filter: &dyn Fn(String) -> String) -> String {
    let result = of.result.clone().diagnosed().named();
    let RunResult { dir, summary, coverage, .. } = &result;
    let names = dir.names();
    let named_events = named_events(&names, &of.events);
    let spans = spans(&named_events);
    let is_routed = dir.is_routed();
    let drawn = DrawnHistory::read(of, &result);

    // The verdict and the settings.
    let heading = match missing_operations(of) {
        Some(warning) => cut_off_heading(&result, &warning),
        None => run_heading(&result, drawn.isolation.is_some()),
    };
    let mut sections = vec![run::settings(&result)];

    // What went wrong.
    let mut explorer = Explorer { warnings: Warnings::of_run(&result, filter), ..Explorer::default() };
    let mut diagnoses = Vec::from_iter(result.diagnosis.clone());
    if !diagnoses.is_empty() {
        diagnoses.extend(drawn.further_diagnoses(of).iter().map(|further| named_diagnosis(&names, further)));
    }
    for rare in diagnoses.iter_mut().flat_map(|diagnosis| &mut diagnosis.rare_lines) {
        rare.line.text = filter(std::mem::take(&mut rare.line.text));
    }
    let logged_nodes = logs::nodes(dir, &names);
    let causes = Vec::from_iter(diagnoses.iter().map(|diagnosis| CausePane::new(diagnosis, &logged_nodes)));
    explorer.cause = html! {
        @if let Some(coverage) = coverage { (assertions::failures(coverage)) }
        (cause::section(&causes))
    };

    // The logs.
    explorer.log_data = logs::data(dir, &names, &causes, filter);
    if is_routed {
        sections.push(messages::logs(dir, summary.settings.nodes));
    }

    // The views of the history. Of too many file calls or messages, they keep those nearest to the failure.
    let lanes_focus_ns = match diagnoses.first() {
        Some(diagnosis) => diagnosis.until_ns,
        None => 0,
    };
    let messages_focus_ns = match summary.anomalies.first() {
        Some(anomaly) => anomaly.at_ns,
        None => lanes_focus_ns,
    };
    let clients = summary.settings.clients;
    let mut data = drawn.timeline(of, &summary.anomalies);
    data.anomalies_count = summary.anomalies_count;
    data.observed = observed(&diagnoses);
    data.leaders = Leadership::of_run(dir, &named_events);
    data.nodes = lanes::of_run(dir, &names, &of.events, &mut data.leaders, lanes_focus_ns);
    data.marks = Mark::of_run(dir, &names);
    data.context.bands = bands(&spans, coverage.as_ref());
    data.context.names = names.clone();
    data.context.culprits = of.culprits.clone();
    data.workers = Some(if is_routed { clients.max(summary.settings.nodes) } else { clients });
    explorer.messages = Messages::of_run(dir, &names, messages_focus_ns, around_ns);

    // The details.
    let faults = html! {
        (run::faults(&spans, &named_events))
        @if let Some(availability) = &summary.availability {
            (availability::section(availability, &spans, dir, summary.settings.shards, speed_factor(&result)))
        }
    };
    explorer.details = html! {
        (pane("diagnostics", "Diagnostics", &crate::diagnostics::section(dir, filter)))
        (pane("faults", "Faults", &faults))
        (pane("metrics", "Metrics", &run::metrics(&result)))
        @if let Some(coverage) = coverage {
            (pane("coverage", "Coverage", &run::coverage(coverage)))
        }
        @if drawn.isolation.is_none() && drawn.has_key_verdicts(of) {
            @let guarantees = guarantees(&of.history, &of.report, &summary.anomalies, summary.anomalies_count);
            (pane("guarantees", "Guarantees", &guarantees))
        }
        @if let Some(stop) = &summary.stopped {
            (pane("stopped", "Stopped", &stopped::section(stop, &of.saved_files)))
        }
    };
    sections.push(drawings(data, drawn.isolation.as_ref(), explorer));
    heading.page(&summary.run, &sections)
}

/// The data that the page needs to draw a history, besides [`Concluded`].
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
        let isolation = verdict::workload::isolation(deciding);

        // The run's own key-value history is already loaded in full.
        if position == 0 && (!of.report.keys.is_empty() || is_key_value(deciding)) {
            return DrawnHistory { rows: None, isolation };
        }

        // Read any other from its file, since `of.history` may have only times and outcomes.
        let mut cited = observed(result.diagnosis.as_slice());
        if let Some(anomaly) = result.summary.anomalies.first() {
            cited.extend(&anomaly.operations);
        }
        DrawnHistory { rows: Some(deciding.rows_citing(&cited).unwrap_or_default()), isolation }
    }

    /// Returns whether the checker's report has a verdict for each key that is drawn. That is trivially true of
    /// an empty history.
    fn has_key_verdicts(&self, of: &Concluded) -> bool {
        self.rows.is_none() && (!of.report.keys.is_empty() || of.history.operations.is_empty())
    }

    /// Diagnoses each anomaly after the first.
    fn further_diagnoses(&self, of: &Concluded) -> Vec<Diagnosis> {
        match &self.rows {
            Some(rows) => of_further_anomalies(&of.result, &verdict::workload::outline(rows)),
            None => of_further_anomalies(&of.result, &of.history),
        }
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

/// Returns the ids of the operations that the Cause names.
fn observed(diagnoses: &[Diagnosis]) -> Vec<u64> {
    let observations = diagnoses.iter().flat_map(|diagnosis| &diagnosis.observations);
    observations.map(|observation| observation.operation).collect()
}

/// Returns whether a history is both recorded and checked as key-value operations.
fn is_key_value(history: &RunHistory) -> bool {
    history.record.key_value && history.model.as_ref().is_some_and(ModelKind::is_key_value)
}

/// Returns the intervals that the timeline marks: the faults, followed by the episodes in the run's coverage.
fn bands(spans: &[FaultSpan], coverage: Option<&Coverage>) -> Vec<Band> {
    let mut bands = Band::of_spans(spans);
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
    let found = run.metrics.operations.completed;
    let checked = run.result.summary.operations.completed;
    if found >= checked {
        return None;
    }
    Some(format!(
        "The history is cut off: its file has only {found} of the run's {checked} completed operations."
    ))
}

/// Returns the heading of a run whose stored outcome is about more operations than the page can draw.
fn cut_off_heading(result: &RunResult, warning: &str) -> Heading {
    let outcome = result.outcome();
    let note = format!("When it ended, the run was {}: {}", outcome.title, outcome.headline);
    Heading { note: Some(note), ..Heading::open("incomplete history", warning) }
}

/// Returns the heading with the outcome of a run.
///
/// A run can fail although its history is valid, for example when a node crashes. The heading shows the most
/// serious problem, and the verdict on the history moves to a note if it is not that problem.
fn run_heading(result: &RunResult, is_isolation: bool) -> Heading {
    let summary = &result.summary;
    let outcome = result.outcome();

    // Take the title from the outcome, unless the heading has the more precise "isolation violated".
    let mut heading = Heading::new(summary.verdict, outcome.exit == 0, is_isolation, &summary.sentence);
    let violates_isolation = is_isolation && summary.verdict == RunVerdict::NotLinearizable;
    if !violates_isolation {
        heading.verdict.clone_from(&outcome.title);
    }

    // If the headline is about the history, no note is needed.
    let Some(history) = &outcome.history else {
        if result.running().is_some_and(|running| running.only_watched) {
            heading.sentence = outcome.headline;
        }
        return heading;
    };

    // Otherwise lead with the other problem, and mark it as a failure if it is the system's.
    if let Some(Cause::Cluster | Cause::Requirement | Cause::Availability) = Cause::of_code(outcome.exit) {
        heading.style = HeadingStyle::FAILED;
    }
    heading.sentence.clone_from(&outcome.headline);
    heading.note = Some(format!("The history is {history}"));
    heading
}
