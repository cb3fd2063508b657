//! Shares the time among profiles: the next run goes to the profile with the least time per unit of weight.
//! The default profile always gets the first run.
//!
//! One run can be a large part of a short night. So a run grows only within its profile's share of the whole night, and one
//! that would exceed the share by more than an eighth of the night is left out, as long as another profile can run. Only
//! the first run of a required profile is exempt, because the night would be weak without it.
//!
//! A profile's first run has the usual conditions and all episodes. The later ones draw their conditions and repeat a
//! few episodes, because a deep bug needs many turns of one. Some start with what the night has not reached.
//!
//! Every run pays for a start, and opens with the same kinds of episodes. If episodes or starts are slow, a short run
//! has little else, so the profile's runs grow.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use ordeal_base::rng::{Stream, generator};
use ordeal_base::units::millis;
use ordeal_builtin::scenario::{Scenario, catalog};
use ordeal_lab::clocks::Speed;
use ordeal_plan::{Options, Variation};
use ordeal_run::episodes::can_come_first;
use ordeal_run::request::RunRequest;
use rand::RngExt;
use rand::seq::{IteratorRandom, SliceRandom};

use crate::config::{Profile, Settings};
use crate::profiles::{DEFAULT, FAST_OUTAGES, has_only_added_stalls, with_stalls};
use crate::recipe::{Recipe, Request};
use crate::record::{ProfileStats, Record};

/// A profile may exceed its share by one part in this many of the night, which is the default length of a run.
pub(super) const EXCESS_DIVISOR: u64 = 8;
const SHORTENED_MS_MIN: u64 = 8_000;
/// The most fault kinds that a run gets for `--first`.
const FIRST_KINDS_MAX: usize = 2;
/// It gets one when no more than this many runs are left for each missing kind. Starts take time too, and a try may fail.
const RUNS_PER_MISSING_KIND: u64 = 3;
/// The runs after which a profile has enough results of its own.
const OWN_RUNS_MIN: u64 = 4;
/// Of so many runs of a profile, the first has the usual conditions and all episodes.
const USUAL_CYCLE: u64 = 12;
/// A run is longer than this because its episodes are slow. The usual one then comes second, so that walks begin at once,
/// if the budget has room for this many runs.
const SLOW_RUN_MS: u64 = 60_000;
const SLOW_RUNS_MIN: u64 = 3;
/// A run grows to this many times what its start and its end take.
const SETUP_FACTOR: u64 = 14;
/// Of so many runs, one starts with a rare episode.
const RARE_EPISODE_CYCLE: u64 = 3;
/// An episode is rare if fewer than one run in this many has reached it.
const RARE_DIVISOR: u64 = 10;
/// The others vary this, unless the profile says what to vary. Its author has chosen the cluster and the workload.
const VARY_ALL_BUT_SETUP: [Variation; 10] = [
    Variation::Load,
    Variation::Waits,
    Variation::Syncs,
    Variation::Clocks,
    Variation::Healing,
    Variation::Workload,
    Variation::Episodes,
    Variation::Faults,
    Variation::Rate,
    Variation::Actions,
];
/// A crash test restarts the program for each state, so it gets the time of this many runs.
const CRASH_TEST_RUNS: u64 = 4;
/// It grows to no more than one part in this many of the budget.
const CRASH_TEST_DIVISOR: u64 = 8;

pub(super) struct Scheduler {
    entries: Vec<Entry>,
    /// The shortest time that the start and the end of a run have taken together.
    setup_ms: Option<u64>,
}

/// The next run of a profile.
pub(super) struct Draw {
    pub(super) profile: String,
    pub(super) recipe: Recipe<Request>,
    pub(super) time_ms: u64,
}

