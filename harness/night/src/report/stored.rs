//! The report of a results directory, for the commands that only read it.

use std::path::Path;

use anyhow::ensure;
use ordeal_output::exit::Cause;
use serde::Deserialize;

use super::{NightProblem, Report};
use crate::store::{JSON, read_records};

/// The part of `report.json` that the records may lack.
#[derive(Deserialize)]
struct Stored {
    started: String,
    problems: Vec<NightProblem>,
}

impl Report {
    /// Returns the report on the newest night in a directory, which need not be locked.
    pub fn read(dir: &Path) -> anyhow::Result<Report> {
        let records = read_records(dir)?;
        ensure!(!records.is_empty(), "{} has no night yet\nhint: `ordeal nightly` starts one", dir.display());
        let mut report = Report::new(dir, &records, false);
        // Only a merge knows that a shard is missing.
        let json = std::fs::read(dir.join(JSON)).unwrap_or_default();
        if let Ok(Stored { started, mut problems }) = serde_json::from_slice(&json)
            && started == report.night.started
        {
            // The file may be older than the records, which know whether the night has ended since.
            problems.retain(|problem| problem.code != Cause::Interrupted.code());
            problems.retain(|problem| report.night.problems.iter().all(|own| own.what != problem.what));
            report.add_problems(problems);
        }
        Ok(report)
    }

    /// Returns the report that the night with the record `id` had on its morning, if there is such a night.
    pub fn of_record(dir: &Path, id: &str) -> anyhow::Result<Option<Report>> {
        let records = read_records(dir)?;
        Ok(Report::of_each_night(dir, &records, |night| night.iter().any(|record| record.id == id)).next())
    }
}
