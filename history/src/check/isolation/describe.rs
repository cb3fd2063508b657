//! Puts findings and cycles into words.

use super::cycles::Cycle;
use super::graph::{Edge, Label, NONE};
use super::infer::Finding;
use super::model::Kind;
use super::report::{Anomaly, Dependency, Participant};
use super::transactions::{Access, Node, OpIndex, Transactions};

/// A longer list is shown by its last elements.
const ELEMENTS_SHOWN: usize = 6;

/// A longer transaction is shown by its first operations and those that the anomaly involves.
const OPERATIONS_SHOWN: u32 = 10;

pub(super) struct Describer<'a>(pub &'a Transactions);

impl Describer<'_> {
    pub fn finding(&self, finding: Finding) -> Anomaly {
        let (ops, problem) = self.problem(finding);
        let mut txns: Vec<Node> = Vec::new();
        for txn in ops.iter().map(|&op| self.0.op(op).txn) {
            if !txns.contains(&txn) {
                txns.push(txn);
            }
        }
        Anomaly {
            kind: finding.kind().to_string(),
            sentence: format!("{}, {problem}", self.clause(ops[0])),
            transactions: txns.into_iter().map(|txn| self.participant(txn, &ops)).collect(),
            cycle: Vec::new(),
        }
    }

    pub fn cycle(&self, cycle: &Cycle) -> Anomaly {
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

    /// Returns the operations of a finding, the read first, and what is wrong with that read.
    fn problem(&self, finding: Finding) -> (Vec<OpIndex>, String) {
        let (id, value) = (|op| self.id(op), |op| self.value(op));
        match finding {
            Finding::Garbage { read, value } => {
                let value = value.map_or("nil".to_owned(), |value| self.0.name(value));
                (vec![read], format!("but no transaction wrote {value} to that key"))
            }
            Finding::Duplicate { read, write } => (
                vec![read, write],
                format!("which repeats {}, although {} appended it once", value(write), id(write)),
            ),
            Finding::Aborted { read, write } => (
                vec![read, write],
                format!("but {} was written by {}, which aborted", value(write), id(write)),
            ),
            Finding::Intermediate { read, write } => (
                vec![read, write],
                format!("an intermediate state: {} wrote the key again after {}", id(write), value(write)),
            ),
            Finding::DirtyUpdate { read, aborted, write } => {
                let base = format!("{} from {}, which aborted", value(aborted), id(aborted));
                (
                    vec![read, write, aborted],
                    format!("so {} committed {} on top of {base}", id(write), value(write)),
                )
            }
            Finding::Future { read, write } => {
                (vec![read, write], format!("before it wrote {} itself", value(write)))
            }
            Finding::Internal { read, earlier } => (
                vec![read, earlier],
                format!("which contradicts its own earlier {}", self.operation(earlier)),
            ),
            Finding::Diverged { reads, position } => {
                let [one, other] = reads.map(|read| self.0.name(self.0.elements(read)[position]));
                let difference = format!("element {} is {one} in one and {other} in the other", position + 1);
                (reads.into(), format!("but {} read it as {}: {difference}", id(reads[1]), value(reads[1])))
            }
            Finding::Reordered { read, writes } => {
                let ([first, second], writer) = (writes.map(value), id(writes[0]));
                let text =
                    format!("where {first} does not precede {second}, although {writer} appended it first");
                (vec![read, writes[0], writes[1]], text)
            }
            Finding::LostUpdate { reads } => {
                (reads.into(), format!("as did {}, and both then wrote that key and committed", id(reads[1])))
            }
        }
    }

    fn dependency(&self, edge: &Edge) -> Dependency {
        let (from, to) = (self.0.header(edge.from).id, self.0.header(edge.to).id);
        let [first, second] = edge.ops;
        let later = || match self.0.op(second).access {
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
            if matches!(self.0.op(write).access, Access::Append(_)) { "append" } else { "later write" };
        format!("the {noun} of {} by {}", self.value(write), self.id(write))
    }

    fn participant(&self, txn: Node, involved: &[OpIndex]) -> Participant {
        let header = self.0.header(txn);
        let ops = self.0.ops_of(txn);
        let is_shown = |op| op < ops.start + OPERATIONS_SHOWN || involved.contains(&op);
        let operations = ops.clone().filter_map(|op| match is_shown(op) {
            true => Some(self.operation(op)),
            false => is_shown(op - 1).then(|| "…".to_owned()),
        });
        Participant {
            id: header.id,
            process: header.process.map(|process| self.0.name(process)),
            status: header.status,
            operations: operations.collect(),
        }
    }

    fn clause(&self, op: OpIndex) -> String {
        let (id, key, value) = (self.id(op), self.key(op), self.value(op));
        match self.0.op(op).access {
            Access::Append(_) => format!("{id} appended {value} to key {key}"),
            Access::Write(_) => format!("{id} wrote {value} to key {key}"),
            _ => format!("{id} read key {key} as {value}"),
        }
    }

    fn operation(&self, op: OpIndex) -> String {
        let function = match self.0.op(op).access {
            Access::Append(_) => "append",
            Access::Write(_) => "w",
            _ => "r",
        };
        format!("[:{function} {} {}]", self.key(op), self.value(op))
    }

    fn id(&self, op: OpIndex) -> String {
        format!("#{}", self.0.header(self.0.op(op).txn).id)
    }

    fn key(&self, op: OpIndex) -> String {
        self.0.name(self.0.keys[self.0.op(op).key as usize].name)
    }

    fn value(&self, op: OpIndex) -> String {
        match self.0.op(op).access {
            Access::Append(value) | Access::Write(value) | Access::Read(value) => self.0.name(value),
            Access::ReadNil if !self.0.keys[self.0.op(op).key as usize].is_list => "nil".to_owned(),
            Access::ReadNil | Access::ReadList { .. } => {
                let elements = self.0.elements(op);
                let hidden = elements.len().saturating_sub(ELEMENTS_SHOWN);
                let shown: Vec<String> = elements[hidden..].iter().map(|&value| self.0.name(value)).collect();
                format!("[{}{}]", if hidden > 0 { "… " } else { "" }, shown.join(" "))
            }
        }
    }
}
