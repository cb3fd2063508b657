//! A replica whose disk stalls does not campaign, and leads only if no others can do better.

use ordeal_node::raft::{Config, Event, Message, Role};

use crate::member::{Member, config, entry, id, n};
use crate::messages::{append, heartbeat, heartbeat_reply, matched, pre_vote, pre_vote_reply, rounds, vote};
use crate::net::Net;

fn short_stall_limit(config: &mut Config) {
    config.stall_ticks = config.election_ticks;
}

/// The leader of a three-voter group in term 1.
fn leader() -> Member {
    let mut config = config(1, 3);
    short_stall_limit(&mut config);
    let mut member = Member::lone_with(config, 0, &[]);
    member.campaign();
    member.grant_votes();
    member.step(n(2), matched(1, 1));
    member.take_sent();
    member
}

/// Ticks once, with two followers that store every entry at once.
fn tick_with_acks(member: &mut Member) {
    for from in [2, 3] {
        member.step(n(from), matched(1, member.status().last.index));
    }
    tick_with_heartbeats(member);
}

/// Ticks once and acknowledges the heartbeats on behalf of both followers.
fn tick_with_heartbeats(member: &mut Member) {
    member.tick();
    for to in [2, 3] {
        let heartbeats = rounds(&member.sent, to);
        heartbeats.iter().for_each(|round| member.step(n(to), heartbeat_reply(1, *round)));
    }
    member.take_sent();
}

/// As with CheckQuorum (thesis §6.2), a leader that cannot commit must not suppress elections with its
/// heartbeats.
#[test]
fn a_leader_whose_disk_stalls_steps_down() {
    let mut member = leader();
    member.propose("a");
    (0..4).for_each(|_| tick_with_acks(&mut member));
    assert_eq!(member.status().role, Role::Leader);
    tick_with_acks(&mut member);
    assert_eq!(
        (member.status().role, member.status().leader, member.status().term),
        (Role::Follower, None, 1)
    );
}

/// A disk that completes a write now and then is slow, not stalled, even if writes queue up.
#[test]
fn a_leader_with_a_slow_disk_keeps_leading() {
    let mut member = leader();
    for number in 0..100 {
        member.propose("a");
        tick_with_acks(&mut member);
        if number % 4 == 3 {
            member.persist();
        }
    }
    assert_eq!((member.status().role, member.pending.len()), (Role::Leader, 75));
}

/// The stall timer runs only while a write is pending, and restarts for each new one.
#[test]
fn an_idle_disk_does_not_stall() {
    let mut member = leader();
    for _ in 0..3 {
        (0..100).for_each(|_| tick_with_acks(&mut member));
        member.propose("a");
        (0..4).for_each(|_| tick_with_acks(&mut member));
        member.persist_all();
    }
    assert_eq!(member.status().role, Role::Leader);
}

/// A stalled replica neither campaigns nor grants pre-votes until a write completes.
#[test]
fn a_stalled_replica_does_not_campaign_until_its_disk_recovers() {
    let mut member = leader();
    member.propose("a");
    (0..100).for_each(|_| tick_with_acks(&mut member));
    assert_eq!(member.status().role, Role::Follower);
    member.step(n(2), pre_vote(2, id(2, 1)));
    assert_eq!(member.take_sent(), [(n(2), pre_vote_reply(2, false))]);
    member.persist_all();
    member.step(n(2), pre_vote(2, id(2, 1)));
    assert_eq!(member.take_sent(), [(n(2), pre_vote_reply(2, true))]);
    member.campaign();
}

/// Replies that need no write are still sent. A vote is recorded, and sent once it is durable.
#[test]
fn a_stalled_replica_defers_replies_that_need_a_write() {
    let mut member = leader();
    member.propose("a");
    (0..20).for_each(|_| tick_with_acks(&mut member));
    member.step(n(2), vote(2, id(2, 1)));
    assert_eq!(member.take_sent(), []);
    assert_eq!(member.vote(), Some(n(2)));
    member.step(n(2), heartbeat(2, 0, 9));
    assert_eq!(member.take_sent(), [], "its term is not durable");
    member.persist_all();
    let sent: Vec<Message> = member.take_sent().into_iter().map(|(_, message)| message).collect();
    assert_eq!(
        sent,
        [crate::messages::vote_reply(2, true)],
        "heartbeat replies do not queue up behind the stalled write"
    );
    member.step(n(2), heartbeat(2, 0, 10));
    assert_eq!(member.take_sent(), [(n(2), heartbeat_reply(2, 10))]);
}

