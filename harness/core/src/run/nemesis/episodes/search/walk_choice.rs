//! Draws the steps of a walk.
//!
//! Each walk first draws its own weights for the kinds of step, so that some are missing and others dominate. Half of the
//! steps then return to the node of the last one, because many bugs need a second fault on a node that has just recovered.

use std::ops::{Range, RangeInclusive};

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::super::context::Context;
use super::super::context::conditions::whole;
use super::walker::Walker;
use crate::node_id::NodeId;
use crate::plan::{Absence, HOLD_MS_MAX, Verb, WalkStep};

const LENGTH: RangeInclusive<u32> = 10..=30;
/// The weights from which a walk draws one for each optional kind of step.
const OPTIONAL_WEIGHTS: [u32; 4] = [0, 2, 3, 8];
const LEAVE_WEIGHT: u32 = 8;
const RETURN_WEIGHT: u32 = 6;
/// The weight of a step that takes the majority away, and of the return that restores it.
const OUTAGE_WEIGHT: u32 = 1;
const END_OF_OUTAGE_WEIGHT: u32 = 12;
const ABSENCE_WEIGHTS: [(Absence, u32); 6] = [
    (Absence::Kill, 6),
    (Absence::Power, 4),
    (Absence::Pause, 5),
    (Absence::Cut, 6),
    (Absence::Mute, 1),
    (Absence::Deaf, 1),
];
/// The probability of staying on the last node, and the same after a step that has shown a new event.
const SAME_NODE: f64 = 0.5;
const SAME_NODE_AFTER_NOVELTY: f64 = 0.7;
const LEADER: f64 = 0.25;
/// The probabilities from which a walk draws that of arming a step.
const ARMED: [f64; 3] = [0.0, 0.3, 0.6];
/// The probability that a call hangs before its fault.
const HOLD: f64 = 0.25;
/// The probability that the next step follows at once, while the cluster still reacts to this one.
const NO_WAIT: f64 = 0.2;
/// The probability that an absence lasts until the peers have noticed, and its length in percent of the failover time.
const NOTICED: f64 = 0.7;
const NOTICED_PERCENT: Range<u32> = 100..180;
/// The limits from which a walk draws that of the writes between its steps.
const WRITES_MAX: [f64; 4] = [10.0, 30.0, 100.0, 1_000.0];

pub(super) struct Chooser {
    pub(super) length: u32,
    /// The optional kinds of step that the cluster allows, with their weights.
    optional: Vec<(Verb, u32)>,
    armed_probability: f64,
    writes_max: f64,
    last_node: Option<NodeId>,
    /// The number of new events before the last step.
    novelty: u64,
    rng: Pcg64Mcg,
}

pub(super) struct Choice {
    pub(super) step: WalkStep,
    /// Whether to strike the node at a rare event during the step.
    pub(super) is_armed: bool,
}

impl Chooser {
    pub(super) fn new(cx: &Context<'_>) -> Chooser {
        // A replay has no chooser, and must draw the same numbers for everything else.
        let mut rng = Pcg64Mcg::seed_from_u64(cx.rng.clone().random());
        let mut verbs = vec![Verb::Restart];
        if cx.failover.is_possible() {
            verbs.push(Verb::Lead);
        }
        if Walker::can_strike(cx) {
            verbs.push(Verb::Watch);
        }
        verbs.extend(cx.allowed_actions().into_iter().map(Verb::Action));
        let mut optional = Vec::new();
        for verb in verbs {
            if verb.is_allowed(&cx.settings.faults) {
                optional.push((verb, one_of(OPTIONAL_WEIGHTS, &mut rng)));
            }
        }
        Chooser {
            length: rng.random_range(LENGTH),
            optional,
            armed_probability: if Walker::can_strike(cx) { one_of(ARMED, &mut rng) } else { 0.0 },
            writes_max: one_of(WRITES_MAX, &mut rng),
            last_node: None,
            novelty: cx.cluster.hub.novelty(),
            rng,
        }
    }

