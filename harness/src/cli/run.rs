//! `ordeal run`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use ordeal_harness_core::observe::memory::Memories;
use ordeal_history::Budget;
use ordeal_history::check::Consistency;
use ordeal_history::check::isolation::ConsistencyModel;

use super::output::{print, print_json};
use super::scenarios::{self, ScenarioOptions};
use super::{CommandResult, Failure, StoreArgs, time};
use crate::artifacts::Requirement;
use crate::exit::Cause;
use crate::lab::NetChoice;
use crate::lab::sandbox::host;
use crate::plan::maelstrom::Parameters;
use crate::plan::{
    FaultKind, FaultSet, Options, Overrides, PlannedFault, Script, Settings, Strategy, WorkloadKind,
    check_written_for, draw, has_episodes, kinds, repeated, swarm,
};
use crate::report::text;
use crate::rng::fresh_seed;
use crate::run::nemesis::{check_triggers, episodes, make_tolerated};
use crate::run::progress::say;
use crate::run::replay::delegate;
use crate::run::{Ended, RunConfig, execute_with, setup};
use crate::system::{ExternalSystem, System};

/// The flags that conflict with `--scenario`, because a scenario defines these settings itself.
const SCENARIO_CONFLICTS: &[&str] = &[
    "system",
    "set",
    "tls",
    "test",
    "nemesis",
    "first",
    "repeat",
    "require_coverage",
    "strategy",
    "failover",
    "upgrade_from",
    "memory",
    "disk_model",
    "nodes",
    "clients",
    "time",
    "workload",
    "faults",
    "schedule",
    "rate",
    "keys",
    "read_level",
    "groups",
    "shards",
    "op_timeout",
    "net",
    "require_ops",
    "require",
    "stop_at_violation",
    "pcap",
];

/// Flags of `ordeal run`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal run --seed 42\n      \
        thirty seconds of fault episodes against the built-in store\n  \
    ordeal run --workload cas --faults partition --time 1m --dry-run\n      \
        print the schedule and start nothing\n  \
    ordeal run --schedule faults.txt\n      \
        run the faults in a file\n  \
    ordeal run --faults kill,partition --require \"recover<5s,kill.lost<30%\"\n      \
        exit with code 15 if a fault keeps clients waiting for longer\n  \
    ordeal run --read-level stale --faults partition --stop-at-violation\n      \
        freeze all nodes at the first violation and keep their state\n  \
    ordeal run --scenario figure8-unreliable --scenario backup\n      \
        run scenarios from `ordeal catalog`; `--scenario all` runs every one\n\n\
    Exit codes: 0 valid, 10 consistency violation, 11 unknown, 12 a node exited unexpectedly or the cluster did not\n\
    recover, 13 set-up or a fault failed, 14 a requirement was missed, 15 an availability limit was exceeded,\n\
    16 internal error: the final check did not confirm the violation that stopped the run, 130 interrupted.\n\
    If several apply, the first of 10, 16, 12, 130, 13, 14, 15, 11 is used.")]
