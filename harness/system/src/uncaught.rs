//! Recognizes the report with which a language's runtime ends a thread because of an error that nothing has caught.
//!
//! Servers also log the traces of errors that they handle, so a trace alone means nothing. A report starts with a
//! *header*, a line that only the runtime or a handler of uncaught errors prints. Go, Node.js and .NET have none,
//! because such an error ends the whole process.

use std::sync::LazyLock;

use ordeal_base::text::printable;
use ordeal_history::display::shortened;
use regex_lite::Regex;

use super::stack_trace;

/// Every header has one of these, so a log without them need not be read line by line.
pub const HEADER_WORDS: [&str; 6] = [
    "xception in thread",
    "in thread started by",
    "exception was never retrieved",
    "panicked at ",
    "terminated with exception",
    "terminated abnormally: ",
];
/// The most lines of a report that are read.
pub const REPORT_LINES_MAX: usize = 200;
/// The lines between a header and its first frame, for a long message or the output of other threads.
const GAP_LINES_MAX: usize = 10;
const NAME_CHARS_MAX: usize = 40;
const ERROR_CHARS_MAX: usize = 300;
/// The errors of a connection that either side has closed, in lower case.
const CLOSED_CONNECTION: [&str; 4] =
    ["connection reset", "broken pipe", "bad file descriptor", "socket closed"];
/// The beginnings of the names that runtimes give to threads which have none.
const DEFAULT_NAMES: [&str; 2] = ["Thread-", "<unnamed>"];

/// The start of Python's traceback, and of the line that ends it.
const TRACEBACK: &str = "Traceback (most recent call last):";
static PYTHON_ERROR: LazyLock<Regex> = LazyLock::new(|| pattern(r"^(\w+(\.\w+)+|[A-Z_]\w*[a-z]\w*)(: |$)"));

