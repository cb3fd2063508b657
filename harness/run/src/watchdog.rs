//! Watches a cluster under load: restarts nodes that have failed, polls their status, shows the progress, and decides
//! when the workload is over.

use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_base::units::millis;
use ordeal_cluster::Cluster;
use ordeal_plan::seconds;
use ordeal_results::artifacts::Event;
use ordeal_workload::Clients;

use crate::recovery::supervise;
use crate::state::RunState;

/// The interval at which the nodes are polled.
const TICK: Duration = Duration::from_millis(100);
/// Ticks between status requests.
const TICKS_PER_VIEW: u32 = 5;

/// Watches a run while its faults are injected on other threads.
pub(crate) struct Watchdog<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
}

impl Watchdog<'_> {
    /// Waits until the time and the faults are over, or until the loss of a quorum, an error or an interrupt ends
    /// the run early.
    pub(super) fn watch(
        &self,
        clients: &dyn Clients,
        start: Instant,
        faults_over: &Latch,
    ) -> anyhow::Result<()> {
        let Self { run, cluster } = *self;
        for tick in 0u32.. {
            let stopped = run.session.stop.wait(TICK);
            if stopped && run.session.interrupt.is_requested() {
                run.session.events.write(&Event::Interrupted { at_ns: run.session.now_ns() })?;
            }
            // A late schedule runs to its end, with the clients still active.
            let are_faults_over = faults_over.is_set();
            let mut may_end = run.spec.options.auto_time || start.elapsed() >= run.timing.time;
            if let Some(goals) = &run.goals {
                goals.update(clients.tally(), &run.session.events);
                may_end |= goals.is_settled(start.elapsed());
            }
            if stopped || (may_end && are_faults_over) {
                return Ok(());
            }
            if !supervise(&run.session, cluster, false)
                || clients.failed()
                || run.session.check_clients().is_err()
            {
                return Ok(());
            }
            if tick % TICKS_PER_VIEW == 0 {
                // A long wait for recovery does not count the time in which load keeps the nodes from a processor.
                for companion in clients.companions() {
                    companion.trickle(run.recovery.waiting_for().is_some());
                }
                run.monitor.poll(&run.session, cluster);
                run.audit.iter().for_each(|audit| audit.calibrate(cluster));
            }
            run.session
                .screen
                .progress(|| run.monitor.noting_violation(self.progress_line(start.elapsed(), clients)));
        }
        Ok(())
    }

    fn progress_line(&self, elapsed: Duration, clients: &dyn Clients) -> String {
        let run = self.run;
        let (ok, failed, unknown) = clients.tally().counts();
        let is_over = elapsed > run.timing.time;
        let is_extended = run.spec.may_extend && is_over;
        let (elapsed, time) = (seconds(millis(elapsed) / 100 * 100), seconds(millis(run.timing.time)));
        let position = match run.spec.options.auto_time {
            true => {
                let (done, all) = (run.coverage.locked().episodes.len(), run.session.plan.entries.len());
                format!("{elapsed}, episode {} of {all}", all.min(done + 1))
            }
            false if let Some(goals) = &run.goals => format!("{elapsed}, {}", goals.describe()),
            false if is_extended => {
                format!("{elapsed} of at most {}", seconds(millis(run.timing.limit)))
            }
            false if is_over => format!("{elapsed}, finishing after {time}"),
            false => format!("{elapsed} of {time}"),
        };
        let counts = || format!("{ok} operations completed, {failed} failed, {unknown} unknown");
        format!("{position}: {}", run.recovery.waiting_for().unwrap_or_else(counts))
    }
}
