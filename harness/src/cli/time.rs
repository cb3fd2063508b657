//! Durations and points in time as flags.

pub(super) use ordeal_client::duration::parse;

/// Parses a time since the start of a history, such as `12.55s`, into nanoseconds.
pub(super) fn moment(text: &str) -> Result<u64, String> {
    parse(text)?.as_nanos().try_into().map_err(|_| "the time is too large".to_owned())
}
