//! The text form of an impairment: `name=value` words in any order, separated by commas or spaces.

use std::fmt;
use std::str::FromStr;

use super::{ConnectionFault, Impairment};

/// An invalid impairment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid network impairment `{word}`: {reason}\n\
     hint: combine delay=20ms jitter=5ms loss=10% burst=8 duplicate=5% reorder=10% corrupt=1% rate=2mbit hold; \
     the proxy backend also has reset and half-open"
)]
pub struct ParseImpairmentError {
    word: String,
    reason: &'static str,
}

/// The longest delay, which outlasts any fault. `hold` delays without limit.
const DELAY_US_MAX: u32 = 10_000_000;
/// The supported rates. Below them a handshake outlasts a fault; above them verification needs a whole core.
const RATE_KBIT: std::ops::RangeInclusive<u32> = 64..=100_000;

impl FromStr for Impairment {
    type Err = ParseImpairmentError;

    fn from_str(text: &str) -> Result<Self, ParseImpairmentError> {
        let mut impairment = Impairment::default();
        for word in text.split([' ', ',']).filter(|word| !word.is_empty()) {
            let invalid = |reason| ParseImpairmentError { word: word.to_owned(), reason };
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            let share = || per_mille(value).ok_or_else(|| invalid("expected a percentage from 0.1% to 100%"));
            let time = || {
                micros(value).ok_or_else(|| invalid("expected a duration like 500us or 20ms, at most 10s"))
            };
            match name {
                "delay" => impairment.delay_us = time()?,
                "jitter" => impairment.jitter_us = time()?,
                "loss" => impairment.loss_per_mille = share()?,
                "duplicate" => impairment.duplicate_per_mille = share()?,
                "reorder" => impairment.reorder_per_mille = share()?,
                "corrupt" => impairment.corrupt_per_mille = share()?,
                "burst" => {
                    let length = value.parse().ok().filter(|length| (2..=1_000).contains(length));
                    impairment.burst = length.ok_or_else(|| invalid("expected 2 to 1000 packets"))?;
                }
                "rate" => {
                    let rate =
                        kbit(value).ok_or_else(|| invalid("expected a rate from 64kbit to 100mbit"))?;
                    impairment.rate_kbit = rate;
                }
                "hold" if value.is_empty() => impairment.hold = true,
                "reset" if value.is_empty() => impairment.broken = Some(ConnectionFault::Reset),
                "half-open" if value.is_empty() => impairment.broken = Some(ConnectionFault::HalfOpen),
                "none" if value.is_empty() => impairment = Impairment::default(),
                _ => return Err(invalid("unknown name")),
            }
        }
        if impairment.burst > 0 && !(1..1_000).contains(&impairment.loss_per_mille) {
            return Err(ParseImpairmentError {
                word: text.to_owned(),
                reason: "`burst` needs a `loss` below 100%",
            });
        }
        Ok(impairment)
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

impl fmt::Display for Impairment {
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
            ConnectionFault::Reset => "reset".to_owned(),
            ConnectionFault::HalfOpen => "half-open".to_owned(),
        }));
        f.write_str(&words.join(","))
    }
}

impl TryFrom<String> for Impairment {
    type Error = ParseImpairmentError;

    fn try_from(text: String) -> Result<Self, ParseImpairmentError> {
        text.parse()
    }
}

impl From<Impairment> for String {
    fn from(impairment: Impairment) -> String {
        impairment.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_round_trips() {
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
            let impairment: Impairment = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(impairment.to_string(), text);
        }
        assert_eq!("hold delay=1s".parse::<Impairment>().unwrap().to_string(), "delay=1000ms,hold");
        assert!("none".parse::<Impairment>().unwrap().is_none());
    }

    #[test]
    fn invalid_text_is_quoted_in_the_error() {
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
            let error = text.parse::<Impairment>().expect_err(text).to_string();
            assert!(error.contains(text) && error.contains("hint:"), "{text}: {error}");
        }
    }
}
