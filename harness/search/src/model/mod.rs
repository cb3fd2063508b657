//! Compares the chooser with the weighted draws of commit 96000fc, on a model of a cluster.
//!
//! A bug is a *pattern* of one to four steps that follow each other. Patterns are drawn uniformly from the steps that both
//! can take, and the figure is the time of walks until a pattern first occurs. The model knows nothing of timing or crash
//! points, and both pay the same for a step. To see the figures:
//!
//! ```sh
//! cargo test -p ordeal-search model -- --nocapture
//! ```

pub(crate) mod cluster;
mod weighted;

use std::collections::BTreeMap;

use ordeal_plan::KindSet;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use self::cluster::{Cluster, Event, FAMILIES, offers};
use crate::step::Target;
use crate::{Chooser, Kind, Ledger, Portion, Progress, swarm};

const PATTERNS_OF_EACH_LENGTH: usize = 30_000;
/// A pattern that has not occurred after this time counts as taking just that long.
const HORIZON_MS: u64 = 10 * HOUR_MS;
const HOUR_MS: u64 = 3_600_000;
/// The times at which the patterns that have been hit are counted.
const HOURS: [u64; 3] = [1, 3, 10];
const WALKS_PER_RUN: u64 = 2;
const STEPS_PER_WALK: u32 = 16;

/// Each step is the position of its kind, and its target.
type Pattern = Vec<(usize, Target)>;

/// The time at which each pattern has first occurred.
struct Hits {
    kinds: Vec<Kind>,
    first_ms: BTreeMap<Pattern, u64>,
    now_ms: u64,
}

impl Hits {
    fn new(kinds: &[Kind]) -> Hits {
        Hits { kinds: kinds.to_vec(), first_ms: BTreeMap::new(), now_ms: 0 }
    }

    fn add_walk(&mut self, events: &[Event]) {
        // The patterns that end with the last event.
        let mut open: Vec<Pattern> = Vec::new();
        let mut last_node = None;
        for event in events {
            self.now_ms += event.time_ms;
            // Clients send requests between any two steps, so `serve` interrupts no pattern.
            let Some(kind) = self.kinds.iter().position(|kind| *kind == event.kind) else { continue };
            let place = match event.node {
                None => Target::All,
                Some(_) if event.is_leader => Target::Leader,
                Some(_) => Target::Follower,
            };
            let targets = match place {
                _ if event.node.is_none() || event.node != last_node => vec![place],
                Target::Leader => vec![Target::Leader, Target::Same],
                _ => vec![Target::Same],
            };
            let mut longer = vec![vec![(kind, place)]];
            for pattern in open.iter().filter(|pattern| pattern.len() < 4) {
                longer.extend(targets.iter().map(|&target| [&pattern[..], &[(kind, target)]].concat()));
            }
            for pattern in &longer {
                self.first_ms.entry(pattern.clone()).or_insert(self.now_ms.min(HORIZON_MS));
            }
            open = longer;
            last_node = event.node;
        }
    }

    /// Returns the median and the 90th percentile of the times until `patterns` occurred, in seconds.
    fn percentiles(&self, patterns: &[Pattern]) -> [u64; 2] {
        let time_of = |pattern| self.first_ms.get(pattern).copied().unwrap_or(HORIZON_MS);
        let mut times_ms = Vec::from_iter(patterns.iter().map(time_of));
        times_ms.sort_unstable();
        [50, 90].map(|percent| times_ms[times_ms.len() * percent / 100] / 1_000)
    }

    /// Returns how many different patterns of `length` steps had occurred after each of `HOURS`.
    fn counts(&self, length: usize) -> [usize; 3] {
        HOURS.map(|hours| {
            let hits = self.first_ms.iter().filter(|(pattern, _)| pattern.len() == length);
            hits.filter(|(_, first_ms)| **first_ms < hours * HOUR_MS).count()
        })
    }
}

