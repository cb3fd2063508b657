//! A system under test that a TOML file describes: a preset such as etcd, or the user's own.
//!
//! `file` is the schema and `template` renders it for each node. `probe` sends one request to a node, from
//! which `status` and `admin` are built, and `client` performs operations. Every node has its own IP address and the same ports, so these
//! systems need the kernel network backend.

mod admin;
pub(crate) mod child;
mod client;
mod dry_run;
mod engine;
mod file;
mod probe;
mod socket;
mod status;
mod template;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_history::Outcome;
use ordeal_history::models::ModelKind;
use serde::Serialize;

use self::client::process::{ProcessClient, Shared};
use self::client::{Adapter, Calls, LastSeen, NodeClient};
use self::dry_run::sample_place;
pub use self::file::SetError;
use self::file::{Nodes, Program, SystemFile};
use self::status::ProbeClients;
use self::template::{Hosts, MissingProgram, Scope};
use super::{
    Capabilities, ClientSetup, ClusterAdmin, Feature, Gauge, NodeView, Place, RoundRobin, Routing, System,
    SystemClient, printable,
};
use crate::lab::sandbox::command::Launch;
use crate::lab::{self, LabKind, NetChoice};
use crate::node_id::NodeId;
use crate::op::Client;
use file::Builtin;

/// The embedded system files, by name.
pub const PRESETS: [(&str, &str); 5] = [
    ("etcd", include_str!("presets/etcd.toml")),
    ("nats", include_str!("presets/nats.toml")),
    ("postgres", include_str!("presets/postgres.toml")),
    ("redis", include_str!("presets/redis.toml")),
    ("zookeeper", include_str!("presets/zookeeper.toml")),
];

/// The files that `ordeal system init` writes.
pub const EXAMPLE: [(&str, &str); 3] = [
    (FILE_NAME, include_str!("example/system.toml")),
    ("server.py", include_str!("example/server.py")),
    ("client.py", include_str!("example/client.py")),
];

/// The name of the system file in a run, cluster or example directory.
pub const FILE_NAME: &str = "system.toml";

