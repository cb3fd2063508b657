//! Chooses the number of jobs. A run often waits, for a start, a timeout or a stop, and another can use that time.
//!
//! Jobs are added while much of the machine is idle, and removed when little is. That covers other programs too, such
//! as another night. Their number grows to what the use of those that run suggests, so small servers fill the machine within
//! a minute. It at most doubles, since a server may be idle only while it starts, and half of the memory stays free. Under a
//! container's quota, idle processors say nothing, so the jobs' own processor time decides.

use std::time::Duration;

/// With a larger idle share, a job is added.
const SPARE: f64 = 0.3;
/// With a smaller idle share, the nodes wait for a processor, and a job is removed.
const SATURATED: f64 = 0.1;
/// With a smaller idle share, a run that went badly may have been starved.
const CONTENDED: f64 = 0.5;
/// The interval at which the executor measures the idle cores.
pub(crate) const SAMPLE_MS: u64 = 5_000;
/// The least weight of the newest sample in the average of the idle cores. The average outlasts one busy run. It begins as
/// the plain mean, because the first sample shows a start, which is the busiest part of a run.
const SAMPLE_WEIGHT_MIN: f64 = 0.1;
/// No job is added for this long after another was added, after one was removed, and after a run that was starved.
const SETTLE_MS: u64 = 10_000;
const COOL_DOWN_MS: u64 = 30_000;
const BACKOFF_MS: u64 = 180_000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Machine {
    pub(crate) cores: f64,
    /// Whether the night may use only a share of the processors on which it runs.
    pub(crate) has_quota: bool,
}

pub(super) struct Load {
    cores: f64,
    has_quota: bool,
    /// The processor time and the real time of the jobs that have ended. Earlier ones count for less.
    job_cpu_time: Duration,
    job_time: Duration,
    /// The idle cores in the last sample, and on average.
    idle: Option<Idle>,
    memory: Option<Memory>,
    hold_until_ms: u64,
}

/// The free memory before the first job, and in the last sample.
#[derive(Clone, Copy)]
struct Memory {
    first_bytes: u64,
    last_bytes: u64,
}

#[derive(Clone, Copy)]
struct Idle {
    last: f64,
    average: f64,
    samples: f64,
}

impl Load {
    pub(super) fn new(machine: Machine) -> Load {
        Load {
            cores: machine.cores,
            has_quota: machine.has_quota,
            job_cpu_time: Duration::ZERO,
            job_time: Duration::ZERO,
            idle: None,
            memory: None,
            hold_until_ms: 0,
        }
    }

    /// Counts a job that has ended.
    pub(super) fn note_job(&mut self, cpu_time: Duration, took: Duration) {
        self.job_cpu_time = self.job_cpu_time / 2 + cpu_time;
        self.job_time = self.job_time / 2 + took;
    }

    pub(super) fn note_free_bytes(&mut self, last_bytes: u64) {
        let first_bytes = self.memory.map_or(last_bytes, |memory| memory.first_bytes);
        self.memory = Some(Memory { first_bytes, last_bytes });
    }

    /// Takes in a sample, and returns the new number of jobs. After a reduction, more are still `running`.
    pub(super) fn adapt(&mut self, now_ms: u64, idle_cores: f64, jobs: u64, running: u64) -> u64 {
        self.note_idle(idle_cores);
        self.next_jobs(now_ms, jobs, running)
    }

    /// Returns the number of jobs after a run with signs of starvation. On a free machine, those have another cause.
    pub(super) fn back_off(&mut self, now_ms: u64, jobs: u64) -> u64 {
        if self.idle.is_none_or(|idle| idle.average >= CONTENDED * self.cores) {
            return jobs;
        }
        self.hold_until_ms = now_ms + BACKOFF_MS;
        jobs.saturating_sub(1)
    }

    /// Returns whether one more run may start beside these jobs, in the time for which one of them waits.
    pub(super) fn can_overlap(&self, jobs: u64) -> bool {
        let is_in_quota =
            !self.has_quota || self.unused_quota(jobs).is_some_and(|cores| cores >= SPARE * self.cores);
        is_in_quota && self.idle.is_none_or(|idle| idle.last >= SATURATED * self.cores)
    }

    fn note_idle(&mut self, last: f64) {
        let Idle { average, samples, .. } = self.idle.unwrap_or(Idle { last, average: last, samples: 0.0 });
        let weight = SAMPLE_WEIGHT_MIN.max(1.0 / (samples + 1.0));
        self.idle = Some(Idle { last, average: average + weight * (last - average), samples: samples + 1.0 });
    }

