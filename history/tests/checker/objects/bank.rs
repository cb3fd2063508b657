//! A bank whose transfers time out.

use ordeal_history::Verdict;
use ordeal_history::linear::{Entry, all_orders};
use ordeal_history::models::{Bank, BankOp, BankRet, SequentialSpec};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::{Value, json};

use super::{Recorded, Simulated, Stage, Workload, check, script};

impl Simulated for Bank {
    fn call(&self, rng: &mut Pcg64, _id: usize) -> (&'static str, Value) {
        if rng.random_bool(0.5) {
            return ("read", Value::Null);
        }
        let [from, to] = [(); 2].map(|()| rng.random_range(0..self.0.len()));
        ("transfer", json!({"from": from, "to": to, "amount": rng.random_range(1..=self.0.len().min(5))}))
    }

    fn step(&mut self, operation: &mut Recorded) -> Stage {
        match self.invoke(&op_of(operation)) {
            BankRet::Refused => return Stage::Refused,
            BankRet::Balances(balances) => operation.result = json!(balances),
            BankRet::Done => {}
        }
        Stage::Done
    }
}

fn op_of(operation: &Recorded) -> BankOp {
    let number = |field: &str| operation.argument[field].as_u64().expect("a number");
    let account = |field: &str| usize::try_from(number(field)).expect("an account");
    match operation.f {
        "read" => BankOp::Read,
        _ => BankOp::Transfer { from: account("from"), to: account("to"), amount: number("amount") },
    }
}

fn entry_of(operation: &Recorded) -> Entry<BankOp, BankRet> {
    let ret = serde_json::from_value(operation.result.clone()).map_or(BankRet::Done, BankRet::Balances);
    Entry {
        op: op_of(operation),
        called: operation.called,
        returned: operation.returned.map(|time| (time, ret)),
    }
}

#[test]
fn verdicts_agree_with_brute_force() {
    let rounds = std::env::var("ORDEAL_HISTORIES").map_or(2_000, |count| count.parse().expect("a number"));
    let mut rng = Pcg64::seed_from_u64(1);
    let initial = Bank(vec![3, 2, 1]);
    let mut invalid = 0;
    for _ in 0..rounds {
        let timeouts = [0.0, 0.2, 0.4][rng.random_range(0..3)];
        let workload =
            Workload { operations: rng.random_range(4..10), clients: rng.random_range(1..5), timeouts };
        let mut history = workload.run(&mut rng, &mut initial.clone());
        let is_read = |operation: &&mut Recorded| operation.f == "read" && operation.returned.is_some();
        let Some(read) = history.iter_mut().rfind(is_read) else { continue };
        if rng.random_bool(0.4) {
            let [first, second] = [(); 2].map(|()| rng.random_range(0..4));
            read.result = json!([first, second, 6 - first - second + u64::from(rng.random_bool(0.1))]);
        }
        let trace: Vec<_> = history.iter().map(entry_of).collect();
        let expected = if all_orders(&initial, &trace) { Verdict::Valid } else { Verdict::Invalid };
        let analysis = check(&history, "bank=3,2,1", None);
        assert_eq!(analysis.verdict, expected, "{}: {history:#?}", analysis.sentence);
        invalid += usize::from(expected == Verdict::Invalid);
    }
    assert!(invalid * 8 > rounds && invalid * 2 < rounds, "{invalid} of {rounds} are invalid");
}

#[test]
fn a_read_that_no_transfers_explain_is_the_whole_counterexample() {
    for (text, kind) in [
        ("read [5, 5]; read [5, 6]", "wrong total"),
        ("read [5, 5]; read [11, -1]", "negative balance"),
        ("read [5, 5]; read [10]", "missing balance"),
    ] {
        let analysis = check(&script(text), "bank=5,5", None);
        assert!(analysis.sentence.starts_with(&format!("invalid: {kind}")), "{}", analysis.sentence);
        assert_eq!(analysis.counterexample, [1]);
    }
}

#[test]
fn a_long_history_with_timeouts_is_decided_in_little_memory() {
    for timeouts in [0.01, 0.2] {
        let workload = Workload { operations: 20_000, clients: 10, timeouts };
        let history = workload.run(&mut Pcg64::seed_from_u64(2), &mut Bank(vec![12; 8]));
        let analysis = check(&history, "bank=12,12,12,12,12,12,12,12", None);
        assert_eq!(analysis.verdict, Verdict::Valid, "{}", analysis.sentence);
    }
}
