//! Reads the result of a job from its directory, however it has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;

use ordeal_base::units::millis;
use ordeal_crash::{self as crash_test, StoredTest};
use ordeal_history::Budget;
use ordeal_output::checks::{Check, CheckResult, Status};
use ordeal_output::exit::Cause;
use ordeal_output::problem::signature::panic_site;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::Schedule;
use ordeal_results::artifacts::{
    Coverage, Event, RunDir, RunResult, RunState, RunsDir, Suggestion, Warning, WarningKind, Weakness, spans,
};
use ordeal_results::diagnosis::log_contrast::LogKinds;
use ordeal_results::verdict::histories::phase_ns;
use ordeal_results::verdict::occurrences;
use ordeal_run::amend::conclude_killed;

use super::preconditions::Course;
use super::{hints, unfinished};
use crate::config::Settings;
use crate::outcome::{Failure, Outcome, RunDetails};
use crate::policy::{JobResult, Reading, Stop, scenario_situation};
use crate::record::{self, ProfileStats, is_inconclusive};
use crate::usage;
use ordeal_reproduce::child::{error_line, read_result, read_stderr};
use ordeal_reproduce::replay::{OTHER_FAILURES_DIR, REAL_TIME_DIR};
use ordeal_reproduce::shrink::Rate;
use ordeal_reproduce::sought::unevaluated_checks;

const NS_PER_MS: u64 = 1_000_000;
/// The weakness of a crash test whose time ended first.
const UNTRIED_CLASSES: &str = "untried-classes";
/// A walk counts as one episode for this many of its steps.
const STEPS_PER_EPISODE: usize = 3;
/// The check of a killed run holds up the night.
const KILLED_BUDGET: Budget = Budget { time: Duration::from_secs(5), memory_bytes: 1 << 30 };
const STILL_RECOVERING: &str = "the cluster had not recovered when the night ended; try a longer --budget";

pub(super) struct Reader<'a> {
    pub(super) settings: &'a Settings,
    pub(super) reading: Reading,
}

