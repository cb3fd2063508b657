//! The thread that spawns all node processes.
//!
//! The parent-death signal fires when the spawning *thread* exits, so that thread must live as long as the
//! cluster. It is also the only one that may trace its children, which it does if clocks cannot be installed otherwise.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;

use anyhow::Context;
use ordeal_base::threads::Lock;
use ordeal_lab::clocks::Clocks;
use ordeal_lab::sandbox::command::Launch;

struct SpawnRequest {
    command: Command,
    clocks: Option<Arc<Clocks>>,
    reply: mpsc::Sender<anyhow::Result<Child>>,
}

/// Spawns processes that die with the harness.
#[derive(Debug)]
pub(super) struct Spawner {
    requests: Mutex<Option<mpsc::Sender<SpawnRequest>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Spawner {
    pub(super) fn new() -> anyhow::Result<Spawner> {
        let (requests, queue) = mpsc::channel::<SpawnRequest>();
        let thread = std::thread::Builder::new().name("spawner".to_owned()).spawn(move || {
            for SpawnRequest { mut command, clocks, reply } in queue {
                let _ = reply.send(match clocks {
                    Some(clocks) => clocks.spawn(&mut command),
                    None => command.spawn().map_err(anyhow::Error::from),
                });
            }
        });
        let thread = thread.context("start the spawner thread")?;
        Ok(Spawner { requests: Mutex::new(Some(requests)), thread: Mutex::new(Some(thread)) })
    }

    /// Spawns `command` in a new process group, with piped output.
    pub(super) fn start(
        &self,
        command: &Command,
        stdin: Stdio,
        launch: &Launch<'_>,
        clocks: Option<Arc<Clocks>>,
    ) -> anyhow::Result<Child> {
        let name = command.get_program().display().to_string();
        let (reply, child) = mpsc::channel();
        {
            let requests = self.requests.locked();
            let requests = requests.as_ref().context("the cluster is shut down")?;
            let launch = Launch { clocks: clocks.as_deref().map(Clocks::installation), ..*launch };
            let mut command = launch.wrap(command);
            // In its own group, a node does not receive the terminal's Ctrl-C.
            command.stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
            requests.send(SpawnRequest { command, clocks, reply }).context("the spawner thread has ended")?;
        }
        child.recv().context("the spawner thread has ended")?.with_context(|| format!("start {name}"))
    }

    /// Ends the thread, which kills its remaining children.
    pub(super) fn end(&self) {
        self.requests.locked().take();
        if let Some(thread) = self.thread.locked().take() {
            let _ = thread.join();
        }
    }
}
