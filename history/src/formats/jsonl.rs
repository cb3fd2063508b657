//! Ordeal's own format: a header and then one JSON event per line. docs/formats.md specifies it.
//!
//! A killed recorder leaves a readable prefix: a torn last line is a warning. Unless that line is a call, it may
//! have held a violation, so the prefix earns no pass. Any other damage is an error that names the file, line and column.
//!
//! The manual has the required fields. These are the rest:
//!
//! * The header may have `notes`, a map of strings. The note `final-reads` lists the times at which the final
//!   reads were invoked. Version 1 is version 2 without transactions.
//! * `op` has 64 bits and `client` 32. Times decide the order, and equal times of different clients are
//!   concurrent. An operation without a return has an unknown outcome. Unknown fields are errors.
//! * A return may name the `node` that replied. With `ok`, it may have versions of the form `"epoch.index"`:
//!   `made` and `replaced` for a write, and `seen` for a read.
//! * A line may end with `crc`, the CRC-32 of the bytes before `,"crc"`, as eight lowercase hexadecimal
//!   digits.
//! * A cas that expects `null` expects an absent key. `{"cas_failed":null}` does not know the value found.
//!
//! A transaction is `{"txn":{"compares":[…],"then":[…],"else":[…]}}`. It returns
//! `{"txn":{"succeeded":true,"told":[…]}}`, with one result for each operation of the branch taken. Its `key`
//! is a tag that prefixes all its keys, so under `{b3}`, `a0` means `{b3}a0`. Each tag is checked as one
//! object, whose keys may be used only in transactions.
//!
//! * A comparison is `{"key":"a0","test":{"is":"50"}}`. The other tests are `is_not`, with `null` for absent,
//!   and `has_version`.
//! * An operation is `{"get":"a0"}`, `{"put":["a0","45"]}`, `{"append":["a0","x"]}` or `{"delete":"a0"}`.
//! * A result is `{"value":["50","1.42"]}` or `{"value":null}` for a get, and `{"made":"1.43"}` otherwise. A
//!   version may be `null`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::error::{ParseError, Place};
use super::record::Record;
use super::source::{Caveats, Halt, Source};
use crate::display::printable;
use crate::history::{History, HistoryBuilder, HistoryError};
use crate::operation::{Answer, Call, ClientId, Event, OpId, Outcome, Version, Versions};
pub use crate::recorder::{RecordError, Recorder};

/// The version of the format that is written. Version 1, which has no transactions, is read as well.
pub const FORMAT_VERSION: u64 = 2;

/// The only model name in a header: a store of keys with string values, all initially absent.
pub const MODEL: &str = "key-value";

/// The longest line. A fully escaped value of 1 MiB takes 6 MiB, which leaves space for the other fields.
pub const LINE_BYTES_MAX: usize = 8 << 20;

/// The first line of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    /// Version of the format, see [`FORMAT_VERSION`].
    #[serde(rename = "ordeal-history")]
    pub version: u64,
    /// The model; always [`MODEL`].
    pub model: String,
    /// Free-form metadata, such as the run and its seed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<String, String>,
}

impl Default for Header {
    fn default() -> Self {
        Header { version: FORMAT_VERSION, model: MODEL.to_owned(), notes: BTreeMap::new() }
    }
}

/// A history loaded from a file.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The header.
    pub header: Header,
    /// The operations.
    pub history: History,
    /// Warnings about the file, such as a torn last record.
    pub warnings: Vec<String>,
}

/// A file that is damaged or not a history.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file cannot be opened or read.
    #[error("{path}: {source}\nhint: {hint}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
        /// A suggested fix.
        hint: &'static str,
    },
    /// The file is empty.
    #[error("{path}: the file is empty\nhint: record the history again")]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// The header is not that of an Ordeal history.
    #[error(
        "{path}: line 1, column {column}: not an ordeal history: {detail}\n\
         hint: the first line must be {{\"ordeal-history\":{FORMAT_VERSION},\"model\":\"{MODEL}\"}}"
    )]
    NotAHistory {
        /// The file.
        path: PathBuf,
        /// The column in the first line, from 1.
        column: usize,
        /// The problem.
        detail: String,
    },
    /// The format version is not supported by this build.
    #[error(
        "{path}: line 1: history format {found}, this build reads 1 to {FORMAT_VERSION}\nhint: use the version of ordeal that wrote it"
    )]
    UnknownVersion {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u64,
    },
    /// A malformed line.
    #[error("{path}: line {line}, column {column}: {detail}\nhint: {hint}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
        /// The byte in the line, from 1.
        column: usize,
        /// The problem.
        detail: String,
        /// A suggested fix.
        hint: &'static str,
    },
    /// A line that is well-formed but inconsistent with the earlier ones.
    #[error("{path}: line {line}, column 1: {source}\nhint: {}", history_hint(.source))]
    Impossible {
        /// The file.
        path: PathBuf,
        /// The line, from 1.
        line: usize,
        /// The cause.
        source: HistoryError,
    },
}

