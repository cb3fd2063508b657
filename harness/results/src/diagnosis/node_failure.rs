//! Names the suspect faults of a failure that no operation shows: a crash, a failed assertion, a stuck node or a
//! broken invariant.
//!
//! The node's last sign of health takes the place of a value's last sighting. Before a crash or an assertion, that is any
//! answer to a client. A stuck node may still answer reads, so for it only an acknowledged write counts.
//!
//! A start reads files that the node has not read since its previous start. So if it fails, each fault that has touched
//! them meanwhile is a suspect too, however well the node has served after it.

use ordeal_client::wire::NodeId;
use ordeal_history::Operation;
use ordeal_output::problem::ProblemKind;
use ordeal_plan::FaultKind;

use super::fault_context::{FaultContext, is_active};
use super::interval::Interval;
use crate::artifacts::{Diagnosis, FaultSpan, RunResult};
use crate::verdict::availability::split::write_test;

/// The time before a crash in which to look, if its node has never answered a client.
const BEFORE_CRASH_NS: u64 = 5_000_000_000;

/// Returns when the suspects of a run's most serious problem began.
pub(super) fn suspects_ns(
    result: &RunResult,
    diagnosis: &Diagnosis,
    operations: &[Operation],
    spans: &[FaultSpan],
) -> Vec<u64> {
    let Some(problem) = result.problems.first() else { return Vec::new() };
    let interval = match problem.kind {
        ProblemKind::Crash => problem.at_ns.map(|at_ns| before_crash(problem.node, at_ns, operations)),
        ProblemKind::Assertion => result.coverage.as_ref().and_then(|coverage| {
            let (_, failure) = *coverage.assertions.failures().first()?;
            Some(before_crash(failure.source.parse().ok(), failure.at_ns, operations))
        }),
        ProblemKind::NotRecovered | ProblemKind::NotRestarted => {
            let is_write = write_test(&result.dir);
            let writes = operations.iter().filter(|it| is_write.as_ref().is_none_or(|is_write| is_write(it)));
            Some(while_stuck(problem.node, problem.at_ns.unwrap_or(u64::MAX), writes, spans))
        }
        // It has neither a node nor a time of its own.
        ProblemKind::Invariant => Some(Interval::new(diagnosis.from_ns, diagnosis.until_ns, String::new())),
        _ => None,
    };
    let Some(interval) = interval else { return Vec::new() };
    let mut suspects_ns = FaultContext::within(&interval, spans).starts_ns;
    if let Some(node) = interval.node {
        suspects_ns.extend(before_failed_start(node, &interval, spans));
        suspects_ns.sort_unstable();
        suspects_ns.dedup();
    }
    suspects_ns
}

/// Returns when the faults began that have touched a node's files since its last good start, if it has been started since
/// its last sign of health.
fn before_failed_start(node: NodeId, unhealthy: &Interval, spans: &[FaultSpan]) -> Vec<u64> {
    let own = || spans.iter().filter(|span| span.hits(node) && span.asked_ns() <= unhealthy.until_ns);
    let stops = || own().filter(|span| span.stops_nodes());
    if !stops().any(|span| is_active(span, unhealthy)) {
        return Vec::new();
    }
    let good_starts = stops().filter(|span| !is_active(span, unhealthy));
    let started_ns = good_starts.filter_map(FaultSpan::undone_ns).max().unwrap_or(0);
    let touches_files = |span: &&FaultSpan| {
        matches!(span.kind.family(), FaultKind::Disk | FaultKind::Power | FaultKind::Damage)
    };
    own().filter(touches_files).map(FaultSpan::asked_ns).filter(|asked_ns| *asked_ns >= started_ns).collect()
}

fn before_crash(node: Option<NodeId>, at_ns: u64, operations: &[Operation]) -> Interval {
    let from_ns = last_success_ns(node, at_ns, operations.iter());
    let from_ns = from_ns.unwrap_or(at_ns.saturating_sub(BEFORE_CRASH_NS));
    Interval { node, ..Interval::new(from_ns, at_ns, String::new()) }
}

