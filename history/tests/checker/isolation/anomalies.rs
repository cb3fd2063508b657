//! Each anomaly, injected into valid histories, gets its name and violates the right models.

use ordeal_history::check::isolation::{ConsistencyModel, Header, InputError, Status, Transactions, check};
use ordeal_history::{Budget, Verdict};

use super::check_model;
use super::database::Datatype::{List, Register};
use super::database::{Config, Datatype, Engine, Op, Txn, generate};

/// Added to the keys and processes of a script, to keep them apart from those of a generated history.
const OFFSET: u32 = 1_000_000;

/// Parses a script. `x+1` writes, `x=12` reads 1 and 2, and `,` separates concurrent transactions. `later`
/// starts a transaction after the previous ones have completed, and `then` does so on the previous one's
/// process.
fn script(text: &str, mut now: u64) -> Vec<Txn> {
    let mut process = OFFSET;
    let parse = |text: &str| {
        let (mut status, mut ops) = (Status::Committed, Vec::new());
        process += 1;
        for word in text.split_whitespace() {
            let key = OFFSET + u32::from(word.as_bytes()[0]);
            let digits: Vec<u32> = word.chars().filter_map(|c| c.to_digit(10)).collect();
            match word {
                "abort" => status = Status::Aborted,
                "crash" => status = Status::Unknown,
                "later" => now += 10,
                "then" => (now, process) = (now + 10, process - 1),
                _ if word.contains('+') => ops.push(Op::Write(key, digits[0])),
                _ => ops.push(Op::Read(key, digits)),
            }
        }
        Txn { process, status, invoked: now, completed: now + 5, ops }
    };
    text.split(',').map(parse).collect()
}

const BOTH: &[Datatype] = &[List, Register];

/// Datatypes, script, the anomalies that it has, a model that it violates, and one that it satisfies.
#[rustfmt::skip]
const CASES: &[(&[Datatype], &str, &str, &str, &str)] = &[
    (BOTH, "x=1", "garbage-read", "read-uncommitted", ""),
    (&[List], "x+1, x=11", "duplicate-elements", "read-uncommitted", ""),
    (&[List], "x+1 y+1, x+2 y+2, x=12 y=21", "G0", "read-uncommitted", ""),
    (&[List], "x+1, then x+2, x=21", "G0-process", "strong-session-read-uncommitted", "serializable"),
    (&[List], "x+1, later x+2, x=21", "G0-realtime", "strong-read-uncommitted", "strong-session-serializable"),
    (BOTH, "x+1 abort, x=1", "G1a", "read-committed", "read-uncommitted"),
    (BOTH, "x+1 x+2, x=1", "G1b", "read-committed", "read-uncommitted"),
    (BOTH, "x+1 y=1, y+1 x=1", "G1c", "read-committed", "read-uncommitted"),
    (BOTH, "x=1, then x+1", "G1c-process", "strong-session-read-committed", "serializable"),
    (BOTH, "x=1, later x+1 crash", "G1c-realtime", "strong-read-committed", "strong-session-serializable"),
    (&[List], "x+1 abort, x+2, x=12", "G1a dirty-update", "read-committed", "read-uncommitted"),
    (BOTH, "x=1 x+1", "future-read", "read-committed", "read-uncommitted"),
    (&[List], "x+1, x+2, x=12, x=21", "incompatible-order", "read-committed", "read-uncommitted"),
    (&[List], "x+1 x+2, x+3, x=213", "incompatible-order", "read-committed", "read-uncommitted"),
    (BOTH, "x+1 x=", "internal", "read-atomic", "read-committed"),
    (BOTH, "x= x+1, x= x+2", "lost-update G2-item", "cursor-stability", "read-committed"),
    (&[List], "x= x+1, x= x+2, x=12", "lost-update G-single-item", "update-atomic", "read-committed"),
    (BOTH, "x+1 y+1, x=1 y=", "G-single-item", "read-atomic", "cursor-stability"),
    (BOTH, "x+1 y+1 crash, x=1 y=", "G-single-item", "consistent-view", "read-committed"),
    (BOTH, "x+1, x=1 y+1, y=1 x=", "G-single-item", "causal-cerone", "read-committed"),
    (BOTH, "x+1, then x=", "G-single-item-process", "strong-session-snapshot-isolation", "serializable"),
    (BOTH, "x+1, later x=", "G-single-item-realtime", "strong-snapshot-isolation", "strong-session-serializable"),
    (BOTH, "x+1, later x+2, later x=1", "G-single-item-realtime", "strict-serializable", "serializable"),
    (BOTH, "x+1, y+1, x=1 y=, x= y=1", "G-nonadjacent-item", "snapshot-isolation", "parallel-snapshot-isolation"),
    (BOTH, "x= y+1, y= x+1", "G2-item", "repeatable-read", "strong-snapshot-isolation"),
];

