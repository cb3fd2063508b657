//! The [`Adapter`] trait: what a kind of system contributes to a test before it runs.

use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_lab::{Choice, NetChoice};
use ordeal_plan as plan;
use ordeal_plan::{Entry, FaultSelection, Options, Settings};
use ordeal_system::running::Deployment;
use ordeal_system::{Capabilities, System};
use rand_pcg::Pcg64Mcg;

use super::TestSpec;
use crate::transport::{Sockets, Transport};

/// A kind of system. Only [`fetch`](Self::fetch) and [`open`](Self::open) may start anything, since a dry run calls the rest.
pub trait Adapter: Send + Sync {
    /// Creates the system for one run.
    fn open(&self, spec: &TestSpec) -> anyhow::Result<Target>;

    /// Gets whatever needs the network, before the sandbox is entered.
    fn fetch(&self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Returns what the system declares about itself.
    fn capabilities(&self, settings: &Settings) -> Capabilities;

    /// Draws a size, a workload and the like, where the layer has none. If they turn out to conflict with its other
    /// settings, the run draws again.
    fn draw_setup(&self, _layer: &mut Options, _rng: &mut Pcg64Mcg) {}

    /// Fills in the system's defaults, and refuses settings that do not apply to it.
    fn complete(&self, options: Options) -> anyhow::Result<Options> {
        Ok(options)
    }

    /// Adds the system's own defaults for the aimed strategy.
    fn tune(&self, _layer: &mut Options) {}

    /// Returns the fault kinds that the machine and the system allow.
    fn allowed_faults(
        &self,
        settings: &Settings,
        net: NetChoice,
        _wanted: FaultSelection,
        _options: &Options,
    ) -> plan::FaultSupport {
        machine_faults(settings, net)
    }

    /// Draws the faults of the uniform strategy, if the system has a way of its own.
    fn draw_faults(&self, _settings: &Settings, _nodes: &[NodeId]) -> Option<Vec<Entry>> {
        None
    }

    /// Returns the ids of the nodes, without the spare.
    fn nodes(&self, settings: &Settings) -> anyhow::Result<Vec<NodeId>> {
        Ok(settings.node_ids())
    }

    /// Returns the workloads that it lists as its own.
    fn workloads(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the size of its smallest cluster.
    fn nodes_min(&self) -> u32 {
        1
    }

    /// Returns whether its data is of no use without the values that its set-up captures.
    fn captures_values(&self) -> bool {
        false
    }

    /// Returns the network backend of a system that brings its own. Its nodes have no sockets and no disks.
    fn own_network(&self) -> Option<Choice> {
        None
    }

    /// Returns the name of the system and the place of its nodes, if those are already running.
    fn deployment(&self) -> Option<(&str, &dyn Deployment)> {
        None
    }
}

/// A system that is ready to start, and the way to its nodes.
pub struct Target {
    pub system: Arc<dyn System>,
    pub transport: Box<dyn Transport>,
}

impl Target {
    /// Returns a target whose nodes listen on sockets.
    pub fn new(system: Arc<dyn System>) -> Target {
        Target { system, transport: Box::new(Sockets) }
    }
}

/// The adapter of a user's [`System`].
impl Adapter for Arc<dyn System> {
    fn open(&self, _spec: &TestSpec) -> anyhow::Result<Target> {
        Ok(Target::new(Arc::clone(self)))
    }

    fn capabilities(&self, _settings: &Settings) -> Capabilities {
        System::capabilities(&**self)
    }
}

pub(super) fn machine_faults(settings: &Settings, net: NetChoice) -> plan::FaultSupport {
    let machine = crate::capabilities(settings.nodes, settings.groups, net);
    plan::FaultSupport { replicas: settings.replicas, ..machine }
}
