//! The directory of a crash test: its result, its timelines and its page.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use ordeal_base::files;
use ordeal_output::exit::explain;
use ordeal_output::secrets;
use ordeal_results::artifacts::{RunsDir, tail, withheld};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::record::JOURNAL;
use super::summary::{RESULT, Summary};
use super::timeline::Step;
use super::{IMAGE_PARTS, SCRATCH, lock, page};

/// The directory of a store that has its crash tests.
pub const CRASH_TESTS: &str = "crash-tests";
pub(super) const REPORT: &str = "report.html";
/// How far a running test has come, and why one has ended without a result.
const PROGRESS: &str = "progress.txt";
const ERROR: &str = "error.txt";
const NOTE_BYTES_MAX: u64 = 16 << 10;
const TIMELINES: &str = "timelines.json";
const TIMELINES_VERSION: u32 = 1;

/// A crash test in a store.
pub struct StoredTest {
    dir: PathBuf,
}

/// The drawings of a page. A test of an earlier release has none.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Timelines {
    version: u32,
    pub(super) recording: Vec<Step>,
    /// In the order of the findings.
    pub(super) findings: Vec<Vec<Step>>,
}

impl StoredTest {
    /// Returns the tests of a store, the oldest first.
    #[must_use]
    pub fn all(store: &Path) -> Vec<StoredTest> {
        let entries = fs::read_dir(store.join(CRASH_TESTS)).into_iter().flatten().flatten();
        let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let mut tests = Vec::from_iter(dirs.map(|entry| StoredTest { dir: entry.path() }));
        tests.sort_by(|one, other| one.dir.cmp(&other.dir));
        tests
    }

    #[must_use]
    pub fn at(dir: &Path) -> StoredTest {
        StoredTest { dir: dir.to_owned() }
    }

    /// Returns the directories of tests and images that a name may stand for.
    #[must_use]
    pub fn candidates(store: &Path, name: &str) -> Vec<PathBuf> {
        let mut candidates = vec![store.join(CRASH_TESTS).join(name)];
        candidates.extend(RunsDir::at(store).candidates(name));
        candidates
    }

    /// Finds a test by its name or path, or by that of one of its findings.
    #[must_use]
    pub fn find(store: &Path, name: &str) -> Option<StoredTest> {
        // The directory of a store may be a link.
        let tests = store.join(CRASH_TESTS).canonicalize().ok();
        let is_store_of_tests = |dir: &Path| dir.ends_with(CRASH_TESTS) || Some(dir) == tests.as_deref();
        StoredTest::candidates(store, name).into_iter().find_map(|path| {
            let path = path.canonicalize().ok().filter(|path| path.is_dir())?;
            let is_test =
                |dir: &&Path| dir.join(RESULT).is_file() || dir.parent().is_some_and(is_store_of_tests);
            path.ancestors().take(2).find(is_test).map(|dir| StoredTest { dir: dir.to_owned() })
        })
    }

    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    #[must_use]
    pub fn name(&self) -> String {
        self.dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    #[must_use]
    pub fn is_running(&self) -> bool {
        !self.dir.join(RESULT).exists() && lock(&self.dir).is_none()
    }

    #[must_use]
    pub fn has_result(&self) -> bool {
        self.dir.join(RESULT).is_file()
    }

    /// Lists the files that Ordeal has not masked, by their relative paths.
    #[must_use]
    pub fn foreign_files(&self) -> Vec<PathBuf> {
        let mut files = withheld::files_below(&self.dir);
        files.retain(|file| {
            let is_in_image =
                file.iter().nth(1).is_some_and(|part| IMAGE_PARTS.iter().any(|own| part == *own));
            let is_log =
                file.iter().count() <= 3 && file.extension().or(file.file_name()) == Some("log".as_ref());
            is_in_image || file == Path::new(JOURNAL) || (file.starts_with(SCRATCH) && !is_log)
        });
        files
    }

    /// Returns why it has no result, if it has none.
    #[must_use]
    pub fn unfinished(&self) -> Option<&'static str> {
        match self.dir.join(RESULT).exists() {
            true => None,
            false if self.is_running() => Some("running"),
            false => Some("ended without a verdict"),
        }
    }

