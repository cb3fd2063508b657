//! Checks that a history of etcd requests is linearizable, and that its reads of past revisions are right.
//!
//! The revision ties all keys together, so the whole store is one object. The search has to find out which of
//! the unacknowledged requests created the revisions that no reply accounts for; [`facts`] leaves it few
//! choices.

mod causes;
mod facts;
#[cfg(test)]
mod tests;

use std::hash::{Hash, Hasher};

use self::facts::{Facts, Violation};
use super::search::{Found, VALUE_CHARS, confirmed};
use crate::display::Excerpts;
use crate::linear::{Entry, Limits, Model, decide};
use crate::models::etcd::{Etcd, Request, Response};

pub(super) type Exchange = Entry<Request, Response>;

/// Checks a trace. Warnings are added to `warnings`.
pub(super) fn check(trace: &[Exchange], limits: &Limits<'_>, warnings: &mut Vec<String>) -> Found {
    let invalid =
        |(reason, culprits): Violation| Found::Invalid { reason: Some(reason), culprits, open: Vec::new() };
    let revisions = Revisions::of(trace);
    if let Some(violation) = revisions.regression(trace) {
        return invalid(violation);
    }
    let base = revisions.base(trace);
    if base > 1 {
        warnings.push(format!(
            "the history starts at revision {base}, and the store is assumed to be empty there"
        ));
        if trace.iter().any(|entry| predates(entry, base)) {
            return Found::Unknown(format!(
                "replies show data from before revision {base}, where the history starts"
            ));
        }
    }
    let facts = match Facts::of(trace) {
        Ok(facts) => facts,
        Err(violation) => return invalid(violation),
    };
    let past = trace.iter().enumerate().filter_map(|(at, entry)| Some((at, revisions.as_past_read(entry)?)));
    let (origins, entries): (Vec<usize>, Vec<Exchange>) =
        trace.iter().cloned().enumerate().chain(past).unzip();
    let (decision, _) = decide(&Guided { state: Etcd::at(base), facts: &facts }, &entries, limits);
    confirmed(&Etcd::at(base), &entries, decision, |stuck| {
        let mut state = Etcd::at(base);
        stuck.order.iter().for_each(|&at| drop(state.apply(&entries[at].op)));
        let last_write = facts.claimed.get(&state.revision).copied();
        let mut culprits = Vec::from_iter(stuck.culprit.map(|at| origins[at]).into_iter().chain(last_write));
        let replies = stuck.culprit.and_then(|at| {
            let (_, actual) = entries[at].returned.as_ref()?;
            let expected = state.apply(&entries[at].op);
            let causes = causes::of(base, &entries, &stuck.order, &entries[at], &expected);
            culprits.extend(causes.into_iter().map(|cause| origins[cause]));
            Some([actual.to_string(), expected.to_string()])
        });
        let reason = replies.map_or("no order explains all replies".to_owned(), |replies| {
            let excerpts = Excerpts::new(replies.iter().map(String::as_str), "", VALUE_CHARS);
            let [actual, expected] = replies.each_ref().map(|reply| excerpts.cut(reply));
            format!("no order explains the reply [{actual}], which after the longest linearizable prefix would be [{expected}]")
        });
        invalid((reason, culprits))
    })
}

/// Whether a request depends on the state at or before the first revision of the history.
fn predates(entry: &Exchange, base: i64) -> bool {
    let Some((_, response)) = &entry.returned else { return false };
    let guards = entry.op.guards().iter().map(|guard| guard.revision);
    let mut revisions =
        response.results.iter().flat_map(|result| &result.kvs).map(|kv| kv.revision).chain(guards);
    revisions.any(|revision| (1..=base).contains(&revision))
        || matches!(entry.op, Request::Range(_, past) if (1..base).contains(&past))
}

/// The replies that carry a revision, by ascending revision.
struct Revisions {
    /// The revision, and the position in the trace.
    sorted: Vec<(i64, usize)>,
    /// The latest call among the first `n` of them.
    latest_call: Vec<u64>,
    /// The earliest return among all but the first `n`, with its revision and position.
    earliest_return: Vec<(u64, i64, usize)>,
}