const FILE_BYTES_MAX: u64 = 1 << 20;
const START_TIMEOUT: Duration = Duration::from_secs(60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Leaders often wait to hand over to peers that are stopping too.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// A client of one of these workloads has a `write` of a key.
const KEY_VALUE_WORKLOADS: [&str; 5] = ["mixed", "register", "cas", "append", "list-append"];

/// A system that a system file describes. One instance serves one cluster.
#[derive(Debug)]
pub struct ExternalSystem {
    file: SystemFile,
    /// The base of the file's relative paths.
    here: PathBuf,
    /// The suffixes of `data_files`, separated by spaces.
    data_suffixes: String,
    version: OnceLock<String>,
    /// Known once the first node has been prepared.
    hosts: OnceLock<Hosts>,
    clients: Arc<Shared>,
    probe_clients: ProbeClients,
}

/// The declarations of a system file, as `ordeal system list --json` prints them.
#[derive(Debug, Serialize)]
pub struct SystemSummary {
    pub name: String,
    pub description: String,
    /// The first is the default.
    pub workloads: Vec<String>,
    pub features: Vec<Feature>,
    pub faults: Vec<String>,
    /// Arguments of `ordeal run` with which the run must find a violation. Empty if there is no canary.
    pub canary: Vec<String>,
    pub min_nodes: Option<u32>,
    pub max_nodes: Option<u32>,
    /// The values from which each run draws a parameter.
    pub vary: BTreeMap<String, Vec<String>>,
    pub actions: Vec<String>,
    /// Each parameter's value, or its choices with the current one first.
    pub parameters: toml::Table,
    /// Why the system cannot run on this machine.
    pub missing: Option<String>,
}

/// The programs of a `[workload.NAME]` table. It has either a checker or a model.
pub(crate) struct WorkloadPrograms {
    pub(crate) generator: Command,
    pub(crate) checker: Option<Command>,
    pub(crate) model: Option<ModelKind>,
}

/// The context of every error in a system file.
#[derive(Debug, thiserror::Error)]
#[error("system {0:?}")]
pub struct InvalidFile(String);

impl ExternalSystem {
    /// Loads a preset or a file and applies `key=value` assignments. The server need not be installed.
    ///
    /// # Errors
    /// If the file is missing or invalid, or does not allow one of the assignments.
    pub fn load(name: &str, set: &[String]) -> anyhow::Result<ExternalSystem> {
        let invalid = || InvalidFile(name.to_owned());
        let (text, dir) = match PRESETS.iter().find(|(preset, _)| *preset == name) {
            Some((_, text)) => ((*text).to_owned(), std::env::current_dir()?),
            None => read(Path::new(name)).map_err(|error| {
                let presets = PRESETS.map(|(preset, _)| preset).join(", ");
                anyhow!("{error}\nhint: name a system file or a preset: {presets}").context(invalid())
            })?,
        };
        let file = SystemFile::parse(&text).map_err(|error| {
            anyhow!("{error:#}\nhint: docs/systems.md describes the keys of a system file").context(invalid())
        })?;
        let here = file.here.as_ref().map_or_else(|| dir.clone(), |here| dir.join(here));
        let (version, hosts, clients, probe_clients) = Default::default();
        let data_suffixes = file.data_files.join(" ");
        let mut system = ExternalSystem { file, here, data_suffixes, version, hosts, clients, probe_clients };
        system.assign(name, set).map(|()| system)
    }

    /// Applies assignments to the file that was loaded as `name`, and checks that its templates render.
    pub(crate) fn assign(&mut self, name: &str, set: &[String]) -> anyhow::Result<()> {
        set.iter().try_for_each(|assignment| self.file.set(assignment))?;
        let error = self.dry_run().into_iter().find(|error| !error.is::<MissingProgram>());
        error.map_or(Ok(()), |error| Err(error.context(InvalidFile(name.to_owned()))))
    }

    #[doc(hidden)]
    pub fn summary(&self) -> SystemSummary {
        let file = &self.file;
        SystemSummary {
            name: file.name.clone(),
            description: printable(&file.description),
            workloads: file.workloads.clone(),
            features: file.features.clone(),
            faults: file.faults(),
            canary: file.canary.clone(),
            min_nodes: file.min_nodes,
            max_nodes: file.max_nodes,
            vary: file
                .vary
                .iter()
                .map(|(name, it)| (name.clone(), it.iter().map(|it| it.0.clone()).collect()))
                .collect(),
            actions: file.actions.keys().cloned().collect(),
            parameters: file.parameters.iter().map(|(name, it)| (name.clone(), it.declaration())).collect(),
            missing: self.dry_run().first().map(|error| error.root_cause().to_string()),
        }
    }

    /// Returns the workloads that a built-in client has without emulation, or `None` for any other client.
    pub(crate) fn native_workloads(&self) -> Option<&'static [&'static str]> {
        self.file.client.builtin.and_then(Builtin::workloads)
    }

    /// Returns the workloads that the file asks to emulate with its client's key-value calls.
    pub(crate) fn emulated_workloads(&self) -> &[String] {
        self.file.client.emulate.as_deref().unwrap_or_default()
    }

    /// Returns the programs of the workload with this name, if the file defines it.
    pub(crate) fn own_workload(&self, name: &str) -> anyhow::Result<Option<WorkloadPrograms>> {
        let Some(spec) = self.file.workload.get(name) else { return Ok(None) };
        let command = |argv| self.scope().command(argv, &spec.env);
        Ok(Some(WorkloadPrograms {
            generator: command(&spec.generator)?,
            checker: spec.checker.as_ref().map(command).transpose()?,
            model: spec.model.as_ref().and_then(|model| model.parse().ok()),
        }))
    }

    /// Checks that every program exists, and returns the first line of the version command that is no warning.
    #[doc(hidden)]
    pub fn check_installed(&self) -> anyhow::Result<&str> {
        if let Some(version) = self.version.get() {
            return Ok(version);
        }
        if let Some(error) = self.dry_run().first() {
            bail!("{}", error.root_cause());
        }
        let Some(argv) = &self.file.version else { return Ok("") };
        let output = child::run(self.scope().command(argv, &BTreeMap::new())?, START_TIMEOUT);
        let output = output.with_context(|| {
            let hint = self.file.install.as_deref().unwrap_or("check `version` in the system file");
            format!("the version command of {}\nhint: {}", self.file.name, printable(hint))
        })?;
        let line = output.trim().lines().find(|line| !line.to_lowercase().contains("warning"));
        Ok(self.version.get_or_init(|| printable(line.unwrap_or_default())))
    }

    /// Returns the file's defaults for flags of `ordeal run`, by flag name.
    #[doc(hidden)]
    pub fn defaults(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let nodes = self.file.max_nodes.map_or(3, |max| max.min(3)).max(self.file.min_nodes.unwrap_or(1));
        let mut defaults = BTreeMap::from([("nodes".to_owned(), nodes.to_string())]);
        defaults.extend(self.file.workloads.first().map(|name| ("workload".to_owned(), name.clone())));
        for (flag, value) in &self.file.defaults {
            defaults.insert(flag.replace('_', "-"), self.scope().render(&value.0)?);
        }
        Ok(defaults)
    }

    /// Checks that `net` selects the kernel backend. Nodes that advertise their addresses would bypass a
    /// proxy.
    #[doc(hidden)]
    pub fn check_network(&self, net: NetChoice) -> anyhow::Result<()> {
        let choice = lab::choose(net)?;
        ensure!(
            choice.kind == LabKind::Kernel,
            "{} needs network namespaces and cannot use the proxy backend: {}\n\
             hint: leave out --net proxy; `ordeal doctor` shows what this machine lacks",
            self.file.name,
            choice.why
        );
        Ok(())
    }

    /// Checks that the system can form a cluster of `nodes` nodes.
    #[doc(hidden)]
    pub fn check_size(&self, nodes: u32) -> anyhow::Result<()> {
        let (name, max) = (&self.file.name, self.file.max_nodes.unwrap_or(nodes));
        ensure!(nodes <= max, "--nodes {nodes}: {name} supports at most {max}\nhint: leave out --nodes");
        let min = self.file.min_nodes.unwrap_or(nodes);
        ensure!(nodes >= min, "--nodes {nodes}: {name} needs at least {min}\nhint: leave out --nodes");
        Ok(())
    }

    /// Returns the node's main program if it is a wrapper script. Clock faults do not survive its `exec`.
    pub(crate) fn wrapper_script(&self) -> Option<PathBuf> {
        let commands = self.node_commands(&sample_place(NodeId(1)), true).ok()?;
        let program = PathBuf::from(commands[0].get_program());
        let mut magic = [0; 2];
        File::open(&program).ok()?.read_exact(&mut magic).ok()?;
        (magic == *b"#!").then_some(program)
    }

    pub(crate) fn start_timeout(&self) -> Duration {
        self.file.start_timeout.map_or(START_TIMEOUT, |timeout| timeout.0)
    }

    /// Returns the gauges that the file has a probe for, with the names of their tables.
    #[doc(hidden)]
    pub fn gauges(&self) -> impl Iterator<Item = (Gauge, &'static str)> {
        let all = [
            (&self.file.applied, Gauge::Applied, "applied"),
            (&self.file.snapshots, Gauge::Snapshots, "snapshots"),
        ];
        all.into_iter().filter_map(|(probe, gauge, table)| probe.as_ref().map(|_| (gauge, table)))
    }

    /// Returns the files that a service manager removes from the data directory before it starts the server.
    pub(crate) fn lock_files(&self) -> &[String] {
        &self.file.lock_files
    }

    /// Returns the absolute paths of a node's `log_files`.
    pub(crate) fn log_paths(&self, place: &Place) -> anyhow::Result<Vec<PathBuf>> {
        let path = |template: &String| {
            let path = self.node_scope(place)?.render(template)?;
            let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
            ensure!(
                !dir.contains('*') && Path::new(&path).file_name().is_some() && !path.ends_with('/'),
                "{template:?} does not name files\nhint: only the last part of a path may contain `*`"
            );
            Ok(std::path::absolute(place.dir.join(path))?)
        };
        self.file.log_files.iter().map(path).collect()
    }

    pub(crate) fn has_setup(&self) -> bool {
        !self.file.setup.is_empty()
    }

    /// Binds the system to a cluster, given any node's place. External clients will log into `dir`.
    pub(crate) fn attach(&self, place: &Place, dir: &Path) -> anyhow::Result<()> {
        let hosts = hosts_of(place)?;
        self.hosts.get_or_init(|| hosts);
        if self.file.client.command.is_some() {
            let path = dir.join("client.log");
            let log = File::options().create(true).read(true).append(true).open(&path);
            let log = log.with_context(|| format!("open {}", path.display()))?;
            self.clients.log.get_or_init(|| log);
        }
        Ok(())
    }

    /// Returns whether a new cluster starts each node only when the one before it is ready.
    pub(crate) fn starts_in_order(&self) -> bool {
        self.file.start_in_order
    }

    /// Writes the `[files]` of the node at `place` into `dir`.
    pub(crate) fn write_files(&self, place: &Place, dir: &Path) -> anyhow::Result<()> {
        let scope = self.node_scope(place)?;
        for (name, template) in &self.file.files {
            let (path, content) = (dir.join(name), scope.render(template)?);
            fs::create_dir_all(path.parent().unwrap_or(dir))
                .and_then(|()| fs::write(&path, content))
                .with_context(|| format!("write {}", path.display()))?;
        }
        Ok(())
    }

    /// Runs a new node's `[[init]]` steps.
    pub(crate) fn initialize(&self, place: &Place) -> anyhow::Result<()> {
        let part = if place.node == NodeId(1) && !place.joins { Nodes::First } else { Nodes::Others };
        let steps = self.file.init.iter().filter(|step| step.on.is_none_or(|nodes| nodes == part));
        self.run_steps("init", steps, &self.node_scope(place)?, &place.dir)
    }

    /// Returns the commands of a node's processes, the main one first. `bootstrap` marks a cluster's first start.
    pub(crate) fn node_commands(&self, place: &Place, bootstrap: bool) -> anyhow::Result<Vec<Command>> {
        let scope = self.node_scope(place)?.with("bootstrap", bootstrap);
        let command = |program: &Program| {
            let mut command = scope.command(&program.command, &program.env)?;
            command.current_dir(&place.dir);
            Ok(command)
        };
        self.file.process.iter().map(command).collect()
    }

    /// Returns whether a node accepts connections on any of its ports. That needs no quorum.
    pub(crate) fn is_listening(&self, ip: IpAddr) -> bool {
        let mut addresses = self.file.ports.values().map(|port| SocketAddr::new(ip, port.get()));
        addresses.any(|address| TcpStream::connect_timeout(&address, Duration::from_millis(200)).is_ok())
    }

    /// Runs the `[[setup]]` steps of a new cluster, with the variables of the node at `place`.
    pub(crate) fn set_up(&self, place: &Place) -> anyhow::Result<()> {
        self.run_steps("setup", self.file.setup.iter(), &self.node_scope(place)?, &self.here)
    }

    /// Tries a write at each node in turn, and succeeds as soon as one is acknowledged.
    pub(crate) fn check_serves(&self) -> anyhow::Result<()> {
        if !self.capabilities().takes_probe_writes {
            return Ok(());
        }
        let hosts = self.hosts()?;
        let mut client = self.round_robin(hosts, NodeId(1), PROBE_TIMEOUT)?;
        let mut reasons = Vec::new();
        for _ in hosts {
            match client.probe() {
                Outcome::Ok(..) => return Ok(()),
                Outcome::Failed(reason) | Outcome::Unknown(reason) => reasons.push(reason),
            }
        }
        bail!("{}{}", reasons.join("; "), self.client_log_tail())
    }

    #[doc(hidden)]
    pub fn client_log_tail(&self) -> String {
        self.clients.log_tail()
    }

    fn run_steps<'a>(
        &self,
        table: &str,
        steps: impl Iterator<Item = &'a Program>,
        scope: &Scope<'_>,
        dir: &Path,
    ) -> anyhow::Result<()> {
        for step in steps {
            let mut command = scope.command(&step.command, &step.env)?;
            let launch = Launch { non_root: self.file.non_root, ..Launch::default() };
            child::run(launch.wrap(command.current_dir(dir)), self.start_timeout()).with_context(|| {
                let program = command.get_program().display();
                format!("[[{table}]] step {program}\nhint: each step must exit with 0 within `start_timeout`")
            })?;
        }
        Ok(())
    }

    fn snapshot_lag(&self) -> anyhow::Result<u64> {
        let Some(template) = &self.file.snapshot_lag else { return Ok(0) };
        let text = self.scope().render(&template.0)?;
        text.parse().map_err(|_| anyhow!("expected a number of writes, not {}", excerpt(&text)))
    }

    fn durable_copies(&self) -> anyhow::Result<Option<super::Copies>> {
        let Some(template) = &self.file.durable_copies else { return Ok(None) };
        let text = self.scope().render(&template.0)?;
        match (text.as_str(), text.parse()) {
            ("majority", _) => Ok(Some(super::Copies::Majority)),
            ("all", _) => Ok(Some(super::Copies::All)),
            (_, Ok(count)) => Ok((count > 0).then_some(super::Copies::AtLeast(count))),
            _ => Err(anyhow!(r#"expected "majority", "all" or a number of nodes, not {}"#, excerpt(&text))),
        }
    }

    fn hosts(&self) -> anyhow::Result<&Hosts> {
        self.hosts.get().context("the cluster has not started")
    }

    fn scope(&self) -> Scope<'_> {
        Scope::new(&self.file, &self.here)
    }

    fn node_scope(&self, place: &Place) -> anyhow::Result<Scope<'_>> {
        let dir = std::path::absolute(&place.dir)?.display().to_string();
        Ok(self.scope().at(place.node, &hosts_of(place)?).with("dir", dir).with("joins", place.joins))
    }

    fn started_client(&self, setup: &ClientSetup) -> anyhow::Result<Calls> {
        let mut client = self.round_robin(&parse_hosts(&setup.members)?, setup.prefer, setup.deadline)?;
        if self.file.client.command.is_some() && self.capabilities().takes_probe_writes {
            // Starts the process now. Otherwise a slow runtime would miss the first faults.
            client.probe();
        }
        Ok(client)
    }

    fn round_robin(&self, targets: &Hosts, first: NodeId, timeout: Duration) -> anyhow::Result<Calls> {
        ensure!(!targets.is_empty(), "a client needs at least one node");
        let hosts = self.hosts.get().unwrap_or(targets);
        let mut clients: Vec<(NodeId, Box<dyn Client>)> = Vec::new();
        let seen = LastSeen::default();
        for &node in targets.keys() {
            let client = self.node_client(node, hosts, timeout, &seen)?;
            clients.push((node, Box::new(Adapter { client, hosts: hosts.clone() })));
        }
        Ok(Calls { client: RoundRobin::new(clients, first), timeout })
    }

    fn node_client(
        &self,
        node: NodeId,
        hosts: &Hosts,
        timeout: Duration,
        seen: &LastSeen,
    ) -> anyhow::Result<Box<dyn NodeClient>> {
        let (spec, ip) = (&self.file.client, *hosts.get(&node).context("the node is not in this cluster")?);
        let scope = self.scope().at(node, hosts).with("timeout_ms", timeout.as_millis().to_string());
        let Some(argv) = &spec.command else {
            return spec.builtin.context("the system file has no [client]")?.client(&scope, ip, seen);
        };
        let command = scope.command(argv, &spec.env)?;
        Ok(Box::new(ProcessClient::new(
            command,
            Arc::clone(&self.clients),
            self.emulated_workloads().to_vec(),
        )))
    }
}

