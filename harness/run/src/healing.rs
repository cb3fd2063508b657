//! Brings a cluster back after the last fault: undoes what is still active, waits for its recovery, and reads what a
//! cluster that has not recovered still answers.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_base::units::millis;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, NodeState};
use ordeal_history::display::counted;
use ordeal_output::checks;
use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_plan::FaultKind;
use ordeal_results::artifacts::{Event, Warning};
use ordeal_results::verdict::RunStats;
use ordeal_workload::progress::Failing;
use ordeal_workload::{Clients, Stopped, Tally};

use crate::nemesis::FaultDriver;
use crate::nemesis::admin::Pending;
use crate::nemesis::schedule::heal;
use crate::recovery::{Check, stall_limit};
use crate::request::AfterFailure;
use crate::state::RunState;

/// How long a run that was interrupted waits for its cluster to recover.
const INTERRUPTED_WAIT: Duration = Duration::from_secs(10);
/// How long the final reads may go unanswered in a cluster that is not known to serve.
const UNRECOVERED_SILENCE_MAX: Duration = Duration::from_secs(4);
/// How long the final reads may wait in a run whose violation has settled its result.
const SETTLED_READ_LIMIT: Duration = Duration::from_secs(10);
/// The pause between probes.
const PROBE_PAUSE: Duration = Duration::from_millis(20);

/// The cluster of a run whose faults are over.
pub(crate) struct Healing<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
}

