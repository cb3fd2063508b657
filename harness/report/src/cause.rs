//! The Cause pane: the diagnosis of a failure as three columns of entries. Each anomaly has its own, and `script/proof.js`
//! shows that of the current one.
//!
//! Each entry stands for one line of the log pane, and may name an operation and a node. `script/links.js` makes it a
//! link to the view that shows those.

use maud::{Html, html};
use ordeal_history::display::{counted, moment, printable};
use ordeal_results::artifacts::{Diagnosis, Effect, LogLine, Observation, RareLine};

use super::diagnosis::{data_rows, effect, message, omitted, reasons};
use super::markup::{self, Text, cell, sentence};
use super::unsynced;

/// The entries of a diagnosis.
pub(super) struct CausePane<'a> {
    pub diagnosis: &'a Diagnosis,
    /// Column after column. The position of an entry is its number in the page.
    pub entries: Vec<CauseEntry>,
}

pub(super) struct CauseEntry {
    column: Column,
    label: String,
    text: String,
    pub operation: Option<u64>,
    /// The node that it is about. That of an operation is in the history.
    node: Option<String>,
    /// The line that it leads to.
    pub line: LogLine,
    /// Whether the logs of the run have that line. If not, the log pane adds it for the first cause.
    pub is_logged: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Data,
    /// The final reads that only repeat the first. They are folded away below the data.
    RepeatedReads,
    Events,
    Logs,
}

/// Returns the first cause, and the others as templates that can take its place.
pub(super) fn section(causes: &[CausePane<'_>]) -> Html {
    html! {
        @if let [first, further @ ..] = causes {
            section #diagnosis { (first.columns()) }
            @for cause in further { template.cause { (cause.columns()) } }
        }
    }
}

impl<'a> CausePane<'a> {
    /// `logged_nodes` has the names of the nodes that have a log.
    pub fn new(diagnosis: &'a Diagnosis, logged_nodes: &[String]) -> Self {
        let mut entries = Vec::new();
        let mut has_final_read = false;
        for observation in &diagnosis.observations {
            let is_final = observation.role == "final read";
            let is_repeated = is_final && has_final_read && diagnosis.effect != Some(Effect::Divergent);
            let column = if is_repeated { Column::RepeatedReads } else { Column::Data };
            entries.push(CauseEntry::of_observation(observation, column));
            has_final_read |= is_final;
        }
        for incident in &diagnosis.incidents {
            let mark = if diagnosis.is_suspect(incident) { " (suspect)" } else { "" };
            let entry = CauseEntry::of_event(incident.at_ns, None, format!("{}{mark}", incident.text));
            entries.push(CauseEntry { line: incident.line(), is_logged: true, ..entry });
        }
        for loss in &diagnosis.unsynced {
            for line in unsynced::lines(loss) {
                let text = format!("{}: {line}", unsynced::LABEL);
                entries.push(CauseEntry::of_event(loss.at_ns, Some(&loss.node), text));
            }
        }
        for stall in &diagnosis.stalls {
            let text = format!("stalled {}", stall.text());
            entries.push(CauseEntry::of_event(stall.at_ns, Some(&stall.node), text));
        }
        for clue in &diagnosis.rare_lines {
            entries.push(CauseEntry::of_clue(clue, logged_nodes));
        }
        CausePane { diagnosis, entries }
    }

    fn columns(&self) -> Html {
        let diagnosis = self.diagnosis;
        let data_title = diagnosis.effect.map_or("The data".to_owned(), |it| format!("The data: {it}"));
        let summary = html! {
            @if effect(diagnosis).is_some() { p { (sentence(&printable(&diagnosis.sentence))) } }
        };
        let events = html! {
            (self.items(Column::Events))
            @if let Some(text) = omitted(diagnosis) { li.dim { (text) } }
        };
        let has_times = diagnosis.rare_lines.iter().all(|rare| rare.line.at_ns.is_some());
        let logs_title = if has_times { "In the logs" } else { "In the logs (no times were recorded)" };
        let columns = [
            ("data", data_title, summary, self.data_items()),
            ("events", format!("Until {}", moment(diagnosis.until_ns)), Html::default(), events),
            ("clues", logs_title.to_owned(), Html::default(), self.items(Column::Logs)),
        ];
        html! {
            @for (class, title, summary, items) in columns {
                @if !markup::is_empty(&summary) || !markup::is_empty(&items) {
                    div class=(class) { h2 { (title) } (summary) ul { (items) } }
                }
            }
        }
    }

    fn data_items(&self) -> Html {
        let repeated = self.entries.iter().filter(|entry| entry.column == Column::RepeatedReads).count();
        html! {
            (self.items(Column::Data))
            @if repeated > 0 {
                li {
                    details {
                        summary { (counted(repeated, "more final read")) }
                        ul { (self.items(Column::RepeatedReads)) }
                    }
                }
            }
            @for (label, text) in data_rows(self.diagnosis) {
                @if label == "anomalies" { li.dim { (label) ": " (sentence(&text)) } }
            }
        }
    }

    fn items(&self, column: Column) -> Html {
        html! {
            @for (number, entry) in self.entries.iter().enumerate() {
                @if entry.column == column { li { (entry.link(number)) } }
            }
        }
    }
}

impl CauseEntry {
    fn of_observation(observation: &Observation, column: Column) -> Self {
        let Observation { role, operation, at_ns, text } = observation;
        CauseEntry {
            column,
            label: role.clone(),
            text: text.clone(),
            operation: Some(*operation),
            node: None,
            line: LogLine::new(*at_ns, format!("{role}: {text}")),
            is_logged: false,
        }
    }

    fn of_event(at_ns: u64, node: Option<&str>, text: String) -> Self {
        CauseEntry {
            column: Column::Events,
            label: moment(at_ns),
            line: LogLine::new(at_ns, text.clone()),
            text,
            operation: None,
            node: node.map(str::to_owned),
            is_logged: false,
        }
    }

    fn of_clue(clue: &RareLine, logged_nodes: &[String]) -> Self {
        let node = clue.line.node.as_deref().unwrap_or_default();
        let time = clue.line.at_ns.map(moment).unwrap_or_default();
        // The restart of an audit has a log of its own, which the pane does not show.
        let is_logged = logged_nodes.iter().any(|logged| logged == node);
        let mut line = clue.line.clone();
        if !is_logged {
            line = LogLine::new(line.at_ns.unwrap_or(0), format!("{node}: {}", line.text));
        }
        CauseEntry {
            column: Column::Logs,
            label: format!("{time} {node}").trim().to_owned(),
            text: format!("{} ({})", message(&clue.line), reasons(clue)),
            operation: None,
            node: Some(node.to_owned()),
            line,
            is_logged,
        }
    }

    fn link(&self, number: usize) -> Html {
        html! {
            a href="#log-pane" data-entry=(number) data-at=[self.line.at_ns] data-op=[self.operation]
                data-node=[self.node.as_ref().map(Text)] {
                b { (cell(&self.label)) } " " (sentence(&printable(&self.text)))
            }
        }
    }
}
