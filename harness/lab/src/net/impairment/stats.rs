//! Probe statistics of a link, and whether they match the requested impairment.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{ConnectionFault, Impairment};
use crate::Link;

/// The number of events needed to confirm a random impairment. An unimpaired link shows none.
const EVENTS_MIN: u32 = 3;
/// The highest observed loss that is accepted when total loss was not requested.
const LOST_PER_MILLE_MAX: u32 = 900;
/// The number of probes that must arrive once, intact and in order to confirm an unimpaired link.
const CLEAN_MIN: u32 = 30;
/// The limit for the fastest probe on an unimpaired link. 20 µs is typical; this allows for a busy machine.
const UNDELAYED_MAX: Duration = Duration::from_millis(5);
/// The number of arrivals needed to estimate a rate.
const RATE_SAMPLES_MIN: u32 = 20;

/// The probe statistics of one directed link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ProbeStats {
    /// Probes that were sent long enough ago to have either arrived or been lost.
    pub(crate) settled: u32,
    /// Settled probes that did not arrive.
    pub(crate) lost: u32,
    /// Distinct probes that arrived.
    pub(crate) arrived: u32,
    /// Duplicate arrivals.
    pub(crate) copies: u32,
    /// Probes that arrived after a later one.
    pub(crate) overtaken: u32,
    /// Probes that arrived corrupted.
    pub(crate) changed: u32,
    /// The lowest latency, if any probe arrived.
    pub(crate) fastest: Option<Duration>,
    /// The highest latency.
    pub(crate) slowest: Duration,
    /// The bytes that arrived after the first probe, and the time that they took.
    pub(crate) flow: (u64, Duration),
    /// The size of one probe.
    pub(crate) size: u64,
    /// Connections that broke as requested.
    pub(crate) broken: u32,
}

impl ProbeStats {
    /// Checks that the statistics match `impairment`, or describes the mismatch. More probes may resolve it.
    pub(crate) fn verify(&self, impairment: &Impairment) -> Result<(), String> {
        self.verify_deterministic(impairment)?;
        self.verify_random(impairment)
    }

    /// Checks the effects that apply to every packet.
    fn verify_deterministic(&self, impairment: &Impairment) -> Result<(), String> {
        if impairment.is_none() {
            return self.verify_unimpaired();
        }
        if impairment.broken.is_some() {
            return if self.broken > 0 { Ok(()) } else { Err("a connection does not break".to_owned()) };
        }
        if impairment.hold || impairment.loss_per_mille == 1_000 {
            let silent = self.arrived == 0 && self.settled >= CLEAN_MIN;
            return if silent { Ok(()) } else { Err(format!("{} probes arrive", self.arrived)) };
        }
        let delay = Duration::from_micros(impairment.delay_us.into());
        let Some(fastest) = self.fastest else { return Err("no probe arrives".to_owned()) };
        if fastest < delay {
            return Err(format!("a probe arrives after only {fastest:?}"));
        }
        // Jitter preserves order, so with many packets in flight each waits for the slowest, and even the
        // fastest is late.
        let jitter = Duration::from_micros(impairment.jitter_us.into());
        if self.slowest < delay + jitter / 2 || self.slowest - fastest < jitter / 8 {
            return Err(format!("all probes take {fastest:?} to {:?}", self.slowest));
        }
        // A full queue or a busy machine may lose more than was requested, but not nearly everything.
        let lost_max = self.settled * LOST_PER_MILLE_MAX / 1_000;
        if impairment.loss_per_mille > 0 && impairment.rate_kbit == 0 && self.lost > lost_max.max(EVENTS_MIN)
        {
            return Err(format!("{} of {} probes are lost", self.lost, self.settled));
        }
        self.verify_rate(impairment.rate_kbit, delay)
    }

    /// Checks that each random effect occurred at no less than half its requested rate.
    fn verify_random(&self, impairment: &Impairment) -> Result<(), String> {
        if self.arrived == 0 {
            // A silent link has no rates to check.
            return Ok(());
        }
        for ((description, seen, total), share) in self.random_effects().into_iter().zip(impairment.shares())
        {
            let low = self.settled * u32::from(share) / 2_000;
            if share > 0 && seen < low.max(EVENTS_MIN) {
                return Err(format!("{seen} of {total} probes are {description}"));
            }
        }
        Ok(())
    }

