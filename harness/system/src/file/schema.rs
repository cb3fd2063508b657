//! The schema of a system file, and its validation. `docs/systems.md` is its reference.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ordeal_history::models::ModelKind;
use ordeal_lab::disk::DiskModel;
use regex_lite::Regex;
use serde::Deserialize;
use toml::Value;

use super::engine::literal;
use super::inline_files::InlineFile;
use super::probe_spec::{AdminSpec, Probe, Steps};
use super::roles::RoleTable;
use super::running_spec::{self, HostsSpec, NodeSpec};
use super::states::StateSpec;
use super::{commands, diagnostics};
use crate::faults::allowed::AllowedFaults;
use crate::{FatalSignal, Feature};

/// Parameters cannot have the names of these variables. A parameter hides any other variable.
pub(crate) const VARIABLES: [&str; 9] =
    ["name", "id", "ip", "first", "nodes", "ports", "dir", "here", "timeout_ms"];

/// A parsed system file. Its templates are not rendered yet.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SystemFile {
    /// The source, in which errors find their line.
    #[serde(skip)]
    pub(crate) text: String,
    /// The same as TOML, which differs for a compose file.
    #[serde(skip)]
    pub(crate) stored: String,
    /// The likely mistakes in a compose file.
    #[serde(skip)]
    pub(crate) warnings: Vec<String>,
    #[serde(default)]
    pub(crate) name: String,
    pub(crate) preset: Option<String>,
    /// The nodes that are already running. In the table of a layout, it is that table's one node.
    #[serde(default)]
    pub(crate) nodes: Vec<NodeSpec>,
    pub(crate) hosts: Option<HostsSpec>,
    #[serde(default)]
    pub(crate) description: String,
    pub(crate) install: Option<String>,
    pub(crate) version: Option<Argv>,
    pub(crate) min_version: Option<String>,
    pub(crate) here: Option<PathBuf>,
    #[serde(default)]
    pub(crate) path: Vec<String>,
    #[serde(default)]
    pub(crate) workloads: Vec<String>,
    #[serde(default)]
    pub(crate) workload: BTreeMap<String, WorkloadSpec>,
    pub(crate) commands: Option<CommandsSpec>,
    pub(crate) jobs: Option<super::jobs::JobsSpec>,
    /// The template that `--set` has chosen.
    #[serde(skip)]
    pub(crate) template: Option<String>,
    #[serde(default)]
    pub(crate) features: Vec<Feature>,
    pub(crate) faults: Option<Vec<String>>,
    #[serde(default)]
    pub(crate) opt_in_faults: Vec<String>,
    #[serde(default)]
    pub(crate) canary: Vec<String>,
    pub(crate) min_nodes: Option<u32>,
    pub(crate) max_nodes: Option<u32>,
    pub(crate) fails_over: Option<bool>,
    #[serde(default)]
    pub(crate) start_in_order: bool,
    pub(crate) snapshot_installed: Option<String>,
    pub(crate) snapshot_lag: Option<Scalar>,
    pub(crate) durable_copies: Option<Scalar>,
    #[serde(default)]
    pub(crate) accepted_signals: Vec<FatalSignal>,
    #[serde(default)]
    pub(crate) repairs_damage: bool,
    #[serde(default)]
    pub(crate) non_root: bool,
    #[serde(default = "ext4")]
    pub(crate) disk: DiskModel,
    #[serde(default)]
    pub(crate) data_files: Vec<String>,
    #[serde(default)]
    pub(crate) lock_files: Vec<String>,
    #[serde(default)]
    pub(crate) log_files: Vec<String>,
    #[serde(default)]
    pub(crate) crash_patterns: Vec<Pattern>,
    #[serde(default)]
    pub(crate) accepted_crashes: Vec<Pattern>,
    #[serde(default)]
    pub(crate) corruption_patterns: Vec<Pattern>,
    #[serde(default)]
    pub(crate) one_leader_per_term: bool,
    #[serde(default)]
    pub(crate) tolerates_clock_drift: bool,
    #[serde(default)]
    pub(crate) tolerates_corrupt_packets: bool,
    #[serde(default)]
    pub(crate) tolerates_torn_sectors: bool,
    pub(crate) start_timeout: Option<Timeout>,
    pub(crate) recovery_timeout: Option<Timeout>,
    pub(crate) stop_grace_period: Option<Timeout>,
    #[serde(default)]
    pub(crate) parameters: BTreeMap<String, Parameter>,
    /// The parameters, variables and files that are secret. `secrets.rs` reads them from the table.
    #[serde(default, rename = "secrets")]
    pub(crate) _secrets: Vec<String>,
    #[serde(default)]
    pub(crate) vary: BTreeMap<String, Vec<Scalar>>,
    #[serde(default)]
    pub(crate) vary_fast: BTreeMap<String, Vec<Scalar>>,
    #[serde(default)]
    pub(crate) defaults: BTreeMap<String, Scalar>,
    #[serde(default)]
    pub(crate) ports: BTreeMap<String, std::num::NonZeroU16>,
    #[serde(default)]
    pub(crate) publish: Vec<super::publish::Published>,
    #[serde(default)]
    pub(crate) files: BTreeMap<String, String>,
    #[serde(default)]
    pub(crate) init: Vec<Program>,
    #[serde(default)]
    pub(crate) process: Vec<Program>,
    #[serde(default)]
    pub(crate) setup: Vec<Program>,
    #[serde(default)]
    pub(crate) after_start: Vec<Probe>,
    pub(crate) ready: Option<Probe>,
    pub(crate) leader: Option<Probe>,
    pub(crate) applied: Option<Probe>,
    pub(crate) snapshots: Option<Probe>,
    #[serde(default)]
    pub(crate) admin: AdminSpec,
    #[serde(default)]
    pub(crate) actions: BTreeMap<String, Steps>,
    #[serde(default)]
    pub(crate) diagnostics: BTreeMap<String, Steps>,
    #[serde(default)]
    pub(crate) states: BTreeMap<String, StateSpec>,
    #[serde(default)]
    pub(crate) client: ClientSpec,
    #[serde(default, rename = "role")]
    pub(crate) roles: Vec<RoleTable>,
    pub(crate) hostname: Option<String>,
    #[serde(default)]
    pub(crate) aliases: Vec<String>,
    pub(crate) data_dir: Option<String>,
    #[serde(default)]
    pub(crate) retries_start: bool,
    #[serde(default)]
    pub(crate) may_exit: bool,
    pub(crate) image: Option<String>,
    #[serde(default)]
    pub(crate) volumes: Vec<String>,
    #[serde(default)]
    pub(crate) tmpfs: Vec<String>,
    #[serde(default)]
    pub(crate) sysctls: BTreeMap<String, Scalar>,
    /// By their paths in the container.
    #[serde(default)]
    pub(crate) inline_files: BTreeMap<String, InlineFile>,
    /// The ids of the images that a stored run used, by their references.
    #[serde(default)]
    pub(crate) digests: BTreeMap<String, String>,
}

