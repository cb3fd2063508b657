//! The guarantees to the driver: batches, tickets and restarts.

use std::collections::BTreeMap;

use ordeal_client::wire::{GroupId, NodeId, ReadLevel, Reply};

use super::rig::{CLIENT, Rig, append, config, keys_of_two_groups, read, started};
use crate::engine::{BatchTicket, EngineError, Input, Output};
use crate::raft::{LogId, Message, Recovered, Snapshot};
use crate::shard::SnapshotError;

const N1: NodeId = NodeId(1);

fn batch_of(outputs: &[Output]) -> (BatchTicket, Vec<GroupId>) {
    let batches: Vec<_> = outputs
        .iter()
        .filter_map(|output| match output {
            Output::Persist(batch) => Some(batch),
            Output::Send { .. }
            | Output::NodeHeartbeat { .. }
            | Output::TakeSnapshot(_)
            | Output::StoreSnapshot(_)
            | Output::RestoreSnapshot(_)
            | Output::Reply { .. }
            | Output::Envelope { .. }
            | Output::Control { .. }
            | Output::Welcome
            | Output::Discard(_)
            | Output::Members(_) => None,
        })
        .collect();
    let [batch] = batches[..] else { panic!("one batch per turn, not {}", batches.len()) };
    (batch.ticket, batch.groups.iter().map(|&(group, _)| group).collect())
}

#[test]
fn one_turn_is_one_batch_for_all_groups() {
    let mut rig = Rig::single(2);
    let keys = keys_of_two_groups();
    let sessions = [0, 1].map(|group| rig.session(N1, &keys[group]));
    let requests =
        [0, 1].map(|group| rig.send_request(N1, CLIENT, append(sessions[group], 1, &keys[group], "x")));
    rig.slow_disks = true;
    let outputs = rig.turn(N1);
    let (ticket, groups) = batch_of(&outputs);
    assert_eq!(groups, [GroupId(1), GroupId(2)]);
    assert_eq!(outputs.len(), 1, "no reply is sent before the write is durable: {outputs:?}");
    rig.engines.get_mut(&N1).expect("a node").handle(Input::Persisted(ticket));
    rig.settle();
    for request in requests {
        assert!(matches!(rig.replies_to(request)[..], [Reply::Written { .. }]));
    }
}

#[test]
fn batches_are_pipelined_and_a_later_one_covers_the_earlier() {
    let mut rig = Rig::single(1);
    let session = rig.session(N1, "a");
    rig.slow_disks = true;
    let mut requests = Vec::new();
    for sequence in 1..=3 {
        requests.push(rig.send_request(N1, CLIENT, append(session, sequence, "a", "x")));
        rig.settle();
    }
    let tickets: Vec<_> = rig.batches.iter().rev().take(3).map(|(_, batch)| batch.ticket).collect();
    assert_eq!([tickets[2].0 + 1, tickets[1].0 + 1], [tickets[1].0, tickets[0].0]);
    let mut persisted = |ticket| {
        rig.engines.get_mut(&N1).expect("a node").handle(Input::Persisted(ticket));
        rig.settle();
        requests.iter().map(|&request| rig.replies_to(request).len()).collect::<Vec<_>>()
    };
    assert_eq!(persisted(tickets[1]), [1, 1, 0]);
    assert_eq!(persisted(tickets[2]), [0, 0, 0], "it is durable already");
    assert_eq!(persisted(tickets[0]), [0, 0, 1]);
}

#[test]
#[should_panic(expected = "batch 99 was never given out")]
fn only_an_issued_batch_can_become_durable() {
    Rig::single(1).engines.get_mut(&N1).expect("a node").handle(Input::Persisted(BatchTicket(99)));
}

/// A message that depends on durable state is not sent until that state is durable.
#[test]
fn a_vote_waits_for_the_disk() {
    let mut rig = Rig::new(3, 1);
    let vote_request = |pre| Message::RequestVote { term: 1, last: LogId::ZERO, pre, is_transfer: false };
    let input = |message| Input::Peer { from: NodeId(2), group: GroupId(1), message };
    rig.engines.get_mut(&N1).expect("a node").handle(input(vote_request(false)));
    let outputs = rig.turn(N1);
    let (ticket, _) = batch_of(&outputs);
    assert_eq!(outputs.len(), 1, "{outputs:?}");
    rig.engines.get_mut(&N1).expect("a node").handle(Input::Persisted(ticket));
    let outputs = rig.turn(N1);
    let granted = |output: &Output| {
        matches!(output, Output::Send { message: Message::RequestVoteReply { granted: true, .. }, .. })
    };
    assert!(outputs.iter().any(granted), "{outputs:?}");
}

