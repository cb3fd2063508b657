//! Compares the checker with brute force and stateright on random histories, and verifies that each
//! classified anomaly is a real violation.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use ordeal_history::linear::{self, Entry, Limits, all_orders, replay};
use ordeal_history::models::key::KeyModel;
use ordeal_history::{
    AnomalyKind, Answer, Budget, Call, Certificate, History, OpId, Report, Verdict, check, verdict,
};

use crate::checker::generator::{Config, MIXES, Mix, make_stale, mutate, valid};
use crate::checker::oracles::{brute_force_accepts, stateright_accepts};

fn run_checker(history: &History) -> Report {
    check(history, &Budget { time: Duration::from_secs(20), memory_bytes: 1 << 28 }, &|_| {})
}

/// Checks without memory for the search, so that only anomaly patterns and reported versions can decide.
fn check_without_search(history: &History) -> Report {
    check(history, &Budget { time: Duration::from_secs(20), memory_bytes: 0 }, &|_| {})
}

/// Returns the trace of a history, and the id of each entry.
fn trace_of(history: &History) -> (Vec<Entry<Call, Answer>>, Vec<OpId>) {
    let counted = history.operations.iter().filter(|operation| !operation.is_failed());
    let entries = counted.map(|operation| {
        let returned = operation.answered_ns().zip(operation.answer().cloned());
        (Entry { op: operation.call.clone(), called: operation.invoked_ns, returned }, operation.id)
    });
    entries.unzip()
}

/// Verifies that an order replays, or that a core is not linearizable. Returns `false` without a certificate.
fn confirm(history: &History, certificate: &Certificate) -> bool {
    let (trace, ids) = trace_of(history);
    let at = |id: &OpId| ids.iter().position(|other| other == id).expect("an operation that did not fail");
    match certificate {
        Certificate::Order(order) => {
            let order: Vec<usize> = order.iter().map(at).collect();
            replay(&KeyModel::default(), &trace, &order).expect("a valid linearization");
        }
        Certificate::Core(..) | Certificate::CoreOfWords(..) | Certificate::CoreBehind(..) => {
            let core = certificate.core(history).expect("the operations exist");
            let core: Vec<_> = core.into_iter().map(|(_, entry)| entry).collect();
            assert!(!all_orders(&KeyModel::default(), &core), "{certificate:?} of {history:#?}");
        }
        Certificate::None => return false,
    }
    true
}

/// Counts of the verdicts in a round.
#[derive(Debug, Default)]
struct Tally {
    valid: usize,
    invalid: usize,
    unclassified: usize,
    classified: usize,
}

/// A reference checker, and the pause between a client's operations that it needs to see their order.
type Oracle = (fn(&History) -> bool, u64);

const ALL_ORDERS: Oracle = (brute_force_accepts, 0);
const STATERIGHT: Oracle = (stateright_accepts, 1);

fn round(mix: Mix, operations: u64, seeds: std::ops::Range<u64>, (oracle, think_time_min): Oracle) -> Tally {
    let mut tally = Tally::default();
    for seed in seeds {
        let config = Config {
            mix,
            clients: 2 + u32::try_from(seed % 3).expect("below 3"),
            operations,
            crashed_of_ten: u32::try_from(seed % 5).expect("below 5"),
            pause_max: 1 + seed % 7,
            think_time_min,
        };
        let mut history = valid(&config, seed);
        let is_mutated = !seed.is_multiple_of(4);
        if is_mutated {
            (0..1 + seed % 3).for_each(|offset| mutate(&mut history, seed * 10 + offset));
        }
        let expected = if oracle(&history) { Verdict::Valid } else { Verdict::Invalid };
        assert!(
            is_mutated || expected == Verdict::Valid,
            "seed {seed}: the generator is wrong: {history:#?}"
        );
        let report = run_checker(&history);
        assert_eq!(report.verdict, expected, "{mix:?}, seed {seed}: {report:#?}\n{history:#?}");
        assert_eq!(
            verdict(&history, &Budget::default()),
            expected,
            "{mix:?}, seed {seed}: the verdict alone"
        );
        if let Some(key) = report.keys.first() {
            // A violation of program order alone has no core, because cores consider only timestamps.
            let is_certified = confirm(&history, &key.certificate)
                || (think_time_min == 0 && search_accepts(&history) == Some(true));
            assert!(is_certified, "{mix:?}, seed {seed}: {history:#?}");
        }
        let without_search = check_without_search(&history);
        assert!(
            without_search.verdict != Verdict::Invalid || expected == Verdict::Invalid,
            "{mix:?}, seed {seed}: an anomaly was reported in a valid history: {:#?}\n{history:#?}",
            without_search.anomalies
        );
        tally.valid += usize::from(expected == Verdict::Valid);
        tally.invalid += usize::from(expected == Verdict::Invalid);
        tally.classified += usize::from(without_search.verdict == Verdict::Invalid);
        assert_eq!(
            report.anomalies.len(),
            usize::from(expected == Verdict::Invalid),
            "{:#?}",
            report.anomalies
        );
        tally.unclassified +=
            report.anomalies.iter().filter(|a| a.kind == AnomalyKind::NotLinearizable).count();
    }
    tally
}

