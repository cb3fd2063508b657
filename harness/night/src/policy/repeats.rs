//! Keeps a failure that comes again and again from taking the night's time.
//!
//! A node that is stuck or does not start costs a long wait, and often the rest of its run. Once the night has seen such a
//! failure, most runs stop waiting for it early. The others wait in full, because another bug may begin in the same way.
//!
//! After a few sightings of any failure, most runs also avoid what it seems to need: the crash points that all sightings
//! share, or else one fault kind. A wrong guess corrects itself, because the next sighting lacks what was avoided.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_plan::{FaultKind, FaultSelection, KindSet, Variation};
use ordeal_results::artifacts::FaultTable;
use ordeal_run::request::RunRequest;

use crate::outcome::Preconditions;

/// The last run of this many waits in full.
const FULL_WAIT_CYCLE: u64 = 10;
/// The last run of this many avoids nothing, since other bugs may need the same faults.
const FREE_CYCLE: u64 = 4;
const SIGHTINGS_MIN: u64 = 3;
/// A whole kind is avoided only for a failure that comes in one of this many runs that may have it, or more often.
const FREQUENT_DIVISOR: u64 = 5;
const AVOIDED_KINDS_MAX: usize = 2;
/// The search needs the kinds that take a node away, so this many of them stay.
const ABSENCES: [FaultKind; 4] = [FaultKind::Kill, FaultKind::Power, FaultKind::Partition, FaultKind::Pause];
const ABSENCES_MIN: usize = 2;
/// Damage to a node's files shows only when it loads them again, so one of these stays.
const CRASHES: [FaultKind; 2] = [FaultKind::Kill, FaultKind::Power];

#[derive(Default)]
pub(super) struct Repeats {
    /// The signatures of tonight's failures of the cluster.
    known: BTreeSet<String>,
    by_signature: BTreeMap<String, Repeat>,
    /// The runs that have drawn their fault kinds, and those of them that could draw any.
    drawn_runs: u64,
    free_runs: u64,
}

/// The latest sightings of a failure, as far back as they have something in common.
struct Repeat {
    sightings: u64,
    common: Preconditions,
}

impl Repeats {
    pub(super) fn note_known(&mut self, signature: &str) {
        self.known.insert(signature.to_owned());
    }

    pub(super) fn note_sighting(&mut self, signature: &str, preconditions: Preconditions) {
        if let Some(repeat) = self.by_signature.get_mut(signature) {
            repeat.sightings += 1;
            repeat.common.narrow(&preconditions);
            if !repeat.common.kinds.is_empty() || !repeat.common.events.is_empty() {
                return;
            }
        }
        // Several bugs may share the signature, so the count begins again.
        self.by_signature.insert(signature.to_owned(), Repeat { sightings: 1, common: preconditions });
    }

    /// Forgets what a shrunk run has failed without.
    pub(super) fn note_shrunk(&mut self, signature: &str, preconditions: &Preconditions) {
        if let Some(repeat) = self.by_signature.get_mut(signature) {
            repeat.common.narrow(preconditions);
        }
    }

    /// Returns the signatures of the failures for which the run with this number need not wait in full.
    pub(super) fn known(&self, run: u64) -> Vec<String> {
        if (run + 1).is_multiple_of(FULL_WAIT_CYCLE) {
            return Vec::new();
        }
        self.known.iter().cloned().collect()
    }

    /// Returns the classes of events that the run with this number must not strike.
    pub(super) fn avoided_events(&self, run: u64) -> Vec<String> {
        if (run + 1).is_multiple_of(FREE_CYCLE) {
            return Vec::new();
        }
        self.repeated().flat_map(|repeat| &repeat.common.events).cloned().collect()
    }

