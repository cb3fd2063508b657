//! Converts histories between formats.
//!
//! Key-value histories are converted record by record. Those of other models are copied entry by entry
//! between Jepsen's formats, and transactions can also be written in Ordeal's.

use std::collections::HashSet;
use std::path::Path;

use super::error::{FormatError, ParseError};
use super::jepsen::export::as_keyword;
use super::jepsen::line::Function;
use super::jepsen::operations::Step;
use super::jepsen::txn::TxnDecoder;
use super::jsonl::Header;
use super::{FaultNote, Form, Format, Input, Reader, Record, SOLE_KEY, Writer, final_reads};
use crate::cold_sort::ColdSort;
use crate::display::Status;
use crate::history::Instants;
use crate::models::ModelKind;
use crate::operation::{Answer, Call, Claim, ClientId, Event, OpId, Outcome};

/// The totals of a conversion.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Converted {
    /// Invocations.
    pub operations: usize,
    /// Completions, with any outcome.
    pub returns: usize,
    /// Nemesis entries.
    pub faults: usize,
    /// Warnings about the old and the new file.
    pub warnings: Vec<String>,
}

impl Converted {
    /// Every format that can be written gives all operations of a client an order.
    fn warn_of_order(&mut self, instants: Instants) {
        if instants == Instants::Unordered {
            let warning = "a client has rows with identical times, which the new file puts in an order, so it may get \
                           another verdict\nhint: pass `--order lines` if each client's rows are in order";
            self.warnings.push(warning.to_owned());
        }
    }
}

/// Writes all records of a reader, merged by time with the faults in `extra_faults`.
///
/// # Errors
/// If reading or writing fails. The new file is then incomplete.
pub fn convert(
    reader: &mut Reader,
    extra_faults: Vec<FaultNote>,
    writer: Writer,
) -> Result<Converted, FormatError> {
    let mut converted =
        write_records(std::iter::from_fn(|| reader.next_record().transpose()), extra_faults, writer)?;
    reader.refuse_guessed_keys()?;
    converted.warnings.splice(..0, reader.warnings());
    converted.warn_of_order(reader.caveats().instants);
    let is_dropped = reader.caveats().final_times != final_reads::noted(&reader.header());
    converted.warnings.extend(is_dropped.then(|| final_reads::DROPPED.to_owned()));
    Ok(converted)
}

/// The conversion of a history of any model.
#[derive(Debug, Clone, Copy)]
pub struct Conversion<'a> {
    /// The model, if the user named one.
    pub model: Option<&'a ModelKind>,
    /// The keys to keep; all if empty.
    pub keys: &'a [String],
    /// Faults to add to a key-value history.
    pub faults: &'a [FaultNote],
    /// The format to write.
    pub to: Format,
    /// The file to create.
    pub output: &'a Path,
}

