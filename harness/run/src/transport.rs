//! How the harness and the nodes reach each other: over sockets on a network backend, or through a router of
//! messages.

use std::sync::Arc;

use anyhow::Context;
use ordeal_base::text::printable;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_lab as lab;
use ordeal_lab::router::Router;
use ordeal_lab::{Choice, Keep, Lab};
use ordeal_plan::{FaultKind, Settings};
use ordeal_results::artifacts::Coverage;
use ordeal_workload::maelstrom::MaelstromClients;
use ordeal_workload::{Clients, Part, Workers};

use super::session::Session;
use crate::spec::TestSpec;

pub trait Transport: Send + Sync {
    /// Returns the lines with which a run begins. `faults` lists its fault kinds, and `run` names its directory.
    fn introduce(&self, spec: &TestSpec, choice: &Choice, faults: &str, run: String) -> Vec<String>;

    /// Sets up the network between the nodes.
    fn open(&self, spec: &TestSpec, session: &Session<'_>, choice: &Choice) -> anyhow::Result<Arc<dyn Lab>>;

    /// Starts the clients of one workload.
    fn start_clients(&self, part: Part, start: &Start<'_>) -> anyhow::Result<Box<dyn Clients>>;

    /// Waits for anything that the final operations need and that the recovery check has not seen.
    fn await_service(&self, _cluster: &Cluster, _give_up: &dyn Fn() -> bool) -> anyhow::Result<()> {
        Ok(())
    }

    /// Adds what the clients did to the coverage.
    fn cover(&self, _session: &Session<'_>, _coverage: &mut Coverage) -> anyhow::Result<()> {
        Ok(())
    }

    /// Stores what the network has counted.
    fn close(&self, _session: &Session<'_>) -> anyhow::Result<()> {
        Ok(())
    }
}

/// The circumstances in which clients start.
pub struct Start<'a> {
    pub session: &'a Session<'a>,
    pub cluster: &'a Cluster,
    /// Whether some of them are pinned to nodes.
    pub is_aimed: bool,
    pub give_up: &'a dyn Fn() -> bool,
    /// Restarts the nodes that were allowed to exit, and have.
    pub restart_exited: &'a dyn Fn(),
}

/// Nodes that listen on sockets, with one thread for each client.
pub(crate) struct Sockets;

impl Transport for Sockets {
    fn introduce(&self, spec: &TestSpec, choice: &Choice, faults: &str, run: String) -> Vec<String> {
        let mut lines = vec![format!("network: {} ({}); faults: {faults}", choice.kind, choice.why), run];
        let left_out =
            Vec::from_iter(spec.left_out.iter().map(|(kind, reason)| format!("{kind} ({reason})")));
        if !left_out.is_empty() {
            lines[0] += &format!("; left out: {}", left_out.join(", "));
        }
        let parameters = spec.options.assignments();
        if !parameters.is_empty() {
            lines.push(printable(&format!("parameters: {}", parameters.join(", "))));
        }
        lines
    }

    fn open(&self, spec: &TestSpec, session: &Session<'_>, choice: &Choice) -> anyhow::Result<Arc<dyn Lab>> {
        let nodes: Vec<NodeId> = spec.settings().node_ids().into_iter().chain(session.spare()).collect();
        let lab = lab::open(choice.kind, &nodes).context("set up the network")?;
        lab.seed_heals(spec.settings().seed);
        let pcap = spec.environment.pcap || spec.entries.iter().any(ordeal_plan::Entry::counts_messages);
        if pcap || spec.settings().faults.contains(&FaultKind::Packets) {
            lab.keep(&Keep { dir: session.dir.path().to_owned(), origin: session.origin, pcap })?;
        }
        Ok(lab)
    }

    fn start_clients(&self, part: Part, start: &Start<'_>) -> anyhow::Result<Box<dyn Clients>> {
        Ok(Box::new(Workers::start_part(part, start.is_aimed)?))
    }
}

impl Transport for Arc<Router> {
    fn introduce(&self, spec: &TestSpec, _: &Choice, faults: &str, run: String) -> Vec<String> {
        let Settings { workload, nodes, clients, .. } = spec.settings();
        let mut lines =
            vec![format!("workload {workload}; nodes: {nodes}; clients: {clients}; faults: {faults}"), run];
        let aliases = self.nodes().iter().filter(|(id, name)| id.to_string() != *name);
        let aliases = Vec::from_iter(aliases.map(|(id, name)| format!("{name} is {id}")));
        lines.extend(
            (!aliases.is_empty()).then(|| format!("in faults and file names, {}", aliases.join(", "))),
        );
        lines
    }

    fn open(&self, _: &TestSpec, session: &Session<'_>, _: &Choice) -> anyhow::Result<Arc<dyn Lab>> {
        self.keep(&Keep { dir: session.dir.path().to_owned(), origin: session.origin, pcap: false })?;
        Ok(self.clone())
    }

    fn start_clients(&self, part: Part, _: &Start<'_>) -> anyhow::Result<Box<dyn Clients>> {
        Ok(Box::new(MaelstromClients::start(part, Arc::clone(self))?))
    }

    fn close(&self, session: &Session<'_>) -> anyhow::Result<()> {
        Ok(session.dir.write_network_counts(&self.counts()?)?)
    }
}
