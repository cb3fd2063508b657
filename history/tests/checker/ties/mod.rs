//! Compares each kind of checker with brute force, on tables whose clock is too coarse to show each client's order.

mod oracle;
mod simulation;

use std::fmt::Write;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use ordeal_history::check::ties::{Span, Ties};
use ordeal_history::check::{Analysis, Consistency, Pipeline};
use ordeal_history::formats::{Conversion, Format, Input, Order};
use ordeal_history::linear::{self, Decision, Entry, Limits, Model};
use ordeal_history::{Instants, Verdict};
use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64;
use tempfile::NamedTempFile;

use self::oracle::Oracle;
use self::simulation::{Object, Row, Simulation, TICK, coarsen};
use super::promises::oracle::keeps;
use super::promises::regular::is_regular_register;
use super::script::history;

/// The tables for each checker.
const SEEDS: u64 = 160;

#[test]
fn linearizability_agrees_with_brute_force() {
    test_support::check_on_this_thread();
    for object in [Object::Register, Object::SmallRegister, Object::Counter, Object::Set, Object::Queue] {
        compare(
            object,
            |oracle| oracle.is_linearizable(object),
            |rows, instants| check(&object.table(rows, "ms"), object.model(), None, instants).verdict,
        );
    }
}

#[test]
fn strict_serializability_agrees_with_brute_force() {
    compare(
        Object::List,
        |oracle| oracle.is_linearizable(Object::List),
        |rows, instants| check(&Object::List.table(rows, "ms"), "list-append", None, instants).verdict,
    );
}

#[test]
fn a_model_of_ones_own_agrees_with_brute_force() {
    compare(Object::Queue, |oracle| oracle.is_linearizable(Object::Queue), check_own_queue);
}

#[test]
fn the_promises_agree_with_brute_force() {
    test_support::check_on_this_thread();
    for promise in
        [Consistency::Acknowledged, Consistency::Durable, Consistency::Regular, Consistency::Sequential]
    {
        let is_valid = |oracle: Oracle<'_>| oracle.has_exact_times(&|rows| keeps_promise(promise, rows));
        compare(Object::Register, is_valid, |rows, instants| {
            check(&Object::Register.table(rows, "ms"), "key-value", Some(promise), instants).verdict
        });
    }
}

#[test]
fn the_rules_agree_with_their_definitions() {
    for (object, model) in [(Object::Counter, "counter-bounds"), (Object::Set, "set-full")] {
        compare(
            object,
            |oracle| has_regular_reads(oracle, object),
            |rows, instants| {
                check(&object.table(rows, "ms"), model, Some(Consistency::Regular), instants).verdict
            },
        );
    }
}

#[test]
fn busy_clients_of_a_correct_object_pass_in_any_order_of_the_rows() {
    let regular = Some(Consistency::Regular);
    let sequential = Some(Consistency::Sequential);
    for (object, model, promise, operations) in [
        (Object::Register, "key-value", None, 2000),
        (Object::SmallRegister, "key-value", None, 1000),
        (Object::Counter, "counter", None, 200),
        (Object::Set, "set", None, 300),
        (Object::Queue, "queue", None, 200),
        (Object::List, "list-append", None, 300),
        (Object::Register, "key-value", regular, 1000),
        (Object::Register, "key-value", sequential, 200),
        (Object::Counter, "counter-bounds", regular, 1000),
        (Object::Set, "set-full", Some(Consistency::Linearizable), 300),
    ] {
        for latency in [TICK, TICK / 2] {
            let simulation =
                Simulation { object, clients: 5, operations, latency, error: 0, timeout_percent: 0, seed: 1 };
            let mut rows = coarsen(simulation.rows());
            rows.reverse();
            let analysis = check(&object.table(&rows, "ms"), model, promise, Instants::Unordered);
            assert_eq!(analysis.verdict, Verdict::Valid, "{simulation:?} {promise:?}: {}", analysis.sentence);
        }
    }
}

#[test]
fn a_long_table_fails_if_its_last_write_is_lost_to_the_one_that_it_touches() {
    for object in [Object::Register, Object::SmallRegister] {
        let simulation = Simulation {
            object,
            clients: 5,
            operations: 1200,
            latency: TICK,
            error: 0,
            timeout_percent: 2,
            seed: 2,
        };
        let table = object.table(&coarsen(simulation.rows()), "ms");
        for (second_client, verdict) in [(1, Verdict::Invalid), (2, Verdict::Valid)] {
            let tail = format!(
                "1,write,9001,,9000,9001,ok\n{second_client},write,9002,,9001,9002,ok\n3,read,,9001,9010,9011,ok\n"
            );
            let analysis = check(&format!("{table}{tail}"), "key-value", None, Instants::Unordered);
            assert_eq!(analysis.verdict, verdict, "{object:?}: {}", analysis.sentence);
        }
    }
}

