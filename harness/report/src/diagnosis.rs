//! The diagnosis of a failure, as one screen of text. `cause` has it for the page.

use ordeal_base::text::head;
use ordeal_history::display::{moment, printable, shell_word};
use ordeal_results::artifacts::{Diagnosis, Effect, Incident, LogLine, RareLine, RunCounts, RunDir};
use ordeal_results::diagnosis::log_templates;

use super::unsynced;

/// The characters of a log line that are shown.
const MESSAGE_CHARS: usize = 120;
/// A longer word is probably a dump of an object. In a line that does not fit, it is cut to leave room for the message.
const WORD_CHARS_MAX: usize = 60;
const CUT_WORD_CHARS: usize = 10;
/// The characters of a fault's name, a key or a value that are shown beside a log line.
const NAME_CHARS: usize = 24;
/// The log lines of the default summary.
const LEADS_MAX: usize = 2;
/// The room in a row of that summary. It would cut at a space, and so drop a long first word.
const LEAD_CHARS: usize = 85;
const FINAL_READS_MAX: usize = 3;

/// Rows under one label. Their values are safe for a terminal.
pub(super) struct Group {
    pub label: String,
    pub values: Vec<String>,
    pub urgency: Urgency,
}

/// How much a reader needs the first row of a group. Each further row of the group is one step less urgent.
#[derive(Clone, Copy)]
pub(super) enum Urgency {
    High,
    Medium,
    Low,
}

impl Group {
    pub(super) fn new(label: &str, urgency: Urgency, values: impl IntoIterator<Item = String>) -> Group {
        Group { label: label.to_owned(), values: values.into_iter().collect(), urgency }
    }
}

/// Returns labels and values that are safe for a terminal. An empty label continues the row above.
#[must_use]
pub fn rows(diagnosis: &Diagnosis, run: Option<&RunDir>) -> Vec<(String, String)> {
    let mut rows = Vec::new();
    for Group { label, values, .. } in groups(diagnosis) {
        let labels = std::iter::once(label).chain(std::iter::repeat(String::new()));
        rows.extend(labels.zip(values));
    }
    if let Some(run) = run {
        rows.push(("logs".to_owned(), logs_command(diagnosis, run, &run.path().display().to_string())));
    }
    rows
}

/// Returns the rows on the data, the suspect faults, the other events and the logs.
pub(super) fn groups(diagnosis: &Diagnosis) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for (label, value) in data_rows(diagnosis) {
        // A further final read says the same as the first, unless the replicas disagree.
        let is_repetition = groups.last().is_some_and(|last| last.label == label)
            && diagnosis.effect != Some(Effect::Divergent);
        groups.push(Group::new(&label, if is_repetition { Urgency::Low } else { Urgency::High }, [value]));
    }
    let (suspects, others): (Vec<&Incident>, Vec<&Incident>) =
        diagnosis.incidents.iter().partition(|incident| diagnosis.is_suspect(incident));
    let label = if diagnosis.suspects_ns.len() > 1 { "suspects" } else { "suspect" };
    groups.push(Group::new(
        label,
        Urgency::High,
        suspects.iter().map(|incident| shortened(&incident.line())),
    ));
    groups.push(Group::new(unsynced::LABEL, Urgency::High, unsynced::timed_lines(diagnosis)));
    let others = others.iter().map(|incident| shortened(&incident.line()));
    groups.push(Group::new("at the time", Urgency::Medium, others.chain(omitted(diagnosis))));
    let stalls = diagnosis.stalls.iter().map(|it| printable(&format!("{} {}", moment(it.at_ns), it.text())));
    groups.push(Group::new("stalled", Urgency::High, stalls));
    groups.push(Group::new("in the logs", Urgency::High, log_rows(diagnosis)));
    groups
}

/// Returns the log lines, the most telling first, each with the reasons for its choice.
#[must_use]
pub fn log_rows(diagnosis: &Diagnosis) -> Vec<String> {
    diagnosis
        .rare_lines
        .iter()
        .map(|clue| format!("{}  ({})", shortened(&clue.line), reasons(clue)))
        .collect()
}

/// Returns the rows on the data: the effect, the operations that show it, and the number of anomalies.
pub fn data_rows(diagnosis: &Diagnosis) -> Vec<(String, String)> {
    let mut rows = Vec::from_iter(effect(diagnosis).map(|text| ("data".to_owned(), text)));
    let mut finals = 0..FINAL_READS_MAX;
    let shown = diagnosis.observations.iter().filter(|it| it.role != "final read" || finals.next().is_some());
    rows.extend(shown.map(|it| (it.role.clone(), it.text.clone())));
    if diagnosis.counts.values().sum::<usize>() > 1 {
        let counts = diagnosis.counts.iter().map(|(kind, count)| format!("{kind} ({count})"));
        rows.push(("anomalies".to_owned(), Vec::from_iter(counts).join(", ")));
    }
    rows.into_iter().map(|(label, value)| (label, printable(&value))).collect()
}

