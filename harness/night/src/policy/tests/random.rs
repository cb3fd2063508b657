//! Seeded random nights. The simulator checks each step, and the tests here check what the nights add up to.
//!
//! `ORDEAL_NIGHT_SEED=N` runs one seed alone.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::LazyLock;

use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_plan::Schedule;
use ordeal_results::artifacts::{RealTimeReplay, Recurrence};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::simulator::{Mishap, Process, World, simulate};
use super::{broken_off, crash, failing, record, run, violation};
use crate::config::{Config, Profile, Settings};
use crate::merge::{Source, add_records};
use crate::nights;
use crate::outcome::Outcome;
use crate::policy::scheduler::EXCESS_DIVISOR;
use crate::policy::{JobResult, Work};
use crate::profiles::{DEFAULT, required};
use crate::record::Record;
use crate::report::exit_of_night;
use crate::task::Purpose;

const NAMES: [&str; 5] = [DEFAULT, "b", "c", "d", "e"];

static SCHEDULE: LazyLock<Schedule> = LazyLock::new(|| "1 kill n1 for 1\n2 kill n2 for 1".parse().unwrap());
static BUGS: LazyLock<[Problem; 4]> =
    LazyLock::new(|| [violation("stale read"), violation("lost write"), crash("torn log"), crash("no lock")]);
static MISHAPS: LazyLock<[Problem; 4]> = LazyLock::new(|| {
    [Cause::SetUp, Cause::Undecided, Cause::Requirement, Cause::OwnBug]
        .map(|cause| Problem::of(cause, "a mishap"))
});

#[test]
fn some_random_nights_keep_the_invariants() {
    run_seeds(0..300);
}

/// Each seed has at least one night.
#[test]
#[ignore = "long"]
fn ten_thousand_random_nights_keep_the_invariants() {
    std::thread::scope(|scope| {
        scope.spawn(|| run_seeds(0..5_000));
        run_seeds(5_000..10_000);
    });
}

fn run_seeds(mut seeds: Range<u64>) {
    if let Ok(seed) = std::env::var("ORDEAL_NIGHT_SEED") {
        let seed = seed.parse().unwrap();
        seeds = seed..seed + 1;
    }
    for seed in seeds {
        let mut rng = Pcg64::seed_from_u64(seed);
        let checked = std::panic::catch_unwind(move || match seed % 10 {
            0 => resuming_and_sharding_keep_the_verdict(&mut rng),
            1..=3 => profiles_get_their_shares(&mut rng),
            _ => any_results_are_accounted_for(&mut rng),
        });
        assert!(checked.is_ok(), "ORDEAL_NIGHT_SEED={seed} repeats it");
    }
}

/// Anything may happen to any process, on one or two nights in a row.
fn any_results_are_accounted_for(rng: &mut Pcg64) {
    let mut records = Vec::<Record>::new();
    for id in ["first", "second"].into_iter().take(1 + usize::from(rng.random_ratio(1, 5))) {
        let mut settings = settings(rng, 60..400);
        settings.fail_fast = rng.random_ratio(1, 8);
        settings.chooses_speed = rng.random();
        settings.config.triage_percent = Some(rng.random_range(0..=90));
        if rng.random_ratio(1, 8) {
            settings.config.canary = Some(vec!["--read-level=stale".to_owned()]);
        }
        let accepted = BUGS.choose(rng).unwrap();
        let entry = serde_json::json!({"signature": accepted.signature, "reason": "filed"});
        settings.config.known.push(serde_json::from_value(entry).unwrap());
        let mishaps = mishaps(rng, settings.budget_ms);
        let previous = records.last().map(|record| record.id.clone());
        records.push(Record { previous, ..record(id, settings) });
        let trouble = rng.random_range(0.0..0.6);
        let mut world = Wild { rng, trouble };
        records = simulate(records, &mut world, &mishaps);
        let tonight = &records[records.len() - 1..];
        for bug in BUGS.iter().filter(|bug| tonight[0].groups.contains_key(&bug.signature)) {
            let is_accepted = bug.signature == accepted.signature;
            assert_eq!(failing(tonight).contains(&bug.signature), !is_accepted);
            assert!(is_accepted || [10, 12, 16].contains(&exit_of_night(tonight)));
        }
    }
}

