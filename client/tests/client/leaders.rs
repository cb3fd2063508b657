//! Leader discovery: hints, hint cycles, dead and paused nodes, forwarded ports and foreign clusters.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_client::wire::{ClusterId, NodeId, ReadLevel, Request, WriteOp};
use ordeal_client::{Client, ClientConfig, ClientError, Operation};

use crate::fake::{
    ATTEMPT_TIMEOUT, Action, client, config, follower_and_leader, hint, members, on_write, piped,
    single_node, slots,
};

const LONG_MS: u64 = 20_000;

#[test]
fn a_hint_is_followed_at_once_and_remembered() {
    let all: [_; 3] = slots();
    let members = members(&all);
    let leader = members[2].clone();
    let [first, second, third] = all;
    let hinting = leader;
    let first = first.start(&members, move |_| hint(Some((hinting.0, &hinting.1))));
    let second = second.start(&members, |_| Action::Normal);
    let third = third.start(&members, |_| Action::Normal);
    let mut client = client(&[first.address(), second.address(), third.address()], LONG_MS);
    for _ in 0..3 {
        assert_eq!(client.put(b"k", b"v").expect("answered").node, third.node());
    }
    assert_eq!(first.seen().len(), 1, "the first node gets only the request that opens the session");
    assert_eq!(second.seen().len(), 0);
}

#[test]
fn a_leader_found_without_a_hint_is_remembered_too() {
    let all: [_; 3] = slots();
    let members = members(&all);
    let [first, second, third] = all;
    let first = first.start(&members, |_| hint(None));
    let second = second.start(&members, |_| hint(None));
    let third = third.start(&members, |_| Action::Normal);
    let mut client = client(&[first.address(), second.address(), third.address()], LONG_MS);
    for _ in 0..3 {
        assert_eq!(client.put(b"k", b"v").expect("answered").node, third.node());
    }
    assert_eq!((first.seen().len(), second.seen().len()), (1, 1), "each is asked once, by the first write");
}

/// A member may be partitioned from its peers but reachable by clients.
#[test]
fn each_member_of_a_group_is_tried_until_the_leader_is_found() {
    let all: [_; 4] = slots();
    let members = members(&all);
    let [first, second, third, _outside] = all;
    let first = first.start_with_groups(1, &members, |_| hint(None));
    let second = second.start_with_groups(1, &members, |_| Action::Normal);
    let third = third.start_with_groups(1, &members, |_| hint(None));
    let addresses = [first.address(), second.address(), third.address()];
    let done = client(&addresses, 3_000).put(b"k", b"v").expect("the second one leads");
    assert_eq!(done.node, second.node());
    let op = WriteOp::Put(b"v".to_vec());
    let done = piped(&addresses, 3_000, Operation::Write { key: b"k".to_vec(), op });
    assert_eq!(done.expect("the second one leads").0, second.node());
}

/// A replaced member never hears of its successor's leadership, and the handshakes may be out of date.
#[test]
fn a_leader_outside_the_known_members_of_its_group_is_found() {
    let all: [_; 2] = slots();
    let members = members(&all);
    let [old, new] = all;
    let old = old.start_with_groups(1, &members, |_| hint(None));
    let new = new.start_with_groups(1, &members, |_| Action::Normal);
    let done = client(&[old.address()], 10_000).put(b"k", b"v").expect("the new member leads");
    assert_eq!(done.node, new.node());
}

#[test]
fn a_hint_is_followed_however_little_time_is_left() {
    let (first, second) = follower_and_leader();
    // The same ratio as a 100 ms deadline with 500 ms attempts, scaled up for a busy machine.
    let (deadline, attempt_timeout) = (Duration::from_secs(12), Duration::from_secs(60));
    let config = ClientConfig { deadline, attempt_timeout, ..config(&[first.address()]) };
    let done = Client::new(config).expect("good").put(b"k", b"v").expect("the hint is followed");
    assert_eq!(done.node, second.node());
}

#[test]
fn a_hint_can_name_a_node_outside_the_endpoints() {
    let all: [_; 2] = slots();
    let members = members(&all);
    let [first, second] = all;
    let leader = members[1].clone();
    let first = first.start(&members[..1], move |_| hint(Some((leader.0, &leader.1))));
    let second = second.start(&members, |_| Action::Normal);
    let done = client(&[first.address()], LONG_MS).put(b"k", b"v").expect("answered");
    assert_eq!(done.node, second.node());
}

#[test]
fn a_hint_cycle_backs_off_and_ends_at_the_deadline() {
    let all: [_; 2] = slots();
    let members = members(&all);
    let [first, second] = all;
    let (one, other) = (members[0].clone(), members[1].clone());
    let first = first.start(&members, move |_| hint(Some((other.0, &other.1))));
    let second = second.start(&members, move |_| hint(Some((one.0, &one.1))));
    let error =
        client(&[first.address(), second.address()], 800).put(b"k", b"v").expect_err("there is no leader");
    let ClientError::Unavailable(tries) = &error else { panic!("{error}") };
    // With 4 attempts between backoffs of 5 to 50 ms, about 25 backoffs fit.
    assert!((6..=160).contains(&tries.attempts), "{error}");
    assert!(!first.seen().is_empty() && !second.seen().is_empty());
}

