//! `ordeal shrink`: reduces the schedule of a failing run to the faults that it needs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use ordeal_base::text::printable;
use ordeal_base::units::millis;
use ordeal_history::display::{counted, shell_word};
use ordeal_output::exit::Cause;
use ordeal_output::progress::{explain, say};
use ordeal_plan::timing::repeated;
use ordeal_plan::{Options, Schedule, fault_count, has_episodes, seconds, timed_families};
use ordeal_results::artifacts::require::Requirement;
use ordeal_results::artifacts::result::RunResult;
use ordeal_results::artifacts::{LATEST, Reproduction, RunDir, RunState, RunsDir};
use ordeal_results::diagnosis::log_contrast::Contrast;
use ordeal_run::amend::add_contrast;
use ordeal_system::ExternalSystem;

use super::output::print;
use super::{CommandResult, StoreArgs, input_error, set_up_error};
use ordeal_reproduce::replay::{Replay, shown_ms, window_ms};
use ordeal_reproduce::reproducer::{Attempt, Reproducer};
use ordeal_reproduce::shrink::conditions::{self, Candidate, UsualParameters};
use ordeal_reproduce::shrink::{
    FailingRuns, Oracle, OtherFailures, Rate, ShrinkRequest, Shrunk, Trial, shrink,
};
use ordeal_reproduce::sought::{Gap, ReplayOutcome};

/// Flags of `ordeal shrink`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal shrink latest\n      \
        remove everything from its schedule that the failure does not need\n  \
    ordeal shrink 2026-11-22T07-00-12-seed42 --budget 1h\n      \
        allow more time, for a smaller schedule and more evidence\n\n\
        It starts with the faults just before the failure, and repeats them on one cluster. The best schedule so \
        far is always in the file `shrunk` in the run's directory, even after Ctrl-C. Run \
        it with `ordeal run --schedule`. A failing run of it is in `shrunk-run`, which `show`, `report` and `export` \
        then describe. `ordeal replay --help` explains what counts as the same failure.\n\n\
        Exit codes: 0 the reduced schedule still fails, 11 the failure did not reproduce, 3 the run is missing, \
        did not fail, only missed --require-ops, or has no schedule, 130 interrupted.")]
pub struct ShrinkArgs {
    /// The name or path of a run
    #[arg(value_name = "RUN", default_value = LATEST)]
    run: String,
    #[command(flatten)]
    request: ShrinkRequest,
    #[command(flatten)]
    store: StoreArgs,
}

/// The attempts to inject all faults of a schedule. After the last one, the schedule counts as passing.
const TRIES: u32 = 3;
/// The conditions that a run has drawn get one part in this many of the budget.
const CONDITIONS_DIVISOR: u32 = 4;
/// The lines of the best schedule that the progress shows.
const LINES_SHOWN: usize = 5;

/// An [`Oracle`] that executes each schedule as a real run.
struct Replayer<'a> {
    original: &'a Replay,
    reproducer: Reproducer<'a>,
    /// The run being shrunk, and the options of the schedule that it gets.
    run: &'a RunDir,
    /// The options of the run's own schedule.
    stored: &'a Options,
    failing: FailingRuns<'a>,
    others: OtherFailures,
    upcoming: Option<Vec<Schedule>>,
    /// The replays of each schedule, by its text.
    measured: BTreeMap<String, Reproduction>,
    until: Instant,
    /// The time before that which is kept for the conditions, once a replay has failed.
    reserved: Duration,
    replay_count: u32,
    contrast: Contrast,
    /// The error that ended the search.
    fatal_error: Option<anyhow::Error>,
}

