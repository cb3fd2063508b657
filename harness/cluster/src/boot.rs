//! Starts a whole cluster of a system file: each node and job as soon as those that it waits for allow it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_base::node_id::NodeId;
use ordeal_base::text::quote_tail;
use ordeal_base::threads::Lock;
use ordeal_lab::machine::Root;
use ordeal_system::external::Condition;
use ordeal_system::external::child::Group;
use ordeal_system::external::output::Output;
use ordeal_system::{ExternalSystem, System};

use super::Cluster;
use super::external::{READY_INTERVAL, RETRY_PAUSE, stays_alive};
use super::lifecycle::Lifecycle;
use super::ports::PortWait;
use super::process::describe;
use super::running::Purpose;

/// A start in progress.
struct Boot<'a> {
    cluster: &'a Cluster,
    system: &'a ExternalSystem,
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
    output: Output,
    _root: Option<Root>,
}

/// Returns once every node is ready and every job has finished, or an existing local cluster has come as far as it can.
pub(super) fn start_all(
    cluster: &Cluster,
    system: &ExternalSystem,
    is_new: bool,
    give_up: &dyn Fn() -> bool,
) -> anyhow::Result<()> {
    let mut boot = Boot {
        cluster,
        system,
        is_new,
        reached: BTreeMap::new(),
        jobs: BTreeMap::new(),
        ports: BTreeMap::new(),
        advanced: Instant::now(),
    };
    let wait = cluster.waits.begin("the nodes to start");
    let jobs = if is_new { system.jobs() } else { Vec::new() };
    let (all, mut progress) =
        (BTreeSet::from_iter(cluster.nodes().iter().chain(&jobs).copied()), Instant::now());
    loop {
        let before = boot.reached.clone();
        all.iter().try_for_each(|&node| boot.start(node, jobs.contains(&node)))?;
        let mut obstacles = Vec::new();
        for node in Vec::from_iter(boot.reached.keys().copied()) {
            obstacles.extend(if jobs.contains(&node) { boot.poll_job(node)? } else { boot.poll_node(node) });
            ensure!(!give_up(), "interrupted during start-up");
        }
        system.check_protocol()?;
        cluster.check_started(system)?;
        if obstacles.is_empty() && boot.reached.len() == all.len() {
            cluster.closed_ports.locked().wasted = boot.advanced.elapsed();
            return Ok(());
        }
        if let Some(first) = obstacles.first() {
            wait.set(&first.subject);
        }
        let error = match obstacles.is_empty() {
            true => Some("the nodes wait for each other"),
            false => obstacles.iter().find_map(|obstacle| obstacle.error.as_deref()),
        };
        if boot.reached != before {
            progress = Instant::now();
        } else if let Some(error) = error.filter(|_| progress.elapsed() >= system.start_timeout()) {
            // A node may hang in its recovery, or wait for one that has crashed.
            let is_decided = |node: &NodeId| {
                cluster.has_crashed(*node) || boot.reached.get(node) == Some(&Condition::Ready)
            };
            ensure!(cluster.may_start_partly(), "{error}");
            if !cluster.nodes().iter().any(is_decided) {
                cluster.start_problem.get_or_init(|| "no node has become ready".to_owned());
            }
            return Ok(());
        } else {
            std::thread::sleep(READY_INTERVAL);
        }
    }
}