#[test]
fn a_hint_to_a_dead_node_expires() {
    let all: [_; 3] = slots();
    let members = members(&all);
    let [first, second, dead] = all;
    let hinted = members[2].clone();
    drop(dead);
    let first = first.start(&members, move |_| hint(Some((hinted.0, &hinted.1))));
    let second = second.start(&members, |_| Action::Normal);
    let done = client(&[first.address(), second.address()], LONG_MS).put(b"k", b"v").expect("answered");
    assert_eq!(done.node, second.node());
}

#[test]
fn a_paused_leader_costs_one_short_attempt() {
    let all: [_; 3] = slots();
    let members = members(&all);
    let [paused, follower, next] = all;
    let paused = paused
        .start(&members, on_write(|count, _| if count == 1 { Action::Normal } else { Action::Silence }));
    // The follower has lost contact with the paused leader, and gives no hint.
    let follower = follower.start(&members, move |_| hint(None));
    let next = next.start(&members, |_| Action::Normal);
    let mut client = client(&[paused.address(), follower.address(), next.address()], LONG_MS);
    assert_eq!(client.put(b"k", b"1").expect("answered").node, paused.node());
    let start = Instant::now();
    assert_eq!(client.put(b"k", b"2").expect("answered").node, next.node());
    assert!(start.elapsed() >= ATTEMPT_TIMEOUT * 3 / 10, "the first attempt timed out");
    assert_eq!(client.put(b"k", b"3").expect("answered").node, next.node());
    assert_eq!(paused.writes().len(), 2, "the paused node gets one unanswered attempt");
    assert_eq!(next.writes(), [(101, 2), (101, 3)]);
}

#[test]
fn a_lost_request_is_resent_if_a_follower_still_hears_the_leader() {
    let all: [_; 2] = slots();
    let members = members(&all);
    let [leader, follower] = all;
    let named = members[0].clone();
    let lossy = on_write(|count, _| if count == 2 { Action::Silence } else { Action::Normal });
    let leader = leader.start(&members, lossy);
    let follower = follower.start(&members, move |_| hint(Some((named.0, &named.1))));
    let mut client = client(&[leader.address(), follower.address()], LONG_MS);
    client.put(b"k", b"1").expect("answered");
    assert_eq!(client.put(b"k", b"2").expect("answered").node, leader.node());
    assert_eq!(leader.writes(), [(101, 1), (101, 2), (101, 2)], "the same write, once more");
    assert_eq!(follower.writes().len(), 1, "a leader hint ends the cooldown");
}

#[test]
fn a_leader_behind_a_forwarded_port_is_found_among_the_endpoints() {
    let all: [_; 3] = slots();
    let inside: [_; 3] = slots();
    let advertised = members(&inside);
    let [first, second, third] = all;
    let leader = advertised[2].clone();
    let also = leader.clone();
    let first = first.start(&advertised, move |_| hint(Some((leader.0, &leader.1))));
    let second = second.start(&advertised, move |_| hint(Some((also.0, &also.1))));
    let third = third.start(&advertised, |_| Action::Normal);
    let mut client = client(&[first.address(), second.address(), third.address()], LONG_MS);
    assert_eq!(client.put(b"k", b"v").expect("answered").node, third.node());
    assert!(inside.iter().all(|slot| !slot.was_dialled()), "advertised addresses are not dialled");
}

/// Host names are never advertised, so one may be a forwarded port. A dead endpoint never identifies its
/// node.
#[test]
fn a_dead_named_endpoint_does_not_hide_other_nodes() {
    let all: [_; 3] = slots();
    let members = members(&all);
    let [dead, follower, leader] = all;
    let named = |address: &str| address.replace("127.0.0.1", "localhost");
    let (dead_address, live_address) = (named(&dead.address), named(&follower.address));
    drop(dead);
    let hinted = members[2].clone();
    let _follower = follower.start(&members, move |_| hint(Some((hinted.0, &hinted.1))));
    let leader = leader.start(&members, |_| Action::Normal);
    let done = client(&[&dead_address, &live_address], LONG_MS).put(b"k", b"v").expect("answered");
    assert_eq!(done.node, leader.node());
}

