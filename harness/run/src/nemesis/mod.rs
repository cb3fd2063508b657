//! The nemesis injects a run's faults.
//!
//! An aimed plan is a list of `episodes`. Any other plan has timed faults: [`schedule`] runs most of them,
//! and [`admin`] runs each kind that needs the cluster's admin API on a thread of its own. `returns` checks the
//! nodes after each, with the `markers` that episodes use too. `background` runs the
//! system's maintenance actions beside either. `manual` takes the faults of a local cluster, which has no plan.

pub(crate) mod action_error;
pub mod active;
pub mod admin;
mod background;
pub(crate) mod injector;
pub mod manual;
pub(crate) mod markers;
mod returns;
pub(super) mod roles;
pub mod schedule;
mod stalls;
pub mod target;
mod tolerated;
pub(super) mod trigger;
mod victims;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_base::latch::Latch;
use ordeal_cluster::Cluster;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::{FaultKind, has_episodes};
use ordeal_results::artifacts::fault_log::FaultLog;
use ordeal_workload::{Clients, Observers};

use self::active::ActiveFaults;
use self::admin::{CHANGE_TIMEOUT, Changes, Pending, restore};
use self::background::BackgroundActions;
use self::returns::Returns;
use self::schedule::{ScheduleError, TimedFaults};
use self::stalls::FunctionStalls;
pub(crate) use self::tolerated::make_tolerated;
pub(crate) use self::trigger::check_triggers;
use crate::episodes;
use crate::goals::GoalWatch;
use crate::recovery::Failovers;
use crate::state::RunState;
use crate::watchdog::Watchdog;

/// How long a serving cluster may take to restore its initial membership.
const RESTORE_TIME_MAX: Duration = Duration::from_secs(20);

/// The result of a nemesis thread: a change that still has to be undone, if any.
type ThreadResult = Result<Option<Pending>, ScheduleError>;

/// Injects all faults of a plan into a cluster.
pub(crate) struct FaultDriver<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
}

