//! Prints a command's outcome as text or as one JSON line:
//! `{"v":1,"command":…,"outcome":"done|absent|differs|unknown|not_done|usage",…}`.

use std::io::{self, Write};

use serde_json::{Map, Value, json};

use super::Exit;
use crate::client::{CasAnswer, Got, Written};
use crate::error::ClientError;
use crate::wire::{RefusalReason, Version};

/// Version of the JSON lines.
pub(super) const JSON_VERSION: u32 = 1;

/// The output streams.
pub(crate) struct Printer<'a> {
    pub(super) json: bool,
    out: &'a mut dyn Write,
    err: &'a mut dyn Write,
    /// Whether stdout is closed or has failed.
    is_closed: bool,
    /// Whether a result was lost to a write error.
    is_lost: bool,
    /// The arguments with which a suggested command reaches the same cluster.
    cluster_flag: String,
}

impl<'a> Printer<'a> {
    pub(crate) fn new(json: bool, out: &'a mut dyn Write, err: &'a mut dyn Write) -> Self {
        Printer { json, out, err, is_closed: false, is_lost: false, cluster_flag: String::new() }
    }

    /// Makes the command at the end of a hint name these endpoints, since by default it may reach another cluster.
    pub(super) fn name_cluster(&mut self, endpoints: &[String]) {
        let list = endpoints.join(",");
        // The brackets of an IPv6 address would be a pattern to the shell.
        let quote = if list.contains('[') { "'" } else { "" };
        self.cluster_flag = format!(" --endpoints {quote}{list}{quote}");
    }

    /// Prints a value, followed by a newline unless `raw` is set.
    pub(crate) fn got(&mut self, key: &[u8], outcome: Result<Got, ClientError>, raw: bool) -> Exit {
        let got = match outcome {
            Ok(got) => got,
            Err(error) => return self.failed("get", key, &error),
        };
        let exit = if got.value.is_some() { Exit::Done } else { Exit::Not };
        if self.json {
            let mut line = line("get", if exit == Exit::Done { "done" } else { "absent" }, key);
            found_into(&mut line, got.value.as_deref().zip(got.version));
            line.insert("node".into(), json!(got.node.to_string()));
            return self.line(&line, exit);
        }
        match got.value {
            Some(mut value) => {
                if !raw {
                    value.push(b'\n');
                }
                self.result(&value, exit)
            }
            None => self.diagnostic(&format!("key {} is absent", quoted(key)), exit),
        }
    }

    pub(crate) fn written(
        &mut self,
        command: &str,
        key: &[u8],
        outcome: Result<Written, ClientError>,
    ) -> Exit {
        let written = match outcome {
            Ok(written) => written,
            Err(error) => return self.failed(command, key, &error),
        };
        if self.json {
            let mut line = line(command, "done", key);
            line.insert("made".into(), json!(written.created.to_string()));
            line.insert("replaced".into(), json!(written.replaced.map(|version| version.to_string())));
            line.insert("node".into(), json!(written.node.to_string()));
            return self.line(&line, Exit::Done);
        }
        let replaced = match written.replaced {
            Some(version) => format!("replaced {version}"),
            None => "the key was absent".to_owned(),
        };
        self.result(format!("version {}, {replaced}\n", written.created).as_bytes(), Exit::Done)
    }

    /// Reports a write that may have been subject to a comparison.
    pub(crate) fn compared(
        &mut self,
        command: &str,
        key: &[u8],
        outcome: Result<CasAnswer, ClientError>,
    ) -> Exit {
        let (found, node) = match outcome {
            Ok(CasAnswer::Done(written)) => return self.written(command, key, Ok(written)),
            Ok(CasAnswer::Failed { found, node }) => (found, node),
            Err(error) => return self.failed(command, key, &error),
        };
        if self.json {
            let mut line = line(command, "differs", key);
            found_into(&mut line, found.as_ref().map(|(value, version)| (value.as_slice(), *version)));
            line.insert("node".into(), json!(node.to_string()));
            return self.line(&line, Exit::Not);
        }
        let message = match found {
            Some((value, version)) => {
                format!("not done: key {} is {} at version {version}", quoted(key), quoted(&value))
            }
            None => format!("not done: key {} is absent", quoted(key)),
        };
        self.diagnostic(&message, Exit::Not)
    }

    /// Reports a usage error.
    pub(super) fn usage(&mut self, message: &str, hint: &str) -> Exit {
        self.diagnostic(&format!("error: {message}\nhint: {hint}"), Exit::Usage)
    }

    /// Standard input could not be read.
    pub(super) fn usage_of_input(&mut self, error: &io::Error) -> Exit {
        self.usage(&format!("standard input: {error}"), "give the value as an argument")
    }

    /// One line of JSON on stdout.
    pub(crate) fn line(&mut self, line: &Map<String, Value>, exit: Exit) -> Exit {
        let mut text = Value::Object(line.clone()).to_string();
        text.push('\n');
        self.result(text.as_bytes(), exit)
    }

    /// The final exit code, taking lost output into account.
    pub(super) fn exit(&self, exit: Exit) -> Exit {
        if self.is_lost { Exit::Unknown } else { exit }
    }

