//! Three in-process nodes with real sockets and files: election, service and restart.

use std::net::{SocketAddr, TcpListener};
use std::time::Instant;

use crate::support::{Running, TIMEOUT, Wire, cluster, leader_for};
use ordeal_client::wire::{ReadLevel, RefusalReason, Reply, RequestBody, Version};
use ordeal_node::config::NodeConfig;

#[test]
fn three_nodes_elect_a_leader_serve_and_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let plan = cluster(dir.path(), 3);
    let configs: Vec<_> = plan.iter().map(|(config, _)| config.clone()).collect();
    let mut nodes: Vec<Running> =
        plan.into_iter().map(|(config, listener)| Running::start(&config, listener)).collect();
    let addresses: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();

    let (mut leader, session) = leader_for(&addresses, "{a}x");
    let mut versions = Vec::new();
    for sequence in 1..=200 {
        let Reply::Written { created, replaced } =
            leader.put(session, sequence, "{a}x", &sequence.to_le_bytes())
        else {
            panic!("write {sequence} was not accepted")
        };
        assert_eq!(replaced, versions.last().copied(), "write {sequence}");
        versions.push(created);
    }
    assert_eq!(leader.read("{a}x"), Some((200_u64.to_le_bytes().to_vec(), versions[199])));
    // The snapshot is taken in the background.
    let started = Instant::now();
    let status = loop {
        let Reply::Status(status) = leader.request(RequestBody::Status) else { panic!("no status") };
        if status.groups[1].snapshot > 0 {
            break status;
        }
        assert!(started.elapsed() < TIMEOUT, "a snapshot is taken: {status:?}");
    };
    assert!(status.log_disk_bytes > 0, "the log has a size: {status:?}");

    for node in &mut nodes {
        node.stop();
    }
    drop(nodes);
    let nodes: Vec<Running> = configs
        .iter()
        .zip(&addresses)
        .map(|(config, address)| {
            Running::start(config, TcpListener::bind(address).expect("the port is free again"))
        })
        .collect();
    let (mut leader, _) = leader_for(&addresses, "{a}x");
    assert_eq!(leader.read("{a}x"), Some((200_u64.to_le_bytes().to_vec(), versions[199])));
    drop(nodes);
}

/// With and without leases, every node serves reads that see all previously acknowledged writes.
#[test]
fn every_node_serves_reads_locally() {
    for leases in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let plan = cluster(dir.path(), 3).into_iter();
        let nodes: Vec<Running> = plan
            .map(|(config, listener)| Running::start(&NodeConfig { leases, ..config }, listener))
            .collect();
        let addresses: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
        let (mut leader, session) = leader_for(&addresses, "k");
        let mut readers: Vec<Wire> = addresses.iter().map(|address| Wire::client(*address)).collect();
        for sequence in 1..=50_u64 {
            let value = sequence.to_le_bytes();
            let Reply::Written { created, .. } = leader.put(session, sequence, "k", &value) else {
                panic!("write {sequence} was not accepted")
            };
            assert_eq!(leader.read("k"), Some((value.to_vec(), created)));
            for reader in &mut readers {
                assert_eq!(read_here(reader, "k"), Some((value.to_vec(), created)), "leases {leases}");
            }
        }
    }
}

/// Retries a read at this node, which may not know the leader yet.
fn read_here(wire: &mut Wire, key: &str) -> Option<(Vec<u8>, Version)> {
    let started = Instant::now();
    loop {
        let body = RequestBody::Read { key: key.as_bytes().to_vec(), level: ReadLevel::Follower };
        match wire.request(body) {
            Reply::Value(value) => return value,
            Reply::Refused(RefusalReason::NotLeader { .. }) if started.elapsed() < TIMEOUT => {}
            other => panic!("read of {key}: {other:?}"),
        }
    }
}

#[test]
fn two_of_three_make_progress_and_the_third_catches_up_from_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut plan = cluster(dir.path(), 3);
    let (late, late_listener) = plan.pop().unwrap();
    let nodes: Vec<Running> =
        plan.into_iter().map(|(config, listener)| Running::start(&config, listener)).collect();
    let addresses: Vec<SocketAddr> = nodes.iter().map(|node| node.address).collect();
    let (mut leader, session) = leader_for(&addresses, "k");
    // Exceed the 1,000 entries that are retained after compaction, so that n3 needs a snapshot.
    for sequence in 1..=1_200 {
        assert!(matches!(leader.put(session, sequence, "k", &[7; 100]), Reply::Written { .. }));
    }
    let third = Running::start(&late, late_listener);
    let started = std::time::Instant::now();
    let (applied, digest) = loop {
        let Reply::Status(status) = leader.request(RequestBody::Status) else { panic!("no status") };
        let mut wire = crate::support::Wire::client(third.address);
        let Reply::Status(own) = wire.request(RequestBody::Status) else { panic!("no status") };
        if own.groups[1].applied == status.groups[1].applied {
            assert_eq!(own.groups[1].digest, status.groups[1].digest, "the same state at the same index");
            break (own.groups[1].applied, own.groups[1].digest);
        }
        assert!(started.elapsed() < crate::support::TIMEOUT, "n3 never caught up: {own:?}");
    };
    assert!(applied > 1_200 && digest != 0);
    drop(nodes);
}
