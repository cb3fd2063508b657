//! Numbers distinct values. The table stores no text, so it stays small for millions of values.

use std::hash::Hasher;

use rustc_hash::FxHasher;

/// The number of lookups that are prefetched together, so that their cache misses overlap.
pub(crate) const PREFETCH: usize = 32;

/// The distinct texts, numbered in insertion order.
pub(crate) struct Values<'a> {
    texts: Vec<&'a str>,
    /// An open-addressing table whose length is a power of two, at least a third empty. A slot holds the
    /// upper half of the hash and the text's number plus one, or 0 if it is free.
    slots: Vec<u64>,
}

impl<'a> Values<'a> {
    /// Numbers the texts by their position. Returns `None` if two are equal.
    pub(crate) fn of_distinct(texts: Vec<&'a str>) -> Option<Self> {
        let count = texts.len();
        let mut values = Values { texts, slots: vec![0; (count + count / 2 + 1).next_power_of_two().max(2)] };
        for number in 0..count {
            if number % PREFETCH == 0 {
                values.prefetch(values.texts[number..].iter().copied());
            }
            let (tag, at) = values.probe(values.texts[number]);
            if values.slots[at] != 0 {
                return None;
            }
            values.slots[at] = tag | (number as u64 + 1);
        }
        Some(values)
    }

    /// Returns the number of a text, starting at 0.
    pub(crate) fn number(&self, text: &str) -> Option<u32> {
        let (_, at) = self.probe(text);
        number_in(self.slots[at])
    }

    /// Loads the slots of up to [`PREFETCH`] texts into the cache.
    pub(crate) fn prefetch<'t>(&self, texts: impl Iterator<Item = &'t str>) {
        let mut homes = [0; PREFETCH];
        let mut count = 0;
        for (home, text) in homes.iter_mut().zip(texts) {
            *home = self.home(text).1;
            count += 1;
        }
        // This loop has only loads, so the processor can issue them all before the first completes.
        let sum = homes[..count].iter().fold(0, |sum, &home| sum ^ self.slots[home]);
        std::hint::black_box(sum);
    }

    /// Returns the hash tag of a text, and its slot if there are no collisions.
    fn home(&self, text: &str) -> (u64, usize) {
        let mut hasher = FxHasher::default();
        hasher.write(text.as_bytes());
        hasher.write_usize(text.len());
        let hash = hasher.finish();
        let (tag, mask) = (hash >> 32 << 32, self.slots.len() - 1);
        (tag, usize::try_from(hash & u64::from(u32::MAX)).expect("32 bits") & mask)
    }

    /// Returns the hash tag of a text, and the slot that holds it or would hold it.
    fn probe(&self, text: &str) -> (u64, usize) {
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
    fn texts_are_numbered_and_duplicates_rejected() {
        let texts: Vec<String> = (0..1000).map(|number| format!("v{number}")).collect();
        let values = Values::of_distinct(texts.iter().map(String::as_str).collect()).unwrap();
        for (number, text) in (0..).zip(&texts) {
            assert_eq!(values.number(text), Some(number));
        }
        assert_eq!(values.number("v1000"), None);
        assert_eq!(values.number(""), None);
        assert!(Values::of_distinct(vec!["v7", "v8", "v7"]).is_none());
    }
}
