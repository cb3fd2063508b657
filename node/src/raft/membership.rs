//! A group's configuration (§6, thesis chapter 4), which takes effect as soon as it is in the log.
//!
//! ```text
//!    stable C_old ──▶ joint C_old,new ──▶ stable C_new        a voter comes, goes or is replaced
//!    stable       ──▶ stable                                  a learner comes or goes, an address changes
//! ```
//!
//! `changes.rs` drives the transitions and `quorum.rs` computes majorities.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ordeal_client::wire::NodeId;
pub use ordeal_client::wire::{ADDRESS_BYTES_MAX, MEMBERS_MAX};
use serde::{Deserialize, Serialize};

/// The members of a group. Empty on a joining node that has not yet heard from the group.
///
/// Invariants unless empty, checked by [`Membership::is_sound`]:
/// * There is a voter, and no voter is also a learner.
/// * Every member has a nonzero id and an address, which may be empty.
/// * There are at most [`MEMBERS_MAX`] members, with addresses of at most [`ADDRESS_BYTES_MAX`].
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Membership {
    /// The voters; in a joint configuration, the new ones.
    voters: BTreeSet<NodeId>,
    /// The old voters of a joint configuration, of which a majority is also required. Otherwise empty.
    outgoing: BTreeSet<NodeId>,
    /// Non-voting members (thesis §4.2.1). True if the learner is to be promoted once it has caught up.
    learners: BTreeMap<NodeId, bool>,
    /// Addresses of all members. Opaque to Raft.
    addresses: BTreeMap<NodeId, String>,
}

/// A requested membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner and promotes it to voter once it has caught up.
    Add {
        /// The node.
        node: NodeId,
        /// Its address.
        address: String,
    },
    /// Adds a permanent learner.
    AddLearner {
        /// The node.
        node: NodeId,
        /// Its address.
        address: String,
    },
    /// Removes a voter or learner.
    Remove {
        /// The node.
        node: NodeId,
    },
    /// Removes a voter and promotes a learner in one joint configuration. It begins only once the learner has caught up.
    Replace {
        /// The voter.
        old: NodeId,
        /// The learner.
        new: NodeId,
    },
}

/// Why a change is invalid in the current configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidChange {
    /// The last voter cannot be removed.
    #[error("{0} is the last voter")]
    LastVoter(NodeId),
    /// A voter must be removed before it can become a learner.
    #[error("{0} is a voter")]
    IsVoter(NodeId),
    /// The nodes of a replacement are not a voter and a learner.
    #[error("only a learner can replace a voter")]
    NoReplacement,
    /// More than [`MEMBERS_MAX`].
    #[error("a group has at most {MEMBERS_MAX} members")]
    TooMany,
    /// Nodes are numbered from 1.
    #[error("nodes are numbered from 1")]
    Zero,
    /// Longer than [`ADDRESS_BYTES_MAX`].
    #[error("the address is longer than {ADDRESS_BYTES_MAX} bytes")]
    Address,
}

impl Membership {
    /// A stable configuration of voters, with their addresses.
    #[must_use]
    pub fn of_voters(addresses: BTreeMap<NodeId, String>) -> Self {
        Membership { voters: addresses.keys().copied().collect(), addresses, ..Membership::default() }
    }

    /// Adds permanent learners.
    #[must_use]
    pub fn with_learners(mut self, learners: BTreeMap<NodeId, String>) -> Self {
        self.learners.extend(learners.keys().map(|&node| (node, false)));
        self.addresses.extend(learners);
        self
    }

