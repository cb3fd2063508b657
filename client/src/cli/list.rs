//! `ordeal kv list`: prints keys page by page, in constant memory.

use std::ffi::OsString;

use clap::Args;
use serde_json::{Map, Value, json};

use super::Exit;
use super::outcome::{Printer, bytes_into, line_without_key};
use crate::client::Client;
use crate::list::ListOptions;
use crate::wire::KeyValue;
use crate::wire::scan::PAGE_ENTRIES_MAX;

pub(super) const EXAMPLES: &str = "\
Examples:
  ordeal kv list --endpoints 127.0.0.1:7101
  ordeal kv list --prefix user/ --values --json --endpoints 127.0.0.1:7101

A key that exists throughout is printed exactly once, and any other at most once. Text output has one line
per key, with backslashes, control characters and invalid UTF-8 escaped. --timeout applies to each page.";

/// Flags of `ordeal kv list`.
#[derive(Debug, Clone, Args)]
pub(super) struct ListArgs {
    /// Only keys with this prefix
    #[arg(long)]
    prefix: Option<OsString>,
    /// Also print each value, after a tab
    #[arg(long)]
    values: bool,
}

/// Prints pages until the last one, or until stdout closes.
pub(super) fn list(client: &mut Client, args: ListArgs, printer: &mut Printer<'_>) -> Exit {
    let prefix = args.prefix.unwrap_or_default().into_encoded_bytes();
    let options = ListOptions { prefix, limit: PAGE_ENTRIES_MAX, values: args.values };
    let format = if printer.json { as_json } else { as_text };
    let mut cursor = None;
    loop {
        let page = match client.list(&options, cursor.as_ref()) {
            Ok(page) => page,
            Err(error) => return printer.failed("list", &options.prefix, &error),
        };
        let text: String = page.entries.iter().map(|entry| format(entry, args.values) + "\n").collect();
        printer.result(text.as_bytes(), Exit::Done);
        cursor = page.next;
        if cursor.is_none() || printer.is_closed() {
            return Exit::Done;
        }
    }
}

fn as_json(entry: &KeyValue, values: bool) -> String {
    let mut line = line_without_key("list", "done");
    line.extend(fields(entry, values));
    Value::Object(line).to_string()
}

/// The JSON fields of one entry.
pub(crate) fn fields(entry: &KeyValue, values: bool) -> Map<String, Value> {
    let mut fields = Map::new();
    bytes_into(&mut fields, "key", &entry.key);
    if values {
        bytes_into(&mut fields, "value", &entry.value);
    }
    fields.insert("version".into(), json!(entry.version.to_string()));
    fields
}

fn as_text(entry: &KeyValue, values: bool) -> String {
    let key = escaped(&entry.key);
    if values { format!("{key}\t{}", escaped(&entry.value)) } else { key }
}

/// Escapes whatever could break a line or control a terminal.
fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() || character == '\\' {
                text.extend(character.escape_default());
            } else {
                text.push(character);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}
