//! Tracks active faults, which are the only acceptable reason why an admin change does not finish in time.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;

/// How long a fault may still affect the cluster after it is undone. A cut connection resumes at the kernel's
/// next retransmission, which can take as long as the cut did: at most 3 s.
const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The active kills, pauses and partitions, shared by the nemesis threads.
#[derive(Debug, Default)]
pub struct ActiveFaults {
    state: Mutex<State>,
    /// Held while a thread chooses a process and stops it, so that two threads never choose the same one.
    turn: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    in_force: usize,
    last_end: Option<Instant>,
}

impl ActiveFaults {
    /// Records the start of a fault.
    pub(crate) fn begins(&self) {
        self.state.locked().in_force += 1;
    }

    /// Records the end of a fault.
    pub(crate) fn ends(&self) {
        let mut state = self.state.locked();
        state.in_force = state.in_force.checked_sub(1).expect("only an active fault can end");
        state.last_end = Some(Instant::now());
    }

    /// Returns whether any fault was active since `moment`, or recently enough to still have had an effect.
    #[must_use]
    pub fn since(&self, moment: Instant) -> bool {
        let state = self.state.locked();
        state.in_force > 0 || state.last_end.is_some_and(|end| end + GRACE_PERIOD >= moment)
    }

    pub(crate) fn has_one_just_ended(&self) -> bool {
        self.state.locked().last_end.is_some_and(|end| end.elapsed() < GRACE_PERIOD)
    }

    /// Acquires the lock for choosing a process and stopping it.
    pub fn turn(&self) -> MutexGuard<'_, ()> {
        self.turn.locked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_and_recently_ended_faults_count() {
        let (active, start) = (ActiveFaults::default(), Instant::now());
        assert!(!active.since(start));
        active.begins();
        active.begins();
        active.ends();
        assert!(active.since(Instant::now() + 2 * GRACE_PERIOD), "a fault is active");
        active.ends();
        assert!(active.since(start) && active.since(Instant::now()));
        assert!(!active.since(Instant::now() + 2 * GRACE_PERIOD), "the last fault ended long ago");
    }
}
