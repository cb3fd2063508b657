//! Checks that the deletes of a watched key agree with its changes on when the key was present.
//!
//! Replies and events reveal some of the changes, and revisions give their order. Three things remain to be explained:
//!
//! * A delete that returned `null` needs a moment at which the key was absent.
//! * A delete that returned a revision needs the key to be present just before that revision.
//! * A delete event that no reply claims needs a delete of its own.
//!
//! A write with an unknown outcome can supply what is missing, but only once, and only after it began. If no event
//! shows it, it also needs a *free revision*: one that no known change has and that no watch has passed over.
//!
//! One sweep in the order of the revisions decides this. It lets each delete happen as early as possible and each put
//! as late as possible, which leaves the key absent for longest. It spends an unknown write only when nothing else
//! helps, and then the oldest, because the others stay usable for every later need.

use std::collections::{BTreeSet, VecDeque};

use super::sequence::{Action, Sequence};
use super::{Findings, Witness};
use crate::cold_sort::ColdSort;
use crate::display::Status;

pub(super) const PHANTOM_DELETE: &str = "phantom delete";
pub(super) const WRONG_RESULT: &str = "wrong delete result";

/// Reports the deletes and delete events that no order of the writes explains.
pub(super) fn check(key: &Sequence, findings: &mut Findings) {
    let changes = changes(key);
    let mut sweep = Sweep::new(key, &changes);
    for change in &changes {
        match (change.is_put, change.write) {
            (true, _) => sweep.put(change, findings),
            (false, Some(delete)) => sweep.acknowledged_delete(change, delete, findings),
            (false, None) => sweep.unclaimed_delete(change, findings),
        }
        sweep.applied += 1;
    }
    sweep.finish(findings);
}

/// A change that a reply or an event reveals.
struct Change<'a> {
    revision: i64,
    is_put: bool,
    /// The operation that made it, if that is known.
    write: Option<&'a Witness>,
    /// The first operation that returned it.
    claim: &'a Witness,
    /// The first operation that returned this revision or a higher one. The change happened before that ended.
    proof: &'a Witness,
    /// The number of free revisions between the previous change and this one.
    free_revisions: i64,
}

impl Change<'_> {
    fn deadline_ns(&self) -> u64 {
        self.proof.returned_ns
    }
}

/// Returns the known changes in the order of their revisions.
fn changes(key: &Sequence) -> Vec<Change<'_>> {
    let mut changes = Vec::with_capacity(key.slots.len());
    for (&revision, slot) in &key.slots {
        let write = slot.value.map_or(slot.write, |id| Some(key.values[id].write?.0));
        let claim = key.at(slot.claim);
        changes.push(Change {
            revision,
            is_put: slot.value.is_some(),
            write: write.map(|write| key.at(write)),
            claim,
            proof: claim,
            free_revisions: 0,
        });
    }
    changes.sort_unstable_by_key(|change| change.revision);

    // The lowest start of the watches that end at each change.
    let mut starts = Vec::from_iter(changes.iter().map(|change| change.revision));
    let mut lowest = changes.first().map_or(1, |change| change.revision);
    for (_, (from, events)) in key.reads() {
        lowest = lowest.min(from);
        if let Some((last, _)) = events.last()
            && let Ok(at) = changes.binary_search_by_key(last, |change| change.revision)
        {
            starts[at] = starts[at].min(from);
        }
    }
    // Revisions are positive, unless the history shows that this system has others.
    let origin = if lowest > 0 { 0 } else { i64::MIN };
    let mut watched_from = i64::MAX;
    for at in (0..changes.len()).rev() {
        watched_from = watched_from.min(starts[at]);
        let previous = changes[..at].last().map_or(origin, |change| change.revision);
        changes[at].free_revisions = watched_from.saturating_sub(previous).max(1) - 1;
        if let Some(next) = changes.get(at + 1)
            && next.deadline_ns() < changes[at].deadline_ns()
        {
            changes[at].proof = next.proof;
        }
    }
    changes
}

/// The invocation times of the writes with an unknown outcome that have not been spent, the oldest first.
struct UnknownWrites(VecDeque<u64>);

impl UnknownWrites {
    fn new(mut invocations_ns: Vec<u64>) -> UnknownWrites {
        invocations_ns.sort_unstable();
        UnknownWrites(invocations_ns.into())
    }

    fn has_begun(&self, time_ns: u64) -> bool {
        self.0.front().is_some_and(|invoked_ns| *invoked_ns <= time_ns)
    }

