//! A copy-on-write map of items, split into parts of a few dozen. After a clone, a write copies one part, and
//! the first write also the list of parts.
//!
//! No query needs key order, so items are ordered by hash. A lookup scans contiguous hashes and compares
//! one key.
//!
//! ```text
//!   parts    ≥ 0x00… ──▶ 03 07 1c 2a      ≥ 0x31… ──▶ 31 55 5f      ≥ 0x70… ──▶ 78 91 a0 f3      hashes
//!                        k  x7 a  zz                  b  m  q                   …                items
//! ```
//!
//! Invariants:
//! * Items increase strictly by (hash, key), within and across parts. No part is empty.
//! * Items with the same tag (see `part`) are in the same part.
//! * Except in the first part, `low` is at most the part's tags and above all earlier ones.
//! * `count` is the number of items, and `bytes` the sum of their [`Item::run_bytes`].

use std::sync::Arc;

use super::item::Item;
use super::part::{PART_ITEMS_MAX, Part, sort_key, tag};

/// A smaller part is merged with a neighbour if the result is not full.
const PART_ITEMS_MIN: usize = PART_ITEMS_MAX / 4;

/// Fill factor for bulk loading, which leaves space for the next writes.
const PART_ITEMS_FILLED: usize = PART_ITEMS_MAX * 3 / 4;

/// Items by key.
#[derive(Debug, Clone, Default)]
pub struct Parts {
    parts: Vec<Shared>,
    count: usize,
    bytes: usize,
}

/// A part, and where it begins.
#[derive(Debug, Clone)]
struct Shared {
    low: u32,
    body: Arc<Part>,
}

impl Shared {
    fn of(part: Part) -> Shared {
        Shared { low: part.tag(0), body: Arc::new(part) }
    }
}

impl Parts {
    /// How many items there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count
    }

    /// The encoded size of all items.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there are no items.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The item of a key.
    #[must_use]
    pub fn find(&self, key: &[u8]) -> Option<&Item> {
        let tag = tag(key);
        let body = &self.parts.get(self.position(tag))?.body;
        body.find(tag, key).ok().map(|at| body.item(at))
    }

    /// All items, in an order that follows from their keys alone.
    pub fn iter(&self) -> impl Iterator<Item = &Item> {
        self.parts.iter().flat_map(|part| part.body.from(0)).map(|(_, item)| item)
    }

    /// The items after that of this key, whether there is one or not, in the order of [`Parts::iter`];
    /// without a key all.
    pub fn after(&self, key: Option<&[u8]>) -> impl Iterator<Item = &Item> {
        let (part, at) = key.map_or((0, 0), |key| {
            let tag = tag(key);
            let part = self.position(tag);
            let found = self.parts.get(part).map(|part| part.body.find(tag, key));
            (part, found.map_or(0, |found| found.map_or_else(|at| at, |at| at + 1)))
        });
        let first = self.parts.get(part).into_iter().flat_map(move |part| part.body.from(at));
        let others = self.parts.iter().skip(part + 1).flat_map(|part| part.body.from(0));
        first.chain(others).map(|(_, item)| item)
    }

    /// Appends an item. Returns false, changing nothing, if it violates the order of [`Parts::iter`].
    #[must_use]
    pub fn push(&mut self, item: Item) -> bool {
        let tag = tag(item.key());
        if let Some(Shared { body, .. }) = self.parts.last_mut() {
            let (last, before) = (body.tag(body.len() - 1), body.item(body.len() - 1));
            if last > tag || (last == tag && sort_key(before.key()) >= sort_key(item.key())) {
                return false;
            }
            if body.len() < PART_ITEMS_FILLED || last == tag {
                self.bytes += item.run_bytes();
                Arc::make_mut(body).extend([(tag, item)]);
                self.count += 1;
                return true;
            }
        }
        self.begin_part(tag, item);
        true
    }

    /// Inserts an item and returns the one that it replaces.
    pub fn put(&mut self, item: Item) -> Option<Item> {
        let tag = tag(item.key());
        let position = self.position(tag);
        let Some(part) = self.parts.get_mut(position) else {
            self.begin_part(tag, item);
            return None;
        };
        let body = Arc::make_mut(&mut part.body);
        self.bytes += item.run_bytes();
        match body.find(tag, item.key()) {
            Ok(at) => {
                let replaced = body.replace(at, item);
                self.bytes -= replaced.run_bytes();
                Some(replaced)
            }
            Err(at) => {
                body.insert(at, tag, item);
                self.count += 1;
                if body.len() > PART_ITEMS_MAX
                    && let Some(upper) = body.split()
                {
                    self.parts.insert(position + 1, Shared::of(upper));
                }
                None
            }
        }
    }

    /// Removes an item.
    pub fn remove(&mut self, key: &[u8]) -> Option<Item> {
        let tag = tag(key);
        let position = self.position(tag);
        let part = self.parts.get_mut(position)?;
        let at = part.body.find(tag, key).ok()?;
        let body = Arc::make_mut(&mut part.body);
        let removed = body.remove(at);
        self.count -= 1;
        self.bytes -= removed.run_bytes();
        if body.len() == 0 {
            self.parts.remove(position);
        } else if body.len() < PART_ITEMS_MIN {
            self.join(position);
        }
        Some(removed)
    }

    /// The part that a tag belongs to, if there is any part.
    fn position(&self, tag: u32) -> usize {
        let count = self.parts.len();
        // Hashes are uniform, so interpolation lands within a step or two.
        let estimate = (u64::from(tag) * count as u64) >> 32;
        let mut at = usize::try_from(estimate).expect("a fraction of a length fits in usize");
        while at > 0 && self.parts[at].low > tag {
            at -= 1;
        }
        while at + 1 < count && self.parts[at + 1].low <= tag {
            at += 1;
        }
        at
    }

    fn begin_part(&mut self, tag: u32, item: Item) {
        self.bytes += item.run_bytes();
        self.parts.push(Shared::of(Part::from_iter([(tag, item)])));
        self.count += 1;
    }

    /// Merges a small part with a neighbour if they fit. Copies the items, so that a few survivors do not pin
    /// whole runs.
    fn join(&mut self, position: usize) {
        let left = position.saturating_sub(1);
        let pair = left..(left + 2).min(self.parts.len());
        let count: usize = self.parts[pair.clone()].iter().map(|part| part.body.len()).sum();
        if pair.len() < 2 || count > PART_ITEMS_FILLED {
            return;
        }
        let items = self.parts[pair.clone()].iter().flat_map(|part| part.body.from(0));
        let joined = Shared::of(items.map(|(tag, item)| (tag, item.alone())).collect());
        self.parts.splice(pair, [joined]);
    }
}

