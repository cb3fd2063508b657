//! §5.3: the leader's side of replication.

use ordeal_node::raft::{Config, Index, LogId, Message, Payload, ProposeError, Role, Term};

use crate::disk::Disk;
use crate::member::{Member, config, id, n};
use crate::messages::{append, appends, conflict, heartbeat, heartbeat_reply, matched, rounds};
use crate::net::Net;

/// A leader of three in term 2, with the log `terms` plus a no-op that both followers have acknowledged.
pub fn leader_with_log(terms: &[Term], tune: impl Fn(&mut Config)) -> Member {
    let mut config = config(1, 3);
    tune(&mut config);
    let mut member = Member::lone_with(config, 1, terms);
    member.campaign();
    member.grant_votes();
    let last = member.status().last.index;
    member.step(n(2), matched(2, last));
    member.step(n(3), matched(2, last));
    member.take_sent();
    member
}

/// §8: "each leader commits a blank no-op entry into the log at the start of its term"; Figure 2:
/// "nextIndex[] initialized to leader last log index + 1", so the first request asks about the entry before
/// the no-op.
#[test]
fn a_leader_starts_its_term_with_a_no_op() {
    let mut member = Member::lone(1, 4, &[1, 4]);
    member.campaign();
    member.grant_votes();
    let noop = ordeal_node::raft::Entry { id: id(3, 5), payload: Payload::Noop };
    let request = append(5, id(2, 4), vec![noop], 0);
    let sent = member.take_sent();
    assert!(sent.contains(&(n(2), request.clone())) && sent.contains(&(n(3), request)), "{sent:?}");
}

/// Figure 2, "Volatile state on leaders (Reinitialized after election)". Match indexes from an earlier term
/// are void, because another leader may have truncated the followers' logs since.
#[test]
fn follower_progress_is_reset_in_each_term() {
    let mut leader = leader_with_log(&[], |_| {});
    leader.propose("a");
    leader.persist_all();
    leader.step(n(2), matched(2, 2));
    assert_eq!(leader.status().commit, 2);
    leader.step(n(3), heartbeat(3, 0, 1));
    leader.take_sent();
    leader.campaign();
    leader.grant_votes();
    assert_eq!((leader.status().role, leader.status().last), (Role::Leader, id(3, 4)));
    assert_eq!(appends(&leader.take_sent()), [(2, id(2, 2), vec![3]), (3, id(2, 2), vec![3])]);
    leader.tick();
    let heartbeats = leader.take_sent();
    assert!(
        heartbeats.iter().all(|(_, message)| matches!(message, Message::Heartbeat { commit: 0, .. })),
        "{heartbeats:?}"
    );
    leader.step(n(2), matched(2, 3)); // from the earlier term
    assert_eq!(leader.status().commit, 2);
    leader.step(n(2), matched(4, 3));
    assert_eq!(leader.status().commit, 3);
}

/// §5.3: "The leader appends the command to its log as a new entry, then issues AppendEntries RPCs in
/// parallel to each of the other servers". It does not wait for its own write (thesis §10.2.1).
#[test]
fn entries_are_sent_before_the_leaders_write_completes() {
    let mut leader = leader_with_log(&[], |_| {});
    leader.propose("a");
    assert_eq!(appends(&leader.take_sent()), [(2, id(1, 2), vec![2]), (3, id(1, 2), vec![2])]);
    assert_eq!(leader.pending.len(), 1);
}

/// Proposals that arrive before one `Ready` share a request. The leader never waits to fill a batch.
#[test]
fn pending_proposals_are_batched() {
    let mut leader = leader_with_log(&[], |_| {});
    for text in ["a", "b", "c"] {
        leader.raft.propose(crate::member::command(text)).expect("the leader has capacity");
    }
    leader.turn();
    assert_eq!(appends(&leader.take_sent()), [(2, id(1, 2), vec![2, 3, 4]), (3, id(1, 2), vec![2, 3, 4])]);
}

/// A follower rejects proposals and names the leader.
#[test]
fn only_the_leader_accepts_proposals() {
    let mut member = Member::lone(1, 1, &[]);
    let refused = |leader| Err(ProposeError::NotLeader { leader });
    assert_eq!(member.raft.propose(crate::member::command("a")), refused(None));
    member.step(n(3), crate::messages::heartbeat(1, 0, 1));
    assert_eq!(member.raft.propose(crate::member::command("a")), refused(Some(n(3))));
    assert_eq!(member.raft.read(1), Err(ProposeError::NotLeader { leader: Some(n(3)) }));
}

