//! Replays one finding until it is known to be present or gone.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use ordeal_base::latch::Latch;
use ordeal_base::text::printable;
use ordeal_lab::NetChoice;
use ordeal_output::exit::Cause;
use ordeal_output::interrupt::Interrupt;
use ordeal_output::progress::say;
use ordeal_results::artifacts::{RunResult, withheld};
use serde::Serialize;

use super::{Finding, Method};
use crate::child::{self, Process, error_line, read_stderr};
use crate::confidence::{Conclusion, FixTest, Presence};
use crate::replay::Replay;
use crate::reproducer::{Attempt, Reproducer};
use crate::sought::ReplayOutcome;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The settings of all tests.
pub struct Tester<'a> {
    pub confidence_percent: f64,
    pub jobs: Option<u16>,
    pub net: NetChoice,
    /// Where the replays that fail are kept.
    pub store: &'a Path,
}

/// The outcome of one finding.
#[derive(Debug)]
pub struct TestResult {
    pub conclusion: Conclusion,
    pub replays: u32,
    pub took: Duration,
    /// The exit code and the directory of the replay that has reproduced it.
    pub code: Option<u8>,
    pub run: Option<PathBuf>,
    pub other_failures: Vec<OtherFailure>,
}

/// A bug that a replay has shown in place of its own.
#[derive(Debug, Clone, Serialize)]
pub struct OtherFailure {
    pub signature: String,
    pub code: u8,
    pub run: PathBuf,
}

/// The error of a test that Ctrl-C has ended.
#[derive(Debug)]
pub struct Interrupted;

impl Tester<'_> {
    /// Tests a finding. One that cannot be replayed is unknown.
    pub fn test(&self, finding: &Finding) -> Result<TestResult, Interrupted> {
        let since = Instant::now();
        let mut test = FixTest::new(finding.rate, self.confidence_percent);
        let mut result = TestResult {
            conclusion: test.conclude(),
            replays: 0,
            took: Duration::ZERO,
            code: None,
            run: None,
            other_failures: Vec::new(),
        };
        let interrupt =
            Interrupt::watch_with_notice(Arc::new(Latch::new()), "interrupted: ending the replays");
        let is_interrupted = || interrupt.as_ref().is_ok_and(Interrupt::is_requested);
        let replayed = match &finding.method {
            Method::Schedule(replay) => self.replay(finding, replay, &mut test, &mut result),
            Method::Command { subcommand, flags, code } => {
                self.repeat(subcommand, flags, &is_interrupted, &mut |exit| {
                    result.replays += 1;
                    result.code = Some(exit).filter(|exit| exit == code);
                    say(&format!("{}: replay {}: exit code {exit}", finding.id, result.replays));
                    test.note((exit == 0 || exit == *code).then_some(exit != 0));
                    test.is_over()
                })
            }
            Method::Unavailable(reason) => Err(anyhow::anyhow!("{reason}")),
        };
        if is_interrupted() {
            return Err(Interrupted);
        }
        result.conclusion = test.conclude();
        result.took = since.elapsed();
        if let Err(error) = replayed
            && result.conclusion.verdict == Presence::Unknown
        {
            result.conclusion.reason = format!("{error:#}");
        }
        Ok(result)
    }

    fn replay(
        &self,
        finding: &Finding,
        replay: &Replay,
        test: &mut FixTest,
        result: &mut TestResult,
    ) -> anyhow::Result<()> {
        // Replays that are abandoned must not stay among the user's runs.
        std::fs::create_dir_all(self.store)?;
        let scratch = tempfile::Builder::new().prefix(".regress-").tempdir_in(self.store)?;
        let mut reproducer = Reproducer::new(replay, self.net, scratch.path().to_owned(), self.jobs)?;
        while !test.is_over() && !reproducer.is_interrupted() {
            let upcoming = vec![replay.schedule.clone(); (test.missing() as usize - 1).min(reproducer.jobs)];
            let attempt = reproducer.run_replay(&replay.schedule, &upcoming)?;
            result.replays += 1;
            let has_recurred = has_recurred(finding, &attempt);
            test.note(has_recurred);
            let end = match (has_recurred, attempt.result.problems.first()) {
                (Some(false), None) => "passed",
                (_, Some(problem)) => problem.text.lines().next().unwrap_or_default(),
                (_, None) => "it could have missed the failure",
            };
            say(&printable(&format!("{}: replay {}: {end}", finding.id, result.replays)));
            let run = &attempt.result;
            if has_recurred == Some(true) {
                result.code =
                    Some(if finding.signature.is_some() { replay.sought.code } else { run.summary.exit });
                result.run = Some(self.keep(run)?);
            } else if let Some(bug) = run.problems.iter().find(|problem| problem.is_bug())
                && result.other_failures.iter().all(|other| other.signature != bug.signature)
            {
                let run = self.keep(run)?;
                result.other_failures.push(OtherFailure {
                    signature: bug.signature.clone(),
                    code: bug.cause.code(),
                    run,
                });
            }
        }
        drop(reproducer);
        let path = scratch.path().to_owned();
        drop(scratch);
        withheld::forget(&path);
        Ok(())
    }

    /// Moves a replay into the store, under a name that no other run has.
    fn keep(&self, run: &RunResult) -> anyhow::Result<PathBuf> {
        let name = run.dir.name();
        let mut places = (2..).map(|number| self.store.join(format!("{name}-{number}")));
        let first = Some(self.store.join(&name)).filter(|place| !place.exists());
        let place = first.or_else(|| places.find(|place| !place.exists())).expect("the names have no end");
        ordeal_report::repeat::relocate(run.dir.path(), &place)?;
        std::fs::rename(run.dir.path(), &place)?;
        Ok(place)
    }

    /// Runs a command again and again, until `note` returns true for its exit code.
    fn repeat(
        &self,
        subcommand: &str,
        flags: &[String],
        is_interrupted: &dyn Fn() -> bool,
        note: &mut dyn FnMut(u8) -> bool,
    ) -> anyhow::Result<()> {
        loop {
            let mut command = child::command(subcommand);
            command.args(flags);
            let mut process = Process::spawn(command, &tempfile::tempdir()?.keep(), self.store)?;
            while process.status().is_none() {
                ensure!(!is_interrupted(), "interrupted");
                std::thread::sleep(POLL_INTERVAL);
            }
            let exit = process.status().and_then(|status| u8::try_from(status.code()?).ok());
            let is_refused =
                exit.is_none_or(|exit| [Cause::Usage, Cause::BadInput].map(Cause::code).contains(&exit));
            ensure!(!is_refused, "the replay did not start: {}", error_line(&read_stderr(&process.dir)));
            if exit.is_some_and(&mut *note) {
                return Ok(());
            }
        }
    }
}

/// Returns whether a replay has shown a finding, or `None` if it could have missed it.
fn has_recurred(finding: &Finding, attempt: &Attempt) -> Option<bool> {
    if finding.signature.is_some() {
        return attempt.outcome.has_recurred();
    }
    let misses_limit =
        [Cause::Requirement, Cause::Availability].map(Cause::code).contains(&attempt.result.summary.exit);
    match attempt.outcome {
        _ if attempt.result.is_bug() || misses_limit => Some(true),
        ReplayOutcome::Passed => Some(false),
        _ => None,
    }
}
