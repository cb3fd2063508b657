//! The checkers that apply rules and need no search: those of Maelstrom's workloads, and those of the sets, logs,
//! queues, counters, locks, watches and banks of docs/checking.md. Each reads its history once, in the order of
//! completion.
//!
//! An operation with an unknown outcome may take effect at any time after its invocation, or never. A failed one
//! never does. A rule only fires if no such choice explains the history.
//!
//! The checkers of Maelstrom's workloads also make checks that Maelstrom does not. [`Strictness`] decides whether
//! those fail a history.

mod append_log;
mod bank;
mod counter;
mod finals;
mod index;
mod keyed;
mod lock;
mod log;
mod log_cycles;
mod presence;
mod queue;
mod replies;
mod sequence;
mod set;
#[cfg(test)]
mod tests;
mod tied;
mod unanswered;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use rustc_hash::FxHashSet;
pub use set::SetStatistics;

use self::keyed::Keyed;
use self::unanswered::Unanswered;
use super::observed::nothing_kept;
use super::report::{Counts, Verdict};
use super::{Analysis, Budget, CheckError, Consistency, Interim, Pipeline};
use crate::display::{Excerpts, Notation, Status, counted, is_or_are};
use crate::formats::jepsen::keyless::Keyless;
use crate::formats::jepsen::line::{Function, Line};
use crate::formats::jepsen::operations::Op;
use crate::formats::{Form, FormatError, Input, Remarks};
use crate::history::History;
use crate::linear::Limits;
use crate::models::ModelKind;
use crate::operation::{Answer, Call, Claim, ClientId, Outcome};

/// How a check treats the anomalies that Maelstrom does not look for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Strictness {
    /// The model's usual rules.
    #[default]
    Standard,
    /// Maelstrom's rules decide the verdict, and so do lost and invented values. Other anomalies are warnings.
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
    /// The culprit of each of them. One operation may be that of several.
    pub culprits: Vec<u64>,
}

impl Violation {
    /// Returns a violation that occurred once. The culprit is the first of `operations`.
    #[must_use]
    pub fn new(kind: &'static str, sentence: String, operations: Vec<u64>) -> Violation {
        let culprits = Vec::from_iter(operations.first().copied());
        Violation { kind, sentence, operations, count: 1, culprits }
    }

    /// Counts another anomaly of its kind.
    pub fn repeat(&mut self, culprit: Option<u64>) {
        self.count += 1;
        self.culprits.extend(culprit);
    }
}

/// The longest search for anomalies that will only be warnings.
const WARNING_TIME_MAX: Duration = Duration::from_secs(2);
/// The characters of a value that a sentence shows.
const VALUE_CHARS: usize = 60;
const NO_FINAL_READ: &str = "no final read succeeded, so convergence was not checked";
/// The anomalies that a lost write causes. A log that has lost its end gives those offsets to other messages.
const LOSSES: [&str; 7] = [
    "lost element",
    "resurrected element",
    "lost add",
    "lost message",
    "conflicting offset",
    "skipped message",
    "reordered append",
];

/// Checks a history of one of the models in this module.
pub(super) fn check(pipeline: &Pipeline) -> Result<(Analysis, Remarks), CheckError> {
    let is_maelstrom = pipeline.model.is_maelstrom();
    if is_maelstrom && (pipeline.input.initial.is_some() || !pipeline.keys.is_empty()) {
        let message = "this model takes neither --initial nor --key\nhint: leave them out";
        return Err(CheckError::Options(message.to_owned()));
    }
    if pipeline.input.initial.is_some() {
        let message = format!("the model {} takes no --initial\nhint: leave it out", pipeline.model);
        return Err(CheckError::Options(message));
    }
    let limits = Limits { stop: pipeline.interim.stop_flag(), ..pipeline.budget.limits() };
    let Scanned { mut analysis, remarks, keys, has_ties } =
        pipeline.input.retrying(|input| scan(pipeline, input))?;
    pipeline.require_keys(keys.into_iter())?;
    if has_ties {
        analysis = tied::check(pipeline, analysis, remarks.caveats.instants, &limits)?;
    }
    Ok((analysis, remarks))
}

