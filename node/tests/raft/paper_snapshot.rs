//! §7: taking and sending snapshots.

use ordeal_node::raft::{Config, Event, HardState, LogId, Message, Persist, Snapshot};

use crate::disk::Disk;
use crate::member::{Machine, Member, config, entries, entry, id, n};
use crate::messages::{
    append, appends, chunk, chunk_reply, heartbeat, heartbeat_reply, matched, rounds, vote,
};
use crate::net::Net;

fn snapshot(last: LogId) -> Snapshot {
    Machine { last, digest: 5 }.snapshot()
}

/// The state of `snapshot()`, as text.
const DATA: &str = "0000000000000000000000000000000000000005";

/// A follower of three in term 3 that has applied `1..=applied` of a log.
fn follower(terms: &[u64], applied: u64, tune: impl Fn(&mut Config)) -> Member {
    let mut config = config(1, 3);
    tune(&mut config);
    let mut member = Member::lone_with(config, 3, terms);
    member.step(n(2), heartbeat(3, applied, 1));
    member.flush();
    member
}

fn next_write(member: &Member) -> &Persist {
    &member.pending.front().expect("a write").persist
}

#[test]
fn the_log_is_compacted_once_the_snapshot_is_durable() {
    let mut member = follower(&[1, 1, 2, 3, 3], 4, |config| config.trailing_entries = 1);
    member.compact();
    assert_eq!((member.status().first, member.status().snapshot), (1, LogId::ZERO));
    let write = next_write(&member);
    assert_eq!((write.first, write.snapshot.as_ref().map(|s| s.last)), (4, Some(id(4, 3))));
    member.persist();
    let status = member.status();
    assert_eq!((status.first, status.snapshot, status.last), (4, id(4, 3), id(5, 3)));
    assert_eq!(member.disk.entries, [entry(4, 3), entry(5, 3)]);
}

/// Compaction keeps up to `trailing_entries` of the entries that the snapshot covers.
#[test]
fn trailing_entries_are_kept() {
    for (trailing, first) in [(0, 5), (2, 3), (4, 1), (9, 1)] {
        let mut member = follower(&[1, 1, 2, 3, 3], 4, |config| config.trailing_entries = trailing);
        member.compact();
        member.flush();
        assert_eq!(member.status().first, first, "{trailing} trailing");
    }
}

#[test]
fn an_older_snapshot_is_ignored() {
    let mut member = follower(&[1, 1, 1], 2, |_| {});
    let old = member.machine.snapshot();
    member.step(n(2), heartbeat(3, 3, 1));
    member.compact();
    member.raft.compact(old.last, old.data.clone());
    member.flush();
    member.raft.compact(old.last, old.data);
    assert_eq!((member.flush().len(), member.status().snapshot), (0, id(3, 1)));
}

/// After a restart, the state machine is restored first, then applies the entries after the snapshot.
#[test]
fn a_restart_installs_the_snapshot_first() {
    for (log, first) in [(&[2, 3][..], 4), (&[], 5)] {
        let start = if log.is_empty() { 5 } else { 3 };
        let log: Vec<_> = log.iter().zip(start..).map(|(&term, index)| entry(index, term)).collect();
        let log = if log.is_empty() { log } else { [log, vec![entry(5, 3)]].concat() };
        let hard_state = HardState { term: 3, vote: None };
        let disk = Disk { hard_state, snapshot: Some(snapshot(id(4, 3))), entries: log, ..Disk::default() };
        let mut member = Member::new(config(1, 3), disk);
        assert_eq!((member.status().commit, member.status().first), (4, first));
        member.step(n(2), append(3, member.status().last, vec![entry(member.status().last.index + 1, 3)], 9));
        member.flush();
        assert!(matches!(member.events[0], Event::Install(_)), "{:?}", member.events);
        assert_eq!(member.machine.last.index, member.status().commit);
    }
}

