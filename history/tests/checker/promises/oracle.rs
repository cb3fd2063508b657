//! Compares the checker with a brute force that follows the definition of each promise in docs/checking.md.
//!
//! Written values are single digits and appended ones single letters, so a value is easy to take apart.

use std::collections::BTreeMap;

use ordeal_history::check::Consistency::{self, Acknowledged, Durable, Linearizable, Sequential};
use ordeal_history::{Answer, Call, Operation, Verdict};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::check_promise;
use super::simulation::has_order;
use crate::checker::script::history;

pub const PROMISES: [Consistency; 4] = [Acknowledged, Durable, Sequential, Linearizable];
pub const FINAL_FROM_NS: u64 = 1_000_000_000;

/// Returns the script of a store that serves old states, and sometimes falls back to one.
pub fn arbitrary(seed: u64) -> String {
    let mut rng = Pcg64::seed_from_u64(seed);
    let mixes: [&[&str]; 6] = [
        &["write"],
        &["append"],
        &["write", "cas"],
        &["write", "cas", "delete"],
        &["append", "append", "delete"],
        &["write", "append", "cas", "delete"],
    ];
    let (updates, distinct) = (*mixes.choose(&mut rng).unwrap(), if rng.random_bool(0.3) { 2 } else { 9 });
    let (mut states, mut lines) = (vec!["-".to_owned()], Vec::new());
    for at in 0..rng.random_range(3..8_u8) {
        let old = states.choose(&mut rng).unwrap().clone();
        let state = if rng.random_bool(0.25) { old } else { states.last().unwrap().clone() };
        let [digit, letter] = b"0a".map(|first| char::from(first + at % distinct).to_string());
        let (call, next) = match *updates.choose(&mut rng).unwrap() {
            _ if rng.random_bool(0.35) => (format!("read {state}"), None),
            "write" => (format!("write {digit}"), Some(digit)),
            "append" if rng.random_bool(0.2) && !state.starts_with(char::is_numeric) => {
                (format!("append {letter}"), Some(letter + &state.replace('-', "")))
            }
            "append" => (format!("append {letter}"), Some(state.replace('-', "") + &letter)),
            "delete" => ("delete".to_owned(), Some("-".to_owned())),
            _ if state != "-" && rng.random_bool(0.2) => (format!("cas {state} {state}"), Some(state)),
            _ => (format!("cas {state} {digit}"), Some(digit)),
        };
        let outcome = match rng.random_range(0..20) {
            0..7 if next.is_some() => "unknown",
            7 if !call.starts_with("cas") => "failed",
            _ => "",
        };
        states.extend(next);
        let (start, length) = (10 * at, [5, 5, 16, 27][rng.random_range(0..4)]);
        lines.push(format!("c{} {start}-{} {call} {outcome}", at % 3, start + length));
    }
    for node in 0..rng.random_range(1..3) {
        let state = if rng.random_bool(0.35) { states.choose(&mut rng) } else { states.last() }.unwrap();
        let (start, length) = (1000 + 10 * node, [5, 16][rng.random_range(0..2)]);
        lines.push(format!("c{} {start}-{} read {state} n{node}", 5 + node, start + length));
    }
    lines.join("\n")
}

#[test]
#[ignore = "long"]
fn every_promise_agrees_with_its_definition() {
    // The histories by the number of promises that they keep.
    let mut counts = [0; 5];
    for seed in 0..5000 {
        let script = arbitrary(seed);
        let history = history(&script);
        let operations = Vec::from_iter(history.operations.iter().filter(|it| !it.is_failed()));
        let kept = PROMISES.into_iter().filter(|&promise| {
            let expected = if keeps(promise, &operations) { Verdict::Valid } else { Verdict::Invalid };
            let analysis = check_promise(&history, promise, Some(FINAL_FROM_NS));
            assert_eq!(analysis.verdict, expected, "{promise}, seed {seed}: {}\n{script}", analysis.sentence);
            expected == Verdict::Valid
        });
        counts[kept.count()] += 1;
    }
    assert!(counts.iter().all(|count| *count >= 30), "{counts:?}");
}

pub fn keeps(promise: Consistency, operations: &[&Operation]) -> bool {
    match promise {
        Acknowledged => {
            let (stale, rest): (Vec<&Operation>, Vec<_>) = operations.iter().partition(|it| may_be_stale(it));
            stale.iter().all(|read| is_made_of_writes(read, operations)) && has_timeline(&rest, false, "", "")
        }
        Sequential => keeps(Durable, operations) && has_order(operations, &BTreeMap::new()),
        _ => has_timeline(operations, promise == Linearizable, "", ""),
    }
}

fn may_be_stale(operation: &Operation) -> bool {
    operation.call == Call::Read && operation.invoked_ns < FINAL_FROM_NS
}

pub fn returned(read: &Operation) -> &str {
    if let Some(Answer::Value(Some(value))) = read.answer() { value } else { "" }
}

pub fn includes(whole: &str, part: &str) -> bool {
    part.chars().all(|char| part.matches(char).count() <= whole.matches(char).count())
}

fn is_made_of_writes(read: &Operation, operations: &[&Operation]) -> bool {
    let begun = operations.iter().filter(|it| Some(it.invoked_ns) <= read.answered_ns());
    let written = begun.map(|operation| match &operation.call {
        Call::Cas { expected, new } if expected.as_ref() != Some(new) => new.as_str(),
        Call::Write(value) | Call::Append(value) => value.as_str(),
        _ => "",
    });
    includes(&String::from_iter(written), returned(read))
}

/// Tries every order that respects real time. The key holds `ordered`, followed by `appended` in any order.
fn has_timeline(rest: &[&Operation], is_strict: bool, ordered: &str, appended: &str) -> bool {
    let state = format!("{ordered}{appended}");
    let holds =
        |value: &str| value.starts_with(ordered) && value.len() == state.len() && includes(&state, value);
    let can_be_next = |(at, operation): (usize, &&Operation)| {
        let then = |ordered: &str, appended: &str| {
            has_timeline(&[&rest[..at], &rest[at + 1..]].concat(), is_strict, ordered, appended)
        };
        let value = returned(operation);
        match &operation.call {
            _ if !is_strict && may_be_stale(operation) => {
                let has_base = value.starts_with(char::is_numeric) == state.starts_with(char::is_numeric);
                has_base && includes(&state, value) && then(ordered, appended)
            }
            _ if rest.iter().any(|it| it.answered_ns().is_some_and(|ns| ns < operation.invoked_ns)) => false,
            Call::Read => holds(value) && then(value, ""),
            Call::Write(new) => then(new, ""),
            Call::Delete => then("", ""),
            Call::Append(piece) if is_strict => then(&format!("{state}{piece}"), ""),
            Call::Append(piece) => then(ordered, &format!("{appended}{piece}")),
            Call::Cas { expected, new } => holds(expected.as_deref().unwrap_or("")) && then(new, ""),
            Call::Txn(_) => unreachable!("never generated"),
        }
    };
    rest.iter().all(|operation| operation.is_open()) || rest.iter().enumerate().any(can_be_next)
}
