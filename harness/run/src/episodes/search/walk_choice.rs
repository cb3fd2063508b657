//! Draws the steps of a walk.
//!
//! Each walk first draws its own weights for the kinds of step, so that some are missing and others dominate. Half of the
//! steps then return to the node of the last one, because many bugs need a second fault on a node that has just recovered.
//!
//! Damage often stays hidden until the node's state is used. So a strike or a catch-up may get *follow-ups*: steps that
//! make the node maintain its files, load them again, or serve others. Drawn steps still come between them.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_lab::disk::DiskFault;
use ordeal_plan::faults::packets::Packets;
use ordeal_plan::{
    Absence, DEGRADING_KINDS, Fault, FaultKind, HOLD_MS_MAX, Reach, Strike, Verb, Victims, WalkStep,
};
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::super::context::Context;
use super::super::context::conditions::whole;
use super::super::scripts::removal::Removal;
use super::aim::{Aim, Occasion, Severity, can_crash, can_strike_calls};
use super::walk_exile::Exile;
use super::walk_openings::Opening;
use super::walk_slowing;
use super::walker::{Lag, Walker};

const LENGTH: RangeInclusive<usize> = 10..=30;
/// The weights from which a walk draws one for each optional kind of step.
const OPTIONAL_WEIGHTS: [u32; 4] = [0, 2, 3, 8];
/// The same for an action, which the system file declares because it runs rare code.
const ACTION_WEIGHTS: [u32; 4] = [2, 8, 16, 32];
/// The same for a change of the leader, which makes all nodes compare their logs.
const LEAD_WEIGHTS: [u32; 4] = [0, 4, 10, 20];
const LEAVE_WEIGHT: u32 = 16;
/// The weight of a further absence that keeps the majority. Only then can two nodes lag by different amounts.
const OVERLAP_WEIGHT: u32 = 30;
const RETURN_WEIGHT: u32 = 8;
/// The same for a bare majority, which most other steps would only take down.
const BARE_MAJORITY_RETURN_WEIGHT: u32 = 20;
/// The weights from which a walk draws that of a step that takes the majority away, and the weight of the return that
/// restores it. Another majority then has to go on from the first one's unfinished writes.
const OUTAGE_WEIGHTS: [u32; 3] = [1, 4, 12];
const END_OF_OUTAGE_WEIGHT: u32 = 12;
/// The weight of a further absence during an outage, in which a node misses nothing.
const DURING_OUTAGE_WEIGHT: u32 = 2;
const ABSENCE_WEIGHTS: [(Absence, u32); 9] = [
    (Absence::Kill, 9),
    (Absence::Stop, 5),
    (Absence::Power, 5),
    (Absence::Pause, 5),
    (Absence::Cut, 5),
    (Absence::Disconnect, 2),
    (Absence::Mute, 1),
    (Absence::Deaf, 1),
    (Absence::Remove, 5),
];
/// In a cluster with failovers, the other absences need a start or a timeout. There, the weight of a disconnection grows
/// with each second of the failover time, within these bounds.
const DISCONNECT_WEIGHT_PER_SECOND: f64 = 30.0;
const DISCONNECT_WEIGHT_MIN: f64 = 14.0;
const DISCONNECT_WEIGHT_MAX: f64 = 30.0;
/// The weight of a disk fault among the degradations, of which the others have 1. It runs a node's error handling.
const DISK_WEIGHT: u32 = 8;
/// The same for a kind that the run has not had, and that no other step brings. A night would spend a whole episode on it.
const UNTRIED_WEIGHT: u32 = 8;
/// The probability of staying on the last node, and the same after a step that has shown a new event.
const SAME_NODE: f64 = 0.5;
const SAME_NODE_AFTER_NOVELTY: f64 = 0.7;
/// The probability of choosing the leader. A primary that never changes gets a second chance, since only it does a leader's work.
const LEADER: f64 = 0.5;
const FIXED_PRIMARY: f64 = 0.5;
/// The probability of a *calm* walk, in which followers only leave, return and then lead. Crashes and the repair of a
/// deposed leader rebuild a node's state, and so erase the damage that builds up over several catch-ups.
const CALM: f64 = 0.3;
/// The probabilities from which a walk draws that of keeping the leader of a whole cluster away through further failovers.
const EXILES: [f64; 3] = [0.0, 0.15, 0.4];
/// The same in a run that lasts fewer failover times than the limit below. It has about a dozen steps, of which few find
/// the cluster whole, so it would hardly ever have a fault that lasts.
const EXILES_IN_FEW_STEPS: [f64; 3] = [0.15, 0.4, 0.8];
const FEW_FAILOVERS: u32 = 40;
/// The same for an absence in another role than the one under attack.
const OTHER_ROLES: [f64; 3] = [0.0, 0.15, 0.35];
/// The probabilities from which a walk draws that of stretching a catch-up.
const STRETCHED: [f64; 4] = [0.0, 0.7, 1.0, 1.0];
/// The probabilities from which a walk draws that of arming a step.
const ARMED: [f64; 3] = [0.05, 0.2, 0.5];
/// The same for an action and for the installation of a snapshot, which are sure to do rare things.
const ARMED_RARE: f64 = 0.8;
/// The same for the return of a deposed leader, which may have to discard a part of its log.
const ARMED_CONFLICT: f64 = 0.5;
/// The probability that a step gets follow-ups, and that a step is the next of those.
const FOLLOWED_UP: f64 = 0.85;
const NEXT_FOLLOW_UP: f64 = 0.9;
/// The probability that follow-ups restart a node that has no actions to run. Its return has already loaded its files.
const SECOND_RESTART: f64 = 0.3;
/// The probability that a node restarts once it has rejoined after a fault in a turn.
const RESTART_AFTER_TURN: f64 = 0.65;
/// The probability that a node which has crashed at a turn or an unsynced call returns at once. If it fell behind again,
/// a snapshot could repair it.
const RETURNS_AT_ONCE: f64 = 0.75;
/// The probability that a node leads after it has caught up, although no other is away.
const LEADS_WHOLE_CLUSTER: f64 = 0.5;
/// Enough writes to change the data. Without that between follow-ups, stale files would do no harm.
const FEW_WRITES: u32 = 6;
/// The probability that a call hangs before its fault.
const HOLD: f64 = 0.25;
/// The probability that the next step follows at once, while the cluster still reacts to this one.
const NO_WAIT: f64 = 0.15;
/// The same on a failing disk. After a wait, the log is always the first to fail.
const NO_WAIT_ON_FAILING_DISK: f64 = 0.5;
/// The probability that an absence lasts until the peers have noticed, and its length in percent of the failover time.
const NOTICED: f64 = 0.7;
const NOTICED_PERCENT: Range<u32> = 90..150;
/// The same probability if they notice anyway: because connections close, or because the next write needs a new leader.
const NOTICED_ANYWAY: f64 = 0.12;
/// The probabilities from which a walk draws that of filling the log during an absence.
const FILLED: [f64; 4] = [0.0, 0.0, 0.4, 0.8];
/// The same for a log that this many writes fill in a moment.
const SHORT_LOG_FILLED: [f64; 4] = [0.0, 0.6, 0.9, 0.9];
const SHORT_LOG_MAX: u64 = 200;
/// The probabilities from which a walk draws that of a crash taking all other nodes with it. They return one by one.
const SPREADS: [f64; 3] = [0.1, 0.35, 0.6];
/// If a start takes longer than both of these, crashes at no special moment get rarer, down to the share below.
const CHEAP_START: Duration = Duration::from_secs(1);
const CHEAP_START_FAILOVERS: f64 = 1.5;
const CRASH_SHARE_MIN: f64 = 0.25;
/// The limits from which a walk draws that of the writes between its steps.
const WRITES_MAX: [f64; 4] = [10.0, 30.0, 100.0, 1_000.0];
/// The same limit after a follow-up. Many writes would soon overwrite or compact the state that it is about.
const FOLLOW_UP_WRITES_MAX: u32 = 20;

