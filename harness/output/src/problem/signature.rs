//! Signatures, by which a night groups the problems of its runs.
//!
//! A signature names the symptom and leaves out what varies between runs: nodes, keys, numbers, paths, secrets,
//! the workload and the faults. It also leaves out line numbers, so that it survives edits to the system under
//! test, unless nothing else tells two causes apart. Configuration files refer to signatures, so one that changes keeps
//! its old form as an alias.

use ordeal_base::text::{head, one_line};
use regex_lite::Regex;

use super::fatal_line::{self, Ending};
use crate::exit::Cause;

/// Ends the signature of a violation that lost data. The other effects have anomalies of their own names.
const LOST: &str = ", lost for good";
const SIGNATURE_CHARS_MAX: usize = 160;
/// The beginnings of the messages that Rust and Go give to panics, wherever they happen.
const STOCK_PANICS: [&str; 9] = [
    "called `Option::unwrap()`",
    "called `Result::unwrap()`",
    "explicit panic",
    "index out of bounds",
    "range end index",
    "range start index",
    "attempt to ",
    "internal error: entered unreachable code",
    "panic: runtime error: ",
];

pub fn signature(cause: Cause, symptom: &str) -> String {
    head(&one_line(&format!("{}: {symptom}", class_of(cause))), SIGNATURE_CHARS_MAX)
}

/// Returns the cause that the class of a signature stands for.
pub fn cause_of(signature: &str) -> Option<Cause> {
    let (class, _) = signature.split_once(": ")?;
    Cause::BY_RANK
        .into_iter()
        .filter(|cause| *cause != Cause::Interrupted)
        .find(|cause| class_of(*cause) == class)
}

fn class_of(cause: Cause) -> &'static str {
    match cause {
        Cause::NotLinearizable => "violation",
        Cause::Cluster => "cluster failure",
        Cause::Requirement => "requirement missed",
        Cause::Availability => "availability limit",
        Cause::Undecided => "unknown verdict",
        Cause::OwnBug => "internal error",
        _ => "set-up error",
    }
}

/// Returns a signature without its class.
pub fn symptom_of(signature: &str) -> &str {
    signature.split_once(": ").map_or(signature, |(_, symptom)| symptom)
}

/// Returns the symptom of an anomaly whose data is lost.
pub fn with_loss(anomaly: &str) -> String {
    format!("{anomaly}{LOST}")
}

/// Returns the signature without what [`with_loss`] has added, if it is that of a loss.
pub fn without_loss(signature: &str) -> Option<&str> {
    signature.strip_suffix(LOST)
}

