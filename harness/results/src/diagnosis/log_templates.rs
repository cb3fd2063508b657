//! Tells the kinds of log lines apart: lines that differ only in their prefix, numbers and ids share a template.

pub use ordeal_base::log_line::message;
use ordeal_base::log_line::{PREFIX_BYTES_MAX, begins_message};
use ordeal_base::mask;

use crate::artifacts::LogLine;

/// Further templates are ignored, which bounds the memory.
pub const TEMPLATES_MAX: usize = 20_000;
/// The name of a thread and a logger can fill the first hundred characters of a line.
const TEMPLATE_CHARS: usize = 240;
const WARNING_LEVELS: [&str; 9] =
    ["WRN", "WARN", "WARNING", "ERR", "ERROR", "SEVERE", "CRITICAL", "FATAL", "PANIC"];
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
    line.node.as_ref()?;
    template_of(&line.text, &line.text)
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
    line.node.as_ref()?;
    kind_of(&line.text)
}

/// Like [`message_template`], for the text of a node's line.
pub(super) fn kind_of(line: &str) -> Option<String> {
    template_of(line, message(line))
}

/// Returns whether a line has the level of a warning, or a higher one.
pub(super) fn is_warning(line: &str) -> bool {
    let start = &line[..line.floor_char_boundary(PREFIX_BYTES_MAX)];
    let mut previous = "";
    for word in start.split(|letter: char| !letter.is_alphabetic()).filter(|word| !word.is_empty()) {
        // Prose has these words too, so in lower case they must begin the line or be the value of a field.
        let is_level = !word.contains(char::is_lowercase) || ["", "level", "severity"].contains(&previous);
        if is_level && WARNING_LEVELS.iter().any(|level| word.eq_ignore_ascii_case(level)) {
            return true;
        }
        previous = word;
    }
    false
}

fn template_of(line: &str, text: &str) -> Option<String> {
    if !begins_message(line) {
        return None;
    }
    Some(mask::template_within(text, TEMPLATE_CHARS)).filter(|template| !template.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_indented_line_is_a_message_only_if_it_has_a_stamp() {
        let stamped = "    2026-01-02T03:04:05.678Z [WARN]  raft: rejecting 7";
        assert_eq!(kind_of(stamped).as_deref(), Some("raft: rejecting #"));
        for line in
            ["\tat org.Peer.run(Peer.java:12)", "  File \"a.py\", line 3, in run", "   3: core::panic"]
        {
            assert_eq!(kind_of(line), None, "{line}");
        }
    }

    #[test]
    fn a_level_makes_a_warning_and_prose_does_not() {
        for line in
            ["03:04:05Z [WARN]  raft: no quorum", r#"{"level":"error","msg":"x"}"#, "panic: bad index"]
        {
            assert!(is_warning(line), "{line}");
        }
        for line in ["INFO retrying after an error", r#"{"level":"info","error":null}"#, "WARNINGS: 0"] {
            assert!(!is_warning(line), "{line}");
        }
    }
}
