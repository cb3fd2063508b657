//! Repair of corrupt entries, by the rules in `raft/repair.rs` (CTRL, FAST '18).

use std::collections::BTreeSet;

use ordeal_node::raft::{
    Config, Entry, Event, HardState, Index, LogId, Message, Payload, ProposeError, Role, Term,
};

use crate::disk::Disk;
use crate::member::{Machine, Member, Sent, config, entries, entry, id, n, voters};
use crate::messages::{
    append, appends, chunk, chunk_reply, conflict, heartbeat, heartbeat_reply, matched, pre_vote, vote,
    vote_reply,
};
use crate::net::Net;

/// A member with a log of the given terms, in which the entries at `lost` are corrupt.
fn damaged_with(config: Config, term: Term, terms: &[Term], lost: &[Index]) -> Member {
    let hard_state = HardState { term, vote: None };
    let lost = lost.iter().copied().collect();
    Member::new(config, Disk { hard_state, entries: entries(terms), lost, ..Disk::default() })
}

fn damaged(term: Term, terms: &[Term], lost: &[Index]) -> Member {
    damaged_with(config(1, 3), term, terms, lost)
}

/// A leader that was elected despite corrupt entries.
fn damaged_leader(term: Term, terms: &[Term], lost: &[Index]) -> Member {
    let mut member = damaged(term - 1, terms, lost);
    let timeout_ticks = 4 * member.config.election_ticks;
    (0..timeout_ticks).for_each(|_| {
        if member.status().role == Role::Follower {
            member.tick();
        }
    });
    member.grant_votes();
    assert_eq!((member.status().role, member.status().term), (Role::Leader, term));
    member.take_sent();
    member
}

fn fetch(term: Term, ids: &[LogId]) -> Message {
    Message::Fetch { term, ids: ids.to_vec(), state: None }
}

fn fetched(term: Term, entries: &[Entry], absent: &[LogId]) -> Message {
    Message::Fetched { term, entries: entries.to_vec(), absent: absent.to_vec(), covered: None }
}

/// The recipient and indexes of each Fetch request.
fn fetch_requests(sent: &[Sent]) -> Vec<(u32, Vec<Index>)> {
    let fetch_requests = sent.iter().filter_map(|(to, message)| match message {
        Message::Fetch { ids, .. } => Some((to.0, ids.iter().map(|id| id.index).collect())),
        Message::Fetched { .. }
        | Message::RequestVote { .. }
        | Message::RequestVoteReply { .. }
        | Message::AppendEntries { .. }
        | Message::AppendEntriesReply { .. }
        | Message::Heartbeat { .. }
        | Message::HeartbeatReply { .. }
        | Message::InstallSnapshot { .. }
        | Message::InstallSnapshotReply { .. }
        | Message::TimeoutNow { .. }
        | Message::ReadIndex { .. }
        | Message::ReadIndexReply { .. } => None,
    });
    fetch_requests.collect()
}

/// Rule 2: a follower acknowledges only the intact prefix of its log.
#[test]
fn acknowledgements_stop_before_a_lost_entry() {
    let mut member = damaged(1, &[1, 1, 1, 1], &[3]);
    member.step(n(2), append(2, id(4, 1), vec![entry(5, 2)], 0));
    assert_eq!(member.flush(), [(n(2), matched(2, 2))]);
    assert_eq!(member.status().last, id(5, 2), "new entries are still appended");
    member.step(n(2), append(2, id(1, 1), vec![entry(2, 1)], 0));
    assert_eq!(member.flush(), [(n(2), matched(2, 2))]);
}

/// Rule 1: "prevLogIndex whose term matches prevLogTerm" (§5.3) needs only the entry's id, which survives.
#[test]
fn the_consistency_check_passes_at_a_lost_entry() {
    let mut member = damaged(1, &[1, 1, 1], &[3]);
    member.step(n(2), append(2, id(3, 1), vec![], 0));
    assert_eq!(member.flush(), [(n(2), matched(2, 2))]);
    member.step(n(2), append(2, id(3, 2), vec![], 0));
    assert_eq!(member.flush(), [(n(2), conflict(2, 3, id(3, 1)))]);
}

