//! Each command quotes the times, the clients and the lines of a table as its files have them.

use crate::support::example::Example;
use crate::{execute, json};

const BOTH: &str = "a.csv --with b.csv";

/// Both files have a client 1, and the operations of `alice` overlap. Her first read is stale.
fn logs() -> Example {
    let example = Example::empty();
    let header = "client,op,key,value,start,end,status\n";
    example.write(
        "a.csv",
        &format!("{header}1,put,x,a,10,20,ok\nalice,get,x,a,50,60,ok\nalice,get,y,,55,70,ok\n"),
    );
    example.write("b.csv", &format!("{header}1,put,x,b,30,40,ok\n1,put,x,c,42,44,fail\n"));
    example
}

#[test]
fn check_quotes_the_files() {
    let example = logs();
    let text = example.run(&format!("check {BOTH}")).exits(10).stdout;
    for expected in
        ["#3 is line 3 of a.csv", "to client 1 of b.csv at 40,", "by alice at 60:", "10 time units"]
    {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let result = example.json(&format!("check {BOTH}"), 10);
    assert_eq!(result["origins"]["operations"]["1"], json(r#"{"invoked":2,"completed":2,"file":"b.csv"}"#));
}

#[test]
fn a_model_of_ones_own_quotes_the_files() {
    let example = logs();
    let model = "class Store:\n    def __init__(self):\n        self.text = None\n    def get(self):\n        return self.text\n    \
                 def put(self, value):\n        self.text = value\n";
    example.write("model.py", model);
    let mut command = example.command(&format!("check {BOTH} --model model.py:Store --json"));
    let result = json(&execute(command.env("PYTHONDONTWRITEBYTECODE", "1")).exits(10).stdout);
    assert!(result["sentence"].as_str().unwrap().contains("#3 (alice at 50)"), "{result}");
    assert_eq!(result["counts"]["failed"], 1);
}

#[test]
fn show_selects_by_the_times_and_names_that_it_prints() {
    let example = logs();
    let listed = |flags: &str| {
        let lines = example.run(&format!("show {BOTH} --json {flags}")).exits(0).stdout;
        Vec::from_iter(lines.lines().map(|line| json(line)["at"].as_str().unwrap().to_owned()))
    };
    assert_eq!(listed("--where client:alice"), ["50", "55"]);
    assert_eq!(listed("--where client:1"), ["10", "30", "42"]);
    assert_eq!(listed("--where time:44..50"), ["42", "50"]);
    assert_eq!(listed("--around 35"), ["30"]);
    assert_eq!(listed("--around 65 --window 10"), ["50", "55"]);
    assert_eq!(example.json(&format!("show {BOTH}"), 0)["clients"], 3);
}

#[test]
fn the_report_quotes_the_files() {
    let page = logs().run(&format!("report {BOTH} -o -")).exits(0).stdout;
    for expected in ["<td>1 of b.csv</td><td>30</td><td>40</td>", "line 3 of a.csv"] {
        assert!(page.contains(expected), "{expected}");
    }
}
