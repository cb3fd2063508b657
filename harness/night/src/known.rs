//! `[[known]]`: the failures that are reported without failing the night.
//!
//! Accepting one failure must accept no other. An entry therefore names one group, by its id or its whole signature, and
//! may be narrowed further. It is applied to each problem of each run, so a group can have accepted runs and others.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use ordeal_output::problem::Problem;
use ordeal_output::problem::signature::without_loss;
use ordeal_plan::FaultKind;
use serde::{Deserialize, Serialize};

use super::outcome::Failure;
use super::record::Record;
use ordeal_reproduce::names::{group_id, is_name_of};

/// An entry of the configuration. A failure must meet all of its conditions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownFailure {
    /// A group's id or its signature, which may lack its class.
    pub signature: String,
    pub reason: String,
    /// Each occurrence must have a fault of one of these kinds among its suspects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    faults: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    workload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    profile: Option<String>,
    /// Text that a node must have logged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) log: Option<String>,
}

/// The entries of a night.
pub(super) struct Known {
    entries: Vec<KnownFailure>,
    /// For each entry that names a stored group by a former signature, the groups that it has become.
    successors: BTreeMap<String, BTreeSet<String>>,
}

impl Known {
    pub(super) fn new(entries: &[KnownFailure], past: &[Record]) -> Known {
        let mut successors: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (signature, group) in past.iter().flat_map(|record| &record.groups) {
            for entry in entries {
                if group.former.iter().any(|former| is_name_of(&entry.signature, former)) {
                    successors.entry(entry.signature.clone()).or_default().insert(signature.clone());
                }
            }
        }
        Known { entries: entries.to_vec(), successors }
    }

    /// Returns the entries whose stored group has become several, each with those.
    pub(super) fn split(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut split = self.successors.clone();
        split.retain(|_, successors| successors.len() > 1);
        split
    }

    /// `profile` is the one from which the run or its schedule came.
    pub(super) fn accepting(&self, failure: &Failure, profile: Option<&str>) -> Option<&KnownFailure> {
        self.entries
            .iter()
            .find(|entry| self.names(entry, &failure.problem) && entry.applies_to(failure, profile))
    }

    /// Returns whether an entry accepts every failure of this problem's group.
    pub(super) fn always_accepts(&self, problem: &Problem) -> bool {
        self.entries.iter().any(|entry| self.names(entry, problem) && entry.conditions().is_empty())
    }

    /// Returns the conditions under which entries accept this problem's group.
    pub(super) fn conditions_for(&self, problem: &Problem) -> Vec<String> {
        let naming = self.entries.iter().filter(|entry| self.names(entry, problem));
        naming.map(|entry| entry.conditions().join(" and ")).collect()
    }

    /// Returns the entries that resemble the name of this problem's group, but may stand for others too.
    pub(super) fn ambiguous_for(&self, problem: &Problem) -> Vec<&str> {
        let mut texts = Vec::new();
        for entry in &self.entries {
            let mut names = [&problem.signature].into_iter().chain(&problem.aliases);
            if !self.names(entry, problem) && names.any(|name| resembles(&entry.signature, name)) {
                texts.push(entry.signature.as_str());
            }
        }
        texts
    }

    fn names(&self, entry: &KnownFailure, problem: &Problem) -> bool {
        if is_name_of(&entry.signature, &problem.signature) {
            return true;
        }
        // A former signature stands for one group if all of its stored failures belong to that.
        if let Some(successors) = self.successors.get(&entry.signature) {
            return successors.iter().eq([&problem.signature]);
        }
        // It also does if it says all that the new one says.
        let is_as_specific = |former: &str| words(&problem.signature).is_subset(&words(former));
        problem.aliases.iter().any(|former| is_name_of(&entry.signature, former) && is_as_specific(former))
    }
}

