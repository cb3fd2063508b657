//! The result of a `watch`: a list of events, or an object that also moves the watcher past them.
//!
//! `progress` is the server's notice that it has sent all events up to a revision. `compacted` says that the watch
//! has ended because older events are gone, and that a new one can begin after that revision.

use serde_json::Value;

use super::Shape;

pub const SHAPE: Shape = Shape::new(
    "a list of [integer, value], or an object with such `events` and an integer `progress` or `compacted`",
    |result, argument| match result.as_object() {
        Some(fields) => fields.iter().all(|(name, value)| match name.as_str() {
            "events" => Shape::PAIRS.fits(value, argument),
            "progress" | "compacted" => value.is_i64() || value.is_null(),
            _ => false,
        }),
        None => Shape::PAIRS.fits(result, argument),
    },
);

/// Returns the revision after which a watch continues, if it began after `after` and returned `result`.
pub fn next_position(after: i64, result: &Value) -> i64 {
    let events = result.get("events").unwrap_or(result).as_array();
    let last = events.and_then(|events| events.last()?[0].as_i64()).unwrap_or(after);
    ["progress", "compacted"].into_iter().filter_map(|field| result[field].as_i64()).fold(last, i64::max)
}
