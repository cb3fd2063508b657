//! A system under test that a TOML file describes: a preset such as etcd, or the user's own.
//!
//! `file` is the schema, into which `compose` translates a compose file. `roles` gives each node its keys, `template`
//! renders them, and `launch` and `volumes` turn them into processes and mounts. `probe` sends one request to a node,
//! from which `status`, `admin` and `diagnostics` are built, `client` performs operations, and `commands` finds those of
//! the user. Every node has its own IP address, so these systems need the kernel network backend.

mod admin;
pub mod child;
mod client;
mod client_trial;
pub mod commands;
mod compose;
mod diagnostics;
mod dry_run;
mod engine;
mod expansion;
mod file;
mod http_request;
mod inline_files;
pub mod jobs;
mod launch;
mod lifecycle;
mod names;
mod node_values;
pub mod output;
mod probe;
mod probe_spec;
mod publish;
mod reconfigure;
mod relocation;
mod roles;
pub mod secrets;
mod setup;
mod setup_report;
mod socket;
mod source;
mod start;
pub mod states;
mod status;
mod template;
mod transition;
mod upgrade;
mod version;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_base::node_id::NodeId;
use ordeal_base::text::printable;
use ordeal_history::Outcome;
use ordeal_history::display::counted;
use ordeal_lab as lab;
use ordeal_lab::image::Image;
use ordeal_lab::net::kernel::node_at;
use ordeal_lab::{LabKind, NetChoice};
use ordeal_output::secrets::{Foreign, mark, mask, mask_error, require};
use serde::Serialize;

pub use self::client::process::encode as encode_request;
use self::client::process::{ProcessClient, Shared};
use self::client::{Adapter, Calls, NodeClient, SharedSession};
pub use self::file::SetError;
use self::file::{Builtin, SystemFile};
use self::jobs::JobSettings;
pub use self::launch::NodeProcess;
use self::node_values::NodeValues;
pub use self::relocation::relocate;
pub use self::roles::Condition;
use self::roles::Layout;
use self::source::{explain, load_file};
pub use self::start::write_all;
use self::states::RareState;
use self::status::ProbeClients;
use self::template::{Hosts, MissingProgram, Scope};
pub use self::upgrade::UPGRADE_FILE_NAME;
use self::upgrade::Upgrade;
use super::{
    Bootstrap, Capabilities, ClientSetup, ClusterAdmin, Diagnostic, Feature, Gauge, Hosting, NodeAccess,
    NodeRole, NodeView, Place, Provisioning, Readiness, RoundRobin, Routing, System, SystemClient, Workloads,
};
pub use crate::WorkloadPrograms;
use crate::faults::FaultKind;
use crate::op::Client;
use crate::sdk::Reporting;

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

/// The files that `ordeal system init --from http` writes.
pub const HTTP_EXAMPLE: [(&str, &str); 3] = [
    (FILE_NAME, include_str!("example/http/system.toml")),
    ("server.py", include_str!("example/http/api_server.py")),
    ("client.py", include_str!("example/http/api_client.py")),
];

/// The name of the system file in a run, cluster or example directory.
pub const FILE_NAME: &str = "system.toml";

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
    layout: Layout,
    /// By reference, once they are loaded.
    images: OnceLock<BTreeMap<String, Image>>,
    upgrade: Option<Upgrade>,
    /// The base of the file's relative paths.
    here: PathBuf,
    /// The suffixes of `data_files`, separated by spaces.
    data_suffixes: String,
    version: OnceLock<String>,
    /// Known once the first node has been prepared.
    hosts: OnceLock<Hosts>,
    cluster_dir: OnceLock<PathBuf>,
    /// The values that the `[[setup]]` steps have captured so far.
    captured: Mutex<BTreeMap<String, String>>,
    node_values: NodeValues,
    clients: Arc<Shared>,
    probe_clients: ProbeClients,
    runs_commands: AtomicBool,
    reporting: Arc<Reporting>,
}

