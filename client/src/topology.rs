//! Plans changes of members. Sans-I/O.
//!
//! A [`Topology`] is a model of a cluster: the voters and learners of each group, and the nodes that answer. Planning
//! applies a change to the model and returns the steps that make it real, so a change whose last step is impossible
//! is refused before its first one is taken. Every step is idempotent, and planning again after any of them leads to
//! the rest of the change.
//!
//! A plan keeps these invariants:
//!
//! * Each group that it changes has a majority of voters that answer, before and after every step.
//! * Every node is in the controller's group, from which it learns of shards and groups. It joins that group first
//!   and leaves it last.
//! * When a voter leaves the controller's group, learners are promoted in its place.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::shards::CONTROLLER;
use crate::wire::{GroupId, MEMBERS_MAX, MemberChange, NodeId};

/// The fewest voters with which a group survives the loss of one.
pub const FAULT_TOLERANT_VOTERS: usize = 3;

/// Learners of the controller's group are promoted until it has this many voters, as in a new cluster.
const CONTROLLER_VOTERS: usize = 5;

/// The groups and nodes of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    /// Every group that has ever existed, including the controller's.
    pub groups: BTreeMap<GroupId, Group>,
    /// The advertised address of each member.
    pub addresses: BTreeMap<NodeId, String>,
    /// The nodes that answer, whether or not they are members.
    pub up: BTreeSet<NodeId>,
}

/// The members of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    /// Whether it takes part in the cluster.
    pub state: GroupState,
    /// Its voters; during a change, the new ones.
    pub voters: BTreeSet<NodeId>,
    /// Its other members.
    pub learners: BTreeSet<NodeId>,
}

/// Whether a group takes part in the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GroupState {
    /// It does.
    #[default]
    Active,
    /// It is giving its shards away.
    Leaving,
    /// It has no shards. It may rejoin, so it follows changes if it can, but never prevents one.
    Left,
}

/// A node's role in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Membership {
    /// It receives the log.
    Learner,
    /// It also votes.
    Voter,
}

/// The way to a new topology.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The changes, in order.
    pub steps: Vec<(GroupId, MemberChange)>,
    /// The groups that have left and cannot follow, with the reason.
    pub skipped: Vec<(GroupId, Refusal)>,
}

/// Why a change has no plan.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Refusal {
    #[error("there is no group {0}")]
    UnknownGroup(GroupId),
    #[error("{0} is not a member of the cluster")]
    UnknownNode(NodeId),
    #[error("{0} is unreachable")]
    Unreachable(NodeId),
    #[error("{group} has no majority: {down}")]
    NoMajority { group: GroupId, down: Down },
    #[error("{group} has no majority without {node}: {down}")]
    LosesMajority { group: GroupId, node: NodeId, down: Down },
    #[error("no learner can take the vote of {node} in g0, which holds the shard map: {down}")]
    NoSuccessor { node: NodeId, down: Down },
    #[error("{node} is the last voter of {group}")]
    LastVoter { group: GroupId, node: NodeId },
    #[error("{node} is a voter of {group}")]
    IsVoter { group: GroupId, node: NodeId },
    #[error("{new} already votes in {group}, which would lose a replica")]
    LosesReplica { group: GroupId, new: NodeId },
    #[error("{0} would have more than {MEMBERS_MAX} members")]
    TooManyMembers(GroupId),
    #[error("{0} runs an older version, which cannot pass a vote on in one step")]
    TooOld(NodeId),
}

/// The nodes that a change needs and that do not answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Down(pub Vec<NodeId>);

impl Topology {
    /// Whether the node belongs to the cluster.
    #[must_use]
    pub fn has_member(&self, node: NodeId) -> bool {
        self.groups[&CONTROLLER].membership(node).is_some()
    }

    /// The data groups in this state.
    pub fn data_groups(&self, state: GroupState) -> impl Iterator<Item = (GroupId, &Group)> {
        let groups = self.groups.iter().map(|(&id, group)| (id, group));
        groups.filter(move |(id, group)| *id != CONTROLLER && group.state == state)
    }

    /// Checks that shards can be rebalanced, in which any group may have to take part.
    ///
    /// # Errors
    /// If a group has no majority.
    pub fn check_migrations(&self) -> Result<(), Refusal> {
        let mut needed = self.groups.iter().filter(|(_, group)| group.state != GroupState::Left);
        needed.try_for_each(|(&id, _)| self.check_majority(id))
    }

