//! The diagnosis of a failure, as one screen of text and as the first section of the page.

use std::fmt::Write;

use ordeal_history::display::{moment, printable, shell_word};

use super::escape::head;
use super::markup::{cell, sentence};
use crate::artifacts::{Diagnosis, LogLine, RareLine, RunDir};

/// The characters of a log line that are shown.
const MESSAGE_CHARS: usize = 120;
/// Texts that end the time, thread and logger at the start of a log line.
const PREFIX_ENDS: [&str; 3] = [" - ", "\"msg\":", " msg="];
const FINAL_READS_MAX: usize = 3;

/// Returns labels and values that are safe for a terminal. An empty label continues the row above.
#[must_use]
pub fn rows(diagnosis: &Diagnosis, run: Option<&RunDir>) -> Vec<(String, String)> {
    let mut rows = data_rows(diagnosis);
    let mut add = |label: &str, lines: Vec<String>| {
        let labels = std::iter::once(label).chain(std::iter::repeat(""));
        rows.extend(labels.map(str::to_owned).zip(lines));
    };
    let incidents = diagnosis.incidents.iter().map(|incident| shortened(&incident.line()));
    add("at the time", incidents.chain(omitted(diagnosis)).collect());
    let stalls = diagnosis.stalls.iter().map(|it| printable(&format!("{} {}", moment(it.at_ns), it.text())));
    add("stalled", stalls.collect());
    add("rare in logs", diagnosis.rare_lines.iter().map(|rare| shortened(&rare.line)).collect());
    add(
        "logs",
        Vec::from_iter(run.map(|run| logs_command(diagnosis, run, &run.path().display().to_string()))),
    );
    rows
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

/// Returns a log line without the prefix of its logger, if it is long.
#[must_use]
pub fn shortened(line: &LogLine) -> String {
    LogLine { text: message(line), ..line.clone() }.to_string()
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

/// Writes three columns, whose entries lead to their place in the log pane.
pub(super) fn section(page: &mut String, diagnosis: &Diagnosis) {
    let at = |at_ns: u64| format!("data-log-at=\"{}\"", at_ns / 1_000);
    let item = |target: &str, label: &str, text: &str| {
        format!(
            "<li><a href=\"#log-pane\" {target}><b>{}</b> {}</a></li>",
            cell(label),
            sentence(&printable(text))
        )
    };
    let data = diagnosis.observations.iter().map(|it| item(&at(it.at_ns), &it.role, &it.text));
    let counts = data_rows(diagnosis).into_iter().filter(|(label, _)| label == "anomalies");
    let counts = counts.map(|(label, text)| format!("<li class=\"dim\">{label}: {}</li>", sentence(&text)));
    let incidents = diagnosis.incidents.iter().map(|it| item(&at(it.at_ns), &moment(it.at_ns), &it.text));
    let incidents = incidents.chain(omitted(diagnosis).map(|text| format!("<li class=\"dim\">{text}</li>")));
    let stalls = diagnosis
        .stalls
        .iter()
        .map(|it| item(&at(it.at_ns), &moment(it.at_ns), &format!("stalled {}", it.text())));
    let rare = diagnosis.rare_lines.iter().enumerate().map(|(index, RareLine { line, .. })| {
        let (time, node) =
            (line.at_ns.map(moment).unwrap_or_default(), line.node.as_deref().unwrap_or_default());
        item(&format!("data-log-rare=\"{index}\""), format!("{time} {node}").trim(), &message(line))
    });
    let has_times = diagnosis.rare_lines.iter().all(|rare| rare.line.at_ns.is_some());
    let columns = [
        (
            diagnosis.effect.map_or("The data".to_owned(), |it| format!("The data: {it}")),
            String::from_iter(data.chain(counts)),
        ),
        (format!("Until {}", moment(diagnosis.until_ns)), incidents.chain(stalls).collect()),
        (
            format!(
                "Rare log lines{}",
                if has_times { " of that time" } else { " (no times were recorded)" }
            ),
            rare.collect(),
        ),
    ];
    page.push_str("<section id=\"diagnosis\">");
    for (at, (title, items)) in columns.iter().enumerate() {
        let summary =
            effect(diagnosis).filter(|_| at == 0).map(|_| sentence(&printable(&diagnosis.sentence)));
        if !items.is_empty() || summary.is_some() {
            let summary = summary.map(|text| format!("<p>{text}</p>")).unwrap_or_default();
            let _ = write!(page, "<div><h2>{title}</h2>{summary}<ul>{items}</ul></div>");
        }
    }
    page.push_str("</section>\n");
}

fn effect(diagnosis: &Diagnosis) -> Option<String> {
    let parts = diagnosis.effect.map(|it| it.to_string()).into_iter().chain([diagnosis.sentence.clone()]);
    Some(Vec::from_iter(parts.filter(|part| !part.is_empty())).join(": ")).filter(|text| !text.is_empty())
}

fn omitted(diagnosis: &Diagnosis) -> Option<String> {
    (diagnosis.incidents_omitted > 0)
        .then(|| format!("and {} less important events", diagnosis.incidents_omitted))
}

fn message(line: &LogLine) -> String {
    let is_long = line.node.is_some() && line.text.chars().count() > MESSAGE_CHARS;
    let rest = PREFIX_ENDS.iter().find_map(|end| line.text.split_once(end)).filter(|_| is_long);
    head(&rest.map_or_else(|| line.text.clone(), |(_, rest)| format!("… {rest}")), MESSAGE_CHARS)
}
