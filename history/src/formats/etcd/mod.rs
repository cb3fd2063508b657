//! The reports of etcd's robustness tests: a directory with `client-<id>/operations.json` for each client, or
//! these files concatenated. Each is a stream of Porcupine operations:
//! `{"ClientId", "Input", "Call", "Output", "Return"}`.
//!
//! Go omits zero values or not depending on the version, so a missing field is zero. An unknown request field
//! that is set is an error, because the model would ignore it.

pub(super) mod projection;
pub(crate) mod watch;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::Form;
use super::edn::parser::Syntax;
use super::edn::stream::Forms;
use super::error::{FormatError, ParseError, Place, io_error};
use super::jepsen::line::{CLIENT_FIELD, Kind, Line};
use super::jepsen::operations::Op;
use crate::cold_sort::ColdSort;
use crate::models::etcd::{Action, Guard, KeyValue, Range, RangeResult, Refusal, Request, Response};
use crate::operation::Value;

/// The most operations in a report, which is sorted in memory. A minute of traffic has tens of thousands.
const OPERATIONS_MAX: usize = 1 << 20;

/// One operation of a report.
pub(crate) struct Entry {
    client: u64,
    call_ns: u64,
    return_ns: u64,
    input: Form,
    output: Form,
    place: Place,
}

/// Reads the directory at `path`, or else `stream`, and sorts the operations by their calls.
pub(super) fn read(path: &Path, stream: impl Read) -> Result<Vec<Entry>, FormatError> {
    let mut entries = Vec::new();
    read_into(&mut entries, stream).map_err(|error| error.in_file(path))?;
    if path.is_dir() {
        for file in client_files(path).map_err(|error| io_error(path, error))? {
            let stream = File::open(&file).map_err(|error| io_error(&file, error))?;
            read_into(&mut entries, stream).map_err(|error| error.in_file(&file))?;
        }
    }
    entries.sort_by_key(|entry| (entry.call_ns, entry.return_ns));
    Ok(entries)
}

/// Like [`read`], with the responses of the watches in a directory.
pub(super) fn read_with_watches(path: &Path, stream: impl Read) -> Result<Vec<Entry>, FormatError> {
    let mut entries = read(path, stream)?;
    if path.is_dir() {
        watch::read_into(&mut entries, path)?;
        entries.sort_by_key(|entry| (entry.call_ns, entry.return_ns));
    }
    Ok(entries)
}

pub(super) fn client_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let files = files_named(directory, "operations.json")?;
    if files.is_empty() {
        return Err(io::Error::other("the directory has no history.edn and no client-<id>/operations.json"));
    }
    Ok(files)
}

/// Presents a report as Jepsen entries with `:f :etcd`. At equal times, invocations come first.
pub(super) fn lines(entries: Vec<Entry>) -> Vec<Line> {
    let (mut lines, mut processes) = (Vec::new(), Processes::default());
    for entry in entries {
        let process = Form::Int(processes.assign(&entry).into());
        let line = Line { place: entry.place, process, f: Form::keyword("etcd"), ..Line::default() };
        let completion = match entry.error() {
            Some(error) => line.clone().with("error", Form::Text(error.to_owned())),
            None => Line { kind: Kind::Ok, value: Some(entry.output), ..line.clone() },
        };
        let line = line.with(CLIENT_FIELD, Form::Int(entry.client.cast_signed()));
        lines.push(Line {
            kind: Kind::Invoke,
            value: Some(entry.input),
            time_ns: Some(entry.call_ns),
            ..line
        });
        // The largest time stands for "never".
        if completion.kind == Kind::Ok || entry.return_ns < i64::MAX.cast_unsigned() {
            lines.push(Line { time_ns: Some(entry.return_ns), ..completion });
        }
    }
    lines.sort_by_key(|line| (line.time_ns, line.kind != Kind::Invoke));
    lines
}

/// Like [`lines`], for the start of a file, whose last operation may be cut off.
pub(super) fn first_lines(sample: impl Read) -> Vec<Line> {
    let mut entries = Vec::new();
    let _cut_off = read_into(&mut entries, sample);
    let mut lines = lines(entries);
    lines.retain(|line| line.kind == Kind::Invoke);
    lines
}

/// Decodes an operation that [`lines`] produced.
pub(crate) fn decode(op: &Op) -> Result<(Request, Option<Response>), String> {
    let request = request(&op.argument)?;
    let response = op.ok().map(|output| response(&request, output)).transpose()?;
    Ok((request, response))
}

