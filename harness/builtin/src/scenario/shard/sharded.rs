//! Stepwise tests with one client: TestStaticShards, TestJoinLeave, TestSnapshot, TestMissChange and the
//! challenges.
//!
//! suite: scripts sleep until migrations should be over. Here they wait for them, with that sleep as the
//! limit.

use std::time::{Duration, Instant};

use ordeal_system::{GroupView, NodeView};

use super::reconfigure::only_the_others_serve;
use crate::scenario::context::groups::{A, B, C, ExpectedValues, LAYOUT, MOVES_TIME_MAX, NODES};
use crate::scenario::context::{ELECTION, Testbed, ms};
use crate::scenario::{Halt, LOG_BYTES_MAX, SHORT_LOGS, SHORTEST, Step};

scenarios! {
    defaults { nodes: NODES, layout: LAYOUT }

    /// Two groups share ten shards; while one is down, exactly the other's keys are readable.
    "static-shards" { source: "TestStaticShards shardkv", seconds: 8, script: static_shards }
    /// A group joins, and the first one leaves and is killed; all keys stay readable and writable.
    "join-leave" { source: "TestJoinLeave shardkv", seconds: 8, script: join_leave }
    /// Shards migrate with short logs and then all groups are killed; snapshots preserve ownership.
    "shards-snapshot" { source: "TestSnapshot shardkv", seconds: 12, node_args: SHORT_LOGS, script: snapshot }
    /// One node per group misses several configurations, and is then needed for a majority.
    "miss-change" {
        source: "TestMissChange shardkv", seconds: 20, node_args: SHORT_LOGS, script: miss_change
    }
    /// Thirty keys of 1000 bytes migrate repeatedly; donors delete their copies.
    "challenge1-delete" {
        source: "TestChallenge1Delete shardkv", seconds: 25, node_args: SHORTEST, script: challenge1_delete
    }
    /// While a leaving group is down, the other group's shards stay available.
    "challenge2-unaffected" {
        source: "TestChallenge2Unaffected shardkv",
        seconds: 12,
        node_args: SHORT_LOGS,
        script: challenge2_unaffected,
    }
    /// Two groups leave while one of them is down; the other's shards are served as soon as they migrate.
    "challenge2-partial" {
        source: "TestChallenge2Partial shardkv",
        seconds: 12,
        node_args: SHORT_LOGS,
        script: challenge2_partial,
    }
}

/// The limit for migrating ten short keys. The suite sleeps this long and then kills the donor.
const MOVED_IN: Duration = Duration::from_secs(1);

fn static_shards(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A, B])?;
    let expected = testbed.fill_shards(1, 8)?;
    testbed.check_all(&expected)?;
    only_the_others_serve(testbed, &expected, B, &[A])
}

fn join_leave(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A])?;
    let mut expected = testbed.fill_shards(1, 8)?;
    testbed.check_all(&expected)?;
    testbed.join(&[B])?;
    testbed.check_and_append(&mut expected)?;
    testbed.settle(MOVES_TIME_MAX)?;
    testbed.leave(&[A])?;
    testbed.settle_as("the donor is no longer needed", MOVED_IN)?;
    testbed.check_and_append(&mut expected)?;
    testbed.kill_groups(&[A])?;
    testbed.check_all(&expected)
}

fn snapshot(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A])?;
    let mut expected = testbed.fill_shards(3, 20)?;
    testbed.check_all(&expected)?;
    testbed.join(&[B])?;
    testbed.join(&[C])?;
    testbed.leave(&[A])?;
    testbed.check_and_append(&mut expected)?;
    testbed.leave(&[B])?;
    testbed.join(&[A])?;
    testbed.check_and_append(&mut expected)?;
    testbed.settle_and_check(&expected)?;
    has_short_logs(testbed)?;
    testbed.kill_groups(&[A, B, C])?;
    testbed.restart_groups(&[A, B, C])?;
    testbed.check_all(&expected)
}

/// Checks that data groups have taken snapshots and have short logs. As in the suite this waits until they
/// are idle, because migration chunks lengthen a log.
fn has_short_logs(testbed: &mut Testbed<'_>) -> Step {
    let since = Instant::now();
    let (longest, newest) = loop {
        let views = testbed.monitor.poll();
        let longest =
            views.values().flat_map(|view| view.data().map(|replica| replica.log_bytes)).max().unwrap_or(0);
        let newest =
            views.values().flat_map(|view| view.data().map(|replica| replica.snapshot)).max().unwrap_or(0);
        if longest as f64 <= LOG_BYTES_MAX || since.elapsed() > 2 * ELECTION {
            break (longest, newest);
        }
        testbed.pause(Duration::from_millis(50))?;
    };
    testbed.at_most("longest log", longest as f64, LOG_BYTES_MAX, "bytes");
    testbed.at_least("newest snapshot", newest as f64, 1.0, "");
    let under_load = testbed.monitor.invariants().log_bytes_max;
    testbed.note("longest log under load", under_load as f64, "bytes");
    Ok(())
}

