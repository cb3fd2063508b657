//! Simulated admin commands, and the invariants of shard migration.
//!
//! ```text
//! 12.340 move s2 g1        moves the shard to the group
//! 12.500 call-off s2       cancels the shard's migration
//! 13.000 leave g2          moves all shards off the group
//! 14.000 join g2           gives the group its share of shards again
//! 15.000 create g3 n1 n4   creates a new group on these nodes
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ordeal_client::wire::{AdminChange, CommandId, GroupId, NodeId, Request, RequestBody, ShardId};
use ordeal_node::engine::{CONTROLLER, ClientKey, Engine, Input};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg32;

use crate::node::Node;
use crate::plan::{Plan, SECOND_US};
use crate::script::{Line, ScriptAction};
use crate::world::World;

/// A connection that belongs to no client, so replies to it are dropped.
const ADMINISTRATOR: ClientKey = ClientKey(u64::MAX - 1);

/// An admin command for the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardCommand {
    Move { shard: ShardId, to: GroupId },
    Cancel(ShardId),
    Leave(GroupId),
    Join(GroupId),
    Create { group: GroupId, nodes: Vec<NodeId> },
}

impl ShardCommand {
    /// Parses the script form.
    pub fn parse(words: &[&str]) -> Option<ShardCommand> {
        Some(match words {
            ["move", shard, to] => ShardCommand::Move { shard: shard.parse().ok()?, to: to.parse().ok()? },
            ["call-off", shard] => ShardCommand::Cancel(shard.parse().ok()?),
            ["leave", group] => ShardCommand::Leave(group.parse().ok()?),
            ["join", group] => ShardCommand::Join(group.parse().ok()?),
            ["create", group, nodes @ ..] => {
                let nodes = nodes.iter().map(|node| node.parse().ok()).collect::<Option<_>>()?;
                ShardCommand::Create { group: group.parse().ok()?, nodes }
            }
            _ => return None,
        })
    }

    /// Whether the plan has the shard, group and nodes that the command names.
    pub fn fits(&self, plan: &Plan) -> bool {
        let (shard, group) = match self {
            ShardCommand::Move { shard, to } => (Some(shard), Some(to)),
            ShardCommand::Cancel(shard) => (Some(shard), None),
            ShardCommand::Leave(group) | ShardCommand::Join(group) => (None, Some(group)),
            ShardCommand::Create { group, nodes } => {
                if nodes.iter().any(|node| !(1..=plan.nodes).contains(&u64::from(node.0))) {
                    return false;
                }
                (None, Some(group))
            }
        };
        shard.is_none_or(|shard| u64::from(shard.0) < plan.shards)
            && group.is_none_or(|group| (1..=plan.groups).contains(&u64::from(group.0)))
    }
}

impl fmt::Display for ShardCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ShardCommand::Move { shard, to } => write!(f, "move {shard} {to}"),
            ShardCommand::Cancel(shard) => write!(f, "call-off {shard}"),
            ShardCommand::Leave(group) => write!(f, "leave {group}"),
            ShardCommand::Join(group) => write!(f, "join {group}"),
            ShardCommand::Create { group, nodes } => {
                let nodes: String = nodes.iter().map(|node| format!(" {node}")).collect();
                write!(f, "create {group}{nodes}")
            }
        }
    }
}

/// Generates the admin commands for a plan.
pub fn shard_commands(plan: &Plan) -> Vec<Line> {
    let mut rng = Pcg32::new(plan.seed, 18);
    let every_us = plan.reshape_ms * 1_000;
    if every_us == 0 {
        return Vec::new();
    }
    let groups: Vec<GroupId> = plan.group_ids().filter(|&group| group != CONTROLLER).collect();
    let shards = u32::try_from(plan.shards).expect("a simulation is small");
    let mut lines = creations(plan);
    let mut at_us = SECOND_US;
    loop {
        at_us += rng.random_range(every_us / 10..=every_us * 19 / 10);
        if at_us >= plan.end_us() {
            return lines;
        }
        let group = *groups.choose(&mut rng).expect("a plan has data groups");
        let shard = ShardId(rng.random_range(0..shards));
        let command = match rng.random_range(0..10) {
            0..6 => ShardCommand::Move { shard, to: group },
            6 => ShardCommand::Cancel(shard),
            7 => ShardCommand::Leave(group),
            _ => ShardCommand::Join(group),
        };
        lines.push(Line { at_us, action: ScriptAction::ShardCommand(command) });
    }
}