struct Entry {
    profile: Profile,
    request: Request,
    /// Its results on earlier nights.
    past: ProfileStats,
    /// A random handicap of up to one run, so that short nights do not all run the same profiles. One that weighs
    /// as much as the default profile has none, since even a short night must try it.
    offset_ms: u64,
    /// The runs that it has had tonight.
    draws: u64,
    /// Those that passed, and the lengths of their episodes in ascending order.
    passes: u64,
    episodes_ms: Vec<u64>,
    /// This shard's scenarios, least often run first.
    scenarios: VecDeque<&'static Scenario>,
}

/// A run that a profile could have now.
struct Candidate {
    entry: usize,
    time_ms: u64,
    /// Whether it would take too much of the night.
    is_excessive: bool,
    /// The time that its profile has had, for each unit of weight.
    rank: f64,
}

/// A profile's part of the night.
#[derive(Clone, Copy)]
struct Share {
    /// What is left of it for the clients of its next run.
    unused_ms: u64,
    /// Whether no other profile has more, so that it takes the time which the others cannot use.
    is_heaviest: bool,
}

impl Scheduler {
    /// Also enters every profile and scenario in `tonight`, so that the report shows those that never ran.
    pub(super) fn new(past: &[Record], tonight: &mut Record) -> Scheduler {
        let settings = &tonight.settings;
        let mut rng = generator(settings.shard.seed(settings.seed.into()), Stream::Settings);
        let default = settings.config.profiles.iter().find(|profile| profile.name == DEFAULT);
        let default_weight = default.map(|profile| profile.weight);
        let mut entries = Vec::new();
        for profile in &settings.config.profiles {
            let sum = ProfileStats::sum(past.iter().filter_map(|record| record.profiles.get(&profile.name)));
            let stats = tonight.profiles.entry(profile.name.clone()).or_default();
            stats.skipped = None;
            let request = match profile.request() {
                Ok(request) => request,
                Err(error) => {
                    stats.skipped = Some(error.to_string());
                    continue;
                }
            };

            let is_named = |scenario: &&Scenario| {
                profile.scenarios.iter().any(|name| name == "all" || name == scenario.name)
            };
            let named =
                if profile.scenarios.is_empty() { Vec::new() } else { catalog().filter(is_named).collect() };
            let is_own = |n: u64| (named.len() as u64) < settings.shard.count || settings.shard.owns(n);
            let mut scenarios =
                Vec::from_iter((0..).zip(&named).filter(|(n, _)| is_own(*n)).map(|(_, scenario)| *scenario));
            scenarios.shuffle(&mut rng);
            for scenario in &scenarios {
                stats.situations.entry(scenario_situation(scenario.name)).or_default();
            }
            scenarios.sort_by_cached_key(|scenario| {
                let name = scenario_situation(scenario.name);
                hits(&sum, &name) + hits(stats, &name)
            });
            let is_main = default_weight.is_some_and(|weight| profile.weight >= weight);
            let offset_ms = if is_main || request.run().is_some_and(|run| run.options.upgrade_from.is_some())
            {
                0
            } else {
                let runs = if profile.is_crash_test { CRASH_TEST_RUNS } else { 1 };
                rng.random_range(1..=runs * settings.run_ms.max(1))
            };
            entries.push(Entry {
                profile: profile.clone(),
                request,
                past: sum,
                offset_ms,
                draws: stats.counts.runs,
                passes: 0,
                episodes_ms: Vec::new(),
                scenarios: scenarios.into(),
            });
        }
        Scheduler { entries, setup_ms: None }
    }

