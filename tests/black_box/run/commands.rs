//! The user's own commands as the workload, and the assertions of the real Antithesis SDKs.

use std::fs;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use test_support::{Need, require};

use super::checks::checks_with;
use crate::nightly::{Fixture, terminate};
use crate::support::example::{Example, timed_episodes};
use crate::systems::containers::IMAGES;
use crate::{ChildGuard, execute, processes_of, wait_until};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const PYTHON_SDK: Need<'_> = Need::Command("python3 -c 'import antithesis'");
const IDLE_NODE: &str = r#"
name = "idle"
max_nodes = 1
[commands]
dir = "test"
timeout = "3s"
[[process]]
command = ["sleep", "1000"]
"#;
/// As in the translation of a compose service, its port is declared and no probe covers it.
const SERVER: &str = r#"
name = "server"
[commands]
dir = "test"
[[role]]
name = "api"
ports = { api = 7000 }
process = [{ command = ["sh", "-c", "sleep 0; exec python3 {{ here }}/listen.py"] }]
"#;
const CONNECT: &str = "exec 3<>/dev/tcp/api1/7000";
const KILL: &str = "set nodes 1\nset time 1s\n0.2 kill n1 for 0.1\n";
const RUN: &str = "run --system system.toml --faults none --time 1s";

/// Names and contents.
type Scripts<'a> = &'a [(&'a str, &'a str)];

/// Returns a directory with a system file, and with shell scripts in `test`.
fn project(needs: &[Need<'_>], system: &str, scripts: Scripts<'_>) -> Option<Example> {
    require(&[&[Need::KernelNetwork], needs].concat()).then(|| {
        let example = Example::empty();
        example.write("system.toml", system);
        scripts.iter().for_each(|(name, text)| add(&example, name, text));
        example
    })
}

fn server_project(scripts: Scripts<'_>) -> Option<Example> {
    let example = project(&[Need::Program("python3"), Need::Program("bash")], SERVER, scripts)?;
    example.write("listen.py", "import socket\ns = socket.create_server(('', 7000))\nwhile s.accept(): pass");
    Some(example)
}

fn add(example: &Example, name: &str, text: &str) {
    let text = if text.starts_with("#!") { text.to_owned() } else { format!("#!/bin/sh -e\n{text}\n") };
    example.write_program(&format!("test/{name}"), &text);
}

fn weak_kinds(summary: &Value) -> Vec<&str> {
    summary["weak"].as_array().unwrap().iter().map(|it| it["kind"].as_str().unwrap()).collect()
}

fn assertion<'a>(summary: &'a Value, message: &str) -> &'a Value {
    let all = summary["coverage"]["assertions"]["all"].as_array().expect("assertions");
    all.iter().find(|it| it["message"] == message).unwrap_or_else(|| panic!("no {message} in {all:?}"))
}

#[test]
#[ignore = "long"]
fn a_command_that_never_succeeds_again_fails_the_run() {
    let system = IDLE_NODE
        .replace("timeout = ", "harmless_exit_code = 75\nenv.BROKEN = '{{ here }}/broken'\ntimeout = ")
        .replace(
            r#"["sleep", "1000"]"#,
            "['sh', '-c', '[ -e up ] && touch {{ here }}/broken; touch up; exec sleep 1000']",
        );
    let scripts =
        [("parallel_driver_pay", "[ ! -e $BROKEN ] || exit 75"), ("parallel_driver_browse", "true")];
    let Some(example) = project(&[], &system, &scripts) else { return };
    example.write("faults", "set nodes 1\nset rate 40\nset time 1s\n0 on answer 30: kill n1 for 0.1\n");
    let summary = example.json("run --system system.toml --schedule faults --until ops=90", 12);
    let signature = &summary["problems"][0]["signature"];
    assert_eq!(signature, "cluster failure: `parallel_driver_pay` no longer succeeds", "{summary:#}");
}

