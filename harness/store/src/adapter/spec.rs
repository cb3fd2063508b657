//! The built-in store's part of the specification of a test.

use std::sync::Arc;

use anyhow::ensure;
use ordeal_client::wire::ClusterId;
use ordeal_harness_core::internal::Lock;
use ordeal_harness_core::internal::registry::{self, ConsistencyOptions};
use ordeal_harness_core::internal::spec::{Adapter, Layer, Target, TestSpec};
use ordeal_harness_core::plan::ReadLevel;
use ordeal_history::check::Consistency;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::certificates::Certificates;
use super::{OrdealOptions, OrdealSystem, tuning};
use crate::plan::Settings;
use crate::rng::{Stream, derive, generator};
use crate::system::Capabilities;

/// The adapter of the built-in store.
pub struct StoreAdapter;

impl Adapter for StoreAdapter {
    fn open(&self, spec: &TestSpec) -> anyhow::Result<Target> {
        let settings = spec.settings();
        let mut system = OrdealSystem::new(OrdealOptions {
            exe: spec.node_bin.clone(),
            cluster: ClusterId(derive(settings.seed, Stream::Cluster)),
            node_args: spec.node_args.clone(),
            groups: settings.groups,
            replicas: settings.replicas,
            shards: settings.shards,
        });
        if spec.options.tls == Some(true) {
            let nodes = Vec::from_iter(settings.node_ids().into_iter().chain(settings.spare()));
            system = Certificates::temporary(&nodes)?.secure(system)?;
        }
        if let Some(old) = &spec.options.upgrade_from {
            system.old.locked().extend(settings.node_ids().into_iter().map(|node| (node, old.clone())));
        }
        Ok(Target::new(Arc::new(system)))
    }

    fn capabilities(&self, _settings: &Settings) -> Capabilities {
        super::capabilities()
    }

    fn draw_setup(&self, layer: &mut Layer, rng: &mut Pcg64Mcg) {
        let overrides = &mut layer.overrides;
        // 1. The layout. Without a size, the strategy draws three or five nodes.
        match rng.random_range(0..16) {
            0 => _ = overrides.nodes.get_or_insert(1),
            1 => _ = overrides.nodes.get_or_insert(4),
            2..=4 => _ = overrides.groups.get_or_insert(3),
            5 => {
                overrides.groups.get_or_insert(2);
                overrides.replicas.get_or_insert(3);
            }
            _ => {}
        }

        // 2. The way in which reads are served. A node refuses a repeated flag.
        let has_read_flag = overrides.node_args.iter().any(|arg| arg.starts_with("--reads"));
        match rng.random_range(0..8) {
            0 => _ = overrides.read_level.get_or_insert(ReadLevel::Follower),
            1 if !has_read_flag => overrides.node_args.push("--reads=lease".to_owned()),
            _ => {}
        }

        // 3. The workload.
        layer.draw_workload(&Vec::from_iter(registry::general().skip(1).map(|builtin| builtin.name)), rng);
    }

    fn complete(&self, mut layer: Layer) -> anyhow::Result<Layer> {
        layer.infer_workload();
        let (name, entry) = (layer.workload_name(), layer.check_workload(&super::capabilities())?);
        ensure!(
            layer.options.set.is_empty(),
            "--set needs --system\nhint: the built-in store takes --node-arg"
        );
        ensure!(
            registry::of_maelstrom().iter().all(|builtin| builtin.name != name),
            "the workload {name} is for Maelstrom nodes\nhint: use `ordeal maelstrom test`, or a system file that lists it"
        );
        if layer.options.consistency_models.is_empty()
            && entry.consistency_options() == Some(ConsistencyOptions::Objects)
            && !entry.is_key_value()
        {
            layer.options.consistency_models.push(Consistency::Linearizable.into());
        }
        Ok(layer)
    }

    fn tune(&self, layer: &mut Layer) {
        let mut rng = generator(layer.settings().seed, Stream::Settings);
        let Layer { overrides, options } = layer;
        // On a small machine more load would blur the timing of episodes.
        overrides.rate.get_or_insert(600);
        let oldest = options.upgrade_from.as_deref().or(overrides.node_bin.as_deref());
        let varied = tuning::draw(&mut rng, oldest, &overrides.node_args, options.speed().is_fast());
        overrides.node_args.splice(..0, varied);
    }
}
