//! Reads times as other programs write them: as integers, as numbers with a fraction, or in RFC 3339.
//!
//! A number has no unit of its own. It gets that of its column, which the user or the column's name can state. Otherwise
//! a column with fractions has seconds, and any other has nanoseconds. A wrong unit changes no order, and is never shown.
//! Digits never pass through a float, which could not hold the nanoseconds of a date.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use super::Form;
use super::error::excerpt;
use super::time_style::{Shape, TimeStyle, Zone};

const BILLION: u64 = 1_000_000_000;

/// The latest time. Jepsen's formats hold no later one, and Go programs write it for "never".
const TIME_MAX: u64 = i64::MAX.cast_unsigned();

/// All units, the largest first.
const UNITS: [Unit; 4] = [Unit::Seconds, Unit::Milliseconds, Unit::Microseconds, Unit::Nanoseconds];

/// The unit of a number, with its length in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unit {
    Nanoseconds = 1,
    Microseconds = 1_000,
    Milliseconds = 1_000_000,
    Seconds = 1_000_000_000,
}

/// A time as it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stamp {
    /// No time: null, a negative number, a date before 1970, or the largest integer.
    Missing,
    Number {
        whole: u64,
        billionths: u64,
        decimals: u8,
    },
    /// A date with its offset from UTC.
    Date {
        time_ns: u64,
        layout: DateLayout,
    },
    /// A date without an offset, which is taken for UTC.
    LocalDate {
        time_ns: u64,
        layout: DateLayout,
    },
}

/// The spelling of a date, which does not affect its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DateLayout {
    has_space: bool,
    decimals: u8,
    zone: Zone,
    offset_seconds: i32,
}

impl Unit {
    pub(super) fn of_length(unit_ns: u64) -> Option<Unit> {
        UNITS.into_iter().find(|unit| *unit as u64 == unit_ns)
    }

    pub(super) fn symbol(self) -> &'static str {
        match self {
            Unit::Nanoseconds => "ns",
            Unit::Microseconds => "µs",
            Unit::Milliseconds => "ms",
            Unit::Seconds => "s",
        }
    }

    pub(super) fn of_word(word: &str) -> Option<Unit> {
        match word.to_lowercase().as_str() {
            "ns" | "nano" | "nanos" | "nanoseconds" => Some(Unit::Nanoseconds),
            "us" | "µs" | "micro" | "micros" | "microseconds" => Some(Unit::Microseconds),
            "ms" | "milli" | "millis" | "milliseconds" => Some(Unit::Milliseconds),
            "s" | "sec" | "secs" | "seconds" => Some(Unit::Seconds),
            _ => None,
        }
    }

    /// Splits the unit off a name such as `start_ms`, `Start (ms)` or `startMs`.
    pub(super) fn split(name: &str) -> (&str, Option<Unit>) {
        let words = name.trim_end_matches([')', ']', ' ']);
        let last_word = match words.rfind(['_', '-', ' ', '(', '[']) {
            Some(separator) => separator + 1,
            None => words.rfind(char::is_uppercase).unwrap_or(0),
        };
        let (stem, word) = words.split_at(last_word);
        match Unit::of_word(word) {
            Some(unit) if !stem.is_empty() => (stem, Some(unit)),
            _ => (name, None),
        }
    }
}

impl Stamp {
    #[inline]
    pub(super) fn of_form(form: &Form) -> Result<Stamp, String> {
        let stamp = match form {
            Form::Nil => Some(Stamp::Missing),
            Form::Int(whole) => Some(u64::try_from(*whole).map_or(Stamp::Missing, Stamp::of_whole)),
            Form::Number(text) | Form::Text(text) => Stamp::of_text(text),
            // EDN's `#inst`.
            Form::Tagged(_, form) => Stamp::of_form(form).ok(),
            _ => None,
        };
        stamp.ok_or_else(|| Stamp::invalid(&form.to_string()))
    }

    pub(super) fn of_text(text: &str) -> Option<Stamp> {
        if let Some(stamp) = Stamp::of_decimal(text) {
            return Some(stamp);
        }
        if let Ok(date) = text.parse::<Timestamp>() {
            let time_ns = since_epoch_ns(date, text).filter(|time_ns| *time_ns < TIME_MAX);
            return Some(
                time_ns
                    .map_or(Stamp::Missing, |time_ns| Stamp::Date { time_ns, layout: DateLayout::of(text) }),
            );
        }
        // A negative number, an infinite one, or one with an exponent.
        if let Ok(number) = text.trim_start_matches('#').parse::<f64>() {
            return Some(Stamp::of_decimal(&number.to_string()).unwrap_or(Stamp::Missing));
        }
        if text.is_empty() {
            return Some(Stamp::Missing);
        }
        let date = Offset::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok()?;
        Some(
            since_epoch_ns(date, text)
                .map_or(Stamp::Missing, |time_ns| Stamp::LocalDate { time_ns, layout: DateLayout::of(text) }),
        )
    }

    /// Completes a sentence about a field that holds no time.
    pub(super) fn invalid(shown: &str) -> String {
        format!("is {}, expected a number or a date such as 2025-01-31T12:00:00.5Z", excerpt(shown))
    }

