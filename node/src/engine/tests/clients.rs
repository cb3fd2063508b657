//! The content and timing of replies to clients.

use ordeal_client::wire::txn::{Txn, TxnOp};
use ordeal_client::wire::{
    GroupId, KEY_BYTES_MAX, NodeId, Owner, ReadLevel, RefusalReason, Reply, RequestBody, SessionId, ShardId,
    VALUE_BYTES_MAX, Version, WriteOp,
};

use super::rig::{CLIENT, Rig, SHARDS, append, read, shard};
use crate::engine::waiters::{Awaited, Waiter, Waiters};
use crate::engine::{CLIENT_WAITING_MAX, ClientKey, Input, WAITING_MAX};
use crate::raft::LogId;

const BUSY: Reply = Reply::Refused(RefusalReason::Busy);

fn value(text: &str, index: u64) -> Reply {
    Reply::Value(Some((text.into(), Version { epoch: 1, index })))
}

#[test]
fn a_write_and_its_retry_get_the_same_reply() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    let session = rig.session(leader, "a");
    let first = rig.call(leader, append(session, 1, "a", "x"));
    let created = Version { epoch: 1, index: session.0 + 1 };
    assert_eq!(first, [Reply::Written { created, replaced: None }]);
    assert_eq!(rig.call(leader, append(session, 1, "a", "x")), first);
    assert_eq!(rig.call(leader, read("a", ReadLevel::Linearizable)), [value("x", created.index)]);
}

/// The first attempt has replaced the expected value, so the retry must not be compared with the state.
#[test]
fn the_retry_of_a_successful_cas_succeeds() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    let session = rig.session(leader, "a");
    let op = WriteOp::Cas { expected: None, new: b"x".to_vec() };
    let cas = RequestBody::Write { session, sequence: 1, settled: 0, key: b"a".to_vec(), op };
    let first = rig.call(leader, cas.clone());
    assert!(matches!(first[..], [Reply::Written { .. }]), "{first:?}");
    assert_eq!(rig.call(leader, cas), first);
}

/// A retry arrives while the first copy is in the log but unapplied. Deduplicating only on arrival would
/// apply both.
#[test]
fn duplicates_in_the_log_apply_once() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    let session = rig.session(leader, "a");
    let copies = [1, 2, 1, 2, 1].map(|sequence| {
        let op = WriteOp::Append(vec![b'0' + u8::try_from(sequence).expect("small")]);
        let body = RequestBody::Write { session, sequence, settled: 0, key: b"a".to_vec(), op };
        rig.send_request(leader, CLIENT, body)
    });
    rig.settle();
    let replies = copies.map(|id| rig.replies_to(id));
    let written = |index| Version { epoch: 1, index: session.0 + index };
    let first = [Reply::Written { created: written(1), replaced: None }];
    let second = [Reply::Written { created: written(2), replaced: Some(written(1)) }];
    assert_eq!(replies.each_ref().map(Vec::as_slice), [&first, &second, &first, &second, &first]);
    assert_eq!(rig.call(leader, read("a", ReadLevel::Linearizable)), [value("12", session.0 + 2)]);
}

#[test]
fn a_follower_replies_with_the_leader_and_its_address() {
    let mut rig = Rig::new(3, 1);
    let no_leader = Reply::Refused(RefusalReason::NotLeader { group: GroupId(1), leader: None });
    assert_eq!(
        rig.call(NodeId(1), RequestBody::OpenSession { shard: ShardId(0) }),
        std::slice::from_ref(&no_leader)
    );
    assert_eq!(rig.call(NodeId(2), read("a", ReadLevel::Linearizable)), [no_leader]);
    let leader = rig.elect();
    rig.tick();
    let hint = Some((leader, format!("{leader}.test:4000")));
    let refusal = Reply::Refused(RefusalReason::NotLeader { group: GroupId(1), leader: hint });
    let other = NodeId(leader.0 % 3 + 1);
    assert_eq!(rig.call(other, append(SessionId(2), 1, "a", "x")), std::slice::from_ref(&refusal));
    assert_eq!(rig.call(other, read("a", ReadLevel::Linearizable)), [refusal]);
}

#[test]
fn a_leader_silent_for_two_heartbeats_is_no_longer_hinted() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    rig.tick();
    rig.isolated.insert(leader);
    let other = NodeId(leader.0 % 3 + 1);
    let named = |rig: &mut Rig| match &rig.call(other, read("a", ReadLevel::Linearizable))[..] {
        [Reply::Refused(RefusalReason::NotLeader { leader, .. })] => leader.is_some(),
        replies => panic!("{replies:?}"),
    };
    assert!(named(&mut rig), "the leader was heard from recently");
    // Two heartbeats and a tick, well below the election timeout.
    (0..11).for_each(|_| rig.tick());
    assert!(!named(&mut rig), "the hint would point to an unreachable node");
}