/// Rule 1: "more up-to-date" (§5.4.1) compares the entries that were stored, readable or not.
#[test]
fn a_lost_entry_counts_in_the_comparison_of_logs() {
    for (last, granted) in [(id(2, 1), false), (id(3, 1), true), (id(4, 1), true)] {
        let mut member = damaged(1, &[1, 1, 1], &[3]);
        member.step(n(2), vote(2, last));
        assert_eq!(member.flush(), [(n(2), vote_reply(2, granted))], "{last}");
    }
}

/// Rule 2: neither a corrupt entry nor any later one is applied, whatever the commit index.
#[test]
fn applying_stops_before_a_lost_entry() {
    let mut member = damaged(1, &[1, 1, 1, 1], &[3]);
    member.step(n(2), heartbeat(1, 4, 1));
    member.flush();
    assert_eq!((member.status().commit, member.status().applied), (4, 2));
}

/// Rule 3.
#[test]
fn append_entries_repairs_lost_entries() {
    let mut member = damaged(1, &[1, 1, 1, 1], &[2, 4]);
    member.step(n(2), append(1, id(1, 1), entries(&[1, 1, 1])[1..].to_vec(), 3));
    let write = &member.pending.front().expect("a write").persist;
    assert_eq!((write.entries.len(), write.repairs.clone()), (0, vec![entry(2, 1)]));
    assert_eq!(member.status().applied, 1, "not before it is durable");
    assert_eq!(member.take_sent(), [], "nothing is acknowledged before it is durable");
    assert_eq!(member.flush(), [(n(2), matched(1, 3))]);
    assert_eq!((member.status().applied, member.status().lost), (3, 1));
    assert_eq!(member.disk.lost, BTreeSet::from([4]));
}

/// On a full disk the repair would block, and so would all later writes.
#[test]
fn repairs_wait_for_free_space() {
    for answer in [append(1, id(1, 1), vec![entry(2, 1)], 0), fetched(1, &[entry(2, 1)], &[])] {
        let mut member = damaged(1, &[1, 1], &[2]);
        member.raft.refuse_entries_beyond(0);
        member.step(n(2), answer.clone());
        assert_eq!((member.pending.len(), member.status().lost), (0, 1));
        member.raft.accept_entries();
        member.step(n(2), answer);
        assert_eq!((member.pending.len(), member.status().lost), (1, 0));
    }
}

/// Rule 3.
#[test]
fn a_conflicting_request_truncates_lost_entries() {
    let mut member = damaged(1, &[1, 1, 1, 1], &[3, 4]);
    member.step(n(2), append(2, id(2, 1), vec![entry(3, 2)], 0));
    assert_eq!(member.flush(), [(n(2), matched(2, 3))]);
    assert_eq!((member.terms(), member.status().lost), (vec![1, 1, 2], 0));
    assert_eq!(member.disk.lost, BTreeSet::new());
}

/// Every heartbeat interval, all peers are asked for the earliest lost entries, up to the limit of one
/// request.
#[test]
fn the_earliest_lost_entries_are_fetched_from_all_peers() {
    let lost: Vec<Index> = (2..=400).collect();
    let mut member =
        damaged_with(Config { heartbeat_ticks: 2, election_ticks: 6, ..config(1, 3) }, 1, &[1; 500], &lost);
    member.tick();
    assert_eq!(fetch_requests(&member.take_sent()), []);
    member.tick();
    let first: Vec<Index> = (2..=257).collect();
    assert_eq!(fetch_requests(&member.take_sent()), [(2, first.clone()), (3, first)]);
}

