//! `ordeal node inspect wal` on the logs of running, stopped and damaged nodes.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;

use crate::cluster::local::ForegroundCluster;
use crate::{CommandOutput, execute, ordeal};

fn inspect(dir: &Path, args: &[&str]) -> CommandOutput {
    execute(ordeal(["node", "inspect", "wal"]).arg(dir).args(args))
}

/// Returns the `--json` lines of one kind.
fn lines(result: &CommandOutput, what: &str) -> Vec<Value> {
    let lines =
        result.stdout.lines().map(|line| serde_json::from_str::<Value>(line).expect("a line of JSON"));
    lines.inspect(|line| assert_eq!(line["v"], 1, "{line}")).filter(|line| line["what"] == what).collect()
}

fn segments(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("wal")).expect("the log").flatten().map(|entry| entry.path());
    let mut paths: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|end| end == "wal")).collect();
    paths.sort();
    paths
}

/// Returns the path and contents of every file under a directory.
fn contents(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut open = vec![dir.to_owned()];
    let mut files = Vec::new();
    while let Some(dir) = open.pop() {
        for path in fs::read_dir(dir).expect("a directory").flatten().map(|entry| entry.path()) {
            if path.is_dir() {
                open.push(path);
            } else {
                let bytes = fs::read(&path).expect("a file");
                files.push((path, bytes));
            }
        }
    }
    files.sort();
    files
}

#[test]
fn the_log_is_inspected_while_running_and_after_shutdown() {
    let cluster = ForegroundCluster::up("proxy");
    cluster.kv(&["put", "greeting", "hello"]).exits(0);
    cluster.wait_until_converged();
    let mut bench =
        ordeal(["kv", "bench", "--clients", "8", "--reads", "0", "--time", "2s", "--warm-up", "0s"]);
    let busy = bench.env("ORDEAL_ENDPOINTS", cluster.endpoints()).stdout(Stdio::null()).spawn();
    let mut busy = crate::ChildGuard(busy.expect("a load"));
    let dirs: Vec<PathBuf> = (1..=3).map(|node| cluster.dir().join(format!("n{node}/data"))).collect();
    let mut inspections = 0;
    while inspections < 6 || busy.0.try_wait().expect("its state").is_none() {
        let found = inspect(&dirs[inspections % 3], &["--json", "--verify", "--last", "2"]).exits(0);
        assert_eq!(lines(&found, "log")[0]["damaged"], false, "{}", found.stdout);
        let frames: Vec<u64> =
            lines(&found, "frame").iter().filter_map(|frame| frame["frame"].as_u64()).collect();
        assert!(matches!(frames[..], [one, two] if two == one + 1), "the last two frames: {frames:?}");
        inspections += 1;
    }
    assert!(busy.0.wait().expect("it ends").success());
    cluster.kv(&["cas", "greeting", "good bye", "--expect", "hello"]).exits(0);
    cluster.wait_until_converged();
    let dir = cluster.down();
    let dirs: Vec<PathBuf> = dirs.into_iter().filter(|path| path.starts_with(dir.path())).collect();
    let before = contents(&dirs[0]);
    let wrote = "compare \"greeting\" with \"hello\" and set \"good bye\" in s";
    for dir in &dirs {
        let text = inspect(&dir.join("wal"), &["--last", "40"]).exits(0).stdout;
        let all = "no damage: all acknowledged data is present";
        for words in ["segment  ", "group  ", all, "g1 entries ", wrote] {
            assert!(text.contains(words), "no `{words}` in\n{text}");
        }
    }
    assert_eq!(lines(&inspect(&dirs[0], &["--group", "g1", "--json"]).exits(0), "group").len(), 1);
    assert!(contents(&dirs[0]) == before, "nothing is written");
    inspect(&dirs[0], &["--group", "g77"]).exits(3).reports_error("g77");
}

