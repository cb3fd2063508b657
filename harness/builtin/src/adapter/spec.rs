//! The built-in store's part of the specification of a test.

use std::sync::Arc;

use anyhow::ensure;
use ordeal_base::rng::{Stream, derive, generator};
use ordeal_base::threads::Lock;
use ordeal_client::wire::ClusterId;
use ordeal_history::check::Consistency;
use ordeal_plan::{Options, ReadLevel, Settings};
use ordeal_run::spec::{Adapter, Target, TestSpec};
use ordeal_system::Capabilities;
use ordeal_workload::registry;
use ordeal_workload::registry::ConsistencyOptions;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::certificates::Certificates;
use super::{OrdealOptions, OrdealSystem, tuning};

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
        system.learns_cluster = spec.adapter.deployment().is_some();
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

    fn draw_setup(&self, options: &mut Options, rng: &mut Pcg64Mcg) {
        // 1. The layout. Without a size, the strategy draws three or five nodes.
        match rng.random_range(0..16) {
            0 => _ = options.nodes.get_or_insert(1),
            1 => _ = options.nodes.get_or_insert(4),
            2..=4 => _ = options.groups.get_or_insert(3),
            5 => {
                options.groups.get_or_insert(2);
                options.replicas.get_or_insert(3);
            }
            _ => {}
        }

        // 2. The way in which reads are served. A node refuses a repeated flag.
        let has_read_flag = options.node_args.iter().any(|arg| arg.starts_with("--reads"));
        match rng.random_range(0..8) {
            0 => _ = options.read_level.get_or_insert(ReadLevel::Follower),
            1 if !has_read_flag => options.node_args.push("--reads=lease".to_owned()),
            _ => {}
        }

        // 3. The workload.
        options.draw_workload(&Vec::from_iter(registry::general().skip(1).map(|builtin| builtin.name)), rng);
    }

    fn workloads(&self) -> Vec<String> {
        registry::general().map(|builtin| builtin.name.to_owned()).collect()
    }

    fn complete(&self, mut options: Options) -> anyhow::Result<Options> {
        options.infer_workload();
        let name = options.settings().workload;
        let entry = registry::select(&mut options, &super::capabilities())?;
        ensure!(options.set.is_empty(), "--set needs --system\nhint: the built-in store takes --node-arg");
        ensure!(
            !name.is_of_maelstrom(),
            "the workload {name} is for Maelstrom nodes\nhint: use `ordeal maelstrom test`, or a system file that lists it"
        );
        if options.consistency_models.is_empty()
            && entry.consistency_options() == Some(ConsistencyOptions::Objects)
            && !entry.is_key_value()
        {
            options.consistency_models.push(Consistency::Linearizable.into());
        }
        Ok(options)
    }

    fn tune(&self, options: &mut Options) {
        let mut rng = generator(options.settings().seed, Stream::Settings);
        // On a small machine more load would blur the timing of episodes.
        options.rate.get_or_insert(600);
        let oldest = options.upgrade_from.as_deref().or(options.node_bin.as_deref());
        let varied = tuning::draw(&mut rng, oldest, &options.node_args, options.speed().is_fast());
        options.node_args.splice(..0, varied);
    }
}
