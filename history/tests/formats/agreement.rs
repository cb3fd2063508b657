//! A random history gets the same verdict in every format. Ordeal's own format, whose times decide, is the reference.

use ordeal_history::Verdict;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::{Value, json};

use super::files::{Files, file};

const CLIENTS: u64 = 3;

#[derive(Clone)]
struct Operation {
    client: u64,
    key: &'static str,
    is_write: bool,
    /// The value that is written or read.
    value: Option<String>,
    is_unknown: bool,
    call: u64,
    end: u64,
}

/// An invocation or a completion.
#[derive(Clone, Copy)]
struct Event<'a> {
    id: usize,
    operation: &'a Operation,
    is_call: bool,
    time: u64,
}

/// Returns the operations of each client in turn. Without ties, no two times are equal.
fn history(rng: &mut Pcg64, has_ties: bool) -> Vec<Operation> {
    let mut operations = Vec::new();
    for client in 0..CLIENTS {
        let mut time = if has_ties { 1 } else { 1 + client };
        let mut tick = |rng: &mut Pcg64, least: u64| {
            time += if has_ties { rng.random_range(least..3) } else { CLIENTS * rng.random_range(1..3) };
            time
        };
        for number in 0..6 {
            let call = tick(rng, 0);
            // No two operations of a client have the same times, or their rows could not be shuffled.
            let end = tick(rng, number % 2);
            let key = if rng.random_bool(0.7) { "x" } else { "y" };
            let is_write = rng.random_bool(0.5);
            let value = is_write.then(|| format!("v{client}{number}"));
            operations.push(Operation {
                client,
                key,
                is_write,
                value,
                is_unknown: rng.random_bool(0.1),
                call,
                end,
            });
        }
    }
    // Nor can a row without a return time be told from another that begins with it.
    for at in 1..operations.len() {
        if operations[at - 1].call == operations[at].call {
            operations[at - 1].is_unknown = false;
            operations[at].is_unknown = false;
        }
    }
    // A read sees the last write that began before some moment, which is at times a little too early.
    for at in 0..operations.len() {
        let read = &operations[at];
        let moment = read.call.saturating_sub(u64::from(rng.random_bool(0.3)) * 2);
        let writes =
            operations.iter().filter(|write| write.is_write && write.key == read.key && write.call <= moment);
        if !read.is_write {
            operations[at].value =
                writes.max_by_key(|write| write.call).and_then(|write| write.value.clone());
        }
    }
    operations
}

fn events(operations: &[Operation]) -> Vec<Event<'_>> {
    let mut events = Vec::new();
    for (id, operation) in operations.iter().enumerate() {
        events.push(Event { id, operation, is_call: true, time: operation.call });
        events.push(Event { id, operation, is_call: false, time: operation.end });
    }
    events
}

fn lines(values: impl IntoIterator<Item = Value>) -> String {
    values.into_iter().map(|value| format!("{value}\n")).collect()
}

fn ordeal(operations: &[Operation]) -> String {
    let event = |Event { id, operation, is_call, time }| {
        let call = if operation.is_write { json!({"write": operation.value}) } else { json!("read") };
        let ok = if operation.is_write { json!("done") } else { json!({"value": operation.value}) };
        if is_call {
            json!({"invoke": {"op": id, "client": operation.client, "key": operation.key, "time_ns": time, "call": call}})
        } else if operation.is_unknown {
            json!({"return": {"op": id, "time_ns": time, "unknown": "timeout"}})
        } else {
            json!({"return": {"op": id, "time_ns": time, "ok": ok}})
        }
    };
    format!(
        "{{\"ordeal-history\":2,\"model\":\"key-value\"}}\n{}",
        lines(events(operations).into_iter().map(event))
    )
}

fn function(operation: &Operation) -> &'static str {
    if operation.is_write { "put" } else { "get" }
}

fn jepsen(events: &[Event<'_>]) -> String {
    let event = |&Event { operation, is_call, time, .. }: &Event<'_>| {
        let kind = match (is_call, operation.is_unknown) {
            (true, _) => "invoke",
            (false, true) => "info",
            (false, false) => "ok",
        };
        let value = if is_call && !operation.is_write { &None } else { &operation.value };
        let Operation { client, key, .. } = operation;
        json!({"client": client, "type": kind, "f": function(operation), "key": key, "value": value, "timestamp": time})
    };
    lines(events.iter().map(event))
}

fn csv(operations: &[Operation]) -> String {
    let mut text = "client,op,key,value,start,end,status\n".to_owned();
    for operation in operations {
        let Operation { client, key, call, end, .. } = operation;
        let value = operation.value.as_deref().unwrap_or_default();
        let status = if operation.is_unknown { "timeout" } else { "ok" };
        text += &format!(
            "{client},{},{key},{value},1735689600.{call:09},1735689600.{end:09},{status}\n",
            function(operation)
        );
    }
    text
}

fn records(operations: &[Operation]) -> String {
    let date = |time: u64| format!("2025-01-01T00:00:00.{time:09}Z");
    let record = |operation: &Operation| {
        let mut record = json!({"thread": format!("t{}", operation.client), "op": function(operation), "key": operation.key});
        record[if operation.is_write { "value" } else { "result" }] = json!(operation.value);
        record["start_time"] = json!(date(operation.call));
        record["end_time"] = if operation.is_unknown { Value::Null } else { json!(date(operation.end)) };
        record
    };
    lines(operations.iter().map(record))
}

fn porcupine(operations: &[Operation]) -> String {
    let record = |operation: &Operation| {
        let value = operation.value.as_deref().unwrap_or_default();
        let (input, output) = if operation.is_write { (value, "") } else { ("", value) };
        json!({
            "ClientId": operation.client,
            "Input": {"Op": u8::from(operation.is_write), "Key": operation.key, "Value": input},
            "Call": operation.call,
            "Output": {"Value": output},
            "Return": if operation.is_unknown { i64::MAX.cast_unsigned() } else { operation.end },
        })
    };
    Value::from_iter(operations.iter().map(record)).to_string()
}

#[test]
fn a_random_history_has_one_verdict_in_all_formats() {
    test_support::check_on_this_thread();
    const ROUNDS: u64 = 200;
    let mut invalid = 0;
    for seed in 0..ROUNDS {
        let mut rng = Pcg64::seed_from_u64(seed);
        let has_ties = seed.is_multiple_of(2);
        let operations = history(&mut rng, has_ties);
        let expected = file(&ordeal(&operations)).check().expect("a history");
        invalid += u64::from(expected == Verdict::Invalid);

        let mut shuffled = operations.clone();
        shuffled.shuffle(&mut rng);
        let mut events = events(&operations);
        let by_client = || operations.chunk_by(|one, other| one.client == other.client);
        let mut histories = vec![
            vec![csv(&shuffled)],
            vec![records(&shuffled)],
            vec![porcupine(&shuffled)],
            vec![jepsen(&events)],
            by_client().map(csv).collect(),
            by_client().map(ordeal).collect(),
        ];
        if !has_ties {
            events.sort_by_key(|event| event.time);
            histories.push(vec![jepsen(&events)]);
        }
        for texts in histories {
            assert_eq!(Files::of(&texts).check(), Ok(expected), "seed {seed}:\n{}", texts.join("\n"));
        }
    }
    assert!((ROUNDS / 10..ROUNDS * 9 / 10).contains(&invalid), "{invalid} of {ROUNDS} are invalid");
}
