//! Shares the time among profiles: the next run goes to the profile with the least time per unit of weight.
//! The default profile always gets the first run.
//!
//! A profile's first run has the usual conditions and all episodes. The later ones draw their conditions and repeat a
//! few episodes, because a deep bug needs many turns of one. Some start with what the night has not reached.
//!
//! Every run pays for a start, and opens with the same kinds of episodes. If episodes or starts are slow, a short run
//! has little else, so the profile's runs grow.

use std::collections::{BTreeSet, VecDeque};

use ordeal_base::rng::{Stream, generator};
use ordeal_harness_store::scenario::{Scenario, catalog};
use ordeal_plan::Options;
use ordeal_run::episodes::can_come_first;
use rand::RngExt;
use rand::seq::{IteratorRandom, SliceRandom};

use super::child_run::scenario_situation;
use super::config::{Profile, Settings, Time};
use super::profiles::{DEFAULT, FAST_OUTAGES, STALLS, VARY_ALL};
use super::record::{ProfileStats, Recipe, Record};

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
const VARY_ALL_BUT_SETUP: &str =
    "--vary=load,waits,syncs,clocks,healing,workload,episodes,faults,rate,actions";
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
    pub(super) recipe: Recipe,
    pub(super) time_ms: u64,
}

struct Entry {
    profile: Profile,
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

            let is_named = |scenario: &&Scenario| {
                profile.scenarios.iter().any(|name| name == "all" || name == scenario.name)
            };
            let named = Vec::from_iter(catalog().filter(is_named));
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
            let offset_ms = if is_main || profile.has_flag("--upgrade-from") {
                0
            } else {
                let runs = if profile.is_crash_test { CRASH_TEST_RUNS } else { 1 };
                rng.random_range(1..=runs * settings.run_ms.max(1))
            };
            entries.push(Entry {
                profile: profile.clone(),
                past: sum,
                offset_ms,
                draws: 0,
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
        let covered = ProfileStats::sum(tonight.profiles.values());
        let setup_ms = self.setup_ms;
        let candidates = self.entries.iter_mut().filter_map(|entry| {
            let stats = tonight.profiles.get(&entry.profile.name).filter(|stats| stats.skipped.is_none())?;
            let time_ms = entry.time_ms(settings, left_ms, setup_ms)?;
            let spent_ms = stats.counts.time_ms + running_ms(&entry.profile.name) + entry.offset_ms;
            let weight = entry.profile.weight;
            let is_first = entry.profile.name == DEFAULT && stats.counts.runs + running_ms(DEFAULT) == 0;
            Some((if is_first { f64::NEG_INFINITY } else { spent_ms as f64 / weight }, time_ms, entry))
        });
        let (_, time_ms, entry) = candidates.min_by(|a, b| a.0.total_cmp(&b.0))?;
        let mut args = entry.profile.args.clone();
        args.push(format!("--seed={}", settings.shard.seed(u64::from(settings.seed) + tonight.launched)));
        let profile = entry.profile.name.clone();
        if entry.profile.is_crash_test {
            args.push(format!("--time={}", Time(time_ms)));
            let recipe = Recipe {
                profile: Some(profile.clone()),
                crash_test: Some(profile.clone()),
                ..Recipe::of_run(args)
            };
            return Some(Draw { profile, recipe, time_ms });
        } else if let Some(scenario) = entry.scenarios.front() {
            args.push(format!("--scenario={}", scenario.name));
            entry.scenarios.rotate_left(1);
        } else if entry.profile.time.is_some() || !entry.profile.has_flag("--schedule") {
            args.push(format!("--time={}", Time(time_ms)));
            let is_free =
                ["--vary", "--nemesis", "--schedule"].iter().all(|flag| !entry.profile.has_flag(flag));
            let is_slow =
                settings.run_ms > SLOW_RUN_MS && settings.budget_ms >= SLOW_RUNS_MIN * settings.run_ms;
            let usual_turn =
                u64::from(is_slow && profile == DEFAULT && args.iter().any(|arg| arg == VARY_ALL));
            // If no program can be stalled, a usual run with stalls would only repeat that of the default profile.
            let is_usual = entry.draws % USUAL_CYCLE == usual_turn && entry.profile.args != [STALLS];
            if is_usual && profile == DEFAULT {
                args.retain(|arg| arg != VARY_ALL);
            } else if is_free && !is_usual {
                args.push(VARY_ALL_BUT_SETUP.to_owned());
            }
            entry.draws += 1;
            // The first half of even a short night is left to the draws.
            let mut first = Vec::new();
            if left_ms <= settings.budget_ms / 2 {
                first = missing_kinds(&covered, left_ms / time_ms.max(1), tonight.launched);
            }
            first.extend(entry.rare_episode(&tonight.profiles[&profile], &covered, tonight.launched));
            args.extend((!first.is_empty()).then(|| format!("--first={}", first.join(","))));
        }
        let is_speed_chosen = profile == FAST_OUTAGES;
        let recipe = Recipe {
            profile: Some(profile.clone()),
            is_speed_chosen,
            ..Recipe::of_run(settings.config.with_speed(args))
        };
        Some(Draw { profile, recipe, time_ms })
    }

    /// Halves the speed of an optional profile that has its own, because a run found it too high.
    pub(super) fn slow_down(&mut self, profile: &str) {
        let entries = self.entries.iter_mut().filter(|it| it.profile.name == profile && it.profile.optional);
        for arg in entries.flat_map(|entry| &mut entry.profile.args) {
            if let Some(Ok(speed)) = arg.strip_prefix("--speed=").map(str::parse::<u32>) {
                *arg = format!("--speed={}", (speed / 2).max(1));
            }
        }
    }

    /// Lets the optional profiles go on without stalls. Returns the names of those that have nothing else.
    pub(super) fn give_up_stalls(&mut self) -> Vec<String> {
        let mut pointless = Vec::new();
        for Entry { profile, .. } in &mut self.entries {
            if !profile.optional {
                continue;
            }
            if profile.args == [STALLS] {
                pointless.push(profile.name.clone());
            }
            profile.args.retain(|arg| arg != STALLS);
        }
        pointless
    }

    /// Counts time against a profile's share, for a run that its results leave out.
    pub(super) fn charge(&mut self, profile: &str, time_ms: u64) {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.profile.name == profile) {
            entry.offset_ms += time_ms;
        }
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
}

impl Entry {
    /// The length of the next run, shortened to `left_ms` where that does not change its meaning.
    fn time_ms(&self, settings: &Settings, left_ms: u64, setup_ms: Option<u64>) -> Option<u64> {
        let scenario_ms = self.scenarios.front().map(|scenario| u64::from(scenario.seconds) * 1_000);
        let is_fixed = scenario_ms.is_some()
            || ["--schedule", "--require", "--require-ops"].iter().any(|flag| self.profile.has_flag(flag));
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
        let grown_ms = needed_ms.next_multiple_of(1_000).min(settings.run_ms_max);
        let full_ms =
            scenario_ms.or(self.profile.time.map(|time| time.0)).unwrap_or(settings.run_ms.max(grown_ms));
        // The last run takes the rest, if another would be mostly its start and its end. Until one has passed, it
        // might not end in time.
        let may_stretch = !is_fixed && self.profile.time.is_none() && settings.run_ms_max > 0;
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
    use crate::nightly::profiles::required;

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
            (3_600_000, 600_000, "--first=figure-8"),
            (3_600_000, 50_000, "--first=disk,figure-8"),
            (90_000, 50_000, "--first=figure-8"),
        ] {
            record.settings.budget_ms = budget_ms;
            assert_eq!(
                scheduler.draw(&record, left_ms, |_| 0).unwrap().recipe.args.last().unwrap(),
                expected
            );
        }
    }

