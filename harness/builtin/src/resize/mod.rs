//! Plans `grow`, `shrink` and `replace`. Sans-I/O.
//!
//! Each step of a plan is applied to a model of the cluster, by the same code with which `ordeal kv` plans that step
//! later. The model that results is the end state. It is refused if it is invalid, or if it is less safe than the user
//! has asked for:
//!
//! * Data does not end up on fewer voters than `--replicas`, unless it was on so few before.
//! * A new group has at least three voters, or `--replicas`, unless no existing group has that many.
//! * No node ends up with more data than its quota.
//!
//! The plan depends only on the cluster's present state, so after an interruption it is the rest of the earlier one.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::CONTROLLER;
use ordeal_client::topology::{FAULT_TOLERANT_VOTERS, Group, GroupState, Membership, Refusal, Topology};
use ordeal_client::wire::{GROUPS_MAX, GroupId, NodeId};
use ordeal_history::display::counted;

/// The largest local cluster. Its controller's group has room for one more, so that it can replace a node.
pub const NODES_MAX: u32 = 16;

/// The nodes of a local cluster, as its directory records them.
#[derive(Debug, Clone, Default)]
pub struct Roster {
    /// Those that it has now, in the order of their ids.
    pub nodes: Vec<NodeId>,
    /// Those that have joined since its first start, and all that have left.
    pub added: Vec<NodeId>,
    pub removed: Vec<NodeId>,
    /// The nodes for each data group, unless each has all.
    pub replicas: Option<u32>,
}

/// The requested change.
#[derive(Debug, Clone)]
pub enum Goal {
    /// Without `groups`, the nodes form a new one.
    Grow {
        nodes: BTreeSet<NodeId>,
        groups: Vec<GroupId>,
    },
    Shrink {
        nodes: BTreeSet<NodeId>,
    },
    Replace {
        old: NodeId,
        new: NodeId,
    },
}

/// How much data the cluster holds, and how much fits on a node.
#[derive(Debug, Clone)]
pub struct Load {
    pub group_bytes: BTreeMap<GroupId, u64>,
    pub quota_bytes: u64,
}

#[derive(Debug, Default)]
pub struct Plan {
    /// Empty if the goal has been reached.
    pub steps: Vec<Step>,
    /// The groups that the plan leaves with too few voters to survive a failure, as the user has asked.
    pub fragile: Vec<GroupId>,
}

/// Every step is idempotent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Start(Vec<NodeId>),
    /// Makes the node a voter of the groups.
    Add {
        node: NodeId,
        groups: Vec<GroupId>,
    },
    Join {
        group: GroupId,
        nodes: BTreeSet<NodeId>,
    },
    Leave(Vec<GroupId>),
    Remove(NodeId),
    Replace {
        old: NodeId,
        new: NodeId,
    },
    Stop(NodeId),
}

/// Why a goal is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Members(#[from] Refusal),
    #[error("{node} is not in this cluster\nhint: its nodes are {}", comma_list(.nodes))]
    UnknownNode { node: NodeId, nodes: Vec<NodeId> },
    #[error("{0} has left the cluster, and an id is used only once\nhint: name an id that was never used")]
    UsedId(NodeId),
    #[error("{0} is in the cluster already\nhint: name an id that was never used")]
    NotNew(NodeId),
    #[error("{0} cannot replace itself\nhint: name an id that was never used")]
    ReplacesItself(NodeId),
    #[error("there is no {0}\nhint: without --group, the nodes form a new group")]
    UnknownGroup(GroupId),
    #[error(
        "the cluster would have {0} nodes, and the limit is {NODES_MAX}\nhint: name fewer nodes, or shrink first"
    )]
    TooManyNodes(usize),
    #[error(
        "the cluster has had {GROUPS_MAX} groups, which is the limit\nhint: name an existing one with --group"
    )]
    TooManyGroups,
    #[error("no group would be left to hold the data\nhint: name fewer nodes, or grow first")]
    NoGroupLeft,
    #[error(
        "the new group would keep its share of the data on {}, in place of {needed}\n\
         hint: name {needed} new nodes, or add replicas to an existing group with --group",
        counted(*.voters, "node")
    )]
    SmallGroup { voters: usize, needed: usize },
    #[error(
        "{group} would keep its data on {}, and the cluster has --replicas {replicas}\n\
         hint: use `replace`, name all nodes of {group}, or first `grow NODE --group {group}`; \
         to give up a replica on purpose, first run `ordeal kv member remove NODE`",
        counted(*.voters, "node")
    )]
    BelowReplicas { group: GroupId, voters: usize, replicas: usize },
    #[error(
        "{node} would hold about {bytes} bytes, and its quota is {quota_bytes}\n\
         hint: first delete keys, or restart the cluster with a higher quota; `--node-arg` passes it to the nodes"
    )]
    OverQuota { node: NodeId, bytes: u64, quota_bytes: u64 },
}

/// The cluster after the steps so far.
#[derive(Clone)]
struct Model<'a> {
    roster: &'a Roster,
    topology: Topology,
    group_bytes: BTreeMap<GroupId, u64>,
    steps: Vec<Step>,
}

