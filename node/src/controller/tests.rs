//! Scripted controller tests: joins, leaves, migrations and historical queries.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::{
    AdminChange, Cause, CommandId, Configuration, Decision, DirectoryId, EPOCH_FIRST, GroupId, Members, Move,
    MoveEnd, MoveId, NodeId, Owner, RejectReason, ShardId,
};

use super::*;

/// Returns the group's three members, which no other group shares.
pub(super) fn members(group: u32) -> Members {
    (3 * group - 2..=3 * group).map(|node| (NodeId(node), format!("n{node}.test:4000"))).collect()
}

pub(super) fn groups(of: impl IntoIterator<Item = u32>) -> BTreeMap<GroupId, Members> {
    of.into_iter().map(|group| (GroupId(group), members(group))).collect()
}

pub(super) fn controller(shards: u32, of: impl IntoIterator<Item = u32>) -> Machine {
    Machine::new(shards, &groups(of))
}

pub(super) fn join(of: impl IntoIterator<Item = u32>) -> AdminChange {
    AdminChange::Join(groups(of))
}

pub(super) fn create(of: impl IntoIterator<Item = u32>) -> AdminChange {
    let groups = groups(of);
    let nodes = groups.values().flat_map(BTreeMap::keys);
    let directories = nodes.map(|&node| (node, DirectoryId(u64::from(node.0)))).collect();
    AdminChange::Create { groups, directories }
}

pub(super) fn leave(of: impl IntoIterator<Item = u32>) -> AdminChange {
    AdminChange::Leave(of.into_iter().map(GroupId).collect())
}

pub(super) fn move_to(shard: u32, to: u32) -> AdminChange {
    AdminChange::Move { shard: ShardId(shard), to: GroupId(to) }
}

pub(super) fn cancel(shard: u32) -> AdminChange {
    AdminChange::CancelMove { shard: ShardId(shard) }
}

/// Applies a command as the next entry.
pub(super) fn apply(machine: &mut Machine, command: &Command) -> Decision {
    machine.apply(machine.applied() + 1, &command.encode())
}

pub(super) fn admin(machine: &mut Machine, id: u64, base: u64, change: AdminChange) -> Decision {
    apply(machine, &Command::Admin { id: CommandId(id), base, change })
}

/// Applies an admin change based on the newest configuration, and asserts that it succeeds.
pub(super) fn apply_admin(machine: &mut Machine, change: AdminChange) -> u64 {
    let number = machine.latest().number;
    let decision = admin(machine, 1_000 + number, number, change);
    assert_eq!(decision, Decision::Done { number: number + 1 });
    number + 1
}

pub(super) fn end(machine: &mut Machine, shard: ShardId, id: MoveId, end: MoveEnd) -> Decision {
    apply(machine, &Command::MoveEnd { shard, id, end })
}

/// Completes moves until none is open.
pub(super) fn settle(machine: &mut Machine) {
    while let Some((&shard, &Move { id, .. })) = machine.latest().moves.first_key_value() {
        let number = machine.latest().number + 1;
        assert_eq!(end(machine, shard, id, MoveEnd::Adopted), Decision::Done { number });
    }
}

/// Returns the number of shards that each group owns.
pub(super) fn counts(configuration: &Configuration) -> Vec<(u32, usize)> {
    let owns = |group| configuration.owners.iter().filter(|owner| owner.group == group).count();
    configuration.groups.keys().map(|&group| (group.0, owns(group))).collect()
}

pub(super) fn refused(machine: &mut Machine, change: AdminChange) -> RejectReason {
    let (number, before) = (machine.latest().number, machine.digest());
    let decision = admin(machine, 7, number, change);
    assert_eq!(machine.digest(), before, "a rejected command has no effect");
    match decision {
        Decision::Refused(reason) => reason,
        Decision::Done { .. } | Decision::Conflict { .. } => panic!("{decision:?}"),
    }
}

