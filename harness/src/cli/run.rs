//! `ordeal run`.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use clap::Args;
use ordeal_base::rng::fresh_seed;
use ordeal_cluster::observe::memory::Memories;
use ordeal_lab::NetChoice;
use ordeal_output::exit::Cause;
use ordeal_output::progress::{Screen, explain, say};
use ordeal_plan::maelstrom::Parameters;
use ordeal_plan::node_names::NodeNames;
use ordeal_plan::{Options, Schedule};
use ordeal_report::text;
use ordeal_results::artifacts::{RunResult, Suggestion};
use ordeal_run::keep_up::Finished;
use ordeal_run::request::RunFlags;
use ordeal_run::spec;
use ordeal_run::spec::{Adapter, LoadedRequest, TestSpec};
use ordeal_system::ExternalSystem;

use super::output::{print, print_json};
use super::scenarios::{self, ScenarioOptions};
use super::{CommandResult, Failure, StoreArgs, input_error, set_up_error, usage_error};
use ordeal_local::kept::{self, ClusterDirectory, KeepUpArgs};
use ordeal_reproduce::replay::{Entry, delegate, enter};
use ordeal_reproduce::{Ended, adapter, execute_spec};

/// Flags of `ordeal run`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal run --system system.toml\n      \
        thirty seconds of faults against your system; see `ordeal system init`\n  \
    ordeal run --system etcd --time auto\n      \
        test etcd until each episode has had a turn\n  \
    ordeal run --seed 42\n      \
        test the built-in store\n  \
    ordeal run --workload cas --faults partition --time 1m --dry-run\n      \
        print the schedule and start nothing\n  \
    ordeal run --cluster --faults kill,partition\n      \
        test the local cluster that is up; docs/running-clusters.md covers other machines\n  \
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
#[command(mut_arg("keep_up", |arg| arg.conflicts_with("scenario")))]
pub struct RunArgs {
    #[command(flatten)]
    pub(crate) request: RunFlags,
    #[command(flatten, next_help_heading = "Output")]
    store: StoreArgs,
    #[command(flatten)]
    keep_up: KeepUpArgs,
    #[command(flatten)]
    output: Output,
}

/// The output of a test.
#[derive(Debug, Default, Args)]
pub(super) struct Output {
    /// Print the schedule and start nothing
    #[arg(long)]
    dry_run: bool,
    /// Print the result as one line of JSON
    #[arg(long)]
    pub(super) json: bool,
    /// Print the full summary. It includes the availability per fault kind
    #[arg(short, long)]
    verbose: bool,
}

/// Returns a command's words for a setting of a run.
type Spelling<'a> = &'a dyn Fn(&Suggestion) -> String;

pub(super) fn execute(args: &RunArgs) -> CommandResult {
    let (request, store) = (&args.request.0, args.store.store.clone());
    if let Some(dir) = args.keep_up.dir()
        && !args.output.dry_run
    {
        return execute_and_keep_up(request.load(store)?, &args.output, &dir);
    }
    if request.scenario.is_empty() {
        return execute_request(request.load(store)?, &args.output, None);
    }
    let options = ScenarioOptions {
        scenarios: scenarios::named(&request.scenario)?,
        seed: request.options.seed.unwrap_or_else(fresh_seed),
        store,
        node_bin: spec::node_bin(&request.options)?,
        node_args: request.options.node_args.clone(),
        budget: request.budget(),
        json: args.output.json,
    };
    if args.output.dry_run { scenarios::dry_run(&options) } else { scenarios::run(&options) }
}

/// Resolves and executes a test. Another command than `run` gives its `spelling` for the hints.
pub(super) fn execute_request(
    request: LoadedRequest,
    output: &Output,
    spelling: Option<Spelling<'_>>,
) -> CommandResult {
    if let Some(code) = delegate(&request.options()).map_err(set_up_error)? {
        return Ok(ExitCode::from(code));
    }
    let spec = resolve(request)?;
    check_memory(&spec, output)?;
    if output.dry_run {
        let plan = spec.plan();
        if output.json {
            return print_json(&serde_json::json!(plan), 0);
        }
        let names = NodeNames::of(&spec.adapter.capabilities(&plan.settings));
        let schedule = Schedule { options: spec.stored_options(), entries: plan.entries.clone() };
        return print(&names.annotate(&format!("{schedule}{}\n", plan.remark())), 0);
    }
    match execute_spec(&spec).map_err(set_up_error)? {
        Ended::Elsewhere(code) => Ok(ExitCode::from(code)),
        Ended::Here(mut result) => finish(&spec, &mut result, output, spelling),
    }
}

