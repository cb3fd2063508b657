//! The shard map. The controller (group 0) publishes it as immutable, consecutively numbered configurations.
//!
//! Every shard has an owner and an epoch, which increases when a migration changes the owner. A shard has at
//! most one open migration.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::ids::{CommandId, DirectoryId, GroupId, MoveId, NodeId, ShardId};

/// Maximum shards. Every configuration and handshake lists all their owners.
pub const SHARDS_MAX: u32 = 4_096;
/// Maximum data groups, including leaving ones. Each costs every node a heartbeat and a file.
pub const GROUPS_MAX: u32 = 64;
/// Maximum members of a group, including learners: sixteen nodes, and one that is replacing another.
pub const MEMBERS_MAX: usize = 17;
/// The longest address: a name of 253 bytes, a colon, a port.
pub const ADDRESS_BYTES_MAX: usize = 253 + 1 + 5;

/// Number of the first configuration.
pub const NUMBER_FIRST: u64 = 1;
/// Epoch of a shard that has never moved.
pub const EPOCH_FIRST: u64 = 1;

/// The members of a group, with their addresses as `IP:PORT`.
pub type Members = BTreeMap<NodeId, String>;

/// One version of the shard map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// From [`NUMBER_FIRST`], without a gap.
    pub number: u64,
    /// The event that created it.
    pub cause: Cause,
    /// The data groups.
    pub groups: BTreeMap<GroupId, GroupInfo>,
    /// The owner of each shard, by its number. All of them are among the groups.
    pub owners: Vec<Owner>,
    /// The moves that are open.
    pub moves: BTreeMap<ShardId, Move>,
}

impl Configuration {
    /// The owner of a shard, if the shard exists.
    #[must_use]
    pub fn owner(&self, shard: ShardId) -> Option<Owner> {
        self.owners.get(shard.0 as usize).copied()
    }

    /// The shards with their owners, by ascending number.
    pub fn shards(&self) -> impl Iterator<Item = (ShardId, Owner)> + '_ {
        (0..).map(ShardId).zip(self.owners.iter().copied())
    }
}

/// A data group, as the controller knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInfo {
    /// Its members: those that it joined with, then those that its own log names.
    pub members: Members,
    /// The index of this membership in the group's log; 0 if unchanged since it joined.
    pub at: u64,
    /// Whether the group is being drained. It is removed once it has no shard or migration.
    pub leaving: bool,
}

/// The owner of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The group.
    pub group: GroupId,
    /// How often the shard has changed its owner, from [`EPOCH_FIRST`].
    pub epoch: u64,
}

impl Owner {
    /// The owner with the later epoch. Each epoch has one owner.
    #[must_use]
    pub fn max_epoch(self, other: Owner) -> Owner {
        if other.epoch > self.epoch { other } else { self }
    }
}

/// An open shard migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// A unique id.
    pub id: MoveId,
    /// The donor.
    pub from: GroupId,
    /// The recipient.
    pub to: GroupId,
    /// The shard's epoch at the donor. The recipient's is one higher.
    pub epoch: u64,
    /// Whether the shard's target has changed, so that the donor should cancel if it still can.
    pub unwanted: bool,
}

/// A migration's outcome, as decided in the recipient's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveEnd {
    /// The shard has the new owner.
    Adopted,
    /// The donor keeps the shard, and the migration is permanently over.
    Cancelled,
}

/// The event that created a configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The cluster was created.
    Created,
    /// An administrator asked for it.
    Requested {
        /// The command's id.
        command: CommandId,
        /// The requested change.
        change: AdminChange,
    },
    /// A group reported its members.
    Members {
        /// The group.
        group: GroupId,
        /// [`GroupInfo::at`].
        at: u64,
    },
    /// A move ended.
    MoveEnded {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
        /// The outcome.
        end: MoveEnd,
    },
}

/// An administrator's change to the shard map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminChange {
    /// Add or restore groups, and rebalance.
    Join(BTreeMap<GroupId, Members>),
    /// Drain and remove groups.
    Leave(BTreeSet<GroupId>),
    /// Assign a shard to a group until the next rebalance.
    Move {
        /// The shard.
        shard: ShardId,
        /// The group.
        to: GroupId,
    },
    /// Cancel a shard's open migration. If it has already been adopted, it moves back.
    CancelMove {
        /// The shard.
        shard: ShardId,
    },
    /// Create new groups on these nodes, and rebalance.
    Create {
        /// With their first members.
        groups: BTreeMap<GroupId, Members>,
        /// Each node's directory id. No other directory may bootstrap the group as that node.
        directories: BTreeMap<NodeId, DirectoryId>,
    },
}

/// The result of a controller command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// Applied, now or by an earlier attempt with the same id.
    Done {
        /// The resulting configuration's number.
        number: u64,
    },
    /// Nothing was changed: an administrator's change is newer than the number that this one was based on.
    Conflict {
        /// The newest number.
        current: u64,
    },
    /// Rejected without effect.
    Refused(RejectReason),
}

