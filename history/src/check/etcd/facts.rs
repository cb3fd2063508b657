//! Facts that the revisions in etcd's replies establish without any search.
//!
//! Each reply shows the state of some keys at one revision. Sorted by revision, the observations of a key
//! must be consistent, and each change needs a request that could have made it. These conditions are
//! necessary but not sufficient. They explain most violations with two requests, and they prune the search.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::Exchange;
use crate::models::etcd::{Action, Etcd, Range, RangeResult, Request, Response};
use crate::operation::Value;

/// A violated condition: the reason, and positions in the trace, the culprit first.
pub(super) type Violation = (String, Vec<usize>);

#[derive(Default)]
pub(super) struct Facts<'a> {
    /// The revisions that an acknowledged transaction created, with its position.
    pub(super) claimed: BTreeMap<i64, usize>,
    observations: BTreeMap<&'a Value, Vec<Observation<'a>>>,
    /// The number of requests that may have put this value, or deleted the key, at an unknown revision.
    candidates: HashMap<(&'a Value, Option<&'a Value>), usize>,
    /// The keys that such a request puts.
    unsettled: HashSet<&'a Value>,
    /// The revision at which the only candidate for a value was seen to have put it.
    pinned: HashMap<(&'a Value, &'a Value), i64>,
    /// The keys that are known to change at each unclaimed revision.
    changed: HashMap<i64, BTreeSet<&'a Value>>,
    has_revokes: bool,
}

#[derive(Clone, Copy)]
struct Observation<'a> {
    revision: i64,
    /// The key's modification revision, or 0 if it was absent.
    modified: i64,
    value: Option<&'a Value>,
    is_write: bool,
    by: usize,
}

type Listing<'a> = (i64, usize, &'a Range, &'a RangeResult);

impl<'a> Facts<'a> {
    pub(super) fn of(trace: &'a [Exchange]) -> Result<Self, Violation> {
        let (mut facts, mut listings) = (Facts::default(), Vec::new());
        for (at, entry) in trace.iter().enumerate() {
            facts.has_revokes |= matches!(entry.op, Request::Revoke(_));
            match &entry.returned {
                Some((_, response @ Response { revision: Some(revision), is_partial: false, .. })) => {
                    facts.add_reply(at, &entry.op, response, *revision, &mut listings)?;
                }
                _ => entry.op.actions().for_each(|action| facts.add_candidate(action)),
            }
        }
        for &(revision, by, range, result) in &listings {
            for kv in result.kvs.iter().filter(|kv| kv.revision > 0) {
                let value = (!range.keys_only).then_some(&kv.value);
                facts.observe(
                    &kv.key,
                    Observation { revision, modified: kv.revision, value, is_write: false, by },
                );
            }
        }
        for seen in facts.observations.values_mut() {
            seen.sort_by_key(|seen| (seen.revision, !seen.is_write));
        }
        listings.sort_by_key(|listing| listing.0);
        listings.into_iter().for_each(|listing| facts.add_absences(listing));
        let observations = std::mem::take(&mut facts.observations);
        let violations = observations.iter().filter_map(|(key, seen)| facts.follow(key, seen).err());
        match violations.min_by_key(|(_, culprits)| culprits[0]) {
            Some(violation) => Err(violation),
            None => Ok(Facts { observations, ..facts }),
        }
    }

    /// Whether these actions of an unacknowledged request can be the ones that create `revision`.
    pub(super) fn may_create(&self, revision: i64, actions: &[Action]) -> bool {
        actions.iter().any(Action::is_write)
            && actions.iter().all(|action| match action {
                Action::Put { key, value, .. } => {
                    self.pinned.get(&(key, value)).is_none_or(|pinned| *pinned == revision)
                }
                _ => true,
            })
    }

    /// Whether the state that these actions just created agrees with the later observations.
    pub(super) fn agrees(&self, state: &Etcd, actions: &[Action]) -> bool {
        let changed = self.changed.get(&state.revision).into_iter().flatten().copied();
        changed.chain(actions.iter().map(Action::key)).all(|key| {
            let seen = self.observations.get(key).map_or(&[][..], Vec::as_slice);
            let next = seen.get(seen.partition_point(|seen| seen.revision < state.revision));
            let current = next.filter(|next| {
                next.revision == state.revision || (1..=state.revision).contains(&next.modified)
            });
            current.is_none_or(|seen| match state.get(key) {
                Some(kv) => kv.revision == seen.modified && seen.value.is_none_or(|value| *value == kv.value),
                None => seen.modified == 0,
            })
        })
    }

    fn observe(&mut self, key: &'a Value, observation: Observation<'a>) {
        self.observations.entry(key).or_default().push(observation);
    }

    fn add_candidate(&mut self, action: &'a Action) {
        match action {
            Action::Put { key, value, .. } => {
                *self.candidates.entry((key, Some(value))).or_default() += 1;
                self.unsettled.insert(key);
            }
            Action::Delete(key) => *self.candidates.entry((key, None)).or_default() += 1,
            Action::Get(_) => {}
        }
    }

