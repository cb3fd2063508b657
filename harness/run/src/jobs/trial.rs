//! Tries the jobs workload without faults, for `ordeal system check`.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use ordeal_cluster::Cluster;
use ordeal_history::{Recorder, Verdict};
use ordeal_output::progress::Screen;
use ordeal_plan::{Options, Settings};
use ordeal_results::artifacts::RunDir;
use ordeal_results::verdict;
use ordeal_system::file::jobs::{Promise, WORKLOAD};
use ordeal_system::{ExternalSystem, System};
use ordeal_workload::{Part, Workers, registry};

use super::{Jobs, POLL_INTERVAL, Waiter};

const SUBMISSIONS: u64 = 10;
const SUBMISSION_TIME_MAX: Duration = Duration::from_secs(15);

/// Submits a few jobs to a cluster whose directory is `dir`, and waits until they have run. Returns their number.
///
/// # Errors
/// If none is accepted, or the system breaks its promise.
pub fn try_jobs(
    system: &Arc<ExternalSystem>,
    cluster: &Cluster,
    settings: &Settings,
    dir: &Path,
) -> anyhow::Result<u64> {
    let run = RunDir::new(dir.to_owned());
    let origin = Instant::now();
    let mut jobs = Jobs::new(&**system, &run, dir, cluster.nodes(), origin)?;
    // Only faults should make a job run again, so the wait ends with the last job. The record keeps the real promise.
    jobs.settings.promise = Promise::AtLeastOnce;
    let settings = Settings { clients: 1, op_timeout_ms: 5_000, ..settings.clone() };
    let entry = registry::find(WORKLOAD, &system.capabilities())?;
    let files = (Arc::new(Recorder::create_empty(&run.history(), origin)?), dir);
    let shared = Arc::clone(system) as Arc<dyn System>;
    let part = Part::new(entry, (&settings, &Options::default()), &shared, cluster.members(), files)?;
    let screen = Screen::new();
    let give_up = || system.check_protocol().is_err() || !cluster.processes().crashed().is_empty();
    let waiter = Waiter { cluster, screen: &screen, outage: Duration::ZERO, give_up: &give_up };
    let result = jobs.collect_during(|| {
        let workers = Workers::start_part(part, false)?;
        let began = Instant::now();
        while workers.tally().counts().0 < SUBMISSIONS && began.elapsed() < SUBMISSION_TIME_MAX && !give_up()
        {
            std::thread::sleep(POLL_INTERVAL);
        }
        workers.stop()?;
        jobs.await_first(&waiter)?;
        jobs.await_rest(&waiter).map(drop)
    });
    screen.clear();
    result?;
    if let Some((node, reason)) = cluster.processes().crashed().first() {
        anyhow::bail!("without faults, {} crashed: {reason}", system.label(*node));
    }
    let analysis = verdict::jobs::check(&run, &jobs.history(), &[])?.analysis;
    ensure!(analysis.verdict == Verdict::Valid, "without faults, the result is {}", analysis.sentence);
    Ok(jobs.accepted()?.len() as u64)
}
