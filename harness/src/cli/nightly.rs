//! `ordeal nightly` and `ordeal nightly merge`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use ordeal_base::units::millis;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_lab::clocks::Speed;
use ordeal_output::exit::Cause;
use ordeal_output::progress::{explain, say};
use ordeal_output::secrets;
use ordeal_plan::{Options, Strategy, WorkloadName, maelstrom};
use ordeal_run::episodes::time_for_roles;
use ordeal_run::request::RunRequest;
use ordeal_run::spec::FileAdapter;
use ordeal_system::System;

use super::output::{print, print_json};
use super::{CommandResult, Failure, input_error, set_up_error, usage_error};
use ordeal_night::build::Build;
use ordeal_night::config::{Config, Settings, Time, parse_size};
use ordeal_night::merge::{self, Source};
use ordeal_night::policy::JOB_BYTES;
use ordeal_night::recipe::Request;
use ordeal_night::record::{Record, State};
use ordeal_night::report::{Report, duration};
use ordeal_night::shard::Shard;
use ordeal_night::store::{DEFAULT_STORE, NightsDir, note_failed_start, read_records};
use ordeal_night::{executor, profiles};
use ordeal_plan::{FaultSelection, parse_cluster};
use ordeal_reproduce::child::dry_run;
use ordeal_reproduce::crash_request::CrashRequest;
use ordeal_system::ExternalSystem;

const BUDGET_MS: u64 = 8 * 3_600_000;
const MAX_DISK_BYTES: u64 = 5 << 30;
const JOBS_PER_CORE_MAX: u64 = 8;
const LABEL_CHARS_MAX: usize = 200;
/// The system of a night whose profiles all crash commands.
const COMMANDS: &str = "commands";
const CONFIG_HINT: &str = "hint: `ordeal nightly --dry-run` prints a valid configuration to start from";

/// Flags of `ordeal nightly`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Examples:\n  \
    ordeal nightly --budget 8h\n      \
        test the built-in store, then read ordeal-nightly/index.html\n  \
    ordeal nightly --system etcd --budget 1h --junit junit.xml\n      \
        test etcd and write a result file for CI\n  \
    ordeal nightly --budget 5h --shard 2/4\n      \
        run one machine's share; `ordeal nightly merge` joins the stores\n  \
    ordeal nightly --dry-run\n      \
        print the profiles in the format of --config\n\n\
    Exit codes: the most severe one of all runs (see `ordeal run --help`); 14 if the canary passed or nothing was\n\
    tested, 13 if a run hung or the directory is in use or full, 3 for an invalid file, 130 if interrupted.")]
