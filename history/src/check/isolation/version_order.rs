//! Orders the writes whose order no read reveals, so that the dependency graph stays acyclic.
//!
//! The problem is NP-complete, but the order of completion is nearly a solution for real histories. The
//! solver starts from it and maintains a topological order. Where two consecutive versions of a key overlap
//! in that order, it chooses which comes first and adds the edges that follow. A cycle retracts only the
//! latest choice involved and its consequences (Ginsberg's dynamic backtracking), so unrelated work is kept.

use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

use super::graph::{Edge, Graph, Groups, Label, NONE, Projection, Vertex, components};
use super::infer::Version;
use super::model::Class;
use super::transactions::{Transactions, index};
use crate::check::Budget;

pub(super) enum Solution {
    /// Some version order leaves the projection acyclic.
    Exists,
    /// None does. These edges close a cycle, and reversing any of their version orders leads to another.
    Impossible(Vec<Edge>),
    /// The time or memory budget ran out.
    GaveUp,
}

/// Searches for a version order. The projection of `graph` must be acyclic.
pub(super) fn solve(
    txns: &Transactions,
    graph: &Graph,
    keys: &[Vec<Version>],
    projection: Projection,
    budget: &Budget,
) -> Solution {
    // In a serial order, versions without readers cannot overlap.
    let can_overlap = |version: &Version| projection.class != Class::G2 || !version.reads.is_empty();
    if !keys.iter().flatten().any(can_overlap) {
        return Solution::Exists;
    }
    let mut solver = Solver::new(txns, graph, projection, budget);
    let mut keys: Vec<Vec<&Version>> = keys.iter().map(|versions| versions.iter().collect()).collect();
    while let Some(key) = solver.dirty.pop_front() {
        solver.is_dirty[key as usize] = false;
        let versions = &mut keys[key as usize];
        versions.sort_by_key(|version| solver.rank(version));
        for pair in versions.windows(2) {
            if let Err(end) = solver.separate([pair[0], pair[1]]) {
                return end;
            }
        }
    }
    Solution::Exists
}

/// Two versions of a key, the earlier one first.
type Pair<'a> = [&'a Version; 2];

/// Free choices, as indices into `Solver::choices`.
type Premises = BTreeSet<u32>;

/// A generous estimate of the memory that one choice and its edges take.
const CHOICE_BYTES: usize = 256;

struct Choice<'a> {
    pair: Pair<'a>,
    /// The free choices that imply this one; for a free choice, itself.
    premises: Premises,
    /// The choices that have this one among their premises.
    dependents: Vec<u32>,
    is_active: bool,
}

struct Solver<'a> {
    txns: &'a Transactions,
    projection: Projection,
    budget: &'a Budget,
    started: Instant,
    fixed: Groups<(Vertex, u32)>,
    /// For each vertex, the predecessors added by choices, with the choice.
    chosen: Vec<Vec<(Vertex, u32)>>,
    choices: Vec<Choice<'a>>,
    /// A topological order, and its inverse.
    order: Vec<Vertex>,
    position: Vec<u32>,
    /// For each vertex that the current search has reached, the next vertex and the choice that links them.
    next: Vec<(Vertex, u32)>,
    /// Keys whose versions may overlap.
    dirty: VecDeque<u32>,
    is_dirty: Vec<bool>,
}

impl<'a> Solver<'a> {
    fn new(txns: &'a Transactions, graph: &Graph, projection: Projection, budget: &'a Budget) -> Self {
        let fixed = projection.predecessors(graph);
        let mut commits: Vec<Vertex> =
            (0..index(txns.headers.len())).map(|txn| projection.commit(txn)).collect();
        commits.sort_by_key(|&commit| txns.header(projection.node(commit)).completed);
        let position = components(&fixed, &commits);
        let mut order = vec![NONE; position.len()];
        (0..).zip(&position).for_each(|(vertex, &at)| order[at as usize] = vertex);
        assert!(!order.contains(&NONE), "the projection is acyclic");
        Solver {
            txns,
            projection,
            budget,
            started: Instant::now(),
            fixed,
            chosen: vec![Vec::new(); order.len()],
            choices: Vec::new(),
            next: vec![(NONE, NONE); order.len()],
            order,
            position,
            dirty: (0..index(txns.keys.len())).collect(),
            is_dirty: vec![true; txns.keys.len()],
        }
    }

    fn rank(&self, version: &Version) -> u32 {
        self.position[self.projection.commit(self.txns.op(version.write).txn) as usize]
    }

