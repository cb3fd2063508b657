//! Tells the kinds of log lines apart: lines that differ only in their prefix, numbers and ids share a template.

pub use ordeal_base::log_line::message;
use ordeal_base::mask;

use crate::artifacts::LogLine;

/// Further templates are ignored, which bounds the memory.
pub const TEMPLATES_MAX: usize = 20_000;
/// The name of a thread and a logger can fill the first hundred characters of a line.
const TEMPLATE_CHARS: usize = 240;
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

/// Returns the template of a line that begins a message of a node.
pub fn template(line: &LogLine) -> Option<String> {
    template_of(line, &line.text)
}

/// Returns how alarming the words of a template are.
pub fn weight(template: &str) -> f64 {
    let text = template.to_lowercase();
    let matched = WORDS.iter().find(|(words, _)| words.iter().any(|word| text.contains(word)));
    matched.map_or(0.0, |(_, weight)| *weight)
}

/// Returns whether a line speaks of dropped or damaged data, or of a crash.
pub fn is_grave(line: &str) -> bool {
    weight(line) >= WORDS[0].1
}

/// Like [`template`], for the [`message`] alone. One message may come from several threads.
pub(super) fn message_template(line: &LogLine) -> Option<String> {
    template_of(line, message(&line.text))
}

fn template_of(line: &LogLine, text: &str) -> Option<String> {
    // Indented lines continue a message, as a stack trace does.
    if line.node.is_none() || line.text.starts_with([' ', '\t']) || line.text.starts_with("--- ") {
        return None;
    }
    Some(mask::template_within(text, TEMPLATE_CHARS)).filter(|template| !template.is_empty())
}
