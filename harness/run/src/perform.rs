//! Drives a session from a plan: workload and faults, then healing, recovery and final reads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_base::units::millis;
use ordeal_cluster::{Cluster, NodeState};
use ordeal_history::Recorder;
use ordeal_history::display::counted;
use ordeal_lab::disk::Disks;
use ordeal_output::checks::Check;
use ordeal_output::exit::Cause;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::seconds;
use ordeal_results::artifacts::{Event, spans};
use ordeal_results::verdict::RunStats;
use ordeal_system::NodeView;
use ordeal_workload::node_writes::NodeWrites;
use ordeal_workload::registry::Entry;
use ordeal_workload::{Clients, Load, Part, Stopped, Tally};

use super::Run;
use super::audit::Audit;
use super::durability::Baseline;
use super::monitor::invariants::have_converged;
use super::nemesis::admin::Pending;
use super::nemesis::schedule::heal;
use super::request::AfterFailure;
use super::transport::Start;

/// How long a run that was interrupted waits for its cluster to recover.
const INTERRUPTED_WAIT: Duration = Duration::from_secs(10);
/// With `--time auto` or goals, episodes wait as in a run of this length: up to a minute for the first failover.
const AUTO_TIME_SCALE: Duration = Duration::from_secs(180);
/// A run of the default length may take this many times as long.
const EXTENSION_FACTOR: u32 = 3;
/// How long idle replicas may take to catch up: 40 heartbeats, each of which carries the commit index.
const CONVERGENCE_TIME_MAX: Duration = Duration::from_secs(2);
/// The interval at which the nodes are polled.
const TICK: Duration = Duration::from_millis(100);
/// Ticks between status requests.
const TICKS_PER_VIEW: u32 = 5;
/// How long the final reads may go unanswered in a cluster that is not known to serve.
const UNRECOVERED_SILENCE_MAX: Duration = Duration::from_secs(4);
/// The pause between probes.
const PROBE_PAUSE: Duration = Duration::from_millis(20);

