//! Election latency after a closed connection and after silence.

use std::collections::BTreeSet;

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{Config, LogId, Message, Role};

use crate::member::{Member, n, voters};
use crate::messages::{heartbeat, pre_vote, pre_vote_reply, vote};
use crate::net::Net;

/// A follower of n3 in term 1, with this seed.
fn follower(seed: u64) -> Member {
    let mut member = Member::lone_with(Config { seed, ..Config::new(n(1), voters(3), 0) }, 1, &[]);
    member.step(n(3), heartbeat(1, 0, 1));
    member.flush();
    member
}

fn hint(member: &mut Member, about: u32) {
    member.raft.leader_unreachable(n(about));
    member.turn();
}

/// Returns the number of ticks until the member requests pre-votes.
fn ticks_until_campaign(member: &mut Member) -> u32 {
    let ticks = (1..=100).find(|_| {
        member.tick();
        member.status().role == Role::PreCandidate
    });
    ticks.expect("it eventually campaigns")
}

#[test]
fn a_follower_campaigns_within_three_ticks_of_losing_the_leaders_connection() {
    let waits: BTreeSet<u32> = (0..50)
        .map(|seed| {
            let mut member = follower(seed);
            hint(&mut member, 3);
            ticks_until_campaign(&mut member)
        })
        .collect();
    assert_eq!(waits, [1, 2, 3].into());
}

#[test]
fn only_the_leaders_connection_counts() {
    let mut member = follower(1);
    hint(&mut member, 2);
    assert!(ticks_until_campaign(&mut member) > 25);
    hint(&mut member, 3);
    assert_eq!((member.status().role, member.status().term), (Role::PreCandidate, 1));
    let mut leader = Member::lone_leader(1, 2, &[]);
    hint(&mut leader, 2);
    hint(&mut leader, 1);
    assert_eq!(leader.status().role, Role::Leader);
}

/// A connection reset does not prove that the leader is down.
#[test]
fn a_heartbeat_cancels_the_hint() {
    let mut member = follower(1);
    hint(&mut member, 3);
    member.step(n(3), heartbeat(1, 0, 2));
    member.flush();
    member.step(n(2), pre_vote(2, LogId::ZERO));
    assert_eq!(member.take_sent(), [], "leader stickiness applies again");
    assert!(ticks_until_campaign(&mut member) > 25);
}

#[test]
fn the_hint_lifts_leader_stickiness() {
    for hinted in [true, false] {
        let mut member = follower(1);
        if hinted {
            hint(&mut member, 3);
        }
        member.step(n(2), pre_vote(2, LogId::ZERO));
        let answer = (n(2), pre_vote_reply(2, true));
        assert_eq!(member.take_sent(), if hinted { vec![answer] } else { vec![] });
    }
}

/// Repeated resets of one link do not depose a live leader or raise the term.
#[test]
fn a_reset_link_does_not_depose_the_leader() {
    let mut net = Net::new(3);
    net.elect(1);
    for _ in 0..100 {
        hint(net.member(2), 1);
        net.tick();
    }
    net.ticks(5);
    assert_eq!(net.leaders(), [(n(1), 1)]);
    assert_eq!(net.member(2).status().leader, Some(n(1)));
}

/// Returns the ticks and the terms from the leader's failure to the next leader, with default timeouts.
fn failover(seed: u64, count: u32, hinted: bool) -> (u32, u64) {
    let mut net = Net::with(count, |config| *config = Config::new(config.id, voters(count), seed));
    let old = net.await_leader();
    net.ticks(60 + u32::try_from(seed % 5).expect("below 5")); // at any phase of the heartbeat interval
    let term = net.member(old).status().term;
    net.isolate(old);
    let others: Vec<NodeId> = net.members.keys().copied().filter(|&id| id != n(old)).collect();
    if hinted {
        others.iter().for_each(|id| hint(net.member(id.0), old));
    }
    let new = |net: &Net| net.leaders().into_iter().find(|(id, _)| *id != n(old));
    let ticks = (1..1_000).find(|_| {
        net.tick();
        new(&net).is_some()
    });
    (ticks.expect("a leader is elected"), new(&net).expect("checked above").1 - term)
}

/// Returns the sorted failover ticks of 200 seeds, and how many elections needed more than one term.
fn failovers(voters: u32, hinted: bool) -> (Vec<u32>, usize) {
    let all: Vec<(u32, u64)> = (0..200).map(|seed| failover(seed, voters, hinted)).collect();
    let mut ticks: Vec<u32> = all.iter().map(|(ticks, _)| *ticks).collect();
    ticks.sort_unstable();
    (ticks, all.iter().filter(|(_, terms)| *terms > 1).count())
}

