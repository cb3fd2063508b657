//! An operator's mistakes with data directories lose no acknowledged write: older files put back, mismatched
//! restores, and files that vanish under a running node.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use ordeal_client::wire::ReadLevel;
use ordeal_client::{Client, ClientConfig};

use super::damage::{ProcessGuard, run_printed_commands};
use super::members::{Cluster, ports, start};
use super::{TIMEOUT, client, kv, serve, single};
use crate::{ORDEAL, execute, ordeal, wait_until};

const CLUSTER: &str = "00c0ffee00c0ffee";

/// Three nodes with the data directories `1`, `2` and `3`.
struct ThreeNodes {
    cluster: Cluster,
    ports: [u16; 3],
}

impl ThreeNodes {
    fn stopped() -> ThreeNodes {
        let ports: [u16; 3] = ports();
        let endpoints = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
        ThreeNodes {
            cluster: Cluster { nodes: [].into(), endpoints, dir: tempfile::tempdir().unwrap() },
            ports,
        }
    }

    /// Starts all nodes, and waits until each has the key `before`.
    fn serving() -> ThreeNodes {
        let mut three = ThreeNodes::stopped();
        three.start(&[1, 2, 3]);
        three.put("before");
        (1..=3).for_each(|id| three.await_key(id, "before"));
        three
    }

    fn members(&self) -> Vec<String> {
        (1..=3).map(|id| format!("--member=n{id}={}", self.endpoint(id))).collect()
    }

    fn endpoint(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1])
    }

    fn start(&mut self, ids: &[usize]) {
        for &id in ids {
            let node = start(self.cluster.dir.path(), id, self.ports[id - 1], &self.members());
            self.cluster.nodes.insert(id, node);
        }
    }

    fn kill(&mut self, ids: &[usize]) {
        self.cluster.nodes.retain(|id, _| !ids.contains(id));
    }

    fn shell(&self, script: &str) {
        shell(self.cluster.dir.path(), script);
    }

    fn put(&self, key: &str) {
        client(&self.cluster.endpoints).put(key.as_bytes(), b"yes").unwrap();
    }

    fn has(&self, key: &str) -> bool {
        client(&self.cluster.endpoints).get(key.as_bytes(), ReadLevel::Linearizable).unwrap().value.is_some()
    }

    fn await_key(&self, id: usize, key: &str) {
        let read = || kv(&self.endpoint(id), &["get", key, "--read-level", "stale"]);
        wait_until("the node has the key", || read().code == Some(0));
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.cluster.dir.path().join(name)).unwrap()
    }

    fn await_quarantine(&self, id: usize) {
        let answer = || ordeal_client::welcome(&self.endpoint(id), TIMEOUT);
        wait_until("the node refuses clients", || answer().is_err_and(|error| error.is_quarantined()));
    }

    /// Waits until a node exits with code 13, and returns its log.
    fn await_refusal(&mut self, id: usize) -> String {
        let mut node = self.cluster.nodes.remove(&id).unwrap();
        wait_until("the node exits", || node.0.try_wait().unwrap().is_some());
        assert_eq!(node.0.wait().unwrap().code(), Some(13));
        self.read(&format!("{id}.log"))
    }

    /// Commits `paid` on n1 and n2 only, and kills all nodes.
    fn write_without_n3(&mut self) {
        self.kill(&[3]);
        self.put("paid");
        self.kill(&[1, 2]);
    }
}

pub(super) fn shell(dir: &Path, script: &str) {
    execute(Command::new("sh").args(["-ec", script, ORDEAL]).current_dir(dir)).exits(0);
}

#[test]
fn older_files_that_are_put_back_never_vote() {
    let put_backs = [
        "cp -a old/. 2",
        "tar -C old -c . | tar -C 2 -x",
        // As rsync does, which skips the files that have not changed.
        "rm -r 2/wal; cp -a old/wal 2",
        // A copy from a release without stamps.
        "rm -r 2/wal 2/stamp; cp -a old/wal 2",
    ];
    std::thread::scope(|scope| {
        for put_back in put_backs {
            scope.spawn(move || {
                let mut three = ThreeNodes::serving();
                three.kill(&[2]);
                three.shell("cp -a 2 old");
                three.start(&[2]);
                three.write_without_n3();
                three.shell(put_back);
                three.start(&[2, 3]);
                three.await_quarantine(2);
                three.cluster.kv(&["put", "other", "1", "--timeout", "500ms"]).exits(5);
                three.start(&[1]);
                assert!(three.has("paid"), "{put_back}");
            });
        }
    });
}

