//! Chooses the key of each operation.
//!
//! The pool has a fixed number of slots. Each holds one live key, replaced when its `Lifetime` ends. In a
//! shared pool every worker uses every slot, and low slots are hot. In a partitioned pool (the uniform
//! strategy) a slot belongs to at most four workers and every key is short-lived.

use std::sync::{Arc, Mutex};

use ordeal_base::threads::Lock;
use ordeal_history::{Call, Outcome};
use ordeal_plan::{CLIENTS_PER_KEY_MAX, KeyKind};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

pub use super::key_workload::{Draw, KeyState};
pub(crate) use super::key_workload::{KeyWorkload, Lifetime};
use super::{bank, calls, list_append};

/// Returns the workload of the keys in one slot of the [`KeyPool`].
pub(crate) fn in_slot(kind: KeyKind, slot: usize) -> &'static dyn KeyWorkload {
    use KeyKind::{Append, Bank, Cas, ListAppend, Mixed, Register};
    match kind {
        Register => &calls::Register,
        Append => &calls::Append,
        Cas => &calls::Cas,
        Bank => &bank::Bank,
        ListAppend => &list_append::ListAppend,
        // The first slot is the hottest, and appends reveal the most: a read shows every write, in order.
        Mixed => in_slot([Append, Register, Append, Cas][slot % 4], slot),
    }
}

/// The keys of a run.
#[derive(Debug)]
pub struct KeyPool {
    kind: KeyKind,
    /// The number of workers, if the pool is partitioned among them.
    workers: Option<u32>,
    slots: Mutex<Slots>,
}

/// The key chosen for one operation.
#[derive(Debug, Clone)]
pub struct Drawn {
    /// The key.
    pub key: Arc<str>,
    /// Recent observations of it.
    pub known: KeyState,
    slot: usize,
}

#[derive(Debug, Default)]
struct Slots {
    live: Vec<Live>,
    /// Every key so far, with its slot.
    all: Vec<(Arc<str>, usize)>,
}

#[derive(Debug, Default)]
struct Live {
    name: Arc<str>,
    operations: u32,
    early_end: Option<u32>,
    unknown: u32,
    known: KeyState,
}

impl KeyPool {
    /// A pool partitioned among `workers`, which needs at least one key per four workers.
    #[must_use]
    pub fn new(workers: u32, keys: u32, workload: KeyKind) -> Self {
        assert!(
            keys >= workers.div_ceil(CLIENTS_PER_KEY_MAX),
            "{keys} keys are too few for {workers} workers"
        );
        KeyPool { workers: Some(workers), ..KeyPool::shared(keys, workload) }
    }

    /// A pool in which every worker uses every key.
    pub fn shared(keys: u32, kind: KeyKind) -> Self {
        let mut slots = Slots::default();
        slots.live = (0..keys as usize).map(|slot| slots.new_key(kind, slot)).collect();
        KeyPool { kind, workers: None, slots: Mutex::new(slots) }
    }

    /// Draws a key for a worker and counts the operation.
    pub fn draw(&self, worker: u32, rng: &mut Pcg64Mcg) -> Drawn {
        let mut slots = self.slots.locked();
        let count = u32::try_from(slots.live.len()).expect("bounded by the settings");
        let start = rng.random_range(0..count);
        let slot = match self.workers {
            None => rng.random_range(0..=start),
            Some(workers) => {
                // Slot `s` belongs to workers `4s..4s+4`, modulo their number.
                let owns = |slot: &u32| {
                    (worker + workers - slot * CLIENTS_PER_KEY_MAX % workers) % workers < CLIENTS_PER_KEY_MAX
                };
                (start..count).chain(0..start).find(owns).expect("every worker owns a slot")
            }
        } as usize;
        let live = &mut slots.live[slot];
        live.operations += 1;
        let drawn = Drawn { key: Arc::clone(&live.name), known: live.known.clone(), slot };
        self.replace_if_expired(&mut slots, slot);
        drawn
    }

    /// Records an operation with an unknown outcome.
    pub fn unknown(&self, drawn: &Drawn) {
        self.update(drawn, |live| live.unknown += 1);
    }

