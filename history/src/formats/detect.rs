//! Undoes compression and text encodings, and detects the format from the structure of the first entries.
//! File names are no help: every tool calls its file `history`.

use std::io::{self, Cursor, Read};
use std::path::Path;

use flate2::read::MultiGzDecoder;

use super::binary::MAGIC;
use super::columns::{Columns, Role};
use super::edn::parser::Syntax;
use super::edn::stream::Forms;
use super::error::{FormatError, ParseError, Place, excerpt, io_error};
use super::jepsen::dialect::Dialect;
use super::jepsen::layout::Layout;
use super::jepsen::line::Kind;
use super::jepsen::{self, text};
use super::jsonl::ReadError;
use super::table::csv::Header;
use super::table::{Audience, Schema, Table};
use super::time::Unit;
use super::{Form, Format};

/// The size of the sample: about 3,000 entries.
pub(super) const SAMPLE_BYTES: u64 = 256 << 10;

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// A decoded stream, and the findings about its beginning.
pub(super) struct Detected {
    pub(super) stream: Box<dyn Read>,
    pub(super) format: Format,
    pub(super) layout: Layout,
    pub(super) is_compressed: bool,
    pub(super) dialect: Dialect,
    /// The columns, if the file has one row for each operation.
    pub(super) schema: Option<Schema>,
}

impl Detected {
    /// Returns the unit that the fractions of the first times suggest.
    pub(super) fn implied_unit(&mut self) -> &mut Option<Unit> {
        match &mut self.schema {
            Some(schema) => &mut schema.implied_unit,
            None => &mut self.dialect.implied_unit,
        }
    }
}

pub(super) fn detect(
    path: &Path,
    inner: impl Read + 'static,
    given: Option<Format>,
    columns: &Columns,
    audience: Audience,
) -> Result<Detected, FormatError> {
    let (sample, rest, is_compressed) = decode(Box::new(inner)).map_err(|error| io_error(path, error))?;
    if sample.is_empty() {
        return Err(FormatError::Own(ReadError::Empty { path: path.to_owned() }));
    }
    if let Some((detail, hint)) = unsupported(path, &sample) {
        return Err(ParseError::at(Place::Byte(0), detail, hint).in_file(path));
    }
    let unrecognised = |detail| FormatError::Unrecognised { path: path.to_owned(), detail };
    let format = given.map_or_else(|| format_of(&sample, columns).map_err(unrecognised), Ok)?;
    // A line of text that the end of the sample cuts short could still parse.
    let is_cut = matches!(format, Format::JepsenText | Format::JepsenLog | Format::Csv)
        && sample.len() as u64 > SAMPLE_BYTES / 2;
    let end = sample.iter().rposition(|&byte| is_cut && byte == b'\n').unwrap_or(sample.len());
    let in_file = |error: ParseError| error.in_file(path);
    let mut dialect = Dialect::default();
    let mut schema = None;
    match format {
        Format::Csv => schema = Some(Schema::of_csv(&sample[..end], columns, audience).map_err(in_file)?),
        Format::Records => schema = Some(Schema::of_json(&sample, columns, audience)),
        Format::Elle => dialect = Dialect::of(&sample[..], Syntax::Json, columns).map_err(in_file)?,
        Format::Jepsen | Format::JepsenVersions | Format::PorcupineKv => {
            dialect = Dialect::of(&sample[..], Syntax::Edn, columns).map_err(in_file)?;
        }
        _ => dialect.is_timeless = true,
    }
    let layout = match &mut schema {
        Some(schema) => Layout::of(&mut Table::read_sample(&sample[..end], schema)),
        None if format.is_jepsen() => {
            Layout::of(&mut *jepsen::lines(&sample[..end], format, dialect.clone()))
        }
        None => Layout::default(),
    };
    let format = match (given, format) {
        (None, Format::Jepsen) if layout.is_porcupine() => Format::PorcupineKv,
        (None, Format::Jepsen) if layout.is_versioned() => Format::JepsenVersions,
        _ => format,
    };
    Ok(Detected {
        stream: Box::new(Cursor::new(sample).chain(rest)),
        format,
        layout,
        is_compressed,
        dialect,
        schema,
    })
}

/// Returns the decoded sample, the rest of the stream, and whether it was compressed.
fn decode(mut file: Box<dyn Read>) -> io::Result<(Vec<u8>, Box<dyn Read>, bool)> {
    let mut magic = Vec::new();
    file.by_ref().take(GZIP_MAGIC.len() as u64).read_to_end(&mut magic)?;
    let is_compressed = magic == GZIP_MAGIC;
    let whole = Cursor::new(magic).chain(file);
    let mut rest: Box<dyn Read> = if is_compressed {
        Box::new(crate::text::reader(MultiGzDecoder::new(whole)))
    } else {
        Box::new(crate::text::reader(whole))
    };
    let mut sample = Vec::new();
    rest.by_ref().take(SAMPLE_BYTES).read_to_end(&mut sample)?;
    Ok((sample, rest, is_compressed))
}

