//! The time in which a value went missing: from its last sighting to its first miss.
//!
//! A checker proves a loss with the write and a final read, which may be minutes apart. The reads in between narrow
//! that down, whatever the model.

use ordeal_history::display::moment;

/// An operation that shows whether a node had the value in question. `T` is the operation in the model's own terms.
#[derive(Debug, Clone, Copy)]
pub(super) struct Look<'a, T> {
    pub(super) item: T,
    pub(super) node: Option<&'a str>,
    pub(super) invoked_ns: u64,
    pub(super) ended_ns: u64,
    pub(super) has_value: bool,
}

/// Whose reads count as sightings and misses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The value is lost everywhere, so those of all nodes.
    Lost,
    /// One replica lacks it for good. That others still have it does not tell when this one fell behind.
    Divergent,
    /// One replica lacked it for a time.
    Stale,
}

/// The two operations between which the value went missing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bracket<'a, T> {
    pub(super) last_seen: Option<Look<'a, T>>,
    pub(super) first_miss: Look<'a, T>,
}

/// The time in which to look for the fault that caused an anomaly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Interval {
    pub(super) from_ns: u64,
    pub(super) until_ns: u64,
    /// A fault that began before this may still be the cause. The first miss can be mere lag, if it was on another
    /// node than the sighting.
    pub(super) deadline_ns: u64,
    /// Names it in a sentence: `between the write (1.000 s) and the first miss (2.000 s)`.
    pub(super) period: String,
}

impl<'a, T: Copy> Bracket<'a, T> {
    /// Goes back from the miss `culprit` to the start of the unbroken series of misses that it belongs to.
    pub(super) fn of(looks: &[Look<'a, T>], culprit: Look<'a, T>, scope: Scope) -> Bracket<'a, T> {
        let counted =
            || looks.iter().copied().filter(|look| scope == Scope::Lost || look.node == culprit.node);
        let sightings = counted().filter(|look| look.has_value && look.ended_ns < culprit.invoked_ns);
        let last_seen = sightings.max_by_key(|look| look.ended_ns);
        let seen_ns = last_seen.map_or(0, |look| look.ended_ns);
        let misses = counted().filter(|look| !look.has_value && look.invoked_ns > seen_ns);
        Bracket { last_seen, first_miss: misses.min_by_key(|look| look.ended_ns).unwrap_or(culprit) }
    }

    /// Returns its time. Without a sighting, that begins with the `write`, or else with the run.
    pub(super) fn interval(
        &self,
        write: Option<Look<'a, T>>,
        looks: &[Look<'a, T>],
        scope: Scope,
    ) -> Interval {
        let miss = self.first_miss;
        let start = self.last_seen.or(write);
        let from_ns = match start {
            Some(look) if look.ended_ns < miss.invoked_ns => look.ended_ns,
            // A write may be read, and then missed, before it is acknowledged.
            Some(look) => look.invoked_ns,
            None => 0,
        };
        // Once the node that had the value lacks it too, the damage is done.
        let holder = start.and_then(|look| look.node);
        let on_holder =
            looks.iter().filter(|it| !it.has_value && it.node == holder && it.invoked_ns > from_ns);
        let deadline_ns = match scope {
            Scope::Lost | Scope::Divergent if holder != miss.node => {
                on_holder.map(|look| look.ended_ns).min().unwrap_or(u64::MAX)
            }
            _ => miss.ended_ns,
        };
        let place = match miss.node {
            Some(node) if scope != Scope::Lost => format!(" on {node}"),
            _ => String::new(),
        };
        let end = format!("the first miss{place} ({})", moment(miss.ended_ns));
        let period = match (self.last_seen, write) {
            (Some(_), _) => format!("between the last sighting ({}) and {end}", moment(from_ns)),
            (None, Some(_)) => format!("between the write ({}) and {end}", moment(from_ns)),
            (None, None) => format!("before {end}"),
        };
        Interval { from_ns, until_ns: miss.ended_ns, deadline_ns, period }
    }
}

impl Interval {
    /// Returns an interval after which no fault can be the cause.
    pub(super) fn new(from_ns: u64, until_ns: u64, period: String) -> Interval {
        Interval { from_ns, until_ns, deadline_ns: until_ns, period }
    }
}
