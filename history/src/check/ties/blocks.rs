//! Rearranges a linearization so that it keeps each client's order, by moving whole blocks of it.
//!
//! This is a topological sort. Real time needs no edges: a block must wait only while another one has a return before
//! its last call. Among the blocks that are ready, the one that came first stays first.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::Edge;
use crate::check::fast::zones::Zone;

const ABSENT: usize = usize::MAX;

/// The operations from which no order of the blocks exists. Blocks must wait for each other in a cycle.
pub(in crate::check) struct Cycle {
    /// An operation in or behind the cycle.
    pub(in crate::check) stuck_at: usize,
}

/// Sorts the blocks of `order`. `zones` has the times of every operation, and `starts_block` says where to cut. The
/// operations before the first cut stay in front.
pub(in crate::check) fn sort(
    order: &[usize],
    zones: &[Zone],
    edges: &[Edge],
    starts_block: impl Fn(usize) -> bool,
) -> Result<Vec<usize>, Cycle> {
    let mut blocks = vec![Block { start: 0, zone: Zone::EMPTY, waits_for: 0 }];
    let mut places = vec![Place { block: ABSENT, index: ABSENT }; zones.len()];
    for (index, &at) in order.iter().enumerate() {
        if starts_block(at) {
            blocks.push(Block { start: index, zone: Zone::EMPTY, waits_for: 0 });
        }
        let block = blocks.len() - 1;
        blocks[block].zone.join(zones[at]);
        places[at] = Place { block, index };
    }

    // An operation without a reply may be missing from the order.
    let mut between = Vec::with_capacity(edges.len());
    for edge in edges.iter().filter(|edge| places[edge.after].block != ABSENT) {
        let before = places[edge.before];
        let after = places[edge.after];
        if before.index > after.index && (before.block == after.block || after.block == 0) {
            return Err(Cycle { stuck_at: edge.after });
        }
        if before.block != after.block && before.block != 0 {
            blocks[after.block].waits_for += 1;
            between.push(Edge { before: before.block, after: after.block });
        }
    }

    let members = |block: usize| {
        let end = blocks.get(block + 1).map_or(order.len(), |next| next.start);
        &order[blocks[block].start..end]
    };
    match sort_blocks(&blocks, &Successors::new(&between, blocks.len())) {
        Ok(sorted) => Ok(sorted.into_iter().flat_map(members).copied().collect()),
        Err(block) => {
            let last_called = members(block).iter().max_by_key(|&&at| zones[at].last_call);
            Err(Cycle { stuck_at: *last_called.expect("only the first block can be empty") })
        }
    }
}

/// The edges from each node of a graph.
pub(super) struct Successors {
    starts: Vec<usize>,
    targets: Vec<usize>,
}

impl Successors {
    pub(super) fn new(edges: &[Edge], nodes: usize) -> Successors {
        let mut starts = vec![0; nodes + 1];
        for edge in edges {
            starts[edge.before] += 1;
        }
        for node in 1..=nodes {
            starts[node] += starts[node - 1];
        }
        let mut targets = vec![0; edges.len()];
        for edge in edges {
            starts[edge.before] -= 1;
            targets[starts[edge.before]] = edge.after;
        }
        Successors { starts, targets }
    }

    pub(super) fn of(&self, node: usize) -> &[usize] {
        &self.targets[self.starts[node]..self.starts[node + 1]]
    }
}

struct Block {
    /// The index of its first operation in the order.
    start: usize,
    zone: Zone,
    /// The number of edges that lead to it.
    waits_for: usize,
}

#[derive(Clone, Copy)]
struct Place {
    block: usize,
    index: usize,
}

/// Returns the blocks in a new order, or the unplaced block with the first return.
fn sort_blocks(blocks: &[Block], successors: &Successors) -> Result<Vec<usize>, usize> {
    let mut by_return = Vec::from_iter(1..blocks.len());
    by_return.sort_by_key(|&block| blocks[block].zone.first_return);
    let mut by_call = Vec::from_iter(1..blocks.len());
    by_call.sort_by_key(|&block| blocks[block].zone.last_call);
    let mut by_call = by_call.into_iter().peekable();

    // Each block also waits once for real time.
    let mut waits_for = Vec::from_iter(blocks.iter().map(|block| block.waits_for + 1));
    let mut is_due = vec![false; blocks.len()];
    let mut is_placed = vec![false; blocks.len()];
    let mut ready = BinaryHeap::new();
    let mut sorted = vec![0];
    // The indexes in `by_return` of the first two unplaced blocks.
    let mut first = 0;
    let mut second = 0;
    while sorted.len() < blocks.len() {
        while is_placed[by_return[first]] {
            first += 1;
        }
        while second <= first || by_return.get(second).is_some_and(|&block| is_placed[block]) {
            second += 1;
        }
        let return_of =
            |index: usize| by_return.get(index).map_or(u64::MAX, |&at| blocks[at].zone.first_return);
        let mut make_due = |block: usize| {
            if !std::mem::replace(&mut is_due[block], true) {
                release(block, &mut waits_for, &mut ready);
            }
        };
        while let Some(block) = by_call.next_if(|&block| blocks[block].zone.last_call <= return_of(first)) {
            make_due(block);
        }
        // A block does not wait for its own return.
        if blocks[by_return[first]].zone.last_call <= return_of(second) {
            make_due(by_return[first]);
        }

        let Reverse(block) = ready.pop().ok_or(by_return[first])?;
        is_placed[block] = true;
        sorted.push(block);
        for &next in successors.of(block) {
            release(next, &mut waits_for, &mut ready);
        }
    }
    Ok(sorted)
}

fn release(block: usize, waits_for: &mut [usize], ready: &mut BinaryHeap<Reverse<usize>>) {
    waits_for[block] -= 1;
    if waits_for[block] == 0 {
        ready.push(Reverse(block));
    }
}
