//! The text that stands for a secret: `ORDEAL_SECRET_DB_PASSWORD_402817355906`.
//!
//! It has only letters, digits and `_`, so that no format needs to escape it. The id tells apart two values of one name.
//! It is a number, so that signatures leave it out, and it says nothing about the value without the owner's key.

use std::ops::Range;

const PREFIX: &str = "ORDEAL_SECRET_";
pub(super) const ID_DIGITS: usize = 12;
const NAME_CHARS_MAX: usize = 64;
const BYTES_MAX: usize = PREFIX.len() + NAME_CHARS_MAX + 1 + ID_DIGITS;

/// A placeholder in a text.
pub(super) struct Found<'a> {
    pub(super) range: Range<usize>,
    pub(super) name: &'a str,
    pub(super) id: &'a str,
}

pub(super) fn text(name: &str, id: &str) -> String {
    format!("{PREFIX}{name}_{id}")
}

/// Turns the name of a setting, a flag or a file into one that a shell accepts for a variable.
pub(super) fn variable_name(name: &str) -> String {
    let name = name.trim_start_matches(|letter: char| !letter.is_ascii_alphabetic());
    let letters = name.chars().take(NAME_CHARS_MAX);
    let name =
        String::from_iter(letters.map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '_' }));
    if name.is_empty() { "value".to_owned() } else { name }
}

pub(super) fn find(bytes: &[u8]) -> impl Iterator<Item = Found<'_>> {
    memchr::memmem::find_iter(bytes, PREFIX).filter_map(|start| parse(bytes, start))
}

fn parse(bytes: &[u8], start: usize) -> Option<Found<'_>> {
    let rest = &bytes[start + PREFIX.len()..];
    let longest = rest.iter().take(BYTES_MAX - PREFIX.len());
    let length = longest.take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count();
    let word = str::from_utf8(&rest[..length]).ok()?;
    // Any text may follow the id.
    word.match_indices('_').find_map(|(at, _)| {
        let id = word.get(at + 1..at + 1 + ID_DIGITS)?;
        let end = start + PREFIX.len() + at + 1 + ID_DIGITS;
        is_number(id).then(|| Found { range: start..end, name: &word[..at], id })
    })
}

fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_found_inside_words() {
        let line = format!(
            "-p{}99 ORDEAL_SECRET_A_1 {}",
            text("DB_2_PASS", "000000000042"),
            text("b", "123456789012")
        );
        let found =
            Vec::from_iter(find(line.as_bytes()).map(|found| (found.name, found.id, found.range.start)));
        assert_eq!(found, [("DB_2_PASS", "000000000042", 2), ("b", "123456789012", 59)]);
        assert_eq!(["--api-key", "1.pem", "é"].map(variable_name), ["api_key", "pem", "value"]);
    }
}