fn files_named(directory: &Path, name: &str) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let file = entry.path().join(name);
        if entry.file_name().to_string_lossy().starts_with("client-") && file.is_file() {
            files.push(file);
        }
    }
    files.cold_sort_by(Ord::cmp);
    Ok(files)
}

fn read_into(entries: &mut Vec<Entry>, stream: impl Read) -> Result<(), ParseError> {
    let mut forms = Forms::new(stream, Syntax::Json);
    while let Some((form, place)) = forms.next_form()? {
        entries.push(Entry::of(&form, place).map_err(|detail| ParseError::invalid(place, detail))?);
        if entries.len() > OPERATIONS_MAX {
            return Err(ParseError::at(
                place,
                format!("more than {OPERATIONS_MAX} operations"),
                "check the report of a shorter test",
            ));
        }
    }
    Ok(())
}

impl Entry {
    fn of(form: &Form, place: Place) -> Result<Entry, String> {
        let unsigned = |name| {
            let number = form.get(name).integer().and_then(|number| u64::try_from(number).ok());
            number.ok_or_else(|| format!("{name} is {}, expected a number", form.get(name)))
        };
        let (client, call_ns, return_ns) = (unsigned("ClientId")?, unsigned("Call")?, unsigned("Return")?);
        if return_ns < call_ns {
            return Err(format!("the operation returns at {return_ns} ns, before its call at {call_ns} ns"));
        }
        if form.get("Output").is_nil() {
            return Err("the operation has no Output".to_owned());
        }
        let (input, output) = (without_zeros(form.get("Input")), without_zeros(form.get("Output")));
        response(&request(&input)?, &output)?;
        Ok(Entry { client, call_ns, return_ns, input, output, place })
    }

    /// Returns the error of a request whose outcome is unknown.
    fn error(&self) -> Option<&str> {
        self.output.get("Error").name()
    }
}

/// Assigns process numbers such that each process has one pending operation at a time.
#[derive(Default)]
struct Processes {
    /// For each client, its processes and the time until which each is busy.
    busy: BTreeMap<u64, Vec<(u32, u64)>>,
    count: u32,
}

impl Processes {
    fn assign(&mut self, entry: &Entry) -> u32 {
        let processes = self.busy.entry(entry.client).or_default();
        let at = processes.iter().position(|(_, busy_ns)| *busy_ns < entry.call_ns).unwrap_or_else(|| {
            processes.push((self.count, 0));
            self.count += 1;
            processes.len() - 1
        });
        processes[at].1 = entry.return_ns;
        processes[at].0
    }
}

/// Drops the fields that hold Go's zero values, which are most of a report.
fn without_zeros(form: &Form) -> Form {
    match form {
        Form::Int(0) | Form::Bool(false) => Form::Nil,
        Form::Text(text) if text.is_empty() => Form::Nil,
        Form::Vector(parts) if parts.is_empty() => Form::Nil,
        Form::Vector(parts) => Form::Vector(parts.iter().map(without_zeros).collect()),
        Form::Map(fields) => {
            let fields = fields
                .iter()
                .map(|(name, value)| (name, without_zeros(value)))
                .filter(|(_, value)| !value.is_nil());
            let fields: Vec<_> = fields.map(|(name, value)| (name.clone(), value)).collect();
            if fields.is_empty() { Form::Nil } else { Form::Map(fields) }
        }
        form => form.clone(),
    }
}

fn field<'a, T: Default>(
    form: &'a Form,
    name: &str,
    read: impl Fn(&'a Form) -> Option<T>,
) -> Result<T, String> {
    match form.get(name) {
        Form::Nil => Ok(T::default()),
        value => read(value).ok_or_else(|| format!("{name} has the wrong type: {value}")),
    }
}

fn number(form: &Form, name: &str) -> Result<i64, String> {
    field(form, name, Form::integer)
}

fn text(form: &Form, name: &str) -> Result<Value, String> {
    field(form, name, Form::name).map(Value::from)
}

fn flag(form: &Form, name: &str) -> bool {
    *form.get(name) == Form::Bool(true)
}

fn each<T>(form: &Form, name: &str, read: impl Fn(&Form) -> Result<T, String>) -> Result<Vec<T>, String> {
    field(form, name, Form::parts)?.iter().map(read).collect()
}

