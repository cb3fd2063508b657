//! `ordeal replay`: reruns a stored schedule and measures how often its result reproduces.

use anyhow::Context;
use clap::Args;
use ordeal_base::text::printable;
use ordeal_base::units::millis;
use ordeal_lab as lab;
use ordeal_lab::NetChoice;
use ordeal_lab::clocks::Speed;
use ordeal_output::exit::Cause;
use ordeal_output::progress::{explain, say};
use ordeal_results::artifacts::{LATEST, Reproduction, RunDir, RunsDir};
use ordeal_results::diagnosis::log_contrast::Contrast;
use ordeal_run::amend::add_contrast;
use ordeal_run::spec::FileAdapter;
use serde::Serialize;

use super::output::{print, print_json};
use super::run::check_can_keep_up;
use super::{CommandResult, Failure, StoreArgs, input_error, set_up_error, usage_error};
use ordeal_local as local_cluster;
use ordeal_local::kept::{self, KeepUpArgs};
use ordeal_plan::FaultSelection;
use ordeal_reproduce::child::most_severe;
use ordeal_reproduce::confidence::{Conclusion, FixTest, Presence, parse_percent};
use ordeal_reproduce::replay::Replay;
use ordeal_reproduce::reproducer::Reproducer;
use ordeal_reproduce::shrink::Rate;
use ordeal_reproduce::sought::{Gap, ReplayOutcome};
use ordeal_reproduce::subject::{Subject, SubjectArgs};

const TIMES_DEFAULT: u32 = 10;
/// `git bisect run` skips such a commit.
const UNTESTABLE: u8 = 125;
/// It gives up, since no other commit would fare better.
const ABORT: u8 = 128;
/// If all replays pass, and that had at most this chance, they have tested another build than the stored rate is about.
const LUCK_MAX: f64 = 0.05;

/// Flags of `ordeal replay`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal replay latest\n      \
        run its schedule ten times and report how often the result reproduces\n  \
    ordeal replay 2026-11-22T07-00-12-seed42 --times 50 --json\n      \
        run it 50 times and print the rate as one line of JSON\n  \
    ordeal replay latest --keep-up\n      \
        replay until it fails, and leave that cluster up for `ordeal cluster exec`\n  \
    ordeal replay latest --confidence 99\n      \
        replay until it fails, or until the failure is gone with 99% confidence\n\n\
    It runs the shrunk schedule if there is one, and the system file as it is today. A replay counts if it has the same exit code among its findings and, for a violation or a crash, the same kind: \
    a stale read does not reproduce a lost write, nor one panic another. Replays that could have missed the failure, \
    because a fault or a check did not happen, are left out. Each replay is stored as a run, and the rate is stored for `ordeal export`.\n\n\
    Exit codes: the most severe one of all replays (see `ordeal run --help`); 3 the run is missing or has no \
    schedule. With --confidence they suit `git bisect run`: 0 the failure is gone, 1 it is present, 125 unknown, \
    128 the run is missing or the command line is wrong.")]
pub struct ReplayArgs {
    /// The name or path of a run
    #[arg(value_name = "RUN", default_value = LATEST)]
    run: String,
    /// Number of replays [default: 10; with --confidence, as many as that needs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    times: Option<u32>,
    /// Stop at the first reproduction, or when the failure is gone with this confidence, given its stored rate
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent, conflicts_with_all = ["speed", "keep_up"])]
    confidence: Option<f64>,
    /// Replays to run at once [default: as many as the idle cores allow, up to 8]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256), conflicts_with = "keep_up")]
    jobs: Option<u16>,
    /// Replay at this speed. If the run was given a speed, its times are converted [default: that of the run]
    #[arg(long, value_name = "K")]
    speed: Option<Speed>,
    /// Run the whole schedule, although it has been shrunk
    #[arg(long)]
    original: bool,
    /// The fault kinds that the replays may inject, if the run's cluster was already running
    #[arg(long, value_name = "FAULTS", allow_hyphen_values = true)]
    faults: Option<FaultSelection>,
    #[command(flatten)]
    subject: SubjectArgs,
    /// Network backend
    #[arg(long, value_enum, default_value_t = NetChoice::Auto)]
    net: NetChoice,
    #[command(flatten)]
    keep_up: KeepUpArgs,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

