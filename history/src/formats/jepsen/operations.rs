//! Pairs invocations with completions, for every model. Only pending operations are held in memory.
//!
//! The order of the lines is the real-time order, as it is for Jepsen's checkers. Timestamps that are missing
//! or do not increase are adjusted to follow it. Only lines that were sorted by their times keep equal times.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;

use super::Lines;
use super::layout::{Layout, Values, tuple};
use super::line::{CLIENT_FIELD, FOUND_FIELD, Function, ID_FIELD, Kind, Line, is_nemesis};
use crate::cold_sort::ColdSort;
use crate::display::{Notation, Status, moment};
use crate::formats::edn::value::Form;
use crate::formats::error::{ParseError, Place};
use crate::formats::legend::{Legend, NamedProcess};
use crate::formats::record::FaultNote;
use crate::formats::source::Caveats;
use crate::operation::ClientId;

/// The gap between two lines without timestamps, wide enough to draw.
const STEP_NS: u64 = 1_000_000;

/// Named processes are numbered from here.
const FIRST_NAMED: u32 = 1_000_000_000;

/// An operation whose values no model has interpreted yet.
#[derive(Debug, Clone)]
pub(crate) struct Op {
    pub(crate) id: u64,
    pub(crate) client: u32,
    pub(crate) process: Form,
    pub(crate) f: Form,
    pub(crate) function: Function,
    pub(crate) key: Option<Form>,
    pub(crate) argument: Form,
    /// The value of the `:ok` line.
    pub(crate) result: Form,
    pub(crate) status: Status,
    /// `None` if the file has only the completion.
    pub(crate) invoked_ns: Option<u64>,
    pub(crate) returned_ns: Option<u64>,
    /// The position of its last line.
    pub(crate) place: Place,
    /// Whether the completion changed the key or the argument.
    pub(super) is_amended: bool,
    /// Whether it is a final read, if one of its lines says so.
    pub(crate) final_mark: Option<bool>,
    /// The line of the invocation without its function and value, if the functions have no known meaning.
    pub(crate) invocation: Option<Box<Line>>,
    /// That of its history.
    pub(crate) notation: Notation,
    node: Option<Form>,
    has_value: bool,
    has_tuple: bool,
}

impl Op {
    /// Returns the keys that the operation names.
    pub(crate) fn keys(&self) -> Vec<String> {
        let mut keys = match (&self.key, self.function) {
            (Some(key), _) => vec![key.to_value()],
            (None, Function::Txn) => {
                let keys = |list: &Form, at: usize| -> Vec<String> {
                    list.parts()
                        .into_iter()
                        .flatten()
                        .filter_map(|part| Some(part.parts()?.get(at)?.to_value()))
                        .collect()
                };
                let txn = &self.argument;
                [
                    keys(txn, 1),
                    keys(txn.get("compare"), 0),
                    keys(txn.get("then"), 1),
                    keys(txn.get("else"), 1),
                ]
                .concat()
            }
            (None, _) => Vec::new(),
        };
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Returns the node of its completion, or else that of its invocation.
    pub(crate) fn node(&self) -> Option<Cow<'_, str>> {
        self.node.as_ref().map(|node| node.name().map_or_else(|| node.to_value().into(), Cow::from))
    }

    /// Names it in a sentence: `#7 (c3 at 1.200 s)`.
    pub(crate) fn cite(&self, invoked_ns: u64) -> String {
        let client = self.notation.client(ClientId(self.client));
        format!("#{} ({client} at {})", self.id, self.notation.moment(invoked_ns))
    }

    /// Returns the result of a successful operation.
    pub(crate) fn ok(&self) -> Option<&Form> {
        (self.status == Status::Ok).then_some(&self.result)
    }
}

/// The meaning of a line.
pub(crate) enum Step<'a> {
    Fault(FaultNote),
    Invoke(&'a Op),
    Complete(&'a Op, &'a Line),
}

/// Settings of a [`Matcher`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rules {
    pub(crate) layout: Layout,
    /// Overrides the layout on whether pairs are `[key value]`.
    pub(crate) independent: Option<bool>,
    /// Values are `[version value]`.
    pub(crate) is_versioned: bool,
    /// Every client operation is a transaction, whatever its `:f`.
    pub(crate) is_transactional: bool,
    /// No function but a read has a known meaning, so arguments and results stay as they are.
    pub(crate) is_untyped: bool,
}

