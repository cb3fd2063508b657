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
use ordeal_plan::{Options, Schedule, fault_count, seconds};
use ordeal_results::artifacts::require::Requirement;
use ordeal_results::artifacts::{LATEST, Reproduction, RunDir, RunsDir, StoreError};
use ordeal_results::diagnosis::log_contrast::Contrast;
use ordeal_run::amend::add_contrast;
use ordeal_system::ExternalSystem;

use super::output::print;
use super::{CommandResult, StoreArgs, input_error, set_up_error};
use ordeal_reproduce::replay::Replay;
use ordeal_reproduce::reproducer::{Attempt, Reproducer};
use ordeal_reproduce::shrink::{
    FailingRuns, Oracle, OtherFailures, Play, Purpose, ShrinkRequest, Timeline, Trial, UsualParameters,
    shrink,
};
use ordeal_reproduce::sought::{Gap, ReplayOutcome};
use ordeal_reproduce::subject::SubjectArgs;

/// Flags of `ordeal shrink`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal shrink latest\n      \
        remove everything from its schedule that the failure does not need\n  \
    ordeal shrink 2026-11-22T07-00-12-seed42 --budget 1h\n      \
        allow more time, for a smaller schedule and more evidence\n\n\
        It tries the suspects alone first, and adds earlier faults until the failure recurs. The best schedule so \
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
/// The time that is kept for the proof of a hang, and the share of the budget that this may take.
const HANG_PROOF_TIME: Duration = Duration::from_secs(75);
const RESERVE_DIVISOR: u32 = 2;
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
    /// The best schedule so far.
    best: Option<Schedule>,
    /// The replays of each schedule that the run's record does not have yet, by its text.
    unrecorded: BTreeMap<String, Reproduction>,
    budget: Duration,
    until: Instant,
    /// The time before that which is kept for measuring the best schedule.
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
    if let Some(signature) = &request.signature {
        original.seek(&run, signature);
    }
    original.permit(request.faults).map_err(super::usage_error)?;
    let subject = SubjectArgs { stored: request.stored, ..SubjectArgs::default() };
    super::replay::choose_subject(&subject, &mut original)?;
    let stored = run.read_options().map_err(input_error)?;
    let replays = run.path().join("replays");
    let reproducer =
        Reproducer::new(&original, request.net, replays.clone(), request.jobs).map_err(set_up_error)?;
    say(&format!(
        "looking for {} with up to {} at a time",
        original.failure(),
        counted(reproducer.jobs, "replay")
    ));
    let mut replayer = Replayer {
        original: &original,
        reproducer,
        run: &run,
        stored: &stored,
        failing: FailingRuns::new(&run),
        others: OtherFailures::new(&run),
        best: None,
        unrecorded: BTreeMap::new(),
        budget: request.budget,
        until,
        reserved: Duration::ZERO,
        replay_count: 0,
        contrast: Contrast::of_failure(&run),
        fatal_error: None,
    };
    // The run's copy of the system file has the drawn values, so only the file itself knows the usual ones.
    let usual = usual_parameters(&stored);
    let shrunk = shrink(&original.schedule, Timeline::of_run(&run, &original), &usual, &mut replayer);
    let Replayer { reproducer, replay_count, contrast, fatal_error, .. } = replayer;
    let interrupted = reproducer.is_interrupted().then_some(Cause::Interrupted.code());
    drop(reproducer);
    // A failure to remove them only wastes space.
    let _ = std::fs::remove_dir_all(&replays);
    add_contrast(&run, &contrast);
    if let Some(error) = fatal_error.filter(|_| interrupted.is_none()) {
        return Err(set_up_error(error));
    }
    let Some(shrunk) = shrunk else {
        let text = format!("none of {replay_count} replays reproduced {}\n", original.failure());
        return print(&text, interrupted.unwrap_or(Cause::Undecided.code()));
    };
    let schedule = with_original_paths(&shrunk.schedule, &stored);
    run.write_shrunk(&schedule, &shrunk.to_string()).map_err(set_up_error)?;
    let command = command(&run.shrunk().display().to_string(), original.requirements(&shrunk.schedule));
    let schedule = run.names().annotate(&schedule.to_string());
    if shrunk.rate.failed == 0 {
        say("hint: a longer --budget leaves the time to wait for the cluster in full");
        let text = format!("{schedule}\n`{command}` runs it\n{shrunk}\n");
        return print(&text, interrupted.unwrap_or(Cause::Undecided.code()));
    }
    say("`ordeal replay`, `show`, `report` and `export` now use the shrunk schedule");
    let per_minute = run.read_reproduction(&run.shrunk()).unwrap_or_default().per_minute();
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
    /// The first replay runs whatever the budget, and no other starts that would end after it.
    fn has_time_for(&self, schedule: &Schedule, purpose: Purpose) -> bool {
        let needed = schedule.options.time.unwrap_or_default();
        let reserved = if purpose == Purpose::Search { self.reserved } else { Duration::ZERO };
        let fits = self.replay_count == 0 || Instant::now() + needed + reserved < self.until;
        fits && !self.reproducer.is_interrupted() && self.fatal_error.is_none()
    }

    /// Runs a schedule, retrying if its faults could not be injected: such a replay is inconclusive.
    fn run_with_retries(&mut self, schedule: &Schedule, upcoming: &[Schedule]) -> anyhow::Result<Attempt> {
        for _ in 1..TRIES {
            let attempt = self.reproducer.run_replay(schedule, upcoming)?;
            if attempt.outcome != ReplayOutcome::Inconclusive(Gap::Faults) {
                return Ok(attempt);
            }
            // This includes the nodes' data. A failure to remove it only wastes space.
            let _ = std::fs::remove_dir_all(attempt.result.dir.path());
        }
        self.reproducer.run_replay(schedule, upcoming)
    }

    /// Records a replay that has ended. Returns `None` if it was interrupted.
    fn note(
        &mut self,
        play: &Play<'_>,
        Attempt { result, outcome, took }: Attempt,
    ) -> Result<Option<Trial>, StoreError> {
        self.others.note(&result);
        if outcome == ReplayOutcome::Inconclusive(Gap::Interrupted) {
            return Ok(None);
        }
        self.replay_count += 1;
        let was_screened = result.coverage.as_ref().is_some_and(|coverage| coverage.known_failure.is_some());
        let (trial, end) = match result.diagnosis.as_ref().and_then(|it| it.kinds.first()) {
            _ if outcome == ReplayOutcome::Recurred => (Trial::Failed, "failed".to_owned()),
            _ if was_screened => (Trial::SeemsFailed, "seems stuck".to_owned()),
            Some(kind) => (Trial::Passed, format!("failed in another way ({kind})")),
            None => (Trial::Passed, "did not fail".to_owned()),
        };
        let left = self.until.saturating_duration_since(Instant::now()).as_secs();
        say(&printable(&format!(
            "replay {}: {}: {end}; {left} s left",
            self.replay_count,
            describe_play(play)
        )));
        if trial != Trial::SeemsFailed {
            let failed = trial == Trial::Failed;
            self.contrast.add_replay(&result, failed);
            self.unrecorded.entry(play.schedule.to_string()).or_default().note(failed, millis(took));
        }
        match trial {
            Trial::Failed => self.reserved = took,
            Trial::SeemsFailed => self.reserved = took + HANG_PROOF_TIME,
            Trial::Passed => {}
        }
        self.reserved = self.reserved.min(self.budget / RESERVE_DIVISOR);
        if trial == Trial::Failed {
            self.failing.add(play.schedule, &result, !self.original.sought.leads(&result))?;
        } else {
            // A failure to remove it only wastes space.
            let _ = std::fs::remove_dir_all(result.dir.path());
        }
        self.record_rate()?;
        Ok(Some(trial))
    }

    /// Stores the new replays of the best schedule, so that a shrink that is killed leaves its rate too.
    fn record_rate(&mut self) -> Result<(), StoreError> {
        match self.best.as_ref().and_then(|best| self.unrecorded.remove(&best.to_string())) {
            Some(replays) => self.run.add_reproduction(&self.run.shrunk(), replays),
            None => Ok(()),
        }
    }
}

