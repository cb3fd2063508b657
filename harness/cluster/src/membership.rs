//! The status that the nodes report, and membership changes, leadership transfers and shard migrations.
//!
//! A change needs a quorum. Each is one idempotent attempt with a timeout, and may fail while other faults are
//! active. The evidence is the status of the nodes, never the reply to the request.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_base::threads::concurrently;
use ordeal_client::wire::NodeId;
use ordeal_system::{
    Capabilities, ClusterAdmin, Contact, Gauge, GroupView, Moving, NodeView, forget_own_groups, leaders,
};

use crate::environment::Environment;
use crate::{Network, NodeState, Processes, Verification};

/// The timeout of a status request.
const VIEW_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout for one change of one group: 20 times what a healthy cluster needs.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(1);
/// How long followers may take to learn of a change.
const VISIBLE_TIME_MAX: Duration = Duration::from_millis(500);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A client of the system's status and admin APIs. The nodes themselves hold the membership.
pub struct Membership {
    env: Arc<Environment>,
    processes: Arc<Processes>,
    network: Arc<Network>,
}

impl Membership {
    /// Returns the status of each running node that answers promptly, including spares.
    #[must_use]
    pub fn views(&self) -> BTreeMap<NodeId, NodeView> {
        let is_up = |node: &NodeId| matches!(self.processes.state(*node), NodeState::Up { .. });
        let running = self.processes.all().into_keys().filter(is_up);
        let places: Vec<_> = running.filter_map(|node| Some((node, self.env.address(node)?))).collect();
        let ask =
            |(node, address)| anyhow::Ok(self.view(node, address, VIEW_TIMEOUT).map(|view| (node, view)));
        concurrently(places, ask).into_iter().flatten().flatten().collect()
    }

    /// Probes one node.
    pub fn view(&self, node: NodeId, address: SocketAddr, timeout: Duration) -> Option<NodeView> {
        let view = self.env.system.view(address, timeout)?;
        self.env.hub.probed(node, view.data().any(|group| group.leads));
        Some(view)
    }

    /// Reads a gauge of a running node, if the system has it.
    pub fn gauge(&self, node: NodeId, gauge: Gauge) -> Option<u64> {
        let process = self.processes.get(node).ok()?;
        if !matches!(process.state(), NodeState::Up { .. }) {
            return None;
        }
        self.env.system.gauge(node, gauge, &|| process.output())
    }

    /// Returns the node that claims to lead `group` in the highest term.
    #[must_use]
    pub fn leader(&self, group: u32) -> Option<NodeId> {
        leaders(&self.views()).get(&group).map(|&(_, node)| node)
    }

    /// Starts a shard migration without waiting for it.
    ///
    /// # Errors
    /// If the controller has no quorum, or no other group can take the shard.
    pub fn open_move(&self, shard: u32, steps: u32) -> anyhow::Result<Moving> {
        Ok(self.admin()?.open_move(&self.contact(), shard, steps)?)
    }

    pub(crate) fn new(env: Arc<Environment>, processes: Arc<Processes>, network: Arc<Network>) -> Membership {
        Membership { env, processes, network }
    }

    pub(crate) fn add(&self, node: NodeId) -> Verification {
        let address = self.env.lab.members().get(&node).cloned();
        let address = address.with_context(|| format!("{node} is not in this cluster"))?;
        self.in_all_groups(|admin, contact, group| admin.add(contact, group, node, &address))?;
        let votes = |group: &GroupView| group.voters.contains(&node) && !group.changing;
        let applied = self.env.now_ns();
        self.seen(|views| {
            let proof = by_leaders(views, &self.env.system.capabilities(), |group| {
                ensure!(votes(group), "{node} does not vote");
                Ok(())
            })?;
            let own = views.get(&node).with_context(|| format!("{node} does not answer"))?;
            ensure!(own.groups.iter().all(votes), "{node} does not yet know that it is a voter");
            Ok((applied, format!("{proof}; {node} confirms it")))
        })
    }

