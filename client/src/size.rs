//! The syntax of sizes, shared by every command and file format.
//!
//! A bare `K` is documented as 1,024 bytes, as in `du -h`, and `KB` as 1,000. `bytesize` reads both as 1,000.

use std::ops::RangeInclusive;

/// Parses a number of bytes, or a decimal number with a unit in either case. `KB`, `MB`, `GB` and `TB` are powers of
/// 1,000. `KiB`, `Ki` and `K`, and so on, are powers of 1,024.
///
/// # Errors
/// Returns a message for the user if `text` is malformed, or the size is outside `range` or does not fit a `T`.
pub fn parse<T: TryFrom<u64>>(text: &str, range: RangeInclusive<u64>) -> Result<T, String> {
    let bytes = try_parse(text).ok_or("expected a size, like 4096, 64KiB, 500MB or 1.5GiB")?;
    match T::try_from(bytes) {
        Ok(size) if range.contains(&bytes) => Ok(size),
        _ if *range.end() == u64::MAX => Err(format!("expected {} or more bytes", range.start())),
        _ => Err(format!("expected {} to {} bytes", range.start(), range.end())),
    }
}

fn try_parse(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text[number.len()..].to_ascii_lowercase();
    let number = number.trim();
    let unit_bytes: u64 = match unit.as_str() {
        "" | "b" => return number.parse().ok(),
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "t" | "ti" | "tib" => 1 << 40,
        _ => return None,
    };
    let bytes = (number.parse::<f64>().ok()? * unit_bytes as f64).round();
    if number.starts_with('-') || !(0.0..u64::MAX as f64).contains(&bytes) {
        return None;
    }
    #[expect(clippy::cast_possible_truncation, reason = "it is a whole number within the range")]
    Some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_bytes_and_units() {
        for (text, bytes) in [
            ("4096", 4096_u64),
            ("7B", 7),
            ("64k", 64 << 10),
            ("2Mi", 2 << 20),
            ("500 MB", 500_000_000),
            ("1.5GiB", 3 << 29),
            ("1MB", 1_000_000),
            ("1.001kb", 1_001),
            (" .5g", 1 << 29),
            ("1e3MB", 1_000_000_000),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse(text, 0..=u64::MAX), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn rejects_malformed_sizes_and_those_out_of_range() {
        for text in ["", "M", "1.5", "-1K", "1.2.3K", "1é", "1e3", "99999999999T", "0", "1025K"] {
            assert!(parse::<u64>(text, 1..=1 << 20).is_err(), "{text}");
        }
        for text in ["nan G", "inf G", "1e30G", "16777216T", "-0.0001K", "1,5G"] {
            assert!(parse::<u64>(text, 0..=u64::MAX).is_err(), "{text}");
        }
    }
}
