//! Silent connections are redialled, and a leader's closed connection triggers an early election.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use crate::support::{CLUSTER, LAYOUT, Running, TIMEOUT, Wire, cluster};
use ordeal_client::wire::{
    DirectoryId, FrameBuilder, GroupId, Hello, Kind, Layout, MAGIC, Message, NodeId, Owner, Role, Welcome,
    decode,
};
use ordeal_node::config::NodeConfig;
use ordeal_node::raft;

/// Accepts the node's next connection and reads its hello.
fn dialled(listener: &TcpListener, us: u32) -> Wire {
    listener.set_nonblocking(true).unwrap();
    let started = Instant::now();
    let stream: TcpStream = loop {
        match listener.accept() {
            Ok((stream, _)) => break stream,
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock, "{error}"),
        }
        assert!(started.elapsed() < TIMEOUT, "nobody dials");
        std::thread::yield_now();
    };
    stream.set_nonblocking(false).unwrap();
    let mut wire = Wire::over(stream);
    let message = wire.receive().expect("a hello");
    let hello: Hello = decode(&message.body).expect("a hello decodes");
    assert_eq!((message.kind, hello.magic, hello.cluster), (Kind::Hello, MAGIC, Some(CLUSTER)));
    assert!(matches!(hello.role, Role::Peer { from: NodeId(1), to, .. } if to == NodeId(us)), "{hello:?}");
    wire
}

/// Reads until the node closes the connection. It may first send many messages, because it is also
/// campaigning.
fn until_disconnected(wire: &mut Wire, mut note: impl FnMut(&Message)) {
    let started = Instant::now();
    while let Some(message) = wire.receive() {
        note(&message);
        assert!(started.elapsed() < TIMEOUT, "the node never disconnected");
    }
}

fn welcome(node: u32) -> Vec<u8> {
    welcome_of(node, LAYOUT)
}

fn welcome_of(node: u32, layout: Layout) -> Vec<u8> {
    let owner = |shard| Owner { group: GroupId(1 + shard % layout.groups), epoch: 1 };
    let welcome = Welcome {
        cluster: CLUSTER,
        node: NodeId(node),
        members: Vec::new(),
        layout,
        owners: (0..layout.shards).map(owner).collect(),
        groups: Vec::new(),
    };
    FrameBuilder::single(Kind::Welcome, GroupId(0), &welcome)
}

#[test]
fn a_silent_peer_is_redialled() {
    let dir = tempfile::tempdir().unwrap();
    let mut plan = cluster(dir.path(), 2);
    let (_, peer) = plan.pop().unwrap();
    let (config, listener) = plan.pop().unwrap();
    let _node = Running::start(&config, listener);

    let mut silent = dialled(&peer, 2);
    assert!(silent.receive().is_none(), "a peer that sends no welcome is disconnected");

    let mut wrong_peer = dialled(&peer, 2);
    wrong_peer.send(&welcome(3));
    assert!(wrong_peer.receive().is_none(), "a peer with the wrong identity is disconnected");

    // On a busy machine the welcome may come too late, and then there is no ping either.
    let pings = (0..20).map(|_| {
        let mut unresponsive = dialled(&peer, 2);
        unresponsive.send(&welcome(2));
        let mut pings = 0;
        until_disconnected(&mut unresponsive, |message| pings += usize::from(message.kind == Kind::Ping));
        pings
    });
    assert_eq!(
        pings.into_iter().find(|&pings| pings > 0),
        Some(1),
        "a peer that answers no ping is disconnected"
    );

    // Eight pings span 2 s, which exceeds the ping timeout. If the test stalls and is disconnected, it tries
    // again.
    let eight_pongs = |mut alive: Wire| {
        alive.send(&welcome(2));
        let mut pongs = 0;
        while pongs < 8 {
            if alive.receive()?.kind == Kind::Ping {
                alive.stream.write_all(&FrameBuilder::single(Kind::Pong, GroupId(0), &())).ok()?;
                pongs += 1;
            }
        }
        Some(alive)
    };
    let mut alive =
        (0..20).find_map(|_| eight_pongs(dialled(&peer, 2))).expect("a responsive peer stays connected");
    let unrelated_frame = FrameBuilder::single(Kind::Welcome, GroupId(0), &());
    alive.send(&unrelated_frame);
    until_disconnected(&mut alive, |_| {});
}

