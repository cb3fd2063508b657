//! A mistake in a template, and the line of the file that has it.
//!
//! A template does not know its place, and the same text may be right in one table and wrong in another. The error therefore
//! begins with every line that has the text. The caller, who knows the table, narrows them down.

use std::fmt;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// More candidates would help nobody.
const LINES_SHOWN_MAX: usize = 4;

/// A template that cannot be rendered.
#[derive(Debug, thiserror::Error)]
pub(super) struct TemplateError {
    /// The lines that may have it, from 1.
    lines: Vec<usize>,
    message: String,
}

impl TemplateError {
    /// Finds the first of `texts` that occurs in `file` outside of comments.
    pub(super) fn new(file: &str, texts: &[&str], message: String) -> TemplateError {
        let mut lines = Vec::new();
        for text in texts {
            if !lines.is_empty() || text.is_empty() {
                continue;
            }
            for (number, line) in (1..).zip(file.lines()) {
                if !line.trim_start().starts_with('#') && line.contains(text) {
                    lines.push(number);
                }
            }
        }
        TemplateError { lines, message }
    }

    /// Keeps the lines under `key`: that of the role, or else that of the top level.
    pub(super) fn narrow(&mut self, file: &str, role: &str, key: &str) {
        // A compose file has no such keys.
        let Ok(top) = DeTable::parse(file) else { return };
        let top = top.get_ref();
        let roles = top.get("role").and_then(|roles| roles.get_ref().as_array());
        let mut values = Vec::new();
        for table in roles.into_iter().flatten().filter_map(|table| table.get_ref().as_table()) {
            if table.get("name").and_then(|name| name.get_ref().as_str()) == Some(role) {
                values.extend(table.get(key));
            }
        }
        if values.is_empty() {
            values.extend(top.get(key));
        }
        let own_lines = Vec::from_iter(values.into_iter().flat_map(|value| lines_of_strings(file, value)));
        let is_inside = |line: &usize| own_lines.contains(line);
        if self.lines.iter().any(is_inside) {
            self.lines.retain(is_inside);
        }
    }
}

impl fmt::Display for TemplateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.lines.is_empty() {
            let numbers = Vec::from_iter(self.lines.iter().take(LINES_SHOWN_MAX).map(usize::to_string));
            write!(f, "line {}: ", numbers.join(" or "))?;
        }
        f.write_str(&self.message)
    }
}

/// Returns the lines that the strings within a value take.
fn lines_of_strings(file: &str, value: &Spanned<DeValue<'_>>) -> Vec<usize> {
    let line_at = |offset: usize| file[..offset].matches('\n').count() + 1;
    match value.get_ref() {
        DeValue::String(_) => Vec::from_iter(line_at(value.span().start)..=line_at(value.span().end)),
        DeValue::Array(items) => items.iter().flat_map(|item| lines_of_strings(file, item)).collect(),
        DeValue::Table(table) => table.values().flat_map(|item| lines_of_strings(file, item)).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        [[process]]
        command = ["a", "{{ x }}"]
        # {{ x }}
        [actions]
        compact = { command = ["{{ x }}"] }
        [[role]]
        name = "db"
        process = [{ command = ["""
            {{ x }}"""] }]"#;

    #[test]
    fn the_table_decides_between_lines_with_the_same_text() {
        let cases = [
            ("", "actions", "line 6: "),
            ("", "process", "line 3: "),
            ("db", "process", "line 10: "),
            ("db", "actions", "line 6: "),
            ("", "ready", "line 3 or 6 or 10: "),
        ];
        for (role, key, expected) in cases {
            let mut error = TemplateError::new(FILE, &["absent", "{{ x }}"], String::new());
            error.narrow(FILE, role, key);
            assert_eq!(error.to_string(), expected, "{role} {key}");
        }
    }
}
