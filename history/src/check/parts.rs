//! The pipeline for a key-value history that exceeds the memory limit: it is split by key into files, which are
//! checked in turn.

use std::collections::BTreeSet;
use std::time::Instant;

use super::report::{Report, Verdict};
use super::spill::Parts;
use super::{Budget, CheckError, Interim, Observations, Pipeline, Progress, Strictness};
use crate::history::History;

/// A part may take half of the memory. The search gets the other half.
const MEMORY_DIVISOR: usize = 2;

/// The result of [`Pipeline::run_in_parts`].
#[derive(Debug)]
pub struct CheckedParts<T> {
    /// The digest of each part.
    pub parts: Vec<T>,
    /// Warnings about the file.
    pub warnings: Vec<String>,
    /// The observations of all parts together.
    pub observations: Observations,
}

/// The progress of a check in parts.
#[derive(Debug, Clone, Copy)]
pub struct PartProgress {
    /// The part that is being checked, from 0.
    pub part: usize,
    /// The number of parts.
    pub parts: usize,
    /// The progress within that part.
    pub progress: Progress,
}

struct CheckedPart<T> {
    digest: T,
    undecided_keys: usize,
}

impl Pipeline {
    /// Whether the history is too large for [`Pipeline::run`], and can be checked in parts.
    ///
    /// # Errors
    /// If the file is unreadable or its format unknown.
    pub fn needs_parts(&self) -> Result<bool, CheckError> {
        let bytes = self.input.bytes_in_memory()?;
        // Only linearizability is checked in parts. Sequential consistency, for one, is not local.
        let is_linearizability = self.weaker_promise().is_none()
            && self.consistency_models.iter().all(|model| model.consistency().is_some());
        Ok(self.model.is_key_value()
            && is_linearizability
            && !self.negative_balances
            && self.strictness == Strictness::Standard
            && bytes > self.part_bytes())
    }

    /// Checks the keys for linearizability, part by part. Of each part and its report, only the result of `digest`
    /// stays in memory.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub fn run_in_parts<T>(
        &self,
        progress: &(dyn Fn(PartProgress) + Sync),
        digest: impl Fn(&History, Report) -> T,
    ) -> Result<CheckedParts<T>, CheckError> {
        let started = Instant::now();
        let parts = self.partition()?;
        let count = parts.len();
        let mut observations = Observations::default();
        // Checks one of the `left` remaining parts, in its share of the time that all parts have since `started`.
        let mut check_part = |part: usize, left: usize| -> Result<CheckedPart<T>, CheckError> {
            let mut history = parts.load(part)?;
            history.notation = parts.caveats.notation.clone();
            observations.add(&history);
            let time = self.budget.time.saturating_sub(started.elapsed());
            let share = u32::try_from(left).map_or(time, |left| time / left);
            let budget = Budget { time: share, memory_bytes: self.part_bytes() };
            let of_part = |within| progress(PartProgress { part, parts: count, progress: within });
            let interim = Interim::default();
            let mut report = super::check_noting(
                &history,
                parts.caveats.instants,
                &budget,
                &of_part,
                interim.stop_flag(),
                &interim,
            );
            parts.caveats.apply(&history, &mut report);
            self.interim.note(report.verdict, || report.reason());
            let undecided_keys = report.keys.iter().filter(|key| key.verdict == Verdict::Unknown).count();
            Ok(CheckedPart { digest: digest(&history, report), undecided_keys })
        };
        let mut checked = Vec::new();
        let mut undecided = Vec::new();
        for part in 0..count {
            let result = check_part(part, count - part)?;
            if result.undecided_keys > 0 {
                undecided.push(part);
            }
            checked.push(result);
        }
        // Most parts finish quickly. Their unused time goes to a second attempt at the undecided ones.
        if count > 1 {
            for (at, &part) in undecided.iter().enumerate() {
                let rechecked = check_part(part, undecided.len() - at)?;
                if rechecked.undecided_keys < checked[part].undecided_keys {
                    checked[part] = rechecked;
                }
            }
        }
        let digests = checked.into_iter().map(|part| part.digest).collect();
        Ok(CheckedParts { parts: digests, warnings: parts.warnings, observations })
    }

    fn part_bytes(&self) -> usize {
        self.budget.memory_bytes / MEMORY_DIVISOR
    }

    /// Writes the operations on the selected keys to parts.
    fn partition(&self) -> Result<Parts, CheckError> {
        let mut fits = Ok(());
        let mut known_keys = BTreeSet::new();
        let parts = Parts::of_input(&self.input, self.part_bytes(), &mut |op, key, call| {
            if !self.keys.is_empty() && !known_keys.contains(key) {
                known_keys.insert(key.to_owned());
            }
            let is_selected = self.selects(key);
            if is_selected && fits.is_ok() {
                fits = self.require_call(op, call);
            }
            is_selected
        })?;
        self.require_keys(known_keys.into_iter()).and(fits)?;
        Ok(parts)
    }
}
