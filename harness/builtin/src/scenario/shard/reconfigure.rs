//! TestInitQuery to TestJoinLeave5B, with twelve shards and sixty keys.
//!
//! suite: a client freezes, copies and deletes shards. Here the groups do, and the scripts check that a
//! change is atomic, finishes when it can, and leaves other shards available.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ordeal_client::wire::{Cause as ChangeCause, GroupId};

use crate::scenario::context::admin::{is_even, is_settled, owned};
use crate::scenario::context::groups::{A, B, C, ExpectedValues, MOVES_TIME_MAX, NODES};
use crate::scenario::context::load::{Kind, Load};
use crate::scenario::context::{ELECTION, Testbed, ms};
use crate::scenario::{Halt, Layout, SHORTEST, Step};

scenarios! {
    defaults { nodes: NODES, layout: FEW }

    /// The first configuration balances shards over all groups; after the others leave, one group owns them
    /// all.
    "init-query" { source: "TestInitQuery 5A", seconds: 5, script: init_query }
    /// One group of three owns all shards; every key is readable after its leader is killed.
    "static-one-group" { source: "TestStaticOneShardGroup 5A", seconds: 6, script: static_one_group }
    /// A join makes one configuration; while either group is down, exactly the other's keys are readable.
    "join-basic" { source: "TestJoinBasic 5A", seconds: 15, script: join_basic }
    /// Half of sixty 1000-byte keys migrate; the two groups together store barely more than one did.
    "delete-basic" { source: "TestDeleteBasic 5A", seconds: 12, node_args: SHORTEST, script: delete_basic }
    /// A group leaves, is killed, restarts and joins again.
    "join-leave-basic" { source: "TestJoinLeaveBasic 5A", seconds: 15, script: join_leave_basic }
    /// Eight groups join one by one and leave one by one.
    "many-join-leave-reliable" {
        source: "TestManyJoinLeaveReliable 5A",
        seconds: 20,
        layout: MANY,
        script: |testbed| many_join_leave(testbed, false),
    }
    /// Eight groups join and leave one by one over an unreliable network.
    "many-join-leave-unreliable" {
        source: "TestManyJoinLeaveUnreliable 5A",
        seconds: 40,
        layout: MANY,
        script: |testbed| many_join_leave(testbed, true),
    }
    /// Three groups are killed and restarted just after rebalancing.
    "groups-shutdown" { source: "TestShutdown 5A", seconds: 8, script: shutdown }
    /// Two of four groups are killed; all keys of the others are read within 2 s.
    "progress-shutdown" { source: "TestProgressShutdown 5A", seconds: 8, script: progress_shutdown }
    /// While a group keeps joining and leaving, at least 100 gets of unmoved keys complete in 4 s.
    "progress-join" { source: "TestProgressJoin 5A", seconds: 12, script: progress_join }
    /// A client puts and gets while eight groups join and leave.
    "one-concurrent-clerk-reliable" {
        source: "TestOneConcurrentClerkReliable 5A",
        seconds: 20,
        layout: MANY,
        script: |testbed| concurrent_clients(testbed, 1, false),
    }
    /// Ten clients put and get while eight groups join and leave.
    "many-concurrent-clerks-reliable" {
        source: "TestManyConcurrentClerkReliable 5A",
        seconds: 20,
        layout: MANY,
        script: |testbed| concurrent_clients(testbed, 10, false),
    }
    /// A client puts and gets over an unreliable network while eight groups join and leave.
    "one-concurrent-clerk-unreliable" {
        source: "TestOneConcurrentClerkUnreliable 5A",
        seconds: 25,
        layout: MANY,
        script: |testbed| concurrent_clients(testbed, 1, true),
    }
    /// Ten clients put and get over an unreliable network while eight groups join and leave.
    "many-concurrent-clerks-unreliable" {
        source: "TestManyConcurrentClerkUnreliable 5A",
        seconds: 25,
        layout: MANY,
        script: |testbed| concurrent_clients(testbed, 10, true),
    }
    /// A join and a leave each block while a group that they need is down, and finish within 2 s of its
    /// restart.
    "join-leave-blocked" { source: "TestJoinLeave5B 5B", seconds: 15, script: join_leave_blocked }
}

