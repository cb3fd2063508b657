//! The result of a crash test, as JSON and as text.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ordeal_base::text::{one_line, printable};
use ordeal_history::display::{counted, shortened};
use ordeal_lab::disk::DiskModel;
use ordeal_output::checks::{Check, CheckResult, Checks, Status};
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_output::secrets;
use ordeal_results::artifacts::Weakness;
use ordeal_results::artifacts::withheld::Withheld;
use serde::{Deserialize, Serialize};

use super::findings::Finding;
use super::kept::{CHECK_LOG, SERVER_LOG};
use super::stored::REPORT;
use super::timeline::Step;
use super::{Config, Program};

pub(super) const RESULT: &str = "result.json";
const VERSION: u32 = 1;
const FINDINGS_SHOWN: usize = 3;
/// A test is weak if the server refused more than this part of the states.
const REFUSED_DIVISOR: u64 = 4;
/// The label under which a summary quotes `--run`.
pub(super) const COMMAND_FACT: &str = "command";
/// The `system` of a test that has no server.
const COMMANDS_SYSTEM: &str = "commands";
const NAMES_SHOWN: usize = 5;
pub(super) const OUTSIDE_SHOWN: usize = 12;
const COMMAND_CHARS_MAX: usize = 100;

/// The result of a crash test.
#[derive(Debug, Serialize, Deserialize)]
pub struct Summary {
    version: u32,
    /// `valid`, `invalid`, `unknown` or `interrupted`.
    verdict: String,
    pub exit: u8,
    pub system: String,
    pub workload: String,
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
    #[serde(default)]
    pub(super) never_synced: Vec<String>,
    /// The paths outside the test that its programs tried to change or to connect to, without effect.
    #[serde(default)]
    pub(super) outside: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) withheld: Option<Withheld>,
    #[serde(default)]
    checks: Vec<CheckResult>,
    /// Why the test shows little, or why it has no verdict.
    pub(super) weak: Vec<Weakness>,
    pub(super) dir: PathBuf,
    #[serde(skip)]
    pub(super) is_recheck: bool,
    #[serde(skip)]
    pub(super) timeline: Vec<Step>,
    #[serde(skip)]
    open_checks: Checks,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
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

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Classes {
    pub(super) seen: usize,
    pub(super) tried: usize,
    pub(super) untried: BTreeSet<String>,
}

impl Summary {
    pub(super) fn new(config: &Config, dir: PathBuf) -> Summary {
        let (system, workload) = match &config.program {
            Program::Server(server) => (server.system.name(), server.settings.workload.to_string()),
            Program::Commands(commands) => (COMMANDS_SYSTEM.to_owned(), secrets::mask_setting(&commands.run)),
        };
        Summary {
            version: VERSION,
            verdict: "unknown".to_owned(),
            exit: 0,
            system,
            workload,
            seed: config.seed,
            disk: config.program.disk_model(),
            timeline: Vec::new(),
            calls: 0,
            acknowledged_writes: 0,
            states: States::default(),
            classes: Classes::default(),
            exhausted: false,
            findings: Vec::new(),
            never_synced: Vec::new(),
            outside: Vec::new(),
            withheld: None,
            weak: Vec::new(),
            dir,
            is_recheck: false,
            checks: Vec::new(),
            open_checks: Checks::default(),
        }
    }

    /// Notes a gap in a test that still has a verdict.
    pub(super) fn note_weakness(&mut self, kind: &str, reason: impl Into<String>, hint: &str) {
        if self.weak.iter().all(|existing| existing.kind != kind) {
            self.weak.push(Weakness::new(kind, reason, hint));
        }
    }

    /// Notes why the test cannot be called valid.
    pub(super) fn note_undecided(&mut self, kind: &str, reason: impl Into<String>, hint: &str) {
        let reason = reason.into();
        self.open_checks.miss(Check::Durability, format!("{reason}; {hint}"));
        self.note_weakness(kind, reason, hint);
    }