impl Healing<'_> {
    /// Undoes every fault that is still active.
    pub(super) fn heal(&self) -> anyhow::Result<()> {
        let Self { run, cluster } = *self;
        run.session.phase("heal")?;
        let _wait = cluster.supervisor().waits().begin("the faults to be healed");
        cluster.disks().clear_faults();
        self.end_foreign_faults();
        let (since, now_ns) = (Instant::now(), || run.session.now_ns());
        for error in
            heal(cluster, &run.session.events, &now_ns, &|it| cluster.supervisor().excuses(it, since))?
        {
            run.session.report(Problem::of(error.cause, format!("could not be undone: {}", error.reason)));
        }
        Ok(())
    }

    /// Checks the recovery while the clients still work, because only their operations show some of it.
    pub(super) fn await_recovery_under_load(
        &self,
        load: &dyn Clients,
        stats: &mut RunStats,
        give_up: &dyn Fn() -> bool,
    ) -> anyhow::Result<()> {
        let Self { run, cluster } = *self;
        let session = &run.session;
        let clients = load.observers();
        // A failure may have left a change of members half done, and a node that is no member need not work.
        let may_lack_member =
            run.spec.settings().faults.contains(&FaultKind::Members) && session.has_problems();
        let is_sound = run.monitor.violations().is_empty() && !may_lack_member;
        let capabilities = session.system.capabilities();
        self.end_foreign_faults();
        if session.checks_recovery() && is_sound {
            let mut check = Check::begin(run, cluster, Some(clients), give_up)
                .with_companions(load.companions())
                .after(session.longest_fault()?);
            check.require(true);
            if capabilities.takes_probe_writes {
                stats.recovery_ms = check.time_to_serve().map(millis);
            }
        }
        let progress = clients.progress.locked();
        let mut idle = cluster.supervisor().expected_nodes();
        idle.retain(|&node| progress.has_never_answered(node));
        run.recovery.note_idle(idle);
        // The history of key-value calls shows this by itself.
        if !run.workloads[0].is_key_value()
            && let Some(Failing { name, misses, last_error }) = progress.futile_kind()
        {
            let error = last_error.lines().next().unwrap_or_default();
            let reason = format!("`{name}` never worked in {misses} attempts, so it was not tested: {error}");
            session.checks().miss(checks::Check::History, printable(&reason));
        }
        Ok(())
    }

    /// Checks the recovery of the healed cluster, and returns whether it serves.
    pub(super) fn await_recovery(
        &self,
        pending: Option<Pending>,
        stats: &mut RunStats,
        is_over: &dyn Fn() -> bool,
    ) -> anyhow::Result<bool> {
        let Self { run, cluster } = *self;
        let (session, since) = (&run.session, Instant::now());
        // A night decides itself how long a run may take after the end of its budget.
        let wait = if run.spec.guidance.after_failure == AfterFailure::Finish {
            Duration::MAX
        } else {
            INTERRUPTED_WAIT
        };
        let give_up = || is_over() || (session.interrupt.is_requested() && since.elapsed() > wait);
        let mut check = Check::begin(run, cluster, None, &give_up).after(run.session.longest_fault()?);
        if !check.require(false) {
            return Ok(false);
        }
        if session.system.capabilities().takes_probe_writes {
            // The wait began under load.
            let took_ms = stats.recovery_ms.unwrap_or(0) + millis(since.elapsed());
            stats.recovery_ms = Some(took_ms);
            session.events.write(&Event::Recovered { at_ns: session.now_ns(), took_ms })?;
        } else {
            self.pause_for_recovery(is_over);
        }
        // A node that is no member need not catch up.
        let is_whole = cluster
            .supervisor()
            .waits()
            .during("the last admin action", || FaultDriver { run, cluster }.restore_members(pending))?;
        // Nor is anything known about a cluster that has broken an invariant, or that could not be healed.
        let is_sound = run.monitor.violations().is_empty() && !session.has_problem(Cause::SetUp);
        if is_whole && is_sound && !session.is_blind() && check.require(true) {
            // It holds the lock on what the run knows of its recovery.
            drop(check);
            self.note_recovery();
        }
        Ok(true)
    }

    fn end_foreign_faults(&self) {
        let session = &self.run.session;
        if let Some(running) = session.system.running() {
            session.report_error(running.deployment().end_foreign_faults());
        }
    }

    /// Records that the check after the last fault has ended. It has reported each node that is stuck.
    fn note_recovery(&self) {
        let session = &self.run.session;
        if !session.system.capabilities().recovers {
            return;
        }
        if let Some(node) = self.cluster.supervisor().lost().first() {
            session.checks().miss(checks::Check::Recovery, format!("the run gave up on {node}"));
        }
        let unchecked = self.run.recovery.unchecked_nodes();
        if !unchecked.is_empty() && !session.events.verified.locked().is_empty() {
            let reason = format!(
                "too few operations before the first fault to check the recovery of {}; \
                 try a higher --rate, or more --clients",
                Warning::list(&unchecked)
            );
            session.checks().miss(checks::Check::Recovery, reason);
        }
        let idle = self.run.recovery.idle_nodes();
        let mut working = self.cluster.supervisor().expected_nodes();
        working.retain(|node| !idle.contains(node));
        let mut evidence = format!("{} working as before the faults", counted(working.len(), "node"));
        if !idle.is_empty() {
            evidence += &format!("; {} never worked", Warning::list(&idle));
        }
        session.checks().hold(checks::Check::Recovery, working.len(), evidence);
    }

    /// Makes the final reads although the cluster takes no writes, for as long as it answers them. They show whether a
    /// violation has cost data. Returns the number of keys that were not read.
    pub(super) fn read_unrecovered(
        &self,
        clients: Box<dyn Stopped>,
        tally: &Tally,
        is_over: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<usize> {
        self.run.session.phase("final reads")?;
        let last_answer = Mutex::new((tally.counts().0, Instant::now()));
        let give_up = || {
            let (completed, since) = &mut *last_answer.locked();
            if std::mem::replace(completed, tally.counts().0) != *completed {
                *since = Instant::now();
            }
            since.elapsed() >= UNRECOVERED_SILENCE_MAX
        };
        self.cluster.supervisor().waits().during("the final reads", || {
            clients.finish(&down_for_good(self.cluster), self.read_limit(), &|| give_up() || is_over())
        })
    }

    /// Returns how long the final reads wait for an answer, and for the replicas to agree.
    pub(super) fn read_limit(&self) -> Duration {
        let run = self.run;
        if run.monitor.violation_seen().is_some() && run.spec.guidance.after_failure != AfterFailure::Finish {
            return SETTLED_READ_LIMIT;
        }
        stall_limit(run, self.cluster)
    }

    /// Gives a system whose recovery cannot be probed the time that it has declared.
    fn pause_for_recovery(&self, is_over: &dyn Fn() -> bool) {
        let run = self.run;
        let until = Instant::now() + run.session.system.capabilities().recovery_time;
        while Instant::now() < until && !is_over() && !run.session.report_crashes(self.cluster) {
            run.session.screen.progress(|| "waiting for recovery before the final reads".to_owned());
            std::thread::sleep(PROBE_PAUSE);
        }
    }
}

/// Returns the lost nodes that have no process. One that is only stuck may still answer, and wrongly.
pub(super) fn down_for_good(cluster: &Cluster) -> Vec<NodeId> {
    let mut lost = cluster.supervisor().lost();
    lost.retain(|&node| {
        matches!(cluster.processes().state(node), NodeState::Down | NodeState::Crashed { .. })
    });
    lost
}
