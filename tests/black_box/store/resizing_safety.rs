//! Resizing never leaves a local cluster worse than it was, and clusters that an earlier release has stranded start.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use ordeal_client::wire::{GroupId, MemberChange, NodeId};
use ordeal_client::{CONTROLLER, Client};
use serde_json::Value;
use test_support::{Need, require};

use super::growth::fill_to_quota;
use super::{Contents, client, contents, fill};
use crate::access::http::curl;
use crate::access::{Detached, kill_all};
use crate::{ChildGuard, CommandOutput, json, ordeal, processes_of, wait_until};

/// A local cluster and the writes that it has acknowledged.
pub(super) struct Store {
    pub(super) cluster: Detached,
    pub(super) written: Contents,
    net: &'static str,
}

/// The state that a refused command must not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Shape {
    /// The nodes that the cluster runs.
    pub(super) nodes: BTreeSet<u32>,
    /// The members of g0 and of the groups in the shard map.
    pub(super) voters: BTreeMap<u32, BTreeSet<u32>>,
    pub(super) learners: BTreeMap<u32, BTreeSet<u32>>,
    /// The group of each shard.
    pub(super) owners: Vec<u32>,
    pub(super) migrations: usize,
}

impl Store {
    pub(super) fn up(net: &'static str, flags: &str) -> Store {
        let cluster = Detached::up(&Vec::from_iter(["--net", net].into_iter().chain(flags.split(' '))));
        let written = fill(&cluster.variable("ORDEAL_ENDPOINTS"), "first", 40, 8);
        Store { cluster, written, net }
    }

    pub(super) fn run(&self, line: &str) -> CommandOutput {
        self.cluster.run(&Vec::from_iter(line.split(' ')))
    }

    pub(super) fn endpoints(&self) -> String {
        self.cluster.variable("ORDEAL_ENDPOINTS")
    }

    pub(super) fn restart(&self) {
        self.run("cluster down").exits(0);
        self.start();
    }

    /// Kills all processes of the cluster.
    pub(super) fn kill(&self) {
        let dir = self.cluster.dir();
        wait_until("the cluster is gone", || {
            kill_all(&dir);
            // A dying process loses its command line before it closes its sockets.
            processes_of(&dir).is_empty() && UnixStream::connect(dir.join("control.sock")).is_err()
        });
    }

    /// Starts the cluster, all of whose nodes must come up with all writes.
    pub(super) fn start(&self) {
        self.cluster.start(&["--net", self.net]);
        let status = self.run("cluster status --json").exits(0).stdout;
        assert!(status.lines().all(|line| json(line)["state"] == "up"), "{status}");
        let found = contents(&self.endpoints());
        for (key, value) in &self.written {
            assert_eq!(found.get(key), Some(value), "{}", String::from_utf8_lossy(key));
        }
    }

    /// Waits until every group has a leader, which alone is sure of the members.
    pub(super) fn shape(&self) -> Shape {
        let configuration = self.client().configuration(None).unwrap();
        let mut groups = BTreeMap::new();
        wait_until("every group has a leader", || {
            let listed = self.run("kv member list --json --timeout 20s").exits(0).stdout;
            groups = listed.lines().map(json).map(|line| (number(&line["group"]), line)).collect();
            groups.retain(|&id, line| {
                !line["leader"].is_null() && (id == 0 || configuration.groups.contains_key(&GroupId(id)))
            });
            groups.len() == configuration.groups.len() + 1
        });
        let members = |field: &str| {
            let nodes = |line: &Value| line[field].as_array().unwrap().iter().map(number).collect();
            groups.iter().map(|(&id, line)| (id, nodes(line))).collect()
        };
        let status = self.run("cluster status --json").exits(0).stdout;
        Shape {
            nodes: status.lines().map(|line| json(line)["node"].to_string().parse().unwrap()).collect(),
            voters: members("voters"),
            learners: members("learners"),
            owners: configuration.owners.iter().map(|owner| owner.group.0).collect(),
            migrations: configuration.moves.len(),
        }
    }

    fn client(&self) -> Client {
        client(&self.endpoints())
    }

    #[track_caller]
    fn assert_voters(&self, expected: &[(u32, &[u32])]) {
        let expected = expected.iter().map(|(group, nodes)| (*group, nodes.iter().copied().collect()));
        assert_eq!(self.shape().voters, expected.collect());
    }

