//! The syntax of sizes in flags.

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
    let unit_bytes: u128 = match text[number.len()..].to_ascii_lowercase().as_str() {
        "" | "b" => return number.trim_end().parse().ok(),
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
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u64 = format!("{}{fraction}", whole.parse::<u64>().ok()?).parse().ok()?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (u128::from(digits) * unit_bytes / scale).try_into().ok()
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
        ] {
            assert_eq!(parse(text, 0..=u64::MAX), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn rejects_malformed_sizes_and_those_out_of_range() {
        for text in ["", "M", "1.5", "-1K", "1.2.3K", "1é", "1e3", "99999999999T", "0", "1025K"] {
            assert!(parse::<u64>(text, 1..=1 << 20).is_err(), "{text}");
        }
    }
}
