//! A run passes only if each of its checks has held: blind runs are unknown, and what is plainly wrong fails.

use std::process::Command;

use serde_json::Value;
use test_support::{Need, require};

use crate::support::example::Example;
use crate::{ORDEAL, execute, json, weakness};

/// One register store. The parameters say where its journal is, and how it writes to it.
const SERVER: &str = r#"
import json, os, socketserver, sys, threading, time
ip, journal, mode = sys.argv[1:]
if mode == "loops" and os.path.exists("started"):
    time.sleep(4)
    sys.exit("cannot open the database")
open("started", "w").close()
lock, held = threading.Lock(), open(journal, "a+")
os.fsync(os.open(".", os.O_RDONLY)) if mode == "syncs" else None
held.seek(0)
values = dict(json.loads(line) for line in held if line.endswith("\n"))
if mode == "reopens":
    held.close()
def write(key, value):
    values[key] = value
    file = open(journal, "a") if held.closed else held
    print(json.dumps([key, value]), file=file, flush=True)
    if mode == "syncs":
        os.fsync(file.fileno())
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            op = json.loads(line)
            with lock:
                value = values.get(op["key"]) if op["f"] == "read" else write(op["key"], op["value"])
            self.wfile.write(json.dumps({"id": op["id"], "type": "ok", "value": value}).encode() + b"\n")
socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer((ip, 4000), Handler).serve_forever()
"#;

const SYSTEM: &str = r#"
name = "journal"
workloads = ["register"]
ports = { client = 4000 }
client = { builtin = "json" }
fails_over = false
parameters = { place = ".", mode = "syncs" }
defaults = { nodes = 1, clients = 3, rate = 100, op-timeout = "10s" }
process = [{ command = ["python3", "{{ here }}/server.py", "{{ ip }}", "{{ place }}/journal", "{{ mode }}"] }]
"#;

pub(super) const RUN: &str = "run --system system.toml --schedule faults --time 1s";

pub(super) fn system(keys: &str, fault: &str) -> Option<Example> {
    if !require(&[Need::KernelNetwork, Need::SimulatedDisks, Need::Program("python3")]) {
        return None;
    }
    let example = Example::empty();
    example.write("system.toml", &format!("{SYSTEM}{keys}"));
    example.write("server.py", SERVER);
    example.write("faults", &format!("0 on answer 80: {fault}\n"));
    Some(example)
}

/// Makes the server run some lines of Python before it listens.
pub(super) fn with_code(example: &Example, code: &str) {
    example.edit("server.py", "\nclass Handler", &format!("\n{code}\nclass Handler"));
}

/// Returns the lines with which the server reports an `always`. Both arguments are Python.
fn always(is_hit: &str, condition: &str) -> String {
    format!(
        r#"report = {{"id": "a", "message": "the index matches", "assert_type": "always", "hit": {is_hit}, "must_hit": True, "condition": {condition}}}
print(json.dumps({{"antithesis_assert": report}}), file=open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "a"), flush=True)"#
    )
}

/// Returns the checks of a result that have this status.
pub(super) fn checks_with<'a>(result: &'a Value, status: &str) -> Vec<&'a str> {
    let checks = result["checks"].as_array().unwrap().iter().filter(|check| check["status"] == status);
    checks.map(|check| check["check"].as_str().unwrap()).collect()
}

#[test]
fn a_pass_lists_the_evidence_of_each_check() {
    let Some(example) = system("", "power n1 for 0.1") else { return };
    let summary = example.json(RUN, 0);
    let expected = ["history", "faults", "final-reads", "crashes", "recovery", "durability"];
    assert_eq!(checks_with(&summary, "held"), expected, "{summary:#}");
    assert!(example.run("show").stdout.contains("durability: held: "));
    assert_eq!(checks_with(&example.json("check latest", 0), "held"), ["history"]);
}

#[test]
#[ignore = "long"]
fn data_outside_the_simulated_disk_leaves_durability_not_evaluated() {
    for (mode, proof) in [("syncs", "/journal"), ("buffers", "/journal"), ("reopens", "/journal")] {
        let Some(example) = system("", "power n1 for 0.1") else { return };
        let summary =
            example.json(&format!("{RUN} --set place={} --set mode={mode}", example.root().display()), 11);
        assert_eq!(checks_with(&summary, "not-evaluated"), ["durability"], "{summary:#}");
        assert!(summary["outcome"]["headline"].as_str().unwrap().contains(proof), "{mode}: {summary:#}");
    }
    // The same server shows its loss once its data is in reach.
    let Some(example) = system("", "power n1 for 0.1") else { return };
    let summary = example.json(&format!("{RUN} --set mode=buffers"), 10);
    assert_eq!(checks_with(&summary, "failed"), ["history"], "{summary:#}");
    assert_eq!(checks_with(&summary, "not-evaluated"), ["durability"], "{summary:#}");
}

