//! The terminal summary of a run.

use std::fmt::Write;

use super::repeat;
use crate::artifacts::{
    Availability, Coverage, Diagnosis, Event, FaultSpan, Finding, KindUnavailability, Metric, Operations,
    Recurrence, Summary,
};
use crate::exit::Cause;
use crate::node_id::NodeId;
use crate::plan::seconds;
use crate::system::split_quote;
use crate::verdict::diagnosis;

#[doc(hidden)]
pub use crate::compat::troubles;

/// The size of the default summary.
const LINES_MAX: usize = 12;
const COLUMNS_MAX: usize = 100;

/// The default summary: at most 12 lines of 100 columns, ending with the verdict. Only the path of the run is
/// never shortened.
#[must_use]
pub fn brief(summary: &Summary) -> String {
    let Operations { completed, failed, unknown } = summary.operations;
    if completed + failed + unknown == 0 && summary.exit == Cause::SetUp.code() {
        return result(summary);
    }
    let row = |label: &str, value: &str| wrap(&format!("  {label:<12} {value}"), 1).concat();
    let verified: usize = summary.faults.iter().map(|count| count.verified).sum();
    let kinds: Vec<String> = summary
        .faults
        .iter()
        .filter(|count| count.verified > 0)
        .map(|count| count.kind.to_string())
        .collect();
    let mut kinds_text = format!("{verified} verified: {}", kinds.join(", "));
    if kinds.is_empty() || kinds.len() > 6 {
        kinds_text = format!("{verified} verified, of {} kinds", kinds.len());
    }
    let skipped: usize = summary.faults.iter().map(|count| count.missed).sum();
    if skipped > 0 {
        kinds_text += &format!("; {skipped} skipped");
    }
    let (p50, p99) = (summary.latency_ms.p50, summary.latency_ms.p99);
    let mut lines = vec![
        row(
            "operations",
            &format!(
                "{completed} completed, {failed} failed, {unknown} unknown; p50 {p50:.1} ms, p99 {p99:.1} ms"
            ),
        ),
        row("faults", &kinds_text),
    ];
    let results = summary.run_dir().read_results().map(|results| results.rows());
    let diagnosed = diagnosis(summary);
    // After a failure, its cause matters more than the coverage.
    let has_passed =
        |it: &Coverage| diagnosed.is_none() && it.speed.as_ref().is_none_or(|it| it.replay.is_none());
    let coverage = || Some(summary.run_dir().read_coverage().filter(has_passed)?.rows());
    let metrics = results.or_else(coverage);
    lines.extend(metrics.iter().flatten().map(|(label, value)| row(label, value)));
    lines.extend(permitted(summary).iter().map(|(label, value)| row(label, value)));
    lines.extend(summary.speed_rows().iter().map(|(label, value)| row(label, value)));
    lines.push(format!("  {:<12} {}", "run", summary.dir));

    let outcome = summary.outcome();
    lines.extend(outcome.history.iter().map(|history| row("history", history)));
    let verdict = wrap(&in_one_line(&outcome.to_string(), summary), 4);
    let mut notes =
        Vec::from_iter(outcome.other_problems().map(|it| row("also", &in_one_line(&it.what, summary))));
    notes.extend(
        summary.stopped.iter().map(|stop| row("stopped", &format!("at the first violation: {stop}"))),
    );
    notes.extend(warnings(summary, diagnosed.as_ref()).map(|warning| row("warning", warning)));
    let weak = Vec::from_iter(weak_rows(summary).iter().map(|(label, value)| row(label, value)));
    notes.splice(..0, weak);
    // Problems and the reasons for a weak verdict matter more than these details.
    for label in ["  not reached", "  struck", "  outages", "  durability"] {
        if lines.len() + notes.len() + verdict.len() > LINES_MAX {
            lines.retain(|line| !line.starts_with(label));
        }
    }
    // The opening lines have stated the speed too.
    if lines.len() + notes.len().min(1) + verdict.len() > LINES_MAX {
        lines.retain(|line| !line.starts_with("  speed"));
    }
    let space = LINES_MAX.saturating_sub(lines.len() + verdict.len()).max(1);
    if notes.len() > space {
        let hidden = notes.split_off(space - 1).len();
        notes.push(row("", &format!("and {hidden} more; see `ordeal show`")));
    }
    let diagnosis_rows = diagnosed.iter().flat_map(diagnosis_rows).take(space - notes.len());
    let diagnosis_rows = Vec::from_iter(diagnosis_rows.map(|(label, value)| row(&label, &value)));
    [lines, notes, diagnosis_rows, verdict].concat().join("\n") + "\n"
}