    /// Returns the next step, unless none is possible.
    pub(super) fn next(&mut self, cx: &Context<'_>, walker: &Walker) -> Option<Choice> {
        let present = walker.present(cx);
        let away = walker.away();

        // 1. All waits depend on the failover time, so a walk that lacks it begins by losing the leader.
        if cx.failover.needs_measurement() && self.last_node.is_none() {
            self.last_node = Some(cx.leader);
            let step = WalkStep::new(Verb::Leave(Walker::silent_absence(cx)), cx.leader);
            return Some(Choice { step: WalkStep { is_leader: true, writes: 1, ..step }, is_armed: false });
        }

        // 2. Choose what to do, and to which node.
        let verb = self.choose_verb(cx, present.len(), away.len())?;
        let mut candidates = if verb == Verb::Return { away } else { present };
        if verb == Verb::Lead {
            candidates.retain(|node| *node != cx.leader);
        }
        let node = self.choose_node(cx, &candidates)?;
        let is_leader = node == cx.leader && verb != Verb::Return;
        let mut step = WalkStep { is_leader, ..WalkStep::new(verb, node) };

        // 3. A node that starts, catches up, takes over or runs an action does rare things, which are worth a strike.
        let is_armed = match step.verb {
            Verb::Watch => true,
            Verb::Leave(_) => false,
            // Its request would wait for a paused node.
            Verb::Action(_) if !Verb::Restart.is_allowed(&cx.settings.faults) => false,
            _ => self.rng.random_bool(self.armed_probability),
        };
        if is_armed && self.rng.random_bool(HOLD) {
            step.hold_ms = whole((HOLD_MS_MAX as f64).powf(self.rng.random_range(0.5..1.0))).into();
        }

        // 4. Choose the wait. The writes have a uniform order of magnitude, so nodes lag by very different amounts.
        if !self.rng.random_bool(NO_WAIT) {
            step.writes = whole(self.writes_max.powf(self.rng.random()));
            if matches!(step.verb, Verb::Leave(_)) && self.rng.random_bool(NOTICED) {
                step.wait_percent = self.rng.random_range(NOTICED_PERCENT);
            }
        }
        Some(Choice { step, is_armed })
    }

    fn choose_verb(&mut self, cx: &Context<'_>, present: usize, away: usize) -> Option<Verb> {
        let majority = cx.nodes.len() / 2 + 1;
        let mut verbs = Vec::new();
        // Mostly keep a majority, so that the nodes that are away fall behind.
        if present > 0
            && let Some(absence) = self.choose_absence(cx)
        {
            let weight = if present > majority || away == 0 { LEAVE_WEIGHT } else { OUTAGE_WEIGHT };
            verbs.push((Verb::Leave(absence), weight));
        }
        if away > 0 {
            verbs.push((Verb::Return, if present < majority { END_OF_OUTAGE_WEIGHT } else { RETURN_WEIGHT }));
        }
        // The other steps need a cluster that serves.
        if present >= majority {
            verbs.extend(self.optional.clone());
        }
        let (verb, _) = verbs.choose_weighted(&mut self.rng, |(_, weight)| *weight).ok()?;
        Some(verb.clone())
    }

    fn choose_absence(&mut self, cx: &Context<'_>) -> Option<Absence> {
        let mut allowed = ABSENCE_WEIGHTS.to_vec();
        allowed.retain(|(absence, _)| Verb::Leave(*absence).is_allowed(&cx.settings.faults));
        let (absence, _) = allowed.choose_weighted(&mut self.rng, |(_, weight)| *weight).ok()?;
        Some(*absence)
    }

    fn choose_node(&mut self, cx: &Context<'_>, candidates: &[NodeId]) -> Option<NodeId> {
        let before = std::mem::replace(&mut self.novelty, cx.cluster.hub.novelty());
        let stays =
            self.rng.random_bool(if self.novelty > before { SAME_NODE_AFTER_NOVELTY } else { SAME_NODE });
        self.last_node = match self.last_node {
            Some(last) if stays && candidates.contains(&last) => Some(last),
            _ if candidates.contains(&cx.leader) && self.rng.random_bool(LEADER) => Some(cx.leader),
            _ => candidates.choose(&mut self.rng).copied(),
        };
        self.last_node
    }
}

fn one_of<T: Copy, const COUNT: usize>(choices: [T; COUNT], rng: &mut Pcg64Mcg) -> T {
    choices[rng.random_range(0..COUNT)]
}
