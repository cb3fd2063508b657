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
use crate::operation::{Answer, Call, Event, OpId, Outcome, Value};

/// A fault that was seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The key.
    pub key: Arc<str>,
    /// The operation whose return revealed the violation.
    pub op: OpId,
    /// One that it contradicts, if one is known.
    pub other: Option<OpId>,
    /// When it showed, in nanoseconds since the start of the recording.
    pub time_ns: u64,
    /// A short description.
    pub what: &'static str,
}

/// Values that a key has at least before it is looked for some to forget.
const FORGET_MIN: usize = 64;

/// The online checker.
#[derive(Debug, Default)]
pub struct Online {
    keys: FxHashMap<Arc<str>, Key>,
    /// What is open, by operation.
    open: FxHashMap<OpId, Open>,
}

#[derive(Debug)]
struct Open {
    key: Arc<str>,
    called: u64,
    call: Call,
}

/// Where a value is in its life.
#[derive(Debug, Clone)]
struct Life {
    /// The write of it, and its call.
    op: OpId,
    called: u64,
    /// Its place among those that were there, from the first return on that tells so.
    place: Option<usize>,
    is_failed: bool,
}

/// A value that was there for sure.
#[derive(Debug)]
struct There {
    value: Value,
    /// The write of it.
    op: OpId,
    zone: Zone,
}

#[derive(Debug)]
struct Key {
    is_left_out: bool,
    values: FxHashMap<Value, Life>,
    /// Those that were there for sure.
    there: Vec<There>,
    /// When the first of them was.
    first_there: Option<(u64, OpId)>,
    /// Calls that are open and will return.
    open: BTreeSet<(u64, OpId)>,
    /// What compare-and-sets may have written that have not said otherwise.
    perhaps: FxHashMap<OpId, Value>,
    forget_at: usize,
}

impl Key {
    fn new() -> Self {
        Key {
            is_left_out: false,
            values: FxHashMap::default(),
            there: Vec::new(),
            first_there: None,
            open: BTreeSet::new(),
            perhaps: FxHashMap::default(),
            forget_at: FORGET_MIN,
        }
    }
}

impl Online {
    /// Takes the next event; events come in the order of time, calls before returns of the same time. Returns the fault that
    /// shows with it.
    pub fn push(&mut self, event: &Event) -> Option<Finding> {
        match event {
            Event::Invoke { op, key, call, time_ns, .. } => {
                let state = self.keys.entry(Arc::clone(key)).or_insert_with(Key::new);
                state.invoke(*op, call, *time_ns);
                if !state.is_left_out {
                    let open = Open { key: Arc::clone(key), called: *time_ns, call: call.clone() };
                    self.open.insert(*op, open);
                }
                None
            }
            Event::Return { op, time_ns, outcome, .. } => {
                let Open { key, called, call } = self.open.remove(op)?;
                let state = self.keys.get_mut(&key)?;
                state.open.remove(&(called, *op));
                if state.is_left_out {
                    return None;
                }
                let fault = state.returned(*op, &call, called, *time_ns, outcome);
                state.forget_some();
                fault.map(|(what, other)| Finding { key, op: *op, other, time_ns: *time_ns, what })
            }
        }
    }

    /// Returns the keys that this checker skips, in ascending order.
    #[must_use]
    pub fn left_out(&self) -> Vec<Arc<str>> {
        let left_out = self.keys.iter().filter(|(_, key)| key.is_left_out);
        let mut keys: Vec<Arc<str>> = left_out.map(|(key, _)| Arc::clone(key)).collect();
        keys.sort_unstable();
        keys
    }

    /// How many values and open operations are remembered.
    #[must_use]
    pub fn remembered(&self) -> usize {
        self.open.len() + self.keys.values().map(|key| key.values.len()).sum::<usize>()
    }
}

