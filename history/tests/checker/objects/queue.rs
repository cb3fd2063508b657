//! A FIFO queue with distinct items.

use std::collections::{HashSet, VecDeque};

use ordeal_history::Verdict;
use ordeal_history::check::Analysis;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::{Value, json};

use super::{Recorded, Simulated, Stage, Workload, check, script};

struct Queue {
    items: VecDeque<Value>,
    enqueues: f64,
    /// The share of drains among the other operations.
    drains: f64,
}

impl Simulated for Queue {
    fn call(&self, rng: &mut Pcg64, id: usize) -> (&'static str, Value) {
        if rng.random_bool(self.enqueues) {
            ("enqueue", json!(id))
        } else if rng.random_bool(self.drains) {
            ("drain", Value::Null)
        } else {
            ("dequeue", Value::Null)
        }
    }

    fn step(&mut self, operation: &mut Recorded) -> Stage {
        match operation.f {
            "enqueue" => self.items.push_back(operation.argument.clone()),
            "dequeue" => operation.result = self.items.pop_front().unwrap_or_default(),
            _ => {
                if let Some(item) = self.items.pop_front() {
                    operation.result = drained(operation).iter().cloned().chain([item]).collect();
                    return Stage::Running;
                }
            }
        }
        Stage::Done
    }
}

fn drained(operation: &Recorded) -> &[Value] {
    operation.result.as_array().map_or(&[], Vec::as_slice)
}

/// A point in some order of the atomic steps.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Point {
    items: VecDeque<Value>,
    /// The steps that each operation has taken.
    steps: Vec<usize>,
}

/// Tries every order of the steps.
fn is_linearizable(history: &[Recorded], initial: &VecDeque<Value>) -> bool {
    let mut stack = vec![Point { items: initial.clone(), steps: vec![0; history.len()] }];
    let mut visited = HashSet::new();
    while let Some(point) = stack.pop() {
        let has_steps = |&id: &usize| match (history[id].f, history[id].returned) {
            ("drain", None) => true,
            ("drain", Some(_)) => point.steps[id] <= drained(&history[id]).len(),
            _ => point.steps[id] == 0,
        };
        let remaining: Vec<usize> = (0..history.len()).filter(has_steps).collect();
        let Some(deadline) = remaining.iter().filter_map(|&id| history[id].returned).min() else {
            return true;
        };
        for id in remaining.into_iter().filter(|&id| history[id].called <= deadline) {
            let operation = &history[id];
            let mut next = point.clone();
            next.steps[id] += 1;
            let is_legal = match (operation.f, operation.returned) {
                ("enqueue", _) => {
                    next.items.push_back(operation.argument.clone());
                    true
                }
                (_, None) => next.items.pop_front().is_some(),
                ("dequeue", _) => next.items.pop_front().unwrap_or_default() == operation.result,
                _ => next.items.pop_front().as_ref() == drained(operation).get(point.steps[id]),
            };
            if is_legal && visited.insert(next.clone()) {
                stack.push(next);
            }
        }
    }
    false
}

/// Loses a result, swaps two, or replaces one.
fn corrupt(rng: &mut Pcg64, history: &mut [Recorded]) {
    let takers: Vec<usize> = (0..history.len()).filter(|&id| history[id].f != "enqueue").collect();
    let (Some(&one), Some(&other)) = (takers.choose(rng), takers.choose(rng)) else { return };
    let mut items = drained(&history[one]).to_vec();
    history[one].result = match rng.random_range(0..6) {
        0..3 if one != other && history[one].f == history[other].f => {
            let result = history[one].result.clone();
            std::mem::replace(&mut history[other].result, result)
        }
        0 if history[one].f == "dequeue" => json!(rng.random_range(0..history.len())),
        _ if items.is_empty() => Value::Null,
        choice => {
            let item = items.remove(rng.random_range(0..items.len()));
            if choice < 4 {
                items.push(item);
            }
            Value::from(items)
        }
    };
}

/// Returns the history of the cited items alone. It keeps every dequeue whose outcome is unknown.
fn counterexample(history: &[Recorded], analysis: &Analysis) -> Vec<Recorded> {
    let is_cited = |id: usize| analysis.counterexample.contains(&(id as u64));
    let uncited =
        history.iter().enumerate().filter(|&(id, operation)| operation.f == "enqueue" && !is_cited(id));
    let erased: Vec<&Value> = uncited.map(|(_, operation)| &operation.argument).collect();
    let mut kept = Vec::new();
    for (id, operation) in history.iter().enumerate() {
        if is_cited(id) || (operation.f != "enqueue" && operation.returned.is_none()) {
            let mut operation = operation.clone();
            if let Some(items) = operation.result.as_array_mut() {
                items.retain(|item| !erased.contains(&item));
            }
            kept.push(operation);
        }
    }
    kept
}

