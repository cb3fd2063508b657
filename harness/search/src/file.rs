//! A ledger in a file, which the parallel runs of a night share.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use ordeal_base::files;
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;

const VERSION: u32 = 1;
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The view that one process has of such a file.
pub struct LedgerFile {
    path: PathBuf,
    /// The ledger as this process last saw it there.
    seen: Ledger,
}

#[derive(Serialize, Deserialize)]
struct Stored<T> {
    version: u32,
    ledger: T,
}

impl LedgerFile {
    pub fn new(path: PathBuf) -> LedgerFile {
        LedgerFile { path, seen: Ledger::default() }
    }

    /// Reads the ledger. A file that does not exist has an empty one.
    pub fn read(&self) -> anyhow::Result<Ledger> {
        read(&self.path).map_err(|error| {
            anyhow!("ledger {}: {error}\nhint: move the file away to start afresh", self.path.display())
        })
    }

    /// Adds what `ledger` has gained since the last call, and gives it what others have added. At the first call, it must be
    /// empty.
    pub fn synchronize(&mut self, ledger: &mut Ledger) -> anyhow::Result<()> {
        *ledger = if *ledger == self.seen {
            self.read()?
        } else {
            self.update(|stored| stored.add_gain(ledger, &self.seen))?
        };
        self.seen.clone_from(ledger);
        Ok(())
    }

    /// Changes the file atomically, and returns its new ledger. The processes that share it take turns.
    pub fn update(&self, change: impl FnOnce(&mut Ledger)) -> anyhow::Result<Ledger> {
        let failed = || format!("write the ledger {}", self.path.display());
        let lock = File::open(self.path.parent().with_context(failed)?).with_context(failed)?;
        // Some network file systems cannot lock a directory. At worst, the steps of one walk are then taken again.
        let _ = lock.lock();
        let mut ledger = self.read()?;
        change(&mut ledger);
        let text = serde_json::to_vec(&Stored { version: VERSION, ledger: &ledger })?;
        files::replace(&self.path, &text, files::ORDINARY).with_context(failed)?;
        Ok(ledger)
    }
}

fn read(path: &Path) -> anyhow::Result<Ledger> {
    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Ledger::default()),
        metadata => metadata?,
    };
    ensure!(metadata.is_file(), "not a regular file");
    ensure!(metadata.len() <= FILE_BYTES_MAX, "larger than {} MiB", FILE_BYTES_MAX >> 20);
    let bytes = fs::read(path)?;
    let Stored { version, ledger: serde::de::IgnoredAny } = serde_json::from_slice(&bytes)?;
    ensure!(version == VERSION, "its format version is {version}, expected {VERSION}");
    let Stored::<Ledger> { ledger, .. } = serde_json::from_slice(&bytes)?;
    ensure!(ledger.is_consistent(), "a step has no kind");
    Ok(ledger)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Progress;
    use crate::ledger::tests::take;

    #[test]
    fn parallel_runs_add_each_step_once_and_see_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ledger.json");
        std::thread::scope(|scope| {
            for own in ["kill", "pause", "cut"] {
                let mut file = LedgerFile::new(path.clone());
                scope.spawn(move || {
                    let mut ledger = Ledger::default();
                    for _ in 0..4 {
                        file.synchronize(&mut ledger).unwrap();
                        take(&mut ledger, &[own, "restart"]);
                        file.synchronize(&mut ledger).unwrap();
                    }
                });
            }
        });
        let hits = LedgerFile::new(path).read().unwrap().hits_by_name();
        assert_eq!(Vec::from_iter(hits.into_values()), [4, 4, 4, 12]);
    }

    #[test]
    fn version_1_opens_whole() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/releases/ledger-1.json");
        let ledger = LedgerFile::new(path.clone()).read().unwrap();
        let stored: serde_json::Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
        assert_eq!(serde_json::to_value(&ledger).unwrap(), stored["ledger"]);
        assert!(Progress::of(&ledger).unwrap().triples.covered > 0);
    }

    #[test]
    fn a_file_that_is_no_ledger_is_refused_and_kept() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let without_kind = r#"{"version":1,"ledger":{"kinds":[],"steps":{},"pairs":{"9":{}},"lags":{}}}"#;
        for (text, expected) in
            [("", "EOF"), (r#"{"version":2,"ledger":7}"#, "version is 2"), (without_kind, "has no kind")]
        {
            fs::write(file.path(), text).unwrap();
            let error = LedgerFile::new(file.path().to_owned()).update(|_| {}).unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains("hint:"), "{error}");
            assert_eq!(fs::read_to_string(file.path()).unwrap(), text);
        }
    }
}
