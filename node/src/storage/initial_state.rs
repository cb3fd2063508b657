//! The `initial` file, which records the state from which a cluster began: empty, or a backup.
//!
//! Raft assumes that all members begin with the same state, and cannot notice if they do not. Peers therefore
//! compare this in their handshake.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use ordeal_client::wire::{GroupId, NodeId};

use super::error::unless_full;
use super::node_list::NodeList;
use super::{Identity, StorageError, first_members};
use crate::engine::INDEX_GAP;
use crate::raft::Recovered;

const INITIAL: NodeList = NodeList { file: "initial", title: "ordeal initial state" };

/// An initial state as it is stored and sent. Never 0, which is what older releases send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InitialState(pub(crate) u32);

impl InitialState {
    /// That of a node that joined, and so got all of its state from a leader.
    const UNKNOWN: InitialState = InitialState(1);
    const EMPTY: InitialState = InitialState(2);
    /// Restored by a release that did not record from which backup. Higher values are digests of backups.
    const SOME_BACKUP: InitialState = InitialState(3);

    /// The state that is restored from a backup with this digest.
    pub(crate) fn backup(digest: u32) -> InitialState {
        InitialState(digest.max(InitialState::SOME_BACKUP.0 + 1))
    }

    /// Reads the state of a locked directory, before its initial members are recorded. Without a record, infers
    /// it from the log.
    pub(crate) fn open(
        dir: &Path,
        identity: &Identity,
        joins: bool,
        recovered: &BTreeMap<GroupId, Recovered>,
    ) -> Result<InitialState, StorageError> {
        if let Some(&state) = INITIAL.read(dir)?.unwrap_or_default().get(&identity.node) {
            return Ok(InitialState(state));
        }
        // Groups that were created later begin empty in any cluster.
        let first_groups = recovered.range(GroupId(1)..=GroupId(identity.layout.groups));
        let ends = first_groups.filter_map(|(_, group)| {
            let snapshot = group.snapshot.as_ref().map(|snapshot| snapshot.last);
            group.entries.last().map(|entry| entry.id).or(snapshot).or(group.state_lost)
        });
        let state = match ends.map(|id| id.index).max() {
            Some(INDEX_GAP..) => InitialState::SOME_BACKUP,
            Some(_) => InitialState::EMPTY,
            None if !joins && first_members::recorded(dir)?.is_none() => InitialState::EMPTY,
            None => return Ok(InitialState::UNKNOWN),
        };
        unless_full(state.write(dir, identity.node))?;
        Ok(state)
    }

    pub(super) fn write(self, dir: &Path, node: NodeId) -> Result<(), StorageError> {
        INITIAL.write(dir, &BTreeMap::from([(node, self.0)]))
    }

    /// Whether the two are known to differ.
    pub(crate) fn conflicts_with(self, other: InitialState) -> bool {
        let (low, high) = (self.0.min(other.0), self.0.max(other.0));
        low != high && low > InitialState::UNKNOWN.0 && low != InitialState::SOME_BACKUP.0
    }
}

impl fmt::Display for InitialState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            InitialState::EMPTY => f.write_str("began empty"),
            InitialState::SOME_BACKUP => f.write_str("was restored from a backup"),
            InitialState(0) | InitialState::UNKNOWN => f.write_str("began in an unknown state"),
            InitialState(digest) => write!(f, "was restored from backup {digest:08x}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_conflict_only_if_they_are_known_to_differ() {
        let (empty, some) = (InitialState::EMPTY, InitialState::SOME_BACKUP);
        let (one, other) = (InitialState::backup(2), InitialState::backup(77));
        let conflicts = [(empty, some), (empty, one), (empty, other), (one, other)];
        let all = [InitialState(0), InitialState::UNKNOWN, empty, some, one, other];
        for (ours, theirs) in all.into_iter().flat_map(|ours| all.map(|theirs| (ours, theirs))) {
            let expected = conflicts.contains(&(ours, theirs)) || conflicts.contains(&(theirs, ours));
            assert_eq!(ours.conflicts_with(theirs), expected, "{ours:?} and {theirs:?}");
        }
    }
}
