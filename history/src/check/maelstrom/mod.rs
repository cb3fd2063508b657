//! The checkers of Maelstrom's workloads that need no search: echo, unique ids, eventually consistent sets and
//! counters, and logs. Each reads its history once, in the order of completion.
//!
//! A checker also makes checks that Maelstrom does not. [`Strictness`] decides whether they fail a history.

mod counter;
mod log;
mod replies;
mod set;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

pub use set::SetStatistics;

use super::report::{Counts, Verdict};
use super::{Analysis, Budget, CheckError, Pipeline};
use crate::display::{Status, moment, shortened};
use crate::formats::jepsen::line::Line;
use crate::formats::jepsen::operations::Op;
use crate::formats::{Form, Remarks};
use crate::history::History;
use crate::models::ModelKind;
use crate::operation::{Answer, Call, Claim, Outcome};

/// How a check treats the anomalies that Maelstrom does not look for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Strictness {
    /// The model's usual rules.
    #[default]
    Standard,
    /// Only Maelstrom's rules decide the verdict. Other anomalies are warnings.
    Maelstrom,
    /// Every anomaly is a violation.
    Strict,
}

/// The first example of one kind of anomaly.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// Its name, such as `lost element`.
    pub kind: &'static str,
    /// A one-line description.
    pub sentence: String,
    /// The operations that show it, the culprit first.
    pub operations: Vec<u64>,
    /// The number of anomalies of this kind.
    pub count: usize,
}

/// The longest search for anomalies that will only be warnings.
const WARNING_TIME_MAX: Duration = Duration::from_secs(2);
/// The characters of a value that a sentence shows.
const VALUE_CHARS: usize = 60;

/// Checks a history of one of the models in this module.
pub(super) fn check(pipeline: &Pipeline) -> Result<(Analysis, Remarks), CheckError> {
    if pipeline.input.initial.is_some() || !pipeline.keys.is_empty() {
        let message = "this model takes neither --initial nor --key\nhint: leave them out";
        return Err(CheckError::Options(message.to_owned()));
    }
    let mut checker: Box<dyn Checker> = match pipeline.model {
        ModelKind::Echo => Box::new(replies::Echo),
        ModelKind::UniqueIds => Box::<replies::UniqueIds>::default(),
        ModelKind::GSet => Box::<set::Set>::default(),
        ModelKind::PnCounter => Box::<counter::Counter>::default(),
        _ => Box::<log::Logs>::default(),
    };
    let (mut findings, mut counts) = (Findings::default(), Counts::default());
    // For each node, a final read that failed, or `None` once one has succeeded.
    let mut unread: BTreeMap<Option<Rc<str>>, Option<Witness>> = BTreeMap::new();
    let remarks = pipeline.input.scan(false, |op, line| {
        counts.operations += 1;
        *match op.status {
            Status::Ok => &mut counts.ok,
            Status::Failed => &mut counts.failed,
            Status::Unknown => &mut counts.unknown,
        } += 1;
        let at = Witness::of(op, line);
        if at.is_final {
            let failure = unread.entry(at.node.clone()).or_insert_with(|| Some(at.clone()));
            failure.take_if(|_| op.status == Status::Ok);
        }
        checker.add(op, line, at, &mut findings).map_err(|detail| format!("{}: {detail}", pipeline.model))
    })?;
    let conclusion = checker.finish(&mut findings);
    for read in unread.values().flatten() {
        findings.strict("failed final read", &[read], || format!("the final read {read} never succeeded"));
    }
    let analysis = findings.into_analysis(conclusion, pipeline.strictness == Strictness::Strict);
    Ok((Analysis { counts, ..analysis }, remarks))
}

/// Turns the errors `key-does-not-exist` and `precondition-failed` into observations of the key, and returns
/// whether there were any. To Maelstrom they only mean that the operation did not happen.
pub(super) fn observe_errors(history: &mut History) -> bool {
    let mut has_changed = false;
    for operation in &mut history.operations {
        let Some((_, outcome)) = &mut operation.returned else { continue };
        let Outcome::Failed(error) = outcome else { continue };
        let answer = match (&operation.call, error.as_str()) {
            (Call::Read, "key-does-not-exist") => Answer::Value(None),
            (Call::Cas { .. }, "key-does-not-exist") => Answer::CasFailedAbsent,
            (Call::Cas { .. }, "precondition-failed") => Answer::CasFailed(None),
            _ => continue,
        };
        (*outcome, has_changed) = (Outcome::Ok(answer, Claim::default()), true);
    }
    has_changed
}

