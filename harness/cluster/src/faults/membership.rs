//! Membership changes, leadership transfers and shard migrations, which need a quorum.
//!
//! Each action is one idempotent attempt with a timeout, and may fail while other faults are active. The
//! evidence is the status of the nodes, never the reply to the request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_base::node_id::NodeId;
use ordeal_system::{ClusterAdmin, Contact, GroupView, Moving, NodeView, forget_own_groups, leaders};

use super::Verification;
use crate::Cluster;

/// The timeout for one change of one group: 20 times what a healthy cluster needs.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(1);
/// How long followers may take to learn of a change.
const VISIBLE_TIME_MAX: Duration = Duration::from_millis(500);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Cluster {
    pub fn add(&self, node: NodeId) -> Verification {
        let address = self.lab.members().get(&node).cloned();
        let address = address.with_context(|| format!("{node} is not in this cluster"))?;
        self.in_all_groups(|admin, contact, group| admin.add(contact, group, node, &address))?;
        let votes = |group: &GroupView| group.voters.contains(&node) && !group.changing;
        let applied = (self.clock)();
        self.seen(|views| {
            let proof = by_leaders(views, |group| {
                ensure!(votes(group), "{node} does not vote");
                Ok(())
            })?;
            let own = views.get(&node).with_context(|| format!("{node} does not answer"))?;
            ensure!(own.groups.iter().all(votes), "{node} does not yet know that it is a voter");
            Ok((applied, format!("{proof}; {node} confirms it")))
        })
    }

    pub fn remove(&self, node: NodeId) -> Verification {
        self.in_all_groups(|admin, contact, group| admin.remove(contact, group, node))?;
        let applied = (self.clock)();
        self.seen(|views| {
            let proof = by_leaders(views, |group| {
                ensure!(!group.changing && !group.voters.contains(&node), "{node} votes");
                ensure!(!group.learners.contains(&node), "{node} is a learner");
                Ok(())
            })?;
            Ok((applied, proof))
        })
    }

    pub fn transfer(&self, group: u32, to: NodeId) -> Verification {
        let leader = |views: &BTreeMap<NodeId, NodeView>| {
            leaders(views).get(&group).copied().with_context(|| format!("no node claims to lead g{group}"))
        };
        let (term, from) = leader(&self.views())?;
        ensure!(from != to, "{to} leads g{group} already");
        self.admin()?.transfer(&self.contact(), group, to).map_err(anyhow::Error::msg)?;
        let applied = (self.clock)();
        self.seen(|views| {
            let (new_term, leads) = leader(views)?;
            ensure!(
                leads == to && (new_term > term || term == 0),
                "{leads} leads g{group} in term {new_term}, not {to}"
            );
            Ok((applied, format!("{to} leads g{group} in term {new_term}, as {from} did in term {term}")))
        })
    }

    pub fn move_shard(&self, shard: u32, steps: u32) -> Verification {
        let proof = self.admin()?.move_shard(&self.contact(), shard, steps)?;
        Ok(((self.clock)(), proof))
    }

    /// Starts a shard migration without waiting for it.
    ///
    /// # Errors
    /// If the controller has no quorum, or no other group can take the shard.
    pub fn open_move(&self, shard: u32, steps: u32) -> anyhow::Result<Moving> {
        Ok(self.admin()?.open_move(&self.contact(), shard, steps)?)
    }

    /// Makes one request of the admin API, whose reply is the evidence.
    pub(super) fn reconfigure(
        &self,
        change: impl FnOnce(&dyn ClusterAdmin, &Contact) -> Result<String, String>,
    ) -> Verification {
        let proof = change(self.admin()?, &self.contact()).map_err(anyhow::Error::msg)?;
        Ok(((self.clock)(), proof))
    }

    fn views_of_shared_groups(&self) -> BTreeMap<NodeId, NodeView> {
        let mut views = self.views();
        for &spare in &self.config.spares {
            forget_own_groups(&mut views, spare);
        }
        views
    }

    fn admin(&self) -> anyhow::Result<&dyn ClusterAdmin> {
        self.system.admin().with_context(|| format!("{} has no admin API", self.system.name()))
    }

    fn contact(&self) -> Contact {
        Contact { members: self.addresses(), deadline: CHANGE_TIME_MAX }
    }

    fn in_all_groups(
        &self,
        change: impl Fn(&dyn ClusterAdmin, &Contact, u32) -> Result<(), String>,
    ) -> anyhow::Result<()> {
        let groups = groups_in(&self.views_of_shared_groups());
        ensure!(!groups.is_empty(), "no node reports any groups");
        let (admin, contact) = (self.admin()?, self.contact());
        for group in groups {
            change(admin, &contact, group)
                .map_err(anyhow::Error::msg)
                .with_context(|| format!("g{group}"))?;
        }
        Ok(())
    }

    /// Polls the nodes until `prove` succeeds or the time is up.
    fn seen(&self, prove: impl Fn(&BTreeMap<NodeId, NodeView>) -> Verification) -> Verification {
        let since = Instant::now();
        loop {
            match prove(&self.views_of_shared_groups()) {
                Err(_) if since.elapsed() < VISIBLE_TIME_MAX => std::thread::sleep(POLL_INTERVAL),
                verification => return verification,
            }
        }
    }
}

fn groups_in(views: &BTreeMap<NodeId, NodeView>) -> BTreeSet<u32> {
    views.values().flat_map(|view| &view.groups).map(|group| group.group).collect()
}

/// Checks a condition on the leader of every group.
fn by_leaders(
    views: &BTreeMap<NodeId, NodeView>,
    so: impl Fn(&GroupView) -> anyhow::Result<()>,
) -> anyhow::Result<String> {
    let leaders = leaders(views);
    let mut proofs = Vec::new();
    for group in groups_in(views) {
        let Some((term, leader)) = leaders.get(&group) else { bail!("no node claims to lead g{group}") };
        let group_view = views
            .get(leader)
            .and_then(|view| view.groups.iter().find(|group_view| group_view.group == group));
        let group_view = group_view.with_context(|| format!("{leader} does not know g{group}"))?;
        so(group_view)
            .with_context(|| format!("according to {leader}, the leader of g{group} in term {term}"))?;
        let voters: Vec<String> = group_view.voters.iter().map(NodeId::to_string).collect();
        proofs.push(format!("{leader} leads g{group} in term {term} with voters {}", voters.join(" ")));
    }
    Ok(proofs.join(", "))
}
