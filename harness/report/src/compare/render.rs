//! A comparison as tables, for the terminal and for a page.

use std::cmp::Reverse;
use std::fmt::Write;

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_history::display::{moment, printable};
use ordeal_output::escape::ends;

use super::difference::MarkedText;
use super::{Comparison, Latency, Template};
use crate::markup::{self, Text, cell};
use crate::page::Heading;

const SIDES: [&str; 2] = ["A", "B"];
/// The rows of a table, in the terminal and on a page.
const TEXT_ROWS_MAX: usize = 8;
const PAGE_ROWS_MAX: usize = 100;
/// The width of the last column in the terminal, and of the others.
const TEXT_CHARS: usize = 140;
const CELL_CHARS: usize = 40;
/// The most characters of a stretch that two settings have in common, in the terminal and on a page.
const TEXT_COMMON_CHARS: usize = 30;
const PAGE_COMMON_CHARS: usize = 200;
/// The difference between two values that are no longer than this is plain without a mark.
const UNMARKED_CHARS_MAX: usize = 16;
const SETTINGS_TITLE: &str = "Settings that differ";

struct Section {
    title: String,
    header: [&'static str; 3],
    rows: Vec<[String; 3]>,
    /// Whether it has every row in the terminal too.
    is_whole: bool,
}

impl Comparison {
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        for (side, (run, outcome)) in SIDES.iter().zip(self.runs.iter().zip(&self.outcomes)) {
            let headline = outcome.to_string();
            let headline = head(headline.lines().next().unwrap_or_default(), 2 * TEXT_CHARS);
            let _ = writeln!(text, "{side}  {}\n   {}", printable(run), printable(&headline));
        }
        text += &self.settings_text();
        for Section { title, header, rows, is_whole } in self.sections() {
            let count = if is_whole { rows.len() } else { rows.len().min(TEXT_ROWS_MAX) };
            let shorten = |[one, other, last]: &[String; 3]| {
                let cells = [head(one, CELL_CHARS), head(other, CELL_CHARS), ends(last, TEXT_CHARS)];
                cells.map(|cell| printable(&cell))
            };
            let table = std::iter::once(header.map(str::to_owned)).chain(rows[..count].iter().map(shorten));
            let _ = writeln!(text, "\n{title}{}", if rows.is_empty() { ": none" } else { "" });
            for line in ordeal_client::table::align(&Vec::from_iter(table), 0..0).lines() {
                let _ = writeln!(text, "  {line}");
            }
            if count < rows.len() {
                let _ = writeln!(text, "  … and {} more", rows.len() - count);
            }
        }
        for warning in &self.warnings {
            let _ = writeln!(text, "\nwarning: {}", printable(warning));
        }
        text
    }

    /// Returns a page on which the runs have these names and addresses.
    #[must_use]
    pub fn html(&self, links: &[(String, String); 2]) -> String {
        let sentence = format!("A: {}. B: {}.", self.outcomes[0].title, self.outcomes[1].title);
        let body = html! {
            @for (side, ((name, address), outcome)) in SIDES.iter().zip(links.iter().zip(&self.outcomes)) {
                p {
                    b { (side) } " " a href=(Text(address)) { (cell(name)) }
                    br;
                    (markup::sentence(&outcome.to_string()))
                }
            }
            (markup::list("Warnings", &self.warnings))
            div.pairs {
                (self.settings_html())
                @for Section { title, header, rows, .. } in self.sections() {
                    h2 { (cell(&title)) }
                    @if rows.is_empty() {
                        (markup::note("None."))
                    } @else {
                        (markup::table(&header, rows.iter().take(PAGE_ROWS_MAX)))
                        (markup::omitted(rows.len(), PAGE_ROWS_MAX))
                    }
                }
            }
        };
        Heading::plain("Two runs compared", &sentence).page("ordeal", &[body])
    }

