//! Splits a schedule line into words. Errors name the word and what was expected.

use std::str::FromStr;

/// A line that is being read.
#[derive(Debug, Clone)]
pub struct Words<'a> {
    words: Vec<&'a str>,
    at: usize,
}

/// A word that is not what was expected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("word {word}: {found}, expected {expected}")]
pub struct Unread {
    /// Which, from 1.
    word: usize,
    /// It, or that there is none.
    found: String,
    /// What should stand there, with an example.
    expected: String,
}

impl<'a> Words<'a> {
    /// The words of a line; what follows a `#` is a remark.
    #[must_use]
    pub fn of(line: &'a str) -> Words<'a> {
        let text = line.split('#').next().unwrap_or_default();
        Words { words: text.split_whitespace().collect(), at: 0 }
    }

    /// The next word, which stays.
    #[must_use]
    pub fn peek(&self) -> Option<&'a str> {
        self.words.get(self.at).copied()
    }

    /// Takes the next word, whatever it is.
    ///
    /// # Errors
    /// Where the line is over.
    pub fn next(&mut self, expected: &str) -> Result<&'a str, Unread> {
        let word = self.peek().ok_or_else(|| self.wrong(expected))?;
        self.at += 1;
        Ok(word)
    }

    /// Takes the next word if it is this one; whether it was.
    pub fn take(&mut self, word: &str) -> bool {
        let is = self.peek() == Some(word);
        self.at += usize::from(is);
        is
    }

    /// Takes the next word, which must be this one.
    ///
    /// # Errors
    /// Where another one stands there.
    pub fn must(&mut self, word: &str) -> Result<(), Unread> {
        if self.take(word) { Ok(()) } else { Err(self.wrong(&format!("`{word}`"))) }
    }

    /// Reads the next word as something that has a text form.
    ///
    /// # Errors
    /// Where it is not of that form.
    pub fn read<T: FromStr>(&mut self, expected: &str) -> Result<T, Unread> {
        let read = self.peek().and_then(|word| word.parse().ok()).ok_or_else(|| self.wrong(expected))?;
        self.at += 1;
        Ok(read)
    }

    /// Reads as many words as are of that form; there may be none.
    pub fn all<T: FromStr>(&mut self) -> Vec<T> {
        std::iter::from_fn(|| self.read("more").ok()).collect()
    }

    /// Reads the next word without its colon, which must be there.
    ///
    /// # Errors
    /// Where it is not of that form, or has no colon.
    pub fn before_colon<T: FromStr>(&mut self, expected: &str) -> Result<T, Unread> {
        let read = self.peek().and_then(|word| word.strip_suffix(':')?.parse().ok());
        let read = read.ok_or_else(|| self.wrong(expected))?;
        self.at += 1;
        Ok(read)
    }

    /// Reads one of a few things by what each prints.
    ///
    /// # Errors
    /// Where it is none of them; the error lists them.
    pub fn one_of<T: Copy + ToString>(&mut self, known: &[T]) -> Result<T, Unread> {
        let found = known.iter().find(|one| self.peek() == Some(one.to_string().as_str()));
        let names = || known.iter().map(T::to_string).collect::<Vec<_>>().join(", ");
        let found = found.ok_or_else(|| self.wrong(&format!("one of {}", names())))?;
        self.at += 1;
        Ok(*found)
    }

    /// Reads seconds, in milliseconds: `12.401`, `3`.
    ///
    /// # Errors
    /// Where it is no time.
    pub fn seconds(&mut self) -> Result<u64, Unread> {
        let ms = self.peek().and_then(milliseconds).ok_or_else(|| self.wrong("seconds like 12.401"))?;
        self.at += 1;
        Ok(ms)
    }

    /// That the line is over.
    ///
    /// # Errors
    /// Where more stands there.
    pub fn end(&self) -> Result<(), Unread> {
        if self.peek().is_none() { Ok(()) } else { Err(self.wrong("the end of the line")) }
    }

    /// That something else should stand here.
    #[must_use]
    pub fn wrong(&self, expected: &str) -> Unread {
        let found = self.peek().map_or_else(|| "the line ends".to_owned(), |word| format!("`{word}`"));
        Unread { word: self.at + 1, found, expected: expected.to_owned() }
    }
}

/// A text as the value of a line: in quotes, as JSON has them, where it would be read as something else.
pub(super) fn quoted(text: &str) -> String {
    let is_plain = |letter: char| !letter.is_whitespace() && letter != '#' && letter != '"';
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    serde_json::Value::from(text).to_string()
}

/// The value that the rest of a line is: what [`quoted`] made, or all that stands before a remark. `None` where there is none.
pub(super) fn unquoted(rest: &str) -> Option<String> {
    let rest = rest.trim_start();
    if !rest.starts_with('"') {
        let value = rest.split('#').next()?.trim_end();
        return (!value.is_empty()).then(|| value.to_owned());
    }
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<String>();
    let value = values.next()?.ok()?;
    let behind = rest[values.byte_offset()..].trim_start();
    (behind.is_empty() || behind.starts_with('#')).then_some(value)
}

/// Six digits are read, as the simulator prints them; what is finer than a millisecond is dropped.
fn milliseconds(text: &str) -> Option<u64> {
    let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
    let is_part = (1..=6).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    let part: u64 = is_part.then(|| format!("{part:0<3}")[..3].parse().ok())??;
    let whole = if whole.starts_with('+') { None } else { whole.parse::<u64>().ok() };
    whole?.checked_mul(1_000)?.checked_add(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_have_a_point_or_not() {
        let check = |text: &str, expected: Option<u64>| assert_eq!(milliseconds(text), expected, "{text}");
        check("12.401", Some(12_401));
        check("3", Some(3_000));
        check("0.5", Some(500));
        check("0.800000", Some(800));
        for wrong in ["", ".", "1.", ".5", "-1", "+1", "1.2.3", "1s", "1.+5", "99999999999999999999"] {
            check(wrong, None);
        }
    }

    #[test]
    fn values_are_read_as_they_were_written() {
        for text in ["/bin/ordeal", "/My Job/ordeal", "/jobs/#7", "a \"b\" \\c", "two\nlines", " ", ""] {
            assert_eq!(unquoted(&format!(" {}  # a remark", quoted(text))).as_deref(), Some(text));
        }
        // As people write them, and as runs have kept them.
        assert_eq!(unquoted(" /My Job/ordeal # ours").as_deref(), Some("/My Job/ordeal"));
        for wrong in ["", "  # a remark", "\"half", "\"one\" two"] {
            assert_eq!(unquoted(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_word_that_is_not_expected_is_named_with_its_place() {
        let mut words = Words::of("kill n2 x  # a remark");
        assert!(words.take("kill") && !words.take("kill"));
        assert_eq!(words.read::<ordeal_client::wire::NodeId>("a node"), Ok(ordeal_client::wire::NodeId(2)));
        let told = words.read::<u64>("a number like 7").unwrap_err().to_string();
        assert_eq!(told, "word 3: `x`, expected a number like 7");
        assert_eq!(words.end().unwrap_err().to_string(), "word 3: `x`, expected the end of the line");
        words.next("anything").unwrap();
        assert_eq!(words.next("more").unwrap_err().to_string(), "word 4: the line ends, expected more");
    }
}