#[test]
fn a_new_cluster_spreads_its_shards_over_its_groups() {
    let machine = controller(10, [1, 2, 4]);
    let first = machine.latest();
    assert_eq!((first.number, &first.cause), (1, &Cause::Created));
    let owners: Vec<u32> = first.owners.iter().map(|owner| owner.group.0).collect();
    assert_eq!(owners, [1, 2, 4, 1, 2, 4, 1, 2, 4, 1]);
    assert!(first.owners.iter().all(|owner| owner.epoch == EPOCH_FIRST));
    assert_eq!(first.groups[&GroupId(4)].members, members(4));
    assert!(first.moves.is_empty());
}

/// After a join or leave, every shard has an existing owner and the groups differ by at most one shard.
#[test]
fn joins_and_leaves_rebalance_the_shards() {
    let mut machine = controller(10, [1]);
    apply_admin(&mut machine, join([2]));
    assert_eq!(counts(machine.latest()), [(1, 10), (2, 0)], "ownership changes only when a move ends");
    assert_eq!(machine.latest().moves.len(), 5, "the moves open immediately");
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(1, 5), (2, 5)]);
    apply_admin(&mut machine, join([3]));
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(1, 4), (2, 3), (3, 3)]);
    apply_admin(&mut machine, leave([1]));
    assert!(machine.latest().groups[&GroupId(1)].leaving, "a leaving group stays while it owns shards");
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(2, 5), (3, 5)]);
    apply_admin(&mut machine, leave([2]));
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(3, 10)]);
}

/// Rebalancing moves as few shards as possible.
#[test]
fn several_groups_join_or_leave_in_one_step_with_the_fewest_moves() {
    let mut machine = controller(64, [1, 2, 3]);
    let before = machine.latest().owners.clone();
    let number = apply_admin(&mut machine, join([4, 5, 6, 7, 8]));
    assert_eq!(machine.latest().number, number, "one step");
    settle(&mut machine);
    let after = machine.latest().owners.clone();
    assert!(counts(machine.latest()).iter().all(|&(_, count)| count == 8));
    let kept = before.iter().zip(&after).filter(|(before, after)| before == after).count();
    assert_eq!(kept, 24, "8 from each existing group");
    apply_admin(&mut machine, leave([4, 5, 6, 7, 8]));
    assert_eq!(machine.latest().moves.len(), 40, "only the leaving groups' shards move");
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(1, 22), (2, 21), (3, 21)]);
}

/// An explicit move holds until the next join or leave.
#[test]
fn an_explicit_move_reassigns_a_shard() {
    let mut machine = controller(10, [1, 2]);
    for shard in 0..10 {
        apply_admin(&mut machine, move_to(shard, if shard < 5 { 1 } else { 2 }));
    }
    settle(&mut machine);
    let owners: Vec<u32> = machine.latest().owners.iter().map(|owner| owner.group.0).collect();
    assert_eq!(owners, [1, 1, 1, 1, 1, 2, 2, 2, 2, 2]);
    apply_admin(&mut machine, move_to(0, 2));
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(1, 4), (2, 6)]);
    // A move to the current owner creates a configuration but opens no move.
    apply_admin(&mut machine, move_to(0, 2));
    assert!(machine.latest().moves.is_empty());
    apply_admin(&mut machine, join([3]));
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(1, 3), (2, 4), (3, 3)]);
}

/// A numbered configuration never changes.
#[test]
fn a_numbered_configuration_is_immutable() {
    let mut machine = controller(4, [1, 2]);
    let mut seen = vec![machine.latest().clone()];
    for round in 0..60 {
        let changes = [join([3, 4]), move_to(round % 4, 1 + round % 4), leave([3, 4])];
        for change in changes {
            apply_admin(&mut machine, change);
            seen.push(machine.latest().clone());
            while let Some((&shard, &Move { id, .. })) = machine.latest().moves.first_key_value() {
                end(&mut machine, shard, id, MoveEnd::Adopted);
                seen.push(machine.latest().clone());
            }
        }
    }
    assert!(machine.history.segments() > 20, "the history spans many segments");
    let restored = Machine::restore(&machine.snapshot()).expect("our own");
    for machine in [&machine, &restored, &machine.clone()] {
        for (number, configuration) in (1..).zip(&seen) {
            assert_eq!(machine.query(number).as_ref(), Some(configuration), "number {number}");
        }
        assert_eq!(machine.query(0), None);
        assert_eq!(machine.query(seen.len() as u64 + 1), None);
        assert_eq!(machine.query(u64::MAX), None);
    }
}

