//! Disk corruption on a stopped node, with real processes and files. Peers repair what they can. A node that
//! may have lost a vote or an acknowledged entry refuses to start, and prints the commands that replace it.

use std::fs;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use super::members::{Cluster, ports, start};
use crate::{CommandOutput, ORDEAL, have_converged, json, ordeal, processes_of, wait_until};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde_json::Value;

/// The alignment of entries and frame headers.
const BLOCK: usize = 4096;

fn value(number: usize) -> String {
    format!("value {number:04} of many, long enough to be found")
}

/// A three-node cluster with stored values.
struct Fixture {
    cluster: Cluster,
    ports: [u16; 3],
    flags: Vec<String>,
}

impl Fixture {
    fn with_values(count: usize) -> Fixture {
        Fixture::with(count, &[])
    }

    fn with(count: usize, more: &[&str]) -> Fixture {
        let dir = tempfile::tempdir().expect("a directory");
        let ports: [u16; 3] = ports();
        let flags: Vec<String> = (1..=3)
            .flat_map(|id| ["--member".to_owned(), format!("n{id}=127.0.0.1:{}", ports[id - 1])])
            .chain(more.iter().map(ToString::to_string))
            .collect();
        let nodes = (1..=3).map(|id| (id, start(dir.path(), id, ports[id - 1], &flags))).collect();
        let endpoints: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let fixture =
            Fixture { cluster: Cluster { nodes, endpoints: endpoints.join(","), dir }, ports, flags };
        fixture.put(0..count);
        fixture.wait_until_converged(&["n1", "n2", "n3"]);
        fixture
    }

    fn put(&self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            let args = ["put", &format!("key {number}"), &value(number), "--timeout", "20s"];
            self.cluster.kv(&args).exits(0);
        }
    }

    /// Kills a node as `kill -9` does.
    fn kill(&mut self, id: usize) {
        drop(self.cluster.nodes.remove(&id));
    }

    fn start(&mut self, id: usize) {
        let node = start(self.cluster.dir.path(), id, self.ports[id - 1], &self.flags);
        self.cluster.nodes.insert(id, node);
    }

    fn dir_of(&self, id: usize) -> PathBuf {
        self.cluster.dir.path().join(id.to_string())
    }

    /// Waits until these nodes respond and have the same state.
    fn wait_until_converged(&self, nodes: &[&str]) {
        let status = || self.cluster.kv(&["status", "--json"]).stdout;
        // Two groups, and the controller.
        wait_until("all nodes converge", || have_converged(&status(), nodes.len(), 3));
    }

    fn log_of(&self, id: usize) -> String {
        fs::read_to_string(self.cluster.dir.path().join(format!("{id}.log"))).expect("its log")
    }
}

/// Returns the paths and contents of a node's log segments.
fn segments(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut all: Vec<_> = (fs::read_dir(dir.join("wal")).expect("the log").flatten())
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|end| end == "wal"))
        .map(|path| (path.clone(), fs::read(&path).expect("a segment")))
        .collect();
    all.sort();
    all
}

fn offsets_of(bytes: &[u8], needle: &str) -> Vec<usize> {
    let first = needle.as_bytes()[0];
    let starts = bytes.iter().enumerate().filter(|&(_, &byte)| byte == first).map(|(at, _)| at);
    starts.filter(|&at| bytes[at..].starts_with(needle.as_bytes())).collect()
}

/// Flips a bit in every copy of a value.
fn flip(dir: &Path, needle: &str) {
    let mut flipped = 0;
    for (path, mut bytes) in segments(dir) {
        let offsets = offsets_of(&bytes, needle);
        offsets.iter().for_each(|&at| bytes[at] ^= 1);
        flipped += offsets.len();
        fs::write(path, bytes).expect("a segment to write to");
    }
    assert!(flipped > 0, "`{needle}` is in the log");
}

/// Wipes all blocks from the one that holds the first of two values to the one that holds the second.
fn wipe(dir: &Path, first: &str, last: &str) {
    for (path, mut bytes) in segments(dir) {
        if let (Some(&from), Some(&to)) =
            (offsets_of(&bytes, first).first(), offsets_of(&bytes, last).first())
        {
            bytes[from / BLOCK * BLOCK..(to / BLOCK + 1) * BLOCK].fill(0);
            fs::write(path, bytes).expect("a segment to write to");
            return;
        }
    }
    panic!("no segment holds `{first}` and `{last}`");
}

