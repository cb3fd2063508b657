//! Keeps a failing replay of the best schedule as the original's shrunk run.
//!
//! The search may end at any time, and may return to a schedule that it has left. So one failing replay of each schedule
//! stays in the store of the replays, and that of the best schedule is moved into the original's directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use ordeal_plan::Schedule;
use ordeal_report::{repeat, shrunk};
use ordeal_results::artifacts::{RunDir, RunResult, SHRUNK_RUN, StoreError};

pub struct FailingRuns<'a> {
    original: &'a RunDir,
    /// The clearest failing replay of each schedule, by the schedule's text.
    by_schedule: BTreeMap<String, FailingRun>,
    /// The text of the best schedule.
    best: Option<String>,
    /// The place in the store from which the shrunk run was moved.
    moved_from: Option<PathBuf>,
}

struct FailingRun {
    /// Its place in the store.
    dir: RunDir,
    vagueness: Vagueness,
}

/// Orders the replays of one schedule, the clearest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Vagueness {
    /// Whether its headline and its diagnosis are about a graver failure than the one that is shrunk.
    is_overshadowed: bool,
    suspects: usize,
}

impl<'a> FailingRuns<'a> {
    pub fn new(original: &'a RunDir) -> FailingRuns<'a> {
        FailingRuns { original, by_schedule: BTreeMap::new(), best: None, moved_from: None }
    }

    /// Takes a failing replay of a schedule. If there was one already, the vaguer of the two is removed.
    pub fn add(
        &mut self,
        schedule: &Schedule,
        result: &RunResult,
        is_overshadowed: bool,
    ) -> Result<(), StoreError> {
        let suspects = result.diagnosis.as_ref().map_or(0, |diagnosis| diagnosis.suspects_ns.len());
        let vagueness = Vagueness { is_overshadowed, suspects: suspects.max(1) };
        let added = FailingRun { dir: result.dir.clone(), vagueness };
        let text = schedule.to_string();
        let obsolete = match self.by_schedule.get(&text) {
            Some(known) if known.vagueness < vagueness => Some(added),
            _ => self.by_schedule.insert(text, added),
        };
        self.update_shrunk_run()?;
        if let Some(obsolete) = obsolete {
            // A failure to remove it only wastes space.
            let _ = fs::remove_dir_all(obsolete.dir.path());
        }
        Ok(())
    }

    /// Makes the replay of this schedule the shrunk run. The original's file `shrunk` must have the schedule already.
    pub fn set_best(&mut self, schedule: &Schedule) -> Result<(), StoreError> {
        self.best = Some(schedule.to_string());
        self.update_shrunk_run()?;
        // The others will probably not be needed, and the nodes' data may be large.
        for run in self.by_schedule.values() {
            run.dir.drop_data();
        }
        Ok(())
    }

    fn update_shrunk_run(&mut self) -> Result<(), StoreError> {
        let Some(best) = self.best.as_ref().and_then(|best| self.by_schedule.get(best)) else {
            return Ok(());
        };
        let source = best.dir.path();
        if self.moved_from.as_deref() == Some(source) {
            return Ok(());
        }
        let place = self.original.path().join(SHRUNK_RUN);
        let vacated = match self.moved_from.take() {
            Some(home) => fs::rename(&place, home),
            // The run has been shrunk before.
            None if place.exists() => fs::remove_dir_all(&place),
            None => Ok(()),
        };
        vacated.and_then(|()| fs::rename(source, &place)).map_err(|error| StoreError::io(&place, error))?;
        self.moved_from = Some(source.to_owned());
        repeat::relocate(&place, &place)?;
        shrunk::link_reports(self.original)
    }
}
