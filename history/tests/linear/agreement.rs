//! On random histories of every model, the search agrees with brute force and stateright, its orders replay,
//! and its counterexamples are minimal.

use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use ordeal_history::linear::{
    Decision, Entry, Keyed, Limits, Model, Nondeterministic, Possible, Spec, Tester, all_orders, decide,
    minimize, replay,
};
use ordeal_history::models::key::KeyModel;
use ordeal_history::models::*;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

use crate::linear::generator::{Generate, TraceOf, trace};

/// Each model gets a ninth of this number of histories. They take about 20 seconds on two cores.
const HISTORIES: u64 = 90_000;

/// The most operations in a small history. Brute force is too slow for more.
const SMALL_MAX: usize = 10;

fn histories() -> u64 {
    std::env::var("ORDEAL_HISTORIES").ok().and_then(|count| count.parse().ok()).unwrap_or(HISTORIES)
}

pub fn with_limits<R>(run: impl FnOnce(&Limits<'_>) -> R) -> R {
    let stop = AtomicBool::new(false);
    let deadline = Instant::now() + Duration::from_secs(60);
    run(&Limits { steps: u64::MAX, deadline, memory_bytes: 1 << 30, stop: &stop })
}

/// Decides a trace, and replays the linearization if there is one.
fn is_linearizable<M: Generate>(trace: &TraceOf<M>) -> bool {
    match with_limits(|limits| decide(&M::initial(), trace, limits).0) {
        Decision::Order(order) => {
            replay(&M::initial(), trace, &order)
                .unwrap_or_else(|error| panic!("{error}: {order:?} of {trace:#?}"));
            true
        }
        Decision::NoOrder(_) => false,
        Decision::GaveUp(limit, _) => panic!("{limit:?} at {trace:#?}"),
    }
}

/// Verifies by brute force that the counterexample is not linearizable and is minimal.
fn confirm_core<M: Generate>(trace: &TraceOf<M>) {
    let core =
        with_limits(|limits| minimize(&M::initial(), trace, limits)).expect("the trace is not linearizable");
    let entries = core.trace::<M>(trace);
    assert!(!all_orders(&M::initial(), &entries), "{}: {core:?} of {trace:#?}", M::NAME);
    for removed in 0..core.answered.len() {
        let mut smaller = core.clone();
        smaller.open.push(smaller.answered.remove(removed));
        assert!(
            all_orders(&M::initial(), &smaller.trace::<M>(trace)),
            "{core:?} does not need {removed}: {trace:#?}"
        );
    }
}

fn agree<M: Generate>(seed: u64) {
    let rounds = histories() / 9;
    let mut rng = Pcg64::seed_from_u64(seed);
    let (mut valid, mut invalid) = (0_u64, 0_u64);
    for round in 0..rounds {
        let max_len = if round.is_multiple_of(16) { SMALL_MAX } else { 7 };
        let count = rng.random_range(1..=max_len);
        let trace = trace::<M>(&mut rng, count);
        let expected = all_orders(&M::initial(), &trace);
        assert_eq!(is_linearizable::<M>(&trace), expected, "{} {round}: {trace:#?}", M::NAME);
        if expected {
            valid += 1;
        } else {
            invalid += 1;
            if invalid.is_multiple_of(16) {
                confirm_core::<M>(&trace);
            }
        }
    }
    println!("{}: {valid} valid, {invalid} invalid", M::NAME);
    assert!(valid * 10 > rounds && invalid * 10 > rounds, "{}: {valid} valid, {invalid} invalid", M::NAME);
}

#[test]
fn registers() {
    agree::<Register<u8>>(1);
}

#[test]
fn compare_and_set_registers() {
    agree::<Register<u16>>(2);
}

#[test]
fn keys() {
    agree::<KeyModel>(3);
}

#[test]
fn lists() {
    agree::<List<u8>>(4);
}

#[test]
fn sets() {
    agree::<Set<u8>>(5);
}

#[test]
fn grow_only_sets() {
    agree::<Set<u16>>(20);
}

#[test]
fn counters() {
    agree::<Counter>(6);
}

#[test]
fn queues() {
    agree::<Queue<u8>>(7);
}

#[test]
fn locks() {
    agree::<Lock>(8);
}

#[test]
fn banks() {
    agree::<Bank>(9);
}

#[test]
fn stores_with_transactions() {
    agree::<Store<u8, u8>>(10);
}

/// Feeds a trace to a stateright tester, with one thread per operation.
fn feed<M: Generate, T: ConsistencyTester<usize, M>>(mut tester: T, trace: &TraceOf<M>) -> bool {
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (at, entry) in trace.iter().enumerate() {
        events.push((entry.called, false, at));
        events.extend(entry.returned.iter().map(|(time, _)| (*time, true, at)));
    }
    events.sort_unstable();
    for (_, is_return, at) in events {
        let recorded = match trace[at].returned.as_ref().filter(|_| is_return) {
            Some((_, ret)) => tester.on_return(at, ret.clone()).map(drop),
            None => tester.on_invoke(at, trace[at].op.clone()).map(drop),
        };
        recorded.expect("one call, one return");
    }
    tester.is_consistent()
}

/// Compares larger histories with stateright's tester, both with and without the model's optimizations.
fn agree_with_stateright<M: Generate>(seed: u64) {
    let mut rng = Pcg64::seed_from_u64(seed);
    for _ in 0..150 {
        let count = rng.random_range(6..=9);
        let trace = trace::<M>(&mut rng, count);
        let expected = feed(LinearizabilityTester::new(M::initial()), &trace);
        assert_eq!(is_linearizable::<M>(&trace), expected, "{}: {trace:#?}", M::NAME);
        assert_eq!(feed(Tester::new(M::initial()), &trace), expected, "{}: {trace:#?}", M::NAME);
    }
}

#[test]
fn search_and_tester_agree_with_stateright() {
    agree_with_stateright::<Register<u8>>(11);
    agree_with_stateright::<Register<u16>>(12);
    agree_with_stateright::<KeyModel>(13);
    agree_with_stateright::<List<u8>>(14);
    agree_with_stateright::<Set<u8>>(15);
    agree_with_stateright::<Set<u16>>(20);
    agree_with_stateright::<Counter>(16);
    agree_with_stateright::<Queue<u8>>(17);
    agree_with_stateright::<Lock>(18);
    agree_with_stateright::<Bank>(19);
}

/// Compares the search with and without the model's optimizations, on histories too long for brute force.
fn agree_with_itself<M: Generate>(seed: u64, max_len: usize) {
    let mut rng = Pcg64::seed_from_u64(seed);
    for round in 0..400 {
        let count = rng.random_range(10..=max_len);
        let trace = trace::<M>(&mut rng, count);
        let plain: Vec<_> = trace.clone();
        let decided = with_limits(|limits| {
            decide(&Spec(M::initial()), &plain, &Limits { steps: 200_000, ..*limits }).0
        });
        let expected = match decided {
            Decision::Order(_) => true,
            Decision::NoOrder(_) => false,
            Decision::GaveUp(..) => continue,
        };
        assert_eq!(is_linearizable::<M>(&trace), expected, "{} {round}: {trace:#?}", M::NAME);
    }
}

#[test]
fn optimizations_change_no_verdict() {
    agree_with_itself::<Register<u8>>(21, 24);
    agree_with_itself::<Register<u16>>(22, 24);
    agree_with_itself::<KeyModel>(23, 24);
    agree_with_itself::<Set<u16>>(25, 12);
    agree_with_itself::<Counter>(26, 12);
    agree_with_itself::<Queue<u8>>(27, 24);
    agree_with_itself::<Lock>(28, 24);
    agree_with_itself::<Bank>(29, 24);
}

/// A nondeterministic register that may lose any write.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Lossy(u8);

impl Nondeterministic for Lossy {
    type Op = RegisterOp<u8>;
    type Ret = RegisterRet<u8>;

    fn steps(&self, op: &RegisterOp<u8>, ret: Option<&RegisterRet<u8>>) -> Vec<Self> {
        let mut register = Register(self.0);
        let actual = register.invoke(op);
        if ret.is_some_and(|ret| *ret != actual) { Vec::new() } else { vec![Lossy(register.0), self.clone()] }
    }
}

#[test]
fn a_nondeterministic_model_tracks_all_possible_states() {
    let mut rng = Pcg64::seed_from_u64(31);
    let (mut valid, mut invalid) = (0, 0);
    for _ in 0..3000 {
        let count = rng.random_range(1..=6);
        let trace = trace::<Register<u8>>(&mut rng, count);
        let initial = Possible::surely(Lossy(0));
        let decision = with_limits(|limits| decide(&initial, &trace, limits).0);
        let is_linearizable = matches!(decision, Decision::Order(_));
        assert_eq!(is_linearizable, all_orders(&initial, &trace), "{trace:#?}");
        let is_register = all_orders(&Register(0), &trace);
        assert!(is_linearizable || !is_register, "a lossy register permits every register history");
        valid += u32::from(is_linearizable && !is_register);
        invalid += u32::from(!is_linearizable);
    }
    assert!(valid > 10 && invalid > 100, "{valid} {invalid}");
}

#[test]
fn keyed_objects_agree_with_brute_force() {
    let mut rng = Pcg64::seed_from_u64(32);
    let (mut valid, mut invalid) = (0, 0);
    for _ in 0..histories() / 30 {
        let count = rng.random_range(1..=6);
        let trace: TraceOf<Keyed<u8, Register<u8>>> = trace::<Register<u8>>(&mut rng, count)
            .into_iter()
            .map(|Entry { op, called, returned }| Entry {
                op: (rng.random_range(0..2), op),
                called,
                returned,
            })
            .collect();
        let initial = Keyed::new(Register(0));
        let expected = all_orders(&initial, &trace);
        match with_limits(|limits| decide(&initial, &trace, limits).0) {
            Decision::Order(order) => {
                assert_eq!(replay(&initial, &trace, &order), Ok(()), "{trace:#?}");
                assert!(expected, "{trace:#?}");
            }
            decision => assert!(!expected, "{decision:?} {trace:#?}"),
        }
        valid += u64::from(expected);
        invalid += u64::from(!expected);
    }
    assert!(valid > 100 && invalid > 100, "{valid} {invalid}");
}

#[test]
fn a_model_need_not_be_a_specification() {
    // `Model` alone is enough for the search.
    fn takes_any<M: Model>(initial: &M) -> bool {
        with_limits(
            |limits| matches!(decide(initial, &[], limits).0, Decision::Order(order) if order.is_empty()),
        )
    }
    assert!(takes_any(&Possible::surely(Lossy(3))));
}
