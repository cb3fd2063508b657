//! Histories of a simulated store like ZooKeeper, which orders all updates and serves reads from replicas that
//! lag. They must be valid. With changed results, small ones must get the verdict of a brute force.

use std::collections::BTreeMap;

use ordeal_history::check::Consistency;
use ordeal_history::linear::Model;
use ordeal_history::models::key::KeyModel;
use ordeal_history::{Answer, Call, Claim, ClientId, History, OpId, Operation, Outcome, Value, Verdict};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::check_promise;

#[derive(Debug, Clone, Copy)]
struct Shape {
    operations: usize,
    clients: usize,
    keys: usize,
    /// The number of distinct values, or `None` if each is unique.
    values: Option<usize>,
    has_deletes: bool,
    /// Whether keys have both writes and appends.
    is_mixed: bool,
    unknown_percent: u32,
    /// The most updates by which a read lags.
    lag: usize,
}

struct Simulation {
    shape: Shape,
    rng: Pcg64,
    /// The values of each key, with the number of updates at which each began.
    values: Vec<Vec<(usize, Option<Value>)>>,
    updates: usize,
    operations: Vec<Operation>,
}

#[derive(Clone, Copy, Default)]
struct Client {
    id: u32,
    /// The number of updates that it has seen.
    seen: usize,
    pending: Option<(usize, usize)>,
}

impl Simulation {
    /// Returns a history that ends with a read of each key.
    fn run(shape: Shape, seed: u64) -> History {
        let (rng, values) = (Pcg64::seed_from_u64(seed), vec![vec![(0, None)]; shape.keys]);
        let mut store = Simulation { shape, rng, values, updates: 0, operations: Vec::new() };
        let mut clients: Vec<Client> =
            (0..).take(shape.clients).map(|id| Client { id, ..Client::default() }).collect();
        let (mut delayed, mut now_ns, mut next_id) = (Vec::new(), 0, 1000);
        while store.operations.len() < shape.operations
            || clients.iter().any(|client| client.pending.is_some())
        {
            now_ns += 1;
            if let Some((index, key)) = delayed.pop_if(|_| store.rng.random_ratio(1, 100)) {
                store.apply(index, key, &mut 0);
            }
            let client = &mut clients[store.rng.random_range(0..shape.clients)];
            let Some((index, key)) = client.pending else {
                client.pending =
                    (store.operations.len() < shape.operations).then(|| store.invoke(client.id, now_ns));
                continue;
            };
            let is_unknown = store.rng.random_ratio(shape.unknown_percent, 200);
            if store.operations[index].returned.is_none() && !is_unknown {
                let answer = store.apply(index, key, &mut client.seen);
                store.operations[index].returned = Some((0, Outcome::Ok(answer, Claim::default())));
                continue;
            }
            let timeout = Outcome::Unknown("timeout".to_owned());
            let outcome = store.operations[index].returned.take().map(|(_, outcome)| outcome);
            delayed.extend((outcome.is_none() && store.rng.random()).then_some((index, key)));
            store.operations[index].returned =
                Some((now_ns, outcome.filter(|_| !is_unknown).unwrap_or(timeout)));
            client.pending = None;
            if is_unknown && store.rng.random() {
                next_id += 1;
                *client = Client { id: next_id, ..Client::default() };
            }
        }
        for key in 0..shape.keys {
            now_ns += 2;
            let outcome = Outcome::Ok(Answer::Value(store.value(key, store.updates)), Claim::default());
            store.push(999, key, Call::Read, now_ns).returned = Some((now_ns + 1, outcome));
        }
        History::new(store.operations)
    }

    fn push(&mut self, client: u32, key: usize, call: Call, invoked_ns: u64) -> &mut Operation {
        let (id, client, key) =
            (OpId(self.operations.len() as u64), ClientId(client), format!("k{key}").into());
        self.operations.push(Operation { id, client, key, call, invoked_ns, returned: None, node: None });
        self.operations.last_mut().expect("an operation")
    }

    fn value(&self, key: usize, updates: usize) -> Option<Value> {
        self.values[key][self.values[key].partition_point(|(since, _)| *since <= updates) - 1].1.clone()
    }

    fn invoke(&mut self, client: u32, now_ns: u64) -> (usize, usize) {
        let (index, key) = (self.operations.len(), self.rng.random_range(0..self.shape.keys));
        let number = self.shape.values.map_or(index, |values| self.rng.random_range(0..values));
        let new = Value::from(format!("{number},"));
        let is_append = if self.shape.is_mixed { self.rng.random_ratio(1, 3) } else { key % 3 == 2 };
        let call = match self.rng.random_range(0..10) {
            0..5 => Call::Read,
            _ if is_append => Call::Append(new),
            5 if self.shape.has_deletes => Call::Delete,
            5..8 => Call::Write(new),
            _ => Call::Cas { expected: self.value(key, self.updates), new },
        };
        self.push(client, key, call, now_ns);
        (index, key)
    }

