//! The processes of all nodes: their states and crashes, and the faults that end or suspend them.
//!
//! An action on a node holds that node's action lock. A method that takes a [`Process`] expects the caller to hold it.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use nix::sys::signal::Signal;
use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::wire::NodeId;
use ordeal_lab::disk::{Loss, LossReport};
use ordeal_output::secrets;

use crate::disks::NodeDisks;
use crate::environment::Environment;
use crate::freeze::Frozen;
use crate::liveness::Observation;
use crate::log::NodeLog;
use crate::observe::Release;
use crate::per_node::PerNode;
use crate::process::{Process, describe};
use crate::tree::ProcessTree;
use crate::{Crash, Evidence, NodeState, Strays, Unsynced, Verification, describe_state, proof};

/// How long a node may take to exit after SIGKILL.
pub(crate) const KILL_TIME_MAX: Duration = Duration::from_secs(5);
/// The changes of each disk that the evidence of a power loss names.
const UNSYNCED_CHANGES_MAX: usize = 20;

/// The processes of the nodes, including spares. Only the [`Supervisor`](crate::Supervisor) starts them.
pub struct Processes {
    env: Arc<Environment>,
    disks: Arc<NodeDisks>,
    processes: PerNode<Process>,
    strays: Mutex<Strays>,
}

impl Processes {
    /// Returns a node's state. An unknown node is down.
    #[must_use]
    pub fn state(&self, node: NodeId) -> NodeState {
        self.processes.find(node).map_or(NodeState::Down, |process| process.state())
    }

