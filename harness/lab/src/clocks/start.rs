//! Starts programs with replacement clocks.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::{Context, anyhow};
use nix::errno::Errno;
use nix::sys::prctl;
use nix::unistd::Pid;
use ordeal_base::threads::Lock;

use super::arch::{self, Patcher};
use super::{Page, Speed, follows_exec, install};
use crate::procfs::status_field;
use crate::sandbox::command::Launch;
use crate::seccomp::{self, Answer, Handler, Listener, Notification, Rule, Server};
use crate::tracer::Tracer;

/// The clocks of a group of programs and of all their descendants. It must outlive them.
pub struct Clocks {
    supervisor: Arc<Supervisor>,
    /// Absent if only the first program of each process gets the clocks.
    server: Option<Server>,
}

/// How `lab-exec` gets the clocks into its program.
#[derive(Debug, Clone)]
pub enum Installation {
    /// It sends its calls to the server with this name.
    Supervised { socket: String, is_fast: bool },
    /// It opens this page, and stops before the program's first instruction.
    Traced(PathBuf),
}

struct Supervisor {
    page: Page,
    patcher: Patcher,
    tracer: Arc<Tracer>,
    /// Why the first program that has kept the real clocks did so.
    failure: OnceLock<String>,
    /// The calls that wait, by process. A process has an entry for as long as a thread serves it.
    ///
    /// The calls of one process are served in turn, since a thread can have only one tracer. Processes do not wait for
    /// each other: serving a call is mostly waiting for its thread to get a processor, and the nodes' clocks run on.
    queues: Mutex<BTreeMap<u32, VecDeque<WaitingCall>>>,
}

struct WaitingCall {
    listener: Arc<Listener>,
    call: Notification,
}

/// Passes each call on without waiting, because a signal can make a call fail with `EINTR` until it has been received.
struct Dispatcher {
    supervisor: Arc<Supervisor>,
    other: Option<Arc<dyn Handler>>,
}

impl Clocks {
    /// Creates correct clocks. `other` gets the calls that are not about clocks.
    pub fn new(speed: Speed, other: Option<Arc<dyn Handler>>) -> anyhow::Result<Clocks> {
        Clocks::create(speed, other, speed.is_fast() || follows_exec())
    }

    pub(super) fn create(
        speed: Speed,
        other: Option<Arc<dyn Handler>>,
        is_supervised: bool,
    ) -> anyhow::Result<Clocks> {
        let supervisor = Arc::new(Supervisor {
            page: Page::with_speed(speed)?,
            patcher: Patcher::default(),
            tracer: Arc::default(),
            failure: OnceLock::new(),
            queues: Mutex::default(),
        });
        let mut server = None;
        if is_supervised {
            let dispatcher = Dispatcher { supervisor: Arc::clone(&supervisor), other };
            server = Some(Server::start(Arc::new(dispatcher)).context("listen for system calls")?);
        }
        Ok(Clocks { supervisor, server })
    }

    pub fn page(&self) -> &Page {
        &self.supervisor.page
    }

    pub fn tracer(&self) -> Arc<Tracer> {
        Arc::clone(&self.supervisor.tracer)
    }

    pub fn installation(&self) -> Installation {
        match &self.server {
            Some(server) => Installation::Supervised {
                socket: server.name.clone(),
                is_fast: self.page().speed().is_fast(),
            },
            None => Installation::Traced(self.page().path()),
        }
    }

    /// Spawns a `lab-exec` command that was given the [`installation`](Self::installation).
    pub fn spawn(&self, command: &mut Command) -> anyhow::Result<Child> {
        if self.server.is_some() { Ok(command.spawn()?) } else { spawn(command, self.page()) }
    }

    /// Returns a command that runs `command` on these clocks, which must be fast. It outlives the thread that spawns it.
    pub fn wrap(&self, command: &Command) -> Command {
        Launch { clocks: Some(self.installation()), outlives_thread: true, ..Launch::default() }.wrap(command)
    }

