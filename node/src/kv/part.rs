//! A leaf of a few dozen items in hash order. Only the slots are sorted and items never move, so a write
//! touches one item and a few cache lines.
//!
//! ```text
//!   slots   03→2  07→0  1c→3  2a→1        the upper half of a key's hash, its *tag*, and the place of its item
//!   items   x7    zz    k     a
//! ```

use std::cmp::Ordering;

use super::digest;
use super::item::Item;

/// Maximum items per part, unless all share a tag. Copying a part then costs about as much as a write. With
/// the item that triggers a split, it is 64, an allocator size class.
pub const PART_ITEMS_MAX: usize = 63;

/// Items by key.
///
/// Invariants: each item has one slot, with its tag; slots ascend strictly by [`sort_key`].
#[derive(Debug)]
pub(super) struct Part {
    slots: Vec<Slot>,
    items: Vec<Item>,
}

#[derive(Debug, Clone, Copy)]
struct Slot {
    tag: u32,
    position: u32,
}

/// The sort key.
pub(super) fn sort_key(key: &[u8]) -> (u64, &[u8]) {
    (digest::hash(key), key)
}

/// The prefix of the sort key that decides nearly all comparisons.
pub(super) fn tag(key: &[u8]) -> u32 {
    (digest::hash(key) >> 32) as u32
}

impl Part {
    /// Creates an empty part with its full capacity.
    pub(super) fn new() -> Part {
        Part { slots: Vec::with_capacity(PART_ITEMS_MAX + 1), items: Vec::with_capacity(PART_ITEMS_MAX + 1) }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The position of `key`, or its insertion point.
    pub(super) fn find(&self, tag: u32, key: &[u8]) -> Result<usize, usize> {
        let mut at = self.below(tag);
        // Nearly always one step or none.
        while let Some(other) = self.tagged(at, tag).map(Item::key) {
            match if other == key { Ordering::Equal } else { sort_key(other).cmp(&sort_key(key)) } {
                Ordering::Less => at += 1,
                Ordering::Equal => return Ok(at),
                Ordering::Greater => break,
            }
        }
        Err(at)
    }

    /// The likely item for a tag, without comparing keys.
    pub(super) fn guess(&self, tag: u32) -> Option<&Item> {
        self.tagged(self.below(tag), tag)
    }

    pub(super) fn tag(&self, at: usize) -> u32 {
        self.slots[at].tag
    }

    pub(super) fn item(&self, at: usize) -> &Item {
        &self.items[self.slots[at].position as usize]
    }

    /// The items from this one on, in order, with their tags.
    pub(super) fn from(&self, at: usize) -> impl Iterator<Item = (u32, &Item)> {
        self.slots[at..].iter().map(|slot| (slot.tag, &self.items[slot.position as usize]))
    }

    /// Inserts an item at the position returned by [`Part::find`].
    pub(super) fn insert(&mut self, at: usize, tag: u32, item: Item) {
        let position = u32::try_from(self.items.len()).expect("the count is bounded by memory");
        self.slots.insert(at, Slot { tag, position });
        self.items.push(item);
    }

    /// Replaces the item with the same key.
    pub(super) fn replace(&mut self, at: usize, item: Item) -> Item {
        std::mem::replace(&mut self.items[self.slots[at].position as usize], item)
    }

    /// Removes an item by swapping in the last one.
    pub(super) fn remove(&mut self, at: usize) -> Item {
        let (freed, last) = (self.slots.remove(at).position, self.items.len() - 1);
        if let Some(moved) = self.slots.iter_mut().find(|slot| slot.position as usize == last) {
            moved.position = freed;
        }
        self.items.swap_remove(freed as usize)
    }

    /// Splits off the upper half at the tag boundary nearest the middle, if there is one.
    pub(super) fn split(&mut self) -> Option<Part> {
        let changes = (1..self.len()).filter(|&at| self.tag(at - 1) < self.tag(at));
        let middle = changes.min_by_key(|at| at.abs_diff(self.len() / 2))?;
        let mut items: Vec<Option<Item>> = self.items.drain(..).map(Some).collect();
        let slots = self.slots.split_off(0);
        let mut in_order =
            slots.iter().filter_map(|slot| Some((slot.tag, items[slot.position as usize].take()?)));
        self.extend(in_order.by_ref().take(middle));
        Some(in_order.collect())
    }

    /// Counts the lower tags. Unlike a binary search, a linear scan has no dependent memory loads.
    fn below(&self, tag: u32) -> usize {
        self.slots.iter().map(|slot| u32::from(slot.tag < tag)).sum::<u32>() as usize
    }

    fn tagged(&self, at: usize, tag: u32) -> Option<&Item> {
        self.slots.get(at).filter(|slot| slot.tag == tag).map(|_| self.item(at))
    }
}

impl Clone for Part {
    /// Clones with full capacity, since a clone is about to be modified.
    fn clone(&self) -> Self {
        let mut part = Part::new();
        part.slots.extend_from_slice(&self.slots);
        part.items.extend_from_slice(&self.items);
        part
    }
}

/// Appends tagged items, which must be in order.
impl Extend<(u32, Item)> for Part {
    fn extend<T: IntoIterator<Item = (u32, Item)>>(&mut self, items: T) {
        items.into_iter().for_each(|(tag, item)| self.insert(self.len(), tag, item));
    }
}

impl FromIterator<(u32, Item)> for Part {
    fn from_iter<T: IntoIterator<Item = (u32, Item)>>(items: T) -> Part {
        let mut part = Part::new();
        part.extend(items);
        part
    }
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::Version;

    use super::*;

    #[test]
    fn keys_with_the_same_tag_are_adjacent_in_hash_order() {
        let mut keys: Vec<[u8; 1]> = (0..100).map(|key| [key]).collect();
        let mut part = Part::new();
        for key in &keys {
            part.insert(
                part.find(7, key).unwrap_err(),
                7,
                Item::new(key, b"", Version { epoch: 1, index: 1 }),
            );
        }
        keys.sort_by_key(|key| digest::hash(key));
        assert!(keys.iter().map(|key| part.find(7, key)).eq((0..100).map(Ok)));
        assert_eq!([6, 8].map(|tag| part.find(tag, &keys[1])), [Err(0), Err(100)]);
        assert!(part.split().is_none(), "keys with the same tag are never split");
    }
}
