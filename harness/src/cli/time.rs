//! Durations and points in time as flags.

pub(super) use ordeal_client::duration::parse;
use ordeal_history::display::Notation;
use ordeal_history::formats::TimeStyle;

/// A time or a duration with its unit, or as a history file writes it. Only the file can tell what that means.
#[derive(Debug, Clone)]
pub(super) struct HistoryTime(String);

impl HistoryTime {
    pub(super) fn parse(text: &str) -> Result<HistoryTime, String> {
        if !TimeStyle::is_time(text) {
            moment(text)?;
        }
        Ok(HistoryTime(text.to_owned()))
    }

    pub(super) fn to_ns(&self, notation: &Notation) -> Result<u64, String> {
        notation.parse_time(&self.0).map_or_else(|| moment(&self.0), Ok)
    }
}

/// Parses a time since the start of a history, such as `12.55s`, into nanoseconds.
pub(super) fn moment(text: &str) -> Result<u64, String> {
    parse(text)?.as_nanos().try_into().map_err(|_| "the time is too large".to_owned())
}
