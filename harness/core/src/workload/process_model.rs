//! A sequential model that is the user's program, for the search of [`Linearizable`] (docs/workloads.md).
//!
//! The search cannot handle an error in a step. So once the program fails or the time is up, every step is refused
//! and a flag tells the search to disregard what it finds. A failure is never a verdict.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::File;
use std::hash::{Hash, Hasher};
use std::io;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_history::Budget;
use ordeal_history::check::Analysis;
use ordeal_history::linear::Model;
use serde_json::value::RawValue;

use super::{Checker, Linearizable, Recording};
use crate::lab::clocks::Speed;
use crate::op::{Op, Value, json};
use crate::system::external::child::{self, LineProcess, OUTPUT_TOTAL_BYTES_MAX, REPLY_TIMEOUT, read_end};
use crate::system::external::excerpt;
use crate::system::{printable, quote_tail};
use crate::threads::Lock;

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

/// A state of the model.
#[derive(Clone)]
struct State<'a> {
    text: Text,
    program: &'a Program,
}

/// The effect of an operation that is possible.
#[derive(Clone)]
struct Transition {
    state: Text,
    /// `None` accepts any result.
    result: Option<Text>,
}

/// The running program. A long search uses it from two threads.
struct Program {
    connection: Mutex<Connection>,
    cache: Mutex<Cache>,
    /// Set when a step was refused because the program has failed or the time is up.
    stop: AtomicBool,
}

struct Connection {
    process: LineProcess,
    log: File,
    reply_timeout: Duration,
    /// The end of the check's time.
    end: Instant,
    error: Option<anyhow::Error>,
}

/// The answers by state and operation. It is emptied when it is full.
#[derive(Default)]
struct Cache {
    answers: HashMap<(Text, Text), Option<Transition>>,
    /// The interned states.
    states: HashSet<Text>,
    bytes: usize,
    bytes_max: usize,
}

impl Checker for ProcessModel {
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis> {
        self.run(history).map_err(|error| anyhow!("the model {error:#}\n{HINT}"))
    }
}

impl ProcessModel {
    fn run(&self, history: &Recording) -> anyhow::Result<Analysis> {
        let Budget { time, memory_bytes } = history.budget;
        let mut connection = Connection::start(&self.0, time).context("did not start")?;
        let initial = connection.init().map_err(|error| connection.with_stderr(&error))?;
        let cache = Cache { bytes_max: memory_bytes / CACHE_DIVISOR, ..Cache::default() };
        let mut history = history.clone();
        history.budget.time = connection.end.saturating_duration_since(Instant::now());
        history.budget.memory_bytes -= cache.bytes_max;
        let program =
            Program { connection: connection.into(), cache: cache.into(), stop: AtomicBool::new(false) };
        let initial = State { text: initial, program: &program };
        let analysis = Linearizable::new(initial, op_text, |_, result| result_text(result))
            .check_until(&history, &program.stop)
            .context("has no input")?;
        let mut connection = program.connection.locked();
        let ended = match connection.error.take() {
            Some(error) => Err(error),
            // The last request may still be open.
            None if program.stop.load(Ordering::Relaxed) => Ok(()),
            None => connection.close(),
        };
        ended.map(|()| analysis).map_err(|error| connection.with_stderr(&error))
    }
}

impl Model for State<'_> {
    type Op = Text;
    type Ret = Text;

    fn step(&self, op: &Text, ret: Option<&Text>) -> Option<Self> {
        let Transition { state, result } = self.program.step(&self.text, op)?;
        let is_match = ret.zip(result).is_none_or(|(ret, result)| *ret == result);
        is_match.then_some(State { text: state, program: self.program })
    }

    fn heap_bytes(&self) -> usize {
        self.text.len()
    }
}

impl PartialEq for State<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for State<'_> {}

impl Hash for State<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.text.hash(hasher);
    }
}

