//! `availability.json`: the availability metrics of the writes alone, and of the reads alone.
//!
//! A system that answers reads may refuse every write for minutes, which the metrics of all operations do not show.

use ordeal_plan::FaultKind;
use serde::{Deserialize, Serialize};

use super::fault_log::LoggedKinds;
use super::rundir::{read_json, write_json};
use super::{Availability, RunDir, StoreError, Unavailability};

const FILE: &str = "availability.json";

/// Two fields of a run's JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitAvailability {
    #[serde(rename = "write_availability")]
    pub writes: Availability,
    #[serde(rename = "read_availability")]
    pub reads: Availability,
}

/// The metrics of one fault, or the worst of one kind.
#[derive(Debug, Clone, Copy)]
pub struct SplitMetrics {
    pub writes: Unavailability,
    pub reads: Unavailability,
}

impl SplitAvailability {
    pub fn of_fault(&self, fault: usize) -> SplitMetrics {
        self.select(|part| Some(part.faults.iter().find(|own| own.fault == fault)?.metrics))
    }

    pub fn worst_of(&self, kind: FaultKind, logged: &LoggedKinds) -> SplitMetrics {
        self.select(|part| Some(part.worst_by_kind(logged).iter().find(|row| row.kind == kind)?.metrics))
    }

    fn select(&self, metrics: impl Fn(&Availability) -> Option<Unavailability>) -> SplitMetrics {
        SplitMetrics {
            writes: metrics(&self.writes).unwrap_or_default(),
            reads: metrics(&self.reads).unwrap_or_default(),
        }
    }
}

impl RunDir {
    /// Only a run with faults, reads and writes has this file, and none of an earlier release.
    pub fn read_split_availability(&self) -> Option<SplitAvailability> {
        read_json(&self.path().join(FILE)).ok()
    }

    pub(crate) fn write_split_availability(&self, split: &SplitAvailability) -> Result<(), StoreError> {
        write_json(&self.path().join(FILE), split)
    }
}