impl System for ExternalSystem {
    fn name(&self) -> String {
        match self.check_installed() {
            Ok("") | Err(_) => self.file.name.clone(),
            Ok(version) => format!("{} ({version})", self.file.name),
        }
    }

    /// Returns the main process only. A cluster starts all of the file's processes.
    fn command(&self, place: &Place) -> Command {
        let unresolved = |_| Command::new(&self.file.process[0].command.program);
        self.node_commands(place, false).map_or_else(unresolved, |mut commands| commands.swap_remove(0))
    }

    /// Readiness is probed instead.
    fn ready(&self, _line: &str) -> Option<SocketAddr> {
        None
    }

    fn client(&self, setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        Ok(Box::new(self.started_client(&setup)?))
    }

    fn connect(&self, mut setup: ClientSetup, routing: Routing) -> anyhow::Result<Box<dyn Client>> {
        setup.members.retain(|node, _| routing == Routing::Any || *node == setup.prefer);
        // A final read does not need a warm client, and a probe of a node that is down would delay it.
        let client = match routing {
            Routing::Replica => {
                self.round_robin(&parse_hosts(&setup.members)?, setup.prefer, setup.deadline)?
            }
            _ => self.started_client(&setup)?,
        };
        Ok(Box::new(client.client))
    }

    fn capabilities(&self) -> Capabilities {
        let file = &self.file;
        let is_key_value = |name: &String| KEY_VALUE_WORKLOADS.contains(&name.as_str());
        Capabilities {
            features: file.features.clone(),
            guarded_transactions: matches!(file.client.builtin, Some(Builtin::Etcd)),
            takes_probe_writes: file.client.builtin.is_some()
                || !self.emulated_workloads().is_empty()
                || file.workloads.iter().any(is_key_value),
            takes_probe_reads: self.native_workloads().is_some_and(|all| all.contains(&"register"))
                || !self.emulated_workloads().is_empty()
                || file.workloads.iter().any(|name| is_key_value(name) && name != "list-append"),
            recovers: true,
            start_timeout: self.start_timeout(),
            accepted_signals: file.accepted_signals.clone(),
            repairs_damage: file.repairs_damage,
            // Loading the file has checked it.
            snapshot_lag: self.snapshot_lag().unwrap_or(0),
            recovery_time: Duration::ZERO,
            forks: true,
            non_root: file.non_root,
            disk_model: file.disk,
            tolerates_power_loss: file.faults().iter().any(|fault| fault == "power"),
            durable_copies: self.durable_copies().unwrap_or(None),
            tolerates_torn_sectors: file.tolerates_torn_sectors,
            tolerates_corrupt_packets: file.tolerates_corrupt_packets,
            allows_clock_drift: file.tolerates_clock_drift,
            polls_clock: false,
            survives_descriptor_limit: false,
            detects_corruption: false,
            quarantines_copies: false,
            stop_timeout: STOP_TIMEOUT,
            reports_leader: file.leader.is_some(),
            fails_over: file.fails_over.unwrap_or(true),
            admits_spares: false,
            actions: file.actions.keys().cloned().collect(),
        }
    }