/// A follower with an unknown match index gets one request at a time. One that is replicating gets a full
/// window.
#[test]
fn probe_one_at_a_time_then_pipeline() {
    let mut leader = leader_with_log(&[], |config| {
        config.inflight_max = 3;
        config.append_bytes_max = 0; // one entry per request
    });
    for _ in 0..5 {
        leader.propose("x");
    }
    let appends_to_n2 = |leader: &mut Member| -> Vec<Vec<Index>> {
        let sent = appends(&leader.take_sent());
        sent.into_iter().filter(|(to, _, _)| *to == 2).map(|(_, _, entries)| entries).collect()
    };
    assert_eq!(appends_to_n2(&mut leader), [[2], [3], [4]]);
    leader.step(n(2), matched(2, 3));
    assert_eq!(appends_to_n2(&mut leader), [[5], [6]]);
    leader.step(n(2), conflict(2, 4, id(3, 2)));
    assert_eq!(appends_to_n2(&mut leader), [[4]]);
    leader.propose("y");
    assert_eq!(appends_to_n2(&mut leader), [[0; 0]; 0]);
    leader.step(n(2), matched(2, 4));
    assert_eq!(appends_to_n2(&mut leader), [[5], [6], [7]]);
}

/// E12: the byte limit shortens a request at its tail, and never skips entries.
#[test]
fn requests_are_bounded_in_bytes_and_contiguous() {
    let mut leader = leader_with_log(&[], |config| config.append_bytes_max = 100);
    for _ in 0..5 {
        leader.raft.propose(crate::member::command("0123456789")).expect("the leader has capacity");
    }
    leader.turn();
    let sent: Vec<_> = appends(&leader.take_sent()).into_iter().filter(|(to, _, _)| *to == 2).collect();
    assert_eq!(
        sent,
        [(2, id(1, 2), vec![2, 3]), (2, id(3, 2), vec![4, 5]), (2, id(5, 2), vec![6])],
        "42 bytes each"
    );
}

/// Figure 2, Leaders: "If AppendEntries fails because of log inconsistency: decrement nextIndex and retry".
/// We backtrack a term at a time.
#[test]
fn a_conflict_skips_all_entries_of_impossible_terms() {
    // Each case has the follower's conflict hint and the previous entry of the leader's next request.
    let log: &[Term] = &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
    for (hint, previous) in [
        (id(9, 6), id(9, 6)),
        (id(6, 4), id(5, 4)),
        (id(10, 3), id(3, 1)), // ten entries, the last of term 3
        (id(2, 1), id(2, 1)),
        (LogId::ZERO, LogId::ZERO),
        (id(5, 5), id(5, 4)),
    ] {
        let mut member = Member::lone(1, 6, log);
        member.campaign();
        member.grant_votes();
        member.take_sent();
        member.step(n(2), conflict(7, 10, hint));
        let sent = appends(&member.take_sent());
        assert_eq!(sent.len(), 1);
        assert_eq!((sent[0].0, sent[0].1), (2, previous), "hint {hint}");
    }
}

/// Figure 7: "When the leader at the top comes to power, it is possible that any of scenarios (a–f) could
/// occur in follower logs."
#[test]
fn figure_7_every_follower_converges_on_the_leaders_log() {
    let leader: &[Term] = &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
    let followers: [(&str, &[Term]); 6] = [
        ("a", &[1, 1, 1, 4, 4, 5, 5, 6, 6]),
        ("b", &[1, 1, 1, 4]),
        ("c", &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6]),
        ("d", &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7]),
        ("e", &[1, 1, 1, 4, 4, 4, 4]),
        ("f", &[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3]),
    ];
    for (name, log) in followers {
        // The third member grants the vote that (c) and (d) would deny.
        let mut net = Net::with_logs(&[(7, leader), (7, log), (7, &[])]);
        net.elect(1);
        net.ticks(3);
        let expected = net.member(1).view.entries.clone();
        assert_eq!(expected.len(), 11);
        for follower in [2, 3] {
            assert_eq!(net.member(follower).disk.entries, expected, "follower ({name})");
        }
        let requests = net
            .delivered
            .iter()
            .filter(|packet| packet.to == n(2) && matches!(packet.message, Message::AppendEntries { .. }));
        assert!(requests.count() <= 4, "({name}) took too many requests");
    }
}

/// §5.3: "The leader retries AppendEntries RPCs indefinitely". An unacknowledged request is resent once the
/// follower is known to be alive.
#[test]
fn a_lost_request_is_sent_again() {
    for pipelined in [true, false] {
        let mut leader = leader_with_log(&[], |_| {});
        leader.propose("a");
        if !pipelined {
            leader.step(n(2), conflict(2, 1, LogId::ZERO)); // switches to probing
            leader.step(n(2), matched(2, 1));
            leader.step(n(2), conflict(2, 1, LogId::ZERO));
        }
        leader.take_sent();
        let ticks = (1..=6).find(|_| {
            leader.tick();
            let round = rounds(&leader.take_sent(), 2)[0];
            leader.step(n(2), heartbeat_reply(2, round));
            appends(&leader.take_sent()).iter().any(|(to, previous, _)| (*to, *previous) == (2, id(1, 2)))
        });
        assert_eq!(ticks, Some(5), "after an election timeout without an answer");
    }
}

