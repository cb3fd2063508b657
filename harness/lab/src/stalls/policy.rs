//! Chooses where threads are stalled, and for how long.
//!
//! A function is *armed* while it has a breakpoint. All begin so, and the first thread to arrive disarms it. While the
//! node has credit, one function that has run is armed again, drawn uniformly. Rare code thus gets as many stalls as
//! hot code, which stalls at random instants would not achieve.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::table::Table;

/// The stalled seconds that a node earns in a second.
const CREDIT_RATE: f64 = 0.5;
/// The seconds that it can save up, and that it can owe before armed functions are passed without a stall.
const CREDIT_MAX: f64 = 0.02;
const DEBT_MAX: f64 = 0.5;
const SHORTEST: Duration = Duration::from_millis(1);
/// Without a pattern, the first calls only show which functions run. They would use up the credit for a long time.
const WARM_UP: Duration = Duration::from_secs(2);
/// A function is rare if it stays armed for this long.
const RARE_AFTER: Duration = Duration::from_millis(250);
/// With a pattern, a stall at a rare function lasts at least this share of the longest.
const RARE_SHARE_MIN: f64 = 0.125;

/// The limits on stalls that the nodes of a cluster share.
#[derive(Debug, Default)]
pub struct Budget {
    longest: Mutex<Duration>,
    calm: AtomicUsize,
}

/// No node is traced while this exists.
pub struct Calm<'a>(&'a Budget);

/// The choices for one node. They outlast its processes.
pub(super) struct Policy<'a> {
    budget: &'a Budget,
    /// The time for which the node may be stalled, and when it last earned some.
    credit_seconds: f64,
    credited: Option<Instant>,
    is_aimed: bool,
    rng: Pcg64Mcg,
    /// When the first function was armed.
    began: Option<Instant>,
    /// Since when each function of each table is armed, if it is.
    armed_since: BTreeMap<usize, Vec<Option<Instant>>>,
    disarmed: Vec<(Arc<Table>, usize)>,
}

impl Budget {
    pub fn set_longest(&self, longest: Duration) {
        *self.longest.locked() = longest;
    }

    pub fn calm(&self) -> Calm<'_> {
        self.calm.fetch_add(1, Ordering::SeqCst);
        Calm(self)
    }

    pub(super) fn is_calm(&self) -> bool {
        self.calm.load(Ordering::SeqCst) > 0
    }
}

impl Drop for Calm<'_> {
    fn drop(&mut self) {
        self.0.calm.fetch_sub(1, Ordering::SeqCst);
    }
}

impl<'a> Policy<'a> {
    pub(super) fn new(budget: &'a Budget, is_aimed: bool, rng: Pcg64Mcg) -> Policy<'a> {
        Policy {
            budget,
            credit_seconds: 0.0,
            credited: None,
            is_aimed,
            rng,
            began: None,
            armed_since: BTreeMap::new(),
            disarmed: Vec::new(),
        }
    }

    /// Returns since when each function of a table is armed.
    pub(super) fn armed(&mut self, table: &Table, now: Instant) -> &mut [Option<Instant>] {
        self.began.get_or_insert(now);
        self.armed_since.entry(table.id).or_insert_with(|| vec![Some(now); table.functions.len()])
    }

    /// Disarms a function at which a thread has arrived, and returns for how long that thread is held.
    pub(super) fn hit(&mut self, table: &Arc<Table>, index: usize, now: Instant) -> Option<Duration> {
        let armed_since = self.armed(table, now)[index].take()?;
        self.disarmed.push((Arc::clone(table), index));
        let credit_seconds = self.update_credit(now);
        let longest = SHORTEST.max(*self.budget.longest.locked());
        // There are few chances at a rare function that was asked for, so it gets long stalls, even on credit.
        let is_precious = self.is_aimed && now.saturating_duration_since(armed_since) >= RARE_AFTER;
        let debt_max = if is_precious { DEBT_MAX + longest.as_secs_f64() } else { DEBT_MAX };
        if !self.is_active(now) || credit_seconds < -debt_max {
            return None;
        }
        let random: f64 = self.rng.random();
        let length = match is_precious {
            true => longest.mul_f64(RARE_SHARE_MIN.powf(random)),
            // The density is 1/d², so that each octave of lengths gets the same share of the time.
            false => SHORTEST.div_f64(1.0 - random * (1.0 - SHORTEST.div_duration_f64(longest))),
        };
        self.credit_seconds -= length.as_secs_f64();
        Some(length)
    }

    /// Arms one of the functions that have run, if there is credit.
    pub(super) fn rearm(&mut self, now: Instant) -> Option<(Arc<Table>, usize)> {
        if self.disarmed.is_empty() || !self.is_active(now) || self.update_credit(now) <= 0.0 {
            return None;
        }
        let (table, index) = self.disarmed.swap_remove(self.rng.random_range(0..self.disarmed.len()));
        self.armed(&table, now)[index] = Some(now);
        Some((table, index))
    }

    /// Returns the rest of a stall that was cut short.
    pub(super) fn refund(&mut self, time: Duration) {
        self.credit_seconds += time.as_secs_f64();
    }

    /// Adds what the node has earned since the last call, and returns its credit.
    fn update_credit(&mut self, now: Instant) -> f64 {
        let elapsed = now.saturating_duration_since(self.credited.unwrap_or(now));
        self.credited = self.credited.max(Some(now));
        self.credit_seconds = CREDIT_MAX.min(self.credit_seconds + CREDIT_RATE * elapsed.as_secs_f64());
        self.credit_seconds
    }

    fn is_active(&self, now: Instant) -> bool {
        !self.budget.is_calm() && (self.is_aimed || self.began.is_some_and(|began| now >= began + WARM_UP))
    }
}

#[cfg(test)]
mod tests {
    use ordeal_base::rng::{Stream, generator};

    use super::*;
    use crate::stalls::table::Function;

    const LONGEST: Duration = Duration::from_millis(512);

    /// Returns the stalls of one function that is called at this interval for ten minutes.
    fn stalls(budget: &Budget, is_aimed: bool, interval_ms: usize) -> Vec<Duration> {
        let function = Function { offset: 0, name: String::new(), fingerprint: Default::default() };
        let table = Arc::new(Table { functions: vec![function], ..Table::default() });
        let mut policy = Policy::new(budget, is_aimed, generator(1, Stream::Faults));
        budget.set_longest(LONGEST);
        let start = Instant::now();
        let call = |ms| {
            let now = start + Duration::from_millis(ms);
            let length = policy.hit(&table, 0, now);
            policy.rearm(now);
            length
        };
        (0..600_000).step_by(interval_ms).filter_map(call).collect()
    }

    #[test]
    fn half_of_the_time_is_stalled_and_each_octave_gets_a_like_share() {
        let lengths = stalls(&Budget::default(), false, 2);
        let mut octaves = [0.0; 9];
        for length in &lengths {
            octaves[length.as_millis().ilog2() as usize] += length.as_secs_f64();
        }
        assert!((280.0..301.0).contains(&octaves.iter().sum::<f64>()), "{octaves:?}");
        assert!(octaves.iter().all(|seconds| (20.0..45.0).contains(seconds)), "{octaves:?}");
    }

    #[test]
    fn a_rare_function_that_was_asked_for_gets_long_stalls_unless_the_cluster_is_calm() {
        let budget = Budget::default();
        let lengths = stalls(&budget, true, 5_000);
        assert!(lengths.len() > 1 && lengths[1..].iter().all(|length| *length >= LONGEST / 8), "{lengths:?}");
        let _calm = budget.calm();
        assert_eq!(stalls(&budget, true, 5_000), []);
    }
}