/// Names a file that is commonly mistaken for a history, with a hint.
fn unsupported(path: &Path, sample: &[u8]) -> Option<(&'static str, &'static str)> {
    const JEPSEN: &str = "use history.edn from the same directory";
    if sample.starts_with(b"JEPSEN") {
        Some(("this is Jepsen's binary test.jepsen, which Ordeal cannot read", JEPSEN))
    } else if path.ends_with("test.fressian") {
        Some(("this is Jepsen's binary test.fressian, which Ordeal cannot read", JEPSEN))
    } else if path.ends_with("watch.json") && sample.starts_with(b"{\"Request\"") {
        Some((
            "these are the watches of one client of an etcd test",
            "name the directory of the whole report",
        ))
    } else {
        None
    }
}

fn format_of(sample: &[u8], columns: &Columns) -> Result<Format, String> {
    if sample.starts_with(&MAGIC[..sample.len().min(MAGIC.len())]) {
        return Ok(Format::Binary);
    }
    if let Some(format) = json_format(sample, columns) {
        return Ok(format);
    }
    let text = &*String::from_utf8_lossy(sample);
    let body = skip_comments(text);
    let first_line = body.lines().next().unwrap_or_default();
    let inside = skip_comments(body.strip_prefix(['[', '(']).unwrap_or(body));
    let header = if inside.starts_with('{') { None } else { Header::find(sample, columns) };
    if inside.strip_prefix('{').is_some_and(|map| map.trim_start().starts_with('"')) {
        Ok(Format::Elle)
    } else if header.is_some_and(Header::is_complete) && !first_line.contains('\0') {
        Ok(Format::Csv)
    } else if inside.starts_with(['{', '#', ']', ')']) && !inside.starts_with("# ") {
        Ok(Format::Jepsen)
    } else if text::is_operation(first_line) {
        Ok(Format::JepsenText)
    } else if first_line.contains('\0') {
        // An archive of a test's directory contains lines of its log, but must not pass for that log.
        Err("the file is not text; unpack it first if it is an archive, or compressed other than with gzip"
            .to_owned())
    } else if text.lines().any(text::is_log_line) {
        Ok(Format::JepsenLog)
    } else if header.is_some_and(Header::is_plausible) {
        Ok(Format::Csv)
    } else {
        Err(format!("no known history format begins with `{}`", excerpt(first_line)))
    }
}

/// Recognizes a JSON format by the top-level fields of the first object, even if the rest of it is damaged.
fn json_format(sample: &[u8], columns: &Columns) -> Option<Format> {
    let mut names: Vec<Vec<u8>> = Vec::new();
    let _damaged = Forms::new(sample, Syntax::Json).next_with(|parser| parser.fields(&mut names));
    let has = |sign: &str| names.iter().any(|name| name == sign.as_bytes());
    // The second is our format without its header, which its reader reports.
    if has("ordeal-history") || (has("invoke") && names.len() == 1) {
        return Some(Format::Ordeal);
    } else if has("logger_name") {
        return Some(Format::JepsenLog);
    } else if (has("Input") || has("ClientId")) && has_etcd_requests(sample) {
        return Some(Format::Etcd);
    } else if names.is_empty() {
        return None;
    } else if Schema::is_document(sample, columns) {
        return Some(Format::Records);
    }
    let are_events = match Forms::new(sample, Syntax::Json).next_form() {
        Ok(Some((first, _))) => is_event(&first, columns),
        _ => !has("Input") && !has("ClientId"),
    };
    Some(if are_events { Format::Elle } else { Format::Records })
}

/// Whether Porcupine's operations are those of etcd's tests, whose requests have a `Type` and a field for each type.
fn has_etcd_requests(sample: &[u8]) -> bool {
    let text = String::from_utf8_lossy(sample);
    let has_field = |name: &str| text.contains(&format!("\"{name}\":"));
    has_field("Type")
        && ["Txn", "Range", "LeaseGrant", "LeaseRevoke", "Compact", "Defragment"].into_iter().any(has_field)
}

/// Whether a JSON object is an invocation or a completion, and not a whole operation.
fn is_event(object: &Form, columns: &Columns) -> bool {
    let find = |role| columns.find(role, object.fields().map(|(name, _)| name));
    let Some((name, kind)) = find(Role::Type).and_then(|at| object.fields().nth(at)) else { return false };
    match Kind::of(kind) {
        Ok(Kind::Invoke) => true,
        Ok(_) => find(Role::Call).is_none() || find(Role::Return).is_none(),
        Err(_) => name == "type" && find(Role::Call).is_none() && find(Role::Return).is_none(),
    }
}

fn skip_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|char: char| char.is_whitespace() || char == ',');
        let Some(comment) = text.strip_prefix(';') else { return text };
        text = comment.split_once('\n').map_or("", |(_, rest)| rest);
    }
}