#[test]
fn a_damaged_log_is_reported_and_left_unchanged() {
    let cluster = ForegroundCluster::up("proxy");
    for number in 0..20 {
        cluster.kv(&["put", &format!("key{number}"), "a value that can be found again"]).exits(0);
    }
    let data = cluster.dir().join("n1/data");
    cluster.wait_until_converged();
    let dir = cluster.down();
    let path = segments(&data).pop().expect("a segment");
    let intact = fs::read(&path).expect("a segment");
    let needle = b"key3";
    let at = intact.windows(needle.len()).position(|bytes| bytes == needle);
    let at = at.unwrap_or_else(|| panic!("no third key in the newest of {:?}", segments(&data)));
    let damage = |at: usize, with: &[u8]| {
        let mut bytes = intact.clone();
        bytes[at..at + with.len()].copy_from_slice(with);
        fs::write(&path, bytes).expect("write");
    };
    damage(at, b"kez3");
    let before = contents(&data);
    let found = inspect(&data, &["--json", "--last", "100"]).exits(10);
    let reported = &lines(&found, "damage")[0];
    assert_eq!((&reported["loss"], &reported["group"]), (&"entry".into(), &1.into()), "{reported}");
    let index = reported["index"].as_u64().expect("an index");
    assert_eq!(lines(&found, "group").last().expect("g1")["faulty"][0]["first"], index);
    let frames = lines(&found, "frame");
    let entries = frames.iter().flat_map(|frame| frame["entries"].as_array().cloned().unwrap_or_default());
    let faults: Vec<Value> = entries.filter(|entry| !entry["fault"].is_null()).collect();
    assert!(matches!(&faults[..], [one] if one["index"] == index), "{faults:?}");
    let text = inspect(&data, &[]).exits(10).stdout;
    assert!(text.contains(&format!("checksum of entry: entry {index} of g1 is lost")), "{text}");
    assert!(contents(&data) == before, "nothing is written");

    // Only --verify reads the copy of the header at the end of a frame.
    let number = |value: &Value| usize::try_from(value.as_u64().expect("a number")).expect("within a file");
    let end_of = |frame: &Value| {
        let (offset, end) = (number(&frame["offset"]), number(&frame["offset"]) + number(&frame["bytes"]));
        (offset..end).contains(&at).then_some(end)
    };
    let mirror = frames.iter().find_map(end_of).expect("the frame of the third key") - 8;
    damage(mirror, &[0xff; 4]);
    inspect(&data, &[]).exits(0);
    let found = inspect(&data, &["--verify"]).exits(10);
    assert!(found.stdout.contains("its second copy cannot be read"), "{}", found.stdout);

    // Without both copies of its header, the contents of the newest segment are unknown.
    damage(0, &[0; 8192]);
    inspect(&data, &[]).exits(10).reports_error("header");
    damage(0, &intact[..1]);
    inspect(&data, &["--verify"]).exits(0);
    drop(dir);
}

#[test]
fn a_missing_or_unsupported_log_is_an_error() {
    let dir = tempfile::tempdir().expect("a directory");
    inspect(dir.path(), &[]).exits(3).reports_error("no log");
    inspect(&dir.path().join("missing"), &[]).exits(3).reports_error("missing");
    inspect(dir.path(), &["--group", "1"]).exits(2);
    // A future format: an intact header with another version.
    let mut header = [0; 128];
    header[..8].copy_from_slice(b"ORDWAL\r\n");
    header[8] = 99;
    let checksum = crc32(&header[..124]);
    header[124..].copy_from_slice(&checksum.to_le_bytes());
    fs::write(dir.path().join("0000000000000001.wal"), header).expect("write");
    inspect(dir.path(), &[]).exits(3).reports_error("version 99");
}

#[test]
fn a_closed_pipe_is_not_an_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = ordeal(["node", "start", "--id", "n1", "--cluster", "00000000000000aa"]);
    node.args(["--listen", "127.0.0.1:0", "--member", "n1=127.0.0.1:7101", "--dir"]).arg(dir.path());
    let mut node =
        crate::ChildGuard(node.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("a node"));
    let mut ready = String::new();
    BufReader::new(node.0.stdout.take().expect("its output")).read_line(&mut ready).expect("a line");
    let mut command = ordeal(["node", "inspect", "wal"]);
    let mut command = command.arg(dir.path()).stdout(Stdio::piped()).spawn().expect("it starts");
    drop(command.stdout.take());
    assert!(command.wait().expect("it ends").success());
}

/// CRC-32 (IEEE), bit by bit.
fn crc32(bytes: &[u8]) -> u32 {
    let step = |sum: u32| if sum & 1 == 1 { sum >> 1 ^ 0xedb8_8320 } else { sum >> 1 };
    !bytes.iter().fold(!0, |sum, &byte| (0..8).fold(sum ^ u32::from(byte), |sum, _| step(sum)))
}