    /// Returns the error that has ended it, if one has.
    #[must_use]
    pub fn error(&self) -> Option<String> {
        self.read_note(ERROR)
    }

    /// Reads its result, with the paths that it has now.
    pub fn summary(&self) -> anyhow::Result<Summary> {
        if let Some(state) = self.unfinished() {
            let reason = self.error().map(|error| format!(": {error}")).unwrap_or_default();
            anyhow::bail!(
                "crash test {} has no result: {state}{reason}\nhint: `ordeal list` shows the others",
                self.name()
            );
        }
        let mut summary: Summary = read(&self.dir.join(RESULT))?;
        summary.relocate(&self.dir).with_context(|| self.dir.join(RESULT).display().to_string())?;
        Ok(summary)
    }

    /// Returns the path of its page, which is written if it is missing or if `again` is set.
    pub fn report(&self, again: bool) -> anyhow::Result<PathBuf> {
        let path = self.dir.join(REPORT);
        if again || !path.exists() {
            // The page of an unfinished test would not stay true.
            self.summary()?;
            fs::write(&path, self.page()?).with_context(|| path.display().to_string())?;
        }
        Ok(path)
    }

    /// Draws its page.
    pub fn page(&self) -> anyhow::Result<String> {
        if self.unfinished().is_some() {
            let note = self.error().or_else(|| self.read_note(PROGRESS));
            return Ok(page::unfinished(&self.dir, self.is_running(), note.as_deref()));
        }
        let file = self.dir.join(TIMELINES);
        let timelines: Timelines = if file.exists() { read(&file)? } else { Timelines::default() };
        ensure!(
            timelines.version <= TIMELINES_VERSION,
            "{}: version {} needs a later release",
            file.display(),
            timelines.version
        );
        Ok(page::html(&self.summary()?, &timelines))
    }

    pub(super) fn note_progress(&self, text: &str) {
        self.write_note(PROGRESS, text);
    }

    pub(super) fn clear_progress(&self) {
        // A short test has none.
        let _ = fs::remove_file(self.dir.join(PROGRESS));
    }

    pub(super) fn note_error(&self, error: &anyhow::Error) {
        self.write_note(ERROR, &explain(error));
    }

    fn write_note(&self, name: &str, text: &str) {
        // The terminal has the same text.
        let _ = files::replace(&self.dir.join(name), secrets::mask(text).as_bytes(), files::ORDINARY);
    }

    fn read_note(&self, name: &str) -> Option<String> {
        Some(String::from_utf8_lossy(&tail(&self.dir.join(name), NOTE_BYTES_MAX).ok()?).into_owned())
    }
}

/// Writes the files of a test that has ended. Its timelines move from the summary into them.
pub(super) fn save(summary: &mut Summary) -> anyhow::Result<()> {
    let timelines = Timelines {
        version: TIMELINES_VERSION,
        recording: std::mem::take(&mut summary.timeline),
        findings: summary.findings.iter_mut().map(|finding| std::mem::take(&mut finding.timeline)).collect(),
    };
    for (name, text) in [
        (RESULT, serde_json::to_string_pretty(summary)? + "\n"),
        (TIMELINES, serde_json::to_string(&timelines)? + "\n"),
        (REPORT, page::html(summary, &timelines)),
    ] {
        let path = summary.dir.join(name);
        fs::write(&path, text).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

fn read<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let read = || anyhow::Ok(serde_json::from_slice(&fs::read(path)?)?);
    let hint = "hint: the test is damaged, or was written by another version of Ordeal";
    read().map_err(|error| anyhow::anyhow!("{}: {error}\n{hint}", path.display()))
}
