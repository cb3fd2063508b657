//! The result of one child: a run or a crash test.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use ordeal_base::units::millis;
use ordeal_crash as crash_test;
use ordeal_crash::StoredTest;
use ordeal_output::checks::{Check, CheckResult, Status};
use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_output::problem::signature::panic_site;
use ordeal_results::artifacts::result::RunResult;
use ordeal_results::artifacts::{
    Coverage, Event, RealTimeReplay, RunDir, RunState, RunVerdict, SpeedRecord, Store, Warning, WarningKind,
    Weakness, spans,
};
use ordeal_results::verdict::histories::phase_ns;

use super::record::{Counts, ProfileStats, is_inconclusive};
use super::usage;
use crate::run::child::{error_line, read_result, read_stderr};

const NS_PER_MS: u64 = 1_000_000;
/// The weakness of a crash test whose time ended first.
const UNTRIED_CLASSES: &str = "untried-classes";
/// A walk counts as one episode for this many of its steps.
const STEPS_PER_EPISODE: usize = 3;

#[derive(Debug)]
pub(super) struct ChildRun {
    /// An exit code of `ordeal run`.
    pub(super) code: u8,
    /// One for each signature, the most serious first.
    pub(super) problems: Vec<Problem>,
    /// The same with the user's names for the nodes.
    pub(super) named_problems: Vec<Problem>,
    pub(super) result: Option<RunResult>,
    /// In place of that, the result of a crash test, with the image of each problem.
    crash_test: Option<(crash_test::Summary, Vec<Option<String>>)>,
    /// The run directory, if the run got far enough to create one.
    pub(super) dir: Option<PathBuf>,
    /// The name under which to keep it, if it is not the child's own run but one of its replays.
    pub(super) id: Option<String>,
}

impl ChildRun {
    /// Reads the result of a child whose store was `dir`. `crash_test` is the profile of a crash test.
    pub(super) fn read(dir: &Path, status: ExitStatus, crash_test: Option<&str>) -> ChildRun {
        if let Some((profile, summary)) =
            crash_test.and_then(|it| Some((it, StoredTest::all(dir).pop()?.summary().ok()?)))
        {
            return ChildRun::of_crash_test(profile, summary);
        }
        let Some(result) = read_result(dir) else {
            let stderr = read_stderr(dir);
            let refusals = [Cause::SetUp, Cause::Usage, Cause::BadInput];
            let is_refused = refusals.iter().any(|cause| status.code() == Some(cause.code().into()));
            let (cause, message) = match panic_site(&stderr) {
                Some(site) => (Cause::OwnBug, site),
                None if is_refused => (Cause::SetUp, error_line(&stderr)),
                None => (Cause::SetUp, format!("the run ended without a verdict, {status}")),
            };
            return ChildRun::without_verdict(dir, Problem::of(cause, message));
        };
        ChildRun::of_result(result)
    }

    pub(super) fn of_result(result: RunResult) -> ChildRun {
        ChildRun {
            code: result.summary.exit,
            problems: result.distinct_problems(),
            named_problems: result.clone().named().distinct_problems(),
            dir: Some(result.dir.path().to_owned()),
            result: Some(result),
            crash_test: None,
            id: None,
        }
    }

    /// Reads the replays with a bug in a directory of runs.
    pub(super) fn failures_in(store: &Path) -> Vec<ChildRun> {
        let mut failures = Vec::new();
        for run in Store::at(store).runs().unwrap_or_default() {
            if let Ok(RunState::Judged(result)) = run.state()
                && result.is_bug()
            {
                failures.push(ChildRun::of_result(*result));
            }
        }
        failures
    }