    /// Returns the files outside the simulated disks, which each power loss begins to watch.
    pub fn strays(&self) -> MutexGuard<'_, Strays> {
        self.strays.locked()
    }

    /// Returns the state of each node, without spares.
    #[must_use]
    pub fn states(&self) -> BTreeMap<NodeId, NodeState> {
        self.nodes().into_iter().map(|node| (node, self.state(node))).collect()
    }

    /// Returns a function that gives the state of a node, for threads that cannot borrow the cluster.
    pub fn state_watcher(&self) -> impl Fn(NodeId) -> NodeState + Send + Sync + use<> {
        let processes = self.all();
        move |node| processes.get(&node).map_or(NodeState::Down, |process| process.state())
    }

    /// Returns whether all nodes are running, apart from spares and nodes with corrupted files.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.states()
            .iter()
            .all(|(node, state)| matches!(state, NodeState::Up { .. }) || self.known(*node).is_corrupted())
    }

    /// Returns all crashes so far, including those of nodes that have restarted.
    pub fn crashes(&self) -> Vec<Crash> {
        self.all().values().flat_map(|process| process.crashes()).collect()
    }

    /// Watches the files that any node has written outside its disk, before copies of the disks are restarted.
    pub fn watch_strays(&self) {
        for process in self.all().values() {
            self.watch_strays_of(process);
        }
    }

    fn watch_strays_of(&self, process: &Process) {
        let node = process.node();
        let Some(listening) = process.serving_since() else { return };
        // A server may open its port before it writes its pid file or its lock file.
        let since = self.env.hub.warm_since(node).map_or(listening, |warm| warm.max(listening));
        let written = self.disks.find(node).map(|disk| disk.files_outside()).unwrap_or_default();
        self.strays().watch(&*self.env.system, &self.env.dir, node, written, since);
    }

    /// Describes each exit that a fault has excused, or that the user has accepted.
    pub fn excused_exits(&self) -> Vec<String> {
        self.all().values().flat_map(|process| process.excused_exits()).collect()
    }

    /// Returns the node and the cause of each of the [`crashes`](Self::crashes).
    #[must_use]
    pub fn crashed(&self) -> Vec<(NodeId, String)> {
        self.crashes().into_iter().map(|crash| (crash.node, crash.cause)).collect()
    }

    /// Returns what a node has printed since its last start.
    pub fn output(&self, node: NodeId) -> String {
        self.processes.find(node).map(|process| process.output()).unwrap_or_default()
    }

    /// Returns how long each thread of the nodes has run, and has waited for a processor.
    pub fn cpu_times(&self) -> BTreeMap<PathBuf, [Duration; 2]> {
        proof::cpu_times(self.all().values().flat_map(|process| process.pids()))
    }

    /// Returns the times of [`Self::cpu_times`] for one node.
    pub fn cpu_times_of(&self, node: NodeId) -> BTreeMap<PathBuf, [Duration; 2]> {
        proof::cpu_times(self.known(node).pids())
    }

    /// Returns a node's processes, without those of the steps that the harness runs in its network.
    pub fn own_pids(&self, node: NodeId) -> BTreeSet<i32> {
        self.known(node).own_pids()
    }

    /// Returns the number of processes that the harness has started on a node that runs.
    pub fn process_count(&self, node: NodeId) -> usize {
        self.known(node).root_count()
    }

    /// Kills or stops one process of a node, with its descendants. Returns the evidence.
    pub fn halt_process(&self, node: NodeId, index: usize, signal: Signal) -> anyhow::Result<String> {
        self.with_lock(node, |process| {
            // A thread that waits for its disk obeys no signal.
            self.disks.unblock(node);
            process.halt_one(index, signal)
        })
    }

    /// Stops all running nodes while `inspect` runs, which gets a description of each node's state in id order. A node
    /// that is busy with a long action is reported as left out.
    pub fn while_frozen<T>(&self, inspect: impl FnOnce(&[(NodeId, String)]) -> T) -> T {
        let processes = self.all();
        let frozen = Frozen::new(processes.values().map(Arc::as_ref).collect());
        inspect(frozen.descriptions())
    }

    pub(crate) fn new(env: Arc<Environment>, disks: Arc<NodeDisks>) -> Processes {
        Processes { env, disks, processes: PerNode::new(), strays: Mutex::default() }
    }

    /// Creates the directory and the log of a node, which is down.
    pub(crate) fn add(&self, node: NodeId) -> anyhow::Result<()> {
        let env = &self.env;
        std::fs::create_dir_all(env.data_dir(node))
            .with_context(|| format!("create {}", env.node_dir(node).display()))?;
        let mut tree = None;
        if env.capabilities.forks {
            let namespace =
                env.lab.namespace(node).context("a system file needs the kernel network backend")?;
            tree = Some(ProcessTree::new(&namespace)?);
        }
        let path = env.log_file(node);
        let log = NodeLog::open(&path, Arc::clone(&env.clock))
            .with_context(|| format!("open {}", path.display()))?;
        self.processes
            .insert(node, Process::new(node, log, Arc::clone(&env.system), Arc::clone(&env.hub), tree));
        Ok(())
    }

    pub(crate) fn remove(&self, node: NodeId) {
        self.processes.remove(node);
    }

    pub(crate) fn get(&self, node: NodeId) -> anyhow::Result<Arc<Process>> {
        self.processes.get(node)
    }

    pub(crate) fn known(&self, node: NodeId) -> Arc<Process> {
        self.processes.known(node)
    }

    pub(crate) fn all(&self) -> BTreeMap<NodeId, Arc<Process>> {
        self.processes.all()
    }

    /// Returns the nodes, without spares.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.all().into_keys().filter(|&node| !self.env.is_spare(node)).collect()
    }

    /// An unknown node counts as one that has never started.
    pub(crate) fn observe(&self, node: NodeId) -> Observation {
        self.processes.find(node).map(|process| process.observe()).unwrap_or_default()
    }

    /// Runs `work` with the action lock of a node.
    pub(crate) fn with_lock<T>(
        &self,
        node: NodeId,
        work: impl FnOnce(&Process) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let process = self.get(node)?;
        let _guard = process.lock_actions();
        work(&process)
    }

    pub(crate) fn kill(&self, process: &Process) -> Verification {
        let pid = match process.state() {
            NodeState::Up { pid } | NodeState::Paused { pid } => pid,
            NodeState::Down => bail!("it is down"),
            NodeState::Crashed { how: cause, .. } => bail!("it has crashed before: {cause}"),
        };
        process.end(Signal::SIGKILL, Duration::ZERO);
        // A thread cannot die while its call is held.
        self.env.hub.release(process.node(), Release::Abort);
        let status = process.wait_for_end(KILL_TIME_MAX);
        let applied = self.env.now_ns();
        let status = status.with_context(|| format!("pid {pid} did not end within {KILL_TIME_MAX:?}"))?;
        ensure!(
            status.signal() == Some(Signal::SIGKILL as i32),
            "pid {pid} had already exited: {}",
            describe(status)
        );
        ensure!(proof::is_gone(pid), "pid {pid} is still in /proc");
        Ok((applied, format!("pid {pid} is gone (signal 9)")))
    }

    pub(crate) fn pause(&self, process: &Process) -> Verification {
        process.running_pid()?;
        let pid = process.signal(Signal::SIGSTOP)?;
        // A thread that is blocked on a held sync cannot stop.
        self.disks.unblock(process.node());
        let applied = self.env.now_ns();
        // Do not leave the node half stopped.
        let proof = process.verify_stopped().inspect_err(|_| _ = process.signal(Signal::SIGCONT))?;
        process.set_paused(true);
        Ok((applied, format!("pid {pid}: {proof}")))
    }

    pub(crate) fn resume(&self, process: &Process) -> Verification {
        let state = process.state();
        ensure!(matches!(state, NodeState::Paused { .. }), "it is not paused: {}", describe_state(&state));
        let pid = process.signal(Signal::SIGCONT)?;
        let applied = self.env.now_ns();
        let proof = format!("pid {pid}: {}", process.verify_running()?);
        process.set_paused(false);
        Ok((applied, proof))
    }

    /// Kills nodes at the same moment, and makes their disks lose unsynced data. A node that is already down loses its
    /// page cache too. `release_disk` must end any other use of a node's disk.
    pub(crate) fn lose_power(
        &self,
        nodes: &BTreeSet<NodeId>,
        loss: &Loss,
        asked_ns: u64,
        release_disk: impl Fn(NodeId) + Sync,
    ) -> anyhow::Result<Evidence> {
        let processes = self.select(nodes)?;
        // Locking in id order cannot deadlock: all other holders of several locks use `try_lock`.
        let _guards: Vec<_> = processes.iter().map(|process| process.lock_actions()).collect();
        let killed = at_once(&processes, |process| match process.state() {
            NodeState::Up { .. } | NodeState::Paused { .. } => match self.kill(process) {
                Err(_) if matches!(process.state(), NodeState::Down | NodeState::Crashed { .. }) => {
                    Ok("it had just exited".to_owned())
                }
                killed => Ok(killed?.1),
            },
            NodeState::Down | NodeState::Crashed { .. } => Ok("it was down".to_owned()),
        })?;
        let applied = self.env.now_ns();
        let reports = at_once(&processes, |process| {
            let node = process.node();
            release_disk(node);
            // Each disk loses different data.
            let loss = Loss { seed: loss.seed.wrapping_add(u64::from(node.0)), ..*loss };
            self.disks.get(node)?.lose_power(&loss)
        })?;
        self.disks.note_power_loss(&Vec::from_iter(reports.iter().map(|report| report.amount)));
        for process in &processes {
            self.watch_strays_of(process);
        }
        let mut proofs = Vec::new();
        let mut unsynced = Vec::new();
        for ((&node, killed), LossReport { amount, mut changes }) in nodes.iter().zip(killed).zip(reports) {
            // The name of the fault already has a single node.
            let label = if nodes.len() > 1 { format!("{node}: ") } else { String::new() };
            proofs.push(format!("{label}{killed}, {amount}"));
            if !changes.is_empty() {
                let omitted = changes.len().saturating_sub(UNSYNCED_CHANGES_MAX);
                changes.truncate(UNSYNCED_CHANGES_MAX);
                let changes = changes.iter().map(|change| secrets::mask(change).into_owned()).collect();
                unsynced.push(Unsynced { node, changes, omitted });
            }
        }
        let proof = proofs.join("; ");
        Ok(Evidence { asked_ns, applied_ns: applied, verified_ns: self.env.now_ns(), proof, unsynced })
    }

    pub(crate) fn select(&self, nodes: &BTreeSet<NodeId>) -> anyhow::Result<Vec<Arc<Process>>> {
        nodes.iter().map(|&node| self.get(node)).collect()
    }

    /// Sends SIGTERM to all nodes, and SIGKILL to those that do not exit. `end_throttling` runs first for each.
    pub(crate) fn terminate(&self, end_throttling: &(dyn Fn(NodeId) + Sync)) {
        std::thread::scope(|scope| {
            for (node, process) in self.all() {
                scope.spawn(move || {
                    end_throttling(node);
                    // A paused node cannot handle SIGTERM. This fails harmlessly if the node is down.
                    let _ = process.signal(Signal::SIGCONT);
                    if process.end(Signal::SIGTERM, self.env.capabilities.stop_timeout).is_none() {
                        let _ = process.end(Signal::SIGKILL, KILL_TIME_MAX);
                    }
                });
            }
        });
    }

    /// Kills all nodes at once.
    pub(crate) fn kill_all(&self) {
        for timeout in [Duration::ZERO, KILL_TIME_MAX] {
            for process in self.all().values() {
                process.end(Signal::SIGKILL, timeout);
            }
        }
    }
}

/// Runs `work` for several nodes in parallel, and returns the first error.
pub(crate) fn at_once<T: Send>(
    processes: &[Arc<Process>],
    work: impl Fn(&Process) -> anyhow::Result<T> + Sync,
) -> anyhow::Result<Vec<T>> {
    concurrently(processes, |process| work(process).with_context(|| process.node().to_string()))
}
