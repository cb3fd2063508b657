//! An executor without processes or a clock. It checks after each step that no failure is dropped and that all work is
//! counted once.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_base::units::millis;
use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;

use super::{GOAL, broken_off, interruption, resumed, start};
use crate::outcome::Outcome;
use crate::policy::jobs::overtime_ms;
use crate::policy::{Command, CpuTime, Event, JobResult, Night, Stop, Work};
use crate::record::{ProfileStats, Record, State, is_inconclusive};
use crate::task::Purpose;

/// The longest time between two ticks.
const TICK_MS: u64 = 20_000;
/// The time in which a process obeys SIGTERM.
const STOP_MS: u64 = 2_000;

/// Invents what a process will do.
pub(super) trait World {
    fn process(&mut self, purpose: &Purpose, work: &Work, time_ms: u64) -> Process;
}

pub(super) struct Process {
    /// It hangs if it has none.
    pub(super) takes_ms: Option<u64>,
    pub(super) result: JobResult,
}

/// What happens to the night's own process.
#[derive(Debug, Clone, Copy)]
pub(super) enum Mishap {
    Interrupt,
    Kill,
}

struct Child {
    purpose: Purpose,
    started_ms: u64,
    ends_ms: Option<u64>,
    is_cut_short: bool,
    result: JobResult,
}

struct Simulator<'a> {
    night: Night,
    world: &'a mut dyn World,
    now_ms: u64,
    children: BTreeMap<String, Child>,
    /// The ids of the jobs that were started, and of the runs that were kept.
    started: BTreeSet<String>,
    kept: BTreeSet<String>,
    /// The operations and the time that the profiles must have.
    operations: u64,
    time_ms: u64,
}

/// Runs the night of the last record to its end, and resumes it after each mishap. Those are in the order of their times.
pub(super) fn simulate(
    records: Vec<Record>,
    world: &mut dyn World,
    mishaps: &[(u64, Mishap)],
) -> Vec<Record> {
    let mut simulator = Simulator {
        night: start(records),
        world,
        now_ms: 0,
        children: BTreeMap::new(),
        started: BTreeSet::new(),
        kept: BTreeSet::new(),
        operations: 0,
        time_ms: 0,
    };
    let mut mishaps = mishaps.iter().peekable();
    let budget_ms = simulator.night.tonight().settings.budget_ms;
    loop {
        match mishaps.next_if(|(at_ms, _)| *at_ms <= simulator.now_ms) {
            Some((_, Mishap::Interrupt)) => simulator.step(Event::Interrupted),
            Some((_, Mishap::Kill)) => simulator.kill_and_resume(),
            None => {}
        }
        simulator.reap();
        simulator.step(Event::Tick);
        match simulator.night.final_state().cloned() {
            Some(State::Finished) => return simulator.finish(),
            Some(state) => {
                simulator.night = resumed(&simulator.night.close(state));
                simulator.now_ms = simulator.night.tonight().elapsed_ms;
            }
            None => {
                let now_ms = simulator.now_ms;
                let ends = simulator.children.values().filter_map(|child| child.ends_ms);
                let others = mishaps.peek().map(|(at_ms, _)| *at_ms).into_iter().chain([budget_ms]);
                simulator.now_ms =
                    ends.chain(others.filter(|ms| *ms > now_ms)).fold(now_ms + TICK_MS, u64::min);
            }
        }
        assert!(simulator.now_ms < budget_ms + 330_000, "the night does not end");
    }
}

