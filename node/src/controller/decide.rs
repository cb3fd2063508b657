//! Validates a command and computes its step. These functions are pure, so a rejected command has no effect.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::{
    ADDRESS_BYTES_MAX, AdminChange, Cause, CommandId, GROUPS_MAX, GroupId, GroupInfo, MEMBERS_MAX, Members,
    MoveEnd, MoveId, NodeId, Owner, RejectReason, ShardId,
};

use super::balance::balance;
use super::config::{ShardState, State, Step};

impl State {
    /// The step for an admin command.
    pub(super) fn admin(&self, id: CommandId, change: &AdminChange) -> Result<Step, RejectReason> {
        let mut step = Step::new(Cause::Requested { command: id, change: change.clone() });
        let mut targets = self.targets.clone();
        match change {
            AdminChange::Join(joining) => {
                step.groups = self.joined(joining)?;
                self.rebalance(&step, &mut targets);
            }
            AdminChange::Create { groups, directories } => {
                let members: BTreeSet<&NodeId> = groups.values().flat_map(BTreeMap::keys).collect();
                step.groups = self.joined(groups)?;
                if !members.into_iter().eq(directories.keys()) {
                    return Err(RejectReason::Directories);
                }
                self.rebalance(&step, &mut targets);
            }
            AdminChange::Leave(leaving) => {
                step.groups = self.left(leaving)?;
                self.rebalance(&step, &mut targets);
            }
            &AdminChange::Move { shard, to } => {
                self.shard_state(shard)?;
                targets[shard.0 as usize] = self.stays(to)?;
            }
            &AdminChange::CancelMove { shard } => {
                let before = self.shard_state(shard)?;
                before.open.ok_or(RejectReason::NotMoving { shard })?;
                targets[shard.0 as usize] = self.stays(before.owner.group)?;
            }
        }
        let mut next_move = self.next_move;
        for (shard, target) in (0..).map(ShardId).zip(targets) {
            let before = self.shard_state(shard)?;
            let after = ShardState { target, ..before }.settle(&mut next_move);
            if before != after {
                step.shards.insert(shard, after);
            }
        }
        self.remove_drained_groups(&mut step);
        Ok(step)
    }

    /// The step for a membership report.
    pub(super) fn members(&self, group: GroupId, at: u64, members: &Members) -> Result<Step, RejectReason> {
        let existing = self.group(group)?;
        if at <= existing.at {
            return Err(RejectReason::MembersOutdated { group, at: existing.at });
        }
        validate_members(group, members)?;
        let mut step = Step::new(Cause::Members { group, at });
        step.groups
            .insert(group, Some(GroupInfo { members: members.clone(), at, leaving: existing.leaving }));
        Ok(step)
    }

    /// The step that ends a migration, or `None` if it is not open.
    pub(super) fn move_end(&self, shard: ShardId, id: MoveId, end: MoveEnd) -> Option<Step> {
        let mut now = self.shard(shard)?;
        let ended = now.open.take().filter(|open| open.id == id)?;
        match end {
            MoveEnd::Adopted => now.owner = Owner { group: ended.to, epoch: ended.epoch + 1 },
            MoveEnd::Cancelled => {}
        }
        let mut step = Step::new(Cause::MoveEnded { shard, id, end });
        step.shards.insert(shard, now.settle(&mut self.next_move.clone()));
        self.remove_drained_groups(&mut step);
        Some(step)
    }

    fn group(&self, group: GroupId) -> Result<&GroupInfo, RejectReason> {
        self.configuration.groups.get(&group).ok_or(RejectReason::GroupUnknown { group })
    }

    fn shard_state(&self, shard: ShardId) -> Result<ShardState, RejectReason> {
        let shards = u32::try_from(self.targets.len()).expect("at most SHARDS_MAX");
        self.shard(shard).ok_or(RejectReason::ShardUnknown { shard, shards })
    }

    fn stays(&self, group: GroupId) -> Result<GroupId, RejectReason> {
        if self.group(group)?.leaving { Err(RejectReason::GroupLeaving { group }) } else { Ok(group) }
    }