    /// Takes kinds out of the next run, if its request lets it draw them. `covered` gives the night's faults so far.
    pub(super) fn avoid_kinds(&mut self, request: &mut RunRequest, covered: impl FnOnce() -> FaultTable) {
        let has_own_faults =
            request.faults.is_some() || request.schedule.is_some() || !request.options.nemesis.is_empty();
        let has_limits = !request.require.is_empty() || request.require_ops.is_some();
        if !request.options.vary.contains(&Variation::All) || has_own_faults || has_limits {
            return;
        }
        self.drawn_runs += 1;
        let mut avoided = self.avoided_kinds(&covered());
        // The night still lacks the kinds that it puts first.
        for wanted in request.options.first.iter().filter_map(|name| FaultKind::find(name)) {
            avoided = avoided.filter(|kind| kind.family() != wanted.family());
        }
        if avoided.is_empty() || self.drawn_runs.is_multiple_of(FREE_CYCLE) {
            self.free_runs += 1;
        } else {
            request.faults = Some(FaultSelection { excluded: avoided, ..FaultSelection::ALL });
        }
    }

    /// Chooses a kind for each frequent failure that has no crash point: of its suspects, or else of all the kinds that its
    /// sightings share, the one that the night has injected least. That one is least likely to be shared by chance.
    fn avoided_kinds(&self, covered: &FaultTable) -> KindSet {
        let faults_of = |kind: FaultKind| -> u64 {
            covered.roles.values().filter_map(|cells| cells.get(kind.name())).map(|cell| cell.faults).sum()
        };
        let mut repeats = Vec::from_iter(self.repeated());
        repeats.sort_by_key(|repeat| std::cmp::Reverse(repeat.sightings));
        let mut avoided = KindSet::default();
        for Repeat { sightings, common } in repeats {
            let candidates = if common.suspects.is_empty() { common.kinds } else { common.suspects };
            let is_frequent = FREQUENT_DIVISOR * sightings >= self.free_runs;
            let is_settled = !common.events.is_empty() || !candidates.intersection(avoided).is_empty();
            if is_settled || !is_frequent || avoided.iter().count() == AVOIDED_KINDS_MAX {
                continue;
            }
            let left = |kinds: &[FaultKind]| {
                kinds.iter().filter(|&&kind| faults_of(kind) > 0 && !avoided.contains(kind)).count()
            };
            let is_needed = |kind: FaultKind| {
                (ABSENCES.contains(&kind) && left(&ABSENCES) <= ABSENCES_MIN)
                    || (CRASHES.contains(&kind) && left(&CRASHES) <= 1)
            };
            // A kind without a fault in the table would make the night weak.
            let dispensable = candidates.filter(|kind| faults_of(kind) > 0 && !is_needed(kind));
            if let Some(kind) = dispensable.iter().min_by_key(|&kind| faults_of(kind)) {
                avoided.insert(kind);
            }
        }
        avoided
    }