    fn apply(&mut self, index: usize, key: usize, seen: &mut usize) -> Answer {
        let call = self.operations[index].call.clone();
        if call == Call::Read {
            *seen = self.updates.saturating_sub(self.rng.random_range(0..=self.shape.lag)).max(*seen);
            return Answer::Value(self.value(key, *seen));
        }
        let old = KeyModel { value: self.value(key, self.updates) };
        self.updates += 1;
        *seen = self.updates;
        self.values[key].push((self.updates, old.step(&call, None).expect("any call applies").value));
        match (call, old.value) {
            (Call::Cas { expected, .. }, found) if expected == found => Answer::CasDone,
            (Call::Cas { .. }, _) if self.rng.random() => Answer::CasFailed(None),
            (Call::Cas { .. }, None) => Answer::CasFailedAbsent,
            (Call::Cas { .. }, found) => Answer::CasFailed(found),
            _ => Answer::Done,
        }
    }
}

/// Tries every order that keeps the order of each client.
pub fn has_order(rest: &[&Operation], state: &BTreeMap<&str, KeyModel>) -> bool {
    rest.iter().all(|operation| operation.is_open())
        || rest.iter().enumerate().any(|(at, operation)| {
            let is_next = rest[..at].iter().all(|other| other.client != operation.client || other.is_open());
            let old = state.get(&*operation.key).cloned().unwrap_or_default();
            old.step(&operation.call, operation.answer()).filter(|_| is_next).is_some_and(|new| {
                let mut state = state.clone();
                state.insert(&operation.key, new);
                has_order(&[&rest[..at], &rest[at + 1..]].concat(), &state)
            })
        })
}

fn small(seed: u64) -> Shape {
    Shape {
        operations: 8,
        clients: 3,
        keys: 2,
        values: seed.is_multiple_of(3).then_some(2),
        has_deletes: seed.is_multiple_of(2),
        is_mixed: seed % 5 < 2,
        unknown_percent: 10,
        lag: 3,
    }
}

#[test]
fn lagging_replicas_are_durable_whatever_the_values() {
    test_support::check_on_this_thread();
    for seed in 0..3000 {
        let history = Simulation::run(Shape { operations: 60, clients: 5, keys: 3, ..small(seed) }, seed);
        let promise = if seed % 7 < 2 { Consistency::Acknowledged } else { Consistency::Durable };
        let analysis = check_promise(&history, promise, None);
        assert_eq!(analysis.verdict, Verdict::Valid, "seed {seed}: {}", analysis.sentence);
    }
}

#[test]
#[ignore = "long"]
fn long_histories_of_lagging_replicas_are_sequential() {
    for (seed, (clients, keys, lag, has_deletes)) in (0..).zip([
        (5, 3, 10, false),
        (15, 5, 50, false),
        (30, 1, 20, false),
        (20, 40, 500, false),
        (5, 3, 10, true),
        (15, 5, 50, true),
        (20, 40, 500, true),
        (12, 2, 2000, true),
    ]) {
        let shape = Shape {
            operations: 20_000,
            clients,
            keys,
            values: None,
            has_deletes,
            is_mixed: false,
            unknown_percent: 2,
            lag,
        };
        let analysis = check_promise(&Simulation::run(shape, seed), Consistency::Sequential, None);
        assert_eq!(analysis.verdict, Verdict::Valid, "{shape:?}: {}", analysis.sentence);
        assert!(analysis.permitted["stale read"] > 0);
    }
}

#[test]
fn small_histories_get_the_verdict_of_a_brute_force() {
    test_support::check_on_this_thread();
    let mut refuted = 0;
    for seed in 0..4000 {
        let (mut history, mut rng) = (Simulation::run(small(seed), seed), Pcg64::seed_from_u64(seed));
        // Moving operations to other clients keeps the history durable, and changes the orders to keep.
        let mut idle_ns = [0; 3];
        for operation in &mut history.operations {
            let start = rng.random_range(0..3);
            let idle =
                (start..start + 3).map(|client| client % 3).find(|&it| idle_ns[it] < operation.invoked_ns);
            let client = idle.expect("at most three operations overlap");
            operation.client = ClientId(u32::try_from(client).expect("a small number"));
            idle_ns[client] = operation.returned.as_ref().expect("all operations return").0;
        }
        let expected = has_order(&Vec::from_iter(&history.operations), &BTreeMap::new());
        let analysis = check_promise(&history, Consistency::Sequential, None);
        let verdict = if expected { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(analysis.verdict, verdict, "seed {seed}: {}\n{history:#?}", analysis.sentence);
        refuted += usize::from(!expected);
    }
    assert!(refuted > 200, "only {refuted} histories have no order");
}
