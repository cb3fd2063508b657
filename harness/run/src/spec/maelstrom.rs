//! The adapter of nodes that were written for Maelstrom.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use ordeal_client::wire::NodeId;
use ordeal_lab::router::RouterConfig;
use ordeal_lab::{Choice, NetChoice, router};
use ordeal_output::secrets;
use ordeal_plan as plan;
use ordeal_plan::maelstrom::Parameters;
use ordeal_plan::{Entry, FaultKind, FaultSelection, Options, Settings, Strategy, WorkloadName};
use ordeal_system::{Capabilities, MaelstromSystem};
use ordeal_workload::{maelstrom, registry};

use super::{Adapter, Target, TestSpec};

/// Maelstrom nodes, with the flags of `ordeal maelstrom test` that are not settings of every run.
pub struct MaelstromAdapter(pub Parameters);

impl Adapter for MaelstromAdapter {
    fn open(&self, spec: &TestSpec) -> anyhow::Result<Target> {
        let (parameters, settings) = (&self.0, spec.settings());
        let nodes = parameters.nodes(settings.nodes)?;
        let names = Vec::from_iter(nodes.iter().map(|(_, name)| name.as_str()));
        let topology = maelstrom::topology(&settings.workload, parameters, &names);
        let router = RouterConfig {
            nodes,
            latency: parameters.latency(),
            seed: settings.seed,
            log_sent: parameters.log_net_send,
            log_received: parameters.log_net_recv,
            log_stderr: parameters.log_stderr,
            mask: secrets::mask,
        };
        let (bin, args) = (spec.node_bin.clone(), spec.node_args.clone());
        let system = MaelstromSystem::new(bin, args, topology, self.capabilities(settings), router)?;
        Ok(Target { transport: Box::new(Arc::clone(&system.router)), system: Arc::new(system) })
    }

    fn capabilities(&self, settings: &Settings) -> Capabilities {
        Capabilities {
            takes_probe_writes: false,
            recovers: false,
            reports_leader: false,
            // No other workload needs a leader.
            fails_over: settings.workload == WorkloadName::LIN_KV,
            recovery_time: self.0.recovery_time(),
            tolerates_corrupt_packets: false,
            ..Capabilities::default()
        }
    }

    fn complete(&self, mut options: Options) -> anyhow::Result<Options> {
        let node_bin = options.node_bin.as_ref();
        node_bin.context("--system maelstrom needs a node\nhint: name it with --node-bin")?;
        let workload = options.workload.get_or_insert(WorkloadName::LIN_KV).clone();
        ensure!(
            workload.is_of_maelstrom(),
            "Maelstrom nodes do not support the workload {workload}\nhint: see `ordeal maelstrom test --help`"
        );
        registry::select(&mut options, &Capabilities::default())?;
        options.refuse_store_flags(true)?;
        ensure!(
            options.upgrade_from.is_none(),
            "Maelstrom nodes cannot be upgraded\nhint: leave out --upgrade-from"
        );
        let named = u32::try_from(self.0.nodes.len()).ok().filter(|count| *count > 0);
        let nodes = *options.nodes.get_or_insert(named.unwrap_or(5));
        let mut timeout = Duration::from_secs(5);
        if workload == WorkloadName::LIN_KV {
            timeout = (10 * self.0.latency().mean).clamp(Duration::from_secs(1), Duration::from_secs(60));
        }
        options.strategy.get_or_insert(Strategy::Uniform);
        Ok(options.over(Options {
            clients: Some(nodes),
            time: Some(Duration::from_secs(60)),
            rate: Some(5),
            keys: Some(10),
            shards: Some(1),
            op_timeout: Some(timeout),
            ..Options::default()
        }))
    }

    /// The faults that Maelstrom does not have must be named.
    fn allowed_faults(
        &self,
        settings: &Settings,
        _: NetChoice,
        wanted: FaultSelection,
        _: &Options,
    ) -> plan::FaultSupport {
        let refused = FaultKind::families().filter_map(|kind| match kind {
            FaultKind::Partition => None,
            FaultKind::Kill | FaultKind::Pause | FaultKind::Packets => {
                (!wanted.names_family(kind)).then(|| (kind, "only if named in --faults".to_owned()))
            }
            _ => Some((kind, "Maelstrom nodes take only kill, pause, partition and packets".to_owned())),
        });
        plan::FaultSupport { refused: refused.collect(), ..plan::FaultSupport::of(settings.nodes, 1) }
    }

    fn draw_faults(&self, settings: &Settings, nodes: &[NodeId]) -> Option<Vec<Entry>> {
        Some(self.0.draw(settings, nodes))
    }

    fn nodes(&self, settings: &Settings) -> anyhow::Result<Vec<NodeId>> {
        Ok(self.0.nodes(settings.nodes)?.into_iter().map(|(id, _)| id).collect())
    }

    fn own_network(&self) -> Option<Choice> {
        Some(router::choice())
    }
}