/// A crash between writing a snapshot and truncating the log leaves an obsolete log, so the write is
/// repeated.
#[test]
fn a_snapshot_that_does_not_match_the_log_is_written_again() {
    for old in [entries(&[1, 1]), entries(&[1, 1, 1, 1, 1])] {
        let hard_state = HardState { term: 3, vote: None };
        let disk = Disk { hard_state, snapshot: Some(snapshot(id(4, 3))), entries: old, ..Disk::default() };
        let mut member = Member::new(config(1, 3), disk);
        member.step(n(2), append(3, id(4, 3), vec![entry(5, 3)], 5));
        member.flush();
        assert_eq!((member.machine.last, member.disk.entries.clone()), (id(5, 3), vec![entry(5, 3)]));
    }
}

/// Figure 13: "reset state machine using snapshot contents". Chunks arrive in order, and the snapshot is
/// installed once it is complete and durable.
#[test]
fn a_snapshot_is_assembled_persisted_and_then_installed() {
    let mut member = follower(&[1], 1, |_| {});
    member.step(n(2), chunk(3, id(9, 3), 40, 0, &DATA[..30]));
    assert_eq!(member.take_sent(), [(n(2), chunk_reply(3, id(9, 3), 30, false))]);
    member.step(n(2), chunk(3, id(9, 3), 40, 30, &DATA[30..]));
    assert_eq!((member.take_sent().len(), member.status().applied), (0, 1), "not before it is durable");
    assert_eq!((member.status().last, member.status().commit), (id(9, 3), 9));
    member.persist_all();
    assert_eq!(member.take_sent(), [(n(2), chunk_reply(3, id(9, 3), 40, true))]);
    assert_eq!(member.events.last(), Some(&Event::Install(snapshot(id(9, 3)))));
    assert_eq!((member.status().applied, member.status().first), (9, 10));
    member.step(n(2), append(3, id(9, 3), vec![entry(10, 3)], 10));
    member.flush();
    assert_eq!(member.machine.last, id(10, 3));
}

/// Covers chunks that are reordered, duplicated, out of bounds, or from another snapshot or leader.
#[test]
fn mismatched_chunks_are_ignored() {
    let last = id(9, 3);
    let mut member = follower(&[1], 1, |_| {});
    for (message, received) in [
        (chunk(3, last, 40, 10, "xxxxx"), Some(0)),
        (chunk(3, last, 40, 0, &DATA[..16]), Some(16)),
        (chunk(3, last, 40, 0, &DATA[..16]), Some(16)),
        (chunk(3, last, 40, 24, &DATA[24..]), Some(16)),
        (chunk(3, last, 40, 39, "xx"), None),
        (chunk(3, last, 4, 39, "xx"), None),
        (chunk(3, id(0, 0), 40, 0, "xx"), None),
        (chunk(3, id(u64::MAX, 3), 40, 0, "xx"), None),
        (chunk(3, id(9, 4), 40, 0, "xx"), None),
        (chunk(3, id(8, 3), 40, 0, "xx"), None),
        (chunk(3, last, 40, 16, &DATA[16..39]), Some(39)),
    ] {
        member.step(n(2), message.clone());
        let answers: Vec<_> = member.take_sent().into_iter().map(|(_, reply)| reply).collect();
        let expected: Vec<_> = received.into_iter().map(|bytes| chunk_reply(3, last, bytes, false)).collect();
        assert_eq!(answers, expected, "{message:?}");
    }
    // A newer snapshot from the same leader discards the earlier chunks, and so does a new leader.
    member.step(n(2), chunk(3, id(10, 3), 40, 0, "y"));
    member.step(n(2), chunk(3, last, 40, 39, "5"));
    assert_eq!(member.take_sent(), [(n(2), chunk_reply(3, id(10, 3), 1, false))]);
    member.step(n(3), chunk(4, id(10, 3), 40, 1, "z"));
    assert_eq!(member.take_sent(), [(n(3), chunk_reply(4, id(10, 3), 0, false))]);
    assert_eq!(member.status().commit, 1);
}

/// E13: after a restart, the transfer starts over.
#[test]
fn a_restart_discards_a_partial_snapshot() {
    let mut member = follower(&[1], 1, |_| {});
    member.step(n(2), chunk(3, id(9, 3), 40, 0, &DATA[..30]));
    member.crash(0, None);
    member.step(n(2), chunk(3, id(9, 3), 40, 30, &DATA[30..]));
    assert_eq!(member.flush(), [(n(2), chunk_reply(3, id(9, 3), 0, false))]);
}

