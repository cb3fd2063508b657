//! Known migration hazards that the suite does not cover.

use std::time::{Duration, Instant};

use ordeal_base::threads::alongside;
use ordeal_client::wire::{GroupId, Owner, ShardId};
use ordeal_history::{Call, Value};

use crate::scenario::context::client::is_ok;
use crate::scenario::context::groups::{A, B, C, ExpectedValues, LAYOUT, MOVES_TIME_MAX, NODES};
use crate::scenario::context::load::{Kind, Load, TIMEOUT};
use crate::scenario::context::{ELECTION, Testbed, ms};
use crate::scenario::{Halt, SHORT_LOGS, Step};

scenarios! {
    defaults { source: "not in the suite", nodes: NODES, layout: LAYOUT }

    /// A shard migrates back and forth under writes while migration messages are seconds late; stale ones
    /// must not delete it.
    "ping-pong" { seconds: 30, node_args: SHORT_LOGS, script: ping_pong }
    /// Writes whose replies are lost are retried after their shards migrate; each applies once.
    "retry-across-move" { seconds: 12, script: retry_across_move }
    /// Two groups repeatedly swap all their shards, and both leaders are killed during the migrations.
    "opposite-moves" { seconds: 25, script: opposite_moves }
    /// All groups are killed during migrations and restarted while the controller is down; they still serve
    /// their shards.
    "restart-without-controller" { seconds: 12, node_args: SHORT_LOGS, script: restart_without_controller }
    /// A group is paused through several configurations; other groups' shards stay available, and it catches
    /// up.
    "stopped-over-two-configurations" { seconds: 20, script: paused_over_two }
}

/// The shard that single-shard scenarios use.
const SHARD: ShardId = ShardId(0);

impl Testbed<'_> {
    /// Returns `count` keys of one shard.
    fn keys_of(&self, shard: ShardId, count: usize) -> Vec<String> {
        let per_shard = self.keys_of_each_shard(count);
        per_shard.into_iter().filter(|key| self.shard_of(key) == shard).collect()
    }
}

/// Migrates a shard back and forth without pause, while messages of finished migrations are still in flight.
fn ping_pong(testbed: &mut Testbed<'_>) -> Step {
    const MIGRATIONS: u32 = 6;
    testbed.keep_only(&[A, B])?;
    let mut expected = ExpectedValues::default();
    let keys = testbed.keys_of(SHARD, 5);
    testbed.append_to(&mut expected, &keys, 20)?;
    let busy: Vec<String> = keys.iter().map(|key| format!("{{{key}}}busy")).collect();
    testbed.move_shard(SHARD, A)?;
    testbed.wait_for_owner(SHARD, A)?;
    testbed.delay_migration_messages(true)?;
    let pause = Duration::from_millis(5);
    let load = Load { clients: 5, pause, keys: busy, kind: Kind::Append };
    let background = testbed.with_load(&load, |testbed| {
        for migration in 0..MIGRATIONS {
            let to = if migration % 2 == 0 { B } else { A };
            let since = Instant::now();
            testbed.move_shard(SHARD, to)?;
            testbed.wait_for_owner(SHARD, to)?;
            testbed.note("slowest migration with delayed messages", ms(since.elapsed()), "ms");
            testbed.check_keys(&expected, &keys)?;
        }
        // The maximum delay of a migration message.
        testbed.pause(2 * ELECTION + ELECTION / 4)
    })?;
    testbed.delay_migration_messages(false)?;
    testbed.settle_and_check(&background)?;
    testbed.check_all(&expected)
}

/// The donor applies writes whose replies are dropped. Its shards then migrate, and clients retry at the
/// recipient.
fn retry_across_move(testbed: &mut Testbed<'_>) -> Step {
    const ROUNDS: u32 = 4;
    testbed.keep_only(&[A])?;
    testbed.move_controller_leader()?;
    let keys = testbed.key_of_each_shard();
    let mut clients = Vec::new();
    for key in &keys {
        let mut client = testbed.factory.client(TIMEOUT)?;
        // Opens a session at the shard's current owner.
        if !client.append(key, "first,")? {
            return Halt::limit_missed(format!("an append to {key} was not acknowledged within 10 s"));
        }
        clients.push(client);
    }
    let mut expected = ExpectedValues(keys.iter().map(|key| (key.clone(), "first,".to_owned())).collect());
    for round in 0..ROUNDS {
        let (from, to) = if round % 2 == 0 { (A, B) } else { (B, A) };
        let nodes = testbed.nodes_of(from);
        let applied = testbed.applied(from);
        testbed.drop_replies(&nodes)?;
        let call = Call::Append(Value::from(format!("r{round},")));
        let (outcomes, ()) = alongside(
            keys.iter().zip(&mut clients),
            |(key, client), _| client.request(key, &call),
            || {
                testbed.has_applied(from, applied + keys.len() as u64)?;
                testbed.join(&[to])?;
                testbed.leave(&[from])?;
                testbed.settle(MOVES_TIME_MAX)?;
                testbed.drop_replies(&[])
            },
        )?;
        if !outcomes.iter().all(is_ok) {
            return Halt::limit_missed("a write timed out although its shard's new owner is available");
        }
        expected.0.values_mut().for_each(|value| value.push_str(&format!("r{round},")));
        testbed.check_all(&expected)?;
    }
    Ok(())
}