    /// Notes that the states have been tried, which is the evidence of a pass.
    pub(super) fn note_searched(&mut self) {
        let States { tried, with_writes, .. } = self.states;
        if tried == 0 {
            self.note_undecided("no-writes-at-risk", "no state was tried", "raise --time or --states");
            return;
        }
        let evidence = format!("{tried} states were checked, {with_writes} with acknowledged writes to lose");
        self.open_checks.hold(Check::Durability, tried, evidence);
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
            (
                it.image.is_none(),
                it.acknowledged_writes == 0,
                it.is_second_crash,
                it.needs,
                it.cause.is_none(),
                it.problem.cause,
            )
        });
        let mut problems = Vec::from_iter(self.findings.iter().map(|finding| finding.problem.clone()));
        if is_interrupted {
            problems.push(Problem::new(ProblemKind::Interrupted, "interrupted"));
        }
        let mut checks = std::mem::take(&mut self.open_checks);
        checks.expect(Check::Durability);
        // Whichever check notices it, a state that fails has not survived its crash.
        if let Some(first) = self.findings.first() {
            checks.miss(Check::Durability, format!("a state has failed: {}", first.problem.name));
        }
        let conclusion = checks.conclude(problems);
        self.checks = conclusion.checks;
        self.exit = conclusion.exit;
        self.verdict = match (self.findings.is_empty(), is_interrupted, self.exit != 0) {
            (false, ..) => "invalid",
            (true, true, _) => "interrupted",
            (true, false, true) => "unknown",
            (true, false, false) => "valid",
        }
        .to_owned();
    }

    /// Returns the verdict in one line.
    #[must_use]
    pub fn headline(&self) -> String {
        let States { tried, failed, .. } = self.states;
        match self.verdict.as_str() {
            "invalid" if self.is_recheck => "invalid: the image fails again".to_owned(),
            "valid" if self.is_recheck && self.states.refused > 0 => {
                "valid, but weak: the server refuses the image".to_owned()
            }
            "valid" if self.is_recheck => "valid: the image passes".to_owned(),
            "invalid" if tried == 0 => "invalid: the server failed without a crash".to_owned(),
            "invalid" => format!("invalid: {failed} of {tried} states failed"),
            "valid" if !self.weak.is_empty() => format!("valid, but weak: none of {tried} states failed"),
            verdict => format!("{}: none of {tried} states failed", printable(verdict)),
        }
    }

    #[must_use]
    pub fn is_weak(&self) -> bool {
        !self.weak.is_empty()
    }

    #[must_use]
    pub fn weaknesses(&self) -> &[Weakness] {
        &self.weak
    }

    /// Returns why a test has no verdict, with what to change.
    #[must_use]
    pub fn unknown_reason(&self) -> Option<&str> {
        let missed = self.checks.iter().find(|check| check.status == Status::NotEvaluated)?;
        Some(&missed.detail)
    }

    #[must_use]
    pub fn has_tried_most_classes(&self) -> bool {
        2 * self.classes.tried > self.classes.seen
    }

    #[must_use]
    pub fn states_tried(&self) -> u64 {
        self.states.tried
    }

    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the problem of each finding, whose message also has its conditions and its cause, and the name of its image.
    #[must_use]
    pub fn problems(&self) -> Vec<(Problem, Option<String>)> {
        let describe = |finding: &Finding| {
            let mut problem = finding.problem.clone();
            problem.message =
                format!("{}. It needs {}", problem.message.trim_end_matches('.'), finding.conditions());
            problem.message.extend(finding.cause.as_ref().map(|cause| format!(". Cause: {}", cause.text)));
            problem.message.extend(finding.fix().map(|fix| format!(". Fix: {fix}")));
            (
                problem,
                finding
                    .image
                    .as_deref()
                    .and_then(Path::file_name)
                    .map(|it| it.to_string_lossy().into_owned()),
            )
        };
        self.findings.iter().map(describe).collect()
    }

    /// Returns the time of the search.
    #[must_use]
    pub fn time(&self) -> Duration {
        Duration::try_from_secs_f64(self.states.seconds).unwrap_or_default()
    }

    /// Points the paths of a stored result at the directory in which it is now.
    pub(super) fn relocate(&mut self, dir: &Path) -> anyhow::Result<()> {
        anyhow::ensure!(self.version <= VERSION, "version {} needs a later release", self.version);
        dir.clone_into(&mut self.dir);
        for finding in &mut self.findings {
            if let Some(name) = finding.image.as_deref().and_then(Path::file_name) {
                finding.set_image(dir.join(name));
            }
        }
        Ok(())
    }

    /// Returns what was tested, as labels and values.
    pub(super) fn facts(&self) -> Vec<(&'static str, String)> {
        let States { tried, second_crash, refused, skipped, seconds, per_second, .. } = self.states;
        let Summary { system, workload, seed, .. } = self;
        let disk = if self.disk == DiskModel::Ext4 { "ext4" } else { "strict" };
        let is_server = system != COMMANDS_SYSTEM;
        let mut facts = match is_server {
            true => vec![("system", format!("{system}, {disk} disk, workload {workload}, seed {seed}"))],
            false if self.is_recheck => Vec::new(),
            false => vec![
                (COMMAND_FACT, shortened(workload, COMMAND_CHARS_MAX)),
                ("disk", format!("{disk}, seed {seed}")),
            ],
        };
        if self.is_recheck {
            return facts;
        }
        let unit = if is_server { "acknowledged write" } else { "acknowledged line" };
        facts.push((
            "recorded",
            format!("{}, {}", counted(self.calls, "call"), counted(self.acknowledged_writes, unit)),
        ));
        let mut states = format!("{tried} tried in {seconds:.1} s ({per_second:.1} a second)");
        for (count, description) in
            [(second_crash, "after a second crash"), (refused, "refused by the server")]
        {
            if count > 0 {
                states += &format!(", {count} {description}");
            }
        }
        facts.push(("states", format!("{states}; {skipped} skipped as identical")));
        let rest = if self.exhausted { "; no state is left" } else { "" };
        facts.push(("classes", format!("{} of {} tried{rest}", self.classes.tried, self.classes.seen)));
        facts.extend(self.withheld.as_ref().map(|withheld| ("withheld", withheld.sentence())));
        facts
    }
}