    fn repeated(&self) -> impl Iterator<Item = &Repeat> {
        self.by_signature.values().filter(|repeat| repeat.sightings >= SIGHTINGS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use FaultKind::{Disk, Kill, Packets, Pause, Power};
    use serde_json::json;

    use super::*;

    const VARY_ALL: &str = "--vary=all";

    fn sighting(events: &[&str], kinds: &[FaultKind]) -> Preconditions {
        Preconditions {
            events: events.iter().map(|class| (*class).to_owned()).collect(),
            kinds: kinds.iter().copied().collect(),
            suspects: KindSet::default(),
        }
    }

    fn after(sightings: &[Preconditions]) -> Repeats {
        let mut repeats = Repeats::default();
        for sighting in sightings {
            repeats.note_sighting("stuck", sighting.clone());
        }
        repeats
    }

    /// Returns the argument that the next run gets in addition to these.
    fn added(repeats: &mut Repeats, given: &[&str]) -> Option<String> {
        let cells = json!({"kill": {"faults": 50}, "power": {"faults": 9}, "pause": {"faults": 20},
                           "packets": {"faults": 90}, "disk": {"faults": 0}});
        let roles = serde_json::from_value(json!({"nodes": cells})).unwrap();
        let covered = FaultTable { roles };
        let given = RunRequest::parse(&Vec::from_iter(given.iter().map(|arg| (*arg).to_owned()))).unwrap();
        let mut request = given.clone();
        repeats.avoid_kinds(&mut request, || covered);
        request.flags().into_iter().find(|flag| !given.flags().contains(flag))
    }

    #[test]
    fn most_runs_stop_waiting_after_one_sighting() {
        let mut repeats = Repeats::default();
        repeats.note_known("stuck");
        assert_eq!(Vec::from_iter((0..100).flat_map(|run| repeats.known(run))), ["stuck"; 90]);
    }

    #[test]
    fn a_crash_point_that_three_sightings_share_is_avoided_in_place_of_their_kind() {
        let sightings = ["a", "b", "c"].map(|other| sighting(&["rename snap", other], &[Power]));
        assert_eq!(after(&sightings[..2]).avoided_events(0), [""; 0]);
        let mut repeats = after(&sightings);
        assert_eq!(Vec::from_iter((0..8).flat_map(|run| repeats.avoided_events(run))), ["rename snap"; 6]);
        assert_eq!(added(&mut repeats, &[VARY_ALL]), None);

        // It does not need that point after all.
        repeats.note_shrunk("stuck", &sighting(&[], &[Power]));
        assert_eq!(repeats.avoided_events(0), [""; 0]);
        assert_eq!(added(&mut repeats, &[VARY_ALL]).unwrap(), "--faults=all,-power");
    }

    #[test]
    fn the_rarest_shared_kind_is_avoided_until_the_failure_comes_without_it() {
        let mut repeats = after(&[(); 3].map(|()| sighting(&[], &[Power, Packets])));
        let is_avoided =
            [(); 4].map(|()| added(&mut repeats, &[VARY_ALL]) == Some("--faults=all,-power".into()));
        assert_eq!(is_avoided, [true, true, true, false]);
        repeats.note_sighting("stuck", sighting(&[], &[Kill, Packets]));
        assert_eq!(added(&mut repeats, &[VARY_ALL]).unwrap(), "--faults=all,-packets");
        repeats.note_sighting("stuck", sighting(&[], &[Kill]));
        assert_eq!(added(&mut repeats, &[VARY_ALL]), None);
    }

    #[test]
    fn no_kind_is_avoided_that_the_run_or_the_night_needs() {
        let thrice = |kind| [(); 3].map(|()| sighting(&[], &[kind]));
        for given in [&[][..], &[VARY_ALL, "--faults=power"], &[VARY_ALL, "--first=figure-8,power"]] {
            assert_eq!(added(&mut after(&thrice(Power)), given), None, "{given:?}");
        }
        assert_eq!(added(&mut after(&thrice(Disk)), &[VARY_ALL]), None, "no run has counted one");
        let mut rare = Repeats { free_runs: 16, ..after(&thrice(Power)) };
        assert_eq!(added(&mut rare, &[VARY_ALL]), None);

        let mut repeats = after(&thrice(Power));
        for sighting in thrice(Pause) {
            repeats.note_sighting("torn", sighting);
        }
        assert_eq!(added(&mut repeats, &[VARY_ALL]).unwrap(), "--faults=all,-power", "two absences stay");
    }

    #[test]
    fn one_way_to_crash_a_node_stays() {
        let mut repeats = after(&[(); 4].map(|()| sighting(&[], &[Power])));
        for _ in 0..3 {
            repeats.note_sighting("torn", sighting(&[], &[Kill]));
        }
        let cell = json!({"faults": 9});
        let cells = json!({"kill": cell, "power": cell, "pause": cell, "partition": cell});
        let covered = FaultTable { roles: serde_json::from_value(json!({"nodes": cells})).unwrap() };
        assert_eq!(repeats.avoided_kinds(&covered).names(), ["power"]);
    }
}
