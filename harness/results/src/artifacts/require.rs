//! Availability requirements such as `recover<5s`. They are stored with the run, so a later check applies the
//! same limits.

use std::fmt;
use std::str::FromStr;

use ordeal_plan::{FaultKind, KindSet};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::availability::{Metric, percent};

/// The syntax of a requirement, for errors and help.
pub(crate) const REQUIREMENT_SYNTAX: &str = "write METRIC<LIMIT, with a time for first, gap, recover or normal and a percentage for lost: \
    recover<5s, gap<800ms, lost<20%; for one fault kind: kill.recover<2s";

/// A limit that no fault may reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Requirement {
    /// The fault kind that the limit applies to, or `None` for all.
    pub kind: Option<FaultKind>,
    /// The metric.
    pub metric: Metric,
    /// The exclusive upper limit: nanoseconds, or thousandths of the throughput.
    pub bound: u64,
}

/// An invalid requirement.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}\nhint: {REQUIREMENT_SYNTAX}")]
pub struct RequirementError {
    message: String,
}

/// A limit longer than any run would be meaningless.
const LIMIT_NS_MAX: u64 = 24 * 3_600 * 1_000_000_000;
/// All of the throughput.
const LIMIT_PERMILLE_MAX: u64 = 1_000;

impl Requirement {
    /// Returns whether it applies to the faults of a kind. A limit on a base kind covers all that are counted as that.
    pub(crate) fn applies_to(&self, kind: FaultKind) -> bool {
        self.kind.is_none_or(|own| own == kind || own == kind.category())
    }

    /// Returns whether it applies to any of these kinds.
    pub fn applies_to_any(&self, kinds: KindSet) -> bool {
        kinds.iter().any(|kind| self.applies_to(kind))
    }
}

impl FromStr for Requirement {
    type Err = RequirementError;

    /// Parses `METRIC<LIMIT` or `KIND.METRIC<LIMIT`. Spaces around each part are ignored.
    fn from_str(text: &str) -> Result<Self, RequirementError> {
        let invalid = |message: String| RequirementError { message };
        let Some((subject, limit)) = text.split_once('<') else {
            return Err(invalid(format!("`{text}` has no limit")));
        };
        let (kind, metric) = match subject.trim().split_once('.') {
            Some((kind, metric)) => (Some(kind.trim()), metric.trim()),
            None => (None, subject.trim()),
        };
        let kind = match kind {
            Some(name) => Some(find_kind(name).map_err(|reason| invalid(format!("`{text}`: {reason}")))?),
            None => None,
        };
        let Some(metric) = Metric::ALL.into_iter().find(|candidate| candidate.to_string() == metric) else {
            return Err(invalid(format!("`{text}`: no metric is named `{metric}`")));
        };
        let limit = limit.trim();
        let read = match metric {
            Metric::Lost => read_permille(limit),
            Metric::First | Metric::Gap | Metric::Recover | Metric::Normal => read_ns(limit),
        };
        let limit =
            read.ok_or_else(|| invalid(format!("`{text}`: `{limit}` is not a valid limit for {metric}")))?;
        Ok(Requirement { kind, metric, bound: limit })
    }
}

fn find_kind(name: &str) -> Result<FaultKind, String> {
    match FaultKind::find(&name.to_ascii_lowercase()) {
        Some(kind) if kind.is_background() => {
            Err(format!("`{kind}` lasts for the whole run, so it has no start or end to measure from"))
        }
        Some(kind) => Ok(kind),
        None => Err(format!("unknown fault `{name}`; the kinds are {}", KindSet::all())),
    }
}

/// Parses a time from one millisecond to one day.
fn read_ns(text: &str) -> Option<u64> {
    let ns = ordeal_client::duration::parse(text).ok()?.as_nanos().try_into().ok()?;
    (1_000_000..=LIMIT_NS_MAX).contains(&ns).then_some(ns)
}

/// Parses a percentage above 0 and up to 100, truncated to a tenth.
fn read_permille(text: &str) -> Option<u64> {
    let permille = read_thousandths(text.strip_suffix('%')?.trim_end())? / 100;
    (1..=LIMIT_PERMILLE_MAX).contains(&permille).then_some(permille)
}

/// Parses a decimal number with up to three fractional digits.
fn read_thousandths(number: &str) -> Option<u64> {
    let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(whole) || !is_number(part) || part.len() > 3 {
        return None;
    }
    let part: u64 = format!("{part:0<3}").parse().ok()?;
    whole.parse::<u64>().ok()?.checked_mul(1_000)?.checked_add(part)
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(kind) = self.kind {
            write!(f, "{kind}.")?;
        }
        match self.metric {
            Metric::Lost if self.bound.is_multiple_of(10) => write!(f, "lost<{}%", self.bound / 10),
            Metric::Lost => write!(f, "lost<{}", percent(self.bound).replace(' ', "")),
            metric @ (Metric::First | Metric::Gap | Metric::Recover | Metric::Normal) => {
                let ms = self.bound / 1_000_000;
                let (number, unit) = if ms.is_multiple_of(1_000) { (ms / 1_000, "s") } else { (ms, "ms") };
                write!(f, "{metric}<{number}{unit}")
            }
        }
    }
}

impl Serialize for Requirement {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Requirement {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, kind: Option<FaultKind>, metric: Metric, limit: u64) {
        let read: Requirement = text.parse().unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(read, Requirement { kind, metric, bound: limit }, "{text}");
        assert_eq!(read.to_string().parse(), Ok(read), "round trip: {read}");
        let json = serde_json::to_string(&read).unwrap();
        assert_eq!(serde_json::from_str::<Requirement>(&json).unwrap(), read, "{json}");
    }

    #[test]
    fn each_metric_has_a_limit_in_its_unit() {
        check("recover<5s", None, Metric::Recover, 5_000_000_000);
        check("gap < 800ms", None, Metric::Gap, 800_000_000);
        check("first<1.5s", None, Metric::First, 1_500_000_000);
        check("normal<2m", None, Metric::Normal, 120_000_000_000);
        check("lost<20%", None, Metric::Lost, 200);
        check("lost<12.5 %", None, Metric::Lost, 125);
        check("kill.recover<2s", Some(FaultKind::Kill), Metric::Recover, 2_000_000_000);
        check("move-shards.gap<1s", Some(FaultKind::MoveShards), Metric::Gap, 1_000_000_000);
    }

    #[test]
    fn invalid_requirements_are_rejected_with_the_syntax() {
        for text in [
            "",
            "recover",
            "recover<",
            "recover<5",
            "recover<5%",
            "recover<-5s",
            "recover<0s",
            "recover<0.0001s",
            "recover<1..5s",
            "recover<25h",
            "recover<99999999999999999999s",
            "recover>5s",
            "lost<20s",
            "lost<0%",
            "lost<101%",
            "lost<x%",
            "speed<5s",
            "flood.recover<5s",
            ".recover<5s",
            "kill.<5s",
        ] {
            let error = text.parse::<Requirement>().expect_err(text).to_string();
            assert!(error.contains(text) && error.contains("kill.recover<2s"), "{error}");
        }
    }
}