    /// Spends a write that had begun at this time, and returns when it began.
    fn spend(&mut self, time_ns: u64) -> Option<u64> {
        if self.has_begun(time_ns) { self.0.pop_front() } else { None }
    }
}

/// A period in which the key is present.
#[derive(Clone, Copy)]
struct Presence {
    /// The latest time at which it can have begun.
    since_ns: u64,
    /// The deadline of its last put that follows a free revision. An unknown delete at that revision would leave the
    /// key absent until then.
    gap_end_ns: Option<u64>,
}

/// Deletes that returned `null`, and that ran wholly within a [`Presence`].
#[derive(Clone, Copy)]
struct Misses<'a> {
    first_to_end: &'a Witness,
    last_to_begin: &'a Witness,
}

struct Sweep<'a> {
    changes: &'a [Change<'a>],
    /// The number of changes that the sweep has passed.
    applied: usize,
    /// The earliest time at which all of those can have happened.
    now_ns: u64,
    presence: Option<Presence>,
    unknown_puts: UnknownWrites,
    unknown_deletes: UnknownWrites,
    /// The deletes that returned `null` and still need an absent key, in the order of completion.
    unchecked: VecDeque<&'a Witness>,
    /// The same deletes as causes of events: by invocation until they have begun, and then by their end and id.
    upcoming: VecDeque<&'a Witness>,
    begun: BTreeSet<(u64, u64)>,
}