#[test]
fn injected_anomalies_are_named_and_located() {
    for seed in 0..10 {
        for &(datatypes, text, names, violated, satisfied) in CASES {
            for &datatype in datatypes {
                let config = Config { datatype, engine: Engine::Serial, txns: 200, clients: 5, keys: 4 };
                let txns = datatype.load(&[generate(config, seed), script(text, seed * 50)].concat());
                let report = check_model(&txns, "strict-serializable");
                assert_eq!(report.anomaly_types.join(" "), names, "{datatype:?} {text}: {report}");
                assert!(report.anomalies[0].transactions.iter().all(|txn| txn.id >= 200), "{text}: {report}");
                assert_eq!(check_model(&txns, violated).verdict, Verdict::Invalid, "{text}");
                if !satisfied.is_empty() {
                    let alone = datatype.load(&script(text, 0));
                    assert_eq!(check_model(&alone, satisfied).verdict, Verdict::Valid, "{text}");
                }
            }
        }
    }
}

#[test]
fn a_cycle_is_explained_edge_by_edge_without_control_characters() {
    let mut txns = Transactions::default();
    let (key, value) = (txns.atom("k\x1b"), txns.int(-7));
    let header =
        |id| Header { id, process: None, status: Status::Committed, invoked: Some(id), completed: id };
    txns.begin(header(1));
    txns.append(key, value);
    txns.begin(header(2));
    txns.read(key, None);
    let report = check_model(&txns, "strict-serializable");
    let edges: Vec<String> = report.anomalies[0].cycle.iter().map(ToString::to_string).collect();
    let expected = [
        r"#2 precedes #1 (rw): #2 read key k\u{1b} as [], so it missed the append of -7 by #1",
        "#1 precedes #2 (realtime): #1 completed before #2 began",
    ];
    assert_eq!(edges, expected);
}

#[test]
fn a_long_list_is_shown_with_the_elements_that_matter() {
    let appends = "x+1, x+2, x+3, x+4, x+5, x+6, x+7, x+8, x+9";
    let cases = [
        ("x=1023456789", "as [… 0 … 4 5 6 7 8 9], but no transaction wrote 0"),
        ("x=1213456789", "as [1 … 1 … 4 5 6 7 8 9], which repeats 1"),
        ("x=123456789, x=213456789", "[2 … 4 5 6 7 8 9]"),
        ("x=123456789, x=213456789", "[1 … 4 5 6 7 8 9]"),
    ];
    for (reads, part) in cases {
        let report = check_model(&List.load(&script(&format!("{appends}, {reads}"), 0)), "serializable");
        assert!(report.anomalies[0].sentence.contains(part), "{report}");
    }
}

#[test]
fn an_incomplete_check_is_unknown() {
    let long_fork = List.load(&script("x+1, y+1, x=1 y=, x= y=1", 0));
    for model in ["prefix", "update-serializable", "forward-consistent-view", "causal"] {
        assert_eq!(check_model(&long_fork, model).verdict, Verdict::Unknown, "{model}");
    }
    assert_eq!(check_model(&Transactions::default(), "serializable").verdict, Verdict::Unknown);
}