/// The suite's twelve shards.
pub(crate) const FEW: Layout = Layout { groups: 4, replicas: Some(3), shards: 12 };
/// Eight groups that join and leave, one that stays, and g1. Each node hosts two or three of them.
const MANY: Layout = Layout { groups: 10, replicas: Some(3), shards: 12 };
/// Groups on the same nodes as A, which go down with it.
const SAME_NODES_AS_A: u32 = A + 4;
const AGAIN_SAME_NODES_AS_A: u32 = A + 8;
/// 60 keys, as in the suite.
const KEYS_PER_SHARD: usize = 5;

/// Keeps only `groups`, and writes one word to each of the suite's sixty keys.
pub(crate) fn sixty_keys_in(testbed: &mut Testbed<'_>, groups: &[u32]) -> Step<ExpectedValues> {
    testbed.keep_only(groups)?;
    testbed.fill_shards(KEYS_PER_SHARD, 8)
}

/// suite: the first configuration has one group. Here it has all initial groups.
fn init_query(testbed: &mut Testbed<'_>) -> Step {
    testbed.wait_for_all_leaders()?;
    let first = testbed.admin()?.at(1)?;
    let all: BTreeSet<GroupId> = (1..=testbed.layout.groups).map(GroupId).collect();
    let groups: BTreeSet<GroupId> = first.groups.keys().copied().collect();
    if first.cause != ChangeCause::Created || groups != all || !is_even(&first) || !first.moves.is_empty() {
        return Halt::violation(format!("the first configuration is {first:?}"));
    }
    testbed.keep_only(&[A])?;
    let now = testbed.admin()?.newest()?;
    match (owned(&now, A), now.groups.len()) {
        (12, 1) => Ok(()),
        found => Halt::violation(format!("expected one group with 12 shards, found {found:?}: {now:?}")),
    }
}

fn static_one_group(testbed: &mut Testbed<'_>) -> Step {
    let expected = sixty_keys_in(testbed, &[A])?;
    testbed.check_all(&expected)?;
    let leader = testbed.leader_of(A)?;
    testbed.crash(leader)?;
    testbed.check_all(&expected)?;
    testbed.restart(leader)
}

/// Adds a group, and checks that this makes one configuration, balances the shards and loses no data.
fn joined(testbed: &mut Testbed<'_>, group: u32, expected: &ExpectedValues) -> Step {
    let before = testbed.admin()?.newest()?;
    let number = testbed.join(&[group])?;
    let configuration = testbed.admin()?.at(number)?;
    if number != before.number + 1 || !configuration.groups.contains_key(&GroupId(group)) {
        return Halt::violation(format!(
            "g{group} joined after configuration {}: {configuration:?}",
            before.number
        ));
    }
    let now = testbed.settle(MOVES_TIME_MAX)?;
    if !is_even(&now) {
        return Halt::violation(format!("shards are unbalanced after a join: {now:?}"));
    }
    testbed.check_all(expected)
}

/// Checks that exactly the other groups' keys are readable while `down` is down, and restarts it.
pub(crate) fn only_the_others_serve(
    testbed: &mut Testbed<'_>,
    expected: &ExpectedValues,
    down: u32,
    others: &[u32],
) -> Step {
    testbed.kill_groups(&[down])?;
    testbed.answered_only_by(expected, others)?;
    testbed.restart_groups(&[down])?;
    testbed.check_all(expected)
}

fn join_basic(testbed: &mut Testbed<'_>) -> Step {
    let expected = sixty_keys_in(testbed, &[A])?;
    joined(testbed, B, &expected)?;
    only_the_others_serve(testbed, &expected, A, &[B])?;
    only_the_others_serve(testbed, &expected, B, &[A])
}

/// suite: how much larger two groups' snapshots may be than one group's.
const MORE_BYTES_MAX: f64 = 10_000.0;

fn delete_basic(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A])?;
    let expected = testbed.fill_shards(KEYS_PER_SHARD, 990)?;
    testbed.write_until_snapshots()?;
    let before = held_by(testbed, &[A], 60.0 * 1_000.0)?;
    testbed.join(&[B])?;
    testbed.settle(MOVES_TIME_MAX)?;
    for _ in 0..5 {
        testbed.check_all(&expected)?;
    }
    testbed.write_until_snapshots()?;
    let after = held_by(testbed, &[A, B], before + MORE_BYTES_MAX)?;
    testbed.at_most("extra bytes in two groups", after - before, MORE_BYTES_MAX, "bytes");
    Ok(())
}

