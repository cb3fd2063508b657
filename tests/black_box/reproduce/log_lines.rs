//! The log lines of a diagnosis are chosen by contrast: with a node's own past, and with runs that passed.

use serde_json::{Value, json};

use crate::support::example::Example;

/// One register store. A run is sound while the file `passes` has a number above 0, which it lowers. Otherwise the server
/// says so in plain words at its start, and later makes a value up. After a restart, it never serves.
const SERVER: &str = r#"
import json, os, pathlib, socketserver, sys, threading, time
ip, passes = sys.argv[1], pathlib.Path(sys.argv[2])
is_restart = os.path.exists("started")
open("started", "w").close()
left = int(passes.read_text())
passes.write_text(str(left - 1))
print("WARNING: TLS is not configured")
if left <= 0:
    print("INFO using the <b>fast</b> path")
def complain():
    while True:
        time.sleep(0.5)
        print("vote rejected: this node is not in the configuration")
if is_restart:
    threading.Thread(target=complain, daemon=True).start()
lock, values, reads = threading.Lock(), {}, 0
def answer(op):
    global reads
    if is_restart:
        return {"type": "fail", "error": "no leader"}
    if op["f"] != "read":
        values[op["key"]] = op["value"]
        return {}
    reads += 1
    if reads == 20:
        print("WARN truncating the log")
    return {"value": "made up" if left <= 0 and reads > 20 else values.get(op["key"])}
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            op = json.loads(line)
            with lock:
                reply = {"id": op["id"], "type": "ok", **answer(op)}
            self.wfile.write(json.dumps(reply).encode() + b"\n")
socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer.request_queue_size = 64
socketserver.ThreadingTCPServer((ip, 4000), Handler).serve_forever()
"#;

const SYSTEM: &str = r#"
name = "store"
workloads = ["register"]
ports = { client = 4000 }
client = { builtin = "json" }
fails_over = false
start_timeout = "30s"
defaults = { nodes = 1, clients = 3, rate = 200 }
process = [{ command = ["python3", "-u", "{{ here }}/server.py", "{{ ip }}", "PASSES"] }]
"#;

const CAUSE: &str = "INFO using the <b>fast</b> path";

fn system(passes: u32, fault: &str) -> Option<Example> {
    let example = Example::needing("system.toml")?;
    let counter = example.path("passes");
    example.write("system.toml", &SYSTEM.replace("PASSES", counter.to_str().unwrap()));
    example.write("server.py", SERVER);
    example.write("passes", &passes.to_string());
    let settings = "set system system.toml\nset strategy aimed\nset time 1s\nset audit false";
    example.write("faults", &format!("{settings}\n0 on answer 100: {fault} for 0.05\n"));
    Some(example)
}

fn runs(failing: u32, passing: u32) -> Value {
    json!({"failing": failing, "failing_with": failing, "passing": passing, "passing_with": 0})
}

#[test]
#[ignore = "long"]
fn a_stuck_node_is_explained_by_the_line_that_it_repeats() {
    let Some(example) = system(100, "kill n1") else { return };
    let line = "this node is not in the configuration";
    let brief = example.run("run --schedule faults").exits(12).stdout;
    assert!(brief.contains(line), "{brief}");
    let shown = example.run("show").exits(0).stdout;
    assert!(shown.contains(line) && !shown.contains("not verified") && !shown.contains("TLS"), "{shown}");

    // The failure is established only by the wait, and the line is the last one before that.
    let summary = example.json("show", 0);
    let (problem, diagnosis) = (&summary["problems"][0], &summary["diagnosis"]);
    let seconds = |value: &Value| value.as_u64().unwrap() / 1_000_000_000;
    let waited_until = seconds(&diagnosis["from_ns"]) + 30;
    for at_ns in [&problem["at_ns"], &diagnosis["until_ns"]] {
        assert!(seconds(at_ns) >= waited_until, "{problem:#} {diagnosis:#}");
    }
    let best = &diagnosis["rare_lines"][0];
    assert!(best["number"].as_u64() > best["count"].as_u64().map(|count| count / 2), "{best}");
}

#[test]
#[ignore = "long"]
fn passing_replays_show_which_line_matters() {
    let Some(example) = system(0, "pause n1") else { return };
    let alone = example.json("run --schedule faults", 10);
    assert_ne!(alone["diagnosis"]["rare_lines"][0]["text"], CAUSE);

    example.write("passes", "2");
    example.run("replay --times 3 --jobs 1").exits(10);
    let best = &example.json("show", 0)["diagnosis"]["rare_lines"][0];
    assert_eq!((&best["text"], &best["runs"]), (&CAUSE.into(), &runs(2, 2)));
    assert!(
        example.read("ordeal-runs/latest/report.html").contains("in 2 of 2 failing and 0 of 2 passing runs")
    );
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_night_and_a_merge_compare_their_failing_runs_with_the_passing_ones() {
        let Some(example) = system(0, "pause n1") else { return };
        example
            .write("night.toml", "canary = []\n[[profile]]\nname = 'pause'\nargs = ['--schedule=faults']\n");
        let night = |shard: u32, passes: &str| {
            example.write("passes", passes);
            let flags = format!("--store s{shard} --shard {shard}/2 --budget 10m --jobs 1 --fail-fast");
            example.json(&format!("nightly --config night.toml {flags}"), 10)
        };
        let best_line = |store: &str, report: &Value| {
            let page = format!("{store}/{}", report["groups"][0]["reports"][0]["path"].as_str().unwrap());
            assert!(example.read(&page).contains("The night of this run"));
            let kept = example.json(&format!("show {}", page.strip_suffix("/report.html").unwrap()), 0);
            kept["diagnosis"]["rare_lines"][0].clone()
        };
        let best = best_line("s1", &night(1, "2"));
        assert_eq!((&best["text"], &best["runs"]), (&CAUSE.into(), &runs(1, 2)));

        night(2, "0");
        let best = best_line("all", &example.json("nightly merge s1 s2 --store all", 10));
        assert_eq!((&best["text"], &best["runs"]), (&CAUSE.into(), &runs(2, 2)));
        let page = example.read("all/index.html");
        assert!(page.contains("&lt;b&gt;fast") && page.contains("in 2 of 2 failing and 0 of 2 passing runs"));
    }
}
