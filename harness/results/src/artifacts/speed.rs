//! The record of a run whose nodes ran faster than real time: the `speed` field of its coverage.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Coverage, RunResult, Weakness};

/// The speed of a run, and its bearing on the verdict.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SpeedRecord {
    /// How many times faster than real time the nodes' clocks ran. All stored times are real.
    pub factor: u32,
    /// The evidence, from before the first fault, that the machine could not keep up.
    pub too_high: Option<Weakness>,
    /// Whether the run failed only by missing deadlines, which a machine that is too slow can cause.
    pub liveness_only: bool,
    /// The replays of a failure at speed 1.
    pub replay: Option<RealTimeReplay>,
}

/// The replays at speed 1 of a failure that was found at a higher speed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RealTimeReplay {
    /// Whether the failure recurred.
    pub result: Recurrence,
    /// The number of conclusive replays.
    pub replays: u32,
    /// The wall time of all replays.
    pub time_ms: u64,
    /// The number of faults that may have caused the failure. Earlier releases did not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub candidate_faults: Option<usize>,
    /// The most of those that one conclusive replay had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replayed_faults: Option<usize>,
}

/// Whether a failure recurred, from the weakest evidence of a bug to the strongest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Recurrence {
    /// The replays were interrupted, or none was conclusive.
    #[default]
    Unknown,
    /// Every conclusive replay passed.
    NotRecurred,
    /// A replay had another kind of violation or cluster failure.
    OtherFailure,
    /// A replay had the same kind of failure.
    Recurred,
}

impl SpeedRecord {
    /// Whether the run is undecided, because it only missed deadlines and did not at speed 1.
    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.liveness_only && self.replay.is_some_and(|replay| replay.result == Recurrence::NotRecurred)
    }
}

impl RealTimeReplay {
    /// Whether the replays passed, but left out faults that may have caused the failure.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.result == Recurrence::NotRecurred && self.replayed_faults < self.candidate_faults
    }
}

impl fmt::Display for RealTimeReplay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let replays = ordeal_history::display::counted(self.replays as usize, "replay");
        match self.result {
            Recurrence::Unknown => f.write_str("the replays were inconclusive"),
            Recurrence::NotRecurred if self.is_partial() => {
                let replayed = self.replayed_faults.unwrap_or(0);
                let candidates = self.candidate_faults.unwrap_or(0);
                write!(
                    f,
                    "{replays} passed, but with only {replayed} of the {candidates} faults before the failure"
                )
            }
            Recurrence::NotRecurred => write!(f, "the failure did not recur in {replays}"),
            Recurrence::OtherFailure => write!(f, "another kind of failure occurred in {replays}"),
            Recurrence::Recurred => write!(f, "the failure recurred in replay {}", self.replays),
        }
    }
}

impl Coverage {
    /// Says which clock the run's times are on, unless its speed is 1.
    pub(crate) fn speed_row(&self) -> Option<(&'static str, String)> {
        let factor = self.speed.as_ref()?.factor;
        let failover = self
            .failover_ms
            .map(|ms| format!(" (failover: {} ms on them)", ms.saturating_mul(factor.into())));
        let failover = failover.unwrap_or_default();
        Some(("speed", format!("times are real; the nodes' clocks ran {factor} times faster{failover}")))
    }
}

impl RunResult {
    /// Returns the labels and values that say which clock is shown, and whether a failure recurred at speed 1.
    pub fn speed_rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = Vec::from_iter(self.coverage.as_ref().and_then(Coverage::speed_row));
        rows.extend(self.replay_at_speed_1().map(|replay| ("at speed 1", replay.to_string())));
        rows
    }

    /// Like [`RunResult::speed_rows`], with the command for a complete replay on this machine if one is needed.
    pub fn local_speed_rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = self.speed_rows();
        if self.replay_at_speed_1().is_some_and(|replay| replay.is_partial()) {
            let run = ordeal_history::display::shell_word(&self.summary.dir);
            rows.push(("replay all", format!("ordeal replay {run} --speed 1")));
        }
        rows
    }

    /// Returns the result of the replays at speed 1 of a failure at a higher speed.
    pub fn replay_at_speed_1(&self) -> Option<RealTimeReplay> {
        self.coverage.as_ref()?.speed.as_ref()?.replay
    }
}
