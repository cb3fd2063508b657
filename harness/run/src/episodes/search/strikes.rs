//! The part that crash points, walks and written chains share: wait for an event, inject a fault at it, and record both.
//!
//! An episode that has explicit steps follows them. Otherwise it arms a trap for a whole set of events and strikes
//! whichever comes first, so that it rarely waits in vain.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::observe::memory::Class;
use ordeal_cluster::observe::{Hit, Hub, Kind, Seen, Trap};
use ordeal_lab::disk::call::{CallKind, Side};
use ordeal_plan::{EventTrigger, Fault, FaultKind, Strike, Victims};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::super::context::names::{BARE_QUORUM, CATCH_UP, RESTART, STEADY, TAKEOVER};
use super::super::context::waits::TRAP_INTERVAL;
use super::super::context::{Context, FaultId, Halt, Property, Step};
use crate::nemesis::trigger::{filter_of, note_strike};

/// The failover times for which a call is held before the fault, so that other nodes can run into the same call, and
/// so that whatever does not wait for a sync gets ahead of it.
const HOLD_FAILOVERS: f64 = 0.2;
const HOLD_MAX: Duration = Duration::from_millis(300);

pub type Filter = Box<dyn FnMut(&Seen<'_>) -> bool + Send>;

/// The steps of one episode.
pub(crate) struct Strikes {
    /// The explicit steps that are left.
    given: VecDeque<Strike>,
    /// The steps that the episode may choose after those.
    free: usize,
    has_struck: bool,
    /// For those choices only, so that a replay draws the same numbers for everything else.
    pub rng: Pcg64Mcg,
}

/// A trap that has fired. A call or a turn stays held until this is struck or dropped.
pub(crate) struct FiredTrap {
    trap: Trap,
    pub hit: Hit,
}

impl Strikes {
    /// Takes the episode's explicit steps, or else allows `free` steps.
    pub fn new(cx: &mut Context<'_>, free: usize) -> Strikes {
        let given = VecDeque::from(cx.given.steps.clone());
        let free = if given.is_empty() { free } else { 0 };
        Strikes { given, free, has_struck: false, rng: Pcg64Mcg::seed_from_u64(cx.rng.random()) }
    }

    /// Has at most one step: the given one, or else a free one if that is allowed.
    pub fn single(cx: &mut Context<'_>, given: Option<Strike>, is_free: bool) -> Strikes {
        let free = usize::from(is_free && given.is_none());
        Strikes { given: given.into_iter().collect(), free, ..Strikes::new(cx, 0) }
    }

    /// Returns the trigger of the next explicit step.
    pub fn next_given(&self) -> Option<&EventTrigger> {
        Some(&self.given.front()?.trigger)
    }

    pub fn is_free(&self) -> bool {
        self.given.is_empty() && self.free > 0
    }

    pub fn is_done(&self) -> bool {
        self.given.is_empty() && self.free == 0
    }

    /// Runs `body` until it ends or the next step's event happens on one of `nodes`. `choose` selects the events of a
    /// free step.
    pub(crate) fn during(
        &mut self,
        cx: &mut Context<'_>,
        nodes: &[NodeId],
        choose: impl FnOnce(&mut Pcg64Mcg) -> Filter,
        body: impl FnOnce(&mut Context<'_>) -> Step,
    ) -> Step<Option<FiredTrap>> {
        let mut filter: Filter = match self.given.front() {
            Some(Strike { trigger, .. }) => Box::new(filter_of(cx.cluster, trigger)),
            None if self.free > 0 => {
                let mut chosen = choose(&mut self.rng);
                let avoided = cx.run.spec.guidance.avoided_events.clone();
                Box::new(move |seen| avoided.iter().all(|class| class != seen.class) && chosen(seen))
            }
            None => return body(cx).map(|()| None),
        };
        let (nodes, missing) = (nodes.to_vec(), cx.findings.borrow().missing.clone());
        cx.trap = Some(cx.cluster.hub().arm(move |seen| nodes.contains(&seen.node) && filter(seen)));
        let outcome = body(cx);
        let trap = cx.trap.take().expect("only this function takes the trap");
        while trap.is_about_to_fire() && !cx.run.session.stop.wait(TRAP_INTERVAL) {}
        match (outcome, trap.hits().into_iter().next()) {
            (Ok(()) | Err(Halt::NotReached), Some(hit)) if !cx.run.session.stop.is_set() => {
                // The trap ended `body`, which then missed nothing.
                cx.findings.borrow_mut().missing = missing;
                Ok(Some(FiredTrap { trap, hit }))
            }
            (outcome, _) => outcome.map(|()| None),
        }
    }

    /// Injects the next step's fault. `choose` selects that of a free step.
    pub(crate) fn strike(
        &mut self,
        cx: &mut Context<'_>,
        FiredTrap { trap, hit }: FiredTrap,
        choose: impl FnOnce(&mut Context<'_>, &mut Pcg64Mcg) -> Fault,
    ) -> Step<(FaultId, Fault)> {
        let Strike { trigger, fault } = self.given.pop_front().unwrap_or_else(|| {
            self.free -= 1;
            Strike { trigger: EventTrigger::of_hit(&hit), fault: choose(cx, &mut self.rng) }
        });
        let victims = fault.victims.clone().filter(|victims| *victims != Victims::IT);
        let count = victims.map_or(1, |victims| victims.count(cx.nodes.len()));
        if count > 1 && trigger.is_of_disks() {
            trap.gather(hit.pattern.clone());
        }
        let should_hold = hit.pattern.kind == Kind::Call(Side::Before, CallKind::Sync) && !hit.is_starting;
        let until = Instant::now() + hold_time(cx);
        while trigger.is_of_disks() && (should_hold || trap.hits().len() < count) && Instant::now() < until {
            cx.run.session.stop.wait(TRAP_INTERVAL);
        }
        // The receiver works through the part that it has got.
        if hit.pattern.kind.is_turn() {
            cx.run.session.stop.wait(hold_time(cx));
        }
        let is_late = trigger.is_of_disks() && cx.cluster.hub().held(hit.node).is_none();
        let during = match hit.peer {
            Some(peer) => format!(" with {peer}"),
            None if hit.is_starting => " during its start".to_owned(),
            None => String::new(),
        };
        cx.note(format!("{} on {}{during} at {:.3} s", hit.pattern, hit.node, hit.at_ns as f64 / 1e9));
        cx.done.steps.push(Strike { trigger, fault: fault.clone() });
        let injected = cx.try_inject(&fault.aimed_at(&trap.hits()));
        let is_written = !cx.given.steps.is_empty();
        if is_written && !matches!(injected, Ok(id) if cx.is_active(id)) {
            cx.run.coverage.locked().skipped_faults.push(format!("{fault} (in episode {})", cx.name));
        }
        let id = injected?;
        if cx.is_active(id) && !is_late {
            note_strike(cx.cluster, &hit, &fault);
            self.has_struck = true;
        }
        Ok((id, fault))
    }

    /// Counts a fault that had no event.
    pub fn note_struck(&mut self) {
        self.has_struck = true;
    }

    /// Ends the episode, which has reached its goal once a fault has hit an event. An explicit step that is left
    /// over is reported.
    pub fn finish(self, cx: &mut Context<'_>, outcome: Step) -> Step {
        if let Err(Halt::Failed(_)) = outcome {
            return outcome;
        }
        if !cx.given.steps.is_empty()
            && let Some(Strike { trigger, .. }) = self.given.front()
        {
            let trigger = trigger.to_string().trim_end_matches(':').to_owned();
            let halt = cx.not_reached(format!("`{trigger}` never fired"));
            cx.run.coverage.locked().unfired_triggers.push(trigger);
            return Err(halt);
        }
        if !self.has_struck {
            return Err(cx.not_reached("no fault hit an event"));
        }
        let missing = cx.findings.borrow_mut().missing.take();
        missing.into_iter().for_each(|description| cx.note(format!("but {description}")));
        Ok(())
    }
}

/// Returns the longest time for which a call is held before its fault.
pub(crate) fn hold_time(cx: &Context<'_>) -> Duration {
    cx.failover().mul_f64(HOLD_FAILOVERS).min(HOLD_MAX)
}

/// Chooses a phase in which a class has been seen, and that this run can bring about.
pub(crate) fn situation_of<'a>(cx: &Context<'_>, class: &'a Class, rng: &mut Pcg64Mcg) -> Option<&'a str> {
    let can_restart = cx.allows(FaultKind::Kill) || cx.allows(FaultKind::Power);
    let is_usable = |name: &str| match name {
        Hub::BOOT | Hub::START_UP => false,
        RESTART => can_restart,
        CATCH_UP | BARE_QUORUM => cx.has(Property::StrikesCalls),
        TAKEOVER => cx.has(Property::StrikesCalls) && cx.can_replace_leader(),
        STEADY => true,
        name => cx.phase(name).is_some(),
    };
    let usable = class.seen.iter().filter(|(name, _)| is_usable(name));
    // An event that needs no fault is also seen during all the others.
    let weight = |name: &str| if name == STEADY { 8.0 } else { 1.0 };
    let keyed = usable.map(|(name, _)| (rng.random::<f64>().powf(1.0 / weight(name)), name));
    keyed.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, name)| name.as_str())
}

/// Returns a number in `0.0..1.0` that depends only on its arguments, so that a filter treats a class the same way
/// each time, and frequent classes get no more chances than rare ones.
pub(crate) fn class_fraction(salt: u64, seen: &Seen<'_>) -> f64 {
    fraction(salt, &format!("{} {}", seen.kind.preposition(), seen.class))
}

/// Like [`class_fraction`], for any text.
pub(crate) fn fraction(salt: u64, text: &str) -> f64 {
    let hash = crc32fast::hash(text.as_bytes());
    Pcg64Mcg::seed_from_u64(salt ^ u64::from(hash)).random()
}