    /// Adds a node to the `named` groups, or to all if none is named.
    ///
    /// # Errors
    /// If that is impossible. After any refusal the model is unspecified.
    pub fn add(
        &mut self,
        (node, address): (NodeId, &str),
        membership: Membership,
        named: &[GroupId],
    ) -> Result<Plan, Refusal> {
        if let Some(&unknown) = named.iter().find(|group| !self.groups.contains_key(group)) {
            return Err(Refusal::UnknownGroup(unknown));
        }
        self.addresses.insert(node, address.to_owned());
        let mut plan = Plan::default();
        if named.is_empty() || named.contains(&CONTROLLER) {
            self.join(&mut plan, CONTROLLER, node, membership)?;
        } else if !self.has_member(node) {
            self.join(&mut plan, CONTROLLER, node, Membership::Learner)?;
        }
        if named.is_empty() {
            self.change_data_groups(&mut plan, |this, plan, group| this.join(plan, group, node, membership))?;
        }
        for &group in named.iter().filter(|&&group| group != CONTROLLER) {
            self.join(&mut plan, group, node, membership)?;
        }
        Ok(plan)
    }

    /// Removes a node from all groups.
    ///
    /// # Errors
    /// As [`Topology::add`].
    pub fn remove(&mut self, node: NodeId) -> Result<Plan, Refusal> {
        let mut plan = Plan::default();
        self.change_data_groups(&mut plan, |this, plan, group| this.leave(plan, group, node))?;
        self.leave_controller(&mut plan, node)?;
        Ok(plan)
    }

    /// Gives the place of `old` in each of its groups to another node.
    ///
    /// A vote passes from one to the other in a single step. An interrupted replacement therefore never leaves both
    /// as voters of a group, and a node that votes beside `old` is a mistake.
    ///
    /// # Errors
    /// As [`Topology::add`].
    pub fn replace(&mut self, old: NodeId, (new, address): (NodeId, &str)) -> Result<Plan, Refusal> {
        // If only the new node is a member, the change is being repeated.
        if !self.has_member(old) && !self.has_member(new) {
            return Err(Refusal::UnknownNode(old));
        }
        if !self.up.contains(&new) {
            return Err(Refusal::Unreachable(new));
        }
        self.addresses.insert(new, address.to_owned());
        let mut plan = Plan::default();
        if !self.has_member(new) {
            self.join(&mut plan, CONTROLLER, new, Membership::Learner)?;
        }
        self.change_data_groups(&mut plan, |this, plan, group| this.replace_member(plan, group, old, new))?;
        if self.groups[&CONTROLLER].voters.contains(&new) {
            self.leave_controller(&mut plan, old)?;
        } else {
            self.replace_member(&mut plan, CONTROLLER, old, new)?;
        }
        Ok(plan)
    }

    /// The learners that the controller's group should promote to have enough voters, not counting `leaving`.
    #[must_use]
    pub fn controller_candidates(&self, leaving: Option<NodeId>) -> Vec<NodeId> {
        let controller = &self.groups[&CONTROLLER];
        let staying = controller.voters.iter().filter(|&&voter| Some(voter) != leaving).count();
        let candidates = controller.learners.intersection(&self.up).copied();
        candidates.take(CONTROLLER_VOTERS.saturating_sub(staying)).collect()
    }

    pub(crate) fn check_majority(&self, group: GroupId) -> Result<(), Refusal> {
        match self.missing_majority(group) {
            Some(down) => Err(Refusal::NoMajority { group, down }),
            None => Ok(()),
        }
    }

    /// Changes each data group that still has members. One that has left is skipped if it cannot follow.
    fn change_data_groups(
        &mut self,
        plan: &mut Plan,
        change: impl Fn(&mut Topology, &mut Plan, GroupId) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        for (id, before) in self.groups.clone().into_iter().filter(|(id, _)| *id != CONTROLLER) {
            if before.state != GroupState::Left {
                change(self, plan, id)?;
            } else if !before.voters.is_empty() {
                let step_count = plan.steps.len();
                match change(self, plan, id) {
                    Ok(()) => {}
                    // The group ends with its last voter.
                    Err(Refusal::LastVoter { .. }) => {
                        self.groups.insert(id, Group { state: GroupState::Left, ..Group::default() });
                    }
                    Err(refusal) => {
                        self.groups.insert(id, before);
                        plan.steps.truncate(step_count);
                        plan.skipped.push((id, refusal));
                    }
                }
            }
        }
        Ok(())
    }

