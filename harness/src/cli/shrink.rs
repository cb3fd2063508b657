//! `ordeal shrink`: reduces the schedule of a failing run to the faults that it needs.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use ordeal_history::display::shell_word;

use super::output::print;
use super::{Done, Failure, StoreArgs, time};
use crate::artifacts::{LATEST, Requirement, RunDir, Store, Summary};
use crate::exit::Cause;
use crate::lab::NetChoice;
use crate::plan::{Script, kinds};
use crate::run::progress::{explain, say};
use crate::run::replay::{Again, Entry, enter_for, has, shown_ms};
use crate::shrink::{Oracle, Trial, shrink};

/// Flags of `ordeal shrink`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ordeal shrink latest\n      \
        remove everything from its schedule that the failure does not need\n  \
    ordeal shrink 2026-11-22T07-00-12-seed42 --budget 1h\n      \
        allow more time, for a smaller schedule and more evidence\n\n\
        The shortest schedule so far is always in the file `shrunk` in the run's directory, even after Ctrl-C. Run \
        it with `ordeal run --schedule`. `ordeal replay --help` explains what counts as the same failure.\n\n\
        Exit codes: 0 the reduced schedule still fails, 11 the failure did not reproduce, 3 the run is missing, \
        did not fail, only missed --require-ops, or has no schedule, 130 interrupted.")]
pub struct ShrinkArgs {
    /// The name or path of a run
    #[arg(value_name = "RUN", default_value = LATEST)]
    run: String,
    /// Time limit for all replays
    #[arg(long, value_name = "TIME", default_value = "20m", value_parser = time::parse)]
    budget: Duration,
    /// Network backend
    #[arg(long, value_enum, default_value_t = NetChoice::Auto)]
    net: NetChoice,
    #[command(flatten)]
    store: StoreArgs,
}

/// The attempts to inject all faults of a schedule. After the last one, the schedule counts as passing.
const TRIES: u32 = 3;

/// An [`Oracle`] that executes each schedule as a real run.
struct Replayer {
    again: Again,
    /// The run being shrunk.
    run: RunDir,
    /// The store for replays. Only the last failing one is kept.
    replays: PathBuf,
    last_failed: Option<String>,
    until: Instant,
    plays: u32,
    interrupted: bool,
    /// The error that ended the search.
    broken: Option<anyhow::Error>,
}

pub(super) fn execute(args: &ShrinkArgs) -> Done {
    let run = Store::at(&args.store.store).find(&args.run).map_err(Failure::of(Cause::BadInput))?;
    // `Again::of` reports a damaged schedule.
    let options = run.read_options().unwrap_or_default();
    let choice = match enter_for(&options, args.net).map_err(Failure::of(Cause::SetUp))? {
        Entry::Elsewhere(code) => return Ok(ExitCode::from(code)),
        Entry::Here(choice) => choice,
    };
    let again = Again::of(&run, choice).map_err(Failure::of(Cause::BadInput))?;
    if again.code == 0 {
        let error =
            anyhow::anyhow!("run {} did not fail\nhint: `ordeal list` shows those that did", run.name());
        return Err(Failure { cause: Cause::BadInput, error });
    }
    if again.code == Cause::Requirement.code() {
        let error = anyhow::anyhow!(
            "run {} completed too few operations, and a shorter run would complete even fewer\n\
             hint: `ordeal replay {0}` shows how often that happens",
            run.name()
        );
        return Err(Failure { cause: Cause::BadInput, error });
    }
    let (script, code) = (again.script.clone(), again.code);
    let mut replayer = Replayer {
        again,
        replays: run.path().join("replays"),
        run,
        last_failed: None,
        until: Instant::now() + args.budget,
        plays: 0,
        interrupted: false,
        broken: None,
    };
    let short = shrink(&script, &mut replayer);
    if let Some(error) = replayer.broken {
        return Err(Failure { cause: Cause::SetUp, error });
    }
    let Some(short) = short else {
        let plays = replayer.plays;
        let exit = if replayer.interrupted { Cause::Interrupted } else { Cause::Undecided }.code();
        return print(&format!("none of {plays} replays reproduced exit code {code}\n"), exit);
    };
    replayer.run.write_shrunk(&short.script, &short.to_string()).map_err(Failure::of(Cause::SetUp))?;
    let required = replayer.run.read_requirements().map_err(Failure::of(Cause::SetUp))?;
    let command = command(&replayer.run.shrunk(), &short.script, &required);
    let exit = if replayer.interrupted { Cause::Interrupted.code() } else { 0 };
    print(
        &format!("{}\n`{command}` runs it\n{short}\n", replayer.again.options.schedule(&short.script)),
        exit,
    )
}