pub struct NightlyArgs {
    #[command(subcommand)]
    command: Option<Command>,
    /// Total time, including shrinking and replays [default: 8h]
    #[arg(long, value_name = "TIME")]
    budget: Option<Time>,
    /// Runs at the same time [default: as many as the machine has room for, up to eight per core]
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=256))]
    jobs: Option<u64>,
    /// Length of one run [default: the system file's `time`, or else 30s, adapted to the budget and the episodes]
    #[arg(long, value_name = "TIME")]
    run_time: Option<Time>,
    /// Make the nodes' clocks and timers run K times faster, as for `ordeal run`. Scenarios keep real time
    /// [default: the system file's `speed`, or else up to 10 if failovers are slow]
    #[arg(long, value_name = "K")]
    speed: Option<Speed>,
    /// TOML file with profiles, weights and known failures
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Run only these profiles, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    profile: Vec<String>,
    /// Run share I of N; shards use different seeds, scenarios and sequences of steps. `auto` takes both numbers from a Slurm job
    /// array, or from the parallel jobs of GitLab or Buildkite
    #[arg(long, value_name = "I/N|auto", value_parser = Shard::parse_flag)]
    shard: Option<Shard>,
    /// Number from which the seeds of the runs are counted [default: random]
    #[arg(long, value_name = "S")]
    seed: Option<u32>,
    /// A name for the build under test, such as its commit. A failure shows the last one without it
    #[arg(long, value_name = "TEXT", value_parser = parse_label)]
    label: Option<String>,
    /// Stop at the first failure, without shrinking it
    #[arg(long)]
    fail_fast: bool,
    /// Exit with code 14 if the night is weak: all of its runs missed a fault kind, a role or a declared state
    #[arg(long)]
    require_coverage: bool,
    /// Continue an unfinished night with its settings. If there is none and --budget is given, start a new
    /// one
    #[arg(long)]
    resume: bool,
    /// Check and print the configuration, and start nothing
    #[arg(long, conflicts_with = "resume")]
    dry_run: bool,
    #[command(flatten, next_help_heading = "System under test")]
    target: Target,
    #[command(flatten, next_help_heading = "Output")]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Merge the results of several machines into one report
    #[command(after_help = "Examples:\n  \
        ordeal nightly merge shard-1 shard-2\n      \
            add both to ordeal-nightly and write its report\n  \
        ordeal nightly merge a b --store all --junit junit.xml\n      \
            choose the destination and write a result file for CI\n\n\
        Merging a directory again changes nothing. The exit code is that of the newest night, or 13 if a shard is\n\
        missing or has not run.")]
    Merge {
        /// Results directories to read
        #[arg(value_name = "DIR", required = true)]
        dirs: Vec<PathBuf>,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Args)]
