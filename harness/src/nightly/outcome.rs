//! The result of one child run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use super::problem::{self, OUTPUT_BYTES_MAX, Problem, normalize, panic_site, signature};
use super::record::{Counts, LOST, ProfileStats, is_inconclusive};
use crate::artifacts::{Effect, RealTimeReplay, Store, Summary, tail};
use crate::exit::Cause;
use crate::run::child::{STDERR, STDOUT, error_line};

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// An exit code of `ordeal run`.
    pub(super) code: u8,
    /// The most serious first.
    pub(super) problems: Vec<Problem>,
    pub(super) summary: Option<Summary>,
    /// The replays at speed 1 of a failure at a higher speed.
    pub(super) at_speed_1: Option<RealTimeReplay>,
    /// The run directory, if the run got far enough to create one.
    pub(super) dir: Option<PathBuf>,
}

impl Outcome {
    /// Reads the result of a run whose store was `dir`.
    pub(super) fn read(dir: &Path, status: ExitStatus) -> Outcome {
        let stdout = fs::read(dir.join(STDOUT)).unwrap_or_default();
        let Ok(summary) = serde_json::from_slice::<Summary>(&stdout) else {
            let stderr = read_stderr(dir);
            let refusals = [Cause::SetUp, Cause::Usage, Cause::BadInput];
            return match panic_site(&stderr) {
                Some(site) => Outcome::error(dir, Cause::OwnBug, &site),
                None if refusals.iter().any(|cause| status.code() == Some(cause.code().into())) => {
                    Outcome::error(dir, Cause::SetUp, &error_line(&stderr))
                }
                None => {
                    Outcome::error(dir, Cause::SetUp, &format!("the run ended without a verdict, {status}"))
                }
            };
        };
        Outcome {
            code: summary.exit,
            problems: problem::of_run(&summary),
            dir: Some(summary.dir.clone().into()),
            at_speed_1: summary.run_dir().read_coverage().and_then(|coverage| coverage.speed?.replay),
            summary: Some(summary),
        }
    }

    /// A run without a verdict.
    pub(super) fn error(dir: &Path, cause: Cause, message: &str) -> Outcome {
        Outcome {
            code: cause.code(),
            problems: vec![Problem::new(cause.code(), &normalize(message), message, read_stderr(dir))],
            summary: None,
            at_speed_1: None,
            dir: Store::at(dir).runs().unwrap_or_default().pop().map(|run| run.path().to_owned()),
        }
    }

    /// Describes the most serious problem.
    pub(super) fn message(&self) -> String {
        self.problems.first().map(|problem| problem.message.clone()).unwrap_or_default()
    }

    /// Whether the run failed with this exit code, or with a more severe one as well.
    pub(super) fn has(&self, code: u8) -> bool {
        self.summary.as_ref().is_some_and(|summary| crate::run::replay::has(summary, code))
    }

    /// Whether the run shows the failure of a group. A violation must be of the same kind, and a failure of the
    /// cluster must have the same signature.
    pub(super) fn reproduces(&self, group: &str, code: u8) -> bool {
        let Some(summary) = self.summary.as_ref().filter(|_| self.has(code)) else { return false };
        if self
            .problems
            .iter()
            .any(|it| it.signature == group || it.aliases.iter().any(|alias| alias == group))
        {
            return true;
        }
        let Some(symptom) = group.strip_prefix("violation: ") else { return code != Cause::Cluster.code() };
        let Some(diagnosis) = summary.run_dir().read_diagnosis() else { return true };
        let findings = summary.findings.iter().map(|finding| normalize(&finding.what));
        let mut symptoms = diagnosis.counts.into_keys().chain(diagnosis.kinds).chain(findings);
        (symptom.ends_with(LOST) && diagnosis.effect == Some(Effect::Lost))
            || symptoms.any(|other| signature(code, &other) == group)
    }

    pub(super) fn load_ms(&self) -> u64 {
        self.summary.as_ref().map_or(0, |summary| summary.clients_ms)
    }

    /// Returns the length of each episode.
    pub(super) fn episodes_ms(&self) -> Vec<u64> {
        let coverage = self.summary.as_ref().and_then(|summary| summary.run_dir().read_coverage());
        let episodes = coverage.into_iter().flat_map(|coverage| coverage.episodes);
        episodes.map(|span| span.until_ns.saturating_sub(span.from_ns) / 1_000_000).collect()
    }

    /// This run's contribution to its profile.
    pub(super) fn stats(&self, time_ms: u64) -> ProfileStats {
        let mut stats = ProfileStats {
            counts: Counts { runs: 1, time_ms, ..Counts::default() },
            ..ProfileStats::default()
        };
        let Some(summary) = self.summary.as_ref().filter(|_| !is_inconclusive(self.code)) else {
            stats.counts.inconclusive = 1;
            return stats;
        };
        stats.counts.passed = u64::from(self.code == 0);
        stats.counts.failed = u64::from(self.code != 0);
        stats.counts.operations = summary.operations.completed as u64;
        stats.counts.faults = summary.faults.iter().map(|count| count.verified as u64).sum();
        let coverage = summary.run_dir().read_coverage().unwrap_or_default();
        stats.weak_runs = u64::from(self.code == 0 && !coverage.weak.is_empty());
        let faster =
            coverage.suggested_speed.map(|speed| format!("--speed {speed}, or ")).unwrap_or_default();
        let weak = coverage.weak.into_iter();
        stats.weaknesses.extend(weak.map(|it| (it.kind, format!("{}; try {faster}{}", it.reason, it.hint))));
        stats.situations.extend(coverage.never_reached.into_iter().map(|name| (name, 0)));
        stats
            .situations
            .extend(coverage.assertions.situations().map(|(name, has_held)| (name, has_held.into())));
        let reached = coverage.reached.into_keys().chain(summary.scenario.as_deref().map(scenario_situation));
        stats.situations.extend(reached.map(|name| (name, 1)));
        stats
    }
}

/// The name under which coverage counts a scenario.
pub(super) fn scenario_situation(name: &str) -> String {
    format!("scenario {name}")
}

fn read_stderr(dir: &Path) -> String {
    String::from_utf8_lossy(&tail(&dir.join(STDERR), OUTPUT_BYTES_MAX as u64).unwrap_or_default())
        .into_owned()
}