    /// Returns the unit that a fraction suggests: the largest in which the number is still a time.
    pub(super) fn implied_unit(self) -> Option<Unit> {
        let Stamp::Number { billionths: 1.., .. } = self else { return None };
        UNITS.into_iter().find(|unit| self.to_ns(Some(*unit)).is_ok())
    }

    /// Converts it. Without a `unit`, the first times of the file were whole numbers.
    #[inline]
    pub(super) fn to_ns(self, unit: Option<Unit>) -> Result<Option<u64>, String> {
        let (whole, billionths) = match self {
            Stamp::Missing => return Ok(None),
            Stamp::Date { time_ns, .. } | Stamp::LocalDate { time_ns, .. } => return Ok(Some(time_ns)),
            Stamp::Number { whole, billionths, .. } => (whole, billionths),
        };
        let unit_ns = match unit {
            Some(unit) => unit as u64,
            None if billionths == 0 => return Ok(Some(whole)),
            None => return Err("has a fraction, unlike the first times: pass `--columns unit=s`".to_owned()),
        };
        let time_ns = whole.saturating_mul(unit_ns).saturating_add(billionths * unit_ns / BILLION);
        if time_ns >= TIME_MAX {
            return Err(format!("is {whole}, which is too large for its unit: pass `--columns unit=ns`"));
        }
        Ok(Some(time_ns))
    }

    /// Returns the way in which it is written, given the units that its column states and that its fractions suggest.
    #[inline]
    pub(super) fn style(self, stated: Option<Unit>, implied: Option<Unit>) -> Option<TimeStyle> {
        match self {
            Stamp::Missing => None,
            Stamp::Number { decimals, .. } => {
                Some(TimeStyle { shape: Shape::of_numbers(stated, implied), decimals })
            }
            Stamp::Date { layout, .. } | Stamp::LocalDate { layout, .. } => {
                let DateLayout { has_space, decimals, zone, offset_seconds } = layout;
                let separator = if has_space { ' ' } else { 'T' };
                Some(TimeStyle { shape: Shape::Date { separator, zone, offset_seconds }, decimals })
            }
        }
    }

    fn of_whole(whole: u64) -> Stamp {
        if whole >= TIME_MAX { Stamp::Missing } else { Stamp::Number { whole, billionths: 0, decimals: 0 } }
    }

    /// Parses `12` or `12.5`. Digits beyond the ninth decimal place are dropped, which can only make times equal.
    fn of_decimal(text: &str) -> Option<Stamp> {
        let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        if whole.is_empty() || !is_digits(whole) || !is_digits(fraction) {
            return None;
        }
        let Stamp::Number { whole, .. } = Stamp::of_whole(whole.parse().unwrap_or(u64::MAX)) else {
            return Some(Stamp::Missing);
        };
        let digits = fraction.bytes().chain(std::iter::repeat(b'0')).take(9);
        let billionths = digits.fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
        Some(Stamp::Number { whole, billionths, decimals: u8::try_from(fraction.len()).unwrap_or(u8::MAX) })
    }
}

impl DateLayout {
    /// Examines a valid date.
    fn of(text: &str) -> DateLayout {
        let (day, clock) = text.split_once(['T', 't', ' ']).unwrap_or((text, ""));
        let (clock, ending) = clock.split_at(clock.find(['Z', 'z', '+', '-', '[']).unwrap_or(clock.len()));
        let decimals = clock.split_once(['.', ',']).map_or(0, |(_, digits)| digits.len());
        let zone = match ending.bytes().next() {
            Some(b'Z' | b'z') => Zone::Utc,
            Some(b'+' | b'-') => Zone::Offset,
            _ => Zone::Local,
        };
        // The offset is `+01`, `+0100` or `+01:00`, and the name of a time zone may follow it.
        let digits = ending.bytes().take_while(|byte| *byte != b'[').filter(u8::is_ascii_digit);
        let mut offset_seconds = 0;
        for (digit, seconds) in digits.zip([36_000, 3_600, 600, 60]) {
            offset_seconds += i32::from(digit - b'0') * seconds;
        }
        DateLayout {
            has_space: text[day.len()..].starts_with(' '),
            decimals: u8::try_from(decimals).unwrap_or(u8::MAX),
            zone,
            offset_seconds: if ending.starts_with('-') { -offset_seconds } else { offset_seconds },
        }
    }
}

/// Returns the time of a date that was parsed from `text`.
///
/// jiff reads a leap second as the second before it, which would put it before earlier events. All of it counts as the
/// last instant of its minute instead, which can only make times equal. No other field of a date can be 60.
fn since_epoch_ns(date: Timestamp, text: &str) -> Option<u64> {
    let time_ns = u64::try_from(date.as_nanosecond()).ok()?;
    Some(if text.contains(":60") {
        (time_ns / BILLION * BILLION).saturating_add(BILLION - 1)
    } else {
        time_ns
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leap_second_lies_between_its_neighbours() {
        for zone in ["Z", "", "+01:00"] {
            let time_ns = |date: &str| Stamp::of_text(&format!("{date}{zone}")).unwrap().to_ns(None).unwrap();
            let leap_ns = time_ns("2016-12-31T23:59:60.3");
            assert!(time_ns("2016-12-31T23:59:59.9") < leap_ns, "{zone}");
            assert!(leap_ns < time_ns("2017-01-01T00:00:00"), "{zone}");
        }
    }
}
