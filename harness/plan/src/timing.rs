//! Changes the times of a schedule: repeats it, or converts it to another speed.

use std::time::Duration;

use ordeal_base::units::millis;
use ordeal_lab::clocks::Speed;

use super::{Entry, TIME_MS_MAX, TIME_MS_MIN, has_episodes};

/// The pause between two rounds of timed faults. An episode needs none, since it ends with a cluster that serves.
const RECOVERY_MS: u64 = 1_000;
/// The shortest round. Episodes without times would otherwise be repeated without end.
const ROUND_MS_MIN: u64 = 250;
/// The most entries that repetition makes, which bounds the size of the stored plan.
const REPEATED_MAX: u64 = 100_000;

/// Gives the faults whose lines have no duration the rest of `time_ms`.
pub fn close_open_ends(entries: &mut [Entry], time_ms: u64) {
    for entry in entries.iter_mut().filter(|entry| entry.for_ms == Entry::UNTIL_END) {
        entry.for_ms = time_ms.saturating_sub(entry.at_ms).max(ROUND_MS_MIN);
    }
}

/// Returns the length of one round of entries that are repeated.
pub fn round_ms(entries: &[Entry]) -> u64 {
    let pause_ms = if has_episodes(entries) { 0 } else { RECOVERY_MS };
    (entries.iter().map(Entry::until_ms).max().unwrap_or(0) + pause_ms).max(ROUND_MS_MIN)
}

/// Returns as many rounds of the entries as fit into `time_ms`, and at least one.
pub fn repeated(entries: &[Entry], time_ms: u64) -> Vec<Entry> {
    let round_ms = round_ms(entries);
    let rounds = (time_ms / round_ms).min(REPEATED_MAX / entries.len().max(1) as u64);
    let mut repeated = entries.to_vec();
    for round in 1..rounds {
        for entry in entries {
            if entry.is_untimed_episode() {
                repeated.push(entry.clone());
            } else {
                repeated.push(entry.moved_to(entry.at_ms + round * round_ms));
            }
        }
    }
    repeated
}

/// Converts the entries and the time of a schedule to another speed, so that they mean the same on the nodes' clocks.
pub fn rescale(entries: &mut [Entry], time: Option<&mut Duration>, from: Speed, to: Speed) {
    if from == to {
        return;
    }
    // Rounds up, because a duration of zero has a meaning of its own.
    let scale = |ms: u64| ms.saturating_mul(from.factor().into()).div_ceil(to.factor().into());
    for entry in entries {
        let at_ms = scale(entry.at_ms);
        let for_ms = match entry.for_ms {
            Entry::UNTIL_END => Entry::UNTIL_END,
            for_ms => (scale(entry.until_ms()) - at_ms).max(for_ms.min(1)),
        };
        *entry = Entry { for_ms, ..entry.moved_to(at_ms) };
    }
    if let Some(time) = time {
        *time = Duration::from_millis(scale(millis(*time)).clamp(TIME_MS_MIN, TIME_MS_MAX));
    }
}
