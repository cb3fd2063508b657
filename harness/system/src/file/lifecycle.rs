//! Answers the supervisor's questions from a system file.
//!
//! During an upgrade, a node's files, steps and processes are those of the version that it runs. Its ports, its probes and
//! the order of the starts are always those of the newer.

use std::net::IpAddr;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::Speed;
use ordeal_lab::image::Image;

use super::{Condition, ExternalSystem, NodeProcess};
use crate::{Bootstrap, Hosting, NodeSettings, Place, Provisioning, Readiness};

impl Hosting for ExternalSystem {
    fn settings(&self, node: NodeId) -> NodeSettings {
        let running = self.version_of(node).layout.file_of(node);
        NodeSettings {
            ports: self.layout.file_of(node).ports.values().map(|port| port.get()).collect(),
            inherited_client_port: if self.runs_commands() {
                None
            } else {
                self.layout.inherited_client_port(node)
            },
            tolerated_exits: self.layout.tolerated_exits(node),
            lock_files: running.lock_files.clone(),
            stop_grace_period: running.stop_grace_period.map(|time| time.0),
        }
    }

    fn image(&self, node: NodeId) -> Option<&Image> {
        self.version_of(node).images().image_of(node)
    }

    fn stop_signals(&self, place: &Place) -> anyhow::Result<Vec<Signal>> {
        self.version_of(place.node).programs().stop_signals(place)
    }

    fn log_paths(&self, place: &Place) -> anyhow::Result<Vec<PathBuf>> {
        self.version_of(place.node).programs().log_paths(place)
    }

    fn process_beside(&self, place: &Place, words: &[String]) -> anyhow::Result<Option<NodeProcess>> {
        self.programs().beside(place, words).map(Some)
    }
}

impl Provisioning for ExternalSystem {
    fn prepare(&self, speed: Speed) -> anyhow::Result<()> {
        self.check_installed()?;
        self.set_speed(speed);
        Ok(())
    }

    fn speed(&self) -> Speed {
        self.shared.speed()
    }

    fn attach(&self, place: &Place, dir: &Path, namespace: Option<PathBuf>) -> anyhow::Result<()> {
        self.bind_to_cluster(place, dir, namespace)
    }

    fn place_of(&self, node: NodeId) -> anyhow::Result<Place> {
        self.version_of(node).programs().place_of(node)
    }

    fn jobs(&self) -> Vec<NodeId> {
        self.layout.jobs()
    }

    fn write_files(&self, place: &Place, dir: &Path) -> anyhow::Result<()> {
        self.version_of(place.node).node_files().write_files(place, dir)
    }

    fn renew_files(&self, place: &Place) -> anyhow::Result<()> {
        self.reconfiguration().renew_files(place)
    }

    fn initializes_late(&self, node: NodeId) -> bool {
        self.layout.file_of(node).start_in_order || !self.layout.prerequisites(node).is_empty()
    }

    fn initialize(&self, place: &Place) -> anyhow::Result<()> {
        self.version_of(place.node).setup().initialize(place)
    }

    fn save_node_values(&self, place: &Place) -> anyhow::Result<()> {
        self.captures().save_node_values(place)
    }

    fn late_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>> {
        self.version_of(place.node).node_files().late_files(place)
    }

    fn take_changed_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>> {
        let Some(upgrade) = &self.upgrade else { return Ok(Vec::new()) };
        upgrade.take_changed_files(&self.node_files(), place)
    }
}

impl Bootstrap for ExternalSystem {
    fn prerequisites(&self, node: NodeId) -> Vec<(NodeId, Condition)> {
        self.layout.prerequisites(node)
    }

    fn has_setup(&self) -> bool {
        self.definition().has_setup()
    }

    fn set_up(&self, place: &Place, is_local: bool, node_logs: &dyn Fn() -> String) -> anyhow::Result<()> {
        self.setup().set_up(place, is_local, node_logs)
    }

    fn awaits_captures(&self) -> bool {
        self.captures().awaits_captures()
    }

    fn has_after_start(&self, node: NodeId) -> bool {
        !self.layout.file_of(node).after_start.is_empty()
    }

    fn run_after_start(
        &self,
        node: NodeId,
        on_failure: &dyn Fn(anyhow::Error) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.setup().run_after_start(node, on_failure)
    }
}

impl Readiness for ExternalSystem {
    fn is_listening(&self, node: NodeId, ip: IpAddr) -> bool {
        self.status().is_listening(node, ip)
    }

    fn has_ready_probe(&self, node: NodeId) -> bool {
        self.status().ready_probe_of(node).is_some()
    }

    fn check_ready(&self, node: NodeId, output: &dyn Fn() -> String) -> anyhow::Result<()> {
        self.status().check_ready(node, output)
    }

    fn check_serves(&self) -> anyhow::Result<()> {
        self.clients().check_serves()
    }
}