pub(crate) fn history_hint(error: &HistoryError) -> &'static str {
    match error {
        HistoryError::IdNotAscending { .. } => "number the calls 0, 1, 2, … in the order of the file",
        HistoryError::ClientBusy { .. } => {
            "a client has one pending call at a time: add its return (\"unknown\" if indeterminate), or use another client"
        }
        HistoryError::ReturnWithoutCall(_) => "add the line with its \"invoke\" before it",
        HistoryError::SecondReturn(_) => "a call returns once: remove one of the two returns",
        HistoryError::TimeBackwards { .. } => "all times must come from one monotonic clock, in nanoseconds",
        HistoryError::NoTag { .. } => {
            "the key of a transaction is a tag like {b3}, and a0 in that transaction means the key {b3}a0"
        }
        HistoryError::Mixed { .. } => {
            "write the other calls on this tag as transactions of one operation, or rename the tag of one of them"
        }
        HistoryError::AnswerDoesNotFit(_) => {
            "a read returns {\"value\":…}; a write, append or delete \"done\"; a cas \"cas_done\" or {\"cas_failed\":…}; a txn {\"txn\":…}"
        }
    }
}

/// Reads a history.
///
/// # Errors
/// [`ReadError`], whose message names the file and any position, and ends with a hint.
pub fn read_file(path: &Path) -> Result<Loaded, ReadError> {
    let io_error = |source: io::Error| ReadError::Io {
        path: path.to_owned(),
        hint: match source.kind() {
            io::ErrorKind::NotFound => "check the path; a run keeps its history in its own directory",
            io::ErrorKind::PermissionDenied => "make the file readable for this user",
            _ => "check that it is a regular file on a healthy disk",
        },
        source,
    };
    let position = |place| match place {
        Place::Text { line, column } => (line, column),
        Place::Byte(_) | Place::InFile { .. } => (1, 1),
    };
    let read_error = |error| match error {
        ParseError::Io(source) => io_error(source),
        ParseError::Own(error) => error,
        ParseError::Damaged { place, detail, hint } => {
            let (line, column) = position(place);
            ReadError::Damaged { path: path.to_owned(), line, column, detail, hint }
        }
    };
    let mut events = Events::new(File::open(path).map_err(io_error)?, path).map_err(read_error)?;
    let mut builder = HistoryBuilder::default();
    events.collect(&mut builder, &mut Vec::new()).map_err(|halt| match halt {
        Halt::Parse(error) => read_error(error),
        Halt::Impossible(source) => {
            ReadError::Impossible { path: path.to_owned(), line: events.number, source }
        }
    })?;
    let history = builder.finish();
    events.warnings.extend(history.operations.is_empty().then(|| "the history has no operations".to_owned()));
    let warnings = events.warnings.iter().map(|warning| format!("{}: {warning}", path.display())).collect();
    Ok(Loaded { header: events.header, history, warnings })
}

/// The events of a file.
pub(super) struct Events<R> {
    inner: BufReader<R>,
    header: Header,
    line: Vec<u8>,
    number: usize,
    warnings: Vec<String>,
    omitted: Vec<String>,
}

impl<R: Read> Events<R> {
    /// Reads the header. The path is only for error messages.
    pub(super) fn new(inner: R, path: &Path) -> Result<Self, ParseError> {
        let (mut inner, mut line, mut number) = (BufReader::new(inner), Vec::new(), 0);
        while read_line(&mut inner, &mut line, &mut number, LINE_BYTES_MAX)? && line.trim_ascii().is_empty() {
        }
        if line.is_empty() {
            return Err(ParseError::Own(ReadError::Empty { path: path.to_owned() }));
        }
        let header = header_of(path, &line).map_err(ParseError::Own)?;
        Ok(Events { inner, header, line, number, warnings: Vec::new(), omitted: Vec::new() })
    }

