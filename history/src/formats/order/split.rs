//! Tells the files of one history, which was split by client, from histories that have nothing to do with each other.
//!
//! Separate tests number their clients alike, whereas the parts of one history have different clients. Only the start of
//! each file is read.

use std::ops::RangeInclusive;

use rustc_hash::FxHashSet;

use crate::formats::jepsen::line::{CLIENT_FIELD, Line, is_nemesis};
use crate::formats::{Form, Input};

/// A clock that started this many times the length of a file before it was not started for that file.
const AGE_MIN: u64 = 1000;

/// How several files are related.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// Each holds some of the clients of one history.
    Parts,
    /// There are signs of that, but too few.
    Doubtful,
    /// Each is a history of its own.
    Separate,
}

/// The clients and the times at the start of a file.
struct Outline {
    clients: FxHashSet<Form>,
    /// Whether the clients' numbers are our own, because the file has none.
    is_anonymous: bool,
    times_ns: Option<RangeInclusive<u64>>,
}

impl Relation {
    /// Compares files. One that is unreadable or has no operations says nothing.
    #[must_use]
    pub fn of(inputs: &[Input]) -> Relation {
        let mut outlines: Vec<Outline> = Vec::new();
        for outline in inputs.iter().filter_map(Outline::of) {
            let namesake = outlines.iter().find(|earlier| earlier.shares_client(&outline));
            if let Some(earlier) = namesake {
                // Each client may call itself 0 in its own log, or one of them may have two logs.
                let have_one_client =
                    outlines.iter().chain([&outline]).all(|outline| outline.clients.len() == 1);
                let is_doubtful = (have_one_client && (earlier.overlaps(&outline) || outlines.len() > 1))
                    || (earlier.overlaps(&outline) && outline.has_shared_clock());
                return if is_doubtful { Relation::Doubtful } else { Relation::Separate };
            }
            outlines.push(outline);
        }
        let [first, others @ ..] = &outlines[..] else { return Relation::Separate };
        if others.is_empty() {
            return Relation::Separate;
        }
        let have_one_client = outlines.iter().all(|outline| outline.clients.len() == 1);
        let have_names = outlines.iter().all(|outline| !outline.is_anonymous);
        let overlap = others.iter().any(|other| first.overlaps(other));
        match (have_names, have_one_client, overlap) {
            (true, true, _) | (true, _, true) | (_, true, true) => Relation::Parts,
            _ => Relation::Doubtful,
        }
    }
}

impl Outline {
    fn of(input: &Input) -> Option<Outline> {
        let mut lines = input.first_lines().ok()?;
        let mut outline = Outline { clients: FxHashSet::default(), is_anonymous: false, times_ns: None };
        let mut line = Line::default();
        while lines.read(&mut line).unwrap_or(false) {
            if is_nemesis(&line.process) {
                continue;
            }
            outline.is_anonymous |= line.process.is_nil();
            outline.clients.insert(line.other(CLIENT_FIELD).unwrap_or(&line.process).clone());
            if let Some(time_ns) = line.time_ns {
                let earlier = outline.times_ns.take().unwrap_or(time_ns..=time_ns);
                outline.times_ns = Some(time_ns.min(*earlier.start())..=time_ns.max(*earlier.end()));
            }
        }
        match lines.clients() {
            None => {}
            Some([Form::Nil]) => outline.is_anonymous = true,
            Some(clients) => outline.clients = clients.iter().cloned().collect(),
        }
        (!outline.clients.is_empty()).then_some(outline)
    }

    fn shares_client(&self, other: &Outline) -> bool {
        !self.is_anonymous && !other.is_anonymous && !self.clients.is_disjoint(&other.clients)
    }

    /// Whether its times count from long before it began, so that another file overlaps it only if both ran at once.
    fn has_shared_clock(&self) -> bool {
        self.times_ns.as_ref().is_some_and(|times| times.start() / AGE_MIN > times.end() - times.start())
    }

    fn overlaps(&self, other: &Outline) -> bool {
        match (&self.times_ns, &other.times_ns) {
            (Some(one), Some(other)) => one.start() <= other.end() && other.start() <= one.end(),
            _ => false,
        }
    }
}