#[test]
fn a_copy_of_a_running_node_is_detected_and_its_printed_commands_rebuild_it() {
    let mut three = ThreeNodes::serving();
    let dir = three.cluster.dir.path().to_owned();
    let _guard = ProcessGuard(&dir);
    // Temporary files may vanish during the copy.
    three.shell("cp -a 2 old || true");
    three.put("paid");
    wait_until("n2 renews its stamp", || three.read("2/stamp") != three.read("old/stamp"));
    three.kill(&[2]);
    three.shell("cp -a old/. 2");
    three.start(&[2]);
    three.await_quarantine(2);
    three.kill(&[2]);
    let log = three.read("2.log");
    let commands: Vec<&str> =
        log.lines().skip_while(|line| !line.contains("put back")).skip(1).take(3).collect();
    run_printed_commands(&dir, &commands.join("\n"));
    three.kill(&[1]);
    assert!(three.has("paid"));
}

#[test]
fn a_majority_that_is_put_back_does_not_outvote_the_rest() {
    let mut three = ThreeNodes::serving();
    three.kill(&[2, 3]);
    three.shell("cp -a 2 old2; cp -a 3 old3");
    three.start(&[2, 3]);
    three.write_without_n3();
    three.shell("rm -r 2 3; mv old2 2; mv old3 3");
    three.start(&[2, 3]);
    [2, 3].into_iter().for_each(|id| three.await_quarantine(id));

    // The operator decides that n1 is gone for good.
    three.kill(&[2, 3]);
    three.shell("$0 node adopt 2 --generation 1; $0 node adopt 3 --generation 1");
    three.start(&[2, 3]);
    assert!(three.has("before") && !three.has("paid"));
}

#[test]
fn peers_refuse_a_copy_from_before_the_cluster_moved_and_a_snapshot_of_the_disk() {
    let moved = "for id in 1 2 3; do mv $id old$id; cp -a old$id $id; done";
    // Like a snapshot, `old2` then has the inodes that its stamp records.
    let snapshot = "mv 2 old2; cp -a old2 2; $0 node adopt 2";
    for (set_aside, put_back) in [(moved, "cp -a old2 2"), (snapshot, "mv old2 2")] {
        let mut three = ThreeNodes::serving();
        three.kill(&[1, 2, 3]);
        three.shell(set_aside);
        three.start(&[1, 2, 3]);
        let stamp = |name| {
            serde_json::from_str::<serde_json::Value>(three.read(name).lines().nth(1).unwrap()).unwrap()
        };
        wait_until("n3 remembers this start of n2", || stamp("3/stamp")["peers"]["2"]["start"] == 2);
        wait_until("the copies are trusted", || {
            ["1/stamp", "3/stamp"].iter().all(|name| stamp(name)["standing"] == "trusted")
        });
        three.write_without_n3();
        three.shell(&format!("rm -r 2; {put_back}"));
        three.start(&[3, 2]);
        assert!(three.await_refusal(2).contains("went back in time: n3"));
        three.start(&[1]);
        assert!(three.has("paid"));

        // The verdict needs no peer the next time.
        three.kill(&[1, 3]);
        let data = three.cluster.dir.path().join("2");
        let mut again =
            ordeal(["node", "start", "--id=n2", "--groups=2", "--listen=127.0.0.1:0", "--cluster", CLUSTER]);
        execute(again.args(three.members()).arg("--dir").arg(&data))
            .exits(13)
            .reports_error("went back in time");
        execute(ordeal(["node", "adopt"]).arg(&data)).exits(13).reports_error("went back in time");
    }
}

#[test]
fn a_moved_node_does_not_wait_for_a_member_that_was_removed_while_it_was_down() {
    let mut three = ThreeNodes::serving();
    let [port] = ports();
    let member = format!("n4=127.0.0.1:{port}");
    let fourth =
        start(three.cluster.dir.path(), 4, port, &["--join".to_owned(), format!("--member={member}")]);
    three.cluster.kv(&["member", "add", &member]).exits(0);
    wait_until("n3 knows that n4 votes", || {
        let status = ordeal_client::status(&three.endpoint(3), TIMEOUT).unwrap();
        status.groups.iter().all(|group| group.voters.len() == 4 && group.outgoing.is_empty())
    });
    three.kill(&[3]);
    three.cluster.kv(&["member", "remove", "n4", "--timeout", "20s"]).exits(0);
    drop(fourth);
    three.kill(&[1, 2]);
    three.shell("for id in 1 2 3; do mv $id old$id; cp -a old$id $id; done");
    three.start(&[1, 2, 3]);
    three.put("moved");
    (2..=3).for_each(|id| three.await_key(id, "moved"));
    three.kill(&[1]);
    assert!(three.has("before"));
}