    fn client_address(&self, address: SocketAddr) -> SocketAddr {
        SocketAddr::new(address.ip(), self.file.ports["client"].get())
    }

    fn is_crash_line(&self, line: &str) -> bool {
        self.file.crash_patterns.iter().any(|pattern| pattern.0.is_match(line))
    }

    fn is_corruption_line(&self, line: &str) -> bool {
        self.file.corruption_patterns.iter().any(|pattern| pattern.0.is_match(line))
    }

    fn damaged_endings(&self) -> &str {
        &self.data_suffixes
    }

    /// Writes the file, with the parameters and the base directory that are in effect.
    fn save(&self, dir: &Path) -> anyhow::Result<()> {
        let mut table: toml::Table = self.file.text.parse()?;
        table.insert("here".to_owned(), self.here.display().to_string().into());
        table.insert("disk".to_owned(), toml::Value::try_from(self.file.disk)?);
        table.insert("parameters".to_owned(), self.summary().parameters.into());
        let path = dir.join(FILE_NAME);
        fs::write(&path, format!("# {}\n{table}", self.name()))
            .with_context(|| format!("write {}", path.display()))
    }

    fn check_protocol(&self) -> anyhow::Result<()> {
        self.clients.error.get().map_or(Ok(()), |error| bail!("{error}"))
    }

