//! The result of `ordeal check` for one file, as JSON and as text.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ordeal_base::units::millis;
use ordeal_history::check::Analysis;
use ordeal_history::check::isolation::IsolationReport;
use ordeal_history::display::{Notation, printable};
use ordeal_history::{Counts, Guarantees, Verdict};
use ordeal_output::checks::{Check, CheckResult, Checks};
use ordeal_output::exit::Cause;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_report::diagnosis;
use ordeal_report::text::availability_by_kind;
use ordeal_results::artifacts::fault_log::LoggedKinds;
use ordeal_results::artifacts::{
    AnomalyRecord, Availability, Diagnosis, RunDir, RunState, RunVerdict, Summary, named_diagnosis,
};
use ordeal_results::diagnosis::diagnose;
use ordeal_results::verdict::{Failing, MergedCheck, describe_guarantees, full_stop, run_verdict};
use serde::Serialize;

use super::origins::CitedOrigins;
use crate::cli::input::Subject;

/// The result for one file, and its line of `--json`.
#[derive(Serialize)]
pub(super) struct FileResult {
    version: u32,
    file: String,
    pub(super) verdict: RunVerdict,
    pub(super) exit: u8,
    checks: Vec<CheckResult>,
    /// The verdict and its reason in one line.
    sentence: String,
    #[serde(skip)]
    reason: String,
    /// How the columns and words of a table were read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    mapping: Vec<String>,
    counts: Counts,
    keys: usize,
    pub(super) anomalies: Vec<AnomalyRecord>,
    anomalies_count: usize,
    /// The effect on the data and, for a run, the faults and log lines of that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) diagnosis: Option<Diagnosis>,
    /// The counterexamples of a key-value history.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failing: Vec<Failing>,
    /// The weaker guarantees and the staleness of a key-value history.
    #[serde(skip_serializing_if = "Option::is_none")]
    promises: Option<Guarantees>,
    /// The counterexample of any other model, in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    core: Vec<String>,
    /// The number of anomalies of each kind that the consistency model allows.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    permitted: BTreeMap<&'static str, usize>,
    /// The ids of the operations of the counterexample, the culprit first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) counterexample: Vec<u64>,
    /// Where a file of another tool has the operations of the first counterexamples.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) origins: Option<CitedOrigins>,
    /// The anomalies in a history of transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) isolation: Option<IsolationReport>,
    /// Availability around each fault. Only runs have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) availability: Option<Availability>,
    #[serde(skip)]
    pub(super) fault_kinds: LoggedKinds,
    /// The availability requirements that were not met.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) late: Vec<String>,
    pub(super) warnings: Vec<String>,
    check_ms: u64,
    /// Whether the violations are of a model that does not require linearizability.
    #[serde(skip)]
    has_violations: bool,
    /// Whether the reason is that of a program which the flags name.
    #[serde(skip)]
    is_of_program: bool,
    #[serde(skip)]
    run: Option<RunDir>,
    /// That of the history, if there are `promises`.
    #[serde(skip)]
    notation: Notation,
}

impl FileResult {
    pub(super) fn of(subject: &Subject, analysis: Analysis) -> FileResult {
        let verdict = run_verdict(analysis.verdict, analysis.counts.known());
        let found = analysis.isolation.as_ref().map(|report| report.anomalies.len());
        FileResult {
            version: 1,
            file: subject.name.clone(),
            verdict,
            exit: Cause::Undecided.code(),
            checks: Vec::new(),
            sentence: String::new(),
            reason: if verdict == RunVerdict::NotJudged {
                "the history has no completed operations".to_owned()
            } else {
                analysis.reason().to_owned()
            },
            mapping: subject.pipeline.input.mapping().to_vec(),
            counts: analysis.counts,
            keys: analysis.keys,
            anomalies: Vec::new(),
            anomalies_count: found
                .unwrap_or(analysis.violations.len().max((verdict == RunVerdict::NotLinearizable).into())),
            diagnosis: None,
            is_of_program: subject.program.is_some(),
            run: subject.run.clone(),
            notation: Notation::default(),
            failing: Vec::new(),
            promises: None,
            core: analysis.explanation,
            permitted: analysis.permitted,
            counterexample: analysis.counterexample,
            origins: None,
            isolation: analysis.isolation,
            availability: None,
            fault_kinds: LoggedKinds::default(),
            late: Vec::new(),
            warnings: analysis.warnings,
            check_ms: analysis.elapsed_ms,
            has_violations: !analysis.violations.is_empty()
                || (subject.own.is_some() && verdict == RunVerdict::NotLinearizable),
        }
    }

