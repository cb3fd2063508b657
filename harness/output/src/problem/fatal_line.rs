//! Finds the line with which a program has said why it ends.
//!
//! That is rarely its last line. A server logs its reason, then that it gives up, and then its shutdown. Nor is it any
//! line with the word "error", because servers log errors that they survive. The lines near the end are therefore
//! ranked: the root of a stack trace, a fatal line, an error, and a last line without a level. A line that looks
//! unrelated, or that says only which step has failed, ranks below all others.

use std::sync::LazyLock;

use ordeal_base::log_line::{begins_message, message};
use ordeal_base::mask;
use regex_lite::Regex;

use super::signature::normalize;

/// The messages that are ranked.
const LINES_MAX: usize = 60;
/// The lines of ordinary work that may follow a fatal line, and an error. Other threads go on for a moment.
const WORK_AFTER_FATAL_MAX: usize = 10;
const WORK_AFTER_ERROR_MAX: usize = 3;
/// A program has survived a line that it also logged this many lines earlier, or more.
const SURVIVED_LINES_MIN: usize = 4;

/// Parts of words that make a line without a level an error.
const FAILURE_STEMS: [&str; 10] = [
    "error",
    "exception",
    "fail",
    "cannot",
    "can't",
    "could not",
    "unable",
    "corrupt",
    "invalid",
    "out of memory",
];
/// Parts of words that make any line fatal.
const FATAL_STEMS: [&str; 2] = ["assertion", "what():"];
/// Errors that faults cause all the time.
const NETWORK_ERRORS: [&str; 8] = [
    "connection refused",
    "connection reset",
    "connection closed",
    "connection timed out",
    "i/o timeout",
    "broken pipe",
    "no route to host",
    "unreachable",
];
const EXIT_STEMS: [&str; 5] = ["exit", "abort", "shut", "terminat", "bye"];
/// In a line that is no error, these tell of a shutdown too.
const SHUTDOWN_STEMS: [&str; 3] = ["stop", "clos", "interrupt"];
const START_STEMS: [&str; 2] = ["start", "init"];
/// Words that say nothing about a cause.
const FILLERS: &str = "a an the to of on in with and is has was will be now up down due during code status server \
                       process error err fatal ftl severe critical panic exception unexpected unrecoverable \
                       abnormally complete completed giving failed cannot unable could not";

static LEVEL: LazyLock<Regex> = LazyLock::new(|| {
    let upper =
        r"\b(TRACE|DEBUG|INFO?|NOTICE|LOG|WARN(?:ING)?|WRN|ERR(?:OR)?|SEVERE|FATAL|FTL|PANIC|CRITICAL)\b";
    let marked =
        r"(?:^|\[|level\W{1,3})(?i:(trace|debug|info|note|warn(?:ing)?|error|fatal|panic|crit(?:ical)?))\b";
    let letter = r#"^([IWEF])\d{4} |"s":"([DIWEF])"#;
    Regex::new(&[upper, marked, letter].join("|")).expect("the pattern is valid")
});
/// The summary of a stack trace is its message and its first frame.
static TRACE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^(.*), at (.*?) ?(?:\(.*\)|:\d+(?::\d+)?)$").expect("the pattern is valid")
});
/// A hexadecimal number from 10 to 15 has no decimal digit. The article `a` is followed by neither a verb nor punctuation.
static HEX_DIGIT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r" (?:[a-f]([,.;:]?$|[,.;:] | is )|[b-f]( ))").expect("the pattern is valid")
});
static PACKAGES: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(?:[a-z]\w*[./])+([A-Z])").expect("the pattern is valid"));

/// How a program has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    ExitCode,
    /// A signal strikes at any moment, so only a fatal line just before it can explain it.
    Signal,
}

impl Ending {
    /// `cause` describes an exit, as in `exit code 1` or `signal 7 (SIGBUS)`.
    pub fn of(cause: &str) -> Ending {
        if cause.contains("signal ") { Ending::Signal } else { Ending::ExitCode }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    /// A level below that of an error.
    Ordinary,
    /// No level, and no word that tells of a failure.
    Plain,
    Error,
    Fatal,
    Trace,
}

/// The content of a line, the least useful first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Content {
    /// Only that the program ends, as in `Exiting JVM with code 1`.
    Farewell,
    /// Ordinary work, an error of the network, or an error that the program has survived before.
    Noise,
    /// Only which step has failed, as in `plugin initialization aborted`.
    Step,
    Reason,
}

