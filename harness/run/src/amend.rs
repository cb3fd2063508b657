//! Adds the replays at speed 1 to a run that already has its verdict.

use anyhow::Context;
use ordeal_report as report;
use ordeal_results::artifacts::{RealTimeReplay, Summary};
use ordeal_results::verdict::{reload, speed};

/// Stores the result of the replays, and revises the verdict and the report.
///
/// # Errors
/// If a file of the run cannot be read or written.
pub fn add_real_time_replay(summary: &mut Summary, replay: RealTimeReplay) -> anyhow::Result<()> {
    let dir = summary.run_dir();
    let mut coverage = dir.read_coverage().context("the run has no coverage")?;
    let record = coverage.speed.as_mut().context("the run has no speed")?;
    record.replay = Some(replay);
    speed::reconsider(summary, record)?;
    dir.write_coverage(&coverage)?;
    dir.write_summary(summary)?;
    Ok(dir.write_report(&report::html(&reload(&dir, summary.clone())?))?)
}
