//! Draws the conditions of a whole run, as in swarm testing (Groce et al., 2012).
//!
//! Many bugs need conditions that an average run never has: a log that grows slowly, a very large write, or nodes that
//! never restart. So a run with `--vary all` leaves some things out and exaggerates others. A flag fixes its condition,
//! whereas a system's default is only the centre of the draw. Each result is an ordinary setting, which the schedule stores.

use std::ops::Range;
use std::time::Duration;

use ordeal_base::rng::{Stream, derive, generator};
use ordeal_plan::{ActionInterval, Mix, Options, RATE_MAX, SIZE_KB_MAX, Variation, WorkloadName};
use ordeal_system::{Capabilities, Feature};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use super::TestSpec;

/// The factors on the usual rate, and their probabilities. The other runs keep that rate.
const LOW_RATE: Range<f64> = 1.0 / 30.0..0.5;
const LOW_RATE_PROBABILITY: f64 = 0.5;
const HIGH_RATE: Range<f64> = 2.0..10.0;
const HIGH_RATE_PROBABILITY: f64 = 0.15;
/// With fewer operations a second, the clients no longer show when the cluster serves.
const RATE_MIN: u32 = 20;
/// A run is longer than this because its faults are slow. More operations would only take the processors from other runs,
/// so it gets about this many at most, but no less than the rate below.
const LONG_RUN_MS: u64 = 60_000;
const LONG_RUN_OPERATIONS: u64 = 30_000;
const LONG_RUN_RATE_MIN: u32 = 200;
/// The probability of each exaggeration of the mix.
const EXAGGERATED: f64 = 0.25;
/// The most that large values add up to. The simulated disks are in memory.
const LARGE_KB_PER_SECOND: u64 = 2_000;
/// The mean size of a large value if the mix has no size.
const MEAN_SIZE_KB: usize = 50;
/// The most operations a second on keys that are written once. Each key is read from every node at the end.
const WRITE_ONCE_PER_SECOND: u64 = 60;
const BURST_PERIOD_MS: Range<f64> = 200.0..2_000.0;
const ACTION_INTERVAL_MS: Range<f64> = 200.0..5_000.0;
const ACTION_OFF_PROBABILITY: f64 = 0.25;

/// Returns the generator for one variation. Each has its own, so that fixing one condition changes no other.
pub(super) fn generator_of(options: &Options, variation: Variation) -> Option<Pcg64Mcg> {
    let seed = derive(options.settings().seed, Stream::Swarm);
    options.varies(variation).then(|| generator(seed, Stream::Lane(variation as u32)))
}

/// A condition that takes turns over consecutive seeds. A short night has few runs, and independent draws could all fall
/// on one side.
#[derive(Clone, Copy)]
pub(super) enum Rotation {
    ClusterSize,
    FaultKinds,
}

impl Rotation {
    /// Maps a seed to a number from 0 to 1, such that any few consecutive seeds spread evenly.
    pub(super) fn position(self, seed: u64) -> f64 {
        // The fractions of unrelated irrational numbers, so that the conditions meet in every combination.
        let step: u64 = match self {
            Rotation::ClusterSize => 0x9E37_79B9_7F4A_7C15, // The golden ratio.
            Rotation::FaultKinds => 0xBB67_AE85_84CA_A73B,  // The square root of 3.
        };
        seed.wrapping_mul(step) as f64 / u64::MAX as f64
    }
}

/// Draws the rate. Commands and jobs queue up beyond the usual one, so they get no more.
pub(super) fn rate(usual: u32, may_rise: bool, rng: &mut Pcg64Mcg) -> u32 {
    let choice: f64 = rng.random();
    let factors = if choice < LOW_RATE_PROBABILITY {
        LOW_RATE
    } else if choice < LOW_RATE_PROBABILITY + HIGH_RATE_PROBABILITY && may_rise {
        HIGH_RATE
    } else {
        return usual;
    };
    let rates = factors.start * f64::from(usual)..factors.end * f64::from(usual);
    log_uniform(rates, rng).clamp(RATE_MIN.min(usual), RATE_MAX)
}

/// Returns the highest rate that a run of this length may draw.
pub(super) fn rate_max(time_ms: u64) -> u32 {
    if time_ms <= LONG_RUN_MS {
        return RATE_MAX;
    }
    u32::try_from(1_000 * LONG_RUN_OPERATIONS / time_ms).unwrap_or(RATE_MAX).max(LONG_RUN_RATE_MIN)
}

