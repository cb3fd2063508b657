//! Recognizes a command whose acknowledgements were held back by a buffer, so that no earlier state had one to lose.
//!
//! Lines that arrive together prove nothing, since many programs end with a summary. So the check is asked: if it takes
//! some of the lines for a promise that an earlier state already keeps, they stood for a step of their own.

use std::time::Duration;

use super::record::Recording;
use super::runner::Runner;
use crate::restart::{Recovered, Restart};

/// The last step, together with any summary, is assumed to print no more lines than this.
const LAST_LINES_MAX: usize = 16;

/// A busy machine delays a line now and then. A buffer shows in arrivals of at least so many lines on average.
const BUFFERED_LINES_MIN: usize = 4;

/// Returns whether the lines arrived at once or in a few batches, of which the first acknowledges several steps.
pub(super) fn has_held_lines_back(
    runner: &Runner<'_>,
    recording: &Recording,
    timeout: Duration,
) -> anyhow::Result<bool> {
    let Recording { journal, history, script, .. } = recording;
    let all_lines = history.acknowledged(u64::MAX);
    let mut totals =
        Vec::from_iter(journal.entries().iter().map(|entry| history.acknowledged(entry.time_ns)));
    let arrival = totals.partition_point(|total| *total == 0);
    totals.push(all_lines);
    let lines = totals[arrival];
    totals.dedup();
    let batches = totals.iter().filter(|total| **total > 0).count();
    if lines < 2 || (batches > 1 && all_lines < BUFFERED_LINES_MIN * batches) {
        return Ok(false);
    }
    let accepts = |point: usize, lines: usize| {
        let history = history.first_lines(lines);
        let restart = Restart::new(&history, script, u64::MAX, timeout);
        let recovery = runner.restart(&journal.image(point)?, restart, "control")?;
        anyhow::Ok(matches!(recovery.outcome, Recovered::Valid))
    };
    if accepts(0, lines)? {
        return Ok(false);
    }
    // Bisect for a state just before the last step.
    let (mut before, mut after) = (0, arrival);
    while after - before > 1 {
        let middle = before.midpoint(after);
        if accepts(middle, lines)? {
            after = middle;
        } else {
            before = middle;
        }
    }
    for earlier in (1..lines).rev().take(LAST_LINES_MAX) {
        if accepts(before, earlier)? {
            return Ok(!accepts(0, earlier)?);
        }
    }
    Ok(false)
}
