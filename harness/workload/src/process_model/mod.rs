//! A sequential model that is the user's program, for the linearizability search (docs/own-models.md).
//!
//! A step of the program may have several next states, so a state of the search is the set of those that are possible.
//!
//! The search cannot handle an error in a step. So once the program fails or the time is up, every step is refused
//! and a flag tells the search to disregard what it finds. A failure is never a verdict.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::io;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_base::text::{printable, quote_tail};
use ordeal_base::threads::Lock;
use ordeal_history::Budget;
use ordeal_history::check::Analysis;
use ordeal_history::linear::Model;
use ordeal_lab::clocks::Speed;
use ordeal_system::external::child::{LineProcess, REPLY_TIMEOUT};
use ordeal_system::external::output::Output;
use ordeal_system::external::{child, excerpt};
use ordeal_system::op::{Value, json};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::linearizable::{Expectation, Specification, check_until};
use super::{Checker, Operation, Recording};

/// How long the program may take to exit at the end of its input, before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);
/// The cache gets the memory budget divided by this, and the search gets the rest.
const CACHE_DIVISOR: usize = 4;
/// The size of a cached answer without its texts, in tables that are half empty.
const ANSWER_BYTES: usize = 256;
const HINT: &str = r#"hint: answer `init` with one line like {"state": 0}, and `step` with {"state": 1, "result": 1} or null; flush, and log to stderr; `ordeal check` runs the model again"#;

/// Checks that the operations on each key are linearizable, with this program as the model.
pub(super) struct ProcessModel(pub(super) Command);

/// JSON in a canonical form, so that equal values have equal text.
type Text = Arc<str>;

/// The initial state of a running program, and what the program wants to know.
struct Session<'a> {
    initial: State<'a>,
    sees_process: bool,
}

/// The states that the model may be in.
#[derive(Clone)]
struct State<'a> {
    /// Sorted, and never empty.
    texts: Vec<Text>,
    program: &'a Program,
}

/// What a client got.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Returned {
    text: Text,
    /// Whether that only acknowledges the operation.
    is_echo: bool,
}

/// A reply of the program.
#[derive(Clone, Default)]
struct Transition {
    /// None if the operation is impossible.
    states: Vec<Text>,
    /// `None` accepts any result.
    result: Option<Text>,
}

/// A part of an operation that a step gets only if the reply to `init` asks for it. Each makes more steps differ.
#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Seen {
    Result,
    Process,
}

/// A step. The result is absent if the outcome is unknown, or if the program does not see it.
#[derive(PartialEq, Eq, Hash)]
struct Question {
    state: Text,
    op: Text,
    result: Option<Text>,
}

/// The running program. A long search uses it from two threads.
struct Program {
    connection: Mutex<Connection>,
    cache: Mutex<Cache>,
    sees_result: bool,
    /// Set when a step was refused because the program has failed or the time is up.
    stop: AtomicBool,
}

struct Connection {
    process: LineProcess,
    log: Output,
    reply_timeout: Duration,
    /// The end of the check's time.
    end: Instant,
    error: Option<anyhow::Error>,
}

/// The answers so far. It is emptied when it is full.
#[derive(Default)]
struct Cache {
    answers: HashMap<Question, Transition>,
    /// The interned states.
    states: HashSet<Text>,
    bytes: usize,
    bytes_max: usize,
}

impl Checker for ProcessModel {
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis> {
        check(&self.0, &history.operations()?, history.budget).map_err(|error| anyhow!("{error:#}\n{HINT}"))
    }
}

/// Checks operations with this program as the model.
pub(super) fn check(command: &Command, operations: &[Operation], budget: Budget) -> anyhow::Result<Analysis> {
    run(command, operations, budget).map_err(|error| anyhow!("the model {error:#}"))
}

fn run(command: &Command, operations: &[Operation], budget: Budget) -> anyhow::Result<Analysis> {
    let mut connection = Connection::start(command, budget.time).context("did not start")?;
    let (texts, seen) = connection.init().map_err(|error| connection.with_stderr(&error))?;
    let cache = Cache { bytes_max: budget.memory_bytes / CACHE_DIVISOR, ..Cache::default() };
    let budget = Budget {
        time: connection.end.saturating_duration_since(Instant::now()),
        memory_bytes: budget.memory_bytes - cache.bytes_max,
    };
    let program = Program {
        connection: connection.into(),
        cache: cache.into(),
        sees_result: seen.contains(&Seen::Result),
        stop: AtomicBool::new(false),
    };
    let session =
        Session { initial: State { texts, program: &program }, sees_process: seen.contains(&Seen::Process) };
    let analysis = check_until(&session, operations, budget, &program.stop);
    let mut connection = program.connection.locked();
    let ended = match connection.error.take() {
        Some(error) => Err(error),
        // The last request may still be open.
        None if program.stop.load(Ordering::Relaxed) => Ok(()),
        None => connection.close(),
    };
    ended.map(|()| analysis).map_err(|error| connection.with_stderr(&error))
}