    /// Checks that each command fails with its exit code and error, and that none changes anything.
    #[track_caller]
    fn refuses(&self, killed: &str, commands: &[(&str, i32, &str)]) {
        let before = self.shape();
        for node in killed.split_whitespace() {
            self.run(&format!("cluster kill {node}")).exits(0);
        }
        for (line, code, error) in commands {
            self.run(line).exits(*code).reports_error(error);
        }
        self.restart();
        assert_eq!(self.shape(), before);
    }

    fn edit_manifest(&self, field: &str, nodes: &[u32]) {
        let path = self.cluster.dir().join("cluster.json");
        let mut manifest = json(&std::fs::read_to_string(&path).unwrap());
        manifest[field] = nodes.into();
        std::fs::write(path, manifest.to_string()).unwrap();
    }
}

/// The number in an id like `"n4"`.
fn number(id: &Value) -> u32 {
    id.as_str().unwrap()[1..].parse().unwrap()
}

#[test]
fn a_cluster_moves_to_new_nodes_and_its_gateway_follows() {
    if !require(&[Need::Program("curl")]) {
        return;
    }
    let store = Store::up("auto", "--shards 8");
    let url = store.cluster.variable("ORDEAL_HTTP") + "/v1/kv/first0?timeout=30s";
    let read = || curl(&url, &[]).0;
    assert_eq!(read(), 200);
    store.run("cluster grow n4 n5 n6").exits(0);
    store.run("cluster shrink n1 n2 n3").exits(0);
    assert_eq!(read(), 200);
    store.restart();
    store.assert_voters(&[(0, &[4, 5, 6]), (2, &[4, 5, 6])]);
}

#[test]
fn the_kv_commands_retire_the_founders_through_their_endpoints() {
    let store = Store::up("auto", "--shards 8");
    let founders = store.endpoints();
    let kv = |line: &str| store.run(&format!("kv {line} --endpoints {founders}"));
    store.run("cluster grow n4 n5 n6").exits(0);
    kv("groups leave g1").exits(0);
    for node in ["n1", "n2", "n3", "n3"] {
        kv(&format!("member remove {node}")).exits(0);
    }
    store.run("kv transfer").exits(0);
    store.run("kv groups join g1").exits(5);
    store.restart();
    store.assert_voters(&[(0, &[4, 5, 6]), (2, &[4, 5, 6])]);
}

#[test]
fn the_shard_map_follows_the_replicas_of_a_group() {
    let store = Store::up("proxy", "--shards 8");
    store.run("cluster grow n4 n5 n6 --group g1").exits(0);
    store.run("cluster shrink n1 n2 n3").exits(0);
    store.restart();
    store.assert_voters(&[(0, &[4, 5, 6]), (1, &[4, 5, 6])]);
}

#[test]
fn a_lone_node_is_replaced() {
    let store = Store::up("auto", "--nodes 1");
    for _repeated in 0..2 {
        store.run("cluster replace n1 n2").exits(0);
    }
    store.restart();
    store.assert_voters(&[(0, &[2]), (1, &[2])]);
}

#[test]
fn a_kill_takes_simulated_disks_and_nodes_back_together() {
    if !require(&[Need::SimulatedDisks]) {
        return;
    }
    let store = Store::up("auto", "--nodes 1 --simulated-disk");
    store.restart();
    store.run("cluster replace n1 n2").exits(0);
    store.kill();
    store.start();
    store.assert_voters(&[(0, &[1]), (1, &[1])]);
    store.run("cluster replace n1 n2").exits(0);
    store.restart();
    store.assert_voters(&[(0, &[2]), (1, &[2])]);
}

#[test]
fn a_change_that_would_cost_replicas_is_refused() {
    let store = Store::up("auto", "--replicas 3 --shards 8");
    store.run("cluster grow n4 n5 n6").exits(0);
    let fifth = store.endpoints().split(',').nth(4).unwrap().to_owned();
    store.refuses(
        "",
        &[
            ("cluster shrink n1 n2 n3 n4", 2, "--replicas 3"),
            ("cluster grow n7", 2, "on 1 node"),
            ("cluster replace n4 n5", 2, "would lose a replica"),
            (&format!("kv member replace n4 n5={fifth}"), 5, "would lose a replica"),
        ],
    );
}

