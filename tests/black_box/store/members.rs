//! Membership changes on real nodes preserve every acknowledged write.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU16, Ordering};

use ordeal_client::wire::{FrameReader, FrameWriter, GroupId, Hello, Kind, Role};
use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::{ChildGuard, CommandOutput, execute, ordeal, wait_until};

/// Returns free ports below the ephemeral range, so that they stay free until they are bound and across
/// restarts.
pub(crate) fn ports<const N: usize>() -> [u16; N] {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let begin = std::process::id() % 1_000 * 10;
    let next = || 20_000 + u16::try_from(begin).expect("below 10,000") + NEXT.fetch_add(1, Ordering::Relaxed);
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    std::array::from_fn(|_| std::iter::repeat_with(next).find(is_free).expect("a free port"))
}

pub(crate) fn start(dir: &Path, id: usize, port: u16, flags: &[String]) -> ChildGuard {
    let mut command = ordeal(["node", "start", "--cluster", "00c0ffee00c0ffee", "--sync", "never"]);
    command.args(["--id", &format!("n{id}"), "--listen", &format!("127.0.0.1:{port}")]);
    if !flags.iter().any(|flag| flag == "--groups") {
        command.args(["--groups", "2"]);
    }
    command.arg("--dir").arg(dir.join(id.to_string())).args(flags);
    let log = std::fs::File::create(dir.join(format!("{id}.log"))).expect("a log");
    let mut node = ChildGuard(command.stdout(Stdio::piped()).stderr(log).spawn().expect("a node"));
    let ready = BufReader::new(node.0.stdout.take().expect("its output")).lines().next();
    assert!(ready.is_some_and(|line| line.expect("a line").starts_with("ready")), "n{id} is ready");
    node
}

pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<usize, ChildGuard>,
    pub(crate) endpoints: String,
    pub(crate) dir: tempfile::TempDir,
}

impl Cluster {
    pub(crate) fn kv(&self, args: &[&str]) -> CommandOutput {
        execute(ordeal(["kv"]).args(args).env("ORDEAL_ENDPOINTS", &self.endpoints))
    }

    /// Returns a field of each group in `member list --json`.
    pub(crate) fn listed(&self, field: &str) -> Vec<String> {
        let text = self.kv(&["member", "list", "--json"]).exits(0).stdout;
        let lines = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("JSON"));
        lines.map(|line| line[field].to_string()).collect()
    }

    fn put_many(&self, from: usize, upto: usize) {
        for number in from..upto {
            self.kv(&["put", &format!("key {number}"), &number.to_string(), "--timeout", "20s"]).exits(0);
        }
    }
}

