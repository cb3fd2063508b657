//! Checks a history event by event while it is recorded, in memory that does not grow with its length.
//!
//! It handles keys whose values are unique and set by plain writes; a failed compare-and-set counts as a
//! read. A violation shows at the return that makes two zones conflict (see `fast::zones`). Other keys are
//! left to the final check ([`Online::left_out`]).
//!
//! A value is forgotten once a value that must follow it was in place before the oldest pending call. Older
//! values are forgotten first, so none loses its witness. A read of an unknown value is thus either a phantom
//! or stale.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::check::fast::zones::{Zone, order};
use crate::cold_sort::ColdSort;
use crate::operation::{Answer, Call, Event, OpId, Outcome, Value};

/// A violation found by the online checker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The key.
    pub key: Arc<str>,
    /// The operation whose return revealed the violation.
    pub op: OpId,
    /// The operation that it contradicts, if known.
    pub other: Option<OpId>,
    /// The time of that return, in nanoseconds since the start of the recording.
    pub time_ns: u64,
    /// A short description.
    pub what: &'static str,
}

/// The number of values that a key must have before old ones are pruned.
const PRUNE_MIN: usize = 64;

/// The online checker.
#[derive(Debug, Default)]
pub struct Online {
    keys: FxHashMap<Arc<str>, Key>,
    /// The pending operations.
    open: FxHashMap<OpId, Open>,
}

#[derive(Debug)]
struct Open {
    key: Arc<str>,
    called: u64,
    call: Call,
}

/// The state of a written value.
#[derive(Debug, Clone)]
struct Written {
    /// The write, and its invocation time.
    op: OpId,
    called: u64,
    /// Its index in `Key::present`, once a return shows that the write took effect.
    index: Option<usize>,
    is_failed: bool,
}

/// A value that the key certainly held.
#[derive(Debug)]
struct Present {
    value: Value,
    /// Its write.
    op: OpId,
    zone: Zone,
}

#[derive(Debug)]
struct Key {
    is_skipped: bool,
    values: FxHashMap<Value, Written>,
    /// The values that the key certainly held.
    present: Vec<Present>,
    /// The first return that showed a value: its time and operation.
    first_present: Option<(u64, OpId)>,
    /// The pending operations, by invocation time.
    open: BTreeSet<(u64, OpId)>,
    /// The values that pending or indeterminate compare-and-sets may have written.
    maybe_written: FxHashMap<OpId, Value>,
    prune_at: usize,
}

impl Key {
    fn new() -> Self {
        Key {
            is_skipped: false,
            values: FxHashMap::default(),
            present: Vec::new(),
            first_present: None,
            open: BTreeSet::new(),
            maybe_written: FxHashMap::default(),
            prune_at: PRUNE_MIN,
        }
    }
}

impl Online {
    /// Processes the next event, and returns the violation that it reveals. Events must be in time order,
    /// with calls before returns at equal times.
    pub fn push(&mut self, event: &Event) -> Option<Finding> {
        match event {
            Event::Invoke { op, key, call, time_ns, .. } => {
                let state = self.keys.entry(Arc::clone(key)).or_insert_with(Key::new);
                state.invoke(*op, call, *time_ns);
                if !state.is_skipped {
                    let open = Open { key: Arc::clone(key), called: *time_ns, call: call.clone() };
                    self.open.insert(*op, open);
                }
                None
            }
            Event::Return { op, time_ns, outcome, .. } => {
                let Open { key, called, call } = self.open.remove(op)?;
                let state = self.keys.get_mut(&key)?;
                state.open.remove(&(called, *op));
                if state.is_skipped {
                    return None;
                }
                let violation = state.returned(*op, &call, called, *time_ns, outcome);
                state.prune();
                violation.map(|(what, other)| Finding { key, op: *op, other, time_ns: *time_ns, what })
            }
        }
    }

    /// Returns the keys that this checker skips, in ascending order.
    #[must_use]
    pub fn left_out(&self) -> Vec<Arc<str>> {
        let left_out = self.keys.iter().filter(|(_, key)| key.is_skipped);
        let mut keys: Vec<Arc<str>> = left_out.map(|(key, _)| Arc::clone(key)).collect();
        keys.cold_sort_by(Ord::cmp);
        keys
    }

    /// Returns the number of values and pending operations in memory.
    #[must_use]
    pub fn remembered(&self) -> usize {
        self.open.len() + self.keys.values().map(|key| key.values.len()).sum::<usize>()
    }
}

