//! When a result began. The list has all times in the server's zone, except those whose own zone is not known.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

#[derive(Clone, Copy)]
pub(super) enum Started {
    At(Timestamp),
    /// The local time of the machine on which it ran.
    InUnknownZone(DateTime),
}

impl Started {
    /// Ordeal's names begin with their time, and so do Jepsen's, which go on with their zone.
    pub fn of_name(name: &str) -> Option<Started> {
        if let Ok(time) = name.parse() {
            return Some(Started::At(time));
        }
        let formats = [(19, "%Y-%m-%dT%H-%M-%S"), (15, "%Y%m%dT%H%M%S")];
        let parse = |(length, format)| DateTime::strptime(format, name.get(..length)?).ok();
        formats.into_iter().find_map(parse).map(Started::InUnknownZone)
    }

    /// Returns the time that the list shows, and by which it is sorted.
    pub fn civil(self) -> DateTime {
        match self {
            Started::At(time) => TimeZone::system().to_datetime(time),
            Started::InUnknownZone(time) => time,
        }
    }

    /// Names the zone of [`Started::civil`].
    pub fn zone(self) -> String {
        match self {
            Started::At(time) => time.to_zoned_datetime(TimeZone::system()).strftime("%Z").to_string(),
            Started::InUnknownZone(_) => "(zone unknown)".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_with_a_zone_gives_a_moment() {
        let moment = |name| match Started::of_name(name).unwrap() {
            Started::At(time) => time.to_string(),
            Started::InUnknownZone(time) => time.to_string(),
        };
        assert_eq!(moment("20240106T150018.000Z"), "2024-01-06T15:00:18Z");
        assert_eq!(moment("20240106T150018.000-0500"), "2024-01-06T20:00:18Z");
        assert_eq!(moment("2026-11-22T07-00-12-seed42"), "2026-11-22T07:00:12");
        assert!(Started::of_name("latest").is_none());
    }
}
