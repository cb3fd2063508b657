//! The lifecycle that plans and scenarios share: create the run directory, start a cluster, let a driver use
//! it, stop it, check the history, and write the verdict.
//!
//! Once a session exists, errors become problems. Whatever was recorded is always checked.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_base::units::nanos;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, ClusterConfig, Crash, StartOptions};
use ordeal_history::display::counted;
use ordeal_history::{Budget, Header, Recorder};
use ordeal_lab::Lab;
use ordeal_lab::clocks::Speed;
use ordeal_lab::disk::Disks;
use ordeal_output::checks::{Check, Checks};
use ordeal_output::exit::Cause;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_output::progress::{Screen, explain};
use ordeal_plan::{FaultKind, NodeNames, Plan};
use ordeal_report as report;
use ordeal_report::quick_unknowns::name_unrecognized_error;
use ordeal_results::artifacts::{
    Coverage, Event, EventLog, RunDir, RunResult, RunsDir, Start, Warning, named_problem, spans, withheld,
};
use ordeal_results::verdict::weak::{Expected, few_episodes_hint, speed_hint, weaknesses};
use ordeal_results::verdict::{RunFacts, conclude, dead_threads, histories, speed};
use ordeal_system::running::RunningSystem;
use ordeal_system::{Diagnostic, System};
use ordeal_workload::registry::Entry;

use crate::keep_up::KeepUp;

/// A signal to the whole process tree may stop the nodes this long before the harness sees it.
const SIGNAL_DELAY_MAX: Duration = Duration::from_secs(1);

/// One run in progress.
pub struct Session<'a> {
    pub plan: Plan,
    pub dir: RunDir,
    pub origin: Instant,
    pub recorder: Arc<Recorder>,
    pub events: EventLog,
    pub system: Arc<dyn System>,
    pub names: NodeNames,
    pub screen: &'a Screen,
    pub interrupt: &'a Interrupt,
    /// Set when clients and faults must stop.
    pub stop: &'a Latch,
    /// Whether its cluster is prepared for function stalls.
    pub(super) has_stalls: bool,
    /// Present if a cluster that fails is to stay up.
    pub(super) keep_up: Option<KeepUp>,
    /// The signature of a failure that ends the run.
    pub(super) sought: Option<String>,
    problems: Mutex<Vec<Problem>>,
    checks: Mutex<Checks>,
    reported_crashes: Mutex<Vec<Crash>>,
    /// Taken before the nodes stop, when the verdict is not known yet. Only a failing run stores them.
    diagnostics: Mutex<Vec<Diagnostic>>,
}

impl<'a> Session<'a> {
    /// Creates the run directory with the plan, an empty history and an empty event log. A scenario has no
    /// `workloads`.
    pub fn create(
        store: &Path,
        plan: Plan,
        workloads: &[Entry],
        system: Arc<dyn System>,
        screen: &'a Screen,
        interrupt: &'a Interrupt,
        stop: &'a Latch,
    ) -> anyhow::Result<Self> {
        let seed = plan.settings.seed;
        let build = system.build();
        let now = jiff::ZonedDateTime::now();
        let dir = RunsDir::prepare(store)?.create_run(now.datetime(), seed)?;
        Start::new(now.timestamp(), system.name(), build).write(dir.path())?;
        if !workloads.is_empty() {
            dir.write_workload(&histories::record_of(workloads))?;
        }
        dir.write_plan(&plan)?;
        system.save(dir.path())?;
        let names = NodeNames::of(&system.capabilities());
        dir.write_names(&names)?;
        let mut header = Header::default();
        header.notes.insert("run".to_owned(), dir.name());
        header.notes.insert("seed".to_owned(), seed.to_string());
        header.notes.extend(plan.scenario.clone().map(|name| ("scenario".to_owned(), name)));
        let origin = Instant::now();
        let recorder = match workloads.first().is_none_or(Entry::is_key_value) {
            true => Recorder::create_at(&dir.history(), &header, origin)?,
            false => Recorder::create_empty(&dir.history(), origin)?,
        };
        let mut checks = Checks::default();
        if sees_exits(&*system) {
            checks.expect(Check::Crashes);
        }
        Ok(Session {
            recorder: Arc::new(recorder),
            events: EventLog::create(&dir.events())?,
            has_stalls: false,
            keep_up: None,
            sought: None,
            problems: Mutex::default(),
            checks: Mutex::new(checks),
            reported_crashes: Mutex::default(),
            diagnostics: Mutex::default(),
            plan,
            dir,
            origin,
            system,
            names,
            screen,
            interrupt,
            stop,
        })
    }

