//! Derives finer times from choices about the order within each tick.
//!
//! A *link* is a return after which its client makes, or may make, a call in the same tick. Only the order of a tick's
//! links matters, because it is most lenient to put every other call first and every other return last. A tick with `n`
//! links is therefore widened to `n + 1` nanoseconds. The link in *slot* `k` returns at the offset `k`, and its client's
//! next call is at `k + 1`. A link without a slot stays concurrent with that call.

use std::collections::BTreeMap;
use std::ops::Range;

use rustc_hash::{FxHashMap, FxHashSet};

use super::{Run, Ties};
use crate::linear::Entry;
use crate::operation::Operation;

/// The times of an operation in one trial.
#[derive(Debug, Clone, Copy)]
pub(in crate::check) struct Timing {
    pub(in crate::check) called_ns: u64,
    /// Meaningless if the operation never ended.
    pub(in crate::check) ended_ns: u64,
    /// Whether its order among its client's operations is still open. A checker that goes by the order of a client must
    /// not rely on this one's.
    pub(in crate::check) is_unordered: bool,
}

/// For each tick, the links that have slots, in the order of those.
pub(super) type Choices = Vec<Vec<usize>>;

pub(super) struct Link {
    pub(super) operation: usize,
    pub(super) tick: usize,
    run: usize,
}

/// The links of one object at one time.
pub(super) struct Tick {
    pub(super) object: usize,
    pub(super) time_ns: u64,
    /// A range of [`Schedule::links`], whose order is the first guess.
    pub(super) links: Range<usize>,
    /// The first and the last nanosecond of the widened tick.
    first_ns: u64,
    last_ns: u64,
}

pub(super) struct Schedule<'a> {
    ties: &'a Ties,
    /// By object and time.
    pub(super) ticks: Vec<Tick>,
    pub(super) links: Vec<Link>,
    tick_of_run: Vec<usize>,
    /// The times if no link has a slot.
    widened: Vec<Timing>,
}

/// The slot of each operation's return, if it has one.
type Slots = Vec<Option<u64>>;

impl Timing {
    pub(in crate::check) fn apply(&self, operation: &mut Operation) {
        operation.invoked_ns = self.called_ns;
        if let Some((time_ns, _)) = &mut operation.returned {
            *time_ns = self.ended_ns;
        }
    }

    /// Gives each entry the times of its operation, which `owners` names.
    pub(in crate::check) fn apply_to_trace<O, R>(
        timings: &[Timing],
        owners: impl IntoIterator<Item = usize>,
        trace: &mut [Entry<O, R>],
    ) {
        for (entry, owner) in trace.iter_mut().zip(owners) {
            entry.called = timings[owner].called_ns;
            if let Some((time_ns, _)) = &mut entry.returned {
                *time_ns = timings[owner].ended_ns;
            }
        }
    }
}

impl<'a> Schedule<'a> {
    pub(super) fn new(ties: &'a Ties) -> Self {
        let mut runs_by_tick: BTreeMap<(usize, u64), Vec<usize>> = BTreeMap::new();
        for (number, run) in ties.runs.iter().enumerate() {
            let object = ties.spans[ties.members(run)[0]].object;
            runs_by_tick.entry((object, run.time_ns)).or_default().push(number);
        }
        let tick_of_run = vec![0; ties.runs.len()];
        let mut schedule =
            Schedule { ties, ticks: Vec::new(), links: Vec::new(), tick_of_run, widened: Vec::new() };
        for ((object, time_ns), runs) in runs_by_tick {
            let start = schedule.links.len();
            schedule.add_links(&runs);
            let links = start..schedule.links.len();
            schedule.ticks.push(Tick { object, time_ns, links, first_ns: 0, last_ns: 0 });
        }
        schedule.widen();
        schedule
    }

    /// Returns the times that enforce the chosen orders, and nothing else.
    pub(super) fn partial(&self, choices: &Choices) -> Vec<Timing> {
        let mut slots = vec![None; self.widened.len()];
        for chosen in choices {
            self.assign_slots(chosen.iter().copied(), &mut slots);
        }
        self.timings(&slots)
    }

