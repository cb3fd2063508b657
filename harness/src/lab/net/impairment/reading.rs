//! Probe statistics of a link, and whether they match the requested impairment.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Broken, Treatment};
use crate::lab::Link;

/// A share counts as seen when so many of it were: by chance alone none of them come.
const SEEN_MIN: u32 = 3;
/// Where not all are to be lost, so many may be.
const LOST_PER_MILLE_MAX: u32 = 900;
/// Probes of which not one may be missing, double, changed or overtaken on a link that is left alone.
const CLEAN_MIN: u32 = 30;
/// On a link that is left alone the fastest probe is there after 20 µs; this is for a machine under load.
const UNDELAYED_MAX: Duration = Duration::from_millis(5);
/// Arrivals from which a rate is reckoned.
const RATED_MIN: u32 = 20;

/// Probes over one directed link, so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// Those that were sent so long ago that they have arrived if they ever do.
    pub(crate) ripe: u32,
    /// Of these, so many did not.
    pub(crate) lost: u32,
    /// All that arrived, each counted once.
    pub(crate) arrived: u32,
    /// Those that came once more.
    pub(crate) copies: u32,
    /// Those that came behind later ones.
    pub(crate) overtaken: u32,
    /// Those that came with other bytes.
    pub(crate) changed: u32,
    /// The shortest time on the way, if any arrived.
    pub(crate) fastest: Option<Duration>,
    /// The longest.
    pub(crate) slowest: Duration,
    /// Bytes that arrived after the first probe, and the time that they took.
    pub(crate) flow: (u64, Duration),
    /// Bytes of one probe.
    pub(crate) size: u64,
    /// Connections that broke as they should.
    pub(crate) broken: u32,
}

impl Reading {
    /// Whether the link treats its packets so; else what is missing. More probes may show it still.
    pub(crate) fn shows(&self, treatment: &Treatment) -> Result<(), String> {
        self.shows_ways(treatment)?;
        self.shows_shares(treatment)
    }

    /// The same but for what befalls only a part of the packets.
    fn shows_ways(&self, treatment: &Treatment) -> Result<(), String> {
        if treatment.is_none() {
            return self.is_clean();
        }
        if treatment.broken.is_some() {
            return if self.broken > 0 { Ok(()) } else { Err("a connection does not break".to_owned()) };
        }
        if treatment.hold || treatment.loss_per_mille == 1_000 {
            let silent = self.arrived == 0 && self.ripe >= CLEAN_MIN;
            return if silent { Ok(()) } else { Err(format!("{} probes arrive", self.arrived)) };
        }
        let delay = Duration::from_micros(treatment.delay_us.into());
        let Some(fastest) = self.fastest else { return Err("no probe arrives".to_owned()) };
        if fastest < delay {
            return Err(format!("a probe arrives after {fastest:?} already"));
        }
        // No packet overtakes another: where many are under way, all wait for the slowest of them, and the fastest is late as well.
        let jitter = Duration::from_micros(treatment.jitter_us.into());
        if self.slowest < delay + jitter / 2 || self.slowest - fastest < jitter / 8 {
            return Err(format!("all probes take {fastest:?} to {:?}", self.slowest));
        }
        // More than was asked for, as a full line loses, too, and so does a machine under load; but not nearly all.
        let lost_max = self.ripe * LOST_PER_MILLE_MAX / 1_000;
        if treatment.loss_per_mille > 0 && treatment.rate_kbit == 0 && self.lost > lost_max.max(SEEN_MIN) {
            return Err(format!("{} of {} probes are lost", self.lost, self.ripe));
        }
        self.is_slow(treatment.rate_kbit, delay)
    }

    /// That of each share at least half was seen.
    fn shows_shares(&self, treatment: &Treatment) -> Result<(), String> {
        if self.arrived == 0 {
            // None at all is no part.
            return Ok(());
        }
        let seen = [
            ("lost", self.lost),
            ("doubled", self.copies),
            ("overtaken", self.overtaken),
            ("changed", self.changed),
        ];
        for ((what, seen), share) in seen.into_iter().zip(treatment.shares()) {
            let low = self.ripe * u32::from(share) / 2_000;
            if share > 0 && seen < low.max(SEEN_MIN) {
                return Err(format!("{seen} of {} probes are {what}", self.ripe));
            }
        }
        Ok(())
    }

