//! Turns records into Jepsen's entries, and prints entries as `history.edn`, `history.txt` or elle-cli's
//! JSON.
//!
//! Values are `[key value]`, except on [`SOLE_KEY`]. After an unknown outcome a client continues as a new
//! process, as Jepsen requires. Extra `:ordeal/…` fields make the file read back as the same history.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::export_txn::TxnExport;
use super::line::{
    CLIENT_FIELD, CREATED_FIELD, EXACT_FIELD, FINAL_FIELD, FOUND_FIELD, ID_FIELD, Kind, Line, REPLACED_FIELD,
    SEEN_FIELD,
};
use super::order::InOrder;
use crate::formats::JsonValue;
use crate::formats::edn::value::Form;
use crate::formats::{FaultNote, Format, Record, SOLE_KEY};
use crate::operation::{Answer, Call, ClientId, Event, OpId, Outcome, Value};

/// The output syntax.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Edn,
    Text,
    Json,
}

impl Shape {
    /// Prints the entry at position `index`. elle-cli reads exactly one JSON value, so the entries form an
    /// array.
    pub(crate) fn print(self, line: Line, index: usize) -> Result<String, String> {
        let kind = Form::keyword(line.kind.name());
        if self == Shape::Text {
            let error = line
                .other("error")
                .map(|error| format!("\t{}", error.to_value().replace(char::is_control, " ")));
            let value = line
                .other("key")
                .map_or_else(|| line.value().to_string(), |key| format!("[{key} {}]", line.value()));
            return Ok(format!(
                "{}\t{kind}\t{}\t{value}{}\n",
                line.process,
                line.f,
                error.unwrap_or_default()
            ));
        }
        let integer = |number: u64| {
            i64::try_from(number).map(Form::Int).map_err(|_| format!("a time of {number} ns is too large"))
        };
        let fields = [
            ("index", Some(integer(index as u64)?)),
            ("time", line.time_ns.map(integer).transpose()?),
            ("type", Some(kind)),
            ("process", Some(line.process).filter(|process| !process.is_nil())),
            ("f", Some(line.f)),
            ("value", line.value),
        ];
        let fields = fields.into_iter().filter_map(|(name, form)| Some((Form::keyword(name), form?)));
        let others = line.others.into_iter().map(|(name, form)| (as_keyword(Form::Text(name)), form));
        let map = Form::Map(fields.chain(others).collect());
        Ok(match (self, index) {
            (Shape::Json, 0) => format!("[{}", JsonValue::of(&map)),
            (Shape::Json, _) => format!(",\n{}", JsonValue::of(&map)),
            _ => format!("{map}\n"),
        })
    }

    /// Returns the end of a file of `count` entries.
    pub(crate) fn end(self, count: usize) -> &'static str {
        match (self, count) {
            (Shape::Json | Shape::Edn, 0) => "[]\n",
            (Shape::Json, _) => "]\n",
            _ => "",
        }
    }

    /// Returns the syntax of a line-based format.
    pub(crate) fn of(format: Format) -> Option<Shape> {
        match format {
            Format::Jepsen => Some(Shape::Edn),
            Format::JepsenText => Some(Shape::Text),
            Format::Elle => Some(Shape::Json),
            Format::Ordeal
            | Format::Binary
            | Format::JepsenVersions
            | Format::JepsenLog
            | Format::PorcupineKv
            | Format::Etcd
            | Format::Csv
            | Format::Records => None,
        }
    }
}

/// Turns a JSON string into the keyword that it stands for, if it can be one.
pub(crate) fn as_keyword(form: Form) -> Form {
    let is_plain = |char: char| char.is_alphanumeric() || "-_/?!.".contains(char);
    match form {
        Form::Text(name) if !name.is_empty() && name.chars().all(is_plain) => Form::Keyword(name.into()),
        form => form,
    }
}

/// Presents the records of one of our own files as entries, so that every model can read them.
pub(crate) fn lines_of(mut records: Vec<Record>) -> Result<Vec<Line>, String> {
    records.sort_by_key(Record::time_ns);
    let (mut order, mut export, mut lines) =
        (InOrder::default(), Export::new(Shape::Edn, Vec::new()), Vec::new());
    let mut add = |record: Record| -> Result<(), String> {
        let line = export.line(&record)?;
        lines.push(match record {
            Record::Event(Event::Invoke { op, .. }) => line.with(ID_FIELD, Form::Int(op.0.cast_signed())),
            _ => line,
        });
        Ok(())
    };
    for record in records {
        order.push(record)?.into_iter().try_for_each(&mut add)?;
    }
    order.rest().into_iter().try_for_each(add)?;
    Ok(lines)
}

/// The first process number for clients that continue after an unknown outcome.
const FRESH_PROCESS: i64 = 1 << 20;

/// Turns records into entries. It holds only the pending operations and each client's process.
pub(crate) struct Export {
    pub(crate) shape: Shape,
    pending: HashMap<OpId, Pending>,
    processes: BTreeMap<ClientId, i64>,
    next_fresh: i64,
    /// Whether an operation without a key, and one with a key, have been written.
    has_written: [bool; 2],
    txns: TxnExport,
    /// The invocation times of the final reads, in ascending order.
    final_times: Vec<u64>,
}

struct Pending {
    client: ClientId,
    key: Arc<str>,
    call: Call,
    is_keyed: bool,
    invocation: Line,
}

