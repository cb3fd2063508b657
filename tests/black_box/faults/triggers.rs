//! Faults that wait for events: triggers in schedules, crash points, composed episodes and their memory.

use serde_json::Value;

use crate::json;
use crate::support::example::Example;

/// Acknowledges a write once it is durable, except that saving removes the old file before it renames the new one.
/// The window between those two calls is some microseconds long. With `careless = "late"`, it instead syncs another file
/// before it syncs the rename.
const SERVER: &str = r#"
import json, os, socketserver, sys, threading
address, directory, is_careless = sys.argv[1], sys.argv[2], sys.argv[3] == "yes"
path, lock = f"{directory}/state", threading.Lock()
state = json.load(open(path)) if os.path.exists(path) else {}
def save():
    with open(f"{path}.{len(state)}.tmp", "w") as file:
        json.dump(state, file)
        file.flush()
        os.fsync(file.fileno())
    if is_careless and os.path.exists(path):
        os.remove(path)
    os.rename(file.name, path)
    if sys.argv[3] == "late":
        index = os.open(f"{directory}/index", os.O_RDWR | os.O_CREAT)
        os.write(index, b"1")
        os.fdatasync(index)
        os.close(index)
    names = os.open(directory, os.O_RDONLY)
    os.fsync(names)
    os.close(names)
class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        while (header := self.rfile.readline()):
            words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2].decode() for _ in range(int(header[1:]))]
            with lock:
                if words[0] == "SET":
                    state[words[1]] = words[2]
                    save()
                    print(f"saved {len(state)} keys \x1b[31m<b>", flush=True)
                    reply = "+OK"
                else:
                    value = state.get(words[1]) if words[0] == "GET" else "master"
                    reply = "$-1" if value is None else f"${len(value)}\r\n{value}"
            self.wfile.write(f"{reply}\r\n".encode())
# A start makes what it has read durable.
save()
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer((address, 6379), Handler).serve_forever()
"#;

const SYSTEM: &str = r#"
name = "saver"
faults = ["kill", "power"]
workloads = ["register"]
[parameters]
careless = "yes"
[ports]
client = 6379
[defaults]
nodes = 1
clients = 3
rate = 200
workload = "register"
failover = "100ms"
[[process]]
command = ["python3", "{{ here }}/saver.py", "{{ ip }}", "{{ dir }}", "{{ careless }}"]
[ready]
send = "*1\r\n$4\r\nPING\r\n"
expect = "master"
[client]
builtin = "redis"
"#;

/// Returns a directory with `saver.toml`, unless the machine has no simulated disk.
fn example() -> Option<Example> {
    let example = Example::with_simulated_disk("python3 --version")?;
    example.write("saver.py", SERVER);
    example.write("saver.toml", SYSTEM);
    Some(example)
}

fn lines(example: &Example, file: &str) -> Vec<Value> {
    example.read(&format!("ordeal-runs/latest/{file}")).lines().map(json).collect()
}

fn struck(summary: &Value, list: &str) -> Vec<String> {
    let counts = summary["coverage"][list].as_array().unwrap().iter();
    counts.filter(|it| it["struck"] != 0).map(|it| it["event"].as_str().unwrap().to_owned()).collect()
}