    /// Starts the plan's cluster on a network, runs `drive`, and stops the cluster whatever `drive` returns. Only
    /// one that is [kept up](crate::keep_up) is not stopped.
    pub fn with_cluster(
        &self,
        (nodes, disks, speed): (Vec<NodeId>, Disks, Speed),
        lab: Arc<dyn Lab>,
        drive: impl FnOnce(&Cluster) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.phase("start")?;
        let (settings, origin) = (&self.plan.settings, self.origin);
        let config = ClusterConfig {
            nodes,
            spares: Vec::from_iter(self.spare()),
            dir: self.nodes_dir(),
            ready_timeout: self.system.capabilities().start_timeout,
            disks,
            clocks: settings.faults.contains(&FaultKind::Clocks),
        };
        let (system, clock) = (Arc::clone(&self.system), Arc::new(move || nanos(origin.elapsed())));
        let options = StartOptions { speed, has_stalls: self.has_stalls, waits: self.screen.waits.clone() };
        let cluster =
            Cluster::start_unless(config, lab, system, clock, options, &|| self.interrupt.is_requested())?;
        self.report_error(drive(&cluster));
        self.report_error(self.check_clients().and(cluster.clocks().check_speed()));
        self.report_error(self.phase("stop"));
        if !self.interrupt.is_requested() {
            *self.diagnostics.locked() =
                self.screen.waits.during("the diagnostics", || cluster.diagnostics());
        }
        self.report_crashes(&cluster);
        if let Some(keep_up) = &self.keep_up
            && keep_up.is_due(self)
        {
            self.note_watched(&cluster, "end, and left up");
            keep_up.keep(cluster);
            return Ok(());
        }
        let _wait = self.screen.waits.begin("the nodes to stop");
        cluster.stop();
        // A node may also panic while it shuts down.
        self.report_crashes(&cluster);
        self.note_watched(&cluster, "stop");
        cluster.disks().close()
    }

