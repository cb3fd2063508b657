//! Places the timestamps of a log on the clock of a Jepsen history.
//!
//! Servers spell dates in many ways, but nearly all print the time of day as `HH:MM:SS`. So only that is read, and a
//! log's days are counted by the midnights between its lines. Its time zone is inferred.

use jiff::civil::Time;
use jiff::fmt::temporal::DateTimeParser;

const SECOND_NS: i64 = 1_000_000_000;
const HOUR_NS: i64 = 3_600 * SECOND_NS;
const DAY_NS: i64 = 24 * HOUR_NS;
/// Time zones differ by multiples of this.
const ZONE_STEP_NS: i64 = HOUR_NS / 4;
/// A line this close to the test counts as written during it.
const SLACK_NS: i64 = 5 * 60 * SECOND_NS;
/// A timestamp begins within this many bytes of its line.
const STAMP_OFFSET_MAX: usize = 80;

/// Reads the timestamps of one log, in nanoseconds since the midnight before its first.
#[derive(Default)]
pub(super) struct Stamps {
    pub(super) last_ns: Option<i64>,
}

/// The first and the last timestamp of a log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) first_ns: i64,
    pub(super) last_ns: i64,
}

/// The offset from the timestamps of a node's log to those of the test's own.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Shift {
    pub(super) days_ns: i64,
    pub(super) zone_ns: i64,
}

impl Stamps {
    /// Returns the time of a line, or else that of the one before it.
    pub(super) fn read(&mut self, line: &str) -> Option<i64> {
        if let Some(time_ns) = time_of_day_ns(line) {
            // Lines of different threads are slightly out of order, also around midnight.
            let days_ns = self.last_ns.map_or(0, |last_ns| nearest_multiple(last_ns - time_ns, DAY_NS));
            self.last_ns = Some(time_ns + days_ns);
        }
        self.last_ns
    }
}

impl Shift {
    /// Jepsen collects a log at the end of its test, so the end of the log lies within the test. Its start may be older.
    pub(super) fn between(log: Span, test: Span) -> Shift {
        let days_ns = nearest_multiple(test.last_ns - log.last_ns, DAY_NS);
        let last_ns = log.last_ns + days_ns;
        if (test.first_ns - SLACK_NS..=test.last_ns + SLACK_NS).contains(&last_ns) {
            return Shift { days_ns, zone_ns: 0 };
        }
        // A log that fits into the test began with it, which says more than the time at which it fell silent.
        let is_fresh = log.last_ns - log.first_ns <= test.last_ns - test.first_ns + SLACK_NS;
        let gap_ns = if is_fresh { test.first_ns - (log.first_ns + days_ns) } else { test.last_ns - last_ns };
        Shift { days_ns, zone_ns: nearest_multiple(gap_ns, ZONE_STEP_NS) }
    }

    pub(super) fn zone_minutes(&self) -> i64 {
        self.zone_ns / (60 * SECOND_NS)
    }
}

fn nearest_multiple(value: i64, step: i64) -> i64 {
    (value + step / 2).div_euclid(step) * step
}

/// Finds the first `HH:MM:SS`, with any fraction. An indented line continues a message, and has none.
fn time_of_day_ns(line: &str) -> Option<i64> {
    let bytes = line.as_bytes();
    if line.starts_with([' ', '\t']) {
        return None;
    }
    (0..bytes.len().min(STAMP_OFFSET_MAX)).find_map(|at| {
        let is_inside_number = at > 0 && (bytes[at - 1].is_ascii_digit() || bytes[at - 1] == b':');
        if is_inside_number { None } else { parse(&bytes[at..]) }
    })
}

/// Parses the time with which a text begins.
fn parse(text: &[u8]) -> Option<i64> {
    let [_, _, b':', _, _, b':', _, _, rest @ ..] = text else { return None };
    let mut length = text.len() - rest.len();
    if let [b'.' | b',', fraction @ ..] = rest
        && let digits @ 1.. = fraction.iter().take(9).take_while(|byte| byte.is_ascii_digit()).count()
    {
        length += 1 + digits;
    }
    let time = DateTimeParser::new().parse_time(&text[..length]).ok()?;
    time.duration_since(Time::midnight()).as_nanos().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_day_is_found_in_common_formats() {
        for line in [
            "2024-01-06 00:00:18,500{GMT}\tINFO",
            "INFO [2024-01-06 00:00:18,500] jepsen worker 0",
            r#"{"level":"info","ts":"2024-01-06T00:00:18.500000Z"}"#,
            "I0106 00:00:18.5 1 main.go",
            "12:M 06 Jan 2024 00:00:18.500 * Ready",
        ] {
            assert_eq!(time_of_day_ns(line), Some(18_500_000_000), "{line}");
        }
        for line in ["10.0.0.1:2379", "at 25:00:00", "\tat 00:00:18", "ä"] {
            assert_eq!(time_of_day_ns(line), None, "{line}");
        }
    }

    #[test]
    fn time_goes_on_at_midnight() {
        let mut stamps = Stamps::default();
        let times = ["23:59:59", "00:00:01", "no time", "23:59:58"]
            .map(|line| stamps.read(line).unwrap() / SECOND_NS);
        assert_eq!(times, [86_399, 86_401, 86_401, 86_398]);
    }

    #[test]
    fn a_log_is_moved_only_if_it_ends_outside_the_test() {
        let span =
            |from: i64, to: i64| Span { first_ns: from * 60 * SECOND_NS, last_ns: to * 60 * SECOND_NS };
        let minutes = |log| Shift::between(log, span(600, 660)).zone_minutes();
        assert_eq!(
            [span(601, 610), span(100, 659), span(481, 490), span(0, 539)].map(minutes),
            [0, 0, 120, 120]
        );
    }
}
