//! Online and offline backups, and restoring them into a new cluster.

use std::fs;
use std::io::{self, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ordeal_client::wire::txn::{Txn, TxnOp};
use ordeal_client::wire::{GroupId, MemberChange, NodeId, ReadLevel, shard_of};

use super::members::{ports, start};
use super::shards::SixNodes;
use super::{Contents, SetOnDrop, TIMEOUT, client, contents, fill, kv, migrate, serve, single, spawn_until};
use crate::access::Detached;
use crate::{
    ChildGuard, CommandOutput, ORDEAL, execute, have_converged, json, ordeal, processes_of, wait_until,
};

const NEW_CLUSTER: &str = "00c0ffee00c0ff02";

fn restore_node(file: &Path, dir: &Path, cluster: &str) -> CommandOutput {
    let mut command = ordeal(["node", "restore", "--id=n1", "--member=n1=127.0.0.1:0", "--shards=64"]);
    execute(command.args(["--cluster", cluster, "--dir"]).arg(dir).arg(file))
}

fn restore_cluster(file: &Path, dir: &Path, flags: &[&str]) -> CommandOutput {
    execute(ordeal(["cluster", "restore"]).args(flags).arg("--dir").arg(dir).arg(file))
}

/// The keys of a backup, as a restored node serves them.
fn restored(file: &Path) -> Contents {
    let dir = tempfile::tempdir().unwrap();
    restore_node(file, dir.path(), NEW_CLUSTER).exits(0);
    let (_node, endpoint) = serve(&mut single(dir.path(), NEW_CLUSTER));
    contents(&endpoint)
}

/// A transaction that sets 40 keys of the `{t}` shard to `number`.
fn set_all(number: u64) -> Txn {
    let put = |key| TxnOp::Put { key: format!("{{t}}all{key}").into(), value: number.to_string().into() };
    Txn { then: (0..40).map(put).collect(), ..Txn::default() }
}

/// Removes the keys of [`set_all`], checks that they agree, and returns their value.
fn take_number(contents: &mut Contents) -> u64 {
    let values: Vec<Vec<u8>> = set_all(0).keys().map(|key| contents.remove(key).unwrap()).collect();
    assert!(values.iter().all(|value| *value == values[0]), "a transaction is torn: {values:?}");
    String::from_utf8_lossy(&values[0]).parse().unwrap()
}

#[test]
fn a_backup_under_load_and_migration_holds_every_acknowledged_write() {
    let six = SixNodes::with_groups(2);
    let (cluster, endpoints) = (&six.cluster, &six.cluster.endpoints);
    let mut expected = fill(endpoints, "{t}", 1_000, 1_000);
    expected.extend(fill(endpoints, "spread", 300, 10));
    let (stop, acknowledged, moves) = (AtomicBool::new(false), AtomicU64::new(0), AtomicU64::new(0));
    let file = cluster.dir.path().join("backup");
    std::thread::scope(|scope| {
        let _stop = SetOnDrop(&stop);
        scope.spawn(|| {
            let mut client = client(endpoints);
            for number in (1..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                client.txn(&set_all(number)).unwrap();
                acknowledged.store(number, Ordering::Relaxed);
            }
        });
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                migrate(cluster, shard_of(b"t", 8).0);
                moves.fetch_add(1, Ordering::Relaxed);
            }
        });
        wait_until("the load has started", || acknowledged.load(Ordering::Relaxed) > 0);
        while moves.load(Ordering::Relaxed) < 3 {
            let before = acknowledged.load(Ordering::Relaxed);
            let saved =
                cluster.kv(&["backup", file.to_str().unwrap(), "--json", "--timeout", "30s"]).exits(0);
            assert_eq!(json(&saved.stdout)["keys"], expected.len() + 40);
            let mut found = restored(&file);
            assert!(take_number(&mut found) >= before, "an acknowledged write is missing");
            assert!(found == expected, "other keys differ");
        }
    });
}

