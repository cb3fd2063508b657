//! The guarantees weaker than linearizability: each is reported as held or violated, with a description.

use std::sync::Arc;

use ordeal_history::{
    Answer, Budget, Call, Claim, ClientId, GuaranteeStatus, Guarantees, History, OpId, Operation, Outcome,
    Value, check, check_guarantees,
};

/// Checks sequential operations, each written as `client kind value`: `w` writes, `r` reads and `a` appends.
fn check_script(script: &[&str]) -> Guarantees {
    let operations = script.iter().enumerate().map(|(at, line)| {
        let words: Vec<&str> = line.split(' ').collect();
        let value = (words[2] != "-").then(|| Value::from(words[2]));
        let (call, answer) = match words[1] {
            "w" => (Call::Write(value.expect("a value")), Answer::Done),
            "a" => (Call::Append(value.expect("a word")), Answer::Done),
            "r" => (Call::Read, Answer::Value(value)),
            other => panic!("{other}"),
        };
        let invoked_ns = at as u64 * 1_000_000;
        Operation {
            id: OpId(at as u64),
            client: ClientId(words[0].parse().expect("a client")),
            key: Arc::from("k"),
            call,
            invoked_ns,
            returned: Some((invoked_ns + 500_000, Outcome::Ok(answer, Claim::default()))),
            node: None,
        }
    });
    let history = History::new(operations.collect());
    let report = check(&history, &Budget::default(), &|_| {});
    check_guarantees(&history, &report)
}

/// Asserts the verdicts on sequential consistency, monotonic reads, monotonic writes and read-your-writes.
fn verdicts(script: &[&str], expected: [GuaranteeStatus; 4]) -> Guarantees {
    let guarantees = check_script(script);
    let found: Vec<GuaranteeStatus> = guarantees.verdicts.iter().map(|report| report.verdict).collect();
    assert_eq!(found, expected, "{script:?}: {guarantees:#?}");
    guarantees
}

const K: GuaranteeStatus = GuaranteeStatus::Kept;
const B: GuaranteeStatus = GuaranteeStatus::Broken;

#[test]
fn linearizability_implies_all_guarantees() {
    let guarantees = verdicts(&["1 w a", "2 r a", "2 w b", "1 r b"], [K; 4]);
    assert_eq!((guarantees.staleness.reads, guarantees.staleness.stale), (2, 0));
}

#[test]
fn a_stale_read_by_another_client_violates_only_linearizability() {
    let guarantees = verdicts(&["1 w a", "1 w b", "1 w c", "2 r a"], [K; 4]);
    let staleness = guarantees.staleness;
    assert_eq!((staleness.stale, staleness.worst_writes, staleness.worst_ns), (1, 2, 1_500_000));
    assert!(staleness.worst.is_some_and(|worst| worst.contains("2 newer writes")));
    let list = verdicts(&["1 a a,", "1 a b,", "2 r a,", "3 r a,b,"], [K; 4]).staleness;
    assert_eq!((list.reads, list.stale, list.worst_writes, list.worst_ns), (2, 1, 1, 500_000));
}

#[test]
fn reading_an_older_value_violates_monotonic_reads() {
    // The order b, a contradicts real time, but respects each client's program order.
    let guarantees = verdicts(&["1 w a", "2 w b", "3 r b", "3 r a"], [K, B, K, K]);
    assert!(guarantees.verdicts[1].first.as_ref().is_some_and(|first| first.starts_with("c3 read \"a\"")));
    // If one client wrote both, its writes were also observed out of order.
    verdicts(&["1 w a", "1 w b", "3 r b", "3 r a"], [B, B, B, K]);
    verdicts(&["1 w a", "3 r a", "3 r -"], [B, B, K, K]);
    verdicts(&["1 a a,", "2 a b,", "3 r a,b,", "3 r a,"], [B, B, K, K]);
}

#[test]
fn missing_an_own_write_violates_read_your_writes() {
    verdicts(&["1 w a", "2 w b", "2 r a"], [K, K, K, B]);
    verdicts(&["2 w b", "2 r -"], [B, K, K, B]);
    verdicts(&["2 a b,", "2 r -"], [B, K, K, B]);
}

#[test]
fn reordered_writes_violate_monotonic_writes() {
    verdicts(&["1 a a,", "1 a b,", "2 r b,a,"], [B, K, B, K]);
}

#[test]
fn conflicting_write_orders_violate_sequential_consistency() {
    verdicts(&["1 w a", "2 w b", "3 r a", "3 r b", "4 r b", "4 r a"], [B, B, K, K]);
    verdicts(&["1 w a", "2 r b"], [B, K, K, K]);
}

#[test]
fn ambiguous_values_yield_unknown() {
    let u = GuaranteeStatus::Unknown;
    // An empty append cannot be observed.
    verdicts(&["1 a ", "2 r -"], [u; 4]);
    verdicts(&["1 w a", "1 w b", "1 w a", "1 w c", "2 r b"], [u; 4]);
}
