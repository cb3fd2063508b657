//! End of thesis §6.4: followers serve reads at an index that the leader confirms.

use ordeal_node::raft::{Config, Event, Index, Message, ProposeError, Role, Term};

use crate::member::{Member, Sent, config, entries, id, n};
use crate::messages::{append, heartbeat, heartbeat_reply, matched, rounds};
use crate::net::Net;

fn read_index(term: Term, number: u64) -> Message {
    Message::ReadIndex { term, number }
}

fn read_index_reply(term: Term, number: u64, index: Index, commit: Index) -> Message {
    Message::ReadIndexReply { term, number, index, commit }
}

/// The numbers of the sent ReadIndex requests.
fn request_numbers(sent: &[Sent]) -> Vec<u64> {
    let numbers = sent.iter().filter_map(|(_, message)| match message {
        Message::ReadIndex { number, .. } => Some(*number),
        Message::ReadIndexReply { .. }
        | Message::RequestVote { .. }
        | Message::RequestVoteReply { .. }
        | Message::AppendEntries { .. }
        | Message::AppendEntriesReply { .. }
        | Message::Heartbeat { .. }
        | Message::HeartbeatReply { .. }
        | Message::InstallSnapshot { .. }
        | Message::TimeoutNow { .. }
        | Message::InstallSnapshotReply { .. }
        | Message::Fetch { .. }
        | Message::Fetched { .. } => None,
    });
    numbers.collect()
}

/// A follower of n3 in term 1, with three entries of which one is known to be committed.
fn follower() -> Member {
    let mut member = Member::lone(1, 1, &[]);
    member.step(n(3), append(1, id(0, 0), entries(&[1, 1, 1]), 1));
    member.flush();
    member
}

fn read(member: &mut Member, token: u64) {
    member.raft.read_here(token).expect("there is a leader");
    member.turn();
}

/// "the follower … issues a request to the leader that just asks for a current readIndex …; the follower can
/// then execute steps 3 and 4 on its own state machine for any number of accumulated read-only queries".
#[test]
fn a_follower_batches_reads_into_one_request_and_serves_them() {
    let mut member = follower();
    (0..5).for_each(|token| member.raft.read_here(token).expect("there is a leader"));
    member.turn();
    let sent = member.take_sent();
    assert_eq!(sent, [(n(3), read_index(1, 1))]);
    member.step(n(3), read_index_reply(1, 1, 1, 1));
    assert_eq!(member.answered, [0, 1, 2, 3, 4].map(|token| (token, 1)));
}

#[test]
fn a_read_waits_until_the_index_is_applied() {
    let mut member = follower();
    read(&mut member, 7);
    member.step(n(3), read_index_reply(1, 1, 3, 2));
    assert_eq!(
        (member.answered.len(), member.status().commit),
        (0, 2),
        "the reply carries the follower's commit index"
    );
    member.step(n(3), heartbeat(1, 3, 9));
    assert_eq!(member.answered, [(7, 3)]);
}

/// The bug of etcd-io/raft PR 397, on a follower: a reply confirms only the reads that arrived before its
/// request was sent.
#[test]
fn later_reads_wait_for_the_next_request() {
    let mut member = follower();
    read(&mut member, 7);
    read(&mut member, 8);
    assert_eq!(request_numbers(&member.take_sent()), [1]);
    member.step(n(3), read_index_reply(1, 1, 1, 1));
    assert_eq!(member.answered, [(7, 1)]);
    assert_eq!(request_numbers(&member.take_sent()), [2]);
    for (from, message) in [
        (3, read_index_reply(1, 1, 1, 1)),
        (2, read_index_reply(1, 2, 1, 1)),
        (3, read_index_reply(0, 2, 1, 1)),
        (3, read_index_reply(2, 2, 1, 1)),
    ] {
        member.step(n(from), message);
        assert_eq!(member.answered.len(), 1);
    }
    member.step(n(3), read_index_reply(1, 2, 1, 1));
    assert_eq!(member.answered, [(7, 1), (8, 1)]);
    member.step(n(3), read_index_reply(1, 2, 1, 1));
    assert_eq!(member.answered.len(), 2, "a duplicate reply has no effect");
}

