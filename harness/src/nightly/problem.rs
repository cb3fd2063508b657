//! The distinct problems of a run, and the signatures by which they are grouped.
//!
//! A signature names the symptom and leaves out what varies between runs: nodes, keys, numbers, paths, the
//! workload and the faults. It also leaves out line numbers, so that it survives edits to the system under
//! test. Configuration files refer to signatures, so one that changes keeps its old form as an alias.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_harness_core::internal::escape::head;
use ordeal_harness_core::internal::{grouping_sentence, split_quote, stack_trace};
use regex_lite::Regex;

use super::record::{LOST, is_bug, is_inconclusive};
use crate::artifacts::{Effect, Event, Finding, LogLine, RunDir, RunVerdict, Summary};
use crate::exit::Cause;
use ordeal_harness_core::internal::one_line;

pub(super) const OUTPUT_BYTES_MAX: usize = 2_000;
const SIGNATURE_CHARS_MAX: usize = 160;
const MESSAGE_CHARS_MAX: usize = 800;
/// The part of a node's log that is searched for a panic.
const LOG_BYTES_MAX: usize = 16 << 10;
/// Output within this time of a crash belongs to it, because a log line can report a crash before the exit.
const CRASH_OUTPUT_NS: u64 = 1_000_000_000;

/// One problem of a run.
#[derive(Debug)]
pub(crate) struct Problem {
    /// The exit code that it would cause alone.
    pub(super) code: u8,
    pub(crate) signature: String,
    /// Other signatures that earlier releases gave it.
    pub(super) aliases: Vec<String>,
    pub(super) message: String,
    pub(super) output: String,
}

impl Problem {
    pub(super) fn new(code: u8, symptom: &str, message: &str, output: String) -> Problem {
        let message = head(message, MESSAGE_CHARS_MAX);
        Problem { code, signature: signature(code, symptom), aliases: Vec::new(), message, output }
    }
}

/// Returns the problems of a run's outcome, the most serious first and one for each signature.
pub(crate) fn of_run(summary: &Summary) -> Vec<Problem> {
    let mut findings = summary.outcome().problems;
    // An accepted crash must not hide that the checker gave up.
    let is_undecided = |it: &Finding| it.code == Cause::Undecided.code();
    findings.retain(|it| !is_undecided(it) || it.code == summary.exit);
    findings.extend(
        summary
            .findings
            .iter()
            .filter(|it| is_undecided(it) && summary.verdict == RunVerdict::Unknown)
            .cloned(),
    );
    let mut problems = crashes(summary, &mut findings);
    // An interruption explains everything that ranks below it.
    let findings = findings.iter().take_while(|it| it.code != Cause::Interrupted.code());
    problems.extend(findings.enumerate().map(|(at, finding)| of_finding(summary, finding, at == 0)));
    problems.sort_by_key(|problem| Cause::BY_RANK.iter().position(|cause| cause.code() == problem.code));
    let mut seen = BTreeSet::new();
    problems.retain(|problem| seen.insert(problem.signature.clone()));
    problems
}

pub(super) fn signature(code: u8, symptom: &str) -> String {
    let class = match Cause::BY_RANK.into_iter().find(|cause| cause.code() == code) {
        Some(Cause::NotLinearizable) => "violation",
        Some(Cause::Cluster) => "cluster failure",
        Some(Cause::Requirement) => "requirement missed",
        Some(Cause::Availability) => "availability limit",
        Some(Cause::Undecided) => "unknown verdict",
        Some(Cause::OwnBug) => "internal error",
        _ => "set-up error",
    };
    head(&one_line(&format!("{class}: {symptom}")), SIGNATURE_CHARS_MAX)
}

/// The first finding of a run with an anomaly is that anomaly.
fn of_finding(summary: &Summary, &Finding { code, ref what }: &Finding, is_first: bool) -> Problem {
    let (message, quoted) = split_quote(what);
    let problem = |symptom: &str| Problem::new(code, symptom, &message, quoted.join("\n"));
    match (summary.anomalies.first(), &summary.scenario) {
        (Some(anomaly), _) if is_first && summary.verdict == RunVerdict::NotLinearizable => {
            let effect = summary.run_dir().read_diagnosis().and_then(|diagnosis| diagnosis.effect);
            let plain =
                problem(&format!("{}{}", anomaly.kind, if effect == Some(Effect::Lost) { LOST } else { "" }));
            match own_reason(summary) {
                Some(reason) => Problem { aliases: vec![plain.signature], ..problem(&reason) },
                None => plain,
            }
        }
        (_, Some(scenario)) if !is_bug(code) && !is_inconclusive(code) => {
            problem(&format!("{scenario}: {}", normalize(&message)))
        }
        // The anomaly of a further history reads `NAME workload: KIND: details and faults`.
        _ => match message.split_once(" workload: ").filter(|_| code == Cause::NotLinearizable.code()) {
            Some((_, anomaly)) => {
                problem(&normalize(anomaly.split(':').next().unwrap_or_default()).to_lowercase())
            }
            None => problem(&normalize(&message)),
        },
    }
}

