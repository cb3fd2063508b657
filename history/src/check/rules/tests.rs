//! One small history for each rule.

use std::io::Write;

use super::Strictness;
use crate::Verdict;
use crate::check::isolation::ConsistencyModel;
use crate::check::{Analysis, Checked, Pipeline};
use crate::formats::Input;

/// Writes sequential operations, each `TYPE F ARGUMENT RESULT [FIELDS]`, 10 ms apart. The type `final` is a final
/// read that succeeds, and `final-fail` one that fails.
fn run(model: &str, levels: &str, script: &str, strictness: Strictness) -> Checked {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let mut process = 0;
    for (at, line) in script.split(';').enumerate() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [kind, f, argument, result, fields @ ..] = &words[..] else { panic!("{line}") };
        let fields = String::from_iter(fields.iter().map(|field| format!(",{field}")));
        let (kind, is_final) = match *kind {
            "final" => ("ok", true),
            "final-fail" => ("fail", true),
            kind => (kind, false),
        };
        for (kind, value, ms) in [("invoke", argument, 10 * at), (kind, result, 10 * at + 1)] {
            let entry = format!(
                "{{'process':{process},'type':'{kind}','f':'{f}','value':{value},'final?':{is_final},\
                 'time':{}{fields}}}",
                ms * 1_000_000
            );
            writeln!(file, "{}", entry.replace('\'', "\"")).unwrap();
        }
        process += usize::from(kind == "info");
    }
    let mut pipeline = Pipeline::new(Input::new(file.path(), None), model.parse().ok()).unwrap();
    pipeline.consistency_models = levels.split_whitespace().map(|name| name.parse().unwrap()).collect();
    pipeline.strictness = strictness;
    pipeline.run(&|_| {}).unwrap()
}

fn analysis(model: &str, script: &str, strictness: Strictness) -> Analysis {
    let (model, levels) = model.split_once(' ').unwrap_or((model, ""));
    run(model, levels, script, strictness).analysis
}

/// Each case expects `valid`, `unknown`, `invalid: KIND`, or `strict: KIND` for a warning that `--strict` rejects.
fn check(model: &str, cases: &[(&str, &str)]) {
    for (script, expected) in cases {
        let [lenient, strict] =
            [Strictness::Maelstrom, Strictness::Strict].map(|it| analysis(model, script, it));
        let warnings = lenient.warnings.join("\n");
        let verdicts = [&lenient, &strict].map(|it| it.verdict.to_string());
        let (verdict, kind) = expected.split_once(": ").unwrap_or((expected, ""));
        if verdict == "strict" {
            assert_eq!(verdicts, ["valid", "invalid"], "{script}");
            assert!(warnings.contains(&format!("--strict would fail: {kind}")), "{script}: {warnings}");
        } else {
            assert_eq!(verdicts, [verdict; 2], "{script}: {} / {}", lenient.sentence, strict.sentence);
            let kinds = Vec::from_iter(lenient.violations.iter().map(|violation| violation.kind));
            assert!(kinds.is_empty() || kinds.contains(&kind), "{script}: {kinds:?}");
        }
    }
}

#[test]
fn echoes_and_ids() {
    check(
        "echo",
        &[
            ("ok echo 'a' 'a'", "valid"),
            ("ok echo 'a' 'b'", "invalid: wrong echo"),
            ("ok echo 'a' 'a'; info echo 'b' 'b' 'error':'timeout'", "invalid: missing echo"),
            ("ok echo 'a' 'a'; info echo 'b' 'b' 'error':'timeout' 'excused?':true", "valid"),
        ],
    );
    let large = "ok generate null 340282366920938463463374607431768211454; \
                 ok generate null 340282366920938463463374607431768211455";
    check(
        "unique-ids",
        &[
            ("ok generate null 1; ok generate null '1'; ok generate null ['n1',1]", "valid"),
            (large, "valid"),
            ("ok generate null {'a':1,'b':2}; ok generate null {'b':2,'a':1}", "invalid: duplicate id"),
        ],
    );
}

#[test]
fn sets() {
    let stale = "ok add 1 1; ok add 2 2; ok read null [2]; ok read null [2]; final read null [1,2]";
    check(
        "g-set",
        &[
            (stale, "valid"),
            ("ok add 1 1; info add 2 2; final read null [1]", "valid"),
            ("ok add 1 1; ok add 2 2; final read null [2]", "invalid: lost element"),
            ("ok add 1 1; final read null [] 'node':'n1'; final read null [1]", "invalid: lost element"),
            ("info add 1 1; ok read null [1]; final read null []", "invalid: lost element"),
            ("ok add 1 1; ok read null []", "unknown"),
            ("info add 1 1; final read null []", "unknown"),
            ("ok add 1 1; final read null [1,1]", "strict: duplicate element"),
            ("ok add 1 1; final read null [1,7]", "invalid: phantom element"),
            ("fail add 1 1; final read null [1]", "invalid: failed add visible"),
            ("ok add 1 1; final read null [1]; info read null null 'node':'n1'", "valid"),
        ],
    );
    let statistics = analysis("g-set", stale, Strictness::Maelstrom).set.unwrap();
    assert_eq!((statistics.stale, statistics.stable_latencies_ms), (1, vec![0, 29]));
}