#[test]
fn messages_from_self_and_for_unknown_groups_are_ignored() {
    let mut rig = Rig::new(3, 1);
    for (from, group) in [(1, 1), (2, 7), (2, 9)] {
        let message = Message::RequestVote { term: 1, last: LogId::ZERO, pre: false, is_transfer: false };
        let input = Input::Peer { from: NodeId(from), group: GroupId(group), message };
        rig.engines.get_mut(&N1).expect("a node").handle(input);
        assert_eq!(rig.turn(N1), [], "n{from} in g{group}");
    }
}

#[test]
fn a_restart_recovers_data_and_sessions_from_snapshot_and_log() {
    let mut settings = config(1, 1, 1);
    (settings.snapshot_entries, settings.trailing_entries) = (10, 2);
    let mut rig = Rig::new(1, 1);
    rig.engines.insert(N1, started(settings.clone(), BTreeMap::new()));
    rig.elect();
    let session = rig.session(N1, "a");
    let mut last = Vec::new();
    for sequence in 1..=35 {
        last = rig.call(N1, append(session, sequence, "a", "x"));
    }
    let before = rig.engines[&N1].status(0, 0).groups.remove(1);
    assert!(before.snapshot > 30, "three snapshots by now: {before:?}");
    assert!(before.first > 20, "the log before them is compacted: {before:?}");

    rig.engines.insert(N1, started(settings, rig.recovered(N1)));
    rig.elect();
    let after = rig.engines[&N1].status(0, 0).groups.remove(1);
    assert_eq!((after.digest, after.keys, after.sessions), (before.digest, 1, 1));
    assert_eq!(
        rig.call(N1, append(session, 35, "a", "x")),
        last,
        "a retry gets the reply from before the restart"
    );
    let value = rig.call(N1, read("a", ReadLevel::Linearizable));
    assert!(matches!(&value[..], [Reply::Value(Some((value, _)))] if value.len() == 35), "{value:?}");
}

#[test]
fn log_bytes_also_trigger_a_snapshot() {
    let mut settings = config(1, 1, 1);
    settings.snapshot_bytes = 10_000;
    let mut rig = Rig::new(1, 1);
    rig.engines.insert(N1, started(settings, BTreeMap::new()));
    rig.elect();
    let session = rig.session(N1, "a");
    for sequence in 1..=3 {
        rig.call(N1, append(session, sequence, "a", &"x".repeat(4_000)));
    }
    assert!(rig.engines[&N1].status(0, 0).groups[1].snapshot > 0);
}

#[test]
fn a_snapshot_of_another_build_is_an_error() {
    let last = LogId::new(7, 2);
    let membership = std::sync::Arc::new([NodeId(1)].into_iter().collect());
    let snapshot = Some(Snapshot { last, membership, data: Some(9u32.to_le_bytes().to_vec().into()) });
    let newer = BTreeMap::from([(GroupId(1), Recovered { snapshot, ..Recovered::default() })]);
    let error = SnapshotError::Version { found: 9 };
    assert_eq!(started_error(newer), EngineError::Snapshot { group: GroupId(1), last, error: error.into() });
}

fn started_error(recovered: BTreeMap<GroupId, Recovered>) -> EngineError {
    crate::engine::Engine::new(config(1, 1, 1), recovered).expect_err("the snapshot is incompatible")
}

/// A peer that is down is down in every group.
#[test]
fn a_closed_connection_is_a_hint_to_every_group() {
    let mut rig = Rig::new(3, 4);
    (0..100).for_each(|_| rig.tick());
    let leaders = |rig: &Rig, at: u32| -> Vec<Option<NodeId>> {
        rig.engines[&NodeId(at)].status(0, 0).groups.iter().map(|group| group.leader).collect()
    };
    // Of three nodes and four groups one leads at least two.
    let led = |node: u32| leaders(&rig, 1).iter().filter(|leader| **leader == Some(NodeId(node))).count();
    let dead = NodeId((1..=3).max_by_key(|node| led(*node)).expect("three nodes"));
    assert!(led(dead.0) >= 2);
    rig.isolated.insert(dead);
    for (_, engine) in rig.engines.iter_mut().filter(|(id, _)| **id != dead) {
        engine.handle(Input::PeerClosed(dead));
    }
    (0..4).for_each(|_| rig.tick());
    for node in (1..=3).filter(|node| NodeId(*node) != dead) {
        assert!(leaders(&rig, node).iter().all(|leader| leader.is_some_and(|leader| leader != dead)));
    }
}

