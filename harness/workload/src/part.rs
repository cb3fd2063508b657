//! One workload of a run, as its clients use it: they draw operations from it and record their outcomes.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::ensure;
use ordeal_base::threads::Lock;
use ordeal_history::Recorder;
use ordeal_output::secrets;
use ordeal_plan::{Mix, Options, Settings};
use ordeal_system::op::{Client, Completion, DEPTH_MAX, Op, is_storable};
use ordeal_system::{ClientSetup, RoundRobin, Routing, System};

use super::integers::Integers;
use super::journal::Journal;
use super::masking::Source;
use super::registry::Entry;
use super::{Context, Generator, Members, Setup};

/// The clients of a workload that runs beside another, and the divisor of the run's rate that they get.
const COMPANION_CLIENTS: u32 = 3;
const COMPANION_RATE_DIVISOR: u32 = 16;

/// One workload of a run: its generator and its history.
pub struct Part {
    pub(super) setup: Setup,
    pub(super) system: Arc<dyn System>,
    pub(super) members: Members,
    pub(super) read_level: ordeal_client::wire::ReadLevel,
    pub(super) journal: Journal,
    pub(super) integers: Integers,
    pub(super) mix: Mix,
    entry: Entry,
    name: Arc<str>,
    generator: Mutex<Box<dyn Generator>>,
    drawn: AtomicU64,
    /// Whether the clients go on after a fault, and could so overwrite the evidence of a loss.
    pub(super) outlasts_faults: bool,
}

impl Part {
    /// Creates the workload's generator. `dir` receives its log.
    pub fn new(
        entry: Entry,
        (settings, options): (&Settings, &Options),
        system: &Arc<dyn System>,
        members: Members,
        (recorder, dir): (Arc<Recorder>, &Path),
    ) -> anyhow::Result<Part> {
        let (settings, options, features) =
            (settings.clone(), options.clone(), system.capabilities().features);
        let setup = Setup { settings, features, options, dir: dir.to_owned(), markers: Arc::default() };
        let generator = entry.workload().generator(&setup).map_err(secrets::mask_error)?;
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
        let source = if matches!(entry, Entry::Builtin(_)) { Source::Own } else { Source::Foreign };
        Part {
            read_level: setup.settings.read_level.into(),
            journal: Journal::new(recorder, source),
            integers: Integers::of(&entry),
            mix: setup.options.mix(&setup.settings),
            name: entry.workload().name().into(),
            generator: Mutex::new(generator),
            drawn: AtomicU64::new(0),
            outlasts_faults: true,
            setup,
            system,
            members,
            entry,
        }
    }

    /// Returns the settings of a workload that runs beside one with `settings`.
    pub fn companion_settings(settings: &Settings) -> Settings {
        let rate = settings.rate.div_ceil(COMPANION_RATE_DIVISOR);
        Settings { clients: COMPANION_CLIENTS, keys: 1, rate, ..settings.clone() }
    }

    pub(super) fn is_key_value(&self) -> bool {
        self.entry.is_key_value()
    }

    /// Returns whether an operation is a read that any client may send again, without the generator.
    pub(super) fn is_repeatable(&self, op: &Op) -> bool {
        self.entry.builtin().is_some() && op.is_read() && (op.call().is_some() || op.f == "read")
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn next(&self, mut context: Context<'_>) -> anyhow::Result<Op> {
        context.count = self.drawn.fetch_add(1, Ordering::Relaxed);
        let op = self.generator.locked().next(&mut context).map_err(secrets::mask_error)?;
        self.adopt(op)
    }

    pub(super) fn complete(
        &self,
        client: usize,
        op: &Op,
        completion: &Completion,
    ) -> anyhow::Result<Option<Op>> {
        self.generator.locked().complete(client, op, completion).map(|op| self.adopt(op)).transpose()
    }

    pub(super) fn final_reads(&self) -> anyhow::Result<Vec<Op>> {
        let reads = self.generator.locked().final_reads().map_err(secrets::mask_error)?;
        reads.into_iter().map(|op| self.adopt(op)).collect()
    }

    pub(super) fn final_op(&self, client: usize) -> anyhow::Result<Option<(Op, Duration)>> {
        self.generator.locked().final_op(client).map(|(op, pause)| Ok((self.adopt(op)?, pause))).transpose()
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
}
