//! Finds the log lines of a time window whose templates are rare in the rest of the run.

use std::collections::HashMap;

use crate::artifacts::{LogLine, RareLine};
use crate::mask;

/// The lines that are reported.
const LINES_MAX: usize = 8;
/// Further templates are ignored, which bounds the memory.
pub(crate) const TEMPLATES_MAX: usize = 20_000;
/// The name of a thread and a logger can fill the first hundred characters of a line.
const TEMPLATE_CHARS: usize = 240;
const TEXT_CHARS_MAX: usize = 1_000;
/// A template with more lines outside the window is not rare.
const OUTSIDE_MAX: u64 = 12;
/// One event often logs many lines. Of those that lie this close on one node, two are reported.
const BURST_LINES: u64 = 30;
/// Parts of words with which servers say that they drop or rewrite data, that they repair it, or that something failed.
const WORDS: [(&[&str], f64); 3] = [
    (
        &[
            "trunc",
            "corrupt",
            "rollback",
            "roll back",
            "rolling back",
            "discard",
            "mismatch",
            "diverg",
            "panic",
            "fatal",
        ],
        3.0,
    ),
    (
        &[
            "snapshot",
            "conflict",
            "overwrit",
            "recover",
            "checksum",
            "assert",
            "traceback",
            "epoch",
            "resync",
        ],
        1.5,
    ),
    (&["warn", "error", "fail", "exception"], 0.5),
];

#[derive(Default)]
struct Template {
    inside: u64,
    outside: u64,
    /// Its first line in the window.
    first: Option<LogLine>,
}

/// Returns the rare lines of a window, in order. Lines without a time all count as inside.
pub(super) fn rare_lines(
    lines: impl Iterator<Item = LogLine>,
    (from_ns, until_ns): (u64, u64),
) -> Vec<RareLine> {
    let mut templates = HashMap::<String, Template>::new();
    for mut line in lines {
        let Some(template) = template(&line) else { continue };
        if templates.len() >= TEMPLATES_MAX && !templates.contains_key(&template) {
            continue;
        }
        let template = templates.entry(template).or_default();
        if line.at_ns.is_some_and(|at_ns| !(from_ns..=until_ns).contains(&at_ns)) {
            template.outside += 1;
            continue;
        }
        template.inside += 1;
        template.first.get_or_insert_with(|| {
            line.text = line.text.chars().take(TEXT_CHARS_MAX).collect();
            line
        });
    }
    let rare = templates.into_iter().filter(|(_, template)| template.outside <= OUTSIDE_MAX);
    let mut ranked = Vec::from_iter(rare.filter_map(|(text, Template { inside, outside, first })| {
        let score = weight(&text) - (outside as f64).ln_1p() - (inside as f64).ln() / 2.0;
        Some((score, RareLine { line: first?, count: inside + outside }))
    }));
    let order = |rare: &RareLine| (rare.line.at_ns, rare.line.node.clone(), rare.line.number);
    ranked.sort_by(|one, other| other.0.total_cmp(&one.0).then_with(|| order(&other.1).cmp(&order(&one.1))));
    let mut chosen: Vec<RareLine> = Vec::new();
    for (_, rare) in ranked {
        let is_near = |it: &&RareLine| it.line.distance(&rare.line).is_some_and(|lines| lines < BURST_LINES);
        if chosen.len() < LINES_MAX && chosen.iter().filter(is_near).count() < 2 {
            chosen.push(rare);
        }
    }
    chosen.sort_by_key(order);
    chosen
}

/// Returns the template of a line that begins a message of a node.
pub(crate) fn template(line: &LogLine) -> Option<String> {
    // Indented lines continue a message, as a stack trace does.
    if line.node.is_none() || line.text.starts_with([' ', '\t']) || line.text.starts_with("--- ") {
        return None;
    }
    Some(mask::template_within(&line.text, TEMPLATE_CHARS)).filter(|template| !template.is_empty())
}

/// Returns how alarming the words of a template are.
pub(crate) fn weight(template: &str) -> f64 {
    let text = template.to_lowercase();
    let matched = WORDS.iter().find(|(words, _)| words.iter().any(|word| text.contains(word)));
    matched.map_or(0.0, |(_, weight)| *weight)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rare_line_of_the_window_is_found_among_common_ones_and_a_burst() {
        let line = |at_ns: u64, text: String| LogLine {
            node: Some("n1".into()),
            number: at_ns,
            ..LogLine::new(at_ns, text)
        };
        let lines = (0..1_000).map(|at| match at {
            5 => line(at, "only before the window".to_owned()),
            500..520 => line(at, format!("setting {}", "x".repeat((at - 499).try_into().unwrap()))),
            600 => line(at, "truncating the log to 17".to_owned()),
            601 => line(at, "\tat a stack frame".to_owned()),
            _ => line(at, format!("error {at} of a common kind")),
        });
        let found =
            Vec::from_iter(rare_lines(lines, (400, 700)).iter().map(|rare| (rare.line.number, rare.count)));
        assert_eq!(found, [(518, 1), (519, 1), (600, 1)]);
    }
}
