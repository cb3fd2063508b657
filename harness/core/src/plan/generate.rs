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

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::faults::{Generator, kill_mover};
use super::{Fault, FaultKind, Moment, PLAN_VERSION, Part, Plan, PlannedFault, Settings, Victims};
use crate::lab::Shape;
use crate::node_id::NodeId;
use crate::rng::{Stream, generator};

/// The length of a slot. The default 30 s run gets six faults of each kind, one more than the required five.
const SLOT_MS: u64 = 5_000;
/// The shortest fault, if the slot is long enough. It exceeds an election timeout.
const FAULT_MS_MIN: u64 = 1_000;
/// The longest fault, so that the cluster is sometimes healthy.
const FAULT_MS_MAX: u64 = 3_000;
/// The gap between faults of one kind, in which the first is undone and verified.
const GAP_MS: u64 = 600;
/// The fault-free time at the start and the end of a run.
const QUIET_MS: u64 = 1_000;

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
            let mut order = nodes.clone();
            order.shuffle(&mut rng);
            let Generator::Shared(generate) = kind.descriptor().generator else {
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
        if let Generator::Own(generate) = kind.descriptor().generator {
            faults.extend(generate(settings, count));
        }
    }
    faults.sort_by_key(|planned| (planned.at_ms, planned.fault.kind()));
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

/// Returns the start and duration of each fault on a track.
pub(super) fn times(time_ms: u64, count: usize, rng: &mut Pcg64Mcg) -> Vec<(u64, u64)> {
    let quiet_ms = QUIET_MS.min(time_ms / 10);
    let slot_ms = (time_ms - 2 * quiet_ms) / count as u64;
    let gap_ms = GAP_MS.min(slot_ms / 4);
    let longest_ms = FAULT_MS_MAX.min(slot_ms - gap_ms);
    let shortest_ms = FAULT_MS_MIN.min(longest_ms / 2);
    (0..count as u64)
        .map(|slot| {
            let for_ms = rng.random_range(shortest_ms..=longest_ms);
            let at_ms = rng.random_range(0..=slot_ms - gap_ms - for_ms);
            (quiet_ms + slot * slot_ms + at_ms, for_ms)
        })
        .collect()
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Choice {
    Leader,
    One,
    Majority,
}

/// Chooses the targets of `count` faults: a third hit the leader, a sixth a majority, and the rest any node.
pub(super) fn victim_choices(count: usize) -> Vec<Choice> {
    let pattern = [Choice::Leader, Choice::One, Choice::Majority, Choice::One, Choice::Leader, Choice::One];
    pattern.into_iter().cycle().take(count).collect()
}

pub(super) fn choose(choice: Choice, order: &[NodeId]) -> Victims {
    match choice {
        Choice::Leader => Victims::leader(order[0]),
        Choice::One => Victims::Nodes(vec![order[0]]),
        Choice::Majority if order.len() < 3 => Victims::Nodes(vec![order[0]]),
        Choice::Majority => {
            let mut nodes = order[..order.len() / 2 + 1].to_vec();
            nodes.sort_unstable();
            Victims::Nodes(nodes)
        }
    }
}

/// Reduces a fault with several victims to one if, with overlapping faults, it would stop every node.
pub(super) fn spare(faults: &mut [PlannedFault], nodes: usize) {
    for at in 0..faults.len() {
        let others: usize = faults
            .iter()
            .enumerate()
            .filter(|&(other, _)| other != at)
            .filter(|(_, other)| other.overlaps(&faults[at]))
            .map(|(_, other)| other.victims().map_or(0, |victims| victims.count(nodes)))
            .sum();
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
        self.fault.victims().filter(|_| self.fault.stops_nodes())
    }
}

/// The random choices for one slot of a shared track.
pub(super) struct Slot<'a> {
    pub(super) settings: &'a Settings,
    pub(super) index: usize,
    pub(super) choice: Choice,
    /// All nodes, shuffled.
    pub(super) order: Vec<NodeId>,
    pub(super) shapes: &'a [(Shape, bool)],
    pub(super) movers: &'a [(Part, Moment)],
    pub(super) rng: &'a mut Pcg64Mcg,
}

/// The nodes that a storage fault hits.
#[derive(Clone, Copy)]
pub(super) enum Extent {
    All,
    Majority,
    Leader,
    One,
}

impl Extent {
    pub(super) fn victims(self, mut shuffled: Vec<NodeId>) -> Victims {
        match self {
            Extent::Leader => return Victims::leader(shuffled[0]),
            Extent::All => {}
            Extent::Majority => shuffled.truncate(shuffled.len() / 2 + 1),
            Extent::One => shuffled.truncate(1),
        }
        shuffled.sort_unstable();
        Victims::Nodes(shuffled)
    }
}

/// Draws `count` faults, using every variant once before repeating any.
pub(super) fn draw_variants<T: Copy>(
    settings: &Settings,
    count: usize,
    mut variants: Vec<T>,
    mut rng: Pcg64Mcg,
    fault: impl Fn(Victims, T) -> Fault,
) -> Vec<PlannedFault> {
    variants.shuffle(&mut rng);
    let mut choices = victim_choices(count);
    choices.shuffle(&mut rng);
    let times = times(settings.time_ms, count, &mut rng);
    let mut faults = Vec::new();
    for (((at_ms, for_ms), choice), &variant) in times.into_iter().zip(choices).zip(variants.iter().cycle()) {
        let mut order = settings.node_ids();
        order.shuffle(&mut rng);
        faults.push(PlannedFault {
            at_ms,
            for_ms,
            anchor: None,
            fault: fault(choose(choice, &order), variant),
        });
    }
    faults
}
