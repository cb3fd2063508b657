//! A local cluster (`ordeal cluster up`), controlled by concurrent commands.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use test_support::{Need, require};

use crate::{ChildGuard, CommandOutput, execute, have_converged, json, ordeal, processes_of, wait_until};

pub(crate) struct ForegroundCluster {
    child: ChildGuard,
    dir: tempfile::TempDir,
    endpoints: String,
}

impl ForegroundCluster {
    pub(crate) fn up(net: &str) -> ForegroundCluster {
        let dir = tempfile::tempdir().expect("a directory");
        ForegroundCluster::up_in(dir, net, &[])
    }

    pub(crate) fn up_in(dir: tempfile::TempDir, net: &str, flags: &[&str]) -> ForegroundCluster {
        let mut command = ordeal(["cluster", "up", "--net", net, "--dir"]);
        let child = command.arg(dir.path()).args(flags).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let mut child = ChildGuard(child.expect("up"));
        let mut lines =
            BufReader::new(child.0.stdout.take().expect("its output")).lines().map_while(Result::ok);
        let export = lines.find_map(|line| Some(line.strip_prefix("export ORDEAL_ENDPOINTS=")?.to_owned()));
        ForegroundCluster { child, dir, endpoints: export.expect("the endpoints") }
    }

    pub(crate) fn kv(&self, args: &[&str]) -> CommandOutput {
        execute(ordeal(["kv"]).args(args).env("ORDEAL_ENDPOINTS", &self.endpoints))
    }

    /// Runs `kv` with a long timeout, because a busy machine may stall for seconds.
    pub(crate) fn kv_with_long_timeout(&self, args: &[&str]) -> CommandOutput {
        self.kv(&[args, &["--timeout", "20s"]].concat())
    }

    pub(crate) fn cluster(&self, args: &[&str]) -> CommandOutput {
        execute(ordeal(["cluster"]).args(args).env("ORDEAL_CLUSTER", self.dir.path()))
    }

    /// Returns the directory of the nodes' data.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn endpoints(&self) -> &str {
        &self.endpoints
    }

    /// Waits until all nodes have applied all writes. One node may lag behind the majority.
    pub(crate) fn wait_until_converged(&self) {
        wait_until("all nodes converge", || have_converged(&self.kv(&["status", "--json"]).stdout, 3, 2));
    }

    pub(crate) fn down(mut self) -> tempfile::TempDir {
        self.cluster(&["down"]).exits(0);
        let status = self.child.0.wait().expect("it ends");
        assert!(status.success(), "{status}");
        wait_until("all of its processes are gone", || processes_of(self.dir.path()).is_empty());
        self.dir
    }
}

fn survives_faults_and_a_restart(net: &str) {
    let cluster = ForegroundCluster::up(net);
    huge_pages_are_disabled(cluster.dir());
    cluster.kv_with_long_timeout(&["put", "greeting", "hello"]).exits(0);
    assert_eq!(cluster.kv_with_long_timeout(&["get", "greeting"]).exits(0).stdout, "hello\n");
    unwritten_output_counts_as_undelivered(cluster.endpoints());
    operations_are_sent_by_hand(&cluster);
    let status = cluster.cluster(&["status", "--json"]).exits(0).stdout;
    assert!(status.lines().map(json).any(|node| node["leads"] != serde_json::json!([])), "{status}");
    for node in status.lines().map(json) {
        // The reported pid must be valid in the caller's pid namespace.
        let command = std::fs::read_to_string(format!("/proc/{}/cmdline", node["pid"])).expect("it lives");
        let id_flag = format!("--id\0n{}\0", node["node"]);
        assert!(command.contains(&id_flag), "{command}");
    }
    assert!(cluster.cluster(&["kill", "n1"]).exits(0).stdout.contains("signal 9"));
    cluster.kv_with_long_timeout(&["append", "greeting", " world"]).exits(0);
    assert!(cluster.cluster(&["status"]).exits(0).stdout.contains("down"));
    cluster.cluster(&["start", "n1"]).exits(0);
    assert!(cluster.cluster(&["pause", "n2"]).exits(0).stdout.contains("state T"));
    cluster.kv_with_long_timeout(&["put", "other", "1"]).exits(0);
    cluster.cluster(&["resume", "n2"]).exits(0);
    let can_delay = can_delay(net);
    if can_delay {
        cluster.cluster(&["packets", "all", "delay=5ms"]).exits(0);
    }
    assert!(cluster.cluster(&["partition", "n3 | n1 n2"]).exits(0).stdout.contains("silent"));
    let status = cluster.cluster(&["status"]).exits(0).stdout;
    assert!(status.contains("in force: partition n3 | n1 n2"), "{status}");
    assert_eq!(status.contains("delay=5ms"), can_delay, "{status}");
    cluster.kv_with_long_timeout(&["cas", "other", "2", "--expect", "1"]).exits(0);
    cluster
        .kv_with_long_timeout(&["txn", "--if", "other = 1", "--then", "put other 3", "--else", "get other"])
        .exits(1);
    let keys =
        ["--then", "get a", "--then", "get b", "--then", "get c", "--then", "get d", "--then", "get e"];
    cluster.kv(&[&["txn", "--timeout", "60s"], &keys[..]].concat()).exits(5).reports_error("{tag}");
    assert_eq!(cluster.cluster(&["heal"]).exits(0).stdout.contains("clear packet faults"), can_delay);
    assert!(!cluster.cluster(&["status"]).exits(0).stdout.contains("in force"));
    cluster.cluster(&["kill", "n7"]).exits(13).reports_error("n7");
    cluster.cluster(&["partition", "n1"]).exits(13).reports_error("cuts nothing");
    let restarted = ForegroundCluster::up_in(cluster.down(), net, &[]);
    assert_eq!(restarted.kv_with_long_timeout(&["get", "greeting"]).exits(0).stdout, "hello world\n");
    assert_eq!(restarted.kv_with_long_timeout(&["get", "other"]).exits(0).stdout, "2\n");
    restarted.kv_with_long_timeout(&["get", "nothing"]).exits(1);
    restarted.kv_with_long_timeout(&["status"]).exits(0);
    a_second_cluster_is_refused(restarted.dir.path());
    restarted.down();
}

