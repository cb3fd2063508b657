//! Checks the jobs workload: compares the submissions in the history with the effects that the workers recorded.
//!
//! A job whose submission succeeded must keep the promise. One with an unknown outcome need not run, and one that was
//! refused must not. A job counts as missing only if the wait ended because nothing finished any more, and only if
//! the effects are complete.

mod explain;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ordeal_history::check::{Analysis, Violation};
use ordeal_history::display::{counted, printable};
use ordeal_history::{Counts, Verdict};
use ordeal_system::op::Completion;
use ordeal_workload::{Operation, Recording};

use self::explain::Explainer;
use crate::artifacts::jobs::{JobEffect, JobsRecord, WaitEnd};
use crate::artifacts::{FaultSpan, RunDir};
use crate::diagnosis::impact::Impact;
use crate::diagnosis::mentions::Subject;

pub const EFFECTS_HINT: &str = "a worker must append the id of each job and a newline, in one write, to the file that ORDEAL_EFFECTS names";

/// The names of the anomalies, which are also their signatures.
const STUCK: &str = "stuck queue";
const LOST: &str = "lost job";
const REPEATED: &str = "repeated job";
const REFUSED: &str = "refused job ran";
pub(super) const KINDS: [&str; 4] = [STUCK, LOST, REPEATED, REFUSED];

/// If so many of the last jobs never ran, the queue has stopped. Fewer may have been lost one by one.
const STUCK_JOBS_MIN: usize = 5;

/// The result of the check.
pub struct JobsCheck {
    pub analysis: Analysis,
    /// The time in which the first violation arose.
    window: Option<Window>,
}

/// The time in which something happened to a job, and the starts of the faults in it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Window {
    from_ns: u64,
    until_ns: u64,
    fault_starts_ns: Vec<u64>,
    job: u64,
}

/// A submission, and the times that its job ran.
struct Job<'a> {
    id: u64,
    submit: &'a Operation,
    runs: Vec<&'a JobEffect>,
}

/// The jobs with one anomaly, by their positions.
struct Finding {
    kind: &'static str,
    jobs: Vec<usize>,
}

/// Checks the jobs of a run that had the faults in `spans`.
pub fn check(dir: &RunDir, history: &Recording, spans: &[FaultSpan]) -> anyhow::Result<JobsCheck> {
    Ok(judge(&dir.read_jobs()?, &history.operations()?, &dir.read_effects()?, spans))
}

impl JobsCheck {
    /// Points a diagnosis at the time in which the job should have run, which its submission does not show.
    pub(super) fn locate(&self, impact: &mut Impact) {
        if let Some(window) = &self.window {
            impact.window_ns = (window.from_ns, window.until_ns);
            impact.fault_starts_ns.clone_from(&window.fault_starts_ns);
            impact.subject = Subject::new([], [window.job.to_string()], None);
        }
    }
}

impl Job<'_> {
    fn is_accepted(&self) -> bool {
        self.submit.completion.is_ok()
    }

    fn is_refused(&self) -> bool {
        matches!(self.submit.completion, Completion::Failed(_))
    }

    fn is_missing(&self) -> bool {
        self.is_accepted() && self.runs.is_empty()
    }
}

fn judge(
    record: &JobsRecord,
    operations: &[Operation],
    effects: &[JobEffect],
    spans: &[FaultSpan],
) -> JobsCheck {
    let mut runs = BTreeMap::<u64, Vec<&JobEffect>>::new();
    for effect in effects {
        runs.entry(effect.job).or_default().push(effect);
    }
    let mut jobs = Vec::new();
    for submit in operations {
        let Some(id) = submit.op.value.as_u64() else { continue };
        jobs.push(Job { id, submit, runs: runs.remove(&id).unwrap_or_default() });
    }
    let stray = runs.values().flatten().next();
    let stray =
        stray.map(|effect| format!("{} wrote {}, which is not the id of a job", effect.node, effect.job));

    let mut check = match record.flaw.clone().or(stray) {
        Some(flaw) => undecided(&printable(&format!("{flaw}; {EFFECTS_HINT}"))),
        None => decide(record, &jobs, spans),
    };
    let ok = jobs.iter().filter(|job| job.is_accepted()).count();
    let failed = jobs.iter().filter(|job| job.is_refused()).count();
    check.analysis.counts =
        Counts { operations: jobs.len(), ok, failed, unknown: jobs.len() - ok - failed, ..Counts::default() };
    check
}