impl Reader<'_> {
    /// Reads the job whose store was `dir`. It has no status if it died with the night's previous process.
    pub(super) fn read(&self, dir: &Path, status: Option<ExitStatus>) -> anyhow::Result<JobResult> {
        if self.reading.is_shrink {
            let copy = RunDir::new(dir.to_owned());
            let measured = copy.read_reproduction(&copy.shrunk()).unwrap_or_default();
            return Ok(JobResult::Shrink {
                rate: Rate { failed: measured.failed, runs: measured.replays },
                schedule: Schedule::load(&copy.shrunk()).ok(),
                failures: copy.shrunk_run().map(|run| self.of_run(&run).failures),
                replays: self.failing_runs(&dir.join(OTHER_FAILURES_DIR)),
            });
        }
        unfinished::share_all(dir)?;
        let outcome = self.of_test(dir, status);
        let replays = outcome.dir.as_ref().map(|run| self.failing_runs(&run.join(REAL_TIME_DIR)));
        Ok(JobResult::Test { outcome, replays: replays.unwrap_or_default() })
    }

    fn of_test(&self, dir: &Path, status: Option<ExitStatus>) -> Outcome {
        if let Some(profile) = &self.reading.crash_test
            && let Some(Ok(summary)) = StoredTest::all(dir).pop().map(|test| test.summary())
        {
            return self.of_crash_test(profile, &summary);
        }
        if let Some(result) = read_result(dir) {
            return self.of_run(&result);
        }
        let run = RunsDir::at(dir).runs().unwrap_or_default().pop();
        let has_status = |cause: Cause| status.and_then(|status| status.code()) == Some(cause.code().into());
        let is_refused = has_status(Cause::Usage) || has_status(Cause::BadInput);
        let stderr = read_stderr(dir);
        let mut reason = match (&self.reading.stop, status, panic_site(&stderr)) {
            (Some(Stop::Limit(limit)), ..) => Problem::new(ProblemKind::SetUp, limit),
            (Some(Stop::Overtime), ..) if run.as_ref().is_some_and(is_recovering) => {
                Problem::new(ProblemKind::Undecided, STILL_RECOVERING)
            }
            (Some(_), ..) | (_, None, _) => Problem::new(ProblemKind::Interrupted, "interrupted"),
            (.., Some(site)) => Problem::of(Cause::OwnBug, site),
            _ if is_refused || has_status(Cause::SetUp) => Problem::of(Cause::SetUp, error_line(&stderr)),
            (_, Some(status), _) => {
                Problem::of(Cause::SetUp, format!("the run ended without a verdict, {status}"))
            }
        };
        if let Some(run) = &run {
            // It may have been killed while it replayed its failure at speed 1.
            if let Ok(RunState::Judged(result)) = run.state() {
                return self.of_run(&result);
            }
            let concluded = conclude_killed(run, &self.settings.system, reason.clone(), &KILLED_BUDGET);
            if let Some(result) = concluded.ok().filter(RunResult::is_bug) {
                return self.of_run(&result);
            }
        }
        reason.log = Some(stderr);
        Outcome { is_refused, ..self.without_verdict(run.as_ref(), reason) }
    }

    /// A run that has ended for this `reason` without a verdict. The bugs that it had reported until then count.
    fn without_verdict(&self, run: Option<&RunDir>, reason: Problem) -> Outcome {
        let mut problems = run.map(RunDir::read_problems_so_far).unwrap_or_default();
        problems.retain(Problem::is_bug);
        problems.sort_by_key(|problem| problem.cause.rank());
        if problems.is_empty() || reason.cause != Cause::Interrupted {
            problems.push(reason);
        }
        Outcome {
            code: problems[0].cause.code(),
            failures: problems.into_iter().map(|problem| self.with_own_output(problem)).collect(),
            dir: run.map(|run| run.path().to_owned()),
            ..Outcome::default()
        }
    }

    /// Reads the runs with a bug in a directory of runs.
    fn failing_runs(&self, store: &Path) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for run in RunsDir::at(store).runs().unwrap_or_default() {
            if let Ok(RunState::Judged(result)) = run.state()
                && result.is_bug()
            {
                outcomes.push(self.of_run(&result));
            }
        }
        outcomes
    }

    fn of_run(&self, result: &RunResult) -> Outcome {
        let events = result.dir.read_events().unwrap_or_default();
        let coverage = result.coverage.clone().unwrap_or_default();
        let mut schedule = None;
        if result.summary.exit != 0 && result.summary.scenario.is_none() {
            schedule = Schedule::load(&result.dir.schedule()).ok();
        }
        let entries = schedule.as_ref().map(|schedule| &schedule.entries[..]).unwrap_or_default();
        let course = Course { run: result, entries, events: &events };
        let mut logged = BTreeSet::new();
        if !result.problems.is_empty() {
            let has_logged = |text: &&str| {
                result.dir.logged_nodes().iter().any(|node| result.dir.log_contains(node, &[text]))
            };
            logged.extend(self.texts_to_find().filter(has_logged).map(str::to_owned));
        }
        let failure_of = |problem: Problem| {
            let suspects = occurrences::suspects(result, &problem);
            Failure {
                workload: Some(occurrences::workload(result, &problem)),
                preconditions: course.before(&problem, &suspects),
                suspects: Some(suspects),
                logged: logged.clone(),
                ..Failure::of(problem)
            }
        };
        let mut failures = Vec::from_iter(result.distinct_problems().into_iter().map(failure_of));
        for (failure, named) in failures.iter_mut().zip(result.clone().named().distinct_problems()) {
            if named.message != failure.problem.message {
                failure.named_message = Some(record::message(&named));
            }
        }
        let assertions = result.summary.checks.iter().find(|it| it.check == Check::Assertions);
        let unread_assertions = assertions.and_then(CheckResult::own_reason);
        let known_failure = coverage.known_failure.clone().map(|signature| (signature, course.at(u64::MAX)));
        Outcome {
            code: result.summary.exit,
            failures,
            lesser_anomalies: occurrences::lesser_anomalies(result).into_iter().map(failure_of).collect(),
            unread_assertions: unread_assertions
                .map(|reason| failure_of(Problem::of(Cause::Undecided, reason))),
            dir: Some(result.dir.path().to_owned()),
            checked: ProfileStats {
                weaknesses: self.weaknesses(&coverage),
                ..checked_work(result, &coverage)
            },
            load_ms: result.summary.clients_ms,
            has_recurred: self
                .reading
                .sought
                .as_ref()
                .and_then(|sought| sought.assess(result).has_recurred()),
            run: Some(RunDetails {
                schedule: schedule.clone(),
                known_failure,
                ..details(result, &coverage, &events)
            }),
            ..Outcome::default()
        }
    }

    /// The signatures name the profile, since the same symptom under other faults or commands is another bug.
    fn of_crash_test(&self, profile: &str, summary: &crash_test::Summary) -> Outcome {
        let mut found = summary.problems();
        if summary.exit == Cause::Undecided.code() {
            let reason = summary.unknown_reason().map_or(summary.headline(), str::to_owned);
            found.push((Problem::of(Cause::Undecided, reason), None));
        }
        let mut failures = Vec::<Failure>::new();
        for (mut problem, image) in found {
            problem.signature =
                format!("crash test {profile}: {}", problem.signature.trim_end_matches([':', ' ']));
            if failures.iter().all(|other| other.problem.signature != problem.signature) {
                failures.push(Failure { image, ..self.with_own_output(problem) });
            }
        }
        let mut checked = ProfileStats::default();
        checked.counts.crash_states = summary.states_tried();
        for Weakness { kind, reason, hint, .. } in summary.weaknesses() {
            // Other seeds reach other classes, and a lenient disk is the choice of the system file.
            let hint = match kind.as_str() {
                UNTRIED_CLASSES if summary.has_tried_most_classes() => continue,
                UNTRIED_CLASSES => "give the profile a longer `time`",
                "lenient-syncs" => continue,
                _ => hint,
            };
            checked.weaknesses.insert(kind.clone(), format!("{reason}; {hint}"));
        }
        let mut has_recurred = None;
        if let Some(sought) = &self.reading.sought {
            // Which symptom a search meets first is chance.
            if failures.iter().any(|failure| failure.problem.cause.code() == sought.code) {
                has_recurred = Some(true);
            } else if self.reading.stop.is_none() && !is_inconclusive(summary.exit) {
                has_recurred = Some(false);
            }
        }
        let is_untried = summary.weaknesses().iter().any(|weak| weak.kind == UNTRIED_CLASSES);
        Outcome {
            code: summary.exit,
            failures,
            dir: Some(summary.dir().to_owned()),
            checked,
            load_ms: millis(summary.time()).max(1),
            has_run_out_of_time: summary.exit == Cause::Undecided.code() && is_untried,
            has_recurred,
            ..Outcome::default()
        }
    }

    /// Returns the reason and the advice for each kind of weakness of a run.
    fn weaknesses(&self, coverage: &Coverage) -> BTreeMap<String, String> {
        let profile =
            self.settings.config.profiles.iter().find(|it| Some(&it.name) == self.reading.profile.as_ref());
        let spell = |suggestion: &Suggestion| hints::spell(suggestion, profile, self.settings.run_ms);
        let faster =
            coverage.suggested_speed.map(|speed| format!("--speed {speed}, or ")).unwrap_or_default();
        let describe = |weak: &Weakness| format!("{}; try {faster}{}", weak.reason, weak.hint_spelled(spell));
        coverage.weak.iter().map(|weak| (weak.kind.clone(), describe(weak))).collect()
    }

    /// A failure without a run, whose only log is the output that it quotes.
    fn with_own_output(&self, problem: Problem) -> Failure {
        let logged =
            self.texts_to_find().filter(|text| problem.output.iter().any(|line| line.contains(text)));
        Failure { logged: logged.map(str::to_owned).collect(), ..Failure::of(problem) }
    }

    /// Returns the texts that entries of `[[known]]` look for in the logs.
    fn texts_to_find(&self) -> impl Iterator<Item = &str> {
        self.settings.config.known.iter().filter_map(|entry| entry.log.as_deref())
    }
}

