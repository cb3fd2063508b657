//! The diagnostics of a failing run, for its page and as text.
//!
//! A reader compares the nodes' answers to one question, so those stand together.

use std::fmt::Write;

use maud::{Html, html};
use ordeal_history::display::printable;
use ordeal_results::artifacts::RunDir;

use super::markup::{Text, sentence};

/// An answer of more lines is folded away.
const OPEN_LINES_MAX: usize = 25;

/// The answer of one node, ready to be shown.
struct Answer {
    /// Names the diagnostic and the node, and says what went wrong.
    title: String,
    lines: Vec<String>,
}

/// Returns all answers as text, which is empty if the run has none. `filter` rewrites each line.
pub fn text(dir: &RunDir, filter: &dyn Fn(String) -> String) -> String {
    let mut text = String::new();
    for Answer { title, lines } in answers(dir, filter) {
        let _ = writeln!(text, "{title}");
        for line in lines {
            let _ = writeln!(text, "  | {line}");
        }
    }
    text
}

/// Returns the value of a summary's row that leads to the answers, if the run has any.
pub(super) fn row(dir: &RunDir) -> Option<String> {
    let mut names = Vec::from_iter(dir.read_diagnostics().into_iter().map(|diagnostic| diagnostic.name));
    names.sort();
    names.dedup();
    if names.is_empty() {
        return None;
    }
    Some(format!("{}; `ordeal show -v` prints them", printable(&names.join(", "))))
}

/// Returns the content of the pane, which is empty if the run has no diagnostics.
pub(super) fn section(dir: &RunDir, filter: &dyn Fn(String) -> String) -> Html {
    let answers = answers(dir, filter);
    html! {
        @if !answers.is_empty() {
            h2 { "Diagnostics" }
            p { "What the nodes said about their state at the end of the run." }
        }
        @for Answer { title, lines } in &answers {
            details open[lines.len() <= OPEN_LINES_MAX] {
                summary { (sentence(title)) }
                @if !lines.is_empty() {
                    pre { @for line in lines { (Text(line)) "\n" } }
                }
            }
        }
    }
}

fn answers(dir: &RunDir, filter: &dyn Fn(String) -> String) -> Vec<Answer> {
    let names = dir.names();
    let shown = |line: &str| printable(&filter(line.to_owned()).replace('\t', "    "));
    let mut diagnostics = dir.read_diagnostics();
    diagnostics.sort_by(|one, other| one.name.cmp(&other.name));
    let mut answers = Vec::new();
    for diagnostic in diagnostics {
        let mut title = format!("{} on {}", diagnostic.name, names.label(diagnostic.node));
        if diagnostic.is_cut {
            title += " (only its end)";
        }
        if let Some(error) = &diagnostic.error {
            let _ = write!(title, " failed: {}", error.replace('\n', "; "));
        }
        let lines = diagnostic.output.trim_end().lines().map(shown).collect();
        answers.push(Answer { title: shown(&title), lines });
    }
    answers
}
