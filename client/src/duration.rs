//! The duration syntax shared by every command and file format, which is `jiff`'s "friendly" format.

use std::time::Duration;

use jiff::fmt::friendly::{Spacing, SpanParser, SpanPrinter};

/// Parses a decimal number followed by a unit, such as `ns`, `us`, `ms`, `s`, `m`, `min` or `h`, or several of
/// those with descending units, such as `1m30s`.
///
/// The last number may have up to nine decimal places, and a space may precede a unit. The result in
/// milliseconds always fits a `u64`.
///
/// ```
/// assert_eq!(ordeal_client::duration::parse("1.5s").unwrap().as_millis(), 1_500);
/// ```
///
/// # Errors
/// Returns a message for the user if `text` is malformed or out of range.
pub fn parse(text: &str) -> Result<Duration, String> {
    try_parse(text).ok_or_else(|| "expected a number with its unit, like 30s, 1.5s, 500ms or 2m".to_owned())
}

/// Formats a duration exactly and as one word, such as `500ms` or `1h30m`, which [`parse`] reads back.
#[must_use]
pub fn format(duration: Duration) -> String {
    SpanPrinter::new().spacing(Spacing::None).unsigned_duration_to_string(&duration)
}

fn try_parse(text: &str) -> Option<Duration> {
    // `jiff` would read `1,500ms` as 1.5 ms, and `1:30:00` has no unit.
    if text.contains([',', ':']) {
        return None;
    }
    // `jiff` needs a digit after the point, which `3.s` lacks.
    let text = match text.split_once('.') {
        Some((whole, unit)) if !unit.starts_with(char::is_numeric) => &format!("{whole}.0{unit}"),
        _ => text,
    };
    let duration = SpanParser::new().parse_unsigned_duration(text).ok()?;
    u64::try_from(duration.as_millis()).ok()?;
    Some(duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_every_unit_and_fractions() {
        for (text, micros) in [
            ("250us", 250),
            ("1.5ms", 1_500),
            ("+2s", 2_000_000),
            ("12.550 s", 12_550_000),
            ("3.s", 3_000_000),
            ("0s", 0),
            ("0.5m", 30_000_000),
            ("2min", 120_000_000),
            ("1h", 3_600_000_000),
            ("7000ns", 7),
            ("80µs", 80),
            ("1m30s", 90_000_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_micros(micros)), "{text}");
        }
    }

    #[test]
    fn milliseconds_fit_a_u64() {
        assert_eq!(parse("18446744073709551615ms"), Ok(Duration::from_millis(u64::MAX)));
        assert!(parse("18446744073709552s").is_err());
    }

    #[test]
    fn a_formatted_duration_is_parsed_back() {
        for (ms, text) in
            [(0, "0s"), (500, "500ms"), (1_500, "1s500ms"), (65_000, "1m5s"), (90_000_000, "25h")]
        {
            let duration = Duration::from_millis(ms);
            assert_eq!(format(duration), text);
            assert_eq!(parse(text), Ok(duration));
        }
    }

    #[test]
    fn rejects_ambiguous_input() {
        for text in ["1,500ms", "1:30:00", "1s ago", "1M", "1m30", "1m.s", "1..5s"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn rejects_malformed_and_overflowing_input() {
        for text in
            ["", "s", ".s", "30", "-1s", "1.2.3s", "1d", "1é", "1.0000000001s", "9999999999999999999h"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
