//! The released kinds of fault. Each stands for one family of the table in `faults`.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::faults::KINDS;
use super::kind::{Driver, Generator, Kind, Needs};

/// Describes [`FaultKind::Episode`], which is no fault and has no row in the table.
static EPISODE: Kind = Kind { plural: "episodes", ..Kind::new("episode", FaultKind::Episode) };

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
    /// All kinds except `Episode`.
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

    /// Whether it needs several data groups.
    #[must_use]
    pub fn is_of_groups(self) -> bool {
        matches!(self.base().needs, Needs::Groups)
    }

    /// Whether uniform plans draw it from the shared random stream.
    #[must_use]
    pub fn has_track(self) -> bool {
        matches!(self.base().generator, Some(Generator::Shared(_)))
    }

    /// Whether the cluster itself carries it out. That needs a quorum, so other faults can prevent it.
    #[must_use]
    pub fn is_change(self) -> bool {
        self.base().driver == Driver::Admin
    }

    /// Formats a count: `1 kill`, `6 membership changes`.
    #[must_use]
    pub fn counted(self, count: usize) -> String {
        self.base().counted(count)
    }

    /// Returns the reason if a uniform plan cannot use this kind on the given topology.
    #[must_use]
    pub fn unsupported(self, nodes: u32, groups: u32) -> Option<&'static str> {
        match self.base().needs {
            Needs::Nodes(least, reason) | Needs::Bystanders(least, reason) if nodes < least => Some(reason),
            Needs::Groups if groups < 2 => Some("a migration needs two groups"),
            _ => None,
        }
    }

    /// Returns the first kind of its family, which has its name.
    pub(crate) fn base(self) -> &'static Kind {
        KINDS.iter().copied().find(|kind| kind.family == self).unwrap_or(&EPISODE)
    }
}

impl From<FaultKind> for &'static Kind {
    fn from(family: FaultKind) -> &'static Kind {
        family.base()
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.base().name)
    }
}