/// Executes a test in a detached process, which goes on to operate the cluster if that has failed.
fn execute_and_keep_up(request: LoadedRequest, output: &Output, dir: &Path) -> CommandResult {
    check_can_keep_up(&request.options(), request.environment.net)?;
    let Some(dir) = ClusterDirectory::enter(dir).map_err(set_up_error)? else {
        return kept::start(dir).map(ExitCode::from).map_err(set_up_error);
    };
    let spec = resolve(request)?;
    check_memory(&spec, output)?;
    spec.adapter.fetch().map_err(set_up_error)?;
    let choice = match enter(NetChoice::Kernel).context("--keep-up").map_err(set_up_error)? {
        Entry::Elsewhere(code) => return Ok(ExitCode::from(code)),
        Entry::Here(choice) => choice,
    };
    let Finished { mut result, kept } =
        spec.run_and_keep_up(choice, &Screen::new(), dir.path()).map_err(set_up_error)?;
    let code = finish(&spec, &mut result, output, None)?;
    match kept {
        Some(kept) => {
            // The run has its verdict, whatever becomes of the cluster.
            if let Err(error) = dir.serve(kept, &result) {
                say(&format!("error: {}", explain(&error.context("keep the cluster up"))));
            }
        }
        None if result.summary.exit == 0 => {}
        None => say("note: no cluster is left up, because no bug was known when its nodes were to stop"),
    }
    Ok(code)
}

/// Refuses `--keep-up` for a test whose nodes a local cluster could not operate.
pub(super) fn check_can_keep_up(options: &Options, net: NetChoice) -> Result<(), Failure> {
    let lists_nodes =
        |name: &String| ExternalSystem::load(name, &[]).is_ok_and(|system| system.lists_nodes());
    let obstacle = if options.cluster.is_some() || options.system.as_ref().is_some_and(lists_nodes) {
        "a cluster that is already running, which stays up anyway"
    } else if net == NetChoice::Proxy {
        "--net proxy"
    } else if Parameters::of(options).is_some() {
        "Maelstrom nodes"
    } else if options.test_bin.is_some() {
        "a test that is written in Rust"
    } else if options.confined == Some(true) {
        "a crash test"
    } else {
        return Ok(());
    };
    Err(usage_error(anyhow!("--keep-up does not work with {obstacle}\nhint: leave out --keep-up")))
}

/// Checks that the file of `--memory` can be read and, unless this is a dry run, written.
fn check_memory(spec: &TestSpec, output: &Output) -> Result<(), Failure> {
    let Some(path) = &spec.options.memory else { return Ok(()) };
    let checked =
        if output.dry_run { Memories::read(path).map(drop) } else { Memories::update(path, |_| {}) };
    checked.map_err(input_error)
}

/// Confirms a failure of a run at a higher speed, and prints the result.
fn finish(
    spec: &TestSpec,
    result: &mut RunResult,
    output: &Output,
    spelling: Option<Spelling<'_>>,
) -> CommandResult {
    ordeal_reproduce::real_time::replay_failure(result, spec);
    ordeal_reproduce::child::write_own_cpu_time(&spec.guidance);
    if output.json {
        return print_json(&result.json(), result.summary.exit);
    }
    if let Some(spell) = spelling
        && let Some(coverage) = &mut result.coverage
    {
        for weakness in &mut coverage.weak {
            weakness.hint = weakness.hint_spelled(spell);
        }
        if let Some(hint) = &mut coverage.hint {
            *hint = format!("try {}", spell(&Suggestion::AutoTime));
        }
    }
    let mut summary = if output.verbose { text::result(result) } else { text::brief(result) };
    // The reason why a check was not made may suggest flags too.
    if spelling.is_some() && result.summary.exit == Cause::Undecided.code() {
        summary.insert_str(
            0,
            "note: `ordeal run --schedule RUN/schedule` takes any flag that is suggested below\n",
        );
    }
    print(&summary, result.summary.exit)
}

/// Chooses the seed and the adapter, and resolves a test.
pub(super) fn resolve(request: LoadedRequest) -> Result<TestSpec, Failure> {
    let mut options = request.options();
    let seed = *options.seed.get_or_insert_with(fresh_seed);
    // A schedule has the parameters that its run drew.
    let adapter = find_adapter(&mut options, request.schedule.is_none().then_some(seed))?;
    spec::resolve(request, adapter, options)
}

/// Like [`adapter`], and also finds the cluster of `--cluster`: a local one, or a file that lists its nodes.
pub(super) fn find_adapter(options: &mut Options, seed: Option<u64>) -> Result<Arc<dyn Adapter>, Failure> {
    let Some(cluster) = options.cluster.clone() else { return adapter(options, seed) };
    if !cluster.is_file() {
        return Ok(Arc::new(ordeal_local::tested::adapter(&cluster, options)?));
    }
    options.cluster = None;
    options.system.get_or_insert_with(|| cluster.display().to_string());
    let found = adapter(options, seed)?;
    if found.deployment().is_none() {
        let error =
            anyhow!("--cluster {}: it lists no running `nodes`\nhint: use --system", cluster.display());
        return Err(usage_error(error));
    }
    Ok(found)
}
