//! Simulates correct and broken objects, and decides their histories by trying every order.

use std::collections::{BTreeMap, HashSet};

use rand::RngExt;
use rand_pcg::Pcg64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Model {
    Keys,
    Appends,
    Versions,
    Set,
    Counter,
    Queue,
    Mutex,
    Bank,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Read,
    Put(u64),
    Append(u64),
    Delete,
    Cas { expected: u64, new: u64 },
    PutIf { value: u64, version: u64 },
    Add(u64),
    Remove(u64),
    Enqueue(u64),
    Dequeue,
    Acquire,
    Release,
    Transfer { from: usize, amount: u64 },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Done,
    Refused,
    /// The value, the pieces, the elements or the balances.
    Saw(Vec<u64>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Ok,
    Unknown,
    Failed,
}

#[derive(Debug, Clone)]
pub struct Row {
    pub client: usize,
    pub key: usize,
    pub call: Call,
    pub reply: Reply,
    pub outcome: Outcome,
    pub start: u64,
    pub end: u64,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    items: Vec<u64>,
    version: u64,
}

impl Model {
    pub const ALL: [Model; 8] = [
        Model::Keys,
        Model::Appends,
        Model::Versions,
        Model::Set,
        Model::Counter,
        Model::Queue,
        Model::Mutex,
        Model::Bank,
    ];

    pub fn flag(self) -> &'static str {
        match self {
            Model::Keys | Model::Appends | Model::Versions => "key-value",
            Model::Set => "set",
            Model::Counter => "counter",
            Model::Queue => "queue",
            Model::Mutex => "mutex",
            Model::Bank => "bank=5,5",
        }
    }

    fn initial(self) -> State {
        let items = match self {
            Model::Counter => vec![0],
            Model::Bank => vec![5, 5],
            _ => Vec::new(),
        };
        State { items, version: 0 }
    }

    /// The first two calls on a key write and read, so that every table shows where it has those.
    fn draw(self, rng: &mut Pcg64, state: &State, number: u64, is_first: [bool; 2]) -> Call {
        let value = 100 + number;
        let present = state.items.first().copied().unwrap_or(99);
        let choice = match is_first {
            [true, _] => 0,
            [_, true] => 9,
            _ => rng.random_range(0..10),
        };
        match (self, choice) {
            (Model::Mutex, _) if state.items.is_empty() == (choice != 3) => Call::Acquire,
            (Model::Mutex, _) => Call::Release,
            (Model::Queue, 5..) => Call::Dequeue,
            (_, 5..) => Call::Read,
            (Model::Keys, 2) => Call::Delete,
            (Model::Keys, 3 | 4) => Call::Cas { expected: present + choice - 3, new: value },
            (Model::Keys, _) | (Model::Appends, 4) => Call::Put(value),
            (Model::Appends, _) => Call::Append(value),
            (Model::Versions, _) => Call::PutIf { value, version: state.version.saturating_sub(choice / 4) },
            (Model::Set, 4) => Call::Remove(present),
            (Model::Set, _) => Call::Add(value),
            (Model::Counter, _) => Call::Add(2 + choice),
            (Model::Queue, _) => Call::Enqueue(value),
            (Model::Bank, _) => Call::Transfer { from: rng.random_range(0..2), amount: 2 + choice },
        }
    }

    fn step(self, state: &mut State, call: Call) -> Reply {
        let items = &mut state.items;
        match call {
            Call::Read if self == Model::Versions && !items.is_empty() => {
                return Reply::Saw(vec![items[0], state.version]);
            }
            Call::Read => return Reply::Saw(items.clone()),
            Call::Dequeue => return Reply::Saw(items.drain(..items.len().min(1)).collect()),
            Call::Cas { expected, .. } if *items != [expected] => return Reply::Refused,
            Call::PutIf { version, .. } if version != state.version => return Reply::Refused,
            Call::Acquire if !items.is_empty() => return Reply::Refused,
            Call::Release if items.is_empty() => return Reply::Refused,
            Call::Transfer { from, amount } if items[from] < amount => return Reply::Refused,
            Call::Put(value) | Call::Cas { new: value, .. } => *items = vec![value],
            Call::PutIf { value, version } => *state = State { items: vec![value], version: version + 1 },
            Call::Delete | Call::Release => items.clear(),
            Call::Add(amount) if self == Model::Counter => items[0] += amount,
            Call::Add(element) => items.insert(items.partition_point(|other| *other < element), element),
            Call::Append(value) | Call::Enqueue(value) => items.push(value),
            Call::Remove(element) => items.retain(|other| *other != element),
            Call::Acquire => items.push(1),
            Call::Transfer { from, amount } => {
                items[from] -= amount;
                items[1 - from] += amount;
            }
        }
        Reply::Done
    }

    /// Runs three clients. A broken object sometimes forgets an update. Times are multiples of `tick`, in milliseconds.
    pub fn simulate(self, rng: &mut Pcg64, keys: usize, is_broken: bool, tick: u64) -> Vec<Row> {
        let mut slots = Vec::new();
        for client in 0..3 {
            let mut now = 1000 + rng.random_range(0..20);
            for _ in 0..5 {
                let end = now + rng.random_range(2..30);
                slots.push((rng.random_range(now + 1..end), client, now, end));
                now = end + rng.random_range(0..4);
            }
        }
        slots.sort_unstable();
        let mut states = vec![self.initial(); keys];
        let mut rows = Vec::new();
        for (number, (_, client, start, end)) in slots.into_iter().enumerate() {
            let is_early = number < 2 * keys;
            let key = if is_early { number % keys } else { rng.random_range(0..keys) };
            let call = self.draw(rng, &states[key], number as u64, [number < keys, is_early]);
            let outcome = match rng.random_range(0..12) {
                0 if !is_early => Outcome::Unknown,
                1 if !is_early => Outcome::Failed,
                _ => Outcome::Ok,
            };
            let mut next = states[key].clone();
            let reply = self.step(&mut next, call);
            let takes_effect = match outcome {
                Outcome::Ok => is_early || !is_broken || rng.random_bool(0.6),
                Outcome::Unknown => rng.random(),
                Outcome::Failed => false,
            };
            if takes_effect {
                states[key] = next;
            }
            rows.push(Row {
                client,
                key,
                call,
                reply,
                outcome,
                start: start / tick * tick,
                end: end / tick * tick,
            });
        }
        rows
    }

    /// Whether each key has an order that explains its replies, and respects real time and each client's order.
    pub fn is_linearizable(self, rows: &[Row]) -> bool {
        let mut by_key: BTreeMap<usize, Vec<&Row>> = BTreeMap::new();
        for row in rows {
            // A refusal by a lock or a bank says nothing.
            let is_refusal = matches!(self, Model::Mutex | Model::Bank)
                && row.reply == Reply::Refused
                && row.outcome == Outcome::Ok;
            if row.outcome != Outcome::Failed && !is_refusal {
                by_key.entry(row.key).or_default().push(row);
            }
        }
        by_key.values().all(|rows| self.search(rows, 0, &self.initial(), &mut HashSet::new()))
    }

    fn search(self, rows: &[&Row], done: u32, state: &State, seen: &mut HashSet<(u32, State)>) -> bool {
        let left = || (0..rows.len()).filter(|at| done & (1 << at) == 0);
        if left().all(|at| rows[at].outcome == Outcome::Unknown) {
            return true;
        }
        seen.insert((done, state.clone()))
            && left().any(|at| {
                let mut next = state.clone();
                let reply = self.step(&mut next, rows[at].call);
                !left().any(|other| other != at && precedes(rows[other], rows[at]))
                    && (rows[at].outcome == Outcome::Unknown || reply == rows[at].reply)
                    && self.search(rows, done | (1 << at), &next, seen)
            })
    }
}

/// The rows of one client that begin and end in the same tick have no known order.
fn precedes(first: &Row, second: &Row) -> bool {
    let follows_own = first.client == second.client && first.end == second.start && first.start < second.end;
    first.outcome == Outcome::Ok && (first.end < second.start || follows_own)
}
