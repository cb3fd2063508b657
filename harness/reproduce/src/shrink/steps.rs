//! The reduction steps.

use std::time::Duration;

use ordeal_base::units::millis;
use ordeal_plan::timing::round_ms;
use ordeal_plan::{CLIENTS_PER_KEY_MAX, Options, Schedule, TIME_MS_MIN, fault_count, has_episodes};

use super::Search;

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
        let mut schedule = self.best.clone();
        schedule
            .entries
            .retain(|planned| planned.at_ms <= until_ms && planned.until_ms() + SUSPECT_MS >= from_ms);
        let Some(first) =
            schedule.entries.first().filter(|_| schedule.entries.len() < self.best.entries.len())
        else {
            return;
        };
        let shift_ms = first.at_ms.saturating_sub(MARGIN_MS);
        schedule.entries.iter_mut().for_each(|planned| *planned = planned.moved_to(planned.at_ms - shift_ms));
        schedule.options.time =
            Some(Duration::from_millis((2 * round_ms(&schedule.entries)).min(self.time_ms())));
        if (0..GUESS_REPLAYS).any(|_| self.replay(&schedule).is_some_and(|trial| trial.failed)) {
            self.accept(schedule);
        }
    }

    /// Removes the time after the failure.
    pub(super) fn truncate(&mut self) {
        let time_ms = self.time_ms();
        let by_failure = self.failed_ms.map(|ms| (ms + MARGIN_MS).next_multiple_of(100));
        for shorter_ms in [by_failure, Some(time_ms / 2), Some(time_ms * 3 / 4)].into_iter().flatten() {
            if (TIME_MS_MIN..self.time_ms()).contains(&shorter_ms) {
                let mut schedule = self.best.clone();
                schedule.options.time = Some(Duration::from_millis(shorter_ms));
                schedule.entries.retain(|planned| planned.at_ms < shorter_ms);
                // The observed failure times belong to the longer schedule.
                if self.try_candidate(schedule) {
                    self.failed_ms = None;
                }
            }
        }
    }

    /// Removes as many faults as possible, in halves at first and finally one by one.
    pub(super) fn remove_faults(&mut self) {
        let mut size = fault_count(&self.best.entries);
        while size > 0 {
            let mut kept = 0;
            while kept < fault_count(&self.best.entries) && !self.is_exhausted {
                if !self.try_candidate(self.without(&(kept..kept + size))) {
                    kept += size;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Reduces the numbers of clients, keys, groups and shards.
    pub(super) fn reduce_load(&mut self) {
        let numbers: [fn(&mut Options) -> &mut Option<u32>; 4] = [
            |options| &mut options.clients,
            |options| &mut options.keys,
            |options| &mut options.groups,
            |options| &mut options.shards,
        ];
        for field in numbers {
            // Try 1 first, and otherwise halve the number while the schedule still fails.
            if !self.lower(field, |_| 1) {
                while self.lower(field, |number| number.div_ceil(2)) {}
            }
        }
    }

    fn lower(&mut self, field: fn(&mut Options) -> &mut Option<u32>, reduce: fn(u32) -> u32) -> bool {
        let mut schedule = self.best.clone();
        let number = field(&mut schedule.options);
        *number = number.map(reduce);
        let Options { clients, keys, groups, shards, .. } = &schedule.options;
        let keys_min = clients.map(|clients| clients.div_ceil(CLIENTS_PER_KEY_MAX));
        let is_valid = *keys >= keys_min && shards >= groups;
        is_valid && self.try_candidate(schedule)
    }

    /// Halves the duration of each fault where possible.
    pub(super) fn shorten(&mut self) {
        // An episode decides its own duration.
        if has_episodes(&self.best.entries) {
            return;
        }
        for at in 0..self.best.entries.len() {
            let mut schedule = self.best.clone();
            let for_ms = &mut schedule.entries[at].for_ms;
            *for_ms = (*for_ms / 2 / 10 * 10).max(FAULT_MS_MIN.min(*for_ms));
            self.try_candidate(schedule);
        }
    }

    pub(super) fn time_ms(&self) -> u64 {
        self.best.options.time.map_or(0, millis)
    }
}

/// Moves the remaining episodes together, so that fewer episodes also mean a shorter run.
pub(super) fn close_gaps(schedule: &mut Schedule) {
    if !has_episodes(&schedule.entries) {
        return;
    }
    let mut end_ms = 0;
    for episode in &mut schedule.entries {
        episode.at_ms = end_ms;
        end_ms += episode.for_ms;
    }
    schedule.options.time = Some(Duration::from_millis(end_ms.max(TIME_MS_MIN)));
}
