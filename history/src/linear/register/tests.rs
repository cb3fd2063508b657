//! Compares the register search with the general one, which is itself compared with brute force.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use stateright::semantics::SequentialSpec;

use super::*;
use crate::linear::{self, Entry, replay};
use crate::operation::{Answer, Call, Value};

/// Returns a linearizable trace in which a few results are then replaced.
fn trace(rng: &mut Pcg64, operations: u64) -> Vec<Entry<Call, Answer>> {
    let (values, span, lost_percent) =
        (rng.random_range(2..5), rng.random_range(1..8), rng.random_range(0..15));
    let value = |rng: &mut Pcg64| Value::from(rng.random_range(0..values).to_string());
    let wrong_per_trace = rng.random_range(0..4);
    let mut model = KeyModel::default();
    let entry = |now: u64| {
        let op = match rng.random_range(0..20) {
            0 => Call::Delete,
            1..7 => Call::Read,
            7..12 => Call::Write(value(rng)),
            12..16 => Call::Cas { expected: model.value.clone(), new: value(rng) },
            _ => Call::Cas { expected: Some(value(rng)), new: value(rng) },
        };
        let is_lost = rng.random_ratio(lost_percent, 100);
        if rng.random_range(0..operations) < wrong_per_trace {
            model.value = Some(value(rng));
        }
        let answer = match if is_lost && rng.random() { Answer::Done } else { model.invoke(&op) } {
            Answer::CasFailed(_) if rng.random() => Answer::CasFailed(None),
            answer => answer,
        };
        let (called, returned) = (now + 8 - rng.random_range(0..=span), now + 8 + rng.random_range(0..=span));
        Entry { op, called, returned: (!is_lost).then_some((returned, answer)) }
    };
    (0..operations).map(entry).collect()
}

#[test]
fn agrees_with_the_general_search() {
    let stop = AtomicBool::new(false);
    let deadline = Instant::now() + Duration::from_secs(24 * 3600);
    let limits = Limits { steps: u64::MAX, deadline, memory_bytes: 1 << 30, stop: &stop };
    let count = std::env::var("ORDEAL_HISTORIES").map_or(20_000, |count| count.parse().unwrap());
    let (mut valid, mut refuted_early, mut searched) = (0, 0, 0);
    for seed in 0..count {
        let trace = trace(&mut Pcg64::seed_from_u64(seed), if seed % 4 == 0 { 70 } else { 4 + seed % 23 });
        let is_valid = matches!(linear::decide(&KeyModel::default(), &trace, &limits).0, Decision::Order(_));
        let timeline = Timeline::of(&trace).unwrap();
        let is_refuted_early = sources::first_unexplained(&timeline).is_some();
        assert!(!(is_valid && is_refuted_early), "seed {seed}: {trace:?}");
        // A beam of one fails often, which exercises the retries.
        match search(&timeline, &limits, 1).decision {
            Decision::Order(order) => replay(&KeyModel::default(), &trace, &order).unwrap(),
            Decision::NoOrder(_) => assert!(!is_valid, "seed {seed}: {trace:?}"),
            Decision::GaveUp(limit, _) => panic!("seed {seed}: {limit:?}"),
        }
        assert!(!is_valid || survives_from_every_level(&timeline, &limits), "seed {seed}: {trace:?}");
        valid += u64::from(is_valid);
        refuted_early += u64::from(is_refuted_early);
        searched += u64::from(!is_valid && !is_refuted_early);
    }
    assert!(
        [valid, refuted_early, searched].iter().all(|&kind| kind > count / 30),
        "{valid} {refuted_early} {searched}"
    );
}

/// Whether no exhaustive sweep refutes the trace, from its start or from every fifth level.
fn survives_from_every_level(timeline: &Timeline, limits: &Limits<'_>) -> bool {
    let mut pending = Pending::first(timeline);
    (0..timeline.levels()).all(|level| {
        let start = Pending::at(timeline, level, &pending.operations());
        pending.advance();
        let configs = if level == 0 { vec![Config::initial(timeline)] } else { Config::any(timeline, level) };
        let (mut sweep, mut meter) = (Sweep::new(start, configs), Meter::new(limits, 0));
        let end = if level == 0 { timeline.levels() } else { timeline.levels().min(level + 10) };
        level % 5 != 0
            || (level..end).all(|_| sweep.advance(usize::MAX, None, &mut meter) == Ok(Outcome::Advanced))
    })
}
