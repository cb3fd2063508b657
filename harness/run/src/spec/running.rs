//! The adapter of a cluster that is already running. It wraps the adapter of the cluster's system.

use std::sync::Arc;

use anyhow::ensure;
use ordeal_client::wire::NodeId;
use ordeal_lab::NetChoice;
use ordeal_plan::{Entry, FaultSelection, FaultSupport, Options, Settings, Verb};
use ordeal_system::running::{Deployment, Permissions, RunningSystem, restrict_capabilities};
use ordeal_system::{Capabilities, System};
use ordeal_workload::registry;
use rand_pcg::Pcg64Mcg;

use super::{Adapter, FileAdapter, Target, TestSpec};
use crate::episodes::ACTION_PREFIX;
use crate::running::RunningTransport;

/// Others may be using the cluster.
const RATE: u32 = 300;

/// A system on the nodes of a deployment.
pub struct RunningAdapter {
    inner: Arc<dyn Adapter>,
    deployment: Arc<dyn Deployment>,
    name: String,
    /// Whether the user's own programs receive the prefix of the run's keys.
    passes_key_prefix: bool,
}

impl RunningAdapter {
    pub fn of_file(file: FileAdapter, deployment: Arc<dyn Deployment>) -> RunningAdapter {
        let name = file.summary.name.clone();
        let passes_key_prefix = file.system.passes_key_prefix();
        RunningAdapter { inner: Arc::new(file), deployment, name, passes_key_prefix }
    }

    /// `store` is the adapter of the built-in store.
    pub fn of_store(store: Arc<dyn Adapter>, deployment: Arc<dyn Deployment>) -> RunningAdapter {
        RunningAdapter { inner: store, deployment, name: "ordeal".to_owned(), passes_key_prefix: false }
    }

    fn size(&self) -> u32 {
        u32::try_from(self.deployment.addresses().len()).expect("a cluster has few nodes")
    }

    /// Returns whether Ordeal knows where the operations of a workload have their keys.
    fn knows_operations(&self, settings: &Settings) -> bool {
        let entry = registry::find(settings.workload.as_str(), &self.inner.capabilities(settings));
        let is_general = registry::general().any(|builtin| builtin.name == settings.workload.as_str());
        is_general && entry.is_ok_and(|entry| entry.builtin().is_some())
    }
}

impl Adapter for RunningAdapter {
    fn open(&self, spec: &TestSpec) -> anyhow::Result<Target> {
        let Target { system, transport } = self.inner.open(spec)?;
        let mut actions = System::capabilities(&*system).actions;
        actions.retain(|action| is_named(action, spec));
        let knows_operations = self.knows_operations(spec.settings());
        let permissions = Permissions { kinds: spec.kinds, actions, knows_operations };
        let system =
            Arc::new(RunningSystem::new(&self.name, system, Arc::clone(&self.deployment), permissions));
        Ok(Target {
            system: system.clone(),
            transport: Box::new(RunningTransport { system, inner: transport }),
        })
    }

    fn fetch(&self) -> anyhow::Result<()> {
        self.inner.fetch()?;
        self.deployment.enter()
    }

    fn capabilities(&self, settings: &Settings) -> Capabilities {
        restrict_capabilities(self.inner.capabilities(settings))
    }

    fn draw_setup(&self, options: &mut Options, rng: &mut Pcg64Mcg) {
        let workloads = self.workloads();
        options.draw_workload(&Vec::from_iter(workloads.iter().skip(1).map(String::as_str)), rng);
    }

    fn complete(&self, mut options: Options) -> anyhow::Result<Options> {
        let size = self.size();
        let nodes = *options.nodes.get_or_insert(size);
        ensure!(nodes == size, "--nodes {nodes}: the running cluster has {size}\nhint: leave out --nodes");
        // Availability is measured per shard, and those of the cluster are unknown.
        options.shards.get_or_insert(1);
        let mut options = self.inner.complete(options)?;
        options.rate.get_or_insert(RATE);
        let settings = options.settings();
        let workload = &settings.workload;
        ensure!(
            workload.as_str() != ordeal_system::file::jobs::WORKLOAD,
            "the workload {workload} needs nodes that Ordeal starts\nhint: name another with --workload"
        );
        ensure!(
            self.knows_operations(&settings) || self.passes_key_prefix,
            "Ordeal cannot keep the data of the workload {workload} apart from what the cluster already has\n\
             hint: pass {{{{ key_prefix }}}} to its programs under [client] or [commands], and let them put that before each key"
        );
        Ok(options)
    }

    fn allowed_faults(
        &self,
        settings: &Settings,
        _: NetChoice,
        _: FaultSelection,
        _: &Options,
    ) -> FaultSupport {
        // `consent` has refused the kinds that it lacks.
        FaultSupport::of(settings.nodes, 1)
    }

    fn nodes(&self, _settings: &Settings) -> anyhow::Result<Vec<NodeId>> {
        Ok(self.deployment.addresses().keys().copied().collect())
    }

    fn workloads(&self) -> Vec<String> {
        self.inner.workloads()
    }

    fn deployment(&self) -> Option<(&str, &dyn Deployment)> {
        Some((&self.name, &*self.deployment))
    }
}

/// Returns whether the test asks for an action. One may change more than the run's keys, as a compaction does.
fn is_named(action: &str, spec: &TestSpec) -> bool {
    let has_action = |episode: &ordeal_plan::PlannedEpisode| {
        let mut verbs = episode.sequence.walk.iter().map(|step| &step.verb);
        episode.name.strip_prefix(ACTION_PREFIX) == Some(action)
            || verbs.any(|verb| matches!(verb, Verb::Action(name) if name == action))
    };
    !spec.options.interval_of(action).is_zero()
        || spec.entries.iter().filter_map(Entry::episode).any(has_action)
}
