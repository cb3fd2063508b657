//! Search configurations, and sets of them that drop dominated members.
//!
//! ```text
//! state │ done slots … │ absorbable slots … │ (optional class, how many of it are used) …
//! ```
//!
//! A pending operation is *done* once it is linearized. A pending quiet operation is *absorbable* if a blind
//! one was linearized since its call: it can be placed, unobserved, just before that one. Absorbable
//! therefore dominates done.

use std::collections::hash_map::Entry;
use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap};

/// The null index of a configuration or a step.
pub(super) const NULL: u32 = u32::MAX;

/// The largest set that is scanned linearly. Larger sets are indexed by hash tables.
const LINEAR_MAX: usize = 8;

/// The number of configurations with the same state that a new one is compared with, newest first. Missing a
/// dominating configuration costs time but not correctness.
const COMPARED_MAX: usize = 64;

/// The memory overhead of a configuration: its item, two hash table entries and a work queue entry.
const ITEM_BYTES: usize = size_of::<Item>() + 64;

/// The layout of a configuration's words.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    /// The number of words in a slot bitset.
    pub(super) words: usize,
}

impl Shape {
    pub(super) fn state(config: &[u64]) -> u32 {
        u32::try_from(config[0]).expect("the first word holds a state")
    }

    pub(super) fn done(self, config: &[u64]) -> &[u64] {
        &config[1..=self.words]
    }

    pub(super) fn absorbable(self, config: &[u64]) -> &[u64] {
        &config[1 + self.words..=2 * self.words]
    }

    pub(super) fn used(self, config: &[u64]) -> &[u64] {
        &config[1 + 2 * self.words..]
    }

    pub(super) fn is_done(self, config: &[u64], slot: usize) -> bool {
        self.done(config)[slot / 64] & 1 << (slot % 64) != 0
    }

    pub(super) fn is_absorbable(self, config: &[u64], slot: usize) -> bool {
        self.absorbable(config)[slot / 64] & 1 << (slot % 64) != 0
    }

    /// Marks the operation in `slot` as linearized.
    pub(super) fn set_done(self, config: &mut [u64], slot: usize) {
        let (word, bit) = (1 + slot / 64, 1 << (slot % 64));
        config[word] |= bit;
        config[word + self.words] &= !bit;
    }

    /// Frees a slot.
    pub(super) fn clear(self, config: &mut [u64], slot: usize) {
        let (word, bit) = (1 + slot / 64, 1 << (slot % 64));
        config[word] &= !bit;
        config[word + self.words] &= !bit;
    }

    /// Makes all pending quiet operations absorbable, after a blind operation was linearized.
    pub(super) fn absorb(self, config: &mut [u64], quiet_slots: &[u64]) {
        for (word, &slots) in quiet_slots.iter().enumerate() {
            config[1 + self.words + word] |= slots & !config[1 + word];
        }
    }

    /// Returns the number of linearized operations of an optional class.
    pub(super) fn count_used(self, config: &[u64], optional: usize) -> usize {
        let used = self.used(config);
        let entry = used.binary_search_by_key(&(optional as u64), |pair| pair >> 32);
        entry.map_or(0, |at| usize::try_from(used[at] & u64::from(u32::MAX)).expect("a count of operations"))
    }

    /// Returns the total number of linearized optional operations.
    pub(super) fn count_all_used(self, config: &[u64]) -> u64 {
        self.used(config).iter().map(|pair| pair & u64::from(u32::MAX)).sum()
    }

    /// Counts one more linearized operation of an optional class.
    pub(super) fn use_one(self, config: &mut Vec<u64>, optional: usize) {
        let class = optional as u64;
        match self.used(config).binary_search_by_key(&class, |pair| pair >> 32) {
            Ok(at) => config[1 + 2 * self.words + at] += 1,
            Err(at) => config.insert(1 + 2 * self.words + at, class << 32 | 1),
        }
    }

    /// Whether every continuation of `less` is also one of `more`. Both must have the same state.
    fn dominates(self, more: &[u64], less: &[u64]) -> bool {
        for word in 1..=self.words {
            let (done, absorbable) = (more[word], more[word + self.words]);
            let (less_done, less_absorbable) = (less[word], less[word + self.words]);
            // Absorbable dominates every status. Done and pending dominate only themselves.
            let is_dominated = less_absorbable & !absorbable == 0
                && less_done & !(done | absorbable) == 0
                && done & !less_done == 0;
            if !is_dominated {
                return false;
            }
        }
        let mut others = self.used(less).iter();
        self.used(more).iter().all(|pair| {
            others.any(|other| {
                other >> 32 == pair >> 32 && other & u64::from(u32::MAX) >= pair & u64::from(u32::MAX)
            })
        })
    }
}

#[derive(Debug, Clone, Copy)]
struct Item {
    begin: u32,
    end: u32,
    /// The last step of the order that led here.
    trail: u32,
    /// The previous item with the same state, and the previous one with the same hash.
    same_state: u32,
    same_hash: u32,
    /// See [`Configs::insert`].
    is_idle: bool,
    is_dominated: bool,
    is_expanded: bool,
}

