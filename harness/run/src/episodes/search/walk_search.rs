//! Takes the steps of a walk that no schedule gives. The [`Chooser`] decides on each move from the state of the cluster.
//! This module shows it that state, and turns its moves into the steps that a schedule stores.

use std::ops::RangeInclusive;
use std::time::Instant;

use ordeal_base::units::millis;
use ordeal_client::wire::NodeId;
use ordeal_lab::disk::DiskFault;
use ordeal_plan::faults::packets::Packets;
use ordeal_plan::{
    Absence, Entry, Fault, FaultKind, HOLD_MS_MAX, Reach, STEPS_MAX, Variation, Verb, Victims, WalkStep,
};
use ordeal_search::{Chooser, ClusterState, Degradation, FEW_WRITES, Kind, Move, Offer, Outcome, Timing};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::super::context::conditions::whole;
use super::super::context::roles::settings_of;
use super::super::context::{Context, Step};
use super::super::scripts::removal::Removal;
use super::aim::{Aim, Occasion, Severity, can_strike_calls};
use super::walk_openings::Opening;
use super::walker::{Choice, Lag, Walker};
use super::{walk_lag, walk_slowing};

/// The steps of a walk, without the ends of their faults. The check of the whole cluster comes only after all of them.
const STEPS: u32 = 16;
/// The followers that a walk uses for the script before it. The scripts treat any cluster as one of three nodes.
const FIRST_USES_MAX: usize = 2;
/// The failover times that a move may need.
const MOVE_FAILOVERS: f64 = 2.0;
/// A walk ends after this many moves in a row in which a majority took no write. The recovery check then says why.
const STALLED_MOVES_MAX: u32 = 3;
/// The probability that a call hangs before its fault.
const HOLD: f64 = 0.25;
/// The first sync of a failing disk that fails, and the time of each on a slow one.
const FAILING_SYNCS: RangeInclusive<u64> = 1..=8;
const SLOW_SYNC_MS: RangeInclusive<u64> = 20..=300;

pub(super) struct Search<'w> {
    walker: &'w mut Walker,
    /// Whether walks are at least a fifth of the plan. Among many other episodes, one gets no more time than they do.
    is_main_episode: bool,
    lost_before: usize,
    rng: Pcg64Mcg,
}

