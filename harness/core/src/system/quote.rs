//! Quotes the output of other programs in messages.

/// Starts a line of a program's output within a message.
const QUOTE: &str = "  | ";

/// Makes a line from another program safe for a terminal: escapes control characters and limits the length.
pub fn printable(line: &str) -> String {
    ordeal_history::display::printable(&line.chars().take(400).collect::<String>().replace('\t', "    "))
}

/// Makes text of any length safe for one line of a terminal.
pub fn one_line(text: &str) -> String {
    ordeal_history::display::printable(&text.replace(['\n', '\t'], " "))
}

/// Formats the last lines of a program's output for the end of an error message.
pub fn quote_tail(output: &str) -> String {
    let lines: Vec<&str> = output.lines().filter(|line| !line.trim().is_empty()).collect();
    lines[lines.len().saturating_sub(10)..]
        .iter()
        .map(|line| format!("\n{QUOTE}{}", printable(line)))
        .collect()
}

/// Separates a message from the lines that [`quote_tail`] added to it.
pub fn split_quote(message: &str) -> (String, Vec<&str>) {
    let own = Vec::from_iter(message.lines().filter(|line| !line.starts_with(QUOTE)));
    (own.join("\n"), message.lines().filter_map(|line| line.strip_prefix(QUOTE)).collect())
}

/// Puts a message that quotes a single line on one line.
pub(crate) fn join_quote(message: &str) -> String {
    match split_quote(message) {
        (own, quoted) if quoted.len() == 1 => format!("{own}: {}", quoted[0]),
        _ => message.to_owned(),
    }
}
