//! Checks the models that are neither plain keys nor dependency graphs: sets, counters, queues, locks, banks,
//! guarded transactions and etcd. Each independent key is one object, and is searched separately.
//!
//! An operation that failed did not happen, whatever the reason, as in Jepsen's own checkers.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use rayon::prelude::*;

use super::etcd::watches::Received;
use super::observed::{self, NOTHING_OBSERVED};
use super::report::{Counts, Verdict};
use super::search::{Found, search};
use super::ties::Ties;
use super::ties::objects::{Outcome, TiedTrace};
use super::{Analysis, Budget, CheckError, Pipeline, Violation, etcd, fast};
use crate::display::{counted, is_or_are, printable};
use crate::formats::etcd::watch::{Delivery, is_delivery};
use crate::formats::jepsen::keyless::Keyless;
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::objects as decode;
use crate::formats::jepsen::operations::Op;
use crate::formats::jepsen::txn::{self, TxnDecoder};
use crate::formats::{self, Caveats, Form, Format, FormatError, Input, Place};
use crate::linear::{Entry, Limits, Model, Trace};
use crate::models::draining::Draining;
use crate::models::versioned::Versioned;
use crate::models::{Bank, Counter, Lock, ModelKind, Set, Store, Txn, TxnOp, independent_groups};

/// The models of [`check_object`]. [`ModelKind`] lists all models.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    /// An initially empty set.
    Set,
    /// A counter that starts at 0.
    Counter,
    /// An initially empty queue.
    Queue,
    /// An initially free lock.
    Lock,
    /// A bank with these initial balances.
    Bank(Vec<u64>),
    /// An initially empty transactional key-value store.
    Txn,
}

/// An unknown model name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a model, expected one of set, counter, queue, lock, txn, bank=10,10,10 (the initial balances)"
)]
pub struct UnknownObject(String);

impl FromStr for Object {
    type Err = UnknownObject;

    fn from_str(text: &str) -> Result<Self, UnknownObject> {
        let unknown = || UnknownObject(text.to_owned());
        match text.split_once('=') {
            Some(("bank", balances)) => {
                let balances: Result<Vec<u64>, _> = balances.split(',').map(str::parse).collect();
                balances.map(Object::Bank).map_err(|_| unknown())
            }
            Some(_) => Err(unknown()),
            None => match text {
                "set" => Ok(Object::Set),
                "counter" => Ok(Object::Counter),
                "queue" => Ok(Object::Queue),
                "lock" => Ok(Object::Lock),
                "txn" => Ok(Object::Txn),
                _ => Err(unknown()),
            },
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Object::Set => "set",
            Object::Counter => "counter",
            Object::Queue => "queue",
            Object::Lock => "lock",
            Object::Bank(_) => "bank",
            Object::Txn => "store",
        })
    }
}

/// The result of [`check_object`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectReport {
    /// The verdict.
    pub verdict: Verdict,
    /// The number of operations, not counting failed ones.
    pub counts: Counts,
    /// One sentence that starts with the verdict.
    pub sentence: String,
    /// The counterexample in words, in the order of invocation.
    pub core: Vec<String>,
    /// The duration of the check.
    pub elapsed_ms: u64,
}

/// Checks a file with default options. [`Pipeline`] offers more models and options.
///
/// # Errors
/// [`FormatError`] if the file is missing or damaged, or has operations that the model lacks.
pub fn check_object(
    path: &Path,
    format: Option<Format>,
    object: &Object,
    budget: &Budget,
) -> Result<ObjectReport, FormatError> {
    let model = match object {
        Object::Set => ModelKind::Set,
        Object::Counter => ModelKind::Counter,
        Object::Queue => ModelKind::Queue,
        Object::Lock => ModelKind::Lock,
        Object::Txn => ModelKind::Txn,
        Object::Bank(balances) => ModelKind::Bank(balances.clone()),
    };
    let pipeline = Pipeline { budget: *budget, ..Pipeline::new(Input::new(path, format), Some(model))? };
    let Analysis { verdict, counts, sentence, explanation, elapsed_ms, .. } =
        pipeline.analyze().map_err(|error| match error {
            CheckError::Format(error) => error,
            error => pipeline.input.invalid(Place::START, error.to_string()),
        })?;
    let counts = Counts { operations: counts.operations - counts.failed, failed: 0, ..counts };
    Ok(ObjectReport { verdict, counts, sentence, core: explanation, elapsed_ms })
}