/// All runs pass, but starts and episodes may be slow.
fn profiles_get_their_shares(rng: &mut Pcg64) {
    let settings = settings(rng, 120..1_500);
    let setup_ms = rng.random_range(0..settings.run_ms);
    let mut world = Steady { setup_ms, episode_ms: rng.random_range(500..20_000), ..Steady::default() };
    let night = simulate(vec![record("night", settings.clone())], &mut world, &[]).remove(0);
    let profiles = &settings.config.profiles;
    let weights: f64 = profiles.iter().map(|profile| profile.weight).sum();
    let night_ms = settings.budget_ms * settings.jobs;
    let longest_ms = 3 * settings.run_ms_max / 2 + 2 * setup_ms;
    for profile in profiles {
        let share_ms = night_ms as f64 * profile.weight / weights;
        let time_ms = night.profiles[&profile.name].counts.time_ms as f64;
        let describe =
            || format!("{} has {time_ms} ms, with {setup_ms} ms of set-up and {settings:?}", profile.name);
        // The set-up is not known before the first run has ended, and a required profile has a run in any case.
        let excess_ms = (night_ms / EXCESS_DIVISOR).max(settings.run_ms) + settings.jobs * setup_ms;
        // The heaviest takes what the others cannot use.
        let is_heaviest = profiles.iter().all(|other| other.weight <= profile.weight);
        assert!(is_heaviest || time_ms <= share_ms + excess_ms as f64, "{}", describe());
        let lack_ms = (profiles.len() as u64 + settings.jobs) * longest_ms;
        assert!(time_ms >= share_ms - lack_ms as f64, "{}", describe());
    }
}

/// Each profile has a fixed behaviour, and the night is long enough to meet all of them.
fn resuming_and_sharding_keep_the_verdict(rng: &mut Pcg64) {
    let profiles = NAMES[..3].iter().map(|name| required(name, 1.0, Vec::new())).collect();
    let settings = Settings {
        budget_ms: 600_000,
        run_ms: 30_000,
        jobs: rng.random_range(1..=2),
        chooses_speed: true,
        seed: rng.random(),
        config: Config { profiles, triage_percent: Some(0), ..Config::default() },
        ..Settings::default()
    };
    let all = [
        Behaviour::Passes,
        Behaviour::FailsToStartOnce,
        Behaviour::FailsIfFast,
        Behaviour::Crashes,
        Behaviour::Violates,
    ];
    let behaviours = [(); 3].map(|()| *all.choose(rng).unwrap());
    let night = |id, settings: &Settings, mishaps: &[(u64, Mishap)]| {
        let mut world = Steady { setup_ms: 1_000, behaviours: behaviours.into(), ..Steady::default() };
        (simulate(vec![record(id, settings.clone())], &mut world, mishaps), world.seeds)
    };
    let verdict = |night: &[Record]| (exit_of_night(night), failing(night));
    let (whole, _) = night("whole", &settings, &[]);
    let (resumed, _) = night("resumed", &settings, &mishaps(rng, settings.budget_ms / 3));
    assert_eq!(verdict(&resumed), verdict(&whole), "resumed, with {behaviours:?}");

    let [(first, seeds), (second, other_seeds)] = [("a", "1/2"), ("b", "2/2")]
        .map(|(id, shard)| night(id, &Settings { shard: shard.parse().unwrap(), ..settings.clone() }, &[]));
    assert!(seeds.is_disjoint(&other_seeds));
    let operations = first[0].counts().operations + second[0].counts().operations;
    let sources = [second, first].map(|records| Source { dir: Path::new(""), records });
    let mut merged = Vec::new();
    add_records(&mut merged, &[&sources[0], &sources[1], &sources[0]]);
    let merged = nights::newest(&merged);
    assert_eq!(verdict(merged), verdict(&whole), "merged, with {behaviours:?}");
    assert_eq!(merged.iter().map(|record| record.counts().operations).sum::<u64>(), operations);
}

