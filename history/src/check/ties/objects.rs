//! Keeps each client's order in the check of an object, such as a queue, whose checker knows only times.

use super::{Edge, Needs, Repair, Settled, Span, Ties, Timing, Trial, brief_limits, repair};
use crate::check::report::Verdict;
use crate::check::search::{Found, replayed};
use crate::formats::jepsen::operations::Op;
use crate::history::Instants;
use crate::linear::{Entry, Limits, Model, Trace};

/// The trace of one object, and the ties among its operations.
pub(in crate::check) struct TiedTrace<M: Model> {
    trace: Vec<Entry<M::Op, M::Ret>>,
    ties: Ties,
    /// The operation of each entry, in ascending order. A drain has several entries.
    owners: Vec<usize>,
}

pub(in crate::check) struct Outcome {
    pub(in crate::check) found: Found,
    /// Whether a counterexample assumes one among several orders of equal times, all of which fail.
    pub(in crate::check) is_one_case: bool,
}

impl From<Found> for Outcome {
    fn from(found: Found) -> Outcome {
        Outcome { found, is_one_case: false }
    }
}

impl<M: Model> TiedTrace<M> {
    /// `ops` has the operation of each entry.
    pub(in crate::check) fn new(trace: Vec<Entry<M::Op, M::Ret>>, ops: &[&Op], instants: Instants) -> Self {
        let mut spans = Vec::with_capacity(ops.len());
        let mut owners = Vec::with_capacity(ops.len());
        for same in ops.chunk_by(|one, other| std::ptr::eq(*one, *other)) {
            spans.push(Span { called_ns: trace[owners.len()].called, ..Span::of_op(same[0], 0) });
            owners.resize(owners.len() + same.len(), spans.len() - 1);
        }
        TiedTrace { trace, ties: Ties::new(spans, instants), owners }
    }

    /// Decides the object. The last argument of `check` says whether a minimal counterexample is wanted.
    pub(in crate::check) fn decide(
        self,
        initial: &M,
        limits: &Limits<'_>,
        check: impl Fn(&Trace<M>, &Limits<'_>, bool) -> Found,
    ) -> Outcome {
        let trace = &self.trace;
        if self.ties.is_empty() {
            return check(trace, limits, true).into();
        }
        let edges = self.edges();
        let mut found = check(trace, &brief_limits(limits, trace.len()), true);
        if let Found::Unknown(_) = found {
            if let Repair::Order(order) = repair(initial, trace, &edges, &[], limits, &mut 0) {
                return replayed(initial, trace, &order).into();
            }
            found = check(trace, limits, true);
        }
        let Found::Valid(order) = &found else { return found.into() };
        if let Repair::Order(order) = repair(initial, trace, &edges, order, limits, &mut 0) {
            return replayed(initial, trace, &order).into();
        }
        self.settle(limits, check)
    }

    /// Returns the order of the clients, between entries.
    fn edges(&self) -> Vec<Edge> {
        let entries = |operation: usize| {
            self.owners.partition_point(|&owner| owner < operation)
                ..self.owners.partition_point(|&owner| owner <= operation)
        };
        let mut edges = Vec::new();
        for edge in self.ties.edges() {
            for before in entries(edge.before) {
                edges.extend(entries(edge.after).map(|after| Edge { before, after }));
            }
        }
        edges
    }

    fn settle(self, limits: &Limits<'_>, check: impl Fn(&Trace<M>, &Limits<'_>, bool) -> Found) -> Outcome {
        let TiedTrace { mut trace, ties, owners } = self;
        let settled = ties.settle(Needs::default(), limits, |timings| {
            Timing::apply_to_trace(timings, owners.iter().copied(), &mut trace);
            let found = check(&trace, limits, false);
            let (verdict, cited) = match &found {
                Found::Valid(_) => (Verdict::Valid, Vec::new()),
                Found::Invalid { culprits, .. } => {
                    (Verdict::Invalid, culprits.iter().map(|&at| owners[at]).collect())
                }
                Found::Unknown(_) => return Err(found),
            };
            Ok(Trial { verdict, cited, outcome: (found, timings.to_vec()) })
        });
        match settled {
            Ok(Settled::Valid((found, _))) | Err(found) => found.into(),
            Ok(Settled::Invalid { outcome: (found, timings), is_one_case }) => {
                Timing::apply_to_trace(&timings, owners, &mut trace);
                match check(&trace, limits, true) {
                    minimal @ Found::Invalid { .. } => Outcome { found: minimal, is_one_case },
                    // The time has run out.
                    Found::Valid(_) | Found::Unknown(_) => Outcome { found, is_one_case },
                }
            }
            Ok(Settled::Unknown) => Found::Unknown(Ties::UNSETTLED.to_owned()).into(),
        }
    }
}