/// Returns the steps from a cluster's present state to the goal.
pub fn plan(goal: &Goal, roster: &Roster, topology: Topology, load: Load) -> Result<Plan, PlanError> {
    let before = Model { roster, topology, group_bytes: load.group_bytes, steps: Vec::new() };
    let mut after = before.clone();
    match goal {
        Goal::Grow { nodes, groups } if groups.is_empty() => after.grow_by_group(nodes)?,
        Goal::Grow { nodes, groups } => after.grow_groups(nodes, groups)?,
        Goal::Shrink { nodes } => after.shrink(nodes)?,
        Goal::Replace { old, new } => after.replace(*old, *new)?,
    }
    // Otherwise the shard map could depend on one node, however many replicas the data has.
    for learner in after.topology.controller_candidates(None) {
        after.add(learner, &[CONTROLLER])?;
    }
    let mut weakened = weakened(&before.topology, &after.topology);
    if let Some(replicas) = before.replicas()
        && let Some(&(group, voters)) =
            weakened.iter().find(|&&(id, voters)| id != CONTROLLER && voters < replicas)
    {
        return Err(PlanError::BelowReplicas { group, voters, replicas });
    }
    check_quota(&before, &after, load.quota_bytes)?;
    weakened.retain(|&(_, voters)| voters < FAULT_TOLERANT_VOTERS);
    Ok(Plan { steps: after.steps, fragile: weakened.into_iter().map(|(group, _)| group).collect() })
}

