//! Faults on an application stack: the table of roles against kinds, its weak runs, aiming, outages and graceful stops.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use test_support::{Need, require};

use crate::support::example::{Example, timed_episodes};

/// The worker talks to the database, which alone writes files. The clock talks to nobody, and ignores SIGTERM.
const SYSTEM: &str = r#"
name = "stack"
commands = { dir = "commands" }
ready = { log = "started" }
defaults = { clients = 3 }

[[role]]
name = "clock"
stop_grace_period = "300ms"
process = [{ command = ["sh", "-c", "trap '' TERM; echo started; exec sleep 600"] }]

[[role]]
name = "db"
ports = { api = 7000 }
process = [{ command = ["python3", "-Su", "{{ here }}/node.py", "db"], stop_signal = "SIGUSR1" }]

[[role]]
name = "worker"
count = 2
after = { db = "ready" }
process = [{ command = ["python3", "-Su", "{{ here }}/node.py", "worker"] }]
"#;

/// A worker reports each outage that it has sat through, as its own clock measures it.
const NODE: &str = r#"
import os, signal, socket, sys, time

def leave(number, _):
    print("drained on", signal.Signals(number).name)
    os._exit(0)

signal.signal(signal.SIGTERM, leave)
signal.signal(signal.SIGUSR1, leave)
if sys.argv[1] == "db":
    server = socket.create_server(("", 7000))
    print("started")
    while True:
        connection, _ = server.accept()
        with open("data", "ab") as file:
            file.write(b"x")
            file.flush()
            os.fsync(file.fileno())
        connection.close()
last = None
while True:
    try:
        with socket.create_connection(("db1", 7000), 1) as connection:
            connection.recv(1)
        if last is None:
            print("started")
        elif time.monotonic() - last > 60:
            print("an outage of over a minute")
        last = time.monotonic()
    except OSError:
        pass
    time.sleep(0.1)
"#;

fn stack(needs: &[Need]) -> Option<Example> {
    if !require(&[Need::KernelNetwork, Need::Program("python3")]) || !require(needs) {
        return None;
    }
    let example = Example::empty();
    example.write("system.toml", SYSTEM);
    example.write("node.py", NODE);
    fs::create_dir(example.path("commands")).expect("a directory");
    set_driver(&example, "sleep 0.05");
    Some(example)
}

fn set_driver(example: &Example, line: &str) {
    set_command(example, "parallel_driver_wait.sh", line);
}

fn set_command(example: &Example, name: &str, line: &str) {
    example.write_program(&format!("commands/{name}"), &format!("#!/bin/sh\n{line}\n"));
}

/// Returns the reason for a weak run that has these words.
fn weakness<'a>(summary: &'a Value, words: &str) -> Option<&'a str> {
    summary["weak"]
        .as_array()?
        .iter()
        .filter_map(|it| it["reason"].as_str())
        .find(|reason| reason.contains(words))
}

/// Returns the events of the faults that began in the latest run.
fn faults(example: &Example) -> Vec<Value> {
    let events = example.read("ordeal-runs/latest/events.jsonl");
    events.lines().map(crate::json).filter(|event| event["event"] == "fault_began").collect()
}

#[test]
#[ignore = "long"]
fn each_role_is_killed_first_however_slow_the_commands_are() {
    let Some(example) = stack(&[]) else { return };
    let plan = example.run("run --system . --faults kill --seed 1 --dry-run").exits(0).stdout;
    assert!(plan.contains("set time 50000ms\n"), "{plan}");
    let episodes = plan.lines().filter_map(|line| line.strip_prefix("episode ")?.split(' ').next());
    let opening = Vec::from_iter(episodes.take(3));
    set_driver(&example, "sleep 1");
    example.write("faults", &timed_episodes("set faults kill\nset clients 1", &opening));
    let summary = example.json("run --system . --schedule faults --failover 2s --time 2s", 0);
    for role in ["clock", "db", "worker"] {
        let cell = &summary["coverage"]["by_role"][role]["kill"];
        assert!(cell["faults"] == 1 && cell["operations"].as_u64() > Some(0), "{role}: {summary}");
    }
    assert_eq!(weakness(&summary, "no fault hit"), None);
    assert_eq!(faults(&example)[2]["name"], "kill n2", "the server comes after its clients");
    // The warm-up and each episode wait for one command, not for dozens.
    let evidence = summary["coverage"]["episodes"].to_string();
    assert!(evidence.contains("writes acknowledged: 1\""), "{evidence}");
    assert!(
        example.read("ordeal-runs/latest/report.html").contains("<th>clock</th><th>db</th><th>worker</th>")
    );
}