/// Of two commands with the same base, one gets a conflict and overwrites nothing.
#[test]
fn concurrent_admin_changes_are_not_lost() {
    let mut machine = controller(10, [1]);
    let base = machine.latest().number;
    let mut waiting: Vec<u32> = (2..=11).collect();
    let mut conflicts = 0;
    let mut seen: BTreeMap<u32, u64> = waiting.iter().map(|&group| (group, base)).collect();
    while !waiting.is_empty() {
        waiting.retain(|&group| match admin(&mut machine, u64::from(group), seen[&group], join([group])) {
            Decision::Done { .. } => false,
            Decision::Conflict { current } => {
                conflicts += 1;
                seen.insert(group, current);
                true
            }
            Decision::Refused(reason) => panic!("{reason}"),
        });
    }
    assert_eq!(conflicts, 9 * 10 / 2, "one pending change succeeds per round");
    assert_eq!(machine.staying(), (1..=11).map(GroupId).collect());
    settle(&mut machine);
    assert!(counts(machine.latest()).iter().all(|&(_, count)| count <= 1));
}

#[test]
fn a_change_conflicts_only_with_unseen_admin_changes() {
    let mut machine = controller(4, [1]);
    let base = apply_admin(&mut machine, join([2]));
    settle(&mut machine);
    assert!(machine.latest().number > base, "moves have ended");
    let report = Command::GroupMembers { group: GroupId(1), at: 9, members: members(5) };
    assert!(matches!(apply(&mut machine, &report), Decision::Done { .. }));
    let current = machine.latest().number;
    for wrong_base in [0, 1, base - 1, current + 1, u64::MAX] {
        assert_eq!(
            admin(&mut machine, 5, wrong_base, join([3])),
            Decision::Conflict { current },
            "{wrong_base}"
        );
    }
    assert_eq!(admin(&mut machine, 5, base, join([3])), Decision::Done { number: current + 1 });
}

/// A retry gets the original result, whatever has happened since.
#[test]
fn a_retry_gets_the_original_result() {
    let mut machine = controller(4, [1]);
    let (change, done) = (join([2]), Decision::Done { number: 2 });
    assert_eq!(admin(&mut machine, 42, 1, change.clone()), done);
    settle(&mut machine);
    apply_admin(&mut machine, leave([2]));
    settle(&mut machine);
    let mut restored = Machine::restore(&machine.snapshot()).expect("our own");
    for machine in [&mut machine, &mut restored] {
        let before = machine.digest();
        assert_eq!(admin(machine, 42, 1, change.clone()), done);
        assert_eq!(admin(machine, 42, 3, change.clone()), done, "the retry's base does not matter");
        let taken = Decision::Refused(RejectReason::IdTaken { number: 2 });
        assert_eq!(
            admin(machine, 42, 1, join([3])),
            taken,
            "a different command with the same id is not a retry"
        );
        assert_eq!(machine.digest(), before);
    }
}

/// Only the open migration can end, and only once.
#[test]
fn a_move_ends_once() {
    let mut machine = controller(2, [1, 2]);
    let shard = ShardId(0);
    apply_admin(&mut machine, move_to(0, 2));
    let (from, to) = (GroupId(1), GroupId(2));
    let open = Move { id: MoveId(1), from, to, epoch: 1, unwanted: false };
    assert_eq!(machine.latest().moves, [(shard, open)].into());
    let number = machine.latest().number + 1;
    let done = Decision::Done { number };
    for _ in 0..3 {
        assert_eq!(end(&mut machine, shard, MoveId(1), MoveEnd::Adopted), done);
        assert_eq!(machine.latest().owner(shard), Some(Owner { group: to, epoch: 2 }));
        assert_eq!(machine.latest().number, number);
    }
    let otherwise = Decision::Refused(RejectReason::MoveEndedOtherwise { id: MoveId(1), number });
    assert_eq!(end(&mut machine, shard, MoveId(1), MoveEnd::Cancelled), otherwise);
    for (shard, id) in [(0, 2), (1, 1), (2, 1), (0, 0)] {
        let (shard, id) = (ShardId(shard), MoveId(id));
        let unknown = Decision::Refused(RejectReason::MoveUnknown { shard, id });
        assert_eq!(end(&mut machine, shard, id, MoveEnd::Adopted), unknown);
    }
    // A late end of an old move must not end a later move of the same shard.
    apply_admin(&mut machine, move_to(0, 1));
    assert_eq!(end(&mut machine, shard, MoveId(1), MoveEnd::Adopted), done);
    assert_eq!(machine.latest().moves[&shard].id, MoveId(2));
}

