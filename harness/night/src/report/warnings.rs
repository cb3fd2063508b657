//! The warnings of a night: those of its runs, and entries of `[[known]]` that do not work.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::plural;
use crate::record::{Record, Warning};
use ordeal_reproduce::names::group_id;

/// An entry of `[[known]]` that does not name one group.
#[derive(Debug, Serialize)]
pub(super) struct AmbiguousEntry {
    signature: String,
    /// The groups that it may mean.
    successors: Vec<Successor>,
}

#[derive(Debug, Serialize)]
struct Successor {
    id: String,
    signature: String,
}

impl AmbiguousEntry {
    pub(super) fn of_night(night: &[Record]) -> Vec<AmbiguousEntry> {
        let mut merged: BTreeMap<&String, BTreeSet<&String>> = BTreeMap::new();
        for (text, signatures) in night.iter().flat_map(|record| &record.ambiguous_known) {
            merged.entry(text).or_default().extend(signatures);
        }
        let mut entries = Vec::new();
        for (text, signatures) in merged {
            let successor =
                |signature: &String| Successor { id: group_id(signature), signature: signature.clone() };
            let successors = signatures.into_iter().map(successor).collect();
            entries.push(AmbiguousEntry { signature: text.clone(), successors });
        }
        entries
    }

    pub(super) fn notice(&self) -> String {
        let groups = Vec::from_iter(self.successors.iter().map(|it| format!("{} ({})", it.id, it.signature)));
        format!(
            "[[known]] {:?} is a former name or only a part of a signature, so it does not accept {}; \
             add the ids that you mean",
            self.signature,
            groups.join(", ")
        )
    }
}

impl Warning {
    /// Returns the warnings of all shards, the most frequent first.
    pub(super) fn of_night(night: &[Record]) -> Vec<Warning> {
        let mut merged: BTreeMap<&String, Warning> = BTreeMap::new();
        for (kind, warning) in night.iter().flat_map(|record| &record.warnings) {
            merged.entry(kind).or_insert_with(|| Warning { runs: 0, ..warning.clone() }).runs += warning.runs;
        }
        let mut warnings = Vec::from_iter(merged.into_values());
        warnings.sort_by_key(|warning| Reverse(warning.runs));
        warnings
    }

    pub(super) fn line(&self) -> String {
        format!("{} ({})", self.text, plural(self.runs, "run"))
    }
}