    /// The signatures name the profile, since the same symptom under other faults or commands is another bug.
    fn of_crash_test(profile: &str, summary: crash_test::Summary) -> ChildRun {
        let mut found = summary.problems();
        if summary.exit == Cause::Undecided.code() {
            let reason = summary.unknown_reason().map_or(summary.headline(), str::to_owned);
            found.push((Problem::of(Cause::Undecided, reason), None));
        }
        let mut seen = BTreeSet::new();
        found.retain(|(problem, _)| seen.insert(problem.signature.clone()));
        for (problem, _) in &mut found {
            problem.signature =
                format!("crash test {profile}: {}", problem.signature.trim_end_matches([':', ' ']));
        }
        let (problems, images) = found.into_iter().unzip();
        let (code, dir) = (summary.exit, Some(summary.dir().to_owned()));
        ChildRun {
            code,
            problems,
            named_problems: Vec::new(),
            result: None,
            crash_test: Some((summary, images)),
            dir,
            id: None,
        }
    }

    pub(super) fn has_verdict(&self) -> bool {
        self.result.is_some() || self.crash_test.is_some()
    }

    /// Returns the directory of the image on which a problem of a crash test has shown.
    pub(super) fn image(&self, problem: usize) -> Option<String> {
        self.crash_test.as_ref()?.1.get(problem)?.clone()
    }

    /// A run that has ended for this `reason` without a verdict. The bugs that it had reported until then count.
    pub(super) fn without_verdict(dir: &Path, mut reason: Problem) -> ChildRun {
        reason.log = Some(read_stderr(dir));
        let run = Store::at(dir).runs().unwrap_or_default().pop();
        let mut problems = run.as_ref().map(RunDir::read_problems_so_far).unwrap_or_default();
        problems.retain(Problem::is_bug);
        problems.sort_by_key(|problem| problem.cause.rank());
        if problems.is_empty() || reason.cause != Cause::Interrupted {
            problems.push(reason);
        }
        ChildRun {
            code: problems[0].cause.code(),
            problems,
            named_problems: Vec::new(),
            result: None,
            crash_test: None,
            dir: run.map(|run| run.path().to_owned()),
            id: None,
        }
    }

    /// Describes a crash, or a cluster that did not recover for as long as the run waited.
    pub(super) fn cluster_failure(&self) -> Option<String> {
        if let Some(problem) = self.problems.iter().find(|problem| problem.cause == Cause::Cluster) {
            return Some(problem.headline());
        }
        let mut warnings = self.result.as_ref()?.warning_details.iter();
        warnings.find(|warning| warning.kind == WarningKind::RecoveryCutShort).map(Warning::sentence)
    }

    /// Returns the checks that a run did not get to, or could not decide.
    pub(super) fn unevaluated_checks(&self) -> Vec<Check> {
        let Some(result) = &self.result else { return Vec::new() };
        let mut checks = Vec::new();
        for CheckResult { check, status, .. } in &result.summary.checks {
            // Lost data would have been the gravest anomaly of the history.
            let is_implied =
                *check == Check::Durability && result.summary.verdict == RunVerdict::NotLinearizable;
            if *status == Status::NotEvaluated && !is_implied {
                checks.push(*check);
            }
        }
        checks
    }

    /// Returns the time until the run's last event.
    pub(super) fn length_ms(&self) -> u64 {
        phase_ns(&self.events(), "check").unwrap_or(0) / NS_PER_MS
    }

    /// Describes the most serious problem.
    pub(super) fn message(&self) -> String {
        self.problems.first().map(super::record::message).unwrap_or_default()
    }

    pub(super) fn reproduces(&self, group: &str, code: u8) -> bool {
        match &self.result {
            Some(result) => result.has_failure_of_group(code, group),
            // Which symptom a search meets first is chance.
            None => {
                self.crash_test.is_some() && self.problems.iter().any(|problem| problem.cause.code() == code)
            }
        }
    }

    pub(super) fn at_speed_1(&self) -> Option<RealTimeReplay> {
        self.result.as_ref()?.replay_at_speed_1()
    }

    /// Returns whether the machine did not keep up with the speed of the run.
    pub(super) fn was_too_fast(&self) -> bool {
        self.speed().is_some_and(|speed| speed.too_high.is_some())
    }

