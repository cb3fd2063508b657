//! `reproduction.json`: how often the schedules of a run reproduced its failure.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::rundir::{read_json, write_json};
use super::{RunDir, StoreError};

const FILE: &str = "reproduction.json";
const VERSION: u32 = 1;

/// The replays of one schedule.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reproduction {
    /// The replays that failed in the same way.
    pub failed: u32,
    /// All conclusive replays.
    pub replays: u32,
    /// The sum of their wall times.
    pub time_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Record {
    version: u32,
    /// By the checksum of the schedule, so that a rate never describes a schedule that has since changed.
    schedules: BTreeMap<u32, Reproduction>,
}

impl Reproduction {
    /// Counts a replay.
    pub fn note(&mut self, failed: bool, time_ms: u64) {
        self.add(Reproduction { failed: failed.into(), replays: 1, time_ms });
    }

    /// Returns the reproductions in a minute of replaying, one replay at a time.
    #[must_use]
    pub fn per_minute(self) -> f64 {
        f64::from(self.failed) * 60_000.0 / self.time_ms.max(1) as f64
    }

    fn add(&mut self, other: Reproduction) {
        self.failed = self.failed.saturating_add(other.failed);
        self.replays = self.replays.saturating_add(other.replays);
        self.time_ms = self.time_ms.saturating_add(other.time_ms);
    }
}

impl RunDir {
    /// Returns the replays of one of the run's schedule files, if there were any.
    #[must_use]
    pub fn read_reproduction(&self, schedule: &Path) -> Option<Reproduction> {
        self.reproductions().remove(&checksum(schedule).ok()?).filter(|it| it.replays > 0)
    }

    /// Adds to the replays of one of the run's schedule files.
    ///
    /// # Errors
    /// If the schedule cannot be read, or the record cannot be written.
    pub fn add_reproduction(&self, schedule: &Path, added: Reproduction) -> Result<(), StoreError> {
        let mut schedules = self.reproductions();
        schedules.entry(checksum(schedule)?).or_default().add(added);
        write_json(&self.path().join(FILE), &Record { version: VERSION, schedules })
    }

    fn reproductions(&self) -> BTreeMap<u32, Reproduction> {
        let record = read_json(&self.path().join(FILE)).ok().filter(|it: &Record| it.version == VERSION);
        record.map(|record| record.schedules).unwrap_or_default()
    }
}

fn checksum(schedule: &Path) -> Result<u32, StoreError> {
    let text = std::fs::read_to_string(schedule).map_err(|error| StoreError::io(schedule, error))?;
    let lines = text.split_inclusive('\n').filter(|line| !line.starts_with('#'));
    Ok(crc32fast::hash(String::from_iter(lines).as_bytes()))
}
