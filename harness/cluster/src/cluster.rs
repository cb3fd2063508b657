//! Assembles the parts of a cluster, adds and removes nodes, and stops it. `dispatch` hands an action to its part.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::Context;
use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::wire::NodeId;
use ordeal_lab::Lab;
use ordeal_lab::clocks::Speed;
use ordeal_lab::disk::{Disks, self_test};
use ordeal_output::waits::Waits;
use ordeal_system::client_pause::Pause;
use ordeal_system::{Diagnostic, NodeAccess, NodeRole, System};

use crate::attached::Attached;
use crate::environment::{Environment, Purpose};
use crate::launcher::Launcher;
use crate::limits::Limits;
use crate::log::NodeLog;
use crate::observe::Hub;
use crate::{
    Action, Clock, ClusterConfig, Guests, Membership, Network, NodeClocks, NodeDisks, NodeFiles, NodeState,
    Processes, Stalls, Supervisor, roles_of,
};

/// Stands for the start of a node that the run has not seen start.
const UNKNOWN_START_TIME: Duration = Duration::from_secs(1);

/// A cluster of processes. They are stopped when this is dropped, and die if the harness does.
pub struct Cluster {
    config: ClusterConfig,
    roles: Vec<NodeRole>,
    env: Arc<Environment>,
    completed: OnceLock<Box<dyn Fn() -> u64 + Send + Sync>>,
    client_pause: OnceLock<Arc<Pause>>,
    limits: Limits,
    stalls: Stalls,
    guests: Guests,
    files: NodeFiles,
    membership: Membership,
    supervisor: Arc<Supervisor>,
    network: Arc<Network>,
    processes: Arc<Processes>,
    clocks: Arc<NodeClocks>,
    disks: Arc<NodeDisks>,
    /// It is dropped last, so that the roots of the nodes outlast their disks.
    launcher: Arc<Launcher>,
}

/// How a cluster starts, apart from its [`ClusterConfig`].
#[derive(Default)]
pub struct StartOptions {
    pub speed: Speed,
    /// Whether threads of the nodes will be stalled.
    pub has_stalls: bool,
    /// Shows what the start waits for.
    pub waits: Waits,
}

/// The start of a local cluster.
pub struct LocalStart<'a> {
    /// If it has run before, one node that starts is enough.
    pub has_run: bool,
    /// The nodes that were added after its first start. They do not found a cluster.
    pub added: &'a [NodeId],
    pub waits: Waits,
    pub give_up: &'a dyn Fn() -> bool,
}

impl Cluster {
    /// Starts all nodes in parallel and waits until they are ready.
    ///
    /// # Errors
    /// If a node does not start. The error includes its last output, and the other nodes are stopped.
    pub fn start(
        config: ClusterConfig,
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
    ) -> anyhow::Result<Cluster> {
        let options = StartOptions { waits: Waits::shown(None), ..StartOptions::default() };
        Cluster::start_unless(config, lab, system, clock, options, &|| false)
    }

