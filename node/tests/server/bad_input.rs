//! Invalid input closes only its own connection, and set-up problems are reported at start-up.

use std::net::TcpListener;

use crate::support::{CLUSTER, LAYOUT, Running, Wire, cluster, leader_for};
use ordeal_client::wire::{
    Answer, ClusterId, DirectoryId, FRAME_BYTES_MAX, FrameBuilder, GroupId, HandshakeRefusal, Hello, Kind,
    Layout, MemberChange, NodeId, PROTOCOL_VERSION, RefusalReason, Reply, Request, RequestBody, Role,
    WriteOp, decode,
};
use ordeal_node::config::NodeConfig;
use ordeal_node::server::{Server, ServerError};
use ordeal_node::storage::StorageError;

/// A cluster of one, which must be alive and serving after `exercise`.
fn check(exercise: impl FnOnce(&Running)) {
    let dir = tempfile::tempdir().unwrap();
    let (config, listener) = cluster(dir.path(), 1).remove(0);
    let node = Running::start(&config, listener);
    exercise(&node);
    let (mut leader, session) = leader_for(&[node.address], "k");
    assert!(matches!(leader.put(session, 1, "k", b"v"), Reply::Written { .. }));
    assert_eq!(leader.read("k").map(|(value, _)| value), Some(b"v".to_vec()));
}

fn refusal(hello: &Hello) -> HandshakeRefusal {
    let mut refusal = None;
    check(|node| {
        let mut wire = Wire::dial(node.address);
        wire.hello(hello);
        let message = wire.receive().expect("a refusal");
        assert_eq!(message.kind, Kind::Refused);
        refusal = Some(decode(&message.body).expect("a refusal decodes"));
        assert!(wire.receive().is_none(), "the connection ends after a refusal");
    });
    refusal.expect("the node received the hello")
}

/// Checks that these bytes close the connection, after a client hello if `greeted`.
fn ends_with(greeted: bool, bytes: &[u8]) {
    check(|node| {
        let mut wire = if greeted { Wire::client(node.address) } else { Wire::dial(node.address) };
        wire.send(bytes);
        assert!(wire.receive().is_none(), "the connection closes without a reply");
    });
}

#[test]
fn bytes_that_are_not_a_frame_close_the_connection() {
    ends_with(false, b"GET / HTTP/1.1\r\nHost: example.org\r\n\r\n");
    ends_with(true, b"GET / HTTP/1.1\r\nHost: example.org\r\n\r\n");
}

#[test]
fn an_oversized_frame_closes_the_connection() {
    let head = [u32::try_from(FRAME_BYTES_MAX + 1).unwrap().to_le_bytes(), [0; 4]].concat();
    ends_with(false, &head);
    ends_with(true, &head);
}

#[test]
fn a_corrupt_frame_closes_the_connection() {
    let request = Request { id: 1, epoch: 0, body: RequestBody::Status };
    let mut frame = FrameBuilder::single(Kind::Request, GroupId(0), &request);
    *frame.last_mut().unwrap() ^= 1;
    ends_with(true, &frame);
}

#[test]
fn an_undecodable_body_or_an_unexpected_kind_closes_the_connection() {
    ends_with(true, &FrameBuilder::single(Kind::Request, GroupId(0), &[0xff_u8; 3]));
    ends_with(true, &FrameBuilder::single(Kind::RequestVote, GroupId(1), &()));
    ends_with(true, &FrameBuilder::single(Kind::Hello, GroupId(0), &Hello::new(None, Role::Client)));
    ends_with(false, &FrameBuilder::single(Kind::Ping, GroupId(0), &()));
}

#[test]
fn a_long_frame_before_the_hello_is_rejected_immediately() {
    let long = FrameBuilder::single(Kind::Hello, GroupId(0), &vec![1_u8; 64 << 10]);
    ends_with(false, &long[..8 << 10]);
}

