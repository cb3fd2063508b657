//! Reads the settings that a system file has for the whole system. They need no cluster and no image.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_client::wire::NodeId;
use ordeal_history::display::counted;
use ordeal_lab as lab;
use ordeal_lab::{LabKind, NetChoice};

use super::roles::Layout;
use super::schema::{Builtin, SystemFile};
use super::template::Scope;
use super::{START_TIMEOUT, commands, excerpt, jobs};
use crate::faults::FaultKind;
use crate::{Gauge, WorkloadPrograms};

/// The settings of a system file, with its present parameters.
#[derive(Clone, Copy)]
pub struct Definition<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) layout: &'a Layout,
    pub(super) here: &'a Path,
}

impl<'a> Definition<'a> {
    /// Returns the text of the system file, into which a compose file has been translated.
    pub fn stored_text(&self) -> &'a str {
        &self.file.stored
    }

    /// Prints the likely mistakes in a compose file. The sandbox loads the file again, and stays silent.
    pub fn print_warnings(&self) {
        for warning in self.file.warnings.iter().filter(|_| !lab::is_inside()) {
            // A closed pipe is not an error.
            let _ = writeln!(std::io::stderr(), "warning: {warning}");
        }
    }

    /// Returns the workloads that a built-in client has without emulation, or `None` for any other client.
    pub fn native_workloads(&self) -> Option<&'static [&'static str]> {
        self.file.client.builtin.and_then(Builtin::workloads)
    }

    /// Returns the workloads that the file asks to emulate with its client's key-value calls.
    pub fn emulated_workloads(&self) -> &'a [String] {
        &self.file.client.emulate
    }

    /// Returns the programs of the workload with this name, if the file defines it.
    pub fn own_workload(&self, name: &str) -> anyhow::Result<Option<WorkloadPrograms>> {
        let Some(spec) = self.file.workload.get(name) else { return Ok(None) };
        let command = |argv| self.scope().command(argv, &spec.env);
        Ok(Some(WorkloadPrograms {
            generator: command(&spec.generator)?,
            checker: spec.checker.as_ref().map(command).transpose()?,
            model: spec.model.as_ref().and_then(|model| model.name()?.parse().ok()),
            model_program: spec.model.as_ref().and_then(|model| model.command()).map(command).transpose()?,
        }))
    }

    /// Returns the file's defaults for flags of `ordeal run`, by flag name. They may depend on the number of `nodes`, if
    /// that is not left to the file.
    pub fn defaults(&self, nodes: Option<u32>) -> anyhow::Result<BTreeMap<String, String>> {
        let usual = self.file.max_nodes.map_or(3, |max| max.min(3)).max(self.file.min_nodes.unwrap_or(1));
        let own = match self.file.defaults.get("nodes") {
            Some(template) => self.scope().render(&template.0)?,
            None => self.layout.size().unwrap_or(usual).to_string(),
        };
        // The reader of the flags reports a number that is invalid.
        let node_count = nodes.or(own.parse().ok()).unwrap_or(usual);
        let scope = self.scope().with("node_count", i64::from(node_count));
        let mut defaults = BTreeMap::from([("nodes".to_owned(), own)]);
        defaults.extend(self.workloads().first().map(|name| ("workload".to_owned(), name.clone())));
        for (flag, value) in &self.file.defaults {
            defaults.insert(flag.replace('_', "-"), scope.render(&value.0)?);
        }
        Ok(defaults)
    }

    /// Checks that its nodes can be started, which needs the kernel backend. Nodes that advertise their addresses would
    /// bypass a proxy.
    pub fn check_network(&self, net: NetChoice) -> anyhow::Result<()> {
        ensure!(
            !self.file.lists_nodes(),
            "the file of {} lists running nodes, which Ordeal cannot start\nhint: test them with `ordeal run`",
            self.file.name
        );
        let choice = lab::choose(net)?;
        let hint = match net {
            NetChoice::Proxy => "leave out --net proxy",
            NetChoice::Auto | NetChoice::Kernel => "`ordeal doctor` shows what to change on this machine",
        };
        ensure!(
            choice.kind == LabKind::Kernel,
            "{} needs network namespaces and cannot use the proxy backend: {}\n\
             hint: {hint}",
            self.file.name,
            choice.why
        );
        Ok(())
    }

    /// Checks that the system can form a cluster of `nodes` nodes.
    pub fn check_size(&self, nodes: u32) -> anyhow::Result<()> {
        let (name, max) = (&self.file.name, self.file.max_nodes.unwrap_or(nodes));
        if let Some(size) = self.layout.size().filter(|size| *size != nodes) {
            let size = counted(size as usize, "node");
            bail!("--nodes {nodes}: the roles of {name} have {size}\nhint: leave out --nodes");
        }
        ensure!(nodes <= max, "--nodes {nodes}: {name} supports at most {max}\nhint: leave out --nodes");
        let min = self.file.min_nodes.unwrap_or(nodes);
        ensure!(nodes >= min, "--nodes {nodes}: {name} needs at least {min}\nhint: leave out --nodes");
        Ok(())
    }

    pub fn start_timeout(&self) -> Duration {
        self.file.start_timeout.map_or(START_TIMEOUT, |timeout| timeout.0)
    }

    /// Returns the gauges that the file has a probe for, with the names of their tables.
    pub fn gauges(&self) -> impl Iterator<Item = (Gauge, &'static str)> + use<'a> {
        let all = [
            (&self.layout.file_of(NodeId(1)).applied, Gauge::Applied, "applied"),
            (&self.layout.file_of(NodeId(1)).snapshots, Gauge::Snapshots, "snapshots"),
        ];
        all.into_iter().filter_map(|(probe, gauge, table)| probe.as_ref().map(|_| (gauge, table)))
    }

    /// Returns whether the workload with this name is that of the commands.
    pub fn is_commands(&self, workload: &str) -> bool {
        workload == commands::WORKLOAD
            && !self.file.workload.contains_key(commands::WORKLOAD)
            && (self.file.commands.is_some() || self.file.has_image())
    }

    /// Returns whether the file lists the built-in workload, and not one of its own with that name.
    pub fn takes_jobs(&self) -> bool {
        self.file.workloads.iter().any(|name| name == jobs::WORKLOAD)
            && !self.file.workload.contains_key(jobs::WORKLOAD)
    }

    /// Returns the published ports of a node, each after the port that it wants on the host, or zero.
    pub fn published_ports(&self, node: NodeId) -> Vec<(u16, u16)> {
        self.layout.file_of(node).publish.iter().map(|it| (it.host, it.port.get())).collect()
    }

    /// Returns whether this was loaded from a compose file. Its stored form has the variables filled in for good.
    pub fn is_compose(&self) -> bool {
        self.file.text != self.file.stored
    }

    /// Returns the present values of the parameters, as assignments for `--set`.
    pub fn assignments(&self) -> Vec<String> {
        self.file.parameters.iter().map(|(name, parameter)| format!("{name}={}", parameter.value)).collect()
    }

    /// Returns the fault kinds that any role allows.
    pub(super) fn faults(&self) -> Vec<String> {
        let tables = self.layout.tables.iter().filter(|table| !table.is_job);
        let mut kinds = Vec::from_iter(tables.flat_map(|table| table.file.faults().names()));
        let mut seen = BTreeSet::new();
        kinds.retain(|kind| seen.insert(kind.clone()));
        kinds
    }

    /// Returns the base kinds in `opt_in_faults`. A template that produces nothing is dropped.
    pub(super) fn opt_in_faults(&self) -> anyhow::Result<Vec<FaultKind>> {
        let mut kinds = Vec::new();
        for template in &self.file.opt_in_faults {
            let name = self.scope().render(template)?;
            if !name.is_empty() {
                let kind = FaultKind::find(&name).filter(|kind| kind.is_base());
                kinds.push(kind.with_context(|| {
                    format!("{name:?} is not a base kind of fault\nhint: name one such as power or clocks")
                })?);
            }
        }
        Ok(kinds)
    }

    pub(super) fn snapshot_lag(&self) -> anyhow::Result<u64> {
        let Some(template) = &self.file.snapshot_lag else { return Ok(0) };
        let text = self.scope().render(&template.0)?;
        text.parse().map_err(|_| anyhow!("expected a number of writes, not {}", excerpt(&text)))
    }

    pub(super) fn durable_copies(&self) -> anyhow::Result<Option<crate::Copies>> {
        let Some(template) = &self.file.durable_copies else { return Ok(None) };
        let text = self.scope().render(&template.0)?;
        match (text.as_str(), text.parse()) {
            ("majority", _) => Ok(Some(crate::Copies::Majority)),
            ("all", _) => Ok(Some(crate::Copies::All)),
            (_, Ok(count)) => Ok((count > 0).then_some(crate::Copies::AtLeast(count))),
            _ => Err(anyhow!(r#"expected "majority", "all" or a number of nodes, not {}"#, excerpt(&text))),
        }
    }

    pub(crate) fn scope(&self) -> Scope<'a> {
        Scope::new(self.file, self.here)
    }

    /// Returns the names of the workloads. A file that has images and names none may have commands in them.
    pub(super) fn workloads(&self) -> Vec<String> {
        let mut names = self.file.workloads.clone();
        let is_implied = self.file.commands.is_some() || (names.is_empty() && self.file.has_image());
        if is_implied && !names.iter().any(|name| name == commands::WORKLOAD) {
            names.push(commands::WORKLOAD.to_owned());
        }
        names
    }

    pub(super) fn has_host_commands(&self) -> bool {
        self.file.commands.as_ref().is_some_and(|it| it.dir.is_some())
    }

    /// Returns whether nodes have names and mounts of their own. Other files behave as in earlier releases.
    pub(super) fn has_machines(&self) -> bool {
        let file = self.file;
        let keys = [&file.image, &file.hostname, &file.data_dir];
        !file.roles.is_empty() || !file.aliases.is_empty() || keys.iter().any(|key| key.is_some())
    }

    pub(super) fn has_setup(&self) -> bool {
        !self.file.setup.is_empty() || !self.layout.jobs().is_empty()
    }
}
