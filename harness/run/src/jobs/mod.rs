//! Drives the jobs workload: collects the effects of jobs while the clients run, and waits for the rest after healing.
//!
//! A queue may hold a job back for a long time, for example until the lease of a dead worker has expired. The wait
//! therefore goes on for as long as jobs keep finishing. It checks nothing, and only records how it ended.

mod effects;
mod trial;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::bail;
use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_base::units::{millis, nanos};
use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_history::Budget;
use ordeal_history::display::counted;
use ordeal_output::exit::Cause;
use ordeal_output::progress::Screen;
use ordeal_results::artifacts::RunDir;
use ordeal_results::artifacts::jobs::{JOBS_VERSION, JobWait, JobsRecord, WaitEnd};
use ordeal_results::verdict::jobs::EFFECTS_HINT;
use ordeal_system::System;
use ordeal_system::file::jobs::{EFFECTS_VARIABLE, JobSettings};
use ordeal_workload::Recording;

use self::effects::Effects;
pub use self::trial::try_jobs;
use super::recovery::{StallClock, Usage, supervise};
use super::session::Session;
use crate::state::RunState;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A wait is announced after this time.
const LONG_WAIT: Duration = Duration::from_secs(3);
/// The shortest idle timeout at a higher speed, which makes neither starts nor TCP's timers faster.
const IDLE_TIMEOUT_FLOOR: Duration = Duration::from_secs(10);

/// The jobs of one run.
pub(super) struct Jobs {
    dir: RunDir,
    origin: Instant,
    settings: JobSettings,
    record: Mutex<JobsRecord>,
    effects: Mutex<Effects>,
}

/// The circumstances of a wait.
struct Waiter<'a> {
    cluster: &'a Cluster,
    screen: &'a Screen,
    /// How long the longest fault lasted. Retries back off, so reconnecting may take as long.
    outage: Duration,
    give_up: &'a dyn Fn() -> bool,
}

/// The waits of a run for its jobs. They all end at once if the workload has no jobs.
pub(crate) struct JobWaits<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
}

impl JobWaits<'_> {
    /// Holds the faults back until a job has run, because a worker that has not connected yet cannot be tested.
    pub(super) fn await_first(&self, give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        let Self { run, cluster } = *self;
        let Some(jobs) = &run.jobs else { return Ok(()) };
        let give_up = || give_up() || !supervise(&run.session, cluster, true);
        jobs.await_first(&Waiter {
            cluster,
            screen: run.session.screen,
            outage: Duration::ZERO,
            give_up: &give_up,
        })
    }

    /// Waits after an episode until a job finishes, and returns whether one did. The next fault could restart a worker
    /// that is stuck, and so hide that.
    pub(super) fn await_next(&self, outage: Duration, give_up: &dyn Fn() -> bool) -> bool {
        let Some(jobs) = &self.run.jobs else { return true };
        let waiter = Waiter { cluster: self.cluster, screen: self.run.session.screen, outage, give_up };
        let (since, timeout) = (Instant::now(), jobs.idle_timeout(&waiter).max(IDLE_TIMEOUT_FLOOR));
        let awaited = |effects: &Effects| {
            (effects.progress < since && effects.flaw.is_none()).then(|| "the workers to resume".to_owned())
        };
        jobs.wait(&waiter, timeout, Duration::MAX, awaited) != Some(WaitEnd::Idle)
    }

    /// Waits for the jobs of a healed cluster. Returns false if that wait was cut short.
    pub(super) fn await_rest(&self, is_over: &dyn Fn() -> bool) -> anyhow::Result<bool> {
        let Self { run, cluster } = *self;
        let Some(jobs) = &run.jobs else { return Ok(true) };
        let session = &run.session;
        // A node that is gone, or a fault that could not be undone, would explain any job that is missing.
        let give_up = || {
            is_over()
                || session.interrupt.is_requested()
                || !supervise(&run.session, cluster, true)
                || !cluster.supervisor().lost().is_empty()
                || session.has_problem(Cause::SetUp)
        };
        let waiter = Waiter {
            cluster,
            screen: session.screen,
            outage: run.session.longest_fault()?,
            give_up: &give_up,
        };
        jobs.await_rest(&waiter)
    }
}

impl Jobs {
    pub(super) fn of_session(session: &Session<'_>) -> anyhow::Result<Jobs> {
        let system = &*session.system;
        let nodes = session.plan.settings.node_ids();
        Jobs::new(system, &session.dir, &session.nodes_dir(), &nodes, session.origin)
    }

    /// Creates the workload's files in `dir`. `cluster` is the directory of the nodes.
    fn new(
        system: &dyn System,
        dir: &RunDir,
        cluster: &Path,
        nodes: &[NodeId],
        origin: Instant,
    ) -> anyhow::Result<Jobs> {
        let settings = system.job_settings()?;
        let mut hostnames = BTreeMap::new();
        for role in system.capabilities().roles {
            hostnames.extend(role.nodes.iter().map(ToString::to_string).zip(role.hostnames));
        }
        let effects = Effects::new(dir, cluster, nodes, origin)?;
        let record = JobsRecord {
            version: JOBS_VERSION,
            promise: settings.promise,
            hostnames,
            wait: None,
            flaw: None,
        };
        dir.write_jobs(&record)?;
        Ok(Jobs {
            dir: dir.clone(),
            origin,
            settings,
            record: Mutex::new(record),
            effects: Mutex::new(effects),
        })
    }

