//! Masks the parts of a path or a log line that vary, so that repetitions of one event compare equal.

/// Stands for a number, an id, an address or a time.
const MASK: char = '#';
/// The longest template, in characters. The start of a line says what it is about.
const TEMPLATE_CHARS_MAX: usize = 120;
/// The rest of a line is not looked at.
const LINE_BYTES_MAX: usize = 2_048;
/// The shortest name that mixed case and digits mark as random.
const RANDOM_CHARS_MIN: usize = 6;
const DATE_WORDS: [&str; 19] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec", "Mon", "Tue", "Wed",
    "Thu", "Fri", "Sat", "Sun",
];

/// Masks the numbers in a path: `wal/0000002a-17.log` becomes `wal/#-#.log`.
pub fn path(path: &str) -> String {
    let mut masked = String::with_capacity(path.len());
    for (word, separator) in words(path) {
        let has = |test: fn(&char) -> bool| word.chars().any(|letter| test(&letter));
        let is_random =
            word.len() >= RANDOM_CHARS_MIN && has(char::is_ascii_uppercase) && has(char::is_ascii_lowercase);
        // A third of the names from `mkstemp` and its like have no digit.
        let name = masked.rsplit('/').next().unwrap_or_default();
        let is_suffix = word.len() == RANDOM_CHARS_MIN && (name.contains("tmp") || name.contains("temp"));
        let is_temporary = (word.starts_with("tmp") || name.ends_with("tmp.") || is_suffix) && is_random;
        let is_hex = word.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_temporary || (has(char::is_ascii_digit) && (is_random || is_hex)) {
            masked.push(MASK);
        } else {
            for letter in word.chars().map(|letter| if letter.is_ascii_digit() { MASK } else { letter }) {
                if letter != MASK || !masked.ends_with(MASK) {
                    masked.push(letter);
                }
            }
        }
        masked.extend(separator.map(|letter| if letter.is_control() { '?' } else { letter }));
    }
    masked
}

/// Reduces a log line to its template. Each word with a digit is masked, and masks that only punctuation
/// separates become one, so that lists of any length agree.
pub fn template(line: &str) -> String {
    template_within(line, TEMPLATE_CHARS_MAX)
}

/// Like [`template`], with another limit on the length.
pub fn template_within(line: &str, chars_max: usize) -> String {
    let line = without_colours(&line[..line.floor_char_boundary(LINE_BYTES_MAX)]);
    let (mut template, mut chars) = (String::new(), 0);
    // The end of the last mask, while no word has followed it.
    let mut open = None;
    for (word, separator) in words(&line) {
        if word.bytes().any(|byte| byte.is_ascii_digit()) || DATE_WORDS.contains(&word) {
            match open {
                Some(end) => template.truncate(end),
                None => template.push(MASK),
            }
            open = Some(template.len());
        } else if !word.is_empty() {
            template.push_str(word);
            (open, chars) = (None, chars + word.chars().count());
        }
        match separator {
            Some(letter) if letter.is_whitespace() || letter.is_control() => {
                template.extend((!template.ends_with(' ')).then_some(' '));
            }
            separator => template.extend(separator),
        }
        if chars >= chars_max {
            break;
        }
    }
    String::from_iter(template.trim().chars().take(chars_max)).trim_end().to_owned()
}

/// Splits text into runs of letters and digits, each with the character after it. A run may be empty.
fn words(text: &str) -> impl Iterator<Item = (&str, Option<char>)> {
    text.split_inclusive(|letter: char| !letter.is_alphanumeric()).map(|piece| {
        match piece.chars().next_back().filter(|letter| !letter.is_alphanumeric()) {
            Some(last) => (&piece[..piece.len() - last.len_utf8()], Some(last)),
            None => (piece, None),
        }
    })
}

/// Removes the escape sequences that set a terminal's colours. A library would remove all others too, which a log must
/// still show, and from which stored signatures were derived.
pub fn without_colours(line: &str) -> String {
    let mut pieces = line.split("\x1b[");
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        match piece.trim_start_matches(|it: char| it.is_ascii_digit() || it == ';').strip_prefix('m') {
            Some(rest) => plain.push_str(rest),
            None => plain.extend(["\x1b[", piece]),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_keep_their_names_and_lose_their_numbers() {
        for (raw, masked) in [
            ("member/wal/000000000000002a-0000000000001f3c.wal", "member/wal/#-#.wal"),
            ("temp-4711.rdb", "temp-#.rdb"),
            ("g12/segment007", "g#/segment#"),
            ("version-2/log.1a0000001", "version-#/log.#"),
            ("db/.a8Xk2Q", "db/.#"),
            ("db/.tmpyzPCgb", "db/.#"),
            ("db/tmp.yzPCgb", "db/tmp.#"),
            ("pack/tmp_idx_lEqUHS", "pack/tmp_idx_#"),
            ("tmp/Report", "tmp/Report"),
            ("db/currentEpoch.tmp", "db/currentEpoch.tmp"),
            ("a\nb", "a?b"),
        ] {
            assert_eq!(path(raw), masked);
        }
    }

    #[test]
    fn lines_that_differ_only_in_values_share_a_template() {
        for (line, expected) in [
            (
                "2026-01-02T03:04:05.6Z \x1b[32mINFO\x1b[0m  elected term=7 votes=[1, 2, 3]",
                "# INFO elected term=# votes=[#]",
            ),
            ("91:M 26 Dec 2026 03:04:05.678 * Ready in 1.5ms", "#:M # * Ready in #"),
            ("peer 8e9e05c52164694d at 10.0.0.2:2380 is inactive", "peer # at # is inactive"),
            ("\u{7}\t", ""),
        ] {
            assert_eq!(template(line), expected);
        }
        assert_eq!(template(&"é ".repeat(10_000)).chars().count(), TEMPLATE_CHARS_MAX - 1);
    }
}