    fn is_slow(&self, rate_kbit: u32, delay: Duration) -> Result<(), String> {
        let (bytes, time) = self.flow;
        if rate_kbit == 0 {
            return Ok(());
        }
        // Also the fastest had to get through the line. A prober that was late itself could show the rest without any treatment.
        let alone = delay + Duration::from_micros(self.size * 8_000 / u64::from(rate_kbit));
        let fastest = self.fastest.unwrap_or_default();
        if fastest < alone {
            return Err(format!("a probe of {} bytes arrives after {fastest:?} already", self.size));
        }
        // A quarter for what was in line before the first one was looked at.
        let most = time.as_micros() * u128::from(rate_kbit) / 8_000 * 5 / 4;
        if self.arrived >= RATED_MIN && u128::from(bytes) <= most {
            return Ok(());
        }
        Err(format!("{bytes} bytes arrive within {time:?}"))
    }

    /// Whether it can not be that of a link that is left alone, whatever more probes do.
    pub(crate) fn is_spoilt(&self) -> bool {
        self.lost + self.copies + self.overtaken + self.changed > 0
    }

    fn is_clean(&self) -> Result<(), String> {
        let Reading { ripe, lost, copies, overtaken, changed, .. } = *self;
        let fastest = self.fastest.unwrap_or(Duration::MAX);
        if ripe >= CLEAN_MIN && !self.is_spoilt() && fastest <= UNDELAYED_MAX {
            return Ok(());
        }
        Err(format!(
            "of {ripe} probes {lost} are lost, {copies} doubled, {overtaken} overtaken, {changed} changed; the fastest took {fastest:?}"
        ))
    }

    /// What probes over several links met.
    pub(crate) fn and(self, other: Reading) -> Reading {
        let fastest = [self.fastest, other.fastest].into_iter().flatten().min();
        Reading {
            ripe: self.ripe + other.ripe,
            lost: self.lost + other.lost,
            arrived: self.arrived + other.arrived,
            copies: self.copies + other.copies,
            overtaken: self.overtaken + other.overtaken,
            changed: self.changed + other.changed,
            fastest,
            slowest: self.slowest.max(other.slowest),
            flow: (self.flow.0 + other.flow.0, self.flow.1 + other.flow.1),
            size: self.size.max(other.size),
            broken: self.broken + other.broken,
        }
    }

    /// What proves it, in words.
    pub(crate) fn proof(&self, treatment: &Treatment) -> String {
        let ripe = self.ripe;
        if treatment.is_none() {
            return format!("all of {ripe} probes arrive once, whole and in order");
        }
        if let Some(broken) = treatment.broken {
            let how = match broken {
                Broken::Reset => "reset",
                Broken::HalfOpen => "over at one end and open at the other",
            };
            return format!("{} of {} connections are {how}", self.broken, self.broken);
        }
        if self.arrived == 0 {
            return format!("none of {ripe} probes arrives");
        }
        let mut words = Vec::new();
        if treatment.delay_us + treatment.jitter_us > 0 {
            let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
            let fastest = ms(self.fastest.unwrap_or_default());
            words.push(format!("probes take {fastest:.1} to {:.1} ms", ms(self.slowest)));
        }
        for (what, seen, share) in [
            ("lost", self.lost, treatment.loss_per_mille),
            ("doubled", self.copies, treatment.duplicate_per_mille),
            ("overtaken", self.overtaken, treatment.reorder_per_mille),
            ("changed", self.changed, treatment.corrupt_per_mille),
        ] {
            if share > 0 {
                words.push(format!("{seen} of {ripe} are {what}"));
            }
        }
        if treatment.rate_kbit > 0 {
            let (bytes, time) = self.flow;
            words.push(format!("{:.0} kbit/s arrive", bytes as f64 / 125.0 / time.as_secs_f64().max(1e-6)));
        }
        words.join(", ")
    }
}

/// Whether all links treat their packets so; else what is missing. What befalls one packet of a hundred is seen on all of them together: a
/// single one has too few packets in the time that there is.
pub(crate) fn all_show(readings: &BTreeMap<Link, Reading>, treatment: &Treatment) -> Result<(), String> {
    for (link, reading) in readings {
        reading.shows_ways(treatment).map_err(|missing| format!("{link}: {missing}"))?;
    }
    let links = || readings.keys().map(Link::to_string).collect::<Vec<_>>().join(" ");
    let sum: Reading = readings.values().copied().sum();
    sum.shows_shares(treatment).map_err(|missing| format!("{}: {missing}", links()))
}

