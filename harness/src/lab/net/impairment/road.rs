//! The model of one impaired link: hold, loss, rate limit, delay with jitter, then reordering.
//!
//! Every packet consumes the same number of random draws, so its outcome depends only on the seed and its
//! number.

use std::time::{Duration, Instant};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::Treatment;

/// A packet that is held back waits at least so long, …
const LATE_MIN: Duration = Duration::from_millis(2);
/// … and at most so long: some packets of a busy link pass it, and no retransmission is due yet (200 ms).
pub(crate) const LATE_MAX: Duration = Duration::from_millis(20);
/// Of the packets that wait in line for a slow link: more are lost, as by a router with a buffer of this time.
pub(crate) const LINE_MAX: Duration = Duration::from_millis(200);

/// A link under treatment.
#[derive(Debug)]
pub(crate) struct Road {
    treatment: Treatment,
    rng: Pcg64Mcg,
    /// Whether the last packet was lost in a burst that goes on.
    in_burst: bool,
    /// When the line is empty.
    free: Instant,
    /// When the last packet arrives that kept its place.
    last: Instant,
}

/// What becomes of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It never arrives.
    Lost,
    /// The line is full: it never arrives.
    Full,
    /// It waits until the treatment ends.
    Held,
    /// It arrives.
    Arrives(Arrival),
}

/// How a packet arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Arrival {
    /// When.
    pub(crate) due: Instant,
    /// Whether later ones may pass it.
    pub(crate) is_late: bool,
    /// Whether it comes twice.
    pub(crate) is_copied: bool,
    /// The number of the bit that is changed, counted around what it carries.
    pub(crate) flipped: Option<u32>,
}

impl Road {
    /// A link that nothing has passed yet.
    pub(crate) fn new(treatment: Treatment, seed: u64, now: Instant) -> Road {
        Road { treatment, rng: Pcg64Mcg::seed_from_u64(seed), in_burst: false, free: now, last: now }
    }

    /// Decides about the next packet.
    pub(crate) fn admit(&mut self, now: Instant, bytes: usize) -> Fate {
        let treatment = self.treatment;
        let is_lost = self.lose();
        let mut happens = |per_mille: u16| self.rng.random_range(0..1_000) < per_mille;
        let is_copied = happens(treatment.duplicate_per_mille);
        let is_late = happens(treatment.reorder_per_mille);
        let is_changed = happens(treatment.corrupt_per_mille);
        let jitter = Duration::from_micros(u64::from(self.rng.random_range(0..=treatment.jitter_us)));
        let late = self.rng.random_range(LATE_MIN..=LATE_MAX);
        let bit = self.rng.random();
        if treatment.hold {
            return Fate::Held;
        }
        if is_lost {
            return Fate::Lost;
        }
        let free = self.free_after(now, bytes);
        if free > now + LINE_MAX {
            return Fate::Full;
        }
        self.free = free;
        let on_time = (free + self.delay() + jitter).max(self.last);
        if !is_late {
            self.last = on_time;
        }
        let due = if is_late { on_time + late } else { on_time };
        Fate::Arrives(Arrival { due, is_late, is_copied, flipped: is_changed.then_some(bit) })
    }

    /// When the line is empty again with so much more on it; at once, where it is as fast as it goes.
    fn free_after(&self, now: Instant, bytes: usize) -> Instant {
        let bits = u64::try_from(bytes * 8).expect("a packet is short");
        match u64::from(self.treatment.rate_kbit) {
            0 => now,
            rate => self.free.max(now) + Duration::from_micros(bits * 1_000 / rate),
        }
    }

    fn delay(&self) -> Duration {
        Duration::from_micros(self.treatment.delay_us.into())
    }

    /// When the line is empty.
    pub(crate) fn free(&self) -> Instant {
        self.free
    }

    /// When a piece of a stream arrives, which can be late and nothing else.
    pub(crate) fn carry(&mut self, now: Instant, bytes: usize) -> Instant {
        let jitter = Duration::from_micros(u64::from(self.rng.random_range(0..=self.treatment.jitter_us)));
        self.free = self.free_after(now, bytes);
        self.last = self.last.max(self.free + self.delay() + jitter);
        self.last
    }

