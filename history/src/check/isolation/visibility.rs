//! Decides atomic visibility: a transaction that observes one write of another must not miss the others.
//!
//! A read observes the writer of a register's value, or of any element of a list. If a transaction observes T
//! and reads a register that T wrote, the version that it reads cannot precede T's. These constraints do not
//! depend on the version order, so one exists exactly if they form no cycle with the ww and wr edges (Biswas
//! and Enea, "On the Complexity of Checking Transactional Consistency", section 3).

use rustc_hash::FxHashMap;

use super::EXAMPLES_MAX;
use super::cycles::Cycle;
use super::graph::{Edge, Graph, Groups, Label, NONE, Projection, components};
use super::model::{Class, Order, Visibility};
use super::transactions::{Access, Atom, Node, OpIndex, Status, Transactions, index};

/// Returns examples of fractured reads, or none if the history has the required `visibility`.
///
/// The history must satisfy read committed.
pub(super) fn fractured_reads(txns: &Transactions, graph: &Graph, visibility: Visibility) -> Vec<Cycle> {
    let writes = Writes::new(txns);
    let mut constrained = graph.clone();
    let mut suspects = Vec::new();
    let mut found = Vec::new();
    // For each writer, the last transaction that observed it.
    let mut observer = vec![NONE; txns.headers.len()];
    let all_reads: Vec<OpIndex> =
        (0..index(txns.ops.len())).filter(|&op| txns.op(op).written().is_none()).collect();
    for reads in all_reads.chunk_by(|&one, &other| txns.op(one).txn == txns.op(other).txn) {
        let reader = txns.op(reads[0]).txn;
        let mut by_key: Vec<Keyed> = reads.iter().map(|&read| (txns.op(read).key, read)).collect();
        by_key.sort_unstable();
        let mut fracture = None;
        for (seeing, seen) in reads.iter().flat_map(|&read| writes.observed(read).map(move |op| (read, op))) {
            let writer = txns.op(seen).txn;
            if writer == reader || std::mem::replace(&mut observer[writer as usize], reader) == reader {
                continue;
            }
            join(&by_key, writes.last.get(writer), |read, write| {
                if visibility == Visibility::Monotonic && read < seeing {
                    return;
                }
                let candidate = Fracture { seen, seeing, read, missed: write };
                match writes.compare(read, write) {
                    Comparison::Seen => {}
                    Comparison::Missed => fracture = fracture.or(Some(candidate)),
                    Comparison::SeenIfBefore(version) => {
                        let edge = Edge::between(txns, Label::Ww, write, version);
                        constrained.edges.push(edge);
                        suspects.push((edge.from, edge.to, candidate));
                    }
                }
            });
        }
        found.extend(fracture.map(|fracture| fracture.cycle(txns, false)));
        if found.len() == EXAMPLES_MAX {
            break;
        }
    }
    if !found.is_empty() {
        return found;
    }
    let projection = Projection { class: Class::G1c, order: Order::Data };
    let component = components(&projection.predecessors(&constrained), &[]);
    suspects.retain(|&(from, to, _)| component[from as usize] == component[to as usize]);
    suspects.dedup_by_key(|(_, _, fracture)| txns.op(fracture.read).txn);
    suspects.iter().take(EXAMPLES_MAX).map(|(_, _, fracture)| fracture.cycle(txns, true)).collect()
}

/// An operation with its key, which orders it.
type Keyed = (u32, OpIndex);

/// The read `seeing` observed the write `seen`, but `read` missed a write of the same transaction.
#[derive(Clone, Copy)]
struct Fracture {
    seen: OpIndex,
    seeing: OpIndex,
    read: OpIndex,
    missed: OpIndex,
}

impl Fracture {
    fn cycle(self, txns: &Transactions, deduced: bool) -> Cycle {
        let edges = vec![
            Edge { deduced, ..Edge::between(txns, Label::Rw, self.read, self.missed) },
            Edge::between(txns, Label::Wr, self.seen, self.seeing),
        ];
        Cycle { class: Class::GSingle, order: Order::Data, edges }
    }
}

