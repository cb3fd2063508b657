//! Starts programs with replacement clocks.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, anyhow};
use nix::errno::Errno;
use nix::sys::prctl;
use nix::unistd::Pid;

use super::arch::{self, Patcher};
use super::{Page, Speed, follows_exec, install};
use crate::lab::sandbox::command::Launch;
use crate::lab::seccomp::{self, Answer, Handler, Listener, Notification, Rule, Server};

/// The clocks of a group of programs and of all their descendants. It must outlive them.
pub(crate) struct Clocks {
    supervisor: Arc<Supervisor>,
    /// Absent if only the first program of each process gets the clocks.
    server: Option<Server>,
}

/// How `lab-exec` gets the clocks into its program.
#[derive(Debug, Clone)]
pub(crate) enum Installation {
    /// It sends its calls to the server with this name.
    Supervised { socket: String, is_fast: bool },
    /// It opens this page, and stops before the program's first instruction.
    Traced(PathBuf),
}

struct Supervisor {
    page: Page,
    patcher: Patcher,
    /// The handler of the other calls that the filter reports.
    other: Option<Arc<dyn Handler>>,
    /// Why the first program that has kept the real clocks did so.
    failure: OnceLock<String>,
}

impl Clocks {
    /// Creates correct clocks. `other` gets the calls that are not about clocks.
    pub(crate) fn new(speed: Speed, other: Option<Arc<dyn Handler>>) -> anyhow::Result<Clocks> {
        Clocks::create(speed, other, speed.is_fast() || follows_exec())
    }

    pub(super) fn create(
        speed: Speed,
        other: Option<Arc<dyn Handler>>,
        is_supervised: bool,
    ) -> anyhow::Result<Clocks> {
        let (page, patcher) = (Page::with_speed(speed)?, Patcher::default());
        let supervisor = Arc::new(Supervisor { page, patcher, other, failure: OnceLock::new() });
        let server = is_supervised.then(|| Server::start(supervisor.clone()));
        Ok(Clocks { supervisor, server: server.transpose().context("listen for system calls")? })
    }

    pub(crate) fn page(&self) -> &Page {
        &self.supervisor.page
    }

    pub(crate) fn installation(&self) -> Installation {
        match &self.server {
            Some(server) => Installation::Supervised {
                socket: server.name.clone(),
                is_fast: self.page().speed().is_fast(),
            },
            None => Installation::Traced(self.page().path()),
        }
    }

    /// Spawns a `lab-exec` command that was given the [`installation`](Self::installation).
    pub(crate) fn spawn(&self, command: &mut Command) -> anyhow::Result<Child> {
        if self.server.is_some() { Ok(command.spawn()?) } else { spawn(command, self.page()) }
    }

    /// Returns a command that runs `command` on these clocks, which must be fast. It outlives the thread that spawns it.
    pub(crate) fn wrap(&self, command: &Command) -> Command {
        Launch { clocks: Some(self.installation()), outlives_thread: true, ..Launch::default() }.wrap(command)
    }

    /// Fails if a program has kept the real clocks.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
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
    pub(in crate::lab) fn arguments(&self) -> [OsString; 2] {
        match self {
            Installation::Supervised { socket, is_fast: true } => ["--fast-clocks".into(), socket.into()],
            Installation::Supervised { socket, .. } => ["--supervised-clocks".into(), socket.into()],
            Installation::Traced(page) => ["--clocks".into(), page.into()],
        }
    }
}

impl Handler for Supervisor {
    fn handle(&self, listener: &Arc<Listener>, call: Notification) {
        let thread = std::thread::Builder::new().name("clocks".to_owned());
        if Patcher::serves(&call) {
            // A tracer can detach only from a thread that has stopped, but its exit releases all of them.
            let serve = || self.patcher.serve(listener, &call, &self.page);
            let served = std::thread::scope(|scope| {
                thread.spawn_scoped(scope, serve)?.join().map_err(|_| anyhow!("the tracer has panicked"))?
            });
            if let Err(error) = served {
                self.failure.get_or_init(|| format!("{error:#}"));
            }
        } else if let Some(other) = self.other.clone() {
            // A disk may hold a sync for seconds.
            let listener = Arc::clone(listener);
            if thread.spawn(move || other.handle(&listener, call)).is_ok() {
                return;
            }
        }
        listener.answer(&call, Answer::Continue);
    }
}

/// Sends this process's calls about clocks, and those of `other` rules, to the server with this name.
pub(in crate::lab) fn attach(socket: &OsStr, is_fast: bool, other: Vec<Rule>) -> anyhow::Result<()> {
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
