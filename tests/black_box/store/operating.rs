//! Health checks, watch positions, host names, hints and file modes.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use super::members::ports;
use super::shards::SixNodes;
use super::{client, kv, serve, single, spawn_until};
use crate::{ChildGuard, ORDEAL, execute, json, ordeal, wait_until};

const CLUSTER: &str = "00c0ffee00c0ffee";

#[test]
fn health_names_the_shards_that_do_not_serve() {
    let mut six = SixNodes::with_groups(2);
    assert_eq!(
        six.cluster.kv(&["health", "--timeout", "20s"]).exits(0).stdout,
        "healthy: 8 of 8 shards serve\n"
    );
    six.cluster.nodes.retain(|&id, _| id <= 4);
    wait_until("only the shards of g2 are unavailable", || {
        let health = six.cluster.kv(&["health", "--json", "--timeout", "1s"]);
        health.code == Some(1)
            && json(&health.stdout)["unavailable"] == serde_json::json!(["s1", "s3", "s5", "s7"])
    });
    six.cluster.nodes.clear();
    six.cluster.kv(&["health", "--timeout", "100ms"]).exits(5);
}

/// Checks that a watch from this position fails instead of waiting.
fn refuses_watch(endpoint: &str, from: &str) {
    let mut command =
        ordeal(["kv", "watch", "k", "--timeout", "20s", "--endpoints", endpoint, "--from", from]);
    let mut watch = ChildGuard(command.stderr(Stdio::null()).spawn().unwrap());
    wait_until("the watch ends", || watch.0.try_wait().unwrap().is_some());
    assert_eq!(watch.0.wait().unwrap().code(), Some(5), "--from {from}");
}

#[test]
fn a_watch_refuses_a_position_in_the_future_or_from_another_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let (data, copy) = (dir.path().join("data"), dir.path().join("copy"));
    let (node, endpoint) = serve(&mut single(&data, CLUSTER));
    let first = client(&endpoint).put(b"k", b"first").unwrap().created;
    client(&endpoint).put(b"k", b"second").unwrap();
    refuses_watch(&endpoint, "1.1000");
    refuses_watch(&endpoint, "2.1");
    refuses_watch(&endpoint, &format!("{first}@00c0ffee00c0ff02"));
    let from = format!("{first}@{CLUSTER}");
    let mut resumed = ordeal(["kv", "watch", "k", "--endpoints", &endpoint, "--from", &from]);
    assert!(spawn_until(&mut resumed, "put ").1.contains("second"));

    // A copy has the same --cluster, but its log may go on differently.
    drop(node);
    execute(Command::new("cp").arg("-a").arg(&data).arg(&copy)).exits(0);
    let (_node, endpoint) = serve(&mut single(&copy, CLUSTER));
    refuses_watch(&endpoint, &from);
}

#[test]
fn members_may_have_host_names() {
    let (dir, [port, other]) = (tempfile::tempdir().unwrap(), ports());
    let mut command = ordeal(["node", "start", "--id", "n1", "--cluster", CLUSTER]);
    command.args([format!("--listen=127.0.0.1:{port}"), format!("--member=n1=localhost:{port}")]);
    let (_node, endpoint) = serve(command.arg("--dir").arg(dir.path()));
    kv(&endpoint, &["member", "add", &format!("n2=localhost:{other}"), "--learner"]).exits(0);
    let members = ordeal_client::welcome(&endpoint, super::TIMEOUT).unwrap().members;
    let addresses: Vec<String> = members.into_iter().map(|(_, address)| address).collect();
    assert_eq!(addresses, [endpoint.clone(), format!("127.0.0.1:{other}")]);
    kv(&endpoint, &["member", "add", "n3=localhost"]).exits(2);
}

#[test]
fn a_hint_quotes_its_path_for_the_shell() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("it's a $dir");
    let _node = serve(&mut single(&data, CLUSTER));
    let stderr = execute(&mut single(&data, CLUSTER)).exits(13).stderr;
    let (_, argument) = stderr.split_once("fuser -v ").unwrap();
    let echoed = execute(Command::new("sh").arg("-c").arg(format!("printf %s {argument}"))).stdout;
    assert_eq!(Path::new(&echoed), data.join("lock"));
}

#[test]
fn a_new_data_directory_is_private() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let (_node, endpoint) = serve(single(dir.path(), CLUSTER).args(["--snapshot-entries", "1"]));
    client(&endpoint).put(b"secret", b"value").unwrap();
    let find = |test: &[&str]| execute(Command::new("find").arg(dir.path()).args(test)).stdout;
    wait_until("there is a snapshot", || !find(&["-name", "*.snap"]).is_empty());
    assert_eq!(find(&["-perm", "/077"]), "");
}

/// A binary on a `noexec` mount is started that way. A node that executed itself again would start the loader instead.
#[test]
fn a_node_starts_through_the_dynamic_loader() {
    let libraries = execute(Command::new("ldd").arg(ORDEAL)).stdout;
    let Some(loader) = libraries.split_whitespace().find(|word| word.contains("/ld-")) else {
        return test_support::skip("needs a dynamically linked build");
    };
    for limit in ["--as=unlimited", "--as=1000000000"] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("prlimit");
        command.args([limit, loader, ORDEAL]).args(single(dir.path(), CLUSTER).get_args());
        let (_node, endpoint) = serve(&mut command);
        client(&endpoint).put(b"key", b"value").unwrap();
    }
}