#[test]
fn any_replica_serves_a_stale_read_from_its_own_state() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    let session = rig.session(leader, "a");
    let behind = NodeId(leader.0 % 3 + 1);
    rig.isolated.insert(behind);
    rig.call(leader, append(session, 1, "a", "x"));
    assert_eq!(rig.call(leader, read("a", ReadLevel::Stale)), [value("x", session.0 + 1)]);
    assert_eq!(rig.call(behind, read("a", ReadLevel::Stale)), [Reply::Value(None)]);
}

/// A follower gets the read index from the leader and answers from its own state.
#[test]
fn any_replica_serves_a_follower_read_that_sees_every_write() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    rig.tick();
    let session = rig.session(leader, "a");
    for (sequence, text) in [(1, "x"), (2, "xx"), (3, "xxx")] {
        rig.call(leader, append(session, sequence, "a", "x"));
        for node in 1..=3 {
            let got = rig.call(NodeId(node), read("a", ReadLevel::Follower));
            assert_eq!(got, [value(text, session.0 + sequence)], "n{node}");
        }
    }
}

#[test]
fn a_follower_without_a_leader_rejects_new_and_pending_reads() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    rig.tick();
    let other = NodeId(leader.0 % 3 + 1);
    rig.isolated.insert(other);
    let waiting = rig.send_request(other, CLIENT, read("a", ReadLevel::Follower));
    rig.settle();
    assert_eq!(rig.replies_to(waiting), []);
    (0..50).for_each(|_| rig.tick());
    let reported = rig.replies_to(waiting);
    assert!(matches!(reported[..], [Reply::Refused(RefusalReason::NotLeader { .. })]), "{reported:?}");
    let refused = Reply::Refused(RefusalReason::NotLeader { group: GroupId(1), leader: None });
    assert_eq!(rig.call(other, read("a", ReadLevel::Follower)), [refused]);
}

/// Regression test: a heartbeat between a read and the end of its turn started the read's confirmation round.
/// With no peer to reply, neither that read nor any later one was ever confirmed.
#[test]
fn a_read_is_answered_when_a_heartbeat_intervenes() {
    let mut rig = Rig::single(1);
    for ticks in 0..10 {
        let id = rig.send_request(NodeId(1), CLIENT, read("a", ReadLevel::Linearizable));
        (0..ticks).for_each(|_| rig.engines.get_mut(&NodeId(1)).expect("a node").handle(Input::Tick));
        rig.settle();
        assert_eq!(rig.replies_to(id), [Reply::Value(None)], "after {ticks} ticks");
    }
}

/// An isolated leader answers its waiting clients without waiting for the partition to heal.
#[test]
fn an_isolated_leader_replies_with_an_unknown_outcome() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    let session = rig.session(leader, "a");
    rig.isolated.insert(leader);
    let write = rig.send_request(leader, CLIENT, append(session, 1, "a", "x"));
    let read = rig.send_request(leader, CLIENT, read("a", ReadLevel::Linearizable));
    rig.settle();
    assert_eq!(rig.replies_to(write), []);
    for _ in 0..100 {
        rig.engines.get_mut(&leader).expect("a node").handle(Input::Tick);
        rig.settle();
    }
    assert_eq!(rig.replies_to(write), [Reply::Unknown]);
    // A read has no effect, so it fails definitely.
    let refused = rig.replies_to(read);
    assert!(matches!(refused[..], [Reply::Refused(RefusalReason::NotLeader { .. })]), "{refused:?}");
}

/// Another entry commits at the index of an isolated leader's proposal.
#[test]
fn a_client_never_gets_the_result_of_another_entry() {
    let mut rig = Rig::new(3, 1);
    let old = rig.elect();
    let session = rig.session(old, "a");
    rig.isolated.insert(old);
    let lost = rig.send_request(old, CLIENT, append(session, 1, "a", "lost"));
    let engine = rig.engines.remove(&old).expect("a node");
    rig.isolated.insert(old);
    let new = rig.elect();
    let other = rig.session(new, "a");
    assert!(matches!(rig.call(new, append(other, 1, "a", "kept"))[..], [Reply::Written { .. }]));
    rig.engines.insert(old, engine);
    rig.isolated.clear();
    for _ in 0..100 {
        rig.tick();
    }
    assert_eq!(
        rig.replies_to(lost),
        [Reply::Unknown],
        "one reply, and not the result of the replacing entry"
    );
    let stale = rig.call(old, read("a", ReadLevel::Stale));
    assert!(matches!(&stale[..], [Reply::Value(Some((value, _)))] if value == b"kept"), "{stale:?}");
}