#[test]
fn a_lost_request_is_retried_with_a_new_number() {
    let mut member = follower();
    read(&mut member, 7);
    member.take_sent();
    read(&mut member, 8);
    member.tick();
    assert_eq!(
        request_numbers(&member.take_sent()),
        [2],
        "retried after a heartbeat interval, for all pending reads"
    );
    member.step(n(3), read_index_reply(1, 1, 1, 1));
    assert_eq!(member.answered, [(7, 1)], "the first request predates read 8");
    member.step(n(3), read_index_reply(1, 2, 1, 1));
    assert_eq!(member.answered, [(7, 1), (8, 1)]);
    (0..3).for_each(|_| member.tick());
    assert_eq!(request_numbers(&member.take_sent()), [0; 0], "no reads are pending");
}

/// Each request is retried before its reply arrives. The late replies must still count.
#[test]
fn replies_slower_than_the_retry_interval_still_count() {
    let mut member = follower();
    let mut in_flight = std::collections::VecDeque::new();
    for token in 0..20 {
        read(&mut member, token);
        member.step(n(3), heartbeat(1, 0, token));
        member.tick();
        in_flight.push_back(request_numbers(&member.take_sent()));
        if in_flight.len() > 3 {
            let late = in_flight.pop_front().expect("three ticks ago");
            late.iter().for_each(|&number| member.step(n(3), read_index_reply(1, number, 1, 1)));
        }
    }
    assert!(member.answered.len() > 10, "{:?}", member.answered);
    assert!(!member.events.iter().any(|event| matches!(event, Event::ReadFailed { .. })));
}

/// Pending reads fail when the leader changes or becomes unknown.
#[test]
fn reads_fail_when_the_leader_changes() {
    let failed = |member: &Member| {
        let failed = |token| member.events.contains(&Event::ReadFailed { token });
        (failed(7), failed(8))
    };
    let mut member = follower();
    read(&mut member, 7);
    read(&mut member, 8);
    member.step(n(2), heartbeat(2, 0, 1));
    assert_eq!(failed(&member), (true, true));
    let mut member = follower();
    read(&mut member, 7);
    read(&mut member, 8);
    member.campaign();
    assert_eq!(failed(&member), (true, true));
    assert_eq!(member.raft.read_here(9), Err(ProposeError::NotLeader { leader: None }));
}

/// A leader does not reply to a removed member, whose reads must time out. Found by the random schedules.
#[test]
fn reads_fail_when_the_leader_does_not_answer() {
    let mut member = follower();
    read(&mut member, 7);
    for round in 0..5 {
        assert!(!member.events.contains(&Event::ReadFailed { token: 7 }));
        member.step(n(3), heartbeat(1, 0, round));
        member.tick();
    }
    assert!(member.events.contains(&Event::ReadFailed { token: 7 }));
    member.take_sent();
    read(&mut member, 8);
    let number = request_numbers(&member.take_sent())[0];
    member.step(n(3), read_index_reply(1, number, 1, 1));
    assert_eq!(member.answered, [(8, 1)], "later reads start a new request");
}

/// If the same node is re-elected, the request is retried in the new term.
#[test]
fn a_request_is_retried_when_the_leader_is_re_elected() {
    let mut member = follower();
    read(&mut member, 7);
    member.step(n(3), heartbeat(2, 1, 1));
    member.flush();
    member.step(n(3), read_index_reply(1, 1, 1, 1));
    member.tick();
    assert_eq!((member.answered.len(), member.flush()), (0, vec![(n(3), read_index(2, 2))]));
}

/// A reply to a request from before the follower's restart may miss later writes.
#[test]
fn a_reply_from_before_a_restart_is_ignored() {
    let mut member = follower();
    read(&mut member, 7);
    assert_eq!(request_numbers(&member.take_sent()), [1]);
    member.crash(0, None);
    member.step(n(3), heartbeat(1, 3, 1));
    read(&mut member, 8);
    member.step(n(3), read_index_reply(1, 1, 1, 1));
    assert_eq!(member.answered, []);
}

