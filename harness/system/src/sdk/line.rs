//! Parses one line of the Antithesis SDK protocol, version 1.1.

use ordeal_history::display::{printable, shortened};
use ordeal_output::secrets;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::Assertion;
use super::repair::repair;

/// Longer lines are cut, and so cannot be read.
pub(super) const BYTES_MAX: usize = 8 << 20;
const SHORT_BYTES_MAX: usize = 16 << 10;
const MESSAGE_CHARS_MAX: usize = 300;
const DETAILS_CHARS_MAX: usize = 2_000;
/// Any of these shows that a damaged line was about an assertion.
const ASSERTION_KEYS: [&str; 3] = ["antithesis_assert", "assert_type", "must_hit"];
/// The names that the Java and Go SDKs give to a file that they do not know.
const UNKNOWN_FILES: [&str; 2] = ["file", "*file*"];

pub(super) enum Line {
    /// `details` are those of a failure, if it is one.
    Assertion {
        id: String,
        kind: &'static str,
        assertion: Assertion,
        details: Option<String>,
    },
    /// An SDK has started.
    Sdk {
        language: Language,
        /// Whether it writes this line only when it is about to write its first assertion.
        announces_assertion: bool,
    },
    SetupComplete,
    StopFaults(f64),
    /// The start of a line that may have been a failure.
    Unreadable(String),
    /// Guidance, a custom event, or other text.
    Other,
}

/// The language of an SDK, as far as its way of writing matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Language {
    Go,
    Cpp,
    Java,
    Other,
}

/// Details are skipped here, so that a failure counts however deep or odd they are.
#[derive(Deserialize)]
struct Envelope {
    antithesis_assert: Option<Report>,
    antithesis_sdk: Option<Value>,
    antithesis_setup: Option<Setup>,
    ordeal_stop_faults: Option<f64>,
}

#[derive(Deserialize)]
struct Report {
    id: Option<String>,
    message: Option<String>,
    assert_type: String,
    hit: bool,
    must_hit: bool,
    condition: bool,
    #[serde(default)]
    location: Value,
}

#[derive(Deserialize)]
struct Setup {
    status: String,
}

impl Line {
    pub(super) fn parse(bytes: &[u8]) -> Line {
        let text = String::from_utf8_lossy(bytes);
        // A file that was truncated under another writer has a gap of zeros.
        let text = text.trim_matches(['\0', ' ', '\r']);
        if !text.starts_with('{') {
            return Line::damaged(text, false);
        }
        match Line::of_json(text).or_else(|_| Line::of_json(&repair(text))) {
            Ok(Some(line)) => line,
            Ok(None) => Line::damaged(text, false),
            Err(error) => Line::damaged(text, error.is_eof()),
        }
    }

    /// Returns `None` for an assertion of an unknown kind.
    fn of_json(text: &str) -> serde_json::Result<Option<Line>> {
        Ok(match serde_json::from_str(text)? {
            Envelope { antithesis_assert: Some(report), .. } => report.into_line(text),
            Envelope { antithesis_sdk: Some(sdk), .. } => {
                let language = match sdk["language"]["name"].as_str() {
                    Some("Go") => Language::Go,
                    Some("C++") => Language::Cpp,
                    Some("Java") => Language::Java,
                    _ => Language::Other,
                };
                let version = sdk["sdk_version"].as_str().unwrap_or_default();
                let announces_assertion = language == Language::Go && is_before_0_8(version);
                Some(Line::Sdk { language, announces_assertion })
            }
            Envelope { antithesis_setup: Some(setup), .. } if setup.status == "complete" => {
                Some(Line::SetupComplete)
            }
            Envelope { ordeal_stop_faults: Some(seconds), .. } => Some(Line::StopFaults(seconds)),
            Envelope { .. } => Some(Line::Other),
        })
    }

    /// A line that was cut short is unreadable whatever it began with, because more may be missing than its end.
    fn damaged(text: &str, is_cut: bool) -> Line {
        if is_cut || ASSERTION_KEYS.iter().any(|key| text.contains(key)) {
            Line::Unreadable(bounded(text, MESSAGE_CHARS_MAX))
        } else {
            Line::Other
        }
    }
}

/// From version 0.8 on, the Go SDK introduces itself when its program starts, as the others do.
fn is_before_0_8(version: &str) -> bool {
    let mut numbers = version.trim_start_matches('v').split('.').map(str::parse::<u32>);
    matches!((numbers.next(), numbers.next()), (Some(Ok(0)), Some(Ok(0..8))))
}

/// Returns whether a short line lacks nothing but its newline. A long one would be parsed again after each of its parts.
pub(super) fn is_complete(bytes: &[u8]) -> bool {
    bytes.len() <= SHORT_BYTES_MAX
        && bytes.ends_with(b"}")
        && serde_json::from_str::<IgnoredAny>(&repair(&String::from_utf8_lossy(bytes))).is_ok()
}

impl Report {
    fn into_line(self, text: &str) -> Option<Line> {
        let (kind, holds, fails) = match (&*self.assert_type, self.must_hit) {
            ("always", true) => ("always", self.condition, !self.condition),
            ("always", false) => ("always-or-unreachable", self.condition, !self.condition),
            ("sometimes", _) => ("sometimes", self.condition, false),
            ("reachability", true) => ("reachable", true, false),
            ("reachability", false) => ("unreachable", false, true),
            _ => return None,
        };
        let message = self.message.as_ref().or(self.id.as_ref())?;
        let location =
            match (self.location["file"].as_str().unwrap_or(""), self.location["begin_line"].as_u64()) {
                (file, Some(line @ 1..)) if !file.is_empty() => format!("{file}:{line}"),
                (file, _) if UNKNOWN_FILES.contains(&file) => String::new(),
                (file, _) => file.to_owned(),
            };
        let details = || match serde_json::from_str::<Value>(text) {
            Ok(line) => match &line["antithesis_assert"]["details"] {
                Value::Null => String::new(),
                details => bounded(&details.to_string(), DETAILS_CHARS_MAX),
            },
            Err(_) => bounded(text, DETAILS_CHARS_MAX),
        };
        let (id, message) = (self.id.as_ref().unwrap_or(message), bounded(message, MESSAGE_CHARS_MAX));
        Some(Line::Assertion {
            id: format!("{message} {:08x}", crc32fast::hash(id.as_bytes())),
            kind,
            assertion: Assertion {
                kind: kind.to_owned(),
                message,
                location: bounded(&location, MESSAGE_CHARS_MAX),
                held: (self.hit && holds).into(),
                failure: None,
            },
            details: (self.hit && fails).then(details),
        })
    }
}

fn bounded(text: &str, chars_max: usize) -> String {
    printable(&shortened(&secrets::mask(text), chars_max))
}
