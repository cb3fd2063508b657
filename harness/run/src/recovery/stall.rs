//! Measures how long a cluster has made no progress, without the time in which a busy machine kept it from running.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// A node that spins waits for a processor too, so some of the time always counts.
pub(crate) const STARVED_SHARE_MAX: f64 = 0.8;

/// Other programs crowd the nodes out if their threads wait for so many seconds per second, while they get less than
/// this share of the machine.
const CROWDED_WAITS_MIN: f64 = 1.5;
const CROWDED_SHARE_MAX: f64 = 0.6;

/// The time that each thread has run, and the time that it has waited for a processor.
pub(crate) type Times = BTreeMap<PathBuf, [Duration; 2]>;

/// The use of the processors until one moment.
#[derive(Default)]
pub(crate) struct Usage {
    /// The threads of the nodes, in groups that work side by side.
    groups: Vec<Times>,
    /// Further groups, which are known to work. Their waits explain no stall.
    working: Vec<Times>,
    /// The idle time, summed over the processors.
    idle: Duration,
}

#[derive(Default)]
pub(crate) struct StallClock {
    /// The progress from which it counts.
    since: Option<Instant>,
    starved: Duration,
    /// The sums over all threads.
    ran: Duration,
    waited: Duration,
    sample: Option<(Instant, Times)>,
    /// The idle time at that sample.
    idle: Duration,
}

impl Usage {
    pub(crate) fn of(groups: Vec<Times>) -> Usage {
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let usable = std::thread::available_parallelism().map_or(0, usize::from);
        Usage { groups, working: Vec::new(), idle: idle_time(&stat, usable).unwrap_or_default() }
    }

    pub(super) fn with_working(self, working: Vec<Times>) -> Usage {
        Usage { working, ..self }
    }
}

/// Reads the idle time from `/proc/stat`, unless a quota or an affinity makes only some of the processors usable.
fn idle_time(stat: &str, usable: usize) -> Option<Duration> {
    const MS_PER_TICK: u64 = 10;
    let mut lines = stat.lines().filter(|line| line.starts_with("cpu"));
    let ticks: u64 = lines.next()?.split_whitespace().nth(4)?.parse().ok()?;
    if lines.count() != usable {
        return None;
    }
    Some(Duration::from_millis(ticks * MS_PER_TICK))
}

impl StallClock {
    /// Returns the time from `progress` until `now` in which the nodes could run.
    pub(crate) fn read(
        &mut self,
        progress: Instant,
        now: Instant,
        usage: impl FnOnce() -> Usage,
    ) -> Duration {
        if self.since != Some(progress) {
            *self = StallClock { since: Some(progress), ..StallClock::default() };
        }
        let interval = now - self.sample.as_ref().map_or(progress, |(at, _)| *at);
        if interval >= SAMPLE_INTERVAL {
            let Usage { groups, working, idle } = usage();
            // Threads that wake together queue briefly on any machine. Nothing starves while a processor is idle.
            let saturated = interval.saturating_sub(idle.saturating_sub(self.idle));
            self.idle = idle;
            // The threads of a group may pass a request on, so their waits add up. Groups wait at the same time. With a
            // sum over them, a larger cluster would look starved on a machine that has time to spare.
            let mut longest_wait = Duration::ZERO;
            for group in &groups {
                let [_, waited] = self.since_sample(group);
                longest_wait = longest_wait.max(waited);
            }
            for group in groups.iter().chain(&working) {
                let [ran, waited] = self.since_sample(group);
                self.ran += ran;
                self.waited += waited.mul_f64(saturated.div_duration_f64(interval));
            }
            self.starved += longest_wait.min(saturated).min(interval.mul_f64(STARVED_SHARE_MAX));
            self.sample = Some((now, groups.into_iter().chain(working).flatten().collect()));
        }
        (now - progress).saturating_sub(self.starved)
    }

    /// Returns how long some threads have run and waited since the last sample.
    fn since_sample(&self, threads: &Times) -> [Duration; 2] {
        let mut ran = Duration::ZERO;
        let mut waited = Duration::ZERO;
        if let Some((_, sample)) = &self.sample {
            for (thread, [ran_now, waited_now]) in threads {
                let [ran_before, waited_before] = sample.get(thread).copied().unwrap_or_default();
                ran += ran_now.saturating_sub(ran_before);
                waited += waited_now.saturating_sub(waited_before);
            }
        }
        [ran, waited]
    }