/// Regression test: a reply that echoed the whole input exceeded the frame limit and crashed the node.
#[test]
fn an_invalid_request_of_maximum_size_gets_a_reply() {
    check(|node| {
        let mut wire = Wire::client(node.address);
        let change = MemberChange::Add { node: NodeId(2), address: "x".repeat(FRAME_BYTES_MAX - 44) };
        let body = RequestBody::ChangeMembers { group: GroupId(1), change };
        wire.send(&FrameBuilder::single(Kind::Request, GroupId(0), &Request { id: 1, epoch: 0, body }));
        let answer: Answer = decode(&wire.receive().expect("an answer").body).expect("it decodes");
        assert!(matches!(answer.reply, Reply::Refused(RefusalReason::Unfit(_))), "{answer:?}");
    });
}

#[test]
fn a_rejected_hello_gets_a_reason() {
    let other = Some(ClusterId(0xdead_beef));
    let us = HandshakeRefusal::Cluster { ours: CLUSTER };
    assert_eq!(refusal(&Hello::new(other, Role::Client)), us);
    let peer = Role::Peer { from: NodeId(2), to: NodeId(1), directory: DirectoryId(2), layout: LAYOUT };
    assert_eq!(refusal(&Hello::new(other, peer)), us);
    assert_eq!(refusal(&Hello::new(None, peer)), us);
    let echo = Role::Peer { from: NodeId(1), to: NodeId(1), directory: DirectoryId(1), layout: LAYOUT };
    assert_eq!(refusal(&Hello::new(Some(CLUSTER), echo)), HandshakeRefusal::Node { ours: NodeId(1) });
    let wrong_target =
        Role::Peer { from: NodeId(1), to: NodeId(2), directory: DirectoryId(1), layout: LAYOUT };
    assert_eq!(refusal(&Hello::new(Some(CLUSTER), wrong_target)), HandshakeRefusal::Node { ours: NodeId(1) });

    let layout = Layout { shards: 128, ..LAYOUT };
    let other_layout = Role::Peer { from: NodeId(2), to: NodeId(1), directory: DirectoryId(2), layout };
    assert_eq!(refusal(&Hello::new(Some(CLUSTER), other_layout)), HandshakeRefusal::Layout { ours: LAYOUT });

    let initial_members = vec![NodeId(1), NodeId(2)];
    let other_members = Hello { initial_members, ..Hello::new(Some(CLUSTER), peer) };
    assert_eq!(refusal(&other_members), HandshakeRefusal::InitialMembers { ours: vec![NodeId(1)] });

    let magic = Hello { magic: *b"ORACLE\r\n", ..Hello::new(None, Role::Client) };
    assert_eq!(refusal(&magic), HandshakeRefusal::Version { ours: PROTOCOL_VERSION });
    let version = Hello { version: PROTOCOL_VERSION + 1, ..Hello::new(None, Role::Client) };
    assert_eq!(refusal(&version), HandshakeRefusal::Version { ours: PROTOCOL_VERSION });
}

#[test]
fn a_pong_answers_every_ping() {
    check(|node| {
        let mut wire = Wire::client(node.address);
        for _ in 0..3 {
            wire.send(&FrameBuilder::single(Kind::Ping, GroupId(0), &()));
            assert_eq!(wire.receive().expect("a pong").kind, Kind::Pong);
        }
    });
}

#[test]
fn clients_beyond_the_limit_are_refused_until_a_slot_is_free() {
    check(|node| {
        let mut clients = Vec::new();
        let refused = loop {
            let mut wire = Wire::dial(node.address);
            wire.hello(&Hello::new(None, Role::Client));
            let message = wire.receive().expect("an answer");
            match message.kind {
                Kind::Welcome => clients.push(wire),
                _ => break message,
            }
        };
        assert_eq!(clients.len(), 400);
        assert_eq!(decode(&refused.body), Ok(HandshakeRefusal::Full));
    });
}

