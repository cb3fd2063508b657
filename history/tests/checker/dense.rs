//! Registers with five values, many clients and many timeouts, as in Jepsen's classic test.

use std::fmt::Write;
use std::time::Duration;

use ordeal_history::check::Proof;
use ordeal_history::models::key::KeyModel;
use ordeal_history::{
    AnomalyKind, Answer, Budget, Call, Claim, ClientId, History, OpId, Operation, Outcome, Report, Value,
    Verdict, check,
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use stateright::semantics::SequentialSpec;

use crate::checker::script;

/// Returns a linearizable history. At each tick a random client invokes, takes effect or returns.
fn dense(count: usize, clients: u32, timeout_percent: u32, seed: u64) -> History {
    let rng = &mut Pcg64::seed_from_u64(seed);
    let value = |rng: &mut Pcg64| Value::from(rng.random_range(0..5).to_string());
    let mut model = KeyModel::default();
    let mut operations: Vec<Operation> = Vec::new();
    let mut open: Vec<Option<(usize, Option<Outcome>)>> = vec![None; clients as usize];
    let mut now = 0;
    while operations.len() < count || open.iter().any(Option::is_some) {
        now += 1;
        let client = rng.random_range(0..clients);
        open[client as usize] = match open[client as usize].take() {
            None if operations.len() == count => None,
            None => {
                let call = match rng.random_range(0..3) {
                    0 => Call::Read,
                    1 => Call::Write(value(rng)),
                    _ => Call::Cas { expected: Some(value(rng)), new: value(rng) },
                };
                let (id, client, key) = (OpId(operations.len() as u64), ClientId(client), "k".into());
                operations.push(Operation {
                    id,
                    client,
                    key,
                    call,
                    invoked_ns: now,
                    returned: None,
                    node: None,
                });
                Some((operations.len() - 1, None))
            }
            Some((at, None)) => {
                let is_lost = operations[at].call != Call::Read && rng.random_ratio(timeout_percent, 100);
                let answer = (!is_lost || rng.random()).then(|| model.invoke(&operations[at].call));
                let outcome = match answer.filter(|_| !is_lost) {
                    None => Outcome::Unknown("timeout".to_owned()),
                    Some(Answer::CasFailed(_) | Answer::CasFailedAbsent) => {
                        Outcome::Failed("differs".to_owned())
                    }
                    Some(answer) => Outcome::Ok(answer, Claim::default()),
                };
                Some((at, Some(outcome)))
            }
            Some((at, Some(outcome))) => {
                operations[at].returned = Some((now, outcome));
                None
            }
        };
    }
    History::new(operations)
}

/// Checks with ample time, and asserts that few steps were needed.
fn check_quickly(history: &History) -> Report {
    let report = check(history, &Budget { time: Duration::from_secs(600), memory_bytes: 64 << 20 }, &|_| {});
    let steps: u64 = report.keys.iter().map(|key| key.steps).sum();
    assert!(steps < 1_000_000 + 300 * history.operations.len() as u64, "{steps} steps");
    report
}

/// Appends a script to the history, after its end and on the same key.
fn extend(history: &mut History, text: &str) {
    let start_ns = history.operations.iter().filter_map(Operation::answered_ns).max().unwrap() + 1;
    for mut operation in script::history(text).operations {
        (operation.id, operation.key) = (OpId(history.operations.len() as u64), "k".into());
        operation.client.0 += 1_000;
        operation.invoked_ns += start_ns;
        operation.returned.iter_mut().for_each(|(ns, _)| *ns += start_ns);
        history.operations.push(operation);
    }
}

#[test]
fn linearizable_histories_are_valid() {
    for (seed, clients) in (0..).zip([5, 20, 35, 50, 100]) {
        for timeout_percent in [0, 1, 5, 10] {
            let report = check_quickly(&dense(3_000, clients, timeout_percent, seed));
            assert_eq!(report.verdict, Verdict::Valid, "{clients} clients, {timeout_percent}%");
        }
    }
    assert_eq!(check_quickly(&dense(100_000, 50, 10, 1)).verdict, Verdict::Valid);
}

#[test]
fn an_impossible_read_is_named_and_proven() {
    for (seen, kind) in [(Some("7"), AnomalyKind::Phantom), (None, AnomalyKind::StaleRead)] {
        for count in [400, 3_000, 30_000] {
            let mut history = dense(count, 50, 10, 2);
            let read =
                history.operations[count * 9 / 10..].iter_mut().find(|op| op.call == Call::Read).unwrap();
            let answer = Answer::Value(seen.map(Value::from));
            read.returned.as_mut().unwrap().1 = Outcome::Ok(answer, Claim::default());
            let culprit = read.id;
            let report = check_quickly(&history);
            let anomaly = &report.anomalies[0];
            assert_eq!(
                (report.verdict, anomaly.kind, anomaly.operations[0]),
                (Verdict::Invalid, kind, culprit)
            );
            assert!(Proof::of(&history, &anomaly.operations, &report.keys[0].certificate).is_some());
        }
    }
}

/// Every read has a possible source, but one write would have to take effect twice.
#[test]
fn a_late_violation_is_refuted_without_searching_the_whole_history() {
    let mut history = dense(20_000, 50, 0, 3);
    extend(
        &mut history,
        "c1 0-100 write 1\nc2 0-100 write 2\nc3 10-20 read 1\nc3 30-40 read 2\nc3 50-60 read 1",
    );
    let report = check_quickly(&history);
    assert_eq!(report.verdict, Verdict::Invalid);
    assert_eq!(report.anomalies[0].operations[0], history.operations.last().unwrap().id);
}

/// The append rules out the search for registers, and the general one would try every subset of the swaps.
#[test]
fn a_known_pattern_ends_the_search_of_any_key() {
    let mut text = String::from("c0 0-1 write a,\nc0 2-3 write a,\n");
    (1..40).for_each(|client| {
        writeln!(text, "c{client} 10-20 cas v{} v{}", client % 6, client / 6 % 6).unwrap();
    });
    text += "c0 4-5 append b,\nc0 6-7 write v0\nc0 30-40 read ghost,";
    assert_eq!(check_quickly(&script::history(&text)).verdict, Verdict::Invalid);
}