/// The headers. `name` captures the name of the thread, and `error` the start of its error.
static HEADERS: LazyLock<Vec<(Regex, Runtime)>> = LazyLock::new(|| {
    let headers = [
        (r#"Exception in thread "(?<name>[^"]*)" (?<error>.*)"#, Runtime::Java),
        (r"Exception in thread Thread\[(?<name>[^\]]*)\]", Runtime::Java),
        (r#"[Uu]ncaught exception in thread ['"\[]?(?<name>[^'"\]]*)"#, Runtime::Java),
        (r"^Exception in thread (?<name>.*):$", Runtime::Python),
        (r"^(Exception ignored|Unhandled exception) in thread started by", Runtime::Python),
        (r"Task exception was never retrieved$", Runtime::Asyncio),
        (r"thread '(?<name>[^']*)' (\(\d+\) )?panicked at ", Runtime::Rust),
        (r"#<Thread:0x[0-9a-f]+(@(?<name>\S+))?.*> terminated with exception", Runtime::Ruby),
        (r"^Thread (?<name>\d+) terminated abnormally: (?<error>.*)", Runtime::Perl),
    ];
    headers.into_iter().map(|(text, runtime)| (pattern(text), runtime)).collect()
});

/// A report of an uncaught error. Its texts are safe for a terminal.
#[derive(Debug, PartialEq, Eq)]
pub struct Uncaught {
    /// The thread or task that has died, such as `thread "raft"`.
    pub subject: String,
    /// The error and the frame that raised it.
    pub error: String,
    /// The lines of the report.
    pub lines: Vec<String>,
    /// Whether a thread without a name has only lost its connection. Many servers start one for each.
    pub has_ended_with_connection: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Runtime {
    Java,
    Python,
    Asyncio,
    Rust,
    Ruby,
    Perl,
}

/// Returns whether a report may start with this line.
pub fn may_be_header(line: &str) -> bool {
    HEADER_WORDS.iter().any(|words| line.contains(words))
}

/// Reads the report that starts at the first of `lines`, if one does. Unrelated lines may follow it.
pub fn read(lines: &[&str]) -> Option<Uncaught> {
    let (&header, rest) = lines.split_first()?;
    let (found, runtime) =
        HEADERS.iter().find_map(|(regex, runtime)| Some((regex.captures(header)?, *runtime)))?;
    let first_error = found.name("error").map(|error| error.as_str());
    let body = match runtime {
        Runtime::Java => java_trace(rest)?,
        Runtime::Python | Runtime::Asyncio => python_trace(rest)?,
        Runtime::Rust | Runtime::Ruby => message_and_frames(rest),
        Runtime::Perl => Vec::new(),
    };
    let summary_after = |first: Option<&str>| {
        stack_trace::summary(&Vec::from_iter(first.into_iter().chain(body.iter().copied())).join("\n"))
    };
    let error = match runtime {
        Runtime::Java => summary_after(first_error)?,
        Runtime::Python | Runtime::Asyncio => summary_after(None)?,
        Runtime::Rust => summary_after(Some(header))?,
        // These name the frame in their message.
        Runtime::Ruby => printable(&shortened(body.first()?, ERROR_CHARS_MAX)),
        Runtime::Perl => printable(&shortened(first_error?, ERROR_CHARS_MAX)),
    };
    let subject = match found.name("name") {
        Some(name) => format!("thread \"{}\"", printable(&shortened(name.as_str(), NAME_CHARS_MAX))),
        None if runtime == Runtime::Asyncio => "a task".to_owned(),
        None => "a thread".to_owned(),
    };
    let lines = std::iter::once(header).chain(body).map(printable).collect();
    let is_default = |name: &str| DEFAULT_NAMES.iter().any(|start| name.starts_with(start));
    let has_ended_with_connection = found.name("name").is_none_or(|name| is_default(name.as_str()))
        && CLOSED_CONNECTION.iter().any(|words| error.to_lowercase().contains(words));
    Some(Uncaught { subject, error, lines, has_ended_with_connection })
}

/// Returns the rest of the message, the frames and the causes.
fn java_trace<'a>(lines: &[&'a str]) -> Option<Vec<&'a str>> {
    let is_frame = |line: &&str| is_indented(line) && line.trim_start().starts_with("at ");
    let first_frame = lines.iter().take(GAP_LINES_MAX).position(is_frame)?;
    let is_part = |line: &&&str| is_indented(line) || line.starts_with("Caused by: ");
    let frames = lines[first_frame..].iter().take_while(is_part).count();
    Some(lines[..first_frame + frames].to_vec())
}

/// Returns the last traceback of a chain, whose error is the one that was not caught. Python prints it line by line, so
/// the output of other threads may lie in between.
fn python_trace<'a>(lines: &[&'a str]) -> Option<Vec<&'a str>> {
    let start = lines.iter().take(GAP_LINES_MAX).position(|line| line.ends_with(TRACEBACK))?;
    let end = (start + 1..lines.len()).find(|&at| PYTHON_ERROR.is_match(lines[at]))?;
    let rest = &lines[end + 1..];
    let is_link =
        |line: &&str| line.starts_with("During handling of") || line.starts_with("The above exception");
    if let Some(link) =
        rest.iter().take(GAP_LINES_MAX).take_while(|line| !line.ends_with(TRACEBACK)).position(is_link)
        && let Some(later) = python_trace(&rest[link..])
    {
        return Some(later);
    }
    let frames = lines[start..end].iter().copied().filter(|line| is_indented(line));
    Some(std::iter::once(TRACEBACK).chain(frames).chain([lines[end]]).collect())
}

