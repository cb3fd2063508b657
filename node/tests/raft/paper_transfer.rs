//! Thesis §3.10: leadership transfer.

use ordeal_node::raft::{Membership, Message, ProposeError, Role, TransferError};

use crate::member::{Member, command, config, entries, id, n};
use crate::messages::{append, appends, heartbeat, matched, vote, vote_reply};
use crate::net::Net;

fn transfer(member: &mut Member, to: Option<u32>) -> Result<u32, TransferError> {
    let outcome = member.raft.transfer(to.map(n));
    member.turn();
    outcome.map(|transferee| transferee.0)
}

fn timeout_now_targets(member: &mut Member) -> Vec<u32> {
    let sent = member.flush();
    let requests = sent.iter().filter(|(_, message)| matches!(message, Message::TimeoutNow { .. }));
    requests.map(|(to, _)| to.0).collect()
}

/// "1. The prior leader stops accepting new client requests. 2. The prior leader fully updates the target
/// server's log to match its own. 3. The prior leader sends a TimeoutNow request to the target server."
#[test]
fn timeout_now_is_sent_once_the_transferee_has_caught_up() {
    let mut leader = Member::lone_leader(1, 2, &[1]);
    leader.step(n(2), matched(2, 1));
    assert_eq!(transfer(&mut leader, Some(2)), Ok(2));
    assert_eq!(leader.raft.propose(command("x")), Err(ProposeError::Busy));
    assert_eq!(timeout_now_targets(&mut leader), [0; 0], "its log is shorter");
    assert_eq!(transfer(&mut leader, Some(2)), Ok(2), "repeating the request is idempotent");
    leader.step(n(2), matched(2, 2));
    assert_eq!(timeout_now_targets(&mut leader), [2]);
    leader.step(n(2), matched(2, 2));
    assert_eq!(timeout_now_targets(&mut leader), [0; 0], "once");
}

#[test]
fn a_lagging_transferee_is_brought_up_to_date() {
    let mut leader = Member::lone_leader(1, 2, &[1, 1, 1]);
    transfer(&mut leader, Some(2)).expect("a voter");
    leader.step(n(2), crate::messages::conflict(2, 3, id(0, 0)));
    assert_eq!(appends(&leader.take_sent()), [(2, id(0, 0), vec![1, 2, 3, 4])]);
}

/// "This target server … starts a new election (incrementing its term and becoming a candidate)". It does so
/// immediately, without a pre-vote.
#[test]
fn the_transferee_campaigns_immediately() {
    let mut transferee = Member::lone(2, 1, &[1]);
    transferee.step(n(1), heartbeat(1, 1, 1));
    transferee.flush();
    transferee.step(n(1), Message::TimeoutNow { term: 1 });
    assert_eq!((transferee.status().role, transferee.status().term), (Role::Candidate, 2));
    let request = Message::RequestVote { term: 2, last: id(1, 1), pre: false, is_transfer: true };
    assert_eq!(transferee.flush(), [(n(1), request.clone()), (n(3), request)]);
}

/// Thesis §4.2.3: vote requests that the leader initiated "should be processed by other servers even when
/// they believe a current cluster leader exists". That includes the leader itself.
#[test]
fn a_transfer_overrides_leader_stickiness() {
    let request = |is_transfer| Message::RequestVote { term: 3, last: id(1, 2), pre: false, is_transfer };
    let mut member = Member::lone(3, 2, &[]);
    member.step(n(1), append(2, id(0, 0), entries(&[2]), 1));
    member.flush();
    member.step(n(2), request(false));
    assert_eq!(member.flush(), []);
    member.step(n(2), request(true));
    assert_eq!(member.flush(), [(n(2), vote_reply(3, true))]);
    let mut leader = Member::lone_leader(1, 2, &[]);
    leader.step(n(2), vote(3, id(1, 2)));
    assert_eq!(leader.status().role, Role::Leader);
    leader.step(n(2), request(true));
    assert_eq!((leader.status().role, leader.status().term), (Role::Follower, 3));
}

