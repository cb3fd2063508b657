//! Rejected commands give their reason and have no effect.

use ordeal_client::wire::{
    ADDRESS_BYTES_MAX, AdminChange, Decision, GROUPS_MAX, GroupId, MEMBERS_MAX, Members, NodeId,
    RejectReason, ShardId,
};

use super::tests::{
    admin, apply_admin, cancel, controller, counts, create, join, leave, members, move_to, refused, settle,
};
use super::*;

#[test]
fn invalid_changes_are_rejected() {
    let mut machine = controller(4, [1, 2]);
    apply_admin(&mut machine, join([3]));
    apply_admin(&mut machine, leave([2]));
    let one = |group, members: Members| AdminChange::Join([(GroupId(group), members)].into());
    let member = |node, address: &str| -> Members { [(NodeId(node), address.to_owned())].into() };
    let (long, n9) = ("x".repeat(ADDRESS_BYTES_MAX + 1), NodeId(9));
    let address = |bytes| {
        let limit = ADDRESS_BYTES_MAX as u64;
        RejectReason::Address { group: GroupId(9), node: NodeId(40), bytes, limit }
    };
    let invalid_members =
        |members| RejectReason::Members { group: GroupId(9), members, limit: MEMBERS_MAX as u64 };
    let many = (1..).map(|node| (NodeId(node), "x:1".to_owned())).take(MEMBERS_MAX + 1).collect();
    let two = |group, other| RejectReason::TwoAddresses {
        node: n9,
        group: GroupId(group),
        address: "elsewhere:1".to_owned(),
        other: GroupId(other),
        elsewhere: "n9.test:4000".to_owned(),
    };
    let both = [(GroupId(8), member(40, "a:1")), (GroupId(9), member(40, "b:1"))].into();
    let exists = |group| RejectReason::GroupThere { group: GroupId(group) };
    let unknown = |group| RejectReason::GroupUnknown { group: GroupId(group) };
    let leaving = RejectReason::GroupLeaving { group: GroupId(2) };
    let unknown_shard = RejectReason::ShardUnknown { shard: ShardId(4), shards: 4 };
    let cases = [
        (join([]), RejectReason::NoGroup),
        (join([1]), exists(1)),
        (join([9, 3]), exists(3)),
        (one(0, members(9)), RejectReason::Controller),
        (one(9, Members::new()), invalid_members(0)),
        (one(9, many), invalid_members(MEMBERS_MAX as u64 + 1)),
        (one(9, member(0, "a:1")), invalid_members(1)),
        (one(9, member(40, "")), address(0)),
        (one(9, member(40, &long)), address(ADDRESS_BYTES_MAX as u64 + 1)),
        (one(9, member(9, "elsewhere:1")), two(9, 3)),
        (leave([]), RejectReason::NoGroup),
        (leave([9]), unknown(9)),
        (leave([2]), leaving.clone()),
        (leave([1, 3]), RejectReason::LastGroup),
        (move_to(4, 1), unknown_shard.clone()),
        (move_to(0, 9), unknown(9)),
        (move_to(0, 2), leaving),
        (move_to(0, 0), unknown(0)),
        (cancel(4), unknown_shard),
    ];
    for (change, expected) in cases {
        assert_eq!(refused(&mut machine, change.clone()), expected, "{change:?}");
    }
    let refused = refused(&mut machine, AdminChange::Join(both));
    assert!(matches!(refused, RejectReason::TwoAddresses { node: NodeId(40), .. }), "{refused}");
    // A node may belong to several groups under one address, and a rejoining group may have new addresses.
    apply_admin(&mut machine, one(9, members(3)));
    apply_admin(&mut machine, one(2, member(4, "elsewhere:1")));
}

/// A group id is never reused, including the ids of initial groups and of groups that have left.
#[test]
fn a_group_is_created_only_once() {
    let mut machine = controller(8, [1, 2]);
    let exists = |group| RejectReason::GroupThere { group: GroupId(group) };
    let existed = |group| RejectReason::GroupWasThere { group: GroupId(group) };
    apply_admin(&mut machine, create([3, 4]));
    assert_eq!(counts(machine.latest()), [(1, 4), (2, 4), (3, 0), (4, 0)]);
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(1, 2), (2, 2), (3, 2), (4, 2)]);
    assert_eq!(machine.created()[&GroupId(4)].members, members(4));
    assert_eq!(machine.created()[&GroupId(4)].directories.len(), 3);
    let groups = [(GroupId(0), members(1))].into();
    let zero = AdminChange::Create { groups, directories: [].into() };
    for (change, expected) in [
        (create([]), RejectReason::NoGroup),
        (zero, RejectReason::Controller),
        (create([1]), exists(1)),
        (create([3]), exists(3)),
        (create([5, 4]), exists(4)),
    ] {
        assert_eq!(refused(&mut machine, change.clone()), expected, "{change:?}");
    }
    apply_admin(&mut machine, leave([2, 4]));
    assert_eq!(refused(&mut machine, create([4])), existed(4), "while it leaves");
    settle(&mut machine);
    let restored = Machine::restore(&machine.snapshot()).expect("our own");
    assert_eq!(restored.created(), machine.created());
    for mut machine in [machine, restored] {
        assert_eq!(refused(&mut machine, create([4])), existed(4));
        assert_eq!(refused(&mut machine, create([2])), existed(2));
        assert_eq!(machine.created().len(), 2);
        apply_admin(&mut machine, join([2, 4]));
    }
}

/// A created group keeps its id forever, and its members keep its log.
#[test]
fn groups_that_left_count_towards_the_creation_limit() {
    let mut machine = controller(4, [1]);
    apply_admin(&mut machine, create(2..=GROUPS_MAX));
    settle(&mut machine);
    apply_admin(&mut machine, leave(2..=GROUPS_MAX));
    settle(&mut machine);
    let limit = RejectReason::TooManyGroups { limit: GROUPS_MAX };
    assert_eq!(refused(&mut machine, create([GROUPS_MAX + 1])), limit);
}

#[test]
fn the_number_of_groups_is_limited() {
    let mut machine = controller(4, [1]);
    let limit = RejectReason::TooManyGroups { limit: GROUPS_MAX };
    assert_eq!(refused(&mut machine, join(2..=GROUPS_MAX + 1)), limit);
    apply_admin(&mut machine, join(2..=GROUPS_MAX));
    assert_eq!(refused(&mut machine, join([GROUPS_MAX + 1])), limit);
}

#[test]
fn a_full_history_rejects_admin_changes_but_still_ends_moves() {
    let mut machine = controller(4, [1]);
    apply_admin(&mut machine, join([2]));
    machine.history.fill(HISTORY_BYTES_MAX);
    let full = RejectReason::HistoryFull { limit: HISTORY_BYTES_MAX as u64 };
    assert_eq!(refused(&mut machine, join([3])), full);
    assert_eq!(
        admin(&mut machine, 1_001, 1, join([2])),
        Decision::Done { number: 2 },
        "a retry still gets its original result"
    );
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(1, 2), (2, 2)]);
}
