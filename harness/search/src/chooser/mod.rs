//! Chooses the moves of one walk. It is handed the state of the cluster and the outcome of each move.
//!
//! 1. The next step is the one that adds most to the ledger for its cost. `ranking` has that rule.
//! 2. A node that a step has hit is *unused* until writes have relied on it, or a step has put it to use. Damage that no
//!    client has met is no evidence, and the next repair would erase it. So no unused node is removed or left to need a
//!    snapshot, it gets a use after two further faults at most, and the walk does not end before that.
//! 3. Before a step, each fault that lasts ends with a probability of one half, so faults overlap in every order. Those
//!    that stand in the way of the step always end.

mod ranking;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::NodeId;
use ordeal_plan::Absence;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

pub use self::ranking::Portion;
use self::ranking::{Candidate, Ranking};
use crate::ledger::{KindName, Ledger, Placed, StepId};
use crate::step::{Kind, Target};
use crate::timing::{Circumstances, FEW_WRITES, Timing};

/// The further faults after which a node must be put to use. With the step that hit it, they form a triple.
const PATIENCE: u32 = 2;
/// A walk ends once this many returns have failed.
const FAILED_RETURNS_MAX: u32 = 2;

/// A kind of step that some nodes can take.
pub struct Offer {
    pub role: String,
    pub kind: Kind,
    pub nodes: Vec<NodeId>,
    /// Whether the run still lacks a fault of its family, and must have one.
    pub is_urgent: bool,
}

/// The state of the cluster before a move.
#[derive(Debug, Clone)]
pub struct ClusterState {
    /// The voters of the role under attack, and their leader.
    pub members: Vec<NodeId>,
    pub leader: NodeId,
    /// The nodes of any role that are away, and those of them that can return now.
    pub away: Vec<NodeId>,
    pub returnable: Vec<NodeId>,
    pub removed: Option<NodeId>,
    pub degraded: Option<NodeId>,
    /// The node that the last move has taken away on the side. It returns first.
    pub replaced: Option<NodeId>,
    /// Whether the nodes that are present should take writes, and whether they would without one more.
    pub can_serve: bool,
    pub can_spare_node: bool,
    /// Whether they should have taken writes during the last move, and did not.
    pub is_stalled: bool,
    /// Whether the leader can be changed without the return of a node.
    pub can_hand_over: bool,
    /// Whether the lag at which a node needs a snapshot is known, and there is time for that many writes.
    pub can_fill_log: bool,
    /// The kinds on offer that cannot be taken at present.
    pub unavailable: Vec<Kind>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Move {
    /// Ends the absence or the degradation of a node.
    Return { node: NodeId, timing: Timing },
    /// Takes a step. The `others` leave first: the rest in a crash of all nodes, or those that the quorum can spare.
    Step { kind: Kind, node: NodeId, others: Vec<NodeId>, timing: Timing },
}

#[derive(Debug, Clone)]
pub struct Outcome {
    pub has_effect: bool,
    pub time_ms: u64,
    /// The node that a crash point has hit during the move.
    pub struck: Option<NodeId>,
    /// The nodes without which the writes after it could not have succeeded: the leader, or all of a bare quorum.
    pub relied_on: Vec<NodeId>,
}

pub struct Chooser {
    offers: Vec<Offer>,
    /// The step with which each offer takes the leader.
    ids: Vec<StepId>,
    ranking: Ranking,
    steps_left: u32,
    failed_returns: u32,
    /// The last two steps that took effect, and the node of the last.
    recent: Vec<Placed>,
    last_node: Option<NodeId>,
    /// The unused nodes, each with the number of faults since it was hit.
    unused: BTreeMap<NodeId, u32>,
    /// The nodes that need a snapshot.
    far_behind: BTreeSet<NodeId>,
    /// The step that pays for the return of each node.
    payers: BTreeMap<NodeId, StepId>,
    intent: Option<Intent>,
    /// The move whose outcome is awaited.
    current: Option<Current>,
    rng: Pcg64Mcg,
}

/// A step that has been chosen, and waits for some returns.
struct Intent {
    offer: usize,
    subject: Subject,
    /// The nodes whose faults end first, although the step does not need that.
    returning: Vec<NodeId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subject {
    /// Whichever node leads after the returns.
    Leader,
    Node(NodeId),
    All,
}

enum Current {
    Return(NodeId),
    /// `hit` are the members on which the step may leave damage.
    Step {
        offer: usize,
        placed: Placed,
        node: NodeId,
        hit: Vec<NodeId>,
    },
}

impl Chooser {
    /// Begins a walk of so many steps, which the uses at its end may exceed. The ledger must be the same in all calls.
    pub fn new(offers: Vec<Offer>, steps: u32, portion: Portion, ledger: &mut Ledger, seed: u64) -> Chooser {
        let name = |offer: &Offer| KindName { role: offer.role.clone(), kind: offer.kind.to_string() };
        let names = Vec::from_iter(offers.iter().map(name));
        let ids = Vec::from_iter(names.iter().map(|name| ledger.intern(name)));
        Chooser {
            ranking: Ranking::new(&ids, &names, portion, ledger),
            offers,
            ids,
            steps_left: steps,
            failed_returns: 0,
            recent: Vec::new(),
            last_node: None,
            unused: BTreeMap::new(),
            far_behind: BTreeSet::new(),
            payers: BTreeMap::new(),
            intent: None,
            current: None,
            rng: Pcg64Mcg::seed_from_u64(seed),
        }
    }

