//! Connects the workload of commands to a cluster: waits for its set-up, and lends the commands its nodes and a log.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use ordeal_base::text::printable;
use ordeal_cluster::{Cluster, NodeState};
use ordeal_history::{Budget, Recorder, Verdict};
use ordeal_lab::net::kernel::backoff::longest_backoff;
use ordeal_lab::{Choice, Lab};
use ordeal_plan::{Options, Settings, has_episodes};
use ordeal_results::artifacts::{CommandCounts, Coverage};
use ordeal_system::file::commands::WORKLOAD;
use ordeal_system::{ExternalSystem, System};
use ordeal_workload::commands::{CommandClients, Surroundings, Template};
use ordeal_workload::{Clients, Part, Recording, registry};

use super::assertions::failed_assertion;
use super::session::Session;
use super::transport::{Sockets, Start, Transport};
use crate::spec::TestSpec;

const TICK: Duration = Duration::from_millis(50);
/// The wait for a report of set-up that is possible, but of which there is no sign.
const SETUP_GRACE: Duration = Duration::from_secs(3);
/// The wait for restarted nodes to be ready, on top of twice the time of their first start.
const READY_TIME: Duration = Duration::from_secs(5);
/// A healthy connection's retransmission timer is below this.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const TRIAL_TIME_MAX: Duration = Duration::from_secs(15);

/// Nodes that listen on sockets, with commands in place of clients.
pub(crate) struct CommandTransport {
    system: Arc<ExternalSystem>,
    template: Template,
    /// Whether the commands began without a report of set-up.
    is_unannounced: AtomicBool,
}

impl CommandTransport {
    pub fn new(system: Arc<ExternalSystem>, seed: u64) -> anyhow::Result<CommandTransport> {
        Ok(CommandTransport {
            template: Template::draw(&system, seed)?,
            system,
            is_unannounced: AtomicBool::new(false),
        })
    }

    fn describe(&self) -> Vec<String> {
        let (Template { name, commands }, others) =
            (&self.template, self.system.commands().templates().map_or(0, |it| it.len()));
        let choice = if others > 1 {
            format!(", one of {others} (--set template=NAME chooses)")
        } else {
            String::new()
        };
        let misnamed = Vec::from_iter(self.system.commands().misnamed(commands)).join(", ");
        let idle = self.system.commands().idle_templates().join(", ");
        let mut lines = vec![format!("template: {name}{choice}; commands: {}", commands.len())];
        if !misnamed.is_empty() {
            lines.push(printable(&format!("note: no known prefix, so not run: {misnamed}")));
        }
        if !idle.is_empty() {
            lines.push(format!("note: no driver and no anytime_ command, so never drawn: {idle}"));
        }
        lines
    }