pub(super) struct Chooser {
    length: usize,
    /// The optional kinds of step that the cluster allows, with their weights.
    optional: Vec<(Verb, u32)>,
    armed_probability: f64,
    outage_weight: u32,
    is_calm: bool,
    /// Whether it has only an opening, and the follow-ups of its strikes.
    is_constrained: bool,
    fill_probability: f64,
    spread_probability: f64,
    exile_probability: f64,
    other_role_probability: f64,
    stretch_probability: f64,
    /// The steps that come next whatever happens: an opening, or the rest of a crash that takes all nodes away.
    fixed: VecDeque<Choice>,
    exile: Option<Exile>,
    /// The lag of the node that the last step has brought back.
    lag: Lag,
    /// Whether the last degradation makes file-system calls fail.
    has_failing_disk: bool,
    writes_max: f64,
    last_node: Option<NodeId>,
    last_verb: Option<Verb>,
    follow_ups: VecDeque<WalkStep>,
    /// The number of new events before the last step.
    novelty: u64,
    rng: Pcg64Mcg,
}

pub(super) struct Choice {
    pub(super) step: WalkStep,
    /// The events at which to strike the node during the step.
    pub(super) aim: Option<Aim>,
}

impl Choice {
    pub(super) fn unarmed(step: WalkStep) -> Choice {
        Choice { step, aim: None }
    }
}

