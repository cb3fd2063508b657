//! The terminal summary of a run.

use std::fmt::Write;

use ordeal_base::text::one_line;
use ordeal_client::wire::NodeId;
use ordeal_history::display::counted;
use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_plan::{NodeNames, seconds};
use ordeal_results::artifacts::fault_log::LoggedKinds;
use ordeal_results::artifacts::withheld::Withheld;
use ordeal_results::artifacts::{
    Availability, Coverage, Diagnosis, Event, FaultSpan, Latency, Metric, Operations, Recurrence, RunResult,
    Unavailability, Warning, named_events,
};
use ordeal_results::verdict::full_stop;

use super::bands::Band;
use super::repeat;
use super::scope::{self, NEXT, Row};

/// The size of the default summary.
const LINES_MAX: usize = 12;
const COLUMNS_MAX: usize = 100;
/// The lines of a warning that has evidence, if there is room.
const WARNING_LINES_MAX: usize = 3;
/// The rows of a diagnosis that the further lines of warnings do not displace.
const DIAGNOSIS_ROWS_MIN: usize = 2;
/// The column in which the value of a row starts.
const VALUE_COLUMN: usize = 15;
/// A longer list of fault kinds is replaced by their number.
const KINDS_COLUMNS_MAX: usize = 72;

/// The default summary: at most 12 lines of 100 columns, ending with the verdict. Only the path of the run is
/// never shortened.
#[must_use]
pub fn brief(result: &RunResult) -> String {
    let run = result.clone().diagnosed().named();
    let summary = &result.summary;
    let Operations { completed, failed, unknown } = summary.operations;
    if completed + failed + unknown == 0 && summary.exit == Cause::SetUp.code() {
        return full(&run);
    }
    let row = |label: &str, value: &str| wrap_row(label, value, 1).concat();
    let verified: usize = summary.faults.iter().map(|count| count.verified).sum();
    let kinds = Vec::from_iter(run.verified_faults().iter().map(|count| count.kind.name()));
    let mut kinds_text = format!("{verified} verified: {}", kinds.join(", "));
    if kinds.is_empty() {
        "none".clone_into(&mut kinds_text);
    } else if kinds_text.len() > KINDS_COLUMNS_MAX {
        kinds_text = format!("{verified} verified, of {} kinds", kinds.len());
    }
    let skipped: usize = summary.faults.iter().map(|count| count.missed).sum();
    if skipped > 0 {
        kinds_text += &format!("; {skipped} skipped");
    }
    if let Some(stalls) = run.coverage.as_ref().and_then(|coverage| coverage.stalls.as_ref()) {
        let others = if verified + skipped > 0 { format!("; {kinds_text}") } else { String::new() };
        let noun = if stalls.count == 1 { "stall" } else { "stalls" };
        kinds_text = format!("{} {noun}{others}", stalls.count);
    }
    let mut rows = vec![Row::new("operations", operations(&run)), Row::new("faults", kinds_text)];
    rows.extend(scope::outage(&run));
    rows.extend(scope::excused(&run));
    let essential = |(label, value)| Row::new(label, value);
    // After a failure, its cause matters more than the coverage.
    let has_passed = run.diagnosis.is_none() && run.replay_at_speed_1().is_none();
    match (&run.maelstrom, &run.coverage) {
        (Some(results), _) => rows.extend(results.rows().into_iter().map(essential)),
        (None, Some(coverage)) if has_passed => {
            let has_advice = weak_rows(&run).iter().any(|(label, _)| *label == NEXT);
            rows.extend(scope::rows(&run, coverage, has_advice));
        }
        (None, _) => {}
    }
    rows.extend(permitted(&run).into_iter().map(essential));
    let mut speed = Vec::from_iter(run.local_speed_rows().iter().map(|(label, value)| row(label, value)));

    let outcome = run.outcome();
    let mut location = vec![format!("  {:<12} {}", "run", summary.dir)];
    location.extend(outcome.history.iter().map(|history| row("history", history)));
    let in_one_line = |problem: &Problem| problem.headline().replace(&format!("{}/", summary.dir), "");
    let verdict = match run.problems.first().filter(|first| !first.output.is_empty()) {
        Some(first) if outcome.history.is_some() => format!("{}: {}", outcome.title, in_one_line(first)),
        Some(first) => format!("{}: {}", outcome.title, full_stop(&in_one_line(first))),
        None => outcome.to_string(),
    };
    let is_cut = wrap(&verdict, 5, 2).len() > 4;
    let mut leads =
        Vec::from_iter(run.diagnosis.iter().flat_map(|it| super::diagnosis::lead_rows(it, is_cut)));
    let verdict = wrap(&verdict, 4, 2);
    let mut notes = Vec::from_iter(promise_rows(&run).iter().map(|(label, value)| row(label, value)));
    notes.extend(run.other_problems().map(|problem| row("also", &in_one_line(problem))));
    let first_detail = notes.len();
    notes.extend(run.warning_details.iter().map(|warning| row("warning", &warning.sentence())));
    notes.extend(weak_rows(&run).iter().map(|(label, value)| row(label, value)));
    notes.extend(
        summary.stopped.iter().map(|stop| row("stopped", &format!("at the first violation: {stop}"))),
    );
    notes.extend(warnings(&run).map(|warning| row("warning", warning)));
    notes.extend(Withheld::read(run.dir.path()).map(|withheld| row("withheld", &withheld.brief())));

    // Problems and the reasons for a weak verdict matter more than the optional rows.
    let available = LINES_MAX - location.len() - verdict.len();
    let details = Vec::from_iter(run.warning_details.iter().map(Warning::sentence));
    let further_lines: usize = details.iter().map(|it| wrap_row("", it, WARNING_LINES_MAX).len() - 1).sum();
    while rows.len() + speed.len() + notes.len() + further_lines + leads.len() > available
        && let Some(lowest) = rows.iter().filter_map(|row| row.priority).min()
    {
        rows.retain(|row| row.priority != Some(lowest));
    }
    // The opening lines have stated the speed too, which is the first of its rows.
    if rows.len() + speed.len() + notes.len().min(1) > available && !speed.is_empty() {
        speed.remove(0);
    }
    let space = available.saturating_sub(rows.len() + speed.len()).max(1);
    // The leads to the cause take the lines that are left. The first also displaces notes without evidence.
    let is_first_shown = space > notes.len().min(first_detail + details.len() + 1);
    leads.truncate(space.saturating_sub(notes.len()).max(is_first_shown.into()));
    let space = space - leads.len();
    if notes.len() > space {
        let hidden = notes.split_off(space - 1).len();
        notes.push(row("", &format!("and {hidden} more; see `ordeal show -v`")));
    }
    // A warning ends with its evidence, so it gets the lines that are left.
    let reserved = if run.diagnosis.is_some() { DIAGNOSIS_ROWS_MIN.saturating_sub(leads.len()) } else { 0 };
    let mut position = first_detail;
    for sentence in &details {
        let spare = space.saturating_sub(notes.len() + reserved);
        if spare == 0 {
            break;
        }
        let wrapped = wrap_row("warning", sentence, WARNING_LINES_MAX.min(1 + spare));
        let next = position + wrapped.len();
        notes.splice(position..=position, wrapped);
        position = next;
    }
    let mut lines = Vec::new();
    let mut previous = "";
    for Row { label, value, .. } in &rows {
        lines.push(row(if *label == previous { "" } else { label }, value));
        previous = label;
    }
    let diagnosis = run.diagnosis.iter().flat_map(diagnosis_rows).take(space - notes.len());
    let diagnosis = Vec::from_iter(diagnosis.map(|(label, value)| row(&label, &value)));
    let leads = Vec::from_iter(leads.iter().map(|(label, value)| row(label, value)));
    [lines, speed, location, notes, diagnosis, leads, verdict].concat().join("\n") + "\n"
}

