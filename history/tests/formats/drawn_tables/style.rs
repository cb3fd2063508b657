//! Saves a history as one of the many tables that a harness might write.

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_pcg::Pcg64;
use serde_json::{Value, json};

use super::objects::{Call, Model, Outcome, Reply, Row};

/// The usual names of each column, and last an unusual one.
const NAMES: [&[&str]; 13] = [
    &["start", "call_time", "Invoked At", "t0", "began"],
    &["end", "return_time", "Completed At", "t1", "until"],
    &["client", "process", "Thread ID", "the_client"],
    &["op", "f", "Action", "what"],
    &["key", "Register", "the_key"],
    &["value", "arg", "Input", "payload"],
    &["result", "output", "read_value", "seen"],
    &["status", "Outcome", "how"],
    &["expected", "old", "from", "compared"],
    &["swapped", "applied", "won"],
    &["expected_version", "if_version"],
    &["seen_version"],
    &["id", "node", "latency_us", "colour"],
];

pub struct Style {
    model: Model,
    names: [&'static str; 13],
    has_keys: bool,
    /// Whether reads have their results in the column of the values.
    shares_values: bool,
    spelling: usize,
    /// The words for success, an unknown outcome, a failure, and an absent value.
    words: [&'static str; 4],
    notation: usize,
    syntax: usize,
}

impl Style {
    pub fn draw(rng: &mut Pcg64, model: Model, has_keys: bool) -> Style {
        let mut names = NAMES.map(|names| names[rng.random_range(0..(names.len() - 1).max(1))]);
        for _ in 0..rng.random_range(0..3) {
            let at = rng.random_range(0..NAMES.len());
            names[at] = NAMES[at].last().expect("a name");
        }
        let words: [&[&str]; 4] = [
            &["ok", "OK", "acknowledged", "200", "GOOD"],
            &["timeout", "ErrWrongLeader", "503", "unknown"],
            &["fail", "rejected"],
            &["", "None", "NOT_FOUND", "(nil)"],
        ];
        Style {
            model,
            names,
            has_keys,
            shares_values: rng.random_bool(0.3),
            spelling: rng.random_range(0..3),
            words: words.map(|words| *words.choose(rng).expect("a word")),
            notation: rng.random_range(0..3),
            syntax: rng.random_range(0..5),
        }
    }

    /// Returns the texts of one file, or of one for each client.
    pub fn save(&self, rng: &mut Pcg64, rows: &[Row]) -> Vec<String> {
        let mut rows = rows.to_vec();
        match rng.random_range(0..3) {
            0 => rows.shuffle(rng),
            1 => rows.reverse(),
            _ => {}
        }
        let count = *[1, 1, 3].choose(rng).expect("a count");
        let mut files = vec![Vec::new(); count];
        for (number, row) in rows.iter().enumerate() {
            files[row.client % count].push(self.cells(number, row));
        }
        files.iter().map(|rows| self.text(rows)).collect()
    }

    fn text(&self, rows: &[Vec<(&str, Value)>]) -> String {
        let object = |row: &Vec<(&str, Value)>| {
            let fields = row.iter().filter(|(_, cell)| !cell.is_null() || self.syntax == 2);
            format!(
                "{{{}}}",
                Vec::from_iter(fields.map(|(name, cell)| format!("\"{name}\":{cell}"))).join(",")
            )
        };
        let objects = Vec::from_iter(rows.iter().map(object));
        let delimiter = match self.syntax {
            0 => b',',
            1 => b'\t',
            2 => return objects.join("\n"),
            3 => return format!("[{}]", objects.join(",\n")),
            _ => return format!("{{\"seed\":1,\"ops\":[{}]}}", objects.join(",")),
        };
        let mut writer = csv::WriterBuilder::new().delimiter(delimiter).from_writer(Vec::new());
        writer.write_record(rows[0].iter().map(|(name, _)| name)).unwrap();
        for row in rows {
            let text = |cell: &Value| match cell {
                Value::Null => String::new(),
                Value::String(text) => text.clone(),
                cell => cell.to_string(),
            };
            writer.write_record(row.iter().map(|(_, cell)| text(cell))).unwrap();
        }
        String::from_utf8(writer.into_inner().unwrap()).unwrap()
    }

    fn cells(&self, number: usize, row: &Row) -> Vec<(&'static str, Value)> {
        let [
            start,
            end,
            client,
            op,
            key,
            value,
            result,
            status,
            expected,
            swapped,
            version,
            seen_version,
            extra,
        ] = self.names;
        let is_ok = row.outcome == Outcome::Ok;
        let argument = match row.call {
            Call::Add(amount) | Call::Remove(amount) | Call::Transfer { amount, .. } => json!(amount),
            Call::Put(value)
            | Call::Append(value)
            | Call::Enqueue(value)
            | Call::Cas { new: value, .. }
            | Call::PutIf { value, .. } => json!(format!("v{value}")),
            Call::Read | Call::Delete | Call::Dequeue | Call::Acquire | Call::Release => Value::Null,
        };
        let seen = match &row.reply {
            Reply::Saw(items) if is_ok => self.seen(items),
            _ => Value::Null,
        };
        let is_refused = is_ok && row.reply == Reply::Refused;
        let word = match row.outcome {
            Outcome::Ok if is_refused && self.model == Model::Versions => "ErrVersion",
            Outcome::Ok if is_refused && self.model != Model::Keys => self.words[2],
            Outcome::Ok => self.words[0],
            Outcome::Unknown => self.words[1],
            Outcome::Failed => self.words[2],
        };
        let mut cells = vec![
            (extra, json!(number % 4)),
            (client, json!(row.client)),
            (op, json!(self.function(row.call))),
            (start, self.time(row.start)),
            (end, self.time(row.end)),
            (status, word.parse::<u64>().map_or(json!(word), Value::from)),
        ];
        if self.has_keys {
            cells.push((key, json!(format!("k{}", row.key))));
        }
        if self.shares_values {
            cells.push((value, if argument.is_null() { seen } else { argument }));
        } else {
            cells.extend([(value, argument), (result, seen)]);
        }
        match (self.model, row.call, &row.reply) {
            (_, Call::Cas { expected: old, .. }, _) => {
                cells.extend([(expected, json!(format!("v{old}"))), (swapped, json!(is_ok && !is_refused))]);
            }
            (Model::Keys, ..) => cells.extend([(expected, Value::Null), (swapped, Value::Null)]),
            (_, Call::PutIf { version: old, .. }, _) => {
                cells.extend([(version, json!(old)), (seen_version, Value::Null)]);
            }
            (Model::Versions, _, Reply::Saw(items)) => {
                cells.extend([(version, Value::Null), (seen_version, json!(items.get(1)))]);
            }
            (_, Call::Transfer { from, .. }, _) => {
                cells.extend([("from", json!(from)), ("to", json!(1 - from))]);
            }
            (Model::Bank, ..) => cells.extend([("from", Value::Null), ("to", Value::Null)]),
            _ => {}
        }
        cells
    }

    fn seen(&self, items: &[u64]) -> Value {
        match (self.model, items) {
            (Model::Set | Model::Bank, _) => json!(items),
            (Model::Counter, _) => json!(items[0]),
            (_, []) => json!(self.words[3]),
            (Model::Versions, [value, _]) => json!(format!("v{value}")),
            _ => json!(String::from_iter(items.iter().map(|item| format!("v{item}")))),
        }
    }

    fn function(&self, call: Call) -> &'static str {
        let spellings = match call {
            Call::Read => ["read", "GET", "Get"],
            Call::Put(_) | Call::PutIf { .. } => ["write", "SET", "Put"],
            Call::Append(_) => ["append", "APPEND", "Append"],
            Call::Delete => ["delete", "DEL", "Remove"],
            Call::Cas { .. } => ["cas", "CAS", "CompareAndSwap"],
            Call::Add(_) => ["add", "ADD", "Add"],
            Call::Remove(_) => ["remove", "DEL", "Remove"],
            Call::Enqueue(_) => ["enqueue", "PUSH", "Enq"],
            Call::Dequeue => ["dequeue", "POP", "Deq"],
            Call::Acquire => ["acquire", "LOCK", "Acquire"],
            Call::Release => ["release", "UNLOCK", "Release"],
            Call::Transfer { .. } => ["transfer", "TRANSFER", "Transfer"],
        };
        spellings[self.spelling]
    }

    fn time(&self, time_ms: u64) -> Value {
        let seconds = format!("{}.{:03}", time_ms / 1000, time_ms % 1000);
        match self.notation {
            0 => json!(time_ms),
            1 => serde_json::from_str(&seconds).unwrap(),
            _ => json!(format!("2025-01-31T12:00:0{seconds}Z")),
        }
    }
}