    fn note_torn_line(&mut self) {
        let number = self.number;
        let bytes = self.line.len();
        self.warnings.push(format!(
            "line {number}: the last record is torn ({bytes} bytes without a line end) and is ignored"
        ));
        // A call without a return observes nothing. Zeros may stand for any number of records.
        if !self.line.starts_with(b"{\"invoke\"") || self.line.ends_with(b"\0") {
            self.omitted.push(format!("the last record is torn and is left out (line {number})"));
        }
    }
}

impl<R: Read> Source for Events<R> {
    fn next(&mut self) -> Result<Option<Record>, ParseError> {
        while read_line(&mut self.inner, &mut self.line, &mut self.number, LINE_BYTES_MAX)? {
            match parse_line(&self.line) {
                Parsed::Blank => {}
                Parsed::Torn => self.note_torn_line(),
                Parsed::Event(event) => return Ok(Some(Record::Event(event))),
                Parsed::Damaged { column, detail, hint } => {
                    return Err(ParseError::at(Place::Text { line: self.number, column }, detail, hint));
                }
            }
        }
        Ok(None)
    }

    fn place(&self) -> Place {
        Place::Text { line: self.number, column: 1 }
    }

    fn header(&self) -> Header {
        self.header.clone()
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }

    fn caveats(&self) -> Caveats {
        Caveats { omitted: self.omitted.clone(), ..Caveats::of(&self.header) }
    }
}

/// Reads and counts a line, with its line end. Returns `false` at the end of the file.
pub(super) fn read_line(
    reader: &mut impl BufRead,
    line: &mut Vec<u8>,
    number: &mut usize,
    bytes_max: usize,
) -> Result<bool, ParseError> {
    line.clear();
    *number += 1;
    if reader.take(bytes_max as u64 + 1).read_until(b'\n', line).map_err(ParseError::Io)? > bytes_max {
        let place = Place::Text { line: *number, column: bytes_max };
        let detail = format!("the line is longer than {bytes_max} bytes");
        return Err(ParseError::at(place, detail, "write one event per line, with values of at most 1 MiB"));
    }
    Ok(!line.is_empty())
}

/// The version field of a header, which distinguishes an unsupported version from another format.
#[derive(Deserialize)]
struct VersionOnly {
    #[serde(rename = "ordeal-history")]
    version: u64,
}

pub(crate) fn header_of(path: &Path, line: &[u8]) -> Result<Header, ReadError> {
    let invalid_header = |column: usize, detail: String| ReadError::NotAHistory {
        path: path.to_owned(),
        column,
        detail: printable(&detail),
    };
    let text = line.trim_suffix(b"\n");
    let any: VersionOnly = serde_json::from_slice(text)
        .map_err(|error| invalid_header(error.column().max(1), message(&error)))?;
    if !(1..=FORMAT_VERSION).contains(&any.version) {
        return Err(ReadError::UnknownVersion { path: path.to_owned(), found: any.version });
    }
    let header: Header = serde_json::from_slice(text)
        .map_err(|error| invalid_header(error.column().max(1), message(&error)))?;
    if header.model != MODEL {
        return Err(invalid_header(
            1,
            format!("the model is `{}`, this build checks `{MODEL}`", header.model),
        ));
    }
    Ok(header)
}