#[test]
fn each_key_may_be_linearizable_where_no_order_of_all_keys_is_sequential() {
    let table = "client,op,key,value,result,start_ms,end_ms\n\
                 1,write,x,1,,10,11\n1,read,y,,,11,12\n2,write,y,1,,10,11\n2,read,x,,,11,12\n\
                 3,read,x,,1,90,91\n3,read,y,,1,92,93\n";
    for (promise, verdict) in [
        (Consistency::Linearizable, Verdict::Valid),
        (Consistency::Regular, Verdict::Valid),
        (Consistency::Sequential, Verdict::Invalid),
    ] {
        assert_eq!(
            check(table, "key-value", Some(promise), Instants::Unordered).verdict,
            verdict,
            "{promise}"
        );
    }
}

#[test]
fn an_ack_among_rows_with_identical_times_needs_their_order() {
    let table = "client,op,value,result,start_ms,end_ms\n\
                 1,enqueue,7,,1,2\n1,dequeue,,7,5,5\n1,ack,,,5,5\n1,drain,,[],8,9\n";
    assert_eq!(check(table, "total-queue", None, Instants::Unordered).verdict, Verdict::Unknown);
    assert_eq!(check(table, "total-queue", None, Instants::Ordered).verdict, Verdict::Valid);
}

#[test]
fn a_conversion_keeps_the_verdict_or_warns() {
    let dir = tempfile::tempdir().unwrap();
    let mut silent = 0;
    for seed in 0..24 {
        for (object, to) in [
            (Object::Register, Format::Ordeal),
            (Object::Register, Format::Jepsen),
            (Object::Queue, Format::Jepsen),
        ] {
            let table = object.table(&small_table(object, seed), "ms");
            let instants = if seed % 2 == 0 { Instants::Ordered } else { Instants::Unordered };
            let (_file, input) = input(&table, instants);
            let output = dir.path().join(format!("{seed}-{object:?}-{to}"));
            let model = object.model().parse().unwrap();
            let conversion = Conversion { model: Some(&model), keys: &[], faults: &[], to, output: &output };
            if conversion.run(&input).unwrap().warnings.is_empty() {
                silent += 1;
                let expected = run(input, object.model(), None).verdict;
                assert_eq!(
                    run(Input::new(&output, None), object.model(), None).verdict,
                    expected,
                    "{to}\n{table}"
                );
            }
        }
    }
    assert!(silent >= 16, "{silent}");
}

