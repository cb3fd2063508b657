//! Watches the processes of one node and records whether their exit was expected or a crash.
//!
//! A node lives and dies as a unit: when one of the processes that the harness started exits, the rest are
//! killed. Only a fault can take one away and bring it back (`single`).

mod deaths;
mod descendants;
mod elsewhere;
mod excuse;
mod life;
mod single;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ExitStatus};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError, mpsc};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, bail, ensure};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use ordeal_base::text::quote_tail;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::router::{Router, Supervisor};
use ordeal_lab::tracer::{Tracer, has_exited};
use ordeal_system::System;

pub(super) use self::life::ExitAllowance;
use self::life::{Incarnation, Life};
use super::crash::Crash;
use super::log::{self, NodeLog};
use super::log_files::LogFiles;
use super::proof::{self, Threads};
use super::tree::ProcessTree;
use super::{NodeState, describe_state};
use crate::liveness::{Liveness, Observation};
use crate::observe::Hub;

/// How long to wait for a dead node's pipes to drain. Only a surviving child can hold them open.
const DRAIN_TIME_MAX: Duration = Duration::from_millis(500);
/// How often the wait for a ready line checks whether a fault is due.
const TRAP_INTERVAL: Duration = Duration::from_millis(2);
/// How often log files are read, which is the precision of their stamps.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(10);
/// How long a process may take to exit after a SIGKILL or after closing its stdout.
const END_TIME_MAX: Duration = Duration::from_secs(4);
/// How long a process may take to stop or continue. A thread finishes its disk write first.
const STOP_TIME_MAX: Duration = Duration::from_secs(2);
/// How long after a disk or resource fault the exit of an external system, or of a node that is starting, is still
/// attributed to the fault.
const ATTRIBUTION_WINDOW: Duration = Duration::from_secs(10);
/// The same in multiples of the first start, if that is longer.
const ATTRIBUTION_STARTS: u32 = 4;

/// The processes of a node, through all of its starts.
pub(super) struct Process {
    node: NodeId,
    system: Arc<dyn System>,
    hub: Arc<Hub>,
    /// Present for external systems. Other nodes are one process group.
    tree: Option<ProcessTree>,
    log: Mutex<NodeLog>,
    life: Mutex<Life>,
    changed: Condvar,
    /// Serializes actions on the node.
    action_lock: Mutex<()>,
    /// Present once its threads are stalled.
    tracer: OnceLock<Arc<Tracer>>,
}

/// The channels on which the threads that watch a node's processes report.
#[derive(Clone)]
struct Watchers {
    /// The lines of stdout.
    lines: mpsc::Sender<String>,
    /// Nothing is ever sent: it closes when all pipes have.
    open: mpsc::Sender<()>,
    /// The pid of a process that has exited.
    exited: mpsc::Sender<i32>,
}

impl Process {
    pub(super) fn new(
        node: NodeId,
        log: NodeLog,
        system: Arc<dyn System>,
        hub: Arc<Hub>,
        tree: Option<ProcessTree>,
    ) -> Arc<Process> {
        let life = Mutex::new(Life {
            state: NodeState::Down,
            generation: 0,
            crashes: Vec::new(),
            excused: Vec::new(),
            crashed_after: Vec::new(),
            exited_after: Duration::ZERO,
            corrupted: false,
            has_intact_files: false,
            attribution_window: ATTRIBUTION_WINDOW,
            next_allowance: None,
            current: Incarnation::default(),
        });
        Arc::new(Process {
            node,
            system,
            hub,
            tree,
            log: Mutex::new(log),
            life,
            changed: Condvar::new(),
            action_lock: Mutex::default(),
            tracer: OnceLock::new(),
        })
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// Keeps other actions away from the node.
    pub(super) fn lock_actions(&self) -> MutexGuard<'_, ()> {
        self.action_lock.locked()
    }

