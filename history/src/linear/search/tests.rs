//! Checks against brute force that switching strategies loses no linearization. Turns and beam widths of one
//! configuration make every strategy take over from every other within a few operations.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::*;
use crate::linear::{Entry, all_orders, replay};
use crate::models::{Register, RegisterOp, RegisterRet};

/// The default number of histories, which takes a few seconds. `ORDEAL_HISTORIES` overrides it.
const HISTORIES: u64 = 20_000;

type RegisterTrace = Vec<Entry<RegisterOp<u8>, RegisterRet<u8>>>;

fn op(rng: &mut Pcg64) -> RegisterOp<u8> {
    let value = |rng: &mut Pcg64| rng.random_range(0..3);
    match rng.random_range(0..4) {
        0 | 1 => RegisterOp::Read,
        2 => RegisterOp::Write(value(rng)),
        _ => RegisterOp::Cas(value(rng), value(rng)),
    }
}

/// Generates a register history with random linearization points. Many operations never return, and some
/// results are corrupted.
fn history(rng: &mut Pcg64) -> RegisterTrace {
    let count = rng.random_range(4..10);
    let mut drafts: Vec<(u64, u64, RegisterOp<u8>)> = (0..count)
        .map(|_| {
            let called = rng.random_range(0..20);
            (called + rng.random_range(0..10), called, op(rng))
        })
        .collect();
    drafts.sort_unstable_by_key(|&(effect, called, _)| (effect, called));
    let mut state = Register(0);
    let entries = drafts.into_iter().map(|(effect, called, op)| {
        let ret = match (&op, rng.random_range(0..10)) {
            (RegisterOp::Read, 0..3) => RegisterRet::Value(rng.random_range(0..3)),
            (_, 3..6) => return Entry { op, called, returned: None },
            (..) => {
                let next = state.step(&op, None).expect("every operation can take effect");
                let ret = match op {
                    RegisterOp::Read => RegisterRet::Value(state.0),
                    RegisterOp::Cas(expected, _) if expected != state.0 => RegisterRet::Refused,
                    RegisterOp::Write(_) | RegisterOp::Cas(..) => RegisterRet::Done,
                };
                state = next;
                ret
            }
        };
        Entry { op, called, returned: Some((effect + rng.random_range(0..10), ret)) }
    });
    entries.collect()
}

/// Decides a trace with only these strategies.
fn found_by(trace: &RegisterTrace, strategies: &'static [Strategy], limits: &Limits<'_>) -> Decision {
    let (classes, members) = Classes::of(&Register(0), trace);
    let plan = Plan::new(&classes.all, &members);
    let mut states = States::new(&Register(0), trace);
    Search::new(&plan, &mut states, limits, Turn::of(strategies, 1))
        .resume(u64::MAX)
        .expect("the search terminates")
}

/// Starts a single search and continues it as a pair.
fn found_by_a_pair(trace: &RegisterTrace, limits: &Limits<'_>) -> Decision {
    let (classes, members) = Classes::of(&Register(0), trace);
    let plan = Plan::new(&classes.all, &members);
    let mut states = States::new(&Register(0), trace);
    let mut search = Search::new(&plan, &mut states, limits, Turn::of(&Strategy::ALL, 1));
    search.resume(3).unwrap_or_else(|| decide_as_pair(search).0)
}

#[test]
fn paired_searches_are_complete_and_independent_of_thread_count() {
    let mut rng = Pcg64::seed_from_u64(18);
    let stop = AtomicBool::new(false);
    let deadline = Instant::now() + Duration::from_secs(24 * 3600);
    let limits = Limits { steps: u64::MAX, deadline, memory_bytes: 1 << 30, stop: &stop };
    let pool = |threads| rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
    let (one, two) = (pool(1), pool(2));
    for _ in 0..HISTORIES / 10 {
        let trace = history(&mut rng);
        let expected = all_orders(&Register(0), &trace);
        for strategies in [&[Strategy::Dive, Strategy::Sweep][..], &[Strategy::Wide]] {
            match found_by(&trace, strategies, &limits) {
                Decision::Order(order) => assert_eq!(replay(&Register(0), &trace, &order), Ok(())),
                decision => assert!(!expected, "{strategies:?}: {decision:?} at {trace:#?}"),
            }
        }
        let decision = one.install(|| found_by_a_pair(&trace, &limits));
        assert_eq!(decision, two.install(|| found_by_a_pair(&trace, &limits)), "{trace:#?}");
        assert_eq!(matches!(decision, Decision::Order(_)), expected, "{trace:#?}");
    }
}

/// A register with slow steps, which mistakes a write of 0 for a read.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Slow(Register<u8>);

impl Model for Slow {
    type Op = RegisterOp<u8>;
    type Ret = RegisterRet<u8>;

    fn step(&self, op: &Self::Op, ret: Option<&Self::Ret>) -> Option<Self> {
        self.0.step(op, ret).map(Slow)
    }

