//! The one owner of a node's start, in the role of a service manager.
//!
//! A node shows in one of three ways that it has started: it prints a line, it passes the system's probes, or it
//! answers Maelstrom's `init`. For a system that declares files, steps and probes, the order is:
//!
//! ```text
//!   new cluster   files, init steps ─▶ mount disks ─▶ spawn ─▶ all ready ─▶ setup steps ─▶ first write ─▶ sync disks
//!   in order      files ─▶ mount disks ─▶ for each node in turn: init steps, spawn ─▶ all ready ─▶ …
//!   restart       remove lock files ─▶ spawn ─▶ a port is open
//!   rejoin        empty the directory ─▶ files, init steps ─▶ spawn ─▶ ready ─▶ sync its disk
//! ```
//!
//! Readiness may need a quorum, or match only a first start, so only the start of the whole cluster waits for it.
//! Before the clients start, it also waits for the nodes that may retry their start to `settle`.
//! A restart may wait for peers too. The recovery check gives it the whole start timeout once they are back.
//!
//! `policy` decides, without I/O, which exits are allowed and which nodes start again. `boot` orders the first starts of
//! a system file, and `failures` has the methods for nodes that have failed. A node's [`Start`] holds all that is known
//! of its starts. Only `markers` stores anything.

mod after_start;
mod boot;
mod failed_start;
mod failures;
pub(crate) mod markers;
mod policy;
mod ports;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use nix::sys::signal::Signal;
use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::Speed;
use ordeal_lab::{LabKind, directory};
use ordeal_output::waits::Waits;
use ordeal_system::file::write_all;
use ordeal_system::running::NodeAction;
use ordeal_system::{MaelstromSystem, Readiness};

use self::after_start::AfterStart;
use self::boot::Boot;
pub(crate) use self::boot::BootOutcome;
pub use self::failed_start::FailedStart;
use self::policy::{BootExit, Command, Event, Policy, Rules, StartProgress};
use crate::attached::Attached;
use crate::environment::{Environment, Purpose};
use crate::launcher::Launcher;
use crate::liveness::{Liveness, Observation};
use crate::observe::Phase;
use crate::per_node::PerNode;
use crate::process::{ExitAllowance, Process, describe};
use crate::processes::{KILL_TIME_MAX, at_once};
use crate::{NodeDisks, NodeState, Processes, Verification, describe_state};

/// Faults continue after twice the first start's time, within these bounds, even if a restarted node has no port open.
const LISTEN_TIME_BOUNDS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));
const LISTEN_INTERVAL: Duration = Duration::from_millis(10);
const READY_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before a start that has failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The time, on the node's clock, that it gets to stop unless a system file says otherwise. It is Docker's default.
const GRACE_DEFAULT: Duration = Duration::from_secs(10);
/// A higher speed does not shorten the grace period below this, because a shutdown is also work.
const GRACE_FLOOR: Duration = Duration::from_secs(2);
/// A node that needs a quorum may never be ready while other faults last.
const IMPAIRED_START_TIME_MIN: Duration = Duration::from_secs(5);

/// Starts the nodes, stops them gracefully, and restarts or gives up on those that fail.
pub struct Supervisor {
    env: Arc<Environment>,
    processes: Arc<Processes>,
    disks: Arc<NodeDisks>,
    launcher: Arc<Launcher>,
    /// How long a node may take to print its ready line.
    ready_line_timeout: Duration,
    waits: Waits,
    stage: Mutex<Stage>,
    /// Present once the whole cluster has started.
    booted: OnceLock<Booted>,
    starts: PerNode<Start>,
    /// The nodes of which a graceful stop has ended in SIGKILL.
    outlasted_grace: Mutex<BTreeSet<NodeId>>,
}

/// How far the cluster of a system file has come, in this process or in an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Its nodes start with their bootstrap commands, and its jobs and setup steps have yet to succeed.
    New,
    SetUp,
}

struct Booted {
    /// How long the first start of a node took.
    start_time: Duration,
    outcome: BootOutcome,
}

/// Whether a node belongs to a cluster whose members are replaced with new files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Member,
    /// Its removal has been requested, and may have happened.
    Leaving,
    Removed,
}