/// Appends the last line that a message quotes, with paths relative to the run.
fn in_one_line(message: &str, summary: &Summary) -> String {
    let (own, quoted) = split_quote(message);
    quoted.last().map_or_else(
        || own.clone(),
        |line| format!("{own}: {}", line.replace(&format!("{}/", summary.dir), "")),
    )
}

/// The rows of a diagnosis for the default summary, the most useful first.
fn diagnosis_rows(diagnosis: &Diagnosis) -> Vec<(String, String)> {
    let mut rows = vec![("cause".to_owned(), "see `ordeal show`, `ordeal logs` and the report".to_owned())];
    let is_wanted =
        |(label, _): &(String, String)| ["last seen", "first missed", "anomalies"].contains(&&**label);
    rows.extend(diagnosis.effect.map(|effect| ("data".to_owned(), effect.to_string())));
    rows.extend(super::diagnosis::data_rows(diagnosis).into_iter().filter(is_wanted));
    rows
}

/// Returns the warnings, without those that the diagnosis states.
fn warnings<'a>(
    summary: &'a Summary,
    diagnosis: Option<&Diagnosis>,
) -> impl Iterator<Item = &'a String> + use<'a> {
    let stated = diagnosis.and_then(|it| Some(format!("{}: ", it.kinds.first()?)));
    summary
        .warnings
        .iter()
        .filter(move |warning| stated.as_ref().is_none_or(|start| !warning.starts_with(start)))
}

/// Says why the run tested less than it might have.
fn weak_rows(summary: &Summary) -> Vec<(&'static str, String)> {
    let Coverage { weak, hint, lost_nodes, roles, .. } =
        summary.run_dir().read_coverage().unwrap_or_default();
    let weak = weak.into_iter().flat_map(|it| [("weak", it.reason), ("", format!("try {}", it.hint))]);
    let lost = |nodes: &[NodeId]| nodes.iter().filter(|node| lost_nodes.contains(&node.to_string())).count();
    let has_quorum = 2 * lost_nodes.len() < summary.settings.nodes as usize
        && roles.iter().all(|role| 2 * lost(&role.nodes) < role.nodes.len());
    let sequel = if has_quorum { "" } else { "; without a majority, the faults ended" };
    let lost = (!lost_nodes.is_empty()).then(|| ("gave up on", format!("{}{sequel}", lost_nodes.join(", "))));
    let speed = speed_advice(summary).into_iter().map(|advice| ("hint", advice));
    weak.chain(speed).chain(hint.map(|hint| ("hint", hint))).chain(lost).collect()
}

/// Suggests another speed, or a longer replay at speed 1.
pub(super) fn speed_advice(summary: &Summary) -> Vec<String> {
    let Coverage { speed, suggested_speed, weak, .. } = summary.run_dir().read_coverage().unwrap_or_default();
    let speed = speed.unwrap_or_default();
    let is_open = speed.replay.is_some_and(|replay| replay.result != Recurrence::Recurred);
    let advice = [
        suggested_speed
            .map(|factor| format!("try --speed {factor}: the run spent its time waiting for timers")),
        is_open
            .then(|| format!("`{} --speed 1` tries for longer", repeat::command(summary.run_dir().path()))),
        // A run that passed lists this among its weaknesses.
        speed.too_high.filter(|it| !weak.contains(it)).map(|it| format!("try {}: {}", it.hint, it.reason)),
    ];
    advice.into_iter().flatten().collect()
}