struct Target {
    /// A name from `ordeal system list`, a system file, a compose file, or maelstrom for the node in --node-bin [default: the
    /// built-in store]
    #[arg(long, visible_alias = "compose", value_name = "NAME|FILE")]
    system: Option<String>,
    /// Test the local cluster that is up in this directory [default directory: $ORDEAL_CLUSTER, or ordeal-cluster]
    #[arg(long, value_name = "DIR", num_args = 0..=1, default_missing_value = "", value_parser = parse_cluster)]
    cluster: Option<PathBuf>,
    /// The fault kinds for a cluster that is already running. Without them, the night only watches
    #[arg(long, value_name = "FAULTS", allow_hyphen_values = true)]
    faults: Option<FaultSelection>,
    /// Set a parameter of the system file; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = secrets::parse_flag, requires = "system")]
    set: Vec<String>,
    /// Run only this workload [default: all that the system has; lin-kv for a Maelstrom node]
    #[arg(long, value_name = "NAME")]
    workload: Option<String>,
    /// The system's consistency model, as for `ordeal run`. Workloads that cannot be checked against it are skipped
    #[arg(long, value_name = "MODELS", value_delimiter = ',')]
    consistency_models: Vec<ConsistencyModel>,
    /// The strategy of every run, as for `ordeal run` [default: that of each profile]
    #[arg(long, value_name = "STRATEGY", value_enum)]
    strategy: Option<Strategy>,
    /// Run a Rust test of this test executable, with its workload, nemesis and settings
    #[arg(long, value_name = "PATH", requires = "test", conflicts_with = "system")]
    test_bin: Option<PathBuf>,
    /// The full name of that test
    #[arg(long, value_name = "NAME", requires = "test_bin")]
    test: Option<String>,
    /// Executable of the nodes [default: this one]
    #[arg(long, value_name = "PATH", help_heading = "Built-in store")]
    node_bin: Option<PathBuf>,
    /// An argument for every node; can be repeated
    #[arg(long, value_name = "ARG", allow_hyphen_values = true, value_parser = secrets::parse_flag, help_heading = "Built-in store")]
    node_arg: Vec<String>,
    /// Also test rolling upgrades from this older version, as for `ordeal run`
    #[arg(long, value_name = "OLD")]
    upgrade_from: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Output {
    /// Directory for the report, the failures and the results of all nights
    #[arg(long, value_name = "DIR", default_value = DEFAULT_STORE)]
    store: PathBuf,
    /// Size limit of the results directory, including runs in progress [default: 5GiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_disk: Option<u64>,
    /// Also write the result as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn execute(args: &NightlyArgs) -> CommandResult {
    if let Some(Command::Merge { dirs, output }) = &args.command {
        return merge(dirs, output);
    }
    let start = Instant::now();
    let (settings, file) = args.settings().inspect_err(|failure| args.note_failed_start(failure))?;
    if args.dry_run && args.output.json {
        return print_json(&settings.config, 0);
    } else if args.dry_run {
        return print(&toml::to_string(&settings.config).map_err(set_up_error)?, 0);
    }
    let (store, mut records) = args.output.open().inspect_err(|failure| args.note_failed_start(failure))?;
    let build = Build::of(&settings, file.as_ref().map(|file| &*file.system), args.label.clone());
    let target = match args.begin(settings, build, &mut records) {
        Ok(target) => target,
        Err(error) => {
            let failure = usage_error(error);
            // A night that has finished needs no resuming, and its results stand.
            if !args.resume {
                drop(store);
                args.note_failed_start(&failure);
            }
            return Err(failure);
        }
    };
    let records = executor::run(&store, records, &target, start);
    if let Some(State::Aborted(error)) = records.last().map(|record| &record.state) {
        say(&format!("error: {error}"));
    }
    // Some of the runs to which they link have been deleted. The newest page matters more than an error here.
    let _ = Report::write_earlier_pages(&store, &records, None);
    args.output.publish(&store, &Report::new(&store.dir, &records, false))
}

fn merge(dirs: &[PathBuf], output: &Output) -> CommandResult {
    let sources: anyhow::Result<Vec<_>> = dirs.iter().map(|dir| Source::read(dir)).collect();
    let sources = sources.map_err(input_error)?;
    let (store, records) = output.open()?;
    check_one_system(records.iter().chain(sources.iter().flat_map(|source| &source.records)))
        .map_err(input_error)?;
    let report = merge::merge(&store, records, &sources, output.max_disk.unwrap_or(MAX_DISK_BYTES));
    output.publish(&store, &report.map_err(set_up_error)?)
}

impl NightlyArgs {
    /// Resolves and checks the flags and the configuration file, without touching the store.
    fn settings(&self) -> Result<(Settings, Option<FileAdapter>), Failure> {
        let running = self.target.running_system()?;
        let (system, mut defaults, file) = match &running {
            Some(name) => (name.clone(), profiles::single(), None),
            None => self.target.defaults()?,
        };
        let budget_ms = self.budget.map_or(BUDGET_MS, |time| time.0);
        let max_disk_bytes = self.output.max_disk.unwrap_or(MAX_DISK_BYTES);
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
        let [first, most] = [cores / 2, JOBS_PER_CORE_MAX * cores]
            .map(|jobs| jobs.min(max_disk_bytes / (4 * JOB_BYTES)).max(1));
        let (run_ms, run_ms_max) =
            self.run_time.map_or_else(|| default_run_ms(file.as_ref(), budget_ms), |time| (time.0, 0));
        let mut target = self.target.options()?;
        let mut jobs = self.jobs;
        if running.is_some() {
            if *jobs.get_or_insert(1) > 1 || self.shard.is_some() {
                let error = anyhow::anyhow!(
                    "a running cluster takes one run at a time\nhint: leave out --jobs and --shard"
                );
                return Err(usage_error(error));
            }
            target.permitted_faults = Some(self.target.faults.unwrap_or(FaultSelection::of([])));
        }
        let mut settings = Settings {
            system,
            target: RunRequest::of(target.clone()).flags(),
            upgrade_from: self.target.older_version()?,
            mutant: std::env::var("ORDEAL_MUTANT").ok().filter(|name| !name.is_empty()),
            budget_ms,
            run_ms,
            run_ms_max,
            start_timeout_ms: file
                .as_ref()
                .map_or(0, |file| 1_000 * file.system.capabilities().start_timeout.as_secs()),
            jobs: jobs.unwrap_or(first),
            jobs_range: jobs.is_none().then_some((1, most)),
            chooses_speed: false,
            parameters_vary: file.as_ref().is_some_and(|file| !file.summary.vary.is_empty()),
            opt_in_faults: file.iter().flat_map(|file| file.summary.opt_in_faults.clone()).collect(),
            workloads: match &file {
                Some(file) if target.workload.is_none() => file.summary.workloads.clone(),
                _ => Vec::new(),
            },
            require_coverage: self.require_coverage,
            max_disk_bytes,
            seed: self.seed.unwrap_or((ordeal_base::rng::fresh_cluster_id() >> 32) as u32),
            shard: self.shard.unwrap_or_default(),
            batch_job: self.shard.and_then(Shard::batch_job),
            fail_fast: self.fail_fast,
            config: Config::default(),
        };
        let usual = Options {
            upgrade_from: settings.upgrade_from.as_ref().map(PathBuf::from),
            time: Some(Duration::from_millis(settings.run_ms)),
            speed: self.speed,
            ..Options::default()
        };
        dry_run(&Request::from(RunRequest::of(usual)).flags_on(&target))
            .context("`ordeal run` refuses these settings\nhint: see `ordeal run --help`")
            .map_err(usage_error)?;
        file.iter().try_for_each(|file| file.system.load_images()).map_err(set_up_error)?;
        if let Some(path) = &self.config {
            settings.config = read_config(path, &target, self.speed)
                .with_context(|| format!("{}\n{CONFIG_HINT}", path.display()))
                .map_err(input_error)?;
        }
        settings.config.speed = self.speed.map(Speed::factor).or(settings.config.speed);
        // The built-in store fails over quickly, and a Rust test has its own settings.
        settings.chooses_speed = settings.config.speed.is_none()
            && self.target.test.is_none()
            && file.as_ref().is_some_and(|file| file.defaults.speed.is_none());
        let profiles = &settings.config.profiles;
        if settings.target.is_empty()
            && !profiles.is_empty()
            && profiles.iter().all(|it| it.command().is_some())
        {
            (settings.system, defaults.canary) = (COMMANDS.to_owned(), Some(Vec::new()));
        }
        self.select_profiles(&mut settings, defaults, file.as_ref().is_none_or(is_replicated))
            .map_err(usage_error)?;
        settings.mask_secrets();
        Ok((settings, file))
    }

