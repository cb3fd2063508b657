//! The dependency graph, and its projections for each class of cycle.
//!
//! Two relations would need a quadratic number of edges, so they pass through auxiliary nodes: real-time
//! order through a chain of instants, and "all these readers precede all these writers" through a hub.
//! So does the order of a process, behind transactions that it ran in an unknown order.

use rustc_hash::FxHashMap;

use super::model::{Class, Order};
use super::transactions::{Atom, Node, OpIndex, Status, Transactions, index};

/// Marks an absent index.
pub(super) const NONE: u32 = u32::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Label {
    Ww,
    Wr,
    Rw,
    Process,
    Realtime,
    /// The second half of an rw edge that passes through a hub.
    FromHub,
}

impl Label {
    pub fn order(self) -> Order {
        match self {
            Label::Process => Order::Process,
            Label::Realtime => Order::Realtime,
            Label::Ww | Label::Wr | Label::Rw | Label::FromHub => Order::Data,
        }
    }
}

/// States that `from` precedes `to`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Edge {
    pub from: Node,
    pub to: Node,
    pub label: Label,
    /// The operations of `from` and `to` that conflict, or [`NONE`].
    pub ops: [OpIndex; 2],
    /// Whether the edge relies on a version order that was found by elimination.
    pub deduced: bool,
}

