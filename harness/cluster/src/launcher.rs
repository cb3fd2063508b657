//! Turns a node into processes: their commands, and the network, disk, root and clocks in which they run.
//!
//! It does not decide when a node starts, or whether a start has succeeded. The supervisor does.

use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, OnceLock};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::disk::Reported;
use ordeal_lab::machine::Root;
use ordeal_lab::sandbox::command::Launch;
use ordeal_lab::stalls::GO_VARIABLES;
use ordeal_system::Place;
use ordeal_system::file::NodeProcess;

use crate::environment::Environment;
use crate::log_files::LogFiles;
use crate::per_node::PerNode;
use crate::spawner::Spawner;
use crate::{Network, NodeClocks, NodeDisks};

pub(crate) struct Launcher {
    env: Arc<Environment>,
    network: Arc<Network>,
    clocks: Arc<NodeClocks>,
    disks: Arc<NodeDisks>,
    spawner: Spawner,
    has_stalls: bool,
    /// The socket of a simulated disk that the caller has mounted over the data directory.
    outer_disk: OnceLock<String>,
    /// The nodes that were added to a running cluster, with new files.
    joiners: Mutex<BTreeSet<NodeId>>,
    /// The root file system of each node that runs an image.
    roots: PerNode<Mutex<Option<Root>>>,
}

impl Launcher {
    pub(crate) fn new(
        env: Arc<Environment>,
        network: Arc<Network>,
        clocks: Arc<NodeClocks>,
        disks: Arc<NodeDisks>,
        has_stalls: bool,
    ) -> anyhow::Result<Launcher> {
        Ok(Launcher {
            env,
            network,
            clocks,
            disks,
            spawner: Spawner::new()?,
            has_stalls,
            outer_disk: OnceLock::new(),
            joiners: Mutex::default(),
            roots: PerNode::new(),
        })
    }

    pub(crate) fn add(&self, node: NodeId) {
        self.roots.insert(node, Mutex::default());
    }

    pub(crate) fn remove(&self, node: NodeId) {
        self.roots.remove(node);
        self.joiners.locked().remove(&node);
    }

    /// Makes a node join the others at its next start, instead of founding a cluster.
    pub(crate) fn mark_joining(&self, node: NodeId) {
        self.joiners.locked().insert(node);
    }

    pub(crate) fn use_outer_disk(&self, socket: &str) {
        assert!(self.outer_disk.set(socket.to_owned()).is_ok(), "a data directory has one disk");
    }

    pub(crate) fn place(&self, node: NodeId) -> Place {
        let env = &self.env;
        let members = if env.is_spare(node) {
            // A joining node learns the membership from its peers.
            env.lab.members().into_iter().filter(|(other, _)| *other == node).collect()
        } else {
            self.network.addresses().into_iter().filter(|(other, _)| !env.is_spare(*other)).collect()
        };
        let joins = env.is_spare(node) || self.joiners.locked().contains(&node);
        Place {
            node,
            dir: env.data_dir(node),
            listen: env.lab.listen(node),
            joins,
            members,
            dial: env.lab.dial(node),
        }
    }

    /// Returns a node's processes, the main one first. `bootstrap` marks a cluster's first start.
    pub(crate) fn processes(&self, node: NodeId, bootstrap: bool) -> anyhow::Result<Vec<NodeProcess>> {
        self.env.system.processes(&self.place(node), bootstrap)
    }

    /// Returns a process that runs a user's command beside a node. `words` is not empty.
    pub(crate) fn process_in(&self, node: NodeId, words: &[String]) -> anyhow::Result<NodeProcess> {
        self.mount_root(node)?;
        if let Some(process) = self.env.system.hosting().process_beside(&self.place(node), words)? {
            return Ok(process);
        }
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).current_dir(self.env.node_dir(node));
        Ok(NodeProcess { command, machine: None, non_root: false })
    }

    /// Adds the variables that let the other threads of a Go program run during a stall.
    pub(crate) fn prepare_for_stalls(&self, process: &mut NodeProcess) {
        if !self.has_stalls {
            return;
        }
        for (name, value) in GO_VARIABLES {
            if let Some(container) = process.machine.as_mut().and_then(|machine| machine.container.as_mut()) {
                container.env.entry(name.to_owned()).or_insert_with(|| value.to_owned());
            } else if std::env::var_os(name).is_none()
                && process.command.get_envs().all(|(set, _)| set != name)
            {
                process.command.env(name, value);
            }
        }
    }

    /// Returns the files, besides its standard output and error, to which a node logs.
    pub(crate) fn log_files(&self, node: NodeId) -> anyhow::Result<Option<LogFiles>> {
        let paths = self.env.system.hosting().log_paths(&self.place(node))?;
        if paths.is_empty() {
            return Ok(None);
        }
        Ok(Some(LogFiles::new(&paths, self.disks.find(node).map(|disk| disk.view()))))
    }

    /// Gives a node that runs an image the root of that image, unless it has it.
    pub(crate) fn mount_root(&self, node: NodeId) -> anyhow::Result<()> {
        let root = self.roots.get(node)?;
        let mut root = root.locked();
        if let Some(image) = self.env.system.hosting().image(node)
            && root.as_ref().is_none_or(|root| !root.is_of(&image.root))
        {
            *root = None;
            *root = Some(Root::mount(&self.env.data_dir(node).with_file_name("machine"), &image.root)?);
        }
        Ok(())
    }

    /// Makes the next [`Launcher::mount_root`] give the node a new root.
    pub(crate) fn unmount_root(&self, node: NodeId) {
        *self.roots.known(node).locked() = None;
    }

    /// Gives a node correct clocks. It must not be running.
    pub(crate) fn reset_clocks(&self, node: NodeId) -> anyhow::Result<()> {
        if let Some(clocks) = self.clocks.find(node) {
            clocks.page().reset()?;
        }
        Ok(())
    }

    pub(crate) fn spawn(&self, node: NodeId, process: &NodeProcess) -> anyhow::Result<Child> {
        let own_disk = self.disks.find(node);
        let outer_disk = self.outer_disk.get().map(String::as_str);
        let disk = own_disk.as_ref().map(|disk| disk.socket()).or(outer_disk);
        let namespace = self.env.lab.namespace(node);
        // The paths on a machine with mounts of its own are not those that the harness sees.
        let machine = process.machine.as_ref();
        let has_own_root = machine.is_some_and(|machine| machine.container.is_some());
        let has_own_mounts = machine.is_some_and(|machine| !machine.mounts.is_empty());
        let reported = match &own_disk {
            _ if has_own_root => None,
            _ if outer_disk.is_some() && !has_own_mounts => Some(Reported::Changes),
            // A path below one of its mounts names a file that nothing changes, and so does no harm.
            Some(disk) if disk.notes_files_outside() => Some(Reported::Files),
            _ => None,
        };
        let launch = Launch { namespace: namespace.as_deref(), disk, reported, ..process.launch() };
        self.spawner.start(&process.command, Stdio::null(), &launch, self.clocks.find(node))
    }

    /// Spawns a Maelstrom node, whose only network is its standard input and output.
    pub(crate) fn spawn_piped(&self, node: NodeId) -> anyhow::Result<Child> {
        let command = self.env.system.command(&self.place(node));
        self.spawner.start(&command, Stdio::piped(), &Launch::default(), None)
    }

    /// Kills the remaining processes. No more can be spawned.
    pub(crate) fn end(&self) {
        self.spawner.end();
    }
}