pub struct RunArgs {
    #[command(flatten, next_help_heading = "Cluster and workload")]
    settings: super::workload::Named,
    #[command(flatten, next_help_heading = "Faults")]
    options: Options,
    /// Fault kinds: all, none, swarm (a subset chosen by the seed), or a comma-separated list of kill, pause,
    /// partition, packets, power, disk, damage, clocks, resources, members, transfer, move-shards, join-leave
    /// and kill-mover. The last three need --groups 2 or more; `ordeal doctor` shows what this machine
    /// supports
    #[arg(long, value_name = "FAULTS", default_value = "all")]
    faults: FaultSet,
    /// Run the faults in this file; flags override its settings. --dry-run prints a schedule, and every run
    /// stores one
    #[arg(long, value_name = "FILE", conflicts_with = "faults")]
    schedule: Option<PathBuf>,
    /// Run a scenario from `ordeal catalog`, or all; can be repeated
    #[arg(long, value_name = "NAME", conflicts_with_all = SCENARIO_CONFLICTS)]
    scenario: Vec<String>,
    /// Network backend
    #[arg(long, value_enum, default_value_t = NetChoice::Auto)]
    net: NetChoice,
    /// Time limit of the checker
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = time::parse, help_heading = "Checking")]
    check_time: Duration,
    /// Memory limit of the checker, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 2_048, help_heading = "Checking")]
    check_memory: usize,
    /// Exit with code 14 if fewer than N operations complete
    #[arg(long, value_name = "N", help_heading = "Checking")]
    require_ops: Option<usize>,
    /// Exit with code 15 unless every fault meets METRIC<LIMIT or KIND.METRIC<LIMIT, e.g. 'recover<5s' or
    /// 'kill.lost<30%'; can be repeated. Metrics: first (from the fault's start to a success), gap (longest
    /// time without a success on a shard), lost (share of throughput), recover (from its end to a success on
    /// every shard), normal (from its end to normal throughput)
    #[arg(long, value_name = "ASSERTION", value_delimiter = ',', help_heading = "Checking")]
    require: Vec<Requirement>,
    /// Check online, freeze all nodes within 100 ms of the first violation, save their state in the run's
    /// `stopped` directory and end the run. Uses the register workload
    #[arg(long, help_heading = "Checking")]
    stop_at_violation: bool,
    #[command(flatten, next_help_heading = "Output")]
    store: StoreArgs,
    /// Capture at least the last 32 MiB of packets in packets.pcap and packets.log. Needs the kernel network
    #[arg(long)]
    pcap: bool,
    /// Print the schedule and start nothing
    #[arg(long)]
    dry_run: bool,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
    /// Print the full summary, with availability per fault kind
    #[arg(short, long)]
    verbose: bool,
}

pub(super) fn execute(args: &RunArgs) -> CommandResult {
    execute_as(args, |summary| summary)
}

/// Like [`execute`], for another command. `reword` adapts the hints in the summary to its flags.
pub(super) fn execute_as(args: &RunArgs, reword: impl Fn(String) -> String) -> CommandResult {
    if !args.scenario.is_empty() {
        let options = args.scenario_options()?;
        return if args.dry_run { scenarios::dry_run(&options) } else { scenarios::run(&options) };
    }
    let stored = args.schedule.as_deref().and_then(|path| Some(parse_schedule(path).ok()?.1));
    let all = args.options.clone().or(stored.unwrap_or_default());
    if let Some(code) = delegate(&all).map_err(Failure::of(Cause::SetUp))? {
        return Ok(ExitCode::from(code));
    }
    let (config, options) = args.config()?;
    if args.dry_run {
        let plan = config.plan();
        let Overrides { node_bin, node_args, .. } = config.overrides();
        let node = Overrides { node_bin, node_args, ..Overrides::default() };
        let mut json = serde_json::json!(plan);
        options.workload.iter().for_each(|name| json["settings"]["workload"] = name.as_str().into());
        return if args.json {
            print_json(&json, 0)
        } else {
            print(&options.schedule(&format!("{node}{plan}\n")), 0)
        };
    }
    match execute_with(&config, &options).map_err(Failure::of(Cause::SetUp))? {
        Ended::Elsewhere(code) => Ok(ExitCode::from(code)),
        Ended::Here(summary) if args.json => print_json(&summary.run_dir().covered(&summary), summary.exit),
        Ended::Here(summary) if args.verbose => print(&reword(text::result(&summary)), summary.exit),
        Ended::Here(summary) => print(&reword(text::brief(&summary)), summary.exit),
    }
}

impl RunArgs {
    pub(super) fn in_store(self, store: &StoreArgs) -> RunArgs {
        RunArgs { store: store.clone(), ..self }
    }

