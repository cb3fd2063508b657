//! Numbers distinct values. The table stores no text, so it stays small for millions of values.

use std::hash::Hasher;

use rustc_hash::FxHasher;

/// So many texts ahead a look is taken at the table: each is a wait for memory, and they wait together.
pub(super) const AHEAD: usize = 32;

/// Texts in the order in which they came.
pub(super) struct Values<'a> {
    texts: Vec<&'a str>,
    /// At least a third empty, a power of two long: the upper half of the hash and the number of the text plus one; 0: free.
    slots: Vec<u64>,
}

impl<'a> Values<'a> {
    /// With room for so many texts.
    pub(super) fn with_room_for(count: usize) -> Self {
        let slots = (count + count / 2 + 1).next_power_of_two().max(2);
        Values { texts: Vec::with_capacity(count), slots: vec![0; slots] }
    }

    /// Takes a text in, as the next number; false: it is there already.
    pub(super) fn insert(&mut self, text: &'a str) -> bool {
        assert!(self.texts.len() + 1 < self.slots.len(), "the table has the room that was asked for");
        let (tag, at) = self.place(text);
        let is_new = self.slots[at] == 0;
        if is_new {
            self.texts.push(text);
            self.slots[at] = tag | self.texts.len() as u64;
        }
        is_new
    }

    /// The number of a text, from 0.
    pub(super) fn number(&self, text: &str) -> Option<u32> {
        let (_, at) = self.place(text);
        number_in(self.slots[at])
    }

    /// Has the places of texts brought near which will be asked for soon, [`AHEAD`] of them at most.
    pub(super) fn warm<'t>(&self, texts: impl Iterator<Item = &'t str>) {
        let mut homes = [0; AHEAD];
        let mut count = 0;
        for (home, text) in homes.iter_mut().zip(texts) {
            *home = self.home(text).1;
            count += 1;
        }
        // Nothing but the looks, so that the processor begins the last before the first has come.
        let near = homes[..count].iter().fold(0, |near, &home| near ^ self.slots[home]);
        std::hint::black_box(near);
    }

    /// Where a text would be if the table held no other, and its part of the hash.
    fn home(&self, text: &str) -> (u64, usize) {
        let mut hasher = FxHasher::default();
        hasher.write(text.as_bytes());
        hasher.write_usize(text.len());
        let hash = hasher.finish();
        let (tag, mask) = (hash >> 32 << 32, self.slots.len() - 1);
        (tag, usize::try_from(hash & u64::from(u32::MAX)).expect("32 bits") & mask)
    }

    /// Where a text is or would be, and its part of the hash.
    fn place(&self, text: &str) -> (u64, usize) {
        let (tag, mut at) = self.home(text);
        let mask = self.slots.len() - 1;
        while let Some(number) = number_in(self.slots[at]) {
            if self.slots[at] >> 32 << 32 == tag && self.texts[number as usize] == text {
                break;
            }
            at = (at + 1) & mask;
        }
        (tag, at)
    }
}

fn number_in(slot: u64) -> Option<u32> {
    u32::try_from(slot & u64::from(u32::MAX)).expect("32 bits").checked_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_has_its_number_and_comes_once() {
        let texts: Vec<String> = (0..1000).map(|number| format!("v{number}")).collect();
        let mut values = Values::with_room_for(texts.len());
        assert!(texts.iter().all(|text| values.insert(text)));
        for (number, text) in (0..).zip(&texts) {
            assert_eq!(values.number(text), Some(number));
        }
        assert_eq!(values.number("v1000"), None);
        assert_eq!(values.number(""), None);
        let mut once = Values::with_room_for(2);
        assert!(once.insert("v7") && !once.insert("v7"));
    }
}