/// In a three-node cluster with two groups, n4 joins, and the leader of g1 is repeatedly removed and stopped.
#[test]
fn a_node_joins_the_leader_is_removed_and_nothing_is_lost() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports: [u16; 4] = ports();
    let address = |id: usize| format!("n{id}=127.0.0.1:{}", ports[id - 1]);
    let members: Vec<String> = (1..=3).flat_map(|id| ["--member".to_owned(), address(id)]).collect();
    let nodes = (1..=3).map(|id| (id, start(dir.path(), id, ports[id - 1], &members))).collect();
    let endpoints = ports[..3].iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
    let mut cluster = Cluster { nodes, endpoints, dir };
    cluster.put_many(0, 20);

    let flags = ["--join".to_owned(), "--member".to_owned(), address(4)];
    let new_node = start(cluster.dir.path(), 4, ports[3], &flags);
    cluster.nodes.insert(4, new_node);
    let added = cluster.kv(&["member", "add", &address(4)]).exits(0).stdout;
    assert_eq!(added, "g0: n4 is a voter\ng1: n4 is a voter\ng2: n4 is a voter\n");
    cluster.kv(&["member", "add", &address(4)]).exits(0);
    assert_eq!(cluster.listed("voters"), [r#"["n1","n2","n3","n4"]"#; 3]);
    let new_node = format!("127.0.0.1:{}", ports[3]);
    wait_until("n4 has everything", || {
        let args = ["kv", "get", "key 19", "--read-level", "stale", "--endpoints", &new_node];
        execute(&mut ordeal(args)).stdout == "19\n"
    });
    // A client that knows only the new node discovers the whole cluster.
    let via_new_node = execute(&mut ordeal(["kv", "get", "key 0", "--endpoints", &new_node]));
    assert_eq!(via_new_node.exits(0).stdout, "0\n");

    let transferred = cluster.kv(&["transfer", "--to", "n2", "--group", "g1"]).exits(0).stdout;
    assert_eq!(transferred, "g1: n2 leads\n");
    assert_eq!(cluster.listed("leader")[1], r#""n2""#);
    cluster.endpoints = format!("{},{new_node}", cluster.endpoints);
    for old in [2, 1] {
        let removed = cluster.kv(&["member", "remove", &format!("n{old}")]).exits(0).stdout;
        assert_eq!(
            removed,
            format!("g1: n{old} is not a member\ng2: n{old} is not a member\ng0: n{old} is not a member\n")
        );
        cluster.put_many(20 * old, 20 * old + 20);
        drop(cluster.nodes.remove(&old));
        cluster.kv(&["put", "after", &old.to_string(), "--timeout", "20s"]).exits(0);
    }
    assert_eq!(cluster.listed("voters"), [r#"["n3","n4"]"#; 3]);

    // After a restart, the membership in the log overrides the flags.
    for id in [3, 4] {
        drop(cluster.nodes.remove(&id));
    }
    for (id, flags) in [(3, &members[..]), (4, &flags[..])] {
        let node = start(cluster.dir.path(), id, ports[id - 1], flags);
        cluster.nodes.insert(id, node);
    }
    for number in 0..60 {
        let read = cluster.kv(&["get", &format!("key {number}"), "--timeout", "20s"]).exits(0);
        assert_eq!(read.stdout, format!("{number}\n"));
    }
    assert_eq!(cluster.listed("voters"), [r#"["n3","n4"]"#; 3]);
    let refused = cluster.kv(&["member", "add", "n5=127.0.0.1:9", "--learner"]).exits(0).stdout;
    assert_eq!(refused, "g0: n5 is a learner\ng1: n5 is a learner\ng2: n5 is a learner\n");
    cluster.kv(&["member", "add", "n3=127.0.0.1:9", "--learner"]).exits(5).reports_error("n3 is a voter");
    cluster.kv(&["transfer", "--to", "n5"]).exits(5).reports_error("no reachable voter");
}

#[test]
fn after_a_failover_only_the_dead_node_can_be_removed() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports: [u16; 3] = ports();
    let member = |id: usize| ["--member".to_owned(), format!("n{id}=127.0.0.1:{}", ports[id - 1])];
    let members: Vec<String> = (1..=3).flat_map(member).collect();
    let nodes = (1..=3).map(|id| (id, start(dir.path(), id, ports[id - 1], &members))).collect();
    let endpoints = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
    let mut cluster = Cluster { nodes, endpoints, dir };
    cluster.put_many(0, 1);
    cluster.kv(&["transfer", "--to", "n1"]).exits(0);

    drop(cluster.nodes.remove(&1));
    // A request that was merely retried until its timeout would not name the cause.
    cluster.kv(&["member", "remove", "n2"]).exits(5).reports_error("n1 is unreachable");
    cluster.put_many(1, 2);
    cluster.kv(&["member", "remove", "n1"]).exits(0);
    assert_eq!(cluster.listed("voters"), [r#"["n2","n3"]"#; 3]);
    cluster.put_many(2, 3);

    // Without a majority nothing can change, so the command says what it waits for.
    drop(cluster.nodes.remove(&3));
    wait_until("n2 has no leader", || cluster.listed("leader") == ["null"; 3]);
    let mut command = ordeal(["kv", "member", "remove", "n3", "--endpoints", &cluster.endpoints]);
    let mut waiting = ChildGuard(command.stderr(Stdio::piped()).spawn().expect("a command"));
    let mut line = String::new();
    BufReader::new(waiting.0.stderr.as_mut().expect("its output")).read_line(&mut line).expect("a line");
    assert!(line.starts_with("g0: waiting until it has a majority (n3 is unreachable)"), "{line}");
}

#[test]
fn clients_cannot_exhaust_the_descriptors_that_peers_need() {
    let dir = tempfile::tempdir().expect("a directory");
    let ports: [u16; 2] = ports();
    let member = |id: usize| ["--member".to_owned(), format!("n{id}=127.0.0.1:{}", ports[id - 1])];
    let members = [member(1), member(2)].concat();
    let first = start(dir.path(), 1, ports[0], &members);
    let few = Rlimit { current: Some(80), maximum: Some(80) };
    prlimit(Some(Pid::from_child(&first.0)), Resource::Nofile, few).expect("a lower limit");
    let clients: Vec<TcpStream> = (0..80).filter_map(|_| try_connect(ports[0])).collect();
    assert!((10..80).contains(&clients.len()), "{} were accepted", clients.len());

    let _second = start(dir.path(), 2, ports[1], &members);
    wait_until("the two commit something", || {
        let status =
            ordeal_client::status(&format!("127.0.0.1:{}", ports[1]), std::time::Duration::from_secs(5));
        status.is_ok_and(|status| status.groups.iter().all(|group| group.commit > 0))
    });
}

/// Connects as a client. Returns `None` if the node refuses.
fn try_connect(port: u16) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    let (mut writer, mut reader, mut bytes) = (FrameWriter::new(), FrameReader::new(), [0; 4096]);
    assert!(writer.push(Kind::Hello, GroupId(0), &Hello::new(None, Role::Client), bytes.len()));
    stream.write_all(writer.sealed()).ok()?;
    loop {
        let count = stream.read(&mut bytes).ok().filter(|&count| count > 0)?;
        reader.feed(&bytes[..count]);
        if let Some(messages) = reader.next_frame().expect("a frame") {
            return (messages[0].kind == Kind::Welcome).then_some(stream);
        }
    }
}