/// The operations of a file that did not fail, ready to be checked.
#[derive(Clone, Copy)]
pub(super) struct Objects<'a> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) ops: &'a [Op],
    /// The key of each operation that failed.
    pub(super) failed: &'a [Option<Form>],
    pub(super) caveats: &'a Caveats,
    pub(super) limits: Limits<'a>,
}

/// The result for one object; `None` if it is valid and there is no more to say.
type Problem = Result<Option<Analysis>, CheckError>;

/// The entries of a trace, and the operation behind each.
type Traced<'a, O, R> = (Vec<Entry<O, R>>, Vec<&'a Op>);

impl<'a> Objects<'a> {
    pub(super) fn check(&self) -> Result<Analysis, CheckError> {
        let model = &self.pipeline.model;
        let mut objects: BTreeMap<Option<String>, Vec<&Op>> = BTreeMap::new();
        for op in self.ops {
            objects.entry(op.key.as_ref().map(Form::to_value)).or_default().push(op);
        }
        let mut failed = self.failed.len();
        if !self.pipeline.keys.is_empty()
            && !matches!(model, ModelKind::Txn | ModelKind::Etcd | ModelKind::Watch)
        {
            self.pipeline.require_keys(objects.keys().flatten().cloned())?;
            objects.retain(|key, _| key.as_ref().is_some_and(|key| self.pipeline.selects(key)));
            failed =
                self.failed.iter().flatten().filter(|key| self.pipeline.selects(&key.to_value())).count();
        }
        // A run counts its failed operations in its summary.
        if self.pipeline.final_from_ns.is_some() {
            failed = 0;
        }
        let mut shared = *self;
        shared.limits.memory_bytes /= rayon::current_num_threads().min(objects.len()).max(1);
        let mut warnings = Vec::new();
        let note = |problem: &Problem| {
            problem.iter().flatten().for_each(|it| self.pipeline.interim.note_analysis(it));
        };
        let problems: Vec<Problem> = match model {
            ModelKind::Etcd | ModelKind::Watch => {
                objects.values().map(|ops| self.etcd(ops, &mut warnings)).collect()
            }
            _ => objects.par_iter().map(|(_, ops)| shared.object(ops)).inspect(note).collect(),
        };
        let operations = failed + objects.values().map(Vec::len).sum::<usize>();
        let ok = objects.values().flatten().filter(|op| op.ok().is_some()).count();
        let valid = || {
            let (subject, verb) = (counted(operations, "operation"), is_or_are(operations));
            Analysis::new(Verdict::Valid, &format!("{subject} {verb} linearizable under the {model} model"))
        };
        let counts =
            Counts { operations, ok, failed, unknown: operations - ok - failed, ..Counts::default() };
        let mut analysis = worst(problems)?.unwrap_or_else(valid);
        if !objects.values().flatten().any(|op| observed::by_op(op, model)) {
            analysis.mark_unknown(NOTHING_OBSERVED);
        }
        let mut keyless = Keyless::default();
        for op in self.ops {
            keyless.add(op);
        }
        if !matches!(model, ModelKind::Txn | ModelKind::Etcd | ModelKind::Watch)
            && let Some(doubt) = keyless.doubt()
        {
            analysis.mark_unknown(&doubt);
        }
        Ok(Analysis { counts, keys: objects.len(), warnings, ..analysis })
    }