/// Returns the fatal line among the last `lines` of a program. If it has ended with a stack trace, the summary of that
/// must come last.
pub fn find<'a>(lines: &[&'a str], ending: Ending) -> Option<&'a str> {
    let lines = Vec::from_iter(lines.iter().copied().filter(|line| is_candidate(line)));
    let lines = &lines[lines.len().saturating_sub(LINES_MAX)..];
    let templates = Vec::from_iter(lines.iter().map(|line| mask::template(message(line))));
    let mut best = None;
    let mut work_after = 0;
    let mut is_last = true;
    for (at, &line) in lines.iter().enumerate().rev() {
        let is_trace = at + 1 == lines.len() && TRACE.is_match(line);
        let severity = if is_trace { Severity::Trace } else { severity(line) };
        let has_survived = templates[..(at + 1).saturating_sub(SURVIVED_LINES_MIN)].contains(&templates[at]);
        let content = content(line, severity, has_survived);
        if content == Content::Farewell {
            continue;
        }
        let is_near = match (severity, ending) {
            _ if content == Content::Noise && work_after > 0 => false,
            (Severity::Trace, _) => ending == Ending::ExitCode || line.starts_with("fatal error: "),
            (Severity::Fatal, Ending::ExitCode) => work_after <= WORK_AFTER_FATAL_MAX,
            (Severity::Fatal, Ending::Signal) => work_after <= WORK_AFTER_ERROR_MAX,
            (Severity::Error, Ending::ExitCode) => work_after <= WORK_AFTER_ERROR_MAX,
            (Severity::Plain, Ending::ExitCode) => is_last && content != Content::Noise,
            _ => false,
        };
        // Of equal lines the later one counts, because an unrelated error can only come before the reason.
        if is_near && best.is_none_or(|(rank, _)| (content, severity) > rank) {
            best = Some(((content, severity), line));
        }
        is_last = false;
        if severity <= Severity::Plain {
            work_after += 1;
        }
    }
    best.map(|(_, line)| line)
}

/// Reduces a fatal line to what is the same whenever its cause occurs.
pub fn symptom(line: &str) -> String {
    if let Some(trace) = TRACE.captures(line) {
        let function = PACKAGES.replace(trace[2].rsplit('/').next().unwrap_or_default(), "$1").into_owned();
        return format!("{}, at {function}", without_variables(&PACKAGES.replace(&trace[1], "$1")));
    }
    let text = message(line);
    if text.starts_with('"') {
        // These are the fields of a structured line, whose quotes do not mark values.
        let fields = text.split("\"stacktrace\"").next().unwrap_or_default();
        return without_variables(&fields.replace(['"', '{', '}'], " "));
    }
    without_variables(text)
}

fn without_variables(text: &str) -> String {
    // A path may follow a bracket or a quote, and the directory of a run differs every time.
    let text = HEX_DIGIT.replace_all(text, " 0$1$2");
    let words = text.split_whitespace().map(|word| if word.matches('/').count() > 1 { "0" } else { word });
    normalize(&Vec::from_iter(words).join(" "))
}

/// The message of an exception in C++ is indented.
fn is_candidate(line: &str) -> bool {
    line.contains(char::is_alphabetic) && (begins_message(line) || line.contains("what():"))
}

fn severity(line: &str) -> Severity {
    let text = line.to_lowercase();
    let level = LEVEL.captures(line).and_then(|found| found.iter().skip(1).flatten().next());
    match level.and_then(|level| level.as_str().to_lowercase().chars().next()) {
        Some('f' | 'p' | 'c') => Severity::Fatal,
        Some('e' | 's') | None if has_any(&text, &FATAL_STEMS) => Severity::Fatal,
        Some('e' | 's') => Severity::Error,
        Some(_) => Severity::Ordinary,
        None if has_any(&text, &FAILURE_STEMS) => Severity::Error,
        None => Severity::Plain,
    }
}

fn content(line: &str, severity: Severity, has_survived: bool) -> Content {
    let text = mask::template(message(line)).to_lowercase();
    if severity == Severity::Ordinary {
        let is_shutdown = has_any(&text, &EXIT_STEMS) || has_any(&text, &SHUTDOWN_STEMS);
        return if is_shutdown { Content::Farewell } else { Content::Noise };
    }
    if has_any(&text, &NETWORK_ERRORS) || (has_survived && severity != Severity::Trace) {
        return Content::Noise;
    }
    let clauses = text.split([',', ':', ';', ']']).flat_map(|clause| clause.split(" because "));
    clauses.map(|clause| content_of_clause(clause, severity)).max().unwrap_or(Content::Farewell)
}

fn content_of_clause(clause: &str, severity: Severity) -> Content {
    let mut words = Vec::from_iter(clause.split(|letter: char| !letter.is_alphabetic()));
    words.retain(|word| !word.is_empty() && FILLERS.split(' ').all(|filler| filler != *word));
    let has = |stems: &[&str]| words.iter().any(|word| stems.iter().any(|stem| word.starts_with(stem)));
    let tells_of_exit = has(&EXIT_STEMS) || (severity == Severity::Plain && has(&SHUTDOWN_STEMS));
    // One more word may name the program.
    if words.is_empty() || (tells_of_exit && words.len() <= 2) {
        Content::Farewell
    } else if tells_of_exit || has(&START_STEMS) {
        Content::Step
    } else {
        Content::Reason
    }
}

