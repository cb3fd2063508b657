//! Compares `regular` with a brute force that follows its definition in docs/checking.md.

use ordeal_history::check::Consistency::{Durable, Linearizable, Regular};
use ordeal_history::{Answer, Call, Operation, Verdict};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::check_promise;
use super::oracle::{FINAL_FROM_NS, arbitrary, includes, keeps, returned};
use crate::checker::script::history;

#[test]
fn regular_agrees_with_its_definition_and_lies_between_durable_and_linearizable() {
    test_support::check_on_this_thread();
    let mut only_durable = 0;
    let mut only_regular = 0;
    let mut conflicts = 0;
    for seed in 0..3000 {
        let script = if seed % 3 == 0 { arbitrary(seed) } else { concurrent_writes(seed) };
        let history = history(&script);
        let operations = Vec::from_iter(history.operations.iter().filter(|operation| !operation.is_failed()));
        let analysis = check_promise(&history, Regular, Some(FINAL_FROM_NS));
        let context = format!("seed {seed}: {}\n{script}", analysis.sentence);

        let is_durable = keeps(Durable, &operations);
        let is_linearizable = keeps(Linearizable, &operations);
        let (appends, writes): (Vec<&Operation>, Vec<_>) = operations
            .iter()
            .filter(|operation| matches!(operation.call, Call::Append(_)) || written(operation).is_some())
            .partition(|operation| matches!(operation.call, Call::Append(_)));
        let is_regular = match (appends.is_empty(), writes.is_empty()) {
            _ if !is_durable => false,
            (true, _) => has_write_order(&mut Vec::new(), &writes, &operations),
            (false, true) => reads_have_acknowledged_appends(&appends, &operations),
            (false, false) => {
                assert_eq!(analysis.verdict == Verdict::Valid, is_linearizable, "{context}");
                continue;
            }
        };
        assert!(is_regular || !is_linearizable, "{context}");
        assert_eq!(analysis.verdict, if is_regular { Verdict::Valid } else { Verdict::Invalid }, "{context}");

        only_durable += usize::from(is_durable && !is_regular);
        only_regular += usize::from(is_regular && !is_linearizable);
        conflicts += usize::from(analysis.violations.iter().any(|found| found.kind == "conflicting reads"));
    }
    let counts = [only_durable, only_regular, conflicts];
    assert!(counts.iter().all(|count| *count >= 20), "{counts:?}");
}

/// Whether the reads of a register without appends are fresh enough.
pub fn is_regular_register(operations: &[&Operation]) -> bool {
    let writes = Vec::from_iter(operations.iter().copied().filter(|operation| written(operation).is_some()));
    has_write_order(&mut Vec::new(), &writes, operations)
}

/// Returns a script whose writes overlap and repeat their values, and whose reads return recent ones.
fn concurrent_writes(seed: u64) -> String {
    let mut rng = Pcg64::seed_from_u64(seed);
    let mut values = Vec::new();
    let mut lines = Vec::new();
    for client in 0..rng.random_range(4..9) {
        let start = 10 * client;
        if values.len() < 2 || (values.len() < 5 && rng.random_bool(0.25)) {
            let value = *["-", "1", "2", "3"].choose(&mut rng).unwrap();
            let call = if value == "-" { "delete".to_owned() } else { format!("write {value}") };
            let end = start + [5, 10, 15, 25, 45].choose(&mut rng).unwrap();
            let outcome = if rng.random_bool(0.15) { "unknown" } else { "" };
            lines.push(format!("c{client} {start}-{end} {call} {outcome}"));
            values.push(value);
        } else {
            let value = values[values.len() - rng.random_range(1..3)];
            let end = start + [5, 5, 10, 25].choose(&mut rng).unwrap();
            lines.push(format!("c{client} {start}-{end} read {value}"));
        }
    }
    lines.push("c10 900-905 write 9".to_owned());
    lines.push("c11 1000-1005 read 9 n1".to_owned());
    lines.join("\n")
}

/// Returns the value that an operation leaves in place of another. An absent key has the empty value.
fn written(operation: &Operation) -> Option<&str> {
    match &operation.call {
        Call::Write(new) => Some(new),
        Call::Cas { expected, new } if expected.as_ref() != Some(new) => Some(new),
        Call::Delete => Some(""),
        _ => None,
    }
}

/// Returns the value that an operation found.
fn found(operation: &Operation) -> Option<&str> {
    match (&operation.call, operation.answer()?) {
        (Call::Read, _) => Some(returned(operation)),
        (Call::Cas { expected, .. }, Answer::CasDone) => Some(expected.as_deref().unwrap_or("")),
        _ => None,
    }
}

fn precedes(one: &Operation, other: &Operation) -> bool {
    one.answered_ns().is_some_and(|time_ns| time_ns < other.invoked_ns)
}

/// Tries every way to continue `order` with the `rest` of the writes that respects real time.
fn has_write_order<'a>(order: &mut Vec<&'a Operation>, rest: &[&'a Operation], all: &[&Operation]) -> bool {
    if rest.is_empty() {
        return all.iter().all(|read| found(read).is_none_or(|value| explains(order, read, value)));
    }
    for (at, next) in rest.iter().enumerate() {
        if rest.iter().any(|other| precedes(other, next)) {
            continue;
        }
        order.push(next);
        if has_write_order(order, &[&rest[..at], &rest[at + 1..]].concat(), all) {
            return true;
        }
        order.pop();
    }
    false
}

/// Whether a read returns the last write of the order that was acknowledged before it, or a later one that had begun.
fn explains(order: &[&Operation], read: &Operation, value: &str) -> bool {
    let last = order.iter().rposition(|write| precedes(write, read));
    if last.is_none() && value.is_empty() {
        return true;
    }
    let mut begun = order[last.unwrap_or(0)..].iter().filter(|write| !precedes(read, write));
    begun.any(|write| written(write) == Some(value))
}

fn reads_have_acknowledged_appends(appends: &[&Operation], all: &[&Operation]) -> bool {
    all.iter().all(|read| {
        let mut due = String::new();
        for append in appends {
            if let Call::Append(piece) = &append.call
                && precedes(append, read)
            {
                due.push_str(piece);
            }
        }
        found(read).is_none_or(|value| includes(value, &due))
    })
}
