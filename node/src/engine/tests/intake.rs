//! Followers and migrations stay within a node's budget, and continue once there is capacity.

use ordeal_client::wire::{AdminChange, GroupId, NodeId, RefusalReason, Reply, RequestBody, WriteOp};

use super::moves::{G1, G2, admin, disjoint_groups, leader, newest, owner, until};
use super::rig::{Rig, config, shard, started};
use crate::engine::{Budget, Input};

const VALUE_BYTES: u64 = 100_000;
const UNLIMITED: Budget = Budget {
    quota_bytes: u64::MAX,
    import_bytes: u64::MAX,
    state_bytes: u64::MAX,
    history_bytes: u64::MAX,
    backlog_bytes: u64::MAX,
    memory_margin_bytes: VALUE_BYTES,
    disk_margin_bytes: 0,
};

fn write(rig: &mut Rig, group: GroupId, key: &str, op: WriteOp) {
    let at = leader(rig, group).expect("a leader");
    let session = rig.session(at, key);
    let replies = rig.call(at, RequestBody::Write { session, sequence: 1, settled: 0, key: key.into(), op });
    assert!(matches!(replies[..], [Reply::Written { .. }]), "{replies:?}");
}

/// Writes `count` large values to the shard of `{t}`.
fn fill(rig: &mut Rig, group: GroupId, count: u32) {
    for number in 0..count {
        write(rig, group, &format!("{{t}}{number}"), WriteOp::Put(vec![7; VALUE_BYTES.try_into().unwrap()]));
        rig.tick();
    }
}

fn delete(rig: &mut Rig, group: GroupId, numbers: std::ops::Range<u32>) {
    numbers.for_each(|number| write(rig, group, &format!("{{t}}{number}"), WriteOp::Delete));
}

/// Three nodes that keep no history and take a snapshot after each large value. Returns the leader and a follower.
fn three(budget: Budget) -> (Rig, NodeId, NodeId) {
    let mut rig = Rig::new(3, 1);
    for node in 1..=3 {
        let mut settings = config(node, 3, 1);
        (settings.kept_changes, settings.snapshot_entries, settings.snapshot_bytes) = (Some(1), 2, 1);
        rig.engines.insert(NodeId(node), started(settings, Default::default()));
    }
    let leader = rig.elect();
    let follower = NodeId(leader.0 % 3 + 1);
    rig.engines.get_mut(&follower).unwrap().set_budget(budget);
    (rig, leader, follower)
}

#[test]
fn a_follower_takes_neither_entries_nor_snapshots_that_do_not_fit() {
    let (mut rig, leader, follower) = three(Budget { state_bytes: 10 * VALUE_BYTES, ..UNLIMITED });
    fill(&mut rig, G1, 20);
    (0..100).for_each(|_| rig.tick());
    let engine = &rig.engines[&follower];
    assert!(engine.lacks_memory() && engine.usage().data_bytes < 7 * VALUE_BYTES, "{:?}", engine.usage());

    assert!(rig.engines.get_mut(&follower).unwrap().garbage.take().is_none());
    delete(&mut rig, G1, 1..20);
    (0..10).for_each(|_| fill(&mut rig, G1, 1));
    until(&mut rig, |rig| rig.engines[&follower].digest(G1) == rig.engines[&leader].digest(G1));
    let garbage = rig.engines.get_mut(&follower).unwrap().garbage.take();
    assert!(garbage.is_some(), "the driver frees the state that the snapshot has replaced");
}

#[test]
fn a_follower_waits_for_its_snapshot_before_its_log_grows_further() {
    let (mut rig, leader, follower) = three(Budget { backlog_bytes: 3 * VALUE_BYTES, ..UNLIMITED });
    rig.slow_snapshots = true;
    fill(&mut rig, G1, 20);
    let log_bytes = |node| rig.engines[node].status(0, 0).groups[1].log_bytes;
    assert!(log_bytes(&follower) < 6 * VALUE_BYTES && log_bytes(&leader) > 18 * VALUE_BYTES);

    rig.slow_snapshots = false;
    rig.engines.get_mut(&follower).unwrap().handle(Input::SnapshotGivenUp(G1));
    until(&mut rig, |rig| rig.engines[&follower].digest(G1) == rig.engines[&leader].digest(G1));
}

#[test]
fn near_the_measured_limit_writes_entries_and_snapshots_wait_but_deletes_pass() {
    let (mut rig, leader, follower) = three(UNLIMITED);
    rig.engines.get_mut(&leader).unwrap().set_budget(UNLIMITED);
    let measure = |rig: &mut Rig, node, bytes| {
        rig.engines.get_mut(&node).unwrap().set_memory_available(bytes);
        (0..20).for_each(|_| rig.tick());
    };
    let has_converged = |rig: &Rig| rig.engines[&follower].digest(G1) == rig.engines[&leader].digest(G1);
    measure(&mut rig, follower, Some(VALUE_BYTES));
    fill(&mut rig, G1, 5);
    assert_eq!(rig.engines[&follower].usage().data_bytes, 0);

    measure(&mut rig, leader, Some(VALUE_BYTES));
    let (session, op) = (rig.session(leader, "k"), WriteOp::Put(vec![7]));
    let put = RequestBody::Write { session, sequence: 1, settled: 0, key: "k".into(), op };
    assert_eq!(rig.call(leader, put), [Reply::Refused(RefusalReason::Busy)]);
    delete(&mut rig, G1, 0..1);

    measure(&mut rig, leader, None);
    assert!(!has_converged(&rig));
    measure(&mut rig, follower, None);
    until(&mut rig, has_converged);
}

#[test]
fn a_shard_that_does_not_fit_stays_with_its_donor_until_it_does() {
    let (mut rig, moved) = (disjoint_groups(), shard("t"));
    let from = owner(&rig, moved).0;
    let to = if from == G1 { G2 } else { G1 };
    fill(&mut rig, from, 20);
    let budget = Budget { import_bytes: 5 * VALUE_BYTES, ..UNLIMITED };
    rig.engines.values_mut().for_each(|engine| engine.set_budget(budget));
    let (base, recipient) = (newest(&rig).number, leader(&rig, to).expect("a leader"));
    admin(&mut rig, 7, base, AdminChange::Move { shard: moved, to });
    for _ in 0..300 {
        rig.tick();
        assert!(rig.engines[&recipient].usage().data_bytes < 15 * VALUE_BYTES);
    }
    assert!(owner(&rig, moved).0 == from && rig.engines[&recipient].lacks_memory());
    assert!(newest(&rig).number < base + 5, "the attempts back off");

    delete(&mut rig, from, 3..20);
    until(&mut rig, |rig| owner(rig, moved).0 == to);
}