/// Lists the first few names in one line, and counts the rest.
pub(super) fn listed(names: impl ExactSizeIterator<Item = impl AsRef<str>>) -> String {
    listed_up_to(names, NAMES_SHOWN)
}

pub(super) fn listed_up_to(names: impl ExactSizeIterator<Item = impl AsRef<str>>, count: usize) -> String {
    let more = names.len().saturating_sub(count);
    let shown = Vec::from_iter(names.take(count).map(|name| printable(name.as_ref()))).join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} more") }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.headline())?;
        let mut facts = self.facts();
        if self.findings.is_empty() && !self.never_synced.is_empty() {
            facts.push(("unsynced", listed(self.never_synced.iter())));
        }
        if !self.outside.is_empty() {
            facts.push((
                "outside",
                format!("left untouched: {}", listed_up_to(self.outside.iter(), OUTSIDE_SHOWN)),
            ));
        }
        if !self.is_recheck {
            facts.push(("files", self.dir.display().to_string()));
            let report = self.dir.join(REPORT);
            facts.extend(report.exists().then(|| ("report", report.display().to_string())));
        }
        for (name, value) in facts {
            writeln!(f, "  {name:<9} {}", one_line(&value))?;
        }
        for Weakness { reason, hint, .. } in &self.weak {
            let is_decisive = self.unknown_reason().is_some_and(|text| text.starts_with(reason));
            let label = if is_decisive { "unknown" } else { "weak" };
            writeln!(f, "  {label:<9} {reason}\n            hint: {hint}")?;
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
        writeln!(f, "{}{repeats}", one_line(&format!("{}, {}", self.problem.name, self.class)))?;
        writeln!(f, "  {}", self.problem.text)?;
        let cause = self.cause.as_ref().map(|cause| cause.text.as_str());
        for (name, value) in [
            ("cause", cause),
            ("fix", self.fix()),
            ("state", Some(&self.state)),
            ("needs", Some(&self.conditions())),
        ] {
            if let Some(value) = value {
                writeln!(f, "  {name:<9} {}", one_line(value))?;
            }
        }
        let is_of_check = matches!(self.problem.kind, ProblemKind::FailedCheck | ProblemKind::CheckTimeout);
        if self.acknowledged_writes == 0 && !is_of_check {
            writeln!(f, "  at risk   nothing: no write had been acknowledged yet")?;
        }
        if let Some(dir) = &self.image {
            let log = dir.join(if is_of_check { CHECK_LOG } else { SERVER_LOG });
            writeln!(f, "  output    {}", one_line(&log.display().to_string()))?;
        }
        self.recheck.iter().try_for_each(|command| writeln!(f, "  recheck   {command}"))
    }
}
