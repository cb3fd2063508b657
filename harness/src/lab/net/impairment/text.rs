//! The text form of an impairment: `name=value` words in any order, separated by commas or spaces.

use std::fmt;
use std::str::FromStr;

use super::{Broken, Treatment};

/// Words that are no treatment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{word}` is no treatment of packets: {why}\n\
     hint: some of delay=20ms jitter=5ms loss=10% burst=8 duplicate=5% reorder=10% corrupt=1% rate=2mbit hold; of streams also reset half-open"
)]
pub struct TreatmentError {
    word: String,
    why: &'static str,
}

/// Longer than any fault: what is to wait for ever is held.
const DELAY_US_MAX: u32 = 10_000_000;
/// Below it a handshake takes longer than a fault; above it the proof of it would take a core.
const RATE_KBIT: std::ops::RangeInclusive<u32> = 64..=100_000;

impl FromStr for Treatment {
    type Err = TreatmentError;

    fn from_str(text: &str) -> Result<Self, TreatmentError> {
        let mut treatment = Treatment::default();
        for word in text.split([' ', ',']).filter(|word| !word.is_empty()) {
            let wrong = |why| TreatmentError { word: word.to_owned(), why };
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            let share = || per_mille(value).ok_or_else(|| wrong("a share is 0.1% to 100%"));
            let time = || micros(value).ok_or_else(|| wrong("a time is like 500us or 20ms, at most 10s"));
            match name {
                "delay" => treatment.delay_us = time()?,
                "jitter" => treatment.jitter_us = time()?,
                "loss" => treatment.loss_per_mille = share()?,
                "duplicate" => treatment.duplicate_per_mille = share()?,
                "reorder" => treatment.reorder_per_mille = share()?,
                "corrupt" => treatment.corrupt_per_mille = share()?,
                "burst" => {
                    let length = value.parse().ok().filter(|length| (2..=1_000).contains(length));
                    treatment.burst = length.ok_or_else(|| wrong("a burst is 2 to 1000 packets"))?;
                }
                "rate" => {
                    let rate = kbit(value).ok_or_else(|| wrong("a rate is 64kbit to 100mbit"))?;
                    treatment.rate_kbit = rate;
                }
                "hold" if value.is_empty() => treatment.hold = true,
                "reset" if value.is_empty() => treatment.broken = Some(Broken::Reset),
                "half-open" if value.is_empty() => treatment.broken = Some(Broken::HalfOpen),
                "none" if value.is_empty() => treatment = Treatment::default(),
                _ => return Err(wrong("no such word")),
            }
        }
        if treatment.burst > 0 && !(1..1_000).contains(&treatment.loss_per_mille) {
            return Err(TreatmentError { word: text.to_owned(), why: "bursts are of a loss below 100%" });
        }
        Ok(treatment)
    }
}

fn micros(text: &str) -> Option<u32> {
    let time = ordeal_client::duration::parse(text).ok()?;
    u32::try_from(time.as_micros()).ok().filter(|time| (1..=DELAY_US_MAX).contains(time))
}

fn per_mille(text: &str) -> Option<u16> {
    let (whole, tenth) = text.strip_suffix('%')?.split_once('.').unwrap_or((text.strip_suffix('%')?, "0"));
    let tenth: u16 = tenth.parse().ok().filter(|tenth| *tenth < 10)?;
    let share = whole.parse::<u16>().ok()?.checked_mul(10)?.checked_add(tenth)?;
    (1..=1_000).contains(&share).then_some(share)
}

fn kbit(text: &str) -> Option<u32> {
    let rate = match text.strip_suffix("mbit") {
        Some(number) => number.parse::<u32>().ok()?.checked_mul(1_000)?,
        None => text.strip_suffix("kbit")?.parse().ok()?,
    };
    RATE_KBIT.contains(&rate).then_some(rate)
}

impl fmt::Display for Treatment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        for (name, micros) in [("delay", self.delay_us), ("jitter", self.jitter_us)] {
            match micros {
                0 => {}
                _ if micros.is_multiple_of(1_000) => words.push(format!("{name}={}ms", micros / 1_000)),
                _ => words.push(format!("{name}={micros}us")),
            }
        }
        let share = |name, share: u16| match share % 10 {
            _ if share == 0 => None,
            0 => Some(format!("{name}={}%", share / 10)),
            tenth => Some(format!("{name}={}.{tenth}%", share / 10)),
        };
        words.extend(share("loss", self.loss_per_mille));
        if self.burst > 1 {
            words.push(format!("burst={}", self.burst));
        }
        words.extend(share("duplicate", self.duplicate_per_mille));
        words.extend(share("reorder", self.reorder_per_mille));
        words.extend(share("corrupt", self.corrupt_per_mille));
        match self.rate_kbit {
            0 => {}
            rate if rate.is_multiple_of(1_000) => words.push(format!("rate={}mbit", rate / 1_000)),
            rate => words.push(format!("rate={rate}kbit")),
        }
        words.extend(self.hold.then(|| "hold".to_owned()));
        words.extend(self.broken.map(|broken| match broken {
            Broken::Reset => "reset".to_owned(),
            Broken::HalfOpen => "half-open".to_owned(),
        }));
        f.write_str(&words.join(","))
    }
}

impl TryFrom<String> for Treatment {
    type Error = TreatmentError;

    fn try_from(text: String) -> Result<Self, TreatmentError> {
        text.parse()
    }
}

impl From<Treatment> for String {
    fn from(treatment: Treatment) -> String {
        treatment.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        for text in [
            "",
            "delay=20ms,jitter=1500us",
            "loss=10%,burst=8",
            "loss=0.5%,duplicate=100%,reorder=12.3%,corrupt=1%",
            "rate=2mbit",
            "rate=65kbit,hold",
            "reset",
            "delay=5ms,half-open",
        ] {
            let treatment: Treatment = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(treatment.to_string(), text);
        }
        assert_eq!("hold delay=1s".parse::<Treatment>().unwrap().to_string(), "delay=1000ms,hold");
        assert!("none".parse::<Treatment>().unwrap().is_none());
    }

    #[test]
    fn what_makes_no_sense_is_refused_with_the_word() {
        for text in [
            "delay",
            "delay=20",
            "delay=0ms",
            "delay=11s",
            "jitter=5000000000us",
            "loss=0%",
            "loss=101%",
            "loss=1.25%",
            "loss=5",
            "burst=8",
            "burst=1",
            "burst=8 loss=100%",
            "rate=10kbit",
            "rate=2",
            "hold=1",
            "rain",
        ] {
            let error = text.parse::<Treatment>().expect_err(text).to_string();
            assert!(error.contains(text) && error.contains("hint:"), "{text}: {error}");
        }
    }
}
