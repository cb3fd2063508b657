//! The result of a crash test, as JSON and as text.

use std::collections::BTreeSet;
use std::fmt::{self, Write};
use std::path::PathBuf;

use ordeal_history::display::shortened;
use serde::Serialize;

use super::findings::{Finding, Needs};
use super::{Config, Program};
use crate::artifacts::Weakness;
use crate::exit::{Cause, code_of};
use crate::lab::disk::DiskModel;
use crate::problem::ProblemKind;
use crate::system::printable;
use crate::text::one_line;

pub(super) const RESULT: &str = "result.json";
const VERSION: u32 = 1;
const FINDINGS_SHOWN: usize = 3;
/// A test is weak if the server refused more than this part of the states.
const REFUSED_DIVISOR: u64 = 4;
const KILL_FIX: &str =
    "no sync helps; make the step atomic, as a rename is, or let the recovery accept this state";
const NAMES_SHOWN: usize = 5;
const COMMAND_CHARS_MAX: usize = 100;

/// The result of a crash test.
#[derive(Debug, Serialize)]
pub struct Summary {
    version: u32,
    /// `valid`, `invalid`, `unknown` or `interrupted`.
    verdict: &'static str,
    pub exit: u8,
    system: String,
    workload: String,
    seed: u64,
    disk: DiskModel,
    /// The size of the recording.
    pub(super) calls: usize,
    pub(super) acknowledged_writes: usize,
    pub(super) states: States,
    pub(super) classes: Classes,
    /// Whether every state that the search builds was tried.
    pub(super) exhausted: bool,
    pub(super) findings: Vec<Finding>,
    /// The files that the program has written and left, but never synced.
    pub(super) never_synced: Vec<String>,
    /// Why the test shows little.
    weak: Vec<Weakness>,
    pub(super) dir: PathBuf,
    #[serde(skip)]
    pub(super) is_recheck: bool,
    #[serde(skip)]
    is_server: bool,
    #[serde(skip)]
    is_undecided: bool,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct States {
    pub(super) tried: u64,
    /// Of those, the states after a second crash.
    pub(super) second_crash: u64,
    /// Of those, the states that had an acknowledged write to lose.
    pub(super) with_writes: u64,
    pub(super) failed: u64,
    pub(super) refused: u64,
    pub(super) unknown: u64,
    /// Not tried, because an identical image had been.
    pub(super) skipped: u64,
    pub(super) seconds: f64,
    pub(super) per_second: f64,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Classes {
    pub(super) seen: usize,
    pub(super) tried: usize,
    pub(super) untried: BTreeSet<String>,
}

impl Summary {
    pub(super) fn new(config: &Config, dir: PathBuf) -> Summary {
        let (system, workload) = match &config.program {
            Program::Server(server) => (server.system.name(), server.options.workload_name(&server.settings)),
            Program::Commands(commands) => ("commands".to_owned(), commands.run.clone()),
        };
        Summary {
            version: VERSION,
            verdict: "unknown",
            exit: 0,
            system,
            workload,
            seed: config.seed,
            disk: config.program.disk_model(),
            is_server: config.program.server().is_some(),
            calls: 0,
            acknowledged_writes: 0,
            states: States::default(),
            classes: Classes::default(),
            exhausted: false,
            findings: Vec::new(),
            never_synced: Vec::new(),
            weak: Vec::new(),
            dir,
            is_recheck: false,
            is_undecided: false,
        }
    }

    /// Notes a gap in a test that still has a verdict.
    pub(super) fn note_weakness(&mut self, kind: &str, reason: impl Into<String>, hint: &str) {
        if self.weak.iter().all(|existing| existing.kind != kind) {
            self.weak.push(Weakness { kind: kind.to_owned(), reason: reason.into(), hint: hint.to_owned() });
        }
    }

    /// Notes why the test cannot be called valid.
    pub(super) fn note_undecided(&mut self, kind: &str, reason: impl Into<String>, hint: &str) {
        self.note_weakness(kind, reason, hint);
        self.is_undecided = true;
    }

    /// Sets the verdict and the exit code, and puts the most serious findings first.
    pub(super) fn conclude(&mut self, is_interrupted: bool) {
        let States { tried, refused, .. } = self.states;
        if refused * REFUSED_DIVISOR > tried {
            let reason = format!(
                "the server refused to serve in {refused} of {tried} states, whose data was not checked"
            );
            self.note_weakness(
                "refused-states",
                reason,
                "if it has a tool or a setting for repairs, start it with that",
            );
        }
        self.findings.sort_by_key(|it| {
            (it.image.is_none(), it.acknowledged_writes == 0, it.needs, it.cause.is_none(), it.problem.cause)
        });
        let mut causes = Vec::from_iter(self.findings.iter().map(|finding| finding.problem.cause));
        causes.extend(is_interrupted.then_some(Cause::Interrupted));
        causes.extend(self.is_undecided.then_some(Cause::Undecided));
        self.exit = code_of(&causes);
        self.verdict = match (self.findings.is_empty(), is_interrupted, self.is_undecided) {
            (false, ..) => "invalid",
            (true, true, _) => "interrupted",
            (true, false, true) => "unknown",
            (true, false, false) => "valid",
        };
    }

    fn write_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let States { tried, second_crash, refused, skipped, seconds, per_second, .. } = self.states;
        let disk = if self.disk == DiskModel::Ext4 { "ext4" } else { "strict" };
        let (Summary { system, workload, seed, .. }, unit) =
            (self, if self.is_server { "writes" } else { "lines" });
        match self.is_server {
            true => writeln!(f, "  system    {system}, {disk} disk, workload {workload}, seed {seed}")?,
            false if self.is_recheck => {}
            false => writeln!(
                f,
                "  command   {}\n  disk      {disk}, seed {seed}",
                printable(&shortened(workload, COMMAND_CHARS_MAX))
            )?,
        }
        if self.is_recheck {
            return Ok(());
        }
        writeln!(f, "  recorded  {} calls, {} acknowledged {unit}", self.calls, self.acknowledged_writes)?;
        let mut states = format!("{tried} tried in {seconds:.1} s ({per_second:.1} a second)");
        for (count, description) in
            [(second_crash, "after a second crash"), (refused, "refused by the server")]
        {
            if count > 0 {
                write!(states, ", {count} {description}")?;
            }
        }
        writeln!(f, "  states    {states}; {skipped} skipped as identical")?;
        let rest = if self.exhausted { "; no state is left" } else { "" };
        writeln!(f, "  classes   {} of {} tried{rest}", self.classes.tried, self.classes.seen)?;
        if self.findings.is_empty() && !self.never_synced.is_empty() {
            writeln!(f, "  unsynced  {}", listed(self.never_synced.iter()))?;
        }
        writeln!(f, "  files     {}", self.dir.display())
    }
}

/// Lists the first few names in one line, and counts the rest.
pub(super) fn listed(names: impl ExactSizeIterator<Item = impl AsRef<str>>) -> String {
    let more = names.len().saturating_sub(NAMES_SHOWN);
    let shown = Vec::from_iter(names.take(NAMES_SHOWN).map(|name| printable(name.as_ref()))).join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let States { tried, failed, .. } = self.states;
        match self.verdict {
            "invalid" if self.is_recheck => writeln!(f, "invalid: the image fails again")?,
            "valid" if self.is_recheck => writeln!(f, "valid: the image passes")?,
            "invalid" if tried == 0 => writeln!(f, "invalid: the server failed without a crash")?,
            "invalid" => writeln!(f, "invalid: {failed} of {tried} states failed")?,
            "valid" if self.weak.is_empty() => writeln!(f, "valid: none of {tried} states failed")?,
            "valid" => writeln!(f, "valid, but weak: none of {tried} states failed")?,
            verdict => writeln!(f, "{verdict}: none of {tried} states failed")?,
        }
        self.write_counts(f)?;
        for Weakness { reason, hint, .. } in &self.weak {
            writeln!(f, "  weak      {reason}\n            hint: {hint}")?;
        }
        // Different kinds come before repetitions.
        let is_new = |(at, it): &(usize, &Finding)| {
            it.cause.is_some()
                || !self.findings[..*at]
                    .iter()
                    .any(|other| other.problem.has_signature(&it.problem.signature))
        };
        let (new, repeated): (Vec<_>, Vec<_>) = self.findings.iter().enumerate().partition(is_new);
        new.iter().chain(&repeated).take(FINDINGS_SHOWN).try_for_each(|(_, it)| write!(f, "\n{it}"))?;
        match self.findings.len().saturating_sub(FINDINGS_SHOWN) {
            0 => Ok(()),
            more => writeln!(f, "\nand {more} more in {}", self.dir.join(RESULT).display()),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let repeats = if self.states > 1 { format!(" ({} states)", self.states) } else { String::new() };
        writeln!(f, "{}, {}{repeats}\n  {}", self.problem.name, self.class, self.problem.text)?;
        let milder = match self.needs {
            Needs::Strict | Needs::StrictTorn if self.minimized => "; not reproduced on ext4",
            Needs::Ext4 | Needs::Ext4Torn if self.minimized => "; a process kill is not enough",
            Needs::Ext4 => "; a kill was not tried",
            Needs::Ext4Torn | Needs::Strict | Needs::StrictTorn => "; less may be enough",
            _ => "",
        };
        match &self.cause {
            Some(cause) => {
                writeln!(f, "  cause     {}\n  fix       {}", one_line(&cause.text), one_line(&cause.fix))?
            }
            None if self.needs == Needs::Kill => writeln!(f, "  fix       {KILL_FIX}")?,
            None => {}
        }
        writeln!(f, "  state     {}\n  needs     {}{milder}", self.state, self.needs.words())?;
        let is_of_check = matches!(self.problem.kind, ProblemKind::FailedCheck | ProblemKind::CheckTimeout);
        if self.acknowledged_writes == 0 && !is_of_check {
            writeln!(f, "  at risk   nothing: no write had been acknowledged yet")?;
        }
        self.recheck.iter().try_for_each(|command| writeln!(f, "  recheck   {command}"))
    }
}
