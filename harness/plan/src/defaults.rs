//! The defaults that depend on the strategy, the seed or other settings.

use std::time::Duration;

use anyhow::bail;
use ordeal_base::rng::{Stream, derive};
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_system::Capabilities;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::{CLIENTS_MAX, CLIENTS_PER_KEY_MAX, Options, ReadLevel, Variation, WorkloadName};

const ACTION_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// Many workloads are emulated on the same few calls, so together they get fewer runs than the default one.
const OTHER_WORKLOAD_PROBABILITY: f64 = 0.2;

impl Options {
    /// Fills in the aimed strategy's defaults, some of which vary with the seed.
    pub fn fill_aimed_defaults(&mut self) {
        let eighths: &[u64] = if self.varies(Variation::Workload) { &[0, 1, 4] } else { &[0, 4] };
        let seed = self.settings().seed;
        // Three nodes reach a bare quorum soonest, but some counting errors need five.
        let is_large = self.replicas.is_some() || eighths.contains(&(derive(seed, Stream::Settings) % 8));
        let nodes = *self.nodes.get_or_insert(if is_large { 5 } else { 3 });
        let clients_max = self
            .keys
            .map_or(CLIENTS_MAX, |keys| keys.saturating_mul(CLIENTS_PER_KEY_MAX).clamp(1, CLIENTS_MAX));
        // Per node: four pinned writers, four pinned readers and four clients that follow the leader.
        let clients = *self.clients.get_or_insert(nodes.saturating_mul(12).min(clients_max));
        self.keys.get_or_insert(clients.div_ceil(CLIENTS_PER_KEY_MAX).max(4));
        self.workload.get_or_insert(WorkloadName::MIXED);
        self.op_timeout.get_or_insert(Duration::from_millis(500));
    }

    /// Lets the seed choose how often the system's actions run in the background, unless that is set.
    pub fn draw_action_interval(&mut self, capabilities: &Capabilities) {
        if !capabilities.actions.is_empty() {
            // The low bits choose the size of the cluster.
            let doublings = (derive(self.settings().seed, Stream::Settings) >> 32) % 4;
            self.action_interval.get_or_insert(ACTION_INTERVAL_MIN * (1 << doublings));
        }
    }

    /// Selects a workload of transactions if none is named, and an isolation level is.
    pub fn infer_workload(&mut self) {
        let is_isolation = |model: &ConsistencyModel| model.consistency().is_none();
        if self.workload.is_none() && self.consistency_models.iter().any(is_isolation) {
            self.workload = Some(WorkloadName::LIST_APPEND);
        }
    }

    /// Refuses the flags of the built-in store, except for the nodes' program if the system `takes_program`.
    pub fn refuse_store_flags(&self, takes_program: bool) -> anyhow::Result<()> {
        let settings = self.settings();
        let store_flags = [
            ("--groups", settings.groups != 1),
            ("--replicas", settings.replicas.is_some()),
            ("--shards", settings.shards != 1 && self.shards.is_some()),
            ("--read-level", settings.read_level != ReadLevel::Linearizable),
            ("--node-bin", !takes_program && self.node_bin.is_some()),
            ("--node-arg", !takes_program && !self.node_args.is_empty()),
            ("--tls", self.tls == Some(true)),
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
            && self.workload.is_none()
            && let Some(name) = names.choose(rng)
        {
            self.workload = Some(WorkloadName::from(*name));
        }
    }
}
