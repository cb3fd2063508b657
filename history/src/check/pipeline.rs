//! The path from a file to a verdict, for every model: format, operations, checker, counterexample,
//! explanation. Runs, crash tests and `ordeal check` all come here, and no other code chooses among the built-in
//! checkers.
//!
//! Two rules apply at its end. If the reader had to leave out anything that could change the verdict, or if
//! nothing was observed, `valid` becomes `unknown`.
//! If an initial value would make an invalid history valid, a hint names it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::isolation::ConsistencyModel;
use super::objects::Objects;
use super::observed::{self, NOTHING_OBSERVED};
use super::promises::{self, FinalReads};
use super::report::{Report, Verdict};
use super::{Analysis, Budget, Consistency, Interim, Progress, Strictness, rules, transactions};
use crate::cold_sort::ColdSort;
use crate::display::{self, Excerpts, Status, moment, printable, shell_word};
use crate::formats::jsonl::Loaded;
use crate::formats::{Caveats, FaultNote, FormatError, Imported, Input};
use crate::history::{History, Instants};
use crate::models::ModelKind;
use crate::operation::{Answer, Call, ClientId, OpId, Operation, Value};

/// The most candidates for an initial value that are tried. Each costs a check.
const CANDIDATES_MAX: usize = 3;

/// The longest search for each of them. The verdict is already known, and should not wait.
const HINT_TIME_MAX: std::time::Duration = std::time::Duration::from_millis(300);

/// A history file and the options of its check.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Pipeline {
    /// The file.
    pub input: Input,
    /// The model.
    pub model: ModelKind,
    /// The keys to check; all if empty.
    pub keys: Vec<String>,
    /// What the system promises. If empty, the model's default applies.
    pub consistency_models: Vec<ConsistencyModel>,
    /// When the final reads began, for a history that does not mark them.
    pub final_from_ns: Option<u64>,
    /// Whether a bank may overdraw accounts. Its reads are then checked only for their total.
    pub negative_balances: bool,
    /// The limits of the search.
    pub budget: Budget,
    /// The treatment of anomalies that Maelstrom does not look for.
    pub strictness: Strictness,
    /// The violation that the running check has found so far.
    pub interim: Interim,
}

/// The result of a [`Pipeline`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Checked {
    /// The verdict, its reason and the warnings, for every model.
    pub analysis: Analysis,
    /// The verdict and the anomalies of each key, if the keys were checked for linearizability.
    pub report: Option<Report>,
    /// The operations. [`Pipeline::run`] keeps them, the faults and the caveats only if there is a report.
    pub history: History,
    /// The faults that the file records.
    pub faults: Vec<FaultNote>,
    /// The differences between the file and the operations.
    pub caveats: Caveats,
}

impl From<Analysis> for Checked {
    fn from(analysis: Analysis) -> Checked {
        Checked {
            analysis,
            report: None,
            history: History::default(),
            faults: Vec::new(),
            caveats: Caveats::default(),
        }
    }
}

impl From<Report> for Checked {
    fn from(report: Report) -> Checked {
        let analysis = Analysis::from(&report);
        Checked { report: Some(report), ..analysis.into() }
    }
}

/// The reason why a [`Pipeline`] has no verdict.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    /// The file is unreadable or damaged.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// The history does not fit the model.
    #[error("{0}")]
    Mismatch(String),
    /// The options do not fit the model.
    #[error("{0}")]
    Options(String),
    /// A selected key does not occur.
    #[error("no operation on the key `{}`", printable(key))]
    NoSuchKey {
        /// The missing key.
        key: String,
        /// The keys that occur.
        known: BTreeSet<String>,
    },
}

