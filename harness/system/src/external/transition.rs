//! The former names of methods that have moved, until their callers follow.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_base::node_id::NodeId;
use ordeal_lab::NetChoice;

use super::commands::{Templates, TestCommand};
use super::states::RareState;
use super::{ExternalSystem, states};
use crate::sdk::{Collector, Outlet};
use crate::{Gauge, WorkloadPrograms};

impl ExternalSystem {
    pub fn collect_assertions(&self, dir: &Path, origin: Instant) -> anyhow::Result<&Arc<Collector>> {
        self.reporting.collect_assertions(dir, origin)
    }

    pub fn collector(&self) -> anyhow::Result<&Arc<Collector>> {
        self.reporting.collector()
    }

    pub fn stored_text(&self) -> &str {
        self.definition().stored_text()
    }

    pub fn print_warnings(&self) {
        self.definition().print_warnings();
    }

    pub fn native_workloads(&self) -> Option<&'static [&'static str]> {
        self.definition().native_workloads()
    }

    pub fn emulated_workloads(&self) -> &[String] {
        self.definition().emulated_workloads()
    }

    pub fn own_workload(&self, name: &str) -> anyhow::Result<Option<WorkloadPrograms>> {
        self.definition().own_workload(name)
    }

    pub fn defaults(&self, nodes: Option<u32>) -> anyhow::Result<BTreeMap<String, String>> {
        self.definition().defaults(nodes)
    }

    pub fn check_network(&self, net: NetChoice) -> anyhow::Result<()> {
        self.definition().check_network(net)
    }

    pub fn check_size(&self, nodes: u32) -> anyhow::Result<()> {
        self.definition().check_size(nodes)
    }

    pub fn start_timeout(&self) -> Duration {
        self.definition().start_timeout()
    }

    pub fn gauges(&self) -> impl Iterator<Item = (Gauge, &'static str)> {
        self.definition().gauges()
    }

    pub fn try_client(&self) -> anyhow::Result<()> {
        self.clients().try_client()
    }

    pub fn client_may_need_cluster(&self) -> bool {
        self.clients().client_may_need_cluster()
    }

    pub fn is_commands(&self, workload: &str) -> bool {
        self.definition().is_commands(workload)
    }

    pub fn has_commands(&self) -> bool {
        self.commands().has_commands()
    }

    pub fn command_timeout(&self) -> Duration {
        self.commands().command_timeout()
    }

    pub fn harmless_exit_code(&self) -> Option<i32> {
        self.commands().harmless_exit_code()
    }

    pub fn templates(&self) -> anyhow::Result<Templates> {
        self.commands().templates()
    }

    pub fn idle_templates(&self) -> Vec<String> {
        self.commands().idle_templates()
    }

    pub fn misnamed(&self, commands: &[TestCommand]) -> BTreeSet<String> {
        self.commands().misnamed(commands)
    }

    pub fn can_enter(&self, node: NodeId) -> bool {
        self.commands().can_enter(node)
    }

    pub fn command_process(
        &self,
        command: &TestCommand,
        dir: &Path,
        outlet: (&Outlet, bool),
    ) -> anyhow::Result<Command> {
        self.commands().command_process(command, dir, outlet)
    }

    pub fn takes_jobs(&self) -> bool {
        self.definition().takes_jobs()
    }

    pub fn clock_obstacle(&self, node: NodeId) -> Option<String> {
        self.programs().clock_obstacle(node)
    }

    pub fn states(&self) -> anyhow::Result<Vec<RareState>> {
        states::states(self.definition())
    }
}
