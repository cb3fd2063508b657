//! Routes requests by the local shard map, and connects the movers of locally led groups to other leaders and
//! to the controller.
//!
//! The map comes from the local controller replica and may be stale. It is only a routing hint: ownership is
//! checked when a command is applied.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ordeal_client::wire::{Configuration, GROUPS_MAX, GroupId, NodeId, Owner, RefusalReason, Reply, ShardId};

use super::changes::WATCHES_MAX;
use super::config::CONTROLLER;
use super::group::Group;
use super::io::{ClientKey, Output};
use super::node::Engine;
use super::waiters::{Awaited, Waiter};
use crate::controller::{self, Command};
use crate::mover::{Action, CHUNKS_MAX, EXPORTS_MAX, Envelope, Message};
use crate::raft::Role;

/// Long-poll duration for configuration watches: one second.
const WATCH_TICKS: u64 = 100;

/// Interval at which a group repeats its membership report until the controller has it.
const MEMBERS_TICKS: u64 = 10;

/// How long the sender of a migration message is assumed to lead its group: about two elections.
const LEADER_TICKS: u64 = 50;

/// Limit on local migration messages per turn: full windows for all exports of all groups, at most 160 MiB.
const ENVELOPES_MAX: usize = GROUPS_MAX as usize * EXPORTS_MAX * CHUNKS_MAX;

/// The shard map and the known leaders of other groups.
#[derive(Debug)]
pub(super) struct Moves {
    configuration: Arc<Configuration>,
    /// The last sender for each group, and when it sent.
    leaders: BTreeMap<GroupId, (NodeId, u64)>,
    /// Migration messages between groups on this node.
    envelopes: VecDeque<(GroupId, Envelope)>,
    /// Configuration watches and their deadlines.
    watchers: VecDeque<(u64, u64)>,
    ticks: u64,
}

impl Moves {
    pub(super) fn new(configuration: &Configuration) -> Self {
        Moves {
            configuration: Arc::new(configuration.clone()),
            leaders: BTreeMap::new(),
            envelopes: VecDeque::new(),
            watchers: VecDeque::new(),
            ticks: 0,
        }
    }

    /// The newest configuration that this node knows.
    pub(super) fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    /// Ticks since the node started.
    pub(super) fn ticks(&self) -> u64 {
        self.ticks
    }

    /// Refuses a request for a group that is not here, with a hint.
    pub(super) fn elsewhere(&self, group: GroupId) -> Reply {
        let members = self.configuration.groups.get(&group).map(|info| &info.members);
        let leader = self
            .destination_for(group)
            .zip(members)
            .and_then(|(node, members)| Some((node, members.get(&node)?.clone())));
        Reply::Refused(RefusalReason::NotLeader { group, leader })
    }

    /// The destination for a group's messages: the recent sender, or else its members round-robin.
    fn destination_for(&self, group: GroupId) -> Option<NodeId> {
        let members = &self.configuration.groups.get(&group)?.members;
        let is_recent =
            |&&(node, at): &&(NodeId, u64)| members.contains_key(&node) && self.ticks - at < LEADER_TICKS;
        let recent_sender = self.leaders.get(&group).filter(is_recent).map(|&(node, _)| node);
        let turn = usize::try_from(self.ticks / MEMBERS_TICKS).unwrap_or(0) % members.len().max(1);
        recent_sender.or_else(|| members.keys().nth(turn).copied())
    }
}