/// As for its own reads, the leader waits for an entry of its term to commit (E16), then for a heartbeat
/// round that starts after the request arrived.
#[test]
fn the_leader_answers_when_a_later_round_is_confirmed() {
    let mut leader = Member::lone_leader(1, 3, &[1, 2]);
    leader.step(n(2), read_index(3, 40));
    leader.tick();
    let periodic_round = rounds(&leader.take_sent(), 2)[0];
    leader.step(n(3), heartbeat_reply(3, periodic_round));
    assert!(leader.take_sent().is_empty(), "the commit index is not known yet");
    leader.step(n(3), matched(3, 3));
    let round = rounds(&leader.take_sent(), 2)[0];
    leader.step(n(3), heartbeat_reply(3, periodic_round));
    assert!(leader.take_sent().is_empty(), "an older round");
    leader.step(n(3), heartbeat_reply(3, round));
    let sent = leader.take_sent();
    assert!(sent.contains(&(n(2), read_index_reply(3, 40, 3, 0))), "n2 has no known match index: {sent:?}");
}

#[test]
fn only_the_current_leader_answers_read_index() {
    let mut member = follower();
    member.step(n(2), read_index(1, 1));
    assert_eq!(member.take_sent(), []);
    let mut leader = Member::lone_leader(1, 3, &[]);
    leader.step(n(2), read_index(2, 1));
    assert!(leader.take_sent().is_empty(), "an old term");
    leader.step(n(2), read_index(4, 1));
    assert_eq!((leader.status().role, leader.status().term), (Role::Follower, 4));
}

#[test]
fn reads_are_bounded_on_both_sides() {
    let config = Config { reads_max: 3, ..config(1, 3) };
    let mut member = Member::lone_with(config.clone(), 1, &[]);
    member.step(n(3), heartbeat(1, 0, 1));
    (0..3).for_each(|token| read(&mut member, token));
    assert_eq!(member.raft.read_here(3), Err(ProposeError::Busy));
    member.step(n(3), read_index_reply(1, 1, 5, 0)); // the first is confirmed, and waits for its index
    assert_eq!(member.raft.read_here(3), Err(ProposeError::Busy));

    let mut leader = Member::lone_with(config, 0, &[]);
    leader.campaign();
    leader.grant_votes();
    (0..10).for_each(|number| leader.step(n(2), read_index(1, number)));
    leader.step(n(2), matched(1, 1));
    let round = rounds(&leader.take_sent(), 3)[0];
    leader.step(n(3), heartbeat_reply(1, round));
    let answers = leader
        .take_sent()
        .iter()
        .filter(|(_, message)| matches!(message, Message::ReadIndexReply { .. }))
        .count();
    assert_eq!(answers, 3);
}

/// A corrupt reply neither blocks a read on a far-off index nor moves the commit index past the log.
#[test]
fn an_impossible_answer_is_ignored() {
    let mut member = follower();
    read(&mut member, 7);
    member.step(n(3), read_index_reply(1, 1, u64::MAX, u64::MAX));
    assert_eq!((member.status().commit, member.answered.len()), (1, 0));
    member.step(n(3), read_index_reply(1, 1, 1, 1));
    assert_eq!(member.answered, [(7, 1)]);
}

/// End to end: a read on any follower sees an acknowledged write, without waiting for a periodic heartbeat.
#[test]
fn a_follower_read_sees_earlier_acknowledged_writes() {
    let mut net = Net::new(5);
    net.elect(1);
    for token in 0..10 {
        let written = net.member(1).propose("x").index;
        net.settle();
        for member in 2..=5 {
            read(net.member(member), token);
        }
        net.settle();
        for member in 2..=5 {
            assert_eq!(net.member(member).answered.last(), Some(&(token, written)), "n{member}");
        }
    }
}

/// The follower asks a leader that has been deposed and does not know it. A reply would allow a stale read.
#[test]
fn a_leader_that_was_cut_off_confirms_nothing_for_its_follower() {
    let mut net = Net::new(5);
    net.elect(1);
    net.ticks(2);
    for (minority, majority) in [(1, 3), (1, 4), (1, 5), (2, 3), (2, 4), (2, 5)] {
        net.cut_one_way(minority, majority);
        net.cut_one_way(majority, minority);
    }
    net.elect(3);
    net.member(3).propose("new");
    net.settle();
    assert!(net.leads(1), "it has not noticed");
    assert_eq!(net.member(2).raft.read_here(7).is_ok(), net.member(2).status().leader == Some(n(1)));
    net.settle();
    net.ticks(3);
    assert_eq!(net.member(2).answered, []);
    net.heal();
    net.ticks(20);
    assert_eq!(net.member(2).answered, []);
}
