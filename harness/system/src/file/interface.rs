//! Answers the questions that a run asks of any system, with the parts of a system file.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use ordeal_client::wire::NodeId;
use ordeal_lab::net::kernel::node_at;

use super::jobs::{self, JobSettings};
use super::states::{self, RareState};
use super::{ExternalSystem, FILE_NAME, NodeProcess, UPGRADE_FILE_NAME};
use crate::op::Client;
use crate::running::Attachable;
use crate::sdk::Reporting;
use crate::{
    Bootstrap, Capabilities, ClientSetup, ClusterAdmin, Diagnostic, Gauge, Hosting, NodeAccess, NodeView,
    Place, Provisioning, Readiness, Routing, System, SystemClient, WorkloadPrograms, Workloads,
};

impl System for ExternalSystem {
    fn name(&self) -> String {
        match self.check_installed() {
            Ok("") | Err(_) => self.file.name.clone(),
            Ok(version) => format!("{} ({version})", self.file.name),
        }
    }

    fn build(&self) -> Option<String> {
        // An error shows when the nodes start.
        self.describe_build().ok()
    }

    /// Returns the main process only. A cluster starts all of the file's processes.
    fn command(&self, place: &Place) -> Command {
        let declared =
            self.layout.file_of(place.node).process.first().and_then(|program| program.command.as_ref());
        let unresolved = |_| Command::new(declared.map_or("", |argv| &argv.program));
        self.programs()
            .node_processes(place, false)
            .map_or_else(unresolved, |mut processes| processes.swap_remove(0).command)
    }

    fn processes(&self, place: &Place, bootstrap: bool) -> anyhow::Result<Vec<NodeProcess>> {
        self.version_of(place.node).programs().starting_processes(place, bootstrap)
    }

    /// Readiness is probed instead.
    fn ready(&self, _line: &str) -> Option<SocketAddr> {
        None
    }

    fn client(&self, setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        Ok(Box::new(self.clients().client_for(&setup, Routing::Any)?))
    }

    fn connect(&self, mut setup: ClientSetup, routing: Routing) -> anyhow::Result<Box<dyn Client>> {
        setup.members.retain(|node, _| routing == Routing::Any || *node == setup.prefer);
        Ok(Box::new(self.clients().client_for(&setup, routing)?.client))
    }

    fn capabilities(&self) -> Capabilities {
        self.declarations().capabilities()
    }

    /// A node that serves no clients has the first of its ports.
    fn client_address(&self, address: SocketAddr) -> SocketAddr {
        let node = if let IpAddr::V4(ip) = address.ip() { node_at(ip) } else { None };
        let ports = &self.layout.file_of(node.unwrap_or(NodeId(1))).ports;
        SocketAddr::new(
            address.ip(),
            ports.get("client").or(ports.values().next()).map_or(0, |port| port.get()),
        )
    }

    fn is_crash_line(&self, line: &str) -> bool {
        self.file.crash_patterns.iter().any(|pattern| pattern.0.is_match(line))
    }

    fn is_accepted_crash(&self, message: &str) -> bool {
        self.file.accepted_crashes.iter().any(|pattern| pattern.0.is_match(message))
    }

    fn is_corruption_line(&self, line: &str) -> bool {
        self.file.corruption_patterns.iter().any(|pattern| pattern.0.is_match(line))
    }

    fn damaged_endings(&self) -> &str {
        &self.data_suffixes
    }

    /// Writes the file, with the parameters and the base directory that are in effect.
    fn save(&self, dir: &Path) -> anyhow::Result<()> {
        self.previous().iter().try_for_each(|previous| previous.save_as(&dir.join(UPGRADE_FILE_NAME)))?;
        self.save_as(&dir.join(FILE_NAME))
    }

    fn outdated(&self) -> Vec<NodeId> {
        let Some(upgrade) = &self.upgrade else { return Vec::new() };
        let nodes = self.attachment.hosts.get().into_iter().flat_map(|hosts| hosts.keys().copied());
        nodes.filter(|&node| upgrade.is_outdated(&self.layout, node)).collect()
    }

