//! History commands: checking several files, selecting keys and models, and showing tables.

use std::io::Write;
use std::process::Stdio;

use crate::support::example::Example;
use crate::{ChildGuard, execute, ordeal, wait_until};

pub(crate) const HEADER: &str = "{\"ordeal-history\":1,\"model\":\"key-value\"}\n";

/// Returns a history of two keys, in which a read of `k2` returns `answer`.
pub(crate) fn history(answer: &str) -> String {
    let mut text = HEADER.to_owned();
    let mut op = |op: u64, client: u32, key: &str, call: &str, ok: &str| {
        let (called, returned) = (op * 1_000_000_000, op * 1_000_000_000 + 500_000_000);
        text += &format!(
            "{{\"invoke\":{{\"op\":{op},\"client\":{client},\"key\":\"{key}\",\"time_ns\":{called},\"call\":{call}}}}}\n\
             {{\"return\":{{\"op\":{op},\"time_ns\":{returned},\"ok\":{ok},\"node\":\"n1\"}}}}\n"
        );
    };
    op(1, 1, "k1", "{\"write\":\"a\"}", "\"done\"");
    op(2, 2, "k2", "{\"write\":\"b\"}", "\"done\"");
    op(3, 1, "k1", "\"read\"", "{\"value\":\"a\"}");
    op(4, 3, "k2", "{\"write\":\"c\"}", "\"done\"");
    op(5, 4, "k2", "\"read\"", answer);
    text
}

fn history_files() -> Example {
    let files = Example::empty();
    files.write("good.jsonl", &history("{\"value\":\"c\"}"));
    files.write("bad.jsonl", &history("{\"value\":\"b\"}"));
    files.write("damaged.jsonl", &history("{\"value\"b\"}"));
    files.write("empty.jsonl", HEADER);
    files
}

#[test]
fn several_files_have_a_line_each_and_the_worst_exit_code() {
    let files = history_files();
    let check = |names: &str, code: i32, total: &str| {
        let lines = files.run(&format!("check {names}")).exits(code).stdout;
        assert_eq!(lines.lines().count(), names.split_whitespace().count() + 1, "{lines}");
        for (name, line) in names.split_whitespace().zip(lines.lines()) {
            assert!(line.starts_with(&format!("{name}: ")), "{line}");
        }
        assert_eq!(lines.lines().last(), Some(total));
    };
    check("good.jsonl good.jsonl", 0, "2 files: 2 valid");
    check(
        "good.jsonl bad.jsonl empty.jsonl",
        10,
        "3 files: 1 valid, 1 not linearizable, 1 without a known outcome",
    );
    check("empty.jsonl good.jsonl", 11, "2 files: 1 valid, 1 without a known outcome");
    check("damaged.jsonl good.jsonl missing.jsonl", 3, "3 files: 1 valid, 2 missing or damaged");
    check("damaged.jsonl bad.jsonl", 10, "2 files: 1 not linearizable, 1 missing or damaged");
    let damaged = files.run("check good.jsonl damaged.jsonl").exits(3).reports_error("damaged.jsonl");
    assert!(damaged.stderr.contains("line "), "{}", damaged.stderr);
    let json = files.run("check --json good.jsonl bad.jsonl damaged.jsonl").exits(10).stdout;
    let lines: Vec<serde_json::Value> =
        json.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect();
    let verdicts: Vec<&str> = lines.iter().filter_map(|line| line["verdict"].as_str()).collect();
    assert_eq!(verdicts, ["valid", "not_linearizable", "damaged"]);
    assert_eq!((&lines[3]["files"], &lines[3]["exit"]), (&3.into(), &10.into()));
}

#[test]
fn selected_keys_are_checked_and_a_missing_key_gets_suggestions() {
    let files = history_files();
    files.run("check bad.jsonl").exits(10);
    assert!(files.run("check bad.jsonl --key k1").exits(0).stdout.contains("2 operations on 1 key "));
    files.run("check bad.jsonl --key k1 --key k2").exits(10);
    let missing = files.run("check bad.jsonl --key k3").exits(2).reports_error("k3");
    assert!(missing.stderr.contains("hint: it has k1, k2"), "{}", missing.stderr);
    files.run("show bad.jsonl --key k3").exits(2).reports_error("k3");
}