/// The leader keeps retransmitting unacknowledged entries.
#[test]
fn a_stalled_replica_does_not_queue_a_reply_per_retransmission() {
    let mut config = config(1, 3);
    short_stall_limit(&mut config);
    let mut member = Member::lone_with(config, 1, &[1]);
    let request = append(1, id(1, 1), vec![entry(2, 1)], 0);
    for _ in 0..100 {
        member.step(n(2), request.clone());
        member.tick();
    }
    assert_eq!(member.take_sent(), []);
    member.persist_all();
    let answers = member.take_sent().into_iter().filter(|(_, message)| *message == matched(1, 2)).count();
    assert!(
        (1..=5).contains(&answers),
        "{answers} replies; only requests from before the stall may queue one"
    );
    member.step(n(2), request);
    assert_eq!(member.take_sent(), [(n(2), matched(1, 2))], "it replies again");
}

/// The followers have committed entries that the leader's disk lacks, and the read index includes them.
#[test]
fn reads_time_out_when_the_leaders_disk_hangs() {
    let mut member = leader();
    member.propose("a");
    [2, 3].into_iter().for_each(|other| member.step(n(other), matched(1, 2)));
    member.raft.read(7).expect("the leader has capacity");
    (0..4).for_each(|_| tick_with_acks(&mut member));
    assert_eq!((member.status().commit, member.answered.len()), (2, 0));
    let failed = Event::ReadFailed { token: 7 };
    assert!(!member.events.contains(&failed), "the read has not timed out yet");
    (0..20).for_each(|_| tick_with_acks(&mut member));
    assert!(member.answered.is_empty() && member.events.contains(&failed));
}

/// The followers acknowledge heartbeats but persist nothing, so the no-op that reads wait for never commits.
#[test]
fn reads_time_out_when_the_no_op_never_commits() {
    let mut member = Member::lone_leader(1, 1, &[]);
    member.raft.read(7).expect("the leader has capacity");
    let failed = Event::ReadFailed { token: 7 };
    (0..5).for_each(|_| tick_with_heartbeats(&mut member));
    assert!(!member.events.contains(&failed), "the read has not timed out yet");
    (0..15).for_each(|_| tick_with_heartbeats(&mut member));
    assert_eq!((member.status().role, member.events.contains(&failed)), (Role::Leader, true));
}

/// The stall limit grows by one tick per 256 KiB of a snapshot.
#[test]
fn a_large_snapshot_extends_the_stall_limit() {
    let mut member = leader();
    member.propose("a");
    member.persist_all();
    member.step(n(2), matched(1, 2));
    member.raft.compact(id(2, 1), Some(vec![b'x'; 10 * (256 << 10)].into()));
    member.turn();
    (0..14).for_each(|_| tick_with_acks(&mut member));
    assert_eq!((member.status().role, member.pending.len()), (Role::Leader, 1));
    tick_with_acks(&mut member);
    assert_eq!(member.status().role, Role::Follower);
}

/// Entries extend the limit too. Otherwise 256 clients writing 64 KiB values make the leader step down
/// repeatedly.
#[test]
fn large_entries_extend_the_stall_limit() {
    let mut member = leader();
    let text = "x".repeat(512 << 10);
    (0..5).for_each(|_| {
        member.propose(&text);
    });
    (0..14).for_each(|_| tick_with_acks(&mut member));
    assert_eq!(member.status().role, Role::Leader);
    tick_with_acks(&mut member);
    assert_eq!(member.status().role, Role::Follower);
}

