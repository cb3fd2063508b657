//! Majorities: of the voters and, while a configuration is joint, of both of its halves (§6: "Agreement …
//! requires separate majorities from both the old and new configurations").

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;

use super::{MEMBERS_MAX, Membership};

impl Membership {
    /// Whether the nodes selected by `are` form a majority of both halves. False for an empty configuration.
    pub(super) fn has_majority(&self, are: impl Fn(NodeId) -> bool) -> bool {
        let enough = |half: &BTreeSet<NodeId>| {
            half.is_empty() || half.iter().filter(|&&voter| are(voter)).count() >= majority(half.len())
        };
        !self.is_empty() && enough(self.voters()) && enough(self.outgoing())
    }

    /// The largest number that a majority of both halves has reached (§5.3).
    pub(super) fn reached(&self, number: impl Fn(NodeId) -> u64) -> u64 {
        let halves = [self.voters(), self.outgoing()];
        let numbers = halves.into_iter().filter(|half| !half.is_empty());
        numbers.map(|half| reached_by_majority(half.iter().map(|&voter| number(voter)))).min().unwrap_or(0)
    }
}

/// How many of `voters` are a majority.
pub(super) fn majority(voters: usize) -> usize {
    if mutant("half-is-a-majority") { voters.div_ceil(2) } else { voters / 2 + 1 }
}

/// The largest number that a majority has reached, given one number per voter.
fn reached_by_majority(numbers: impl Iterator<Item = u64>) -> u64 {
    let (mut all, mut voters) = ([0; MEMBERS_MAX], 0);
    for number in numbers {
        all[voters] = number;
        voters += 1;
    }
    all[..voters].sort_unstable();
    all[voters - majority(voters)]
}

/// Each voter's latest reply to a candidate or pre-candidate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Votes(BTreeMap<NodeId, bool>);

impl Votes {
    /// Starts with the candidate's own vote.
    pub(super) fn of(own: NodeId) -> Self {
        Votes(BTreeMap::from([(own, true)]))
    }

    /// Records a reply, replacing the voter's earlier one: a refusal due to a stalled disk is temporary.
    pub(super) fn record(&mut self, voter: NodeId, granted: bool) {
        self.0.insert(voter, granted);
    }

    /// The voter's reply, if any.
    pub(super) fn of_voter(&self, voter: NodeId) -> Option<bool> {
        self.0.get(&voter).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_more_than_half() {
        assert_eq!([1, 2, 3, 4, 5].map(majority), [1, 2, 2, 3, 3]);
    }

    #[test]
    fn the_index_that_a_majority_has_reached() {
        for (numbers, reached) in [
            (&[7][..], 7),
            (&[7, 3], 3),
            (&[9, 3, 5], 5),
            (&[9, 9, 5, 4], 5),
            (&[1, 9, 2, 8, 3], 3),
            (&[0, 0, 9], 0),
        ] {
            assert_eq!(reached_by_majority(numbers.iter().copied()), reached, "{numbers:?}");
        }
    }

    #[test]
    fn a_joint_quorum_needs_a_majority_of_both_halves() {
        let stable: Membership = [1, 2, 3].map(NodeId).into_iter().collect();
        let joint = [1, 2, 3].into_iter().fold(stable, |membership, id| {
            let change = crate::raft::Change::Add { node: NodeId(id + 3), address: String::new() };
            membership.begin(&change).unwrap()
        });
        let joint = joint.promoting(&[4, 5, 6].map(NodeId)); // 4 of 1 to 6, and 2 of 1 to 3
        for (voters_for, enough) in [
            (&[1, 2][..], false),
            (&[1, 2, 4], false),
            (&[1, 4, 5, 6], false),
            (&[1, 2, 4, 5], true),
            (&[1, 2, 3, 4], true),
            (&[4, 5, 6, 7], false),
        ] {
            assert_eq!(joint.has_majority(|node| voters_for.contains(&node.0)), enough, "{voters_for:?}");
            assert_eq!(
                joint.reached(|node| 3 * u64::from(voters_for.contains(&node.0))),
                3 * u64::from(enough)
            );
        }
        assert!(!Membership::default().has_majority(|_| true), "an empty set of voters decides nothing");
        assert_eq!(Membership::default().reached(|_| 7), 0);
    }

    #[test]
    fn only_the_latest_vote_of_a_voter_counts() {
        let mut votes = Votes::of(NodeId(2));
        votes.record(NodeId(1), false);
        votes.record(NodeId(1), true);
        assert_eq!([1, 2, 3].map(|id| votes.of_voter(NodeId(id))), [Some(true), Some(true), None]);
    }
}
