//! The isolation checker against brute force, simulated databases and injected anomalies.

mod anomalies;
mod brute_force;
mod database;

use std::collections::BTreeSet;
use std::time::Duration;

use database::{Config, Datatype, Engine, Op, Txn, generate};
use ordeal_history::check::isolation::{IsolationReport, Status, Transactions, check};
use ordeal_history::{Budget, Verdict};
use rand::seq::{IndexedMutRandom, IndexedRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

/// Checks one model, and asserts that every reported cycle is simple and closed.
fn check_model(txns: &Transactions, model: &str) -> IsolationReport {
    let report = check(txns, &[model.parse().unwrap()], &Budget::default()).unwrap();
    for cycle in report.anomalies.iter().map(|anomaly| &anomaly.cycle) {
        assert!(cycle.iter().zip(cycle.iter().cycle().skip(1)).all(|(a, b)| a.to == b.from), "{report:#}");
        assert_eq!(cycle.iter().map(|edge| edge.from).collect::<BTreeSet<_>>().len(), cycle.len());
    }
    report
}

fn corrupt(history: &mut [Txn], datatype: Datatype, rng: &mut Pcg64) {
    let txn = history.choose_mut(rng).unwrap();
    match (rng.random_range(0..8), txn.ops.choose_mut(rng).unwrap()) {
        (0, _) => txn.status = *[Status::Committed, Status::Aborted].choose(rng).unwrap(),
        (1, _) => txn.ops.reverse(),
        (2, Op::Read(_, seen)) => seen.reverse(),
        (3 | 4, Op::Read(_, seen)) if !seen.is_empty() => drop(seen.remove(rng.random_range(0..seen.len()))),
        (_, Op::Read(_, seen)) => datatype.write(seen, rng.random_range(1..=4)),
        (_, Op::Write(..)) => {}
    }
}

/// Compares with brute force. Returns the verdict, unless the two define the case differently.
fn compare(model: &str, datatype: Datatype, history: &[Txn]) -> Option<bool> {
    let report = check_model(&datatype.load(history), model);
    let holds = brute_force::holds(model, datatype, history);
    // As in Elle, read-committed does not require a transaction to see its own writes.
    if !holds && report.verdict == Verdict::Valid && report.allowed.iter().any(|name| name == "internal") {
        assert!(model.ends_with("read-committed") || model == "monotonic-atomic-view");
        return None;
    }
    let expected = match holds {
        _ if report.counts.ok == 0 => Verdict::Unknown,
        true => Verdict::Valid,
        false => Verdict::Invalid,
    };
    assert_eq!(report.verdict, expected, "{model} of {datatype:?} {history:?}\n{report}");
    Some(holds)
}

#[test]
fn agrees_with_brute_force_on_100_000_histories() {
    let mut verdicts = [[0; 2]; 3];
    for seed in 0..100_000 {
        let rng = &mut Pcg64::seed_from_u64(!seed);
        let config = Config {
            datatype: *[Datatype::List, Datatype::Register].choose(rng).unwrap(),
            engine: *[Engine::Serial, Engine::Snapshot, Engine::StaleSnapshot, Engine::Unisolated]
                .choose(rng)
                .unwrap(),
            txns: rng.random_range(3..=6),
            clients: rng.random_range(1..=4),
            keys: rng.random_range(1..=3),
        };
        let mut history = generate(config, seed);
        (0..rng.random_range(0..3)).for_each(|_| corrupt(&mut history, config.datatype, rng));
        for (level, counts) in
            ["read-committed", "snapshot-isolation", "serializable"].iter().zip(&mut verdicts)
        {
            let prefix = ["", "strong-session-", "strong-"].choose(rng).unwrap();
            if let Some(holds) = compare(&format!("{prefix}{level}"), config.datatype, &history) {
                counts[usize::from(holds)] += 1;
            }
        }
    }
    println!("[invalid, valid] by level: {verdicts:?}");
    assert!(verdicts.iter().flatten().all(|&count| count > 15_000), "{verdicts:?}");
}

#[test]
fn atomic_visibility_agrees_with_brute_force() {
    let mut verdicts = [[0; 2]; 2];
    for seed in 0..20_000 {
        let rng = &mut Pcg64::seed_from_u64(!seed);
        let datatype = *[Datatype::List, Datatype::Register].choose(rng).unwrap();
        let (txns, keys) = (rng.random_range(3..=5), rng.random_range(2..=3));
        let mut history =
            generate(Config { datatype, engine: Engine::Unisolated, txns, clients: 2, keys }, seed);
        (0..rng.random_range(0..3)).for_each(|_| corrupt(&mut history, datatype, rng));
        for (model, counts) in ["monotonic-atomic-view", "read-atomic"].iter().zip(&mut verdicts) {
            if let Some(holds) = compare(model, datatype, &history) {
                counts[usize::from(holds)] += 1;
            }
        }
    }
    assert!(verdicts.iter().flatten().all(|&count| count > 2_000), "{verdicts:?}");
}

/// Concurrent blind writers and their readers, whose completion times say nothing about the version order.
#[test]
fn version_order_search_agrees_with_brute_force() {
    let mut verdicts = [0; 2];
    for seed in 0..3_000 {
        let rng = &mut Pcg64::seed_from_u64(seed);
        let mut written: Vec<(u32, u32)> = Vec::new();
        let txn = |process| {
            let mut ops = Vec::new();
            for key in 0..4 {
                let versions: Vec<_> = written.iter().filter(|version| version.0 == key).collect();
                if let Some(version) = versions.choose(rng).filter(|_| rng.random_ratio(process, 7)) {
                    ops.push(Op::Read(key, vec![version.1]));
                } else if rng.random_bool(0.5) {
                    ops.push(Op::Write(key, process));
                    written.push((key, process));
                }
            }
            Txn { process, status: Status::Committed, invoked: 0, completed: rng.random_range(1..99), ops }
        };
        let history: Vec<Txn> = (0..7).map(txn).collect();
        for model in ["serializable", "snapshot-isolation", "read-atomic"] {
            verdicts[usize::from(compare(model, Datatype::Register, &history).unwrap())] += 1;
        }
    }
    assert!(verdicts.iter().all(|&count| count > 500), "{verdicts:?}");
}

#[test]
fn long_histories_satisfy_exactly_the_level_of_their_database() {
    let cases = [
        (Engine::Serial, "strict-serializable", Verdict::Valid),
        (Engine::Serial, "serializable", Verdict::Valid),
        (Engine::Serial, "snapshot-isolation", Verdict::Valid),
        (Engine::Serial, "causal-cerone", Verdict::Valid),
        (Engine::Snapshot, "strong-snapshot-isolation", Verdict::Valid),
        (Engine::Snapshot, "serializable", Verdict::Invalid),
        (Engine::StaleSnapshot, "snapshot-isolation", Verdict::Valid),
        (Engine::StaleSnapshot, "strong-snapshot-isolation", Verdict::Invalid),
        (Engine::Unisolated, "read-uncommitted", Verdict::Valid),
        (Engine::Unisolated, "snapshot-isolation", Verdict::Invalid),
    ];
    for datatype in [Datatype::List, Datatype::Register] {
        for (engine, model, expected) in cases {
            let history = generate(Config { datatype, engine, txns: 10_000, clients: 10, keys: 8 }, 1);
            let report = check_model(&datatype.load(&history), model);
            assert_eq!(report.verdict, expected, "{datatype:?} on {engine:?}: {report}");
        }
    }
}

#[test]
fn only_the_search_for_a_version_order_depends_on_the_budget() {
    let cases = [
        (Datatype::List, Engine::Serial, Verdict::Valid),
        (Datatype::List, Engine::Snapshot, Verdict::Invalid),
        (Datatype::Register, Engine::Serial, Verdict::Unknown),
    ];
    for (datatype, engine, expected) in cases {
        let txns =
            datatype.load(&generate(Config { datatype, engine, txns: 2_000, clients: 10, keys: 8 }, 1));
        let report = check(&txns, &[], &Budget { time: Duration::ZERO, memory_bytes: 0 }).unwrap();
        assert_eq!(report.verdict, expected, "{report}");
    }
}