impl Rules {
    fn has_keys(self) -> bool {
        self.independent.unwrap_or(self.layout.has_keys())
    }

    pub(crate) fn values(self) -> Values {
        self.layout.values(self.has_keys())
    }
}

pub(crate) struct Matcher {
    lines: Box<dyn Lines>,
    pub(crate) line: Line,
    pub(crate) rules: Rules,
    pending: FxHashMap<u32, Box<Op>>,
    completed: Option<Box<Op>>,
    names: BTreeMap<String, u32>,
    /// The numbers of the named processes that the legend lists, whether or not they have occurred.
    reserved: FxHashMap<String, u32>,
    notation: Notation,
    next_id: u64,
    /// Whether a pair has been interpreted, so that it is too late to change the layout.
    has_seen_pair: bool,
    clock: Clock,
    /// The invocation times of the operations that are marked as final.
    final_times: BTreeSet<u64>,
    overridden: Occurrences,
    moved: Occurrences,
    ignored: Occurrences,
    uninvoked: Occurrences,
}

impl Matcher {
    pub(crate) fn new(mut lines: Box<dyn Lines>, rules: Rules) -> Self {
        let mut reserved = FxHashMap::default();
        let notation = lines.take_legend().map(|legend| notation(legend, &mut reserved)).unwrap_or_default();
        let clock = Clock { keeps_ties: lines.follow_times(), ..Clock::default() };
        Matcher {
            lines,
            line: Line::default(),
            rules,
            pending: FxHashMap::default(),
            completed: None,
            names: BTreeMap::new(),
            reserved,
            notation,
            next_id: 0,
            has_seen_pair: false,
            clock,
            final_times: BTreeSet::new(),
            overridden: Occurrences::default(),
            moved: Occurrences::default(),
            ignored: Occurrences::default(),
            uninvoked: Occurrences::default(),
        }
    }

    /// Reads the next line. Returns `false` at the end.
    pub(crate) fn advance(&mut self) -> Result<bool, ParseError> {
        self.lines.read(&mut self.line)
    }