/// Returns a serde_json error message without its position, whose line is always 1.
fn message(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.clone(), |(before, _)| before.to_owned())
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    #[serde(skip_serializing_if = "Option::is_none")]
    invoke: Option<InvokeLine>,
    #[serde(rename = "return", skip_serializing_if = "Option::is_none")]
    return_: Option<ReturnLine>,
    #[serde(skip_serializing)]
    crc: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct InvokeLine {
    op: u64,
    client: u32,
    key: String,
    time_ns: u64,
    call: Call,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReturnLine {
    op: u64,
    time_ns: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    ok: Option<Answer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failed: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unknown: Option<String>,
    #[serde(rename = "made", skip_serializing_if = "Option::is_none")]
    created: Option<Version>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replaced: Option<Version>,
    #[serde(skip_serializing_if = "Option::is_none")]
    seen: Option<Version>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
}

/// Serializes an event as a line with a checksum and a newline.
pub(crate) fn line_of(event: &Event) -> Vec<u8> {
    let line = match event {
        Event::Invoke { op, client, key, call, time_ns } => Line {
            invoke: Some(InvokeLine {
                op: op.0,
                client: client.0,
                key: key.to_string(),
                time_ns: *time_ns,
                call: call.clone(),
            }),
            return_: None,
            crc: None,
        },
        Event::Return { op, time_ns, outcome, node } => {
            let (mut ok, mut failed, mut unknown) = (None, None, None);
            let mut claim = Versions::default();
            match outcome {
                Outcome::Ok(answer, claimed) => (ok, claim) = (Some(answer.clone()), **claimed),
                Outcome::Failed(reason) => failed = Some(reason.clone()),
                Outcome::Unknown(reason) => unknown = Some(reason.clone()),
            }
            let Versions { created, replaced, seen } = claim;
            let return_ = ReturnLine {
                op: op.0,
                time_ns: *time_ns,
                ok,
                failed,
                unknown,
                created,
                replaced,
                seen,
                node: node.as_deref().map(str::to_owned),
            };
            Line { invoke: None, return_: Some(return_), crc: None }
        }
    };
    let mut bytes = serde_json::to_vec(&line).expect("strings, numbers and options always have a JSON form");
    bytes.pop();
    let checksum = crc32fast::hash(&bytes);
    bytes.extend_from_slice(format!(",\"crc\":\"{checksum:08x}\"}}\n").as_bytes());
    bytes
}

/// The result of parsing a line.
#[derive(Debug)]
pub(crate) enum Parsed {
    Blank,
    Torn,
    Event(Event),
    Damaged { column: usize, detail: String, hint: &'static str },
}

/// The length of `,"crc":"0a1b2c3d"}`.
const CRC_TAIL_BYTES: usize = 18;

pub(crate) fn parse_line(line: &[u8]) -> Parsed {
    let (text, is_terminated) = match line.strip_suffix(b"\n") {
        Some(text) => (text.trim_ascii_end(), true),
        // A power failure can leave zeros in place of the rest of the record.
        None => (line.strip_suffix(b"\0").map_or(line, trim_zeros), false),
    };
    if text.trim_ascii().is_empty() {
        return if text.len() == line.len() || is_terminated { Parsed::Blank } else { Parsed::Torn };
    }
    let parsed: Line = match serde_json::from_slice(text) {
        Ok(parsed) => parsed,
        Err(error) if error.is_eof() && !is_terminated => return Parsed::Torn,
        Err(error) => {
            return damaged(error.column().max(1), message(&error), "restore the file, or remove the line");
        }
    };
    if let Some(crc) = &parsed.crc {
        let Some(start) =
            text.len().checked_sub(CRC_TAIL_BYTES).filter(|&at| text[at..].starts_with(b",\"crc\":\""))
        else {
            return damaged(
                1,
                "`crc` is not the last field".to_owned(),
                "lines written by hand need no `crc`: remove it",
            );
        };
        let expected = format!("{:08x}", crc32fast::hash(&text[..start]));
        if *crc != expected {
            let detail = format!("the line is damaged: its checksum is {crc}, expected {expected}");
            return damaged(
                start + 9,
                detail,
                "restore the file; if you changed the line on purpose, remove its `crc`",
            );
        }
    }
    match event_of(parsed) {
        Ok(event) => Parsed::Event(event),
        Err(detail) => damaged(1, detail.to_owned(), "docs/formats.md specifies the format"),
    }
}

pub(super) fn trim_zeros(text: &[u8]) -> &[u8] {
    let end = text.iter().rposition(|&byte| byte != 0).map_or(0, |at| at + 1);
    &text[..end]
}

fn damaged(column: usize, detail: String, hint: &'static str) -> Parsed {
    Parsed::Damaged { column, detail, hint }
}

fn event_of(line: Line) -> Result<Event, &'static str> {
    match (line.invoke, line.return_) {
        (Some(invoke), None) => Ok(Event::Invoke {
            op: OpId(invoke.op),
            client: ClientId(invoke.client),
            key: invoke.key.into(),
            call: invoke.call,
            time_ns: invoke.time_ns,
        }),
        (None, Some(line)) => {
            let claim = Versions { created: line.created, replaced: line.replaced, seen: line.seen };
            let outcome = match (line.ok, line.failed, line.unknown) {
                (Some(answer), None, None) => Outcome::Ok(answer, claim.into()),
                (None, Some(reason), None) => Outcome::Failed(reason),
                (None, None, Some(reason)) => Outcome::Unknown(reason),
                _ => return Err("a return has exactly one of `ok`, `failed` and `unknown`"),
            };
            if !matches!(outcome, Outcome::Ok(..)) && claim != Versions::default() {
                return Err("only a return that is `ok` names versions");
            }
            Ok(Event::Return {
                op: OpId(line.op),
                time_ns: line.time_ns,
                outcome,
                node: line.node.map(Arc::from),
            })
        }
        _ => Err("a line has exactly one of `invoke` and `return`"),
    }
}