/// Prefetches the memory that writing these keys will touch. Each stage runs for all keys before the next, so
/// that the cache misses overlap. The result is meaningless and only defeats the optimizer.
pub fn look_ahead<'a>(keys: impl Iterator<Item = (&'a Parts, &'a [u8])>) -> u64 {
    let tagged: Vec<(&Parts, u32)> = keys.map(|(parts, key)| (parts, tag(key))).collect();
    let body = |&(parts, tag): &(&'a Parts, u32)| Some((&*parts.parts.get(parts.position(tag))?.body, tag));
    let bodies: Vec<(&Part, u32)> = tagged.iter().filter_map(body).collect();
    let lengths: u64 = bodies.iter().map(|(body, _)| body.len() as u64).sum();
    // One access per cache line.
    let lines =
        bodies.iter().flat_map(|(body, _)| (0..body.len()).step_by(8).map(|at| u64::from(body.tag(at))));
    let tags: u64 = lines.sum();
    let items: Vec<&Item> = bodies.iter().filter_map(|&(body, tag)| body.guess(tag)).collect();
    lengths
        + tags
        + items.iter().filter_map(|item| item.key().first()).map(|&byte| u64::from(byte)).sum::<u64>()
}

impl PartialEq for Parts {
    fn eq(&self, other: &Parts) -> bool {
        self.count == other.count && self.iter().eq(other.iter())
    }
}

impl Eq for Parts {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ordeal_client::wire::Version;
    use rand::{RngExt, SeedableRng};
    use rand_pcg::Pcg32;

    use super::*;
    use crate::kv::digest;

    fn item(key: u32, index: u64) -> Item {
        Item::new(&key.to_be_bytes(), &index.to_be_bytes(), Version { epoch: 1, index })
    }

    fn filled(keys: impl Iterator<Item = u32>) -> Parts {
        let mut items: Vec<Item> = keys.map(|key| item(key, 1)).collect();
        items.sort_by_cached_key(|item| (digest::hash(item.key()), item.key().to_vec()));
        let mut parts = Parts::default();
        items.into_iter().for_each(|item| assert!(parts.push(item), "they ascend"));
        parts
    }

    fn check(parts: &Parts, model: &BTreeMap<u32, Item>) {
        assert_eq!((parts.len(), parts.iter().count()), (model.len(), model.len()));
        for (key, item) in model {
            assert_eq!(parts.find(&key.to_be_bytes()), Some(item));
        }
        let places = || parts.parts.iter().flat_map(|part| part.body.from(0));
        assert!(places().all(|(its, item)| its == tag(item.key())), "the tags match the keys");
        assert!(
            places().is_sorted_by(|one, next| sort_key(one.1.key()) < sort_key(next.1.key())),
            "in order"
        );
        assert!(parts.after(None).eq(parts.iter()), "without a start key, all items are returned");
        for (at, part) in parts.parts.iter().enumerate() {
            assert!((1..=PART_ITEMS_MAX).contains(&part.body.len()), "a part is within its size limit");
            assert!(at == 0 || part.low <= part.body.tag(0), "no key is below its part's range");
            let before = at.checked_sub(1).and_then(|before| parts.parts[before].body.from(0).last());
            assert!(before.is_none_or(|(before, _)| before < part.low), "no key is in the next part's range");
        }
    }

