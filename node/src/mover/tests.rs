//! A randomized migration test in virtual time, with unreliable messages, leader changes, restarts from
//! snapshots, stale configurations and retrying clients. `tests_invariants` is checked after each step.

use std::collections::BTreeMap;
use std::sync::Arc;

use ordeal_client::wire::{AdminChange, CommandId, GroupId, Members, NodeId, SessionId, ShardId, shard_of};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg32;

use super::tests_invariants::{Seen, assert_settled};
use super::*;
use crate::controller;
use crate::kv::Op;
use crate::shard::Applied;
use crate::shard::moving::Stage;
use crate::shard::tests_clients::Clients;

/// The parameters of a simulated cluster.
#[derive(Clone, Copy)]
struct Layout {
    shards: u32,
    groups: u32,
    /// One in this many messages is lost or duplicated. `None` disables message faults.
    fault_one_in: Option<u32>,
    /// Bytes per shard that are never rewritten and only lengthen a migration.
    static_bytes: usize,
    /// Out of this many ticks, one has a join, a leave or a cancelled move, and four have a shard move.
    admin_period: u32,
}

/// Small enough that every shard meets every fault.
const SMALL: Layout = Layout { shards: 4, groups: 3, fault_one_in: None, static_bytes: 0, admin_period: 400 };

/// Ticks allowed for all open moves to end once faults stop. Covers several consecutive silence timeouts.
const SETTLE_TICKS: u64 = 2_000;

/// The number of keys per shard that clients write to.
const KEYS: usize = 6;

/// A group's state machine and mover.
pub(super) struct Group {
    pub(super) machine: Machine,
    mover: Mover,
    /// Proposed commands, each with the tick at which it applies.
    proposed: Vec<(u64, Arc<[u8]>)>,
    /// The number of the configuration that its leader knows.
    known_configuration: u64,
}

struct World {
    rng: Pcg32,
    now: u64,
    layout: Layout,
    groups: BTreeMap<GroupId, Group>,
    controller: controller::Machine,
    /// Messages in flight: delivery tick, destination, source, message.
    messages: Vec<(u64, GroupId, GroupId, Message)>,
    clients: Clients,
    seen: Seen,
    commands: u64,
}

/// Returns `count` keys of a shard.
fn keys(shards: u32, shard: ShardId, count: usize) -> impl Iterator<Item = Vec<u8>> {
    let all = (0..).map(|number| format!("key-{number}").into_bytes());
    all.filter(move |key| shard_of(key, shards) == shard).take(count)
}

/// A group that owns these shards, and holds their ballast under a key that no client writes to.
fn group(layout: Layout, id: GroupId, owned: &[ShardId]) -> Group {
    let Layout { shards, static_bytes, .. } = layout;
    let mut machine = Machine::new(shards, owned.iter().copied());
    for &shard in owned.iter().filter(|_| static_bytes > 0) {
        let session = SessionId(machine.applied() + 1);
        machine.apply(session.0, &Command::OpenSession { shard }.encode());
        let value = vec![7; static_bytes / 2];
        for (sequence, key) in (1..).zip(keys(shards, shard, KEYS + 2).skip(KEYS)) {
            let (settled, op) = (sequence - 1, Op::Put(&value));
            let write = Command::Write { shard, session, sequence, settled, key: &key, op };
            machine.apply(machine.applied() + 1, &write.encode());
        }
    }
    Group { machine, mover: Mover::new(id), proposed: Vec::new(), known_configuration: 1 }
}

impl World {
    fn new(seed: u64, layout: Layout) -> World {
        let Layout { shards, groups, .. } = layout;
        let ids = (1..=groups).map(GroupId);
        let members =
            |group: GroupId| Members::from([(NodeId(group.0), format!("127.0.0.1:{}", 7_000 + group.0))]);
        let all: BTreeMap<GroupId, Members> = ids.clone().map(|group| (group, members(group))).collect();
        let controller = controller::Machine::new(shards, &all);
        let owned = |group: GroupId| {
            let owners = controller.latest().shards();
            owners.filter(|(_, owner)| owner.group == group).map(|(shard, _)| shard).collect::<Vec<_>>()
        };
        let groups = ids.map(|id| (id, group(layout, id, &owned(id)))).collect();
        let written = (0..shards).flat_map(|shard| keys(shards, ShardId(shard), KEYS)).collect();
        World {
            rng: Pcg32::seed_from_u64(seed),
            now: 0,
            layout,
            groups,
            controller,
            messages: Vec::new(),
            clients: Clients::new(5, 8, written, shards),
            seen: Seen::default(),
            commands: 0,
        }
    }

    fn one_in(&mut self, many: u32) -> bool {
        self.rng.random_range(0..many) == 0
    }

