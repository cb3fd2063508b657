//! Watches across leader changes, restarts, migrations and idle periods.

use std::collections::BTreeMap;

use ordeal_client::wire::{
    AdminChange, Change, Interest, Mark, NodeId, RefusalReason, Reply, RequestBody, SessionId, ShardId,
};

use super::moves::{G1, G2, admin, disjoint_groups, leader, newest, owner, until, write};
use super::rig::{CLIENT, Rig, append, config, shard, started};
use crate::engine::{ClientKey, Input, WATCHES_MAX};
use crate::shard::moving::Stage;

const N1: NodeId = NodeId(1);

fn watch(key: &str, behind: Option<Mark>) -> RequestBody {
    RequestBody::Changes { shard: shard(key), of: Interest::Key(key.into()), behind }
}

/// A change, as its version and value.
type KeyChange = (Mark, Option<Vec<u8>>);

/// Returns the reported changes and the mark to resume from.
fn changes_of(replies: &[Reply]) -> (Vec<KeyChange>, Mark) {
    let [Reply::Changes { changes, upto }] = replies else { panic!("no changes: {replies:?}") };
    let changes_of = |change: &Change| (change.mark, change.value.clone());
    (changes.iter().map(changes_of).collect(), *upto)
}

fn now(rig: &mut Rig, at: NodeId, key: &str) -> Mark {
    let (changes, upto) = changes_of(&rig.call(at, watch(key, None)));
    assert!(changes.is_empty(), "no earlier change is reported");
    upto
}

fn mark_of(reply: &Reply) -> Mark {
    let Reply::Written { created: version, .. } = *reply else { panic!("not written: {reply:?}") };
    Mark::after(version)
}

#[test]
fn a_watcher_sees_a_change_once_it_commits_and_not_before() {
    let mut rig = Rig::single(1);
    let session = rig.session(N1, "a");
    let behind = now(&mut rig, N1, "a");
    let watching = rig.send_request(N1, CLIENT, watch("a", Some(behind)));
    rig.settle();
    rig.slow_disks = true;
    let writing = rig.send_request(N1, ClientKey(2), append(session, 1, "a", "x"));
    rig.settle();
    assert!(rig.replies_to(watching).is_empty(), "it is not durable yet");
    let (_, batch) = rig.batches.last().expect("a batch");
    let durable = Input::Persisted(batch.ticket);
    rig.engines.get_mut(&N1).expect("a node").handle(durable);
    rig.settle();
    let mark = mark_of(&rig.replies_to(writing)[0]);
    assert_eq!(changes_of(&rig.replies_to(watching)), (vec![(mark, Some(b"x".to_vec()))], mark));
}

#[test]
fn an_idle_watch_gets_a_progress_reply_after_a_second() {
    let mut rig = Rig::single(1);
    let (session, behind) = (rig.session(N1, "a"), now(&mut rig, N1, "a"));
    let watching = rig.send_request(N1, CLIENT, watch("a", Some(behind)));
    let mut keys = (0..).map(|number| format!("other {number}"));
    let other = keys.find(|key| shard(key) == shard("a")).expect("some key hashes to the shard");
    let mark = mark_of(&rig.call(N1, append(session, 1, &other, "x"))[0]);
    (0..98).for_each(|_| rig.tick());
    assert!(rig.replies_to(watching).is_empty(), "no change matches the watch");
    (0..3).for_each(|_| rig.tick());
    let (changes, upto) = changes_of(&rig.replies_to(watching));
    assert!(changes.is_empty() && upto >= mark && mark > behind, "{upto} is after {mark}");
}

#[test]
fn a_follower_redirects_a_watcher_to_the_leader() {
    let mut rig = Rig::new(3, 1);
    let at = rig.elect();
    rig.tick();
    let other = (1..=3).map(NodeId).find(|&node| node != at).expect("two follow");
    let refused = rig.call(other, watch("a", None));
    let named = |leader: &Option<(NodeId, String)>| leader.as_ref().map(|(node, _)| *node);
    assert!(
        matches!(&refused[..], [Reply::Refused(RefusalReason::NotLeader { leader, .. })] if named(leader) == Some(at)),
        "{refused:?}"
    );
}

