//! Starts the nodes of a system that a system file describes.
//!
//! ```text
//!   new cluster   files, init steps ─▶ mount disks ─▶ spawn ─▶ all ready ─▶ setup steps ─▶ first write ─▶ sync disks
//!   in order      files ─▶ mount disks ─▶ for each node: init steps, spawn, ready ─▶ setup steps ─▶ …
//!   restart       remove lock files ─▶ spawn ─▶ a port is open
//!   rejoin        empty the directory ─▶ files, init steps ─▶ spawn ─▶ ready ─▶ sync its disk
//! ```
//!
//! Readiness may need a quorum, or match only a first start, so only the start of the whole cluster waits for it.
//! A restart may wait for peers too. The recovery check gives it the whole start timeout once they are back.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};

use super::lifecycle::{Lifecycle, ReadyProbe};
use super::process::{Process, describe};
use super::{Cluster, NodeState};
use crate::lab::directory;
use crate::lab::disk::Disk;
use crate::node_id::NodeId;
use crate::system::{ExternalSystem, System};

/// Faults continue after twice the first start's time, within these bounds, even if a restarted node has no port open.
const LISTEN_TIME_BOUNDS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));
const LISTEN_INTERVAL: Duration = Duration::from_millis(10);
const READY_INTERVAL: Duration = Duration::from_millis(100);
/// Marks a node directory whose init steps, or a cluster directory whose setup steps, have succeeded.
pub(super) const MARKER: &str = "initialized";

impl Lifecycle for ExternalSystem {
    fn prepare(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.check_installed()?;
        for &node in cluster.nodes() {
            let place = cluster.place(node);
            self.attach(&place, &cluster.config.dir)?;
            if !place.dir.with_file_name(MARKER).exists() {
                self.write_files(&place, &place.dir).with_context(|| format!("prepare {node}"))?;
            }
            if !self.starts_in_order() {
                self.initialize_once(cluster, node)?;
            }
        }
        Ok(())
    }

