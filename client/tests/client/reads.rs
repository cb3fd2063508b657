//! Read routing: linearizable reads go to the leader, and stale ones to the preferred node.

use std::time::{Duration, Instant};

use ordeal_client::wire::{ReadLevel, RefusalReason, Reply, RequestBody, VALUE_BYTES_MAX};
use ordeal_client::{Client, ClientConfig, ClientError, LinkError, Operation, Prefer, status, welcome};

use crate::fake::{
    Action, CLUSTER, client, config, follower_and_leader, hint, members, piped, refuse, single_node, slots,
    version,
};

#[test]
fn a_read_returns_the_value_version_and_node() {
    let mut count = 0;
    let node = single_node(move |_| {
        count += 1;
        if count == 1 { Action::Normal } else { Action::Reply(Reply::Value(None)) }
    });
    let mut client = client(&[node.address()], 20_000);
    let got = client.get(b"k", ReadLevel::Linearizable).expect("answered");
    assert_eq!((got.value, got.version, got.node), (Some(b"value".to_vec()), Some(version(7)), node.node()));
    let got = client.get(b"k", ReadLevel::Linearizable).expect("answered");
    assert_eq!((got.value, got.version), (None, None));
}

#[test]
fn a_read_that_fails_never_happened() {
    for script in [
        || Action::HangUp,
        || Action::Silence,
        || Action::Reply(Reply::Unknown),
        || refuse(RefusalReason::Busy),
    ] {
        let node = single_node(move |_| script());
        for level in [ReadLevel::Linearizable, ReadLevel::Stale] {
            let error = client(&[node.address()], 300).get(b"k", level).expect_err("never answered");
            assert!(!error.may_have_happened(), "{error}");
        }
    }
}

#[test]
fn a_read_is_tried_again_however_little_time_is_left() {
    let mut count = 0;
    let node = single_node(move |_| {
        count += 1;
        if count == 1 { refuse(RefusalReason::Busy) } else { Action::Normal }
    });
    let (deadline, attempt_timeout) = (Duration::from_secs(12), Duration::from_secs(60));
    let config = ClientConfig { deadline, attempt_timeout, ..config(&[node.address()]) };
    let got = Client::new(config).expect("good").get(b"k", ReadLevel::Linearizable).expect("answered");
    assert_eq!(got.version, Some(version(7)));
}

/// The largest value over a 10 Mbit/s link takes twice the longest attempt timeout.
#[test]
fn an_attempt_does_not_time_out_while_its_reply_is_arriving() {
    let value = Some((vec![b'v'; VALUE_BYTES_MAX], version(7)));
    let reply = Reply::Value(value.clone());
    let node = single_node(move |_| Action::Slowly(reply.clone(), Duration::from_millis(800)));
    let (key, level) = (b"k".to_vec(), ReadLevel::Linearizable);
    let short_timeout =
        ClientConfig { attempt_timeout: Duration::from_millis(400), ..config(&[node.address()]) };
    let got = Client::new(short_timeout).expect("good").get(&key, level).expect("the reply keeps arriving");
    assert!(got.value.zip(got.version) == value, "another value");
    let read = piped(&[node.address()], 5_000, Operation::Read { key, level });
    assert!(read.expect("the reply keeps arriving").1 == Reply::Value(value), "another value");
}

#[test]
fn the_deadline_holds_if_no_node_replies() {
    let node = single_node(|_| Action::Silence);
    let deadline = Duration::from_millis(900);
    let start = Instant::now();
    let error =
        client(&[node.address()], 900).get(b"k", ReadLevel::Linearizable).expect_err("never answered");
    let took = start.elapsed();
    assert!(took > deadline / 2, "gave up after {took:?}");
    assert!(took < deadline * 3, "still trying after {took:?}");
    assert!(matches!(&error, ClientError::Unavailable(tries) if tries.attempts >= 2), "{error}");
}

#[test]
fn a_stale_read_is_answered_by_the_preferred_node_without_a_leader() {
    let all: [_; 3] = slots();
    let members = members(&all);
    let nodes = all.map(|slot| slot.start(&members, |_| Action::Normal));
    let addresses: Vec<&str> = nodes.iter().map(|node| node.address()).collect();
    for (at, node) in nodes.iter().enumerate() {
        for prefer in [Prefer::Endpoint(at), Prefer::Node(node.node())] {
            let mut client =
                Client::new(ClientConfig { prefer: Some(prefer), ..config(&addresses) }).expect("good");
            for _ in 0..3 {
                let got = client.get(b"k", ReadLevel::Stale).expect("answered");
                assert_eq!(got.node, node.node(), "{prefer:?}");
            }
        }
    }
}

