//! A few dozen items in the order of their hashes. Items stay where they were put, and only their slots are kept in order: so a write
//! touches one item, and a few lines of numbers.
//!
//! ```text
//!   slots   03→2  07→0  1c→3  2a→1        the upper half of a key's hash, its *tag*, and the place of its item
//!   items   x7    zz    k     a
//! ```

use std::cmp::Ordering;

use super::digest;
use super::item::Item;

/// Items of a part, at most, unless their tags are all one. To copy so many references takes a few microseconds: no
/// more than a write costs besides. With the one that splits it they are 64, a size that allocators have.
pub const PART_ITEMS_MAX: usize = 63;

/// Items by key.
///
/// Invariants: each item has one slot, with its tag; slots ascend strictly by [`order`].
#[derive(Debug)]
pub(super) struct Part {
    slots: Vec<Slot>,
    items: Vec<Item>,
}

#[derive(Debug, Clone, Copy)]
struct Slot {
    tag: u32,
    place: u32,
}

/// What keys are ordered by.
pub(super) fn order(key: &[u8]) -> (u64, &[u8]) {
    (digest::hash(key), key)
}

/// As much of that as nearly always decides.
pub(super) fn tag(key: &[u8]) -> u32 {
    (digest::hash(key) >> 32) as u32
}

impl Part {
    /// An empty one that takes as many items as it may hold, and the one more that splits it, without moving those it has.
    pub(super) fn new() -> Part {
        Part { slots: Vec::with_capacity(PART_ITEMS_MAX + 1), items: Vec::with_capacity(PART_ITEMS_MAX + 1) }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Which in their order the item of this key is, or would be.
    pub(super) fn find(&self, tag: u32, key: &[u8]) -> Result<usize, usize> {
        let mut at = self.below(tag);
        // Nearly always one step or none.
        while let Some(other) = self.tagged(at, tag).map(Item::key) {
            match if other == key { Ordering::Equal } else { order(other).cmp(&order(key)) } {
                Ordering::Less => at += 1,
                Ordering::Equal => return Ok(at),
                Ordering::Greater => break,
            }
        }
        Err(at)
    }

    /// The item that a key of this tag most likely has, without a look at it.
    pub(super) fn guess(&self, tag: u32) -> Option<&Item> {
        self.tagged(self.below(tag), tag)
    }

    pub(super) fn tag(&self, at: usize) -> u32 {
        self.slots[at].tag
    }

    pub(super) fn item(&self, at: usize) -> &Item {
        &self.items[self.slots[at].place as usize]
    }

    /// The items from this one on, in order, with their tags.
    pub(super) fn from(&self, at: usize) -> impl Iterator<Item = (u32, &Item)> {
        self.slots[at..].iter().map(|slot| (slot.tag, &self.items[slot.place as usize]))
    }

    /// Adds an item where [`Part::find`] says that it would be.
    pub(super) fn insert(&mut self, at: usize, tag: u32, item: Item) {
        let place = u32::try_from(self.items.len()).expect("no memory holds more");
        self.slots.insert(at, Slot { tag, place });
        self.items.push(item);
    }

    /// Puts an item in the place of one of the same key.
    pub(super) fn replace(&mut self, at: usize, item: Item) -> Item {
        std::mem::replace(&mut self.items[self.slots[at].place as usize], item)
    }

    /// Takes an item out; the one that lies last takes its place.
    pub(super) fn remove(&mut self, at: usize) -> Item {
        let (freed, last) = (self.slots.remove(at).place, self.items.len() - 1);
        if let Some(moved) = self.slots.iter_mut().find(|slot| slot.place as usize == last) {
            moved.place = freed;
        }
        self.items.swap_remove(freed as usize)
    }

    /// Gives its upper half away, from where the tag changes nearest to the middle; nothing where it never does.
    pub(super) fn split(&mut self) -> Option<Part> {
        let changes = (1..self.len()).filter(|&at| self.tag(at - 1) < self.tag(at));
        let middle = changes.min_by_key(|at| at.abs_diff(self.len() / 2))?;
        let mut items: Vec<Option<Item>> = self.items.drain(..).map(Some).collect();
        let slots: Vec<Slot> = self.slots.drain(..).collect();
        let mut in_order =
            slots.iter().filter_map(|slot| Some((slot.tag, items[slot.place as usize].take()?)));
        self.extend(in_order.by_ref().take(middle));
        Some(in_order.collect())
    }

    /// How many have a lower tag. All are looked at, and not every second half: so no look waits for the one before, which from
    /// memory takes long.
    fn below(&self, tag: u32) -> usize {
        self.slots.iter().map(|slot| u32::from(slot.tag < tag)).sum::<u32>() as usize
    }

    fn tagged(&self, at: usize, tag: u32) -> Option<&Item> {
        self.slots.get(at).filter(|slot| slot.tag == tag).map(|_| self.item(at))
    }
}

impl Clone for Part {
    /// With room for all that a part may hold: a copy is made to be written to.
    fn clone(&self) -> Self {
        let mut part = Part::new();
        part.slots.extend_from_slice(&self.slots);
        part.items.extend_from_slice(&self.items);
        part
    }
}

/// By items with their tags, in order, behind all that are there.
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
    fn keys_of_one_tag_stand_side_by_side_in_the_order_of_their_hashes() {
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
        assert!(part.split().is_none(), "they stay together, however many they are");
    }
}
