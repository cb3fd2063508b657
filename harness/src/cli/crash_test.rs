//! `ordeal crash-test`.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::{Args, ValueEnum};
use ordeal_base::rng::fresh_seed;
use ordeal_crash as crash_test;
use ordeal_crash::{
    COMMANDS, Commands, Config, Fault, KeptImage, Outside, Program, SETTINGS, Server, StoredTest,
};
use ordeal_lab as lab;
use ordeal_lab::disk::DiskModel;
use ordeal_lab::{LabKind, NetChoice};
use ordeal_output::secrets;
use ordeal_plan::{FaultKind, FaultSelection, Options, Schedule, Strategy};
use ordeal_results::artifacts::RunsDir;
use ordeal_run::request::RunRequest;
use ordeal_run::spec::{Adapter, Environment, LoadedRequest, TestSpec};
use ordeal_system::file::FILE_NAME;

use super::output::{print, print_json};
use super::run::{Output, execute_request};
use super::{CommandResult, DEFAULT_RUNS, Failure, StoreArgs, input_error, set_up_error, usage_error};
use ordeal_reproduce::adapter;
use ordeal_reproduce::crash_request::CrashRequest;
use ordeal_reproduce::replay::{Entry, enter};

const TIME_DEFAULT: Duration = Duration::from_secs(30);
/// Enough for writes to overlap, and few enough for a quick check of each state.
const CLIENTS_DEFAULT: u32 = 4;
const RATE_DEFAULT: u32 = 2_000;
const OP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);

/// Flags of `ordeal crash-test`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal crash-test --setup 'id > f' --run 'date > f' --check 'test -s f'\n      \
        find the crash that leaves an empty file\n  \
    ordeal crash-test --system examples/sqlite\n      \
        thirty seconds of crash states of SQLite\n  \
    ordeal crash-test --system redis --set appendfsync=no --states 10\n      \
        find the writes that Redis loses without syncs\n  \
    ordeal crash-test --faults power,damage,sync-error --time 5m\n      \
        test the built-in store, also with damaged files and failed syncs\n  \
    ordeal crash-test --recheck ordeal-runs/crash-tests/latest/failure-1\n      \
        check an image that failed again\n\n\
    Exit codes: 0 valid, 10 data was lost or wrong, or --check failed, 11 unknown, or nothing was tested,\n\
    12 the server exited or did not recover, 13 set-up failed, 2 usage, 3 bad input file, 130 interrupted.\n\
    docs/crash-test.md explains the states and the findings.")]
pub struct CrashTestArgs {
    #[command(flatten)]
    request: CrashRequest,
    #[command(flatten, next_help_heading = "Output")]
    store: StoreArgs,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

/// Resolves a request into the settings of a crash test.
struct Resolver<'a> {
    request: &'a CrashRequest,
    /// The directory of runs.
    store: &'a Path,
}

pub(super) fn execute(args: &CrashTestArgs) -> CommandResult {
    let resolver = Resolver { request: &args.request, store: &args.store.store };
    if let Some(nodes) = args.request.nodes {
        let mut output = Output::default();
        output.json = args.json;
        let request = resolver.cluster_request(nodes)?;
        check_machine().map_err(set_up_error)?;
        return execute_request(request, &output, None);
    }
    // No program may start before the sandbox, not even the one that prints a version.
    if !lab::is_inside() && resolver.commands()?.is_none() {
        resolver.spec()?;
    }
    check_machine().map_err(set_up_error)?;
    if let Entry::Elsewhere(code) = enter(NetChoice::Kernel).map_err(set_up_error)? {
        return Ok(ExitCode::from(code));
    }
    let config = resolver.config()?;
    let kept =
        args.request.recheck.as_deref().map(|dir| KeptImage::read(&config, dir).map_err(not_an_image(dir)));
    let kept = kept.transpose()?;
    let summary = match kept {
        Some(kept) => kept.recheck(&config),
        None => crash_test::run(&config, &args.store.store),
    };
    let summary = summary.map_err(set_up_error)?;
    if args.json { print_json(&summary, summary.exit) } else { print(&summary.to_string(), summary.exit) }
}

/// Checks a request, and starts nothing.
pub(super) fn check(request: &CrashRequest) -> anyhow::Result<()> {
    let resolver = Resolver { request, store: Path::new(DEFAULT_RUNS) };
    let checked = match request.nodes {
        Some(nodes) => resolver.cluster_request(nodes).map(drop),
        None => resolver.config().map(drop),
    };
    checked.map_err(|failure| failure.error)
}