pub(super) fn execute(args: &ShrinkArgs) -> CommandResult {
    let request = &args.request;
    let until = Instant::now() + request.budget;
    let (run, mut original) = super::replay::load(&RunsDir::at(&args.store.store), &args.run, request.net)?;
    if original.sought.code == 0 {
        let error =
            anyhow::anyhow!("run {} did not fail\nhint: `ordeal list` shows those that did", run.name());
        return Err(input_error(error));
    }
    if original.sought.code == Cause::Requirement.code() {
        return Err(input_error(anyhow::anyhow!(
            "run {} completed too few operations, and a shorter run would complete even fewer\n\
             hint: `{}` shows how often that happens",
            run.name(),
            ordeal_report::repeat::command(run.path())
        )));
    }
    // A change of members or shards cannot simply be made again.
    let faults = &original.schedule.entries;
    if !has_episodes(faults)
        && timed_families(faults).iter().any(|kind| kind.is_change() || kind.is_of_groups())
    {
        original.window_ms = None;
    }
    if let Some(signature) = &request.signature
        && let Ok(RunState::Judged(result)) = run.state()
        && !result.problems.first().is_some_and(|first| first.has_signature(signature))
    {
        // The diagnosis is about the first problem. One that is not listed is a lesser anomaly of the history.
        let problem = result.problems.iter().find(|problem| problem.has_signature(signature));
        original.sought.code = problem.map_or(Cause::NotLinearizable, |problem| problem.cause).code();
        original.sought.signature = Some(signature.clone());
        original.sought.kind = None;
        original.window_ms = None;
    }
    original.schedule.options.repeat = original.window_ms.map(|_| true);
    let stored = run.read_options().map_err(input_error)?;
    let replays = run.path().join("replays");
    let reproducer =
        Reproducer::new(&original, request.net, replays.clone(), request.jobs).map_err(set_up_error)?;
    say(&format!("looking for {} with {} replays at a time", original.failure(), reproducer.jobs));
    // The run's copy of the system file has the drawn values, so only the file itself knows the usual ones.
    let usual = usual_parameters(&stored);
    let (upcoming, measured, fatal_error) = Default::default();
    let mut replayer = Replayer {
        original: &original,
        reproducer,
        run: &run,
        stored: &stored,
        failing: FailingRuns::new(&run),
        others: OtherFailures::new(&run),
        upcoming,
        measured,
        until,
        reserved: if conditions::simpler(&original.schedule, &usual).is_empty() {
            Duration::ZERO
        } else {
            request.budget / CONDITIONS_DIVISOR
        },
        replay_count: 0,
        contrast: Contrast::of_failure(&run),
        fatal_error,
    };
    let mut shrunk = shrink(&original.schedule, &mut replayer);
    if let Some(shrunk) = &mut shrunk {
        replayer.reduce_conditions(shrunk, &usual);
    }
    let Replayer { reproducer, mut failing, measured, replay_count, contrast, fatal_error, .. } = replayer;
    let interrupted = reproducer.is_interrupted().then_some(Cause::Interrupted.code());
    drop(reproducer);
    let stored_best = shrunk.as_ref().map(|shrunk| {
        let measured = measured.get(&shrunk.schedule.to_string()).copied().unwrap_or_default();
        run.write_shrunk(&with_original_paths(&shrunk.schedule, &stored), &shrunk.to_string())?;
        failing.set_best(&shrunk.schedule)?;
        run.add_reproduction(&run.shrunk(), measured).map(|()| measured)
    });
    // A failure to remove them only wastes space.
    let _ = std::fs::remove_dir_all(&replays);
    add_contrast(&run, &contrast);
    if let Some(error) = fatal_error.filter(|_| interrupted.is_none()) {
        return Err(set_up_error(error));
    }
    let (Some(shrunk), Some(measured)) = (shrunk, stored_best.transpose().map_err(set_up_error)?) else {
        let text = format!("none of {replay_count} replays reproduced {}\n", original.failure());
        return print(&text, interrupted.unwrap_or(Cause::Undecided.code()));
    };
    say("`ordeal show`, `report` and `export` now describe the shrunk run");
    let schedule = with_original_paths(&shrunk.schedule, &stored);
    let command = command(&run.shrunk().display().to_string(), original.requirements(&shrunk.schedule));
    let schedule = run.names().annotate(&schedule.to_string());
    let per_minute = measured.per_minute();
    let text =
        format!("{schedule}\n`{command}` runs it, and fails {per_minute:.1} times a minute\n{shrunk}\n");
    print(&text, interrupted.unwrap_or(0))
}

/// Returns the command that runs the schedule in `file` with these requirements.
pub(super) fn command<'a>(file: &str, required: impl Iterator<Item = &'a Requirement>) -> String {
    required.fold(format!("ordeal run --schedule {}", shell_word(file)), |command, required| {
        format!("{command} --require {}", shell_word(&required.to_string()))
    })
}

