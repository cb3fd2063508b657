//! The mix of operations, as in `--mix`. A kind that is left out cannot hide a bug, and one that dominates reaches states
//! that an even mix never does.
//!
//! ```text
//! keys=append,writes=80%,once=40%,large=10%,size=64kb,deletes=0%,watcher=slow,bursts=800ms
//! ```

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use clap::ValueEnum;
use ordeal_base::rng::{Stream, derive, generator};
use rand::seq::IndexedRandom;

use super::KeyKind::{self, Append, Cas, Mixed, Register};
use super::lexer::with_unit;

/// Below the request limits of etcd, NATS and ZooKeeper, even in base64.
pub const SIZE_KB_MAX: usize = 400;
const BURST_PERIOD_MS: RangeInclusive<u64> = 10..=10_000;
/// The name of the default.
const EVEN: &str = "even";

type MixChange = fn(Mix) -> Mix;

/// The shares and the rhythm of the clients' operations. It is parsed from the syntax of `--mix`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mix {
    /// The kind of the hot keys of the workload `mixed`.
    pub keys: KeyKind,
    /// The percentage of operations that must be writes. The workload chooses the others.
    pub write_percent: u64,
    /// The percentage of the operations on keys that are written once, which sets the amount of data.
    pub write_once_percent: u64,
    /// The same for the key with large values.
    pub large_percent: u64,
    /// Large values have between half of this size and all of it. Without one, they have any order of magnitude.
    pub size_kb: Option<usize>,
    /// The percentage of compare-and-sets that become deletes.
    pub delete_percent: u64,
    /// Whether one client follows the watched key only now and then.
    pub has_slow_watcher: bool,
    /// The clients send the operations of each such period at its start, and then are idle.
    pub burst_period_ms: Option<u64>,
}

impl Default for Mix {
    fn default() -> Mix {
        Mix {
            keys: Mixed,
            write_percent: 0,
            write_once_percent: 4,
            large_percent: 2,
            size_kb: None,
            delete_percent: 10,
            has_slow_watcher: false,
            burst_period_ms: None,
        }
    }
}

impl Mix {
    /// Draws moderate shares. Stored schedules that vary the workload and have no `set mix` rely on these very draws.
    pub fn of_seed(seed: u64) -> Mix {
        let rng = &mut generator(derive(seed, Stream::Swarm), Stream::Settings);
        let keys = [Mixed, Mixed, Mixed, Mixed, Mixed, Append, Register, Cas].choose(rng).copied();
        let mut percent = |choices: [u64; 4]| choices.choose(rng).copied().unwrap_or_default();
        Mix {
            keys: keys.unwrap_or(Mixed),
            write_once_percent: percent([0, 4, 4, 12]),
            large_percent: percent([0, 2, 2, 5]),
            delete_percent: percent([0, 10, 10, 40]),
            has_slow_watcher: percent([0, 0, 1, 1]) == 1,
            ..Mix::default()
        }
    }

    /// The parts of a mix, each with a function that makes it as usual.
    pub const PARTS: [(&str, MixChange); 7] = [
        ("bursts", |mix| Mix { burst_period_ms: None, ..mix }),
        ("large values", |mix| Mix { large_percent: Mix::default().large_percent, size_kb: None, ..mix }),
        ("keys that are written once", |mix| Mix {
            write_once_percent: Mix::default().write_once_percent,
            ..mix
        }),
        ("writes", |mix| Mix { write_percent: Mix::default().write_percent, ..mix }),
        ("deletes", |mix| Mix { delete_percent: Mix::default().delete_percent, ..mix }),
        ("keys", |mix| Mix { keys: Mix::default().keys, ..mix }),
        ("watchers", |mix| Mix { has_slow_watcher: false, ..mix }),
    ];

    /// Returns whether it writes more data per operation than the default does.
    #[must_use]
    pub fn grows_data(self) -> bool {
        let even = Mix::default();
        self.large_percent > even.large_percent || self.write_once_percent > even.write_once_percent
    }

    fn set(&mut self, part: &str) -> Option<()> {
        let (name, value) = part.split_once('=')?;
        let percent = || value.strip_suffix('%')?.parse().ok().filter(|percent| *percent <= 100);
        match name {
            "keys" => {
                let kind = KeyKind::from_str(value, false).ok();
                self.keys = kind.filter(|kind| [Mixed, Append, Register, Cas].contains(kind))?;
            }
            "writes" => self.write_percent = percent()?,
            "once" => self.write_once_percent = percent()?,
            "large" => self.large_percent = percent()?,
            "deletes" => self.delete_percent = percent()?,
            "size" => {
                let size_kb = value.to_ascii_lowercase().strip_suffix("kb")?.parse().ok();
                self.size_kb = Some(size_kb.filter(|size_kb| (1..=SIZE_KB_MAX).contains(size_kb))?);
            }
            "watcher" if value == "slow" => self.has_slow_watcher = true,
            "bursts" => {
                self.burst_period_ms = Some(with_unit(value).filter(|ms| BURST_PERIOD_MS.contains(ms))?);
            }
            _ => return None,
        }
        Some(())
    }
}

impl FromStr for Mix {
    type Err = String;

    fn from_str(text: &str) -> Result<Mix, String> {
        let mut mix = Mix::default();
        for part in text.split(',').map(str::trim) {
            if part != EVEN && mix.set(part).is_none() {
                return Err(format!(
                    "{part:?} is none of: writes, once, large or deletes=0% to 100%; size=1kb to {SIZE_KB_MAX}kb; \
                     bursts=10ms to 10s; keys=append, register or cas; watcher=slow; {EVEN}"
                ));
            }
        }
        Ok(mix)
    }
}

/// Prints the parts that differ from the even mix.
impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let even = Mix::default();
        let mut parts = Vec::new();
        if self.keys != even.keys {
            parts.push(format!("keys={}", self.keys));
        }
        for (name, percent, usual) in [
            ("writes", self.write_percent, even.write_percent),
            ("deletes", self.delete_percent, even.delete_percent),
            ("once", self.write_once_percent, even.write_once_percent),
            ("large", self.large_percent, even.large_percent),
        ] {
            if percent != usual {
                parts.push(format!("{name}={percent}%"));
            }
        }
        if let Some(size_kb) = self.size_kb {
            parts.push(format!("size={size_kb}kb"));
        }
        if self.has_slow_watcher {
            parts.push("watcher=slow".to_owned());
        }
        if let Some(period_ms) = self.burst_period_ms {
            parts.push(format!("bursts={period_ms}ms"));
        }
        if parts.is_empty() { f.write_str(EVEN) } else { f.write_str(&parts.join(",")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mix_survives_printing_and_has_limits() {
        for text in
            [EVEN, "keys=cas,writes=80%,deletes=0%,once=40%,large=9%,size=64kb,watcher=slow,bursts=800ms"]
        {
            assert_eq!(text.parse::<Mix>().unwrap().to_string(), text);
        }
        for text in
            ["", "keys=bank", "once=101%", "once=4", "size=0kb", "size=401kb", "bursts=0s", "reads=1%"]
        {
            assert!(text.parse::<Mix>().is_err(), "{text}");
        }
    }
}