impl Edge {
    pub fn between(txns: &Transactions, label: Label, from: OpIndex, to: OpIndex) -> Edge {
        Edge { from: txns.op(from).txn, to: txns.op(to).txn, label, ops: [from, to], deduced: false }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Graph {
    /// The number of nodes: transactions, then auxiliary nodes.
    pub nodes: u32,
    pub edges: Vec<Edge>,
}

/// The committed transactions of one process so far.
#[derive(Default)]
struct Session {
    /// The last one, or several in an unknown order.
    latest: Vec<Node>,
    /// What precedes those.
    previous: Option<Committed>,
}

/// A transaction, or an auxiliary node that follows several.
struct Committed {
    node: Node,
    completed: u64,
}

impl Graph {
    /// Adds a data dependency, unless both operations are in one transaction.
    pub fn depend(&mut self, txns: &Transactions, label: Label, from: OpIndex, to: OpIndex) {
        let edge = Edge::between(txns, label, from, to);
        if edge.from != edge.to {
            self.edges.push(edge);
        }
    }

    /// Adds rw edges from all `reads` to all `writes`. Both are sorted, with one operation per transaction.
    pub fn overwrite(&mut self, txns: &Transactions, reads: &[OpIndex], writes: &[OpIndex]) {
        let mut hub = None;
        let mut first_updater = None;
        for &read in reads {
            let from = txns.op(read).txn;
            // A reader that also writes would reach itself through the hub.
            let own = writes.binary_search_by_key(&from, |&write| txns.op(write).txn).ok();
            match (own, first_updater) {
                // A lost update. This reader reaches the other writers through the first.
                (Some(_), Some(first)) => self.depend(txns, Label::Rw, read, writes[first]),
                (None, _) if writes.len() > 1 => {
                    let to = *hub.get_or_insert_with(|| self.add_node());
                    self.link(from, to, Label::Rw, [read, NONE]);
                }
                _ => {
                    first_updater = first_updater.or(own);
                    writes.iter().for_each(|&write| self.depend(txns, Label::Rw, read, write));
                }
            }
        }
        if let Some(hub) = hub {
            writes
                .iter()
                .for_each(|&write| self.link(hub, txns.op(write).txn, Label::FromHub, [NONE, write]));
        }
    }

    /// Links each transaction to the last one that its process committed, or to the last ones if their order is unknown.
    pub fn add_process_order(&mut self, txns: &Transactions) {
        let mut sessions: FxHashMap<Atom, Session> = FxHashMap::default();
        for (txn, header) in (0..).zip(&txns.headers) {
            let process = match header.process {
                Some(process) if header.status != Status::Aborted => process,
                _ => continue,
            };
            let session = sessions.entry(process).or_default();
            if !session.latest.first().is_some_and(|&latest| txns.are_unordered(latest, txn)) {
                self.close(session, txns);
            }
            if let Some(previous) = &session.previous
                && header.invoked.is_none_or(|invoked| previous.completed <= invoked)
            {
                self.link(previous.node, txn, Label::Process, [NONE; 2]);
            }
            if header.status == Status::Committed {
                session.latest.push(txn);
            }
        }
    }

    /// Makes the latest transactions of a session precede all further ones.
    fn close(&mut self, session: &mut Session, txns: &Transactions) {
        let Some(&first) = session.latest.first() else { return };
        let mut node = first;
        if session.latest.len() > 1 {
            node = self.add_node();
            for &txn in &session.latest {
                self.link(txn, node, Label::Process, [NONE; 2]);
            }
        }
        session.previous = Some(Committed { node, completed: txns.header(first).completed });
        session.latest.clear();
    }

    /// Makes each transaction reachable from all that completed before its invocation.
    pub fn add_realtime_order(&mut self, txns: &Transactions) {
        let live = || (0..).zip(&txns.headers).filter(|(_, header)| header.status != Status::Aborted);
        let mut starts: Vec<(u64, Node)> = live().filter_map(|(txn, h)| Some((h.invoked?, txn))).collect();
        let mut ends: Vec<(u64, Node)> = live().map(|(txn, header)| (header.completed, txn)).collect();
        starts.sort_unstable();
        ends.sort_unstable();
        let mut ends = ends.as_slice();
        let mut instant = None;
        for (invoked, txn) in starts {
            let (ended, rest) = ends.split_at(ends.iter().take_while(|&&(at, _)| at < invoked).count());
            ends = rest;
            if !ended.is_empty() {
                let next = self.add_node();
                for from in ended.iter().map(|&(_, txn)| txn).chain(instant.replace(next)) {
                    self.link(from, next, Label::Realtime, [NONE; 2]);
                }
            }
            if let Some(instant) = instant {
                self.link(instant, txn, Label::Realtime, [NONE; 2]);
            }
        }
    }

    fn add_node(&mut self) -> Node {
        self.nodes += 1;
        self.nodes - 1
    }

    fn link(&mut self, from: Node, to: Node, label: Label, ops: [OpIndex; 2]) {
        self.edges.push(Edge { from, to, label, ops, deduced: false });
    }
}

/// A vertex of a [`Projection`].
pub(super) type Vertex = u32;

/// Maps the graph to one that has a cycle exactly if the original has a cycle within `class` and `order`.
///
/// For G-nonadjacent each node is split into a start and a commit. An rw edge leads from a start to a commit
/// and every other edge from a commit to a start, so no path takes two rw edges in a row. G-single has no
/// such mapping: its projection is that of G1c, in which the caller looks for a path that closes an rw edge.
#[derive(Debug, Clone, Copy)]
pub(super) struct Projection {
    pub class: Class,
    pub order: Order,
}

impl Projection {
    pub fn start(self, node: Node) -> Vertex {
        node << self.split()
    }

    pub fn commit(self, node: Node) -> Vertex {
        self.start(node) + self.split()
    }

    pub fn node(self, vertex: Vertex) -> Node {
        vertex >> self.split()
    }

    pub fn ends(self, edge: &Edge) -> (Vertex, Vertex) {
        match edge.label {
            Label::Rw => (self.start(edge.from), self.commit(edge.to)),
            Label::FromHub => (self.commit(edge.from), self.commit(edge.to)),
            _ => (self.commit(edge.from), self.start(edge.to)),
        }
    }

    /// Returns, for each vertex, its predecessors with the index of the edge ([`NONE`] from start to commit).
    pub fn predecessors(self, graph: &Graph) -> Groups<(Vertex, u32)> {
        let edges = (0..).zip(&graph.edges).filter(|(_, edge)| self.keeps(edge.label)).map(|(at, edge)| {
            let (from, to) = self.ends(edge);
            (to, (from, at))
        });
        let inner = (0..graph.nodes * self.split()).map(|node| (self.commit(node), (self.start(node), NONE)));
        Groups::new(self.start(graph.nodes), edges.chain(inner))
    }

    fn keeps(self, label: Label) -> bool {
        match label {
            Label::Wr => self.class >= Class::G1c,
            Label::Rw => self.class >= Class::GNonadjacent,
            _ => label.order() <= self.order,
        }
    }

    fn split(self) -> u32 {
        u32::from(self.class == Class::GNonadjacent)
    }
}

/// Items grouped by a dense index, in one allocation (compressed sparse rows).
pub(super) struct Groups<T> {
    starts: Vec<u32>,
    items: Vec<T>,
}

impl<T: Copy + Default> Groups<T> {
    /// Groups by counting sort, which keeps the order within each group.
    pub fn new(groups: u32, entries: impl Iterator<Item = (u32, T)> + Clone) -> Self {
        let mut starts = vec![0; groups as usize + 1];
        entries.clone().for_each(|(group, _)| starts[group as usize + 1] += 1);
        let mut total = 0;
        for start in &mut starts {
            total += std::mem::replace(start, total);
        }
        let mut items = vec![T::default(); total as usize];
        entries.for_each(|(group, item)| {
            let next = &mut starts[group as usize + 1];
            items[*next as usize] = item;
            *next += 1;
        });
        Groups { starts, items }
    }

    pub fn len(&self) -> u32 {
        index(self.starts.len() - 1)
    }

    pub fn get(&self, group: u32) -> &[T] {
        &self.items[self.starts[group as usize] as usize..self.starts[group as usize + 1] as usize]
    }
}

/// Numbers the strongly connected components in topological order (Tarjan, without recursion).
///
/// The vertices of `first` keep their order as far as the edges allow.
pub(super) fn components(predecessors: &Groups<(Vertex, u32)>, first: &[Vertex]) -> Vec<u32> {
    let mut component = vec![NONE; predecessors.len() as usize];
    // The lowest position in `open` that a vertex is known to reach.
    let mut low = component.clone();
    let (mut open, mut path) = (Vec::new(), Vec::new());
    let mut count = 0;
    for root in first.iter().copied().chain(0..predecessors.len()) {
        if low[root as usize] == NONE {
            path.push((root as usize, predecessors.get(root), 0));
        }
        while let Some(&mut (vertex, ref mut rest, position)) = path.last_mut() {
            if low[vertex] == NONE {
                low[vertex] = position;
                open.push(vertex);
            }
            match rest.first() {
                Some(&(next, _)) if low[next as usize] == NONE => {
                    path.push((next as usize, predecessors.get(next), index(open.len())));
                }
                Some(&(next, _)) => {
                    if component[next as usize] == NONE {
                        low[vertex] = low[vertex].min(low[next as usize]);
                    }
                    *rest = &rest[1..];
                }
                None => {
                    path.pop();
                    if low[vertex] == position {
                        open.drain(position as usize..).for_each(|member| component[member] = count);
                        count += 1;
                    }
                }
            }
        }
    }
    component
}