/// The state of one node's starts.
struct Start {
    standing: Mutex<Standing>,
    /// Whether its init steps have succeeded.
    is_initialized: Mutex<bool>,
    policy: Mutex<Policy>,
    after_start: AfterStart,
    /// The time of each start.
    times_ns: Mutex<Vec<u64>>,
}

impl Supervisor {
    /// Returns what shows the user what a start waits for.
    pub fn waits(&self) -> &Waits {
        &self.waits
    }

    /// Returns how long the first start of a node took.
    pub fn start_time(&self) -> Duration {
        self.booted.get().map_or(Duration::ZERO, |booted| booted.start_time)
    }

    /// Returns why an existing local cluster did not serve at its start, if it did not.
    #[must_use]
    pub fn start_problem(&self) -> Option<&str> {
        self.booted.get()?.outcome.problem()
    }

    /// Returns the roles that inherit the port named `client`, and that did not open it.
    pub fn roles_without_client_port(&self) -> Vec<String> {
        self.booted.get().map(|booted| booted.outcome.closed_roles().to_vec()).unwrap_or_default()
    }

    /// Returns how long a restarted node may take to become ready.
    #[must_use]
    pub fn ready_timeout(&self, has_faults: bool) -> Duration {
        let impaired = (2 * self.start_time()).max(IMPAIRED_START_TIME_MIN);
        if has_faults { impaired } else { self.env.capabilities.start_timeout }
    }

    /// Returns the time of a node's first start after `since_ns`.
    #[must_use]
    pub fn born_since(&self, node: NodeId, since_ns: u64) -> Option<u64> {
        self.starts.find(node)?.times_ns.locked().iter().copied().find(|&at_ns| at_ns > since_ns)
    }

    /// Returns the time since any node was last started.
    pub fn since_last_start(&self) -> Duration {
        let last = |start: &Arc<Start>| start.times_ns.locked().last().copied();
        let last_ns = self.starts.all().values().filter_map(last).max();
        Duration::from_nanos(last_ns.map_or(0, |last_ns| self.env.now_ns().saturating_sub(last_ns)))
    }

    /// Returns whether a running node accepts connections, or shows in another way that it has started.
    pub fn is_listening(&self, node: NodeId) -> bool {
        // The start of any other node has waited for that.
        let Some(readiness) = self.env.system.readiness() else { return true };
        match self.ask(node, Policy::start_progress) {
            StartProgress::Started => true,
            StartProgress::Starting => false,
            StartProgress::AskPorts => {
                let accepts =
                    self.env.address(node).is_some_and(|address| readiness.is_listening(node, address.ip()));
                if accepts {
                    self.report(node, Event::Listening);
                }
                accepts
            }
        }
    }

    /// Runs a node's readiness probe once, if it has one.
    pub fn check_ready(&self, node: NodeId) -> anyhow::Result<()> {
        let Some(readiness) = self.env.system.readiness() else { return Ok(()) };
        readiness.check_ready(node, &|| self.processes.output(node))
    }

    /// Returns why a running node is not ready, if it is not.
    #[must_use]
    pub fn unready_reason(&self, node: NodeId) -> Option<String> {
        if !self.is_listening(node) {
            return Some("it has no port open".to_owned());
        }
        self.check_ready(node).err().map(|error| format!("{error:#}"))
    }

    /// Fails if a node of a starting cluster has exited, unless it may be started again or left out.
    pub fn check_boot(&self) -> anyhow::Result<()> {
        for (node, process) in self.processes.all() {
            let Err(error) = process.check_alive(Duration::ZERO) else { continue };
            let has_finished = process.wait_for_end(Duration::ZERO).is_some_and(|status| status.success());
            let may_start_partly = self.may_start_partly();
            match self.ask(node, |policy, seen| policy.boot_exit(seen, has_finished, may_start_partly)) {
                BootExit::Respawn => {
                    std::thread::sleep(RETRY_PAUSE);
                    self.spawn(node, false)?;
                    continue;
                }
                BootExit::LeaveOut => continue,
                BootExit::FailBoot => {}
            }
            let hint = match has_finished && self.env.capabilities.roles.len() > 1 {
                _ if self.env.purpose == Purpose::ExistingLocal && !has_finished => {
                    "it has run before, so its files may need repair"
                }
                true => "if it is meant to finish, set `once` for its role",
                false => "check the [[process]] commands, which must stay in the foreground",
            };
            bail!(
                "start {}: {error}\nhint: {hint}; the log is {}",
                self.env.system.label(node),
                self.env.log_file(node).display()
            );
        }
        Ok(())
    }