/// A `[workload.NAME]` table: the user's own workload.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WorkloadSpec {
    pub(crate) generator: Argv,
    pub(crate) checker: Option<Argv>,
    pub(crate) model: Option<ModelSpec>,
    #[serde(default)]
    pub(crate) env: BTreeMap<String, Scalar>,
}

/// The `[commands]` table.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CommandsSpec {
    /// The directory of those that run on the host.
    pub(crate) dir: Option<String>,
    pub(crate) timeout: Option<Timeout>,
    /// With this code, a command under faults says that its request failed and that nothing is wrong.
    pub(crate) harmless_exit_code: Option<i32>,
    #[serde(default)]
    pub(crate) env: BTreeMap<String, Scalar>,
}

/// The `model` of a workload.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) enum ModelSpec {
    Name(String),
    Command(Argv),
}

/// A command and its additional environment.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Program {
    pub(crate) command: Option<Argv>,
    /// These four replace the settings of an image. Only the last also applies without one.
    pub(crate) entrypoint: Option<Argv>,
    pub(crate) user: Option<String>,
    pub(crate) working_dir: Option<String>,
    pub(crate) stop_signal: Option<String>,
    /// Whether its standard input in an image stays open, and whether that is a terminal.
    #[serde(default)]
    pub(crate) stdin_open: bool,
    #[serde(default)]
    pub(crate) tty: bool,
    /// The variables of an image that the program does not get.
    #[serde(default)]
    pub(crate) unset_env: Vec<String>,
    /// The nodes that run an `[[init]]` step, if not all.
    pub(crate) on: Option<Nodes>,
    /// The pattern for the output of an `[[init]]` or `[[setup]]` step. Its named groups become variables.
    pub(crate) expect: Option<Pattern>,
    #[serde(default)]
    pub(crate) env: BTreeMap<String, Scalar>,
}

