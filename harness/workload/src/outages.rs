//! Measures how long the clients' reads, and their writes, go unanswered.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;

/// Of reads, and of writes.
#[derive(Default)]
pub struct Outages(Mutex<[Outage; 2]>);

#[derive(Default)]
struct Outage {
    /// When the first request after the last success was sent.
    since: Option<Instant>,
    longest: Option<Duration>,
}

impl Outages {
    /// Returns the longest times for which no read and no write succeeded, if any was sent.
    pub fn longest(&self) -> [Option<Duration>; 2] {
        self.0.locked().each_ref().map(|it| it.longest.max(it.since.map(|since| since.elapsed())))
    }

    /// Returns whether a write has been sent since the last one that succeeded.
    pub fn has_unanswered_write(&self) -> bool {
        let [_, writes] = &*self.0.locked();
        writes.since.is_some()
    }

    /// Forgets the outages so far, such as the wait for a client's process.
    pub fn reset(&self) {
        *self.0.locked() = Default::default();
    }

    /// Ends the outages that are under way, because the clients may stop asking.
    pub(super) fn interrupt(&self) {
        for outage in &mut *self.0.locked() {
            outage.end();
        }
    }

    pub(super) fn note_sent(&self, is_write: bool) {
        self.0.locked()[usize::from(is_write)].since.get_or_insert_with(Instant::now);
    }

    pub(super) fn note_success(&self, is_write: bool) {
        self.0.locked()[usize::from(is_write)].end();
    }
}

impl Outage {
    fn end(&mut self) {
        self.longest = self.longest.max(self.since.take().map(|since| since.elapsed()));
    }
}
