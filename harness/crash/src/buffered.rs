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

/// Returns whether all lines arrived at once, although they acknowledge several steps.
pub(super) fn has_held_lines_back(
    runner: &Runner<'_>,
    recording: &Recording,
    timeout: Duration,
) -> anyhow::Result<bool> {
    let Recording { journal, history, script, .. } = recording;
    let lines = history.acknowledged(u64::MAX);
    let arrival = journal.entries().partition_point(|entry| history.acknowledged(entry.time_ns) == 0);
    if lines < 2 || history.acknowledged(journal.time_ns(arrival)) < lines {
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