    /// Waits for the report that set-up is complete, for as long as one is likely, and then for the nodes to settle.
    fn await_setup(
        &self,
        cluster: &Cluster,
        say: &dyn Fn(&str),
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<()> {
        let (collector, since) = (self.system.assertions().collector()?, Instant::now());
        let (is_in_image, is_mentioned) =
            (self.template.commands.iter().any(|it| it.node.is_some()), self.system.mentions_setup());
        let wait = cluster.supervisor().waits().begin("a node to report that set-up is complete");
        while !collector.setup().is_complete && !give_up() {
            let (has_sdk, waited) = (collector.setup().has_sdk, since.elapsed());
            let limit = match (is_in_image, has_sdk) {
                _ if is_mentioned => self.system.definition().start_timeout(),
                (true, true) => self.system.definition().start_timeout(),
                (true, false) | (false, true) => SETUP_GRACE,
                (false, false) => Duration::ZERO,
            };
            if waited >= limit {
                self.is_unannounced.store(true, Ordering::Relaxed);
                say(
                    "note: nothing reported that set-up is complete, so the commands start now that all nodes are ready",
                );
                break;
            }
            if limit > SETUP_GRACE {
                wait.set(&format!(
                    "a node to report that set-up is complete, for up to {limit:?} (`start_timeout`)"
                ));
            }
            cluster.supervisor().check_boot()?;
            std::thread::sleep(TICK);
        }
        cluster.supervisor().await_settling(give_up)
    }

    fn start(
        &self,
        part: Part,
        cluster: &Cluster,
        session: Option<&Session<'_>>,
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<CommandClients> {
        let (state_of, (log, dir)) = (cluster.processes().state_watcher(), cluster.side_log(WORKLOAD)?);
        let process_of = Box::new(move |node| match state_of(node) {
            NodeState::Up { pid } => Some((pid, false)),
            NodeState::Paused { pid } => Some((pid, true)),
            NodeState::Down | NodeState::Crashed { .. } => None,
        });
        let (collector, log) = (Arc::clone(self.system.assertions().collector()?), Box::new(log));
        let interrupt = session.map(|session| session.interrupt.clone()).unwrap_or_default();
        let is_interrupted = Box::new(move || interrupt.is_requested());
        let can_stop_faults = session.is_some_and(|session| has_episodes(&session.plan.entries));
        let system = Arc::clone(&self.system);
        let waits = cluster.supervisor().waits().clone();
        let surroundings =
            Surroundings { system, collector, process_of, is_interrupted, log, dir, can_stop_faults, waits };
        let clients = CommandClients::start(part, self.template.clone(), surroundings, give_up)?;
        // Like an installation, the data of a set-up reaches the disk long before the first power loss.
        cluster.disks().sync_all();
        Ok(clients)
    }
}

impl Transport for CommandTransport {
    fn introduce(&self, spec: &TestSpec, choice: &Choice, faults: &str, run: String) -> Vec<String> {
        [Sockets.introduce(spec, choice, faults, run), self.describe()].concat()
    }

    fn open(&self, spec: &TestSpec, session: &Session<'_>, choice: &Choice) -> anyhow::Result<Arc<dyn Lab>> {
        Sockets.open(spec, session, choice)
    }

    fn start_clients(&self, part: Part, start: &Start<'_>) -> anyhow::Result<Box<dyn Clients>> {
        let Start { session, cluster, give_up, restart_exited, .. } = start;
        self.await_setup(cluster, &|line| session.screen.say(line), give_up)?;
        let supervise_first_command = || {
            restart_exited();
            give_up()
        };
        Ok(Box::new(self.start(part, cluster, Some(session), &supervise_first_command)?))
    }

    /// No probe writes, so only the nodes' own readiness shows that they have recovered.
    fn await_service(&self, cluster: &Cluster, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        await_retransmissions(cluster, give_up)?;
        let until = Instant::now() + READY_TIME + 2 * cluster.supervisor().start_time();
        let wait = cluster.supervisor().waits().begin("the nodes to be ready again");
        for node in cluster.supervisor().expected_nodes() {
            wait.set(&format!("{} to be ready again", self.system.label(node)));
            while cluster.supervisor().check_ready(node).is_err() && Instant::now() < until && !give_up() {
                std::thread::sleep(TICK);
            }
        }
        Ok(())
    }

    fn cover(&self, session: &Session<'_>, coverage: &mut Coverage) -> anyhow::Result<()> {
        let mut counts = CommandCounts { template: self.template.name.clone(), ..CommandCounts::default() };
        counts.succeeded.extend(self.template.commands.iter().map(|command| (command.name.clone(), 0)));
        let history = Recording::new(session.dir.history(), false, Vec::new(), Budget::default());
        for operation in history.operations()?.into_iter().filter(|it| it.completion.is_ok()) {
            *counts.succeeded.entry(operation.op.f).or_default() += 1;
        }
        counts.harmless_exit_code = self.system.commands().harmless_exit_code();
        counts.began_early = self.is_unannounced.load(Ordering::Relaxed)
            && self.system.assertions().collector()?.setup().is_complete;
        if counts.began_early {
            session
                .screen
                .say("note: a node reported that set-up is complete only after the commands had begun");
        }
        coverage.commands = Some(counts);
        Ok(())
    }
}

/// Waits until each connection that a fault has left in TCP's backoff has retransmitted. Until then the fault still has an
/// effect, for which a final command would blame the system. The backoff takes real time at any speed.
fn await_retransmissions(cluster: &Cluster, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
    let mut backoff = longest_backoff(cluster.lab().as_ref())?;
    // A connection that backs off again has a peer that does not answer, which is the system's own doing.
    let until = Instant::now() + backoff;
    let _wait = cluster.supervisor().waits().begin("TCP to retransmit what the faults have dropped");
    while backoff > BACKOFF_MIN && Instant::now() < until && !give_up() {
        std::thread::sleep(BACKOFF_MIN);
        backoff = longest_backoff(cluster.lab().as_ref())?;
    }
    Ok(())
}

/// Starts a cluster with `start`, runs one template on it without faults, and returns what was done.
///
/// # Errors
/// If a command or an assertion fails.
pub fn try_commands(
    system: &Arc<ExternalSystem>,
    settings: &Settings,
    dir: &Path,
    start: impl FnOnce() -> anyhow::Result<Cluster>,
) -> anyhow::Result<String> {
    let transport = CommandTransport::new(Arc::clone(system), settings.seed)?;
    let origin = Instant::now();
    let collector = system.assertions().collect_assertions(dir, origin)?;
    let result = start().and_then(|cluster| try_template(&transport, &cluster, settings, dir, origin));
    // Also after an error, because the collector has a mount in `dir`.
    let assertions = collector.close();
    if let Some((assertion, failure)) = assertions.failures().first() {
        bail!("without faults, {}", failed_assertion(assertion, failure).text);
    }
    let mut notes = result?;
    notes
        .extend(assertions.first_unreadable.map(|first| format!("note: an unreadable assertion in {first}")));
    notes.extend(assertions.first_incomplete.map(|first| format!("note: assertions may be lost: {first}")));
    Ok(notes.join("; "))
}

/// Runs a template on a cluster that has started. Returns the result, and then the notes.
fn try_template(
    transport: &CommandTransport,
    cluster: &Cluster,
    settings: &Settings,
    dir: &Path,
    origin: Instant,
) -> anyhow::Result<Vec<String>> {
    let system = &transport.system;
    let collector = system.assertions().collector()?;
    let path = dir.join("history-commands.jsonl");
    let notes = std::cell::RefCell::new(transport.describe());
    let entry = registry::find(WORKLOAD, &system.capabilities())?;
    let (checker, shared) = (entry.workload().checker(), Arc::clone(system) as Arc<dyn System>);
    let files = (Arc::new(Recorder::create_empty(&path, origin)?), dir);
    let part = Part::new(entry, (settings, &Options::default()), &shared, cluster.members(), files)?;
    // Nothing else polls the collector here.
    let poll = || {
        collector.poll();
        false
    };
    transport.await_setup(cluster, &|line| notes.borrow_mut().push(line.to_owned()), &poll)?;
    let (clients, since) = (Box::new(transport.start(part, cluster, None, &|| false)?), Instant::now());
    let history = Recording::new(path, false, Vec::new(), Budget::default());
    while since.elapsed() < TRIAL_TIME_MAX && !clients.failed() {
        let ended = Vec::from_iter(history.operations()?.into_iter().filter(|it| it.returned_ns.is_some()));
        let mut repeated = transport.template.commands.iter().filter(|it| it.kind.runs_under_faults());
        if repeated.all(|command| ended.iter().any(|it| it.op.f == command.name)) {
            break;
        }
        std::thread::sleep(4 * TICK);
    }
    let stopped = clients.stop(&|| false)?;
    if stopped.has_final_reads() {
        stopped.finish(&[], Duration::ZERO, &|| false)?;
    }
    let analysis = checker.check(&history).context("check the history")?;
    let output = String::from_iter(analysis.explanation.iter().flat_map(|line| ["\n  ", line]));
    ensure!(
        analysis.verdict == Verdict::Valid,
        "without faults, the result is {}{output}",
        analysis.sentence
    );
    if let Some((node, reason)) = cluster.processes().crashed().into_iter().next() {
        bail!("without faults, {node} crashed: {reason}");
    }
    let mut notes = notes.into_inner();
    notes.insert(0, analysis.reason().to_owned());
    Ok(notes)
}
