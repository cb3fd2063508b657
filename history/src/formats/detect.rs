//! Which format a file has, by its first bytes. Names of files say nothing: every tool calls its file `history`.

use std::io::{self, Cursor, Read};
use std::path::Path;

use super::Format;
use super::binary::MAGIC;
use super::error::{FormatError, io_error};
use super::jepsen::text::LOG_PREFIX;
use super::jsonl::ReadError;
use super::utf16::{Wide, is_wide};

/// Bytes that are looked at: some ten operations, past any comment that a person puts on top.
const START_BYTES: u64 = 16 << 10;

/// What Notepad puts before a text in UTF-8.
const MARK: &[u8] = "\u{feff}".as_bytes();

/// The whole of a file, its text in UTF-8 and without a mark, and its format: the one that is given, or the one that it begins like.
pub(super) fn begin(
    path: &Path,
    inner: impl Read + 'static,
    format: Option<Format>,
) -> Result<(Box<dyn Read>, Format), FormatError> {
    let mut whole: Box<dyn Read> = Box::new(inner);
    let mut start = start_of(&mut whole).map_err(|error| io_error(path, error))?;
    if is_wide(&start) {
        let wide = Wide::new(Cursor::new(start).chain(whole)).map_err(|error| io_error(path, error))?;
        whole = Box::new(wide);
        start = start_of(&mut whole).map_err(|error| io_error(path, error))?;
    }
    if start.starts_with(MARK) {
        start.drain(..MARK.len());
    }
    if start.is_empty() {
        return Err(FormatError::Own(ReadError::Empty { path: path.to_owned() }));
    }
    let unrecognised = |detail| FormatError::Unrecognised { path: path.to_owned(), detail };
    let format = format.map_or_else(|| format_of(&start).map_err(unrecognised), Ok)?;
    Ok((Box::new(Cursor::new(start).chain(whole)), format))
}

/// The first bytes of a file.
fn start_of(inner: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    inner.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    Ok(start)
}

/// The format of a file that begins like this; an error says how it begins.
fn format_of(start: &[u8]) -> Result<Format, String> {
    if start.starts_with(&MAGIC[..start.len().min(MAGIC.len())]) && start[0] == MAGIC[0] {
        return Ok(Format::Binary);
    }
    let text = &*String::from_utf8_lossy(start);
    let first_line = text.lines().next().unwrap_or_default();
    if first_line.contains("\"ordeal-history\"") {
        return Ok(Format::Ordeal);
    }
    let body = past_comments(text);
    let body = past_comments(body.strip_prefix(['[', '(']).unwrap_or(body));
    if body.starts_with('{') || body.starts_with('#') {
        return Ok(of_map(body));
    }
    // An empty vector around no operations.
    if body.starts_with([']', ')']) {
        return Ok(Format::Jepsen);
    }
    let line = body.lines().next().unwrap_or_default();
    if body.lines().take(20).any(|line| line.contains(LOG_PREFIX)) {
        return Ok(Format::JepsenLog);
    }
    let mut words = line.split_whitespace().skip(1);
    if words.next().is_some_and(|word| [":invoke", ":info", ":ok", ":fail"].contains(&word)) {
        return Ok(Format::JepsenText);
    }
    Err(format!("no history that is known begins with `{}`", shown(line)))
}

/// The format of a file whose first form is this map.
fn of_map(body: &str) -> Format {
    let inside = body.trim_start_matches(|char: char| char != '{').trim_start_matches('{').trim_start();
    if inside.starts_with('"') {
        let is_etcd = body.contains("\"ClientId\"") || body.contains("\"Input\"");
        return if is_etcd { Format::Etcd } else { Format::Elle };
    }
    let first = inside.split('}').next().unwrap_or_default();
    match first.contains(":key ") {
        true => Format::PorcupineKv,
        // A read of a key, before anything is known of it. No other test asks for a pair.
        false if body.contains(" [nil nil]]") => Format::JepsenVersions,
        false => Format::Jepsen,
    }
}

fn past_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|char: char| char.is_whitespace() || char == ',');
        let Some(comment) = text.strip_prefix(';') else { return text };
        text = comment.split_once('\n').map_or("", |(_, rest)| rest);
    }
}

/// The beginning of a line, for an error.
pub(super) fn shown(line: &str) -> String {
    let shown: String =
        line.chars().take(40).map(|char| if char.is_control() { '?' } else { char }).collect();
    if shown.len() < line.len() { format!("{shown}…") } else { shown }
}
