//! Starts a whole cluster whose nodes are probed: each node and job as soon as those that it waits for allow it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use ordeal_base::text::quote_tail;
use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::Speed;
use ordeal_lab::machine::Root;
use ordeal_system::file::child::Group;
use ordeal_system::file::output::Output;
use ordeal_system::file::{Condition, write_all};
use ordeal_system::{Place, Provisioning, Readiness, System, ToleratedExits};

use super::policy::Event;
use super::ports::{ClosedPorts, PortWait};
use super::{READY_INTERVAL, RETRY_PAUSE, Stage, Supervisor};
use crate::environment::Purpose;
use crate::process::describe;
use crate::roles_of;

/// The nodes whose logs an error quotes.
const QUOTED_NODES_MAX: usize = 7;

/// The record of a start that has ended.
#[derive(Default)]
pub(crate) struct BootOutcome {
    closed_ports: ClosedPorts,
    /// Why an existing local cluster does not serve.
    problem: Option<String>,
}

/// A start in progress.
pub(super) struct Boot<'a> {
    supervisor: &'a Supervisor,
    system: &'a dyn System,
    readiness: &'a dyn Readiness,
    start_timeout: Duration,
    give_up: &'a dyn Fn() -> bool,
    nodes: Vec<NodeId>,
    outcome: BootOutcome,
    /// Whether the cluster has never run. Otherwise it needs no jobs, and a node may be ready only with its peers.
    is_new: bool,
    /// How far each node and job has come.
    reached: BTreeMap<NodeId, Condition>,
    jobs: BTreeMap<NodeId, Job>,
    ports: BTreeMap<NodeId, PortWait>,
    /// When a node or a job last got further, other than because a wait for its ports was given up.
    advanced: Instant,
}

/// Why a node is not ready, or a job has not finished.
struct Obstacle {
    /// Completes "waiting for".
    subject: String,
    /// The error if the start times out, or `None` for a wait that ends by itself.
    error: Option<String>,
}

/// A job that runs. Dropping it kills it.
struct Job {
    process: Group,
    place: Place,
    speed: Speed,
    output: Output,
    _root: Option<Root>,
}

impl BootOutcome {
    pub(super) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// Returns the time that was spent only on ports that did not open.
    pub(super) fn wasted(&self) -> Duration {
        self.closed_ports.wasted
    }

    /// Returns the roles that did not open the client port.
    pub(super) fn closed_roles(&self) -> &[String] {
        &self.closed_ports.roles
    }
}

