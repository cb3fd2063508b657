//! Puts findings and cycles into words.

use super::cycles::Cycle;
use super::graph::{Edge, Label, NONE};
use super::infer::Finding;
use super::model::Kind;
use super::report::{Anomaly, Dependency, Participant};
use super::transactions::{Access, Atom, Node, OpIndex, Transactions};

/// A longer list is shown by its last elements and those that the anomaly involves.
const ELEMENTS_SHOWN: usize = 6;

/// A longer transaction is shown by its first operations and those that the anomaly involves.
const OPERATIONS_SHOWN: u32 = 10;

pub(super) struct Describer<'a>(pub &'a Transactions);

impl Describer<'_> {
    pub fn finding(&self, finding: Finding) -> Anomaly {
        let garbage = if let Finding::Garbage { value, .. } = finding { value } else { None };
        Example { txns: self.0, involved: involved(finding), garbage }.finding(finding)
    }

    pub fn cycle(&self, cycle: &Cycle) -> Anomaly {
        let involved = cycle.edges.iter().flat_map(|edge| edge.ops).filter(|&op| op != NONE).collect();
        Example { txns: self.0, involved, garbage: None }.cycle(cycle)
    }
}

/// Returns the operations of a finding, the read first.
fn involved(finding: Finding) -> Vec<OpIndex> {
    match finding {
        Finding::Garbage { read, .. } => vec![read],
        Finding::Duplicate { read, write }
        | Finding::Aborted { read, write }
        | Finding::Intermediate { read, write }
        | Finding::LostWrite { read, write }
        | Finding::Future { read, write } => vec![read, write],
        Finding::DirtyUpdate { read, aborted, write } => vec![read, write, aborted],
        Finding::Internal { read, earlier } => vec![read, earlier],
        Finding::Reordered { read, writes } => vec![read, writes[0], writes[1]],
        Finding::Diverged { reads, .. } | Finding::LostUpdate { reads } => reads.into(),
    }
}

/// One anomaly that is being described.
struct Example<'a> {
    txns: &'a Transactions,
    involved: Vec<OpIndex>,
    /// The element that no transaction wrote.
    garbage: Option<Atom>,
}

