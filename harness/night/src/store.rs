//! The nightly store on disk.
//!
//! ```text
//!   nightly.lock        marks the directory as a store; locked while a command uses it
//!   nights/ID.json      one record per night and shard
//!   failures/ID-N/      run directories of the best failures, and of the canary
//!   pages/ID.html       the report of each night
//!   schedules/GROUP     the newest schedule that reproduces a group
//!   schedule-versions/  each schedule that a night has had for a group, which no later one replaces
//!   memory.json         the crash points and events that runs have seen and struck
//!   ledger.json         the sequences of steps that walks have covered
//!   failed-start.txt    why the last shard that was to use the store could not start
//!   work/ID-N/          runs in progress
//!   index.html, report.json, summary.md
//! ```
//!
//! Files are replaced by renaming, so neither a crash nor a full disk damages an earlier result.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ordeal_base::files;
use ordeal_cluster::observe::memory::Memories;
use ordeal_cluster::until;
use ordeal_reproduce::names::group_id;
use ordeal_results::artifacts;
use ordeal_results::artifacts::{StoreError, withheld};
use ordeal_search::LedgerFile;
use serde::Deserialize;

use super::config::is_plain_name;
use super::record::{Record, VERSION};
use super::task::StartedTask;
use super::{migration, nights, retention};

pub const DEFAULT_STORE: &str = "ordeal-nightly";
const LOCK: &str = "nightly.lock";
/// A reader holds the lock for a moment, to see whether a night is running.
const LOCK_WAIT: Duration = Duration::from_secs(1);
pub(super) const NIGHTS: &str = "nights";
const FAILED_START: &str = "failed-start.txt";
/// The part of that file which a report quotes.
const FAILED_START_BYTES_MAX: u64 = 1_000;
pub const FAILURES: &str = "failures";
pub const PAGES: &str = "pages";
pub(super) const SCHEDULES: &str = "schedules";
const SCHEDULE_VERSIONS: &str = "schedule-versions";
pub const WORK: &str = "work";
pub(super) const MEMORY: &str = "memory.json";
pub(super) const LEDGER: &str = "ledger.json";
pub const PAGE: &str = "index.html";
pub(super) const JSON: &str = artifacts::NIGHT_REPORT;
pub(super) const MARKDOWN: &str = "summary.md";
const DIRECTORIES: [&str; 6] = [NIGHTS, PAGES, FAILURES, SCHEDULES, SCHEDULE_VERSIONS, WORK];

/// A store, locked for this process.
pub struct NightsDir {
    pub dir: PathBuf,
    _lock: File,
}

impl NightsDir {
    pub fn open(dir: &Path) -> anyhow::Result<NightsDir> {
        artifacts::RunsDir::prepare(dir)?;
        let path = dir.join(LOCK);
        let mut names = DIRECTORIES.iter().chain(&[MEMORY, LEDGER, PAGE, JSON, MARKDOWN]);
        if let Some(name) = names.find(|name| dir.join(name).symlink_metadata().is_ok())
            && !path.exists()
        {
            bail!(
                "{} has no nightly results, and already contains {name}\nhint: use --store with a new directory",
                dir.display()
            );
        }
        let lock = File::options().create(true).append(true).open(&path).map_err(at(&path))?;
        match try_lock(&lock) {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => bail!(
                "{} is in use by another `ordeal nightly`\nhint: wait for it to end, or use another --store",
                dir.display()
            ),
            Err(TryLockError::Error(error)) => bail!(at(&path)(error)),
        }
        for path in DIRECTORIES.map(|name| dir.join(name)) {
            fs::create_dir_all(&path).map_err(at(&path))?;
        }
        // Otherwise every run of the night would fail over them.
        Memories::read(&dir.join(MEMORY))?;
        let store = NightsDir { dir: dir.to_owned(), _lock: lock };
        store.ledger().read()?;
        Ok(store)
    }

    pub(super) fn ledger(&self) -> LedgerFile {
        LedgerFile::new(self.dir.join(LEDGER))
    }

