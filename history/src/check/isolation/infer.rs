//! Infers data dependencies key by key, and finds the anomalies that are not cycles.
//!
//! Values are unique per key, so each identifies its writer. A transaction with an unknown outcome counts as
//! committed if any of its writes was read, and otherwise as aborted.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::EXAMPLES_MAX;
use super::graph::{Graph, Groups, Label, NONE};
use super::model::Kind;
use super::transactions::{Access, Atom, InputError, Key, OpIndex, Status, Transactions, index};

/// Everything that reads and writes reveal.
pub(super) struct Inferred {
    pub graph: Graph,
    pub findings: BTreeMap<Kind, Vec<Finding>>,
    /// For each key, the versions whose mutual order no read reveals: none, or at least two.
    pub unordered: Vec<Vec<Version>>,
}

/// A transaction's last write of a key, and its readers.
pub(super) struct Version {
    pub write: OpIndex,
    pub reads: Vec<OpIndex>,
}

/// An anomaly that is not a cycle.
#[derive(Debug, Clone, Copy)]
pub(super) enum Finding {
    Garbage { read: OpIndex, value: Option<Atom> },
    Duplicate { read: OpIndex, write: OpIndex },
    Aborted { read: OpIndex, write: OpIndex },
    Intermediate { read: OpIndex, write: OpIndex },
    DirtyUpdate { read: OpIndex, aborted: OpIndex, write: OpIndex },
    Future { read: OpIndex, write: OpIndex },
    Internal { read: OpIndex, earlier: OpIndex },
    Diverged { reads: [OpIndex; 2], position: usize },
    Reordered { read: OpIndex, writes: [OpIndex; 2] },
    LostUpdate { reads: [OpIndex; 2] },
    LostWrite { read: OpIndex, write: OpIndex },
}

impl Finding {
    pub fn kind(self) -> Kind {
        match self {
            Finding::Garbage { .. } => Kind::GarbageRead,
            Finding::Duplicate { .. } => Kind::DuplicateElements,
            Finding::Aborted { .. } => Kind::G1a,
            Finding::Intermediate { .. } => Kind::G1b,
            Finding::DirtyUpdate { .. } => Kind::DirtyUpdate,
            Finding::Future { .. } => Kind::FutureRead,
            Finding::Internal { .. } => Kind::Internal,
            Finding::Diverged { .. } | Finding::Reordered { .. } => Kind::IncompatibleOrder,
            Finding::LostUpdate { .. } => Kind::LostUpdate,
            Finding::LostWrite { .. } => Kind::LostWrite,
        }
    }
}

pub(super) fn infer(txns: &Transactions, writes_follow_reads: bool) -> Result<Inferred, InputError> {
    let by_key = Groups::new(index(txns.keys.len()), (0..).zip(&txns.ops).map(|(at, op)| (op.key, at)));
    let keys = || (0..).zip(&txns.keys).map(|(at, key)| (key, by_key.get(at)));
    let mut committed: Vec<bool> = txns.headers.iter().map(|h| h.status == Status::Committed).collect();
    let is_unknown = |op: OpIndex| txns.header(txns.op(op).txn).status == Status::Unknown;
    for (key, ops) in keys().filter(|(_, ops)| ops.iter().any(|&op| is_unknown(op))) {
        let writes = index_writes(txns, key, ops)?;
        let register_values = ops.iter().filter_map(|&op| register_value(txns, op));
        for value in key.lists.iter().flatten().copied().chain(register_values) {
            if let Some(write) = writes.get(&value).filter(|write| is_unknown(write.op)) {
                committed[txns.op(write.op).txn as usize] = true;
            }
        }
    }
    let graph = Graph { nodes: index(txns.headers.len()), edges: Vec::new() };
    let mut out = Inferred { graph, findings: BTreeMap::new(), unordered: Vec::new() };
    for (key, ops) in keys() {
        let writes = index_writes(txns, key, ops)?;
        let mut analysis = Analysis { txns, ops, committed: &committed, writes, out: &mut out };
        let unordered = if key.is_list { analysis.list(key) } else { analysis.register(writes_follow_reads) };
        out.unordered.push(if unordered.len() > 1 { unordered } else { Vec::new() });
    }
    Ok(out)
}

