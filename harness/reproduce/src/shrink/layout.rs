//! Turns a selection of faults into a schedule.
//!
//! The *compact* layout closes the gaps that the other faults leave. It is quick and easy to read, and is enough for most
//! failures. The other layout keeps the times and the waits of the original.

use std::time::Duration;

use ordeal_base::units::millis;
use ordeal_plan::timing::round_ms;
use ordeal_plan::{Entry, Schedule, TIME_MS_MIN, Trigger, has_episodes, timed_families};

use super::course::Course;
use super::walks::EpisodeList;

/// The longest quiet time before, between and after the timed faults of a compact schedule.
const GAP_MS: u64 = 1_000;
/// The length of a compact run without faults.
const CALM_MS: u64 = 4_000;
/// The most time that is planned for the last episode of a compact schedule. It runs to its end anyway, and its recorded time
/// may include the wait for a stuck node, which a fixed system would spend idle.
const LAST_EPISODE_MS: u64 = 4_000;
/// Repetition fills about this time.
const REPEATED_MS: u64 = 20_000;
/// A round of episodes takes about this much longer than its steps, because the cluster has to recover.
const RECOVERY_MS: u64 = 2_000;
const ROUNDS_MAX: u64 = 6;

/// Which faults a candidate has, and how they are laid out.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape {
    /// Positions in the course, ascending.
    pub(super) faults: Vec<usize>,
    pub(super) is_compact: bool,
    /// Whether the faults are repeated on one cluster, which gives a race several chances for one start.
    pub(super) is_repeated: bool,
}

impl Shape {
    pub(super) fn schedule(&self, course: &Course) -> Schedule {
        let original_ms = course.schedule.options.settings().time_ms;
        let shown_ms = course.timeline.shown_ms.map_or(original_ms, |ms| original_ms.min(ms + GAP_MS));
        let entries = match has_episodes(&course.schedule.entries) {
            true => EpisodeList::of(course, &self.faults, self.is_compact),
            false => self.timed_entries(course),
        };
        let end_ms = entries.iter().map(Entry::until_ms).max();
        let time_ms = match end_ms {
            None if self.is_compact => shown_ms.min(CALM_MS),
            None => shown_ms,
            Some(end_ms) if has_episodes(&entries) && self.is_compact && !self.is_repeated => {
                end_ms.min(entries.last().map_or(0, |last| last.at_ms) + LAST_EPISODE_MS)
            }
            Some(end_ms) if has_episodes(&entries) => end_ms,
            Some(end_ms) if self.is_compact && !entries.iter().any(awaits_event) => end_ms + GAP_MS,
            Some(end_ms) => shown_ms.max(end_ms),
        };
        let mut schedule = Schedule { options: course.schedule.options.clone(), entries };
        schedule.options.time = Some(Duration::from_millis(time_ms.max(TIME_MS_MIN)));
        schedule
    }

    fn timed_entries(&self, course: &Course) -> Vec<Entry> {
        let mut entries = Vec::new();
        for &position in &self.faults {
            let fault = &course.faults[position];
            let mut entry = course.schedule.entries[fault.entry].clone();
            if let Some(shown_ms) = course.timeline.shown_ms {
                entry.for_ms = entry.for_ms.min(shown_ms.saturating_sub(fault.at_ms) + GAP_MS);
            }
            entries.push(entry);
        }
        entries.sort_by_key(|entry| entry.at_ms);
        // Nobody knows when an event comes, so the faults around it cannot be moved.
        if self.is_compact && !entries.iter().any(awaits_event) {
            close_gaps(&mut entries, GAP_MS);
        }
        entries
    }
}

/// Moves timed faults forward, so that at most `gap_ms` pass without any. Those that overlap still do.
pub(super) fn close_gaps(entries: &mut [Entry], gap_ms: u64) {
    let mut shift_ms = 0;
    let mut end_ms = 0;
    for entry in entries {
        shift_ms += (entry.at_ms - shift_ms).saturating_sub(end_ms + gap_ms);
        *entry = entry.moved_to(entry.at_ms - shift_ms);
        end_ms = end_ms.max(entry.until_ms());
    }
}

/// Returns whether repetition could help a schedule. A change of members or shards cannot simply be made again.
pub(super) fn can_repeat(schedule: &Schedule) -> bool {
    let changes_cluster =
        timed_families(&schedule.entries).iter().any(|kind| kind.is_change() || kind.is_of_groups());
    !changes_cluster && rounds(schedule) > 1
}

/// Makes a schedule repeat its faults.
pub(super) fn repeat(schedule: &mut Schedule) {
    let once_ms = schedule.options.time.map_or(0, millis);
    if schedule.entries.is_empty() {
        schedule.options.time = Some(Duration::from_millis(once_ms.max(REPEATED_MS)));
        return;
    }
    schedule.options.repeat = Some(true);
    let time_ms = rounds(schedule).max(2) * round_ms(&schedule.entries);
    schedule.options.time = Some(Duration::from_millis(time_ms.max(once_ms)));
}

fn rounds(schedule: &Schedule) -> u64 {
    (REPEATED_MS / (round_ms(&schedule.entries) + RECOVERY_MS)).min(ROUNDS_MAX)
}

pub(super) fn awaits_event(entry: &Entry) -> bool {
    !matches!(entry.trigger, None | Some(Trigger::Answered(_)))
}