/// Figure 13, step 6: "If existing log entry has same index and term as snapshot's last included entry,
/// retain log entries following it and reply". The state never regresses below the commit index (E11).
#[test]
fn a_snapshot_that_the_log_already_covers_is_not_installed() {
    let mut member = follower(&[1, 1, 2, 3], 2, |_| {});
    for (last, commit) in [(id(1, 1), 2), (id(2, 1), 2), (id(3, 2), 3)] {
        member.step(n(2), chunk(3, last, 40, 0, &DATA[..10]));
        assert_eq!(member.flush(), [(n(2), chunk_reply(3, last, 40, true))], "{last}");
        assert_eq!((member.status().commit, member.terms()), (commit, vec![1, 1, 2, 3]));
    }
    assert!(!member.events.iter().any(|event| matches!(event, Event::Install(_))));
}

/// "Discard the entire log": if the snapshot's last entry conflicts with the log, later entries are truncated
/// too, in memory and on disk.
#[test]
fn a_conflicting_snapshot_replaces_the_whole_log() {
    let mut member = follower(&[1, 2, 2, 2, 2], 1, |_| {});
    member.step(n(2), chunk(3, id(3, 3), 40, 0, DATA));
    let write = next_write(&member);
    assert_eq!((write.truncate_from, write.first, write.entries.len()), (Some(4), 4, 0));
    member.step(n(2), append(3, id(3, 3), vec![entry(4, 3)], 4));
    member.flush();
    assert_eq!((member.disk.entries.clone(), member.machine.last), (vec![entry(4, 3)], id(4, 3)));
}

#[test]
fn a_crash_before_the_snapshot_is_durable_keeps_the_old_state() {
    let mut member = follower(&[1, 2, 2], 2, |_| {});
    member.step(n(2), chunk(3, id(9, 3), 40, 0, DATA));
    member.step(n(2), append(3, id(9, 3), vec![entry(10, 3)], 10));
    member.crash(0, None);
    assert_eq!((member.status().last, member.status().commit), (id(3, 2), 0));
}

/// The election restriction takes a snapshot into account while its write is still pending.
#[test]
fn a_pending_snapshot_counts_in_log_comparisons() {
    let mut member = follower(&[1], 1, |_| {});
    member.step(n(2), chunk(3, id(9, 3), 40, 0, DATA));
    (0..5).for_each(|_| member.tick());
    member.flush();
    member.step(n(3), vote(4, id(8, 3)));
    member.flush();
    assert_eq!(member.vote(), None);
    member.step(n(3), vote(4, id(9, 3)));
    member.flush();
    assert_eq!(member.vote(), Some(n(3)));
}

/// A leader in term 4 whose log starts at index 5, and whose follower n2 has an empty log.
fn leader_with_a_short_log() -> Member {
    leader_retaining(0)
}

/// The same, but it retains up to `catching_up_bytes_max` bytes of log for followers that are catching up.
fn leader_retaining(catching_up_bytes_max: u64) -> Member {
    leader_with(|config| config.catching_up_bytes_max = catching_up_bytes_max)
}

fn leader_with(tune: impl Fn(&mut Config)) -> Member {
    let mut config = config(1, 3);
    (config.trailing_entries, config.chunk_bytes) = (0, 16);
    tune(&mut config);
    let hard_state = HardState { term: 3, vote: None };
    let disk = Disk { hard_state, snapshot: Some(snapshot(id(4, 3))), entries: vec![], ..Disk::default() };
    let mut leader = Member::new(config, disk);
    leader.campaign();
    leader.grant_votes();
    leader.take_sent();
    leader.step(n(2), crate::messages::conflict(4, 4, LogId::ZERO));
    leader
}

fn offsets(member: &mut Member) -> Vec<u64> {
    let sent = member.take_sent();
    let offsets = sent.iter().filter_map(|(to, message)| match message {
        Message::InstallSnapshot { offset, .. } if *to == n(2) => Some(*offset),
        _ => None,
    });
    offsets.collect()
}