/// Returns the reason why a workload's own checker rejected the history, without the values in it.
fn own_reason(summary: &Summary) -> Option<String> {
    let record = summary.run_dir().read_workload().ok()??;
    let own = record.result?.own.filter(|own| own.valid == Some(false))?;
    let reason = own.sentence.trim_start_matches("invalid: ");
    let sentence = grouping_sentence(&record.histories.first()?.workload, reason, &own.explanation);
    Some(without_values(&sentence)).filter(|reason| !reason.is_empty())
}

/// Like [`normalize`], and also masks quoted strings and collections as most languages print them.
fn without_values(reason: &str) -> String {
    let values = Regex::new(r#""[^"]*"|\B'[^']*'|\[[^\]]*\]|\{[^}]*\}"#).expect("the pattern is valid");
    normalize(&values.replace_all(reason, "0"))
}

/// Returns one problem for each crash, and removes the `findings` that describe them. The events distinguish more
/// crashes than the findings do.
fn crashes(summary: &Summary, findings: &mut Vec<Finding>) -> Vec<Problem> {
    let (run, code) = (summary.run_dir(), Cause::Cluster.code());
    if findings.iter().all(|finding| finding.code != code) {
        return Vec::new();
    }
    let events = run.read_events().unwrap_or_default().into_iter().filter_map(|event| match event {
        Event::Crashed { at_ns, node, how, last_words } => {
            Some(((node.to_string(), at_ns), (how, last_words)))
        }
        _ => None,
    });
    let (places, causes): (Vec<_>, Vec<_>) = events.unzip();
    let crashes = places.iter().zip(causes).zip(logs_until(&run, &places));
    let problems = crashes.map(|(((node, _), (how, last_words)), log)| {
        let start = format!("{node} exited unexpectedly: ");
        let own = findings.iter().position(|it| it.what.starts_with(&start) && it.what.contains(&how));
        let message =
            own.map_or_else(|| format!("{start}{how}"), |at| split_quote(&findings.remove(at).what).0);
        // The end of a long stack trace says little, so its summary follows it.
        let output = format!("{log}{}", stack_trace::summary(&log).unwrap_or_default());
        let problem =
            |symptom: &str| Problem::new(code, symptom, &message, end(&output, OUTPUT_BYTES_MAX).to_owned());
        if let Some(site) = panic_site(&log) {
            return problem(&site);
        }
        let (plain, reason) = (format!("a node exited, {how}"), exit_reason(&last_words));
        let full = format!("{plain}{reason}");
        // An exit code or a signal is constant, but a log line that matched a pattern has times and ids.
        match how.contains(": ") {
            true => Problem {
                aliases: vec![signature(code, &plain), signature(code, &full)],
                ..problem(&normalize(&plain))
            },
            false => problem(&full),
        }
    });
    problems.collect()
}

/// Returns the end of what each node had written, since its last start, when it crashed at the given time.
fn logs_until(run: &RunDir, crashes: &[(String, u64)]) -> Vec<String> {
    let (mut found, mut logs) = (vec![None; crashes.len()], BTreeMap::<_, String>::new());
    for LogLine { node, at_ns, text, .. } in run.log_lines(Vec::new()) {
        let Some(node) = node else { continue };
        let is_start = text.starts_with(&format!("--- {node} starts "));
        let log = logs.entry(node.clone()).or_default();
        for ((crashed, crashed_ns), found) in crashes.iter().zip(&mut found) {
            if **crashed == *node && at_ns > Some(crashed_ns + if is_start { 0 } else { CRASH_OUTPUT_NS }) {
                found.get_or_insert_with(|| log.clone());
            }
        }
        log.drain(..log.len() - end(log, if is_start { 0 } else { LOG_BYTES_MAX }).len());
        log.extend([&text, "\n"]);
    }
    let all = crashes.iter().zip(found);
    all.map(|((node, _), found)| found.or_else(|| logs.get(node.as_str()).cloned()).unwrap_or_default())
        .collect()
}

fn end(text: &str, bytes_max: usize) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(bytes_max))..]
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
pub(super) fn panic_site(log: &str) -> Option<String> {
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
pub(super) fn normalize(text: &str) -> String {
    let is_variable = |word: &str| {
        word.contains(|c: char| c.is_ascii_digit()) || word.starts_with('/') || word.starts_with('"')
    };
    let words = text.lines().next().unwrap_or_default().split_whitespace();
    let mut words: Vec<&str> = words.map(|word| if is_variable(word) { "#" } else { word }).collect();
    words.dedup();
    words.join(" ")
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
