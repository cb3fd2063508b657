//! Settles equal times, for every checker.
//!
//! A coarse clock gives many events the same time, a *tick*. One client's events in a tick happened in the client's
//! order, and those of different clients in any order. A history is valid if some such order makes it valid.
//!
//! Checkers compare only times, and take operations that touch for concurrent. That is lenient, so their violations
//! stand, but their `valid` may rest on the reversal of a client's order. No renumbering of the times repairs this: if two
//! clients each end one operation and begin the next in one tick, any numbers put one client's return before the
//! other's call. So there are two ways to a verdict:
//!
//! * A checker that returns a linearization has it repaired, by `blocks` and then by `repair`.
//! * `settle` runs any checker on finer times, which `schedule` derives from choices about the order in each tick.
//!
//! Objects that are checked separately, such as keys, are also settled separately.

pub(super) mod blocks;
pub(super) mod objects;
mod repair;
mod schedule;
mod settle;

use std::ops::Range;

use rustc_hash::FxHashMap;

pub(super) use self::repair::{Repair, repair};
use self::schedule::Schedule;
pub(super) use self::schedule::Timing;
pub(super) use self::settle::{Needs, Settled, Trial};
use super::report::Verdict;
use crate::display::Status;
use crate::formats::jepsen::operations::Op;
use crate::history::Instants;
use crate::linear::{self, Decision, Limits, Model, Trace};
use crate::operation::Operation;

/// The steps of a brief search on any trace, and those that each operation adds. They suffice if the order is easy to find.
const BRIEF_STEPS_MIN: u64 = 1 << 16;
const BRIEF_STEPS_PER_OPERATION: u64 = 64;

/// An operation, as far as its order is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The number of its object. The operations on different objects are not ordered against each other.
    pub object: usize,
    /// Its client.
    pub client: u64,
    /// The time of its invocation.
    pub called_ns: u64,
    /// The time of its completion with any outcome, if there is one.
    pub ended_ns: Option<u64>,
    /// Whether it succeeded. Only then does it precede its client's next operation.
    pub is_acknowledged: bool,
}

/// The operations of a history whose order the times do not show. Operations are positions among the spans.
#[derive(Debug)]
pub struct Ties {
    spans: Vec<Span>,
    instants: Instants,
    /// The operations of each client on each object, in their order.
    chain: Vec<usize>,
    runs: Vec<Run>,
}

/// Two operations of one client, the second of which was invoked in the tick in which the first succeeded.
#[derive(Debug, Clone, Copy)]
pub(super) struct Edge {
    pub(super) before: usize,
    pub(super) after: usize,
}

/// The operations that one client invoked on one object in one tick, behind the one that it completed in that tick.
#[derive(Debug)]
struct Run {
    time_ns: u64,
    /// A range of [`Ties::chain`].
    members: Range<usize>,
    /// Whether several members succeeded in an unknown order.
    has_unordered: bool,
}

/// Returns the limits of a first search by times alone, after which [`repair()`] gets its turn without a hint.
pub(super) fn brief_limits<'a>(limits: &Limits<'a>, operations: usize) -> Limits<'a> {
    let steps = BRIEF_STEPS_MIN + BRIEF_STEPS_PER_OPERATION * operations as u64;
    Limits { steps: steps.min(limits.steps), ..*limits }
}

impl Span {
    pub(super) fn of_operation(operation: &Operation, object: usize) -> Span {
        Span {
            object,
            client: operation.client.0.into(),
            called_ns: operation.invoked_ns,
            ended_ns: operation.returned.as_ref().map(|(time_ns, _)| *time_ns),
            is_acknowledged: operation.answer().is_some(),
        }
    }

    pub(super) fn of_op(op: &Op, object: usize) -> Span {
        Span {
            object,
            client: op.client.into(),
            called_ns: op.invoked_ns.unwrap_or_default(),
            ended_ns: op.returned_ns,
            is_acknowledged: op.status == Status::Ok,
        }
    }

    fn is_instant(&self) -> bool {
        self.ended_ns == Some(self.called_ns)
    }

    fn succeeds_at(&self, time_ns: u64) -> bool {
        self.is_acknowledged && self.ended_ns == Some(time_ns)
    }
}

impl Ties {
    /// Finds the ties among operations. Those of each client come in the order of their invocations.
    #[must_use]
    pub fn new(spans: Vec<Span>, instants: Instants) -> Ties {
        let mut lanes: FxHashMap<(usize, u64), Vec<usize>> = FxHashMap::default();
        for (at, span) in spans.iter().enumerate() {
            lanes.entry((span.object, span.client)).or_default().push(at);
        }
        let chain = Vec::with_capacity(spans.len());
        let mut ties = Ties { spans, instants, chain, runs: Vec::new() };
        for lane in lanes.into_values() {
            ties.add_lane(lane);
        }
        ties
    }

