//! Settings that are not resolved yet. Flags win over a schedule, that over a system's defaults, and those over
//! the strategy's.

use std::time::Duration;

use anyhow::{bail, ensure};
use ordeal_history::check::Consistency;
use ordeal_history::check::isolation::ConsistencyModel;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use crate::plan::{
    CLIENTS_MAX, CLIENTS_PER_KEY_MAX, Options, Overrides, ReadLevel, Settings, Variation, WorkloadKind,
};
use crate::rng::{Stream, derive};
use crate::system::Capabilities;
use crate::workload::registry::{self, ConsistencyOptions, Entry};

const ACTION_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// Many workloads are emulated on the same few calls, so together they get fewer runs than the default one.
const OTHER_WORKLOAD_PROBABILITY: f64 = 0.2;

/// The settings from one source. They are in two types only because [`Overrides`] cannot gain fields.
#[derive(Debug, Clone, Default)]
pub struct Layer {
    pub overrides: Overrides,
    pub options: Options,
}

impl Layer {
    /// Parses the flag `--NAME=VALUE`.
    pub fn read(name: &str, value: &str) -> Result<Layer, String> {
        Ok(match Options::read(name, value) {
            Some(options) => Layer { options: options?, ..Layer::default() },
            None => Layer { overrides: Overrides::read(name, value)?, ..Layer::default() },
        })
    }

    /// Fills absent values from the layer below. The workload and the time are each one setting, in either form.
    #[must_use]
    pub fn over(self, mut below: Layer) -> Layer {
        if self.has_workload() {
            (below.overrides.workload, below.options.workload) = (None, None);
        }
        if self.overrides.time.is_some() || self.options.auto_time {
            (below.overrides.time, below.options.auto_time) = (None, false);
        }
        let (mut overrides, options) = (self.overrides.or(below.overrides), self.options.or(below.options));
        if options.workload.is_some() {
            overrides.workload = Some(WorkloadKind::PLACEHOLDER);
        }
        Layer { overrides, options }
    }

    /// Returns the settings without fault kinds, with the uniform strategy's defaults for absent values.
    pub fn settings(&self) -> Settings {
        self.overrides.settings(0, Vec::new())
    }

    pub fn workload_name(&self) -> String {
        self.options.workload_name(&self.settings())
    }

    /// Fills in the aimed strategy's defaults, some of which vary with the seed.
    pub fn fill_aimed_defaults(&mut self) {
        let eighths: &[u64] = if self.options.varies(Variation::Workload) { &[0, 1, 4] } else { &[0, 4] };
        let (seed, overrides) = (self.settings().seed, &mut self.overrides);
        // Three nodes reach a bare quorum soonest, but some counting errors need five.
        let is_large =
            overrides.replicas.is_some() || eighths.contains(&(derive(seed, Stream::Settings) % 8));
        let nodes = *overrides.nodes.get_or_insert(if is_large { 5 } else { 3 });
        let clients_max = overrides
            .keys
            .map_or(CLIENTS_MAX, |keys| keys.saturating_mul(CLIENTS_PER_KEY_MAX).clamp(1, CLIENTS_MAX));
        // Per node: four pinned writers, four pinned readers and four clients that follow the leader.
        let clients = *overrides.clients.get_or_insert(nodes.saturating_mul(12).min(clients_max));
        overrides.keys.get_or_insert(clients.div_ceil(CLIENTS_PER_KEY_MAX).max(4));
        overrides.workload.get_or_insert(WorkloadKind::Mixed);
        overrides.op_timeout.get_or_insert(Duration::from_millis(500));
    }

    /// Lets the seed choose how often the system's actions run in the background, unless that is set.
    pub(super) fn draw_action_interval(&mut self, capabilities: &Capabilities) {
        if !capabilities.actions.is_empty() {
            // The low bits choose the size of the cluster.
            let doublings = (derive(self.settings().seed, Stream::Settings) >> 32) % 4;
            self.options.action_interval.get_or_insert(ACTION_INTERVAL_MIN * (1 << doublings));
        }
    }

    /// Selects a workload of transactions if none is named, and an isolation level is.
    pub fn infer_workload(&mut self) {
        let is_isolation = |model: &ConsistencyModel| model.consistency().is_none();
        if !self.has_workload() && self.options.consistency_models.iter().any(is_isolation) {
            self.overrides.workload = Some(WorkloadKind::ListAppend);
        }
    }

    /// Finds the workload, and refuses consistency models that it cannot be checked against.
    pub fn check_workload(&mut self, capabilities: &Capabilities) -> anyhow::Result<Entry> {
        use Consistency::{Acknowledged, Durable, Sequential};
        use ConsistencyOptions::{Fixed, Isolation, Objects};
        let entry = registry::find(&self.workload_name(), capabilities)?;
        ensure!(
            !entry.is_jobs() || self.options.system.is_some(),
            "the workload jobs needs a system with workers\nhint: name one with --system; see docs/workloads.md"
        );
        for model in &self.options.consistency_models {
            let hint = match (entry.consistency_options(), model.consistency()) {
                _ if entry.is_jobs() => "leave it out, and set `promise` in [jobs] of the system file",
                (Some(Fixed), None | Some(Acknowledged | Durable | Sequential)) => {
                    "leave it out, or use --workload list-append or mixed"
                }
                (Some(Objects), None) => {
                    "use linearizable, sequential, durable or acknowledged, or --workload list-append"
                }
                (Some(Isolation), Some(Acknowledged | Durable)) => {
                    "use an isolation level, such as read-committed"
                }
                _ => continue,
            };
            let name = entry.workload().name();
            bail!("--consistency-models {model} does not apply to the workload {name}\nhint: {hint}");
        }
        if entry.consistency_options() == Some(Fixed) {
            self.options.consistency_models.clear();
        }
        Ok(entry)
    }

    /// Refuses the flags of the built-in store, except for the nodes' program if the system `takes_program`.
    pub(super) fn refuse_store_flags(&self, takes_program: bool) -> anyhow::Result<()> {
        let (Layer { overrides, options }, settings) = (self, self.settings());
        let store_flags = [
            ("--groups", settings.groups != 1),
            ("--replicas", settings.replicas.is_some()),
            ("--shards", settings.shards != 1 && overrides.shards.is_some()),
            ("--read-level", settings.read_level != ReadLevel::Linearizable),
            ("--node-bin", !takes_program && overrides.node_bin.is_some()),
            ("--node-arg", !takes_program && !overrides.node_args.is_empty()),
            ("--tls", options.tls == Some(true)),
        ];
        if let Some((flag, _)) = store_flags.iter().find(|(_, is_used)| *is_used) {
            bail!("{flag} applies only to the built-in store\nhint: use --set; see `ordeal system list`");
        }
        Ok(())
    }

    /// In some runs, selects one of these workloads in place of the default, unless one is named or implied.
    pub fn draw_workload(&mut self, names: &[&str], rng: &mut Pcg64Mcg) {
        self.infer_workload();
        if rng.random_bool(OTHER_WORKLOAD_PROBABILITY)
            && !self.has_workload()
            && let Some(name) = names.choose(rng)
            && let Ok(drawn) = Layer::read("workload", name)
        {
            *self = std::mem::take(self).over(drawn);
        }
    }

    fn has_workload(&self) -> bool {
        self.overrides.workload.is_some() || self.options.workload.is_some()
    }
}
