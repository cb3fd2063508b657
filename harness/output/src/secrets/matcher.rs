//! Finds secrets in bytes, in each form that they take on the way into a file: escaped, encoded or cut short.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use aho_corasick::{AhoCorasick, AhoCorasickKind, MatchKind};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ordeal_history::display::printable;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use super::registry::{Lifetime, Secret};
use super::{placeholder, rules, vault};
use crate::escape::{Escaped, markdown};

/// A shorter secret may be part of an id or a checksum by chance, so it counts only as a whole word.
const SUBSTRING_BYTES_MIN: usize = 8;
/// The lengths of what is left of a secret beside the `…` of a shortened text. No such text is longer.
const FRAGMENT_BYTES: Range<usize> = 6..400;
const URL_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The escapes of Ordeal's own files and of most logs: JSON, also inside a page; HTML; Markdown; a shell; a terminal.
const ESCAPES: [fn(&str) -> String; 7] = [
    json,
    |text| json(text).replace('<', "\\u003c"),
    |text| Escaped(text).to_string(),
    // Most escapers of HTML, maud among them, leave apostrophes alone.
    |text| Escaped(text).to_string().replace("&#39;", "'"),
    markdown,
    |text| text.replace('\'', r"'\''"),
    printable,
];

/// The meaning of the placeholder of an escaped secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Precision {
    /// The secret itself, which is right for a reader that restores it after decoding the file.
    Value,
    /// The bytes that it replaces.
    Exact,
}

pub(super) struct Matcher {
    secrets: Vec<Secret>,
    automaton: AhoCorasick,
    /// For each pattern, the index of its secret.
    owners: Vec<usize>,
}

impl Matcher {
    pub(super) fn new(secrets: Vec<Secret>) -> Matcher {
        // Of equal patterns the first wins, and a secret may be another's encoding.
        let mut patterns = Vec::from_iter(secrets.iter().map(|secret| secret.value.clone()));
        let mut owners = Vec::from_iter(0..secrets.len());
        for (index, secret) in secrets.iter().enumerate() {
            patterns.extend(forms(&secret.value));
            owners.resize(patterns.len(), index);
        }
        let automaton = AhoCorasick::builder()
            .match_kind(MatchKind::LeftmostLongest)
            .kind(Some(AhoCorasickKind::ContiguousNFA))
            .build(patterns)
            .expect("the sizes of the inputs are limited");
        Matcher { secrets, automaton, owners }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.secrets.is_empty()
    }

    pub(super) fn longest(&self) -> usize {
        self.automaton.max_pattern_len()
    }

    /// Returns the position of each occurrence, and its secret.
    pub(super) fn find(&self, bytes: &[u8]) -> Vec<(Range<usize>, &Secret)> {
        if self.is_empty() {
            return Vec::new();
        }
        let matches = self.automaton.find_iter(bytes);
        let mut found =
            Vec::from_iter(matches.map(|it| (it.range(), &self.secrets[self.owners[it.pattern()]])));
        found.retain(|(range, _)| stands_alone(bytes, range));
        if !found.is_empty() {
            // Masking twice changes nothing, even if a secret is part of its own name.
            let masked = Vec::from_iter(placeholder::find(bytes).map(|placeholder| placeholder.range));
            found.retain(|(range, _)| {
                let next = masked.partition_point(|other| other.end <= range.start);
                masked.get(next).is_none_or(|other| other.start >= range.end)
            });
        }
        found
    }

    pub(super) fn replace<'a>(&self, bytes: &'a [u8], precision: Precision) -> Cow<'a, [u8]> {
        let replacements = self.find(bytes).into_iter().map(|(range, secret)| {
            let value = if precision == Precision::Exact { &bytes[range.clone()] } else { &secret.value };
            let id = vault::id(value);
            if precision == Precision::Exact || secret.lifetime == Lifetime::Kept {
                vault::keep(&id, value);
            }
            (range, placeholder::text(&secret.name, &id).into_bytes())
        });
        splice(bytes, replacements)
    }
}

/// Replaces ranges that are in order and do not overlap.
pub(super) fn splice(
    bytes: &[u8],
    replacements: impl Iterator<Item = (Range<usize>, Vec<u8>)>,
) -> Cow<'_, [u8]> {
    let mut spliced = Vec::new();
    let mut from = 0;
    for (range, replacement) in replacements {
        if range.start >= from {
            spliced.extend_from_slice(&bytes[from..range.start]);
            spliced.extend(replacement);
            from = range.end;
        }
    }
    if from == 0 {
        return Cow::Borrowed(bytes);
    }
    spliced.extend_from_slice(&bytes[from..]);
    Cow::Owned(spliced)
}