/// Counts the operations, with their latency.
pub(super) fn operations(run: &RunResult) -> String {
    let Operations { completed, failed, unknown } = run.summary.operations;
    let Latency { p50, p99, .. } = run.summary.latency_ms;
    format!("{completed} completed, {failed} failed, {unknown} unknown; p50 {p50:.1} ms, p99 {p99:.1} ms")
}

/// Returns the rows that qualify a verdict: its assumptions, its weaknesses and the next steps.
pub(super) fn context_rows(run: &RunResult) -> Vec<(&'static str, String)> {
    [permitted(run), run.local_speed_rows(), weak_rows(run), promise_rows(run)].concat()
}

/// The rows of a diagnosis for the default summary, the most useful first.
fn diagnosis_rows(diagnosis: &Diagnosis) -> Vec<(String, String)> {
    let mut rows = vec![(
        NEXT.to_owned(),
        "look for the cause with `ordeal show`, `ordeal logs` and `ordeal report`".to_owned(),
    )];
    let is_wanted =
        |(label, _): &(String, String)| ["last seen", "first missed", "anomalies"].contains(&&**label);
    rows.extend(diagnosis.effect.map(|effect| ("data".to_owned(), effect.to_string())));
    rows.extend(super::diagnosis::data_rows(diagnosis).into_iter().filter(is_wanted));
    rows.extend(diagnosis.stalls.last().map(|stall| ("last stall".to_owned(), stall.text())));
    rows
}

