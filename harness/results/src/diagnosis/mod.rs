//! Assembles the diagnosis of a failure: its kinds, its effect on the data, and what was unusual at the time.

pub(crate) mod fault_context;
pub mod impact;
pub(crate) mod interval;
mod log_clues;
pub mod log_contrast;
pub mod log_templates;
pub(crate) mod mentions;
mod node_failure;
pub(crate) mod object_trace;
mod surroundings;
mod trace;
mod unsynced;

use ordeal_base::mask;
use ordeal_history::{Budget, History};
use ordeal_output::exit::Cause;
use ordeal_output::problem::ProblemKind;

use self::impact::Impact;
use self::mentions::Subject;
use self::surroundings::Surroundings;
use crate::artifacts::{
    DIAGNOSIS_VERSION, Diagnosis, Effect, Event, Incident, IncidentKind, RunDir, RunResult, RunVerdict, spans,
};
use crate::verdict::check::{DIVERGENT, LOST_WRITE, STALE_READ, is_stale};
use crate::verdict::histories;
use crate::verdict::kind_counts::{KindCounts, tally};
use crate::verdict::workload::{RunCheck, check_run};

/// The window of a failure that no operation shows.
const BEFORE_FAILURE_NS: u64 = 5_000_000_000;

impl RunResult {
    /// Gives a run with a violation or a crash its diagnosis, even if it has stored none. Other runs have none.
    #[must_use]
    pub fn diagnosed(mut self) -> RunResult {
        if !self.is_bug() {
            self.diagnosis = None;
        } else if self.diagnosis.is_none()
            && let Ok(events) = self.dir.read_events()
        {
            // A run may have been stored without its history.
            let check = check_run(&self.dir, &spans(&events), &Budget::default(), false, &|_| {}).ok();
            self.diagnosis = of_run(&self, check.as_ref());
        }
        self
    }
}

/// Diagnoses the anomalies of a history. With its `run`, that includes the faults and the logs.
#[must_use]
pub fn diagnose(impact: &Impact, counts: KindCounts, run: Option<&RunDir>) -> Diagnosis {
    let mut diagnosis = of_impact(impact, counts);
    if let Some(run) = run {
        diagnosis.suspects_ns.clone_from(&impact.fault_starts_ns);
        add_context(&mut diagnosis, run, &impact.subject);
    }
    diagnosis
}

/// Diagnoses each anomaly of a run after the first, which has the run's own diagnosis. `history` has their operations.
#[must_use]
pub fn of_further_anomalies(result: &RunResult, history: &History) -> Vec<Diagnosis> {
    let Some(records @ [_, ..]) = result.summary.anomalies.get(1..) else { return Vec::new() };
    let dir = &result.dir;
    let faults = spans(&dir.read_events().unwrap_or_default());
    let final_from_ns = histories::final_from_ns(dir);
    let surroundings = Surroundings::read(dir);
    let mut diagnoses = Vec::new();
    let mut subjects = Vec::new();
    for record in records {
        let impact = Impact::of_further(record, history, &faults, final_from_ns);
        let mut diagnosis = of_impact(&impact, KindCounts::new());
        diagnosis.suspects_ns = impact.fault_starts_ns;
        surroundings.add_to(&mut diagnosis);
        diagnoses.push(diagnosis);
        subjects.push(impact.subject);
    }
    let clues = log_clues::choose_for_each(&diagnoses, &subjects, dir);
    for (diagnosis, lines) in diagnoses.iter_mut().zip(clues) {
        diagnosis.rare_lines = lines;
    }
    diagnoses
}

/// Returns the part of a diagnosis that the history shows.
fn of_impact(impact: &Impact, mut counts: KindCounts) -> Diagnosis {
    for violation in impact.counted_violations() {
        counts.entry(violation.kind.to_owned()).or_insert(violation.count);
    }
    let effect = effect(impact);
    let lead = match effect {
        Some(Effect::Lost) => LOST_WRITE,
        Some(Effect::Divergent) => DIVERGENT,
        _ => &impact.lead.kind,
    };
    let others = counts.keys().map(String::as_str).chain(impact.lasting.iter().map(|it| it.kind));
    let mut diagnosis = Diagnosis {
        version: DIAGNOSIS_VERSION,
        effect,
        sentence: impact.sentence.clone(),
        observations: impact.observations.clone(),
        ..Diagnosis::default()
    };
    std::iter::once(lead).chain(others).for_each(|kind| add_kind(&mut diagnosis, kind));
    (diagnosis.counts, (diagnosis.from_ns, diagnosis.until_ns)) = (counts, impact.window_ns);
    diagnosis
}