/// Datatypes, script, the models that it violates, and those that it satisfies.
#[rustfmt::skip]
const WEAK_CASES: &[(&[Datatype], &str, &str, &str)] = &[
    (BOTH, "x+1 y+1, x=1 y=", "monotonic-atomic-view PL-2L PL-MSR PL-FCV PL-3U read-atomic causal", "PL-2"),
    (BOTH, "x+1 y+1, y= x=1", "read-atomic update-atomic prefix", "monotonic-atomic-view"),
    (BOTH, "x+1, x=1 x=", "monotonic-atomic-view", "PL-2"),
    (&[List], "x+1 y+1, x+2, x=12 y=", "monotonic-atomic-view read-atomic", "PL-2"),
    (&[Register], "x+1 y+1, x+2 y+2, x=2 y=1", "read-atomic causal-cerone PL-2+", "monotonic-atomic-view"),
    (&[Register], "x+1 y+1, x+2 y+2, x=2 y=1, x=1 y=2", "monotonic-atomic-view", "PL-2"),
    (&[Register], "y+1, y=1 x+2 y+2, x=2 y=1", "monotonic-atomic-view read-atomic", "PL-2"),
    (BOTH, "x+1, x=1 y+1, y=1 x=", "monotonic-view causal", "monotonic-atomic-view read-atomic"),
    (BOTH, "x= y+1, y= x+1", "update-serializable 1SR view-serializable", "PL-FCV PL-MSR PL-2L causal"),
    (BOTH, "x+1, then x=", "read-your-writes PRAM causal session-serializable sequential", "PL-3U durable"),
    (BOTH, "x+1, x=1, then x=", "monotonic-reads PRAM causal", "conflict-serializable"),
    (&[List], "x+1, then x+2, x=21", "monotonic-writes PRAM strong-session-PL-1", "PL-3"),
    (&[List], "x+1 y+1, y=1, then x+2, x=21", "writes-follow-reads causal", "PL-3"),
    (BOTH, "x+1, later x=", "linearizable", "sequential causal PRAM read-your-writes monotonic-reads"),
];

#[test]
fn weak_models_are_violated_by_their_own_anomalies() {
    for &(datatypes, text, violated, satisfied) in WEAK_CASES {
        for datatype in datatypes {
            let txns = datatype.load(&script(text, 0));
            for (models, expected) in [(violated, Verdict::Invalid), (satisfied, Verdict::Valid)] {
                for model in models.split(' ') {
                    assert_eq!(check_model(&txns, model).verdict, expected, "{model}: {datatype:?} {text}");
                }
            }
        }
    }
}

#[test]
fn every_name_of_elle_is_a_model() {
    let names = "1SR PL-1 PL-2 PL-2+ PL-2.99 PL-2L PL-3 PL-3U PL-CS PL-FCV PL-MSR PL-SI PL-SS PRAM causal \
        causal-cerone conflict-serializable consistent-view cursor-stability forward-consistent-view \
        linearizable monotonic-atomic-view monotonic-reads monotonic-snapshot-read monotonic-view \
        monotonic-writes parallel-snapshot-isolation prefix read-atomic read-committed read-uncommitted \
        read-your-writes repeatable-read sequential serializable session-serializable snapshot-isolation \
        strict-serializable strong-PL-1 strong-PL-2 strong-read-committed strong-read-uncommitted \
        strong-serializable strong-session-PL-1 strong-session-PL-2 strong-session-read-committed \
        strong-session-read-uncommitted strong-session-serializable strong-session-snapshot-isolation \
        strong-snapshot-isolation update-atomic update-serializable view-serializable writes-follow-reads";
    for datatype in [List, Register] {
        let config = Config { datatype, engine: Engine::Serial, txns: 200, clients: 5, keys: 4 };
        let (valid, garbage) = (datatype.load(&generate(config, 1)), datatype.load(&script("x=1", 0)));
        for name in names.split(' ') {
            assert_eq!(check_model(&valid, name).verdict, Verdict::Valid, "{name}");
            assert_eq!(check_model(&garbage, name).verdict, Verdict::Invalid, "{name}");
        }
    }
}

#[test]
fn ambiguous_histories_are_refused() {
    let verdict = |txns: &Transactions| check(txns, &[], &Budget::default()).map(|report| report.verdict);
    assert!(matches!(verdict(&List.load(&script("x+1, x+1", 0))), Err(InputError::RepeatedValue(_))));
    let mut retried = List.load(&script("x+1 abort, x+1, x+1 abort, x=1", 0));
    assert_eq!(verdict(&retried), Ok(Verdict::Valid));
    let key = retried.atom("y");
    retried.append(key, key);
    retried.write(key, key);
    assert_eq!(verdict(&retried), Err(InputError::MixedKey("y".to_owned())));
}

#[test]
fn registers_can_have_an_initial_value() {
    for (text, names) in
        [("x=0, x+1", ""), ("x=", "garbage-read"), ("x+1, later x=0", "G-single-item-realtime")]
    {
        let mut txns = Register.load(&script(text, 0));
        let zero = txns.atom("0");
        txns.set_initial(zero);
        assert_eq!(check_model(&txns, "strict-serializable").anomaly_types.join(" "), names);
    }
}

#[test]
fn model_names_round_trip() {
    for model in ConsistencyModel::all() {
        assert_eq!(model.to_string().parse(), Ok(model));
    }
    assert!("snapshot".parse::<ConsistencyModel>().unwrap_err().to_string().contains("snapshot-isolation"));
}