/// Like [`normalize`], and also masks quoted strings and collections as most languages print them.
pub fn without_values(reason: &str) -> String {
    let values = Regex::new(r#""[^"]*"|\B'[^']*'|\[[^\]]*\]|\{[^}]*\}"#).expect("the pattern is valid");
    normalize(&values.replace_all(reason, "0"))
}

/// Returns the symptom of a node that has exited for this `cause`. `output` is the end of its log, and then the summary
/// of its stack trace. One bug can end with several exit codes, so the code counts only if nothing else is known.
pub fn exit_symptom(cause: &str, output: &str) -> String {
    match fatal_line::find(&Vec::from_iter(output.lines()), Ending::of(cause)) {
        Some(line) => format!("a node exited: {}", fatal_line::symptom(line)),
        None => format!("a node exited, {cause}"),
    }
}

/// Returns what earlier releases added to the signature of an exit. `[[known]]` entries have the ids of those.
pub fn former_exit_reason(stderr_tail: &[String]) -> String {
    let is_fatal =
        |line: &&String| ["fatal", "error", "assert"].iter().any(|word| line.to_lowercase().contains(word));
    let line = stderr_tail.iter().rev().take(3).find(is_fatal).map(|line| format!(": {}", normalize(line)));
    let exception = stderr_tail.iter().rev().find_map(|line| {
        let (_, class) = line.trim_start_matches("Caused by: ").split(':').next()?.rsplit_once('.')?;
        (class.ends_with("Exception") && class.chars().all(char::is_alphanumeric))
            .then(|| format!(" ({class})"))
    });
    line.unwrap_or_default() + &exception.unwrap_or_default()
}

/// Finds the first Rust or Go panic.
pub fn panic_site(log: &str) -> Option<String> {
    let mut lines = log.lines();
    while let Some(line) = lines.next() {
        if let Some((_, location)) = line.split_once("panicked at ") {
            let file = location.split(':').next().unwrap_or_default();
            let file = file.rsplit_once("src/").map_or(file, |(_, inside)| inside);
            return Some(format!("panic in {file}: {}", normalize(lines.next().unwrap_or_default())));
        }
        if line.starts_with("panic: ") {
            return Some(normalize(line));
        }
    }
    None
}

/// Returns a symptom with what tells it from other causes of the same words, if its fatal `line` has that: the place of a
/// panic whose message is the language's own, or a bare error code. `line` may be the summary of a stack trace.
pub fn distinguished(symptom: &str, line: &str) -> String {
    let place =
        Regex::new(r", at (?:(?:\S*/)?([^\s/]+\.rs:\d+)|(?:\S*/)?(\S+) \()").expect("the pattern is valid");
    let code = Regex::new(r"(?i)(os )?\b(?:error|errno|code|rc)[ =:(#]+(-?\d{1,5})\)?\.?$")
        .expect("the pattern is valid");
    if STOCK_PANICS.iter().any(|message| line.starts_with(message))
        && let Some(found) = place.captures(line).and_then(|found| found.get(1).or(found.get(2)))
        && !symptom.ends_with(found.as_str())
    {
        return format!("{symptom} (at {})", found.as_str());
    }
    match code.captures(line) {
        // The words of the operating system's errors differ anyway.
        Some(found) if found.get(1).is_none() => format!("{symptom} (code {})", &found[2]),
        _ => symptom.to_owned(),
    }
}

/// Replaces each sequence of variable words in the first line with one `#`.
pub fn normalize(text: &str) -> String {
    let is_variable = |word: &str| {
        word.contains(|c: char| c.is_ascii_digit()) || word.starts_with('/') || word.starts_with('"')
    };
    let words = text.lines().next().unwrap_or_default().split_whitespace();
    let mut words: Vec<&str> = words.map(|word| if is_variable(word) { "#" } else { word }).collect();
    words.dedup();
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_ignore_what_varies_between_runs() {
        assert_eq!(normalize("n2 and n3 both lead g1 in term 5"), "# and # both lead # in term #");
        assert_eq!(normalize("kill n1, n2: /a/b is gone\nhint: x"), normalize("kill n3: /c is gone"));
        for (log, expected) in [
            (
                "ok\nthread 'main' (7) panicked at node/src/raft/log.rs:81:9:\nentry 17 is committed\nnote: x",
                Some("panic in raft/log.rs: entry # is committed"),
            ),
            ("panic: tocommit(9) is out of range\n\ngoroutine 1", Some("panic: # is out of range")),
            ("no panic here", None),
        ] {
            assert_eq!(panic_site(log).as_deref(), expected);
        }
    }

    #[test]
    fn causes_with_the_same_words_are_told_apart() {
        for (line, expected) in [
            ("called `Option::unwrap()` on a `None` value, at src/raft.rs:40:9", "s (at raft.rs:40)"),
            (
                "panic: runtime error: index out of range [3], at a.io/db/wal.(*Log).Read (log.go:7)",
                "s (at wal.(*Log).Read)",
            ),
            ("entry 5 is torn, at src/raft.rs:40:9", "s"),
            ("FATAL sqlite error 11", "s (code 11)"),
            ("cannot open the database (code: 5).", "s (code 5)"),
            ("cannot sync: No space left on device (os error 28)", "s"),
            ("error 5 in entry 17", "s"),
        ] {
            assert_eq!(distinguished("s", line), expected);
        }
    }

    #[test]
    fn the_former_signature_of_a_jvm_has_its_exception() {
        let reason = |exception: &str| {
            former_exit_reason(
                &[exception, "    at a.B.c(B.java:1)", "ERROR Exiting with code 1"].map(str::to_owned),
            )
        };
        assert_eq!(reason("java.io.EOFException"), ": ERROR Exiting with code # (EOFException)");
        assert_eq!(
            reason("Caused by: java.io.IOException: no log.7"),
            ": ERROR Exiting with code # (IOException)"
        );
        assert_eq!(reason("closed"), ": ERROR Exiting with code #");
    }

    #[test]
    fn the_reason_of_a_checker_loses_its_values() {
        assert_eq!(
            without_values("c1 didn't find 'a b' in ['x', 'y'] or {k: v}"),
            "# didn't find # in # or #"
        );
    }
}