impl Simulator<'_> {
    fn step(&mut self, event: Event) {
        for command in self.night.step(event, self.now_ms) {
            match command {
                Command::Start { job, work } => {
                    assert!(self.started.insert(job.clone()), "{job} is started twice");
                    let settings = &self.night.tonight().settings;
                    let last_start_ms = match *work {
                        Work::Shrink { budget, .. } => {
                            settings.budget_ms + overtime_ms(settings) - millis(budget)
                        }
                        Work::Test { .. } => settings.budget_ms,
                    };
                    assert!(self.now_ms < last_start_ms, "{job} starts too late");
                    let task = &self.night.jobs.find_mut(&job).unwrap().task;
                    let Process { takes_ms, result } = self.world.process(&task.purpose, &work, task.time_ms);
                    let (purpose, started_ms) = (task.purpose.clone(), self.now_ms);
                    let ends_ms = takes_ms.map(|ms| started_ms + ms);
                    self.children
                        .insert(job, Child { purpose, started_ms, ends_ms, is_cut_short: false, result });
                }
                Command::Terminate { job } => {
                    let child = self.children.get_mut(&job).unwrap();
                    if child.ends_ms > Some(self.now_ms + STOP_MS) {
                        child.ends_ms = Some(self.now_ms + STOP_MS);
                        child.is_cut_short = true;
                    }
                }
                Command::Kill { job } => {
                    let child = self.children.get_mut(&job).unwrap();
                    child.ends_ms = Some(self.now_ms);
                    child.is_cut_short = true;
                }
                Command::Keep { id, .. } => assert!(self.kept.insert(id), "a run is kept twice"),
                Command::KeepShrunk { example, .. } => assert!(self.kept.contains(&example)),
                Command::Say(_) | Command::Report => {}
            }
        }
    }

    fn kill_and_resume(&mut self) {
        self.night = resumed(self.night.records());
        assert_eq!(BTreeSet::from_iter(&self.night.running()), self.children.keys().collect());
        for child in self.children.values_mut() {
            child.is_cut_short |= child.ends_ms.is_none_or(|ms| ms > self.now_ms);
            child.ends_ms = Some(self.now_ms);
        }
    }

    fn reap(&mut self) {
        for job in self.night.running() {
            if self.children[&job].ends_ms.is_some_and(|ms| ms <= self.now_ms) {
                let mut child = self.children.remove(&job).unwrap();
                if child.is_cut_short {
                    cut_short(&mut child.result, self.night.reading(&job).stop);
                }
                self.report_end(job, child);
            }
        }
    }

    fn report_end(&mut self, job: String, child: Child) {
        let (own, replays) = match &child.result {
            JobResult::Test { outcome, replays } => (Some(outcome), replays),
            JobResult::Shrink { replays, .. } => (None, replays),
        };
        let bugs_of = |outcome: &Outcome| {
            Vec::from_iter(outcome.problems().filter(|it| it.is_bug()).map(|it| it.signature.clone()))
        };
        let own_bugs = own.map(bugs_of).unwrap_or_default();
        let all_bugs = Vec::from_iter(replays.iter().flat_map(bugs_of).chain(own_bugs.clone()));
        let (code, operations) =
            own.map_or((0, 0), |outcome| (outcome.code, outcome.checked.counts.operations));
        let is_fast = own.into_iter().chain(replays).any(|outcome| outcome.speed() > 1);
        let sightings = |record: &Record| record.groups.values().map(|group| group.runs).sum::<u64>();
        let (before, sightings_before) = (self.night.tonight().counts(), sightings(self.night.tonight()));

        self.step(Event::Ended { job, result: child.result.into(), cpu_time: CpuTime::default() });

        let tonight = self.night.tonight();
        let retry = self
            .night
            .agenda
            .follow_ups
            .iter()
            .any(|task| matches!(task.purpose, Purpose::Explore { retry_of: Some(_), .. }));
        let is_doubted = is_fast && retry && sightings(tonight) > sightings_before;
        if !matches!(child.purpose, Purpose::Canary) {
            for bug in &all_bugs {
                assert!(tonight.groups.contains_key(bug) || is_doubted, "{bug} is dropped");
            }
        }
        let after = tonight.counts();
        let counted = after.runs + after.partial - before.runs - before.partial;
        if child.purpose.is_search() {
            assert!(sightings(tonight) >= sightings_before + own_bugs.len() as u64, "a sighting is dropped");
            self.time_ms += self.now_ms - child.started_ms;
            let is_conclusive =
                !is_inconclusive(code) && !(is_doubted && after.inconclusive > before.inconclusive);
            if is_conclusive && operations > 0 {
                self.operations += operations;
                assert_eq!(counted, 1, "a run with checked work");
            }
        }
        assert!(counted <= u64::from(child.purpose.is_search()));
        assert_eq!((after.operations, after.time_ms), (self.operations, self.time_ms));
    }

    fn finish(self) -> Vec<Record> {
        let records = self.night.close(State::Finished);
        let tonight = records.last().unwrap();
        let ProfileStats { counts, by_role, situations, .. } = ProfileStats::sum(tonight.profiles.values());
        assert_eq!((counts.operations, counts.time_ms), (self.operations, self.time_ms));
        assert_eq!(counts.runs, counts.passed + counts.failed + counts.inconclusive);
        // The tables of the page agree. An invented run has two faults and reaches one goal.
        let faults: u64 =
            by_role.roles.values().flat_map(|cells| cells.values()).map(|cell| cell.faults).sum();
        assert_eq!((faults, 2 * situations.get(GOAL).unwrap_or(&0)), (counts.faults, counts.faults));
        let usage = tonight.usage;
        assert!(usage.run_ms + usage.crash_test_ms + usage.canary_ms + tonight.triage_ms <= tonight.job_ms);
        for example in tonight.groups.values().flat_map(|group| &group.examples) {
            assert!(self.kept.contains(&example.id), "{} has no files", example.id);
        }
        records
    }
}

/// Changes a result to that of a process which did not get to its end. The bugs that it had stay.
fn cut_short(result: &mut JobResult, stop: Option<Stop>) {
    let JobResult::Test { outcome, replays } = result else { return };
    replays.clear();
    if let Some(run) = &mut outcome.run {
        run.at_speed_1 = None;
    }
    outcome.failures.retain(|failure| failure.problem.is_bug());
    outcome.has_recurred = outcome.has_recurred.filter(|has_recurred| *has_recurred);
    match stop {
        _ if !outcome.failures.is_empty() => {}
        Some(Stop::Limit(reason)) => *outcome = broken_off(Problem::of(Cause::SetUp, reason)),
        _ => *outcome = Outcome { checked: outcome.checked.clone(), ..broken_off(interruption()) },
    }
}