fn forms(value: &[u8]) -> BTreeSet<Vec<u8>> {
    let mut forms = BTreeSet::from([percent_encode(value, URL_ESCAPED).to_string()]);
    if value.len() >= SUBSTRING_BYTES_MIN {
        forms.extend((0..3).map(|offset| base64_within(value, offset)));
    }
    if let Ok(text) = str::from_utf8(value) {
        // A command in a page is escaped twice.
        for once in ESCAPES.map(|escape| escape(text)) {
            forms.extend(ESCAPES.map(|escape| escape(&once)));
            forms.insert(once);
        }
        let is_plain = ESCAPES.iter().all(|escape| escape(text) == text);
        for fragment in fragments(text) {
            if !is_plain {
                forms.extend(ESCAPES.map(|escape| escape(&fragment)));
            }
            forms.insert(fragment);
        }
    }
    forms.into_iter().map(String::into_bytes).collect()
}

/// Returns what can be left of a text beside the `…` where Ordeal has shortened it.
fn fragments(text: &str) -> Vec<String> {
    let mut fragments = Vec::new();
    // The lines of a key are secrets of their own.
    if text.contains('\n') {
        return fragments;
    }
    for (at, _) in text.char_indices().skip(1) {
        let (start, end) = text.split_at(at);
        if FRAGMENT_BYTES.contains(&start.len()) {
            fragments.push(format!("{start}…"));
        }
        if FRAGMENT_BYTES.contains(&end.len()) {
            fragments.push(format!("…{end}"));
        }
    }
    fragments
}

/// Returns the characters that depend on `value` alone if `offset` other bytes come before it, as `user:` does in
/// HTTP's basic authentication.
fn base64_within(value: &[u8], offset: usize) -> String {
    let padded = [&[0; 2][..offset], value].concat();
    STANDARD_NO_PAD.encode(&padded)[(offset * 8).div_ceil(6)..padded.len() * 8 / 6].to_owned()
}

fn json(text: &str) -> String {
    let quoted = serde_json::Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

/// Returns whether a match is the secret, rather than part of a longer word or one of the numbers in a result.
fn stands_alone(bytes: &[u8], range: &Range<usize>) -> bool {
    let before = &bytes[..range.start];
    let next = bytes.get(range.end);
    // The letter of an escape, as in `\n`, ends a word too.
    let follows_word =
        before.last().is_some_and(u8::is_ascii_alphanumeric) && !before[..before.len() - 1].ends_with(b"\\");
    let is_whole = !follows_word && !next.is_some_and(u8::is_ascii_alphanumeric);
    if str::from_utf8(&bytes[range.clone()]).is_ok_and(rules::is_number) {
        return is_whole && (before.last().is_none_or(|byte| b"=\"'".contains(byte)) || next == Some(&b'@'));
    }
    is_whole || range.len() >= SUBSTRING_BYTES_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(values: &[&str], text: &str) -> String {
        let secret = |value: &&str| Secret {
            name: "A".to_owned(),
            value: (*value).into(),
            lifetime: Lifetime::Process,
        };
        let matcher = Matcher::new(values.iter().map(secret).collect());
        let found = matcher.find(text.as_bytes()).into_iter().map(|(range, _)| (range, b"X".to_vec()));
        String::from_utf8(splice(text.as_bytes(), found).into_owned()).unwrap()
    }

    #[test]
    fn a_secret_is_found_in_each_form() {
        let secret = "a<b\"c'd e_f";
        for form in [
            secret,
            r#"a<b\"c'd e_f"#,
            r#"a\u003cb\"c'd e_f"#,
            "a&lt;b&quot;c&#39;d e_f",
            r"a&lt;b&quot;c&#39;\&#39;&#39;d e_f",
            r#"a\<b"c'd e\_f"#,
            "a%3Cb%22c%27d%20e_f",
            "a<b\"c'd…",
            "…c'd e_f",
            "…c&#39;d e_f",
        ] {
            assert_eq!(masked(&[secret], &format!("-p{form}!")), "-pX!", "{form}");
        }
        for user in ["a:", "ab:", "abc:"] {
            let header = STANDARD_NO_PAD.encode(format!("{user}{secret}"));
            assert!(masked(&[secret], &header).len() <= 8, "{header}");
        }
    }

    #[test]
    fn short_secrets_and_numbers_leave_other_values_alone() {
        let line = r#"{"crc":"001a2b00","at_ns":482913,"set":["pin=482913"],"log":"\n1a2b a://b:482913@c"}"#;
        let expected = r#"{"crc":"001a2b00","at_ns":482913,"set":["pin=X"],"log":"\nX a://b:X@c"}"#;
        assert_eq!(masked(&["1a2b", "482913"], line), expected);
    }

    #[test]
    fn a_placeholder_is_not_masked_again() {
        let placeholder = placeholder::text("DB_PASSWORD", "000000000001");
        assert_eq!(
            masked(&["DB_PASSWORD"], &format!("{placeholder} DB_PASSWORD")),
            format!("{placeholder} X")
        );
    }
}
