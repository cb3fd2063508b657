//! The `compose` episode: a sequence of "wait for an event, then inject a fault", drawn from all events and faults.
//!
//! It prefers pairs of event and fault that have not been tried. A sequence that led to a new log template or pair of
//! calls is kept, and later episodes mutate it, as DistFuzz and Mallory do with their schedules.

use std::sync::Arc;

use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use rand_pcg::Pcg64Mcg;

use super::super::context::faults::draw_loss;
use super::super::context::names::{COMPOSE, RESTART, STEADY};
use super::super::context::{Context, FaultId, Step};
use super::super::scripts;
use super::sequence::{KINDS, check_sequence};
use super::strikes::{Filter, Strikes, class_fraction, situation_of};
use crate::lab::Impairment;
use crate::lab::clocks::ClockFault;
use crate::observe::memory::Memory;
use crate::observe::{Hit, Kind, Pattern};
use crate::plan::{Fault, FaultKind, Reach, Role, Sequence, Source, Strike, TypedFault, Victims, Ways};

const STEPS_MAX: usize = 5;
/// The failover times for which a fault lasts while no event comes.
const DURATION: f64 = 2.0;
/// The share of the suitable classes at which a trap aims, so that the first event does not always win.
const SHARE: f64 = 0.3;

pub(crate) fn compose(cx: &mut Context<'_>) -> Step {
    let free = cx.rng.random_range(2..=3);
    let (mut strikes, memory) = (Strikes::new(cx, free), Arc::new(cx.cluster.hub.memory()));
    let (mut target, mut during) = (None, cx.given.during.clone());
    if strikes.is_free() && during.is_none() {
        match mutate(cx, &memory, &mut strikes.rng) {
            Some((Sequence { during: situation, steps, .. }, free)) => {
                strikes.prepend(steps, free);
                during = situation;
            }
            None => (target, during) = aim(cx, &memory, &mut strikes.rng).unzip(),
        }
    }
    let situation = during.unwrap_or_else(|| STEADY.to_owned());
    cx.cluster.hub.set_situation(&situation);
    cx.done.during = Some(situation.clone());
    let outcome = follow(cx, &mut strikes, &memory, &situation, target);
    strikes.finish(cx, outcome)
}

fn follow(
    cx: &mut Context<'_>,
    strikes: &mut Strikes,
    memory: &Arc<Memory>,
    situation: &str,
    target: Option<Pattern>,
) -> Step {
    let (nodes, script) = (cx.nodes.clone(), scripts::situation(situation, &cx.settings));
    let aimed = |_: &mut Pcg64Mcg| -> Filter {
        Box::new(move |seen| {
            target.as_ref().is_some_and(|it| (it.kind, &*it.text) == (seen.kind, seen.texts[1]))
        })
    };
    let mut fired = strikes.during(cx, &nodes, aimed, |cx| {
        match script {
            Some(script) => script(cx).and_then(|()| cx.heal())?,
            None if situation == RESTART => cx.restart(&nodes[..1])?,
            None => {}
        }
        cx.linger(1.0)
    })?;
    if fired.is_none() && strikes.is_free() {
        let any = |_: &mut Pcg64Mcg| -> Filter { Box::new(|seen| seen.kind == Kind::Ack) };
        fired = strikes.during(cx, &nodes, any, |cx| cx.linger(4.0 * DURATION))?;
    }
    while let Some(event) = fired {
        let hit = event.hit.clone();
        let (last, fault) =
            strikes.strike(cx, event, |cx, rng| choose_fault(cx, &hit.pattern, hit.is_starting, rng))?;
        cx.cluster.hub.set_situation(if is_crash(fault.kind.family) { RESTART } else { COMPOSE });
        // The next event comes either while the fault lasts, or during the recovery from it.
        let is_brief = fault.is_moment() || cx.rng.random_ratio(1, 4);
        let is_last = strikes.is_done();
        fired = strikes.during(
            cx,
            &nodes,
            |rng| unusual(memory, rng),
            |cx| wait_and_heal(cx, last, is_brief, is_last),
        )?;
    }
    Ok(())
}

/// Lets the faults work, with clients that press every node, and then heals the cluster.
fn wait_and_heal(cx: &mut Context<'_>, last: FaultId, is_brief: bool, is_last: bool) -> Step {
    if is_brief {
        cx.undo(last)?;
    }
    let mut polls = 0;
    cx.wait_at_most(DURATION, || {
        polls += 1;
        // Probes show elections to the traps and to the invariant monitor.
        if polls % 5 == 0 {
            cx.nodes.iter().for_each(|&node| _ = cx.view(node));
        }
        false
    })?;
    cx.nodes.iter().for_each(|&node| cx.clients.burst(node));
    cx.heal()?;
    if is_last { Ok(()) } else { cx.serve(10).and_then(|()| cx.linger(0.5)) }
}

/// Accepts some of the events that a cluster without faults does not have all the time.
fn unusual(memory: &Arc<Memory>, rng: &mut Pcg64Mcg) -> Filter {
    let (memory, salt): (_, u64) = (Arc::clone(memory), rng.random());
    Box::new(move |seen| {
        let class = memory.class(seen.class);
        let is_usual = class.is_some_and(|class| class.seen.contains_key(STEADY));
        let tries = class.map_or(0, |class| class.times_struck(""));
        // A usual call, such as the sync of a vote, means something else after a fault.
        let share = if is_usual { SHARE / 6.0 } else { SHARE / (1.0 + (tries as f64).ln_1p()) };
        class_fraction(salt, seen) < share
    })
}