/// When the leader is killed, its connections close immediately. A tick is 10 ms.
#[test]
fn after_the_hint_there_is_a_leader_in_three_ticks() {
    for voters in [3, 5] {
        let (ticks, split) = failovers(voters, true);
        assert_eq!((ticks[100] <= 2, ticks[199] <= 3, split), (true, true, 0), "{voters}: {ticks:?}");
    }
}

/// A silent leader is replaced within 1.5 times the minimum election timeout (250 ms). Including the time
/// that a client needs to find the new leader, that is under 400 ms.
#[test]
fn after_silence_there_is_a_leader_within_one_and_a_half_timeouts() {
    for voters in [3, 5] {
        let (ticks, split) = failovers(voters, false);
        assert_eq!((ticks[100] <= 29, ticks[199] <= 32, split), (true, true, 0), "{voters}: {ticks:?}");
    }
}

/// Simultaneous pre-candidates do not split the vote. The one with the newer log, then the larger id,
/// continues.
#[test]
fn one_of_two_simultaneous_pre_candidates_yields() {
    for (own, other, last, stays) in
        [(1, 2, LogId::ZERO, false), (2, 1, LogId::ZERO, true), (2, 1, LogId::new(1, 1), false)]
    {
        let mut member = Member::lone(own, 1, &[]);
        member.campaign();
        member.take_sent();
        member.step(n(other), pre_vote(2, last));
        assert_eq!(member.take_sent(), [(n(other), pre_vote_reply(2, true))]);
        assert_eq!(member.status().role == Role::PreCandidate, stays, "n{own} asked by n{other}");
        let reply = Message::RequestVoteReply { term: 2, request_term: 2, pre: true, granted: true };
        member.step(n(3), reply);
        assert_eq!(member.status().role == Role::Candidate, stays);
    }
}

/// A replica that grants a pre-vote delays its own campaign by half an election timeout, but waits at most
/// two timeouts for a candidate that cannot win.
#[test]
fn granting_a_pre_vote_delays_the_campaign_for_a_bounded_time() {
    for (request_after, request_every, waits) in [(23, 100, 35..=35), (5, 100, 26..=31), (23, 5, 50..=50)] {
        for seed in 0..20 {
            let mut member = fresh(seed);
            let waited = (1..=100).find(|tick| {
                member.tick();
                if *tick >= request_after && (tick - request_after) % request_every == 0 {
                    member.step(n(2), pre_vote(2, LogId::ZERO));
                }
                member.status().role == Role::PreCandidate
            });
            assert!(waited.is_some_and(|ticks| waits.contains(&ticks)), "{waited:?}, not {waits:?}");
        }
    }
}

/// A replica that yielded, before or after its own timeout, waits a full timeout again once it hears a
/// leader.
#[test]
fn a_heartbeat_resets_the_timeout_of_a_replica_that_yielded() {
    for (ticks, role) in [(25, Role::Follower), (31, Role::PreCandidate)] {
        for seed in 0..50 {
            let mut member = fresh(seed);
            (0..ticks).for_each(|_| member.tick());
            assert_eq!(member.status().role, role);
            member.step(n(2), pre_vote(2, LogId::ZERO));
            assert_eq!(member.status().role, Role::Follower);
            member.step(n(2), heartbeat(2, 0, 1));
            member.persist_all();
            let ticks = ticks_until_campaign(&mut member);
            assert!((26..=31).contains(&ticks), "{ticks}");
        }
    }
}

/// A voter that heard the leader slightly later ignores the first request, so the pre-candidate asks again.
#[test]
fn a_voter_that_heard_the_leader_later_does_not_delay_the_election() {
    for seed in 0..50 {
        let mut net = Net::with(3, |config| *config = Config::new(config.id, voters(3), seed));
        net.elect(1);
        net.ticks(20);
        net.cut_one_way(1, 3);
        net.member(1).propose("only n2 receives this, so n3 cannot be elected");
        net.settle();
        net.isolate(1);
        // n3's event loop was paused and missed these ticks.
        (0..12).for_each(|_| net.member(2).tick());
        let ticks = (1..100).find(|_| {
            net.tick();
            net.leads(2) || net.leads(3)
        });
        assert!(ticks.is_some_and(|ticks| ticks <= 31), "seed {seed}: {ticks:?}");
    }
}