    /// Checks the history, and writes the verdict and the report. A passing run drops its data directories.
    pub fn conclude(
        &self,
        mut facts: RunFacts,
        coverage: Option<(Coverage, Expected)>,
        budget: &Budget,
    ) -> anyhow::Result<RunResult> {
        if self.interrupt.is_requested() {
            self.report(Problem::new(ProblemKind::Interrupted, "interrupted"));
        }
        self.report_dead_threads();
        self.report_error(self.phase("check"));
        let synced = self.recorder.sync().map_err(Into::into);
        facts.broke_off = synced.is_err();
        self.report_error(synced);
        facts.system = self.system.name();
        // The diagnosis names the episodes. An error shows when the complete coverage is written.
        if let Some((coverage, _)) = &coverage {
            let _ = self.dir.write_coverage(coverage);
            facts.coverage = coverage.clone();
        }
        facts.checks = self.checks().clone();
        // Those of the session come first.
        facts.problems.splice(..0, self.problems.locked().clone());
        let wait = self.screen.waits.begin("the checker");
        let concluded = conclude(&self.dir, facts, budget, &|progress| {
            wait.set(&format!(
                "the checker, which has done {} of {} keys",
                progress.keys_done, progress.keys
            ));
        });
        // The checker's error matters more than one in sharing.
        let mut concluded = concluded.inspect_err(|_| drop(self.share(false)))?;
        wait.set("the report");
        let covered = coverage.map_or(Ok(()), |(mut coverage, expected)| {
            ordeal_results::verdict::coverage::complete(&mut coverage, &concluded);
            let mut problems = concluded.result.problems.clone();
            if let Some(record) = &mut coverage.speed {
                record.too_high = speed::too_high(record.factor, &concluded.events, &concluded.history);
                record.liveness_only = speed::is_liveness_only(&problems);
            }
            if concluded.result.summary.exit == 0 {
                coverage.weak = weaknesses(&coverage, &expected, &concluded);
                name_unrecognized_error(&mut coverage.weak, &concluded.result.summary);
                coverage.hint = few_episodes_hint(&coverage, &expected, &concluded);
                coverage.suggested_speed = speed_hint(&coverage, &expected, &concluded);
            }
            if expected.is_required && !coverage.weak.is_empty() {
                problems.push(Problem::new(
                    ProblemKind::Requirement,
                    "the run is weak, and coverage is required",
                ));
                // Without the file, the problems are rebuilt from the findings.
                let _ = concluded.result.set_problems(problems);
            }
            self.dir.write_coverage(concluded.result.coverage.insert(coverage))
        });
        let passed = concluded.result.summary.exit == 0;
        if !passed && let Err(error) = self.dir.write_diagnostics(self.diagnostics.locked().clone()) {
            self.screen.say(&error.to_string());
        }
        if passed {
            self.dir.drop_data();
        }
        if let Err(error) = self.share(passed) {
            self.screen.say(&format!("error: {}", explain(&error)));
        }
        let reported = self.dir.write_report(&report::html(&concluded)).and(covered);
        // Written even if the report failed: a run without a summary counts as interrupted.
        match self.dir.write_result(&concluded.result).and(reported) {
            Ok(()) => {}
            Err(error) if passed => return Err(error.into()),
            // A full disk must not hide a finding.
            Err(error) => self.screen.say(&error.to_string()),
        }
        Ok(concluded.result)
    }

    /// Records that every crash `until` that moment has been reported.
    fn note_watched(&self, cluster: &Cluster, until: &str) {
        if !sees_exits(&*self.system) {
            return;
        }
        let count = cluster.nodes().len();
        let mut evidence = format!("{} watched from start to {until}", counted(count, "node"));
        let excused = excused_exits(cluster);
        if !excused.is_empty() {
            evidence += &format!("; excused: {}", excused.join(", "));
        }
        self.checks().hold(Check::Crashes, count, evidence);
    }

    fn report_dead_threads(&self) {
        // Maelstrom passes such a node, which has no file in which to accept it.
        let is_routed = self.dir.is_routed();
        let is_accepted = |error: &str| is_routed || self.system.is_accepted_crash(error);
        let found = dead_threads::find(&self.dir, &self.dir.read_events().unwrap_or_default(), &is_accepted);
        for problem in found.crashes {
            self.report(problem);
        }
        for warning in found.excused {
            self.warn(warning);
        }
    }

    /// Takes out the files of other programs that hold secrets. What the nodes of a passing run have left is no evidence.
    fn share(&self, passed: bool) -> anyhow::Result<()> {
        let dir = self.dir.path();
        let mut evidence = Vec::new();
        for file in self.dir.foreign_files().into_iter().filter(|file| withheld::has_secret(dir, file)) {
            if passed && dir.join(&file).starts_with(self.dir.nodes()) {
                withheld::discard(dir, &file)?;
            } else {
                evidence.push(file);
            }
        }
        withheld::withhold(dir, &evidence)?;
        Ok(withheld::share(dir)?)
    }

    /// Returns the directory under which the nodes know their files.
    pub(crate) fn nodes_dir(&self) -> PathBuf {
        self.keep_up.as_ref().map_or_else(|| self.dir.nodes(), |keep_up| keep_up.dir.clone())
    }

