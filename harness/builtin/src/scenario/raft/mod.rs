//! Scenarios for Raft, as seen by clients.

pub(super) mod agreement;
pub(super) mod backup;
pub(super) mod churn;
pub(super) mod election;
pub(super) mod figure8;
pub(super) mod persistence;
pub(super) mod snapshots;
