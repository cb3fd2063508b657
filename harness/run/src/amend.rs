//! Adds what later runs have shown to a run that has ended, and gives one that was killed its verdict.

use anyhow::Context;
use ordeal_history::Budget;
use ordeal_output::problem::Problem;
use ordeal_output::progress::{explain, say};
use ordeal_report as report;
use ordeal_results::artifacts::{RealTimeReplay, RunDir, RunResult, RunState};
use ordeal_results::diagnosis::log_contrast::Contrast;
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

/// Chooses the log lines of a failing run and of its shrunk run by their contrast with other runs, and revises their
/// diagnoses and reports. The lines are only hints, so a failure to do that is a warning.
pub fn add_contrast(dir: &RunDir, contrast: &Contrast) {
    let revise_both = || {
        if let Some(shrunk) = dir.shrunk_run() {
            try_add_contrast(&shrunk.dir, contrast)?;
        }
        let revised = try_add_contrast(dir, contrast);
        report::shrunk::link_reports(dir)?;
        revised
    };
    if let Err(error) = revise_both() {
        say(&format!(
            "warning: the logs of {} were not compared with others: {}",
            dir.name(),
            explain(&error)
        ));
    }
}

fn try_add_contrast(dir: &RunDir, contrast: &Contrast) -> anyhow::Result<()> {
    let RunState::Judged(mut result) = dir.state()? else { return Ok(()) };
    if contrast.revise(&mut result)?
        && let Ok(earlier) = std::fs::read_to_string(dir.report())
    {
        dir.write_report(&report::repeat::with_night_of(&report::html(&reload(*result)?), &earlier))?;
    }
    Ok(())
}
