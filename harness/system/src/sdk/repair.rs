//! Turns the almost-JSON that some SDKs write into JSON.
//!
//! They print numbers as their language does, such as `Infinity` or `-nan`, and pass on text that is no Unicode. Only
//! values change here, never the structure, so a line that was cut short stays invalid.

use std::fmt::Write;

use serde_json::Value;

/// The characters that end a word outside strings.
const DELIMITERS: [char; 10] = ['{', '}', '[', ']', ':', ',', '"', ' ', '\t', '\r'];
const HIGH_SURROGATES: std::ops::Range<u32> = 0xd800..0xdc00;
const LOW_SURROGATES: std::ops::Range<u32> = 0xdc00..0xe000;
/// The length of `\uXXXX`.
const ESCAPE_BYTES: usize = 6;

/// Quotes the words that JSON does not know, and replaces what a string may not contain.
pub(super) fn repair(mut rest: &str) -> String {
    let mut json = String::with_capacity(rest.len());
    while !rest.is_empty() {
        let length = rest.find(DELIMITERS).unwrap_or(rest.len());
        let (word, after) = rest.split_at(length.max(1));
        rest = after;
        if word == "\"" {
            rest = copy_string(rest, &mut json);
        } else if length == 0 || serde_json::from_str::<Value>(word).is_ok() {
            json.push_str(word);
        } else {
            json.push_str(&Value::from(word).to_string());
        }
    }
    json
}

/// Copies a string whose opening quote has been read, and returns what follows it.
fn copy_string<'a>(mut rest: &'a str, json: &mut String) -> &'a str {
    json.push('"');
    while let Some(first) = rest.chars().next() {
        let length = match escaped_unit(rest) {
            Some(unit) if HIGH_SURROGATES.contains(&unit) && starts_with_low(&rest[ESCAPE_BYTES..]) => {
                2 * ESCAPE_BYTES
            }
            Some(unit) if HIGH_SURROGATES.contains(&unit) || LOW_SURROGATES.contains(&unit) => {
                json.push(char::REPLACEMENT_CHARACTER);
                rest = &rest[ESCAPE_BYTES..];
                continue;
            }
            _ if rest.starts_with("\\\"") || rest.starts_with("\\\\") => 2,
            _ => first.len_utf8(),
        };
        let (piece, after) = rest.split_at(length);
        rest = after;
        if first < ' ' {
            let _ = write!(json, "\\u{:04x}", u32::from(first));
        } else {
            json.push_str(piece);
        }
        if first == '"' {
            break;
        }
    }
    rest
}

/// Returns the UTF-16 code unit of a `\uXXXX` at the start of a text.
fn escaped_unit(text: &str) -> Option<u32> {
    u32::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok()
}

fn starts_with_low(text: &str) -> bool {
    escaped_unit(text).is_some_and(|unit| LOW_SURROGATES.contains(&unit))
}
