//! Flow control and round-trip counts: slow followers, full windows and divergent logs.

use ordeal_node::raft::{AppendResult, Index, Message, ProposeError, Term};

use crate::member::{Member, command, n};
use crate::messages::{appends, conflict, heartbeat_reply, matched, rounds};
use crate::net::Net;
use crate::paper_replication::leader_with_log;

/// Uncommitted entries are limited in bytes, including a per-entry overhead.
#[test]
fn proposals_beyond_the_limit_are_busy() {
    let mut leader = leader_with_log(&[], |config| config.uncommitted_bytes_max = 100);
    leader.propose("0123456789");
    leader.propose("0123456789");
    leader.propose("0123456789"); // 84 bytes were waiting before this one, 126 after it
    assert_eq!(leader.raft.propose(command("x")), Err(ProposeError::Busy));
    leader.persist_all();
    leader.step(n(2), matched(2, 2));
    leader.propose("x");
}

/// A slow follower delays no other, and its window stays bounded.
#[test]
fn a_slow_follower_does_not_delay_commits() {
    let mut leader = leader_with_log(&[], |config| config.inflight_max = 4);
    for index in 2..100 {
        leader.propose("x");
        leader.persist_all();
        leader.step(n(3), matched(2, index));
    }
    assert_eq!(leader.status().commit, 99);
    assert_eq!(appends_to_n2(&mut leader).len(), 4);
}

/// The entry indexes of each AppendEntries request sent to n2.
fn appends_to_n2(leader: &mut Member) -> Vec<Vec<Index>> {
    let sent = appends(&leader.take_sent());
    sent.into_iter().filter(|(to, _, _)| *to == 2).map(|(_, _, entries)| entries).collect()
}

/// A leader that is elected before all its connections are up, or whose connection was reset, retransmits
/// without waiting for an election timeout.
#[test]
fn in_flight_entries_are_resent_on_reconnect() {
    let mut leader = leader_with_log(&[], |_| {});
    leader.propose("x");
    leader.propose("x");
    assert_eq!(appends_to_n2(&mut leader), [[2], [3]], "these requests are lost");
    for attempt in 0..2 {
        leader.raft.peer_reachable(n(2));
        leader.turn();
        assert_eq!(appends_to_n2(&mut leader), [[2, 3]], "resent, attempt {attempt}");
    }
    leader.step(n(2), matched(2, 3));
    leader.raft.peer_reachable(n(2));
    leader.turn();
    assert_eq!(appends_to_n2(&mut leader), [[0; 0]; 0], "nothing is in flight");
}

/// Here an entry takes 42 bytes, a request holds two entries and the window is 200 bytes.
#[test]
fn the_window_is_bounded_in_bytes() {
    let mut leader = leader_with_log(&[], |config| {
        config.append_bytes_max = 100;
        config.inflight_bytes_max = 200;
    });
    (0..20).for_each(|_| {
        leader.raft.propose(command("0123456789")).expect("the leader has capacity");
    });
    leader.turn();
    assert_eq!(
        appends_to_n2(&mut leader),
        [vec![2, 3], vec![4, 5], vec![6]],
        "168 bytes, then one entry that overshoots the window"
    );
    leader.step(n(2), matched(2, 2));
    assert_eq!(appends_to_n2(&mut leader), [[0; 0]; 0], "a partly acknowledged request frees no space");
    leader.step(n(2), matched(2, 3));
    assert_eq!(
        appends_to_n2(&mut leader),
        [[7], [8]],
        "requests fill the free space, with at least one entry each"
    );
    leader.step(n(2), matched(2, 8));
    assert_eq!(appends_to_n2(&mut leader), [vec![9, 10], vec![11, 12], vec![13]]);
}

/// An entry that is larger than the whole window is sent on its own.
#[test]
fn a_large_entry_goes_through_a_small_window() {
    let mut leader = leader_with_log(&[], |config| config.inflight_bytes_max = 10);
    leader.propose("longer than the window");
    leader.propose("b");
    assert_eq!(appends_to_n2(&mut leader), [[2]]);
    leader.step(n(2), matched(2, 2));
    assert_eq!(appends_to_n2(&mut leader), [[3]]);
}