    fn add_reply(
        &mut self,
        by: usize,
        request: &'a Request,
        response: &'a Response,
        revision: i64,
        listings: &mut Vec<Listing<'a>>,
    ) -> Result<(), Violation> {
        if let (Request::Range(range, past), Some(result)) = (request, response.results.first()) {
            listings.push((if *past > 0 { *past } else { revision }, by, range, result));
        }
        let writes: BTreeMap<&Value, &Action> =
            request.writes(response).map(|action| (action.key(), action)).collect();
        if !writes.is_empty()
            && let Some(other) = self.claimed.insert(revision, by)
        {
            return Err((format!("two requests both created revision {revision}"), vec![by, other]));
        }
        let before = Observation {
            revision: revision - i64::from(!writes.is_empty()),
            modified: 0,
            value: None,
            is_write: false,
            by,
        };
        for guard in request.guards().iter().filter(|guard| !response.failed && guard.version <= 0) {
            self.observe(&guard.key, Observation { modified: guard.revision, ..before });
        }
        for (action, result) in request.branch(response.failed).iter().zip(&response.results) {
            match action {
                Action::Get(range) => listings.push((before.revision, by, range, result)),
                Action::Delete(key) if result.deleted == 0 => self.observe(key, before),
                // Later actions see this write.
                _ => break,
            }
        }
        for (key, action) in writes {
            let (modified, value) =
                if let Action::Put { value, .. } = action { (revision, Some(value)) } else { (0, None) };
            self.observe(key, Observation { revision, modified, value, is_write: true, by });
        }
        Ok(())
    }

    /// Records the keys that a listing lacks although they are known to exist just before or across its
    /// revision.
    fn add_absences(&mut self, (revision, by, range, result): Listing<'a>) {
        let listed: BTreeSet<&Value> = result.kvs.iter().map(|kv| &kv.key).collect();
        let last = listed.last().filter(|_| range.limit.is_some_and(|limit| limit <= result.kvs.len()));
        let covered = self.observations.range_mut::<&Value, _>(&range.start..);
        for (key, seen) in
            covered.take_while(|(key, _)| range.contains(key) && last.is_none_or(|last| *key <= last))
        {
            let at = seen.partition_point(|seen| seen.revision <= revision);
            let mut neighbours = seen[at.saturating_sub(1)..].iter().take(2);
            if neighbours.any(|seen| (1..=revision).contains(&seen.modified)) && !listed.contains(key) {
                seen.insert(at, Observation { revision, modified: 0, value: None, is_write: false, by });
            }
        }
    }

    /// Checks each observation of a key against the one before it.
    fn follow(&mut self, key: &'a Value, observations: &[Observation<'a>]) -> Result<(), Violation> {
        let mut last: Option<Observation<'_>> = None;
        for &seen in observations {
            let found = || {
                format!("at revision {} a request found the key {key:?} {}", seen.revision, seen.describe())
            };
            let unchanged = last.filter(|last| match seen.modified {
                _ if seen.is_write => false,
                0 => !self.may_delete(key, last.revision, seen.revision),
                modified => modified <= last.revision,
            });
            match unchanged {
                Some(last)
                    if last.modified != seen.modified
                        || last.value.zip(seen.value).is_some_and(|(one, other)| one != other) =>
                {
                    return Err((
                        format!("{}, but at revision {} it was {}", found(), last.revision, last.describe()),
                        vec![seen.by, last.by],
                    ));
                }
                // The earlier observation says as much, and may be the write itself.
                Some(earlier) if earlier.value.is_some() => {
                    last = Some(Observation { revision: seen.revision, ..earlier });
                    continue;
                }
                _ if seen.is_write || seen.modified == 0 => {}
                _ => self.attribute(key, seen).ok_or_else(|| {
                    let culprits = [seen.by].into_iter().chain(self.claimed.get(&seen.modified).copied());
                    (format!("{}, but no request can have written that", found()), culprits.collect())
                })?,
            }
            last = Some(seen);
        }
        Ok(())
    }

    /// Attributes an observed value to an unacknowledged request, if there is one.
    fn attribute(&mut self, key: &'a Value, seen: Observation<'a>) -> Option<()> {
        if seen.modified > seen.revision
            || self.claimed.contains_key(&seen.modified)
            || !self.unsettled.contains(key)
        {
            return None;
        }
        self.changed.entry(seen.modified).or_default().insert(key);
        let Some(value) = seen.value else { return Some(()) };
        let is_unique = *self.candidates.get(&(key, Some(value)))? == 1;
        (!is_unique || *self.pinned.entry((key, value)).or_insert(seen.modified) == seen.modified)
            .then_some(())
    }

    fn may_delete(&self, key: &Value, after: i64, until: i64) -> bool {
        (self.has_revokes || self.candidates.contains_key(&(key, None)))
            && (after..until).any(|revision| !self.claimed.contains_key(&(revision + 1)))
    }
}

impl Observation<'_> {
    fn describe(&self) -> String {
        match (self.modified, self.value) {
            (0, _) => "absent".to_owned(),
            (modified, Some(value)) => format!("set to {value:?} by revision {modified}"),
            (modified, None) => format!("last modified by revision {modified}"),
        }
    }
}
