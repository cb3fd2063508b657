//! Stable sorting for code that is not on a hot path.
//!
//! The standard sort is compiled anew for each element type and closure, at several kilobytes per copy. These
//! methods share one copy, which sorts indices through a trait object. They allocate and make an indirect call
//! per comparison, so work that grows with the length of a valid history should use the standard sort.

use std::cmp::Ordering;

/// Sorts with the same result as the stable sorts of a slice.
pub(crate) trait ColdSort<T> {
    /// Like [`slice::sort_by`].
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Like [`slice::sort_by_cached_key`].
    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K);
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let order = sorted_indices(self.len(), &|one, other| compare(&self[one], &self[other]));
        permute(order, &mut |one, other| self.swap(one, other));
    }

    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        if self.len() < 2 {
            return;
        }
        let keys: Vec<K> = self.iter().map(key).collect();
        let order = sorted_indices(keys.len(), &|one, other| keys[one].cmp(&keys[other]));
        permute(order, &mut |one, other| self.swap(one, other));
    }
}

#[inline(never)]
fn sorted_indices(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..len).collect();
    order.sort_by(|&one, &other| compare(one, other));
    order
}

/// Moves the element at `order[at]` to `at`, one cycle of the permutation at a time.
#[inline(never)]
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut at = start;
        loop {
            // A finished position points to itself, so each cycle is followed once.
            let source = std::mem::replace(&mut order[at], at);
            if source == start {
                break;
            }
            swap(at, source);
            at = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ColdSort;

    #[test]
    fn every_short_sequence_is_ordered_as_by_the_stable_sort() {
        for len in 0..=6 {
            for digits in 0..len.max(1_u32).pow(len) {
                // The second field tells equal keys apart.
                let items: Vec<(u32, u32)> = (0..len).map(|at| (digits / len.pow(at) % len, at)).collect();
                let (mut expected, mut by_key, mut by) = (items.clone(), items.clone(), items);
                expected.sort_by_key(|item| item.0);
                by_key.cold_sort_by_key(|item| item.0);
                by.cold_sort_by(|one, other| one.0.cmp(&other.0));
                assert_eq!((&by_key, &by), (&expected, &expected));
            }
        }
    }

    /// An unstable sort also keeps ties in order if the slice is short.
    #[test]
    fn ties_keep_their_order_in_a_long_sequence() {
        let mut items: Vec<(u32, u32)> = (0..1_000).map(|at| (at * at % 7, at)).collect();
        items.cold_sort_by_key(|item| item.0);
        assert!(items.is_sorted());
    }
}
