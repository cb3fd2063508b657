//! Chooses the groups that a node joins, if it does not join all, and its *seat* in each: voter or learner.
//!
//! Every node needs a seat in the controller's group, from which it learns of shards and of new groups.

use std::collections::BTreeMap;

use crate::shards::CONTROLLER;
use crate::wire::{GroupId, GroupStatus, NodeId, RoleName};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Seat {
    Learner,
    Voter,
}

/// A node's seats. The controller's group sorts first.
pub(super) type Seats = BTreeMap<GroupId, Seat>;

/// What the nodes that answer know of the groups.
pub(super) struct Survey {
    /// The groups that have not left the cluster.
    pub(super) active: Vec<GroupId>,
    /// The most recent view of each group.
    pub(super) groups: Vec<GroupStatus>,
}

impl Survey {
    /// The seats that `node` must get to have `seat` in the `named` groups.
    pub(super) fn seats_in(&self, named: &[GroupId], node: NodeId, seat: Seat) -> Result<Seats, String> {
        let mut seats = Seats::new();
        if self.seat(CONTROLLER, node)?.is_none() {
            seats.insert(CONTROLLER, Seat::Learner);
        }
        for &group in named {
            // A mistyped group must fail before anything has changed.
            self.view(group)?;
            seats.insert(group, seat);
        }
        Ok(seats)
    }

    /// The seats that `new` must get before `old` can go.
    pub(super) fn seats_of(&self, old: NodeId, new: NodeId) -> Result<Seats, String> {
        // If only the new node is a member, the command is being repeated.
        if self.seat(CONTROLLER, old)?.is_none() && self.seat(CONTROLLER, new)?.is_none() {
            return Err(format!("{old} is not a member of the cluster"));
        }
        // A group that has left may rejoin, but can change only while it has a leader.
        let led = self.groups.iter().filter(|view| view.role == RoleName::Leader).map(|view| &view.group);
        let mut seats = Seats::new();
        for &group in self.active.iter().chain(led) {
            if let Some(seat) = self.seat(group, old)? {
                // A voter is never demoted.
                seats.insert(group, seat.max(self.seat(group, new)?.unwrap_or(seat)));
            }
        }
        Ok(seats)
    }

    fn seat(&self, group: GroupId, node: NodeId) -> Result<Option<Seat>, String> {
        let view = self.view(group)?;
        if view.voters.contains(&node) || view.outgoing.contains(&node) {
            return Ok(Some(Seat::Voter));
        }
        Ok(view.learners.contains(&node).then_some(Seat::Learner))
    }

    fn view(&self, group: GroupId) -> Result<&GroupStatus, String> {
        match self.groups.iter().find(|view| view.group == group) {
            Some(view) if !view.members.is_empty() => Ok(view),
            None if !self.active.contains(&group) => Err(format!("there is no group {group}")),
            Some(_) | None => Err(format!("no member of {group} answers")),
        }
    }
}