    /// Returns the result of a check that exceeded a limit: the violation found so far, or else unknown.
    pub(super) fn cut_short(subject: &Subject, reason: &str, started: Instant) -> FileResult {
        let mut checked = FileResult::of(subject, Analysis::new(Verdict::Unknown, reason));
        if let Some(violation) = subject.pipeline.interim.violation() {
            checked.set_verdict(RunVerdict::NotLinearizable, &violation);
            checked
                .warnings
                .push(format!("{}: the result is incomplete: {reason}", printable(&subject.name)));
            checked.has_violations = true;
            checked.anomalies_count = 1;
            checked.anomalies.push(AnomalyRecord {
                kind: "violation".to_owned(),
                key: String::new(),
                sentence: checked.headline(),
                operations: Vec::new(),
                at_ns: 0,
            });
        } else {
            checked.set_verdict(RunVerdict::Unknown, reason);
        }
        let check_ms = millis(started.elapsed());
        FileResult { keys: 0, check_ms, ..checked }.concluded(Checks::default())
    }

    /// Returns the result of a check of linearizability key by key.
    pub(super) fn of_keys(subject: &Subject, merged: MergedCheck, warnings: Vec<String>) -> FileResult {
        let MergedCheck { analysis, anomalies, counts, impact, failing, guarantees, notation, .. } = merged;
        FileResult {
            anomalies_count: merged.anomalies_count,
            anomalies,
            diagnosis: impact.map(|impact| diagnose(&impact, counts, subject.run.as_ref())),
            failing,
            promises: Some(guarantees),
            notation,
            warnings,
            ..FileResult::of(subject, analysis)
        }
    }

    /// Overrules the verdict of the checker, and drops its report on isolation.
    pub(super) fn set_verdict(&mut self, verdict: RunVerdict, reason: &str) {
        self.verdict = verdict;
        reason.clone_into(&mut self.reason);
        self.isolation = None;
    }

    /// Adds the check of the history to `checks`, and sets the sentence and the exit code.
    pub(super) fn concluded(mut self, mut checks: Checks) -> FileResult {
        let reason = &self.reason;
        let mut problems = Vec::new();
        match self.verdict {
            RunVerdict::Valid => checks.hold(Check::History, self.counts.known(), reason),
            RunVerdict::Unknown | RunVerdict::NotJudged => checks.miss(Check::History, reason),
            RunVerdict::NotLinearizable => problems.push(Problem::new(ProblemKind::Anomaly, reason)),
            RunVerdict::Unsafe => problems.push(Problem::new(ProblemKind::Invariant, reason)),
        }
        problems.extend(self.late.iter().map(|late| Problem::new(ProblemKind::Availability, late)));
        let conclusion = checks.conclude(problems);
        if self.verdict == RunVerdict::Valid && conclusion.exit == Cause::Undecided.code() {
            self.set_verdict(RunVerdict::Unknown, &conclusion.problems[0].text);
        }
        FileResult { sentence: self.headline(), exit: conclusion.exit, checks: conclusion.checks, ..self }
    }

