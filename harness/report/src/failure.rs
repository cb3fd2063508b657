//! A run that failed, on one screen: the outcome, and then what leads to its cause. `ordeal show -v` has everything.
//!
//! The rows come in groups. If they do not fit, those go first that are least urgent and last in their group.

use ordeal_history::display::Notation;
use ordeal_results::artifacts::{Operations, RunResult};

use super::diagnosis::{self, Group, Urgency};
use super::errors::ErrorCount;
use super::text::{self, wrap, wrap_row};

/// The lines of the whole text, of the outcome, and of any other row.
const LINES_MAX: usize = 36;
const OUTCOME_LINES_MAX: usize = 14;
const ROW_LINES_MAX: usize = 3;

/// A row, wrapped.
struct Row {
    /// The highest is dropped first.
    rank: usize,
    lines: Vec<String>,
}

/// Returns the text. `errors` are those of the run's operations.
#[must_use]
pub fn text(result: &RunResult, errors: &[ErrorCount]) -> String {
    let run = result.clone().diagnosed().named();
    let outcome = run.outcome();
    let mut lines = outcome_lines(&outcome.to_string());

    // A command or a path is of no use unless it is whole.
    let mut footer = vec![format!("  {:<12} {}", "run", run.summary.dir)];
    if let Some(diagnosis) = &run.diagnosis {
        let command = diagnosis::logs_command(diagnosis, &run.dir, &run.dir.path().display().to_string());
        footer.push(format!("  {:<12} {command}", "logs"));
    }
    footer.push(format!("{}: `ordeal show -v` has all faults, checks and metrics", outcome.title));

    let mut rows = Vec::new();
    for Group { label, values, urgency } in groups(&run, errors) {
        for (position, value) in values.iter().enumerate() {
            let label = if position == 0 { &*label } else { "" };
            rows.push(Row {
                rank: urgency as usize + position,
                lines: wrap_row(label, value, ROW_LINES_MAX),
            });
        }
    }
    let available = LINES_MAX - lines.len() - footer.len();
    while rows.iter().map(|row| row.lines.len()).sum::<usize>() > available {
        let last =
            (0..rows.len()).max_by_key(|&position| rows[position].rank).expect("some row takes the room");
        rows.remove(last);
    }
    lines.extend(rows.into_iter().flat_map(|row| row.lines));
    lines.extend(footer);
    lines.join("\n") + "\n"
}

/// Wraps an outcome, which may go on with the output of a program.
fn outcome_lines(outcome: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for (position, line) in outcome.lines().enumerate() {
        let indent = if position == 0 { "" } else { "  " };
        lines.extend(wrap(&format!("{indent}{line}"), OUTCOME_LINES_MAX, 2));
    }
    if lines.len() > OUTCOME_LINES_MAX {
        // The output of a program ends with its last words.
        lines.splice(OUTCOME_LINES_MAX / 2..=lines.len() - OUTCOME_LINES_MAX / 2, ["  ...".to_owned()]);
    }
    lines
}

fn groups(run: &RunResult, errors: &[ErrorCount]) -> Vec<Group> {
    let mut groups = run.diagnosis.as_ref().map(diagnosis::groups).unwrap_or_default();
    groups.push(Group::new("also", Urgency::High, run.other_problems().map(|problem| problem.headline())));
    groups.push(Group::new("history", Urgency::High, run.outcome().history));
    let missed = run.summary.measures.iter().filter(|measure| !measure.holds());
    groups.push(Group::new("missed", Urgency::High, missed.map(ToString::to_string)));
    for (label, value) in text::context_rows(run) {
        match groups.last_mut() {
            Some(group) if label.is_empty() => group.values.push(value),
            _ => groups.push(Group::new(label, Urgency::Medium, [value])),
        }
    }
    let detailed = run.warning_details.iter().map(|warning| warning.sentence());
    groups.push(Group::new("warning", Urgency::Medium, detailed.chain(text::warnings(run).cloned())));
    if run.summary.operations != Operations::default() {
        groups.push(Group::new(
            "errors",
            Urgency::Low,
            errors.iter().map(|count| count.line(&Notation::default())),
        ));
        groups.push(Group::new("operations", Urgency::Medium, [text::operations(run)]));
        groups.push(Group::new("faults", Urgency::Medium, [text::describe_faults(run)]));
    }
    groups
}
