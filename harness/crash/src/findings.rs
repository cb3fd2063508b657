//! Failures, grouped by their cause or else by class and kind, and the conditions that they need.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ordeal_base::text::one_line;
use ordeal_history::display::shell_word;
use ordeal_lab::disk::{DiskModel, Torn};
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_output::secrets;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::cause::{CauseKey, RootCause};
use super::timeline::Step;
use super::{Fault, Summary};

/// The class of a failure that came before any fault.
pub(super) const WHILE_RECORDING: &str = "while recording";
const KILL_FIX: &str =
    "no sync helps; make the step atomic, as a rename is, or let the recovery accept this state";
const IMAGES_MAX: usize = 10;
const IMAGES_OF_A_KIND_MAX: usize = 4;

/// The conditions of a failure, ordered from the most common to the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Needs {
    NoCrash,
    Kill,
    Ext4,
    Ext4Torn,
    Strict,
    StrictTorn,
    TornSector,
    FullDisk,
    WriteError,
    SyncError,
    Damage,
}

/// The failures with one cause, or of one kind in one class, described by one of them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Finding {
    #[serde(flatten, serialize_with = "write_problem", deserialize_with = "read_problem")]
    pub(super) problem: Problem,
    pub(super) class: String,
    /// The number of states that failed.
    pub(super) states: u64,
    /// The writes that had been acknowledged before the crash.
    pub(super) acknowledged_writes: usize,
    pub(super) needs: Needs,
    /// Whether milder conditions were tried too.
    #[serde(default)]
    pub(super) minimized: bool,
    /// The crash and the state of the disk, in words.
    pub(super) state: String,
    /// Known only for a power loss whose failure depends on what is lost.
    pub(super) cause: Option<RootCause>,
    /// The classes and signatures of the other failures with that cause.
    #[serde(skip)]
    pub(super) merged: BTreeSet<(String, String)>,
    #[serde(skip)]
    pub(super) is_second_crash: bool,
    #[serde(skip)]
    pub(super) timeline: Vec<Step>,
    pub(super) image: Option<PathBuf>,
    /// The command that checks the image again.
    pub(super) recheck: Option<String>,
}

impl Needs {
    pub(super) fn power_loss(model: DiskModel, torn: Torn) -> Needs {
        match (model, torn) {
            (DiskModel::Ext4, Torn::Block) => Needs::Ext4,
            (DiskModel::Ext4, Torn::Sector) => Needs::Ext4Torn,
            (_, Torn::Block) => Needs::Strict,
            (_, Torn::Sector) => Needs::StrictTorn,
        }
    }

    /// Returns the conditions of a fault other than a plain crash.
    pub(super) fn of(fault: Fault) -> Needs {
        let all = [Needs::FullDisk, Needs::WriteError, Needs::SyncError, Needs::Damage];
        all.into_iter().find(|needs| needs.fault() == fault).unwrap_or(Needs::Kill)
    }

    pub(super) fn fault(self) -> Fault {
        match self {
            Needs::FullDisk => Fault::Full,
            Needs::WriteError => Fault::WriteError,
            Needs::SyncError => Fault::SyncError,
            Needs::Damage => Fault::Damage,
            _ => Fault::Power,
        }
    }