/// A member that has just started in term 1 and has received no messages.
fn fresh(seed: u64) -> Member {
    Member::lone_with(Config { seed, ..Config::new(n(1), voters(3), 0) }, 1, &[])
}

fn link_up(member: &mut Member, node: u32) {
    member.raft.peer_reachable(n(node));
    member.turn();
}

#[test]
fn a_leaderless_replica_campaigns_soon_after_a_link_comes_up() {
    let waits: BTreeSet<u32> = (0..50)
        .map(|seed| {
            let mut member = fresh(seed);
            link_up(&mut member, 2);
            ticks_until_campaign(&mut member)
        })
        .collect();
    assert_eq!(waits, [1, 2, 3].into());
    let mut linked_to_non_voter = fresh(1);
    link_up(&mut linked_to_non_voter, 9);
    assert!(ticks_until_campaign(&mut linked_to_non_voter) > 25, "a link to a non-voter has no effect");
}

#[test]
fn a_new_link_starts_no_campaign_if_a_leader_or_candidate_is_known() {
    let mut led = follower(1);
    let mut yielded = fresh(1);
    yielded.step(n(3), pre_vote(2, LogId::ZERO));
    let mut voted = fresh(1);
    voted.step(n(3), vote(2, LogId::ZERO));
    voted.persist_all();
    for member in [&mut led, &mut yielded, &mut voted] {
        link_up(member, 2);
        assert!(ticks_until_campaign(member) > 25);
    }
}

/// Flapping links cause at most one round of requests per heartbeat interval, and do not disrupt a live
/// leader.
#[test]
fn flapping_links_cause_no_election_storm() {
    let mut member = fresh(1);
    (0..1_000).for_each(|_| {
        link_up(&mut member, 2);
        member.tick();
        // Both other voters have newer logs and reject it.
        for voter in [2, 3] {
            member.step(n(voter), pre_vote_reply(2, false));
        }
    });
    let requests = member.take_sent().len();
    assert!(requests <= 2 * 1_000 / 5, "{requests} requests in 1000 ticks");
    let mut net = Net::new(3);
    net.elect(1);
    for _ in 0..100 {
        (1..=3).for_each(|to| link_up(net.member(2), to));
        net.tick();
    }
    assert_eq!(net.leaders(), [(n(1), 1)]);
}

/// A whole group restarts and its links come up one by one. It elects a leader within a few ticks.
#[test]
fn a_starting_group_elects_as_soon_as_a_majority_is_connected() {
    for seed in 0..100 {
        let mut net = Net::with(5, |config| *config = Config::new(config.id, voters(5), seed));
        (1..=5).for_each(|member| net.isolate(member));
        for (a, b) in [(1, 2), (3, 4), (4, 5), (1, 5)] {
            net.reconnect(a, b);
            link_up(net.member(a), b);
            link_up(net.member(b), a);
            net.ticks(4);
        }
        let ticks = (1..100).find(|_| {
            net.tick();
            net.leaders().len() == 1
        });
        assert!(ticks.is_some_and(|ticks| ticks <= 12), "seed {seed}: {ticks:?}");
    }
}

/// Sending a 1 MB value over a slow link takes longer than an election timeout, and heartbeats and replies
/// queue behind it. If that deposed the leader, the value could never be written.
#[test]
fn progress_on_a_long_message_counts_as_a_heartbeat() {
    let mut leader = Member::lone_leader(1, 2, &[1]);
    let mut follower = Member::lone(2, 1, &[1]);
    follower.step(n(1), heartbeat(2, 0, 1));
    follower.persist_all();
    let election_ticks = follower.config.election_ticks;
    for _ in 0..3 * election_ticks {
        leader.tick();
        leader.raft.long_message(n(2));
        follower.tick();
        follower.raft.long_message(n(1));
        follower.raft.long_message(n(3));
    }
    assert_eq!((leader.status().role, follower.status().leader), (Role::Leader, Some(n(1))));

    // A sender that never completes a message may no longer be the leader.
    for _ in 0..50 * election_ticks {
        follower.tick();
        follower.raft.long_message(n(1));
    }
    assert_eq!(follower.status().role, Role::PreCandidate);
    (0..2 * election_ticks).for_each(|_| leader.tick());
    assert_eq!(leader.status().role, Role::Follower, "without that progress, CheckQuorum fails");
}
