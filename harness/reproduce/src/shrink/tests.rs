//! Tests that shrinking finds the necessary faults, using noisy oracles with known answers.

use ordeal_base::rng::{Stream, generator};
use ordeal_plan::{Entry, FaultKind, draw};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::*;

/// Fails at the rate `high_rate` if the `needed` faults and enough clients are present, and otherwise `low_rate`.
struct Noisy {
    needed: Vec<Entry>,
    clients: u32,
    high_rate: f64,
    low_rate: f64,
    rng: Pcg64Mcg,
    replays_left: u32,
    kept: Vec<Schedule>,
}

impl Noisy {
    fn triggers_bug(&self, schedule: &Schedule) -> bool {
        // A shortened fault is still the same fault.
        let has = |needed: &Entry| {
            schedule.entries.iter().any(|fault| (fault.at_ms, &fault.item) == (needed.at_ms, &needed.item))
        };
        schedule.options.clients >= Some(self.clients) && self.needed.iter().all(has)
    }
}

impl Oracle for Noisy {
    fn play(&mut self, schedule: &Schedule) -> Option<Trial> {
        self.replays_left = self.replays_left.checked_sub(1)?;
        let probability = if self.triggers_bug(schedule) { self.high_rate } else { self.low_rate };
        let failed = self.rng.random_bool(probability);
        let last_ms = self.needed.iter().map(|fault| fault.until_ms()).max();
        Some(Trial { failed, at_ms: last_ms.filter(|_| failed) })
    }

    fn keep(&mut self, best: &Schedule) {
        self.kept.push(best.clone());
    }
}

/// Returns the thirty faults of a uniform run, and an oracle that needs `needed` of them to fail.
fn case(seed: u64, needed: usize, high_rate: f64, low_rate: f64) -> (Schedule, Noisy) {
    let options = Options { seed: Some(seed), ..Options::default() };
    let kinds = FaultKind::families().filter(|kind| !kind.is_of_groups()).take(5).collect();
    let plan = draw(&options.settings_for(seed, kinds));
    let mut rng = generator(seed, Stream::Script);
    let mut remaining = plan.entries.clone();
    let needed = (0..needed).map(|_| remaining.remove(rng.random_range(0..remaining.len()))).collect();
    let noisy = Noisy { needed, clients: 3, high_rate, low_rate, rng, replays_left: 10_000, kept: vec![] };
    (Schedule { options, entries: plan.entries }, noisy)
}

#[test]
fn a_deterministic_failure_shrinks_to_exactly_its_faults() {
    for (seed, needed) in (0..50).zip([1, 2, 3, 4].into_iter().cycle()) {
        let (schedule, mut oracle) = case(seed, needed, 1.0, 0.0);
        let shrunk = shrink(&schedule, &mut oracle).expect("it fails");
        assert_eq!(shrunk.schedule.entries.len(), oracle.needed.len(), "seed {seed}: {}", shrunk.schedule);
        assert!(oracle.triggers_bug(&shrunk.schedule), "seed {seed}: {}", shrunk.schedule);
        assert!(shrunk.schedule.options.clients <= Some(5), "seed {seed}: {}", shrunk.schedule);
        assert!(shrunk.without.iter().all(|(_, rate)| *rate == Rate { failed: 0, runs: 20 }), "{shrunk}");
        assert_eq!(oracle.kept.last(), Some(&shrunk.schedule), "the last one that was kept is the shortest");
    }
}

#[test]
fn an_intermittent_failure_shrinks_to_nearly_its_faults() {
    let (mut minimal, mut runs) = (0, 0);
    for seed in 0..100 {
        let (schedule, mut oracle) = case(seed, 2, 0.6, 0.02);
        let shrunk = shrink(&schedule, &mut oracle).expect("it fails");
        let is_minimal = oracle.triggers_bug(&shrunk.schedule) && shrunk.schedule.entries.len() <= 3;
        minimal += u32::from(is_minimal);
        runs += shrunk.runs;
    }
    assert!(minimal >= 95, "{minimal} of 100 are right");
    assert!(runs / 100 <= 300, "{} replays on average", runs / 100);
}

#[test]
fn every_saved_schedule_fails_whatever_the_budget() {
    for budget in (5..200).step_by(13) {
        let (schedule, mut oracle) = case(7, 2, 1.0, 0.0);
        oracle.replays_left = budget;
        let shrunk = shrink(&schedule, &mut oracle).expect("it fails");
        assert!(shrunk.runs <= budget && oracle.triggers_bug(&shrunk.schedule));
        assert!(oracle.kept.iter().all(|kept| oracle.triggers_bug(kept)), "after {budget} replays");
        assert_eq!(shrunk.cut_short, oracle.replays_left == 0 && shrunk.runs == budget, "{shrunk}");
    }
}

#[test]
fn an_unreproducible_failure_is_not_shrunk() {
    let (schedule, mut oracle) = case(1, 1, 0.0, 0.0);
    assert_eq!(shrink(&schedule, &mut oracle), None);
    assert_eq!(oracle.replays_left, 10_000 - FIRST_REPLAYS_MAX);
}

#[test]
fn a_failure_without_faults_says_so_whatever_the_budget() {
    let first_line = |budget| {
        let (mut schedule, mut oracle) = case(1, 0, 1.0, 0.0);
        schedule.entries.clear();
        oracle.replays_left = budget;
        shrink(&schedule, &mut oracle).expect("it fails").to_string().lines().next().map(str::to_owned)
    };
    assert_eq!(first_line(10_000).unwrap(), "no fault is needed");
    assert_eq!(
        first_line(FIRST_REPLAYS).unwrap(),
        "no fault is needed; the budget ran out before the run was fully reduced"
    );
}
