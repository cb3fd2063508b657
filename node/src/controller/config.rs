//! The controller's state at one configuration number, and the step to the next.
//!
//! Invariants, checked by [`State::violation`]:
//! * Every shard's owner is an existing group, and its target is a group that is not leaving.
//! * A shard without an open migration is at its target.
//! * An open migration leads from the owner to another existing group. It is *unwanted* if that is not the
//!   target.
//! * At least one group stays. A leaving group is removed once it has no shard or migration.
//! * Epochs increase by one at a time, and migration ids are never reused.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::{
    Cause, Configuration, EPOCH_FIRST, GROUPS_MAX, GroupId, GroupInfo, MEMBERS_MAX, Members, Move, MoveId,
    NUMBER_FIRST, Owner, SHARDS_MAX, ShardId,
};
use serde::{Deserialize, Serialize};

/// The state at one configuration number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct State {
    pub(super) configuration: Configuration,
    /// The intended owner of each shard.
    pub(super) targets: Vec<GroupId>,
    /// The number of the last admin change.
    pub(super) last_admin_change: u64,
    /// The next migration id.
    pub(super) next_move: MoveId,
}

/// One shard at one number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShardState {
    pub(super) owner: Owner,
    pub(super) target: GroupId,
    pub(super) open: Option<Move>,
}

/// The difference between two consecutive configurations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) cause: Cause,
    /// Added or changed groups; `None` removes one.
    pub(super) groups: BTreeMap<GroupId, Option<GroupInfo>>,
    /// Shards that change.
    pub(super) shards: BTreeMap<ShardId, ShardState>,
}

impl Step {
    pub(super) fn new(cause: Cause) -> Self {
        Step { cause, groups: BTreeMap::new(), shards: BTreeMap::new() }
    }
}

impl ShardState {
    /// Opens a migration if the shard is not at its target, or updates whether the open one is wanted.
    pub(super) fn settle(mut self, next_move: &mut MoveId) -> Self {
        match &mut self.open {
            Some(open) => open.unwanted = open.to != self.target,
            None if self.owner.group == self.target => {}
            None => {
                let Owner { group, epoch } = self.owner;
                let (id, to) = (*next_move, self.target);
                self.open = Some(Move { id, from: group, to, epoch, unwanted: false });
                next_move.0 += 1;
            }
        }
        self
    }

    /// Whether `group` owns the shard or is receiving it.
    pub(super) fn involves(&self, group: GroupId) -> bool {
        self.owner.group == group || self.open.is_some_and(|open| open.to == group)
    }
}

impl State {
    /// The initial state: shard `s` belongs to the group at position `s mod groups`. Groups may have no
    /// members yet.
    pub(super) fn first(shards: u32, groups: &BTreeMap<GroupId, Members>) -> Self {
        assert!((1..=SHARDS_MAX).contains(&shards), "a cluster has 1 to {SHARDS_MAX} shards, not {shards}");
        let ids: Vec<GroupId> = groups.keys().copied().collect();
        let group_of = |shard: u32| ids[shard as usize % ids.len()];
        let info = |members: &Members| GroupInfo { members: members.clone(), at: 0, leaving: false };
        let configuration = Configuration {
            number: NUMBER_FIRST,
            cause: Cause::Created,
            groups: groups.iter().map(|(&group, members)| (group, info(members))).collect(),
            owners: (0..shards).map(|shard| Owner { group: group_of(shard), epoch: EPOCH_FIRST }).collect(),
            moves: BTreeMap::new(),
        };
        let targets = (0..shards).map(group_of).collect();
        State { configuration, targets, last_admin_change: NUMBER_FIRST, next_move: MoveId(1) }
    }

    /// A shard's state, if it exists.
    pub(super) fn shard(&self, shard: ShardId) -> Option<ShardState> {
        let owner = self.configuration.owner(shard)?;
        let open = self.configuration.moves.get(&shard).copied();
        Some(ShardState { owner, target: self.targets[shard.0 as usize], open })
    }

    /// The groups that are not leaving.
    pub(super) fn staying(&self) -> BTreeSet<GroupId> {
        let groups = self.configuration.groups.iter();
        groups.filter(|(_, info)| !info.leaving).map(|(&group, _)| group).collect()
    }

