//! Shrinks a schedule of episodes by growing it from the failure outwards.
//!
//! Each episode starts from a healthy cluster, so few of them matter, and those are near the failure. A candidate is
//! repeated on one cluster, which gives it several chances for one start-up. One failure of the same kind proves that
//! it is enough. The remaining replays then find the candidate and the time that fail most often in a minute.

use std::time::Duration;

use ordeal_plan::timing::round_ms;
use ordeal_plan::{Entry, Schedule, TIME_MS_MIN, fault_count};

use super::steps::close_gaps;
use super::{FIRST_REPLAYS_MAX, Rate, Search, faults};

/// The time for which a candidate is repeated, unless the original run was shorter.
const TIME_MS_MAX: u64 = 24_000;
/// A guess of the time that a run needs for starting, final reads and checking.
const OVERHEAD_MS: u64 = 4_000;
/// The replays of each first candidate before the search gives up, and those of each smaller one.
const FIRST_ROUNDS: u32 = 6;
const SMALLER_ROUNDS: u32 = 3;
/// The replays that measure a schedule, and those that choose among several.
const MEASURING_REPLAYS: u32 = 8;
const CHOOSING_REPLAYS_MAX: u32 = 24;
/// The episodes that are tried alone once a schedule has been found.
const OTHERS_MAX: usize = 8;
/// The failure rate that is assumed for a candidate before its first replay.
const LOW_PRIOR: f64 = 0.3;
const HIGH_PRIOR: f64 = 0.8;
/// This many steps of a walk are as much to read as another episode.
const STEPS_PER_EPISODE: f64 = 2.0;