/// Chooses one of the least struck events that are no calls, and a phase in which it was seen.
fn aim(cx: &Context<'_>, memory: &Memory, rng: &mut Pcg64Mcg) -> Option<(Pattern, String)> {
    let mut classes = Vec::from_iter(memory.events.iter().chain(&memory.templates));
    classes.shuffle(rng);
    classes.sort_by_key(|(_, class)| class.times_struck(""));
    classes.into_iter().find_map(|(name, class)| {
        let pattern = Pattern::of_class(name).pop().filter(|it| !matches!(it.kind, Kind::Call(..)))?;
        Some((pattern, situation_of(cx, class, rng)?.to_owned()))
    })
}

/// Half of the time, returns a variation of a kept sequence, and the number of free steps to add to it.
fn mutate(cx: &mut Context<'_>, memory: &Memory, rng: &mut Pcg64Mcg) -> Option<(Sequence, usize)> {
    let text = memory.sequences.keys().choose(rng).filter(|_| rng.random())?;
    let mut sequence = Sequence::of(text);
    // Another run may have had other faults, or another size.
    check_sequence(COMPOSE, &sequence, &cx.settings, cx.kinds()).ok()?;
    // Whether damage or a clock fault is fair depends on the run and on the other steps.
    let is_bound = |fault: &TypedFault| {
        matches!(fault.kind.family, FaultKind::Damage | FaultKind::Clocks)
            || !fault.mentioned_nodes().is_empty()
    };
    if sequence.steps.is_empty() || sequence.steps.iter().any(|step| is_bound(&step.fault)) {
        return None;
    }
    let at = rng.random_range(0..sequence.steps.len());
    if rng.random() {
        sequence.steps.truncate((at + 1).min(STEPS_MAX - 1));
        return Some((sequence, 1));
    }
    let Strike { trigger, fault } = &mut sequence.steps[at];
    *fault = choose_fault(cx, &trigger.pattern, trigger.source == Source::Starting, rng);
    Some((sequence, 0))
}

/// Chooses among the kinds that have followed this event least.
fn choose_fault(cx: &mut Context<'_>, event: &Pattern, is_starting: bool, rng: &mut Pcg64Mcg) -> TypedFault {
    use FaultKind::{Clocks, Damage, Kill, Packets, Partition, Pause, Power};
    // Crashes and network faults change the course of a protocol most often.
    let mut kinds = [KINDS, &[Kill, Pause, Partition, Packets, Packets, Power]].concat();
    // A second damaged node could exceed what replication can hide.
    let can_damage = cx.capabilities.detects_corruption
        && cx.cluster.lost().is_empty()
        && cx.done.steps.iter().all(|step| step.fault.kind.family != Damage);
    kinds.retain(|&kind| {
        cx.allows(kind)
            && kind.unsupported(cx.settings.nodes, 1).is_none_or(|_| is_crash(kind))
            && (kind != Damage || can_damage)
    });
    kinds.shuffle(rng);
    let (memory, moment) = (cx.cluster.hub.memory(), Hit::moment(event.kind, is_starting));
    let tries =
        |kind| memory.class(&event.class()).map(|class| class.times_struck(&format!("{moment} {kind}")));
    // The other faults are verified inside a node that has started.
    let is_unsuitable = |kind| is_starting && !matches!(kind, Kill | Power | Pause | Partition | Packets);
    let kind = kinds.into_iter().min_by_key(|&kind| (is_unsuitable(kind), tries(kind))).unwrap_or(Kill);

    let mut roles = vec![None, None, None, Some(Role::Leader), Some(Role::Follower)];
    roles.extend(is_crash(kind).then_some([Some(Role::Majority), Some(Role::All)]).into_iter().flatten());
    let role = roles.choose(rng).expect("there are roles").filter(|_| kind != Damage);
    let victims = role.map_or(Victims::IT, |role| Victims::Role { role, otherwise: Vec::new() });
    let mut fault = match kind {
        Power => Fault::Power { victims: Victims::IT, loss: draw_loss(rng) },
        Partition => {
            Fault::Cut { victims: Victims::IT, ways: *Ways::ALL.choose(rng).expect("there are ways") }
        }
        Packets if rng.random_bool(0.8) => Fault::packets(
            *[Reach::Around, Reach::From, Reach::To].choose(rng).expect("there are reaches"),
            Victims::IT,
            Impairment { hold: true, ..Impairment::default() },
            0,
        ),
        Clocks if cx.cluster.system().assumes_bounded_drift() => {
            Fault::clocks(Victims::IT, ClockFault::Jump { ms: -3_600_000 })
        }
        kind => cx.sample_with(kind, rng),
    };
    if let Fault::Packets { reach: reach @ Reach::Along, .. } = &mut fault {
        *reach = Reach::Around;
    }
    fault.with_victims(victims).into()
}

fn is_crash(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::Kill | FaultKind::Power)
}