    /// Returns whether other programs kept the nodes from running for the whole stall. Nodes that spin crowd only
    /// each other.
    pub(super) fn was_crowded_out(&self, cores: u32) -> bool {
        let (Some(since), Some((now, _))) = (self.since, &self.sample) else { return false };
        let elapsed = *now - since;
        self.waited > elapsed.mul_f64(CROWDED_WAITS_MIN)
            && self.ran < (elapsed * cores).mul_f64(CROWDED_SHARE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_spent_waiting_for_a_processor_does_not_count() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        for (ran_ms, waited_ms, expected_s, is_crowded) in
            [(0, 0, 41, false), (100, 500, 21, false), (500, 5_000, 9, true), (1_900, 5_000, 9, false)]
        {
            let mut clock = StallClock::default();
            let times = |at: u32| [ran_ms, waited_ms].map(|ms| Duration::from_millis(ms) * at);
            let waits = |at: u32| vec![Times::from([("thread".into(), times(at))])];
            let stalls = Vec::from_iter((1..=41).map(|at| {
                clock.read(start, start + second * at, || Usage { groups: waits(at), ..Usage::default() })
            }));
            assert_eq!((stalls[40].as_secs(), clock.was_crowded_out(2)), (expected_s, is_crowded));
            assert_eq!(clock.read(start + 41 * second, start + 42 * second, Usage::default), second);
        }
    }

    /// Returns the seconds that count out of 41, if each thread of each node waits so many milliseconds a second.
    fn counted_seconds(nodes: &[&[u64]]) -> u64 {
        let start = Instant::now();
        let mut clock = StallClock::default();
        let mut counted = Duration::ZERO;
        for second in 1..=41 {
            let mut groups = Vec::new();
            for (node, threads) in nodes.iter().enumerate() {
                let mut times = Times::new();
                for (thread, waited_ms) in threads.iter().enumerate() {
                    let waited = Duration::from_millis(waited_ms * second);
                    times.insert(format!("{node}/{thread}").into(), [Duration::ZERO, waited]);
                }
                groups.push(times);
            }
            counted = clock
                .read(start, start + Duration::from_secs(second), || Usage { groups, ..Usage::default() });
        }
        counted.as_secs()
    }

    #[test]
    fn more_nodes_do_not_slow_the_clock_but_one_starved_node_does() {
        let light: &[u64] = &[100, 100];
        assert_eq!(counted_seconds(&[light]), 33);
        assert_eq!(counted_seconds(&[light; 5]), 33);
        assert_eq!(counted_seconds(&[light, &[400, 400], light]), 9);
    }

    #[test]
    fn nodes_that_work_do_not_slow_the_clock_but_still_show_a_crowded_machine() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut clock = StallClock::default();
        let mut stall = Duration::ZERO;
        for at in 1..=41 {
            let working = vec![Times::from([("thread".into(), [Duration::ZERO, 2 * at * second])])];
            stall = clock.read(start, start + at * second, || Usage::default().with_working(working));
        }
        assert_eq!(stall, 41 * second);
        assert!(clock.was_crowded_out(2));
    }

    #[test]
    fn waits_do_not_count_while_a_processor_is_idle() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut clock = StallClock::default();
        let mut stall = Duration::ZERO;
        for at in 1..=41 {
            let groups = vec![Times::from([("thread".into(), [Duration::ZERO, 2 * at * second])])];
            stall = clock.read(start, start + at * second, || Usage {
                groups,
                idle: at * second * 3 / 4,
                ..Usage::default()
            });
        }
        assert_eq!(stall, 31 * second);
        assert!(!clock.was_crowded_out(2));
    }

    #[test]
    fn idle_time_counts_only_if_all_processors_are_usable() {
        let stat = "cpu  8 0 4 300 2\ncpu0 4 0 2 100 1\ncpu1 4 0 2 200 1\nintr 7\n";
        assert_eq!(idle_time(stat, 2), Some(Duration::from_secs(3)));
        assert_eq!(idle_time(stat, 1), None);
    }
}