/// Checks seeded tables with both kinds of instants, and requires that equal times decided some of them.
fn compare(
    object: Object,
    is_valid: impl Fn(Oracle<'_>) -> bool,
    check: impl Fn(&[Row], Instants) -> Verdict,
) {
    let seeds = std::env::var("ORDEAL_HISTORIES").map_or(SEEDS, |count| count.parse().expect("a number"));
    let mut valid = 0;
    let mut invalid_by_ties = 0;
    for seed in 0..seeds {
        let rows = small_table(object, seed);
        let instants = if seed % 3 == 0 { Instants::Ordered } else { Instants::Unordered };
        let expected =
            if is_valid(Oracle { rows: &rows, instants }) { Verdict::Valid } else { Verdict::Invalid };
        assert_eq!(
            check(&rows, instants),
            expected,
            "seed {seed}, {instants:?}\n{}",
            object.table(&rows, "ms")
        );

        if expected == Verdict::Valid {
            valid += 1;
        } else if invalid_by_ties < 3 {
            let strangers = Vec::from_iter((0..).zip(rows).map(|(client, row)| Row { client, ..row }));
            invalid_by_ties += usize::from(is_valid(Oracle { rows: &strangers, instants }));
        }
    }
    assert!(
        valid >= 30 && invalid_by_ties >= 3,
        "{object:?}: {valid} valid, {invalid_by_ties} invalid by ties"
    );
}

/// Returns seven shuffled rows of an object that is a little out of step.
fn small_table(object: Object, seed: u64) -> Vec<Row> {
    let clients = 2 + seed % 2;
    let latency = if seed % 4 < 2 { TICK } else { TICK / 2 };
    let simulation =
        Simulation { object, clients, operations: 6, latency, error: TICK, timeout_percent: 10, seed };
    let mut rows = coarsen(simulation.rows());
    rows.shuffle(&mut Pcg64::seed_from_u64(seed));
    rows
}

fn input(table: &str, instants: Instants) -> (NamedTempFile, Input) {
    let file = NamedTempFile::new().expect("a file");
    std::fs::write(&file, table).expect("a table");
    let mut input = Input::new(file.path(), None);
    if instants == Instants::Ordered {
        input.order = Some(Order::Lines);
    }
    (file, input)
}

fn run(input: Input, model: &str, promise: Option<Consistency>) -> Analysis {
    let mut pipeline = Pipeline::new(input, Some(model.parse().expect("a model"))).expect("a pipeline");
    if let Some(promise) = promise {
        pipeline.consistency_models.push(promise.into());
    }
    pipeline.run(&|_| {}).expect("a verdict").analysis
}

fn check(table: &str, model: &str, promise: Option<Consistency>, instants: Instants) -> Analysis {
    let (_file, input) = input(table, instants);
    run(input, model, promise)
}

/// Whether rows with exact times keep a promise. The last one is the final read.
fn keeps_promise(promise: Consistency, rows: &[Row]) -> bool {
    let mut script = String::new();
    for (at, row) in rows.iter().enumerate() {
        let offset = if at + 1 == rows.len() { 1000 } else { 0 };
        let call = match (row.argument, row.result.first()) {
            (Some(value), _) if row.is_acknowledged => format!("write {value}"),
            (Some(value), _) => format!("write {value} unknown"),
            (None, Some(value)) => format!("read {value}"),
            (None, None) => "read -".to_owned(),
        };
        writeln!(script, "c{} {}-{} {call}", row.client, offset + row.start, offset + row.end).expect("text");
    }
    let history = history(&script);
    let operations = Vec::from_iter(&history.operations);
    match promise {
        Consistency::Regular => keeps(Consistency::Durable, &operations) && is_regular_register(&operations),
        _ => keeps(promise, &operations),
    }
}

/// Whether each read has the adds that precede it, and none that follow it.
fn has_regular_reads(oracle: Oracle<'_>, object: Object) -> bool {
    let rows = oracle.rows;
    let adds = |is_counted: &dyn Fn(usize) -> bool| {
        Vec::from_iter((0..rows.len()).filter(|&add| is_counted(add)).filter_map(|add| rows[add].argument))
    };
    (0..rows.len()).filter(|&at| rows[at].argument.is_none()).all(|read| {
        let due = adds(&|add| oracle.precedes(add, read));
        let possible = adds(&|add| !oracle.precedes(read, add));
        let result = &rows[read].result;
        if object == Object::Counter {
            (due.iter().sum()..=possible.iter().sum()).contains(&result[0])
        } else {
            due.iter().all(|element| result.contains(element))
                && result.iter().all(|element| possible.contains(element))
        }
    })
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct OwnQueue(Vec<u64>);

impl Model for OwnQueue {
    type Op = Option<u64>;
    type Ret = Vec<u64>;

    fn step(&self, argument: &Option<u64>, expected: Option<&Vec<u64>>) -> Option<OwnQueue> {
        let mut state = self.0.clone();
        let result = Object::Queue.apply(&mut state, *argument);
        if expected.is_none_or(|expected| *expected == result) { Some(OwnQueue(state)) } else { None }
    }
}

fn check_own_queue(rows: &[Row], instants: Instants) -> Verdict {
    let mut rows = rows.to_vec();
    rows.sort_by_key(|row| (row.start, row.end));
    let mut spans = Vec::new();
    let mut trace = Vec::new();
    for Row { client, start, end, argument, result, is_acknowledged } in rows {
        spans.push(Span { object: 0, client, called_ns: start, ended_ns: Some(end), is_acknowledged });
        trace.push(Entry {
            op: argument,
            called: start,
            returned: if is_acknowledged { Some((end, result)) } else { None },
        });
    }
    let deadline = Instant::now() + Duration::from_secs(60);
    let limits = Limits { steps: u64::MAX, deadline, memory_bytes: 1 << 30, stop: &AtomicBool::new(false) };
    let initial = OwnQueue(Vec::new());
    match Ties::new(spans, instants).decide(&initial, &mut trace, &limits) {
        Decision::Order(_) => Verdict::Valid,
        Decision::NoOrder(_) => {
            assert!(!linear::all_orders(&initial, &trace), "the trace that is left must show the violation");
            Verdict::Invalid
        }
        Decision::GaveUp(..) => Verdict::Unknown,
    }
}