/// Any member replies, in any role or term. Entries that it has lost or compacted are not reported as absent.
#[test]
fn a_fetch_reply_lists_intact_and_absent_entries() {
    let mut member = damaged(7, &[1, 1, 2, 2], &[4]);
    let ids = [id(2, 1), id(3, 1), id(3, 2), id(4, 2), id(5, 2)];
    member.step(n(2), fetch(3, &ids));
    let answer = fetched(7, &[entry(2, 1), entry(3, 2)], &[id(3, 1), id(5, 2)]);
    assert_eq!(member.flush(), [(n(2), answer)]);

    let mut member = Member::lone_with(Config { trailing_entries: 0, ..config(1, 3) }, 1, &[1, 1, 1]);
    member.step(n(3), heartbeat(1, 2, 1));
    member.flush();
    member.compact();
    member.flush();
    member.step(n(2), fetch(1, &[id(1, 1), id(2, 1), id(3, 1)]));
    let (entries, absent) = (vec![entry(3, 1)], vec![]);
    let covered = Some((id(2, 1), voters(3).into()));
    assert_eq!(member.flush(), [(n(2), Message::Fetched { term: 1, entries, absent, covered })]);
}

/// Rule 6 depends on this: a member that reports an entry as absent can never return to an earlier term.
#[test]
fn a_fetch_reply_waits_for_its_term_to_be_durable() {
    let mut member = Member::lone(1, 1, &[1]);
    member.step(n(2), heartbeat(5, 0, 1));
    member.take_sent();
    member.step(n(2), fetch(5, &[id(2, 1)]));
    assert_eq!(member.take_sent(), []);
    assert_eq!(member.flush().last(), Some(&(n(2), fetched(5, &[], &[id(2, 1)]))));
}

/// A reply has the same byte limit as AppendEntries.
#[test]
fn a_fetch_reply_is_bounded_and_the_rest_is_requested_immediately() {
    let mut member = Member::lone_with(Config { append_bytes_max: 80, ..config(1, 3) }, 1, &[1, 1, 1, 1]);
    member.step(n(2), fetch(1, &[id(1, 1), id(2, 1), id(3, 1)]));
    assert_eq!(member.flush(), [(n(2), fetched(1, &[entry(1, 1), entry(2, 1)], &[]))]);

    let mut member = damaged(1, &[1, 1, 1], &[1, 2, 3]);
    member.step(n(2), fetched(9, &[entry(1, 1), entry(2, 1)], &[]));
    assert_eq!(fetch_requests(&member.take_sent()), [(2, vec![3])]);
}

/// Any intact copy with the right id is valid, whatever the sender's term.
#[test]
fn fetched_entries_are_matched_by_id_and_count_once_durable() {
    let mut member = damaged(3, &[1, 2, 3], &[1, 2]);
    member.step(n(2), heartbeat(3, 3, 1));
    member.flush();
    member.step(n(3), fetched(1, &[entry(2, 1), entry(3, 3), entry(4, 3), entry(1, 1)], &[]));
    assert_eq!((member.status().lost, member.status().applied), (1, 0));
    member.flush();
    assert_eq!((member.status().lost, member.status().applied), (1, 1));
    member.step(n(2), fetched(9, &[entry(2, 2)], &[]));
    member.flush();
    assert_eq!((member.status().lost, member.status().applied, member.status().term), (0, 3, 3));
    assert_eq!(member.disk.lost, BTreeSet::new());
}

#[test]
fn a_pending_repair_does_not_survive_a_truncation() {
    let mut member = damaged(3, &[1, 1, 1], &[2, 3]);
    member.step(n(2), fetched(3, &[entry(3, 1)], &[]));
    member.step(n(2), append(3, id(1, 1), vec![entry(2, 3)], 0));
    member.persist();
    member.persist_all();
    assert_eq!((member.terms(), member.disk.lost.len(), member.status().lost), (vec![1, 3], 0, 0));
    assert_eq!(member.take_sent().last(), Some(&(n(2), matched(3, 2))));
}