#[test]
#[ignore = "long"]
fn a_change_that_one_group_cannot_make_begins_in_none() {
    let store = Store::up("auto", "--nodes 5 --groups 2 --replicas 3 --shards 8");
    // n1 is in both groups, and only the second one has n4 and n5.
    store.refuses("n4", &[("kv member remove n1", 5, "g2 has no majority without n1")]);
    store.refuses(
        "n4 n5",
        &[
            ("cluster replace n1 n6", 13, "g2 has no majority"),
            ("cluster grow n6 n7 n8", 13, "g2 has no majority"),
            ("kv groups leave g1 --timeout 3s", 5, "g2 has no majority"),
        ],
    );
}

#[test]
fn a_shrink_after_which_the_data_would_not_fit_is_refused() {
    let store = Store::up("proxy", "--nodes 2 --groups 2 --replicas 1 --node-arg=--quota-bytes=200KB");
    fill_to_quota(&store.endpoints(), &mut Contents::new());
    store.refuses("", &[("cluster shrink n2", 2, "quota")]);
}

#[test]
fn a_repeated_grow_waits_for_the_shards_of_the_first() {
    let store = Store::up("auto", "--nodes 1 --shards 64");
    fill(&store.endpoints(), "large", 400, 50_000);
    store.run("cluster grow n2 --group g0").exits(0);
    store.run("kv groups join g2=n2 --no-wait").exits(0);
    store.run("cluster grow n2").exits(0);
    let configuration = store.client().configuration(None).unwrap();
    assert_eq!(configuration.owners.iter().filter(|owner| owner.group == GroupId(2)).count(), 32);
}

#[test]
fn of_two_shrinks_that_are_unsafe_together_one_is_refused() {
    let store = Store::up("proxy", "--replicas 3");
    store.run("cluster grow n4 --group g1").exits(0);
    let shrink = |node| {
        let mut command = ordeal(["cluster", "shrink", node, "--dir"]);
        ChildGuard(
            command.arg(store.cluster.dir()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap(),
        )
    };
    let codes = ["n1", "n2"].map(shrink).map(|mut command| command.0.wait().unwrap().code());
    assert_eq!(BTreeSet::from(codes), [Some(0), Some(2)].into());
    assert_eq!(store.shape().voters[&1].len(), 3);
}

#[test]
fn a_cluster_with_fewer_nodes_than_its_replicas_starts() {
    let store = Store::up("auto", "--replicas 3");
    store.run("kv member remove n3").exits(0);
    store.run("cluster down").exits(0);
    store.edit_manifest("removed", &[3]);
    store.start();
    store.run("cluster grow n4 --group g1").exits(0);
    store.assert_voters(&[(0, &[1, 2, 4]), (1, &[1, 2, 4])]);
}

#[test]
#[ignore = "long"]
fn a_cluster_with_a_sixteenth_node_that_never_ran_starts_and_replaces_a_node() {
    test_support::cluster_slots(3);
    let store = Store::up("auto", "--nodes 15 --replicas 3 --shards 8");
    store.run("cluster down").exits(0);
    store.edit_manifest("added", &[16]);
    store.start();
    store.run("cluster grow n16 --group g1").exits(0);
    store.run("cluster grow n17 --group g1").exits(2).reports_error("the limit is 16");
    store.run("cluster replace n1 n17").exits(0);
    store.restart();
    store.assert_voters(&[(0, &[2, 3, 4, 5, 17]), (1, &[2, 3, 16, 17])]);
}

/// This is how `shrink n1 n2 n3` once ended: n1 and n2 still run, and n3 is the only voter of g0.
#[test]
fn a_cluster_whose_shard_map_has_one_voter_starts_and_completes_its_shrink() {
    let store = Store::up("auto", "--shards 8");
    store.run("cluster grow n4 n5 n6 --group g1").exits(0);
    let change = |group, change| store.client().change_members(group, &change).unwrap();
    for (node, address) in (1..).map(NodeId).zip(store.endpoints().split(',').map(str::to_owned)) {
        if node.0 <= 3 {
            change(GroupId(1), MemberChange::Remove { node });
        }
        if node.0 != 3 {
            change(CONTROLLER, MemberChange::Remove { node });
        }
        if node.0 > 3 {
            change(CONTROLLER, MemberChange::AddLearner { node, address });
        }
    }
    store.restart();
    store.assert_voters(&[(0, &[3]), (1, &[4, 5, 6])]);
    store.run("cluster shrink n1 n2 n3").exits(0);
    store.restart();
    store.assert_voters(&[(0, &[4, 5, 6]), (1, &[4, 5, 6])]);
}