#[test]
#[ignore = "long"]
fn a_held_call_is_struck_exactly_and_the_schedule_replays() {
    let Some(example) = example() else { return };
    for (trigger, code) in
        [("after 20 remove \"st*\"", 10), ("before 20 remove \"state\"", 0), ("after 20 rename", 0)]
    {
        // A write that follows the restart hides the loss of its key, so one key is not enough.
        example.write(
            "schedule",
            &format!(
                "set system saver.toml\nset time 3s\nset clients 16\nset keys 16\n{trigger}: kill for 0.1\n"
            ),
        );
        let summary = example.json("run --schedule schedule", code);
        assert_eq!(struck(&summary, "crash_points").len(), 1, "{summary}");
        assert!(example.read("ordeal-runs/latest/schedule").contains(&format!("{trigger}: kill it for")));
        if code == 10 {
            example.run("run --schedule ordeal-runs/latest/schedule").exits(10);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_system_without_power_losses_is_killed_at_its_calls() {
    let Some(example) = example() else { return };
    assert!(!example.run("run --system saver.toml --dry-run").exits(0).stdout.contains("kill-point"));
    example.edit("saver.toml", r#"["kill", "power"]"#, r#"["kill"]"#);
    assert!(example.run("run --system saver.toml --dry-run").exits(0).stdout.contains("episode kill-point"));
    let episodes = (0..3).map(|seed| format!("0 episode kill-point during steady seed {seed} for 0.1\n"));
    example
        .write("schedule", &format!("set system saver.toml\nset time 1s\n{}", String::from_iter(episodes)));
    let summary = example.json("run --schedule schedule --set careless=no", 0);
    assert!(struck(&summary, "crash_points").len() >= 3, "{summary}");
    assert!(lines(&example, "events.jsonl").iter().all(|event| event["kind"] != "power"));
}

#[test]
#[ignore = "long"]
fn every_kind_of_event_fires_and_is_stored() {
    let Some(example) = example() else { return };
    let schedule = r#"
        set nodes 3
        set time 7s
        0.3 on 20 ack on leader: kill it for 2
        0.3 on log "lost contact" : pause for 0
        0.3 on elected: cut for 0.3
        0.3 on disconnect: packets around it delay=1ms for 0.1
        0.3 on start: pause it for 0
        0.3 on connect "7000": pause follower for 0
        5 before sync "wal/*" on starting: disk it fails 1
        5.1 kill follower for 0.1
    "#;
    example.write("schedule", schedule);
    let summary = example.json("run --schedule schedule", 0);
    assert_eq!(summary["coverage"]["unfired_triggers"], json("[]"));
    assert_eq!(struck(&summary, "log_templates").len(), 1);
    let observations = lines(&example, "observations.jsonl");
    assert!(observations.is_sorted_by_key(|line| line["at_ns"].as_u64()));
    for class in
        ["ack", "elected", "start", "connect 7000", "disconnect 7000", "sync wal/#.wal", "log ready #"]
    {
        assert!(observations.iter().any(|line| line["class"] == class), "{class}");
    }
}

#[test]
fn a_trigger_that_cannot_fire_is_refused_and_one_that_did_not_is_reported() {
    let Some(example) = example() else { return };
    for (schedule, reason) in [
        ("set system saver.toml\non elected: kill", "does not say who leads"),
        ("set system saver.toml\nafter rename on leader: kill", "does not say who leads"),
        ("set system saver.toml\nepisode compose on connect: kill it", "no peer"),
        ("set system saver.toml\non send \"*/1 end\": kill peer", "no peer"),
        ("set nodes 3\non start on n7: kill", "cannot wait for n7"),
    ] {
        example.write("schedule", schedule);
        example.run("run --schedule schedule --dry-run").exits(2).reports_error(reason);
    }
    example.write("schedule", "after sync: kill");
    example.run("run --schedule schedule --net proxy").exits(2).reports_error("simulated disk");

    // The second trigger fires however little happens in the run's time, because the schedule itself causes its event.
    let faults = "after rename \"dump*\": kill\non start: kill for 0\n0 kill n1 for 0";
    example.write("schedule", &format!("set system saver.toml\nset time 1s\n{faults}"));
    let summary = example.json("run --schedule schedule --set careless=no --require-coverage", 14);
    assert_eq!(summary["coverage"]["unfired_triggers"], json(r#"["after rename \"dump*\""]"#));
    assert!(summary["weak"].to_string().contains("never fired"), "{summary}");
}

#[test]
#[ignore = "long"]
fn walks_and_crash_points_are_stored_as_steps_and_remembered() {
    let Some(example) = example() else { return };
    example.write(
        "schedule",
        "set nodes 3\nset time 1s\n0 episode walk seed 1 for 1\n0 episode compose on ack: kill it seed 2 for 1\n",
    );
    let strikes = || {
        let memory = json(&example.read("memory.json"));
        let system = memory["systems"].as_object().unwrap().values().next().unwrap().clone();
        let classes = ["events", "templates"].map(|list| system[list].as_object().unwrap().clone());
        let counts =
            classes.iter().flatten().flat_map(|(_, class)| class["struck"].as_object().unwrap().values());
        counts.map(|count| count.as_u64().unwrap()).sum::<u64>()
    };
    let summary = example.json("run --schedule schedule --memory memory.json", 0);
    let (first, steps) = (strikes(), summary["coverage"]["episodes"][0]["steps"].as_str().unwrap());
    let stored = example.read("ordeal-runs/latest/schedule");
    assert!(first > 0 && stored.contains(&format!("episode walk {steps} seed 1")), "{stored}");
    assert!(!stored.contains("memory"), "{stored}");
    example.write("stored", &stored);
    let summary = example.json("run --schedule stored --memory memory.json", 0);
    assert_eq!(summary["coverage"]["episodes"][0]["steps"], steps);
    assert!(strikes() > first);

    example.write("memory.json", "{\"version\":");
    example.run("run --memory memory.json").exits(3).reports_error("memory.json");
    assert_eq!(example.read("memory.json"), "{\"version\":");
}

#[test]
fn a_power_loss_undoes_a_rename_that_a_later_write_has_overtaken() {
    let Some(example) = example() else { return };
    // The start makes the event, however little else happens in the run's time.
    let walk = r#"episode walk steps restart n1 unsynced rename "state": power it then return n1 writes 1"#;
    example.write("schedule", &format!("set system saver.toml\nset time 1s\n0 {walk} for 30\n"));
    let summary = example.json("run --schedule schedule --set careless=late --audit=false", 0);
    assert_eq!(struck(&summary, "crash_points"), [r#"unsynced rename "state""#], "{summary}");
    assert!(example.read("ordeal-runs/latest/events.jsonl").contains(".tmp"), "the rename is lost");
}

#[test]
fn a_step_damages_no_node_that_another_fault_has_stopped() {
    let Some(example) = example() else { return };
    let steps = ["kill n1 then on ack: damage n1", "pause n1 then on ack: damage n1", "damage follower"];
    let episodes = steps.map(|steps| format!("0 episode compose on ack: {steps} rot seed 1 for 30\n"));
    example.write("schedule", &format!("set nodes 3\nset time 1s\nset failover 2s\n{}", episodes.concat()));
    let summary = example.json("run --schedule schedule", 0);
    let evidence = |at: usize| summary["coverage"]["episodes"][at]["evidence"].to_string();
    for at in [0, 1] {
        assert!(evidence(at).contains("was skipped: n1 is not running"), "{summary}");
    }
    assert!(evidence(2).contains("damage to files of n"), "{summary}");
}

#[test]
fn a_node_that_runs_out_of_descriptors_while_it_starts_may_exit() {
    let Some(example) = example() else { return };
    let episode = |seed| {
        format!(
            "0 episode compose during restart before sync on starting: limit it files=0 seed {seed} for 30\n"
        )
    };
    let episodes = String::from_iter((1..=4).map(episode));
    example.write("schedule", &format!("set nodes 3\nset time 1s\n{episodes}"));
    example.json("run --schedule schedule", 0);
    let logs = ["n1", "n2", "n3"].map(|node| example.read(&format!("ordeal-runs/latest/nodes/{node}/log")));
    assert!(logs.concat().contains("Too many open files"), "{logs:#?}");
}

#[test]
fn the_uniform_nemesis_changes_only_the_faults() {
    let example = Example::new();
    let schedule =
        |flags: &str| example.run(&format!("run --seed 1 --faults kill --dry-run{flags}")).exits(0).stdout;
    let (aimed, uniform) = (schedule(""), schedule(" --nemesis uniform"));
    let settings = |text: &str| {
        Vec::from_iter(
            text.lines()
                .filter(|line| line.starts_with("set ") && !line.starts_with("set faults"))
                .map(str::to_owned),
        )
    };
    assert_eq!(settings(&aimed), settings(&uniform));
    assert!(
        aimed.contains("\nepisode ") && !uniform.contains("episode") && uniform.contains(" kill "),
        "{uniform}"
    );
}

/// The stamp is renewed on a thread of its own, while the sync of the log's directory is held.
#[test]
fn the_store_restarts_after_a_power_loss_that_undoes_a_rollover() {
    let Some(example) = example() else { return };
    let steps = ["before sync \"wal/\" on ready: power it"; 10].join(" then ");
    let settings = "set nodes 3\nset time 1s\nset failover 1500ms\nset node-arg --segment-bytes=262144";
    example.write("schedule", &format!("{settings}\n0 episode crash-point {steps} for 1"));
    let summary = example.json("run --schedule schedule", 0);
    assert!(struck(&summary, "crash_points").contains(&"before sync \"wal/\"".to_owned()), "{summary}");
}

#[test]
fn a_takeover_strikes_the_follower_that_lags_and_leaves_it_with_the_old_leader() {
    let Some(example) = example() else { return };
    let settings = "set nodes 3\nset time 1s\nset failover 1500ms\nset faults kill,partition";
    let episode = "kill-point during takeover before write \"wal/\": kill it";
    example.write("schedule", &format!("{settings}\n0 episode {episode} for 30"));
    let summary = example.json("run --schedule schedule", 0);
    let evidence = summary["coverage"]["episodes"][0]["evidence"].as_array().unwrap();
    let evidence = Vec::from_iter(evidence.iter().filter_map(|it| it.as_str()));
    let alone =
        |cut: &&str| cut.strip_prefix("cut ")?.split(" | ").find(|side| side.len() == 2).map(str::to_owned);
    let [lagging, old, new] = &Vec::from_iter(evidence.iter().filter_map(alone))[..] else {
        panic!("{evidence:?}")
    };
    assert!(lagging != old && old != new && new != lagging, "{evidence:?}");
    assert!(evidence.contains(&&*format!("kill {lagging}")), "{evidence:?}");
}

#[test]
fn a_report_of_corruption_fails_a_run_without_damage() {
    let Some(example) = example() else { return };
    example.edit("saver.toml", "[parameters]", "corruption_patterns = ['saved 3 keys']\n[parameters]");
    example
        .write("schedule", "set strategy aimed\nset keys 4\nset time 1s\n0 on answer 100: power n1 for 0\n");
    let summary = example.json("run --system saver.toml --set careless=no --schedule schedule", 12);
    assert!(
        summary["findings"][0]["what"].as_str().unwrap().starts_with("n1 reports corruption"),
        "{summary}"
    );
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn crash_points_find_a_window_between_two_calls_and_pass_the_repair() {
        let Some(example) = example() else { return };
        // Episodes with a time all run, however slow the machine is.
        let write_schedule = |count| {
            let episodes =
                (0..count).map(|seed| format!("0 episode crash-point during steady seed {seed} for 0.1\n"));
            example.write(
                "schedule",
                &format!("set system saver.toml\nset time 1s\n{}", String::from_iter(episodes)),
            );
        };
        write_schedule(3);
        let summary = example.json("run --schedule schedule --set careless=no", 0);
        assert!(struck(&summary, "crash_points").len() >= 3, "{summary}");
        write_schedule(12);
        let summary = example.json("run --schedule schedule", 10);
        assert_eq!(summary["coverage"]["disk_model"], "ext4");
        assert!(example.read("ordeal-runs/latest/schedule").contains("episode crash-point during"));
        let report = example.read("ordeal-runs/latest/report.html");
        assert!(report.contains("saved # keys &lt;b&gt;") && !report.contains("keys <b>"));
    }
}