fn miss_change(testbed: &mut Testbed<'_>) -> Step {
    let groups = [A, B, C];
    testbed.keep_only(&[A])?;
    let mut expected = testbed.fill_shards(1, 20)?;
    testbed.check_all(&expected)?;
    testbed.join(&[B])?;
    let down: Vec<_> = groups.iter().map(|&group| testbed.nodes_of(group)[0]).collect();
    testbed.crash_all(&down)?;
    testbed.join(&[C])?;
    testbed.leave(&[B])?;
    testbed.leave(&[A])?;
    testbed.check_and_append(&mut expected)?;
    testbed.join(&[B])?;
    testbed.check_and_append(&mut expected)?;
    testbed.restart_all(&down)?;
    testbed.check_and_append(&mut expected)?;
    testbed.settle(MOVES_TIME_MAX)?;
    // Each group's majority now depends on the node that was down.
    let down: Vec<_> = groups.iter().map(|&group| testbed.nodes_of(group)[1]).collect();
    testbed.crash_all(&down)?;
    testbed.join(&[A])?;
    testbed.leave(&[C])?;
    testbed.check_and_append(&mut expected)?;
    testbed.restart_all(&down)?;
    testbed.settle_and_check(&expected)
}

/// suite: for each of three replicas, 27 keys of 1000 bytes, 2 × 3 more for cached replies, and 6000 bytes of
/// overhead.
const HELD_BYTES_MAX: f64 = 3.0 * (27.0 * 1000.0 + 2.0 * 3.0 * 1000.0 + 6000.0);

fn challenge1_delete(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A])?;
    let expected = testbed.fill_shards(3, 990)?;
    for _ in 0..2 {
        testbed.join(&[B])?;
        testbed.leave(&[A])?;
        testbed.join(&[C])?;
        testbed.settle_and_check(&expected)?;
        testbed.leave(&[B])?;
        testbed.join(&[A])?;
        testbed.leave(&[C])?;
        testbed.settle_and_check(&expected)?;
    }
    testbed.join(&[B])?;
    testbed.join(&[C])?;
    testbed.settle_and_check(&expected)?;
    held_bytes(testbed)
}

/// Checks the total snapshot size of all nine data nodes. The limit of 117 kB is exceeded if half of the keys
/// have a second copy.
///
/// suite: a server takes a snapshot after every entry, and its log counts too. This store takes one when the
/// log has grown by a quarter of the last, so the script writes to each group first and does not count logs.
/// It uses 30 keys, three per shard.
fn held_bytes(testbed: &mut Testbed<'_>) -> Step {
    testbed.write_until_snapshots()?;
    let since = Instant::now();
    let (snapshots, logs, keys) = loop {
        let views = testbed.monitor.poll();
        let sum =
            |metric: fn(&GroupView) -> u64| views.values().flat_map(NodeView::data).map(metric).sum::<u64>();
        let snapshots = sum(|replica| replica.snapshot_bytes);
        if snapshots as f64 <= HELD_BYTES_MAX || since.elapsed() > 4 * ELECTION {
            break (snapshots, sum(|replica| replica.log_bytes), sum(|replica| replica.keys));
        }
        testbed.pause(Duration::from_millis(100))?;
    };
    testbed.at_most("snapshots", snapshots as f64, HELD_BYTES_MAX, "bytes");
    testbed.note("logs", logs as f64, "bytes");
    // Includes the key per shard that was written to force snapshots.
    testbed.at_most("keys held by all nodes", keys as f64, (30.0 + 10.0) * 3.0, "");
    Ok(())
}

/// Checks that reads and appends on these keys succeed promptly.
fn are_served(testbed: &mut Testbed<'_>, expected: &mut ExpectedValues, keys: &[String]) -> Step {
    if keys.is_empty() {
        return Halt::limit_missed("no shard has migrated, so there is nothing to check");
    }
    let since = Instant::now();
    testbed.check_keys(expected, keys)?;
    for _ in 0..2 {
        testbed.append_to(expected, keys, 2)?;
        testbed.check_keys(expected, keys)?;
    }
    let each = since.elapsed() / u32::try_from(5 * keys.len()).expect("a small count");
    testbed.at_most("mean latency during the blocked migration", ms(each), SERVED_MS_MAX, "ms");
    Ok(())
}

/// Well below the client timeout, and well above a commit on a busy machine.
const SERVED_MS_MAX: f64 = 100.0;

fn challenge2_unaffected(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A])?;
    testbed.unreliable_for_all(true)?;
    let mut expected = testbed.fill_shards(1, 2)?;
    let keys = testbed.key_of_each_shard();
    testbed.join(&[B])?;
    testbed.settle(MOVES_TIME_MAX)?;
    let own = testbed.keys_owned_by(&keys, &[B])?;
    testbed.append_to(&mut expected, &own, 2)?;
    testbed.unreliable_for_all(false)?;
    testbed.kill_groups(&[A])?;
    testbed.leave(&[A])?;
    testbed.stays_unsettled(ELECTION)?;
    are_served(testbed, &mut expected, &own)?;
    // suite: ends here. This also checks the group's data after its restart.
    testbed.restart_groups(&[A])?;
    testbed.settle_and_check(&expected)
}

fn challenge2_partial(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A, B, C])?;
    testbed.unreliable_for_all(true)?;
    let mut expected = testbed.fill_shards(1, 2)?;
    let keys = testbed.key_of_each_shard();
    let keys_in_c = testbed.keys_owned_by(&keys, &[C])?;
    testbed.unreliable_for_all(false)?;
    testbed.kill_groups(&[A])?;
    testbed.leave(&[A, C])?;
    for key in &keys_in_c {
        testbed.wait_for_owner(testbed.shard_of(key), B)?;
    }
    testbed.stays_unsettled(ELECTION)?;
    are_served(testbed, &mut expected, &keys_in_c)?;
    testbed.restart_groups(&[A])?;
    testbed.settle_and_check(&expected)
}
