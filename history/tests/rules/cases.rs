//! One small history for each rule, and for each thing that only looks like a violation.

use std::collections::HashMap;
use std::fmt::Write;

use ordeal_history::check::report::Verdict;
use ordeal_history::check::{Analysis, CheckError};
use ordeal_history::models::ModelKind;

use crate::rules::{check, try_check};

/// Turns steps, which `;` separates, into JSON lines that are 1 ms apart.
///
/// A step is `[pN] F [ARGUMENT] [-> RESULT | fail | info | ...]`. One with `...` stays pending until a step
/// without `F` completes it. `@NODE` makes it a final read on that node, and `#KEY` names its object.
pub fn lines(script: &str) -> String {
    let (mut lines, mut pending, mut time_ns) = (String::new(), HashMap::new(), 0_u64);
    for step in script.replace('\'', "\"").split(';') {
        let (mut process, mut fields, mut kind, mut result, mut call) =
            ("0", String::new(), "ok", None, vec![]);
        let mut words = step.split_whitespace();
        while let Some(word) = words.next() {
            match word.split_at(1) {
                ("p", number) if number.parse::<u8>().is_ok() => process = number,
                ("@", "") => fields += r#","final?":true"#,
                ("@", node) => fields += &format!(r#","final?":true,"node":"{node}""#),
                ("#", key) => fields += &format!(r#","key":"{key}""#),
                ("-", ">") => result = words.next(),
                _ if matches!(word, "fail" | "info" | "...") => kind = word,
                _ => call.push(word),
            }
        }
        if let Some(f) = call.first() {
            pending.insert(process, (*f, call.get(1).copied().unwrap_or("null"), fields));
        }
        let (f, argument, fields) = &pending[process];
        let invocation = (!call.is_empty()).then_some(("invoke", *argument));
        let completion = (kind != "...").then_some((kind, result.unwrap_or(argument)));
        for (kind, value) in invocation.into_iter().chain(completion) {
            time_ns += 1_000_000;
            let rest = format!(r#""f":"{f}","value":{value},"time":{time_ns}{fields}"#);
            writeln!(lines, r#"{{"process":{process},"type":"{kind}",{rest}}}"#).unwrap();
        }
    }
    lines
}

/// Returns the gravest violation, `unknown`, or `valid` followed by what was permitted.
fn outcome(analysis: &Analysis) -> String {
    let permitted = analysis.permitted.iter().map(|(kind, count)| format!(", {count} {kind}"));
    match analysis.verdict {
        Verdict::Invalid => analysis.violations[0].kind.to_owned(),
        Verdict::Unknown => "unknown".to_owned(),
        Verdict::Valid => format!("valid{}", String::from_iter(permitted)),
    }
}

/// Checks each script, after the steps of `prefix`.
fn expect(model: &str, prefix: &str, cases: &[(&str, &str)]) {
    for (script, expected) in cases {
        let analysis = check(model, &lines(&format!("{prefix}{script}")));
        println!("{model}: {}", analysis.sentence);
        assert_eq!(outcome(&analysis), *expected, "{model}: {script}: {}", analysis.sentence);
    }
}

#[test]
fn durable_sets() {
    expect(
        "set-full",
        "add 1;",
        &[
            ("read -> [1] @a", "valid"),
            ("read -> []; list 5 -> null; read -> [1] @a", "valid, 2 stale read"),
            ("remove 1; read -> [1]; read -> [] @a", "valid, 1 stale read"),
            ("read -> [] @a", "lost element"),
            ("remove 1 fail; read -> [] @a", "lost element"),
            ("remove 1 info; read -> [] @a", "valid"),
            ("add 2 info; read -> [1,2]; read -> [1] @a", "lost element"),
            ("remove 1; read -> [1] @a", "resurrected element"),
            ("read -> [] @a; read -> [1] @b", "divergent replicas"),
            ("add 2 info; read -> [1,2] @a; read -> [1] @b", "divergent replicas"),
            ("add 2 info; read -> [1] @a; read -> [1,2] @b", "valid"),
            ("add 2 info; p1 read ... @b; read -> [1,2] @a; p1 -> [1]", "valid"),
            ("remove 1 info; read -> [] @a; read -> [1] @b", "divergent replicas"),
            ("remove 1 info; read -> [1] @a; read -> [] @b", "valid"),
            ("read -> [1,7] @a", "phantom element"),
            ("add 2 fail; read -> [1,2] @a", "failed add visible"),
            ("add 2 fail; add 2; read -> [1,2] @a", "valid"),
            ("read -> [1,2]; add 2; read -> [1,2] @a", "future element"),
            ("list 1 -> [1,1] @a", "duplicate element"),
            ("read -> [7,7] @a", "lost element"),
            ("remove 1; add 1; read -> [1] @a", "valid"),
            ("remove 1; add 1; read -> [] @a", "lost element"),
            ("remove 1; add 1; read -> [1] @a; read -> [] @b", "lost element"),
            ("remove 2; add 2; read -> [1] @a", "lost element"),
            ("remove 1; add 1; remove 1; read -> [] @a", "valid"),
            ("remove 1; add 1; remove 1; read -> [1] @a", "resurrected element"),
            ("p1 remove 1 info; add 1; read -> [] @a", "unknown"),
            ("remove 1; add 1 info; read -> [1]; read -> [] @a", "unknown"),
            ("add {'a':1,'b':2}; read -> [1,{'b':2,'a':1}] @a", "valid"),
        ],
    );
    expect("set-full linearizable", "add 1; remove 1; add 1;", &[("read -> []; read -> [1] @a", "unknown")]);
}

#[test]
fn regular_objects_are_bound_by_acknowledgements_and_not_by_reads() {
    let flickers = "valid, 1 nonmonotonic read";
    expect(
        "set-full regular",
        "add 1;",
        &[
            ("list 5 -> []; read -> [1] @a", "stale read"),
            ("remove 1; list 5 -> [1]; read -> [] @a", "stale read"),
            ("p1 remove 1 ...; list 5 -> []; p1; list 5 -> [1]; read -> [] @a", "stale read"),
            ("p1 remove 1 ...; list 5 -> []; list 5 -> [1]; p1; read -> [] @a", flickers),
            ("remove 1 info; read -> []; read -> [1]; read -> [] @a", flickers),
            ("add 2 info; read -> [1,2]; read -> [1]; read -> [1,2] @a", flickers),
            ("add 2 info; read -> [1,2]; read -> [1] @a", "lost element"),
        ],
    );
    expect(
        "log regular",
        "append 1 -> {'offset':0};",
        &[
            ("read 0 -> []; read 0 -> [[0,1]] @a", "stale read"),
            (
                "append 2 info; read 0 -> [[0,1],[1,2]]; read 0 -> [[0,1]]; read 0 -> [[0,1],[1,2]] @a",
                flickers,
            ),
        ],
    );
    expect(
        "counter regular",
        "add 1;",
        &[
            ("read -> 0; read -> 1 @a", "stale read"),
            ("add 2 info; read -> 3; read -> 1; read -> 3 @a", "valid"),
        ],
    );
}

#[test]
fn regular_is_refused_where_it_would_not_be_checked() {
    for model in ["queue", "total-queue", "bank-total", "lock", "list-append", "g-set", "set-full sequential"]
    {
        let result = try_check(&format!("{model} regular"), &lines("read -> []"), |_| {});
        assert!(matches!(result, Err(CheckError::Options(_))), "{model}: {result:?}");
    }
}

#[test]
fn the_last_final_read_of_each_node_is_binding() {
    expect("set-full", "add 1 #one;", &[("read -> [1] #one @a; add 2 #other", "unknown")]);
    expect(
        "set-full",
        "add 1;",
        &[
            ("read -> [] @a; p1 read -> [1] @a", "valid, 1 stale read"),
            ("read -> [1] @a; read -> [] @a", "lost element"),
            ("read -> [] @a; read info @a", "lost element"),
            ("read -> [] @; p1 read -> [1] @", "divergent replicas"),
            ("read -> [] @; read -> [1] @", "valid, 1 stale read"),
            ("read ... @; p1 read -> [1] @; -> []", "divergent replicas"),
            ("read -> [1]; read info @a", "unknown"),
            ("read -> []", "lost element"),
            ("read -> []; read -> [1]; add 2", "unknown"),
            ("read -> [1] @a; remove 1", "unknown"),
            ("read -> [1] @a; add 2 info", "valid"),
            ("read info", "unknown"),
        ],
    );
    // In a run, any client may repeat a final read.
    let repeated = try_check("set-full", &lines("add 1; read -> [] @; p1 read -> [1] @"), |it| {
        it.final_from_ns = Some(0);
    });
    assert_eq!(outcome(&repeated.unwrap()), "valid, 1 stale read");
    let script = lines("add 1; read -> []; read -> [1]");
    for (from_ns, expected) in [(0, "valid, 1 stale read"), (u64::MAX, "unknown")] {
        let analysis = try_check("set-full", &script, |pipeline| pipeline.final_from_ns = Some(from_ns));
        assert_eq!(outcome(&analysis.unwrap()), expected);
    }
}

#[test]
fn sequential_and_linearizable_sets() {
    let both = "p1 add 1 ...; p2 add 2 ...; p3 read ...; p4 read -> [2]";
    // Each script with its outcome under the sequential and the linearizable promise.
    let cases = [
        ("add 1; add 2; p1 read -> []", "valid, 1 stale read", "stale read"),
        ("add 1; add 2; read -> [1]", "missed own write", "stale read"),
        ("add 1; add 2; add 3; remove 3; read -> [1,2,3]", "missed own write", "stale read"),
        ("add 1; add 2 info; p1 read -> [1,2]; p1 read -> [1]", "nonmonotonic read", "stale read"),
        (
            "add 1; add 2; add 3; remove 3 info; read -> [1,2]; read -> [1,2,3]",
            "nonmonotonic read",
            "stale read",
        ),
        (&format!("{both}; p3 -> [1]"), "incomparable reads", "incomparable reads"),
        ("p1 read ...; add 1; add 2; p1 -> [2]", "reordered adds", "stale read"),
        ("p1 read ...; add 1; p2 add 2; p1 -> [2]", "valid, 1 stale read", "stale read"),
        ("p1 list 1 ...; add 1; add 2; p1 -> [2]", "valid", "valid"),
        ("p1 read ...; add 1 info; add 2; p1 -> [2]", "valid", "valid"),
    ];
    for (script, sequential, linearizable) in cases {
        let script = format!("{script}; p9 read -> [1,2] @a");
        expect("set-full sequential", "", &[(&script, sequential)]);
        expect("set-full linearizable", "", &[(&script, linearizable)]);
        assert_eq!(check("set-full durable", &lines(&script)).verdict, Verdict::Valid, "{script}");
    }
}

#[test]
fn maelstrom_histories_without_marks_or_with_repeated_final_reads() {
    expect(
        "g-set",
        "add 8; p1 add 9;",
        &[
            ("read -> [8,9]; p1 read -> [9]", "lost element"),
            ("read -> [9]; p1 read -> [8,9]", "valid, 1 stale read"),
            ("read -> [9] @; p1 read -> [8,9] @", "lost element"),
            ("read -> [9] @a; p1 read -> [8,9] @a", "valid, 1 stale read"),
            ("read fail", "unknown"),
        ],
    );
    expect(
        "pn-counter",
        "add 3;",
        &[
            ("read -> 0; read -> 3", "valid"),
            ("read -> 2", "wrong final value"),
            ("read -> 0; add 1", "unknown"),
            ("read -> 0 @a; read -> 3 @a", "valid"),
            ("read -> 0 @a; read -> 3 @b", "wrong final value"),
            ("read fail", "unknown"),
        ],
    );
}

#[test]
fn logs() {
    let appends = "append 1 -> {'offset':0}; append 2 -> {'offset':5};";
    let all = "p9 read 0 -> [[0,1],[5,2]] @a";
    expect(
        "log",
        appends,
        &[
            (all, "valid"),
            (&format!("read 0 -> [[0,1]]; read 1 -> [[5,2]]; read 6 -> []; {all}"), "valid, 1 stale read"),
            ("read 0 -> [[0,1]] @a", "lost message"),
            (&format!("append 3 info; read 6 -> [[7,3]]; {all}"), "lost message"),
            (&format!("read 0 -> [[0,1]] @b; {all}"), "divergent replicas"),
            (&format!("append 3 info; {all}; read 0 -> [[0,1],[5,2],[6,3]] @b"), "valid"),
            (&format!("read 0 -> [[5,2]]; {all}"), "skipped message"),
            (&format!("append 3 info; {all}; read 3 -> [[3,3],[5,2]]"), "skipped message"),
            (&format!("{all}; p1 append 3 -> {{'offset':5}}"), "conflicting offset"),
            ("read 0 -> [[0,1],[5,2],[6,2]] @a", "duplicate message"),
            ("read 0 -> [[0,1],[5,2],[6,9]] @a", "phantom message"),
            ("append 3 fail; read 0 -> [[0,1],[5,2],[6,3]] @a", "failed append visible"),
            ("read 0 -> [[0,1],[5,2],[6,3]] @a; append 3 info", "future message"),
            ("read 0 -> [[5,2],[0,1]] @a", "unordered read"),
            ("read 1 -> [[0,1],[5,2]] @a", "unordered read"),
            ("append 3 -> {'offset':4}; read 0 -> [[0,1],[4,3],[5,2]] @a", "reordered append"),
            ("read 0 -> [[0,1],[5,2]]; read 0 fail @a", "unknown"),
            ("read 0 info", "unknown"),
        ],
    );
    let late = "p1 append 3 -> {'offset':4}; read 0 -> [[0,1],[4,3],[5,2]] @a";
    let cases = [
        (format!("p1 read 0 -> []; {all}"), "valid, 1 stale read", "stale read"),
        (format!("read 0 -> [[0,1]]; {all}"), "missed own write", "stale read"),
        (format!("p1 read 1 -> [[5,2]]; p1 read 0 -> [[0,1]]; {all}"), "nonmonotonic read", "stale read"),
        (late.to_owned(), "valid", "reordered append"),
    ];
    for (script, sequential, linearizable) in cases {
        expect("log sequential", appends, &[(&script, sequential)]);
        expect("log linearizable", appends, &[(&script, linearizable)]);
    }
}

#[test]
fn queues() {
    expect(
        "total-queue",
        "enqueue 1; enqueue 2;",
        &[
            ("dequeue -> 1; drain -> [2] @a; drain -> [2] @b", "valid"),
            ("dequeue -> 2; dequeue -> 1; dequeue -> null", "valid, 1 reordered message"),
            ("dequeue -> 1; dequeue -> 1; drain -> [1,2]", "valid, 2 duplicate message"),
            ("enqueue 3 info; drain -> [1]; drain -> [2]", "valid"),
            ("drain -> [1]", "lost message"),
            ("enqueue 2; drain -> [1,2]", "lost message"),
            ("enqueue 2; drain -> [2,1,2]", "valid"),
            ("dequeue -> 1; drain fail", "unknown"),
            ("drain -> [1,2]; enqueue 3", "unknown"),
            ("dequeue info; drain -> [2]", "valid, 1 unanswered dequeue"),
            ("dequeue info; drain -> []", "lost message"),
            ("dequeue info #other; drain -> [2]", "lost message"),
            ("dequeue info; dequeue -> 2; ack 2; drain -> []", "lost message"),
            ("drain info; drain -> [2]", "unknown"),
            ("dequeue -> 2; ack 2; drain info; drain -> []", "unknown"),
            ("dequeue -> 1; ack 1; dequeue -> 2; drain -> []", "lost message"),
            ("dequeue -> 1; ack 1; dequeue -> 2; ack 2 fail; drain -> []", "lost message"),
            ("dequeue -> 1; ack 1; dequeue -> 2; ack 2 info; drain -> []", "valid"),
            ("dequeue -> 1; ack; dequeue -> 2; ack 'receipt'; drain -> []", "valid"),
            ("dequeue -> 1; ack 1; p1 drain ...; dequeue -> 2; p1 -> []", "valid"),
            ("dequeue -> 1; ack 1; dequeue -> 2", "unknown"),
            ("drain -> [1,2,3]", "phantom message"),
            ("enqueue 3 fail; drain -> [1,2,3]", "failed enqueue visible"),
            ("dequeue -> 3; enqueue 3; drain -> [1,2]", "future message"),
            ("dequeue -> 1; dequeue -> 1; enqueue 1; drain -> [2]", "lost message"),
            ("drain -> [1,2]; drain -> [1,2]; enqueue 1; drain -> [2]", "lost message"),
            ("dequeue -> 1; ack 1; ack 1; enqueue 1; dequeue -> 1; drain -> [2]", "lost message"),
            ("dequeue -> 1; ack 1; p1 enqueue 3 ...; dequeue -> 3; drain -> [2]; p1", "lost message"),
            ("enqueue 3 info; dequeue -> 3; enqueue 3; dequeue -> 3; ack 3; drain -> [1,2]", "lost message"),
        ],
    );
    expect("total-queue", "", &[("enqueue 1 info; dequeue fail; drain -> []", "unknown")]);
}

#[test]
fn counters() {
    for value in 0..=8 {
        let expected = match value {
            0 => "stale read",
            8 => "impossible read",
            _ => "valid",
        };
        let adds = "add 3; add 4 info; add -2 info; add 1 fail;";
        expect("counter-bounds", adds, &[(&format!("read -> {value}"), expected)]);
    }
    expect(
        "counter-bounds",
        "",
        &[
            ("read -> null; add 1 ...; p1 read -> 1; p1 read -> 0", "valid"),
            ("read -> 1; add 1", "impossible read"),
            ("add 1; read info", "unknown"),
        ],
    );
    expect(
        "counter-bounds durable",
        "add 3;",
        &[
            ("read -> 0; read -> 0 @a; read -> 3 @a", "valid, 2 stale read"),
            ("read -> 2 @a", "lost add"),
            ("read -> 2", "lost add"),
            ("read -> 4; read -> 3 @a", "impossible read"),
            ("read -> 3 @a; read -> 0 @b", "divergent replicas"),
            ("add 1 info; read -> 4 @a; read -> 3 @b", "divergent replicas"),
            ("add 1 info; read -> 3 @a; read -> 4 @b", "valid"),
            ("read -> 3; read fail @a", "unknown"),
        ],
    );
    expect(
        "counter-bounds sequential",
        "add 3;",
        &[
            ("p1 read -> 0; read -> 3 @a", "valid, 1 stale read"),
            ("read -> 0; read -> 3 @a", "missed own write"),
            ("p1 read -> 3; p1 add 1; p1 read -> 3; read -> 4 @a", "missed own write"),
            ("p1 read -> 3; p1 read -> 0; read -> 3 @a", "nonmonotonic read"),
        ],
    );
    let script = "add 1 info; p1 read -> 1; p2 read -> 0";
    expect("counter-bounds linearizable", "", &[(script, "nonmonotonic read")]);
}

#[test]
fn locks() {
    expect(
        "fenced-lock",
        "acquire 100 -> 5;",
        &[
            ("p1 acquire 100 -> null; write 5 -> true; write 5 -> true; release 5", "valid"),
            ("p1 acquire 100 -> 7; write 5 -> true; p1 write 7 -> true", "valid, 1 overlapping holder"),
            ("p1 acquire 100 -> 7; p1 write 7 -> true; write 5 -> false", "valid, 1 overlapping holder"),
            ("write 5 ...; p1 acquire 100 -> 7; p1 write 7 -> true; -> true", "valid"),
            ("p1 acquire 100 -> 7; p1 write 7 -> true; write 5 -> true", "unfenced write"),
            ("acquire 100 -> 5", "duplicate token"),
            ("acquire 100 -> 4", "nonmonotonic token"),
            ("acquire 100 ...; p1 acquire 100 -> 7; -> 6", "valid"),
            ("acquire 100 -> 5 #other", "unknown"),
        ],
    );
    expect("fenced-lock", "acquire 100 -> 5 #one;", &[("acquire 100 -> 5 #other", "valid")]);
    expect("fenced-lock", "", &[("acquire 100 -> null; acquire 100 info", "unknown")]);
}

#[test]
fn watches() {
    let large = 1_i64 << 62;
    expect(
        "watch",
        "put 1 -> {'revision':3}; delete -> {'revision':5};",
        &[
            ("watch 0 -> [[3,1],[5,null]]; watch 0 -> [[3,1]]; watch 3 -> []; watch 0 fail", "valid"),
            (&format!("put 2 -> {{'revision':{large}}}; watch 5 -> [[{large},2]]"), "valid"),
            ("delete -> null; delete info; watch 5 -> [[6,null],[7,null]]", "valid"),
            ("watch 0 -> []", "unknown"),
            ("watch 0 -> [[5,null]]", "skipped event"),
            ("watch 0 -> {'events':[[3,1]],'progress':4}; watch 5 -> {'progress':9}", "valid"),
            ("watch 0 -> {'events':[[3,1]],'progress':5}", "early progress notice"),
            ("watch 0 -> [[3,1]]; watch 3 -> {'events':[],'progress':6}", "early progress notice"),
            ("watch 0 -> {'compacted':4}; watch 4 -> [[5,null]]", "valid"),
            ("put 2 -> {'revision':6}; watch 0 -> {'compacted':4}; watch 4 -> [[6,2]]", "skipped event"),
            ("watch 0 -> {'events':[[5,null]],'compacted':9}", "skipped event"),
            ("put 2 info; put 3 info; watch 5 -> [[7,3]]; watch 5 -> [[6,2]]", "skipped event"),
            ("watch 0 -> [[3,1],[3,1]]", "unordered events"),
            ("watch 0 -> [[5,null],[3,1]]", "unordered events"),
            ("watch 3 -> [[3,1]]", "unordered events"),
            ("put 2 info; watch 3 -> [[5,2]]", "conflicting revision"),
            ("delete -> {'revision':5}", "conflicting revision"),
            ("watch 5 -> [[6,1]]", "duplicate event"),
            ("watch 5 -> [[6,9]]", "phantom value"),
            ("put 2 fail; watch 5 -> [[6,2]]", "failed put visible"),
            ("watch 5 -> [[6,2]]; put 2 info", "future value"),
            ("delete -> null; put 2 -> {'revision':6}; watch 7 -> [[9,null]]", "phantom delete"),
            ("put 2 -> {'revision':6}; delete -> null; watch 6 -> [[9,null]]", "phantom delete"),
            ("put 2 -> {'revision':7}; delete info; watch 5 -> [[6,null]]", "phantom delete"),
            ("delete info; put 2 -> {'revision':6}; watch 6 -> [[9,null]]", "valid"),
            ("delete fail; watch 5 -> [[6,null]]", "phantom delete"),
            ("delete info; watch 5 -> [[6,null],[7,null]]", "phantom delete"),
            ("watch 5 -> [[6,null]]; delete info", "phantom delete"),
            ("p1 put 2 -> {'revision':4}", "nonmonotonic revision"),
        ],
    );
}

#[test]
fn the_result_of_a_delete_agrees_with_the_changes() {
    let wrong = "wrong delete result";
    expect(
        "watch",
        "put 1 -> {'revision':1}; watch 0 -> [[1,1]];",
        &[
            ("delete -> null", wrong),
            ("delete -> null; watch 2 -> [[3,null]]", "phantom delete"),
            ("delete -> null; delete info", wrong),
            ("delete info; delete -> null; delete -> null", "valid"),
            ("p1 delete ...; delete -> null; p1 -> {'revision':2}", "valid"),
            // An unknown delete needs a revision that no watch has passed over, and serves only once.
            ("delete info; delete -> null; put 2 -> {'revision':3}", "valid"),
            ("delete info; delete -> null; put 2 -> {'revision':2}", wrong),
            ("delete info; delete -> null; put 2 -> {'revision':3}; watch 1 -> [[3,2]]", wrong),
            ("delete info; delete -> null; put 2 -> {'revision':3}; delete -> null", wrong),
            ("delete -> {'revision':2}; delete -> {'revision':4}", wrong),
            ("delete -> {'revision':2}; put 2 info; delete -> {'revision':4}", "valid"),
            ("delete -> {'revision':2}; put 2 info; delete -> {'revision':4}; watch 2 -> [[4,null]]", wrong),
            ("delete info; delete -> null; put 2 info; delete -> {'revision':4}", "valid"),
            ("delete info; delete -> null; put 2 info; delete -> {'revision':3}", wrong),
            ("delete info; delete -> null; delete -> {'revision':4}", wrong),
        ],
    );
    expect(
        "watch",
        "",
        &[
            ("delete -> {'revision':5}", wrong),
            ("put 1 info; delete -> {'revision':5}; watch 0 -> [[5,null]]", wrong),
            ("put 1 info; delete -> {'revision':1}; watch 0 -> [[1,null]]", wrong),
            ("put 1 info; delete -> {'revision':1}; watch 0 -> [[1,null]]; watch -1 -> []", "valid"),
            ("put 1 info; watch 0 -> [[1,1]]; delete -> null", wrong),
        ],
    );
}

#[test]
fn banks() {
    let open = "open {'a':10,'b':0};";
    expect(
        "bank-total",
        open,
        &[
            ("transfer {'from':'a','to':'b','amount':3}; read -> {'b':3,'a':7}", "valid"),
            ("read -> {'a':7,'b':0}", "wrong total"),
            ("read -> {'a':12,'b':-2}", "negative balance"),
            ("read -> {'a':10,'b':null}", "missing balance"),
            ("read -> {'a':10,'b':0}; read -> {'a':10}", "missing balance"),
            ("read -> {}; read -> {'a':10,'b':0}", "missing balance"),
            ("read -> {'a':10,'b':0,'c':0}", "unexpected account"),
            ("read info", "unknown"),
        ],
    );
    expect(
        "bank-total",
        &format!("{open} transfer {{'from':'a','to':'b','amount':3}};"),
        &[
            ("read -> {'a':7,'b':3} @n1", "valid"),
            ("read -> {'a':10,'b':0}", "valid"),
            ("read -> {'a':10,'b':0} @n1", "lost transfer"),
            ("read -> {'a':10,'b':0} @n1; read -> {'a':7,'b':3} @n1", "valid"),
            ("read -> {'a':7,'b':3} @n1; read -> {'a':10,'b':0} @n2", "lost transfer"),
            ("read -> {'a':7,'b':3}; read fail @n1", "unknown"),
            ("p1 transfer {'from':'a','to':'b','amount':2} info; read -> {'a':7,'b':3} @n1", "valid"),
            ("p1 transfer {'from':'a','to':'b','amount':2} info; read -> {'a':5,'b':5} @n1", "valid"),
            ("p1 transfer {'from':'a','to':'b','amount':2} info; read -> {'a':8,'b':2} @n1", "lost transfer"),
            ("transfer {'from':'b','to':'a','amount':3} fail; read -> {'a':10,'b':0} @n1", "lost transfer"),
            ("p1 read @n1 ...; transfer {'from':'b','to':'a','amount':1}; p1 -> {'a':7,'b':3}", "valid"),
        ],
    );
    expect(
        "bank-total durable",
        open,
        &[
            ("read -> null; read -> {'a':10,'b':0} @a", "valid, 1 stale read"),
            ("read -> {} @a", "missing balance"),
        ],
    );
    expect(
        "bank-total",
        "",
        &[
            ("p1 read ...; open [10,0]; p1 -> null; read -> {'0':4,'1':6}", "valid"),
            ("read -> [4,6]; read -> [5,5]", "valid"),
            ("read -> [4,6]; read -> [5,6]", "wrong total"),
            ("read -> [4,6]", "unknown"),
        ],
    );
    let transfer = "transfer {'from':0,'to':1,'amount':2}";
    expect(
        "bank-total",
        "",
        &[
            (&format!("read -> [5,5]; {transfer}; read -> [3,7] @a"), "valid"),
            (&format!("read -> [5,5]; {transfer}; read -> [5,5] @a"), "lost transfer"),
            (&format!("read -> [5,5]; {transfer}; read -> [5,5]"), "valid"),
            (&format!("read -> [5,5]; read -> [7,3]; {transfer}; read -> [5,5] @a"), "unknown"),
            (&format!("p1 read ...; {transfer}; p1 -> [3,7]; read -> [3,7] @a"), "unknown"),
            ("open [5,5]; transfer 2; read -> [5,5] @a", "unknown"),
        ],
    );
    let cases = [("read -> [4,6]", "valid"), ("read -> [4,7]", "wrong total"), ("read -> {}", "wrong total")];
    expect("bank-total=10", "", &cases);
    let extra = lines("read -> [4,6,0]");
    let analysis = try_check("bank-total", &extra, |it| it.model = ModelKind::bank_total(&[10, 0]));
    assert_eq!(outcome(&analysis.unwrap()), "unexpected account");
}

#[test]
fn objects_are_independent_and_can_be_selected() {
    let script = lines("add 1 #s; add 1 #t; read -> [1] #s @a; read -> [] #t @a");
    let analysis = check("set-full", &script);
    assert_eq!((analysis.keys, &analysis.counterexample[..]), (2, &[1, 3][..]));
    let select = |key: &str| try_check("set-full", &script, |pipeline| pipeline.keys = vec![key.to_owned()]);
    assert_eq!(outcome(&select("s").unwrap()), "valid");
    assert!(matches!(select("u"), Err(CheckError::NoSuchKey { .. })));
    let tuples = lines("add [0,1]; add [1,1]; read [0,null] -> [0,[1]]; read [1,null] -> [1,[]]");
    let analysis = try_check("set-full", &tuples, |pipeline| pipeline.input.independent = Some(true));
    assert_eq!(outcome(&analysis.unwrap()), "lost element");
}

#[test]
fn a_sentence_keeps_the_part_of_a_long_value_that_differs() {
    let [a, b] = ["a", "b"].map(|middle| format!("'{0}{middle}{0}'", "x".repeat(80)));
    let adds = String::from_iter((100..200).map(|element| format!("add {element};")));
    let all = Vec::from_iter((100..200).map(|element| element.to_string())).join(",");
    let open = String::from_iter((1..8).map(|bit| format!("add {} info;", 1000 << bit)));
    let cases = [
        ("echo", format!("echo {a} -> {b}"), ["xax", "xbx"]),
        ("log", format!("append {a} -> {{'offset':1}}; append {b} -> {{'offset':1}}"), ["xax", "xbx"]),
        ("set", format!("{adds} read -> [{}]", all.replace("150", "150,7")), ["… 7 …", "199]"]),
        ("set", format!("{adds} read -> [{}]", all.replace("150,", "")), ["… 149 151 …", "199]"]),
        ("pn-counter", format!("{open} read -> 101000 @a"), ["100000, 102000", "be …, "]),
    ];
    for (model, script, parts) in cases {
        let sentence = check(model, &lines(&script)).sentence;
        assert!(parts.iter().all(|part| sentence.contains(part)), "{model}: {sentence}");
    }
}

#[test]
fn operations_that_do_not_fit_are_errors() {
    let cases = [
        ("set-full", "read -> 3"),
        ("log", "append 1 -> 1"),
        ("log", "append 1 info; append 1 info"),
        ("log", "read 0 -> [1]"),
        ("total-queue", "peek"),
        ("counter-bounds", "add 'one'"),
        ("fenced-lock", "write 1"),
        ("watch", "put null -> {'revision':1}"),
        ("bank-total", "open [1]; open [2]"),
    ];
    for (model, script) in cases {
        assert!(try_check(model, &lines(script), |_| {}).is_err(), "{model}: {script}");
    }
}

#[test]
fn only_durable_keeps_a_write_that_was_read_and_never_acknowledged() {
    let log = "append 1 -> {'offset':0}; append 2 info; read 0 -> [[0,1],[1,2]]";
    for (model, script, kind) in [
        ("set-full", "add 1; add 2 info; read -> [1,2]; read -> [1] @a", "lost element"),
        ("counter-bounds", "add 1 info; read -> 1; add 5; read -> 5 @a", "lost add"),
        ("counter-bounds", "add -2 info; read -> -2; read -> 0 @a", "lost add"),
        ("log", &format!("{log}; read 0 -> [[0,1]] @a"), "lost message"),
        ("log", &format!("{log}; append 3 -> {{'offset':1}}; read 0 -> [[0,1],[1,3]] @a"), "lost message"),
        ("log", &format!("{log}; append 3 -> {{'offset':2}}; read 0 -> [[0,1],[2,3]] @a"), "lost message"),
        (
            "total-queue",
            "enqueue 1; dequeue -> 1; ack 1; enqueue 2 info; dequeue -> 2; drain -> []",
            "lost message",
        ),
    ] {
        let [weak, durable] =
            ["acknowledged", "durable"].map(|it| check(&format!("{model} {it}"), &lines(script)));
        assert_eq!((weak.verdict, outcome(&durable).as_str()), (Verdict::Valid, kind), "{script}");
        assert!(durable.sentence.contains("never ack"), "{}", durable.sentence);
    }
}

#[test]
fn a_write_that_no_read_looked_for_is_not_called_durable() {
    expect("counter-bounds durable", "", &[("add 1; read -> 1; add 1", "unknown")]);
    let cases = [
        ("read 0 -> [[0,1]]; append 2 -> {'offset':1}", "unknown"),
        ("append 2 -> {'offset':1}; read 1 -> [[1,2]] @a", "unknown"),
    ];
    expect("log", "append 1 -> {'offset':0};", &cases);
}

#[test]
fn marks_and_nodes_count_in_any_spelling_and_on_either_line() {
    let script = lines("add 1; read -> [] @a; read -> [1] @b");
    let only_on = |kind: &str| {
        let unmarked = |line: &str| line.replace("final?", "x").replace("node", "y");
        String::from_iter(
            script.lines().map(|line| if line.contains(kind) { line.to_owned() } else { unmarked(line) }),
        )
    };
    let numeric = script.replace(r#""a""#, "1").replace(r#""b""#, "2");
    for lines in [script.replace("final?", "final"), numeric, only_on("invoke"), only_on("ok")] {
        assert_eq!(outcome(&check("set-full", &lines)), "divergent replicas", "{lines}");
    }
}

#[test]
fn pairs_are_keys_only_if_the_reads_say_so() {
    // The first read lies beyond the sample from which the format is detected.
    let adds = String::from_iter((0..3000).map(|element| format!("add [0,{element}] info;")));
    let cases =
        [("read [0,null] -> [0,[7]]", "valid"), ("read -> [[0,7]]", "valid"), ("list 5 -> [[0,7]]", "valid")];
    expect("set-full", &adds, &cases);
    let cases = [("drain [2,null] -> [2,[6]]", "valid"), ("drain [2,null] -> [2,[]]", "lost message")];
    expect("total-queue", "enqueue [1,5]; enqueue [2,6]; dequeue [1,null] -> [1,5]; ack [1,5];", &cases);
    expect("counter-bounds", "add [1,5]; add [2,6];", &[("read [1,null] -> [1,5]", "valid")]);
    let cases = [("generate #b -> 4", "valid"), ("generate #a -> 4", "duplicate id")];
    expect("unique-ids", "generate #a -> 4;", &cases);
}

#[test]
fn a_final_read_may_hold_half_a_million_messages() {
    let messages =
        Vec::from_iter((1_000_000..1_500_000).map(|offset| format!("[{offset},{offset}]"))).join(",");
    let analysis = check("log", &lines(&format!("read 0 -> [{messages}] @a")));
    assert_eq!((analysis.violations[0].kind, analysis.violations[0].count), ("phantom message", 500_000));
}
