//! A comparison of two runs or two nights as tables, for the terminal and for a page.

use std::collections::BTreeMap;
use std::fmt::Write;

use maud::{Html, html};
use ordeal_base::text::head;
use ordeal_history::display::printable;
use ordeal_output::escape::ends;

use super::difference::MarkedText;
use crate::markup::{self, Text, cell};
use crate::page::Heading;

pub(super) const SIDES: [&str; 2] = ["A", "B"];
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

const BUILD_TITLE: &str = "Build of the system";

/// The values of the settings that differ. `None` means that a side lacks one.
pub type Differences = BTreeMap<String, [Option<String>; 2]>;

/// Everything that is shown of a comparison.
pub struct Layout {
    pub title: &'static str,
    pub names: [String; 2],
    /// The outcome of each side in a few words, and in a sentence.
    pub verdicts: [String; 2],
    pub headlines: [String; 2],
    pub builds: [Option<String>; 2],
    pub settings: Differences,
    pub sections: Vec<Section>,
    pub warnings: Vec<String>,
}

/// A table.
pub struct Section {
    pub(super) title: String,
    pub(super) header: [&'static str; 3],
    pub(super) rows: Vec<[String; 3]>,
    /// Whether it has every row in the terminal too.
    pub(super) is_whole: bool,
}

impl Section {
    /// Returns a table with a column for each side, and then one named `subject`.
    pub fn new(title: &str, subject: &'static str, rows: Vec<[String; 3]>) -> Section {
        Section { title: title.to_owned(), header: [SIDES[0], SIDES[1], subject], rows, is_whole: false }
    }

    /// Like [`Section::new`], for a table that a terminal does not shorten.
    pub fn whole(title: &str, subject: &'static str, rows: Vec<[String; 3]>) -> Section {
        Section { is_whole: true, ..Section::new(title, subject, rows) }
    }
}

impl Layout {
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        for (side, (name, headline)) in SIDES.iter().zip(self.names.iter().zip(&self.headlines)) {
            let headline = head(headline.lines().next().unwrap_or_default(), 2 * TEXT_CHARS);
            let _ = writeln!(text, "{side}  {}\n   {}", printable(name), printable(&headline));
        }
        let (change, builds) = self.build_change();
        let _ = writeln!(text, "\n{BUILD_TITLE}: {change}");
        for line in builds {
            let _ = writeln!(text, "  {}", printable(&line));
        }
        text += &self.settings_text();
        for Section { title, header, rows, is_whole } in &self.sections {
            let count = if *is_whole { rows.len() } else { rows.len().min(TEXT_ROWS_MAX) };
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

    /// Returns a page on which the sides have these names and addresses.
    #[must_use]
    pub fn html(&self, links: &[(String, String); 2]) -> String {
        let sentence = format!("A: {}. B: {}.", self.verdicts[0], self.verdicts[1]);
        let (change, builds) = self.build_change();
        let body = html! {
            @for (side, ((name, address), headline)) in SIDES.iter().zip(links.iter().zip(&self.headlines)) {
                p {
                    b { (side) } " " a href=(Text(address)) { (cell(name)) }
                    br;
                    (markup::sentence(headline))
                }
            }
            (markup::list("Warnings", &self.warnings))
            div.pairs {
                h2 #build { (BUILD_TITLE) ": " (change) }
                @for line in &builds { (markup::note(line)) }
                (self.settings_html())
                @for Section { title, header, rows, .. } in &self.sections {
                    h2 { (cell(title)) }
                    @if rows.is_empty() {
                        (markup::note("None."))
                    } @else {
                        (markup::table(header, rows.iter().take(PAGE_ROWS_MAX)))
                        (markup::omitted(rows.len(), PAGE_ROWS_MAX))
                    }
                }
            }
        };
        Heading::plain(self.title, &sentence).page("ordeal", &[body])
    }

    /// Says in a word whether the code under test has changed, and lists the builds.
    fn build_change(&self) -> (&'static str, Vec<String>) {
        let line = |(side, build): (&&str, &Option<String>)| {
            format!("{side}  {}", build.as_deref().unwrap_or("not recorded"))
        };
        let both = SIDES.iter().zip(&self.builds).map(line).collect();
        match &self.builds {
            [Some(one), Some(other)] if one == other => ("unchanged", vec![one.clone()]),
            [Some(_), Some(_)] => ("changed", both),
            [None, None] => ("not recorded", Vec::new()),
            _ => ("not known to be the same", both),
        }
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
}

/// Returns the settings that two sides do not share.
pub fn differing(sides: [&BTreeMap<String, String>; 2]) -> Differences {
    let mut settings = Differences::new();
    for (side, all) in sides.into_iter().enumerate() {
        for (name, value) in all {
            settings.entry(name.clone()).or_default()[side] = Some(value.clone());
        }
    }
    settings.retain(|_, [one, other]| one != other);
    settings
}

/// Returns the values of a setting, with a dash for one that is absent. A hyphen would match that of a flag.
fn shown(values: &[Option<String>; 2]) -> [&str; 2] {
    values.each_ref().map(|value| value.as_deref().unwrap_or("–"))
}

/// Returns a row that has a value of each side.
pub fn row([one, other]: [String; 2], name: &str) -> [String; 3] {
    [one, other, name.to_owned()]
}