    /// Whether the times alone show each client's order.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Like [`linear::decide`], but keeps each client's order. The trace has an entry for each span.
    ///
    /// If there is no linearization, the trace is left with times under which [`linear::decide`] finds none either, so
    /// that the usual tools can explain it.
    pub fn decide<M: Model>(&self, initial: &M, trace: &mut Trace<M>, limits: &Limits<'_>) -> Decision {
        if self.is_empty() {
            return linear::decide(initial, trace, limits).0;
        }
        let edges = self.edges();
        let brief = brief_limits(limits, trace.len());
        let (mut decision, mut steps) = linear::decide(initial, trace, &brief);
        if matches!(decision, Decision::GaveUp(linear::Limit::Steps, _)) {
            if let Repair::Order(order) = repair(initial, trace, &edges, &[], limits, &mut 0) {
                return Decision::Order(order);
            }
            if brief.steps < limits.steps {
                (decision, steps) = linear::decide(initial, trace, limits);
            }
        }
        let Decision::Order(order) = &decision else { return decision };
        if let Repair::Order(order) = repair(initial, trace, &edges, order, limits, &mut steps) {
            return Decision::Order(order);
        }

        let mut retimed = trace.to_vec();
        let settled = self.settle(Needs::default(), limits, |timings| {
            Timing::apply_to_trace(timings, 0.., &mut retimed);
            let remaining = Limits { steps: limits.steps.saturating_sub(steps), ..*limits };
            if remaining.steps == 0 {
                return Err(Decision::GaveUp(linear::Limit::Steps, linear::Stuck::default()));
            }
            let (decision, taken) = linear::decide(initial, &retimed, &remaining);
            steps += taken.max(retimed.len() as u64);
            let (verdict, cited) = match &decision {
                Decision::Order(_) => (Verdict::Valid, Vec::new()),
                Decision::NoOrder(stuck) => (Verdict::Invalid, Vec::from_iter(stuck.culprit)),
                Decision::GaveUp(..) => return Err(decision),
            };
            Ok(Trial { verdict, cited, outcome: (decision, timings.to_vec()) })
        });
        match settled {
            Ok(Settled::Valid((decision, _))) | Err(decision) => decision,
            Ok(Settled::Invalid { outcome: (decision, timings), .. }) => {
                Timing::apply_to_trace(&timings, 0.., trace);
                decision
            }
            Ok(Settled::Unknown) => Decision::GaveUp(linear::Limit::Time, linear::Stuck::default()),
        }
    }

    /// Returns times that keep the order of every client, and order the other events of each tick by a guess.
    pub(super) fn guess(&self) -> Vec<Timing> {
        let schedule = Schedule::new(self);
        schedule.complete(&vec![Vec::new(); schedule.ticks.len()])
    }

    /// Returns the pairs that, with real time and transitivity, make up the order of the clients.
    pub(super) fn edges(&self) -> Vec<Edge> {
        let mut edges = Vec::with_capacity(self.runs.len());
        let mut sources = Vec::new();
        for run in &self.runs {
            let members = self.members(run);
            sources.clear();
            for &after in members {
                if !self.is_unordered(after, run) {
                    edges.extend(sources.iter().map(|&before| Edge { before, after }));
                } else if self.spans[members[0]].called_ns < run.time_ns {
                    edges.push(Edge { before: members[0], after });
                }
                if self.spans[after].succeeds_at(run.time_ns) {
                    if !self.is_unordered(after, run) {
                        sources.clear();
                    }
                    sources.push(after);
                }
            }
        }
        edges
    }

    /// Returns the operations that succeeded in an unknown order with another one of their client.
    pub(super) fn unordered(&self) -> impl Iterator<Item = usize> {
        self.runs.iter().flat_map(move |run| {
            let members = self.members(run).iter().copied();
            members.filter(move |&at| self.is_unordered(at, run) && self.spans[at].is_acknowledged)
        })
    }

    /// Adds the operations of one client on one object.
    fn add_lane(&mut self, mut lane: Vec<usize>) {
        let spans = &self.spans;
        if self.instants == Instants::Unordered {
            // An instant without a reply is the least constrained if it comes first.
            lane.sort_by_key(|&at| (spans[at].called_ns, !spans[at].is_instant(), spans[at].is_acknowledged));
        }
        let first = self.chain.len();
        self.chain.extend_from_slice(&lane);
        let mut start = first;
        for invoked in lane.chunk_by(|&one, &other| spans[one].called_ns == spans[other].called_ns) {
            let time_ns = spans[invoked[0]].called_ns;
            let end = start + invoked.len();
            if start > first && spans[self.chain[start - 1]].succeeds_at(time_ns) {
                start -= 1;
            }
            if self.chain[start..end - 1].iter().any(|&at| spans[at].succeeds_at(time_ns)) {
                let instants = invoked.iter().filter(|&&at| spans[at].succeeds_at(time_ns)).count();
                let has_unordered = self.instants == Instants::Unordered && instants > 1;
                self.runs.push(Run { time_ns, members: start..end, has_unordered });
            }
            start = end;
        }
    }

    fn members(&self, run: &Run) -> &[usize] {
        &self.chain[run.members.clone()]
    }

    /// Whether a member of a run is one of several that may have happened in any order.
    fn is_unordered(&self, member: usize, run: &Run) -> bool {
        run.has_unordered && self.spans[member].is_instant()
    }
}