#[test]
fn entries_are_not_resent_to_an_unresponsive_follower() {
    let mut leader = leader_with_log(&[], |_| {});
    leader.propose("a");
    leader.persist_all();
    leader.take_sent();
    for _ in 0..50 {
        leader.tick();
        let sent = leader.take_sent();
        assert_eq!(appends(&sent), []);
        leader.step(n(3), heartbeat_reply(2, rounds(&sent, 3)[0]));
        leader.step(n(3), matched(2, 2));
    }
}

/// The match index comes from the answered request and only grows. Replies from other terms or beyond our log
/// are ignored.
#[test]
fn the_match_index_comes_from_the_reply() {
    let mut leader = leader_with_log(&[], |_| {});
    for _ in 0..3 {
        leader.propose("x");
    }
    leader.persist_all();
    for (message, commit) in [
        (matched(1, 4), 1),
        (matched(2, 99), 1),
        (matched(2, 2), 2),
        (matched(2, 1), 2),
        (matched(2, 3), 3),
        (matched(2, 2), 3),
    ] {
        leader.step(n(2), message.clone());
        assert_eq!(leader.status().commit, commit, "{message:?}");
    }
}

/// E7 on the leader's side: a late conflict does not move the next index below the match index.
#[test]
fn a_stale_conflict_is_ignored() {
    let mut leader = leader_with_log(&[], |_| {});
    leader.propose("a");
    leader.step(n(2), matched(2, 2));
    leader.take_sent();
    leader.step(n(2), conflict(2, 0, LogId::ZERO));
    leader.step(n(2), conflict(2, 2, id(1, 1)));
    assert_eq!(appends(&leader.take_sent()), []);
    leader.propose("b");
    let sent = appends(&leader.take_sent());
    assert!(sent.contains(&(2, id(2, 2), vec![3])), "{sent:?}");
}

/// A follower can lose acknowledged entries: in a power failure with syncs disabled, or when its last WAL
/// frame is corrupt and looks like a torn write.
#[test]
fn a_follower_that_lost_acknowledged_entries_receives_them_again() {
    let mut net = Net::new(3);
    net.elect(1);
    net.member(1).propose("a");
    net.settle();
    let config = net.member(2).config.clone();
    *net.member(2) = Member::new(config, Disk::default());
    net.member(1).propose("b");
    net.ticks(20);
    let [one, two] = [1, 2].map(|node| net.member(node).machine);
    assert_eq!((one.last, two), (id(3, 1), one));
}

/// A late conflict can look like such a loss. It costs one round trip, and a duplicate of it costs nothing.
#[test]
fn a_late_conflict_rewinds_a_follower_once() {
    let mut leader = leader_with_log(&[], |_| {});
    leader.propose("a");
    leader.step(n(2), matched(2, 2));
    leader.propose("b");
    leader.take_sent();
    leader.raft.peer_reachable(n(2));
    leader.turn();
    assert_eq!(appends(&leader.take_sent()), [(2, id(2, 2), vec![3])]);
    let late = conflict(2, 2, id(1, 2));
    leader.step(n(2), late.clone());
    assert_eq!(appends(&leader.take_sent()), [(2, id(1, 2), vec![2, 3])]);
    leader.step(n(2), late.clone());
    assert_eq!(appends(&leader.take_sent()), []);
    leader.step(n(2), matched(2, 3));
    leader.step(n(2), late);
    assert_eq!((appends(&leader.take_sent()), leader.raft.followers()[0].1.match_index), (vec![], 3));
}

/// Figure 2, heartbeats: "repeat during idle periods to prevent election timeouts", never with a commit index
/// beyond what the follower holds.
#[test]
fn a_heartbeats_commit_index_is_capped_at_the_match_index() {
    let mut leader = leader_with_log(&[], |_| {});
    leader.propose("a");
    leader.persist_all();
    leader.step(n(2), matched(2, 2));
    assert_eq!(leader.status().commit, 2);
    leader.take_sent();
    leader.tick();
    let commits: Vec<(u32, Index)> = leader
        .take_sent()
        .iter()
        .map(|(to, message)| match message {
            Message::Heartbeat { commit, .. } => (to.0, *commit),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(commits, [(2, 2), (3, 1)]);
}