    pub(crate) fn remove(&self, node: NodeId) -> Verification {
        self.in_all_groups(|admin, contact, group| admin.remove(contact, group, node))?;
        let applied = self.env.now_ns();
        self.seen(|views| {
            let proof = by_leaders(views, &self.env.system.capabilities(), |group| {
                ensure!(!group.changing && !group.voters.contains(&node), "{node} votes");
                ensure!(!group.learners.contains(&node), "{node} is a learner");
                Ok(())
            })?;
            Ok((applied, proof))
        })
    }

    pub(crate) fn transfer(&self, group: u32, to: NodeId) -> Verification {
        let name = self.env.system.capabilities().group_phrase(" ", group);
        let leader = |views: &BTreeMap<NodeId, NodeView>| {
            leaders(views).get(&group).copied().with_context(|| format!("no node claims to lead{name}"))
        };
        let (term, from) = leader(&self.views())?;
        ensure!(from != to, "{to} leads{name} already");
        self.admin()?.transfer(&self.contact(), group, to).map_err(anyhow::Error::msg)?;
        let applied = self.env.now_ns();
        self.seen(|views| {
            let (new_term, leads) = leader(views)?;
            ensure!(
                leads == to && (new_term > term || term == 0),
                "{leads} leads{name} in term {new_term}, not {to}"
            );
            Ok((applied, format!("{to} leads{name} in term {new_term}, as {from} did in term {term}")))
        })
    }

    pub(crate) fn move_shard(&self, shard: u32, steps: u32) -> Verification {
        let proof = self.admin()?.move_shard(&self.contact(), shard, steps)?;
        Ok((self.env.now_ns(), proof))
    }

    /// Makes one request of the admin API, whose reply is the evidence.
    pub(crate) fn reconfigure(
        &self,
        change: impl FnOnce(&dyn ClusterAdmin, &Contact) -> Result<String, String>,
    ) -> Verification {
        let proof = change(self.admin()?, &self.contact()).map_err(anyhow::Error::msg)?;
        Ok((self.env.now_ns(), proof))
    }

    fn views_of_shared_groups(&self) -> BTreeMap<NodeId, NodeView> {
        let mut views = self.views();
        for &spare in &self.env.spares {
            forget_own_groups(&mut views, spare);
        }
        views
    }

    fn admin(&self) -> anyhow::Result<&dyn ClusterAdmin> {
        self.env.system.admin().with_context(|| format!("{} has no admin API", self.env.system.name()))
    }

    fn contact(&self) -> Contact {
        Contact { members: self.network.addresses(), deadline: CHANGE_TIME_MAX }
    }

    fn in_all_groups(
        &self,
        change: impl Fn(&dyn ClusterAdmin, &Contact, u32) -> Result<(), String>,
    ) -> anyhow::Result<()> {
        let groups = groups_in(&self.views_of_shared_groups());
        ensure!(!groups.is_empty(), "no node reports any groups");
        let (admin, contact) = (self.admin()?, self.contact());
        let capabilities = self.env.system.capabilities();
        for group in groups {
            change(admin, &contact, group)
                .map_err(anyhow::Error::msg)
                .with_context(|| format!("the change{}", capabilities.group_phrase(" of ", group)))?;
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
    capabilities: &Capabilities,
    so: impl Fn(&GroupView) -> anyhow::Result<()>,
) -> anyhow::Result<String> {
    let leaders = leaders(views);
    let mut proofs = Vec::new();
    for group in groups_in(views) {
        let name = capabilities.group_phrase(" ", group);
        let Some((term, leader)) = leaders.get(&group) else { bail!("no node claims to lead{name}") };
        let group_view = views
            .get(leader)
            .and_then(|view| view.groups.iter().find(|group_view| group_view.group == group));
        let group_view = group_view.with_context(|| format!("{leader} does not know the group{name}"))?;
        so(group_view).with_context(|| format!("according to {leader}, which leads{name} in term {term}"))?;
        let voters: Vec<String> = group_view.voters.iter().map(NodeId::to_string).collect();
        proofs.push(format!("{leader} leads{name} in term {term} with voters {}", voters.join(" ")));
    }
    Ok(proofs.join(", "))
}
