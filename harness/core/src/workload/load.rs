//! Starts the clients of a run: those of its workload, and of the workloads that run beside it.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_history::{Budget, Header, Recorder, Verdict};

use super::journal::Journal;
use super::maelstrom::MaelstromClients;
use super::registry::Entry;
use super::{Clients, Context, Generator, Members, Observers, Recording, Setup, Stopped, Tally, Workers};
use crate::op::{Client, Completion, DEPTH_MAX, Op, is_storable};
use crate::plan::{Options, Settings};
use crate::system::{ClientSetup, RoundRobin, Routing, System};

/// The clients of a workload that runs beside another, and the divisor of the run's rate that they get.
const COMPANION_CLIENTS: u32 = 3;
const COMPANION_RATE_DIVISOR: u32 = 16;
/// The size of a trial.
const TRIAL_OPERATIONS: u64 = 150;
const TRIAL_TIME_MAX: Duration = Duration::from_secs(15);

/// One workload of a run: its generator and its history.
pub(crate) struct Part {
    pub(super) setup: Setup,
    pub(super) system: Arc<dyn System>,
    pub(super) members: Members,
    pub(super) read_level: ordeal_client::wire::ReadLevel,
    pub(super) journal: Journal,
    entry: Entry,
    name: Arc<str>,
    generator: Mutex<Box<dyn Generator>>,
    drawn: AtomicU64,
}

/// The running clients of all workloads. The nemesis sees only those of the first.
pub(crate) struct Load(Vec<Box<dyn Clients>>);

impl Part {
    /// Creates the workload's generator. `dir` receives its log.
    pub(crate) fn new(
        entry: Entry,
        (settings, options): (&Settings, &Options),
        system: &Arc<dyn System>,
        members: Members,
        (recorder, dir): (Arc<Recorder>, &Path),
    ) -> anyhow::Result<Part> {
        let (settings, options, features) =
            (settings.clone(), options.clone(), system.capabilities().features);
        let setup = Setup { settings, features, options, dir: dir.to_owned() };
        let generator = entry.workload().generator(&setup)?;
        Ok(Part::of(entry, setup, generator, Arc::clone(system), members, recorder))
    }

    pub(super) fn of(
        entry: Entry,
        setup: Setup,
        generator: Box<dyn Generator>,
        system: Arc<dyn System>,
        members: Members,
        recorder: Arc<Recorder>,
    ) -> Part {
        Part {
            read_level: setup.settings.read_level.into(),
            journal: Journal::new(recorder),
            name: entry.workload().name().into(),
            generator: Mutex::new(generator),
            drawn: AtomicU64::new(0),
            setup,
            system,
            members,
            entry,
        }
    }

