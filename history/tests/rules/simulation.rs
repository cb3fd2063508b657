//! Histories of correct systems, with refusals, lost replies, late effects and stale replicas.
//!
//! Objects are used one after the other. Each keeps all its versions, and a read picks any that the promise allows.

use std::collections::BTreeSet;
use std::fmt::Write;

use ordeal_history::check::Consistency;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::{Value, json};

/// The models that can be simulated.
pub const MODELS: [&str; 7] =
    ["set-full", "log", "total-queue", "counter-bounds", "fenced-lock", "watch", "bank-total"];

const CLIENTS: usize = 4;
const NODES: usize = 3;

/// Returns the JSON lines of `objects` objects with `operations` operations each, plus their final reads.
pub fn history(model: &str, promise: Consistency, seed: u64, objects: usize, operations: usize) -> String {
    let mut simulation = Simulation {
        model,
        promise,
        is_variant: seed % 2 == 1,
        rng: Pcg64::seed_from_u64(seed),
        lines: String::new(),
        time_ns: 0,
        next: 0,
        key: 0,
        object: Object::default(),
    };
    for key in 0..objects {
        simulation.key = key;
        simulation.object = Object { versions: vec![State::default()], ..Object::default() };
        simulation.run(operations, Phase::Faults);
        if !matches!(model, "fenced-lock" | "watch") {
            simulation.run(NODES, Phase::Converging);
            simulation.run(NODES, Phase::Converged);
        }
    }
    simulation.lines
}

struct Simulation<'a> {
    model: &'a str,
    promise: Consistency,
    /// Whether a queue has acks, and whether a counter has negative deltas.
    is_variant: bool,
    rng: Pcg64,
    lines: String,
    time_ns: u64,
    /// The source of unique values.
    next: i64,
    key: usize,
    object: Object,
}

#[derive(Default)]
struct Object {
    versions: Vec<State>,
    /// The latest version that each client has seen.
    floors: [usize; CLIENTS],
    /// The calls that timed out and can still take effect.
    late: Vec<Call>,
    /// What clients were given and can use later: elements, messages or tokens.
    held: Vec<Value>,
}

#[derive(Clone, Default)]
struct State {
    elements: BTreeSet<i64>,
    events: Vec<(i64, Option<i64>)>,
    /// The sum of a counter, or the last token or revision.
    number: i64,
    fence: i64,
    balances: Vec<i64>,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Faults,
    Converging,
    Converged,
}

struct Call {
    client: usize,
    node: usize,
    f: &'static str,
    argument: Value,
    phase: Phase,
    /// The latest version at its invocation.
    version: usize,
    /// Set once it has taken effect or was refused.
    result: Option<Option<Value>>,
}

