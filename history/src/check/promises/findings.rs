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

/// The violations with one example of each kind, and the anomalies that are permitted.
#[derive(Default)]
pub(super) struct Findings {
    violations: BTreeMap<Kind, Violation>,
    /// The culprits, by kind.
    permitted: BTreeMap<&'static str, Vec<u64>>,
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
        let mut ids = operations.into_iter().map(|operation| operation.id.0);
        if let Some(known) = self.violations.get_mut(&kind) {
            return known.repeat(ids.next());
        }
        let mut distinct = Vec::new();
        for id in ids {
            if !distinct.contains(&id) {
                distinct.push(id);
            }
        }
        self.violations.insert(kind, Violation::new(kind.name(), printable(&sentence()), distinct));
    }

    pub(super) fn permit(&mut self, kind: &'static str, culprit: &Operation) {
        self.permitted.entry(kind).or_default().push(culprit.id.0);
    }

    /// Counts the lost writes as permitted, and returns whether there are any.
    pub(super) fn permit_losses(&mut self) -> bool {
        let Some(lost) = self.violations.remove(&Kind::LostWrite) else { return false };
        self.permitted.insert(lost.kind, lost.culprits);
        true
    }

    /// Takes back the permission for stale reads and comparisons, and returns those.
    pub(super) fn revoke_stale_reads(&mut self) -> Vec<u64> {
        ["stale read", "stale comparison"]
            .iter()
            .filter_map(|kind| self.permitted.remove(kind))
            .flatten()
            .collect()
    }

    /// Permits reads that miss a write which an earlier read had shown, before that write was acknowledged.
    pub(super) fn permit_nonmonotonic_reads(&mut self, reads: Vec<u64>) {
        if !reads.is_empty() {
            self.permitted.insert("nonmonotonic read", reads);
        }
    }

    pub(super) fn has_violations(&self) -> bool {
        !self.violations.is_empty()
    }

    pub(super) fn has_permitted(&self) -> bool {
        !self.permitted.is_empty()
    }

    pub(super) fn merge(&mut self, other: Findings) {
        for (kind, mut violation) in other.violations {
            if let Some(known) = self.violations.get_mut(&kind) {
                known.count += violation.count;
                known.culprits.append(&mut violation.culprits);
            } else {
                self.violations.insert(kind, violation);
            }
        }
        for (kind, culprits) in other.permitted {
            self.permitted.entry(kind).or_default().extend(culprits);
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
        let counts =
            BTreeMap::from_iter(self.permitted.iter().map(|(kind, culprits)| (*kind, culprits.len())));
        let permitted: Vec<String> = counts.iter().map(|(kind, count)| counted(*count, kind)).collect();
        let analysis = match (explanation.first(), otherwise) {
            (Some(first), _) => Analysis::new(Verdict::Invalid, first),
            (None, Err(reason)) => Analysis::new(Verdict::Unknown, &reason),
            (None, Ok(claim)) if permitted.is_empty() => Analysis::new(Verdict::Valid, &claim),
            (None, Ok(claim)) => {
                Analysis::new(Verdict::Valid, &format!("{claim} (permitted: {})", permitted.join(", ")))
            }
        };
        let counterexample = violations.first().map(|first| first.operations.clone()).unwrap_or_default();
        Analysis {
            counterexample,
            explanation,
            violations,
            permitted: counts,
            permitted_culprits: self.permitted,
            ..analysis
        }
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