/// Whether a read reflects a write of its key.
enum Comparison {
    Seen,
    Missed,
    /// It does if the write precedes this one, which the read returned.
    SeenIfBefore(OpIndex),
}

/// The writes that may have taken effect.
struct Writes<'a> {
    txns: &'a Transactions,
    by_value: FxHashMap<(u32, Atom), OpIndex>,
    /// For each transaction, its last write of each key, sorted.
    last: Groups<Keyed>,
    /// For each key, the appends in the order in which reads show them.
    lists: Vec<Vec<OpIndex>>,
    /// For each append, its position in that order, or [`NONE`].
    position: Vec<u32>,
}

impl<'a> Writes<'a> {
    fn new(txns: &'a Transactions) -> Self {
        let live = (0..).zip(&txns.ops).filter(|(_, op)| txns.header(op.txn).status != Status::Aborted);
        let by_value: FxHashMap<_, _> =
            live.filter_map(|(at, op)| Some(((op.key, op.written()?), at))).collect();
        let mut last: Vec<(Node, Keyed)> =
            by_value.iter().map(|(&(key, _), &write)| (txns.op(write).txn, (key, write))).collect();
        last.sort_unstable_by_key(|&(txn, (key, write))| (txn, key, std::cmp::Reverse(write)));
        last.dedup_by_key(|&mut (txn, (key, _))| (txn, key));
        let mut position = vec![NONE; txns.ops.len()];
        let lists = (0..).zip(&txns.keys).map(|(at, key)| {
            let elements = key.lists.first().into_iter().flatten();
            let appends: Vec<OpIndex> = elements.map(|&element| by_value[&(at, element)]).collect();
            (0..).zip(&appends).for_each(|(rank, &append)| position[append as usize] = rank);
            appends
        });
        let lists = lists.collect();
        let last = Groups::new(index(txns.headers.len()), last.iter().copied());
        Writes { txns, by_value, last, lists, position }
    }

    /// Returns the writes whose values a read returned, the latest first.
    fn observed(&self, read: OpIndex) -> impl Iterator<Item = OpIndex> {
        let appends = &self.lists[self.txns.op(read).key as usize][..self.txns.elements(read).len()];
        appends.iter().rev().copied().chain(self.version(read))
    }

    /// Returns the write that a read of a register returned, unless that was the initial value.
    fn version(&self, read: OpIndex) -> Option<OpIndex> {
        let op = self.txns.op(read);
        let Access::Read(value) = op.access else { return None };
        self.by_value.get(&(op.key, value)).copied()
    }

    fn compare(&self, read: OpIndex, write: OpIndex) -> Comparison {
        let txn = |op| self.txns.op(op).txn;
        match self.version(read) {
            // The reader's own write follows those of all transactions that it observed.
            Some(version) if txn(version) == txn(write) || txn(version) == txn(read) => Comparison::Seen,
            Some(version) => Comparison::SeenIfBefore(version),
            None if (self.position[write as usize] as usize) < self.txns.elements(read).len() => {
                Comparison::Seen
            }
            None => Comparison::Missed,
        }
    }
}

/// Visits each read and write of the same key, in a time that depends mostly on the shorter side.
fn join(reads: &[Keyed], writes: &[Keyed], mut visit: impl FnMut(OpIndex, OpIndex)) {
    fn with_key(ops: &[Keyed], key: u32) -> impl Iterator<Item = OpIndex> {
        let rest = &ops[ops.partition_point(|op| op.0 < key)..];
        rest.iter().take_while(move |op| op.0 == key).map(|op| op.1)
    }
    if reads.len() < writes.len() {
        reads.iter().for_each(|&(key, read)| with_key(writes, key).for_each(|write| visit(read, write)));
    } else {
        writes.iter().for_each(|&(key, write)| with_key(reads, key).for_each(|read| visit(read, write)));
    }
}
