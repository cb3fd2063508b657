//! Faults that change the files of a node while it is down: one is corrupted, or an older copy is put back.
//!
//! Refusing to start on corrupted files is correct. A node of the built-in store then gets its files back, so
//! that the cluster does not lose a member with each fault; a panic or a hang still counts as a crash. A node
//! of an external system keeps its corrupted files unless an episode knows that it refused them, so only one node
//! at a time is corrupted.

use std::sync::{Arc, Mutex};

use anyhow::Context;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::corruption::{Corruption, Target};
use ordeal_lab::{corruption, directory};
use ordeal_output::secrets;

use crate::environment::Environment;
use crate::process::{ExitAllowance, Process};
use crate::{FailedStart, NodeDisks, NodeState, Processes, Supervisor, Unmet, Verification};

/// The extensions of the copies beside a data directory.
const OLDER: &str = "older";
const NEWEST: &str = "newest";

/// The data directories of the nodes.
pub struct NodeFiles {
    env: Arc<Environment>,
    processes: Arc<Processes>,
    disks: Arc<NodeDisks>,
    supervisor: Arc<Supervisor>,
    /// The files that the next damage hits.
    damage_target: Mutex<Option<Target>>,
}

impl NodeFiles {
    /// Returns the node that runs, or refuses to run, on corrupted files.
    pub fn corrupted(&self) -> Option<NodeId> {
        self.processes
            .all()
            .into_values()
            .find(|process| process.is_corrupted())
            .map(|process| process.node())
    }

    /// Returns the classes of a node's files that damage may hit. Files that vanish meanwhile may leave it empty.
    pub fn damage_classes(&self, node: NodeId) -> Vec<String> {
        corruption::classes(&self.env.data_dir(node), self.env.system.damaged_endings()).unwrap_or_default()
    }

    /// Aims the next damage at one class of files.
    pub fn aim_damage(&self, class: Option<String>) {
        // Only a simulated disk shows which files are written in place.
        let is_watched = self.disks.are_simulated();
        let target = class.map(|class| {
            let is_immutable = is_watched && self.env.hub.memory().class(&format!("write {class}")).is_none();
            Target { class, is_immutable }
        });
        *self.damage_target.locked() = target;
    }

    /// Restarts a node that is down on the files that it had before they were last corrupted.
    pub fn repair(&self, node: NodeId) -> anyhow::Result<()> {
        self.supervisor.change_files(node, corruption::restore)?;
        self.processes.get(node)?.set_corrupted(false);
        self.supervisor.start(node).map(drop)
    }

    /// Copies the files of a node that is down.
    pub fn back_up(&self, node: NodeId) -> anyhow::Result<()> {
        directory::overwrite(&self.env.data_dir(node), &self.env.data_dir(node).with_extension(OLDER))
    }

    /// Starts a node that is down on its backup. It may refuse that, now or later. Returns the evidence.
    pub fn roll_back(&self, node: NodeId) -> anyhow::Result<String> {
        self.supervisor.change_files(node, |dir| {
            directory::overwrite(dir, &dir.with_extension(NEWEST))?;
            directory::displace(&dir.with_extension(OLDER), dir)
        })?;
        let process = self.processes.get(node)?;
        process.set_intact_files(false);
        process.allow_exit_after_next_start(ExitAllowance::Discarded);
        Ok(match self.supervisor.start_node(node, true) {
            Ok((pid, _)) => format!("pid {pid} runs on the older files"),
            Err(error) if !error.is::<FailedStart>() => return Err(error),
            Err(refusal) => format!("with the older files {refusal:#}"),
        })
    }

    /// Restarts a node on the files that it had before [`NodeFiles::roll_back`].
    pub fn roll_forward(&self, node: NodeId) -> anyhow::Result<()> {
        self.supervisor.stop_retired(node);
        self.supervisor.change_files(node, |dir| directory::overwrite(&dir.with_extension(NEWEST), dir))?;
        self.supervisor.start(node).map(drop)
    }

    pub(crate) fn new(
        env: Arc<Environment>,
        processes: Arc<Processes>,
        disks: Arc<NodeDisks>,
        supervisor: Arc<Supervisor>,
    ) -> NodeFiles {
        NodeFiles { env, processes, disks, supervisor, damage_target: Mutex::default() }
    }

    pub(crate) fn damage(&self, process: &Process, kind: Corruption, seed: u64) -> Verification {
        let node = process.node();
        let corrupted = self.corrupted();
        if corrupted.is_some_and(|other| other != node) {
            return Err(Unmet("another node already has corrupted files").into());
        }
        let (applied, killed) = match self.processes.kill(process) {
            Err(_) if corrupted.is_some() && process.state() == NodeState::Down => {
                (self.env.now_ns(), "it is down".to_owned())
            }
            killed => killed?,
        };
        // The corruption is synced, so it would wait behind a held sync.
        self.disks.hold_sync(node, None);
        process.set_intact_files(false);
        let target = self.damage_target.locked().take();
        let suffixes = self.env.system.damaged_endings();
        let done =
            corruption::corrupt(&self.disks.writable_data_dir(node), suffixes, target.as_ref(), kind, seed);
        if let Some(Target { class, .. }) = &target
            && done.as_ref().is_ok_and(|done| done.is_on_target)
        {
            self.env.hub.struck(&format!("damage {class}"), kind.to_string());
        }
        let done = done.map(|done| secrets::mask(&done.description).into_owned());
        if self.env.capabilities.detects_corruption {
            return Ok((applied, format!("{killed}; {}", done?)));
        }
        match done {
            Ok(done) => {
                process.set_corrupted(true);
                Ok((applied, format!("{killed}; {done}")))
            }
            Err(error) => {
                self.supervisor.restart(process)?;
                Err(error.context(Unmet("no file could be corrupted")))
            }
        }
    }

    pub(crate) fn start_damaged(&self, process: &Process) -> Verification {
        // Such a node may vote or accept writes before it notices, and restoring its files would undo
        // that.
        if !self.env.capabilities.detects_corruption {
            return self.supervisor.restart(process);
        }
        let node = process.node();
        let dir = self.env.data_dir(node);
        // A node may replace files before it refuses. With new inodes, it would take the restored ones for a copy.
        self.supervisor.change_files(node, directory::pin)?;
        let proof = match self.supervisor.start_node(node, true) {
            Ok((pid, address)) => {
                directory::unpin(&dir)?;
                format!("pid {pid} listens on {address} with corrupted files")
            }
            Err(error) if !error.is::<FailedStart>() => {
                self.supervisor.abandon(node);
                return Err(error);
            }
            Err(refusal) => {
                self.supervisor.change_files(node, corruption::restore).context("restore its files")?;
                let (pid, address) =
                    self.supervisor.start_node(node, false).context("with its files restored")?;
                format!(
                    "with corrupted files {refusal:#}; pid {pid} listens on {address} with its files restored"
                )
            }
        };
        corruption::delete_backup(&dir);
        Ok((self.env.now_ns(), proof))
    }
}
