//! Adapts the number of jobs to the CPU time that runs need. Runs of a slow system mostly wait for its timeouts.

use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;

/// The share of the cores that the jobs may use. The rest keeps the timing of episodes accurate.
const UTILIZATION: f64 = 0.6;

/// The cores that one job uses, as a moving average.
pub(super) struct Load {
    /// The CPU time of the children that had ended at the last update.
    cpu_time: Duration,
    cores_per_job: Option<f64>,
}

impl Load {
    pub(super) fn new() -> Load {
        Load { cpu_time: children_cpu_time(), cores_per_job: None }
    }

    /// Counts a job that has just been reaped, and returns the new number of jobs within `range`.
    pub(super) fn adapt(&mut self, took: Duration, jobs: u64, range: (u64, u64)) -> u64 {
        let before = std::mem::replace(&mut self.cpu_time, children_cpu_time());
        let used = self.cpu_time.saturating_sub(before).div_duration_f64(took.max(Duration::from_millis(1)));
        let average = *self.cores_per_job.insert(self.cores_per_job.map_or(used, |it| it.midpoint(used)));
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        // On a machine that others keep busy, a job gets little CPU time although it needs more.
        let load =
            std::fs::read_to_string("/proc/loadavg").ok().and_then(|it| it.split(' ').next()?.parse().ok());
        next_jobs(jobs, average, cores, load.unwrap_or(0.0)).clamp(range.0, range.1.max(range.0))
    }
}

/// Changes the number by one at most, because each change affects the next measurement.
fn next_jobs(jobs: u64, cores_per_job: f64, cores: f64, load: f64) -> u64 {
    let fits = |jobs: u64| jobs as f64 * cores_per_job <= UTILIZATION * cores;
    if !fits(jobs) { jobs.saturating_sub(1) } else { jobs + u64::from(fits(jobs + 1) && load < cores) }
}

fn children_cpu_time() -> Duration {
    let micros =
        getrusage(UsageWho::RUSAGE_CHILDREN).map(|it| (it.user_time() + it.system_time()).num_microseconds());
    Duration::from_micros(micros.unwrap_or(0).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_are_added_while_they_wait_and_the_machine_is_free() {
        assert_eq!(next_jobs(1, 0.2, 2.0, 0.5), 2);
        assert_eq!(next_jobs(1, 0.2, 2.0, 3.0), 1, "others use the machine");
        assert_eq!(next_jobs(2, 0.5, 2.0, 1.0), 2);
        assert_eq!(next_jobs(3, 0.5, 2.0, 1.0), 2);
    }
}