    fn note_failed_start(&self, failure: &Failure) {
        if self.shard.is_some() && !self.dry_run {
            note_failed_start(&self.output.store, &failure.explained());
        }
    }

    fn select_profiles(
        &self,
        settings: &mut Settings,
        defaults: Config,
        is_replicated: bool,
    ) -> anyhow::Result<()> {
        let Config { canary, profiles, .. } = &mut settings.config;
        *canary = canary.take().or(defaults.canary);
        let mut replaced = Vec::new();
        if profiles.is_empty() {
            *profiles = defaults.profiles;
            if self.target.draws_conditions() {
                replaced = profiles::draw_conditions(profiles, &self.profile, is_replicated);
            }
        }
        for upgrade in
            settings.upgrade_from.iter().flat_map(|old| profiles::upgrades(old, self.target.system.is_none()))
        {
            profiles.retain(|profile| profile.name != upgrade.name);
            profiles.push(upgrade);
        }
        let names = Vec::from_iter(profiles.iter().map(|profile| profile.name.clone()).chain(replaced));
        for name in &self.profile {
            ensure!(
                names.contains(name),
                "unknown profile {name:?}\nhint: the profiles are {}",
                names.join(", ")
            );
        }
        profiles.retain(|profile| {
            profile.weight > 0.0 && (self.profile.is_empty() || self.profile.contains(&profile.name))
        });
        ensure!(!profiles.is_empty(), "every selected profile has weight 0\n{CONFIG_HINT}");
        Ok(())
    }

