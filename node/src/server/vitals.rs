//! Reports the node's timings to clients, and a slow disk to the log.

use std::time::{Duration, Instant};

use ordeal_client::wire::{Request, RequestBody, Vitals};
use tracing::{info, warn};

use super::incoming::Incoming;
use crate::engine::{ClientKey, Engine};

/// A delayed client hears from us within two of these, which is before its first attempt ends at 150 ms.
const INTERVAL: Duration = Duration::from_millis(50);
/// Keeps a disk near the threshold from flooding the log.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// A long turn is reported for one to two of these, so that a scrape every minute sees it.
const TURN_WINDOW: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct VitalsReporter {
    vitals: Vitals,
    next_round: Instant,
    /// Whether the log's last word is that the disk is slow.
    has_warned: bool,
    next_log: Instant,
    /// The longest turn since `window_start`.
    window_turn_ms: u64,
    window_start: Instant,
}

impl VitalsReporter {
    pub(super) fn new(now: Instant) -> VitalsReporter {
        VitalsReporter {
            vitals: Vitals::default(),
            next_round: now,
            has_warned: false,
            next_log: now,
            window_turn_ms: 0,
            window_start: now,
        }
    }

    /// Records a turn of the event loop, without its wait for events.
    pub(super) fn note_turn(&mut self, start: Instant, end: Instant) {
        if end - self.window_start >= TURN_WINDOW {
            self.vitals.longest_turn_ms = std::mem::take(&mut self.window_turn_ms);
            self.window_start = end;
        }
        let ms = u64::try_from((end - start).as_micros()).unwrap_or(u64::MAX).div_ceil(1_000);
        self.window_turn_ms = self.window_turn_ms.max(ms);
        self.vitals.longest_turn_ms = self.vitals.longest_turn_ms.max(ms);
    }

    /// Sends the vitals ahead of a reply, if the client asks for them or its error may need them.
    pub(super) fn on_request(&self, from: ClientKey, request: &Request, incoming: &mut Incoming) {
        if self.vitals.has_slow_disk() || matches!(request.body, RequestBody::Usage) {
            incoming.send_vitals(from, self.vitals);
        }
    }

    /// Updates the vitals, and sends them to the clients that wait for disks.
    pub(super) fn turn(&mut self, engine: &mut Engine, incoming: &mut Incoming, now: Instant) {
        self.vitals.disk_write_ms = engine.disk_write_ms();
        if now < self.next_round {
            return;
        }
        self.next_round = now + INTERVAL;
        for client in engine.delayed_clients() {
            incoming.send_vitals(client, self.vitals);
        }
        if self.vitals.has_slow_disk() != self.has_warned && now >= self.next_log {
            self.has_warned = !self.has_warned;
            if self.has_warned {
                self.next_log = now + LOG_INTERVAL;
                warn!(
                    waited_ms = self.vitals.disk_write_ms,
                    "slow disk: writes wait for it; hint: iostat -x 1"
                );
            } else {
                info!("the disk is no longer slow");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_turn_is_reported_until_the_next_window_ends() {
        let origin = Instant::now();
        let mut reporter = VitalsReporter::new(origin);
        for (second, turn_ms, longest_ms) in [(1, 2, 2), (59, 80, 80), (61, 5, 80), (120, 1, 80), (122, 1, 5)]
        {
            let start = origin + Duration::from_secs(second);
            reporter.note_turn(start, start + Duration::from_millis(turn_ms));
            assert_eq!(reporter.vitals.longest_turn_ms, longest_ms, "at {second} s");
        }
    }
}
