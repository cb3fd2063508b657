//! The settings that one source gives: the flags, a schedule or a system file. Any of them may be absent.
//!
//! Each is both a flag of `ordeal run` and a `set` line of a schedule, which is how it reaches `replay` and `shrink`.
//! Flags win over a schedule, that over a system's defaults, and those over the strategy's.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use ordeal_client::duration::parse as span;
use ordeal_client::local::LocalCluster;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_lab::clocks::Speed;
use ordeal_lab::disk::DiskModel;
use ordeal_output::secrets;

use super::declare::{millis, name, path, settings, text};
use super::entry::kinds_of;
use super::headings::{SEARCH, STORE, SYSTEM, WORKLOAD};
use super::run_setting::{RUN_FLAGS, Recurrence, RunSetting};
use super::{
    ActionInterval, Entry, FaultKind, FaultSelection, Goal, KindSet, Mix, ReadLevel, Settings, Variation,
    WorkloadName, has_episodes,
};

/// A higher speed does not shorten the operation timeout below this, since syncs and computation are no faster.
const OP_TIMEOUT_FLOOR: Duration = Duration::from_millis(150);

/// How faults and clients are chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Strategy {
    /// Short episodes that attack transitions, observed by clients pinned to each node
    Aimed,
    /// Every fault kind once per 5 s at random times, with closed-loop clients
    Uniform,
}

