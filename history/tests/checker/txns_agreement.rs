//! Compares the verdicts, cores and anomalies of random transaction histories with brute force.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ordeal_history::linear::{Entry, all_orders, replay};
use ordeal_history::models::tagged::TxnModel;
use ordeal_history::models::{Compare, OpResult, SequentialSpec, Store, Test, Txn, TxnOp};
use ordeal_history::{
    Answer, Budget, Call, Certificate, Claim, ClientId, History, KeyEntry, KeyTxn, KeyTxnRet, OpId,
    Operation, Outcome, Report, Value, Verdict, Version, check,
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

/// The parameters of a generated history.
#[derive(Clone, Copy)]
struct Config {
    operations: u64,
    has_versions: bool,
    corruptions: u32,
}

struct Simulation {
    rng: Pcg64,
    store: Store<Value, Value>,
    history: Vec<Operation>,
    /// The versions reported so far, with their keys.
    reported: Vec<(Value, Version)>,
    now: u64,
}

/// The next step of a pending transaction: it takes effect, and then it returns.
enum Pending {
    Effect(usize),
    Answer(usize, KeyTxnRet),
}

fn value(rng: &mut Pcg64) -> Value {
    Value::from(["1", "2", "3"][rng.random_range(0..3)])
}

fn key(rng: &mut Pcg64) -> Value {
    Value::from(["a", "b"][rng.random_range(0..2)])
}

fn ops(rng: &mut Pcg64, max_len: usize) -> Vec<TxnOp<Value, Value>> {
    let count = rng.random_range(0..=max_len);
    (0..count)
        .map(|_| match rng.random_range(0..8) {
            0..4 => TxnOp::Get(key(rng)),
            4..6 => TxnOp::Put(key(rng), value(rng)),
            6 => TxnOp::Append(key(rng), value(rng)),
            _ => TxnOp::Delete(key(rng)),
        })
        .collect()
}

impl Simulation {
    fn txn(&mut self) -> KeyTxn {
        let rng = &mut self.rng;
        if rng.random_range(0..4) == 0 {
            let then = vec![TxnOp::Get("a".into()), TxnOp::Get("b".into())];
            return Txn { compares: vec![], then, or_else: vec![] };
        }
        let compares = (0..rng.random_range(0..3)).map(|_| {
            let (key, value) = (key(rng), rng.random_bool(0.8).then(|| value(rng)));
            match rng.random_range(0..4) {
                0 if !self.reported.is_empty() => {
                    let (key, version) = self.reported[rng.random_range(0..self.reported.len())].clone();
                    Compare { key, test: Test::HasVersion(version) }
                }
                1 => Compare { key, test: Test::IsNot(value) },
                _ => Compare { key, test: Test::Is(value) },
            }
        });
        Txn { compares: compares.collect(), then: ops(rng, 3), or_else: ops(rng, 2) }
    }

    fn run(mut self, config: &Config) -> History {
        let mut clients: BTreeMap<u32, Option<Pending>> = (0..3).map(|client| (client, None)).collect();
        let mut fresh = 3;
        while (self.history.len() as u64) < config.operations || clients.values().any(Option::is_some) {
            self.now += 1;
            let at = self.rng.random_range(0..clients.len());
            let (client, pending) = clients.iter_mut().nth(at).expect("a client");
            let client = *client;
            *pending = match pending.take() {
                None if self.history.len() as u64 == config.operations => None,
                None => Some(Pending::Effect(self.call(client))),
                Some(Pending::Effect(at)) => {
                    let Call::Txn(txn) = self.history[at].call.clone() else { panic!("a transaction") };
                    let is_crashed = self.rng.random_range(0..6) == 0;
                    let ret = (!is_crashed || self.rng.random_bool(0.5)).then(|| self.store.invoke(&txn));
                    if is_crashed {
                        clients.remove(&client);
                        clients.insert(fresh, None);
                        fresh += 1;
                        continue;
                    }
                    Some(Pending::Answer(at, ret.expect("the transaction did not crash")))
                }
                Some(Pending::Answer(at, ret)) => {
                    self.answer(at, ret, config);
                    None
                }
            };
        }
        History::new(self.history)
    }

    fn call(&mut self, client: u32) -> usize {
        let call = Call::Txn(Box::new(self.txn()));
        let (id, client, key) = (OpId(self.history.len() as u64), ClientId(client), Arc::from("{t}"));
        let operation = Operation { id, client, key, call, invoked_ns: self.now, returned: None, node: None };
        self.history.push(operation);
        self.history.len() - 1
    }

    fn answer(&mut self, at: usize, mut ret: KeyTxnRet, config: &Config) {
        let Call::Txn(txn) = &self.history[at].call else { panic!("a transaction") };
        for (op, result) in txn.branch(ret.succeeded).iter().zip(&mut ret.results) {
            let version = match result {
                OpResult::Value(Some((_, version))) => version,
                OpResult::Created(version) => version,
                OpResult::Value(None) => continue,
            };
            match version {
                Some(version) if config.has_versions => self.reported.push((op.key().clone(), *version)),
                _ => *version = None,
            }
        }
        let answer = Answer::Txn(Box::new(ret));
        self.history[at].returned = Some((self.now, Outcome::Ok(answer, Claim::default())));
    }
}

/// Corrupts one result: flips its branch, or changes the values that it read.
fn corrupt(rng: &mut Pcg64, history: &mut History) {
    let at = rng.random_range(0..history.operations.len());
    let operation = &mut history.operations[at];
    let (Call::Txn(txn), Some((_, Outcome::Ok(Answer::Txn(ret), _)))) =
        (&operation.call, &mut operation.returned)
    else {
        return;
    };
    if rng.random_bool(0.3) {
        ret.succeeded = !ret.succeeded;
        let results = txn.branch(ret.succeeded).iter().map(|op| match op {
            TxnOp::Get(_) => OpResult::Value(rng.random_bool(0.7).then(|| (value(rng), None))),
            TxnOp::Put(..) | TxnOp::Append(..) | TxnOp::Delete(_) => OpResult::Created(None),
        });
        ret.results = results.collect();
        return;
    }
    for result in &mut ret.results {
        match result {
            OpResult::Value(Some((seen, _))) if rng.random_bool(0.5) => *seen = value(rng),
            OpResult::Value(None) if rng.random_bool(0.3) => {
                *result = OpResult::Value(Some((value(rng), None)));
            }
            OpResult::Value(_) | OpResult::Created(_) => {}
        }
    }
}

fn generate(config: &Config, seed: u64) -> History {
    let simulation = Simulation {
        rng: Pcg64::seed_from_u64(seed),
        store: Store::default(),
        history: vec![],
        reported: vec![],
        now: 0,
    };
    let mut history = simulation.run(config);
    let mut rng = Pcg64::seed_from_u64(seed ^ 0x11e);
    (0..rng.random_range(0..=config.corruptions)).for_each(|_| corrupt(&mut rng, &mut history));
    history
}

fn trace_of(history: &History) -> Vec<KeyEntry> {
    let entry = |operation: &Operation| Entry {
        op: operation.call.clone(),
        called: operation.invoked_ns,
        returned: operation.answered_ns().zip(operation.answer().cloned()),
    };
    history.operations.iter().map(entry).collect()
}

fn run_checker(history: &History, memory_bytes: usize) -> Report {
    check(history, &Budget { time: Duration::from_secs(20), memory_bytes }, &|_| {})
}

/// Verifies that an order replays, or that a core is not linearizable. Returns `false` without a certificate.
fn confirm(history: &History, certificate: &Certificate) -> bool {
    match certificate {
        Certificate::Order(order) => {
            let order: Vec<usize> =
                order.iter().map(|id| usize::try_from(id.0).expect("a small number")).collect();
            replay(&TxnModel::default(), &trace_of(history), &order).expect("a valid linearization");
        }
        Certificate::None => return false,
        core => {
            let entries = core.core(history).expect("the operations exist");
            let entries: Vec<KeyEntry> = entries.into_iter().map(|(_, entry)| entry).collect();
            assert!(!all_orders(&TxnModel::default(), &entries), "{core:?} of {history:#?}");
        }
    }
    true
}

/// Returns the numbers of valid histories, invalid ones, and invalid ones with a core.
fn round(config: Config, seeds: std::ops::Range<u64>) -> (usize, usize, usize) {
    let (mut valid, mut invalid, mut certified) = (0, 0, 0);
    for seed in seeds {
        let history = generate(&config, seed);
        let has_order = all_orders(&TxnModel::default(), &trace_of(&history));
        assert!(has_order || config.corruptions > 0, "seed {seed}: the generator is wrong: {history:#?}");
        let report = run_checker(&history, 1 << 28);
        if report.sentence().contains("no earlier reply reported") {
            assert!(config.has_versions && config.corruptions > 0, "seed {seed}: {report:#?}");
            continue;
        }
        let verdict = if has_order { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(report.verdict, verdict, "seed {seed}: {report:#?}\n{history:#?}");
        let is_certified = confirm(&history, &report.keys[0].certificate);
        assert!(is_certified || !has_order, "seed {seed}");
        // Without memory there is no search, so any anomaly found by pattern must be a real violation.
        let without_search = run_checker(&history, 0);
        assert!(
            without_search.verdict != Verdict::Invalid || !has_order,
            "seed {seed}: {without_search:#?}\n{history:#?}"
        );
        valid += usize::from(has_order);
        invalid += usize::from(!has_order);
        certified += usize::from(!has_order && is_certified);
    }
    (valid, invalid, certified)
}

/// The number of histories compared with brute force. `ORDEAL_HISTORIES=10000000` selects the long run.
fn histories() -> u64 {
    std::env::var("ORDEAL_HISTORIES").ok().and_then(|count| count.parse().ok()).unwrap_or(60_000)
}

#[test]
fn agrees_with_brute_force() {
    test_support::check_on_this_thread();
    for operations in 2..=7 {
        for has_versions in [false, true] {
            let seeds = 0..histories() / 30;
            let (valid, invalid, certified) =
                round(Config { operations, has_versions, corruptions: 3 }, seeds);
            assert!(valid > 300 && invalid > 100, "{operations}: {valid} valid, {invalid} invalid");
            assert!(certified * 10 > invalid * 9, "{operations}: {certified} of {invalid} have a core");
        }
    }
}

#[test]
fn uncorrupted_histories_are_valid() {
    test_support::check_on_this_thread();
    for has_versions in [false, true] {
        round(Config { operations: 9, has_versions, corruptions: 0 }, 0..histories() / 60);
    }
}