impl Boot<'_> {
    /// Starts a node or a job if it is its turn.
    fn start(&mut self, node: NodeId, is_job: bool) -> anyhow::Result<()> {
        let (cluster, system) = (self.cluster, self.system);
        let holds = |(other, condition): (NodeId, Condition)| {
            !self.is_new || self.reached.get(&other) >= Some(&condition)
        };
        if self.reached.contains_key(&node) || !system.prerequisites(node).into_iter().all(holds) {
            return Ok(());
        }
        let context = || format!("start {}", system.label(node));
        let _wait =
            cluster.waits.begin(&format!("the [[init]] steps and the start of {}", system.label(node)));
        if is_job {
            self.jobs.insert(node, Job::start(system.version_of(node), node).with_context(context)?);
        } else {
            system.initialize_once(cluster, node)?;
            cluster.spawn_node(node, false).with_context(context)?;
            self.ports.extend(PortWait::begin(system, node).filter(|_| self.is_new).map(|wait| (node, wait)));
        }
        self.reached.insert(node, Condition::Started);
        self.advanced = Instant::now();
        Ok(())
    }

    /// Returns why a node is not ready, if it is not.
    fn poll_node(&mut self, node: NodeId) -> Option<Obstacle> {
        let (system, process) = (self.system, &self.cluster.slots[&node].process);
        if self.reached[&node] != Condition::Started || self.cluster.has_crashed(node) {
            return None;
        }
        if let Some(ports) = self.ports.get_mut(&node) {
            if let Some(subject) = ports.poll(self.cluster, system) {
                return Some(Obstacle { subject, error: None });
            }
            self.advanced = self.advanced.max(ports.progress);
        } else if let Err(reason) = system.check_ready(node, || process.output()) {
            let label = system.label(node);
            let inherited = system.inherited_client_port(node).map(|port| {
                format!("\nhint: its role inherits the client port {port}; if it serves no clients, give it `ports = {{}}`")
            });
            let error = format!(
                "{label} was not ready within {:?}: {reason:#}{}\n\
                 hint: check the [ready] probe, and that the server listens on {{{{ ip }}}}; its log is {}{}",
                system.start_timeout(),
                process.log_tail(),
                self.cluster.log_file(node).display(),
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
        let (label, status) = (self.system.label(node), job.process.status());
        let output = || job.output.end();
        let Some(status) = status else {
            if self.reached[&node] == Condition::Started && self.system.check_ready(node, output).is_ok() {
                self.reached.insert(node, Condition::Ready);
            }
            let (timeout, tail) = (self.system.start_timeout(), quote_tail(&output()));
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
        ensure!(self.system.tolerated_exits(node).0, failure);
        std::thread::sleep(RETRY_PAUSE);
        job.process = Job::spawn(self.system.version_of(node), node, &job.output)?;
        Ok(Some(Obstacle { subject: format!("{label} to succeed"), error: Some(failure) }))
    }
}

impl Job {
    fn start(system: &ExternalSystem, node: NodeId) -> anyhow::Result<Job> {
        let place = system.place_of(node)?;
        let mount =
            |image: &ordeal_lab::image::Image| Root::mount(&place.dir.with_file_name("machine"), &image.root);
        let root = system.image_of(node).map(mount).transpose()?;
        let output = Output::logged_to(&place.dir.with_file_name("output"))?;
        system.initialize(&place)?;
        Ok(Job { process: Job::spawn(system, node, &output)?, output, _root: root })
    }

    fn spawn(system: &ExternalSystem, node: NodeId, output: &Output) -> anyhow::Result<Group> {
        let processes = system.starting_processes(&system.place_of(node)?, true)?;
        ensure!(processes.len() == 1, "a job has one [[process]]");
        let stdio = [Stdio::null(), output.stdio()?, output.stdio()?];
        Group::spawn_at(system.speed(), &mut processes[0].wrapped(), stdio)
    }
}

/// Fills the directories of the jobs. A node's disk may be mounted by the time that they start.
pub(super) fn prepare_jobs(system: &ExternalSystem) -> anyhow::Result<()> {
    system.jobs().into_iter().try_for_each(|job| {
        let place = system.place_of(job)?;
        fs::create_dir_all(&place.dir)?;
        let written = system.version_of(job).write_files(&place, &place.dir);
        written.with_context(|| format!("prepare {}", system.label(job)))
    })
}

impl Cluster {
    /// Fails if a node of a starting cluster has exited, unless it may be started again or left out.
    pub fn check_started(&self, system: &ExternalSystem) -> anyhow::Result<()> {
        for (&node, slot) in &self.slots {
            let Err(error) = stays_alive(&slot.process, Duration::ZERO) else { continue };
            let has_finished =
                slot.process.wait_for_end(Duration::ZERO).is_some_and(|status| status.success());
            let (_, may_exit) = system.tolerated_exits(node);
            if slot.process.has_failed_stop() && (may_exit || !has_finished) {
                std::thread::sleep(RETRY_PAUSE);
                self.spawn_node(node, false)?;
                continue;
            }
            if self.has_crashed(node) && self.may_start_partly() {
                continue;
            }
            let hint = match has_finished && self.roles().len() > 1 {
                _ if self.purpose == Purpose::ExistingLocal && !has_finished => {
                    "it has run before, so its files may need repair"
                }
                true => "if it is meant to finish, set `once` for its role",
                false => "check the [[process]] commands, which must stay in the foreground",
            };
            bail!(
                "start {}: {error}\nhint: {hint}; the log is {}",
                system.label(node),
                self.log_file(node).display()
            );
        }
        Ok(())
    }
}
