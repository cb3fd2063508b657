//! Keys that are written once, and then left alone until the final reads.
//!
//! Under a promise that allows stale reads, only a final read proves that a write is lost. The hot keys of a register
//! workload are overwritten long before that, so a system could forget everything at each restart and still pass. A
//! slow, steady stream of other keys leaves evidence from just before every fault, however that fault came about.

use std::time::{Duration, Instant};

/// The time between two keys. A system that forgets this much of its last writes is caught.
const INTERVAL: Duration = Duration::from_millis(125);
/// Each key is read from every node at the end, so a long run gets fewer once it has this many.
const DENSE_KEYS_MAX: u64 = 2_000;
const SPARSE_INTERVAL: Duration = Duration::from_millis(500);
/// The other operations between two keys, so that slow clients still contend for the hot keys.
const OTHER_OPERATIONS_MIN: u64 = 3;

#[derive(Debug, Default)]
pub(super) struct UntouchedKeys {
    count: u64,
    /// When the next key is due. The first is due at once.
    due: Option<Instant>,
    other_operations: u64,
}

impl UntouchedKeys {
    /// Returns a new key, if the next operation should write one.
    pub(super) fn next(&mut self, now: Instant) -> Option<String> {
        if self.other_operations < OTHER_OPERATIONS_MIN || self.due.is_some_and(|due| now < due) {
            self.other_operations += 1;
            return None;
        }
        let interval = if self.count < DENSE_KEYS_MAX { INTERVAL } else { SPARSE_INTERVAL };
        self.due = Some(now + interval);
        self.other_operations = 0;
        self.count += 1;
        Some(key(self.count - 1))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = String> {
        (0..self.count).map(key)
    }
}

fn key(number: u64) -> String {
    format!("kept{number}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys_after(seconds: u64, rate: u64) -> usize {
        let start = Instant::now();
        let mut keys = UntouchedKeys::default();
        let mut written = Vec::new();
        for operation in 0..seconds * rate {
            written.extend(keys.next(start + Duration::from_micros(operation * 1_000_000 / rate)));
        }
        assert_eq!(written, Vec::from_iter(keys.all()));
        written.len()
    }

    #[test]
    fn keys_follow_the_time_but_take_at_most_a_quarter_of_the_operations() {
        assert_eq!(keys_after(10, 1_000), 80);
        assert_eq!(keys_after(10, 10_000), 80);
        assert_eq!(keys_after(10, 8), 20);
    }

    #[test]
    fn a_long_run_gets_fewer_keys_but_never_none() {
        assert_eq!(keys_after(1_250, 200), 4_000);
    }
}