impl Revisions {
    fn of(trace: &[Exchange]) -> Self {
        let replies = trace
            .iter()
            .enumerate()
            .filter_map(|(at, entry)| Some((entry.returned.as_ref()?.1.revision?, at)));
        let mut sorted: Vec<(i64, usize)> = replies.collect();
        sorted.sort_unstable();
        let mut latest_call = vec![0; sorted.len() + 1];
        let mut earliest_return = vec![(u64::MAX, 0, 0); sorted.len() + 1];
        for (n, &(_, at)) in sorted.iter().enumerate() {
            latest_call[n + 1] = latest_call[n].max(trace[at].called);
        }
        for (n, &(revision, at)) in sorted.iter().enumerate().rev() {
            let returned = trace[at].returned.as_ref().map_or(u64::MAX, |(time, _)| *time);
            earliest_return[n] = earliest_return[n + 1].min((returned, revision, at));
        }
        Revisions { sorted, latest_call, earliest_return }
    }

    /// Finds a request that began after a higher revision than its own had been returned.
    fn regression(&self, trace: &[Exchange]) -> Option<Violation> {
        self.sorted.iter().find_map(|&(revision, at)| {
            let (returned, higher, other) =
                self.earliest_return[self.sorted.partition_point(|other| other.0 <= revision)];
            (returned < trace[at].called)
                .then(|| (format!("the revision went back from {higher} to {revision}"), vec![at, other]))
        })
    }

    /// Returns the revision at the start: 1, unless the history has too few requests to get from there to its
    /// first.
    fn base(&self, trace: &[Exchange]) -> i64 {
        let Some(&(first, _)) = self.sorted.first() else { return 1 };
        let may_precede = |entry: &&Exchange| {
            let response = entry.returned.as_ref().map(|(_, response)| response);
            entry.called <= self.earliest_return[0].0
                && matches!(entry.op, Request::Txn { .. } | Request::Revoke(_))
                && !Etcd::is_pure(&entry.op, response)
                && response.and_then(|response| response.revision).is_none_or(|revision| revision == first)
        };
        (first - trace.iter().filter(may_precede).map(|_| 1).sum::<i64>()).max(1)
    }

    /// Turns a read of a past revision into an ordinary read during the interval in which that revision was
    /// created.
    fn as_past_read(&self, entry: &Exchange) -> Option<Exchange> {
        let (Request::Range(range, past @ 1..), Some((returned, response))) = (&entry.op, &entry.returned)
        else {
            return None;
        };
        let lower = self.sorted.partition_point(|other| other.0 < *past);
        let returned = self.earliest_return[lower].0.min(*returned);
        response.refusal.is_none().then(|| Entry {
            op: Request::Range(range.clone(), 0),
            called: self.latest_call[lower].min(returned),
            returned: Some((returned, Response { revision: Some(*past), ..response.clone() })),
        })
    }
}

/// The model, without those steps of unacknowledged transactions that are useless or contradict the facts.
#[derive(Clone)]
struct Guided<'a> {
    state: Etcd,
    facts: &'a Facts<'a>,
}

impl Model for Guided<'_> {
    type Op = Request;
    type Ret = Response;

    fn step(&self, request: &Request, response: Option<&Response>) -> Option<Self> {
        let Guided { state, facts } = self;
        let (Request::Txn { guards, .. }, None) = (request, response) else {
            return Some(Guided { state: state.step(request, response)?, facts });
        };
        let revision =
            state.revision.checked_add(1).filter(|revision| !facts.claimed.contains_key(revision))?;
        let actions = request.branch(!guards.iter().all(|guard| state.holds(guard)));
        let state = facts.may_create(revision, actions).then(|| state.step(request, None))??;
        (state.revision == revision && facts.agrees(&state, actions)).then_some(Guided { state, facts })
    }

    fn is_pure(request: &Request, response: Option<&Response>) -> bool {
        Etcd::is_pure(request, response)
    }

    fn heap_bytes(&self) -> usize {
        self.state.heap_bytes()
    }
}

impl PartialEq for Guided<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.state == other.state
    }
}

impl Eq for Guided<'_> {}

impl Hash for Guided<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.state.hash(hasher);
    }
}