/// Returns the warnings, without those that have details and those that the diagnosis or a weakness states.
pub(super) fn warnings(run: &RunResult) -> impl Iterator<Item = &String> {
    let stated = run.diagnosis.as_ref().and_then(|diagnosis| Some(format!("{}: ", diagnosis.kinds.first()?)));
    let is_weakness = |warning: &String| run.weaknesses().iter().any(|weakness| weakness.reason == *warning);
    let has_details =
        |warning: &String| run.warning_details.iter().any(|detail| detail.sentence() == *warning);
    let warnings =
        run.summary.warnings.iter().filter(move |warning| !is_weakness(warning) && !has_details(warning));
    warnings.filter(move |warning| stated.as_ref().is_none_or(|start| !warning.starts_with(start)))
}

/// Names the promise that a history keeps although it failed without a fault, and its flag.
fn promise_rows(run: &RunResult) -> Vec<(&'static str, String)> {
    run.kept_promise().map_or_else(Vec::new, |kept| [NEXT, ""].into_iter().zip(kept.advice()).collect())
}

/// Returns the next steps for the report.
pub(super) fn advice(run: &RunResult) -> Vec<String> {
    let promise = run.kept_promise().map(|kept| kept.advice().join("; "));
    promise.into_iter().chain(speed_advice(run)).collect()
}

/// Says why the run tested less than it might have.
fn weak_rows(run: &RunResult) -> Vec<(&'static str, String)> {
    let Coverage { weak, hint, lost_nodes, roles, .. } = run.coverage.clone().unwrap_or_default();
    let weak = weak.into_iter().flat_map(|it| [("weak", it.reason), (NEXT, format!("try {}", it.hint))]);
    let lost = |nodes: &[NodeId]| nodes.iter().filter(|node| lost_nodes.contains(&node.to_string())).count();
    let has_quorum = 2 * lost_nodes.len() < run.summary.settings.nodes as usize
        && roles.iter().all(|role| 2 * lost(&role.nodes) < role.nodes.len());
    let sequel = if has_quorum { "" } else { "; without a majority, the faults ended" };
    let lost = (!lost_nodes.is_empty())
        .then(|| ("gave up on", run.dir.names().in_own_text(&lost_nodes.join(", ")) + sequel));
    let speed = speed_advice(run).into_iter().map(|advice| (NEXT, advice));
    weak.chain(speed).chain(hint.map(|hint| (NEXT, hint))).chain(lost).collect()
}

/// Suggests another speed, or a longer replay at speed 1.
fn speed_advice(run: &RunResult) -> Vec<String> {
    let Coverage { speed, suggested_speed, weak, .. } = run.coverage.clone().unwrap_or_default();
    let speed = speed.unwrap_or_default();
    // After a partial replay, a row has the same command.
    let is_open =
        speed.replay.is_some_and(|replay| replay.result != Recurrence::Recurred && !replay.is_partial());
    let advice = [
        suggested_speed
            .map(|factor| format!("try --speed {factor}: the run spent its time waiting for timers")),
        is_open.then(|| format!("`{} --speed 1` tries for longer", repeat::command(run.dir.path()))),
        // A run that passed lists this among its weaknesses.
        speed.too_high.filter(|it| !weak.contains(it)).map(|it| format!("try {}: {}", it.hint, it.reason)),
    ];
    advice.into_iter().flatten().collect()
}

/// The assumptions on which the verdict rests, and the roles that its node names stand for.
fn permitted(run: &RunResult) -> Vec<(&'static str, String)> {
    let disk = run.coverage.as_ref().filter(|_| run.is_bug()).and_then(Coverage::disk_model_row);
    let roles = run.coverage.as_ref().and_then(Coverage::roles_row);
    let running = run.running().into_iter().flat_map(|running| running.rows());
    run.workload.iter().flat_map(|record| record.rows()).chain(disk).chain(roles).chain(running).collect()
}