#[test]
fn counters() {
    let adds = "ok add 3 3; info add 4 4; info add -2 -2; fail add 1 1";
    for value in 0..=8 {
        let expected = if [1, 3, 5, 7].contains(&value) { "valid" } else { "invalid: wrong final value" };
        check("pn-counter", &[(&format!("{adds}; final read null {value}"), expected)]);
    }
    check(
        "pn-counter",
        &[
            ("ok add 3 3; ok read null 0; final read null 3", "valid"),
            ("ok add 3 3; ok read null 3", "unknown"),
            ("ok read null 3; ok add 3 3; final read null 3", "invalid: impossible read"),
            (
                "info add 3 3; final read null 3 'node':'n1'; final read null 0",
                "strict: divergent final reads",
            ),
        ],
    );
}

#[test]
fn logs() {
    let sends = "ok send 1 {'offset':0} 'key':'k'; ok send 2 {'offset':5} 'key':'k'";
    let all = "final poll {'k':0} {'k':[[0,1],[5,2]]}";
    let list = "ok list_committed_offsets {'keys':['k']}";
    let final_list = "final list_committed_offsets {'keys':['k']}";
    let commit = "ok commit_offsets {'k':5} null";
    let polled = format!("ok poll {{'k':0}} {{'k':[[0,1],[5,2]]}}; {list} {{}}");
    let cases = [
        (all.to_owned(), "valid"),
        (format!("ok poll {{'k':0}} {{'k':[[0,1]]}}; {list} {{}}; {all}"), "valid"),
        ("ok poll {'k':0} {}".to_owned(), "unknown"),
        ("final poll {'k':0} {'k':[[5,2]]}".to_owned(), "invalid: lost message"),
        ("final poll {'k':0} {'k':[[0,1]]}; final poll {'k':1} {}".to_owned(), "invalid: unseen message"),
        ("final poll {'k':0} {'k':[[0,2],[5,2]]}".to_owned(), "invalid: inconsistent offset"),
        ("final poll {'k':0} {'k':[[0,1],[5,2],[6,2]]}".to_owned(), "invalid: duplicate message"),
        (format!("{polled}; final poll {{'k':0}} {{}}"), "invalid: lost message"),
        (format!("{polled}; final poll {{'k':0}} {{'k':[[5,2]]}}"), "invalid: lost message"),
        (
            format!("{polled}; final poll {{'k':0}} {{'k':[[0,1]]}}; final poll {{'k':1}} {{}}"),
            "invalid: lost message",
        ),
        // The final polls run out of time, catch up, or ask only for the end.
        (format!("{polled}; final poll {{'k':0}} {{'k':[[0,1]]}}"), "valid"),
        (format!("{polled}; final poll {{'k':0}} {{}}; {all}"), "valid"),
        (format!("{polled}; final poll {{'k':5}} {{'k':[[5,2]]}}"), "valid"),
        (format!("{all}; final poll {{'k':6}} {{'k':[[5,2]]}}"), "invalid: nonmonotonic poll"),
        ("ok send 3 {'offset':4} 'key':'k'".to_owned(), "invalid: nonmonotonic send"),
        (
            "ok send 3 {'offset':6} 'key':'k'; ok poll {'k':0} {'k':[[0,1]]}; ok poll {'k':1} {'k':[[6,3]]}"
                .to_owned(),
            "invalid: poll skip",
        ),
        (format!("ok poll {{'k':0}} {{'k':[[5,2]]}}; {list} {{}}; {all}"), "strict: misplaced poll"),
        ("final poll {'k':0} {'k':[[0,1],[5,2],[6,9]]}".to_owned(), "invalid: phantom message"),
        (format!("ok commit_offsets {{'k':5}} null; {list} {{'k':5}}; {all}"), "valid"),
        (format!("ok commit_offsets {{'k':5}} null; {list} {{}}; {all}"), "strict: stale commit"),
        (format!("{list} {{'k':3}}; {all}"), "strict: phantom commit"),
        (format!("{commit}; {all}; {final_list} {{}}; {final_list} {{}}"), "invalid: lost commit"),
        (format!("{commit}; {all}; {final_list} {{'k':0}}"), "invalid: lost commit"),
        (format!("{commit}; {all}; {final_list} {{}}; {final_list} {{'k':5}}"), "strict: stale commit"),
    ];
    for (script, expected) in cases {
        check("kafka", &[(&format!("{sends}; {script}"), expected)]);
    }
}