#[test]
fn a_copy_from_before_the_cluster_grew_does_not_serve_alone() {
    let mut three = ThreeNodes::stopped();
    let (dir, members) = (three.cluster.dir.path().to_owned(), three.members());
    let first = || start(&dir, 1, three.ports[0], &members[..1]);
    drop(first());
    three.shell("cp -a 1 old");
    let grown = first();
    let _second = start(&dir, 2, three.ports[1], &["--join".to_owned(), members[1].clone()]);
    kv(&three.endpoint(1), &["member", "add", &format!("n2={}", three.endpoint(2))]).exits(0);
    drop(grown);
    three.shell("rm -r 1; mv old 1");
    let put_back = first();
    three.cluster.nodes.insert(1, put_back);
    assert!(three.await_refusal(1).contains("went back in time: n2"));
}

#[test]
fn a_log_that_lost_its_newest_segment_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let command = || {
        let mut command = ordeal(["node", "start", "--id=n1", "--cluster", CLUSTER, "--listen=127.0.0.1:0"]);
        command.args(["--member=n1=127.0.0.1:0", "--dir"]).arg(dir.path());
        command
    };
    for _start in 0..2 {
        let (_node, endpoint) = serve(&mut command());
        client(&endpoint).put(b"k", b"v").unwrap();
    }
    shell(dir.path(), "rm wal/*2.wal");
    execute(&mut command()).exits(13).reports_error("went back in time");
}

#[test]
fn members_that_began_with_different_states_do_not_form_a_cluster() {
    let source = tempfile::tempdir().unwrap();
    let (_node, endpoint) = serve(&mut single(&source.path().join("data"), "00c0ffee00c0ff01"));
    for name in ["monday", "tuesday"] {
        client(&endpoint).put(name.as_bytes(), b"yes").unwrap();
        kv(&endpoint, &["backup", source.path().join(name).to_str().unwrap()]).exits(0);
    }
    let restore = |three: &ThreeNodes, id: usize, name: &str| {
        let mut command =
            ordeal(["node", "restore", "--groups=2", &format!("--id=n{id}"), "--cluster", CLUSTER]);
        command.args(three.members()).arg(source.path().join(name));
        execute(command.arg("--dir").arg(three.cluster.dir.path().join(id.to_string()))).exits(0);
    };

    // An empty node gives way to a restored one, and may then be restored too.
    let mut three = ThreeNodes::stopped();
    restore(&three, 1, "tuesday");
    three.start(&[1, 2]);
    assert!(three.await_refusal(2).contains("it began empty, but n1 was restored"));
    three.shell("rm -r 2");
    restore(&three, 2, "tuesday");
    three.start(&[2]);
    assert!(three.has("tuesday"));
    restore(&three, 3, "monday");
    three.start(&[3]);
    assert!(three.await_refusal(3).contains("ordeal node restore"));

    // A restore by a release that did not record it, beside a majority that began empty.
    let mut three = ThreeNodes::stopped();
    restore(&three, 1, "monday");
    three.shell("rm 1/initial");
    three.start(&[2, 3]);
    three.put("paid");
    three.start(&[1]);
    assert!(three.await_refusal(1).contains("it was restored from a backup, but n2 began empty"));
    assert!(three.has("paid"));
}

#[test]
fn a_node_stops_when_its_files_are_moved_deleted_or_replaced() {
    let mistakes = [
        "mv data elsewhere",
        "rm -rf data || true",
        "cp -a data copy || true; mv data elsewhere; mv copy data",
        "rm -r data/wal",
        "rm data/wal/*.wal",
        "cp -a data/wal copy; mv copy/*.wal data/wal",
        "rm -r data/snapshots",
    ];
    for mistake in mistakes {
        let dir = tempfile::tempdir().unwrap();
        let (mut node, endpoint) = serve(&mut single(&dir.path().join("data"), CLUSTER));
        client(&endpoint).put(b"k", b"v").unwrap();
        shell(dir.path(), mistake);
        wait_until(mistake, || node.0.try_wait().unwrap().is_some());
        assert_eq!(node.0.wait().unwrap().code(), Some(1), "{mistake}");
    }
}

#[test]
fn new_owners_modes_times_and_links_are_not_mistaken_for_a_copy() {
    let mut three = ThreeNodes::serving();
    let harmless = "chmod -R u+rw 2 || true; find 2 -exec touch -c {} +; cp -al 2 links || true; rm -r links";
    three.shell(harmless);
    three.put("running");
    three.await_key(2, "running");
    three.kill(&[2, 3]);
    three.shell(harmless);
    three.start(&[2]);
    three.put("restarted");
}

