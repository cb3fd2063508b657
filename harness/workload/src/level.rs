//! The load that an episode has asked for, and what follows from it for each role.

use ordeal_client::wire::NodeId;
use ordeal_plan::LoadLevel;

use super::observers::Role;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Level {
    pub(super) load: LoadLevel,
    pub(super) demand: Option<Demand>,
}

/// The clients that write despite a reduced load, while an episode waits for writes.
#[derive(Debug, Clone, Copy)]
pub enum Demand {
    All,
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
            (Some(Demand::All), _) => true,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demand_at_the_successor_sends_no_write_to_the_old_leader() {
        let (old, new) = (NodeId(1), NodeId(2));
        let roles = [Role::Roaming, Role::Lossy, Role::Pinned(old), Role::Pinned(new), Role::Reader(new)];
        let writers =
            |demand| roles.map(|role| Level { load: LoadLevel::Silence, demand }.of(role) == LoadLevel::Full);
        assert_eq!(writers(None), [false; 5]);
        assert_eq!(writers(Some(Demand::All)), [true, true, true, true, false]);
        assert_eq!(writers(Some(Demand::Except(old))), [true, true, false, true, false]);
        assert_eq!(writers(Some(Demand::At(new))), [false, false, false, true, false]);
    }
}