#[test]
fn a_closed_leader_connection_triggers_an_election_long_before_the_timeout() {
    for closes_its_own in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut plan = cluster(dir.path(), 3);
        let (_, bystander) = plan.pop().unwrap();
        let (_, leader) = plan.pop().unwrap();
        let (config, listener) = plan.pop().unwrap();
        // The election timeout is too long to fire during the test.
        let config = NodeConfig { election_timeout: Duration::from_secs(100), ..config };
        let node = Running::start(&config, listener);
        let mut to_leader = dialled(&leader, 2);
        to_leader.send(&welcome(2));
        let mut to_bystander = dialled(&bystander, 3);
        to_bystander.send(&welcome(3));
        let mut from_leader = Wire::dial(node.address);
        from_leader.hello(&Hello::new(
            Some(CLUSTER),
            Role::Peer { from: NodeId(2), to: NodeId(1), directory: DirectoryId(2), layout: LAYOUT },
        ));
        let heartbeat = raft::Message::Heartbeat { term: 1, commit: 0, round: 1, rest: false };
        from_leader.send(&FrameBuilder::single(heartbeat.kind(), GroupId(1), &heartbeat));
        while to_leader.receive().expect("an answer").kind != Kind::HeartbeatReply {}
        drop(if closes_its_own { from_leader } else { to_leader });
        // Skip the pre-votes for term 1, which predate the leader.
        await_pre_vote(&mut to_bystander, 2);
    }
}

/// Waits for a pre-vote request in this term while answering pings. Gives up before the 100 s election timers
/// fire.
fn await_pre_vote(wire: &mut Wire, awaited: u64) {
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        let message = wire.receive().expect("a pre-vote");
        if message.kind == Kind::RequestVote {
            let request: raft::Message = decode(&message.body).expect("a request decodes");
            if request.term() == awaited {
                return;
            }
        }
        wire.send(&FrameBuilder::single(Kind::Pong, GroupId(0), &()));
    }
    panic!("no pre-vote in term {awaited}");
}

#[test]
fn a_leaderless_node_campaigns_as_soon_as_a_peer_connects() {
    let dir = tempfile::tempdir().unwrap();
    let mut plan = cluster(dir.path(), 3);
    let (_, _out_of_reach) = plan.pop().unwrap();
    let (_, peer) = plan.pop().unwrap();
    let (config, listener) = plan.pop().unwrap();
    // The election timeout is too long to fire during the test.
    let config = NodeConfig { election_timeout: Duration::from_secs(100), ..config };
    let _node = Running::start(&config, listener);
    let mut to_peer = dialled(&peer, 2);
    to_peer.send(&welcome(2));
    await_pre_vote(&mut to_peer, 1);
}

#[test]
fn heartbeats_of_many_groups_travel_as_one_message() {
    let dir = tempfile::tempdir().unwrap();
    let mut plan = cluster(dir.path(), 2);
    let (_, leader) = plan.pop().unwrap();
    let (config, listener) = plan.pop().unwrap();
    let config = NodeConfig { groups: 3, election_timeout: Duration::from_secs(100), ..config };
    let layout = Layout { groups: 3, ..LAYOUT };
    let node = Running::start(&config, listener);
    let mut to_leader = dialled(&leader, 2);
    to_leader.send(&welcome_of(2, layout));
    let mut from_leader = Wire::dial(node.address);
    from_leader.hello(&Hello::new(
        Some(CLUSTER),
        Role::Peer { from: NodeId(2), to: NodeId(1), directory: DirectoryId(2), layout },
    ));
    let groups = [1, 2, 3].map(GroupId);
    let heartbeats =
        groups.map(|group| (group, raft::Message::Heartbeat { term: 1, commit: 0, round: 7, rest: false }));
    from_leader.send(&FrameBuilder::single(Kind::Heartbeats, GroupId(0), &heartbeats.to_vec()));
    let answer = loop {
        let message = to_leader.receive().expect("an answer");
        assert_ne!(message.kind, Kind::HeartbeatReply, "heartbeats are not sent individually");
        if message.kind == Kind::HeartbeatReplies {
            break message;
        }
    };
    let answers: Vec<(GroupId, raft::Message)> = decode(&answer.body).expect("it decodes");
    assert_eq!(
        answers,
        groups.map(|group| (
            group,
            raft::Message::HeartbeatReply { term: 1, round: 7, rest: false, promise: 0 }
        ))
    );

    let invalid_batch = vec![(
        GroupId(1),
        raft::Message::RequestVote { term: 9, last: raft::LogId::ZERO, pre: false, is_transfer: false },
    )];
    from_leader.send(&FrameBuilder::single(Kind::Heartbeats, GroupId(0), &invalid_batch));
    until_disconnected(&mut from_leader, |_| {});
}