impl Pipeline {
    /// Prepares a check with default options. A file that says more than a key-value model can check, such as
    /// an etcd report, gets its own model.
    ///
    /// # Errors
    /// If the file is unreadable or its format unknown.
    pub fn new(mut input: Input, model: Option<ModelKind>) -> Result<Pipeline, FormatError> {
        let model = model.unwrap_or(ModelKind::KeyValue);
        input.read_for(&model)?;
        let rules = input.rules()?;
        let model = match model {
            model if !model.is_key_value() => model,
            _ if input.is_etcd()? => ModelKind::Etcd,
            _ if rules.is_versioned => ModelKind::VersionedRegister,
            model => model,
        };
        // The arguments of these models are often pairs, which name no key.
        if matches!(model, ModelKind::Echo | ModelKind::Kafka | ModelKind::Watch)
            || (matches!(model, ModelKind::BankTotal { .. }) && !rules.layout.keyed)
        {
            input.independent.get_or_insert(false);
        }
        Ok(Pipeline {
            input,
            model,
            keys: Vec::new(),
            consistency_models: Vec::new(),
            final_from_ns: None,
            negative_balances: false,
            budget: Budget::default(),
            strictness: Strictness::default(),
            interim: Interim::default(),
        })
    }

    /// Reads and checks the history.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub fn run(&self, progress: &(dyn Fn(Progress) + Sync)) -> Result<Checked, CheckError> {
        if self.negative_balances && !matches!(self.model, ModelKind::Bank(_) | ModelKind::BankTotal { .. }) {
            let message =
                "--negative-balances applies only to banks\nhint: leave it out, or use --model bank-total";
            return Err(CheckError::Options(message.to_owned()));
        }
        ConsistencyModel::require_compatible(&self.consistency_models).map_err(CheckError::Options)?;
        if self.relies_on_client_order() && !self.input.needs_client_order {
            let mut pipeline = self.clone();
            pipeline.input.needs_client_order = true;
            return pipeline.run(progress);
        }
        if !self.model.is_key_value() {
            let pipeline = Pipeline { model: self.checked_model()?, ..self.clone() };
            return Ok(pipeline.analyze()?.into());
        }
        let started = Instant::now();
        let (imported, caveats) = self.load()?;
        self.after(started).check_file_of_keys(imported, caveats, progress)
    }

    /// Checks a history that Ordeal has recorded in its own format, and keeps its operations.
    ///
    /// The rules for the files of others are left out. All keys started absent, so there is no hint at an initial
    /// value, and reading does not count against the budget. The caller decides what a lack of
    /// [`Observations`](super::Observations) means: a run has then tested nothing, but a crash may well precede the
    /// first write.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub fn run_recorded(&self, progress: &(dyn Fn(Progress) + Sync)) -> Result<Checked, CheckError> {
        let (Imported { loaded, faults, .. }, mut caveats) = self.input.load()?;
        // Its last record is torn only if its run broke off, which the caller knows and reports with the cause.
        caveats.omitted.clear();
        let mut checked = if self.model.is_transactional() {
            transactions::check_recorded(&loaded.history, &caveats, self)?.into()
        } else {
            self.check_keys(&loaded.history, &caveats, progress)?
        };
        checked.analysis.warnings.extend(loaded.warnings);
        Ok(Checked { history: loaded.history, faults, caveats, ..checked })
    }

    /// Whether a promise may order the operations of a client where it does not keep real time.
    fn relies_on_client_order(&self) -> bool {
        let mut promises = self.consistency_models.iter().map(|model| model.consistency());
        !self.is_strict() && promises.any(|promise| matches!(promise, None | Some(Consistency::Sequential)))
    }

    /// Returns the same check, without the time that has passed since `started`.
    pub(super) fn after(&self, started: Instant) -> Pipeline {
        let time = self.budget.time.saturating_sub(started.elapsed());
        Pipeline { budget: Budget { time, ..self.budget }, ..self.clone() }
    }

    /// Chooses the checker of a key-value history, and runs it.
    fn check_keys(
        &self,
        history: &History,
        caveats: &Caveats,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Checked, CheckError> {
        if caveats.omitted.is_empty()
            && let Some(analysis) = transactions::check_lists(history, caveats, self)
            && (analysis.verdict != Verdict::Unknown || !self.is_strict())
        {
            self.refuse_durable_transactions()?;
            return Ok(Analysis { warnings: Vec::new(), ..analysis }.into());
        }
        self.refuse_isolation_levels()?;
        if let Some(promise) = self.weaker_promise() {
            let analysis = self.check_promise(promise, history, caveats);
            self.interim.note_analysis(&analysis);
            return Ok(analysis.into());
        }
        let mut report = super::check_noting(
            history,
            caveats.instants,
            &self.budget,
            progress,
            self.interim.stop_flag(),
            &self.interim,
        );
        caveats.apply(history, &mut report);
        self.interim.note(report.verdict, || report.reason());
        Ok(report.into())
    }

    /// Checks a key-value history, requires that it observed something, and adds the hints about its file.
    fn check_file_of_keys(
        &self,
        imported: Imported,
        caveats: Caveats,
        progress: &(dyn Fn(Progress) + Sync),
    ) -> Result<Checked, CheckError> {
        let Imported { loaded: Loaded { history, mut warnings, .. }, faults, .. } = imported;
        let Checked { mut analysis, report, .. } = self.check_keys(&history, &caveats, progress)?;
        let Some(mut report) = report else {
            if analysis.verdict == Verdict::Invalid {
                analysis.warnings.extend(self.initial_hint(unwritten_value(&history, &analysis)));
            }
            analysis.warnings.splice(..0, warnings);
            return Ok(analysis.into());
        };
        if !observed::in_history(&history) {
            report.mark_unknown(NOTHING_OBSERVED);
        }
        if report.verdict == Verdict::Invalid {
            warnings.extend(self.initial_hint(initial_candidates(&history, &report)));
        } else if self.strictness == Strictness::Maelstrom {
            warnings.extend(self.strict_warning(history.clone(), caveats.instants));
        }
        let analysis = Analysis { warnings, ..Analysis::from(&report) };
        Ok(Checked { analysis, report: Some(report), history, faults, caveats })
    }

    /// Reads the selected keys of a key-value history.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub fn load(&self) -> Result<(Imported, Caveats), CheckError> {
        let (mut imported, caveats) = self.input.load()?;
        let operations = &mut imported.loaded.history.operations;
        if !self.keys.is_empty() {
            self.require_keys(operations.iter().map(|operation| operation.key.to_string()))?;
            operations.retain(|operation| self.selects(&operation.key));
        }
        if self.model != ModelKind::KeyValue {
            operations.iter().try_for_each(|operation| self.require_call(operation.id, &operation.call))?;
        }
        rules::observe_errors(&mut imported.loaded.history, self.strictness);
        Ok((imported, caveats))
    }

    /// Returns the strongest promise about single objects among the consistency models.
    #[must_use]
    pub fn consistency(&self) -> Option<Consistency> {
        self.consistency_models.iter().filter_map(|model| model.consistency()).max()
    }

    /// Returns the promise if it is weaker than linearizability. The keys of such a history cannot be checked
    /// in parts.
    #[must_use]
    pub fn weaker_promise(&self) -> Option<Consistency> {
        self.consistency().filter(|promise| *promise < Consistency::Linearizable)
    }

    /// Whether `key` is to be checked.
    #[must_use]
    pub fn selects(&self, key: &str) -> bool {
        self.keys.is_empty() || self.keys.iter().any(|selected| selected == key)
    }

    /// Verifies that all selected keys occur.
    ///
    /// # Errors
    /// [`CheckError::NoSuchKey`].
    pub fn require_keys(&self, occurring: impl Iterator<Item = String>) -> Result<(), CheckError> {
        let mut known = BTreeSet::new();
        known.extend(occurring.take_while(|_| !self.keys.is_empty()));
        let missing = self.keys.iter().find(|key| !known.contains(*key));
        missing.map_or(Ok(()), |key| Err(CheckError::NoSuchKey { key: key.clone(), known }))
    }

    /// Verifies that a key-value model has this call.
    pub(super) fn require_call(&self, op: OpId, call: &Call) -> Result<(), CheckError> {
        if self.model.allows(call) || (self.input.initial.is_some() && matches!(call, Call::Write(_))) {
            return Ok(());
        }
        let (model, call) = (&self.model, display::call_name(call));
        Err(CheckError::Mismatch(format!(
            "operation {op}: the model {model} has no {call}\nhint: --model key-value has all operations on keys"
        )))
    }

    pub(super) fn analyze(&self) -> Result<Analysis, CheckError> {
        let started = Instant::now();
        let is_etcd =
            self.model == ModelKind::Etcd || (self.model == ModelKind::Watch && self.input.is_etcd()?);
        let by_graph = self.model.is_transactional().then(|| transactions::check(self));
        // The search also handles guards and repeated values, but knows only strict serializability.
        let may_search = self.model == ModelKind::Txn && self.is_strict();
        let is_final = |result: &Result<(Analysis, _, _), _>| {
            !may_search || result.as_ref().is_ok_and(|(analysis, ..)| analysis.verdict != Verdict::Unknown)
        };
        let (mut analysis, remarks, candidates) = match by_graph.filter(is_final) {
            Some(result) => result?,
            None if self.model.has_rules() && !is_etcd => {
                let (analysis, remarks) = rules::check(self)?;
                (analysis, remarks, Vec::new())
            }
            None => {
                let (mut ops, remarks) = self.input.operations(self.model.is_transactional())?;
                let failed =
                    Vec::from_iter(ops.extract_if(.., |op| op.status == Status::Failed).map(|op| op.key));
                let budget = self.after(started).budget;
                let limits = crate::linear::Limits { stop: self.interim.stop_flag(), ..budget.limits() };
                let objects =
                    Objects { pipeline: self, ops: &ops, failed: &failed, caveats: &remarks.caveats, limits };
                let (analysis, candidates) = (objects.check()?, objects.initial_candidates());
                (analysis, remarks, candidates)
            }
        };
        self.interim.note_analysis(&analysis);
        if analysis.verdict == Verdict::Invalid {
            analysis.warnings.extend(self.initial_hint(candidates));
        } else if let Some(reason) = remarks.caveats.incompleteness() {
            analysis.mark_unknown(&reason);
        } else if analysis.counts.ok == 0 {
            analysis.mark_unknown(NOTHING_OBSERVED);
        }
        if !self.keys.is_empty() && (self.model.is_transactional() || is_etcd) {
            analysis.warnings.push("transactions tie the keys together, so all keys were checked".to_owned());
        }
        analysis.warnings.splice(..0, remarks.warnings);
        analysis.elapsed_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        Ok(analysis)
    }

    /// Whether only the default is promised, which is linearizability or strict serializability.
    fn is_strict(&self) -> bool {
        let strict = [ConsistencyModel::default(), Consistency::Linearizable.into()];
        self.consistency_models.iter().all(|model| strict.contains(model))
    }

    /// Returns the model that checks the promise, for a history that is not one of keys.
    fn checked_model(&self) -> Result<ModelKind, CheckError> {
        if self.model.is_transactional() {
            self.refuse_durable_transactions()?;
            return Ok(self.model.clone());
        }
        self.refuse_isolation_levels()?;
        let refusal = |promise, hint| {
            Err(CheckError::Options(format!("this model cannot be checked as {promise}\nhint: {hint}")))
        };
        match (&self.model, self.consistency()) {
            (
                ModelKind::Queue | ModelKind::TotalQueue | ModelKind::Bank(_) | ModelKind::BankTotal { .. },
                Some(promise @ Consistency::Regular),
            ) => refusal(promise, "regular applies to key-value, set, counter and log histories"),
            (ModelKind::Bank(balances), _) if self.negative_balances => Ok(ModelKind::bank_total(balances)),
            (model, Some(promise)) if model.is_maelstrom() => {
                refusal(promise, "its rules are fixed, so leave out --consistency-models")
            }
            (model, Some(promise)) if promise < Consistency::Linearizable && !model.has_rules() => {
                let hint = match model {
                    ModelKind::Bank(_) => "--model bank-total checks only the total of the balances",
                    ModelKind::VersionedRegister => "it can only be checked as linearizable",
                    _ => {
                        "weaker consistency models apply to key-value, set, counter, queue and log histories"
                    }
                };
                model.weakened().map_or_else(|| refusal(promise, hint), Ok)
            }
            (model, _) => Ok(model.clone()),
        }
    }

    fn refuse_durable_transactions(&self) -> Result<(), CheckError> {
        let mut promises = self.consistency_models.iter().filter_map(|model| model.consistency());
        promises.find(|promise| *promise <= Consistency::Regular).map_or(Ok(()), |promise| {
            Err(CheckError::Options(format!(
                "{promise} does not apply to transactions\nhint: name an isolation level, such as --consistency-models read-committed"
            )))
})
    }

    fn refuse_isolation_levels(&self) -> Result<(), CheckError> {
        self.consistency_models.iter().find(|model| model.consistency().is_none()).map_or(Ok(()), |level| {
            Err(CheckError::Options(format!(
                "the isolation level {level} does not apply to this model\nhint: use --model list-append or rw-register, or check for linearizable, sequential, regular, durable or acknowledged"
            )))
        })
    }

    /// Checks a key-value history against a promise below linearizability.
    fn check_promise(&self, promise: Consistency, history: &History, caveats: &Caveats) -> Analysis {
        let final_reads = match self.final_from_ns {
            // The writes of initial values move all operations by a nanosecond.
            Some(from_ns) => FinalReads::From(from_ns.saturating_add(u64::from(caveats.has_initial_writes))),
            None if caveats.final_times.is_empty() => FinalReads::Last,
            None => FinalReads::Marked(&caveats.final_times),
        };
        let mut analysis =
            promises::tied::check(history, caveats.instants, promise, final_reads, &self.budget);
        if let Some(reason) = caveats.incompleteness() {
            analysis.mark_unknown(&reason);
        }
        if caveats.has_initial_writes {
            // Those writes also shift the ids. Keys that were not selected have them too.
            let whole = (!self.keys.is_empty()).then(|| self.input.load().ok()).flatten();
            let whole = whole.as_ref().map_or(history, |(imported, _)| &imported.loaded.history);
            let initial = whole.operations.iter().filter(|operation| operation.client == ClientId::INITIAL);
            let initial: Vec<u64> = initial.map(|operation| operation.id.0).collect();
            let violations = analysis.violations.iter_mut();
            let cited = violations.flat_map(|violation| [&mut violation.operations, &mut violation.culprits]);
            for ids in
                cited.chain(analysis.permitted_culprits.values_mut()).chain([&mut analysis.counterexample])
            {
                *ids =
                    ids.iter().filter_map(|id| Some(id - initial.binary_search(id).err()? as u64)).collect();
            }
        }
        analysis
    }

    /// Returns a warning if a strict check rejects a key-value history.
    fn strict_warning(&self, mut history: History, instants: Instants) -> Option<String> {
        let budget = rules::observe_errors(&mut history, Strictness::Strict)
            .then(|| rules::warning_budget(&self.budget))?;
        let interim = Interim::default();
        let report = super::check_noting(&history, instants, &budget, &|_| {}, interim.stop_flag(), &interim);
        let anomaly = report.anomalies.into_iter().next()?;
        // The sentence names the kind itself.
        Some(rules::warning("error replies contradict other results", &anomaly.sentence))
    }

    /// Returns a hint if one of the candidates, as the initial value, makes the history valid.
    fn initial_hint(&self, candidates: Vec<String>) -> Option<String> {
        let mut trial =
            self.input.initial.is_none().then(|| Pipeline { interim: Interim::default(), ..self.clone() })?;
        trial.budget.time = HINT_TIME_MAX.min(trial.budget.time / 10);
        let found = candidates.into_iter().take(CANDIDATES_MAX).find(|candidate| {
            trial.input.initial = Some(candidate.clone());
            let verdict = if trial.model.is_key_value() {
                trial.load().map(|(Imported { loaded, .. }, caveats)| match trial.weaker_promise() {
                    Some(promise) => trial.check_promise(promise, &loaded.history, &caveats).verdict,
                    None => super::verdict_with(&loaded.history, caveats.instants, &trial.budget),
                })
            } else {
                trial.analyze().map(|analysis| analysis.verdict)
            };
            matches!(verdict, Ok(Verdict::Valid))
        })?;
        let (path, value) = (self.input.path.display(), shell_word(&found));
        Some(format!(
            "{path}: the history is valid if the initial value is {value}\nhint: if it is, pass --initial {value}"
        ))
    }
}