/// A group without a leader may now have a quorum to elect one.
#[test]
fn a_new_connection_is_a_hint_to_every_group() {
    let mut rig = Rig::new(3, 4);
    for engine in rig.engines.values_mut() {
        (1..=3).for_each(|peer| engine.handle(Input::PeerUp(NodeId(peer))));
    }
    (0..5).for_each(|_| rig.tick());
    for engine in rig.engines.values() {
        assert!(engine.status(0, 0).groups.iter().all(|group| group.leader.is_some()));
    }
}

#[test]
fn a_group_keeps_serving_during_a_snapshot_and_takes_one_at_a_time() {
    let mut settings = config(1, 1, 1);
    (settings.snapshot_entries, settings.trailing_entries) = (10, 2);
    let mut rig = Rig::single(1);
    rig.engines.insert(N1, started(settings, BTreeMap::new()));
    rig.elect();
    rig.slow_snapshots = true;
    let session = rig.session(N1, "a");
    let write = |rig: &mut Rig, sequence| {
        let replies = rig.call(N1, append(session, sequence, "a", "x"));
        assert!(matches!(replies[..], [Reply::Written { .. }]), "{replies:?}");
    };
    (1..=50).for_each(|sequence| write(&mut rig, sequence));
    let [job] = &rig.jobs[..] else { panic!("one job at a time, not {}", rig.jobs.len()) };
    let status = |rig: &Rig| rig.engines[&N1].status(0, 0).groups[1].clone();
    assert_eq!(
        (status(&rig).snapshot, status(&rig).first),
        (0, 1),
        "the log is compacted only after the snapshot is durable"
    );
    assert!(rig.engines[&N1].has_urgent_snapshot(), "four more snapshots became due in the meantime");
    let taken = job.clone().run();
    rig.jobs.clear();
    rig.engines.get_mut(&N1).expect("a node").handle(Input::SnapshotTaken(taken));
    rig.settle();
    assert!(!rig.engines[&N1].has_urgent_snapshot());
    let after = status(&rig);
    assert!((11..20).contains(&after.snapshot), "the snapshot holds the state from when it began: {after:?}");
    assert!(after.first > 1, "{after:?}");
    write(&mut rig, 51);
    assert_eq!(rig.jobs.len(), 1, "the next is due at once");
}

/// Starts three nodes that snapshot often, and isolates one. Also returns g1's leader and the isolated node.
fn one_is_late(groups: u32) -> (Rig, NodeId, NodeId) {
    let mut rig = Rig::new(3, groups);
    for node in 1..=3 {
        let mut settings = config(node, 3, groups);
        (settings.snapshot_entries, settings.trailing_entries) = (10, 2);
        rig.engines.insert(NodeId(node), started(settings, BTreeMap::new()));
    }
    (0..100).for_each(|_| rig.tick());
    let leaders: Vec<_> = rig.engines[&N1]
        .status(0, 0)
        .groups
        .iter()
        .skip(1)
        .map(|group| group.leader.expect("a leader exists"))
        .collect();
    let follows = |node: &NodeId| !leaders.contains(node);
    let late = (1..=3).map(NodeId).find(follows).expect("at most two of the three nodes lead");
    rig.isolated.insert(late);
    // Exceed the time for which the log is retained for a recently active follower.
    (0..30).for_each(|_| rig.tick());
    (rig, leaders[0], late)
}

