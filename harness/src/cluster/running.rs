//! A running cluster: its start, what can be asked of it, its end. What is done to it stands in `act`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Duration;

use anyhow::Context;
use nix::sys::signal::Signal;
use ordeal_client::wire::NodeId;

use super::faults::limits::Taken;
use super::process::{Crash, Process};
use super::spawner::Spawner;
use super::tree::ProcessTree;
use super::{ClusterConfig, NodeState};
use crate::lab::Lab;
use crate::lab::clocks::Page;
use crate::lab::disk::{Disk, DiskModel, Disks, reference};
use crate::system::{ExternalSystem, NodeView, Place, System, leaders};

/// Nanoseconds since the run began.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// How long a node may take to say how it is: far more than a live one needs, short beside the time between faults.
const VIEW_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a node may take to end by itself.
const TERM_TIME_MAX: Duration = Duration::from_secs(5);
/// The same for external systems, whose leaders often wait to hand over to peers that are stopping too.
const EXTERNAL_TERM_TIME_MAX: Duration = Duration::from_secs(2);
/// How long the kernel may take to end a process.
pub(super) const KILL_TIME_MAX: Duration = Duration::from_secs(5);

/// A cluster of processes. Ends them when it is dropped; and they end when the harness does, however it does.
pub struct Cluster {
    pub(super) config: ClusterConfig,
    pub(super) lab: Arc<dyn Lab>,
    pub(super) system: Arc<dyn System>,
    pub(super) clock: Clock,
    spawner: Spawner,
    pub(super) seats: BTreeMap<NodeId, Seat>,
    /// Cuts and their surveys take turns.
    pub(super) network: Mutex<()>,
}

/// A node's place in the cluster.
pub(super) struct Seat {
    pub(super) process: Arc<Process>,
    /// Actions on one node take turns.
    pub(super) turn: Arc<Mutex<()>>,
    /// What it is short of at present.
    pub(super) taken: Mutex<Option<Taken>>,
    /// The clocks of its last process, if they are not the machine's.
    pub(super) clocks: Mutex<Vec<Arc<Page>>>,
    /// Under its data directory, unless that is the machine's own.
    pub(super) disk: Option<Disk>,
    /// When it was started, each time.
    births: Mutex<Vec<u64>>,
}

impl Seat {
    fn new(process: Arc<Process>) -> Seat {
        Seat {
            process,
            turn: Arc::default(),
            taken: Mutex::default(),
            clocks: Mutex::default(),
            disk: None,
            births: Mutex::default(),
        }
    }
}

impl Cluster {
    /// Starts all nodes at once; each must say that it listens. If one does not, all are ended again.
    ///
    /// # Errors
    /// Which node did not start, with its last words.
    pub fn start(
        config: ClusterConfig,
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
    ) -> anyhow::Result<Cluster> {
        Cluster::start_unless(config, lab, system, clock, &|| false)
    }