/// An output that runs a function after the first large page, which is in the middle of a shard.
struct Interrupted<F>(Vec<u8>, Option<F>);

impl<F: FnOnce()> Write for Interrupted<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(interrupt) = self.1.take_if(|_| bytes.len() > 200_000) {
            interrupt();
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_shard_is_one_snapshot_whether_it_moves_or_its_nodes_restart_during_the_backup() {
    let mut six = SixNodes::with_groups(2);
    let (endpoints, file) = (six.cluster.endpoints.clone(), six.cluster.dir.path().join("backup"));
    let expected = fill(&endpoints, "{t}", 1_000, 1_000);
    for restarts in [false, true] {
        client(&endpoints).txn(&set_all(1)).unwrap();
        let interrupt = || {
            client(&endpoints).txn(&set_all(2)).unwrap();
            if restarts {
                six.kill_and_restart(&[1, 2, 3, 4, 5, 6]);
            } else {
                migrate(&six.cluster, shard_of(b"t", 8).0);
            }
        };
        let mut out = Interrupted(Vec::new(), Some(interrupt));
        assert_eq!(client(&endpoints).backup(&mut out).unwrap().keys, 1_040);
        assert!(out.1.is_none(), "the backup was not interrupted");
        fs::write(&file, out.0).unwrap();
        let mut found = restored(&file);
        let number = take_number(&mut found);
        assert!(number == 2 || !restarts, "a lost snapshot is taken again");
        assert!(found == expected, "other keys differ");
    }
}

#[test]
fn survivors_of_a_lost_majority_are_restored_into_a_cluster_of_another_size() {
    let mut six = SixNodes::with_groups(2);
    let (endpoints, dir) = (six.cluster.endpoints.clone(), six.cluster.dir.path().to_owned());
    let mut expected = fill(&endpoints, "k", 200, 10);
    migrate(&six.cluster, 0);
    client(&endpoints).delete(&expected.pop_first().unwrap().0).unwrap();
    let old = client(&endpoints).get(b"k1", ReadLevel::Linearizable).unwrap().version.unwrap();
    six.cluster.nodes.clear();
    let file = dir.join("backup");
    let save = |ids: &[&str], flags: &[&str]| {
        execute(ordeal(["node", "backup"]).args(flags).arg(&file).args(ids.iter().map(|id| dir.join(id))))
    };
    save(&["1"], &[]).exits(13).reports_error("none of the directories holds");
    assert!(!file.exists());
    save(&["1"], &["--allow-missing"]).exits(0).stderr_has("warning: none of the directories holds");
    // Two of three intersect every majority, so nothing acknowledged may be missing.
    save(&["1", "2", "4", "6"], &[]).exits(0);

    let new = dir.join("new cluster");
    restore_cluster(&file, &new, &["--nodes=4", "--groups=2", "--replicas=3"]).exits(0);
    let mut up = ordeal(["cluster", "up", "--net", "proxy", "--dir"]);
    let (_up, endpoints) = spawn_until(up.arg(&new), "export ORDEAL_ENDPOINTS=");
    assert_eq!(contents(&endpoints), expected);
    let replaced = client(&endpoints).put(b"k1", b"new").unwrap().replaced.unwrap();
    assert!(replaced.index > old.index + 1_000_000, "an old version could match: {replaced}");
    kv(&endpoints, &["watch", "k1", "--from", &old.to_string(), "--timeout", "20s"]).exits(5);
    kv(&endpoints, &["groups", "leave", "g1"]).exits(0);
    assert_eq!(contents(&endpoints).len(), expected.len());
    execute(ordeal(["cluster", "down", "--dir"]).arg(&new)).exits(0);
    wait_until("the nodes have stopped", || processes_of(&new).is_empty());
}

#[test]
fn an_offline_backup_refuses_the_directories_of_removed_nodes() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), ports::<5>());
    let members = Vec::from_iter((1..=5).map(|id| format!("--member=n{id}=127.0.0.1:{}", ports[id - 1])));
    let mut nodes = Vec::from_iter((1..=5).map(|id| start(dir.path(), id, ports[id - 1], &members)));
    let endpoints = format!("127.0.0.1:{},127.0.0.1:{}", ports[0], ports[1]);
    let change = |args: &[&str]| kv(&endpoints, &[args, &["--timeout=60s"]].concat()).exits(0);
    let mut expected = fill(&endpoints, "old", 20, 10);
    wait_until("every node has every log", || {
        let all = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
        have_converged(&kv(&all, &["status", "--json"]).stdout, 5, 3)
    });
    // n5 misses its removal, and n4 takes part in its own.
    drop(nodes.pop());
    change(&["member", "remove", "n5"]);
    change(&["member", "remove", "n4"]);
    // n3 leaves g1 while it is up, and g2 while it is down. It hears of that from the controller.
    let remove_n3 =
        |group| client(&endpoints).change_members(GroupId(group), &MemberChange::Remove { node: NodeId(3) });
    remove_n3(1).unwrap();
    drop(nodes.remove(2));
    remove_n3(2).unwrap();
    nodes.push(start(dir.path(), 3, ports[2], &members));
    wait_until("the controller knows", || {
        let members = &client(&endpoints).configuration(None).unwrap().groups[&GroupId(2)].members;
        !members.contains_key(&NodeId(3))
    });
    wait_until("n3 has the controller's log", || {
        let last =
            |port| ordeal_client::status(&format!("127.0.0.1:{port}"), TIMEOUT).unwrap().groups[0].last;
        ports[..2].iter().all(|&port| last(port) == last(ports[2]))
    });
    expected.extend(fill(&endpoints, "new", 20, 10));
    drop(nodes);

    let file = dir.path().join("backup");
    let save = |args: &[&str]| execute(ordeal(["node", "backup"]).arg(&file).args(args).current_dir(&dir));
    save(&["4"]).exits(13).reports_error("n4 was removed");
    save(&["3"]).exits(13).reports_error("n3 was removed from g1, n3 was removed from g2");
    save(&["1", "5"]).exits(13).reports_error("n5 was removed from the cluster");
    save(&["4", "--allow-missing"]).exits(13).reports_error("n4 was removed");
    assert!(!file.exists());
    save(&["3", "1"]).exits(0);
    assert_eq!(restored(&file), expected);
    std::fs::remove_file(&file).unwrap();
    save(&["4", "--allow-removed"]).exits(0).stderr_has("warning: n4 was removed");
    assert_eq!(restored(&file).len(), 20);
}