/// The declarations of a system file, as `ordeal system list --json` prints them.
#[derive(Debug, Serialize)]
pub struct SystemSummary {
    pub name: String,
    pub description: String,
    /// The first is the default.
    pub workloads: Vec<String>,
    pub features: Vec<Feature>,
    /// The fault kinds that it is meant to survive.
    pub faults: Vec<String>,
    /// Those that a run has only if it names them.
    pub opt_in_faults: Vec<String>,
    /// Arguments of `ordeal run` with which the run must find a violation. Empty if there is no canary.
    pub canary: Vec<String>,
    pub min_nodes: Option<u32>,
    pub max_nodes: Option<u32>,
    /// The largest cluster that a run may choose by itself. A server whose default is one node may not form clusters.
    #[serde(skip)]
    pub drawn_nodes_max: Option<u32>,
    /// The values from which each run draws a parameter.
    pub vary: BTreeMap<String, Vec<String>>,
    /// Those that it draws from instead at a speed above 1.
    pub vary_fast: BTreeMap<String, Vec<String>>,
    pub actions: Vec<String>,
    pub states: Vec<String>,
    /// Whether its log shows that a node has installed a snapshot.
    pub installs_snapshots: bool,
    /// Whether its data is of no use without the values that its steps capture.
    #[serde(skip)]
    pub captures_values: bool,
    /// Each parameter's value, or its choices with the current one first.
    pub parameters: toml::Table,
    /// One line for each role, with its nodes.
    pub roles: Vec<String>,
    /// Why the system cannot run on this machine.
    pub missing: Option<String>,
}

/// The context of every error in a system file.
#[derive(Debug, thiserror::Error)]
#[error("system {0:?}")]
pub struct InvalidFile(String);

impl ExternalSystem {
    /// Loads a preset, a system file or a compose file, and applies `key=value` assignments. The server need not be installed.
    ///
    /// # Errors
    /// If the file is missing or invalid, or does not allow one of the assignments.
    pub fn load(name: &str, set: &[String]) -> anyhow::Result<ExternalSystem> {
        mark(|marks| {
            for assignment in set {
                marks.assignment(assignment);
            }
        });
        let (mut file, dir) = load_file(name, set)?;
        let mut here: PathBuf = dir.join(file.here.clone().unwrap_or_default()).components().collect();
        if file.here.as_deref().is_some_and(Path::is_absolute) {
            // A stored run can be read and checked without its system's files.
            match relocate(&here, &file.stored) {
                Ok(found) => here = found,
                Err(error) => file.warnings.push(error.to_string()),
            }
        }
        // A preset has no secrets, and no files in the working directory.
        if PRESETS.iter().all(|(preset, _)| *preset != name) {
            let warnings = secrets::mark_system(&file.table_with(set)?, &here);
            file.warnings.extend(warnings);
        }
        let mut system = ExternalSystem {
            data_suffixes: file.data_files.join(" "),
            file,
            layout: Layout::default(),
            images: OnceLock::new(),
            upgrade: None,
            here,
            version: OnceLock::new(),
            hosts: OnceLock::new(),
            cluster_dir: OnceLock::new(),
            captured: Mutex::default(),
            node_values: NodeValues::default(),
            clients: Arc::default(),
            probe_clients: ProbeClients::default(),
            runs_commands: AtomicBool::new(false),
            reporting: Arc::default(),
        };
        system.assign(name, set).map(|()| system)
    }

    /// Applies assignments to the file that was loaded as `name`, and checks that its templates render.
    pub fn assign(&mut self, name: &str, set: &[String]) -> anyhow::Result<()> {
        set.iter().try_for_each(|assignment| self.file.set(assignment))?;
        // An assignment may have replaced the parameter that lacked a secret.
        if set.iter().chain([&self.file.stored]).any(|text| require(text).is_err()) {
            require(self.file.table_with(&[])?.to_string()).context(InvalidFile(name.to_owned()))?;
        }
        let is_compose = self.is_compose();
        self.layout =
            Layout::of(&self.file, &self.here).map_err(|error| explain(&error, name, is_compose))?;
        let error = self.dry_run().into_iter().find(|error| !error.is::<MissingProgram>());
        error.map_or(Ok(()), |error| Err(mask_error(error).context(InvalidFile(name.to_owned()))))
    }

