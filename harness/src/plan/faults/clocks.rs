//! Draws what goes wrong with the machines under the nodes: their clocks, and what they are short of. Each kind has a stream of chance of its
//! own: the other faults of a seed stay as they are.

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use crate::lab::clocks::Wrong;
use crate::lab::limits::Strain;
use crate::plan::generate::{choose, deck, times};
use crate::plan::{Fault, FaultKind, PlannedFault, Settings, VOTERS_MIN, Victims};
use crate::rng::{Stream, generator};

/// So many of each kind that is asked for.
pub(crate) fn draw(settings: &Settings, count: usize) -> Vec<PlannedFault> {
    let mut faults = Vec::new();
    if settings.faults.contains(&FaultKind::Clocks) {
        let mut rng = generator(settings.seed, Stream::Clocks);
        let wrongs = wrongs(&mut rng);
        faults.extend(dealt(settings, count, wrongs, rng, |victims, wrong| Fault::Clocks { victims, wrong }));
    }
    if settings.faults.contains(&FaultKind::Resources) {
        let mut rng = generator(settings.seed, Stream::Resources);
        let strains = strains(settings, &mut rng);
        faults.extend(dealt(settings, count, strains, rng, |victims, strain| Fault::Resources {
            victims,
            strain,
        }));
    }
    faults
}

/// Each card comes once until all have come, on victims as those of kills.
fn dealt<T: Copy>(
    settings: &Settings,
    count: usize,
    mut cards: Vec<T>,
    mut rng: Pcg64Mcg,
    fault: impl Fn(Victims, T) -> Fault,
) -> Vec<PlannedFault> {
    cards.shuffle(&mut rng);
    let mut choices = deck(count);
    choices.shuffle(&mut rng);
    let times = times(settings.time_ms, count, &mut rng);
    let mut faults = Vec::new();
    for (((at_ms, for_ms), choice), &card) in times.into_iter().zip(choices).zip(cards.iter().cycle()) {
        let mut order = settings.node_ids();
        order.shuffle(&mut rng);
        faults.push(PlannedFault { at_ms, for_ms, anchor: None, fault: fault(choose(choice, &order), card) });
    }
    faults
}

/// Each thing that can be wrong with clocks. No setting of ours may depend on any of them, unless its help says so.
fn wrongs(rng: &mut Pcg64Mcg) -> Vec<Wrong> {
    vec![
        Wrong::Jump { ms: far(rng, 26) },
        Wrong::Jump { ms: -far(rng, 26) },
        Wrong::Strobe { ms: far(rng, 14) },
        Wrong::Leap { ms: u32::try_from(far(rng, 11)).expect("two seconds fit") },
        Wrong::Pace { percent: 0 },
        Wrong::Pace { percent: rng.random_range(20..=80) },
        Wrong::Pace { percent: rng.random_range(125..=200) },
    ]
}

/// From an eighth of a second on, each length as likely as its double; below 2^`bits` ms: of 11 two seconds, of 14 16 s, of 26 18 hours.
fn far(rng: &mut Pcg64Mcg, bits: u32) -> i64 {
    let least = 1 << rng.random_range(7..bits);
    rng.random_range(least..2 * least)
}

/// What a node must live with: it gets as much time as it needs for its heartbeats, most of the time, no new connections, and an end for want of memory.
fn strains(settings: &Settings, rng: &mut Pcg64Mcg) -> Vec<Strain> {
    let mut strains = vec![
        Strain::Cpu { percent: rng.random_range(10..=30) },
        Strain::Cpu { percent: rng.random_range(30..=70) },
        Strain::Files { more: rng.random_range(0..=12) },
    ];
    // Of three nodes one may be killed and one paused beside it.
    if settings.nodes > VOTERS_MIN {
        strains.push(Strain::Memory { more_mb: rng.random_range(0..=64) });
    }
    strains
}