/// The result of the rules on the times of the file.
struct Scanned {
    analysis: Analysis,
    remarks: Remarks,
    /// All keys that occur, if some are selected.
    keys: BTreeSet<String>,
    has_ties: bool,
}

/// Reads the history once.
fn scan(pipeline: &Pipeline, input: &Input) -> Result<Scanned, FormatError> {
    // An earlier attempt may have misread the file.
    pipeline.interim.set(None);
    let mut application = Application::new(pipeline);
    let mut keys = BTreeSet::new();
    let mut detector = tied::TieDetector::default();
    // A put returns its revision. Only for transactions does the reader not take that for the value written.
    let remarks = input.scan(pipeline.model == ModelKind::Watch, |op, line| {
        if !pipeline.keys.is_empty() {
            keys.extend(op.key.as_ref().map(Form::to_value));
        }
        detector.add(op);
        application.add(op, line)
    })?;
    Ok(Scanned { analysis: application.finish(), remarks, keys, has_ties: detector.has_ties })
}

/// One application of a model's rules to a history.
struct Application<'a> {
    pipeline: &'a Pipeline,
    checker: Box<dyn Checker>,
    findings: Findings,
    counts: Counts,
    nodes: FxHashSet<Rc<str>>,
    unanswered: Unanswered,
    keyless: Keyless,
    /// Whether any read has found something in its object.
    has_read_content: bool,
}

impl<'a> Application<'a> {
    fn new(pipeline: &'a Pipeline) -> Self {
        let permits_losses = pipeline.consistency() == Some(Consistency::Convergent);
        Application {
            pipeline,
            checker: checker(pipeline),
            findings: Findings { permits_losses, interim: pipeline.interim.clone(), ..Findings::default() },
            counts: Counts::default(),
            nodes: FxHashSet::default(),
            unanswered: Unanswered::default(),
            keyless: Keyless::default(),
            has_read_content: false,
        }
    }

    /// Takes an operation when it completes. An error means that it does not fit the model.
    fn add(&mut self, op: &Op, line: &Line) -> Result<(), String> {
        let pipeline = self.pipeline;
        self.keyless.add(op);
        if !pipeline.keys.is_empty() && !op.key.as_ref().is_some_and(|key| pipeline.selects(&key.to_value()))
        {
            return Ok(());
        }
        self.counts.operations += 1;
        *match op.status {
            Status::Ok => &mut self.counts.ok,
            Status::Failed => &mut self.counts.failed,
            Status::Unknown => &mut self.counts.unknown,
        } += 1;
        let at = Witness::of(op, &mut self.nodes);
        self.has_read_content |= reads_content(op);
        if at.is_final {
            self.unanswered.add(op.key.as_ref(), &at, op.status == Status::Ok);
        }
        self.checker
            .add(op, line, at, &mut self.findings)
            .map_err(|detail| format!("{}: {detail}", pipeline.model))
    }

    fn finish(mut self) -> Analysis {
        let pipeline = self.pipeline;
        let mut conclusion = self.checker.finish(&mut self.findings);
        for read in self.unanswered.reads() {
            let sentence = || format!("the final read {read} never succeeded");
            if pipeline.model.is_maelstrom() {
                self.findings.strict("failed final read", &[read], sentence);
            } else {
                conclusion.warnings.push(sentence());
            }
        }
        let has_losses = LOSSES.iter().any(|kind| self.findings.permitted.contains_key(kind));
        let mut analysis = self.findings.into_analysis(conclusion, pipeline.strictness == Strictness::Strict);
        if has_losses && !self.has_read_content {
            analysis.mark_unknown(&nothing_kept("write"));
        }
        // Maelstrom's workloads do not divide a history by key.
        if !pipeline.model.is_maelstrom()
            && let Some(doubt) = self.keyless.doubt()
        {
            analysis.mark_unknown(&doubt);
        }
        Analysis { counts: self.counts, ..analysis }
    }
}