/// Judges jobs whose effects can be trusted.
fn decide(record: &JobsRecord, jobs: &[Job<'_>], spans: &[FaultSpan]) -> JobsCheck {
    let promise = record.promise;
    let end = record.wait.map(|wait| wait.end);
    let select = |test: fn(&Job<'_>) -> bool| Vec::from_iter((0..jobs.len()).filter(|&at| test(&jobs[at])));
    let missing = select(|job| job.is_missing());
    let repeated = select(|job| job.runs.len() > 1);

    let mut findings = Vec::new();
    if !promise.allows_loss() && end == Some(WaitEnd::Idle) {
        let stuck_from = stuck_from(jobs, spans).unwrap_or(jobs.len());
        let (stuck, lost) = missing.iter().partition(|&&at| at >= stuck_from);
        findings.extend([Finding { kind: STUCK, jobs: stuck }, Finding { kind: LOST, jobs: lost }]);
    }
    if !promise.allows_repeats() {
        findings.push(Finding { kind: REPEATED, jobs: repeated.clone() });
    }
    findings.push(Finding { kind: REFUSED, jobs: select(|job| job.is_refused() && !job.runs.is_empty()) });
    findings.retain(|finding| !finding.jobs.is_empty());

    let accepted = select(|job| job.is_accepted()).len();
    let unfinished = format!("{} of {} had not run", missing.len(), counted(accepted, "accepted job"));
    let at_limit = "the wait reached its limit while jobs were still finishing";
    let advice = "lower --rate, or raise `wait_limit` in [jobs]";
    let mut check = if !findings.is_empty() {
        violated(&findings, &Explainer { record, jobs, spans })
    } else if jobs.iter().all(|job| job.runs.is_empty()) {
        undecided("no job ran")
    } else if missing.is_empty() || promise.allows_loss() {
        let ran = accepted - missing.len();
        let reason =
            format!("{ran} of {} ran, which keeps the promise {promise}", counted(accepted, "accepted job"));
        let mut analysis = Analysis::new(Verdict::Valid, &reason);
        if end == Some(WaitEnd::Limit) {
            analysis.warnings.push(format!("{at_limit}, so one may yet have run again; {advice}"));
        }
        if promise.allows_loss() && !spans.is_empty() {
            analysis.warnings.push(format!("loss was not tested: the promise {promise} allows it"));
        }
        JobsCheck { analysis, window: None }
    } else if end == Some(WaitEnd::Limit) {
        undecided(&format!("{at_limit}, and {unfinished}; {advice}"))
    } else {
        undecided(&format!("the run ended before the wait for its jobs did, and {unfinished}"))
    };
    if promise.allows_repeats() && !repeated.is_empty() {
        check.analysis.permitted.insert(REPEATED, repeated.len());
        check.analysis.permitted_culprits.insert(REPEATED, submissions(jobs, &repeated));
    }
    if promise.allows_loss() && end == Some(WaitEnd::Idle) && !missing.is_empty() {
        check.analysis.permitted.insert(LOST, missing.len());
        check.analysis.permitted_culprits.insert(LOST, submissions(jobs, &missing));
    }
    check
}

/// Returns the position from which no job ran, if that includes jobs that the healed cluster accepted.
fn stuck_from(jobs: &[Job<'_>], spans: &[FaultSpan]) -> Option<usize> {
    let from = jobs.iter().rposition(|job| !job.runs.is_empty())? + 1;
    let healed_ns =
        spans.iter().map(|span| span.undone_ns().unwrap_or(span.verified_ns())).max().unwrap_or(0);
    let waiting = Vec::from_iter(jobs[from..].iter().filter(|job| job.is_accepted()));
    (waiting.len() >= STUCK_JOBS_MIN && waiting.last()?.submit.invoked_ns >= healed_ns).then_some(from)
}

/// Returns the ids of the operations that submitted the jobs at these positions.
fn submissions(jobs: &[Job<'_>], positions: &[usize]) -> Vec<u64> {
    positions.iter().map(|&position| jobs[position].submit.id).collect()
}

fn violated(findings: &[Finding], explainer: &Explainer<'_>) -> JobsCheck {
    let mut analysis = Analysis::new(Verdict::Invalid, "");
    let mut window = None;
    for finding in findings {
        let explained = explainer.explain(finding);
        if window.is_none() {
            analysis.set_verdict(Verdict::Invalid, &format!("{}: {}", finding.kind, explained.sentence));
            analysis.counterexample.clone_from(&explained.operations);
            analysis.explanation = explained.lines;
            window = Some(explained.window);
        } else {
            analysis.explanation.push(format!("also {}: {}", finding.kind, explained.sentence));
        }
        let mut violation = Violation::new(finding.kind, explained.sentence, explained.operations);
        violation.count = finding.jobs.len();
        violation.culprits = submissions(explainer.jobs, &finding.jobs);
        analysis.violations.push(violation);
    }
    JobsCheck { analysis, window }
}

fn undecided(reason: &str) -> JobsCheck {
    JobsCheck { analysis: Analysis::new(Verdict::Unknown, reason), window: None }
}
