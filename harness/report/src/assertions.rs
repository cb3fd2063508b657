//! The sections about a system's own assertions and commands.

use std::fmt::Write;

use ordeal_history::display::moment;
use ordeal_output::escape::Escaped;
use ordeal_results::artifacts::Coverage;

use super::markup;

const FAILURES_MAX: usize = 50;

pub(super) fn failures(page: &mut String, coverage: &Coverage) {
    let failures = coverage.assertions.failures();
    if !failures.is_empty() {
        page.push_str("<h2>Failed assertions</h2>\n");
    }
    for (assertion, failure) in failures.iter().take(FAILURES_MAX) {
        let _ = writeln!(
            page,
            "<p><b>{}</b> ({}) <code>{}</code><br>In {} at {} <code style=\"overflow-wrap:anywhere\">{}</code></p>",
            markup::sentence(&assertion.message),
            markup::cell(&assertion.kind),
            markup::sentence(&assertion.location),
            markup::cell(&failure.source),
            moment(failure.at_ns),
            Escaped(&failure.details),
        );
    }
    markup::omitted(page, failures.len(), FAILURES_MAX);
}

pub(super) fn tables(page: &mut String, coverage: &Coverage) {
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
    markup::foldable(page, "Assertions", rows.len(), |page| {
        let cells = rows.iter().map(|((_, result), it)| {
            [(*result).to_owned(), it.kind.clone(), it.message.clone(), it.location.clone()]
        });
        markup::table(page, ["result", "kind", "message", "location"], cells);
    });
    if let Some(counts) = &coverage.commands {
        markup::foldable(page, &format!("Commands of {}", counts.template), counts.succeeded.len(), |page| {
            let rows = counts.succeeded.iter().map(|(name, count)| [name.clone(), count.to_string()]);
            markup::table(page, ["command", "succeeded"], rows);
        });
    }
}