#[test]
fn a_missing_key_is_an_observation_and_a_failed_precondition_only_if_strict() {
    let missing = "fail read null null 'key':0 'error':'key-does-not-exist'";
    let mismatch = "fail cas [1,2] [1,2] 'key':0 'error':'precondition-failed'";
    check(
        "cas-register",
        &[
            (&format!("{missing}; ok write 3 3 'key':0; {mismatch}; ok read null 3 'key':0"), "valid"),
            (&format!("ok write 1 1 'key':0; {missing}; ok read null 1 'key':0"), "invalid"),
            (&format!("ok write 1 1 'key':0; {mismatch}; ok read null 1 'key':0"), "strict: "),
        ],
    );
}

#[test]
fn a_failed_final_read_counts_only_if_no_retry_succeeds() {
    let failed = "final-fail read null null";
    let read = "final read null [1]";
    for (attempts, is_unanswered) in [
        (format!("{failed} 'key':'a'; {read} 'key':'a' 'node':'n1'"), false),
        (format!("{read} 'key':'a' 'node':'n1'; {failed} 'key':'a'"), false),
        (format!("{failed} 'key':'a' 'node':'n1'; {read} 'key':'a' 'node':'n1'"), false),
        (format!("{failed} 'key':'a' 'node':'n1'; {read} 'key':'a'"), false),
        (format!("{failed} 'key':'a' 'node':'n2'; {read} 'key':'a' 'node':'n1'"), true),
        (format!("{failed} 'key':'b' 'node':'n1'; {read} 'key':'a' 'node':'n1'"), true),
        (format!("{failed} 'key':'b'; {read} 'key':'a'"), true),
    ] {
        let script = format!("ok add 1 1 'key':'a'; {attempts}");
        let warnings = analysis("set-full", &script, Strictness::Standard).warnings.join("\n");
        assert_eq!(warnings.contains("never succeeded"), is_unanswered, "{script}: {warnings}");
    }
}

#[test]
fn final_reads_show_a_lost_write_at_every_isolation_level() {
    let txn = |kind: &str, ops: &str, node: &str| format!("{kind} txn {ops} {ops} 'node':'{node}'");
    for (model, write, [full, empty]) in
        [("list-append", "append", ["[1]", "[]"]), ("rw-register", "w", ["1", "null"])]
    {
        let write = |kind| txn(kind, &format!("[['{write}',0,1]]"), "n1");
        let read = |kind, value: &str, node| txn(kind, &format!("[['r',0,{value}]]"), node);
        for level in ConsistencyModel::all() {
            let model = format!("{model} {level}");
            let verdict = |steps: &[String]| analysis(&model, &steps.join(";"), Strictness::Standard).verdict;
            assert_eq!(verdict(&[write("ok"), read("final", empty, "n1")]), Verdict::Invalid, "{model}");
            assert_eq!(verdict(&[write("ok"), read("final", full, "n1")]), Verdict::Valid, "{model}");
            assert_eq!(verdict(&[write("info"), read("final", empty, "n1")]), Verdict::Valid, "{model}");
        }
        let after_write = |reads: &[String]| format!("{}; {}", write("ok"), reads.join(";"));
        check(
            &format!("{model} read-committed"),
            &[
                (&after_write(&[read("ok", empty, "n1")]), "valid"),
                (&after_write(&[read("final", empty, "n1"), read("final", full, "n1")]), "valid"),
                (&after_write(&[read("final", full, "n1"), read("final", empty, "n1")]), "invalid"),
                (
                    &after_write(&[read("final", full, "n1"), read("final", empty, "n2")]),
                    "strict: lost-write",
                ),
            ],
        );
    }
}

#[test]
fn an_overwrite_is_lost_only_if_it_is_known_to_be_the_later_version() {
    let script = |second: &str| {
        let steps = [("ok", "[['w',0,1]]"), ("ok", second), ("final", "[['r',0,1]]")];
        steps.map(|(kind, ops)| format!("{kind} txn {ops} {ops}")).join(";")
    };
    let (blind, informed) = (script("[['w',0,2]]"), script("[['r',0,1],['w',0,2]]"));
    check("rw-register serializable", &[(&blind, "valid"), (&informed, "invalid")]);
    check("rw-register read-committed", &[(&blind, "valid"), (&informed, "invalid")]);
    let weakest = analysis("rw-register read-uncommitted", &informed, Strictness::Standard);
    assert_eq!(weakest.verdict, Verdict::Valid);
}

