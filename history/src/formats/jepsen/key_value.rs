//! Interprets Jepsen operations as reads, writes, appends and compare-and-sets on keys.

use core::fmt::NumBuffer;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::keyless::Keyless;
use super::layout::Values;
use super::line::{CREATED_FIELD, FOUND_FIELD, Function, Line, REPLACED_FIELD, SEEN_FIELD};
use super::operations::{Matcher, Op, Step};
use super::txn::{MicroOp, element, list_text, version};
use crate::display::Status;
use crate::formats::edn::value::Form;
use crate::formats::error::{ParseError, Place};
use crate::formats::origins::EntryNumbers;
use crate::formats::record::{FaultNote, Record};
use crate::formats::source::{Caveats, Halt, Source};
use crate::history::HistoryBuilder;
use crate::operation::{Answer, Call, Claim, ClientId, Event, OpId, Outcome, Value, Versions};

/// The key of operations that name none, as in the history of a single register.
pub const SOLE_KEY: &str = "register";

/// The most key names that are shared between events.
const KEYS_MAX: usize = 1 << 16;

/// The most records that wait behind an invocation whose completion may still amend it.
const HELD_MAX: usize = 1 << 20;

/// The records that are decoded at a time. They fit the cache of one core.
const BATCH_RECORDS: usize = 4096;

/// The records of a Jepsen history of keys.
pub(crate) struct KeyValue {
    matcher: Matcher,
    decoder: Decoder,
    held: VecDeque<(Record, Place)>,
    /// For each pending invocation, the number of records before it.
    pending: FxHashMap<OpId, usize>,
    released: usize,
    place: Place,
    /// Only for a history that is loaded whole, because a stream must not grow with its file.
    entry_numbers: Option<EntryNumbers>,
}

/// The key and call that a completion puts in place of those of its invocation.
type Amendment = Option<Box<(OpId, Arc<str>, Call)>>;

/// Decoded records that wait to be added to a history.
#[derive(Default)]
struct Batch(Vec<(Record, Amendment, Place)>);

impl Batch {
    /// Empties the batch. After an error, `failed_at` has the place of its record.
    fn add_to(
        &mut self,
        builder: &mut HistoryBuilder,
        faults: &mut Vec<FaultNote>,
        failed_at: &mut Option<Place>,
    ) -> Result<(), Halt> {
        for (record, amendment, place) in self.0.drain(..) {
            if let Some(amendment) = amendment {
                builder.amend(amendment.0, amendment.1, amendment.2);
            }
            record.add_to(builder, faults).inspect_err(|_| *failed_at = Some(place))?;
        }
        Ok(())
    }
}

impl KeyValue {
    pub(crate) fn new(matcher: Matcher, is_porcupine: bool) -> Self {
        let decoder = Decoder {
            values: if is_porcupine { Values::Strings } else { matcher.rules.values() },
            is_porcupine,
            is_versioned: matcher.rules.is_versioned,
            has_vector_writes: false,
            sole_key: SOLE_KEY.into(),
            keys: HashMap::new(),
            keyless: Keyless::default(),
        };
        KeyValue {
            matcher,
            decoder,
            held: VecDeque::new(),
            pending: FxHashMap::default(),
            released: 0,
            place: Place::START,
            entry_numbers: None,
        }
    }

    /// Returns the text of an initial value.
    pub(crate) fn initial(&self, form: &Form) -> Option<Value> {
        self.decoder.value(form)
    }

    fn read(&mut self) -> Result<Option<(Record, Amendment)>, ParseError> {
        while self.matcher.advance()? {
            self.place = self.matcher.line.place;
            let number = self.entry_numbers.as_mut().and_then(|numbers| numbers.of_line(&self.matcher.line));
            let step = self.matcher.step()?;
            if let Some(numbers) = &mut self.entry_numbers {
                numbers.note(&step, number);
            }
            let decoded = self.decoder.decode(step);
            if !self.decoder.is_porcupine && self.matcher.rules.values() != self.decoder.values {
                let detail = "this line changes the meaning of earlier values";
                return Err(ParseError::at(
                    self.place,
                    detail,
                    "load the history from a file, which can be read twice",
                ));
            }
            if let Some(decoded) = decoded.map_err(|detail| ParseError::invalid(self.place, detail))? {
                return Ok(Some(decoded));
            }
        }
        Ok(None)
    }