    fn draws_fault(&mut self) -> bool {
        self.layout.fault_one_in.is_some_and(|many| self.rng.random_range(0..many) == 0)
    }

    fn later(&mut self) -> u64 {
        // Without faults, messages arrive in order, as on a connection.
        let most = if self.draws_fault() { 40 } else { 1 + u64::from(self.layout.fault_one_in.is_some()) };
        self.now + self.rng.random_range(1..=most)
    }

    /// Advances one tick: runs the due events and polls every mover.
    fn tick(&mut self) {
        self.now += 1;
        let now = self.now;
        for group in self.groups.values_mut() {
            let applied = group.machine.applied();
            group.mover.tick(applied, applied);
        }
        let (due, left) = std::mem::take(&mut self.messages).into_iter().partition(|(at, ..)| *at <= now);
        self.messages = left;
        for (_, to, from, message) in due {
            let group = self.groups.get_mut(&to).expect("a group");
            group.mover.handle(&group.machine, from, message);
        }
        let ids: Vec<GroupId> = self.groups.keys().copied().collect();
        for id in ids {
            if self.layout.fault_one_in.is_some() && self.one_in(150) {
                self.new_leader(id);
            }
            self.log_of(id);
            let latest = self.controller.latest().number;
            let is_notified = self.layout.fault_one_in.is_none() || self.one_in(5);
            let group = self.groups.get_mut(&id).expect("a group");
            group.known_configuration = if is_notified { latest } else { group.known_configuration };
            let configuration =
                self.controller.query(group.known_configuration).expect("the configuration exists");
            group.mover.reconcile(&group.machine, &configuration);
            let actions: Vec<Action> = group.mover.actions().collect();
            self.is_bounded(id, &actions);
            actions.into_iter().for_each(|action| self.execute(id, action));
        }
        self.seen.tick(now, &self.groups, self.controller.latest());
    }

    /// Changes the leader. Pending proposals are lost or commit later. The new leader starts from a snapshot
    /// and knows an older configuration than its predecessor.
    fn new_leader(&mut self, id: GroupId) {
        let keep = self.one_in(2);
        let behind = self.rng.random_range(0..3);
        let group = self.groups.get_mut(&id).expect("a group");
        group.mover = Mover::new(id);
        group.known_configuration = group.known_configuration.saturating_sub(behind).max(1);
        if !keep {
            group.proposed.clear();
        }
        let restored = Machine::restore(&group.machine.snapshot()).expect("our own");
        assert_eq!(restored, group.machine);
        group.machine = restored;
        let restored = controller::Machine::restore(&self.controller.snapshot()).expect("our own");
        assert_eq!(restored.digest(), self.controller.digest());
        self.controller = restored;
    }

    fn log_of(&mut self, id: GroupId) {
        let now = self.now;
        loop {
            let group = self.groups.get_mut(&id).expect("a group");
            if group.proposed.first().is_none_or(|(at, _)| *at > now) {
                return;
            }
            let (_, bytes) = group.proposed.remove(0);
            let command = Command::decode(&bytes).expect("our own");
            let before = group.machine.stage(command.shard());
            let applied = group.machine.apply(group.machine.applied() + 1, &bytes);
            assert!(matches!(applied, Applied::Step(_)), "only steps are proposed here");
            self.seen.step(&self.groups, (id, &command, before), &self.clients);
        }
    }

    /// Checks the per-tick limits on the bytes sent of served shards and on the chunks per shard. Without
    /// leader changes, also checks the limit on concurrent exports.
    fn is_bounded(&self, id: GroupId, actions: &[Action]) {
        let machine = &self.groups[&id].machine;
        let (mut sent, mut last, mut parts) = (0, 0, BTreeMap::new());
        for action in actions {
            if let Action::Send(_, Message::Part { shard, bytes, .. } | Message::Last { shard, bytes, .. }) =
                action
            {
                *parts.entry(*shard).or_insert(0) += 1;
                if matches!(machine.stage(*shard), Stage::Leaving { .. }) {
                    (sent, last) = (sent + last, bytes.len());
                }
            }
        }
        assert!(sent < TICK_BYTES, "{sent} bytes, and {last} more");
        assert!(parts.values().all(|&parts| parts <= CHUNKS_MAX), "{parts:?}");
        let leaves =
            |shard: &ShardId| matches!(machine.stage(*shard), Stage::Leaving { .. } | Stage::Frozen { .. });
        let leaving = machine.migrating_shards().filter(leaves).count();
        assert!(leaving <= EXPORTS_MAX || self.layout.fault_one_in.is_some(), "{leaving} shards leave {id}");
    }