    fn next_jobs(&mut self, now_ms: u64, jobs: u64, running: u64) -> u64 {
        // The sample must show this number of jobs at work.
        let Some(idle) = self.idle.filter(|_| running == jobs) else { return jobs };
        let unused = if self.has_quota { self.unused_quota(jobs) } else { Some(self.cores) };
        let Some(unused) = unused else { return jobs };
        if unused.min(idle.last.max(idle.average)) < SATURATED * self.cores {
            self.hold_until_ms = self.hold_until_ms.max(now_ms + COOL_DOWN_MS);
            return jobs.saturating_sub(1);
        }
        let idle_cores = unused.min(idle.last).min(idle.average);
        if idle_cores < SPARE * self.cores || now_ms < self.hold_until_ms {
            return jobs;
        }
        self.hold_until_ms = now_ms + SETTLE_MS;
        let fits = |count: &u64| {
            let busy_cores = (self.cores - idle_cores) * *count as f64 / jobs as f64;
            // Runs that share the cores use less of them, so one more is always worth a try.
            (*count == jobs + 1 || busy_cores <= (1.0 - SPARE) * self.cores)
                && self.has_memory_for(*count, jobs)
        };
        (jobs + 1..=2 * jobs).rfind(fits).unwrap_or(jobs)
    }

    /// Returns whether so many jobs leave half of the memory free, if each needs as much as those that are `running`.
    fn has_memory_for(&self, count: u64, running: u64) -> bool {
        self.memory.is_none_or(|Memory { first_bytes, last_bytes }| {
            first_bytes.saturating_sub(last_bytes) / running * count <= first_bytes / 2
        })
    }

    /// Returns the cores that so many jobs leave, once one has ended.
    fn unused_quota(&self, jobs: u64) -> Option<f64> {
        let per_job =
            (!self.job_time.is_zero()).then(|| self.job_cpu_time.div_duration_f64(self.job_time))?;
        Some(self.cores - jobs as f64 * per_job)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_cores(idle: &[f64]) -> Load {
        let mut load = Load::new(Machine { cores: 2.0, has_quota: false });
        for &cores in idle {
            load.note_idle(cores);
        }
        load
    }

    #[test]
    fn jobs_follow_the_room_on_the_machine() {
        for (case, jobs, idle, expected) in [
            ("one job takes over half of the machine", 1, &[0.9][..], 2),
            ("no room for a third", 2, &[0.4], 2),
            ("while another night waits briefly", 1, &[0.4, 0.4, 0.4, 1.0], 1),
            ("after a busy start", 1, &[0.0, 1.0, 1.2], 2),
            ("others take the machine", 2, &[0.1], 1),
            ("one busy run", 2, &[0.5, 0.5, 0.5, 0.5, 0.0, 0.0, 0.0, 0.0], 2),
        ] {
            assert_eq!(two_cores(idle).next_jobs(0, jobs, jobs), expected, "{case}");
        }
    }

    #[test]
    fn under_a_quota_the_jobs_own_time_decides() {
        for (jobs, cores_per_job, expected) in
            [(1, None, 1), (1, Some(0.6), 2), (2, Some(0.8), 2), (2, Some(0.95), 1)]
        {
            let mut load = Load { has_quota: true, ..two_cores(&[30.0]) };
            if let Some(cores) = cores_per_job {
                load.note_job(Duration::from_secs_f64(cores), Duration::from_secs(1));
            }
            assert_eq!(load.next_jobs(0, jobs, jobs), expected, "{jobs} jobs of {cores_per_job:?} cores");
        }
    }

    #[test]
    fn runs_overlap_from_the_start_unless_the_machine_is_full() {
        assert_eq!([&[][..], &[0.5], &[0.1]].map(|idle| two_cores(idle).can_overlap(1)), [true, true, false]);
        assert!(!Load { has_quota: true, ..two_cores(&[30.0]) }.can_overlap(1));
    }

    #[test]
    fn a_change_takes_effect_before_the_next() {
        let mut load = two_cores(&[1.9]);
        assert_eq!(load.next_jobs(0, 1, 1), 2);
        assert_eq!(load.next_jobs(SAMPLE_MS, 2, 2), 2);
        assert_eq!(load.next_jobs(SETTLE_MS, 2, 2), 4);
        assert_eq!(two_cores(&[0.0]).next_jobs(0, 3, 4), 3);
    }

    #[test]
    fn small_jobs_fill_the_processors_or_half_of_the_memory_within_a_minute() {
        for (gib_per_job, expected) in [(0, 10), (2, 4)] {
            let mut load = two_cores(&[]);
            load.note_free_bytes(16 << 30);
            let mut jobs = 1;
            for sample in 1..=60_000 / SAMPLE_MS {
                load.note_free_bytes((16 - jobs * gib_per_job) << 30);
                jobs = load.adapt(sample * SAMPLE_MS, 2.0 - 0.15 * jobs as f64, jobs, jobs);
            }
            assert_eq!(jobs, expected, "with {gib_per_job} GiB each");
        }
    }

    #[test]
    fn a_starved_run_costs_a_job_only_on_a_busy_machine() {
        assert_eq!(two_cores(&[1.7]).back_off(0, 3), 3);
        let mut load = two_cores(&[0.9]);
        assert_eq!(load.back_off(0, 3), 2);
        assert_eq!([SETTLE_MS, BACKOFF_MS].map(|now_ms| load.next_jobs(now_ms, 2, 2)), [2, 3]);
    }
}