    /// Fails if a program has kept the real clocks.
    pub fn check(&self) -> anyhow::Result<()> {
        self.supervisor.failure.get().map_or(Ok(()), |failure| Err(anyhow!("{failure}")))
    }
}

impl std::fmt::Debug for Clocks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.installation().fmt(f)
    }
}

impl Installation {
    /// Returns the arguments of `lab-exec`.
    pub(crate) fn arguments(&self) -> [OsString; 2] {
        match self {
            Installation::Supervised { socket, is_fast: true } => ["--fast-clocks".into(), socket.into()],
            Installation::Supervised { socket, .. } => ["--supervised-clocks".into(), socket.into()],
            Installation::Traced(page) => ["--clocks".into(), page.into()],
        }
    }
}

impl Supervisor {
    /// Queues a call behind those of its process. Returns `false` if nothing will answer it.
    fn enqueue(self: &Arc<Self>, listener: Arc<Listener>, call: Notification) -> bool {
        // A thread without a status is gone, and so is its call.
        let Some(process) = status_field(call.thread, "Tgid").and_then(|id| id.parse().ok()) else {
            return false;
        };
        let mut queues = self.queues.locked();
        if !queues.contains_key(&process) {
            let supervisor = Arc::clone(self);
            if let Err(error) = thread().spawn(move || supervisor.serve_process(process)) {
                self.failure.get_or_init(|| format!("start a thread for the clocks: {error}"));
                return false;
            }
        }
        queues.entry(process).or_default().push_back(WaitingCall { listener, call });
        true
    }

    /// Serves the calls of a process until none waits.
    fn serve_process(&self, process: u32) {
        loop {
            let mut queues = self.queues.locked();
            let Some(waiting) = queues.get_mut(&process).and_then(VecDeque::pop_front) else {
                queues.remove(&process);
                return;
            };
            drop(queues);
            self.serve(&waiting.listener, &waiting.call);
        }
    }

    fn serve(&self, listener: &Listener, call: &Notification) {
        if let Err(error) = self.tracer.run(|| self.patcher.serve(listener, call, &self.page)) {
            self.failure.get_or_init(|| format!("{error:#}"));
        }
        listener.answer(call, Answer::Continue);
    }
}

impl Handler for Dispatcher {
    fn handle(&self, listener: &Arc<Listener>, call: Notification) {
        let own = Arc::clone(listener);
        let is_passed_on = match self.other.clone() {
            _ if Patcher::serves(&call) => self.supervisor.enqueue(own, call),
            // A disk may hold a sync for seconds.
            Some(other) => thread().spawn(move || other.handle(&own, call)).is_ok(),
            None => false,
        };
        if !is_passed_on {
            listener.answer(&call, Answer::Continue);
        }
    }
}

fn thread() -> std::thread::Builder {
    std::thread::Builder::new().name("clocks".to_owned())
}

/// Sends this process's calls about clocks, and those of `other` rules, to the server with this name.
pub(crate) fn attach(socket: &OsStr, is_fast: bool, other: Vec<Rule>) -> anyhow::Result<()> {
    let socket = seccomp::connect(socket).context("connect to the harness")?;
    let rules = [arch::rules(is_fast)?, other].concat();
    let listener = match Listener::install(&rules) {
        Err(Errno::EACCES) => prctl::set_no_new_privs().and_then(|()| Listener::install(&rules)),
        listener => listener,
    };
    listener.context("install a seccomp filter with a listener")?.send(&socket).context("pass on the filter")
}

/// Spawns a traced `lab-exec` command and installs `clocks` in its program. The program may die with the
/// calling thread.
///
/// # Errors
/// If the program cannot start or the clocks cannot be installed. It is then killed.
pub fn spawn(command: &mut Command, clocks: &Page) -> anyhow::Result<Child> {
    let mut child = command.spawn()?;
    let pid = Pid::from_raw(i32::try_from(child.id()).context("pid of the child")?);
    if let Err(error) = install(pid, clocks) {
        let _ = child.kill().and_then(|()| child.wait());
        return Err(error.context("install the replacement clocks"));
    }
    Ok(child)
}
