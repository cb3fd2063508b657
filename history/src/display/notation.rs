//! How the times and the clients of one history are written.
//!
//! Checkers count nanoseconds and number their clients. A table has its own way to write both, and its author must be
//! able to search it for whatever a message quotes. So every sentence about a history formats them through that
//! history's [`Notation`]. The default notation is Ordeal's own: `c4` and `12.550 s`.

use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::{SHOWN_CHARS_MAX, moment, printable, shortened, span};
use crate::formats::{TimeStyle, WrittenTimes};
use crate::operation::ClientId;

/// Formats the times and the clients of a history. It is cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Notation(Option<Arc<FileNotation>>);

/// A client as its file names it. Several [`ClientId`]s have the same name if the client's operations overlap.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientName {
    /// The name, unless the file has none. It must be escaped before it is shown.
    pub(crate) name: Option<String>,
    /// The file, if the name alone does not identify the client.
    pub(crate) file: Option<Arc<str>>,
}

/// The times and the clients that a trial of one order of equal times has replaced. Trials are many and sentences few, so
/// these are plain lists.
#[derive(Debug, Clone, Default)]
pub(crate) struct Replacements {
    times_ns: Vec<Replacement<u64>>,
    clients: Vec<Replacement<ClientId>>,
}

#[derive(Debug, Clone)]
struct Replacement<T> {
    original: T,
    in_trial: T,
}

#[derive(Debug, Clone)]
struct FileNotation {
    times: Arc<WrittenTimes>,
    clients: Arc<FxHashMap<ClientId, Arc<ClientName>>>,
    replacements: Replacements,
    /// How much later the times of the history are than those of the file.
    shift_ns: u64,
}

impl Notation {
    /// Whether times and clients are written as a file has them, and not in Ordeal's way.
    #[must_use]
    pub fn follows_file(&self) -> bool {
        self.0.is_some()
    }

    /// Formats a time of the history.
    #[must_use]
    pub fn moment(&self, time_ns: u64) -> String {
        match &self.0 {
            Some(file) => file.times.format(self.written_ns(time_ns)),
            None => moment(time_ns),
        }
    }

    /// Formats a duration for a sentence.
    #[must_use]
    pub fn span(&self, time_ns: u64) -> String {
        let Some(file) = &self.0 else { return span(time_ns) };
        let duration = file.times.format_duration(time_ns);
        match duration.as_str() {
            _ if file.times.usual().has_unit() => duration,
            "1" => "1 time unit".to_owned(),
            _ => format!("{duration} time units"),
        }
    }

    /// Formats a duration for a column.
    #[must_use]
    pub fn latency(&self, time_ns: u64) -> String {
        match &self.0 {
            Some(file) => file.times.format_duration(time_ns),
            None => format!("{:.3} ms", time_ns as f64 / 1e6),
        }
    }

    /// Returns the time that the file has for a time of the history.
    #[must_use]
    pub fn written_ns(&self, time_ns: u64) -> u64 {
        let Some(file) = &self.0 else { return time_ns };
        original(&file.replacements.times_ns, time_ns).saturating_sub(file.shift_ns)
    }

    /// Parses a time that is written like those of the file, into the result of [`Notation::written_ns`].
    #[must_use]
    pub fn parse_time(&self, text: &str) -> Option<u64> {
        self.time_style()?.parse(text)
    }

    /// Returns the way in which the file writes its first time.
    #[must_use]
    pub fn time_style(&self) -> Option<TimeStyle> {
        Some(self.0.as_ref()?.times.usual())
    }

    /// Returns the step of the file's clock: the largest power of ten, up to a second, that divides all its times.
    #[must_use]
    pub fn resolution_ns(&self) -> u64 {
        self.0.as_ref().map_or(1, |file| file.times.resolution_ns())
    }

    /// Names a client in a sentence: `c4`, `alice`, `client 4` or `client 4 of a.csv`.
    #[must_use]
    pub fn client(&self, client: ClientId) -> String {
        self.client_name(client).map_or_else(|| client.to_string(), ClientName::in_sentence)
    }

    /// Names a client in a column: `c4`, `alice`, `4` or `4 of a.csv`.
    #[must_use]
    pub fn client_label(&self, client: ClientId) -> String {
        match self.client_name(client) {
            Some(name) => name.label(),
            None if client == ClientId::INITIAL => "--initial".to_owned(),
            None => client.to_string(),
        }
    }

    /// Returns the name that the file has for a client.
    #[must_use]
    pub fn client_name(&self, client: ClientId) -> Option<&ClientName> {
        let file = self.0.as_ref()?;
        file.clients.get(&original(&file.replacements.clients, client)).map(Arc::as_ref)
    }

    pub(crate) fn of_file(times: WrittenTimes, clients: FxHashMap<ClientId, Arc<ClientName>>) -> Notation {
        Notation(Some(Arc::new(FileNotation {
            times: Arc::new(times),
            clients: Arc::new(clients),
            replacements: Replacements::default(),
            shift_ns: 0,
        })))
    }

    /// Returns the notation of a copy of the history in which a trial has made these replacements.
    pub(crate) fn of_trial(&self, replacements: Replacements) -> Notation {
        Notation(self.0.as_deref().map(|file| Arc::new(FileNotation { replacements, ..file.clone() })))
    }

    /// Records that all times of the history were moved forward.
    pub(crate) fn shift(&mut self, by_ns: u64) {
        if let Some(file) = &mut self.0 {
            Arc::make_mut(file).shift_ns += by_ns;
        }
    }
}

impl Replacements {
    /// Notes a time of the trial. Different times of the history must have different ones there.
    pub(crate) fn note_time(&mut self, original: u64, in_trial: u64) {
        if original != in_trial {
            self.times_ns.push(Replacement { original, in_trial });
        }
    }

    /// Notes a client that only the trial has.
    pub(crate) fn note_client(&mut self, original: ClientId, in_trial: ClientId) {
        self.clients.push(Replacement { original, in_trial });
    }
}

impl ClientName {
    /// Returns the name as the file has it, if it has one. It must be escaped before it is shown.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Returns the text of a column.
    pub(crate) fn label(&self) -> String {
        match (&self.name, &self.file) {
            (Some(name), Some(file)) => format!("{} of {}", as_word(name), printable(file)),
            (Some(name), None) => as_word(name),
            (None, Some(file)) => printable(file),
            (None, None) => "-".to_owned(),
        }
    }

    fn in_sentence(&self) -> String {
        match (&self.name, &self.file) {
            (Some(name), _) if name.parse::<i64>().is_ok() => format!("client {}", self.label()),
            (Some(_), _) => self.label(),
            (None, Some(file)) => format!("a client of {}", printable(file)),
            (None, None) => "an unnamed client".to_owned(),
        }
    }
}

fn original<T: Copy + Eq>(replacements: &[Replacement<T>], in_trial: T) -> T {
    let found = replacements.iter().find(|replacement| replacement.in_trial == in_trial);
    found.map_or(in_trial, |replacement| replacement.original)
}

/// Quotes a name that could be taken for a part of the sentence, or for the writer of initial values.
fn as_word(name: &str) -> String {
    let is_plain = |char: char| char.is_alphanumeric() || "-_.:/@".contains(char);
    let shown = shortened(name, SHOWN_CHARS_MAX);
    if name.contains(char::is_alphanumeric) && name.chars().all(is_plain) && name != "init" {
        shown
    } else {
        format!("{shown:?}")
    }
}