impl Chooser {
    /// With an opening, the walk has only those steps and their follow-ups.
    pub(super) fn new(cx: &Context<'_>, opening: Option<Opening>) -> Chooser {
        // A replay has no chooser, and must draw the same numbers for everything else.
        let mut rng = Pcg64Mcg::seed_from_u64(cx.rng.clone().random());
        let mut verbs = vec![Verb::Restart];
        if cx.failover.is_possible() {
            verbs.push(Verb::Lead);
        }
        // A node to which nothing happens has no rare log lines, but it still rotates and compacts its files.
        if can_strike_calls(cx) {
            verbs.push(Verb::Watch);
        }
        verbs.extend(cx.allowed_actions().into_iter().map(Verb::Action));
        let mut optional = Vec::new();
        for verb in verbs {
            if verb.is_allowed(&cx.settings.faults) {
                let weights = match verb {
                    Verb::Action(_) => ACTION_WEIGHTS,
                    Verb::Lead => LEAD_WEIGHTS,
                    _ => OPTIONAL_WEIGHTS,
                };
                let share = if verb == Verb::Restart { crash_share(cx) } else { 1.0 };
                optional.push((verb, whole(share * f64::from(one_of(weights, &mut rng)))));
            }
        }
        let fill_probability = match cx.capabilities.snapshot_lag {
            0 => 0.0,
            1..=SHORT_LOG_MAX => one_of(SHORT_LOG_FILLED, &mut rng),
            _ => one_of(FILLED, &mut rng),
        };
        let has_few_steps = cx.failover.is_known() && cx.run.timing.scale < FEW_FAILOVERS * cx.failover();
        let exiles = if has_few_steps { EXILES_IN_FEW_STEPS } else { EXILES };
        let mut chooser = Chooser {
            fill_probability,
            spread_probability: one_of(SPREADS, &mut rng),
            exile_probability: if cx.failover.is_possible() { one_of(exiles, &mut rng) } else { 0.0 },
            other_role_probability: one_of(OTHER_ROLES, &mut rng),
            fixed: VecDeque::new(),
            exile: None,
            lag: Lag::None,
            has_failing_disk: false,
            outage_weight: one_of(OUTAGE_WEIGHTS, &mut rng),
            is_calm: cx.failover.is_possible() && rng.random_bool(CALM),
            is_constrained: opening.is_some(),
            length: rng.random_range(LENGTH),
            optional,
            armed_probability: one_of(ARMED, &mut rng),
            writes_max: one_of(WRITES_MAX, &mut rng),
            last_node: None,
            last_verb: None,
            follow_ups: VecDeque::new(),
            novelty: cx.cluster.hub().novelty(),
            stretch_probability: one_of(STRETCHED, &mut rng),
            rng,
        };
        if let Some(Opening(choices)) = opening {
            chooser.length = choices.len();
            chooser.fixed = choices.into();
            chooser.is_calm = false;
            chooser.stretch_probability = 0.0;
            chooser.exile_probability = 0.0;
        }
        if chooser.is_calm {
            chooser.optional.clear();
            chooser.outage_weight = 0;
            chooser.spread_probability = 0.0;
            chooser.exile_probability = 0.0;
        }
        chooser
    }

    /// Returns whether the walk has its length, and has finished what it has begun.
    pub(super) fn is_done(&self, steps: usize) -> bool {
        steps >= self.length && self.follow_ups.is_empty() && self.fixed.is_empty() && self.exile.is_none()
    }