/// Undoes what a replay changes in a run's schedule: it takes the run's copies of files, and stalls the suspects.
fn with_original_paths(replayed: &Schedule, stored: &Options) -> Schedule {
    let mut schedule = replayed.clone();
    schedule.options.system.clone_from(&stored.system);
    schedule.options.upgrade_from.clone_from(&stored.upgrade_from);
    schedule.options.stall_at.clone_from(&stored.stall_at);
    schedule
}

/// Returns the usual values of the parameters that the run may have drawn. Only a system file has any.
fn usual_parameters(options: &Options) -> UsualParameters {
    let mut usual = UsualParameters::new();
    let Some(Ok(system)) = options.system.as_ref().map(|name| ExternalSystem::load(name, &[])) else {
        return usual;
    };
    let summary = system.summary();
    for (name, declaration) in summary.parameters {
        // Those that depend on the speed are timeouts, for which the schedule's waits were measured.
        if !summary.vary.contains_key(&name) || summary.vary_fast.contains_key(&name) {
            continue;
        }
        // A list of choices begins with the usual one.
        if let Some(value) = declaration.get(0).unwrap_or(&declaration).as_str() {
            usual.insert(name, value.to_owned());
        }
    }
    usual
}

impl Replayer<'_> {
    /// Drops the drawn conditions that the reduced schedule does not need.
    fn reduce_conditions(&mut self, shrunk: &mut Shrunk, usual: &UsualParameters) {
        self.reserved = Duration::ZERO;
        let reduced =
            conditions::reduce(&shrunk.schedule, usual, shrunk.rate, |candidate| self.measure(candidate));
        if let Some((schedule, rate)) = reduced {
            shrunk.schedule = schedule;
            shrunk.rate = rate;
        }
        shrunk.runs = self.replay_count;
    }

    /// Returns how often a candidate fails, or `None` if the budget is used up.
    fn measure(&mut self, Candidate { change, schedule }: &Candidate) -> Option<Rate> {
        let mut rate = Rate::default();
        for _ in 0..conditions::REPLAYS {
            if !self.has_time_for(schedule) {
                return None;
            }
            if rate.runs == 0 {
                say(&printable(&format!("trying {change}")));
            }
            match self.run_one(schedule) {
                Ok(trial) => rate.note(trial?.failed),
                // A run refuses, for example, a cluster without a node that a fault names.
                Err(error) => {
                    say(&printable(&format!("that cannot run: {}", error.root_cause())));
                    return Some(Rate::default());
                }
            }
        }
        Some(rate)
    }

    /// The first replay runs whatever the budget, and no other starts that would end after it.
    fn has_time_for(&self, schedule: &Schedule) -> bool {
        let needed = schedule.options.time.unwrap_or_default();
        let reserved = if self.failing.is_empty() { Duration::ZERO } else { self.reserved };
        let fits = self.replay_count == 0 || Instant::now() + needed + reserved < self.until;
        fits && !self.reproducer.is_interrupted()
    }

    /// Runs a schedule, retrying if its faults could not be injected: such a replay is inconclusive.
    fn run_with_retries(&mut self, schedule: &Schedule) -> anyhow::Result<Attempt> {
        // A sequential test usually needs the same schedule again.
        let mut upcoming =
            self.upcoming.take().unwrap_or_else(|| vec![schedule.clone(); self.reproducer.jobs]);
        upcoming.truncate(self.reproducer.jobs);
        for _ in 1..TRIES {
            let attempt = self.reproducer.run_replay(schedule, &upcoming)?;
            if attempt.outcome != ReplayOutcome::Inconclusive(Gap::Faults) {
                return Ok(attempt);
            }
            // This includes the nodes' data. A failure to remove it only wastes space.
            let _ = std::fs::remove_dir_all(attempt.result.dir.path());
        }
        self.reproducer.run_replay(schedule, &upcoming)
    }

    fn run_one(&mut self, schedule: &Schedule) -> anyhow::Result<Option<Trial>> {
        let Attempt { result, outcome, took } = self.run_with_retries(schedule)?;
        self.others.note(&result);
        if outcome == ReplayOutcome::Inconclusive(Gap::Interrupted) {
            return Ok(None);
        }
        self.replay_count += 1;
        let RunResult { dir, summary, diagnosis, .. } = &result;
        let failed = outcome == ReplayOutcome::Recurred;
        let is_overshadowed = !self.original.sought.leads(&result);
        self.contrast.add_replay(&result, failed);
        // The final reads may be the first to miss a write, long after the fault that lost it.
        let window =
            diagnosis.as_ref().and_then(|it| window_ms(dir, it)).filter(|_| has_episodes(&schedule.entries));
        let at_ms = match window {
            // The times are those of the most serious problem.
            _ if !failed || (is_overshadowed && result.distinct_problems().len() > 1) => None,
            Some((from_ms, until_ms)) => Some(if until_ms < summary.clients_ms { until_ms } else { from_ms }),
            None => shown_ms(&result)?,
        };
        let measured = self.measured.entry(schedule.to_string()).or_default();
        measured.note(failed, millis(took));
        let end = match diagnosis.as_ref().and_then(|it| it.kinds.first()) {
            _ if failed => "failed".to_owned(),
            Some(kind) => format!("failed in another way ({})", printable(kind)),
            None => "did not fail".to_owned(),
        };
        let (so_far, left) = (*measured, self.until.saturating_duration_since(Instant::now()).as_secs());
        let (number, what) = (self.replay_count, self.describe(schedule));
        say(&format!(
            "replay {number}: {what}: {end}, {} of {} so far; {left} s left",
            so_far.failed, so_far.replays
        ));
        if failed {
            self.failing.add(schedule, &result, is_overshadowed)?;
        } else {
            // A failure to remove it only wastes space.
            let _ = std::fs::remove_dir_all(dir.path());
        }
        Ok(Some(Trial { failed, at_ms }))
    }

    /// Describes a schedule: `2 episodes, 3 rounds in 24.000 s`.
    fn describe(&self, schedule: &Schedule) -> String {
        let (count, time_ms) = (schedule.entries.len(), schedule.options.settings().time_ms);
        let noun = if has_episodes(&schedule.entries) { "episode" } else { "fault" };
        let rounds = repeated(&schedule.entries, time_ms).len() / count.max(1);
        let rounds = if schedule.options.repeat.is_some() && rounds > 1 {
            format!(", {rounds} rounds")
        } else {
            String::new()
        };
        let load = |schedule: &Schedule| schedule.options.clients.zip(schedule.options.keys);
        let load = load(schedule).filter(|own| Some(*own) != load(&self.original.schedule));
        let load =
            load.map(|(clients, keys)| format!(" (clients: {clients}, keys: {keys})")).unwrap_or_default();
        let steps = match fault_count(&schedule.entries) {
            faults if faults > count => format!(" of {faults} steps"),
            _ => String::new(),
        };
        format!("{}{steps}{rounds} in {}{load}", counted(count, noun), seconds(time_ms))
    }
}