impl KnownFailure {
    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(!self.signature.trim().is_empty(), "the signature is empty");
        for name in &self.faults {
            ensure!(FaultKind::find(name).is_some(), "{name:?} is no fault kind; see docs/faults.md");
        }
        if let Some(text) = &self.log {
            ensure!(!text.trim().is_empty() && !text.contains('\n'), "`log` must be a part of one line");
        }
        Ok(())
    }

    fn applies_to(&self, failure: &Failure, profile: Option<&str>) -> bool {
        (self.profile.is_none() || self.profile.as_deref() == profile)
            && (self.workload.is_none() || self.workload == failure.workload)
            && (self.faults.is_empty() || self.has_its_faults(failure))
            && self.log.as_ref().is_none_or(|text| failure.logged.contains(text))
    }

    fn has_its_faults(&self, failure: &Failure) -> bool {
        let Some(suspects) = &failure.suspects else { return false };
        let is_listed = |kind: &FaultKind| {
            self.faults.iter().any(|name| name == kind.name() || name == kind.category().name())
        };
        suspects.iter().all(|kinds| kinds.iter().any(is_listed))
    }

    fn conditions(&self) -> Vec<String> {
        let mut conditions = Vec::new();
        if !self.faults.is_empty() {
            conditions.push(format!("the fault {}", self.faults.join(" or ")));
        }
        for (noun, value) in
            [("workload", &self.workload), ("profile", &self.profile), ("log line", &self.log)]
        {
            if let Some(value) = value {
                conditions.push(format!("the {noun} {value:?}"));
            }
        }
        conditions
    }
}

/// Returns whether `text` is a part of a signature, or its id with or without its effect. Records of version 1 have
/// accepted all of these.
pub(super) fn resembles(text: &str, signature: &str) -> bool {
    let mut forms = [signature].into_iter().chain(without_loss(signature));
    signature.contains(text) || forms.any(|form| text == group_id(form))
}

/// A signature may have been cut off within its last word.
fn words(signature: &str) -> BTreeSet<&str> {
    let words = signature.split(|letter: char| !letter.is_alphanumeric() && letter != '…');
    words.filter(|word| !word.is_empty() && !word.ends_with('…')).collect()
}

#[cfg(test)]
mod tests {
    use ordeal_output::problem::ProblemKind;

    use super::*;
    use crate::record::Group;

    const VAGUE: &str = "a node exited, exit code 1";

    fn crash(former: &str, symptom: &str) -> Problem {
        Problem::new(ProblemKind::Crash, "").with_symptom(former).with_new_symptom(symptom)
    }

    fn known(text: &str, past: &[Record]) -> Known {
        Known::new(&[KnownFailure { signature: text.to_owned(), ..KnownFailure::default() }], past)
    }

    #[test]
    fn an_entry_names_a_group_by_its_id_or_all_of_its_signature() {
        let problem = crash("a node exited, exit code 139", "a node exited, exit code 139");
        for text in [&*group_id(&problem.signature), &problem.signature, " a node exited, exit code 139 "] {
            assert!(known(text, &[]).always_accepts(&problem), "{text}");
        }
        for part in ["cluster failure", VAGUE, "exit code 139"] {
            let known = known(part, &[]);
            assert_eq!((known.always_accepts(&problem), known.ambiguous_for(&problem)), (false, vec![part]));
        }
    }

    #[test]
    fn a_former_id_accepts_only_a_group_that_it_alone_can_mean() {
        let [lock, journal] = ["lock", "journal"].map(|it| crash(VAGUE, &format!("a node exited: bad {it}")));
        let id = group_id(&lock.aliases[0]);
        let stored = |problems: &[&Problem]| {
            let group = || Group { former: lock.aliases.iter().cloned().collect(), ..Group::default() };
            let groups = problems.iter().map(|problem| (problem.signature.clone(), group())).collect();
            known(&id, &[Record { groups, ..Record::default() }])
        };
        for (known, expected, split) in [
            (stored(&[]), [false, false], 0),
            (stored(&[&lock]), [true, false], 0),
            (stored(&[&lock, &journal]), [false, false], 1),
        ] {
            assert_eq!([&lock, &journal].map(|problem| known.always_accepts(problem)), expected);
            assert_eq!((known.ambiguous_for(&journal), known.split().len()), (vec![&*id], split));
        }

        let specific = crash("a node exited, exit code 3: FATAL no log", "a node exited: FATAL no log");
        assert!(known(&group_id(&specific.aliases[0]), &[]).always_accepts(&specific));
    }
}