/// The result of all replays, as JSON.
#[derive(Debug, Serialize)]
struct Replays {
    version: u32,
    run: String,
    /// The exit code to reproduce.
    code: u8,
    /// The kind of violation or crash to reproduce.
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    /// The speed of the replays, if it is not that of the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    speed: Option<u32>,
    same: u32,
    replays: u32,
    /// The 95 % confidence interval of the reproduction rate.
    low: f64,
    high: f64,
    /// The reproductions in a minute of replaying, one replay at a time.
    per_minute: f64,
    /// The exit code of each replay.
    codes: Vec<u8>,
    /// The name of each replay.
    runs: Vec<String>,
    #[serde(flatten)]
    conclusion: Option<Conclusion>,
}

pub(super) fn execute(args: &ReplayArgs) -> CommandResult {
    match replay(args) {
        // Git would take the usual codes for a commit that has the bug.
        Err(Failure { cause, error }) if args.confidence.is_some() => {
            say(&format!("error: {}", explain(&error)));
            Ok(if cause == Cause::SetUp { UNTESTABLE } else { ABORT }.into())
        }
        result => result,
    }
}

fn replay(args: &ReplayArgs) -> CommandResult {
    let store = RunsDir::at(&args.store.store);
    let (run, mut original) = load(&store, &args.run, args.net)?;
    if !args.original {
        original.use_shrunk_schedule(&run);
    }
    if original.is_shrunk
        && let Some(reduction) = run.reduction()
    {
        say(&format!("replaying the schedule that was {reduction}; --original runs the whole"));
    }
    original.permit(args.faults).map_err(usage_error)?;
    let subject = choose_subject(&args.subject, &mut original)?;
    original.other_speed = args.speed.filter(|speed| *speed != original.schedule.options.speed());
    for pattern in &original.schedule.options.stall_at {
        say(&format!("stalls are aimed at {}", printable(pattern)));
    }
    let latest = store.latest();
    let cluster_dir = args.keep_up.dir();
    let mut jobs = args.jobs;
    if let Some(dir) = &cluster_dir {
        check_can_keep_up(&original.schedule.options, args.net)?;
        kept::check_unused(dir).map_err(set_up_error)?;
        jobs = Some(1);
    }
    let mut reproducer =
        Reproducer::new(&original, args.net, args.store.store.clone(), jobs).map_err(set_up_error)?;
    reproducer.keep_up.clone_from(&cluster_dir);
    let (mut measured, mut results, mut fatal_error) = (Reproduction::default(), Vec::new(), None);
    let file = original.file(&run);
    let earlier = run.read_reproduction(&file).unwrap_or_default();
    let earlier = Rate { failed: earlier.failed, runs: earlier.replays };
    let mut trial = args.confidence.map(|percent| FixTest::new(earlier, percent));
    if trial.is_some() && earlier.runs == 0 {
        say(
            "hint: the run's failure rate is unknown, so this takes many replays; `ordeal shrink` measures it on a build that fails",
        );
    }
    let planned = args.times.or(trial.as_ref().map(FixTest::needed)).unwrap_or(TIMES_DEFAULT);
    let mut contrast = Contrast::of_failure(&run);
    // A trial makes up for replays that say nothing.
    for number in 1..=args.times.unwrap_or(if trial.is_some() { u32::MAX } else { planned }) {
        let times = planned.max(number);
        let upcoming = vec![original.schedule.clone(); ((times - number) as usize).min(reproducer.jobs)];
        let attempt = match reproducer.run_replay(&original.schedule, &upcoming) {
            Ok(attempt) => attempt,
            Err(error) => {
                fatal_error = Some(error.context(format!("replay {number} of {times}")));
                break;
            }
        };
        let is_same = attempt.outcome == ReplayOutcome::Recurred;
        let is_finished = attempt.outcome == ReplayOutcome::Inconclusive(Gap::Interrupted);
        let is_other_kind = !is_same && attempt.result.summary.exit == original.sought.code;
        let other = if is_other_kind { " (another kind of failure)" } else { "" };
        say(&format!("replay {number} of {times}{other}: {}", attempt.describe()));
        let has_recurred = attempt.outcome.has_recurred();
        if let Some(failed) = has_recurred {
            measured.note(failed, millis(attempt.took));
        }
        if let Some(trial) = &mut trial {
            trial.note(has_recurred);
        }
        contrast.add_replay(&attempt.result, is_same);
        results.push(attempt.result);
        if let Some(dir) = cluster_dir.as_deref().filter(|dir| kept::failed_run(dir).is_some()) {
            // A run that passed has no failure to reproduce, so any will do.
            if is_same || original.sought.code == 0 {
                kept::announce(dir);
                break;
            }
            local_cluster::down(dir).map_err(set_up_error)?;
        }
        if is_finished || reproducer.is_interrupted() || trial.as_ref().is_some_and(FixTest::is_over) {
            break;
        }
    }
    let is_interrupted = reproducer.is_interrupted();
    drop(reproducer);
    // A trial is meant for another build, whose logs differ for other reasons.
    if trial.is_none() && !subject.is_changed {
        add_contrast(&run, &contrast);
    }
    // Keep `latest` pointing at the original run, which the user may shrink or show next.
    let linked = latest.iter().try_for_each(|run| store.point_latest(run));
    // The stored rate is that of the schedule as it is written, on a build that has the failure. Replays that end at
    // their first failure would overstate it.
    let is_biased = original.other_speed.is_some() || trial.is_some() || cluster_dir.is_some();
    let is_fixed =
        measured.failed == 0 && earlier.failed > 0 && earlier.chance_of_passes(measured.replays) <= LUCK_MAX;
    let stored = if is_biased || is_fixed || subject.is_changed { Reproduction::default() } else { measured };
    if let Err(error) = linked.and_then(|()| run.add_reproduction(&file, stored)) {
        say(&format!("warning: {error}"));
    }
    let stopped_by =
        if is_interrupted { Some(Cause::Interrupted) } else { fatal_error.as_ref().map(|_| Cause::SetUp) };
    match fatal_error {
        Some(_) if is_interrupted => {}
        Some(error) if results.is_empty() => return Err(set_up_error(error)),
        // Still report the earlier replays.
        Some(error) => say(&format!("{error:#}")),
        None => {}
    }
    let rate = Rate { failed: measured.failed, runs: measured.replays };
    let mut codes = Vec::from_iter(results.iter().map(|result| result.summary.exit));
    codes.extend(stopped_by.map(Cause::code).filter(|code| !is_interrupted || !codes.contains(code)));
    let conclusion = if is_interrupted { None } else { trial.as_ref().map(FixTest::conclude) };
    let (exit, conclusion) = match conclusion {
        Some(Conclusion { verdict, reason, .. }) if !args.json => {
            let line = format!("{}: {} is {verdict}: {reason}\n", run.name(), original.failure());
            return print(&line, bisect_code(verdict));
        }
        Some(conclusion) => (bisect_code(conclusion.verdict), Some(conclusion)),
        None if trial.is_some() => (Cause::Interrupted.code(), None),
        None => (most_severe(&codes), None),
    };
    if !args.json {
        let (failure, per_minute) = (original.failure(), measured.per_minute());
        let speed = original.other_speed.map(|speed| format!(" at speed {speed}")).unwrap_or_default();
        let name = run.name();
        let line = format!("{name}: {failure} reproduced{speed} in {rate}, {per_minute:.1} times a minute\n");
        return print(&line, exit);
    }
    let (low, high) = rate.interval();
    let outcome = Replays {
        version: 1,
        run: run.name(),
        code: original.sought.code,
        kind: original.sought.kind,
        speed: original.other_speed.map(Speed::factor),
        per_minute: measured.per_minute(),
        same: rate.failed,
        replays: rate.runs,
        low,
        high,
        codes,
        runs: results.into_iter().map(|result| result.summary.run).collect(),
        conclusion,
    };
    print_json(&outcome, exit)
}