/// Returns the values that were observed on failing keys before any write to the key completed, and that a
/// counterexample involves.
fn initial_candidates(history: &History, report: &Report) -> Vec<String> {
    if starts_absent(history) {
        return Vec::new();
    }
    let mut first_write_ns: BTreeMap<&str, u64> =
        report.anomalies.iter().map(|anomaly| (&*anomaly.key, u64::MAX)).collect();
    let mut values: Vec<&Value> = Vec::new();
    let mut is_involved = false;
    let blamed: BTreeSet<OpId> =
        report.anomalies.iter().flat_map(|anomaly| anomaly.operations.clone()).collect();
    for operation in &history.operations {
        let Some(write_ns) =
            first_write_ns.get_mut(&*operation.key).filter(|write_ns| operation.invoked_ns <= **write_ns)
        else {
            continue;
        };
        is_involved |= blamed.contains(&operation.id);
        let expected = if let Call::Cas { expected, .. } = &operation.call {
            expected.as_ref().filter(|_| operation.is_open())
        } else {
            None
        };
        if let Some(value) = display::observed(operation).flatten().or(expected)
            && values.len() < CANDIDATES_MAX
            && !values.contains(&value)
        {
            values.push(value);
        }
        if display::value_after(operation).is_some() {
            *write_ns = operation.answered_ns().unwrap_or(u64::MAX).min(*write_ns);
        }
    }
    values.into_iter().filter(|_| is_involved).map(Value::to_string).collect()
}

