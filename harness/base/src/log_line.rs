//! Separates the message of a log line from the time, the level, the thread and the logger before it.

use crate::mask;

/// The prefix of a line is looked for in this many bytes.
pub const PREFIX_BYTES_MAX: usize = 256;
/// The field of a structured line that holds its message.
const MESSAGE_FIELDS: [&str; 3] = ["\"msg\":", "\"message\":", " msg="];
/// The levels that a message can do without. That of an error is kept.
const LEVELS: [&str; 9] = ["TRACE", "DEBUG", "INF", "INFO", "NOTICE", "LOG", "WRN", "WARN", "WARNING"];

/// Returns a line without the time, the thread and the logger at its start.
pub fn message(line: &str) -> &str {
    let start = &line[..line.floor_char_boundary(PREFIX_BYTES_MAX)];
    if let Some(at) = MESSAGE_FIELDS.iter().find_map(|field| Some(start.find(field)? + field.len())) {
        return &line[at..];
    }
    let mut rest = without_stamps(line);
    // Log4j and its like end the thread and the logger with a dash. A dash after prose is part of the message.
    if let Some((logger, after)) = rest.split_once(" - ")
        && (rest.len() < line.len() || logger.starts_with('['))
        && logger.len() < PREFIX_BYTES_MAX
        && !logger.split(' ').any(|word| word.len() > 1 && word.chars().all(char::is_lowercase))
    {
        rest = after;
    }
    if rest.is_empty() { line } else { rest }
}

/// An indented line continues a message, as a stack trace does, unless it has a time or a level of its own. Ordeal's own
/// markers begin with dashes.
pub fn begins_message(line: &str) -> bool {
    let is_continuation = line.starts_with([' ', '\t']) && without_stamps(line).len() == line.len();
    !is_continuation && !line.starts_with("--- ")
}

/// Skips the leading words of a line, if they are a time or a level with nothing but ids and punctuation around it.
fn without_stamps(line: &str) -> &str {
    let (mut end, mut has_stamp) = (0, false);
    for piece in line.split_inclusive(' ') {
        let word = piece.trim_matches(|letter: char| !letter.is_alphanumeric());
        let is_level = LEVELS.contains(&word);
        // An address after the stamp may begin the message, and has one colon.
        let is_time =
            word.matches(':').count() > usize::from(has_stamp) && !word.contains(char::is_lowercase);
        let is_id =
            piece.starts_with('[') && piece.trim_end().ends_with(']') && word.contains(char::is_numeric);
        // A number after the stamp may begin the message.
        let is_date = !has_stamp && !mask::template(word).contains(char::is_alphabetic);
        if !(is_level || is_time || is_id || is_date || ["", "UTC"].contains(&word)) {
            break;
        }
        has_stamp |=
            is_level || (is_time && word.ends_with(|letter: char| letter.is_numeric() || letter == 'Z'));
        end += piece.len();
    }
    if has_stamp { &line[end..] } else { line }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_loses_its_prefix_and_none_of_its_words() {
        for (line, expected) in [
            ("WARN - duplicate from store - again", "duplicate from store - again"),
            ("2026-01-02T03:04:05.6Z [INFO]  core: entering standby mode", "core: entering standby mode"),
            ("2026-01-02 03:04:05.678 UTC [734] LOG:  redo starts at 0/6007D0", "redo starts at 0/6007D0"),
            ("2026-01-02 03:04:05.678 UTC [7] FATAL:  no space", "FATAL:  no space"),
            ("91:M 26 Dec 2026 03:04:05.678 * 3 keys loaded", "3 keys loaded"),
            ("2026-01-02 03:04:05,678 [myid:3] - WARN  [Peer[myid=3]:Learner@55] - Truncating", "Truncating"),
            (r#"{"level":"warn","msg":"slow","took":"1s"}"#, r#""slow","took":"1s"}"#),
            ("[main] ERROR org.apache.Learner - Unhandled scenario", "Unhandled scenario"),
            ("3 items lost - sorry", "3 items lost - sorry"),
            ("03:04:05 INFO", "03:04:05 INFO"),
        ] {
            assert_eq!(message(line), expected);
        }
    }
}