    /// The verdict and its sentence.
    pub(super) fn line(&self) -> String {
        let verdict = match (&self.isolation, self.verdict) {
            (Some(report), _) => report.verdict.to_string(),
            (None, _) if self.has_violations => "invalid".to_owned(),
            (None, verdict) => verdict.to_string(),
        };
        let mut sentence = full_stop(&self.reason);
        // The run's own result knows which words are Ordeal's, and so can name the nodes in them.
        if let Some(Ok(RunState::Judged(mut result))) = self.run.as_ref().map(RunDir::state)
            && (result.summary.sentence == sentence || self.has_first_anomaly_of(&result.summary))
        {
            result.summary.sentence = sentence;
            sentence = result.named().summary.sentence;
        }
        printable(&format!("{verdict}: {sentence}"))
    }

    /// Returns the anomalies, followed by the verdict.
    pub(super) fn text(&self, is_verbose: bool) -> String {
        // The first is the verdict's own.
        let mut kinds = BTreeSet::from_iter(self.anomalies.first().map(|first| &first.kind));
        let printed = self.anomalies.iter().filter(|anomaly| kinds.insert(&anomaly.kind) || is_verbose);
        let mut details = Vec::from_iter(printed.map(|anomaly| anomaly.sentence.clone()));
        if is_verbose && (1..self.anomalies_count).contains(&details.len()) {
            details.push(format!("… and {} more", self.anomalies_count - details.len()));
        }
        details.splice(..0, self.mapping.iter().cloned());
        if let Some(report) = &self.isolation {
            let text = report.details(is_verbose);
            details.extend(text.lines().filter(|line| !line.is_empty()).map(str::to_owned));
        }
        details.extend((!self.core.is_empty()).then(|| "counterexample:".to_owned()));
        details.extend(self.core.iter().map(|line| format!("  {line}")));
        details.extend(self.origins.as_ref().map(|origins| origins.line(self.counterexample.len())));
        details.extend(permitted(&self.permitted));
        if self.verdict == RunVerdict::NotLinearizable {
            details.extend(
                self.promises.iter().flat_map(|promises| describe_guarantees(promises, &self.notation)),
            );
        }
        let clock =
            self.run.as_ref().and_then(fast_speed).map(|speed| format!(" (real time, at speed {speed})"));
        let clock = clock.unwrap_or_default();
        if let Some(availability) = &self.availability {
            for line in availability_by_kind(availability, &self.fault_kinds) {
                details.push(format!("availability: {line}{clock}"));
            }
        }
        let names = self.run.as_ref().map(RunDir::names).unwrap_or_default();
        let diagnosed = self
            .diagnosis
            .iter()
            .flat_map(|it| diagnosis::rows(&named_diagnosis(&names, it), self.run.as_ref()));
        details.extend(diagnosed.map(|(label, value)| format!("{label:<12} {value}")));
        let details = details.iter().map(|line| format!("  {}\n", printable(line)));
        let late = self.late.iter().map(|late| format!("availability: {late}\n"));
        details.chain([self.line() + "\n"]).chain(late).collect()
    }

    fn headline(&self) -> String {
        match self.verdict {
            RunVerdict::NotLinearizable => format!("{}: {}", Verdict::Invalid, self.reason),
            verdict => format!("{verdict}: {}", self.reason),
        }
    }

    /// Whether the run blamed the same operations. An earlier release may have worded their faults differently.
    fn has_first_anomaly_of(&self, summary: &Summary) -> bool {
        !self.is_of_program
            && !self.counterexample.is_empty()
            && summary.anomalies.first().is_some_and(|first| first.operations == self.counterexample)
    }
}

/// Returns the line that counts the anomalies which the consistency model allows, if there are any.
pub(in crate::cli) fn permitted(counts: &BTreeMap<&str, usize>) -> Option<String> {
    let counts: Vec<String> = counts.iter().map(|(kind, count)| format!("{kind} ({count})")).collect();
    (!counts.is_empty()).then(|| format!("permitted: {}", counts.join(", ")))
}

/// Returns the speed of a run, unless it is 1.
pub(super) fn fast_speed(run: &RunDir) -> Option<u32> {
    Some(run.read_coverage()?.speed?.factor)
}
