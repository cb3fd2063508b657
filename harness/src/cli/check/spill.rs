//! Checks a key-value history that exceeds the memory limit, by splitting it by key into files and checking
//! each in turn.

use std::collections::BTreeSet;
use std::time::Instant;

use ordeal_history::check::spill::Parts;
use ordeal_history::check::{Pipeline, Strictness};
use ordeal_history::{Budget, Progress};
use ordeal_output::progress::Screen;
use ordeal_results::verdict::{Observations, PartialCheck};

use crate::cli::input::Subject;
use crate::cli::{Failure, input_error};

/// A part may take half of the memory. The search gets the other half.
const MEMORY_DIVISOR: usize = 2;

pub(super) fn is_large(pipeline: &Pipeline) -> Result<bool, Failure> {
    let bytes = pipeline.input.bytes_in_memory().map_err(input_error)?;
    // Only linearizability is checked in parts. Sequential consistency, for one, is not local.
    let is_linearizability = pipeline.weaker_promise().is_none()
        && pipeline.consistency_models.iter().all(|model| model.consistency().is_some());
    Ok(pipeline.model.is_key_value()
        && is_linearizability
        && !pipeline.negative_balances
        && pipeline.strictness == Strictness::Standard
        && bytes > pipeline.budget.memory_bytes / MEMORY_DIVISOR)
}

/// Returns the result, the warnings, and what the history observed. Only the history of a run has `shards`.
pub(super) fn check(
    subject: &Subject,
    shards: Option<u32>,
) -> Result<(PartialCheck, Vec<String>, Observations), Failure> {
    let started = Instant::now();
    let pipeline = &subject.pipeline;
    let parts = partition(subject)?;
    let screen = Screen::new();
    // The observations in the parts checked so far.
    let mut observed = Observations::default();
    // Checks one of the `left` remaining parts, in its share of the time that all parts have since `started`.
    let mut check_part = |part: usize, left: usize| -> Result<PartialCheck, Failure> {
        let history = parts.load(part).map_err(input_error)?;
        observed.add(&history);
        let time = pipeline.budget.time.saturating_sub(started.elapsed());
        let share = u32::try_from(left).map_or(time, |left| time / left);
        let budget = Budget { time: share, memory_bytes: pipeline.budget.memory_bytes / MEMORY_DIVISOR };
        let mut report = ordeal_history::check(&history, &budget, &|Progress { keys_done, keys, .. }| {
            screen.progress(|| {
                format!("checking: part {} of {}, {keys_done} of {keys} keys", part + 1, parts.len())
            });
        });
        parts.caveats.apply(&history, &mut report);
        pipeline.interim.note(report.verdict, || report.sentence());
        let mut partial = PartialCheck::of_run(shards).with_final_reads(pipeline.final_from_ns);
        partial.add(&history, report, &subject.spans);
        Ok(partial)
    };
    let mut partial: Vec<PartialCheck> = Vec::new();
    let mut undecided = Vec::new();
    for part in 0..parts.len() {
        let result = check_part(part, parts.len() - part)?;
        if result.undecided() > 0 {
            undecided.push(part);
        }
        partial.push(result);
    }
    // Most parts finish quickly. Their unused time goes to a second attempt at the undecided ones.
    for (at, &part) in undecided.iter().enumerate().filter(|_| parts.len() > 1) {
        let rechecked = check_part(part, undecided.len() - at)?;
        if rechecked.undecided() < partial[part].undecided() {
            partial[part] = rechecked;
        }
    }
    screen.clear();
    let mut merged = PartialCheck::default();
    partial.into_iter().for_each(|part| merged.join(part));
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
    let parts = parts.map_err(input_error)?;
    pipeline.require_keys(known_keys.into_iter()).and(fits).map_err(|error| subject.failure(error))?;
    Ok(parts)
}