    pub fn summary(&self) -> SystemSummary {
        let texts = |table: &BTreeMap<String, Vec<file::Scalar>>| {
            table
                .iter()
                .map(|(name, it)| (name.clone(), it.iter().map(|it| it.0.clone()).collect()))
                .collect()
        };
        let file = &self.file;
        let opt_in = self.opt_in_faults().unwrap_or_default();
        let (opt_in_faults, faults) = self
            .faults()
            .into_iter()
            .partition(|name| FaultKind::find(name).is_some_and(|kind| opt_in.contains(&kind.family())));
        let max_nodes = self.layout.size().or(file.max_nodes);
        let is_single = self.defaults(None).is_ok_and(|defaults| defaults["nodes"] == "1");
        SystemSummary {
            name: file.name.clone(),
            description: printable(&mask(&file.description)),
            workloads: self.workloads(),
            features: file.features.clone(),
            faults,
            opt_in_faults,
            canary: file.canary.clone(),
            min_nodes: self.layout.size().or(file.min_nodes),
            max_nodes,
            drawn_nodes_max: if is_single { Some(1) } else { max_nodes },
            vary: texts(&file.vary),
            vary_fast: texts(&file.vary_fast),
            actions: file.actions.keys().cloned().collect(),
            installs_snapshots: file.snapshot_installed.is_some(),
            captures_values: file.setup.iter().any(|step| !step.captured_names().is_empty())
                || !self.node_value_names().is_empty(),
            states: file.states.keys().cloned().collect(),
            parameters: file.parameters.iter().map(|(name, it)| (name.clone(), it.declaration())).collect(),
            roles: self
                .roles()
                .iter()
                .filter(|role| !role.name.is_empty())
                .map(ToString::to_string)
                .collect(),
            missing: self.dry_run().first().map(|error| mask(&error.root_cause().to_string()).into_owned()),
        }
    }

    /// Returns the text of the system file, into which a compose file has been translated.
    pub fn stored_text(&self) -> &str {
        &self.file.stored
    }

    /// Prints the likely mistakes in a compose file. The sandbox loads the file again, and stays silent.
    pub fn print_warnings(&self) {
        for warning in self.file.warnings.iter().filter(|_| !lab::is_inside()) {
            // A closed pipe is not an error.
            let _ = writeln!(std::io::stderr(), "warning: {warning}");
        }
    }

    /// Returns the fault kinds that any role allows.
    fn faults(&self) -> Vec<String> {
        let tables = self.layout.tables.iter().filter(|table| !table.is_job);
        let mut kinds = Vec::from_iter(tables.flat_map(|table| table.file.faults().names()));
        let mut seen = BTreeSet::new();
        kinds.retain(|kind| seen.insert(kind.clone()));
        kinds
    }

    /// Returns the base kinds in `opt_in_faults`. A template that produces nothing is dropped.
    fn opt_in_faults(&self) -> anyhow::Result<Vec<FaultKind>> {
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

    /// Returns the workloads that a built-in client has without emulation, or `None` for any other client.
    pub fn native_workloads(&self) -> Option<&'static [&'static str]> {
        self.file.client.builtin.and_then(Builtin::workloads)
    }

