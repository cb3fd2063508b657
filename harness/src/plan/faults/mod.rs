//! One module per fault kind.

pub(super) mod clocks;
pub(super) mod disk;
pub(super) mod packets;
pub(super) mod partition;
