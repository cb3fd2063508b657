//! Writes results to stdout. A closed pipe counts as success.

use std::io::{self, Write};
use std::process::ExitCode;

use anyhow::Context;
use ordeal_history::display::printable;
use serde::Serialize;

use super::{CommandResult, Failure, set_up_error};

/// Prints a result and returns `code` as the exit code.
pub(super) fn print(text: &str, code: u8) -> CommandResult {
    print_part(text)?;
    Ok(ExitCode::from(code))
}

/// Prints a part of a result, after which the command goes on.
pub(super) fn print_part(text: &str) -> Result<(), Failure> {
    // Keys, values and node names come from files and servers.
    let text = text.split('\n').map(printable).collect::<Vec<_>>().join("\n");
    let mut stdout = io::stdout().lock();
    let written = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
    ignore_closed_pipe(written).context("write the result").map_err(set_up_error)
}

/// Like [`print()`], as one line of JSON.
pub(super) fn print_json<T: Serialize>(value: &T, code: u8) -> CommandResult {
    print(&json_lines([value])?, code)
}

/// Formats each value as one line of JSON.
pub(super) fn json_lines(values: impl IntoIterator<Item = impl Serialize>) -> Result<String, Failure> {
    values.into_iter().map(|value| Ok(serde_json::to_string(&value).map_err(set_up_error)? + "\n")).collect()
}

pub(super) fn ignore_closed_pipe(written: io::Result<()>) -> io::Result<()> {
    written.or_else(|error| if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })
}