impl Simulation<'_> {
    fn run(&mut self, mut operations: usize, phase: Phase) {
        let mut pending: [Option<Call>; CLIENTS] = Default::default();
        while operations > 0 || pending.iter().any(Option::is_some) {
            if self.rng.random_bool(0.02)
                && let Some(call) = self.object.late.pop()
            {
                self.apply(&call);
            }
            let client = self.rng.random_range(0..CLIENTS);
            let may_fail = phase != Phase::Converged && self.rng.random_bool(0.1);
            match pending[client].take() {
                None if operations == 0 => {}
                None => {
                    operations -= 1;
                    let (f, argument) = self.choose(phase);
                    let (node, version) = (operations % NODES, self.object.versions.len() - 1);
                    let call = Call { client, node, f, argument, phase, version, result: None };
                    self.record(&call, "invoke", &call.argument);
                    pending[client] = Some(call);
                }
                Some(call) if may_fail => {
                    let is_refused = call.result.is_none() && self.rng.random();
                    self.record(&call, if is_refused { "fail" } else { "info" }, &call.argument);
                    if call.result.is_none() && !is_refused {
                        self.object.late.push(call);
                    }
                }
                Some(call) => match &call.result {
                    None => pending[client] = Some(Call { result: Some(self.apply(&call)), ..call }),
                    Some(None) => self.record(&call, "fail", &call.argument),
                    Some(Some(result)) => {
                        self.record(&call, "ok", result);
                        if matches!(call.f, "add" | "dequeue" | "acquire") && !result.is_null() {
                            self.object.held.push(result.clone());
                        }
                    }
                },
            }
        }
    }

    fn choose(&mut self, phase: Phase) -> (&'static str, Value) {
        self.next += 1;
        let (roll, held) = (self.rng.random_range(0..10), &mut self.object.held);
        let latest = self.object.versions.last().map_or(0, |state| state.number);
        let recent = json!((latest - self.rng.random_range(0..12)).max(0));
        match (self.model, roll) {
            ("total-queue", _) if phase != Phase::Faults => ("drain", Value::Null),
            ("log", _) if phase != Phase::Faults => ("read", json!(0)),
            _ if phase != Phase::Faults => ("read", Value::Null),
            ("set-full", 0..4) => ("add", json!(self.next)),
            ("set-full", 4..6) if !held.is_empty() => ("remove", held.remove(0)),
            ("set-full", 6) => ("list", json!(2)),
            ("log", 0..6) => ("append", json!(self.next)),
            ("log", _) => ("read", recent),
            ("total-queue", 0..4) => ("enqueue", json!(self.next)),
            ("total-queue", 4..7) if self.is_variant && !held.is_empty() => ("ack", held.remove(0)),
            ("total-queue", _) => ("dequeue", Value::Null),
            ("counter-bounds", 0..5) => ("add", json!(roll - if self.is_variant { 2 } else { 0 })),
            ("fenced-lock", 0..6) if !held.is_empty() => {
                let token = held[held.len() - 1 - self.rng.random_range(0..held.len().min(3))].clone();
                (if roll == 0 { "release" } else { "write" }, token)
            }
            ("fenced-lock", _) => ("acquire", json!(100)),
            ("watch", 0..4) => ("put", json!(self.next)),
            ("watch", 4..6) => ("delete", Value::Null),
            ("watch", _) => ("watch", recent),
            ("bank-total", 0) => ("open", json!({"0": 10, "1": 10, "2": 0})),
            ("bank-total", 1..6) => {
                ("transfer", json!({"from": roll % 3, "to": self.rng.random_range(0..3), "amount": roll}))
            }
            _ => ("read", Value::Null),
        }
    }

    /// Returns the result of a call, or `None` if it is refused.
    fn apply(&mut self, call: &Call) -> Option<Value> {
        if matches!(call.f, "read" | "list" | "watch") {
            return Some(self.read(call));
        }
        let mut state = self.object.versions.last().expect("an object starts with one version").clone();
        let result = self.write(call, &mut state)?;
        self.object.floors[call.client] = self.object.versions.len();
        self.object.versions.push(state);
        Some(result)
    }

    fn write(&mut self, call: &Call, state: &mut State) -> Option<Value> {
        let value = call.argument.as_i64().unwrap_or_default();
        let is_absent = state.events.last().is_none_or(|(_, value)| value.is_none());
        match call.f {
            "add" if self.model == "counter-bounds" => state.number += value,
            "add" | "enqueue" => drop(state.elements.insert(value)),
            "remove" | "ack" => drop(state.elements.remove(&value)),
            "dequeue" => {
                let message = state.elements.iter().nth(self.rng.random_range(0..2)).copied();
                state.elements.retain(|other| self.is_variant || Some(*other) != message);
                return Some(json!(message));
            }
            "drain" if self.rng.random() => return Some(json!(state.elements)),
            "drain" if self.is_variant => return Some(json!(state.elements)),
            "drain" => return Some(json!(std::mem::take(&mut state.elements))),
            "delete" if is_absent && self.rng.random() => return Some(Value::Null),
            "append" | "put" | "delete" => {
                state.number += self.rng.random_range(1..4);
                state.events.push((state.number, call.argument.as_i64()));
                return Some(match call.f {
                    "append" => json!({"offset": state.number}),
                    "delete" if is_absent => Value::Null,
                    _ => json!({"revision": state.number}),
                });
            }
            "acquire" if self.rng.random() => return Some(Value::Null),
            "acquire" => {
                state.number += self.rng.random_range(1..4);
                return Some(json!(state.number));
            }
            "write" => {
                state.fence = state.fence.max(value);
                return Some(json!(state.fence == value));
            }
            "open" if state.balances.is_empty() => state.balances = vec![10, 10, 0],
            "transfer" => {
                let account = |name: &str| usize::try_from(call.argument[name].as_u64()?).ok();
                let amount = call.argument["amount"].as_i64()?;
                *state.balances.get_mut(account("from")?).filter(|balance| **balance >= amount)? -= amount;
                state.balances[account("to")?] += amount;
            }
            _ => {}
        }
        Some(call.argument.clone())
    }

    fn read(&mut self, call: &Call) -> Value {
        let Object { versions, floors, .. } = &mut self.object;
        let oldest = match self.promise {
            Consistency::Sequential if call.phase != Phase::Converged => floors[call.client],
            Consistency::Durable if call.phase != Phase::Converged => 0,
            _ => call.version.max(floors[call.client]),
        };
        let first = self.rng.random_range(oldest..versions.len());
        let last = if call.f == "list" { self.rng.random_range(first..versions.len()) } else { first };
        floors[call.client] = floors[call.client].max(last);
        let (state, from) = (&versions[first], call.argument.as_i64().unwrap_or_default());
        let events = state.events.iter();
        match self.model {
            "set-full" => {
                let first_page = state.elements.iter().filter(|element| **element % 2 == 0);
                let last_page = versions[last].elements.iter().filter(|element| **element % 2 == 1);
                json!(Vec::from_iter(first_page.chain(last_page)))
            }
            "log" => json!(Vec::from_iter(events.filter(|(offset, _)| *offset >= from))),
            "watch" => {
                let events = events.filter(|(revision, _)| *revision > from);
                json!(Vec::from_iter(events.take(self.rng.random_range(0..8))))
            }
            "bank-total" => Value::from_iter((0..).map(|it: u8| it.to_string()).zip(state.balances.clone())),
            _ => json!(state.number),
        }
    }

    fn record(&mut self, call: &Call, kind: &str, value: &Value) {
        self.time_ns += self.rng.random_range(1..100_000);
        let (Call { client, node, f, .. }, Simulation { key, time_ns, .. }) = (call, &*self);
        let mark = if call.phase == Phase::Faults { "" } else { r#""final?":true,"# };
        let fields = format!(r#""key":"k{key}","value":{value},{mark}"node":"n{node}","time":{time_ns}"#);
        writeln!(self.lines, r#"{{"process":{client},"type":"{kind}","f":"{f}",{fields}}}"#).unwrap();
    }
}