    /// Waits until the nodes of a starting cluster have settled, and starts those again that exit meanwhile. It fails if
    /// one still exits after the start timeout. Call it just before the clients start.
    pub fn await_settling(&self, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        let mut nodes = self.processes.nodes();
        nodes.retain(|&node| self.starts.known(node).policy.locked().is_settling());
        let wait = self.waits.begin("the nodes to stay up");
        while let Some(&node) = nodes.iter().find(|&&node| !self.has_settled(node) && !give_up()) {
            wait.set(&format!("{} to stay up", self.env.system.label(node)));
            self.check_boot()?;
            std::thread::sleep(READY_INTERVAL);
        }
        for node in nodes {
            self.report(node, Event::Settled);
        }
        Ok(())
    }

    /// Undoes [`Processes::halt_process`], unless the whole node has exited since.
    pub fn restore_process(&self, node: NodeId) -> anyhow::Result<()> {
        let process = self.processes.get(node)?;
        let _guard = process.lock_actions();
        let mut is_main_new = false;
        process.restore_one(|index| {
            is_main_new = index == 0;
            let commands = self.launcher.processes(node, false)?;
            self.launcher.spawn(node, commands.get(index).context("the node has no such process")?)
        })?;
        if is_main_new {
            self.starts.known(node).after_start.begin(&self.env.system, &process)?;
        }
        Ok(())
    }

    /// Starts a node that has been added again, with new files. Returns the evidence.
    pub(crate) fn rejoin(&self, node: NodeId) -> anyhow::Result<String> {
        let process = self.processes.get(node)?;
        self.launcher.mark_joining(node);
        process.set_corrupted(false);
        let provisioning = self.env.system.provisioning().context("its nodes cannot start anew")?;
        let place = self.launcher.place(node);
        // Only a child process may write to a simulated disk.
        let files = tempfile::tempdir_in(&self.env.dir)?;
        provisioning.write_files(&place, files.path())?;
        self.change_files(node, |dir| directory::overwrite(files.path(), dir))?;
        self.launcher.unmount_root(node);
        self.launcher.mount_root(node)?;
        // These steps are the system's own, and may need the other nodes.
        provisioning.initialize(&place).map_err(FailedStart::mark)?;
        if self.env.purpose != Purpose::Test {
            provisioning.save_node_values(&place)?;
        }
        self.write_late_files(node)?;
        let (pid, _) = self.spawn(node, false)?;
        let deadline = Instant::now() + self.env.capabilities.start_timeout;
        let mut proof = format!("pid {pid} started empty and is ready");
        while let Err(error) = self.check_ready(node) {
            process.check_alive(READY_INTERVAL).map_err(FailedStart::mark)?;
            if self.env.hub.holds_turn(node) {
                proof = format!("pid {pid} started empty, and was still joining when a trigger fired");
                break;
            }
            if Instant::now() >= deadline {
                let tail = process.log_tail();
                return Err(FailedStart::mark(anyhow!("it did not become ready: {error:#}{tail}")));
            }
        }
        if let Some(disk) = self.disks.find(node) {
            disk.sync_all();
        }
        Ok(proof)
    }

    /// Sends a node its stop signals, and SIGKILL after its grace period, which is shorter at a higher `speed`. Returns
    /// the evidence, or `None` if it was not running.
    pub fn stop_gracefully(&self, node: NodeId, speed: Speed) -> anyhow::Result<Option<String>> {
        let process = self.processes.get(node)?;
        let _guard = process.lock_actions();
        let signals = self.env.system.hosting().stop_signals(&self.launcher.place(node))?;
        let grace = self.env.settings(node).stop_grace_period.unwrap_or(GRACE_DEFAULT);
        let since = Instant::now();
        let Some(pid) = process.request_stop(&signals) else { return Ok(None) };
        // A shutdown has to write.
        self.disks.unblock(node);
        let grace = speed.shorten(grace, GRACE_FLOOR);
        if let Some(status) = process.wait_for_end(grace) {
            let took = since.elapsed();
            let status = describe(status);
            return Ok(Some(format!("pid {pid} exited {took:.1?} after its stop signal ({status})")));
        }
        self.outlasted_grace.locked().insert(node);
        let status = process.end(Signal::SIGKILL, KILL_TIME_MAX);
        status.with_context(|| format!("pid {pid} did not end within {KILL_TIME_MAX:?} of SIGKILL"))?;
        Ok(Some(format!("pid {pid} still ran {grace:.1?} after its stop signal, and was killed")))
    }