/// Draws settings as `ordeal nightly` derives them from a budget of so many seconds.
fn settings(rng: &mut Pcg64, seconds: Range<u64>) -> Settings {
    let budget_ms = 1_000 * rng.random_range(seconds);
    let mut profiles = Vec::new();
    for name in &NAMES[..rng.random_range(1..=NAMES.len())] {
        let weights: &[f64] = if *name == DEFAULT { &[4.0, 60.0] } else { &[0.5, 1.0, 2.0] };
        let optional = *name != DEFAULT && rng.random_ratio(3, 4);
        let is_crash_test = optional && rng.random_ratio(1, 10);
        profiles.push(Profile {
            optional,
            is_crash_test,
            ..required(name, *weights.choose(rng).unwrap(), Vec::new())
        });
    }
    Settings {
        budget_ms,
        run_ms: (budget_ms / 8_000).min(30) * 1_000,
        run_ms_max: (budget_ms / 3_000).min(300) * 1_000,
        jobs: rng.random_range(1..=2),
        seed: rng.random(),
        config: Config { profiles, ..Config::default() },
        ..Settings::default()
    }
}

fn mishaps(rng: &mut Pcg64, until_ms: u64) -> Vec<(u64, Mishap)> {
    let mut mishaps = Vec::new();
    for _ in 0..rng.random_range(0..=2) {
        mishaps
            .push((rng.random_range(0..until_ms), *[Mishap::Interrupt, Mishap::Kill].choose(rng).unwrap()));
    }
    mishaps.sort_by_key(|(at_ms, _)| *at_ms);
    mishaps
}

/// Returns the result of a job whose run or crash test has these problems.
fn outcome_of(work: &Work, problems: Vec<Problem>, load_ms: u64) -> Outcome {
    let mut outcome = run(problems, load_ms, &SCHEDULE);
    match work {
        Work::Test { recipe, .. } if recipe.crash_test.is_some() => outcome.run = None,
        _ => outcome.run.as_mut().unwrap().speed = speed_of(work),
    }
    outcome
}

fn speed_of(work: &Work) -> Option<u32> {
    let Work::Test { recipe, .. } = work else { return None };
    recipe.request.run()?.options.speed.map(|speed| speed.factor()).filter(|factor| *factor > 1)
}

/// Draws each result anew.
struct Wild<'a> {
    rng: &'a mut Pcg64,
    /// The chance that a process does not simply pass.
    trouble: f64,
}

impl Wild<'_> {
    fn bugs(&mut self) -> Vec<Problem> {
        let count = self.rng.random_range(1..=2);
        let mut bugs = Vec::from_iter(BUGS.sample(self.rng, count).cloned());
        bugs.sort_by_key(|bug| bug.cause.rank());
        bugs
    }

    fn failing_replays(&mut self) -> Vec<Outcome> {
        if self.rng.random_bool(self.trouble) { vec![run(self.bugs(), 5_000, &SCHEDULE)] } else { Vec::new() }
    }
}