/// An entry is identified by index and term, even if the same node leads again.
#[test]
fn waiters_are_keyed_by_index_and_term() {
    let (g1, g2) = (GroupId(1), GroupId(2));
    let entry = |group, index, term| Awaited::Entry { group, id: LogId::new(index, term) };
    let all = [entry(g1, 5, 3), entry(g1, 5, 4), entry(g1, 6, 4), entry(g2, 5, 3)];
    let filled = || {
        let mut waiters = Waiters::default();
        for (request, awaited) in (0..).zip(all.clone()) {
            waiters.add(Waiter { client: CLIENT, request, awaited });
        }
        waiters
    };
    let requests = |taken: Vec<Waiter>| taken.into_iter().map(|waiter| waiter.request).collect::<Vec<_>>();
    let upto =
        |mut waiters: Waiters, index| requests(std::iter::from_fn(|| waiters.take_upto(g1, index)).collect());
    assert_eq!(upto(filled(), 5), [0, 1]);
    assert_eq!(upto(filled(), 4), [0; 0]);
    assert_eq!(
        requests(filled().take_outdated(g1, 4, true)),
        [0],
        "leads again, but its old entries may be gone"
    );
    assert_eq!(requests(filled().take_outdated(g1, 4, false)), [0, 1, 2]);
    assert_eq!(
        requests(filled().take_outdated(g1, 3, false)),
        [0],
        "an older event does not affect later entries"
    );
    let mut waiters = filled();
    waiters.client_gone(CLIENT);
    assert_eq!(waiters.take_upto(g1, u64::MAX), None);
}

#[test]
fn waiting_requests_are_bounded_per_client_and_in_total() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    rig.isolated.insert(leader);
    let open = || RequestBody::OpenSession { shard: ShardId(0) };
    let clients = WAITING_MAX / CLIENT_WAITING_MAX;
    for client in 0..clients as u64 {
        for _ in 0..CLIENT_WAITING_MAX {
            rig.send_request(leader, ClientKey(client), open());
        }
        let one_more = rig.send_request(leader, ClientKey(client), read("a", ReadLevel::Linearizable));
        rig.settle();
        assert_eq!(rig.replies_to(one_more), [BUSY], "client {client}");
    }
    let extra_client = ClientKey(clients as u64);
    let refused = rig.send_request(leader, extra_client, open());
    rig.engines.get_mut(&leader).expect("a node").handle(Input::ClientGone(ClientKey(0)));
    let taken = rig.send_request(leader, extra_client, open());
    rig.settle();
    assert_eq!(rig.replies_to(refused), [BUSY]);
    assert_eq!(rig.replies_to(taken), [], "a disconnect frees the client's slots");
}

#[test]
fn a_disconnected_client_gets_no_reply() {
    let mut rig = Rig::new(3, 1);
    let leader = rig.elect();
    let session = rig.session(leader, "a");
    let write = rig.send_request(leader, CLIENT, append(session, 1, "a", "x"));
    let read = rig.send_request(leader, CLIENT, read("a", ReadLevel::Linearizable));
    rig.engines.get_mut(&leader).expect("a node").handle(Input::ClientGone(CLIENT));
    rig.settle();
    assert_eq!((rig.replies_to(write), rig.replies_to(read)), (vec![], vec![]));
    assert_eq!(rig.engines[&leader].status(0, 0).groups[1].keys, 1, "its write is still applied");
}

