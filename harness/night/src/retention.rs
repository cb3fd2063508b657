//! Keeps the best failures of each group within a size limit.
//!
//! Every kept run has a manifest of the files that it came with. Only those are counted, copied or deleted,
//! so anything that a user adds survives. Symbolic links are never followed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use ordeal_crash::StoredTest;
use ordeal_report::repeat::{self, NightLink};
use ordeal_report::shrunk;
use ordeal_results::artifacts::{RunDir, SHRUNK_RUN, withheld};
use walkdir::os::unix::MetadataExt;
use walkdir::{Metadata, WalkDir};

use super::nights;
use super::record::{EXAMPLES_MAX, Record};
use super::report::page_of;
use super::trend::Trends;

/// The first line names the directory, which tells a user's copy from the original.
const MANIFEST: &str = "nightly-files.txt";

const REPORT: &str = "report.html";
const SHRINK_FILES: [&str; 3] = ["shrunk", "reproduction.json", SHRUNK_RUN];

/// Moves the directory of a run or a crash test into the store, and links its page to its night.
pub(super) fn adopt(from: &Path, to: &Path, is_canary: bool) -> io::Result<()> {
    repeat::relocate(from, to).map_err(io::Error::other)?;
    let mut manifest = format!("{}\n{MANIFEST}\n", to.file_name().unwrap_or_default().display());
    for (path, _) in walk(from) {
        manifest += &format!("{}\n", path.display());
    }
    fs::write(from.join(MANIFEST), manifest)?;
    fs::rename(from, to)?;
    // The page of a crash test names its images by their paths.
    let test = Some(StoredTest::at(to)).filter(StoredTest::has_result);
    let page = test.and_then(|test| test.page().ok()).or_else(|| fs::read_to_string(to.join(REPORT)).ok());
    if let Some((page, address)) = page.zip(night_address(to)) {
        fs::write(to.join(REPORT), repeat::with_night(&page, Some(&NightLink { address, is_canary })))?;
    }
    link_shrunk_run(to)
}

/// Moves what `shrink` has written in a copy of a kept run into that run, unless it has been deleted meanwhile.
pub(super) fn adopt_shrunk_run(copy: &Path, kept: &Path) -> io::Result<()> {
    let Ok(mut manifest) = fs::read_to_string(kept.join(MANIFEST)) else { return Ok(()) };
    for name in SHRINK_FILES.into_iter().filter(|name| copy.join(name).exists()) {
        let target = kept.join(name);
        // The user may have shrunk the run by hand.
        if target.exists() {
            continue;
        }
        fs::rename(copy.join(name), &target)?;
        manifest += &format!("{name}\n");
        for (path, _) in walk(&target) {
            manifest += &format!("{name}/{}\n", path.display());
        }
    }
    fs::write(kept.join(MANIFEST), manifest)?;
    repeat::relocate(&kept.join(SHRUNK_RUN), &kept.join(SHRUNK_RUN)).map_err(io::Error::other)?;
    link_shrunk_run(kept)?;
    shrunk::link_reports(&RunDir::new(kept.to_owned())).map_err(io::Error::other)
}

/// Copies the selected files of a kept run.
pub(super) fn copy(from: &Path, to: &Path, select: impl Fn(&Path) -> bool) -> io::Result<()> {
    for (path, metadata) in owned(from).iter().filter(|(path, _)| select(path)) {
        let (source, target) = (from.join(path), to.join(path));
        fs::create_dir_all(if metadata.is_dir() { &target } else { target.parent().unwrap_or(to) })?;
        // The image of a crash test has any kind of entry.
        if metadata.is_symlink() && is_in_image(path) {
            std::os::unix::fs::symlink(fs::read_link(source)?, target)?;
        } else if metadata.is_file() {
            fs::copy(source, target)?;
        }
    }
    Ok(())
}

/// Returns the runs worth keeping, each with its rank in its group: newest night first, then quickest first.
pub(super) fn ranks(records: &[Record]) -> BTreeMap<&str, usize> {
    let mut ranks = BTreeMap::new();
    for trend in Trends::of(records).by_signature.into_values() {
        for (rank, example) in trend.kept.iter().map(|run| run.example).enumerate() {
            // A run with several problems is in several groups.
            ranks.entry(example.id.as_str()).and_modify(|best| *best = rank.min(*best)).or_insert(rank);
        }
    }
    // Only the newest night's canary is of interest, and little if it was caught.
    for Record { canary, .. } in nights::newest(records) {
        let ids = canary.runs.iter().rev().take(EXAMPLES_MAX).map(|run| run.id.as_str());
        ranks.extend(ids.zip(usize::from(canary.caught)..));
    }
    ranks
}

/// Deletes the superseded runs in `failures`, and then the least useful files until the rest and `report_bytes`
/// fit into `max_bytes`. Returns their total size.
pub(super) fn prune(failures: &Path, report_bytes: u64, records: &[Record], max_bytes: u64) -> u64 {
    let ranks = ranks(records);
    let mut total = report_bytes;
    let mut kept = Vec::new();
    for entry in fs::read_dir(failures).into_iter().flatten().flatten() {
        let dir = entry.path();
        if let Some(&rank) = ranks.get(&*entry.file_name().to_string_lossy()) {
            total += owned(&dir).iter().map(|(_, metadata)| allocated(metadata)).sum::<u64>();
            kept.push((dir, rank));
        } else if records.iter().any(|record| entry.file_name().to_string_lossy().starts_with(&record.id)) {
            remove(&dir, |_| true);
        }
    }
    kept.sort();
    let passes: [fn(usize, &Path) -> bool; 4] = [
        |rank, path| rank > 0 && is_node_data(path),
        |rank, _| rank > 0,
        |_, path| is_node_data(path),
        |_, path| is_bulky(path),
    ];
    for pass in passes {
        for (dir, rank) in &kept {
            if total > max_bytes {
                total = total.saturating_sub(remove(dir, |path| pass(*rank, path)));
            }
        }
    }
    total
}