    pub(super) fn config(&self) -> Result<(RunConfig, Options), Failure> {
        let (overrides, mut options, mut written) = self.merged()?;
        let external = load_system(&options)?;
        let mut settings = overrides.settings(0, Vec::new());
        settings.check().map_err(Failure::of(Cause::Usage))?;
        let wanted = match &written {
            Some(faults) if has_episodes(faults) => options.episode_faults.clone().unwrap_or(FaultSet::All),
            Some(faults) => FaultSet::Named(kinds(faults)),
            None => self.faults.clone(),
        };
        let is_uniform = written.is_none() && (!options.is_aimed() || options.has_uniform_nemesis());
        let capabilities = match options.is_maelstrom() {
            true => setup::maelstrom_capabilities(&settings, &wanted),
            false => setup::capabilities(&settings, self.net, external.as_ref(), &wanted, &options),
        };
        let resolved = wanted.resolve_for(&capabilities, is_uniform);
        let left_out;
        (settings.faults, left_out) = resolved.map_err(Failure::of(Cause::Usage))?;
        let nodes = setup::nodes(&settings, &options).map_err(Failure::of(Cause::Usage))?;
        if is_uniform && options.is_maelstrom() {
            written =
                Some(Parameters::of(&options).map_err(Failure::of(Cause::Usage))?.draw(&settings, &nodes));
        }
        if written.is_none() && wanted == FaultSet::Swarm {
            let faults = swarm(&settings);
            settings.faults = kinds(&faults);
            written = is_uniform.then_some(faults);
        }
        let has_probe =
            !options.is_maelstrom() && external.as_ref().is_none_or(ExternalSystem::has_leader_probe);
        options.auto_time &= options.upgrade_from.is_none();
        let mut declared = external.as_ref().map(System::capabilities).unwrap_or_default();
        let actions = declared.actions.clone();
        if written.is_none() && options.is_aimed() && !is_uniform {
            // An action is not a fault kind, so a list of kinds does not include it.
            declared.actions.retain(|_| !matches!(wanted, FaultSet::Named(_)));
            declared.fails_over &= setup::needs_leader(&settings, &options);
            let kill_points = external.as_ref().is_some_and(|it| setup::needs_kill_points(it, self.net));
            written = Some(episodes::draw(&settings, &options, &declared, kill_points));
        } else if is_uniform && external.is_some() {
            let faults = written.get_or_insert_with(|| draw(&settings).faults);
            faults.iter_mut().for_each(|planned| make_tolerated(&mut planned.fault, &declared));
        }
        let faults = written.as_deref().unwrap_or_default();
        self.resolve_time(&mut settings, &mut options, faults).map_err(Failure::of(Cause::Usage))?;
        options.episode_faults = has_episodes(faults).then(|| FaultSet::Named(settings.faults.clone()));
        episodes::validate(faults, &settings, &actions).map_err(Failure::of(Cause::Usage))?;
        check_measurable(&self.require, &settings.faults)?;
        self.check_flags(&options, settings.workload, written.as_deref())
            .map_err(Failure::of(Cause::Usage))?;
        check_written_for(faults, &settings, &nodes).map_err(Failure::of(Cause::Usage))?;
        check_triggers(faults, settings.nodes, (has_probe, options.is_maelstrom()), self.net)
            .map_err(Failure::of(Cause::Usage))?;
        if let Some(path) = &options.memory {
            let checked =
                if self.dry_run { Memories::read(path).map(drop) } else { Memories::update(path, |_| {}) };
            checked.map_err(Failure::of(Cause::BadInput))?;
        }
        let config = RunConfig {
            settings,
            written,
            left_out,
            store: self.store.store.clone(),
            net: self.net,
            node_bin: node_bin(&overrides)?,
            node_args: overrides.node_args,
            budget: self.budget(),
            require_ops: self.require_ops,
            require: self.require.clone(),
            stop_at_violation: self.stop_at_violation,
            pcap: self.pcap,
        };
        Ok((config, options))
    }

    /// Gives a run with `--time auto` its longest time. As a file's default, it applies only to episodes.
    fn resolve_time(
        &self,
        settings: &mut Settings,
        options: &mut Options,
        faults: &[PlannedFault],
    ) -> anyhow::Result<()> {
        options.auto_time &= has_episodes(faults);
        ensure!(
            options.auto_time || !self.settings.auto_time,
            "--time auto needs episodes, and no --upgrade-from\nhint: give a duration, such as --time 2m"
        );
        if options.auto_time {
            settings.time_ms = 1_000 * Options::AUTO_TIME_MAX.as_secs();
        }
        Ok(())
    }