    /// Returns whether a stop of a node has ended in SIGKILL.
    pub fn has_outlasted_grace(&self, node: NodeId) -> bool {
        self.outlasted_grace.locked().contains(&node)
    }

    pub(crate) fn new(
        env: Arc<Environment>,
        processes: Arc<Processes>,
        disks: Arc<NodeDisks>,
        launcher: Arc<Launcher>,
        ready_line_timeout: Duration,
        waits: Waits,
    ) -> Supervisor {
        let stage = if markers::is_set_up(&env.dir) { Stage::SetUp } else { Stage::New };
        Supervisor {
            env,
            processes,
            disks,
            launcher,
            ready_line_timeout,
            waits,
            stage: Mutex::new(stage),
            booted: OnceLock::new(),
            starts: PerNode::new(),
            outlasted_grace: Mutex::default(),
        }
    }

    pub(crate) fn add(&self, node: NodeId) {
        let settings = self.env.settings(node);
        let rules = Rules {
            exits: settings.tolerated_exits,
            has_ports: !settings.ports.is_empty(),
            start_timeout: self.env.capabilities.start_timeout,
            repairs_damage: self.env.capabilities.repairs_damage,
            is_spare: self.env.is_spare(node),
        };
        let start = Start {
            standing: Mutex::new(Standing::Member),
            is_initialized: Mutex::new(markers::is_initialized(&self.env.dir, node)),
            policy: Mutex::new(Policy::new(rules)),
            after_start: AfterStart::default(),
            times_ns: Mutex::default(),
        };
        self.starts.insert(node, start);
    }

    pub(crate) fn remove(&self, node: NodeId) {
        self.starts.remove(node);
        self.outlasted_grace.locked().remove(&node);
    }

    pub(crate) fn set_stage(&self, stage: Stage) -> std::io::Result<()> {
        markers::store_set_up(&self.env.dir, stage == Stage::SetUp)?;
        *self.stage.locked() = stage;
        Ok(())
    }

    /// Fills the data directories, if the system has files for them. The disks are not mounted yet.
    pub(crate) fn prepare(&self, speed: Speed) -> anyhow::Result<()> {
        let Some(provisioning) = self.env.system.provisioning() else { return Ok(()) };
        provisioning.prepare(speed)?;
        for node in self.processes.nodes() {
            let place = self.launcher.place(node);
            let context = || format!("prepare {}", self.env.system.label(node));
            provisioning.attach(&place, &self.env.dir, self.env.lab.namespace(node))?;
            if !self.is_initialized(node) {
                provisioning.write_files(&place, &place.dir).with_context(context)?;
            }
            provisioning.renew_files(&place).with_context(context)?;
            if !provisioning.initializes_late(node) {
                self.initialize_once(node)?;
            }
        }
        if self.is_new() {
            boot::prepare_jobs(&*self.env.system, provisioning)?;
        }
        Ok(())
    }

    /// Runs the steps that a new node needs before its first start, unless they have run.
    pub(crate) fn initialize_once(&self, node: NodeId) -> anyhow::Result<()> {
        let Some(provisioning) = self.env.system.provisioning() else { return Ok(()) };
        if self.is_initialized(node) {
            return Ok(());
        }
        let context = || format!("prepare {}", self.env.system.label(node));
        self.launcher.mount_root(node).with_context(context)?;
        let place = self.launcher.place(node);
        provisioning.initialize(&place).with_context(context)?;
        if self.env.purpose != Purpose::Test {
            provisioning.save_node_values(&place)?;
        }
        markers::store_initialized(&self.env.dir, node)?;
        *self.starts.known(node).is_initialized.locked() = true;
        Ok(())
    }

