//! Prepares a run or a crash test that did not end by itself for the night's results.
//!
//! Its own files are masked, but those of its programs have not been searched. Its stored settings name all its secrets
//! except the captured ones. If it may have had those, nobody can tell which files hold them, so all are withheld.

use std::path::{Path, PathBuf};

use ordeal_crash::{COMMANDS, Commands, StoredTest};
use ordeal_results::artifacts::{RunDir, RunState, RunsDir, withheld};
use ordeal_system::ExternalSystem;
use ordeal_system::file::{FILE_NAME, UPGRADE_FILE_NAME};

use ordeal_reproduce::replay::REAL_TIME_DIR;

/// Takes the store of a job whose process has ended.
pub(super) fn share_all(store: &Path) -> anyhow::Result<()> {
    for test in StoredTest::all(store).iter().filter(|test| !test.has_result()) {
        share(test.dir(), test.foreign_files())?;
    }
    for run in RunsDir::at(store).runs()? {
        if has_verdict(&run) {
            share_all(&run.path().join(REAL_TIME_DIR))?;
        } else {
            share(run.path(), run.foreign_files())?;
        }
    }
    Ok(())
}

fn has_verdict(run: &RunDir) -> bool {
    matches!(run.state(), Ok(RunState::Judged(_)))
}

fn share(dir: &Path, mut foreign_files: Vec<PathBuf>) -> anyhow::Result<()> {
    if mark_secrets(dir) {
        foreign_files.retain(|file| withheld::has_secret(dir, file));
    }
    withheld::withhold(dir, &foreign_files)?;
    Ok(withheld::share(dir)?)
}

/// Marks the secrets of a test's stored settings, and returns whether it had no others.
fn mark_secrets(dir: &Path) -> bool {
    if dir.join(COMMANDS).exists() {
        return Commands::read(dir).map(|commands| commands.mark_secrets()).is_ok();
    }
    let mut files =
        [FILE_NAME, UPGRADE_FILE_NAME].into_iter().map(|name| dir.join(name)).filter(|path| path.exists());
    files.all(|path| {
        ExternalSystem::load(&path.to_string_lossy(), &[])
            .is_ok_and(|system| !system.summary().captures_values)
    })
}
