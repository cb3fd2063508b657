//! Finds committed writes that the final reads lack.
//!
//! A level without real-time order lets a transaction miss a committed write, so no cycle shows that the write is
//! gone. A *final read* has no such excuse: it runs after all faults have ended, and is repeated while the nodes
//! disagree. Only the last one of each node and key is binding.
//!
//! A list must hold every committed element. A register holds one value, and a weak level may order two writes against
//! real time. A write is therefore lost only if the register is still unwritten, or holds the version that the writer
//! had read.

use rustc_hash::FxHashSet;

use super::EXAMPLES_MAX;
use super::graph::Groups;
use super::infer::{Finding, by_transaction};
use super::transactions::{Access, Atom, OpIndex, Status, Transactions, index};

/// What counts as a loss.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    /// Whether a write follows the version that its transaction has read. Otherwise that would be a G1c.
    pub writes_follow_reads: bool,
    /// Whether one node that has a write is enough. Otherwise all must have it.
    pub allows_divergence: bool,
}

/// Returns a few lost writes, at most one for each key.
pub(super) fn find(txns: &Transactions, rules: Rules) -> Vec<Finding> {
    if txns.final_reads.is_empty() {
        return Vec::new();
    }
    let nodes = FxHashSet::from_iter(txns.final_reads.values()).len();
    let by_key = Groups::new(index(txns.keys.len()), (0..).zip(&txns.ops).map(|(at, op)| (op.key, at)));
    let mut findings = Vec::new();
    for key in 0..index(txns.keys.len()) {
        let reads = binding_reads(txns, by_key.get(key));
        // A node that was not asked may have the write.
        if rules.allows_divergence && reads.len() < nodes {
            continue;
        }
        findings.extend(first_loss(txns, by_key.get(key), &reads, rules));
        if findings.len() == EXAMPLES_MAX {
            break;
        }
    }
    findings
}

/// The last final read of one key on one node.
struct FinalRead {
    op: OpIndex,
    node: Option<Atom>,
    invoked: u64,
    elements: FxHashSet<Atom>,
}

impl FinalRead {
    /// Whether it proves the loss of a committed write. `replaced` is a version that is known to precede that write.
    fn lacks(&self, txns: &Transactions, write: OpIndex, replaced: Option<Atom>) -> bool {
        let write = txns.op(write);
        if !txns.precedes(write.txn, txns.op(self.op).txn) {
            return false;
        }
        match (txns.op(self.op).access, write.access) {
            (Access::ReadNil, _) => true,
            (Access::ReadList { .. }, Access::Append(element)) => !self.elements.contains(&element),
            (Access::Read(value), Access::Write(written)) => {
                value != written && [txns.initial, replaced].contains(&Some(value))
            }
            _ => false,
        }
    }
}

/// `ops` are the operations on one key.
fn binding_reads(txns: &Transactions, ops: &[OpIndex]) -> Vec<FinalRead> {
    let mut reads: Vec<FinalRead> = Vec::new();
    for &op in ops.iter().filter(|&&op| txns.op(op).written().is_none()) {
        let txn = txns.op(op).txn;
        let (Some(&node), Some(invoked)) = (txns.final_reads.get(&txn), txns.header(txn).invoked) else {
            continue;
        };
        reads.retain(|other| other.node != node || other.invoked > invoked);
        if reads.iter().all(|other| other.node != node) {
            let elements = txns.elements(op).iter().copied().collect();
            reads.push(FinalRead { op, node, invoked, elements });
        }
    }
    reads
}

fn first_loss(txns: &Transactions, ops: &[OpIndex], reads: &[FinalRead], rules: Rules) -> Option<Finding> {
    for own in by_transaction(txns, ops) {
        if txns.header(txns.op(own[0]).txn).status != Status::Committed {
            continue;
        }
        let mut replaced = None;
        for &op in own {
            match txns.op(op).access {
                Access::Read(value) if rules.writes_follow_reads => replaced = Some(value),
                Access::Append(_) | Access::Write(_) => {
                    let lacks = |read: &FinalRead| read.lacks(txns, op, replaced);
                    if let Some(read) = reads.iter().find(|read| lacks(read))
                        && (!rules.allows_divergence || reads.iter().all(lacks))
                    {
                        return Some(Finding::LostWrite { read: read.op, write: op });
                    }
                }
                _ => {}
            }
        }
    }
    None
}