impl Search<'_> {
    /// Returns the failure rate without each remaining fault, or `None` if nothing failed.
    pub(super) fn reduce_episodes(&mut self, window_ms: (u64, u64)) -> Option<Vec<Rate>> {
        let original = self.best.clone();
        let time_ms = self.time_ms().min(TIME_MS_MAX);
        let build = |episodes: &[Entry]| repeated(&original, episodes, time_ms);
        let mut tried = unique(suspects(&original.entries, window_ms).iter().map(|it| build(it)));
        let rounds = FIRST_ROUNDS.max(FIRST_REPLAYS_MAX / u32::try_from(tried.len()).unwrap_or(1));
        let mut found = self.first_to_fail(&tried, rounds);
        found.as_ref()?;
        while let Some(schedule) = found {
            let failed_ms = self.failures_ms.get(&schedule.to_string()).and_then(|all| all.first().copied());
            let smaller = unique(subsets(&schedule.entries, failed_ms).iter().map(|it| build(it)));
            self.accept(schedule);
            found = self.first_to_fail(&smaller, SMALLER_ROUNDS);
            tried.extend(smaller);
        }
        self.shorten_walks(&build);
        tried.push(self.best.clone());
        tried.retain(|schedule| !schedule.entries.is_empty() || *schedule == self.best);
        tried.push(build(&Vec::from_iter(self.best.entries.iter().map(Entry::without_steps))));
        self.choose(&unique(tried.iter().cloned()), LOW_PRIOR);
        while self.trim() {}
        // Another episode may provoke the same failure more often than the one that happened to.
        let mut nearest = original.entries.clone();
        nearest.sort_by_key(|planned| planned.at_ms.abs_diff(window_ms.0));
        tried.extend(nearest.chunks(1).take(OTHERS_MAX).map(build).chain([self.best.clone()]));
        let before = self.best.clone();
        self.choose(&unique(tried.into_iter()), HIGH_PRIOR);
        if self.best != before {
            self.shorten_walks(&build);
            while self.trim() {}
        }
        let best = &self.best.entries;
        let others = |at: usize| build(&faults::without(best, &(at..at + 1)));
        Some((0..fault_count(best)).map(|at| self.rate(&others(at))).collect())
    }

    /// Removes the steps of walks that the failure does not need, in halves at first and finally one by one.
    fn shorten_walks(&mut self, build: &impl Fn(&[Entry]) -> Schedule) {
        if self.best.entries.iter().all(|episode| episode.walk_length() < 2) {
            return;
        }
        let mut size = fault_count(&self.best.entries);
        while size > 1 {
            size = size.div_ceil(2);
            self.remove_ranges(size, 1, build);
        }
        // A replay may have passed by chance.
        while self.remove_ranges(1, SMALLER_ROUNDS, build) {}
    }

    /// Tries the best schedule without each range of `size` faults, and returns whether any was not needed. It begins at
    /// the end, where the steps after the failure are.
    fn remove_ranges(&mut self, size: usize, rounds: u32, build: &impl Fn(&[Entry]) -> Schedule) -> bool {
        let count = fault_count(&self.best.entries);
        let mut starts = Vec::from_iter((0..count).step_by(size).rev());
        loop {
            let others = |start: &usize| build(&faults::without(&self.best.entries, &(*start..start + size)));
            let candidates = Vec::from_iter(starts.iter().map(others));
            let Some(found) = self.first_to_fail(&unique(candidates.iter().cloned()), rounds) else {
                return fault_count(&self.best.entries) < count;
            };
            let position = candidates.iter().position(|candidate| *candidate == found);
            starts.drain(..=position.expect("it is one of the candidates"));
            self.accept(found);
        }
    }

    /// Runs the candidates in turn until one fails, or each has had `rounds` replays.
    fn first_to_fail(&mut self, candidates: &[Schedule], rounds: u32) -> Option<Schedule> {
        // A run without faults that passes once is unlikely to fail later.
        let is_due = |schedule: &Schedule, round| {
            round >= self.rate(schedule).runs && (round == 0 || !schedule.entries.is_empty())
        };
        let queue = (0..rounds).flat_map(|round| candidates.iter().filter(move |it| is_due(it, round)));
        let queue = Vec::from_iter(queue.cloned());
        for (at, schedule) in queue.iter().enumerate() {
            let measured = Some(&self.best).filter(|best| self.rate(best).failed > 0);
            self.oracle.expect(queue[at + 1..].iter().chain(measured).cloned().collect());
            if self.replay(schedule)?.failed {
                return Some(schedule.clone());
            }
        }
        None
    }

    /// Runs the most promising candidate until it has been measured, and keeps the best that is known to fail.
    fn choose(&mut self, candidates: &[Schedule], prior: f64) {
        for _ in 0..CHOOSING_REPLAYS_MAX {
            let mut ranked = candidates.to_vec();
            ranked.sort_by(|one, other| self.score(other, prior).total_cmp(&self.score(one, prior)));
            let rate = self.rate(&ranked[0]);
            if rate.runs >= MEASURING_REPLAYS {
                break;
            }
            // One that has not failed yet will probably not be run again.
            self.oracle.expect(ranked[usize::from(rate.failed == 0)..].to_vec());
            if self.replay(&ranked[0]).is_none() {
                break;
            }
            // One lucky replay must not replace a schedule that was measured.
            let replays_min = self.rate(&self.best).runs.min(MEASURING_REPLAYS / 2);
            ranked.retain(|it| self.rate(it).failed > 0 && self.rate(it).runs >= replays_min);
            let score = |schedule: &Schedule| self.score(schedule, LOW_PRIOR);
            let better = ranked.into_iter().max_by(|one, other| score(one).total_cmp(&score(other)));
            if let Some(better) = better.filter(|it| score(it) > score(&self.best)) {
                self.accept(better);
            }
        }
    }

    /// Drops the rounds after which the best schedule has usually failed already, and returns whether that helped.
    fn trim(&mut self) -> bool {
        let (round_ms, rate) = (round_ms(&self.best.entries), self.rate(&self.best));
        let times = self.failures_ms.get(&self.best.to_string()).cloned().unwrap_or_default();
        let failed_within = |rounds: u64| times.iter().filter(|&&ms| ms < rounds * round_ms).count() as f64;
        let failure_yield = |rounds: &u64| failed_within(*rounds) / (rounds * round_ms + OVERHEAD_MS) as f64;
        // A user should not need many replays to see one failure.
        let is_reliable = |rounds: &u64| failed_within(*rounds) >= 0.6 * f64::from(rate.failed);
        let rounds = (1..=self.time_ms() / round_ms)
            .filter(is_reliable)
            .max_by(|a, b| failure_yield(a).total_cmp(&failure_yield(b)));
        // A run reports its most severe anomaly and not its first, so one that nearly always fails may need fewer.
        let half =
            Some(self.time_ms() / round_ms / 2).filter(|half| *half > 0 && rate.failed * 4 > rate.runs * 3);
        let rounds = rounds.into_iter().chain(half).min();
        let mut shorter = self.best.clone();
        shorter.options.time =
            rounds.map(|rounds| Duration::from_millis((rounds * round_ms).max(TIME_MS_MIN)));
        if rounds.is_none() || shorter == self.best {
            return false;
        }
        while self.rate(&shorter).runs < MEASURING_REPLAYS && self.replay(&shorter).is_some() {}
        let rate = self.rate(&shorter);
        let is_better = rate.failed > 0
            && rate.runs >= MEASURING_REPLAYS / 2
            && self.score(&shorter, LOW_PRIOR) > self.score(&self.best, LOW_PRIOR);
        if is_better {
            self.accept(shorter);
        }
        is_better
    }

    /// Estimates the failures in a millisecond of replaying, discounted by the length of the schedule.
    fn score(&self, schedule: &Schedule, prior: f64) -> f64 {
        let Rate { failed, runs } = self.rate(schedule);
        let time = schedule.options.time.unwrap_or_default() + Duration::from_millis(OVERHEAD_MS);
        let probability = (f64::from(failed) + prior) / (f64::from(runs) + 1.0);
        // If the failure needs no fault, that is worth knowing at a lower rate.
        let length = schedule.entries.iter().map(length_of).sum::<f64>().max(0.1);
        probability / time.as_secs_f64() / length
    }
}

