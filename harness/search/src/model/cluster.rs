//! A cluster of three nodes that has only a leader, the nodes that are away, and the cost of each step.

use std::collections::BTreeSet;

use ordeal_client::wire::NodeId;
use ordeal_plan::FaultKind::{Clocks, Disk, Kill, Members, Packets, Partition, Pause, Power, Resources};
use ordeal_plan::{Absence, FaultKind};
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use crate::{Chooser, ClusterState, Degradation, Kind, Ledger, Move, Offer, Outcome};

pub(crate) const FAMILIES: [FaultKind; 9] =
    [Kill, Power, Pause, Partition, Packets, Disk, Clocks, Resources, Members];
pub(crate) const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// The share of the armed moves in which a crash point comes.
const STRUCK: f64 = 0.5;

pub(crate) struct Cluster {
    pub(crate) leader: NodeId,
    pub(crate) away: BTreeSet<NodeId>,
    pub(crate) replaced: Option<NodeId>,
    removed: Option<NodeId>,
    degraded: Option<NodeId>,
    /// A kind of step that has no effect.
    pub(crate) ignored: Option<Kind>,
    /// The steps that have taken effect.
    pub(crate) events: Vec<Event>,
    rng: Pcg64Mcg,
}

pub(crate) struct Event {
    pub(crate) kind: Kind,
    /// Absent if it took all nodes.
    pub(crate) node: Option<NodeId>,
    pub(crate) is_leader: bool,
    pub(crate) time_ms: u64,
}

/// Returns the steps of a system with one action.
pub(crate) fn offers(families: &[FaultKind]) -> Vec<Offer> {
    let mut kinds = Kind::of_faults(families);
    if kinds.contains(&Kind::Restart) {
        kinds.push(Kind::CrashPoint);
    }
    kinds.extend([Kind::Action("compact".to_owned()), Kind::Lead, Kind::Serve, Kind::Needed]);
    kinds
        .into_iter()
        .map(|kind| Offer { role: String::new(), kind, nodes: NODES.into(), is_urgent: false })
        .collect()
}

impl Cluster {
    pub(crate) fn new(seed: u64) -> Cluster {
        Cluster {
            leader: NODES[0],
            away: BTreeSet::new(),
            replaced: None,
            removed: None,
            degraded: None,
            ignored: None,
            events: Vec::new(),
            rng: Pcg64Mcg::seed_from_u64(!seed),
        }
    }

    pub(crate) fn walk(&mut self, chooser: &mut Chooser, ledger: &mut Ledger) -> Vec<Move> {
        let mut moves = Vec::new();
        while let Some(next) = chooser.next(&self.state(), ledger) {
            chooser.review(&self.perform(&next), ledger);
            moves.push(next);
        }
        moves
    }

    pub(crate) fn state(&self) -> ClusterState {
        let away = Vec::from_iter(self.away.iter().copied());
        ClusterState {
            members: NODES.into(),
            leader: self.leader,
            returnable: away.clone(),
            removed: self.removed,
            degraded: self.degraded,
            replaced: self.replaced,
            can_serve: away.len() < 2,
            can_spare_node: away.is_empty(),
            is_stalled: false,
            can_hand_over: away.is_empty(),
            can_fill_log: true,
            unavailable: Vec::new(),
            away,
        }
    }

