//! Tables, the logs of single clients and pipes, through the commands that read histories.

use std::io::Write;
use std::process::Stdio;

use crate::support::example::Example;
use crate::{ChildGuard, execute, json, ordeal};

const HEADER: &str = "client,op,key,value,start,end\n";
const READER: &str = "1,put,x,a,1735689600.1,1735689600.2\n1,get,x,a,1735689600.5,1735689600.6\n";
const WRITER: &str = "2,put,x,b,1735689600.3,1735689600.4\n";

fn logs() -> Example {
    let example = Example::empty();
    example.write("a.csv", &format!("{HEADER}{READER}"));
    example.write("b.csv", &format!("{HEADER}{WRITER}"));
    example
}

#[test]
fn the_logs_of_clients_are_one_history_in_every_command() {
    let example = logs();
    example.run("check a.csv b.csv").exits(10).stderr_has("--separately");
    assert!(example.run("check a.csv b.csv --separately").exits(11).stdout.contains("2 files: 1 valid"));
    let shown = example.run("show a.csv --failing --json --with b.csv").exits(0).stdout;
    assert!(shown.lines().any(|line| json(line)["invoked_ns"] == 1_735_689_600_500_000_000_u64), "{shown}");
    assert!(example.run("report a.csv -o - --with b.csv").exits(0).stdout.contains("stale read"));
    for copy in ["all.edn", "all.jsonl"] {
        example.run(&format!("convert a.csv {copy} --with b.csv")).exits(0);
        example.run(&format!("check {copy}")).exits(10);
    }
    example.run("check a.csv --with missing.csv").exits(3).reports_error("missing.csv");

    example.edit("b.csv", "2,put,x,b", "1,put,x,b");
    example.edit("b.csv", "\n1", "\n1,get,x,,1735689600.0,1735689600.05\n1");
    assert_eq!(proposed(&example, "check a.csv b.csv"), "check a.csv --with b.csv");
    example.run("check a.csv --with b.csv").exits(10);
}

/// Returns the arguments of the first command that a refusal prints.
fn proposed(example: &Example, arguments: &str) -> String {
    let refusal = example.run(arguments).exits(3);
    assert_eq!(refusal.stdout, "");
    let (_, command) = refusal.stderr.split_once("run: ordeal ").expect(&refusal.stderr);
    command.lines().next().expect("a command").to_owned()
}

#[test]
fn a_doubt_is_settled_by_the_command_that_it_prints() {
    let example = Example::empty();
    example.write(
        "odd.csv",
        "what,value,a,b,status,ttl\nput,1,10,20,SAVED,5\nput,2,30,40,SAVED,5\nget,1,50,60,SAVED,\n",
    );
    let command = proposed(&example, "check odd.csv --columns call=a,return=b");
    let mapping = example.json(&command, 10)["mapping"].to_string();
    assert!(mapping.contains("op=what") && mapping.contains("ok: SAVED"), "{mapping}");
    assert!(example.run(&command).exits(10).stdout.starts_with("  read as: "));
    for other in ["show odd.csv", "report odd.csv -o -", "convert odd.csv odd.edn"] {
        example.run(&proposed(&example, &format!("{other} --columns call=a,return=b"))).exits(0);
    }
}

#[test]
fn a_file_that_is_named_twice_counts_once() {
    let example = Example::empty();
    example.write("a.csv", &format!("{HEADER}1,append,x,a,1,2\n"));
    example.write("b.csv", &format!("{HEADER}2,get,x,a,3,4\n"));
    example.run("check a.csv --with ./a.csv b.csv b.csv").exits(0);
}

#[test]
fn a_model_of_ones_own_checks_porcupines_operations() {
    let example = logs();
    let model = "class Store:\n    def __init__(self):\n        self.text = ''\n    def get(self):\n        return self.text\n    \
                 def put(self, value):\n        self.text = value\n";
    example.write("model.py", model);
    let history = r#"[{"ClientId":0,"Input":{"Op":"put","Key":"x","Value":"1"},"Call":100,"Output":{"Value":""},"Return":200},
        {"ClientId":1,"Input":{"Op":"get","Key":"x","Value":""},"Call":300,"Output":{"Value":"@"},"Return":400}]"#;
    for (value, code) in [("1", 0), ("", 10)] {
        example.write("history.json", &history.replace('@', value));
        example.run("check history.json").exits(code);
        let mut command = example.command("check history.json --model model.py:Store");
        execute(command.env("PYTHONDONTWRITEBYTECODE", "1")).exits(code);
    }
}

/// No order of lines shows that each read touches the other client's write, and follows its own client's.
#[test]
fn a_conversion_warns_if_lines_cannot_show_equal_times() {
    let example = logs();
    example.write("ties.csv", &format!("{HEADER}1,put,x,a,1,2\n2,put,y,a,1,2\n1,get,y,,2,4\n2,get,x,,2,4\n"));
    example.run("check ties.csv").exits(0);
    example.run("convert ties.csv ties.edn").exits(0).stderr_has("equal times");
    assert!(!example.run("convert a.csv a.edn").exits(0).stderr.contains("warning"));
}

#[test]
fn columns_are_named_with_one_flag() {
    let example = logs();
    example.write("odd.csv", &format!("who,what,key,value,a,b\n{READER}{WRITER}"));
    example.run("check odd.csv --format csv").exits(3).stderr_has("--columns");
    example.run("check odd.csv --columns client=who,op=what,call=a,return=b").exits(10);
    example.run("check odd.csv --columns clint=who").exits(2).stderr_has("client");
}

#[test]
fn the_documented_table_has_a_stale_read() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/formats.md")).unwrap();
    let example = logs();
    example.write("table.csv", page.split("```csv\n").nth(1).unwrap().split("```").next().unwrap());
    assert_eq!(example.json("check table.csv", 10)["anomalies"][0]["kind"], "stale read");
}

#[test]
fn the_documented_doubts_are_those_that_are_printed() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/formats.md")).unwrap();
    let block = |start: &str| page.rsplit(start).next().unwrap().split("```").next().unwrap();
    let example = Example::empty();
    example.write("won.csv", block("```csv\n"));
    assert_eq!(example.run("check won.csv").exits(3).stderr, block("$ ordeal check won.csv\n"));
    example.run(&proposed(&example, "check won.csv")).exits(0);
}

/// The test holds the pipe open, so only the time limit can end the command.
#[test]
fn the_time_limit_ends_a_pipe_that_stays_open() {
    for is_silent in [true, false] {
        let mut command = ordeal(["check", "-", "--timeout", "100ms"]);
        let mut child = ChildGuard(command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
        let mut pipe = child.0.stdin.take().unwrap();
        while !is_silent && pipe.write_all(&[b'\n'; 4096]).is_ok() {}
        assert_eq!(child.0.wait().unwrap().code(), Some(11));
    }
}