impl Model<'_> {
    fn grow_by_group(&mut self, nodes: &BTreeSet<NodeId>) -> Result<(), PlanError> {
        let are_added = nodes.iter().all(|node| self.roster.added.contains(node));
        let formed = self.topology.data_groups(GroupState::Active).find(|(_, group)| group.voters == *nodes);
        let formed = formed.map(|(id, _)| id);
        self.start(nodes, 0)?;
        let group = match formed {
            // The command is being repeated, and its shards may still be on their way.
            Some(group) if are_added => group,
            _ => self.new_group(nodes)?,
        };
        for &node in nodes {
            self.add(node, &[CONTROLLER])?;
        }
        self.topology
            .groups
            .entry(group)
            .or_insert_with(|| Group { voters: nodes.clone(), ..Group::default() });
        self.topology.check_migrations()?;
        self.steps.push(Step::Join { group, nodes: nodes.clone() });
        Ok(())
    }

    /// Returns the id for a new group on these nodes, if they may form one.
    fn new_group(&self, nodes: &BTreeSet<NodeId>) -> Result<GroupId, PlanError> {
        let mut voters_max = 0;
        for (_, group) in self.topology.data_groups(GroupState::Active) {
            if let Some(&node) = group.voters.intersection(nodes).next() {
                return Err(PlanError::NotNew(node));
            }
            voters_max = voters_max.max(group.voters.len());
        }
        // It takes shards from all other groups.
        let needed = self.replicas().unwrap_or(FAULT_TOLERANT_VOTERS).min(voters_max);
        if nodes.len() < needed {
            return Err(PlanError::SmallGroup { voters: nodes.len(), needed });
        }
        let unused = (1..=GROUPS_MAX).map(GroupId).find(|group| !self.topology.groups.contains_key(group));
        let data_groups = self.topology.groups.len() - 1;
        unused.filter(|_| data_groups < GROUPS_MAX as usize).ok_or(PlanError::TooManyGroups)
    }

    fn grow_groups(&mut self, nodes: &BTreeSet<NodeId>, groups: &[GroupId]) -> Result<(), PlanError> {
        for id in groups {
            if self.topology.groups.get(id).is_none_or(|group| group.state != GroupState::Active) {
                return Err(PlanError::UnknownGroup(*id));
            }
        }
        self.start(nodes, 0)?;
        nodes.iter().try_for_each(|&node| self.add(node, groups))
    }

    fn shrink(&mut self, named: &BTreeSet<NodeId>) -> Result<(), PlanError> {
        let mut nodes = named.clone();
        nodes.retain(|node| !self.roster.removed.contains(node));
        nodes.iter().try_for_each(|&node| self.check_known(node))?;

        // 1. A group that would have no voter left gives its shards to the others.
        let mut emptied = Vec::new();
        for (&id, group) in self.topology.groups.iter().filter(|(id, _)| **id != CONTROLLER) {
            if group.state != GroupState::Left && !group.voters.is_empty() && group.voters.is_subset(&nodes) {
                emptied.push(id);
            }
        }
        if !emptied.is_empty() {
            self.leave(emptied)?;
        }

        // 2. Nodes that are down go first, which only helps a majority. Learners of the shard map go before its voters,
        // so that they are not promoted in vain.
        let mut nodes = Vec::from_iter(nodes);
        let Topology { up, groups, .. } = &self.topology;
        nodes.sort_by_key(|node| (up.contains(node), groups[&CONTROLLER].voters.contains(node)));
        for node in nodes {
            self.topology.remove(node)?;
            self.steps.extend([Step::Remove(node), Step::Stop(node)]);
        }
        Ok(())
    }

    fn leave(&mut self, groups: Vec<GroupId>) -> Result<(), PlanError> {
        let mut staying = Vec::from_iter(self.topology.data_groups(GroupState::Active).map(|(id, _)| id));
        staying.retain(|id| !groups.contains(id));
        if staying.is_empty() {
            return Err(PlanError::NoGroupLeft);
        }
        self.topology.check_migrations()?;
        for id in &groups {
            self.topology.groups.entry(*id).and_modify(|group| group.state = GroupState::Left);
        }
        // The groups get equal numbers of shards.
        let share_bytes = self.group_bytes.values().sum::<u64>() / staying.len() as u64;
        self.group_bytes = staying.into_iter().map(|id| (id, share_bytes)).collect();
        self.steps.push(Step::Leave(groups));
        Ok(())
    }

    fn replace(&mut self, old: NodeId, new: NodeId) -> Result<(), PlanError> {
        if old == new {
            return Err(PlanError::ReplacesItself(old));
        }
        if self.roster.nodes.contains(&new) && !self.roster.added.contains(&new) {
            return Err(PlanError::NotNew(new));
        }
        // The command is being repeated.
        if self.roster.removed.contains(&old) && self.topology.has_member(new) {
            return Ok(());
        }
        self.check_known(old)?;
        self.start(&[new].into(), 1)?;
        self.topology.replace(old, (new, ""))?;
        self.steps.extend([Step::Replace { old, new }, Step::Stop(old)]);
        Ok(())
    }

    /// Starts the nodes, in a plan that stops `stopped` others.
    fn start(&mut self, nodes: &BTreeSet<NodeId>, stopped: usize) -> Result<(), PlanError> {
        if let Some(&node) = nodes.iter().find(|node| self.roster.removed.contains(node)) {
            return Err(PlanError::UsedId(node));
        }
        let existing = BTreeSet::from_iter(self.roster.nodes.iter().copied());
        let size = existing.union(nodes).count() - stopped;
        if size > existing.len().max(NODES_MAX as usize) {
            return Err(PlanError::TooManyNodes(size));
        }
        self.topology.up.extend(nodes);
        self.steps.push(Step::Start(nodes.iter().copied().collect()));
        Ok(())
    }

    fn add(&mut self, node: NodeId, groups: &[GroupId]) -> Result<(), PlanError> {
        // No decision depends on an address.
        self.topology.add((node, ""), Membership::Voter, groups)?;
        self.steps.push(Step::Add { node, groups: groups.to_vec() });
        Ok(())
    }

    fn check_known(&self, node: NodeId) -> Result<(), PlanError> {
        let nodes = self.roster.nodes.clone();
        if nodes.contains(&node) { Ok(()) } else { Err(PlanError::UnknownNode { node, nodes }) }
    }

    fn replicas(&self) -> Option<usize> {
        self.roster.replicas.map(|replicas| replicas as usize)
    }

    /// The data on each member.
    fn node_bytes(&self) -> BTreeMap<NodeId, u64> {
        let mut node_bytes = BTreeMap::new();
        for (id, bytes) in &self.group_bytes {
            let group = &self.topology.groups[id];
            for &node in group.voters.union(&group.learners) {
                *node_bytes.entry(node).or_default() += bytes;
            }
        }
        node_bytes
    }
}

/// Returns the groups in which some state ends up on fewer voters than it was, with the number of their voters.
fn weakened(before: &Topology, after: &Topology) -> Vec<(GroupId, usize)> {
    // Any data group may get shards from one that leaves.
    let donors =
        before.data_groups(GroupState::Active).filter(|(id, _)| after.groups[id].state == GroupState::Left);
    let donor_voters_max = donors.map(|(_, group)| group.voters.len()).max().unwrap_or(0);
    let mut weakened = Vec::new();
    for (&id, group) in after.groups.iter().filter(|(_, group)| group.state == GroupState::Active) {
        let mut voters_before = before.groups.get(&id).map_or(0, |group| group.voters.len());
        if id != CONTROLLER {
            voters_before = voters_before.max(donor_voters_max);
        }
        if group.voters.len() < voters_before {
            weakened.push((id, group.voters.len()));
        }
    }
    weakened
}

fn check_quota(before: &Model<'_>, after: &Model<'_>, quota_bytes: u64) -> Result<(), PlanError> {
    // A full node can still be copied or replaced.
    let limit_bytes = before.node_bytes().into_values().fold(quota_bytes, u64::max);
    match after.node_bytes().into_iter().find(|&(_, bytes)| bytes > limit_bytes) {
        Some((node, bytes)) => Err(PlanError::OverQuota { node, bytes, quota_bytes }),
        None => Ok(()),
    }
}

/// Joins ids as the flags of `ordeal kv` take them.
pub fn comma_list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let words: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    words.join(",")
}

#[cfg(test)]
mod tests;