impl<'a> Sweep<'a> {
    fn new(key: &'a Sequence, changes: &'a [Change<'a>]) -> Sweep<'a> {
        let mut unknown_puts = Vec::new();
        let mut unknown_deletes = Vec::new();
        let mut null_deletes = Vec::new();
        for entry in &key.entries {
            let Action::Write { value, position: None, status } = entry.action else { continue };
            match (value, status) {
                (Some(id), Status::Unknown) if key.values[id].claim.is_none() => {
                    unknown_puts.push(entry.at.invoked_ns);
                }
                (None, Status::Unknown) => unknown_deletes.push(entry.at.invoked_ns),
                (None, Status::Ok) => null_deletes.push(&entry.at),
                _ => {}
            }
        }
        let unchecked = null_deletes.clone().into();
        null_deletes.cold_sort_by_key(|delete| delete.invoked_ns);
        Sweep {
            changes,
            applied: 0,
            now_ns: 0,
            presence: None,
            unknown_puts: UnknownWrites::new(unknown_puts),
            unknown_deletes: UnknownWrites::new(unknown_deletes),
            unchecked,
            upcoming: null_deletes.into(),
            begun: BTreeSet::new(),
        }
    }

    fn put(&mut self, change: &Change<'_>, findings: &mut Findings) {
        if let Some(presence) = &mut self.presence
            && change.free_revisions > 0
        {
            presence.gap_end_ns = Some(change.deadline_ns());
        }
        // Other rules report a put that began after its deadline.
        let start_ns = change.write.map_or(0, |put| put.invoked_ns.min(change.deadline_ns()));
        if let Some(misses) = self.advance(start_ns)
            && !self.delete_in_gap(misses)
        {
            self.report(misses, findings);
        }
        self.presence.get_or_insert(Presence { since_ns: change.deadline_ns(), gap_end_ns: None });
    }

    fn acknowledged_delete(&mut self, change: &Change<'_>, delete: &Witness, findings: &mut Findings) {
        if change.claim.precedes(delete) {
            report_phantom(change, findings);
        }
        if let Some(misses) = self.advance(delete.invoked_ns.min(change.deadline_ns()))
            && !self.delete_in_gap(misses)
            && !self.delete_and_put_before(change, misses)
        {
            self.report(misses, findings);
        }
        if self.presence.take().is_some() || self.put_before(change) {
            return;
        }
        let previous = self.changes[..self.applied].last();
        findings.violation(WRONG_RESULT, &[delete, previous.map_or(delete, |change| change.claim)], || {
            let since = previous.map_or_else(
                || "the start".to_owned(),
                |previous| format!("the delete that {} has at revision {}", previous.claim, previous.revision),
            );
            format!(
                "the delete {delete} found the key present at revision {}, but no put can have created it since {since}",
                change.revision
            )
        });
    }

    /// Finds the cause of a delete event that no reply claims.
    fn unclaimed_delete(&mut self, change: &Change<'_>, findings: &mut Findings) {
        if self.presence.is_none() && self.spend_null_delete(change) {
            return;
        }
        match self.unknown_deletes.spend(change.deadline_ns()) {
            None => report_phantom(change, findings),
            // The remaining unknown deletes began even later, so they cannot help.
            Some(invoked_ns) => {
                if let Some(misses) = self.advance(invoked_ns) {
                    self.report(misses, findings);
                }
            }
        }
        self.presence = None;
    }

    /// Checks the deletes after the last change, where all revisions are free.
    fn finish(mut self, findings: &mut Findings) {
        if let Some(misses) = self.advance(u64::MAX)
            && !self.unknown_deletes.has_begun(misses.first_to_end.returned_ns)
        {
            self.report(misses, findings);
        }
    }

    /// Moves on to a time before which the next change cannot happen. Returns the deletes that found the key absent
    /// meanwhile, although it was present.
    fn advance(&mut self, time_ns: u64) -> Option<Misses<'a>> {
        self.now_ns = self.now_ns.max(time_ns);
        let mut misses: Option<Misses<'a>> = None;
        while let Some(&delete) = self.unchecked.front()
            && delete.returned_ns < self.now_ns
        {
            self.unchecked.pop_front();
            if self.presence.is_some_and(|presence| presence.since_ns < delete.invoked_ns) {
                let misses = misses.get_or_insert(Misses { first_to_end: delete, last_to_begin: delete });
                if misses.last_to_begin.invoked_ns < delete.invoked_ns {
                    misses.last_to_begin = delete;
                }
            }
        }
        misses
    }

    /// Tries to explain the misses by an unknown delete between two puts.
    fn delete_in_gap(&mut self, misses: Misses<'_>) -> bool {
        let Some(Presence { gap_end_ns: Some(end_ns), .. }) = self.presence else { return false };
        let is_explained = misses.last_to_begin.invoked_ns <= end_ns
            && self.unknown_deletes.spend(end_ns.min(misses.first_to_end.returned_ns)).is_some();
        if is_explained {
            self.presence = Some(Presence { since_ns: end_ns, gap_end_ns: None });
        }
        is_explained
    }

    /// Tries to explain the misses by an unknown delete, after which an unknown put restores the key for `change`.
    fn delete_and_put_before(&mut self, change: &Change<'_>, misses: Misses<'_>) -> bool {
        let end_ns = misses.first_to_end.returned_ns;
        change.free_revisions >= 2
            && self.unknown_deletes.has_begun(end_ns)
            && self.put_before(change)
            && self.unknown_deletes.spend(end_ns).is_some()
    }

    /// Tries to let an unknown put take effect just before `change`.
    fn put_before(&mut self, change: &Change<'_>) -> bool {
        if change.free_revisions == 0 {
            return false;
        }
        let Some(invoked_ns) = self.unknown_puts.spend(change.deadline_ns()) else { return false };
        self.now_ns = self.now_ns.max(invoked_ns);
        true
    }

    /// Tries to attribute an event to a delete that returned `null`. Of those that ran at the right time, it takes the
    /// one that ended first.
    fn spend_null_delete(&mut self, change: &Change<'_>) -> bool {
        while let Some(delete) = self.upcoming.front()
            && delete.invoked_ns <= change.deadline_ns()
        {
            self.begun.insert((delete.returned_ns, delete.id));
            self.upcoming.pop_front();
        }
        let first = self.begun.range((self.now_ns, 0)..).next().copied();
        first.is_some_and(|delete| self.begun.remove(&delete))
    }

    fn report(&self, misses: Misses<'_>, findings: &mut Findings) {
        let is_first_explicable = self.unknown_deletes.has_begun(misses.first_to_end.returned_ns);
        let delete = if is_first_explicable { misses.last_to_begin } else { misses.first_to_end };
        let applied = &self.changes[..self.applied];
        let earlier = &applied[..applied.partition_point(|change| change.proof.precedes(delete))];
        let put = earlier.last().expect("the put that began the presence precedes a miss");
        let write = put.write.unwrap_or(put.claim);
        findings.violation(WRONG_RESULT, &[delete, write, put.proof], || {
            format!(
                "the delete {delete} found the key absent, but {write} had put it at revision {}, and no other \
                 delete can have removed it by then",
                put.revision
            )
        });
    }
}

fn report_phantom(change: &Change<'_>, findings: &mut Findings) {
    let watch = change.claim;
    findings.violation(PHANTOM_DELETE, &[watch, change.write.unwrap_or(watch)], || {
        format!(
            "the watch {watch} has a delete at revision {}, which no delete can have caused",
            change.revision
        )
    });
}