#[test]
fn the_election_restriction_applies_to_a_transferee() {
    let mut member = Member::lone(3, 2, &[2, 2]);
    let request = Message::RequestVote { term: 3, last: id(1, 2), pre: false, is_transfer: true };
    member.step(n(2), request);
    assert_eq!(member.flush(), [(n(2), vote_reply(3, false))]);
}

/// "If leadership transfer does not complete after about an election timeout, the prior leader aborts the
/// transfer and resumes accepting client requests."
#[test]
fn a_transfer_is_aborted_after_an_election_timeout() {
    let mut net = Net::new(3);
    net.elect(1);
    net.isolate(3);
    assert_eq!(transfer(net.member(1), Some(3)), Ok(3));
    net.ticks(4);
    assert_eq!(net.member(1).raft.propose(command("x")), Err(ProposeError::Busy));
    net.ticks(1);
    assert!(net.leads(1));
    net.member(1).propose("x");
    net.settle();
    assert_eq!(net.member(2).status().last, net.member(1).status().last);
}

/// In a healthy group a transfer needs no timeout: one round trip for the log and one for the election.
#[test]
fn a_transfer_completes_without_a_tick() {
    for to in [Some(3), None] {
        let mut net = Net::new(3);
        net.elect(1);
        net.member(1).propose("x");
        let transferee = transfer(net.member(1), to).expect("a voter");
        net.settle();
        assert_eq!(net.leaders(), [(n(transferee), 2)]);
        assert_eq!(net.member(1).status().leader, Some(n(transferee)));
        assert!(to.is_none_or(|to| to == transferee));
    }
}

#[test]
fn a_transfer_needs_a_leader_and_an_eligible_voter() {
    let mut leader = Member::lone_leader(1, 2, &[]);
    assert_eq!(transfer(&mut leader, Some(4)), Err(TransferError::NoTransferee));
    assert_eq!(transfer(&mut leader, Some(1)), Ok(1), "it leads already");
    assert!(!leader.raft.is_transferring());
    assert_eq!(
        transfer(&mut leader, None),
        Err(TransferError::NoTransferee),
        "no follower has acknowledged anything"
    );
    let mut follower = Member::lone(1, 2, &[]);
    follower.step(n(2), heartbeat(2, 0, 1));
    assert_eq!(transfer(&mut follower, Some(1)), Err(TransferError::NotLeader { leader: Some(n(2)) }));
}

/// A TimeoutNow from another term, or not from the leader, starts no election.
#[test]
fn only_the_current_leader_may_send_timeout_now() {
    for (from, term) in [(2, 3), (2, 5), (3, 4)] {
        let mut member = Member::lone(1, 4, &[]);
        member.step(n(2), heartbeat(4, 0, 1));
        member.step(n(from), Message::TimeoutNow { term });
        assert_eq!(member.status().role, Role::Follower, "n{from} of term {term}");
    }
    let mut leader = Member::lone_leader(1, 2, &[]);
    leader.step(n(2), Message::TimeoutNow { term: 2 });
    assert_eq!((leader.status().role, leader.status().term), (Role::Leader, 2));
    let mut config = config(1, 3);
    config.bootstrap = Membership::default().into();
    let mut unconfigured = Member::lone_with(config, 4, &[]);
    unconfigured.step(n(2), Message::TimeoutNow { term: 4 });
    assert_eq!(unconfigured.status().role, Role::Follower, "it is not a voter");
}

/// n3 replied recently and would win the tie with n2 by its larger id, but its connection has closed.
#[test]
fn a_disconnected_follower_is_not_chosen_as_transferee() {
    let mut net = Net::new(3);
    net.elect(1);
    net.member(1).raft.leader_unreachable(n(3));
    assert_eq!(transfer(net.member(1), None), Ok(2));
}

/// Proposals are refused during a transfer, so repeated transfers to a dead node would block all writes.
#[test]
fn a_transfer_to_an_unresponsive_follower_is_refused() {
    let mut net = Net::new(3);
    net.elect(1);
    net.isolate(3);
    net.ticks(6);
    assert_eq!(transfer(net.member(1), Some(3)), Err(TransferError::NoTransferee));
    assert_eq!(transfer(net.member(1), Some(2)), Ok(2));
}
