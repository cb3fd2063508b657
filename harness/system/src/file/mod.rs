//! A system under test that a TOML file describes: a preset such as etcd, or the user's own.
//!
//! `schema` has the keys, into which `compose` translates a compose file, and `roles` gives each node its keys.
//! [`ExternalSystem`] loads the file and owns all state. The work is done by parts, which it hands out and which borrow what
//! they need. A part uses those in its own row and above it:
//!
//! | Parts | Job |
//! | --- | --- |
//! | `Definition`, `Images`, `Captures` | The file's settings, its images, and the values that its steps capture |
//! | `Variables`, `Volumes` | What a node's templates can use, and its mounts |
//! | `NodeFiles`, `Programs`, `Clients` | A node's files, processes and clients |
//! | `Prober`, `Commands` | One request to a node, and the user's commands |
//! | `Status`, `Admin`, `Diagnostics`, `Setup` | The probes and steps that consist of such requests |
//! | `DryRun`, `Declarations`, `Reconfiguration` | Checks and descriptions of the whole |
//!
//! Every node has its own IP address, so these systems need the kernel network backend. `running` binds a file to nodes
//! that are already up instead.

mod admin;
mod attachment;
mod captures;
pub mod child;
mod clients;
pub mod commands;
mod declarations;
mod definition;
mod diagnostics;
mod dry_run;
pub(crate) mod engine;
mod expansion;
mod images;
mod inline_files;
mod interface;
pub mod jobs;
mod launch;
mod lifecycle;
pub(crate) mod names;
mod node_files;
pub mod output;
mod probe;
mod probe_spec;
mod publish;
mod reconfigure;
mod relocation;
mod roles;
mod running;
mod running_spec;
pub(crate) mod schema;
pub mod secrets;
mod setup;
mod setup_report;
pub(crate) mod source;
pub mod states;
mod status;
pub(crate) mod template;
mod template_error;
mod upgrade;
mod variables;
mod version;
mod volumes;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context, bail};
use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_lab::clocks::Speed;
use ordeal_lab::image::Image;
use ordeal_lab::machine::publish_names;
use ordeal_output::secrets::{Foreign, mark, mask, mask_error, require};

use self::admin::Admin;
use self::attachment::Attachment;
use self::captures::{Captures, NodeValues};
use self::clients::{Clients, ProbeClients};
use self::commands::Commands;
use self::declarations::Declarations;
pub use self::declarations::SystemSummary;
use self::definition::Definition;
use self::diagnostics::Diagnostics;
use self::dry_run::{DryRun, sample_place};
use self::images::Images;
pub use self::launch::NodeProcess;
use self::launch::Programs;
use self::node_files::NodeFiles;
pub use self::node_files::write_all;
use self::output::Output;
use self::probe::{Prober, Site};
use self::reconfigure::Reconfiguration;
pub use self::relocation::relocate;
pub use self::roles::Condition;
use self::roles::Layout;
pub use self::schema::SetError;
use self::schema::SystemFile;
use self::setup::Setup;
use self::source::{explain, load_file};
use self::status::Status;
use self::template::{Hosts, MissingProgram};
pub use self::upgrade::UPGRADE_FILE_NAME;
use self::upgrade::Upgrade;
use self::variables::Variables;
use self::volumes::Volumes;
pub use crate::WorkloadPrograms;
use crate::build::hash_files;
use crate::clients::process::Shared;
pub use crate::clients::process::encode as encode_request;
use crate::sdk::Reporting;
use crate::{Place, System};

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