/// A part of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Nodes {
    /// The node that founds the cluster.
    First,
    /// All others, and any node that joins again.
    Others,
}

/// The `[client]` table: a built-in client with options, or a command. A Rust workload may bring its own.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientSpec {
    pub(crate) builtin: Option<Builtin>,
    #[serde(default)]
    pub(crate) options: BTreeMap<String, String>,
    pub(crate) command: Option<Argv>,
    #[serde(default)]
    pub(crate) emulate: Vec<String>,
    #[serde(default)]
    pub(crate) env: BTreeMap<String, Scalar>,
}

/// A program and its arguments.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Argv {
    pub(crate) program: String,
    pub(crate) args: Vec<Argument>,
}

/// An element of a command.
#[derive(Debug, Clone)]
pub(crate) enum Argument {
    One(String),
    /// `{ each_node = ... }`: these arguments, once for each node.
    EachNode(Vec<String>),
}

/// A string, number or boolean, as text.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Scalar(pub(super) String);

/// A value that `--set` can change.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Parameter {
    pub(crate) value: String,
    /// Empty if any value is allowed.
    pub(crate) choices: Vec<String>,
}

/// A regular expression.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Pattern(pub(super) Regex);

/// A duration of at most an hour.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Timeout(pub(super) Duration);

/// A `--set` flag that the system file does not allow.
#[derive(Debug, thiserror::Error)]
#[error("--set {assignment}: {reason}\nhint: {hint}")]
pub struct SetError {
    assignment: String,
    reason: &'static str,
    hint: String,
}