    /// Interprets the current line, and takes its value.
    pub(crate) fn step(&mut self) -> Result<Step<'_>, ParseError> {
        let place = self.line.place;
        self.interpret().map_err(|detail| ParseError::invalid(place, detail))
    }

    /// Returns the operations that never completed.
    pub(crate) fn unfinished(&self) -> Vec<&Op> {
        let mut pending: Vec<&Op> = self.pending.values().map(|op| &**op).collect();
        pending.cold_sort_by_key(|op| op.id);
        pending
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let ambiguity =
            self.rules.layout.ambiguity().filter(|_| self.has_seen_pair && self.rules.independent.is_none());
        let is_unlisted = |name: &String| !name.starts_with("nil ") && !self.reserved.contains_key(name);
        let names = self.names.iter().filter(|(name, _)| is_unlisted(name)).take(5);
        let names: Vec<String> = names.map(|(name, client)| format!("{name} is c{client}")).collect();
        let warnings = [
            self.clock.has_guessed.then(|| "lines without a time are shown one millisecond apart".to_owned()),
            self.clock
                .contradictions
                .describe("timestamps contradict the order of the lines, and the verdict follows the lines"),
            ambiguity.map(str::to_owned),
            (!names.is_empty())
                .then(|| format!("named processes are checked as clients: {}", names.join(", "))),
            self.overridden
                .describe("the value of an :ok differs from that of its invocation, and replaces it"),
            self.uninvoked.describe("transactions have no invocation, so their start times are unknown"),
        ];
        warnings.into_iter().flatten().chain(self.lines.warnings()).chain(self.omitted()).collect()
    }

    pub(crate) fn caveats(&self) -> Caveats {
        Caveats {
            omitted: self.omitted(),
            written_times: self.clock.adjusted.clone(),
            notation: self.notation.clone(),
            final_times: self.final_times.iter().copied().collect(),
            instants: self.lines.instants(),
            ..Caveats::default()
        }
    }

    fn omitted(&self) -> Vec<String> {
        let moved = self.moved.describe(
            "operations complete on another key than they were invoked on, and only that key is checked",
        );
        let ignored = self.ignored.describe("unknown operations of named processes are left out");
        [moved, ignored, self.lines.omitted()].into_iter().flatten().collect()
    }

    fn interpret(&mut self) -> Result<Step<'_>, String> {
        let mut function = Function::of(&self.line.f);
        let process = self.process(function);
        let time_ns = self.clock.tick(&self.line, process.is_some());
        let Some(process) = process else {
            let line = &self.line;
            if line.kind == Kind::Ok && !is_nemesis(&line.process) {
                self.ignored.add(line.place, || format!("{} by {}", line.f, line.process));
            }
            let [process, what, value] = [&line.process, &line.f, line.value()].map(Form::to_string);
            return Ok(Step::Fault(FaultNote { time_ns, process, what, value }));
        };
        if self.rules.is_transactional {
            function = Function::Txn;
        } else if self.rules.is_untyped {
            if self.rules.has_keys() {
                self.line.nest_cas(function);
            }
            if function != Function::Read {
                function = Function::Other;
            }
        } else {
            let had_keys = self.rules.has_keys();
            self.line.nest_cas(function);
            self.rules.layout.observe(&self.line, function);
            if self.has_seen_pair && had_keys != self.rules.has_keys() {
                return Err(
                    "this line changes the meaning of earlier pairs: pass `--independent yes|no`".to_owned()
                );
            }
        }
        let pending = self.pending.remove(&process);
        let final_mark = self.line.final_mark();
        if final_mark == Some(true) {
            self.final_times.insert(pending.as_ref().and_then(|op| op.invoked_ns).unwrap_or(time_ns));
        }
        let Line { process: name, f, kind, place, .. } = &self.line;
        let mut op = match (pending, kind) {
            (Some(_), Kind::Invoke) if name.is_nil() => {
                return Err("concurrent operations need a :process".to_owned());
            }
            (Some(op), Kind::Invoke) => {
                return Err(format!("process {name} invokes {f} while its {} is pending", op.f));
            }
            (None, Kind::Invoke) => {
                let mut op = self.begin(process, function, Some(time_ns))?;
                op.final_mark = final_mark;
                return Ok(Step::Invoke(self.pending.entry(process).or_insert(op)));
            }
            (Some(op), _) if op.function == function && (function != Function::Other || op.f == *f) => op,
            (Some(op), _) => return Err(format!("process {name} completes {f}, but invoked {}", op.f)),
            (None, _) if name.is_nil() && !self.pending.is_empty() => {
                return Err("the map has no :process".to_owned());
            }
            (None, _) if function == Function::Txn => {
                self.uninvoked.add(*place, || format!("process {name}"));
                let value = self.line.value.clone();
                let op = self.begin(process, function, None)?;
                self.line.value = value;
                op
            }
            (None, _) => return Err(format!("process {name} completes {f} without an invocation")),
        };
        (op.returned_ns, op.place) = (Some(time_ns), self.line.place);
        (op.final_mark, op.node) = (op.final_mark.max(final_mark), self.line.take("node").or(op.node.take()));
        self.complete(&mut op)?;
        Ok(Step::Complete(self.completed.insert(op), &self.line))
    }

    /// Returns the number of the line's process, or `None` if the line is not a client's.
    fn process(&mut self, function: Function) -> Option<u32> {
        let Line { process, f, kind, .. } = &self.line;
        if let Some(number) = own_number(process) {
            return Some(number);
        }
        // Without processes, a completion belongs to the one pending invocation of its function.
        let name = if process.is_nil() { format!("nil {f}") } else { process.to_string() };
        let known = self.names.get(&name).copied();
        let is_client = match function {
            Function::Txn if !is_nemesis(process) => {
                self.line.value().parts().is_some() || known.is_some() || *kind != Kind::Info
            }
            _ if *kind == Kind::Info => known.is_some_and(|known| self.pending.contains_key(&known)),
            Function::Read | Function::Write | Function::Cas | Function::Txn => true,
            _ if is_nemesis(process) => false,
            Function::Other if self.rules.is_transactional || self.rules.is_untyped => true,
            // The logs of clients have no other processes.
            Function::Other if self.clock.keeps_ties => true,
            Function::Other => known.is_some() || process.name().is_none(),
            _ => true,
        };
        let next = self.reserved.get(&name).copied();
        let next = next.unwrap_or_else(|| named_number(self.reserved.len() + self.names.len()));
        is_client.then(|| *self.names.entry(name).or_insert(next))
    }

    fn begin(
        &mut self,
        process: u32,
        function: Function,
        invoked_ns: Option<u64>,
    ) -> Result<Box<Op>, String> {
        let line = &mut self.line;
        let (has_value, mut key) = (line.value.is_some(), line.other("key").cloned());
        let mut argument = line.value.take().unwrap_or_default();
        let is_pair = key.is_none() && tuple(function, &argument).is_some();
        self.has_seen_pair |= is_pair && function != Function::Txn;
        let has_tuple = is_pair && (function == Function::Txn || self.rules.has_keys());
        if has_tuple {
            key = argument.split_pair();
        } else if self.rules.independent == Some(true) && key.is_none() && !argument.is_nil() {
            return Err(format!("the value is {argument}, but `--independent yes` expects [key value]"));
        }
        let client = line.other(CLIENT_FIELD).and_then(|client| u32::try_from(client.integer()?).ok());
        self.next_id += 1;
        Ok(Box::new(Op {
            id: line.other(ID_FIELD).and_then(Form::integer).map_or(self.next_id - 1, i64::cast_unsigned),
            client: client.unwrap_or(process),
            process: line.process.clone(),
            f: std::mem::take(&mut line.f),
            function,
            key,
            argument,
            result: Form::Nil,
            status: Status::Unknown,
            invoked_ns,
            returned_ns: None,
            place: line.place,
            is_amended: false,
            final_mark: None,
            notation: self.notation.clone(),
            node: line.take("node"),
            invocation: self.rules.is_untyped.then(|| Box::new(line.clone())),
            has_value,
            has_tuple,
        }))
    }

    fn complete(&mut self, op: &mut Op) -> Result<(), String> {
        let (is_ok, function) = (self.line.kind == Kind::Ok, op.function);
        if self.line.kind == Kind::Fail {
            op.status = Status::Failed;
            // A cas that is known to have found another value has a result.
            let is_cas = Function::of(&op.f) == Function::Cas;
            if self.rules.is_untyped && is_cas && self.line.other(FOUND_FIELD).is_some() {
                (op.status, op.result) = (Status::Ok, Form::Bool(false));
            }
            return Ok(());
        }
        let needs_value = (is_ok && function.has_result()) || (function.has_argument() && !op.has_value);
        if needs_value && self.line.value.is_none() {
            return Err(format!("{} has no :value field (an absent value is written nil, or null)", op.f));
        }
        let mut value = self.line.value.take().unwrap_or_default();
        if is_ok && is_refusal(op, &value) {
            // A cas that compared and found another value has observed its key. Versions cannot express that.
            let has_compared = function == Function::Cas && !self.rules.is_versioned;
            (op.status, op.result) =
                (if has_compared { Status::Ok } else { Status::Failed }, Form::Bool(false));
            return Ok(());
        }
        // An `:info` can only supply a missing argument. Old versions of Jepsen put the error in its value.
        if !is_ok && (!op.argument.is_nil() || !function.has_argument() || matches!(value, Form::Keyword(_)))
        {
            return Ok(());
        }
        let may_name_key = op.key.is_none()
            && op.argument.is_nil()
            && self.rules.independent.unwrap_or(function.has_argument() && self.rules.has_keys());
        let key = match self.line.other("key") {
            Some(key) if !op.has_tuple => Some(key.clone()),
            _ if (op.has_tuple || may_name_key) && tuple(function, &value).is_some() => value.split_pair(),
            _ if op.has_tuple
                && function.has_result()
                && !value.is_nil()
                && self.rules.independent.is_none() =>
            {
                let key = op.key.take().unwrap_or_default();
                return Err(format!("the value is {value}, expected [{key} …] as in the invocation"));
            }
            _ => None,
        };
        let is_comparable = !op.has_tuple || key.is_some();
        if let Some(key) = key.filter(|key| !op.key.as_ref().is_some_and(|invoked| invoked.equals(key))) {
            if let Some(invoked) = &op.key {
                self.moved.add(op.place, || format!("key {invoked}, then {key}"));
            }
            (op.key, op.is_amended) = (Some(key), true);
        }
        if is_comparable && !self.rules.is_versioned && replaces_argument(op, &value) {
            if !op.argument.is_nil() {
                self.overridden.add(op.place, || format!("{}, then {value}", op.argument));
            }
            (op.argument, op.is_amended) = (value.clone(), true);
        }
        if is_ok {
            (op.status, op.result) = (Status::Ok, value);
        }
        Ok(())
    }
}