/// Each command fails if it runs at the wrong time.
#[test]
fn each_kind_of_command_runs_when_its_prefix_says() {
    let scripts = [
        ("first_a", "test ! -e running; mkdir running"),
        ("first_b", "test ! -e running; mkdir running"),
        (
            "parallel_driver_a",
            "touch running/$$; sleep 0.05; test ! -e serial; ls running | sed -n 2p >>peers; rm running/$$",
        ),
        ("serial_driver_a", "mkdir serial; sleep 0.05; test -z \"$(ls running)\"; rmdir serial"),
        ("anytime_a", "test -d running; echo '<i>checked</i>'"),
        ("finally_a", "test -z \"$(ls running)\"; test -s peers; touch ended"),
        ("eventually_a", "test -e ended"),
        ("helper_a", "false"),
        ("paralel_driver_a", "false"),
    ];
    let Some(example) = project(&[], IDLE_NODE, &scripts) else { return };
    example.run("system check system.toml").exits(0);
    let output =
        example.run(&RUN.replace("1s", "3s --json")).exits(0).stderr_has("not run: paralel_driver_a\n");
    let summary = crate::json(&output.stderr_has("nothing reported that set-up is complete").stdout);
    let succeeded = summary["coverage"]["commands"]["succeeded"].as_object().unwrap();
    assert!(succeeded.len() == 6 && succeeded.values().all(|count| count != 0), "{succeeded:?}");
    assert!(weak_kinds(&summary).is_empty(), "{summary}");
    assert!(example.run("logs latest").exits(0).stdout.contains("anytime_a: <i>checked</i>"));
    assert!(!example.read("ordeal-runs/latest/report.html").contains("<i>checked"));
    example.run("check latest").exits(0);
    assert_eq!(fs::read_dir(example.path("test")).unwrap().count(), scripts.len());
}

