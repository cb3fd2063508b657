//! `ordeal cluster grow`, `replace` and `shrink`, and runs that grow the store.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use ordeal_client::wire::ReadLevel;

use super::growth::fill_to_quota;
use super::{Contents, SetOnDrop, client, listed};
use crate::cluster::local::ForegroundCluster;
use crate::support::example::Example;
use crate::{execute, json, ordeal};

const REGISTERS: u8 = 8;
const CLIENTS: u64 = 4;

fn nodes(cluster: &ForegroundCluster) -> Vec<u64> {
    let status = cluster.cluster(&["status", "--json"]).exits(0).stdout;
    status.lines().map(|line| json(line)["node"].as_u64().unwrap()).collect()
}

/// Reads and overwrites registers that other clients use too, and records that as a Jepsen history.
fn use_registers(endpoints: &str, process: u64, history: &Mutex<String>, is_done: &AtomicBool) {
    let mut client = client(endpoints);
    let mut value = process;
    while !is_done.load(Ordering::Relaxed) {
        for key in 0..REGISTERS {
            value += CLIENTS;
            record(history, process, ":invoke :f :write", key, &value.to_string());
            client.put(&[key], &value.to_le_bytes()).unwrap();
            record(history, process, ":ok :f :write", key, &value.to_string());

            let other = (key + 1) % REGISTERS;
            record(history, process, ":invoke :f :read", other, "nil");
            let found = client.get(&[other], ReadLevel::Linearizable).unwrap().value.unwrap();
            record(
                history,
                process,
                ":ok :f :read",
                other,
                &u64::from_le_bytes(found.try_into().unwrap()).to_string(),
            );
        }
    }
}

fn record(history: &Mutex<String>, process: u64, event: &str, key: u8, value: &str) {
    *history.lock().unwrap() += &format!("{{:process {process} :type {event} :value [{key} {value}]}}\n");
}

#[test]
fn a_full_cluster_grows_under_load_and_stays_linearizable() {
    let flags = ["--shards", "8", "--node-arg=--quota-bytes=200KB"];
    let cluster = ForegroundCluster::up_in(tempfile::tempdir().unwrap(), "auto", &flags);
    let endpoints = cluster.endpoints();
    let history = Mutex::new(String::new());
    for key in 0..REGISTERS {
        record(&history, 0, ":invoke :f :write", key, "0");
        client(endpoints).put(&[key], &0_u64.to_le_bytes()).unwrap();
        record(&history, 0, ":ok :f :write", key, "0");
    }
    let mut contents = Contents::new();
    fill_to_quota(endpoints, &mut contents);
    let keys_on_three = contents.len();

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _done = SetOnDrop(&is_done);
        for process in 0..CLIENTS {
            let history = &history;
            let is_done = &is_done;
            scope.spawn(move || use_registers(endpoints, process, history, is_done));
        }
        for _repeated in 0..2 {
            cluster.cluster(&["grow", "n4", "n5", "n6"]).exits(0);
        }
        cluster.cluster(&["kill", "n1"]).exits(0);
        cluster.cluster(&["replace", "n1", "n7"]).exits(0);
        fill_to_quota(endpoints, &mut contents);
    });
    assert!(10 * contents.len() >= 18 * keys_on_three, "{keys_on_three} keys, and then {}", contents.len());
    let path = cluster.dir().join("history.edn");
    std::fs::write(&path, history.into_inner().unwrap()).unwrap();
    execute(ordeal(["check"]).arg(&path)).exits(0);

    let cluster = ForegroundCluster::up_in(cluster.down(), "auto", &[]);
    assert_eq!(nodes(&cluster), [2, 3, 4, 5, 6, 7]);
    let mut client = client(cluster.endpoints());
    while contents.len() > keys_on_three / 2 {
        client.delete(&contents.pop_last().unwrap().0).unwrap();
    }
    let shrunk = cluster.cluster(&["shrink", "n4", "n5", "n6"]).exits(0);
    assert!(!shrunk.stderr.contains("warning"), "{}", shrunk.stderr);
    assert_eq!(nodes(&cluster), [2, 3, 7]);
    assert!(listed(&mut client, "k", 1_000, || {}) == contents, "the keys differ");
    cluster.down();
}

#[test]
fn a_new_node_gets_a_certificate_and_mistakes_change_nothing() {
    let flags = ["--tls", "--nodes", "1", "--shards", "4"];
    let cluster = ForegroundCluster::up_in(tempfile::tempdir().unwrap(), "proxy", &flags);
    let run = |line: &str| cluster.cluster(&Vec::from_iter(line.split(' ')));
    run("grow n2").exits(0);
    for _repeated in 0..2 {
        run("shrink n2").exits(0);
    }
    for (line, expected) in [
        ("grow n1", "in the cluster already"),
        ("grow n2", "used only once"),
        ("grow n3 n99", "n99 has no address"),
        ("grow n3 --group g9", "there is no g9"),
        ("shrink n1", "no group would be left"),
        ("shrink n9", "not in this cluster"),
        ("replace n1 n1", "itself"),
        ("replace n9 n3", "not in this cluster"),
    ] {
        run(line).exits(2).reports_error(expected);
    }
    run("pause n1").exits(0);
    run("grow n3").exits(13).reports_error("pause n1");
    run("resume n1").exits(0);
    assert_eq!(nodes(&cluster), [1]);
    // The id of the group that has left is not used again.
    run("grow n3").exits(0);
    assert_eq!(nodes(&cluster), [1, 3]);
    cluster.down();
}

#[test]
#[ignore = "long"]
fn a_run_grows_and_shrinks_the_store_under_faults() {
    let example = Example::new();
    let episodes =
        "0 episode grow seed 1 for 30\n0 episode reconfigure seed 2 for 30\n0 episode grow seed 3 for 30\n";
    example.write(
        "schedule",
        &format!("set time 1s\nset nodes 3\nset rate 100\nset faults members,kill,partition\n{episodes}"),
    );
    example.run("run --net proxy --schedule schedule").exits(0);
    let events = example.read("ordeal-runs/latest/events.jsonl");
    for change in ["grow by g2 on n4", "shrink by g2 on n4"] {
        assert!(events.contains(change), "{events}");
    }
}