#[test]
#[ignore = "long"]
fn the_audit_does_not_blame_a_server_whose_data_it_cannot_copy() {
    let Some(example) = system("durable_copies = 1", "") else { return };
    with_files_beside_the_disk(&example);
    let place = example.root().display();
    let run = "run --system system.toml --faults pause,power --nemesis pause-node --time 2s --audit-time 5s";
    let summary = example.json(&format!("{run} --set place={place} --set mode=reopens"), 11);
    assert_eq!(checks_with(&summary, "not-evaluated"), ["durability"], "{summary:#}");
    assert!(summary["checks"].to_string().contains("/journal"), "{summary:#}");
}

#[test]
#[ignore = "long"]
fn a_file_outside_the_disk_that_is_only_mapped_holds_data_too() {
    let Some(example) = system("", "power n1 for 0.1") else { return };
    let code = format!(
        "import mmap
file = os.open('{}/pages', os.O_RDWR | os.O_CREAT)
if not os.fstat(file).st_size: os.ftruncate(file, 1 << 22)
pages, store = mmap.mmap(file, 0), write
def write(key, value):
    pages.write(b'x' * 4096)
    store(key, value)",
        example.root().display()
    );
    with_code(&example, &code);
    assert!(example.json(RUN, 11)["outcome"]["headline"].as_str().unwrap().contains("/pages"));
}

/// Makes the server sync a second journal on its disk, and keep a log and a pid file beside that disk.
fn with_files_beside_the_disk(example: &Example) {
    let start = "wal, trace = open('wal', 'a'), open('../trace', 'a', 1)
pid = open('../pid', 'a+'); pid.seek(0); pid.read(); print(os.getpid(), file=pid, flush=True)
def write(key, value):
    print(key, file=trace); print(key, file=wal, flush=True); os.fsync(wal.fileno())
";
    example.edit("server.py", "def write(key, value):\n", start);
}

#[test]
#[ignore = "long"]
fn a_part_of_the_data_outside_the_disk_is_told_from_logs_and_pid_files() {
    let Some(example) = system("", "power n1 for 0.1") else { return };
    with_files_beside_the_disk(&example);
    let crash_test = "crash-test --system system.toml --operations 50 --states 3 --recovery-timeout 2m";
    let beside = "--set place=.. --set mode=reopens";
    let elsewhere = format!("--set place={}", example.root().display());
    for line in [format!("{RUN} {beside}"), format!("{RUN} {elsewhere}"), format!("{crash_test} {beside}")] {
        let result = example.json(&line, 11);
        assert_eq!(checks_with(&result, "not-evaluated"), ["durability"], "{result:#}");
        assert!(result["checks"].to_string().contains("/journal"), "{result:#}");
    }
    example.json(RUN, 0);
    example.json(crash_test, 0);
}

#[test]
fn a_library_of_the_host_hides_no_failed_assertion() {
    let Some(example) = system("", "pause n1 for 0.1") else { return };
    let mount = "mount -t overlay overlay -o lowerdir=mock:/usr/lib /usr/lib";
    if !require(&[Need::Command(
        "unshare -rm mount -t overlay overlay -o lowerdir=/usr/share:/usr/lib /usr/lib",
    )]) {
        return;
    }
    // As an SDK does, it reports only if the library is missing. An instrumented program must still find that.
    let assertion = r#"
report = {"id": "a", "message": "a", "assert_type": "always", "hit": True, "must_hit": True, "condition": False}
if not os.path.exists("/usr/lib/libvoidstar.so"):
    open(os.environ["LD_LIBRARY_PATH"].split(":")[-1] + "/libvoidstar.so")
    print(json.dumps({"antithesis_assert": report}), file=open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "a"), flush=True)
class Handler"#;
    example.edit("server.py", "\nclass Handler", assertion);
    std::fs::create_dir(example.path("mock")).unwrap();
    let script = format!("{mount} && exec \"$0\" {RUN} --json");
    // The second file takes the place to which the library would be moved.
    for (file, code, status) in [("libvoidstar.so", 10, "failed"), ("ordeal", 11, "not-evaluated")] {
        example.write(&format!("mock/{file}"), "");
        let mut command = Command::new("unshare");
        let output = execute(command.args(["-rm", "sh", "-c", &script, ORDEAL]).current_dir(example.root()));
        assert_eq!(checks_with(&json(&output.exits(code).stdout), status), ["assertions"]);
    }
}

#[test]
#[ignore = "long"]
fn a_slow_crash_loop_fails_even_if_its_exits_are_allowed() {
    let Some(example) = system("may_exit = true\nstart_timeout = '20s'", "kill n1 for 0.1") else { return };
    let summary = example.json(&format!("{RUN} --set mode=loops"), 12);
    assert!(checks_with(&summary, "failed").contains(&"recovery"), "{summary:#}");
    assert!(checks_with(&summary, "not-evaluated").contains(&"final-reads"), "{summary:#}");
}

