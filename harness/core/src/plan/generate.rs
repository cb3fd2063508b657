//! The uniform strategy: each fault kind has a track of equal time slots, with one fault per slot.
//!
//! ```text
//!  kill       |  ███      |     ████  |   ██      |
//!  pause      | ██        |  ███      |      ███  |
//!  partition  |     ████  | ██        |  ████     |
//! ```
//!
//! Faults of one kind never overlap; different kinds do. The order of random draws is fixed, because a seed
//! must give the same plan in every release.

use rand::seq::SliceRandom;

use super::faults::kill_mover;
use super::kind::Generator;
use super::slot::{GAP_MS, Slot, shuffled_nodes, times, victim_choices};
use super::{FaultKind, PLAN_VERSION, Plan, PlannedFault, Settings, Victims};
use crate::lab::Shape;
use crate::rng::{Stream, generator};

/// The length of a slot. The default 30 s run gets six faults of each kind, one more than the required five.
const SLOT_MS: u64 = 5_000;

/// Partition shapes, and whether the leader takes the first position (alone, or on the smaller side).
const SHAPES: [(Shape, bool); 9] = [
    (Shape::Isolate, true),
    (Shape::Isolate, false),
    (Shape::Halves, true),
    (Shape::Halves, false),
    (Shape::Minority, false),
    (Shape::Mute, true),
    (Shape::Deaf, true),
    (Shape::Bridge, false),
    (Shape::Ring, false),
];

/// Generates a plan. The same settings always give the same plan, on any machine.
#[must_use]
pub fn draw(settings: &Settings) -> Plan {
    let mut rng = generator(settings.seed, Stream::Faults);
    let nodes = settings.node_ids();
    let count = usize::try_from((settings.time_ms / SLOT_MS).max(1)).expect("a day has few slots");
    let mut faults = Vec::new();
    for track in tracks(settings, count) {
        let mut victims = victim_choices(count);
        let mut shapes = SHAPES.to_vec();
        shapes.retain(|(shape, _)| shape.fits(nodes.len()));
        let mut movers = kill_mover::targets();
        victims.shuffle(&mut rng);
        shapes.shuffle(&mut rng);
        if track.contains(&FaultKind::KillMover) {
            movers.shuffle(&mut rng);
        }
        let times = times(settings.time_ms, track.len(), &mut rng);
        for (at, (kind, (at_ms, for_ms))) in track.into_iter().zip(times).enumerate() {
            let order = shuffled_nodes(settings, &mut rng);
            let Some(Generator::Shared(generate)) = kind.base().generator else {
                unreachable!("{kind} has no track")
            };
            let fault = generate(Slot {
                settings,
                index: at,
                choice: victims[at % count],
                order,
                shapes: &shapes,
                movers: &movers,
                rng: &mut rng,
            });
            faults.push(PlannedFault { at_ms, for_ms, anchor: None, fault });
        }
    }
    for kind in &settings.faults {
        if let Some(Generator::Own(generate)) = kind.base().generator {
            faults.extend(generate(settings, count));
        }
    }
    faults.sort_by_cached_key(|planned| (planned.at_ms, planned.fault.kind()));
    spare(&mut faults, nodes.len());
    Plan { version: PLAN_VERSION, scenario: None, settings: settings.clone(), faults }
}

/// Returns the fault kinds of each track. With fewer than three nodes, kills and pauses share a track,
/// because together they could stop every node.
fn tracks(settings: &Settings, count: usize) -> Vec<Vec<FaultKind>> {
    let with_track = settings.faults.iter().filter(|kind| kind.has_track());
    let (process, others): (Vec<FaultKind>, Vec<FaultKind>) =
        with_track.partition(|&&kind| matches!(kind, FaultKind::Kill | FaultKind::Pause));
    let mut tracks: Vec<Vec<FaultKind>> = if settings.nodes < 3 && process.len() > 1 {
        vec![process.repeat(count)]
    } else {
        process.into_iter().map(|kind| vec![kind; count]).collect()
    };
    tracks.extend(others.into_iter().map(|kind| vec![kind; count]));
    tracks
}

/// Reduces a fault with several victims to one if, with overlapping faults, it would stop every node.
pub(super) fn spare(faults: &mut [PlannedFault], nodes: usize) {
    for at in 0..faults.len() {
        let overlapping =
            faults.iter().enumerate().filter(|&(index, other)| index != at && other.overlaps(&faults[at]));
        let victims = overlapping.filter_map(|(_, other)| other.victims());
        let others: usize = victims.map(|victims| victims.count(nodes)).sum();
        if faults[at].fault.stops_nodes()
            && let Some(victims) = faults[at].fault.victims_mut()
            && victims.count(nodes) > 1
            && victims.count(nodes) + others >= nodes
        {
            *victims = Victims::Nodes(victims.named().iter().copied().take(1).collect());
        }
    }
}

impl PlannedFault {
    /// Whether the faults overlap, or would if one ran late.
    fn overlaps(&self, other: &PlannedFault) -> bool {
        self.at_ms < other.until_ms() + GAP_MS && other.at_ms < self.until_ms() + GAP_MS
    }

    /// Returns the nodes that this fault stops, as far as the plan determines them.
    pub(super) fn victims(&self) -> Option<Victims> {
        if self.fault.stops_nodes() { self.fault.victims() } else { None }
    }
}