/// Returns `form` if it has no fields but the given ones.
fn only<'a>(form: &'a Form, names: &[&str]) -> Result<&'a Form, String> {
    let Form::Map(fields) = form else { return Ok(form) };
    let unknown = fields.iter().find(|(name, _)| !name.name().is_some_and(|name| names.contains(&name)));
    unknown.map_or(Ok(form), |(name, _)| Err(format!("the etcd model does not support the field {name}")))
}

/// A report holds only the hash of a long value.
fn value(holder: &Form) -> Result<Value, String> {
    match holder.get("Value") {
        Form::Text(text) => Ok(text.as_str().into()),
        value => match number(value, "Hash")? {
            0 => text(value, "Value"),
            hash => Ok(format!("hash:{hash}").into()),
        },
    }
}

fn request(input: &Form) -> Result<Request, String> {
    Ok(match text(input, "Type")?.as_str() {
        "range" => Request::Range(range(input)?, number(input.get("Range"), "Revision")?.max(0)),
        "txn" => {
            let txn = only(input.get("Txn"), &["Conditions", "OperationsOnSuccess", "OperationsOnFailure"])?;
            Request::Txn {
                guards: each(txn, "Conditions", guard)?,
                success: each(txn, "OperationsOnSuccess", action)?,
                failure: each(txn, "OperationsOnFailure", action)?,
            }
        }
        "leaseGrant" => Request::Grant(number(input.get("LeaseGrant"), "LeaseID")?),
        "leaseRevoke" => Request::Revoke(number(input.get("LeaseRevoke"), "LeaseID")?),
        "compact" => Request::Compact(number(input.get("Compact"), "Revision")?),
        "defragment" => Request::Defragment,
        other => return Err(format!("unknown etcd request type `{other}`")),
    })
}

fn range(holder: &Form) -> Result<Range, String> {
    let form = only(holder.get("Range"), &["Start", "End", "Limit", "KeysOnly", "Revision"])?;
    let limit = usize::try_from(number(form, "Limit")?).ok().filter(|limit| *limit > 0);
    Ok(Range {
        start: text(form, "Start")?,
        end: text(form, "End")?,
        limit,
        keys_only: flag(form, "KeysOnly"),
    })
}

fn guard(form: &Form) -> Result<Guard, String> {
    let form = only(form, &["Key", "ExpectedRevision", "ExpectedVersion"])?;
    Ok(Guard {
        key: text(form, "Key")?,
        revision: number(form, "ExpectedRevision")?,
        version: number(form, "ExpectedVersion")?,
    })
}

fn action(form: &Form) -> Result<Action, String> {
    Ok(match text(only(form, &["Type", "Range", "Put", "Delete"])?, "Type")?.as_str() {
        "range-operation" => Action::Get(range(form)?),
        "put-operation" => {
            let put = only(form.get("Put"), &["Key", "Value", "LeaseID"])?;
            Action::Put { key: text(put, "Key")?, value: value(put)?, lease: number(put, "LeaseID")? }
        }
        "delete-operation" => Action::Delete(text(only(form.get("Delete"), &["Key"])?, "Key")?),
        other => return Err(format!("unknown etcd operation type `{other}`")),
    })
}

fn response(request: &Request, output: &Form) -> Result<Response, String> {
    let failed = flag(output.get("Txn"), "Failure");
    let mut results = match request {
        Request::Range(..) => vec![result(output.get("Range"))?],
        _ => each(output.get("Txn"), "Results", result)?,
    };
    results.resize(results.len().max(request.branch(failed).len()), RangeResult::default());
    let refusal = output.get("ClientError").name().map(|error| match error {
        _ if error.contains("compacted") => Refusal::Compacted,
        _ if error.contains("future revision") => Refusal::FutureRevision,
        _ => Refusal::Other,
    });
    // A member answers these two from its own state, which may lag.
    let is_linearizable = !matches!(request, Request::Compact(_) | Request::Defragment) && refusal.is_none();
    let revision = number(output, "Revision")?.max(number(output, "PersistedRevision")?);
    let is_partial = flag(output, "Persisted") || flag(output, "PartialResponse");
    Ok(Response {
        revision: (revision > 0 && is_linearizable).then_some(revision),
        failed,
        results,
        refusal,
        is_partial,
    })
}

fn result(form: &Form) -> Result<RangeResult, String> {
    let kvs = each(form, "KVs", |kv| {
        Ok(KeyValue {
            key: text(kv, "Key")?,
            value: value(kv)?,
            revision: number(kv, "ModRevision")?,
            version: number(kv, "Version")?,
        })
    })?;
    Ok(RangeResult { kvs, count: number(form, "Count")?, deleted: number(form, "Deleted")? })
}
