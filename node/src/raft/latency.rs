//! Measures in ticks how long a disk's writes take, by timing one of them at a time.

/// The durations of recent writes. Writes are numbered, and complete in order.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteLatency {
    /// The write that is being timed, or was last.
    sample: u64,
    /// Its age, until it completes.
    pending_ticks: Option<u32>,
    last_ticks: u32,
    previous_ticks: u32,
}

impl WriteLatency {
    /// Records that a write has begun.
    pub(crate) fn issued(&mut self, write: u64) {
        if self.pending_ticks.is_none() {
            (self.sample, self.pending_ticks) = (write, Some(0));
        }
    }

    /// Records that all writes through `write` are durable.
    pub(crate) fn completed(&mut self, write: u64) {
        if write >= self.sample
            && let Some(ticks) = self.pending_ticks.take()
        {
            (self.previous_ticks, self.last_ticks) = (self.last_ticks, ticks);
        }
    }

    pub(crate) fn tick(&mut self) {
        self.pending_ticks = self.pending_ticks.map(|ticks| ticks.saturating_add(1));
    }

    /// The last duration, or the age of the write that is being timed if that is more.
    pub(crate) fn latest_ticks(&self) -> u32 {
        self.last_ticks.max(self.pending_ticks.unwrap_or(0))
    }

    /// The shorter of the last two durations. The samples do not overlap, so one stall cannot raise it.
    pub(crate) fn usual_ticks(&self) -> u32 {
        self.last_ticks.min(self.previous_ticks)
    }
}
