//! Checks that run alongside the workload.

pub(super) mod diagnostics;
pub(crate) mod invariants;
pub(super) mod online;
