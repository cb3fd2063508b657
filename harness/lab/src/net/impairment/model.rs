//! The model of one impaired link: hold, loss, rate limit, delay with jitter, then reordering.
//!
//! Every packet consumes the same number of random draws, so its outcome depends only on the seed and its
//! number.

use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::Impairment;

/// The shortest extra delay of a reordered packet.
const REORDER_DELAY_MIN: Duration = Duration::from_millis(2);
/// The longest extra delay of a reordered packet: enough to be overtaken on a busy link, and well below TCP's
/// retransmission timeout of 200 ms.
pub(crate) const REORDER_DELAY_MAX: Duration = Duration::from_millis(20);
/// The longest wait in a rate limiter's queue. Further packets are dropped, as by a router with a full
/// buffer.
pub(crate) const QUEUE_TIME_MAX: Duration = Duration::from_millis(200);

/// The state of an impaired link.
#[derive(Debug)]
pub(crate) struct LinkModel {
    impairment: Impairment,
    rng: Pcg64Mcg,
    /// Whether a loss burst is in progress.
    in_burst: bool,
    /// When the rate limiter's queue will be empty.
    free: Instant,
    /// The delivery time of the latest packet that was not reordered.
    last: Instant,
}

/// The decision for one packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PacketDecision {
    /// Dropped at random.
    Lost,
    /// Dropped because the rate limiter's queue is full.
    Full,
    /// Held until the impairment ends.
    Held,
    /// Delivered.
    Arrives(Arrival),
}

/// How a packet is delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Arrival {
    /// The delivery time.
    pub(crate) due: Instant,
    /// Whether later packets may overtake it.
    pub(crate) is_late: bool,
    /// Whether it is duplicated.
    pub(crate) is_copied: bool,
    /// The index of the bit to flip, modulo the payload's length in bits.
    pub(crate) flipped: Option<u32>,
}

impl LinkModel {
    pub(crate) fn new(impairment: Impairment, seed: u64, now: Instant) -> LinkModel {
        LinkModel { impairment, rng: Pcg64Mcg::seed_from_u64(seed), in_burst: false, free: now, last: now }
    }

    /// Decides what happens to the next packet.
    pub(crate) fn admit(&mut self, now: Instant, bytes: usize) -> PacketDecision {
        let impairment = self.impairment;
        let is_lost = self.lose();
        let mut occurs = |per_mille: u16| self.rng.random_range(0..1_000) < per_mille;
        let is_copied = occurs(impairment.duplicate_per_mille);
        let is_late = occurs(impairment.reorder_per_mille);
        let is_changed = occurs(impairment.corrupt_per_mille);
        let jitter = Duration::from_micros(u64::from(self.rng.random_range(0..=impairment.jitter_us)));
        let late = self.rng.random_range(REORDER_DELAY_MIN..=REORDER_DELAY_MAX);
        let bit = self.rng.random();
        if impairment.hold {
            return PacketDecision::Held;
        }
        if is_lost {
            return PacketDecision::Lost;
        }
        let free = self.free_after(now, bytes);
        if free > now + QUEUE_TIME_MAX {
            return PacketDecision::Full;
        }
        self.free = free;
        let on_time = (free + self.delay() + jitter).max(self.last);
        if !is_late {
            self.last = on_time;
        }
        let due = if is_late { on_time + late } else { on_time };
        PacketDecision::Arrives(Arrival { due, is_late, is_copied, flipped: is_changed.then_some(bit) })
    }

    /// Returns when the queue will be empty after `bytes` more are added. Without a rate limit, that is
    /// `now`.
    fn free_after(&self, now: Instant, bytes: usize) -> Instant {
        let bits = u64::try_from(bytes * 8).expect("a packet is short");
        match u64::from(self.impairment.rate_kbit) {
            0 => now,
            rate => self.free.max(now) + Duration::from_micros(bits * 1_000 / rate),
        }
    }

    fn delay(&self) -> Duration {
        Duration::from_micros(self.impairment.delay_us.into())
    }

    /// Returns when the rate limiter's queue will be empty.
    pub(crate) fn free(&self) -> Instant {
        self.free
    }

    /// Returns the delivery time of a chunk of a stream, which can only be delayed.
    pub(crate) fn arrival_time(&mut self, now: Instant, bytes: usize) -> Instant {
        let jitter = Duration::from_micros(u64::from(self.rng.random_range(0..=self.impairment.jitter_us)));
        self.free = self.free_after(now, bytes);
        self.last = self.last.max(self.free + self.delay() + jitter);
        self.last
    }