impl Program {
    fn step(&self, state: &Text, op: &Text) -> Option<Transition> {
        let question = (Arc::clone(state), Arc::clone(op));
        if let Some(answer) = self.cache.locked().answers.get(&question) {
            return answer.clone();
        }
        let mut connection = self.connection.locked();
        if self.stop.load(Ordering::Relaxed) {
            return None;
        }
        match connection.step(state, op) {
            Ok(answer) => self.cache.locked().insert(question, answer),
            Err(error) => {
                connection.error = (!error.is::<OutOfTime>()).then_some(error);
                self.stop.store(true, Ordering::Relaxed);
                None
            }
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("did not reply within the time of the check")]
struct OutOfTime;

impl Connection {
    fn start(command: &Command, time: Duration) -> anyhow::Result<Connection> {
        let log = tempfile::tempfile()?;
        let process = LineProcess::start(Speed::REAL, &mut child::copy(command), Some(&log))?;
        // Even in a short check, a program that hangs must differ from a search that runs out of time.
        let reply_timeout = REPLY_TIMEOUT.min(time / 2);
        Ok(Connection { process, log, reply_timeout, end: Instant::now() + time, error: None })
    }

    fn init(&mut self) -> anyhow::Result<Text> {
        Ok(self.ask(r#"{"type":"init"}"#)?.context("answered `init` with null")?.state)
    }

    fn step(&mut self, state: &str, op: &str) -> anyhow::Result<Option<Transition>> {
        self.ask(&format!(r#"{{"type":"step","state":{state},{op}}}"#))
    }

    fn ask(&mut self, request: &str) -> anyhow::Result<Option<Transition>> {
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
        ensure!(self.log.metadata()?.len() <= OUTPUT_TOTAL_BYTES_MAX, "printed over 16 MiB to stderr");
        parse(line.trim_start_matches('\u{feff}'))
            .map_err(|error| anyhow!("printed {}: {}", excerpt(&line), printable(&error.to_string())))
    }

    /// Checks that no line is left over. After a surplus line, each reply was taken for that of a later request.
    fn close(&mut self) -> anyhow::Result<()> {
        match self.process.close(Instant::now() + EXIT_TIMEOUT) {
            Some(line) => bail!("printed more than one line for a request; left over: {}", excerpt(&line)),
            None => Ok(()),
        }
    }

    fn with_stderr(&self, error: &anyhow::Error) -> anyhow::Error {
        anyhow!("{error:#}{}", quote_tail(&read_end(&self.log)))
    }
}

impl Cache {
    /// Stores an answer, and returns it with its state interned.
    fn insert(&mut self, question: (Text, Text), mut answer: Option<Transition>) -> Option<Transition> {
        if self.bytes >= self.bytes_max {
            *self = Cache { bytes_max: self.bytes_max, ..Cache::default() };
        }
        let (state, op) = (self.intern(question.0), question.1);
        self.bytes += ANSWER_BYTES + op.len();
        if let Some(Transition { state, result }) = &mut answer {
            *state = self.intern(Arc::clone(state));
            self.bytes += result.as_ref().map_or(0, |result| result.len());
        }
        self.answers.insert((state, op), answer.clone());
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

fn parse(line: &str) -> anyhow::Result<Option<Transition>> {
    // This also limits the depth of the recursions below.
    let mut fields = match serde_json::from_str(line)? {
        Value::Null => return Ok(None),
        Value::Object(fields) => fields,
        _ => bail!("expected an object or null"),
    };
    let result = fields.remove("result").map(|result| result_text(&result));
    // A misspelled `result` would accept every history.
    if let Some(name) = fields.keys().find(|name| *name != "state") {
        bail!("unknown field `{name}`, expected `state` or `result`");
    }
    let raw: BTreeMap<String, &RawValue> = serde_json::from_str(line)?;
    let state = state_text(raw.get("state").context("missing field `state`")?)?.into();
    Ok(Some(Transition { state, result }))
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

/// Returns the fields that an operation adds to a request.
fn op_text(op: &Op) -> Text {
    format!(r#""f":{},"key":{},"value":{}"#, json!(op.f), op.key, op.value).into()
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