fn operations_are_sent_by_hand(cluster: &ForegroundCluster) {
    // A new leader may refuse an operation, which then had no effect.
    let send = |line: &str| {
        let words =
            Vec::from_iter(["send", "--json", "--timeout=60s", "leader"].into_iter().chain(line.split(' ')));
        let mut reply = serde_json::Value::Null;
        wait_until("the leader takes the operation", || {
            reply = serde_json::from_str::<serde_json::Value>(&cluster.cluster(&words).stdout)
                .map_or(serde_json::Value::Null, |mut exchange| exchange["reply"].take());
            reply["type"] == "ok"
        });
        reply["value"].to_string()
    };
    assert_eq!(send("read greeting"), r#""hello""#);
    assert_eq!(
        send(r#"txn -w list-append [["append","{l}a",7],["r","{l}a",null]]"#),
        r#"[["append","{l}a",7],["r","{l}a",[7]]]"#
    );
    send(r#"open b {"a0":20,"a1":20}"#);
    send(r#"transfer b {"from":"a0","to":"a1","amount":3}"#);
    assert_eq!(send("-w bank read b"), r#"{"a0":17,"a1":23}"#);
}

/// Output that cannot be written counts as undelivered: a watch ends, with a resume position before that
/// change.
fn unwritten_output_counts_as_undelivered(endpoints: &str) {
    let full = || File::options().write(true).open("/dev/full").expect("/dev/full exists");
    let into_full = |args: &[&str]| {
        let command = &mut ordeal(["kv"]);
        execute(command.args(args).env("ORDEAL_ENDPOINTS", endpoints).stdout(full()))
            .exits(4)
            .reports_error("standard output")
    };
    let watched = into_full(&["watch", "greeting", "--from", "0.0"]).stderr;
    assert!(watched.contains("resume with --from 0.0\n"), "{watched}");
    into_full(&["put", "unheard", "1"]);
    into_full(&["status"]);
}

/// Each node disables transparent huge pages by default.
fn huge_pages_are_disabled(dir: &Path) {
    let nodes = processes_of(dir).into_iter().filter(|(_, line)| line.contains("node start"));
    let large = nodes.map(|(pid, _)| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
        status.lines().find_map(|line| line.strip_prefix("THP_enabled:")).map(|value| value.trim() != "0")
    });
    let large: Vec<_> = large.flatten().collect();
    assert!(large.len() >= 3 && !large.contains(&true), "{large:?}");
}

/// The proxy can always delay; the kernel backend needs NFQUEUE.
pub(crate) fn can_delay(net: &str) -> bool {
    net == "proxy" || Need::KernelNetwork.unmet().is_some() || require(&[Need::PacketFaults])
}

fn a_second_cluster_is_refused(dir: &Path) {
    execute(ordeal(["cluster", "up", "--dir"]).arg(dir)).exits(13).reports_error("runs in");
}

#[test]
fn works_with_the_default_backend() {
    survives_faults_and_a_restart("auto");
}

#[test]
fn works_with_the_proxy_backend() {
    survives_faults_and_a_restart("proxy");
}

/// Only its members know a group that has left, and a local cluster gets new addresses at each start.
#[test]
fn a_group_that_left_is_not_forgotten() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster =
        ForegroundCluster::up_in(dir, "proxy", &["--nodes", "6", "--groups", "2", "--replicas", "3"]);
    cluster.kv_with_long_timeout(&["groups", "leave", "g2"]).exits(0);
    let removed = cluster.kv_with_long_timeout(&["member", "remove", "n6"]).exits(0).stdout;
    assert!(removed.contains("g2: n6 is not a member"), "{removed}");
    let restarted = ForegroundCluster::up_in(cluster.down(), "proxy", &[]);
    restarted.kv_with_long_timeout(&["groups", "join", "g2"]).exits(0);
    restarted.kv_with_long_timeout(&["groups", "join", "g3=n1,n2,n3"]).exits(0);
    restarted.down();
}