    /// Returns the node that joins during the run, if the system admits one.
    pub fn spare(&self) -> Option<NodeId> {
        self.plan.settings.spare().filter(|_| self.system.capabilities().admits_spares)
    }

    /// Returns whether each node must work again after the faults. That needs a time that is known to have none.
    pub(crate) fn checks_recovery(&self) -> bool {
        self.system.capabilities().recovers && !self.is_blind()
    }

    /// Returns whether faults may come and go that the run knows nothing about.
    pub(crate) fn is_blind(&self) -> bool {
        self.system.running().is_some_and(RunningSystem::is_blind)
    }

    /// Fails once an external client or a Maelstrom node has broken the protocol.
    pub(crate) fn check_clients(&self) -> anyhow::Result<()> {
        self.system.check_protocol()
    }

    pub fn now_ns(&self) -> u64 {
        self.ns_of(Instant::now())
    }

    /// Returns a moment on the run's clock.
    pub(crate) fn ns_of(&self, moment: Instant) -> u64 {
        nanos(moment.duration_since(self.origin))
    }

    /// Returns the length of the longest fault that has ended.
    pub(crate) fn longest_fault(&self) -> anyhow::Result<Duration> {
        let spans = spans(&self.dir.read_events()?);
        let lengths = spans.iter().filter_map(|span| span.undone_ns()?.checked_sub(span.applied_ns()));
        Ok(Duration::from_nanos(lengths.max().unwrap_or(0)))
    }

    pub fn phase(&self, phase: &str) -> anyhow::Result<()> {
        Ok(self.events.write(&Event::Phase { at_ns: self.now_ns(), phase: phase.to_owned() })?)
    }

    /// Returns whether the run has problems, and all of them have one of these signatures.
    pub(crate) fn has_only_problems(&self, signatures: &[String]) -> bool {
        let problems = self.problems.locked();
        !problems.is_empty() && problems.iter().all(|problem| signatures.contains(&problem.signature))
    }

    /// Records and prints a reason why the run fails, unless it is already known.
    pub fn report(&self, problem: Problem) {
        let mut problems = self.problems.locked();
        if !problems.contains(&problem) {
            self.screen.say(&named_problem(&self.names, &problem).text);
            if self.is_sought(&problem) {
                self.stop.set();
            }
            problems.push(problem);
            // This only helps if the run is killed, and its verdict has the problems anyway.
            let _ = self.dir.write_problems(&problems);
        }
    }

    /// Returns whether the failure that a replay looks for has been reported, so that nothing else needs to be checked.
    pub(crate) fn has_sought_problem(&self) -> bool {
        self.problems.locked().iter().any(|problem| self.is_sought(problem))
    }

    fn is_sought(&self, problem: &Problem) -> bool {
        self.sought.as_ref().is_some_and(|signature| problem.has_signature(signature))
    }

    /// Records something that is wrong, but no reason for the run to fail.
    pub(super) fn warn(&self, warning: Warning) {
        if let Err(error) = self.dir.add_warning(warning) {
            self.screen.say(&error.to_string());
        }
    }

    /// Records that the cluster does not work as it should. After an error of the harness, a fault may still be active
    /// or a node may be down, so the cluster is not to blame.
    pub(crate) fn report_unavailable(&self, description: impl Into<String>) {
        self.report_stuck(Problem::new(ProblemKind::NotRecovered, description));
    }

    /// Like [`Session::report_unavailable`], for a problem that says more.
    pub(crate) fn report_stuck(&self, mut problem: Problem) {
        if self.has_problem(Cause::SetUp) {
            problem = Problem { node: problem.node, ..Problem::new(ProblemKind::SetUp, problem.text) };
        } else if self.system.running().is_some_and(RunningSystem::may_be_disturbed) {
            let text = format!("{}; a fault that is not the run's may be the cause", problem.text);
            problem = Problem { node: problem.node, ..Problem::new(ProblemKind::Undecided, text) };
        }
        problem.at_ns = Some(self.now_ns());
        let is_new = self.problems.locked().iter().all(|earlier| earlier.text != problem.text);
        if is_new {
            self.report(problem);
        }
    }