/// Rule 2: a follower may lose entries that it has acknowledged, and reports that with Fetch.
#[test]
fn a_leader_resends_acknowledged_entries_that_a_follower_lost() {
    let mut leader = Member::lone_leader(1, 2, &[1, 1, 1]);
    leader.step(n(2), matched(2, 4));
    assert_eq!(leader.status().commit, 4);
    leader.step(n(2), matched(2, 1)); // after the follower's restart
    leader.take_sent();
    leader.step(n(2), fetch(1, &[id(2, 1)])); // in an old term
    assert_eq!(leader.flush(), []);
    leader.step(n(2), fetch(2, &[id(2, 1), id(4, 2)]));
    let sent = leader.flush();
    assert_eq!(appends(&sent), [(2, id(1, 1), vec![2, 3, 4])]);
    leader.step(n(2), fetch(2, &[id(2, 1)]));
    assert_eq!(leader.flush(), [], "the entries are already in flight");
    leader.step(n(2), matched(2, 4));
    assert_eq!((leader.raft.followers()[0].1.match_index, leader.status().commit), (4, 4));
}

/// Rule 3.
#[test]
fn a_leader_that_compacted_the_entry_sends_its_snapshot() {
    let mut leader = Member::lone_with(Config { trailing_entries: 0, ..config(1, 3) }, 1, &[1, 1, 1]);
    leader.campaign();
    leader.grant_votes();
    leader.step(n(2), matched(2, 4));
    leader.compact();
    leader.flush();
    leader.step(n(2), fetch(2, &[id(2, 1)]));
    let sent = leader.flush();
    assert!(
        matches!(&sent[..], [(_, Message::InstallSnapshot { last, .. })] if *last == id(4, 2)),
        "{sent:?}"
    );
}

/// Rule 3: "retain log entries following it" (Figure 13), for they may be acknowledged.
#[test]
fn a_snapshot_repairs_lost_entries_and_keeps_later_ones() {
    let mut member = damaged(2, &[1, 1, 1, 2, 2], &[2, 5]);
    let snapshot = Machine { last: id(3, 1), digest: 5 }.snapshot();
    let text = std::str::from_utf8(snapshot.state()).expect("text");
    member.step(n(2), heartbeat(2, 4, 1));
    member.flush();
    member.step(n(2), chunk(2, id(3, 1), 40, 0, text));
    assert_eq!(member.status().applied, 1, "not before it is durable");
    assert_eq!(member.flush(), [(n(2), chunk_reply(2, id(3, 1), 40, true))]);
    let status = member.status();
    assert_eq!((status.applied, status.commit, status.last, status.lost), (4, 4, id(5, 2), 1));
    assert_eq!((member.terms(), member.disk.lost.clone()), (vec![2, 2], BTreeSet::from([5])));
    assert!(member.events.contains(&Event::Install(snapshot.clone())));
    // A snapshot that covers no lost entry changes nothing.
    member.step(n(2), chunk(2, id(3, 1), 40, 0, text));
    assert_eq!(member.flush(), [(n(2), chunk_reply(2, id(3, 1), 40, true))]);
    // The same state is recovered after a restart.
    member.crash(0, None);
    member.turn();
    assert_eq!((member.status().first, member.status().last, member.status().lost), (4, id(5, 2), 1));
}

/// Rule 4: it campaigns two election timeouts later than the others, and ignores TimeoutNow.
#[test]
fn a_replica_with_lost_entries_campaigns_last() {
    let mut member = damaged(1, &[1, 1], &[2]);
    let wait = member.config.election_ticks;
    (0..3 * wait).for_each(|_| member.tick());
    assert_eq!(member.status().role, Role::Follower);
    (0..wait / 2 + 2).for_each(|_| member.tick());
    assert_eq!(member.status().role, Role::PreCandidate);
    member.step(n(3), pre_vote(2, id(2, 1)));
    assert_eq!(member.status().role, Role::Follower, "it yields regardless of ids");

    let mut member = damaged(1, &[1, 1], &[2]);
    member.step(n(2), heartbeat(1, 0, 1));
    member.step(n(2), Message::TimeoutNow { term: 1 });
    assert_eq!(member.status().role, Role::Follower);
}

/// Rule 5: if a lost entry may be a configuration, the replica does not know who the voters are.
#[test]
fn a_replica_that_may_have_lost_a_configuration_does_not_campaign() {
    let mut member = damaged(1, &[1, 1, 1], &[2]);
    member.disk.lost_may_be_membership = true;
    member.crash(0, None);
    (0..20 * member.config.election_ticks).for_each(|_| member.tick());
    assert_eq!((member.status().role, member.status().term), (Role::Follower, 1));
    member.step(n(2), fetched(1, &[entry(2, 1)], &[]));
    member.campaign();
}

