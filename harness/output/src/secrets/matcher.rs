//! Finds secrets in bytes: as they are, with any of their characters escaped, and within Base64.
//!
//! No encoder escapes an ASCII letter or a digit. So the end of the longest run of those is a secret's *anchor*. One
//! automaton finds all anchors, and the rest of the secret is then compared with the bytes on both sides.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;

use aho_corasick::AhoCorasick;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::{placeholder, spellings};

/// A longer secret may be missed where a file or a line is read in parts.
pub const SECRET_BYTES_MAX: usize = 64 << 10;
/// A shorter word or number is often part of another by chance.
const DISTINCT_BYTES_MIN: usize = 8;
/// A longer anchor would only make the automaton larger.
const ANCHOR_BYTES_MAX: usize = 10;

#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    /// The variable with which a reader supplies it.
    pub name: String,
    pub value: Vec<u8>,
}

pub(super) struct Matcher {
    secrets: Vec<Secret>,
    anchors: AhoCorasick,
    /// One for each anchor.
    forms: Vec<Form>,
    spellings: HashMap<char, Vec<String>>,
}

/// The text around the anchor of a secret or of its encoding.
struct Form {
    secret: usize,
    before: String,
    after: String,
}

impl Secret {
    /// Returns whether it is a number that a count or a sum could reach.
    pub fn is_small_number(&self) -> bool {
        self.value.len() < DISTINCT_BYTES_MIN && self.value.iter().all(u8::is_ascii_digit)
    }

    fn is_short_word(&self) -> bool {
        self.value.len() < DISTINCT_BYTES_MIN && self.value.iter().all(u8::is_ascii_alphabetic)
    }
}

impl Matcher {
    pub(super) fn new(secrets: Vec<Secret>) -> Matcher {
        let mut anchors = Vec::new();
        let mut forms = Vec::new();
        let mut spellings = HashMap::from_iter(('\0'..='\x7f').map(|letter| (letter, spellings::of(letter))));
        for (secret, Secret { value, .. }) in secrets.iter().enumerate() {
            let mut add = |anchor: &[u8], before: &str, after: &str| {
                anchors.push(anchor.to_vec());
                forms.push(Form { secret, before: before.to_owned(), after: after.to_owned() });
            };
            let mut texts = Vec::new();
            match String::from_utf8(value.clone()) {
                Ok(text) => texts.push(text),
                Err(_) => add(value, "", ""),
            }
            if value.len() >= DISTINCT_BYTES_MIN {
                texts.extend((0..3).map(|offset| base64_within(value, offset)));
            }
            for text in texts {
                for letter in text.chars().filter(|letter| !letter.is_ascii()) {
                    spellings.entry(letter).or_insert_with(|| spellings::of(letter));
                }
                let runs = text.split(|letter: char| !letter.is_ascii_alphanumeric());
                if let Some(run) = runs.filter(|run| !run.is_empty()).max_by_key(|run| run.len()) {
                    let anchor = &run[run.len().saturating_sub(ANCHOR_BYTES_MAX)..];
                    let (before, after) = text.split_once(anchor).expect("it is a part of the text");
                    add(anchor.as_bytes(), before, after);
                } else if let Some(first) = text.chars().next() {
                    for spelling in &spellings[&first] {
                        add(spelling.as_bytes(), "", &text[first.len_utf8()..]);
                    }
                }
            }
        }
        let anchors = AhoCorasick::new(anchors).expect("the sizes of the inputs are limited");
        Matcher { secrets, anchors, forms, spellings }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.secrets.is_empty()
    }

    /// Returns the position of each occurrence, in order, and its secret. Occurrences that overlap become one.
    pub(super) fn find(&self, bytes: &[u8]) -> Vec<(Range<usize>, &Secret)> {
        if self.is_empty() {
            return Vec::new();
        }
        let mut found = Vec::new();
        for anchor in self.anchors.find_overlapping_iter(bytes) {
            let form = &self.forms[anchor.pattern()];
            let secret = &self.secrets[form.secret];
            if let Some(range) = self.extend(bytes, anchor.range(), form)
                && (!(secret.is_short_word() || secret.is_small_number()) || stands_alone(bytes, &range))
            {
                found.push((range, secret));
            }
        }
        if found.is_empty() {
            return found;
        }
        // Masking twice changes nothing, even if a secret is part of its own name.
        let masked = Vec::from_iter(placeholder::find(bytes).map(|placeholder| placeholder.range));
        found.retain(|(range, _)| {
            let next = masked.partition_point(|other| other.end <= range.start);
            masked.get(next).is_none_or(|other| other.start >= range.end)
        });
        found.sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));
        found.dedup_by(|(later, _), (earlier, _)| {
            let overlaps = later.start < earlier.end;
            if overlaps {
                earlier.end = earlier.end.max(later.end);
            }
            overlaps
        });
        found
    }

    /// Returns the position of the whole form, if the bytes around an anchor spell the rest of it.
    fn extend(&self, bytes: &[u8], anchor: Range<usize>, form: &Form) -> Option<Range<usize>> {
        let follows = |gap: usize, text: &str| bytes[anchor.end + gap..].starts_with(text.as_bytes());
        let precedes = |gap: usize, text: &str| bytes[..anchor.start - gap].ends_with(text.as_bytes());
        let after = self.spelled_length(&form.after, form.after.chars(), follows)?;
        let before = self.spelled_length(&form.before, form.before.chars().rev(), precedes)?;
        Some(anchor.start - before..anchor.end + after)
    }

    /// Returns the bytes that spell `text`, whose `letters` lead away from an anchor. `fits` looks for some text at a
    /// distance from the anchor.
    fn spelled_length(
        &self,
        text: &str,
        letters: impl Iterator<Item = char>,
        fits: impl Fn(usize, &str) -> bool,
    ) -> Option<usize> {
        if fits(0, text) {
            return Some(text.len());
        }
        // One spelling may begin another, as `%` begins `%25`.
        let mut lengths = vec![0];
        for letter in letters {
            for length in std::mem::take(&mut lengths) {
                let fitting = self.spellings[&letter].iter().filter(|spelling| fits(length, spelling));
                lengths.extend(fitting.map(|spelling| length + spelling.len()));
            }
            lengths.sort_unstable();
            lengths.dedup();
            lengths.last()?;
        }
        lengths.pop()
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

/// Returns the characters that depend on `value` alone if `offset` other bytes come before it, as `user:` does in
/// HTTP's basic authentication.
fn base64_within(value: &[u8], offset: usize) -> String {
    let padded = [&[0; 2][..offset], value].concat();
    STANDARD_NO_PAD.encode(&padded)[(offset * 8).div_ceil(6)..padded.len() * 8 / 6].to_owned()
}

/// Returns whether a match is a whole word, or follows an escape, a colour or a flag such as `-p`.
fn stands_alone(bytes: &[u8], range: &Range<usize>) -> bool {
    let begins = match bytes[..range.start] {
        [.., b'\\', _] | [.., b'%', _, _] | [.., b'\\', b'u', _, _, _, _] => true,
        [.., b'0'..=b'9' | b'[', b'm'] | [.., b' ', b'-', b'a'..=b'z'] | [] => true,
        [.., last] => !last.is_ascii_alphanumeric(),
    };
    begins && !bytes.get(range.end).is_some_and(u8::is_ascii_alphanumeric)
}
