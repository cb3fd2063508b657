//! Recognizes the tokens that make up most of a history, at the start of a slice.
//!
//! Each function returns its token and the bytes after it. `None` is never an error: it leaves the token to the
//! general parser, which gives the same form for everything that is recognized here.

use super::value::Form;

/// The keywords on almost every line of a history, which are worth not allocating.
const KEYWORDS: [&str; 9] = ["invoke", "ok", "read", "write", "cas", "txn", "append", "r", "w"];

/// Recognizes `nil`, a common keyword or a natural number as a value in an EDN map.
#[inline(always)]
pub(crate) fn scalar(text: &[u8]) -> Option<(Form, &[u8])> {
    let is_end = |rest: &[u8]| matches!(rest.first(), Some(b',' | b' ' | b'}'));
    match text {
        [b':', name @ ..] => keyword(name, is_end),
        [b'n', b'i', b'l', rest @ ..] => is_end(rest).then_some((Form::Nil, rest)),
        _ => natural(text).filter(|(_, rest)| is_end(rest)).map(|(number, rest)| (Form::Int(number), rest)),
    }
}

/// Recognizes the name of a common keyword, if `is_end` accepts what follows it.
#[inline(always)]
pub(super) fn keyword(text: &[u8], is_end: impl Fn(&[u8]) -> bool) -> Option<(Form, &[u8])> {
    for name in KEYWORDS {
        if let Some(rest) = text.strip_prefix(name.as_bytes())
            && is_end(rest)
        {
            return Some((Form::keyword(name), rest));
        }
    }
    None
}

/// Recognizes decimal digits without a leading zero that fit 63 bits. It reads eight bytes at a time, so it gives up
/// near the end of the slice.
#[inline(always)]
pub(super) fn natural(text: &[u8]) -> Option<(i64, &[u8])> {
    const POWERS: [u64; 9] = [1, 10, 100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];
    let (mut number, mut count) = leading_digits(*text.first_chunk()?);
    if count == 0 || (count > 1 && text[0] == b'0') {
        return None;
    }
    let mut rest = &text[count..];
    while count == 8 {
        let digits;
        (digits, count) = leading_digits(*rest.first_chunk()?);
        number = number.checked_mul(POWERS[count])?.checked_add(digits)?;
        rest = &rest[count..];
    }
    Some((i64::try_from(number).ok()?, rest))
}

/// Returns the value and the number of the leading digits, without a loop whose length the processor must guess.
#[inline(always)]
fn leading_digits(bytes: [u8; 8]) -> (u64, usize) {
    const EACH: u64 = u64::from_le_bytes([1; 8]);
    // Digits become 0 to 9. Adding 0x76 sets the top bit of all other bytes, and carries only out of those.
    let values = u64::from_le_bytes(bytes) ^ (EACH * 0x30);
    let others = (values.wrapping_add(EACH * 0x76) | values) & (EACH * 0x80);
    let count = others.trailing_zeros() / 8;
    // The shift drops what follows the digits. Each multiplication then joins neighbouring groups of them.
    let ones = values.unbounded_shl(64 - 8 * count);
    let pairs = (ones.wrapping_mul((10 << 8) + 1) >> 8) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs.wrapping_mul((100 << 16) + 1) >> 16) & 0x0000_ffff_0000_ffff;
    (fours.wrapping_mul((10_000 << 32) + 1) >> 32, count as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_every_length_end_at_any_other_byte() {
        let largest = i64::MAX.to_string();
        let mut numbers = vec!["0".to_owned(), "007".to_owned(), (1_u64 << 63).to_string()];
        for length in 1..=26 {
            let digits = largest.chars().cycle().take(length).collect();
            numbers.extend([digits, "9".repeat(length), format!("1{}", "0".repeat(length))]);
        }
        for digits in &numbers {
            for end in (0..=u8::MAX).filter(|byte| !byte.is_ascii_digit()) {
                let rest = [end, b'1', 0xff, b'2', b'3', b'4', b'5', b'6'];
                let expected = digits.parse::<i64>().ok().filter(|number| number.to_string() == *digits);
                let text = [digits.as_bytes(), &rest].concat();
                assert_eq!(natural(&text), expected.map(|number| (number, &rest[..])), "{digits} {end}");
            }
        }
    }
}