#[test]
fn operations_must_match_the_model() {
    let files = history_files();
    files.run("check good.jsonl --model register").exits(0);
    files.run("check good.jsonl --model append").exits(3).reports_error("operation #1");
    files.run("check good.jsonl --model queue").exits(3).reports_error("good.jsonl");
    files.run("check good.jsonl --model queue -c serializable").exits(2).reports_error("queue");
    let unknown = files.run("check good.jsonl --model stack").exits(2);
    assert!(unknown.stderr.contains("cas-register"), "{}", unknown.stderr);
}

/// Lines of Jepsen's EDN: process, type, f, value.
fn edn(lines: &[(u32, &str, &str, &str)]) -> String {
    let lines = lines.iter().map(|(process, kind, f, value)| {
        format!("{{:process {process}, :type :{kind}, :f :{f}, :value {value}}}\n")
    });
    lines.collect()
}

#[test]
fn sets_counters_queues_locks_and_banks_come_from_jepsen() {
    let files = history_files();
    let check = |model: &str, lines: &[(u32, &str, &str, &str)], code: i32| {
        files.write("thing.edn", &edn(lines));
        files.run(&format!("check thing.edn --model {model}")).exits(code)
    };
    let op = |f: &'static str, argument: &'static str, result: &'static str| {
        [(0, "invoke", f, argument), (0, "ok", f, result)]
    };
    let two = |one: [(u32, &'static str, &'static str, &'static str); 2], other| [one, other].concat();
    check("set", &two(op("add", "3", "3"), op("read", "nil", "#{3}")), 0);
    check("set", &two(op("add", "3", "3"), op("read", "nil", "[]")), 10);
    check("counter", &two(op("add", "3", "3"), op("read", "nil", "3")), 0);
    check("counter", &two(op("add", "3", "3"), op("read", "nil", "4")), 10);
    check("queue", &two(op("enqueue", "3", "3"), op("dequeue", "nil", "3")), 0);
    let report = check("queue", &two(op("enqueue", "3", "3"), op("dequeue", "nil", "nil")), 10).stdout;
    assert!(report.contains("process 0 called :enqueue 3 at 0.000 s"), "{report}");
    check("lock", &two(op("acquire", "nil", "nil"), op("release", "nil", "nil")), 0);
    check("lock", &two(op("acquire", "nil", "7"), op("acquire", "nil", "8")), 10);
    let transfer = op("transfer", "{:from 0, :to 1, :amount 4}", "nil");
    check("bank=10,0", &two(transfer, op("read", "nil", "{0 6, 1 4}")), 0);
    check("bank=10,0", &two(transfer, op("read", "nil", "{0 6, 1 5}")), 10);
    // An `:info` operation may have taken effect, but a failed one has not.
    let crash = [(1, "invoke", "enqueue", "3"), (1, "info", "enqueue", "3")];
    check("queue", &[crash.as_slice(), &op("dequeue", "nil", "3")].concat(), 0);
    let failure = [(1, "invoke", "enqueue", "3"), (1, "fail", "enqueue", "3")];
    check("queue", &[failure.as_slice(), &op("dequeue", "nil", "3")].concat(), 10);
    check("queue", &op("push", "3", "3"), 3).reports_error("line 2");
    check("queue", &[(0, "ok", "enqueue", "3")], 3).reports_error("line 1");
    check("queue", &[], 3).reports_error("thing.edn");
}

#[test]
fn operations_are_shown_as_a_table() {
    let files = history_files();
    let failing = files.run("show bad.jsonl --failing").exits(0).stdout;
    for part in
        ["Stale read", "▶", "write c", "= b", "#5 cannot come next: it read \"b\", but the key holds \"c\""]
    {
        assert!(failing.contains(part), "`{part}` is not in:\n{failing}");
    }
    assert!(files.run("show good.jsonl --failing").exits(0).stdout.starts_with("Valid: "));
    let key = files.run("show good.jsonl --key k1").exits(0).stdout;
    assert_eq!(key.lines().count(), 3, "{key}");
    let around = files.run("show good.jsonl --around 3.2s --window 100ms").exits(0).stdout;
    assert!(around.lines().count() == 2 && around.contains("3.000 s"), "{around}");
    let json = files.run("show good.jsonl --key k2 --json").exits(0).stdout;
    assert_eq!(json.lines().count(), 3);
    assert!(files.run("show good.jsonl").exits(0).stdout.contains("k2 (3), k1 (2)"));
    assert!(files.run("show good.jsonl --key k2 --limit 1").exits(0).stdout.contains("… and 2 more"));
    files.run("show damaged.jsonl --failing").exits(3).reports_error("line ");
    files.run("show missing.jsonl --failing").exits(3).reports_error("missing.jsonl");
    assert!(files.run("show good.jsonl --around soon").exits(2).stderr.contains("--around"));
    files.run("show good.jsonl --failing --key k1").exits(2);
}

#[test]
fn a_long_value_is_shown_around_the_element_that_is_wrong() {
    let files = history_files();
    let op = |f: &str, argument: &str, result: &str| {
        let line =
            |kind, value| format!("{{:process 0, :type :{kind}, :f :{f}, :key \"k\", :value {value}}}\n");
        line("invoke", argument) + &line("ok", result)
    };
    let update = |f: &str, value: String| op(f, &value, &value);
    let appends = String::from_iter((10..90).map(|number| update("append", format!("\"w{number},\""))));
    let kept = String::from_iter((10..90).filter(|number| *number != 50).map(|number| format!("w{number},")));
    files.write("list.edn", &(appends + &op("read", "nil", &format!("{kept:?}"))));
    let adds = String::from_iter((0..1500).map(|number| update("add", number.to_string())));
    let all = String::from_iter((0..1500).map(|number| format!("{number} ")));
    files.write("set.edn", &(adds + &op("read", "nil", &format!("[{}]", all.replace("1400", "1400 7777")))));

    let list = files.run("show list.edn --failing").exits(0).stdout;
    assert!(list.starts_with("Lost update of k: "), "{list}");
    for part in ["…w49,w51,…", "it read a value without \"w50,\", but the key contains \"w50,\""] {
        assert!(list.contains(part), "`{part}` is not in:\n{list}");
    }
    files.run("report list.edn").exits(0);
    let page = files.read("report.html");
    assert!(page.contains("…w49,w51,…"));
    let set = files.run("show set.edn --model set-full --failing").exits(0).stdout;
    assert!(set.contains("… 7777 …"), "{set}");
}

/// A pipe can be read only once.
#[test]
fn a_history_is_checked_from_a_pipe() {
    let history =
        "{:process 0, :type :invoke, :f :read, :value nil}\n{:process 0, :type :ok, :f :read, :value nil}\n";
    for name in ["-", "/dev/stdin"] {
        let mut command = ordeal(["check", name]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        child.stdin.take().expect("a pipe").write_all(history.as_bytes()).expect("it reads");
        let output = child.wait_with_output().expect("it ends");
        let report = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success() && report.starts_with("valid: 1 operation"), "{name}: {report}");
    }
}

/// The hidden temporary file, which can be very large, must be removed.
#[test]
fn an_interrupted_conversion_leaves_no_partial_file() {
    let files = history_files();
    let dir = files.root();
    let pipe = dir.join("nobody-reads");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
    let mut command = ordeal(["convert", "--to", "ordeal"]);
    let child = command.arg(dir.join("good.jsonl")).arg(&pipe).env("TMPDIR", dir).spawn();
    let mut child = ChildGuard(child.expect("it starts"));
    let parts = || {
        let names = std::fs::read_dir(dir).expect("it is there").flatten().map(|entry| entry.file_name());
        names.filter(|name| name.to_string_lossy().ends_with(".part")).count()
    };
    wait_until("it waits for a reader", || parts() == 1);
    let pid = nix::unistd::Pid::from_raw(child.0.id().cast_signed());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).expect("it lives");
    assert_eq!(child.0.wait().expect("it ends").code(), Some(130));
    assert_eq!(parts(), 0);
}

#[test]
fn an_output_that_cannot_be_written_is_named() {
    let files = history_files();
    let mut command = ordeal(["convert", "good.jsonl", "nowhere/out.edn"]);
    let report = execute(command.current_dir(files.root())).exits(13).stderr;
    assert!(report.starts_with("error: nowhere/out.edn: cannot be written"), "{report}");
}