/// The description of a violation, and the contradicting operation.
type Violation = (&'static str, Option<OpId>);

impl Key {
    fn invoke(&mut self, op: OpId, call: &Call, called: u64) {
        if self.is_skipped {
            return;
        }
        match call {
            Call::Read => {}
            Call::Write(value) => {
                let written = Written { op, called, index: None, is_failed: false };
                // A pruned value can no longer be read validly, so it cannot be confused with this one.
                if self.values.insert(value.clone(), written).is_some() {
                    self.skip();
                }
            }
            // A successful one makes the checker skip the key, when it returns or when its value is read.
            Call::Cas { new, .. } => drop(self.maybe_written.insert(op, new.clone())),
            Call::Append(_) | Call::Delete | Call::Txn(_) => self.skip(),
        }
        if !self.is_skipped {
            self.open.insert((called, op));
        }
    }

    fn skip(&mut self) {
        *self = Key { is_skipped: true, ..Key::new() };
    }

    fn returned(
        &mut self,
        op: OpId,
        call: &Call,
        called: u64,
        returned: u64,
        outcome: &Outcome,
    ) -> Option<Violation> {
        if !matches!(outcome, Outcome::Unknown(_)) {
            self.maybe_written.remove(&op);
        }
        let observed = match (call, outcome) {
            (Call::Write(value), Outcome::Ok(..)) => Some(value),
            (Call::Write(value), Outcome::Failed(_)) => return self.failed(value),
            (Call::Cas { .. }, Outcome::Failed(_)) | (Call::Read | Call::Write(_), _)
                if !matches!(outcome, Outcome::Ok(..)) =>
            {
                return None;
            }
            (_, Outcome::Ok(Answer::Value(observed), _)) => observed.as_ref(),
            (_, Outcome::Ok(Answer::CasFailed(Some(observed)), _)) => Some(observed),
            (_, Outcome::Ok(Answer::CasFailedAbsent, _)) => None,
            // A compare-and-set that succeeded, may have succeeded, or failed without reporting a value.
            (_, _) => {
                self.skip();
                return None;
            }
        };
        match observed {
            Some(value) => self.observe(value, op, called, returned),
            None => {
                let (_, first) = self.first_present.filter(|&(ns, _)| ns < called)?;
                Some(("the key was read as absent after a value had been written", Some(first)))
            }
        }
    }

    /// Handles a write that definitely had no effect.
    fn failed(&mut self, value: &Value) -> Option<Violation> {
        let written = self.values.get_mut(value)?;
        written.is_failed = true;
        if written.index.is_some() {
            return Some(("the value of a failed write was read", None));
        }
        self.values.remove(value);
        None
    }

    /// Records that the key held a value at some time between `called` and `returned`.
    fn observe(&mut self, value: &Value, op: OpId, called: u64, returned: u64) -> Option<Violation> {
        if !self.values.contains_key(value) && self.maybe_written.values().any(|new| new == value) {
            self.skip();
            return None;
        }
        let Some(written) = self.values.get_mut(value) else {
            return Some(("a value was read that was never written or already overwritten", None));
        };
        if written.is_failed {
            return Some(("the value of a failed write was read", Some(written.op)));
        }
        let index = *written.index.get_or_insert(self.present.len());
        if index == self.present.len() {
            let zone = Zone { first_return: returned, last_call: written.called };
            self.present.push(Present { value: value.clone(), op: written.op, zone });
            self.first_present = self.first_present.or(Some((returned, op)));
        }
        let own = &mut self.present[index].zone;
        own.add(called, returned);
        let own = *own;
        let conflicts = |other: &Present| other.zone.is_before(own) && own.is_before(other.zone);
        let mut others = self.present.iter().enumerate().filter(|(at, _)| *at != index);
        let conflict = others.find(|(_, other)| conflicts(other));
        conflict.map(|(_, other)| ("a value was observed both before and after another one", Some(other.op)))
    }

    /// Forgets the values that no valid read can return any more.
    fn prune(&mut self) {
        if self.present.len() < self.prune_at {
            return;
        }
        let oldest = self.open.first().map_or(u64::MAX, |(called, _)| *called);
        let zones: Vec<Zone> = self.present.iter().map(|present| present.zone).collect();
        // After a violation there is no order and nothing is pruned, but the run is about to stop.
        if let Ok(order) = order(&zones) {
            // The two latest last calls among the values that were present before the oldest pending call.
            let mut latest: Vec<(u64, u32)> = order
                .iter()
                .filter(|at| zones[**at as usize].first_return < oldest)
                .map(|&at| (zones[at as usize].last_call, at))
                .collect();
            latest.sort_unstable_by(|a, b| b.cmp(a));
            let is_obsolete = |at: u32| {
                let other = latest.iter().take(2).find(|(_, other)| *other != at);
                other.is_some_and(|(called, _)| zones[at as usize].first_return < *called)
            };
            let obsolete: BTreeSet<u32> = order.into_iter().take_while(|&at| is_obsolete(at)).collect();
            let present = std::mem::take(&mut self.present);
            for (at, present) in (0..).zip(present) {
                if obsolete.contains(&at) {
                    self.values.remove(&present.value);
                } else if let Some(written) = self.values.get_mut(&present.value) {
                    written.index = Some(self.present.len());
                    self.present.push(present);
                }
            }
        }
        self.prune_at = PRUNE_MIN.max(2 * self.present.len());
    }
}
