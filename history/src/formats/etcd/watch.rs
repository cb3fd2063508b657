//! The files `client-<id>/watch.json` of an etcd report. Each is a stream of `{"Request", "Responses"}`, one for each watch.
//!
//! Every response becomes an operation of its own, so that a counterexample can cite it. Its argument is the request, and
//! it begins and ends at the time of its arrival.

use std::fs::File;
use std::path::Path;

use super::{
    Entry, OPERATIONS_MAX, each, field, files_named, flag, number, only, text, value, without_zeros,
};
use crate::display::Row;
use crate::formats::Form;
use crate::formats::edn::parser::Syntax;
use crate::formats::edn::stream::Forms;
use crate::formats::error::{FormatError, ParseError, Place, io_error};
use crate::formats::jepsen::operations::Op;
use crate::operation::Value;

/// The request type that marks these operations. etcd's own requests do not have it.
const TYPE: &str = "watch";

/// One response of a watch.
pub(crate) struct Delivery {
    /// The number of the watch in its report, and that of the response in its watch.
    pub(crate) watch: i64,
    pub(crate) number: i64,
    pub(crate) key: Value,
    pub(crate) is_prefix: bool,
    /// The first revision that the watch asks for, or 0 if it begins with the next change.
    pub(crate) from: i64,
    pub(crate) events: Vec<Event>,
    /// The revision up to which the server claims to have sent all events.
    pub(crate) progress: Option<i64>,
    /// Whether the time of its arrival was recorded.
    pub(crate) is_timed: bool,
}

/// A change of one key.
pub(crate) struct Event {
    pub(crate) key: Value,
    /// `None` for a delete.
    pub(crate) value: Option<Value>,
    pub(crate) revision: i64,
    pub(crate) is_create: bool,
    /// The value that it replaced, and the revision that had written that value.
    pub(crate) previous: Option<(Value, i64)>,
}

/// Whether an operation of a report is the response of a watch.
pub(crate) fn is_delivery(op: &Op) -> bool {
    op.argument.get("Type").name() == Some(TYPE)
}

impl Delivery {
    pub(crate) fn of(op: &Op) -> Result<Delivery, String> {
        Delivery::decode(&op.argument, &op.result)
    }

    pub(crate) fn covers(&self, key: &Value) -> bool {
        if self.is_prefix { key.starts_with(self.key.as_str()) } else { *key == self.key }
    }

    /// Replaces the raw JSON of a row by a description.
    pub(crate) fn describe(&self, row: Row) -> Row {
        let prefix = if self.is_prefix { "prefix " } else { "" };
        let start = if self.from > 0 { format!(" from revision {}", self.from) } else { String::new() };
        let mut parts = Vec::new();
        for Event { key, value, revision, .. } in &self.events {
            parts.push(match value {
                Some(value) => format!("{revision}: put {key:?} {value:?}"),
                None => format!("{revision}: delete {key:?}"),
            });
        }
        parts.extend(self.progress.map(|revision| format!("progress to revision {revision}")));
        let mut keys = Vec::from_iter(self.events.iter().map(|event| event.key.to_string()));
        keys.sort_unstable();
        keys.dedup();
        let argument = format!("{prefix}{:?}{start}", self.key);
        Row { keys, function: TYPE.to_owned(), argument, result: parts.join(", "), ..row }
    }

    fn decode(input: &Form, output: &Form) -> Result<Delivery, String> {
        let fields = ["Key", "Revision", "WithPrefix", "WithProgressNotify", "WithPrevKV"];
        let request = only(input.get("Request"), &fields)?;
        let revision = number(output, "Revision")?;
        Ok(Delivery {
            watch: number(input, "Watch")?,
            number: number(input, "Response")?,
            key: text(request, "Key")?,
            is_prefix: flag(request, "WithPrefix"),
            from: number(request, "Revision")?,
            events: each(output, "Events", event)?,
            progress: flag(output, "IsProgressNotify").then_some(revision),
            is_timed: number(output, "Time")? > 0,
        })
    }
}

/// Adds the responses of all watches of a report to its entries.
pub(super) fn read_into(entries: &mut Vec<Entry>, directory: &Path) -> Result<(), FormatError> {
    let limit = entries.len() + OPERATIONS_MAX;
    let mut watch = 0;
    for file in files_named(directory, "watch.json").map_err(|error| io_error(directory, error))? {
        let client = client_of(&file).unwrap_or_default();
        let stream = File::open(&file).map_err(|error| io_error(&file, error))?;
        let mut forms = Forms::new(stream, Syntax::Json);
        while let Some((form, place)) = forms.next_form().map_err(|error| error.in_file(&file))? {
            watch += 1;
            let responses = responses(&form, client, watch, place);
            entries.extend(responses.map_err(|detail| ParseError::invalid(place, detail).in_file(&file))?);
            if entries.len() > limit {
                let detail = format!("more than {OPERATIONS_MAX} responses of watches");
                return Err(
                    ParseError::at(place, detail, "check the report of a shorter test").in_file(&file)
                );
            }
        }
    }
    Ok(())
}

fn client_of(file: &Path) -> Option<u64> {
    file.parent()?.file_name()?.to_str()?.strip_prefix("client-")?.parse().ok()
}

fn responses(form: &Form, client: u64, watch: i64, place: Place) -> Result<Vec<Entry>, String> {
    if !matches!(form.get("Request"), Form::Map(_)) {
        return Err("a watch is an object with a Request and its Responses".to_owned());
    }
    let request = without_zeros(form.get("Request"));
    let mut entries = Vec::new();
    for (position, response) in (1..).zip(field(form, "Responses", Form::parts)?) {
        let fields = [
            ("Type", Form::Text(TYPE.to_owned())),
            ("Watch", Form::Int(watch)),
            ("Response", Form::Int(position)),
            ("Request", request.clone()),
        ];
        let input = Form::Map(fields.map(|(name, value)| (Form::Text(name.to_owned()), value)).into());
        let output = without_zeros(response);
        Delivery::decode(&input, &output)?;
        let time_ns = u64::try_from(number(&output, "Time")?).map_err(|_| "Time is negative".to_owned())?;
        entries.push(Entry { client, call_ns: time_ns, return_ns: time_ns, input, output, place });
    }
    Ok(entries)
}

fn event(form: &Form) -> Result<Event, String> {
    let written = match text(form, "Type")?.as_str() {
        "put-operation" => Some(value(form)?),
        "delete-operation" => None,
        other => return Err(format!("unknown etcd event type `{other}`")),
    };
    let previous = match form.get("PrevValue") {
        Form::Nil => None,
        previous => Some((value(previous)?, number(previous, "ModRevision")?)),
    };
    Ok(Event {
        key: text(form, "Key")?,
        value: written,
        revision: number(form, "Revision")?,
        is_create: flag(form, "IsCreate"),
        previous,
    })
}