    fn check_flags(
        &self,
        options: &Options,
        kind: WorkloadKind,
        faults: Option<&[PlannedFault]>,
    ) -> anyhow::Result<()> {
        let workload = options.workload.clone().unwrap_or_else(|| kind.to_string());
        ensure!(
            self.options.nemesis.is_empty()
                || (self.schedule.is_none()
                    && (options.has_uniform_nemesis() || faults.is_some_and(has_episodes))),
            "--nemesis chooses episodes\nhint: use --strategy aimed, and no --schedule"
        );
        if let Some(name) = options.first.iter().find(|name| !episodes::can_come_first(name)) {
            anyhow::bail!(
                "--first: {name:?} is neither an episode nor a fault kind\nhint: docs/faults.md lists both"
            );
        }
        let is_weaker = |model: &ConsistencyModel| model.consistency() < Some(Consistency::Linearizable);
        ensure!(
            !self.stop_at_violation || !options.consistency_models.iter().any(is_weaker),
            "--stop-at-violation checks only linearizability\nhint: use --consistency-models linearizable"
        );
        ensure!(
            !self.pcap || !options.is_maelstrom(),
            "--pcap: Maelstrom nodes send no packets\nhint: leave it out; messages.log has every message"
        );
        ensure!(
            !self.pcap || self.net != NetChoice::Proxy,
            "--pcap: the proxy backend cannot capture packets\nhint: leave out either --pcap or --net proxy"
        );
        ensure!(
            !self.stop_at_violation || kind == WorkloadKind::Register,
            "--stop-at-violation: workload {workload} cannot be checked online\nhint: use --workload register"
        );
        Ok(())
    }

    /// Merges the flags, the schedule file and the strategy's defaults, in that order of precedence.
    fn merged(&self) -> Result<(Overrides, Options, Option<Vec<PlannedFault>>), Failure> {
        let (script, stored) = self.schedule.as_deref().map(read_schedule).transpose()?.unzip();
        let (mut written, set) =
            script.map(|script| (self.truncate_to_time(script.faults), script.asked)).unzip();
        let mut flags = (self.settings.overrides.clone(), self.options.clone());
        flags.1.workload.clone_from(&self.settings.workload);
        flags.1.auto_time = self.settings.auto_time;
        let (mut overrides, mut options) =
            setup::layer(flags, (set.unwrap_or_default(), stored.unwrap_or_default()));
        if self.stop_at_violation {
            overrides.workload.get_or_insert(WorkloadKind::Register);
        }
        let seed = *overrides.seed.get_or_insert_with(fresh_seed);
        if let (Some(system), None) = (load_system(&options)?, &self.schedule) {
            options.set.splice(..0, setup::draw_parameters(&system, &options.set, seed));
        }
        (overrides, options) = match options.is_maelstrom() {
            true => setup::apply_maelstrom(overrides, options),
            false => setup::apply_file(load_system(&options)?.as_ref(), overrides, options),
        }
        .map_err(Failure::of(Cause::Usage))?;
        // The run stores the rounds that it executed.
        if options.repeat.take() == Some(true) {
            let hint = "--repeat repeats the faults of a schedule\nhint: add --schedule FILE";
            let faults = written.as_mut().context(hint).map_err(Failure::of(Cause::Usage))?;
            *faults = repeated(faults, overrides.settings(0, Vec::new()).time_ms);
        }
        let is_uniform = match &written {
            Some(faults) => !has_episodes(faults),
            // Availability and throughput limits assume quiet time between faults.
            None => self.faults == FaultSet::Swarm || !self.require.is_empty() || self.require_ops.is_some(),
        };
        options.strategy.get_or_insert(if is_uniform { Strategy::Uniform } else { Strategy::Aimed });
        if is_uniform {
            warn_if_longer(written.as_deref().unwrap_or_default(), &overrides);
        }

        setup::resolve_upgrade(&mut options, written.as_deref().unwrap_or_default())
            .map_err(Failure::of(Cause::Usage))?;
        if options.is_aimed() {
            overrides = setup::aimed_defaults(overrides, &options, seed);
        }
        Ok((overrides, options, written))
    }

    /// Drops the faults that start after `--time`, and shortens those that end after it.
    fn truncate_to_time(&self, mut faults: Vec<PlannedFault>) -> Vec<PlannedFault> {
        let Some(time) = self.settings.overrides.time else { return faults };
        let time_ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let all = faults.len();
        faults.retain(|planned| planned.at_ms < time_ms);
        for planned in &mut faults {
            planned.for_ms = planned.for_ms.min(time_ms - planned.at_ms);
        }
        if faults.len() < all {
            say(&format!(
                "{} of {all} faults of the schedule start after --time and are skipped",
                all - faults.len()
            ));
        }
        faults
    }