    /// Draws a run of at most `left_ms`. `running_ms` gives the planned time of a profile's runs in progress.
    pub(super) fn draw(
        &mut self,
        tonight: &Record,
        left_ms: u64,
        running_ms: impl Fn(&str) -> u64,
    ) -> Option<Draw> {
        let settings = &tonight.settings;
        let Candidate { entry, time_ms, .. } = self.choose(tonight, left_ms, running_ms)?;
        let entry = &mut self.entries[entry];
        let profile = entry.profile.name.clone();
        let seed = Some(settings.shard.seed(u64::from(settings.seed) + tonight.launched));
        let mut recipe = Recipe { profile: Some(profile.clone()), ..Recipe::of(entry.request.clone()) };
        match &mut recipe.request {
            Request::CrashTest(request) => {
                request.seed = seed;
                request.time = Some(Duration::from_millis(time_ms));
                recipe.crash_test = Some(profile.clone());
            }
            Request::Run(request) => {
                request.options.seed = seed;
                if let Some(scenario) = entry.scenarios.front() {
                    request.scenario.push(scenario.name.to_owned());
                    entry.scenarios.rotate_left(1);
                } else if entry.profile.time.is_some() || request.schedule.is_none() {
                    request.options.time = Some(Duration::from_millis(time_ms));
                    entry.vary(request, settings);
                    request.options.first.extend(entry.first(tonight, left_ms, time_ms));
                }
                settings.config.add_speed(request);
                recipe.is_speed_chosen = profile == FAST_OUTAGES;
            }
        }
        Some(Draw { profile, recipe, time_ms })
    }

    /// Returns the request of a profile, if the night can do without that profile.
    pub(super) fn optional_request(&self, profile: &str) -> Option<&Request> {
        let entry =
            self.entries.iter().find(|entry| entry.profile.name == profile && entry.profile.optional)?;
        Some(&entry.request)
    }

    /// Halves the speed of an optional profile that has its own, because a run found it too high.
    pub(super) fn slow_down(&mut self, profile: &str) {
        for entry in &mut self.entries {
            if entry.profile.name == profile
                && entry.profile.optional
                && let Some(request) = entry.request.run_mut()
                && let Some(speed) = request.options.speed
            {
                request.options.speed = Speed::new((speed.factor() / 2).max(1));
            }
        }
    }

    /// Lets the optional profiles go on without stalls. Returns the names of those that have nothing else.
    pub(super) fn give_up_stalls(&mut self) -> Vec<String> {
        let mut pointless = Vec::new();
        for Entry { profile, request, .. } in &mut self.entries {
            if let Some(request) =
                request.run_mut().filter(|request| profile.optional && has_only_added_stalls(request))
            {
                request.faults = None;
                if *request == RunRequest::default() {
                    pointless.push(profile.name.clone());
                }
            }
        }
        pointless
    }

    /// Notes the time that a run took before its clients began and after they ended, without its audit.
    pub(super) fn note_setup(&mut self, time_ms: u64) {
        self.setup_ms = Some(self.setup_ms.map_or(time_ms, |shortest_ms| shortest_ms.min(time_ms)));
    }