    /// Starts all nodes and waits until they are ready, or until `give_up` returns true.
    pub(crate) fn boot(&self, give_up: &dyn Fn() -> bool) -> anyhow::Result<BootOutcome> {
        if let Some(readiness) = self.env.system.readiness() {
            let outcome = Boot::new(self, readiness, give_up).run()?;
            for process in self.processes.all().values() {
                process.note_serving();
            }
            return Ok(outcome);
        }
        let nodes = self.processes.nodes();
        if let Some(system) = self.env.system.maelstrom() {
            self.start_routed(system, &nodes, give_up)?;
            return Ok(BootOutcome::default());
        }
        let starts = concurrently(nodes, |node| {
            anyhow::Ok(self.start_node(node, false).with_context(|| format!("start {node}")))
        })?;
        let may_go_on = self.may_start_partly() && starts.iter().any(Result::is_ok);
        for error in starts.into_iter().filter_map(Result::err) {
            if !(may_go_on && error.is::<FailedStart>()) {
                return Err(error);
            }
        }
        Ok(BootOutcome::default())
    }

    /// Notes that the whole cluster has started, and how long that took.
    pub(crate) fn finish_boot(&self, outcome: BootOutcome) {
        // Nodes may have started one after another.
        let start_time = self.since_last_start().saturating_sub(outcome.wasted());
        for process in self.processes.all().values() {
            process.scale_attribution(start_time);
        }
        self.booted.get_or_init(|| Booted { start_time, outcome });
    }

    /// Gives a start time to a cluster that does not boot, as a copy does not.
    pub(crate) fn assume_booted(&self, start_time: Duration) {
        self.booted.get_or_init(|| Booted { start_time, outcome: BootOutcome::default() });
    }

    /// Takes the action lock of a node that is down, and restarts it.
    pub(crate) fn start(&self, node: NodeId) -> Verification {
        self.processes.with_lock(node, |process| self.restart(process))
    }

    /// Starts several nodes at once.
    pub(crate) fn start_all(&self, nodes: &BTreeSet<NodeId>) -> Verification {
        let started = at_once(&self.processes.select(nodes)?, |process| {
            let _guard = process.lock_actions();
            match process.state() {
                // A node that had exited over a disk fault is also restarted when that fault ends.
                NodeState::Up { pid } => Ok(format!("pid {pid} had been started already")),
                _ => Ok(self.restart(process)?.1),
            }
        })?;
        Ok((self.env.now_ns(), started.join("; ")))
    }

    /// Starts a node again, unless it is lost or removed. The caller holds its action lock.
    pub(crate) fn restart(&self, process: &Process) -> Verification {
        let node = process.node();
        if self.is_lost(node) {
            return Ok((self.env.now_ns(), format!("{node} has failed, and stays down")));
        }
        if self.standing(node) != Standing::Member {
            return Ok((
                self.env.now_ns(),
                format!("{node} has been removed, and stays down until it joins again"),
            ));
        }
        let proof = match self.start_again(process) {
            Err(error) if process.is_corrupted() && error.is::<FailedStart>() => {
                "it refuses to start on its corrupted files".to_owned()
            }
            Ok(_) if self.env.hub.is_start_struck() => {
                "it was still starting when a trigger fired".to_owned()
            }
            proof => proof?,
        };
        Ok((self.env.now_ns(), proof))
    }

    /// Starts a node and waits until it listens. With `may_refuse`, an error exit before that is not a crash.
    pub(crate) fn start_node(&self, node: NodeId, may_refuse: bool) -> anyhow::Result<(i32, SocketAddr)> {
        // The proxy must learn the node's port, so that start cannot be cut short either.
        let is_guarded = may_refuse || self.env.lab.kind() == LabKind::Proxy;
        self.env.hub.set_phase(node, if is_guarded { Phase::Guarded } else { Phase::Starting });
        let started = self
            .spawn(node, may_refuse)
            .and_then(|(pid, stdout)| Ok((pid, self.await_address(node, &stdout)?)));
        self.env.hub.set_phase(node, Phase::Ready);
        let (pid, address) = started?;
        if !self.env.hub.is_start_struck() {
            self.processes.get(node)?.note_serving();
        }
        self.env.lab.listening(node, address);
        Ok((pid, address))
    }