/// Why the controller rejects a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RejectReason {
    /// A join or leave names no group.
    #[error("no group is named")]
    NoGroup,
    /// Group 0 owns no shards.
    #[error("g0 is the controller's own group, data groups are numbered from g1 on")]
    Controller,
    /// The group has already joined.
    #[error("{group} has joined already")]
    GroupThere {
        /// The group.
        group: GroupId,
    },
    /// The group cannot be created, because its id was used before.
    #[error("{group} existed before and can only rejoin with its own members: join {group}")]
    GroupWasThere {
        /// The group.
        group: GroupId,
    },
    /// The group does not exist.
    #[error("there is no {group}")]
    GroupUnknown {
        /// The group.
        group: GroupId,
    },
    /// The group is leaving.
    #[error("{group} is leaving")]
    GroupLeaving {
        /// The group.
        group: GroupId,
    },
    /// No group would remain.
    #[error("no group would be left to own the shards")]
    LastGroup,
    /// More than [`GROUPS_MAX`] groups. Creation also counts those that left, since their logs remain.
    #[error("more than {limit} groups")]
    TooManyGroups {
        /// [`GROUPS_MAX`].
        limit: u32,
    },
    /// A group without members, with too many, or with one that is numbered 0.
    #[error("{group} has {members} members, expected 1 to {limit}, numbered from n1 on")]
    Members {
        /// The group.
        group: GroupId,
        /// How many.
        members: u64,
        /// [`MEMBERS_MAX`].
        limit: u64,
    },
    /// An address that is empty or too long.
    #[error("the address of {node} in {group} has {bytes} bytes, expected 1 to {limit}")]
    Address {
        /// The group.
        group: GroupId,
        /// Its member.
        node: NodeId,
        /// Its length.
        bytes: u64,
        /// [`ADDRESS_BYTES_MAX`].
        limit: u64,
    },
    /// The directories do not match the members of the new groups.
    #[error("the data directories do not match the groups' members")]
    Directories,
    /// A node has two different addresses.
    #[error("{node} is at {address} for {group}, and at {elsewhere} for {other}")]
    TwoAddresses {
        /// The node.
        node: NodeId,
        /// A group that joins.
        group: GroupId,
        /// The node's address in that group.
        address: String,
        /// Another group.
        other: GroupId,
        /// The node's address in the other group.
        elsewhere: String,
    },
    /// The shard does not exist.
    #[error("there is no {shard}, the last one is s{}", shards - 1)]
    ShardUnknown {
        /// The shard.
        shard: ShardId,
        /// The number of shards.
        shards: u32,
    },
    /// No move of the shard is open: it has ended, or never began.
    #[error("no migration of {shard} is in progress")]
    NotMoving {
        /// The shard.
        shard: ShardId,
    },
    /// A different command has used this id.
    #[error("configuration {number} was made by another command with the same id")]
    IdTaken {
        /// The configuration that it created.
        number: u64,
    },
    /// The configuration history has reached its size limit.
    #[error("the configurations have reached their limit of {limit} bytes: no more changes are possible")]
    HistoryFull {
        /// The limit.
        limit: u64,
    },
    /// The shard never had such a migration.
    #[error("{shard} has no migration {id}")]
    MoveUnknown {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
    },
    /// The migration already ended with the other outcome.
    #[error("migration {id} already ended with the other outcome, in configuration {number}")]
    MoveEndedOtherwise {
        /// The migration.
        id: MoveId,
        /// The configuration in which it ended.
        number: u64,
    },
    /// Newer members of the group are known.
    #[error("newer members of {group} are already known, as of {at}")]
    MembersOutdated {
        /// The group.
        group: GroupId,
        /// [`GroupInfo::at`].
        at: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::super::{decode, encode};
    use super::*;

    #[test]
    fn a_configuration_round_trips_and_knows_its_owners() {
        let group = GroupInfo { members: [(NodeId(1), "a:1".to_owned())].into(), at: 3, leaving: true };
        let owner = |group, epoch| Owner { group: GroupId(group), epoch };
        let open = Move { id: MoveId(7), from: GroupId(2), to: GroupId(1), epoch: 4, unwanted: false };
        let configuration = Configuration {
            number: 9,
            cause: Cause::MoveEnded { shard: ShardId(0), id: MoveId(6), end: MoveEnd::Adopted },
            groups: [(GroupId(1), group)].into(),
            owners: vec![owner(1, 2), owner(2, 4)],
            moves: [(ShardId(1), open)].into(),
        };
        assert_eq!(decode(&encode(&configuration)).as_ref(), Ok(&configuration));
        assert_eq!(configuration.owner(ShardId(1)), Some(owner(2, 4)));
        assert_eq!(configuration.owner(ShardId(2)), None);
        assert!(configuration.shards().eq([(ShardId(0), owner(1, 2)), (ShardId(1), owner(2, 4))]));
    }

    #[test]
    fn rejections_name_their_subject() {
        let out_of_range = RejectReason::ShardUnknown { shard: ShardId(64), shards: 64 };
        assert_eq!(out_of_range.to_string(), "there is no s64, the last one is s63");
        let (node, group, other) = (NodeId(1), GroupId(2), GroupId(3));
        let (address, elsewhere) = ("a:1".to_owned(), "b:1".to_owned());
        let two = RejectReason::TwoAddresses { node, group, address, other, elsewhere };
        assert_eq!(two.to_string(), "n1 is at a:1 for g2, and at b:1 for g3");
    }
}
