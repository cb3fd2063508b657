//! Tracks the members and addresses of this node's groups, and handles requests for membership changes and
//! leadership transfers.
//!
//! Groups change one at a time, so connections and client handshakes use the union of their members.

use std::collections::BTreeMap;
use std::sync::Arc;

use ordeal_client::wire::{GroupId, MemberChange, NodeId, RefusalReason, Reply};

use super::config::{CONTROLLER, EngineConfig, UNKNOWN_ADDRESS};
use super::groups::Groups;
use super::io::{ClientKey, Output};
use super::node::Engine;
use super::waiters::{Awaited, Waiter};
use crate::raft::{Change, ChangeError, ChangeStatus, Membership, NotReady, Raft, TransferError};

/// The union of all groups' members, as last reported.
#[derive(Debug)]
pub(super) struct Members {
    addresses: BTreeMap<NodeId, String>,
    /// The source configurations, by ascending group.
    of: Vec<Arc<Membership>>,
}

impl Members {
    pub(super) fn of(config: &EngineConfig, groups: &Groups) -> Self {
        let of: Vec<_> = groups.iter().map(|group| Arc::clone(group.raft.membership())).collect();
        let all = of.iter().flat_map(|membership| membership.addresses());
        let addresses = all.map(|(&node, logged)| (node, config.address(node, logged).to_owned())).collect();
        Members { addresses, of }
    }

    /// Whether no configuration has changed. Compares pointers, since it runs every turn.
    fn are_current(&self, groups: &Groups) -> bool {
        let mut pairs = self.of.iter().zip(groups.iter());
        self.of.len() == groups.len()
            && pairs.all(|(existing, group)| Arc::ptr_eq(existing, group.raft.membership()))
    }
}

impl Engine {
    /// All members of this node's groups, with their addresses; empty for a node that has joined none yet.
    #[must_use]
    pub fn members(&self) -> &BTreeMap<NodeId, String> {
        &self.members.addresses
    }

    /// Uses `address` for a node in place of the one in the log, until the log names another.
    pub(crate) fn relocate(&mut self, node: NodeId, address: &str) {
        // One group may have the address while another lacks it, now or after its next snapshot.
        let lists = self.members.of.iter().map(|membership| membership.addresses());
        let is_unknown = lists
            .chain([&self.config.members])
            .any(|list| list.get(&node).is_some_and(|it| it == UNKNOWN_ADDRESS));
        if is_unknown || self.members.addresses.get(&node).is_none_or(|existing| existing != address) {
            let logged = logged_address(&self.groups, node).unwrap_or_default();
            self.config.moved.insert(node, (logged, address.to_owned()));
            self.refresh_members();
        }
    }

    /// Whether a leadership transfer is in progress. On a fast disk, one lasts at most an election timeout.
    #[must_use]
    pub fn is_transferring(&self) -> bool {
        self.groups.iter().any(|group| group.raft.is_transferring())
    }

    /// Reports the members if they changed, and returns whether they did.
    pub(super) fn report_members(&mut self) -> bool {
        if self.members.are_current(&self.groups) {
            return false;
        }
        // A joining node reaches its peers before its log names them.
        for (&node, (logged, _)) in self.config.moved.iter_mut().filter(|(_, (logged, _))| logged.is_empty())
        {
            *logged = logged_address(&self.groups, node).unwrap_or_default();
        }
        let changed = self.refresh_members();
        if !changed {
            // The handshake also names the members of each group.
            self.outputs.push_back(Output::Welcome);
        }
        changed
    }

    fn refresh_members(&mut self) -> bool {
        let now = Members::of(&self.config, &self.groups);
        let changed = now.addresses != self.members.addresses;
        self.members = now;
        if changed {
            self.outputs.push_back(Output::Members(self.members.addresses.clone()));
        }
        changed
    }

    /// Transfers each leadership to the most up-to-date voter.
    pub(super) fn transfer_leaderships(&mut self) {
        for group in self.groups.iter_mut() {
            // Fails on a follower or without a transferee; either is fine.
            let _not_leader = group.raft.transfer(None);
        }
    }