#[test]
fn verdicts_and_counterexamples_agree_with_brute_force() {
    test_support::check_on_this_thread();
    let rounds = std::env::var("ORDEAL_HISTORIES").map_or(4_000, |count| count.parse().expect("a number"));
    let mut rng = Pcg64::seed_from_u64(1);
    let mut invalid = 0;
    for _ in 0..rounds {
        let initial_items = [0, 0, 0, 1, 2][rng.random_range(0..5)];
        let initial: VecDeque<Value> = (100..).take(initial_items).map(Value::from).collect();
        let drains = [0.0, 0.2, 0.6][rng.random_range(0..3)];
        let timeouts = [0.0, 0.1, 0.3][rng.random_range(0..3)];
        let workload =
            Workload { operations: rng.random_range(4..12), clients: rng.random_range(1..5), timeouts };
        let mut history =
            workload.run(&mut rng, &mut Queue { items: initial.clone(), enqueues: 0.55, drains });
        for _ in 0..rng.random_range(0..3) {
            corrupt(&mut rng, &mut history);
        }
        let analysis = check(&history, "queue", Some(json!(initial).to_string()));
        let has_results =
            history.iter().any(|operation| operation.f != "enqueue" && operation.returned.is_some());
        let expected = match is_linearizable(&history, &initial) {
            true if has_results => Verdict::Valid,
            true => Verdict::Unknown,
            false => Verdict::Invalid,
        };
        assert_eq!(analysis.verdict, expected, "{} from {initial:?}: {history:#?}", analysis.sentence);
        if expected == Verdict::Invalid {
            invalid += 1;
            // A counterexample cannot cite an initial item, which has no enqueue.
            let is_proof =
                !initial.is_empty() || !is_linearizable(&counterexample(&history, &analysis), &initial);
            assert!(is_proof, "{:?} from {initial:?}: {history:#?}", analysis.explanation);
        }
    }
    assert!(invalid * 8 > rounds && invalid * 2 < rounds, "{invalid} of {rounds} are invalid");
}

#[test]
fn violations_are_named_and_cite_only_what_they_need() {
    let cases: [(&str, &str, &[u64]); 8] = [
        ("enqueue 1; dequeue 1; dequeue 7", "phantom item: 7 ", &[2]),
        ("enqueue 1; enqueue 2; dequeue 1; dequeue 1", "duplicate item: 1 ", &[3, 2, 0]),
        ("enqueue 1; dequeue 1; dequeue 2; enqueue 2", "future item: 2 ", &[2, 3]),
        (
            "enqueue 1; enqueue 2; enqueue 3; dequeue 1; dequeue 3; dequeue 2",
            "3 was dequeued before 2",
            &[4, 2, 5, 1],
        ),
        ("enqueue 1; enqueue 2; dequeue 2; dequeue ?", "skipped item: 2 was dequeued while 1", &[2, 1, 0]),
        ("enqueue 1; enqueue 2; dequeue 1; dequeue null", "found empty while it held 2", &[3, 1]),
        ("enqueue 1; enqueue 2; enqueue 3; drain [1, 2]", "found empty while it held 3", &[3, 2]),
        ("enqueue 1; enqueue 2; dequeue ?; dequeue null", "found empty while it held 2", &[3, 1, 0, 2]),
    ];
    for (text, sentence, cited) in cases {
        let analysis = check(&script(text), "queue", None);
        assert!(analysis.sentence.contains(sentence), "{text}: {}", analysis.sentence);
        assert_eq!(
            (analysis.verdict, analysis.counterexample.as_slice()),
            (Verdict::Invalid, cited),
            "{text}"
        );
    }
}

#[test]
fn items_that_repeat_are_searched() {
    for (text, verdict) in [
        ("enqueue 1; enqueue 2; enqueue 1; dequeue 1; dequeue 2; dequeue 1", Verdict::Valid),
        ("enqueue 1; enqueue 2; enqueue 1; dequeue 1; dequeue 1", Verdict::Invalid),
        ("enqueue 1; enqueue 1; drain ?; enqueue 2; drain ?; dequeue null", Verdict::Valid),
    ] {
        assert_eq!(check(&script(text), "queue", None).verdict, verdict, "{text}");
    }
}

/// The search would try every order of the concurrent enqueues, as only a much later dequeue shows the right one.
#[test]
fn a_long_queue_is_decided_in_little_memory() {
    let mut queue = Queue { items: VecDeque::new(), enqueues: 0.6, drains: 0.0 };
    let workload = Workload { operations: 20_000, clients: 10, timeouts: 0.01 };
    let mut history = workload.run(&mut Pcg64::seed_from_u64(2), &mut queue);
    assert_eq!(check(&history, "queue", None).verdict, Verdict::Valid);

    let is_taken = |id: &usize| history[*id].f == "dequeue" && history[*id].returned.is_some();
    let [early, late] = [18_000, 19_000].map(|from| (from..).find(is_taken).expect("a dequeue"));
    let result = history[early].result.clone();
    history[early].result = std::mem::replace(&mut history[late].result, result);
    let analysis = check(&history, "queue", None);
    assert!(analysis.sentence.starts_with("invalid: reordered items"), "{}", analysis.sentence);
    assert!(analysis.counterexample.len() <= 4, "{:?}", analysis.explanation);
}