    /// Returns why a run that passed could stall none of the system's programs, if that is so.
    pub(super) fn stall_obstacle(&self) -> Option<String> {
        let stalls = self.coverage()?.stalls.as_ref().filter(|_| self.code == 0)?;
        let reason = stalls.refused.first().filter(|_| stalls.count == 0 && stalls.python_processes == 0)?;
        Some(format!("no stalls in {reason}"))
    }

    /// Returns whether the run went as it does on a machine that is too slow for it.
    pub(super) fn looks_starved(&self) -> bool {
        let mut weak = self.coverage().into_iter().flat_map(|coverage| &coverage.weak);
        let is_undecided = is_inconclusive(self.code) && self.known_failure().is_none();
        self.was_too_fast() || is_undecided || weak.any(|weak| weak.kind == Weakness::FEW_OPERATIONS)
    }

    /// Returns whether it is a crash test whose time ended before it could decide anything.
    pub(super) fn has_run_out_of_time(&self) -> bool {
        let mut weak = self.crash_test.iter().flat_map(|(summary, _)| summary.weaknesses());
        self.code == Cause::Undecided.code() && weak.any(|weak| weak.kind == UNTRIED_CLASSES)
    }

    pub(super) fn has_not_started(&self) -> bool {
        self.code == Cause::SetUp.code() && self.load_ms() == 0
    }

    pub(super) fn speed_factor(&self) -> u32 {
        self.speed().map_or(1, |speed| speed.factor)
    }

    pub(super) fn failover_ms(&self) -> Option<u64> {
        self.coverage()?.failover_ms
    }

    /// Returns the times at which each fault was active, for a run that began at `started_ms`.
    pub(super) fn faults_ms(&self, started_ms: u64) -> Vec<Range<u64>> {
        let events = self.events();
        let mut ranges = Vec::new();
        for span in spans(&events) {
            let until_ns = span.undone_ns().or_else(|| phase_ns(&events, "heal")).unwrap_or(0);
            ranges.push(started_ms + span.applied_ns() / NS_PER_MS..started_ms + until_ns / NS_PER_MS);
        }
        ranges
    }

    /// Returns the time in which episodes went on after a fault. The wait for a cluster that did not recover is left out.
    pub(super) fn recovery_ms(&self) -> u64 {
        let mut episodes =
            Vec::from_iter(self.coverage().into_iter().flat_map(|coverage| &coverage.episodes));
        if self.unevaluated_checks().contains(&Check::Recovery) {
            episodes.pop();
        }
        for event in self.events() {
            if let Event::NotRecovered { at_ns, .. } = event {
                episodes.retain(|span| !(span.from_ns..=span.until_ns).contains(&at_ns));
            }
        }
        let episodes_ms = episodes.iter().map(|span| span.from_ns / NS_PER_MS..span.until_ns / NS_PER_MS);
        usage::recovery_ms(&self.faults_ms(0), &Vec::from_iter(episodes_ms))
    }

    /// Returns the time in which the run restarted copies of its disks.
    pub(super) fn audit_ms(&self) -> u64 {
        let events = self.events();
        let phases_ns = phase_ns(&events, "audit").zip(phase_ns(&events, "check"));
        phases_ns.map_or(0, |(from_ns, until_ns)| until_ns.saturating_sub(from_ns) / NS_PER_MS)
    }

    pub(super) fn load_ms(&self) -> u64 {
        let search_ms = self.crash_test.as_ref().map_or(0, |(summary, _)| millis(summary.time()).max(1));
        self.result.as_ref().map_or(search_ms, |result| result.summary.clients_ms)
    }

    /// Returns the length of each episode.
    pub(super) fn episodes_ms(&self) -> Vec<u64> {
        let mut lengths_ms = Vec::new();
        for span in self.coverage().into_iter().flat_map(|coverage| &coverage.episodes) {
            let parts = span.walk_length.unwrap_or(1).div_ceil(STEPS_PER_EPISODE).max(1);
            let length_ms = span.until_ns.saturating_sub(span.from_ns) / NS_PER_MS;
            lengths_ms.extend(std::iter::repeat_n(length_ms / parts as u64, parts));
        }
        lengths_ms
    }

