//! Resolves the options of a run into the system under test, its defaults and its capabilities.

use std::sync::Arc;

use super::{Order, means};
use crate::lab::NetChoice;
use crate::plan::{Means, Options, Settings};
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