    pub(super) fn try_lock_actions(&self) -> Option<MutexGuard<'_, ()>> {
        match self.action_lock.try_lock() {
            Ok(guard) => Some(guard),
            Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Returns the tracer that stalls its threads. The first call takes it from `choose`.
    pub(super) fn tracer(&self, choose: impl FnOnce() -> Arc<Tracer>) -> Arc<Tracer> {
        Arc::clone(self.tracer.get_or_init(choose))
    }

    pub(super) fn crashes(&self) -> Vec<Crash> {
        self.life.locked().crashes.clone()
    }

    pub(super) fn excused_exits(&self) -> Vec<String> {
        self.life.locked().excused.clone()
    }

    pub(super) fn observe(&self) -> Observation {
        self.life.locked().observe()
    }

    pub(super) fn liveness(&self) -> Liveness {
        self.life.locked().liveness()
    }

    pub(super) fn state(&self) -> NodeState {
        self.life.locked().state.clone()
    }

    /// Returns the main pid, or an error unless the node is up.
    pub(super) fn running_pid(&self) -> anyhow::Result<i32> {
        match self.state() {
            NodeState::Up { pid } => Ok(pid),
            state => bail!("it is not running: {}", describe_state(&state)),
        }
    }

    /// Starts the node by consuming `spawns`, and returns the main pid and the lines of stdout. `on_end` runs
    /// when the node has exited, before its state changes. New lines in `files` count as its output.
    pub(super) fn start(
        self: &Arc<Self>,
        mut spawns: impl Iterator<Item = anyhow::Result<Child>>,
        may_refuse: bool,
        mut files: Option<LogFiles>,
        on_end: impl FnOnce() + Send + 'static,
    ) -> anyhow::Result<(i32, mpsc::Receiver<String>)> {
        let mut life = self.stopped_life()?;
        self.hub.started(self.node);
        files.iter_mut().for_each(LogFiles::skip_to_end);
        let ((lines, stdout), (open, drained), (exited, exits)) =
            (mpsc::channel(), mpsc::channel(), mpsc::channel());
        let (mut children, watchers) = (Vec::<Child>::new(), Watchers { lines, open, exited });
        let spawned = spawns.try_for_each(|child| {
            let index = children.len();
            children.push(child?);
            if index == 0 {
                let _ = self.log.locked().begin(&format!("{} starts as pid {}", self.node, children[0].id()));
            }
            self.watch(&mut children[index], &watchers)
        });
        if let Err(error) = spawned {
            children.iter_mut().for_each(|child| _ = child.kill().and_then(|()| child.wait()));
            self.hub.exited(self.node);
            return Err(error);
        }
        let roots: Vec<i32> = children.iter().map(|child| child.id().cast_signed()).collect();
        let pid = roots[0];
        life.begin(roots, may_refuse);
        (life.current.children, life.current.watchers) = (children, Some(watchers.clone()));
        let (this, (running, stopped)) = (Arc::clone(self), mpsc::channel());
        if let Some(files) = files {
            self.follow(files, stopped, watchers.open)?;
        }
        let (has_workers, workers_ended) = mpsc::channel();
        if self.tree.is_some() {
            self.watch_descendants(life.generation, workers_ended)?;
        }
        self.thread("reap", move || {
            let first = this.await_exit(&exits);
            drop((running, has_workers));
            let _ = drained.recv_timeout(DRAIN_TIME_MAX);
            on_end();
            this.reap(None, first);
        })?;
        Ok((pid, stdout))
    }

    /// Starts the node and hands it to a router, which reads its output and notices its exit.
    pub(super) fn start_routed(
        self: &Arc<Self>,
        spawn: impl FnOnce() -> anyhow::Result<Child>,
        router: &Router,
    ) -> anyhow::Result<()> {
        let (mut life, child) = (self.stopped_life()?, spawn()?);
        let _ = self.log.locked().begin(&format!("{} starts as pid {}", self.node, child.id()));
        life.begin(vec![child.id().cast_signed()], false);
        self.hub.started(self.node);
        router.attach(self.node, child, Arc::<Process>::clone(self));
        Ok(())
    }

    /// Waits for the node's ready line and returns its address, or `None` if a fault is due first. A node that
    /// hangs is killed and has crashed.
    pub(super) fn await_ready_line(
        &self,
        stdout: &mpsc::Receiver<String>,
        timeout: Duration,
    ) -> anyhow::Result<Option<SocketAddr>> {
        let deadline = Instant::now() + timeout;
        let ended = loop {
            if self.hub.interrupts_start(self.node) {
                self.hub.await_answer(self.node);
                return Ok(None);
            }
            match stdout.recv_timeout(TRAP_INTERVAL) {
                _ if Instant::now() >= deadline => break None,
                Ok(line) => {
                    if let Some(address) = self.system.ready(&line) {
                        self.life.locked().current.may_refuse = false;
                        return Ok(Some(address));
                    }
                }
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => break self.wait_for_end(END_TIME_MAX),
            }
        };
        if let Some(status) = ended {
            bail!("it exited during start-up: {}{}", describe(status), self.last_error());
        }
        let _ = self.end(Signal::SIGKILL, END_TIME_MAX);
        let cause = format!("killed, because it was not ready within {timeout:?}");
        {
            let mut life = self.life.locked();
            life.current.hung = true;
            life.crash(self.node, &cause);
        }
        bail!("{cause}{}", self.last_error())
    }

    /// Signals all processes of the node and returns the main pid.
    pub(super) fn signal(&self, signal: Signal) -> anyhow::Result<i32> {
        let pid = self.signal_locked(&mut self.life.locked(), signal)?;
        if signal == Signal::SIGSTOP {
            self.interrupt_tracer();
        }
        Ok(pid)
    }

    /// Sends a signal that should end the node, and waits for the exit.
    pub(super) fn end(&self, signal: Signal, timeout: Duration) -> Option<ExitStatus> {
        let mut life = self.life.locked();
        // An external system's shutdown that has to be forced is still a shutdown.
        if self.tree.is_none() || life.current.requested_signal.is_none() {
            life.current.requested_signal = Some(signal);
            self.log.locked().mark_stop();
        }
        if self.signal_locked(&mut life, signal).is_err() {
            return life.current.ended;
        }
        self.ended(life, timeout)
    }

    /// Sends each process that the harness started its stop signal, and returns the main pid if the node was running.
    /// As with `docker stop`, they must pass it on to their children themselves.
    pub(super) fn request_stop(&self, signals: &[Signal]) -> Option<i32> {
        let mut life = self.life.locked();
        let NodeState::Up { pid } = life.state else { return None };
        life.current.requested_signal = Some(Signal::SIGTERM);
        self.log.locked().mark_stop();
        for (index, &root) in life.current.roots.iter().enumerate() {
            // It may have just exited.
            let _ = kill(Pid::from_raw(root), signals.get(index).copied().unwrap_or(Signal::SIGTERM));
        }
        Some(pid)
    }

    pub(super) fn wait_for_end(&self, timeout: Duration) -> Option<ExitStatus> {
        self.ended(self.life.locked(), timeout)
    }

    /// Waits for this long, and fails if a node that is starting has exited by then.
    pub(super) fn check_alive(&self, time: Duration) -> anyhow::Result<()> {
        let Some(status) = self.wait_for_end(time) else { return Ok(()) };
        bail!("it exited during start-up: {}{}", describe(status), self.log_tail())
    }

    /// Returns all processes of the node.
    pub(super) fn pids(&self) -> BTreeSet<i32> {
        let roots = self.life.locked().current.roots.clone();
        self.tree.as_ref().map_or_else(|| roots.iter().copied().collect(), |tree| tree.members(&roots))
    }

    /// Like [`pids`](Self::pids), but without the descendants of other children of the harness.
    pub(super) fn own_pids(&self) -> BTreeSet<i32> {
        let roots = self.life.locked().current.roots.clone();
        let harness = std::process::id().cast_signed();
        let is_own = |pid: &i32| {
            let mut ancestors = std::iter::successors(Some(*pid), |&pid| proof::parent(pid));
            !roots.is_empty() && ancestors.find(|it| roots.contains(it) || *it == harness) != Some(harness)
        };
        self.pids().into_iter().filter(is_own).collect()
    }

    /// Waits until every thread has obeyed a SIGSTOP, and describes the evidence.
    pub(super) fn verify_stopped(&self) -> anyhow::Result<String> {
        self.await_tracer();
        self.await_threads(Signal::SIGSTOP, Threads::are_paused).map(|threads| threads.to_string())
    }

    /// Waits until every thread has obeyed a SIGCONT, and describes the evidence.
    pub(super) fn verify_running(&self) -> anyhow::Result<String> {
        match self.await_threads(Signal::SIGCONT, |threads| threads.stopped == 0) {
            Ok(Threads { all, .. }) => Ok(format!("none of {all} threads is in state T")),
            Err(_) if proof::threads(self.pids()).is_none() => Ok("it continued and exited".to_owned()),
            Err(error) => Err(error),
        }
    }

    /// Allows the node to exit.
    pub(super) fn allow_exit(&self, allowance: ExitAllowance) {
        self.life.locked().current.allowances.insert(allowance);
    }

    /// Withdraws an allowance. An exit that is earlier, or under way, stays allowed.
    pub(super) fn withdraw_allowance(&self, allowance: ExitAllowance) {
        // A start that has failed may not have ended yet.
        let may_exit_late = self.tree.is_some() || self.hub.is_starting(self.node);
        let mut life = self.life.locked();
        if !life.current.allowances.remove(&allowance) {
            return;
        }
        life.current.withdrawn.insert(allowance, Instant::now());
        if may_exit_late {
            life.current.allowed_until = Some(Instant::now() + life.attribution_window);
        }
    }

    /// Withdraws [`ExitAllowance::Restarts`], with no time of grace.
    pub(super) fn expect_to_stay(&self) {
        self.life.locked().current.allowances.remove(&ExitAllowance::Restarts);
    }

    /// A server that starts slowly also shuts down slowly.
    pub(super) fn scale_attribution(&self, start_time: Duration) {
        self.life.locked().attribution_window = ATTRIBUTION_WINDOW.max(ATTRIBUTION_STARTS * start_time);
    }

    /// Keeps attributing an exit to a fault that has just ended, if there is one.
    pub(super) fn extend_attribution(&self) {
        let (mut life, now) = (self.life.locked(), Instant::now());
        if life.current.allowed_until.is_some_and(|until| now < until) {
            life.current.allowed_until = life.current.allowed_until.max(Some(now + ATTRIBUTION_WINDOW));
        }
    }

    /// Allows the node to exit from the moment that it is next started.
    pub(super) fn allow_exit_after_next_start(&self, allowance: ExitAllowance) {
        self.life.locked().next_allowance = Some(allowance);
    }

    pub(super) fn note_serving(&self) {
        self.life.locked().current.serving_since = Some(SystemTime::now());
    }

    /// Returns when its latest start began to listen, if it did.
    pub(super) fn serving_since(&self) -> Option<SystemTime> {
        self.life.locked().current.serving_since
    }

    pub(super) fn set_corrupted(&self, corrupted: bool) {
        self.life.locked().corrupted = corrupted;
    }

    pub(super) fn set_intact_files(&self, are_intact: bool) {
        self.life.locked().has_intact_files = are_intact;
    }

    pub(super) fn is_corrupted(&self) -> bool {
        self.life.locked().corrupted
    }

    /// Returns whether an injected fault allows the node to exit now.
    pub(super) fn is_exit_allowed(&self) -> bool {
        self.life.locked().is_exit_allowed()
    }

    pub(super) fn set_paused(&self, paused: bool) {
        let mut life = self.life.locked();
        if let NodeState::Up { pid } | NodeState::Paused { pid } = life.state {
            life.state = if paused { NodeState::Paused { pid } } else { NodeState::Up { pid } };
        }
    }

    /// Returns the node's output since its last start.
    pub(super) fn output(&self) -> String {
        self.log.locked().since_start()
    }

    /// Returns the end of the node's output, to be appended to an error message. A headline shows only the last
    /// line, so that sums up a stack trace.
    pub(super) fn log_tail(&self) -> String {
        quote_tail(&self.last_lines().join("\n"))
    }

    /// Like `log_tail`, but shorter: the summary of a stack trace, or the lines from the last `error:` on.
    fn last_error(&self) -> String {
        if let Some(trace) = self.log.locked().trace() {
            return quote_tail(&trace);
        }
        let lines = self.log.locked().tail();
        let error = lines.iter().rposition(|line| line.starts_with("error:"));
        quote_tail(&lines[error.unwrap_or(lines.len().saturating_sub(3))..].join("\n"))
    }

    /// Holding the lock keeps the processes from being reaped, and thus their pids from being reused.
    fn signal_locked(&self, life: &mut Life, signal: Signal) -> anyhow::Result<i32> {
        let pid = match &life.state {
            NodeState::Up { pid } | NodeState::Paused { pid } => *pid,
            NodeState::Down => bail!("{} is down", self.node),
            NodeState::Crashed { how: cause, .. } => bail!("{} has crashed: {cause}", self.node),
        };
        // On SIGTERM, a server shuts its children down itself.
        if let Some(tree) = self.tree.as_ref().filter(|_| signal != Signal::SIGTERM) {
            let signalled = tree.signal(&life.current.roots, signal);
            if signal == Signal::SIGKILL {
                life.current.killed.extend(signalled);
            }
            return Ok(pid);
        }
        for &root in &life.current.roots {
            match killpg(Pid::from_raw(root), signal) {
                // The process has just exited.
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => return Err(error).with_context(|| format!("send {signal} to pid {root}")),
            }
        }
        Ok(pid)
    }

    /// A thread that the tracer holds would not notice a SIGSTOP.
    fn interrupt_tracer(&self) {
        self.tracer.get().into_iter().for_each(|tracer| tracer.interrupt());
    }

    /// Removing breakpoints takes time, which must not count against the node.
    fn await_tracer(&self) {
        self.tracer.get().into_iter().for_each(|tracer| tracer.await_release());
    }

    fn await_threads(&self, signal: Signal, is_done: fn(Threads) -> bool) -> anyhow::Result<Threads> {
        let poll = || {
            let threads = proof::threads(self.pids());
            if self.tree.is_some() && !threads.is_none_or(is_done) {
                // A child that was being forked has missed the signal.
                let _ = self.signal(signal);
            }
            threads
        };
        let (threads, done) = proof::until(STOP_TIME_MAX, poll, |threads| threads.is_none_or(is_done));
        let threads = threads.context("it has exited")?;
        ensure!(done, "after {signal}, {threads}");
        Ok(threads)
    }

    fn ended(&self, life: MutexGuard<'_, Life>, timeout: Duration) -> Option<ExitStatus> {
        let generation = life.generation;
        let running = |life: &mut Life| life.generation == generation && life.current.ended.is_none();
        let (life, _) =
            self.changed.wait_timeout_while(life, timeout, running).unwrap_or_else(PoisonError::into_inner);
        life.current.ended
    }

    /// Copies the output of a new process, and reports its exit without reaping it.
    fn watch(self: &Arc<Self>, child: &mut Child, watchers: &Watchers) -> anyhow::Result<()> {
        let (pid, Watchers { lines, open, exited }) =
            (Pid::from_raw(child.id().cast_signed()), watchers.clone());
        self.copy(child.stdout.take().context("stdout is not piped")?, open.clone(), Some(lines))?;
        self.copy(child.stderr.take().context("stderr is not piped")?, open, None)?;
        self.thread("wait", move || {
            while !has_exited(pid.as_raw(), true) {
                std::thread::sleep(TRAP_INTERVAL);
            }
            let _ = exited.send(pid.as_raw());
        })
    }

    /// Copies a pipe to the log, and to `lines`, in the background. Drops `open` at the end of the pipe.
    fn copy(
        self: &Arc<Self>,
        pipe: impl Read + Send + 'static,
        open: mpsc::Sender<()>,
        lines: Option<mpsc::Sender<String>>,
    ) -> anyhow::Result<()> {
        let this = Arc::clone(self);
        self.thread("log", move || {
            let mut pipe = BufReader::new(pipe);
            let mut line = Vec::new();
            while pipe
                .by_ref()
                .take(log::LINE_BYTES_MAX as u64)
                .read_until(b'\n', &mut line)
                .is_ok_and(|count| count > 0)
            {
                this.take_line(&line);
                if let Some(lines) = &lines {
                    // The receiver is dropped once the node is ready.
                    let _ = lines.send(String::from_utf8_lossy(&line).trim_end().to_owned());
                }
                line.clear();
            }
            drop(open);
        })
    }

    /// Copies new lines of log files to the log, until `stopped` closes. Then it drops `open`.
    fn follow(
        self: &Arc<Self>,
        mut files: LogFiles,
        stopped: mpsc::Receiver<()>,
        open: mpsc::Sender<()>,
    ) -> anyhow::Result<()> {
        let this = Arc::clone(self);
        self.thread("follow", move || {
            while stopped.recv_timeout(FOLLOW_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                files.poll(false, |line| this.take_line(line));
            }
            files.poll(true, |line| this.take_line(line));
            drop(open);
        })
    }

    pub(super) fn take_line(&self, line: &[u8]) {
        self.store_line(line);
        self.check_crash_patterns(String::from_utf8_lossy(line).trim_end());
    }

    pub(super) fn store_line(&self, line: &[u8]) {
        // Keep reading even if the log cannot be written, or the node would block.
        let _ = self.log.locked().add(line);
        // An observation could not be masked afterwards.
        if !self.system.bootstrap().awaits_captures() {
            self.hub.log(self.node, String::from_utf8_lossy(line).trim_end());
        }
    }

    /// Returns the end of the node's output, and then the summary of its stack trace.
    fn last_lines(&self) -> Vec<String> {
        let log = self.log.locked();
        let mut lines = log.tail();
        lines.extend(log.trace());
        lines
    }

    /// Waits until one process exits, kills the others, and returns the index of the first.
    fn await_exit(&self, exits: &mpsc::Receiver<i32>) -> usize {
        let first = exits.iter().find_map(|pid| {
            let current = &mut self.life.locked().current;
            let is_awaited = |root: &i32| *root == pid && !current.ignored_exits.contains(root);
            let index = current.roots.iter().position(is_awaited)?;
            current.watchers = None;
            Some(index)
        });
        let first = first.unwrap_or(0);
        let Some(tree) = &self.tree else { return first };
        if self.life.locked().current.requested_signal == Some(Signal::SIGTERM) {
            exits.iter().for_each(drop);
        }
        let (roots, killed) = {
            let current = &self.life.locked().current;
            (current.roots.clone(), current.killed.clone())
        };
        tree.destroy(&roots, killed, END_TIME_MAX);
        first
    }

    /// Writes a marker line into the log. `event` follows the node's name.
    pub(super) fn note(&self, event: &str) {
        let _ = self.log.locked().note(&format!("{} {event}", self.node));
    }

    pub(super) fn thread(&self, role: &str, work: impl FnOnce() + Send + 'static) -> anyhow::Result<()> {
        std::thread::Builder::new().name(format!("{role} {}", self.node)).spawn(work)?;
        Ok(())
    }

    fn stopped_life(&self) -> anyhow::Result<MutexGuard<'_, Life>> {
        let life = self.life.locked();
        if let NodeState::Up { pid } | NodeState::Paused { pid } = life.state {
            bail!("it runs already, as pid {pid}");
        }
        Ok(life)
    }
}

impl Supervisor for Process {
    fn stderr(&self, lines: &[u8]) {
        // A log that cannot be written must not block the node.
        let _ = self.log.locked().add(lines);
        String::from_utf8_lossy(lines).lines().for_each(|line| self.hub.log(self.node, line));
    }

    fn exited(self: Arc<Self>, child: Child) {
        self.reap(Some(child), 0);
    }
}

/// Describes an exit code or signal.
pub(super) fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => {
            let name = Signal::try_from(signal).map(Signal::as_str).unwrap_or("unknown");
            format!("signal {signal} ({name})")
        }
        (None, None) => status.to_string(),
    }
}