impl Example<'_> {
    fn finding(&self, finding: Finding) -> Anomaly {
        let (ops, problem) = (&self.involved, self.problem(finding));
        let mut txns: Vec<Node> = Vec::new();
        for txn in ops.iter().map(|&op| self.txns.op(op).txn) {
            if !txns.contains(&txn) {
                txns.push(txn);
            }
        }
        Anomaly {
            kind: finding.kind().to_string(),
            sentence: format!("{}, {problem}", self.clause(ops[0])),
            transactions: txns.into_iter().map(|txn| self.participant(txn, ops)).collect(),
            cycle: Vec::new(),
        }
    }

    fn cycle(&self, cycle: &Cycle) -> Anomaly {
        let edges: Vec<Dependency> = cycle.edges.iter().map(|edge| self.dependency(edge)).collect();
        let path: String = edges.iter().map(|edge| format!(" -{}-> #{}", edge.kind, edge.to)).collect();
        let incoming = cycle.edges.iter().cycle().skip(edges.len() - 1);
        let participant =
            |(out, into): (&Edge, &Edge)| self.participant(out.from, &[out.ops[0], into.ops[1]]);
        Anomaly {
            kind: Kind::Cycle(cycle.class, cycle.order).to_string(),
            sentence: format!("each transaction must precede the next in the cycle #{}{path}", edges[0].from),
            transactions: cycle.edges.iter().zip(incoming).map(participant).collect(),
            cycle: edges,
        }
    }

    /// Says what is wrong with the read of a finding.
    fn problem(&self, finding: Finding) -> String {
        let (id, value) = (|op| self.id(op), |op| self.value(op));
        match finding {
            Finding::Garbage { value: Some(value), .. } => {
                format!("but no transaction wrote {} to that key", self.txns.name(value))
            }
            Finding::Garbage { value: None, .. } => {
                "but that key has an initial value and is never deleted".to_owned()
            }
            Finding::Duplicate { write, .. } => {
                format!("which repeats {}, although {} appended it once", value(write), id(write))
            }
            Finding::Aborted { write, .. } => {
                format!("but {} was written by {}, which aborted", value(write), id(write))
            }
            Finding::Intermediate { write, .. } => {
                format!("an intermediate state: {} wrote the key again after {}", id(write), value(write))
            }
            Finding::DirtyUpdate { aborted, write, .. } => {
                let base = format!("{} from {}, which aborted", value(aborted), id(aborted));
                format!("so {} committed {} on top of {base}", id(write), value(write))
            }
            Finding::Future { write, .. } => format!("before it wrote {} itself", value(write)),
            Finding::Internal { earlier, .. } => {
                format!("which contradicts its own earlier {}", self.operation(earlier))
            }
            Finding::Diverged { reads, position } => {
                let [one, other] = reads.map(|read| self.txns.name(self.txns.elements(read)[position]));
                let difference = format!("element {} is {one} in one and {other} in the other", position + 1);
                format!("but {} read it as {}: {difference}", id(reads[1]), value(reads[1]))
            }
            Finding::Reordered { writes, .. } => {
                let ([first, second], writer) = (writes.map(value), id(writes[0]));
                format!("where {first} does not precede {second}, although {writer} appended it first")
            }
            Finding::LostUpdate { reads } => {
                format!("as did {}, and both then wrote that key and committed", id(reads[1]))
            }
            Finding::LostWrite { write, .. } => {
                format!("in a final read, although {} had committed {} to that key", id(write), value(write))
            }
        }
    }

    fn dependency(&self, edge: &Edge) -> Dependency {
        let (from, to) = (self.txns.header(edge.from).id, self.txns.header(edge.to).id);
        let [first, second] = edge.ops;
        let later = || match self.txns.op(second).access {
            Access::Append(_) => format!("#{to} appended {} after that", self.value(second)),
            _ => format!("#{to} wrote the later version {}", self.value(second)),
        };
        let (kind, mut reason) = match edge.label {
            Label::Ww => ("ww", format!("{}, and {}", self.clause(first), later())),
            Label::Wr => ("wr", format!("{}, and #{to} read {}", self.clause(first), self.value(second))),
            Label::Rw | Label::FromHub => {
                ("rw", format!("{}, so it missed {}", self.clause(first), self.missed(second)))
            }
            Label::Process => ("process", format!("one process ran #{from} and later #{to}")),
            Label::Realtime => ("realtime", format!("#{from} completed before #{to} began")),
        };
        if edge.deduced {
            reason += " (the opposite order of these two versions also leads to a cycle)";
        }
        Dependency { from, to, kind, key: (first != NONE).then(|| self.key(first)), reason }
    }

    fn missed(&self, write: OpIndex) -> String {
        let noun =
            if matches!(self.txns.op(write).access, Access::Append(_)) { "append" } else { "later write" };
        format!("the {noun} of {} by {}", self.value(write), self.id(write))
    }

    fn participant(&self, txn: Node, involved: &[OpIndex]) -> Participant {
        let header = self.txns.header(txn);
        let ops = self.txns.ops_of(txn);
        let is_shown = |op| op < ops.start + OPERATIONS_SHOWN || involved.contains(&op);
        let operations = ops.clone().filter_map(|op| match is_shown(op) {
            true => Some(self.operation(op)),
            false => is_shown(op - 1).then(|| "…".to_owned()),
        });
        Participant {
            id: header.id,
            process: header.process.and_then(|process| match self.txns.process_names.get(&process) {
                Some(name) => name.clone(),
                None => Some(self.txns.name(process)),
            }),
            status: header.status,
            operations: operations.collect(),
        }
    }

    fn clause(&self, op: OpIndex) -> String {
        let (id, key, value) = (self.id(op), self.key(op), self.value(op));
        match self.txns.op(op).access {
            Access::Append(_) => format!("{id} appended {value} to key {key}"),
            Access::Write(_) => format!("{id} wrote {value} to key {key}"),
            _ => format!("{id} read key {key} as {value}"),
        }
    }

    fn operation(&self, op: OpIndex) -> String {
        let function = match self.txns.op(op).access {
            Access::Append(_) => "append",
            Access::Write(_) => "w",
            _ => "r",
        };
        format!("[:{function} {} {}]", self.key(op), self.value(op))
    }

    fn id(&self, op: OpIndex) -> String {
        format!("#{}", self.txns.header(self.txns.op(op).txn).id)
    }

    fn key(&self, op: OpIndex) -> String {
        self.txns.name(self.txns.keys[self.txns.op(op).key as usize].name)
    }

    fn value(&self, op: OpIndex) -> String {
        match self.txns.op(op).access {
            Access::Append(value) | Access::Write(value) | Access::Read(value) => self.txns.name(value),
            Access::ReadNil if !self.txns.keys[self.txns.op(op).key as usize].is_list => "nil".to_owned(),
            Access::ReadNil | Access::ReadList { .. } => self.list(op),
        }
    }

    /// Shortens a list, but keeps the elements that the anomaly is about, and the first one in which it differs
    /// from each other read of the anomaly.
    fn list(&self, read: OpIndex) -> String {
        let elements = self.txns.elements(read);
        let (mut named, mut differences) = (Vec::from_iter(self.garbage), Vec::new());
        for &other in self.involved.iter().filter(|&&other| self.txns.op(other).key == self.txns.op(read).key)
        {
            match self.txns.op(other).access {
                Access::Append(value) => named.push(value),
                Access::ReadList { .. } => {
                    let pairs = elements.iter().zip(self.txns.elements(other));
                    differences.push(pairs.take_while(|(one, other)| one == other).count());
                }
                _ => {}
            }
        }
        let mut is_shown: Vec<bool> = (0..elements.len())
            .map(|at| at + ELEMENTS_SHOWN >= elements.len() || differences.contains(&at))
            .collect();
        for value in named {
            // The second occurrence shows a duplicate.
            (0..elements.len())
                .filter(|&at| elements[at] == value)
                .take(2)
                .for_each(|at| is_shown[at] = true);
        }
        let shown = (0..elements.len()).filter_map(|at| match is_shown[at] {
            true => Some(self.txns.name(elements[at])),
            false => (at == 0 || is_shown[at - 1]).then(|| "…".to_owned()),
        });
        format!("[{}]", Vec::from_iter(shown).join(" "))
    }
}