impl Oracle for Replayer<'_> {
    fn play(&mut self, mut play: Play<'_>) -> Option<Trial> {
        if !self.has_time_for(play.schedule, play.purpose) {
            return None;
        }
        self.reproducer.set_screening(play.purpose == Purpose::Search);
        self.reproducer.abandon_at = (self.replay_count > 0).then_some(self.until);
        play.upcoming.retain(|next| self.replay_count == 0 || self.has_time_for(next, play.purpose));
        let noted = match self.run_with_retries(play.schedule, &play.upcoming) {
            Ok(attempt) => self.note(&play, attempt).map_err(anyhow::Error::from),
            Err(error) if self.replay_count == 0 => Err(error),
            Err(_) if Instant::now() >= self.until || self.reproducer.is_interrupted() => Ok(None),
            // A run refuses, for example, a cluster without a node that a trigger names.
            Err(error) => {
                say(&printable(&format!("{} cannot run: {}", describe_play(&play), error.root_cause())));
                Ok(Some(Trial::Passed))
            }
        };
        noted.unwrap_or_else(|error| {
            self.fatal_error = Some(error);
            None
        })
    }

    fn keep(&mut self, best: &Schedule) {
        let before = fault_count(&self.original.schedule.entries);
        let remark = format!("{} of {before} faults so far", fault_count(&best.entries));
        self.best = Some(best.clone());
        let written = self.run.write_shrunk(&with_original_paths(best, self.stored), &remark);
        if let Err(error) =
            written.and_then(|()| self.failing.set_best(best)).and_then(|()| self.record_rate())
        {
            say(&explain(&error.into()));
        }
        say(&format!("best so far: {}", describe(best)));
        let names = self.run.names();
        for planned in best.entries.iter().take(LINES_SHOWN) {
            say(&printable(names.annotate(&format!("  {planned}")).trim_end()));
        }
    }
}

fn describe_play(play: &Play<'_>) -> String {
    match &play.changes[..] {
        [] => describe(play.schedule),
        changes => format!("{}, trying {}", describe(play.schedule), changes.join(", ")),
    }
}

/// Describes a schedule: `2 faults, 3 rounds in 24.000 s`.
fn describe(schedule: &Schedule) -> String {
    let time_ms = schedule.options.settings().time_ms;
    let mut text = counted(fault_count(&schedule.entries), "fault");
    if schedule.options.repeat == Some(true) {
        let rounds = repeated(&schedule.entries, time_ms).len() / schedule.entries.len().max(1);
        text += &format!(", {rounds} rounds");
    }
    format!("{text} in {}", seconds(time_ms))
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
