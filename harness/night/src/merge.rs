//! Merges results directories, and finds those that have no part in the newest night.
//!
//! A shard starts from a copy of the last merged directory, so one that never ran still holds a whole night. A merge
//! therefore marks each record that it takes in. It changes no source, so the records of shards that did run stay
//! unmarked there, and merging them again gives the same result.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::ensure;
use ordeal_output::exit::Cause;
use ordeal_output::progress::say;
use ordeal_search::Progress;

use super::nights;
use super::record::Record;
use super::report::{NightProblem, Report, date, exit_of_night};
use super::store::{NightsDir, failed_start, read_records};

/// A results directory that a merge reads.
pub struct Source<'a> {
    pub(super) dir: &'a Path,
    /// Never empty.
    pub records: Vec<Record>,
}

impl<'a> Source<'a> {
    pub fn read(dir: &'a Path) -> anyhow::Result<Source<'a>> {
        let records = read_records(dir)?;
        ensure!(
            !records.is_empty(),
            "{} has no nights\nhint: run `ordeal nightly` with this --store first",
            dir.display()
        );
        Ok(Source { dir, records })
    }

    fn newest(&self) -> &Record {
        self.records.last().expect("a source has records")
    }

    /// Returns whether its newest record is not its own. `merged` are the destination's records after the merge.
    fn is_copy(&self, merged: &[Record]) -> bool {
        let newest = self.newest();
        // The destination has run that night itself, or an earlier release has merged it.
        let is_from_destination = merged.iter().any(|it| it.id == newest.id && it.merged_ms.is_none());
        newest.merged_ms.is_some() || is_from_destination
    }
}

/// Adds the sources to a store that has `records`, and returns the report on the newest night.
pub fn merge(
    store: &NightsDir,
    mut records: Vec<Record>,
    sources: &[Source<'_>],
    max_bytes: u64,
) -> anyhow::Result<Report> {
    let others = Vec::from_iter(sources.iter().filter(|source| !store.is_at(source.dir)));
    let changed = add_records(&mut records, &others);
    for record in records.iter().filter(|record| changed.contains(&record.id)) {
        store.save(record)?;
    }
    for source in &others {
        store.copy_files(source.dir, &records, max_bytes)?;
    }
    // Each shard knows only its own part of the night's steps.
    let search = Progress::of(&store.ledger().read()?);
    let first_shard = records.len() - nights::newest(&records).len();
    for record in &mut records[first_shard..] {
        if record.search.is_some() && record.search != search {
            record.search.clone_from(&search);
            store.save(record)?;
        }
    }
    store.prune(&records, max_bytes);
    super::contrast::revise_kept_runs(store, &records);
    if changed.is_empty() && !others.is_empty() {
        say("note: these directories have no results that were not merged before");
    }

    let first_changed = records.iter().position(|record| changed.contains(&record.id));
    Report::write_earlier_pages(store, &records, first_changed)?;
    let mut report = Report::new(&store.dir, &records, true);
    let mut idle = Vec::new();
    for source in &others {
        match idle_reason(source, &records) {
            Some(reason) => idle.push(reason),
            None => report.add_problems(earlier_night_problem(source, &records)),
        }
    }
    if idle.len() == sources.len() {
        report.mark_outdated();
    }
    report.add_problems(idle.into_iter().map(|what| NightProblem { code: Cause::SetUp.code(), what }));
    Ok(report)
}

/// Adds the records that are new or have been resumed, and returns their ids.
pub(super) fn add_records(records: &mut Vec<Record>, sources: &[&Source<'_>]) -> BTreeSet<String> {
    // Two merges differ even if the clock was set back.
    let last_ms = records.iter().filter_map(|record| record.merged_ms).max().unwrap_or(0);
    let now_ms = jiff::Timestamp::now().as_millisecond().max(last_ms.saturating_add(1));
    let mut changed = BTreeSet::new();
    let mut by_id = BTreeMap::from_iter(records.drain(..).map(|record| (record.id.clone(), record)));
    for record in sources.iter().flat_map(|source| &source.records) {
        let known = by_id.get(&record.id);
        if known.is_some_and(|own| own.elapsed_ms >= record.elapsed_ms) {
            continue;
        }
        let merged_ms = record.merged_ms.or(known.and_then(|own| own.merged_ms)).or(Some(now_ms));
        by_id.insert(record.id.clone(), Record { merged_ms, ..record.clone() });
        changed.insert(record.id.clone());
    }
    records.extend(by_id.into_values());
    nights::sort(records);
    changed
}

/// Returns why a source that stands for a shard has not run, if it has not.
fn idle_reason(source: &Source<'_>, records: &[Record]) -> Option<String> {
    let dir = source.dir.display();
    if let Some(error) = failed_start(source.dir) {
        return Some(format!("the shard in {dir} could not start: {error}"));
    }
    let tonight = nights::newest(records);
    let is_shard = match contains(tonight, source.newest()) {
        // Some shards may have been merged in a first step.
        true => nights::missing_shards(nights::newest(&source.records)).is_empty(),
        // If the night has all its shards without it, it was named for its history.
        false => tonight[0].settings.shard.count == 1 || !nights::missing_shards(tonight).is_empty(),
    };
    (is_shard && source.is_copy(records)).then(|| {
        format!("no shard has run in {dir}: it holds only earlier results, up to {}", date(source.newest()))
    })
}

/// The report is about the newest night, so it would hide the failure of an earlier one that is merged only now.
fn earlier_night_problem(source: &Source<'_>, records: &[Record]) -> Option<NightProblem> {
    let mut earlier = nights::split(records);
    earlier.pop();
    let night = earlier.into_iter().find(|night| contains(night, source.newest()))?;
    let last_merge_ms = records.iter().filter_map(|record| record.merged_ms).max();
    let is_unreported = !source.is_copy(records) && night.iter().any(|it| it.merged_ms == last_merge_ms);
    let (dir, code) = (source.dir.display(), exit_of_night(night));
    if is_unreported && code != 0 {
        let what =
            format!("{dir} belongs to the earlier night of {}, which has exit code {code}", date(&night[0]));
        return Some(NightProblem { code, what });
    }
    say(&format!("warning: {dir} has no part of the newest night, and counts as history"));
    None
}

fn contains(night: &[Record], record: &Record) -> bool {
    night.iter().any(|other| other.id == record.id)
}
