//! Simulates clients that use one object without a pause, and records them in a table with a coarse clock.

use std::fmt::Write;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

/// A millisecond in the unit of the simulation.
pub const TICK: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Object {
    Register,
    /// A register with three values.
    SmallRegister,
    Counter,
    Set,
    Queue,
    /// A list that transactions append to.
    List,
}

/// One operation. It is an update if it has an argument, and otherwise a query.
#[derive(Debug, Clone)]
pub struct Row {
    pub client: u64,
    pub start: u64,
    pub end: u64,
    pub argument: Option<u64>,
    pub result: Vec<u64>,
    pub is_acknowledged: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Simulation {
    pub object: Object,
    pub clients: u64,
    pub operations: u64,
    /// The mean length of an operation.
    pub latency: u64,
    /// How far outside its interval an operation may take effect. A correct object has 0.
    pub error: u64,
    pub timeout_percent: u32,
    pub seed: u64,
}

impl Object {
    pub fn model(self) -> &'static str {
        match self {
            Object::Register | Object::SmallRegister => "key-value",
            Object::Counter => "counter",
            Object::Set => "set",
            Object::Queue => "queue",
            Object::List => "list-append",
        }
    }

    /// Applies an operation, and returns its result.
    pub fn apply(self, state: &mut Vec<u64>, argument: Option<u64>) -> Vec<u64> {
        match (self, argument) {
            (Object::Queue, None) if !state.is_empty() => return vec![state.remove(0)],
            (Object::Counter, None) => return vec![state.iter().sum()],
            (_, None) => return state.clone(),
            (Object::Register | Object::SmallRegister, Some(value)) => *state = vec![value],
            (Object::Counter, Some(delta)) => *state = vec![state.iter().sum::<u64>() + delta],
            (Object::Set, Some(element)) => {
                state.insert(state.partition_point(|&other| other < element), element);
            }
            (Object::Queue | Object::List, Some(item)) => state.push(item),
        }
        Vec::new()
    }

    /// Returns the rows as CSV.
    pub fn table(self, rows: &[Row], unit: &str) -> String {
        let mut text = format!("client,op,value,result,start_{unit},end_{unit},status\n");
        for row in rows {
            let status = if row.is_acknowledged { "ok" } else { "timeout" };
            writeln!(text, "{},{},{},{},{status}", row.client, self.cells(row), row.start, row.end)
                .expect("text");
        }
        text
    }

    fn cells(self, row: &Row) -> String {
        let result = &row.result;
        let scalar = result.first().map_or_else(String::new, u64::to_string);
        match (self, row.argument) {
            (Object::Register | Object::SmallRegister, Some(value)) => format!("write,{value},"),
            (Object::Counter | Object::Set, Some(value)) => format!("add,{value},"),
            (Object::Queue, Some(item)) => format!("enqueue,{item},"),
            (Object::List, Some(item)) => {
                format!(r#"txn,"[[""append"",1,{item}]]","[[""append"",1,{item}]]""#)
            }
            (Object::Register | Object::SmallRegister | Object::Counter, None) => format!("read,,{scalar}"),
            (Object::Set, None) => format!("read,,\"{result:?}\""),
            (Object::Queue, None) => format!("dequeue,,{scalar}"),
            (Object::List, None) => format!(r#"txn,"[[""r"",1,null]]","[[""r"",1,{result:?}]]""#),
        }
    }
}

impl Simulation {
    /// Returns the rows with exact times, by their start. The last one is a query long after the others.
    pub fn rows(&self) -> Vec<Row> {
        let mut rng = Pcg64::seed_from_u64(self.seed);
        let mut effects = Vec::new();
        let mut updates = 0;
        for client in 0..self.clients {
            let mut start = 10 * TICK + rng.random_range(0..self.latency);
            for _ in 0..self.operations / self.clients {
                let end = start + rng.random_range(self.latency / 4..self.latency * 7 / 4);
                let mut argument = None;
                if updates == 0 || rng.random_bool(0.5) {
                    updates += 1;
                    let repeats = matches!(self.object, Object::SmallRegister | Object::Counter);
                    argument = Some(if repeats { rng.random_range(1..=3) } else { updates });
                }
                let is_acknowledged = argument.is_none() || rng.random_range(0..100) >= self.timeout_percent;
                let effect = rng.random_range(start - self.error..=end + self.error);
                effects.push((
                    effect,
                    Row { client, start, end, argument, result: Vec::new(), is_acknowledged },
                ));
                start = end + 1;
            }
        }
        effects.sort_by_key(|(effect, _)| *effect);
        let mut rows = Vec::from_iter(effects.into_iter().map(|(_, row)| row));
        let start = rows.iter().map(|row| row.end).max().unwrap_or(0) + 1000 * TICK;
        let end = start + TICK;
        rows.push(Row { client: 0, start, end, argument: None, result: Vec::new(), is_acknowledged: true });
        let mut state = Vec::new();
        for row in &mut rows {
            row.result = self.object.apply(&mut state, row.argument);
        }
        rows.sort_by_key(|row| row.start);
        rows
    }
}

/// Rounds the times down to milliseconds.
pub fn coarsen(mut rows: Vec<Row>) -> Vec<Row> {
    for row in &mut rows {
        row.start /= TICK;
        row.end /= TICK;
    }
    rows
}
