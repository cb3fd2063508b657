//! A counterexample as a table, and as a static drawing for readers without JavaScript.

use std::collections::HashSet;
use std::fmt::Write;

use ordeal_base::text::head;
use ordeal_history::History;
use ordeal_history::check::{Analysis, isolation};
use ordeal_history::display::Excerpts;
use ordeal_output::escape::Escaped;
use ordeal_results::artifacts::AnomalyRecord;
use ordeal_results::verdict::{Failing, full_stop};
use serde::Serialize;

use super::bands::Band;
use super::entry::{Entry, class};
use super::markup::{self, SENTENCE_CHARS, cell};
use super::svg::{Axis, BandRows, WIDTH, open};
use super::table::{Context, is_logical};

/// A long counterexample is shown by its culprit and its last operations, the same that the timeline pins.
const ROWS_MAX: usize = 12;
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

impl Counterexample {
    pub fn of_failing(failing: &Failing, history: &History) -> Self {
        let others = failing.core.iter().filter(|id| !failing.operations.contains(id));
        let operations = failing.operations.iter().chain(others).copied().collect();
        let title = format!("{}, key {}", failing.kind, failing.key);
        let open = failing.open.clone();
        Self { open, ..Self::new(&title, &failing.sentence, operations, &failing.reasons(history)) }
    }

    pub fn of_anomaly(anomaly: &isolation::Anomaly) -> Self {
        let reasons: Vec<String> = anomaly.cycle.iter().map(ToString::to_string).collect();
        let ids = anomaly.transactions.iter().map(|txn| txn.id).collect();
        Self::new(&anomaly.kind, &anomaly.sentence, ids, &reasons)
    }

    pub fn of_record(record: &AnomalyRecord) -> Self {
        Self::new(&record.kind, &record.sentence, record.operations.clone(), &[])
    }

    pub fn of_analysis(analysis: &Analysis) -> Option<Self> {
        let title = format!("operation #{}", analysis.counterexample.first()?);
        let Analysis { sentence, counterexample, explanation, open, .. } = analysis;
        Some(Self { open: open.clone(), ..Self::new(&title, sentence, counterexample.clone(), explanation) })
    }

    pub fn section(&self, page: &mut String, entries: &[&dyn Entry], context: &Context) {
        let ids: HashSet<u64> = self.operations.iter().copied().collect();
        let mut rows: Vec<&dyn Entry> =
            entries.iter().copied().filter(|op| ids.contains(&op.facts().id)).collect();
        rows.sort_by_key(|op| op.facts().invoked_ns);
        let last = rows.split_off(rows.len().saturating_sub(ROWS_MAX));
        rows.retain(|op| self.operations.first() == Some(&op.facts().id));
        rows.extend(last);
        let _ = writeln!(
            page,
            "<section id=\"proof\"><h2>Counterexample: {}</h2>\n<noscript>{}</noscript><table><thead><tr><th>operation</th>\
             <th>client</th><th>invoked</th><th>completed</th><th>call and result</th><th>node</th></tr></thead><tbody>",
            cell(&self.title),
            self.draw(&rows, &context.bands),
        );
        let excerpts = self.excerpts(&rows, TABLE_CHARS);
        let is_logical = is_logical(entries);
        rows.iter().for_each(|&op| self.row(page, op, &excerpts, context, is_logical));
        page.push_str("</tbody></table>\n");
        markup::omitted(page, ids.len(), rows.len());
        markup::items(page, &self.reasons, self.reasons.len());
        page.push_str("</section>\n");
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

    fn row(
        &self,
        page: &mut String,
        op: &dyn Entry,
        excerpts: &Excerpts<'_>,
        context: &Context,
        is_logical: bool,
    ) {
        let facts = op.facts();
        let time = |ns: u64| match is_logical {
            true => ns.to_string(),
            false => format!("{}.{:06} s", ns / 1_000_000_000, ns / 1_000 % 1_000_000),
        };
        let (class, marker) = self.marks(facts.id);
        let origin = context.origins.describe(facts.id).map(|it| format!(" <span class=\"dim\">{it}</span>"));
        let _ = writeln!(
            page,
            "<tr class=\"{class}\"><td>{marker}#{}{}</td><td>c{}</td><td>{}</td><td>{}</td><td class=\"what\">{}{}</td><td>{}</td></tr>",
            facts.id,
            origin.unwrap_or_default(),
            facts.client,
            time(facts.invoked_ns),
            facts.returned_ns.map_or("never".to_owned(), time),
            markup::sentence(&op.text(excerpts)),
            if self.open.contains(&facts.id) { " (whether or not it took effect)" } else { "" },
            cell(&context.names.label_of(facts.node.unwrap_or_default())),
        );
    }

    fn draw(&self, rows: &[&dyn Entry], bands: &[Band]) -> String {
        let excerpts = self.excerpts(rows, LABEL_CHARS / 3);
        let axis = Axis::around(rows);
        let bands = BandRows::new(axis, bands);
        let bottom = bands.height() + rows.len() as f64 * ROW_HEIGHT;
        let mut svg = open(bottom + 20.0, "the operations of the counterexample over time");
        bands.draw(&mut svg, bottom);
        axis.draw(&mut svg, bands.height(), bottom);
        for (row, op) in rows.iter().enumerate() {
            let facts = op.facts();
            let (left, right) = (axis.x(facts.invoked_ns), axis.x(facts.end_ns()));
            let (x, anchor) = if left > WIDTH / 2.0 { (right, "end") } else { (left, "start") };
            let (emphasis, marker) = self.marks(facts.id);
            let _ = write!(
                svg,
                "<g class=\"op {emphasis}\" transform=\"translate(0 {:.0})\"><text class=\"lane\" y=\"30\">c{}</text>\
                 <rect class=\"{}\" x=\"{left:.1}\" y=\"19\" width=\"{:.1}\" height=\"14\"/>\
                 <text x=\"{x:.1}\" y=\"14\" text-anchor=\"{anchor}\">{marker}#{} {}</text></g>",
                bands.height() + row as f64 * ROW_HEIGHT,
                facts.client,
                class(facts.status),
                (right - left).max(2.0),
                facts.id,
                Escaped(&head(&op.text(&excerpts), LABEL_CHARS)),
            );
        }
        svg + "</svg>"
    }
}
