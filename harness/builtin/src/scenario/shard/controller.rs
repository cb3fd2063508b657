//! The shard controller: TestBasic and TestMulti of `shardctrler`.
//!
//! suite: groups are only names, and its check for minimal transfers compares nothing. Here each change is
//! settled and its migrations are counted.

use std::collections::BTreeSet;

use ordeal_base::threads::concurrently;
use ordeal_client::wire::{Cause as ChangeCause, Configuration, GroupId, Owner, ShardId};

use crate::scenario::context::Testbed;
use crate::scenario::context::admin::{AdminClient, is_even, owned};
use crate::scenario::context::groups::MOVES_TIME_MAX;
use crate::scenario::{Halt, Layout, Step};

scenarios! {
    defaults { nodes: 5, layout: Layout { groups: 12, replicas: Some(3), shards: 10 } }

    /// Groups join and leave one by one and shards are moved manually; past configurations never change,
    /// whichever node is down.
    "controller-basic" { source: "TestBasic shardctrler", seconds: 25, script: basic }
    /// Several groups join or leave in a single configuration; the next leader reports the same history.
    "controller-multi" { source: "TestMulti shardctrler", seconds: 15, script: multi }
}

/// The group that never leaves, since shards need an owner.
const PERMANENT_GROUP: u32 = 12;
/// Together with `PERMANENT_GROUP`, one group per shard.
const OTHERS: [u32; 9] = [1, 2, 3, 4, 5, 6, 7, 8, 9];

/// Checks that exactly these groups own shards, evenly, and still have their initial members.
fn shared_by(testbed: &mut Testbed<'_>, groups: &[u32]) -> Step<Configuration> {
    let now = testbed.settle(MOVES_TIME_MAX)?;
    let expected: BTreeSet<GroupId> = groups.iter().copied().map(GroupId).collect();
    let found: BTreeSet<GroupId> = now.groups.keys().copied().collect();
    if found != expected || !is_even(&now) || now.owners.iter().any(|owner| !expected.contains(&owner.group))
    {
        return Halt::violation(format!("expected shards balanced over {expected:?}: {now:?}"));
    }
    for (group, info) in &now.groups {
        let mut nodes = testbed.nodes_of(group.0);
        nodes.sort_unstable();
        let as_given = |node| testbed.factory.members.get(node) == info.members.get(node);
        if !info.members.keys().eq(nodes.iter()) || !nodes.iter().all(as_given) {
            return Halt::violation(format!(
                "{group} should have the members {nodes:?}, but has {:?}",
                info.members
            ));
        }
    }
    Ok(now)
}

/// Checks that rebalancing moved the fewest shards: only to joining groups, or only from leaving ones.
fn minimal(before: &Configuration, after: &Configuration) -> Step {
    let (shards, groups) = (before.owners.len(), after.groups.len());
    let (small, large) = (shards / groups, shards.div_ceil(groups));
    let moved = before.owners.iter().zip(&after.owners).filter(|(old, new)| old.group != new.group).count();
    let joins = after.groups.keys().filter(|group| !before.groups.contains_key(group)).count();
    let (mut too_many, mut of_leaving) = (0, 0);
    for group in before.groups.keys() {
        let (had, has) = (owned(before, group.0), owned(after, group.0));
        let stays = after.groups.contains_key(group);
        too_many += had.saturating_sub(large);
        of_leaving += if stays { 0 } else { had };
        if stays && ((joins > 0 && has > had) || (joins == 0 && has < had)) {
            return Halt::violation(format!(
                "{group} went from {had} to {has} shards when other groups joined or left"
            ));
        }
    }
    let needed = if joins > 0 { too_many.max(joins * small) } else { of_leaving };
    if moved != needed {
        return Halt::violation(format!(
            "between configurations {} and {}, {moved} shards moved where {needed} suffice",
            before.number, after.number
        ));
    }
    Ok(())
}

fn basic(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[PERMANENT_GROUP])?;
    let mut configurations = vec![shared_by(testbed, &[PERMANENT_GROUP])?];
    testbed.join(&[1])?;
    configurations.push(shared_by(testbed, &[1, PERMANENT_GROUP])?);
    testbed.join(&[2])?;
    configurations.push(shared_by(testbed, &[1, 2, PERMANENT_GROUP])?);
    testbed.leave(&[1])?;
    configurations.push(shared_by(testbed, &[2, PERMANENT_GROUP])?);
    testbed.leave(&[2])?;
    configurations.push(shared_by(testbed, &[PERMANENT_GROUP])?);
    historical(testbed, &configurations)?;
    manual_moves(testbed)?;
    concurrent(testbed)?;
    let mut present = vec![PERMANENT_GROUP, 1, 2, 3, 4];
    for group in [5, 6, 7, 8, 9] {
        let before = testbed.settle(MOVES_TIME_MAX)?;
        testbed.join(&[group])?;
        present.push(group);
        minimal(&before, &shared_by(testbed, &present)?)?;
    }
    for group in [5, 6, 7, 8, 9] {
        let before = testbed.settle(MOVES_TIME_MAX)?;
        testbed.leave(&[group])?;
        present.retain(|other| *other != group);
        minimal(&before, &shared_by(testbed, &present)?)?;
    }
    Ok(())
}