    fn upgrade(&self, node: NodeId) {
        if let Some(upgrade) = &self.upgrade {
            upgrade.replace(node);
        }
    }

    fn check_protocol(&self) -> anyhow::Result<()> {
        self.clients().check_client_starts();
        self.shared.error.get().map_or(Ok(()), |error| bail!("{error}"))
    }

    fn view(&self, address: SocketAddr, timeout: Duration) -> Option<NodeView> {
        // Listed nodes may differ only in their ports.
        let node = match self.attachment.deployment.get() {
            Some(deployment) => deployment.addresses().iter().find(|(_, own)| **own == address)?.0,
            None => self.attachment.hosts.get()?.iter().find(|(_, ip)| **ip == address.ip())?.0,
        };
        self.status().role(*node, timeout)
    }

    fn gauge(&self, node: NodeId, gauge: Gauge, output: &dyn Fn() -> String) -> Option<u64> {
        self.status().read_gauge(node, gauge, output)
    }

    fn snapshot_marker(&self) -> Option<&str> {
        self.file.snapshot_installed.as_deref()
    }

    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        self.file.admin.faults().next().map(|_| self as _)
    }

    fn disputed_member(&self, nodes: &[NodeId]) -> Option<NodeId> {
        self.administration().disputed_member(nodes)
    }

    fn action(&self, name: &str, node: NodeId) -> anyhow::Result<String> {
        self.administration().run_action(name, node)
    }

    fn diagnostics(&self, access: &NodeAccess) -> Vec<Diagnostic> {
        // Those of a local cluster were written for a cluster of the run's own, and may read any key.
        if self.attachment.deployment.get().is_some() && !self.lists_nodes() {
            return Vec::new();
        }
        self.diagnosis().run_diagnostics(access.node)
    }

    fn assumes_bounded_drift(&self) -> bool {
        !self.file.tolerates_clock_drift
    }

    fn has_raft_invariants(&self) -> bool {
        self.file.one_leader_per_term
    }

    fn label(&self, node: NodeId) -> String {
        self.layout.label(node)
    }

    fn hosting(&self) -> &dyn Hosting {
        self
    }

    fn provisioning(&self) -> Option<&dyn Provisioning> {
        Some(self)
    }

    fn bootstrap(&self) -> &dyn Bootstrap {
        self
    }

    fn readiness(&self) -> Option<&dyn Readiness> {
        Some(self)
    }

    fn workloads(&self) -> Option<&dyn Workloads> {
        Some(self)
    }

    fn attachable(&self) -> Option<&dyn Attachable> {
        Some(self)
    }

    fn reporting(&self) -> Option<&Reporting> {
        Some(&self.reporting)
    }

    fn rare_states(&self) -> Vec<RareState> {
        // Loading the file has checked them.
        states::states(self.definition()).unwrap_or_default()
    }

    fn job_settings(&self) -> anyhow::Result<JobSettings> {
        jobs::job_settings(self.definition())
    }

    fn client_log_tail(&self) -> String {
        self.shared.log_tail()
    }

    fn save_private(&self, dir: &Path) -> anyhow::Result<bool> {
        let path = dir.join(FILE_NAME);
        fs::write(&path, format!("# {}\n{}", self.name(), self.stored_table()?))
            .with_context(|| format!("write {}", path.display()))?;
        Ok(true)
    }
}

impl Workloads for ExternalSystem {
    fn names(&self) -> Vec<String> {
        self.definition().workloads()
    }

    fn is_commands(&self, workload: &str) -> bool {
        self.definition().is_commands(workload)
    }

    fn native_workloads(&self) -> Option<&'static [&'static str]> {
        self.definition().native_workloads()
    }

    fn emulated_workloads(&self) -> &[String] {
        self.definition().emulated_workloads()
    }

    fn own_workload(&self, name: &str) -> anyhow::Result<Option<WorkloadPrograms>> {
        self.definition().own_workload(name)
    }
}