/// Returns schedules with only the faults around a window, the longest first. The faults of each are moved to the start
/// of the run, and all begin within `span_ms`.
pub fn suspected_schedules(original: &Schedule, window_ms: (u64, u64), span_ms: u64) -> Vec<Schedule> {
    if original.entries.is_empty() {
        return vec![original.clone()];
    }
    let moved = |faults: Vec<Entry>| Schedule {
        options: original.options.clone(),
        entries: faults.iter().map(|planned| planned.moved_to(planned.at_ms - faults[0].at_ms)).collect(),
    };
    let mut scripts = unique(suspects(&original.entries, window_ms).into_iter().map(moved));
    scripts.retain(|schedule| schedule.entries.iter().all(|planned| planned.at_ms <= span_ms));
    scripts.sort_by_key(|schedule| std::cmp::Reverse(schedule.entries.len()));
    scripts
}

/// Returns a schedule that repeats some episodes for about `time_ms`.
fn repeated(original: &Schedule, episodes: &[Entry], time_ms: u64) -> Schedule {
    let mut schedule = Schedule { options: original.options.clone(), entries: episodes.to_vec() };
    close_gaps(&mut schedule);
    let round_ms = round_ms(&schedule.entries);
    let rounds = ((time_ms + round_ms / 2) / round_ms).max(1);
    schedule.options.time = Some(Duration::from_millis((rounds * round_ms).max(TIME_MS_MIN)));
    schedule
}

/// Returns the episodes of the window, and then ever longer runs of those before it.
fn suspects(episodes: &[Entry], (from_ms, until_ms): (u64, u64)) -> Vec<Vec<Entry>> {
    let (first, last) = (running_at(episodes, from_ms), running_at(episodes, until_ms));
    let first = first.min(last);
    let mut ranges = vec![first..=first, last..=last, first..=last.min(first + 2)];
    ranges.extend([1, 3, 9].map(|before| first.saturating_sub(before)..=last));
    ranges.push(0..=last);
    ranges.into_iter().map(|range| episodes[range].to_vec()).collect()
}

/// Returns smaller sets of episodes, first those with the one that was running at `failed_ms`.
fn subsets(episodes: &[Entry], failed_ms: Option<u64>) -> Vec<Vec<Entry>> {
    let count = episodes.len();
    if count <= 1 {
        return vec![Vec::new(); count];
    }
    let last = failed_ms.map_or(count - 1, |ms| running_at(episodes, ms % round_ms(episodes)));
    // The episodes repeat, so the last comes before the first.
    let mut order = episodes.to_vec();
    order.rotate_left((last + 1) % count);
    let suffixes = [1, 2, count.div_ceil(2)].into_iter().filter(|length| *length < count);
    let mut subsets = Vec::from_iter(suffixes.map(|length| order[count - length..].to_vec()));
    let size = count.div_ceil(5);
    subsets
        .extend((0..count).step_by(size).map(|at| [&order[..at], &order[(at + size).min(count)..]].concat()));
    subsets
}