    fn view(&self, address: SocketAddr, timeout: Duration) -> Option<NodeView> {
        let (&node, _) = self.hosts.get()?.iter().find(|(_, ip)| **ip == address.ip())?;
        self.role(node, timeout)
    }

    fn gauge(&self, node: NodeId, gauge: Gauge, output: &dyn Fn() -> String) -> Option<u64> {
        self.read_gauge(node, gauge, output)
    }

    fn snapshot_marker(&self) -> Option<&str> {
        self.file.snapshot_installed.as_deref()
    }

    fn steward(&self) -> Option<&dyn ClusterAdmin> {
        self.file.admin.faults().next().map(|_| self as _)
    }

    fn action(&self, name: &str, node: NodeId) -> anyhow::Result<String> {
        self.run_action(name, node)
    }

    fn assumes_bounded_drift(&self) -> bool {
        !self.file.tolerates_clock_drift
    }

    fn has_raft_invariants(&self) -> bool {
        self.file.one_leader_per_term
    }

    fn external(&self) -> Option<&ExternalSystem> {
        Some(self)
    }
}

/// Reads a system file, or the one in a directory. Returns its text and its directory.
fn read(path: &Path) -> anyhow::Result<(String, PathBuf)> {
    let mut path = if path.is_dir() { path.join(FILE_NAME) } else { path.to_owned() }.canonicalize()?;
    let meta = path.metadata()?;
    ensure!(meta.is_file() && meta.len() <= FILE_BYTES_MAX, "expected a regular file of at most 1 MiB");
    let text = String::from_utf8(fs::read(&path)?).context("TOML must be encoded as UTF-8")?;
    path.pop();
    Ok((text.trim_start_matches('\u{feff}').to_owned(), path))
}

/// Returns the addresses at which the nodes reach each other.
fn hosts_of(place: &Place) -> anyhow::Result<Hosts> {
    parse_hosts(place.members.iter().chain(&place.dial).chain([(&place.node, &place.listen)]))
}

fn parse_hosts<'a>(addresses: impl IntoIterator<Item = (&'a NodeId, &'a String)>) -> anyhow::Result<Hosts> {
    addresses.into_iter().map(|(node, address)| Ok((*node, address.parse::<SocketAddr>()?.ip()))).collect()
}

/// Quotes the start of a reply for an error message.
pub(crate) fn excerpt(text: &str) -> String {
    let start: String = text.trim().chars().take(200).collect();
    format!("`{}`", printable(&start))
}