/// Returns the work of a run. That of an interrupted one counts only if its history was checked.
fn checked_work(result: &RunResult, coverage: &Coverage) -> ProfileStats {
    let summary = &result.summary;
    let mut stats = ProfileStats::default();
    let is_checked = summary.checks.iter().any(|it| it.check == Check::History && it.status == Status::Held);
    if summary.exit == Cause::Interrupted.code() && !is_checked {
        return stats;
    }
    stats.workloads.insert(summary.settings.workload.to_string());
    let histories = result.workload.iter().flat_map(|record| &record.histories);
    stats.workloads.extend(histories.map(|history| history.workload.clone()));
    stats.counts.operations = summary.operations.completed as u64;
    stats.counts.faults = summary.faults.iter().map(|count| count.verified as u64).sum();
    stats.by_role.clone_from(&coverage.by_role);
    stats.states.clone_from(&coverage.possible_states);
    stats.failovers = coverage.failovers.max(coverage.leader_changes);
    let situations = &mut stats.situations;
    situations.extend(coverage.never_reached.iter().map(|name| (name.clone(), 0)));
    situations.extend(coverage.assertions.situations().map(|(name, has_held)| (name, has_held.into())));
    situations.extend(coverage.reached.keys().map(|name| (name.clone(), 1)));
    if summary.exit != Cause::Interrupted.code() {
        situations.extend(summary.scenario.as_deref().map(|name| (scenario_situation(name), 1)));
    }
    stats
}