#[test]
fn an_action_that_never_works_is_reported_and_counts_as_not_run() {
    let action = "actions.compact.command = ['sh', '-c', 'echo HTTP 405 >&2; exit 1']";
    let Some(example) = system(action, "pause n1 for 0.1") else { return };
    example.write("faults", "0 on answer 400: pause n1 for 0.1\n");
    let summary = example.json(&format!("{RUN} --action-interval 50ms"), 0);
    let reason = weakness(&summary, "failed-actions");
    assert!(reason.is_some_and(|reason| reason.contains("compact")), "{summary:#}");
    assert!(summary["coverage"]["never_reached"].to_string().contains("compact"), "{summary:#}");
}

#[test]
fn a_false_assertion_that_is_too_long_to_read_is_no_pass() {
    let Some(example) = system("", "pause n1 for 0.1") else { return };
    let assertion = r#"
report = {"id": "a", "message": "a", "assert_type": "always", "display_type": "Always", "hit": True, "must_hit": True,
          "condition": False, "location": {}, "details": {"rows": "x" * (9 << 20)}}
with open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "a") as output:
    print(json.dumps({"antithesis_assert": report}), file=output)
class Handler"#;
    example.edit("server.py", "\nclass Handler", assertion);
    assert_eq!(checks_with(&example.json(RUN, 11), "not-evaluated"), ["assertions"]);
}

#[test]
fn an_always_that_is_never_evaluated_is_no_evidence() {
    for (is_hit, code, status) in [("False", 11, "not-evaluated"), ("True", 0, "held")] {
        let Some(example) = system("", "pause n1 for 0.1") else { return };
        with_code(&example, &always(is_hit, is_hit));
        assert!(checks_with(&example.json(RUN, code), status).contains(&"assertions"));
    }
}

#[test]
fn a_crash_test_checks_the_assertions_of_each_restart() {
    let crash_test =
        "crash-test --system system.toml --operations 20 --states 3 --recovery-timeout 2m --fail-fast";
    for (condition, code) in [("not values", 10), ("True", 0)] {
        let Some(example) = system("", "") else { return };
        with_code(&example, &always("True", condition));
        let result = example.json(crash_test, code);
        assert_eq!(
            result.to_string().contains("assertion failed: the index matches"),
            code == 10,
            "{result:#}"
        );
    }
}

#[test]
fn a_kind_of_call_that_never_works_earns_no_pass() {
    let Some(example) = system("", "") else { return };
    example.edit("system.toml", r#"["register"]"#, r#"["cas"]"#);
    let refusal = r#"if op["f"] == "cas":
                self.wfile.write(json.dumps({"id": op["id"], "type": "fail", "error": "no cas"}).encode() + b"\n")
                continue
            with lock:"#;
    example.edit("server.py", "with lock:", refusal);
    let summary = example.json("run --system system.toml --faults none --until ops=150", 11);
    assert!(summary["outcome"]["headline"].as_str().unwrap().contains("`cas` operations"), "{summary:#}");
}

#[test]
fn a_run_is_weak_on_a_machine_that_lacks_a_fault_of_its_system() {
    let Some(example) = system("faults = ['pause', 'power']", "") else { return };
    let script =
        "mount --bind /dev/null /dev/fuse && exec \"$0\" run --system system.toml --until pause=1 --json";
    let mut command = Command::new("unshare");
    let output = execute(command.args(["-rm", "sh", "-c", script, ORDEAL]).current_dir(example.root()));
    let summary = json(&output.exits(0).stdout);
    assert!(weakness(&summary, "unavailable-faults").is_some_and(|it| it.contains("power")), "{summary:#}");
}

#[test]
#[ignore = "long"]
fn timed_faults_find_a_gap_that_the_next_restart_would_repair() {
    if !require(&[Need::KernelNetwork, Need::Program("python3")]) {
        return;
    }
    let example = Example::copy_of("tests/replicas");
    example.write("faults", "0 on answer 100: kill n2 for 0.1\n1 on answer 900: kill n2 for 0.1\n");
    let summary = example.json(&format!("{RUN} --set bug=gap"), 10);
    assert_eq!(summary["anomalies"][0]["kind"], "divergent replicas", "{summary:#}");
    example.run(RUN).exits(0);
}

#[test]
fn a_written_key_without_a_final_read_is_unknown() {
    let example = Example::empty();
    let operation = |f: &str, key: &str, rest: &str| {
        let line = |kind: &str| {
            format!(r#"{{"process":0,"type":"{kind}","f":"{f}","key":"{key}","value":1{rest}}}"#)
        };
        format!("{}\n{}\n", line("invoke"), line("ok"))
    };
    let mut history = operation("write", "a", "") + &operation("write", "b", "");
    for (key, code) in [("a", 11), ("b", 0)] {
        history += &operation("read", key, r#","final?":true"#);
        example.write("history.jsonl", &history);
        example.run("check history.jsonl --consistency-models durable").exits(code);
    }
}
