//! A counterexample as a table, and as a static drawing for readers without JavaScript.

use std::collections::HashSet;

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_history::check::{Analysis, isolation};
use ordeal_history::display::{Excerpts, Notation};
use ordeal_history::{ClientId, History};
use ordeal_results::artifacts::AnomalyRecord;
use ordeal_results::verdict::{Failing, full_stop};
use serde::Serialize;

use super::entry::{Entry, class};
use super::markup::{self, SENTENCE_CHARS, Text, cell};
use super::svg::{self, Axis, BandRows, WIDTH, rounded};
use super::table::{Context, is_logical};

/// A long counterexample is shown by its culprit and its last operations, the same that the timeline pins.
const ROWS_MAX: usize = 12;
const COLUMNS: [&str; 6] = ["operation", "client", "invoked", "completed", "call and result", "node"];
const REASONS_MAX: usize = 60;
const ROW_HEIGHT: f64 = 40.0;
const TABLE_CHARS: usize = 160;
const LABEL_CHARS: usize = 72;

/// The single source of the table, the drawings and the timeline's highlights.
#[derive(Serialize)]
pub(super) struct Counterexample {
    title: String,
    sentence: String,
    /// Operation ids, the culprit first.
    pub operations: Vec<u64>,
    /// The operations whose completion the proof does not rely on.
    open: Vec<u64>,
    reasons: Vec<String>,
}

/// Returns the table and the reasons of each counterexample.
pub(super) fn sections(all: &[Counterexample], entries: &[&dyn Entry], context: &Context) -> Vec<Html> {
    let is_logical = is_logical(entries);
    // One pass over a long history serves all of them.
    let ids: HashSet<u64> = all.iter().flat_map(|each| &each.operations).copied().collect();
    let cited = Vec::from_iter(entries.iter().copied().filter(|op| ids.contains(&op.facts().id)));
    all.iter().enumerate().map(|(at, each)| each.section(&cited, context, is_logical, at == 0)).collect()
}

impl Counterexample {
    pub(crate) fn of_failing(failing: &Failing, history: &History) -> Self {
        let others = failing.core.iter().filter(|id| !failing.operations.contains(id));
        let operations = failing.operations.iter().chain(others).copied().collect();
        let title = format!("{}, key {}", failing.kind, failing.key);
        let open = failing.open.clone();
        Self { open, ..Self::new(&title, &failing.sentence, operations, &failing.reasons(history)) }
    }

    pub(crate) fn of_anomaly(anomaly: &isolation::Anomaly) -> Self {
        let reasons: Vec<String> = anomaly.cycle.iter().map(ToString::to_string).collect();
        let ids = anomaly.transactions.iter().map(|txn| txn.id).collect();
        Self::new(&anomaly.kind, &anomaly.sentence, ids, &reasons)
    }

    pub(crate) fn of_record(record: &AnomalyRecord) -> Self {
        Self::new(&record.kind, &record.sentence, record.operations.clone(), &[])
    }

    pub(crate) fn of_analysis(analysis: &Analysis) -> Option<Self> {
        let title = format!("operation #{}", analysis.counterexample.first()?);
        let Analysis { sentence, counterexample, explanation, open, .. } = analysis;
        Some(Self { open: open.clone(), ..Self::new(&title, sentence, counterexample.clone(), explanation) })
    }

    /// Only the counterexample of the headline is also drawn.
    fn section(&self, entries: &[&dyn Entry], context: &Context, is_logical: bool, is_first: bool) -> Html {
        let ids: HashSet<u64> = self.operations.iter().copied().collect();
        let mut rows: Vec<&dyn Entry> =
            entries.iter().copied().filter(|op| ids.contains(&op.facts().id)).collect();
        rows.sort_by_key(|op| op.facts().invoked_ns);
        let last = rows.split_off(rows.len().saturating_sub(ROWS_MAX));
        rows.retain(|op| self.operations.first() == Some(&op.facts().id));
        rows.extend(last);
        let excerpts = self.excerpts(&rows, TABLE_CHARS);
        html! {
            h2 { "Counterexample: " (cell(&self.title)) }
            @if is_first {
                noscript { (self.draw(&rows, context)) }
            } @else {
                (markup::note(&self.sentence))
            }
            table {
                thead { tr { @for name in COLUMNS { th { (name) } } } }
                tbody { @for &op in &rows { (self.row(op, &excerpts, context, is_logical)) } }
            }
            (markup::omitted(ids.len(), rows.len()))
            (markup::items(&self.reasons, self.reasons.len()))
        }
    }

