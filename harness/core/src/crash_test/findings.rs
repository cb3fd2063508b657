//! Failures, grouped by class and kind, and the directories in which their images are kept.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use ordeal_history::display::shell_word;
use serde::{Deserialize, Serialize};

use super::history::HISTORY;
use super::problem::Problem;
use super::recover::{Recovery, Restart};
use super::{Config, Fault, SETTINGS};
use crate::exit::Cause;
use crate::lab::disk::{DiskModel, Torn};
use crate::mask;
use crate::workload::recovery::SavedOp;

pub(super) const DISK: &str = "disk";
const STATE: &str = "state.json";
const IMAGES_MAX: usize = 10;
const IMAGES_OF_A_KIND_MAX: usize = 4;

/// The conditions of a failure, ordered from the most common to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Needs {
    NoCrash,
    Kill,
    Ext4,
    Ext4Torn,
    Strict,
    StrictTorn,
    TornSector,
    SyncError,
    Damage,
}

/// The failures of one kind in one class, described by one of them.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    #[serde(flatten)]
    pub(super) problem: Problem,
    pub(super) class: String,
    /// The number of states that failed.
    pub(super) states: u64,
    /// The writes that had been acknowledged before the crash.
    pub(super) acknowledged_writes: usize,
    pub(super) needs: Needs,
    /// Whether milder conditions were tried too.
    pub(super) minimized: bool,
    /// The crash and the state of the disk, in words.
    pub(super) state: String,
    pub(super) image: Option<PathBuf>,
    /// The command that checks the image again.
    pub(super) recheck: Option<String>,
}

/// The inputs of a recheck besides the disk and the history.
#[derive(Serialize, Deserialize)]
pub(super) struct KeptState {
    pub(super) class: String,
    pub(super) state: String,
    pub(super) needs: Needs,
    pub(super) time_ns: u64,
    pub(super) is_booted: bool,
    pub(super) timeout_ms: u64,
    pub(super) reads: Vec<SavedOp>,
}

impl Needs {
    pub(super) fn power_loss(model: DiskModel, torn: Torn) -> Needs {
        match (model, torn) {
            (DiskModel::Ext4, Torn::Block) => Needs::Ext4,
            (DiskModel::Ext4, Torn::Sector) => Needs::Ext4Torn,
            (DiskModel::Strict, Torn::Block) => Needs::Strict,
            (DiskModel::Strict, Torn::Sector) => Needs::StrictTorn,
        }
    }

    pub(super) fn fault(self) -> Fault {
        match self {
            Needs::SyncError => Fault::SyncError,
            Needs::Damage => Fault::Damage,
            _ => Fault::Power,
        }
    }

    pub(super) fn words(self) -> &'static str {
        match self {
            Needs::NoCrash => "no crash at all",
            Needs::Kill => "only a process kill",
            Needs::Ext4 => "a power loss on ext4",
            Needs::Ext4Torn => "a power loss on ext4 that tears a block into sectors",
            Needs::Strict => "a power loss under strict POSIX",
            Needs::StrictTorn => "a power loss under strict POSIX that tears a block into sectors",
            Needs::TornSector => "a power loss that tears a sector",
            Needs::SyncError => "a failed sync, then a power loss",
            Needs::Damage => "a damaged file",
        }
    }
}

impl Finding {
    pub(super) fn new(problem: Problem, class: &str, needs: Needs, state: &str, writes: usize) -> Finding {
        Finding {
            problem,
            class: class.to_owned(),
            states: 1,
            acknowledged_writes: writes,
            needs,
            minimized: false,
            state: state.to_owned(),
            image: None,
            recheck: None,
        }
    }

    /// Whether the finding also stands for this failure. One with nothing to lose never hides another, and neither
    /// does an exit with another message.
    pub(super) fn covers(&self, problem: &Problem, writes: usize) -> bool {
        let message = |it: &Problem| {
            it.output.last().filter(|_| it.cause == Cause::Cluster).map(|line| mask::template(line))
        };
        (&self.problem.kind, message(&self.problem)) == (&problem.kind, message(problem))
            && (self.acknowledged_writes == 0) == (writes == 0)
    }

    /// Returns a new directory below `dir` for this finding's image, unless the `others` have enough images.
    pub(super) fn image_dir(&self, others: &[Finding], dir: &Path) -> Option<PathBuf> {
        let kept = Vec::from_iter(others.iter().filter(|other| other.image.is_some()));
        let alike = kept.iter().filter(|other| other.covers(&self.problem, self.acknowledged_writes)).count();
        (kept.len() < IMAGES_MAX && alike < IMAGES_OF_A_KIND_MAX)
            .then(|| dir.join(format!("failure-{}", kept.len() + 1)))
    }

    /// Keeps the image of a failed restart in `dir`, which is replaced.
    pub(super) fn keep(
        &mut self,
        dir: &Path,
        config: &Config,
        (restart, recovery): (&Restart<'_>, &Recovery),
        calls: &str,
    ) -> anyhow::Result<()> {
        let state = KeptState {
            class: self.class.clone(),
            state: self.state.clone(),
            needs: self.needs,
            time_ns: restart.time_ns,
            is_booted: restart.is_booted,
            timeout_ms: u64::try_from(restart.timeout.as_millis())?,
            reads: restart.script.reads.iter().map(SavedOp::from).collect(),
        };
        let write = || {
            let _ = fs::remove_dir_all(dir);
            fs::create_dir(dir)?;
            restart.image.write(&dir.join(DISK))?;
            fs::copy(&recovery.history, dir.join(HISTORY))?;
            fs::write(dir.join("calls.txt"), calls)?;
            fs::write(dir.join("server.log"), &recovery.log)?;
            fs::write(dir.join(SETTINGS), &config.settings_text)?;
            fs::write(dir.join(STATE), serde_json::to_vec(&state)?)?;
            config.system.save(dir)
        };
        write().with_context(|| format!("keep the image in {}", dir.display()))?;
        self.recheck =
            Some(format!("ordeal crash-test --recheck {}", shell_word(&dir.display().to_string())));
        self.image = Some(dir.to_owned());
        Ok(())
    }
}

impl KeptState {
    pub(super) fn read(dir: &Path) -> anyhow::Result<KeptState> {
        let path = dir.join(STATE);
        let read = || anyhow::Ok(serde_json::from_slice(&fs::read(&path)?)?);
        read().with_context(|| path.display().to_string())
    }
}