    /// Notes the lengths of the episodes of a run that passed.
    pub(super) fn note_episodes(&mut self, profile: &str, lengths_ms: &[u64]) {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.profile.name == profile) {
            entry.passes += 1;
            entry.episodes_ms.extend(lengths_ms);
            entry.episodes_ms.sort_unstable();
        }
    }

    fn choose(&self, tonight: &Record, left_ms: u64, running_ms: impl Fn(&str) -> u64) -> Option<Candidate> {
        let settings = &tonight.settings;
        // 1. Find the profiles that share the night, and the time that they have had.
        let mut sharing = Vec::new();
        for (index, entry) in self.entries.iter().enumerate() {
            if let Some(stats) =
                tonight.profiles.get(&entry.profile.name).filter(|stats| stats.skipped.is_none())
            {
                sharing.push((index, entry, stats.counts.time_ms + running_ms(&entry.profile.name)));
            }
        }
        let weights: f64 = sharing.iter().map(|(_, entry, _)| entry.profile.weight).sum();
        let weight_max = sharing.iter().map(|(_, entry, _)| entry.profile.weight).fold(0.0, f64::max);
        let spent_ms: u64 = sharing.iter().map(|(.., spent_ms)| spent_ms).sum();
        // The other jobs' time counts from the ends of their runs, which the profiles have been charged for.
        let ahead_ms: u64 = self.entries.iter().map(|entry| running_ms(&entry.profile.name)).sum();
        let night_ms = spent_ms.saturating_add(
            left_ms.saturating_mul(settings.jobs.max(1)).saturating_sub(ahead_ms).max(left_ms),
        );

        // 2. Fit the next run of each into its share.
        let mut candidates = Vec::new();
        for (index, entry, spent_ms) in sharing {
            let share = Duration::from_millis(night_ms).mul_f64(entry.profile.weight / weights);
            let unused_ms = millis(share).saturating_sub(spent_ms + self.setup_ms.unwrap_or(0));
            let is_heaviest = entry.profile.weight == weight_max;
            let Some(time_ms) =
                entry.time_ms(settings, left_ms, self.setup_ms, Share { unused_ms, is_heaviest })
            else {
                continue;
            };
            let cost_ms = spent_ms + time_ms + self.setup_ms.unwrap_or(0);
            let is_new = spent_ms == 0;
            let is_exempt = is_new && (!entry.profile.optional || entry.profile.name == DEFAULT);
            let is_excessive =
                !is_exempt && cost_ms > millis(share).saturating_add(night_ms / EXCESS_DIVISOR);
            let rank = match is_new && entry.profile.name == DEFAULT {
                true => f64::NEG_INFINITY,
                false => (spent_ms + entry.offset_ms) as f64 / entry.profile.weight,
            };
            candidates.push(Candidate { entry: index, time_ms, is_excessive, rank });
        }

        // 3. If all would exceed their shares, the heaviest takes the time that is left.
        let weight = |candidate: &Candidate| self.entries[candidate.entry].profile.weight;
        if candidates.iter().all(|candidate| candidate.is_excessive) {
            let heaviest = candidates.iter().map(weight).fold(0.0, f64::max);
            candidates.retain(|candidate| weight(candidate) == heaviest);
        } else {
            candidates.retain(|candidate| !candidate.is_excessive);
        }
        candidates.into_iter().min_by(|a, b| a.rank.total_cmp(&b.rank))
    }
}

impl Entry {
    /// The length of the next run, shortened to `left_ms` where that does not change its meaning. It exceeds the usual
    /// length only within the profile's share.
    fn time_ms(&self, settings: &Settings, left_ms: u64, setup_ms: Option<u64>, share: Share) -> Option<u64> {
        let Share { unused_ms, is_heaviest } = share;
        let scenario_ms = self.scenarios.front().map(|scenario| u64::from(scenario.seconds) * 1_000);
        let has_fixed_length = |run: &RunRequest| {
            run.schedule.is_some()
                || !run.require.is_empty()
                || run.require_ops.is_some()
                || !run.options.until.is_empty()
        };
        let is_fixed = scenario_ms.is_some() || self.request.run().is_some_and(has_fixed_length);
        // A few runs draw unusually long timeouts, so the length follows the median, and grows in steps.
        let median_ms = self.episodes_ms.get(self.episodes_ms.len() / 2);
        let step_ms = (self.passes + 1) * settings.run_ms;
        let needed_ms = if is_fixed {
            0
        } else if self.profile.is_crash_test {
            (CRASH_TEST_RUNS * settings.run_ms).min(settings.budget_ms / CRASH_TEST_DIVISOR)
        } else {
            let episodes_ms = step_ms.min(Options::EPISODES_MIN as u64 * median_ms.unwrap_or(&0));
            episodes_ms.max(SETUP_FACTOR * setup_ms.unwrap_or(0))
        };
        let grown_ms =
            needed_ms.next_multiple_of(1_000).min(settings.run_ms_max).min(unused_ms / 1_000 * 1_000);
        let full_ms =
            scenario_ms.or(self.profile.time.map(|time| time.0)).unwrap_or(settings.run_ms.max(grown_ms));
        // The last run takes the rest, if another would be mostly its start and its end. Until one has passed, it
        // might not end in time.
        let may_stretch = !is_fixed
            && self.profile.time.is_none()
            && settings.run_ms_max > 0
            && (is_heaviest || left_ms <= unused_ms);
        if may_stretch
            && let Some(setup_ms) = setup_ms
            && (full_ms..full_ms + full_ms / 2 + setup_ms).contains(&left_ms)
        {
            return Some(left_ms);
        }
        // A very short run may end before its first fault, and then has no verdict.
        let shortest_ms = if is_fixed { full_ms } else { full_ms.min(SHORTENED_MS_MIN) };
        (left_ms >= shortest_ms).then_some(full_ms.min(left_ms))
    }

