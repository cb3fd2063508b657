//! Starts, queries and stops a cluster. Fault injection is in `faults`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak, mpsc};
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::errno::Errno;
use nix::sys::signal::Signal;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::{Lock, concurrently};
use ordeal_lab::clocks::{Clocks, Speed};
use ordeal_lab::corruption::Target;
use ordeal_lab::directory::DISPLACED;
use ordeal_lab::disk::call::FileCall;
use ordeal_lab::disk::{Disk, Disks, is_being_killed, self_test};
use ordeal_lab::machine::Root;
use ordeal_lab::sandbox::command::Launch;
use ordeal_lab::stalls::Budget;
use ordeal_lab::{Lab, LabKind};
use ordeal_output::waits::Waits;
use ordeal_system::client_pause::Pause;
use ordeal_system::external::NodeProcess;
use ordeal_system::{Capabilities, Gauge, NodeRole, NodeView, Place, System, leaders};

use super::active_limit::ActiveLimit;
use super::after_start::Progress;
use super::crash::Crash;
use super::guest::Guest;
use super::log::NodeLog;
use super::log_files::LogFiles;
use super::ports::ClosedPorts;
use super::process::Process;
use super::spawner::Spawner;
use super::traffic::Traffic;
use super::tree::ProcessTree;
use super::{ClusterConfig, NodeState};
use crate::observe::{Hub, Phase, Release};

/// Nanoseconds since the run began.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The timeout of a status request.
const VIEW_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a node may take to exit after SIGKILL.
pub(super) const KILL_TIME_MAX: Duration = Duration::from_secs(5);

/// A cluster of processes. They are stopped when this is dropped, and die if the harness does.
pub struct Cluster {
    pub(super) config: ClusterConfig,
    pub(super) lab: Arc<dyn Lab>,
    pub(super) system: Arc<dyn System>,
    pub(super) capabilities: Capabilities,
    pub(super) roles: Vec<NodeRole>,
    pub(super) clock: Clock,
    pub speed: Speed,
    pub(super) spawner: Spawner,
    /// The socket of a simulated disk that the caller has mounted over the data directory.
    pub(super) outer_disk: Option<String>,
    pub hub: Arc<Hub>,
    pub(super) slots: BTreeMap<NodeId, Slot>,
    /// Serializes network changes and their verification.
    pub(super) network: Mutex<()>,
    /// The files that the next damage hits.
    pub(super) damage_target: Mutex<Option<Target>>,
    pub(super) traffic: Mutex<Traffic>,
    /// How long the first start of a node took.
    pub start_time: Duration,
    /// Counts the completed operations, once clients run.
    pub completed: OnceLock<Box<dyn Fn() -> u64 + Send + Sync>>,
    pub client_pause: OnceLock<Arc<Pause>>,
    /// Shows what its start waits for.
    pub waits: Waits,
    pub(super) closed_ports: Mutex<ClosedPorts>,
    /// Present if threads are stalled.
    pub(super) stall_budget: Option<Budget>,
    pub(super) purpose: Purpose,
    /// Why an existing local cluster did not serve at its start.
    pub(super) start_problem: OnceLock<String>,
}

/// Why a cluster is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Test,
    NewLocal,
    /// A local cluster that has run before. Faults may have left some of its nodes unable to start.
    ExistingLocal,
}

/// The cluster's state for one node.
pub(super) struct Slot {
    pub(super) process: Arc<Process>,
    /// Serializes actions on the node.
    pub(super) action_lock: Arc<Mutex<()>>,
    /// The active resource limit.
    pub(super) active_limit: Mutex<Option<ActiveLimit>>,
    /// The replacement clocks of its processes, if it needs them.
    pub(super) clocks: Option<Arc<Clocks>>,
    /// The simulated disk, if any.
    pub(super) disk: Option<Disk>,
    /// The root file system, if it runs an image.
    pub(super) root: Mutex<Option<Root>>,
    /// Since when none of its starts has succeeded, if such starts are repeated.
    pub(super) starting_since: Mutex<Option<Instant>>,
    /// Whether its first start may still be repeated, although the cluster is ready.
    pub(super) is_settling: AtomicBool,
    /// Whether it was added to a running cluster, with new files.
    pub(super) has_rejoined: AtomicBool,
    /// Whether the run has given up on it. It is then never started again.
    pub(super) is_lost: AtomicBool,
    /// Whether that is because a step of the harness has failed, and not the node.
    pub(super) is_abandoned: AtomicBool,
    /// Whether a graceful stop has ended in SIGKILL.
    pub(super) has_outlasted_grace: AtomicBool,
    /// The commands of `cluster exec`.
    pub(super) guests: Mutex<Vec<Weak<Guest>>>,
    /// The steps after its latest start.
    pub(super) after_start: Mutex<Arc<Mutex<Progress>>>,
    /// The time of each start.
    start_times: Mutex<Vec<u64>>,
}

