//! Compares the checker with brute force, on a model that keeps every revision and takes no shortcut.

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::*;
use crate::check::Budget;
use crate::linear::{Model, all_orders};
use crate::models::etcd::{Action, Guard, Range};
use crate::operation::Value;

/// All states so far.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Multiversion(Vec<Etcd>);

impl Multiversion {
    fn apply(&mut self, request: &Request) -> Response {
        let mut state = self.0.last().unwrap().clone();
        let mut response = state.apply(request);
        if let (Request::Range(range, past), true) = (request, response.is_partial) {
            let mut old = self.0.iter().find(|old| old.revision == *past).unwrap().clone();
            response =
                Response { revision: response.revision, ..old.apply(&Request::Range(range.clone(), 0)) };
        }
        self.0.push(state);
        response
    }
}

impl Model for Multiversion {
    type Op = Request;
    type Ret = Response;

    fn step(&self, request: &Request, response: Option<&Response>) -> Option<Self> {
        let mut next = self.clone();
        let expected = next.apply(request);
        response.is_none_or(|response| *response == expected).then_some(next)
    }
}

fn request(rng: &mut Pcg64, revision: i64, values: u32) -> Request {
    let key = |rng: &mut Pcg64| Value::from(["a", "b", "c"][rng.random_range(0..3)]);
    let range = |rng: &mut Pcg64| {
        let (end, limit) = [("", None), ("z", None), ("\0", Some(1))][rng.random_range(0..3)];
        Range { start: key(rng), end: end.into(), limit, keys_only: rng.random_bool(0.1) }
    };
    let action = |rng: &mut Pcg64| match rng.random_range(0..6) {
        0 => Action::Get(range(rng)),
        1 => Action::Delete(key(rng)),
        kind => Action::Put {
            key: key(rng),
            value: rng.random_range(0..values).to_string().into(),
            lease: (kind == 2).into(),
        },
    };
    let recent = rng.random_range((revision - 3).max(0)..=revision);
    match rng.random_range(0..16) {
        0..3 => Request::Range(range(rng), 0),
        3..5 => Request::Range(range(rng), recent + 1),
        5 => Request::Grant(1),
        6 => Request::Revoke(1),
        7 => Request::Compact(recent),
        kind => Request::Txn {
            guards: Vec::from_iter((kind < 11).then(|| Guard {
                key: key(rng),
                revision: recent,
                version: (kind == 8).into(),
            })),
            success: (0..rng.random_range(1..3)).map(|_| action(rng)).collect(),
            failure: vec![action(rng)],
        },
    }
}

/// Simulates a store that loses replies and, with probability `rollback`, its last state.
fn simulate(seed: u64, length: u64, values: u32, timeout: f64, rollback: f64) -> Vec<Exchange> {
    let (rng, mut store) = (&mut Pcg64::seed_from_u64(seed), Multiversion(vec![Etcd::at(1)]));
    let mut trace = vec![Entry {
        op: Request::Grant(1),
        called: 0,
        returned: Some((1, store.apply(&Request::Grant(1)))),
    }];
    for time in (3..length + 3).map(|step| step * 10) {
        if rng.random_bool(rollback) && store.0.len() > 2 {
            store.0.pop();
        }
        let state = store.0.last().unwrap();
        let op = request(rng, state.revision, values);
        // etcd answers a put with a missing lease with an error.
        let is_lease_missing = state.step(&Request::Grant(1), None).as_ref() != Some(state);
        if is_lease_missing && op.actions().any(|action| matches!(action, Action::Put { lease: 1, .. })) {
            continue;
        }
        let is_lost = rng.random_bool(timeout);
        let response = (!is_lost || rng.random()).then(|| store.apply(&op)).filter(|_| !is_lost);
        let returned = response.map(|response| (time + rng.random_range(0..20), response));
        trace.push(Entry { op, called: time - rng.random_range(0..20), returned });
    }
    trace
}

fn is_valid(trace: &[Exchange]) -> bool {
    match check(trace, &Budget::default().limits(), &mut Vec::new()) {
        Found::Valid(_) => true,
        Found::Invalid { .. } => false,
        Found::Unknown(reason) => panic!("{reason}"),
    }
}

#[test]
fn agrees_with_brute_force() {
    let mut invalid = 0;
    for seed in 0..10_000 {
        let trace = simulate(seed, 7, 3, 0.3, 0.25);
        let expected = all_orders(&Multiversion(vec![Etcd::at(1)]), &trace);
        assert_eq!(is_valid(&trace), expected, "seed {seed}: {trace:?}");
        invalid += usize::from(!expected);
    }
    assert!((1_000..9_000).contains(&invalid), "{invalid} invalid");
}

#[test]
fn decides_long_histories_with_timeouts() {
    for seed in 0..5 {
        assert!(is_valid(&simulate(seed, 3_000, u32::MAX, 0.02, 0.0)), "seed {seed}");
        assert!(!is_valid(&simulate(seed, 3_000, u32::MAX, 0.02, 0.01)), "seed {seed}");
    }
}

#[test]
fn a_counterexample_has_the_requests_that_its_culprit_contradicts() {
    let put = |key: &str, lease| Request::Txn {
        guards: Vec::new(),
        success: vec![Action::Put { key: key.into(), value: "v".into(), lease }],
        failure: Vec::new(),
    };
    // The last request is answered as if the one at `forgotten` had not happened.
    for (requests, forgotten) in [
        (vec![put("a", 0), put("b", 0), Request::Compact(3), put("c", 0), Request::Compact(2)], 2),
        (vec![Request::Grant(1), put("a", 0), Request::Revoke(1), put("b", 0), put("c", 1)], 2),
    ] {
        let mut state = Etcd::at(1);
        let mut trace = Vec::new();
        for (at, op) in (0..).zip(requests) {
            let response = if at == forgotten { state.clone().apply(&op) } else { state.apply(&op) };
            trace.push(Entry { op, called: 10 * at, returned: Some((10 * at + 1, response)) });
        }
        let Found::Invalid { culprits, .. } = check(&trace, &Budget::default().limits(), &mut Vec::new())
        else {
            panic!("{trace:?} is invalid");
        };
        assert!(culprits[0] == 4 && culprits.contains(&2), "{culprits:?}");
    }
}
