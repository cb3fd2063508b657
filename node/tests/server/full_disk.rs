//! Nodes on a small real file system that fills up. Writes are refused, reads continue, terms stay stable,
//! and writes resume once there is space.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use ordeal_client::wire::{ReadLevel, RefusalReason, Reply, RequestBody, SessionId};
use ordeal_node::config::NodeConfig;
use ordeal_wal::SyncMode;

use crate::support::{Running, TIMEOUT, Wire, cluster, leader_for};

/// Three nodes share it, and each starts only with 32 MiB free.
const DISK: &str = "size=64m";

/// An in-memory file system that is unmounted on drop.
struct Small(PathBuf);

impl Small {
    /// Returns `None` if mounting is not permitted.
    fn new(at: &Path) -> Option<Small> {
        std::fs::create_dir(at).expect("the mount point can be created");
        let mounted = mount(Some("ordeal"), at, Some("tmpfs"), MsFlags::empty(), Some(DISK));
        mounted.ok().map(|()| Small(at.to_owned()))
    }

    /// Uses up all remaining space.
    fn fill(&self) {
        let mut file = File::create(self.0.join("filler")).expect("a file");
        while file.write_all(&[1; 4096]).is_ok() {}
    }

    fn free(&self) {
        std::fs::remove_file(self.0.join("filler")).expect("the filler file exists");
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        // Detach, because a panic may leave a node running on the file system.
        let _gone = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}

/// A connection to the current leader, with a session.
struct Writer {
    wire: Wire,
    session: SessionId,
    sequence: u64,
}

impl Writer {
    fn put(&mut self, value: &[u8]) -> Reply {
        self.sequence += 1;
        self.wire.put(self.session, self.sequence, "k", value)
    }

    fn term(&mut self) -> u64 {
        match self.wire.request(RequestBody::Status) {
            Reply::Status(status) => status.groups.iter().map(|group| group.term).max().unwrap_or(0),
            other => panic!("expected a status: {other:?}"),
        }
    }
}

fn start(dir: &Path) -> Vec<Running> {
    let nodes = cluster(dir, 3).into_iter();
    nodes
        .map(|(config, listener)| {
            let config = NodeConfig { sync: SyncMode::Always, ..config };
            Running::start(&config, listener)
        })
        .collect()
}

#[test]
fn a_full_disk_rejects_only_writes_and_recovers_when_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = Small::new(&dir.path().join("small")) else {
        test_support::skip("mounting a small file system needs root");
        return;
    };
    let nodes = start(&dir.path().join("small"));
    let addresses: Vec<_> = nodes.iter().map(|node| node.address).collect();
    let (wire, session) = leader_for(&addresses, "k");
    let mut writer = Writer { wire, session, sequence: 0 };
    assert!(matches!(writer.put(b"before"), Reply::Written { .. }), "there is space");

    disk.fill();
    let filled = Instant::now();
    // The rest of the open segment can still be written.
    let mut refusals = 0;
    while refusals < 3 {
        match writer.put(&[7; 30_000]) {
            Reply::Written { .. } | Reply::Unknown => {}
            Reply::Refused(RefusalReason::DiskFull) => refusals += 1,
            // Leadership moved to a node that is just as full.
            Reply::Refused(RefusalReason::NotLeader { .. } | RefusalReason::Busy) => {
                writer.wire = leader(&addresses);
            }
            other => panic!("a put on a full disk: {other:?}"),
        }
        assert!(filled.elapsed() < TIMEOUT, "no node reported a full disk");
    }
    let term = writer.term();
    let refused = Instant::now();
    let mut reads = 0;
    while refused.elapsed().as_secs() < 3 {
        match read(&mut writer.wire) {
            Reply::Value(found) => {
                assert!(found.is_some(), "the written value is readable");
                reads += 1;
            }
            // Each node transfers its leadership once.
            Reply::Refused(_) | Reply::Unknown => writer.wire = leader(&addresses),
            other => panic!("a read on a full disk: {other:?}"),
        }
    }
    assert!(reads > 10, "{reads} reads in 3 s");
    assert!(writer.term() <= term + 3, "terms grew too fast, from {term} to {}", writer.term());

    disk.free();
    let freed = Instant::now();
    while !matches!(writer.put(b"after"), Reply::Written { .. }) {
        writer.wire = leader(&addresses);
        assert!(freed.elapsed() < TIMEOUT, "writes did not resume after space was freed");
    }
    let found = writer.wire.read("k").expect("it was written").0;
    assert_eq!(found, b"after");
    drop(nodes);
}

/// Connects to the leader of the key's group.
fn leader(addresses: &[SocketAddr]) -> Wire {
    let begun = Instant::now();
    for &address in addresses.iter().cycle() {
        let mut wire = Wire::client(address);
        if matches!(read(&mut wire), Reply::Value(_)) {
            return wire;
        }
        assert!(begun.elapsed() < TIMEOUT, "no leader in {TIMEOUT:?}");
    }
    panic!("no addresses")
}

fn read(wire: &mut Wire) -> Reply {
    wire.request(RequestBody::Read { key: b"k".to_vec(), level: ReadLevel::Linearizable })
}
