//! Checks against brute force that every reduction preserves linearizability, on random histories.

use crate::models::key::KeyModel;
use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::*;
use crate::linear::{Entry, all_orders};
use crate::operation::{Claim, ClientId, OpId};

type KeyTrace = Vec<Entry<Call, Answer>>;

fn has_order(trace: &KeyTrace) -> bool {
    all_orders(&KeyModel::default(), trace)
}

fn value(rng: &mut Pcg64) -> Value {
    Value::from(["a", "b", "c", "d"][rng.random_range(0..4)])
}

/// Generates a call over a few values, with a result that may or may not be valid.
fn operation(rng: &mut Pcg64) -> (Call, Option<Answer>) {
    let optional = |rng: &mut Pcg64| rng.random_bool(0.8).then(|| value(rng));
    let (call, answer) = match rng.random_range(0..10) {
        0..4 => (Call::Read, Answer::Value(optional(rng))),
        4..6 => (Call::Write(value(rng)), Answer::Done),
        6 => (Call::Delete, Answer::Done),
        _ => {
            let answer = match rng.random_range(0..5) {
                0..3 => Answer::CasDone,
                3 => Answer::CasFailed(rng.random_bool(0.5).then(|| value(rng))),
                _ => Answer::CasFailedAbsent,
            };
            (Call::Cas { expected: optional(rng), new: value(rng) }, answer)
        }
    };
    (call, rng.random_bool(0.8).then_some(answer))
}

fn history(rng: &mut Pcg64, operation: impl Fn(&mut Pcg64) -> (Call, Option<Answer>)) -> KeyTrace {
    let count = rng.random_range(2..7);
    let entries = (0..count).map(|_| {
        let (op, answer) = operation(rng);
        let called = rng.random_range(0..12);
        let returned = answer.map(|answer| (called + rng.random_range(0..6), answer));
        Entry { op, called, returned }
    });
    entries.collect()
}

#[test]
fn removing_values_preserves_linearizability() {
    let mut rng = Pcg64::seed_from_u64(7);
    let (mut linearizable, mut steps, mut smaller) = (0, 0, 0);
    for _ in 0..60_000 {
        let whole = history(&mut rng, operation);
        let seen = whole.iter().map(|entry| (&entry.op, entry.returned.as_ref().map(|(_, answer)| answer)));
        let groups = Groups::of(seen).expect("no appends");
        let is_linearizable = has_order(&whole);
        linearizable += u32::from(is_linearizable);
        for bits in 0..1_u32 << groups.count {
            let kept: BTreeSet<usize> = (0..groups.count).filter(|group| bits & 1 << group != 0).collect();
            let reduced: KeyTrace = groups.kept(&kept).into_iter().map(|at| whole[at].clone()).collect();
            let stays_linearizable = has_order(&reduced);
            assert!(
                stays_linearizable || !is_linearizable,
                "{whole:#?} is linearizable, but {reduced:#?} is not"
            );
            steps += u32::from(is_linearizable && reduced.len() < whole.len());
            smaller += u32::from(!stays_linearizable && reduced.len() < whole.len());
        }
    }
    assert!(linearizable > 5_000 && steps > 5_000 && smaller > 5_000, "{linearizable} {steps} {smaller}");
}

#[test]
fn starting_at_a_base_preserves_linearizability() {
    let mut rng = Pcg64::seed_from_u64(9);
    let (mut steps, mut smaller) = ([0; 4], [0; 4]);
    for _ in 0..60_000 {
        let whole = history(&mut rng, operation);
        let is_linearizable = has_order(&whole);
        for (at, entry) in whole.iter().enumerate() {
            let Some(base) = as_blind_write(entry) else { continue };
            let kind = match entry.op {
                Call::Read => 0,
                Call::Write(_) => 1,
                Call::Delete => 2,
                _ => 3,
            };
            let reduced = Suffix::from_base::<KeyModel>(&whole, at, base).entries;
            let stays_linearizable = has_order(&reduced);
            assert!(
                stays_linearizable || !is_linearizable,
                "{whole:#?} is linearizable, but the suffix {reduced:#?} from {at} is not"
            );
            steps[kind] += u32::from(is_linearizable && reduced.len() < whole.len());
            smaller[kind] += u32::from(!stays_linearizable && reduced.len() < whole.len());
        }
    }
    let enough = |counts: [u32; 4]| counts.iter().all(|&count| count > 500);
    assert!(enough(steps) && enough(smaller), "{steps:?} {smaller:?}");
}

/// Generates a read or an append. Words may repeat.
fn of_words(rng: &mut Pcg64) -> (Call, Option<Answer>) {
    let word = |rng: &mut Pcg64| ["a,", "b,", "c,"][rng.random_range(0..3)];
    let (call, answer) = match rng.random_bool(0.5) {
        true => (Call::Append(Value::from(word(rng))), Answer::Done),
        false => {
            let seen: String = (0..rng.random_range(0..3)).map(|_| word(rng)).collect();
            (Call::Read, Answer::Value((!seen.is_empty()).then(|| Value::from(seen))))
        }
    };
    (call, rng.random_bool(0.85).then_some(answer))
}

fn operations_of(trace: &KeyTrace) -> Vec<Operation> {
    let to_operation = |(at, entry): (usize, &Entry<Call, Answer>)| Operation {
        id: OpId(at as u64),
        client: ClientId(u32::try_from(at).expect("the trace is short")),
        key: "k".into(),
        call: entry.op.clone(),
        invoked_ns: entry.called,
        returned: entry.returned.clone().map(|(ns, answer)| (ns, Outcome::Ok(answer, Claim::default()))),
        node: None,
    };
    trace.iter().enumerate().map(to_operation).collect()
}

#[test]
fn erasing_words_preserves_linearizability() {
    let mut rng = Pcg64::seed_from_u64(8);
    let (mut linearizable, mut smaller) = (0, 0);
    for _ in 0..60_000 {
        let whole = history(&mut rng, of_words);
        let operations = operations_of(&whole);
        let Some(words) = Words::of(&operations.iter().collect::<Vec<_>>()) else { continue };
        let is_linearizable = has_order(&whole);
        linearizable += u32::from(is_linearizable);
        for bits in 0..1_u32 << words.count() {
            let kept: BTreeSet<usize> = (0..words.count()).filter(|word| bits & 1 << word != 0).collect();
            let texts = words.texts(&kept);
            let reduced = words.only(&kept);
            let same: Vec<Operation> =
                operations.iter().filter_map(|operation| only_words(operation, &texts)).collect();
            assert_eq!(reduced, same, "the certificate describes the history that was checked");
            let entries = reduced.iter().map(|operation| Entry {
                op: operation.call.clone(),
                called: operation.invoked_ns,
                returned: operation.answered_ns().zip(operation.answer().cloned()),
            });
            let reduced: KeyTrace = entries.collect();
            let stays_linearizable = has_order(&reduced);
            assert!(
                stays_linearizable || !is_linearizable,
                "{whole:#?} is linearizable, but {reduced:#?} is not"
            );
            smaller += u32::from(!stays_linearizable && reduced.len() < whole.len());
        }
    }
    assert!(linearizable > 5_000 && smaller > 5_000, "{linearizable} {smaller}");
}

#[test]
fn delta_debugging_finds_the_needed_parts() {
    let check = |count: usize, needed: &[usize]| {
        let needed: BTreeSet<usize> = needed.iter().copied().collect();
        assert_eq!(minimize_set(count, |kept| needed.is_subset(kept)), needed);
    };
    check(1, &[0]);
    check(9, &[8]);
    check(1_000, &[3, 500, 999]);
}