/// Whether a key was found absent although nothing deletes. Any initial value would contradict that.
fn starts_absent(history: &History) -> bool {
    let operations = &history.operations;
    let may_delete = |operation: &Operation| matches!(operation.call, Call::Delete | Call::Txn(_));
    let finds_nothing = |operation: &Operation| operation.answer() == Some(&Answer::Value(None));
    operations.iter().any(finds_nothing) && !operations.iter().any(may_delete)
}

/// Returns the first value that was never written, as the candidate for an initial value.
fn unwritten_value(history: &History, analysis: &Analysis) -> Vec<String> {
    let phantom = analysis.violations.iter().find(|violation| violation.kind == "phantom");
    let culprit = phantom.and_then(|phantom| history.operation(OpId(phantom.operations[0])));
    Vec::from_iter(culprit.and_then(display::observed).flatten().map(Value::to_string))
}

impl Caveats {
    /// Turns the report on a history into one on its file.
    pub(super) fn apply(&self, history: &History, report: &mut Report) {
        let incompleteness = self.incompleteness();
        for key in &mut report.keys {
            let initial_writes = usize::from(self.has_initial_writes);
            key.operations -= initial_writes;
            report.counts.operations -= initial_writes;
            report.counts.ok -= initial_writes;
            if key.verdict == Verdict::Valid && incompleteness.is_some() {
                (key.verdict, key.note) = (Verdict::Unknown, incompleteness.clone());
            }
        }
        report.verdict = Verdict::of_keys(report.keys.iter().map(|key| key.verdict));
        for anomaly in report.anomalies.iter_mut().filter(|_| !self.written_times.is_empty()) {
            let mut operations: Vec<&Operation> =
                anomaly.operations.iter().filter_map(|&id| history.operation(id)).collect();
            let mut times = operations
                .iter()
                .flat_map(|operation| operation.answered_ns().into_iter().chain([operation.invoked_ns]));
            // The sentence would quote times that are not in the file.
            if times.any(|time_ns| moment(time_ns) != moment(self.written_ns(time_ns))) {
                operations.cold_sort_by_key(|operation| operation.id);
                let excerpts = Excerpts::of(&operations);
                let described: Vec<String> =
                    operations.iter().map(|operation| self.describe(operation, &excerpts)).collect();
                let (kind, key) = (anomaly.kind, &anomaly.key);
                anomaly.sentence = format!(
                    "{kind} on {key} by the order of the lines, which their timestamps contradict: {}",
                    described.join(", then ")
                );
                anomaly.late_ns = 0;
            }
        }
    }

    fn describe(&self, operation: &Operation, excerpts: &Excerpts<'_>) -> String {
        let time = |time_ns| moment(self.written_ns(time_ns));
        let seen = display::observed(operation).map_or_else(String::new, |value| {
            format!(" that found {}", excerpts.found(value.map(Value::as_str)))
        });
        let end = operation.answered_ns().map_or_else(|| "an unknown time".to_owned(), time);
        format!(
            "{}{seen} ({} to {end})",
            excerpts.describe_call(operation, &self.notation),
            time(operation.invoked_ns)
        )
    }
}