    /// Returns the next step, unless none is possible.
    pub(super) fn next(&mut self, cx: &Context<'_>, walker: &Walker) -> Option<Choice> {
        let mut choice = match self.fixed.pop_front().or_else(|| self.next_of_exile(cx, walker)) {
            Some(choice) => choice,
            None => self.draw(cx, walker)?,
        };
        if self.last_verb != Some(Verb::Degrade)
            && self.rng.random_bool(self.stretch_probability)
            && let Some(slowing) = walk_slowing::step_before(cx, walker, &choice, &mut self.rng)
        {
            self.fixed.push_front(std::mem::replace(&mut choice, Choice::unarmed(slowing)));
            self.length += 1;
        }
        let step = &mut choice.step;
        step.is_leader = step.node == cx.leader && step.verb != Verb::Return;
        self.last_node = Some(step.node);
        self.last_verb = Some(step.verb.clone());
        self.lag = walker.lag(cx, step.node);
        Some(choice)
    }

    /// Plans what the step that has just been taken calls for.
    pub(super) fn review(&mut self, cx: &Context<'_>, walker: &Walker) {
        let has_strike = cx.done.walk.last().is_some_and(|step| step.strike.is_some());
        if self.fixed.is_empty() && self.exile.is_none() && (has_strike || !self.is_constrained) {
            self.plan_follow_ups(cx, walker);
        }
    }

    /// Continues an exile, or now and then begins one.
    fn next_of_exile(&mut self, cx: &Context<'_>, walker: &Walker) -> Option<Choice> {
        let may_begin = self.exile.is_none()
            && self.follow_ups.is_empty()
            && walker.absences.away().is_empty()
            && !cx.failover.needs_measurement();
        if may_begin && self.rng.random_bool(self.exile_probability) {
            self.exile = Exile::begin(cx, &mut self.rng);
        }
        let step = self.exile.as_mut()?.next(cx, walker, &mut self.rng);
        if step.is_none() {
            self.exile = None;
        }
        step.map(Choice::unarmed)
    }

    fn draw(&mut self, cx: &Context<'_>, walker: &Walker) -> Option<Choice> {
        let present = walker.absences.present(cx);

        // 1. All waits depend on the failover time, so a walk that lacks it begins by losing the leader.
        if cx.failover.needs_measurement() && self.last_node.is_none() {
            if self.is_calm {
                self.follow_ups.push_back(WalkStep::new(Verb::Return, cx.leader));
            }
            let step = WalkStep::new(Verb::Leave(Walker::silent_absence(cx)), cx.leader);
            return Some(Choice::unarmed(WalkStep { writes: 1, ..step }));
        }

        // 2. Choose what to do, and to which node.
        let follow_up = match walker.replaced {
            Some(old) => Some(WalkStep::new(Verb::Return, old)),
            None => self.next_follow_up(walker.absences.can_serve(cx), &present, &walker.absences.away()),
        };
        let is_follow_up = follow_up.is_some();
        let mut step = follow_up.or_else(|| self.draw_step(cx, walker))?;
        step.is_leader = step.node == cx.leader && step.verb != Verb::Return;

        // 3. A crash that spreads takes the other nodes without a pause.
        if is_crash(&step.verb) && self.rng.random_bool(self.spread_probability * crash_share(cx)) {
            for &node in present.iter().rev().filter(|node| **node != step.node) {
                self.fixed.push_back(Choice::unarmed(WalkStep::new(step.verb.clone(), node)));
            }
            return Some(Choice::unarmed(step));
        }

        // 4. Choose the strike and the wait.
        let aim = self.choose_aim(cx, walker, &step, is_follow_up);
        if aim.is_some_and(Aim::is_at_calls) && self.rng.random_bool(HOLD) {
            step.hold_ms = whole((HOLD_MS_MAX as f64).powf(self.rng.random_range(0.5..1.0))).into();
        }
        let mut choice = Choice { step, aim };
        self.choose_wait(cx, walker, &mut choice, is_follow_up);
        Some(choice)
    }

