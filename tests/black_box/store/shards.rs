//! Shard migrations between groups that each run on a subset of the nodes, through the `kv` commands.

use super::members::{Cluster, ports, start};
use crate::{execute, json, ordeal, wait_until};

/// Starts six nodes in two disjoint groups of three.
fn cluster() -> Cluster {
    SixNodes::with_groups(2).cluster
}

/// Six nodes that can be killed and started again.
pub(crate) struct SixNodes {
    pub(crate) cluster: Cluster,
    ports: [u16; 6],
    flags: Vec<String>,
}

impl SixNodes {
    /// Starts the nodes with `groups` groups of three.
    pub(crate) fn with_groups(groups: usize) -> SixNodes {
        let dir = tempfile::tempdir().expect("a directory");
        let ports: [u16; 6] = ports();
        let flags = flags(ports, groups);
        let nodes = (1..=6).map(|id| (id, start(dir.path(), id, ports[id - 1], &flags))).collect();
        let endpoints: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let cluster = Cluster { nodes, endpoints: endpoints.join(","), dir };
        wait_until("the groups register with the controller", || {
            let listed = cluster.kv(&["groups", "list"]).stdout;
            listed.contains("n1=") && (groups == 1 || listed.contains("n6="))
        });
        SixNodes { cluster, ports, flags }
    }

    /// Kills the nodes simultaneously with SIGKILL and restarts them.
    pub(crate) fn kill_and_restart(&mut self, nodes: &[usize]) {
        for node in nodes {
            drop(self.cluster.nodes.remove(node));
        }
        for &id in nodes {
            let node = start(self.cluster.dir.path(), id, self.ports[id - 1], &self.flags);
            self.cluster.nodes.insert(id, node);
        }
    }

    /// Restarts the stopped nodes.
    pub(crate) fn restart_stopped(&mut self) {
        let stopped: Vec<usize> = (1..=6).filter(|id| !self.cluster.nodes.contains_key(id)).collect();
        self.kill_and_restart(&stopped);
    }

    /// Returns the number of shards that each group owns.
    fn shares(&self) -> Vec<(String, u64)> {
        let listed = self.cluster.kv(&["groups", "list", "--json", "--timeout", "20s"]).exits(0).stdout;
        let share =
            |line: serde_json::Value| Some((line["group"].as_str()?.to_owned(), line["shards"].as_u64()?));
        listed.lines().map(json).filter_map(share).collect()
    }

    fn number(&self) -> String {
        json(&self.cluster.kv(&["shards", "show", "--json"]).exits(0).stdout)["number"].to_string()
    }
}

fn flags(ports: [u16; 6], groups: usize) -> Vec<String> {
    let mut flags: Vec<String> = (1..=6)
        .flat_map(|id| ["--member".to_owned(), format!("n{id}=127.0.0.1:{}", ports[id - 1])])
        .collect();
    let groups = groups.to_string();
    flags.extend(["--replicas", "3", "--shards", "8", "--groups", &groups].map(str::to_owned));
    flags
}

/// All shards migrate out of a group and back. At every step, all keys are readable through any node.
#[test]
fn a_group_leaves_and_joins_again_and_every_key_is_still_there() {
    let cluster = cluster();
    for number in 0..24 {
        cluster.kv(&["put", &format!("key {number}"), &number.to_string(), "--timeout", "20s"]).exits(0);
    }
    let assert_all_keys = |cluster: &Cluster| {
        for number in 0..24 {
            let read = cluster.kv(&["get", &format!("key {number}"), "--timeout", "20s"]).exits(0);
            assert_eq!(read.stdout, format!("{number}\n"));
        }
    };
    for what in ["4 shards moved", "no shard had to move"] {
        let left = cluster.kv(&["groups", "leave", "g1", "--json"]).exits(0).stdout;
        assert_eq!(json(&left)["what"], what, "{left}");
    }
    let shown = json(&cluster.kv(&["shards", "show", "--json"]).exits(0).stdout);
    let owners = shown["owners"].as_array().expect("owners");
    assert!(owners.iter().all(|owner| owner["group"] == "g2"), "{shown}");
    assert_all_keys(&cluster);
    cluster.kv(&["groups", "join", "g1"]).exits(0);
    let listed = cluster.kv(&["groups", "list", "--json"]).exits(0).stdout;
    assert!(listed.lines().map(json).all(|group| group["shards"] == 4), "{listed}");
    assert_all_keys(&cluster);
    // Old configurations stay available.
    let first = json(&cluster.kv(&["shards", "show", "--number", "1", "--json"]).exits(0).stdout);
    assert_eq!((&first["number"], &first["owners"][1]["group"]), (&1.into(), &"g2".into()));
    let moved = cluster.kv(&["shards", "move", "s0", "g2"]).exits(0).stdout;
    assert!(moved.ends_with("1 shard moved\n") || moved.ends_with("no shard had to move\n"), "{moved}");
    let one = cluster.endpoints.split(',').next().expect("one");
    let via_one_node = execute(&mut ordeal(["kv", "get", "key 7", "--endpoints", one]));
    assert_eq!(via_one_node.exits(0).stdout, "7\n");
}

