//! Sums up the stack trace with which a program in Go, Rust, Java, Node.js or Python has ended.
//!
//! The last line of a trace says little: it is the outermost frame, another goroutine or the version of Node.js. The
//! summary is one line with the message and the first frame, which is the one that raised the error. Frames of the
//! language's runtime are skipped. Servers also log traces of errors that they handle, so a trace counts only if few
//! lines follow it.

use ordeal_base::text::printable;
use ordeal_history::display::shortened;

/// Leaves room for the frame in a quoted line.
const MESSAGE_CHARS_MAX: usize = 220;
/// The lines that may follow a trace. A Rust program ends only when its other threads have noticed a panic, and a Java
/// server logs its shutdown.
const RUST_LINES_AFTER_MAX: usize = 100;
const JAVA_LINES_AFTER_MAX: usize = 40;
const SCRIPT_LINES_AFTER_MAX: usize = 3;
/// The lines that a message may have.
const MESSAGE_LINES_MAX: usize = 10;
/// The frames among which a logging library's own are looked for.
const GO_LOGGER_FRAMES_MAX: usize = 10;

/// Returns the message and the first frame of the trace at the end of `output`, safe for a terminal.
#[must_use]
pub fn summary(output: &str) -> Option<String> {
    let is_text = |line: &&str| !line.is_empty();
    let lines = Vec::from_iter(output.lines().map(str::trim_end).filter(is_text));
    let traces = [go(&lines), rust(&lines), java_or_node(&lines), python(&lines)];
    let trace = traces.into_iter().flatten().max_by_key(|trace| trace.position)?;
    let message = shortened(trace.message.trim(), MESSAGE_CHARS_MAX);
    Some(printable(&format!("{message}, at {}", trace.frame)))
}

struct Trace<'a> {
    /// The index of one of its lines.
    position: usize,
    message: &'a str,
    frame: String,
}

/// The message precedes the stack of the failing goroutine. A frame is a call, and its file on the next line.
fn go<'a>(lines: &[&'a str]) -> Option<Trace<'a>> {
    let is_message = |line: &&str| ["panic: ", "fatal error: "].iter().any(|start| line.starts_with(start));
    let position = lines.iter().rposition(is_message)?;
    let stack = position + lines[position..].iter().position(|line| line.starts_with("goroutine "))?;
    let mut frames = Vec::new();
    for pair in lines[stack + 1..].windows(2).take_while(|pair| !pair[0].starts_with("goroutine ")) {
        if !is_indented(pair[0]) && is_indented(pair[1]) {
            let function = pair[0].rsplit_once('(').map_or(pair[0], |(function, _)| function);
            frames.push((function, pair[1].split(" +0x").next().unwrap_or_default().trim()));
        }
    }
    // A logger panics on behalf of its caller.
    let raises = |(function, _): &(&str, &str)| {
        let name = function.rsplit('.').next().unwrap_or_default();
        name == "panic" || name.starts_with("Panic")
    };
    let first = frames.iter().take(GO_LOGGER_FRAMES_MAX).rposition(raises).map_or(0, |at| at + 1);
    let is_own = |(function, _): &&(&str, &str)| {
        !["runtime.", "internal/", "sync."].iter().any(|package| function.starts_with(package))
    };
    let (function, file) = frames[first..].iter().find(is_own).or(frames.first())?;
    let frame = format!("{} ({})", file_name(function), file_name(file));
    Some(Trace { position, message: lines[position], frame })
}

/// The message is on the line after the location. The first panic is the cause of any others.
fn rust<'a>(lines: &[&'a str]) -> Option<Trace<'a>> {
    let from_end = lines.iter().enumerate().rev().filter(|(_, line)| !is_indented(line));
    let panics = from_end.take(RUST_LINES_AFTER_MAX).filter_map(|(position, line)| {
        let location = line.split_once("panicked at ")?.1;
        // Before Rust 1.73, the message was in quotes on the same line.
        let (message, frame) = match location.strip_prefix('\'') {
            Some(rest) => rest.rsplit_once("', ")?,
            None => (*lines.get(position + 1)?, location.trim_end_matches(':')),
        };
        Some(Trace { position, message, frame: frame.to_owned() })
    });
    panics.last()
}

/// Both print the message and then indented frames. The last such block in Java is the innermost cause.
fn java_or_node<'a>(lines: &[&'a str]) -> Option<Trace<'a>> {
    let frame_of = |line: &&'a str| line.trim_start().strip_prefix("at ").filter(|_| is_indented(line));
    let starts_block = |pair: &[&'a str]| !is_indented(pair[0]) && frame_of(&pair[1]).is_some();
    let position = lines.windows(2).rposition(starts_block)?;
    let frames = Vec::from_iter(lines[position + 1..].iter().map_while(frame_of));
    let is_java =
        frames.iter().any(|frame| [".java:", ".kt:", ".scala:"].iter().any(|it| frame.contains(it)));
    let lines_after_max = if is_java { JAVA_LINES_AFTER_MAX } else { SCRIPT_LINES_AFTER_MAX };
    if lines_after(lines, position) > lines_after_max {
        return None;
    }
    let names_error = |line: &&&str| ["Exception", "Error"].iter().any(|word| line.contains(word));
    let before = lines[..=position].iter().rev().take(MESSAGE_LINES_MAX);
    let message = before.take_while(|line| !is_indented(line)).find(names_error).unwrap_or(&lines[position]);
    let is_own = |frame: &&&str| {
        !frame.contains("node:") && !["java.", "jdk.", "sun."].iter().any(|start| frame.starts_with(start))
    };
    let frame = frames.iter().find(is_own).or(frames.first())?.trim_end_matches(" {");
    Some(Trace { position, message: message.trim_start_matches("Caused by: "), frame: frame.to_owned() })
}

