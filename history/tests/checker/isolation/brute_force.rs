//! Decides isolation levels by executing every commit order. Uses no dependency graph.

use std::collections::BTreeMap;

use ordeal_history::check::isolation::Status;

use super::database::{Datatype, Op, Txn};

/// Whether some execution under the named model produces `history`.
pub fn holds(model: &str, datatype: Datatype, history: &[Txn]) -> bool {
    Search { model, datatype, history, order: Vec::new(), states: vec![State::new()] }.extend()
}

type State = BTreeMap<u32, Vec<u32>>;

struct Search<'a> {
    model: &'a str,
    datatype: Datatype,
    history: &'a [Txn],
    order: Vec<usize>,
    /// The database after each prefix of `order`.
    states: Vec<State>,
}

impl Search<'_> {
    fn extend(&mut self) -> bool {
        let history = self.history;
        let remaining: Vec<usize> = (0..history.len()).filter(|at| !self.order.contains(at)).collect();
        if remaining.iter().all(|&at| history[at].status != Status::Committed) {
            return true;
        }
        remaining.iter().any(|&at| {
            let txn = &history[at];
            let must_wait = remaining.iter().any(|&other| self.precedes(&history[other], txn));
            if txn.status == Status::Aborted || must_wait || !self.can_commit(txn) {
                return false;
            }
            let mut state = self.states[self.order.len()].clone();
            writes(&txn.ops)
                .for_each(|(key, value)| self.datatype.write(state.entry(key).or_default(), value));
            self.states.push(state);
            self.order.push(at);
            let found = self.extend();
            self.states.pop();
            self.order.pop();
            found
        })
    }

    fn precedes(&self, first: &Txn, second: &Txn) -> bool {
        let applies = match self.model.starts_with("strong-session") {
            true => first.process == second.process,
            false => self.model.starts_with("strong"),
        };
        applies && first.status == Status::Committed && first.completed < second.invoked
    }

    fn can_commit(&self, txn: &Txn) -> bool {
        let now = self.order.len();
        let reads_from = |snapshot| (0..txn.ops.len()).all(|op| self.matches(txn, op, snapshot));
        if self.model.ends_with("serializable") {
            return reads_from(now);
        }
        if self.model.ends_with("read-committed") {
            return txn.ops.iter().enumerate().all(|(at, Op::Read(key, _) | Op::Write(key, _))| {
                let is_locked = writes(&txn.ops[..at]).any(|(written, _)| written == *key);
                (if is_locked { now } else { 0 }..=now).any(|snapshot| self.matches(txn, at, snapshot))
            });
        }
        if self.model.contains("atomic") {
            let subsets = 0..1 << now;
            return match self.model {
                "read-atomic" => subsets
                    .into_iter()
                    .any(|visible| (0..txn.ops.len()).all(|op| self.matches_view(txn, op, visible))),
                _ => self.has_growing_views(txn),
            };
        }
        let must_be_visible = |&other: &usize| {
            let other = &self.history[other];
            self.precedes(other, txn) || writes(&other.ops).any(|a| writes(&txn.ops).any(|b| a.0 == b.0))
        };
        (self.order.iter().rposition(must_be_visible).map_or(0, |at| at + 1)..=now).any(reads_from)
    }

    /// Whether each operation agrees with a set of committed transactions that includes the previous one.
    fn has_growing_views(&self, txn: &Txn) -> bool {
        let mut views = vec![0];
        for op in 0..txn.ops.len() {
            let grows = |visible: &u32| views.iter().any(|earlier| earlier & visible == *earlier);
            let subsets = (0..1 << self.order.len()).filter(grows);
            views = subsets.filter(|&visible| self.matches_view(txn, op, visible)).collect();
        }
        !views.is_empty()
    }

    /// Like `matches`, for the transactions whose positions in the commit order are the bits of `visible`.
    fn matches_view(&self, txn: &Txn, op: usize, visible: u32) -> bool {
        let (Op::Read(key, seen), Status::Committed) = (&txn.ops[op], txn.status) else { return true };
        let others = self.order.iter().enumerate().filter(|(position, _)| visible >> position & 1 == 1);
        let all = others.flat_map(|(_, &at)| writes(&self.history[at].ops)).chain(writes(&txn.ops[..op]));
        let mut contents = Vec::new();
        all.filter(|(written, _)| written == key)
            .for_each(|(_, value)| self.datatype.write(&mut contents, value));
        // Lists have one version order, so an append extends the latest version.
        let mut latest = self.states[self.order.len()].get(key).cloned().unwrap_or_default();
        latest.extend(writes(&txn.ops[..op]).filter(|(written, _)| written == key).map(|(_, value)| value));
        contents == *seen && (self.datatype == Datatype::Register || latest.starts_with(seen))
    }

    /// Whether an operation agrees with a snapshot followed by its transaction's earlier writes.
    fn matches(&self, txn: &Txn, op: usize, snapshot: usize) -> bool {
        let (Op::Read(key, seen), Status::Committed) = (&txn.ops[op], txn.status) else { return true };
        let mut contents = self.states[snapshot].get(key).cloned().unwrap_or_default();
        let own = writes(&txn.ops[..op]).filter(|(written, _)| written == key);
        own.for_each(|(_, value)| self.datatype.write(&mut contents, value));
        contents == *seen
    }
}

fn writes(ops: &[Op]) -> impl Iterator<Item = (u32, u32)> {
    ops.iter().filter_map(|op| match *op {
        Op::Write(key, value) => Some((key, value)),
        Op::Read(..) => None,
    })
}