/// The group is created on nodes without data, which are all killed during its creation and again afterwards.
#[test]
fn a_new_group_is_created_and_every_key_is_still_there() {
    let mut six = SixNodes::with_groups(1);
    for number in 0..24 {
        six.cluster.kv(&["put", &format!("key {number}"), &number.to_string(), "--timeout", "20s"]).exits(0);
    }
    let assert_all_keys = |six: &SixNodes| {
        for number in 0..24 {
            let read = six.cluster.kv(&["get", &format!("key {number}"), "--timeout", "20s"]).exits(0);
            assert_eq!(read.stdout, format!("{number}\n"));
        }
    };
    six.cluster.kv(&["groups", "join", "g3=n4,n5,n6", "--no-wait"]).exits(0);
    six.kill_and_restart(&[4, 5, 6]);
    let shared = |six: &SixNodes, expected: &[(&str, u64)]| {
        wait_until("each group has its share", || {
            six.shares().iter().map(|(group, shards)| (group.as_str(), *shards)).eq(expected.iter().copied())
        });
    };
    shared(&six, &[("g1", 4), ("g3", 4)]);
    assert_all_keys(&six);
    six.kill_and_restart(&[1, 2, 3, 4, 5, 6]);
    assert_all_keys(&six);
    let listed = six.cluster.kv(&["member", "list", "--json"]).exits(0).stdout;
    let g3_status = listed.lines().map(json).find(|line| line["group"] == "g3").expect("it is listed");
    assert_eq!(g3_status["voters"], serde_json::json!(["n4", "n5", "n6"]), "{listed}");
    assert!(six.cluster.kv(&["status", "--timeout", "20s"]).exits(0).stdout.contains("g3"));
    let wal =
        execute(ordeal(["node", "inspect", "wal", "--group", "g3"]).arg(six.cluster.dir.path().join("5")));
    assert!(wal.exits(0).stdout.contains("g3"));
    // It leaves and rejoins like any other. Then two groups are created at once, one on nodes that already
    // host groups.
    six.cluster.kv(&["groups", "leave", "g3"]).exits(0);
    six.cluster.kv(&["groups", "join", "g3=n1,n2,n3"]).exits(5).reports_error("g3 existed before");
    six.cluster.kv(&["groups", "join", "g3"]).exits(0);
    let joined = six.cluster.kv(&["groups", "join", "g2=n1,n3,n5", "g4=n6", "--json"]).exits(0).stdout;
    assert_eq!(json(&joined)["what"], "4 shards moved", "{joined}");
    shared(&six, &[("g1", 2), ("g2", 2), ("g3", 2), ("g4", 2)]);
    assert_all_keys(&six);
}

#[test]
fn an_invalid_group_is_not_created() {
    let mut six = SixNodes::with_groups(1);
    let before = six.number();
    let many: Vec<String> = (2..=65).map(|group| format!("g{group}=n4")).collect();
    let too_many: Vec<&str> = ["groups", "join"].into_iter().chain(many.iter().map(String::as_str)).collect();
    for (words, names) in [
        (&["groups", "join", "g1=n4,n5,n6"][..], "g1 has joined already"),
        (&["groups", "join", "g3=n4,n5,n9"], "n9 is not a member of the cluster"),
        (&["groups", "join", "g0=n4"], "g0 is the controller's own group"),
        (&too_many, "more than 64 groups"),
    ] {
        six.cluster.kv(words).exits(5).reports_error(names);
    }
    let nodes: Vec<String> = (1..=18).map(|node| format!("n{node}")).collect();
    let large = format!("g3={}", nodes.join(","));
    for (words, names) in [
        (&["g3=n4,n5,n4"][..], "n4 is named twice for g3"),
        (&["g3="], "no nodes are named for g3"),
        (&["g3=n4", "g3=n5"], "g3 is named twice"),
        (&["g3=n4", "g1"], "cannot create g3 and rejoin g1"),
        (&[&large], "18 nodes are named for g3, the limit is 17"),
    ] {
        let refused = six.cluster.kv(&[&["groups", "join"], words].concat()).exits(2);
        assert!(refused.stderr.contains(names), "{}", refused.stderr);
    }
    drop(six.cluster.nodes.remove(&6));
    let words = "which is to be a member of g3, does not answer";
    six.cluster.kv(&["groups", "join", "g3=n4,n5,n6"]).exits(5).reports_error(words);
    assert_eq!(six.number(), before);
}

#[test]
fn invalid_changes_are_refused_and_have_no_effect() {
    let mut cluster = cluster();
    let number = |cluster: &Cluster| {
        json(&cluster.kv(&["shards", "show", "--json"]).exits(0).stdout)["number"].to_string()
    };
    let before = number(&cluster);
    for (words, names) in [
        (&["shards", "move", "s0", "g9"][..], "there is no g9"),
        (&["shards", "move", "s8", "g1"], "there is no s8, the last one is s7"),
        (&["shards", "cancel", "s0"], "no migration of s0 is in progress"),
        (&["shards", "show", "--number", "99"], "there is no such configuration"),
        (&["groups", "leave", "g1", "g2"], "no group would be left to own the shards"),
        (&["groups", "leave", "g7"], "there is no g7"),
        (&["groups", "join", "g1=n1,n2"], "g1 has joined already"),
        (&["groups", "join", "g9"], "no node that answers has a member of g9"),
    ] {
        cluster.kv(words).exits(5).reports_error(names);
    }
    let keys = ["--then", "put a 1", "--then", "put b 2"];
    let txn = cluster.kv(&[&["txn", "--timeout", "60s"], &keys[..]].concat()).exits(5);
    txn.reports_error("a transaction has one shard");
    assert_eq!(number(&cluster), before);
    // A group can rejoin only if all its members respond.
    cluster.kv(&["groups", "leave", "g2", "--timeout", "30s"]).exits(0);
    drop(cluster.nodes.remove(&6));
    cluster.kv(&["groups", "join", "g2"]).exits(5).reports_error("n6 at 127.0.0.1:");
}
