//! `names.json`, and copies of a run's results that have the user's names in place of the numbers of nodes.
//!
//! The copies are only for printing. Stored sentences keep their numbers, because they are released fields and because
//! signatures are derived from them. Each function here knows which parts of its data Ordeal has written, and leaves the
//! words of the user's programs as they are.

use std::cmp::Reverse;

use super::rundir::{read_json, write_json};
use super::{
    Diagnosis, Event, FaultSpan, Incident, IncidentKind, LogLine, RunDir, RunResult, StoreError, spans,
};
use crate::plan::NodeNames;
use crate::problem::{Problem, ProblemKind};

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
            Some(reason) => names.around_reason(text, reason, &faults),
            None => names.in_own_text(text),
        };
        let first = self.problems.first().cloned();
        for problem in &mut self.problems {
            if let ProblemKind::Anomaly | ProblemKind::Command = problem.kind {
                (problem.message, problem.text) = (of_history(&problem.message), of_history(&problem.text));
            } else {
                *problem = names.problem(problem);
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
            *diagnosis = Diagnosis { sentence, ..names.diagnosis(diagnosis) };
        }
        self
    }
}

impl NodeNames {
    /// Returns a problem for printing. Its signature stays the same.
    pub fn problem(&self, problem: &Problem) -> Problem {
        let named = |text: &str| match problem.kind {
            // These have the user's own words.
            ProblemKind::Assertion | ProblemKind::Command | ProblemKind::FailedCheck | ProblemKind::Other => {
                text.to_owned()
            }
            // The cause of a crash may be a log line.
            ProblemKind::Crash => self.before_colon(text),
            _ => self.in_own_text(text),
        };
        Problem { message: named(&problem.message), text: named(&problem.text), ..problem.clone() }
    }

    /// Returns a diagnosis for printing.
    pub fn diagnosis(&self, diagnosis: &Diagnosis) -> Diagnosis {
        let mut named = diagnosis.clone();
        for observation in &mut named.observations {
            observation.text = self.before_colon(&observation.text);
        }
        named.incidents = diagnosis.incidents.iter().map(|incident| self.incident(incident)).collect();
        for stall in &mut named.stalls {
            stall.node = self.in_own_text(&stall.node);
        }
        for rare in &mut named.rare_lines {
            rare.line = self.log_line(rare.line.clone());
            rare.first_after = rare.first_after.as_deref().map(|fault| self.in_own_text(fault));
        }
        named
    }

    /// Returns an incident for printing.
    pub fn incident(&self, incident: &Incident) -> Incident {
        let text = match incident.kind {
            IncidentKind::Failure if incident.has_user_text() => self.before_colon(&incident.text),
            _ => self.in_own_text(&incident.text),
        };
        Incident { text, ..incident.clone() }
    }

    /// Returns a line with the name of its node. Its text is kept.
    pub fn log_line(&self, line: LogLine) -> LogLine {
        if self.is_empty() {
            return line;
        }
        LogLine { node: line.node.as_deref().map(|node| self.label_of(node).into()), ..line }
    }

    /// Returns the events for printing.
    pub fn events(&self, events: &[Event]) -> Vec<Event> {
        let mut named = events.to_vec();
        for event in &mut named {
            let texts = match event {
                Event::FaultBegan { name, evidence, .. } => {
                    evidence.iter_mut().map(|evidence| &mut evidence.proof).chain([name]).collect()
                }
                Event::FaultMissed { name, reason, .. } => vec![name, reason],
                Event::NotVerified { action, reason, .. } => vec![action, reason],
                _ => Vec::new(),
            };
            for text in texts {
                *text = self.in_own_text(text);
            }
        }
        named
    }

    /// Names the nodes in a text whose part after the first colon may be a program's.
    fn before_colon(&self, text: &str) -> String {
        let (own, rest) = text.split_at(text.find(':').unwrap_or(text.len()));
        self.in_own_text(own) + rest
    }

    /// Names the faults in a text that has the `reason` of a user's checker or command. Since the reason may have been
    /// shortened, nothing but the exact descriptions of the run's faults is replaced.
    fn around_reason(&self, text: &str, reason: &str, faults: &[FaultSpan]) -> String {
        let reason_end = text.find(reason).map_or(0, |start| start + reason.len());
        let (kept, mut rest) = text.split_at(reason_end);
        let mut named = kept.to_owned();
        loop {
            let found = faults.iter().filter(|fault| !fault.name.is_empty());
            let found = found.filter_map(|fault| Some((rest.find(&fault.name)?, Reverse(fault.name.len()))));
            let Some((start, Reverse(length))) = found.min() else { return named + rest };
            named += &rest[..start];
            named += &self.in_own_text(&rest[start..start + length]);
            rest = &rest[start + length..];
        }
    }
}