#[derive(Debug, Clone, Copy)]
struct Write {
    op: OpIndex,
    /// The value that the same transaction wrote to the key just before.
    previous: Option<Atom>,
    /// Whether the transaction does not write the key again.
    is_final: bool,
    /// The last list in which the value was found, and its position there.
    found: Option<(usize, usize)>,
}

fn index_writes(
    txns: &Transactions,
    key: &Key,
    ops: &[OpIndex],
) -> Result<FxHashMap<Atom, Write>, InputError> {
    if key.is_list && key.is_register {
        return Err(InputError::MixedKey(txns.name(key.name)));
    }
    let header = |op: OpIndex| txns.header(txns.op(op).txn);
    let mut writes = FxHashMap::<Atom, Write>::with_capacity_and_hasher(ops.len() / 2, Default::default());
    for own in by_transaction(txns, ops) {
        let mut own = own.iter().filter_map(|&op| Some((op, txns.op(op).written()?))).peekable();
        let mut last = None;
        while let Some((op, value)) = own.next() {
            let write =
                Write { op, previous: last.replace(value), is_final: own.peek().is_none(), found: None };
            // A client may retry an aborted write with the same value.
            let duplicate = match writes.get(&value).map(|other| header(other.op)) {
                Some(other) if other.status != Status::Aborted => format!("#{} wrote too", other.id),
                _ if key.is_register && txns.initial == Some(value) => "is the initial value".to_owned(),
                _ => {
                    writes.insert(value, write);
                    continue;
                }
            };
            if header(op).status != Status::Aborted {
                let (id, key, value) = (header(op).id, txns.name(key.name), txns.name(value));
                return Err(InputError::RepeatedValue(format!(
                    "#{id} wrote {value} to key {key}, which {duplicate}"
                )));
            }
        }
    }
    Ok(writes)
}

pub(super) fn by_transaction<'a>(
    txns: &'a Transactions,
    ops: &'a [OpIndex],
) -> impl Iterator<Item = &'a [OpIndex]> {
    ops.chunk_by(|&one, &other| txns.op(one).txn == txns.op(other).txn)
}

fn register_value(txns: &Transactions, op: OpIndex) -> Option<Atom> {
    match txns.op(op).access {
        Access::Read(value) => Some(value),
        _ => None,
    }
}

/// The analysis of one key.
struct Analysis<'a> {
    txns: &'a Transactions,
    /// The operations on the key, in ascending order.
    ops: &'a [OpIndex],
    committed: &'a [bool],
    writes: FxHashMap<Atom, Write>,
    out: &'a mut Inferred,
}

