//! The time in which a value went missing: from the operation that was missed to its first miss.
//!
//! A checker proves a loss with the write and a final read, which may be minutes apart. The reads in between narrow
//! that down, whatever the model. They give the first miss, and they clear the faults before a sighting, provided that
//! the nodes which miss the value were seen to have it. A node that was not may have lacked it since the write.

use std::collections::BTreeSet;

use ordeal_client::wire::NodeId;
use ordeal_history::display::moment;

const SIGHTING: &str = "last sighting";

/// An operation that shows whether a node had the value in question. `T` is the operation in the model's own terms.
#[derive(Debug, Clone, Copy)]
pub(super) struct Look<'a, T> {
    pub(super) item: T,
    pub(super) node: Option<&'a str>,
    pub(super) invoked_ns: u64,
    pub(super) ended_ns: u64,
    pub(super) has_value: bool,
}

/// An operation that changed the data, and that a read misses.
#[derive(Debug, Clone, Copy)]
pub(super) struct Missed<'a, T> {
    pub(super) look: Look<'a, T>,
    /// `write` or `removal`.
    pub(super) noun: &'static str,
    /// Whether it is the last of several that went missing together.
    pub(super) is_last: bool,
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
pub(crate) struct Interval {
    pub(super) from_ns: u64,
    pub(super) until_ns: u64,
    /// A fault that began before this may still be the cause. The first miss can be mere lag, if it was on another
    /// node than the sighting.
    pub(super) deadline_ns: u64,
    /// The node that failed, if it is known to be only one.
    pub(super) node: Option<NodeId>,
    /// The noun for the operation that was missed, if the interval begins with it.
    pub(super) missed: Option<&'static str>,
    /// Names it in a sentence: `between the write (1.000 s) and the first miss (2.000 s)`.
    pub(super) period: String,
}

impl Scope {
    /// Returns the scope of a value that a final read, the `culprit`, lacks. It is not lost everywhere if another node
    /// had it when that one already missed it, and was never seen without it.
    pub(super) fn of_loss<'a, T: Copy>(looks: &[Look<'a, T>], culprit: Look<'a, T>) -> Scope {
        let Some(seen) = Bracket::of(looks, culprit, Scope::Lost).last_seen else { return Scope::Lost };
        let own_miss = Bracket::of(looks, culprit, Scope::Divergent).first_miss;
        let has_holder_lost_it = looks
            .iter()
            .any(|look| !look.has_value && look.node == seen.node && look.invoked_ns > seen.ended_ns);
        if own_miss.ended_ns < seen.invoked_ns && !has_holder_lost_it {
            Scope::Divergent
        } else {
            Scope::Lost
        }
    }
}

impl<'a, T: Copy> Missed<'a, T> {
    /// Returns the last of the acknowledged `updates` that the first miss lacks and that a final read lacks too. A fault
    /// that takes many updates at once cannot have come before the last of them.
    ///
    /// The final read must have a later one. A replica that has stopped for good misses all that follow its fault.
    pub(super) fn last_of(
        updates: &[Look<'a, T>],
        first_miss: Look<'a, T>,
        is_in_first_miss: impl Fn(T) -> bool,
        is_in_final_read: impl Fn(T) -> bool,
    ) -> Option<Look<'a, T>> {
        let last_kept = updates.iter().rposition(|update| is_in_final_read(update.item))?;
        let mut earlier =
            updates[..last_kept].iter().copied().filter(|it| it.ended_ns < first_miss.invoked_ns);
        earlier.rfind(|update| !is_in_first_miss(update.item) && !is_in_final_read(update.item))
    }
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

    /// Returns its time. That begins with the operation that was `missed` or a later sighting, or else with the run.
    pub(super) fn interval(
        &self,
        missed: Option<Missed<'a, T>>,
        looks: &[Look<'a, T>],
        scope: Scope,
    ) -> Interval {
        let miss = self.first_miss;
        let missing_nodes =
            BTreeSet::from_iter(looks.iter().filter(|it| !it.has_value).map(|look| look.node));
        let had_value = |node: &Option<&str>| {
            looks.iter().any(|look| look.has_value && look.node == *node && look.ended_ns < miss.invoked_ns)
        };
        let start = match (self.last_seen, missed) {
            (Some(seen), Some(Missed { look, .. }))
                if look.invoked_ns <= seen.ended_ns && missing_nodes.iter().all(had_value) =>
            {
                Some((SIGHTING.to_owned(), seen.ended_ns))
            }
            (_, Some(Missed { look, noun, is_last })) => {
                let adjective = if is_last { "last missed " } else { "" };
                Some((format!("{adjective}{noun}"), look.invoked_ns))
            }
            (Some(seen), None) => Some((SIGHTING.to_owned(), seen.ended_ns)),
            (None, None) => None,
        };
        let from_ns = start.as_ref().map_or(0, |(_, at_ns)| *at_ns);
        // Once the node that had the value lacks it too, the damage is done.
        let holder = self.last_seen.or(missed.map(|missed| missed.look)).and_then(|look| look.node);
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
        let period = match start {
            Some((name, _)) => format!("between the {name} ({}) and {end}", moment(from_ns)),
            None => format!("before {end}"),
        };
        let node = match miss.node {
            Some(node) if scope != Scope::Lost && missing_nodes.len() == 1 => node.parse().ok(),
            _ => None,
        };
        let missed = missed.filter(|missed| missed.look.invoked_ns == from_ns).map(|missed| missed.noun);
        Interval { from_ns, until_ns: miss.ended_ns, deadline_ns, node, missed, period }
    }
}

impl Interval {
    /// Returns an interval after which no fault can be the cause.
    pub(crate) fn new(from_ns: u64, until_ns: u64, period: String) -> Interval {
        Interval { from_ns, until_ns, deadline_ns: until_ns, node: None, missed: None, period }
    }
}