    /// A node that starts, catches up, takes over or runs an action does rare things, which are worth a strike.
    fn choose_aim(
        &mut self,
        cx: &Context<'_>,
        walker: &Walker,
        step: &WalkStep,
        is_follow_up: bool,
    ) -> Option<Aim> {
        let lag = walker.lag(cx, step.node);
        let is_join = walker.absences.removed() == Some(step.node);
        let (occasion, probability) = match step.verb {
            Verb::Return if is_join => (Occasion::Join, ARMED_RARE),
            // A repair that was interrupted begins again, for another strike.
            Verb::Return if lag == Lag::Snapshot => (Occasion::Snapshot, ARMED_RARE),
            Verb::Return if lag == Lag::Conflict => (Occasion::Conflict, ARMED_CONFLICT),
            Verb::Return if lag == Lag::Entries => (Occasion::CatchUp, self.armed_probability),
            Verb::Leave(_) | Verb::Degrade => return None,
            _ if is_follow_up => return None,
            Verb::Watch => (Occasion::Steady, 1.0),
            Verb::Action(_) => (Occasion::Action, ARMED_RARE),
            Verb::Lead => (Occasion::Election, self.armed_probability),
            Verb::Return | Verb::Restart => (Occasion::CatchUp, self.armed_probability),
        };
        if !self.rng.random_bool(probability) {
            return None;
        }
        // A node need not survive a crash before its first start is complete.
        let is_first_start = is_join && !cx.capabilities.admits_spares;
        let is_outsider = !cx.nodes.contains(&step.node);
        let severity =
            if self.is_calm || is_first_start || is_outsider { Severity::Links } else { Severity::Any };
        Aim::draw(cx, occasion, severity, &mut self.rng)
    }

    fn choose_wait(&mut self, cx: &Context<'_>, walker: &Walker, choice: &mut Choice, is_follow_up: bool) {
        let step = &mut choice.step;
        let away = walker.absences.away();
        let is_leave = matches!(step.verb, Verb::Leave(_));

        // 1. A further absence that keeps the majority is there to make the node miss writes, so it always waits.
        let keeps_majority = walker.absences.can_spare_node(cx);
        let is_overlap = is_leave && !away.is_empty() && keeps_majority;
        let is_failing_disk = step.verb == Verb::Degrade && self.has_failing_disk;
        let no_wait = if is_failing_disk { NO_WAIT_ON_FAILING_DISK } else { NO_WAIT };
        if !is_follow_up && !is_overlap && self.rng.random_bool(no_wait) {
            return;
        }

        // 2. An absence may last until the peers have noticed, and until the node needs a snapshot.
        let leaves_node_behind = is_leave || (step.verb == Verb::Lead && away.is_empty());
        if leaves_node_behind && keeps_majority && cx.can_outrun_log() {
            step.fills_log = self.rng.random_bool(self.fill_probability);
        }
        if is_leave && !cx.nodes.contains(&step.node) {
            step.wait_percent = self.rng.random_range(NOTICED_PERCENT);
        } else if is_leave {
            let closes_connections =
                is_crash(&step.verb) || matches!(step.verb, Verb::Leave(Absence::Stop | Absence::Disconnect));
            let needs_election = step.is_leader && cx.failover.is_known() && (keeps_majority || is_follow_up);
            let is_noticed = if closes_connections || needs_election {
                self.rng.random_bool(NOTICED_ANYWAY)
            } else {
                is_overlap || step.fills_log || self.rng.random_bool(NOTICED)
            };
            if is_noticed {
                step.wait_percent = self.rng.random_range(NOTICED_PERCENT);
            }
        }

        // 3. The writes have a uniform order of magnitude, so nodes lag by very different amounts. A few are enough if
        // no node will miss them.
        step.writes = whole(self.writes_max.powf(self.rng.random()));
        if is_follow_up || step.fills_log {
            step.writes = step.writes.clamp(FEW_WRITES, FOLLOW_UP_WRITES_MAX);
        } else if is_overlap {
            step.writes = step.writes.max(FEW_WRITES);
        } else if !leaves_node_behind && choice.aim.is_none() && away.iter().all(|node| *node == step.node) {
            step.writes = step.writes.min(FEW_WRITES);
        }
    }