impl std::iter::Sum for Reading {
    fn sum<I: Iterator<Item = Reading>>(readings: I) -> Reading {
        readings.fold(Reading::default(), Reading::and)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: Reading = Reading {
        ripe: 100,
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

    fn check(text: &str, reading: Reading, expected: Result<(), &str>) {
        let found = reading.shows(&text.parse().unwrap());
        match (found, expected) {
            (Ok(()), Ok(())) => {}
            (Err(found), Err(expected)) => assert!(found.contains(expected), "{text}: {found}"),
            (found, _) => panic!("{text}: {found:?}"),
        }
    }

    #[test]
    fn a_treatment_without_effect_is_none() {
        check("", CLEAN, Ok(()));
        for (text, why) in [
            ("delay=10ms", "after 30µs already"),
            ("jitter=10ms", "all probes take"),
            ("loss=10%", "0 of 100 probes are lost"),
            ("duplicate=10%", "0 of 100 probes are doubled"),
            ("reorder=10%", "0 of 100 probes are overtaken"),
            ("corrupt=10%", "0 of 100 probes are changed"),
            ("rate=1mbit", "a probe of 1000 bytes arrives after 30µs already"),
            ("hold", "100 probes arrive"),
            ("loss=100%", "100 probes arrive"),
        ] {
            check(text, CLEAN, Err(why));
        }
    }

    /// 20 links, each with two losses in 250 probes.
    #[test]
    fn rare_losses_are_seen_on_all_links_together() {
        let nodes = Vec::from_iter((1..=5).map(ordeal_client::wire::NodeId));
        let reading = |lost| Reading { ripe: 250, lost, arrived: 250 - lost, ..CLEAN };
        let all =
            |lost| crate::lab::all_links(&nodes).into_iter().map(|link| (link, reading(lost))).collect();
        let treatment = "loss=1%".parse().unwrap();
        assert_eq!(all_show(&all(2), &treatment), Ok(()));
        assert!(all_show(&all(0), &treatment).unwrap_err().ends_with("n5→n4: 0 of 5000 probes are lost"));
        let mut one_is_dead = all(2);
        one_is_dead.insert(*one_is_dead.keys().next().unwrap(), reading(250));
        assert_eq!(all_show(&one_is_dead, &treatment), Err("n1→n2: 250 of 250 probes are lost".to_owned()));
    }

    #[test]
    fn what_was_asked_for_shows_and_more_than_that_does_not() {
        let slow =
            Reading { fastest: Some(Duration::from_millis(10)), slowest: Duration::from_millis(16), ..CLEAN };
        check("delay=10ms jitter=10ms", slow, Ok(()));
        check("", slow, Err("the fastest took 10ms"));
        let queued =
            Reading { fastest: Some(Duration::from_millis(62)), slowest: Duration::from_millis(78), ..CLEAN };
        check("delay=43ms jitter=34ms", queued, Ok(()));
        check("delay=62ms jitter=40ms", queued, Err("all probes take"));
        let lossy = |lost| Reading { lost, arrived: 100 - lost, ..CLEAN };
        check("loss=10%", lossy(9), Ok(()));
        check("loss=30% burst=10", lossy(6), Ok(()));
        check("loss=30% burst=10", lossy(2), Err("2 of 100 probes are lost"));
        check("loss=10%", lossy(95), Err("95 of 100 probes are lost"));
        check("", lossy(1), Err("1 are lost"));
        check("duplicate=10%", Reading { copies: 9, ..CLEAN }, Ok(()));
        check("", Reading { copies: 1, ..CLEAN }, Err("1 doubled"));
        check("", Reading { ripe: 3, ..CLEAN }, Err("of 3 probes"));
        let through =
            Reading { fastest: Some(Duration::from_millis(1)), slowest: Duration::from_millis(9), ..CLEAN };
        check("rate=8mbit", Reading { flow: (50_000, Duration::from_millis(50)), ..through }, Ok(()));
        check("rate=8mbit", through, Err("100000 bytes arrive within 50ms"));
        check(
            "rate=8mbit",
            Reading { flow: (50_000, Duration::from_millis(50)), ..CLEAN },
            Err("after 30µs already"),
        );
        check("hold", Reading { arrived: 0, lost: 100, fastest: None, ..CLEAN }, Ok(()));
        check(
            "delay=10ms",
            Reading { arrived: 0, lost: 100, fastest: None, ..CLEAN },
            Err("no probe arrives"),
        );
    }
}