    /// Gilbert's model: a burst goes on with one chance, begins with another, and within it everything is lost. Both are such that
    /// the share of lost packets and the length of bursts are those asked for.
    fn lose(&mut self) -> bool {
        let share = f64::from(self.treatment.loss_per_mille) / 1_000.0;
        let draw: f64 = self.rng.random();
        if self.treatment.burst < 2 {
            return draw < share;
        }
        let ends = 1.0 / f64::from(self.treatment.burst);
        let begins = ends * share / (1.0 - share);
        self.in_burst = if self.in_burst { draw >= ends } else { draw < begins };
        self.in_burst
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT: u32 = 20_000;

    /// Fates of packets of 1,000 bytes that come every 100 µs, with the time of each.
    fn fates(text: &str, seed: u64) -> Vec<(Instant, Fate)> {
        let start = Instant::now();
        let mut road = Road::new(text.parse().unwrap(), seed, start);
        let times = (0..COUNT).map(|number| start + Duration::from_micros(100) * number);
        times.map(|now| (now, road.admit(now, 1_000))).collect()
    }

    fn arrivals(fates: &[(Instant, Fate)]) -> Vec<(Duration, Arrival)> {
        let arrival = |&(now, fate): &(Instant, Fate)| match fate {
            Fate::Arrives(arrival) => Some((arrival.due - now, arrival)),
            Fate::Lost | Fate::Full | Fate::Held => None,
        };
        fates.iter().filter_map(arrival).collect()
    }

    fn share(text: &str, of: impl Fn(&Fate) -> bool) -> f64 {
        let count = fates(text, 7).iter().filter(|(_, fate)| of(fate)).count();
        f64::from(u32::try_from(count).unwrap()) / f64::from(COUNT)
    }

    #[test]
    fn a_seed_decides() {
        let text = "delay=5ms jitter=3ms loss=10% duplicate=10% reorder=10% corrupt=10%";
        let told = |seed| {
            let of = |(now, fate): &(Instant, Fate)| match fate {
                Fate::Arrives(arrival) => Some((arrival.due - *now, arrival.is_copied, arrival.flipped)),
                Fate::Lost | Fate::Full | Fate::Held => None,
            };
            fates(text, seed).iter().map(of).collect::<Vec<_>>()
        };
        assert_eq!(told(7), told(7));
        assert_ne!(told(7), told(8));
    }

    #[test]
    fn shares_are_as_asked() {
        let near = |found: f64, asked: f64| assert!((found - asked).abs() < 0.02, "{found}, not {asked}");
        near(share("loss=10%", |fate| *fate == Fate::Lost), 0.1);
        near(share("loss=100%", |fate| *fate == Fate::Lost), 1.0);
        near(share("loss=20% burst=8", |fate| *fate == Fate::Lost), 0.2);
        near(share("duplicate=30%", |fate| matches!(fate, Fate::Arrives(a) if a.is_copied)), 0.3);
        near(share("corrupt=30%", |fate| matches!(fate, Fate::Arrives(a) if a.flipped.is_some())), 0.3);
        near(share("reorder=30%", |fate| matches!(fate, Fate::Arrives(a) if a.is_late)), 0.3);
        near(share("hold", |fate| *fate == Fate::Held), 1.0);
    }

    #[test]
    fn bursts_are_as_long_as_asked() {
        let lost: Vec<bool> =
            fates("loss=20% burst=8", 7).iter().map(|(_, fate)| *fate == Fate::Lost).collect();
        let bursts = lost.windows(2).filter(|pair| !pair[0] && pair[1]).count();
        let length = lost.iter().filter(|lost| **lost).count() / bursts;
        assert!((7..=9).contains(&length), "{length} packets");
    }

    #[test]
    fn delay_and_jitter_keep_the_order_and_reordering_does_not() {
        let fates_kept = fates("delay=5ms jitter=3ms", 7);
        let kept = arrivals(&fates_kept);
        assert!(kept.iter().all(|(wait, _)| (5_000..=8_000).contains(&wait.as_micros())));
        assert!(kept.is_sorted_by_key(|(_, arrival)| arrival.due));
        let mixed = arrivals(&fates("reorder=10%", 7));
        assert!(!mixed.is_sorted_by_key(|(_, arrival)| arrival.due));
        assert!(mixed.iter().all(|(wait, arrival)| arrival.is_late || wait.is_zero()));
    }

    #[test]
    fn a_slow_line_fills_and_then_loses() {
        // 80 Mbit/s come; 8 Mbit/s are 1,000 packets a second.
        let fates = fates("rate=8mbit", 7);
        let arrived = arrivals(&fates);
        let expected = 2_000 + 200; // two seconds, and what waits in line
        assert!((expected - 5..=expected + 5).contains(&arrived.len()), "{} arrived", arrived.len());
        assert!(arrived.iter().all(|(wait, _)| *wait <= LINE_MAX));
        assert!(fates.iter().any(|(_, fate)| *fate == Fate::Full));
    }
}
