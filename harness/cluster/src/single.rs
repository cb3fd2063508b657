//! Starts and kills the only node of a cluster step by step, for a caller that provides the data directory.

use std::fs;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use anyhow::ensure;
use nix::sys::signal::Signal;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::Lab;
use ordeal_lab::disk::{Disk, Disks};
use ordeal_system::System;

use crate::environment::Purpose;
use crate::processes::KILL_TIME_MAX;
use crate::supervisor::Stage;
use crate::{Cluster, ClusterConfig, StartOptions};

pub const NODE: NodeId = NodeId(1);

/// A cluster of one node, which is killed when this is dropped.
pub struct SingleNode {
    pub cluster: Cluster,
    stdout: Mutex<Option<mpsc::Receiver<String>>>,
}

impl SingleNode {
    /// Prepares the node in `dir` with an empty log. The first call for a directory writes the system's files and
    /// runs its init steps.
    pub fn prepare(
        dir: &std::path::Path,
        lab: Arc<dyn Lab>,
        system: Arc<dyn System>,
        ready_timeout: Duration,
    ) -> anyhow::Result<SingleNode> {
        let _ = fs::remove_file(dir.join(NODE.to_string()).join("log"));
        let config = ClusterConfig {
            nodes: vec![NODE],
            spares: Vec::new(),
            dir: dir.to_owned(),
            ready_timeout,
            disks: Disks::Plain,
            clocks: false,
        };
        let cluster =
            Cluster::prepare(config, lab, system, Arc::new(|| 0), StartOptions::default(), Purpose::Test)?;
        cluster.supervisor().initialize_once(NODE)?;
        Ok(SingleNode { cluster, stdout: Mutex::default() })
    }

    /// Names the simulated disk that is mounted over the data directory.
    pub fn use_disk(&self, disk: &Disk) {
        self.cluster.launcher().use_outer_disk(disk.socket());
    }

    /// Starts the node for the first time, and runs the system's setup steps.
    pub fn boot(&self, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        self.cluster.supervisor().set_stage(Stage::New)?;
        self.cluster.supervisor().boot(give_up).map(drop)
    }

    /// Starts the node without waiting. With `bootstrap` it gets the command of a first start.
    pub fn spawn(&self, bootstrap: bool) -> anyhow::Result<()> {
        self.cluster.supervisor().set_stage(if bootstrap { Stage::New } else { Stage::SetUp })?;
        *self.stdout.locked() = Some(self.cluster.supervisor().spawn(NODE, false)?.1);
        Ok(())
    }

    /// Returns whether a first start has a command of its own.
    pub fn has_bootstrap_command(&self) -> bool {
        let commands = |bootstrap| self.cluster.launcher().processes(NODE, bootstrap).ok();
        format!("{:?}", commands(true)) != format!("{:?}", commands(false))
    }

    /// Waits for the ready line of a node that prints one. Clients of other nodes have to retry.
    pub fn await_ready_line(&self) -> anyhow::Result<()> {
        let Some(stdout) = self.stdout.locked().take() else { return Ok(()) };
        if self.cluster.system().readiness().is_none() {
            let address = self.cluster.supervisor().await_address(NODE, &stdout)?;
            self.cluster.lab().listening(NODE, address);
        }
        Ok(())
    }

    /// Runs the readiness probe once.
    pub fn check_ready(&self) -> anyhow::Result<()> {
        self.cluster.supervisor().check_ready(NODE)
    }

    /// Returns what the node has printed.
    pub fn output(&self) -> String {
        self.cluster.processes().output(NODE)
    }

    /// Kills the node if it runs, and waits until it has released its files.
    pub fn kill(&self) -> anyhow::Result<()> {
        let process = self.cluster.processes().get(NODE)?;
        let has_ended = process.end(Signal::SIGKILL, KILL_TIME_MAX).is_some();
        ensure!(has_ended || process.pids().is_empty(), "the server survived SIGKILL for {KILL_TIME_MAX:?}");
        Ok(())
    }
}

impl Drop for SingleNode {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}
