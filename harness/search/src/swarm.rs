//! Chooses the fault kinds of one run of a night, as in swarm testing (Groce et al., 2012).
//!
//! Only a run with all kinds can cover every sequence, so half of the runs have all. But some faults hide other bugs: any
//! restart clears the state in memory, in which many bugs build up. So the other runs leave kinds out.

use ordeal_plan::FaultKind::{Damage, Disk, Kill, KillMover, Partition, Pause, Power};
use ordeal_plan::{FaultKind, KindSet};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

const ALL_KINDS_SHARE: f64 = 0.5;
const NO_CRASHES_SHARE: f64 = 0.25;
/// The kinds that take a node away. Every run has one of them.
const ABSENCES: [FaultKind; 4] = [Kill, Power, Partition, Pause];
const CRASHES: [FaultKind; 5] = [Kill, Power, Disk, Damage, KillMover];

/// Narrows the available kinds, but keeps the families that are `required`. The `position` of the run is a number from 0
/// to 1 that spreads evenly over a night's runs.
pub fn fault_kinds(available: KindSet, required: &[FaultKind], position: f64, rng: &mut Pcg64Mcg) -> KindSet {
    let mut families = available.families();
    let absences = Vec::from_iter(ABSENCES.into_iter().filter(|family| families.contains(family)));
    let Some(&absence) = absences.choose(rng) else { return available };
    if position < ALL_KINDS_SHARE {
        return available;
    }
    // A single node has no partitions, and little else to offer than crashes.
    if position < ALL_KINDS_SHARE + NO_CRASHES_SHARE && families.contains(&Partition) {
        families.retain(|family| !CRASHES.contains(family));
    } else {
        families.retain(|family| *family == absence || family.is_of_groups() || rng.random());
    }
    families.extend(required);
    available.filter(|kind| families.contains(&kind.family()) || kind.is_background())
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn half_of_the_runs_have_all_kinds_and_a_quarter_no_crashes() {
        let available = KindSet::all().filter(|kind| !kind.family().is_of_groups());
        let mut rng = Pcg64Mcg::seed_from_u64(1);
        let mut with_all = 0;
        let mut without_crashes = 0;
        for run in 0..100 {
            let kinds = fault_kinds(available, &[FaultKind::Clocks], f64::from(run) / 100.0, &mut rng);
            let families = kinds.families();
            assert!(
                families.contains(&FaultKind::Clocks) && families.iter().any(|kind| ABSENCES.contains(kind))
            );
            with_all += u32::from(kinds == available);
            without_crashes += u32::from(families.iter().all(|kind| !CRASHES.contains(kind)));
        }
        assert!(with_all == 50 && (25..30).contains(&without_crashes), "{with_all} and {without_crashes}");
    }
}