fn details(result: &RunResult, coverage: &Coverage, events: &[Event]) -> RunDetails {
    let summary = &result.summary;
    let unevaluated_checks = unevaluated_checks(result);
    let due_checks = summary.checks.iter().map(|result| result.check);
    let mut faults_ms = Vec::new();
    for span in spans(events) {
        let until_ns = span.undone_ns().or_else(|| phase_ns(events, "heal")).unwrap_or(0);
        faults_ms.push(span.applied_ns() / NS_PER_MS..until_ns / NS_PER_MS);
    }
    let checking_ns = phase_ns(events, "check");
    let audit_ns = phase_ns(events, "audit")
        .zip(checking_ns)
        .map_or(0, |(from_ns, until_ns)| until_ns.saturating_sub(from_ns));
    let mut stall_obstacle = None;
    if let Some(stalls) = &coverage.stalls
        && summary.exit == 0
        && stalls.count == 0
        && stalls.python_processes == 0
    {
        stall_obstacle = stalls.refused.first().map(|reason| format!("no stalls in {reason}"));
    }
    let hang = result.warning_details.iter().find(|warning| warning.kind == WarningKind::RecoveryCutShort);
    RunDetails {
        schedule: None,
        known_failure: None,
        is_conclusive: !is_inconclusive(summary.exit),
        verified_kinds: result.verified_faults().iter().map(|count| count.kind).collect(),
        recovery_ms: recovery_ms(coverage, events, &faults_ms, unevaluated_checks.contains(&Check::Recovery)),
        faults_ms,
        episodes_ms: episodes_ms(coverage),
        walk_ms: walk_ms(coverage),
        audit_ms: audit_ns / NS_PER_MS,
        length_ms: checking_ns.unwrap_or(0) / NS_PER_MS,
        failover_ms: coverage.failover_ms,
        speed: coverage.speed.as_ref().map(|speed| speed.factor).filter(|factor| *factor > 1),
        was_too_fast: coverage.speed.as_ref().is_some_and(|speed| speed.too_high.is_some()),
        has_few_operations: coverage.weak.iter().any(|weak| weak.kind == Weakness::FEW_OPERATIONS),
        at_speed_1: result.replay_at_speed_1(),
        conditions: coverage.conditions.clone(),
        stall_obstacle,
        unproven_hang: hang.map(Warning::sentence),
        completed_checks: due_checks.filter(|check| !unevaluated_checks.contains(check)).collect(),
        unevaluated_checks,
        warnings: summary.warnings.clone(),
        log_kinds: if summary.exit == 0 || result.is_bug() {
            LogKinds::of_run(&result.dir)
        } else {
            LogKinds::default()
        },
    }
}

/// Returns the time in which episodes went on after a fault. The wait for a cluster that did not recover is left out.
fn recovery_ms(coverage: &Coverage, events: &[Event], faults_ms: &[Range<u64>], was_cut_short: bool) -> u64 {
    let mut episodes = Vec::from_iter(&coverage.episodes);
    if was_cut_short {
        episodes.pop();
    }
    for event in events {
        if let Event::NotRecovered { at_ns, .. } = event {
            episodes.retain(|span| !(span.from_ns..=span.until_ns).contains(at_ns));
        }
    }
    let episodes_ms = episodes.iter().map(|span| span.from_ns / NS_PER_MS..span.until_ns / NS_PER_MS);
    usage::recovery_ms(faults_ms, &Vec::from_iter(episodes_ms))
}

fn walk_ms(coverage: &Coverage) -> u64 {
    let walks = coverage.episodes.iter().filter(|span| span.walk_length.is_some());
    walks.map(|span| span.until_ns.saturating_sub(span.from_ns) / NS_PER_MS).sum()
}

fn episodes_ms(coverage: &Coverage) -> Vec<u64> {
    let mut lengths_ms = Vec::new();
    for span in &coverage.episodes {
        let parts = span.walk_length.unwrap_or(1).div_ceil(STEPS_PER_EPISODE).max(1);
        let length_ms = span.until_ns.saturating_sub(span.from_ns) / NS_PER_MS;
        lengths_ms.extend(std::iter::repeat_n(length_ms / parts as u64, parts));
    }
    lengths_ms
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
