//! Writes while groups join, leave and restart: TestConcurrent1 to 3, TestUnreliable1 to 3.
//!
//! suite: only final values are compared. Here every operation is checked and must complete within 10 s.

use std::time::{Duration, Instant};

use crate::scenario::context::groups::{A, B, C, LAYOUT, MOVES_TIME_MAX, NODES};
use crate::scenario::context::load::{Kind, Load};
use crate::scenario::context::{ELECTION, Testbed};
use crate::scenario::{SHORT_LOGS, Step};

scenarios! {
    defaults { nodes: NODES, layout: LAYOUT, node_args: SHORT_LOGS }

    /// Ten clients append while groups join and leave; all groups are killed during migrations, and another
    /// change follows.
    "concurrent-1" { source: "TestConcurrent1 shardkv", seconds: 15, script: concurrent_1 }
    /// Ten clients append while shards migrate to one group, to two others and back; then two groups are
    /// killed and restarted.
    "concurrent-2" { source: "TestConcurrent2 shardkv", seconds: 20, node_args: &[], script: concurrent_2 }
    /// For 12 s groups join, leave, crash and restart while ten clients append continuously.
    "concurrent-3" { source: "TestConcurrent3 shardkv", seconds: 25, script: concurrent_3 }
    /// Checks and appends over an unreliable network while groups join and leave.
    "unreliable-1" { source: "TestUnreliable1 shardkv", seconds: 20, script: unreliable_1 }
    /// Ten clients append over an unreliable network while groups join and leave.
    "unreliable-2" {
        source: "TestUnreliable2 shardkv", seconds: 15, script: |testbed| unreliable_2(testbed, Kind::Append)
    }
    /// Ten clients put, append and get ten shared keys over an unreliable network while groups join and
    /// leave.
    "unreliable-3" {
        source: "TestUnreliable3 shardkv", seconds: 15, script: |testbed| unreliable_2(testbed, Kind::Mixed)
    }
}

/// suite: its sleep after a change, by which time migrations must be over.
const MOVED_IN: Duration = Duration::from_secs(3);
const HALF: Duration = Duration::from_millis(500);

fn concurrent_1(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A])?;
    let keys = testbed.key_of_each_shard();
    let background = testbed.with_load(&Load::ten_append(keys, 10), |testbed| {
        testbed.pause(Duration::from_millis(150))?;
        testbed.join(&[B])?;
        testbed.pause(HALF)?;
        testbed.join(&[C])?;
        testbed.pause(HALF)?;
        testbed.leave(&[A])?;
        for group in [A, B, C] {
            testbed.kill_groups(&[group])?;
            testbed.pause(Duration::from_millis(100))?;
        }
        // The controller accepts the change although every data group is down.
        testbed.leave(&[C])?;
        testbed.restart_groups(&[A, B, C])?;
        testbed.pause(Duration::from_millis(100))?;
        testbed.join(&[A])?;
        testbed.leave(&[B])?;
        testbed.pause(HALF)?;
        testbed.join(&[B])?;
        testbed.pause(ELECTION)?;
        testbed.settle(MOVES_TIME_MAX).map(|_| ())
    })?;
    testbed.check_all(&background)
}

fn concurrent_2(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A, B, C])?;
    let keys = testbed.key_of_each_shard();
    let background = testbed.with_load(&Load::ten_append(keys, 50), |testbed| {
        let steps: [(&[u32], &[u32]); 3] = [(&[], &[A, C]), (&[A, C], &[B]), (&[B], &[A, C])];
        for (joining, leaving) in steps {
            if !joining.is_empty() {
                testbed.join(joining)?;
            }
            testbed.leave(leaving)?;
            testbed.settle(MOVED_IN)?;
            testbed.pause(ELECTION)?;
        }
        testbed.kill_groups(&[B, C])?;
        testbed.pause(ELECTION)?;
        testbed.restart_groups(&[B, C])?;
        testbed.pause(2 * ELECTION)
    })?;
    testbed.check_all(&background)
}

fn concurrent_3(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A])?;
    let keys = testbed.key_of_each_shard();
    let load = Load::ten_append(keys, 1);
    let background = testbed.with_load(&load, |testbed| {
        let until = Instant::now() + Duration::from_secs(12);
        while Instant::now() < until {
            testbed.join(&[C, B])?;
            testbed.pause_up_to(900)?;
            testbed.kill_groups(&[A, B, C])?;
            testbed.restart_groups(&[A, B, C])?;
            testbed.pause_up_to(900)?;
            testbed.leave(&[B, C])?;
            testbed.pause_up_to(900)?;
        }
        testbed.pause(2 * ELECTION)?;
        testbed.settle(MOVES_TIME_MAX).map(|_| ())
    })?;
    testbed.check_all(&background)
}

fn unreliable_1(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A])?;
    testbed.unreliable_for_all(true)?;
    let mut expected = testbed.fill_shards(1, 8)?;
    testbed.join(&[B])?;
    testbed.join(&[C])?;
    testbed.leave(&[A])?;
    // suite: checks one key per round, and each key twice.
    for _ in 0..2 {
        testbed.check_and_append(&mut expected)?;
    }
    testbed.join(&[A])?;
    testbed.leave(&[B])?;
    for _ in 0..2 {
        testbed.check_all(&expected)?;
    }
    testbed.settle_and_check(&expected)
}

fn unreliable_2(testbed: &mut Testbed<'_>, kind: Kind) -> Step {
    testbed.keep_only(&[A])?;
    testbed.unreliable_for_all(true)?;
    let keys = testbed.key_of_each_shard();
    let load = Load { kind, ..Load::ten_append(keys, 10) };
    let background = testbed.with_load(&load, |testbed| {
        testbed.pause(Duration::from_millis(150))?;
        testbed.join(&[B])?;
        testbed.pause(HALF)?;
        testbed.join(&[C])?;
        testbed.pause(HALF)?;
        testbed.leave(&[A])?;
        testbed.pause(HALF)?;
        testbed.leave(&[B])?;
        testbed.pause(HALF)?;
        testbed.join(&[B, A])?;
        testbed.pause(2 * ELECTION)
    })?;
    testbed.unreliable_for_all(false)?;
    testbed.settle_and_check(&background)
}