    fn initialize_once(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<()> {
        let place = cluster.place(node);
        let marker = place.dir.with_file_name(MARKER);
        if !marker.exists() {
            self.initialize(&place).with_context(|| format!("prepare {node}"))?;
            fs::write(marker, "")?;
        }
        Ok(())
    }

    fn has_setup(&self) -> bool {
        ExternalSystem::has_setup(self)
    }

    fn lock_files(&self) -> &[String] {
        ExternalSystem::lock_files(self)
    }

    fn ready_probe(&self) -> Option<&dyn ReadyProbe> {
        Some(self)
    }

    /// Starts all nodes and waits until the cluster accepts a write.
    fn boot(&self, cluster: &Cluster, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        let marker = cluster.config.dir.join(MARKER);
        for &node in cluster.nodes() {
            self.initialize_once(cluster, node)?;
            cluster.spawn_node(node, false).with_context(|| format!("start {node}"))?;
            if self.starts_in_order() && !marker.exists() {
                cluster.await_ready(self, node, give_up)?;
            }
        }
        cluster.nodes().iter().try_for_each(|&node| cluster.await_ready(self, node, give_up))?;
        let timeout = self.start_timeout();
        if let Some(&first) = cluster.nodes().first().filter(|_| !marker.exists()) {
            self.set_up(&cluster.place(first))?;
            fs::write(marker, "")?;
        }
        if let Err(error) = cluster.retry(self, give_up, || self.check_serves())? {
            bail!(
                "no write succeeded within {timeout:?}: {error:#}\n\
                 hint: check [client]; a client process must flush each reply; the logs are in {}",
                cluster.config.dir.display()
            );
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
        while !self.is_listening(address.ip())
            && Instant::now() < deadline
            && !cluster.hub.interrupts_start(node)
        {
            stays_alive(process, LISTEN_INTERVAL)?;
        }
        cluster.hub.await_answer(node);
        Ok(address)
    }

    fn is_listening(&self, cluster: &Cluster, node: NodeId) -> bool {
        cluster.address(node).is_some_and(|address| self.is_listening(address.ip()))
    }

    fn commands(&self, cluster: &Cluster, node: NodeId, bootstrap: bool) -> anyhow::Result<Vec<Command>> {
        self.node_commands(&cluster.place(node), bootstrap)
    }

    fn log_files(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<Vec<std::path::PathBuf>> {
        self.log_paths(&cluster.place(node))
    }

    fn rejoin(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<String> {
        let (slot, place) = (cluster.slot(node)?, cluster.place(node));
        // Only a child process may write to a simulated disk.
        let files = tempfile::tempdir_in(&cluster.config.dir)?;
        self.write_files(&place, files.path())?;
        directory::overwrite(files.path(), &place.dir)?;
        self.initialize(&place)?;
        let (pid, _) = cluster.spawn_node(node, false)?;
        let deadline = Instant::now() + self.start_timeout();
        while let Err(error) = self.check_ready(node, || slot.process.output()) {
            stays_alive(&slot.process, READY_INTERVAL)?;
            ensure!(
                Instant::now() < deadline,
                "it did not become ready: {error:#}{}",
                slot.process.log_tail()
            );
        }
        slot.disk.iter().for_each(Disk::sync_all);
        Ok(format!("pid {pid} started empty and is ready"))
    }

    fn restart(&self, cluster: &Cluster, node: NodeId) -> anyhow::Result<String> {
        if !matches!(cluster.state(node), NodeState::Up { .. } | NodeState::Paused { .. }) {
            self.lock_files().iter().try_for_each(|name| directory::remove(&cluster.data_dir(node), name))?;
        }
        Ok(match cluster.start_node(node, false)? {
            (pid, address) if self.is_listening(address.ip()) => format!("pid {pid} listens on {address}"),
            (pid, _) => format!("pid {pid} is running, and has no port open yet"),
        })
    }
}

impl ReadyProbe for ExternalSystem {
    fn probe(&self, node: NodeId, output: &dyn Fn() -> String) -> anyhow::Result<()> {
        self.check_ready(node, output)
    }
}

impl Cluster {
    fn await_ready(
        &self,
        system: &ExternalSystem,
        node: NodeId,
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<()> {
        let process = &self.slot(node)?.process;
        self.retry(system, give_up, || system.check_ready(node, || process.output()))?.map_err(|error| {
            anyhow!(
                "{node} was not ready within {:?}: {error:#}{}\n\
                 hint: check the [ready] probe, and that the server listens on {{{{ ip }}}}; its log is {}",
                system.start_timeout(),
                process.log_tail(),
                self.log_file(node).display()
            )
        })
    }

    /// Repeats `attempt` until it succeeds or the start timeout passes, and returns its last result. The
    /// outer error means that further attempts are pointless.
    fn retry(
        &self,
        system: &ExternalSystem,
        give_up: &dyn Fn() -> bool,
        attempt: impl Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<anyhow::Result<()>> {
        let deadline = Instant::now() + system.start_timeout();
        loop {
            let result = attempt();
            ensure!(!give_up(), "interrupted during start-up");
            system.check_protocol()?;
            for (&node, slot) in &self.slots {
                if let Err(error) = stays_alive(&slot.process, Duration::ZERO) {
                    bail!(
                        "start {node}: {error}\n\
                         hint: check the [[process]] commands, which must stay in the foreground; the log is {}",
                        self.log_file(node).display()
                    );
                }
            }
            if result.is_ok() || Instant::now() >= deadline {
                return Ok(result);
            }
            std::thread::sleep(READY_INTERVAL);
        }
    }
}

fn stays_alive(process: &Process, time: Duration) -> anyhow::Result<()> {
    let Some(status) = process.wait_for_end(time) else { return Ok(()) };
    bail!("it exited during start-up: {}{}", describe(status), process.log_tail())
}
