//! Counts the operations that ran during each role's faults, and finds the roles that a run did not test.

use std::collections::BTreeSet;

use ordeal_base::text::printable;
use ordeal_history::History;
use ordeal_plan::FaultKind;
use ordeal_system::NodeRole;
use ordeal_system::file::commands::Kind;

use super::Concluded;
use super::weak::MISSING_FAULTS;
use crate::artifacts::{Coverage, FaultSpan, FaultTable, Suggestion, Weakness, spans};
use crate::hint;

/// Almost nothing ran during the faults if fewer operations than this began, and fewer ended.
const OPERATIONS_MIN: u64 = 3;

/// The sorted times at which operations began, and those at which they ended.
struct Times {
    began: Vec<u64>,
    ended: Vec<u64>,
}

/// Fills in the operations of each cell.
pub(super) fn count_operations(table: &mut FaultTable, spans: &[FaultSpan], history: &History) {
    let times = Times::of(history);
    for cell in table.roles.values_mut().flat_map(|cells| cells.values_mut()) {
        let numbers = BTreeSet::from_iter(std::mem::take(&mut cell.numbers));
        let own = spans.iter().filter(|span| numbers.contains(&span.fault));
        cell.operations = own.map(|span| times.in_progress(interval(span))).sum();
    }
}

/// Adds the function stalls to the table. They have a log of their own.
pub(super) fn count_stalls(coverage: &mut Coverage, run: &Concluded) {
    if coverage.stalls.is_none() {
        return;
    }
    let times = Times::of(&run.history);
    let only_role = NodeRole::default();
    for stall in run.result.summary.run_dir().read_stalls() {
        let Ok(node) = stall.node.parse() else { continue };
        let role = coverage.roles.iter().find(|role| role.nodes.contains(&node)).unwrap_or(&only_role);
        let cell = coverage.by_role.cell_mut(role, FaultKind::Stalls.name());
        cell.faults += 1;
        cell.operations += times.in_progress((stall.at_ns, stall.until_ns));
    }
}

pub(super) fn spared_roles(coverage: &Coverage, time: &Suggestion) -> Option<Weakness> {
    let names = names_where(coverage, |role| coverage.by_role.has_spared(role))?;
    let hint = match coverage.episodes.is_empty() {
        true => hint!["a fault for each role, or `faults = []` for one that is not under test"],
        false => hint![time, ", or `faults = []` for a role that is not under test"],
    };
    Some(Weakness::new(MISSING_FAULTS, format!("no fault hit {names}"), hint))
}

pub(super) fn idle_faults(coverage: &Coverage, run: &Concluded, time: &Suggestion) -> Option<Weakness> {
    let more = if coverage.commands.is_some() {
        hint!["shorter commands"]
    } else {
        hint!["a higher ", Suggestion::flag("rate")]
    };
    let hint = hint!["more ", Suggestion::flag("clients"), ", ", more, ", or ", time];
    if let Some(names) = names_where(coverage, |role| coverage.by_role.was_idle(role)) {
        return Some(Weakness::new(
            Weakness::FEW_OPERATIONS,
            format!("no operation ran during the faults of {names}"),
            hint,
        ));
    }
    // Such a command is the whole workload, and lasts through all faults.
    let mut commands = coverage.commands.iter().flat_map(|commands| commands.succeeded.keys());
    let spans = spans(&run.events);
    if spans.is_empty() || commands.any(|name| Kind::of(name) == Some(Kind::Singleton)) {
        return None;
    }
    let times = Times::of(&run.history);
    let intervals = merged(spans.iter().map(interval).collect());
    let within = |times: &[u64]| {
        intervals.iter().map(|&(from, until)| before(times, until) - before(times, from)).sum()
    };
    let count: u64 = std::cmp::max(within(&times.began), within(&times.ended));
    (count < OPERATIONS_MIN).then(|| {
        Weakness::new(
            Weakness::FEW_OPERATIONS,
            format!("almost nothing ran during the faults: {count} operations"),
            hint,
        )
    })
}

impl Times {
    fn of(history: &History) -> Times {
        let operations = history.operations.iter();
        let mut began = Vec::from_iter(operations.clone().map(|operation| operation.invoked_ns));
        let mut ended =
            Vec::from_iter(operations.filter_map(|operation| Some(operation.returned.as_ref()?.0)));
        began.sort_unstable();
        ended.sort_unstable();
        Times { began, ended }
    }

    fn in_progress(&self, (from_ns, until_ns): (u64, u64)) -> u64 {
        before(&self.began, until_ns).saturating_sub(before(&self.ended, from_ns))
    }
}

fn before(times: &[u64], at_ns: u64) -> u64 {
    times.partition_point(|&ns| ns < at_ns) as u64
}

fn interval(span: &FaultSpan) -> (u64, u64) {
    (span.asked_ns(), span.undone_ns().unwrap_or(u64::MAX).max(span.asked_ns()))
}

/// Joins the intervals that overlap.
fn merged(mut intervals: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    intervals.sort_unstable();
    intervals.dedup_by(|next, last| {
        let overlaps = next.0 <= last.1;
        if overlaps {
            last.1 = last.1.max(next.1);
        }
        overlaps
    });
    intervals
}

fn names_where(coverage: &Coverage, is_meant: impl Fn(&NodeRole) -> bool) -> Option<String> {
    let names =
        Vec::from_iter(coverage.roles.iter().filter(|role| is_meant(role)).map(|role| role.name.as_str()));
    (!names.is_empty()).then(|| printable(&names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_counts_if_it_overlaps_a_fault() {
        // From 0 to 10, from 5 to 50, from 30 to 35, and one from 60 that never ends.
        let times = Times { began: vec![0, 5, 30, 60], ended: vec![10, 35, 50] };
        assert_eq!([(20, 25), (20, 40), (52, 58), (70, 80)].map(|it| times.in_progress(it)), [1, 2, 0, 1]);
        assert_eq!(merged(vec![(5, 9), (0, 6), (1, 2), (10, 12)]), [(0, 9), (10, 12)]);
    }
}