impl FaultDriver<'_> {
    /// Runs the faults while watching for crashes, client errors and interrupts. Returns a change that still
    /// has to be undone.
    pub(super) fn run_until_over(&self, clients: &dyn Clients) -> anyhow::Result<Option<Pending>> {
        let FaultDriver { run, cluster } = *self;
        FunctionStalls { run, cluster }
            .during(|| BackgroundActions { run, cluster }.during(|| self.watch_faults(clients)))
    }

    fn watch_faults(&self, clients: &dyn Clients) -> anyhow::Result<Option<Pending>> {
        let Self { run, cluster } = *self;
        let start = Instant::now();
        let over = Latch::new();
        let _ = clients.observers().hub.set(Arc::clone(cluster.hub()));
        let _ = cluster.client_pause().set(Arc::clone(&clients.observers().pause));
        cluster.hub().set_situation(episodes::STEADY);
        let tally = Arc::clone(clients.tally());
        let _ = cluster.completed().set(Box::new(move || tally.counts().0));
        std::thread::scope(|scope| {
            let faults = scope.spawn(|| {
                let ended = if has_episodes(&run.spec.entries) || run.spec.options.upgrade_from.is_some() {
                    vec![Some(episodes::run(run, cluster, clients, start).map(|()| None))]
                } else {
                    self.all_faults(clients.observers(), start)
                };
                over.set();
                ended
            });
            let watched = Watchdog { run, cluster }.watch(clients, start, &over);
            run.session.stop.set();
            if let Some(goals) = &run.goals {
                goals.end(start.elapsed());
            }
            let ended = cluster
                .supervisor()
                .waits()
                .during("the last fault to end", || faults.join())
                .unwrap_or_else(|_| vec![None]);
            watched?;
            let mut pending = None;
            for ended in ended {
                match ended.context("a nemesis thread panicked; see its message above")? {
                    Ok(left) => pending = pending.or(left),
                    Err(ScheduleError::Store(error)) => return Err(error.into()),
                    Err(ScheduleError::NotVerified { name, reason }) => {
                        let fault = if name == reason.action { String::new() } else { format!("{name}: ") };
                        let text = format!("fault not verified: {fault}{reason}");
                        run.session.report(Problem::new(ProblemKind::SetUp, text));
                    }
                    Err(error @ ScheduleError::NotStarted { .. }) => {
                        let text = format!("a node did not restart: {error}");
                        run.session.report(Problem::new(ProblemKind::NotRecovered, text));
                    }
                }
            }
            let outdated = Vec::from_iter(cluster.system().outdated().iter().map(ToString::to_string));
            if !outdated.is_empty() {
                let description = format!("the upgrade did not finish: {} not replaced", outdated.join(", "));
                run.session.report(Problem::new(ProblemKind::SetUp, description));
            }
            Ok(pending)
        })
    }

    /// Returns the result of each thread, or `None` if it panicked. The first failure stops the others.
    fn all_faults(&self, clients: &Observers, start: Instant) -> Vec<Option<ThreadResult>> {
        let run = self.run;
        let target = self.cluster;
        let returns = Returns { run, cluster: target, clients };
        let (active_faults, now_ns) = (ActiveFaults::default(), || run.session.now_ns());
        let cutoff = run.goals.as_ref().map(GoalWatch::cutoff);
        let changes = Changes {
            plan: &run.session.plan,
            target,
            events: &run.session.events,
            now_ns: &now_ns,
            active_faults: &active_faults,
            start,
            timeout: CHANGE_TIMEOUT,
            stop: run.session.stop,
            cutoff,
        };
        let ended = |outcome: ThreadResult| outcome.inspect_err(|_| run.session.stop.set());
        // A change may need every node.
        let change = |kind| match changes.run(kind) {
            Err(ScheduleError::NotVerified { .. } | ScheduleError::NotStarted { .. })
                if target.supervisor().has_any_failed(start) =>
            {
                Ok(None)
            }
            outcome => outcome,
        };
        // A node that joins again has new files.
        if let Some(audit) = &run.audit
            && run.spec.settings().faults.contains(&FaultKind::Members)
            && !target.system().capabilities().admits_spares
        {
            audit.suspend();
        }
        let over = Latch::new();
        std::thread::scope(|scope| {
            scope.spawn(|| returns.check(&active_faults, &over));
            let kinds = FaultKind::families().filter(|kind| kind.is_change());
            let mut threads: Vec<_> = kinds.map(|kind| scope.spawn(move || ended(change(kind)))).collect();
            threads.push(scope.spawn(|| {
                let log = FaultLog { events: &run.session.events, now_ns: &now_ns };
                let entries = run.spec.entries.clone();
                let await_gaps = || returns.await_gaps();
                let await_service = || Failovers { run, cluster: target, clients }.await_service();
                let schedule = TimedFaults::new(run.spec.settings(), entries, target, log, &active_faults)
                    .without(run.spec.excluded)
                    .ending_at(cutoff)
                    .awaiting(&await_gaps, &await_service);
                ended(schedule.run(start, run.session.stop).map(|()| None))
            }));
            let results = threads.into_iter().map(|thread| thread.join().ok()).collect();
            over.set();
            results
        })
    }

    /// Restores the cluster's initial membership, and returns whether it has that.
    pub(super) fn restore_members(&self, pending: Option<Pending>) -> anyhow::Result<bool> {
        let Self { run, cluster } = *self;
        // Without spares, an episode always completes its change.
        let may_be_changed = cluster.system().capabilities().admits_spares || pending.is_some();
        if !run.spec.settings().faults.contains(&FaultKind::Members) || !may_be_changed {
            return Ok(true);
        }
        if !cluster.supervisor().lost().is_empty() {
            return Ok(has_episodes(&run.spec.entries));
        }
        let asked_ns = run.session.now_ns();
        if let Some(failed) = restore(cluster, &run.session.plan, RESTORE_TIME_MAX) {
            let limit = RESTORE_TIME_MAX.as_secs();
            let description =
                format!("the cluster did not restore its initial membership within {limit} s: {failed}");
            run.session.report_unavailable(description);
            return Ok(false);
        }
        if let Some(Pending { fault, began: true }) = pending {
            let log = FaultLog { events: &run.session.events, now_ns: &|| run.session.now_ns() };
            log.undone(fault, vec![log.evidence(asked_ns, "the initial membership is restored")])?;
        }
        Ok(true)
    }
}