impl SystemFile {
    /// Parses a file and checks the rules that span several keys. `text` was translated from `source`, if that differs.
    pub(crate) fn parse(text: &str, source: &str) -> anyhow::Result<SystemFile> {
        let mut file: SystemFile = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let message = super::printable(&super::mask(error.message().trim()));
            match text == source {
                true => anyhow::anyhow!("line {}: {message}", before.matches('\n').count() + 1),
                false => {
                    let key = before.rsplit('\n').next().and_then(|line| line.split_once(" = "));
                    let key = key.map(|(key, _)| format!("{}: ", super::printable(key)));
                    anyhow::anyhow!("x-ordeal: {}{message}", key.unwrap_or_default())
                }
            }
        })?;
        if file.lists_nodes() {
            let own: toml::Table = text.parse()?;
            running_spec::check_keys(&own)?;
            if let Some(preset) = &file.preset {
                file = running_spec::inherit(preset, own)?.try_into()?;
            }
        } else {
            ensure!(
                file.preset.is_none(),
                "`preset` needs `nodes`, the addresses of nodes that are running
\
                 hint: to change how a preset starts its nodes, copy it with `ordeal system init --from PRESET`"
            );
        }
        file.declare_varied()?;
        file.validate()?;
        (file.text, file.stored) = (source.to_owned(), text.to_owned());
        Ok(file)
    }

    /// Applies one `--set key=value`.
    pub(crate) fn set(&mut self, assignment: &str) -> Result<(), SetError> {
        let invalid =
            |reason, hint| SetError { assignment: super::printable(&super::mask(assignment)), reason, hint };
        let names: Vec<&str> = self.parameters.keys().map(String::as_str).chain(["disk"]).collect();
        let declared = format!("the parameters of {} are: {}", self.name, names.join(", "));
        let Some((key, value)) = assignment.split_once('=') else {
            return Err(invalid("expected KEY=VALUE", declared));
        };
        if key == "disk" {
            let model = Value::from(value).try_into();
            self.disk = model.map_err(|_| invalid("invalid value", "use one of: ext4, strict".to_owned()))?;
            return Ok(());
        }
        let can_have_commands = self.commands.is_some() || self.has_image();
        if key == "template" && can_have_commands && !self.parameters.contains_key(key) {
            self.template = Some(value.to_owned());
            return Ok(());
        }
        let parameter = self.parameters.get_mut(key).ok_or_else(|| invalid("unknown parameter", declared))?;
        if !parameter.choices.is_empty() && !parameter.choices.iter().any(|choice| choice == value) {
            return Err(invalid(
                "invalid value",
                format!("use one of: {}", super::mask(&parameter.choices.join(", "))),
            ));
        }
        value.clone_into(&mut parameter.value);
        Ok(())
    }

    /// Returns the file as a table, with the current values of its parameters, and then those of `assignments`.
    pub(crate) fn table_with(&self, assignments: &[String]) -> anyhow::Result<toml::Table> {
        let mut table: toml::Table = self.stored.parse()?;
        let mut parameters =
            toml::Table::from_iter(self.parameters.iter().map(|(name, it)| (name.clone(), it.declaration())));
        for (name, value) in assignments.iter().filter_map(|assignment| assignment.split_once('=')) {
            parameters.insert(name.to_owned(), value.into());
        }
        table.insert("parameters".to_owned(), parameters.into());
        Ok(table)
    }

    /// Returns the faults that the file allows. `validate` reports a list that is invalid.
    pub(crate) fn faults(&self) -> AllowedFaults {
        self.parse_faults().unwrap_or_default()
    }

    fn parse_faults(&self) -> anyhow::Result<AllowedFaults> {
        AllowedFaults::parse(self.faults.as_deref(), &Vec::from_iter(self.admin.faults()))
    }

    /// Makes a parameter of each name in `[vary]` and `[vary_fast]`. Unless it is declared, its default is the first value.
    fn declare_varied(&mut self) -> anyhow::Result<()> {
        let tables = [("vary", &self.vary), ("vary_fast", &self.vary_fast)];
        for (table, (name, values)) in
            tables.iter().flat_map(|(table, it)| it.iter().map(move |it| (table, it)))
        {
            let label = format!("[{table}]: `{}`", super::printable(name));
            let Scalar(first) = values.first().with_context(|| format!("{label} has no values"))?;
            let new = Parameter { value: first.clone(), choices: Vec::new() };
            let choices = &self.parameters.entry(name.clone()).or_insert(new).choices;
            if let Some(Scalar(value)) =
                values.iter().find(|it| !choices.is_empty() && !choices.contains(&it.0))
            {
                bail!("{label} has the value {value:?}, which is not among its choices in [parameters]");
            }
            ensure!(!name.contains('='), "{label} contains `=`");
        }
        Ok(())
    }

    fn validate(&self) -> anyhow::Result<()> {
        ensure!(!self.name.is_empty(), "`name` is missing or empty");
        ensure!(!self.name.contains(char::is_control), "`name` must be one line of text");
        if self.roles.is_empty() {
            let is_empty = self.process.is_empty() && self.image.is_none() && self.nodes.is_empty();
            let has_own_ports = !self.nodes.is_empty() && self.nodes.iter().all(|node| node.port.is_some());
            let has_only_commands = !self.has_client() && (self.commands.is_some() || self.image.is_some());
            self.validate_listed_nodes()?;
            ensure!(
                is_empty || has_only_commands || has_own_ports || self.ports.contains_key("client"),
                "[ports] needs a port named `client`"
            );
            // Listed nodes are checked one by one, each with its own port.
            if self.nodes.is_empty() {
                self.validate_node()?;
                self.validate_requests()?;
            }
        } else {
            let has_size = self.min_nodes.or(self.max_nodes).is_some() || self.defaults.contains_key("nodes");
            ensure!(!has_size, "the `count` of each [[role]] sets the number of nodes, and no other key may");
        }
        self.setup.iter().try_for_each(|step| step.validate(false)).context("[[setup]]")?;
        ensure!(
            self.min_nodes.zip(self.max_nodes).is_none_or(|(min, max)| min <= max),
            "`min_nodes` exceeds `max_nodes`"
        );
        ensure!(self.setup.iter().all(|program| program.on.is_none()), "only an [[init]] step takes `on`");
        ensure!(self.snapshot_installed.as_deref() != Some(""), "`snapshot_installed` is empty");
        for name in self.parameters.keys() {
            let is_reserved = name == "disk" || VARIABLES.contains(&name.as_str());
            ensure!(!is_reserved, "[parameters]: the name `{name}` is reserved");
        }
        match (&self.client.builtin, &self.client.command) {
            (Some(_), None) => ensure!(self.client.env.is_empty(), "[client]: `env` needs `command`"),
            (None, Some(_)) => ensure!(self.client.options.is_empty(), "[client]: `options` needs `builtin`"),
            (None, None)
                if self.workloads.iter().all(|it| it == commands::WORKLOAD && self.workload.is_empty()) => {}
            _ => bail!("[client] needs either `command` or `builtin`"),
        }
        ensure!(!self.workloads.is_empty() || !self.has_client(), "`workloads` is missing or empty");
        if let Some(commands) = &self.commands {
            ensure!(commands.dir.is_some() || self.has_image(), "[commands] needs `dir`");
            ensure!(
                commands.timeout.is_none_or(|timeout| !timeout.0.is_zero()),
                "[commands]: `timeout` is zero"
            );
            ensure!(
                commands.harmless_exit_code.is_none_or(|code| (1..=125).contains(&code)),
                "[commands]: `harmless_exit_code` must be 1 to 125\n\
                 hint: a shell uses the higher codes for signals and missing programs; 75 is a common choice"
            );
            ensure!(
                !self.workload.contains_key(commands::WORKLOAD),
                "[commands] and [workload.commands] have one name"
            );
        }
        for (name, spec) in &self.workload {
            spec.validate(name, &self.workloads)
                .with_context(|| format!("[workload.{}]", super::printable(name)))?;
        }
        Ok(())
    }

    /// Checks the keys that a role can override.
    pub(crate) fn validate_node(&self) -> anyhow::Result<()> {
        let has_image = self.image.is_some();
        ensure!(
            has_image || !self.process.is_empty() || !self.nodes.is_empty(),
            "a node needs at least one [[process]], or an `image`"
        );
        self.validate_listed_nodes()?;
        ensure!(self.process.iter().all(|program| program.on.is_none()), "only an [[init]] step takes `on`");
        ensure!(self.process.iter().all(|program| program.expect.is_none()), "[[process]] takes no `expect`");
        self.validate_node_values().context("[[init]]")?;
        for step in &self.after_start {
            step.validate_as_request(self).context("[[after_start]]")?;
        }
        self.process.iter().try_for_each(|program| program.validate(has_image)).context("[[process]]")?;
        self.init.iter().try_for_each(|program| program.validate(has_image)).context("[[init]]")?;
        ensure!(
            has_image || (self.volumes.is_empty() && self.tmpfs.is_empty() && self.sysctls.is_empty()),
            "`volumes`, `tmpfs` and `sysctls` need an `image`"
        );
        ensure!(has_image || self.inline_files.is_empty(), "`inline_files` needs an `image`");
        ensure!(
            !(has_image && self.non_root),
            "with an `image`, give the process a `user` in place of `non_root`"
        );
        if let Some(name) = self.sysctls.keys().find(|name| !name.starts_with("net.")) {
            bail!("`sysctls`: {name:?} would change the host; only those of `net.` belong to a node");
        }
        self.parse_faults().context("`faults`")?;
        let lock_files = self.lock_files.iter().map(|name| ("`lock_files`", name));
        for (key, name) in self.files.keys().map(|name| ("[files]", name)).chain(lock_files) {
            let stays_inside = name.split('/').all(|part| !part.is_empty() && part != "..");
            ensure!(stays_inside, "{key}: {name:?} is not a relative path inside the data directory");
        }
        self.ready.iter().try_for_each(|probe| probe.validate(self)).context("[ready]")?;
        self.leader.iter().try_for_each(|probe| probe.validate_as_request(self)).context("[leader]")?;
        self.applied.iter().try_for_each(|probe| probe.validate_as_gauge(self)).context("[applied]")?;
        self.snapshots.iter().try_for_each(|probe| probe.validate_as_gauge(self)).context("[snapshots]")?;
        let limit = diagnostics::ENTRIES_MAX;
        ensure!(self.diagnostics.len() <= limit, "[diagnostics] has more than {limit} entries");
        self.validate_named_steps("diagnostics", &self.diagnostics)
    }

    /// Checks the keys that concern the first role.
    pub(crate) fn validate_requests(&self) -> anyhow::Result<()> {
        self.admin.validate(self).context("[admin]")?;
        self.validate_named_steps("actions", &self.actions)?;
        ensure!(
            !self.one_leader_per_term || self.leader.as_ref().is_some_and(|probe| probe.term.is_some()),
            "`one_leader_per_term` needs a [leader] probe with `term`"
        );
        Ok(())
    }

    fn validate_named_steps(&self, table: &str, entries: &BTreeMap<String, Steps>) -> anyhow::Result<()> {
        for (name, steps) in entries {
            ensure!(
                is_plain_name(name),
                "[{table}]: a name has letters, digits, `-` and `_`, unlike {name:?}"
            );
            steps.validate(self).with_context(|| format!("[{table}.{name}]"))?;
        }
        Ok(())
    }

    pub(crate) fn has_image(&self) -> bool {
        self.image.is_some() || self.roles.iter().any(RoleTable::has_image)
    }

    pub(crate) fn has_client(&self) -> bool {
        self.client.builtin.is_some() || self.client.command.is_some()
    }
}