impl<'a> Specification for Session<'a> {
    type State = State<'a>;

    fn initial(&self) -> &State<'a> {
        &self.initial
    }

    /// Returns the fields that an operation adds to a request.
    fn call(&self, operation: &Operation) -> Text {
        let op = &operation.op;
        let mut fields = format!(r#""f":{},"key":{},"value":{}"#, json!(op.f), op.key, op.value);
        if self.sees_process {
            fields += &format!(r#","process":{}"#, operation.process);
        }
        fields.into()
    }

    fn result(&self, operation: &Operation, result: &Value) -> Returned {
        Returned { text: result_text(result), is_echo: operation.is_echo }
    }

    fn expectation(&self, state: &State<'a>, call: &Text) -> Option<Expectation> {
        let result = match &state.texts[..] {
            [only] => state.program.step(only, call, None).result,
            _ => None,
        };
        Some(Expectation { state: state.texts.join(" or "), result: result.map(|text| text.to_string()) })
    }
}

impl Model for State<'_> {
    type Op = Text;
    type Ret = Returned;

    fn step(&self, op: &Text, returned: Option<&Returned>) -> Option<Self> {
        let mut texts = Vec::new();
        for state in &self.texts {
            let Transition { states, result } = self.program.step(state, op, returned);
            if returned.zip(result).is_none_or(|(returned, expected)| returned.matches(&expected)) {
                texts.extend(states);
            }
        }
        texts.sort_unstable();
        texts.dedup();
        (!texts.is_empty()).then_some(State { texts, program: self.program })
    }

    fn has_slow_steps() -> bool {
        true
    }

    fn heap_bytes(&self) -> usize {
        self.texts.capacity() * size_of::<Text>() + self.texts.iter().map(|text| text.len()).sum::<usize>()
    }
}

impl Returned {
    /// A model need not know how a file spells its acknowledgements.
    fn matches(&self, expected: &str) -> bool {
        *self.text == *expected || (self.is_echo && matches!(expected, "null" | "true"))
    }
}

impl PartialEq for State<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.texts == other.texts
    }
}

impl Eq for State<'_> {}

impl Hash for State<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.texts.hash(hasher);
    }
}