/// The assumptions on which the verdict rests, and the roles that its node names stand for.
fn permitted(summary: &Summary) -> Vec<(&'static str, String)> {
    let dir = summary.run_dir();
    let disk = dir.read_coverage().filter(|_| has_violation(summary)).and_then(|it| it.disk_model_row());
    let roles = dir.read_coverage().and_then(|it| it.roles_row());
    dir.read_workload()
        .ok()
        .flatten()
        .iter()
        .flat_map(|record| record.rows())
        .chain(disk)
        .chain(roles)
        .collect()
}

fn has_violation(summary: &Summary) -> bool {
    [Cause::NotLinearizable, Cause::Cluster].iter().any(|cause| cause.code() == summary.exit)
}

/// Breaks text at spaces into at most `lines_max` lines, marking a cut with an ellipsis.
fn wrap(text: &str, lines_max: usize) -> Vec<String> {
    let mut rest: Vec<char> =
        text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).collect();
    let mut lines = Vec::new();
    while rest.len() > COLUMNS_MAX {
        let space = rest[..COLUMNS_MAX - 3].iter().rposition(|letter| *letter == ' ');
        let line: String =
            rest.drain(..space.filter(|at| *at > COLUMNS_MAX / 2).unwrap_or(COLUMNS_MAX - 4)).collect();
        if lines.len() + 1 == lines_max {
            lines.push(line + " ...");
            return lines;
        }
        lines.push(line);
        rest.insert(0, ' ');
    }
    lines.push(String::from_iter(rest));
    lines
}

/// The full summary.
#[must_use]
pub fn result(summary: &Summary) -> String {
    // If set-up failed, there are no metrics to show.
    let is_empty = summary.operations == Operations::default() && summary.measures.is_empty();
    let has_begun = !is_empty || summary.exit != Cause::SetUp.code();
    let mut text = if has_begun { numbers(summary) } else { String::new() };
    permitted(summary)
        .iter()
        .chain(&summary.speed_rows())
        .chain(&weak_rows(summary))
        .for_each(|(label, value)| _ = writeln!(text, "  {label:<12} {value}"));
    let _ = writeln!(text, "  {:<12} {}", "run", summary.dir);
    let outcome = summary.outcome();
    outcome
        .history
        .iter()
        .filter(|_| has_begun)
        .for_each(|history| _ = writeln!(text, "  {:<12} {history}", "history"));
    for Finding { code, what } in outcome.other_problems() {
        let _ = writeln!(text, "  {:<12} exit code {code}: {}", "also", what.replace('\n', "\n  "));
    }
    let diagnosed = diagnosis(summary);
    for warning in warnings(summary, diagnosed.as_ref()) {
        let _ = writeln!(text, "  {:<12} {warning}", "warning");
    }
    for (label, value) in diagnosed.iter().flat_map(|it| super::diagnosis::rows(it, Some(&summary.run_dir())))
    {
        let _ = writeln!(text, "  {label:<12} {value}");
    }
    // Only the outcome starts in the first column.
    text + &outcome.to_string().replace('\n', "\n  ") + "\n"
}