/// The frames precede the message, and the last one has raised it.
fn python<'a>(lines: &[&'a str]) -> Option<Trace<'a>> {
    let start = lines.iter().rposition(|line| line.ends_with("Traceback (most recent call last):"))?;
    let position = (start + 1..lines.len()).find(|&at| !is_indented(lines[at]))?;
    if lines_after(lines, position) > SCRIPT_LINES_AFTER_MAX {
        return None;
    }
    let frame = lines[start..position].iter().rev().find_map(|line| {
        let (file, rest) = line.trim_start().strip_prefix("File \"")?.split_once("\", line ")?;
        let (number, function) = rest.split_once(", in ")?;
        Some(format!("{function} ({}:{number})", file_name(file)))
    })?;
    Some(Trace { position, message: lines[position], frame })
}

/// Counts the lines after a message that are not part of its trace. Node.js adds the error's fields and its version.
fn lines_after(lines: &[&str], position: usize) -> usize {
    let is_part = |line: &str| is_indented(line) || line == "}" || line.starts_with("Node.js v");
    lines[position + 1..].iter().filter(|line| !is_part(line)).count()
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_has_the_message_and_the_first_frame() {
        let goroutines = "goroutine 9 [select]:\nmain.idle()\n\t/src/idle.go:1 +0x1\n\n".repeat(500);
        let cases = [
            (
                format!(
                    "up\npanic: nil map\n[signal SIGSEGV]\n\ngoroutine 7 [running]:\nruntime.mapassign(0x0)\n\
                     \t/go/map.go:5 +0x1\nshop/orders.(*Cart).add({{0x0, 0x1}})\n\t/src/shop/orders.go:31 +0xa1\n\
                     main.main()\n\t/src/main.go:2 +0x2\n\n{goroutines}"
                ),
                "panic: nil map, at orders.(*Cart).add (orders.go:31)",
            ),
            (
                "panic: out of range\n\ngoroutine 1 [running]:\nlog/core.(*Entry).Write(0x1)\n\t/core.go:1 +0x1\n\
                 log.(*Logger).Panicf(0x1)\n\t/log.go:2 +0x1\nraft.commitTo(...)\n\t/raft/log.go:3"
                    .to_owned(),
                "panic: out of range, at raft.commitTo (log.go:3)",
            ),
            (
                "thread 'wal' panicked at src/wal.rs:7:1:\nentry 5 is torn\nstack backtrace:\n   0: wal::read\n\
                 \x20            at ./src/wal.rs:7:1\nthread 'main' panicked at src/main.rs:1:1:\npoisoned"
                    .to_owned(),
                "entry 5 is torn, at src/wal.rs:7:1",
            ),
            ("thread 'main' panicked at 'torn', src/wal.rs:7:1\nnote: x".to_owned(), "torn, at src/wal.rs:7:1"),
            (
                "Exception in thread \"main\" java.lang.RuntimeException: no start\n\tat a.Main.main(Main.java:3)\n\
                 Caused by: java.io.IOException: no log\nin /data\n\tat java.base/java.io.File.open(File.java:1)\n\
                 \tat a.Log.open(Log.java:9)\n\t... 1 more\nERROR Exiting with code 1"
                    .to_owned(),
                "java.io.IOException: no log, at a.Log.open(Log.java:9)",
            ),
            (
                "/app/a.js:2\n  throw e\n  ^\n\nError: ENOENT: open 'x'\n    at Object.openSync (node:fs:573:18)\n\
                 \x20   at load (/app/a.js:2:9) {\n  errno: -2\n}\n\nNode.js v20.20.2"
                    .to_owned(),
                "Error: ENOENT: open 'x', at load (/app/a.js:2:9)",
            ),
            (
                "Traceback (most recent call last):\n  File \"/app/a.py\", line 9, in <module>\n    load()\n\
                 \x20 File \"/app/log.py\", line 4, in load\n    state['x']\nKeyError: 'x\x1b'"
                    .to_owned(),
                "KeyError: 'x\\u001b', at load (log.py:4)",
            ),
        ];
        for (output, expected) in cases {
            assert_eq!(summary(&output).as_deref(), Some(expected), "{output}");
        }
    }

    #[test]
    fn a_handled_error_and_a_fragment_are_no_trace() {
        let later = "serving\n".repeat(200);
        for handled in [
            "Traceback (most recent call last):\n  File \"a.py\", line 9, in f\nOSError: reset",
            "java.io.IOException: reset\n\tat a.B.c(B.java:1)",
            "Error: reset\n    at f (/a.js:1:1)",
            "thread 'x' panicked at src/a.rs:1:1:\nreset",
        ] {
            assert_eq!(summary(&format!("{handled}\n{later}")), None, "{handled}");
        }
        for fragment in [
            "",
            "panic: x",
            "panic: x\ngoroutine 1",
            "panicked at ",
            "  at f",
            "Traceback (most recent call last):",
        ] {
            assert_eq!(summary(fragment), None, "{fragment}");
        }
    }
}