    /// Returns the line that describes the conditions, if they were drawn.
    pub(super) fn conditions(&self) -> Option<&str> {
        self.coverage()?.conditions.as_deref()
    }

    /// Returns the signature of the failure for which the run did not wait in full.
    pub(super) fn known_failure(&self) -> Option<&str> {
        self.coverage()?.known_failure.as_deref()
    }

    /// This run's contribution to its profile.
    pub(super) fn stats(&self, time_ms: u64) -> ProfileStats {
        let mut stats = ProfileStats {
            counts: Counts { runs: 1, time_ms, ..Counts::default() },
            ..ProfileStats::default()
        };
        if let Some((summary, _)) = self.crash_test.as_ref().filter(|_| !is_inconclusive(self.code)) {
            (stats.counts.passed, stats.counts.failed) = ((self.code == 0).into(), (self.code != 0).into());
            stats.counts.crash_states = summary.states_tried();
            // Other seeds reach other classes, and a lenient disk is the choice of the system file.
            let weak = summary.weaknesses().iter().filter(|it| match it.kind.as_str() {
                UNTRIED_CLASSES => !summary.has_tried_most_classes(),
                kind => kind != "lenient-syncs",
            });
            stats.weaknesses.extend(weak.map(|it| (it.kind.clone(), describe_weakness(it))));
            stats.weak_runs = u64::from(self.code == 0 && !stats.weaknesses.is_empty());
            return stats;
        }
        if is_inconclusive(self.code) {
            stats.counts.inconclusive = 1;
            return stats;
        }
        stats.counts.passed = u64::from(self.code == 0);
        stats.counts.failed = u64::from(self.code != 0);
        let Some(RunResult { summary, coverage, .. }) = &self.result else { return stats };
        stats.counts.operations = summary.operations.completed as u64;
        stats.counts.faults = summary.faults.iter().map(|count| count.verified as u64).sum();
        let coverage = coverage.clone().unwrap_or_default();
        stats.weak_runs = u64::from(self.code == 0 && !coverage.weak.is_empty());
        stats.by_role = coverage.by_role;
        stats.states = coverage.possible_states;
        stats.failovers = coverage.failovers.max(coverage.leader_changes);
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

    /// Returns what an interrupted run has covered, if its history was checked. It counts as no run, and lacks nothing.
    pub(super) fn stats_so_far(&self) -> Option<ProfileStats> {
        let checks = &self.result.as_ref()?.summary.checks;
        if !checks.iter().any(|result| result.check == Check::History && result.status == Status::Held) {
            return None;
        }
        let ProfileStats { counts, mut by_role, .. } = self.stats(0);
        for cells in by_role.roles.values_mut() {
            cells.retain(|_, cell| cell.faults > 0);
        }
        let counts = Counts { operations: counts.operations, faults: counts.faults, ..Counts::default() };
        Some(ProfileStats { counts, by_role, ..ProfileStats::default() })
    }

    fn coverage(&self) -> Option<&Coverage> {
        self.result.as_ref()?.coverage.as_ref()
    }

    fn speed(&self) -> Option<&SpeedRecord> {
        self.coverage()?.speed.as_ref()
    }

    fn events(&self) -> Vec<Event> {
        self.result
            .as_ref()
            .and_then(|result| result.summary.run_dir().read_events().ok())
            .unwrap_or_default()
    }
}

fn describe_weakness(weakness: &Weakness) -> String {
    let hint =
        if weakness.kind == UNTRIED_CLASSES { "give the profile a longer `time`" } else { &weakness.hint };
    format!("{}; {hint}", weakness.reason)
}

/// The name under which coverage counts a scenario.
pub(super) fn scenario_situation(name: &str) -> String {
    format!("scenario {name}")
}
