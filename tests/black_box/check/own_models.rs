//! The user's own model or checker on a history file.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use test_support::{Need, require};

use crate::support::example::Example;
use crate::{CommandOutput, ORDEAL, execute};

const PAGE: &str = include_str!("../../../docs/own-models.md");

/// A directory with the files of the manual. A block that is a file names it in a comment on its first line.
struct Manual(Example);

impl Manual {
    fn new() -> Option<Manual> {
        if !require(&[Need::Program("python3")]) {
            return None;
        }
        let example = Example::empty();
        for (language, comment) in [("python", "# "), ("clojure", "; ")] {
            for block in blocks(language) {
                example.write(block.lines().next().unwrap().strip_prefix(comment).unwrap(), block);
            }
        }
        Some(Manual(example))
    }

    fn run(&self, line: &str) -> CommandOutput {
        execute(self.0.command(line).env("PYTHONDONTWRITEBYTECODE", "1"))
    }

    #[track_caller]
    fn json(&self, line: &str, code: i32) -> Value {
        crate::json(&self.run(&format!("{line} --json")).exits(code).stdout)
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

    /// Writes operations that follow each other, each given as its fields, its argument, its outcome and its result.
    fn write_entries(&self, file: &str, operations: &[[&str; 4]]) {
        let mut text = String::new();
        for [fields, argument, outcome, result] in operations {
            text += &format!("{{:process 0, :type :invoke, {fields}, :value {argument}}}\n");
            text += &format!("{{:process 0, :type :{outcome}, {fields}, :value {result}}}\n");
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
        shell.args(["-c", line]).current_dir(&manual.0.0).env("PATH", &path);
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
        let culprit = rows.lines().map(crate::json).find(|row| row["named"] == true).unwrap();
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
fn any_value_survives_the_way_to_a_model_and_back() {
    let Some(manual) = Manual::new() else { return };
    let long = "9".repeat(5_000);
    // Each value as EDN, and as Python's `ascii` prints it.
    let values = [
        ["nil", "None"],
        ["false", "False"],
        ["-340282366920938463463374607431768211457", "-340282366920938463463374607431768211457"],
        [&long, &long],
        ["0.30000000000000004", "0.30000000000000004"],
        ["1e300", "1e+300"],
        ["1/3", "'1/3'"],
        [r#""\"\\\r\n\u0000é😀""#, r#"'"\\\r\n\x00\xe9\U0001f600'"#],
        ["{:b [1 :x], :a {}}", "{'b': [1, 'x'], 'a': {}}"],
        ["#{[3 10] [3 9]}", "[[3, 9], [3, 10]]"],
        ["#{12.25 3.5 7}", "[3.5, 7, 12.25]"],
    ];
    let model = "class Cell:\n    value = None\n    def store(self, value): self.value = value\n    \
                 def load(self): return self.value\n    def show(self): return ascii(self.value)\n";
    manual.0.write("cell.py", model);
    let shown = values.map(|[_, python]| json!(python).to_string());
    let mut operations = Vec::new();
    for ([value, _], shown) in values.iter().zip(&shown) {
        operations.extend([["store", value, "nil"], ["load", "nil", value], ["show", "nil", shown]]);
    }
    manual.write_history("h.edn", &operations);
    manual.run("check h.edn --model cell.py:Cell").exits(0);

    let [old, new] = ["2125938271203981293812938129381290001", "2125938271203981293812938129381290002"];
    manual.write_history("h.edn", &[["store", old, "nil"], ["store", new, "nil"], ["load", "nil", old]]);
    manual.run("check h.edn --model cell.py:Cell").exits(10);
    manual.write_history("h.edn", &[["take", "nil", old], ["take", "nil", new]]);
    manual.run("check h.edn --checker once.py:check").exits(0);
}

#[test]
fn a_read_keeps_its_argument_and_a_dict_its_order() {
    let Some(manual) = Manual::new() else { return };
    let model = "class Fifo:\n    def __init__(self): self.items = {}\n    \
                 def add(self, name): self.items[name] = name\n    def get(self, name): return self.items[name]\n    \
                 def read(self): return next(iter(self.items))\n";
    manual.0.write("fifo.py", model);
    for (first, code) in [(":b", 0), (":a", 10)] {
        // Some tools copy the result of a read into its invocation.
        let operations =
            [["add", ":b", ":b"], ["add", ":a", ":a"], ["get", ":a", ":a"], ["read", first, first]];
        manual.write_history("h.edn", &operations);
        manual.run("check h.edn --model fifo.py:Fifo").exits(code);
    }
}

#[test]
fn a_step_sees_times_and_other_fields() {
    let Some(manual) = Manual::new() else { return };
    for (time, code) in [(150, 0), (149, 10)] {
        let history = format!(
            "{{:process 0, :type :invoke, :f :acquire, :ttl 50, :time 100}}
             {{:process 0, :type :ok, :f :acquire, :time 110}}
             {{:process 1, :type :invoke, :f :acquire, :time 120}}
             {{:process 1, :type :ok, :f :acquire, :ttl 50, :time {time}}}"
        );
        manual.0.write("h.edn", &history);
        manual.run("check h.edn --model lease.py:Lease").exits(code);
    }
    let reason = "does not allow #1: the lease has not expired";
    assert!(manual.run("check h.edn --model lease.py:Lease").stdout.contains(reason));
    let shown = manual.run("show h.edn --model lease.py:Lease --failing").stdout;
    assert!(Vec::from_iter(shown.split_whitespace()).join(" ").contains(reason), "{shown}");
    manual.run("report h.edn --model lease.py:Lease");
    assert!(manual.0.read("report.html").contains(reason));
}

#[test]
fn a_class_attribute_does_not_leak_between_keys() {
    let Some(manual) = Manual::new() else { return };
    for (owner, key, code) in [("self", "a", 0), ("self", "b", 10), ("Log", "b", 13)] {
        let model = format!(
            "class Log:\n    NAMES = {{1, 2}}\n    written = []\n    \
             def write(self, value): {owner}.written.append(value)\n    def read(self): return {owner}.written\n"
        );
        manual.0.write("log.py", &model);
        let read = format!(":f :read, :key :{key}");
        manual.write_entries("h.edn", &[[":f :write, :key :a", "1", "ok", "1"], [&read, "nil", "ok", "[1]"]]);
        manual.run("check h.edn --model log.py:Log").exits(code);
    }
}

#[test]
fn a_history_that_no_state_could_contradict_is_unknown() {
    let Some(manual) = Manual::new() else { return };
    let put = [":f :put", r#""a""#, "ok", r#""a""#];
    for (outcome, code) in [("fail", 11), ("info", 11), ("ok", 0)] {
        manual.write_entries("h.edn", &[put, put, [":f :get", "nil", outcome, r#""a""#]]);
        manual.run("check h.edn --model kv.py:KeyValue").exits(code);
    }
    // No operation has a result, but a third one would be refused.
    manual.0.write("two.py", "def step(op, state=2):\n    yield from [state - 1] * (state > 0)\n");
    manual.write_history("h.edn", &[["acquire", "nil", "nil"]]);
    manual.run("check h.edn --model two.py:step").exits(0);
}

#[test]
fn an_error_in_a_wrong_order_is_no_crash() {
    let Some(manual) = Manual::new() else { return };
    let class = "class Stack:\n    def __init__(self): self.items = []\n    \
                 def push(self, item): self.items.append(item)\n    def pop(self): return self.items.pop()\n";
    let script = r#"import json, sys
for ask in map(json.loads, sys.stdin):
    if ask["type"] == "init": reply = {"state": []}
    elif ask["f"] == "push": reply = {"state": ask["state"] + [ask["value"]]}
    else: reply = {"state": ask["state"][:-1], "result": ask["state"][-1]}
    print(json.dumps(reply), flush=True)
"#;
    manual.0.write("stack.py", class);
    manual.0.write("script.py", script);
    let overlapping = "{:process 0, :type :invoke, :f :pop} {:process 1, :type :invoke, :f :push, :value 8}
                       {:process 0, :type :ok, :f :pop, :value 8} {:process 1, :type :ok, :f :push, :value 8}";
    manual.0.write("overlapping.edn", overlapping);
    manual.write_history("wrong.edn", &[["push", "8", "8"], ["pop", "nil", "9"]]);
    manual.write_history("empty.edn", &[["pop", "nil", "8"]]);
    for model in ["stack.py:Stack", "script.py"] {
        manual.run(&format!("check overlapping.edn --model {model}")).exits(0);
        manual.run(&format!("check wrong.edn --model {model}")).exits(10);
        let output = manual.run(&format!("check empty.edn --model {model}")).exits(13);
        output.stderr_has("IndexError").stderr_has("ordeal.Failed");
    }
}

#[test]
fn a_model_need_not_describe_a_cas_that_fails() {
    let Some(manual) = Manual::new() else { return };
    let class = "import ordeal\nclass Cell:\n    value = 0\n    def cas(self, change):\n        \
                 if self.value != change[0]: raise ordeal.Failed\n        self.value = change[1]\n\
                 def step(op, state=0):\n    if state == op.value[0]: yield op.value[1]\n";
    manual.0.write("cell.py", class);
    for (expected, code) in [(0, 0), (1, 10)] {
        let lines =
            [":invoke\t:cas\t[0 1]", ":ok\t:cas\t[0 1]", ":invoke\t:cas\t[E 2]", ":fail\t:cas\t[E 2]"];
        let log = lines.map(|line| format!("INFO  jepsen.util - 0\t{line}\n")).concat();
        manual.0.write("h.log", &log.replace('E', &expected.to_string()));
        for model in ["Cell", "step"] {
            manual.run(&format!("check h.log --model cell.py:{model} --independent no")).exits(code);
        }
    }
}

#[test]
fn an_operation_without_a_key_joins_the_keys() {
    let Some(manual) = Manual::new() else { return };
    let one_key = manual.0.read("kv.py") + "\n    def clear(self):\n        self.text = ''\n";
    manual.0.write("kv.py", &one_key);
    let puts = [[":f :put, :key :a", ":x", "ok", ":x"], [":f :put, :key :b", ":y", "ok", ":y"]];
    let get = |result| [":f :get, :key :a", "nil", "ok", result];
    let clear = |outcome| [":f :clear", "nil", outcome, "nil"];
    let count = |result| [":f :count", "nil", "ok", result];
    for (rest, model, code) in [
        ([get(":x"), clear("ok"), get(r#""""#)], "kv.py:KeyValue", 0),
        ([get(":x"), clear("ok"), get(":x")], "kv.py:KeyValue", 10),
        ([get(":x"), clear("ok"), get(":x")], "kv.py:KeyValue --key :a", 2),
        ([get(":x"), clear("fail"), get(":x")], "kv.py:KeyValue", 0),
        ([get(":y"), get(":y"), get(":y")], "kv.py:KeyValue --independent no", 0),
        ([count("2"), get(":x"), count("2")], "table.py:Table", 0),
        ([count("2"), get(":x"), count("1")], "table.py:Table", 10),
    ] {
        manual.write_entries("h.edn", &[&puts[..], &rest].concat());
        manual.run(&format!("check h.edn --model {model}")).exits(code);
    }
}

#[test]
fn a_built_in_model_does_not_pass_over_an_operation_without_a_key() {
    let Some(manual) = Manual::new() else { return };
    for (drain, code) in [(":f :drain", 11), (":f :drain, :key :b", 0)] {
        let enqueue = [":f :enqueue, :key :a", "1", "ok", "1"];
        let dequeue = [":f :dequeue, :key :a", "nil", "ok", "1"];
        manual.write_entries("h.edn", &[enqueue, [drain, "nil", "ok", "[]"], dequeue]);
        manual.run("check h.edn --model queue").exits(code);
    }
}

#[test]
fn the_key_value_model_does_not_pass_over_an_operation_without_a_key() {
    let Some(manual) = Manual::new() else { return };
    let write = [":f :write, :key :a", "1", "ok", "1"];
    let read = [":f :read, :key :a", "nil", "ok", "1"];
    for (key, outcome, code) in [("", "ok", 11), ("", "fail", 0), (", :key :b", "ok", 0)] {
        let delete = format!(":f :delete{key}");
        let other_read = format!(":f :read{key}");
        let others = [[&delete, "nil", outcome, "nil"], [&other_read, "nil", outcome, "nil"]];
        manual.write_entries("h.edn", &[write, others[0], others[1], read]);
        for options in ["", "--model register", "-c sequential", "--key :a"] {
            let output = manual.run(format!("check h.edn {options}").trim_end()).exits(code);
            assert_eq!(output.stdout.contains("#1 has no key"), code == 11, "{options}: {}", output.stdout);
        }
    }
    manual.write_history(
        "pairs.edn",
        &[["write", "[7 1]", "[7 1]"], ["write", "2", "2"], ["read", "[7 nil]", "[7 1]"]],
    );
    manual.run("check pairs.edn").exits(11);
    manual.run("convert pairs.edn pairs.jsonl").exits(3).stderr_has("has no key");

    // Ordeal itself writes the key `register` as no key.
    manual.write_entries("named.edn", &[write, [":f :write, :key :register", "2", "ok", "2"], read]);
    manual.run("convert named.edn written.edn").exits(0);
    manual.run("check written.edn").exits(0);
}

#[test]
fn a_model_of_rules_does_not_pass_over_an_operation_without_a_key() {
    let Some(manual) = Manual::new() else { return };
    for (other, code) in [(":f :read", 11), (":f :read, :key :b", 0)] {
        let add = [":f :add, :key :a", "1", "ok", "1"];
        manual.write_entries(
            "h.edn",
            &[add, [other, "nil", "ok", "[]"], [":f :read, :key :a", "nil", "ok", "[1]"]],
        );
        manual.run("check h.edn --model set-full").exits(code);
    }
}

#[test]
fn a_model_says_how_to_partition() {
    let Some(manual) = Manual::new() else { return };
    for (balance, code) in [("7", 0), ("10", 10)] {
        let operations = [
            [":f :transfer", "[:a :b 3]", "ok", "[:a :b 3]"],
            [":f :transfer", "[:c :d 1]", "ok", "[:c :d 1]"],
            [":f :balance", ":a", "ok", balance],
        ];
        manual.write_entries("h.edn", &operations);
        let result = manual.json("check h.edn --model bank.py:Bank", code);
        assert!(code != 0 || result.to_string().contains("on 2 objects"), "{result}");
    }
}

#[test]
fn timeouts_do_not_multiply_the_requests() {
    let Some(manual) = Manual::new() else { return };
    let script = r#"import json, sys
for ask in map(json.loads, sys.stdin):
    if ask["type"] == "init": reply = {"state": None}
    elif ask["f"] == "write": reply = {"state": ask["value"]}
    else: reply = {"state": ask["state"], "result": ask["state"]}
    with open("requests", "a") as log: log.write(".")
    print(json.dumps(reply), flush=True)
"#;
    manual.0.write("register.py", script);
    // Every tenth write times out, and every other one of those takes effect.
    let mut text = String::new();
    let mut current = 0;
    for value in 0..1_000 {
        let outcome = if value % 10 == 5 { "info" } else { "ok" };
        if value % 20 != 5 {
            current = value;
        }
        text += &format!(
            "{{:process {value}, :type :invoke, :f :write, :value {value}}}
             {{:process {value}, :type :{outcome}, :f :write, :value {value}}}
             {{:process 5000, :type :invoke, :f :read}} {{:process 5000, :type :ok, :f :read, :value {current}}}\n"
        );
    }
    manual.0.write("h.edn", &text);
    manual.run("check h.edn --model register.py --timeout 10m").exits(0);
    let requests = manual.0.read("requests").len();
    assert!(requests < 3_000, "{requests} requests for 2,000 operations");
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
        command.env("PYTHONDONTWRITEBYTECODE", "1");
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

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_short_model_gives_porcupines_verdicts_with_fifty_clients() {
        let Some(manual) = Manual::new() else { return };
        manual.check_public_histories(&[("c50-ok", 0), ("c50-bad", 10)]);
    }
}
