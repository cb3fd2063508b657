//! The duration syntax shared by every command and file format.

use std::time::Duration;

const SECOND_NS: u128 = 1_000_000_000;

/// Parses a decimal number followed by a unit: `us`, `ms`, `s`, `m`, `min` or `h`.
///
/// The number may have up to nine decimal places, and a space may precede the unit. The result in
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

fn try_parse(text: &str) -> Option<Duration> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let unit_ns = match unit.trim_start() {
        "us" => 1_000,
        "ms" => 1_000_000,
        "s" => SECOND_NS,
        "m" | "min" => 60 * SECOND_NS,
        "h" => 3_600 * SECOND_NS,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.len() > 9 {
        return None;
    }
    let billionths: u128 = format!("{fraction:0<9}").parse().ok()?;
    let ns = u128::from(whole.parse::<u64>().ok()?) * unit_ns + billionths * unit_ns / SECOND_NS;
    let (ms, rest_ns) = (u64::try_from(ns / 1_000_000).ok()?, u64::try_from(ns % 1_000_000).ok()?);
    Some(Duration::from_millis(ms) + Duration::from_nanos(rest_ns))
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
        ] {
            assert_eq!(parse(text), Ok(Duration::from_micros(micros)), "{text}");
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
