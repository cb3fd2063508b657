//! The anomalies that the checks of a promise find, and the phrases that describe them.

use std::collections::BTreeMap;

use super::key::{Key, Observation, Role};
use crate::check::report::Verdict;
use crate::check::{Analysis, Violation};
use crate::display::{Excerpts, counted, from_node, printable};
use crate::operation::Operation;

/// The kinds of violations, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    LostWrite,
    DivergentReplicas,
    Phantom,
    FailedWriteVisible,
    DuplicateAppend,
    FutureRead,
    StaleRead,
    ConflictingReads,
    NotSequential,
}

/// The violations with one example of each kind, and the counts of what is permitted.
#[derive(Default)]
pub(super) struct Findings {
    violations: BTreeMap<Kind, Violation>,
    permitted: BTreeMap<&'static str, usize>,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::LostWrite => "lost write",
            Kind::DivergentReplicas => "divergent replicas",
            Kind::Phantom => "phantom",
            Kind::FailedWriteVisible => "failed write visible",
            Kind::DuplicateAppend => "duplicate append",
            Kind::FutureRead => "read from the future",
            Kind::StaleRead => "stale read",
            Kind::ConflictingReads => "conflicting reads",
            Kind::NotSequential => "not sequential",
        }
    }
}

impl Findings {
    /// Records a violation. The culprit is the first of `operations`.
    pub(super) fn violation<'a>(
        &mut self,
        kind: Kind,
        operations: impl IntoIterator<Item = &'a Operation>,
        sentence: impl FnOnce() -> String,
    ) {
        let first = || {
            let mut ids = Vec::new();
            for operation in operations {
                if !ids.contains(&operation.id.0) {
                    ids.push(operation.id.0);
                }
            }
            Violation { kind: kind.name(), sentence: printable(&sentence()), operations: ids, count: 0 }
        };
        self.violations.entry(kind).or_insert_with(first).count += 1;
    }

    pub(super) fn permit(&mut self, kind: &'static str) {
        *self.permitted.entry(kind).or_default() += 1;
    }

    /// Counts the lost writes as permitted, and returns whether there are any.
    pub(super) fn permit_losses(&mut self) -> bool {
        let Some(lost) = self.violations.remove(&Kind::LostWrite) else { return false };
        self.permitted.insert(lost.kind, lost.count);
        true
    }

    /// Takes back the permission for stale reads and comparisons, and returns how many there were.
    pub(super) fn revoke_stale_reads(&mut self) -> usize {
        ["stale read", "stale comparison"].iter().filter_map(|kind| self.permitted.remove(kind)).sum()
    }

    /// Counts reads that miss a write which an earlier read had shown, before that write was acknowledged.
    pub(super) fn permit_nonmonotonic_reads(&mut self, count: usize) {
        if count > 0 {
            self.permitted.insert("nonmonotonic read", count);
        }
    }

    pub(super) fn has_violations(&self) -> bool {
        !self.violations.is_empty()
    }

    pub(super) fn has_permitted(&self) -> bool {
        !self.permitted.is_empty()
    }

    pub(super) fn merge(&mut self, other: Findings) {
        for (kind, violation) in other.violations {
            self.violations
                .entry(kind)
                .and_modify(|known| known.count += violation.count)
                .or_insert(violation);
        }
        for (kind, count) in other.permitted {
            *self.permitted.entry(kind).or_default() += count;
        }
    }

    /// Returns the result. Without violations, it is valid with the `Ok` text or unknown with the `Err` text.
    pub(super) fn conclude(self, otherwise: Result<String, String>) -> Analysis {
        let mut violations: Vec<Violation> = self.violations.into_values().collect();
        for violation in violations.iter_mut().filter(|violation| violation.count > 1) {
            violation.sentence += &format!(" (and {} more)", violation.count - 1);
        }
        let explanation: Vec<String> = violations
            .iter()
            .map(|violation| format!("{}: {}", violation.kind, violation.sentence))
            .collect();
        let permitted: Vec<String> =
            self.permitted.iter().map(|(kind, count)| counted(*count, kind)).collect();
        let analysis = match (explanation.first(), otherwise) {
            (Some(first), _) => Analysis::new(Verdict::Invalid, first),
            (None, Err(reason)) => Analysis::new(Verdict::Unknown, &reason),
            (None, Ok(claim)) if permitted.is_empty() => Analysis::new(Verdict::Valid, &claim),
            (None, Ok(claim)) => {
                Analysis::new(Verdict::Valid, &format!("{claim} (permitted: {})", permitted.join(", ")))
            }
        };
        let counterexample = violations.first().map(|first| first.operations.clone()).unwrap_or_default();
        Analysis { counterexample, explanation, violations, permitted: self.permitted, ..analysis }
    }
}

/// Describes an observation: `c4 read "a" from n2 at 12.550 s`.
pub(super) fn describe_observation(key: &Key<'_>, seen: &Observation<'_>, excerpts: &Excerpts<'_>) -> String {
    let (operation, value) = (seen.operation, key.texts[seen.text].text);
    let action = match (seen.role, value) {
        (Role::Read, _) => format!("read {}", excerpts.shown(value)),
        (Role::Rewritten, _) => format!("found {} in a successful compare-and-set", excerpts.found(value)),
        (Role::Comparison, _) => format!("found {}", excerpts.found(value)),
        (Role::Replaced, Some(value)) => format!("replaced {}", excerpts.quoted(value)),
        (Role::Replaced, None) => "found the key absent and created it".to_owned(),
    };
    format!(
        "{} {action}{} at {}",
        key.notation.client(operation.client),
        from_node(operation),
        key.notation.moment(operation.invoked_ns)
    )
}
