//! Finds what a night has kept of a group of failures, by the id that its report prints.

use std::path::{Component, Path, PathBuf};

use serde::Deserialize;

use super::rundir::read_json;

/// The report of the newest night in a results directory.
pub const NIGHT_REPORT: &str = "report.json";

#[derive(Deserialize)]
struct Report {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
struct Group {
    id: String,
    kept: Option<PathBuf>,
}

/// Returns the run or the crash test's image that stands for a group, if `store` has the results of nights.
pub(super) fn kept(store: &Path, id: &str) -> Option<PathBuf> {
    let report: Report = read_json(&store.join(NIGHT_REPORT)).ok()?;
    let kept = report.groups.into_iter().find(|group| group.id == id)?.kept?;
    let is_within = kept.components().all(|part| matches!(part, Component::Normal(_)));
    is_within.then(|| store.join(kept))
}
