//! Writes results to stdout. A closed pipe counts as success.

use std::io::{self, Write};
use std::process::ExitCode;

use ordeal_history::display::printable;
use serde::Serialize;

use super::{CommandResult, Failure};
use crate::exit::Cause;

/// Prints a result and returns `code` as the exit code.
pub(super) fn print(text: &str, code: u8) -> CommandResult {
    // Keys, values and node names come from files and servers.
    let text = text.split('\n').map(printable).collect::<Vec<_>>().join("\n");
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            let error = anyhow::Error::new(error).context("write the result");
            Err(Failure { cause: Cause::SetUp, error })
        }
        Ok(()) | Err(_) => Ok(ExitCode::from(code)),
    }
}

/// Like [`print()`], as one line of JSON.
pub(super) fn print_json<T: Serialize>(value: &T, code: u8) -> CommandResult {
    let text = serde_json::to_string(value).map_err(Failure::of(Cause::SetUp))?;
    print(&format!("{text}\n"), code)
}