#[test]
#[ignore = "long"]
fn a_run_is_weak_if_it_spares_a_role_or_nothing_runs_during_its_faults() {
    let Some(example) = stack(&[]) else { return };
    example.write("faults", "set time 2s\n0.2 pause n3 for 1.5\n");
    let summary = example.json("run --system . --schedule faults --require-coverage", 14);
    assert_eq!(weakness(&summary, "no fault hit"), Some("no fault hit clock, db"), "{summary}");
    assert_eq!(summary["coverage"]["by_role"]["db"], json!({"pause": {"faults": 0, "operations": 0}}));

    example.edit("system.toml", "name = \"clock\"", "name = \"clock\"\nfaults = []");
    example.write("faults", "set time 2s\nset clients 1\n0.2 pause n2 n3 for 0.2\n");
    set_driver(&example, "sleep 1.5");
    let summary = example.json("run --system . --schedule faults", 0);
    assert!(
        weakness(&summary, "ran during the faults").is_some() && weakness(&summary, "no fault hit").is_none(),
        "{summary}"
    );
}

#[test]
#[ignore = "long"]
fn links_with_traffic_are_cut_and_disks_with_writes_fail() {
    let Some(example) = stack(&[Need::SimulatedDisks, Need::PacketFaults]) else { return };
    let names = ["cut-roles", "partition", "cut-roles", "flaky-links", "power-after-ack", "power-after-ack"];
    example.write("faults", &timed_episodes("set faults partition,packets,power", &names));
    let summary = example.json("run --system . --schedule faults --failover 100ms --time 2s", 0);
    let table = &summary["coverage"]["by_role"];
    assert_eq!((&table["clock"], &table["worker"]["power"]), (&Value::Null, &Value::Null), "{table}");
    assert_eq!([&table["db"]["power"]["faults"], &table["db"]["partition"]["faults"]], [2, 3], "{table}");
    assert!(table["worker"]["packets"]["faults"].as_u64() > Some(0), "{table}");
    for link in faults(&example).iter().filter_map(|fault| fault["links"].as_array()).flatten() {
        let ends = BTreeSet::from(["from", "to"].map(|end| link[end].to_string()));
        assert!(
            ends.iter().any(|end| end.contains('2')) && ends.iter().all(|end| !end.contains('1')),
            "{link}"
        );
    }
}

#[test]
#[ignore = "long"]
fn a_stop_sends_the_stop_signal_and_kills_after_the_grace_period() {
    let Some(example) = stack(&[]) else { return };
    example.write("faults", "set time 1s\n0 stop n1 for 0\n0.1 stop n2 for 0.1\n0.5 stop n3 n4 for 0\n");
    let summary = example.json("run --system . --schedule faults", 0);
    assert_eq!(summary["coverage"]["faults"], json!({"stop": 3}), "{summary}");
    let proofs = Vec::from_iter(faults(&example).iter().map(|fault| fault["evidence"].to_string()));
    assert!(proofs[0].contains("was killed") && proofs[1].contains("exit code 0"), "{proofs:?}");
    let log = |node: &str| example.read(&format!("ordeal-runs/latest/nodes/{node}/log"));
    assert!(log("n2").contains("drained on SIGUSR1") && log("n3").contains("drained on SIGTERM"));

    // With `stop` alone, an episode that would kill a node stops it, and a rolling restart takes one node at a time.
    let names = ["crash-node with role=db", "rolling-restart with role=worker"];
    example.write("faults", &timed_episodes("set faults stop", &names));
    let summary = example.json("run --system . --schedule faults --failover 100ms --time 1s", 0);
    assert_eq!(summary["coverage"]["faults"], json!({"stop": 3}), "{summary}");
    let events = example.read("ordeal-runs/latest/events.jsonl");
    let steps = events
        .lines()
        .map(crate::json)
        .filter_map(|event| Some(event["event"].as_str()?.strip_prefix("fault_")?.to_owned()));
    assert_eq!(Vec::from_iter(steps), ["began", "undone"].repeat(3));
    assert!(example.read("ordeal-runs/latest/schedule").contains("set faults stop\n"));
}