    /// Returns each random effect, the probes that showed it, and those that could have. A loss shows only once
    /// a probe has settled, but the other effects show on arrival.
    fn random_effects(&self) -> [(&'static str, u32, u32); 4] {
        [
            ("lost", self.lost, self.settled),
            ("duplicated", self.copies, self.arrived),
            ("reordered", self.overtaken, self.arrived),
            ("corrupted", self.changed, self.arrived + self.changed),
        ]
    }

    fn verify_rate(&self, rate_kbit: u32, delay: Duration) -> Result<(), String> {
        let (bytes, time) = self.flow;
        if rate_kbit == 0 {
            return Ok(());
        }
        // Even the fastest probe needs its transmission time. Without this check, a slow prober could mimic a
        // rate limit.
        let latency_min = delay + Duration::from_micros(self.size * 8_000 / u64::from(rate_kbit));
        let fastest = self.fastest.unwrap_or_default();
        if fastest < latency_min {
            return Err(format!("a probe of {} bytes arrives after only {fastest:?}", self.size));
        }
        // Allows a quarter more, for packets that were queued before the first one was read.
        let bytes_max = time.as_micros() * u128::from(rate_kbit) / 8_000 * 5 / 4;
        if self.arrived >= RATE_SAMPLES_MIN && u128::from(bytes) <= bytes_max {
            return Ok(());
        }
        Err(format!("{bytes} bytes arrive within {time:?}"))
    }

    /// Returns whether any probe was lost, duplicated, reordered or corrupted, which rules out an unimpaired
    /// link.
    pub(crate) fn has_anomalies(&self) -> bool {
        self.lost + self.copies + self.overtaken + self.changed > 0
    }

    fn verify_unimpaired(&self) -> Result<(), String> {
        let ProbeStats { settled, lost, copies, overtaken, changed, .. } = *self;
        let fastest = self.fastest.unwrap_or(Duration::MAX);
        if settled >= CLEAN_MIN && !self.has_anomalies() && fastest <= UNDELAYED_MAX {
            return Ok(());
        }
        let total = settled.max(self.arrived + lost + changed);
        Err(format!(
            "of {total} probes {lost} are lost, {copies} duplicated, {overtaken} reordered, {changed} corrupted; \
             {settled} have settled, and {}",
            self.fastest.map_or("none arrived".to_owned(), |time| format!("the fastest took {time:?}"))
        ))
    }

    /// Describes the evidence for `impairment`.
    pub(crate) fn proof(&self, impairment: &Impairment) -> String {
        let settled = self.settled;
        if impairment.is_none() {
            return format!("all of {settled} probes arrive once, whole and in order");
        }
        if let Some(broken) = impairment.broken {
            let cause = match broken {
                ConnectionFault::Reset => "reset",
                ConnectionFault::HalfOpen => "half-open",
            };
            return format!("{} of {} connections are {cause}", self.broken, self.broken);
        }
        if self.arrived == 0 {
            return format!("none of {settled} probes arrives");
        }
        let mut parts = Vec::new();
        if impairment.delay_us + impairment.jitter_us > 0 {
            let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
            let fastest = ms(self.fastest.unwrap_or_default());
            parts.push(format!("probes take {fastest:.1} to {:.1} ms", ms(self.slowest)));
        }
        let Impairment { loss_per_mille, duplicate_per_mille, reorder_per_mille, corrupt_per_mille, .. } =
            *impairment;
        let requested = [loss_per_mille, duplicate_per_mille, reorder_per_mille, corrupt_per_mille];
        for ((description, seen, total), share) in self.random_effects().into_iter().zip(requested) {
            if share > 0 && total > 0 {
                parts.push(format!("{seen} of {total} are {description}"));
            }
        }
        if impairment.rate_kbit > 0 {
            let (bytes, time) = self.flow;
            parts.push(format!("{:.0} kbit/s arrive", bytes as f64 / 125.0 / time.as_secs_f64().max(1e-6)));
        }
        parts.join(", ")
    }
}

/// Checks that all links match `impairment`, or describes the mismatch. Random effects are checked on the sum
/// of all links, because one link has too few probes to show a rate of 1%.
pub(crate) fn verify_all(
    link_stats: &BTreeMap<Link, ProbeStats>,
    impairment: &Impairment,
) -> Result<(), String> {
    for (link, stats) in link_stats {
        stats.verify_deterministic(impairment).map_err(|mismatch| format!("{link}: {mismatch}"))?;
    }
    let links = || link_stats.keys().map(Link::to_string).collect::<Vec<_>>().join(" ");
    let sum: ProbeStats = link_stats.values().copied().sum();
    sum.verify_random(impairment).map_err(|mismatch| format!("{}: {mismatch}", links()))
}

/// Combines the statistics of several links.
impl std::iter::Sum for ProbeStats {
    fn sum<I: Iterator<Item = ProbeStats>>(link_stats: I) -> ProbeStats {
        link_stats.fold(ProbeStats::default(), |sum, other| ProbeStats {
            settled: sum.settled + other.settled,
            lost: sum.lost + other.lost,
            arrived: sum.arrived + other.arrived,
            copies: sum.copies + other.copies,
            overtaken: sum.overtaken + other.overtaken,
            changed: sum.changed + other.changed,
            fastest: [sum.fastest, other.fastest].into_iter().flatten().min(),
            slowest: sum.slowest.max(other.slowest),
            flow: (sum.flow.0 + other.flow.0, sum.flow.1 + other.flow.1),
            size: sum.size.max(other.size),
            broken: sum.broken + other.broken,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: ProbeStats = ProbeStats {
        settled: 100,
        lost: 0,
        arrived: 100,
        copies: 0,
        overtaken: 0,
        changed: 0,
        fastest: Some(Duration::from_micros(30)),
        slowest: Duration::from_micros(90),
        flow: (100_000, Duration::from_millis(50)),
        size: 1_000,
        broken: 0,
    };

    fn check(text: &str, stats: ProbeStats, expected: Result<(), &str>) {
        let found = stats.verify(&text.parse().unwrap());
        match (found, expected) {
            (Ok(()), Ok(())) => {}
            (Err(found), Err(expected)) => assert!(found.contains(expected), "{text}: {found}"),
            (found, _) => panic!("{text}: {found:?}"),
        }
    }

    #[test]
    fn an_impairment_without_effect_fails_verification() {
        check("", CLEAN, Ok(()));
        for (text, reason) in [
            ("delay=10ms", "after only 30µs"),
            ("jitter=10ms", "all probes take"),
            ("loss=10%", "0 of 100 probes are lost"),
            ("duplicate=10%", "0 of 100 probes are duplicated"),
            ("reorder=10%", "0 of 100 probes are reordered"),
            ("corrupt=10%", "0 of 100 probes are corrupted"),
            ("rate=1mbit", "a probe of 1000 bytes arrives after only 30µs"),
            ("hold", "100 probes arrive"),
            ("loss=100%", "100 probes arrive"),
        ] {
            check(text, CLEAN, Err(reason));
        }
    }

    /// 20 links, each with two losses in 250 probes.
    #[test]
    fn rare_losses_are_seen_on_all_links_together() {
        let nodes = Vec::from_iter((1..=5).map(ordeal_client::wire::NodeId));
        let stats = |lost| ProbeStats { settled: 250, lost, arrived: 250 - lost, ..CLEAN };
        let all = |lost| crate::all_links(&nodes).into_iter().map(|link| (link, stats(lost))).collect();
        let impairment = "loss=1%".parse().unwrap();
        assert_eq!(verify_all(&all(2), &impairment), Ok(()));
        assert!(verify_all(&all(0), &impairment).unwrap_err().ends_with("n5→n4: 0 of 5000 probes are lost"));
        let mut one_is_dead = all(2);
        one_is_dead.insert(*one_is_dead.keys().next().unwrap(), stats(250));
        assert_eq!(
            verify_all(&one_is_dead, &impairment),
            Err("n1→n2: 250 of 250 probes are lost".to_owned())
        );
    }

    #[test]
    fn the_requested_impairment_passes_and_others_fail() {
        let slow = ProbeStats {
            fastest: Some(Duration::from_millis(10)),
            slowest: Duration::from_millis(16),
            ..CLEAN
        };
        check("delay=10ms jitter=10ms", slow, Ok(()));
        check("", slow, Err("the fastest took 10ms"));
        let queued = ProbeStats {
            fastest: Some(Duration::from_millis(62)),
            slowest: Duration::from_millis(78),
            ..CLEAN
        };
        check("delay=43ms jitter=34ms", queued, Ok(()));
        check("delay=62ms jitter=40ms", queued, Err("all probes take"));
        let lossy = |lost| ProbeStats { lost, arrived: 100 - lost, ..CLEAN };
        check("loss=10%", lossy(9), Ok(()));
        check("loss=30% burst=10", lossy(6), Ok(()));
        check("loss=30% burst=10", lossy(2), Err("2 of 100 probes are lost"));
        check("loss=10%", lossy(95), Err("95 of 100 probes are lost"));
        check("", lossy(1), Err("1 are lost"));
        check("duplicate=10%", ProbeStats { copies: 9, ..CLEAN }, Ok(()));
        check("", ProbeStats { copies: 1, ..CLEAN }, Err("1 duplicated"));
        check("", ProbeStats { settled: 3, ..CLEAN }, Err("3 have settled"));
        let through = ProbeStats {
            fastest: Some(Duration::from_millis(1)),
            slowest: Duration::from_millis(9),
            ..CLEAN
        };
        check("rate=8mbit", ProbeStats { flow: (50_000, Duration::from_millis(50)), ..through }, Ok(()));
        check("rate=8mbit", through, Err("100000 bytes arrive within 50ms"));
        check(
            "rate=8mbit",
            ProbeStats { flow: (50_000, Duration::from_millis(50)), ..CLEAN },
            Err("after only 30µs"),
        );
        check("hold", ProbeStats { arrived: 0, lost: 100, fastest: None, ..CLEAN }, Ok(()));
        check(
            "delay=10ms",
            ProbeStats { arrived: 0, lost: 100, fastest: None, ..CLEAN },
            Err("no probe arrives"),
        );
    }

    #[test]
    fn effects_on_probes_that_have_not_settled_are_counted_among_the_arrivals() {
        let stats = ProbeStats { settled: 0, arrived: 20, copies: 3, overtaken: 4, changed: 5, ..CLEAN };
        let proof = stats.proof(&"duplicate=10% reorder=10% corrupt=10%".parse().unwrap());
        assert_eq!(proof, "3 of 20 are duplicated, 4 of 20 are reordered, 5 of 25 are corrupted");
        check("duplicate=10%", ProbeStats { copies: 2, ..stats }, Err("2 of 20 probes"));
        check("", stats, Err("of 25 probes 0 are lost, 3 duplicated"));
    }
}