    /// Completion is reported only after a read quorum, because a deposed leader has a stale configuration.
    pub(super) fn change_members(
        &mut self,
        client: ClientKey,
        request: u64,
        group: GroupId,
        change: MemberChange,
    ) -> Result<(), Reply> {
        if let Some(refusal) = self.groups.get(group).and_then(|group| self.refusal_when_full(&group.raft)) {
            return Err(refusal);
        }
        let Some(member) = self.groups.get_mut(group) else { return Err(self.unknown_group(group)) };
        let change = match change {
            MemberChange::Add { node, address } => Change::Add { node, address },
            MemberChange::AddLearner { node, address } => Change::AddLearner { node, address },
            MemberChange::Remove { node } => Change::Remove { node },
            MemberChange::Replace { old, new } => Change::Replace { old, new },
        };
        check_majority(&mut member.raft, &self.config, &change).map_err(Reply::Refused)?;
        Err(match member.raft.change_members(&change) {
            Ok(ChangeStatus::Done) => {
                return self.start_read(
                    group,
                    Raft::read,
                    Waiter { client, request, awaited: Awaited::Members },
                );
            }
            Ok(ChangeStatus::UnderWay) => Reply::Members { done: false },
            Err(ChangeError::NotLeader { leader }) => member.not_leader(&self.config, leader),
            Err(ChangeError::Busy) => Reply::Refused(RefusalReason::MembersBusy),
            Err(ChangeError::Unfit(invalid)) => Reply::Refused(RefusalReason::invalid(invalid.to_string())),
        })
    }

    pub(super) fn transfer(&mut self, group: GroupId, to: Option<NodeId>) -> Reply {
        let Some(member) = self.groups.get_mut(group) else { return self.unknown_group(group) };
        let to = match member.raft.check_transfer(to) {
            Ok(to) => to,
            Err(NotReady::Undecided) => return Reply::Refused(RefusalReason::Busy),
            Err(NotReady::Unavailable(voters)) => {
                return Reply::Refused(RefusalReason::invalid(format!(
                    "{}: {voters}",
                    TransferError::NoTransferee
                )));
            }
        };
        match member.raft.transfer(to) {
            Ok(to) => Reply::Transferring { to },
            Err(TransferError::NotLeader { leader }) => member.not_leader(&self.config, leader),
            Err(error @ TransferError::NoTransferee) => {
                Reply::Refused(RefusalReason::invalid(error.to_string()))
            }
        }
    }

    /// Only the controller's leader is sure that a group does not exist. Any other node may not have heard of it yet.
    fn unknown_group(&self, group: GroupId) -> Reply {
        if self.groups[CONTROLLER].leads() {
            return Reply::Refused(RefusalReason::invalid(format!("there is no group {group}")));
        }
        self.moves.elsewhere(group)
    }
}

/// Refuses a change that could leave the group without a majority.
fn check_majority(raft: &mut Raft, config: &EngineConfig, change: &Change) -> Result<(), RefusalReason> {
    let (node, checked) = match change {
        Change::Remove { node } => (node, raft.check_removal(*node)),
        Change::Replace { old, new } => (old, raft.check_replacement(*old, *new)),
        Change::Add { node, address } if is_new_address(raft, config, *node, address) => {
            (node, raft.check_new_address(*node))
        }
        Change::Add { .. } | Change::AddLearner { .. } => return Ok(()),
    };
    checked.map_err(|not_ready| match not_ready {
        NotReady::Undecided => RefusalReason::MembersBusy,
        NotReady::Unavailable(voters) => RefusalReason::invalid(format!(
            "the group has no majority without {node}: {voters}; repair or remove unavailable nodes first"
        )),
    })
}

/// Whether a member is neither logged at `address` nor has been found there.
fn is_new_address(raft: &Raft, config: &EngineConfig, node: NodeId, address: &str) -> bool {
    let logged = raft.membership().addresses().get(&node);
    logged.is_some_and(|logged| logged != address && config.address(node, logged) != address)
}

fn logged_address(groups: &Groups, node: NodeId) -> Option<String> {
    let logged = groups.iter().filter_map(|group| group.raft.membership().addresses().get(&node));
    logged.min_by_key(|address| *address == UNKNOWN_ADDRESS).cloned()
}
