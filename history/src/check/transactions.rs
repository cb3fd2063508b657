//! Streams the transactions of a file into the dependency-graph checker. No parsed form outlives its
//! transaction.

use super::isolation::{self, Atom, Header, InputError, Transactions};
use super::observed::{self, NOTHING_OBSERVED};
use super::{Analysis, CheckError, Pipeline, Strictness, rules};
use crate::display::{Status, counted};
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::operations::Op;
use crate::formats::jepsen::txn::{MicroOp, key_name, micro_ops};
use crate::formats::{Caveats, Form, Format, Imported, Remarks};
use crate::models::{ModelKind, TxnOp};
use crate::{Call, ClientId, History, Verdict};

/// Returns the result, the remarks on the file, and the candidates for an initial value.
pub(super) fn check(pipeline: &Pipeline) -> Result<(Analysis, Remarks, Vec<String>), CheckError> {
    let started = std::time::Instant::now();
    let is_own = matches!(pipeline.input.detected_format()?, Format::Ordeal | Format::Binary);
    if is_own && pipeline.model != ModelKind::Txn && pipeline.input.initial.is_none() {
        let (Imported { loaded, faults, .. }, caveats) = pipeline.input.load()?;
        let txns = of_history(&loaded.history, &caveats, pipeline)?;
        let analysis = analyze(&txns, observed::in_history(&loaded.history), &pipeline.after(started))?;
        return Ok((analysis, Remarks { faults, warnings: loaded.warnings, caveats }, Vec::new()));
    }
    let initial = pipeline.input.initial_form();
    let is_list = pipeline.model == ModelKind::ListAppend;
    let is_empty = initial.is_nil() || (is_list && initial.parts().is_some_and(<[Form]>::is_empty));
    if !is_empty && (is_list || matches!(initial, Form::Map(_) | Form::Vector(_))) {
        let message = "isolation checking takes one scalar --initial for all registers, and lists start empty\nhint: `--model txn` takes any value, or a map of keys to values";
        return Err(CheckError::Options(message.to_owned()));
    }
    let (feeder, remarks) = pipeline.input.retrying(|input| {
        let mut feeder = Feeder {
            txns: Transactions::default(),
            model: &pipeline.model,
            final_from_ns: pipeline.final_from_ns,
            elements: Vec::new(),
            is_observed: false,
            early_read: None,
            written: Vec::new(),
        };
        if !is_empty {
            let initial = atom(&mut feeder.txns, &initial);
            feeder.txns.set_initial(initial);
        }
        let remarks = input.scan(true, |op, _| feeder.add(op))?;
        feeder.txns.instants = remarks.caveats.instants;
        Ok((feeder, remarks))
    })?;
    Ok((
        analyze(&feeder.txns, feeder.is_observed, &pipeline.after(started))?,
        remarks,
        Vec::from_iter(feeder.early_read),
    ))
}

/// Checks the transactions of a history that Ordeal has recorded.
pub(super) fn check_recorded(
    history: &History,
    caveats: &Caveats,
    pipeline: &Pipeline,
) -> Result<Analysis, InputError> {
    check_isolation(&of_history(history, caveats, pipeline)?, pipeline)
}

/// Decides a key-value history that consists of list-append transactions, which are too hard for the search.
pub(super) fn check_lists(history: &History, caveats: &Caveats, pipeline: &Pipeline) -> Option<Analysis> {
    let mut has_append = false;
    for operation in &history.operations {
        let Call::Txn(txn) = &operation.call else { return None };
        has_append |= txn.then.iter().any(|op| matches!(op, TxnOp::Append(..)));
    }
    let txns = has_append.then(|| of_history(history, caveats, pipeline).ok())??;
    analyze(&txns, observed::in_history(history), pipeline).ok()
}

impl From<InputError> for CheckError {
    fn from(error: InputError) -> Self {
        CheckError::Mismatch(error.to_string())
    }
}

fn of_history(history: &History, caveats: &Caveats, pipeline: &Pipeline) -> Result<Transactions, InputError> {
    let mut txns = Transactions::with_final_reads(history, |operation| match pipeline.final_from_ns {
        Some(from_ns) => operation.invoked_ns >= from_ns,
        None => caveats.final_times.binary_search(&operation.invoked_ns).is_ok(),
    })?;
    txns.instants = caveats.instants;
    Ok(txns)
}

fn analyze(txns: &Transactions, is_observed: bool, pipeline: &Pipeline) -> Result<Analysis, InputError> {
    let mut analysis = check_isolation(txns, pipeline)?;
    if !is_observed {
        analysis.mark_unknown(NOTHING_OBSERVED);
    }
    Ok(analysis)
}