    /// Plans the follow-ups of the step that has just been taken.
    fn plan_follow_ups(&mut self, cx: &Context<'_>, walker: &Walker) {
        let away = walker.absences.away();
        let Some(last) = cx.done.walk.last() else { return };
        let has_interrupted_action = matches!(last.verb, Verb::Action(_)) && last.strike.is_some();
        let is_at_turn = last.strike.as_ref().is_some_and(|strike| strike.trigger.pattern.kind.is_turn());
        if has_interrupted_action || is_at_turn {
            self.follow_ups.clear();
        } else if !self.follow_ups.is_empty() || !self.rng.random_bool(FOLLOWED_UP) {
            return;
        }
        let step = |verb| WalkStep::new(verb, last.node);
        let is_at_call = last.strike.as_ref().is_some_and(|strike| strike.trigger.is_of_disks());
        let is_disk_fault = last.verb == Verb::Degrade && self.has_failing_disk;
        if is_at_turn {
            // The node rejoins. A restart then loses what it has only in its memory, and leading spreads what it has.
            self.follow_ups.push_back(step(Verb::Return));
            let restarts = can_crash(cx) && self.rng.random_bool(RESTART_AFTER_TURN);
            if restarts {
                self.follow_ups.push_back(step(Verb::Restart));
            }
            if cx.failover.is_possible() && (!restarts || self.rng.random_bool(LEADS_WHOLE_CLUSTER)) {
                self.follow_ups.push_back(step(Verb::Lead));
            }
        } else if (is_at_call || is_disk_fault || has_interrupted_action) && can_crash(cx) {
            // Maintenance meets the faulty disk or the files that the crash has left, and a start loads the result.
            let mut actions = cx.allowed_actions();
            actions.shuffle(&mut self.rng);
            // An action that was interrupted is retried last, when its leftovers are most out of date.
            actions.sort_by_key(|name| last.verb == Verb::Action(name.clone()));
            let restarts = !actions.is_empty() || is_disk_fault || self.rng.random_bool(SECOND_RESTART);
            self.follow_ups.push_back(step(Verb::Return));
            self.follow_ups.extend(actions.into_iter().map(Verb::Action).map(step));
            if restarts {
                self.follow_ups.push_back(step(Verb::Restart));
            }
        } else if self.lag != Lag::None
            && last.writes > 0
            && last.node != cx.leader
            && !away.contains(&last.node)
            && cx.failover.is_possible()
            && (!away.is_empty() || self.rng.random_bool(LEADS_WHOLE_CLUSTER))
        {
            // A node that has caught up leads, and passes on what it got to one that is still behind.
            if can_hand_over(cx, walker) {
                self.follow_ups.push_back(step(Verb::Lead));
            } else if let Some(absence) = self.choose_absence(cx, walker) {
                // The one that is behind restores the majority, and cannot win the election itself.
                self.follow_ups.push_back(WalkStep::new(Verb::Leave(absence), cx.leader));
            }
            if let Some(&behind) = away.choose(&mut self.rng) {
                self.follow_ups.push_back(WalkStep::new(Verb::Return, behind));
            }
        }
    }

    /// Mostly returns the next follow-up, and drops those that no longer fit.
    fn next_follow_up(&mut self, can_serve: bool, present: &[NodeId], away: &[NodeId]) -> Option<WalkStep> {
        if !self.rng.random_bool(NEXT_FOLLOW_UP) {
            return None;
        }
        // During an outage, any step but a return would only wait.
        while can_serve || self.follow_ups.front()?.verb == Verb::Return {
            let step = self.follow_ups.pop_front()?;
            let candidates = if step.verb == Verb::Return { away } else { present };
            if candidates.contains(&step.node) {
                return Some(step);
            }
        }
        None
    }

    fn draw_step(&mut self, cx: &Context<'_>, walker: &Walker) -> Option<WalkStep> {
        let verb = self.choose_verb(cx, walker)?;
        if matches!(verb, Verb::Leave(_))
            && self.rng.random_bool(self.other_role_probability)
            && let Some(&node) = walker.absences.outsiders(cx, &verb).choose(&mut self.rng)
        {
            return Some(WalkStep::new(verb, node));
        }
        let mut candidates =
            if verb == Verb::Return { walker.absences.returnable(cx) } else { walker.absences.present(cx) };
        let is_spared = self.is_calm && matches!(verb, Verb::Leave(_)) && candidates.len() > 1;
        if verb == Verb::Lead || is_spared {
            candidates.retain(|node| *node != cx.leader);
        }
        let mut step = WalkStep::new(verb, self.choose_node(cx, &candidates)?);
        if step.verb == Verb::Degrade {
            step.degradation = Some(self.choose_degradation(cx)?);
        }
        Some(step)
    }

