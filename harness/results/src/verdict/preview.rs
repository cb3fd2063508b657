//! Tells whether a run's records show a bug, for a decision that cannot wait for its verdict. It writes no result.

use ordeal_history::{Budget, Verdict};
use ordeal_output::exit::Cause;

use super::workload::check_run;
use crate::artifacts::{RunDir, spans};

/// Returns whether the checks of a run's workloads find a violation or a failure of the cluster. Its clients must have
/// ended.
pub fn shows_bug(dir: &RunDir, budget: &Budget) -> anyhow::Result<bool> {
    let check = check_run(dir, &spans(&dir.read_events()?), budget, true, &|_| {})?;
    let is_bug = |cause| matches!(cause, Cause::NotLinearizable | Cause::Cluster);
    Ok(check.report.verdict == Verdict::Invalid || check.problems.iter().any(|problem| is_bug(problem.cause)))
}