#[test]
fn oversized_or_misrouted_requests_are_rejected_before_the_log() {
    let mut rig = Rig::single(1);
    let node = NodeId(1);
    let last = rig.engines[&node].status(0, 0).groups[1].last;
    let (long_key, long_value) = (vec![b'k'; KEY_BYTES_MAX + 1], vec![b'v'; VALUE_BYTES_MAX + 1]);
    let too_long = |what: &str, limit: usize| {
        let (what, bytes, limit) = (what.to_owned(), limit as u64 + 1, limit as u64);
        Reply::Refused(RefusalReason::TooLong { what, bytes, limit })
    };
    let write = |key: &[u8], op| RequestBody::Write {
        session: SessionId(1),
        sequence: 1,
        settled: 0,
        key: key.into(),
        op,
    };
    let cas = |expected: &[u8], new: &[u8]| WriteOp::Cas { expected: Some(expected.into()), new: new.into() };
    let cases = [
        (write(&long_key, WriteOp::Delete), too_long("key", KEY_BYTES_MAX)),
        (write(b"k", WriteOp::Put(long_value.clone())), too_long("value", VALUE_BYTES_MAX)),
        (write(b"k", WriteOp::Append(long_value.clone())), too_long("value", VALUE_BYTES_MAX)),
        (write(b"k", cas(&long_value, b"")), too_long("value", VALUE_BYTES_MAX)),
        (write(b"k", cas(b"", &long_value)), too_long("value", VALUE_BYTES_MAX)),
        (
            RequestBody::Read { key: long_key.clone(), level: ReadLevel::Stale },
            too_long("key", KEY_BYTES_MAX),
        ),
        (
            RequestBody::OpenSession { shard: ShardId(SHARDS) },
            Reply::Refused(RefusalReason::WrongGroup { shard: ShardId(SHARDS) }),
        ),
    ];
    for (request, expected) in cases {
        assert_eq!(rig.call(node, request), [expected]);
    }
    for (key, bytes, text) in [
        (b"a", in_shards_of(&["a", "b", "c", "d"]), "its keys are in"),
        (b"b", in_shards_of(&["a"]), "the request's key must be the transaction's first key"),
        (b"a", b"no transaction".to_vec(), "does not decode"),
    ] {
        let reply = rig.call(node, write(key, WriteOp::Txn(bytes)));
        let [Reply::Refused(RefusalReason::Unfit(reason))] = &reply[..] else { panic!("{reply:?}") };
        assert!(reason.contains(text), "{reason}");
    }
    assert_eq!(rig.engines[&node].status(0, 0).groups[1].last, last, "no rejected request reached the log");
    // The maximum size is accepted.
    let session = rig.session(node, "k");
    let longest = RequestBody::Write {
        session,
        sequence: 1,
        settled: 0,
        key: b"k".to_vec(),
        op: WriteOp::Put(vec![b'v'; VALUE_BYTES_MAX]),
    };
    assert!(matches!(rig.call(node, longest)[..], [Reply::Written { .. }]));
}

/// A transaction that writes these keys.
fn in_shards_of(keys: &[&str]) -> Vec<u8> {
    let put = |key: &&str| TxnOp::Put { key: key.as_bytes().to_vec(), value: Vec::new() };
    Txn { then: keys.iter().map(put).collect(), ..Txn::default() }.to_bytes().expect("a valid transaction")
}

#[test]
fn a_transaction_is_answered_and_applied_once() {
    let mut rig = Rig::single(1);
    let node = NodeId(1);
    let session = rig.session(node, "a");
    let op = WriteOp::Txn(in_shards_of(&["a"]));
    let body = RequestBody::Write { session, sequence: 1, settled: 0, key: b"a".to_vec(), op };
    let first = rig.call(node, body.clone());
    assert!(matches!(first[..], [Reply::Txn { succeeded: true, .. }]), "{first:?}");
    assert_eq!(rig.call(node, body), first);
}

#[test]
fn the_welcome_names_members_and_owners() {
    let rig = Rig::new(3, 2);
    let welcome = rig.engines[&NodeId(2)].welcome();
    assert_eq!((welcome.node, welcome.members.len()), (NodeId(2), 3));
    assert_eq!(welcome.members[0], (NodeId(1), "n1.test:4000".to_owned()));
    let owner = |group| Owner { group: GroupId(group), epoch: 1 };
    assert_eq!(welcome.owners, [1, 2, 1, 2].map(owner));
    assert_eq!(welcome.owners[shard("a").0 as usize], owner(shard("a").0 % 2 + 1));
    let all: Vec<NodeId> = (1..=3).map(NodeId).collect();
    assert_eq!(welcome.groups, [0, 1, 2].map(|group| (GroupId(group), all.clone())));
}

/// Replies stay in memory until the turn ends, each with its own copy of the value.
#[test]
fn bytes_read_in_one_turn_are_bounded() {
    for level in [ReadLevel::Stale, ReadLevel::Linearizable] {
        let mut rig = Rig::single(1);
        let session = rig.session(NodeId(1), "a");
        let op = WriteOp::Put(vec![7; VALUE_BYTES_MAX]);
        rig.call(NodeId(1), RequestBody::Write { session, sequence: 1, settled: 0, key: b"a".to_vec(), op });
        for _turn in 0..2 {
            let reads: Vec<u64> =
                (0..40).map(|_| rig.send_request(NodeId(1), CLIENT, read("a", level))).collect();
            rig.settle();
            let replies: Vec<Reply> = reads.into_iter().flat_map(|id| rig.replies_to(id)).collect();
            let refused = replies.iter().filter(|&reply| *reply == BUSY).count();
            assert_eq!((replies.len(), refused), (40, 24), "{level:?}: sixteen of 1 MiB are answered");
        }
    }
}