    fn choose_degradation(&mut self, cx: &Context<'_>) -> Option<Fault> {
        let degradations = degradations(cx);
        let (kind, _) = degradations.choose_weighted(&mut self.rng, |(_, weight)| *weight).ok()?;
        let mut fault = cx.sample_with(*kind, &mut self.rng);
        // Episodes draw slow syncs as a condition anyway, so errors get a second chance.
        if *kind == FaultKind::Disk && !fails_calls(&fault) {
            fault = cx.sample_with(*kind, &mut self.rng);
        }
        self.has_failing_disk = fails_calls(&fault);
        // A single link would need a second node.
        if let Some(&Packets { reach: Reach::Along, impairment, seed, .. }) = fault.parameters() {
            return Some(Fault::packets(Reach::Around, Victims::IT, impairment, seed));
        }
        Some(fault.with_victims(Victims::IT))
    }

    fn choose_verb(&mut self, cx: &Context<'_>, walker: &Walker) -> Option<Verb> {
        let present = walker.absences.present(cx).len();
        let away = walker.absences.away().len();
        // A majority that has just taken no write probably needs one of the nodes that are away.
        let can_serve = walker.absences.can_serve(cx) && (walker.stalled_steps == 0 || away == 0);
        let mut verbs = Vec::new();
        // Mostly keep a majority, so that the nodes that are away fall behind.
        if present > 0
            && let Some(absence) = self.choose_absence(cx, walker)
        {
            let weight = if away == 0 {
                LEAVE_WEIGHT
            } else if !can_serve {
                DURING_OUTAGE_WEIGHT
            } else if walker.absences.can_spare_node(cx) {
                OVERLAP_WEIGHT
            } else {
                self.outage_weight
            };
            verbs.push((Verb::Leave(absence), weight));
        }
        if !walker.absences.returnable(cx).is_empty() {
            let weight = if !can_serve {
                END_OF_OUTAGE_WEIGHT
            } else if walker.absences.can_spare_node(cx) {
                RETURN_WEIGHT
            } else {
                BARE_MAJORITY_RETURN_WEIGHT
            };
            verbs.push((Verb::Return, weight));
        }
        // The other steps need a cluster that serves. One that repeats at once would mostly find nothing to do.
        if can_serve {
            for (verb, weight) in &self.optional {
                if Some(verb) != self.last_verb.as_ref() && (*verb != Verb::Lead || can_hand_over(cx, walker))
                {
                    verbs.push((verb.clone(), *weight));
                }
            }
            // A run has few kinds of faults, so only a calm walk leaves these out.
            if !self.is_calm && self.last_verb != Some(Verb::Degrade) {
                verbs.push((Verb::Degrade, degradations(cx).iter().map(|(_, weight)| weight).sum()));
            }
        }
        let (verb, _) = verbs.choose_weighted(&mut self.rng, |(_, weight)| *weight).ok()?;
        Some(verb.clone())
    }

    fn choose_absence(&mut self, cx: &Context<'_>, walker: &Walker) -> Option<Absence> {
        let mut allowed = ABSENCE_WEIGHTS.to_vec();
        allowed.retain(|(absence, _)| Verb::Leave(*absence).is_allowed(&cx.settings.faults));
        // A node that shuts down may wait a long time for a peer that is away.
        if self.is_calm || !cx.can_stop() || !walker.absences.away().is_empty() {
            allowed.retain(|(absence, _)| *absence != Absence::Stop);
        }
        if !walker.absences.can_disconnect(cx) {
            allowed.retain(|(absence, _)| *absence != Absence::Disconnect);
        }
        // The others must be able to go on, and to repair a node with damaged files.
        let can_remove = Removal::is_possible(cx)
            && walker.absences.removed().is_none()
            && walker.absences.can_serve(cx)
            && cx.cluster.files().corrupted().is_none();
        if !can_remove {
            allowed.retain(|(absence, _)| *absence != Absence::Remove);
        }
        let weight = |&(absence, weight): &(Absence, u32)| match absence {
            Absence::Kill | Absence::Power if self.is_calm => f64::from(weight) * CRASH_SHARE_MIN,
            Absence::Kill | Absence::Power => f64::from(weight) * crash_share(cx),
            Absence::Disconnect if cx.failover.is_possible() => {
                let weight = DISCONNECT_WEIGHT_PER_SECOND * cx.failover().as_secs_f64();
                weight.clamp(DISCONNECT_WEIGHT_MIN, DISCONNECT_WEIGHT_MAX)
            }
            _ => f64::from(weight),
        };
        let (absence, _) = allowed.choose_weighted(&mut self.rng, weight).ok()?;
        Some(*absence)
    }

