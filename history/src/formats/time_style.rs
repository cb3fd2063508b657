//! Writes times as a file has them, which is the inverse of [`super::time`].
//!
//! No text is kept. A time is written with the fewest decimal places that any time of the file has, and with more if it
//! needs them. That reproduces a fixed number of places, and also the shortest form that Python and Go write. In any
//! other file, the result lacks only trailing zeros.

use jiff::Timestamp;
use jiff::tz::Offset;
use rustc_hash::FxHashMap;
use serde::Serialize;

use super::time::{Stamp, Unit};

const SECOND_NS: u64 = Unit::Seconds as u64;

/// The way in which a time is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct TimeStyle {
    #[serde(flatten)]
    pub(super) shape: Shape,
    /// The least number of decimal places.
    pub(super) decimals: u8,
}

/// All of a style but its decimal places.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "shape", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(super) enum Shape {
    Number {
        unit_ns: u64,
        /// The symbol of the unit, unless that was only assumed.
        unit: Option<&'static str>,
    },
    Date {
        /// What stands between the day and the hour.
        separator: char,
        zone: Zone,
        offset_seconds: i32,
    },
}

/// How a date ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Zone {
    /// With its seconds.
    Local,
    /// With `Z`.
    Utc,
    /// With an offset such as `+01:00`.
    Offset,
}

/// The styles of all times of a history.
#[derive(Debug, Clone)]
pub(crate) struct WrittenTimes {
    /// The style of the first time.
    usual: Option<TimeStyle>,
    /// The times that have another shape, such as those of a file from another time zone.
    unusual: FxHashMap<u64, TimeStyle>,
    resolution_ns: u64,
}

impl TimeStyle {
    /// Whole numbers without a unit.
    const PLAIN: TimeStyle = TimeStyle { shape: Shape::Number { unit_ns: 1, unit: None }, decimals: 0 };

    /// Whether the times are dates, or numbers whose unit the file or the user states.
    #[must_use]
    pub fn has_unit(self) -> bool {
        !matches!(self.shape, Shape::Number { unit: None, .. })
    }

    /// Whether the times are whole numbers without a unit, which may count anything.
    #[must_use]
    pub fn is_plain(self) -> bool {
        self.shape == TimeStyle::PLAIN.shape
    }

    /// Whether a text is a time in some style.
    #[must_use]
    pub fn is_time(text: &str) -> bool {
        Stamp::of_text(text).is_some_and(|stamp| stamp != Stamp::Missing)
    }

    /// Formats a time that the file has or could have.
    #[must_use]
    pub fn format(self, time_ns: u64) -> String {
        match self.shape {
            Shape::Number { unit_ns, unit } => {
                let number = format!("{}{}", time_ns / unit_ns, fraction(time_ns, unit_ns, self.decimals));
                unit.map_or_else(|| number.clone(), |unit| format!("{number} {unit}"))
            }
            Shape::Date { separator, zone, offset_seconds } => {
                let instant =
                    Timestamp::from_nanosecond(time_ns.into()).expect("any u64 is before the year 9999");
                let date = Offset::from_seconds(offset_seconds).unwrap_or(Offset::UTC).to_datetime(instant);
                let sign = if offset_seconds < 0 { '-' } else { '+' };
                let minutes = offset_seconds.abs() / 60;
                let zone = match zone {
                    Zone::Local => String::new(),
                    Zone::Utc => "Z".to_owned(),
                    Zone::Offset => format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60),
                };
                let clock = format!("{:02}:{:02}:{:02}", date.hour(), date.minute(), date.second());
                format!(
                    "{}{separator}{clock}{}{zone}",
                    date.date(),
                    fraction(time_ns, SECOND_NS, self.decimals)
                )
            }
        }
    }

    /// Parses a number if the times are numbers, and a date if they are dates.
    pub(crate) fn parse(self, text: &str) -> Option<u64> {
        let stamp = Stamp::of_text(text)?;
        let unit = match (self.shape, stamp) {
            (Shape::Number { unit_ns, .. }, Stamp::Number { .. }) => Unit::of_length(unit_ns),
            (Shape::Date { .. }, Stamp::Date { .. } | Stamp::LocalDate { .. }) => None,
            _ => return None,
        };
        stamp.to_ns(unit).ok()?
    }
}

impl Default for WrittenTimes {
    fn default() -> WrittenTimes {
        WrittenTimes { usual: None, unusual: FxHashMap::default(), resolution_ns: SECOND_NS }
    }
}