    /// Takes the step to the next number.
    pub(super) fn take(&mut self, step: &Step) {
        assert!(
            self.is_valid_successor(step),
            "a step applies to the configuration that it was computed from"
        );
        let configuration = &mut self.configuration;
        configuration.number += 1;
        configuration.cause = step.cause.clone();
        if let Cause::Requested { .. } = step.cause {
            self.last_admin_change = configuration.number;
        }
        for (&group, info) in &step.groups {
            match info {
                Some(info) => drop(configuration.groups.insert(group, info.clone())),
                None => drop(configuration.groups.remove(&group)),
            }
        }
        for (&shard, &ShardState { owner, target, open }) in &step.shards {
            configuration.owners[shard.0 as usize] = owner;
            self.targets[shard.0 as usize] = target;
            match open {
                Some(open) => {
                    configuration.moves.insert(shard, open);
                    self.next_move = self.next_move.max(MoveId(open.id.0 + 1));
                }
                None => drop(configuration.moves.remove(&shard)),
            }
        }
    }

    /// Whether `step` is a valid successor: its shards exist, owners and epochs change only by an open
    /// migration, and new migrations have the next ids.
    pub(super) fn is_valid_successor(&self, step: &Step) -> bool {
        let mut next_move = self.next_move;
        step.shards.iter().all(|(&shard, after)| {
            let Some(before) = self.shard(shard) else { return false };
            let adopted = before.open.is_some_and(|open| {
                let owner = Owner { group: open.to, epoch: open.epoch.saturating_add(1) };
                after.owner == owner && after.open.is_none_or(|after| after.id != open.id)
            });
            let same = |open: Move| before.open.is_some_and(|before| before.id == open.id);
            let opens = after.open.is_some_and(|open| !same(open) && open.id == next_move);
            next_move.0 += u64::from(opens);
            (before.owner == after.owner || adopted) && after.open.is_none_or(|open| same(open) || opens)
        })
    }

    /// Returns the first violated invariant, if any.
    pub(super) fn violation(&self) -> Option<&'static str> {
        let Configuration { groups, owners, moves, .. } = &self.configuration;
        let staying = self.staying();
        let all: Vec<ShardState> = (0..).map(ShardId).map_while(|shard| self.shard(shard)).collect();
        // An initial group reports its members once it has a leader.
        let is_valid = |info: &GroupInfo| match info.members.len() {
            0 => info.at == 0,
            members => members <= MEMBERS_MAX,
        };
        let ids: BTreeSet<MoveId> = moves.values().map(|open| open.id).collect();
        let settled = |&shard: &ShardState| shard.settle(&mut MoveId(0)) == shard;
        let follows = |shard: &ShardState| {
            shard.open.is_none_or(|open| {
                open.from == shard.owner.group
                    && open.epoch == shard.owner.epoch
                    && open.to != open.from
                    && groups.contains_key(&open.to)
                    && open.id < self.next_move
            })
        };
        let kept = |group: GroupId| staying.contains(&group) || all.iter().any(|shard| shard.involves(group));
        let invariants = [
            (all.len() == self.targets.len(), "not every shard has a target"),
            (moves.keys().all(|shard| (shard.0 as usize) < owners.len()), "an unknown shard is migrating"),
            (
                all.iter().all(|shard| groups.contains_key(&shard.owner.group)),
                "a shard's owner does not exist",
            ),
            (all.iter().all(|shard| shard.owner.epoch >= EPOCH_FIRST), "an epoch is too small"),
            (
                self.targets.iter().all(|target| staying.contains(target)),
                "a target group is missing or leaving",
            ),
            (all.iter().all(settled), "a shard is neither at its target nor migrating"),
            (all.iter().all(follows), "an open move does not go from the owner to another group"),
            (ids.len() == moves.len(), "two moves have the same id"),
            (!staying.is_empty(), "every group is leaving"),
            (groups.len() <= GROUPS_MAX as usize, "there are too many groups"),
            (!groups.contains_key(&GroupId(0)), "the controller is not a data group"),
            (groups.values().all(is_valid), "a group has no members, or too many"),
            (groups.keys().all(|&group| kept(group)), "a leaving group has no shards left"),
            (
                self.last_admin_change <= self.configuration.number,
                "an administrator's change is in the future",
            ),
        ];
        invariants.into_iter().find(|(kept, _)| !kept).map(|(_, violation)| violation)
    }
}