pub(crate) fn effect(impact: &Impact) -> Option<Effect> {
    impact.effect.or_else(|| effect_of(&impact.lead.kind).filter(|_| impact.observations.is_empty()))
}

pub(crate) fn of_run(result: &RunResult, check: Option<&RunCheck>) -> Option<Diagnosis> {
    let RunResult { dir, summary, problems, .. } = result;
    if !result.is_bug() {
        return None;
    }
    let incidents = dir.incidents();
    let failure_ns = incidents.iter().find(|it| it.kind == IncidentKind::Failure).map(|it| it.at_ns);
    let examined = check.and_then(|check| Some((check.impact.clone()?, check.counts.clone())));
    let stored = || {
        let impact = Impact::of_record(summary.anomalies.first()?, &Default::default(), &[]);
        Some((impact, tally(summary.anomalies.iter().map(|anomaly| (&*anomaly.kind, 1)))))
    };
    let mut diagnosis = match examined.or_else(stored) {
        Some((impact, counts)) => diagnose(&impact, counts, Some(dir)),
        None => {
            // A broken invariant ends the faults.
            let is_fault = |it: &&Incident| matches!(it.kind, IncidentKind::Healing | IncidentKind::Restart);
            let healed_ns = incidents.iter().rfind(is_fault).or(incidents.last()).map_or(0, |it| it.at_ns);
            let stuck = problems.iter().find(|problem| problem.kind == ProblemKind::NotRecovered);
            let until_ns =
                failure_ns.unwrap_or(healed_ns.max(stuck.and_then(|stuck| stuck.at_ns).unwrap_or(0)));
            let began_ns = failure_ns.map_or(healed_ns, |failure_ns| began_ns(dir, failure_ns));
            let from_ns = began_ns.saturating_sub(BEFORE_FAILURE_NS);
            let mut diagnosis =
                Diagnosis { version: DIAGNOSIS_VERSION, from_ns, until_ns, ..Diagnosis::default() };
            let operations = check.map_or(&[][..], |check| &check.history.operations);
            let faults = spans(&dir.read_events().unwrap_or_default());
            diagnosis.suspects_ns = node_failure::suspects_ns(result, &diagnosis, operations, &faults);
            add_context(&mut diagnosis, dir, &Subject::of_problems(problems, dir));
            diagnosis
        }
    };
    // The first problem of a run with an anomaly is that anomaly.
    for problem in problems.iter().skip((summary.verdict == RunVerdict::NotLinearizable).into()) {
        if problem.cause == Cause::NotLinearizable {
            add_kind(&mut diagnosis, &mask::template(&problem.message));
        } else if problem.cause == Cause::Cluster {
            add_kind(&mut diagnosis, if failure_ns.is_some() { "node failure" } else { "cluster failure" });
        }
    }
    Some(diagnosis)
}

/// Returns the effect that the name of an anomaly states.
pub(crate) fn effect_of(kind: &str) -> Option<Effect> {
    match kind {
        LOST_WRITE | "lost element" | "lost message" | "lost add" | "lost transfer" | "lost-write" => {
            Some(Effect::Lost)
        }
        DIVERGENT | "divergent final reads" => Some(Effect::Divergent),
        _ => None,
    }
}

/// Returns when the failure began that was established at `failure_ns`. To show that a node is stuck takes a long wait.
fn began_ns(dir: &RunDir, failure_ns: u64) -> u64 {
    for event in dir.read_events().unwrap_or_default() {
        if let Event::NotRecovered { at_ns, since_ns, .. } = event
            && at_ns == failure_ns
        {
            return since_ns;
        }
    }
    failure_ns
}

fn add_kind(diagnosis: &mut Diagnosis, kind: &str) {
    // Which of the two a stale replica shows first is chance.
    let kind = if is_stale(kind) { STALE_READ } else { kind };
    if diagnosis.kinds.iter().all(|existing| existing != kind) {
        diagnosis.kinds.push(kind.to_owned());
    }
}

/// Adds the incidents and the log lines of the window.
fn add_context(diagnosis: &mut Diagnosis, dir: &RunDir, subject: &Subject) {
    Surroundings::read(dir).add_to(diagnosis);
    diagnosis.rare_lines = log_clues::choose(diagnosis, dir, subject, None);
}