#[test]
fn a_client_that_never_reads_does_not_block_others() {
    check(|node| {
        let (mut leader, session) = leader_for(&[node.address], "k");
        assert!(matches!(leader.put(session, 1, "k", &[7; 1 << 20]), Reply::Written { .. }));
        let mut unresponsive = Wire::client(node.address);
        let body =
            RequestBody::Read { key: b"k".to_vec(), level: ordeal_client::wire::ReadLevel::Linearizable };
        let frames: Vec<u8> = (1..=500)
            .flat_map(|id| {
                FrameBuilder::single(Kind::Request, GroupId(0), &Request { id, epoch: 0, body: body.clone() })
            })
            .collect();
        unresponsive.send(&frames);
        // Other clients are served while half a gigabyte of replies is outstanding.
        assert!(matches!(leader.put(session, 2, "k", b"small"), Reply::Written { .. }));
    });
}

/// Each reply holds a value of maximum size, and all are ready in the same turn.
#[test]
fn a_client_that_reads_its_replies_may_pipeline_many_requests() {
    check(|node| {
        let (mut wire, session) = leader_for(&[node.address], "k");
        assert!(matches!(wire.put(session, 1, "k", &[7; 1 << 20]), Reply::Written { .. }));
        let read =
            |_| RequestBody::Read { key: b"k".to_vec(), level: ordeal_client::wire::ReadLevel::Linearizable };
        await_all(&mut wire, 64, read, |reply| matches!(reply, Reply::Value(Some(_))));
        // These all fail, and each reply holds the current value.
        let cas = |sequence| RequestBody::Write {
            session,
            sequence: 1 + sequence,
            settled: 1,
            key: b"k".to_vec(),
            op: WriteOp::Cas { expected: Some(b"other".to_vec()), new: Vec::new() },
        };
        await_all(&mut wire, 32, cas, |reply| matches!(reply, Reply::CasFailed { found: Some(_) }));
    });
}

/// Pipelines `count` requests, numbered from 1, and retries until all are answered.
fn await_all(wire: &mut Wire, count: u64, body: impl Fn(u64) -> RequestBody, is_answer: fn(&Reply) -> bool) {
    let mut waiting: Vec<u64> = (1..=count).collect();
    while !waiting.is_empty() {
        let mut frame = FrameBuilder::new();
        for &id in &waiting {
            let request = Request { id, epoch: 0, body: body(id) };
            assert!(frame.push(Kind::Request, GroupId(0), &request), "requests are short");
        }
        wire.send(&frame.finish());
        let pending = waiting.len();
        for _ in 0..pending {
            let message = wire.receive().expect("the connection stays open");
            let answer: Answer = decode(&message.body).expect("an answer decodes");
            if is_answer(&answer.reply) {
                waiting.retain(|&id| id != answer.id);
            }
        }
        assert!(waiting.len() < pending, "some are answered each time");
    }
}

#[test]
fn a_port_in_use_and_a_foreign_directory_are_reported_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let (config, listener) = cluster(dir.path(), 1).remove(0);
    let taken = NodeConfig { listen: listener.local_addr().unwrap(), ..config.clone() };
    let error = Server::bind(&taken).unwrap_err();
    assert!(matches!(error, ServerError::Listen { .. }), "{error}");
    assert!(error.hint().contains("ss -ltnp"), "{}", error.hint());

    let mut node = Running::start(&config, listener);
    let free = || TcpListener::bind("127.0.0.1:0").unwrap();
    let error = Server::open(&config, free()).unwrap_err();
    assert!(matches!(error, ServerError::Storage(StorageError::Locked { .. })), "{error}");
    node.stop();

    let foreign = NodeConfig { cluster: ClusterId(0xdead_beef), ..config };
    let error = Server::open(&foreign, free()).unwrap_err();
    assert!(matches!(error, ServerError::Storage(StorageError::Foreign { .. })), "{error}");
}