    fn seems_pure(op: &Self::Op) -> bool {
        matches!(op, RegisterOp::Read | RegisterOp::Write(0))
    }

    fn has_slow_steps() -> bool {
        true
    }
}

#[test]
fn a_lazy_dive_loses_no_linearization_alone_or_in_turns() {
    let mut rng = Pcg64::seed_from_u64(19);
    let stop = AtomicBool::new(false);
    let deadline = Instant::now() + Duration::from_secs(24 * 3600);
    let limits = Limits { steps: u64::MAX, deadline, memory_bytes: 1 << 30, stop: &stop };
    let initial = Slow(Register(0));
    let rounds = HISTORIES / 4;
    let mut valid = 0;
    for _ in 0..rounds {
        let trace = history(&mut rng);
        let expected = all_orders(&initial, &trace);
        valid += u64::from(expected);
        let (classes, members) = Classes::of(&initial, &trace);
        let plan = Plan::new(&classes.all, &members);
        for strategies in [&[Strategy::Dive][..], &Strategy::ALL, &[Strategy::Sweep, Strategy::Dive]] {
            let mut states = States::new(&initial, &trace);
            let mut search = Search::new(&plan, &mut states, &limits, Turn::of(strategies, 1));
            match search.resume(u64::MAX).expect("the search terminates") {
                Decision::Order(order) => assert_eq!(replay(&initial, &trace, &order), Ok(()), "{trace:#?}"),
                Decision::NoOrder(_) => assert!(!expected, "{strategies:?} missed an order: {trace:#?}"),
                Decision::GaveUp(limit, _) => panic!("{limit:?} at {trace:#?}"),
            }
        }
    }
    assert!(valid * 4 > rounds && valid * 4 < rounds * 3, "{valid} of {rounds} are valid");
}

/// A number below 5 with slow steps. A product with 0 overwrites it, and sums may cancel or be needed together.
/// `HAS_HINTS` says whether the search is told which operations are pure and blind.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Residue<const HAS_HINTS: bool>(u8);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum ResidueOp {
    Read,
    Add(u8),
    Multiply(u8),
    /// Subtracts 1, and is impossible at 0.
    Take,
}

impl<const HAS_HINTS: bool> Model for Residue<HAS_HINTS> {
    type Op = ResidueOp;
    type Ret = u8;

    fn step(&self, op: &ResidueOp, ret: Option<&u8>) -> Option<Self> {
        match op {
            ResidueOp::Read => ret.is_none_or(|read| *read == self.0).then_some(Residue(self.0)),
            ResidueOp::Add(term) => Some(Residue((self.0 + term) % 5)),
            ResidueOp::Multiply(factor) => Some(Residue(self.0 * factor % 5)),
            ResidueOp::Take => self.0.checked_sub(1).map(Residue),
        }
    }

    fn is_pure(op: &ResidueOp, _: Option<&u8>) -> bool {
        HAS_HINTS && *op == ResidueOp::Read
    }

    fn is_blind(op: &ResidueOp) -> bool {
        HAS_HINTS && *op == ResidueOp::Multiply(0)
    }

    fn has_slow_steps() -> bool {
        true
    }
}

/// Generates a history in which half of the updates never return, and reads return anything.
fn residue_history(rng: &mut Pcg64) -> Vec<Entry<ResidueOp, u8>> {
    let mut trace = Vec::new();
    for _ in 0..rng.random_range(4..9) {
        let op = match rng.random_range(0..8) {
            0..3 => ResidueOp::Read,
            3..5 => ResidueOp::Add(rng.random_range(1..3)),
            5..7 => ResidueOp::Multiply(2 * rng.random_range(0..2)),
            _ => ResidueOp::Take,
        };
        let is_read = op == ResidueOp::Read;
        let called = rng.random_range(0..20) + if is_read { 8 } else { 0 };
        let mut returned = None;
        if is_read || rng.random_bool(0.5) {
            returned = Some((called + rng.random_range(0..8), rng.random_range(0..5)));
        }
        trace.push(Entry { op, called, returned });
    }
    trace
}

/// Searches a trace with each rotation that expands whole configurations. Returns whether it is linearizable.
fn assert_agrees<M: Model>(initial: &M, trace: &Trace<M>, limits: &Limits<'_>) -> bool {
    let expected = all_orders(initial, trace);
    let (classes, members) = Classes::of(initial, trace);
    let plan = Plan::new(&classes.all, &members);
    for strategies in [&[Strategy::Wide][..], &[Strategy::Sweep], &Strategy::ALL] {
        let mut states = States::new(initial, trace);
        let mut search = Search::new(&plan, &mut states, limits, Turn::of(strategies, 1));
        match search.resume(u64::MAX).expect("the search terminates") {
            Decision::Order(order) => assert_eq!(replay(initial, trace, &order), Ok(()), "{trace:#?}"),
            Decision::NoOrder(_) => assert!(!expected, "{strategies:?} missed an order: {trace:#?}"),
            Decision::GaveUp(limit, _) => panic!("{limit:?} at {trace:#?}"),
        }
    }
    expected
}