impl WrittenTimes {
    /// Adds a time. One that is missing has no style.
    #[inline]
    pub(super) fn note(&mut self, time_ns: u64, style: Option<TimeStyle>) {
        let Some(style) = style else { return };
        while !time_ns.is_multiple_of(self.resolution_ns) {
            self.resolution_ns /= 10;
        }
        let usual = self.usual.get_or_insert(style);
        if usual.shape == style.shape {
            usual.decimals = usual.decimals.min(style.decimals);
        } else {
            self.unusual.insert(time_ns, style);
        }
    }

    pub(crate) fn usual(&self) -> TimeStyle {
        self.usual.unwrap_or(TimeStyle::PLAIN)
    }

    pub(crate) fn resolution_ns(&self) -> u64 {
        self.resolution_ns
    }

    pub(super) fn style_at(&self, time_ns: u64) -> TimeStyle {
        self.unusual.get(&time_ns).copied().unwrap_or_else(|| self.usual())
    }

    /// Formats a time. One that a checker has put between two steps of the clock is rounded down.
    pub(crate) fn format(&self, time_ns: u64) -> String {
        let time_ns = self.rounded(time_ns);
        self.style_at(time_ns).format(time_ns)
    }

    /// Formats a duration in the unit of the numbers, or in milliseconds between dates.
    pub(crate) fn format_duration(&self, time_ns: u64) -> String {
        let shape = match self.usual().shape {
            Shape::Date { .. } => Shape::of_numbers(Some(Unit::Milliseconds), None),
            numbers @ Shape::Number { .. } => numbers,
        };
        TimeStyle { shape, decimals: 0 }.format(self.rounded(time_ns))
    }

    fn rounded(&self, time_ns: u64) -> u64 {
        time_ns - time_ns % self.resolution_ns
    }
}

impl Shape {
    /// A unit is shown only if it is `stated`. The one that fractions suggest is a guess.
    pub(super) fn of_numbers(stated: Option<Unit>, implied: Option<Unit>) -> Shape {
        let unit_ns = stated.or(implied).unwrap_or(Unit::Nanoseconds) as u64;
        Shape::Number { unit_ns, unit: stated.map(Unit::symbol) }
    }
}

/// Returns the point and the digits after it, for a unit that is a power of ten.
fn fraction(time_ns: u64, unit_ns: u64, decimals_min: u8) -> String {
    let places = unit_ns.ilog10() as usize;
    let all = format!("{:0places$}", time_ns % unit_ns);
    let digits = all.trim_end_matches('0');
    // Digits below a nanosecond were dropped, and need not have been zeros.
    let width = usize::from(decimals_min).min(places);
    if digits.is_empty() && width == 0 { String::new() } else { format!(".{digits:0<width$}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the times of a file, and writes them again.
    fn rewritten(texts: &[&str], stated: Option<Unit>) -> Vec<String> {
        let stamps = Vec::from_iter(texts.iter().map(|text| Stamp::of_text(text).unwrap()));
        let implied = stamps.iter().filter_map(|stamp| stamp.implied_unit()).min();
        let mut times = WrittenTimes::default();
        let mut times_ns = Vec::new();
        for stamp in stamps {
            let time_ns = stamp.to_ns(stated.or(implied)).unwrap().unwrap();
            times.note(time_ns, stamp.style(stated, implied));
            times_ns.push(time_ns);
        }
        times_ns.into_iter().map(|time_ns| times.format(time_ns)).collect()
    }

    #[test]
    fn times_are_written_as_they_were_read() {
        let files: [&[&str]; 9] = [
            &["0", "10", "1735689600000010010"],
            &["0.10", "0.25", "1.00"],
            &["1735689600.0", "1735689600.1", "1735689600.1234567"],
            &["1", "1.5"],
            &["1735689600123.25", "1735689600124.5"],
            &["2025-01-31T12:00:00.010Z", "2025-01-31T12:00:01.000Z"],
            &["2025-01-31T12:00:00Z", "2025-01-31T12:00:00.000000001Z"],
            &["2025-01-31 12:00:00.500000", "2025-12-31 23:59:59.000000"],
            &["2025-01-31T00:30:00.5+01:00", "2025-01-30T20:00:01.5-03:30", "2025-01-31T00:00:00.5+00:00"],
        ];
        for texts in files {
            assert_eq!(rewritten(texts, None), texts);
        }
    }

    #[test]
    fn only_a_stated_unit_is_shown() {
        assert_eq!(rewritten(&["10", "1500.25"], Some(Unit::Milliseconds)), ["10 ms", "1500.25 ms"]);
        assert_eq!(rewritten(&["7"], Some(Unit::Nanoseconds)), ["7 ns"]);
        assert_eq!(rewritten(&["0.30000000000000004"], None), ["0.300000000"]);
    }
}