    /// Returns the conditions in words.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Needs::NoCrash => "no crash at all",
            Needs::Kill => "only a process kill",
            Needs::Ext4 => "a power loss on ext4",
            Needs::Ext4Torn => "a power loss on ext4 that tears a block into sectors",
            Needs::Strict => "a power loss under strict POSIX",
            Needs::StrictTorn => "a power loss under strict POSIX that tears a block into sectors",
            Needs::TornSector => "a power loss that tears a sector",
            Needs::SyncError => "a failed sync, then a power loss",
            Needs::FullDisk => "a full disk",
            Needs::WriteError => "a failed write",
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
            // It names the program's files.
            state: secrets::mask(state).into_owned(),
            cause: None,
            merged: BTreeSet::new(),
            is_second_crash: false,
            timeline: Vec::new(),
            image: None,
            recheck: None,
        }
    }

    /// Whether it has counted a failure like this one.
    pub(super) fn has(&self, class: &str, problem: &Problem, writes: usize) -> bool {
        let is_merged = || self.merged.contains(&(class.to_owned(), problem.signature.clone()));
        (self.class == class && self.covers(problem, writes))
            || (is_merged() && self.is_as_grave(problem, writes))
    }

    /// Whether a state that has lost calls of these classes can have its cause.
    pub(super) fn can_explain(&self, lost: &CauseKey) -> bool {
        self.cause.as_ref().is_none_or(|cause| cause.key.is_subset(lost))
    }

    /// Whether it has the exit code of a failure, and like that has or lacks something to lose.
    pub(super) fn is_as_grave(&self, problem: &Problem, writes: usize) -> bool {
        self.problem.cause == problem.cause && (self.acknowledged_writes == 0) == (writes == 0)
    }

    /// Whether the finding also stands for this failure. One with nothing to lose never hides another.
    pub(super) fn covers(&self, problem: &Problem, writes: usize) -> bool {
        self.problem.has_signature(&problem.signature) && self.is_as_grave(problem, writes)
    }

    /// Takes over the finding with the same cause, if there is one. Returns the directory of its image.
    pub(super) fn absorb(&mut self, findings: &mut Vec<Finding>) -> Option<PathBuf> {
        let key = &self.cause.as_ref()?.key;
        let is_same = |other: &Finding| {
            other.cause.as_ref().is_some_and(|cause| cause.key == *key)
                && other.is_as_grave(&self.problem, self.acknowledged_writes)
        };
        let other = findings.remove(findings.iter().position(is_same)?);
        self.states += other.states;
        self.merged = other.merged;
        self.merged.insert((other.class, other.problem.signature));
        other.image
    }

    pub(super) fn fix(&self) -> Option<&str> {
        self.cause
            .as_ref()
            .map(|cause| cause.fix.as_str())
            .or((self.needs == Needs::Kill).then_some(KILL_FIX))
    }

    /// Returns what it needs, and what is known about milder conditions.
    pub(super) fn conditions(&self) -> String {
        let milder = match self.needs {
            Needs::Strict | Needs::StrictTorn if self.minimized => "; not reproduced on ext4",
            Needs::Ext4 | Needs::Ext4Torn if self.minimized => "; a process kill is not enough",
            Needs::Ext4 => "; a kill was not tried",
            Needs::Ext4Torn | Needs::Strict | Needs::StrictTorn => "; less may be enough",
            _ => "",
        };
        format!("{}{milder}", self.needs.words())
    }

    pub(super) fn set_image(&mut self, dir: PathBuf) {
        self.recheck =
            Some(format!("ordeal crash-test --recheck {}", shell_word(&dir.display().to_string())));
        self.image = Some(dir);
    }

    /// Returns a new directory for this finding's image, unless the test has enough images.
    pub(super) fn image_dir(&self, summary: &Summary) -> Option<PathBuf> {
        let kept = Vec::from_iter(summary.findings.iter().filter(|other| other.image.is_some()));
        let alike = kept.iter().filter(|other| other.covers(&self.problem, self.acknowledged_writes)).count();
        (kept.len() < IMAGES_MAX && alike < IMAGES_OF_A_KIND_MAX)
            .then(|| summary.dir.join(format!("failure-{}", kept.len() + 1)))
    }
}

/// Writes the released fields of a problem.
fn write_problem<S: Serializer>(problem: &Problem, serializer: S) -> Result<S::Ok, S::Error> {
    serde_json::json!({"kind": problem.name, "what": problem.message, "output": problem.output})
        .serialize(serializer)
}

fn read_problem<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Problem, D::Error> {
    #[derive(Deserialize)]
    struct Fields {
        kind: String,
        what: String,
        #[serde(default)]
        output: Vec<String>,
    }
    let Fields { kind: name, what, output } = Fields::deserialize(deserializer)?;
    let kinds =
        [ProblemKind::FailedCheck, ProblemKind::CheckTimeout, ProblemKind::Crash, ProblemKind::NotRestarted];
    let kind = kinds.into_iter().find(|kind| kind.definition().name == name).unwrap_or(ProblemKind::Anomaly);
    let problem = Problem { name, ..Problem::new(kind, one_line(&what)) };
    Ok(problem.with_output(output.iter().map(|line| one_line(line)).collect()))
}
