//! Measures where a night's time goes: the real time in which faults were active, and Ordeal's own processor time.
//!
//! Triage is left out, and so are the canary's faults, which test nothing.

use std::ops::Range;
use std::time::Duration;

use ordeal_base::units::millis;
use serde::{Deserialize, Serialize};

/// Crash states may take one part in this many of the jobs' time.
const AUDIT_DIVISOR: u64 = 20;
/// The same for a run in progress. It plans a tenth, but the one restart that it always makes can take far longer.
const PENDING_AUDIT_DIVISOR: u64 = 3;
/// The use of the jobs' time that is the search itself.
pub(super) const UNDER_FAULTS: &str = "under faults";

/// The totals of one night on one machine.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Usage {
    /// The real time that was not spent on triage alone, and the part of it in which any run had an active fault.
    pub(super) testing_ms: u64,
    pub(super) fault_ms: u64,
    /// The time with an active fault, summed over the runs.
    pub(super) job_fault_ms: u64,
    /// The time in which episodes went on without one, summed over the runs. See [`recovery_ms`].
    pub(super) recovery_ms: u64,
    /// The time of the walks that the runs chose themselves.
    pub(super) walk_ms: u64,
    /// The time in which runs restarted copies of their disks.
    pub(super) audit_ms: u64,
    /// The time of all runs, and the part of it in which their clients were running.
    pub(super) run_ms: u64,
    pub(super) clients_ms: u64,
    pub(super) crash_test_ms: u64,
    pub(super) canary_ms: u64,
    /// The processor time of the runs with their nodes and of the night's process, and the part that Ordeal used.
    pub(super) cpu_ms: u64,
    pub(super) own_cpu_ms: u64,
}

/// The times of the night at which a fault was active, as far as the runs in progress can still overlap them.
#[derive(Default)]
pub(super) struct FaultTimes(Vec<Range<u64>>);

impl Usage {
    /// Whether new runs must leave out crash states. A restart that has begun is never cut short, so one that does not
    /// serve can take minutes, and the same failure can do that in every run.
    ///
    /// `pending_ms` is the length of the runs in progress that have crash states. Their share counts as spent.
    pub(super) fn has_overspent_on_audits(&self, job_ms: u64, pending_ms: u64) -> bool {
        self.audit_ms + pending_ms / PENDING_AUDIT_DIVISOR > (job_ms + pending_ms) / AUDIT_DIVISOR
    }

    /// Divides the time of all jobs among its uses. The records of earlier releases lack the figures for that.
    pub(super) fn uses_ms(&self, job_ms: u64, triage_ms: u64) -> Vec<(&'static str, u64)> {
        if self.run_ms + self.crash_test_ms == 0 {
            return Vec::new();
        }
        let search_ms = self.job_fault_ms + self.recovery_ms;
        let clients_ms = self.clients_ms.max(search_ms);
        vec![
            (UNDER_FAULTS, self.job_fault_ms),
            ("recovering", self.recovery_ms),
            ("between faults", clients_ms - search_ms),
            ("starting and checking", self.run_ms.saturating_sub(clients_ms + self.audit_ms)),
            ("crash states", self.audit_ms + self.crash_test_ms),
            ("canary", self.canary_ms),
            ("triage", triage_ms),
            ("idle", job_ms.saturating_sub(self.run_ms + self.crash_test_ms + self.canary_ms + triage_ms)),
        ]
    }

    pub(super) fn add_cpu_time(&mut self, total: Duration, own: Duration) {
        self.cpu_ms += millis(total.max(own));
        self.own_cpu_ms += millis(own);
    }
}

impl FaultTimes {
    /// Adds the faults of a run to `usage`. No later run has a fault before `settled_ms`.
    pub(super) fn add(&mut self, faults_ms: Vec<Range<u64>>, settled_ms: u64, usage: &mut Usage) {
        usage.job_fault_ms += covered_ms(&mut faults_ms.clone());
        let before_ms = covered_ms(&mut self.0);
        self.0.extend(faults_ms);
        usage.fault_ms += covered_ms(&mut self.0) - before_ms;
        self.0.retain(|range| range.end > settled_ms);
    }
}

/// Returns the time in which no fault was active, from the first fault of each episode until its end.
pub(super) fn recovery_ms(faults_ms: &[Range<u64>], episodes_ms: &[Range<u64>]) -> u64 {
    let mut ranges = faults_ms.to_vec();
    let active_ms = covered_ms(&mut ranges);
    for episode in episodes_ms {
        let starts = faults_ms.iter().map(|fault| fault.start);
        if let Some(first_ms) = starts.filter(|start| episode.contains(start)).min() {
            ranges.push(first_ms..episode.end);
        }
    }
    covered_ms(&mut ranges) - active_ms
}

/// Returns the length of the union of some ranges, which it sorts.
fn covered_ms(ranges: &mut [Range<u64>]) -> u64 {
    ranges.sort_by_key(|range| range.start);
    let (mut total, mut end) = (0, 0);
    for range in ranges {
        total += range.end.saturating_sub(range.start.max(end));
        end = end.max(range.end);
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_audit_is_paid_off_by_later_runs() {
        let usage = Usage { audit_ms: 120_000, ..Usage::default() };
        assert!(usage.has_overspent_on_audits(180_000, 0));
        assert!(!usage.has_overspent_on_audits(2_400_000, 0));
    }

    #[test]
    fn runs_that_start_together_do_not_all_get_crash_states() {
        assert!(!Usage::default().has_overspent_on_audits(0, 0));
        assert!(Usage::default().has_overspent_on_audits(0, 120_000));
    }

    #[test]
    fn recovery_begins_after_the_first_fault_of_an_episode_and_ends_with_it() {
        assert_eq!(recovery_ms(&[10..20, 15..30, 35..40, 210..220], &[0..50, 100..200]), 5 + 10);
    }

    #[test]
    fn faults_that_overlap_count_once() {
        let (mut times, mut usage) = (FaultTimes::default(), Usage::default());
        times.add(vec![0..10, 2..4, 8..12, 20..30], 15, &mut usage);
        assert_eq!((usage.fault_ms, usage.job_fault_ms), (22, 22));
        times.add(vec![25..35, 16..18], 40, &mut usage);
        assert_eq!((usage.fault_ms, usage.job_fault_ms, times.0.len()), (29, 34, 0));
    }
}
