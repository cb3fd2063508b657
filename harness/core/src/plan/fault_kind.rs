//! The kinds of fault. `faults` has the syntax, generator and actions of each.

use serde::{Deserialize, Serialize};

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// kill -9 and restart.
    Kill,
    /// SIGSTOP and SIGCONT.
    Pause,
    /// Links between nodes are cut.
    Partition,
    /// A node joins or leaves the cluster, and the change is later reverted.
    Members,
    /// Leadership is transferred.
    Transfer,
    /// A shard migrates to another group.
    MoveShards,
    /// A group gives up all its shards, and later rejoins.
    JoinLeave,
    /// A leader involved in a shard migration is killed during it, and restarted.
    KillMover,
    /// Packets between nodes are delayed, lost, duplicated, reordered, corrupted, throttled or held.
    Packets,
    /// Power fails, and disks lose unsynced data.
    Power,
    /// A disk fails, is full, or is slow.
    Disk,
    /// Node clocks jump, stop, or run too fast or too slowly.
    Clocks,
    /// A node's CPU time, file descriptors or memory are limited.
    Resources,
    /// A file of a killed node is corrupted.
    Damage,
    /// An entry of an aimed plan. The faults that it injects are recorded under their own kinds.
    Episode,
}

impl FaultKind {
    /// The kinds that `--faults` accepts.
    pub const ALL: [FaultKind; 14] = [
        FaultKind::Kill,
        FaultKind::Pause,
        FaultKind::Partition,
        FaultKind::Members,
        FaultKind::Transfer,
        FaultKind::MoveShards,
        FaultKind::JoinLeave,
        FaultKind::KillMover,
        FaultKind::Packets,
        FaultKind::Power,
        FaultKind::Disk,
        FaultKind::Clocks,
        FaultKind::Resources,
        FaultKind::Damage,
    ];

    /// Whether it needs the FUSE disk.
    #[must_use]
    pub fn is_of_disks(self) -> bool {
        matches!(self, FaultKind::Power | FaultKind::Disk)
    }
}
