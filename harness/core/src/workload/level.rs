//! The load that an episode has asked for, and what follows from it for each role.

use super::observers::Role;
use crate::node_id::NodeId;
use crate::plan::LoadLevel;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Level {
    pub(super) load: LoadLevel,
    pub(super) demand: Option<Demand>,
}

/// The clients that write despite a reduced load, while an episode waits for writes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Demand {
    /// All but those that are pinned to this node.
    Except(NodeId),
    /// Only those that are pinned to this node. A roaming client would also try the leader that it has replaced.
    At(NodeId),
}

impl Level {
    /// Returns the load of one role.
    pub(super) fn of(self, role: Role) -> LoadLevel {
        let writes = match (self.demand, role) {
            (None, _) | (_, Role::Reader(_)) => false,
            (Some(Demand::Except(node)), _) => role.node() != Some(node),
            (Some(Demand::At(node)), _) => role == Role::Pinned(node),
        };
        match (self.load, role) {
            (LoadLevel::Reads | LoadLevel::Silence, _) if writes => LoadLevel::Full,
            (LoadLevel::Writes, Role::Reader(_)) => LoadLevel::Silence,
            (load, _) => load,
        }
    }
}
