//! Keeps the replays of a shrink that have shown another bug than the one that is shrunk.
//!
//! A changed schedule is a new test, and may be the only one that ever meets that bug.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ordeal_base::text::printable;
use ordeal_lab::directory::copy_tree;
use ordeal_output::progress::{explain, say};
use ordeal_report::repeat;
use ordeal_results::artifacts::{RunDir, RunResult, RunState};

use crate::replay::OTHER_FAILURES_DIR;

pub struct OtherFailures {
    store: PathBuf,
    /// The signatures of the original, and of the replays that were kept.
    seen: BTreeSet<String>,
}

impl OtherFailures {
    pub fn new(original: &RunDir) -> OtherFailures {
        let mut seen = BTreeSet::new();
        if let Ok(RunState::Judged(result)) = original.state() {
            seen.extend(result.problems.into_iter().map(|problem| problem.signature));
        }
        OtherFailures { store: original.path().join(OTHER_FAILURES_DIR), seen }
    }

    /// Copies a replay if it has a bug that no earlier run had. The search may still need the replay itself.
    pub fn note(&mut self, replay: &RunResult) {
        let mut bugs = replay.problems.iter().filter(|problem| problem.is_bug());
        let Some(new) = bugs.find(|bug| !self.seen.contains(&bug.signature)) else { return };
        self.seen.extend(replay.problems.iter().map(|problem| problem.signature.clone()));
        let signature = printable(&new.signature);
        match self.copy(&replay.dir) {
            Ok(path) => say(&format!("another failure, {signature}, is kept in {}", path.display())),
            Err(error) => {
                say(&format!("warning: another failure, {signature}, was not kept: {}", explain(&error)));
            }
        }
    }

    fn copy(&self, replay: &RunDir) -> anyhow::Result<PathBuf> {
        let path = self.store.join(replay.name());
        std::fs::create_dir_all(&self.store)?;
        copy_tree(replay.path(), &path)?;
        repeat::relocate(&path, &path)?;
        Ok(path)
    }
}
