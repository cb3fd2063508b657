//! The result of one child run, and the signature by which failures are grouped.
//!
//! A signature names the symptom and leaves out what varies between runs: nodes, keys, numbers, paths, the
//! workload and the faults. It also leaves out line numbers, so that it survives edits to the system under
//! test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use regex_lite::Regex;

use super::printable;
use super::record::{Counts, LOST, ProfileStats, is_bug, is_inconclusive};
use crate::artifacts::{Effect, Event, RunVerdict, Store, Summary, tail};
use crate::exit::Cause;
use crate::report::escape::head;
use crate::run::child::{STDERR, STDOUT, error_line};
use crate::system::split_quote;

const SIGNATURE_CHARS_MAX: usize = 160;
const MESSAGE_CHARS_MAX: usize = 800;
const OUTPUT_BYTES_MAX: u64 = 2_000;
/// The part of a node's log that is searched for a panic.
const LOG_BYTES_MAX: u64 = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// An exit code of `ordeal run`.
    pub(super) code: u8,
    pub(super) signature: String,
    /// The signature that earlier releases gave it, if that differs.
    pub(super) alias: Option<String>,
    pub(super) message: String,
    pub(super) output: String,
    pub(super) summary: Option<Summary>,
    /// The run directory, if the run got far enough to create one.
    pub(super) dir: Option<PathBuf>,
}

