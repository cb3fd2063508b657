//! Starts the nodes of a system that a system file describes.
//!
//! ```text
//!   new cluster   files, init steps ─▶ mount disks ─▶ spawn ─▶ all ready ─▶ setup steps ─▶ first write ─▶ sync disks
//!   in order      files ─▶ mount disks ─▶ for each node in turn: init steps, spawn ─▶ all ready ─▶ …
//!   restart       remove lock files ─▶ spawn ─▶ a port is open
//!   rejoin        empty the directory ─▶ files, init steps ─▶ spawn ─▶ ready ─▶ sync its disk
//! ```
//!
//! Readiness may need a quorum, or match only a first start, so only the start of the whole cluster waits for it.
//! Before the clients start, it also waits for the nodes that may retry their start to `settle`.
//! A restart may wait for peers too. The recovery check gives it the whole start timeout once they are back.

use std::fs;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_lab::directory;
use ordeal_lab::disk::Disk;
use ordeal_lab::machine::Root;
use ordeal_system::external::states::RareState;
use ordeal_system::external::{NodeProcess, write_all};
use ordeal_system::sdk::Collector;
use ordeal_system::{ExternalSystem, System};

use super::failed_start::FailedStart;
use super::lifecycle::Lifecycle;
use super::process::{Process, describe};
use super::running::Purpose;
use super::{Cluster, NodeState, StopPolicy, boot};

/// Faults continue after twice the first start's time, within these bounds, even if a restarted node has no port open.
const LISTEN_TIME_BOUNDS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));
const LISTEN_INTERVAL: Duration = Duration::from_millis(10);
pub(super) const READY_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before a start that has failed is repeated.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The nodes whose logs an error quotes.
const QUOTED_NODES_MAX: usize = 7;
/// Marks a node directory whose init steps, or a cluster directory whose setup steps, have succeeded.
pub(super) const MARKER: &str = "initialized";

impl Lifecycle for ExternalSystem {
    fn collect_assertions(&self, dir: &Path, origin: Instant) -> anyhow::Result<Option<Arc<Collector>>> {
        ExternalSystem::collect_assertions(self, dir, origin).cloned().map(Some)
    }

    fn prepare(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.check_installed()?;
        self.set_speed(cluster.speed);
        for &node in cluster.nodes() {
            let place = cluster.place(node);
            self.attach(&place, &cluster.config.dir)?;
            if !place.dir.with_file_name(MARKER).exists() {
                let written = self.version_of(node).write_files(&place, &place.dir);
                written.with_context(|| format!("prepare {}", self.label(node)))?;
            }
            self.renew_files(&place).with_context(|| format!("prepare {}", self.label(node)))?;
            if !self.initializes_late(node) {
                self.initialize_once(cluster, node)?;
            }
        }
        if cluster.config.dir.join(MARKER).exists() { Ok(()) } else { boot::prepare_jobs(self) }
    }