/// Rule 5: a peer that has compacted the entry supplies the configuration in effect after it.
#[test]
fn a_replica_campaigns_once_it_learns_the_configuration() {
    let mut member = damaged(1, &[1, 1, 1], &[2]);
    member.disk.lost_may_be_membership = true;
    member.crash(0, None);
    let covered = |last| {
        let covered = Some((last, voters(3).into()));
        Message::Fetched { term: 1, entries: vec![], absent: vec![], covered }
    };
    let campaigns = |member: &mut Member| {
        (0..20 * member.config.election_ticks).for_each(|_| member.campaign_if_follower());
        member.status().role != Role::Follower
    };
    for elsewhere in [id(1, 1), id(2, 2), id(4, 1)] {
        member.step(n(2), covered(elsewhere));
        assert!(!campaigns(&mut member), "{elsewhere} says nothing about an entry 2@1 of this log");
    }
    member.step(n(2), covered(id(3, 1)));
    assert!(campaigns(&mut member));
    assert_eq!((member.status().commit, member.status().applied), (3, 1));
}

/// It leads only to resolve its lost entries.
#[test]
fn a_leader_with_lost_entries_rejects_proposals_and_reads() {
    let mut leader = damaged_leader(2, &[1, 1, 1], &[2]);
    assert_eq!((leader.status().last, leader.pending.len()), (id(3, 1), 0), "no no-op");
    assert_eq!(leader.raft.propose(crate::member::command("x")), Err(ProposeError::Busy));
    assert_eq!(leader.raft.read(7), Err(ProposeError::Busy));
    leader.step(n(2), matched(2, 3));
    leader.step(n(3), matched(2, 3));
    assert_eq!(leader.status().commit, 0);
}

/// Once all entries are repaired, it appends its no-op like any new leader.
#[test]
fn a_repaired_leader_starts_its_term() {
    let mut leader = damaged_leader(2, &[1, 1, 1], &[2]);
    leader.step(n(2), fetched(1, &[entry(2, 1)], &[]));
    assert_eq!(leader.status().last, id(4, 2));
    leader.step(n(2), matched(2, 4));
    assert_eq!(leader.status().commit, 0, "its own write is pending, and one follower is not a majority");
    leader.flush();
    assert_eq!((leader.status().commit, leader.status().applied), (4, 4));
}

/// Rule 6: this needs reports from a majority, not counting the leader, in the leader's term.
#[test]
fn an_entry_is_discarded_when_a_majority_never_had_it() {
    let absent = |term| fetched(term, &[], &[id(2, 1)]);
    let mut leader = damaged_leader(3, &[1, 1, 2], &[2]);
    leader.step(n(2), absent(3));
    leader.step(n(2), absent(3));
    // from an earlier term: n3 could still acknowledge the entry to the leader of term 2
    leader.step(n(3), absent(2));
    leader.step(n(3), fetched(3, &[], &[id(2, 2), id(3, 2)])); // about other entries
    leader.step(n(1), absent(3));
    leader.step(n(4), absent(3));
    assert_eq!((leader.status().role, leader.status().last), (Role::Leader, id(3, 2)));
    leader.step(n(3), absent(3));
    let status = leader.status();
    assert_eq!((status.role, status.last, status.lost, status.term), (Role::Follower, id(1, 1), 0, 3));
    leader.persist_all();
    assert_eq!((leader.terms(), leader.disk.lost.clone()), (vec![1], BTreeSet::new()));
}

/// An entry that is known to be committed is never discarded, whatever the peers report.
#[test]
fn a_committed_entry_is_never_discarded() {
    let mut leader = damaged(2, &[1, 1, 1], &[2]);
    leader.step(n(2), heartbeat(2, 3, 1));
    leader.flush();
    (0..4 * leader.config.election_ticks).for_each(|_| leader.campaign_if_follower());
    leader.grant_votes();
    assert_eq!(leader.status().role, Role::Leader);
    for other in [2, 3] {
        leader.step(n(other), fetched(3, &[], &[id(2, 1)]));
    }
    assert_eq!((leader.status().role, leader.status().last), (Role::Leader, id(3, 1)));
}