/// Turns errors into observations of the key, and returns whether there were any. To Maelstrom they only mean that
/// the operation did not happen.
///
/// `key-does-not-exist` is how a node shows that it has lost a key. `precondition-failed` counts only in a strict
/// check, because nodes also pass it on from a compare-and-set of their own.
pub(super) fn observe_errors(history: &mut History, strictness: Strictness) -> bool {
    let mut has_changed = false;
    for operation in &mut history.operations {
        let Some((_, outcome)) = &mut operation.returned else { continue };
        let Outcome::Failed(error) = outcome else { continue };
        let answer = match (&operation.call, error.as_str()) {
            (Call::Read, "key-does-not-exist") => Answer::Value(None),
            (Call::Cas { .. }, "key-does-not-exist") => Answer::CasFailedAbsent,
            (Call::Cas { .. }, "precondition-failed") if strictness == Strictness::Strict => {
                Answer::CasFailed(None)
            }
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

fn checker(pipeline: &Pipeline) -> Box<dyn Checker> {
    let promise = pipeline.consistency();
    match &pipeline.model {
        ModelKind::Echo => Box::new(replies::Echo),
        ModelKind::UniqueIds => Box::<replies::UniqueIds>::default(),
        ModelKind::GSet => Keyed::boxed(set::Sets::grow_only(), pipeline),
        ModelKind::PnCounter => Keyed::boxed(counter::Sums, pipeline),
        ModelKind::SetFull => Keyed::boxed(set::Sets::new(promise), pipeline),
        ModelKind::Log => Keyed::boxed(append_log::Logs::new(promise), pipeline),
        ModelKind::TotalQueue => Keyed::boxed(queue::Queues::new(promise), pipeline),
        ModelKind::CounterBounds => Keyed::boxed(counter::Bounds { promise }, pipeline),
        ModelKind::FencedLock => Keyed::boxed(lock::Locks, pipeline),
        ModelKind::Watch => Keyed::boxed(watch::Watches, pipeline),
        ModelKind::BankTotal { total, accounts } => {
            Keyed::boxed(bank::Banks::new(*total, accounts, promise, pipeline.negative_balances), pipeline)
        }
        _ => Box::<log::Logs>::default(),
    }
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
    notation: Notation,
    /// The number that it returned, or the size of the collection. Among reads, it suggests which is the freshest.
    extent: i64,
}

impl Witness {
    fn of(op: &Op, nodes: &mut FxHashSet<Rc<str>>) -> Witness {
        let shared = |name: &str| {
            nodes.get(name).cloned().unwrap_or_else(|| {
                let name = Rc::from(name);
                nodes.insert(Rc::clone(&name));
                name
            })
        };
        Witness {
            id: op.id,
            client: op.client,
            node: op.node().as_deref().map(shared),
            invoked_ns: op.invoked_ns.unwrap_or_default(),
            returned_ns: op.ok().and(op.returned_ns).unwrap_or(u64::MAX),
            is_final: op.final_mark == Some(true),
            notation: op.notation.clone(),
            extent: match &op.result {
                Form::Vector(parts) | Form::Set(parts) => i64::try_from(parts.len()).unwrap_or(i64::MAX),
                result => result.integer().unwrap_or(0),
            },
        }
    }

    /// Whether it succeeded before `other` began.
    fn precedes(&self, other: &Witness) -> bool {
        self.returned_ns < other.invoked_ns
    }

    fn has_succeeded(&self) -> bool {
        self.returned_ns != u64::MAX
    }

    /// Says why this write must stay. `proof` is the write itself, or a read that showed it.
    fn describe_proof(&self, proof: &Witness) -> String {
        match (proof.id == self.id, self.has_succeeded()) {
            (true, _) => "was acknowledged".to_owned(),
            (false, true) => format!("was read by {proof} and acknowledged"),
            (false, false) => format!("was never acknowledged, yet it was read by {proof}"),
        }
    }
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node.as_ref().map_or_else(String::new, |node| format!(" on {node}"));
        let client = self.notation.client(ClientId(self.client));
        write!(f, "#{} ({client}{node} at {})", self.id, self.notation.moment(self.invoked_ns))
    }
}

/// The anomalies found so far, with one example of each kind.
#[derive(Default)]
struct Findings {
    violations: Vec<Violation>,
    strict: Vec<Violation>,
    permitted: BTreeMap<&'static str, usize>,
    permitted_culprits: BTreeMap<&'static str, Vec<u64>>,
    /// Whether the promise allows the anomalies in [`LOSSES`].
    permits_losses: bool,
    /// The key of the object that is being checked, which sentences name.
    key: Option<Rc<str>>,
    interim: Interim,
}

impl Findings {
    /// Records an anomaly that fails the history, unless it is a loss that the promise allows.
    fn violation(&mut self, kind: &'static str, operations: &[&Witness], sentence: impl FnOnce() -> String) {
        if self.permits_losses && LOSSES.contains(&kind) {
            return self.permit_in(kind, operations[0]);
        }
        record(&mut self.violations, kind, operations, || {
            let sentence = on_key(self.key.as_deref(), sentence());
            self.interim.set(Some(format!("invalid: {kind}: {sentence}")));
            sentence
        });
    }

    /// Records an anomaly that Maelstrom does not look for.
    fn strict(&mut self, kind: &'static str, operations: &[&Witness], sentence: impl FnOnce() -> String) {
        record(&mut self.strict, kind, operations, || on_key(self.key.as_deref(), sentence()));
    }

    /// Counts an anomaly of one operation that the promise allows.
    fn permit_in(&mut self, kind: &'static str, culprit: &Witness) {
        self.permit(kind, 1);
        self.permitted_culprits.entry(kind).or_default().push(culprit.id);
    }

    /// Counts anomalies that the promise allows, and for which no single operation is to blame.
    fn permit(&mut self, kind: &'static str, count: usize) {
        if count > 0 {
            *self.permitted.entry(kind).or_default() += count;
        }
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
            analysis.set_verdict(Verdict::Invalid, &described(first));
            analysis.counterexample.clone_from(&first.operations);
            analysis.explanation = self.violations.iter().map(described).collect();
        }
        let Findings { violations, permitted, permitted_culprits, .. } = self;
        Analysis { violations, permitted, permitted_culprits, ..analysis }
    }
}

fn on_key(key: Option<&str>, sentence: String) -> String {
    match key {
        Some(key) => format!("on {key}, {sentence}"),
        None => sentence,
    }
}

fn record(
    violations: &mut Vec<Violation>,
    kind: &'static str,
    operations: &[&Witness],
    sentence: impl FnOnce() -> String,
) {
    if let Some(known) = violations.iter_mut().find(|violation| violation.kind == kind) {
        return known.repeat(operations.first().map(|culprit| culprit.id));
    }
    let mut operations: Vec<u64> = operations.iter().map(|operation| operation.id).collect();
    let mut cited = BTreeSet::new();
    operations.retain(|id| cited.insert(*id));
    violations.push(Violation::new(kind, sentence(), operations));
}

/// Returns whether an operation has read an object, and found it other than empty or zero.
fn reads_content(op: &Op) -> bool {
    let Some(result) = op.ok() else { return false };
    match (op.function, function(op)) {
        (Function::Dequeue, _) => !result.is_nil(),
        (Function::Read | Function::Drain, _) | (_, "list") => match elements(result) {
            Ok(elements) => !elements.is_empty(),
            Err(_) => result.integer() != Some(0),
        },
        _ => false,
    }
}

fn function(op: &Op) -> &str {
    op.f.name().unwrap_or_default()
}

fn unexpected(op: &Op, expected: &str) -> String {
    format!("unknown operation {}, expected {expected}", op.f)
}

fn brief(value: impl fmt::Display) -> String {
    let [text] = briefs([value]);
    text
}

/// Shortens the values that one sentence compares, around their difference.
fn briefs<const N: usize>(values: [impl fmt::Display; N]) -> [String; N] {
    let texts = values.map(|value| value.to_string());
    let excerpts = Excerpts::new(texts.iter().map(String::as_str), "", VALUE_CHARS);
    texts.each_ref().map(|text| excerpts.cut(text))
}

fn integer(form: &Form) -> Result<i64, String> {
    form.integer().ok_or_else(|| format!("{} is not an integer", brief(form)))
}

/// Returns the elements of a collection. `nil` is empty.
fn elements(form: &Form) -> Result<&[Form], String> {
    match form {
        Form::Nil => Ok(&[]),
        Form::Vector(parts) | Form::Set(parts) => Ok(parts),
        Form::Tagged(_, form) => elements(form),
        _ => Err(format!("a read returned {}, expected a list", brief(form))),
    }
}

fn no_final_read() -> Analysis {
    Analysis::new(Verdict::Unknown, NO_FINAL_READ)
}
