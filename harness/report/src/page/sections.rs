//! The sections that the pages of runs and of files share: the drawings of a history, and its guarantees.

use maud::{Html, html};
use ordeal_history::check::isolation::IsolationReport;
use ordeal_history::display::times;
use ordeal_history::{GuaranteeReport, GuaranteeStatus, History, Report, Verdict, check_guarantees};
use ordeal_results::artifacts::AnomalyRecord;
use ordeal_results::verdict::{describe_guarantees, failing, full_stop};

use crate::counterexample::Counterexample;
use crate::explorer::Explorer;
use crate::listing::entries;
use crate::timeline::TimelineData;
use crate::{counterexample, cycle, markup, timeline};

/// The most anomalies that a timeline can step through. Each adds a counterexample to the page's size.
const ANOMALIES_MAX: usize = 50;

/// Returns the operations, counterexamples and linearization points of a history that was checked key by key.
pub(super) fn key_value_timeline<'a>(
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
        anomalies_count: report.anomalies.len().max(anomalies.len()),
        points: timeline::linearization_points(report, history),
        ..TimelineData::default()
    }
}

/// Returns the counterexamples and the views of the history.
///
/// An isolation anomaly is drawn as a cycle of dependencies, and any other counterexample is listed. Without either,
/// a note names the anomalies that the isolation level allows, if any were found.
pub(super) fn drawings(
    mut data: TimelineData<'_>,
    isolation: Option<&IsolationReport>,
    mut explorer: Explorer,
) -> Html {
    let mut note = Html::default();
    if let Some(isolation) = isolation
        && !isolation.anomalies.is_empty()
    {
        data.counterexamples = isolation.anomalies.iter().map(Counterexample::of_anomaly).collect();
        explorer.proof = proof(&cycle::sections(&isolation.anomalies, &data.context.origins));
    } else if !data.counterexamples.is_empty() {
        data.counterexamples.truncate(ANOMALIES_MAX);
        explorer.proof =
            proof(&counterexample::sections(&data.counterexamples, &data.entries, &data.context));
    } else if let Some(isolation) = isolation
        && !isolation.allowed.is_empty()
    {
        let allowed = isolation.allowed.join(", ");
        note = markup::note(&format!("Found, but not prohibited at this level: {allowed}."));
    }
    html! { (note) (explorer.section(&data)) }
}

/// Says which guarantees held, and lists the first of `count` anomalies.
pub(super) fn guarantees(
    history: &History,
    report: &Report,
    anomalies: &[AnomalyRecord],
    count: usize,
) -> Html {
    if history.operations.is_empty() {
        return Html::default();
    }
    let guarantees = check_guarantees(history, report);

    // The table: linearizability, and then the weaker guarantees.
    let linearizability = match report.verdict {
        Verdict::Valid => ["linearizability", "✓ holds", ""],
        Verdict::Invalid => ["linearizability", "✗ violated", "see the counterexample"],
        Verdict::Unknown => ["linearizability", "? unknown", ""],
    };
    let mut rows = vec![linearizability.map(str::to_owned)];
    for guarantee in &guarantees.verdicts {
        rows.push(guarantee_row(guarantee));
    }
    let sentences: Vec<String> = anomalies.iter().map(|anomaly| anomaly.sentence.clone()).collect();
    html! {
        h2 { "Consistency guarantees" }
        (markup::wide_table(&["guarantee", "verdict", "example"], rows))
        // The first line of the description would repeat the table.
        @for line in describe_guarantees(&guarantees, &history.notation).iter().skip(1) {
            (markup::note(&full_stop(line)))
        }
        @if let Some(worst) = &guarantees.staleness.worst {
            (markup::note(&format!("The stalest read: {worst}.")))
        }
        (markup::foldable("Reported anomalies", count, &markup::items(&sentences, count)))
    }
}

/// Returns the content of the Counterexample pane. `script/proof.js` shows one of its sections at a time.
fn proof(sections: &[Html]) -> Html {
    html! {
        div #proof { @for content in sections { section { (content) } } }
    }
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