    /// Makes tonight's record the last of `records`, and returns the settings that select its build.
    fn begin(&self, settings: Settings, build: Build, records: &mut Vec<Record>) -> anyhow::Result<Options> {
        let unfinished = records.last_mut().filter(|record| self.resume && record.state != State::Finished);
        let verb = if let Some(Record { settings: stored, build: first, .. }) = unfinished {
            let is_named =
                !settings.target.is_empty() || stored.target.is_empty() && settings.system == stored.system;
            if let Some(first) = first.as_ref().filter(|first| is_named && first.system != build.system) {
                say(&format!("warning: the build has changed, but this night counts as one of {first}"));
            }
            ensure!(
                (settings.target.is_empty() || settings.target_options()? == stored.target_options()?)
                    && ((self.config.is_none() && self.profile.is_empty())
                        || settings.config == stored.config)
                    && (settings.upgrade_from.is_none() || settings.upgrade_from == stored.upgrade_from)
                    && self.shard.is_none_or(|shard| shard == stored.shard)
                    && self.speed.is_none_or(|speed| Some(speed.factor()) == stored.config.speed)
                    && self.seed.is_none_or(|seed| seed == stored.seed)
                    && settings.mutant == stored.mutant,
                "the unfinished night has another system, build, configuration, seed or shard\n\
                 hint: use --resume without those flags, or leave it out to start a new night"
            );
            ensure!(
                stored.target_options()?.permitted_faults.is_none() || !settings.target.is_empty(),
                "the unfinished night tests a running cluster\nhint: name that cluster and its --faults again"
            );
            stored.budget_ms = self.budget.map_or(stored.budget_ms, |time| time.0);
            if let Some(time) = self.run_time {
                (stored.run_ms, stored.run_ms_max) = (time.0, 0);
            }
            stored.jobs = self.jobs.unwrap_or(stored.jobs);
            stored.jobs_range =
                stored.jobs_range.filter(|_| self.jobs.is_none() && self.output.max_disk.is_none());
            stored.require_coverage |= self.require_coverage;
            stored.max_disk_bytes = self.output.max_disk.unwrap_or(stored.max_disk_bytes);
            stored.fail_fast |= self.fail_fast;
            "resuming"
        } else {
            ensure!(
                !self.resume || self.budget.is_some(),
                "{} has no unfinished night\nhint: add --budget to start a new one",
                self.output.store.display()
            );
            records.push(Record::new(settings, build, records.last()));
            "starting"
        };
        check_one_system(records.iter())?;
        let Record { id, settings, .. } = &records[records.len() - 1];
        let (jobs, bytes_min) = (settings.jobs, settings.jobs * JOB_BYTES);
        ensure!(
            settings.max_disk_bytes >= bytes_min,
            "--max-disk is too small for --jobs {jobs}\nhint: allow at least {}MiB",
            bytes_min >> 20
        );
        let (budget, store) = (duration(settings.budget_ms), self.output.store.display());
        say(&format!("{verb} night {id}: budget {budget}, jobs {jobs}, results in {store}"));
        settings.target_options()
    }
}

impl Target {
    /// Returns the name of the system if its cluster is already running, and prints its hosts.
    fn running_system(&self) -> Result<Option<String>, Failure> {
        let lists_nodes =
            |name: &String| ExternalSystem::load(name, &self.set).is_ok_and(|system| system.lists_nodes());
        if self.cluster.is_none() && !self.system.as_ref().is_some_and(lists_nodes) {
            let error = anyhow::anyhow!(
                "--faults is for a cluster that is already running\nhint: give a profile of --config its own `args`"
            );
            return if self.faults.is_some() { Err(usage_error(error)) } else { Ok(None) };
        }
        let adapter = super::run::find_adapter(&mut self.options()?, None)?;
        let (name, deployment) = adapter.deployment().expect("both ways lead to running nodes");
        say(&ordeal_base::text::printable(&format!("running cluster: {}", deployment.describe())));
        Ok(Some(format!("{name} (running)")))
    }