    /// Returns the result of the first read, as the candidate for an initial value. A read of a whole object
    /// may be torn, so it counts only if it ended before any update began, and for a bank only with the given
    /// total.
    pub(super) fn initial_candidates(&self) -> Vec<String> {
        let updates = self.ops.iter().filter(|op| op.function != Function::Read);
        let first_update_ns = updates.map(|op| op.invoked_ns.unwrap_or(0)).min().unwrap_or(u64::MAX);
        let total = |balances: &[u64]| balances.iter().copied().map(u128::from).sum::<u128>();
        let is_intact = |op: &Op, result: &Form, model: &ModelKind| match model {
            _ if op.returned_ns >= Some(first_update_ns) => false,
            ModelKind::Bank(given) => decode::balances(result, given.len())
                .is_ok_and(|read| read.len() == given.len() && total(&read) == total(given)),
            _ => true,
        };
        let seen = |op: &'a Op| match (op.function, &self.pipeline.model) {
            (Function::Txn, _) => {
                Some(txn::micro_ops(op).ok()?.flatten().find(|micro| micro.function == Function::Read)?.value)
            }
            (Function::Read, ModelKind::VersionedRegister) => Some(op.ok()?.pair()?.1),
            (Function::Read, model) => op.ok().filter(|result| is_intact(op, result, model)),
            _ => None,
        };
        let first = self.ops.iter().filter(|op| op.ok().is_some()).find_map(seen);
        Vec::from_iter(first.filter(|form| !form.is_nil()).map(Form::to_string))
    }

    fn object(&self, ops: &[&'a Op]) -> Problem {
        let (model, initial) = (&self.pipeline.model, &self.pipeline.input.initial_form());
        let invalid = |detail| {
            CheckError::Options(format!(
                "--initial: {detail}\nhint: docs/checking.md lists the initial values of each model"
            ))
        };
        match model {
            ModelKind::Set => self.simple(
                &Set(decode::elements(initial).map_err(invalid)?.into_iter().collect()),
                ops,
                decode::set,
            ),
            ModelKind::Counter if initial.is_nil() => self.simple(&Counter(0), ops, decode::counter),
            ModelKind::Counter => {
                self.simple(&Counter(decode::integer(initial).map_err(invalid)?), ops, decode::counter)
            }
            ModelKind::Queue => self.queue(decode::elements(initial).map_err(invalid)?, ops),
            ModelKind::Lock | ModelKind::Mutex => {
                let is_mutex = *model == ModelKind::Mutex;
                let holder = match initial {
                    Form::Nil | Form::Bool(false) => None,
                    Form::Bool(true) if is_mutex => Some(0),
                    _ => {
                        return Err(invalid(
                            "a lock starts free, and a mutex takes true or false".to_owned(),
                        ));
                    }
                };
                self.simple(&Lock { holder, token: 0 }, ops, |op| decode::lock(op, is_mutex))
            }
            ModelKind::Bank(balances) => {
                let balances = match initial {
                    Form::Nil => Ok(balances.clone()),
                    Form::Map(accounts) => decode::balances(initial, accounts.len()),
                    _ => decode::balances(initial, 0),
                };
                let bank = Bank(balances.map_err(invalid)?);
                if bank.0.is_empty()
                    || bank.0.iter().try_fold(1, |sum: u64, balance| sum.checked_add(*balance)).is_none()
                {
                    let message = "a bank needs initial balances that are not negative and whose sum fits 64 bits\nhint: write them as in --model bank=10,10,10";
                    return Err(CheckError::Options(message.to_owned()));
                }
                match self.impossible_balances(ops, bank.0.len()) {
                    None => {
                        let (trace, ops) = self.trace(ops, |op| Ok([decode::bank(op, bank.0.len())?]))?;
                        Ok(self.decide(&bank, trace, &ops, fast::bank::check))
                    }
                    analysis => Ok(analysis),
                }
            }
            ModelKind::VersionedRegister => {
                // If the store assigns the versions and starts at 1, they count the writes.
                let version = |form: &Form| form.pair()?.0.integer();
                let writes = || ops.iter().filter(|op| op.function != Function::Read);
                let counts_writes = writes().all(|op| version(&op.argument).is_none())
                    && writes().filter_map(|op| version(&op.result)).min() == Some(1);
                self.simple(
                    &Versioned::new(txn::plain(initial), counts_writes),
                    ops,
                    decode::versioned_register,
                )
            }
            _ => self.transactions(initial, ops),
        }
    }

    /// Returns the result for a bank with a read that no state explains, whatever the order.
    fn impossible_balances(&self, ops: &[&'a Op], accounts: usize) -> Option<Analysis> {
        let reads = ops.iter().filter(|op| op.function == Function::Read);
        let mut defects = reads.filter_map(|op| Some((op, decode::validate_balances(op.ok()?, accounts)?)));
        let (op, (kind, defect)) = defects.next()?;
        let read = op.cite(self.caveats.written_ns(op.invoked_ns.unwrap_or_default()));
        let sentence = printable(&format!("the read {read} returned {defect}"));
        let described = format!("{kind}: {sentence}");
        let mut violation = Violation::new(kind, sentence, vec![op.id]);
        for (later, _) in defects.filter(|(_, (other, _))| *other == kind) {
            violation.repeat(Some(later.id));
        }
        Some(Analysis {
            counterexample: vec![op.id],
            violations: vec![violation],
            explanation: vec![described.clone()],
            ..Analysis::new(Verdict::Invalid, &described)
        })
    }

    fn simple<M: Model>(
        &self,
        initial: &M,
        ops: &[&'a Op],
        decode: impl Fn(&Op) -> Result<decode::Typed<M>, String>,
    ) -> Problem {
        let (trace, ops) = self.trace(ops, |op| Ok([decode(op)?]))?;
        Ok(self.decide(initial, trace, &ops, search))
    }

    fn queue(&self, initial: Vec<crate::Value>, ops: &[&'a Op]) -> Problem {
        let added = initial.len() + ops.iter().filter(|op| op.function == Function::Enqueue).count();
        let removed = ops.iter().map(|op| match op.function {
            Function::Dequeue => usize::from(!op.result.is_nil()),
            Function::Drain => op.result.parts().map_or(0, <[Form]>::len),
            _ => 0,
        });
        let unaccounted = added.saturating_sub(removed.sum());
        // The first drain with an unknown outcome can remove whatever a later one can.
        let open_drains = ops.iter().filter(|op| op.function == Function::Drain && op.ok().is_none());
        let first = open_drains.min_by_key(|op| op.invoked_ns).map(|op| op.id);
        let (trace, ops) =
            self.trace(ops, |op| decode::queue(op, if Some(op.id) == first { unaccounted } else { 0 }))?;
        Ok(self.decide(&Draining::new(initial), trace, &ops, fast::queue::check))
    }

    /// Checks the requests and then the watches of an etcd report. The model `watch` checks only the watches.
    fn etcd(&self, ops: &[&'a Op], warnings: &mut Vec<String>) -> Problem {
        if self.pipeline.input.initial.is_some() {
            return Err(CheckError::Options(
                "the etcd model starts with an empty store\nhint: leave out --initial".to_owned(),
            ));
        }
        let (responses, requests): (Vec<&Op>, Vec<&Op>) = ops.iter().partition(|op| is_delivery(op));
        let (trace, requests) = self.trace(&requests, |op| Ok([formats::etcd::decode(op)?]))?;
        let mut received = Vec::new();
        for op in responses {
            let delivery =
                Delivery::of(op).map_err(|detail| self.pipeline.input.invalid(op.place, detail))?;
            received.push(Received { delivery, op });
        }
        let events: usize = received.iter().map(|it| it.delivery.events.len()).sum();
        let mut reason = format!("the watches returned {} in order", counted(events, "event"));

        let mut undecided = None;
        if self.pipeline.model == ModelKind::Etcd {
            let problem = etcd::check(&trace, &self.limits, warnings).problem(&requests, self.caveats);
            if received.is_empty() || problem.as_ref().is_some_and(|it| it.verdict == Verdict::Invalid) {
                return Ok(problem);
            }
            undecided = problem;
            let (subject, verb) = (counted(requests.len(), "operation"), is_or_are(requests.len()));
            reason = format!("{subject} {verb} linearizable under the etcd model, and {reason}");
        } else if events == 0 {
            undecided = Some(Analysis::new(Verdict::Unknown, "no watch returned an event"));
        }
        let problem = etcd::watches::check(&trace, &requests, &received).or(undecided);
        Ok(Some(problem.unwrap_or_else(|| Analysis::new(Verdict::Valid, &reason))))
    }

    /// Searches each group of keys that transactions tie together.
    fn transactions(&self, initial: &Form, ops: &[&'a Op]) -> Problem {
        let decoder = TxnDecoder::new(ops);
        let (trace, ops) = self.trace(ops, |op| Ok([decoder.decode(op)?]))?;
        let entries = trace.iter().map(|entry| {
            (&entry.op, entry.called, entry.returned.as_ref().map(|(time_ns, ret)| (*time_ns, ret)))
        });
        if let Some(at) = txn::find_unknown_version(entries) {
            let reason = format!("#{} compares with a version that no earlier reply returned", ops[at].id);
            return Ok(Found::Unknown(reason).problem(&ops, self.caveats));
        }
        let initial_of = |key: &str| match initial {
            Form::Map(values) => decoder.value(
                key,
                &values
                    .iter()
                    .find(|(name, _)| txn::key_name(ops[0], name) == key || name.name() == Some(key))?
                    .1,
            ),
            value => decoder.value(key, value),
        };
        worst(independent_groups(trace.iter().map(|entry| &entry.op)).into_iter().map(|group| {
            let (trace, ops): (Vec<_>, Vec<_>) =
                group.into_iter().map(|at| (trace[at].clone(), ops[at])).unzip();
            let keys = trace.iter().flat_map(|entry| entry.op.keys());
            let then = keys.filter_map(|key| Some(TxnOp::Put(key.clone(), initial_of(key)?))).collect();
            let store = Store::default()
                .step(&Txn { compares: Vec::new(), then, or_else: Vec::new() }, None)
                .unwrap_or_default();
            // Minimizing forgets replies, and a version means nothing without the reply that returned it.
            let may_minimize = trace.iter().all(|entry| entry.op.versions().next().is_none());
            Ok(self.decide(&store, trace, &ops, |store, trace, limits, is_wanted| {
                search(store, trace, limits, is_wanted && may_minimize)
            }))
        }))
    }

    /// Decides a trace with `check`, which knows only its times.
    fn decide<M: Model>(
        &self,
        initial: &M,
        trace: Vec<Entry<M::Op, M::Ret>>,
        ops: &[&'a Op],
        check: impl Fn(&M, &Trace<M>, &Limits<'_>, bool) -> Found,
    ) -> Option<Analysis> {
        let tied = TiedTrace::<M>::new(trace, ops, self.caveats.instants);
        let Outcome { found, is_one_case } =
            tied.decide(initial, &self.limits, |trace, limits, may_minimize| {
                check(initial, trace, limits, may_minimize)
            });
        let mut analysis = found.problem(ops, self.caveats)?;
        if is_one_case {
            analysis.explanation.push(Ties::ONE_CASE.to_owned());
        }
        Some(analysis)
    }

    fn trace<O, R, Steps: IntoIterator<Item = (O, Option<R>)>>(
        &self,
        ops: &[&'a Op],
        decode: impl Fn(&Op) -> Result<Steps, String>,
    ) -> Result<Traced<'a, O, R>, FormatError> {
        let (mut traced, mut idle_since_ns) = (Traced::default(), HashMap::new());
        for &op in ops {
            // An operation without an invocation began after the previous one of its process.
            let previous_ns = op
                .returned_ns
                .filter(|_| !op.process.is_nil())
                .and_then(|time_ns| idle_since_ns.insert(op.client, time_ns.saturating_add(1)));
            let called = op.invoked_ns.or(previous_ns).unwrap_or(0);
            let steps = decode(op).map_err(|detail| {
                self.pipeline.input.invalid(op.place, format!("{}: {detail}", self.pipeline.model))
            })?;
            traced.extend(
                steps
                    .into_iter()
                    .map(|(step, ret)| (Entry { op: step, called, returned: op.returned_ns.zip(ret) }, op)),
            );
        }
        Ok(traced)
    }
}

/// Returns the first invalid result, or else the first unknown one.
fn worst(problems: impl IntoIterator<Item = Problem>) -> Problem {
    let mut unknown = None;
    for problem in problems {
        match problem? {
            Some(analysis) if analysis.verdict == Verdict::Invalid => return Ok(Some(analysis)),
            analysis => unknown = unknown.or(analysis),
        }
    }
    Ok(unknown)
}
