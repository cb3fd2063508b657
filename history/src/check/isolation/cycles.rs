//! Finds and classifies dependency cycles.
//!
//! Whether a class of cycle exists follows from the strongly connected components of its projection. The
//! search for short examples has a limit on steps, which applies only once the first example is known.

use std::collections::{HashMap, HashSet, VecDeque};

use super::EXAMPLES_MAX;
use super::graph::{Edge, Graph, Groups, Label, NONE, Projection, Vertex, components};
use super::model::{Class, Order};
use super::transactions::Node;
use crate::cold_sort::ColdSort;

/// A simple cycle of transactions. Each edge ends where the next begins.
#[derive(Debug, Clone)]
pub(super) struct Cycle {
    pub class: Class,
    pub order: Order,
    pub edges: Vec<Edge>,
}

/// Returns examples of the cycles among the first `txns` nodes, up to `order_max`.
///
/// If the graph has a cycle within some class and order, so has the result. For G-single, whose search can be
/// quadratic, this holds only with `decide_g_single`, and only for data dependencies.
pub(super) fn find(graph: &Graph, txns: Node, order_max: Order, decide_g_single: bool) -> Vec<Cycle> {
    let whole = components(&Projection { class: Class::G2, order: order_max }.predecessors(graph), &[]);
    let is_cyclic = |edge: &&Edge| whole[edge.from as usize] == whole[edge.to as usize];
    let graph = Graph { nodes: graph.nodes, edges: graph.edges.iter().filter(is_cyclic).copied().collect() };
    if graph.edges.is_empty() {
        return Vec::new();
    }
    let direct = (0..).zip(&graph.edges).filter(|(_, edge)| edge.label <= Label::Wr);
    let direct = Groups::new(txns, direct.map(|(at, edge)| (edge.to, at)));
    let mut finder = Finder { graph: &graph, txns, direct, found: Vec::new() };
    for class in [Class::G0, Class::G1c, Class::GSingle, Class::GNonadjacent, Class::G2] {
        let mut explained = vec![false; graph.edges.len()];
        for order in [Order::Data, Order::Process, Order::Realtime] {
            if order <= order_max {
                let must_decide = class != Class::GSingle || (decide_g_single && order == Order::Data);
                finder.search(Projection { class, order }, must_decide, &mut explained);
            }
        }
    }
    finder.found
}

/// The shortest examples are chosen among this many.
const CANDIDATES_MAX: usize = 256;

/// Steps spent on better examples of one kind, in addition to one per edge.
const STEPS_MAX: usize = 2_000_000;

struct Finder<'a> {
    graph: &'a Graph,
    txns: Node,
    /// The ww and wr edges into each transaction.
    direct: Groups<u32>,
    found: Vec<Cycle>,
}

impl Finder<'_> {
    /// Adds examples of one kind. `explained` marks edges that lie on a cycle of this class and a weaker
    /// order.
    fn search(&mut self, projection: Projection, must_decide: bool, explained: &mut [bool]) {
        let Projection { class, order } = projection;
        let label = match class {
            Class::G0 => Label::Ww,
            Class::G1c => Label::Wr,
            _ => Label::Rw,
        };
        let mut paths = Paths::new(projection.predecessors(self.graph));
        let mut has_example = self.found.iter().any(|cycle| cycle.class <= class && cycle.order <= order);
        let mut candidates = Vec::new();
        for (seed, explained) in self.graph.edges.iter().zip(explained) {
            let (from, to) = projection.ends(seed);
            if seed.label != label || *explained || !paths.may_reach(to, from) {
                continue;
            }
            *explained = class != Class::GSingle;
            let is_exhausted =
                paths.steps > STEPS_MAX + self.graph.edges.len() || candidates.len() >= CANDIDATES_MAX;
            if is_exhausted && (has_example || !must_decide) {
                continue;
            }
            let counts = |edge: u32| edge != NONE && self.graph.edges[edge as usize].to < self.txns;
            let Some(path) = paths.shortest(to, from, counts) else { continue };
            *explained = true;
            let cycle = self.cycle(seed, &path);
            assert!(cycle.class <= class && cycle.order <= order, "{cycle:?} is outside {projection:?}");
            if !has_example || (cycle.class, cycle.order) == (class, order) {
                has_example = true;
                candidates.push(cycle);
            }
        }
        candidates.cold_sort_by_key(|cycle| cycle.edges.len());
        let mut shown = HashSet::new();
        candidates.retain(|cycle| cycle.edges.iter().all(|edge| shown.insert(edge.from)));
        self.found.extend(candidates.into_iter().take(EXAMPLES_MAX));
    }

    /// Turns a closed walk into a simple cycle without auxiliary nodes.
    fn cycle(&self, seed: &Edge, path: &[u32]) -> Cycle {
        let edge_at = |&at: &u32| self.graph.edges[at as usize];
        let mut edges = vec![*seed];
        for edge in path.iter().map(edge_at) {
            match edges.last_mut().filter(|_| edge.from >= self.txns) {
                Some(last) => (last.to, last.ops[1]) = (edge.to, edge.ops[1]),
                None => edges.push(edge),
            }
        }
        // Parallel edges would make one cycle appear under several names: use the most severe.
        let may_read = classify(&edges) > Class::G0;
        for edge in &mut edges {
            for other in self.direct.get(edge.to).iter().map(edge_at) {
                let is_stronger = other.label < edge.label && (may_read || other.label == Label::Ww);
                if other.from == edge.from && is_stronger && !other.deduced {
                    *edge = other;
                }
            }
        }
        // The walk may pass a transaction twice, at its start and its commit. One of its loops keeps the
        // class.
        while let Some((first, second)) = repeated_node(&edges) {
            let inner: Vec<Edge> = edges.drain(first..second).collect();
            if classify(&inner) < classify(&edges) {
                edges = inner;
            }
        }
        edges.dedup_by(|next, last| {
            let joins = (last.label, next.label) == (Label::Process, Label::Process);
            if joins {
                last.to = next.to;
            }
            joins
        });
        let order = edges.iter().map(|edge| edge.label.order()).max().unwrap_or(Order::Data);
        Cycle { class: classify(&edges), order, edges }
    }
}