pub(super) fn wrap_row(label: &str, value: &str, lines_max: usize) -> Vec<String> {
    wrap(&format!("  {label:<12} {value}"), lines_max, VALUE_COLUMN)
}

/// Breaks text at spaces into at most `lines_max` lines, marking a cut with an ellipsis. Further lines are indented.
///
/// `textwrap` has no limit on lines, and would leave a line almost empty before a long word.
pub(super) fn wrap(text: &str, lines_max: usize, indent: usize) -> Vec<String> {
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
        let blanks = usize::from(rest[0] == ' ');
        rest.splice(..blanks, std::iter::repeat_n(' ', indent));
    }
    lines.push(String::from_iter(rest));
    lines
}

/// The full summary.
#[must_use]
pub fn result(result: &RunResult) -> String {
    full(&result.clone().diagnosed().named())
}

fn full(run: &RunResult) -> String {
    let summary = &run.summary;
    // If set-up failed, there are no metrics to show.
    let is_empty = summary.operations == Operations::default() && summary.measures.is_empty();
    let has_begun = !is_empty || summary.exit != Cause::SetUp.code();
    let mut text = if has_begun { numbers(run) } else { String::new() };
    let mut row = |label: &str, value: &str| _ = writeln!(text, "  {label:<12} {value}");
    for (label, value) in context_rows(run) {
        row(label, &value);
    }
    if has_begun {
        for (at, check) in summary.checks.iter().enumerate() {
            row(if at == 0 { "checks" } else { "" }, &one_line(&check.to_string()));
        }
    }
    row("run", &summary.dir);
    if let Some(names) = super::diagnostics::row(&run.dir) {
        row("diagnostics", &names);
    }
    if let Some(withheld) = Withheld::read(run.dir.path()) {
        row("withheld", &withheld.sentence());
    }
    let outcome = run.outcome();
    if let Some(history) = outcome.history.as_ref().filter(|_| has_begun) {
        row("history", history);
    }
    for problem in run.other_problems() {
        row("also", &format!("exit code {}: {}", problem.cause.code(), problem.text.replace('\n', "\n  ")));
    }
    for warning in &run.warning_details {
        row("warning", &warning.sentence());
        for line in &warning.log {
            row("", &format!("| {line}"));
        }
    }
    for warning in warnings(run) {
        row("warning", warning);
    }
    for (label, value) in run.diagnosis.iter().flat_map(|it| super::diagnosis::rows(it, Some(&run.dir))) {
        row(&label, &value);
    }
    // Only the outcome starts in the first column.
    text + &outcome.to_string().replace('\n', "\n  ") + "\n"
}

