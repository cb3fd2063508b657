//! Optional settings, given as flags of `ordeal run` or as `set` lines of a schedule.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

use super::declare::{millis, name, path, settings, text};
use super::{FaultKind, ReadLevel, Settings, WorkloadKind};
use crate::secrets;

settings! {
    /// Optional run settings. An absent value means the default.
    pub struct Overrides {
        /// Seed of every random choice [default: random, and printed]
        #[arg(long, value_name = "S")]
        seed: Option<u64> = Option::or => "seed" text;
        /// Nodes of the cluster [default: 3 or 5, by seed; uniform: 5]
        #[arg(long, value_name = "N")]
        nodes: Option<u32> = Option::or => "nodes" text;
        /// Data groups of the cluster [default: 1]
        #[arg(long, value_name = "N")]
        groups: Option<u32> = Option::or => "groups" text;
        /// Nodes that belong to each data group [default: all]
        #[arg(long, value_name = "N")]
        replicas: Option<u32> = Option::or => "replicas" text;
        /// Shards of the cluster [default: 8 a group]
        #[arg(long, value_name = "N")]
        shards: Option<u32> = Option::or => "shards" text;
        /// Clients, one thread each [default: 12 per node; uniform: 10]
        #[arg(long, value_name = "N")]
        clients: Option<u32> = Option::or => "clients" text;
        /// Keys live at once [default: a quarter of the clients; uniform: half]
        #[arg(long, value_name = "N")]
        keys: Option<u32> = Option::or => "keys" text;
        /// Requests per second over all clients [default: 600; uniform: 1000]
        #[arg(long, value_name = "N")]
        rate: Option<u32> = Option::or => "rate" text;
        /// Operations that clients send [default: mixed; uniform: register]
        #[arg(long, value_enum)]
        workload: Option<WorkloadKind> = Option::or => "workload" name;
        /// Read consistency; stale reads are a control that must fail the check [default: linearizable]
        #[arg(long, value_enum)]
        read_level: Option<ReadLevel> = Option::or => "read-level" name;
        /// How long one operation may take before its outcome counts as unknown [default: 500ms; uniform: 2s]
        #[arg(long, value_name = "TIME", value_parser = span)]
        op_timeout: Option<Duration> = Option::or => "op-timeout" millis;
        /// Duration of the workload and the faults [default: 30s, and 10s more for each further role]
        #[arg(long, value_name = "TIME", value_parser = span)]
        time: Option<Duration> = Option::or => "time" millis;
        /// Executable of the nodes [default: this one]
        #[arg(long, value_name = "PATH")]
        node_bin: Option<PathBuf> = Option::or => "node-bin" path;
        /// An argument for every node; can be repeated
        #[arg(long = "node-arg", value_name = "ARG", allow_hyphen_values = true, value_parser = secrets::parse_flag)]
        node_args: Vec<String> = join_arguments => "node-arg" Vec::clone;
    }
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
    pub fn read(name: &str, value: &str) -> Result<Overrides, String> {
        parse_flag::<Line>(name, value).map(|line| line.overrides)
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

/// A node refuses a repeated flag. Only `--member` and `--dial`, whose values contain `=`, may repeat.
fn join_arguments(above: Vec<String>, mut below: Vec<String>) -> Vec<String> {
    let name = |arg: &str| arg.split('=').next().map(str::to_owned);
    below.retain(|old| {
        !old.starts_with("--")
            || old.matches('=').count() != 1
            || above.iter().all(|new| name(new) != name(old))
    });
    [below, above].concat()
}
