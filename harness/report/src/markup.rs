//! Bounded HTML fragments. Every function escapes the external text that it is given.

use std::fmt::Write;

use ordeal_base::text::head;
use ordeal_output::escape::Escaped;
use serde::Serialize;

/// The length limit of a sentence.
pub(super) const SENTENCE_CHARS: usize = 1_000;
/// The length limit of a name or a table cell.
const CELL_CHARS: usize = 240;
const ITEMS_MAX: usize = 50;
/// A longer table or list is folded away.
const OPEN_ROWS_MAX: usize = 12;

pub(super) fn sentence(text: &str) -> String {
    Escaped(&head(text, SENTENCE_CHARS)).to_string()
}

pub(super) fn cell(text: &str) -> String {
    Escaped(&head(text, CELL_CHARS)).to_string()
}

pub(super) fn note(page: &mut String, text: &str) {
    let _ = writeln!(page, "<p class=\"dim\">{}</p>", sentence(text));
}

/// Writes a list with a heading, unless it is empty.
pub(super) fn list(page: &mut String, title: &str, lines: &[String]) {
    if !lines.is_empty() {
        let _ = writeln!(page, "<h2>{}</h2>", cell(title));
        items(page, lines, lines.len());
    }
}

/// Writes the first items of a list that has `count` in all.
pub(super) fn items(page: &mut String, lines: &[String], count: usize) {
    page.push_str("<ul>");
    for line in lines.iter().take(ITEMS_MAX) {
        let _ = writeln!(page, "<li>{}</li>", sentence(line));
    }
    page.push_str("</ul>\n");
    omitted(page, count, lines.len().min(ITEMS_MAX));
}

pub(super) fn omitted(page: &mut String, count: usize, shown: usize) {
    if count > shown {
        note(page, &format!("… and {} more.", count - shown));
    }
}

/// Writes `rows` rows of content under a summary line, folded if they are many.
pub(super) fn foldable(page: &mut String, title: &str, rows: usize, content: impl FnOnce(&mut String)) {
    if rows > 0 {
        let open = if rows <= OPEN_ROWS_MAX { " open" } else { "" };
        let _ = writeln!(page, "<details{open}><summary>{} ({rows})</summary>", cell(title));
        content(page);
        page.push_str("</details>\n");
    }
}

pub(super) fn table<const N: usize>(
    page: &mut String,
    columns: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) {
    grid(page, &columns.map(str::to_owned), rows);
}

/// Like [`table`], with any number of columns.
pub(super) fn grid(page: &mut String, columns: &[String], rows: impl Iterator<Item = impl AsRef<[String]>>) {
    let header = String::from_iter(columns.iter().map(|name| header_cell(name)));
    let _ = writeln!(page, "<table><thead><tr>{header}</tr></thead><tbody>");
    for row in rows {
        let cells = String::from_iter(row.as_ref().iter().map(|text| format!("<td>{}</td>", cell(text))));
        let _ = writeln!(page, "<tr>{cells}</tr>");
    }
    page.push_str("</tbody></table>\n");
}

/// Returns the top cell of a column. An empty one is no header, which a screen reader would announce.
pub(super) fn header_cell(name: &str) -> String {
    if name.is_empty() { "<td></td>".to_owned() } else { format!("<th>{}</th>", cell(name)) }
}

/// Writes data for a script, as the element `id`.
pub(super) fn data(page: &mut String, id: &str, data: &impl Serialize) {
    // Without `<`, no value can end the script element.
    let json = serde_json::to_string(data).expect("strings and numbers serialize").replace('<', "\\u003c");
    let _ = writeln!(page, "<script type=\"application/json\" id=\"{id}\">{json}</script>");
}

/// Writes a row of large numbers, each with its label.
pub(super) fn numbers<'a>(page: &mut String, numbers: impl IntoIterator<Item = (&'a str, String)>) {
    page.push_str("<div class=\"numbers\">");
    for (label, value) in numbers {
        let _ = write!(page, "<div><b>{}</b>{}</div>", cell(&value), cell(label));
    }
    page.push_str("</div>\n");
}