/// Requests each late group repeatedly, each time on other nodes. Exactly one request may take effect.
fn creations(plan: &Plan) -> Vec<Line> {
    let mut rng = Pcg32::new(plan.seed, 19);
    let mut lines = Vec::new();
    for group in
        plan.group_ids().skip(1 + usize::try_from(plan.initial_groups()).expect("a simulation is small"))
    {
        let mut at_us = SECOND_US + rng.random_range(0..=plan.end_us() / 2);
        while at_us < plan.end_us() {
            let all: Vec<NodeId> = plan.node_ids().collect();
            let mut nodes: Vec<NodeId> = all.sample(&mut rng, plan.late_members()).copied().collect();
            nodes.sort();
            lines.push(Line {
                at_us,
                action: ScriptAction::ShardCommand(ShardCommand::Create { group, nodes }),
            });
            at_us += rng.random_range(SECOND_US / 10..=4 * SECOND_US);
        }
    }
    lines
}

impl World {
    /// Sends one admin command to the controller's leader, without waiting for the reply.
    pub fn send_shard_command(&mut self, command: &ShardCommand) {
        let Some(leader) = self.leader(CONTROLLER) else { return };
        let change = match *command {
            ShardCommand::Move { shard, to } => AdminChange::Move { shard, to },
            ShardCommand::Cancel(shard) => AdminChange::CancelMove { shard },
            ShardCommand::Leave(group) => AdminChange::Leave(BTreeSet::from([group])),
            ShardCommand::Join(group) => {
                let members = self.plan.engine(NodeId(1), 0).first_members(CONTROLLER).addresses().clone();
                AdminChange::Join(BTreeMap::from([(group, members)]))
            }
            ShardCommand::Create { group, ref nodes } => {
                let members = nodes.iter().map(|&node| (node, format!("{node}.test:4000"))).collect();
                let directories = nodes.iter().map(|&node| (node, self.plan.engine(node, 0).directory));
                let directories = directories.collect();
                AdminChange::Create { groups: BTreeMap::from([(group, members)]), directories }
            }
        };
        self.shard_commands += 1;
        let id = CommandId(self.shard_commands);
        self.trace
            .record(self.now_us, &[17, self.shard_commands], || format!("{leader} <- admin: {command}"));
        let base = self.node(leader).engine.as_ref().expect("it leads").configuration().number;
        let body = RequestBody::Admin { id, base, change };
        self.input(
            leader,
            Input::Request { from: ADMINISTRATOR, request: Request { id: 0, epoch: 0, body } },
        );
    }

    /// The number of groups that were created during the run and have a leader.
    pub fn created(&self) -> u64 {
        let first = usize::try_from(self.plan.initial_groups()).expect("a simulation is small");
        let late = self.plan.group_ids().skip(1 + first);
        late.filter(|&group| self.leader(group).is_some()).count() as u64
    }

    /// Whether no migration is in progress.
    pub fn migrations_done(&self) -> bool {
        let leader = self.leader(CONTROLLER).and_then(|leader| self.node(leader).engine.as_ref());
        leader.is_some_and(|engine| engine.configuration().moves.is_empty())
    }
}

/// The history of shard ownership.
#[derive(Debug, Default)]
pub struct Owners {
    /// By shard and epoch: the owning group, and the first node that reported it.
    seen: BTreeMap<(ShardId, u64), (GroupId, NodeId)>,
}

impl Owners {
    /// The number of ownership changes.
    pub fn moves(&self) -> u64 {
        self.seen.keys().filter(|(_, epoch)| *epoch > 1).count() as u64
    }

    /// Checks that each epoch of a shard has one owner.
    pub fn check(&mut self, id: NodeId, group: GroupId, engine: &Engine, shards: u64) {
        for shard in (0..u32::try_from(shards).expect("a simulation is small")).map(ShardId) {
            let Some(epoch) = engine.epoch(group, shard) else { continue };
            let (owner, first) = *self.seen.entry((shard, epoch)).or_insert((group, id));
            assert!(
                owner == group,
                "single owner: in epoch {epoch}, {shard} belongs to {owner} on {first} and to {group} on {id}"
            );
        }
    }

    /// Checks that each shard's final owner and epoch are those that the controller names.
    pub fn check_final_state(plan: &Plan, nodes: &[Node]) {
        let engines = || nodes[1..].iter().filter(|node| !node.dead).filter_map(|node| node.engine.as_ref());
        let newest = engines().map(|engine| engine.configuration()).max_by_key(|known| known.number);
        let newest = newest.expect("some node is alive");
        for (shard, owner) in newest.shards() {
            let held = |engine: &Engine| {
                let groups = plan.group_ids().filter(|&group| group != CONTROLLER);
                groups.filter_map(|group| Some((engine.epoch(group, shard)?, group))).max()
            };
            let newest_held = engines().filter_map(|engine| held(engine)).max();
            assert!(
                newest_held == Some((owner.epoch, owner.group)),
                "owners: {shard} should belong to {} in epoch {}, but found {newest_held:?}",
                owner.group,
                owner.epoch
            );
        }
    }
}