impl<'w> Search<'w> {
    pub(super) fn new(cx: &Context<'_>, walker: &'w mut Walker) -> Search<'w> {
        let entries = &cx.run.spec.entries;
        let walks =
            entries.iter().filter_map(Entry::episode).filter(|episode| episode.name == cx.name).count();
        Search {
            walker,
            is_main_episode: 5 * walks >= entries.len(),
            lost_before: cx.cluster.supervisor().lost().len(),
            // A replay has no search, and must draw the same numbers for everything else.
            rng: Pcg64Mcg::seed_from_u64(cx.rng.clone().random()),
        }
    }

    /// With an opening, the walk has only its steps, and the uses of the nodes that they strike.
    pub(super) fn run(mut self, cx: &mut Context<'_>, opening: Option<Opening>) -> Step {
        let is_free = opening.is_none();
        let steps = if is_free { STEPS } else { 0 };
        let portion = cx.run.spec.guidance.portion;
        let mut chooser = Chooser::new(offers(cx), steps, portion, &mut cx.search.ledger, self.rng.random());

        // 1. All waits depend on the failover time, so a walk that lacks it begins by losing the leader.
        let mut choices = opening.unwrap_or_default().0;
        if is_free && cx.failover.needs_measurement() {
            let step = WalkStep::new(Verb::Leave(Walker::silent_absence(cx)), cx.leader);
            choices.push(Choice::unarmed(WalkStep { writes: 1, ..step }));
        }
        for choice in choices {
            if !self.can_go_on(cx) {
                return Ok(());
            }
            self.perform(cx, choice)?;
            if let Some(node) = self.walker.last.struck {
                chooser.note_unused(node);
            }
        }

        // 2. Use the nodes that a script has hit, unless the run has too few steps to spare any.
        if is_free && cx.search.has_unused_nodes && self.is_main_episode {
            for node in cx.others(&[cx.leader]).into_iter().take(FIRST_USES_MAX) {
                chooser.note_unused(node);
            }
        }

        // 3. Follow the chooser. The trials for the lag come late, because a snapshot repairs what other steps have left.
        self.follow(cx, &mut chooser)?;
        if is_free && let Some(node) = self.seek_lag(cx)? {
            chooser.note_unused(node);
            self.follow(cx, &mut chooser)?;
        }
        Ok(())
    }

    fn follow(&mut self, cx: &mut Context<'_>, chooser: &mut Chooser) -> Step {
        while self.can_go_on(cx) {
            let state = self.state(cx);
            let Some(next) = chooser.next(&state, &mut cx.search.ledger) else { break };
            let since = Instant::now();
            let result = self.make_move(cx, &next);
            chooser.review(&self.outcome(cx, &next, since), &mut cx.search.ledger);
            result?;
        }
        Ok(())
    }

    /// Makes trials while the lag is unknown. Returns the node of the last.
    fn seek_lag(&mut self, cx: &mut Context<'_>) -> Step<Option<NodeId>> {
        let mut tried = None;
        while let Some(writes) = walk_lag::next_trial(cx)
            && self.can_go_on(cx)
        {
            if let Some(node) = self.walker.absences.returnable(cx).pop().or(self.walker.degraded()) {
                let step = WalkStep { writes: FEW_WRITES, ..WalkStep::new(Verb::Return, node) };
                self.perform(cx, Choice::unarmed(step))?;
                continue;
            }
            let Some(&node) = cx.others(&[cx.leader]).first() else { break };
            tried = Some(node);
            if !self.walker.absences.can_spare_node(cx) || !walk_lag::try_lag(cx, self.walker, node, writes)?
            {
                break;
            }
        }
        Ok(tried)
    }

    fn can_go_on(&self, cx: &mut Context<'_>) -> bool {
        if self.is_main_episode && cx.share().is_none() {
            cx.renew();
        }
        self.walker.stalled_steps < STALLED_MOVES_MAX
            && cx.cluster.supervisor().lost().len() <= self.lost_before
            && cx.done.walk.len() + cx.nodes.len() + 1 < STEPS_MAX
            && (!self.walker.has_injected || cx.has_time_for(MOVE_FAILOVERS))
    }

    fn state(&self, cx: &Context<'_>) -> ClusterState {
        let absences = &self.walker.absences;
        let mut unavailable = Vec::new();
        for (absence, is_possible) in [
            (Absence::Stop, cx.can_stop()),
            (Absence::Disconnect, absences.can_disconnect(cx)),
            // The others must be able to repair a node with damaged files.
            (Absence::Remove, Removal::is_possible(cx) && cx.cluster.files().corrupted().is_none()),
        ] {
            if !is_possible {
                unavailable.push(Kind::Leave(absence));
            }
        }
        ClusterState {
            members: usable(cx, &cx.nodes),
            leader: cx.leader,
            away: absences.away(),
            returnable: absences.returnable(cx),
            removed: absences.removed(),
            degraded: self.walker.degraded(),
            replaced: self.walker.replaced,
            can_serve: absences.can_serve(cx),
            can_spare_node: absences.can_spare_node(cx),
            is_stalled: self.walker.stalled_steps > 0,
            // An old leader whose vote is needed would mostly win again.
            can_hand_over: absences.can_spare_node(cx) || cx.allows(FaultKind::Transfer),
            can_fill_log: walk_lag::possible_fill(cx).is_some(),
            unavailable,
        }
    }

    fn make_move(&mut self, cx: &mut Context<'_>, next: &Move) -> Step {
        let (mut step, timing) = match next {
            Move::Return { node, timing } => (WalkStep::new(Verb::Return, *node), timing),
            Move::Step { kind, node, others, timing } => {
                let mut nodes = others.clone();
                if *kind != Kind::Needed {
                    nodes.push(*node);
                }
                let last = nodes.pop().unwrap_or(*node);
                for other in nodes {
                    let step = self.step_of(cx, kind, other);
                    self.perform(cx, Choice::unarmed(step))?;
                }
                (self.step_of(cx, kind, last), timing)
            }
        };
        step.wait_percent = timing.wait_percent;
        step.writes = timing.writes;
        if timing.fills_log {
            step.fill = walk_lag::possible_fill(cx);
        }
        let choice = self.arm(cx, step, *timing);
        if timing.is_stretched
            && self.walker.degraded().is_none()
            && let Some(slowing) = walk_slowing::step_before(cx, self.walker, &choice, &mut self.rng)
        {
            self.perform(cx, Choice::unarmed(slowing))?;
        }
        self.perform(cx, choice)
    }

    fn step_of(&mut self, cx: &Context<'_>, kind: &Kind, node: NodeId) -> WalkStep {
        let verb = match kind {
            Kind::Leave(absence) => Verb::Leave(*absence),
            Kind::Degrade(degradation) => {
                return WalkStep {
                    degradation: Some(self.fault(cx, *degradation)),
                    ..WalkStep::new(Verb::Degrade, node)
                };
            }
            Kind::Action(name) => Verb::Action(name.clone()),
            Kind::CrashPoint => Verb::Watch,
            Kind::Restart => Verb::Restart,
            Kind::Lead => Verb::Lead,
            Kind::Serve => Verb::Serve,
            // A node that is cut off would campaign, and depose the leader on its return.
            Kind::Needed if cx.allows(FaultKind::Pause) => Verb::Leave(Absence::Pause),
            Kind::Needed => Verb::Leave(Walker::silent_absence(cx)),
        };
        WalkStep::new(verb, node)
    }

    fn fault(&mut self, cx: &Context<'_>, degradation: Degradation) -> Fault {
        let disk_fault = match degradation {
            Degradation::FullDisk => DiskFault::Full,
            Degradation::FailingDisk => DiskFault::Errors { from: self.rng.random_range(FAILING_SYNCS) },
            Degradation::SlowDisk => DiskFault::Slow { ms: self.rng.random_range(SLOW_SYNC_MS) },
            Degradation::Packets | Degradation::Clocks | Degradation::Limit => {
                let fault = cx.sample_with(degradation.family(), &mut self.rng);
                return match fault.parameters() {
                    // A single link would need a second node.
                    Some(&Packets { reach: Reach::Along, impairment, seed, .. }) => {
                        Fault::packets(Reach::Around, Victims::IT, impairment, seed)
                    }
                    _ => fault.with_victims(Victims::IT),
                };
            }
        };
        Fault::disk(Victims::IT, disk_fault)
    }

    /// Draws the events at which a step is struck, if its timing asks for that.
    fn arm(&mut self, cx: &Context<'_>, mut step: WalkStep, timing: Timing) -> Choice {
        if !timing.is_armed {
            return Choice::unarmed(step);
        }
        let is_join = self.walker.absences.removed() == Some(step.node);
        let occasion = match (&step.verb, self.walker.lag(cx, step.node)) {
            (Verb::Return, _) if is_join => Occasion::Join,
            (Verb::Return, Lag::Snapshot) => Occasion::Snapshot,
            (Verb::Return, Lag::Conflict) => Occasion::Conflict,
            (Verb::Watch, _) => Occasion::Steady,
            (Verb::Action(_), _) => Occasion::Action,
            (Verb::Lead, _) => Occasion::Election,
            _ => Occasion::CatchUp,
        };
        // A node need not survive a crash before its first start is complete.
        let is_first_start = is_join && !cx.capabilities.admits_spares;
        let is_outsider = !cx.nodes.contains(&step.node);
        let severity = if is_first_start || is_outsider { Severity::Links } else { Severity::Any };
        let aim = Aim::draw(cx, occasion, severity, &mut self.rng);
        if aim.is_some_and(Aim::is_at_calls) && self.rng.random_bool(HOLD) {
            step.hold_ms = whole((HOLD_MS_MAX as f64).powf(self.rng.random_range(0.5..1.0))).into();
        }
        Choice { step, aim }
    }

    fn perform(&mut self, cx: &mut Context<'_>, mut choice: Choice) -> Step {
        choice.step.is_leader = choice.step.node == cx.leader && choice.step.verb != Verb::Return;
        cx.steps_ns.push(cx.run.session.now_ns());
        self.walker.perform(cx, &choice)?;
        self.walker.find_leader(cx);
        Ok(())
    }

    fn outcome(&self, cx: &Context<'_>, made: &Move, since: Instant) -> Outcome {
        let last = self.walker.last;
        let has_effect = match made {
            _ if last.struck.is_some() => true,
            Move::Return { node, .. } => !self.walker.absences.away().contains(node),
            Move::Step { kind: Kind::CrashPoint, .. } => false,
            Move::Step { kind: Kind::Lead, node, .. } => cx.leader == *node,
            Move::Step { kind: Kind::Serve | Kind::Needed, .. } => last.has_effect && last.has_written,
            Move::Step { .. } => last.has_effect,
        };
        let relied_on = match (last.has_written, self.walker.absences.can_spare_node(cx)) {
            (false, _) => Vec::new(),
            (true, true) => vec![cx.leader],
            (true, false) => self.walker.absences.present(cx),
        };
        Outcome { has_effect, time_ms: millis(since.elapsed()).max(1), struck: last.struck, relied_on }
    }
}

