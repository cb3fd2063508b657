//! Queues and banks, which are decided without the general search: against brute force, and at full length.

mod bank;
mod queue;

use std::fmt::Write;
use std::time::Duration;

use ordeal_history::Budget;
use ordeal_history::check::{Analysis, Pipeline};
use ordeal_history::formats::Input;
use rand::RngExt;
use rand_pcg::Pcg64;
use serde_json::{Value, json};

/// An operation of a history. Its times are line numbers, and its position is its id.
#[derive(Debug, Clone)]
struct Recorded {
    f: &'static str,
    argument: Value,
    called: u64,
    /// `None` if the outcome is unknown.
    returned: Option<u64>,
    result: Value,
}

/// A correct object.
trait Simulated {
    /// Returns the function and the argument of the operation with this id.
    fn call(&self, rng: &mut Pcg64, id: usize) -> (&'static str, Value);

    /// Takes one atomic step of an operation, and updates its result.
    fn step(&mut self, operation: &mut Recorded) -> Stage;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Running,
    Done,
    Refused,
}

struct Workload {
    operations: usize,
    clients: usize,
    /// The share of operations that time out. Half of them take effect, some after their timeout.
    timeouts: f64,
}

impl Workload {
    /// Returns the operations that were not refused.
    fn run(&self, rng: &mut Pcg64, object: &mut impl Simulated) -> Vec<Recorded> {
        let mut history: Vec<Recorded> = Vec::new();
        let mut stages: Vec<Stage> = Vec::new();
        let mut clients: Vec<Option<usize>> = vec![None; self.clients];
        let mut abandoned: Vec<usize> = Vec::new();
        let mut time = 0;
        while history.len() < self.operations || clients.iter().any(Option::is_some) {
            time += 1;
            abandoned.retain(|&id| rng.random_bool(0.9) || object.step(&mut history[id]) == Stage::Running);
            let client = &mut clients[rng.random_range(0..self.clients)];
            match *client {
                None if history.len() == self.operations => {}
                None => {
                    let (f, argument) = object.call(rng, history.len());
                    *client = Some(history.len());
                    history.push(Recorded { f, argument, called: time, returned: None, result: Value::Null });
                    stages.push(Stage::Running);
                }
                Some(id) if stages[id] != Stage::Running => {
                    history[id].returned = Some(time);
                    *client = None;
                }
                Some(id) if rng.random_bool(self.timeouts) => {
                    if rng.random_bool(0.5) {
                        abandoned.push(id);
                    }
                    *client = None;
                }
                Some(id) => stages[id] = object.step(&mut history[id]),
            }
        }
        let staged = history.into_iter().zip(stages);
        staged.filter(|(_, stage)| *stage != Stage::Refused).map(|(operation, _)| operation).collect()
    }
}

/// Checks a history as a file.
fn check(history: &[Recorded], model: &str, initial: Option<String>) -> Analysis {
    let mut lines = Vec::new();
    for (process, Recorded { f, argument, called, returned, result }) in history.iter().enumerate() {
        lines.push((*called, json!({"process": process, "type": "invoke", "f": f, "value": argument})));
        if let Some(returned) = returned {
            lines.push((*returned, json!({"process": process, "type": "ok", "f": f, "value": result})));
        }
    }
    lines.sort_by_key(|(time, _)| *time);
    let mut text = String::new();
    for (_, line) in lines {
        writeln!(text, "{line}").expect("a string grows");
    }
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("a file");
    let mut input = Input::new(file.path(), None);
    input.initial = initial;
    let mut pipeline = Pipeline::new(input, model.parse().ok()).expect("a known format");
    // These tests are about verdicts and memory, so the time only ends a search that would never finish.
    pipeline.budget = Budget { time: Duration::from_mins(15), memory_bytes: 64 << 20 };
    let checked = pipeline.run(&|_| {}).expect("a well-formed history");
    assert!(checked.report.is_none(), "{model} is no model of keys");
    checked.analysis
}

/// Parses operations that follow each other, such as `enqueue 1; dequeue ?`. `?` is an unknown outcome.
fn script(text: &'static str) -> Vec<Recorded> {
    let mut history = Vec::new();
    for (at, operation) in (0..).zip(text.split("; ")) {
        let (f, value) = operation.split_once(' ').expect("a function and a value");
        let result = serde_json::from_str(value).unwrap_or(Value::Null);
        let argument = if f == "enqueue" { result.clone() } else { Value::Null };
        let returned = (value != "?").then_some(2 * at + 1);
        history.push(Recorded { f, argument, called: 2 * at, returned, result });
    }
    history
}
