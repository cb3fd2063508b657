//! Run options beyond [`Overrides`]. Each is both a flag of `ordeal run` and a `set` line of a schedule,
//! which is how it reaches `replay` and `shrink`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, ValueEnum};
use ordeal_history::check::isolation::ConsistencyModel;

use super::lexer::quoted;
use super::overrides::parse_flag;
use super::{FaultSet, Settings, WorkloadKind};
use crate::lab::disk::DiskModel;

/// How faults and clients are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum Strategy {
    /// Short episodes that attack transitions, observed by clients pinned to each node
    Aimed,
    /// Every fault kind once per 5 s at random times, with closed-loop clients
    Uniform,
}

/// Run options. An absent value means the behaviour of the first release, which old schedules rely on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[non_exhaustive]
pub struct Options {
    /// Test another system: a preset (etcd, nats, postgres, redis, zookeeper), a system file (see `ordeal system`),
    /// or maelstrom for the node in --node-bin (see `ordeal maelstrom test`)
    #[arg(long, value_name = "NAME|FILE", help_heading = "Cluster and workload")]
    pub system: Option<String>,
    /// Set a parameter of the system file; can be repeated
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Cluster and workload")]
    pub set: Vec<String>,
    /// The workload, if its name is not a [`WorkloadKind`]. The kind in the settings is then a placeholder.
    #[arg(skip)]
    pub workload: Option<String>,
    /// Take the workload, the nemesis and all defaults from a Rust test in this test executable
    #[arg(long, value_name = "PATH", requires = "test", help_heading = "Cluster and workload")]
    pub test_bin: Option<PathBuf>,
    /// The full name of that test; NAME#2 is its second call of `Test::run`
    #[arg(long, value_name = "NAME", requires = "test_bin", help_heading = "Cluster and workload")]
    pub test: Option<String>,
    /// Run only these episodes, separated by commas [default: all that the faults allow]. `uniform` instead injects
    /// the faults of that strategy, and changes nothing else
    #[arg(long, value_name = "EPISODES", value_delimiter = ',')]
    pub nemesis: Vec<String>,
    /// Run these episodes, or episodes with these fault kinds, right after the failover time is measured
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub first: Vec<String>,
    /// Repeat the faults of --schedule on the same cluster, as often as they fit into --time
    #[arg(long, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub repeat: Option<bool>,
    /// Connect nodes and clients with mutual TLS, using generated certificates
    #[arg(long, value_name = "BOOL", help_heading = "Cluster and workload")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub tls: Option<bool>,
    /// How faults and clients are chosen [default: aimed; uniform with --require, --require-ops, --faults
    /// swarm, or a schedule without episodes]
    #[arg(long, value_enum)]
    pub strategy: Option<Strategy>,
    /// The fault kinds that the episodes of a schedule may use (`set faults`).
    #[arg(skip)]
    pub episode_faults: Option<FaultSet>,
    /// Whether the run lasts until each episode has had a turn (`--time auto`).
    #[arg(skip)]
    pub auto_time: bool,
    /// Failover time, the unit of the waits in episodes [default: measured]
    #[arg(long, value_name = "TIME", value_parser = super::span)]
    pub failover: Option<Duration>,
    /// Exit with code 14 if the run is valid but weak: no failover, a fault kind never injected, or few operations
    #[arg(long, value_name = "BOOL", help_heading = "Checking")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub require_coverage: Option<bool>,
    /// The system's promise: linearizable, sequential, durable or acknowledged for keys, sets, logs and counters; for
    /// transactions an isolation level, such as snapshot-isolation [default: see docs/workloads.md]
    #[arg(long, value_name = "MODELS", value_delimiter = ',', help_heading = "Checking")]
    pub consistency_models: Vec<ConsistencyModel>,
    /// Start the nodes from this older executable, and replace them one at a time during the run
    #[arg(long, value_name = "PATH")]
    pub upgrade_from: Option<PathBuf>,
    /// Prefer the crash points and events that earlier runs with this file have not tried, and add to it
    #[arg(long, value_name = "FILE")]
    pub memory: Option<PathBuf>,
    /// What a power loss may do to unsynced data [default: the system's own model]
    #[arg(long, value_enum, value_name = "MODEL")]
    pub disk_model: Option<DiskModel>,
}

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct Line {
    #[command(flatten)]
    options: Options,
}

impl Options {
    /// The longest run with `--time auto`.
    pub const AUTO_TIME_MAX: Duration = Duration::from_secs(30 * 60);
    /// A run with fewer episodes suggests `--time auto`, which has at least this many.
    pub const EPISODES_MIN: usize = 10;