#[test]
fn corrupt_entries_are_repaired_from_peers() {
    let mut fixture = Fixture::with_values(40);
    fixture.kill(2);
    fixture.put(40..45);
    for number in [3, 17, 18, 31] {
        flip(&fixture.dir_of(2), &value(number));
    }
    fixture.start(2);
    fixture.wait_until_converged(&["n1", "n2", "n3"]);
    let log = fixture.log_of(2);
    assert!(log.contains("log entries are damaged and will be fetched from other members"), "{log}");
    let single_endpoint = format!("127.0.0.1:{}", fixture.ports[1]);
    for number in [3, 17, 18, 31, 44] {
        let key = format!("key {number}");
        let args = ["kv", "get", &key, "--read-level", "stale", "--endpoints", &single_endpoint];
        assert_eq!(crate::execute(&mut ordeal(args)).exits(0).stdout, format!("{}\n", value(number)));
    }
    // The repair is durable: the next start finds no damage.
    fixture.kill(1);
    fixture.kill(3);
    fixture.kill(2);
    fixture.start(2);
    let again = fixture.log_of(2);
    assert!(!again.contains("are damaged"), "{again}");
}

/// Kills a cluster's processes on drop, including those that a shell left in the background.
pub(super) struct ProcessGuard<'a>(pub(super) &'a Path);