/// Returns the budget of a search for anomalies that will only be warnings.
pub(super) fn warning_budget(budget: &Budget) -> Budget {
    Budget { time: budget.time.min(WARNING_TIME_MAX), ..*budget }
}

/// Returns the warning about an anomaly that only a strict check rejects.
pub(super) fn warning(kind: &str, sentence: &str) -> String {
    format!("--strict would fail: {kind}: {sentence}")
}

trait Checker {
    /// Takes an operation when it completes. An error means that it does not fit the model.
    fn add(&mut self, op: &Op, line: &Line, at: Witness, findings: &mut Findings) -> Result<(), String>;

    /// Makes the checks that need the whole history, and returns the result if none has failed.
    fn finish(&mut self, findings: &mut Findings) -> Analysis;
}

/// An operation as a counterexample cites it.
#[derive(Debug, Clone)]
struct Witness {
    id: u64,
    client: u32,
    node: Option<Rc<str>>,
    invoked_ns: u64,
    /// `u64::MAX` unless it succeeded.
    returned_ns: u64,
    /// Whether it ran after all faults had ended and the system had had time to converge.
    is_final: bool,
}

impl Witness {
    fn of(op: &Op, line: &Line) -> Witness {
        Witness {
            id: op.id,
            client: op.client,
            node: line.other("node").and_then(Form::name).map(Rc::from),
            invoked_ns: op.invoked_ns.unwrap_or_default(),
            returned_ns: op.ok().and(op.returned_ns).unwrap_or(u64::MAX),
            is_final: line.other("final?") == Some(&Form::Bool(true)),
        }
    }
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node.as_ref().map_or_else(String::new, |node| format!(" on {node}"));
        write!(f, "#{} (c{}{node} at {})", self.id, self.client, moment(self.invoked_ns))
    }
}

/// The anomalies found so far, with one example of each kind.
#[derive(Default)]
struct Findings {
    violations: Vec<Violation>,
    strict: Vec<Violation>,
}

impl Findings {
    /// Records an anomaly that Maelstrom rejects.
    fn violation(&mut self, kind: &'static str, operations: &[&Witness], sentence: impl FnOnce() -> String) {
        record(&mut self.violations, kind, operations, sentence);
    }

    /// Records an anomaly that Maelstrom does not look for.
    fn strict(&mut self, kind: &'static str, operations: &[&Witness], sentence: impl FnOnce() -> String) {
        record(&mut self.strict, kind, operations, sentence);
    }

    fn into_analysis(mut self, mut analysis: Analysis, is_strict: bool) -> Analysis {
        for violation in self.violations.iter_mut().chain(&mut self.strict).filter(|it| it.count > 1) {
            violation.sentence += &format!(" (and {} more)", violation.count - 1);
        }
        if is_strict {
            self.violations.append(&mut self.strict);
        }
        analysis.warnings.extend(self.strict.iter().map(|it| warning(it.kind, &it.sentence)));
        let described = |violation: &Violation| format!("{}: {}", violation.kind, violation.sentence);
        if let Some(first) = self.violations.first() {
            analysis.verdict = Verdict::Invalid;
            analysis.sentence = format!("{}: {}", analysis.verdict, described(first));
            analysis.counterexample.clone_from(&first.operations);
            analysis.explanation = self.violations.iter().map(described).collect();
        }
        Analysis { violations: self.violations, ..analysis }
    }
}

fn record(
    violations: &mut Vec<Violation>,
    kind: &'static str,
    operations: &[&Witness],
    sentence: impl FnOnce() -> String,
) {
    if let Some(known) = violations.iter_mut().find(|violation| violation.kind == kind) {
        known.count += 1;
        return;
    }
    let mut operations: Vec<u64> = operations.iter().map(|operation| operation.id).collect();
    operations.dedup();
    violations.push(Violation { kind, sentence: sentence(), operations, count: 1 });
}

fn function(op: &Op) -> &str {
    op.f.name().unwrap_or_default()
}

fn unexpected(op: &Op, expected: &str) -> String {
    format!("unknown operation {}, expected {expected}", op.f)
}

fn brief(value: impl fmt::Display) -> String {
    shortened(&value.to_string(), VALUE_CHARS)
}

fn no_final_read() -> Analysis {
    Analysis::new(Verdict::Unknown, "no final read succeeded, so convergence was not checked")
}