    fn choose_node(&mut self, cx: &Context<'_>, candidates: &[NodeId]) -> Option<NodeId> {
        let before = std::mem::replace(&mut self.novelty, cx.cluster.hub().novelty());
        let stays =
            self.rng.random_bool(if self.novelty > before { SAME_NODE_AFTER_NOVELTY } else { SAME_NODE });
        match self.last_node {
            _ if !cx.role().fails_over
                && candidates.contains(&cx.leader)
                && self.rng.random_bool(FIXED_PRIMARY) =>
            {
                Some(cx.leader)
            }
            // Many steps end at the leader, and staying there would spend the walk on elections.
            Some(last) if stays && last != cx.leader && candidates.contains(&last) => Some(last),
            _ if candidates.contains(&cx.leader) && self.rng.random_bool(LEADER) => Some(cx.leader),
            _ => candidates.choose(&mut self.rng).copied(),
        }
    }
}

/// Changes the wait of a drawn step to suit the strike that it has had.
pub(super) fn wait_after_strike(step: &mut WalkStep, rng: &mut Pcg64Mcg) {
    let Some(Strike { trigger, fault }) = &step.strike else { return };
    let kind = trigger.pattern.kind;
    if !kind.is_turn() && !kind.is_unsynced() {
        return;
    }
    // Many writes would bring a snapshot, which repairs whatever the strike has left.
    step.writes = FEW_WRITES;
    if fault.kind == FaultKind::Partition {
        // Unless one end gives up on the connection, TCP delivers the rest in the end.
        step.wait_percent = rng.random_range(NOTICED_PERCENT);
    } else if !fault.is_reset() && rng.random_bool(RETURNS_AT_ONCE) {
        step.writes = 0;
    }
}

/// Returns whether a `lead` step can work. An old leader whose vote is needed would mostly win again.
fn can_hand_over(cx: &Context<'_>, walker: &Walker) -> bool {
    walker.absences.can_spare_node(cx) || cx.allows(FaultKind::Transfer)
}

/// Returns the kinds of fault for `degrade`, with their weights.
fn degradations(cx: &Context<'_>) -> Vec<(FaultKind, u32)> {
    let mut degradations = Vec::new();
    for kind in DEGRADING_KINDS {
        if cx.kinds().contains(kind) && (kind != FaultKind::Packets || cx.nodes.len() > 1) {
            let weight = match kind {
                FaultKind::Disk => DISK_WEIGHT,
                FaultKind::Clocks | FaultKind::Resources if !cx.injected.contains(&kind) => UNTRIED_WEIGHT,
                _ => 1,
            };
            degradations.push((kind, weight));
        }
    }
    degradations
}

fn fails_calls(fault: &Fault) -> bool {
    matches!(fault.parameters(), Some(DiskFault::Full | DiskFault::Errors { .. }))
}

fn is_crash(verb: &Verb) -> bool {
    matches!(verb, Verb::Leave(Absence::Kill | Absence::Power))
}

/// Returns the factor on the weight of a crash. Slow starts would otherwise take most of a walk's time.
fn crash_share(cx: &Context<'_>) -> f64 {
    let cheap = cx.failover().mul_f64(CHEAP_START_FAILOVERS).max(CHEAP_START);
    // Without failovers, the other absences change little.
    if !cx.failover.is_possible() || cx.cluster.supervisor().start_time() <= cheap {
        return 1.0;
    }
    cheap.div_duration_f64(cx.cluster.supervisor().start_time()).max(CRASH_SHARE_MIN)
}

fn one_of<T: Copy, const COUNT: usize>(choices: [T; COUNT], rng: &mut Pcg64Mcg) -> T {
    choices[rng.random_range(0..COUNT)]
}
