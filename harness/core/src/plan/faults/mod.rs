//! The fault kinds: one file each, and the table that lists them.
//!
//! A kind's file has its [`Kind`], and the parameters that its faults print, check and inject. Everything that names
//! kinds, from `--faults` to the summary, reads the table.

mod admin;
pub(super) mod clocks;
mod cut_clients;
pub(super) mod damage;
pub(super) mod disk;
mod join_leave;
pub(crate) mod kill;
pub(super) mod kill_mover;
pub(crate) mod kill_process;
mod members;
mod move_shards;
pub(crate) mod packets;
pub(crate) mod partition;
pub(super) mod pause;
mod pause_clients;
mod pause_process;
pub(super) mod power;
pub(super) mod resources;
pub(crate) mod rollback;
mod slow_disks;
pub(crate) mod stalls;
pub(crate) mod stop;
pub(crate) mod sync_stall;
mod transfer;

pub(super) use admin::AdminChange;

use super::Kind;

/// Every kind. The order is part of what a seed means, so a new kind goes last.
pub(crate) static KINDS: &[&Kind] = &[
    &kill::KIND,
    &pause::KIND,
    &partition::KIND,
    &members::KIND,
    &transfer::KIND,
    &move_shards::KIND,
    &join_leave::KIND,
    &kill_mover::KIND,
    &packets::KIND,
    &power::KIND,
    &disk::KIND,
    &clocks::KIND,
    &resources::KIND,
    &damage::KIND,
    &kill_process::KIND,
    &pause_process::KIND,
    &cut_clients::KIND,
    &pause_clients::KIND,
    &sync_stall::KIND,
    &rollback::KIND,
    &stop::KIND,
    &stalls::KIND,
    &slow_disks::KIND,
];

#[cfg(test)]
mod tests;
