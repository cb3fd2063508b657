//! A cluster by hand, from three shells at once.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use super::shards::json;
use super::{Done, Guarded, are_level, done, ordeal, processes_of, soon};

pub(super) struct ByHand {
    child: Guarded,
    dir: tempfile::TempDir,
    endpoints: String,
}

impl ByHand {
    pub(super) fn up(net: &str) -> ByHand {
        let dir = tempfile::tempdir().expect("a directory");
        ByHand::up_in(dir, net, &[])
    }

    fn up_in(dir: tempfile::TempDir, net: &str, flags: &[&str]) -> ByHand {
        let mut command = ordeal(["cluster", "up", "--net", net, "--dir"]);
        let child = command.arg(dir.path()).args(flags).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let mut child = Guarded(child.expect("up"));
        let mut lines =
            BufReader::new(child.0.stdout.take().expect("its output")).lines().map_while(Result::ok);
        let export = lines.find_map(|line| Some(line.strip_prefix("export ORDEAL_ENDPOINTS=")?.to_owned()));
        ByHand { child, dir, endpoints: export.expect("the endpoints") }
    }

    pub(super) fn kv(&self, words: &[&str]) -> Done {
        done(ordeal(["kv"]).args(words).env("ORDEAL_ENDPOINTS", &self.endpoints))
    }

    /// With more patience than a person has: the machine may stand still for seconds.
    fn asked(&self, words: &[&str]) -> Done {
        self.kv(&[words, &["--timeout", "20s"]].concat())
    }

    fn cluster(&self, words: &[&str]) -> Done {
        done(ordeal(["cluster"]).args(words).env("ORDEAL_CLUSTER", self.dir.path()))
    }

    /// Where its nodes' data lies.
    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn endpoints(&self) -> &str {
        &self.endpoints
    }

    /// Waits until all nodes have all that was written: a majority has it at once, the last one a little later.
    pub(super) fn is_level(&self) {
        soon("all are level", || are_level(&self.kv(&["status", "--json"]).stdout, 3, 2));
    }

    pub(super) fn down(mut self) -> tempfile::TempDir {
        self.cluster(&["down"]).exits(0);
        let status = self.child.0.wait().expect("it ends");
        assert!(status.success(), "{status}");
        soon("all of its processes are gone", || processes_of(self.dir.path()).is_empty());
        self.dir
    }
}

fn lives_and_remembers(net: &str) {
    let cluster = ByHand::up(net);
    clears_little_memory_at_once(cluster.dir());
    cluster.asked(&["put", "greeting", "hello"]).exits(0);
    assert_eq!(cluster.asked(&["get", "greeting"]).exits(0).stdout, "hello\n");
    counts_nothing_as_told_that_could_not_be(cluster.endpoints());
    let status = cluster.cluster(&["status", "--json"]).exits(0).stdout;
    assert!(status.lines().map(json).any(|node| node["leads"] != serde_json::json!([])), "{status}");
    for node in status.lines().map(json) {
        // The process that whoever asks knows by this number.
        let command = std::fs::read_to_string(format!("/proc/{}/cmdline", node["pid"])).expect("it lives");
        let its_own = format!("--id\0n{}\0", node["node"]);
        assert!(command.contains(&its_own), "{command}");
    }
    assert!(cluster.cluster(&["kill", "n1"]).exits(0).stdout.contains("signal 9"));
    cluster.asked(&["append", "greeting", " world"]).exits(0);
    assert!(cluster.cluster(&["status"]).exits(0).stdout.contains("down"));
    cluster.cluster(&["start", "n1"]).exits(0);
    assert!(cluster.cluster(&["pause", "n2"]).exits(0).stdout.contains("state T"));
    cluster.asked(&["put", "other", "1"]).exits(0);
    cluster.cluster(&["resume", "n2"]).exits(0);
    let can_delay = can_delay(net);
    if can_delay {
        cluster.cluster(&["packets", "all", "delay=5ms"]).exits(0);
    }
    assert!(cluster.cluster(&["partition", "n3 | n1 n2"]).exits(0).stdout.contains("silent"));
    let status = cluster.cluster(&["status"]).exits(0).stdout;
    assert!(status.contains("in force: partition n3 | n1 n2"), "{status}");
    assert_eq!(status.contains("delay=5ms"), can_delay, "{status}");
    cluster.asked(&["cas", "other", "2", "--expect", "1"]).exits(0);
    cluster.asked(&["txn", "--if", "other = 1", "--then", "put other 3", "--else", "get other"]).exits(1);
    let keys =
        ["--then", "get a", "--then", "get b", "--then", "get c", "--then", "get d", "--then", "get e"];
    cluster.kv(&[&["txn", "--timeout", "60s"], &keys[..]].concat()).exits(5).explains("{tag}");
    assert_eq!(cluster.cluster(&["heal"]).exits(0).stdout.contains("clear packet faults"), can_delay);
    assert!(!cluster.cluster(&["status"]).exits(0).stdout.contains("in force"));
    cluster.cluster(&["kill", "n7"]).exits(13).explains("n7");
    cluster.cluster(&["partition", "n1"]).exits(13).explains("cuts nothing");
    let again = ByHand::up_in(cluster.down(), net, &[]);
    assert_eq!(again.asked(&["get", "greeting"]).exits(0).stdout, "hello world\n");
    assert_eq!(again.asked(&["get", "other"]).exits(0).stdout, "2\n");
    again.asked(&["get", "nothing"]).exits(1);
    again.kv(&["status"]).exits(0);
    refuses_a_second(again.dir.path());
    again.down();
}

