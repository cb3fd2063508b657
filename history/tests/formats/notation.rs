//! Messages about a table, or about several files, write times and clients as the files do.

use ordeal_history::check::{Analysis, Pipeline};
use ordeal_history::formats::Origins;
use ordeal_history::{Counts, Verdict};

use super::files::{Files, file};

const HEADER: &str = "client,op,value,result,start,end,status\n";
/// The read is stale.
const REGISTER: &str = "put,a,; put,b,; put,c,,fail; get,,a";

/// Returns a table of operations that follow each other. Operation `n` lasts from `20n + 10` to `20n + 20`, and
/// `alice` and `t-1` take turns.
fn table(operations: &str) -> String {
    let mut text = HEADER.to_owned();
    for (at, operation) in operations.split("; ").enumerate() {
        let (cells, status) =
            operation.strip_suffix(",fail").map_or((operation, "ok"), |cells| (cells, "fail"));
        let client = ["alice", "t-1"][at % 2];
        text += &format!("{client},{cells},{},{},{status}\n", 20 * at + 10, 20 * at + 20);
    }
    text
}

fn pipeline(files: &Files, model: &str) -> Pipeline {
    Pipeline::new(files.input.clone(), Some(model.parse().expect("a model"))).expect("a history")
}

#[track_caller]
fn violation(pipeline: &Pipeline) -> Analysis {
    let analysis = pipeline.run(&|_| {}).expect("a verdict").analysis;
    assert_eq!(analysis.verdict, Verdict::Invalid, "{}", analysis.sentence);
    analysis
}

#[track_caller]
fn assert_quotes(pipeline: &Pipeline, expected: &str) {
    let sentence = violation(pipeline).sentence;
    assert!(sentence.contains(expected), "{sentence}");
}