impl Program {
    fn step(&self, state: &Text, op: &Text, returned: Option<&Returned>) -> Transition {
        let result = match returned {
            Some(returned) if self.sees_result => Some(Arc::clone(&returned.text)),
            _ => None,
        };
        let question = Question { state: Arc::clone(state), op: Arc::clone(op), result };
        if let Some(answer) = self.cache.locked().answers.get(&question) {
            return answer.clone();
        }
        let mut connection = self.connection.locked();
        if self.stop.load(Ordering::Relaxed) {
            return Transition::default();
        }
        let outcome = match &question.result {
            Some(result) => format!(r#","outcome":"ok","result":{result}"#),
            None if self.sees_result => r#","outcome":"unknown","result":null"#.to_owned(),
            None => String::new(),
        };
        match connection.ask(&format!(r#"{{"type":"step","state":{state},{op}{outcome}}}"#), parse_step) {
            Ok(answer) => self.cache.locked().insert(question, answer),
            Err(error) => {
                connection.error = (!error.is::<OutOfTime>()).then_some(error);
                self.stop.store(true, Ordering::Relaxed);
                Transition::default()
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("did not reply within the time of the check")]
struct OutOfTime;

impl Connection {
    fn start(command: &Command, time: Duration) -> anyhow::Result<Connection> {
        let log = Output::new()?;
        let process = LineProcess::start(Speed::REAL, &mut child::copy(command), Some(&log))?;
        // Even in a short check, a program that hangs must differ from a search that runs out of time.
        let reply_timeout = REPLY_TIMEOUT.min(time / 2);
        Ok(Connection { process, log, reply_timeout, end: Instant::now() + time, error: None })
    }

    fn init(&mut self) -> anyhow::Result<(Vec<Text>, Vec<Seen>)> {
        self.ask(r#"{"type":"init"}"#, parse_init)
    }

    fn ask<T>(&mut self, request: &str, parse: fn(&str) -> anyhow::Result<T>) -> anyhow::Result<T> {
        ensure!(Instant::now() < self.end, OutOfTime);
        let deadline = Instant::now() + self.reply_timeout;
        let line = match self.process.request_reply(&request, deadline.min(self.end)) {
            Ok(line) => line,
            Err(error) => match error.kind() {
                io::ErrorKind::TimedOut if self.end < deadline => bail!(OutOfTime),
                io::ErrorKind::TimedOut => {
                    bail!("did not reply to {} within {:.1?}", excerpt(request), self.reply_timeout)
                }
                io::ErrorKind::InvalidData => bail!("printed too much: {error}"),
                _ => bail!("exited without a reply to {}", excerpt(request)),
            },
        };
        parse(&line).map_err(|error| anyhow!("printed {}: {}", excerpt(&line), printable(&error.to_string())))
    }

    /// Checks that no line is left over. After a surplus line, each reply was taken for that of a later request.
    fn close(&mut self) -> anyhow::Result<()> {
        match self.process.close(Instant::now() + EXIT_TIMEOUT) {
            Some(line) => bail!("printed more than one line for a request; left over: {}", excerpt(&line)),
            None => Ok(()),
        }
    }

    fn with_stderr(&self, error: &anyhow::Error) -> anyhow::Error {
        anyhow!("{error:#}{}", quote_tail(&self.log.end()))
    }
}

impl Cache {
    /// Stores an answer, and returns it with its states interned.
    fn insert(&mut self, question: Question, mut answer: Transition) -> Transition {
        if self.bytes >= self.bytes_max {
            *self = Cache { bytes_max: self.bytes_max, ..Cache::default() };
        }
        let question = Question { state: self.intern(question.state), ..question };
        self.bytes +=
            ANSWER_BYTES + question.op.len() + answer.result.as_ref().map_or(0, |result| result.len());
        for state in &mut answer.states {
            *state = self.intern(Arc::clone(state));
            self.bytes += size_of::<Text>();
        }
        self.answers.insert(question, answer.clone());
        answer
    }

    fn intern(&mut self, state: Text) -> Text {
        if let Some(known) = self.states.get(&state) {
            return Arc::clone(known);
        }
        self.bytes += state.len();
        self.states.insert(Arc::clone(&state));
        state
    }
}

/// The fields of a reply.
type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Returns the initial states, and what the steps are to see.
fn parse_init(line: &str) -> anyhow::Result<(Vec<Text>, Vec<Seen>)> {
    let mut fields = parse_fields(line)?.context("expected the initial state")?;
    let seen = fields.remove("sees").map(|list| serde_json::from_str(list.get())).transpose()?;
    let mut states = transition(fields)?.states;
    ensure!(!states.is_empty(), "expected at least one initial state");
    states.sort_unstable();
    states.dedup();
    Ok((states, seen.unwrap_or_default()))
}

fn parse_step(line: &str) -> anyhow::Result<Transition> {
    parse_fields(line)?.map_or(Ok(Transition::default()), transition)
}

fn parse_fields(line: &str) -> anyhow::Result<Option<Fields<'_>>> {
    // This also limits the depth of the recursions below.
    match serde_json::from_str(line)? {
        Value::Null => Ok(None),
        Value::Object(_) => Ok(Some(serde_json::from_str(line)?)),
        _ => bail!("expected an object or null"),
    }
}

fn transition(mut fields: Fields<'_>) -> anyhow::Result<Transition> {
    let result = fields.remove("result").map(|raw| serde_json::from_str::<Value>(raw.get())).transpose()?;
    let (one, several) = (fields.remove("state"), fields.remove("states"));
    // A misspelled `result` would accept every history.
    if let Some(name) = fields.keys().next() {
        bail!("unknown field `{name}`, expected `state`, `states` or `result`");
    }
    let raw: Vec<&RawValue> = match (one, several) {
        (Some(state), None) => vec![state],
        (None, Some(states)) => {
            serde_json::from_str(states.get()).map_err(|_| anyhow!("`states` is not a list"))?
        }
        (None, None) => bail!("missing field `state`"),
        (Some(_), Some(_)) => bail!("expected either `state` or `states`"),
    };
    let mut states = Vec::with_capacity(raw.len());
    for state in raw {
        states.push(Text::from(state_text(state)?));
    }
    Ok(Transition { states, result: result.as_ref().map(result_text) })
}

/// Sorts the fields of objects. Numbers keep their digits, since the program gets the state back.
fn state_text(state: &RawValue) -> serde_json::Result<String> {
    let text = state.get();
    Ok(if text.starts_with('{') {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
        let fields = fields.into_iter().map(|(name, it)| Ok(format!("{}:{}", json!(name), state_text(it)?)));
        format!("{{{}}}", fields.collect::<serde_json::Result<Vec<_>>>()?.join(","))
    } else if text.starts_with('[') {
        let items = serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter().map(state_text);
        format!("[{}]", items.collect::<serde_json::Result<Vec<_>>>()?.join(","))
    } else {
        text.to_owned()
    })
}

/// Sorts the fields of objects, and writes whole numbers without a fraction.
fn result_text(result: &Value) -> Text {
    match result {
        Value::Number(number) if number.is_f64() => match number.as_f64().unwrap_or_default() {
            // This matches -0.0 too.
            0.0 => "0".to_owned(),
            whole if whole.fract() == 0.0 => format!("{whole:.0}"),
            _ => number.to_string(),
        },
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(result_text)).join(",")),
        Value::Object(fields) => {
            let mut fields = Vec::from_iter(
                fields.iter().map(|(name, it)| format!("{}:{}", json!(name), result_text(it))),
            );
            fields.sort_unstable();
            format!("{{{}}}", fields.join(","))
        }
        _ => result.to_string(),
    }
    .into()
}