    /// Like [`start`](Self::start), but stops waiting for an external system when `give_up` returns true.
    pub fn start_unless(
        config: ClusterConfig,
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
        options: StartOptions,
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<Cluster> {
        Cluster::prepare(config, lab, system, clock, options, Purpose::Test)?.boot(give_up)
    }

    /// Like [`start`](Self::start), for a local cluster. It accepts the faults that a run injects only into
    /// systems that claim to tolerate them.
    pub fn start_local(
        config: ClusterConfig,
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
        LocalStart { has_run, added, waits, give_up }: LocalStart<'_>,
    ) -> anyhow::Result<Cluster> {
        let options = StartOptions { waits, ..StartOptions::default() };
        let purpose = if has_run { Purpose::ExistingLocal } else { Purpose::NewLocal };
        let cluster = Cluster::prepare(config, lab, system, clock, options, purpose)?;
        for &node in added {
            cluster.launcher.mark_joining(node);
        }
        cluster.boot(give_up)
    }

    pub fn processes(&self) -> &Processes {
        &self.processes
    }

    pub fn supervisor(&self) -> &Supervisor {
        &self.supervisor
    }

    pub fn disks(&self) -> &NodeDisks {
        &self.disks
    }

    pub fn files(&self) -> &NodeFiles {
        &self.files
    }

    pub fn network(&self) -> &Network {
        &self.network
    }

    pub fn clocks(&self) -> &NodeClocks {
        &self.clocks
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    pub fn stalls(&self) -> &Stalls {
        &self.stalls
    }

    pub fn guests(&self) -> &Guests {
        &self.guests
    }

    pub fn hub(&self) -> &Arc<Hub> {
        &self.env.hub
    }

    /// Returns the network backend.
    #[must_use]
    pub fn lab(&self) -> &Arc<dyn Lab> {
        &self.env.lab
    }

    /// Returns the system under test.
    #[must_use]
    pub fn system(&self) -> &Arc<dyn System> {
        &self.env.system
    }

    pub fn config(&self) -> &ClusterConfig {
        &self.config
    }

    /// Counts the completed operations, once clients run.
    pub fn completed(&self) -> &OnceLock<Box<dyn Fn() -> u64 + Send + Sync>> {
        &self.completed
    }

    /// Pauses the clients, once they run.
    pub fn client_pause(&self) -> &OnceLock<Arc<Pause>> {
        &self.client_pause
    }

    /// Returns the nodes, without spares.
    #[must_use]
    pub fn nodes(&self) -> &[NodeId] {
        &self.config.nodes
    }

    /// Returns the nodes, including spares.
    #[must_use]
    pub fn all_nodes(&self) -> Vec<NodeId> {
        self.processes.all().into_keys().collect()
    }

    /// Returns the address of each node that serves clients, without spares.
    #[must_use]
    pub fn members(&self) -> BTreeMap<NodeId, String> {
        let serves = |node: NodeId| !self.env.is_spare(node) && self.role_of(node).serves_clients;
        self.network.addresses().into_iter().filter(|(node, _)| serves(*node)).collect()
    }

    pub fn roles(&self) -> &[NodeRole] {
        &self.roles
    }

    /// Returns the position of a node's role. A spare node has the first.
    pub fn role_index(&self, node: NodeId) -> usize {
        self.roles.iter().position(|role| role.nodes.contains(&node)).unwrap_or(0)
    }

    pub fn role_of(&self, node: NodeId) -> &NodeRole {
        &self.roles[self.role_index(node)]
    }

    /// Returns the group under which a node's role reports its leader, if the system has one group.
    pub fn group_of(&self, node: NodeId) -> u32 {
        u32::try_from(self.role_index(node) + 1).expect("there are few roles")
    }

    /// Returns the nodes that clients connect to.
    pub fn serving_nodes(&self) -> Vec<NodeId> {
        self.nodes().iter().copied().filter(|&node| self.role_of(node).serves_clients).collect()
    }

    /// A node's data directory.
    #[must_use]
    pub fn data_dir(&self, node: NodeId) -> PathBuf {
        self.env.data_dir(node)
    }

    /// Returns the path of a node's log, which is rotated to `log.old` at 8 MiB.
    #[must_use]
    pub fn log_file(&self, node: NodeId) -> PathBuf {
        self.env.log_file(node)
    }

    /// Runs the system's diagnostics on all nodes at once, including spares.
    pub fn diagnostics(&self) -> Vec<Diagnostic> {
        let ask = |node| {
            let access = NodeAccess { node, address: self.env.address(node) };
            anyhow::Ok(self.system().diagnostics(&access))
        };
        concurrently(self.all_nodes(), ask).unwrap_or_default().concat()
    }

    /// Returns a function that writes lines to a log beside those of the nodes, and a data directory beside that.
    pub fn side_log(&self, name: &str) -> anyhow::Result<(impl Fn(&str) + Send + Sync + use<>, PathBuf)> {
        let dir = std::path::absolute(self.config.dir.join(name))?;
        let log = std::fs::create_dir_all(dir.join("data"))
            .and_then(|()| NodeLog::open(&dir.join("log"), Arc::clone(&self.env.clock)));
        let log = Mutex::new(log.with_context(|| format!("create {}", dir.display()))?);
        // A full disk also fails the history, which reports it.
        Ok((move |line: &str| _ = log.locked().add_own(line), dir.join("data")))
    }

    /// Prepares a node that will join the others, but does not start it. The network must have an address for it.
    pub fn add_node(&mut self, node: NodeId) -> anyhow::Result<()> {
        self.register(node)?;
        self.launcher.mark_joining(node);
        self.config.nodes.push(node);
        self.config.nodes.sort();
        self.roles = roles_of(&self.env.capabilities, &self.config.nodes);
        self.mount_disk(node)?;
        self.clocks.replace(node, self.role_of(node))
    }

    /// Kills a node and forgets it. Its files stay, and a simulated disk is not written to them.
    pub fn remove_node(&mut self, node: NodeId) -> anyhow::Result<()> {
        if matches!(self.processes.get(node)?.state(), NodeState::Up { .. }) {
            self.act(&Action::Kill { node })?;
        }
        self.guests.kill(node);
        self.disks.discard(node)?;
        self.limits.remove(node);
        self.clocks.remove(node);
        self.launcher.remove(node);
        self.supervisor.remove(node);
        self.processes.remove(node);
        self.config.nodes.retain(|other| *other != node);
        self.roles = roles_of(&self.env.capabilities, &self.config.nodes);
        Ok(())
    }

    /// Stops all nodes with SIGTERM, or with SIGKILL if they do not exit. States, logs and crashes remain readable. No
    /// node can start afterwards. Nodes that were already running are left so.
    pub fn stop(&self) {
        if let Some(running) = self.env.system.running() {
            // A run has detached and reported any error, unless its start has failed.
            let _ = running.deployment().detach();
        } else if self.env.system.maelstrom().is_some() {
            // Maelstrom does the same.
            self.processes.kill_all();
        } else {
            self.processes.terminate(&|node| self.limits.forget(node));
        }
        for node in self.all_nodes() {
            self.guests.kill(node);
        }
        self.launcher.end();
    }

    /// Fills the data directories and mounts the disks, after their self-test. No node is started.
    pub(crate) fn prepare(
        config: ClusterConfig,
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
        options: StartOptions,
        purpose: Purpose,
    ) -> anyhow::Result<Cluster> {
        let waits = options.waits.clone();
        let _wait = waits.begin("the nodes' disks, files and [[init]] steps");
        if config.disks == Disks::Forgetting {
            self_test::prove(&config.dir.join("self-test"))?;
        }
        let env = Environment {
            capabilities: system.capabilities(),
            system,
            lab,
            hub: Hub::new(Arc::clone(&clock)),
            clock,
            purpose,
            dir: config.dir.clone(),
            spares: config.spares.clone(),
        };
        let cluster = Cluster::assemble(config, Arc::new(env), options)?;
        for &node in cluster.config.nodes.iter().chain(&cluster.config.spares) {
            cluster.register(node)?;
        }
        cluster.supervisor.prepare(cluster.clocks.speed())?;
        for node in cluster.all_nodes() {
            cluster.mount_disk(node)?;
        }
        Ok(cluster)
    }

    /// Creates the clocks of the nodes that need them. Their disks must be mounted.
    pub(crate) fn replace_clocks(&self) -> anyhow::Result<()> {
        for node in self.all_nodes() {
            self.clocks.replace(node, self.role_of(node))?;
        }
        Ok(())
    }

    pub(crate) fn attached(&self) -> Option<Attached<'_>> {
        Attached::of(&self.env)
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn launcher(&self) -> &Launcher {
        &self.launcher
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.env.now_ns()
    }

    /// Creates the parts, without nodes. Each knows only those before it.
    fn assemble(
        config: ClusterConfig,
        env: Arc<Environment>,
        options: StartOptions,
    ) -> anyhow::Result<Cluster> {
        let StartOptions { speed, has_stalls, waits } = options;
        let disks = Arc::new(NodeDisks::new(env.clone()));
        let clocks = Arc::new(NodeClocks::new(env.clone(), disks.clone(), speed, config.clocks));
        let processes = Arc::new(Processes::new(env.clone(), disks.clone()));
        let network = Arc::new(Network::new(env.clone(), processes.clone()));
        let launcher =
            Arc::new(Launcher::new(env.clone(), network.clone(), clocks.clone(), disks.clone(), has_stalls)?);
        let supervisor = Arc::new(Supervisor::new(
            env.clone(),
            processes.clone(),
            disks.clone(),
            launcher.clone(),
            config.ready_timeout,
            waits,
        ));
        Ok(Cluster {
            roles: roles_of(&env.capabilities, &config.nodes),
            config,
            completed: OnceLock::new(),
            client_pause: OnceLock::new(),
            limits: Limits::new(env.clone(), processes.clone(), disks.clone()),
            stalls: Stalls::new(processes.clone(), clocks.clone(), has_stalls),
            guests: Guests::new(env.clone(), processes.clone(), disks.clone(), launcher.clone()),
            files: NodeFiles::new(env.clone(), processes.clone(), disks.clone(), supervisor.clone()),
            membership: Membership::new(env.clone(), processes.clone(), network.clone()),
            env,
            supervisor,
            network,
            processes,
            clocks,
            disks,
            launcher,
        })
    }

    fn register(&self, node: NodeId) -> anyhow::Result<()> {
        self.processes.add(node)?;
        self.launcher.add(node);
        self.supervisor.add(node);
        self.limits.add(node);
        Ok(())
    }

    fn mount_disk(&self, node: NodeId) -> anyhow::Result<()> {
        if self.config.disks == Disks::Forgetting {
            self.disks.mount(&self.processes.known(node))?;
        }
        Ok(())
    }

    fn boot(self, give_up: &dyn Fn() -> bool) -> anyhow::Result<Cluster> {
        let waits = self.supervisor.waits().clone();
        if let Some(attached) = self.attached() {
            waits.during("the running nodes and their hosts", || attached.boot(&self.processes))?;
            self.supervisor.assume_booted(UNKNOWN_START_TIME);
            return Ok(self);
        }
        let _wait = waits.begin("the nodes to start");
        self.replace_clocks()?;
        let booted = self.supervisor.boot(give_up);
        let outcome = self.clocks.check_speed().and(booted)?;
        self.supervisor.finish_boot(outcome);
        Ok(self)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop();
        // Callers that care about errors close the disks themselves.
        let _ = self.disks.close();
    }
}
