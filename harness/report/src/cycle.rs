//! Draws isolation anomalies: a column of transactions, joined by the explained edges of their cycle.

use std::fmt::Write;

use ordeal_base::text::head;
use ordeal_history::check::isolation::{Anomaly, Dependency, Participant};
use ordeal_history::formats::Origins;
use ordeal_output::escape::Escaped;
use ordeal_results::verdict::full_stop;

use super::markup::{self, SENTENCE_CHARS, cell};
use super::svg::{WIDTH, open};

/// A longer cycle is drawn in part.
const TRANSACTIONS_MAX: usize = 24;
const LINE_HEIGHT: f64 = 18.0;
const LINE_CHARS: usize = 110;
/// Horizontal positions: the returning edge, the boxes, the arrows between them, and the reasons.
const RETURN_X: f64 = 12.0;
const BOX_X: f64 = 48.0;
const ARROW_X: f64 = 84.0;
const REASON_X: f64 = 180.0;

/// Writes the anomaly that the headline names.
pub(super) fn section(page: &mut String, anomaly: &Anomaly, origins: &Origins) {
    let _ = writeln!(page, "<section id=\"proof\"><h2>Counterexample: {}</h2>", cell(&anomaly.kind));
    draw_cycle(page, anomaly, origins);
    page.push_str("</section>\n");
}

/// Writes further anomalies, each folded.
pub(super) fn others(page: &mut String, anomalies: &[Anomaly], origins: &Origins) {
    if !anomalies.is_empty() {
        page.push_str("<h2>More anomalies</h2>\n");
    }
    for examples in anomalies.chunk_by(|one, other| one.kind == other.kind) {
        let _ = writeln!(page, "<details><summary>{}</summary>", cell(&examples[0].kind));
        examples.iter().for_each(|anomaly| draw_cycle(page, anomaly, origins));
        page.push_str("</details>\n");
    }
}

fn draw_cycle(page: &mut String, anomaly: &Anomaly, origins: &Origins) {
    let mut column = Column { svg: String::new(), y: 2.0 };
    for (at, txn) in anomaly.transactions.iter().enumerate().take(TRANSACTIONS_MAX) {
        column.transaction(txn, origins.describe(txn.id), at == 0);
        match anomaly.cycle.get(at) {
            Some(edge) => column.edge(edge, at + 1 == anomaly.cycle.len()),
            None => column.y += 10.0,
        }
    }
    let sentence = full_stop(&head(&anomaly.sentence, SENTENCE_CHARS));
    markup::note(page, &sentence);
    let _ = writeln!(
        page,
        "<div class=\"wide\" tabindex=\"0\">{}<g class=\"cycle\">{}</g></svg></div>",
        open(column.y + 4.0, &sentence),
        column.svg
    );
    markup::omitted(page, anomaly.transactions.len(), TRANSACTIONS_MAX);
}

struct Column {
    svg: String,
    /// The bottom of what has been drawn.
    y: f64,
}

impl Column {
    fn transaction(&mut self, txn: &Participant, origin: Option<String>, is_first: bool) {
        let lines = wrap(&txn.operations.join(" "));
        let _ = write!(
            self.svg,
            "<rect class=\"txn{}\" x=\"{BOX_X}\" y=\"{}\" width=\"{}\" height=\"{}\" rx=\"6\"/>",
            if is_first { " shows" } else { "" },
            self.y,
            WIDTH - BOX_X - 2.0,
            (lines.len() + 1) as f64 * LINE_HEIGHT + 10.0,
        );
        let title = Vec::from_iter(std::iter::once(txn.title()).chain(origin)).join(", ");
        self.text(BOX_X + 12.0, "name", &[head(&title, LINE_CHARS)]);
        self.text(BOX_X + 12.0, "", &lines);
        self.y += 10.0;
    }

    fn edge(&mut self, edge: &Dependency, closes_cycle: bool) {
        let top = self.y;
        self.y += 10.0;
        self.text(REASON_X, "", &wrap(&edge.reason));
        self.y += 20.0;
        let end = match closes_cycle {
            true => format!("H{RETURN_X}V24H{BOX_X}m-9 -5l9 5l-9 5"),
            false => "m-5 -9l5 9l5 -9".to_owned(),
        };
        let _ = write!(
            self.svg,
            "<g class=\"edge {kind}\"><path d=\"M{ARROW_X} {top}V{}{end}\"/><text x=\"{}\" y=\"{}\">{kind}</text></g>",
            self.y,
            ARROW_X + 12.0,
            top + 10.0 + LINE_HEIGHT,
            kind = edge.kind,
        );
    }

    fn text(&mut self, x: f64, class: &str, lines: &[String]) {
        for line in lines {
            self.y += LINE_HEIGHT;
            let _ = write!(
                self.svg,
                "<text class=\"{class}\" x=\"{x}\" y=\"{}\">{}</text>",
                self.y,
                Escaped(line)
            );
        }
    }
}

/// Breaks text into lines at spaces. SVG does not wrap text itself.
fn wrap(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in head(text, SENTENCE_CHARS).split_inclusive(' ') {
        match lines.last_mut().filter(|line| line.chars().count() + word.chars().count() <= LINE_CHARS) {
            Some(line) => line.push_str(word),
            None => lines.push(head(word, LINE_CHARS)),
        }
    }
    lines
}
