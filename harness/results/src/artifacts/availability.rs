//! Availability metrics as stored in `verdict.json`. docs/verdicts.md defines them.

use std::fmt;

use ordeal_plan::{FaultKind, seconds};
use serde::{Deserialize, Serialize};

use super::fault_log::LoggedKinds;

/// The availability of the system around the faults of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Availability {
    /// The worst metrics of each fault kind.
    pub worst: Vec<KindUnavailability>,
    /// The faults in the order in which they began; at most [`Availability::FAULTS_MAX`].
    pub faults: Vec<FaultUnavailability>,
    /// The total number of faults.
    pub faults_count: usize,
}

/// The worst metrics of one fault kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindUnavailability {
    /// The kind.
    pub kind: FaultKind,
    /// The number of faults of this kind.
    pub faults: usize,
    /// The worst value of each metric.
    #[serde(flatten)]
    pub metrics: Unavailability,
}

/// Like [`KindUnavailability`], for any kind.
pub struct WorstOfKind {
    pub kind: FaultKind,
    pub faults: usize,
    pub metrics: Unavailability,
}

/// The metrics of one fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultUnavailability {
    /// The fault's index in the plan.
    pub fault: usize,
    /// The kind.
    pub kind: FaultKind,
    /// A description that names the nodes.
    pub name: String,
    /// When the fault was applied, in nanoseconds of the run.
    pub began_ns: u64,
    /// When the fault was undone, or `None` if it outlasted the clients.
    pub ended_ns: Option<u64>,
    /// The metrics.
    #[serde(flatten)]
    pub metrics: Unavailability,
    /// The indices of other faults that were active during its effect and may have contributed; at most
    /// `FaultUnavailability::CONCURRENT_MAX`.
    #[serde(rename = "beside", default, skip_serializing_if = "Vec::is_empty")]
    pub concurrent: Vec<usize>,
}

/// The five availability metrics. `None` means that a metric could not be measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unavailability {
    /// The time from the fault's start to the first success of an operation invoked after it.
    pub first: Option<Wait>,
    /// The longest interval during the fault's effect in which a shard had requests but no success.
    pub gap: Option<Wait>,
    /// The throughput lost while the fault was active, in thousandths of the throughput before it.
    pub lost_permille: Option<u64>,
    /// The time from the fault's end until every shard with requests had a success.
    pub recover: Option<Wait>,
    /// The time from the fault's end until throughput was normal.
    pub normal: Option<Wait>,
}

/// A measured delay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// The duration.
    pub ns: u64,
    /// Whether this is a lower bound, because requests stopped before the wait ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub at_least: bool,
    /// The shard that waited longest, if the metric is per shard and several had requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
}

/// The name of an availability metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Metric {
    /// See [`Unavailability::first`].
    First,
    /// See [`Unavailability::gap`].
    Gap,
    /// See [`Unavailability::lost_permille`].
    Lost,
    /// See [`Unavailability::recover`].
    Recover,
    /// See [`Unavailability::normal`].
    Normal,
}

impl Availability {
    /// The number of faults that are listed. The worst metrics still cover all faults.
    pub const FAULTS_MAX: usize = 1_000;

    /// Summarizes all faults of a run.
    #[must_use]
    pub fn of(mut faults: Vec<FaultUnavailability>) -> Availability {
        let kinds = FaultKind::families().filter_map(|kind| {
            let of_kind = || faults.iter().filter(move |fault| fault.kind == kind);
            let worst = of_kind().map(|fault| fault.metrics).reduce(Unavailability::or_worse)?;
            Some(KindUnavailability { kind, faults: of_kind().count(), metrics: worst })
        });
        let (worst, faults_count) = (kinds.collect(), faults.len());
        faults.truncate(Availability::FAULTS_MAX);
        Availability { worst, faults, faults_count }
    }

    /// Splits `worst` by the faults' true kinds. If not all faults are listed, their categories remain.
    pub fn worst_by_kind(&self, logged: &LoggedKinds) -> Vec<WorstOfKind> {
        let mut rows = Vec::new();
        for worst in &self.worst {
            let kinds = logged.counted_as(worst.kind);
            if self.faults.len() < self.faults_count || kinds.iter().all(FaultKind::is_base) {
                rows.push(WorstOfKind { kind: worst.kind, faults: worst.faults, metrics: worst.metrics });
                continue;
            }
            for kind in kinds.iter() {
                let mut row = WorstOfKind { kind, faults: 0, metrics: Unavailability::default() };
                for fault in &self.faults {
                    if logged.of(fault.fault, fault.kind) == kind {
                        row.faults += 1;
                        row.metrics = row.metrics.or_worse(fault.metrics);
                    }
                }
                if row.faults > 0 {
                    rows.push(row);
                }
            }
        }
        rows
    }
}

impl FaultUnavailability {
    /// The number of concurrent faults that are listed. With more, the effect cannot be attributed anyway.
    pub(crate) const CONCURRENT_MAX: usize = 8;
}

impl Unavailability {
    /// Returns a metric as a number: nanoseconds, or thousandths of the throughput.
    #[must_use]
    pub fn number(&self, metric: Metric) -> Option<u64> {
        match metric {
            Metric::Lost => self.lost_permille,
            Metric::First | Metric::Gap | Metric::Recover | Metric::Normal => {
                self.wait(metric).map(|wait| wait.ns)
            }
        }
    }

    /// Returns a metric that is a duration.
    #[must_use]
    pub fn wait(&self, metric: Metric) -> Option<Wait> {
        match metric {
            Metric::First => self.first,
            Metric::Gap => self.gap,
            Metric::Recover => self.recover,
            Metric::Normal => self.normal,
            Metric::Lost => None,
        }
    }

    /// Formats a metric, as `-` if it was not measured.
    #[must_use]
    pub fn words(&self, metric: Metric) -> String {
        let text = match metric {
            Metric::Lost => self.lost_permille.map(percent),
            Metric::First | Metric::Gap | Metric::Recover | Metric::Normal => {
                self.wait(metric).map(|wait| wait.to_string())
            }
        };
        text.unwrap_or_else(|| "-".to_owned())
    }

    fn or_worse(self, other: Unavailability) -> Unavailability {
        let longer = |a: Option<Wait>, b: Option<Wait>| {
            [a, b].into_iter().flatten().max_by_key(|wait| (wait.ns, wait.at_least))
        };
        Unavailability {
            first: longer(self.first, other.first),
            gap: longer(self.gap, other.gap),
            lost_permille: self.lost_permille.max(other.lost_permille),
            recover: longer(self.recover, other.recover),
            normal: longer(self.normal, other.normal),
        }
    }
}

impl Metric {
    /// All metrics, in display order.
    pub const ALL: [Metric; 5] = [Metric::First, Metric::Gap, Metric::Lost, Metric::Recover, Metric::Normal];
}

/// Formats thousandths as a percentage: `21.3 %`.
#[must_use]
pub fn percent(permille: u64) -> String {
    format!("{}.{} %", permille / 10, permille % 10)
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Metric::First => "first",
            Metric::Gap => "gap",
            Metric::Lost => "lost",
            Metric::Recover => "recover",
            Metric::Normal => "normal",
        })
    }
}

/// Formats as `0.412 s`, or as `over 1.200 s (s3)` for a lower bound.
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let over = if self.at_least { "over " } else { "" };
        write!(f, "{over}{}", seconds(self.ns / 1_000_000))?;
        self.shard.map_or(Ok(()), |shard| write!(f, " (s{shard})"))
    }
}