impl World for Wild<'_> {
    fn process(&mut self, purpose: &Purpose, work: &Work, time_ms: u64) -> Process {
        let mut takes_ms = Some(time_ms + self.rng.random_range(100..10_000));
        if let Work::Shrink { .. } = work {
            let schedule = self.rng.random_bool(0.7).then(|| "1 kill n1 for 1".parse().unwrap());
            let failures = schedule.as_ref().map(|_| run(self.bugs(), 1_000, &SCHEDULE).failures);
            return Process {
                takes_ms,
                result: JobResult::Shrink {
                    schedule,
                    rate: Default::default(),
                    failures,
                    replays: self.failing_replays(),
                },
            };
        }
        let mut replays = Vec::new();
        let mut outcome = outcome_of(work, Vec::new(), time_ms);
        match self.rng.random_bool(self.trouble).then(|| self.rng.random_range(0..10)) {
            None => {}
            Some(0) => takes_ms = None,
            Some(1) => {
                outcome = Outcome { is_refused: self.rng.random(), ..broken_off(MISHAPS[0].clone()) };
                takes_ms = Some(3_000);
            }
            Some(2 | 3) => {
                outcome = outcome_of(work, vec![MISHAPS.choose(self.rng).unwrap().clone()], time_ms);
            }
            Some(4) => {
                if let Some(run) = &mut outcome.run {
                    run.has_few_operations = self.rng.random();
                    run.stall_obstacle = self.rng.random_ratio(1, 4).then(|| "no symbols".to_owned());
                }
            }
            Some(_) => {
                let load_ms = self.rng.random_range(1..=time_ms.max(1));
                outcome = outcome_of(work, self.bugs(), load_ms);
                takes_ms = Some(load_ms + 2_000);
                if let Some(run) = outcome.run.as_mut().filter(|run| run.speed.is_some()) {
                    replays = self.failing_replays();
                    let result =
                        if replays.is_empty() { Recurrence::NotRecurred } else { Recurrence::OtherFailure };
                    run.at_speed_1 =
                        Some(RealTimeReplay { result, time_ms: 1_000, ..RealTimeReplay::default() });
                }
            }
        }
        if let Some(run) = &mut outcome.run {
            run.failover_ms = Some(4_000 / u64::from(run.speed.unwrap_or(1)));
        }
        if let Purpose::Stored { signature, .. } | Purpose::Replay { signature, .. } = purpose {
            let has_recurred = outcome.problems().any(|problem| problem.signature == *signature);
            outcome.has_recurred = (has_recurred || outcome.code == 0).then_some(has_recurred);
        }
        Process { takes_ms, result: JobResult::Test { outcome, replays } }
    }
}

#[derive(Debug, Clone, Copy)]
enum Behaviour {
    Passes,
    FailsToStartOnce,
    /// It is correct, but does not work at a higher speed.
    FailsIfFast,
    Crashes,
    Violates,
}

/// Gives a profile the same result each time.
#[derive(Default)]
struct Steady {
    setup_ms: u64,
    episode_ms: u64,
    /// In the order of [`NAMES`]. The others pass.
    behaviours: Vec<Behaviour>,
    started: BTreeSet<usize>,
    seeds: BTreeSet<u64>,
}

impl World for Steady {
    fn process(&mut self, _: &Purpose, work: &Work, time_ms: u64) -> Process {
        let Work::Test { recipe, .. } = work else { panic!("triage has no time") };
        self.seeds.extend(recipe.request.run().and_then(|request| request.options.seed));
        let index = NAMES.iter().position(|name| recipe.profile.as_deref() == Some(name)).unwrap();
        let is_first = self.started.insert(index);
        let problem = match self.behaviours.get(index).unwrap_or(&Behaviour::Passes) {
            Behaviour::FailsToStartOnce if is_first => Some(&MISHAPS[0]),
            Behaviour::FailsIfFast if speed_of(work).is_some() => Some(&BUGS[3]),
            Behaviour::Crashes => Some(&BUGS[2]),
            Behaviour::Violates => Some(&BUGS[0]),
            _ => None,
        };
        let mut outcome = outcome_of(work, Vec::from_iter(problem.cloned()), time_ms);
        if let Some(run) = &mut outcome.run {
            run.episodes_ms = vec![self.episode_ms];
            run.failover_ms = Some(4_000 / u64::from(run.speed.unwrap_or(1)));
        }
        Process {
            takes_ms: Some(time_ms + self.setup_ms),
            result: JobResult::Test { outcome, replays: Vec::new() },
        }
    }
}
