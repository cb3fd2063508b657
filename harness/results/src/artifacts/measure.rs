//! A scenario's measurements, their limits, and its traffic counts.

use std::collections::BTreeMap;
use std::fmt;

use ordeal_lab::{Direction, Frames, Traffic};
use serde::{Deserialize, Serialize};

/// A measurement and its limits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Measure {
    /// The name of the measurement.
    pub name: String,
    /// The worst value observed.
    pub value: f64,
    /// The unit. Empty for a count.
    pub unit: String,
    /// The upper limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_most: Option<f64>,
    /// The lower limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_least: Option<f64>,
}

impl Measure {
    /// Creates a measurement without limits.
    #[must_use]
    pub fn new(name: &str, value: f64, unit: &str) -> Measure {
        Measure { name: name.to_owned(), value, unit: unit.to_owned(), at_most: None, at_least: None }
    }

    /// Whether the value is within its limits.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.at_most.is_none_or(|limit| self.value <= limit)
            && self.at_least.is_none_or(|limit| self.value >= limit)
    }

    /// Keeps the worse of two values: the smaller if there is only a lower limit, and otherwise the larger.
    pub fn worsen(&mut self, other: &Measure) {
        let low_is_bad = self.at_least.is_some() && self.at_most.is_none();
        self.value = if low_is_bad { self.value.min(other.value) } else { self.value.max(other.value) };
    }
}

impl fmt::Display for Measure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = if self.unit.is_empty() { String::new() } else { format!(" {}", self.unit) };
        write!(f, "{}: {}{unit}", self.name, self.value)?;
        match (self.at_least, self.at_most) {
            (None, None) => Ok(()),
            (Some(limit), None) => write!(f, ", at least {limit}"),
            (None, Some(limit)) => write!(f, ", at most {limit}"),
            (Some(low), Some(high)) => write!(f, ", from {low} to {high}"),
        }
    }
}

/// A scenario's traffic counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireCounts {
    /// The frame counts of all directions together.
    pub frames: FrameCounts,
    /// Connections that were reset, or refused, at cut links.
    pub resets: u64,
    /// Messages between nodes, by kind.
    pub between_nodes: BTreeMap<String, KindCount>,
    /// The frame counts by direction: `n1→n2`, `clients→n1`, `n1→clients`.
    pub ways: BTreeMap<String, FrameCounts>,
}

/// Messages of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindCount {
    /// The number of messages.
    pub messages: u64,
    /// Their bytes, headers included.
    pub bytes: u64,
}

/// Frames by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameCounts {
    /// Sent.
    pub sent: u64,
    /// Lost by an unreliable network.
    pub lost: u64,
    /// Delayed.
    pub delayed: u64,
    /// Overtaken by a later one.
    pub overtaken: u64,
    /// Lost at a cut link.
    pub swallowed: u64,
}

impl From<Frames> for FrameCounts {
    fn from(of: Frames) -> Self {
        let Frames { sent, lost, delayed, overtaken, swallowed } = of;
        FrameCounts { sent, lost, delayed, overtaken, swallowed }
    }
}

impl WireCounts {
    /// Summarizes the counters of a proxy.
    #[must_use]
    pub fn of(traffic: &Traffic) -> WireCounts {
        let mut counts = WireCounts {
            frames: traffic.frames().into(),
            resets: traffic.resets,
            ways: traffic
                .ways
                .iter()
                .map(|(direction, tally)| (direction.to_string(), tally.frames.into()))
                .collect(),
            ..WireCounts::default()
        };
        let peers = traffic.ways.iter().filter(|(direction, _)| matches!(direction, Direction::Peers(_)));
        for (kind, of) in peers.flat_map(|(_, tally)| &tally.kinds) {
            let count = counts.between_nodes.entry(format!("{kind:?}")).or_default();
            count.messages += of.messages;
            count.bytes += of.bytes;
        }
        counts
    }
}

impl fmt::Display for FrameCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FrameCounts { sent, lost, delayed, overtaken, swallowed } = self;
        write!(f, "{sent} sent")?;
        let outcomes = [
            (lost, "lost"),
            (delayed, "delayed"),
            (overtaken, "overtaken"),
            (swallowed, "dropped at cut links"),
        ];
        for (count, description) in outcomes.into_iter().filter(|(count, _)| **count > 0) {
            write!(f, ", {count} {description}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measure_keeps_the_worst_value_and_checks_its_limits() {
        let mut slow = Measure { at_most: Some(5.0), ..Measure::new("a", 3.0, "ms") };
        slow.worsen(&Measure::new("a", 2.0, "ms"));
        assert!((slow.value - 3.0).abs() < 1e-9 && slow.holds());
        slow.worsen(&Measure::new("a", 6.0, "ms"));
        assert!(!slow.holds());
        assert_eq!(slow.to_string(), "a: 6 ms, at most 5");
        let mut few = Measure { at_least: Some(5.0), ..Measure::new("b", 9.0, "") };
        assert!(few.holds());
        few.worsen(&Measure::new("b", 4.0, ""));
        assert!(!few.holds());
        assert_eq!(few.to_string(), "b: 4, at least 5");
    }
}
