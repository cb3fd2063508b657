//! Orders the events of a history by their times, where the order of the lines says nothing.
//!
//! A log that all clients append to has its lines in real-time order, and needs no clock. Logs of single clients have
//! only their times, whether they are concatenated or still in several files. [`survey`] tells the two apart, [`merge`]
//! sorts the lines of one file or several, and [`split`] recognizes files that belong together.

pub(super) mod merge;
mod split;
pub(super) mod survey;

use std::str::FromStr;

pub use split::Relation;

/// What decides the order of the events in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// The order of the lines, as for Jepsen's checkers. In a table, it orders only a client's rows with equal times.
    Lines,
    /// The times. Events of different clients with equal times are concurrent.
    Times,
}

impl FromStr for Order {
    type Err = String;

    fn from_str(name: &str) -> Result<Order, String> {
        match name {
            "lines" => Ok(Order::Lines),
            "times" => Ok(Order::Times),
            _ => Err("expected `lines` or `times`".to_owned()),
        }
    }
}

/// An invocation or a completion, as far as its order is concerned.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moment {
    pub(super) time_ns: u64,
    /// Identifies the event, and ascends with the events of one process.
    pub(super) position: usize,
    pub(super) process: u32,
    pub(super) is_invocation: bool,
}

/// No test lasts this long, so times that are further apart have different origins or units.
const SPAN_YEARS_MAX: u64 = 10;
const YEAR_NS: u64 = 365 * 24 * 3600 * 1_000_000_000;

/// Two invocations whose times cannot be from one clock.
pub(super) struct DistantTimes {
    pub(super) first: Moment,
    pub(super) last: Moment,
}

impl DistantTimes {
    pub(super) const HINT: &str = "record all times with one clock and in one unit";

    pub(super) fn describe(&self) -> String {
        let years = (self.last.time_ns - self.first.time_ns) / YEAR_NS;
        format!("the times cannot be trusted: this operation begins {years} years after another")
    }
}

/// Sorts events by time. Among equal times, invocations come first and completions last, as far as the order of each
/// process allows.
pub(super) fn sort(moments: &mut [Moment]) -> Result<(), DistantTimes> {
    moments.sort_by_key(|moment| moment.time_ns);
    for tie in moments.chunk_by_mut(|one, other| one.time_ns == other.time_ns) {
        if tie.len() > 1 {
            sort_tie(tie);
        }
    }
    let first = moments.iter().find(|moment| moment.is_invocation);
    let last = moments.iter().rfind(|moment| moment.is_invocation);
    match (first, last) {
        (Some(&first), Some(&last)) if last.time_ns - first.time_ns > SPAN_YEARS_MAX * YEAR_NS => {
            Err(DistantTimes { first, last })
        }
        _ => Ok(()),
    }
}

/// Orders events with one time. Where they can be concurrent, a reader of the lines then finds them so.
pub(super) fn sort_tie(tie: &mut [Moment]) {
    tie.sort_unstable_by_key(|moment| (moment.process, moment.position));
    let mut opening = Vec::new();
    let mut between = Vec::new();
    let mut closing = Vec::new();
    for mut own in tie.chunk_by(|one, other| one.process == other.process) {
        if let [first, rest @ ..] = own
            && first.is_invocation
        {
            opening.push(*first);
            own = rest;
        }
        if let [rest @ .., last] = own
            && !last.is_invocation
        {
            closing.push(*last);
            own = rest;
        }
        between.extend_from_slice(own);
    }
    opening.sort_unstable_by_key(|moment| moment.position);
    tie.copy_from_slice(&[opening, between, closing].concat());
}
