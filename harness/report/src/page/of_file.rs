//! The page of a history file that was checked by itself. There is no run, so it shows only what the file records
//! and what the checker concluded.

use maud::Html;
use ordeal_history::check::{Analysis, Checked, Pipeline};
use ordeal_history::display::{Notation, Row, Status, Timeline};
use ordeal_history::formats::{FaultNote, Origins};
use ordeal_history::{Counts, Report, Verdict};
use ordeal_plan::seconds;
use ordeal_results::artifacts::RunVerdict;
use ordeal_results::verdict;
use ordeal_results::verdict::{Culprits, full_stop, run_verdict};

use super::Heading;
use super::sections::{drawings, guarantees, key_value_timeline};
use crate::bands::Band;
use crate::counterexample::Counterexample;
use crate::entry::Entry;
use crate::explorer::{Explorer, pane};
use crate::listing::{FileListing, entries};
use crate::markup;
use crate::table::Context;
use crate::timeline::TimelineData;
use crate::warnings::Warnings;

/// Returns the report of a history file of any model, with the place of each operation in the file.
pub fn file_page(name: &str, pipeline: &Pipeline, checked: &Checked) -> anyhow::Result<String> {
    let origins = Origins::read(pipeline, u64::MAX)?;
    let culprits = Culprits::of_checked(checked, pipeline.final_from_ns);
    if let Some(report) = &checked.report {
        let context =
            Context { culprits, ..file_context(&checked.faults, origins, &checked.history.notation) };
        return Ok(key_value_page(name, checked, report, context));
    }
    let file = FileListing::read(pipeline, &checked.analysis.counterexample)?;
    let context = Context { culprits, ..file_context(&file.faults, origins, &file.notation) };
    Ok(model_page(name, &checked.analysis, file.operations.entries(), context))
}

/// Returns the page of a history file that its model refused with `error`.
pub fn unchecked_page(name: &str, pipeline: &Pipeline, error: &str) -> anyhow::Result<String> {
    let timeline = Timeline::read(&pipeline.input, false)?;
    let mut analysis =
        Analysis::new(Verdict::Unknown, "the history was not checked, because it needs another model");
    analysis.warnings.push(error.to_owned());
    analysis.counts = count_outcomes(&timeline.rows);
    let origins = Origins::read(pipeline, u64::MAX).unwrap_or_default();
    let context = file_context(&timeline.faults, origins, &timeline.notation);
    Ok(model_page(name, &analysis, entries(&timeline.rows), context))
}

fn file_context(faults: &[FaultNote], origins: Origins, notation: &Notation) -> Context {
    Context { bands: Band::of_notes(faults), origins, notation: notation.clone(), ..Context::default() }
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
fn key_value_page(name: &str, checked: &Checked, report: &Report, context: Context) -> String {
    let Checked { analysis, history, .. } = checked;
    let verdict = run_verdict(report.verdict, report.counts.known());
    let (anomalies, _) = verdict::workload::ranked(report, history, &[], None);
    let sentence = match (verdict, anomalies.first()) {
        (RunVerdict::NotLinearizable, Some(first)) => first.sentence.clone(),
        (RunVerdict::NotJudged, _) => "The history has no completed operations.".to_owned(),
        _ => full_stop(&analysis.sentence),
    };
    let summary = file_summary(name, report.counts, report.elapsed_ms);
    let timeline_data = TimelineData { context, ..key_value_timeline(history, report, &anomalies) };
    let guarantees = guarantees(history, report, &anomalies, report.anomalies.len());
    let explorer = Explorer {
        warnings: Warnings::of_file(&analysis.warnings),
        details: pane("guarantees", "Guarantees", &guarantees),
        ..Explorer::default()
    };
    Heading::new(verdict, true, false, &sentence)
        .page(name, &[summary, drawings(timeline_data, None, explorer)])
}

/// Returns the page of a file of any other model or promise. It has no table of weaker guarantees.
fn model_page(name: &str, analysis: &Analysis, entries: Vec<&dyn Entry>, context: Context) -> String {
    let isolation = analysis.isolation.as_ref();
    let verdict = run_verdict(analysis.verdict, analysis.counts.known());
    let mut heading = Heading::new(verdict, true, isolation.is_some(), &full_stop(&analysis.sentence));
    // The checker has named its own kinds of violations, so "not linearizable" would be the wrong title.
    if !analysis.violations.is_empty() {
        heading.verdict = analysis.verdict.to_string();
    }
    let summary = file_summary(name, analysis.counts, analysis.elapsed_ms);
    let timeline_data = TimelineData {
        entries,
        counterexamples: Vec::from_iter(Counterexample::of_analysis(analysis)),
        context,
        ..TimelineData::default()
    };
    let explorer = Explorer { warnings: Warnings::of_file(&analysis.warnings), ..Explorer::default() };
    heading.page(name, &[summary, drawings(timeline_data, isolation, explorer)])
}

/// Returns the counts of a file.
fn file_summary(name: &str, counts: Counts, elapsed_ms: u64) -> Html {
    let Counts { operations, ok, failed, unknown, .. } = counts;
    let outcomes = format!("{ok} ok, {failed} failed, {unknown} unknown");
    markup::note(&format!(
        "{name} · {operations} operations: {outcomes} · checked in {}",
        seconds(elapsed_ms)
    ))
}
