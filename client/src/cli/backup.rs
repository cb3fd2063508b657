//! `ordeal kv backup`: saves an online backup to a file.

use std::path::Path;

use serde_json::json;

use super::Exit;
use super::outcome::{Printer, bytes_into, line_without_key, quoted};
use crate::backup::{BackupError, BackupSummary};
use crate::client::Client;
use crate::wire::backup::create;

pub(super) const EXAMPLES: &str = "\
Examples:
  ordeal kv backup today.backup --endpoints 127.0.0.1:7101
  ordeal kv backup today.backup --json --endpoints 127.0.0.1:7101

The file holds every write acknowledged before the command began, and each shard as of one instant. Restore it
with `ordeal cluster restore` or `ordeal node restore`. --timeout applies to each page.";

pub(super) fn backup(client: &mut Client, file: &Path, printer: &mut Printer<'_>) -> Exit {
    let name = file.as_os_str().as_encoded_bytes();
    match create(file, |out| client.backup(out)) {
        Ok(BackupSummary { keys, shards }) if printer.json => {
            let mut line = line_without_key("backup", "done");
            bytes_into(&mut line, "file", name);
            line.insert("keys".into(), json!(keys));
            line.insert("shards".into(), json!(shards));
            printer.line(&line, Exit::Done)
        }
        Ok(BackupSummary { keys, shards }) => {
            let text = format!("saved {keys} keys of {shards} shards to {}\n", quoted(name));
            printer.result(text.as_bytes(), Exit::Done)
        }
        Err(BackupError::Write(error)) => printer.not_done(
            "backup",
            &format!("{}: {error}", quoted(name)),
            "name a new file in a writable directory with enough space",
        ),
        Err(error) => printer.not_done(
            "backup",
            &error.to_string(),
            "see `ordeal kv health`; without a majority, `ordeal node backup` reads data directories",
        ),
    }
}