    /// Short values are a table. Long ones stand one above the other, with their differences underlined.
    fn settings_text(&self) -> String {
        let mut table = vec![[SIDES[0], SIDES[1], "setting"].map(str::to_owned)];
        let mut long_values = String::new();
        for (name, values) in &self.settings {
            let name = printable(name);
            let values = shown(values).map(printable);
            if values.iter().all(|value| value.chars().count() <= UNMARKED_CHARS_MAX) {
                table.push(row(values, &name));
                continue;
            }
            let _ = writeln!(long_values, "  {name}");
            let marked = MarkedText::pair(values.each_ref().map(String::as_str), TEXT_COMMON_CHARS);
            for (side, value) in SIDES.iter().zip(marked) {
                let _ = writeln!(long_values, "    {side}  {}", value.text());
                let underline = value.underline();
                // Under a value that differs as a whole, the line would say nothing.
                if !underline.is_empty() && underline != "^".repeat(value.text().chars().count()) {
                    let _ = writeln!(long_values, "       {underline}");
                }
            }
        }
        let mut text =
            format!("\n{SETTINGS_TITLE}{}\n", if self.settings.is_empty() { ": none" } else { "" });
        for line in ordeal_client::table::align(&table, 0..0).lines() {
            let _ = writeln!(text, "  {line}");
        }
        text + &long_values
    }

    fn settings_html(&self) -> Html {
        html! {
            h2 { (SETTINGS_TITLE) }
            @if self.settings.is_empty() {
                (markup::note("None."))
            } @else {
                table.settings {
                    thead { tr { th { "A" } th { "B" } th { "setting" } } }
                    tbody {
                        @for (name, values) in &self.settings {
                            @let [one, other] = MarkedText::pair(shown(values), PAGE_COMMON_CHARS);
                            tr {
                                td { (one.html()) }
                                td { (other.html()) }
                                td { (cell(name)) }
                            }
                        }
                    }
                }
            }
        }
    }

    fn sections(&self) -> Vec<Section> {
        let section = |title: &str, last, is_whole, rows: Vec<[String; 3]>| Section {
            title: title.to_owned(),
            header: [SIDES[0], SIDES[1], last],
            rows,
            is_whole,
        };
        let operations = [
            ("completed operations", self.operations.map(|it| it.completed)),
            ("failed operations", self.operations.map(|it| it.failed)),
            ("unknown operations", self.operations.map(|it| it.unknown)),
        ];
        let operations = operations.map(|(name, counts)| row(counts.map(|count| count.to_string()), name));
        let faults = self
            .faults
            .iter()
            .map(|(kind, counts)| row(counts.map(|count| count.to_string()), &format!("{kind} faults")));
        let mut sections = vec![section("Counts", "", true, operations.into_iter().chain(faults).collect())];
        if !self.latency.is_empty() || !self.errors.is_empty() {
            let latency = self.latency.iter().map(|(function, sides)| row(sides.map(quantiles), function));
            sections.push(section(
                "Errors, as a share of all operations",
                "reason",
                false,
                self.error_rows(),
            ));
            sections.push(section("Latency of successes, p50 and p99", "function", false, latency.collect()));
        }
        for (side, templates) in SIDES.iter().zip(&self.templates) {
            sections.push(Section {
                title: format!("Log lines that only {side} has"),
                header: ["lines", "first", "template, with # for numbers"],
                rows: templates.iter().map(template_row).collect(),
                is_whole: false,
            });
        }
        sections
    }

    /// Returns the reasons that only one run has, and then the most frequent.
    fn error_rows(&self) -> Vec<[String; 3]> {
        let mut errors = Vec::from_iter(&self.errors);
        errors.sort_by_key(|(_, [one, other])| (one.min(other) > &0, Reverse(one + other)));
        let share = |side: usize, count: usize| {
            let all = self.operations[side];
            let all = (all.completed + all.failed + all.unknown).max(count);
            if count == 0 {
                "0".to_owned()
            } else {
                format!("{count} ({:.1}%)", 100.0 * count as f64 / all as f64)
            }
        };
        errors
            .iter()
            .map(|(reason, counts)| row([0, 1].map(|side| share(side, counts[side])), reason))
            .collect()
    }
}

/// Returns the values of a setting, with a dash for one that is absent. A hyphen would match that of a flag.
fn shown(values: &[Option<String>; 2]) -> [&str; 2] {
    values.each_ref().map(|value| value.as_deref().unwrap_or("–"))
}

fn row([one, other]: [String; 2], name: &str) -> [String; 3] {
    [one, other, name.to_owned()]
}

fn quantiles(latency: Option<Latency>) -> String {
    latency.map_or_else(|| "-".to_owned(), |it| format!("{:.1} ms, {:.1} ms", it.p50_ms, it.p99_ms))
}

fn template_row(Template { template, count, first }: &Template) -> [String; 3] {
    let time = first.at_ns.map(|at_ns| format!(" at {}", moment(at_ns))).unwrap_or_default();
    [count.to_string(), format!("{}{time}", first.node.as_deref().unwrap_or_default()), template.clone()]
}
