//! The random choices that the fault kinds of a uniform plan share: times, victims and variants.
//!
//! The order of random draws is fixed, because a seed must give the same plan in every release.

use ordeal_client::wire::NodeId;
use ordeal_lab::Shape;
use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::{Entry, Fault, Moment, Part, Settings, Victims};

/// The shortest fault, if the slot is long enough. It exceeds an election timeout.
const FAULT_MS_MIN: u64 = 1_000;
/// The longest fault, so that the cluster is sometimes healthy.
const FAULT_MS_MAX: u64 = 3_000;
/// The gap between faults of one kind, in which the first is undone and verified.
pub(super) const GAP_MS: u64 = 600;
/// The fault-free time at the start and the end of a run.
const QUIET_MS: u64 = 1_000;

/// The random choices for one slot of a shared track.
pub(super) struct Slot<'a> {
    pub(super) settings: &'a Settings,
    pub(super) index: usize,
    pub(super) choice: Extent,
    /// All nodes, shuffled.
    pub(super) order: Vec<NodeId>,
    pub(super) shapes: &'a [(Shape, bool)],
    pub(super) movers: &'a [(Part, Moment)],
    pub(super) rng: &'a mut Pcg64Mcg,
}

/// The nodes that a fault hits.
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

/// Chooses the targets of `count` faults: a third hit the leader, a sixth a majority, and the rest any node.
pub(super) fn victim_choices(count: usize) -> Vec<Extent> {
    let pattern = [Extent::Leader, Extent::One, Extent::Majority, Extent::One, Extent::Leader, Extent::One];
    pattern.into_iter().cycle().take(count).collect()
}

/// Like [`Extent::victims`], except that a majority of fewer than three nodes is one node.
pub(super) fn choose(choice: Extent, order: Vec<NodeId>) -> Victims {
    match choice {
        Extent::Majority if order.len() < 3 => Extent::One.victims(order),
        _ => choice.victims(order),
    }
}

pub(super) fn shuffled_nodes(settings: &Settings, rng: &mut Pcg64Mcg) -> Vec<NodeId> {
    let mut nodes = settings.node_ids();
    nodes.shuffle(rng);
    nodes
}

/// Draws the leader half of the time, and otherwise any one node.
pub(super) fn leader_or_one(settings: &Settings, rng: &mut Pcg64Mcg) -> Victims {
    let nodes = shuffled_nodes(settings, rng);
    let extent = if rng.random_bool(0.5) { Extent::Leader } else { Extent::One };
    extent.victims(nodes)
}

/// Draws `count` faults, using every variant once before repeating any.
pub(super) fn draw_variants<T: Copy>(
    settings: &Settings,
    count: usize,
    mut variants: Vec<T>,
    mut rng: Pcg64Mcg,
    fault: impl Fn(Victims, T) -> Fault,
) -> Vec<Entry> {
    variants.shuffle(&mut rng);
    let mut choices = victim_choices(count);
    choices.shuffle(&mut rng);
    let times = times(settings.time_ms, count, &mut rng);
    let mut faults = Vec::new();
    for (((at_ms, for_ms), choice), &variant) in times.into_iter().zip(choices).zip(variants.iter().cycle()) {
        let victims = choose(choice, shuffled_nodes(settings, &mut rng));
        faults.push(Entry::timed(at_ms, for_ms, fault(victims, variant)));
    }
    faults
}
