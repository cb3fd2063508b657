//! Oracles with known answers: what is needed is found, whatever they say by chance.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::*;
use crate::plan::{FaultKind, draw};
use crate::rng::{Stream, generator};

/// Fails so often if these faults are there, and enough clients; else so rarely.
struct Noisy {
    needed: Vec<PlannedFault>,
    clients: u32,
    often: f64,
    rarely: f64,
    rng: Pcg64Mcg,
    plays_left: u32,
    kept: Vec<Script>,
}

impl Noisy {
    fn is_whole(&self, script: &Script) -> bool {
        // A fault stays the same one when it is made shorter.
        let has = |needed: &PlannedFault| {
            script.faults.iter().any(|fault| (fault.at_ms, &fault.fault) == (needed.at_ms, &needed.fault))
        };
        script.asked.clients >= Some(self.clients) && self.needed.iter().all(has)
    }
}

impl Oracle for Noisy {
    fn play(&mut self, script: &Script) -> Option<Seen> {
        self.plays_left = self.plays_left.checked_sub(1)?;
        let share = if self.is_whole(script) { self.often } else { self.rarely };
        let failed = self.rng.random_bool(share);
        let last_ms = self.needed.iter().map(|fault| fault.until_ms()).max();
        Some(Seen { failed, at_ms: last_ms.filter(|_| failed) })
    }

    fn keep(&mut self, best: &Script) {
        self.kept.push(best.clone());
    }
}

/// The thirty faults of a default run, and an oracle to which so many of them matter.
fn case(seed: u64, needed: usize, often: f64, rarely: f64) -> (Script, Noisy) {
    let asked = Asked { seed: Some(seed), ..Asked::default() };
    let kinds = FaultKind::ALL.into_iter().filter(|kind| !kind.is_of_groups()).take(5).collect();
    let plan = draw(&asked.settings(seed, kinds));
    let mut rng = generator(seed, Stream::Script);
    let mut left = plan.faults.clone();
    let needed = (0..needed).map(|_| left.remove(rng.random_range(0..left.len()))).collect();
    let noisy = Noisy { needed, clients: 3, often, rarely, rng, plays_left: 10_000, kept: vec![] };
    (Script { asked, faults: plan.faults }, noisy)
}

#[test]
fn of_a_failure_that_comes_each_time_exactly_what_matters_is_left() {
    for (seed, needed) in (0..50).zip([1, 2, 3, 4].into_iter().cycle()) {
        let (script, mut oracle) = case(seed, needed, 1.0, 0.0);
        let short = shrink(&script, &mut oracle).expect("it fails");
        assert_eq!(short.script.faults.len(), oracle.needed.len(), "seed {seed}: {}", short.script);
        assert!(oracle.is_whole(&short.script), "seed {seed}: {}", short.script);
        assert!(short.script.asked.clients <= Some(5), "seed {seed}: {}", short.script);
        assert!(short.without.iter().all(|(_, rate)| *rate == Rate { failed: 0, plays: 20 }), "{short}");
        assert_eq!(oracle.kept.last(), Some(&short.script), "the last one that was kept is the shortest");
    }
}

#[test]
fn of_a_failure_that_comes_now_and_then_hardly_more_is_left_and_it_still_fails() {
    let (mut right, mut plays) = (0, 0);
    for seed in 0..100 {
        let (script, mut oracle) = case(seed, 2, 0.6, 0.02);
        let short = shrink(&script, &mut oracle).expect("it fails");
        let is_right = oracle.is_whole(&short.script) && short.script.faults.len() <= 3;
        right += u32::from(is_right);
        plays += short.plays;
    }
    assert!(right >= 95, "{right} of 100 are right");
    assert!(plays / 100 <= 300, "{} plays on average", plays / 100);
}

#[test]
fn at_any_moment_the_best_so_far_is_kept_and_fails() {
    for budget in (5..200).step_by(13) {
        let (script, mut oracle) = case(7, 2, 1.0, 0.0);
        oracle.plays_left = budget;
        let short = shrink(&script, &mut oracle).expect("it fails");
        assert!(short.plays <= budget && oracle.is_whole(&short.script));
        assert!(oracle.kept.iter().all(|kept| oracle.is_whole(kept)), "after {budget} plays");
        assert_eq!(short.cut_short, oracle.plays_left == 0 && short.plays == budget, "{short}");
    }
}

#[test]
fn what_never_fails_again_is_no_case() {
    let (script, mut oracle) = case(1, 1, 0.0, 0.0);
    assert_eq!(shrink(&script, &mut oracle), None);
    assert_eq!(oracle.plays_left, 10_000 - FIRST_PLAYS_MAX);
}