    fn join(
        &mut self,
        plan: &mut Plan,
        id: GroupId,
        node: NodeId,
        membership: Membership,
    ) -> Result<(), Refusal> {
        self.check_majority(id)?;
        let address = self.addresses[&node].clone();
        let group = self.group_mut(id);
        match membership {
            Membership::Learner if group.voters.contains(&node) => {
                return Err(Refusal::IsVoter { group: id, node });
            }
            Membership::Learner => {
                group.learners.insert(node);
                let step = (id, MemberChange::AddLearner { node, address });
                if !plan.steps.contains(&step) {
                    plan.steps.push(step);
                }
            }
            Membership::Voter => {
                group.learners.remove(&node);
                group.voters.insert(node);
                plan.steps.push((id, MemberChange::Add { node, address }));
            }
        }
        if group.voters.len() + group.learners.len() > MEMBERS_MAX {
            return Err(Refusal::TooManyMembers(id));
        }
        Ok(())
    }

    fn leave(&mut self, plan: &mut Plan, id: GroupId, node: NodeId) -> Result<(), Refusal> {
        let group = &self.groups[&id];
        if group.voters.iter().eq([&node]) {
            return Err(Refusal::LastVoter { group: id, node });
        }
        // A group that does not seem to have the node is asked too if it can answer, since it may be amid a change.
        match self.check_majority(id) {
            Err(_) if group.membership(node).is_none() => return Ok(()),
            checked => checked?,
        }
        let group = self.group_mut(id);
        group.voters.remove(&node);
        group.learners.remove(&node);
        if let Some(down) = self.missing_majority(id) {
            return Err(Refusal::LosesMajority { group: id, node, down });
        }
        plan.steps.push((id, MemberChange::Remove { node }));
        Ok(())
    }

    fn leave_controller(&mut self, plan: &mut Plan, node: NodeId) -> Result<(), Refusal> {
        if self.groups[&CONTROLLER].voters.contains(&node) {
            for learner in self.controller_candidates(Some(node)) {
                self.join(plan, CONTROLLER, learner, Membership::Voter)?;
            }
            // Removing a voter that is down costs nothing that the group still has.
            let Group { voters, learners, .. } = &self.groups[&CONTROLLER];
            if voters.len() - 1 < FAULT_TOLERANT_VOTERS && !learners.is_empty() && self.up.contains(&node) {
                return Err(Refusal::NoSuccessor { node, down: Down(learners.iter().copied().collect()) });
            }
        }
        self.leave(plan, CONTROLLER, node)
    }

    fn replace_member(
        &mut self,
        plan: &mut Plan,
        id: GroupId,
        old: NodeId,
        new: NodeId,
    ) -> Result<(), Refusal> {
        let group = &self.groups[&id];
        match (group.membership(old), group.membership(new)) {
            (Some(Membership::Voter), Some(Membership::Voter)) => {
                Err(Refusal::LosesReplica { group: id, new })
            }
            (Some(Membership::Voter), _) => {
                self.join(plan, id, new, Membership::Learner)?;
                let group = self.group_mut(id);
                group.voters.remove(&old);
                group.learners.remove(&new);
                group.voters.insert(new);
                plan.steps.push((id, MemberChange::Replace { old, new }));
                Ok(())
            }
            (Some(Membership::Learner), None) => {
                self.join(plan, id, new, Membership::Learner)?;
                self.leave(plan, id, old)
            }
            (Some(Membership::Learner), Some(_)) | (None, _) => self.leave(plan, id, old),
        }
    }

    /// The voters that are down, if the others are no majority.
    fn missing_majority(&self, group: GroupId) -> Option<Down> {
        let voters = &self.groups[&group].voters;
        let down: Vec<NodeId> = voters.difference(&self.up).copied().collect();
        (2 * down.len() >= voters.len()).then_some(Down(down))
    }

    fn group_mut(&mut self, id: GroupId) -> &mut Group {
        self.groups.get_mut(&id).expect("only known groups are changed")
    }
}

impl Group {
    /// The node's role, if it is a member.
    #[must_use]
    pub fn membership(&self, node: NodeId) -> Option<Membership> {
        if self.voters.contains(&node) {
            return Some(Membership::Voter);
        }
        self.learners.contains(&node).then_some(Membership::Learner)
    }
}

impl Refusal {
    /// Whether the change would be possible if more nodes answered.
    #[must_use]
    pub fn is_for_lack_of_nodes(&self) -> bool {
        matches!(
            self,
            Refusal::Unreachable(_)
                | Refusal::NoMajority { .. }
                | Refusal::LosesMajority { .. }
                | Refusal::NoSuccessor { .. }
        )
    }
}

impl fmt::Display for Down {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        match names.as_slice() {
            [] => f.write_str("none of its members answers"),
            [name] => write!(f, "{name} is unreachable"),
            names => write!(f, "{} are unreachable", names.join(", ")),
        }
    }
}

#[cfg(test)]
mod tests;
