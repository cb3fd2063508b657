//! Applies the rules of a model to each object of a history. The key of an operation names its object.

use std::rc::Rc;

use super::finals::{Finals, Marking};
use super::index::Table;
use super::{Checker, Findings, NO_FINAL_READ, Witness, counted, on_key};
use crate::check::report::Verdict;
use crate::check::{Analysis, Consistency, Pipeline};
use crate::cold_sort::ColdSort;
use crate::display::{printable, shortened};
use crate::formats::Form;
use crate::formats::jepsen::line::Line;
use crate::formats::jepsen::operations::Op;

/// The rules for one kind of object, with whatever all objects of a history share.
pub(super) trait Rules {
    /// What is remembered of one object.
    type Object: Default;

    /// The kinds of violation, the gravest first.
    const KINDS: &[&str];

    /// The reason for an unknown verdict if nothing was observed.
    const UNOBSERVED: &str;

    /// Takes an operation when it completes. An error means that it does not fit the model.
    fn add(
        &mut self,
        object: &mut Self::Object,
        op: &Op,
        at: Witness,
        findings: &mut Findings,
    ) -> Result<(), String>;

    /// Makes the checks that need the whole history.
    fn finish(&mut self, object: Self::Object, finals: Finals, findings: &mut Findings) -> Coverage;

    /// Returns the reason for a valid verdict.
    fn summary(&self, objects: usize, observed: usize) -> String;

    /// Adds the model's own details to the result.
    fn annotate(&mut self, _: &mut Analysis) {}
}

/// How much of one object the history tests.
pub(super) struct Coverage {
    /// The number of things that were checked, such as elements or reads.
    pub(super) observed: usize,
    /// The reason why the verdict is unknown unless there is a violation.
    pub(super) unknown_reason: Option<&'static str>,
}

impl Coverage {
    pub(super) fn of(observed: usize) -> Coverage {
        Coverage { observed, unknown_reason: None }
    }

    /// Reports unknown if writes lack a final read. Other reads show a loss only under real time.
    pub(super) fn requiring_final_read(self, is_missing: bool, promise: Consistency) -> Coverage {
        let is_inconclusive = is_missing && promise < Consistency::Linearizable;
        Coverage { unknown_reason: is_inconclusive.then_some(NO_FINAL_READ), ..self }
    }

    /// Reports unknown if an acknowledged write came too late for every final read.
    pub(super) fn requiring_later_read(self, is_missing: bool, promise: Consistency) -> Coverage {
        let reason = "no final read looked for some acknowledged writes, so their loss would go unnoticed";
        self.unknown_if(is_missing && promise < Consistency::Linearizable, reason)
    }

    /// Reports unknown for this reason, unless there is an earlier one.
    pub(super) fn unknown_if(self, applies: bool, reason: &'static str) -> Coverage {
        Coverage { unknown_reason: self.unknown_reason.or(applies.then_some(reason)), ..self }
    }
}

pub(super) struct Keyed<R: Rules> {
    rules: R,
    objects: Table<(Option<Rc<str>>, R::Object)>,
    final_from_ns: Option<u64>,
    has_sticky_processes: bool,
    /// The largest value of `final?` so far.
    mark: Option<bool>,
}

impl<R: Rules + 'static> Keyed<R> {
    pub(super) fn boxed(rules: R, pipeline: &Pipeline) -> Box<dyn Checker> {
        Box::new(Keyed {
            rules,
            objects: Table::default(),
            final_from_ns: pipeline.final_from_ns,
            has_sticky_processes: pipeline.model.is_maelstrom() || pipeline.final_from_ns.is_none(),
            mark: None,
        })
    }
}

/// The characters of a key that a sentence shows.
const KEY_CHARS: usize = 60;

impl<R: Rules> Checker for Keyed<R> {
    fn add(&mut self, op: &Op, _: &Line, at: Witness, findings: &mut Findings) -> Result<(), String> {
        self.mark = self.mark.max(op.final_mark);
        let id = self.objects.id(op.key.as_ref().unwrap_or(&Form::Nil));
        let (name, object) = &mut self.objects[id];
        if let (None, Some(key)) = (&name, &op.key) {
            *name = Some(shortened(&printable(&key.to_value()), KEY_CHARS).into());
        }
        findings.key.clone_from(name);
        self.rules.add(object, op, at, findings)
    }

    fn finish(&mut self, findings: &mut Findings) -> Analysis {
        let marking = match (self.mark, self.final_from_ns) {
            (Some(true), _) | (Some(false), None) => Marking::Field,
            (_, Some(from_ns)) => Marking::FromNs(from_ns),
            (None, None) => Marking::LastRead,
        };
        let finals = Finals { marking, has_sticky_processes: self.has_sticky_processes };
        let (keys, mut observed, mut unknown_reason) = (self.objects.len(), 0, None);
        for (name, object) in std::mem::take(&mut self.objects).into_rows() {
            findings.key = name;
            let coverage = self.rules.finish(object, finals, findings);
            observed += coverage.observed;
            unknown_reason = unknown_reason
                .or_else(|| Some(on_key(findings.key.as_deref(), coverage.unknown_reason?.to_owned())));
        }
        findings.key = None;
        for violations in [&mut findings.violations, &mut findings.strict] {
            violations.cold_sort_by_key(|violation| {
                R::KINDS.iter().position(|kind| *kind == violation.kind).expect("every kind is ranked")
            });
        }
        let mut analysis = match unknown_reason {
            Some(unknown_reason) => Analysis::new(Verdict::Unknown, &unknown_reason),
            None if observed == 0 => Analysis::new(Verdict::Unknown, R::UNOBSERVED),
            None => {
                let mut reason = self.rules.summary(keys, observed);
                if !findings.permitted.is_empty() {
                    let permitted = findings.permitted.iter().map(|(kind, count)| counted(*count, kind));
                    reason += &format!("; permitted: {}", Vec::from_iter(permitted).join(", "));
                }
                Analysis::new(Verdict::Valid, &reason)
            }
        };
        self.rules.annotate(&mut analysis);
        Analysis { keys, ..analysis }
    }
}
