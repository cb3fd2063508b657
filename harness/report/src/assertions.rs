//! The sections about a system's own assertions and commands.

use maud::{Html, html};
use ordeal_history::display::moment;
use ordeal_results::artifacts::Coverage;

use super::markup::{self, Text, cell, sentence};

const FAILURES_MAX: usize = 50;

pub(super) fn failures(coverage: &Coverage) -> Html {
    let failures = coverage.assertions.failures();
    html! {
        @if !failures.is_empty() { h2 { "Failed assertions" } }
        @for (assertion, failure) in failures.iter().take(FAILURES_MAX) {
            p {
                b { (sentence(&assertion.message)) } " (" (cell(&assertion.kind)) ") "
                code { (sentence(&assertion.location)) }
                br;
                "In " (cell(&failure.source)) " at " (moment(failure.at_ns)) " "
                code style="overflow-wrap:anywhere" { (Text(&failure.details)) }
            }
        }
        (markup::omitted(failures.len(), FAILURES_MAX))
    }
}

pub(super) fn tables(coverage: &Coverage) -> Html {
    let mut rows = Vec::from_iter(coverage.assertions.all.iter().map(|it| {
        let result = match (&it.failure, it.held) {
            (Some(_), _) => (0, "failed"),
            (None, 0) if it.kind.ends_with("unreachable") => (3, "not reached"),
            (None, 0) => (1, "never held"),
            (None, _) => (2, "held"),
        };
        (result, it)
    }));
    rows.sort_by_key(|(result, _)| *result);
    let cells = rows.iter().map(|((_, result), it)| {
        [(*result).to_owned(), it.kind.clone(), it.message.clone(), it.location.clone()]
    });
    html! {
        (markup::foldable_table("Assertions", ["result", "kind", "message", "location"], cells))
        @if let Some(counts) = &coverage.commands {
            @let rows = counts.succeeded.iter().map(|(name, count)| [name.clone(), count.to_string()]);
            (markup::foldable_table(&format!("Commands of {}", counts.template), ["command", "succeeded"], rows))
        }
    }
}