    #[test]
    fn a_new_profile_starts_with_what_the_others_did_not_reach() {
        let mut record = night([1.0, 1.0]);
        let stats = record.profiles.entry("a".to_owned()).or_default();
        (stats.counts.runs, stats.counts.time_ms) = (10, 1_000_000);
        stats.situations.extend([("figure-8".to_owned(), 0), ("late-votes".to_owned(), 1)]);
        let draw = Scheduler::new(&[], &mut record).draw(&record, u64::MAX, |_| 0).unwrap();
        assert_eq!(
            (draw.profile.as_str(), draw.recipe.args.last().unwrap().as_str()),
            ("b", "--first=figure-8")
        );
    }

    #[test]
    fn the_runs_after_the_first_draw_their_conditions() {
        let mut record = night([1.0, 0.000_001]);
        let mut scheduler = Scheduler::new(&[], &mut record);
        let is_focused = [(); 4].map(|()| {
            scheduler
                .draw(&record, u64::MAX, |_| 0)
                .unwrap()
                .recipe
                .args
                .contains(&VARY_ALL_BUT_SETUP.to_owned())
        });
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
            assert_eq!(draws.map(|draw| draw.recipe.args[0] == VARY_ALL), expected);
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
                (draw.recipe.crash_test.as_deref(), draw.recipe.args[1].as_str()),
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
        let args = scheduler.draw(&record, u64::MAX, |_| 0).unwrap().recipe.args;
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
            assert_eq!(scheduler.draw(&record, u64::MAX, |_| 0).unwrap().recipe.args[0], expected);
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