fn message_and_frames<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    let is_part = |line: &&&str| is_indented(line) || **line == "stack backtrace:";
    let frames = lines.iter().skip(1).take_while(is_part);
    lines.first().into_iter().chain(frames).copied().collect()
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(report: &str) -> Option<String> {
        let text = format!("{report}\n{}", "INFO: serving\n".repeat(150));
        let lines = Vec::from_iter(text.lines());
        let uncaught = read(&lines)?;
        assert!(may_be_header(lines[0]), "{report}");
        Some(format!("{}: {}", uncaught.subject, uncaught.error))
    }

    #[test]
    fn each_runtime_has_its_report() {
        let traceback =
            "Traceback (most recent call last):\n  File \"/app/raft.py\", line 7, in tick\n    step()";
        let python = |subject: &str, error: &str| format!("{subject}: {error}, at tick (raft.py:7)");
        let cases = [
            (
                format!("Exception in thread Thread-1 (tick):\n{traceback}\nINFO: a request\nKeyError: 3"),
                python("thread \"Thread-1 (tick)\"", "KeyError: 3"),
            ),
            (
                format!(
                    "Exception in thread raft:\n{traceback}\nKeyError: 3\n\n\
                     During handling of the above exception, another exception occurred:\n\n{traceback}\nqueue.Empty"
                ),
                python("thread \"raft\"", "queue.Empty"),
            ),
            (
                format!("Exception ignored in thread started by: <function tick>\n{traceback}\nOSError: \x1b"),
                python("a thread", "OSError: \\u001b"),
            ),
            (
                format!("ERROR:asyncio:Task exception was never retrieved\nfuture: <Task>\n{traceback}\nKeyError: 3"),
                python("a task", "KeyError: 3"),
            ),
            (
                "Exception in thread \"sync-1\" java.lang.IllegalStateException: closed\n\tat a.Log.sync(Log.java:9)"
                    .to_owned(),
                "thread \"sync-1\": java.lang.IllegalStateException: closed, at a.Log.sync(Log.java:9)".to_owned(),
            ),
            (
                "ERROR Uncaught exception in thread 'io': (a.Thread)\njava.lang.Error: x\n\tat a.B.c(B.java:1)\n\
                 Caused by: java.io.IOException: full\n\tat a.Log.add(Log.java:4)\n\t... 1 more"
                    .to_owned(),
                "thread \"io\": java.io.IOException: full, at a.Log.add(Log.java:4)".to_owned(),
            ),
            (
                "thread 'wal' (17) panicked at src/wal.rs:7:1:\nentry 5 is torn\nnote: run with".to_owned(),
                "thread \"wal\": entry 5 is torn, at src/wal.rs:7:1".to_owned(),
            ),
            (
                "#<Thread:0x00007f a.rb:2 run> terminated with exception (report_on_exception is true):\n\
                 a.rb:3:in `tick': no term (RuntimeError)\n\tfrom a.rb:2:in `block in <main>'"
                    .to_owned(),
                "a thread: a.rb:3:in `tick': no term (RuntimeError)".to_owned(),
            ),
            (
                "Thread 1 terminated abnormally: no term at a.pl line 3.".to_owned(),
                "thread \"1\": no term at a.pl line 3.".to_owned(),
            ),
        ];
        for (report, expected) in cases {
            assert_eq!(described(&report), Some(expected), "{report}");
        }
    }

    #[test]
    fn a_handled_error_is_no_report() {
        let traceback = "Traceback (most recent call last):\n  File \"a.py\", line 9, in f\nOSError: reset";
        for handled in [
            traceback,
            &format!("ERROR:root:Exception in thread pool:\n{traceback}"),
            &format!("Exception occurred during processing of request from ('::1', 7)\n{traceback}"),
            "WARN Exception in thread pool, retrying\njava.io.IOException: reset\n\tat a.B.c(B.java:1)",
            "http: panic serving 10.0.0.1:7: nil map\ngoroutine 7 [running]:\nmain.f()\n\t/a.go:1",
            "Exception in thread raft:",
            "Exception in thread \"main\" is what Java prints",
        ] {
            assert_eq!(described(handled), None, "{handled}");
        }
    }
}