/// Returns the number of a process that keeps the one it has.
fn own_number(process: &Form) -> Option<u32> {
    u32::try_from(process.integer()?).ok().filter(|number| *number < FIRST_NAMED)
}

/// Returns the number of the named process that follows `earlier` others.
fn named_number(earlier: usize) -> u32 {
    FIRST_NAMED.saturating_add(u32::try_from(earlier).unwrap_or(u32::MAX))
}

/// Numbers the processes of a legend in advance, because a checker may cite an operation as soon as it is read.
fn notation(legend: Legend, reserved: &mut FxHashMap<String, u32>) -> Notation {
    let mut clients = FxHashMap::default();
    for NamedProcess { process, client } in legend.processes {
        let next = named_number(reserved.len());
        let number =
            own_number(&process).unwrap_or_else(|| *reserved.entry(process.to_string()).or_insert(next));
        clients.insert(ClientId(number), client);
    }
    Notation::of_file(legend.times, clients)
}

/// Whether the value of an `:ok` is `false` or `[key false]`, for an operation whose condition may not hold.
fn is_refusal(op: &Op, value: &Form) -> bool {
    let value = match (value.pair(), &op.key) {
        (Some((named, inner)), Some(key)) if op.has_tuple && named.equals(key) => inner,
        _ => value,
    };
    *value == Form::Bool(false)
        && matches!(op.function, Function::Cas | Function::Acquire | Function::Release | Function::Transfer)
        && op.argument != *value
}