    /// Fails if the file system has no space for another run.
    pub(super) fn check_space(&self) -> anyhow::Result<()> {
        Ok(artifacts::RunsDir::prepare(&self.dir).map(drop)?)
    }

    pub(super) fn save(&self, record: &Record) -> anyhow::Result<()> {
        write(&self.dir.join(NIGHTS).join(format!("{}.json", record.id)), &serde_json::to_string(record)?)?;
        self.save_schedules(record)
    }

    /// Writes the versions of schedules that the page of a record's night may name.
    pub(super) fn save_schedules(&self, record: &Record) -> anyhow::Result<()> {
        for (signature, group) in &record.groups {
            let recipes = group.triage.iter().map(|triage| &triage.recipe).chain([&group.examples[0].recipe]);
            for schedule in recipes.filter_map(|recipe| recipe.schedule.as_ref()) {
                let path = self.dir.join(schedule_version(&group_id(signature), schedule));
                if !path.exists() {
                    write(&path, schedule)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn failure(&self, id: &str) -> PathBuf {
        self.dir.join(FAILURES).join(id)
    }

    /// Deletes failures until the store fits. Returns the remaining size, without runs in progress. It exceeds
    /// `max_bytes` if only reports and schedules are left.
    pub(super) fn prune(&self, records: &[Record], max_bytes: u64) -> u64 {
        let records_and_reports =
            [NIGHTS, PAGES, SCHEDULES, SCHEDULE_VERSIONS, MEMORY, LEDGER, PAGE, JSON, MARKDOWN];
        let report_bytes = records_and_reports.iter().map(|name| retention::size(&self.dir.join(name))).sum();
        retention::prune(&self.dir.join(FAILURES), report_bytes, records, max_bytes)
    }

    /// Removes the directories of runs that were in progress when a night was killed.
    pub(super) fn clear_work(&self, records: &[Record]) {
        for entry in fs::read_dir(self.dir.join(WORK)).into_iter().flatten().flatten() {
            if let Some((id, number)) = entry.file_name().to_string_lossy().rsplit_once('-')
                && number.parse::<u64>().is_ok()
                && records.iter().any(|record| record.id == id)
            {
                // The next night tries again.
                let _ = fs::remove_dir_all(entry.path());
                withheld::forget(&entry.path());
            }
        }
    }

    /// Copies the memory and the ledger of another store, and those of its runs that `records` keep.
    pub(super) fn copy_files(&self, from: &Path, records: &[Record], max_bytes: u64) -> anyhow::Result<()> {
        let memories = Memories::read(&from.join(MEMORY))?;
        Memories::update(&self.dir.join(MEMORY), |own| own.merge(&memories))?;
        let ledger = LedgerFile::new(from.join(LEDGER)).read()?;
        self.ledger().update(|own| own.merge(&ledger))?;
        for id in retention::ranks(records).into_keys().filter(|id| !self.failure(id).exists()) {
            let (staged, kept) = (self.dir.join(WORK).join(id), self.failure(id));
            retention::copy(&from.join(FAILURES).join(id), &staged, |_| true).map_err(at(&staged))?;
            if staged.exists() {
                let is_canary = records.iter().flat_map(Record::canary_ids).any(|canary| canary == id);
                retention::adopt(&staged, &kept, is_canary).map_err(at(&kept))?;
            }
        }
        self.prune(records, max_bytes);
        Ok(())
    }

    /// Returns whether `dir` is this store's directory, under any name.
    pub(super) fn is_at(&self, dir: &Path) -> bool {
        dir.canonicalize().is_ok_and(|dir| self.dir.canonicalize().is_ok_and(|own| own == dir))
    }

    /// Forgets that an earlier shard could not start.
    pub(super) fn clear_failed_start(&self) {
        // There is usually no such file.
        let _ = fs::remove_file(self.dir.join(FAILED_START));
    }
}

/// Returns the path within a store of one version of a group's schedule.
pub(super) fn schedule_version(group_id: &str, schedule: &str) -> PathBuf {
    Path::new(SCHEDULE_VERSIONS).join(format!("{group_id}-{:08x}", crc32fast::hash(schedule.as_bytes())))
}

pub fn is_store(dir: &Path) -> bool {
    dir.join(LOCK).is_file() && dir.join(NIGHTS).is_dir()
}

/// Whether a night or a merge has locked a store.
pub fn is_in_use(dir: &Path) -> bool {
    File::open(dir.join(LOCK))
        .is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Notes that a shard could not start, so that a merge does not take the store's last night for its result.
pub fn note_failed_start(dir: &Path, error: &str) {
    // Any other directory has no results to mistake, and a store that is in use has a shard that did start.
    let Ok(lock) = File::options().append(true).open(dir.join(LOCK)) else { return };
    if try_lock(&lock).is_ok() {
        // The shard's own error is the one to report.
        let _ = write(&dir.join(FAILED_START), error);
    }
}

/// Returns the error of a shard that could not start in this store, unless a night has started there since.
pub(super) fn failed_start(dir: &Path) -> Option<String> {
    let mut bytes = Vec::new();
    File::open(dir.join(FAILED_START)).ok()?.take(FAILED_START_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).lines().next().unwrap_or_default().to_owned())
}

/// Reads the records of a store, oldest first.
pub fn read_records(dir: &Path) -> anyhow::Result<Vec<Record>> {
    let entries = fs::read_dir(dir.join(NIGHTS)).with_context(|| {
        format!("{} has no nightly results\nhint: name the --store of `ordeal nightly`", dir.display())
    })?;
    let mut records = Vec::new();
    let mut migrated = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.is_file() && path.extension().is_some_and(|extension| extension == "json") {
            let hint = "hint: move the file out of the directory to continue without that night";
            let (mut record, value) =
                read_record(&path).with_context(|| format!("{}\n{hint}", path.display()))?;
            if record.version == VERSION {
                records.push(record);
            } else {
                migration::migrate(&mut record, &value);
                migrated.push(record);
            }
        }
    }
    migration::rename_replays(&mut migrated);
    records.append(&mut migrated);
    nights::sort(&mut records);
    Ok(records)
}

/// Replaces a file atomically.
pub(super) fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    Ok(files::replace(path, text.as_bytes(), files::ORDINARY).map_err(at(path))?)
}

pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> StoreError {
    move |error| StoreError::io(path, error)
}

/// Takes the lock of a store, unless another command keeps it.
fn try_lock(lock: &File) -> Result<(), TryLockError> {
    until(LOCK_WAIT, || lock.try_lock(), |result| !matches!(result, Err(TryLockError::WouldBlock))).0
}

/// Returns a record as it is stored, and the JSON of its file.
fn read_record(path: &Path) -> anyhow::Result<(Record, serde_json::Value)> {
    let value: serde_json::Value = serde_json::from_slice(&fs::read(path)?)?;
    let is_supported = (1..=VERSION).any(|version| value["version"] == version);
    ensure!(is_supported, "its format version is {}, expected 1 to {VERSION}", value["version"]);
    let mut record = Record::deserialize(&value)?;
    record.settings.mask_secrets();
    ensure!(path.file_stem() == Some(record.id.as_ref()), "the file name differs from the id in the file");
    ensure!(is_plain_name(&record.id), "the id is not a plain name");
    jiff::Timestamp::from_millisecond(record.started_ms)?;
    for group in record.groups.values() {
        // The ids become paths.
        let has_valid_ids =
            group.examples.iter().all(|it| it.image.iter().chain([&it.id]).all(|name| is_plain_name(name)));
        ensure!(has_valid_ids && !group.examples.is_empty(), "a failure group has invalid examples");
    }
    ensure!(record.canary.runs.iter().all(|run| is_plain_name(&run.id)), "the canary has invalid runs");
    let mut running = record.unfinished.iter().flat_map(|unfinished| &unfinished.running);
    ensure!(running.all(StartedTask::has_plain_names), "a running task has an invalid id");
    Ok((record, value))
}
