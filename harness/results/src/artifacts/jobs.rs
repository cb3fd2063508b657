//! The files of the jobs workload: `jobs.json` has its promise and the end of its wait, and `effects.jsonl` a line for
//! each time that a job ran.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use ordeal_system::file::jobs::Promise;
use serde::{Deserialize, Serialize};

use super::rundir::{read_json, write_json};
use super::{RunDir, StoreError};

pub const JOBS_VERSION: u32 = 1;
const JOBS: &str = "jobs.json";
const EFFECTS: &str = "effects.jsonl";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobsRecord {
    pub version: u32,
    pub promise: Promise,
    /// The host name of each node that has one.
    pub hostnames: BTreeMap<String, String>,
    /// Missing unless the wait for the jobs came to its end.
    pub wait: Option<JobWait>,
    /// Why the effects may be incomplete.
    pub flaw: Option<String>,
}

/// The wait after healing. Its times are real.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobWait {
    pub end: WaitEnd,
    pub from_ns: u64,
    pub until_ns: u64,
    pub idle_timeout_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WaitEnd {
    /// Waiting longer could not have changed the verdict.
    Decided,
    /// No job finished for the idle timeout.
    Idle,
    /// It reached its limit before that.
    Limit,
}

/// One run of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobEffect {
    pub job: u64,
    pub node: String,
    /// When the harness read it.
    pub at_ns: u64,
}

impl RunDir {
    /// Returns whether the run has the built-in workload `jobs`.
    pub(crate) fn has_jobs(&self) -> bool {
        self.path().join(JOBS).exists()
    }

    pub(crate) fn read_jobs(&self) -> Result<JobsRecord, StoreError> {
        let path = self.path().join(JOBS);
        let record: JobsRecord = read_json(&path)?;
        if record.version != JOBS_VERSION {
            let reason = format!("it has version {}, which needs a later release", record.version);
            return Err(StoreError::Damaged { path, reason });
        }
        Ok(record)
    }

    pub fn write_jobs(&self, record: &JobsRecord) -> Result<(), StoreError> {
        write_json(&self.path().join(JOBS), record)
    }

    pub fn effects(&self) -> PathBuf {
        self.path().join(EFFECTS)
    }

    /// Reads the effects in the order of their times, ignoring a torn last line.
    pub(crate) fn read_effects(&self) -> Result<Vec<JobEffect>, StoreError> {
        let path = self.effects();
        let text = fs::read_to_string(&path).map_err(|source| StoreError::io(&path, source))?;
        let mut effects = Vec::new();
        for (number, line) in (1..).zip(text.split_inclusive('\n')).filter(|(_, line)| line.ends_with('\n')) {
            let damaged =
                |error| StoreError::Damaged { path: path.clone(), reason: format!("line {number}: {error}") };
            effects.push(serde_json::from_str(line).map_err(damaged)?);
        }
        Ok(effects)
    }
}