impl Program {
    fn validate(&self, has_image: bool) -> anyhow::Result<()> {
        let settings = [&self.user, &self.working_dir];
        let has_settings = self.entrypoint.is_some() || settings.iter().any(|it| it.is_some());
        ensure!(has_image || !has_settings, "`entrypoint`, `user` and `working_dir` need an `image`");
        ensure!(has_image || !(self.stdin_open || self.tty), "`stdin_open` and `tty` need an `image`");
        ensure!(has_image || self.unset_env.is_empty(), "`unset_env` needs an `image`");
        ensure!(has_image || self.command.is_some(), "`command` is missing");
        Ok(())
    }
}

impl Argv {
    /// Returns a command whose words are no templates, unless there are none.
    pub(crate) fn literal(words: &[String]) -> Option<Argv> {
        let (program, args) = words.split_first()?;
        Some(Argv {
            program: literal(program),
            args: args.iter().map(|word| Argument::One(literal(word))).collect(),
        })
    }
}

impl WorkloadSpec {
    fn validate(&self, name: &str, listed: &[String]) -> anyhow::Result<()> {
        ensure!(listed.iter().any(|it| it == name), "its name is not in `workloads`");
        ensure!(self.checker.is_some() != self.model.is_some(), "it needs either `checker` or `model`");
        let model = self.model.as_ref().and_then(ModelSpec::name).map(str::parse::<ModelKind>).transpose();
        model.map(drop).map_err(|error| anyhow::anyhow!("`model`: {error}"))
    }
}