/// A system that a system file describes. One instance serves one cluster.
#[derive(Debug)]
pub struct ExternalSystem {
    pub(crate) file: SystemFile,
    pub(crate) layout: Layout,
    /// By reference, once they are loaded.
    images: OnceLock<BTreeMap<String, Image>>,
    upgrade: Option<Upgrade>,
    /// The base of the file's relative paths.
    here: PathBuf,
    /// The suffixes of `data_files`, separated by spaces.
    data_suffixes: String,
    version: OnceLock<String>,
    attachment: Attachment,
    /// The values that the `[[setup]]` steps have captured so far.
    captured: Mutex<BTreeMap<String, String>>,
    node_values: NodeValues,
    /// The state that its client processes share.
    shared: Arc<Shared>,
    probe_clients: ProbeClients,
    runs_commands: AtomicBool,
    reporting: Arc<Reporting>,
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
            attachment: Attachment::default(),
            captured: Mutex::default(),
            node_values: NodeValues::default(),
            shared: Arc::default(),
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
        let is_compose = self.definition().is_compose();
        self.layout =
            Layout::of(&self.file, &self.here).map_err(|error| explain(&error, name, is_compose))?;
        let error = self.dry_run().errors().into_iter().find(|error| !error.is::<MissingProgram>());
        error.map_or(Ok(()), |error| Err(mask_error(error).context(InvalidFile(name.to_owned()))))
    }

    /// Checks that every program exists, and returns the first line of the version command that is no warning.
    pub fn check_installed(&self) -> anyhow::Result<&str> {
        if let Some(version) = self.version.get() {
            return Ok(version);
        }
        self.load_images()?;
        self.previous().map(ExternalSystem::check_installed).transpose()?;
        if let Some(error) = self.dry_run().errors().first() {
            bail!("{}", mask(&error.root_cause().to_string()));
        }
        let Some(argv) = &self.file.version else {
            return Ok(self.version.get_or_init(|| self.images().image_ids()));
        };
        let output = child::run(self.definition().scope().command(argv, &BTreeMap::new())?, START_TIMEOUT);
        let output = output.with_context(|| {
            let hint = self.file.install.as_deref().unwrap_or("check `version` in the system file");
            format!("the version command of {}\nhint: {}", self.file.name, printable(hint))
        })?;
        let line = output.unmasked().trim().lines().find(|line| !line.to_lowercase().contains("warning"));
        version::check_version(self.definition(), line.unwrap_or_default())?;
        Ok(self.version.get_or_init(|| printable(&mask(line.unwrap_or_default()))))
    }

    /// Returns the declarations as `ordeal system list` prints them.
    pub fn summary(&self) -> SystemSummary {
        self.declarations().summary()
    }

    /// Returns whether this is the translation of the compose file `name`, which now lacks some of its variables.
    pub fn has_variables_missing_in(&self, name: &str, set: &[String]) -> bool {
        let is_system_file =
            ExternalSystem::load(name, set).is_ok_and(|today| !today.definition().is_compose());
        !is_system_file && crate::compose::has_lost_variables(Path::new(name), set, &self.file.description)
    }

    /// Returns whether another has the same settings in effect, wherever its files lie.
    pub fn has_settings_of(&self, other: &ExternalSystem) -> bool {
        let settings = |system: &ExternalSystem| {
            let mut table = system.stored_table().ok()?;
            table.retain(|key, _| !["here", "digests"].contains(&key));
            Some(table)
        };
        settings(self) == settings(other)
    }

    /// Returns whether any node looks as if it reports the end of set-up.
    pub fn mentions_setup(&self) -> bool {
        setup_report::mentions_setup(self)
    }

    /// Returns the connection to the assertions of its nodes and commands.
    pub fn assertions(&self) -> &Reporting {
        &self.reporting
    }

    /// Names the workload of the run, on which the roles depend.
    pub fn select_workload(&self, name: &str) {
        self.runs_commands.store(self.definition().is_commands(name), Ordering::Relaxed);
        self.previous().iter().for_each(|previous| previous.select_workload(name));
    }

    /// Returns whether commands are the workload.
    pub fn runs_commands(&self) -> bool {
        self.runs_commands.load(Ordering::Relaxed)
    }

    /// Returns whether a node gets any faults.
    pub fn takes_faults(&self, node: NodeId) -> bool {
        let mut roles = self
            .declarations()
            .roles()
            .into_iter()
            .filter(|role| role.name.is_empty() || role.nodes.contains(&node));
        roles.any(|role| role.faults.is_none_or(|kinds| !kinds.is_empty()))
    }

    /// Fetches and unpacks the images of both versions. Only a process outside the sandbox can reach a registry.
    pub fn load_images(&self) -> anyhow::Result<()> {
        self.images().load()?;
        self.previous().map_or(Ok(()), ExternalSystem::load_images)
    }

    /// Describes the build: the version, the ids of the images, and a hash of the files that the nodes' commands name.
    fn describe_build(&self) -> anyhow::Result<String> {
        let mut parts = vec![self.check_installed()?.to_owned()];
        parts.extend(self.file.version.is_some().then(|| self.images().image_ids()));
        let mut files = Vec::new();
        for (node, _) in self.layout.samples().filter(|(_, node)| node.image.is_none()) {
            for NodeProcess { command, .. } in self.programs().node_processes(&sample_place(node), true)? {
                files.extend(command.get_args().chain([command.get_program()]).map(PathBuf::from));
            }
        }
        parts.extend(hash_files(files.into_iter().filter(|path| path.is_absolute())));
        parts.retain(|part| !part.is_empty());
        Ok(parts.join(", "))
    }

    pub fn speed(&self) -> Speed {
        self.shared.speed()
    }

    /// Makes the nodes start as `from` says: another file, or assignments such as `a=1,b=2` on top of `set`.
    pub fn upgrade_from(&mut self, name: &str, set: &[String], from: &Path) -> anyhow::Result<()> {
        self.upgrade = Some(Upgrade::load(self, name, set, from)?);
        Ok(())
    }

    pub fn definition(&self) -> Definition<'_> {
        Definition { file: &self.file, layout: &self.layout, here: &self.here }
    }

    pub fn programs(&self) -> Programs<'_> {
        Programs {
            layout: &self.layout,
            attachment: &self.attachment,
            reporting: &self.reporting,
            runs_commands: self.runs_commands(),
            system: self,
            definition: self.definition(),
            images: self.images(),
            captures: self.captures(),
            variables: self.variables(),
            volumes: self.volumes(),
        }
    }

    pub fn clients(&self) -> Clients<'_> {
        Clients {
            file: &self.file,
            layout: &self.layout,
            attachment: &self.attachment,
            shared: &self.shared,
            probe_clients: &self.probe_clients,
            runs_commands: self.runs_commands(),
            definition: self.definition(),
            variables: self.variables(),
        }
    }

    pub fn commands(&self) -> Commands<'_> {
        Commands {
            file: &self.file,
            layout: &self.layout,
            here: &self.here,
            attachment: &self.attachment,
            definition: self.definition(),
            variables: self.variables(),
            volumes: self.volumes(),
            programs: self.programs(),
        }
    }

    pub fn reconfiguration(&self) -> Reconfiguration<'_> {
        Reconfiguration { system: self }
    }

    fn images(&self) -> Images<'_> {
        Images {
            file: &self.file,
            layout: &self.layout,
            here: &self.here,
            loaded: &self.images,
            definition: self.definition(),
        }
    }

    fn captures(&self) -> Captures<'_> {
        Captures {
            file: &self.file,
            layout: &self.layout,
            attachment: &self.attachment,
            captured: &self.captured,
            node_values: &self.node_values,
        }
    }

    fn variables(&self) -> Variables<'_> {
        Variables {
            layout: &self.layout,
            attachment: &self.attachment,
            here: &self.here,
            version: &self.version,
            captures: self.captures(),
        }
    }

    fn volumes(&self) -> Volumes<'_> {
        Volumes { layout: &self.layout, images: self.images() }
    }

    fn node_files(&self) -> NodeFiles<'_> {
        NodeFiles {
            layout: &self.layout,
            attachment: &self.attachment,
            images: self.images(),
            captures: self.captures(),
            variables: self.variables(),
            volumes: self.volumes(),
        }
    }

    fn prober(&self) -> Prober<'_> {
        Prober {
            file: &self.file,
            layout: &self.layout,
            attachment: &self.attachment,
            programs: self.programs(),
            clients: self.clients(),
            command_site: Site::Host,
        }
    }

    fn status(&self) -> Status<'_> {
        Status {
            file: &self.file,
            layout: &self.layout,
            attachment: &self.attachment,
            variables: self.variables(),
            programs: self.programs(),
            prober: self.prober(),
        }
    }

    fn administration(&self) -> Admin<'_> {
        Admin {
            file: &self.file,
            layout: &self.layout,
            attachment: &self.attachment,
            variables: self.variables(),
            prober: self.prober(),
            status: self.status(),
        }
    }

    fn diagnosis(&self) -> Diagnostics<'_> {
        Diagnostics {
            layout: &self.layout,
            attachment: &self.attachment,
            variables: self.variables(),
            prober: Prober { command_site: Site::Node, ..self.prober() },
        }
    }

    fn setup(&self) -> Setup<'_> {
        Setup {
            file: &self.file,
            layout: &self.layout,
            attachment: &self.attachment,
            definition: self.definition(),
            captures: self.captures(),
            variables: self.variables(),
            programs: self.programs(),
            prober: self.prober(),
        }
    }

    fn declarations(&self) -> Declarations<'_> {
        Declarations {
            file: &self.file,
            layout: &self.layout,
            runs_commands: self.runs_commands(),
            has_upgrade: self.upgrade.is_some(),
            definition: self.definition(),
            volumes: self.volumes(),
            programs: self.programs(),
            clients: self.clients(),
            commands: self.commands(),
            dry_run: self.dry_run(),
        }
    }

    fn dry_run(&self) -> DryRun<'_> {
        DryRun { system: self }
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
        let digests = self.images().digests();
        if !digests.is_empty() {
            table.insert("digests".to_owned(), digests.into());
        }
        Ok(table)
    }

    /// Binds the system to a cluster, given a node's place and network. External clients will log into `dir`.
    fn bind_to_cluster(&self, place: &Place, dir: &Path, namespace: Option<PathBuf>) -> anyhow::Result<()> {
        if let Some(namespace) = &namespace {
            self.attachment.namespaces.locked().insert(place.node, namespace.clone());
        }
        self.bind_to_hosts(hosts_of(place)?, dir, dir)?;
        self.previous().map_or(Ok(()), |previous| previous.bind_to_cluster(place, dir, namespace))
    }

    /// `cluster_dir` has the nodes' directories and what they have captured, and `dir` receives this process's files.
    fn bind_to_hosts(&self, hosts: Hosts, dir: &Path, cluster_dir: &Path) -> anyhow::Result<()> {
        let absolute = std::path::absolute(cluster_dir)?;
        if self.definition().has_machines() && !self.lists_nodes() {
            publish_names(&names::host_lines(&self.layout, &hosts), &dir.join("hosts"))?;
        }
        self.attachment.hosts.get_or_init(|| hosts);
        self.captures().load_captured(cluster_dir)?;
        self.captures()
            .load_node_values(&Vec::from_iter(self.attachment.hosts()?.keys().copied()), cluster_dir)?;
        let cluster_dir = self.attachment.cluster_dir.get_or_init(|| absolute);
        if self.attachment.deployment.get().is_none() {
            inline_files::write_inline_files(&self.layout, cluster_dir)?;
        }
        let has_client_process = |system: &ExternalSystem| system.file.client.command.is_some();
        if self.shared.log.get().is_none()
            && self.previous().into_iter().chain([self]).any(has_client_process)
        {
            let log = Arc::new(Output::logged_to(&std::path::absolute(dir.join("client.log"))?)?);
            // Two versions must not both rotate the file.
            for system in self.previous().into_iter().chain([self]) {
                system.shared.log.get_or_init(|| Arc::clone(&log));
            }
        }
        Ok(())
    }

    /// Makes client processes and commands run at the speed of the nodes.
    fn set_speed(&self, speed: Speed) {
        self.shared.speed.get_or_init(|| speed);
        self.previous().iter().for_each(|previous| previous.set_speed(speed));
    }

    fn previous(&self) -> Option<&ExternalSystem> {
        self.upgrade.as_ref().map(Upgrade::older)
    }

    /// Returns the version that a node runs from its next start.
    fn version_of(&self, node: NodeId) -> &ExternalSystem {
        match &self.upgrade {
            Some(upgrade) if upgrade.is_outdated(&self.layout, node) => upgrade.older(),
            _ => self,
        }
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
