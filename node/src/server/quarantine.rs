//! Keeps a node whose data directory is a copy out of Raft and away from clients.
//!
//! A node cannot tell from its own files whether the whole cluster was copied, which is harmless, or only its
//! own files were put back, so that it has forgotten votes and entries. It therefore waits until every other
//! voter has accepted it, which only a copy of the same generation does. A majority would not do: two nodes that
//! were put back would then outvote the one that has the latest writes.
//!
//! The node may have missed a membership change. Each group's voters are therefore taken from the most up-to-date
//! log (§5.4.1) among its own and those of the peers that have accepted it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_client::wire::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::engine::Engine;
use crate::raft::{Index, Term};

/// How long the other copies get to start before the node reports that it waits, and refuses clients.
const GRACE: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The voters of the groups to which a node belongs, according to its logs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Voters(BTreeMap<GroupId, GroupVoters>);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct GroupVoters {
    /// The end of the log that names them.
    last: (Term, Index),
    nodes: Vec<NodeId>,
}

/// The state of a node that waits.
#[derive(Debug)]
pub(super) struct Quarantine {
    voters: Voters,
    /// This node, and the peers that have accepted it.
    accepted: BTreeSet<NodeId>,
    began: Instant,
    log_at: Instant,
}

impl Voters {
    pub(super) fn of(engine: &Engine) -> Voters {
        let status = engine.status(0, 0);
        let groups = status.groups.iter().filter_map(|group| {
            let nodes = [&group.voters[..], &group.outgoing].concat();
            let last = engine.member(group.group)?.last;
            (nodes.contains(&status.node) || group.learners.contains(&status.node))
                .then_some((group.group, GroupVoters { last: (last.term, last.index), nodes }))
        });
        Voters(groups.collect())
    }
}

impl Quarantine {
    /// Waits for the voters other than `node`. `None` if there are none.
    pub(super) fn begin(node: NodeId, voters: Voters, now: Instant) -> Option<Quarantine> {
        let quarantine = Quarantine { voters, accepted: [node].into(), began: now, log_at: now + GRACE };
        (!quarantine.is_over()).then_some(quarantine)
    }

    /// Records that a peer accepted this node, and the voters that it reported.
    pub(super) fn accepted_by(&mut self, peer: NodeId, voters: &Voters) {
        self.accepted.insert(peer);
        for (group, ours) in &mut self.voters.0 {
            if let Some(theirs) = voters.0.get(group).filter(|theirs| theirs.last > ours.last) {
                ours.clone_from(theirs);
            }
        }
    }

    /// Whether all voters have accepted this node.
    pub(super) fn is_over(&self) -> bool {
        self.awaited().is_empty()
    }

    /// The notice for clients, or `None` while they should wait instead.
    pub(super) fn notice(&self, now: Instant) -> Option<String> {
        (now >= self.began + GRACE).then(|| format!("{}; see its log", self.reason()))
    }

    /// Periodically logs that the node waits.
    pub(super) fn log(&mut self, now: Instant) {
        if now >= self.log_at {
            self.log_at = now + LOG_INTERVAL;
            warn!("{}; hint: see the commands that it printed at start-up", self.reason());
        }
    }

    fn awaited(&self) -> BTreeSet<NodeId> {
        let voters = self.voters.0.values().flat_map(|group| &group.nodes);
        voters.copied().filter(|node| !self.accepted.contains(node)).collect()
    }

    fn reason(&self) -> String {
        let awaited: Vec<String> = self.awaited().iter().map(ToString::to_string).collect();
        format!(
            "the node is quarantined: its data directory is a copy, not accepted by {}",
            awaited.join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(last: (Term, Index), nodes: &[u32]) -> Voters {
        Voters(
            [(GroupId(1), GroupVoters { last, nodes: nodes.iter().copied().map(NodeId).collect() })].into(),
        )
    }

    #[test]
    fn only_a_more_up_to_date_log_changes_the_awaited_voters() {
        for (case, reported, awaited) in [
            ("n3 was removed", voters((2, 12), &[1, 2]), None),
            ("n3 was replaced", voters((3, 9), &[1, 2, 4]), Some(4)),
            ("the peer's files predate n3", voters((2, 5), &[1, 2]), Some(3)),
            ("the removal was overwritten", voters((1, 20), &[1, 2]), Some(3)),
            ("the peer runs an older release", Voters::default(), Some(3)),
        ] {
            let mut quarantine =
                Quarantine::begin(NodeId(1), voters((2, 10), &[1, 2, 3]), Instant::now()).unwrap();
            quarantine.accepted_by(NodeId(2), &reported);
            assert_eq!(quarantine.awaited(), BTreeSet::from_iter(awaited.map(NodeId)), "{case}");
        }
    }
}
