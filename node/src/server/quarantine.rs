//! Keeps a node whose data directory is a copy out of Raft and away from clients.
//!
//! A node cannot tell from its own files whether the whole cluster was copied, which is harmless, or only its
//! own files were put back, so that it has forgotten votes and entries. It therefore waits until every other
//! voter has accepted it, which only a copy of the same generation does. A majority would not do: two nodes that
//! were put back would then outvote the one that has the latest writes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ordeal_client::wire::{NodeId, NodeStatus};
use tracing::warn;

/// How long the other copies get to start before the node reports that it waits, and refuses clients.
const GRACE: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The state of a node that waits.
#[derive(Debug)]
pub(super) struct Quarantine {
    /// The voters that have not accepted this node yet.
    awaited: BTreeSet<NodeId>,
    began: Instant,
    log_at: Instant,
}

impl Quarantine {
    /// Waits for the other voters of this node's groups. `None` if there are none.
    pub(super) fn begin(status: &NodeStatus, now: Instant) -> Option<Quarantine> {
        let mut awaited = BTreeSet::new();
        for group in &status.groups {
            let voters = || group.voters.iter().chain(&group.outgoing);
            if voters().chain(&group.learners).any(|&node| node == status.node) {
                awaited.extend(voters().filter(|&&node| node != status.node));
            }
        }
        (!awaited.is_empty()).then_some(Quarantine { awaited, began: now, log_at: now + GRACE })
    }

    /// Records that a peer accepted this node, and returns whether all have.
    pub(super) fn accepted_by(&mut self, peer: NodeId) -> bool {
        self.awaited.remove(&peer);
        self.awaited.is_empty()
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

    fn reason(&self) -> String {
        let awaited: Vec<String> = self.awaited.iter().map(ToString::to_string).collect();
        format!(
            "the node is quarantined: its data directory is a copy, not accepted by {}",
            awaited.join(", ")
        )
    }
}