    pub(crate) fn perform(&mut self, next: &Move) -> Outcome {
        let (Move::Return { node, timing } | Move::Step { node, timing, .. }) = *next;
        self.replaced = None;
        self.degraded = None;
        let mut outcome = Outcome { has_effect: true, time_ms: 0, struck: None, relied_on: Vec::new() };
        match next {
            Move::Return { .. } => {
                self.away.remove(&node);
                self.removed.take_if(|removed| *removed == node);
            }
            Move::Step { kind, others, .. } => {
                assert!(!self.away.contains(&node), "{next:?}");
                let takes_all = kind.is_crash() && !others.is_empty();
                let is_leader = node == self.leader;
                outcome.time_ms = cost_ms(kind, is_leader);
                outcome.has_effect =
                    self.ignored.as_ref() != Some(kind) && !(*kind == Kind::Lead && is_leader);
                if outcome.has_effect {
                    self.apply(kind, node, others);
                    // The quorum needs a follower because the other is paused.
                    let (kind, node) = match kind {
                        Kind::Needed => (Kind::Leave(Absence::Pause), Some(others[0])),
                        _ if takes_all => (kind.clone(), None),
                        _ => (kind.clone(), Some(node)),
                    };
                    self.events.push(Event { kind, node, is_leader, time_ms: outcome.time_ms });
                }
            }
        }
        let is_crash_point = matches!(next, Move::Step { kind: Kind::CrashPoint, .. });
        if is_crash_point || (timing.is_armed && self.rng.random_bool(STRUCK)) {
            self.away.insert(node);
            outcome.struck = Some(node);
        }
        if self.away.len() < 2 {
            if self.away.contains(&self.leader) {
                self.elect();
            }
            if timing.writes > 0 {
                let is_needed =
                    |node: &NodeId| *node == self.leader || self.away.iter().any(|away| away != node);
                outcome.relied_on.extend(NODES.into_iter().filter(is_needed));
            }
        }
        outcome
    }

    fn apply(&mut self, kind: &Kind, node: NodeId, others: &[NodeId]) {
        self.away.extend(others);
        match kind {
            Kind::Leave(absence) => {
                self.away.insert(node);
                if *absence == Absence::Remove {
                    self.removed = Some(node);
                }
            }
            Kind::Degrade(_) => self.degraded = Some(node),
            Kind::Restart if node == self.leader => self.elect(),
            Kind::Lead => {
                self.away.insert(self.leader);
                self.replaced = Some(std::mem::replace(&mut self.leader, node));
            }
            _ => {}
        }
    }

    fn elect(&mut self) {
        let present = NODES.into_iter().filter(|node| !self.away.contains(node));
        self.leader = present.choose(&mut self.rng).expect("a node is present");
    }
}

/// Returns the time of a step and of the end of its fault.
fn cost_ms(kind: &Kind, is_leader: bool) -> u64 {
    // Means from the ledgers of real nights, on a follower and on the leader: 1,172 steps on a
    // three-node Raft server, with changes of members and actions from etcd and ovsdb.
    let [follower, leader] = match kind {
        Kind::Leave(Absence::Kill) => [1_500, 2_200],
        Kind::Leave(Absence::Stop) => [1_500, 2_600],
        Kind::Leave(Absence::Power) => [1_400, 2_200],
        Kind::Leave(Absence::Pause) => [1_900, 2_000],
        Kind::Leave(Absence::Cut) => [2_300, 2_200],
        Kind::Leave(Absence::Disconnect) => [1_600, 1_800],
        Kind::Leave(Absence::Mute) => [2_700, 1_900],
        Kind::Leave(Absence::Deaf) => [2_800, 2_200],
        Kind::Leave(Absence::Remove) => [3_000, 3_300],
        Kind::Degrade(Degradation::FullDisk) => [1_400, 1_400],
        Kind::Degrade(Degradation::FailingDisk) => [800, 1_500],
        Kind::Degrade(Degradation::SlowDisk) => [900, 1_200],
        Kind::Degrade(Degradation::Packets) => [400, 500],
        Kind::Degrade(Degradation::Clocks) => [500, 400],
        Kind::Degrade(Degradation::Limit) => [400, 400],
        Kind::Action(_) => [200, 200],
        Kind::CrashPoint => [2_400, 3_200],
        Kind::Restart => [1_100, 1_000],
        Kind::Lead => [3_800, 3_800],
        Kind::Serve => [300, 300],
        Kind::Needed => [1_800, 1_800],
    };
    if is_leader { leader } else { follower }
}