    fn execute(&mut self, id: GroupId, action: Action) {
        match action {
            Action::Propose(command) => {
                let at = self.now + 1;
                self.groups.get_mut(&id).expect("a group").proposed.push((at, command));
            }
            Action::Send(to, message) => {
                for _ in 0..if self.draws_fault() { 2 } else { 1 } {
                    if !self.draws_fault() {
                        let at = self.later();
                        self.messages.push((at, to, id, message.clone()));
                    }
                }
            }
            Action::Ended { shard, id, end } => {
                if !self.draws_fault() {
                    self.decide(&controller::Command::MoveEnd { shard, id, end });
                }
            }
        }
    }

    fn decide(&mut self, command: &controller::Command) {
        self.controller.apply(self.controller.applied() + 1, &command.encode());
    }

    fn admin(&mut self, change: AdminChange) {
        self.commands += 1;
        let base = self.controller.latest().number;
        self.decide(&controller::Command::Admin { id: CommandId(self.commands), base, change });
    }

    fn work(&mut self) {
        let Layout { shards, groups, admin_period, .. } = self.layout;
        for which in 0..self.clients.count() {
            if self.one_in(3) {
                // Pick a random group, like a client with a stale shard map.
                let to = GroupId(self.rng.random_range(1..=groups));
                let machine = &mut self.groups.get_mut(&to).expect("a group").machine;
                self.clients.send_request(which, machine, &mut self.rng);
            }
        }
        let shard = ShardId(self.rng.random_range(0..shards));
        let group = GroupId(self.rng.random_range(1..=groups));
        match self.rng.random_range(0..admin_period) {
            0..4 => self.admin(AdminChange::Move { shard, to: group }),
            4 => self.admin(AdminChange::CancelMove { shard }),
            5 => self.admin(AdminChange::Leave([group].into())),
            6 => {
                let members = self.controller.latest().groups.get(&group).map(|info| info.members.clone());
                let configuration =
                    members.unwrap_or_else(|| Members::from([(NodeId(group.0), "127.0.0.1:1".to_owned())]));
                self.admin(AdminChange::Join([(group, configuration)].into()));
            }
            _ => {}
        }
    }

    /// Stops the faults, then checks that every move ends and that ownership matches the controller's.
    fn settle(&mut self) {
        self.layout.fault_one_in = None;
        for _ in 0..SETTLE_TICKS {
            self.tick();
        }
        assert_settled(&self.groups, self.controller.latest());
        for group in self.groups.values_mut() {
            self.clients.retry_all(&mut group.machine);
        }
    }

    fn adopted(&self) -> u64 {
        self.controller.latest().shards().map(|(_, owner)| owner.epoch - 1).sum()
    }
}

fn simulate(seed: u64, layout: Layout, ticks: u64) -> World {
    let mut world = World::new(seed, layout);
    for _ in 0..ticks {
        world.work();
        world.tick();
    }
    world.settle();
    world
}

#[test]
fn every_move_ends_and_every_write_applies_once_despite_message_loss() {
    let has_faults = [Some(4), Some(20), None].into_iter().cycle();
    let worlds = (0..40)
        .zip(has_faults)
        .map(|(seed, fault_one_in)| simulate(seed, Layout { fault_one_in, ..SMALL }, 3_000));
    let adopted: u64 = worlds.map(|world| world.adopted()).sum();
    assert!(adopted > 500, "{adopted} moves");
}

/// Groups join and leave, more shards must move than the concurrency limit allows, and each needs several
/// chunks.
#[test]
fn many_shards_move_between_groups_that_join_and_leave() {
    let static_bytes = CHUNK_BYTES + CHUNK_BYTES / 2;
    let large = Layout { shards: 16, groups: 4, fault_one_in: None, static_bytes, admin_period: 120 };
    let has_faults = [Some(10), Some(50), None].into_iter().cycle();
    let worlds = (0..6)
        .zip(has_faults)
        .map(|(seed, fault_one_in)| simulate(seed, Layout { fault_one_in, ..large }, 1_500));
    let adopted: u64 = worlds.map(|world| world.adopted()).sum();
    assert!(adopted > 300, "{adopted} moves");
}

/// Clients wait from the donor's freeze until the recipient serves: one commit on each side and one message
/// each way.
#[test]
fn without_faults_a_shard_is_frozen_for_only_a_few_ticks() {
    let mut world = World::new(1, SMALL);
    for round in 0..600 {
        world.work();
        world.tick();
        if round % 100 == 0 {
            world.admin(AdminChange::Move {
                shard: ShardId(0),
                to: GroupId(1 + (round / 100) % SMALL.groups),
            });
        }
    }
    world.settle();
    assert!(world.adopted() >= 5, "{} moves", world.adopted());
    let longest = world.seen.longest_frozen;
    assert!((1..=6).contains(&longest), "{longest} ticks");
}