/// While a live follower's disk is stalled, the data in flight to it stays within the window. Afterwards it
/// receives everything that it missed.
#[test]
fn a_follower_with_a_stalled_disk_is_not_flooded() {
    let mut leader = leader_with_log(&[], |config| config.inflight_bytes_max = 200);
    let mut sent = 0;
    for index in 2..200 {
        leader.propose("0123456789");
        leader.persist_all();
        leader.step(n(3), matched(2, index));
        leader.tick();
        let messages = leader.take_sent();
        sent += appends(&messages).iter().filter(|(to, _, _)| *to == 2).count();
        rounds(&messages, 2).iter().for_each(|round| leader.step(n(2), heartbeat_reply(2, *round)));
        sent += appends_to_n2(&mut leader).len();
    }
    assert!(sent <= 5 + 200 / 5, "one window, plus one retry per election timeout: {sent}");
    leader.step(n(2), matched(2, 2));
    let missing: Vec<Index> = appends_to_n2(&mut leader).concat();
    assert_eq!(missing.first(), Some(&3));
}

/// A conflict invalidates all requests in flight.
#[test]
fn a_conflict_empties_the_window() {
    let mut leader = leader_with_log(&[], |config| config.inflight_bytes_max = 50);
    leader.propose("0123456789");
    leader.propose("0123456789");
    assert_eq!(appends_to_n2(&mut leader), [vec![2], vec![3]], "42 bytes, and one entry more");
    leader.step(n(2), conflict(2, 2, crate::member::id(1, 2)));
    assert_eq!(appends_to_n2(&mut leader), [[2, 3]]);
    leader.step(n(2), matched(2, 3));
    leader.propose("0123456789");
    assert_eq!(appends_to_n2(&mut leader), [[4]]);
}

/// Logs with 10 common entries and 10,000 divergent ones, spread over `terms` terms on each side.
fn divergent(terms: u64) -> Net {
    let log = |first: Term| -> Vec<Term> {
        let differing = (0..10_000).map(|number| first + 2 * (number * terms / 10_000));
        [1; 10].into_iter().chain(differing).collect()
    };
    Net::with_logs(&[(2 * terms + 2, &log(3)), (2 * terms + 2, &log(2)), (2 * terms + 2, &[])])
}

/// End of §5.3: "one AppendEntries RPC will be required for each term with conflicting entries, rather than
/// one RPC per entry". Ten thousand divergent entries take at most (terms + 2) round trips.
#[test]
fn divergent_logs_take_one_round_trip_per_term() {
    for terms in [1, 4, 50, 500] {
        let mut net = divergent(terms);
        net.elect(1);
        net.ticks(3);
        let expected = net.member(1).disk.entries.clone();
        assert_eq!(net.member(2).disk.entries, expected);
        let replies = net.delivered.iter().filter(|packet| packet.from == n(2)).filter_map(|packet| {
            match &packet.message {
                Message::AppendEntriesReply { result, .. } => Some(*result),
                Message::AppendEntries { .. }
                | Message::RequestVote { .. }
                | Message::RequestVoteReply { .. }
                | Message::Heartbeat { .. }
                | Message::HeartbeatReply { .. }
                | Message::InstallSnapshot { .. }
                | Message::TimeoutNow { .. }
                | Message::InstallSnapshotReply { .. }
                | Message::ReadIndex { .. }
                | Message::ReadIndexReply { .. }
                | Message::Fetch { .. }
                | Message::Fetched { .. } => None,
            }
        });
        let refusals =
            replies.take_while(|result| matches!(result, AppendResult::Conflict { .. })).count() as u64;
        let round_trips = refusals + 1;
        assert!(round_trips <= terms + 2, "{round_trips} round trips for {terms} terms");
    }
}