    fn initialize_once(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<()> {
        let place = cluster.place(node);
        let marker = place.dir.with_file_name(MARKER);
        if !marker.exists() {
            let initialized =
                cluster.mount_root(self, node).and_then(|()| self.version_of(node).initialize(&place));
            initialized.with_context(|| format!("prepare {}", self.label(node)))?;
            fs::write(marker, "")?;
        }
        Ok(())
    }

    fn has_setup(&self) -> bool {
        ExternalSystem::has_setup(self)
    }

    fn has_after_start(&self, node: NodeId) -> bool {
        ExternalSystem::has_after_start(self, node)
    }

    fn run_after_start(
        &self,
        node: NodeId,
        on_failure: &dyn Fn(anyhow::Error) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        ExternalSystem::run_after_start(self, node, on_failure)
    }

    fn lock_files(&self, node: NodeId) -> &[String] {
        ExternalSystem::lock_files(self.version_of(node), node)
    }

    fn prints_ready_line(&self) -> bool {
        false
    }

    fn probe_ready(&self, node: NodeId, output: &dyn Fn() -> String) -> anyhow::Result<()> {
        self.check_ready(node, output)
    }

    /// Starts all nodes and waits until the cluster accepts a write.
    fn boot(&self, cluster: &Cluster, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        let marker = cluster.config.dir.join(MARKER);
        let is_new = !marker.exists();
        boot::start_all(cluster, self, is_new, give_up)?;
        let timeout = self.start_timeout();
        if let Some(&first) = cluster.nodes().first().filter(|_| is_new) {
            let is_local = cluster.purpose != Purpose::Test;
            let set_up = || self.set_up(&cluster.place(first), is_local, &|| cluster.quote_logs(self));
            cluster.waits.during("the [[setup]] steps", set_up)?;
            fs::write(marker, "")?;
        }
        let logs = cluster.config.dir.display();
        let is_missing = |&node: &NodeId| cluster.has_crashed(node) || !cluster.is_ready(node);
        let after_start = || match cluster.check_after_start() {
            // A step may need the nodes that have not started.
            Err(_) if cluster.may_start_partly() && cluster.nodes().iter().any(is_missing) => Ok(()),
            checked => checked,
        };
        if let Err(error) = cluster.retry(self, "the [[after_start]] steps", give_up, after_start)? {
            let hint = format!("each step must succeed within `start_timeout`; the logs are in {logs}");
            return cluster.give_up_start(&format!("{error:#}"), &hint);
        }
        let first_write = || match self.check_serves() {
            // The nodes that have started may be too few to serve.
            Err(_) if cluster.may_start_partly() && cluster.nodes().iter().any(is_missing) => Ok(()),
            served => served,
        };
        if let Err(error) = cluster.retry(self, "a first write to succeed", give_up, first_write)? {
            let hint = format!(
                "the server must listen on the node's address, and a [client] process must flush each reply; \
                 the logs are in {logs}"
            );
            return cluster
                .give_up_start(&format!("no write succeeded within {timeout:?}: {error:#}"), &hint);
        }
        if is_new {
            cluster.await_inherited_ports(self, give_up);
        }
        cluster.note_ready(self);
        // Commands first wait for a report of set-up, and the nodes have that time too.
        if !self.runs_commands() {
            cluster.await_settled(self, give_up)?;
        }
        // Servers assume that their installation reached the disk long before the first power loss.
        cluster.disks().for_each(Disk::sync_all);
        Ok(())
    }

    /// Waits briefly for a restarted node to open a port, and returns its client address.
    fn await_address(
        &self,
        cluster: &Cluster,
        node: NodeId,
        _: &mpsc::Receiver<String>,
    ) -> anyhow::Result<SocketAddr> {
        let address = cluster.address(node).context("the node has no address")?;
        let limit = (2 * cluster.start_time).clamp(LISTEN_TIME_BOUNDS.0, LISTEN_TIME_BOUNDS.1);
        let (process, deadline) = (&cluster.slot(node)?.process, Instant::now() + limit);
        let is_silent = cluster.allow_late_retry(self, node);
        while !is_silent && Instant::now() < deadline && !cluster.hub.interrupts_start(node) {
            if self.is_listening(node, address.ip()) {
                cluster.note_started(self, node);
                break;
            }
            if let Err(error) = stays_alive(process, LISTEN_INTERVAL) {
                if !(process.has_failed_late() && self.tolerated_exits(node).0) {
                    return Err(FailedStart::mark(error));
                }
                std::thread::sleep(RETRY_PAUSE);
                cluster.spawn_node(node, false)?;
            }
        }
        cluster.hub.await_answer(node);
        Ok(address)
    }

    fn is_listening(&self, cluster: &Cluster, node: NodeId) -> bool {
        cluster.has_started(self, node)
    }

    fn processes(
        &self,
        cluster: &Cluster,
        node: NodeId,
        bootstrap: bool,
    ) -> anyhow::Result<Vec<NodeProcess>> {
        self.version_of(node).starting_processes(&cluster.place(node), bootstrap)
    }

    fn process_in(&self, cluster: &Cluster, node: NodeId, words: &[String]) -> anyhow::Result<NodeProcess> {
        if self.image_of(node).is_some() {
            cluster.mount_root(self, node)?;
            return self.exec_process(node, words);
        }
        let main = self.node_processes(&cluster.place(node), false)?.swap_remove(0);
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .envs(main.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        main.command.get_current_dir().map(|dir| command.current_dir(dir));
        Ok(NodeProcess { command, ..main })
    }

    fn before_start(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<()> {
        let changed = self.take_changed_files(&cluster.place(node))?;
        if !changed.is_empty() {
            // Only a child process may write to a simulated disk.
            let files = tempfile::tempdir_in(&cluster.config.dir)?;
            write_all(files.path(), &changed)?;
            cluster.change_files(node, |dir| directory::add(files.path(), dir))?;
        }
        cluster.allow_retry(self, node);
        cluster.mount_root(self, node)
    }

    fn log_files(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<Vec<std::path::PathBuf>> {
        self.version_of(node).log_paths(&cluster.place(node))
    }

    fn rare_states(&self) -> Vec<RareState> {
        // Loading the file has checked them.
        self.states().unwrap_or_default()
    }

    fn stop_policy(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<StopPolicy> {
        let system = self.version_of(node);
        let grace = system.stop_grace_period(node).unwrap_or(StopPolicy::default().grace);
        Ok(StopPolicy { signals: system.stop_signals(&cluster.place(node))?, grace })
    }

    fn rejoin(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<String> {
        let (slot, place) = (cluster.slot(node)?, cluster.place(node));
        // Only a child process may write to a simulated disk.
        let files = tempfile::tempdir_in(&cluster.config.dir)?;
        self.version_of(node).write_files(&place, files.path())?;
        cluster.change_files(node, |dir| directory::overwrite(files.path(), dir))?;
        *slot.root.locked() = None;
        cluster.mount_root(self, node)?;
        // These steps are the system's own, and may need the other nodes.
        self.version_of(node).initialize(&place).map_err(FailedStart::mark)?;
        let (pid, _) = cluster.spawn_node(node, false)?;
        let deadline = Instant::now() + self.start_timeout();
        while let Err(error) = self.check_ready(node, || slot.process.output()) {
            stays_alive(&slot.process, READY_INTERVAL).map_err(FailedStart::mark)?;
            if Instant::now() >= deadline {
                let tail = slot.process.log_tail();
                return Err(FailedStart::mark(anyhow!("it did not become ready: {error:#}{tail}")));
            }
        }
        slot.disk.iter().for_each(Disk::sync_all);
        Ok(format!("pid {pid} started empty and is ready"))
    }

    fn restart(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<String> {
        if !matches!(cluster.state(node), NodeState::Up { .. } | NodeState::Paused { .. }) {
            for name in Lifecycle::lock_files(self, node) {
                cluster.change_files(node, |dir| directory::remove(dir, name))?;
            }
        }
        Ok(match cluster.start_node(node, false)? {
            (pid, address) if self.is_listening(node, address.ip()) => {
                format!("pid {pid} listens on {address}")
            }
            (pid, _) => format!("pid {pid} is running, and has no port open yet"),
        })
    }
}

impl Cluster {
    /// Returns the end of each node's log, to be appended to an error message.
    fn quote_logs(&self, system: &ExternalSystem) -> String {
        let mut logs = String::new();
        if let Err(error) = self.check_after_start() {
            logs += &format!("\n{error}");
        }
        for &node in self.nodes().iter().take(QUOTED_NODES_MAX) {
            let process = &self.slots[&node].process;
            let mut subject = system.label(node);
            if let Some(status) = process.wait_for_end(Duration::ZERO) {
                subject += &format!(", which has exited ({}),", describe(status));
            }
            logs += &match process.log_tail().as_str() {
                "" => format!("\n{subject} has printed nothing"),
                tail => format!("\nthe log of {subject} ends with:{tail}"),
            };
        }
        format!("{logs}\nhint: the whole logs are in {}", self.config.dir.display())
    }

    /// Gives a node the root of its image, unless it has that.
    fn mount_root(&self, system: &ExternalSystem, node: NodeId) -> anyhow::Result<()> {
        let mut root = self.slot(node)?.root.locked();
        if let Some(image) = system.version_of(node).image_of(node)
            && root.as_ref().is_none_or(|root| !root.is_of(&image.root))
        {
            *root = None;
            *root = Some(Root::mount(&self.data_dir(node).with_file_name("machine"), &image.root)?);
        }
        Ok(())
    }

    /// Repeats `attempt` until it succeeds or the start timeout passes, and returns its last result. The
    /// outer error means that further attempts are pointless.
    fn retry(
        &self,
        system: &ExternalSystem,
        subject: &str,
        give_up: &dyn Fn() -> bool,
        attempt: impl Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<anyhow::Result<()>> {
        let deadline = Instant::now() + system.start_timeout();
        let wait = self.waits.begin(subject);
        loop {
            let result = attempt().inspect_err(|error| wait.set(&format!("{subject}: {error:#}")));
            ensure!(!give_up(), "interrupted during start-up");
            system.check_protocol()?;
            self.check_started(system)?;
            if result.is_ok() || Instant::now() >= deadline {
                return Ok(result);
            }
            std::thread::sleep(READY_INTERVAL);
        }
    }
}

pub(super) fn stays_alive(process: &Process, time: Duration) -> anyhow::Result<()> {
    let Some(status) = process.wait_for_end(time) else { return Ok(()) };
    bail!("it exited during start-up: {}{}", describe(status), process.log_tail())
}