    /// Returns the edges that follow if the first version precedes the second.
    fn edges(&self, [first, second]: Pair<'a>) -> impl Iterator<Item = Edge> + use<'a> {
        let txns = self.txns;
        let reads = first.reads.iter().map(|&read| (Label::Rw, read));
        std::iter::once((Label::Ww, first.write))
            .chain(reads)
            .map(move |(label, op)| Edge { deduced: true, ..Edge::between(txns, label, op, second.write) })
            .filter(|edge| edge.from != edge.to)
    }

    /// Orders two versions if they overlap. An error ends the search.
    fn separate(&mut self, mut pair: Pair<'a>) -> Result<(), Solution> {
        pair.sort_by_key(|version| self.rank(version));
        let mut ends = self.edges(pair).map(|edge| self.projection.ends(&edge));
        if ends.all(|(from, to)| self.position[from as usize] < self.position[to as usize]) {
            return Ok(());
        }
        self.mark_dirty(self.txns.op(pair[0].write).key);
        self.check_budget()?;
        let Err(premises) = self.choose(pair, None) else { return Ok(()) };
        // If both orders fail outright, the one tried first gives the more natural cycle.
        let natural = premises.is_empty().then_some(pair);
        let mut implied = vec![([pair[1], pair[0]], premises)];
        while let Some((pair, premises)) = implied.pop() {
            self.check_budget()?;
            let Err(mut conflict) = self.choose(pair, Some(&premises)) else { continue };
            conflict.extend(&premises);
            let Some(culprit) = conflict.pop_last() else {
                let proven =
                    self.choices.iter().filter(|choice| choice.is_active && choice.premises.is_empty());
                let pairs = proven.map(|choice| choice.pair).chain([natural.unwrap_or(pair)]);
                return Err(Solution::Impossible(pairs.flat_map(|pair| self.edges(pair)).collect()));
            };
            for dependent in std::mem::take(&mut self.choices[culprit as usize].dependents) {
                self.retract(dependent);
            }
            implied.push((pair, premises));
            implied.retain(|(_, premises)| !premises.contains(&culprit));
            let [first, second] = self.choices[culprit as usize].pair;
            implied.push(([second, first], conflict));
        }
        Ok(())
    }

    fn check_budget(&self) -> Result<(), Solution> {
        let fits = self.choices.len() * CHOICE_BYTES <= self.budget.memory_bytes;
        if fits && self.started.elapsed() <= self.budget.time { Ok(()) } else { Err(Solution::GaveUp) }
    }

    /// Adds a choice, which is free if it has no `premises`. If it closes a cycle, returns the cycle's
    /// premises.
    fn choose(&mut self, pair: Pair<'a>, premises: Option<&Premises>) -> Result<(), Premises> {
        let id = index(self.choices.len());
        self.choices.push(Choice {
            pair,
            premises: Premises::new(),
            dependents: Vec::new(),
            is_active: true,
        });
        for edge in self.edges(pair) {
            let (from, to) = self.projection.ends(&edge);
            if let Err(conflict) = self.move_before(from, to) {
                self.retract(id);
                self.choices.pop();
                return Err(conflict);
            }
            self.chosen[to as usize].push((from, id));
        }
        let premises = premises.cloned().unwrap_or_else(|| Premises::from([id]));
        premises.iter().for_each(|&premise| self.choices[premise as usize].dependents.push(id));
        self.choices[id as usize].premises = premises;
        Ok(())
    }

    fn retract(&mut self, id: u32) {
        let choice = &mut self.choices[id as usize];
        choice.is_active = false;
        choice.premises.clear();
        let txn = self.txns.op(choice.pair[1].write).txn;
        for vertex in [self.projection.start(txn), self.projection.commit(txn)] {
            self.chosen[vertex as usize].retain(|&(_, other)| other != id);
        }
    }

    /// Moves `from` and its ancestors before `to`. If `to` is one of them, returns the premises of that path.
    fn move_before(&mut self, from: Vertex, to: Vertex) -> Result<(), Premises> {
        let (low, high) = (self.position[to as usize], self.position[from as usize]);
        if high < low {
            return Ok(());
        }
        let reached = self.mark_ancestors(from, to);
        let result = if reached.last() == Some(&to) {
            let hop = |&(vertex, _): &(Vertex, u32)| (vertex != from).then(|| self.next[vertex as usize]);
            let choices = std::iter::successors(Some((to, NONE)), hop).filter(|&(_, choice)| choice != NONE);
            Err(choices.flat_map(|(_, choice)| &self.choices[choice as usize].premises).copied().collect())
        } else {
            let window = &mut self.order[low as usize..=high as usize];
            window.sort_by_key(|&vertex| self.next[vertex as usize].0 == NONE);
            (low..).zip(window).for_each(|(at, vertex)| self.position[*vertex as usize] = at);
            for &vertex in &reached {
                let txns = self.txns;
                txns.ops_of(self.projection.node(vertex)).for_each(|op| self.mark_dirty(txns.op(op).key));
            }
            Ok(())
        };
        reached.iter().for_each(|&vertex| self.next[vertex as usize].0 = NONE);
        result
    }

    /// Searches backwards from `from` as far as the position of `to`, preferring paths with few premises.
    fn mark_ancestors(&mut self, from: Vertex, to: Vertex) -> Vec<Vertex> {
        let mut queue = VecDeque::from([(from, (from, NONE))]);
        let mut reached = Vec::new();
        while let Some((vertex, next)) = queue.pop_front() {
            let at = vertex as usize;
            if self.position[at] < self.position[to as usize] || self.next[at].0 != NONE {
                continue;
            }
            self.next[at] = next;
            reached.push(vertex);
            if vertex == to {
                break;
            }
            self.fixed
                .get(vertex)
                .iter()
                .for_each(|&(previous, _)| queue.push_front((previous, (vertex, NONE))));
            for &(previous, choice) in &self.chosen[at] {
                match self.choices[choice as usize].premises.is_empty() {
                    true => queue.push_front((previous, (vertex, choice))),
                    false => queue.push_back((previous, (vertex, choice))),
                }
            }
        }
        reached
    }

    fn mark_dirty(&mut self, key: u32) {
        if !std::mem::replace(&mut self.is_dirty[key as usize], true) {
            self.dirty.push_back(key);
        }
    }
}