    pub(crate) fn checks(&self) -> MutexGuard<'_, Checks> {
        self.checks.locked()
    }

    /// Records and prints that a check cannot be evaluated, which the rest of the run treats as a problem.
    pub(crate) fn report_missed(&self, check: Check, reason: impl Into<String>) {
        let reason = reason.into();
        self.checks().miss(check, &reason);
        self.report(Problem::new(ProblemKind::Undecided, reason));
    }

    /// Records an error of the harness itself.
    pub fn report_error(&self, result: anyhow::Result<()>) {
        if let Err(error) = result.context("set-up failed") {
            self.report(Problem::new(ProblemKind::SetUp, explain(&error)));
        }
    }

    /// Records crashes that are not yet known, and returns whether there were any. Each is an event, but crashes that
    /// differ only in nodes and numbers are one problem.
    pub(crate) fn report_crashes(&self, cluster: &Cluster) -> bool {
        let mut reported = self.reported_crashes.locked();
        let new = || {
            let mut crashes = cluster.processes().crashes();
            crashes.retain(|crash| reported.iter().all(|old| (old.node, old.at) != (crash.node, crash.at)));
            // `systemctl stop` signals every process. A node that then exits cleanly has not crashed.
            crashes.retain(|crash| !(crash.is_clean && self.interrupt.is_requested()));
            crashes.sort_by_key(|crash| crash.at);
            crashes
        };
        // The exit that follows a log line needs this time too.
        if new().iter().any(|crash| crash.is_clean || crash.last_lines.is_empty()) {
            self.stop.wait(SIGNAL_DELAY_MAX);
        }
        let crashes = new();
        let has_crashes = !crashes.is_empty();
        for mut crash in crashes {
            if crash.log.is_none() {
                crash.set_output(&cluster.processes().output(crash.node));
            }
            let at_ns = self.now_ns().saturating_sub(nanos(crash.at.elapsed()));
            if !reported.iter().any(|old| crash.repeats(old)) {
                self.report(Problem { at_ns: Some(at_ns), ..crash.problem() });
            }
            reported.push(crash.clone());
            if !crash.is_corruption() {
                let Crash { node, cause, last_lines, .. } = crash;
                let event = Event::Crashed { at_ns, node, how: cause, stderr_tail: last_lines };
                self.report_error(self.events.write(&event).map_err(Into::into));
            }
        }
        if has_crashes {
            // A fatal signal is the most serious failure of a cluster.
            let fatal = reported.iter().filter(|crash| crash.signal.is_some());
            let fatal = Vec::from_iter(fatal.map(|crash| crash.problem().text));
            self.problems.locked().sort_by_key(|problem| !fatal.contains(&problem.text));
        }
        has_crashes
    }

    pub(crate) fn has_problem(&self, cause: Cause) -> bool {
        self.problems.locked().iter().any(|problem| problem.cause == cause)
    }

    /// Returns whether the run is known to fail. A cluster is kept up only for a bug.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_problems() || self.keep_up.as_ref().is_some_and(KeepUp::has_cluster)
    }

    pub(crate) fn has_problems(&self) -> bool {
        !self.problems.locked().is_empty()
    }
}

fn sees_exits(system: &dyn System) -> bool {
    system.running().is_none_or(|running| running.deployment().sees_everything())
}

/// Lists the exits that were no crashes, as the end of a sentence.
pub(crate) fn excused_exits(cluster: &Cluster) -> Vec<String> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for exit in cluster.processes().excused_exits() {
        *counts.entry(exit).or_default() += 1;
    }
    counts.into_iter().map(|(exit, count)| format!("{} of {exit}", counted(count, "exit"))).collect()
}