/// Checks that past configurations stay readable while each node in turn is down.
fn historical(testbed: &mut Testbed<'_>, configurations: &[Configuration]) -> Step {
    for node in testbed.nodes() {
        testbed.crash(node)?;
        for configuration in configurations {
            let reported = testbed.admin()?.at(configuration.number)?;
            if reported != *configuration {
                return Halt::violation(format!(
                    "a configuration changed from {configuration:?} to {reported:?}"
                ));
            }
        }
        testbed.restart(node)?;
    }
    testbed.wait_for_all_leaders()
}

/// Checks that each manual move takes effect and that no later one undoes it.
fn manual_moves(testbed: &mut Testbed<'_>) -> Step {
    testbed.join(&[3])?;
    testbed.join(&[4])?;
    shared_by(testbed, &[3, 4, PERMANENT_GROUP])?;
    let wanted = |shard: u32| if shard < 5 { 3 } else { 4 };
    for shard in (0..10).map(ShardId) {
        let before = testbed.admin()?.newest()?;
        let number = testbed.move_shard(shard, wanted(shard.0))?;
        if number <= before.number {
            return Halt::violation(format!("a move made configuration {number} after {}", before.number));
        }
        testbed.wait_for_owner(shard, wanted(shard.0))?;
    }
    let now = testbed.settle(MOVES_TIME_MAX)?;
    let is_expected = |(shard, owner): (ShardId, Owner)| owner.group == GroupId(wanted(shard.0));
    if !now.shards().all(is_expected) {
        return Halt::violation(format!("shards are not where they were moved to: {now:?}"));
    }
    testbed.leave(&[3])?;
    testbed.leave(&[4])?;
    shared_by(testbed, &[PERMANENT_GROUP]).map(|_| ())
}

/// suite: ten concurrent clients each add two groups and remove one. Here four do, because each needs its own
/// groups.
fn concurrent(testbed: &mut Testbed<'_>) -> Step {
    let mut admins = Vec::new();
    for number in 1..=4 {
        admins.push((number, testbed.factory.admin()?));
    }
    let run_admin = |(number, mut admin): (u32, AdminClient)| -> Step<Vec<u64>> {
        let temporary = number + 4;
        let numbers = [admin.join(&[temporary])?, admin.join(&[number])?, admin.leave(&[temporary])?];
        for changed in &numbers {
            let reported = admin.at(changed.number)?;
            if !matches!(reported.cause, ChangeCause::Requested { command, .. } if command == changed.id) {
                return Halt::violation(format!(
                    "{:?} was reported to have created {reported:?}, which has another cause",
                    changed.id
                ));
            }
        }
        Ok(numbers.iter().map(|changed| changed.number).collect())
    };
    let created = concurrently(admins, run_admin)?.concat();
    if created.iter().collect::<BTreeSet<_>>().len() != created.len() {
        return Halt::violation(format!("two changes got the same configuration number: {created:?}"));
    }
    shared_by(testbed, &[1, 2, 3, 4, PERMANENT_GROUP]).map(|_| ())
}

fn multi(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[PERMANENT_GROUP])?;
    let steps: [(&[u32], &[u32]); 4] = [(&[1, 2], &[]), (&[3], &[]), (&[], &[1, 3]), (&[], &[2])];
    let mut present = vec![PERMANENT_GROUP];
    for (joining, leaving) in steps {
        reconfigure(testbed, &mut present, joining, leaving)?;
    }
    reconfigure(testbed, &mut present, &OTHERS, &[])?;
    reconfigure(testbed, &mut present, &[], &OTHERS[..6])?;
    reconfigure(testbed, &mut present, &OTHERS[..3], &[])?;
    next_leader_agrees(testbed)
}

/// Checks that a change of several groups makes one configuration and moves the fewest shards.
fn reconfigure(testbed: &mut Testbed<'_>, present: &mut Vec<u32>, joining: &[u32], leaving: &[u32]) -> Step {
    let before = testbed.settle(MOVES_TIME_MAX)?;
    let number = if leaving.is_empty() { testbed.join(joining)? } else { testbed.leave(leaving)? };
    let created = testbed.admin()?.at(number)?;
    if number != before.number + 1 || !matches!(created.cause, ChangeCause::Requested { .. }) {
        return Halt::violation(format!("one change after configuration {} made {created:?}", before.number));
    }
    present.extend(joining);
    present.retain(|group| !leaving.contains(group));
    minimal(&before, &shared_by(testbed, present)?)
}

/// suite: its loop never checks that a new leader exists. This one waits for it.
fn next_leader_agrees(testbed: &mut Testbed<'_>) -> Step {
    let before = testbed.admin()?.history()?;
    let leader = testbed.leader_of(0)?;
    testbed.crash(leader)?;
    let next = testbed.leader_of(0)?;
    let after = testbed.admin()?.history()?;
    testbed.restart(leader)?;
    if next == leader || after.get(..before.len()) != Some(&before[..]) {
        return Halt::violation(format!("{next} reports a different history than {leader} did"));
    }
    Ok(())
}
