//! Requests for a frozen shard wait a bounded time for its new owner.

use ordeal_client::wire::{AdminChange, NodeId, ReadLevel, RefusalReason, Reply, RequestBody, SessionId};

use super::moves::{G1, G2, admin, disjoint_groups, leader, newest, owner, until};
use super::rig::{CLIENT, Rig, append, read, shard};
use crate::engine::Input;
use crate::shard::moving::Stage;

/// Freezes a migrating shard of the first group by dropping its last chunk. Also returns a key in that shard,
/// a session and the group's leader.
fn frozen() -> (Rig, String, SessionId, NodeId) {
    let mut rig = disjoint_groups();
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let key = keys.find(|key| owner(&rig, shard(key)).0 == G1).expect("some key hashes to the group");
    let at = leader(&rig, G1).expect("a leader");
    let session = rig.session(at, &key);
    rig.loses_seals = true;
    let base = newest(&rig).number;
    admin(&mut rig, 1, base, AdminChange::Move { shard: shard(&key), to: G2 });
    until(&mut rig, |rig| {
        let machine = rig.engines[&at].groups[G1].state.data().expect("the group is a data group");
        matches!(machine.stage(shard(&key)), Stage::Frozen { .. })
    });
    // Stop shortly before the chunk is resent.
    (0..5).for_each(|_| rig.tick());
    (rig, key, session, at)
}

/// Sends one client request of each kind.
fn send_request(rig: &mut Rig, key: &str, session: SessionId, at: NodeId) -> [u64; 3] {
    let bodies = [
        append(session, 1, key, "x"),
        read(key, ReadLevel::Linearizable),
        RequestBody::OpenSession { shard: shard(key) },
    ];
    let ids = bodies.map(|body| rig.send_request(at, CLIENT, body));
    rig.settle();
    ids
}

#[test]
fn requests_for_a_frozen_shard_are_redirected_once_it_has_a_new_owner() {
    let (mut rig, key, session, at) = frozen();
    let ids = send_request(&mut rig, &key, session, at);
    for id in ids {
        assert!(rig.replies_to(id).is_empty(), "it waits");
    }
    rig.loses_seals = false;
    // The lost chunk is resent. The controller is the last to learn that the move has ended.
    until(&mut rig, |rig| owner(rig, shard(&key)).0 == G2);
    let moved = Reply::Refused(RefusalReason::Moved { shard: shard(&key), epoch: 2, group: G2 });
    for id in ids {
        assert_eq!(rig.replies_to(id), std::slice::from_ref(&moved));
    }
}

#[test]
fn requests_for_a_frozen_shard_time_out_with_a_retryable_error() {
    let (mut rig, key, session, at) = frozen();
    // Keep the recipient from deciding.
    rig.isolated = [4, 5, 6].map(NodeId).into();
    let ids = send_request(&mut rig, &key, session, at);
    (0..9).for_each(|_| rig.tick());
    for id in ids {
        assert!(rig.replies_to(id).is_empty(), "it waits");
    }
    (0..2).for_each(|_| rig.tick());
    let frozen = Reply::Refused(RefusalReason::Frozen { shard: shard(&key) });
    for id in ids {
        assert_eq!(rig.replies_to(id), std::slice::from_ref(&frozen));
    }
}

#[test]
fn a_waiting_client_that_disconnects_gets_no_reply() {
    let (mut rig, key, session, at) = frozen();
    let ids = send_request(&mut rig, &key, session, at);
    rig.engines.get_mut(&at).expect("a node").handle(Input::ClientGone(CLIENT));
    rig.loses_seals = false;
    until(&mut rig, |rig| owner(rig, shard(&key)).0 == G2);
    for id in ids {
        assert!(rig.replies_to(id).is_empty());
    }
}