    /// Decodes records until the batch is full. Returns whether more may follow.
    fn fill(&mut self, batch: &mut Batch) -> Result<bool, ParseError> {
        while batch.0.len() < BATCH_RECORDS {
            let Some((record, amendment)) = self.read()? else { return Ok(false) };
            batch.0.push((record, amendment, self.place));
        }
        Ok(true)
    }

    /// Describes an operation that was put on [`SOLE_KEY`] by a guess. In a file that Ordeal wrote, that is its key.
    fn guessed_key(&self) -> Option<String> {
        if self.matcher.rules.layout.exact {
            return None;
        }
        Some(format!("{}, but it is taken for one on the key `{SOLE_KEY}`", self.decoder.keyless.doubt()?))
    }

    fn must_wait(&self) -> bool {
        match self.held.front() {
            Some((Record::Event(Event::Invoke { op, .. }), _)) => {
                self.pending.contains_key(op) && self.held.len() < HELD_MAX
            }
            front => front.is_none(),
        }
    }
}

impl Source for KeyValue {
    fn next(&mut self) -> Result<Option<Record>, ParseError> {
        while self.must_wait()
            && let Some((record, amendment)) = self.read()?
        {
            if let Some(amendment) = amendment {
                let at = self.pending.get(&amendment.0).and_then(|at| at.checked_sub(self.released));
                let Some((Record::Event(Event::Invoke { key, call, .. }), _)) =
                    at.and_then(|at| self.held.get_mut(at))
                else {
                    let detail = format!(
                        "the value differs from that of an invocation more than {HELD_MAX} lines earlier"
                    );
                    return Err(ParseError::invalid(self.place, detail));
                };
                (_, *key, *call) = *amendment;
            }
            match &record {
                Record::Event(Event::Invoke { op, .. }) => {
                    self.pending.insert(*op, self.released + self.held.len())
                }
                Record::Event(Event::Return { op, .. }) => self.pending.remove(op),
                Record::Fault(_) => None,
            };
            self.held.push_back((record, self.place));
        }
        let Some((record, place)) = self.held.pop_front() else { return Ok(None) };
        self.released += 1;
        self.place = place;
        Ok(Some(record))
    }

    /// A history in memory is amended in place, so nothing has to wait. Adding to it mostly waits for new memory, so
    /// another thread adds each batch while this one decodes the next.
    fn collect(&mut self, builder: &mut HistoryBuilder, faults: &mut Vec<FaultNote>) -> Result<(), Halt> {
        self.held.drain(..).try_for_each(|(record, _)| record.add_to(builder, faults))?;
        self.entry_numbers = Some(EntryNumbers::default());
        let mut decoded = Batch::default();
        let mut next = Batch::default();
        let mut has_more = self.fill(&mut decoded);
        let mut added = Ok(());
        let mut failed_at = None;
        while added.is_ok() && matches!(has_more, Ok(true)) {
            has_more = rayon::in_place_scope(|scope| {
                scope.spawn(|_| added = decoded.add_to(builder, faults, &mut failed_at));
                self.fill(&mut next)
            });
            std::mem::swap(&mut decoded, &mut next);
        }
        let added = added.and_then(|()| decoded.add_to(builder, faults, &mut failed_at));
        self.place = failed_at.unwrap_or(self.place);
        // An impossible record comes before the line that could not be decoded.
        added.and(has_more.map(drop).map_err(Halt::Parse))
    }

    fn take_entry_numbers(&mut self) -> EntryNumbers {
        self.entry_numbers.take().unwrap_or_default()
    }

    fn place(&self) -> Place {
        self.place
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = self.matcher.warnings();
        warnings.extend(self.guessed_key());
        warnings
    }

    fn caveats(&self) -> Caveats {
        let mut caveats = self.matcher.caveats();
        caveats.omitted.extend(
            self.decoder.is_versioned.then(|| "the versions of [version value] are left out".to_owned()),
        );
        caveats.omitted.extend(self.guessed_key());
        caveats.has_guessed_keys = self.guessed_key().is_some();
        caveats
    }
}