    /// Returns the workloads that the file asks to emulate with its client's key-value calls.
    pub fn emulated_workloads(&self) -> &[String] {
        self.file.client.emulate.as_deref().unwrap_or_default()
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

    /// Checks that every program exists, and returns the first line of the version command that is no warning.
    pub fn check_installed(&self) -> anyhow::Result<&str> {
        if let Some(version) = self.version.get() {
            return Ok(version);
        }
        self.load_images()?;
        self.previous().map(ExternalSystem::check_installed).transpose()?;
        if let Some(error) = self.dry_run().first() {
            bail!("{}", mask(&error.root_cause().to_string()));
        }
        let Some(argv) = &self.file.version else {
            return Ok(self.version.get_or_init(|| self.image_ids()));
        };
        let output = child::run(self.scope().command(argv, &BTreeMap::new())?, START_TIMEOUT);
        let output = output.with_context(|| {
            let hint = self.file.install.as_deref().unwrap_or("check `version` in the system file");
            format!("the version command of {}\nhint: {}", self.file.name, printable(hint))
        })?;
        let line = output.unmasked().trim().lines().find(|line| !line.to_lowercase().contains("warning"));
        self.check_version(line.unwrap_or_default())?;
        Ok(self.version.get_or_init(|| printable(&mask(line.unwrap_or_default()))))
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

    /// Checks that `net` selects the kernel backend. Nodes that advertise their addresses would bypass a
    /// proxy.
    pub fn check_network(&self, net: NetChoice) -> anyhow::Result<()> {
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
    pub fn gauges(&self) -> impl Iterator<Item = (Gauge, &'static str)> {
        let all = [
            (&self.file_of(NodeId(1)).applied, Gauge::Applied, "applied"),
            (&self.file_of(NodeId(1)).snapshots, Gauge::Snapshots, "snapshots"),
        ];
        all.into_iter().filter_map(|(probe, gauge, table)| probe.as_ref().map(|_| (gauge, table)))
    }

    /// Tries a write at each node in turn, and succeeds as soon as one is acknowledged.
    pub fn check_serves(&self) -> anyhow::Result<()> {
        if !self.capabilities().takes_probe_writes {
            return Ok(());
        }
        let mut hosts = self.hosts()?.clone();
        hosts.retain(|node, _| self.layout.table(*node).serves());
        let mut client = self.round_robin(&hosts, NodeId(1), PROBE_TIMEOUT)?;
        let mut reasons = Vec::new();
        for _ in hosts {
            match client.probe() {
                Outcome::Ok(..) => return Ok(()),
                Outcome::Failed(reason) | Outcome::Unknown(reason) => reasons.push(reason),
            }
        }
        bail!("{}{}", reasons.join("; "), self.client_log_tail())
    }

    fn save_as(&self, path: &Path) -> anyhow::Result<()> {
        let mut table = self.stored_table()?;
        secrets::mask_table(&mut table);
        fs::write(path, format!("# {}\n{table}", self.name()))
            .with_context(|| format!("write {}", path.display()))
    }

    /// Returns a file that loads as this very system, from any directory.
    fn stored_table(&self) -> anyhow::Result<toml::Table> {
        let mut table = self.file.table_with(&[])?;
        table.insert("here".to_owned(), self.here.display().to_string().into());
        table.insert("disk".to_owned(), toml::Value::try_from(self.file.disk)?);
        table.extend((!self.digests().is_empty()).then(|| ("digests".to_owned(), self.digests().into())));
        Ok(table)
    }

    /// Returns why the nodes could not start on copies of their disks, if they could not.
    fn copy_obstacle(&self, roles: &[NodeRole]) -> Option<&'static str> {
        let is_shared = |node| !self.layout.table(node).is_job && self.writes_shared_volume(node);
        let obstacles = [
            (self.upgrade.is_some(), "the nodes change their version"),
            (self.layout.samples().any(|(node, _)| is_shared(node)), "nodes share a volume"),
            (!roles.is_empty() && roles.iter().all(|role| !role.has_disk), "no node has a volume"),
        ];
        obstacles.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason)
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
        let scope = self.scope_before_setup(place.node, &hosts_of(place)?).with("joins", place.joins);
        Ok(match self.layout.nodes.get(&place.node).map(|node| (&node.data_dir, &node.image)) {
            Some((Some(dir), _)) => scope.with("dir", dir.as_str()),
            // Nothing leads from the container to the whole disk.
            Some((None, Some(_))) => scope,
            _ => scope.with("dir", std::path::absolute(&place.dir)?.display().to_string()),
        })
    }

    fn client_for(&self, setup: &ClientSetup, routing: Routing) -> anyhow::Result<Calls> {
        let mut client = self.round_robin(&parse_hosts(&setup.members)?, setup.prefer, setup.deadline)?;
        // A final read does not need a warm client, and a probe of a node that is down would delay it.
        let warms_up = routing != Routing::Replica && self.file.client.command.is_some();
        if warms_up && self.capabilities().takes_probe_writes {
            // Starts the process now. Otherwise a slow runtime would miss the first faults.
            client.probe();
        }
        Ok(client)
    }

    fn round_robin(&self, targets: &Hosts, first: NodeId, timeout: Duration) -> anyhow::Result<Calls> {
        ensure!(!self.runs_commands(), commands::NO_CLIENT);
        ensure!(!targets.is_empty(), "a client needs at least one node");
        let hosts = self.hosts.get().unwrap_or(targets);
        let mut clients: Vec<(NodeId, Box<dyn Client>)> = Vec::new();
        let session = SharedSession::default();
        for &node in targets.keys() {
            let client = self.node_client(node, hosts, timeout, &session)?;
            clients.push((node, Box::new(Adapter { client, hosts: hosts.clone() })));
        }
        Ok(Calls { client: RoundRobin::new(clients, first), timeout })
    }

    fn node_client(
        &self,
        node: NodeId,
        hosts: &Hosts,
        timeout: Duration,
        session: &SharedSession,
    ) -> anyhow::Result<Box<dyn NodeClient>> {
        let ip = *hosts.get(&node).context("the node is not in this cluster")?;
        let Some(command) = self.client_command(node, hosts, timeout)? else {
            let builtin = self.file.client.builtin.context("the system file has no [client]")?;
            return builtin.client(&self.client_scope(node, hosts, timeout), ip, session);
        };
        let emulated = self.emulated_workloads().to_vec();
        Ok(Box::new(ProcessClient::new(command, Arc::clone(&self.clients), emulated)))
    }

    fn client_scope(&self, node: NodeId, hosts: &Hosts, timeout: Duration) -> Scope<'_> {
        // The client measures it on its own clock, which runs at the speed of the nodes.
        let timeout_ms = self.speed().to_node(timeout).as_millis();
        self.scope_at(node, hosts).with("timeout_ms", timeout_ms.to_string())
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
        let declared = self.file_of(place.node).process.first().and_then(|program| program.command.as_ref());
        let unresolved = |_| Command::new(declared.map_or("", |argv| &argv.program));
        self.node_processes(place, false)
            .map_or_else(unresolved, |mut processes| processes.swap_remove(0).command)
    }

