//! The one thread that starts processes. A process with a parent death signal dies with the *thread* that started it,
//! so that thread must live as long as the cluster. It is also the only one that may trace them, which it does once: to give a node clocks
//! of its own before it begins.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::JoinHandle;

use anyhow::Context;

use crate::lab::clocks::{self, Page};
use crate::lab::sandbox::exec::Launch;

struct Order {
    command: Command,
    clocks: Option<Arc<Page>>,
    answer: mpsc::Sender<anyhow::Result<Child>>,
}

/// Starts processes that end with the harness, however the harness ends.
#[derive(Debug)]
pub(super) struct Spawner {
    orders: Mutex<Option<mpsc::Sender<Order>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Spawner {
    pub(super) fn new() -> anyhow::Result<Spawner> {
        let (orders, queue) = mpsc::channel::<Order>();
        let thread = std::thread::Builder::new().name("spawner".to_owned()).spawn(move || {
            for Order { mut command, clocks, answer } in queue {
                // Who ordered waits for the answer.
                let _ = answer.send(match clocks {
                    Some(clocks) => clocks::spawn(&mut command, &clocks),
                    None => command.spawn().map_err(anyhow::Error::from),
                });
            }
        });
        let thread = thread.context("start the spawner thread")?;
        Ok(Spawner { orders: Mutex::new(Some(orders)), thread: Mutex::new(Some(thread)) })
    }

    /// Starts the command in this network namespace, in a process group of its own, with its output piped, and with these clocks if
    /// there are any.
    pub(super) fn start(
        &self,
        command: &Command,
        namespace: Option<&Path>,
        non_root: bool,
        clocks: Option<Arc<Page>>,
    ) -> anyhow::Result<Child> {
        let name = command.get_program().display().to_string();
        let (answer, child) = mpsc::channel();
        {
            let orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner);
            let orders = orders.as_ref().context("the cluster is shut down")?;
            let launch = Launch { namespace, non_root, clocks: clocks.as_deref().map(Page::path) };
            let mut command = launch.wrap(command);
            // In its own group, a node does not receive the terminal's Ctrl-C.
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
            orders.send(Order { command, clocks, answer }).context("the spawner thread has ended")?;
        }
        child.recv().context("the spawner thread has ended")?.with_context(|| format!("start {name}"))
    }

    /// Ends the thread, and with it whatever it started that still runs.
    pub(super) fn end(&self) {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take() {
            let _ = thread.join();
        }
    }
}
