//! Stretches the catch-ups of a walk.
//!
//! On one machine, a node catches up within a few milliseconds, so hardly any write or timer falls into that time. A walk
//! therefore often delays the links of the node's source first. That is a `degrade` step, which `shrink` can drop.

use std::ops::Range;

use ordeal_lab::Impairment;
use ordeal_plan::faults::packets::Packets;
use ordeal_plan::{Fault, FaultKind, Reach, Verb, Victims, WalkStep};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::super::context::{Context, HOP};
use super::aim::awaits_bulk;
use super::walker::{Choice, Walker};

/// The delay is between a quarter of a [`HOP`] and two.
const DOUBLINGS: Range<f64> = -2.0..1.0;

/// Returns the step that comes before `choice`, if that begins a catch-up in a cluster that has no other fault.
pub(super) fn step_before(
    cx: &Context<'_>,
    walker: &Walker,
    Choice { step, aim }: &Choice,
    rng: &mut Pcg64Mcg,
) -> Option<WalkStep> {
    let away = walker.absences.away();
    let is_catch_up = match step.verb {
        // A join ends any degradation.
        Verb::Return => away == [step.node] && walker.absences.removed().is_none(),
        Verb::Restart => away.is_empty(),
        _ => false,
    };
    if !is_catch_up || !cx.allows(FaultKind::Packets) || !cx.link_delay.is_zero() {
        return None;
    }
    // Over a slow link, a bulk turn would seem to end whenever its sender waits for an acknowledgement.
    if awaits_bulk(*aim, None) {
        return None;
    }
    let mut peers = walker.absences.present(cx);
    peers.retain(|node| *node != step.node);
    let source = peers.into_iter().min_by_key(|node| *node != cx.leader)?;
    let delay =
        Fault::packets(Reach::Around, Victims::IT, cx.delay_of(HOP * rng.random_range(DOUBLINGS).exp2()), 0);
    Some(WalkStep { degradation: Some(delay), ..WalkStep::new(Verb::Degrade, source) })
}

/// Returns whether a step only delays links, and is followed by the next at once. The cluster must then work as usual.
pub(super) fn is_slowing(step: &WalkStep) -> bool {
    let Some(&Packets { impairment, .. }) = step.degradation.as_ref().and_then(Fault::parameters) else {
        return false;
    };
    let is_delay = impairment == Impairment { delay_us: impairment.delay_us, ..Impairment::default() };
    is_delay && step.wait_percent == 0 && step.writes == 0 && step.strike.is_none()
}