fn while_stuck<'a>(
    node: Option<NodeId>,
    at_ns: u64,
    writes: impl Iterator<Item = &'a Operation>,
    spans: &[FaultSpan],
) -> Interval {
    let from_ns = last_success_ns(node, at_ns, writes).unwrap_or(0);
    let mut interval = Interval { node, ..Interval::new(from_ns, at_ns, String::new()) };
    // It has taken writes after the last fault, so they say nothing about what it fails to do.
    if !spans.iter().any(|span| is_active(span, &interval)) {
        interval.from_ns = 0;
    }
    interval
}

/// Returns when the last operation began that the node, or else any node, answered before `at_ns`.
fn last_success_ns<'a>(
    node: Option<NodeId>,
    at_ns: u64,
    operations: impl Iterator<Item = &'a Operation>,
) -> Option<u64> {
    let name = node.map(|node| node.to_string());
    let own = operations.filter(|operation| name.is_none() || operation.node.as_deref() == name.as_deref());
    let answered = own.filter(|operation| operation.answered_ns().is_some_and(|ns| ns <= at_ns));
    answered.map(|operation| operation.invoked_ns).max()
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Answer, Call, Claim, ClientId, OpId, Outcome};

    use super::*;
    use crate::diagnosis::fault_context::tests::span;

    const SECOND_NS: u64 = 1_000_000_000;

    fn write(node: &str, second: u64) -> Operation {
        Operation {
            id: OpId(second),
            client: ClientId(1),
            key: "k".into(),
            call: Call::Write("a".into()),
            invoked_ns: second * SECOND_NS,
            returned: Some((second * SECOND_NS + 1, Outcome::Ok(Answer::Done, Claim::default()))),
            node: Some(node.into()),
        }
    }

    #[test]
    fn the_suspects_are_the_faults_on_the_node_since_it_last_served() {
        let spans = [
            span(FaultKind::Pause, "pause n1", 1_000, 2_000),
            span(FaultKind::Kill, "kill n1", 4_000, 5_000),
            span(FaultKind::Pause, "pause n2", 7_000, 8_000),
        ];
        let writes = [write("n1", 3), write("n2", 6), write("n3", 9)];
        let seconds = |interval: Interval| {
            Vec::from_iter(FaultContext::within(&interval, &spans).starts_ns.iter().map(|ns| ns / SECOND_NS))
        };
        let stuck = |node| seconds(while_stuck(node, 40 * SECOND_NS, writes.iter(), &spans));
        assert_eq!(stuck(Some(NodeId(1))), [4]);
        assert_eq!(stuck(Some(NodeId(3))), [1, 4, 7], "n3 still takes writes");
        assert_eq!(seconds(before_crash(Some(NodeId(1)), 20 * SECOND_NS, &writes)), [4]);
        assert_eq!(seconds(before_crash(Some(NodeId(4)), 12 * SECOND_NS, &writes)), [7]);
    }

    #[test]
    fn a_failed_start_also_suspects_the_faults_on_its_files_since_the_last_good_one() {
        let spans = [
            span(FaultKind::Disk, "disk n1 full", 1_000, 2_000),
            span(FaultKind::Kill, "kill n1", 3_000, 4_000),
            span(FaultKind::Disk, "disk n1 full", 5_000, 6_000),
            span(FaultKind::Disk, "disk n2 full", 7_000, 8_000),
            span(FaultKind::Pause, "pause n1", 9_000, 9_500),
            span(FaultKind::Kill, "kill n1", 11_000, 12_000),
        ];
        let suspects = |served_s: u64| {
            let unhealthy = before_crash(Some(NodeId(1)), 20 * SECOND_NS, &[write("n1", served_s)]);
            before_failed_start(NodeId(1), &unhealthy, &spans)
        };
        assert_eq!(suspects(10), [5 * SECOND_NS]);
        assert_eq!(suspects(13), [0; 0], "it has served since its start");
    }
}