    /// Notes that a member was hit before the walk, which therefore begins with its use.
    pub fn note_unused(&mut self, node: NodeId) {
        self.unused.insert(node, PATIENCE);
    }

    /// Returns the next move, unless the walk is over. [`Chooser::review`] must follow each.
    pub fn next(&mut self, state: &ClusterState, ledger: &mut Ledger) -> Option<Move> {
        if self.failed_returns >= FAILED_RETURNS_MAX {
            return None;
        }
        if let Some(node) = state.replaced {
            return Some(self.bring_back(node, state));
        }
        // The node may have been elected during the returns.
        self.intent.take_if(|intent| {
            self.offers[intent.offer].kind.needs_follower() && node_of(intent.subject, state) == state.leader
        });
        let mut intent = self.intent.take().or_else(|| self.choose(state, ledger))?;
        if let Some(node) = self.next_return(&mut intent, state) {
            self.intent = Some(intent);
            return Some(self.bring_back(node, state));
        }
        Some(self.take(&intent, state))
    }

    pub fn review(&mut self, outcome: &Outcome, ledger: &mut Ledger) {
        let mut hit_now = Vec::new();
        match self.current.take().expect("a move comes before its review") {
            Current::Return(node) => {
                self.failed_returns += u32::from(!outcome.has_effect);
                if outcome.struck.is_none() {
                    self.far_behind.remove(&node);
                }
                if let Some(&payer) = self.payers.get(&node) {
                    ledger.charge(payer, outcome.time_ms);
                }
            }
            Current::Step { offer, placed, node, hit } => {
                ledger.record(&self.recent, placed, outcome.has_effect);
                ledger.charge(placed.first, outcome.time_ms);
                self.steps_left = self.steps_left.saturating_sub(1);
                // A use that has failed is not tried again, since the walk must end.
                if self.offers[offer].kind.is_use() {
                    self.unused.remove(&node);
                }
                if outcome.has_effect {
                    self.note_step(offer, placed, node);
                    hit_now = hit;
                }
            }
        }
        self.unused.retain(|node, _| !outcome.relied_on.contains(node));
        // Once the steps are used up, a strike during a use must not call for another.
        if self.steps_left > 0 {
            hit_now.extend(outcome.struck);
        }
        for node in hit_now {
            let faults = self.unused.entry(node).or_default();
            // A snapshot is too costly to bring about for another fault to hide what it has done.
            if self.far_behind.contains(&node) {
                *faults = PATIENCE;
            }
        }
    }