#[test]
fn each_model_quotes_the_table_and_counts_its_failed_operation() {
    let transfer = r#"transfer,"{""from"":0,""to"":1,""amount"":1}","#;
    let bank = format!(r#"{transfer}; {transfer}; {transfer},fail; read,,"[10,11]""#);
    let sums = "add,1,; add,2,; add,4,,fail; read,,1";
    let elements = "add,1,; add,2,; add,4,,fail; read,,[1]";
    for (model, operations, expected) in [
        (
            "key-value",
            REGISTER,
            r#"t-1 read "a" at 70, 30 time units after "b" had been acknowledged to t-1"#,
        ),
        ("key-value", r#"append,"a,",; append,"b,",; append,"c,",,fail; get,,"b,""#, "acknowledged to alice"),
        (
            "queue",
            "enqueue,1,; dequeue,,1; enqueue,2,,fail; dequeue,,1",
            "t-1 called :dequeue at 70 and got 1 at 80",
        ),
        ("set", elements, "t-1 called :read at 70"),
        ("set-full", elements, "#3 (t-1 at 70)"),
        ("counter", sums, "t-1 called :read at 70"),
        ("counter-bounds", sums, "#3 (t-1 at 70)"),
        ("bank=10,10", &bank, "t-1 called :read at 70"),
        ("bank=10,10", &bank.replace("[10,11]", "[20,null]"), "#3 (t-1 at 70)"),
        ("bank-total=20", &bank, "#3 (t-1 at 70)"),
    ] {
        let files = file(&table(operations));
        let analysis = violation(&pipeline(&files, model));
        assert!(analysis.sentence.contains(expected), "{model}: {}", analysis.sentence);
        assert_eq!(
            analysis.counts,
            Counts { operations: 4, ok: 3, failed: 1, ..Counts::default() },
            "{model}"
        );
        assert_eq!(analysis.warnings.iter().find(|warning| warning.contains("c1000")), None);
    }
}

#[test]
fn each_promise_quotes_the_table() {
    let files = file(&table(REGISTER));
    for promise in ["sequential", "regular", "durable", "acknowledged"] {
        let mut pipeline = pipeline(&files, "key-value");
        pipeline.consistency_models.push(promise.parse().unwrap());
        assert_quotes(
            &pipeline,
            r#"the write of "b" by t-1 was acknowledged at 40, but the final read at 70"#,
        );
    }
}

#[test]
fn only_the_failed_operations_of_the_selected_keys_count() {
    let files = file("op,key,value,start,end,status\nadd,x,1,1,2,fail\nadd,y,1,1,2,fail\nread,x,1,3,4,ok\n");
    let mut pipeline = pipeline(&files, "counter");
    pipeline.keys.push("x".to_owned());
    assert_eq!(violation(&pipeline).counts, Counts { operations: 2, ok: 1, failed: 1, ..Counts::default() });
}

#[test]
fn times_keep_their_style_with_and_without_an_initial_value() {
    for (column, time, expected) in [
        ("start_ms", "@0", "at 50 ms, 10 ms after"),
        ("start", "0.5000@0", "at 0.500050, 0.00001 time units after"),
        ("start", "173568960000000000@", "at 1735689600000000005, 1 time unit after"),
        ("start", "2025-01-31T12:00:00.0@0+01:00", "at 2025-01-31T12:00:00.050+01:00, 10 ms after"),
    ] {
        let [a, b, c, d, e, f] = ["1", "2", "3", "4", "5", "6"].map(|digit| time.replace('@', digit));
        let files = file(&format!("op,value,{column},end\nput,a,{a},{b}\nput,b,{c},{d}\nget,a,{e},{f}\n"));
        let mut pipeline = pipeline(&files, "key-value");
        assert_quotes(&pipeline, &format!(r#"an unnamed client read "a" {expected}"#));
        pipeline.input.initial = Some("z".to_owned());
        assert_quotes(&pipeline, expected);
    }
}

#[test]
fn a_client_keeps_its_name_where_its_operations_overlap() {
    for (name, expected) in
        [("7", "client 7 read"), ("a b\u{1b}", r#""a b\u{1b}" read"#), ("init", r#""init" read"#)]
    {
        let files = file(&format!("{HEADER}{name},put,a,,1,9,ok\n{name},get,,b,2,3,ok\n"));
        assert_quotes(&pipeline(&files, "key-value"), expected);
    }
    let append = r#""[[""append"",1,1]]""#;
    let read = r#""[[""r"",1,null]]","[[""r"",1,[2]]]""#;
    let files = file(&format!("{HEADER}bob,txn,{append},{append},1,9,ok\nbob,txn,{read},2,3,ok\n"));
    let report = violation(&pipeline(&files, "list-append")).isolation.unwrap();
    assert_eq!(report.anomalies[0].transactions[0].process.as_deref(), Some("bob"));
}

#[test]
fn merged_files_keep_their_clients_units_and_lines() {
    let writer = "client,op,value,start_ms,end_ms\n1,put,a,1,2\nbob,put,b,3,4\n";
    let event = |kind: &str, time: &str| {
        format!(r#"{{"process":1,"type":"{kind}","f":"read","value":"a","time_s":{time}}}"#)
    };
    let events = format!("\n{}\n{}\n", event("invoke", "0.005"), event("ok", "0.006"));
    for (reader, time, lines) in [
        ("client,op,value,start_us,end_us\n1,get,a,5000,6000\n", "5000 µs", "line 2"),
        (&events, "0.005 s", "line 2→3"),
    ] {
        let files = Files::of(&[writer, reader]);
        let (first, second) = (files.input.path.display(), files.input.other_files[0].display());
        let pipeline = pipeline(&files, "key-value");
        let expected = format!(
            r#"client 1 of {second} read "a" at {time}, 1 ms after "b" had been acknowledged to bob"#
        );
        assert!(violation(&pipeline).sentence.ends_with(&expected), "{}", violation(&pipeline).sentence);
        let origins = Origins::read(&pipeline, u64::MAX).unwrap();
        assert_eq!(origins.describe(1), Some(format!("line 3 of {first}")));
        assert_eq!(origins.describe(2), Some(format!("{lines} of {second}")));
    }
}

#[test]
fn rows_that_share_a_line_have_their_columns() {
    let text = r#"[{"op":"put","value":"a","start":1,"end":2},{"op":"get","value":"b","start":3,"end":4}]"#;
    let files = file(text);
    let pipeline = pipeline(&files, "key-value");
    let origins = Origins::read(&pipeline, u64::MAX).unwrap();
    let column = text.rfind('{').unwrap() + 1;
    assert_eq!(origins.describe(1), Some(format!("line 1 at column {column}")));
    assert_eq!(Origins::noted(&pipeline.load().unwrap().1, &[1]), None, "loading notes no columns");
}

/// Only the order of the client shows these violations, so the checkers find them on finer times than the file's.
#[test]
fn a_violation_at_equal_times_quotes_the_times_of_the_file() {
    let files = file(&format!("{HEADER}bob,add,1,,1,2,ok\nbob,add,2,,2,3,ok\nbob,read,,1,3,4,ok\n"));
    assert_quotes(&pipeline(&files, "counter-bounds"), "#2 (bob at 3)");

    let files = file(&format!("{HEADER}bob,put,a,,1,2,ok\nbob,put,b,,2,3,ok\nbob,get,,a,3,4,ok\n"));
    let mut pipeline = pipeline(&files, "key-value");
    pipeline.consistency_models.push("regular".parse().unwrap());
    assert_quotes(&pipeline, r#"the write of "b" by bob was acknowledged at 3, but the final read at 3"#);
}