#[test]
fn a_node_that_may_exit_is_restarted_during_the_first_and_the_last_command() {
    let Some(example) = stack(&[]) else { return };
    let node =
        "cd {{ here }}; touch up; echo started; until rm exit 2>/dev/null; do sleep 0.05; done; exit 1";
    let system = format!(
        "name = 'exits'\ncommands = {{ dir = 'commands' }}\nready = {{ log = 'started' }}\nmay_exit = true\n\
         process = [{{ command = ['sh', '-c', '{node}'] }}]\n"
    );
    example.write("system.toml", &system);
    let dir = example.root().display();
    for name in ["first_exit.sh", "eventually_exit.sh"] {
        set_command(
            &example,
            name,
            &format!("cd {dir}; rm up; touch exit; until [ -e up ]; do sleep 0.05; done"),
        );
    }
    example.json("run --system . --nodes 1 --faults none --time 1s", 0);
    let log = example.read("ordeal-runs/latest/nodes/n1/log");
    assert_eq!(log.matches("has ended: exit code 1").count(), 2, "{log}");
}

#[test]
#[ignore = "long"]
fn a_node_is_paused_while_it_starts_a_program() {
    let Some(example) = stack(&[]) else { return };
    // The child blocks before its `exec`, and the parent waits for it in `vfork`, where SIGSTOP has no effect.
    let spawn = "import os; os.mkfifo('fifo'); print('started', flush=True); \
                 os.posix_spawn('/bin/true', ['true'], {}, file_actions=[(os.POSIX_SPAWN_OPEN, 0, 'fifo', 0, 0)])";
    let clock = r#""sh", "-c", "trap '' TERM; echo started; exec sleep 600""#;
    example.edit("system.toml", clock, &format!(r#""python3", "-Sc", "{spawn}""#));
    example.write("faults", "set time 2s\n1 pause n1 for 0.2\n");
    example.json("run --system . --schedule faults", 0);
    let proof = faults(&example)[0]["evidence"].to_string();
    assert!(proof.contains("1 of 2 threads are in state T, and 1 in vfork"), "{proof}");
}

#[test]
fn stops_are_in_the_default_faults_and_can_be_chosen_alone() {
    let Some(example) = stack(&[]) else { return };
    for system in ["", " --system ."] {
        let plan = example.run(&format!("run{system} --seed 1 --dry-run")).exits(0).stdout;
        assert!(plan.contains("episode stop ") && plan.contains("episode rolling-restart "), "{plan}");
    }
    let plan = example.run("run --faults stop --strategy uniform --seed 1 --dry-run").exits(0).stdout;
    assert!(
        plan.contains(" stop ")
            && !plan.lines().any(|line| !line.starts_with('#') && line.contains(" kill ")),
        "{plan}"
    );
    example.edit("system.toml", "SIGUSR1", "SIGNONE");
    example.run("run --system . --dry-run").exits(3).reports_error("unknown stop signal");
}

#[test]
#[ignore = "long"]
fn an_outage_lasts_minutes_on_the_clocks_of_the_nodes_and_keeps_its_length() {
    let Some(example) = stack(&[Need::ClockFaults]) else { return };
    let names = ["long-outage with role=db,outage=70000ms"];
    example.write("faults", &timed_episodes("set faults pause\nset speed 20", &names));
    example.write("commands/parallel_driver_wait.sh", "#!/bin/sh\nsleep 4\n");
    example.json("run --system . --schedule faults --time 7s", 0);
    assert!(example.read("ordeal-runs/latest/nodes/n3/log").contains("an outage of over a minute"));
    assert!(example.read("ordeal-runs/latest/schedule").contains(names[0]));
}

#[test]
#[ignore = "long"]
fn clients_that_are_silent_before_an_outage_of_a_server_send_during_it() {
    let Some(example) = stack(&[]) else { return };
    let names = ["long-outage with role=db,load=silence,outage=4000ms"];
    example.write("faults", &timed_episodes("set faults kill", &names));
    example.json("run --system . --schedule faults --time 2s", 0);
    let began_ns = faults(&example)[0]["evidence"][0]["asked_ns"].as_u64().expect("a time");
    let history = Vec::from_iter(example.read("ordeal-runs/latest/history.jsonl").lines().map(crate::json));
    let starts = history.iter().filter(|it| it["type"] == "invoke").filter_map(|it| it["time"].as_u64());
    let count = |from_ns, until_ns| starts.clone().filter(|ns| (from_ns..until_ns).contains(ns)).count();
    assert_eq!(count(began_ns - 500_000_000, began_ns), 0);
    assert!(count(began_ns, began_ns + 4_000_000_000) > 0);
}

#[test]
fn a_night_keeps_real_time_for_a_system_that_asks_for_it() {
    let Some(example) = stack(&[]) else { return };
    example.edit("system.toml", "clients = 3", "clients = 3, speed = 1");
    let profiles = example.json("nightly --system . --dry-run", 0)["profile"].to_string();
    assert!(profiles.contains("long-outage") && !profiles.contains("--speed"), "{profiles}");
}

#[test]
#[ignore = "long"]
fn a_night_has_long_outages_and_shows_the_table() {
    let Some(example) = stack(&[]) else { return };
    let profiles = example.json("nightly --system . --dry-run", 0)["profile"].clone();
    let args =
        |name: &str| profiles.as_array().unwrap().iter().find(|it| it["name"] == name).map(|it| &it["args"]);
    assert_eq!(args("fast-outages"), Some(&json!(["--speed=10", "--nemesis=long-outage"])), "{profiles}");

    example.write("faults", "set time 1s\n0 pause n2 for 0.5\n");
    example.write("night.toml", "[[profile]]\nname = 'one'\nargs = ['--schedule=faults']\n");
    example.edit("system.toml", "name = \"stack\"", "name = \"stack\"\ncanary = []");
    // The first run's failure ends the night, however slow the machine is.
    set_command(&example, "finally_fail.sh", "exit 1");
    let report = example.json("nightly --system . --config night.toml --budget 5m --jobs 1 --fail-fast", 10);
    let faults = ["db", "worker"].map(|role| &report["by_role"][role]["pause"]["faults"]);
    assert_eq!(faults, [1, 0], "{report}");
    assert!(example.read("ordeal-nightly/index.html").contains("<th>clock</th><th>db</th><th>worker</th>"));
    assert!(example.read("ordeal-nightly/summary.md").contains("never"));
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_run_of_the_default_length_is_extended_until_each_kind_has_had_a_turn() {
        let Some(example) = stack(&[]) else { return };
        // The node ignores its first stop signal, so the first episode takes longer than the default time.
        let start = r#"[ -e ran ] || trap "" TERM; touch ran; echo started; exec sleep 600"#;
        let system = format!(
            "name = 'slow'\ncommands = {{ dir = 'commands' }}\nready = {{ log = 'started' }}\nstop_grace_period = '31s'\n\
             process = [{{ command = ['sh', '-c', '{start}'] }}]\n"
        );
        example.write("system.toml", &system);
        let summary = example.json("run --system . --nodes 1 --faults stop,pause --first kill --seed 1", 0);
        assert_eq!(weakness(&summary, "never injected"), None, "{summary}");
        let last = summary["coverage"]["episodes"].as_array().and_then(|all| all.last()).expect("an episode");
        assert!(last["from_ns"].as_u64() > Some(30_000_000_000), "{summary}");
        assert!(summary["settings"]["time_ms"].as_u64() > Some(30_000), "{summary}");
    }
}