    /// Returns times that enforce the chosen orders and keep the order of every client.
    pub(super) fn complete(&self, choices: &Choices) -> Vec<Timing> {
        let mut slots = vec![None; self.widened.len()];
        for (tick, chosen) in self.ticks.iter().zip(choices) {
            let mut order = Vec::new();
            for &link in chosen {
                order.extend(tick.links.clone().filter(|&other| self.precedes(other, link)));
                order.push(link);
            }
            self.assign_slots(order.into_iter().chain(tick.links.clone()), &mut slots);
        }
        self.timings(&slots)
    }

    /// Divides the runs into *views*, which have all runs of a client or none, and no two runs in one tick.
    pub(super) fn views(&self) -> Vec<Vec<usize>> {
        let client_of = |run: usize| {
            let span = &self.ties.spans[self.ties.members(&self.ties.runs[run])[0]];
            (span.object, span.client)
        };
        let mut views: Vec<Vec<usize>> = Vec::new();
        let mut taken = FxHashSet::default();
        let all = Vec::from_iter(0..self.ties.runs.len());
        for own in all.chunk_by(|&one, &other| client_of(one) == client_of(other)) {
            let is_free =
                |view: &usize| own.iter().all(|&run| !taken.contains(&(*view, self.tick_of_run[run])));
            let view = (0..views.len()).find(is_free).unwrap_or(views.len());
            if view == views.len() {
                views.push(Vec::new());
            }
            views[view].extend_from_slice(own);
            taken.extend(own.iter().map(|&run| (view, self.tick_of_run[run])));
        }
        views
    }

    /// Returns the times that enforce the known order of the clients in a view. They need no choice.
    pub(super) fn of_view(&self, view: &[usize]) -> Vec<Timing> {
        let mut slots = vec![None; self.widened.len()];
        for run in view.iter().map(|&run| &self.ties.runs[run]) {
            // The unordered members are the last links, and share a slot.
            let mut slot = 0;
            for at in self.links_of(run) {
                slots[at] = Some(slot);
                slot += u64::from(!self.ties.is_unordered(at, run));
            }
        }
        let mut timings = self.timings(&slots);
        for at in self.ties.unordered() {
            timings[at].is_unordered = true;
        }
        timings
    }

    /// Returns the indexes at which a link can join the chosen ones of its tick.
    pub(super) fn places(&self, link: usize, chosen: &[usize]) -> Range<usize> {
        let first = chosen.iter().rposition(|&other| self.precedes(other, link)).map_or(0, |index| index + 1);
        let last = chosen.iter().position(|&other| self.precedes(link, other)).unwrap_or(chosen.len());
        Range { start: first, end: last + 1 }
    }

    /// Whether the order of a client puts one link of a tick before another.
    fn precedes(&self, one: usize, other: usize) -> bool {
        let run = &self.ties.runs[self.links[one].run];
        let is_unordered = |link: usize| self.ties.is_unordered(self.links[link].operation, run);
        self.links[one].run == self.links[other].run
            && one < other
            && !(is_unordered(one) && is_unordered(other))
    }