fn has_any(text: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| text.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `log` has a `|` between its lines.
    fn symptom_of(log: &str, ending: Ending) -> Option<String> {
        find(&Vec::from_iter(log.split('|')), ending).map(symptom)
    }

    #[test]
    fn a_hexadecimal_number_without_a_decimal_digit_is_masked_too() {
        for line in ["epoch X is less than epoch, X", "the epoch, X, is older", "a bad term X."] {
            for number in ["a", "e"] {
                assert_eq!(symptom(&line.replace('X', number)), symptom(&line.replace('X', "7")), "{line}");
            }
        }
        assert_eq!(symptom("not a log file"), "not a log file");
    }

    #[test]
    fn the_reason_is_found_among_unrelated_errors_and_a_shutdown() {
        let reasons = [
            ("cannot start: lock file exists", "cannot start: lock file exists"),
            (
                "2026-01-02 03:04:05.678 UTC [7] PANIC:  no checkpoint at 0/6007D0",
                "PANIC: no checkpoint at #",
            ),
            (
                "03:04:05 [ERROR] corrupt record in (/runs/a/log), exiting",
                "[ERROR] corrupt record in # exiting",
            ),
            ("F0105 10:00:00.1 7 db.go:9] bad magic", "# bad magic"),
            (
                "server: log.c:7: append: Assertion `n > 0' failed.",
                "server: # append: Assertion `n > # failed.",
            ),
            (
                r#"{"level":"fatal","msg":"no WAL","error":"bad crc","stacktrace":"main.go:7"}"#,
                "no WAL , error : bad crc ,",
            ),
        ];
        let befores =
            ["up", "IO error: Connection refused (os error 111)", "ERROR the metrics file is read-only"];
        let afters = [
            "",
            "INFO stopping the workers|INFO closing the database|INFO flushing|INFO shutdown complete",
            "ERROR Unexpected exception, exiting abnormally|ERROR Exiting JVM with code 14|--- n1 has ended ---",
            "[ERROR] Plugin initialization aborted|[ERROR] Failed to start the engine|[ERROR] Aborting",
            "ERROR send to n2: connection reset by peer|bye",
        ];
        for (line, expected) in reasons {
            for log in
                befores.iter().flat_map(|before| afters.map(|after| format!("{before}|{line}|{after}")))
            {
                assert_eq!(symptom_of(&log, Ending::ExitCode).as_deref(), Some(expected), "{log}");
            }
        }
    }

    #[test]
    fn a_trace_is_signed_by_its_root_exception_and_function() {
        for (summary, expected) in [
            (
                "java.io.IOException: No snapshot found, at org.apache.zk.SnapLog.restore(SnapLog.java:290)",
                "IOException: No snapshot found, at SnapLog.restore",
            ),
            ("KeyError: 'order', at load (log.py:4)", "KeyError: 'order', at load"),
            ("Error: entry 7 is torn, at /app/a.js:2:9", "Error: entry # is torn, at a.js"),
        ] {
            let log = format!("ERROR Unable to load the database|ERROR Exiting JVM with code 1|{summary}");
            assert_eq!(symptom_of(&log, Ending::ExitCode).as_deref(), Some(expected));
        }
        let handled = "java.net.ConnectException: Connection refused, at a.Peer.connect(Peer.java:1)";
        let log = format!("ERROR the epoch is too old|{handled}");
        assert_eq!(symptom_of(&log, Ending::ExitCode).as_deref(), Some("ERROR the epoch is too old"));
    }

    #[test]
    fn a_line_that_the_program_has_outlived_explains_nothing() {
        for (log, ending, expected) in [
            ("IO error: Connection refused|INFO starting the workers", Ending::ExitCode, None),
            ("ERROR no quorum|INFO a|INFO b|INFO c|INFO d", Ending::ExitCode, None),
            ("tick|a|b|c|tick", Ending::ExitCode, None),
            ("ERROR Exiting JVM with code 1", Ending::ExitCode, None),
            ("ERROR no quorum|the manifest is old", Ending::Signal, None),
            ("ERROR no quorum|FATAL: out of memory", Ending::Signal, Some("FATAL: out of memory")),
            ("up|the manifest is too old", Ending::ExitCode, Some("the manifest is too old")),
            ("FATAL: db: connection refused", Ending::ExitCode, Some("FATAL: db: connection refused")),
        ] {
            assert_eq!(symptom_of(log, ending).as_deref(), expected, "{log}");
        }
    }
}