impl ModelSpec {
    pub(crate) fn name(&self) -> Option<&str> {
        if let ModelSpec::Name(name) = self { Some(name) } else { None }
    }

    pub(crate) fn command(&self) -> Option<&Argv> {
        if let ModelSpec::Command(argv) = self { Some(argv) } else { None }
    }
}

impl TryFrom<Value> for ModelSpec {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        match value {
            Value::String(name) => Ok(ModelSpec::Name(name)),
            Value::Array(_) => Argv::try_from(value).map(ModelSpec::Command),
            _ => {
                Err(r#"a model is the name of a built-in one, or a command such as ["python3", "model.py"]"#)
            }
        }
    }
}

impl Parameter {
    /// Returns a declaration whose default is the current value.
    pub(crate) fn declaration(&self) -> Value {
        let mut choices = self.choices.clone();
        choices.sort_by_key(|choice| *choice != self.value);
        if choices.is_empty() { self.value.as_str().into() } else { choices.into() }
    }
}

/// Returns whether a text can be the name of an action or a state.
pub(crate) fn is_plain_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn ext4() -> DiskModel {
    DiskModel::Ext4
}

fn scalars(values: Vec<Value>) -> Result<Vec<String>, &'static str> {
    values.into_iter().map(|value| Ok(Scalar::try_from(value)?.0)).collect()
}

