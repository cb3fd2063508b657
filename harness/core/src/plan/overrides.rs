//! Optional settings, given as flags of `ordeal run` or as `set` lines of a schedule.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, ValueEnum};

use super::lexer::quoted;
use super::{FaultKind, ReadLevel, Settings, WorkloadKind};

/// Optional run settings. An absent value means the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct Overrides {
    /// Nodes of the cluster [default: 3 or 5, by seed; uniform: 5]
    #[arg(long, value_name = "N")]
    pub nodes: Option<u32>,
    /// Clients, one thread each [default: 12 per node; uniform: 10]
    #[arg(long, value_name = "N")]
    pub clients: Option<u32>,
    /// Duration of the workload and the faults [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = span)]
    pub time: Option<Duration>,
    /// Seed of every random choice [default: random, and printed]
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,
    /// Operations that clients send [default: mixed; uniform: register]
    #[arg(long, value_enum)]
    pub workload: Option<WorkloadKind>,
    /// Requests per second over all clients [default: 600; uniform: 1000]
    #[arg(long, value_name = "N")]
    pub rate: Option<u32>,
    /// Keys live at once [default: a quarter of the clients; uniform: half]
    #[arg(long, value_name = "N")]
    pub keys: Option<u32>,
    /// Read consistency; stale reads are a control that must fail the check [default: linearizable]
    #[arg(long, value_enum)]
    pub read_level: Option<ReadLevel>,
    /// Data groups of the cluster [default: 1]
    #[arg(long, value_name = "N")]
    pub groups: Option<u32>,
    /// Nodes that belong to each data group [default: all]
    #[arg(long, value_name = "N")]
    pub replicas: Option<u32>,
    /// Shards of the cluster [default: 8 a group]
    #[arg(long, value_name = "N")]
    pub shards: Option<u32>,
    /// How long one operation may take before its outcome counts as unknown [default: 500ms; uniform: 2s]
    #[arg(long, value_name = "TIME", value_parser = span)]
    pub op_timeout: Option<Duration>,
    /// Executable of the nodes [default: this one]
    #[arg(long, value_name = "PATH")]
    pub node_bin: Option<PathBuf>,
    /// An argument for every node; can be repeated
    #[arg(long = "node-arg", value_name = "ARG", allow_hyphen_values = true)]
    pub node_args: Vec<String>,
}

/// One line of a schedule, parsed as a flag.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct Line {
    #[command(flatten)]
    overrides: Overrides,
}

impl Overrides {
    /// Returns the overrides that reproduce `settings`.
    #[must_use]
    pub fn of(settings: &Settings) -> Overrides {
        Overrides {
            nodes: Some(settings.nodes),
            clients: Some(settings.clients),
            time: Some(Duration::from_millis(settings.time_ms)),
            seed: Some(settings.seed),
            workload: Some(settings.workload),
            rate: Some(settings.rate),
            keys: Some(settings.keys),
            read_level: Some(settings.read_level),
            groups: Some(settings.groups),
            replicas: settings.replicas,
            shards: Some(settings.shards),
            op_timeout: Some(Duration::from_millis(settings.op_timeout_ms)),
            node_bin: None,
            node_args: Vec::new(),
        }
    }

    /// Fills absent values from `other`. Node arguments are appended to those of `other`.
    #[must_use]
    pub fn or(self, mut other: Overrides) -> Overrides {
        // A node refuses a repeated flag. Only `--member` and `--dial`, whose values contain `=`, may repeat.
        let name = |arg: &str| arg.split('=').next().map(str::to_owned);
        other.node_args.retain(|old| {
            !old.starts_with("--")
                || old.matches('=').count() != 1
                || self.node_args.iter().all(|new| name(new) != name(old))
        });
        Overrides {
            nodes: self.nodes.or(other.nodes),
            clients: self.clients.or(other.clients),
            time: self.time.or(other.time),
            seed: self.seed.or(other.seed),
            workload: self.workload.or(other.workload),
            rate: self.rate.or(other.rate),
            keys: self.keys.or(other.keys),
            read_level: self.read_level.or(other.read_level),
            groups: self.groups.or(other.groups),
            replicas: self.replicas.or(other.replicas),
            shards: self.shards.or(other.shards),
            op_timeout: self.op_timeout.or(other.op_timeout),
            node_bin: self.node_bin.or(other.node_bin),
            node_args: [other.node_args, self.node_args].concat(),
        }
    }

    /// Returns the settings with these fault kinds, using defaults for absent values.
    #[must_use]
    pub fn settings(&self, seed: u64, faults: Vec<FaultKind>) -> Settings {
        let (clients, groups) = (self.clients.unwrap_or(10), self.groups.unwrap_or(1));
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Settings {
            seed: self.seed.unwrap_or(seed),
            nodes: self.nodes.unwrap_or(5),
            clients,
            time_ms: self.time.map_or(30_000, ms),
            workload: self.workload.unwrap_or(WorkloadKind::Register),
            faults,
            rate: self.rate.unwrap_or(1_000),
            keys: self.keys.unwrap_or_else(|| (clients / 2).max(1)),
            read_level: self.read_level.unwrap_or(ReadLevel::Linearizable),
            groups,
            replicas: self.replicas,
            shards: self.shards.unwrap_or_else(|| groups.saturating_mul(8)),
            op_timeout_ms: self.op_timeout.map_or(2_000, ms),
        }
    }

    /// Parses `set NAME VALUE`.
    pub(crate) fn read(name: &str, value: &str) -> Result<Overrides, String> {
        parse_flag::<Line>(name, value).map(|line| line.overrides)
    }
}

/// Prints the `set` lines of a schedule.
impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |value: Option<u32>| value.map(|value| value.to_string());
        let time = |value: Option<Duration>| value.map(|value| format!("{}ms", value.as_millis()));
        fn name<T: ValueEnum>(value: Option<T>) -> Option<String> {
            Some(value?.to_possible_value()?.get_name().to_owned())
        }
        let flags = [
            ("seed", self.seed.map(|seed| seed.to_string())),
            ("nodes", number(self.nodes)),
            ("groups", number(self.groups)),
            ("replicas", number(self.replicas)),
            ("shards", number(self.shards)),
            ("clients", number(self.clients)),
            ("keys", number(self.keys)),
            ("rate", number(self.rate)),
            ("workload", name(self.workload)),
            ("read-level", name(self.read_level)),
            ("op-timeout", time(self.op_timeout)),
            ("time", time(self.time)),
            ("node-bin", self.node_bin.as_ref().map(|path| path.display().to_string())),
        ];
        let args = self.node_args.iter().map(|arg| ("node-arg", Some(arg.clone())));
        for (name, value) in flags.into_iter().chain(args) {
            if let Some(value) = value {
                writeln!(f, "set {name} {}", quoted(&value))?;
            }
        }
        Ok(())
    }
}

/// Parses a duration such as `30s`, `1.5s`, `500ms` or `2m`.
///
/// # Errors
/// A description of the expected form.
pub fn span(text: &str) -> Result<Duration, String> {
    ordeal_client::duration::parse(text)
}

/// Parses `--NAME=VALUE`, keeping only the first line of an error.
pub(super) fn parse_flag<T: Parser>(name: &str, value: &str) -> Result<T, String> {
    T::try_parse_from([format!("--{name}={value}")]).map_err(|error| {
        let text = error.to_string();
        text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}