fn repeated_node(edges: &[Edge]) -> Option<(usize, usize)> {
    let mut seen = HashMap::new();
    edges.iter().enumerate().find_map(|(at, edge)| Some((seen.insert(edge.from, at)?, at)))
}

fn classify(edges: &[Edge]) -> Class {
    let is_rw = |at: usize| edges[at % edges.len()].label == Label::Rw;
    match (0..edges.len()).filter(|&at| is_rw(at)).count() {
        0 if edges.iter().any(|edge| edge.label == Label::Wr) => Class::G1c,
        0 => Class::G0,
        1 => Class::GSingle,
        _ if (0..edges.len()).any(|at| is_rw(at) && is_rw(at + 1)) => Class::G2,
        _ => Class::GNonadjacent,
    }
}

/// Shortest paths in a projection, pruned by the topological order of its components.
struct Paths {
    predecessors: Groups<(Vertex, u32)>,
    component: Vec<u32>,
    /// For each vertex that the current search has reached, the next vertex and edge towards the goal.
    next: Vec<(Vertex, u32)>,
    steps: usize,
}

impl Paths {
    fn new(predecessors: Groups<(Vertex, u32)>) -> Self {
        let component = components(&predecessors, &[]);
        Paths { next: vec![(NONE, NONE); component.len()], predecessors, component, steps: 0 }
    }

    fn may_reach(&self, from: Vertex, to: Vertex) -> bool {
        self.component[from as usize] <= self.component[to as usize]
    }

    /// Returns the path with the fewest edges for which `counts` holds (0-1 breadth-first search).
    fn shortest(&mut self, from: Vertex, to: Vertex, counts: impl Fn(u32) -> bool) -> Option<Vec<u32>> {
        let mut queue = VecDeque::from([(to, (to, NONE))]);
        let mut reached = Vec::new();
        while let Some((vertex, next)) = queue.pop_front() {
            if self.next[vertex as usize].0 != NONE || !self.may_reach(from, vertex) {
                continue;
            }
            self.next[vertex as usize] = next;
            reached.push(vertex);
            if vertex == from {
                break;
            }
            for &(previous, edge) in self.predecessors.get(vertex) {
                self.steps += 1;
                match counts(edge) {
                    true => queue.push_back((previous, (vertex, edge))),
                    false => queue.push_front((previous, (vertex, edge))),
                }
            }
        }
        let path = (reached.last() == Some(&from)).then(|| {
            let hop = |&(vertex, _): &(Vertex, u32)| (vertex != to).then(|| self.next[vertex as usize]);
            let hops = std::iter::successors(Some((from, NONE)), hop);
            hops.map(|(_, edge)| edge).filter(|&edge| edge != NONE).collect()
        });
        reached.iter().for_each(|&vertex| self.next[vertex as usize].0 = NONE);
        path
    }
}
