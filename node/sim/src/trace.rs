//! A hash of all events, which must be the same for the same seed. `--trace` also prints them.

/// The event trace of one simulation.
#[derive(Debug)]
pub struct Trace {
    hash: u64,
    events: u64,
    print: bool,
}

impl Trace {
    /// Events are always hashed, and also printed if `print` is set.
    pub fn new(print: bool) -> Self {
        Trace { hash: 0, events: 0, print }
    }

    /// Records an event. `numbers` identify it in the hash, and `message` describes it.
    pub fn record(&mut self, now_us: u64, numbers: &[u64], message: impl FnOnce() -> String) {
        self.mix(now_us);
        numbers.iter().for_each(|&number| self.mix(number));
        self.events += 1;
        if self.print {
            eprintln!("{:>12.6} {}", now_us as f64 / 1e6, message());
        }
    }

    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The number of recorded events.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// FxHash, as in rustc: one multiplication per word. It needs no collision resistance.
    fn mix(&mut self, word: u64) {
        self.hash = (self.hash.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
    }
}