settings! {
    /// Settings that are not resolved yet. The order of the fields is that of the lines of a schedule.
    pub struct Options {
        /// Test a system file, a compose file or a preset: etcd, nats, postgres, redis, zookeeper. `ordeal system` describes them;
        /// maelstrom tests the node in --node-bin [default: the built-in store]
        #[arg(long, visible_alias = "compose", value_name = "NAME|FILE", help_heading = SYSTEM)]
        system: Option<String> = Option::or => "system" text;
        /// Test the local cluster that is up in this directory, and leave it up. It gets only the --faults that you name
        /// [default directory: $ORDEAL_CLUSTER, or ordeal-cluster]
        #[arg(long, value_name = "DIR", num_args = 0..=1, default_missing_value = "", value_parser = parse_cluster, help_heading = SYSTEM)]
        cluster: Option<PathBuf> = Option::or => "cluster" path;
        /// The fault kinds that the user has named to the command that starts this run. No file can permit any.
        #[arg(long, hide = true, allow_hyphen_values = true)]
        permitted_faults: Option<FaultSelection> = Option::or;
        /// Set a parameter of the system file, or a variable of the compose file; can be repeated
        #[arg(long, value_name = "KEY=VALUE", value_parser = secrets::parse_flag, help_heading = SYSTEM)]
        set: Vec<String> = append => "set" masked_assignments, "workload" Options::replaceable_workload;
        /// Take the workload, the nemesis and all defaults from a Rust test in this test executable
        #[arg(long, value_name = "PATH", requires = "test", help_heading = SYSTEM)]
        test_bin: Option<PathBuf> = Option::or => "test-bin" path;
        /// The full name of that test; NAME#2 is its second run
        #[arg(long, value_name = "NAME", requires = "test_bin", help_heading = SYSTEM)]
        test: Option<String> = Option::or => "test" text;
        /// Start the nodes from an older version, and replace them one at a time during the run: an executable of the
        /// built-in store, or with --system another file or KEY=VALUE,KEY=VALUE
        #[arg(long, value_name = "OLD", value_parser = |text: &str| secrets::parse_flag(text).map(PathBuf::from), help_heading = SYSTEM)]
        upgrade_from: Option<PathBuf> = Option::or => "upgrade-from" masked_version;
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
        #[arg(long, value_name = "BOOL", help_heading = STORE)]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        tls: Option<bool> = Option::or => "tls" if_true;
        /// Exit with code 14 if the run is valid but weak: no failover, a fault kind never injected, or few operations
        #[arg(long, value_name = "BOOL", help_heading = "Checking")]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        require_coverage: Option<bool> = Option::or => "require-coverage" if_true;
        /// How faults and clients are chosen [default: aimed; uniform with --require, --require-ops, --faults
        /// swarm, or a schedule without episodes]
        #[arg(long, value_enum, help_heading = SEARCH)]
        strategy: Option<Strategy> = Option::or => "strategy" if_aimed;
        /// The fault kinds that the episodes of a schedule may use (`set faults`).
        #[arg(skip)]
        episode_faults: Option<FaultSelection> = Option::or, "faults" Options::faults_line;
        /// Whether single threads are stalled at the entries of functions, as `stalls` in --faults asks.
        #[arg(skip)]
        stalls: Option<bool> = Option::or => "stalls" text;
        /// Add the fault `stalls`, but only at functions whose names contain PATTERN. * is any text, and ^ and $ are the
        /// ends of the name; can be repeated
        #[arg(long, value_name = "PATTERN", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        stall_at: Vec<String> = replace => "stall-at" Vec::clone;
        /// The system's promise: linearizable, sequential, regular, durable, acknowledged or convergent for keys, sets,
        /// logs and counters; for transactions an isolation level, such as snapshot-isolation [default: see docs/workloads.md]
        #[arg(long, value_name = "MODELS", value_delimiter = ',', help_heading = "Checking")]
        consistency_models: Vec<ConsistencyModel> = replace => "consistency-models" list;
        /// Failover time, the unit of the waits in episodes [default: measured]
        #[arg(long, value_name = "TIME", value_parser = span, help_heading = SEARCH)]
        failover: Option<Duration> = Option::or => "failover" millis;
        /// Make the nodes' clocks and timers run K times faster. --time stays real time [default: 1]
        #[arg(long, value_name = "K", help_heading = SYSTEM)]
        speed: Option<Speed> = Option::or => "speed" text;
        /// Run only these episodes, separated by commas [default: all that the faults allow]. `uniform` instead injects
        /// the faults of that strategy, and changes nothing else
        #[arg(long, value_name = "EPISODES", value_delimiter = ',', help_heading = SEARCH)]
        nemesis: Vec<String> = replace;
        /// Run these episodes, or episodes with these fault kinds, right after the failover time is measured
        #[arg(long, value_name = "NAMES", value_delimiter = ',', help_heading = SEARCH)]
        first: Vec<String> = prepend;
        /// The things that the seed varies, separated by commas [default: those per episode; with a
        /// schedule, none]
        #[arg(long, value_enum, value_name = "WHAT", value_delimiter = ',', help_heading = SEARCH)]
        vary: Vec<Variation> = replace => "vary" list;
        /// Run each of the system's actions this often on average, on random nodes and beside the faults; 0s for never
        /// [default: the seed chooses 250ms to 2s; never with a schedule, --faults none or --require]
        #[arg(long, value_name = "TIME", value_parser = span)]
        action_interval: Option<Duration> = Option::or => "action-interval" millis;
        /// The same for one action, as in compact=500ms; can be repeated
        #[arg(long, value_name = "NAME=TIME")]
        action: Vec<ActionInterval> = append => "action" each;
        /// Shares of the operations, their sizes and bursts, as in writes=80%,large=10%,size=64kb,bursts=1s; see
        /// docs/faults.md [default: even]
        #[arg(long, value_name = "PARTS", help_heading = WORKLOAD)]
        mix: Option<Mix> = Option::or => "mix" text;
        /// Check that each value is durable before a client sees it, and restart copies of the disks after the run
        /// [default: true, unless --faults names kinds without power; false with a schedule or the uniform strategy]
        #[arg(long, value_name = "BOOL", help_heading = "Checking")]
        #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        audit: Option<bool> = Option::or => "audit" if_true;
        /// How long the audit restarts crash states [default: a tenth of the run, at most 2m]
        #[arg(long, value_name = "TIME", value_parser = span, help_heading = "Checking")]
        audit_time: Option<Duration> = Option::or => "audit-time" millis;
        /// Whether all programs are kept from changing files outside the run, as in a crash test.
        #[arg(skip)]
        confined: Option<bool> = Option::or => "confined" if_true;
        /// Prefer the crash points and events that earlier runs with this file have not tried, and add to it
        #[arg(long, value_name = "FILE", help_heading = SEARCH)]
        memory: Option<PathBuf> = Option::or;
        /// Executable of the nodes [default: this one]
        #[arg(long, value_name = "PATH", help_heading = STORE)]
        node_bin: Option<PathBuf> = Option::or => "node-bin" path;
        /// An argument for every node; can be repeated
        #[arg(long = "node-arg", value_name = "ARG", allow_hyphen_values = true, value_parser = secrets::parse_flag, help_heading = STORE)]
        node_args: Vec<String> = join_arguments => "node-arg" masked_arguments;
        /// Seed of every random choice [default: random, and printed]
        #[arg(long, value_name = "S", help_heading = WORKLOAD)]
        seed: Option<u64> = Option::or => "seed" text;
        /// Nodes of the cluster [default: 3 or 5, by seed; uniform: 5]
        #[arg(long, value_name = "N", help_heading = SYSTEM)]
        nodes: Option<u32> = Option::or => "nodes" text;
        /// Data groups of the cluster [default: 1]
        #[arg(long, value_name = "N", help_heading = STORE)]
        groups: Option<u32> = Option::or => "groups" text;
        /// Nodes that belong to each data group [default: all]
        #[arg(long, value_name = "N", help_heading = STORE)]
        replicas: Option<u32> = Option::or => "replicas" text;
        /// Shards of the cluster [default: 8 a group]
        #[arg(long, value_name = "N", help_heading = STORE)]
        shards: Option<u32> = Option::or => "shards" text;
        /// Clients, one thread each [default: 12 per node; uniform: 10]
        #[arg(long, value_name = "N", help_heading = WORKLOAD)]
        clients: Option<u32> = Option::or => "clients" text;
        /// Keys live at once [default: a quarter of the clients; uniform: half]
        #[arg(long, value_name = "N", help_heading = WORKLOAD)]
        keys: Option<u32> = Option::or => "keys" text;
        /// Requests per second over all clients [default: 600; uniform or --system: 1000]
        #[arg(long, value_name = "N", help_heading = WORKLOAD)]
        rate: Option<u32> = Option::or => "rate" text;
        /// Operations that clients send. A system file or a test may add others [default: mixed; uniform: register]
        #[arg(long, help_heading = WORKLOAD)]
        workload: Option<WorkloadName> = Option::or, "workload" Options::reserved_workload;
        /// Read consistency; stale reads are a control that must fail the check [default: linearizable]
        #[arg(long, value_enum, help_heading = STORE)]
        read_level: Option<ReadLevel> = Option::or => "read-level" name;
        /// How long one operation may take before its outcome counts as unknown [default: 500ms; uniform: 2s]
        #[arg(long, value_name = "TIME", value_parser = span, help_heading = WORKLOAD)]
        op_timeout: Option<Duration> = Option::or => "op-timeout" millis;
        /// Duration of the workload and the faults [default: 30s, and 10s more for each further role]
        #[arg(long, value_name = "TIME", value_parser = span, help_heading = WORKLOAD)]
        time: Option<Duration> = Option::or, "time" Options::fixed_time;
        /// End once all of these goals are met: ops=500 (completed operations), faults=3, or a fault kind as in kill=1.
        /// --time is then the limit, 10m by default, at which a missed goal exits with code 14
        #[arg(long, value_name = "GOALS", value_delimiter = ',', help_heading = WORKLOAD)]
        until: Vec<Goal> = replace => "until" list;
        /// The `set` lines for the flags in [`RUN_FLAGS`].
        #[arg(skip)]
        run_settings: Vec<RunSetting> = append;
        /// The signature of the failure that a saved finding reproduces, and the share of its replays that did, as in `4/5`.
        #[arg(skip)]
        finding: Option<String> = Option::or => "finding" text;
        #[arg(skip)]
        recurs: Option<Recurrence> = Option::or => "recurs" text;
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

    /// Returns the options that reproduce `settings`.
    #[must_use]
    pub fn of(settings: &Settings) -> Options {
        Options {
            nodes: Some(settings.nodes),
            clients: Some(settings.clients),
            time: Some(Duration::from_millis(settings.time_ms)),
            seed: Some(settings.seed),
            workload: Some(settings.workload.clone()),
            rate: Some(settings.rate),
            keys: Some(settings.keys),
            read_level: Some(settings.read_level),
            groups: Some(settings.groups),
            replicas: settings.replicas,
            shards: Some(settings.shards),
            op_timeout: Some(Duration::from_millis(settings.op_timeout_ms)),
            ..Options::default()
        }
    }

    /// Removes the settings that only the built-in store has, if the options name another system.
    #[must_use]
    pub fn for_their_system(self) -> Options {
        match self.system {
            Some(_) => Options { groups: None, shards: None, read_level: None, ..self },
            None => self,
        }
    }

    /// Returns the settings with these fault kinds, with the uniform strategy's defaults for absent values.
    #[must_use]
    pub fn settings_for(&self, seed: u64, faults: Vec<FaultKind>) -> Settings {
        let clients = self.clients.unwrap_or(10);
        let groups = self.groups.unwrap_or(1);
        Settings {
            seed: self.seed.unwrap_or(seed),
            nodes: self.nodes.unwrap_or(5),
            clients,
            time_ms: self.time.map_or(30_000, ordeal_base::units::millis),
            workload: self.workload.clone().unwrap_or(WorkloadName::REGISTER),
            faults,
            rate: self.rate.unwrap_or(1_000),
            keys: self.keys.unwrap_or_else(|| (clients / 2).max(1)),
            read_level: self.read_level.unwrap_or(ReadLevel::Linearizable),
            groups,
            replicas: self.replicas,
            shards: self.shards.unwrap_or_else(|| groups.saturating_mul(8)),
            op_timeout_ms: self.op_timeout.map_or(2_000, ordeal_base::units::millis),
        }
    }

    /// Like [`Options::settings_for`], without fault kinds.
    pub fn settings(&self) -> Settings {
        self.settings_for(0, Vec::new())
    }

    /// Fills absent values from the source below. Lists of arguments and assignments are joined.
    #[must_use]
    pub fn over(self, mut below: Options) -> Options {
        // The time is one setting, in either form.
        if self.time.is_some() || self.auto_time {
            below.time = None;
            below.auto_time = false;
        }
        self.merge(below)
    }

    /// Returns the fault kinds that its goals name.
    pub fn goal_kinds(&self) -> KindSet {
        self.until.iter().filter_map(|goal| goal.kind()).collect()
    }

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

    /// Adds or removes the kind `stalls`, which has settings of its own.
    pub fn adjust_kinds(&self, mut kinds: KindSet) -> KindSet {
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

    /// Parses `set NAME VALUE`.
    pub fn read(name: &str, value: &str) -> Result<Options, String> {
        let mut options = Options::default();
        match name {
            "faults" => {
                let selection = value.parse::<FaultSelection>().map_err(|error| error.to_string())?;
                options.select_stalls(selection);
                options.episode_faults = Some(selection);
            }
            "time" if value == "auto" => options.auto_time = true,
            _ if RUN_FLAGS.contains(&name) => {
                options.run_settings.push(RunSetting { name: name.to_owned(), value: value.to_owned() });
            }
            "finding" => options.finding = Some(value.to_owned()),
            "recurs" => options.recurs = Some(value.parse()?),
            "stalls" => options.stalls = Some(read_bool(name, value)?),
            "confined" => options.confined = Some(read_bool(name, value)?),
            // The flags that need each other are checked once the whole schedule is known.
            "test-bin" => options.test_bin = Some(value.into()),
            "test" => options.test = Some(value.to_owned()),
            _ => options = parse_flag::<Line>(name, value)?.options,
        }
        Ok(options)
    }

    /// Returns the values of `--set` that are in effect, without their secrets. The last value of a parameter wins.
    pub fn assignments(&self) -> Vec<String> {
        let mut assignments = Vec::<String>::new();
        for assignment in masked_assignments(&self.set) {
            assignments.retain(|earlier| earlier.split('=').next() != assignment.split('=').next());
            assignments.push(assignment);
        }
        assignments
    }

    /// Returns the same settings with placeholders for their secrets.
    #[must_use]
    pub fn masked(self) -> Options {
        Options {
            set: masked_assignments(&self.set),
            node_args: masked_arguments(&self.node_args),
            upgrade_from: masked_version(&self.upgrade_from).map(PathBuf::from),
            ..self
        }
    }

    /// A workload that a system file or a test may define is printed beside those, and any other beside its load.
    fn replaceable_workload(&self) -> Option<String> {
        text(&self.workload.as_ref().filter(|name| !name.is_reserved()))
    }

    fn reserved_workload(&self) -> Option<String> {
        text(&self.workload.as_ref().filter(|name| name.is_reserved()))
    }

    fn fixed_time(&self) -> Option<String> {
        if self.auto_time { None } else { millis(&self.time) }
    }
}

/// Parses the value of `--cluster`, which may be left out.
pub fn parse_cluster(text: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(if text.is_empty() { LocalCluster::default_dir() } else { text.into() })
}

pub(super) fn read_bool(name: &str, value: &str) -> Result<bool, String> {
    value.parse().map_err(|_| format!("invalid value '{value}' for `{name}`: expected true or false"))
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

fn replace<T>(above: Vec<T>, below: Vec<T>) -> Vec<T> {
    if above.is_empty() { below } else { above }
}

fn append<T: Clone>(above: Vec<T>, below: Vec<T>) -> Vec<T> {
    [below, above].concat()
}

fn prepend(above: Vec<String>, below: Vec<String>) -> Vec<String> {
    [above, below].concat()
}

fn masked_assignments(assignments: &[String]) -> Vec<String> {
    assignments.iter().map(|assignment| secrets::mask_assignment(assignment)).collect()
}

fn masked_arguments(arguments: &[String]) -> Vec<String> {
    arguments.iter().map(|argument| secrets::mask_setting(argument)).collect()
}

/// An older version is a path, or assignments.
fn masked_version(version: &Option<PathBuf>) -> Option<String> {
    path(version).map(|text| if text.contains('=') { secrets::mask_assignment(&text) } else { text })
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
