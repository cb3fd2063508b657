//! Swarm testing (Groce et al., 2012): each seed uses a different subset, rate and target of faults, because
//! one kind can mask the bug that another exposes.

use ordeal_base::rng::{Stream, generator};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use super::generate::{draw, sort, spare};
use super::slot::times;
use super::{Entry, FaultKind, Role, Settings, Victims};

/// The intervals between faults of one kind. The seed selects one.
const EVERY_MS: [u64; 4] = [3_000, 5_000, 8_000, 15_000];
/// Divisors of a fault's usual duration.
const SHORTER: [u64; 3] = [1, 2, 4];
/// The roles that a fault kind may mainly target. The other roles are generated elsewhere.
const TARGETS: [Role; 5] = [Role::Leader, Role::Follower, Role::Minority, Role::Controller, Role::Fresh];

/// Generates the seed's faults from a subset of the kinds in `settings`.
#[must_use]
pub fn swarm(settings: &Settings) -> Vec<Entry> {
    let mut rng = generator(settings.seed, Stream::Swarm);
    let mut kinds = settings.faults.clone();
    kinds.shuffle(&mut rng);
    // Keeps two thirds of the kinds on average, and at least one.
    let kind_count = kinds.len().min(1).max(kinds.iter().filter(|_| rng.random_range(0..3) > 0).count());
    kinds.truncate(kind_count);
    let mut faults = Vec::new();
    for kind in kinds {
        let every_ms = *EVERY_MS.choose(&mut rng).expect("the list is not empty");
        let shorter = *SHORTER.choose(&mut rng).expect("the list is not empty");
        let target = *TARGETS.choose(&mut rng).expect("the list is not empty");
        let count = usize::try_from((settings.time_ms / every_ms).max(1)).expect("a day has few faults");
        let seed = rng.random();
        let drawn = draw(&Settings { seed, faults: vec![kind], ..settings.clone() }).entries;
        let times = times(settings.time_ms, count, &mut rng);
        for (mut planned, (at_ms, for_ms)) in drawn.into_iter().cycle().zip(times) {
            planned.at_ms = at_ms;
            planned.for_ms = for_ms / shorter;
            if matches!(kind, FaultKind::Kill | FaultKind::Pause | FaultKind::Partition)
                && rng.random_range(0..3) > 0
                && let Some(victims) = planned.fault_mut().and_then(|fault| fault.victims.as_mut())
            {
                *victims = Victims::Role { role: target, otherwise: victims.named().to_vec() };
            }
            faults.push(planned);
        }
    }
    sort(&mut faults);
    spare(&mut faults, settings.nodes as usize);
    faults
}
