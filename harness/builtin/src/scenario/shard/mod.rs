//! Scenarios for the controller and shard migration.

pub(super) mod administrators;
pub(super) mod concurrent;
pub(super) mod controller;
pub(super) mod handover;
pub(super) mod reconfigure;
pub(super) mod sharded;