    /// Runs `body`, and meanwhile collects the effects of jobs.
    pub(super) fn collect_during(&self, body: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let is_over = Latch::new();
        let result = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.wait(POLL_INTERVAL) {
                    self.effects.locked().poll();
                }
            });
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(body));
            is_over.set();
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        let mut effects = self.effects.locked();
        effects.close();
        let record = JobsRecord { flaw: effects.flaw.clone(), ..self.record.locked().clone() };
        result.and(self.dir.write_jobs(&record).map_err(Into::into))
    }

    /// Without faults, a job that does not run is far more likely a mistake in the set-up than a bug.
    fn await_first(&self, waiter: &Waiter<'_>) -> anyhow::Result<()> {
        // A worker without a `ready` probe may still be starting.
        let timeout = self.idle_timeout(waiter).max(IDLE_TIMEOUT_FLOOR);
        let is_missing = |effects: &Effects| effects.finished.is_empty() && effects.flaw.is_none();
        let end = self.wait(waiter, timeout, Duration::MAX, |effects| {
            is_missing(effects).then(|| format!("a worker to append a job's id to {EFFECTS_VARIABLE}"))
        });
        if end == Some(WaitEnd::Idle) && self.accepted()?.is_empty() {
            let log = waiter.cluster.system().client_log_tail();
            let reason = self.history().never_succeeded(&[])?.unwrap_or("no job was submitted".to_owned());
            bail!("{reason}{log}\nhint: check the client, or try a longer --op-timeout");
        }
        let mut effects = self.effects.locked();
        if end == Some(WaitEnd::Idle) {
            effects.close();
        }
        match (&effects.flaw, end) {
            (Some(flaw), _) => bail!("{flaw}\nhint: {EFFECTS_HINT}"),
            (None, Some(WaitEnd::Idle)) => {
                bail!("without faults, no job ran within {} s\nhint: {EFFECTS_HINT}", timeout.as_secs())
            }
            (None, _) => Ok(()),
        }
    }

    /// Waits once the clients have stopped, and records the end. Returns false if the waiter gave up.
    fn await_rest(&self, waiter: &Waiter<'_>) -> anyhow::Result<bool> {
        let JobSettings { promise, idle_timeout: declared, wait_limit } = self.settings;
        let speed = waiter.cluster.clocks().speed();
        let idle_timeout = self.idle_timeout(waiter);
        // Whatever has lengthened the idle timeout lengthens the limit too.
        let limit = speed.to_real(wait_limit) + idle_timeout.saturating_sub(speed.to_real(declared));
        let mut missing = self.accepted()?;
        let from_ns = nanos(self.origin.elapsed());
        let end = self.wait(waiter, idle_timeout, limit, |effects| {
            missing.retain(|job| !effects.finished.contains(job));
            if effects.flaw.is_some() || (effects.has_repeats() && !promise.allows_repeats()) {
                None
            } else if missing.is_empty() {
                (!promise.allows_repeats()).then(|| "any job that runs again".to_owned())
            } else {
                Some(counted(missing.len(), "job"))
            }
        });
        self.effects.locked().close();
        let until_ns = nanos(self.origin.elapsed());
        self.record.locked().wait =
            end.map(|end| JobWait { end, from_ns, until_ns, idle_timeout_ms: millis(idle_timeout) });
        Ok(end.is_some())
    }

    /// Waits for as long as `awaited` describes something. Returns `None` if the waiter gave up.
    fn wait(
        &self,
        waiter: &Waiter<'_>,
        idle_timeout: Duration,
        limit: Duration,
        mut awaited: impl FnMut(&Effects) -> Option<String>,
    ) -> Option<WaitEnd> {
        let began = Instant::now();
        let mut clock = StallClock::default();
        loop {
            let now = Instant::now();
            let mut effects = self.effects.locked();
            effects.poll();
            let Some(subject) = awaited(&effects) else { return Some(WaitEnd::Decided) };
            let progress = effects.progress.max(began);
            drop(effects);
            if (waiter.give_up)() {
                return None;
            }
            // A job passes through the nodes one after another, so they are one group.
            let idle = clock.read(progress, now.max(progress), || {
                Usage::of(vec![waiter.cluster.processes().cpu_times()])
            });
            if idle >= idle_timeout {
                return Some(WaitEnd::Idle);
            }
            if now - began >= limit {
                return Some(WaitEnd::Limit);
            }
            if now - began >= LONG_WAIT {
                let state =
                    format!("{} of at most {} s without progress", idle.as_secs(), idle_timeout.as_secs());
                waiter
                    .screen
                    .progress(|| format!("waiting for {subject} ({state}; see `idle_timeout` in [jobs])"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the idle timeout in real time. A node may still have to start, and to reconnect.
    fn idle_timeout(&self, waiter: &Waiter<'_>) -> Duration {
        let declared =
            waiter.cluster.clocks().speed().shorten(self.settings.idle_timeout, IDLE_TIMEOUT_FLOOR);
        declared.max(2 * waiter.outage).max(2 * waiter.cluster.supervisor().start_time())
    }

    /// Returns the jobs whose submission has succeeded.
    fn accepted(&self) -> anyhow::Result<Vec<u64>> {
        let operations = self.history().operations()?;
        let accepted = operations.iter().filter(|operation| operation.completion.is_ok());
        Ok(accepted.filter_map(|operation| operation.op.value.as_u64()).collect())
    }

    fn history(&self) -> Recording {
        Recording::new(self.dir.history(), false, Vec::new(), Budget::default())
    }
}