impl TryFrom<Value> for Scalar {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        match value {
            Value::String(text) => Ok(Scalar(text)),
            Value::Array(_) | Value::Table(_) => Err("expected a string, a number or a boolean"),
            other => Ok(Scalar(other.to_string())),
        }
    }
}

impl TryFrom<Value> for Argv {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let not_a_list = r#"a command is a list such as ["program", "argument"]; no shell is involved"#;
        let Value::Array(words) = value else { return Err(not_a_list) };
        let mut words = words.into_iter();
        let Scalar(program) = Scalar::try_from(words.next().ok_or(not_a_list)?)?;
        Ok(Argv { program, args: words.map(Argument::try_from).collect::<Result<_, _>>()? })
    }
}

impl TryFrom<Value> for Argument {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let Value::Table(mut table) = value else { return Ok(Argument::One(Scalar::try_from(value)?.0)) };
        match table.remove("each_node").filter(|_| table.is_empty()) {
            Some(Value::Array(words)) => scalars(words).map(Argument::EachNode),
            Some(word) => scalars(vec![word]).map(Argument::EachNode),
            None => Err(r#"an argument is text, or a table such as { each_node = "{{ node.ip }}" }"#),
        }
    }
}

impl TryFrom<Value> for Parameter {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let choices = match value {
            Value::Array(choices) => scalars(choices)?,
            Value::Boolean(default) => vec![default.to_string(), (!default).to_string()],
            other => return Ok(Parameter { value: Scalar::try_from(other)?.0, choices: Vec::new() }),
        };
        Ok(Parameter { value: choices.first().ok_or("the list of choices is empty")?.clone(), choices })
    }
}

impl TryFrom<String> for Pattern {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Regex::new(&text).map(Pattern).map_err(|error| format!("invalid regular expression: {error}"))
    }
}

impl TryFrom<String> for Timeout {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parsed = text.parse::<jiff::SignedDuration>().ok().and_then(|time| Duration::try_from(time).ok());
        let valid = parsed.filter(|time| time.as_secs() <= 3600);
        valid.map(Timeout).ok_or(r#"expected a duration of at most an hour, such as "30s""#)
    }
}

/// A built-in client.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Builtin {
    Etcd,
    Redis,
    Zookeeper,
    Postgres,
    Nats,
    Json,
}