    /// Spawns a node's processes with a healthy disk and correct clocks. Returns the main pid and their stdout.
    pub(crate) fn spawn(
        &self,
        node: NodeId,
        may_refuse: bool,
    ) -> anyhow::Result<(i32, mpsc::Receiver<String>)> {
        let process = self.processes.get(node)?;
        let start = self.starts.known(node);
        if let Some(disk) = self.disks.find(node) {
            disk.clear_faults();
        }
        let bootstrap = self.is_new();
        self.write_upgraded_files(node)?;
        self.report(node, Event::Spawning);
        self.launcher.mount_root(node)?;
        let mut commands = self.launcher.processes(node, bootstrap)?;
        for command in &mut commands {
            self.launcher.prepare_for_stalls(command);
        }
        let spawns = commands.iter().enumerate().map(|(index, command)| {
            // Only now is it certain that the node does not run.
            if index == 0 {
                self.launcher.reset_clocks(node)?;
            }
            self.launcher.spawn(node, command)
        });
        start.times_ns.locked().push(self.env.now_ns());
        let files = self.launcher.log_files(node)?;
        let lab = Arc::clone(&self.env.lab);
        let started = process.start(spawns, may_refuse, files, move || lab.ended(node))?;
        start.after_start.begin(&self.env.system, &process)?;
        Ok(started)
    }

    /// Waits until a node that was just spawned listens or a fault is due, and returns its address.
    pub(crate) fn await_address(
        &self,
        node: NodeId,
        stdout: &mpsc::Receiver<String>,
    ) -> anyhow::Result<SocketAddr> {
        let process = self.processes.get(node)?;
        if let Some(readiness) = self.env.system.readiness() {
            return self.await_port(readiness, &process);
        }
        let ready = process.await_ready_line(stdout, self.ready_line_timeout).map_err(FailedStart::mark)?;
        ready.or_else(|| self.env.address(node)).context("the node has no address")
    }

    /// Lets `change` work on the data directory of a node that is down. After an error the node stays down, because
    /// it cannot be held responsible for files that the harness has left half changed.
    pub(crate) fn change_files(
        &self,
        node: NodeId,
        change: impl FnOnce(&Path) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        change(&self.disks.writable_data_dir(node)).inspect_err(|_| self.abandon(node))
    }

    /// Reports an event to a node's policy, and carries out its command.
    fn report(&self, node: NodeId, event: Event) {
        let process = self.processes.known(node);
        let seen = process.observe();
        let command = self.starts.known(node).policy.locked().step(event, &seen, Instant::now());
        match command {
            Some(Command::AllowExit) => process.allow_exit_after_next_start(ExitAllowance::Restarts),
            Some(Command::AllowExitBriefly) => process.withdraw_allowance(ExitAllowance::Restarts),
            Some(Command::ForbidExit) => process.expect_to_stay(),
            None => {}
        }
    }

    /// Puts a question to a node's policy, with the present state of its processes.
    fn ask<T>(&self, node: NodeId, question: impl FnOnce(&Policy, &Observation) -> T) -> T {
        let seen = self.processes.observe(node);
        question(&self.starts.known(node).policy.locked(), &seen)
    }

    fn is_new(&self) -> bool {
        *self.stage.locked() == Stage::New
    }

    fn is_initialized(&self, node: NodeId) -> bool {
        *self.starts.known(node).is_initialized.locked()
    }

    /// Returns whether the start of the cluster may go on without the nodes that have failed.
    fn may_start_partly(&self) -> bool {
        self.env.purpose == Purpose::ExistingLocal
            && self.processes.nodes().into_iter().any(|node| !self.has_crashed(node))
    }

    fn has_settled(&self, node: NodeId) -> bool {
        if self.has_crashed(node) && self.may_start_partly() {
            return true;
        }
        (!self.env.settings(node).ports.is_empty() && self.is_listening(node))
            || self.ask(node, Policy::has_stayed_up)
    }

