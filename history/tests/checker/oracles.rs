//! Two slow and simple reference checkers for small histories of one key.

use ordeal_history::models::key::KeyModel;
use ordeal_history::{History, Operation};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

/// Whether stateright's tester finds a linearization. Each operation has its own thread, so that one without
/// a reply stays pending forever.
pub fn stateright_accepts(history: &History) -> bool {
    let operations: Vec<&Operation> =
        history.operations.iter().filter(|operation| !operation.is_failed()).collect();
    // Sort by time, with calls before returns, so that events at equal times are concurrent.
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (at, operation) in operations.iter().enumerate() {
        events.push((operation.invoked_ns, false, at));
        events.extend(operation.answered_ns().map(|ns| (ns, true, at)));
    }
    events.sort_unstable();
    let mut tester = LinearizabilityTester::new(KeyModel::default());
    for (_, is_return, at) in events {
        let operation = operations[at];
        let recorded = match operation.answer().filter(|_| is_return) {
            Some(answer) => tester.on_return(at, answer.clone()),
            None => tester.on_invoke(at, operation.call.clone()),
        };
        recorded.expect("one call, one return");
    }
    tester.is_consistent()
}

/// Whether any order of the completed operations and any subset of the open ones yields all results.
pub fn brute_force_accepts(history: &History) -> bool {
    let operations: Vec<&Operation> =
        history.operations.iter().filter(|operation| !operation.is_failed()).collect();
    extends(&KeyModel::default(), &operations)
}

fn extends(model: &KeyModel, remaining: &[&Operation]) -> bool {
    if remaining.iter().all(|operation| operation.is_open()) {
        return true;
    }
    let first_return_ns = remaining.iter().filter_map(|operation| operation.answered_ns()).min();
    remaining.iter().enumerate().any(|(at, operation)| {
        let mut model = model.clone();
        // A client's earlier completed operations precede this one, even at equal times.
        let is_own = |other: &&Operation| {
            other.client == operation.client
                && other.id < operation.id
                && other.answered_ns().is_some_and(|ns| ns <= operation.invoked_ns)
        };
        let is_next = Some(operation.invoked_ns) <= first_return_ns && !remaining.iter().any(is_own);
        let is_legal = match operation.answer() {
            Some(answer) => model.is_valid_step(&operation.call, answer),
            None => {
                model.invoke(&operation.call);
                true
            }
        };
        let rest: Vec<&Operation> = [&remaining[..at], &remaining[at + 1..]].concat();
        is_next && is_legal && extends(&model, &rest)
    })
}
