//! Helpers for printed text. Most shorten the output of other programs, make it safe for a terminal, or quote it.

/// Starts a line of a program's output within a message.
const QUOTE: &str = "  | ";

/// Makes a line from another program safe for a terminal: escapes control characters and limits the length.
pub fn printable(line: &str) -> String {
    ordeal_history::display::printable(&head(line, 400).replace('\t', "    "))
}

/// Makes text of any length safe for one line of a terminal.
pub fn one_line(text: &str) -> String {
    ordeal_history::display::printable(&text.replace(['\n', '\t'], " "))
}

/// Formats the last lines of a program's output for the end of an error message.
pub fn quote_tail(output: &str) -> String {
    let lines: Vec<&str> = output.lines().filter(|line| !line.trim().is_empty()).collect();
    let tail = &lines[lines.len().saturating_sub(10)..];
    tail.iter().map(|line| format!("\n{QUOTE}{}", printable(line))).collect()
}

/// Separates the message of an error from the lines that [`quote_tail`] added to it.
pub fn split_quote(message: &str) -> (String, Vec<&str>) {
    let own = Vec::from_iter(message.lines().filter(|line| !line.starts_with(QUOTE)));
    (own.join("\n"), message.lines().filter_map(|line| line.strip_prefix(QUOTE)).collect())
}

/// Returns whether [`quote_tail`] has made this line.
pub fn is_quoted_line(line: &str) -> bool {
    line.starts_with(QUOTE)
}

/// Keeps the first `chars_max` characters.
pub fn head(text: &str, chars_max: usize) -> String {
    let surplus = text.chars().count().saturating_sub(chars_max);
    match surplus {
        0 => text.to_owned(),
        _ => text.chars().take(chars_max.saturating_sub(1)).chain(std::iter::once('…')).collect(),
    }
}

/// Keeps the last `bytes_max` bytes.
pub fn end(text: &str, bytes_max: usize) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(bytes_max))..]
}

/// Writes the name that a unit variant has in JSON. Like `write_str`, it ignores the width.
pub fn write_name(variant: &impl serde::Serialize, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
    write!(f, "{}", std::fmt::from_fn(|f| variant.serialize(f)))
}
