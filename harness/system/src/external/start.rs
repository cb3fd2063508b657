//! The parts of a node's start that a system file decides: its files, its steps, its order and its ports.

use std::fs;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use ordeal_base::node_id::NodeId;
use ordeal_lab::clocks::Speed;
use ordeal_lab::machine::{Entry, publish_names};
use ordeal_output::secrets::Foreign;

use super::output::Output;
use super::roles::Condition;
use super::template::Scope;
use super::{ExternalSystem, child, hosts_of};
use crate::{Place, ToleratedExits};

impl ExternalSystem {
    /// Binds the system to a cluster, given any node's place. External clients will log into `dir`.
    pub fn bind_to_cluster(&self, place: &Place, dir: &Path) -> anyhow::Result<()> {
        let (hosts, absolute) = (hosts_of(place)?, std::path::absolute(dir)?);
        if self.has_machines() {
            publish_names(&self.host_lines(&hosts), &dir.join("hosts"))?;
        }
        self.hosts.get_or_init(|| hosts);
        self.load_captured(dir)?;
        self.load_node_values(&Vec::from_iter(self.hosts()?.keys().copied()), dir)?;
        self.write_inline_files(self.cluster_dir.get_or_init(|| absolute))?;
        let has_client_process = |system: &ExternalSystem| system.file.client.command.is_some();
        if self.clients.log.get().is_none()
            && self.previous().into_iter().chain([self]).any(has_client_process)
        {
            let log = Arc::new(Output::logged_to(&std::path::absolute(dir.join("client.log"))?)?);
            // Two versions must not both rotate the file.
            for system in self.previous().into_iter().chain([self]) {
                system.clients.log.get_or_init(|| Arc::clone(&log));
            }
        }
        self.previous().map_or(Ok(()), |previous| previous.bind_to_cluster(place, dir))
    }

    /// Makes client processes and commands run at the speed of the nodes.
    pub fn set_speed(&self, speed: Speed) {
        self.clients.speed.get_or_init(|| speed);
        self.previous().iter().for_each(|previous| previous.set_speed(speed));
    }

    pub fn speed(&self) -> Speed {
        self.clients.speed.get().copied().unwrap_or_default()
    }

    /// Returns the place of a node or a job in the attached cluster, as at its first start.
    pub fn place_of(&self, node: NodeId) -> anyhow::Result<Place> {
        let (hosts, cluster) =
            (self.hosts()?, self.cluster_dir.get().context("the cluster has not started")?);
        let address = |ip: IpAddr| SocketAddr::new(ip, 0).to_string();
        Ok(Place {
            node,
            dir: self.data_dir(node, cluster),
            listen: address(self.ip_of(node, hosts).context("the node is not in this cluster")?),
            members: hosts.iter().map(|(node, ip)| (*node, address(*ip))).collect(),
            joins: false,
            dial: Default::default(),
        })
    }

    /// Returns the numbers of the jobs, which run while a new cluster starts.
    pub fn jobs(&self) -> Vec<NodeId> {
        self.layout.nodes.keys().copied().filter(|&node| self.layout.table(node).is_job).collect()
    }

    /// Returns the name of a node or a job in messages.
    pub fn label(&self, node: NodeId) -> String {
        match (self.layout.size(), self.layout.nodes.get(&node)) {
            (Some(size), Some(own)) if node.0 > size => format!("the job {}", own.names[0]),
            (Some(_), Some(own)) => format!("{node} ({})", own.names[0]),
            _ => node.to_string(),
        }
    }

    /// Returns what the first start of a node or a job waits for.
    pub fn prerequisites(&self, node: NodeId) -> Vec<(NodeId, Condition)> {
        let (table, own) = (self.layout.table(node), self.layout.nodes.get(&node));
        let before = self.layout.members(&table.role).take_while(|other| *other < node).last();
        let before = before.filter(|_| table.file.start_in_order).map(|other| (other, Condition::Ready));
        own.into_iter().flat_map(|own| own.after.iter().copied()).chain(before).collect()
    }

    pub fn tolerated_exits(&self, node: NodeId) -> ToleratedExits {
        let file = self.file_of(node);
        if file.may_exit {
            ToleratedExits::Always
        } else if file.retries_start {
            ToleratedExits::AtStart
        } else {
            ToleratedExits::Never
        }
    }