    /// Returns the system's name, and its profiles and canary, and its file.
    fn defaults(&self) -> Result<(String, Config, Option<FileAdapter>), Failure> {
        let (mut name, mut config, file) = match self.system.as_deref() {
            None => ("ordeal".to_owned(), profiles::for_store(&self.node_arg), None),
            Some(name @ maelstrom::SYSTEM) => {
                let workload = self.workload.as_deref().unwrap_or("lin-kv");
                (format!("{name} {workload}"), profiles::for_maelstrom(), None)
            }
            Some(name) => {
                let file = super::system::load(name, &self.set)?;
                let mut config = profiles::for_system(&file.summary, file.system.capabilities().fails_over);
                // A system that asks for speed 1 may not work faster.
                if file.defaults.speed.is_some_and(|speed| !speed.is_fast()) {
                    config.profiles.retain(|profile| profile.name != profiles::FAST_OUTAGES);
                }
                (file.summary.name.clone(), config, Some(file))
            }
        };
        if let Some(test) = &self.test {
            name = format!("test {test}");
            config = profiles::single();
        }
        if self.workload.is_some() {
            config
                .profiles
                .retain(|profile| profile.run_request().is_none_or(|run| run.options.workload.is_none()));
        }
        // The canary is a violation of the default consistency model, with the default workload and strategy.
        if self.workload.is_some() || !self.consistency_models.is_empty() || self.strategy.is_some() {
            config.canary = Some(Vec::new());
        }
        Ok((name, config, file))
    }

    /// Returns whether the default profile draws its conditions. A Rust test and a Maelstrom node have their own.
    fn draws_conditions(&self) -> bool {
        self.strategy != Some(Strategy::Uniform)
            && self.test.is_none()
            && self.system.as_deref() != Some(maelstrom::SYSTEM)
    }

    /// Returns `--upgrade-from`, with an absolute path if it is a file.
    fn older_version(&self) -> Result<Option<String>, Failure> {
        let is_path = |old: &Path| self.system.is_none() || old.exists();
        let text = |old: &Path| if is_path(old) { resolve(old) } else { Ok(old.display().to_string()) };
        self.upgrade_from.as_deref().map(text).transpose()
    }

    /// Returns the settings that every run gets.
    fn options(&self) -> Result<Options, Failure> {
        let executable =
            |path: &Option<PathBuf>| path.as_deref().map(|path| resolve(path).map(PathBuf::from)).transpose();
        Ok(Options {
            system: self.system.clone(),
            cluster: self.cluster.clone(),
            set: self.set.clone(),
            workload: self.workload.as_deref().map(WorkloadName::from),
            consistency_models: self.consistency_models.clone(),
            strategy: self.strategy,
            test_bin: executable(&self.test_bin)?,
            test: self.test.clone(),
            node_bin: executable(&self.node_bin)?,
            node_args: self.node_arg.clone(),
            ..Options::default()
        })
    }
}

impl Output {
    fn open(&self) -> Result<(NightsDir, Vec<Record>), Failure> {
        let store = NightsDir::open(&self.store).map_err(set_up_error)?;
        let records = read_records(&self.store).map_err(input_error)?;
        // A mistake in the path must show now, not in the morning.
        self.with_junit(|path| {
            path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            let is_new = path.symlink_metadata().is_err();
            std::fs::File::options().create(true).append(true).open(path)?;
            if is_new { std::fs::remove_file(path) } else { Ok(()) }
        })
        .map_err(set_up_error)?;
        Ok((store, records))
    }

    fn publish(&self, store: &NightsDir, report: &Report) -> CommandResult {
        let mut exit = report.exit();
        if let Err(error) =
            report.write(store).and(self.with_junit(|path| std::fs::write(path, report.junit())))
        {
            say(&format!("error: {}", explain(&error)));
            // A full disk must not hide a finding.
            exit = if exit == 0 { Cause::SetUp.code() } else { exit };
        }
        if self.json { print_json(report, exit) } else { print(&report.text(), exit) }
    }

