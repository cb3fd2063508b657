//! The checker respects its budget, and reports `unknown` for anything that it did not decide.

use std::fmt::Write;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use ordeal_history::{Budget, History, Report, Verdict, check, check_until};

use crate::checker::generator::{Config, MIXES, Mix, drop_replies, make_stale, valid};
use crate::checker::script::history;

/// Returns concurrent successful compare-and-sets from each of six values to every other. Any order of them
/// ends at the starting value, but another value is read, so the search must try every subset.
fn hard() -> History {
    let mut script = String::from("c90 0-1 write v0\n");
    for (client, (from, to)) in (0..6).flat_map(|from| (0..6).map(move |to| (from, to))).enumerate() {
        if from != to {
            writeln!(script, "c{client} 10-20 cas v{from} v{to}").expect("writing to a string cannot fail");
        }
    }
    script += "c90 30-40 read v1";
    history(&script)
}

fn check_within(history: &History, time: Duration, memory_bytes: usize) -> (Report, Duration) {
    let start = Instant::now();
    let report = check(history, &Budget { time, memory_bytes }, &|_| {});
    (report, start.elapsed())
}

#[test]
fn the_time_limit_yields_unknown() {
    let time = Duration::from_millis(500);
    let (report, elapsed) = check_within(&hard(), time, 4 << 30);
    assert_eq!(report.verdict, Verdict::Unknown);
    assert!(elapsed < time * 2, "{elapsed:?}");
    let note = report.keys[0].note.as_deref().unwrap_or_default();
    assert!(note.starts_with("the search ran out of time after"), "{note}");
    assert!(note.contains("of 32 operations in order"), "{note}");
    assert!(report.sentence().starts_with("unknown: 1 of 1 key is undecided"), "{}", report.sentence());
}

#[test]
fn the_memory_limit_yields_unknown() {
    let (report, elapsed) = check_within(&hard(), Duration::from_secs(60), 16 << 20);
    assert_eq!(report.verdict, Verdict::Unknown);
    assert!(elapsed < Duration::from_secs(30), "{elapsed:?}");
    let note = report.keys[0].note.as_deref().unwrap_or_default();
    assert!(note.starts_with("the search ran out of memory after"), "{note}");
}

#[test]
fn cancellation_yields_unknown() {
    let stop = AtomicBool::new(true);
    let report = check_until(&hard(), &Budget::default(), &|_| {}, &stop);
    assert_eq!(report.verdict, Verdict::Unknown);
}

#[test]
fn an_internal_failure_yields_unknown() {
    let report = check(&history("c1 0-10 write a"), &Budget::default(), &|_| panic!("no screen"));
    assert_eq!(report.verdict, Verdict::Unknown);
    assert_eq!(report.keys[0].note.as_deref(), Some("the checker itself failed: no screen"));
    // The same holds if an id occurs twice, so that no order can be replayed.
    let mut twice = history("c1 0-10 write a\nc2 20-30 write b");
    twice.operations[1].id = twice.operations[0].id;
    let report = check(&twice, &Budget::default(), &|_| {});
    assert_eq!(report.verdict, Verdict::Unknown);
}

#[test]
fn a_hard_key_does_not_starve_the_others() {
    let mut all = hard();
    for (key, script) in [("a", "c1 0-10 write a"), ("z", "c1 0-10 write a\nc1 20-30 read -")] {
        for mut operation in history(script).operations {
            operation.key = key.into();
            operation.id.0 += all.operations.len() as u64;
            all.operations.push(operation);
        }
    }
    let (report, _) = check_within(&all, Duration::from_millis(500), 4 << 30);
    let verdicts: Vec<(&str, Verdict)> = report.keys.iter().map(|key| (&*key.key, key.verdict)).collect();
    assert_eq!(verdicts, [("a", Verdict::Valid), ("k17", Verdict::Unknown), ("z", Verdict::Invalid)]);
    assert_eq!(report.verdict, Verdict::Invalid, "a violation outweighs unknown keys");
}

#[test]
fn an_invalid_key_counts_even_when_the_search_gave_up() {
    let stale = history("c1 0-10 write a\nc1 20-30 write b\nc2 40-50 read a");
    let (report, _) = check_within(&stale, Duration::from_secs(10), 0);
    assert_eq!(report.verdict, Verdict::Invalid, "{report:#?}");
}

/// A typical key of a run has 4 clients and 128 operations.
#[test]
fn a_typical_key_is_decided_quickly() {
    for mix in MIXES {
        for seed in 0..20 {
            let config = Config {
                mix,
                clients: 4,
                operations: 128,
                crashed_of_ten: 0,
                pause_max: 30,
                think_time_min: 0,
            };
            let mut history = valid(&config, seed);
            drop_replies(&mut history, 20, seed);
            let (report, elapsed) = check_within(&history, Duration::from_secs(10), 1 << 30);
            assert!(elapsed < Duration::from_secs(2), "{mix:?} {seed}: {elapsed:?}");
            assert_eq!(report.verdict, Verdict::Valid, "{mix:?} {seed}");
            // A search that expands the configurations with the most linearized operations first needs
            // millions of steps.
            let steps = report.keys[0].steps;
            assert!(steps < 100_000, "{mix:?} {seed}: {steps} steps");
            if matches!(mix, Mix::UniqueWrites | Mix::Words | Mix::UniqueCas) {
                make_stale(&mut history);
                let (report, elapsed) = check_within(&history, Duration::from_secs(10), 1 << 30);
                assert!(elapsed < Duration::from_secs(2), "{mix:?} {seed}: {elapsed:?}");
                assert_eq!(report.verdict, Verdict::Invalid, "{mix:?} {seed}");
                let steps = report.keys[0].steps;
                assert!(steps < 100_000, "{mix:?} {seed}: {steps} steps");
            }
        }
    }
}

#[test]
fn reports_are_deterministic() {
    let config = Config {
        mix: Mix::UniqueCas,
        clients: 4,
        operations: 100,
        crashed_of_ten: 2,
        pause_max: 9,
        think_time_min: 0,
    };
    let mut history = valid(&config, 7);
    make_stale(&mut history);
    let check_within =
        || Report { elapsed_ms: 0, ..check_within(&history, Duration::from_secs(10), 1 << 30).0 };
    let first = check_within();
    assert!((0..5).all(|_| check_within() == first));
}