/// What is wrong, and with whom.
type Fault = (&'static str, Option<OpId>);

impl Key {
    fn invoke(&mut self, op: OpId, call: &Call, called: u64) {
        if self.is_left_out {
            return;
        }
        match call {
            Call::Read => {}
            Call::Write(value) => {
                let life = Life { op, called, place: None, is_failed: false };
                // One that was forgotten cannot be mistaken for this one: nobody can show it any more.
                if self.values.insert(value.clone(), life).is_some() {
                    self.leave_out();
                }
            }
            // One that succeeds is no read: what it does is seen when it returns, if nobody has seen it before.
            Call::Cas { new, .. } => drop(self.perhaps.insert(op, new.clone())),
            Call::Append(_) | Call::Delete | Call::Txn(_) => self.leave_out(),
        }
        if !self.is_left_out {
            self.open.insert((called, op));
        }
    }

    fn leave_out(&mut self) {
        *self = Key { is_left_out: true, ..Key::new() };
    }

    fn returned(
        &mut self,
        op: OpId,
        call: &Call,
        called: u64,
        returned: u64,
        outcome: &Outcome,
    ) -> Option<Fault> {
        if !matches!(outcome, Outcome::Unknown(_)) {
            self.perhaps.remove(&op);
        }
        let shown = match (call, outcome) {
            (Call::Write(value), Outcome::Ok(..)) => Some(value),
            (Call::Write(value), Outcome::Failed(_)) => return self.failed(value),
            (Call::Cas { .. }, Outcome::Failed(_)) | (Call::Read | Call::Write(_), _)
                if !matches!(outcome, Outcome::Ok(..)) =>
            {
                return None;
            }
            (_, Outcome::Ok(Answer::Value(shown), _)) => shown.as_ref(),
            (_, Outcome::Ok(Answer::CasFailed(Some(shown)), _)) => Some(shown),
            (_, Outcome::Ok(Answer::CasFailedAbsent, _)) => None,
            // A compare-and-set that took effect, or may have, or does not say what it found.
            (_, _) => {
                self.leave_out();
                return None;
            }
        };
        match shown {
            Some(value) => self.show(value, op, called, returned),
            None => {
                let (_, first) = self.first_there.filter(|&(ns, _)| ns < called)?;
                Some(("the key was seen absent after a value had been there", Some(first)))
            }
        }
    }

    /// A write surely had no effect.
    fn failed(&mut self, value: &Value) -> Option<Fault> {
        let life = self.values.get_mut(value)?;
        life.is_failed = true;
        if life.place.is_some() {
            return Some(("a value was seen whose write failed", None));
        }
        self.values.remove(value);
        None
    }

    /// A value was there between a call and its return.
    fn show(&mut self, value: &Value, op: OpId, called: u64, returned: u64) -> Option<Fault> {
        if !self.values.contains_key(value) && self.perhaps.values().any(|new| new == value) {
            self.leave_out();
            return None;
        }
        let Some(life) = self.values.get_mut(value) else {
            return Some(("a value was seen that nobody wrote, or that was overwritten before", None));
        };
        if life.is_failed {
            return Some(("a value was seen whose write failed", Some(life.op)));
        }
        let place = *life.place.get_or_insert(self.there.len());
        if place == self.there.len() {
            let zone = Zone { first_return: returned, last_call: life.called };
            self.there.push(There { value: value.clone(), op: life.op, zone });
            self.first_there = self.first_there.or(Some((returned, op)));
        }
        let own = &mut self.there[place].zone;
        own.add(called, returned);
        let own = *own;
        let quarrels = |other: &There| other.zone.is_before(own) && own.is_before(other.zone);
        let mut others = self.there.iter().enumerate().filter(|(at, _)| *at != place);
        let quarrel = others.find(|(_, other)| quarrels(other));
        quarrel.map(|(_, other)| ("a value was there before and after another one", Some(other.op)))
    }

    /// Forgets the values that nobody can show any more.
    fn forget_some(&mut self) {
        if self.there.len() < self.forget_at {
            return;
        }
        let oldest = self.open.first().map_or(u64::MAX, |(called, _)| *called);
        let zones: Vec<Zone> = self.there.iter().map(|there| there.zone).collect();
        // After a fault there is no order; then nothing is forgotten, and the run is over anyway.
        if let Ok(order) = order(&zones) {
            // Of those that were there before the oldest open call: how late they were called, the latest two.
            let mut latest: Vec<(u64, u32)> = order
                .iter()
                .filter(|at| zones[**at as usize].first_return < oldest)
                .map(|&at| (zones[at as usize].last_call, at))
                .collect();
            latest.sort_unstable_by(|a, b| b.cmp(a));
            let is_late = |at: u32| {
                let other = latest.iter().take(2).find(|(_, other)| *other != at);
                other.is_some_and(|(called, _)| zones[at as usize].first_return < *called)
            };
            let gone: BTreeSet<u32> = order.into_iter().take_while(|&at| is_late(at)).collect();
            let there = std::mem::take(&mut self.there);
            for (at, there) in (0..).zip(there) {
                if gone.contains(&at) {
                    self.values.remove(&there.value);
                } else if let Some(life) = self.values.get_mut(&there.value) {
                    life.place = Some(self.there.len());
                    self.there.push(there);
                }
            }
        }
        self.forget_at = FORGET_MIN.max(2 * self.there.len());
    }
}