#[test]
fn a_node_is_found_at_its_new_address() {
    let all: [_; 4] = slots();
    let mut members = members(&all[..3]);
    let [first, second, before, mut now] = all;
    now.node = before.node;
    let hints = || {
        let (node, address) = (now.node, now.address.clone());
        move |_: &Request| hint(Some((node, &address)))
    };
    let followers = [(first, hints()), (second, hints())].map(|(slot, script)| slot.start(&members, script));
    let before = before.start(&members, |_| Action::Normal);
    let endpoints = [before.address(), followers[0].address(), followers[1].address()].map(str::to_owned);
    let mut client = client(&endpoints.each_ref().map(String::as_str), LONG_MS);
    assert_eq!(client.put(b"k", b"1").expect("answered").node, NodeId(3));
    drop(before);
    members[2].1.clone_from(&now.address);
    let now = now.start(&members, |_| Action::Normal);
    assert_eq!(client.put(b"k", b"2").expect("answered").node, NodeId(3));
    assert_eq!(now.writes().len(), 1);
}

#[test]
fn dial_overrides_advertised_addresses_and_hints() {
    let all: [_; 2] = slots();
    let inside: [_; 2] = slots();
    let advertised = members(&inside);
    let [first, second] = all;
    let leader = advertised[1].clone();
    let first = first.start(&advertised, move |_| hint(Some((leader.0, &leader.1))));
    let second = second.start(&advertised, |_| Action::Normal);
    let dial = BTreeMap::from([(second.node(), second.address().to_owned())]);
    let mut client = Client::new(ClientConfig { dial, ..config(&[first.address()]) }).expect("good");
    assert_eq!(client.put(b"k", b"v").expect("answered").node, second.node());
    assert!(inside.iter().all(|slot| !slot.was_dialled()));
}

#[test]
fn a_node_with_an_unexpected_id_gets_no_requests() {
    let all: [_; 2] = slots();
    let members = members(&all);
    let [first, second] = all;
    let first = first.start(&members[..1], |_| hint(Some((NodeId(7), "127.0.0.1:1"))));
    let second = second.start(&members, |_| Action::Normal);
    let dial = BTreeMap::from([(NodeId(7), second.address().to_owned())]);
    let deadline = Duration::from_millis(400);
    let config = ClientConfig { dial, deadline, ..config(&[first.address()]) };
    let error = Client::new(config).expect("good").put(b"k", b"v").expect_err("n7 does not exist");
    assert!(!error.may_have_happened(), "{error}");
    assert_eq!(second.seen(), [], "n2 is not mistaken for n7");
}

#[test]
fn a_node_of_another_cluster_is_refused_without_delay() {
    let node = single_node(|_| Action::Normal);
    let start = Instant::now();
    let cluster = Some(ClusterId(0xbad));
    let other = ClientConfig { cluster, deadline: Duration::from_secs(60), ..config(&[node.address()]) };
    let error = Client::new(other).expect("good").put(b"k", b"v").expect_err("of another cluster");
    assert!(matches!(error, ClientError::Strangers(_)), "{error}");
    assert!(!error.may_have_happened());
    assert!(error.to_string().contains("belongs to cluster 0000000000c0ffee"), "{error}");
    assert!(start.elapsed() < Duration::from_secs(30), "the error is not retried");
    assert_eq!(node.seen(), []);
}

#[test]
fn an_endpoint_of_another_cluster_is_skipped() {
    let [foreign, ours] = [single_node(|_| Action::Normal), single_node(|_| Action::Normal)];
    let mut client = client(&[ours.address(), foreign.address()], LONG_MS);
    client.get(b"k", ReadLevel::Linearizable).expect("the first one sets the cluster");
    ours.hang_up();
    client.get(b"k", ReadLevel::Linearizable).expect("answered by one of them");
}

#[test]
fn an_unreachable_cluster_is_a_definite_failure_within_the_deadline() {
    let [empty] = slots();
    let address = empty.address.clone();
    drop(empty);
    let error = client(&[&address], 300).put(b"k", b"v").expect_err("the port is closed");
    assert!(matches!(&error, ClientError::Unavailable(tries) if tries.attempts > 1), "{error}");
    assert!(error.to_string().contains("cannot connect"), "{error}");
}

#[test]
fn a_pinned_client_makes_one_attempt_at_its_node() {
    let all: [_; 2] = slots();
    let members = members(&all);
    let (leader_id, address) = members[0].clone();
    let [leader, pinned] = all;
    let leader = leader.start(&members, |_| Action::Normal);
    let script = on_write(move |count, _| match count {
        1 => hint(Some((leader_id, &address))),
        2 => Action::HangUp,
        _ => Action::Normal,
    });
    let pinned = pinned.start(&members, script);
    let mut client = client(&[leader.address()], LONG_MS);
    client.pin(pinned.node());
    assert!(!client.put(b"k", b"1").expect_err("refused").may_have_happened());
    assert!(client.put(b"k", b"2").expect_err("no reply").may_have_happened());
    assert_eq!(client.put(b"k", b"3").expect("answered").node, pinned.node());
    assert_eq!(client.get(b"k", ReadLevel::Linearizable).expect("answered").node, pinned.node());
    assert_eq!((leader.writes().len(), pinned.writes().len()), (0, 3));
}