impl Engine {
    /// The newest configuration that this node knows.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.moves.configuration
    }

    /// The epoch in which a group owns a shard, as far as this node has applied its log; `None` where it does
    /// not.
    #[must_use]
    pub fn epoch(&self, group: GroupId, shard: ShardId) -> Option<u64> {
        self.groups.get(group)?.epoch(shard)
    }

    /// The owner of each shard, by ascending shard, as far as this node knows.
    #[must_use]
    pub fn owners(&self) -> Vec<Owner> {
        let owners = self.moves.configuration.shards();
        owners.map(|(shard, owner)| self.newest_owner(shard, owner)).collect()
    }

    /// The known members of each group.
    pub(super) fn group_members(&self) -> Vec<(GroupId, Vec<NodeId>)> {
        let mut group_members: BTreeMap<GroupId, Vec<NodeId>> = BTreeMap::new();
        for (&group, info) in &self.moves.configuration.groups {
            group_members.insert(group, info.members.keys().copied().collect());
        }
        for member in self.groups.iter() {
            let members: Vec<NodeId> = member.raft.membership().members().collect();
            if !members.is_empty() {
                group_members.insert(member.id, members);
            }
        }
        group_members.into_iter().collect()
    }

    /// The group to try for a shard: the local owner with the latest epoch, unless the controller knows a
    /// later one.
    pub(super) fn serving(&self, shard: ShardId) -> GroupId {
        self.owner(shard).group
    }

    /// The owner of a shard, as far as this node knows.
    pub(super) fn owner(&self, shard: ShardId) -> Owner {
        let configured = self.moves.configuration.owner(shard).expect("the shard was validated");
        self.newest_owner(shard, configured)
    }

    fn newest_owner(&self, shard: ShardId, configured: Owner) -> Owner {
        let here = |member: &Group| Some(Owner { group: member.id, epoch: member.epoch(shard)? });
        self.groups.iter().filter_map(here).fold(configured, Owner::max_epoch)
    }

    /// Waits for a configuration after this one.
    pub(super) fn watch(&mut self, client: ClientKey, request: u64, after: u64) -> Result<(), Reply> {
        let newest = self.configuration();
        if newest.number > after {
            return Err(Reply::Configuration(Box::new(newest.clone())));
        }
        if !self.waiters.has_capacity(client) || self.moves.watchers.len() >= WATCHES_MAX {
            return Err(Reply::Refused(RefusalReason::Busy));
        }
        let token = self.waiters.add(Waiter { client, request, awaited: Awaited::NewConfiguration });
        self.moves.watchers.push_back((self.moves.ticks + WATCH_TICKS, token));
        Ok(())
    }

    /// Ticks the movers.
    pub(super) fn tick_moves(&mut self) {
        self.moves.ticks += 1;
        self.groups.iter_mut().for_each(Group::tick);
        let now = self.moves.ticks;
        while self.moves.watchers.front().is_some_and(|&(until, _)| until <= now) {
            let (_, token) = self.moves.watchers.pop_front().expect("the queue is not empty");
            self.notify_watcher(token);
        }
    }

    fn notify_watcher(&mut self, token: u64) {
        if let Some(waiter) = self.waiters.take(token) {
            let newest = Box::new(self.configuration().clone());
            self.reply(waiter.client, waiter.request, Reply::Configuration(newest));
        }
    }

    /// Runs the movers whose inputs changed. Returns whether any did work.
    pub(super) fn drive_moves(&mut self) -> bool {
        let mut any = self.follow_controller();
        for position in 0..self.groups.len() {
            let member = self.groups.at(position);
            let (group, is_due) = (member.id, std::mem::take(&mut member.mover_due));
            any |= is_due && group != CONTROLLER && self.run_mover(group);
        }
        while let Some((group, envelope)) = self.moves.envelopes.pop_front() {
            any = true;
            self.deliver_envelope(group, envelope);
        }
        any
    }

    /// Takes the newest configuration from this node's member of the controller.
    fn follow_controller(&mut self) -> bool {
        let newest = self.groups[CONTROLLER].state.latest().expect("the controller's");
        if newest.number == self.moves.configuration.number {
            return false;
        }
        assert!(newest.number > self.moves.configuration.number, "numbers grow");
        self.moves.configuration = Arc::new(newest.clone());
        self.create_groups();
        self.groups.iter_mut().for_each(|member| member.mover_due = true);
        for (_, token) in std::mem::take(&mut self.moves.watchers) {
            self.notify_watcher(token);
        }
        self.outputs.push_back(Output::Welcome);
        true
    }

    /// Runs a group's mover if this node leads the group.
    fn run_mover(&mut self, group: GroupId) -> bool {
        let member = &mut self.groups[group];
        if !member.leads() {
            member.mover = None;
            return false;
        }
        member.mover();
        let reported = self.report_members_to_controller(group);
        let member = &mut self.groups[group];
        let machine = member.state.data().expect("the group is a data group");
        let configuration = &self.moves.configuration;
        let is_involved = configuration.moves.values().any(|open| open.from == group || open.to == group);
        if !is_involved && machine.migrating_shards().next().is_none() {
            return reported;
        }
        let (_, mover) = member.mover.as_mut().expect("the mover was just created");
        mover.reconcile(machine, configuration);
        self.run_mover_actions(group) || reported
    }

    /// Handles a migration message. A follower forwards it to its leader, at most once.
    pub(super) fn on_envelope(&mut self, from: NodeId, group: GroupId, envelope: Envelope) {
        if self.moves.configuration.groups.contains_key(&envelope.from) {
            self.moves.leaders.insert(envelope.from, (envelope.writer, self.moves.ticks));
        }
        let Some(member) = self.groups.get(group) else { return };
        if member.leads() {
            self.accept_envelope(group, envelope);
        } else if envelope.writer == from
            && let Some(to) = member.raft.status().leader.filter(|&to| to != self.config.node)
        {
            self.outputs.push_back(Output::envelope(to, group, envelope));
        }
    }

    fn accept_envelope(&mut self, group: GroupId, envelope: Envelope) {
        // A dropped message is retransmitted.
        if self.moves.envelopes.len() < ENVELOPES_MAX {
            self.moves.envelopes.push_back((group, envelope));
        }
    }

    fn deliver_envelope(&mut self, group: GroupId, envelope: Envelope) {
        if !self.groups[group].leads() || group == CONTROLLER {
            return;
        }
        let Some(message) = self.admit_import(group, envelope.message) else { return };
        let member = &mut self.groups[group];
        member.mover();
        let (_, mover) = member.mover.as_mut().expect("the mover was just created");
        let machine = member.state.data().expect("the group is a data group");
        mover.handle(machine, envelope.from, message);
        // The message may have enabled the next step.
        mover.reconcile(machine, &self.moves.configuration);
        self.run_mover_actions(group);
    }

    fn run_mover_actions(&mut self, group: GroupId) -> bool {
        let member = &mut self.groups[group];
        let Some((_, mover)) = &mut member.mover else { return false };
        let actions: Vec<Action> = mover.actions().collect();
        let any = !actions.is_empty();
        for action in actions {
            match action {
                Action::Propose(command) => {
                    if self.has_space_for(group, &command) {
                        let member = &mut self.groups[group];
                        // A refused step is proposed again later.
                        let _busy = member.raft.propose(command);
                    }
                }
                Action::Send(to, message) => self.send_to_group(group, to, message),
                Action::Ended { shard, id, end } => {
                    self.send_to_controller(&Command::MoveEnd { shard, id, end });
                }
            }
        }
        any
    }

    fn send_to_group(&mut self, from: GroupId, to: GroupId, message: Message) {
        let envelope = Envelope { from, writer: self.config.node, message };
        let here = self.groups.get(to).filter(|member| !member.raft.membership().is_empty());
        if here.is_some_and(Group::leads) {
            return self.accept_envelope(to, envelope);
        }
        let leader = here.and_then(|member| member.raft.status().leader);
        if let Some(node) =
            leader.or_else(|| self.moves.destination_for(to)).filter(|&to| to != self.config.node)
        {
            self.outputs.push_back(Output::envelope(node, to, envelope));
        }
    }

    /// Periodically reports a group's members while the controller's record differs.
    fn report_members_to_controller(&mut self, group: GroupId) -> bool {
        if self.moves.ticks % MEMBERS_TICKS != u64::from(group.0) % MEMBERS_TICKS {
            return false;
        }
        let member = &self.groups[group];
        let at = member.applied.index;
        let membership = member.raft.membership_at(at);
        let recent_sender = self.moves.configuration.groups.get(&group);
        let members =
            membership.addresses().iter().map(|(&node, logged)| (node, self.config.address(node, logged)));
        let is_new = recent_sender.is_some_and(|info| {
            info.at < at && members.clone().ne(info.members.iter().map(|(&node, address)| (node, &**address)))
        });
        if is_new && !membership.is_joint() {
            let members = members.map(|(node, address)| (node, address.to_owned())).collect();
            self.send_to_controller(&Command::GroupMembers { group, at, members });
        }
        is_new
    }

    fn send_to_controller(&mut self, command: &Command) {
        let command = command.encode();
        let status = self.groups[CONTROLLER].raft.status();
        match status.leader {
            Some(node) if node == self.config.node && status.role == Role::Leader => self.control(&command),
            Some(to) if to != self.config.node => self.outputs.push_back(Output::Control { to, command }),
            Some(_) | None => {}
        }
    }

    /// Proposes a leader's command to the controller, unless it is invalid or redundant.
    pub(super) fn control(&mut self, command: &Arc<[u8]>) {
        let now = &self.moves.configuration;
        let is_new = match controller::Command::decode(command) {
            Ok(Command::MoveEnd { shard, id, end: _ }) => {
                now.moves.get(&shard).is_some_and(|open| open.id == id)
            }
            Ok(Command::GroupMembers { group, at, members }) => {
                now.groups.get(&group).is_some_and(|info| info.at < at && info.members != members)
            }
            Ok(Command::Admin { .. }) | Err(_) => false,
        };
        let has_capacity = self.has_space_for(CONTROLLER, command);
        let controller = &mut self.groups[CONTROLLER];
        if is_new && has_capacity && controller.leads() {
            // The sender repeats a refused command.
            let _busy = controller.raft.propose(Arc::clone(command));
        }
    }
}