/// Whether a file of a run is needed neither to read its report nor to replay it.
pub(super) fn is_bulky(path: &Path) -> bool {
    let name = path.strip_prefix(SHRUNK_RUN).unwrap_or(path).to_string_lossy();
    let prefixes = ["nodes", "stopped", "speed-1", "history.", "packets.", "messages.", "calls.journal"];
    is_in_image(path) || prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns the address of the night of a kept run, relative to that run.
fn night_address(kept: &Path) -> Option<String> {
    let (record_id, _) = kept.file_name()?.to_str()?.rsplit_once('-')?;
    Some(format!("../../{}", page_of(record_id)))
}

/// Links the page of a shrunk run to its night, whose page leads there in place of the original.
fn link_shrunk_run(kept: &Path) -> io::Result<()> {
    let path = kept.join(SHRUNK_RUN).join(REPORT);
    let Some((page, address)) = fs::read_to_string(&path).ok().zip(night_address(kept)) else {
        return Ok(());
    };
    let night = NightLink { address: format!("../{address}"), is_canary: false };
    fs::write(path, repeat::with_night(&page, Some(&night)))
}

fn is_in_image(path: &Path) -> bool {
    path.to_string_lossy().starts_with("failure-")
}

/// The disk space of a file or a tree.
pub(super) fn size(path: &Path) -> u64 {
    let entries = WalkDir::new(path).follow_root_links(false).into_iter().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|metadata| allocated(&metadata)).sum()
}

fn is_node_data(path: &Path) -> bool {
    let path = path.strip_prefix(SHRUNK_RUN).unwrap_or(path);
    path.starts_with("nodes") && path.iter().nth(2).is_some_and(|name| name == "data")
}

/// Deletes the selected files of a kept run, and returns the space freed.
fn remove(dir: &Path, select: impl Fn(&Path) -> bool) -> u64 {
    let mut entries = owned(dir);
    // Children go before their directory. The manifest goes last, so that a killed removal can be completed.
    entries.sort_by_key(|(path, _)| path != Path::new(MANIFEST));
    let mut freed = 0;
    for (path, metadata) in entries.iter().rev().filter(|(path, _)| select(path)) {
        let remove = if metadata.is_dir() { fs::remove_dir } else { fs::remove_file };
        freed += remove(dir.join(path)).map_or(0, |()| allocated(metadata));
    }
    if !entries.is_empty() {
        // Fails while anything is left in it.
        let _ = fs::remove_dir(dir);
        withheld::forget(dir);
    }
    freed
}

fn owned(dir: &Path) -> Vec<(PathBuf, Metadata)> {
    let manifest = fs::read_to_string(dir.join(MANIFEST)).unwrap_or_default();
    let mut lines = manifest.lines();
    if dir.is_symlink() || lines.next().map(AsRef::as_ref) != dir.file_name() {
        return Vec::new();
    }
    let listed: BTreeSet<&str> = lines.collect();
    walk(dir).into_iter().filter(|(path, _)| listed.contains(&*path.to_string_lossy())).collect()
}

/// Lists a tree by relative path, parents first. Entries that vanish meanwhile are skipped.
fn walk(root: &Path) -> Vec<(PathBuf, Metadata)> {
    let mut found = Vec::new();
    for entry in WalkDir::new(root).min_depth(1).into_iter().flatten() {
        if let (Ok(path), Ok(metadata)) = (entry.path().strip_prefix(root), entry.metadata()) {
            found.push((path.to_owned(), metadata));
        }
    }
    found
}

fn allocated(metadata: &Metadata) -> u64 {
    metadata.blocks() * 512
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Example;
    use crate::store::NightsDir;

    #[test]
    fn the_best_failure_and_the_users_files_survive_any_limit() {
        let dir = tempfile::tempdir().unwrap();
        let store = NightsDir::open(dir.path()).unwrap();
        let mut record = Record::default();
        for (id, time_ms) in [("a", 4), ("b", 1), ("c", 2), ("d", 3)] {
            let run = dir.path().join("run");
            fs::create_dir_all(run.join("nodes/n1/data")).unwrap();
            for name in ["nodes/n1/data/wal", "history.jsonl", "report.html"] {
                fs::write(run.join(name), [1; 50_000]).unwrap();
            }
            adopt(&run, &store.failure(id), false).unwrap();
            record.add_failure(
                "x".to_owned(),
                10,
                Example { id: id.to_owned(), time_ms, ..Example::default() },
            );
        }
        copy(&store.failure("a"), &store.failure("a-copy"), |_| true).unwrap();
        fs::write(store.failure("c/nodes/notes"), "mine").unwrap();
        let (records, has) = ([record], |path: &str| store.failure(path).exists());

        let full = store.prune(&records, u64::MAX);
        assert!(!has("a") && has("d/nodes/n1/data/wal"));
        assert!(store.prune(&records, full / 2) <= full / 2);
        assert!(has("b/nodes/n1/data/wal") && !has("d"));
        store.prune(&records, 0);
        assert!(has("b/report.html") && !has("b/history.jsonl") && !has("c/report.html"));
        assert!(has("c/nodes/notes") && has("a-copy/history.jsonl"));
    }
}
