//! Stops the children that are out of time, without losing what they have found.
//!
//! A child that gets SIGTERM heals its cluster and checks its history. One that has to be killed has no verdict, so the
//! night checks what it had recorded.

use std::process::ExitStatus;
use std::time::Duration;

use nix::sys::signal::Signal;
use ordeal_history::Budget;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_results::artifacts::{Event, RunDir, RunState, Store};
use ordeal_run::amend::conclude_killed;

use super::Runner;
use super::job::{Job, Purpose};
use crate::nightly::child_run::ChildRun;
use crate::nightly::config::Time;

/// From SIGTERM to SIGKILL.
const GRACE_MS: u64 = 8_000;
/// At the end of the budget, a run may be waiting for a node that is stuck. To prove that, it gets this part of the
/// budget more, within these bounds.
const OVERTIME_DIVISOR: u64 = 10;
const OVERTIME_MS_MIN: u64 = 45_000;
const OVERTIME_MS_MAX: u64 = 300_000;
/// Covers the limits that a run has for starting, recovering, final reads and checking.
const HANG_MARGIN_MS: u64 = 300_000;
/// A run may wait for a slow system's start, and for its recovery after the last episode and at the end.
const HANG_START_TIMEOUTS: u64 = 10;
/// The check of a killed run holds up the night.
const KILLED_BUDGET: Budget = Budget { time: Duration::from_secs(5), memory_bytes: 1 << 30 };
const STILL_RECOVERING: &str = "the cluster had not recovered when the night ended; try a longer --budget";

impl Runner<'_> {
    /// Signals a job that is still running, if its time has come.
    pub(super) fn enforce_limits(&mut self, index: usize) {
        let now_ms = self.now_ms();
        let grace_ms = match self.has_overtime(&self.jobs[index]) {
            true => (self.settings.budget_ms / OVERTIME_DIVISOR).clamp(OVERTIME_MS_MIN, OVERTIME_MS_MAX),
            false => GRACE_MS,
        };
        let job = &mut self.jobs[index];
        if self.final_state.is_some() && job.terminated_ms.is_none() {
            job.terminated_ms = Some(now_ms);
            job.process.signal(Signal::SIGTERM);
        }
        let age_ms = now_ms - job.started_ms;
        let is_shrink = matches!(job.task.purpose, Purpose::Shrink { .. });
        let margin_ms = HANG_MARGIN_MS + HANG_START_TIMEOUTS * self.settings.start_timeout_ms;
        let timeout = self.settings.config.timeout.unwrap_or(Time(2 * job.task.time_ms + margin_ms));
        if job.terminated_ms.is_some_and(|since_ms| now_ms >= since_ms + grace_ms)
            || (is_shrink && age_ms >= job.task.time_ms)
        {
            // `shrink` always has its best schedule on disk.
            job.process.signal(Signal::SIGKILL);
        } else if !is_shrink && age_ms >= timeout.0 {
            job.kill(format!("the run hung and was killed after {timeout}"));
        }
    }

    /// Reads the result of a run or a crash test that has ended, however it did.
    pub(super) fn read_outcome(&self, job: &Job, status: ExitStatus) -> ChildRun {
        let dir = &job.process.dir;
        let outcome = ChildRun::read(dir, status, job.task.recipe.crash_test.as_deref());
        if outcome.has_verdict() {
            return outcome;
        }
        let run = Store::at(dir).runs().unwrap_or_default().pop();
        let reason = match &job.killed {
            Some(reason) => Problem::new(ProblemKind::SetUp, reason),
            None if job.terminated_ms.is_none() => outcome.problems[0].clone(),
            None if self.has_overtime(job) && run.as_ref().is_some_and(is_recovering) => {
                Problem::new(ProblemKind::Undecided, STILL_RECOVERING)
            }
            None => Problem::new(ProblemKind::Interrupted, "interrupted"),
        };
        let Some(run) = run else { return ChildRun::without_verdict(dir, reason) };
        // It may have been killed while it replayed its failure at speed 1.
        if let Ok(RunState::Judged(result)) = run.state() {
            return ChildRun::of_result(*result);
        }
        match conclude_killed(&run, &self.settings.system, reason.clone(), &KILLED_BUDGET) {
            Ok(result) if result.is_bug() => ChildRun::of_result(result),
            _ => ChildRun::without_verdict(dir, reason),
        }
    }

    fn has_overtime(&self, job: &Job) -> bool {
        let is_decided = self.settings.fail_fast && self.tonight().has_failures();
        let is_search = matches!(job.task.purpose, Purpose::Explore { .. } | Purpose::Stored { .. });
        is_search && self.now_ms() >= self.settings.budget_ms && !self.is_interrupted && !is_decided
    }
}

/// Returns whether a run has healed its faults, and has not got to its final reads.
fn is_recovering(run: &RunDir) -> bool {
    let events = run.read_events().unwrap_or_default();
    let last_phase = events.iter().rev().find_map(|event| match event {
        Event::Phase { phase, .. } => Some(phase.as_str()),
        _ => None,
    });
    last_phase == Some("heal")
}
