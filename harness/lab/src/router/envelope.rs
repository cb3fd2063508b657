//! Parses the envelope of a message, `{src, dest, body}`. Values stay raw JSON, so they arrive as they were sent.

use std::borrow::Cow;
use std::fmt;

use ordeal_history::display::{printable, shortened};
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// The characters of a line that an error quotes.
const QUOTED_CHARS: usize = 240;

/// The fields of a JSON object, in order.
pub struct Fields<'a>(Vec<(Text<'a>, &'a RawValue)>);

/// A line of a node's stdout, for error messages.
#[derive(Debug, Clone)]
pub struct Origin {
    node: String,
    number: u64,
    start: String,
}

/// A message as a node wrote it.
pub(super) struct Envelope<'a> {
    pub(super) src: Cow<'a, str>,
    pub(super) dest: Cow<'a, str>,
    pub(super) body: &'a str,
}

/// The defect of a line, and its fix.
pub(super) type Problem = (String, &'static str);

/// A string that is borrowed unless it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Fields<'a> {
    pub fn parse(json: &'a str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }

    /// Returns the JSON of a field. Of several with one name, the last counts.
    pub fn get(&self, name: &str) -> Option<&'a str> {
        self.0.iter().rfind(|(key, _)| key.0 == name).map(|(_, value)| value.get())
    }

    pub fn text(&self, name: &str) -> Option<Cow<'a, str>> {
        serde_json::from_str::<Text<'a>>(self.get(name)?).ok().map(|text| text.0)
    }

    pub fn integer(&self, name: &str) -> Option<i64> {
        self.get(name)?.parse().ok()
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(key, _)| &*key.0)
    }
}

impl Origin {
    pub(super) fn new(node: &str, number: u64, line: &[u8]) -> Origin {
        let start = String::from_utf8_lossy(&line[..line.len().min(4 * QUOTED_CHARS + 4)]);
        Origin { node: node.to_owned(), number, start: shortened(&start, QUOTED_CHARS) }
    }

    /// Returns an error message that names the node, quotes the line and gives the fix.
    pub fn error(&self, problem: &str, hint: &str) -> String {
        let Origin { node, number, start } = self;
        let text =
            format!("{node} {}, in line {number} of its stdout: `{start}`", shortened(problem, QUOTED_CHARS));
        format!("{}\nhint: {hint}", printable(&text))
    }
}

impl<'a> Envelope<'a> {
    pub(super) fn parse(line: &'a [u8]) -> Result<Self, Problem> {
        const SHAPE: &str = r#"a message is {"src": "n0", "dest": "c1", "body": {"type": …}}"#;
        const STDERR: &str =
            "print debug output to stderr; stdout takes only messages, one JSON object per line";
        let text = str::from_utf8(line)
            .map_err(|_| ("printed invalid UTF-8".to_owned(), "encode messages as UTF-8"))?;
        let fields = Fields::parse(text).map_err(|error| match text.starts_with('{') {
            true => (format!("printed invalid JSON (column {})", error.column()), STDERR),
            false => ("printed text that is not a message".to_owned(), STDERR),
        })?;
        let missing = |name: &str| (format!("sent a message without a valid `{name}`"), SHAPE);
        let envelope = Envelope {
            src: fields.text("src").ok_or_else(|| missing("src"))?,
            dest: fields.text("dest").ok_or_else(|| missing("dest"))?,
            body: fields.get("body").filter(|body| body.starts_with('{')).ok_or_else(|| missing("body"))?,
        };
        match fields.names().find(|name| !["src", "dest", "body", "id"].contains(name)) {
            Some(name) => {
                Err((format!("sent a message with the unknown key `{name}`"), "move the key into `body`"))
            }
            None => Ok(envelope),
        }
    }
}

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Fields(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Fields<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(entry) = map.next_entry()? {
            self.0.push(entry);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_body_is_kept_as_written() {
        let line = br#"{"id": 3, "dest": "n\u0031", "src": "n0", "body": {"n": 18446744073709551617}}"#;
        let Envelope { src, dest, body } = Envelope::parse(line).unwrap();
        assert_eq!((&*src, &*dest, body), ("n0", "n1", r#"{"n": 18446744073709551617}"#));
    }

    #[test]
    fn each_flaw_is_named() {
        for (line, expected) in [
            (&b"starting"[..], "not a message"),
            (b"[1]", "not a message"),
            (b"\xff", "UTF-8"),
            (b"{'src': 'n0'}", "invalid JSON"),
            (br#"{"src":"n0","dest":"n1","body":{}}{"src""#, "invalid JSON"),
            (br#"{"src":null,"dest":"n1","body":{}}"#, "`src`"),
            (br#"{"src":"n0","dest":"n1","body":"{}"}"#, "`body`"),
            (br#"{"src":"n0","dest":"n1","body":{},"type":1}"#, "`type`"),
        ] {
            let (problem, _) = Envelope::parse(line).err().expect(expected);
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
