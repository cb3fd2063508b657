//! Starts the clients of a run: those of its workload, and of the workloads that run beside it.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use ordeal_client::wire::NodeId;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_history::{Budget, Header, Recorder, Verdict};
use ordeal_plan::{LoadLevel, Options, Settings};
use ordeal_system::System;

use super::part::Part;
use super::registry::Entry;
use super::{Clients, Members, Observers, Recording, Stopped, Workers};

/// The size of a trial.
const TRIAL_OPERATIONS: u64 = 150;
const TRIAL_TIME_MAX: Duration = Duration::from_secs(15);

/// The running clients of all workloads. The nemesis sees only those of the first.
pub struct Load(Vec<Box<dyn Clients>>);

impl Load {
    /// `start` starts the clients of one part, pinned to nodes if its second argument is true.
    pub fn start(
        parts: Vec<Part>,
        start: &dyn Fn(Part, bool) -> anyhow::Result<Box<dyn Clients>>,
    ) -> anyhow::Result<Load> {
        let start = |(at, part): (usize, Part)| {
            let is_aimed = at == 0 && part.setup.options.is_aimed();
            start(part, is_aimed)
        };
        Ok(Load(parts.into_iter().enumerate().map(start).collect::<anyhow::Result<_>>()?))
    }
}

impl Clients for Load {
    fn observers(&self) -> &Observers {
        self.0[0].observers()
    }

    fn set_level(&self, load: LoadLevel) {
        self.0.iter().for_each(|clients| clients.set_level(load));
    }

    fn companions(&self) -> Vec<&Observers> {
        self.0[1..].iter().map(|clients| clients.observers()).collect()
    }

    fn failed(&self) -> bool {
        self.0.iter().any(|clients| clients.failed())
    }

    fn stop(self: Box<Self>, give_up: &(dyn Fn() -> bool + Sync)) -> anyhow::Result<Box<dyn Stopped>> {
        self.0.iter().for_each(|clients| clients.observers().stop());
        // Stops all of them before it returns the first error.
        let stopped = Vec::from_iter(self.0.into_iter().map(|clients| clients.stop(give_up)));
        Ok(Box::new(stopped.into_iter().collect::<anyhow::Result<Vec<_>>>()?))
    }
}

impl Stopped for Vec<Box<dyn Stopped>> {
    fn has_final_reads(&self) -> bool {
        self.iter().any(|clients| clients.has_final_reads())
    }

    fn finish(
        self: Box<Self>,
        down: &[NodeId],
        limit: Duration,
        give_up: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<usize> {
        self.into_iter().map(|clients| clients.finish(down, limit, give_up)).sum()
    }
}

/// Runs a workload briefly with one client and no faults, and checks its history, which goes into `dir`. Every
/// kind of operation must succeed at least once. Returns the number that did.
pub fn trial(
    entry: &Entry,
    (settings, promised): (&Settings, &[ConsistencyModel]),
    system: &Arc<dyn System>,
    members: Members,
    dir: &Path,
) -> anyhow::Result<u64> {
    let name = entry.workload().name();
    let path = dir.join(format!("history-{name}.jsonl"));
    let recorder = match entry.is_key_value() {
        true => Recorder::create(&path, &Header::default())?,
        false => Recorder::create_empty(&path, Instant::now())?,
    };
    let settings = Settings {
        workload: name.into(),
        clients: 1,
        keys: 1,
        rate: 1_000,
        op_timeout_ms: 5_000,
        ..settings.clone()
    };
    let options = Options::default();
    let part = Part::new(entry.clone(), (&settings, &options), system, members, (Arc::new(recorder), dir))?;
    let (workers, since) = (Box::new(Workers::start_part(part, false)?), Instant::now());
    let is_broken = || system.check_protocol().is_err();
    let completed = || workers.tally().counts().0;
    while completed() < TRIAL_OPERATIONS
        && since.elapsed() < TRIAL_TIME_MAX
        && !workers.failed()
        && !is_broken()
    {
        std::thread::sleep(Duration::from_millis(10));
    }
    let completed = completed();
    let stopped = Clients::stop(workers, &is_broken)?;
    let unread =
        stopped.finish(&[], TRIAL_TIME_MAX, &|| is_broken() || since.elapsed() > 2 * TRIAL_TIME_MAX)?;
    system.check_protocol()?;
    let promised = promised.iter().copied().filter(|model| entry.takes(model)).collect();
    let recording = Recording::new(path, entry.is_key_value(), promised, Budget::default());
    // A queue that pops refuses every `ack`.
    if let Some(description) = recording.never_succeeded(&["ack"])? {
        bail!(description);
    }
    ensure!(unread == 0, "{unread} final reads did not succeed");
    let analysis = super::checker::check_with_secrets(&*entry.workload().checker(), &recording)
        .context("check the history")?;
    ensure!(analysis.verdict == Verdict::Valid, "without faults, the history is {}", analysis.sentence);
    Ok(completed)
}