    /// The groups that a join changes.
    fn joined(
        &self,
        joining: &BTreeMap<GroupId, Members>,
    ) -> Result<BTreeMap<GroupId, Option<GroupInfo>>, RejectReason> {
        if joining.is_empty() {
            return Err(RejectReason::NoGroup);
        }
        let groups = &self.configuration.groups;
        for (&group, members) in joining {
            if group == GroupId(0) {
                return Err(RejectReason::Controller);
            }
            if groups.get(&group).is_some_and(|info| !info.leaving) {
                return Err(RejectReason::GroupThere { group });
            }
            validate_members(group, members)?;
            if let Some((&node, _)) = members.iter().find(|(_, address)| address.is_empty()) {
                return Err(bad_address(group, node, 0));
            }
        }
        // For a rejoining group, only the new members count.
        let existing = groups.iter().filter(|(group, _)| !joining.contains_key(group));
        let existing = existing.map(|(&group, info)| (group, &info.members));
        let all: Vec<(GroupId, &Members)> =
            existing.chain(joining.iter().map(|(&group, m)| (group, m))).collect();
        if all.len() > GROUPS_MAX as usize {
            return Err(RejectReason::TooManyGroups { limit: GROUPS_MAX });
        }
        for (&group, members) in joining {
            all.iter().try_for_each(|&(other, others)| one_address(group, members, other, others))?;
        }
        // A rejoining group may have been recreated, so its earlier reports are void.
        let info = |members: &Members| GroupInfo { members: members.clone(), at: 0, leaving: false };
        Ok(joining.iter().map(|(&group, members)| (group, Some(info(members)))).collect())
    }

    /// The groups that a leave changes.
    fn left(
        &self,
        leaving: &BTreeSet<GroupId>,
    ) -> Result<BTreeMap<GroupId, Option<GroupInfo>>, RejectReason> {
        if leaving.is_empty() {
            return Err(RejectReason::NoGroup);
        }
        let mut groups = BTreeMap::new();
        for &group in leaving {
            self.stays(group)?;
            groups.insert(group, Some(GroupInfo { leaving: true, ..self.group(group)?.clone() }));
        }
        if self.staying() == *leaving {
            return Err(RejectReason::LastGroup);
        }
        Ok(groups)
    }

    fn rebalance(&self, step: &Step, targets: &mut [GroupId]) {
        let mut staying = self.staying();
        for (&group, info) in &step.groups {
            match info {
                Some(info) if !info.leaving => staying.insert(group),
                Some(_) | None => staying.remove(&group),
            };
        }
        balance(targets, &self.configuration.owners, &staying);
    }

    /// Removes leaving groups that have nothing left after this step.
    fn remove_drained_groups(&self, step: &mut Step) {
        let now = &self.configuration;
        let leaving = |(&group, info): (&GroupId, &GroupInfo)| {
            let info = step.groups.get(&group).unwrap_or(&None).as_ref().unwrap_or(info);
            info.leaving.then_some(group)
        };
        let leaving: Vec<GroupId> = now.groups.iter().filter_map(leaving).collect();
        for group in leaving {
            let is_unchanged = |shard: ShardId| !step.shards.contains_key(&shard);
            let owns = now.shards().any(|(shard, owner)| owner.group == group && is_unchanged(shard));
            let is_receiving = now.moves.iter().any(|(&shard, open)| open.to == group && is_unchanged(shard));
            if !owns && !is_receiving && !step.shards.values().any(|shard| shard.involves(group)) {
                step.groups.insert(group, None);
            }
        }
    }
}

/// Validates a group's members. A group's own report may have empty addresses, from an old log.
fn validate_members(group: GroupId, members: &Members) -> Result<(), RejectReason> {
    if !(1..=MEMBERS_MAX).contains(&members.len()) || members.contains_key(&NodeId(0)) {
        let members = members.len() as u64;
        return Err(RejectReason::Members { group, members, limit: MEMBERS_MAX as u64 });
    }
    let long = members.iter().find(|(_, address)| address.len() > ADDRESS_BYTES_MAX);
    long.map_or(Ok(()), |(&node, address)| Err(bad_address(group, node, address.len())))
}

fn bad_address(group: GroupId, node: NodeId, bytes: usize) -> RejectReason {
    RejectReason::Address { group, node, bytes: bytes as u64, limit: ADDRESS_BYTES_MAX as u64 }
}

/// Checks that a node in two groups has the same address in both.
fn one_address(
    group: GroupId,
    members: &Members,
    other: GroupId,
    others: &Members,
) -> Result<(), RejectReason> {
    for (&node, address) in members {
        if let Some(elsewhere) = others.get(&node).filter(|elsewhere| *elsewhere != address) {
            let (address, elsewhere) = (address.clone(), elsewhere.clone());
            return Err(RejectReason::TwoAddresses { node, group, address, other, elsewhere });
        }
    }
    Ok(())
}
