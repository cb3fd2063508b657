//! Keeps the deadlines of the waits that tracing interrupts.
//!
//! The kernel drops a signal that a program ignores, unless its thread is traced. `epoll_wait` and a few other calls then
//! begin again with their whole timeout, and would never end under a stream of such signals. The session therefore ends
//! such a wait itself when its time is over. Nothing reports the start of a wait, so threads are sampled: one that has
//! not gone to sleep again since a sample is taken to have waited since then.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nix::unistd::Pid;

use super::threads;
use crate::tracer::tracee;

/// A wait ends at most this much too late, if its thread was traced when it began.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Each thread adds this to the interval, so that sampling thousands of them takes little of the tracer's time.
const SAMPLE_INTERVAL_PER_THREAD: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct Waits {
    /// They outlast a session.
    samples: BTreeMap<Pid, Sample>,
    next_sample: Option<Instant>,
    /// The waits that have begun again. Their threads report each system call, until the wait has a result.
    restarted: BTreeMap<Pid, Restarted>,
}

#[derive(Clone, Copy)]
struct Sample {
    /// How often the thread had gone to sleep.
    sleeps: u64,
    /// When that number was first seen.
    since: Instant,
}

struct Restarted {
    deadline: Instant,
    /// Whether the deadline has passed, and the thread has been woken.
    is_woken: bool,
}

impl Waits {
    /// Samples the threads, if that is due.
    pub(super) fn sample(&mut self, ids: impl Iterator<Item = Pid>, now: Instant) {
        if self.next_sample.is_some_and(|due| now < due) {
            return;
        }
        let mut samples = BTreeMap::new();
        let mut interval = SAMPLE_INTERVAL;
        for id in ids {
            let Some(sleeps) = threads::sleeps_if_waiting(id) else { continue };
            let sample = match self.samples.get(&id) {
                Some(earlier) if earlier.sleeps == sleeps => *earlier,
                _ => Sample { sleeps, since: Instant::now() },
            };
            samples.insert(id, sample);
            interval += SAMPLE_INTERVAL_PER_THREAD;
        }
        // A session that has just begun traces nothing yet.
        if !samples.is_empty() {
            self.samples = samples;
            self.next_sample = Some(now + interval);
        }
    }

    /// Hides from a stopped thread that it was woken for nothing. Its wait goes on, or ends if its time is over.
    pub(super) fn hide_interruption(&mut self, id: Pid) {
        let Some(deadline) = self.deadline(id) else {
            self.restarted.remove(&id);
            tracee::hide_interruption(id);
            return;
        };
        if Instant::now() >= deadline {
            self.restarted.remove(&id);
            tracee::time_out(id);
        } else {
            self.restarted.insert(id, Restarted { deadline, is_woken: false });
            tracee::hide_interruption(id);
        }
    }

    /// Returns whether a thread is in a wait that has begun again.
    pub(super) fn is_restarted(&self, id: Pid) -> bool {
        self.restarted.contains_key(&id)
    }

    /// Returns whether a thread has been woken because its time is over.
    pub(super) fn is_woken(&self, id: Pid) -> bool {
        self.restarted.get(&id).is_some_and(|wait| wait.is_woken)
    }

    /// Forgets a wait that has ended, or that a signal handler ends.
    pub(super) fn forget(&mut self, id: Pid) {
        self.restarted.remove(&id);
    }

    /// Forgets all waits, since they may end unseen before the next session.
    pub(super) fn forget_all(&mut self) {
        self.restarted.clear();
    }

    /// Returns the threads that must be woken, each once.
    pub(super) fn take_overdue(&mut self, now: Instant) -> Vec<Pid> {
        let mut overdue = Vec::new();
        for (&id, wait) in &mut self.restarted {
            if now >= wait.deadline && !wait.is_woken {
                wait.is_woken = true;
                overdue.push(id);
            }
        }
        overdue
    }

    /// Returns the deadline of the wait that a thread's stop has interrupted, if it has one.
    fn deadline(&self, id: Pid) -> Option<Instant> {
        let timeout = tracee::interrupted_timeout(id)?;
        if let Some(wait) = self.restarted.get(&id) {
            return Some(wait.deadline);
        }
        // The stop itself counts as a sleep. If it is the only one since the sample, the wait is older than the sample,
        // unless the signal came in the microsecond between the start of a new wait and its sleep.
        let began = match self.samples.get(&id) {
            Some(sample) if threads::sleeps(id) == Some(sample.sleeps + 1) => sample.since,
            _ => Instant::now(),
        };
        began.checked_add(timeout)
    }
}