    fn processes(&self, place: &Place, bootstrap: bool) -> anyhow::Result<Vec<NodeProcess>> {
        self.version_of(place.node).starting_processes(place, bootstrap)
    }

    /// Readiness is probed instead.
    fn ready(&self, _line: &str) -> Option<SocketAddr> {
        None
    }

    fn client(&self, setup: ClientSetup) -> anyhow::Result<Box<dyn SystemClient>> {
        Ok(Box::new(self.client_for(&setup, Routing::Any)?))
    }

    fn connect(&self, mut setup: ClientSetup, routing: Routing) -> anyhow::Result<Box<dyn Client>> {
        setup.members.retain(|node, _| routing == Routing::Any || *node == setup.prefer);
        Ok(Box::new(self.client_for(&setup, routing)?.client))
    }

    fn capabilities(&self) -> Capabilities {
        let (file, roles) = (&self.file, self.roles());
        let is_key_value = |name: &String| KEY_VALUE_WORKLOADS.contains(&name.as_str());
        Capabilities {
            features: file.features.clone(),
            guarded_transactions: matches!(file.client.builtin, Some(Builtin::Etcd)),
            takes_probe_writes: !self.runs_commands()
                && (file.client.builtin.is_some()
                    || !self.emulated_workloads().is_empty()
                    || file.workloads.iter().any(is_key_value)),
            takes_probe_reads: self.native_workloads().is_some_and(|all| all.contains(&"register"))
                || !self.emulated_workloads().is_empty()
                || file.workloads.iter().any(|name| is_key_value(name) && name != "list-append"),
            recovers: true,
            start_timeout: self.start_timeout(),
            recovery_timeout: self.file.recovery_timeout.map(|timeout| timeout.0),
            accepted_signals: file.accepted_signals.clone(),
            repairs_damage: file.repairs_damage,
            // Loading the file has checked it.
            snapshot_lag: self.snapshot_lag().unwrap_or(0),
            recovery_time: Duration::ZERO,
            forks: true,
            non_root: file.non_root,
            disk_model: file.disk,
            tolerates_power_loss: self.faults().iter().any(|fault| fault == "power"),
            durable_copies: self.durable_copies().unwrap_or(None),
            tolerates_torn_sectors: file.tolerates_torn_sectors,
            tolerates_corrupt_packets: file.tolerates_corrupt_packets,
            allows_clock_drift: file.tolerates_clock_drift,
            polls_clock: false,
            survives_descriptor_limit: false,
            detects_corruption: false,
            quarantines_copies: false,
            stop_timeout: STOP_TIMEOUT,
            reports_leader: self.layout.tables.iter().any(|table| table.file.leader.is_some()),
            reports_applied: self.layout.tables.iter().any(|table| table.file.applied.is_some()),
            fails_over: match self.layout.size() {
                Some(_) => roles.iter().any(|role| role.fails_over && role.nodes.len() >= 3),
                None => file.fails_over.unwrap_or(true) && (file.leader.is_some() || !self.runs_commands()),
            },
            admits_spares: false,
            creates_groups: false,
            runs_commands: self.runs_commands(),
            actions: file.actions.keys().cloned().collect(),
            host_names: self.layout.host_names(),
            process_counts: self.layout.process_counts(),
            copy_obstacle: self.copy_obstacle(&roles).map(str::to_owned),
            roles,
        }
    }