/// Sums each group's largest snapshot, waiting up to 4 s for the total to approach `expected`.
fn held_by(testbed: &mut Testbed<'_>, groups: &[u32], expected: f64) -> Step<f64> {
    let since = Instant::now();
    loop {
        let views = testbed.monitor.poll();
        let group_bytes = |group: &u32| {
            let members =
                views.values().flat_map(|view| view.data().filter(|replica| replica.group == *group));
            members.map(|replica| replica.snapshot_bytes).max().unwrap_or(0)
        };
        let held = groups.iter().map(group_bytes).sum::<u64>() as f64;
        let is_in_range = held <= expected + MORE_BYTES_MAX && held >= 60.0 * 990.0;
        if (is_in_range && since.elapsed() > 2 * ELECTION) || since.elapsed() > 4 * ELECTION {
            return Ok(held);
        }
        testbed.pause(Duration::from_millis(100))?;
    }
}

fn join_leave_basic(testbed: &mut Testbed<'_>) -> Step {
    let expected = sixty_keys_in(testbed, &[A])?;
    joined(testbed, B, &expected)?;
    only_the_others_serve(testbed, &expected, A, &[B])?;
    testbed.leave(&[A])?;
    testbed.settle(MOVES_TIME_MAX)?;
    testbed.kill_groups(&[A])?;
    testbed.check_all(&expected)?;
    testbed.restart_groups(&[A])?;
    testbed.wait_for_all_leaders()?;
    joined(testbed, A, &expected)?;
    only_the_others_serve(testbed, &expected, B, &[A])
}

fn joining_groups() -> std::ops::RangeInclusive<u32> {
    B..=MANY.groups
}

fn many_join_leave(testbed: &mut Testbed<'_>, unreliable: bool) -> Step {
    const BETWEEN: Duration = Duration::from_millis(200);
    testbed.keep_only(&[A])?;
    testbed.unreliable_for_all(unreliable)?;
    let expected = testbed.fill_shards(KEYS_PER_SHARD, 8)?;
    for group in joining_groups() {
        testbed.join(&[group])?;
        testbed.pause(BETWEEN)?;
    }
    let now = testbed.settle(2 * MOVES_TIME_MAX)?;
    if !is_even(&now) {
        return Halt::violation(format!("shards are unbalanced: {now:?}"));
    }
    testbed.check_all(&expected)?;
    testbed.unreliable_for_all(false)?;
    let kill_groups = [A, SAME_NODES_AS_A, AGAIN_SAME_NODES_AS_A];
    let others: Vec<u32> = (A..=MANY.groups).filter(|group| !kill_groups.contains(group)).collect();
    only_the_others_serve(testbed, &expected, A, &others)?;
    testbed.unreliable_for_all(unreliable)?;
    for group in joining_groups() {
        testbed.leave(&[group])?;
        testbed.pause(BETWEEN)?;
    }
    testbed.settle(2 * MOVES_TIME_MAX)?;
    testbed.check_all(&expected)
}

fn shutdown(testbed: &mut Testbed<'_>) -> Step {
    let expected = sixty_keys_in(testbed, &[A])?;
    testbed.join(&[B])?;
    testbed.join(&[C])?;
    testbed.settle(MOVES_TIME_MAX)?;
    testbed.kill_groups(&[A, B, C])?;
    testbed.restart_groups(&[A, B, C])?;
    testbed.check_all(&expected)
}

/// suite: kills two of five groups. Here it is two of four, sparing the controller's nodes.
fn progress_shutdown(testbed: &mut Testbed<'_>) -> Step {
    let expected = sixty_keys_in(testbed, &[A])?;
    testbed.join(&[1, B, C])?;
    testbed.settle(MOVES_TIME_MAX)?;
    let keys: Vec<String> = expected.0.keys().cloned().collect();
    let available = testbed.keys_owned_by(&keys, &[1, A])?;
    testbed.kill_groups(&[B, C])?;
    let since = Instant::now();
    testbed.check_keys(&expected, &available)?;
    testbed.at_least("keys of running groups", available.len() as f64, 1.0, "");
    testbed.at_most("time to read those keys", ms(since.elapsed()), 2_000.0, "ms");
    testbed.restart_groups(&[B, C])?;
    testbed.check_all(&expected)
}

