//! The notes that lead from the report of a run to that of its shrunk run, and back.
//!
//! A run is shrunk after its report was written, and its history may be gone by then. So the note is put into the stored
//! page, which is not drawn again.

use std::fs;

use maud::{Html, html};
use ordeal_results::artifacts::{Reduction, RunDir, SHRUNK_RUN, StoreError};

use super::markup::{Text, sentence};

/// The marks by which the note and its place are found. Text from a run is escaped, so it never contains these.
const OPEN: &str = "<p id=shrunk>";
const CLOSE: &str = "</p>";
const PLACE: &str = "<div class=\"about\">";

/// Links the stored reports of a run and of its shrunk run, if it has one.
///
/// # Errors
/// If a report cannot be written.
pub fn link_reports(run: &RunDir) -> Result<(), StoreError> {
    let (Some(shrunk), Some(reduction)) = (run.shrunk_run(), run.reduction()) else { return Ok(()) };
    let dir = shrunk.dir.clone();
    let forward = html! {
        b { "This failure was " (Text(&reduction)) ". " }
        a href={ (SHRUNK_RUN) "/report.html" } { "See the shrunk run" } ": "
        (sentence(&shrunk.named().outcome().headline))
    };
    store_note(run, &forward)?;
    store_note(
        &dir,
        &html! { (introduction(run, &reduction)) " " a href="../report.html" { "The original run" } },
    )
}

/// Returns the page of the shrunk run of `original` with a note that has no link, for an export.
#[must_use]
pub fn standing_alone(page: &str, original: &RunDir) -> String {
    match original.reduction() {
        Some(reduction) => with_note(page, &introduction(original, &reduction)),
        None => page.to_owned(),
    }
}

fn introduction(original: &RunDir, reduction: &Reduction) -> Html {
    html! {
        b { "This is the shrunk run." } " The schedule was " (Text(reduction)) "."
        @for line in reduction.lines(original) { " " code { (sentence(&line)) } }
    }
}

fn store_note(run: &RunDir, note: &Html) -> Result<(), StoreError> {
    let Ok(page) = fs::read_to_string(run.report()) else { return Ok(()) };
    let changed = with_note(&page, note);
    if changed == page { Ok(()) } else { run.write_report(&changed) }
}

/// Adds a note to a page, in place of any earlier one.
fn with_note(page: &str, note: &Html) -> String {
    let Some((before, after)) = page.split_once(PLACE) else { return page.to_owned() };
    let before = before.split_once(OPEN).map_or(before, |(start, _)| start);
    format!("{before}{OPEN}{}{CLOSE}{PLACE}{after}", note.clone().into_string())
}
