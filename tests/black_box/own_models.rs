//! The user's own model or checker on a history file.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use test_support::{Need, require};

use super::example::Example;
use super::{CommandOutput, ORDEAL, execute};

const PAGE: &str = include_str!("../../docs/own-models.md");
const MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python");

/// A directory with the files of the manual. A block that is a file names it in a comment on its first line.
struct Manual(Example);

impl Manual {
    fn new() -> Option<Manual> {
        if !require(&[Need::Program("python3")]) {
            return None;
        }
        let example = Example(tempfile::tempdir().unwrap());
        for (language, comment) in [("python", "# "), ("clojure", "; ")] {
            for block in blocks(language) {
                example.write(block.lines().next().unwrap().strip_prefix(comment).unwrap(), block);
            }
        }
        Some(Manual(example))
    }

    fn run(&self, line: &str) -> CommandOutput {
        execute(self.0.command(line).env("PYTHONPATH", MODULES))
    }

    #[track_caller]
    fn json(&self, line: &str, code: i32) -> Value {
        super::json(&self.run(&format!("{line} --json")).exits(code).stdout)
    }

    /// Writes operations that follow each other, each given as its function, its argument and its result.
    fn write_history(&self, file: &str, operations: &[[&str; 3]]) {
        let mut text = String::new();
        for [f, argument, result] in operations {
            text += &format!("{{:process 0, :type :invoke, :f :{f}, :value {argument}}}\n");
            text += &format!("{{:process 0, :type :ok, :f :{f}, :value {result}}}\n");
        }
        self.0.write(file, &text);
    }

    /// Checks Porcupine's key-value histories with the manual's model.
    fn check_public_histories(&self, cases: &[(&str, i32)]) {
        let Some(corpus) = std::env::var_os("ORDEAL_PEER_CORPUS").map(PathBuf::from) else {
            return test_support::skip_without_corpus("ORDEAL_PEER_CORPUS is not set");
        };
        for (name, code) in cases {
            let file = corpus.join(format!("porcupine/test_data/kv/{name}.txt"));
            let result =
                self.json(&format!("check {} --model kv.py:KeyValue --timeout 20m", file.display()), *code);
            let length = result["counterexample"].as_array().map_or(0, Vec::len);
            assert!(if *code == 0 { length == 0 } else { (2..=6).contains(&length) }, "{name}: {result}");
        }
    }
}

fn blocks(language: &str) -> Vec<&'static str> {
    let start = format!("```{language}\n");
    PAGE.split(&start).skip(1).map(|rest| rest.split_once("```").unwrap().0).collect()
}

#[test]
fn the_manual_works_as_written() {
    let Some(manual) = Manual::new() else { return };
    assert!(manual.0.read("kv.py").lines().count() <= 20);
    let mut path = Path::new(ORDEAL).parent().unwrap().as_os_str().to_owned();
    path.extend([":".into(), std::ffi::OsString::from(test_support::path_without_python_shim())]);
    let mut printed = String::new();
    for line in blocks("sh").into_iter().flat_map(str::lines) {
        let code = line.split_once("# exits with ").map_or(0, |(_, code)| code.parse().unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).current_dir(&manual.0.0).env("PATH", &path).env("PYTHONPATH", MODULES);
        printed += &execute(&mut shell).exits(code).stdout;
    }
    assert!(printed.contains(blocks("text")[0]), "{printed}");
    assert!(manual.0.read("report.html").contains("Counterexample: operation #2"));
}