impl Run<'_> {
    /// Starts the cluster, runs clients and faults, heals, reads every key, and stops.
    pub(super) fn perform(&self, stats: &mut RunStats) -> anyhow::Result<()> {
        self.session.checks().expect(Check::FinalReads);
        if self.session.system.capabilities().recovers {
            self.session.checks().expect(Check::Recovery);
        }
        let open = || self.transport.open(self.spec, &self.session, &self.choice);
        let lab = self.session.screen.waits.during("the network", open)?;
        let nodes = self.spec.adapter.nodes(self.spec.settings())?;
        let is_audited = self.audit.as_ref().is_some_and(Audit::needs_disks);
        let disks = if is_audited { Disks::Forgetting } else { self.spec.disks() };
        let mut remains = None;
        let result = self.with_assertions(|hub| {
            self.session.with_cluster((nodes, disks, self.spec.options.speed()), lab, |cluster| {
                hub.get_or_init(|| Arc::clone(cluster.hub()));
                let result = self.observed(cluster, || self.drive(cluster, stats));
                remains = self.end_audit(cluster);
                if cluster.disks().power_losses().count > 0 {
                    self.session.checks().expect(Check::Durability);
                }
                self.coverage.locked().snapshots_installed =
                    super::monitor::snapshots_installed(cluster, &cluster.all_nodes());
                self.coverage.locked().lost_nodes =
                    cluster.supervisor().lost().iter().map(ToString::to_string).collect();
                for violation in self.monitor.violations() {
                    self.session.report(Problem::new(ProblemKind::Invariant, violation));
                }
                result
            })
        });
        let covered = self.transport.cover(&self.session, &mut self.coverage.locked());
        result.and(covered).and(self.transport.close(&self.session))?;
        remains.map_or(Ok(()), |remains| self.confirm_audit(&remains))
    }

    /// Final reads of an untouched cluster would pass, so a run that tested nothing must not be called valid.
    pub(super) fn require_progress(
        &self,
        (completed, failed, unknown): (u64, u64, u64),
    ) -> anyhow::Result<()> {
        let session = &self.session;
        if session.has_problems() || session.interrupt.is_requested() {
            return Ok(());
        }
        let is_effect = |event: &Event| matches!(event, Event::FaultBegan { .. } | Event::Stopped { .. });
        let sent = completed + failed + unknown;
        if is_starved(completed, sent, self.spec.options.is_aimed()) {
            let text = format!("only {completed} of {sent} operations completed; try a longer --op-timeout");
            session.report_missed(Check::History, text);
        } else if ordeal_plan::has_episodes(&self.spec.entries)
            && !session.dir.read_events()?.iter().any(is_effect)
        {
            let text = "no episode could inject a fault; check the leader probe, or try a longer --time";
            session.report_missed(Check::Faults, text);
        }
        Ok(())
    }

    pub(super) fn time(&self) -> Duration {
        Duration::from_millis(self.spec.settings().time_ms)
    }

    /// Returns the time to which the run may be extended.
    pub(super) fn time_limit(&self) -> Duration {
        self.time() * if self.spec.may_extend { EXTENSION_FACTOR } else { 1 }
    }

    /// Returns the time of which episodes take their shares.
    pub(super) fn time_scale(&self) -> Duration {
        if self.spec.options.auto_time {
            AUTO_TIME_SCALE
        } else if self.goals.is_some() {
            self.time().min(AUTO_TIME_SCALE)
        } else {
            self.time()
        }
    }

    /// Reports missed goals, unless a failure or an interrupt explains them. This comes last, because a run with a problem
    /// skips some checks.
    pub(super) fn report_missed_goals(&self) {
        let session = &self.session;
        let is_explained =
            session.has_problems() || session.interrupt.is_requested() || self.violation_seen().is_some();
        if !is_explained
            && let Some(problem) = self.goals.as_ref().and_then(|goals| goals.shortfall(self.time()))
        {
            session.report(problem);
        }
    }

    fn drive(&self, cluster: &Cluster, stats: &mut RunStats) -> anyhow::Result<()> {
        let is_interrupted = || self.session.interrupt.is_requested();
        self.coverage.locked().roles_without_client_port = cluster.supervisor().roles_without_client_port();
        let mut result = self.recovery(cluster, None, &is_interrupted).take_baseline();
        if result.is_ok() && !is_interrupted() {
            let mut writes = NodeWrites::default();
            let test = || self.with_effects(|| self.clients_and_faults(cluster, stats, &mut writes));
            result = self.with_interim_checks(test).and_then(|()| self.inspect_end_state(cluster, writes));
        }
        // A server may not shut down while the probes are connected.
        *self.recovery.locked() = Default::default();
        result
    }

    fn clients_and_faults(
        &self,
        cluster: &Cluster,
        stats: &mut RunStats,
        writes: &mut NodeWrites,
    ) -> anyhow::Result<()> {
        let (session, capabilities) = (&self.session, self.session.system.capabilities());
        let probes = capabilities.takes_probe_writes;
        // A signal to the harness may have stopped the nodes too, and they will not return.
        let is_over = || {
            (session.interrupt.is_requested() && (!probes || !cluster.processes().crashed().is_empty()))
                || session.check_clients().is_err()
                || (!capabilities.recovers && session.has_problems())
        };
        // An operation or a command that the run waits for may need a node that has exited.
        let restart_exited = || {
            if cluster.supervisor().has_permitted_exit() {
                self.supervise(cluster, false);
            }
        };
        let supervise_until_over = || {
            restart_exited();
            is_over()
        };
        // Created before the first operation, because it must see every write.
        let checker = self.online_checker();
        let wait = cluster.supervisor().waits().begin("the clients to start");
        let parts = self.parts(cluster)?;
        self.poll_status(cluster);
        let start = |part, is_aimed| {
            let start =
                Start { session, cluster, is_aimed, give_up: &is_over, restart_exited: &restart_exited };
            self.transport.start_clients(part, &start)
        };
        let baseline = Baseline::take(cluster, &session.dir.nodes());
        let load = Box::new(Load::start(parts, &start)?);
        drop(wait);
        let watched = self.with_online_checker(cluster, checker, || self.under_load(cluster, &load));
        // Clients are stopped and the cluster is healed even after an error.
        let tally = Arc::clone(load.tally());
        let node_writes = Arc::clone(&load.observers().node_writes);
        let acknowledged = load.observers().writes();
        let stopped = cluster
            .supervisor()
            .waits()
            .during("the last operations to end", || load.stop(&supervise_until_over));
        *writes = std::mem::take(&mut node_writes.locked());
        // Commands may still be running, and their checker asks for progress itself.
        let needs_progress = (probes || self.spec.options.is_aimed()) && !capabilities.runs_commands;
        let has_error = stopped.is_err() || !matches!(watched, Ok(Ok(_))) || session.check_clients().is_err();
        if needs_progress && !has_error {
            session.report_error(self.require_progress(tally.counts()));
        }
        self.heal(cluster)?;
        let (stopped, pending) = (stopped?, watched??);
        session.check_clients()?;
        // A fault that could not be undone would fail commands that rely on a healthy cluster.
        if capabilities.runs_commands && session.has_problem(Cause::SetUp) {
            return Ok(());
        }
        if !stopped.has_final_reads() {
            if capabilities.recovers && !session.checks().has_held(Check::Recovery) {
                self.await_recovery(cluster, pending, stats, &supervise_until_over)?;
            }
            if !is_over() && !session.interrupt.is_requested() {
                session.checks().hold(Check::FinalReads, "the workload has none, and ran to its end");
                self.check_durability(cluster, &baseline, acknowledged);
            }
            return Ok(());
        }
        let is_serving = self.await_recovery(cluster, pending, stats, &supervise_until_over)?;
        let was_cut_short = self.recovery.locked().was_cut_short();
        if !is_serving {
            if was_cut_short && !is_over() {
                stats.keys_unread = self.read_unrecovered(cluster, stopped, &tally, &supervise_until_over)?;
            }
            return Ok(());
        }
        self.transport.await_service(cluster, &supervise_until_over)?;
        session.phase("final reads")?;
        let (completed_before, ..) = tally.counts();
        stats.keys_unread = cluster
            .supervisor()
            .waits()
            .during("the final reads", || stopped.finish(&down_for_good(cluster), &supervise_until_over))?;
        if !self.await_jobs(cluster, &is_over)? || is_over() {
            return Ok(());
        }
        if stats.keys_unread == 0 && !session.interrupt.is_requested() {
            let reads = tally.counts().0 - completed_before;
            session.checks().hold(Check::FinalReads, format!("{reads} answered after the last fault"));
            self.check_durability(cluster, &baseline, acknowledged);
        }
        if stats.keys_unread > 0 && self.must_serve(cluster) && !was_cut_short {
            let unread = stats.keys_unread;
            session.report_unavailable(format!("{unread} keys could not be read at the end"));
        }
        self.compare_replicas(cluster);
        Ok(())
    }

    /// Makes the final reads although the cluster takes no writes, for as long as it answers them. They show whether a
    /// violation has cost data. Returns the number of keys that were not read.
    fn read_unrecovered(
        &self,
        cluster: &Cluster,
        clients: Box<dyn Stopped>,
        tally: &Tally,
        is_over: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<usize> {
        self.session.phase("final reads")?;
        let last_answer = Mutex::new((tally.counts().0, Instant::now()));
        let give_up = || {
            let (completed, since) = &mut *last_answer.locked();
            if std::mem::replace(completed, tally.counts().0) != *completed {
                *since = Instant::now();
            }
            since.elapsed() >= UNRECOVERED_SILENCE_MAX
        };
        cluster
            .supervisor()
            .waits()
            .during("the final reads", || clients.finish(&down_for_good(cluster), &|| give_up() || is_over()))
    }

    /// Starts the run's clock once the clients work, and injects the faults. Returns a change that is still to be undone.
    fn under_load(&self, cluster: &Cluster, load: &Load) -> anyhow::Result<Option<Pending>> {
        let (session, clients) = (&self.session, load.observers());
        // After an error of the harness, faults may still be active.
        let give_up = || {
            session.interrupt.is_requested()
                || load.failed()
                || session.check_clients().is_err()
                || session.has_problem(Cause::SetUp)
        };
        self.recovery(cluster, Some(clients), &give_up).sample_clients();
        self.await_first_job(cluster, &give_up)?;
        clients.service.reset_outages();
        session.phase("clients")?;
        self.audit.iter().for_each(|audit| audit.begin(cluster, clients));
        let pending = self.with_stalls(cluster, || self.faults_until_over(cluster, load))?;
        let mut check = self.recovery(cluster, Some(clients), &give_up).after(self.longest_fault()?);
        if check.needs_clients() && pending.is_none() && check.require(true) {
            self.note_recovery(cluster);
        }
        drop(check);
        self.await_writers(cluster, clients, &give_up)?;
        let [reads, writes] = clients.service.longest_outages().map(|time| time.map(millis));
        let mut coverage = self.coverage.locked();
        (coverage.read_outage_ms, coverage.write_outage_ms) = (reads, writes);
        Ok(pending)
    }

    /// Checks the recovery of the healed cluster, and returns whether it serves.
    fn await_recovery(
        &self,
        cluster: &Cluster,
        pending: Option<Pending>,
        stats: &mut RunStats,
        is_over: &dyn Fn() -> bool,
    ) -> anyhow::Result<bool> {
        let (session, since) = (&self.session, Instant::now());
        // A night decides itself how long a run may take after the end of its budget.
        let wait = if self.after_failure == AfterFailure::Finish { Duration::MAX } else { INTERRUPTED_WAIT };
        let give_up = || is_over() || (session.interrupt.is_requested() && since.elapsed() > wait);
        let mut check = self.recovery(cluster, None, &give_up).after(self.longest_fault()?);
        if !check.require(false) {
            return Ok(false);
        }
        if session.system.capabilities().takes_probe_writes {
            let took_ms = millis(since.elapsed());
            stats.recovery_ms = Some(took_ms);
            session.events.write(&Event::Recovered { at_ns: session.now_ns(), took_ms })?;
        } else {
            self.pause_for_recovery(cluster, is_over);
        }
        // A node that is no member need not catch up.
        let is_whole = cluster
            .supervisor()
            .waits()
            .during("the last admin action", || self.restore_members(cluster, pending))?;
        // Nor is anything known about a cluster that has broken an invariant, or that could not be healed.
        let is_sound = self.monitor.violations().is_empty() && !session.has_problem(Cause::SetUp);
        if is_whole && is_sound && check.require(true) {
            self.note_recovery(cluster);
        }
        Ok(true)
    }

    /// Records that the check after the last fault has ended. It has reported each node that is stuck.
    fn note_recovery(&self, cluster: &Cluster) {
        let session = &self.session;
        if !session.system.capabilities().recovers {
            return;
        }
        if let Some(node) = cluster.supervisor().lost().first() {
            session.checks().miss(Check::Recovery, format!("the run gave up on {node}"));
        }
        let nodes = counted(cluster.supervisor().expected_nodes().len(), "node");
        session.checks().hold(Check::Recovery, format!("{nodes} working as before the faults"));
    }

    pub(super) fn longest_fault(&self) -> anyhow::Result<Duration> {
        let spans = spans(&self.session.dir.read_events()?);
        let lengths = spans.iter().filter_map(|span| span.undone_ns()?.checked_sub(span.applied_ns()));
        Ok(Duration::from_nanos(lengths.max().unwrap_or(0)))
    }

    /// Creates the generators. A workload that runs beside the first gets a few clients and its own history.
    fn parts(&self, cluster: &Cluster) -> anyhow::Result<Vec<Part>> {
        let session = &self.session;
        let part = |(at, entry): (usize, &Entry)| {
            let (mut settings, mut recorder) = (self.spec.settings().clone(), Arc::clone(&session.recorder));
            if at > 0 {
                let path = session.dir.companion_history(entry.workload().name());
                settings = Part::companion_settings(&settings);
                recorder = Arc::new(Recorder::create_empty(&path, session.origin)?);
            }
            let files = (recorder, &*session.dir.nodes());
            let setup = (&settings, &self.spec.options);
            Part::new(entry.clone(), setup, &session.system, cluster.members(), files)
        };
        self.workloads.iter().enumerate().map(part).collect()
    }

    /// Gives a system whose recovery cannot be probed the time that it has declared.
    fn pause_for_recovery(&self, cluster: &Cluster, is_over: &dyn Fn() -> bool) {
        let until = Instant::now() + self.session.system.capabilities().recovery_time;
        while Instant::now() < until && !is_over() && !self.session.report_crashes(cluster) {
            self.session.screen.progress(|| "waiting for recovery before the final reads".to_owned());
            std::thread::sleep(PROBE_PAUSE);
        }
    }

    /// Undoes every fault that is still active.
    pub(super) fn heal(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.session.phase("heal")?;
        let _wait = cluster.supervisor().waits().begin("the faults to be healed");
        cluster.disks().clear_faults();
        let (since, now_ns) = (Instant::now(), || self.session.now_ns());
        for error in
            heal(cluster, &self.session.events, &now_ns, &|it| cluster.supervisor().excuses(it, since))?
        {
            self.session.report(Problem::of(error.cause, format!("could not be undone: {}", error.reason)));
        }
        Ok(())
    }

    /// Fetches the status of each node and passes it to the invariant monitor.
    pub(super) fn poll_status(&self, cluster: &Cluster) -> BTreeMap<NodeId, NodeView> {
        let views = cluster.membership().views();
        views.values().for_each(|view| self.monitor.observe(&self.session, view));
        views
    }

    /// Polls until all replicas can be compared. One that still lags afterwards is slow, not incorrect.
    fn compare_replicas(&self, cluster: &Cluster) {
        let since = Instant::now();
        loop {
            let views = self.poll_status(cluster);
            // A system need not report any status.
            let is_done = views.is_empty() || have_converged(&views, &cluster.supervisor().expected_nodes());
            if is_done || since.elapsed() >= CONVERGENCE_TIME_MAX {
                return;
            }
            std::thread::sleep(PROBE_PAUSE);
        }
    }

    /// Waits until the time and the faults are over, or until the loss of a quorum, an error or an interrupt ends
    /// the run early.
    pub(super) fn watch(
        &self,
        cluster: &Cluster,
        clients: &dyn Clients,
        start: Instant,
        faults_over: &Latch,
    ) -> anyhow::Result<()> {
        for tick in 0u32.. {
            let stopped = self.session.stop.wait(TICK);
            if stopped && self.session.interrupt.is_requested() {
                self.session.events.write(&Event::Interrupted { at_ns: self.session.now_ns() })?;
            }
            // A late schedule runs to its end, with the clients still active.
            let are_faults_over = faults_over.is_set();
            let mut may_end = self.spec.options.auto_time || start.elapsed() >= self.time();
            if let Some(goals) = &self.goals {
                goals.update(clients.tally(), &self.session.events);
                may_end |= goals.is_settled(start.elapsed());
            }
            if stopped || (may_end && are_faults_over) {
                return Ok(());
            }
            if !self.supervise(cluster, false) || clients.failed() || self.session.check_clients().is_err() {
                return Ok(());
            }
            if tick % TICKS_PER_VIEW == 0 {
                // A long wait for recovery does not count the time in which load keeps the nodes from a processor.
                clients.trickle_companions(self.waiting_for.locked().is_some());
                self.poll_status(cluster);
                self.audit.iter().for_each(|audit| audit.calibrate(cluster));
            }
            self.session
                .screen
                .progress(|| self.noting_violation(self.progress_line(start.elapsed(), clients)));
        }
        Ok(())
    }

    fn progress_line(&self, elapsed: Duration, clients: &dyn Clients) -> String {
        let (ok, failed, unknown) = clients.tally().counts();
        let is_over = elapsed > self.time();
        let is_extended = self.spec.may_extend && is_over;
        let (elapsed, time) = (seconds(millis(elapsed) / 100 * 100), seconds(millis(self.time())));
        let position = match self.spec.options.auto_time {
            true => {
                let (done, all) = (self.coverage.locked().episodes.len(), self.session.plan.entries.len());
                format!("{elapsed}, episode {} of {all}", all.min(done + 1))
            }
            false if let Some(goals) = &self.goals => format!("{elapsed}, {}", goals.describe()),
            false if is_extended => format!("{elapsed} of at most {}", seconds(millis(self.time_limit()))),
            false if is_over => format!("{elapsed}, finishing after {time}"),
            false => format!("{elapsed} of {time}"),
        };
        let counts = || format!("{ok} operations completed, {failed} failed, {unknown} unknown");
        format!("{position}: {}", self.waiting_for.locked().clone().unwrap_or_else(counts))
    }
}

/// Returns the lost nodes that have no process. One that is only stuck may still answer, and wrongly.
fn down_for_good(cluster: &Cluster) -> Vec<NodeId> {
    let mut lost = cluster.supervisor().lost();
    lost.retain(|&node| {
        matches!(cluster.processes().state(node), NodeState::Down | NodeState::Crashed { .. })
    });
    lost
}

/// Episodes keep the cluster serving most of the time, so under 2% of completions means that it never worked.
/// A timed schedule may keep it down on purpose.
fn is_starved(completed: u64, sent: u64, is_aimed: bool) -> bool {
    completed == 0 || (is_aimed && completed * 50 < sent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_needs_some_completions() {
        assert!(is_starved(0, 1_284, false) && is_starved(18, 1_940, true));
        assert!(!is_starved(18, 1_940, false) && !is_starved(200, 1_940, true));
    }
}
