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

use ordeal_base::rng::{Stream, generator};
use ordeal_lab::Shape;
use rand::seq::SliceRandom;

use super::definition::Generator;
use super::faults::kill_mover;
use super::slot::{GAP_MS, Slot, shuffled_nodes, times, victim_choices};
use super::{Definition, Entry, FaultKind, Plan, Settings, Victims};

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
            let Some(Generator::Shared(generate)) = Definition::of(kind).generator else {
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
            faults.push(Entry::timed(at_ms, for_ms, fault));
        }
    }
    for kind in &settings.faults {
        if let Some(Generator::Own(generate)) = Definition::of(*kind).generator {
            faults.extend(generate(settings, count));
        }
    }
    sort(&mut faults);
    spare(&mut faults, nodes.len());
    Plan::of(settings.clone(), faults)
}

/// Returns the fault kinds of each track. With fewer than three nodes, kills and pauses share a track,
/// because together they could stop every node.
fn tracks(settings: &Settings, count: usize) -> Vec<Vec<FaultKind>> {
    let has_track = |kind: FaultKind| matches!(Definition::of(kind).generator, Some(Generator::Shared(_)));
    let with_track = settings.faults.iter().filter(|kind| has_track(**kind));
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

/// Sorts faults by their start, and then by their kind.
pub(super) fn sort(faults: &mut [Entry]) {
    faults.sort_by_key(|entry| (entry.at_ms, entry.fault().map(|fault| fault.kind)));
}

/// Reduces a fault with several victims to one if, with overlapping faults, it would stop every node.
pub(super) fn spare(faults: &mut [Entry], nodes: usize) {
    for at in 0..faults.len() {
        let overlapping =
            faults.iter().enumerate().filter(|&(index, other)| index != at && overlaps(other, &faults[at]));
        let victims = overlapping.filter_map(|(_, other)| stopped_by(other));
        let others: usize = victims.map(|victims| victims.count(nodes)).sum();
        if let Some(fault) = faults[at].fault_mut()
            && fault.stops_nodes()
            && let Some(victims) = &mut fault.victims
            && victims.count(nodes) > 1
            && victims.count(nodes) + others >= nodes
        {
            *victims = Victims::Nodes(victims.named().iter().copied().take(1).collect());
        }
    }
}

/// Returns the nodes that an entry stops, as far as the plan determines them.
pub(super) fn stopped_by(entry: &Entry) -> Option<&Victims> {
    entry.fault().filter(|fault| fault.stops_nodes())?.victims.as_ref()
}

/// Returns whether two faults overlap, or would if one ran late.
fn overlaps(one: &Entry, other: &Entry) -> bool {
    one.at_ms < other.until_ms() + GAP_MS && other.at_ms < one.until_ms() + GAP_MS
}