    /// Starts one node of a running cluster, and returns the evidence that it runs.
    fn start_again(&self, process: &Process) -> anyhow::Result<String> {
        let node = process.node();
        if let Some(attached) = Attached::of(&self.env) {
            self.starts.known(node).times_ns.locked().push(self.env.now_ns());
            return Ok(attached.act(process, NodeAction::Start)?.1);
        }
        if let Some(system) = self.env.system.maelstrom() {
            self.start_routed(system, &[node], &|| false)?;
            return Ok(format!("{}, and has answered `init`", describe_state(&process.state())));
        }
        if process.liveness() != Liveness::Running {
            for name in self.env.settings(node).lock_files {
                self.change_files(node, |dir| directory::remove(dir, &name))?;
            }
        }
        let (pid, address) = self.start_node(node, false)?;
        if self.env.system.readiness().is_some_and(|readiness| !readiness.is_listening(node, address.ip())) {
            return Ok(format!("pid {pid} is running, and has no port open yet"));
        }
        Ok(format!("pid {pid} listens on {address}"))
    }

    /// Writes the files that differ in the version to which a node has just been upgraded.
    fn write_upgraded_files(&self, node: NodeId) -> anyhow::Result<()> {
        let Some(provisioning) = self.env.system.provisioning() else { return Ok(()) };
        self.add_files(node, &provisioning.take_changed_files(&self.launcher.place(node))?)
    }

    /// Writes the files of a new node that use what init steps have captured.
    fn write_late_files(&self, node: NodeId) -> anyhow::Result<()> {
        let Some(provisioning) = self.env.system.provisioning() else { return Ok(()) };
        self.add_files(node, &provisioning.late_files(&self.launcher.place(node))?)
    }

    fn add_files(&self, node: NodeId, contents: &[(String, String)]) -> anyhow::Result<()> {
        if contents.is_empty() {
            return Ok(());
        }
        // Only a child process may write to a simulated disk.
        let files = tempfile::tempdir_in(&self.env.dir)?;
        write_all(files.path(), contents)?;
        self.change_files(node, |dir| directory::add(files.path(), dir))
    }

    /// Waits briefly for a restarted node to open a port, and returns its client address.
    fn await_port(&self, readiness: &dyn Readiness, process: &Process) -> anyhow::Result<SocketAddr> {
        let node = process.node();
        let address = self.env.address(node).context("the node has no address")?;
        let limit = (2 * self.start_time()).clamp(LISTEN_TIME_BOUNDS.0, LISTEN_TIME_BOUNDS.1);
        let deadline = Instant::now() + limit;
        self.report(node, Event::Restarting);
        let is_silent = self.starts.known(node).policy.locked().is_silent();
        while !is_silent && Instant::now() < deadline && !self.env.hub.interrupts_start(node) {
            if readiness.is_listening(node, address.ip()) {
                self.report(node, Event::Listening);
                break;
            }
            if let Err(error) = process.check_alive(LISTEN_INTERVAL) {
                if !self.ask(node, Policy::repeats_restart) {
                    return Err(FailedStart::mark(error));
                }
                std::thread::sleep(RETRY_PAUSE);
                self.spawn(node, false)?;
            }
        }
        self.env.hub.await_answer(node);
        Ok(address)
    }

    /// Starts Maelstrom nodes, and waits until each has answered `init`. The router watches their pipes and exits.
    fn start_routed(
        &self,
        system: &MaelstromSystem,
        nodes: &[NodeId],
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<()> {
        let spawn =
            |node| self.processes.get(node)?.start_routed(|| self.launcher.spawn_piped(node), &system.router);
        let init = system.spawn(nodes, spawn)?;
        let check = |node| {
            ensure!(!give_up(), "interrupted during start-up");
            let process = self.processes.get(node)?;
            let Some(status) = process.wait_for_end(Duration::ZERO) else { return Ok(()) };
            // The node's last output may explain the failure better.
            system.router.check()?;
            bail!(
                "{node} exited during start-up: {}{}\n\
                 hint: a node reads stdin until it is killed, and a script starts with a #! line that names an \
                 installed interpreter; the log is {}",
                describe(status),
                process.log_tail(),
                self.env.log_file(node).display()
            )
        };
        system.finish_start(nodes, init, &check).map_err(FailedStart::mark)
    }
}