impl Conversion<'_> {
    /// Converts `input`.
    ///
    /// # Errors
    /// If reading or writing fails, or if the format cannot hold the model.
    pub fn run(&self, input: &Input) -> Result<Converted, FormatError> {
        self.run_with_final_reads(input, None)
    }

    /// Like [`Conversion::run`], for a history whose final reads are not marked, and began at `from_ns`.
    ///
    /// # Errors
    /// See [`Conversion::run`].
    pub fn run_with_final_reads(
        &self,
        input: &Input,
        from_ns: Option<u64>,
    ) -> Result<Converted, FormatError> {
        let (from, mut is_created) = (input.detected_format()?, false);
        input.retrying(|input| {
            let mut create = |header: &Header| {
                if is_created {
                    std::fs::remove_file(self.output).map_err(|error| super::io_error(self.output, error))?;
                }
                Writer::create(self.output, self.to, header).inspect(|_| is_created = true)
            };
            let rules = input.rules()?;
            let is_transactional = self.model.map_or(rules.layout.transactions, ModelKind::is_transactional);
            let is_key_value = match self.model {
                _ if matches!(from, Format::Ordeal | Format::Binary) => true,
                Some(model) => model.is_key_value(),
                None if rules.layout.has_non_key_value_ops => false,
                None => {
                    !(self.to.is_jepsen() && (from == Format::Etcd || is_transactional || rules.is_versioned))
                }
            };
            if is_key_value {
                let (times, reader) = (final_reads::find(input, from_ns)?, Reader::of(input)?);
                let mut header = reader.header();
                // Without any mark, the last read of each key would count as final.
                let is_kept = final_reads::note(&mut header, &times, !self.to.is_jepsen())
                    && (from_ns.is_none() || !times.is_empty());
                let mut converted = self.key_value(create(&header)?, reader)?;
                converted.warnings.extend((!is_kept).then(|| final_reads::DROPPED.to_owned()));
                return Ok(converted);
            }
            let writer = create(&Header::default())?;
            let mut converted = if is_transactional && !self.to.is_jepsen() {
                self.transactions(input, writer)?
            } else {
                self.entries(input, is_transactional, writer)?
            };
            let warning = "the new file does not hold the initial value: pass --initial when checking it";
            converted.warnings.extend(input.initial.as_ref().map(|_| warning.to_owned()));
            Ok(converted)
        })
    }

    fn selects(&self, keys: impl FnOnce() -> Vec<String>) -> bool {
        self.keys.is_empty() || keys().iter().any(|key| self.keys.contains(key))
    }

    fn key_value(&self, writer: Writer, mut reader: Reader) -> Result<Converted, FormatError> {
        let (mut skipped, mut has_keys) = (HashSet::new(), false);
        let mut select = |mut record: Record| {
            match &mut record {
                Record::Event(Event::Invoke { op, key, .. }) if !self.selects(|| vec![key.to_string()]) => {
                    skipped.insert(*op);
                    return None;
                }
                Record::Event(Event::Return { op, .. }) if skipped.remove(op) => return None,
                Record::Event(Event::Invoke { key, call, .. })
                    if self.to == Format::Elle && !matches!(call, Call::Txn(_)) =>
                {
                    if self.keys.len() == 1 {
                        *key = SOLE_KEY.into();
                    }
                    has_keys |= **key != *SOLE_KEY;
                }
                _ => {}
            }
            Some(record)
        };
        let records = std::iter::from_fn(|| reader.next_record().transpose());
        let records = records.filter_map(|record| record.map(&mut select).transpose());
        let mut converted = write_records(records, self.faults.to_vec(), writer)?;
        reader.refuse_guessed_keys()?;
        converted.warnings.splice(..0, reader.warnings());
        converted.warn_of_order(reader.caveats().instants);
        converted
            .warnings
            .extend(reader.caveats().omitted.iter().map(|omitted| format!("in the new file, {omitted}")));
        converted.warnings.extend(
            has_keys.then(|| "elle-cli checks a single register: select one key with --key".to_owned()),
        );
        Ok(converted)
    }

    fn entries(
        &self,
        input: &Input,
        is_transactional: bool,
        mut writer: Writer,
    ) -> Result<Converted, FormatError> {
        let (mut matcher, mut converted) = (input.matcher(is_transactional)?, Converted::default());
        let in_file = |error: ParseError| error.in_file(&input.file());
        while matcher.advance().map_err(in_file)? {
            let mut line = matcher.line.clone();
            let step = matcher.step().map_err(in_file)?;
            match step {
                Step::Invoke(op) | Step::Complete(op, _) if !self.selects(|| op.keys()) => continue,
                Step::Invoke(_) => converted.operations += 1,
                Step::Complete(op, _) => {
                    converted.operations += usize::from(op.invoked_ns.is_none());
                    converted.returns += 1;
                }
                Step::Fault(_) => converted.faults += 1,
            }
            line.process = match step {
                Step::Fault(_) => as_keyword(line.process),
                Step::Invoke(op) | Step::Complete(op, _) => {
                    line.value.iter_mut().for_each(|value| restore_keywords(op.function, value));
                    // Jepsen's checkers ignore every process that is not an integer.
                    if line.process.name().is_some() { Form::Int(op.client.into()) } else { line.process }
                }
            };
            line.f = as_keyword(line.f);
            writer.push_line(line)?;
        }
        converted.warnings = [input.warnings(&matcher), writer.finish()?].concat();
        converted.warn_of_order(matcher.caveats().instants);
        Ok(converted)
    }

    /// Writes transactions in one of Ordeal's formats, all under one tag.
    fn transactions(&self, input: &Input, writer: Writer) -> Result<Converted, FormatError> {
        let (ops, remarks) = input.operations(true)?;
        let (decoder, mut records) = (TxnDecoder::new(&Vec::from_iter(&ops)), Vec::new());
        for op in ops.iter().filter(|op| self.selects(|| op.keys())) {
            let (txn, ret) = decoder.decode(op).map_err(|detail| input.invalid(op.place, detail))?;
            let Some(time_ns) = op.invoked_ns else {
                let detail = "this format cannot hold a transaction without an invocation".to_owned();
                return Err(FormatError::Unwritable { path: self.output.to_owned(), detail });
            };
            let outcome = match (ret, op.status) {
                (Some(ret), _) => Outcome::Ok(Answer::Txn(Box::new(ret)), Claim::default()),
                (None, Status::Failed) => Outcome::Failed("aborted".to_owned()),
                (None, _) => Outcome::Unknown("indeterminate".to_owned()),
            };
            let (id, client, call) = (OpId(op.id), ClientId(op.client), Call::Txn(Box::new(txn)));
            records.push(Record::Event(Event::Invoke { op: id, client, key: "{txn}".into(), call, time_ns }));
            records.extend(
                op.returned_ns
                    .map(|time_ns| Record::Event(Event::Return { op: id, time_ns, outcome, node: None })),
            );
        }
        records.sort_by_key(Record::time_ns);
        let mut converted = write_records(records.into_iter().map(Ok), remarks.faults, writer)?;
        converted.warnings.extend(remarks.warnings);
        converted.warn_of_order(remarks.caveats.instants);
        Ok(converted)
    }
}

