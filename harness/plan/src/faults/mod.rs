//! The fault kinds: one file each, and the table that lists them.
//!
//! A kind's file has its [`Definition`], and the parameters that its faults print, check and inject.

pub(super) mod admin;
pub(super) mod clocks;
mod cut_clients;
pub(super) mod damage;
pub(super) mod disk;
mod join_leave;
pub mod kill;
pub(super) mod kill_mover;
pub(crate) mod kill_process;
mod members;
mod move_shards;
pub mod packets;
pub mod partition;
pub(super) mod pause;
mod pause_clients;
mod pause_process;
pub(super) mod power;
pub(super) mod resources;
mod slow_disks;
pub mod stop;
pub(crate) mod sync_stall;
mod transfer;

use super::{Definition, FaultKind};

impl Definition {
    /// Returns the definition of a kind.
    pub fn of(kind: FaultKind) -> &'static Definition {
        match kind {
            FaultKind::Kill => &kill::DEFINITION,
            FaultKind::Pause => &pause::DEFINITION,
            FaultKind::Partition => &partition::DEFINITION,
            FaultKind::Members => &members::DEFINITION,
            FaultKind::Transfer => &transfer::DEFINITION,
            FaultKind::MoveShards => &move_shards::DEFINITION,
            FaultKind::JoinLeave => &join_leave::DEFINITION,
            FaultKind::KillMover => &kill_mover::DEFINITION,
            FaultKind::Packets => &packets::DEFINITION,
            FaultKind::Power => &power::DEFINITION,
            FaultKind::Disk => &disk::DEFINITION,
            FaultKind::Clocks => &clocks::DEFINITION,
            FaultKind::Resources => &resources::DEFINITION,
            FaultKind::Damage => &damage::DEFINITION,
            FaultKind::KillProcess => &kill_process::DEFINITION,
            FaultKind::PauseProcess => &pause_process::DEFINITION,
            FaultKind::CutClients => &cut_clients::DEFINITION,
            FaultKind::PauseClients => &pause_clients::DEFINITION,
            FaultKind::SyncStall => &sync_stall::DEFINITION,
            FaultKind::Stop => &stop::DEFINITION,
            FaultKind::SlowDisks => &slow_disks::DEFINITION,
            // An episode and a thread of the nemesis inject these, and no line of a schedule does.
            FaultKind::Rollback | FaultKind::Stalls => &Definition::NONE,
        }
    }
}

#[cfg(test)]
mod tests;
