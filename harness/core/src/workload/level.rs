//! The load that an episode has asked for, and what follows from it for each role.

use super::observers::Role;
use crate::node_id::NodeId;
use crate::plan::LoadLevel;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Level {
    pub(super) load: LoadLevel,
    /// While the episode waits for writes, the node whose pinned clients do not help with that.
    pub(super) demand: Option<NodeId>,
}

impl Level {
    /// Returns the load of one role.
    pub(super) fn of(self, role: Role) -> LoadLevel {
        let writes = !matches!(role, Role::Reader(_)) && self.demand.is_some() && role.node() != self.demand;
        match (self.load, role) {
            (LoadLevel::Reads | LoadLevel::Silence, _) if writes => LoadLevel::Full,
            (LoadLevel::Writes, Role::Reader(_)) => LoadLevel::Silence,
            (load, _) => load,
        }
    }
}