#[test]
fn an_overlayfs_copy_up_does_not_lock_a_node_out() {
    let mut three = ThreeNodes::serving();
    three.kill(&[2]);
    three.shell("mkdir upper work merged");
    let dir = three.cluster.dir.path().to_owned();
    let on_overlay = |script: &str| {
        let mount = "mount -t overlay overlay -o lowerdir=2,upperdir=upper,workdir=work,userxattr merged";
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-ec", &format!("{mount}; {script}"), ORDEAL]).current_dir(&dir);
        command
    };
    if !on_overlay("chmod -R u+r merged").stderr(Stdio::null()).status().is_ok_and(|status| status.success())
    {
        return test_support::skip("overlayfs cannot be mounted in a user namespace");
    }
    let (members, listen) = (three.members().join(" "), three.endpoint(2));
    for key in ["first", "second"] {
        let flags = format!("--id n2 --cluster {CLUSTER} --groups 2 --listen {listen} {members}");
        let mut node = on_overlay(&format!("chmod -R u+r merged; exec $0 node start --dir merged {flags}"));
        let _node = super::spawn_until(&mut node, "ready n2");
        three.put(key);
        three.await_key(2, key);
    }
    // overlayfs leaves a directory without permissions.
    three.shell("chmod -R u+rwx work");
}

#[test]
fn a_foreign_or_copied_endpoint_neither_blocks_a_client_nor_gets_its_requests() {
    let mut three = ThreeNodes::serving();
    let (_foreign, foreign) =
        serve(&mut single(&three.cluster.dir.path().join("foreign"), "00c0ffee00c0ff01"));
    // A copy of the whole cluster, which has the same --cluster.
    three.kill(&[1, 2, 3]);
    let mut copy = ThreeNodes::stopped();
    three.shell(&format!("cp -a 1 2 3 {}", copy.cluster.dir.path().display()));
    three.start(&[1, 2, 3]);
    copy.start(&[1, 2, 3]);
    three.put("original");
    copy.put("rehearsal");
    (2..=3).for_each(|id| three.await_key(id, "original"));
    for wrong_endpoint in [foreign, copy.endpoint(1)] {
        let endpoints = format!("{wrong_endpoint},{},{}", three.endpoint(2), three.endpoint(3));
        kv(&endpoints, &["get", "original", "--read-level", "stale", "--timeout", "20s"]).exits(0);
        kv(&endpoints, &["put", "mine", "1", "--timeout", "20s"]).exits(0);
        let filled = super::fill(&endpoints, "piped", 1, 1);
        assert!(three.has("piped0") && filled.len() == 1);
        assert_eq!(
            kv(&wrong_endpoint, &["list", "--prefix", "piped", "--timeout", "20s"]).exits(0).stdout,
            ""
        );
        kv(&wrong_endpoint, &["get", "mine", "--timeout", "20s"]).exits(1);
        let listed = kv(&endpoints, &["member", "list", "--json"]).exits(0).stdout;
        assert!(!listed.contains(&wrong_endpoint), "{listed}");
    }
    let tie = format!("{},{}", copy.endpoint(1), three.endpoint(2));
    kv(&tie, &["put", "mine", "2", "--timeout", "1s"]).exits(5);
}

#[test]
fn an_endpoint_that_is_slow_or_stops_does_not_break_a_tie_between_clusters() {
    let dir = tempfile::tempdir().unwrap();
    let (_first, first) = serve(&mut single(&dir.path().join("first"), "00c0ffee00c0ff01"));
    let (second_node, second) = serve(&mut single(&dir.path().join("second"), "00c0ffee00c0ff02"));
    let mut client = Client::new(ClientConfig {
        deadline: Duration::from_secs(10),
        attempt_timeout: Duration::from_secs(5),
        ..ClientConfig::new([first, second])
    })
    .unwrap();

    // The pause is longer than the first attempt, which gets 1.5 s.
    let pid = second_node.0.id();
    shell(dir.path(), &format!("kill -STOP {pid}"));
    std::thread::scope(|scope| {
        scope.spawn(|| shell(dir.path(), &format!("sleep 2; kill -CONT {pid}")));
        let error = client.put(b"key", b"value").unwrap_err();
        assert!(error.to_string().contains("different clusters"), "{error}");
    });

    drop(second_node);
    assert!(client.put(b"key", b"value").is_err());
}