#[test]
#[ignore = "long"]
fn the_verdict_follows_from_how_the_commands_end() {
    let (driver, endless) = (("parallel_driver_a", "true"), "exec sh -c 'sleep 1000; true' \"$0\"");
    let cases: [(Scripts<'_>, i32, &str); 9] = [
        (&[("parallel_driver_a", "echo out; echo broken >&2; exit 3")], 10, "exit code 3: broken"),
        (&[("parallel_driver_a", "kill -SEGV $$")], 10, "SIGSEGV"),
        (&[driver, ("first_a", "false")], 10, "first_a failed"),
        (&[driver, ("eventually_a", "false")], 10, "eventually_a failed"),
        (&[("parallel_driver_a", endless), ("anytime_a", "true")], 11, "no driver"),
        (&[driver, ("finally_a", endless)], 11, "finally_a did not end"),
        (
            &[driver, ("anytime_a", endless), ("finally_a", "false")],
            11,
            "ran to the end: anytime_a, finally_a",
        ),
        (&[("singleton_driver_a", "mkdir once; sleep 2"), ("finally_a", "rmdir once")], 0, "2 commands"),
        (&[("parallel_driver_a", "no-such-program")], 13, "could not be started"),
    ];
    for (scripts, code, expected) in cases {
        let Some(example) = project(&[], IDLE_NODE, scripts) else { return };
        let outcome = &example.json(RUN, code)["outcome"];
        assert!(format!("{} {}", outcome["title"], outcome["headline"]).contains(expected), "{outcome}");
        assert_eq!(processes_of(example.root()), [], "{expected}");
        if code == 10 {
            example.run("check latest").exits(10);
            example.run("export latest --output bundle").exits(0);
            assert!(execute(Command::new("find").arg(example.path("bundle"))).stdout.contains(scripts[0].0));
        }
    }
}

/// The `anytime_` command keeps passing while the server is down, and must not hide that.
#[test]
fn availability_is_measured_only_with_a_harmless_exit_code() {
    let Some(example) = server_project(&[("anytime_a", "true")]) else { return };
    let run = |code: u8, flags: &str, exit: i32| {
        add(&example, "parallel_driver_a", &format!("#!/bin/bash\nsleep 0.05; ({CONNECT}) || exit {code}"));
        example.json(&format!("run --system system.toml --schedule faults --time 3s {flags}"), exit)
    };
    example.write("faults", "0.5 on answer 1: kill n1 for 2");
    let summary = run(0, "--require first<1m", 11);
    assert_eq!(checks_with(&summary, "not-evaluated"), ["availability"], "{summary}");
    example.run("check latest").exits(11);

    example.edit("system.toml", "[commands]", "[commands]\nharmless_exit_code = 75");
    let summary = run(75, "--require gap<1s", 15);
    assert!(summary["verdict"] == "valid" && summary["operations"]["failed"] != 0, "{summary}");
    example.run("check latest --require gap<1s").exits(15);

    example.edit("system.toml", "= 75", "= 127");
    example.run(RUN).exits(3).reports_error("1 to 125");
}

/// The harmless code is a failure too, once there are no faults.
#[test]
fn a_failed_final_command_blames_no_fault_in_particular() {
    let system = IDLE_NODE.replace("timeout = \"3s\"", "harmless_exit_code = 75");
    let scripts = [("parallel_driver_a", "sleep 0.05"), ("finally_a", "echo 6 are lost; exit 75")];
    let Some(example) = project(&[], &system, &scripts) else { return };
    example.write("faults", "0.1 kill n1 for 0.1\n1 pause n1 for 0.1");
    let summary = example.json("run --system system.toml --schedule faults --time 2s --set disk=ext4", 10);
    let headline = summary["outcome"]["headline"].as_str().unwrap();
    assert!(["kill", "pause", "ordeal shrink"].iter().all(|word| headline.contains(word)), "{headline}");
    let report = example.read("ordeal-runs/latest/report.html");
    assert!(report.contains("✗ exit code 75: 6 are lost") && report.contains("disk=ext4"));
    assert!(!report.contains("linearizable reads"));
}

/// The node makes its own load, and one template cannot run at all.
#[test]
fn a_template_needs_only_an_anytime_command() {
    let scripts = [("watch/anytime_a", "touch \"${0%/*}/ran\""), ("idle/eventually_a", "false")];
    let Some(example) = project(&[], IDLE_NODE, &scripts) else { return };
    let output = example.run("system check system.toml").exits(0);
    assert!(output.stdout.contains("never drawn: idle"), "{}", output.stdout);
    assert!(example.path("test/watch/ran").exists());
    add(&example, "watch/anytime_a", "false");
    example.json(&RUN.replace("1s", "3s"), 10);
}

/// The first programs open the file as the Go SDK does, one after another and then at once. The last uses it as the C++
/// SDK does, and dies with its buffer.
#[test]
fn programs_that_truncate_or_buffer_the_file_lose_no_assertion() {
    let script = r#"#!/usr/bin/env python3
import ctypes, json, os
path = os.environb[b"ANTITHESIS_SDK_LOCAL_OUTPUT"]
def start():
    file = os.open(path, os.O_RDWR | os.O_CREAT)
    os.ftruncate(file, 0)
    return file
def failure(name):
    fields = dict(message=name, assert_type="always", hit=True, must_hit=True, condition=False, details=[float("inf")])
    return json.dumps({"antithesis_assert": fields}).encode() + b"\n"
os.write(start(), failure("first"))
second, third = start(), start()
os.write(second, failure("second")[:30])
os.write(third, failure("third"))
os.write(second, failure("second")[30:])
libc = ctypes.CDLL(None)
libc.fopen.restype = ctypes.c_void_p
libc.fputs(failure("buffered"), ctypes.c_void_p(libc.fopen(path, b"w")))
os._exit(0)
"#;
    let needs = [Need::SimulatedDisks, Need::Program("python3")];
    let system = IDLE_NODE.replace("3s", "60s");
    let Some(example) = project(&needs, &system, &[("singleton_driver_a", script)]) else { return };
    let summary = example.json(RUN, 10);
    for message in ["first", "second", "third", "buffered"] {
        assert_eq!(assertion(&summary, message)["failure"]["details"], r#"["Infinity"]"#);
    }

    // A buffer of the program's own cannot be reached. The Go SDK has none, and may have nothing to say.
    for (redirection, code, expected) in [(">", 11, &["assertions"][..]), ("<>", 0, &[])] {
        add(&example, "singleton_driver_a", &format!(": {redirection}\"$ANTITHESIS_SDK_LOCAL_OUTPUT\""));
        assert_eq!(checks_with(&example.json(RUN, code), "not-evaluated"), expected);
    }
}

/// `systemctl stop` signals every process at once.
#[test]
fn a_command_that_is_stopped_with_the_harness_has_not_failed() {
    let driver = ("parallel_driver_a", "touch \"${0%/*}/../running\"; while :; do sleep 0.01; done");
    let Some(example) = project(&[], IDLE_NODE, &[driver]) else { return };
    let store = example.path("runs");
    let mut command = example.command(&format!("{} --store {}", RUN.replace("1s", "60s"), store.display()));
    let mut run = ChildGuard(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait_until("a command runs", || example.path("running").exists());
    for (pid, _) in processes_of(example.root()).into_iter().rev() {
        let _ = kill(Pid::from_raw(pid), Signal::SIGTERM);
    }
    assert_eq!(run.0.wait().unwrap().code(), Some(130));
}

/// The first command fails unless the late port is open.
#[test]
fn a_late_port_is_waited_for_aloud_and_one_that_never_opens_fails_nothing() {
    let first = format!("#!/bin/bash\n{CONNECT}");
    let Some(example) = server_project(&[("first_a", &first), ("parallel_driver_a", "true")]) else { return };
    example.edit("system.toml", "sleep 0;", "sleep 7;");
    example.run(RUN).exits(0).stderr_has("to open port 7000");

    let system =
        IDLE_NODE.replace("max_nodes = 1", "max_nodes = 1\nstart_timeout = '2s'\nports = { debug = 9229 }");
    example.write("system.toml", &system);
    add(&example, "first_a", "true");
    example.run(RUN).exits(0).stderr_has("did not open port 9229");
}

#[test]
fn mistakes_in_the_commands_are_refused_before_anything_runs() {
    let Some(example) = project(&[], IDLE_NODE, &[]) else { return };
    example.run(RUN).exits(3).reports_error("test");
    add(&example, "notes", "true");
    example.run(RUN).exits(3).reports_error("has no commands");
    add(&example, "a/eventually_a", "true");
    example.run(RUN).exits(13).reports_error("has no driver");
    example.write("test/a/serial_driver_a", "true");
    example.run(RUN).exits(13).reports_error("not executable");
    add(&example, "a/serial_driver_a", "true");
    add(&example, "b/serial_driver_a", "false");
    example.run(&format!("{RUN} --set template=c")).exits(13).reports_error("no template");
    example.run(&format!("{RUN} --consistency-models durable")).exits(2).reports_error("does not apply");
    example.run("system check system.toml --set template=a").exits(0);
    example.run("system check system.toml --set template=b").exits(13).reports_error("serial_driver_a");
}

/// After seven seconds of a cut, the connection's next retransmission is more than five seconds away.
#[test]
#[ignore = "long"]
fn the_final_commands_wait_for_a_connection_that_a_partition_has_slowed() {
    let system = r#"
name = "stream"
[commands]
dir = "test"
[[role]]
name = "sink"
ports = { data = 7000 }
process = [{ command = ["python3", "{{ here }}/sink.py", "{{ here }}/arrived"] }]
[[role]]
name = "source"
process = [{ command = ["bash", "-c", "until exec 3<>/dev/tcp/sink1/7000; do sleep 0.1; done; while echo >&3; do sleep 0.05; done"] }]
"#;
    let sink = "import socket, sys\nwith socket.create_server(('', 7000)) as server:\n  while True:\n    \
        peer, _ = server.accept()\n    while peer.recv(4096): open(sys.argv[1], 'w').close()";
    let arrives = "for _ in $(seq $1); do test -e \"${0%/*}/../arrived\" && exit; sleep 0.1; done; false";
    let scripts = [
        ("helper_arrives", arrives),
        ("first_a", "\"${0%/*}/helper_arrives\" 300"),
        ("parallel_driver_a", "sleep 0.1"),
        ("eventually_a", "rm \"${0%/*}/../arrived\"; \"${0%/*}/helper_arrives\" 30"),
    ];
    let Some(example) = project(&[Need::Program("python3"), Need::Program("bash")], system, &scripts) else {
        return;
    };
    example.write("sink.py", sink);
    example.write("schedule", "set seed 1\nset time 8s\n0.5 cut n2 > n1 for 7.4\n");
    example.run("run --system system.toml --schedule schedule").exits(0);
    assert!(example.read("ordeal-runs/latest/events.jsonl").contains("late heal"));
}

#[test]
#[ignore = "long"]
fn a_command_can_ask_for_a_time_without_faults() {
    let node = IDLE_NODE
        .replace(r#"["sleep", "1000"]"#, r#"["sh", "-c", "echo >>{{ here }}/starts; exec sleep 1000"]"#);
    let check = "starts() { wc -l <\"${0%/*}/../starts\"; }
        until [ \"$(starts)\" -gt 1 ]; do sleep 0.1; done
        \"$ANTITHESIS_STOP_FAULTS\" 9; sleep 3; before=$(starts); sleep 5; test \"$(starts)\" = \"$before\"
        until [ \"$(starts)\" != \"$before\" ]; do sleep 0.1; done";
    let Some(example) = project(&[], &node, &[("singleton_driver_a", check)]) else { return };
    example
        .json("run --system system.toml --nemesis crash-node --faults kill --failover 100ms --time 60s", 0);
}

/// The client has no `x-ordeal`, and finds the server's set-up done. Without commands in the way, the library that
/// Antithesis's images have would swallow the assertions.
#[test]
#[ignore = "long"]
fn commands_in_an_image_wait_for_its_set_up_and_are_spared() {
    let failure = r#"{"antithesis_assert": {"id": "a", "message": "in an image", "assert_type": "always", "hit": true, "must_hit": true, "condition": false}}"#;
    let driver = format!(
        "test -e /shared/done; test ! -e /usr/lib/libvoidstar.so; test $(cat /etc/hostname) = client; sleep 0.2
         [ -z \"$FAIL\" ] || echo '{failure}' >\"$ANTITHESIS_OUTPUT_DIR/sdk.jsonl\""
    );
    let scripts = [("parallel_driver_a", &*driver), ("eventually_a", "true")];
    let Some(example) = project(&[&IMAGES[..], &[Need::SimulatedDisks]].concat(), "", &scripts) else {
        return;
    };
    let mut build = Command::new(format!("{ROOT}/examples/compose/make_image.py"));
    build.args(["plain.tar", "--cmd=sleep", "--cmd=1000"]).current_dir(example.root());
    execute(&mut build).exits(0);
    build = Command::new(build.get_program());
    build.args(["client.tar", "--cmd=sleep", "--cmd=1000", "--file=system.toml:/usr/lib/libvoidstar.so"]);
    execute(
        build
            .arg("--file=test/parallel_driver_a:/opt/antithesis/test/v1/main/parallel_driver_a")
            .current_dir(example.root()),
    )
    .exits(0);
    let compose = r#"
services:
  server: {image: "docker-archive:plain.tar"}
  waiter:
    image: "docker-archive:plain.tar"
    volumes: ["shared:/shared"]
    command: [sh, -c, 'sleep 4; touch /shared/done; echo "{\"antithesis_setup\": {\"status\": \"complete\"}}" >$$ANTITHESIS_OUTPUT_DIR/sdk.jsonl']
  client:
    image: "docker-archive:client.tar"
    environment: {FAIL: "${FAIL:-}"}
    volumes: ["shared:/shared", /data, "./test/eventually_a:/opt/antithesis/test/v1/main/eventually_a:ro"]
volumes: {shared: {}}
"#;
    example.write("compose.yaml", compose);
    let run = |flags: &str, code| {
        let mut command = example.command(&format!("run --compose compose.yaml --json {flags}"));
        crate::json(&execute(command.env("XDG_CACHE_HOME", example.root())).exits(code).stdout)
    };
    example.write("kills", &timed_episodes("set faults kill", &["crash-node"; 4]));
    let summary = run("--schedule kills --failover 200ms --time 1s", 0);
    assert_eq!(summary["coverage"]["commands"]["succeeded"]["eventually_a"], 1);
    let episodes = summary["coverage"]["episodes"].as_array().unwrap();
    assert!(
        episodes.len() > 2 && episodes.iter().all(|it| it["conditions"] != "role=client"),
        "{episodes:?}"
    );
    assert_eq!(summary["operations"]["unknown"], 0);
    assert!(!assertion(&run("--faults none --time 1s --set FAIL=1", 10), "in an image")["failure"].is_null());

    // A command that dies with its container has not failed, and does not keep the disk from losing power.
    example.edit("compose.yaml", "  client:\n", "  client:\n    x-ordeal: {faults: [kill, power]}\n");
    example.edit("compose.yaml", "  waiter:\n", "  waiter:\n    x-ordeal: {faults: []}\n");
    example.edit("compose.yaml", "  server: {image: \"docker-archive:plain.tar\"}\n", "");
    example.edit("compose.yaml", "sleep 4; ", "");
    example.write("power", &timed_episodes("set faults power", &["power-after-ack"; 3]));
    let summary = run("--schedule power --failover 200ms --time 1s", 0);
    assert!(summary["operations"]["unknown"].as_u64() > Some(0), "{summary}");
}

/// The server of the tutorial gets an assertion, and the workload is an ordinary one.
#[test]
#[ignore = "long"]
fn the_python_sdk_reports_from_a_node_and_from_a_command() {
    let Some(example) = Example::needing("system.toml").filter(|_| require(&[PYTHON_SDK])) else { return };
    let prelude = "import os
from antithesis.assertions import always, sometimes
sometimes(False, 'the moon is blue')
always(not os.path.exists('started'), 'a node starts once', {'note': '<script>'})
open('started', 'w').close()
";
    example.write("server.py", &format!("{prelude}{}", example.read("server.py")));
    let summary = example.json(RUN, 0);
    assert_eq!(assertion(&summary, "a node starts once")["held"], 3);
    assert!(example.run("show latest").stdout.contains("sometimes: the moon is blue"));

    let summary = example.json("run --system system.toml --faults kill --nemesis restart-all --time 2s", 10);
    let failed = assertion(&summary, "a node starts once");
    assert!(failed["location"].as_str().unwrap().ends_with("server.py:4"), "{failed}");
    let page = example.read("ordeal-runs/latest/report.html");
    assert!(["Failed assertions", "server.py:4", "&lt;script&gt;"].iter().all(|text| page.contains(text)));

    example.write("system.toml", IDLE_NODE);
    let script = "#!/usr/bin/env python3\nfrom antithesis.assertions import unreachable\nunreachable('oh', {'n': 7})\n";
    add(&example, "singleton_driver_a", script);
    let summary = example.json(RUN, 10);
    let failure = &assertion(&summary, "oh")["failure"];
    assert_eq!(
        (&failure["source"], &failure["details"]),
        (&json!("#0 singleton_driver_a"), &json!(r#"{"n":7}"#))
    );
}

#[test]
#[ignore = "long"]
fn the_rust_sdk_reports_across_restarts_and_over_a_night() {
    let system = format!(
        "{}[ports]\nclient = 4000\n[parameters]\nstrict = false\n",
        IDLE_NODE.replace("sleep", "./node")
    );
    let system = system.replace("\"1000\"", "\"{% if strict %}strict{% endif %}\"");
    let Some(example) = project(&[], &system, &[("parallel_driver_a", "true")]) else { return };
    let target = concat!(env!("CARGO_TARGET_TMPDIR"), "/rust-sdk");
    let mut build = Command::new(env!("CARGO"));
    execute(
        build
            .args(["build", "--locked", "--target-dir", target])
            .current_dir(format!("{ROOT}/tests/cases/rust-sdk")),
    )
    .exits(0);
    fs::copy(format!("{target}/debug/sdk-node"), example.path("node")).unwrap();

    example.write("kill", KILL);
    let summary = example.json("run --system system.toml --schedule kill --set strict=true", 10);
    let failed = assertion(&summary, "<b>one</b> start");
    assert_eq!(
        (&failed["location"], &failed["failure"]["details"]),
        (&json!("src/main.rs:16"), &json!(r#"{"starts":2}"#))
    );
    assert!(example.read("ordeal-runs/latest/report.html").contains("&lt;b&gt;one&lt;/b&gt; start"));

    // Only the runs with a kill satisfy "the node restarts". The night goes on until each profile has had a run.
    let fixture = Fixture::new("");
    let profiles = "[[profile]]\nname = 'calm'\nargs = ['--faults=none']\n\
                    [[profile]]\nname = 'kills'\nargs = ['--schedule=kill']\n";
    fixture.write("config.toml", profiles);
    fixture.write("kill", KILL);
    let nightly = format!("nightly --system {}/system.toml", example.root().display());
    let line = format!("{nightly} --config config.toml --budget 1h --run-time 1s --jobs 1");
    terminate(fixture.start(&line, |log| log.contains("calm: passed") && log.contains("kills: passed")));
    let night = fixture.run(&format!("{nightly} --resume --budget 1s")).exits(0);
    assert!(
        night.stdout.contains("1 assertion never held: reachable: the node restarts very often"),
        "{}",
        night.stdout
    );
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_retry_that_charges_twice_is_caught_by_the_example_and_passes_once_fixed() {
        let needs = [
            Need::PacketFaults,
            Need::Program("curl"),
            Need::Command("ls /usr/lib/postgresql/*/bin/initdb && /usr/bin/python3 -c 'import psycopg2'"),
        ];
        let Some(example) = project(&needs, "", &[]) else { return };
        let run = format!(
            "run --system {ROOT}/examples/payments --seed 1 --faults partition,packets --nemesis cut-roles --failover 500ms --time 12s"
        );
        let summary = example.json(&run, 10);
        assert!(summary["outcome"]["headline"].as_str().unwrap().contains("was charged"), "{summary}");
        let summary = example.json(&format!("{run} --set idempotent=true"), 0);
        assert_eq!(summary["coverage"]["commands"]["succeeded"]["finally_charged_once.py"], 1);
    }
}