    fn note_step(&mut self, offer: usize, placed: Placed, node: NodeId) {
        if self.recent.len() == 2 {
            self.recent.remove(0);
        }
        self.recent.push(placed);
        self.last_node = if placed.first.target() == Target::All { None } else { Some(node) };
        if !self.offers[offer].kind.is_use() {
            for faults in self.unused.values_mut() {
                *faults += 1;
            }
        }
        let family = self.offers[offer].kind.family();
        for offer in self.offers.iter_mut().filter(|offer| offer.kind.family() == family) {
            offer.is_urgent = false;
        }
    }

    fn choose(&mut self, state: &ClusterState, ledger: &mut Ledger) -> Option<Intent> {
        // 1. The ledger learns what is possible.
        self.unused.retain(|node, _| state.members.contains(node));
        let mut candidates = self.candidates(state);
        for candidate in &candidates {
            ledger.offer(self.recent.last().copied(), candidate.placed);
        }

        // 2. A use that is due comes first. The node of the last step has the freshest damage.
        let is_due = |(_, faults): &(&NodeId, &u32)| **faults >= PATIENCE || self.steps_left == 0;
        let due = self.unused.iter().filter(is_due).map(|(node, _)| *node);
        match due.max_by_key(|node| Some(*node) == self.last_node) {
            Some(node) => {
                let kind_of = |candidate: &Candidate| &self.offers[candidate.offer].kind;
                candidates.retain(|candidate| {
                    kind_of(candidate).is_use() && node_of(candidate.subject, state) == node
                });
                // It has served on its return, and that cheap step would crowd out the others.
                if candidates.len() > 1 {
                    candidates.retain(|candidate| *kind_of(candidate) != Kind::Serve);
                }
            }
            None if self.steps_left == 0 => return None,
            None => {}
        }
        // The followers stand for one step, and get one chance between them.
        candidates.shuffle(&mut self.rng);
        candidates.sort_by_key(|candidate| candidate.placed);
        candidates.dedup_by_key(|candidate| candidate.placed);
        let Candidate { offer, subject, .. } =
            self.ranking.best(&candidates, &self.recent, ledger, &mut self.rng)?;

        // 3. Draw the faults that end before it.
        let mut returning = Vec::from_iter(state.away.iter().copied().chain(state.degraded));
        returning.retain(|_| self.rng.random());
        returning.shuffle(&mut self.rng);
        Some(Intent { offer, subject, returning })
    }

    fn candidates(&self, state: &ClusterState) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        for (index, offer) in self.offers.iter().enumerate() {
            if state.unavailable.contains(&offer.kind) {
                continue;
            }
            let mut add = |subject| {
                let placed = self.place(index, subject, state);
                candidates.push(Candidate { offer: index, subject, placed, is_urgent: offer.is_urgent });
            };
            for &node in &offer.nodes {
                match offer.kind {
                    _ if offer.kind.needs_follower() && node == state.leader => {}
                    Kind::Leave(Absence::Remove) if self.unused.contains_key(&node) => {}
                    _ if node == state.leader && Some(node) != self.last_node => add(Subject::Leader),
                    _ => add(Subject::Node(node)),
                }
            }
            if offer.kind.is_crash() && offer.nodes.len() > 1 && offer.nodes.contains(&state.leader) {
                add(Subject::All);
            }
        }
        candidates
    }

    fn place(&self, offer: usize, subject: Subject, state: &ClusterState) -> Placed {
        let node = node_of(subject, state);
        let target = match subject {
            Subject::All => Target::All,
            _ if node == state.leader => Target::Leader,
            _ => Target::Follower,
        };
        Placed {
            first: self.ids[offer].on(target),
            is_same: target != Target::All && Some(node) == self.last_node,
        }
    }