impl Drop for ProcessGuard<'_> {
    fn drop(&mut self) {
        for (pid, _) in processes_of(self.0) {
            // It may be gone already.
            let Ok(process) = pidfd_open(Pid::from_raw(pid).expect("a pid"), PidfdFlags::empty()) else {
                continue;
            };
            let _killed = pidfd_send_signal(&process, Signal::KILL);
            // A dying process loses its command line before it releases its ports and locks.
            wait_until("all of its threads have exited", || {
                poll(&mut [PollFd::new(process.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(1)
            });
        }
        wait_until("all of its processes are gone", || processes_of(self.0).is_empty());
    }
}

/// Starts a node that must exit for this reason, at once or after contacting its peers. Returns the commands
/// in its hint.
fn refused(fixture: &Fixture, id: usize, reason: &str) -> String {
    let mut command = ordeal(["node", "start", "--cluster", "00c0ffee00c0ffee", "--sync", "never"]);
    command.args(["--id", &format!("n{id}"), "--listen", &format!("127.0.0.1:{}", fixture.ports[id - 1])]);
    command.args(["--groups", "2", "--dir"]).arg(fixture.dir_of(id)).args(&fixture.flags);
    let piped = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut node = piped.spawn().expect("the binary starts");
    wait_until("it refuses", || node.try_wait().expect("a child").is_some());
    let end = node.wait_with_output().expect("its output");
    let stderr = String::from_utf8_lossy(&end.stderr).into_owned();
    let output = CommandOutput { code: end.status.code(), stdout: String::new(), stderr }
        .exits(13)
        .reports_error(reason);
    let (_, hint) = output.stderr.split_once("hint: ").expect("a hint");
    let (args, commands) = hint.split_once('\n').expect("commands");
    assert!(args.contains("it must not vote again under its id"), "{args}");
    commands.to_owned()
}

/// Runs commands in a shell that has `ordeal` on its path.
pub(super) fn run_printed_commands(dir: &Path, commands: &str) {
    let path = std::env::var("PATH").unwrap_or_default();
    let bin = Path::new(ORDEAL).parent().expect("a directory");
    let log = fs::File::create(dir.join("shell.log")).expect("a log");
    let status = std::process::Command::new("sh")
        .args(["-e", "-c", commands])
        .env("PATH", format!("{}:{path}", bin.display()))
        .stdin(Stdio::null())
        .stdout(log.try_clone().expect("the log"))
        .stderr(log)
        .status();
    let log = fs::read_to_string(dir.join("shell.log")).expect("the log");
    assert!(status.expect("a shell").success(), "{commands}\n{log}");
}

/// Asserts that the stopped n2 refuses to start, runs the commands that it prints, and checks that the
/// cluster serves all values.
fn assert_replaced(fixture: &mut Fixture, reason: &str, values: usize) {
    let dir = fixture.cluster.dir.path().to_owned();
    let _guard = ProcessGuard(&dir);
    let commands = refused(fixture, 2, reason);
    run_printed_commands(&dir, &commands);
    assert_eq!(fixture.cluster.listed("voters"), [r#"["n1","n3","n5"]"#; 3], "{commands}");
    fixture.put(values..values + 5);
    fixture.wait_until_converged(&["n1", "n3", "n5"]);
    // The new node is a voter: it forms a majority with one other node.
    fixture.kill(1);
    fixture.put(values + 5..values + 10);
    for number in [0, 5, values - 1, values + 9] {
        let read = fixture.cluster.kv(&["get", &format!("key {number}"), "--timeout", "20s"]).exits(0);
        assert_eq!(read.stdout, format!("{}\n", value(number)));
    }
}

#[test]
fn a_node_that_may_have_lost_a_vote_prints_working_replacement_commands() {
    let mut fixture = Fixture::with_values(30);
    // Without its peers, the node has no reason to write another vote.
    fixture.kill(1);
    fixture.kill(3);
    let mut inspect = ordeal(["node", "inspect", "wal", "--json", "--last", "1"]);
    let inspect = inspect.arg(fixture.dir_of(2));
    let mut last_frame =
        || crate::execute(inspect).exits(0).stdout.lines().last().map(json).expect("a frame");
    wait_until("the log ends with a frame that only marks the others as durable", || {
        last_frame()["runs"] == Value::Array(vec![])
    });
    fixture.kill(2);
    // Wipe all frames from a value up to that mark. They may have held a vote, and no later frame repeats it.
    let mark = usize::try_from(last_frame()["offset"].as_u64().expect("an offset")).expect("a small log");
    let mut segments = segments(&fixture.dir_of(2)).into_iter();
    let (path, mut bytes) =
        segments.find(|(_, bytes)| !offsets_of(bytes, &value(5)).is_empty()).expect("a segment");
    let from = offsets_of(&bytes, &value(5))[0];
    bytes[from / BLOCK * BLOCK..mark].fill(0);
    fs::write(path, bytes).expect("a segment to write to");
    fixture.start(1);
    fixture.start(3);
    assert_replaced(&mut fixture, "may have forgotten a vote", 30);
}

#[test]
fn a_node_that_lost_entries_of_an_unknown_term_prints_working_replacement_commands() {
    let mut fixture = Fixture::with_values(20);
    // Elections write each group's term and vote again, after the range to be wiped.
    for leader in ["n1", "n3"] {
        fixture.cluster.kv(&["transfer", "--to", leader]).exits(0);
    }
    fixture.put(20..30);
    fixture.wait_until_converged(&["n1", "n2", "n3"]);
    fixture.kill(2);
    wipe(&fixture.dir_of(2), &value(5), &value(15));
    assert_replaced(&mut fixture, "of an unknown term", 30);
}

#[test]
fn a_corrupt_snapshot_is_repaired_from_peers() {
    let mut fixture = Fixture::with(30, &["--snapshot-entries", "5"]);
    fixture.kill(2);
    let files = fs::read_dir(fixture.dir_of(2).join("snapshots")).expect("snapshots").flatten();
    // The log refers to one snapshot per group, but a newer one may have been in progress.
    for path in files.map(|file| file.path()).filter(|path| path.extension().is_some_and(|end| end == "snap"))
    {
        let mut bytes = fs::read(&path).expect("a snapshot");
        bytes[100] ^= 1;
        fs::write(&path, bytes).expect("a file to write to");
    }
    fixture.put(30..35);
    fixture.start(2);
    fixture.wait_until_converged(&["n1", "n2", "n3"]);
    let kept = || fs::read_dir(fixture.dir_of(2).join("snapshots")).expect("snapshots").flatten();
    wait_until("the corrupt snapshots are removed", || {
        kept().all(|file| file.path().extension().is_none_or(|end| end != "damaged"))
    });
    let log = fixture.log_of(2);
    assert!(log.contains("a snapshot is damaged and will be fetched from another member"), "{log}");
    // The repaired node forms a majority with one other node.
    fixture.kill(1);
    fixture.put(35..40);
    for number in [0, 17, 39] {
        let read = fixture.cluster.kv(&["get", &format!("key {number}"), "--timeout", "20s"]).exits(0);
        assert_eq!(read.stdout, format!("{}\n", value(number)));
    }
}

/// A node may restart on an empty disk. Its flags cannot distinguish that from its first start.
#[test]
fn a_node_that_lost_its_data_is_rejected_and_prints_replacement_commands() {
    let mut fixture = Fixture::with_values(30);
    fixture.kill(2);
    fs::remove_dir_all(fixture.dir_of(2)).expect("its directory");
    let reason = "knows this node with another data directory";
    assert_replaced(&mut fixture, reason, 30);
    // The next node's flags do not mention that n5 now exists.
    fs::remove_dir_all(fixture.dir_of(3)).expect("its directory");
    fixture.start(1);
    let commands = refused(&fixture, 3, reason);
    assert!(commands.contains("node start --join --id n8 "), "{commands}");
}

/// Two empty nodes could otherwise elect a leader and report all keys as absent.
#[test]
fn a_majority_that_lost_its_data_does_not_bootstrap_a_new_cluster() {
    let mut fixture = Fixture::with_values(5);
    for id in [2, 3] {
        fixture.kill(id);
        fs::remove_dir_all(fixture.dir_of(id)).expect("its directory");
    }
    fixture.start(2);
    refused(&fixture, 3, "knows this node with another data directory");
    fixture.kill(2);
    refused(&fixture, 2, "knows this node with another data directory");
}