    /// Decides whether a packet is lost. Bursts follow the Gilbert model: every packet in a burst is lost,
    /// and the two transition probabilities yield the requested loss rate and mean burst length.
    fn lose(&mut self) -> bool {
        let share = f64::from(self.impairment.loss_per_mille) / 1_000.0;
        let draw: f64 = self.rng.random();
        if self.impairment.burst < 2 {
            return draw < share;
        }
        let ends = 1.0 / f64::from(self.impairment.burst);
        let begins = ends * share / (1.0 - share);
        self.in_burst = if self.in_burst { draw >= ends } else { draw < begins };
        self.in_burst
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT: u32 = 20_000;

    /// Returns the send time of, and the decision on, 1,000-byte packets that are sent every 100 µs.
    fn decisions(text: &str, seed: u64) -> Vec<(Instant, PacketDecision)> {
        let start = Instant::now();
        let mut model = LinkModel::new(text.parse().unwrap(), seed, start);
        let times = (0..COUNT).map(|number| start + Duration::from_micros(100) * number);
        times.map(|now| (now, model.admit(now, 1_000))).collect()
    }

    fn arrivals(decisions: &[(Instant, PacketDecision)]) -> Vec<(Duration, Arrival)> {
        let arrival = |&(now, decision): &(Instant, PacketDecision)| match decision {
            PacketDecision::Arrives(arrival) => Some((arrival.due - now, arrival)),
            PacketDecision::Lost | PacketDecision::Full | PacketDecision::Held => None,
        };
        decisions.iter().filter_map(arrival).collect()
    }

    fn share(text: &str, of: impl Fn(&PacketDecision) -> bool) -> f64 {
        let count = decisions(text, 7).iter().filter(|(_, decision)| of(decision)).count();
        f64::from(u32::try_from(count).unwrap()) / f64::from(COUNT)
    }

    #[test]
    fn the_seed_determines_all_decisions() {
        let text = "delay=5ms jitter=3ms loss=10% duplicate=10% reorder=10% corrupt=10%";
        let outcomes = |seed| {
            let of = |(now, decision): &(Instant, PacketDecision)| match decision {
                PacketDecision::Arrives(arrival) => {
                    Some((arrival.due - *now, arrival.is_copied, arrival.flipped))
                }
                PacketDecision::Lost | PacketDecision::Full | PacketDecision::Held => None,
            };
            decisions(text, seed).iter().map(of).collect::<Vec<_>>()
        };
        assert_eq!(outcomes(7), outcomes(7));
        assert_ne!(outcomes(7), outcomes(8));
    }

    #[test]
    fn rates_match_the_request() {
        let near =
            |found: f64, expected: f64| assert!((found - expected).abs() < 0.02, "{found}, not {expected}");
        near(share("loss=10%", |decision| *decision == PacketDecision::Lost), 0.1);
        near(share("loss=100%", |decision| *decision == PacketDecision::Lost), 1.0);
        near(share("loss=20% burst=8", |decision| *decision == PacketDecision::Lost), 0.2);
        near(
            share("duplicate=30%", |decision| matches!(decision, PacketDecision::Arrives(a) if a.is_copied)),
            0.3,
        );
        near(
            share(
                "corrupt=30%",
                |decision| matches!(decision, PacketDecision::Arrives(a) if a.flipped.is_some()),
            ),
            0.3,
        );
        near(
            share("reorder=30%", |decision| matches!(decision, PacketDecision::Arrives(a) if a.is_late)),
            0.3,
        );
        near(share("hold", |decision| *decision == PacketDecision::Held), 1.0);
    }

    #[test]
    fn burst_length_matches_the_request() {
        let lost: Vec<bool> = decisions("loss=20% burst=8", 7)
            .iter()
            .map(|(_, decision)| *decision == PacketDecision::Lost)
            .collect();
        let bursts = lost.windows(2).filter(|pair| !pair[0] && pair[1]).count();
        let length = lost.iter().filter(|lost| **lost).count() / bursts;
        assert!((7..=9).contains(&length), "{length} packets");
    }

    #[test]
    fn delay_and_jitter_keep_the_order_and_reordering_does_not() {
        let decisions_kept = decisions("delay=5ms jitter=3ms", 7);
        let kept = arrivals(&decisions_kept);
        assert!(kept.iter().all(|(wait, _)| (5_000..=8_000).contains(&wait.as_micros())));
        assert!(kept.is_sorted_by_key(|(_, arrival)| arrival.due));
        let mixed = arrivals(&decisions("reorder=10%", 7));
        assert!(!mixed.is_sorted_by_key(|(_, arrival)| arrival.due));
        assert!(mixed.iter().all(|(wait, arrival)| arrival.is_late || wait.is_zero()));
    }

    #[test]
    fn a_rate_limited_link_queues_and_then_drops() {
        // The offered load is 80 Mbit/s; 8 Mbit/s is 1,000 packets per second.
        let decisions = decisions("rate=8mbit", 7);
        let arrived = arrivals(&decisions);
        let expected = 2_000 + 200; // two seconds, plus the queue
        assert!((expected - 5..=expected + 5).contains(&arrived.len()), "{} arrived", arrived.len());
        assert!(arrived.iter().all(|(wait, _)| *wait <= QUEUE_TIME_MAX));
        assert!(decisions.iter().any(|(_, decision)| *decision == PacketDecision::Full));
    }
}
