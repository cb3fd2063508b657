//! Thesis §6.4.1: "using clocks to reduce messaging for read-only queries", and the conditions for its
//! safety.

use ordeal_node::raft::{Config, LogId, Message, Raft, Recovered, Role, Term, lease_ticks};

use crate::member::{Member, id, n};
use crate::messages::{append, heartbeat, matched, pre_vote, rounds, vote};

/// Default timeouts: heartbeats every 5 ticks, an election timeout of 25, and so a lease of 16.
fn leased(own: u32, voters: u32) -> Config {
    let config = Config::new(n(own), (1..=voters).map(n).collect(), 7);
    Config { lease_ticks: lease_ticks(config.election_ticks), ..config }
}

/// A heartbeat reply from a voter with leases enabled and default timeouts. It promises not to vote for 25
/// ticks.
fn promise(term: Term, round: u64) -> Message {
    Message::HeartbeatReply { term, round, rest: false, promise: 25 }
}

/// A leader in term 1 whose no-op is committed, 30 ticks after any message.
fn leader(voters: u32) -> Member {
    let mut member = Member::lone_with(leased(1, voters), 0, &[]);
    (0..25).for_each(|_| member.tick());
    member.campaign();
    member.grant_votes();
    (2..=voters).for_each(|other| member.step(n(other), matched(1, 1)));
    member.take_sent();
    member
}

/// Ticks until a heartbeat is sent, and returns its round.
fn next_heartbeat(member: &mut Member) -> u64 {
    member.take_sent();
    loop {
        member.tick();
        if let [round, ..] = rounds(&member.take_sent(), 2)[..] {
            return round;
        }
    }
}

/// Whether a read completes without a heartbeat round.
fn reads_locally(member: &mut Member) -> bool {
    let answered = member.answered.len();
    member.take_sent();
    member.raft.read(answered as u64).expect("the leader has capacity");
    member.turn();
    let started_round = !rounds(&member.take_sent(), 2).is_empty();
    assert!(started_round != (member.answered.len() > answered), "a read either starts a round or completes");
    !started_round
}

/// The safety margin covers late ticks, one tick of rounding on each side, and 10% of clock drift.
#[test]
fn a_lease_is_shorter_than_the_promise() {
    let leases = [1, 8, 9, 15, 25, 100].map(|election| lease_ticks(election).unwrap_or(0));
    assert_eq!(leases, [0, 0, 1, 7, 16, 83]);
    let too_long = Config { lease_ticks: Some(17), ..leased(1, 3) };
    let refused = std::panic::catch_unwind(|| Raft::new(too_long, Recovered::default()));
    assert!(refused.is_err());
}

/// "Once the leader's heartbeats were acknowledged by a majority of the cluster, the leader would extend its
/// lease …, and it could respond to read-only requests without additional communication". The lease starts
/// when the heartbeat is sent, not when it is acknowledged.
#[test]
fn a_lease_starts_when_the_heartbeat_is_sent() {
    for answered_after in [0, 7, 15] {
        let mut member = leader(3);
        let round = next_heartbeat(&mut member);
        (0..answered_after).for_each(|_| member.tick());
        member.step(n(2), promise(1, round));
        for ticks in answered_after..16 {
            assert!(
                reads_locally(&mut member),
                "{ticks} ticks after the heartbeat, acknowledged after {answered_after}"
            );
            member.tick();
        }
        assert!(!reads_locally(&mut member), "acknowledged after {answered_after}");
    }
}

#[test]
fn a_lease_needs_a_majority() {
    for (voters, answers, holds) in [(3, 0, false), (3, 1, true), (5, 1, false), (5, 2, true)] {
        let mut member = leader(voters);
        let round = next_heartbeat(&mut member);
        for other in 2..2 + answers {
            member.step(n(other), promise(1, round));
            member.step(n(other), promise(1, round));
        }
        assert_eq!(reads_locally(&mut member), holds, "{answers} of {voters}");
    }
}

/// Voters may have other timeouts or leases disabled. The leader relies only on what they promised.
#[test]
fn the_shortest_promise_bounds_the_lease() {
    for (promise, lease) in [(0, 0), (8, 0), (15, 7), (25, 16), (100, 16)] {
        let mut member = leader(3);
        let round = next_heartbeat(&mut member);
        member.step(n(2), Message::HeartbeatReply { term: 1, round, rest: false, promise });
        for _ in 0..lease {
            assert!(reads_locally(&mut member), "promised {promise}");
            member.tick();
        }
        assert!(!reads_locally(&mut member), "promised {promise}");
    }
}

/// E16: a lease proves that there is no other leader, not that the commit index is current.
#[test]
fn a_lease_serves_no_read_before_the_no_op_commits() {
    let mut member = Member::lone_with(leased(1, 3), 2, &[1, 2]);
    (0..25).for_each(|_| member.tick());
    member.campaign();
    member.grant_votes();
    let round = next_heartbeat(&mut member);
    member.step(n(2), promise(3, round));
    member.raft.read(7).expect("the leader has capacity");
    member.turn();
    assert_eq!(member.answered, []);
    member.step(n(2), matched(3, 3));
    assert_eq!(member.answered, [(7, 3)]);
}