fn draw_pattern(kinds: &[Kind], length: usize, rng: &mut Pcg64Mcg) -> Pattern {
    let mut pattern = Pattern::new();
    while pattern.len() < length {
        let kind = rng.random_range(0..kinds.len());
        let target = *Target::ALL.choose(rng).unwrap();
        let is_possible = match target {
            Target::Leader => kinds[kind] != Kind::Lead,
            Target::Follower => true,
            Target::All => kinds[kind].is_crash(),
            Target::Same => pattern.last().is_some_and(|(_, last)| *last != Target::All),
        };
        if is_possible {
            pattern.push((kind, target));
        }
    }
    pattern
}

/// The position of a run in the rotation of fault kinds.
fn position(run: u64) -> f64 {
    (run as f64 * 3_f64.sqrt()).fract()
}

/// Runs nights with the chooser. Returns the times after which half, 90% and 99% of the pairs were covered.
fn cover(hits: &mut Hits, rng: &mut Pcg64Mcg) -> Vec<u64> {
    let mut ledger = Ledger::default();
    let mut covered = Vec::new();
    let mut run = 0;
    while hits.now_ms < HORIZON_MS {
        let families = swarm::fault_kinds(KindSet::bases_of(&FAMILIES), &[], position(run), rng).families();
        for _ in 0..WALKS_PER_RUN {
            let mut cluster = Cluster::new(rng.random());
            let mut chooser = Chooser::new(
                offers(&families),
                STEPS_PER_WALK,
                Portion::default(),
                &mut ledger,
                rng.random(),
            );
            cluster.walk(&mut chooser, &mut ledger);
            hits.add_walk(&cluster.events);
        }
        if run < 500 {
            covered.push((hits.now_ms, Progress::of(&ledger).unwrap().pairs.covered));
        }
        run += 1;
    }
    let progress = Progress::of(&ledger).unwrap();
    println!("{progress:?}");
    let time_of =
        |percent| covered.iter().find(|(_, pairs)| 100 * pairs >= percent * progress.pairs.possible);
    [50, 90, 99].map(|percent| time_of(percent).map_or(HORIZON_MS, |(time_ms, _)| *time_ms)).into()
}

#[test]
fn short_patterns_are_hit_far_sooner_than_by_weighted_draws_and_long_ones_no_later() {
    let mut rng = Pcg64Mcg::seed_from_u64(1);
    let mut kinds = Vec::from_iter(offers(&FAMILIES).into_iter().map(|offer| offer.kind));
    kinds.retain(|kind| ![Kind::Serve, Kind::Needed].contains(kind));

    let mut covering = Hits::new(&kinds);
    let pairs_ms = cover(&mut covering, &mut rng);
    println!("half, 90% and 99% of the pairs after {pairs_ms:?} ms");
    let mut drawing = Hits::new(&kinds);
    let mut run = 0;
    while drawing.now_ms < HORIZON_MS {
        let families = weighted::fault_kinds(position(run), &mut rng);
        for _ in 0..WALKS_PER_RUN {
            drawing.add_walk(&weighted::walk(&families, &mut rng));
        }
        run += 1;
    }

    for length in 1..=4 {
        let draws = std::iter::repeat_with(|| draw_pattern(&kinds, length, &mut rng));
        let patterns = Vec::from_iter(draws.take(PATTERNS_OF_EACH_LENGTH));
        for (name, hits) in [("ledger", &covering), ("weights", &drawing)] {
            let [median, p90] = hits.percentiles(&patterns);
            let counts = hits.counts(length);
            println!(
                "{length} steps, {name}: median {median} s, 90% {p90} s, {counts:?} patterns after {HOURS:?} hours"
            );
        }
        if length <= 2 {
            let [median, p90] = covering.percentiles(&patterns);
            let [old_median, old_p90] = drawing.percentiles(&patterns);
            assert!(2 * median <= old_median && 5 * p90 <= old_p90, "{length} steps");
        } else {
            // Few of the drawn patterns occur within the horizon, so all that have occurred are counted.
            let mut counts = covering.counts(length).into_iter().zip(drawing.counts(length));
            assert!(counts.all(|(new, old)| new >= old), "{length} steps");
        }
    }
}
