//! Operations on groups and shards.
//!
//! The suite's controller has its own servers. To match that, g1 (n1 to n3) leaves at the start, so those
//! nodes only form the controller's majority and any other group can be shut down whole.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::wire::{AdminChange, Configuration, GroupId, NodeId, ShardId, shard_of};

use super::admin::{AdminClient, is_settled, owned};
use super::client::RecordingClient;
use super::{Testbed, ms};
use crate::scenario::{Halt, Layout, Step};

/// The suite's groups 100, 101 and 102.
pub(crate) const A: u32 = 2;
pub(crate) const B: u32 = 3;
pub(crate) const C: u32 = 4;

/// Twelve nodes in groups of three, with the suite's ten shards.
pub(crate) const NODES: u32 = 12;
pub(crate) const LAYOUT: Layout = Layout { groups: 4, replicas: Some(3), shards: 10 };

/// The time limit for unobstructed migrations.
pub(crate) const MOVES_TIME_MAX: Duration = Duration::from_secs(10);
/// The time limit for electing a leader in every group.
const LEADERS_TIME_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The timeout of a get while a group is down.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The expected value of each key.
#[derive(Debug, Clone, Default)]
pub(crate) struct ExpectedValues(pub(crate) BTreeMap<String, String>);

impl Testbed<'_> {
    /// A group's initial members.
    pub(crate) fn nodes_of(&self, group: u32) -> Vec<NodeId> {
        let nodes = self.nodes();
        let replicas = self.layout.replicas.map_or(nodes.len(), |replicas| replicas as usize);
        let first = (group as usize - 1) * replicas;
        nodes.iter().copied().cycle().skip(first % nodes.len()).take(replicas).collect()
    }

    /// The initial members of several groups.
    fn nodes_of_all(&self, groups: &[u32]) -> Vec<NodeId> {
        groups.iter().flat_map(|&group| self.nodes_of(group)).collect()
    }

    /// The nodes of g1, which form the controller's majority and hold no data once g1 has left.
    pub(crate) fn controllers(&self) -> Vec<NodeId> {
        self.nodes_of(1)
    }

    pub(crate) fn shard_of(&self, key: &str) -> ShardId {
        shard_of(key.as_bytes(), self.layout.shards)
    }

    /// One key per shard, in shard order.
    pub(crate) fn key_of_each_shard(&self) -> Vec<String> {
        self.keys_of_each_shard(1)
    }

    /// `count` keys per shard, in shard order.
    pub(crate) fn keys_of_each_shard(&self, count: usize) -> Vec<String> {
        let keys_of = |shard: u32| {
            let keys = (0u32..).map(|number| format!("k{number}"));
            keys.filter(move |key| self.shard_of(key) == ShardId(shard)).take(count)
        };
        (0..self.layout.shards).flat_map(keys_of).collect()
    }

    /// Returns those of `keys` whose shard one of `groups` currently owns.
    pub(crate) fn keys_owned_by(&mut self, keys: &[String], groups: &[u32]) -> Step<Vec<String>> {
        let now = self.admin()?.newest()?;
        let is_owned = |key: &&String| {
            now.owner(self.shard_of(key)).is_some_and(|owner| groups.contains(&owner.group.0))
        };
        Ok(keys.iter().filter(is_owned).cloned().collect())
    }

    /// Returns the default admin client.
    pub(crate) fn admin(&mut self) -> Step<&mut AdminClient> {
        if self.admin.is_none() {
            self.admin = Some(self.factory.admin()?);
        }
        Ok(self.admin.as_mut().expect("created above"))
    }

    /// Waits for all leaders, removes every group not in `groups`, and waits for the migrations.
    pub(crate) fn keep_only(&mut self, groups: &[u32]) -> Step {
        self.wait_for_all_leaders()?;
        // A group that leaves before reporting its members could not be added again.
        let all_have_members = |now: &Configuration| now.groups.values().all(|info| !info.members.is_empty());
        if let Err(now) = self.admin()?.wait(MOVES_TIME_MAX, all_have_members)? {
            return Halt::limit_missed(format!(
                "some groups have not reported their members: {:?}",
                now.groups
            ));
        }
        let rest: Vec<u32> = (1..=self.layout.groups).filter(|group| !groups.contains(group)).collect();
        self.leave(&rest)?;
        self.settle(MOVES_TIME_MAX).map(|_| ())
    }

    /// Adds groups in a single change, without waiting for the migrations.
    pub(crate) fn join(&mut self, groups: &[u32]) -> Step<u64> {
        let changed = self.admin()?.join(groups)?;
        self.progress(|| format!("{groups:?} join in configuration {}", changed.number));
        Ok(changed.number)
    }

    /// Removes groups in a single change, without waiting for the migrations.
    pub(crate) fn leave(&mut self, groups: &[u32]) -> Step<u64> {
        let changed = self.admin()?.leave(groups)?;
        self.progress(|| format!("{groups:?} leave in configuration {}", changed.number));
        Ok(changed.number)
    }

    /// Starts migrating a shard to group `to`.
    pub(crate) fn move_shard(&mut self, shard: ShardId, to: u32) -> Step<u64> {
        Ok(self.admin()?.change(&AdminChange::Move { shard, to: GroupId(to) })?.number)
    }

    /// Waits for all migrations to finish, which must take no longer than `limit`.
    pub(crate) fn settle(&mut self, limit: Duration) -> Step<Configuration> {
        self.settle_as("migrations finished", limit)
    }

    /// Like [`Testbed::settle`], with a name for the measurement.
    pub(crate) fn settle_as(&mut self, name: &str, limit: Duration) -> Step<Configuration> {
        let since = Instant::now();
        let waited = self.admin()?.wait(MOVES_TIME_MAX.max(limit), is_settled)?;
        self.check()?;
        match waited {
            Ok(now) => {
                self.at_most(name, ms(since.elapsed()), ms(limit), "ms");
                Ok(now)
            }
            Err(now) => Halt::limit_missed(format!(
                "configuration {}: after {} s these migrations are unfinished: {:?}",
                now.number,
                since.elapsed().as_secs(),
                now.moves
            )),
        }
    }

    /// Checks that a migration stays in progress for `time`, because a group that it needs is down.
    pub(crate) fn stays_unsettled(&mut self, time: Duration) -> Step {
        let until = Instant::now() + time;
        while Instant::now() < until {
            let now = self.admin()?.newest()?;
            if is_settled(&now) {
                return Halt::violation(format!(
                    "configuration {}: all migrations finished although a group that they need is down",
                    now.number
                ));
            }
            self.pause(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Waits until `group` owns `shard`.
    pub(crate) fn wait_for_owner(&mut self, shard: ShardId, group: u32) -> Step {
        let condition =
            |now: &Configuration| now.owner(shard).is_some_and(|owner| owner.group == GroupId(group));
        match self.admin()?.wait(MOVES_TIME_MAX, condition)? {
            Ok(_) => self.check(),
            Err(now) => Halt::limit_missed(format!(
                "configuration {}: {shard} has not reached g{group}: {:?}, {:?}",
                now.number,
                now.owner(shard),
                now.moves.get(&shard)
            )),
        }
    }

    /// Kills all nodes of these groups.
    pub(crate) fn kill_groups(&mut self, groups: &[u32]) -> Step {
        let nodes = self.nodes_of_all(groups);
        self.crash_all(&nodes)
    }

    /// Restarts all nodes of these groups.
    pub(crate) fn restart_groups(&mut self, groups: &[u32]) -> Step {
        let nodes = self.nodes_of_all(groups);
        self.restart_all(&nodes)
    }

    /// Waits up to 5 s until every group has a leader.
    pub(crate) fn wait_for_all_leaders(&mut self) -> Step {
        let since = Instant::now();
        self.retry(LEADERS_TIME_MAX, POLL_INTERVAL, || {
            let views = self.monitor.poll();
            let leads = |group: u32| {
                views
                    .values()
                    .any(|view| view.groups.iter().any(|replica| replica.group == group && replica.leads))
            };
            let leaderless: Vec<u32> = (0..=self.layout.groups).filter(|&group| !leads(group)).collect();
            match leaderless.is_empty() {
                true => Ok(()),
                false => Halt::limit_missed(format!("no leader of {leaderless:?} within 5 s")),
            }
        })?;
        self.at_most("leaders elected", ms(since.elapsed()), ms(LEADERS_TIME_MAX), "ms");
        self.check()
    }

    /// Waits up to 5 s for a group's leader.
    pub(crate) fn leader_of(&mut self, group: u32) -> Step<NodeId> {
        self.retry(LEADERS_TIME_MAX, POLL_INTERVAL, || {
            let views = self.monitor.poll();
            let leading =
                views.values().flat_map(|view| view.groups.iter().map(|replica| (view.node, replica)));
            let leading = leading.filter(|(_, replica)| replica.group == group && replica.leads);
            match leading.max_by_key(|(_, replica)| replica.term) {
                Some((node, _)) => Ok(node),
                None => Halt::limit_missed(format!("no leader of g{group} within 5 s")),
            }
        })
    }

    /// Transfers the controller's leadership to a node that holds no data.
    pub(crate) fn move_controller_leader(&mut self) -> Step {
        let (own, since) = (self.controllers(), Instant::now());
        while !own.contains(&self.leader_of(0)?) {
            let admin = self.factory.system.admin();
            let admin = admin.ok_or_else(|| anyhow::anyhow!("the system cannot transfer leadership"))?;
            let contact =
                ordeal_system::Contact { members: self.factory.members.clone(), deadline: SHORT_TIMEOUT };
            // The loop's condition verifies the transfer.
            let _ = admin.transfer(&contact, 0, own[0]);
            if since.elapsed() > LEADERS_TIME_MAX {
                return Halt::limit_missed("the controller's leadership was not transferred within 5 s");
            }
        }
        Ok(())
    }

    /// Checks that all migrations finish, every shard accepts writes, groups own the shards that the
    /// controller lists, and no configuration has changed.
    pub(crate) fn check_shards(&mut self) -> Step {
        self.wait_for_all_leaders()?;
        let settled = self.settle_as("migrations finished at the end", MOVES_TIME_MAX)?;
        for key in self.key_of_each_shard() {
            if !self.client.append(&format!("{{{key}}}end"), "end,")? {
                return Halt::limit_missed(format!("{} accepts no writes at the end", self.shard_of(&key)));
            }
        }
        self.owners_agree(&settled)?;
        let history = self.admin()?.history()?;
        self.note("configurations", history.len() as f64, "");
        let (longest, what) = *self.factory.shared.slowest_admin_request.locked();
        self.note(&format!("slowest admin request ({what})"), ms(longest), "ms");
        Ok(())
    }

    /// Waits until each leader owns as many shards as the controller assigns to its group.
    fn owners_agree(&mut self, configuration: &Configuration) -> Step {
        self.retry(MOVES_TIME_MAX, POLL_INTERVAL, || {
            let views = self.monitor.poll();
            let leading = views.values().flat_map(|view| view.data().filter(|replica| replica.leads));
            let reported: BTreeMap<u32, u64> =
                leading.map(|replica| (replica.group, replica.shards)).collect();
            let expected = (1..=self.layout.groups).map(|group| (group, owned(configuration, group) as u64));
            let expected: BTreeMap<u32, u64> = expected.collect();
            if reported == expected {
                return Ok(());
            }
            Halt::violation(format!("groups own {reported:?} shards, the controller says {expected:?}"))
        })
    }

    /// Appends a first word to `count` keys of each shard, and returns their values.
    pub(crate) fn fill_shards(&mut self, count: usize, padding: usize) -> Step<ExpectedValues> {
        let mut expected = ExpectedValues::default();
        let keys = self.keys_of_each_shard(count);
        self.append_to(&mut expected, &keys, padding)?;
        Ok(expected)
    }

    /// Appends a unique word to each key.
    pub(crate) fn append_to(
        &mut self,
        expected: &mut ExpectedValues,
        keys: &[String],
        padding: usize,
    ) -> Step {
        for key in keys {
            self.words += 1;
            let word = format!("w{}{},", self.words, "x".repeat(padding));
            if !self.client.append(key, &word)? {
                self.check()?;
                return Halt::limit_missed(format!("an append to {key} was not acknowledged within 10 s"));
            }
            expected.0.entry(key.clone()).or_default().push_str(&word);
        }
        Ok(())
    }

    /// Overwrites one key per shard until every group has taken a snapshot, which happens when its log grows
    /// by a quarter of the previous snapshot.
    pub(crate) fn write_until_snapshots(&mut self) -> Step {
        const VALUE: usize = 300;
        // A group has three shards or more: 36 kB of log, a quarter of a snapshot of 144 kB.
        const WRITES: u32 = 40;
        for key in self.key_of_each_shard() {
            for round in 0..WRITES {
                if !self.client.put(&format!("{{{key}}}often"), &format!("{round:0VALUE$}"))? {
                    return Halt::limit_missed(format!("{} accepts no writes", self.shard_of(&key)));
                }
            }
        }
        Ok(())
    }

    /// Checks that these keys have their expected values.
    pub(crate) fn check_keys(&mut self, expected: &ExpectedValues, keys: &[String]) -> Step {
        keys.iter().try_for_each(|key| expect(&mut self.client, expected, key))
    }

    /// Checks all expected values.
    pub(crate) fn check_all(&mut self, expected: &ExpectedValues) -> Step {
        let keys: Vec<String> = expected.0.keys().cloned().collect();
        self.check_keys(expected, &keys)
    }

    /// Waits for all migrations to finish, and then checks all expected values.
    pub(crate) fn settle_and_check(&mut self, expected: &ExpectedValues) -> Step {
        self.settle(MOVES_TIME_MAX)?;
        self.check_all(expected)
    }

    /// Checks each key and appends to it, like the suite's `check` and `append`.
    pub(crate) fn check_and_append(&mut self, expected: &mut ExpectedValues) -> Step {
        let keys: Vec<String> = expected.0.keys().cloned().collect();
        for key in keys {
            expect(&mut self.client, expected, &key)?;
            self.append_to(expected, &[key], 8)?;
        }
        Ok(())
    }

    /// Reads all keys concurrently. The reads of keys that `groups` own must succeed, and all others must
    /// time out.
    pub(crate) fn answered_only_by(&mut self, expected: &ExpectedValues, groups: &[u32]) -> Step {
        let now = self.admin()?.newest()?;
        let clients = expected.0.keys().zip(self.factory.clients(expected.0.len(), SHORT_TIMEOUT)?);
        let since = Instant::now();
        let answered = concurrently(clients, |(key, mut client)| Step::Ok((key, client.get(key)?)))?;
        self.at_most("time until all gets end", ms(since.elapsed()), ms(SHORT_TIMEOUT * 2), "ms");
        let mut served = 0;
        for (key, value) in answered {
            let owner = now.owner(self.shard_of(key));
            let is_up = owner.is_some_and(|owner| groups.contains(&owner.group.0));
            match (is_up, value) {
                (true, Some(value)) if value.as_ref() == expected.0.get(key) => served += 1,
                (true, Some(value)) => {
                    return Halt::violation(format!(
                        "{key} is {value:?}, expected {:?}",
                        expected.0.get(key)
                    ));
                }
                (true, None) => {
                    self.check()?;
                    return Halt::limit_missed(format!(
                        "{key} was not read within 2 s although its owner {owner:?} is up"
                    ));
                }
                (false, Some(_)) => {
                    return Halt::violation(format!("{key} was read although its owner {owner:?} is down"));
                }
                (false, None) => {}
            }
        }
        self.note("gets answered while a group is down", f64::from(served), "");
        self.check()
    }
}

fn expect(client: &mut RecordingClient, expected: &ExpectedValues, key: &String) -> Step {
    match client.get(key)? {
        Some(found) if found.as_ref() == expected.0.get(key) => Ok(()),
        Some(found) => Halt::violation(format!("{key} is {found:?}, expected {:?}", expected.0.get(key))),
        None => Halt::limit_missed(format!("{key} was not read within 10 s")),
    }
}