/// Restores the keywords that Jepsen's checkers expect inside a value that came from JSON.
fn restore_keywords(function: Function, value: &mut Form) {
    let restore = |form: &mut Form| *form = as_keyword(std::mem::take(form));
    match (function, value) {
        (Function::Transfer, Form::Map(fields)) => fields.iter_mut().for_each(|(name, _)| restore(name)),
        (Function::Txn, Form::Vector(micro_ops)) => {
            for micro_op in micro_ops {
                if let Form::Vector(parts) = micro_op {
                    parts.iter_mut().take(1).for_each(restore);
                }
            }
        }
        _ => {}
    }
}

fn write_records(
    records: impl Iterator<Item = Result<Record, FormatError>>,
    mut faults: Vec<FaultNote>,
    mut writer: Writer,
) -> Result<Converted, FormatError> {
    let mut converted = Converted { faults: faults.len(), ..Converted::default() };
    faults.cold_sort_by_key(|note| note.time_ns);
    let mut faults = faults.into_iter().peekable();
    for record in records {
        let record = record?;
        while let Some(note) = faults.next_if(|note| note.time_ns <= record.time_ns()) {
            writer.push(Record::Fault(note))?;
        }
        match &record {
            Record::Event(Event::Invoke { .. }) => converted.operations += 1,
            Record::Event(Event::Return { .. }) => converted.returns += 1,
            Record::Fault(_) => converted.faults += 1,
        }
        writer.push(record)?;
    }
    faults.try_for_each(|note| writer.push(Record::Fault(note)))?;
    converted.warnings = writer.finish()?;
    Ok(converted)
}
