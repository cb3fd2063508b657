//! Run options beyond [`Overrides`]. Each is both a flag of `ordeal run` and a `set` line of a schedule,
//! which is how it reaches `replay` and `shrink`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use ordeal_history::check::isolation::ConsistencyModel;

use super::declare::{millis, name, path, settings, text};
use super::entry::kinds_of;
use super::overrides::parse_flag;
use super::{
    ActionInterval, Entry, FaultKind, FaultSelection, KindSet, Mix, Settings, Variation, WorkloadKind,
    has_episodes,
};
use crate::lab::clocks::Speed;
use crate::lab::disk::DiskModel;
use crate::secrets;

/// A higher speed does not shorten the operation timeout below this, since syncs and computation are no faster.
const OP_TIMEOUT_FLOOR: Duration = Duration::from_millis(150);

/// How faults and clients are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum Strategy {
    /// Short episodes that attack transitions, observed by clients pinned to each node
    Aimed,
    /// Every fault kind once per 5 s at random times, with closed-loop clients
    Uniform,
}

settings! {
    /// Run options. An absent value means the behaviour of the first release, which old schedules rely on.
    #[non_exhaustive]
    pub struct Options {
        /// Test a system file, a compose file or a preset: etcd, nats, postgres, redis, zookeeper. `ordeal system` describes them;
        /// maelstrom tests the node in --node-bin [default: the built-in store]
        #[arg(long, visible_alias = "compose", value_name = "NAME|FILE", help_heading = "Cluster and workload")]
        system: Option<String> = Option::or => "system" text;
        /// Set a parameter of the system file, or a variable of the compose file; can be repeated
        #[arg(long, value_name = "KEY=VALUE", value_parser = secrets::parse_flag, help_heading = "Cluster and workload")]
        set: Vec<String> = append => "set" Vec::clone;
        /// The workload, if its name is not a [`WorkloadKind`]. The kind in the settings is then a placeholder.
        #[arg(skip)]
        workload: Option<String> = Option::or => "workload" text;
        /// Take the workload, the nemesis and all defaults from a Rust test in this test executable
        #[arg(long, value_name = "PATH", requires = "test", help_heading = "Cluster and workload")]
        test_bin: Option<PathBuf> = Option::or => "test-bin" path;
        /// The full name of that test; NAME#2 is its second run
        #[arg(long, value_name = "NAME", requires = "test_bin", help_heading = "Cluster and workload")]
        test: Option<String> = Option::or => "test" text;
        /// Start the nodes from an older version, and replace them one at a time during the run: an executable of the
        /// built-in store, or with --system another file or KEY=VALUE,KEY=VALUE
        #[arg(long, value_name = "OLD", value_parser = |text: &str| secrets::parse_flag(text).map(PathBuf::from))]
        upgrade_from: Option<PathBuf> = Option::or => "upgrade-from" path;
        /// What a power loss may do to unsynced data [default: the system's own model]
        #[arg(long, value_enum, value_name = "MODEL")]
        disk_model: Option<DiskModel> = Option::or => "disk-model" name;
        /// Whether the run lasts until each episode has had a turn (`--time auto`).
        #[arg(skip)]
        auto_time: bool = bool::max => "time" auto;
        /// Repeat the faults of --schedule on the same cluster, as often as they fit into --time
        #[arg(long, value_name = "BOOL")]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        repeat: Option<bool> = Option::or => "repeat" if_true;
        /// Connect nodes and clients with mutual TLS, using generated certificates
        #[arg(long, value_name = "BOOL", help_heading = "Cluster and workload")]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        tls: Option<bool> = Option::or => "tls" if_true;
        /// Exit with code 14 if the run is valid but weak: no failover, a fault kind never injected, or few operations
        #[arg(long, value_name = "BOOL", help_heading = "Checking")]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        require_coverage: Option<bool> = Option::or => "require-coverage" if_true;
        /// How faults and clients are chosen [default: aimed; uniform with --require, --require-ops, --faults
        /// swarm, or a schedule without episodes]
        #[arg(long, value_enum)]
        strategy: Option<Strategy> = Option::or => "strategy" if_aimed;
        /// The fault kinds that the episodes of a schedule may use (`set faults`).
        #[arg(skip)]
        episode_faults: Option<FaultSelection> = Option::or, "faults" Options::faults_line;
        /// Leave out kills, but not the kinds that `kill` includes. Older schedules have this setting
        #[arg(long, value_name = "BOOL", hide = true)]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        only_stops: Option<bool> = Option::or => "only-stops" if_true;
        /// Stall single threads at the entries of functions, as `stalls` in --faults asks
        #[arg(long, value_name = "BOOL", hide = true)]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        stalls: Option<bool> = Option::or => "stalls" text;
        /// Add the fault `stalls`, but only at functions whose names contain PATTERN. * is any text, and ^ and $ are the
        /// ends of the name; can be repeated
        #[arg(long, value_name = "PATTERN", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        stall_at: Vec<String> = replace => "stall-at" Vec::clone;
        /// The system's promise: linearizable, sequential, durable or acknowledged for keys, sets, logs and counters; for
        /// transactions an isolation level, such as snapshot-isolation [default: see docs/workloads.md]
        #[arg(long, value_name = "MODELS", value_delimiter = ',', help_heading = "Checking")]
        consistency_models: Vec<ConsistencyModel> = replace => "consistency-models" list;
        /// Failover time, the unit of the waits in episodes [default: measured]
        #[arg(long, value_name = "TIME", value_parser = super::span)]
        failover: Option<Duration> = Option::or => "failover" millis;
        /// Make the nodes' clocks and timers run K times faster. --time stays real time [default: 1]
        #[arg(long, value_name = "K")]
        speed: Option<Speed> = Option::or => "speed" text;
        /// Run only these episodes, separated by commas [default: all that the faults allow]. `uniform` instead injects
        /// the faults of that strategy, and changes nothing else
        #[arg(long, value_name = "EPISODES", value_delimiter = ',')]
        nemesis: Vec<String> = replace;
        /// Run these episodes, or episodes with these fault kinds, right after the failover time is measured
        #[arg(long, value_name = "NAMES", value_delimiter = ',')]
        first: Vec<String> = prepend;
        /// The things that the seed varies, separated by commas [default: those per episode; with a
        /// schedule, none]
        #[arg(long, value_enum, value_name = "WHAT", value_delimiter = ',')]
        vary: Vec<Variation> = replace => "vary" list;
        /// Run each of the system's actions this often on average, on random nodes and beside the faults; 0s for never
        /// [default: the seed chooses 250ms to 2s; never with a schedule, --faults none or --require]
        #[arg(long, value_name = "TIME", value_parser = super::span)]
        action_interval: Option<Duration> = Option::or => "action-interval" millis;
        /// The same for one action, as in compact=500ms; can be repeated
        #[arg(long, value_name = "NAME=TIME")]
        action: Vec<ActionInterval> = append => "action" each;
        /// Shares of the operations, their sizes and bursts, as in writes=80%,large=10%,size=64kb,bursts=1s; see
        /// docs/search.md [default: even]
        #[arg(long, value_name = "PARTS", help_heading = "Cluster and workload")]
        mix: Option<Mix> = Option::or => "mix" text;
        /// Check that each value is durable before a client sees it, and restart copies of the disks after the run
        /// [default: true, unless --faults names kinds without power; false with a schedule or the uniform strategy]
        #[arg(long, value_name = "BOOL", help_heading = "Checking")]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        audit: Option<bool> = Option::or => "audit" if_true;
        /// How long the audit restarts crash states [default: a tenth of the run, at most 2m]
        #[arg(long, value_name = "TIME", value_parser = super::span, help_heading = "Checking")]
        audit_time: Option<Duration> = Option::or => "audit-time" millis;
        /// Keep all programs from changing files outside the run, as a crash test does. Its schedule has this setting
        #[arg(long, value_name = "BOOL", hide = true)]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        confined: Option<bool> = Option::or => "confined" if_true;
        /// Prefer the crash points and events that earlier runs with this file have not tried, and add to it
        #[arg(long, value_name = "FILE")]
        memory: Option<PathBuf> = Option::or;
    }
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

    pub fn is_aimed(&self) -> bool {
        self.strategy == Some(Strategy::Aimed)
    }

    /// Returns the speed of the nodes' clocks.
    #[must_use]
    pub fn speed(&self) -> Speed {
        self.speed.unwrap_or_default()
    }

    /// Returns whether threads are stalled at the entries of functions.
    #[must_use]
    pub fn has_stalls(&self) -> bool {
        self.stalls.unwrap_or(!self.stall_at.is_empty())
    }

    /// Switches stalls on or off, if a list of kinds names them.
    pub fn select_stalls(&mut self, selection: FaultSelection) {
        if selection.named.contains(FaultKind::Stalls) {
            self.stalls = Some(true);
        } else if selection.excluded.contains(FaultKind::Stalls) {
            self.stalls = Some(false);
        }
    }

    /// Sets the list of `set faults`, which replaces the older setting that left out kills.
    pub fn set_episode_faults(&mut self, selection: Option<FaultSelection>) {
        self.episode_faults = selection;
        self.only_stops = None;
    }

    /// Applies the settings that switch a single kind on or off.
    pub fn adjust_kinds(&self, mut kinds: KindSet) -> KindSet {
        if self.only_stops == Some(true) {
            kinds.remove(FaultKind::Kill);
        }
        if self.has_stalls() {
            kinds.insert(FaultKind::Stalls);
        } else {
            kinds.remove(FaultKind::Stalls);
        }
        kinds
    }

    /// Returns the kinds that a plan may inject: those of its timed faults, or those that its episodes may use.
    pub fn kinds_of_entries(&self, settings: &Settings, entries: &[Entry]) -> KindSet {
        let bases = KindSet::bases_of(&settings.faults);
        if !has_episodes(entries) {
            // A plan may be too short to have a fault of each family in its settings.
            let timed = kinds_of(entries);
            let without_faults = bases.difference(KindSet::bases_of(&timed.families()));
            return self.adjust_kinds(without_faults).union(timed);
        }
        self.adjust_kinds(match self.episode_faults {
            Some(selection) => selection.kinds().within(&settings.faults),
            None => bases.with_included(),
        })
    }

    /// Returns the value of `set faults`. A schedule without that line allows all kinds.
    fn faults_line(&self) -> Option<String> {
        let selection = self.episode_faults?;
        if selection.named.is_empty() && selection.excluded.is_empty() {
            return None;
        }
        Some(selection.to_string())
    }

    /// Returns the operation timeout in real time.
    pub fn real_op_timeout(&self, settings: &Settings) -> Duration {
        self.speed().shorten(Duration::from_millis(settings.op_timeout_ms), OP_TIMEOUT_FLOOR)
    }

    /// Returns the failover time that was given, in real time.
    pub fn real_failover(&self) -> Option<Duration> {
        self.failover.map(|time| self.speed().to_real(time))
    }

    /// Whether drawn faults are episodes.
    pub fn runs_episodes(&self) -> bool {
        self.is_aimed() && !self.has_uniform_nemesis()
    }

    pub fn varies(&self, variation: Variation) -> bool {
        self.vary.contains(&variation) || self.vary.contains(&Variation::All)
    }

    /// Returns the mix of operations in effect.
    pub fn mix(&self, settings: &Settings) -> Mix {
        match self.mix {
            Some(mix) => mix,
            None if self.varies(Variation::Workload) => Mix::of_seed(settings.seed),
            None => Mix::default(),
        }
    }

    /// Returns how often an action runs in the background. Zero means never.
    pub fn interval_of(&self, action: &str) -> Duration {
        match self.action.iter().rfind(|own| own.name == action) {
            Some(own) => own.interval,
            None => self.action_interval.unwrap_or_default(),
        }
    }

    pub fn has_uniform_nemesis(&self) -> bool {
        self.nemesis == ["uniform"]
    }

    /// Returns the name of the run's workload.
    #[must_use]
    pub fn workload_name(&self, settings: &Settings) -> String {
        self.workload.clone().unwrap_or_else(|| settings.workload.to_string())
    }

    /// Returns the text of a schedule with these options. Placeholders of the workload and the time are left out.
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
    pub fn read(name: &str, value: &str) -> Option<Result<Options, String>> {
        if name == "faults" {
            let selection = match value.parse::<FaultSelection>() {
                Ok(selection) => selection,
                Err(error) => return Some(Err(error.to_string())),
            };
            let mut options = Options::default();
            options.select_stalls(selection);
            options.set_episode_faults(Some(selection));
            return Some(Ok(options));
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

    /// Returns the values of `--set` that are in effect. The last value of a parameter wins.
    pub fn assignments(&self) -> Vec<&str> {
        let mut assignments = Vec::<&str>::new();
        for assignment in &self.set {
            assignments.retain(|earlier| earlier.split('=').next() != assignment.split('=').next());
            assignments.push(assignment);
        }
        assignments
    }
}

fn replace<T>(above: Vec<T>, below: Vec<T>) -> Vec<T> {
    if above.is_empty() { below } else { above }
}

fn append<T: Clone>(above: Vec<T>, below: Vec<T>) -> Vec<T> {
    [below, above].concat()
}

fn prepend(above: Vec<String>, below: Vec<String>) -> Vec<String> {
    [above, below].concat()
}

fn auto(is_auto: &bool) -> Option<String> {
    is_auto.then(|| "auto".to_owned())
}

fn if_true(value: &Option<bool>) -> Option<String> {
    text(&value.filter(|value| *value))
}

/// A schedule without the line is uniform.
fn if_aimed(strategy: &Option<Strategy>) -> Option<String> {
    name(&strategy.filter(|strategy| *strategy == Strategy::Aimed))
}

fn each<T: ToString>(values: &[T]) -> Vec<String> {
    values.iter().map(T::to_string).collect()
}

fn list<T: ToString>(values: &[T]) -> Option<String> {
    (!values.is_empty()).then(|| Vec::from_iter(values.iter().map(T::to_string)).join(","))
}
