//! Where the operations that a result cites are in a file of another tool.

use std::collections::BTreeMap;

use ordeal_history::formats::{Caveats, Origin, Origins};
use serde::Serialize;

use crate::cli::input::Subject;

/// The operations that are looked up, and those that the text names.
const CITED_MAX: usize = 1_000;
const NAMED_MAX: usize = 8;

#[derive(Serialize)]
pub(super) struct CitedOrigins {
    /// `:index` or `line`.
    unit: &'static str,
    operations: BTreeMap<u64, Origin>,
    /// In the order in which they are cited.
    #[serde(skip)]
    descriptions: Vec<String>,
}

impl CitedOrigins {
    /// `caveats` are those of the loaded history, and may save reading the file again.
    pub(super) fn of(
        subject: &Subject,
        caveats: &Caveats,
        cited: impl Iterator<Item = u64>,
    ) -> Option<CitedOrigins> {
        let ids = Vec::from_iter(cited.take(CITED_MAX));
        let noted = if subject.run.is_none() { Origins::noted(caveats, &ids) } else { None };
        let origins = noted.unwrap_or_else(|| subject.origins(ids.iter().copied().max()));
        let mut found =
            CitedOrigins { unit: origins.unit(), operations: BTreeMap::new(), descriptions: Vec::new() };
        for id in ids {
            if let Some((origin, text)) = origins.by_id.get(&id).zip(origins.describe(id))
                && found.operations.insert(id, origin.clone()).is_none()
            {
                found.descriptions.push(format!("#{id} is {text}"));
            }
        }
        (!found.operations.is_empty()).then_some(found)
    }

    /// Names the first `count` operations.
    pub(super) fn line(&self, count: usize) -> String {
        let named = &self.descriptions[..self.descriptions.len().min(count.clamp(1, NAMED_MAX))];
        let has_several_files = self.operations.values().any(|origin| origin.file.is_some());
        let files = if has_several_files { "files" } else { "file" };
        format!("in the {files}, {}{}", named.join(", "), if count > NAMED_MAX { ", …" } else { "" })
    }
}