    fn with_junit(&self, action: impl FnOnce(&Path) -> std::io::Result<()>) -> anyhow::Result<()> {
        let Some(path) = &self.junit else { return Ok(()) };
        action(path)
            .with_context(|| format!("--junit {}\nhint: name a file that you can write", path.display()))
    }
}

/// Returns whether a system has several nodes of one kind, or a role that fails over.
fn is_replicated(file: &FileAdapter) -> bool {
    if file.summary.roles.is_empty() {
        return file.summary.drawn_nodes_max != Some(1);
    }
    file.system.capabilities().fails_over
}

/// Returns the length of a run without `--run-time`, and the length to which it may grow.
fn default_run_ms(file: Option<&FileAdapter>, budget_ms: u64) -> (u64, u64) {
    let share_ms = |parts: u64, seconds_max| (budget_ms / parts / 1_000).clamp(2, seconds_max) * 1_000;
    let longest_ms = share_ms(3, 300);
    match file.map(|file| (file.defaults.auto_time, file.defaults.time)) {
        // The budget needs runs of a known length. The scheduler gives the episodes their turns across runs.
        Some((true, _)) => (share_ms(4, 300), longest_ms),
        Some((_, Some(time))) => (millis(time), millis(time)),
        _ => {
            let time = file.and_then(|file| time_for_roles(&file.system.capabilities()));
            (share_ms(8, time.map_or(30, |time| time.as_secs())), longest_ms)
        }
    }
}

/// Reads a configuration file, and has `ordeal run` check its arguments.
fn read_config(path: &Path, target: &Options, speed: Option<Speed>) -> anyhow::Result<Config> {
    let mut config = Config::read(path)?;
    config.speed = speed.map(Speed::factor).or(config.speed);
    let check_run = |mut request: RunRequest| {
        config.add_speed(&mut request);
        dry_run(&Request::from(request).flags_on(target))
    };
    if config.speed.is_some() && speed.is_none() {
        check_run(RunRequest::default()).context("speed")?;
    }
    for profile in config.profiles.iter().filter(|profile| !profile.optional && profile.weight > 0.0) {
        let checked = match profile.request()? {
            Request::Run(mut request) => {
                request.scenario.clone_from(&profile.scenarios);
                request.options.time = profile.time.map(|time| Duration::from_millis(time.0));
                check_run(*request)
            }
            request @ Request::CrashTest(_) => CrashRequest::parse(&request.flags_on(target))
                .and_then(|request| super::crash_test::check(&request)),
        };
        checked.with_context(|| format!("profile {:?}", profile.name))?;
    }
    if !config.canary().is_empty() {
        RunRequest::parse(config.canary()).and_then(check_run).context("canary")?;
    }
    Ok(config)
}

/// Testing one system says nothing about whether the failures of another are gone.
fn check_one_system<'a>(records: impl Iterator<Item = &'a Record>) -> anyhow::Result<()> {
    let systems = std::collections::BTreeSet::from_iter(records.map(|record| &record.settings.system));
    ensure!(
        systems.len() <= 1,
        "one directory cannot hold the systems {systems:?}\nhint: use a --store for each"
    );
    Ok(())
}

fn parse_label(text: &str) -> Result<String, String> {
    let is_valid = (1..=LABEL_CHARS_MAX).contains(&text.chars().count()) && !text.contains(char::is_control);
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| format!("expected 1 to {LABEL_CHARS_MAX} printable characters"))
}

fn resolve(executable: &Path) -> Result<String, Failure> {
    let path = executable.canonicalize().map(|path| path.display().to_string());
    path.with_context(|| format!("{}\nhint: name an executable file", executable.display()))
        .map_err(set_up_error)
}