    /// Lets a run draw its conditions, unless it is the profile's turn to have the usual ones.
    fn vary(&mut self, request: &mut RunRequest, settings: &Settings) {
        let is_default = self.profile.name == DEFAULT;
        let options = &mut request.options;
        let is_slow = settings.run_ms > SLOW_RUN_MS && settings.budget_ms >= SLOW_RUNS_MIN * settings.run_ms;
        let usual_turn = u64::from(is_slow && is_default && options.vary.contains(&Variation::All));
        // If no program can be stalled, a usual run with stalls would only repeat that of the default profile.
        let is_usual = self.draws % USUAL_CYCLE == usual_turn && self.request != with_stalls().into();
        let is_free = options.vary.is_empty() && options.nemesis.is_empty() && request.schedule.is_none();
        if is_usual && is_default {
            options.vary.retain(|variation| *variation != Variation::All);
        } else if is_free && !is_usual {
            options.vary = VARY_ALL_BUT_SETUP.into();
        }
        self.draws += 1;
    }

    /// Returns the fault kinds and the episodes that a run of `time_ms` begins with.
    fn first(&self, tonight: &Record, left_ms: u64, time_ms: u64) -> Vec<String> {
        let covered = ProfileStats::sum(tonight.profiles.values());
        let mut first = Vec::new();
        // The first half of even a short night is left to the draws.
        if left_ms <= tonight.settings.budget_ms / 2 {
            first = missing_kinds(&covered, left_ms / time_ms.max(1), tonight.launched);
        }
        first.extend(self.rare_episode(&tonight.profiles[&self.profile.name], &covered, tonight.launched));
        first
    }

    /// Now and then, returns for `--first` an episode that under a tenth of the profile's runs have reached.
    fn rare_episode(&self, tonight: &ProfileStats, night: &ProfileStats, turn: u64) -> Option<String> {
        // A profile with few runs goes by the whole night.
        let mut all = self.past.clone();
        all.add(if all.counts.runs + tonight.counts.runs < OWN_RUNS_MIN { night } else { tonight });
        // At first, nearly all episodes are rare.
        if !turn.is_multiple_of(RARE_EPISODE_CYCLE) || all.counts.runs < RARE_DIVISOR {
            return None;
        }
        let rare = all
            .situations
            .iter()
            .filter(|(name, hits)| **hits * RARE_DIVISOR < all.counts.runs && can_come_first(name));
        let (name, _) = rare.choose(&mut generator(turn, Stream::Settings))?;
        Some(name.clone())
    }
}

/// The name under which coverage counts a scenario.
pub(crate) fn scenario_situation(name: &str) -> String {
    format!("scenario {name}")
}

/// Returns for `--first` some of the fault kinds that a role has not had tonight. The draws bring most kinds by
/// themselves, so this waits until time is short. The kinds take turns, since some may be out of reach.
fn missing_kinds(night: &ProfileStats, runs_left: u64, turn: u64) -> Vec<String> {
    let mut kinds = BTreeSet::new();
    let mut empty_cells = 0;
    for (kind, cell) in night.by_role.roles.values().flatten() {
        if cell.faults == 0 && can_come_first(kind) {
            kinds.insert(kind.clone());
            empty_cells += 1;
        }
    }
    // The last few runs are a reserve.
    let due = RUNS_PER_MISSING_KIND * (empty_cells + 1) / runs_left.max(1);
    let mut kinds = Vec::from_iter(kinds);
    kinds.shuffle(&mut generator(turn, Stream::Settings));
    kinds.truncate(FIRST_KINDS_MAX.min(due.try_into().unwrap_or(usize::MAX)));
    kinds
}

