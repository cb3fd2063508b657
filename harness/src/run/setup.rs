//! Resolves the options of a run into the system under test, its defaults and its capabilities.

use std::sync::Arc;
use std::time::Duration;

use super::{Order, means};
use crate::lab::NetChoice;
use crate::plan::{Asked, CLIENTS_MAX, CLIENTS_PER_KEY_MAX, Means, Options, Settings, WorkloadKind};
use crate::rng::{Stream, derive};
use crate::system::{OrdealOptions, OrdealSystem, System};

/// Returns the system under test.
pub(crate) fn system(order: &Order, _options: &Options) -> anyhow::Result<Arc<dyn System>> {
    let settings = &order.settings;
    Ok(Arc::new(OrdealSystem::new(OrdealOptions {
        exe: order.node_bin.clone(),
        cluster: ordeal_client::wire::ClusterId(derive(settings.seed, Stream::Cluster)),
        node_args: order.node_args.clone(),
        groups: settings.groups,
        replicas: settings.replicas,
        shards: settings.shards,
    })))
}

/// Returns the faults that this machine and the system allow.
pub(crate) fn capabilities(settings: &Settings, net: NetChoice) -> Means {
    Means { replicas: settings.replicas, ..means(settings.nodes, settings.groups, net) }
}

/// Fills in the aimed strategy's defaults, some of which vary with the seed.
pub(crate) fn aimed_defaults(mut asked: Asked, seed: u64) -> Asked {
    // Three nodes reach a bare quorum soonest, but some counting errors need five.
    let is_large = asked.replicas.is_some() || derive(seed, Stream::Settings).is_multiple_of(4);
    let nodes = *asked.nodes.get_or_insert(if is_large { 5 } else { 3 });
    let clients_max =
        asked.keys.map_or(CLIENTS_MAX, |keys| keys.saturating_mul(CLIENTS_PER_KEY_MAX).clamp(1, CLIENTS_MAX));
    // Per node: four pinned writers, four pinned readers and four clients that follow the leader.
    let clients = *asked.clients.get_or_insert(nodes.saturating_mul(12).min(clients_max));
    asked.keys.get_or_insert(clients.div_ceil(CLIENTS_PER_KEY_MAX).max(4));
    asked.workload.get_or_insert(WorkloadKind::Mixed);
    asked.op_timeout.get_or_insert(Duration::from_millis(500));
    let mut rng = crate::rng::generator(seed, Stream::Settings);
    let varied = crate::system::ordeal::tuning::draw(&mut rng, asked.node_bin.as_deref(), &asked.node_args);
    asked.node_args.splice(..0, varied);
    asked
}