    fn new(title: &str, sentence: &str, operations: Vec<u64>, reasons: &[String]) -> Self {
        let bounded = |text: &str| full_stop(&head(text, SENTENCE_CHARS));
        let reasons = reasons.iter().take(REASONS_MAX).map(|reason| bounded(reason)).collect();
        Self {
            title: head(title, TABLE_CHARS),
            sentence: bounded(sentence),
            operations,
            open: Vec::new(),
            reasons,
        }
    }

    /// Returns the CSS class and the marker that set the culprit apart.
    fn marks(&self, id: u64) -> (&'static str, &'static str) {
        if self.operations.first() == Some(&id) { ("shows", "▶ ") } else { ("", "") }
    }

    /// Shortens the values of its `rows` around the elements that the explanation turns on.
    pub fn excerpts<'a>(&self, rows: &[&'a dyn Entry], chars_max: usize) -> Excerpts<'a> {
        let explanation = format!("{} {}", self.sentence, self.reasons.join(" "));
        Excerpts::new(rows.iter().flat_map(|&op| op.values()), &explanation, chars_max)
    }

    fn row(&self, op: &dyn Entry, excerpts: &Excerpts<'_>, context: &Context, is_logical: bool) -> Html {
        let facts = op.facts();
        let time = |ns: u64| match is_logical {
            _ if context.notation.follows_file() => context.notation.moment(ns),
            true => ns.to_string(),
            false => format!("{}.{:06} s", ns / 1_000_000_000, ns / 1_000 % 1_000_000),
        };
        let (class, marker) = self.marks(facts.id);
        html! {
            tr class=(class) {
                td {
                    (marker) "#" (facts.id)
                    @if let Some(origin) = context.origins.describe(facts.id) { " " span.dim { (Text(origin)) } }
                }
                td { (Text(context.notation.client_label(ClientId(facts.client)))) }
                td { (time(facts.invoked_ns)) }
                td { (facts.returned_ns.map_or("never".to_owned(), time)) }
                td.what {
                    (markup::sentence(&op.text(excerpts)))
                    @if self.open.contains(&facts.id) { " (whether or not it took effect)" }
                }
                td { (cell(&context.names.label_of(facts.node.unwrap_or_default()))) }
            }
        }
    }

    fn draw(&self, rows: &[&dyn Entry], context: &Context) -> Html {
        let excerpts = self.excerpts(rows, LABEL_CHARS / 3);
        let axis = Axis::around(rows);
        let bands = BandRows::new(axis, &context.bands);
        let bottom = bands.height() + rows.len() as f64 * ROW_HEIGHT;
        let content = html! {
            (bands.draw(bottom))
            (axis.draw(bands.height(), bottom, &context.notation))
            @for (row, &op) in rows.iter().enumerate() {
                (self.draw_operation(op, &excerpts, axis, bands.height() + row as f64 * ROW_HEIGHT, &context.notation))
            }
        };
        svg::drawing(bottom + 20.0, "the operations of the counterexample over time", &content)
    }

    fn draw_operation(
        &self,
        op: &dyn Entry,
        excerpts: &Excerpts<'_>,
        axis: Axis,
        top: f64,
        notation: &Notation,
    ) -> Html {
        let facts = op.facts();
        let left = axis.x(facts.invoked_ns);
        let right = axis.x(facts.end_ns());
        let width = (right - left).max(2.0);
        let (x, anchor) = if left > WIDTH / 2.0 { (right, "end") } else { (left, "start") };
        let (emphasis, marker) = self.marks(facts.id);
        html! {
            g class={ "op " (emphasis) } transform={ "translate(0 " (top) ")" } {
                text.lane y="30" { (Text(notation.client_label(ClientId(facts.client)))) }
                rect class=(class(facts.status)) x=(rounded(left)) y="19" width=(rounded(width)) height="14" {}
                text x=(rounded(x)) y="14" text-anchor=(anchor) {
                    (marker) "#" (facts.id) " " (Text(head(&op.text(excerpts), LABEL_CHARS)))
                }
            }
        }
    }
}