/// Formats one row per metric.
fn numbers(run: &RunResult) -> String {
    let summary = &run.summary;
    let mut text = String::new();
    let mut row = |name: &str, value: String| {
        let _ = writeln!(text, "  {name:<12} {value}");
    };
    let operations = &summary.operations;
    let counts = format!(
        "{} completed, {} failed, {} unknown",
        operations.completed, operations.failed, operations.unknown
    );
    row("operations", format!("{counts}; {:.0} completed/s", summary.ok_per_s));
    let latency = &summary.latency_ms;
    row(
        "latency",
        format!("p50 {:.1} ms, p99 {:.1} ms, max {:.0} ms", latency.p50, latency.p99, latency.max),
    );
    row("faults", describe_faults(run));
    for (label, value) in run.coverage.iter().flat_map(Coverage::rows) {
        row(label, value);
    }
    for coverage in run.coverage.iter().filter(|it| it.roles.len() > 1 && !it.by_role.is_empty()) {
        row("by role", "faults (operations during them)".to_owned());
        coverage.by_role.lines().iter().for_each(|line| row("", ordeal_base::text::printable(line)));
    }
    for (label, value) in run.maelstrom.iter().flat_map(|results| results.rows()) {
        row(label, value);
    }
    if let Some(wire) = &summary.wire {
        row("frames", wire.frames.to_string());
    }
    for measure in &summary.measures {
        row(if measure.holds() { "measured" } else { "missed" }, measure.to_string());
    }
    row("longest gap", format!("{} without a completed operation", seconds(summary.gap_longest_ms)));
    let clock = if run.speed_rows().is_empty() { "" } else { " (real time)" };
    if let Some(availability) = &summary.availability {
        let kinds = LoggedKinds::read(&run.dir);
        let split = run.dir.read_split_availability();
        for (worst, line) in
            availability.worst_by_kind(&kinds).iter().zip(availability_by_kind(availability, &kinds))
        {
            row("availability", line + clock);
            if let Some(split) = &split {
                let metrics = split.worst_of(worst.kind, &kinds);
                row("", format!("writes: {}; reads: {}", waits(&metrics.writes), waits(&metrics.reads)));
            }
        }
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
    row("checked", format!("{} in {}", counted(summary.keys, "key"), seconds(summary.check_ms)));
    text
}

/// Formats the two metrics that show an outage.
fn waits(metrics: &Unavailability) -> String {
    [Metric::Gap, Metric::Recover].map(|metric| format!("{metric} {}", metrics.words(metric))).join(", ")
}

/// Formats the worst metrics of each fault kind, one kind per line.
#[must_use]
pub fn availability(availability: &Availability) -> Vec<String> {
    availability_by_kind(availability, &LoggedKinds::default())
}

/// Like [`availability`], with the true kinds of the faults.
#[must_use]
pub fn availability_by_kind(availability: &Availability, kinds: &LoggedKinds) -> Vec<String> {
    let mut lines = Vec::new();
    for worst in availability.worst_by_kind(kinds) {
        let metrics = Metric::ALL.map(|metric| format!("{metric} {}", worst.metrics.words(metric)));
        lines.push(format!("worst of {}: {}", worst.kind.counted(worst.faults), metrics.join(", ")));
    }
    lines
}

pub(super) fn describe_faults(run: &RunResult) -> String {
    let verified = run.verified_faults();
    let mut parts = Vec::new();
    for count in &run.summary.faults {
        let missing = match count.planned - count.verified.min(count.planned) {
            0 => String::new(),
            missing if missing == count.missed => format!(" ({missing} more skipped)"),
            missing => format!(" ({missing} more were planned)"),
        };
        let mut amounts = Vec::new();
        for own in &verified {
            if own.kind.category() == count.kind {
                amounts.push(own.kind.counted(own.verified));
            }
        }
        if amounts.is_empty() {
            for kind in LoggedKinds::read(&run.dir).counted_as(count.kind).iter() {
                amounts.push(kind.counted(0));
            }
        }
        parts.push(format!("{} verified{missing}", amounts.join(" and ")));
    }
    if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
}

/// Formats the faults of a run, one per line.
#[must_use]
pub fn faults(spans: &[FaultSpan]) -> String {
    spans.iter().zip(Band::of_spans(spans)).fold(String::new(), |mut text, (span, band)| {
        let at = seconds(span.asked_ns() / 1_000_000);
        let until = match span.undone_ns() {
            Some(ns) => format!("undone {}", seconds(ns / 1_000_000)),
            None => "not undone".to_owned(),
        };
        let _ =
            writeln!(text, "  {at:>10}  {} (verified: {}; {until}) [{}]", span.name, span.proof(), band.id());
        text
    })
}

/// Formats crashes, failed recoveries, abandoned or unverified faults, early violations and stops, one per line.
#[must_use]
pub fn incidents(events: &[Event]) -> String {
    named_incidents(events, &NodeNames::default())
}

/// Like [`incidents`], with names for the nodes.
#[must_use]
pub fn named_incidents(events: &[Event], names: &NodeNames) -> String {
    let mut text = String::new();
    for event in &named_events(names, events) {
        let (at_ns, description) = match event {
            Event::Crashed { at_ns, node, how: cause, .. } => {
                (at_ns, format!("{} exited unexpectedly: {cause}", names.label(*node)))
            }
            Event::NotVerified { at_ns, action, reason, .. } => {
                (at_ns, format!("not verified: {action}: {reason}"))
            }
            Event::NotRecovered { at_ns, reason, .. } => (at_ns, reason.replace('\n', " ")),
            Event::FaultMissed { at_ns, name, reason, .. } => (at_ns, format!("abandoned: {name}: {reason}")),
            Event::Stopped { stop } => (&stop.frozen_ns, format!("stopped at a violation: {stop}")),
            Event::ViolationSeen { at_ns, kind } => (at_ns, format!("violation seen: {kind}")),
            Event::Interrupted { at_ns } => (at_ns, "interrupted".to_owned()),
            Event::Phase { .. }
            | Event::Leader { .. }
            | Event::FaultBegan { .. }
            | Event::FaultUndone { .. }
            | Event::JudgedMeanwhile { .. }
            | Event::Recovered { .. } => continue,
        };
        let _ = writeln!(text, "  {:>10}  {description}", seconds(at_ns / 1_000_000));
    }
    text
}