/// A returning shard always gets a new epoch.
#[test]
fn a_returning_shard_gets_a_new_epoch() {
    let mut machine = controller(1, [1, 2]);
    for epoch in 2..10 {
        let to = 1 + u32::from(machine.latest().owners[0].group == GroupId(1));
        apply_admin(&mut machine, move_to(0, to));
        settle(&mut machine);
        assert_eq!(machine.latest().owners, [Owner { group: GroupId(to), epoch }]);
    }
}

#[test]
fn a_cancelled_move_reopens_while_its_target_stands() {
    let mut machine = controller(2, [1, 2]);
    apply_admin(&mut machine, move_to(0, 2));
    assert!(matches!(end(&mut machine, ShardId(0), MoveId(1), MoveEnd::Cancelled), Decision::Done { .. }));
    let again = machine.latest().moves[&ShardId(0)];
    assert_eq!((again.id, again.to, again.epoch), (MoveId(2), GroupId(2), 1));
}

#[test]
fn a_cancelled_move_leaves_the_shard_where_it_is_or_brings_it_back() {
    for (outcome, left) in [(MoveEnd::Cancelled, 0), (MoveEnd::Adopted, 1)] {
        let mut machine = controller(2, [1, 2]);
        apply_admin(&mut machine, move_to(0, 2));
        apply_admin(&mut machine, cancel(0));
        let open = machine.latest().moves[&ShardId(0)];
        assert!(open.unwanted && open.id == MoveId(1), "the donor cancels it if it still can");
        end(&mut machine, ShardId(0), MoveId(1), outcome);
        assert_eq!(machine.latest().moves.len(), left);
        settle(&mut machine);
        assert_eq!(machine.latest().owners[0].group, GroupId(1));
        assert_eq!(refused(&mut machine, cancel(0)), RejectReason::NotMoving { shard: ShardId(0) });
    }
    let mut machine = controller(2, [1, 2]);
    apply_admin(&mut machine, leave([1]));
    let leaving = RejectReason::GroupLeaving { group: GroupId(1) };
    assert_eq!(refused(&mut machine, cancel(0)), leaving, "no shard stays with a leaving group");
}

#[test]
fn a_move_continues_when_its_target_is_restored() {
    let mut machine = controller(2, [1, 2, 3]);
    apply_admin(&mut machine, move_to(0, 2));
    apply_admin(&mut machine, move_to(0, 3));
    let open = machine.latest().moves[&ShardId(0)];
    assert!(open.unwanted && open.to == GroupId(2), "one open move per shard");
    apply_admin(&mut machine, move_to(0, 2));
    assert_eq!(machine.latest().moves[&ShardId(0)], Move { unwanted: false, ..open });
}

/// A group may leave before it has received its shards, and rejoin before it is drained.
#[test]
fn a_group_leaves_before_its_shards_arrive_and_rejoins() {
    let mut machine = controller(4, [1, 2]);
    apply_admin(&mut machine, join([3]));
    let arriving = machine.latest().moves.clone();
    apply_admin(&mut machine, leave([3]));
    let unwanted = |machine: &Machine| machine.latest().moves.values().filter(|open| open.unwanted).count();
    assert_eq!((unwanted(&machine), arriving.len()), (1, 1));
    assert!(machine.latest().groups.contains_key(&GroupId(3)), "while a move to it is open");
    apply_admin(&mut machine, join([3]));
    assert_eq!(machine.latest().moves, arriving, "the same move continues");
    apply_admin(&mut machine, leave([3]));
    let (&shard, open) = arriving.first_key_value().expect("one");
    end(&mut machine, shard, open.id, MoveEnd::Cancelled);
    assert!(machine.latest().moves.is_empty());
    assert_eq!(machine.staying(), [1, 2].map(GroupId).into());
    assert!(
        !machine.latest().groups.contains_key(&GroupId(3)),
        "the group is removed when its last move ends"
    );
    apply_admin(&mut machine, join([3]));
    assert_eq!(machine.latest().moves.len(), 1);
}