    fn links_of(&self, run: &'a Run) -> impl Iterator<Item = usize> + use<'a> {
        let ties = self.ties;
        let members = ties.members(run);
        let last = members[members.len() - 1];
        members.iter().copied().filter(move |&at| {
            ties.spans[at].succeeds_at(run.time_ns) && (at != last || ties.is_unordered(at, run))
        })
    }

    /// Adds the links of the next tick, as if each client's were evenly spaced.
    fn add_links(&mut self, runs: &[usize]) {
        let tick = self.ticks.len();
        let mut spaced = Vec::new();
        for &run in runs {
            self.tick_of_run[run] = tick;
            let own = Vec::from_iter(self.links_of(&self.ties.runs[run]));
            for (number, &operation) in (1u64..).zip(&own) {
                spaced.push(((number << 32) / (own.len() as u64 + 1), Link { operation, tick, run }));
            }
        }
        spaced.sort_by_key(|(fraction, link)| (*fraction, link.operation));
        self.links.extend(spaced.into_iter().map(|(_, link)| link));
    }

    /// Makes room in each tick. Later times move only if the clock has no nanoseconds to spare.
    fn widen(&mut self) {
        let mut widths: FxHashMap<u64, u64> = FxHashMap::default();
        for tick in &self.ticks {
            let width = widths.entry(tick.time_ns).or_default();
            *width = (tick.links.len() as u64).max(*width);
        }
        let spans = &self.ties.spans;
        let mut times = Vec::from_iter(spans.iter().map(|span| span.called_ns));
        times.extend(spans.iter().filter_map(|span| span.ended_ns));
        times.sort_unstable();
        times.dedup();
        let mut ranges = Vec::with_capacity(times.len());
        let mut free_ns = 0;
        for &time_ns in &times {
            let first_ns = time_ns.max(free_ns);
            let last_ns = first_ns.saturating_add(widths.get(&time_ns).copied().unwrap_or(0));
            ranges.push(first_ns..=last_ns);
            free_ns = last_ns.saturating_add(1);
        }

        let range = |time_ns: u64| &ranges[times.partition_point(|&other_ns| other_ns < time_ns)];
        for tick in &mut self.ticks {
            (tick.first_ns, tick.last_ns) = range(tick.time_ns).clone().into_inner();
        }
        self.widened = Vec::from_iter(spans.iter().map(|span| Timing {
            called_ns: *range(span.called_ns).start(),
            ended_ns: *range(span.ended_ns.unwrap_or(span.called_ns)).end(),
            is_unordered: false,
        }));
    }

    /// Numbers the links of one tick. A link that occurs again keeps its first slot.
    fn assign_slots(&self, order: impl Iterator<Item = usize>, slots: &mut Slots) {
        let mut next = 0;
        for link in order {
            let slot = &mut slots[self.links[link].operation];
            if slot.is_none() {
                *slot = Some(next);
                next += 1;
            }
        }
    }

    fn timings(&self, slots: &Slots) -> Vec<Timing> {
        let mut timings = self.widened.clone();
        let mut members = Vec::new();
        for (run, &tick) in self.ties.runs.iter().zip(&self.tick_of_run) {
            members.clear();
            members.extend_from_slice(self.ties.members(run));
            self.time_run(run, &self.ticks[tick], &mut members, slots, &mut timings);
        }
        timings
    }

    /// Sets the times that the members of a run have in its tick.
    fn time_run(&self, run: &Run, tick: &Tick, members: &mut [usize], slots: &Slots, timings: &mut [Timing]) {
        let spans = &self.ties.spans;
        // The slot of a member that ends in a later tick belongs to that one.
        let slot_of = |at: usize| if spans[at].succeeds_at(run.time_ns) { slots[at] } else { None };
        if run.has_unordered {
            members.sort_by_key(|&at| (spans[at].called_ns, !spans[at].is_instant(), slot_of(at)));
        }

        // Each call follows the client's last link with a slot.
        let mut called_ns = tick.first_ns;
        let mut previous_slot = None;
        for &at in &*members {
            if let Some(slot) = previous_slot
                && previous_slot != slot_of(at)
            {
                called_ns = tick.first_ns.saturating_add(slot + 1);
            }
            if spans[at].called_ns == run.time_ns {
                timings[at].called_ns = called_ns;
            }
            previous_slot = slot_of(at);
        }

        // Each return is in its slot, or else as late as the client's next one.
        let mut ended_ns = tick.last_ns;
        let last_called_ns = called_ns;
        for &at in members.iter().rev().filter(|&&at| spans[at].ended_ns == Some(run.time_ns)) {
            match slot_of(at).map(|slot| tick.first_ns.saturating_add(slot)) {
                Some(slot_ns) if slot_ns < last_called_ns => ended_ns = slot_ns,
                None if self.ties.is_unordered(at, run) => {
                    timings[at].is_unordered = spans[at].is_acknowledged;
                    continue;
                }
                Some(_) | None => {}
            }
            timings[at].ended_ns = ended_ns;
        }
    }
}