    /// Returns the next node whose fault must end before a step.
    fn next_return(&mut self, intent: &mut Intent, state: &ClusterState) -> Option<NodeId> {
        let node = node_of(intent.subject, state);
        let kind = &self.offers[intent.offer].kind;

        // 1. The returns that were drawn.
        while let Some(drawn) = intent.returning.pop() {
            if state.returnable.contains(&drawn) || state.degraded == Some(drawn) {
                return Some(drawn);
            }
        }

        // 2. The step's own node. A use is there to show what the fault has left, so a degradation ends too.
        if state.returnable.contains(&node) || (kind.is_use() && state.degraded == Some(node)) {
            return Some(node);
        }

        // 3. Any other that the step needs. The return of a node also ends a stall, and so makes the run check it.
        let needs_another = match kind {
            // A node that shuts down may wait a long time for a peer that is away.
            Kind::Leave(Absence::Stop) | Kind::Needed => true,
            Kind::Leave(Absence::Remove) => !state.can_serve || state.removed.is_some(),
            Kind::Leave(_) => match intent.subject {
                Subject::All => true,
                Subject::Leader => !state.can_serve,
                Subject::Node(_) => false,
            },
            Kind::Lead => !state.can_serve || !state.can_hand_over,
            _ => !state.can_serve,
        };
        if needs_another || state.is_stalled || state.away.contains(&node) {
            return state.returnable.choose(&mut self.rng).copied();
        }
        None
    }

    fn bring_back(&mut self, node: NodeId, state: &ClusterState) -> Move {
        self.current = Some(Current::Return(node));
        let timing = if state.away.contains(&node) {
            Timing::of_return(self.far_behind.contains(&node) || state.removed == Some(node), &mut self.rng)
        } else {
            Timing { writes: FEW_WRITES, ..Timing::default() }
        };
        Move::Return { node, timing }
    }

    fn take(&mut self, intent: &Intent, state: &ClusterState) -> Move {
        let kind = self.offers[intent.offer].kind.clone();
        let node = node_of(intent.subject, state);
        let placed = self.place(intent.offer, intent.subject, state);
        let is_member = state.members.contains(&node);

        // 1. Find the other nodes that it takes.
        let mut others = state.members.clone();
        others.retain(|other| *other != node && !state.away.contains(other));
        if kind == Kind::Needed {
            others.retain(|other| *other != state.leader);
            others.truncate(state.members.len().saturating_sub(1) / 2);
        } else if intent.subject != Subject::All {
            others.clear();
        }

        // 2. Draw its timing. The absence of a leader shows by itself, since the next write waits for a successor.
        let keeps_majority = is_member && state.can_spare_node && intent.subject != Subject::All;
        let closes_connections =
            kind.is_crash() || matches!(kind, Kind::Leave(Absence::Stop | Absence::Disconnect));
        let awaits_election = node == state.leader && keeps_majority;
        let is_unused = |other: &NodeId| self.unused.contains_key(other);
        let circumstances = Circumstances {
            needs_time_to_show: !is_member || !(closes_connections || awaits_election),
            may_fill_log: state.can_fill_log
                && keeps_majority
                && !is_unused(&node)
                && !state.away.iter().any(is_unused),
        };
        let timing = Timing::of_step(&kind, circumstances, &mut self.rng);
        if timing.fills_log {
            self.far_behind.insert(node);
            self.far_behind.extend(&state.away);
        }

        // 3. Note whom it hits.
        let touched = [&others[..], &[node]].concat();
        for &node in &touched {
            self.payers.insert(node, placed.first);
        }
        if kind == Kind::Lead {
            self.payers.insert(state.leader, placed.first);
        }
        let hit = if kind.is_use() { Vec::new() } else { touched };
        self.current = Some(Current::Step { offer: intent.offer, placed, node, hit });
        Move::Step { kind, node, others, timing }
    }
}

fn node_of(subject: Subject, state: &ClusterState) -> NodeId {
    match subject {
        Subject::Node(node) => node,
        Subject::Leader | Subject::All => state.leader,
    }
}