    /// Like [`start`](Self::start), but stops waiting for an external system when `give_up` returns true.
    pub(crate) fn start_unless(
        config: ClusterConfig,
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        clock: Clock,
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<Cluster> {
        if config.disks == Disks::Forgetting {
            reference::prove(&config.dir.join("self-test"))?;
        }
        let mut seats = BTreeMap::new();
        for &node in config.nodes.iter().chain(&config.spares) {
            let dir = config.dir.join(node.to_string());
            std::fs::create_dir_all(dir.join("data")).with_context(|| format!("create {}", dir.display()))?;
            let tree = system.external().map(|_| {
                ProcessTree::new(
                    &lab.namespace(node).context("a system file needs the kernel network backend")?,
                )
            });
            let process = Process::new(node, &dir.join("log"), Arc::clone(&system), tree.transpose()?)?;
            seats.insert(node, Seat::new(process));
        }
        let spawner = Spawner::new()?;
        let mut cluster = Cluster { config, lab, system, clock, spawner, seats, network: Mutex::new(()) };
        if let Some(system) = cluster.system.external() {
            cluster.prepare_external(system)?;
        }
        if cluster.config.disks == Disks::Forgetting {
            cluster.mount_disks()?;
        }
        if let Some(system) = cluster.system.external() {
            cluster.boot_external(system, give_up)?;
            return Ok(cluster);
        }
        let started: Vec<_> = std::thread::scope(|scope| {
            let start = |&node: &NodeId| {
                scope.spawn({
                    let cluster = &cluster;
                    move || cluster.start_node(node, false).with_context(|| format!("start {node}"))
                })
            };
            let threads: Vec<_> = cluster.config.nodes.iter().map(start).collect();
            threads.into_iter().map(std::thread::ScopedJoinHandle::join).collect()
        });
        for result in started {
            result.map_err(|_| anyhow::anyhow!("a thread that starts a node panicked"))??;
        }
        Ok(cluster)
    }

    fn mount_disks(&mut self) -> anyhow::Result<()> {
        let model = self.system.external().map_or(DiskModel::Strict, ExternalSystem::disk_model);
        for node in self.all_nodes() {
            let disk = Disk::with_model(&self.data_dir(node), model)?;
            self.seats.entry(node).and_modify(|seat| seat.disk = Some(disk));
        }
        Ok(())
    }

    /// Starts a node and waits until it listens. With `may_refuse`, an error exit before that is not a crash.
    pub(super) fn start_node(&self, node: NodeId, may_refuse: bool) -> anyhow::Result<(i32, SocketAddr)> {
        let (pid, stdout) = self.spawn_node(node, may_refuse)?;
        let address = match self.system.external() {
            Some(system) => self.await_port(system, node)?,
            None => self.seat(node)?.process.await_ready_line(&stdout, self.config.ready_timeout)?,
        };
        self.lab.listening(node, address);
        Ok((pid, address))
    }

    /// Spawns a node's processes with a healthy disk and correct clocks. Returns the main pid and their stdout.
    pub(super) fn spawn_node(
        &self,
        node: NodeId,
        may_refuse: bool,
    ) -> anyhow::Result<(i32, mpsc::Receiver<String>)> {
        let (seat, place) = (self.seat(node)?, self.place(node));
        seat.disk.iter().for_each(Disk::mend);
        let (commands, non_root) = match self.system.external() {
            Some(system) => (system.commands(&place)?, system.is_non_root()),
            None => (vec![self.system.command(&place)], false),
        };
        let pages = commands.iter().filter(|_| self.config.clocks).map(|_| Page::new().map(Arc::new));
        let pages = pages.collect::<anyhow::Result<Vec<_>>>()?;
        let (namespace, lab) = (self.lab.namespace(node), Arc::clone(&self.lab));
        let spawns = commands.iter().enumerate().map(|(index, command)| {
            self.spawner.start(command, namespace.as_deref(), non_root, pages.get(index).cloned())
        });
        seat.births.lock().unwrap_or_else(PoisonError::into_inner).push((self.clock)());
        let started = seat.process.start(spawns, may_refuse, move || lab.ended(node))?;
        *seat.clocks.lock().unwrap_or_else(PoisonError::into_inner) = pages;
        Ok(started)
    }

    pub(super) fn place(&self, node: NodeId) -> Place {
        Place {
            node,
            dir: self.data_dir(node),
            listen: self.lab.listen(node),
            joins: self.is_spare(node),
            // Whoever joins is told by the others who they are.
            members: if self.is_spare(node) {
                self.lab.members().into_iter().filter(|(other, _)| *other == node).collect()
            } else {
                self.members()
            },
            dial: self.lab.dial(node),
        }
    }

    fn is_spare(&self, node: NodeId) -> bool {
        self.config.spares.contains(&node)
    }

    pub(super) fn seat(&self, node: NodeId) -> anyhow::Result<&Seat> {
        self.seats.get(&node).with_context(|| format!("{node} is no node of this cluster"))
    }

    /// Where clients reach its nodes, but for spare ones.
    #[must_use]
    pub fn members(&self) -> BTreeMap<NodeId, String> {
        self.lab.members().into_iter().filter(|(node, _)| !self.is_spare(*node)).collect()
    }

    /// Its nodes, but for spare ones.
    #[must_use]
    pub fn nodes(&self) -> &[NodeId] {
        &self.config.nodes
    }

    /// Its nodes, spare ones too.
    #[must_use]
    pub fn all_nodes(&self) -> Vec<NodeId> {
        self.seats.keys().copied().collect()
    }

    /// The network that it runs in.
    #[must_use]
    pub fn lab(&self) -> &Arc<dyn Lab> {
        &self.lab
    }

    /// What runs in it.
    #[must_use]
    pub fn system(&self) -> &Arc<dyn System> {
        &self.system
    }

    /// A node's data directory.
    #[must_use]
    pub fn data_dir(&self, node: NodeId) -> PathBuf {
        self.config.dir.join(node.to_string()).join("data")
    }

    /// A node's log; what came before its last 8 MiB is in `log.old` beside it.
    #[must_use]
    pub fn log_file(&self, node: NodeId) -> PathBuf {
        self.config.dir.join(node.to_string()).join("log")
    }

    /// How a node's process is; a node that is none of this cluster's is down.
    #[must_use]
    pub fn state(&self, node: NodeId) -> NodeState {
        self.seats.get(&node).map_or(NodeState::Down, |seat| seat.process.state())
    }

    /// How all nodes' processes are, but for spare ones.
    #[must_use]
    pub fn states(&self) -> BTreeMap<NodeId, NodeState> {
        self.config.nodes.iter().map(|&node| (node, self.state(node))).collect()
    }

    /// When a node was started for the first time after this moment, in nanoseconds of the run.
    #[must_use]
    pub fn born_since(&self, node: NodeId, since_ns: u64) -> Option<u64> {
        let births = self.seats.get(&node)?.births.lock().unwrap_or_else(PoisonError::into_inner);
        births.iter().copied().find(|&at_ns| at_ns > since_ns)
    }

    /// Ends that were not of our doing, and how: also those of nodes that were started again since.
    #[must_use]
    pub fn crashed(&self) -> Vec<(NodeId, String)> {
        self.ends(|_| true)
    }

    /// Those of them that nobody can have asked for: whoever ends a whole tree of processes tells the nodes, too, and they end in order.
    #[must_use]
    pub fn crashed_in_disorder(&self) -> Vec<(NodeId, String)> {
        self.ends(|crash| !crash.in_order)
    }

    fn ends(&self, counts: impl Fn(&Crash) -> bool) -> Vec<(NodeId, String)> {
        let crashes = self
            .seats
            .iter()
            .flat_map(|(&node, seat)| seat.process.crashes().into_iter().map(move |crash| (node, crash)));
        crashes.filter(|(_, crash)| counts(crash)).map(|(node, crash)| (node, crash.how)).collect()
    }

    /// Where this process reaches a node.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<SocketAddr> {
        let address: SocketAddr = self.lab.reached().get(&node)?.parse().ok()?;
        Some(self.system.external().map_or(address, |system| system.client_address(address.ip())))
    }