#[test]
fn a_preferred_node_behind_a_forwarded_port_is_found_before_any_request() {
    let inside: [_; 3] = slots();
    let advertised = members(&inside);
    let nodes = slots::<3>().map(|slot| slot.start(&advertised, |_| Action::Normal));
    let addresses: Vec<&str> = nodes.iter().map(|node| node.address()).collect();
    let prefer = Some(Prefer::Node(nodes[2].node()));
    let mut client = Client::new(ClientConfig { prefer, ..config(&addresses) }).expect("good");
    assert_eq!(client.get(b"k", ReadLevel::Stale).expect("answered").node, nodes[2].node());
    assert!(nodes[0].seen().is_empty() && nodes[1].seen().is_empty(), "only the preferred node is asked");
    assert!(inside.iter().all(|slot| !slot.was_dialled()), "advertised addresses are not dialled");
}

#[test]
fn a_stale_read_goes_elsewhere_when_the_preferred_node_is_gone() {
    let [dead_address, live] = slots();
    let addresses = [dead_address.address.clone(), live.address.clone()];
    let members = members(&[dead_address]);
    let live = live.start(&members, |_| Action::Normal);
    for prefer in [Prefer::Endpoint(0), Prefer::Node(members[0].0)] {
        let addresses = [addresses[0].as_str(), addresses[1].as_str()];
        let mut client =
            Client::new(ClientConfig { prefer: Some(prefer), ..config(&addresses) }).expect("good");
        assert_eq!(client.get(b"k", ReadLevel::Stale).expect("answered").node, live.node(), "{prefer:?}");
    }
}

#[test]
fn a_preferred_node_that_cannot_serve_is_abandoned() {
    let all: [_; 2] = slots();
    let members = members(&all);
    let [removed, live] = all;
    let removed = removed.start(&members, |_| hint(None));
    let live = live.start(&members, |_| Action::Normal);
    let prefer = Some(Prefer::Endpoint(0));
    let mut client = Client::new(ClientConfig { prefer, ..config(&[removed.address()]) }).expect("good");
    assert_eq!(client.get(b"k", ReadLevel::Follower).expect("answered").node, live.node());
    assert!(!removed.seen().is_empty(), "it was asked first");
}

#[test]
fn a_fresh_read_goes_to_the_leader() {
    let (first, second) = follower_and_leader();
    let level = ReadLevel::Linearizable;
    let prefer = Some(Prefer::Endpoint(0));
    let mut client = Client::new(ClientConfig { prefer, ..config(&[first.address()]) }).expect("good");
    assert_eq!(client.get(b"k", level).expect("answered").node, second.node());
    assert_eq!(second.seen(), [RequestBody::Read { key: b"k".to_vec(), level }]);
}

#[test]
fn a_damaged_frame_is_an_error_and_not_a_panic() {
    for bytes in [vec![0xff; 64], vec![0; 64], b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec()] {
        let node = single_node(move |_| Action::Bytes(bytes.clone()));
        let error = client(&[node.address()], 1_000).get(b"k", ReadLevel::Stale).expect_err("nonsense");
        assert!(matches!(&error, ClientError::Unavailable(_)), "{error}");
        assert!(error.to_string().contains("frame"), "{error}");
        let error = status(node.address(), Duration::from_secs(20)).expect_err("nonsense");
        assert!(matches!(&error, ClientError::Node { reason: LinkError::Frame(_), .. }), "{error}");
    }
}

#[test]
fn status_and_welcome_ask_one_node_once() {
    let node = single_node(|_| Action::Normal);
    let time = Duration::from_secs(20);
    assert_eq!(status(node.address(), time).expect("answered").groups[0].commit, 42);
    let greeting = welcome(node.address(), time).expect("answered");
    assert_eq!((greeting.cluster, greeting.node), (CLUSTER, node.node()));
    assert_eq!(node.seen(), [RequestBody::Status]);

    let [empty] = slots();
    let dead_address = empty.address.clone();
    drop(empty);
    assert!(matches!(
        status(&dead_address, time),
        Err(ClientError::Node { reason: LinkError::Connect(_), .. })
    ));
    assert!(matches!(
        welcome(&dead_address, time),
        Err(ClientError::Node { reason: LinkError::Connect(_), .. })
    ));
    assert!(matches!(status("nowhere", time), Err(ClientError::Config(_))));
}
