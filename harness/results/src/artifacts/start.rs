//! `start.json`: what is known of a run or a crash test from its first moment, even if it never gets a verdict.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::StoreError;
use super::rundir::{read_json, write_json};

const VERSION: u32 = 1;

/// When a test began, and what it tests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    version: u32,
    /// Unix time. The name of the directory has the local time, without its zone.
    started_ms: i64,
    /// The name and the version of the system.
    pub system: String,
    /// Identifies the system's build, if that is possible.
    pub build: Option<String>,
}

impl Start {
    pub const FILE: &str = "start.json";

    pub fn new(started: jiff::Timestamp, system: String, build: Option<String>) -> Start {
        Start { version: VERSION, started_ms: started.as_millisecond(), system, build }
    }

    /// Reads that of a directory. Tests of earlier releases have none.
    pub fn read(dir: &Path) -> Option<Start> {
        read_json(&dir.join(Start::FILE)).ok().filter(|start: &Start| start.version == VERSION)
    }

    pub fn write(&self, dir: &Path) -> Result<(), StoreError> {
        write_json(&dir.join(Start::FILE), self)
    }

    pub fn time(&self) -> Option<jiff::Timestamp> {
        jiff::Timestamp::from_millisecond(self.started_ms).ok()
    }
}