impl Export {
    pub(crate) fn new(shape: Shape, final_times: Vec<u64>) -> Self {
        let (pending, processes, txns) = Default::default();
        Export {
            shape,
            pending,
            processes,
            next_fresh: FRESH_PROCESS,
            has_written: [false; 2],
            txns,
            final_times,
        }
    }

    pub(crate) fn line(&mut self, record: &Record) -> Result<Line, String> {
        let line = match record {
            Record::Event(Event::Invoke { op, client, key, call, time_ns }) => {
                self.invoke(*op, *client, key, call, *time_ns)
            }
            Record::Event(Event::Return { op, outcome, node, .. }) => {
                let line = self.complete(*op, outcome)?;
                node.iter().fold(line, |line, node| line.with("node", Form::Text(node.to_string())))
            }
            Record::Fault(note) => fault_line(note),
        };
        Ok(Line { time_ns: Some(record.time_ns()), ..line })
    }

    fn invoke(&mut self, op: OpId, client: ClientId, key: &Arc<str>, call: &Call, time_ns: u64) -> Line {
        let own = i64::from(client.0);
        let process = *self
            .processes
            .entry(client)
            .or_insert_with(|| if own < FRESH_PROCESS { own } else { next(&mut self.next_fresh) });
        let (f, argument) = match call {
            Call::Read => ("read", Form::Nil),
            Call::Write(value) => ("write", Form::of_value(value)),
            Call::Append(value) => ("append", Form::of_value(value)),
            Call::Cas { expected, new } => {
                ("cas", Form::Vector(vec![optional(expected.as_ref()), Form::of_value(new)]))
            }
            // The register of elle-cli has no delete.
            Call::Delete => (if self.shape == Shape::Json { "write" } else { "delete" }, Form::Nil),
            Call::Txn(txn) => ("txn", self.txns.argument(key, txn)),
        };
        let is_ambiguous = argument.pair().is_some_and(|(_, second)| f != "cas" || second.pair().is_some());
        let is_keyed = f != "txn" && (**key != *SOLE_KEY || is_ambiguous);
        self.has_written[usize::from(is_keyed)] = true;
        let value = Some(keyed(is_keyed, key, argument));
        let mut line = Line {
            process: Form::Int(process),
            kind: Kind::Invoke,
            f: Form::keyword(f),
            value,
            ..Line::default()
        };
        if self.final_times.binary_search(&time_ns).is_ok() {
            line = line.with(FINAL_FIELD, Form::Bool(true));
        }
        if process != own {
            line = line.with(CLIENT_FIELD, Form::Int(own));
        }
        self.pending.insert(
            op,
            Pending { client, key: Arc::clone(key), call: call.clone(), is_keyed, invocation: line.clone() },
        );
        if f == "append" || self.has_written == [true; 2] {
            line.with(EXACT_FIELD, Form::Bool(true))
        } else {
            line
        }
    }

    fn complete(&mut self, op: OpId, outcome: &Outcome) -> Result<Line, String> {
        let pending = self.pending.remove(&op).ok_or_else(|| format!("{op} returns, but is not pending"))?;
        let Pending { client, key, call, is_keyed, invocation } = pending;
        let unsuccessful =
            |line: Line, kind, reason: &str| Line { kind, ..line }.with("error", Form::of_value(reason));
        let (answer, claim) = match outcome {
            Outcome::Ok(answer, claim) => (answer, claim),
            Outcome::Failed(reason) => return Ok(unsuccessful(invocation, Kind::Fail, reason)),
            Outcome::Unknown(reason) => {
                self.processes.insert(client, next(&mut self.next_fresh));
                return Ok(unsuccessful(invocation, Kind::Info, reason));
            }
        };
        let mismatch = |line, found| {
            unsuccessful(line, Kind::Fail, ":precondition-failed").with(FOUND_FIELD, Form::Vector(found))
        };
        let ok = Line { kind: Kind::Ok, ..invocation };
        let mut line = match (answer, &call) {
            _ if !answer.fits(&call) => return Err(format!("the result of {op} does not match its call")),
            (Answer::Value(seen), _) => {
                Line { value: Some(keyed(is_keyed, &key, optional(seen.as_ref()))), ..ok }
            }
            (Answer::Txn(ret), Call::Txn(txn)) => {
                Line { value: Some(self.txns.result(&key, txn, ret)), ..ok }
            }
            (Answer::CasFailed(found), _) => {
                mismatch(ok, found.iter().map(|found| Form::of_value(found)).collect())
            }
            (Answer::CasFailedAbsent, _) => mismatch(ok, vec![Form::Nil]),
            _ => ok,
        };
        for (name, version) in
            [(CREATED_FIELD, claim.created), (REPLACED_FIELD, claim.replaced), (SEEN_FIELD, claim.seen)]
        {
            line.others.extend(version.map(|version| (name.to_owned(), Form::Text(version.to_string()))));
        }
        Ok(line)
    }
}

fn next(fresh: &mut i64) -> i64 {
    *fresh += 1;
    *fresh - 1
}

fn keyed(is_keyed: bool, key: &str, value: Form) -> Form {
    if is_keyed { Form::Vector(vec![Form::of_value(key), value]) } else { value }
}

fn optional(value: Option<&Value>) -> Form {
    value.map_or(Form::Nil, |value| Form::of_value(value))
}

fn fault_line(note: &FaultNote) -> Line {
    let [process, f, value] = [&note.process, &note.what, &note.value].map(|text| Form::of_text(text));
    Line { process: as_keyword(process), f: as_keyword(f), value: Some(value), ..Line::default() }
}
