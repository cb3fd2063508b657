//! Creates groups while the cluster runs.
//!
//! `kv groups join g3=n4,n5,n6` commits a `Create` command to the controller, which keeps it forever. Every
//! node that applies it, however late, does one of three things:
//!
//! * An initial member with the data directory named in the command bootstraps its replica with entry `1@1`.
//! * An initial member with a different directory never joins the group, because it may have voted there and
//!   lost its state. It must return under a new id (`kv member add`).
//! * Any other node creates an empty replica, which waits for a leader.
//!
//! `raft/bootstrap.rs` requires that each replica bootstraps at most once. A replica bootstraps only with an
//! empty log, and persists the entry before it sends anything; the directory id covers the case of a lost
//! log.
//!
//! Messages for a group that does not exist here yet are dropped and later retransmitted.

use ordeal_client::wire::{AdminChange, GroupId, NodeId, RefusalReason, Reply};
use ordeal_wal::mutant;

use super::config::CONTROLLER;
use super::group::Group;
use super::node::Engine;
use crate::raft::{Membership, Recovered, Role};

impl Engine {
    /// Creates the groups that the controller lists and this node lacks, and bootstraps those of which it is
    /// an initial member.
    pub(super) fn create_groups(&mut self) {
        let controller = self.groups[CONTROLLER].state.controller().expect("the controller's");
        let mut to_bootstrap: Vec<(GroupId, Option<Membership>)> = Vec::new();
        for (&group, created) in controller.created() {
            let first = match created.directories.get(&self.config.node) {
                Some(&directory) if directory == self.config.directory => {
                    let mut members = created.members.clone();
                    if mutant("groups-other-first-members")
                        && members.keys().skip(1).max() == Some(&self.config.node)
                    {
                        members.pop_first();
                    }
                    Some(Membership::of_voters(members))
                }
                Some(_) => continue,
                None => None,
            };
            to_bootstrap.push((group, first));
        }
        for (group, first) in to_bootstrap {
            if self.groups.get(group).is_none() {
                let member = Group::new(&self.config, group, Recovered::default(), self.ticks);
                self.groups.insert(member.expect("an empty log is always valid"));
            }
            let member = &mut self.groups[group];
            if let Some(first) = first.filter(|_| !member.raft.has_begun()) {
                member.raft.begin(first);
            }
        }
        self.share_space();
    }

    /// On the controller's leader, checks that an admin command names existing nodes and groups. Everything
    /// else is validated when it is applied.
    pub(super) fn check_placement(&self, change: &AdminChange) -> Result<(), Reply> {
        let invalid = |text: String| Err(Reply::Refused(RefusalReason::invalid(text)));
        let controller = &self.groups[CONTROLLER];
        if controller.raft.status().role != Role::Leader {
            return Ok(());
        }
        if !controller.leads() {
            return Err(Reply::Refused(RefusalReason::Busy)); // its state may still be stale
        }
        match change {
            AdminChange::Join(groups) => match groups.keys().find(|&&group| self.groups.get(group).is_none())
            {
                Some(group) => invalid(format!("{group} has never existed")),
                None => Ok(()),
            },
            AdminChange::Create { groups, .. } => {
                let membership = controller.raft.membership();
                let is_known = |node: &&NodeId| membership.addresses().contains_key(node);
                let mut named = groups.values().flat_map(|members| members.keys());
                match named.find(|node| !is_known(node)) {
                    Some(node) => invalid(format!("{node} is not a member of the cluster")),
                    None => Ok(()),
                }
            }
            AdminChange::Leave(_) | AdminChange::Move { .. } | AdminChange::CancelMove { .. } => Ok(()),
        }
    }
}