/// Whether a completion's value says what was really written, as Knossos assumes, and is not a mere
/// acknowledgement.
fn replaces_argument(op: &Op, value: &Form) -> bool {
    if !op.function.has_argument() || value.is_nil() {
        return false;
    }
    let is_acknowledgement =
        |form: &Form| matches!(form, Form::Bool(_)) || matches!(form.name(), Some("" | "ok" | "OK" | "done"));
    match op.function {
        _ if op.argument.is_nil() => true,
        // These may return what they read.
        Function::Append | Function::Txn => false,
        _ if op.argument.equals(value) => false,
        Function::Cas => value.pair().is_some(),
        Function::Transfer => !value.get("amount").is_nil(),
        _ => !is_acknowledgement(value) || is_acknowledgement(&op.argument),
    }
}

/// Assigns increasing times to lines.
#[derive(Default)]
struct Clock {
    /// Whether lines with equal times are concurrent, so that their times must stay equal.
    keeps_ties: bool,
    last_ns: Option<u64>,
    /// The latest timestamps written on a completion and on an invocation.
    latest_ns: [u64; 2],
    has_guessed: bool,
    /// The assigned and the written time, where they differ.
    adjusted: Vec<(u64, u64)>,
    contradictions: Occurrences,
}

impl Clock {
    fn tick(&mut self, line: &Line, is_client: bool) -> u64 {
        let after_last = |gap_ns| self.last_ns.map_or(0, |last_ns| last_ns.saturating_add(gap_ns));
        let time_ns = line.time_ns.map_or(after_last(STEP_NS), |written_ns| {
            written_ns.max(after_last(u64::from(!self.keeps_ties)))
        });
        match line.time_ns {
            None => self.has_guessed = true,
            Some(written_ns) if !is_client => return written_ns,
            Some(written_ns) => {
                // Only the order of an invocation and a completion can change a verdict.
                let side = usize::from(line.kind == Kind::Invoke);
                let other_ns = self.latest_ns[1 - side];
                if written_ns < other_ns {
                    let example = || {
                        format!(
                            "time {written_ns} ({}) follows {other_ns} ({})",
                            moment(written_ns),
                            moment(other_ns)
                        )
                    };
                    self.contradictions.add(line.place, example);
                }
                self.latest_ns[side] = self.latest_ns[side].max(written_ns);
                if written_ns < other_ns.max(self.latest_ns[side]) {
                    self.adjusted.push((time_ns, written_ns));
                }
            }
        }
        self.last_ns = Some(time_ns);
        time_ns
    }
}

/// Counts an irregularity and remembers its first example.
#[derive(Default)]
pub(super) struct Occurrences {
    count: usize,
    first: Option<(Place, String)>,
}

impl Occurrences {
    pub(super) fn add(&mut self, place: Place, example: impl FnOnce() -> String) {
        self.count += 1;
        self.first.get_or_insert_with(|| (place, crate::display::shortened(&example(), 120)));
    }

    pub(super) fn describe(&self, subject: &str) -> Option<String> {
        let (place, example) = self.first.as_ref()?;
        Some(format!("{subject} ({} in all; first at {place}: {example})", self.count))
    }
}
