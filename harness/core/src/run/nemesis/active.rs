//! Tracks active faults, which are the only excuse for an admin change that does not finish in time.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

// Names of the first release.
#[doc(hidden)]
pub use self::ActiveFaults as Trouble;

/// How long a fault may still affect the cluster after it is undone. A cut connection resumes at the kernel's
/// next retransmission, which can take as long as the cut did: at most 3 s.
const AFTERWARDS: Duration = Duration::from_secs(3);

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
    pub fn begins(&self) {
        self.state().in_force += 1;
    }

    /// Records the end of a fault.
    pub fn ends(&self) {
        let mut state = self.state();
        state.in_force = state.in_force.checked_sub(1).expect("only an active fault can end");
        state.last_end = Some(Instant::now());
    }

    /// Returns whether any fault was active since `moment`, or recently enough to still have had an effect.
    #[must_use]
    pub fn since(&self, moment: Instant) -> bool {
        let state = self.state();
        state.in_force > 0 || state.last_end.is_some_and(|end| end + AFTERWARDS >= moment)
    }

    /// Acquires the lock for choosing a process and stopping it.
    pub fn turn(&self) -> MutexGuard<'_, ()> {
        self.turn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_and_recently_ended_faults_count() {
        let (trouble, start) = (ActiveFaults::default(), Instant::now());
        assert!(!trouble.since(start));
        trouble.begins();
        trouble.begins();
        trouble.ends();
        assert!(trouble.since(Instant::now() + 2 * AFTERWARDS), "a fault is active");
        trouble.ends();
        assert!(trouble.since(start) && trouble.since(Instant::now()));
        assert!(!trouble.since(Instant::now() + 2 * AFTERWARDS), "the last fault ended long ago");
    }
}
