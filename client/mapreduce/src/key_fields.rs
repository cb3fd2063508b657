//! The options of Hadoop's `KeyFieldBasedComparator` and `KeyFieldBasedPartitioner`, such as `-k1,1 -k2,2nr`.

/// The parts of a key by which it is sorted or partitioned.
#[derive(Debug, Clone)]
pub(crate) struct KeyFields {
    separator: Vec<u8>,
    parts: Vec<Part>,
}

/// One `-k FIELD[.BYTE][nr][,FIELD[.BYTE][nr]]`. Both count from 1, and 0 in `last` stands for the end.
#[derive(Debug, Clone, Copy)]
struct Part {
    first: (usize, usize),
    last: (usize, usize),
    is_numeric: bool,
    is_reversed: bool,
}

const WHOLE_KEY: Part = Part { first: (1, 1), last: (0, 0), is_numeric: false, is_reversed: false };

impl KeyFields {
    pub fn parse(options: &str, separator: Vec<u8>) -> Option<KeyFields> {
        let (mut words, mut global, mut parts) = (options.split_whitespace(), WHOLE_KEY, Vec::new());
        while let Some(word) = words.next() {
            match word.strip_prefix("-k") {
                Some("") => parts.push(Part::parse(words.next()?)?),
                Some(positions) => parts.push(Part::parse(positions)?),
                None if global.take_flags(word) == "-" => {}
                None => return None,
            }
        }
        for part in parts.iter_mut().filter(|part| !part.is_numeric && !part.is_reversed) {
            (part.is_numeric, part.is_reversed) = (global.is_numeric, global.is_reversed);
        }
        Some(KeyFields { separator, parts: if parts.is_empty() { vec![global] } else { parts } })
    }

    /// The parts that `key` has.
    pub fn select<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        self.parts.iter().filter_map(|part| self.slice(part, key))
    }

    /// Returns bytes that compare as the key does. A missing part sorts first.
    pub fn sort_key(&self, key: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for part in &self.parts {
            let (start, text) = (bytes.len(), self.slice(part, key));
            bytes.push(text.is_some().into());
            match text {
                Some(text) if part.is_numeric => push_number(text, &mut bytes),
                Some(text) => push_terminated(text, &mut bytes),
                None => {}
            }
            if part.is_reversed {
                invert(&mut bytes[start..]);
            }
        }
        bytes
    }

    fn slice<'a>(&self, part: &Part, key: &'a [u8]) -> Option<&'a [u8]> {
        let ends = || memchr::memmem::find_iter(key, &self.separator);
        let start_of = |field: usize| match field.checked_sub(2) {
            Some(earlier) => ends().nth(earlier).map(|end| end + self.separator.len()),
            None => Some(0),
        };
        let start = start_of(part.first.0)?.saturating_add(part.first.1 - 1);
        let end = match part.last {
            (0, _) => None,
            (field, 0) => ends().nth(field - 1),
            (field, byte) => start_of(field).map(|start| start.saturating_add(byte).min(key.len())),
        };
        (start < key.len()).then(|| &key[start..end.unwrap_or(key.len()).max(start)])
    }
}

impl Part {
    fn parse(text: &str) -> Option<Part> {
        let mut part = WHOLE_KEY;
        let mut position = |text, default_byte| {
            let text = part.take_flags(text);
            Some(match text.split_once('.') {
                Some((field, byte)) => (field.parse().ok()?, byte.parse().ok()?),
                None => (text.parse().ok()?, default_byte),
            })
        };
        let (first, last) = text.split_once(',').unwrap_or((text, "0"));
        let (first, last) = (position(first, 1)?, position(last, 0)?);
        (first.0 > 0 && first.1 > 0).then_some(Part { first, last, ..part })
    }

    /// Applies the `n` and `r` at the end of `text`, and returns the rest.
    fn take_flags<'a>(&mut self, text: &'a str) -> &'a str {
        let rest = text.trim_end_matches(['n', 'r']);
        self.is_numeric |= text[rest.len()..].contains('n');
        self.is_reversed |= text[rest.len()..].contains('r');
        rest
    }
}

/// Appends `text` and a zero, so that what follows cannot affect the order. The bytes 0 and 1 are escaped as
/// 1 1 and 1 2.
#[inline]
pub(crate) fn push_terminated(text: &[u8], bytes: &mut Vec<u8>) {
    if text.iter().all(|&byte| byte > 1) {
        bytes.extend_from_slice(text);
    } else {
        for &byte in text {
            if byte > 1 { bytes.push(byte) } else { bytes.extend([1, byte + 1]) }
        }
    }
    bytes.push(0);
}

/// Reverses [`push_terminated`]: returns the bytes of the text, and what follows it.
#[inline]
pub(crate) fn take_terminated(bytes: &[u8]) -> (impl Iterator<Item = u8>, &[u8]) {
    let end = memchr::memchr(0, bytes).unwrap_or(bytes.len());
    let mut escaped = bytes[..end].iter().copied();
    let text = std::iter::from_fn(move || match escaped.next()? {
        1 => Some(escaped.next()? - 1),
        byte => Some(byte),
    });
    (text, bytes.get(end + 1..).unwrap_or_default())
}

/// Appends the decimal number at the start of `text`, exactly: its sign, its magnitude and its digits. Other
/// text counts as zero.
fn push_number(text: &[u8], bytes: &mut Vec<u8>) {
    fn digits(text: &[u8]) -> (&[u8], &[u8]) {
        text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
    }
    let unsigned = text.trim_prefix(b"-");
    let (whole, rest) = digits(&unsigned[unsigned.iter().take_while(|&&byte| byte == b'0').count()..]);
    let fraction = digits(rest.strip_prefix(b".").unwrap_or_default()).0;
    let fraction = &fraction[..fraction.iter().rposition(|&byte| byte != b'0').map_or(0, |last| last + 1)];
    let start = bytes.len();
    bytes.push(0x80);
    bytes.extend(u32::try_from(whole.len()).unwrap_or(u32::MAX).to_be_bytes());
    bytes.extend([whole, fraction, &[0]].concat());
    if unsigned.len() < text.len() && !(whole.is_empty() && fraction.is_empty()) {
        invert(&mut bytes[start..]);
    }
}

fn invert(bytes: &mut [u8]) {
    bytes.iter_mut().for_each(|byte| *byte = !*byte);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_by_the_selected_parts() {
        for (options, ascending) in [
            (
                "-n",
                &[
                    "-10",
                    "-9.5",
                    "-9",
                    "-0.01",
                    "x",
                    "0.01",
                    "0.1",
                    "002",
                    "2.5",
                    "10",
                    "99999999999999999999",
                ][..],
            ),
            ("-r", &["b", "ab", "a\0", "a"]),
            ("-nr", &["10", "9", "-1"]),
            ("-k2,2nr -k1,1", &["z:10", "a:9:z", "b:9:a", "a"]),
            ("-r -k 2 -k1n,1", &["1:b", "2:a:b", "9:a", "10:a"]),
            ("-k1.2,1.3", &["z", "zaaz", "aabb"]),
        ] {
            let fields = KeyFields::parse(options, b":".to_vec()).unwrap();
            let keys: Vec<_> = ascending.iter().map(|key| fields.sort_key(key.as_bytes())).collect();
            assert!(keys.is_sorted_by(|a, b| a < b), "{options}");
        }
    }

    #[test]
    fn malformed_options_are_refused() {
        for options in ["-k", "-k0", "-k1.0", "-k1,x", "-k1g", "-f", "k1"] {
            assert!(KeyFields::parse(options, b":".to_vec()).is_none(), "{options}");
        }
    }
}
