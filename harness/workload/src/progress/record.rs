//! The successes of some operations, and their misses since the last one.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_system::op::Completion;

use super::Attempt;

/// Fewer successes may have been luck, unless the first attempt was one.
const SUCCESSES_MIN: u64 = 3;
/// A single miss is normal at any time.
const MISSES_MIN: u64 = 2;
/// Operations that have missed this often without any success have had their chance.
const FUTILE_MISSES_MIN: u64 = 10;
/// Without another miss for this time, on top of twice the time of the last, the clients are no longer trying.
const MISS_AGE_MAX: Duration = Duration::from_secs(5);
const FOUND_NOTHING: &str = "it found nothing to do";

/// Operations that do not work.
#[derive(Debug, PartialEq, Eq)]
pub struct Failing {
    /// Their kind, or their key.
    pub name: String,
    pub misses: u64,
    pub last_error: String,
}

#[derive(Default)]
pub(super) struct Record {
    successes: u64,
    /// Whether the first attempt was a success.
    has_begun_well: bool,
    /// When the latest success was sent.
    last_success: Option<Instant>,
    misses: Option<Misses>,
}

struct Misses {
    count: u64,
    first_ended: Instant,
    /// When the last miss was sent to each node.
    sent: BTreeMap<Option<NodeId>, Instant>,
    recent_until: Instant,
    last_error: String,
}

impl Record {
    pub(super) fn note(&mut self, attempt: Attempt<'_>, is_success: bool) {
        let Attempt { node, completion, sent, ended, .. } = attempt;
        if is_success {
            self.has_begun_well |= self.successes == 0 && self.misses.is_none();
            self.successes += 1;
            self.last_success = self.last_success.max(Some(sent));
            self.misses = None;
            return;
        }
        // It has hung since before a success, which is the later news.
        if Some(sent) < self.last_success {
            return;
        }
        let misses = self.misses.get_or_insert_with(|| Misses {
            count: 0,
            first_ended: ended,
            sent: BTreeMap::new(),
            recent_until: ended,
            last_error: String::new(),
        });
        misses.count += 1;
        misses.sent.insert(node, sent);
        misses.recent_until = ended + MISS_AGE_MAX + 2 * (ended - sent);
        let error = match completion {
            Completion::Failed(error) | Completion::Unknown(error) => error,
            Completion::Ok(_) | Completion::Answered(..) => FOUND_NOTHING,
        };
        error.clone_into(&mut misses.last_error);
    }

    pub(super) fn successes(&self) -> u64 {
        self.successes
    }

    pub(super) fn last_success(&self) -> Option<Instant> {
        self.last_success
    }

    pub(super) fn last_error(&self) -> Option<&str> {
        Some(&self.misses.as_ref()?.last_error)
    }

    /// Returns whether the last attempt was a miss, and not long ago.
    pub(super) fn is_recent(&self, now: Instant) -> bool {
        self.misses.as_ref().is_some_and(|misses| now < misses.recent_until)
    }

    pub(super) fn is_in_use(&self, now: Instant) -> bool {
        self.is_recent(now) || self.last_success.is_some_and(|sent| now < sent + MISS_AGE_MAX)
    }

    pub(super) fn has_failed_since_before(&self, moment: Instant) -> bool {
        self.misses.as_ref().is_some_and(|misses| misses.first_ended <= moment)
    }

    /// Returns whether each of `nodes` has had a miss since `since`, or a client that finds its own way has.
    pub(super) fn was_missed_by_all(&self, nodes: &[NodeId], since: Instant) -> bool {
        let Some(misses) = &self.misses else { return false };
        let has_missed = |node| misses.sent.get(&node).is_some_and(|sent| *sent >= since);
        misses.count >= MISSES_MIN && (has_missed(None) || nodes.iter().all(|&node| has_missed(Some(node))))
    }

    /// Returns whether the operations have worked before, have not since `since`, and still fail.
    pub(super) fn keeps_failing(&self, since: Instant, now: Instant) -> bool {
        let has_worked = self.has_begun_well || self.successes >= SUCCESSES_MIN;
        has_worked
            && self.last_success < Some(since)
            && self.miss_count() >= MISSES_MIN
            && self.is_recent(now)
    }

    /// Returns whether they have often been tried, and have never worked.
    pub(super) fn is_futile(&self) -> bool {
        self.successes == 0 && self.miss_count() >= FUTILE_MISSES_MIN
    }

    pub(super) fn describe(&self, name: &str) -> Failing {
        let last_error = self.last_error().unwrap_or_default().to_owned();
        Failing { name: name.to_owned(), misses: self.miss_count(), last_error }
    }

    fn miss_count(&self) -> u64 {
        self.misses.as_ref().map_or(0, |misses| misses.count)
    }
}