impl Oracle for Replayer<'_> {
    fn play(&mut self, schedule: &Schedule) -> Option<Trial> {
        if !self.has_time_for(schedule) {
            return None;
        }
        self.run_one(schedule).unwrap_or_else(|error| {
            self.fatal_error = Some(error);
            None
        })
    }

    fn keep(&mut self, best: &Schedule) {
        let before = fault_count(&self.original.schedule.entries);
        let remark = format!("{} of {before} faults so far", fault_count(&best.entries));
        let written = self.run.write_shrunk(&with_original_paths(best, self.stored), &remark);
        if let Err(error) = written.and_then(|()| self.failing.set_best(best)) {
            say(&explain(&error.into()));
        }
        say(&format!("best so far: {}", self.describe(best)));
        let names = self.run.names();
        for planned in best.entries.iter().take(LINES_SHOWN) {
            say(&printable(names.annotate(&format!("  {planned}")).trim_end()));
        }
    }

    fn expect(&mut self, upcoming: Vec<Schedule>) {
        self.upcoming = Some(upcoming);
    }

    fn window_ms(&self) -> Option<(u64, u64)> {
        self.original.window_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_is_quoted() {
        let required: Requirement = "kill.lost<30%".parse().expect("a requirement");
        let command = command("/my runs/shrunk", [&required].into_iter());
        assert_eq!(command, "ordeal run --schedule '/my runs/shrunk' --require 'kill.lost<30%'");
    }
}