/// A restarted node is dialled as soon as it connects, so that replies to its vote requests reach it.
#[test]
fn an_inbound_peer_is_dialled_back_immediately() {
    // The minimum backoff before a closed link is redialled.
    const BACKOFF_MIN: Duration = Duration::from_millis(50);
    let dir = tempfile::tempdir().unwrap();
    let mut plan = cluster(dir.path(), 2);
    let (_, peer) = plan.pop().unwrap();
    let (config, listener) = plan.pop().unwrap();
    let node = Running::start(&config, listener);
    let mut to_peer = dialled(&peer, 2);
    // On a busy machine most attempts take longer, but without the hint none could be faster than the
    // backoff.
    let dialled_promptly = (0..20).any(|_| {
        let closed = Instant::now();
        to_peer.stream.shutdown(std::net::Shutdown::Both).unwrap();
        let mut from_peer = Wire::dial(node.address);
        from_peer.hello(&Hello::new(
            Some(CLUSTER),
            Role::Peer { from: NodeId(2), to: NodeId(1), directory: DirectoryId(2), layout: LAYOUT },
        ));
        to_peer = dialled(&peer, 2);
        closed.elapsed() < BACKOFF_MIN
    });
    assert!(dialled_promptly, "all twenty attempts waited for the backoff");
}

/// Regression test: a cluster whose addresses changed twice lost its leader, because the log held at most the
/// first change.
#[test]
fn a_peer_is_dialled_at_its_advertised_address_when_the_log_is_stale() {
    let dir = tempfile::tempdir().unwrap();
    let mut plan = cluster(dir.path(), 2);
    drop(plan.pop());
    let (config, listener) = plan.pop().unwrap();
    let node = Running::start(&config, listener);
    let elsewhere = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut wire = Wire::dial(node.address);
    let role = Role::Peer { from: NodeId(2), to: NodeId(1), directory: DirectoryId(2), layout: LAYOUT };
    let address = Some(elsewhere.local_addr().unwrap().to_string());
    wire.hello(&Hello { address, ..Hello::new(Some(CLUSTER), role) });
    dialled(&elsewhere, 2);
}

/// Regression test: on a slow link the sender timed out mid-message and restarted forever.
#[test]
fn a_slow_sender_of_a_long_message_gets_keepalives() {
    let dir = tempfile::tempdir().unwrap();
    let mut plan = cluster(dir.path(), 2);
    let (config, listener) = plan.remove(0);
    let node = Running::start(&config, listener);
    let mut wire = Wire::dial(node.address);
    let role = Role::Peer { from: NodeId(2), to: NodeId(1), directory: DirectoryId(2), layout: LAYOUT };
    wire.hello(&Hello::new(Some(CLUSTER), role));
    assert_eq!(wire.receive().expect("an answer").kind, Kind::Welcome);
    let command = raft::Payload::Command(vec![0; 2_000].into());
    let entry = raft::Entry { id: raft::LogId::new(1, 1), payload: command };
    let append = raft::Message::AppendEntries {
        term: 1,
        previous: raft::LogId::ZERO,
        entries: vec![entry],
        commit: 0,
    };
    let frame = FrameBuilder::single(Kind::AppendEntries, GroupId(1), &append);
    // Trickle bytes until a reply arrives, long before the message is complete.
    wire.stream.set_read_timeout(Some(Duration::from_millis(5))).unwrap();
    let mut bytes = frame[..frame.len() - 1].chunks(1);
    while wire.stream.peek(&mut [0]).is_err() {
        wire.send(bytes.next().expect("a reply arrives while the message is incomplete"));
    }
    assert_eq!(wire.receive().expect("it stays").kind, Kind::Pong, "the test has sent no ping");
}
