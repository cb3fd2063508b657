//! The [`System`] of a cluster that is already running. A method of that trait that is missing here is withheld on purpose.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_base::rng::fresh_cluster_id;
use ordeal_base::threads::concurrently;
use ordeal_client::wire::{NodeId, ReadLevel};
use ordeal_history::Outcome;
use ordeal_lab::Link;

use super::prefix::Prefixed;
use super::{Attachable, Deployment, NodeAction, Observer};
use crate::faults::{FaultKind, KindSet};
use crate::file::NodeProcess;
use crate::file::states::RareState;
use crate::op::Client;
use crate::op::probe::{PROBE_KEY, probe_write};
use crate::sdk::Reporting;
use crate::{
    Capabilities, ClientSetup, Diagnostic, Feature, Gauge, NodeAccess, NodeView, Place, Routing, System,
    SystemClient, Workloads,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for the first write, and for the removal of the keys. Either may have to wait for an election.
const SERVE_TIME_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A fault that another has injected may explain an outage for this long after its end, as one of our own may.
const DISTURBANCE_TIME: Duration = Duration::from_secs(30);

/// A system on the nodes of a deployment, for one run.
pub struct RunningSystem {
    inner: Arc<dyn System>,
    deployment: Arc<dyn Deployment>,
    permissions: Permissions,
    name: String,
    key_prefix: String,
}

/// The things that a run may do to the cluster.
pub struct Permissions {
    pub kinds: KindSet,
    pub actions: Vec<String>,
    /// Whether its workload is built in, so that Ordeal can give each key the prefix.
    pub knows_operations: bool,
}

/// Takes away what needs the lab, and what could harm the cluster.
pub fn restrict_capabilities(mut capabilities: Capabilities) -> Capabilities {
    // A store that keeps old versions would soon be full.
    capabilities.features.retain(|feature| *feature != Feature::LargeValues);
    Capabilities {
        forks: false,
        tolerates_power_loss: false,
        durable_copies: None,
        admits_spares: false,
        snapshot_lag: 0,
        copy_obstacle: Some("the nodes are already running".to_owned()),
        ..capabilities
    }
}

impl RunningSystem {
    pub fn new(
        name: &str,
        inner: Arc<dyn System>,
        deployment: Arc<dyn Deployment>,
        permissions: Permissions,
    ) -> RunningSystem {
        // It does not come from the seed, because a replay must not find the keys of its run.
        let key_prefix = format!("ordeal-{:012x}-", fresh_cluster_id() >> 16);
        RunningSystem { inner, deployment, permissions, name: format!("{name} (running)"), key_prefix }
    }

    pub fn deployment(&self) -> &dyn Deployment {
        &*self.deployment
    }

    pub fn key_prefix(&self) -> &str {
        &self.key_prefix
    }

    pub fn only_watches(&self) -> bool {
        self.permissions.kinds.is_empty()
    }

    /// Returns whether faults may come and go that the run knows nothing about.
    pub fn is_blind(&self) -> bool {
        self.only_watches() && !self.deployment.sees_everything()
    }

    /// Returns whether a fault of somebody else may be the reason why the cluster does not work.
    pub fn may_be_disturbed(&self) -> bool {
        let mut faults = self.deployment.foreign_faults().into_iter();
        self.is_blind() || faults.any(|fault| fault.ended.is_none_or(|at| at.elapsed() < DISTURBANCE_TIME))
    }

    /// Checks that the cluster serves, and attaches to it. `dir` receives the log of client processes.
    pub fn attach(&self, dir: &Path, observer: Observer) -> anyhow::Result<()> {
        self.attachable()?.bind(&self.deployment, &self.key_prefix, dir)?;
        // This comes first, because it waits for the faults of an earlier run to end.
        Arc::clone(&self.deployment).attach(self.permissions.kinds, observer)?;
        self.check_ports()?;
        self.check_writes()
    }

    pub fn act(&self, node: NodeId, action: NodeAction) -> anyhow::Result<String> {
        match action {
            NodeAction::Kill => self.check_permitted(FaultKind::Kill)?,
            NodeAction::Pause => self.check_permitted(FaultKind::Pause)?,
            NodeAction::Start | NodeAction::Resume => {}
        }
        let address = *self.deployment.addresses().get(&node).context("the cluster has no such node")?;
        let attachable = self.attachable()?;
        self.deployment.act(node, action, &|timeout| attachable.answers(node, address, timeout))
    }

    pub fn cut(&self, links: &BTreeSet<Link>) -> anyhow::Result<String> {
        if links.is_empty() && !self.permissions.kinds.contains(FaultKind::Partition) {
            return Ok("the run has cut no link".to_owned());
        }
        self.check_permitted(FaultKind::Partition)?;
        self.deployment.cut(links)
    }

    /// Removes the keys of the run. Returns false if its client cannot.
    pub fn remove_keys(&self) -> anyhow::Result<bool> {
        if !self.permissions.knows_operations {
            return Ok(false);
        }
        self.at_any_node(|setup| self.attachable()?.remove_keys(setup, &self.key_prefix))
    }

    fn attachable(&self) -> anyhow::Result<&dyn Attachable> {
        self.inner.attachable().context("this kind of system cannot be tested while it runs")
    }

    fn check_permitted(&self, kind: FaultKind) -> anyhow::Result<()> {
        ensure!(self.permissions.kinds.contains(kind), "--faults does not name `{kind}`");
        Ok(())
    }

    /// Faults need a whole cluster. A run that only watches may begin while a node is away.
    fn check_ports(&self) -> anyhow::Result<()> {
        let mut served = self.deployment.addresses().clone();
        served.retain(|_, address| address.port() != 0);
        let errors = concurrently(&served, |(node, address)| {
            let error = TcpStream::connect_timeout(address, CONNECT_TIMEOUT).err();
            anyhow::Ok(error.map(|error| format!("{node} at {address}: {error}")))
        })?;
        let errors = Vec::from_iter(errors.into_iter().flatten());
        let may_begin = errors.is_empty() || (self.only_watches() && errors.len() < served.len());
        ensure!(
            may_begin,
            "cannot reach {}\nhint: check the addresses, and that the nodes run",
            errors.join("; ")
        );
        Ok(())
    }

    fn check_writes(&self) -> anyhow::Result<()> {
        if !self.inner.capabilities().takes_probe_writes {
            return Ok(());
        }
        let write = |setup| match self.client(setup)?.call(PROBE_KEY, &probe_write()).0 {
            Outcome::Ok(..) => Ok(()),
            Outcome::Failed(reason) | Outcome::Unknown(reason) => bail!("{reason}{}", self.client_log_tail()),
        };
        self.at_any_node(write).context("the cluster takes no write")
    }

    /// Tries a request at one node after the other, until it succeeds or the time is up.
    fn at_any_node<T>(&self, request: impl Fn(ClientSetup) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let roles = self.inner.capabilities().roles;
        let mut members = self.deployment.addresses().clone();
        members.retain(|node, _| roles.iter().all(|role| role.serves_clients || !role.nodes.contains(node)));
        let members = members.iter().map(|(node, address)| (*node, address.to_string()));
        let members = std::collections::BTreeMap::from_iter(members);
        let since = Instant::now();
        for &prefer in members.keys().cycle() {
            let result = request(ClientSetup {
                members: members.clone(),
                dial: members.clone(),
                read_level: ReadLevel::Linearizable,
                prefer,
                seed: 0,
                deadline: CONNECT_TIMEOUT,
            });
            if result.is_ok() || since.elapsed() >= SERVE_TIME_MAX || self.inner.check_protocol().is_err() {
                return result;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
        bail!("no node serves clients")
    }

    fn prefixed<C>(&self, client: C) -> Prefixed<C> {
        let knows_operations = self.permissions.knows_operations;
        Prefixed { client, prefix: self.key_prefix.clone(), knows_operations }
    }
}

impl System for RunningSystem {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn command(&self, _place: &Place) -> Command {
        unreachable!("only `processes` is asked for the command of a node with sockets")
    }

    fn processes(&self, place: &Place, _bootstrap: bool) -> anyhow::Result<Vec<NodeProcess>> {
        bail!("{} is no process of the run", place.node)
    }

    fn ready(&self, _line: &str) -> Option<SocketAddr> {
        None
    }

    fn client(&self, setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        Ok(Box::new(self.prefixed(self.inner.client(setup)?)))
    }

    fn pinned_client(&self, setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        Ok(Box::new(self.prefixed(self.inner.pinned_client(setup)?)))
    }

    fn connect(&self, setup: ClientSetup, routing: Routing) -> anyhow::Result<Box<dyn Client>> {
        Ok(Box::new(self.prefixed(self.inner.connect(setup, routing)?)))
    }

    fn capabilities(&self) -> Capabilities {
        let actions = self.permissions.actions.clone();
        Capabilities { actions, ..restrict_capabilities(self.inner.capabilities()) }
    }

    fn is_crash_line(&self, line: &str) -> bool {
        self.inner.is_crash_line(line)
    }

    fn is_accepted_crash(&self, message: &str) -> bool {
        self.inner.is_accepted_crash(message)
    }

    fn save(&self, run: &Path) -> anyhow::Result<()> {
        self.inner.save(run)
    }

    fn check_protocol(&self) -> anyhow::Result<()> {
        self.inner.check_protocol()?;
        self.deployment.failure().map_or(Ok(()), |failure| bail!(failure))
    }

    fn retries_writes(&self) -> bool {
        self.inner.retries_writes()
    }

    fn view(&self, address: SocketAddr, timeout: Duration) -> Option<NodeView> {
        self.inner.view(address, timeout)
    }

    fn gauge(&self, node: NodeId, gauge: Gauge, output: &dyn Fn() -> String) -> Option<u64> {
        self.inner.gauge(node, gauge, output)
    }

    fn action(&self, name: &str, node: NodeId) -> anyhow::Result<String> {
        ensure!(self.permissions.actions.iter().any(|it| it == name), "--action does not name `{name}`");
        self.inner.action(name, node)
    }

    fn diagnostics(&self, access: &NodeAccess) -> Vec<Diagnostic> {
        self.inner.diagnostics(access)
    }

    fn has_raft_invariants(&self) -> bool {
        self.inner.has_raft_invariants()
    }

    fn label(&self, node: NodeId) -> String {
        self.inner.label(node)
    }

    fn workloads(&self) -> Option<&dyn Workloads> {
        self.inner.workloads()
    }

    /// Only commands run on this machine, where their assertions can be collected.
    fn reporting(&self) -> Option<&Reporting> {
        if self.inner.capabilities().runs_commands { self.inner.reporting() } else { None }
    }

    /// Only a file that lists its nodes says which states they can reach.
    fn rare_states(&self) -> Vec<RareState> {
        if self.deployment.sees_everything() { Vec::new() } else { self.inner.rare_states() }
    }

    fn client_log_tail(&self) -> String {
        self.inner.client_log_tail()
    }

    fn running(&self) -> Option<&RunningSystem> {
        Some(self)
    }
}