    /// Writes to stdout. A closed pipe is not an error.
    pub(super) fn result(&mut self, bytes: &[u8], exit: Exit) -> Exit {
        match self.out.write_all(bytes).and_then(|()| self.out.flush()) {
            Ok(()) => exit,
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                self.is_closed = true;
                exit
            }
            Err(error) => {
                (self.is_closed, self.is_lost) = (true, true);
                let hint = "hint: check for a full disk";
                self.diagnostic(&format!("error: standard output: {error}\n{hint}"), Exit::Unknown)
            }
        }
    }

    /// Stdout and stderr, for output that must not end early unnoticed.
    pub(super) fn streams(&mut self) -> (&mut dyn Write, &mut dyn Write) {
        (self.out, self.err)
    }

    /// Whether stdout is closed.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Clears the terminal.
    pub(super) fn clear(&mut self) {
        self.result(b"\x1b[H\x1b[J", Exit::Done);
    }

    /// Replaces the progress line on a terminal.
    pub(super) fn progress(&mut self, message: &str) {
        drop(write!(self.err, "\r\x1b[K{message}").and_then(|()| self.err.flush()));
    }

    /// Writes a message to stderr, ignoring errors.
    pub(super) fn diagnostic(&mut self, message: &str, exit: Exit) -> Exit {
        let hint = message.rsplit_once("hint: ").map_or("", |(_, hint)| hint);
        let ends_with_command = hint.contains(": ordeal kv ") && !hint.ends_with("--help");
        let flag = if ends_with_command { self.cluster_flag.as_str() } else { "" };
        drop(writeln!(self.err, "{message}{flag}"));
        exit
    }

    pub(crate) fn failed(&mut self, command: &str, key: &[u8], error: &ClientError) -> Exit {
        let (name, exit) = outcome_of(error);
        if self.json {
            let mut line = line(command, name, key);
            line.insert("error".into(), json!(error.to_string()));
            self.line(&line, exit);
        }
        let hint = match error {
            ClientError::Unknown(_) => "\nhint: read the key before writing it again; it may yet change",
            ClientError::Strangers(_) | ClientError::Refused { .. } if command == "watch" => {
                "\nhint: positions do not survive a restore; read the keys again and watch without --from"
            }
            _ if error.is_over_quota() => {
                "\nhint: delete keys, or restart the nodes with a higher --quota-bytes"
            }
            ClientError::Unavailable(_) | ClientError::Strangers(_) => {
                "\nhint: `ordeal kv status` with the same endpoints shows which nodes answer"
            }
            ClientError::Refused { reason: RefusalReason::Unfit(_), .. } if command == "txn" => {
                "\nhint: keys with the same tag in braces, like {7}stock and {7}order, share a shard"
            }
            ClientError::Config(_)
            | ClientError::TooLong { .. }
            | ClientError::Refused { .. }
            | ClientError::Txn(_)
            | ClientError::Node { .. } => "",
        };
        self.diagnostic(&format!("error: {command} {}: {error}{hint}", quoted(key)), exit)
    }

    /// Reports the failure of a command that has no key.
    pub(super) fn not_done(&mut self, command: &str, error: &str, hint: &str) -> Exit {
        if self.json {
            let mut line = line_without_key(command, "not_done");
            line.insert("error".into(), json!(error));
            self.line(&line, Exit::NotDone);
        }
        self.diagnostic(&format!("error: {command}: {error}\nhint: {hint}"), Exit::NotDone)
    }
}

/// The outcome name and exit code for an error.
pub(super) fn outcome_of(error: &ClientError) -> (&'static str, Exit) {
    match error {
        ClientError::Config(_) | ClientError::Txn(_) => ("usage", Exit::Usage),
        error if error.may_have_happened() => ("unknown", Exit::Unknown),
        _ => ("not_done", Exit::NotDone),
    }
}

/// The beginning of a line of JSON about a key.
pub(super) fn line(command: &str, outcome: &str, key: &[u8]) -> Map<String, Value> {
    let mut line = line_without_key(command, outcome);
    bytes_into(&mut line, "key", key);
    line
}

/// The beginning of any line of JSON.
pub(crate) fn line_without_key(command: &str, outcome: &str) -> Map<String, Value> {
    let mut line = Map::new();
    line.insert("v".into(), json!(JSON_VERSION));
    line.insert("command".into(), json!(command));
    line.insert("outcome".into(), json!(outcome));
    line
}

pub(super) fn found_into(line: &mut Map<String, Value>, found: Option<(&[u8], Version)>) {
    if let Some((value, version)) = found {
        bytes_into(line, "value", value);
        line.insert("version".into(), json!(version.to_string()));
    }
}

/// Stores bytes under `name` if they are text, and otherwise in hexadecimal under `name_hex`.
pub(super) fn bytes_into(line: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => line.insert(name.to_owned(), json!(text)),
        Err(_) => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            line.insert(format!("{name}_hex"), json!(hex))
        }
    };
}

/// Quotes, escapes and truncates bytes for display.
pub(super) fn quoted(bytes: &[u8]) -> String {
    const BYTES_SHOWN: usize = 200;
    let shown = &bytes[..bytes.len().min(BYTES_SHOWN)];
    let more = if shown.len() < bytes.len() { format!("… ({} bytes)", bytes.len()) } else { String::new() };
    match std::str::from_utf8(shown) {
        Ok(text) => format!("{text:?}{more}"),
        Err(_) => format!("\"{}\"{more}", shown.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_bytes_are_shown_as_text() {
        assert_eq!(quoted(b"x"), "\"x\"");
        assert_eq!(quoted("é\n".as_bytes()), "\"é\\n\"");
        assert_eq!(quoted(b"\xff\"x"), "\"\\xff\\\"x\"");
        assert!(quoted(&[b'x'; 1_000]).ends_with("… (1000 bytes)"));
    }
}