    /// Writes randomly, first growing and then shrinking the key set, so that parts split and merge.
    fn write_randomly(seed: u64, rounds: u32, parts: &mut Parts, model: &mut BTreeMap<u32, Item>) {
        let mut rng = Pcg32::seed_from_u64(seed);
        for round in 0..rounds {
            let key: u32 = rng.random_range(0..1_000);
            let grows = (round / 3_000).is_multiple_of(2);
            if rng.random_range(0..10) < if grows { 8 } else { 1 } {
                let item = item(key, u64::from(round) + 1);
                assert_eq!(parts.put(item.clone()), model.insert(key, item));
            } else {
                assert_eq!(parts.remove(&key.to_be_bytes()), model.remove(&key));
            }
            let probe: u32 = rng.random_range(0..1_000);
            assert_eq!(parts.find(&probe.to_be_bytes()), model.get(&probe));
            if round % 500 == 0 {
                check(parts, model);
            }
        }
    }

    #[test]
    fn parts_behave_like_a_map() {
        let (mut parts, mut model) = (Parts::default(), BTreeMap::new());
        write_randomly(1, 12_000, &mut parts, &mut model);
        assert!(parts.parts.len() < 40, "short parts were merged");
        check(&parts, &model);
    }

    #[test]
    fn a_copy_is_unaffected_by_writes_to_the_original() {
        let (mut parts, mut model) = (Parts::default(), BTreeMap::new());
        write_randomly(2, 2_000, &mut parts, &mut model);
        let (copy, before) = (parts.clone(), model.clone());
        write_randomly(3, 6_000, &mut parts, &mut model);
        check(&copy, &before);
        check(&parts, &model);
    }

    /// This is the purpose of parts: copy-on-write copies one part, not the whole shard.
    #[test]
    fn a_write_after_a_copy_copies_a_single_part() {
        let mut parts = filled(0..10_000);
        let copy = parts.clone();
        parts.put(item(5_000, 2));
        let shared = |(one, other): (&Shared, &Shared)| Arc::ptr_eq(&one.body, &other.body);
        let shared = parts.parts.iter().zip(&copy.parts).filter(|&pair| shared(pair)).count();
        assert_eq!(shared, copy.parts.len() - 1);
        assert!(parts != copy, "the copy is unchanged");
    }

    #[test]
    fn iteration_resumes_in_order_after_a_key() {
        let parts = filled((0..1_000).filter(|key| key % 3 == 0));
        for key in 0..1_000u32 {
            let key = key.to_be_bytes();
            let position = |key: &[u8]| (digest::hash(key), key.to_vec());
            let expected = parts.iter().filter(|item| position(item.key()) > position(&key));
            assert!(parts.after(Some(&key)).eq(expected), "behind {key:?}");
        }
        assert_eq!(Parts::default().after(Some(b"k")).count(), 0);
    }

    #[test]
    fn pushing_in_order_equals_inserting_in_any_order() {
        for count in [0, 1, 46, 47, 48, 49, 1_000] {
            let mut put = Parts::default();
            (0..count).rev().for_each(|key| assert_eq!(put.put(item(key, 1)), None));
            assert_eq!(filled(0..count), put);
        }
    }

    #[test]
    fn an_out_of_order_push_is_rejected() {
        let mut parts = filled(0..100);
        let before = parts.clone();
        assert!((0..100).all(|key| !parts.push(item(key, 2))), "duplicates are rejected");
        assert_eq!(parts, before);
    }

    #[test]
    fn a_few_surviving_items_release_the_shared_buffer() {
        let mut run = Vec::new();
        let all = filled(0..1_000);
        all.iter().for_each(|item| item.write_to(&mut run));
        let run: Arc<[u8]> = run.into();
        let mut parts = Parts::default();
        let each = item(0, 1).run_bytes();
        for at in 0..1_000 {
            assert!(
                parts.push(Item::read_from(&run, at * each).expect("an item starts here")),
                "they ascend"
            );
        }
        assert_eq!(Arc::strong_count(&run), 1_001);
        (0..1_000u32).filter(|key| key % 20 != 0).for_each(|key| drop(parts.remove(&key.to_be_bytes())));
        assert_eq!(parts.len(), 50);
        assert!(Arc::strong_count(&run) < 10, "{} items still share the buffer", Arc::strong_count(&run));
    }

    #[test]
    fn prefetching_accepts_any_keys() {
        let (empty, parts) = (Parts::default(), filled(0..1_000));
        let keys: Vec<[u8; 4]> = (0..2_000u32).map(u32::to_be_bytes).collect();
        assert_eq!(look_ahead(keys.iter().map(|key| (&empty, &key[..]))), 0);
        assert!(look_ahead(keys.iter().map(|key| (&parts, &key[..]))) > 0, "something was prefetched");
        assert_eq!(parts, filled(0..1_000));
    }
}