/// Returns how much an episode adds to the length of a schedule.
fn length_of(episode: &Entry) -> f64 {
    (episode.walk_length() as f64 / STEPS_PER_EPISODE).max(1.0)
}

fn running_at(episodes: &[Entry], at_ms: u64) -> usize {
    episodes.iter().rposition(|planned| planned.at_ms <= at_ms).unwrap_or(0)
}

fn unique(scripts: impl Iterator<Item = Schedule>) -> Vec<Schedule> {
    scripts.fold(Vec::new(), |mut all, schedule| {
        all.extend((!all.contains(&schedule)).then_some(schedule));
        all
    })
}

#[cfg(test)]
mod tests {
    use ordeal_base::rng::{Stream, generator};
    use rand::RngExt;
    use rand_pcg::Pcg64Mcg;

    use super::*;
    use crate::shrink::{Oracle, Trial, shrink};

    /// Each time that the episode `last` ends after the episode `first` has run, the run fails with some probability.
    struct Cluster {
        first: u64,
        last: u64,
        rng: Pcg64Mcg,
        left_ms: u64,
    }

    impl Oracle for Cluster {
        fn play(&mut self, schedule: &Schedule) -> Option<Trial> {
            let time_ms = u64::try_from(schedule.options.time?.as_millis()).unwrap();
            self.left_ms = self.left_ms.checked_sub(time_ms + OVERHEAD_MS)?;
            let mut is_armed = false;
            let failed =
                ordeal_plan::timing::repeated(&schedule.entries, time_ms).into_iter().find(|planned| {
                    let Some(seed) = planned.episode().map(|episode| episode.seed) else { return false };
                    is_armed |= seed == self.first;
                    is_armed && seed == self.last && self.rng.random_bool(0.25)
                });
            Some(Trial { failed: failed.is_some(), at_ms: failed.map(|planned| planned.until_ms() - 1) })
        }

        fn keep(&mut self, _best: &Schedule) {}

        fn window_ms(&self) -> Option<(u64, u64)> {
            Some((self.last * 2_000 + 500, self.last * 2_000 + 1_500))
        }
    }

    /// Fails if n2 is restarted after n1 was paused.
    struct TwoSteps {
        window_ms: Option<(u64, u64)>,
    }

    impl Oracle for TwoSteps {
        fn play(&mut self, schedule: &Schedule) -> Option<Trial> {
            let failed = schedule
                .to_string()
                .split_once("pause n1")
                .is_some_and(|(_, rest)| rest.contains("restart n2"));
            Some(Trial { failed, at_ms: None })
        }

        fn keep(&mut self, _best: &Schedule) {}

        fn window_ms(&self) -> Option<(u64, u64)> {
            self.window_ms
        }
    }

    #[test]
    fn a_walk_shrinks_to_the_steps_that_it_needs() {
        let filler = ["lead n3"; 6].join(" then ");
        let text = format!(
            "set time 20s\n0 episode walk steps {filler} then pause n1 then {filler} then restart n2 then {filler} for 20"
        );
        for window_ms in [Some((0, 1)), None] {
            let shrunk = shrink(&text.parse().unwrap(), &mut TwoSteps { window_ms }).unwrap();
            let schedule = shrunk.schedule.to_string();
            assert!(schedule.contains("episode walk steps pause n1 then restart n2 seed"), "{schedule}");
            let summary = shrunk.to_string();
            assert!(
                summary.starts_with("2 of 20 faults are needed\n  without `pause n1`, 0 of"),
                "{summary}"
            );
        }
    }

    #[test]
    fn a_rare_failure_shrinks_to_the_episodes_that_it_needs() {
        let lines = (0..15).map(|at| format!("{} episode partition seed {at} for 2\n", 2 * at));
        let schedule: Schedule = format!("set time 30s\n{}", String::from_iter(lines)).parse().unwrap();
        for (first, last, length_max) in [(9, 9, 1), (8, 9, 2), (6, 9, 3)] {
            let is_short = |seed: &u64| {
                let mut cluster =
                    Cluster { first, last, rng: generator(*seed, Stream::Script), left_ms: 1_200_000 };
                shrink(&schedule, &mut cluster)
                    .is_some_and(|it| it.schedule.entries.len() <= length_max && it.rate.failed > 0)
            };
            let shrunk = (0..40).filter(is_short).count();
            assert!(shrunk >= 34, "{shrunk} of 40 searches for the episodes {first} and {last}");
        }
    }
}