#[test]
fn agrees_with_brute_force_up_to_6_operations() {
    test_support::check_on_this_thread();
    for mix in MIXES {
        for operations in 2..=6 {
            let tally = round(mix, operations, 0..histories() / 30, ALL_ORDERS);
            assert!(tally.valid > 500, "{mix:?}, {operations}: {tally:?}");
            assert!(operations < 4 || tally.invalid > 100, "{mix:?}, {operations}: {tally:?}");
        }
    }
}

/// The number of histories compared with brute force. `ORDEAL_HISTORIES=10000000` selects the long run.
fn histories() -> u64 {
    std::env::var("ORDEAL_HISTORIES").ok().and_then(|count| count.parse().ok()).unwrap_or(60_000)
}

/// Returns the verdict of the search without fast paths, or `None` if it gives up.
fn search_accepts(history: &History) -> Option<bool> {
    let stop = AtomicBool::new(false);
    let deadline = Instant::now() + Duration::from_secs(60);
    let limits = Limits { steps: 10_000, deadline, memory_bytes: 1 << 30, stop: &stop };
    match linear::decide(&KeyModel::default(), &trace_of(history).0, &limits).0 {
        linear::Decision::Order(_) => Some(true),
        linear::Decision::NoOrder(_) => Some(false),
        linear::Decision::GaveUp(..) => None,
    }
}

/// The number of longer histories per fast path. `ORDEAL_LONGER=34000` gives about 100,000 in total.
fn longer() -> u64 {
    std::env::var("ORDEAL_LONGER").ok().and_then(|count| count.parse().ok()).unwrap_or(120)
}

/// With more operations, stateright's tester can take minutes.
const STATERIGHT_MAX: usize = 12;

#[test]
fn fast_paths_and_the_search_agree_on_longer_histories() {
    for mix in [Mix::UniqueWrites, Mix::UniqueCas, Mix::Words] {
        let (mut valid, mut invalid, mut cross_checked) = (0, 0, 0);
        for seed in 0..longer() {
            let crashed_of_ten = u32::try_from(seed % 4).expect("below 4");
            let config = Config {
                mix,
                clients: 4,
                operations: 12 + seed % 16,
                crashed_of_ten,
                pause_max: 1 + seed % 9,
                think_time_min: 1,
            };
            let mut history = maybe_mutated(&config, seed);
            if seed.is_multiple_of(5) {
                make_stale(&mut history);
            }
            let Some(expected) = search_accepts(&history) else { continue };
            let report = run_checker(&history);
            assert_eq!(
                report.verdict == Verdict::Valid,
                expected,
                "{mix:?} {seed}: {report:#?}\n{history:#?}"
            );
            if history.operations.len() <= STATERIGHT_MAX {
                assert_eq!(stateright_accepts(&history), expected, "{mix:?} {seed}: {history:#?}");
                cross_checked += 1;
            }
            let certificate = &report.keys[0].certificate;
            // A chain of compare-and-sets can need many open operations, so only completed ones are counted.
            let is_long = certificate.few().is_some_and(|(answered, _)| answered.len() > 10);
            assert!(!is_long, "{mix:?} {seed}: {certificate:?}");
            assert!(confirm(&history, certificate), "{mix:?} {seed}: no certificate");
            valid += u32::from(expected);
            invalid += u32::from(!expected);
        }
        println!("{mix:?}: {valid} valid, {invalid} invalid, {cross_checked} also by stateright");
        assert!(valid > 15 && invalid > 15, "{mix:?}: {valid} valid, {invalid} invalid");
    }
}

fn maybe_mutated(config: &Config, seed: u64) -> History {
    let mut history = valid(config, seed);
    if !seed.is_multiple_of(3) {
        mutate(&mut history, seed);
    }
    history
}

#[test]
fn agrees_with_stateright_up_to_10_operations() {
    test_support::check_on_this_thread();
    for mix in MIXES {
        // Stateright's running time triples with each operation.
        for (operations, seeds) in [(7, 1000..1800), (8, 2000..2400), (10, 3000..3100)] {
            let tally = round(mix, operations, seeds, STATERIGHT);
            assert!(tally.valid > 30, "{mix:?}, {operations}: {tally:?}");
            assert!(tally.invalid > 10, "{mix:?}, {operations}: {tally:?}");
        }
    }
}

#[test]
fn most_violations_with_unique_values_are_classified() {
    test_support::check_on_this_thread();
    for mix in [Mix::UniqueWrites, Mix::Words] {
        let tally = round(mix, 9, 5000..5400, STATERIGHT);
        assert!(tally.unclassified * 10 < tally.invalid, "{mix:?}: {tally:?}");
        assert!(tally.classified * 10 > tally.invalid * 8, "{mix:?}: {tally:?}");
    }
}