/// Returns the steps that the role under attack can take, and the absences of the other roles.
fn offers(cx: &Context<'_>) -> Vec<Offer> {
    let spec = cx.run.spec;
    let mut offers = Vec::new();
    for (index, role) in cx.cluster.roles().iter().enumerate() {
        let is_attacked = index == cx.role_index;
        let mut kinds = Kind::of_faults(&settings_of(role, spec.settings(), spec.kinds).faults);
        if is_attacked {
            kinds.retain(|kind| can_take(cx, kind));
            kinds.extend(further_kinds(cx));
        } else {
            kinds.retain(|kind| matches!(kind, Kind::Leave(absence) if ![Absence::Stop, Absence::Remove].contains(absence)));
        }
        let nodes = usable(cx, if is_attacked { &cx.nodes } else { &role.nodes });
        for kind in kinds {
            // The runs of a night cover the families between them.
            let is_urgent = !spec.options.varies(Variation::Episodes)
                && kind.family().is_some_and(|family| !cx.injected.contains(&family));
            offers.push(Offer { role: role.name.clone(), kind, nodes: nodes.clone(), is_urgent });
        }
    }
    offers
}

/// Returns whether a kind of step that the faults allow can mean anything to the role under attack.
fn can_take(cx: &Context<'_>, kind: &Kind) -> bool {
    match kind {
        Kind::Leave(Absence::Cut | Absence::Mute | Absence::Deaf) => cx.cluster.nodes().len() > 1,
        Kind::Degrade(Degradation::Packets) => cx.nodes.len() > 1,
        _ => true,
    }
}

/// Returns the kinds of step that depend on the system, and not only on the faults.
fn further_kinds(cx: &Context<'_>) -> Vec<Kind> {
    let mut kinds = Vec::from_iter(cx.allowed_actions().into_iter().map(Kind::Action));
    kinds.push(Kind::Serve);
    if can_strike_calls(cx) {
        kinds.push(Kind::CrashPoint);
    }
    if cx.failover.is_possible() {
        kinds.push(Kind::Lead);
    }
    if cx.nodes.len() >= 3 {
        kinds.push(Kind::Needed);
    }
    kinds
}

fn usable(cx: &Context<'_>, nodes: &[NodeId]) -> Vec<NodeId> {
    let lost = cx.cluster.supervisor().lost();
    nodes.iter().copied().filter(|node| !lost.contains(node)).collect()
}