impl Slot {
    fn new(process: Arc<Process>) -> Slot {
        Slot {
            process,
            action_lock: Arc::default(),
            active_limit: Mutex::default(),
            clocks: None,
            disk: None,
            root: Mutex::default(),
            starting_since: Mutex::default(),
            is_settling: AtomicBool::new(false),
            has_rejoined: AtomicBool::new(false),
            is_lost: AtomicBool::new(false),
            is_abandoned: AtomicBool::new(false),
            has_outlasted_grace: AtomicBool::new(false),
            guests: Mutex::default(),
            after_start: Mutex::default(),
            start_times: Mutex::default(),
        }
    }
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
        Cluster::start_unless((config, Speed::REAL), false, lab, system, clock, &Waits::shown(None), &|| {
            false
        })
    }

    /// Like [`start`](Self::start), but at any speed, and stops waiting for an external system when `give_up` returns true.
    pub fn start_unless(
        (config, speed): (ClusterConfig, Speed),
        has_stalls: bool,
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
        waits: &Waits,
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<Cluster> {
        let mut cluster = Cluster::prepare_checked((config, speed), lab, system, clock, waits)?;
        cluster.stall_budget = has_stalls.then(Budget::default);
        cluster.boot(give_up)
    }

    /// Like [`start`](Self::start), for a local cluster. If that `has_run` before, one node that starts is enough.
    /// The nodes that were `added` after its first start do not found a cluster.
    pub fn start_local(
        config: ClusterConfig,
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
        has_run: bool,
        added: &[NodeId],
    ) -> anyhow::Result<Cluster> {
        let mut cluster =
            Cluster::prepare_checked((config, Speed::REAL), lab, system, clock, &Waits::shown(None))?;
        cluster.purpose = if has_run { Purpose::ExistingLocal } else { Purpose::NewLocal };
        for (node, slot) in &cluster.slots {
            slot.has_rejoined.store(added.contains(node), Ordering::Relaxed);
        }
        cluster.boot(&|| false)
    }

    /// Returns whether the start of the cluster may go on without the nodes that have failed.
    pub(super) fn may_start_partly(&self) -> bool {
        self.purpose == Purpose::ExistingLocal && self.nodes().iter().any(|&node| !self.has_crashed(node))
    }

    pub(super) fn has_crashed(&self, node: NodeId) -> bool {
        matches!(self.state(node), NodeState::Crashed { .. })
    }

    fn boot(mut self, give_up: &dyn Fn() -> bool) -> anyhow::Result<Cluster> {
        let waits = self.waits.clone();
        let _wait = waits.begin("the nodes to start");
        self.replace_clocks(&self.all_nodes())?;
        let booted = self.lifecycle().boot(&self, give_up);
        self.check_speed().and(booted)?;
        // Nodes may have started one after another.
        let wasted = self.closed_ports.locked().wasted;
        self.start_time = self.since_last_start().saturating_sub(wasted);
        for slot in self.slots.values() {
            slot.process.scale_attribution(self.start_time);
        }
        Ok(self)
    }

    /// Like [`prepare`](Self::prepare), after the self-test of the simulated disk.
    fn prepare_checked(
        (config, speed): (ClusterConfig, Speed),
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
        waits: &Waits,
    ) -> anyhow::Result<Cluster> {
        let _wait = waits.begin("the nodes' disks, files and [[init]] steps");
        if config.disks == Disks::Forgetting {
            self_test::prove(&config.dir.join("self-test"))?;
        }
        let mut cluster = Cluster::prepare((config, speed), lab, system, clock)?;
        cluster.waits = waits.clone();
        Ok(cluster)
    }

    /// Fills the data directories and mounts the disks. No node is started.
    pub(super) fn prepare(
        (config, speed): (ClusterConfig, Speed),
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
    ) -> anyhow::Result<Cluster> {
        let capabilities = system.capabilities();
        let hub = Hub::new(Arc::clone(&clock));
        let spawner = Spawner::new()?;
        let (network, damage_target, start_time, completed) = Default::default();
        let mut cluster = Cluster {
            roles: super::roles_of(&capabilities, &config.nodes),
            config,
            lab,
            system,
            capabilities,
            clock,
            speed,
            spawner,
            outer_disk: None,
            hub,
            slots: BTreeMap::new(),
            network,
            damage_target,
            traffic: Mutex::default(),
            start_time,
            completed,
            client_pause: OnceLock::new(),
            waits: Waits::default(),
            closed_ports: Mutex::default(),
            stall_budget: None,
            purpose: Purpose::Test,
            start_problem: OnceLock::new(),
        };
        for node in [cluster.config.nodes.clone(), cluster.config.spares.clone()].concat() {
            cluster.add_slot(node)?;
        }
        cluster.lifecycle().prepare(&cluster)?;
        if cluster.config.disks == Disks::Forgetting {
            cluster.mount_disks(&cluster.all_nodes())?;
        }
        Ok(cluster)
    }

    pub(super) fn add_slot(&mut self, node: NodeId) -> anyhow::Result<()> {
        let dir = self.config.dir.join(node.to_string());
        std::fs::create_dir_all(dir.join("data")).with_context(|| format!("create {}", dir.display()))?;
        let mut tree = None;
        if self.capabilities.forks {
            let namespace =
                self.lab.namespace(node).context("a system file needs the kernel network backend")?;
            tree = Some(ProcessTree::new(&namespace)?);
        }
        let path = dir.join("log");
        let log = NodeLog::open(&path, Arc::clone(&self.clock))
            .with_context(|| format!("open {}", path.display()))?;
        let process = Process::new(node, log, Arc::clone(&self.system), Arc::clone(&self.hub), tree);
        self.slots.insert(node, Slot::new(process));
        Ok(())
    }

    pub(super) fn mount_disks(&mut self, nodes: &[NodeId]) -> anyhow::Result<()> {
        for &node in nodes {
            let disk = Disk::with_model(&self.data_dir(node), self.capabilities.disk_model)?;
            let hub = Arc::clone(&self.hub);
            disk.watch(Box::new(move |side, call: &FileCall, caller| {
                // The harness's own files.
                if call.path.raw.starts_with(DISPLACED) {
                    return Ok(());
                }
                // Write-back comes from the page cache, which outlives the process.
                let is_write_back = caller == 0;
                match hub.call(node, side, call, &|| !is_write_back && is_being_killed(caller)) {
                    Release::Fail(error) => Err(error),
                    Release::Abort if !is_write_back => Err(Errno::EINTR),
                    Release::Proceed | Release::Abort => Ok(()),
                }
            }));
            self.slot(node)?.process.set_intact_files(true);
            self.slots.entry(node).and_modify(|slot| slot.disk = Some(disk));
        }
        Ok(())
    }

    /// Returns the simulated disks.
    pub fn disks(&self) -> impl Iterator<Item = &Disk> {
        self.slots.values().filter_map(|slot| slot.disk.as_ref())
    }

    /// Starts a node and waits until it listens. With `may_refuse`, an error exit before that is not a crash.
    pub(super) fn start_node(&self, node: NodeId, may_refuse: bool) -> anyhow::Result<(i32, SocketAddr)> {
        // The proxy must learn the node's port, so that start cannot be cut short either.
        let is_guarded = may_refuse || self.lab.kind() == LabKind::Proxy;
        self.hub.set_phase(node, if is_guarded { Phase::Guarded } else { Phase::Starting });
        let started = self
            .spawn_node(node, may_refuse)
            .and_then(|(pid, stdout)| Ok((pid, self.lifecycle().await_address(self, node, &stdout)?)));
        self.hub.set_phase(node, Phase::Ready);
        let (pid, address) = started?;
        self.lab.listening(node, address);
        Ok((pid, address))
    }

    /// Spawns a node's processes with a healthy disk and correct clocks. Returns the main pid and their
    /// stdout.
    pub(super) fn spawn_node(
        &self,
        node: NodeId,
        may_refuse: bool,
    ) -> anyhow::Result<(i32, mpsc::Receiver<String>)> {
        let slot = self.slot(node)?;
        slot.disk.iter().for_each(Disk::clear_faults);
        let bootstrap = !self.config.dir.join(super::external::MARKER).exists();
        self.lifecycle().before_start(self, node)?;
        let (mut processes, lab) =
            (self.lifecycle().processes(self, node, bootstrap)?, Arc::clone(&self.lab));
        processes.iter_mut().for_each(|process| self.prepare_for_stalls(process));
        let spawns = processes.iter().enumerate().map(|(at, process)| {
            // Only now is it certain that the node does not run.
            slot.clocks.iter().filter(|_| at == 0).try_for_each(|clocks| clocks.page().reset())?;
            self.spawn_process(node, process)
        });
        slot.start_times.locked().push((self.clock)());
        let paths = self.lifecycle().log_files(self, node)?;
        let files = (!paths.is_empty()).then(|| LogFiles::new(&paths, slot.disk.as_ref().map(Disk::view)));
        let started = slot.process.start(spawns, may_refuse, files, move || lab.ended(node))?;
        self.begin_after_start(node)?;
        Ok(started)
    }

    pub(super) fn spawn_process(&self, node: NodeId, process: &NodeProcess) -> anyhow::Result<Child> {
        let disk = self.slot(node)?.disk.as_ref().map(Disk::socket).or(self.outer_disk.as_deref());
        let namespace = self.lab.namespace(node);
        // The paths on a machine with mounts of its own are not those that the harness sees.
        let has_own_paths =
            process.machine.as_ref().is_some_and(|it| it.container.is_some() || !it.mounts.is_empty());
        let reports_writes = self.outer_disk.is_some() && !has_own_paths;
        let launch = Launch { namespace: namespace.as_deref(), disk, reports_writes, ..process.launch() };
        self.spawner.start(&process.command, Stdio::null(), &launch, self.slot(node)?.clocks.clone())
    }

    pub(super) fn place(&self, node: NodeId) -> Place {
        Place {
            node,
            dir: self.data_dir(node),
            listen: self.lab.listen(node),
            joins: self.is_spare(node)
                || self.slots.get(&node).is_some_and(|it| it.has_rejoined.load(Ordering::Relaxed)),
            // A joining node learns the membership from its peers.
            members: if self.is_spare(node) {
                self.lab.members().into_iter().filter(|(other, _)| *other == node).collect()
            } else {
                self.addresses().into_iter().filter(|(other, _)| !self.is_spare(*other)).collect()
            },
            dial: self.lab.dial(node),
        }
    }

    fn is_spare(&self, node: NodeId) -> bool {
        self.config.spares.contains(&node)
    }

    pub(super) fn slot(&self, node: NodeId) -> anyhow::Result<&Slot> {
        self.slots.get(&node).with_context(|| format!("{node} is not in this cluster"))
    }

    /// Returns the address of each node that serves clients, without spares.
    #[must_use]
    pub fn members(&self) -> BTreeMap<NodeId, String> {
        let serves = |node: NodeId| !self.is_spare(node) && self.role_of(node).serves_clients;
        self.addresses().into_iter().filter(|(node, _)| serves(*node)).collect()
    }

    /// Returns the address of each node, including spares. The network of a local cluster has more, for future nodes.
    #[must_use]
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        let mut addresses = self.lab.members();
        if self.purpose != Purpose::Test {
            addresses.retain(|node, _| self.slots.contains_key(node));
        }
        addresses
    }

    /// Returns the nodes, without spares.
    #[must_use]
    pub fn nodes(&self) -> &[NodeId] {
        &self.config.nodes
    }

    /// Returns the nodes, including spares.
    #[must_use]
    pub fn all_nodes(&self) -> Vec<NodeId> {
        self.slots.keys().copied().collect()
    }

    pub fn config(&self) -> &ClusterConfig {
        &self.config
    }

    /// Returns the network backend.
    #[must_use]
    pub fn lab(&self) -> &Arc<dyn Lab> {
        &self.lab
    }

    /// Returns the system under test.
    #[must_use]
    pub fn system(&self) -> &Arc<dyn System> {
        &self.system
    }

    /// A node's data directory.
    #[must_use]
    pub fn data_dir(&self, node: NodeId) -> PathBuf {
        self.config.dir.join(node.to_string()).join("data")
    }

    /// Returns the path of a node's log, which is rotated to `log.old` at 8 MiB.
    #[must_use]
    pub fn log_file(&self, node: NodeId) -> PathBuf {
        self.config.dir.join(node.to_string()).join("log")
    }

    /// Returns a node's state. An unknown node is down.
    #[must_use]
    pub fn state(&self, node: NodeId) -> NodeState {
        self.slots.get(&node).map_or(NodeState::Down, |slot| slot.process.state())
    }

    /// Returns a function that gives the state of a node, for threads that cannot borrow the cluster.
    pub fn state_watcher(&self) -> impl Fn(NodeId) -> NodeState + Send + Sync + use<> {
        let processes =
            BTreeMap::from_iter(self.slots.iter().map(|(node, slot)| (*node, Arc::clone(&slot.process))));
        move |node| processes.get(&node).map_or(NodeState::Down, |process| process.state())
    }

    /// Returns a function that writes lines to a log beside those of the nodes, and a data directory beside that.
    pub fn side_log(&self, name: &str) -> anyhow::Result<(impl Fn(&str) + Send + Sync + use<>, PathBuf)> {
        let dir = std::path::absolute(self.config.dir.join(name))?;
        let log = std::fs::create_dir_all(dir.join("data"))
            .and_then(|()| NodeLog::open(&dir.join("log"), Arc::clone(&self.clock)));
        let log = Mutex::new(log.with_context(|| format!("create {}", dir.display()))?);
        // A full disk also fails the history, which reports it.
        Ok((move |line: &str| _ = log.locked().add(format!("{line}\n").as_bytes()), dir.join("data")))
    }

    /// Returns whether a node passes its readiness probe, if it has one.
    pub fn is_ready(&self, node: NodeId) -> bool {
        let output = || self.slots[&node].process.output();
        self.lifecycle().probe_ready(node, &output).is_ok()
    }

    /// Returns the state of each node, without spares.
    #[must_use]
    pub fn states(&self) -> BTreeMap<NodeId, NodeState> {
        self.config.nodes.iter().map(|&node| (node, self.state(node))).collect()
    }

    /// Returns the time of a node's first start after `since_ns`.
    #[must_use]
    pub fn born_since(&self, node: NodeId, since_ns: u64) -> Option<u64> {
        let start_times = self.slots.get(&node)?.start_times.locked();
        start_times.iter().copied().find(|&at_ns| at_ns > since_ns)
    }

    /// Returns all crashes so far, including those of nodes that have restarted.
    #[must_use]
    pub fn crashed(&self) -> Vec<(NodeId, String)> {
        self.crashes_where(|_| true)
    }

    /// Like [`crashed`](Self::crashed), but without clean exits, which a signal to the whole process tree
    /// also causes.
    #[must_use]
    pub fn crashed_in_disorder(&self) -> Vec<(NodeId, String)> {
        self.crashes_where(|crash| !crash.is_clean)
    }

    fn crashes_where(&self, counts: impl Fn(&Crash) -> bool) -> Vec<(NodeId, String)> {
        self.crashes().into_iter().filter(counts).map(|crash| (crash.node, crash.cause)).collect()
    }

    pub fn crashes(&self) -> Vec<Crash> {
        self.slots.values().flat_map(|slot| slot.process.crashes()).collect()
    }

    /// Returns what a node has printed since its last start.
    pub fn output(&self, node: NodeId) -> String {
        self.slot(node).map(|slot| slot.process.output()).unwrap_or_default()
    }

    /// Returns the time since any node was last started.
    pub fn since_last_start(&self) -> Duration {
        let last = |slot: &Slot| slot.start_times.locked().last().copied();
        let last_ns = self.slots.values().filter_map(last).max();
        Duration::from_nanos(last_ns.map_or(0, |last_ns| (self.clock)().saturating_sub(last_ns)))
    }

    /// Returns how long each thread of the nodes has run, and has waited for a processor.
    pub fn cpu_times(&self) -> BTreeMap<PathBuf, [Duration; 2]> {
        super::proof::cpu_times(self.slots.values().flat_map(|slot| slot.process.pids()))
    }

    /// Returns the times of [`Self::cpu_times`] for one node.
    pub fn cpu_times_of(&self, node: NodeId) -> BTreeMap<PathBuf, [Duration; 2]> {
        super::proof::cpu_times(self.slots[&node].process.pids())
    }

    /// Returns whether a running node accepts connections.
    pub fn is_listening(&self, node: NodeId) -> bool {
        self.lifecycle().is_listening(self, node)
    }

    /// Returns the address at which this process reaches a node.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<SocketAddr> {
        let address: SocketAddr = self.lab.reached().get(&node)?.parse().ok()?;
        Some(self.system.client_address(address))
    }

    /// Returns the status of each running node that answers promptly, including spares.
    #[must_use]
    pub fn views(&self) -> BTreeMap<NodeId, NodeView> {
        let is_up = |node: &NodeId| matches!(self.state(*node), NodeState::Up { .. });
        let running = self.slots.keys().copied().filter(is_up);
        let places: Vec<_> = running.filter_map(|node| Some((node, self.address(node)?))).collect();
        let ask =
            |(node, address)| anyhow::Ok(self.view(node, address, VIEW_TIMEOUT).map(|view| (node, view)));
        concurrently(places, ask).into_iter().flatten().flatten().collect()
    }

    /// Probes one node.
    pub fn view(&self, node: NodeId, address: SocketAddr, timeout: Duration) -> Option<NodeView> {
        let view = self.system.view(address, timeout)?;
        self.hub.probed(node, view.data().any(|group| group.leads));
        Some(view)
    }

    /// Reads a gauge of a running node, if the system has it.
    pub fn gauge(&self, node: NodeId, gauge: Gauge) -> Option<u64> {
        let process = &self.slots.get(&node)?.process;
        matches!(process.state(), NodeState::Up { .. })
            .then(|| self.system.gauge(node, gauge, &|| process.output()))?
    }

    /// Returns the node that claims to lead `group` in the highest term.
    #[must_use]
    pub fn leader(&self, group: u32) -> Option<NodeId> {
        leaders(&self.views()).get(&group).map(|&(_, node)| node)
    }

    /// Stops all nodes with SIGTERM, or with SIGKILL if they do not exit.
    pub fn shutdown(self) {
        self.stop();
    }

    /// Like [`shutdown`](Self::shutdown), but states, logs and crashes remain readable. No node can start
    /// afterwards.
    pub fn stop(&self) {
        self.lifecycle().stop(self);
        for slot in self.slots.values() {
            slot.kill_guests();
        }
        self.spawner.end();
    }

    /// Sends SIGTERM to all nodes, and SIGKILL to those that do not exit.
    pub(super) fn terminate(&self) {
        std::thread::scope(|scope| {
            for slot in self.slots.values() {
                scope.spawn(|| {
                    // Ends CPU throttling.
                    drop(slot.active_limit.locked().take());
                    let process = &slot.process;
                    // A paused node cannot handle SIGTERM. This fails harmlessly if the node is down.
                    let _ = process.signal(Signal::SIGCONT);
                    if process.end(Signal::SIGTERM, self.capabilities.stop_timeout).is_none() {
                        let _ = process.end(Signal::SIGKILL, KILL_TIME_MAX);
                    }
                });
            }
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop();
        // Callers that care about errors close the disks themselves.
        let _ = self.close_disks();
    }
}
