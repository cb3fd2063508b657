//! Copies of data directories never disturb the original, and a moved cluster forgets its old addresses.

use std::path::Path;
use std::process::Command;

use ordeal_client::wire::ReadLevel;

use super::members::{ports, start};
use super::{TIMEOUT, client, kv};
use crate::{ChildGuard, execute, ordeal, wait_until};

type Ports = [u16; 3];

fn endpoints(ports: &[u16]) -> String {
    ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
}

fn member(id: usize, ports: Ports) -> String {
    format!("n{id}=127.0.0.1:{}", ports[id - 1])
}

/// Starts one node with `--member` flags for `named`. All but n1 are joining nodes.
fn node(dir: &Path, id: usize, listen: Ports, named: &[String]) -> ChildGuard {
    let members = named.iter().map(|member| format!("--member={member}"));
    start(dir, id, listen[id - 1], &members.chain((id > 1).then(|| "--join".to_owned())).collect::<Vec<_>>())
}

/// Starts three nodes that listen on `listen` and whose flags name `named`.
fn three(dir: &Path, listen: Ports, named: Ports) -> [ChildGuard; 3] {
    [1, 2, 3].map(|id| node(dir, id, listen, &[1, 2, 3].map(|id| member(id, named))))
}

/// Grows a cluster from one node, so that its log has addresses, writes `k`, and stops it.
fn grown(dir: &Path, at: Ports) {
    std::fs::create_dir(dir).unwrap();
    let _nodes = [1, 2, 3].map(|id| node(dir, id, at, &[member(id, at)]));
    for id in [2, 3] {
        kv(&endpoints(&at[..1]), &["member", "add", &member(id, at)]).exits(0);
    }
    client(&endpoints(&at)).put(b"k", b"original").unwrap();
}

fn copy(from: &Path, to: &Path) {
    execute(Command::new("cp").arg("-a").arg(from).arg(to)).exits(0);
}

/// Makes a copy look like an old backup from a release that wrote no `origin` file.
fn predate_origin(copy: &Path) {
    for node in ["1", "2", "3"].map(|id| copy.join(id)) {
        drop(std::fs::remove_file(node.join("origin")));
        execute(Command::new("touch").args(["-d", "1 hour ago"]).arg(node.join("identity"))).exits(0);
    }
}

fn value(at: &[u16], key: &str) -> Option<Vec<u8>> {
    client(&endpoints(at)).get(key.as_bytes(), ReadLevel::Linearizable).unwrap().value
}

/// The addresses to which a node directs clients.
fn advertised(port: u16) -> String {
    let members = ordeal_client::welcome(&endpoints(&[port]), TIMEOUT).unwrap().members;
    members.into_iter().map(|(_, address)| address).collect::<Vec<_>>().join(",")
}

#[test]
fn a_copy_beside_the_original_is_a_separate_cluster_at_its_own_addresses() {
    for has_origin in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (live, copied, a, b) = (dir.path().join("live"), dir.path().join("copy"), ports(), ports());
        grown(&live, a);
        copy(&live, &copied);
        if !has_origin {
            predate_origin(&copied);
        }
        let _nodes = (three(&live, a, a), three(&copied, b, b));
        assert_eq!(b.map(advertised), [(); 3].map(|()| endpoints(&b)));
        client(&endpoints(&b)).put(b"k", b"rehearsal").unwrap();
        client(&endpoints(&a)).put(b"later", b"original").unwrap();
        assert_eq!(a.map(|port| value(&[port], "k").unwrap()), [b"original"; 3]);
        assert_eq!(b.map(|port| value(&[port], "k").unwrap()), [b"rehearsal"; 3]);
        assert_eq!(value(&b, "later"), None);
    }
}

#[test]
fn a_copy_whose_flags_name_the_original_reaches_neither_its_nodes_nor_its_data() {
    for has_origin in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (live, copied, a, b) = (dir.path().join("live"), dir.path().join("copy"), ports(), ports());
        grown(&live, a);
        copy(&live, &copied);
        if !has_origin {
            if live.metadata().unwrap().created().is_err() {
                return test_support::skip("the file system records no creation times");
            }
            predate_origin(&copied);
        }
        let _nodes = (three(&copied, b, a), three(&live, a, a));
        client(&endpoints(&a)).put(b"later", b"original").unwrap();
        kv(&endpoints(&b), &["put", "k", "rehearsal", "--timeout", "1s"]).exits(5);
        assert_eq!(value(&a, "k").unwrap(), b"original");
        wait_until("the original reports the copy", || {
            std::fs::read_to_string(live.join("1.log")).unwrap().contains("is of generation 1")
        });
    }
}

#[test]
fn a_copied_cluster_takes_new_members_and_one_copied_node_must_be_adopted() {
    let dir = tempfile::tempdir().unwrap();
    let (live, copied, a, b) = (dir.path().join("live"), dir.path().join("copy"), ports(), ports());
    grown(&live, a);
    copy(&live, &copied);
    let [_first, _second, third] = three(&copied, b, b);
    let [port] = ports();
    let fourth = format!("n4=127.0.0.1:{port}");
    let _fourth = start(&copied, 4, port, &["--join".to_owned(), format!("--member={fourth}")]);
    kv(&endpoints(&b), &["member", "add", &fourth]).exits(0);
    wait_until("n4 learns the new addresses", || advertised(port) == endpoints(&[b[0], b[1], b[2], port]));

    drop(third);
    let disk = dir.path().join("new disk");
    std::fs::create_dir(&disk).unwrap();
    copy(&copied.join("3"), &disk.join("3"));
    let third = node(&disk, 3, b, &[1, 2, 3].map(|id| member(id, b)));
    wait_until("the copy is refused", || {
        std::fs::read_to_string(disk.join("3.log")).unwrap().contains("is of generation 1")
    });
    let adopt = || execute(ordeal(["node", "adopt", "--generation", "1"]).arg(disk.join("3")));
    adopt().exits(13).reports_error("is in use");
    drop(third);
    adopt().exits(0);
    let _third = node(&disk, 3, b, &[member(3, b)]);
    client(&endpoints(&b)).put(b"k", b"adopted").unwrap();
    wait_until("n3 catches up", || {
        kv(&endpoints(&b[2..]), &["get", "k", "--read-level", "stale"]).stdout == "adopted\n"
    });
    wait_until("n3 leads", || {
        kv(&endpoints(&b), &["transfer", "--to", "n3", "--group", "g1"]).code == Some(0)
    });
}