/// Where an answer cannot be written nobody has it: a watch ends, and goes on before what it could not tell.
fn counts_nothing_as_told_that_could_not_be(endpoints: &str) {
    let full = || File::options().write(true).open("/dev/full").expect("every Linux has it");
    let into_full = |words: &[&str]| {
        let command = &mut ordeal(["kv"]);
        done(command.args(words).env("ORDEAL_ENDPOINTS", endpoints).stdout(full()))
            .exits(4)
            .explains("standard output")
    };
    let watched = into_full(&["watch", "greeting", "--from", "0.0"]).stderr;
    assert!(watched.contains("resume with --from 0.0\n"), "{watched}");
    into_full(&["put", "unheard", "1"]);
    into_full(&["status"]);
}

/// Large pages are off for each node, though nobody told it so.
fn clears_little_memory_at_once(dir: &Path) {
    let nodes = processes_of(dir).into_iter().filter(|(_, line)| line.contains("node start"));
    let large = nodes.map(|(pid, _)| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
        status.lines().find_map(|line| line.strip_prefix("THP_enabled:")).map(|value| value.trim() != "0")
    });
    let large: Vec<_> = large.flatten().collect();
    assert!(large.len() >= 3 && !large.contains(&true), "{large:?}");
}

/// The proxy can always delay; the kernel backend needs NFQUEUE.
fn can_delay(net: &str) -> bool {
    let plans = |faults| {
        done(&mut ordeal(["run", "--dry-run", "--net", "kernel", "--faults", faults])).code == Some(0)
    };
    let is_proxy = net == "proxy" || json(&done(&mut ordeal(["doctor", "--json"])).stdout)["net"] != "kernel";
    let can_delay = is_proxy || plans("packets");
    if !can_delay {
        eprintln!("skipped: packet faults are not available");
    }
    can_delay
}

fn refuses_a_second(dir: &Path) {
    done(ordeal(["cluster", "up", "--dir"]).arg(dir)).exits(13).explains("runs in");
}

#[test]
fn in_the_best_lab_there_is() {
    lives_and_remembers("auto");
}

#[test]
fn behind_proxies() {
    lives_and_remembers("proxy");
}

/// Only its members know a group that has left, and each start of a cluster by hand has other addresses.
#[test]
fn a_group_that_left_is_not_forgotten() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = ByHand::up_in(dir, "proxy", &["--nodes", "6", "--groups", "2", "--replicas", "3"]);
    cluster.asked(&["groups", "leave", "g2"]).exits(0);
    let removed = cluster.asked(&["member", "remove", "n6"]).exits(0).stdout;
    assert!(removed.contains("g2: n6 is not a member"), "{removed}");
    let again = ByHand::up_in(cluster.down(), "proxy", &[]);
    again.asked(&["groups", "join", "g2"]).exits(0);
    again.asked(&["groups", "join", "g3=n1,n2,n3"]).exits(0);
    again.down();
}
