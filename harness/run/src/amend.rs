//! Gives a run that has ended what it could not write itself: its replays at speed 1, or its verdict if it was killed.

use anyhow::Context;
use ordeal_history::Budget;
use ordeal_output::problem::Problem;
use ordeal_report as report;
use ordeal_results::artifacts::{RealTimeReplay, RunDir, RunResult};
use ordeal_results::verdict::{RunFacts, conclude, reload, speed};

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

/// Checks what a run had recorded when it was killed for this `reason`, and stores its verdict and its report.
///
/// # Errors
/// If a file of the run is missing or damaged.
pub fn conclude_killed(
    dir: &RunDir,
    system: &str,
    reason: Problem,
    budget: &Budget,
) -> anyhow::Result<RunResult> {
    let mut problems = dir.read_problems_so_far();
    if !problems.contains(&reason) {
        problems.push(reason);
    }
    let facts = RunFacts { problems, system: system.to_owned(), broke_off: true, ..RunFacts::default() };
    let concluded = conclude(dir, facts, budget, &|_| {})?;
    dir.write_report(&report::html(&concluded))?;
    dir.write_result(&concluded.result)?;
    Ok(concluded.result)
}
