//! The HTML that all pages share: the document, external text, and fragments of bounded size.
//!
//! Pages are built with `maud`, which escapes every value. External text also goes through [`Text`], and the
//! fragments here do that for the text that they are given.

use std::fmt::Display;

use maud::{DOCTYPE, Html, Output, ToHtml, html};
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
/// The style sheet of all pages.
const STYLE: Html =
    Html::from_already_escaped_const(concat!(include_str!("style.css"), include_str!("screen.css")));

/// Text from outside the program, as content or as the value of an attribute.
///
/// Unlike a plain string, it shows control characters as a box, and is written in the form in which the masking of
/// secrets and `ordeal export` search a page.
pub struct Text<T>(pub T);

impl<T: Display> ToHtml for Text<T> {
    fn append_html_to(&self, output: &mut Output) {
        output.push_already_escaped(&Escaped(&self.0.to_string()).to_string());
    }
}

/// Returns a whole page. `tags` go into its head, and `style` follows the common style sheet.
pub fn document(title: &str, tags: &[Html], style: &'static str, body: &Html) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width,initial-scale=1";
                @for tag in tags { (tag) }
                title { (Text(title)) }
                style { (STYLE) (Html::from_already_escaped_const(style)) }
            }
            body { main { (body) } }
        }
        "\n"
    };
    page.into_string()
}

/// Returns a table of text.
pub(super) fn table(
    columns: &[impl AsRef<str>],
    rows: impl IntoIterator<Item = impl AsRef<[String]>>,
) -> Html {
    html! {
        table {
            thead { tr { @for name in columns { (header_cell(name.as_ref())) } } }
            tbody {
                @for row in rows {
                    tr { @for text in row.as_ref() { td { (cell(text)) } } }
                }
            }
        }
    }
}

/// Like [`table`], for rows that a narrow screen cannot hold. There each becomes a card, with its first cell as the title.
pub(super) fn wide_table(columns: &[&str], rows: impl IntoIterator<Item = impl AsRef<[String]>>) -> Html {
    html! {
        table.cards {
            thead { tr { @for name in columns { (header_cell(name)) } } }
            tbody {
                @for row in rows {
                    @if let [title, rest @ ..] = row.as_ref() {
                        tr {
                            td { (cell(title)) }
                            @for (name, text) in columns[1..].iter().zip(rest) { td data-label=(name) { (cell(text)) } }
                        }
                    }
                }
            }
        }
    }
}

pub(super) fn sentence(text: &str) -> Text<String> {
    Text(head(text, SENTENCE_CHARS))
}

pub(super) fn cell(text: &str) -> Text<String> {
    Text(head(text, CELL_CHARS))
}

pub(super) fn note(text: &str) -> Html {
    html! { p.dim { (sentence(text)) } }
}

/// Returns a list with a heading, unless it is empty.
pub(super) fn list(title: &str, lines: &[String]) -> Html {
    html! {
        @if !lines.is_empty() {
            h2 { (cell(title)) }
            (items(lines, lines.len()))
        }
    }
}

/// Returns the first items of a list that has `count` in all.
pub(super) fn items(lines: &[String], count: usize) -> Html {
    html! {
        ul { @for line in lines.iter().take(ITEMS_MAX) { li { (sentence(line)) } } }
        (omitted(count, lines.len().min(ITEMS_MAX)))
    }
}

pub(super) fn omitted(count: usize, shown: usize) -> Html {
    html! {
        @if count > shown { p.dim { "… and " (count - shown) " more." } }
    }
}

/// Returns `rows` rows of content under a summary line, folded if they are many.
pub(super) fn foldable(title: &str, rows: usize, content: &Html) -> Html {
    html! {
        @if rows > 0 {
            details open[rows <= OPEN_ROWS_MAX] {
                summary { (cell(title)) " (" (rows) ")" }
                (content)
            }
        }
    }
}

/// Returns a table under a summary line, unless it has no rows.
pub(super) fn foldable_table<const N: usize>(
    title: &str,
    columns: [&str; N],
    rows: impl ExactSizeIterator<Item = [String; N]>,
) -> Html {
    foldable(title, rows.len(), &table(&columns, rows))
}

/// Returns the top cell of a column. An empty one is no header, which a screen reader would announce.
pub(super) fn header_cell(name: &str) -> Html {
    html! {
        @if name.is_empty() { td {} } @else { th { (cell(name)) } }
    }
}

/// Returns data for a script, as the element `id`.
pub(super) fn data(id: &str, data: &impl Serialize) -> Html {
    // A browser decodes no entities in a script element. Without `<`, no value can end it.
    let json = serde_json::to_string(data).expect("strings and numbers serialize").replace('<', "\\u003c");
    html! { script type="application/json" id=(id) { (Html::from_already_escaped(json)) } }
}

/// Returns a row of large numbers, each with its label.
pub(super) fn numbers<'a>(numbers: impl IntoIterator<Item = (&'a str, String)>) -> Html {
    html! {
        div.numbers {
            @for (label, value) in numbers {
                div { b { (cell(&value)) } (cell(label)) }
            }
        }
    }
}

pub(super) fn is_empty(markup: &Html) -> bool {
    markup.clone().into_string().is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_text_is_escaped_once_in_content_and_in_attributes() {
        let text = Text("<'&\"\u{1b}");
        let escaped = "&lt;&#39;&amp;&quot;\u{25a1}";
        let paragraph = html! { p title=(text) { (text) } };
        assert_eq!(paragraph.into_string(), format!("<p title=\"{escaped}\">{escaped}</p>"));
    }
}