/// End to end: the group replaces a leader whose disk hangs, and the old leader catches up once it recovers.
#[test]
fn a_group_makes_progress_without_a_stalled_replica() {
    for voters in [3, 5] {
        let mut net = Net::with(voters, short_stall_limit);
        net.elect(1);
        net.member(1).disk_hangs = true;
        net.member(1).propose("a");
        net.settle();
        assert_eq!(net.member(1).status().commit, 2, "the followers form a majority");
        let others_lead = (1..=20).find(|_| {
            net.tick();
            net.leaders().iter().any(|(id, _)| *id != n(1))
        });
        assert!(others_lead.is_some(), "{:?}", net.leaders());
        let new = net.leaders()[0].0;
        net.member(new.0).propose("b");
        net.ticks(50);
        assert_eq!(net.leaders(), [(new, 2)], "the old leader does not disrupt the new one");
        assert_eq!(net.member(1).status().applied, 1, "only durable entries are applied");
        net.member(1).disk_hangs = false;
        net.ticks(5);
        let state = net.member(new.0).machine;
        assert_eq!(net.member(1).machine, state);
        assert_eq!(net.member(1).status().leader, Some(new));
    }
}

/// While all disks stall (a shared device, for example) the leader stays and the term does not increase.
#[test]
fn a_group_recovers_after_all_disks_stall() {
    let mut net = Net::with(3, short_stall_limit);
    net.elect(1);
    net.member(1).propose("a");
    net.members.values_mut().for_each(|member| member.disk_hangs = true);
    net.ticks(100);
    assert_eq!(net.leaders(), [(n(1), 1)]);
    assert!(net.members.values().all(|member| member.status().term == 1));
    net.members.values_mut().for_each(|member| member.disk_hangs = false);
    let leader = net.await_leader();
    net.ticks(3);
    let last = net.member(leader).status().last.index;
    assert!(net.members.values().all(|member| member.status().applied == last));
}

/// The group's write may be queued behind a large write of another group on the same disk.
#[test]
fn writes_of_other_groups_extend_the_stall_limit() {
    let mut member = leader();
    member.propose("a");
    member.raft.disk_is_writing(10 * (256 << 10));
    (0..14).for_each(|_| tick_with_acks(&mut member));
    assert_eq!(member.status().role, Role::Leader);
    tick_with_acks(&mut member);
    assert_eq!(member.status().role, Role::Follower);
}

#[test]
fn a_stalled_leader_stays_if_the_others_are_no_majority() {
    for voters in [1, 2, 3] {
        let mut net = Net::with(voters, short_stall_limit);
        net.elect(1);
        net.isolate(3);
        net.member(1).disk_hangs = true;
        net.member(1).propose("a");
        net.ticks(300);
        assert_eq!(net.leaders(), [(n(1), 1)], "{voters} voters");
    }
}

#[test]
fn a_stalled_leader_gives_way_once_the_other_disks_recover() {
    for has_new_write in [true, false] {
        let mut member = leader();
        member.propose("a");
        (0..1_000).for_each(|_| tick_with_heartbeats(&mut member));
        tick_with_acks(&mut member);
        assert_eq!(member.status().role, Role::Leader, "so far, they were as slow");
        if has_new_write {
            member.propose("b");
        }
        (0..if has_new_write { 1 } else { 200 }).for_each(|_| tick_with_acks(&mut member));
        assert_eq!(member.status().role, Role::Follower);
    }
}

#[test]
fn a_late_vote_counts_only_while_its_term_has_had_no_leader() {
    for has_had_leader in [false, true] {
        let mut member = Member::lone_with(config(1, 3), 0, &[]);
        member.campaign();
        member.step(n(2), pre_vote_reply(1, true));
        member.persist_all();
        (0..20).for_each(|_| member.tick());
        if has_had_leader {
            member.step(n(3), heartbeat(1, 0, 1));
            (0..20).for_each(|_| member.tick());
        }
        assert_eq!((member.status().role, member.status().term), (Role::PreCandidate, 1));
        member.step(n(2), crate::messages::vote_reply(1, true));
        assert_eq!(member.status().role == Role::Leader, !has_had_leader);
    }
}