    /// Returns the port at which a node gets requests, if only the top level of a file with several roles declares it.
    pub fn inherited_client_port(&self, node: NodeId) -> Option<u16> {
        let table = self.layout.table(node);
        let is_inherited = !table.has_own_ports && self.layout.roles().len() > 1;
        if is_inherited { Some(table.file.ports.get("client")?.get()) } else { None }
    }

    /// Returns the absolute paths of a node's `log_files`, as the harness sees them.
    pub fn log_paths(&self, place: &Place) -> anyhow::Result<Vec<PathBuf>> {
        let path = |template: &String| {
            let (path, node) = (self.node_scope(place)?.render(template)?, &self.layout.nodes[&place.node]);
            let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
            ensure!(
                !dir.contains('*') && Path::new(&path).file_name().is_some() && !path.ends_with('/'),
                "{template:?} does not name files\nhint: only the last part of a path may contain `*`"
            );
            let mut tops = node.data_dir.as_deref().into_iter().chain(node.image.as_ref().map(|_| "/"));
            let on_disk = tops.find_map(|top| Path::new(&path).strip_prefix(top).ok());
            Ok(std::path::absolute(place.dir.join(on_disk.unwrap_or(Path::new(&path))))?)
        };
        self.file_of(place.node).log_files.iter().map(path).collect()
    }

    pub fn has_setup(&self) -> bool {
        !self.file.setup.is_empty() || !self.jobs().is_empty()
    }

    /// Writes the volumes and the `[files]` of the node at `place` into `dir`, as its init steps need them.
    pub fn write_files(&self, place: &Place, dir: &Path) -> anyhow::Result<()> {
        if let Some(cluster) = self.cluster_dir.get().filter(|_| self.image_of(place.node).is_some()) {
            self.fill_volumes(place.node, dir, cluster)?;
        }
        write_all(dir, &self.early_files(place)?)
    }

    pub(super) fn render_files(&self, place: &Place) -> anyhow::Result<Vec<(String, String)>> {
        self.render_files_in(&self.node_scope(place)?)
    }

    /// Renders the `[files]` of a node, except those that may lack a captured value.
    pub(super) fn render_files_in(&self, scope: &Scope<'_>) -> anyhow::Result<Vec<(String, String)>> {
        let mut files = Vec::new();
        for (name, template) in &scope.file.files {
            match scope.render(template) {
                // `late_files` reports an error that remains.
                Err(_) if !self.node_value_names().is_empty() => {}
                text => files.push((name.clone(), text?)),
            }
        }
        Ok(files)
    }

    /// Runs a new node's `[[init]]` steps.
    pub fn initialize(&self, place: &Place) -> anyhow::Result<()> {
        for step in self.init_steps(place.node, place.joins) {
            let process = self.process(place, &self.node_scope(place)?, step, Entry::Beside);
            let process = self.explain_missing_value(process)?;
            let program = process.command.get_program();
            let output = self.run_step("init", process.wrapped(), program, &String::new)?;
            self.capture_node_values(place.node, step, &output)
                .with_context(|| format!("[[init]] step {}", program.display()))?;
        }
        Ok(())
    }

    /// Returns whether a node accepts connections on any of its ports, if it has any. That needs no quorum.
    pub fn is_listening(&self, node: NodeId, ip: IpAddr) -> bool {
        let ports = &self.file_of(node).ports;
        let mut addresses = ports.values().map(|port| SocketAddr::new(ip, port.get()));
        ports.is_empty()
            || addresses
                .any(|address| TcpStream::connect_timeout(&address, Duration::from_millis(200)).is_ok())
    }

    /// Runs a step that must succeed, and returns its output.
    pub(super) fn run_step(
        &self,
        table: &str,
        command: std::process::Command,
        program: &std::ffi::OsStr,
        node_logs: &dyn Fn() -> String,
    ) -> anyhow::Result<Foreign> {
        let result = child::run(command, self.start_timeout());
        result.map_err(|error| anyhow!("{error:#}{}", node_logs())).with_context(|| {
            let program = program.display();
            format!("[[{table}]] step {program}\nhint: each step must exit with 0 within `start_timeout`")
        })
    }
}

/// Writes files, given by their relative paths and their contents.
pub fn write_all(dir: &Path, files: &[(String, String)]) -> anyhow::Result<()> {
    for (name, content) in files {
        // A volume may have brought links from its image.
        let path = ordeal_lab::machine::resolve_within(dir, Path::new(name))?;
        fs::create_dir_all(path.parent().unwrap_or(dir))
            .and_then(|()| fs::write(&path, content))
            .with_context(|| format!("write {}", path.display()))?;
    }
    Ok(())
}