    /// Whether there are no voters, which means that the configuration is not yet known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.voters.is_empty()
    }

    /// The voters; in a joint configuration, the new ones.
    #[must_use]
    pub fn voters(&self) -> &BTreeSet<NodeId> {
        &self.voters
    }

    /// The old half while joint; empty otherwise.
    #[must_use]
    pub fn outgoing(&self) -> &BTreeSet<NodeId> {
        &self.outgoing
    }

    /// The non-voting members.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> {
        self.learners.keys().copied()
    }

    /// Learners that become voters when they are caught up.
    pub fn to_promote(&self) -> impl Iterator<Item = NodeId> {
        self.learners.iter().filter(|(_, promote)| **promote).map(|(&node, _)| node)
    }

    /// All members, by ascending id, with their addresses.
    #[must_use]
    pub fn addresses(&self) -> &BTreeMap<NodeId, String> {
        &self.addresses
    }

    /// All members, by ascending id.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.addresses.keys().copied()
    }

    /// Whether this is a joint configuration.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether this node votes, in either half.
    #[must_use]
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Whether the invariants hold. A value from the network may violate them.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let ids: BTreeSet<NodeId> = self.all_ids().collect();
        !self.voters.is_empty()
            && ids.iter().eq(self.addresses.keys())
            && !ids.contains(&NodeId(0))
            && !self.learners.keys().any(|&node| self.is_voter(node))
            && ids.len() <= MEMBERS_MAX
            && self.addresses.values().all(|address| address.len() <= ADDRESS_BYTES_MAX)
    }

    /// The size for the purpose of limits.
    #[must_use]
    pub fn weight(&self) -> usize {
        let addresses: usize = self.addresses.values().map(String::len).sum();
        addresses + 16 * self.addresses.len() // ids in up to three sets, lengths
    }

    /// Whether `change` is complete, apart from leaving a joint configuration.
    #[must_use]
    pub fn fulfils(&self, change: &Change) -> bool {
        match change {
            Change::Add { node, address } => self.voters.contains(node) && self.is_at(*node, address),
            Change::AddLearner { node, address } => {
                self.learners.get(node) == Some(&false) && self.is_at(*node, address)
            }
            Change::Remove { node } => !self.voters.contains(node) && !self.learners.contains_key(node),
            Change::Replace { old, new } => {
                self.voters.contains(new) && self.fulfils(&Change::Remove { node: *old })
            }
        }
    }

    /// Whether `change` has started and will continue automatically.
    pub(super) fn is_in_progress(&self, change: &Change) -> bool {
        match change {
            Change::Add { node, address } => {
                self.learners.get(node) == Some(&true) && self.is_at(*node, address)
            }
            Change::AddLearner { .. } | Change::Remove { .. } | Change::Replace { .. } => false,
        }
    }

    /// The configuration that begins a change, from a stable one.
    pub(super) fn begin(&self, change: &Change) -> Result<Membership, InvalidChange> {
        assert!(!self.is_joint(), "one change at a time");
        let mut next = self.clone();
        match change {
            Change::Add { node, address } | Change::AddLearner { node, address } => {
                let promote = matches!(change, Change::Add { .. });
                if !self.voters.contains(node) {
                    next.learners.insert(*node, promote);
                } else if !promote {
                    return Err(InvalidChange::IsVoter(*node));
                }
                next.addresses.insert(*node, address.clone());
                if *node == NodeId(0) {
                    return Err(InvalidChange::Zero);
                } else if address.len() > ADDRESS_BYTES_MAX {
                    return Err(InvalidChange::Address);
                } else if next.addresses.len() > MEMBERS_MAX {
                    return Err(InvalidChange::TooMany);
                }
            }
            Change::Remove { node } if self.voters.contains(node) => {
                next.outgoing = std::mem::take(&mut next.voters);
                next.voters = next.outgoing.iter().copied().filter(|voter| voter != node).collect();
                if next.voters.is_empty() {
                    return Err(InvalidChange::LastVoter(*node));
                }
            }
            Change::Remove { node } => {
                next.learners.remove(node);
                next.addresses.remove(node);
            }
            Change::Replace { old, new } => {
                if !next.voters.remove(old) || next.learners.remove(new).is_none() {
                    return Err(InvalidChange::NoReplacement);
                }
                next.voters.insert(*new);
                next.outgoing.clone_from(&self.voters);
            }
        }
        Ok(next)
    }

    /// The joint configuration in which these learners become voters.
    pub(super) fn promoting(&self, learners: &[NodeId]) -> Membership {
        assert!(!self.is_joint(), "one change at a time");
        let mut next = Membership { outgoing: self.voters.clone(), ..self.clone() };
        for node in learners {
            let was_learner = next.learners.remove(node);
            assert!(was_learner == Some(true), "{node} is not a learner awaiting promotion");
            next.voters.insert(*node);
        }
        next
    }

    /// The new half alone: the end of a joint configuration.
    pub(super) fn leaving_joint(&self) -> Membership {
        assert!(self.is_joint(), "only a joint configuration can be left");
        let mut next = Membership { outgoing: BTreeSet::new(), ..self.clone() };
        let remaining: BTreeSet<NodeId> = next.all_ids().collect();
        next.addresses.retain(|node, _| remaining.contains(node));
        next
    }

    fn all_ids(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().chain(&self.outgoing).chain(self.learners.keys()).copied()
    }

    fn is_at(&self, node: NodeId, address: &str) -> bool {
        self.addresses.get(&node).is_some_and(|existing| existing == address)
    }
}