#[test]
fn an_offline_backup_refuses_a_node_that_a_local_cluster_replaced_while_it_was_down() {
    let cluster = Detached::up(&["--net", "proxy"]);
    cluster.kv(&["put", "key", "value"]).exits(0);
    for command in [&["kill", "n3"][..], &["replace", "n3", "n4"], &["down"]] {
        cluster.run(&[&["cluster"], command].concat()).exits(0);
    }
    cluster.run(&["node", "backup", "backup", "ordeal-cluster/n3"]).exits(13).reports_error("n3 was removed");
    cluster.run(&["node", "backup", "backup", "ordeal-cluster/n4"]).exits(0);
}

#[test]
fn a_released_backup_restores_and_damaged_ones_and_occupied_directories_are_refused() {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/format-1.backup");
    let pair = |number| (format!("k{number:03}").into_bytes(), format!("v{number:03}").into_bytes());
    assert_eq!(restored(&released), (0..200).map(pair).collect());

    let dir = tempfile::tempdir().unwrap();
    let (file, new, bytes) = (dir.path().join("file"), dir.path().join("new"), fs::read(&released).unwrap());
    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;
    let cases =
        [(&bytes[..bytes.len() - 9], "truncated"), (&flipped, "backup is"), (b"some text", "not an Ordeal")];
    for (bytes, reason) in cases {
        fs::write(&file, bytes).unwrap();
        restore_cluster(&file, &new, &[]).exits(13).reports_error(reason);
        restore_node(&file, &new, NEW_CLUSTER).exits(13).reports_error(reason);
        assert!(!new.exists());
    }
    let original = ordeal_client::wire::backup::Reader::open(&released).unwrap().header().cluster;
    restore_node(&released, &new, &original.to_string()).exits(2).reports_error("the backup's cluster");
    restore_cluster(&released, dir.path(), &[]).exits(13).reports_error("not empty");
    restore_node(&released, dir.path(), NEW_CLUSTER).exits(13).reports_error("not empty");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn backups_pass_through_pipes() {
    let dir = tempfile::tempdir().unwrap();
    let (node, endpoint) = serve(&mut single(&dir.path().join("data"), "00c0ffee00c0ffee"));
    let expected = fill(&endpoint, "k", 200, 1_000);
    let shell = |script: &str| {
        let mut bash = Command::new("bash");
        bash.args(["-o", "pipefail", "-c", script, ORDEAL]).current_dir(&dir);
        execute(bash.env("ORDEAL_ENDPOINTS", &endpoint))
    };
    let saved = shell(r#""$0" kv backup - --json --timeout 20s | cat > online"#).exits(0);
    assert_eq!(json(&saved.stderr)["keys"], 200);
    shell(r#""$0" kv backup - --timeout 20s | true"#).exits(5).reports_error("Broken pipe");
    shell(r#""$0" kv backup >(cat > substituted) --timeout 20s && wait $! && test -s substituted"#).exits(0);
    drop(node);
    shell(r#""$0" cluster restore <(cat online) --dir two --nodes 2"#).exits(0);
    shell(r#"head -c 999 online | "$0" cluster restore - --dir cut"#)
        .exits(13)
        .reports_error(r#""-": the backup is"#);
    shell(r#""$0" cluster restore /dev/zero --dir cut"#).exits(13).reports_error("not an Ordeal backup");
    let restore = format!("node restore - --id=n1 --member=n1=127.0.0.1:0 --cluster={NEW_CLUSTER} --dir=new");
    shell(&format!(r#""$0" node backup - data | "$0" {restore}"#)).exits(0);
    assert!(!dir.path().join("cut").exists() && !dir.path().join("-").exists());
    let (_node, endpoint) = serve(&mut single(&dir.path().join("new"), NEW_CLUSTER));
    assert!(contents(&endpoint) == expected && restored(&dir.path().join("online")) == expected);
}

#[test]
fn a_killed_backup_leaves_no_file_and_older_leftovers_are_removed() {
    let (dir, silent) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    fs::write(dir.path().join(".ordeal-backup-abc123.partial"), "ORDBACK1").unwrap();
    let running = fs::File::create(dir.path().join(".ordeal-backup-locked.partial")).unwrap();
    running.lock().unwrap();
    let mut backup = ordeal(["kv", "backup", "file", "--timeout=30s", "--endpoints"]);
    let backup =
        ChildGuard(backup.arg(silent.local_addr().unwrap().to_string()).current_dir(&dir).spawn().unwrap());
    let _connected = silent.accept().unwrap();
    drop(backup);
    let left: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, [".ordeal-backup-locked.partial"]);
}

#[test]
fn a_failed_backup_leaves_the_earlier_one_and_no_other_file_is_replaced() {
    let (data, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (node, endpoint) = serve(&mut single(data.path(), "00c0ffee00c0ffee"));
    let file = dir.path().join("backup");
    let backup = |timeout| kv(&endpoint, &["backup", file.to_str().unwrap(), "--timeout", timeout]);
    fs::write(&file, "my notes").unwrap();
    backup("20s").exits(5).reports_error("is not a backup");
    fs::remove_file(&file).unwrap();
    backup("20s").exits(0);
    let earlier = fs::read(&file).unwrap();
    drop(node);
    backup("100ms").exits(5);
    assert_eq!((fs::read(&file).unwrap(), fs::read_dir(dir.path()).unwrap().count()), (earlier, 1));
}