impl Outcome {
    /// Reads the result of a run whose store was `dir`.
    pub(super) fn read(dir: &Path, status: ExitStatus) -> Outcome {
        let stdout = fs::read(dir.join(STDOUT)).unwrap_or_default();
        let Ok(summary) = serde_json::from_slice::<Summary>(&stdout) else {
            let stderr = read_tail(&dir.join(STDERR), OUTPUT_BYTES_MAX);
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
        let (message, quoted) =
            split_quote(summary.findings.first().map_or(&summary.sentence, |it| &it.what));
        let crash = (summary.exit == Cause::Cluster.code()).then(|| crash(&summary)).flatten();
        let (symptom, output) = crash.unwrap_or_else(|| (symptom(&summary, &message), quoted.join("\n")));
        let reason = own_reason(&summary);
        Outcome {
            code: summary.exit,
            signature: signature(summary.exit, reason.as_ref().unwrap_or(&symptom)),
            alias: reason.map(|_| signature(summary.exit, &symptom)),
            message: head(&message, MESSAGE_CHARS_MAX),
            output,
            dir: Some(summary.dir.clone().into()),
            summary: Some(summary),
        }
    }

    /// A run without a verdict.
    pub(super) fn error(dir: &Path, cause: Cause, message: &str) -> Outcome {
        Outcome {
            code: cause.code(),
            signature: signature(cause.code(), &normalize(message)),
            alias: None,
            message: head(message, MESSAGE_CHARS_MAX),
            output: read_tail(&dir.join(STDERR), OUTPUT_BYTES_MAX),
            summary: None,
            dir: Store::at(dir).runs().unwrap_or_default().pop().map(|run| run.path().to_owned()),
        }
    }

    /// Whether the run failed with this exit code, or with a more severe one as well.
    pub(super) fn has(&self, code: u8) -> bool {
        self.summary.as_ref().is_some_and(|summary| crate::run::replay::has(summary, code))
    }

    /// Whether the run shows the failure of a group. A violation must be of the same kind.
    pub(super) fn reproduces(&self, group: &str, code: u8) -> bool {
        let Some(summary) = self.summary.as_ref().filter(|_| self.has(code)) else { return false };
        let Some(symptom) = group.strip_prefix("violation: ") else { return true };
        let Some(diagnosis) = summary.run_dir().read_diagnosis() else { return true };
        let findings = summary.findings.iter().map(|finding| normalize(&finding.what));
        let mut symptoms = diagnosis.counts.into_keys().chain(diagnosis.kinds).chain(findings);
        self.signature == group
            || (symptom.ends_with(LOST) && diagnosis.effect == Some(Effect::Lost))
            || symptoms.any(|other| signature(code, &other) == group)
    }

    pub(super) fn load_ms(&self) -> u64 {
        self.summary.as_ref().map_or(0, |summary| summary.clients_ms)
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
        stats
            .weaknesses
            .extend(coverage.weak.into_iter().map(|it| (it.kind, format!("{}; try {}", it.reason, it.hint))));
        stats.situations.extend(coverage.never_reached.into_iter().map(|name| (name, 0)));
        let reached = coverage.reached.into_keys().chain(summary.scenario.as_deref().map(scenario_situation));
        stats.situations.extend(reached.map(|name| (name, 1)));
        stats
    }
}

/// The name under which coverage counts a scenario.
pub(super) fn scenario_situation(name: &str) -> String {
    format!("scenario {name}")
}

fn signature(code: u8, symptom: &str) -> String {
    let class = match Cause::BY_RANK.into_iter().find(|cause| cause.code() == code) {
        Some(Cause::NotLinearizable) => "violation",
        Some(Cause::Cluster) => "cluster failure",
        Some(Cause::Requirement) => "requirement missed",
        Some(Cause::Availability) => "availability limit",
        Some(Cause::Undecided) => "unknown verdict",
        Some(Cause::OwnBug) => "internal error",
        _ => "set-up error",
    };
    head(&printable(&format!("{class}: {symptom}")), SIGNATURE_CHARS_MAX)
}

fn symptom(summary: &Summary, message: &str) -> String {
    match (summary.anomalies.first(), &summary.scenario) {
        (Some(anomaly), _) if summary.verdict == RunVerdict::NotLinearizable => {
            let effect = summary.run_dir().read_diagnosis().and_then(|diagnosis| diagnosis.effect);
            format!("{}{}", anomaly.kind, if effect == Some(Effect::Lost) { LOST } else { "" })
        }
        (_, Some(scenario)) if !is_bug(summary.exit) && !is_inconclusive(summary.exit) => {
            format!("{scenario}: {}", normalize(message))
        }
        _ => normalize(message),
    }
}

/// Returns the reason why a workload's own checker rejected the history, without the values in it.
fn own_reason(summary: &Summary) -> Option<String> {
    let own = summary.run_dir().read_workload().ok()??.result?.own.filter(|own| own.valid == Some(false))?;
    Some(without_values(own.sentence.trim_start_matches("invalid: "))).filter(|reason| !reason.is_empty())
}

/// Like [`normalize`], and also masks quoted strings and collections as most languages print them.
fn without_values(reason: &str) -> String {
    let values = Regex::new(r#""[^"]*"|\B'[^']*'|\[[^\]]*\]|\{[^}]*\}"#).expect("the pattern is valid");
    normalize(&values.replace_all(reason, "0"))
}

/// Returns the symptom and the last output of a node that panicked or exited.
fn crash(summary: &Summary) -> Option<(String, String)> {
    let run = summary.run_dir();
    let log = |node: &str, bytes| read_tail(&run.nodes().join(node).join("log"), bytes);
    let panic = |node: &str| Some((panic_site(&log(node, LOG_BYTES_MAX))?, log(node, OUTPUT_BYTES_MAX)));
    for event in run.read_events().unwrap_or_default() {
        let Event::Crashed { node, how, last_words, .. } = event else { continue };
        let (node, symptom) = (node.to_string(), format!("a node exited, {how}{}", exit_reason(&last_words)));
        return panic(&node).or_else(|| Some((symptom, log(&node, OUTPUT_BYTES_MAX))));
    }
    // A panic during recovery is reported as a failed restart, without a crash event.
    summary.settings.node_ids().iter().find_map(|node| panic(&node.to_string()))
}

/// Quotes what a node's last lines say about its exit. A JVM ends all its stack traces with the same line, so the
/// class of the innermost exception is added.
fn exit_reason(last_words: &[String]) -> String {
    let is_fatal =
        |line: &&String| ["fatal", "error", "assert"].iter().any(|word| line.to_lowercase().contains(word));
    let line = last_words.iter().rev().take(3).find(is_fatal).map(|line| format!(": {}", normalize(line)));
    let exception = last_words.iter().rev().find_map(|line| {
        let (_, class) = line.trim_start_matches("Caused by: ").split(':').next()?.rsplit_once('.')?;
        (class.ends_with("Exception") && class.chars().all(char::is_alphanumeric))
            .then(|| format!(" ({class})"))
    });
    line.unwrap_or_default() + &exception.unwrap_or_default()
}

/// Finds the first Rust or Go panic.
fn panic_site(log: &str) -> Option<String> {
    let mut lines = log.lines();
    while let Some(line) = lines.next() {
        if let Some((_, location)) = line.split_once("panicked at ") {
            let file = location.split(':').next().unwrap_or_default();
            let file = file.rsplit_once("src/").map_or(file, |(_, inside)| inside);
            return Some(format!("panic in {file}: {}", normalize(lines.next().unwrap_or_default())));
        }
        if line.starts_with("panic: ") {
            return Some(normalize(line));
        }
    }
    None
}

/// Replaces each sequence of variable words in the first line with one `#`.
fn normalize(text: &str) -> String {
    let is_variable = |word: &str| {
        word.contains(|c: char| c.is_ascii_digit()) || word.starts_with('/') || word.starts_with('"')
    };
    let words = text.lines().next().unwrap_or_default().split_whitespace();
    let mut words: Vec<&str> = words.map(|word| if is_variable(word) { "#" } else { word }).collect();
    words.dedup();
    words.join(" ")
}

fn read_tail(path: &Path, bytes_max: u64) -> String {
    String::from_utf8_lossy(&tail(path, bytes_max).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_ignore_what_varies_between_runs() {
        assert_eq!(normalize("n2 and n3 both lead g1 in term 5"), "# and # both lead # in term #");
        assert_eq!(normalize("kill n1, n2: /a/b is gone\nhint: x"), normalize("kill n3: /c is gone"));
        for (log, expected) in [
            (
                "ok\nthread 'main' (7) panicked at node/src/raft/log.rs:81:9:\nentry 17 is committed\nnote: x",
                Some("panic in raft/log.rs: entry # is committed"),
            ),
            ("panic: tocommit(9) is out of range\n\ngoroutine 1", Some("panic: # is out of range")),
            ("no panic here", None),
        ] {
            assert_eq!(panic_site(log).as_deref(), expected);
        }
    }

    #[test]
    fn exits_of_a_jvm_differ_by_their_exception() {
        let reason = |exception: &str| {
            exit_reason(
                &[exception, "    at a.B.c(B.java:1)", "ERROR Exiting with code 1"].map(str::to_owned),
            )
        };
        assert_eq!(reason("java.io.EOFException"), ": ERROR Exiting with code # (EOFException)");
        assert_eq!(
            reason("Caused by: java.io.IOException: no log.7"),
            ": ERROR Exiting with code # (IOException)"
        );
        assert_eq!(reason("closed"), ": ERROR Exiting with code #");
    }

    #[test]
    fn the_reason_of_a_checker_loses_its_values() {
        assert_eq!(
            without_values("c1 didn't find 'a b' in ['x', 'y'] or {k: v}"),
            "# didn't find # in # or #"
        );
    }
}