impl Analysis<'_> {
    /// Analyses a list, and returns the appends that follow its known prefix in an unknown order.
    fn list(&mut self, key: &Key) -> Vec<Version> {
        let txns = self.txns;
        let order = self.version_order(key);
        for pair in order.windows(2) {
            self.out.graph.depend(txns, Label::Ww, pair[0].1, pair[1].1);
        }
        let known = order.last().map_or(0, |&(position, _)| position + 1);
        let (mut last_reads, mut later) = (Vec::new(), Vec::new());
        for own in by_transaction(txns, self.ops) {
            if !self.took_effect(own[0]) {
                continue;
            }
            self.check_own_list(own);
            let (mut has_written, mut last_read, mut unseen) = (false, None, None);
            for &op in own {
                if let Some(value) = txns.op(op).written() {
                    has_written = true;
                    unseen =
                        unseen.or(self.writes[&value].found.is_none_or(|(_, at)| at >= known).then_some(op));
                    continue;
                }
                let elements = txns.elements(op);
                let is_version = elements.last().is_none_or(|&last| self.read_from(op, last).is_some());
                if is_version && !has_written && elements.len() <= known {
                    match order.get(order.partition_point(|&(position, _)| position < elements.len())) {
                        Some(&(_, next)) => self.out.graph.depend(txns, Label::Rw, op, next),
                        None => last_read = Some(op),
                    }
                }
            }
            last_reads.extend(last_read);
            later.extend(unseen);
        }
        if let Some(&(_, last)) = order.last() {
            later.iter().for_each(|&write| self.out.graph.depend(txns, Label::Ww, last, write));
        }
        self.out.graph.overwrite(txns, &last_reads, &later);
        self.find_lost_updates(|read| txns.elements(read).last().copied());
        later.into_iter().map(|write| Version { write, reads: Vec::new() }).collect()
    }

    /// Returns the committed appends, with their positions, in the prefix on which all reads agree.
    fn version_order(&mut self, key: &Key) -> Vec<(usize, OpIndex)> {
        let Some(first) = key.lists.first() else { return Vec::new() };
        // For each list, the reads that extended it.
        let mut growth: Vec<Vec<(usize, OpIndex)>> = vec![Vec::new(); key.lists.len()];
        for &op in self.ops {
            if let Access::ReadList { list, len } = self.txns.op(op).access {
                let reads = &mut growth[list as usize];
                if reads.last().is_none_or(|&(longest, _)| longest < len as usize) {
                    reads.push((len as usize, op));
                }
            }
        }
        let first_read =
            |list: usize, position| growth[list][growth[list].partition_point(|&(len, _)| len <= position)].1;
        let mut agreed = first.len();
        for (at, list) in key.lists.iter().enumerate() {
            self.check_elements(at, list, |position| first_read(at, position));
            let before = at.saturating_sub(1);
            if let Some(position) = list.iter().zip(&key.lists[before]).position(|(a, b)| a != b) {
                agreed = agreed.min(position);
                let reads = [first_read(at, position), first_read(before, position)];
                self.report(Finding::Diverged { reads, position });
            }
        }
        let appends = first[..agreed].iter().enumerate().filter_map(|(position, value)| {
            let write = self.writes.get(value)?;
            (self.took_effect(write.op) && write.found?.1 == position).then_some((position, write.op))
        });
        appends.collect()
    }

    /// Checks that each element was appended once, by a committed transaction, in that transaction's order.
    fn check_elements(&mut self, list: usize, elements: &[Atom], first_read: impl Fn(usize) -> OpIndex) {
        let is_in_list = |write: &Write| write.found.is_some_and(|(other, _)| other == list);
        let mut aborted = None;
        for (position, value) in elements.iter().enumerate() {
            let read = || first_read(position);
            let Some(entry) = self.writes.get_mut(value) else {
                self.report(Finding::Garbage { read: read(), value: Some(*value) });
                continue;
            };
            let Write { op: write, previous, .. } = *entry;
            if is_in_list(entry) {
                self.report(Finding::Duplicate { read: read(), write });
                continue;
            }
            entry.found = Some((list, position));
            if !self.took_effect(write) {
                self.report(Finding::Aborted { read: read(), write });
                aborted = Some(write);
                continue;
            }
            if let Some(aborted) = aborted.take() {
                self.report(Finding::DirtyUpdate { read: read(), aborted, write });
            }
            if let Some(skipped) =
                previous.map(|value| self.writes[&value]).filter(|write| !is_in_list(write))
            {
                self.report(Finding::Reordered { read: read(), writes: [skipped.op, write] });
            }
        }
    }

    /// Checks a transaction's reads of a list against its own other operations.
    fn check_own_list(&mut self, own: &[OpIndex]) {
        if own.len() == 1 {
            return;
        }
        let txns = self.txns;
        let mut appended = Vec::new();
        let (mut last_read, mut longest_read) = (None, None);
        for (at, &op) in own.iter().enumerate() {
            if let Some(value) = txns.op(op).written() {
                appended.push(value);
                let position = self.writes[&value].found.map_or(usize::MAX, |(_, position)| position);
                let contains_value = |&read: &OpIndex| txns.elements(read).get(position) == Some(&value);
                if let Some(read) = longest_read.filter(contains_value) {
                    self.report(Finding::Future { read, write: op });
                }
                continue;
            }
            let elements = txns.elements(op);
            let earlier = match elements.strip_suffix(appended.as_slice()) {
                Some(rest) => last_read.filter(|&read| txns.elements(read) != rest),
                None => {
                    let matching =
                        appended.iter().rev().zip(elements.iter().rev()).take_while(|(a, b)| a == b);
                    Some(own[at - 1 - matching.count()])
                }
            };
            if let Some(earlier) = earlier {
                self.report(Finding::Internal { read: op, earlier });
            }
            appended.clear();
            last_read = Some(op);
            longest_read =
                longest_read.filter(|&read| txns.elements(read).len() >= elements.len()).or(last_read);
        }
    }

    /// Analyses a register, and returns its versions. With `writes_follow_reads`, a transaction's write
    /// overwrites the version that it read, even at a level that ignores wr edges.
    fn register(&mut self, writes_follow_reads: bool) -> Vec<Version> {
        let txns = self.txns;
        // By version (`NONE` is the initial one): its reads, and the writes of the transactions that read it.
        let mut uses: FxHashMap<OpIndex, (Vec<OpIndex>, Vec<OpIndex>)> = FxHashMap::default();
        let mut installed = Vec::new();
        let is_write = |op: OpIndex| txns.op(op).written().is_some();
        let value = |op: OpIndex| txns.op(op).written().or(register_value(txns, op));
        for own in by_transaction(txns, self.ops) {
            let write = own.iter().copied().rfind(|&op| is_write(op) && self.took_effect(op));
            installed.extend(write);
            let mut has_written = false;
            for (at, &op) in own.iter().enumerate() {
                has_written |= is_write(op);
                let earlier = own[..at].last().copied();
                if is_write(op) || earlier.is_some_and(|earlier| value(earlier) == value(op)) {
                    continue;
                }
                if let Some(earlier) = earlier {
                    self.report(Finding::Internal { read: op, earlier });
                }
                if let Some(version) = self.register_version(op).filter(|_| !has_written) {
                    let (reads, successors) = uses.entry(version).or_default();
                    if reads.last().is_none_or(|&read| read < own[0]) {
                        reads.push(op);
                        successors.extend(write);
                    }
                }
            }
        }
        self.find_lost_updates(value);
        self.out.graph.overwrite(txns, &uses.remove(&NONE).unwrap_or_default().0, &installed);
        let versions = installed.into_iter().map(|write| {
            let (reads, successors) = uses.remove(&write).unwrap_or_default();
            self.out.graph.overwrite(txns, &reads, &successors);
            if writes_follow_reads {
                successors.iter().for_each(|&next| self.out.graph.depend(txns, Label::Ww, write, next));
            }
            Version { write, reads }
        });
        versions.collect()
    }

    /// Returns the version that a read of a register saw, if it saw one that was installed.
    fn register_version(&mut self, read: OpIndex) -> Option<OpIndex> {
        let value = register_value(self.txns, read);
        if value == self.txns.initial {
            return Some(NONE);
        }
        let finding = match value.and_then(|value| self.writes.get(&value)).map(|write| write.op) {
            None => Finding::Garbage { read, value },
            Some(write) if !self.took_effect(write) => Finding::Aborted { read, write },
            Some(write) if write > read && self.txns.op(write).txn == self.txns.op(read).txn => {
                Finding::Future { read, write }
            }
            Some(_) => return self.read_from(read, value?),
        };
        self.report(finding);
        None
    }

    /// Adds the wr edge of a read. Returns the write if it is another committed transaction's final one.
    fn read_from(&mut self, read: OpIndex, value: Atom) -> Option<OpIndex> {
        let Write { op: write, is_final, .. } = *self.writes.get(&value)?;
        if !self.took_effect(write) || self.txns.op(write).txn == self.txns.op(read).txn {
            return None;
        }
        self.out.graph.depend(self.txns, Label::Wr, write, read);
        if !is_final {
            self.report(Finding::Intermediate { read, write });
        }
        is_final.then_some(write)
    }

    /// Reports transactions that read the same version just before they wrote the key.
    fn find_lost_updates(&mut self, version: impl Fn(OpIndex) -> Option<Atom>) {
        let txns = self.txns;
        let mut updaters = FxHashMap::default();
        for own in by_transaction(txns, self.ops) {
            let first_write = own.iter().position(|&op| txns.op(op).written().is_some());
            if let Some(&read) = first_write.and_then(|at| own[..at].last())
                && let Some(other) = updaters.insert(version(read), read)
                && txns.elements(read) == txns.elements(other)
            {
                self.report(Finding::LostUpdate { reads: [read, other] });
            }
        }
    }

    fn took_effect(&self, op: OpIndex) -> bool {
        self.committed[self.txns.op(op).txn as usize]
    }

    fn report(&mut self, finding: Finding) {
        let examples = self.out.findings.entry(finding.kind()).or_default();
        if examples.len() < EXAMPLES_MAX {
            examples.push(finding);
        }
    }
}