impl<'a> Boot<'a> {
    pub(super) fn new(
        supervisor: &'a Supervisor,
        readiness: &'a dyn Readiness,
        give_up: &'a dyn Fn() -> bool,
    ) -> Boot<'a> {
        Boot {
            supervisor,
            system: &*supervisor.env.system,
            readiness,
            start_timeout: supervisor.env.capabilities.start_timeout,
            give_up,
            nodes: supervisor.processes.nodes(),
            outcome: BootOutcome::default(),
            is_new: supervisor.is_new(),
            reached: BTreeMap::new(),
            jobs: BTreeMap::new(),
            ports: BTreeMap::new(),
            advanced: Instant::now(),
        }
    }

    /// Starts all nodes and waits until the cluster accepts a write.
    pub(super) fn run(mut self) -> anyhow::Result<BootOutcome> {
        let Boot { supervisor, system, give_up, .. } = self;
        let env = &supervisor.env;
        self.start_all()?;
        // A start that goes on without some nodes leaves no job running.
        self.jobs.clear();
        if self.is_new
            && let Some(&first) = self.nodes.first()
        {
            let is_local = env.purpose != Purpose::Test;
            let set_up = || {
                system.bootstrap().set_up(&supervisor.launcher.place(first), is_local, &|| self.quote_logs())
            };
            supervisor.waits.during("the [[setup]] steps", set_up)?;
            supervisor.set_stage(Stage::SetUp)?;
        }
        let logs = env.dir.display();
        if let Err(error) = self.retry("the [[after_start]] steps", || self.check_after_start())? {
            let hint = format!("each step must succeed within `start_timeout`; the logs are in {logs}");
            return self.fail(format!("{error:#}"), &hint);
        }
        let served = self.retry("a first write to succeed", || self.readiness.check_serves());
        // The nodes of an existing local cluster are of use without a client.
        if let Err(error) = system.check_protocol()
            && supervisor.may_start_partly()
        {
            return self.fail(format!("{error:#}"), "correct the client");
        }
        if let Err(error) = served? {
            let hint = format!(
                "the server must listen on the node's address, and a [client] process must flush each reply; \
                 the logs are in {logs}"
            );
            let problem = format!("no write succeeded within {:?}: {error:#}", self.start_timeout);
            return self.fail(problem, &hint);
        }
        if self.is_new {
            let roles = roles_of(&env.capabilities, &self.nodes);
            self.outcome.closed_ports.await_inherited(roles, env, &supervisor.waits, give_up);
        }
        for &node in &self.nodes {
            supervisor
                .report(node, Event::ClusterReady { has_ready_probe: self.readiness.has_ready_probe(node) });
        }
        // Commands first wait for a report of set-up, and the nodes have that time too.
        if !env.capabilities.runs_commands {
            supervisor.await_settling(give_up)?;
        }
        // Servers assume that their installation reached the disk long before the first power loss.
        supervisor.disks.sync_all();
        Ok(self.outcome)
    }

    /// Returns once every node is ready and every job has finished, or an existing local cluster has come as far as it can.
    fn start_all(&mut self) -> anyhow::Result<()> {
        let Boot { supervisor, system, give_up, .. } = *self;
        let wait = supervisor.waits.begin("the nodes to start");
        let jobs = match system.provisioning() {
            Some(provisioning) if self.is_new => provisioning.jobs(),
            _ => Vec::new(),
        };
        let all = BTreeSet::from_iter(self.nodes.iter().chain(&jobs).copied());
        let mut progress = Instant::now();
        loop {
            let before = self.reached.clone();
            for &node in &all {
                self.start(node, jobs.contains(&node))?;
            }
            let mut obstacles = Vec::new();
            for node in Vec::from_iter(self.reached.keys().copied()) {
                obstacles.extend(if jobs.contains(&node) {
                    self.poll_job(node)?
                } else {
                    self.poll_node(node)
                });
                ensure!(!give_up(), "interrupted during start-up");
            }
            system.check_protocol()?;
            supervisor.check_boot()?;
            if obstacles.is_empty() && self.reached.len() == all.len() {
                self.outcome.closed_ports.wasted = self.advanced.elapsed();
                return Ok(());
            }
            if let Some(first) = obstacles.first() {
                wait.set(&first.subject);
            }
            let error = match obstacles.is_empty() {
                true => Some("the nodes wait for each other"),
                false => obstacles.iter().find_map(|obstacle| obstacle.error.as_deref()),
            };
            if self.reached != before {
                progress = Instant::now();
            } else if let Some(error) = error
                && progress.elapsed() >= self.start_timeout
            {
                // A node may hang in its recovery, or wait for one that has crashed.
                let is_decided = |node: &NodeId| {
                    supervisor.has_crashed(*node) || self.reached.get(node) == Some(&Condition::Ready)
                };
                ensure!(supervisor.may_start_partly(), "{error}");
                if !self.nodes.iter().any(is_decided) {
                    self.outcome.problem = Some("no node has become ready".to_owned());
                }
                return Ok(());
            } else {
                std::thread::sleep(READY_INTERVAL);
            }
        }
    }

    /// Starts a node or a job if it is its turn.
    fn start(&mut self, node: NodeId, is_job: bool) -> anyhow::Result<()> {
        let Boot { supervisor, system, .. } = *self;
        let holds = |(other, condition): (NodeId, Condition)| {
            !self.is_new || self.reached.get(&other) >= Some(&condition)
        };
        if self.reached.contains_key(&node) || !system.bootstrap().prerequisites(node).into_iter().all(holds)
        {
            return Ok(());
        }
        let context = || format!("start {}", system.label(node));
        let _wait =
            supervisor.waits.begin(&format!("the [[init]] steps and the start of {}", system.label(node)));
        if is_job {
            self.jobs.insert(node, Job::start(system, node).with_context(context)?);
        } else {
            supervisor.initialize_once(node)?;
            if self.is_new {
                supervisor.write_late_files(node).with_context(context)?;
            }
            supervisor.spawn(node, false).with_context(context)?;
            if self.is_new
                && let Some(wait) = PortWait::begin(&supervisor.env, self.readiness, node)
            {
                self.ports.insert(node, wait);
            }
        }
        self.reached.insert(node, Condition::Started);
        self.advanced = Instant::now();
        Ok(())
    }

    /// Returns why a node is not ready, if it is not.
    fn poll_node(&mut self, node: NodeId) -> Option<Obstacle> {
        let Boot { supervisor, system, .. } = *self;
        let process = supervisor.processes.known(node);
        if self.reached[&node] != Condition::Started || supervisor.has_crashed(node) {
            return None;
        }
        if let Some(ports) = self.ports.get_mut(&node) {
            if let Some(subject) = ports.poll(&supervisor.env, &supervisor.waits) {
                return Some(Obstacle { subject, error: None });
            }
            self.advanced = self.advanced.max(ports.progress);
        } else if let Err(reason) = self.readiness.check_ready(node, &|| process.output()) {
            let label = system.label(node);
            let inherited = supervisor.env.settings(node).inherited_client_port.map(|port| {
                format!("\nhint: its role inherits the client port {port}; if it serves no clients, give it `ports = {{}}`")
            });
            let error = format!(
                "{label} was not ready within {:?}: {reason:#}{}\n\
                 hint: check the [ready] probe, and that the server listens on {{{{ ip }}}}; its log is {}{}",
                self.start_timeout,
                process.log_tail(),
                supervisor.env.log_file(node).display(),
                inherited.unwrap_or_default()
            );
            return Some(Obstacle {
                subject: format!("{label} to be ready: {reason:#}"),
                error: Some(error),
            });
        } else {
            self.advanced = Instant::now();
        }
        self.reached.insert(node, Condition::Ready);
        None
    }

    /// Returns why a job has not finished, if it has not. An error means that it has failed.
    fn poll_job(&mut self, node: NodeId) -> anyhow::Result<Option<Obstacle>> {
        let Some(job) = self.jobs.get_mut(&node) else { return Ok(None) };
        let label = self.system.label(node);
        let status = job.process.status();
        let output = || job.output.end().masked();
        let Some(status) = status else {
            if self.reached[&node] == Condition::Started && self.readiness.check_ready(node, &output).is_ok()
            {
                self.reached.insert(node, Condition::Ready);
            }
            let timeout = self.start_timeout;
            let tail = quote_tail(&output());
            let error =
                format!("{label} did not finish within {timeout:?}{tail}\nhint: raise `start_timeout`");
            return Ok(Some(Obstacle { subject: format!("{label} to finish"), error: Some(error) }));
        };
        if status.success() {
            self.jobs.remove(&node);
            self.reached.insert(node, Condition::Finished);
            self.advanced = Instant::now();
            return Ok(None);
        }
        let failure = format!(
            "{label} failed: {}{}\nhint: a job must exit with 0",
            describe(status),
            quote_tail(&output())
        );
        ensure!(self.supervisor.env.settings(node).tolerated_exits != ToleratedExits::Never, failure);
        std::thread::sleep(RETRY_PAUSE);
        job.process = Job::spawn(self.system, &job.place, job.speed, &job.output)?;
        Ok(Some(Obstacle { subject: format!("{label} to succeed"), error: Some(failure) }))
    }

    /// Repeats `attempt` until it succeeds or the start timeout passes, and returns its last result. The
    /// outer error means that further attempts are pointless.
    fn retry(
        &self,
        subject: &str,
        attempt: impl Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<anyhow::Result<()>> {
        let Boot { supervisor, system, give_up, .. } = *self;
        let deadline = Instant::now() + self.start_timeout;
        let wait = supervisor.waits.begin(subject);
        loop {
            let mut result = attempt();
            // The attempt may need the nodes that have not started.
            if result.is_err() && self.is_partial() {
                result = Ok(());
            }
            if let Err(error) = &result {
                wait.set(&format!("{subject}: {error:#}"));
            }
            ensure!(!give_up(), "interrupted during start-up");
            system.check_protocol()?;
            supervisor.check_boot()?;
            if result.is_ok() || Instant::now() >= deadline {
                return Ok(result);
            }
            std::thread::sleep(READY_INTERVAL);
        }
    }

    /// Returns whether the start goes on without some of the nodes.
    fn is_partial(&self) -> bool {
        let supervisor = self.supervisor;
        let is_missing =
            |&node: &NodeId| supervisor.has_crashed(node) || supervisor.check_ready(node).is_err();
        supervisor.may_start_partly() && self.nodes.iter().any(is_missing)
    }

    /// Ends a start that cannot succeed. An existing local cluster keeps running, because only then can it be repaired.
    fn fail(mut self, problem: String, hint: &str) -> anyhow::Result<BootOutcome> {
        ensure!(self.supervisor.may_start_partly(), "{problem}\nhint: {hint}");
        self.outcome.problem.get_or_insert(problem);
        Ok(self.outcome)
    }

    /// Checks that every node that has not crashed has completed its steps.
    fn check_after_start(&self) -> anyhow::Result<()> {
        for (node, start) in self.supervisor.starts.all() {
            if !self.supervisor.has_crashed(node) {
                start.after_start.check(node)?;
            }
        }
        Ok(())
    }

    /// Returns the end of each node's log, to be appended to an error message.
    fn quote_logs(&self) -> String {
        let mut logs = String::new();
        if let Err(error) = self.check_after_start() {
            logs += &format!("\n{error}");
        }
        for &node in self.nodes.iter().take(QUOTED_NODES_MAX) {
            let process = self.supervisor.processes.known(node);
            let mut subject = self.system.label(node);
            if let Some(status) = process.wait_for_end(Duration::ZERO) {
                subject += &format!(", which has exited ({}),", describe(status));
            }
            logs += &match process.log_tail().as_str() {
                "" => format!("\n{subject} has printed nothing"),
                tail => format!("\nthe log of {subject} ends with:{tail}"),
            };
        }
        format!("{logs}\nhint: the whole logs are in {}", self.supervisor.env.dir.display())
    }
}