struct Decoder {
    values: Values,
    /// In Porcupine's key-value logs the empty string is an absent key.
    is_porcupine: bool,
    is_versioned: bool,
    /// Whether a transaction has written a vector, which is then a value and not a list of appended elements.
    has_vector_writes: bool,
    sole_key: Arc<str>,
    keys: HashMap<Form, Arc<str>>,
    keyless: Keyless,
}

impl Decoder {
    fn decode(&mut self, step: Step<'_>) -> Result<Option<(Record, Amendment)>, String> {
        Ok(Some(match step {
            Step::Fault(note) => (Record::Fault(note), None),
            Step::Invoke(op) | Step::Complete(op, _)
                if self.is_porcupine && op.function == Function::Append && op.argument.name() == Some("") =>
            {
                return Ok(None);
            }
            Step::Invoke(op) => {
                let (key, call) = self.call(op)?;
                // It may never complete.
                self.keyless.add_with(op.id, has_key(op), Status::Unknown);
                let (client, time_ns) = (ClientId(op.client), op.invoked_ns.unwrap_or_default());
                (Record::Event(Event::Invoke { op: OpId(op.id), client, key, call, time_ns }), None)
            }
            Step::Complete(op, _) if op.invoked_ns.is_none() => {
                return Err(format!("a transaction without an invocation needs {TXN_MODELS}"));
            }
            Step::Complete(op, line) => {
                let is_amended = op.is_amended
                    || op.function == Function::Txn
                    || (op.argument.is_nil() && op.function.has_argument());
                let amended = is_amended.then(|| self.call(op)).transpose()?;
                let node = op.node().map(Arc::from);
                let (outcome, time_ns) = (self.outcome(op, line)?, op.returned_ns.unwrap_or_default());
                // A cas that failed may still have observed its key.
                let status = if matches!(outcome, Outcome::Ok(..)) { Status::Ok } else { op.status };
                self.keyless.add_with(op.id, has_key(op), status);
                let event = Event::Return { op: OpId(op.id), time_ns, outcome, node };
                (Record::Event(event), amended.map(|(key, call)| Box::new((OpId(op.id), key, call))))
            }
        }))
    }

    fn key(&mut self, key: Option<&Form>) -> Arc<str> {
        let Some(key) = key else { return Arc::clone(&self.sole_key) };
        if let Some(known) = self.keys.get(key) {
            return Arc::clone(known);
        }
        let name: Arc<str> = key.to_value().into();
        if self.keys.len() < KEYS_MAX {
            self.keys.insert(key.clone(), Arc::clone(&name));
        }
        name
    }

    fn value(&self, form: &Form) -> Option<Value> {
        match (form, self.values) {
            (Form::Int(number), _) => Some(number.format_into(&mut NumBuffer::new()).into()),
            (Form::Nil, Values::FormsAndNil) => Some("nil".into()),
            (Form::Text(text), Values::FormsAndNil) if text.trim_matches(['"', '\\']) == "nil" => {
                Some(form.to_string().into())
            }
            (Form::Nil, _) => None,
            (Form::Text(text), _) if self.is_porcupine && text.is_empty() => None,
            (Form::Text(text), Values::Strings) => Some(text.as_str().into()),
            (_, Values::Lists) => list_text(form).map(Value::from),
            _ => Some(form.to_value().into()),
        }
    }

