//! Chooses the groups that a node joins, if it does not join all, and its membership in each: voter or learner.
//!
//! Every node needs a membership in the controller's group, from which it learns of shards and of new groups.

use std::collections::BTreeMap;

use crate::shards::CONTROLLER;
use crate::wire::{GroupId, GroupStatus, NodeId, RoleName};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Membership {
    Learner,
    Voter,
}

/// A node's memberships. The controller's group sorts first.
pub(super) type Memberships = BTreeMap<GroupId, Membership>;

/// The groups, as the nodes that answer report them.
pub(super) struct Survey {
    /// The groups that have not left the cluster.
    pub(super) active: Vec<GroupId>,
    /// The most recent view of each group.
    pub(super) groups: Vec<GroupStatus>,
}

impl Survey {
    /// The memberships that `node` must get to have `membership` in the `named` groups.
    pub(super) fn memberships_in(
        &self,
        named: &[GroupId],
        node: NodeId,
        membership: Membership,
    ) -> Result<Memberships, String> {
        let mut memberships = Memberships::new();
        if self.membership(CONTROLLER, node)?.is_none() {
            memberships.insert(CONTROLLER, Membership::Learner);
        }
        for &group in named {
            // A mistyped group must fail before anything has changed.
            self.view(group)?;
            memberships.insert(group, membership);
        }
        Ok(memberships)
    }

    /// The memberships that `new` must get before `old` can go.
    pub(super) fn memberships_of(&self, old: NodeId, new: NodeId) -> Result<Memberships, String> {
        // If only the new node is a member, the command is being repeated.
        if self.membership(CONTROLLER, old)?.is_none() && self.membership(CONTROLLER, new)?.is_none() {
            return Err(format!("{old} is not a member of the cluster"));
        }
        // A group that has left may rejoin, but can change only while it has a leader.
        let led = self.groups.iter().filter(|view| view.role == RoleName::Leader).map(|view| &view.group);
        let mut memberships = Memberships::new();
        for &group in self.active.iter().chain(led) {
            if let Some(membership) = self.membership(group, old)? {
                // A voter is never demoted.
                memberships.insert(group, membership.max(self.membership(group, new)?.unwrap_or(membership)));
            }
        }
        Ok(memberships)
    }

    fn membership(&self, group: GroupId, node: NodeId) -> Result<Option<Membership>, String> {
        let view = self.view(group)?;
        if view.voters.contains(&node) || view.outgoing.contains(&node) {
            return Ok(Some(Membership::Voter));
        }
        Ok(view.learners.contains(&node).then_some(Membership::Learner))
    }

    fn view(&self, group: GroupId) -> Result<&GroupStatus, String> {
        match self.groups.iter().find(|view| view.group == group) {
            Some(view) if !view.members.is_empty() => Ok(view),
            None if !self.active.contains(&group) => Err(format!("there is no group {group}")),
            Some(_) | None => Err(format!("no member of {group} answers")),
        }
    }
}
