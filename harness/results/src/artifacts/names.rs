//! `names.json`, and copies of a run's results that have the user's names in place of the numbers of nodes.
//!
//! The copies are only for printing. Stored sentences keep their numbers, because they are released fields and because
//! signatures are derived from them. Each function here knows which parts of its data Ordeal has written, and leaves the
//! words of the user's programs as they are.

use std::cmp::Reverse;

use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::NodeNames;

use super::rundir::{read_json, write_json};
use super::{
    Diagnosis, Event, FaultSpan, Incident, IncidentKind, LogLine, RunDir, RunResult, StoreError, spans,
};

const FILE: &str = "names.json";

impl RunDir {
    /// Reads the names of the nodes. Runs of earlier releases have them only in their coverage.
    #[must_use]
    pub fn names(&self) -> NodeNames {
        read_json(&self.path().join(FILE))
            .unwrap_or_else(|_| NodeNames::of_roles(&self.read_coverage().unwrap_or_default().roles))
    }

    pub fn write_names(&self, names: &NodeNames) -> Result<(), StoreError> {
        if names.is_empty() { Ok(()) } else { write_json(&self.path().join(FILE), names) }
    }
}

impl RunResult {
    /// Returns the result for printing.
    #[must_use]
    pub fn named(mut self) -> RunResult {
        let names = self.dir.names();
        if names.is_empty() {
            return self;
        }
        let faults = spans(&self.dir.read_events().unwrap_or_default());
        let own = self.workload.as_ref().and_then(|record| record.result.as_ref()?.own.as_ref());
        let reason = own.map(|own| own.reason().to_owned());
        let of_history = |text: &str| match &reason {
            Some(reason) => around_reason(&names, text, reason, &faults),
            None => names.in_own_text(text),
        };
        let first = self.problems.first().cloned();
        for problem in &mut self.problems {
            if let ProblemKind::Anomaly | ProblemKind::Command = problem.kind {
                (problem.message, problem.text) = (of_history(&problem.message), of_history(&problem.text));
            } else {
                *problem = named_problem(&names, problem);
            }
        }
        let summary = &mut self.summary;
        summary.sentence = match (first, summary.verdict) {
            // The sentence then repeats the first problem, which may end with a program's output.
            (Some(first), super::RunVerdict::Unsafe | super::RunVerdict::NotJudged) => {
                summary.sentence.replacen(&first.message, &self.problems[0].message, 1)
            }
            _ => of_history(&summary.sentence),
        };
        for check in &mut summary.checks {
            check.detail = of_history(&check.detail);
        }
        for anomaly in &mut summary.anomalies {
            anomaly.sentence = of_history(&anomaly.sentence);
        }
        for warning in &mut summary.warnings {
            // The error that a warning quotes is a program's.
            *warning = match self.warning_details.iter_mut().find(|detail| detail.sentence() == *warning) {
                Some(detail) => {
                    detail.message = names.in_own_text(&detail.message);
                    detail.sentence()
                }
                None => of_history(warning),
            };
        }
        if let Some(coverage) = &mut self.coverage {
            for weakness in &mut coverage.weak {
                weakness.reason = names.in_own_text(&weakness.reason);
            }
            for episode in &mut coverage.episodes {
                for text in episode.evidence.iter_mut().chain(&mut episode.missing) {
                    *text = names.in_own_text(text);
                }
            }
        }
        if let Some(diagnosis) = &mut self.diagnosis {
            let sentence = of_history(&diagnosis.sentence);
            *diagnosis = Diagnosis { sentence, ..named_diagnosis(&names, diagnosis) };
        }
        self
    }
}

/// Returns a problem for printing. Its signature stays the same.
pub fn named_problem(names: &NodeNames, problem: &Problem) -> Problem {
    let named = |text: &str| match problem.kind {
        // These have the user's own words.
        ProblemKind::Assertion | ProblemKind::Command | ProblemKind::FailedCheck | ProblemKind::Other => {
            text.to_owned()
        }
        // The cause of a crash may be a log line.
        ProblemKind::Crash => before_colon(names, text),
        _ => names.in_own_text(text),
    };
    Problem { message: named(&problem.message), text: named(&problem.text), ..problem.clone() }
}

/// Returns a diagnosis for printing.
pub fn named_diagnosis(names: &NodeNames, diagnosis: &Diagnosis) -> Diagnosis {
    let mut named = diagnosis.clone();
    for observation in &mut named.observations {
        observation.text = before_colon(names, &observation.text);
    }
    named.incidents = diagnosis.incidents.iter().map(|incident| named_incident(names, incident)).collect();
    for loss in &mut named.unsynced {
        loss.node = names.label_of(&loss.node);
    }
    for stall in &mut named.stalls {
        stall.node = names.in_own_text(&stall.node);
    }
    for rare in &mut named.rare_lines {
        rare.line = named_log_line(names, rare.line.clone());
        rare.first_after = rare.first_after.as_deref().map(|fault| names.in_own_text(fault));
    }
    named
}

/// Returns an incident for printing.
pub fn named_incident(names: &NodeNames, incident: &Incident) -> Incident {
    let text = match incident.kind {
        IncidentKind::Failure if incident.has_user_text() => before_colon(names, &incident.text),
        _ => names.in_own_text(&incident.text),
    };
    Incident { text, ..incident.clone() }
}

/// Returns a line with the name of its node. Its text is kept.
pub(crate) fn named_log_line(names: &NodeNames, line: LogLine) -> LogLine {
    if names.is_empty() {
        return line;
    }
    LogLine { node: line.node.as_deref().map(|node| names.label_of(node).into()), ..line }
}

/// Returns the events for printing.
pub fn named_events(names: &NodeNames, events: &[Event]) -> Vec<Event> {
    let mut named = events.to_vec();
    for event in &mut named {
        let texts = match event {
            Event::FaultBegan { name, evidence, .. } => {
                evidence.iter_mut().map(|evidence| &mut evidence.proof).chain([name]).collect()
            }
            Event::FaultMissed { name, reason, .. } => vec![name, reason],
            Event::NotVerified { action, reason, .. } => vec![action, reason],
            Event::NotRecovered { reason, .. } => vec![reason],
            _ => Vec::new(),
        };
        for text in texts {
            *text = names.in_own_text(text);
        }
    }
    named
}

/// Names the nodes in a text whose part after the first colon may be a program's.
fn before_colon(names: &NodeNames, text: &str) -> String {
    let (own, rest) = text.split_at(text.find(':').unwrap_or(text.len()));
    names.in_own_text(own) + rest
}

/// Names the faults in a text that has the `reason` of a user's checker or command. Since the reason may have been
/// shortened, nothing but the exact descriptions of the run's faults is replaced.
fn around_reason(names: &NodeNames, text: &str, reason: &str, faults: &[FaultSpan]) -> String {
    let reason_end = text.find(reason).map_or(0, |start| start + reason.len());
    let (kept, mut rest) = text.split_at(reason_end);
    let mut named = kept.to_owned();
    loop {
        let found = faults.iter().filter(|fault| !fault.name.is_empty());
        let found = found.filter_map(|fault| Some((rest.find(&fault.name)?, Reverse(fault.name.len()))));
        let Some((start, Reverse(length))) = found.min() else { return named + rest };
        named += &rest[..start];
        named += &names.in_own_text(&rest[start..start + length]);
        rest = &rest[start + length..];
    }
}
