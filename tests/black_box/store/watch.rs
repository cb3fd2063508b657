//! `ordeal kv watch` delivers every change once and in order, across leader kills and shard migrations.

use std::io::{BufRead, BufReader, Lines};
use std::process::{ChildStdout, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use super::members::Cluster;
use super::shards::SixNodes;
use crate::{ChildGuard, json, ordeal};

/// An established watch, which reports every later write.
struct Watch {
    child: ChildGuard,
    lines: Lines<BufReader<ChildStdout>>,
    /// The start position, from the first line of output.
    from: String,
}

impl Watch {
    fn start(cluster: &Cluster, args: &[&str]) -> Watch {
        let mut command = ordeal(["kv", "watch", "--json"]);
        command.args(args).env("ORDEAL_ENDPOINTS", &cluster.endpoints).stdout(Stdio::piped());
        let mut child = ChildGuard(command.stderr(Stdio::null()).spawn().expect("it starts"));
        let mut lines = BufReader::new(child.0.stdout.take().expect("its output")).lines();
        let first = json(&lines.next().expect("a first line").expect("a line"));
        assert_eq!(first["what"], "begun", "{first}");
        Watch { child, lines, from: first["from"].as_str().expect("a place").to_owned() }
    }

    /// Returns the next `count` changes.
    fn take(&mut self, count: usize) -> Vec<Value> {
        self.lines.by_ref().take(count).map(|line| json(&line.expect("a line"))).collect()
    }

    /// Interrupts the watch. Returns the remaining changes and the resume position.
    fn end(mut self) -> (Vec<Value>, String) {
        let pid = Pid::from_raw(i32::try_from(self.child.0.id()).expect("a pid"));
        kill(pid, Signal::SIGINT).expect("it runs");
        let mut rest: Vec<Value> = self.lines.map(|line| json(&line.expect("a line"))).collect();
        assert_eq!(self.child.0.wait().expect("it ends").code(), Some(0));
        let last = rest.pop().expect("a last line");
        assert_eq!(last["what"], "ended", "{last}");
        (rest, last["from"].as_str().expect("a place").to_owned())
    }
}

/// Writes a number to a key, and returns the key, value and version that a watch must report.
fn put(cluster: &Cluster, key: &str, number: usize) -> [String; 3] {
    let value = number.to_string();
    let output = json(&cluster.kv(&["put", key, &value, "--json", "--timeout", "20s"]).exits(0).stdout);
    [key.to_owned(), value, output["made"].as_str().expect("a version").to_owned()]
}

fn reported(changes: &[Value]) -> Vec<[String; 3]> {
    let text = |change: &Value, field: &str| change[field].as_str().unwrap_or_default().to_owned();
    changes.iter().map(|change| ["key", "value", "version"].map(|field| text(change, field))).collect()
}

/// Returns the leader of the group that owns the shard, and the other group.
fn owner_of(cluster: &Cluster, shard: &str) -> (usize, &'static str) {
    let shown = json(&cluster.kv(&["shards", "show", "--json"]).exits(0).stdout);
    let number: usize = shard[1..].parse().expect("a shard");
    let group = shown["owners"][number]["group"].as_str().expect("a group").to_owned();
    let listed = cluster.kv(&["member", "list", "--json"]).exits(0).stdout;
    let line = listed.lines().map(json).find(|line| line["group"] == group.as_str()).expect("it is listed");
    let leader = line["leader"].as_str().expect("somebody leads")[1..].parse().expect("a node");
    (leader, if group == "g1" { "g2" } else { "g1" })
}

#[test]
fn changes_arrive_once_and_in_order_across_kills_and_migrations() {
    let mut six = SixNodes::with_groups(2);
    let mut tagged = Watch::start(&six.cluster, &["--prefix", "{t}"]);
    let mut all = Watch::start(&six.cluster, &["--prefix", ""]);
    assert!(!tagged.from.contains('=') && all.from.starts_with("s0="), "one shard, and all of them");
    let mut expected = vec![put(&six.cluster, "{t}a", 0)];
    let first = tagged.take(1);
    assert_eq!(reported(&first), expected);
    let shard = first[0]["shard"].as_str().expect("a shard").to_owned();
    for round in 0..3 {
        let (leader, other) = owner_of(&six.cluster, &shard);
        if round == 1 {
            six.kill_and_restart(&[leader]);
        } else {
            drop(six.cluster.nodes.remove(&leader));
        }
        expected.extend((0..10).map(|number| put(&six.cluster, "{t}a", 100 * round + number)));
        six.cluster.kv(&["shards", "move", &shard, other, "--no-wait", "--timeout", "20s"]).exits(0);
        expected.extend(
            (10..30).map(|number| put(&six.cluster, ["{t}a", "{t}b"][number % 2], 100 * round + number)),
        );
        six.cluster.kv(&["put", "elsewhere", "1", "--timeout", "20s"]).exits(0);
        six.cluster.kv(&["shards", "move", &shard, other, "--timeout", "60s"]).exits(0);
        six.restart_stopped();
    }
    let changes = tagged.take(expected.len() - 1);
    assert_eq!(reported(&changes), expected[1..]);
    let (more, position) = tagged.end();
    assert!(more.is_empty(), "delivered twice: {more:?}");
    let everything = all.take(expected.len() + 3);
    let (more, _) = all.end();
    assert!(more.is_empty(), "delivered twice: {more:?}");
    let tagged_events =
        everything.iter().filter(|change| change["shard"] == shard.as_str()).cloned().collect::<Vec<_>>();
    assert_eq!(reported(&tagged_events), expected, "changes are ordered within a shard");

    // A new watch can resume from any change, and from the final position.
    let from = changes[40]["from"].as_str().expect("a place");
    let mut later = Watch::start(&six.cluster, &["--prefix", "{t}", "--from", from]);
    assert_eq!(reported(&later.take(expected.len() - 42)), expected[42..]);
    let mut last = Watch::start(&six.cluster, &["{t}a", "--from", &position]);
    six.cluster.kv(&["delete", "{t}b", "--timeout", "20s"]).exits(0);
    six.cluster.kv(&["delete", "{t}a", "--timeout", "20s"]).exits(0);
    let removed = last.take(1);
    assert_eq!((&removed[0]["what"], &removed[0]["key"]), (&"delete".into(), &"{t}a".into()));
}

#[test]
fn invalid_watches_are_refused_with_a_reason() {
    let six = SixNodes::with_groups(1);
    let kv = |args: &[&str]| six.cluster.kv(&[&["watch"], args].concat());
    kv(&["--prefix", "a", "--from", "1.42"]).exits(2).reports_error("the keys span 8");
    kv(&["--prefix", "a", "--from", "s0=1.42"]).exits(2).reports_error("no position is given for s1");
    kv(&["a", "--from", "yesterday"]).exits(2);
    kv(&["a", "--prefix", "a"]).exits(2);
    kv(&[]).exits(2);
    kv(&[&"k".repeat(5_000)]).exits(5).stderr_has("key or prefix of 5000 bytes");
    // Changes that are no longer retained.
    let value = "x".repeat(100_000);
    for _ in 0..50 {
        six.cluster.kv(&["put", "a", &value, "--timeout", "20s"]).exits(0);
    }
    kv(&["a", "--from", "0.0"]).exits(5).reports_error("are no longer retained");
}
