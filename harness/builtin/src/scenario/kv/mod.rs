//! Scenarios for the key-value store.

pub(super) mod lock;
pub(super) mod matrix;
pub(super) mod rsm;
pub(super) mod single;
pub(super) mod special;