#[test]
fn isolation_anomalies_that_elle_misses_are_warnings() {
    let txn = |ops: &str| format!("ok txn {ops} {ops}");
    let stale = ["[['w',1,1]]", "[['w',1,2]]", "[['r',1,1]]"].map(txn).join(";");
    let unwritten = ["[['w',1,1]]", "[['r',1,null]]"].map(txn).join(";");
    check("rw-register", &[(&stale, "strict: G-single"), (&unwritten, "invalid")]);
    let cycle = ["[['w',1,1],['r',2,1],['w',2,2]]", "[['w',2,1],['r',1,1],['w',1,2]]"].map(txn).join(";");
    check("rw-register read-uncommitted", &[(&cycle, "strict: G0")]);
    check("rw-register read-committed", &[(&cycle, "invalid")]);
}

#[test]
fn convergent_objects_may_lose_writes_but_must_agree() {
    let (n1, n2) = ("'node':'n1'", "'node':'n2'");
    for (model, writes, [one, other], phantom) in [
        ("set-full", "ok add 1 1; ok add 2 2; ok add 3 3", ["[2]", "[2,3]"], "[2,9]"),
        ("counter-bounds", "ok add 1 1; ok add 2 2; ok add 4 4", ["2", "6"], "9"),
        ("log", "ok append 1 {'offset':0}; ok append 2 {'offset':0}", ["[[0,2]]", "[[0,1]]"], "[[0,9]]"),
    ] {
        let kinds = |promise: &str, second: &str| {
            let script = format!("{writes}; final read null {one} {n1}; final read null {second} {n2}");
            let analysis = analysis(&format!("{model} {promise}"), &script, Strictness::Standard);
            assert_ne!(analysis.verdict, crate::Verdict::Unknown, "{}", analysis.sentence);
            Vec::from_iter(analysis.violations.iter().map(|violation| violation.kind))
        };
        assert!(kinds("acknowledged", one)[0].starts_with("lost"), "{model}");
        assert_eq!(kinds("convergent", one), [""; 0], "{model}");
        assert_eq!(kinds("convergent", other), ["divergent replicas"], "{model}");
        assert!(kinds("convergent", phantom).iter().any(|kind| *kind != "divergent replicas"), "{model}");
    }
}

#[test]
fn a_convergent_object_that_keeps_nothing_earns_no_pass() {
    for (model, write, empty, kept) in [
        ("set-full", "ok add 1 1", "[]", "[1]"),
        ("counter-bounds", "ok add 1 1", "0", "1"),
        ("log", "ok append 1 {'offset':0}", "[]", "[[0,1]]"),
    ] {
        for (read, expected) in [(empty, crate::Verdict::Unknown), (kept, crate::Verdict::Valid)] {
            let script = format!("{write}; ok read null {read}; final read null {empty}");
            let analysis = analysis(&format!("{model} convergent"), &script, Strictness::Standard);
            assert_eq!(analysis.verdict, expected, "{model}: {}", analysis.sentence);
        }
    }
}

#[test]
fn a_torn_last_line_hides_no_violation_and_earns_no_pass() {
    let entry =
        |kind: &str, id: &str| format!(r#"{{"process":0,"type":"{kind}","f":"generate","value":{id}}}"#);
    let last = r#"{"process":1,"type":"invoke","f":"generate","value":[-1.5e-3,true,"é\u00e9"]}"#.as_bytes();
    for (second, expected) in [("1", crate::Verdict::Invalid), ("2", crate::Verdict::Unknown)] {
        let whole = [entry("invoke", "null"), entry("ok", "1"), entry("invoke", "null"), entry("ok", second)];
        let verdict = |tail: &[u8]| {
            let mut file = tempfile::NamedTempFile::new().unwrap();
            file.write_all(&[whole.join("\n").as_bytes(), b"\n", tail].concat()).unwrap();
            let pipeline = Pipeline::new(Input::new(file.path(), None), "unique-ids".parse().ok()).unwrap();
            Some(pipeline.run(&|_| {}).ok()?.analysis.verdict)
        };
        for length in 1..last.len() {
            assert_eq!(verdict(&last[..length]), Some(expected), "{length}");
            assert_eq!(verdict(&[&last[..length], &[0; 40]].concat()), Some(expected), "{length}");
            assert_eq!(verdict(&[&last[..length], b"\n"].concat()), None, "a line that has ended is damaged");
        }
    }
}
