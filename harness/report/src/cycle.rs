//! Draws isolation anomalies: a column of transactions, joined by the explained edges of their cycle.

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_history::check::isolation::{Anomaly, Dependency, Participant};
use ordeal_history::formats::Origins;
use ordeal_results::verdict::full_stop;

use super::markup::{self, SENTENCE_CHARS, Text, cell};
use super::svg::{self, WIDTH};

/// A longer cycle is drawn in part.
const TRANSACTIONS_MAX: usize = 24;
const LINE_HEIGHT: f64 = 18.0;
const LINE_CHARS: usize = 110;
/// Horizontal positions: the returning edge, the boxes, the arrows between them, and the reasons.
const RETURN_X: f64 = 12.0;
const BOX_X: f64 = 48.0;
const ARROW_X: f64 = 84.0;
const REASON_X: f64 = 180.0;

/// Returns the drawing of each anomaly.
pub(super) fn sections(anomalies: &[Anomaly], origins: &Origins) -> Vec<Html> {
    let section = |anomaly: &Anomaly| {
        html! { h2 { "Counterexample: " (cell(&anomaly.kind)) } (draw_cycle(anomaly, origins)) }
    };
    anomalies.iter().map(section).collect()
}

fn draw_cycle(anomaly: &Anomaly, origins: &Origins) -> Html {
    let mut column = Column { shapes: Vec::new(), y: 2.0 };
    for (at, txn) in anomaly.transactions.iter().enumerate().take(TRANSACTIONS_MAX) {
        column.transaction(txn, &title(txn, origins), at == 0);
        match anomaly.cycle.get(at) {
            Some(edge) => column.edge(edge, at + 1 == anomaly.cycle.len()),
            None => column.y += 10.0,
        }
    }
    let sentence = full_stop(&head(&anomaly.sentence, SENTENCE_CHARS));
    let cycle = html! { g.cycle { @for shape in &column.shapes { (shape) } } };
    html! {
        (markup::note(&sentence))
        div.wide tabindex="0" { (svg::drawing(column.y + 4.0, &sentence, &cycle)) }
        (list_cycle(anomaly, origins))
        (markup::omitted(anomaly.transactions.len(), TRANSACTIONS_MAX))
    }
}

/// Returns the cycle as text that wraps, which replaces the drawing on a narrow screen.
fn list_cycle(anomaly: &Anomaly, origins: &Origins) -> Html {
    html! {
        ol.steps {
            @for (at, txn) in anomaly.transactions.iter().enumerate().take(TRANSACTIONS_MAX) {
                li {
                    p.step {
                        b { (cell(&title(txn, origins))) } br; (markup::sentence(&txn.operations.join(" ")))
                    }
                    @if let Some(edge) = anomaly.cycle.get(at) {
                        @let arrow = if at + 1 == anomaly.cycle.len() { "↺ " } else { "↓ " };
                        p { b { (arrow) (edge.kind) } " " (markup::sentence(&edge.reason)) }
                    }
                }
            }
        }
    }
}

fn title(txn: &Participant, origins: &Origins) -> String {
    Vec::from_iter(std::iter::once(txn.title()).chain(origins.describe(txn.id))).join(", ")
}

struct Column {
    shapes: Vec<Html>,
    /// The bottom of what has been drawn.
    y: f64,
}

impl Column {
    fn transaction(&mut self, txn: &Participant, title: &str, is_first: bool) {
        let lines = wrap(&txn.operations.join(" "));
        let height = (lines.len() + 1) as f64 * LINE_HEIGHT + 10.0;
        self.shapes.push(html! {
            rect.txn.shows[is_first] x=(BOX_X) y=(self.y) width=(WIDTH - BOX_X - 2.0) height=(height) rx="6" {}
        });
        self.text(BOX_X + 12.0, "name", &[head(title, LINE_CHARS)]);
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
        self.shapes.push(html! {
            g class={ "edge " (edge.kind) } {
                path d=(format!("M{ARROW_X} {top}V{}{end}", self.y)) {}
                text x=(ARROW_X + 12.0) y=(top + 10.0 + LINE_HEIGHT) { (edge.kind) }
            }
        });
    }

    fn text(&mut self, x: f64, class: &str, lines: &[String]) {
        for line in lines {
            self.y += LINE_HEIGHT;
            self.shapes.push(html! { text class=(class) x=(x) y=(self.y) { (Text(line)) } });
        }
    }
}

/// Breaks text into lines at spaces. SVG does not wrap text itself.
///
/// A long word is cut with `…`. `textwrap` would split it over lines, where a secret in it is not found and masked.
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
