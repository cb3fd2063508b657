//! Removes a node of a system that admits no spares, and lets it join again with an empty data directory.
//!
//! Only that order is safe: a node that merely loses its files has forgotten its votes and its acknowledgements. Each
//! step can be repeated, because a request that has timed out may have worked.

use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_system::{ClusterAdmin, Contact};

use crate::supervisor::Standing;
use crate::{Cluster, FailedStart};

/// How long a leader is asked to remove itself before it is made to give way.
const SELF_REMOVAL_TIME: Duration = Duration::from_secs(1);
/// The first role is the only one with an admin API.
const GROUP: u32 = 1;

/// The replacement of one node. `limit` is the time for each request.
pub struct Replacement<'a> {
    pub cluster: &'a Cluster,
    pub node: NodeId,
    pub limit: Duration,
}

impl Replacement<'_> {
    /// Removes the node from the members, unless that is known to have happened.
    pub fn remove(&self) -> Result<(), String> {
        let supervisor = self.cluster.supervisor();
        if supervisor.standing(self.node) == Standing::Removed {
            return Ok(());
        }
        supervisor.set_standing(self.node, Standing::Leaving);
        supervisor.retire(self.node);
        let request = |limit| self.admin()?.remove(&self.contact(limit), GROUP, self.node);
        let has_removed_itself = self.leads() && request(self.limit.min(SELF_REMOVAL_TIME)).is_ok();
        if !has_removed_itself {
            if self.leads() {
                self.give_way();
            }
            request(self.limit)?;
        }
        supervisor.set_standing(self.node, Standing::Removed);
        Ok(())
    }

    /// Stops the removed node, and asks the others to admit its successor.
    pub fn invite(&self) -> Result<(), String> {
        self.cluster.supervisor().stop_retired(self.node);
        let contact = self.contact(self.limit);
        self.admin()?.add(&contact, GROUP, self.node, &contact.members[&self.node])
    }

    /// Starts the invited node with new files, and returns the evidence that it has joined.
    pub fn join(&self) -> anyhow::Result<String> {
        let supervisor = self.cluster.supervisor();
        // It may vote from now on, so it must be removed again before another attempt.
        supervisor.set_standing(self.node, Standing::Leaving);
        let proof = supervisor.rejoin(self.node)?;
        if !self.cluster.hub().holds_turn(self.node) {
            let contact = self.contact(self.cluster.system().capabilities().start_timeout);
            let joined = self.admin().and_then(|admin| admin.await_member(&contact, self.node));
            joined.map_err(|reason| FailedStart::mark(anyhow::Error::msg(reason)))?;
        }
        supervisor.set_standing(self.node, Standing::Member);
        Ok(proof)
    }

    /// Takes all the steps that are left.
    pub fn finish(&self) -> anyhow::Result<String> {
        self.remove().and_then(|()| self.invite()).map_err(anyhow::Error::msg)?;
        self.join()
    }

    /// Like [`Replacement::finish`], for a user who wants an empty node even if the system cannot change its members.
    pub fn wipe(&self) -> anyhow::Result<String> {
        if self.cluster.role_index(self.node) == 0 && self.admin().is_ok_and(ClusterAdmin::changes_members) {
            return Ok(format!("it was removed and added again; {}", self.finish()?));
        }
        let supervisor = self.cluster.supervisor();
        supervisor.stop_retired(self.node);
        supervisor.rejoin(self.node)
    }

    /// Ends the node's leadership: by a transfer if the system has one, and otherwise by stopping it, as it will be anyway.
    fn give_way(&self) {
        let mut peers = self.cluster.role_of(self.node).nodes.iter();
        let contact = self.contact(SELF_REMOVAL_TIME);
        let transfer = |to| self.admin()?.transfer(&contact, GROUP, to);
        if !peers.find(|peer| **peer != self.node).is_some_and(|&peer| transfer(peer).is_ok()) {
            self.cluster.supervisor().stop_retired(self.node);
        }
    }

    fn leads(&self) -> bool {
        self.cluster.membership().leader(GROUP) == Some(self.node)
    }

    fn admin(&self) -> Result<&dyn ClusterAdmin, String> {
        self.cluster.system().admin().ok_or_else(|| "the system has no admin API".to_owned())
    }

    fn contact(&self, deadline: Duration) -> Contact {
        Contact { members: self.cluster.lab().members(), deadline }
    }
}
