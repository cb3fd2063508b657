//! `problems.json`: the typed problems of a run. The `findings` of its summary are derived from them.

use ordeal_output::checks::{Checks, Conclusion};
use ordeal_output::exit::Cause;
use ordeal_output::problem::signature::{normalize, symptom_of, with_loss, without_values};
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_system::file::commands;
use serde::{Deserialize, Serialize};

use super::rundir::{read_json, write_json};
use super::workload::WorkloadRecord;
use super::{AnomalyRecord, Diagnosis, Effect, Finding, RunDir, RunResult, RunVerdict, StoreError, Summary};

const FILE: &str = "problems.json";
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    problems: Vec<Problem>,
}

impl RunResult {
    /// Concludes the run again, with other problems.
    pub fn set_problems(&mut self, problems: Vec<Problem>) -> Result<(), StoreError> {
        let checks = Checks::from(std::mem::take(&mut self.summary.checks));
        self.set_conclusion(checks.conclude(problems))
    }

    /// Sets the checks, the findings and the exit code, and stores the problems. Nothing else sets them.
    pub(crate) fn set_conclusion(&mut self, conclusion: Conclusion) -> Result<(), StoreError> {
        let Conclusion { checks, problems, exit } = conclusion;
        self.summary.checks = checks;
        self.summary.findings = problems.iter().map(Finding::of).collect();
        self.summary.exit = exit;
        self.problems.clone_from(&problems);
        if problems.is_empty() {
            return Ok(());
        }
        self.dir.write_problems(&problems)
    }
}

impl Finding {
    pub(super) fn of(problem: &Problem) -> Finding {
        Finding { code: problem.cause.code(), what: problem.text.clone() }
    }
}

impl RunDir {
    /// Stores the problems of a run, or those that it has had so far.
    pub fn write_problems(&self, problems: &[Problem]) -> Result<(), StoreError> {
        write_json(&self.path().join(FILE), &Stored { version: VERSION, problems: problems.to_vec() })
    }

    /// Reads the problems that a run without a verdict had when it was killed.
    pub fn read_problems_so_far(&self) -> Vec<Problem> {
        match read_json(&self.path().join(FILE)) {
            Ok(Stored { version: VERSION, problems }) => problems,
            _ => Vec::new(),
        }
    }
}

/// Returns the problems behind the findings of a summary. If the run has not `stored` them, or its summary was
/// edited, they are rebuilt as far as its fields allow.
pub(super) fn of_findings(
    summary: &Summary,
    stored: Vec<Problem>,
    diagnosis: Option<&Diagnosis>,
    workload: Option<&WorkloadRecord>,
) -> Vec<Problem> {
    if stored.iter().map(Finding::of).eq(summary.findings.iter().cloned()) {
        return stored;
    }
    let mut problems = Vec::new();
    for Finding { code, what } in &summary.findings {
        let problem = Problem::of(Cause::of_code(*code).unwrap_or(Cause::SetUp), what);
        let kind = if problem.is_bug() { ProblemKind::Other } else { problem.kind };
        problems.push(Problem { kind, name: kind.definition().name.to_owned(), ..problem });
    }
    problems.sort_by_key(|problem| problem.cause.rank());
    if let (RunVerdict::NotLinearizable, Some(first)) = (summary.verdict, problems.first_mut()) {
        let effect = diagnosis.and_then(|diagnosis| diagnosis.effect);
        *first = anomaly_problem(&first.text, summary.anomalies.first(), effect, workload);
    }
    problems
}

/// Creates the problem of a history that has failed its check, from its gravest anomaly.
pub(crate) fn anomaly_problem(
    text: &str,
    anomaly: Option<&AnomalyRecord>,
    effect: Option<Effect>,
    workload: Option<&WorkloadRecord>,
) -> Problem {
    let is_command = workload.is_some_and(|record| record.histories[0].workload == commands::WORKLOAD);
    let mut problem =
        Problem::new(if is_command { ProblemKind::Command } else { ProblemKind::Anomaly }, text);
    let Some(anomaly) = anomaly else { return problem };
    problem.name.clone_from(&anomaly.kind);
    problem.at_ns = Some(anomaly.at_ns);
    let symptom = if effect == Some(Effect::Lost) { with_loss(&anomaly.kind) } else { anomaly.kind.clone() };
    let problem = problem.with_symptom(&symptom);
    // A workload's own checker names no anomaly, so its reason is the symptom.
    let own = workload.and_then(|record| record.result.as_ref()?.own.as_ref());
    let reason = own.filter(|own| own.valid == Some(false)).map(|own| without_values(own.reason()));
    match reason.filter(|reason| !reason.is_empty()) {
        Some(reason) => problem.with_new_symptom(&reason),
        None => problem,
    }
}

/// Like [`anomaly_problem`], for a further history of a run that has failed already.
pub(crate) fn further_anomaly_problem(
    text: &str,
    anomaly: &AnomalyRecord,
    effect: Option<Effect>,
) -> Problem {
    let problem = anomaly_problem(text, Some(anomaly), effect, None);
    let symptom = symptom_of(&problem.signature).to_owned();
    problem.with_symptom(&normalize(&anomaly.kind).to_lowercase()).with_new_symptom(&symptom)
}