/// Without the option, every read needs a heartbeat round.
#[test]
fn leases_are_off_by_default() {
    let mut member = Member::lone_with(Config { lease_ticks: None, ..leased(1, 3) }, 0, &[]);
    member.campaign();
    member.grant_votes();
    member.step(n(2), matched(1, 1));
    let round = next_heartbeat(&mut member);
    member.step(n(2), promise(1, round));
    assert!(!reads_locally(&mut member));
}

/// After a process pause, earlier heartbeats grant no lease, even if their replies arrive afterwards.
#[test]
fn lost_ticks_end_the_lease() {
    let mut member = leader(3);
    let old = next_heartbeat(&mut member);
    member.step(n(2), promise(1, old));
    member.raft.ticks_lost();
    assert!(!reads_locally(&mut member));
    let mut member = leader(3);
    let old = next_heartbeat(&mut member);
    member.raft.ticks_lost();
    member.step(n(2), promise(1, old));
    assert!(!reads_locally(&mut member));
    let new = next_heartbeat(&mut member);
    member.step(n(2), promise(1, new));
    assert!(reads_locally(&mut member));
}

/// A follower of n3 in term 1. If `raised`, another message has since raised its term.
fn promised(raised: bool) -> Member {
    let mut member = Member::lone_with(leased(1, 3), 1, &[]);
    (0..25).for_each(|_| member.tick());
    member.step(n(3), heartbeat(1, 0, 1));
    if raised {
        member.step(n(2), matched(5, 1));
    }
    member.flush();
    member
}

/// "servers … would not vote within the minimum election timeout of hearing from a leader". This holds even
/// if the term changes or the leader's connection closes.
#[test]
fn a_voter_keeps_its_promise_despite_term_changes_and_hints() {
    for (raised, hint) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut member = promised(raised);
        if hint {
            member.raft.leader_unreachable(n(3));
        }
        for tick in 0..25 {
            for message in [pre_vote(9, id(9, 8)), vote(9, id(9, 8))] {
                member.step(n(2), message);
            }
            let status = member.status();
            assert_eq!((status.role, member.vote()), (Role::Follower, None), "tick {tick}, {raised} {hint}");
            assert!(member.flush().is_empty());
            member.tick();
        }
        member.step(n(2), vote(9, id(9, 8)));
        assert_eq!(member.vote(), Some(n(2)));
    }
}

/// The hint still helps: the voter campaigns as soon as its promise expires.
#[test]
fn after_a_hint_a_voter_campaigns_when_its_promise_expires() {
    let mut member = promised(false);
    member.raft.leader_unreachable(n(3));
    let ticks = (1..100).find(|_| {
        member.tick();
        member.status().role == Role::PreCandidate
    });
    assert_eq!(ticks, Some(25));
}

/// Every message from the leader renews the promise, not only heartbeats.
#[test]
fn entries_renew_the_promise() {
    let mut member = promised(false);
    (0..20).for_each(|_| member.tick());
    member.step(n(3), append(1, LogId::ZERO, crate::member::entries(&[1]), 0));
    (0..20).for_each(|_| member.tick());
    member.flush();
    member.step(n(2), vote(9, id(9, 8)));
    assert_eq!(member.vote(), None);
}

/// A restarted voter has forgotten its promises, so it assumes that it has just made one.
#[test]
fn a_restarted_voter_gives_no_vote_for_an_election_timeout() {
    let mut member = promised(false);
    member.crash(0, None);
    for _ in 0..25 {
        member.step(n(2), vote(9, id(9, 8)));
        assert_eq!((member.vote(), member.status().role), (None, Role::Follower));
        member.tick();
    }
    member.step(n(2), vote(9, id(9, 8)));
    assert_eq!(member.vote(), Some(n(2)));
}

/// Thesis §6.4.1: "a leader would expire its lease before transferring leadership". Here that lasts for the
/// rest of the term, because TimeoutNow may arrive long after the transfer was aborted.
#[test]
fn a_leader_holds_no_lease_after_sending_timeout_now() {
    let mut member = leader(3);
    let round = next_heartbeat(&mut member);
    member.step(n(2), promise(1, round));
    assert!(reads_locally(&mut member));
    member.raft.transfer(Some(n(2))).expect("a voter");
    member.turn();
    for _ in 0..60 {
        let round = next_heartbeat(&mut member);
        [2, 3].iter().for_each(|other| member.step(n(*other), promise(1, round)));
        assert!(!reads_locally(&mut member));
        member.persist_all();
    }
    assert_eq!(member.status().role, Role::Leader, "it still leads, and confirms each read with a majority");
}

/// Because the leader has given up its lease, voters may break their promise for the transferee only.
#[test]
fn a_promise_does_not_block_a_leadership_transfer() {
    let vote_request =
        |is_transfer| Message::RequestVote { term: 2, last: LogId::ZERO, pre: false, is_transfer };
    for is_transfer in [true, false] {
        let mut member = promised(false);
        member.step(n(2), vote_request(is_transfer));
        assert_eq!(member.vote(), is_transfer.then(|| n(2)));
    }
}