fn check_isolation(txns: &Transactions, pipeline: &Pipeline) -> Result<Analysis, InputError> {
    let (models, strictness) = (&pipeline.consistency_models, pipeline.strictness);
    let mut report = isolation::check_with(txns, models, &pipeline.budget, strictness)?;
    let mut analysis = Analysis::new(report.verdict, &report.summary());
    if strictness == Strictness::Maelstrom && report.verdict == Verdict::Valid {
        let budget = rules::warning_budget(&pipeline.budget);
        let full = isolation::check_with(txns, models, &budget, Strictness::Strict)?;
        if full.verdict != Verdict::Valid {
            let reason = format!(
                "Maelstrom's checks find no anomaly in {}",
                counted(full.counts.operations, "transaction")
            );
            analysis = Analysis::new(Verdict::Valid, &reason);
            analysis.warnings.push(match full.anomalies.first() {
                Some(anomaly) => rules::warning(&anomaly.kind, &anomaly.sentence),
                None => full.summary(),
            });
            (analysis.counts, analysis.keys) = (full.counts, full.keys);
            return Ok(analysis);
        }
        report = full;
    }
    (analysis.counts, analysis.keys) = (report.counts, report.keys);
    analysis.counterexample =
        report.anomalies.iter().take(1).flat_map(|anomaly| &anomaly.transactions).map(|txn| txn.id).collect();
    analysis.elapsed_ms = report.elapsed_ms;
    analysis.isolation = Some(report);
    Ok(analysis)
}

struct Feeder<'a> {
    txns: Transactions,
    model: &'a ModelKind,
    final_from_ns: Option<u64>,
    elements: Vec<Atom>,
    /// Whether a committed transaction has read anything.
    is_observed: bool,
    /// The first value that was read before it was written, among the first [`EARLY_WRITES`] writes.
    early_read: Option<String>,
    written: Vec<(Atom, Atom)>,
}

const EARLY_WRITES: usize = 32;

impl Feeder<'_> {
    fn add(&mut self, op: &Op) -> Result<(), String> {
        let status = match op.status {
            Status::Ok => isolation::Status::Committed,
            Status::Failed => isolation::Status::Aborted,
            Status::Unknown => isolation::Status::Unknown,
        };
        self.is_observed = self.is_observed || observed::by_op(op, self.model);
        let process = (!op.process.is_nil()).then(|| atom(&mut self.txns, &op.process));
        if let Some((process, client)) = process.zip(op.notation.client_name(ClientId(op.client))) {
            self.txns.name_process(process, client);
        }
        let completed = op.returned_ns.unwrap_or(u64::MAX);
        self.txns.begin(Header { id: op.id, process, status, invoked: op.invoked_ns, completed });
        let is_late = self.final_from_ns.is_some_and(|from_ns| op.invoked_ns >= Some(from_ns));
        if op.final_mark.unwrap_or(is_late) {
            self.txns.mark_final(op.node().as_deref());
        }
        micro_ops(op)?.try_for_each(|micro| self.add_micro_op(op, micro?))
    }

    fn add_micro_op(&mut self, op: &Op, micro: MicroOp<'_>) -> Result<(), String> {
        let txns = &mut self.txns;
        let key = if op.key.is_some() { txns.atom(&key_name(op, micro.key)) } else { atom(txns, micro.key) };
        let is_early = self.written.len() < EARLY_WRITES && self.early_read.is_none();
        match (micro.function, micro.value, self.model) {
            (_, _, ModelKind::Txn) if !micro.version.is_nil() => {
                return Err("isolation checking ignores versions".to_owned());
            }
            (Function::Write, Form::Vector(_), ModelKind::ListAppend | ModelKind::Txn) => {
                return Err("a write of a vector needs `--model rw-register`".to_owned());
            }
            (Function::Read, Form::Nil, _) => txns.read(key, None),
            (Function::Read, Form::Vector(elements), ModelKind::ListAppend | ModelKind::Txn) => {
                self.elements.clear();
                self.elements.extend(elements.iter().map(|element| atom(txns, element)));
                txns.read_list(key, &self.elements);
            }
            (Function::Read, form, _) => {
                let value = atom(txns, form);
                if is_early && !self.written.contains(&(key, value)) {
                    self.early_read = Some(form.to_string());
                }
                txns.read(key, Some(value));
            }
            (Function::Append, _, ModelKind::RwRegister) => {
                return Err("an append needs `--model list-append`".to_owned());
            }
            // The client never got to choose the value.
            (Function::Append | Function::Write, Form::Nil, _) if op.status == Status::Failed => {}
            (Function::Append, element, _) => {
                let element = atom(txns, element);
                txns.append(key, element);
            }
            (Function::Write, value, _) if !value.is_nil() => {
                let value = atom(txns, value);
                self.written.extend(is_early.then_some((key, value)));
                txns.write(key, value);
            }
            _ => {
                return Err("a delete, or a write of nil, needs `--model txn` without --consistency-models"
                    .to_owned());
            }
        }
        Ok(())
    }
}

fn atom(txns: &mut Transactions, form: &Form) -> Atom {
    match form {
        Form::Int(number) => txns.int(*number),
        form => txns.atom(&form.to_value()),
    }
}