#[test]
fn keys_are_checked_apart_in_each_format() {
    let Some(manual) = Manual::new() else { return };
    let mut operations =
        vec![["put", "[7 1]", "[7 1]"], ["put", "[8 2]", "[8 2]"], ["size", "[7 nil]", "[7 1]"]];
    manual.write_history("good.edn", &operations);
    operations.extend([["take", "[8 nil]", "[8 2]"], ["take", "[8 nil]", "[8 2]"]]);
    manual.write_history("bad.edn", &operations);
    assert_eq!(manual.json("check good.edn --model bag.py:step", 0)["keys"], 2);
    manual.run("convert bad.edn bad.json").exits(0);
    for file in ["bad.edn", "bad.json"] {
        assert_eq!(
            manual.json(&format!("check {file} --model bag.py:step"), 10)["counterexample"],
            json!([4, 3])
        );
        manual.run(&format!("check {file} --model bag.py:step --key 7")).exits(0);
        assert_eq!(
            manual.json(&format!("check {file} --checker once.py:check"), 10)["counterexample"],
            json!([4, 3])
        );
    }

    // Ordeal's formats have their own names for the functions.
    manual.0.write("own.py", &manual.0.read("kv.py").replace("get", "read").replace("put", "write"));
    for file in ["kv.jsonl", "kv.ohb"] {
        manual.run(&format!("convert kv.edn {file}")).exits(0);
        let rows =
            manual.run(&format!("show {file} --model own.py:KeyValue --failing --json")).exits(0).stdout;
        let culprit = rows.lines().map(super::json).find(|row| row["named"] == true).unwrap();
        assert_eq!(culprit["operation"], 2, "{rows}");
    }
}

#[test]
fn a_step_may_leave_several_states_and_see_its_process() {
    let Some(manual) = Manual::new() else { return };
    let model = "def step(op, state=0, process=None):\n    assert process == 0\n    \
                 yield from [state + 1, state + 2] if op.f == 'add' else [state] * (not op.ok or op.result == state)\n";
    manual.0.write("dice.py", model);
    for (total, code) in [("1", 10), ("2", 0), ("4", 0), ("5", 10)] {
        manual
            .write_history("h.edn", &[["add", "nil", "nil"], ["add", "nil", "nil"], ["read", "nil", total]]);
        manual.run("check h.edn --model dice.py:step").exits(code);
    }
}

#[test]
fn a_broken_program_gives_no_verdict() {
    let Some(manual) = Manual::new() else { return };
    let script = |reply: &str| {
        format!(
            "import sys\ninput()\nprint('{{\"state\": 0}}', flush=True)\nfor _ in sys.stdin: print('{reply}', flush=True)"
        )
    };
    for (flag, code, expected) in [
        ("--model m.py", script(r#"{"states": 1}"#), "`states` is not a list"),
        ("--model m.py", script(r#"{"state": 1, "states": []}"#), "either"),
        (
            "--model m.py",
            "print('{\"state\": 0, \"sees\": [\"time\"]}')".to_owned(),
            "unknown variant `time`",
        ),
        ("--model m.py", "import time; time.sleep(600)".to_owned(), "did not reply"),
        ("--model m.py", "class Model: pass".to_owned(), "m.py:NAME"),
        ("--model m.py:step", "def step(op, state=0): return [state]".to_owned(), "does not yield"),
        ("--model m.py:step", "def step(op, state=0): yield 1 / 0".to_owned(), "ZeroDivisionError"),
        ("--checker m.py", r#"print('{"valid": false, "operations": [99]}')"#.to_owned(), "#99"),
    ] {
        manual.0.write("m.py", &code);
        let timeout = if code.contains("sleep") { "6s" } else { "60s" };
        let mut command = manual.0.command(&format!("check bag.edn {flag} --timeout {timeout}"));
        command.env("PYTHONPATH", MODULES).env("PYTHONDONTWRITEBYTECODE", "1");
        execute(&mut command).exits(13).stderr_has(expected);
    }
    manual.run("check bag.edn --model absent.py:step").exits(2).reports_error("absent.py");
    manual.run("check bag.edn --model bag.py:step --initial 1").exits(2).reports_error("--initial");
    manual.run("check bag.edn --model bag.py:step -c durable").exits(2).reports_error("--consistency-models");
}

#[test]
fn a_short_model_gives_porcupines_verdicts() {
    let Some(manual) = Manual::new() else { return };
    manual.check_public_histories(&[("c01-ok", 0), ("c01-bad", 10), ("c10-ok", 0), ("c10-bad", 10)]);
}

#[test]
#[ignore = "long"]
fn slow_a_short_model_gives_porcupines_verdicts_with_fifty_clients() {
    let Some(manual) = Manual::new() else { return };
    manual.check_public_histories(&[("c50-ok", 0), ("c50-bad", 10)]);
}