/// Formats one row per metric.
fn numbers(summary: &Summary) -> String {
    let mut text = String::new();
    let mut row = |name: &str, value: String| {
        let _ = writeln!(text, "  {name:<12} {value}");
    };
    let operations = &summary.operations;
    row(
        "operations",
        format!(
            "{} completed, {} failed, {} unknown; {:.0} completed/s",
            operations.completed, operations.failed, operations.unknown, summary.ok_per_s
        ),
    );
    let latency = &summary.latency_ms;
    row(
        "latency",
        format!("p50 {:.1} ms, p99 {:.1} ms, max {:.0} ms", latency.p50, latency.p99, latency.max),
    );
    row("faults", describe_faults(summary));
    for (label, value) in summary.run_dir().read_coverage().iter().flat_map(Coverage::rows) {
        row(label, value);
    }
    for (label, value) in summary.run_dir().read_results().iter().flat_map(|results| results.rows()) {
        row(label, value);
    }
    if let Some(wire) = &summary.wire {
        row("frames", wire.frames.to_string());
    }
    for measure in &summary.measures {
        row(if measure.holds() { "measured" } else { "missed" }, measure.to_string());
    }
    row("longest gap", format!("{} without a completed operation", seconds(summary.gap_longest_ms)));
    let clock = if summary.speed_rows().is_empty() { "" } else { " (real time)" };
    for line in summary.availability.iter().flat_map(availability) {
        row("availability", line + clock);
    }
    if let Some(stop) = &summary.stopped {
        row("stopped", format!("at the first violation: {stop}"));
        row("", format!("node state: {}/stopped", summary.dir));
    }
    let recovery = match summary.recovery_ms {
        Some(ms) => format!("served again {} after all faults were healed", seconds(ms)),
        None => "not measured".to_owned(),
    };
    if summary.scenario.is_none() {
        row("recovery", recovery);
    }
    row("checked", format!("{} keys in {}", summary.keys, seconds(summary.check_ms)));
    text
}

/// Formats the worst metrics of each fault kind, one kind per line.
#[must_use]
pub fn availability(availability: &Availability) -> Vec<String> {
    let line = |worst: &KindUnavailability| {
        let metrics = Metric::ALL.map(|metric| format!("{metric} {}", worst.absence.words(metric)));
        format!("worst of {}: {}", worst.kind.counted(worst.faults), metrics.join(", "))
    };
    availability.worst.iter().map(line).collect()
}

/// Formats the outcome of a run.
#[must_use]
pub fn verdict_line(summary: &Summary) -> String {
    summary.outcome().to_string()
}

fn describe_faults(summary: &Summary) -> String {
    if summary.faults.is_empty() {
        return "none".to_owned();
    }
    let words = summary.faults.iter().map(|count| {
        let missing = match count.planned - count.verified.min(count.planned) {
            0 => String::new(),
            missing if missing == count.missed => format!(" ({missing} more skipped)"),
            missing => format!(" ({missing} more were planned)"),
        };
        format!("{} verified{missing}", count.kind.counted(count.verified))
    });
    words.collect::<Vec<_>>().join(", ")
}

/// Formats the faults of a run, one per line.
#[must_use]
pub fn faults(spans: &[FaultSpan]) -> String {
    spans.iter().fold(String::new(), |mut text, span| {
        let at = seconds(span.asked_ns() / 1_000_000);
        let until = match span.undone_ns() {
            Some(ns) => format!("undone {}", seconds(ns / 1_000_000)),
            None => "not undone".to_owned(),
        };
        let _ = writeln!(text, "  {at:>10}  {} (verified: {}; {until})", span.name, span.proof());
        text
    })
}

/// Formats crashes, abandoned or unverified faults, and early stops, one per line.
#[must_use]
pub fn incidents(events: &[Event]) -> String {
    let at = |ns: &u64| seconds(ns / 1_000_000);
    events.iter().fold(String::new(), |mut text, event| {
        let _ = match event {
            Event::Crashed { at_ns, node, how: cause, .. } => {
                writeln!(text, "  {:>10}  {node} exited unexpectedly: {cause}", at(at_ns))
            }
            Event::NotVerified { at_ns, action, reason, .. } => {
                writeln!(text, "  {:>10}  not verified: {action}: {reason}", at(at_ns))
            }
            Event::FaultMissed { at_ns, name, reason, .. } => {
                writeln!(text, "  {:>10}  abandoned: {name}: {reason}", at(at_ns))
            }
            Event::Stopped { stop } => {
                writeln!(text, "  {:>10}  stopped at a violation: {stop}", at(&stop.frozen_ns))
            }
            Event::Interrupted { at_ns } => writeln!(text, "  {:>10}  interrupted", at(at_ns)),
            Event::Phase { .. }
            | Event::Leader { .. }
            | Event::FaultBegan { .. }
            | Event::FaultUndone { .. }
            | Event::JudgedMeanwhile { .. }
            | Event::Recovered { .. } => Ok(()),
        };
        text
    })
}