/// A slow snapshot write blocks only the group that needs it.
#[test]
fn other_groups_write_while_a_received_snapshot_is_stored() {
    let (mut rig, leader, late) = one_is_late(2);
    let [key, other] = keys_of_two_groups();
    let session = rig.session(leader, &key);
    for sequence in 1..=40 {
        rig.call(leader, append(session, sequence, &key, "x"));
    }
    rig.isolated.clear();
    rig.slow_snapshots = true;
    (0..100).for_each(|_| rig.tick());
    let [(at, job)] = &rig.stores[..] else { panic!("one job at a time, not {}", rig.stores.len()) };
    assert_eq!((*at, job.group), (late, GroupId(1)));
    let job = job.clone();

    let status = |rig: &Rig, node, group: usize| rig.engines[&node].status(0, 0).groups[group].clone();
    let second = status(&rig, late, 2).leader.expect("a leader exists");
    let session = rig.session(second, &other);
    rig.call(second, append(session, 1, &other, "y"));
    (0..10).for_each(|_| rig.tick());
    assert_eq!(status(&rig, late, 2).applied, status(&rig, second, 2).last, "the other group makes progress");
    let durable = rig.recovered(late);
    assert!(durable[&GroupId(1)].snapshot.is_none(), "no batch refers to a snapshot that is not stored");
    assert!(status(&rig, late, 1).applied < job.snapshot.last.index);

    rig.slow_snapshots = false;
    rig.engines.get_mut(&late).expect("a node").handle(Input::SnapshotStored(job.done()));
    (0..10).for_each(|_| rig.tick());
    assert_eq!(rig.recovered(late)[&GroupId(1)].snapshot, Some(job.snapshot));
    assert_eq!(status(&rig, late, 1).applied, status(&rig, leader, 1).last);
}

/// Large snapshots are kept only on disk, and a follower that needs one must still get it.
#[test]
fn a_lagging_follower_gets_a_snapshot_that_is_not_in_memory() {
    for held_bytes in [0, u64::MAX] {
        let (mut rig, leader, late) = one_is_late(1);
        rig.engines.get_mut(&leader).expect("a node").config.held_bytes = held_bytes;
        let session = rig.session(leader, "a");
        (1..=40).for_each(|sequence| drop(rig.call(leader, append(session, sequence, "a", "x"))));
        let status = |rig: &Rig, node| rig.engines[&node].status(0, 0).groups[1].clone();
        assert!(
            status(&rig, leader).first > status(&rig, late).last + 1,
            "the follower cannot catch up from the log"
        );
        rig.isolated.clear();
        (0..100).for_each(|_| rig.tick());
        let (led, caught_up) = (status(&rig, leader), status(&rig, late));
        assert_eq!(
            (caught_up.applied, caught_up.digest),
            (led.last, led.digest),
            "{held_bytes} bytes are kept"
        );
    }
}

/// Regression test: immediate retries occupied a core and refilled the disk each time.
#[test]
fn a_snapshot_that_runs_out_of_space_is_retried_with_backoff() {
    let (mut rig, leader, late) = one_is_late(1);
    rig.engines.get_mut(&leader).expect("a node").config.held_bytes = 0;
    let session = rig.session(leader, "a");
    (1..=40).for_each(|sequence| drop(rig.call(leader, append(session, sequence, "a", "x"))));
    rig.slow_snapshots = true;
    rig.isolated.clear();
    (0..100).for_each(|_| rig.tick());
    assert_eq!(rig.jobs.len(), 1, "{late} needs a snapshot");
    for (ticks, tried) in [(400, 0), (200, 1), (800, 0), (300, 1)] {
        if !rig.jobs.is_empty() {
            rig.jobs.clear();
            rig.engines.get_mut(&leader).expect("a node").handle(Input::SnapshotGivenUp(GroupId(1)));
        }
        (0..ticks).for_each(|_| rig.tick());
        assert_eq!(rig.jobs.len(), tried, "after {ticks} ticks more");
    }
}

