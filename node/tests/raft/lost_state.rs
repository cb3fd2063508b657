//! Recovery from a corrupt snapshot (`raft/repair.rs`).

use ordeal_node::raft::{Event, HardState, LogId, Message, Role};

use crate::disk::Disk;
use crate::member::{Machine, Member, config, entry, id, n};
use crate::messages::{append, appends, chunk, chunk_reply, heartbeat, matched, vote, vote_reply};
use crate::net::Net;

/// One of three voters in term 2, with a corrupt snapshot up to 4@1 and two entries after it.
fn without_state() -> Member {
    let hard_state = HardState { term: 2, vote: None };
    let snapshot = Some(Machine { last: id(4, 1), digest: 5 }.snapshot());
    let entries = vec![entry(5, 2), entry(6, 2)];
    Member::new(
        config(1, 3),
        Disk { hard_state, snapshot, snapshot_damaged: true, entries, ..Disk::default() },
    )
}

fn fetch_state(last: LogId) -> Message {
    Message::Fetch { term: 2, ids: vec![], state: Some(last) }
}

#[test]
fn a_replica_without_state_votes_but_does_not_campaign() {
    let mut member = without_state();
    (0..20 * member.config.election_ticks).for_each(|_| member.tick());
    assert_eq!((member.status().role, member.status().lost), (Role::Follower, 1));
    member.step(n(2), vote(3, id(5, 2)));
    assert_eq!(member.flush(), [(n(2), vote_reply(3, false))], "its log is still as up-to-date as before");
    member.step(n(3), vote(3, id(6, 2)));
    assert_eq!(member.flush(), [(n(3), vote_reply(3, true))]);
}

#[test]
fn a_replica_without_state_fetches_a_snapshot_and_keeps_later_entries() {
    let mut member = without_state();
    member.step(n(2), heartbeat(2, 4, 1));
    member.take_sent();
    (0..member.config.heartbeat_ticks).for_each(|_| member.tick());
    assert_eq!(member.take_sent(), [(n(2), fetch_state(id(4, 1)))]);
    member.step(n(2), append(2, id(6, 2), vec![entry(7, 2)], 6));
    let state = |last| Machine { last, digest: 5 }.snapshot();
    let text = |last| String::from_utf8(state(last).state().to_vec()).expect("text");
    member.step(n(2), chunk(2, id(3, 1), 40, 0, &text(id(3, 1))));
    assert_eq!(member.flush(), [], "it acknowledges nothing and ignores an older snapshot");
    member.step(n(2), chunk(2, id(5, 2), 40, 0, &text(id(5, 2))));
    assert_eq!(member.flush(), [(n(2), chunk_reply(2, id(5, 2), 40, true))]);
    let status = member.status();
    assert_eq!((status.applied, status.last, status.lost), (5, id(6, 2), 0));
    assert!(member.events.contains(&Event::Install(state(id(5, 2)))));
    member.step(n(2), append(2, id(6, 2), vec![], 6));
    assert_eq!(member.flush(), [(n(2), matched(2, 6))]);
}

/// The leader may have been elected by the stateless replica alone, and not know any commit index yet.
#[test]
fn the_leader_takes_a_snapshot_that_covers_the_lost_one() {
    let mut leader = Member::lone_leader(1, 2, &[1, 1, 1]);
    assert_eq!(leader.status().applied, 0);
    leader.step(n(2), fetch_state(id(3, 1)));
    leader.flush();
    assert_eq!(leader.status().applied, 3, "entries in a snapshot are committed");
    assert!(leader.raft.needs_state());
    leader.compact();
    let sent = leader.flush();
    let first = |last| matches!(&sent[..], [(to, Message::InstallSnapshot { last: of, offset: 0, .. })] if (*to, *of) == (n(2), last));
    assert!(first(id(3, 1)), "{sent:?}");
    leader.step(n(2), fetch_state(id(3, 1)));
    assert_eq!(leader.flush(), [], "the snapshot is already in flight");
    leader.step(n(2), chunk_reply(2, id(3, 1), 40, true));
    assert_eq!(appends(&leader.flush()), [(2, id(3, 1), vec![4])]);
}

/// End to end, with another replica down, so that every election and commit needs the damaged one.
#[test]
fn a_corrupt_snapshot_is_replaced_while_another_replica_is_down() {
    let mut net = Net::with(3, |config| (config.trailing_entries, config.chunk_bytes) = (3, 16));
    net.elect(1);
    for number in 0..20 {
        net.member(1).propose(&format!("command {number}"));
        net.settle();
    }
    net.ticks(2);
    net.member(3).compact();
    net.settle();
    net.isolate(2);
    net.member(3).disk.snapshot_damaged = true;
    [1, 3].into_iter().for_each(|node| net.member(node).crash(0, None));
    net.ticks(10 * net.members[&n(1)].config.election_ticks);
    net.member(1).propose("and on");
    net.settle();
    net.ticks(2);
    let [one, three] = [1, 3].map(|node| net.member(node).machine);
    assert_eq!((one, one.last.index), (three, net.member(1).status().last.index));
    assert_eq!(net.member(3).status().lost, 0);
}