/// A follower that has acknowledged the whole log has no lost entries.
#[test]
fn a_leader_with_lost_entries_transfers_to_an_intact_follower() {
    let mut leader = damaged_leader(2, &[1, 1, 1], &[2]);
    leader.tick();
    let sent = leader.take_sent();
    assert_eq!(fetch_requests(&sent), [(2, vec![2]), (3, vec![2])]);
    leader.step(n(3), matched(2, 3));
    leader.step(n(2), matched(2, 2));
    for _ in 0..2 * leader.config.heartbeat_ticks {
        leader.tick();
    }
    assert!(leader.take_sent().contains(&(n(3), Message::TimeoutNow { term: 2 })));
}

/// It must not block other candidates indefinitely.
#[test]
fn a_leader_that_cannot_repair_steps_down() {
    let mut leader = damaged_leader(2, &[1, 1, 1], &[2]);
    for round in 1..2 * u64::from(leader.config.election_ticks) {
        leader.tick();
        leader.step(n(2), heartbeat_reply(2, round));
        assert_eq!(leader.status().role, Role::Leader);
    }
    leader.tick();
    assert_eq!((leader.status().role, leader.status().last), (Role::Follower, id(3, 1)));
}

fn lose(net: &mut Net, node_id: u32, index: Index) {
    let member = net.member(node_id);
    member.disk.lost.insert(index);
    member.crash(0, None);
}

fn converged(net: &Net) -> bool {
    let machines: Vec<Machine> = net.members.values().map(|member| member.machine).collect();
    machines.iter().all(|machine| *machine == machines[0] && machine.last.index > 0)
}

/// Only the damaged members have these uncommitted entries. n3 cannot win an election, so n1 or n2 must
/// resolve them.
#[test]
fn lost_uncommitted_entries_do_not_block_the_group() {
    let mut net = Net::with_logs(&[(4, &[1, 1, 3]), (4, &[1, 1, 4]), (4, &[1, 1])]);
    lose(&mut net, 1, 3);
    lose(&mut net, 2, 3);
    net.ticks(200);
    assert!(converged(&net));
    assert!(net.members.values().all(|member| member.status().lost == 0));
}

/// Each entry has an intact copy somewhere, so no data is lost.
#[test]
fn members_that_lost_different_entries_repair_each_other() {
    let mut net = Net::with_logs(&[(1, &[1; 4]), (1, &[1; 4]), (1, &[1; 4])]);
    for (node_id, index) in [(1, 2), (2, 3), (3, 4)] {
        lose(&mut net, node_id, index);
    }
    net.ticks(200);
    assert!(converged(&net));
    let kept = |member: &Member| member.disk.entries[..4] == entries(&[1; 4]) && member.disk.lost.is_empty();
    assert!(net.members.values().all(kept));
}

/// An entry that a majority lost may have been committed. The group blocks, and no log is truncated.
#[test]
fn an_entry_that_a_majority_lost_is_never_discarded() {
    let mut net = Net::with_logs(&[(1, &[1, 1]), (1, &[1, 1]), (1, &[1])]);
    lose(&mut net, 1, 2);
    lose(&mut net, 2, 2);
    net.ticks(500);
    assert!(net.members.values().all(|member| member.status().commit == 0));
    assert_eq!(net.member(1).status().last, id(2, 1));
    assert_eq!(net.member(2).status().last, id(2, 1));
}

/// A no-op is repaired like a command.
#[test]
fn a_lost_no_op_is_repaired() {
    let noop = Entry { id: id(2, 1), payload: Payload::Noop };
    let mut member = damaged(1, &[1, 1], &[2]);
    member.disk.entries[1] = noop.clone();
    member.crash(0, None);
    member.step(n(2), fetched(1, std::slice::from_ref(&noop), &[]));
    let write = &member.pending.front().expect("a write").persist;
    assert_eq!(write.repairs, [noop]);
}