    /// A node that serves no clients has the first of its ports.
    fn client_address(&self, address: SocketAddr) -> SocketAddr {
        let node = if let IpAddr::V4(ip) = address.ip() { node_at(ip) } else { None };
        let ports = &self.file_of(node.unwrap_or(NodeId(1))).ports;
        SocketAddr::new(
            address.ip(),
            ports.get("client").or(ports.values().next()).map_or(0, |port| port.get()),
        )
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
        self.previous().iter().try_for_each(|previous| previous.save_as(&dir.join(UPGRADE_FILE_NAME)))?;
        self.save_as(&dir.join(FILE_NAME))
    }

    fn outdated(&self) -> Vec<NodeId> {
        self.outdated_nodes()
    }

    fn upgrade(&self, node: NodeId) {
        self.replace(node);
    }

    fn check_protocol(&self) -> anyhow::Result<()> {
        self.check_client_starts();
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

    fn admin(&self) -> Option<&dyn ClusterAdmin> {
        self.file.admin.faults().next().map(|_| self as _)
    }

    fn action(&self, name: &str, node: NodeId) -> anyhow::Result<String> {
        self.run_action(name, node)
    }

    fn diagnostics(&self, access: &NodeAccess) -> Vec<Diagnostic> {
        self.run_diagnostics(access)
    }

    fn assumes_bounded_drift(&self) -> bool {
        !self.file.tolerates_clock_drift
    }

    fn has_raft_invariants(&self) -> bool {
        self.file.one_leader_per_term
    }

    fn label(&self, node: NodeId) -> String {
        self.label(node)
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

    fn reporting(&self) -> Option<&Reporting> {
        Some(&self.reporting)
    }

    fn rare_states(&self) -> Vec<RareState> {
        // Loading the file has checked them.
        self.states().unwrap_or_default()
    }

    fn job_settings(&self) -> anyhow::Result<JobSettings> {
        self.job_settings()
    }

    fn client_log_tail(&self) -> String {
        self.clients.log_tail()
    }

    fn save_private(&self, dir: &Path) -> anyhow::Result<bool> {
        let path = dir.join(FILE_NAME);
        fs::write(&path, format!("# {}\n{}", self.name(), self.stored_table()?))
            .with_context(|| format!("write {}", path.display()))?;
        Ok(true)
    }

    fn external(&self) -> Option<&ExternalSystem> {
        Some(self)
    }
}

impl Workloads for ExternalSystem {
    fn names(&self) -> Vec<String> {
        self.workloads()
    }

    fn is_commands(&self, workload: &str) -> bool {
        self.is_commands(workload)
    }

    fn native_workloads(&self) -> Option<&'static [&'static str]> {
        self.native_workloads()
    }

    fn emulated_workloads(&self) -> &[String] {
        self.emulated_workloads()
    }

    fn own_workload(&self, name: &str) -> anyhow::Result<Option<WorkloadPrograms>> {
        self.own_workload(name)
    }
}

/// Returns the addresses at which the nodes reach each other.
fn hosts_of(place: &Place) -> anyhow::Result<Hosts> {
    parse_hosts(place.members.iter().chain(&place.dial).chain([(&place.node, &place.listen)]))
}

fn parse_hosts<'a>(addresses: impl IntoIterator<Item = (&'a NodeId, &'a String)>) -> anyhow::Result<Hosts> {
    addresses.into_iter().map(|(node, address)| Ok((*node, address.parse::<SocketAddr>()?.ip()))).collect()
}

/// Quotes the start of a reply or of a setting for an error message, without its secrets.
pub fn excerpt(text: &str) -> String {
    Foreign::new(text).excerpt()
}