/// A shard migrating to a leaving group stays with its owner if that adds no moves. Otherwise it would move
/// twice.
#[test]
fn shards_that_have_not_left_yet_stay() {
    let mut machine = controller(64, [1, 2]);
    apply_admin(&mut machine, join([3, 4]));
    apply_admin(&mut machine, leave([3, 4]));
    assert!(machine.latest().moves.values().all(|open| open.unwanted));
    for (shard, open) in machine.latest().moves.clone() {
        end(&mut machine, shard, open.id, MoveEnd::Cancelled);
    }
    assert_eq!(counts(machine.latest()), [(1, 32), (2, 32)]);
    assert!(machine.latest().owners.iter().all(|owner| owner.epoch == 1), "nothing ever moved");
}

/// The configuration holds the addresses and tracks their changes.
#[test]
fn a_group_reports_its_members() {
    let mut machine = controller(4, [1, 2]);
    let group = GroupId(1);
    let mut report_members =
        |at, of| apply(&mut machine, &Command::GroupMembers { group, at, members: members(of) });
    let outdated = |at| Decision::Refused(RejectReason::MembersOutdated { group, at });
    assert_eq!(report_members(0, 5), outdated(0), "the initial members are known");
    assert_eq!(report_members(7, 5), Decision::Done { number: 2 });
    assert_eq!(report_members(9, 6), Decision::Done { number: 3 });
    assert_eq!(report_members(9, 6), Decision::Done { number: 3 }, "once");
    assert_eq!(report_members(7, 5), outdated(9), "an older report is ignored");
    assert_eq!(machine.latest().groups[&group].members, members(6));
    let unknown = Command::GroupMembers { group: GroupId(9), at: 1, members: members(9) };
    let decision = apply(&mut machine, &unknown);
    assert_eq!(decision, Decision::Refused(RejectReason::GroupUnknown { group: GroupId(9) }));
    // The group leaves and is recreated on other nodes, so its log restarts too.
    apply_admin(&mut machine, leave([1]));
    apply_admin(&mut machine, AdminChange::Join([(group, members(8))].into()));
    let info = &machine.latest().groups[&group];
    assert_eq!((&info.members, info.at, info.leaving), (&members(8), 0, false));
    let report = Command::GroupMembers { group, at: 7, members: members(5) };
    assert!(matches!(apply(&mut machine, &report), Decision::Done { .. }));
    assert_eq!(machine.latest().groups[&group].members, members(5));
}

/// A group may have no shards.
#[test]
fn there_may_be_more_groups_than_shards() {
    let mut machine = controller(2, [1, 2, 3]);
    apply_admin(&mut machine, join([4]));
    assert!(machine.latest().moves.is_empty());
    apply_admin(&mut machine, leave([1]));
    settle(&mut machine);
    assert_eq!(counts(machine.latest()), [(2, 1), (3, 1), (4, 0)]);
    apply_admin(&mut machine, leave([4]));
    assert!(!machine.latest().groups.contains_key(&GroupId(4)), "a group without shards leaves immediately");
}

#[test]
#[should_panic(expected = "entry 3 follows 1")]
fn skipping_an_entry_panics() {
    let mut machine = controller(1, [1]);
    machine.skip(1);
    machine.skip(3);
}

#[test]
#[should_panic(expected = "entry 1 was validated before it was proposed")]
fn an_invalid_command_stops_the_replica() {
    controller(1, [1]).apply(1, b"\x01\xff");
}

#[test]
#[should_panic(expected = "the first configuration is invalid: the controller is not a data group")]
fn the_initial_groups_must_be_valid() {
    let groups = [(GroupId(0), members(1))].into();
    drop(Machine::new(4, &groups));
}

impl Machine {
    fn staying(&self) -> BTreeSet<GroupId> {
        let groups = self.latest().groups.iter();
        groups.filter(|(_, info)| !info.leaving).map(|(&group, _)| group).collect()
    }
}
