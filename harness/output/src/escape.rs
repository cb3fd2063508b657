//! Escapes and shortens external text.

use std::fmt;

pub use ordeal_base::text::head;

/// Escapes text for HTML and XML, in content and attributes. Control characters, which XML forbids, become a box.
///
/// This is the one form that external text has in pages and JUnit files, so secrets are also searched for in this
/// form. Pages use it through `ordeal_report::markup::Text`.
pub struct Escaped<'a>(pub &'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for c in self.0.chars() {
            match c {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#39;")?,
                c if c.is_control() && c != '\n' => f.write_str("\u{25a1}")?,
                '\u{fffe}' | '\u{ffff}' => f.write_str("\u{25a1}")?,
                c => write!(f, "{c}")?,
            }
        }
        Ok(())
    }
}

/// Escapes one line of text for Markdown.
pub fn markdown(text: &str) -> String {
    let text = ordeal_base::text::one_line(text);
    text.chars().flat_map(|c| "\\`*_[]<>&#|~$!@".contains(c).then_some('\\').into_iter().chain([c])).collect()
}

/// Formats lines as a code block of Markdown. Unlike a fence, an indented block cannot be closed by its content.
pub fn markdown_block(lines: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let line =
        |line: &str| format!("    {}", ordeal_history::display::printable(&line.replace('\t', "    ")));
    Vec::from_iter(lines.into_iter().map(|it| line(it.as_ref()))).join("\n")
}

/// Keeps the first and the last characters, `chars_max` in all.
pub fn ends(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    let first_chars = chars_max / 2;
    String::from_iter(text.chars().take(first_chars)) + &tail(text, chars_max - first_chars)
}

/// Keeps the last `chars_max` characters, where appended values differ.
pub fn tail(text: &str, chars_max: usize) -> String {
    if text.len() <= chars_max {
        return text.to_owned();
    }
    let surplus = text.chars().count().saturating_sub(chars_max);
    match surplus {
        0 => text.to_owned(),
        _ => std::iter::once('…').chain(text.chars().skip(surplus + 1)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_becomes_markup() {
        let text = Escaped("<script>alert(\"x\" & 'y')</script>\u{7}").to_string();
        assert_eq!(text, "&lt;script&gt;alert(&quot;x&quot; &amp; &#39;y&#39;)&lt;/script&gt;\u{25a1}");
    }

    #[test]
    fn long_texts_show_their_end() {
        assert_eq!(tail("abc", 3), "abc");
        assert_eq!(tail("abcdef", 3), "…ef");
        assert_eq!(tail("äöü", 2), "…ü");
        assert_eq!((head("abc", 3), head("äöüx", 3)), ("abc".to_owned(), "äö…".to_owned()));
    }
}