impl Job {
    fn start(system: &dyn System, node: NodeId) -> anyhow::Result<Job> {
        let provisioning = system.provisioning().expect("it has listed the job");
        let place = provisioning.place_of(node)?;
        let mount =
            |image: &ordeal_lab::image::Image| Root::mount(&place.dir.with_file_name("machine"), &image.root);
        let root = system.hosting().image(node).map(mount).transpose()?;
        let output = Output::logged_to(&place.dir.with_file_name("output"))?;
        provisioning.initialize(&place)?;
        write_all(&place.dir, &provisioning.late_files(&place)?)?;
        let speed = provisioning.speed();
        Ok(Job { process: Job::spawn(system, &place, speed, &output)?, place, speed, output, _root: root })
    }

    fn spawn(system: &dyn System, place: &Place, speed: Speed, output: &Output) -> anyhow::Result<Group> {
        let processes = system.processes(place, true)?;
        ensure!(processes.len() == 1, "a job has one [[process]]");
        let stdio = [Stdio::null(), output.stdio()?, output.stdio()?];
        Group::spawn_at(speed, &mut processes[0].wrapped(), stdio)
    }
}

/// Fills the directories of the jobs. A node's disk may be mounted by the time that they start.
pub(super) fn prepare_jobs(system: &dyn System, provisioning: &dyn Provisioning) -> anyhow::Result<()> {
    for job in provisioning.jobs() {
        let place = provisioning.place_of(job)?;
        fs::create_dir_all(&place.dir)?;
        let written = provisioning.write_files(&place, &place.dir);
        written.with_context(|| format!("prepare {}", system.label(job)))?;
    }
    Ok(())
}
