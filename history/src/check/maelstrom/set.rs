//! An eventually consistent grow-only set, checked by the rules of Jepsen's `set-full`.
//!
//! An element is known once it is acknowledged or read. It is lost if a read that began after that lacks it and no
//! later read has it. The final reads are concurrent, so none of them counts as later than another.

use std::collections::HashMap;
use std::rc::Rc;

use super::{Checker, Findings, Witness, brief, function, no_final_read, unexpected};
use crate::check::Analysis;
use crate::check::report::Verdict;
use crate::display::Status;
use crate::formats::Form;
use crate::formats::jepsen::line::Line;
use crate::formats::jepsen::operations::Op;

/// The outcomes of the elements of a set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SetStatistics {
    /// Elements that every read has from some time on.
    pub stable: usize,
    /// Those of them that a read lacked after they were known.
    pub stale: usize,
    /// Elements that were known and then disappeared.
    pub lost: usize,
    /// For each stable element, the milliseconds from its becoming known to the start of the last read that
    /// lacked it. Sorted.
    pub stable_latencies_ms: Vec<u64>,
}

#[derive(Default)]
pub(super) struct Set {
    positions: HashMap<Form, usize>,
    elements: Vec<Element>,
    final_reads: usize,
}

#[derive(Default)]
struct Element {
    value: Form,
    add: Option<(Status, Rc<Witness>)>,
    /// The first completion that proves that it was added.
    known: Option<Rc<Witness>>,
    /// The reads with the latest invocations that had it and that lacked it.
    present: Option<Rc<Witness>>,
    absent: Option<Rc<Witness>>,
    /// The id of the last completed read that had it.
    read_by: Option<u64>,
}

impl Checker for Set {
    fn add(&mut self, op: &Op, _: &Line, at: Witness, findings: &mut Findings) -> Result<(), String> {
        let at = Rc::new(at);
        match (function(op), op.ok()) {
            ("add" | "broadcast", result) => {
                let element = self.element(&op.argument);
                element.known = element.known.take().or(result.map(|_| Rc::clone(&at)));
                element.add = Some((op.status, at));
            }
            ("read", Some(Form::Vector(values) | Form::Set(values))) => self.read(values, &at, findings),
            ("read", Some(Form::Nil)) => self.read(&[], &at, findings),
            ("read", Some(other)) => {
                return Err(format!("a read returned {}, expected a list", brief(other)));
            }
            ("read", None) => {}
            _ => return Err(unexpected(op, "add, broadcast or read")),
        }
        Ok(())
    }

    fn finish(&mut self, findings: &mut Findings) -> Analysis {
        // Without final reads, an element that is only late would look lost.
        if self.final_reads == 0 {
            return no_final_read();
        }
        let mut statistics = SetStatistics::default();
        self.elements.iter().for_each(|element| element.classify(&mut statistics, findings));
        statistics.stable_latencies_ms.sort_unstable();
        let analysis = match statistics.stable {
            0 => Analysis::new(Verdict::Unknown, "no element was added and then read"),
            stable => {
                Analysis::new(Verdict::Valid, &format!("{stable} elements are stable, and none is lost"))
            }
        };
        Analysis { set: Some(statistics), ..analysis }
    }
}

impl Set {
    fn element(&mut self, value: &Form) -> &mut Element {
        let position = self.positions.get(value).copied().unwrap_or_else(|| {
            self.positions.insert(value.clone(), self.elements.len());
            self.elements.push(Element { value: value.clone(), ..Element::default() });
            self.elements.len() - 1
        });
        &mut self.elements[position]
    }

    fn read(&mut self, values: &[Form], at: &Rc<Witness>, findings: &mut Findings) {
        self.final_reads += usize::from(at.is_final);
        for value in values {
            if self.element(value).read_by.replace(at.id) == Some(at.id) {
                let sentence = || format!("the read {at} has {} more than once", brief(value));
                findings.strict("duplicate element", &[at], sentence);
            }
        }
        for element in &mut self.elements {
            let latest = if element.read_by == Some(at.id) {
                element.known.get_or_insert_with(|| Rc::clone(at));
                &mut element.present
            } else {
                &mut element.absent
            };
            if latest.as_ref().is_none_or(|other| other.invoked_ns < at.invoked_ns) {
                *latest = Some(Rc::clone(at));
            }
        }
    }
}

impl Element {
    fn classify(&self, statistics: &mut SetStatistics, findings: &mut Findings) {
        let Some(known) = &self.known else { return };
        let value = || brief(&self.value);
        let Some((status, add)) = &self.add else {
            let sentence = || format!("the read {known} has {}, which was never added", value());
            return findings.strict("phantom element", &[known], sentence);
        };
        if *status == Status::Failed {
            let sentence = || format!("the read {known} has {}, although {add} failed to add it", value());
            findings.strict("failed add visible", &[known, add], sentence);
        }
        let missed = self.absent.as_ref().filter(|read| read.invoked_ns > known.returned_ns);
        let is_last = |read: &Witness| self.present.as_ref().is_none_or(|it| it.invoked_ns < read.invoked_ns);
        match missed {
            Some(read) if read.is_final || is_last(read) => {
                statistics.lost += 1;
                findings.violation("lost element", &[add, known, read], || {
                    let proof = match known.id == add.id {
                        true => "was acknowledged".to_owned(),
                        false => format!("was read by {known}"),
                    };
                    let read = format!("{} read {read}", if read.is_final { "final" } else { "last" });
                    format!("{}, added by {add}, {proof}, but the {read} lacks it", value())
                });
            }
            _ if self.present.is_some() => {
                let latency_ms = missed.map_or(0, |read| (read.invoked_ns - known.returned_ns) / 1_000_000);
                statistics.stable += 1;
                statistics.stale += usize::from(missed.is_some());
                statistics.stable_latencies_ms.push(latency_ms);
            }
            _ => {}
        }
    }
}