    fn scenario_options(&self) -> Result<ScenarioOptions, Failure> {
        Ok(ScenarioOptions {
            scenarios: scenarios::named(&self.scenario)?,
            seed: self.settings.overrides.seed.unwrap_or_else(fresh_seed),
            store: self.store.store.clone(),
            node_bin: node_bin(&self.settings.overrides)?,
            node_args: self.settings.overrides.node_args.clone(),
            budget: self.budget(),
            json: self.json,
        })
    }

    fn budget(&self) -> Budget {
        Budget { time: self.check_time, memory_bytes: self.check_memory.saturating_mul(1 << 20) }
    }
}

/// Warns if the faults outlast the run. A recorded schedule may do so slightly; one with a typo, by hours.
fn warn_if_longer(faults: &[PlannedFault], overrides: &Overrides) {
    let last_ms = faults.iter().map(PlannedFault::until_ms).max().unwrap_or(0);
    if let Some(time) = overrides.time.filter(|time| Duration::from_millis(last_ms) > *time) {
        let last = Duration::from_millis(last_ms);
        say(&format!("the faults of the schedule last for {last:.1?}, longer than the run's {time:.1?}"));
    }
}

fn load_system(options: &Options) -> Result<Option<ExternalSystem>, Failure> {
    options
        .system
        .as_ref()
        .filter(|_| !options.is_maelstrom())
        .map(|name| super::system::load(name, &options.set))
        .transpose()
}

pub(super) fn node_bin(overrides: &Overrides) -> Result<PathBuf, Failure> {
    match &overrides.node_bin {
        Some(path) => path.canonicalize().map_err(|error| Failure {
            cause: Cause::SetUp,
            error: anyhow::anyhow!("--node-bin {}: {error}\nhint: name an executable file", path.display()),
        }),
        None => host::ordeal_executable().map_err(Failure::of(Cause::SetUp)),
    }
}

fn read_schedule(path: &Path) -> Result<(Script, Options), Failure> {
    let (script, options) = parse_schedule(path)?;
    // Warn once: inside the namespaces, the file is being read for the second time.
    if script.faults.is_empty() && !crate::lab::is_inside() {
        say(&format!("warning: schedule {} has no faults, so none will be injected", path.display()));
    }
    Ok((script, options))
}

fn parse_schedule(path: &Path) -> Result<(Script, Options), Failure> {
    let usage_error = |what: String| Failure {
        cause: Cause::BadInput,
        error: anyhow::anyhow!("schedule {}: {what}", path.display()),
    };
    let hint = "hint: `ordeal run --dry-run` prints a schedule to start from";
    let read_error = |error: std::io::Error| usage_error(format!("{error}\n{hint}"));
    // With the kernel backend this program re-executes itself and reads the file again, which a pipe does not
    // allow.
    if !std::fs::metadata(path).map_err(read_error)?.is_file() {
        let hint = "hint: write it to a file first, and use `--schedule faults.txt`";
        return Err(usage_error(format!("not a regular file, but it must be read more than once\n{hint}")));
    }
    let text = std::fs::read_to_string(path).map_err(read_error)?;
    let (mut script, mut options) =
        Script::with_options(&text).map_err(|error| usage_error(error.to_string()))?;
    // A file that is not in the working directory may be beside the schedule, as in an export.
    let next_to_schedule =
        |name: &Path| Some(path.with_file_name(name)).filter(|it| !name.exists() && it.exists());
    script.asked.node_bin = script.asked.node_bin.map(|name| next_to_schedule(&name).unwrap_or(name));
    if let Some(name) = options.system.as_mut().filter(|name| name.contains(['/', '.']))
        && let Some(found) = next_to_schedule(Path::new(name))
    {
        *name = found.display().to_string();
    }
    Ok((script, options))
}

/// Rejects a requirement that applies to none of the run's faults, because it would hold vacuously.
pub(super) fn check_measurable(requirements: &[Requirement], faults: &[FaultKind]) -> Result<(), Failure> {
    let vacuous =
        requirements.iter().find(|requirement| !faults.iter().any(|kind| requirement.is_about(*kind)));
    let Some(vacuous) = vacuous else { return Ok(()) };
    let names: Vec<String> = faults.iter().map(FaultKind::to_string).collect();
    let available = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let error = anyhow::anyhow!(
        "--require {vacuous}: the run has no such fault\nhint: its faults are {available}; --faults adds others"
    );
    Err(Failure { cause: Cause::Usage, error })
}
