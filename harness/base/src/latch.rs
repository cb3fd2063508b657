//! A one-shot flag that threads can wait for with a timeout.

use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// A flag that starts unset and, once set, stays set.
#[derive(Debug, Default)]
pub struct Latch {
    set: Mutex<bool>,
    changed: Condvar,
}

impl Latch {
    /// Creates an unset latch.
    #[must_use]
    pub fn new() -> Self {
        Latch::default()
    }

    /// Sets the latch and wakes all waiting threads.
    pub fn set(&self) {
        *self.lock() = true;
        self.changed.notify_all();
    }

    /// Whether the latch is set.
    #[must_use]
    pub fn is_set(&self) -> bool {
        *self.lock()
    }

    /// Waits at most `limit` for the latch, and returns whether it is set.
    pub fn wait(&self, limit: Duration) -> bool {
        let set = self.lock();
        let (set, _) =
            self.changed.wait_timeout_while(set, limit, |set| !*set).expect("the latch is never poisoned");
        *set
    }

    /// Waits for the latch until `deadline`, and returns whether it is set.
    pub fn wait_until(&self, deadline: Instant) -> bool {
        self.wait(deadline.saturating_duration_since(Instant::now()))
    }

    fn lock(&self) -> MutexGuard<'_, bool> {
        self.set.lock().expect("the latch is never poisoned")
    }
}
