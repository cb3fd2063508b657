//! Adds the replays at speed 1 to a run that already has its verdict.

use anyhow::Context;
use ordeal_report as report;
use ordeal_results::artifacts::{RealTimeReplay, RunResult};
use ordeal_results::verdict::{reload, speed};

/// Stores the result of the replays, and revises the verdict and the report.
///
/// # Errors
/// If a file of the run cannot be read or written.
pub fn add_real_time_replay(result: &mut RunResult, replay: RealTimeReplay) -> anyhow::Result<()> {
    let coverage = result.coverage.as_mut().context("the run has no coverage")?;
    let record = coverage.speed.as_mut().context("the run has no speed")?;
    record.replay = Some(replay);
    let record = record.clone();
    result.dir.write_coverage(coverage)?;
    speed::reconsider(result, &record)?;
    result.dir.write_result(result)?;
    Ok(result.dir.write_report(&report::html(&reload(result.clone())?))?)
}