/// Finds a stored crash test, unless `name` is that of a run.
pub(super) fn stored(store: &Path, name: &str) -> Option<StoredTest> {
    RunsDir::at(store).find(name).err().and_then(|_| StoredTest::find(store, name))
}

impl Resolver<'_> {
    /// Returns the settings in the form that a run has.
    fn options(&self) -> Options {
        Options {
            workload: self.request.workload.as_deref().map(Into::into),
            nodes: Some(1),
            clients: self.request.clients,
            seed: if self.request.recheck.is_some() {
                None
            } else {
                Some(self.request.seed.unwrap_or_else(fresh_seed))
            },
            node_bin: self.request.node_bin.clone(),
            node_args: self.request.node_args.clone(),
            system: self.request.system.clone(),
            set: self.request.set.clone(),
            consistency_models: self.request.consistency_models.clone(),
            ..Options::default()
        }
    }

    fn cluster_request(&self, nodes: u32) -> Result<LoadedRequest, Failure> {
        let mut flags = self.options();
        flags.nodes = Some(nodes);
        flags.strategy = Some(Strategy::Aimed);
        flags.confined = Some(true);
        flags.audit_time = self.request.time.or(Some(TIME_DEFAULT));
        let faults = Some(FaultSelection::of([FaultKind::Kill, FaultKind::Power]));
        RunRequest { faults, guidance: self.request.guidance.clone(), ..RunRequest::of(flags) }
            .load(self.store.to_owned())
    }

    /// Resolves the settings. Flags override those of a kept image, so that a fix can be tried.
    fn resolve(&self) -> Result<(Arc<dyn Adapter>, Options), Failure> {
        let stored = self.request.recheck.as_deref().map(stored_settings).transpose()?;
        let (flags, is_new) = (self.options(), stored.is_none());
        let seed = flags.seed;
        let mut options = flags.over(stored.unwrap_or_default());
        let adapter = adapter(&mut options, seed)?;
        let name = options.system.as_deref().unwrap_or_default();
        if adapter.deployment().is_some() {
            return Err(input_error(anyhow!(
                "a crash test needs nodes that Ordeal starts\nhint: name another system"
            )));
        }
        if adapter.own_network().is_some() {
            let error = anyhow!("{name} nodes keep no files\nhint: name a system file or a preset");
            return Err(input_error(error));
        }
        if let nodes @ 2.. = adapter.nodes_min() {
            let hint = format!("hint: add --nodes {nodes} to test a cluster");
            return Err(usage_error(anyhow!("{name} needs {nodes} nodes, but crash-test runs one\n{hint}")));
        }
        // Each recording would have other values, and a crash during set-up would leave none.
        if adapter.captures_values() {
            return Err(usage_error(anyhow!(
                "{name} captures values in [[init]] or [[setup]], which a crash test of one node cannot keep\n\
                 hint: add --nodes 3 to test a cluster, or use `ordeal run --nodes 1 --faults power`"
            )));
        }
        let mut options = adapter.complete(options).map_err(usage_error)?;
        adapter.fetch().map_err(set_up_error)?;
        // A system file's strategy and speed are about faults between nodes.
        (options.strategy, options.speed) = (None, None);
        if is_new {
            options.clients.get_or_insert(CLIENTS_DEFAULT);
            options.rate.get_or_insert(RATE_DEFAULT);
            options.op_timeout.get_or_insert(OP_TIMEOUT_DEFAULT);
            options.fill_aimed_defaults();
            adapter.tune(&mut options);
        }
        Ok((adapter, options))
    }

    fn config(&self) -> Result<Config, Failure> {
        let outside = Outside::default();
        let (program, seed) = match self.commands()? {
            Some(commands) => (Program::Commands(commands), self.request.seed.unwrap_or_else(fresh_seed)),
            None => self
                .server(&outside)
                .map(|server| (server.settings.seed, server))
                .map(|(seed, it)| (Program::Server(it.into()), seed))?,
        };
        let mut faults = self.request.faults.clone();
        // Power losses include kills.
        faults.retain(|fault| *fault != Fault::Kill || !self.request.faults.contains(&Fault::Power));
        Ok(Config {
            program,
            seed,
            faults,
            states: self.request.states,
            time: self.request.time.or(self.request.states.is_none().then_some(TIME_DEFAULT)),
            fail_fast: self.request.fail_fast,
            recovery_timeout: self.request.recovery_timeout,
            jobs: self.request.guidance.as_ref().and_then(|guidance| guidance.jobs).unwrap_or(1),
            outside,
        })
    }

    /// Returns the commands, if the test has them in place of a server. `--check` overrides that of a kept image.
    fn commands(&self) -> Result<Option<Commands>, Failure> {
        let usage = |message: &str| usage_error(anyhow!("{message}"));
        let mut commands = match (&self.request.recheck, &self.request.run, &self.request.check) {
            (Some(dir), ..) if dir.join(COMMANDS).exists() => {
                Commands::read(dir).map_err(not_an_image(dir))?
            }
            (_, Some(run), Some(check)) => {
                let here = std::env::current_dir().context("the current directory").map_err(set_up_error)?;
                Commands::new(self.request.setup.clone(), run.clone(), check.clone(), here)
            }
            (.., Some(_)) => {
                return Err(usage(
                    "--check needs the image of a test that had --run\nhint: leave out --check",
                ));
            }
            _ => return Ok(None),
        };
        commands.check = self.request.check.clone().unwrap_or(commands.check);
        if commands.run.trim().is_empty() || commands.check.trim().is_empty() {
            return Err(usage("--run and --check need a command\nhint: is a shell variable unset?"));
        }
        if self.request.faults.contains(&Fault::Damage) {
            return Err(usage(
                "--faults damage needs a server\nhint: a check fails on any damaged file; leave this fault out",
            ));
        }
        for setting in &self.request.set {
            let model = setting.strip_prefix("disk=").and_then(|name| DiskModel::from_str(name, false).ok());
            commands.disk = model.ok_or_else(|| {
                usage("--set takes only disk=ext4 or disk=strict here\nhint: commands have no parameters")
            })?;
        }
        commands.mark_secrets();
        commands.texts().try_for_each(secrets::require).context("a command").map_err(input_error)?;
        Ok(Some(commands))
    }

    /// Resolves the test of a server, and returns it with its settings as text.
    fn spec(&self) -> Result<(TestSpec, String), Failure> {
        let (adapter, options) = self.resolve()?;
        let settings = options.settings();
        settings.check().map_err(usage_error)?;
        let spec = TestSpec::new(adapter, options, settings, &[], Environment::at(self.store.to_owned()))?;
        let mut stored = spec.options.clone();
        if let Some(path) = &mut stored.node_bin {
            path.clone_from(&spec.node_bin);
        }
        Ok((spec, stored.to_string()))
    }

    fn server(&self, outside: &Outside) -> Result<Server, Failure> {
        let (spec, settings_text) = self.spec()?;
        let open = || Ok(spec.adapter.open(&spec)?.system);
        // A night checks the arguments outside the sandbox.
        let system = if lab::is_inside() { crash_test::confined(outside, open) } else { open() };
        Ok(Server {
            system: system.map_err(set_up_error)?,
            settings_text,
            settings: spec.settings,
            options: spec.options,
            operations: self.request.operations,
            skip_first_start: self.request.skip_first_start,
        })
    }
}