/// Returns the command that runs the schedule in `file`, with the requirements that apply to its remaining
/// faults.
fn command(file: &Path, script: &Script, required: &[Requirement]) -> String {
    let kinds = kinds(&script.faults);
    let is_measured = |required: &&Requirement| kinds.iter().any(|kind| required.is_about(*kind));
    let command = format!("ordeal run --schedule {}", shell_word(&file.display().to_string()));
    required.iter().filter(is_measured).fold(command, |command, required| {
        format!("{command} --require {}", shell_word(&required.to_string()))
    })
}

impl Replayer {
    /// Runs a schedule, retrying if its faults could not be injected: such a replay is inconclusive.
    fn run_with_retries(&self, script: &Script) -> anyhow::Result<Summary> {
        for _ in 1..TRIES {
            let summary = self.again.play(script, self.replays.clone())?;
            if has(&summary, Cause::Interrupted.code()) || !self.again.says_nothing(&summary) {
                return Ok(summary);
            }
            // This includes the nodes' data. A failure to remove it only wastes space.
            let _ = std::fs::remove_dir_all(summary.dir);
        }
        self.again.play(script, self.replays.clone())
    }

    fn run_one(&mut self, script: &Script) -> anyhow::Result<Option<Trial>> {
        let summary = self.run_with_retries(script)?;
        if has(&summary, Cause::Interrupted.code()) {
            self.interrupted = true;
            return Ok(None);
        }
        self.plays += 1;
        let failed = self.again.is_same(&summary);
        let at_ms = if failed { shown_ms(&self.replays, &summary)? } else { None };
        let (faults, end) = (script.faults.len(), if failed { "failed" } else { "did not fail" });
        let left = self.until.saturating_duration_since(Instant::now()).as_secs();
        say(&format!("replay {}: faults {faults}, {end}; {left} s left", self.plays));
        let needless = if failed { self.last_failed.replace(summary.dir) } else { Some(summary.dir) };
        if let Some(needless) = needless {
            // A failure to remove it only wastes space.
            let _ = std::fs::remove_dir_all(needless);
        }
        Ok(Some(Trial { failed, at_ms }))
    }
}

impl Oracle for Replayer {
    fn play(&mut self, script: &Script) -> Option<Trial> {
        if Instant::now() >= self.until {
            return None;
        }
        self.run_one(script).unwrap_or_else(|error| {
            self.broken = Some(error);
            None
        })
    }

    fn keep(&mut self, best: &Script) {
        let remark = format!("{} of {} faults so far", best.faults.len(), self.again.script.faults.len());
        if let Err(error) = self.run.write_shrunk(best, &remark) {
            say(&explain(&error.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_keeps_applicable_requirements() {
        let required = ["recover<5s", "kill.lost<30%", "pause.gap<1s"];
        let required = required.map(|text| text.parse::<Requirement>().expect(text));
        let script: Script = "1 kill n1 for 1".parse().expect("a schedule");
        let command = command(Path::new("/my runs/shrunk"), &script, &required);
        let expected = "'/my runs/shrunk' --require 'recover<5s' --require 'kill.lost<30%'";
        assert_eq!(command, format!("ordeal run --schedule {expected}"));
    }
}
