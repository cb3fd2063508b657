//! The reduction steps.

use std::time::Duration;

use ordeal_harness_core::internal::{has_episodes, millis, round_ms};

use super::Search;
use crate::plan::{CLIENTS_PER_KEY_MAX, Overrides, Script, TIME_MS_MIN};

/// The time kept after the latest observed failure, because other replays may fail a little later.
const MARGIN_MS: u64 = 1_000;
/// The shortest fault. A shorter one would end before it is verified.
const FAULT_MS_MIN: u64 = 250;

/// The time before a failure in which a fault is a suspect, and the replays of the suspects alone.
const SUSPECT_MS: u64 = 3_000;
const GUESS_REPLAYS: u32 = 2;

impl Search<'_> {
    /// Tries only the faults around the failure, moved to the start of the run.
    pub(super) fn try_suspects(&mut self, (from_ms, until_ms): (u64, u64)) {
        let mut script = self.best.clone();
        script
            .faults
            .retain(|planned| planned.at_ms <= until_ms && planned.until_ms() + SUSPECT_MS >= from_ms);
        let Some(first) = script.faults.first().filter(|_| script.faults.len() < self.best.faults.len())
        else {
            return;
        };
        let shift_ms = first.at_ms.saturating_sub(MARGIN_MS);
        script.faults.iter_mut().for_each(|planned| *planned = planned.moved_to(planned.at_ms - shift_ms));
        script.asked.time = Some(Duration::from_millis((2 * round_ms(&script.faults)).min(self.time_ms())));
        if (0..GUESS_REPLAYS).any(|_| self.replay(&script).is_some_and(|trial| trial.failed)) {
            self.accept(script);
        }
    }

    /// Removes the time after the failure.
    pub(super) fn truncate(&mut self) {
        let time_ms = self.time_ms();
        let by_failure = self.failed_ms.map(|ms| (ms + MARGIN_MS).next_multiple_of(100));
        for shorter_ms in [by_failure, Some(time_ms / 2), Some(time_ms * 3 / 4)].into_iter().flatten() {
            if (TIME_MS_MIN..self.time_ms()).contains(&shorter_ms) {
                let mut script = self.best.clone();
                script.asked.time = Some(Duration::from_millis(shorter_ms));
                script.faults.retain(|planned| planned.at_ms < shorter_ms);
                // The observed failure times belong to the longer schedule.
                if self.try_candidate(script) {
                    self.failed_ms = None;
                }
            }
        }
    }

    /// Removes as many faults as possible, in halves at first and finally one by one.
    pub(super) fn remove_faults(&mut self) {
        let mut size = self.best.faults.len();
        while size > 0 {
            let mut kept = 0;
            while kept < self.best.faults.len() && !self.is_exhausted {
                let mut script = self.best.clone();
                script.faults.drain(kept..(kept + size).min(script.faults.len()));
                close_gaps(&mut script);
                if !self.try_candidate(script) {
                    kept += size;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Reduces the numbers of clients, keys, groups and shards.
    pub(super) fn reduce_load(&mut self) {
        let numbers: [fn(&mut Overrides) -> &mut Option<u32>; 4] = [
            |overrides| &mut overrides.clients,
            |overrides| &mut overrides.keys,
            |overrides| &mut overrides.groups,
            |overrides| &mut overrides.shards,
        ];
        for field in numbers {
            // Try 1 first, and otherwise halve the number while the schedule still fails.
            if !self.lower(field, |_| 1) {
                while self.lower(field, |number| number.div_ceil(2)) {}
            }
        }
    }

    fn lower(&mut self, field: fn(&mut Overrides) -> &mut Option<u32>, reduce: fn(u32) -> u32) -> bool {
        let mut script = self.best.clone();
        let number = field(&mut script.asked);
        *number = number.map(reduce);
        let Overrides { clients, keys, groups, shards, .. } = &script.asked;
        let keys_min = clients.map(|clients| clients.div_ceil(CLIENTS_PER_KEY_MAX));
        let is_valid = *keys >= keys_min && shards >= groups;
        is_valid && self.try_candidate(script)
    }

    /// Halves the duration of each fault where possible.
    pub(super) fn shorten(&mut self) {
        // An episode decides its own duration.
        if has_episodes(&self.best.faults) {
            return;
        }
        for at in 0..self.best.faults.len() {
            let mut script = self.best.clone();
            let for_ms = &mut script.faults[at].for_ms;
            *for_ms = (*for_ms / 2 / 10 * 10).max(FAULT_MS_MIN.min(*for_ms));
            self.try_candidate(script);
        }
    }

    pub(super) fn time_ms(&self) -> u64 {
        self.best.asked.time.map_or(0, millis)
    }
}

/// Moves the remaining episodes together, so that fewer episodes also mean a shorter run.
pub(super) fn close_gaps(script: &mut Script) {
    if !has_episodes(&script.faults) {
        return;
    }
    let mut end_ms = 0;
    for episode in &mut script.faults {
        episode.at_ms = end_ms;
        end_ms += episode.for_ms;
    }
    script.asked.time = Some(Duration::from_millis(end_ms.max(TIME_MS_MIN)));
}
