//! *Guests*: a user's commands inside the nodes of a local cluster.
//!
//! A guest leads a session, by which the jobs of a shell are found too. It may have files open on a simulated disk, so it
//! has to end before that is unmounted.

use std::os::fd::OwnedFd;
use std::process::{Child, ExitStatus};
use std::sync::{Arc, Mutex, Weak};

use anyhow::ensure;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getsid};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::machine::{Entry, Stdin};
use ordeal_lab::sandbox::command::{Launch, Session};

use crate::environment::Environment;
use crate::launcher::Launcher;
use crate::{NodeDisks, NodeState, Processes, describe_state};

/// Most servers listen only on the address of their node.
const IP_VARIABLE: &str = "NODE_IP";

/// A command that runs in a node. It dies with the thread that started it.
#[derive(Debug)]
pub struct Guest(Mutex<Child>);

impl Guest {
    /// Returns its exit status, if it has ended.
    pub fn status(&self) -> std::io::Result<Option<ExitStatus>> {
        self.0.locked().try_wait()
    }

    /// Kills it and the other processes of its session.
    pub fn kill(&self) {
        let mut child = self.0.locked();
        // Until it is reaped, its pid cannot name another session.
        if !matches!(child.try_wait(), Ok(None)) {
            return;
        }
        let _exited = child.kill();
        let session = Pid::from_raw(child.id().cast_signed());
        for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
            if let Ok(pid) = entry.file_name().to_string_lossy().parse().map(Pid::from_raw)
                && getsid(Some(pid)) == Ok(session)
            {
                let _exited = kill(pid, Signal::SIGKILL);
            }
        }
    }
}

/// The guests of all nodes.
pub struct Guests {
    env: Arc<Environment>,
    processes: Arc<Processes>,
    disks: Arc<NodeDisks>,
    launcher: Arc<Launcher>,
    running: Mutex<Vec<(NodeId, Weak<Guest>)>>,
}

impl Guests {
    /// Starts a command with the network, the files and the environment of a node, which may be down. With `has_terminal`,
    /// the first of the standard streams is a new terminal for it to control.
    pub fn start(
        &self,
        node: NodeId,
        words: &[String],
        streams: [OwnedFd; 3],
        has_terminal: bool,
    ) -> anyhow::Result<Arc<Guest>> {
        let host = self.processes.get(node)?;
        // In the middle of a power loss, the disk is not mounted.
        let _no_fault = host.lock_actions();
        let state = host.state();
        ensure!(
            !matches!(state, NodeState::Paused { .. }),
            "{node} cannot run it: {}",
            describe_state(&state)
        );
        ensure!(!words.is_empty(), "there is no command");
        let mut process = self.launcher.process_in(node, words)?;
        if let Some(address) = self.env.address(node) {
            process.set_variable(IP_VARIABLE, &address.ip().to_string());
        }
        let mut enters_container = false;
        if let Some(container) = process.machine.as_mut().and_then(|machine| machine.container.as_mut()) {
            // A node that is down has no container, so the guest gets its own, on the same files.
            enters_container = matches!(state, NodeState::Up { .. });
            container.entry = if enters_container { Entry::Exec } else { Entry::Beside };
            container.may_finish = false;
            container.stdin = if has_terminal { Stdin::Interactive } else { Stdin::Empty };
            if has_terminal {
                container.env.entry("TERM".to_owned()).or_insert("xterm".to_owned());
            }
        }
        let namespace = self.env.lab.namespace(node);
        let disk = self.disks.find(node);
        let session = if has_terminal { Session::Terminal } else { Session::Plain };
        let mut launch = Launch { session: Some(session), ..process.launch() };
        if !enters_container {
            launch.namespace = namespace.as_deref();
            launch.disk = disk.as_ref().map(|disk| disk.socket());
        }
        let [stdin, stdout, stderr] = streams;
        let child = launch.wrap(&process.command).stdin(stdin).stdout(stdout).stderr(stderr).spawn()?;
        let guest = Arc::new(Guest(Mutex::new(child)));
        let mut guests = self.running.locked();
        guests.retain(|(_, guest)| guest.strong_count() > 0);
        guests.push((node, Arc::downgrade(&guest)));
        Ok(guest)
    }

    pub(crate) fn new(
        env: Arc<Environment>,
        processes: Arc<Processes>,
        disks: Arc<NodeDisks>,
        launcher: Arc<Launcher>,
    ) -> Guests {
        Guests { env, processes, disks, launcher, running: Mutex::default() }
    }

    /// Kills the guests of a node.
    pub(crate) fn kill(&self, node: NodeId) {
        for (_, guest) in self.running.locked().extract_if(.., |(host, _)| *host == node) {
            if let Some(guest) = guest.upgrade() {
                guest.kill();
            }
        }
    }
}