/// Draws the parts of the mix that apply to the workload and the system.
pub(super) fn mix(options: &Options, system: &Capabilities, rng: &mut Pcg64Mcg) -> Mix {
    let settings = options.settings();
    let rate = u64::from(settings.rate.max(1));
    let moderate = Mix::of_seed(settings.seed);
    let has = |feature| system.features.contains(&feature);
    let mut mix =
        Mix { has_slow_watcher: moderate.has_slow_watcher && has(Feature::Watch), ..Mix::default() };
    if system.runs_commands {
        return mix;
    }

    // 1. Any workload can come in bursts.
    if rng.random_bool(EXAGGERATED) {
        mix.burst_period_ms = Some(log_uniform(BURST_PERIOD_MS, rng).into());
    }
    if options.settings().workload != WorkloadName::MIXED {
        return mix;
    }

    // 2. Each kind of operation is missing, usual or dominant.
    mix.keys = moderate.keys;
    if rng.random_bool(EXAGGERATED) {
        mix.write_percent = 80;
    }
    if has(Feature::Delete) {
        mix.delete_percent = moderate.delete_percent;
    }
    if has(Feature::WriteOnce) {
        let wanted = if rng.random_bool(EXAGGERATED) { 60 } else { moderate.write_once_percent };
        mix.write_once_percent = wanted.min((100 * WRITE_ONCE_PER_SECOND).div_ceil(rate));
    }
    if has(Feature::LargeValues) {
        let mut wanted = moderate.large_percent;
        if rng.random_bool(EXAGGERATED) {
            wanted = 50;
            mix.size_kb = [SIZE_KB_MAX / 50, SIZE_KB_MAX / 4, SIZE_KB_MAX].choose(rng).copied();
        }
        let size_kb = mix.size_kb.unwrap_or(MEAN_SIZE_KB) as u64;
        mix.large_percent = wanted.min(100 * LARGE_KB_PER_SECOND / (rate * size_kb));
        if mix.large_percent == 0 {
            mix.size_kb = None;
        }
    }
    mix
}

/// Switches each action off, or gives it an interval of its own.
pub(super) fn action_intervals(system: &Capabilities, rng: &mut Pcg64Mcg) -> Vec<ActionInterval> {
    let mut intervals = Vec::new();
    for name in &system.actions {
        let ms =
            if rng.random_bool(ACTION_OFF_PROBABILITY) { 0 } else { log_uniform(ACTION_INTERVAL_MS, rng) };
        intervals.push(ActionInterval { name: name.clone(), interval: Duration::from_millis(ms.into()) });
    }
    intervals
}

/// Draws a number with a uniform order of magnitude.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn log_uniform(range: Range<f64>, rng: &mut Pcg64Mcg) -> u32 {
    (range.start * (range.end / range.start).powf(rng.random())).round() as u32
}

impl TestSpec {
    /// Describes the conditions in one line, if they were drawn or the run has a mix.
    pub(crate) fn describe_conditions(&self, faults: &str) -> Option<String> {
        let TestSpec { settings, options, .. } = self;
        if options.mix.is_none() && !Variation::OF_RUNS.iter().any(|variation| options.varies(*variation)) {
            return None;
        }
        let nodes = ordeal_history::display::counted(settings.nodes as usize, "node");
        let mut parts = vec![
            nodes,
            faults.to_owned(),
            format!("{} at {}/s", settings.workload.to_string(), settings.rate),
        ];
        if settings.groups > 1 {
            parts[0] += &format!(", {} groups", settings.groups);
        }
        if options.mix(settings) != Mix::default() {
            parts.push(options.mix(settings).to_string());
        }
        for ActionInterval { name, interval } in &options.action {
            if !interval.is_zero() {
                parts.push(format!("{name} every {interval:.1?}"));
            }
        }
        Some(parts.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_span_two_orders_of_magnitude_and_rise_only_if_they_may() {
        let rates = |may_rise| {
            Vec::from_iter((0..200).map(|seed| rate(900, may_rise, &mut generator(seed, Stream::Swarm))))
        };
        let all = rates(true);
        assert!(all.iter().all(|rate| (30..=9_000).contains(rate)));
        assert!(
            all.iter().any(|rate| *rate < 50) && all.iter().any(|rate| *rate > 5_000) && all.contains(&900)
        );
        assert_eq!(rates(false).iter().max(), Some(&900));
    }

    #[test]
    fn only_a_long_run_has_its_rate_lowered() {
        assert_eq!([30_000, 60_000, 120_000, 3_600_000].map(rate_max), [RATE_MAX, RATE_MAX, 250, 200]);
    }

    #[test]
    fn any_three_consecutive_seeds_fall_on_both_sides_of_a_half() {
        for rotation in [Rotation::ClusterSize, Rotation::FaultKinds] {
            for first in 0..1_000 {
                let low = (first..first + 3).filter(|seed| rotation.position(*seed) < 0.5).count();
                assert!(low == 1 || low == 2, "from seed {first}");
            }
        }
    }
}
