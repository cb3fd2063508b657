//! With a full disk, writes are rejected, votes and reads continue, and leadership moves to a node with
//! space.

use ordeal_client::wire::{
    AdminChange, GroupId, NodeId, RefusalReason, Reply, RequestBody, VALUE_BYTES_MAX, WriteOp,
};

use super::moves::{G1, G2, admin, disjoint_groups, leader, newest, owner, until};
use super::rig::{Rig, append, shard};
use crate::engine::Input;
use crate::raft::Role;

const GROUP: GroupId = GroupId(1);

fn ticks(rig: &mut Rig, count: u32) {
    (0..count).for_each(|_| rig.tick());
}

fn last(rig: &Rig, node: NodeId) -> u64 {
    rig.engines[&node].member(GROUP).expect("a member").last.index
}

fn leads(rig: &Rig, node: NodeId) -> bool {
    rig.engines[&node].member(GROUP).expect("a member").role == Role::Leader
}

#[test]
fn a_single_full_node_rejects_writes_serves_reads_and_recovers() {
    let mut rig = Rig::single(1);
    let leader = rig.elect();
    let session = rig.session(leader, "k");
    rig.turn(leader);
    rig.engines.get_mut(&leader).unwrap().handle(Input::DiskFull);
    let refused = rig.call(leader, append(session, 1, "k", "x"));
    assert_eq!(refused, [Reply::Refused(RefusalReason::DiskFull)]);
    ticks(&mut rig, 10_000);
    assert!(leads(&rig, leader), "there is no other node to transfer to");
    rig.engines.get_mut(&leader).unwrap().handle(Input::DiskHasSpace);
    assert!(matches!(rig.call(leader, append(session, 1, "k", "x"))[..], [Reply::Written { .. }]));
}

#[test]
fn a_full_leader_transfers_leadership_and_appends_nothing_until_it_has_space() {
    let mut rig = Rig::new(3, 1);
    let old = rig.elect();
    let session = rig.session(old, "k");
    rig.engines.get_mut(&old).unwrap().handle(Input::DiskFull);
    ticks(&mut rig, 5);
    assert!(!leads(&rig, old), "leadership is transferred");
    let new = rig.elect();
    assert_ne!(new, old);
    let before = last(&rig, old);
    assert!(matches!(rig.call(new, append(session, 1, "k", "x"))[..], [Reply::Written { .. }]));
    ticks(&mut rig, 300);
    assert_eq!(last(&rig, old), before, "no entry is appended");
    assert!(leads(&rig, new), "the group is not disrupted");
    rig.engines.get_mut(&old).unwrap().handle(Input::DiskHasSpace);
    ticks(&mut rig, 300);
    assert_eq!(last(&rig, old), last(&rig, new), "the leader sends it again");
}

#[test]
fn terms_stay_bounded_when_all_disks_are_full() {
    let mut rig = Rig::new(3, 1);
    rig.elect();
    for engine in rig.engines.values_mut() {
        engine.handle(Input::DiskFull);
    }
    let term = |rig: &Rig| rig.engines.values().filter_map(|e| Some(e.member(GROUP)?.term)).max();
    let before = term(&rig).expect("there is a term");
    ticks(&mut rig, 6_000); // a minute
    let after = term(&rig).expect("there is a term");
    assert!(after <= before + 3 * 3, "from term {before} to {after} in a minute");
}

/// Migration chunks are large, and the space left on a full disk is reserved for votes.
#[test]
fn an_incoming_shard_waits_for_space() {
    let mut rig = disjoint_groups();
    let moved = shard("a");
    let (from, _) = owner(&rig, moved);
    let to = if from == G1 { G2 } else { G1 };
    let at = leader(&rig, from).expect("a leader");
    let session = rig.session(at, "a");
    let op = WriteOp::Put(vec![7; VALUE_BYTES_MAX]);
    rig.call(at, RequestBody::Write { session, sequence: 1, settled: 0, key: b"a".to_vec(), op });
    let base = newest(&rig).number;
    admin(&mut rig, 7, base, AdminChange::Move { shard: moved, to });
    rig.engines.values_mut().for_each(|engine| engine.handle(Input::DiskFull));
    let before = rig.batches.len();
    ticks(&mut rig, 1_000);
    let writes = rig.batches[before..].iter().flat_map(|(_, batch)| &batch.groups);
    let lengths: Vec<usize> =
        writes.flat_map(|(_, write)| &write.entries).map(|entry| entry.payload.len()).collect();
    let bytes: usize = lengths.iter().sum();
    assert!(bytes < 64 << 10 && lengths.len() < 30, "{bytes} bytes in {} entries in 10 s", lengths.len());
    rig.engines.values_mut().for_each(|engine| engine.handle(Input::DiskHasSpace));
    until(&mut rig, |rig| owner(rig, moved).0 == to);
}