/// Finds a run and prepares its replays. A missing run fails before the network is tried.
pub(super) fn load(store: &RunsDir, name: &str, net: NetChoice) -> Result<(RunDir, Replay), Failure> {
    let run = store.find(name).map_err(input_error)?;
    if !run.is_routed() {
        lab::choose(net).map_err(set_up_error)?;
    }
    let mut replay = Replay::of(&run).map_err(input_error)?;
    // A night's id stands for one of the run's failures.
    replay.seek(&run, name);
    Ok((run, replay))
}

/// Points a replay at its system, and prints how that differs from the run's.
pub(super) fn choose_subject(args: &SubjectArgs, replay: &mut Replay) -> Result<Subject, Failure> {
    let subject = args.apply(replay).map_err(|error| match FileAdapter::failure(error) {
        // The file of another commit may well load.
        Failure { cause: Cause::BadInput, error } => set_up_error(error),
        failure => failure,
    })?;
    if replay.is_running {
        // The output of a replay is not shown, and its file may list other hosts today.
        let adapter = super::run::find_adapter(&mut replay.schedule.options.clone(), None)?;
        let (_, deployment) =
            adapter.deployment().context("the system lists no running nodes").map_err(usage_error)?;
        say(&printable(&format!("running cluster: {}", deployment.describe())));
    }
    for note in &subject.notes {
        say(&printable(&format!("note: {note}")));
    }
    Ok(subject)
}

fn bisect_code(verdict: Presence) -> u8 {
    match verdict {
        Presence::Gone => 0,
        Presence::Present => 1,
        Presence::Unknown => UNTESTABLE,
    }
}