    /// What the nodes that run, spare ones too, say of themselves; those that do not answer soon are left out.
    #[must_use]
    pub fn views(&self) -> BTreeMap<NodeId, NodeView> {
        let is_up = |node: &NodeId| matches!(self.state(*node), NodeState::Up { .. });
        let running = self.seats.keys().copied().filter(is_up);
        let places: Vec<_> = running.filter_map(|node| Some((node, self.address(node)?))).collect();
        std::thread::scope(|scope| {
            let ask = |(node, address)| (node, scope.spawn(move || self.system.view(address, VIEW_TIMEOUT)));
            let threads: Vec<_> = places.into_iter().map(ask).collect();
            let answer = |(node, thread): (NodeId, std::thread::ScopedJoinHandle<'_, Option<NodeView>>)| {
                Some((node, thread.join().ok()??))
            };
            threads.into_iter().filter_map(answer).collect()
        })
    }

    /// Who leads a group, as the nodes see it: of several the one with the highest term.
    #[must_use]
    pub fn leader(&self, group: u32) -> Option<NodeId> {
        leaders(&self.views()).get(&group).map(|&(_, node)| node)
    }

    /// Ends all nodes: those that do not follow SIGTERM are killed.
    pub fn shutdown(self) {
        self.stop();
    }

    /// The same without giving the cluster up: states, logs and crashes can still be read. Nothing can be started after.
    pub fn stop(&self) {
        let patience = if self.system.external().is_some() { EXTERNAL_TERM_TIME_MAX } else { TERM_TIME_MAX };
        std::thread::scope(|scope| {
            for seat in self.seats.values() {
                scope.spawn(|| {
                    // Else it would be stopped again and again.
                    drop(seat.taken.lock().unwrap_or_else(PoisonError::into_inner).take());
                    let process = &seat.process;
                    // A paused one hears nothing else. Those that are down already refuse, as they should.
                    let _ = process.signal(Signal::SIGCONT);
                    if process.end(Signal::SIGTERM, patience).is_none() {
                        let _ = process.end(Signal::SIGKILL, KILL_TIME_MAX);
                    }
                });
            }
        });
        self.spawner.end();
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop();
        // Who wants to know whether that works does it before.
        let _ = self.close_disks();
    }
}
