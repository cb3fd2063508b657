//! Bad input: one clear line, a hint, a distinct exit code; never a panic.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::{ChildGuard, ORDEAL, execute, ordeal};

const HEADER: &str = "{\"ordeal-history\":1,\"model\":\"key-value\"}\n";
const WRITE: &str = "{\"invoke\":{\"op\":0,\"client\":1,\"key\":\"k\",\"time_ns\":1000,\"call\":{\"write\":\"a\"}}}\n\
    {\"return\":{\"op\":0,\"time_ns\":2000,\"ok\":\"done\"}}\n";
const READ: &str = "{\"invoke\":{\"op\":1,\"client\":2,\"key\":\"k\",\"time_ns\":3000,\"call\":\"read\"}}\n";

#[test]
fn invalid_flags_are_usage_errors() {
    for args in [
        &["run", "--fsats", "kill"][..],
        &["run", "--seed", "lucky"],
        &["run", "--nodes", "0"],
        &["check"],
        &["kv", "get"],
        &["cluster", "kill", "one"],
        &["node", "start", "--id", "1"],
        &["frobnicate"],
    ] {
        let result = execute(&mut ordeal(args)).exits(2);
        assert!(result.stdout.is_empty(), "{args:?} prints no result");
        assert!(result.stderr.starts_with("error: "), "{args:?}: {}", result.stderr);
    }
}

#[test]
fn history_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let check = |name: &str, content: String| {
        let path = dir.path().join(name);
        std::fs::write(&path, content).expect("write a history");
        execute(ordeal(["check"]).arg(path))
    };
    let good = format!(
        "{HEADER}{WRITE}{READ}{{\"return\":{{\"op\":1,\"time_ns\":4000,\"ok\":{{\"value\":\"a\"}}}}}}\n"
    );
    let bad = good.replace("{\"value\":\"a\"}", "{\"value\":null}");
    check("good", good.clone()).exits(0);
    let found = check("bad", bad).exits(10);
    assert!(found.stdout.contains("not linearizable"), "{}", found.stdout);
    // Without the reply to its only read, the history observes nothing.
    let torn = check("torn", good[..good.len() - 9].to_owned()).exits(11);
    assert!(torn.stderr.contains("torn ("), "a torn end is a warning: {}", torn.stderr);
    check("damaged", good.replacen("\"client\":1", "\"client\"1", 1)).exits(3).reports_error("line 2");
    let uncalled = format!("{HEADER}{{\"return\":{{\"op\":7,\"time_ns\":2000,\"ok\":\"done\"}}}}\n");
    check("uncalled", uncalled).exits(3).reports_error("uncalled");
    check("empty", String::new()).exits(3).reports_error("empty");
    check("picture", "\u{89}PNG\r\n".to_owned()).exits(3).reports_error("picture");
    execute(ordeal(["check", "missing.jsonl"]).current_dir(dir.path()))
        .exits(3)
        .reports_error("missing.jsonl");
}

fn node(dir: &Path, cluster: &str, listen: &str) -> Command {
    let mut command = ordeal(["node", "start", "--id", "n1", "--cluster", cluster, "--listen", listen]);
    command.args(["--member", "n1=127.0.0.1:7101"]).arg("--dir").arg(dir);
    command
}

/// Starts a node and returns it with its first line of output.
fn started(command: &mut Command) -> (ChildGuard, String) {
    let mut child = ChildGuard(command.stdout(Stdio::piped()).spawn().expect("a node"));
    let mut ready = String::new();
    BufReader::new(child.0.stdout.take().expect("its output")).read_line(&mut ready).expect("its first line");
    (child, ready)
}

/// The node's stderr is /dev/full.
#[test]
fn a_node_keeps_running_if_its_stderr_cannot_be_written() {
    let dir = tempfile::tempdir().expect("a directory");
    let full = File::options().write(true).open("/dev/full").expect("open /dev/full");
    let (_child, ready) = started(node(dir.path(), "00000000000000aa", "127.0.0.1:0").stderr(full));
    let address = ready.trim_end().rsplit(' ').next().expect("its address");
    execute(&mut ordeal(["kv", "put", "k", "v", "--timeout", "20s", "--endpoints", address])).exits(0);
}

#[test]
fn a_data_directory_of_another_cluster_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let listen = taken.local_addr().expect("its address").to_string();
    let (child, ready) = started(&mut node(dir.path(), "00000000000000aa", "127.0.0.1:0"));
    assert!(ready.starts_with("ready n1 127.0.0.1:"), "{ready}");
    execute(&mut node(dir.path(), "00000000000000aa", "127.0.0.1:0")).exits(13).reports_error("data");
    drop(child);
    execute(&mut node(dir.path(), "00000000000000bb", "127.0.0.1:0"))
        .exits(13)
        .reports_error("00000000000000aa");
    execute(&mut node(&dir.path().join("new"), "00000000000000aa", &listen)).exits(13).reports_error(&listen);
}

#[test]
fn a_full_disk_is_reported_before_anything_starts() {
    let dir = tempfile::tempdir().expect("a directory");
    let script = format!(
        "mount -t tmpfs -o size=1m tmpfs {dir} && exec {ORDEAL} run --time 1s --net proxy --store {dir}/runs",
        dir = dir.path().display()
    );
    let mut inside = Command::new("unshare");
    inside.args(["-r", "-m", "sh", "-c", &script]);
    let probe = Command::new("unshare").args(["-r", "-m", "true"]).status();
    if !probe.is_ok_and(|status| status.success()) {
        test_support::skip("mounting a small disk needs user namespaces");
        return;
    }
    execute(&mut inside).exits(13).reports_error("runs");
    let full = format!(
        "mount -t tmpfs -o size=128k tmpfs {dir} && exec {ORDEAL} node start --id n1 --cluster 00000000000000aa \
         --listen 127.0.0.1:0 --member n1=127.0.0.1:7101 --dir {dir}/n1",
        dir = dir.path().display()
    );
    execute(Command::new("unshare").args(["-r", "-m", "sh", "-c", &full])).exits(13).reports_error("n1");
}

#[test]
fn kv_without_a_cluster() {
    execute(&mut ordeal(["kv", "get", "k"])).exits(2).reports_error("endpoint");
    let unused_address = test_support::reserved_listener().local_addr().expect("its address").to_string();
    let result =
        execute(&mut ordeal(["kv", "get", "k", "--timeout", "300ms", "--endpoints", &unused_address]))
            .exits(5);
    assert!(result.stderr.contains(&unused_address), "{}", result.stderr);
}

/// The settings of a rejected `cluster up` must not be stored.
#[test]
fn a_rejected_cluster_leaves_nothing_behind() {
    let dir = tempfile::tempdir().expect("a directory");
    for invalid in [["--replicas", "5"], ["--node-bin", "/nowhere/ordeal"]] {
        let args = [&["cluster", "up", "--nodes", "3"], &invalid[..]].concat();
        execute(ordeal(args).current_dir(dir.path())).exits(13).reports_error(invalid[0]);
        assert!(!dir.path().join("ordeal-cluster/cluster.json").exists(), "{invalid:?}");
    }
}

#[test]
fn cluster_commands_without_a_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    execute(ordeal(["cluster", "status"]).current_dir(dir.path())).exits(13).reports_error("ordeal-cluster");
}