    /// Fills absent values from `other`.
    #[must_use]
    pub fn or(self, other: Options) -> Options {
        Options {
            system: self.system.or(other.system),
            set: [other.set, self.set].concat(),
            workload: self.workload.or(other.workload),
            test_bin: self.test_bin.or(other.test_bin),
            test: self.test.or(other.test),
            nemesis: if self.nemesis.is_empty() { other.nemesis } else { self.nemesis },
            first: [self.first, other.first].concat(),
            require_coverage: self.require_coverage.or(other.require_coverage),
            repeat: self.repeat.or(other.repeat),
            tls: self.tls.or(other.tls),
            strategy: self.strategy.or(other.strategy),
            episode_faults: self.episode_faults.or(other.episode_faults),
            auto_time: self.auto_time || other.auto_time,
            failover: self.failover.or(other.failover),
            consistency_models: match self.consistency_models.is_empty() {
                true => other.consistency_models,
                false => self.consistency_models,
            },
            upgrade_from: self.upgrade_from.or(other.upgrade_from),
            memory: self.memory.or(other.memory),
            disk_model: self.disk_model.or(other.disk_model),
        }
    }

    #[doc(hidden)]
    pub fn is_aimed(&self) -> bool {
        self.strategy == Some(Strategy::Aimed)
    }

    /// Whether drawn faults are episodes.
    pub(crate) fn runs_episodes(&self) -> bool {
        self.is_aimed() && !self.has_uniform_nemesis()
    }

    pub(crate) fn has_uniform_nemesis(&self) -> bool {
        self.nemesis == ["uniform"]
    }

    /// Returns the name of the run's workload.
    #[must_use]
    pub fn workload_name(&self, settings: &Settings) -> String {
        self.workload.clone().unwrap_or_else(|| settings.workload.to_string())
    }

    /// Returns the text of a schedule with these options. Placeholders of the workload and the time are left out.
    #[doc(hidden)]
    #[must_use]
    pub fn schedule(&self, script: &dyn fmt::Display) -> String {
        let text = script.to_string();
        let is_kept = |line: &&str| {
            (self.workload.is_none() || !line.starts_with("set workload "))
                && !(self.auto_time && line.starts_with("set time "))
        };
        format!("{self}{}", String::from_iter(text.split_inclusive('\n').filter(is_kept)))
    }

    /// Parses `set NAME VALUE`. Returns `None` if `name` is not one of these options.
    pub(crate) fn read(name: &str, value: &str) -> Option<Result<Options, String>> {
        if name == "faults" {
            let faults = value.parse::<FaultSet>().map_err(|error| error.to_string());
            return Some(faults.map(|faults| Options { episode_faults: Some(faults), ..Options::default() }));
        }
        // The flags that need each other are checked once the whole schedule is known.
        match name {
            "workload" if WorkloadKind::from_str(value, false).is_err() => {
                return Some(Ok(Options { workload: Some(value.to_owned()), ..Options::default() }));
            }
            "time" if value == "auto" => return Some(Ok(Options { auto_time: true, ..Options::default() })),
            "test-bin" => return Some(Ok(Options { test_bin: Some(value.into()), ..Options::default() })),
            "test" => return Some(Ok(Options { test: Some(value.to_owned()), ..Options::default() })),
            _ => {}
        }
        let is_known =
            <Line as clap::CommandFactory>::command().get_arguments().any(|arg| arg.get_long() == Some(name));
        is_known.then(|| parse_flag::<Line>(name, value).map(|line| line.options))
    }
}

/// The `set` lines.
impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.system.iter().try_for_each(|system| writeln!(f, "set system {}", quoted(system)))?;
        self.set.iter().try_for_each(|assignment| writeln!(f, "set set {}", quoted(assignment)))?;
        self.workload.iter().try_for_each(|name| writeln!(f, "set workload {}", quoted(name)))?;
        if let Some((path, name)) = self.test_bin.as_ref().zip(self.test.as_ref()) {
            writeln!(f, "set test-bin {}\nset test {}", quoted(&path.to_string_lossy()), quoted(name))?;
        }
        if let Some(path) = &self.upgrade_from {
            writeln!(f, "set upgrade-from {}", quoted(&path.to_string_lossy()))?;
        }
        if let Some(model) = self.disk_model.and_then(|model| model.to_possible_value()) {
            writeln!(f, "set disk-model {}", model.get_name())?;
        }
        if self.auto_time {
            writeln!(f, "set time auto")?;
        }
        if self.repeat == Some(true) {
            writeln!(f, "set repeat true")?;
        }
        if self.tls == Some(true) {
            writeln!(f, "set tls true")?;
        }
        if self.require_coverage == Some(true) {
            writeln!(f, "set require-coverage true")?;
        }
        if self.is_aimed() {
            writeln!(f, "set strategy aimed")?;
        }
        if let Some(FaultSet::Named(kinds)) = &self.episode_faults
            && !kinds.is_empty()
        {
            let names: Vec<String> = kinds.iter().map(ToString::to_string).collect();
            writeln!(f, "set faults {}", names.join(","))?;
        }
        if !self.consistency_models.is_empty() {
            let names: Vec<String> = self.consistency_models.iter().map(ToString::to_string).collect();
            writeln!(f, "set consistency-models {}", names.join(","))?;
        }
        self.failover.map_or(Ok(()), |time| writeln!(f, "set failover {}ms", time.as_millis()))
    }
}