/// The configurations of one level. None is known to be dominated by an earlier one.
#[derive(Debug, Default)]
pub(super) struct Configs {
    cells: Vec<u64>,
    items: Vec<Item>,
    /// The newest item for each state and for each hash. Filled only above `LINEAR_MAX` items.
    by_state: FxHashMap<u32, u32>,
    by_hash: FxHashMap<u64, u32>,
}

impl Configs {
    pub(super) fn config(&self, id: u32) -> &[u64] {
        let item = &self.items[id as usize];
        &self.cells[item.begin as usize..item.end as usize]
    }

    pub(super) fn trail(&self, id: u32) -> u32 {
        self.items[id as usize].trail
    }

    pub(super) fn set_trail(&mut self, id: u32, trail: u32) {
        self.items[id as usize].trail = trail;
    }

    /// Whether a configuration still needs expanding: it is neither expanded nor dominated by a later one.
    pub(super) fn needs_expanding(&self, id: u32) -> bool {
        let item = &self.items[id as usize];
        !item.is_expanded && !item.is_dominated
    }

    pub(super) fn set_expanded(&mut self, id: u32) {
        self.items[id as usize].is_expanded = true;
    }

    /// Whether a configuration was inserted as idle. See [`Configs::insert`].
    pub(super) fn is_idle(&self, id: u32) -> bool {
        self.items[id as usize].is_idle
    }

    pub(super) fn clear(&mut self) {
        self.cells.clear();
        self.items.clear();
        self.by_state.clear();
        self.by_hash.clear();
    }

    pub(super) fn bytes(&self) -> usize {
        self.cells.len() * 8 + self.items.len() * ITEM_BYTES
    }

    /// Inserts a configuration unless a known one dominates it, and marks those that it dominates. An idle
    /// configuration has restricted continuations, so it dominates only other idle ones.
    pub(super) fn insert(&mut self, shape: Shape, config: &[u64], is_idle: bool) -> Option<u32> {
        let state = Shape::state(config);
        let has_tables = self.items.len() > LINEAR_MAX;
        let hash = if has_tables { FxBuildHasher.hash_one(config) } else { 0 };
        if has_tables && self.has_equal(config, hash, is_idle) {
            return None;
        }
        let newest = self.items.len().checked_sub(1).map_or(NULL, index);
        let mut at = if has_tables { self.by_state.get(&state).copied().unwrap_or(NULL) } else { newest };
        for _ in 0..COMPARED_MAX {
            let Some(&item) = self.items.get(at as usize) else { break };
            let other = &self.cells[item.begin as usize..item.end as usize];
            if other[0] == config[0] {
                if (!item.is_idle || is_idle) && shape.dominates(other, config) {
                    return None;
                }
                if (!is_idle || item.is_idle) && shape.dominates(config, other) {
                    self.items[at as usize].is_dominated = true;
                }
            }
            at = if has_tables { item.same_state } else { at.checked_sub(1).unwrap_or(NULL) };
        }
        Some(self.push(config, is_idle))
    }

    fn has_equal(&self, config: &[u64], hash: u64, is_idle: bool) -> bool {
        let mut at = self.by_hash.get(&hash).copied().unwrap_or(NULL);
        while let Some(item) = self.items.get(at as usize) {
            if (!item.is_idle || is_idle) && self.config(at) == config {
                return true;
            }
            at = item.same_hash;
        }
        false
    }

    fn push(&mut self, config: &[u64], is_idle: bool) -> u32 {
        let id = index(self.items.len());
        let begin = index(self.cells.len());
        self.cells.extend_from_slice(config);
        let end = index(self.cells.len());
        let (same_state, same_hash) = (NULL, NULL);
        let item = Item {
            begin,
            end,
            trail: NULL,
            same_state,
            same_hash,
            is_idle,
            is_dominated: false,
            is_expanded: false,
        };
        self.items.push(item);
        match self.items.len() {
            0..=LINEAR_MAX => {}
            count if count == LINEAR_MAX + 1 => (0..=id).for_each(|id| self.add_to_tables(id)),
            _ => self.add_to_tables(id),
        }
        id
    }

    /// Adds an item to the hash tables.
    fn add_to_tables(&mut self, id: u32) {
        let hash = FxBuildHasher.hash_one(self.config(id));
        let state = Shape::state(self.config(id));
        let item = &mut self.items[id as usize];
        item.same_state = replace(self.by_state.entry(state), id);
        item.same_hash = replace(self.by_hash.entry(hash), id);
    }
}

fn replace<K>(entry: Entry<'_, K, u32>, id: u32) -> u32 {
    match entry {
        Entry::Occupied(mut entry) => entry.insert(id),
        Entry::Vacant(entry) => {
            entry.insert(id);
            NULL
        }
    }
}

fn index(count: usize) -> u32 {
    u32::try_from(count).expect("the memory limit keeps counts below 2^32")
}