    /// Every key that was ever live, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<str>> {
        self.final_reads().into_iter().map(|(key, _)| key).collect()
    }

    pub(super) fn workload(&self, drawn: &Drawn) -> &'static dyn KeyWorkload {
        in_slot(self.kind, drawn.slot)
    }

    pub(super) fn record(&self, drawn: &Drawn, call: &Call, outcome: &Outcome) {
        self.update(drawn, |live| match outcome {
            Outcome::Ok(answer, _) => self.workload(drawn).observe(&mut live.known, call, answer),
            Outcome::Unknown(_) => live.unknown += 1,
            // Failed operations cost the checker nothing, and an outage must not use up the keys.
            Outcome::Failed(_) => live.operations -= u32::from(self.workers.is_none()),
        });
    }

    pub(super) fn final_reads(&self) -> Vec<(Arc<str>, Call)> {
        let slots = self.slots.locked();
        slots.all.iter().map(|(key, slot)| (Arc::clone(key), in_slot(self.kind, *slot).read())).collect()
    }

    /// Does nothing if the key has been replaced since it was drawn.
    fn update(&self, drawn: &Drawn, change: impl FnOnce(&mut Live)) {
        let mut slots = self.slots.locked();
        if let Some(live) = slots.live.get_mut(drawn.slot).filter(|live| live.name == drawn.key) {
            change(live);
            self.replace_if_expired(&mut slots, drawn.slot);
        }
    }

    fn replace_if_expired(&self, slots: &mut Slots, slot: usize) {
        let limit =
            if self.workers.is_some() { Lifetime::SHORT } else { in_slot(self.kind, slot).lifetime() };
        let live = &slots.live[slot];
        // One operation is reserved for the final read.
        if live.operations + 1 >= live.early_end.unwrap_or(limit.operations) || live.unknown >= limit.unknown
        {
            slots.live[slot] = slots.new_key(self.kind, slot);
        }
    }
}

impl Slots {
    fn new_key(&mut self, kind: KeyKind, slot: usize) -> Live {
        let (workload, number) = (in_slot(kind, slot), self.all.len() as u64);
        let name = Arc::from(workload.key_name(number));
        self.all.push((Arc::clone(&name), slot));
        Live { name, early_end: workload.early_end(number), ..Live::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use ordeal_base::rng::{Stream, generator};
    use ordeal_history::Value;

    use super::*;
    use crate::key_workload::{OPS_PER_KEY_MAX, UNKNOWN_PER_KEY_MAX};

    #[test]
    fn a_shared_pool_has_hot_long_lived_keys() {
        let pool = KeyPool::shared(9, KeyKind::Register);
        let mut rng = generator(1, Stream::Lane(0));
        let keys: Vec<_> = (0..9_000).map(|turn| pool.draw(turn % 36, &mut rng).key).collect();
        let uses = |name: &str| keys.iter().filter(|key| &***key == name).count();
        assert_eq!(pool.all().len(), 9);
        assert!(uses("k0") > 10 * uses("k8") && uses("k8") > 0);
    }

    #[test]
    fn a_key_has_few_clients_and_few_operations_and_every_client_has_a_key() {
        for workers in 1..=25u32 {
            for keys in workers.div_ceil(4)..workers + 3 {
                let pool = KeyPool::new(workers, keys, KeyKind::Register);
                let mut rng = generator(u64::from(workers), Stream::Lane(0));
                let mut used: BTreeMap<Arc<str>, (u32, BTreeSet<u32>)> = BTreeMap::new();
                for turn in 0..1_000 {
                    let worker = turn % workers;
                    let drawn = pool.draw(worker, &mut rng);
                    let (operations, users) = used.entry(drawn.key).or_default();
                    *operations += 1;
                    users.insert(worker);
                }
                for (key, (operations, users)) in &used {
                    assert!(*operations < OPS_PER_KEY_MAX, "{key}: {operations} operations");
                    assert!(users.len() <= 4, "{key} is shared by {users:?}");
                }
                let all = pool.all();
                assert!(used.keys().all(|key| all.contains(key)), "a key is missing in the list of all");
            }
        }
    }

    #[test]
    fn transactions_meet_both_new_and_long_lists() {
        let (pool, mut rng) = (KeyPool::shared(3, KeyKind::ListAppend), generator(1, Stream::Lane(0)));
        let mut uses = BTreeMap::<_, u32>::new();
        let mut ages = Vec::new();
        for _ in 0..10_000 {
            let age = uses.entry(pool.draw(0, &mut rng).key).or_default();
            *age += 1;
            ages.push(*age);
        }
        assert!(ages.iter().filter(|age| **age <= 10).count() > 3_000);
        assert!(ages.iter().filter(|age| **age > 100).count() > 3_000);
    }

    #[test]
    fn many_unknown_outcomes_retire_a_key() {
        let pool = KeyPool::new(1, 1, KeyKind::Register);
        let mut rng = generator(1, Stream::Lane(0));
        let first = pool.draw(0, &mut rng);
        for _ in 0..UNKNOWN_PER_KEY_MAX {
            pool.unknown(&first);
        }
        let second = pool.draw(0, &mut rng);
        assert_ne!(first.key, second.key);
        // A late result for a retired key is ignored.
        pool.unknown(&first);
        pool.update(&first, |live| live.known.remember(Value::from("late")));
        assert_eq!(pool.draw(0, &mut rng).known, KeyState::default());
    }

    #[test]
    fn the_newest_values_are_remembered() {
        let pool = KeyPool::new(1, 1, KeyKind::Cas);
        let mut rng = generator(1, Stream::Lane(0));
        let drawn = pool.draw(0, &mut rng);
        for number in 0..10 {
            pool.update(&drawn, |live| live.known.remember(Value::from(number.to_string())));
        }
        let seen = pool.draw(0, &mut rng).known.seen;
        assert_eq!(seen.iter().map(Value::as_str).collect::<Vec<_>>(), ["6", "7", "8", "9"]);
    }
}