impl Testbed<'_> {
    /// The highest applied index among a group's replicas.
    fn applied(&self, group: u32) -> u64 {
        let views = self.monitor.poll();
        let replicas = views.values().flat_map(|view| view.data().filter(|replica| replica.group == group));
        replicas.map(|replica| replica.applied).max().unwrap_or(0)
    }

    /// Waits until some replica of `group` has applied `index`.
    fn has_applied(&mut self, group: u32, index: u64) -> Step {
        self.retry(MOVES_TIME_MAX, Duration::from_millis(10), || match self.applied(group) >= index {
            true => Ok(()),
            false => Halt::limit_missed(format!("g{group} has not applied {index} within 10 s")),
        })
    }
}

fn opposite_moves(testbed: &mut Testbed<'_>) -> Step {
    const ROUNDS: u32 = 12;
    const KILLS: [u32; 4] = [2, 5, 8, 11];
    testbed.keep_only(&[A, B])?;
    let expected = testbed.fill_shards(1, 8)?;
    let keys = testbed.key_of_each_shard();
    // The last shard has no writer, so an idle shard migrates too.
    let busy: Vec<String> = keys.iter().map(|key| format!("{{{key}}}busy")).take(9).collect();
    let load = Load { clients: 9, ..Load::ten_append(busy, 5) };
    let background = testbed.with_load(&load, |testbed| {
        for round in 0..ROUNDS {
            let now = testbed.settle(MOVES_TIME_MAX)?;
            // The groups swap all shards, with one command per shard and no waiting in between.
            for (shard, owner) in now.shards() {
                testbed.move_shard(shard, if owner.group == GroupId(A) { B } else { A })?;
            }
            if KILLS.contains(&round) {
                let leaders = [testbed.leader_of(A)?, testbed.leader_of(B)?];
                testbed.crash_all(&leaders)?;
                testbed.pause_up_to(300)?;
                testbed.restart_all(&leaders)?;
            }
            let sides = testbed.settle(MOVES_TIME_MAX)?;
            let moved = |(shard, owner): (ShardId, Owner)| {
                now.owner(shard).is_some_and(|old| old.group != owner.group)
            };
            if !sides.shards().all(moved) {
                return Halt::violation(format!("not all shards were swapped: {now:?}, {sides:?}"));
            }
        }
        Ok(())
    })?;
    testbed.check_all(&background)?;
    testbed.check_all(&expected)
}

fn restart_without_controller(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A, B])?;
    let mut expected = testbed.fill_shards(3, 20)?;
    let keys = testbed.keys_of_each_shard(3);
    // These migrations cannot finish, because the recipient is down.
    testbed.kill_groups(&[C])?;
    testbed.join(&[C])?;
    testbed.stays_unsettled(ELECTION / 2)?;
    let controllers = testbed.controllers();
    testbed.crash_all(&controllers)?;
    testbed.kill_groups(&[A, B])?;
    testbed.restart_groups(&[A, B])?;
    // Without a majority, the controller cannot say which group owns which shard.
    let since = Instant::now();
    testbed.check_all(&expected)?;
    testbed.append_to(&mut expected, &keys, 2)?;
    testbed.note("all keys read and written without a controller", ms(since.elapsed()), "ms");
    testbed.restart_all(&controllers)?;
    testbed.restart_groups(&[C])?;
    testbed.settle_and_check(&expected)
}

/// B is paused, so its connections stay open but silent. Meanwhile its shards are reassigned twice.
fn paused_over_two(testbed: &mut Testbed<'_>) -> Step {
    testbed.keep_only(&[A, B])?;
    let mut expected = testbed.fill_shards(1, 8)?;
    let keys = testbed.key_of_each_shard();
    let stopped = testbed.nodes_of(B);
    // Keys that B does not own must stay available.
    let keys_in_a = testbed.keys_owned_by(&keys, &[A])?;
    testbed.pause_all(&stopped)?;
    testbed.join(&[C])?;
    testbed.leave(&[B])?;
    let moved_shard = testbed.shard_of(&keys_in_a[0]);
    testbed.move_shard(moved_shard, C)?;
    testbed.stays_unsettled(2 * ELECTION)?;
    testbed.check_keys(&expected, &keys_in_a)?;
    testbed.append_to(&mut expected, &keys_in_a, 2)?;
    testbed.join(&[B])?;
    testbed.stays_unsettled(ELECTION)?;
    testbed.check_keys(&expected, &keys_in_a)?;
    testbed.resume_all()?;
    testbed.settle_and_check(&expected)
}