    fn unversioned<'a>(&self, form: &'a Form) -> Result<&'a Form, String> {
        if self.is_versioned { super::objects::versioned(form).map(|(_, value)| value) } else { Ok(form) }
    }

    fn call(&mut self, op: &Op) -> Result<(Arc<str>, Call), String> {
        if self.is_porcupine && op.key.is_none() {
            return Err("the map has no :key".to_owned());
        }
        let (function, key, argument) = if op.function == Function::Txn {
            let MicroOp { function, key, value, .. } = sole_micro_op(op)?;
            self.has_vector_writes |= function == Function::Write && value.parts().is_some();
            (function, Some(key), value)
        } else {
            (op.function, op.key.as_ref(), self.unversioned(&op.argument)?)
        };
        let needs = |model: &str| Err(format!("{} is not an operation on a key: it needs {model}", op.f));
        let call = match function {
            Function::Read
                if argument
                    .parts()
                    .is_some_and(|parts| parts.iter().any(|part| MicroOp::of(part).is_ok())) =>
            {
                return needs(TXN_MODELS);
            }
            Function::Read => Call::Read,
            Function::Write => self.value(argument).map_or(Call::Delete, Call::Write),
            Function::Delete => self.value(&Form::Nil).map_or(Call::Delete, Call::Write),
            // The completion will supply the argument.
            Function::Append | Function::Cas
                if argument.is_nil() && (op.returned_ns.is_none() || op.status == Status::Failed) =>
            {
                Call::Read
            }
            Function::Append if self.values == Values::FormsAndNil => {
                return Err("appends and a cas to nil cannot be checked in one history".to_owned());
            }
            Function::Append if self.values == Values::Lists || op.function == Function::Txn => {
                Call::Append(element(argument).into())
            }
            Function::Append => Call::Append(self.value(argument).ok_or("an append of nil")?),
            Function::Cas => {
                let invalid = || format!("a cas of {argument}, expected [old new]");
                let (old, new) = argument.pair().ok_or_else(invalid)?;
                Call::Cas { expected: self.value(old), new: self.value(new).ok_or_else(invalid)? }
            }
            Function::Enqueue | Function::Dequeue | Function::Drain => return needs("`--model queue`"),
            Function::Add | Function::Remove => return needs("`--model set` or `--model counter`"),
            Function::Acquire | Function::Release => return needs("`--model mutex` or `--model lock`"),
            Function::Transfer => return needs("`--model bank=10,10,10`, with the initial balances"),
            Function::Other if op.f.name() == Some("etcd") => return needs("`--model etcd`"),
            Function::Txn | Function::Other => {
                return Err(format!(
                    "unknown operation {}, expected read, write, cas, append, delete, get or put; \
                     others need a model of your own, such as `--model model.py:step`",
                    op.f
                ));
            }
        };
        Ok((self.key(key), call))
    }

    fn outcome(&self, op: &Op, line: &Line) -> Result<Outcome, String> {
        let reason = || line.other("error").map_or_else(|| "no reason given".to_owned(), Form::to_value);
        let answer = match (op.status, op.function) {
            (Status::Unknown, _) => return Ok(Outcome::Unknown(reason())),
            (Status::Failed, function) => match (function, line.other(FOUND_FIELD).and_then(Form::parts)) {
                (Function::Cas, Some([])) => Answer::CasFailed(None),
                (Function::Cas, Some([found])) => {
                    self.value(found).map_or(Answer::CasFailedAbsent, |found| Answer::CasFailed(Some(found)))
                }
                _ => return Ok(Outcome::Failed(reason())),
            },
            (Status::Ok, Function::Read) => Answer::Value(self.value(self.unversioned(&op.result)?)),
            (Status::Ok, Function::Cas) if op.result == Form::Bool(false) => Answer::CasFailed(None),
            (Status::Ok, Function::Cas) => Answer::CasDone,
            (Status::Ok, Function::Txn) => match sole_micro_op(op)? {
                MicroOp { function: Function::Read, value, .. } if self.has_vector_writes => {
                    Answer::Value(self.value(value))
                }
                MicroOp { function: Function::Read, value, .. } => {
                    Answer::Value(list_text(value).map(Value::from))
                }
                _ => Answer::Done,
            },
            (Status::Ok, _) => Answer::Done,
        };
        if line.others.is_empty() {
            return Ok(Outcome::Ok(answer, Claim::default()));
        }
        let field = |name| line.other(name).map_or(Ok(None), version);
        let claim = Versions {
            created: field(CREATED_FIELD)?,
            replaced: field(REPLACED_FIELD)?,
            seen: field(SEEN_FIELD)?,
        };
        Ok(Outcome::Ok(answer, claim.into()))
    }
}

const TXN_MODELS: &str = "`--model list-append`, `--model rw-register` or `--model txn`";

/// A transaction names its key in its micro-operation.
fn has_key(op: &Op) -> bool {
    op.key.is_some() || op.function == Function::Txn
}

/// A transaction of one micro-operation is an operation on that key.
fn sole_micro_op(op: &Op) -> Result<MicroOp<'_>, String> {
    match op.argument.parts() {
        Some([_]) if op.key.is_none() => super::txn::micro_ops(op)?.next().expect("one micro-operation"),
        Some(parts) => Err(format!("a transaction of {} operations needs {TXN_MODELS}", parts.len())),
        None => Err("this transaction needs `--model txn`".to_owned()),
    }
}
