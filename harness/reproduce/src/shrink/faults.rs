//! The faults of a schedule as one list, from which shrinking removes ranges.
//!
//! Each step of a walk has its own position in that list. Any other entry has one. [`ordeal_plan::fault_count`] is its length.

use std::ops::Range;

use ordeal_plan::{Entry, Item};

/// Returns the text of the fault at each position.
pub(super) fn names(entries: &[Entry]) -> Vec<String> {
    let mut names = Vec::new();
    for entry in entries {
        match entry.episode() {
            Some(episode) if entry.walk_length() > 0 => {
                names.extend(episode.sequence.walk.iter().map(ToString::to_string));
            }
            _ => names.push(entry.item.to_string()),
        }
    }
    names
}

/// Returns the entries without the faults at some positions. A walk gives up the time of the steps that it loses.
pub(super) fn without(entries: &[Entry], removed: &Range<usize>) -> Vec<Entry> {
    let mut remaining = Vec::new();
    let mut first = 0;
    for entry in entries {
        let count = entry.fault_count();
        let start = removed.start.saturating_sub(first).min(count);
        let end = removed.end.saturating_sub(first).min(count);
        first += count;
        let kept = count - (end - start);
        if kept == 0 {
            continue;
        }
        let mut entry = entry.clone();
        if let Item::Episode(episode) = &mut entry.item
            && kept < count
        {
            episode.sequence.walk.drain(start..end);
            entry.for_ms = (entry.for_ms * kept as u64).div_ceil(count as u64);
        }
        remaining.push(entry);
    }
    remaining
}

#[cfg(test)]
mod tests {
    use ordeal_plan::{Schedule, fault_count};

    use super::*;

    #[test]
    fn a_range_may_cross_walks_and_other_episodes() {
        let text = "0 episode walk steps kill n1 then return n1 for 4\n4 episode partition for 2\n\
                    6 episode walk steps cut n2 then lead n3 then pause n1 for 3\n";
        let entries = text.parse::<Schedule>().unwrap().entries;
        assert_eq!(fault_count(&entries), 6);

        let shorter = without(&entries, &(1..4));
        assert_eq!(names(&shorter), ["kill n1", "lead n3", "pause n1"]);
        assert_eq!(Vec::from_iter(shorter.iter().map(|entry| entry.for_ms)), [2_000, 2_000]);
        assert_eq!(names(&without(&entries, &(3..9))), ["kill n1", "return n1", "episode partition seed 0"]);
    }
}