/// suite: computes in advance which keys move. Here a key stayed if its shard's epoch is unchanged at the
/// end.
fn progress_join(testbed: &mut Testbed<'_>) -> Step {
    const TIME: Duration = Duration::from_secs(4);
    let expected = sixty_keys_in(testbed, &[A, B, 1])?;
    let before = testbed.admin()?.newest()?;
    let mut admin = testbed.factory.admin()?;
    let stop = ordeal_base::latch::Latch::new();
    let mut answered: Vec<(String, Duration)> = Vec::new();
    let changes = std::thread::scope(|scope| -> Step<u32> {
        let thread = scope.spawn(|| -> Step<u32> {
            let mut changes = 0;
            while !stop.is_set() {
                admin.join(&[C])?;
                admin.wait(MOVES_TIME_MAX, is_settled)?.ok();
                admin.leave(&[C])?;
                admin.wait(MOVES_TIME_MAX, is_settled)?.ok();
                changes += 2;
            }
            Ok(changes)
        });
        let until = Instant::now() + TIME;
        let read = expected.0.keys().cycle().take_while(|_| Instant::now() < until).try_for_each(|key| {
            let since = Instant::now();
            testbed.check_keys(&expected, std::slice::from_ref(key))?;
            answered.push((key.clone(), since.elapsed()));
            Ok(())
        });
        stop.set();
        let changes = thread.join().unwrap_or(Err(Halt::Stopped))?;
        read.map(|()| changes)
    })?;
    testbed.at_least("joins and leaves during the reads", f64::from(changes), 2.0, "");
    let after = testbed.admin()?.newest()?;
    let stayed = |(key, _): &&(String, Duration)| {
        let shard = testbed.shard_of(key);
        before.owner(shard) == after.owner(shard)
    };
    let stayed: Vec<Duration> = answered.iter().filter(stayed).map(|(_, took)| *took).collect();
    testbed.at_least("gets of keys that did not move, in 4 s", stayed.len() as f64, 100.0, "");
    let longest = stayed.iter().max().copied().unwrap_or_default();
    testbed.note("slowest of those gets", ms(longest), "ms");
    Ok(())
}

/// suite: runs for 20 s with pauses. Here eight groups join and leave once, without waiting for migrations.
fn concurrent_clients(testbed: &mut Testbed<'_>, clients: usize, unreliable: bool) -> Step {
    testbed.keep_only(&[A])?;
    testbed.unreliable_for_all(unreliable)?;
    let keys = testbed.keys_of_each_shard(KEYS_PER_SHARD);
    let pause = Duration::from_millis(2);
    let load = Load { clients, pause, keys, kind: Kind::PutAndGet };
    testbed.with_load(&load, |testbed| {
        for group in joining_groups() {
            testbed.join(&[group])?;
            testbed.pause_up_to(900)?;
        }
        for group in joining_groups() {
            testbed.leave(&[group])?;
            testbed.pause_up_to(900)?;
        }
        testbed.settle(2 * MOVES_TIME_MAX).map(|_| ())
    })?;
    Ok(())
}

/// suite: checks the join after 2 ns instead of 2 s. Here both changes are observed for the full 2 s.
fn join_leave_blocked(testbed: &mut Testbed<'_>) -> Step {
    const BLOCKED: Duration = Duration::from_secs(2);
    const ENDS_IN: Duration = Duration::from_secs(2);
    let expected = sixty_keys_in(testbed, &[A])?;
    testbed.kill_groups(&[A])?;
    let number = testbed.join(&[B])?;
    testbed.stays_unsettled(BLOCKED)?;
    testbed.restart_groups(&[A])?;
    let now = testbed.settle_as("a join finishes after the donor restarts", ENDS_IN)?;
    if now.number <= number {
        return Halt::violation("a join finished without any migration");
    }
    testbed.check_all(&expected)?;
    testbed.kill_groups(&[B])?;
    testbed.leave(&[A])?;
    testbed.stays_unsettled(BLOCKED)?;
    testbed.restart_groups(&[B])?;
    testbed.settle_as("a leave finishes after the recipient restarts", ENDS_IN)?;
    testbed.check_all(&expected)
}