/// Returns the rows that lead to the cause, for the default summary: the suspect faults unless the headline names
/// them, what a power loss undid, and the best log lines.
pub(super) fn lead_rows(diagnosis: &Diagnosis, is_cut: bool) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    // Only the headline of an anomaly ends with its faults.
    if is_cut || diagnosis.counts.is_empty() {
        let suspects = diagnosis.incidents.iter().filter(|incident| diagnosis.is_suspect(incident));
        let list =
            Vec::from_iter(suspects.map(|it| format!("{} at {}", it.text, moment(it.at_ns)))).join(", ");
        match diagnosis.suspects_ns.len() {
            0 => {}
            1 => rows.push(("suspect", printable(&list))),
            _ if list.chars().count() <= LEAD_CHARS => rows.push(("suspects", printable(&list))),
            count => rows.push(("suspects", format!("any of {count} faults; `ordeal show -v` lists them"))),
        }
    }
    if let Some(line) = unsynced::first_line(diagnosis, LEAD_CHARS) {
        rows.push((unsynced::LABEL, line));
    }
    for (rank, clue) in diagnosis.rare_lines.iter().take(LEADS_MAX).enumerate() {
        // Any restart logs new lines, so being new earns only the first place.
        if rank == 0 || is_telling(clue) {
            rows.push(("log", lead(clue)));
        }
    }
    rows
}

/// Returns the command that prints the logs of the window.
pub(super) fn logs_command(diagnosis: &Diagnosis, run: &RunDir, name: &str) -> String {
    let command = format!("ordeal logs {}", shell_word(name));
    if !run.has_log_times() {
        return command;
    }
    let middle_ms = diagnosis.from_ns.midpoint(diagnosis.until_ns) / 1_000_000;
    let window_s = diagnosis.until_ns.saturating_sub(diagnosis.from_ns) / 1_000_000_000 + 2;
    format!("{command} --around {}.{:03}s --window {window_s}s", middle_ms / 1_000, middle_ms % 1_000)
}

pub(super) fn effect(diagnosis: &Diagnosis) -> Option<String> {
    let parts = diagnosis.effect.map(|it| it.to_string()).into_iter().chain([diagnosis.sentence.clone()]);
    Some(Vec::from_iter(parts.filter(|part| !part.is_empty())).join(": ")).filter(|text| !text.is_empty())
}

pub(super) fn omitted(diagnosis: &Diagnosis) -> Option<String> {
    (diagnosis.incidents_omitted > 0)
        .then(|| format!("and {} less important events", diagnosis.incidents_omitted))
}

/// Returns a line of a node or of the harness, with its time.
fn shortened(line: &LogLine) -> String {
    LogLine { text: message(line), ..line.clone() }.to_string()
}

pub(super) fn message(line: &LogLine) -> String {
    let text = if line.node.is_some() { log_templates::message(&line.text) } else { &line.text };
    head(&cut_long_words(&text.replace('\t', " ")), MESSAGE_CHARS)
}

/// Shortens the words that would push the rest of a line out of view.
fn cut_long_words(text: &str) -> String {
    if text.chars().count() <= MESSAGE_CHARS {
        return text.to_owned();
    }
    let mut words = Vec::new();
    let mut remaining = text.split(' ').peekable();
    while let Some(word) = remaining.next() {
        if word.chars().count() > WORD_CHARS_MAX && remaining.peek().is_some() {
            words.push(head(word, CUT_WORD_CHARS));
        } else {
            words.push(word.to_owned());
        }
    }
    words.join(" ")
}

/// Returns whether more speaks for a log line than that it is new.
fn is_telling(clue: &RareLine) -> bool {
    let is_lacking = clue.runs.is_some_and(|runs| runs.passing_with <= runs.passing / 2);
    let is_repeated = clue.repeats.is_some() || clue.on_peers.is_some();
    is_lacking || is_repeated || clue.mentions.is_some() || log_templates::is_grave(&clue.line.text)
}

/// Returns a log line for the default summary. Its message matters more than the reasons for its choice.
fn lead(clue: &RareLine) -> String {
    let node = clue.line.node.as_deref().unwrap_or_default();
    let text = |reasons: String| printable(&format!("{node} ({reasons}): {}", message(&clue.line)));
    // The line itself shows what it names.
    let full = text(reasons(&RareLine { mentions: None, ..clue.clone() }));
    let is_cut = full.chars().count() > LEAD_CHARS && clue.repeats.is_none();
    head(&if is_cut { text(format!("{}×", clue.count)) } else { full }, LEAD_CHARS)
}

/// Says how often the kind of a log line occurs, and why it was chosen.
pub(super) fn reasons(clue: &RareLine) -> String {
    if let Some(repeats) = clue.repeats {
        return format!("{repeats}× before any fault, another node 1×");
    }
    let mut reasons = vec![format!("{}×", clue.count)];
    if let Some(count) = clue.on_peers {
        reasons.push(if count == 0 {
            "not for its peers".to_owned()
        } else {
            format!("at most {count}× for a peer")
        });
    }
    reasons.extend(clue.mentions.as_ref().map(|term| format!("names {}", head(term, NAME_CHARS))));
    reasons.extend(clue.first_after.as_ref().map(|fault| format!("first after {}", head(fault, NAME_CHARS))));
    if let Some(RunCounts { failing, failing_with, passing, passing_with }) = clue.runs {
        reasons.push(format!(
            "in {failing_with} of {failing} failing and {passing_with} of {passing} passing runs"
        ));
    }
    printable(&reasons.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_of_an_object_does_not_hide_the_message_after_it() {
        let dump = format!("Cursor@2ca46720:{}", "size=81,".repeat(40));
        let cut = cut_long_words(&format!("{dump} - got a duplicate"));
        assert!(cut.starts_with("Cursor@") && cut.ends_with("… - got a duplicate"), "{cut}");
        assert!(cut.chars().count() < 40, "{cut}");
        for whole in [format!("got {dump}"), format!("{} is missing", "/data".repeat(15))] {
            assert_eq!(cut_long_words(&whole), whole);
        }
    }
}
