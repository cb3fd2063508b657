//! Evaluates the checks of a run that follow from its files. The driver has spoken for those that need the cluster.

use ordeal_history::Verdict;
use ordeal_history::check::Observations;
use ordeal_history::display::{counted, printable};
use ordeal_output::checks::{Check, Checks};
use ordeal_output::exit::Cause;
use ordeal_system::Assertion;
use ordeal_system::file::commands::Kind;

use super::require::Required;
use super::workload::RunCheck;
use crate::artifacts::{CommandCounts, Coverage};

/// The reason for a system that never replied.
pub(super) const NO_COMPLETED_OPERATIONS: &str = "no operation has a known outcome";

/// `evidence` is the reason why a history is valid. One that `broke_off` may lack the part with a violation.
pub(super) fn of_histories(checks: &mut Checks, check: &RunCheck, evidence: &str, broke_off: bool) {
    let report = &check.report;
    checks.expect(Check::History);
    match report.verdict {
        Verdict::Invalid => {}
        Verdict::Unknown => checks.miss(Check::History, &check.reason),
        Verdict::Valid if report.counts.known() == 0 => checks.miss(Check::History, NO_COMPLETED_OPERATIONS),
        Verdict::Valid if broke_off => {}
        Verdict::Valid => match Observations::of(&check.history).warning() {
            Some(reason) => checks.miss(Check::History, reason),
            None => checks.hold(Check::History, report.counts.known(), evidence),
        },
    }
    for problem in check.problems.iter().filter(|problem| problem.cause == Cause::Undecided) {
        checks.miss(Check::History, &problem.text);
    }
    // Only the history shows whether the writes were still there.
    if checks.has_held(Check::Durability) && !checks.has_held(Check::History) {
        checks.miss(Check::Durability, "it rests on the history, which has not passed");
    }
    for reason in &check.undecided_sides {
        checks.miss(Check::SideHistories, reason);
    }
    if !check.valid_sides.is_empty() {
        checks.hold(Check::SideHistories, check.valid_sides.len(), check.valid_sides.join(", "));
    }
}

pub(super) fn of_assertions(checks: &mut Checks, coverage: &Coverage) {
    let assertions = &coverage.assertions;
    if let Some(first) = &assertions.first_unreadable {
        let reason = format!(
            "unreadable assertions: {}, the first in {first}; \
             write lines of valid JSON, under 8 MiB, with the fields of the Antithesis SDKs",
            assertions.unreadable
        );
        checks.miss(Check::Assertions, reason);
    }
    if let Some(first) = &assertions.first_incomplete {
        let reason = format!(
            "assertions may be lost: {first}; \
             use a machine with FUSE, an SDK that flushes each line, and in Go only finite numbers"
        );
        checks.miss(Check::Assertions, reason);
    }
    // An `always` tests nothing until it is evaluated, and a goal such as `sometimes` cannot fail.
    let is_evidence =
        |it: &Assertion| it.kind.ends_with("unreachable") || (it.kind == "always" && it.held > 0);
    if let count @ 1.. = assertions.all.iter().filter(|it| is_evidence(it)).count() {
        checks.hold(Check::Assertions, count, coverage.assertion_counts());
    } else if let Some(first) = assertions.all.iter().find(|it| it.kind == "always") {
        let reason = format!(
            "no `always` assertion was evaluated, such as: {}; try a workload that reaches one, or a longer --time",
            first.message
        );
        checks.miss(Check::Assertions, reason);
    }
}

/// A driver that never finishes is only less load, but a command that checks the system must have given its answer.
pub(super) fn of_commands(checks: &mut Checks, commands: &CommandCounts) {
    let names = commands.unfinished(Kind::is_check);
    if names.is_empty() {
        let count = commands.succeeded.values().sum::<u64>();
        checks.hold(Check::Commands, count, format!("{count} exited with 0"));
        return;
    }
    let remedy = if names.iter().all(|name| Kind::of(name) == Some(Kind::Finally)) {
        "use the prefix eventually_, because finally_ is skipped once a command has been killed"
    } else {
        "try a longer --time, or a longer `timeout` in [commands]"
    };
    checks.miss(Check::Commands, printable(&format!("{}: {}; {remedy}", commands.lack(), names.join(", "))));
}

/// Evaluates the limits of `--require`, if there are any.
pub fn of_requirements(checks: &mut Checks, required: &Required, commands: Option<&CommandCounts>) {
    if required.count == 0 {
        return;
    }
    if commands.is_some_and(|commands| commands.harmless_exit_code.is_none()) {
        let reason = "--require measured nothing, because the commands cannot report a failed request; \
                      set `harmless_exit_code = 75` in [commands], and exit with 75 after one";
        checks.miss(Check::Availability, reason);
    }
    if let Some(first) = required.untested.first() {
        let reason = format!("{first}; try a longer --time, or more operations before each fault");
        checks.miss(Check::Availability, reason);
    }
    checks.hold(Check::Availability, required.count, counted(required.count, "limit"));
}