/// The old leader dies with writes that no watcher has seen, and with one uncommitted write.
#[test]
fn a_watcher_resumes_at_the_next_leader() {
    let mut rig = Rig::new(3, 1);
    let at = rig.elect();
    let (session, start) = (rig.session(at, "a"), now(&mut rig, at, "a"));
    let writes = (1..=5).map(|sequence| mark_of(&rig.call(at, append(session, sequence, "a", "x"))[0]));
    let marks: Vec<Mark> = writes.collect();
    let (changes, upto) = changes_of(&rig.call(at, watch("a", Some(start))));
    assert_eq!((changes.len(), upto), (5, marks[4]));
    let waiting = rig.send_request(at, CLIENT, watch("a", Some(upto)));
    rig.isolated.insert(at);
    rig.send_request(at, ClientKey(2), append(session, 6, "a", "lost"));
    let next = rig.elect();
    (0..100).for_each(|_| rig.tick());
    let refused = rig.replies_to(waiting);
    assert!(matches!(refused[..], [Reply::Refused(RefusalReason::NotLeader { .. })]), "{refused:?}");
    let mark = mark_of(&rig.call(next, append(session, 6, "a", "y"))[0]);
    let (changes, _) = changes_of(&rig.call(next, watch("a", Some(marks[2]))));
    let xs = |count: usize, tail: &str| Some(format!("{}{tail}", "x".repeat(count)).into_bytes());
    assert_eq!(changes, [(marks[3], xs(4, "")), (marks[4], xs(5, "")), (mark, xs(5, "y"))]);
}

#[test]
fn a_restart_from_a_snapshot_and_a_log_loses_no_change() {
    let mut settings = config(1, 1, 1);
    (settings.snapshot_entries, settings.trailing_entries) = (10, 2);
    let mut rig = Rig::new(1, 1);
    rig.engines.insert(N1, started(settings.clone(), BTreeMap::new()));
    rig.elect();
    let (session, start) = (rig.session(N1, "a"), now(&mut rig, N1, "a"));
    let writes = (1..=35).map(|sequence| mark_of(&rig.call(N1, append(session, sequence, "a", "x"))[0]));
    let marks: Vec<Mark> = writes.collect();
    rig.engines.insert(N1, started(settings, rig.recovered(N1)));
    rig.elect();
    assert!(rig.engines[&N1].status(0, 0).groups[1].first > 20, "most of the log is gone");
    let (changes, _) = changes_of(&rig.call(N1, watch("a", Some(start))));
    assert_eq!(changes.iter().map(|(mark, _)| *mark).collect::<Vec<_>>(), marks);
}

/// A key of the first group, with a session.
fn of_first_group(rig: &mut Rig) -> (String, SessionId, NodeId) {
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let key = keys.find(|key| owner(rig, shard(key)).0 == G1).expect("some key hashes to the group");
    let at = leader(rig, G1).expect("a leader");
    let session = rig.session(at, &key);
    (key, session, at)
}

#[test]
fn a_watcher_is_redirected_to_the_new_owner_and_resumes_there() {
    let mut rig = disjoint_groups();
    let (key, session, at) = of_first_group(&mut rig);
    let start = now(&mut rig, at, &key);
    let first: Vec<Mark> =
        (1..=3).map(|sequence| mark_of(&write(&mut rig, session, sequence, &key))).collect();
    let (changes, upto) = changes_of(&rig.call(at, watch(&key, Some(start))));
    assert_eq!((changes.len(), upto >= first[2]), (3, true));
    let waiting = rig.send_request(at, CLIENT, watch(&key, Some(upto)));
    rig.settle();
    let base = newest(&rig).number;
    admin(&mut rig, 1, base, AdminChange::Move { shard: shard(&key), to: G2 });
    until(&mut rig, |rig| owner(rig, shard(&key)).0 == G2);
    let moved = Reply::Refused(RefusalReason::Moved { shard: shard(&key), epoch: 2, group: G2 });
    assert_eq!(rig.replies_to(waiting), [moved]);
    let last = mark_of(&write(&mut rig, session, 4, &key));
    let to = leader(&rig, G2).expect("a leader");
    // Resume from the start, and from positions that the previous owner reported.
    for (behind, skipped) in [(start, 0), (first[0], 1), (upto, 3), (last, 4)] {
        let expected: Vec<Mark> = first.iter().copied().chain([last]).skip(skipped).collect();
        let id = rig.send_request(to, CLIENT, watch(&key, Some(behind)));
        (0..101).for_each(|_| rig.tick());
        let (changes, _) = changes_of(&rig.replies_to(id));
        assert_eq!(changes.iter().map(|(mark, _)| *mark).collect::<Vec<_>>(), expected, "behind {behind}");
    }
}

/// The next owner reports any changes that the frozen shard has not reported.
#[test]
fn a_frozen_shard_reports_no_changes_until_it_has_a_new_owner() {
    let mut rig = disjoint_groups();
    let (key, session, at) = of_first_group(&mut rig);
    let start = now(&mut rig, at, &key);
    mark_of(&write(&mut rig, session, 1, &key));
    rig.loses_seals = true;
    let base = newest(&rig).number;
    admin(&mut rig, 1, base, AdminChange::Move { shard: shard(&key), to: G2 });
    until(&mut rig, |rig| {
        let machine = rig.engines[&at].groups[G1].state.data().expect("the group is a data group");
        matches!(machine.stage(shard(&key)), Stage::Frozen { .. })
    });
    let request_id = rig.send_request(at, CLIENT, watch(&key, Some(start)));
    rig.settle();
    assert!(rig.replies_to(request_id).is_empty(), "it waits for the next owner");
    rig.loses_seals = false;
    until(&mut rig, |rig| owner(rig, shard(&key)).0 == G2);
    let replies = rig.replies_to(request_id);
    let refusal = |reply: &Reply| {
        matches!(reply, Reply::Refused(RefusalReason::Moved { .. } | RefusalReason::Frozen { .. }))
    };
    assert!(replies.len() == 1 && refusal(&replies[0]), "{replies:?}");
    let to = leader(&rig, G2).expect("a leader");
    assert_eq!(changes_of(&rig.call(to, watch(&key, Some(start)))).0.len(), 1);
}