fn hits(stats: &ProfileStats, situation: &str) -> u64 {
    stats.situations.get(situation).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profiles::required;

    const VARY_ALL: &str = "--vary=all";
    const STALLS: &str = "--faults=all,stalls";

    fn options(draw: Option<Draw>) -> Options {
        draw.unwrap().recipe.request.run().unwrap().options.clone()
    }

    fn night(weights: [f64; 2]) -> Record {
        let mut record = Record::default();
        record.settings.run_ms = 10_000;
        record.settings.config.profiles =
            vec![required("a", weights[0], vec![]), required("b", weights[1], vec![])];
        record
    }

    /// Returns how many of 100 runs go to profile `a`.
    fn share(past: &[Record], mut record: Record) -> u64 {
        let mut scheduler = Scheduler::new(past, &mut record);
        for _ in 0..100 {
            let draw = scheduler.draw(&record, u64::MAX, |_| 0).unwrap();
            let counts = &mut record.profiles.get_mut(&draw.profile).unwrap().counts;
            counts.runs += 1;
            counts.time_ms += draw.time_ms;
        }
        record.profiles["a"].counts.runs
    }

    #[test]
    fn time_follows_the_weights() {
        assert!((74..=76).contains(&share(&[], night([3.0, 1.0]))));
    }

    #[test]
    fn a_light_profile_neither_grows_nor_runs_beyond_its_share() {
        // Each run has 40 s of set-up, and would grow to 100 s.
        for (budget_ms, expected) in
            [(300_000, ("a", 100_000)), (600_000, ("b", 10_000)), (36_000_000, ("b", 100_000))]
        {
            let mut record = night([97.0, 3.0]);
            record.settings.config.profiles[1].optional = true;
            (record.settings.budget_ms, record.settings.run_ms_max) = (budget_ms, 100_000);
            let mut scheduler = Scheduler::new(&[], &mut record);
            scheduler.note_setup(40_000);
            scheduler.entries[1].offset_ms = 1;
            record.profiles.get_mut("a").unwrap().counts.time_ms = 50_000;
            let draw = scheduler.draw(&record, budget_ms - 50_000, |_| 0).unwrap();
            assert_eq!((draw.profile.as_str(), draw.time_ms), expected);
        }
    }

    #[test]
    fn a_profile_as_heavy_as_the_default_one_runs_second() {
        for seed in 0..20 {
            let mut record = night([2.0, 4.0]);
            record.settings.seed = seed;
            record.settings.config.profiles.push(required(DEFAULT, 4.0, vec![]));
            let mut scheduler = Scheduler::new(&[], &mut record);
            let running_ms = |profile: &str| if profile == DEFAULT { 10_000 } else { 0 };
            assert_eq!(scheduler.draw(&record, u64::MAX, running_ms).unwrap().profile, "b");
        }
    }

    #[test]
    fn a_run_starts_with_an_episode_that_earlier_nights_lacked_and_late_also_with_a_missing_kind() {
        let (mut past, mut record) = (night([1.0, 0.0]), night([1.0, 0.000_001]));
        let stats = past.profiles.entry("a".to_owned()).or_default();
        stats.counts.runs = 10;
        let situations = [("figure-8", 0), ("disk fault", 0), ("kill fault", 4), ("leader change", 0)];
        stats.situations.extend(situations.map(|(name, hits)| (name.to_owned(), hits)));
        let table = serde_json::json!({"nodes": {"disk": {"faults": 0}, "kill": {"faults": 1}}});
        record.profiles.entry("a".to_owned()).or_default().by_role.roles =
            serde_json::from_value(table).unwrap();
        let mut scheduler = Scheduler::new(&[past], &mut record);
        for (budget_ms, left_ms, expected) in [
            (3_600_000, 600_000, "figure-8"),
            (3_600_000, 50_000, "disk,figure-8"),
            (90_000, 50_000, "figure-8"),
        ] {
            record.settings.budget_ms = budget_ms;
            assert_eq!(options(scheduler.draw(&record, left_ms, |_| 0)).first.join(","), expected);
        }
    }

    #[test]
    fn a_new_profile_starts_with_what_the_others_did_not_reach() {
        let mut record = night([1.0, 1.0]);
        let stats = record.profiles.entry("a".to_owned()).or_default();
        (stats.counts.runs, stats.counts.time_ms) = (10, 1_000_000);
        stats.situations.extend([("figure-8".to_owned(), 0), ("late-votes".to_owned(), 1)]);
        let draw = Scheduler::new(&[], &mut record).draw(&record, u64::MAX, |_| 0).unwrap();
        assert_eq!(draw.profile, "b");
        assert_eq!(options(Some(draw)).first, ["figure-8"]);
    }

    #[test]
    fn the_runs_after_the_first_draw_their_conditions() {
        let mut record = night([1.0, 0.000_001]);
        let mut scheduler = Scheduler::new(&[], &mut record);
        let is_focused =
            [(); 4].map(|()| options(scheduler.draw(&record, u64::MAX, |_| 0)).vary == VARY_ALL_BUT_SETUP);
        assert_eq!(is_focused, [false, true, true, true]);
    }

    #[test]
    fn the_last_run_is_shortened_but_not_to_nothing() {
        let mut record = night([1.0, 1.0]);
        let mut scheduler = Scheduler::new(&[], &mut record);
        let times =
            [60_000, 9_000, 2_000].map(|left_ms| Some(scheduler.draw(&record, left_ms, |_| 0)?.time_ms));
        assert_eq!(times, [Some(10_000), Some(9_000), None]);
    }

    #[test]
    fn runs_grow_in_steps_to_ten_episodes_unless_their_length_was_chosen() {
        for (run_ms_max, lengths_ms, expected) in [
            (60_000, &[2_000, 3_000, 40_000][..], 30_000),
            (60_000, &[9_000], 60_000),
            (60_000, &[500], 10_000),
            (60_000, &[], 10_000),
            (0, &[9_000], 10_000),
        ] {
            let mut record = night([1.0, 0.000_001]);
            record.settings.run_ms_max = run_ms_max;
            let mut scheduler = Scheduler::new(&[], &mut record);
            scheduler.note_episodes("a", lengths_ms);
            assert_eq!(scheduler.draw(&record, u64::MAX, |_| 0).unwrap().time_ms, u64::min(expected, 20_000));
            for _ in 0..9 {
                scheduler.note_episodes("a", lengths_ms);
            }
            assert_eq!(scheduler.draw(&record, u64::MAX, |_| 0).unwrap().time_ms, expected);
        }
    }

    #[test]
    fn runs_outgrow_a_slow_start_and_the_last_one_takes_the_rest() {
        let mut record = night([1.0, 0.000_001]);
        record.settings.run_ms_max = 150_000;
        record.settings.budget_ms = 600_000;
        let mut scheduler = Scheduler::new(&[], &mut record);
        assert_eq!(scheduler.draw(&record, 14_000, |_| 0).unwrap().time_ms, 10_000);
        scheduler.note_setup(5_000);
        scheduler.note_setup(40_000);
        let times = [600_000, 110_000, 105_000]
            .map(|left_ms| scheduler.draw(&record, left_ms, |_| 0).unwrap().time_ms);
        assert_eq!(times, [70_000, 70_000, 105_000]);
    }

    #[test]
    fn a_slow_system_draws_its_first_run_and_has_the_usual_one_second() {
        for (run_ms, expected) in [(30_000, [false, true, true]), (120_000, [true, false, true])] {
            let mut record = Record::default();
            record.settings.run_ms = run_ms;
            record.settings.budget_ms = 600_000;
            record.settings.config.profiles = vec![required(DEFAULT, 1.0, vec![VARY_ALL.to_owned()])];
            let mut scheduler = Scheduler::new(&[], &mut record);
            let draws = [(); 3].map(|()| scheduler.draw(&record, u64::MAX, |_| 0).unwrap());
            assert_eq!(draws.map(|draw| options(Some(draw)).vary == [Variation::All]), expected);
        }
    }

    #[test]
    fn a_crash_test_gets_the_time_of_four_runs_unless_their_length_was_chosen() {
        for (run_ms_max, expected) in [(60_000, "--time=40s"), (0, "--time=10s")] {
            let mut record = night([1.0, 0.000_001]);
            record.settings.budget_ms = 3_600_000;
            (record.settings.run_ms_max, record.settings.config.profiles[0].is_crash_test) =
                (run_ms_max, true);
            let draw = Scheduler::new(&[], &mut record).draw(&record, u64::MAX, |_| 0).unwrap();
            assert_eq!(
                (draw.recipe.crash_test.as_deref(), draw.recipe.stored().request[1].as_str()),
                (Some("a"), expected)
            );
        }
    }

    #[test]
    fn a_profile_gives_up_stalls_only_if_it_has_another_purpose() {
        let mut record = Record::default();
        record.settings.run_ms = 10_000;
        record.settings.config.profiles = vec![
            required("snapshots", 1.0, vec!["--nemesis=lagging-follower".into(), STALLS.into()]),
            required("stalls", 0.000_001, vec![STALLS.into()]),
        ];
        for profile in &mut record.settings.config.profiles {
            profile.optional = true;
        }
        let mut scheduler = Scheduler::new(&[], &mut record);
        assert_eq!(scheduler.give_up_stalls(), ["stalls"]);
        let args = scheduler.draw(&record, u64::MAX, |_| 0).unwrap().recipe.stored().request;
        assert!(args[0] == "--nemesis=lagging-follower" && !args.contains(&STALLS.to_owned()), "{args:?}");
    }

    #[test]
    fn only_an_optional_profile_gives_up_a_speed_that_is_too_high() {
        for (optional, expected) in [(true, "--speed=5"), (false, "--speed=10")] {
            let mut record = night([1.0, 0.000_001]);
            record.settings.config.profiles[0] =
                Profile { optional, ..required("a", 1.0, vec!["--speed=10".into()]) };
            let mut scheduler = Scheduler::new(&[], &mut record);
            scheduler.slow_down("a");
            assert_eq!(
                scheduler.draw(&record, u64::MAX, |_| 0).unwrap().recipe.stored().request[0],
                expected
            );
        }
    }

    #[test]
    fn shards_divide_the_scenarios() {
        let [first, second] = ["1/2", "2/2"].map(|shard| {
            let mut record = night([1.0, 1.0]);
            record.settings.shard = shard.parse().unwrap();
            record.settings.config.profiles[0].scenarios.push("all".to_owned());
            BTreeSet::from_iter(
                Scheduler::new(&[], &mut record).entries[0].scenarios.iter().map(|scenario| scenario.name),
            )
        });
        assert!(first.is_disjoint(&second));
        assert_eq!(first.len() + second.len(), catalog().count());
    }

    #[test]
    fn the_default_profile_runs_first_whatever_its_weight() {
        let mut record = night([1e6, 1e-6]);
        record.settings.config.profiles[1].name = DEFAULT.to_owned();
        let mut scheduler = Scheduler::new(&[], &mut record);
        let drawn =
            [0, 1].map(|running_ms| scheduler.draw(&record, u64::MAX, |_| running_ms).unwrap().profile);
        assert_eq!(drawn, [DEFAULT, "a"]);
    }
}