/// §7: "the leader must occasionally send snapshots to followers that lag behind". It sends one chunk at a
/// time, then resumes log replication.
#[test]
fn a_lagging_follower_receives_a_snapshot_in_chunks() {
    let mut leader = leader_with_a_short_log();
    let last = id(4, 3);
    assert_eq!(offsets(&mut leader), [0]);
    leader.propose("meanwhile");
    for (received, next) in [(16, vec![16]), (16, vec![]), (32, vec![32]), (0, vec![0]), (32, vec![32])] {
        leader.step(n(2), chunk_reply(4, last, received, false));
        assert_eq!(offsets(&mut leader), next, "{received} received");
    }
    leader.step(n(2), chunk_reply(4, id(3, 3), 40, true)); // another snapshot
    leader.step(n(2), chunk_reply(4, last, 41, false)); // beyond the end
    assert_eq!(leader.take_sent(), []);
    leader.step(n(2), chunk_reply(4, last, 40, true));
    assert_eq!(appends(&leader.take_sent()), [(2, last, vec![5, 6])]);
}

/// A large snapshot is kept only on disk. A lagging follower waits for a new one, of the same or a later
/// state.
#[test]
fn a_snapshot_for_a_follower_is_taken_on_demand() {
    for newer in [false, true] {
        let mut leader = leader_with_a_short_log();
        leader.step(n(2), chunk_reply(4, id(4, 3), 40, true));
        leader.step(n(2), matched(4, 5));
        leader.flush();
        leader.raft.compact(id(5, 4), None);
        leader.flush();
        assert!(!leader.raft.needs_state(), "no follower lags");
        leader.step(n(3), crate::messages::conflict(4, 4, LogId::ZERO));
        assert!(leader.raft.needs_state());
        assert_eq!(leader.take_sent(), []);
        if newer {
            leader.propose("meanwhile");
            leader.flush();
            leader.step(n(2), matched(4, 6));
            leader.turn();
        }
        leader.compact();
        assert!(!leader.raft.needs_state(), "the snapshot is being written");
        let sent = leader.flush();
        let last = leader.machine.last;
        assert_eq!(last.index, if newer { 6 } else { 5 });
        let chunk = |(to, message): &_| matches!(message, Message::InstallSnapshot { last: of, offset: 0, .. } if (*to, *of) == (n(3), last));
        assert!(sent.iter().any(chunk), "{sent:?}");
    }
}

/// Keeping a large snapshot in memory beside the state machine would double the memory use.
#[test]
fn a_large_snapshot_stays_in_memory_only_during_a_transfer() {
    for (held_bytes, is_held) in [(40, true), (39, false)] {
        let mut leader = leader_with(|config| config.held_bytes = held_bytes);
        assert_eq!(leader.raft.needs_state(), !is_held, "a large snapshot is only on disk");
        leader.compact();
        assert_eq!(offsets(&mut leader), [0]);
        leader.tick();
        leader.step(n(2), chunk_reply(4, id(4, 3), 16, false));
        assert_eq!(offsets(&mut leader), [16], "the transfer continues");
        leader.step(n(2), chunk_reply(4, id(4, 3), 40, true));
        leader.tick();
        leader.step(n(3), crate::messages::conflict(4, 4, LogId::ZERO));
        assert_eq!(leader.raft.needs_state(), !is_held);
    }
}

/// Under heavy writes, compacting during a transfer would make the follower need another snapshot,
/// indefinitely. So the leader retains the log for it, unless it is unresponsive or so far behind that a new
/// snapshot is cheaper.
#[test]
fn a_follower_continues_from_the_log_after_a_snapshot() {
    for (bytes_max, silent, uses_log) in
        [(1_000, false, true), (0, false, false), (40, false, false), (1_000, true, false)]
    {
        let mut leader = leader_retaining(bytes_max);
        assert_eq!(offsets(&mut leader), [0]);
        for index in 5..=8 {
            leader.step(n(3), matched(4, index));
            leader.propose("meanwhile");
            leader.flush();
        }
        for _tick in 0..if silent { 6 } else { 0 } {
            leader.tick();
            leader.step(n(3), matched(4, 8));
        }
        leader.compact();
        leader.flush();
        leader.step(n(2), chunk_reply(4, id(4, 3), 40, true));
        let sent = leader.take_sent();
        let first = appends(&sent).first().map(|(to, previous, _)| (*to, *previous));
        assert_eq!(first == Some((2, id(4, 3))), uses_log, "{bytes_max} bytes, silent {silent}: {sent:?}");
    }
}