    /// Returns the settings of a workload that runs beside one with `settings`.
    pub(crate) fn companion_settings(settings: &Settings) -> Settings {
        let rate = settings.rate.div_ceil(COMPANION_RATE_DIVISOR);
        Settings { clients: COMPANION_CLIENTS, keys: 1, rate, ..settings.clone() }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn next(&self, mut context: Context<'_>) -> anyhow::Result<Op> {
        context.count = self.drawn.fetch_add(1, Ordering::Relaxed);
        let op = self.generator().next(&mut context)?;
        self.adopt(op)
    }

    pub(super) fn complete(
        &self,
        client: usize,
        op: &Op,
        completion: &Completion,
    ) -> anyhow::Result<Option<Op>> {
        self.generator().complete(client, op, completion).map(|op| self.adopt(op)).transpose()
    }

    pub(super) fn final_reads(&self) -> anyhow::Result<Vec<Op>> {
        self.generator().final_reads()?.into_iter().map(|op| self.adopt(op)).collect()
    }

    pub(super) fn final_op(&self, client: usize) -> anyhow::Result<Option<(Op, Duration)>> {
        self.generator().final_op(client).map(|(op, pause)| Ok((self.adopt(op)?, pause))).transpose()
    }

    /// Creates the workload's own client if it has one, and else the system's.
    pub(super) fn connect(&self, setup: ClientSetup, routing: Routing) -> anyhow::Result<Box<dyn Client>> {
        let nodes =
            setup.members.iter().filter(|(node, _)| routing == Routing::Any || **node == setup.prefer);
        let own = nodes.map(|(&node, address)| {
            let address: SocketAddr = address.parse().ok()?;
            Some((node, self.entry.workload().client(self.system.client_address(address))?))
        });
        match own.collect::<Option<Vec<_>>>().filter(|clients| !clients.is_empty()) {
            Some(clients) => Ok(Box::new(RoundRobin::new(clients, setup.prefer))),
            None => self.system.connect(setup, routing),
        }
    }

    pub(super) fn adopt(&self, mut op: Op) -> anyhow::Result<Op> {
        if op.call().is_none() {
            ensure!(
                !op.f.is_empty() && is_storable(&op.key) && is_storable(&op.value),
                "workload {}: an operation needs an `f`, and at most {DEPTH_MAX} levels of nesting",
                self.name
            );
            op.origin = Some((Arc::clone(&self.name), self.entry.builtin().and_then(|it| it.emulation)));
        }
        Ok(op)
    }

    fn generator(&self) -> MutexGuard<'_, Box<dyn Generator>> {
        self.generator.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Load {
    pub(crate) fn start(parts: Vec<Part>) -> anyhow::Result<Load> {
        let start = |(at, part): (usize, Part)| -> anyhow::Result<Box<dyn Clients>> {
            let is_aimed = at == 0 && part.setup.options.is_aimed();
            Ok(match part.system.router().cloned() {
                Some(router) => Box::new(MaelstromClients::start(part, router)?),
                None => Box::new(Workers::start_part(part, is_aimed)?),
            })
        };
        Ok(Load(parts.into_iter().enumerate().map(start).collect::<anyhow::Result<_>>()?))
    }
}

impl Clients for Load {
    fn observers(&self) -> &Observers {
        self.0[0].observers()
    }

    fn tally(&self) -> &Arc<Tally> {
        self.0[0].tally()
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

    fn finish(self: Box<Self>, give_up: &(dyn Fn() -> bool + Sync)) -> anyhow::Result<usize> {
        self.into_iter().map(|clients| clients.finish(give_up)).sum()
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
    let settings = Settings { clients: 1, keys: 1, rate: 1_000, op_timeout_ms: 5_000, ..settings.clone() };
    let options = Options { workload: Some(name.to_owned()), ..Options::default() };
    let part = Part::new(entry.clone(), (&settings, &options), system, members, (Arc::new(recorder), dir))?;
    let (workers, since) = (Box::new(Workers::start_part(part, false)?), Instant::now());
    let is_broken = || system.check_protocol().is_err();
    let completed = || Clients::tally(&*workers).counts().0;
    while completed() < TRIAL_OPERATIONS
        && since.elapsed() < TRIAL_TIME_MAX
        && !workers.failed()
        && !is_broken()
    {
        std::thread::sleep(Duration::from_millis(10));
    }
    let completed = completed();
    let stopped = Clients::stop(workers, &is_broken)?;
    let unread = stopped.finish(&|| is_broken() || since.elapsed() > 2 * TRIAL_TIME_MAX)?;
    system.check_protocol()?;
    let promised = promised.iter().copied().filter(|model| entry.takes(model)).collect();
    let recording = Recording::new(path, entry.is_key_value(), promised, Budget::default());
    // A queue that pops refuses every `ack`.
    if let Some(description) = recording.never_succeeded(&["ack"])? {
        bail!(description);
    }
    ensure!(unread == 0, "{unread} final reads did not succeed");
    let analysis = entry.workload().checker().check(&recording).context("check the history")?;
    ensure!(analysis.verdict == Verdict::Valid, "without faults, the history is {}", analysis.sentence);
    Ok(completed)
}
