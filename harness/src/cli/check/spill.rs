//! Checks a key-value history that exceeds the memory limit, by splitting it by key into files and checking
//! each in turn.

use std::collections::BTreeSet;
use std::time::Instant;

use ordeal_history::Budget;
use ordeal_history::check::spill::Parts;
use ordeal_history::check::{Interim, Pipeline, Strictness};

use crate::artifacts::FaultSpan;
use crate::cli::Failure;
use crate::cli::input::Subject;
use crate::exit::Cause;
use crate::run::progress::Screen;
use crate::verdict::{Observations, PartialCheck};

/// A part may take half of the memory. The search gets the other half.
const MEMORY_DIVISOR: usize = 2;

pub(super) fn is_large(pipeline: &Pipeline) -> Result<bool, Failure> {
    let bytes = pipeline.input.bytes_in_memory().map_err(Failure::of(Cause::BadInput))?;
    // Only linearizability is checked in parts. Sequential consistency, for one, is not local.
    let is_linearizability = pipeline.weaker_promise().is_none()
        && pipeline.consistency_models.iter().all(|model| model.consistency().is_some());
    Ok(pipeline.model.is_key_value()
        && is_linearizability
        && !pipeline.negative_balances
        && pipeline.strictness == Strictness::Standard
        && bytes > pipeline.budget.memory_bytes / MEMORY_DIVISOR)
}

/// Returns the result, the warnings, and what the history observed.
pub(super) fn check(
    subject: &Subject,
    shards: Option<u32>,
) -> Result<(PartialCheck, Vec<String>, Observations), Failure> {
    let started = Instant::now();
    let (parts, spans, budget) = (partition(subject)?, &subject.spans, &subject.pipeline.budget);
    let screen = Screen::new();
    let mut checker = PartChecker {
        parts: &parts,
        spans,
        shards,
        final_from_ns: subject.pipeline.final_from_ns,
        screen: &screen,
        budget: *budget,
        started,
        interim: &subject.pipeline.interim,
        observed: Observations::default(),
    };
    checker.budget.memory_bytes /= MEMORY_DIVISOR;
    let mut partial: Vec<PartialCheck> = Vec::new();
    let mut undecided = Vec::new();
    for part in 0..parts.len() {
        let result = checker.check(part, parts.len() - part)?;
        if result.undecided() > 0 {
            undecided.push(part);
        }
        partial.push(result);
    }
    // Most parts finish quickly. Their unused time goes to a second attempt at the undecided ones.
    for (at, &part) in undecided.iter().enumerate().filter(|_| parts.len() > 1) {
        let rechecked = checker.check(part, undecided.len() - at)?;
        if rechecked.undecided() < partial[part].undecided() {
            partial[part] = rechecked;
        }
    }
    screen.clear();
    let mut merged = PartialCheck::default();
    partial.into_iter().for_each(|part| merged.join(part));
    let observed = checker.observed;
    Ok((merged, parts.warnings, observed))
}

/// Writes the operations on the selected keys to parts.
fn partition(subject: &Subject) -> Result<Parts, Failure> {
    let (pipeline, mut fits, mut known_keys) = (&subject.pipeline, Ok(()), BTreeSet::new());
    let parts = Parts::of_input(
        &pipeline.input,
        pipeline.budget.memory_bytes / MEMORY_DIVISOR,
        &mut |op, key, call| {
            if !pipeline.keys.is_empty() && !known_keys.contains(key) {
                known_keys.insert(key.to_owned());
            }
            let is_selected = pipeline.selects(key);
            if is_selected && fits.is_ok() {
                fits = pipeline.require_call(op, call);
            }
            is_selected
        },
    );
    let parts = parts.map_err(Failure::of(Cause::BadInput))?;
    pipeline.require_keys(known_keys.into_iter()).and(fits).map_err(|error| subject.failure(error))?;
    Ok(parts)
}

struct PartChecker<'a> {
    parts: &'a Parts,
    spans: &'a [FaultSpan],
    /// The number of shards, if the history belongs to a run.
    shards: Option<u32>,
    final_from_ns: Option<u64>,
    screen: &'a Screen,
    /// The budget of all parts, since `started`.
    budget: Budget,
    started: Instant,
    interim: &'a Interim,
    /// The observations in the parts checked so far.
    observed: Observations,
}

impl PartChecker<'_> {
    /// Checks one of the `left` remaining parts, in its share of the time.
    fn check(&mut self, part: usize, left: usize) -> Result<PartialCheck, Failure> {
        let history = self.parts.load(part).map_err(Failure::of(Cause::BadInput))?;
        self.observed.add(&history);
        let time = self.budget.time.saturating_sub(self.started.elapsed());
        let share = u32::try_from(left).map_or(time, |left| time / left);
        let mut report =
            ordeal_history::check(&history, &Budget { time: share, ..self.budget }, &|progress| {
                let (done, keys) = (progress.keys_done, progress.keys);
                self.screen.progress(|| {
                    format!("checking: part {} of {}, {done} of {keys} keys", part + 1, self.parts.len())
                });
            });
        self.parts.caveats.apply(&history, &mut report);
        self.interim.note(report.verdict, || report.sentence());
        let mut partial = PartialCheck::of_run(self.shards).with_final_reads(self.final_from_ns);
        partial.add(&history, report, self.spans);
        Ok(partial)
    }
}