/// Reads the settings of a kept image.
fn stored_settings(dir: &Path) -> Result<Options, Failure> {
    let mut options = Schedule::load(&dir.join(SETTINGS)).map_err(not_an_image(dir))?.options;
    // The copy of the system file has the parameters that were in effect.
    let copy = Some(dir.join(FILE_NAME)).filter(|path| path.exists());
    // The settings of an export name its files by relative paths.
    options.system = options.system.map(|name| copy.unwrap_or_else(|| dir.join(name)).display().to_string());
    options.node_bin = options.node_bin.map(|path| dir.join(path));
    options.set.clear();
    Ok(options)
}

fn check_machine() -> anyhow::Result<()> {
    let hint = "hint: `ordeal doctor` shows what this machine lacks";
    if !lab::is_inside() {
        let choice = lab::choose(NetChoice::Auto)?;
        anyhow::ensure!(
            choice.kind == LabKind::Kernel,
            "crash-test needs namespaces: {}\n{hint}",
            choice.why
        );
        if let Some(reason) = lab::disk::refused(choice.kind) {
            anyhow::bail!("crash-test needs FUSE: {reason}\n{hint}");
        }
    }
    Ok(())
}

fn not_an_image(dir: &Path) -> impl Fn(anyhow::Error) -> Failure {
    move |error| {
        let hint = "hint: name a directory like ordeal-runs/crash-tests/latest/failure-1";
        input_error(error.context(format!("--recheck {}\n{hint}", dir.display())))
    }
}