#[test]
fn dropping_unneeded_timeouts_loses_no_linearization() {
    let mut rng = Pcg64::seed_from_u64(20);
    let stop = AtomicBool::new(false);
    let deadline = Instant::now() + Duration::from_secs(24 * 3600);
    let limits = Limits { steps: u64::MAX, deadline, memory_bytes: 1 << 30, stop: &stop };
    let rounds = HISTORIES / 4;
    let mut valid = 0;
    for _ in 0..rounds {
        assert_agrees(&Slow(Register(0)), &history(&mut rng), &limits);
        let trace = residue_history(&mut rng);
        assert_agrees(&Residue::<true>(0), &trace, &limits);
        valid += u64::from(assert_agrees(&Residue::<false>(0), &trace, &limits));
    }
    assert!(valid * 8 > rounds && valid * 8 < rounds * 7, "{valid} of {rounds} are valid");
}

/// More writes time out than one word of a bitset holds. Only a read of their value makes the search place one.
#[test]
fn an_old_timeout_is_placed_only_where_it_is_needed() {
    let stop = AtomicBool::new(false);
    let deadline = Instant::now() + Duration::from_secs(24 * 3600);
    let limits = Limits { steps: u64::MAX, deadline, memory_bytes: 1 << 30, stop: &stop };
    let initial = Slow(Register(0));
    for (reads, is_valid) in [([3, 69, 40], true), ([3, 69, 3], false), ([69, 3, 69], false)] {
        let lost = |value| Entry { op: RegisterOp::Write(value), called: 0, returned: None };
        let mut trace = Vec::from_iter((1..=70).map(lost));
        for (time, value) in (1..).zip(reads) {
            let returned = Some((2 * time + 1, RegisterRet::Value(value)));
            trace.push(Entry { op: RegisterOp::Read, called: 2 * time, returned });
        }
        let (classes, members) = Classes::of(&initial, &trace);
        let plan = Plan::new(&classes.all, &members);
        let mut states = States::new(&initial, &trace);
        let mut search = Search::new(&plan, &mut states, &limits, Turn::of(&[Strategy::Wide], 1));
        let decision = search.resume(u64::MAX).expect("the search terminates");
        assert_eq!(matches!(decision, Decision::Order(_)), is_valid, "{reads:?}");
        assert!(search.trails.len() <= 2 * reads.len(), "{} operations were placed", search.trails.len());
    }
}

#[test]
fn switching_strategies_loses_no_linearization() {
    let rounds = std::env::var("ORDEAL_HISTORIES").ok().and_then(|count| count.parse().ok());
    let mut rng = Pcg64::seed_from_u64(17);
    let stop = AtomicBool::new(false);
    let deadline = Instant::now() + Duration::from_secs(24 * 3600);
    let limits = Limits { steps: u64::MAX, deadline, memory_bytes: 1 << 30, stop: &stop };
    let (mut valid, mut invalid, mut swept, mut again) = (0_u64, 0_u64, 0_u64, 0_u64);
    for _ in 0..rounds.unwrap_or(HISTORIES) {
        let trace = history(&mut rng);
        let (classes, members) = Classes::of(&Register(0), &trace);
        let plan = Plan::new(&classes.all, &members);
        let mut states = States::new(&Register(0), &trace);
        let mut search = Search::new(&plan, &mut states, &limits, Turn::of(&Strategy::ALL, 1));
        search.sweep = Sweep { level: 0, left: 1, width: 1 };
        let expected = all_orders(&Register(0), &trace);
        match search.resume(u64::MAX).expect("the search terminates") {
            Decision::Order(order) => {
                assert!(expected, "{order:?} of {trace:#?}");
                assert_eq!(replay(&Register(0), &trace, &order), Ok(()), "{trace:#?}");
                valid += 1;
            }
            Decision::NoOrder(_) => {
                assert!(!expected, "an order was missed: {trace:#?}");
                invalid += 1;
            }
            Decision::GaveUp(limit, _) => panic!("{limit:?} at {trace:#?}"),
        }
        let Sweep { level, left, width } = search.sweep;
        swept += u64::from((level, left, width) != (0, 1, 1));
        again += u64::from(width > 1);
    }
    println!("{valid} valid, {invalid} invalid; {swept} swept over, {again} of them again");
    let rounds = valid + invalid;
    assert!(valid * 4 > rounds, "{valid} valid");
    assert!(invalid * 4 > rounds, "{invalid} invalid");
    assert!(swept * 4 > rounds, "{swept} swept over");
    assert!(again * 1000 > rounds, "{again} swept over again");
}
