//! The way from a finding to its fix: suspects, `shrink`, `export`, `replay` and `regress`, on a server with a known bug.

use serde_json::json;
use test_support::{Need, require};

use crate::support::example::Example;

/// With `gaps`, a failed write uses up the number of its record. The next start then refuses the log.
const SERVER: &str = r#"
import json, os, socketserver, sys, threading
data, lock, count = {}, threading.Lock(), 0
for line in open("log") if os.path.exists("log") else []:
    number, key, data[key] = json.loads(line)
    if number != count + 1:
        sys.exit(f"record {number} follows record {count}")
    count = number
log = os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
def answer(op):
    global count
    if op["f"] == "read":
        return {"type": "ok", "value": data.get(op["key"])}
    end = os.fstat(log).st_size
    try:
        os.write(log, json.dumps([count + 1, op["key"], op["value"]]).encode().ljust(4095) + b"\n")
    except OSError as error:
        os.ftruncate(log, end)
        count += sys.argv[1] == "gaps"
        return {"type": "fail", "error": error.strerror}
    count, data[op["key"]] = count + 1, op["value"]
    return {"type": "ok"}
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for op in map(json.loads, self.rfile):
            with lock:
                self.wfile.write(json.dumps({"id": op["id"], **answer(op)}).encode() + b"\n")
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", 4000), Handler).serve_forever()
"#;

const SYSTEM: &str = r#"
name = "store"
path = ["/usr/bin"]
workloads = ["register"]
ports = { client = 4000 }
client = { builtin = "json" }
fails_over = false
defaults = { nodes = 1, clients = 1, keys = 1, rate = 50 }
parameters = { numbers = ["gaps", "dense"] }
process = [{ command = ["python3", "-S", "{{ here }}/server.py", "{{ numbers }}"] }]
"#;

const FAULTS: &str = "set system system.toml\nset time 4s\n\
                      0.2 pause n1 for 0.1\n0.5 disk n1 full for 0.7\n1.6 pause n1 for 0.1\n2.6 kill n1 for 0.1\n";

fn store() -> Option<Example> {
    require(&[Need::SimulatedDisks, Need::Command("ls /usr/bin/python3")]).then(|| {
        let example = Example::empty();
        example.write("server.py", SERVER);
        example.write("system.toml", SYSTEM);
        example.write("faults", FAULTS);
        example
    })
}

#[test]
#[ignore = "long"]
fn a_failed_start_is_shrunk_and_exported_and_is_gone_after_a_fix_in_the_system_file() {
    let Some(example) = store() else { return };
    example.run("run --schedule faults").exits(12);
    let shown = example.run("show latest").stdout;
    assert!(shown.split_once("suspects").is_some_and(|(_, rest)| rest.contains("disk fault")), "{shown}");
    example.run("shrink latest").exits(0).stdout_has("2 of 4 faults are needed");
    let shrunk = example.read("ordeal-runs/latest/shrunk");
    assert!(shrunk.contains("disk n1 full") && shrunk.contains("kill n1"), "{shrunk}");
    example.run("export latest -o bug").exits(0);
    assert!(example.read("bug/data/n1/log").starts_with("[1, "));
    let saved = example.run("regress --save regressions").exits(0).stdout;
    assert!(example.read(saved.trim()).contains("set system ../system.toml\n"));

    let present = example.json("regress regressions --junit present.xml", 12);
    assert_eq!(present["findings"][0]["verdict"], "present", "{present}");
    example.run(&format!("show {}", present["findings"][0]["run"].as_str().unwrap())).stdout_has("follows");
    assert!(example.read("present.xml").contains("<failure"));

    example.edit("system.toml", "\"{{ numbers }}\"", "\"dense\"");
    let gone = example.run("replay latest --confidence 90").exits(0);
    gone.stderr_has("system.toml has changed").stdout_has("is gone");
    example.run("replay latest --confidence 90 --stored").exits(1);
    let gone = example.json("regress regressions --confidence 90 --junit gone.xml", 0);
    assert_eq!(gone["findings"][0]["verdict"], "gone", "{gone}");
    let xml = example.read("gone.xml");
    assert!(xml.contains("<testcase") && !xml.contains("<failure"), "{xml}");

    std::fs::remove_file(example.path("system.toml")).unwrap();
    example.run("replay latest --confidence 90").exits(1).stderr_has("system.toml is gone");
    example.write("moved.toml", SYSTEM);
    example.run("replay latest --times 1 --system moved.toml --set numbers=dense").exits(0);
}

#[test]
fn regress_refuses_what_it_cannot_test() {
    let example = Example::empty();
    example.run("regress").exits(3).reports_error("ordeal-runs");
    example.run("regress absent").exits(3).reports_error("absent");
    example.write("tests/notes.txt", "");
    example.run("regress tests").exits(3).reports_error("no schedules");
    example.write("tests/a.schedule", "");
    example.run("regress tests").exits(3).reports_error("a.schedule is empty");
    example.write("tests/a.schedule", "1 kil n1 for 1\n");
    example.run("regress tests").exits(3).reports_error("a.schedule: line 1");

    example.write("tests/a.schedule", "set system absent.toml\n1 kill n1 for 1\n");
    example.run("regress tests --junit absent/out.xml").exits(13).reports_error("--junit");
    let result = example.json("regress tests --junit out.xml", 11);
    assert_eq!(
        (&result["findings"][0]["id"], &result["findings"][0]["verdict"]),
        (&json!("a"), &json!("unknown"))
    );
    assert!(example.read("out.xml").contains("<error"));
}
