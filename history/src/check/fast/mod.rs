//! Fast paths that decide a key in almost linear time, without a search.
//!
//! * [`registers`]: each value is written once, so every result identifies its write.
//! * [`appends`]: each text is appended once, so every read shows their order.
//!
//! The preconditions are verified, never assumed. Operations with unknown outcomes add no cost.
//!
//! [`queue`] and [`bank`] do the same for those objects, and fall back to the search themselves.

mod appends;
pub(super) mod bank;
pub(super) mod queue;
mod registers;
pub(crate) mod values;
pub(crate) mod zones;

use crate::check::problem::View;

/// The decision of a fast path. Operations are positions in the views.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fast {
    /// A linearization, which the caller verifies by replay.
    Order(Vec<u32>),
    /// The key is not linearizable. These operations, which include the writers of their values, show it. The
    /// culprit is first.
    NoOrder(Vec<u32>),
}

/// The memory that a fast path needs per operation: a few integers and a hash table slot.
const BYTES_PER_OPERATION: usize = 96;

/// Whether each operation has the same write before it in every linearization.
pub(crate) fn has_forced_blocks(views: &[View<'_>]) -> bool {
    u32::try_from(views.len()).is_ok() && registers::has_forced_blocks(views)
}

/// Decides a key, or returns `None` if no fast path applies.
pub(crate) fn decide(views: &[View<'_>], memory_bytes: usize) -> Option<Fast> {
    if views.is_empty()
        || u32::try_from(views.len()).is_err()
        || views.len() * BYTES_PER_OPERATION > memory_bytes
    {
        return None;
    }
    registers::decide(views).or_else(|| appends::decide(views))
}