/// Nor is the log retained for a follower that replies but makes no progress, as its disk may be full.
/// Released entries are deleted from disk even if there are no further writes.
#[test]
fn retained_entries_are_released_when_the_follower_catches_up_or_stalls() {
    for catches_up in [true, false] {
        let mut leader = leader_retaining(1_000);
        leader.step(n(2), chunk_reply(4, id(4, 3), 40, true));
        leader.step(n(3), matched(4, 4));
        for _entry in 6..=8 {
            leader.propose("meanwhile");
        }
        leader.flush();
        leader.step(n(2), matched(4, 8));
        leader.flush();
        leader.compact();
        leader.flush();
        assert_eq!((leader.disk.covered().index, leader.disk.entries.len()), (8, 4), "n3 needs them");
        for _tick in 0..if catches_up { 2 } else { 11 * leader.config.election_ticks } {
            leader.tick();
            leader.step(n(2), matched(4, 8));
            leader.step(n(3), matched(4, if catches_up { 8 } else { 4 }));
        }
        leader.flush();
        assert!(leader.disk.entries.is_empty(), "catches up: {catches_up}");
    }
}

/// A lost chunk is resent once the follower is known to be alive. So is the final one, to learn whether the
/// snapshot was installed.
#[test]
fn a_lost_chunk_is_resent() {
    let mut leader = leader_with_a_short_log();
    leader.step(n(2), chunk_reply(4, id(4, 3), 16, false));
    assert_eq!(offsets(&mut leader), [0, 16]);
    for tick in 1..=5 {
        leader.tick();
        let sent = leader.take_sent();
        leader.step(n(2), heartbeat_reply(4, rounds(&sent, 2)[0]));
        assert_eq!(offsets(&mut leader).len(), usize::from(tick == 5));
    }
}

/// A follower that caught up by other means no longer needs the snapshot.
#[test]
fn a_match_ends_the_transfer() {
    let mut leader = leader_with_a_short_log();
    leader.take_sent();
    leader.step(n(2), matched(4, 3));
    assert_eq!(leader.take_sent(), [], "still before the log");
    leader.step(n(2), matched(4, 4));
    assert_eq!(appends(&leader.take_sent()), [(2, id(4, 3), vec![5])]);
}

/// End to end: a member is partitioned while the others compact, then catches up. The second time it also
/// crashes.
#[test]
fn a_member_catches_up_after_a_long_partition() {
    let mut net = Net::with(3, |config| (config.trailing_entries, config.chunk_bytes) = (3, 16));
    net.elect(1);
    for crash in [false, true] {
        net.isolate(3);
        for number in 0..50 {
            net.member(1).propose(&format!("command {number}"));
            net.settle();
        }
        net.member(1).compact();
        net.ticks(2);
        net.member(2).compact();
        net.settle();
        if crash {
            net.member(3).crash(0, None);
        }
        net.heal();
        net.ticks(20);
        let machines: Vec<_> = net.members.values().map(|member| member.machine).collect();
        assert_eq!(machines, vec![machines[0]; 3]);
        assert!(net.member(3).events.iter().any(|event| matches!(event, Event::Install(_))));
        assert!(net.member(1).status().log_bytes < 100, "the log is bounded");
    }
}

/// A snapshot of unapplied entries is a bug in the driver, so it is an assertion failure.
#[test]
#[should_panic(expected = "ahead of applied")]
fn a_snapshot_ahead_of_applied_panics() {
    let mut member = follower(&[1, 1], 1, |_| {});
    member.raft.compact(id(2, 1), None);
}