#[test]
fn a_late_watcher_learns_the_oldest_retained_position() {
    let mut rig = Rig::single(1);
    let (session, start) = (rig.session(N1, "a"), now(&mut rig, N1, "a"));
    let long = "x".repeat(200_000);
    for sequence in 1..=30 {
        let op = ordeal_client::wire::WriteOp::Put(long.clone().into());
        let body = RequestBody::Write { session, sequence, settled: sequence - 1, key: "a".into(), op };
        mark_of(&rig.call(N1, body)[0]);
    }
    let replies = rig.call(N1, watch("a", Some(start)));
    let [Reply::Refused(RefusalReason::Compacted { oldest, .. })] = replies[..] else {
        panic!("{replies:?}")
    };
    // A reply holds about 256 KiB. The rest follows in the next one.
    let (mut behind, mut count) = (oldest, 0);
    loop {
        let id = rig.send_request(N1, CLIENT, watch("a", Some(behind)));
        (0..101).for_each(|_| rig.tick());
        let (changes, upto) = changes_of(&rig.replies_to(id));
        if changes.is_empty() {
            break;
        }
        assert!(changes.len() <= 2);
        (behind, count) = (upto, count + changes.len());
    }
    assert_eq!(count, 20, "4 MiB of 200 kB each");
}

#[test]
fn invalid_watches_are_rejected() {
    let mut rig = Rig::single(1);
    let other = ShardId(1 - shard("a").0.min(1));
    let foreign = RequestBody::Changes { shard: other, of: Interest::Key(b"a".to_vec()), behind: None };
    assert!(matches!(rig.call(N1, foreign)[..], [Reply::Refused(RefusalReason::Unfit(_))]));
    for of in [Interest::Key(vec![b'k'; 5_000]), Interest::Prefix(vec![b'k'; 5_000])] {
        let long = RequestBody::Changes { shard: ShardId(0), of, behind: None };
        assert!(matches!(rig.call(N1, long)[..], [Reply::Refused(RefusalReason::TooLong { .. })]));
    }
    let of = Interest::Prefix(Vec::new());
    let none = RequestBody::Changes { shard: ShardId(99), of, behind: None };
    assert!(matches!(rig.call(N1, none)[..], [Reply::Refused(RefusalReason::WrongGroup { .. })]));
}

#[test]
fn watchers_are_limited_and_a_disconnect_frees_a_slot() {
    let mut rig = Rig::single(1);
    let behind = Some(now(&mut rig, N1, "b"));
    let clients = || (2..).map(ClientKey);
    for client in clients().take(5) {
        (0..WATCHES_MAX / 5 + 1).for_each(|_| _ = rig.send_request(N1, client, watch("b", behind)));
    }
    let before = rig.call(N1, watch("b", behind));
    assert_eq!(before, [Reply::Refused(RefusalReason::Busy)]);
    let session = rig.session(N1, "a");
    let written = rig.call(N1, append(session, 1, "a", ""));
    assert!(matches!(written[..], [Reply::Written { .. }]), "others are served: {written:?}");
    let engine = rig.engines.get_mut(&N1).expect("a node");
    clients().take(5).for_each(|client| engine.handle(Input::ClientGone(client)));
    rig.tick();
    let waiting = rig.send_request(N1, CLIENT, watch("b", behind));
    rig.settle();
    assert!(rig.replies_to(waiting).is_empty(), "a slot is free");
}

#[test]
fn a_waiting_watcher_keeps_up_when_one_turn_exceeds_the_retention() {
    let (mut rig, mut settings) = (Rig::new(1, 1), config(1, 1, 1));
    // Each turn applies two batches of about ten entries.
    (settings.apply_bytes_max, settings.kept_changes) = (1_000, Some(15));
    rig.engines.insert(N1, started(settings, BTreeMap::new()));
    rig.elect();
    let (session, behind) = (rig.session(N1, "a"), now(&mut rig, N1, "a"));
    let watching = rig.send_request(N1, CLIENT, watch("a", Some(behind)));
    for sequence in 1..=20 {
        rig.send_request(N1, ClientKey(2), append(session, sequence, "{a}b", "x"));
    }
    rig.settle();
    assert_eq!(rig.replies_to(watching), []);
}