/// Decoding a large state blocks only the restore job. The member keeps working as a follower.
#[test]
fn a_group_keeps_running_while_a_received_snapshot_is_restored() {
    let (mut rig, leader, late) = one_is_late(1);
    let status = |rig: &Rig, node| rig.engines[&node].status(0, 0).groups[1].clone();
    let session = rig.session(leader, "a");
    let write = |rig: &mut Rig, sequence| {
        let replies = rig.call(leader, append(session, sequence, "a", "x"));
        assert!(matches!(replies[..], [Reply::Written { .. }]), "{replies:?}");
    };
    (1..=40).for_each(|sequence| write(&mut rig, sequence));
    rig.isolated.clear();
    rig.slow_snapshots = true;
    let mut ticks = 0;
    while rig.restores.is_empty() && ticks < 1_000 {
        rig.tick();
        for (node, job) in std::mem::take(&mut rig.stores) {
            rig.engines.get_mut(&node).expect("a node").handle(Input::SnapshotStored(job.done()));
        }
        ticks += 1;
    }
    let before = status(&rig, late);

    (0..100).for_each(|_| rig.tick());
    write(&mut rig, 41);
    let (led, restoring) = (status(&rig, leader), status(&rig, late));
    assert_eq!(led.role, ordeal_client::wire::RoleName::Leader);
    assert_eq!((restoring.leader, restoring.term), (Some(leader), led.term), "it answers its leader");
    assert_eq!(
        (restoring.applied, restoring.digest),
        (before.applied, before.digest),
        "its state is the old one"
    );
    let peer = led.peers.iter().find(|peer| peer.node == late).expect("a follower");
    assert_eq!((peer.matched, restoring.last), (led.last, led.last), "its log keeps growing");

    let [job] = &rig.restores[..] else { panic!("one job at a time, not {}", rig.restores.len()) };
    let restored = job.clone().run();
    rig.engines.get_mut(&late).expect("a node").handle(Input::SnapshotRestored(restored));
    (0..10).for_each(|_| rig.tick()); // a heartbeat carries the commit index
    let after = status(&rig, late);
    assert_eq!((after.applied, after.digest), (led.last, led.digest), "the follower has caught up");
}

/// A node with a large backlog must keep handling messages and sending heartbeats. A leader that applied the
/// whole backlog at once would go silent and lose its leadership.
#[test]
fn a_turn_applies_a_bounded_amount_and_continues_without_input() {
    let mut rig = Rig::single(1);
    let session = rig.session(N1, "a");
    for sequence in 1..=20 {
        rig.call(N1, append(session, sequence, "a", "x"));
    }
    let (mut settings, recovered) = (config(1, 1, 1), rig.recovered(N1));
    settings.apply_bytes_max = 200; // some entries
    rig.engines.insert(N1, started(settings, recovered));
    let applied = |rig: &Rig| rig.engines[&N1].member(GroupId(1)).expect("a member").applied;
    let mut apply_batches = Vec::new();
    for _turn in 0..1_000 {
        if !rig.engines[&N1].has_more() {
            rig.engines.get_mut(&N1).expect("a node").handle(Input::Tick);
        }
        let before = applied(&rig);
        for output in rig.turn(N1) {
            rig.do_output(N1, output);
        }
        apply_batches.extend(Some(applied(&rig) - before).filter(|&count| count > 0));
    }
    assert!(applied(&rig) >= 22, "everything is eventually applied");
    assert!(apply_batches.len() > 5 && apply_batches.iter().all(|&count| count <= 5), "{apply_batches:?}");
    assert!(
        apply_batches.iter().any(|&count| count > 2),
        "the other group's half of the budget is used too: {apply_batches:?}"
    );
}

#[test]
fn the_next_batch_is_issued_before_the_previous_one_is_applied() {
    let mut rig = Rig::single(1);
    let session = rig.session(N1, "a");
    for sequence in 1..=20 {
        rig.send_request(N1, CLIENT, append(session, sequence, "a", "x"));
    }
    let (ticket, _) = batch_of(&rig.turn(N1));
    rig.send_request(N1, CLIENT, append(session, 21, "a", "x"));
    let engine = rig.engines.get_mut(&N1).expect("a node");
    let before = engine.digest(GroupId(1));
    engine.handle(Input::Persisted(ticket));
    assert!(matches!(engine.poll(), Some(Output::Persist(_))));
    assert_eq!((engine.digest(GroupId(1)), engine.has_large_apply_pending()), (before, true));
    assert!(matches!(engine.poll(), Some(Output::Reply { .. })));
    assert_ne!(engine.digest(GroupId(1)), before);
}

#[test]
fn after_a_start_the_log_is_applied_before_a_snapshot_is_taken() {
    let mut rig = Rig::single(1);
    let session = rig.session(N1, "a");
    for sequence in 1..=20 {
        rig.call(N1, append(session, sequence, "a", "x"));
    }
    let last = rig.engines[&N1].member(GroupId(1)).expect("a member").last;
    let (mut settings, recovered) = (config(1, 1, 1), rig.recovered(N1));
    (settings.apply_bytes_max, settings.snapshot_entries) = (200, 5);
    rig.slow_snapshots = true;
    rig.engines.insert(N1, started(settings, recovered));
    (0..100).for_each(|_| rig.tick());
    let job = rig.jobs.iter().find(|job| job.group == GroupId(1)).expect("a snapshot is due");
    assert!(job.last.index >= last.index, "{} is before {last}", job.last);
}
