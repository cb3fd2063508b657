//! The result of one child run.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use ordeal_harness_core::internal::{Problem, RunResult, panic_site};

use super::record::{Counts, ProfileStats, is_inconclusive};
use crate::artifacts::{RealTimeReplay, Store};
use crate::exit::Cause;
use crate::run::child::{error_line, read_stderr, read_summary};

#[derive(Debug)]
pub(super) struct ChildRun {
    /// An exit code of `ordeal run`.
    pub(super) code: u8,
    /// One for each signature, the most serious first.
    pub(super) problems: Vec<Problem>,
    /// The same with the user's names for the nodes.
    pub(super) named_problems: Vec<Problem>,
    pub(super) result: Option<RunResult>,
    /// The run directory, if the run got far enough to create one.
    pub(super) dir: Option<PathBuf>,
}

impl ChildRun {
    /// Reads the result of a run whose store was `dir`.
    pub(super) fn read(dir: &Path, status: ExitStatus) -> ChildRun {
        let Some(summary) = read_summary(dir) else {
            let stderr = read_stderr(dir);
            let refusals = [Cause::SetUp, Cause::Usage, Cause::BadInput];
            let is_refused = refusals.iter().any(|cause| status.code() == Some(cause.code().into()));
            let (cause, message) = match panic_site(&stderr) {
                Some(site) => (Cause::OwnBug, site),
                None if is_refused => (Cause::SetUp, error_line(&stderr)),
                None => (Cause::SetUp, format!("the run ended without a verdict, {status}")),
            };
            return ChildRun::error(dir, cause, &message);
        };
        let result = RunResult::of(&summary);
        let problems = result.distinct_problems();
        let named_problems = result.clone().named().distinct_problems();
        ChildRun {
            code: summary.exit,
            problems,
            named_problems,
            dir: Some(summary.dir.into()),
            result: Some(result),
        }
    }

    /// A run without a verdict.
    pub(super) fn error(dir: &Path, cause: Cause, message: &str) -> ChildRun {
        let mut problem = Problem::of(cause, message);
        problem.log = Some(read_stderr(dir));
        let dir = Store::at(dir).runs().unwrap_or_default().pop().map(|run| run.path().to_owned());
        ChildRun {
            code: cause.code(),
            problems: vec![problem],
            named_problems: Vec::new(),
            result: None,
            dir,
        }
    }

    /// Describes the most serious problem.
    pub(super) fn message(&self) -> String {
        self.problems.first().map(super::record::message).unwrap_or_default()
    }

    pub(super) fn reproduces(&self, group: &str, code: u8) -> bool {
        self.result.as_ref().is_some_and(|result| result.has_failure_of_group(code, group))
    }

    pub(super) fn at_speed_1(&self) -> Option<RealTimeReplay> {
        self.result.as_ref()?.replay_at_speed_1()
    }

    /// Returns whether the machine did not keep up with the speed of the run.
    pub(super) fn was_too_fast(&self) -> bool {
        let speed = self.result.as_ref().and_then(|result| result.coverage.as_ref()?.speed.as_ref());
        speed.is_some_and(|speed| speed.too_high.is_some())
    }

    pub(super) fn load_ms(&self) -> u64 {
        self.result.as_ref().map_or(0, |result| result.summary.clients_ms)
    }

    /// Returns the length of each episode.
    pub(super) fn episodes_ms(&self) -> Vec<u64> {
        let episodes = self.result.iter().flat_map(|result| &result.coverage).flat_map(|it| &it.episodes);
        episodes.map(|span| span.until_ns.saturating_sub(span.from_ns) / 1_000_000).collect()
    }

    /// This run's contribution to its profile.
    pub(super) fn stats(&self, time_ms: u64) -> ProfileStats {
        let mut stats = ProfileStats {
            counts: Counts { runs: 1, time_ms, ..Counts::default() },
            ..ProfileStats::default()
        };
        let Some(RunResult { summary, coverage, .. }) =
            self.result.as_ref().filter(|_| !is_inconclusive(self.code))
        else {
            stats.counts.inconclusive = 1;
            return stats;
        };
        stats.counts.passed = u64::from(self.code == 0);
        stats.counts.failed = u64::from(self.code != 0);
        stats.counts.operations = summary.operations.completed as u64;
        stats.counts.faults = summary.faults.iter().map(|count| count.verified as u64).sum();
        let coverage = coverage.clone().unwrap_or_default();
        stats.weak_runs = u64::from(self.code == 0 && !coverage.weak.is_empty());
        stats.by_role = coverage.by_role;
        let faster =
            coverage.suggested_speed.map(|speed| format!("--speed {speed}, or ")).unwrap_or_default();
        let weak = coverage.weak.into_iter();
        stats.weaknesses.extend(weak.map(|it| (it.kind, format!("{}; try {faster}{}", it.reason, it.hint))));
        stats.situations.extend(coverage.never_reached.into_iter().map(|name| (name, 0)));
        stats
            .situations
            .extend(coverage.assertions.situations().map(|(name, has_held)| (name, has_held.into())));
        let reached = coverage.reached.into_keys().chain(summary.scenario.as_deref().map(scenario_situation));
        stats.situations.extend(reached.map(|name| (name, 1)));
        stats
    }
}

/// The name under which coverage counts a scenario.
pub(super) fn scenario_situation(name: &str) -> String {
    format!("scenario {name}")
}