/// A stable configuration of voters without addresses.
impl FromIterator<NodeId> for Membership {
    fn from_iter<I: IntoIterator<Item = NodeId>>(voters: I) -> Self {
        Membership::of_voters(voters.into_iter().map(|voter| (voter, String::new())).collect())
    }
}

/// `n1 n2 n4 (from n1 n2 n3), learners n5`: short, for logs and failed tests.
impl fmt::Display for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |nodes: &mut dyn Iterator<Item = NodeId>| {
            nodes.map(|node| node.to_string()).collect::<Vec<_>>().join(" ")
        };
        write!(f, "{}", list(&mut self.voters.iter().copied()))?;
        if self.is_joint() {
            write!(f, " (from {})", list(&mut self.outgoing.iter().copied()))?;
        }
        if !self.learners.is_empty() {
            write!(f, ", learners {}", list(&mut self.learners()))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{self}]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(voters: &[u32]) -> Membership {
        Membership::of_voters(voters.iter().map(|&id| (NodeId(id), format!("n{id}:1"))).collect())
    }

    fn add(node: u32) -> Change {
        Change::Add { node: NodeId(node), address: format!("n{node}:1") }
    }

    fn remove(node: u32) -> Change {
        Change::Remove { node: NodeId(node) }
    }

    #[test]
    fn a_voter_is_added_through_a_learner_and_a_joint_configuration() {
        let learning = of(&[1, 2]).begin(&add(3)).unwrap();
        assert_eq!(learning.to_string(), "n1 n2, learners n3");
        assert!(learning.is_in_progress(&add(3)) && !learning.fulfils(&add(3)) && learning.is_sound());
        let joint = learning.promoting(&[NodeId(3)]);
        assert_eq!(joint.to_string(), "n1 n2 n3 (from n1 n2)");
        assert!(joint.fulfils(&add(3)) && joint.is_sound());
        assert_eq!(joint.leaving_joint(), of(&[1, 2, 3]));
    }

    #[test]
    fn a_voter_is_removed_through_a_joint_configuration() {
        let joint = of(&[1, 2, 3]).begin(&remove(1)).unwrap();
        assert_eq!(joint.to_string(), "n2 n3 (from n1 n2 n3)");
        assert!(joint.is_voter(NodeId(1)) && joint.addresses().len() == 3 && joint.is_sound());
        assert_eq!(joint.leaving_joint(), of(&[2, 3]));
    }

    #[test]
    fn a_learner_is_added_and_removed_in_one_step() {
        let learner = Change::AddLearner { node: NodeId(9), address: "x:1".to_owned() };
        let with = of(&[1]).begin(&learner).unwrap();
        assert!(with.fulfils(&learner) && with.to_promote().next().is_none());
        assert_eq!(with.begin(&remove(9)).unwrap(), of(&[1]));
        let promoted = with.begin(&add(9)).unwrap();
        assert_eq!((promoted.to_promote().count(), promoted.addresses()[&NodeId(9)].as_str()), (1, "n9:1"));
    }

    #[test]
    fn an_invalid_change_is_rejected() {
        let learner = Change::AddLearner { node: NodeId(1), address: String::new() };
        assert_eq!(of(&[1]).begin(&learner), Err(InvalidChange::IsVoter(NodeId(1))));
        assert_eq!(of(&[1]).begin(&remove(1)), Err(InvalidChange::LastVoter(NodeId(1))));
        assert_eq!(of(&[1]).begin(&add(0)), Err(InvalidChange::Zero));
        let long_address = Change::Add { node: NodeId(2), address: "x".repeat(ADDRESS_BYTES_MAX + 1) };
        assert_eq!(of(&[1]).begin(&long_address), Err(InvalidChange::Address));
        let many: Vec<u32> = (1..=17).collect();
        assert_eq!(of(&many).begin(&add(18)), Err(InvalidChange::TooMany));
        assert!(of(&many).begin(&add(17)).is_ok(), "an existing member does not count against the limit");
    }

    #[test]
    fn an_invalid_configuration_is_detected() {
        let sound = of(&[1, 2]);
        let mut both = sound.clone();
        both.learners.insert(NodeId(1), false);
        let mut nowhere = sound.clone();
        nowhere.addresses.remove(&NodeId(1));
        let mut stray_address = sound;
        stray_address.addresses.insert(NodeId(7), String::new());
        let many = (1..=18).collect::<Vec<u32>>();
        for invalid in [both, nowhere, stray_address, of(&[]), of(&[0]), of(&many)] {
            assert!(!invalid.is_sound(), "{invalid}");
        }
    }
}
